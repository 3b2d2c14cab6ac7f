//! Sends messages to other nodes, over one stream per node that is kept open for as long as this node runs.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold_actor::message::{Header, Reason};
use ringhold_cluster::control::Lease;
use ringhold_cluster::peers::lane::{
    DeviceMark, Envelope, LaneReader, LaneStream, LaneWriter, Numbered, Wrong, with_payloads,
};
use ringhold_cluster::state::SwitchStep;
use ringhold_wire::frame::{FrameHeader, LaneError};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::super::Router;
use super::super::former::FormerTypes;
use super::{OutgoingLane, UNREACHABLE_LIMIT};
use crate::device::Outlet;
use crate::device::dispatcher::Undelivered;

/// The timeout from requesting a stream until the other node reports which messages it has received.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before a stream is reopened. Connections have their own, longer backoff.
const REOPEN_PAUSE: Duration = Duration::from_millis(20);
/// The granularity with which a lane tracks how long its messages have waited.
const WAITING_STEP: Duration = Duration::from_secs(1);

/// Tracks how long the messages of a lane without a stream have waited.
#[derive(Default)]
struct Waiting(VecDeque<(Instant, u64)>);

impl Waiting {
    /// Returns the last batch that has waited for [`UNREACHABLE_LIMIT`], if any. `queued` closes the batch that is
    /// being built, and returns its number.
    ///
    /// The timeout applies to each message's wait, not to the node's total downtime, because the node may just have
    /// returned.
    fn expired(&mut self, now: Instant, queued: impl FnOnce() -> u64) -> Option<u64> {
        if self.0.back().is_none_or(|(since, _)| now >= *since + WAITING_STEP) {
            self.0.push_back((now, queued()));
        }
        let mut expired = None;
        while let Some((_, until)) = self.0.pop_front_if(|(since, _)| now >= *since + UNREACHABLE_LIMIT) {
            expired = Some(until);
        }
        expired
    }
}

/// Writes the messages queued in a lane, until its stream closes.
async fn write(
    lane: &OutgoingLane,
    mut writer: LaneWriter,
    lease: Option<Lease>,
    former: &FormerTypes,
) -> Result<std::convert::Infallible, LaneError> {
    loop {
        let next = lane.out.lock().next_to_write();
        match next {
            Some((header, body)) => {
                // Check the lease after taking the batch. Messages produced while no other node could run these devices
                // may be sent however late.
                if let Some(lease) = &lease {
                    lease.held().await;
                }
                let (header, body) = if former.is_empty() {
                    (header, body)
                } else {
                    with_payloads(header, &body, |header, payload| former.message_for_then(header, payload))
                };
                writer.write(header, body).await?;
            }
            None => lane.more.notified().await,
        }
    }
}

/// Carries messages to other nodes and tracks the owners of shards, for as long as the node runs.
pub(crate) async fn run(router: Arc<Router>) {
    let (mut carrying, mut carried) = (JoinSet::new(), BTreeSet::new());
    let mut seen = router.cluster.changes();
    loop {
        router.follow();
        for lane in router.lanes.all() {
            if carried.insert(lane.node) {
                carrying.spawn(LaneSender { router: router.clone(), lane, waiting: Waiting::default() }.run());
            }
        }
        tokio::select! {
            biased;
            () = router.lanes.begun.notified() => {}
            now = router.cluster.changed(seen) => {
                seen = now;
                // A client may be waiting here with messages whose shard is now on another node.
                Outlet::room(&*router);
            }
            Some(Err(ended)) = carrying.join_next() => std::panic::resume_unwind(ended.into_panic()),
        }
    }
}

/// The task that serves the lane to one node, on one stream after another.
struct LaneSender {
    router: Arc<Router>,
    lane: Arc<OutgoingLane>,
    waiting: Waiting,
}

impl LaneSender {
    /// Keeps a stream to a node open, even an idle one: the stream is how this node notices that the other has
    /// restarted.
    async fn run(mut self) {
        loop {
            let Err(why) = self.use_stream().await;
            let lane = &*self.lane;
            lane.flows.store(false, SeqCst);
            let queued = || lane.out.lock().close_batch();
            let expired = match self.router.cluster.state().nodes.contains_key(&lane.node) {
                true => self.waiting.expired(Instant::now(), queued),
                false => Some(queued()),
            };
            if let Some(until) = expired {
                self.router.give_up(lane, until, Reason::Unreachable, &why);
            }
            sleep(REOPEN_PAUSE).await;
        }
    }

    /// Opens a stream and uses it until it closes. Returns the reason why it closed.
    async fn use_stream(&mut self) -> Result<std::convert::Infallible, String> {
        let lane = &*self.lane;
        let state = self.router.cluster.state();
        let member = state.nodes.get(&lane.node).ok_or("it was removed from the cluster")?;
        // Its admitted incarnation may still be alive, with the types of a replaced revision.
        if state.switch_step(lane.node) >= Some(SwitchStep::Stopped) {
            return Err("it has not started the deployed revision yet".into());
        }
        let address = self.router.cluster.control().address_of(lane.node.into(), &member.address);
        let opened = self.router.cluster.peers().open_lane(&address, member.id, OPEN_TIMEOUT).await;
        let LaneStream { node, writer, mut reader } = opened.map_err(|e| e.to_string())?;
        let former = self
            .router
            .former_types_of(lane.node, node.incarnation, FormerTypes::to_node)
            .ok_or("it has just started")?;
        let first = timeout(OPEN_TIMEOUT, reader.next()).await.map_err(|_| "it did not report what it has received")?;
        match first.map_err(|e| e.to_string())? {
            Some((header, body)) => self.resume(node.incarnation, &header, body),
            None => return Err("it is not accepting messages".into()),
        }
        .map_err(|e| e.to_string())?;
        self.waiting.0.clear();
        lane.flows.store(true, SeqCst);
        tokio::select! {
            biased;
            ended = self.read_acks(reader) => ended,
            ended = write(lane, writer, self.router.cluster.lease(), &former) => ended.map_err(|e| e.to_string()),
        }
    }

    /// Processes the other node's report at the start of a stream, and requeues the messages that it may lack.
    fn resume(&self, run: u64, header: &FrameHeader, body: &[u8]) -> Result<(), Wrong> {
        let lane = &*self.lane;
        let marks = DeviceMark::read(body)?;
        // Requeue only for the devices that run on that node now, which may be fewer than when the stream was
        // requested.
        let nodes = self.router.lanes.nodes.read();
        let mut out = lane.out.lock();
        let again = out.welcomed(run, header.mark)?;
        self.cover(&marks);
        for device in self.router.devices().iter().filter(|_| again) {
            let dispatcher = device.dispatcher.lock();
            for to in nodes.iter().filter(|(_, node)| **node == lane.node).map(|(to, _)| *to) {
                let taken = marks.iter().find(|mark| (mark.from, mark.to) == (device.number, to));
                for away in dispatcher.lanes.kept_after(to, taken.map_or(0, |mark| mark.taken)) {
                    let numbered = Some(Numbered { from: device.number, to, number: away.number });
                    out.push(Envelope { numbered, ..Envelope::default() }, &away.header, &away.payload);
                }
            }
        }
        drop((out, nodes));
        self.router.check_room(lane);
        Ok(())
    }

    /// Releases the messages that local devices retain and that the other node's checkpoints now cover.
    fn cover(&self, marks: &[DeviceMark]) {
        for mark in marks {
            // Locked first: a device that is added meanwhile is either found here, or finds the mark.
            let mut early = self.router.lanes.covered_early.lock();
            if let Some(place) = self.router.routes.place_of(mark.from) {
                let mut dispatcher = self.router.devices()[place].dispatcher.lock();
                dispatcher.lanes.skip(mark.to, mark.taken);
                dispatcher.lanes.cover(mark.to, mark.covered);
            } else {
                early.insert((mark.from, mark.to), mark.covered);
            }
        }
    }

    /// Processes another node's acknowledgements until its stream closes.
    async fn read_acks(&self, mut reader: LaneReader) -> Result<std::convert::Infallible, String> {
        let lane = &*self.lane;
        while let Some((header, body)) = reader.next().await.map_err(|e| e.to_string())? {
            let marks = DeviceMark::read(body).map_err(|e| e.to_string())?;
            lane.out.lock().acked(header.mark).map_err(|e| e.to_string())?;
            self.cover(&marks);
            self.router.check_room(lane);
        }
        Err("it ended the stream".into())
    }
}

impl Router {
    /// Wakes the clients that wait for room if a lane is within its bound again.
    fn check_room(&self, lane: &OutgoingLane) {
        if self.lanes.end_crowding(lane) {
            Outlet::room(self);
        }
    }

    /// Abandons the messages queued for a node, up to the batch `until`. They become dead letters, unless they now have
    /// another route.
    fn give_up(&self, lane: &OutgoingLane, until: u64, reason: Reason, why: &str) {
        let mut given_up = Vec::new();
        let letter = |envelope: &Envelope, header: &Header, payload: &[u8]| {
            given_up.push((*envelope, *header, payload.to_vec()));
        };
        lane.out.lock().give_up(until, letter);
        self.check_room(lane);
        if given_up.is_empty() {
            return;
        }
        let mut letters = Vec::new();
        for (envelope, header, payload) in given_up {
            let is_there = self.node_of(self.shards().number_of(header.to().key)).is_none_or(|now| now == lane.node);
            match self.routes.device_of(header.to()).is_none() && is_there {
                true => letters.push(Undelivered::new(&header, &payload, reason)),
                false => self.pass_on_one(envelope, &header, &payload, &mut letters),
            }
        }
        tracing::warn!(
            node = lane.node,
            letters = letters.len(),
            "gave up on messages for another node and stored them as dead letters: {why}"
        );
        self.settle_undelivered("", letters);
    }

    /// At shutdown, abandons all messages that other nodes have not received.
    pub fn give_up_lanes(&self) {
        for lane in self.lanes.all() {
            let all = lane.out.lock().close_batch();
            self.give_up(&lane, all, Reason::Stopping, "this node stops");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_waits_for_as_long_whenever_its_node_was_lost() {
        let (began, mut waiting) = (Instant::now(), Waiting::default());
        let mut at = |ms: u64, queued: u64| waiting.expired(began + Duration::from_millis(ms), || queued);
        assert_eq!((at(0, 1), at(20, 99), at(29_000, 2), at(29_999, 99)), (None, None, None, None));
        assert_eq!((at(30_000, 3), at(30_500, 99)), (Some(1), None), "the others came later");
        assert_eq!((at(58_999, 4), at(59_000, 99), at(60_000, 5)), (None, Some(2), Some(3)));
    }
}
