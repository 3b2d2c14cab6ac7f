//! Timers that can be cancelled.
//!
//! A timer is a number that is unique among the actor's timers. The actor keeps it in its state, and sends it along with a
//! delayed message. The handler runs only if the timer is still in the state when the message arrives. So cancelling is reliable
//! wherever the message is by then, and nothing has to be found and removed. An actor that does not exist has no timers, so such a
//! message never creates one.

use crate::actor::Context;
use crate::hlc::Hlc;
#[doc(hidden)]
pub use crate::id::reserved::TIMERS;
use crate::id::{ActorId, Key};
use crate::plain::Plain;
use crate::schema;

/// A timer; all zeros mean none. It is plain data, like an [`ActorId`], so the search for the [askers](crate::asker) in a value
/// finds it too.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
#[repr(transparent)]
pub struct Timer(ActorId);

/// How many timers with distinct numbers one run of a handler can make.
const TIMERS_MAX: u64 = 64;

impl Timer {
    /// Returns whether this value holds a timer, and has not been cleared to cancel it.
    pub fn is_set(self) -> bool {
        is_timer(self.0)
    }
}

pub(crate) fn is_timer(id: ActorId) -> bool {
    id.type_id == TIMERS
}

impl std::fmt::Debug for Timer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.is_set() { "Timer(set)" } else { "Timer" })
    }
}

// SAFETY: it has the representation of an `ActorId`.
unsafe impl Plain for Timer {
    const SIZE: usize = ActorId::SIZE;
    const ALIGN: usize = ActorId::ALIGN;
    const HAS_ASKERS: bool = true;
    fn describe() -> schema::Type {
        ActorId::describe()
    }
    fn each_asker(&self, see: &mut dyn FnMut(ActorId)) {
        see(self.0);
    }
    #[inline(always)]
    unsafe fn write(&self, to: *mut u8) {
        // SAFETY: guaranteed by the caller.
        unsafe { self.0.write(to) }
    }
    #[inline(always)]
    unsafe fn read(from: *const u8) -> Option<Self> {
        // SAFETY: guaranteed by the caller.
        unsafe { ActorId::read(from) }.map(Timer)
    }
}

impl Context<'_> {
    /// Makes a timer. Keep it in the state, and send it in a delayed message. The message is dropped if the timer is no longer in
    /// the state when it arrives.
    pub fn timer(&mut self) -> Timer {
        self.timers += 1;
        Timer(ActorId::new(TIMERS, key_of(Hlc(self.now()), self.timers - 1)))
    }
}

/// Returns the number of the timer that a run at `now` makes after `made` others.
pub(crate) fn key_of(now: Hlc, made: u64) -> Key {
    Key(now.0.wrapping_mul(TIMERS_MAX) + made % TIMERS_MAX)
}

/// Returns whether an encoded message contains a timer that is set.
pub(crate) fn is_in<M: Plain>(payload: &[u8]) -> bool {
    let mut is_found = false;
    if let Some(message) = payload.get(..M::SIZE).and_then(M::from_bytes) {
        message.each_asker(&mut |id| is_found |= is_timer(id));
    }
    is_found
}

/// Returns whether a message contains a timer that the state does not.
pub fn is_cancelled<S: Plain, M: Plain>(state: &S, message: &M) -> bool {
    let mut cancelled = false;
    message.each_asker(&mut |timer| {
        if Timer(timer).is_set() {
            let mut kept = false;
            state.each_asker(&mut |other| kept |= other == timer);
            cancelled |= !kept;
        }
    });
    cancelled
}
