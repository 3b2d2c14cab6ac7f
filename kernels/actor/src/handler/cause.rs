//! The causes of faults, such as the text of a failed assertion.
//!
//! A device reports only a [`Site`]: the line, and which of that line's checks has failed. The node looks up the text in the actor
//! type's [`Causes`]. So no text has to fit into a slot, and a check costs the same with and without one.

use serde::{Deserialize, Serialize};

use crate::actor::{Fault, FaultKind};
use crate::heap::Excess;
use crate::message::Reason;

/// The place in an actor's source where a handler has faulted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    /// The line.
    pub line: u32,
    /// The number of the explicit check within its line, from 1. Zero for an operator, an index or a `clamp`.
    pub check: u8,
}

impl Site {
    /// The number of a check whose cause is not known. It is the largest that fits beside the kind of a fault in one byte.
    pub const UNKNOWN_CHECK: u8 = 31;

    /// Returns the payload of a device's error, such as `line 12:1`, or nothing if that exceeds `room`. It matches
    /// `answer_error` in `kernels/cuda/worker.cuh`.
    pub fn to_error(self, room: usize) -> Vec<u8> {
        let text = format!("line {}:{}", self.line, self.check);
        if text.len() <= room { text.into_bytes() } else { Vec::new() }
    }

    /// Decodes the payload of a device's error, also in the form that earlier releases have stored.
    pub fn from_error(payload: &[u8]) -> Option<Site> {
        let text = str::from_utf8(payload).ok()?.strip_prefix("line ")?;
        if let Some(line) = text.strip_suffix(" of the actor's source") {
            return Some(Site { line: line.parse().ok()?, check: Site::UNKNOWN_CHECK });
        }
        let (line, check) = text.split_once(':')?;
        Some(Site { line: line.parse().ok()?, check: check.parse().ok()? })
    }

    /// Returns the payload of a [fault report](crate::message::Header::fault_report).
    pub fn to_report(self) -> [u8; REPORT_BYTES] {
        let [a, b, c, d] = self.line.to_le_bytes();
        [a, b, c, d, self.check]
    }

    /// Decodes the payload of a fault report. Earlier releases have stored only the line.
    pub fn from_report(payload: &[u8]) -> Option<Site> {
        let (line, rest) = payload.split_first_chunk()?;
        Some(Site { line: u32::from_le_bytes(*line), check: rest.first().copied().unwrap_or(Site::UNKNOWN_CHECK) })
    }
}

/// The size of the payload of a fault report.
pub const REPORT_BYTES: usize = 5;

/// The causes of one actor type's faults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Causes {
    checks: Vec<(Site, String)>,
    /// In a translated source file: causes, each with its name in the original language.
    renamed: Vec<(String, String)>,
}

impl Causes {
    #[doc(hidden)]
    pub fn new(checks: Vec<(Site, String)>, renamed: Vec<(String, String)>) -> Causes {
        Causes { checks, renamed }
    }

    #[doc(hidden)]
    pub fn of(checks: &[Check]) -> Causes {
        Causes::new(checks.iter().map(|check| (check.site, check.cause.into())).collect(), Vec::new())
    }

    /// Returns the cause of a fault, if it is known.
    pub fn get(&self, reason: Reason, site: Site) -> Option<&str> {
        let cause = match (reason, site.check) {
            (Reason::FaultDivisionByZero, _) => "division by zero",
            (Reason::FaultIndexOutOfBounds, _) => "index out of bounds",
            (Reason::FaultOverflow, 0) => "overflow",
            (Reason::FaultClampBounds, 0) => "clamp with reversed bounds",
            (Reason::FaultTooLarge, check) => Excess::from_check(check)?.cause(),
            (_, 1..Site::UNKNOWN_CHECK) if reason.is_failed_check() => {
                &self.checks.iter().find(|(at, _)| *at == site)?.1
            }
            _ => return None,
        };
        Some(self.renamed.iter().find(|(from, _)| from == cause).map_or(cause, |(_, to)| to))
    }
}

/// An explicit check of a compiled-in type.
#[doc(hidden)]
pub struct Check {
    pub site: Site,
    /// A hash of the cause, which is never zero.
    pub tag: u16,
    pub cause: &'static str,
}

/// A fault on its way out of generated Rust. It identifies its check by a tag, because a shared module's functions do not know the
/// numbers that their checks have in each actor type.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.fault())]
pub struct Abort {
    kind: FaultKind,
    tag: u16,
    line: u32,
}

impl Abort {
    /// Fails unless an explicit check holds.
    #[inline(always)]
    pub fn unless(holds: bool, kind: FaultKind, line: u32, tag: u16) -> Result<(), Abort> {
        if holds { Ok(()) } else { Err(Abort { kind, tag, line }) }
    }

    #[inline(always)]
    pub(crate) fn fault(self) -> Fault {
        Fault { kind: self.kind, line: self.line }
    }

    /// Returns the [number](Site::check) of the check that has failed.
    #[cold]
    pub(crate) fn check_among(self, checks: &[Check]) -> u8 {
        if self.tag == 0 {
            return 0;
        }
        let found = checks.iter().find(|check| check.site.line == self.line && check.tag == self.tag);
        found.map_or(Site::UNKNOWN_CHECK, |check| check.site.check)
    }
}

impl From<Fault> for Abort {
    #[inline(always)]
    fn from(Fault { kind, line }: Fault) -> Abort {
        Abort { kind, tag: 0, line }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_is_read_whole_or_not_at_all() {
        let site = Site { line: 12_345, check: 12 };
        assert_eq!(Site::from_error(&site.to_error(13)), Some(site));
        assert_eq!(Site::from_error(&site.to_error(12)), None);
        assert_eq!(Site::from_report(&site.to_report()), Some(site));
    }

    #[test]
    fn an_assertion_that_was_stored_with_the_reason_of_clamp_keeps_its_cause() {
        let site = Site { line: 7, check: 1 };
        let causes = Causes::new(vec![(site, "frozen".into())], Vec::new());
        assert_eq!(
            [Reason::FaultClampBounds, Reason::FaultAssertion].map(|of| causes.get(of, site)),
            [Some("frozen"); 2]
        );
    }

    #[test]
    fn a_fault_of_an_earlier_release_has_its_line_and_no_guessed_cause() {
        let site = Site::from_error(b"line 7 of the actor's source").unwrap();
        assert_eq!((site.line, Site::from_report(&7u32.to_le_bytes())), (7, Some(site)));
        let causes = Causes::new(vec![(site, "one of many".into())], Vec::new());
        assert_eq!(causes.get(Reason::FaultClampBounds, site), None);
    }
}
