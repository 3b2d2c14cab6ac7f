//! Decides when a kernel that returns is launched again. `kernels/cuda/launch.cuh` is the other end.
//!
//! Such a kernel suspends at the end of its time, or when it is idle. A display's watchdog then never ends it, and other programs
//! have the GPU while the device is idle. Between launches, the host may write the kernel's words in the segment.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::time::Duration;

use crate::segment::Segment;
use crate::segment::ring::Consumer;

/// How long a launch takes. It is half of the promised 100 ms, because running handlers are not interrupted.
pub const LAUNCH_TIME: Duration = Duration::from_millis(50);
/// An idle kernel waits for more work for this part of a launch's time, and for any timer that is due meanwhile.
pub const LAUNCH_PER_LINGER: u64 = 25;

/// The action that is due for a kernel that is not running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// Call [`begin_launch`], and launch it.
    Launch,
    /// The device is idle for this long, unless the node gives it work.
    Idle(Duration),
    /// It has ended for good.
    End,
}

/// Prepares the segment for a launch. It takes [`LAUNCH_TIME`], unless the segment has another time.
pub fn begin_launch(segment: &Segment) {
    let _ = segment.kernel().launch_ns.compare_exchange(0, LAUNCH_TIME.as_nanos() as u64, Relaxed, Relaxed);
    segment.kernel().suspended.store(0, Relaxed);
    segment.kernel().launches.fetch_add(1, Relaxed);
}

/// Polls a device whose kernel is not running. For an idle one, it also does the control block's work: it sends heartbeats, and
/// counts a pass, in which nothing has changed.
pub fn poll(segment: &Arc<Segment>, now_us: u64) -> Due {
    let (kernel, node) = (segment.kernel(), segment.node());
    if kernel.suspended.load(Acquire) == 0 {
        return Due::End;
    }
    // An early launch is up by the time of the timer, and waits for it.
    let early_us = kernel.launch_ns.load(Relaxed) / LAUNCH_PER_LINGER / 2_000;
    let idle_us = kernel.due_us.load(Relaxed).saturating_sub(now_us + early_us);
    let has_cut = node.restores.load(Relaxed) != 0 && node.epoch.load(Relaxed) != kernel.epoch.load(Relaxed);
    let has_message = |ring_pair| !Consumer::attach(segment.ingress(ring_pair)).is_empty();
    // The clock was found to be wrong at the very end of the launch, and its correction needs a kernel.
    let is_paused = segment.clock().paused.load(Relaxed) != 0;
    let is_wanted = has_cut || is_paused || node.stop.load(Relaxed) != 0;
    if idle_us == 0 || is_wanted || (0..segment.shape().ring_pairs()).any(has_message) {
        return Due::Launch;
    }
    for worker in 0..segment.shape().workers as usize {
        segment.worker(worker).telemetry.beat_us.store(now_us, Relaxed);
    }
    kernel.passes.fetch_add(1, Release);
    Due::Idle(Duration::from_micros(idle_us))
}

/// Returns whether the kernel of this segment is one that returns.
pub fn returns(segment: &Segment) -> bool {
    segment.kernel().launch_ns.load(Relaxed) != 0
}

/// Returns whether the device is idle, with no kernel running.
pub fn is_idle(segment: &Segment) -> bool {
    segment.kernel().suspended.load(Relaxed) != 0 && segment.kernel().due_us.load(Relaxed) != 0
}
