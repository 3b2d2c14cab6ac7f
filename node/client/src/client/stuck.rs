//! How long callers wait for a node that takes nothing.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use ringhold_actor::message::Header;
use ringhold_wire::frame::{DELAYED, FULL_LETTERS};
use tokio::time::{Instant, timeout};

use super::outbox::Outbox;
use super::{AskError, Client, Code, Error, Shared, refusal};

/// How many times the progress of a node is checked within the limit.
const CHECKS: u32 = 8;

/// The reason why a node holds back a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Delay {
    Letters,
    /// With the node's explanation.
    Other(String),
}

impl Delay {
    /// Decodes a node's report about a message. Returns `None` if the message has failed instead.
    pub fn of(report: &Header, payload: &[u8]) -> Option<Delay> {
        match report.code() {
            FULL_LETTERS => Some(Delay::Letters),
            DELAYED => Some(Delay::Other(String::from_utf8_lossy(payload).into())),
            _ => None,
        }
    }
}

impl fmt::Display for Delay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Delay::Letters => f.write_str(
                "Tells wait because dead letters exceed their quota: retry or drop those with `ringhold deadletter`, or raise \
                 `dead_letter_bytes` with `ringhold cluster settings`",
            ),
            Delay::Other(text) => f.write_str(text),
        }
    }
}

impl Client {
    /// Returns the reason why a node holds back this client's messages, if it has reported one: dead letters or events exceed their
    /// quota, or the node is overloaded. The text is for people.
    pub fn cause_of_delay(&self) -> Option<String> {
        self.delay().map(|delay| delay.to_string())
    }

    fn delay(&self) -> Option<Delay> {
        self.shared().outbox.lock().links.iter().find_map(|out| out.link.delay())
    }

    /// Returns the error of an ask that has reached its deadline.
    pub(super) fn late(&self, actor: String, waited: Duration) -> AskError {
        AskError::Deadline { actor, waited, cause: self.cause_of_delay() }
    }

    /// Adds the cause to the description of a timeout, if a node has reported one.
    #[doc(hidden)]
    pub fn explain_delay(&self, timeout: String) -> String {
        self.cause_of_delay().map_or_else(|| timeout.clone(), |cause| format!("{timeout}. {cause}"))
    }

    /// Returns the timeout of a wait for earlier messages. It names the cause instead of `doing`, if a node has reported one.
    #[doc(hidden)]
    pub fn timeout_of_messages(&self, doing: &'static str, waited: Duration) -> Error {
        match self.delay() {
            None => Error::Timeout { doing, waited },
            Some(delay) => refusal(Code::DeadlineExceeded, format!("{}. {delay}", Error::Timeout { doing, waited })),
        }
    }
}

impl Shared {
    /// Waits for `done`, unless one of the links in `waited_for` makes no progress for [`super::Options::stuck_after`].
    /// A node that is only slow is waited for.
    pub(super) async fn unless_stuck<T>(
        &self,
        waited_for: impl Fn(&Outbox) -> Vec<usize>,
        done: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let limit = self.options.stuck_after;
        let mut seen = BTreeMap::new();
        tokio::pin!(done);
        loop {
            if let Ok(done) = timeout(limit / CHECKS, &mut done).await {
                return done;
            }
            let (outbox, now) = (self.outbox.lock(), Instant::now());
            let before = std::mem::take(&mut seen);
            for index in waited_for(&outbox) {
                let so_far = outbox.links[index].link.retained.lock().so_far();
                let since = match before.get(&index) {
                    Some((then, since)) if *then == so_far => *since,
                    _ => now,
                };
                if now - since >= limit {
                    return Err(outbox.stuck(index, limit));
                }
                seen.insert(index, (so_far, since));
            }
        }
    }
}
