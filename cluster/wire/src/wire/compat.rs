//! Compatibility with release 0.1, whose errors have no codes. This is the only module that may interpret the text of a message.
//!
//! It works in both directions. `code_of` recognises the messages that 0.1 nodes send. The constants are the phrases that 0.1
//! clients and nodes search for, so this release's messages must keep them for as long as it speaks protocol version 8.

use super::{Code, Failed};

/// Part of every refusal of a role.
pub const NEEDS_ROLE: &str = " needs the role `";
/// Part of every refusal of a tenant.
pub const ONLY_TENANT: &str = "only clients of the tenant `";
/// The start of every failure to take a snapshot.
pub const NO_SNAPSHOT: &str = "no snapshot was taken";
/// Part of such a failure if the tenant has too many snapshots.
pub const OPEN_ALREADY: &str = "open already";
/// The whole reason why a node without checkpoints takes no part in a snapshot.
pub const NO_CHECKPOINTS: &str = "it makes no checkpoints, and tables are read from them: set checkpoints.enabled";
/// Part of the reason why a node cannot hold its devices for a backup yet.
pub const SHARDS_MOVE: &str = "shards are about to move on that node";
/// The reason for closing a client's connection after its certificate was revoked or its tenant was added.
pub const RIGHTS_CHANGED: &str = "what the client's certificate allows has just changed";

/// Returns the code for a message of release 0.1.
pub(super) fn code_of(text: &str) -> Code {
    if text.contains(NEEDS_ROLE) || text.contains(ONLY_TENANT) {
        Code::Denied
    } else if text.starts_with(NO_SNAPSHOT) && text.contains(OPEN_ALREADY) {
        Code::TooManySnapshots
    } else if text.starts_with(NO_SNAPSHOT) {
        Code::SnapshotUnavailable
    } else if text.starts_with("the tenant has ") && text.contains(OPEN_ALREADY) {
        // A leader's answer, before the client's node has added its prefix.
        Code::TooManySnapshots
    } else if text.contains(NO_CHECKPOINTS) || text.contains("it makes no checkpoints (checkpoints.enabled)") {
        Code::NoCheckpoints
    } else if text.contains(SHARDS_MOVE) {
        Code::ShardsMoving
    } else {
        Code::Unknown
    }
}

/// Prepares a node's answer to a snapshot step for a 0.1 leader, which compares the whole string with [`NO_CHECKPOINTS`] and would
/// not recognise it with a [tag](super::Tagged).
pub fn for_older_leader(failed: Failed) -> Failed {
    if failed.code() == Code::NoCheckpoints { Failed::text(NO_CHECKPOINTS) } else { failed }
}

/// How serious one of the reasons in a [`Verdict`](super::Verdict) is. The protocol has no field for it, so it is a prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// The reason for a negative verdict.
    Error,
    /// The node works, but not as intended.
    Degraded,
    /// The node works as configured, but data is at risk.
    Warning,
}

impl Severity {
    const fn prefix(self) -> &'static str {
        match self {
            Severity::Error => "",
            Severity::Degraded => "degraded: ",
            Severity::Warning => "warning: ",
        }
    }

    /// Encodes a reason of this severity.
    pub fn encode(self, text: impl std::fmt::Display) -> String {
        format!("{}{text}", self.prefix())
    }

    /// Splits a reason into its severity and its message.
    pub fn decode(reason: &str) -> (Severity, &str) {
        let mut marked = [Severity::Degraded, Severity::Warning].into_iter();
        let found = marked.find_map(|severity| Some((severity, reason.strip_prefix(severity.prefix())?)));
        found.unwrap_or((Severity::Error, reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Tagged;

    /// The texts are copied from release 0.1. Do not reword them.
    #[test]
    fn messages_of_the_previous_release_get_codes() {
        let too_many = "the tenant has 32 open already: close one, or try again in a moment";
        let cases = [
            ("to drain a node needs the role `operate`, and the certificate that was shown has `use`. ", Code::Denied),
            ("only clients of the tenant `default` may name actors of another tenant", Code::Denied),
            ("no snapshot was taken: the leader is stopping: try again", Code::SnapshotUnavailable),
            (&*format!("no snapshot was taken: {too_many}"), Code::TooManySnapshots),
            (too_many, Code::TooManySnapshots),
            ("it makes no checkpoints, and tables are read from them: set checkpoints.enabled", Code::NoCheckpoints),
            ("it makes no checkpoints (checkpoints.enabled)", Code::NoCheckpoints),
            ("it makes no checkpoints now: no space is left on the disk", Code::Unknown),
            ("shards are about to move on that node: try again", Code::ShardsMoving),
            ("there is no log level `loud`", Code::Unknown),
        ];
        for (text, code) in cases {
            assert_eq!(Failed::text(text).code(), code, "{text}");
            assert_eq!(Failed::text(text).context("node `b`").code(), code, "{text}");
        }
    }

    #[test]
    fn an_older_leader_receives_the_exact_text_that_it_compares() {
        let sent = String::from(Tagged(for_older_leader(Failed::new(Code::NoCheckpoints, "checkpoints are disabled"))));
        assert_eq!(sent, "it makes no checkpoints, and tables are read from them: set checkpoints.enabled");
    }

    #[test]
    fn a_severity_survives_encoding() {
        for severity in [Severity::Error, Severity::Degraded, Severity::Warning] {
            assert_eq!(Severity::decode(&severity.encode("a: b")), (severity, "a: b"));
        }
        assert_eq!(Severity::Degraded.encode("x"), "degraded: x");
    }
}
