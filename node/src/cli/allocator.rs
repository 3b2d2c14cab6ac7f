//! Makes the C library return freed memory to the system.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// A node counts as idle after an interval in which it has used less than this much processor time.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
const IDLE_TIME_MAX: Duration = Duration::from_millis(40);

/// Returns large freed blocks at once. By default the library soon stops doing so, and the buffers of disk writes then fragment the
/// heap until the node holds several times the memory that it uses.
///
/// The limits are just above the buffers of a batch's commit, which would otherwise fault in new pages every time.
pub fn tune() {
    #[cfg(target_env = "gnu")]
    // SAFETY: it changes settings of the allocator, and nothing else.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 2 << 20);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 8 << 20);
    }
}

/// Returns the free pages of all heaps.
pub fn trim() {
    #[cfg(target_env = "gnu")]
    // SAFETY: it releases only memory that has been freed.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Trims each time that the node becomes idle. A busy node would only fault the same pages in again.
pub async fn trim_when_idle() {
    let used = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
    let mut was_busy = true;
    loop {
        let before = used();
        tokio::time::sleep(IDLE_INTERVAL).await;
        let is_busy = used().saturating_sub(before) >= IDLE_TIME_MAX;
        if was_busy && !is_busy {
            // It fails only if the runtime is shutting down.
            let _ = tokio::task::spawn_blocking(trim).await;
        }
        was_busy = is_busy;
    }
}
