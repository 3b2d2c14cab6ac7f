//! Stack for code that has large values on it: the user's own, and Rust's enums, which cannot be made in place.

/// What a thread has for everything but large values. Rust gives as much to any thread.
pub(crate) const USUAL_BYTES: usize = 2 << 20;

/// So much is taken from the stack of whatever thread calls.
pub(crate) const SPARE_BYTES: usize = 256 << 10;

/// How many copies of a value a compiler may make that does not optimize, on its way through some functions.
pub(crate) const COPIES: usize = 16;

/// Runs `work` with so many bytes of stack for its large values: on a thread of its own, unless they are few.
///
/// # Panics
/// If `work` does, or if no thread can be started.
pub(crate) fn with<T: Send>(bytes: usize, work: impl FnOnce() -> T + Send) -> T {
    if bytes <= SPARE_BYTES { here(work) } else { on_thread(bytes, work) }
}

/// Not inlined: the frame of `work` would become part of the caller's, whichever way that goes.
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
