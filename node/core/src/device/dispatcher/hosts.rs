//! The dispatcher's handling of host exits and host starts.

use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::message::{Header, Reason};
use ringhold_kernels::link::{Link, Reading};
use ringhold_kernels::suspects::{self, Suspect};
use ringhold_kernels::telemetry::Pulse;
use ringhold_storage::dead_letters::Strike;
use rustc_hash::FxHashSet;

use super::{ActorMemory, Dispatcher, Loss, Outcome, is_ask};

impl Dispatcher {
    /// Handles the loss of the host: collects its remaining output, and fails the asks that were lost with it. Messages
    /// that are still in the ingress rings stay there for the next host.
    pub fn lose(&mut self, out: &mut Outcome) -> Loss {
        self.has_host = false;
        self.broadcasts.forget_slice();
        while self.collect(out) > 0 {}
        let readings = self.link.read();
        self.journal.lose_host();
        self.sorter.lose_host();
        self.recount_held_letters();
        self.recount_held_events();
        // Do not use `finished`, which runs ahead during a batch. The results of that batch are lost with the host.
        let begun: u64 = readings.iter().map(|r| r.accepted + r.sent + r.away_waiting).sum();
        let finished: u64 = readings.iter().map(|r| r.finished_published + r.moved).sum();
        // With checkpoints no asks are lost, because the next host handles them.
        let lost = if self.journal.is_on() { Vec::new() } else { self.take_lost_asks() };
        for key in &lost {
            self.pending.asks.remove(key);
            self.pending.fail(*key, Reason::StateLost, self.clock, out);
        }
        self.past.add(&self.link, &readings);
        let actors = readings.iter().map(|r| r.actors).sum();
        let timers = readings.iter().map(|r| r.timers).sum();
        let busy = readings.iter().filter(|r| is_busy(r));
        let message = |r: &Reading| Suspect { actor: hand(r), hlc: r.hand_hlc, hash: r.hand_hash, condemned: false };
        let in_hand_now: Vec<_> = busy.clone().filter(|r| r.hand_hlc != 0).map(message).collect();
        let hands = busy.map(hand).collect();
        // Reset the counters that were just added to the totals, so that they do not count twice until the next host
        // starts.
        self.link.segment().reset_telemetry();
        // A ring kernel counts a message only after sending it, so the messages that were running may be missing from
        // the count.
        let in_hand = begun.saturating_sub(finished).max(in_hand_now.len() as u64);
        Loss { actors, in_hand, hands, in_hand_now, timers, asks: lost.len() as u64 }
    }

    /// Returns the asks that the lost host had consumed, and forgets the ones that actors had kept for later.
    fn take_lost_asks(&mut self) -> Vec<u64> {
        let mut queued = FxHashSet::default();
        let mut note = |header: &Header, _: &[u8]| {
            if is_ask(header) {
                queued.insert(header.from().key.0);
            }
        };
        self.link.for_each_waiting(&mut note);
        self.queues.for_each_droppable(&mut note);
        self.queues.for_each_blocked(&mut note);
        let mut lost: Vec<u64> = self.pending.asks.iter().filter(|key| !queued.contains(key)).collect();
        // A set has no order, and a run must be reproducible.
        lost.sort_unstable();
        lost.extend(self.pending.later.take_all());
        lost
    }

    /// Returns the actors whose messages the workers are currently handling.
    pub fn hands(&self) -> Vec<ActorId> {
        self.link.read().iter().filter(|r| is_busy(r)).map(hand).collect()
    }

    /// Closes the dispatcher because there will be no new host. Queued messages will not be handled, and nothing more is
    /// admitted. The sender of an ask among the letters gets an error.
    pub fn give_up(&mut self, reason: Reason, out: &mut Outcome) {
        // Nothing has been admitted since the first call.
        if self.closed.replace(reason).is_some() {
            return;
        }
        if self.journal.is_on() {
            // The node's next start resumes from the checkpoint, but the current askers should not wait for that.
            let mut asks: Vec<u64> = std::mem::take(&mut self.pending.asks).iter().collect();
            asks.extend(self.pending.later.take_all());
            asks.extend(self.dropped.take_all());
            asks.sort_unstable();
            asks.into_iter().for_each(|key| self.pending.fail(key, reason, self.clock, out));
            return;
        }
        for repeat in self.pending.records.keys.waiting().clone() {
            self.pending.fail(repeat, reason, self.clock, out);
        }
        let mut give_up =
            |header: &Header, payload: &[u8]| out.letters.push(self.pending.abandon(header, payload, reason));
        self.link.for_each_waiting(&mut give_up);
        self.queues.drain(give_up);
    }

    /// Starts the term of a new host, from the last checkpoint if the device makes any.
    pub fn begin_term(&mut self) -> u64 {
        self.has_host = true;
        self.broadcasts.forget_slice();
        if !self.journal.is_on() {
            self.memory.begin_term(&self.journal);
            return self.link.begin_term();
        }
        suspects::write(self.link.segment(), &self.poison.suspects(), self.poison.take_careful());
        let term = self.link.begin_restored_term(self.journal.epoch());
        self.journal.rewind(&self.link);
        self.memory.begin_term(&self.journal);
        term
    }

    /// Starts the next term in a second segment while the current host keeps running. The new host starts up and waits
    /// for its initial state. See [`Dispatcher::switch_host`].
    pub fn begin_beside(&self, beside: &mut Link) -> u64 {
        suspects::write(beside.segment(), &self.poison.suspects(), false);
        beside.set_term(self.link.term());
        beside.begin_restored_term(self.journal.epoch())
    }

    /// Switches to another segment, which may be for another kind of host. The previous host must already be lost.
    pub fn switch_segment(&mut self, mut link: Link) -> Link {
        assert!(!self.has_host, "a device runs in one segment at a time");
        self.journal.switch_segment(&link);
        self.queues.switch_segment(&link);
        self.memory = ActorMemory::new(&link, self.registry.clone());
        self.broadcasts.forget_slice();
        if link.term() < self.link.term() {
            link.set_term(self.link.term());
        }
        link.segment().inherit_limits(self.link.segment());
        link.segment().hold_timers(&self.holds.timers);
        std::mem::replace(&mut self.link, link)
    }

    /// Makes the new segment's host, which is already started, the device's host.
    pub fn switch_host(&mut self) {
        self.has_host = true;
        self.broadcasts.forget_slice();
        self.journal.rewind(&self.link);
        self.memory.begin_term(&self.journal);
    }

    /// Records that a host crashed by its own fault while handling these messages. Returns the messages that will not
    /// be run again.
    pub fn strike(&mut self, hands: &[Suspect], at_us: u64, how: &str) -> Vec<Suspect> {
        let strike = Strike { at_us, term: self.link.term(), how: how.into() };
        self.poison.strike(hands, &strike)
    }
}

fn is_busy(reading: &Reading) -> bool {
    reading.pulse == Pulse::Busy && reading.hand_type != 0
}

fn hand(reading: &Reading) -> ActorId {
    ActorId::new(TypeId(reading.hand_type), Key(reading.hand_key))
}
