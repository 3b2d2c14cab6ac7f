//! Differential testing: compares an actor's native handler with its generated C++, to show that the actor behaves the
//! same on every device.
//!
//! A [`Subject`] is an actor type whose native side is exposed as plain functions. A [`Library`] is the C++ of many
//! subjects, compiled by the host compiler and loaded. [`mod@compare`] runs both on the same random messages, from the
//! same states, and expects identical bytes for state, replies, sends and faults. `docs/internals/compiler.md` explains
//! the guarantees that follow. [`machine`] compares the native handler with the machine code for a source file.

pub mod compare;
pub mod device;
pub mod host;
pub mod machine;
pub mod nvrtc;
pub mod programs;

pub use ringhold::gpu_check::{random, values};

pub use compare::{Mismatch, Plan, Tally, compare};
pub use host::Library;

use ringhold_actor::actor::Actor;
use ringhold_actor::plain::Plain;
use ringhold_actor::registry::{self, Registry};
use ringhold_actor::schema::Schema;
use ringhold_actor::timer::is_cancelled;
use ringhold_actor::trial::{self, Delivery, Outcome};
use ringhold_kernels::cuda::Source;

/// An actor type whose two sides are compared.
pub struct Subject {
    pub source: Source,
    pub schema: fn() -> Schema,
    /// Runs the native handler.
    pub run: fn(&mut [u8], &[u8], Delivery) -> Outcome,
    /// Returns whether the native reader accepts the bytes as a message.
    pub accepts: fn(&[u8]) -> bool,
    /// Returns whether the bytes are a message with a timer that is set. Such a message creates no actor.
    pub has_timer: fn(&[u8]) -> bool,
    /// Returns the same state with its padding zeroed, including the unused bytes after a short enum variant.
    pub tidy: fn(&[u8]) -> Vec<u8>,
    pub register: fn(&mut Registry) -> Result<(), registry::Error>,
}

impl Subject {
    pub fn of<A: Actor>() -> Subject {
        Subject {
            source: Source::of::<A>(),
            schema: A::schema,
            run: trial::deliver::<A>,
            accepts: |bytes| A::Message::from_bytes(bytes).is_some(),
            has_timer: |bytes| A::Message::from_bytes(bytes).is_some_and(|message| is_cancelled(&(), &message)),
            tidy: |state| {
                let fields = A::State::from_bytes(state).expect("the bytes of a state").to_bytes();
                [&fields[..], &state[A::State::SIZE..]].concat()
            },
            register: |registry| registry.register::<A>().map(drop),
        }
    }
}
