//! How long callers wait for a node that takes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::outbox::Outbox;
use super::{Client, Error, Shared};

/// How many times the progress of a node is checked within the limit.
const CHECKS: u32 = 8;

pub(super) const FULL_LETTERS: &str = "Tells wait because dead letters exceed their quota: retry or drop those with `ringhold \
                                       deadletter`, or raise `dead_letter_bytes` with `ringhold cluster settings`";

impl Client {
    /// Returns the reason why a node holds back this client's messages, if it has reported one.
    #[doc(hidden)]
    pub fn cause_of_delay(&self) -> Option<&'static str> {
        let outbox = self.shared().outbox.lock();
        outbox.links.iter().any(|out| out.link.is_held_by_letters()).then_some(FULL_LETTERS)
    }

    /// Adds the cause to the description of a timeout, if a node has reported one.
    #[doc(hidden)]
    pub fn explain_delay(&self, timeout: String) -> String {
        self.cause_of_delay().map_or_else(|| timeout.clone(), |cause| format!("{timeout}. {cause}"))
    }

    /// Returns the timeout of a wait for earlier messages. It names the cause instead of `doing`, if a node has reported one.
    #[doc(hidden)]
    pub fn timeout_of_messages(&self, doing: &'static str, waited: Duration) -> Error {
        let room =
            "room among the dead letters, which exceed their quota: retry or drop them with `ringhold deadletter`";
        Error::Timeout { doing: if self.cause_of_delay().is_some() { room } else { doing }, waited }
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
