//! Turns a device's terse reports of failed messages into the errors and dead letters that users see.

use std::sync::Arc;

use ringhold_actor::asker;
use ringhold_actor::cause::{REPORT_BYTES, Site};
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::ActorId;
use ringhold_actor::message::{Header, Kind, Reason, append};
use ringhold_actor::registry::Registry;
use ringhold_wire::wire::{Code, Detail};
use rustc_hash::FxHashMap;

use crate::device::dispatcher::{FaultReport, Outcome, Undelivered};

/// The room for the text of an error that travels between devices, in the smallest slots that can carry an asker.
const ANSWER_TEXT_BYTES: usize = 48;

/// Describes the failures of one device.
#[derive(Default)]
pub(in crate::device::dispatcher) struct Failures {
    registry: Arc<Registry>,
    /// The reported faults whose dead letters are about to follow.
    reported: FxHashMap<ActorId, Site>,
}

impl Failures {
    pub fn new(registry: Arc<Registry>) -> Failures {
        Failures { registry, reported: FxHashMap::default() }
    }

    /// Adds the cause to the error of a client's ask whose handler has faulted, or could not send its reply. Returns `None` for any
    /// other message.
    #[cold]
    pub fn explain(&self, error: &Header, payload: &[u8]) -> Option<(Header, Vec<u8>)> {
        // The ask was admitted when the reply still fitted. An error that names an actor shows that a handler has run.
        if error.is(Kind::Error) && error.reason() == Some(Reason::TooLarge) {
            return Some(self.explain_deferred(error, payload, error.from(), Reason::TooLarge));
        }
        let site = Site::from_error(payload).filter(|_| error.is(Kind::Error))?;
        Some(with_detail(*error, &self.detail(error.from(), error.reason()?, Some(site))))
    }

    /// Returns the client's error for an ask that was forwarded or deferred, and has then failed at `actor`.
    pub fn explain_deferred(
        &self,
        error: &Header,
        payload: &[u8],
        actor: ActorId,
        reason: Reason,
    ) -> (Header, Vec<u8>) {
        let name = match self.registry.get(actor.type_id) {
            Some(of) => format!("{} {}", of.schema.name, of.schema.key_type().without_text(actor.key)),
            None => format!("{actor:?}"),
        };
        let mut detail = self.detail(actor, reason, Site::from_error(payload));
        detail.failed_at = Some((name, reason.into()));
        with_detail(error.with_reason(after_a_handler(reason)), &detail)
    }

    /// Accepts the report that precedes the dead letter of a fault.
    pub fn take_report(&mut self, report: &Header, payload: &[u8], out: &mut Outcome) {
        let (Some(site), Some(reason)) = (Site::from_report(payload), report.reason()) else { return };
        let actor = report.from();
        // In a checkpoint of an earlier release, the report is shorter and follows its letter.
        if payload.len() == REPORT_BYTES {
            self.reported.insert(actor, site);
        }
        out.faults.push(FaultReport { actor, reason, site });
    }

    /// Accepts a worker's dead letter that is not durable.
    pub fn take_letter(&mut self, header: &Header, payload: &[u8], reason: Reason, out: &mut Outcome) {
        let (letter, answers) = self.letter(header, payload, reason, None);
        self.forget_report(header, reason);
        out.letters.push(letter);
        for (answer, body) in &answers {
            append(&mut out.away, answer, body);
        }
    }

    /// Accepts the notice of a durable letter.
    pub fn take_notice(&mut self, header: &Header, reason: Reason, out: &mut Outcome) {
        self.forget_report(header, reason);
        out.kept.push((*header, reason));
    }

    /// Describes a worker's dead letter. Also returns the errors for the asks whose askers are fields of the message.
    pub fn letter(
        &self,
        header: &Header,
        payload: &[u8],
        reason: Reason,
        site: Option<Site>,
    ) -> (Undelivered, Vec<(Header, Vec<u8>)>) {
        let site = site.or_else(|| self.reported.get(&header.to()).copied()).filter(|_| reason.is_fault());
        let detail = self.detail(header.to(), reason, site).to_string();
        let letter = Undelivered { detail, ..Undelivered::new(header, payload, reason) };

        let is_invalid = matches!(reason, Reason::Malformed | Reason::TooLarge | Reason::WrongType);
        // Only an actor can provide an asker.
        let of = self.registry.get(header.to().type_id).filter(|_| !is_invalid && !header.from().is_client());
        let mut answers = Vec::new();
        for waiting in of.into_iter().flat_map(|of| of.askers_of(payload).0) {
            let text = site.map_or(Vec::new(), |site| site.to_error(ANSWER_TEXT_BYTES));
            answers.push(asker::answer(header.to(), waiting, (Kind::Error, Some(reason)), &text, Hlc(header.hlc)));
        }
        (letter, answers)
    }

    fn forget_report(&mut self, letter: &Header, reason: Reason) {
        if reason.is_fault() {
            self.reported.remove(&letter.to());
        }
    }

    fn detail(&self, actor: ActorId, reason: Reason, site: Option<Site>) -> Detail {
        site.map_or(Detail::default(), |site| FaultReport { actor, reason, site }.detail(&self.registry))
    }
}

/// Returns the reason to report once a handler has run for the ask. It is one that no client of any release calls safe to retry.
fn after_a_handler(reason: Reason) -> Reason {
    if Code::from(reason).is_retry_safe() { Reason::NoReply } else { reason }
}

fn with_detail(error: Header, detail: &Detail) -> (Header, Vec<u8>) {
    let text = detail.to_string().into_bytes();
    (error.with_len(text.len()), text)
}
