//! Decides when shards move by themselves: a pure state machine. [`crate::placement`] decides which ones.
//!
//! The leader of a cluster calls [`Balancer::look`] again and again with what it sees, and does what the answer says: nothing, make a
//! [plan](crate::placement::plan) for [`Balancer::consider`], or one move, whose end it reports to [`Balancer::ended`].
//!
//! - Nothing moves while something else is going on ([`Trouble`]), nor until it has been quiet for a moment after that. So the nodes of
//!   a rolling restart come and go, and then shards move once.
//! - A trouble that lasts for minutes is taken for permanent: the cluster makes the best of what is left.
//! - Of a plan only what is worth its cost is done, one move after the other. Counts that differ by rounding stay as they are.
//! - A move that fails is tried again later and later, and does not keep the others.
//! - A node that keeps failing gets shards later and later ([`backoff`]).

mod flapping;
mod share;
mod trouble;
mod worth;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub use ringhold_wire::wire::admin::{Balancing, FailedMove, NodeShare};

use crate::failpoint;
use crate::placement::{Move, Plan, View};
use crate::state::{DeviceNumber, NodeNumber, Rebalance, State, ranges};
use flapping::Flapping;
pub use flapping::backoff;
pub use share::shares;
pub use trouble::{Seen, Trouble};
use worth::Worth;

crate::failpoints! {
    /// The fault that the simulator injects into the balancer: see [`mod@crate::failpoint`].
    Failpoint {
        /// Each plan has another device that is to be empty, so that shards never come to rest.
        NeverRests,
    }
}

/// How long it has to be quiet after a trouble, beside a lease.
const CALM: Duration = Duration::from_secs(3);
/// A trouble that has lasted for so long is taken for permanent.
const LASTS: Duration = Duration::from_secs(300);
/// The pause after a move, and after one that a device with a ring kernel had to be paused for.
const PAUSE: Duration = Duration::from_secs(1);
const RING_PAUSE: Duration = Duration::from_secs(10);
/// How often a plan is made while there is nothing to move.
const PLAN_EVERY: Duration = Duration::from_secs(10);
/// How long a move that has failed is not tried again: at first, and at most.
const RETRY_MIN: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(300);
/// About the most actor state that one move takes along, because its shards wait for all of it. A ring kernel makes its moves whole.
const PIECE_BYTES: u64 = 128 << 20;

/// What the leader is to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    Nothing,
    /// Make a plan, and pass it to [`Balancer::consider`].
    Plan,
    /// Make this move, and tell [`Balancer::ended`].
    Move(Move),
}

/// Decides when shards move by themselves. Times count from any one moment.
#[derive(Debug, Default)]
pub struct Balancer {
    watch: trouble::Watch,
    worth: Worth,
    planned: VecDeque<Move>,
    moving: Option<Move>,
    /// No plan is made, and no move begins, before this.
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
    /// Takes the place of [`Balancer::look`] while this node does not lead. Forgets everything but the failovers of nodes.
    pub fn follow(&mut self, now: Duration, state: &State) {
        self.flapping.observe(now, state);
        *self = Balancer { flapping: std::mem::take(&mut self.flapping), ..Balancer::default() };
    }

    /// Returns what to do now. It is not called while a move is under way.
    pub fn look(&mut self, now: Duration, seen: &Seen<'_>) -> Next {
        self.flapping.observe(now, seen.state);
        if seen.state.rebalance() == Rebalance::Manual {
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

    /// Takes a plan, made of this state and view. `mute` are nodes with devices that did not answer the questions for it.
    pub fn consider(&mut self, now: Duration, state: &State, view: &View, mute: &[NodeNumber], plan: Plan) {
        self.next = now + PLAN_EVERY;
        if !self.watch.all_take_part(now, state, view, mute, LASTS) {
            return self.next = now + PAUSE;
        }
        self.failed.retain(|(from, to), _| state.devices.contains_key(from) && state.devices.contains_key(to));
        let waits = |each: &Move| self.failed.get(&(each.from, each.to)).is_some_and(|failed| now < failed.again);
        let worth = self.worth.moves(now, state, &plan);
        let flaps = |each: &Move| {
            let (from, to) = (state.devices.get(&each.from)?.node, state.devices.get(&each.to)?.node);
            // An operator waits for a draining node to become empty.
            let is_urgent = state.nodes.get(&from).is_some_and(|member| member.draining);
            (from != to && !is_urgent && self.flapping.holds_back(now, to).is_some()).then_some(to)
        };
        self.held_back = worth.iter().find_map(flaps);
        let pieces = worth
            .into_iter()
            .filter(|each| !waits(each) && flaps(each).is_none())
            .flat_map(|each| pieces(state, view, each));
        self.planned = pieces.collect();
        failpoint!(Failpoint::NeverRests => self.planned = worth::restless(state));
        if !self.planned.is_empty() {
            self.next = now;
        }
    }

    /// Takes the result of a move.
    pub fn ended(&mut self, now: Duration, state: &State, result: Result<u32, String>) {
        let Some(each) = self.moving.take() else { return };
        // What has just moved was no operator's move.
        self.watch.accept(state);
        let between = (each.from, each.to);
        let is_ring = worth::is_ring(state, each.from) || worth::is_ring(state, each.to);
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
                // The state may differ from what the plan was made of.
                self.planned.clear();
            }
        }
    }

    /// Describes what is going on.
    pub fn report(&self, now: Duration, state: &State) -> Balancing {
        let auto = state.rebalance() == Rebalance::Auto;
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

/// Returns the longest lease: the same on all nodes.
fn lease(state: &State) -> Duration {
    Duration::from_millis(state.nodes.values().map(|member| member.lease_ms).max().unwrap_or(0).into())
}

/// Divides a move so that no shard waits for long, unless each part costs a pause of its device.
fn pieces(state: &State, view: &View, each: Move) -> Vec<Move> {
    if worth::is_ring(state, each.from) || worth::is_ring(state, each.to) {
        return vec![each];
    }
    let used = view.devices.get(&each.from).and_then(|device| device.memory_used_bytes).unwrap_or(0);
    let per_shard = (used / (state.shards_of(each.from).count().max(1) as u64)).max(1);
    let most = (PIECE_BYTES / per_shard).max(1) as usize;
    let all: Vec<u32> = each.shards.iter().cloned().flatten().collect();
    all.chunks(most).map(|part| Move { shards: ranges(part.iter().copied()), ..each.clone() }).collect()
}
