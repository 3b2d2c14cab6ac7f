//! What a gateway does when the host of its device ends, and when another starts.

use std::collections::HashSet;

use ringhold_cluster::failpoint;
use ringhold_kernels::id::{ActorId, Key, TypeId};
use ringhold_kernels::link::{Link, Reading};
use ringhold_kernels::message::{Header, Reason};
use ringhold_kernels::suspects::{self, Suspect};
use ringhold_kernels::telemetry::Pulse;
use ringhold_storage::dead_letters::Strike;

use super::{DeviceGateway, KeptLane, Loss, Outcome, Undelivered, is_ask};
use crate::runtime::failpoint::Failpoint;

impl DeviceGateway {
    /// Handles the loss of the host: collects what it had sent, and answers the asks that were lost with it with an error. What
    /// is still in the ingress rings stays there for the next host.
    pub fn lose(&mut self, out: &mut Outcome) -> Loss {
        self.has_host = false;
        while self.collect(out) > 0 {}
        let readings = self.link.read();
        let mut kept = self.kept.as_mut();
        failpoint!(Failpoint::KeepsHeld => kept = None);
        if let Some(kept) = kept {
            // What was held is not covered, and will be produced again.
            kept.lanes.iter_mut().for_each(|lane| lane.held.clear());
        }
        self.holds_all = self.ends;
        // Not `finished`, which is ahead while a batch runs: the results of the batch are lost with it.
        let begun: u64 = readings.iter().map(|r| r.accepted + r.sent + r.away_waiting).sum();
        let finished: u64 = readings.iter().map(|r| r.finished_published).sum();
        let mut queued = HashSet::new();
        let mut note = |header: &Header, _: &[u8]| {
            if is_ask(header) {
                queued.insert(header.from().key.0);
            }
        };
        self.link.for_each_waiting(&mut note);
        self.waiting.for_each(&mut note);
        self.blocked.for_each(&mut note);
        let forgotten = |key: &u64| self.kept.is_none() && !queued.contains(key);
        let mut lost: Vec<u64> = self.pending.asks.iter().copied().filter(forgotten).collect();
        // A set has no order, and a run must be reproducible.
        lost.sort_unstable();
        if self.kept.is_none() {
            lost.extend(std::mem::take(&mut self.pending.later).into_keys());
        }
        for key in &lost {
            self.pending.asks.remove(key);
            self.pending.fail(*key, Reason::StateLost, self.clock, out);
        }
        self.past.add(&self.link, &readings);
        let actors = readings.iter().map(|r| r.actors).sum();
        let timers = readings.iter().map(|r| r.timers).sum();
        let busy = readings.iter().filter(|r| is_busy(r));
        let message = |r: &Reading| Suspect { actor: hand(r), hlc: r.hand_hlc, hash: r.hand_hash, condemned: false };
        let in_hand_now = busy.clone().filter(|r| r.hand_hlc != 0).map(message).collect();
        let hands = busy.map(hand).collect();
        // These were counted just now, and must not count again while there is no other host.
        self.link.segment().reset_telemetry();
        Loss { actors, in_hand: begun.saturating_sub(finished), hands, in_hand_now, timers, asks: lost.len() as u64 }
    }

    /// Returns the actors whose messages the workers run now.
    pub fn hands(&self) -> Vec<ActorId> {
        self.link.read().iter().filter(|r| is_busy(r)).map(hand).collect()
    }

    /// Closes the gateway because there will be no other host, for this reason: what is queued will not be handled, and nothing
    /// more is admitted. The sender of an ask among the letters gets an error.
    pub fn give_up(&mut self, reason: Reason, out: &mut Outcome) {
        // Nothing has come in since the first time.
        if self.closed.replace(reason).is_some() {
            return;
        }
        if self.kept.is_some() {
            // The next start of the node resumes from it, but present askers need not wait for that.
            let mut asks: Vec<u64> = self.pending.asks.drain().collect();
            asks.extend(std::mem::take(&mut self.pending.later).into_keys());
            asks.sort_unstable();
            asks.into_iter().for_each(|key| self.pending.fail(key, reason, self.clock, out));
            return;
        }
        let DeviceGateway { link, waiting, transit, blocked, pending, .. } = self;
        let mut give_up = |header: &Header, payload: &[u8]| {
            pending.count(reason);
            if is_ask(header) {
                pending.asks.remove(&header.from().key.0);
            }
            out.letters.push(Undelivered::new(header, payload, reason));
        };
        link.for_each_waiting(&mut give_up);
        for queue in [transit, blocked, waiting] {
            queue.drain(|header, payload| {
                give_up(header, payload);
                true
            });
        }
    }

    /// Starts the term of a new host, from the last checkpoint if the device makes any.
    pub fn begin_term(&mut self) -> u64 {
        self.has_host = true;
        let Some(kept) = &mut self.kept else { return self.link.begin_term() };
        suspects::write(self.link.segment(), &kept.poison.suspects(), kept.poison.take_careful());
        let term = self.link.begin_restored_term(kept.keeping.epoch);
        self.start_over();
        term
    }

    /// Marks everything retained as not yet given to the host of the present term.
    fn start_over(&mut self) {
        for (number, lane) in self.kept.iter_mut().flat_map(|kept| &mut kept.lanes).enumerate() {
            lane.log.rewind();
            (lane.log_base, lane.ring_base) = (lane.log.next(), self.link.pushed(number));
        }
    }

    /// Starts the next term in a segment beside the present one, whose host runs on: the new host starts up and waits for its
    /// initial state. See [`DeviceGateway::go_on`].
    pub fn begin_beside(&self, beside: &mut Link) -> u64 {
        let kept = self.kept.as_ref().expect("only a device with checkpoints changes its segment");
        suspects::write(beside.segment(), &kept.poison.suspects(), false);
        beside.set_term(self.link.term());
        beside.begin_restored_term(kept.keeping.epoch)
    }

    /// Switches to another segment, which may be for hosts of another kind. The last host must be lost. What is retained for the
    /// old lanes moves to the new ones: messages of one sender to one actor are in one lane of each.
    pub fn switch_segment(&mut self, mut link: Link) -> Link {
        assert!(!self.has_host, "a device runs in one segment at a time");
        let kept = self.kept.as_mut().expect("only a device with checkpoints changes its segment");
        let shape = *link.segment().shape();
        let mut lanes: Vec<KeptLane> = (0..link.ring_pairs()).map(|_| KeptLane::default()).collect();
        for lane in &mut kept.lanes {
            lane.log.rewind();
            failpoint!(Failpoint::LeavesBehind => if lane.log.peek().is_some() { lane.log.sent() });
            while let Some((header, payload)) = lane.log.peek() {
                let to = link
                    .ring_pair_of(header.to().key)
                    .expect("an actor of this device has a lane in each of its segments");
                lanes[to].log.push(&header, payload);
                lane.log.sent();
            }
        }
        kept.lanes = lanes;
        self.flow.reset(link.ring_pairs());
        self.waiting_max = shape.ingress_slots as usize * shape.workers as usize;
        if link.term() < self.link.term() {
            link.set_term(self.link.term());
        }
        std::mem::replace(&mut self.link, link)
    }

    /// Makes the host of the new segment, which has been started already, the device's host.
    pub fn go_on(&mut self) {
        self.has_host = true;
        self.start_over();
    }

    /// Records that a host crashed by its own fault with these messages in hand. Returns those that will not be run again;
    /// without checkpoints, none is run again in any case.
    pub fn strike(&mut self, hands: &[Suspect], at_us: u64, how: &str) -> Vec<Suspect> {
        let strike = Strike { at_us, term: self.link.term(), how: how.into() };
        self.kept.as_mut().map_or_else(Vec::new, |kept| kept.poison.strike(hands, &strike))
    }
}

fn is_busy(reading: &Reading) -> bool {
    reading.pulse == Pulse::Busy && reading.hand_type != 0
}

fn hand(reading: &Reading) -> ActorId {
    ActorId::new(TypeId(reading.hand_type), Key(reading.hand_key))
}
