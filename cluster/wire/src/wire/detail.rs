//! Where and why a message has failed, beyond its [`Code`].
//!
//! The error of an ask has one field for details, which is text. So a [`Detail`] is encoded as a phrase with a fixed grammar.
//! **That wording never changes**, because idempotency keys and dead letters store it.
//!
//! ```text
//! line 12 of the actor's source: insufficient funds
//! a handler has run, and the ask then failed at account 2 [code: over_quota]
//! a handler has run, and the ask then failed at account 2 [code: fault_assertion], line 12 of the actor's source: frozen
//! ```

use std::fmt;

use super::Code;

const PASSED_ON: &str = "a handler has run, and the ask then failed at ";
const CODE: &str = " [code: ";
const LINE: &str = "line ";
const SOURCE: &str = " of the actor's source";

/// Where and why a message has failed. A field is `None` if it does not apply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Detail {
    /// For an ask that was forwarded or deferred: the actor at which it failed, and the code of that failure.
    pub failed_at: Option<(String, Code)>,
    /// The line of a fault in the actor's source.
    pub line: Option<u32>,
    /// The cause of a fault, such as `overflow` or the text of an assertion.
    pub cause: Option<String>,
}

impl Detail {
    /// Decodes a detail. Any other text gives an empty one.
    #[doc(hidden)]
    pub fn parse(text: &str) -> Detail {
        let mut detail = Detail::default();
        let mut text = text;
        if let Some((actor, rest)) = text.strip_prefix(PASSED_ON).and_then(|rest| rest.split_once(CODE))
            && let Some((code, rest)) = rest.split_once(']')
        {
            detail.failed_at = Some((actor.into(), Code::from_name(code).unwrap_or(Code::Unknown)));
            text = rest.strip_prefix(", ").unwrap_or(rest);
        }
        if let Some((line, rest)) = text.strip_prefix(LINE).and_then(|rest| rest.split_once(SOURCE)) {
            detail.line = line.parse().ok();
            detail.cause = rest.strip_prefix(": ").map(String::from);
        }
        detail
    }

    /// Returns whether the cause of a fault begins with these whole words.
    #[doc(hidden)]
    pub fn has_cause(&self, words: &str) -> bool {
        let rest = self.cause.as_ref().and_then(|cause| cause.strip_prefix(words));
        let is_in_word = |c: char| c.is_alphanumeric() || c == '_';
        rest.is_some_and(|rest| !(rest.starts_with(is_in_word) && words.ends_with(is_in_word)))
    }
}

impl fmt::Display for Detail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        if let Some((actor, code)) = &self.failed_at {
            write!(f, "{PASSED_ON}{actor}{CODE}{code}]")?;
            separator = ", ";
        }
        let Some(line) = self.line else { return Ok(()) };
        write!(f, "{separator}{LINE}{line}{SOURCE}")?;
        self.cause.as_ref().map_or(Ok(()), |cause| write!(f, ": {cause}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_detail_keeps_its_wording_and_a_cause_stays_text() {
        let text =
            "a handler has run, and the ask then failed at a 2 [code: over_quota], line 3 of the actor's source: no";
        let whole =
            Detail { failed_at: Some(("a 2".into(), Code::OverQuota)), line: Some(3), cause: Some("no".into()) };
        assert_eq!(whole.to_string(), text);
        for failed_at in [None, whole.failed_at] {
            for (line, cause) in [(None, None), (Some(7), None), (Some(7), Some(text.to_owned()))] {
                let detail = Detail { failed_at: failed_at.clone(), line, cause };
                assert_eq!(Detail::parse(&detail.to_string()), detail);
            }
        }
        assert_eq!(Detail::parse("again in 3 s"), Detail::default());
    }

    #[test]
    fn a_cause_is_matched_by_its_first_words() {
        let detail = Detail::parse("line 3 of the actor's source: KeyErrors: no ValueError");
        assert!(
            ["KeyErrors", "KeyErrors:", "KeyErrors: ", "KeyErrors: no"].iter().all(|words| detail.has_cause(words))
        );
        assert!(!["KeyError", "ValueError"].iter().any(|words| detail.has_cause(words)));
    }
}
