//! Admits messages with an [idempotency key](crate::device::idempotency).

use ringhold_kernels::hlc::Hlc;
use ringhold_kernels::message::{Header, Kind};

use super::{Admitted, DeviceGateway, Sender};
use crate::config::Overflow;
use crate::device::idempotency::{IdempotencyKeys, Keyed, Verdict, receipt};

impl DeviceGateway {
    pub fn idempotency_keys(&mut self) -> &mut IdempotencyKeys {
        &mut self.pending.keys
    }

    /// Like [`DeviceGateway::admit`], unless the key is known. The client waits for an answer even to a tell, so a refusal is an
    /// error and never a dead letter. Only an admitted message uses up its key.
    pub fn admit_keyed(
        &mut self,
        header: &Header,
        payload: &[u8],
        keyed: &Keyed,
        sender: Sender,
        now: Hlc,
    ) -> Admitted {
        self.once(&header.with_kind(Kind::Ask), &sender, now, |gateway| {
            if let Some(reason) = gateway.closed {
                return gateway.refuse(reason);
            }
            // The shard's keys may already have been written for another device.
            if gateway.is_shard_closed(header) {
                return Admitted::Full;
            }
            match gateway.pending.keys.check(keyed, header, sender.again, gateway.clock.tick(now)) {
                Verdict::New => gateway.admit_first(header, payload, keyed, &sender, now),
                Verdict::Waits => Admitted::Taken,
                Verdict::Answer(answer, payload) => Admitted::Answered(Box::new((answer, payload))),
            }
        })
    }

    fn admit_first(&mut self, header: &Header, payload: &[u8], keyed: &Keyed, sender: &Sender, now: Hlc) -> Admitted {
        // A message that is dropped later would leave its key behind.
        let overflow = match self.overflow(Some(sender)) {
            Overflow::DropOldest => Overflow::Reject,
            overflow => overflow,
        };
        let admitted = self.admit_new(header, payload, Some(sender), overflow, now, &mut Vec::new());
        if admitted != Admitted::Taken {
            return admitted;
        }
        self.pending.keys.insert(keyed, header);
        if header.is(Kind::Tell) {
            Admitted::Answered(Box::new((receipt(header, self.clock), Vec::new())))
        } else {
            admitted
        }
    }
}
