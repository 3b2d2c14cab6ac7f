//! Stack space for code with large values on the stack: user code, and Rust's enums, which cannot be built in place.

/// A thread's stack for everything but large values. This is Rust's default for any thread.
pub const USUAL_BYTES: usize = 2 << 20;

/// The maximum number of bytes to take from the calling thread's stack.
pub(crate) const SPARE_BYTES: usize = 256 << 10;

/// How many copies of a value an unoptimized build may make while passing it through a few functions.
pub(crate) const COPIES: usize = 16;

/// Runs `work` with this many bytes of stack for its large values. Above `SPARE_BYTES`, it uses a new thread.
///
/// # Panics
/// If `work` does, or if no thread can be started.
pub(crate) fn with<T: Send>(bytes: usize, work: impl FnOnce() -> T + Send) -> T {
    if bytes <= SPARE_BYTES { here(work) } else { on_thread(bytes, work) }
}

/// Calls `work`. If this were inlined, the frame of `work` would become part of the caller's, whichever branch the caller takes.
#[inline(never)]
fn here<T>(work: impl FnOnce() -> T) -> T {
    work()
}

fn on_thread<T: Send>(bytes: usize, work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let builder = std::thread::Builder::new().name("large-values".into()).stack_size(USUAL_BYTES + bytes);
        let thread = builder.spawn_scoped(scope, work);
        let thread =
            thread.unwrap_or_else(|error| panic!("cannot start a thread with {bytes} bytes of stack: {error}"));
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
