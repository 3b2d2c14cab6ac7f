//! A pure state machine that decides when to rebalance automatically. [`crate::placement`] decides which shards move.
//!
//! The leader calls [`Balancer::look`] periodically with its observations of the cluster. The result tells it to do
//! nothing, to compute a [plan](crate::placement::plan) for [`Balancer::consider`], or to execute one move and report
//! the outcome to [`Balancer::ended`].
//!
//! - No shard moves during a disruption ([`Trouble`]), or during a short quiet period after it. A rolling restart
//!   therefore causes one rebalance at the end, not one for each node.
//! - A disruption that lasts for minutes is treated as permanent, and the remaining nodes are balanced.
//! - Only the moves of a plan that are worth their cost are executed, one at a time. Shard counts that differ only by
//!   rounding are left alone.
//! - A failed move is retried with exponential back-off, and does not block other moves.
//! - A node that keeps failing waits longer each time before it receives shards ([`backoff`]).

mod benefit;
mod flapping;
mod share;
mod trouble;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub use ringhold_wire::wire::admin::{Balancing, FailedMove, NodeShare};

use crate::failpoint;
use crate::placement::{Move, Plan, View};
use crate::state::{DeviceNumber, NodeNumber, Rebalance, State, ranges};
use benefit::Benefit;
use flapping::Flapping;
pub use flapping::backoff;
pub use share::shares;
pub use trouble::{Seen, Trouble};

crate::failpoints! {
    /// The fault that the simulator injects into the balancer: see [`mod@crate::failpoint`].
    Failpoint {
        /// Each plan moves shards from the fullest device to the emptiest, so the placement never converges.
        NeverRests,
    }
}

/// The quiet period required after a disruption, in addition to one lease duration.
const CALM: Duration = Duration::from_secs(3);
/// A disruption that lasts this long is treated as permanent.
const LASTS: Duration = Duration::from_secs(300);
/// The delay after a move, and the longer delay after a move that paused a ring kernel.
const PAUSE: Duration = Duration::from_secs(1);
const RING_PAUSE: Duration = Duration::from_secs(10);
/// The interval between plans while there is nothing to move.
const PLAN_INTERVAL: Duration = Duration::from_secs(10);
/// The initial and the maximum back-off before a failed move is retried.
const RETRY_MIN: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(300);
/// The approximate maximum of actor state in one move, whose shards wait until all of it is transferred. Moves that
/// involve a ring kernel are not split.
const PIECE_BYTES: u64 = 128 << 20;

/// The leader's next action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    Nothing,
    /// Compute a plan and pass it to [`Balancer::consider`].
    Plan,
    /// Execute this move and report the outcome to [`Balancer::ended`].
    Move(Move),
}

/// Decides when to rebalance automatically. All times are measured from one arbitrary origin.
#[derive(Debug, Default)]
pub struct Balancer {
    watch: trouble::Watch,
    benefit: Benefit,
    planned: VecDeque<Move>,
    moving: Option<Move>,
    /// The earliest time for the next plan or move.
    next: Duration,
    failed: BTreeMap<(DeviceNumber, DeviceNumber), Failed>,
    moved: u64,
    flapping: Flapping,
    /// A flapping node to which the last plan would have moved shards.
    held_back: Option<NodeNumber>,
}

#[derive(Debug)]
struct Failed {
    why: String,
    times: u32,
    again: Duration,
}

impl Balancer {
    /// Call this instead of [`Balancer::look`] while this node is not the leader. Resets all state except the nodes'
    /// failover history.
    pub fn follow(&mut self, now: Duration, state: &State) {
        self.flapping.observe(now, state);
        *self = Balancer { flapping: std::mem::take(&mut self.flapping), ..Balancer::default() };
    }

    /// Returns the next action. Must not be called while a move is in progress.
    pub fn look(&mut self, now: Duration, seen: &Seen<'_>) -> Next {
        self.flapping.observe(now, seen.state);
        if seen.state.settings.rebalance == Rebalance::Manual {
            *self = Balancer { moved: self.moved, flapping: std::mem::take(&mut self.flapping), ..Balancer::default() };
            return Next::Nothing;
        }
        let calm = CALM + lease(seen.state);
        if !self.watch.is_quiet(now, seen, calm, LASTS) {
            self.planned.clear();
            self.next = now;
            return Next::Nothing;
        }
        if self.watch.has_other_wishes(seen.state) {
            self.planned.clear();
            self.next = now;
        }
        if now < self.next {
            return Next::Nothing;
        }
        match self.planned.pop_front() {
            None => Next::Plan,
            Some(each) => {
                self.moving = Some(each.clone());
                Next::Move(each)
            }
        }
    }

    /// Queues the worthwhile moves of a plan that was computed from `state` and `view`. `mute` lists the nodes that did
    /// not answer the query for their devices' status.
    pub fn consider(&mut self, now: Duration, state: &State, view: &View, mute: &[NodeNumber], plan: Plan) {
        self.next = now + PLAN_INTERVAL;
        if !self.watch.all_take_part(now, state, view, mute, LASTS) {
            return self.next = now + PAUSE;
        }
        self.failed.retain(|(from, to), _| state.devices.contains_key(from) && state.devices.contains_key(to));
        let waits = |each: &Move| self.failed.get(&(each.from, each.to)).is_some_and(|failed| now < failed.again);
        let worthwhile = self.benefit.moves(now, state, &plan);
        let flaps = |each: &Move| {
            let (from, to) = (state.devices.get(&each.from)?.node, state.devices.get(&each.to)?.node);
            // Never delay a drain: an operator is waiting for it.
            let is_urgent = state.nodes.get(&from).is_some_and(|member| member.draining);
            (from != to && !is_urgent && self.flapping.holds_back(now, to).is_some()).then_some(to)
        };
        self.held_back = worthwhile.iter().find_map(flaps);
        let pieces = worthwhile
            .into_iter()
            .filter(|each| !waits(each) && flaps(each).is_none())
            .flat_map(|each| pieces(state, view, each));
        self.planned = pieces.collect();
        failpoint!(Failpoint::NeverRests => self.planned = benefit::restless(state));
        if !self.planned.is_empty() {
            self.next = now;
        }
    }

    /// Records the outcome of a move.
    pub fn ended(&mut self, now: Duration, state: &State, result: Result<u32, String>) {
        let Some(each) = self.moving.take() else { return };
        // Do not mistake the balancer's own move for an operator's.
        self.watch.accept(state);
        let between = (each.from, each.to);
        let is_ring = benefit::is_ring(state, each.from) || benefit::is_ring(state, each.to);
        self.next = now + if is_ring { RING_PAUSE } else { PAUSE };
        match result {
            Ok(shards) => {
                self.moved += u64::from(shards);
                self.failed.remove(&between);
            }
            Err(why) => {
                let times = self.failed.get(&between).map_or(0, |before| before.times) + 1;
                let pause = RETRY_MIN.saturating_mul(1 << (times - 1).min(8)).min(RETRY_MAX);
                self.failed.insert(between, Failed { why, times, again: now + pause });
                // The plan may be based on an outdated state.
                self.planned.clear();
            }
        }
    }

    /// Returns the balancer's status.
    pub fn report(&self, now: Duration, state: &State) -> Balancing {
        let auto = state.settings.rebalance == Rebalance::Auto;
        let failed = self.failed.iter().map(|((from, to), failed)| FailedMove {
            from: *from,
            to: *to,
            why: failed.why.clone(),
            times: failed.times,
            again_ms: failed.again.saturating_sub(now).as_millis() as u64,
        });
        let held_back = || {
            let node = self.held_back?;
            let (failovers, left) = self.flapping.holds_back(now, node)?;
            let left_s = left.as_secs_f64().ceil();
            Some(format!(
                "node {node} is flapping ({failovers} recent failovers), and gets shards if it stays up for {left_s} s more"
            ))
        };
        Balancing {
            auto,
            moving: self.moving.clone(),
            planned: self.planned.iter().cloned().collect(),
            waits: self.watch.waits(now, CALM + lease(state)).or_else(held_back).filter(|_| auto),
            failed: failed.collect(),
            moved: self.moved,
        }
    }
}

/// Returns the maximum lease duration, which is the same on all nodes.
fn lease(state: &State) -> Duration {
    Duration::from_millis(state.nodes.values().map(|member| member.lease_ms).max().unwrap_or(0).into())
}

/// Splits a move so that no shard waits for long, unless each piece would pause a ring kernel.
fn pieces(state: &State, view: &View, each: Move) -> Vec<Move> {
    if benefit::is_ring(state, each.from) || benefit::is_ring(state, each.to) {
        return vec![each];
    }
    let used = view.devices.get(&each.from).and_then(|device| device.memory_used_bytes).unwrap_or(0);
    let per_shard = (used / (state.shards_of(each.from).count().max(1) as u64)).max(1);
    let most = (PIECE_BYTES / per_shard).max(1) as usize;
    let all: Vec<u32> = each.shards.iter().cloned().flatten().collect();
    all.chunks(most).map(|part| Move { shards: ranges(part.iter().copied()), ..each.clone() }).collect()
}
