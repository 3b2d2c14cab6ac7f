//! Waiting until no actor has anything left to do.
//!
//! One node checks the whole cluster, but cannot see the messages that this client still has to send: unadmitted ones,
//! and ones that a node lost in a power failure. Its answer therefore counts only if every node had admitted all
//! messages beforehand, and kept the same connection until afterwards.

use std::sync::Arc;
use std::time::Duration;

use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::{Request, Response, Senders, Settled};
use tokio::time::{Instant, sleep, timeout};

use super::durable::Until;
use super::dynamic::DecodedLetter;
use super::link::{self, Link};
use super::text::counted;
use super::{Client, Code, Error, refusal};

/// How much longer than its timeout a node may take to answer.
const GRACE: Duration = Duration::from_secs(5);
/// The pause before the nodes are asked again.
const PAUSE: Duration = Duration::from_millis(2);

/// A link that retains messages, all of which its node has admitted.
struct Admitted {
    link: Arc<Link>,
    /// The link's connection and generation. Messages are resent only if one of them changes.
    session: (usize, u64),
}

impl Client {
    /// Waits until no actor of the cluster has anything left to do, for at most `limit`.
    ///
    /// If [`Settled::settled`] is true, there was a moment during the call at which everything that this client had sent before was
    /// handled, with all that follows from it, on every node. The tells to `committed` types are then durable too. It is false if the
    /// actors were still busy at the limit, or if that cannot be known, because a node or a device with shards is down.
    ///
    /// Pending timers do not count, nor do asks that actors keep.
    ///
    /// # Errors
    /// The same as for [`Client::flush`], or the reason why no node answered within the limit.
    pub fn settle(&self, limit: Duration) -> BoxFuture<'_, Result<Settled, Error>> {
        Box::pin(async move {
            let started = Instant::now();
            let settled = self.until_idle(limit).await?;
            // In this order, one commit covers the tells and their effects.
            if settled.settled {
                self.flush_within(limit.saturating_sub(started.elapsed()).saturating_add(GRACE), limit).await?;
            }
            Ok(Settled { waited_ms: started.elapsed().as_millis() as u64, ..settled })
        })
    }

    /// Flushes for at most `left`. A timeout names `limit`, the time of the whole call.
    pub(super) async fn flush_within(&self, left: Duration, limit: Duration) -> Result<(), Error> {
        let late = |_| self.timeout_of_messages("a commit of the messages", limit);
        timeout(left, self.flush()).await.map_err(late)?
    }

    /// Like [`Client::settle`], but does not wait for durability.
    pub(super) async fn until_idle(&self, limit: Duration) -> Result<Settled, Error> {
        let started = Instant::now();
        let left = || limit.saturating_sub(started.elapsed());
        let sent = self.shared().outbox.lock().pushed;
        loop {
            let late = |_| self.timeout_of_messages("its queues to empty", limit);
            let admitted = || self.shared().flush(None, Until::Admitted);
            match timeout(left(), admitted()).await {
                // A short limit still allows for a round trip, unless the node is known to hold the messages back.
                Err(_) if self.cause_of_delay().is_none() => timeout(GRACE, admitted()).await,
                result => result,
            }
            .map_err(late)??;
            match self.try_settle(sent, &left).await {
                Ok(settled) if settled.settled || left().is_zero() => return Ok(settled),
                Err(error) if error.is_final() || left().is_zero() => return Err(error),
                _ => sleep(PAUSE).await,
            }
        }
    }

    /// Like [`Client::settle`], but fails if a tell of this client, or a message between its tenant's actors, has become a dead
    /// letter since this client connected. It reports each failure only once.
    ///
    /// # Errors
    /// The error describes the newest letter and has its code, or [`Code::OutcomeUnknown`] if that code would invite a retry.
    /// [`Code::Unavailable`] if a node cannot be asked.
    pub fn settle_checked(&self, limit: Duration) -> BoxFuture<'_, Result<Settled, Error>> {
        Box::pin(async move {
            let settled = self.settle(limit).await?;
            let admin = self.admin();
            let list = admin.new_failures(&[Senders::Client, Senders::Actors], true).await?;
            let Some(newest) = list.letters.first() else {
                return list.silent.first().map_or(Ok(settled), |silent| Err(refusal(Code::Unavailable, silent)));
            };
            // The failures count as reported, so no other error may hide them.
            let types = admin.actor_types().await.unwrap_or_default();
            let DecodedLetter { from, to, why, .. } = DecodedLetter::listed(&list, newest, &types);
            let code = Code::from_number(newest.letter.reason).filter(|code| !code.is_retry_safe());
            let failed = counted(list.matching, "message");
            let text = format!(
                "{failed} failed, most recently from {from} to {to}: {why}. `ringhold deadletter list` shows them"
            );
            Err(refusal(code.unwrap_or(Code::OutcomeUnknown), text))
        })
    }

    /// Asks the nodes once. `sent` is the last message that must have been handled.
    async fn try_settle(&self, sent: u64, left: &impl Fn() -> Duration) -> Result<Settled, Error> {
        let before = self.admitted(sent);
        let Some(asked) = self.shared().outbox.lock().connected().next().cloned() else {
            return Ok(Settled::default());
        };
        // With a timeout of zero, a node checks only itself.
        let mut all = self.settle_at(&asked, left().max(Duration::from_millis(1)), left()).await?;
        let Some(before) = before.filter(|_| all.settled) else { return Ok(Settled { settled: false, ..all }) };
        // The connection to a dead node seems to be open until something is sent on it.
        for Admitted { link, .. } in &before {
            if link.index != asked.index {
                all.settled &= self.settle_at(link, Duration::ZERO, left()).await?.settled;
            }
        }
        all.settled &= before.iter().all(|then| session(&then.link) == Some(then.session));
        Ok(all)
    }

    /// Asks one node to wait for at most `limit`. `left` is the caller's remaining time.
    async fn settle_at(&self, link: &Link, limit: Duration, left: Duration) -> Result<Settled, Error> {
        let request = Request::Settle { timeout_ms: limit.as_millis().try_into().unwrap_or(u64::MAX) };
        match self.within(&request, left.saturating_add(GRACE), link::request_at(link, &request)).await? {
            Response::Settled(settled) => Ok(settled),
            other => Err(self.unexpected(&other)),
        }
    }

    /// Returns the links that retain messages, or `None` if a message up to `sent` has yet to be admitted, or may be sent again.
    fn admitted(&self, sent: u64) -> Option<Vec<Admitted>> {
        let outbox = self.shared().outbox.lock();
        let mut all = Vec::new();
        for out in &outbox.links {
            let (confirmed, retains) = {
                let retained = out.link.retained.lock();
                (retained.confirmed(), !retained.is_empty())
            };
            if confirmed < out.unsent.last().min(sent) {
                return None;
            }
            if retains {
                all.push(Admitted { link: out.link.clone(), session: session(&out.link)? });
            }
        }
        Some(all)
    }
}

/// Returns the identity of a link's current session, if it is connected.
fn session(link: &Link) -> Option<(usize, u64)> {
    let generation = link.retained.lock().generation();
    Some((link.connection()?.stable_id(), generation))
}
