//! Rate-limits the log lines that other machines can cause, so that no client, broken peer or attacker fills the disk with them.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The period to which the limits apply.
const PERIOD: Duration = Duration::from_secs(60);
/// The most sources that are logged in one period.
const SOURCES_MAX: usize = 32;

/// Decides which log lines of one kind are written: `LINES` a minute for each source (an address, a node, an actor type), and for
/// at most 32 sources a minute. Keep one limit for each kind of line, beside the code that writes it.
///
/// ```
/// # use ringhold_wire::log_limit::LogLimit;
/// # #[derive(Default)] struct Server { refusals: LogLimit<std::net::IpAddr> }
/// # fn refused(server: &Server, from: std::net::IpAddr) {
/// if let Some(left_out) = server.refusals.admit(from) {
///     tracing::warn!(left_out, "a client at {from} was refused");
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct LogLimit<K, const LINES: u32 = 1>(Mutex<Recent<K>>);

#[derive(Debug)]
struct Recent<K> {
    /// For each source, when its first line was written, and the number of lines since.
    sources: BTreeMap<K, (Instant, u32)>,
    left_out: u64,
}

impl<K, const LINES: u32> Default for LogLimit<K, LINES> {
    fn default() -> Self {
        LogLimit::new()
    }
}

impl<K, const LINES: u32> LogLimit<K, LINES> {
    pub const fn new() -> Self {
        LogLimit(Mutex::new(Recent { sources: BTreeMap::new(), left_out: 0 }))
    }
}

impl<K: Ord, const LINES: u32> LogLimit<K, LINES> {
    /// Returns `Some` if a line about this source should be written now, with the number of lines of this kind, about any source,
    /// that were left out since the last one written.
    pub fn admit(&self, source: K) -> Option<u64> {
        self.admit_at(source, Instant::now())
    }

    fn admit_at(&self, source: K, now: Instant) -> Option<u64> {
        let mut recent = self.0.lock();
        recent.sources.retain(|_, (since, _)| now < *since + PERIOD);
        let is_full = recent.sources.len() >= SOURCES_MAX;
        let admitted = match recent.sources.get_mut(&source) {
            Some((_, lines)) if *lines < LINES => {
                *lines += 1;
                true
            }
            Some(_) => false,
            None if is_full => false,
            None => recent.sources.insert(source, (now, 1)).is_none(),
        };
        match admitted {
            true => Some(std::mem::take(&mut recent.left_out)),
            false => {
                recent.left_out += 1;
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_source_has_its_lines_and_a_flood_fills_no_disk() {
        let (limit, start) = (LogLimit::<u32>::new(), Instant::now());
        assert_eq!(limit.admit_at(1, start), Some(0));
        assert_eq!(limit.admit_at(2, start), Some(0), "another source has its own");
        assert_eq!((0..5).find_map(|_| limit.admit_at(1, start)), None);
        assert_eq!(limit.admit_at(1, start + PERIOD), Some(5));

        let flood = (0..10_000).filter(|source| limit.admit_at(*source, start + PERIOD * 3).is_some());
        assert_eq!(flood.count(), SOURCES_MAX);
        assert_eq!(limit.admit_at(1, start + PERIOD * 4), Some(10_000 - SOURCES_MAX as u64));
    }

    #[test]
    fn a_kind_may_have_several_lines_a_minute() {
        let (limit, start) = (LogLimit::<&str, 3>::new(), Instant::now());
        assert_eq!((0..10).filter(|_| limit.admit_at("a", start).is_some()).count(), 3);
        assert_eq!(limit.admit_at("b", start), Some(7));
    }
}
