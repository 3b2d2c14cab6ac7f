//! Flow control for a device: decides how many new client messages may wait in its queues, and which clients must wait
//! outside.
//!
//! Each ring pair has a *window*: the maximum processing time of its queued messages, estimated from the cost of each
//! type (`costs.rs`). When the queue reaches 80 % of the window, or of the ring's slots, the clients that filled it
//! must wait until it falls to 60 % (`queues.high_water_percent` and `low_water_percent`). The rest of the queue is for
//! other clients. So a client that sends expensive messages waits for them, and other clients do not. A worker whose
//! own queue is past these marks has the same effect.
//!
//! The window starts at `queues.target_delay` for each message that the ring pair can handle at once, and adapts to the
//! device's throughput about every tenth of a second. The target is the cost that the device consumes within that
//! delay. If even the shortest queue of the interval was longer, the window is set to the target. Otherwise it grows by
//! an eighth, and at least to the target. It stays between 1/256 of its initial size and the larger of that size and
//! the target. A window that is too large adds latency and gains nothing. One that is too small leaves the device idle.
//!
//! A queue that stays above the low-water mark for `queues.refuse_after` is *overloaded*: asks are refused, and all tells wait.

use std::collections::BTreeMap;
use std::time::Duration;

use ringhold_actor::id::TypeId;
use ringhold_kernels::link::{RingPairQueue, TypeFigures};
use tokio::time::Instant;

use super::backlog::Backlog;
use super::costs::{Costs, LEAST_NS};
use crate::config::{Overflow, Queues};

/// How often a window is adapted.
const INTERVAL: Duration = Duration::from_millis(100);
/// The ratio of the largest window to the smallest.
const WINDOW_PARTS: u64 = 256;
/// This many messages may always wait, whatever they cost. With fewer, a worker would wait for the node between two
/// messages.
const WAITING_MIN: u64 = 4;
/// The number of recent messages that are examined to find the clients that filled a queue.
pub(super) const LOOKED_AT: u64 = 256;

/// The configuration of flow control.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    pub overflow: Overflow,
    pub high_percent: u64,
    pub low_percent: u64,
    pub target_delay: Duration,
    pub refuse_after: Duration,
    /// With [`Overflow::DropOldest`], the maximum number of messages in a ring pair. Further messages wait in the
    /// dispatcher, where the oldest can still be dropped.
    pub handed_over: u64,
}

impl From<&Queues> for Policy {
    fn from(queues: &Queues) -> Policy {
        Policy {
            overflow: queues.overflow,
            high_percent: queues.high_water_percent.into(),
            low_percent: queues.low_water_percent.into(),
            target_delay: queues.target_delay,
            refuse_after: queues.refuse_after,
            handed_over: 2 * u64::from(queues.batch_messages),
        }
    }
}

/// The decision about a new message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    /// The message may enter if there is room.
    Open,
    /// The client has to wait.
    Waits,
    /// The queue is overloaded, so an ask is refused. The queue may have room after this time.
    Refused { again_in: Duration },
}

/// The flow control state of one device: see the module's documentation.
pub struct FlowControl {
    policy: Policy,
    ring_pairs: Vec<RingPair>,
    costs: Costs,
    /// How often clients were made to wait.
    slowed: u64,
}

#[derive(Default)]
struct RingPair {
    /// The cost that may still be admitted before the queue is checked again.
    left: u64,
    backlog: Backlog,
    /// The window, as a cost. Zero before the first check.
    window: u64,
    interval: Option<Interval>,
    full: Option<Full>,
    /// The cost that the device consumed per second in the last interval.
    per_second: u64,
    /// The window in messages, at the average cost of the most recently queued messages.
    messages: u64,
}

/// The measurements since the window was last adapted.
struct Interval {
    began: Instant,
    /// The total cost consumed at the start of the interval, and the cost of the shortest queue since then.
    taken: u64,
    shortest: u64,
}

/// A queue that has passed the high-water mark, and has not fallen to the low-water mark since.
struct Full {
    since: Instant,
    /// The clients that filled it.
    by: Vec<u32>,
    /// The cost of other clients' messages since `by` was last updated.
    others: u64,
}

impl FlowControl {
    pub fn new(policy: Policy, ring_pairs: usize, types: impl Iterator<Item = TypeId>) -> FlowControl {
        let ring_pairs = (0..ring_pairs).map(|_| RingPair::default()).collect();
        FlowControl { policy, ring_pairs, costs: Costs::new(types), slowed: 0 }
    }

    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Resets the state for a segment with a new set of ring pairs.
    pub fn reset(&mut self, ring_pairs: usize) {
        self.ring_pairs = (0..ring_pairs).map(|_| RingPair::default()).collect();
    }

    /// Whether a new message may enter a ring pair without a check of its queue. If the message enters,
    /// [count](FlowControl::count) it.
    #[inline]
    pub fn is_open(&self, ring_pair: usize) -> bool {
        self.ring_pairs[ring_pair].left > 0
    }

    /// Whether a ring pair's queue has been full for `queues.refuse_after`.
    pub fn is_overloaded(&self, ring_pair: usize, now: Instant) -> bool {
        self.ring_pairs[ring_pair].full.as_ref().is_some_and(|full| full.is_overloaded(now, &self.policy))
    }

    /// Counts an admitted message to an actor with this type id.
    #[inline]
    pub fn count(&mut self, ring_pair: usize, to: TypeId) {
        let (cost, ring_pair) = (self.costs.of(to), &mut self.ring_pairs[ring_pair]);
        ring_pair.left = ring_pair.left.saturating_sub(cost);
        ring_pair.backlog.add(cost);
    }

    /// Counts a broadcast's message, which takes no part of the window. A broadcast is admitted only once the previous slice has
    /// run, so the queue is moving, however full other clients find it.
    #[inline]
    pub(super) fn count_broadcast(&mut self, ring_pair: usize) {
        self.ring_pairs[ring_pair].backlog.add(0);
        self.ring_pairs[ring_pair].full = None;
    }

    /// Returns the position of a type among the device's counters.
    pub(super) fn type_index(&self, id: TypeId) -> Option<usize> {
        self.costs.index_of(id)
    }

    /// Updates the message costs from the device's counters.
    pub fn learn(&mut self, now: Instant, figures: impl FnOnce() -> Vec<TypeFigures>) {
        self.costs.learn(now, figures);
    }

    /// Forces a check of each queue before its next message.
    pub fn look_again(&mut self) {
        self.ring_pairs.iter_mut().for_each(|ring_pair| ring_pair.left = 0);
    }

    /// Decides about a client's new message from the state of its ring pair's queue. `senders(n)` returns the client
    /// and the target type id for a sample of the ring pair's last `n` messages.
    pub fn look(
        &mut self,
        ring_pair: usize,
        (client, to): (u32, TypeId),
        now: Instant,
        queue: RingPairQueue,
        senders: impl FnOnce(u64) -> Vec<(u32, TypeId)>,
    ) -> Entry {
        let FlowControl { policy, ring_pairs, costs, slowed } = self;
        let ring_pair = &mut ring_pairs[ring_pair];
        match policy.overflow {
            Overflow::Block => {}
            Overflow::DropOldest if queue.waiting >= policy.handed_over => return Entry::Waits,
            Overflow::DropOldest => {
                // Allow as many messages as there is room for, assuming the minimum cost.
                ring_pair.left = (policy.handed_over - queue.waiting) * LEAST_NS;
                return Entry::Open;
            }
            // These policies apply only when the ring is completely full.
            Overflow::DropNewest | Overflow::Reject => {
                ring_pair.left = u64::MAX;
                return Entry::Open;
            }
        }
        let waiting = ring_pair.adapt(now, &queue, policy);
        let (high, low) = (policy.high_percent, policy.low_percent);
        let room = queue.room * high / 100;
        let is_full = match ring_pair.full {
            Some(_) => waiting > ring_pair.mark(low) || queue.waiting > queue.room * low / 100,
            None => waiting >= ring_pair.mark(high) || queue.waiting >= room,
        };
        if (!is_full || queue.waiting < WAITING_MIN.min(room)) && !queue.is_throttled {
            ring_pair.full = None;
            ring_pair.left = ring_pair.mark(high).saturating_sub(waiting).min((room - queue.waiting) * LEAST_NS).max(1);
            return Entry::Open;
        }
        let is_new = ring_pair.full.is_none();
        let full = ring_pair.full.get_or_insert_with(|| Full { since: now, by: Vec::new(), others: 0 });
        if full.is_overloaded(now, policy) {
            let above = waiting.saturating_sub(ring_pair.mark(low)).max(1);
            let again_in = Duration::from_secs(above.checked_div(ring_pair.per_second).unwrap_or(u64::MAX));
            return Entry::Refused { again_in: again_in.clamp(Duration::from_secs(1), Duration::from_secs(60)) };
        }
        if is_new || full.others > ring_pair.window / 16 {
            let fillers = fillers(senders(queue.waiting).into_iter().map(|(client, to)| (client, costs.of(to))));
            *slowed += fillers.iter().filter(|filler| !full.by.contains(filler)).count() as u64;
            full.by.extend(fillers);
            full.others = 0;
        }
        if full.by.contains(&client) {
            return Entry::Waits;
        }
        full.others += costs.of(to);
        Entry::Open
    }

    /// Returns the number of free slots that is worth waking the node for: enough to admit waiting clients again, or a
    /// quarter of the ring's `slots`.
    pub fn wanted_room(&self, slots: u32) -> u32 {
        let between = self.policy.high_percent.saturating_sub(self.policy.low_percent);
        let full = self.ring_pairs.iter().filter(|ring_pair| ring_pair.full.is_some());
        let wanted = full.map(|ring_pair| (ring_pair.messages * between / 100).max(1)).min().unwrap_or(u64::MAX);
        let handed_over = (self.policy.overflow == Overflow::DropOldest).then_some(self.policy.handed_over / 2);
        wanted.min(handed_over.unwrap_or(u64::MAX)).min(u64::from(slots / 4)) as u32
    }

    /// Returns the smallest window, in messages, among the ring pairs that have been checked.
    pub fn window(&self) -> Option<u64> {
        self.ring_pairs.iter().map(|ring_pair| ring_pair.messages).filter(|messages| *messages > 0).min()
    }

    /// Returns how often clients were made to wait.
    pub fn slowed(&self) -> u64 {
        self.slowed
    }
}

impl Full {
    fn is_overloaded(&self, now: Instant, policy: &Policy) -> bool {
        now.saturating_duration_since(self.since) >= policy.refuse_after
    }
}

impl RingPair {
    fn mark(&self, percent: u64) -> u64 {
        self.window / 100 * percent
    }

    /// Adapts the window if the interval has ended. Returns the cost of the queued messages.
    fn adapt(&mut self, now: Instant, queue: &RingPairQueue, policy: &Policy) -> u64 {
        let (taken, mut waiting) = self.backlog.sample(queue.pushed, queue.taken);
        let in_ring = queue.pushed - queue.taken;
        let mean = waiting.checked_div(in_ring).unwrap_or(LEAST_NS).max(LEAST_NS);
        // The remaining messages are in the workers' own queues.
        waiting += (queue.waiting - in_ring) * mean;
        let most = policy.target_delay.as_nanos() as u64 * queue.at_once;
        if self.window == 0 {
            self.window = most;
        }
        let next = Interval { began: now, taken, shortest: waiting };
        let interval = self.interval.get_or_insert(Interval { ..next });
        interval.shortest = interval.shortest.min(waiting);
        let took = now.saturating_duration_since(interval.began);
        if took >= INTERVAL {
            // If the last check was long ago, the device was mostly idle, and the rate does not reflect its capacity.
            if took < 4 * INTERVAL {
                let per_second = taken.saturating_sub(interval.taken) as f64 / took.as_secs_f64();
                let wanted = (per_second * policy.target_delay.as_secs_f64()) as u64;
                let waited_too_long = interval.shortest > wanted;
                let window = if waited_too_long { wanted } else { wanted.max(self.window + self.window / 8) };
                self.window = window.clamp(most / WINDOW_PARTS, most.max(wanted));
                self.per_second = per_second as u64;
            }
            self.interval = Some(next);
        }
        self.messages = (self.window / mean).clamp(WAITING_MIN.min(queue.room), queue.room);
        waiting
    }
}

/// Returns the clients whose messages cost at least half as much as the average client's.
fn fillers(sent: impl Iterator<Item = (u32, u64)>) -> Vec<u32> {
    let mut costs: BTreeMap<u32, u64> = BTreeMap::new();
    sent.for_each(|(client, cost)| *costs.entry(client).or_default() += cost);
    let (clients, all) = (costs.len() as u64, costs.values().sum::<u64>());
    costs.into_iter().filter(|(_, cost)| cost * clients * 2 >= all).map(|(client, _)| client).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAST: TypeId = TypeId(0x1234);
    const SLOW: TypeId = TypeId(0x5678);

    /// Returns the flow control of a device on which one type's messages have the minimum cost, and the other's take a
    /// millisecond.
    fn flow() -> FlowControl {
        let mut flow = FlowControl::new(Policy::from(&Queues::default()), 1, [FAST, SLOW].into_iter());
        for time in 1..20 {
            let figures =
                |ns: u64| TypeFigures { handled: time * 1_000, busy_ns: time * (1_000 * ns + 1), ..Default::default() };
            flow.learn(Instant::now() + Duration::from_secs(time), || vec![figures(0), figures(1_000_000)]);
        }
        flow
    }

    fn queue(waiting: u64, taken: u64) -> RingPairQueue {
        RingPairQueue { waiting, room: 10_000, pushed: taken + waiting, taken, at_once: 1, is_throttled: false }
    }

    /// Returns `first` messages from client 1 and `second` messages from client 2.
    fn sent(first: usize, second: usize) -> Vec<(u32, TypeId)> {
        [vec![(1, FAST); first], vec![(2, FAST); second]].concat()
    }

    #[test]
    fn only_the_client_that_filled_a_queue_waits() {
        let (mut flow, now) = (flow(), Instant::now());
        // Client 1 has sent most of the queued messages, and client 2 a few.
        let senders = |_| sent(90, 10);
        assert_eq!(flow.look(0, (1, FAST), now, queue(7_999, 0), senders), Entry::Open);
        assert!(flow.is_open(0));
        flow.count(0, FAST);
        assert!(!flow.is_open(0), "the next message may be the one that fills it");
        assert_eq!(flow.look(0, (1, FAST), now, queue(8_000, 0), senders), Entry::Waits);
        assert_eq!(flow.look(0, (2, FAST), now, queue(8_000, 0), senders), Entry::Open);
        assert!(!flow.is_open(0), "the other one would come in too");
        assert_eq!(flow.look(0, (1, FAST), now, queue(6_001, 1_999), senders), Entry::Waits);
        assert_eq!(flow.wanted_room(1 << 16), 2_000);
        assert_eq!(flow.look(0, (1, FAST), now, queue(6_000, 2_000), senders), Entry::Open);
        assert_eq!((flow.slowed(), flow.wanted_room(1 << 16)), (1, 1 << 14));
    }

    #[test]
    fn a_client_that_always_finds_a_broadcast_queued_is_not_refused() {
        for room in [4_096, 16_384] {
            let (mut flow, began) = (flow(), Instant::now());
            for tick in 0..300 {
                (0..4_096).for_each(|_| flow.count_broadcast(0));
                let (now, queue) =
                    (began + Duration::from_millis(100 * tick), RingPairQueue { room, ..queue(4_096, tick * 4_097) });
                assert_eq!(flow.look(0, (2, FAST), now, queue, |_| sent(256, 0)), Entry::Open, "tick {tick}");
                flow.count(0, FAST);
            }
        }
    }

    #[test]
    fn only_the_client_whose_messages_take_long_waits_for_them() {
        let (mut flow, now) = (flow(), Instant::now());
        let mut pushed = 1_000;
        (0..pushed).for_each(|_| flow.count(0, FAST));
        while flow.look(0, (7, SLOW), now, queue(pushed, 0), |_| [vec![(7, SLOW); 8], sent(500, 500)].concat())
            == Entry::Open
        {
            flow.count(0, SLOW);
            pushed += 1;
        }
        // 80 % of 10 ms.
        assert_eq!(pushed, 1_008);
        assert_eq!(flow.look(0, (1, FAST), now, queue(pushed, 0), |_| vec![]), Entry::Open);
        assert_eq!(flow.look(0, (7, SLOW), now, queue(pushed - 1_003, 1_003), |_| vec![]), Entry::Open);
    }

    #[test]
    fn a_worker_that_is_behind_closes_its_ring_pair_however_little_waits_there() {
        let (mut flow, now) = (flow(), Instant::now());
        let behind = RingPairQueue { is_throttled: true, ..queue(3, 0) };
        assert_eq!(flow.look(0, (1, FAST), now, queue(3, 0), |_| sent(1, 0)), Entry::Open);
        flow.look_again();
        assert!(!flow.is_open(0));
        assert_eq!(flow.look(0, (1, FAST), now, behind, |_| sent(1, 0)), Entry::Waits);
        assert_eq!(flow.look(0, (1, FAST), now, queue(3, 0), |_| sent(1, 0)), Entry::Open);
    }

    #[test]
    fn of_clients_that_send_alike_each_waits() {
        let fillers = |sent: &[(u32, u64)]| fillers(sent.iter().copied());
        assert_eq!(fillers(&[(3, 9), (1, 5), (2, 9), (1, 5)]), [1, 2, 3]);
        assert_eq!(fillers(&[(7, 1)]), [7]);
        assert!(fillers(&[]).is_empty());
        assert_eq!(fillers(&[[(5, 1); 200].as_slice(), &[(1, 1), (2, 1), (3, 1), (4, 1)]].concat()), [5]);
    }

    /// Simulates `ms` milliseconds in which a device consumes `per_ms` messages per millisecond from clients that send
    /// as fast as they may. Returns the resulting window in messages.
    fn run(flow: &mut FlowControl, (now, waiting, taken): &mut (Instant, u64, u64), per_ms: u64, ms: u64) -> u64 {
        for _ in 0..ms {
            let look = |flow: &mut FlowControl, waiting| {
                flow.look(0, (1, FAST), *now, queue(waiting, *taken), |_| sent(1, 0)) == Entry::Open
            };
            while flow.is_open(0) || look(flow, *waiting) {
                flow.count(0, FAST);
                *waiting += 1;
            }
            let takes = per_ms.min(*waiting);
            (*waiting, *taken) = (*waiting - takes, *taken + takes);
            *now += Duration::from_millis(1);
        }
        flow.window().unwrap()
    }

    #[test]
    fn the_window_is_what_the_device_takes_within_the_target_delay() {
        let (mut flow, mut at) = (flow(), (Instant::now(), 0, 0));
        let mut run = |per_ms, ms| run(&mut flow, &mut at, per_ms, ms);
        // 10 ms.
        let slow = run(50, 5_000);
        assert!((400..1_000).contains(&slow), "{slow} messages at 50 in a millisecond");
        let slower = run(10, 5_000);
        assert!((100..250).contains(&slower), "{slower} messages at 10 in a millisecond");
        let fast = run(5_000, 5_000);
        assert!(fast >= 9_000, "{fast} messages at 5,000 in a millisecond");
        let stalled = run(0, 1_000);
        assert!(stalled < 200, "{stalled} messages at none");
        let again = run(5_000, 5_000);
        assert!(again >= 9_000, "{again} messages after a pause");
    }

    #[test]
    fn a_queue_that_stays_full_refuses_messages_until_it_drains() {
        let (mut flow, start) = (flow(), Instant::now());
        let after = |ms| start + Duration::from_millis(ms);
        let full = |taken| queue(9_000, taken);
        assert_eq!(flow.look(0, (1, FAST), start, full(0), |_| sent(1, 0)), Entry::Waits);
        assert_eq!(flow.look(0, (1, FAST), after(9_800), full(0), |_| sent(1, 0)), Entry::Waits);
        assert_eq!(flow.look(0, (1, FAST), after(9_900), full(200), |_| sent(1, 0)), Entry::Waits);
        let refused = flow.look(0, (2, FAST), after(10_000), full(400), |_| sent(1, 0));
        assert!(matches!(refused, Entry::Refused { again_in } if again_in <= Duration::from_secs(60)), "{refused:?}");
        assert_eq!(flow.look(0, (1, FAST), after(20_000), queue(10, 9_390), |_| sent(1, 0)), Entry::Open);
    }

    #[test]
    fn other_policies_use_the_whole_queue_or_little_of_it() {
        let look = |overflow, waiting| {
            let policy = Policy { overflow, ..Policy::from(&Queues::default()) };
            let mut flow = FlowControl::new(policy, 1, std::iter::empty());
            flow.look(0, (1, FAST), Instant::now(), queue(waiting, 0), |_| sent(1, 0))
        };
        assert_eq!(look(Overflow::Reject, 9_999), Entry::Open);
        assert_eq!(look(Overflow::DropNewest, 9_999), Entry::Open);
        assert_eq!(look(Overflow::DropOldest, 511), Entry::Open);
        assert_eq!(look(Overflow::DropOldest, 512), Entry::Waits);
    }
}
