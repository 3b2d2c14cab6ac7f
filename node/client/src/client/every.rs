//! Broadcasts: one message to every actor of a type.
//!
//! A broadcast is one numbered message for each shard. So it is routed, retained, resent and deduplicated like tells.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_actor::actor::{Actor, MessageOf};
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key, SHARDS, TypeId};
use ringhold_actor::message::BROADCAST_BYTES_MAX;
use ringhold_actor::message::{Kind, Reason};
use ringhold_actor::schema::Schema;
use ringhold_actor::schema::packed::payload;
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::{BroadcastFailures, Key64, LETTERS_MAX, LetterFilter, Request, Response, table};
use tokio::time::{Instant, timeout_at};

use super::dynamic::look_up_key;
use super::many::LIMIT_MAX;
use super::outbox::Outbox;
use super::text::{counted, letter_text};
use super::traces::CallerTrace;
use super::{Client, Code, Detail, Error, OUTBOX_BYTES_MAX, Shared, link, refusal};

/// How long a node may take to report a tick's failures.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long after a tick's limit a node may still say why the cluster has not settled.
const ANSWER_GRACE: Duration = Duration::from_millis(250);

/// Why [`Client::step_every`] stopped.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{}{error}", if *ticks > 1 && done < ticks { format!("tick {} of {ticks} failed: ", done + 1) } else { String::new() })]
pub struct StepError {
    ticks: u64,
    done: u64,
    key: Option<Key>,
    error: Error,
}

impl StepError {
    /// Returns the cause, for programs.
    pub fn code(&self) -> Code {
        self.error.code()
    }

    /// Returns how many ticks were completed before the one that failed.
    pub fn ticks_done(&self) -> u64 {
        self.done
    }

    /// Returns the key of an actor that has not handled the message, if that is the cause.
    pub fn key(&self) -> Option<Key> {
        self.key
    }
}

/// A broadcast that is in the outbox.
struct Sent {
    /// The number of its first message.
    first: u64,
    at: Instant,
    links: BTreeSet<usize>,
    reported: Arc<Reported>,
}

/// The failed actors that nodes have reported on their lanes, by key.
type Reported = Mutex<BTreeMap<u64, Reason>>;

/// A client's state for its broadcasts.
#[derive(Default)]
pub(super) struct Broadcasts {
    /// The running ticks, by the number of their first message.
    running: BTreeMap<u64, Weak<Reported>>,
}

impl Broadcasts {
    /// Records that a message has become a dead letter at this actor, if it belongs to a running tick.
    pub fn refused(&self, number: u64, actor: Key, reason: Reason) {
        let tick = self.running.range(number.saturating_sub(SHARDS as u64 - 1)..=number).next();
        if let Some(reported) = tick.and_then(|(_, reported)| reported.upgrade()) {
            reported.lock().insert(actor.0, reason);
        }
    }
}

impl Client {
    /// Tells every existing actor of the message's type, exactly once, and in order with this client's other messages.
    ///
    /// It creates no actor. An actor that other actors or clients create meanwhile may or may not receive the message. The message
    /// is sent to all actors or to none, even if the future is dropped. [`Client::flush`] waits until it is safe.
    ///
    /// # Errors
    /// The same as for [`Client::tell`].
    pub async fn tell_every<M: MessageOf>(&self, message: M) -> Result<(), Error> {
        self.tell_every_raw(M::Actor::TYPE, &self.without_key(message)?).await
    }

    /// Runs `ticks` steps of a simulation. Each [tells every actor](Client::tell_every) the message and then
    /// [settles](Client::settle), so no message of one tick arrives in the next. After the last tick it
    /// [flushes](Client::flush). `limit` applies to each tick, and to that flush.
    ///
    /// # Errors
    /// If an actor faults, the others still handle the message, but no further tick begins. A fault in a message between actors
    /// becomes a dead letter, and is not an error here. A tick that exceeds the limit may still finish.
    pub async fn step_every<M: MessageOf>(&self, message: M, ticks: u64, limit: Duration) -> Result<(), StepError> {
        let payload = self.without_key(message).map_err(|error| StepError { ticks, done: 0, key: None, error })?;
        self.step_every_raw(&M::Actor::schema(), &payload, ticks, &|| limit).await
    }

    /// Like [`Client::tell_every`], for an actor type known only by its schema. `payload` is a message in that type's layout. One
    /// above 3,036 bytes must be [packed](payload::pack).
    pub fn tell_every_raw<'a>(&'a self, of: TypeId, payload: &'a [u8]) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { self.broadcast(of, payload).await.map(|_| ()) })
    }

    /// Like [`Client::step_every`], for an actor type known only by its schema. `limit` returns the time for the next tick, and
    /// finally for the flush.
    pub fn step_every_raw<'a>(
        &'a self,
        of: &'a Schema,
        payload: &'a [u8],
        ticks: u64,
        limit: &'a (dyn Fn() -> Duration + Sync),
    ) -> BoxFuture<'a, Result<(), StepError>> {
        Box::pin(async move {
            let payload = &payload::pack(&of.message, payload);
            for done in 0..ticks {
                let (key, mut error) = match self.tick(of.type_id(), payload, limit().min(LIMIT_MAX)).await {
                    Ok(None) => continue,
                    Ok(Some(failures)) => self.describe(of, failures).await,
                    Err(error) if done == 0 => return Err(StepError { ticks, done, key: None, error }),
                    Err(error) => (None, error),
                };
                // Repeating the call would repeat the message for some actors.
                if error.code().is_retry_safe() {
                    error = refusal(Code::OutcomeUnknown, error);
                }
                return Err(StepError { ticks, done, key, error });
            }
            let limit = limit().min(LIMIT_MAX);
            let flushed = self.flush_within(limit, limit).await;
            flushed.map_err(|error| StepError { ticks, done: ticks, key: None, error: error.after_sending() })
        })
    }

    fn without_key<M: MessageOf>(&self, message: M) -> Result<Vec<u8>, Error> {
        if !self.is_registered::<M>() {
            return Err(Error::NotRegistered { name: M::Actor::NAME });
        }
        Ok(super::encode(None, &message))
    }

    async fn broadcast(&self, of: TypeId, payload: &[u8]) -> Result<Sent, Error> {
        if payload.len() > BROADCAST_BYTES_MAX {
            let (bytes, limit) = (payload.len(), BROADCAST_BYTES_MAX);
            let text = format!(
                "the message has {bytes} bytes, and the limit for a broadcast is {limit}: send less, or tell each actor"
            );
            return Err(refusal(Code::TooLarge, text));
        }
        let shared = self.shared();
        let full = |outbox: &Outbox| {
            outbox
                .owners()
                .into_iter()
                .filter(|link| outbox.links[*link].unsent.frames.len() >= OUTBOX_BYTES_MAX)
                .collect()
        };
        shared.unless_stuck(full, shared.when_room(|| shared.push_broadcast(of, payload))).await
    }

    /// Runs one tick, and returns the actors that have not handled its message.
    async fn tick(&self, of: TypeId, payload: &[u8], limit: Duration) -> Result<Option<BroadcastFailures>, Error> {
        let deadline = Instant::now() + limit;
        let late = |what, then| {
            refusal(
                Code::DeadlineExceeded,
                self.explain_delay(format!("{what} within {} ms. {then}", limit.as_millis())),
            )
        };
        let not_sent = || late("cannot send the message", "No actor has received it");
        if limit.is_zero() {
            return Err(not_sent());
        }
        let sent = timeout_at(deadline, self.broadcast(of, payload)).await.map_err(|_| not_sent())??;
        match timeout_at(deadline + ANSWER_GRACE, self.until_idle(deadline.saturating_duration_since(Instant::now())))
            .await
        {
            Ok(Ok(waited)) if waited.settled => Ok(self.failures(sent).await),
            Ok(Err(error)) => Err(error.after_sending()),
            Ok(Ok(_)) | Err(_) => Err(late(
                "the message was sent, but the cluster has not settled",
                "`ringhold actor busy` lists the busy actors, and `ringhold cluster status` the nodes that are down",
            )),
        }
    }

    /// Returns the failures of a finished broadcast. The newest reports may still be on a lane, so this also asks the nodes, which
    /// remember only those. A node that has just become unreachable loses them.
    async fn failures(&self, sent: Sent) -> Option<BroadcastFailures> {
        let links: Vec<_> = {
            let outbox = self.shared().outbox.lock();
            outbox.owners().union(&sent.links).map(|link| outbox.links[*link].link.clone()).collect()
        };
        let mut all: Option<BroadcastFailures> = None;
        for link in links {
            let age_ms = sent.at.elapsed().as_millis() as u64;
            let request = Request::Table(table::Request::BroadcastFailures { first: sent.first, age_ms });
            let answer = self.within(&request, REPORT_TIMEOUT, link::request_at(&link, &request)).await;
            if let Ok(Response::Table(table::Response::BroadcastFailures(Some(more)))) = answer {
                all.get_or_insert(BroadcastFailures { count: 0, ..more }).count += more.count;
            }
        }
        let reported = sent.reported.lock();
        let first = reported.first_key_value();
        let on_lanes = first.map(|(key, reason)| BroadcastFailures {
            key: Key64(*key),
            reason: *reason as u8,
            count: reported.len() as u64,
        });
        all.into_iter().chain(on_lanes).max_by_key(|failures| failures.count)
    }

    /// Returns the key of the failed actor, unless a whole shard has failed, and the error that names it.
    async fn describe(&self, of: &Schema, failures: BroadcastFailures) -> (Option<Key>, Error) {
        let reason = Reason::from_u8(failures.reason).unwrap_or(Reason::Malformed);
        let fault = self.newest_fault(of.type_id(), &failures, reason).await;
        let (key, detail) = fault.unwrap_or_else(|| (failures.key.into(), Detail::default()));
        let (key, who) = match key.broadcast_shard() {
            Some(shard) => (None, format!("the `{}` actors in shard {shard}", of.name)),
            None => (Some(key), format!("`{}` {}", of.name, look_up_key(&self.admin(), of, key, None).await)),
        };
        let others = match failures.count.saturating_sub(1) {
            0 => String::new(),
            others => format!("; at least {} failed too", counted(others, "other")),
        };
        let why = letter_text(failures.reason, &detail);
        let text =
            format!("{who} did not handle the message: {why}{others}. `ringhold deadletter list` shows the failures");
        (key, refusal(reason.into(), text))
    }

    /// Looks up the failed actor's last fault among the newest dead letters, if this client may read them. If the tick's other
    /// faults have displaced it, returns one of those.
    async fn newest_fault(&self, of: TypeId, failures: &BroadcastFailures, reason: Reason) -> Option<(Key, Detail)> {
        let actor = reason.is_fault().then(|| ActorId::new(of, failures.key.into()))?;
        let filter = LetterFilter { to_type: Some(of), reason: Some(reason as u8), ..LetterFilter::default() };
        let list = self.admin().within(REPORT_TIMEOUT).dead_letters(&filter, LETTERS_MAX).await.ok()?;
        let own = self.welcome();
        let mut letters = list.letters.iter().filter(|each| each.is_from(&own));
        let substitute = letters.clone().next().filter(|_| failures.count > u64::from(LETTERS_MAX));
        let found = letters.find(|each| each.letter.to() == actor).or(substitute)?;
        Some((found.letter.to().key, list.detail(found)))
    }
}

impl Outbox {
    /// Returns the links to the nodes that own shards.
    fn owners(&self) -> BTreeSet<usize> {
        self.first_shards().map(|(link, _)| link).collect()
    }

    /// Returns each link to a node that owns shards, with the first of those shards.
    fn first_shards(&self) -> impl Iterator<Item = (usize, u16)> {
        let first_shard = |link| (0..SHARDS as u16).find(|shard| self.routes.of_shard(*shard) == link);
        (0..self.links.len()).filter_map(move |link| Some((link, first_shard(link)?)))
    }
}

impl Shared {
    /// Pushes all messages of a broadcast, which may exceed [`OUTBOX_BYTES_MAX`]. Returns `None` if a link is already full.
    fn push_broadcast(&self, of: TypeId, payload: &[u8]) -> Result<Option<Sent>, Error> {
        let receiver = |shard: u16| ActorId::new(of, Key::of_broadcast(shard.into())).into();
        let mut outbox = self.outbox.lock();
        for (link, shard) in outbox.first_shards() {
            if !outbox.has_room(link, receiver(shard), payload.len()) {
                return outbox.check(receiver(shard), payload.len()).map(|()| None);
            }
        }
        let sent =
            Sent { first: outbox.pushed + 1, at: Instant::now(), links: outbox.owners(), reported: Arc::default() };
        outbox.broadcasts.running.retain(|_, reported| reported.strong_count() > 0);
        outbox.broadcasts.running.insert(sent.first, Arc::downgrade(&sent.reported));
        let heard = Hlc(self.heard.load(Relaxed));
        for shard in 0..SHARDS as u16 {
            let link = outbox.routes.of_shard(shard);
            outbox.push(link, (receiver(shard), payload.len()), Kind::Every, heard, CallerTrace::Nothing, |room| {
                room.copy_from_slice(payload)
            });
        }
        sent.links.iter().for_each(|link| outbox.links[*link].link.writer.notify_one());
        Ok(Some(sent))
    }
}
