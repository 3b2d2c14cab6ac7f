//! Timers that can be cancelled.
//!
//! A timer is a number that is unique among the actor's timers. The actor keeps it in its state, and sends it along with a
//! delayed message. The handler runs only if the timer is still in the state when the message arrives. So cancelling is reliable
//! wherever the message is by then, and nothing has to be found and removed. An actor that does not exist has no timers, so such a
//! message never creates one.
//!
//! If the handler faults, the timer stays in the state with the type [`FAILED_TIMERS`]. It is then not set, so that the actor can
//! start another. A retry of the message sets it again before the handler runs.

use crate::actor::Context;
use crate::hlc::Hlc;
use crate::id::reserved::FAILED_TIMERS;
#[doc(hidden)]
pub use crate::id::reserved::TIMERS;
use crate::id::{ActorId, Key, TypeId};
use crate::plain::Plain;
use crate::schema::{self, Schema};

/// A timer; all zeros mean none. It is plain data, like an [`ActorId`], so the search for the [askers](crate::asker) in a value
/// finds it too.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
#[repr(transparent)]
pub struct Timer(ActorId);

/// How many timers with distinct numbers one run of a handler can make.
const TIMERS_MAX: u64 = 64;

impl Timer {
    /// Returns whether this value holds a timer, which has neither been cancelled nor ended in a fault.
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
    fn each_asker(&self, see: &mut dyn FnMut(&ActorId)) {
        see(&self.0);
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
        message.each_asker(&mut |&id| is_found |= is_timer(id));
    }
    is_found
}

/// Returns whether a place in a state holds this timer, set or failed.
pub(crate) fn holds(place: ActorId, timer: ActorId) -> bool {
    is_timer(timer) && place.key == timer.key && matches!(place.type_id, TIMERS | FAILED_TIMERS)
}

/// Returns whether a message contains a timer that the state does not.
pub fn is_cancelled<S: Plain, M: Plain>(state: &S, message: &M) -> bool {
    let mut cancelled = false;
    message.each_asker(&mut |&timer| {
        if is_timer(timer) {
            let mut kept = false;
            state.each_asker(&mut |&place| kept |= holds(place, timer));
            cancelled |= !kept;
        }
    });
    cancelled
}

/// Sets the failed timers of a message again, because its handler is about to run.
pub fn resume<S: Plain, M: Plain>(state: &mut S, message: &M) {
    mark(state, message, TIMERS);
}

/// Marks the timers of a message whose handler has faulted.
pub fn fail<S: Plain, M: Plain>(state: &mut S, message: &M) {
    mark(state, message, FAILED_TIMERS);
}

/// Like [`fail`], for a valid state and message that are encoded.
#[doc(hidden)]
pub fn fail_encoded(schema: &Schema, state: &mut [u8], message: &[u8]) {
    let id_at = |bytes: &[u8], at: usize| ActorId::from_bytes(&bytes[at..]).expect("a value contains its fields");
    let timers: Vec<ActorId> = schema.message.id_offsets(message).into_iter().map(|at| id_at(message, at)).collect();
    for at in schema.state.id_offsets(state) {
        let place = id_at(state, at);
        if timers.iter().any(|timer| holds(place, *timer)) {
            state[at..][..ActorId::SIZE].copy_from_slice(&ActorId::new(FAILED_TIMERS, place.key).to_bytes());
        }
    }
}

fn mark<S: Plain, M: Plain>(state: &mut S, message: &M, mark: TypeId) {
    let start = std::ptr::from_ref(state).addr();
    let mut offsets = Vec::new();
    message.each_asker(&mut |&timer| {
        if is_timer(timer) {
            state.each_asker(&mut |place| {
                if holds(*place, timer) && place.type_id != mark {
                    offsets.push(std::ptr::from_ref(place).addr().wrapping_sub(start));
                }
            });
        }
    });
    for offset in offsets {
        assert!(offset < size_of::<S>(), "a value contains its timers");
        // SAFETY: an `ActorId` is at this offset of the state, to which nothing else refers.
        unsafe { (*std::ptr::from_mut(state).byte_add(offset).cast::<ActorId>()).type_id = mark };
    }
}
