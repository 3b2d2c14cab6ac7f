//! How long callers wait for a node that takes nothing.

use std::collections::BTreeMap;

use tokio::time::{Instant, timeout};

use super::outbox::Outbox;
use super::{Error, Shared};

/// How many times the progress of a node is checked within the limit.
const CHECKS: u32 = 8;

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
