//! Tracks the unanswered asks at a device's dispatcher, and dispatches the device's output.

mod ask_set;
mod deferred;
mod failures;

use std::collections::BTreeMap;

use ringhold_actor::asker::read_answer;
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::ActorId;
use ringhold_actor::message::{Header, Kind, Reason, append};
use ringhold_actor::outbox::shard_of;
use ringhold_wire::frame::client_id;

use super::{KEPT_LETTER, Outcome, Undelivered};
use crate::device::state::idempotency::is_refusal;
use crate::device::state::lanes::{ClientLanes, key_of};
use crate::device::state::shard_records::ShardRecords;
pub(super) use ask_set::AskSet;
use deferred::DeferredAsks;
pub(super) use failures::Failures;

/// The unanswered asks and the client records of one dispatcher.
#[derive(Default)]
pub(super) struct PendingAsks {
    /// The admitted, unanswered asks and inspects, by the keys of their askers.
    pub asks: AskSet,
    pub later: DeferredAsks,
    pub records: ShardRecords,
    pub clients: ClientLanes,
    pub failures: Failures,
    pub unhandled: BTreeMap<Reason, u64>,
    /// The number of answers to asks that were no longer pending.
    pub stray: u64,
}

/// The state of an ask that arrived earlier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AskState {
    /// The ask has not been answered yet.
    Waits,
    Answered(Header, Vec<u8>),
    /// The ask is unknown to this device, or its answer is no longer retained.
    Nothing,
}

/// Whether the sender waits for an answer.
pub(super) fn is_ask(header: &Header) -> bool {
    header.is(Kind::Ask) || header.is(Kind::Inspect)
}

/// Returns the id to which the answer for an asker's key is sent.
pub(super) fn asker(key: u64) -> ActorId {
    client_id((key >> 32) as u32, key as u32)
}

impl PendingAsks {
    pub fn count(&mut self, reason: Reason) {
        *self.unhandled.entry(reason).or_default() += 1;
    }

    /// Counts an admitted message that will not be handled, stops waiting for its answer, and returns its dead letter.
    pub fn abandon(&mut self, header: &Header, payload: &[u8], reason: Reason) -> Undelivered {
        self.count(reason);
        if is_ask(header) {
            self.asks.remove(&header.from().key.0);
        }
        Undelivered::new(header, payload, reason)
    }

    /// Dispatches one output message of the device by its destination.
    pub fn hand_on(&mut self, header: &Header, payload: &[u8], out: &mut Outcome) {
        if header.is(Kind::Tell) {
            return append(&mut out.away, header, payload);
        }
        match header.kind() {
            _ if header.is_fault_report() => self.failures.take_report(header, payload, out),
            _ if header.is_handed_on() => {
                let key = header.to().key.0;
                if self.asks.remove(&key) {
                    self.later.insert(key, shard_of(header.from().key) as u16);
                }
            }
            // A new host has refused the replay of an ask that its predecessor had run and passed on.
            Some(Kind::Error) if is_refusal(header) && self.later.contains_key(&header.to().key.0) => {
                self.hand_on(&header.with_reason(Reason::NoReply), payload, out);
            }
            Some(Kind::Reply | Kind::Error | Kind::Inspected) => {
                if self.stop_waiting(header.to().key.0) {
                    // A quarantined ask is also a dead letter, and is counted there.
                    if let (Some(Kind::Error), Some(reason)) = (header.kind(), header.reason())
                        && reason != Reason::Poison
                    {
                        self.count(reason);
                    }
                    self.complete(header, payload, out);
                } else {
                    self.stray += 1;
                }
            }
            Some(Kind::DeadLetter | Kind::Every) => {
                let reason = header.reason().unwrap_or(Reason::Malformed);
                self.count(reason);
                self.failures.take_letter(header, payload, reason, out);
            }
            Some(KEPT_LETTER) => {
                let reason = header.reason().unwrap_or(Reason::Malformed);
                self.count(reason);
                self.failures.take_notice(header, reason, out);
            }
            Some(Kind::Tell | Kind::Ask | Kind::Inspect | Kind::Keyed)
            | Some(Kind::Produced | Kind::ProducerRequest)
            | None => self.stray += 1,
        }
    }

    /// Accepts an answer that came from another device, or over the path between devices.
    pub fn take_answer(&mut self, header: &Header, payload: &[u8], out: &mut Outcome) {
        let Some((answer, reply)) = read_answer(header, payload) else {
            self.stray += 1;
            return;
        };
        match answer.reason().filter(|reason| answer.is(Kind::Error) && *reason != Reason::NoReply) {
            None => self.hand_on(&answer, reply, out),
            // The failure is counted with its dead letter.
            Some(reason) if self.stop_waiting(answer.to().key.0) => {
                let (error, text) = self.failures.explain_deferred(&answer, reply, header.from(), reason);
                self.complete(&error, &text, out);
            }
            Some(_) => self.stray += 1,
        }
    }

    /// Removes an ask by the key of its asker. Returns whether it was pending.
    #[inline]
    fn stop_waiting(&mut self, key: u64) -> bool {
        self.asks.remove(&key) || self.later.remove(key)
    }

    /// Answers an ask, and the repeats that have waited for it.
    fn complete(&mut self, header: &Header, payload: &[u8], out: &mut Outcome) {
        self.answer(header, payload, out);
        for repeat in self.records.keys.complete(header, payload) {
            self.answer(&header.with_to(asker(repeat)), payload, out);
        }
    }

    fn answer(&mut self, header: &Header, payload: &[u8], out: &mut Outcome) {
        if self.clients.answer(header, payload) {
            append(&mut out.answers, header, payload);
        }
    }

    /// Sends an error for an ask that will not be handled. `key` is the key of its asker.
    pub fn fail(&mut self, key: u64, reason: Reason, clock: Hlc, out: &mut Outcome) {
        self.count(reason);
        let header = Header::new(Kind::Error, asker(key), Default::default(), 0, clock).with_reason(reason);
        self.complete(&header, &[], out);
    }

    /// Returns the state of a client's ask.
    pub fn known(&self, client: u32, number: u64) -> AskState {
        let key = key_of(client, number).0;
        if self.asks.contains(&key) || self.later.contains_key(&key) || self.records.keys.waiting().contains(&key) {
            return AskState::Waits;
        }
        match self.clients.answered(client, number) {
            Some((header, payload)) => AskState::Answered(header, payload.to_vec()),
            None => AskState::Nothing,
        }
    }
}
