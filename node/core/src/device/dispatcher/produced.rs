//! Admits the tells and requests of [named producers](crate::device::state::producers).

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::shard_of;
use ringhold_actor::message::{Header, Kind};
use ringhold_wire::producer::{Response, encode};
use ringhold_wire::wire::{Code, Failed, decode};

use super::{Admitted, Dispatcher, Sender};
use crate::config::Overflow;
use crate::device::state::producers::{Instance, Producers, Verdict};

/// A tell's place in its producer's sequence.
#[derive(Clone, Copy, Debug)]
pub struct Produced {
    pub by: Instance,
    pub offset: u64,
}

impl Dispatcher {
    pub fn producers(&mut self) -> &mut Producers {
        &mut self.pending.records.producers
    }

    /// Like [`Dispatcher::admit`], but drops an offset that the shard has accepted before. The tell waits under every overflow
    /// policy: once a later one is accepted, it could never be sent again.
    ///
    /// A dropped tell is not durable before the next checkpoint either, because a crash may still lose the original.
    pub fn admit_produced(
        &mut self,
        header: &Header,
        payload: &[u8],
        Produced { by, offset }: Produced,
        sender: Sender,
        now: Hlc,
    ) -> Admitted {
        self.once(header, &sender, now, |dispatcher| {
            if !dispatcher.is_open_for(header) {
                return Admitted::Full;
            }
            let shard = shard_of(header.to().key);
            match dispatcher
                .pending
                .records
                .producers
                .of(by)
                .map_or(Verdict::Fenced, |marks| marks.check(shard, offset))
            {
                Verdict::Fenced => return Admitted::Fenced,
                Verdict::Duplicate => return Admitted::Taken,
                Verdict::New => {}
            }
            // No limit refuses a resent message.
            let sender = Sender { again: true, ..sender };
            let admitted = dispatcher.admit_new(header, payload, Some(&sender), Overflow::Block, now, &mut Vec::new());
            if admitted != Admitted::Full {
                dispatcher.pending.records.producers.of(by).expect("the instance is not fenced").accept(shard, offset);
            }
            admitted
        })
    }

    /// Answers a request about producers.
    pub fn admit_producer_request(
        &mut self,
        header: &Header,
        payload: &[u8],
        by: Instance,
        sender: Sender,
        now: Hlc,
    ) -> Admitted {
        self.once(&header.with_kind(Kind::Ask), &sender, now, |dispatcher| {
            if !dispatcher.is_open_for(header) {
                return Admitted::Full;
            }
            let response = match decode(payload) {
                _ if !dispatcher.journal.is_on() => Response::Failed(Failed::new(
                    Code::NoCheckpoints,
                    "cannot use producers: checkpoints are disabled. Turn `checkpoints.enabled` on",
                )),
                Ok(request) => {
                    dispatcher.pending.records.producers.answer(request, by, shard_of(header.to().key), now.us())
                }
                Err(error) => Response::Failed(Failed::new(Code::InvalidRequest, error.to_string())),
            };
            let payload = encode(&response);
            let answer =
                Header::new(Kind::Inspected, header.from(), header.to(), payload.len(), dispatcher.clock.tick(now));
            Admitted::Answered(Box::new((answer, payload)))
        })
    }

    /// Whether the device runs the message's shard, and its records have not been written for another device.
    fn is_open_for(&self, header: &Header) -> bool {
        self.closed.is_none() && !self.is_shard_closed(header) && self.link.ring_pair_of(header.to().key).is_some()
    }
}
