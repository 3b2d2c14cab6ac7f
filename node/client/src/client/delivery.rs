//! Tells whose outcome the sender learns: how many are durable, and which became dead letters. The command line loads files so.
//!
//! Asks would report the same, but a handler can tell them from tells, may defer its reply, and leaves no dead letter.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

use ringhold_actor::id::{ActorId, Recipient, SHARDS, shard_of};
use ringhold_actor::message::{Inspected, Kind, Reason};
use tokio::time::{Instant, timeout};

use super::asked::Asked;
use super::outbox::Outbox;
use super::shared::Extra;
use super::{Client, Error, Producer};

/// How long to wait for the cluster to become idle, which a busy cluster never does.
const SETTLE_TIMEOUT: Duration = Duration::from_millis(500);
/// Few, so that the probes fill no queue.
const PROBES_IN_FLIGHT: usize = 64;

/// A sequence of tells, counted from 0. The client must send no other messages meanwhile.
pub struct Delivery {
    client: Client,
    /// The client's number for the first message, and the numbers of trace markers and a producer's requests among the tells.
    first: u64,
    markers: Vec<u64>,
    sent: u64,
    /// For each shard, the receiver of its last tell, and the link that carried its first.
    shards: Vec<Option<(ActorId, usize)>>,
    reconnects: u64,
    is_finished: bool,
}

/// The reasons that nodes have reported, indexed by message number from `first` on.
pub(super) struct Refusals {
    first: u64,
    reasons: Vec<Option<Reason>>,
    count: u64,
}

impl Outbox {
    /// Records that a tell became a dead letter, if it belongs to a delivery.
    pub(super) fn refused(&mut self, number: u64, reason: Reason) {
        let Some(Refusals { first, reasons, count }) = &mut self.refusals else { return };
        if (*first..=self.pushed).contains(&number) {
            let index = (number - *first) as usize;
            reasons.resize(reasons.len().max(index + 1), None);
            *count += u64::from(reasons[index].replace(reason).is_none());
        }
    }
}

impl Delivery {
    pub fn new(client: &Client) -> Delivery {
        let mut outbox = client.shared().outbox.lock();
        let (first, reconnects) = (outbox.pushed + 1, client.shared().reconnects.load(Relaxed));
        outbox.refusals = Some(Refusals { first, reasons: Vec::new(), count: 0 });
        let (client, shards) = (client.clone(), vec![None; SHARDS]);
        Delivery { client, first, markers: Vec::new(), sent: 0, shards, reconnects, is_finished: false }
    }

    /// Sends the next tell. If this fails or is cancelled, the tell is not sent.
    pub async fn tell(&mut self, to: Recipient, payload: &[u8]) -> Result<(), Error> {
        let shared = self.client.shared();
        shared.check_retained()?;
        if shared.try_tell(to, payload.len(), |room| room.copy_from_slice(payload))?.is_none() {
            self.client.tell_raw(to, payload).await?;
        }
        let number = shared.outbox.lock().pushed;
        self.count(number, to);
        Ok(())
    }

    /// Like [`Delivery::tell`], through the producer whose client this is.
    pub async fn produce(&mut self, producer: &mut Producer, to: Recipient, payload: &[u8]) -> Result<(), Error> {
        let number = producer.send(producer.next_offset(), to, payload).await?;
        self.count(number, to);
        Ok(())
    }

    fn count(&mut self, number: u64, to: Recipient) {
        let next = self.first + self.sent + self.markers.len() as u64;
        self.markers.extend(next..number);
        self.sent += 1;
        let link = || self.client.shared().outbox.lock().routes.of(to.key);
        self.shards[shard_of(to.key)].get_or_insert_with(|| (to.id, link())).0 = to.id;
    }

    /// Waits until all tells are durable, and either handled or reported as refused.
    pub async fn finish(&mut self) -> Result<(), Error> {
        if self.sent > 0 {
            let hurry = self.client.shared().hurry_for_now();
            self.client.shared().until_durable().await?;
            drop(hurry);
            self.until_reported().await?;
        }
        self.is_finished = true;
        Ok(())
    }

    pub fn sent(&self) -> u64 {
        self.sent
    }

    /// Returns the number of tells before the first that may not be durable.
    pub fn durable(&self) -> u64 {
        let shared = self.client.shared();
        let outbox = shared.outbox.lock();
        let first_open = outbox.uncovered().map(|(_, first)| first).fold(shared.first_abandoned.load(SeqCst), u64::min);
        self.tells_before(first_open)
    }

    /// Visits the tells that became dead letters, in order. `visit` must not use the client.
    pub fn refused(&self, mut visit: impl FnMut(u64, Reason)) {
        let outbox = self.client.shared().outbox.lock();
        for (number, reason) in (self.first..).zip(outbox.refusals.iter().flat_map(|all| &all.reasons)) {
            let index = self.tells_before(number);
            if let Some(reason) = reason.filter(|_| index < self.sent) {
                visit(index, reason);
            }
        }
    }

    /// Returns why [`Delivery::refused`] may be inexact. A failed node loses its unsent reports, and its successor may accept a
    /// resent tell that was refused before.
    pub fn doubt(&self) -> Option<&'static str> {
        let shared = self.client.shared();
        let outbox = shared.outbox.lock();
        let used = || self.shards.iter().flatten();
        let has_moved = used().any(|(to, link)| outbox.routes.of(to.key) != *link);
        if !self.is_finished {
            Some("not all nodes have answered")
        } else if has_moved || shared.reconnects.load(Relaxed) != self.reconnects {
            Some("a connection was lost or shards moved meanwhile")
        } else {
            None
        }
    }

    fn tells_before(&self, number: u64) -> u64 {
        let markers = self.markers.partition_point(|marker| *marker < number) as u64;
        (number.saturating_sub(self.first) - markers).min(self.sent)
    }

    /// Waits for the last reports. A durable tell may still be queued, and a dead letter may still be in its device.
    ///
    /// An idle cluster has neither. In a busy one, a probe of each shard proves that the tells were handled. Its answer can overtake
    /// dead letters within the device, so the wait continues until a whole round brings no report.
    async fn until_reported(&self) -> Result<(), Error> {
        let shared = self.client.shared();
        let count = || shared.outbox.lock().refusals.as_ref().map(|all| all.count);
        let (limit, mut are_handled) = (shared.options.stuck_after, false);
        let late = || Error::Timeout { doing: "the last messages to be handled", waited: limit };
        let mut deadline = Instant::now() + limit;
        while Instant::now() < deadline {
            let before = count();
            let is_idle = self.client.settle(SETTLE_TIMEOUT).await.is_ok_and(|waited| waited.settled);
            let mut receivers: Vec<ActorId> = self.shards.iter().flatten().map(|(to, _)| *to).collect();
            if is_idle || are_handled {
                // One answer from each node follows the reports that are in the network.
                let outbox = shared.outbox.lock();
                let by_link: BTreeMap<_, _> = receivers.iter().map(|to| (outbox.routes.of(to.key), *to)).collect();
                receivers = by_link.into_values().collect();
            }
            let mut reached = true;
            for some in receivers.chunks(PROBES_IN_FLIGHT) {
                reached &= timeout(limit, self.probe(some, limit)).await.map_err(|_| late())??;
            }
            shared.check_retained()?;
            if is_idle || (are_handled && count() == before) {
                return Ok(());
            }
            if reached {
                (are_handled, deadline) = (true, Instant::now() + limit);
            }
        }
        Err(late())
    }

    /// Inspects these actors, which runs no handler. Returns whether every probe reached its worker.
    async fn probe(&self, actors: &[ActorId], limit: Duration) -> Result<bool, Error> {
        let (shared, mut probes, mut reached) = (self.client.shared(), Vec::new(), true);
        for to in actors {
            let write = |offset: &mut [u8]| offset.copy_from_slice(&Inspected::NO_BYTES.to_le_bytes());
            let ticket =
                shared.when_room(|| shared.try_ask_as(Kind::Inspect, (*to).into(), 4, Extra::default(), write)).await?;
            let (client, deadline) = (self.client.clone(), Instant::now() + limit);
            probes.push(Asked { client, ticket: Some(ticket), deadline, limit });
        }
        for mut probe in probes {
            if let Err(error) = probe.reply(&String::new, |_| Ok(())).await {
                reached &= matches!(error.reason(), Some(Reason::NoActor | Reason::TooLarge));
            }
        }
        Ok(reached)
    }
}
