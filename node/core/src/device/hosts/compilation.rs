//! Tells a node that its device host is compiling, and whether the compiler makes progress.

use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// Nothing is reported during the first interval. So a cached kernel, or a compiler that fails at once, causes no fallback.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Calls `compile`. Meanwhile `progress` is not zero, and grows with the processor time of the calling thread.
pub fn with_progress<T>(progress: &AtomicU32, interval: Duration, compile: impl FnOnce() -> T) -> T {
    let stat = Path::new("/proc/thread-self/stat").canonicalize().unwrap_or_default();
    std::thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                progress.store(1 + processor_ticks(&stat).unwrap_or(0), Relaxed);
            }
            progress.store(0, Relaxed);
        });
        compile()
    })
}

/// Adds `utime` and `stime`, the fields 14 and 15 of proc_pid_stat(5).
fn processor_ticks(stat: &Path) -> Option<u32> {
    let text = std::fs::read_to_string(stat).ok()?;
    let (_, after_name) = text.rsplit_once(')')?;
    after_name.split_whitespace().skip(11).take(2).map(|ticks| ticks.parse::<u32>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn progress_grows_while_the_compiler_computes() {
        let (progress, began) = (AtomicU32::new(0), Instant::now());
        with_progress(&progress, Duration::from_millis(1), || {
            while progress.load(Relaxed) < 4 {
                assert!(began.elapsed() < Duration::from_secs(120));
            }
        });
        assert_eq!(progress.load(Relaxed), 0);
    }
}
