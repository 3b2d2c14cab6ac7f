//! Admits messages with an [idempotency key](crate::device::state::idempotency).

use ringhold_actor::hlc::Hlc;
use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_wire::idempotency::CLAIM;

use super::{Admitted, Dispatcher, Outcome, Sender};
use crate::config::Overflow;
use crate::device::state::idempotency::{Clocks, IdempotencyKeys, Keyed, Limits, Verdict, receipt};

impl Dispatcher {
    pub fn idempotency_keys(&mut self) -> &mut IdempotencyKeys {
        &mut self.pending.records.keys
    }

    /// Applies the settings for keys, and lets old keys expire. A deferred ask whose key has run for too long fails with `no_reply`.
    pub fn maintain_keys(&mut self, limits: Limits, clocks: Clocks, out: &mut Outcome) {
        let overdue = self.pending.records.keys.maintain(limits, clocks);
        // The keys may already have been written for another device.
        if self.moving.is_some() {
            return;
        }
        for asker in overdue {
            // An ask that is still in the device will be answered.
            if !self.pending.asks.contains(&asker) {
                self.pending.later.remove(asker);
                self.pending.fail(asker, Reason::NoReply, self.clock, out);
            }
        }
    }

    /// Like [`Dispatcher::admit`], unless the key is known. The client waits for an answer even to a tell, so a refusal is an
    /// error and never a dead letter. Only an admitted message uses up its key.
    pub fn admit_keyed(
        &mut self,
        header: &Header,
        payload: &[u8],
        keyed: &Keyed,
        sender: Sender,
        now: Hlc,
    ) -> Admitted {
        self.once(&header.with_kind(Kind::Ask), &sender, now, |dispatcher| {
            if let Some(reason) = dispatcher.closed {
                return dispatcher.refuse(reason);
            }
            // The shard's keys may already have been written for another device.
            if dispatcher.is_shard_closed(header) {
                return Admitted::Full;
            }
            match dispatcher.pending.records.keys.check(keyed, header, sender.again, dispatcher.clock.tick(now)) {
                Verdict::New if header.is(CLAIM) => dispatcher.accept_claim(header, keyed),
                Verdict::New => dispatcher.admit_first(header, payload, keyed, &sender, now),
                Verdict::Waits => Admitted::Taken,
                Verdict::Answer(answer, payload) => Admitted::Answered(Box::new((answer, payload))),
            }
        })
    }

    fn accept_claim(&mut self, header: &Header, keyed: &Keyed) -> Admitted {
        if self.link.ring_pair_of(header.to().key).is_none() {
            return Admitted::Full;
        }
        self.pending.records.keys.insert(keyed, header);
        Admitted::Answered(Box::new((receipt(header, self.clock), Vec::new())))
    }

    fn admit_first(&mut self, header: &Header, payload: &[u8], keyed: &Keyed, sender: &Sender, now: Hlc) -> Admitted {
        // The key stays free for a revision that can read the message. A resent tell may have its receipt, so it needs a dead letter.
        let may_have_receipt = sender.again && header.is(Kind::Tell);
        if !may_have_receipt && self.pending.records.keys.is_unconverted(keyed, header) {
            return self.refuse(Reason::Malformed);
        }
        // A message that is dropped later would leave its key behind.
        let overflow = match self.overflow(Some(sender)) {
            Overflow::DropOldest => Overflow::Reject,
            overflow => overflow,
        };
        let admitted = self.admit_new(header, payload, Some(sender), overflow, now, &mut Vec::new());
        if admitted != Admitted::Taken {
            return admitted;
        }
        self.pending.records.keys.insert(keyed, header);
        if header.is(Kind::Tell) {
            Admitted::Answered(Box::new((receipt(header, self.clock), Vec::new())))
        } else {
            admitted
        }
    }
}
