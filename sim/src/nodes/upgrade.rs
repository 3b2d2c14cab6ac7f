//! The next release of the nodes, in which actor states have another layout: [`Next`] wraps an actor type and adds a
//! field.
//!
//! Clients stay on the first release. A node runs the next one from its first restart on.

use std::marker::PhantomData;

use ringhold::Registry;
use ringhold_actor::actor::{Actor, Context, Handled, MessageOf};
use ringhold_actor::former::Former;
use ringhold_actor::id::ActorId;
use ringhold_actor::plain::Plain;
use ringhold_actor::schema::{Field, Schema, Struct, Type};

use crate::observed::{self, Observed};
use crate::recovery::actors::{journal, sketch};

/// The value that the conversion stores in the new field.
const CONVERTED: u64 = 0x5eed;

/// The state of the next version: the previous version's state, and a marker for whether it was converted.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct State<S> {
    before: S,
    converted: u64,
}

impl<S: Plain> State<S> {
    const CONVERTED_AT: usize = S::SIZE.next_multiple_of(8);
}

// SAFETY: the first field is `Plain`, and the second follows it at the next multiple of eight.
unsafe impl<S: Plain> Plain for State<S> {
    const SIZE: usize = Self::CONVERTED_AT + 8;
    const ALIGN: usize = 8;
    const IS_ZEROED: bool = S::IS_ZEROED;
    const HAS_ASKERS: bool = S::HAS_ASKERS;

    fn describe() -> Type {
        let field = |name: &str, offset, ty| Field::new(name, offset, ty);
        let fields = vec![field("before", 0, S::describe()), field("converted", Self::CONVERTED_AT as u32, Type::U64)];
        Type::Struct(Struct { name: "State".into(), size: Self::SIZE as u32, align: 8, fields })
    }

    fn each_asker(&self, see: &mut dyn FnMut(&ActorId)) {
        self.before.each_asker(see);
    }

    unsafe fn write(&self, to: *mut u8) {
        // SAFETY: the caller guarantees that `to` has `SIZE` bytes.
        unsafe {
            self.before.write(to);
            self.converted.write(to.add(Self::CONVERTED_AT));
        }
    }

    unsafe fn read(from: *const u8) -> Option<Self> {
        // SAFETY: the caller guarantees that `from` has `SIZE` bytes.
        unsafe { Some(State { before: S::read(from)?, converted: u64::read(from.add(Self::CONVERTED_AT))? }) }
    }
}

/// The next version of an actor type.
pub struct Next<A>(PhantomData<fn(A)>);

type Message<M> = observed::Message<M, 2>;

impl<M: MessageOf> MessageOf for Message<M> {
    type Actor = Next<M::Actor>;
}

impl<A: Actor> Actor for Next<A> {
    type State = State<A::State>;
    type Message = Message<A::Message>;
    type Reply = A::Reply;

    const NAME: &'static str = A::NAME;
    const MODULE: &'static str = A::MODULE;
    const UNDOES_EFFECTS: bool = A::UNDOES_EFFECTS;
    const DEFERS: bool = A::DEFERS;
    const RECEIVERS: &'static [ringhold::rt::TypeId] = A::RECEIVERS;
    const THREADS_PER_ACTOR: u32 = A::THREADS_PER_ACTOR;
    const VERSION: u32 = 2;
    const CUDA_TYPES: &'static str = A::CUDA_TYPES;
    const CUDA_FUNCTIONS: &'static str = A::CUDA_FUNCTIONS;

    fn schema() -> Schema {
        Schema { state: Self::State::describe(), ..A::schema() }
    }

    fn formers() -> Vec<Former> {
        let next = |before: A::State| State { before, converted: CONVERTED };
        vec![Former::new(1).state::<A::State, Self::State>(Some(next))]
    }

    fn handle(state: &mut Self::State, message: Message<A::Message>, ctx: &mut Context<'_>) -> Handled {
        assert!([0, CONVERTED].contains(&state.converted), "a field of the state is lost: {:x}", state.converted);
        Observed::<A>::handle(&mut state.before, observed::Message(message.0), ctx)
    }
}

/// The actor types of a node of the next release.
pub fn registry() -> Registry {
    let mut registry = Registry::new();
    registry.register_fast::<Next<journal::Actor>>().expect("it is the first");
    registry.register_fast::<Next<sketch::Actor>>().expect("it has a name of its own");
    registry
}
