//! The cost of a message on a CPU worker, depending on the size of the actor's state and on how much of it the handler
//! writes.
//!
//! `cargo run --release -p ringhold-kernels --example states`. One actor sends itself a chain of messages; the figure is the processor time of
//! a message in the fastest of five chains.

use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::actor::Actor;
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key};
use ringhold_actor::message::{Header, Kind};
use ringhold_actor::outbox::Owners;
use ringhold_actor::plain::Plain;
use ringhold_actor::registry::Registry;
use ringhold_kernels::bell::{Bell, NoBell};
use ringhold_kernels::link::Link;
use ringhold_kernels::segment::{Segment, Shape};
use ringhold_kernels::worker::{Bells, workers};
use rustix::time::{ClockId, clock_gettime};

extern crate ringhold_actor as ringhold;

/// The handlers' work, in the order of their messages.
const WORK: [&str; 4] = ["writes an item", "swaps two items", "writes 16 items", "writes all items"];
/// A chain is made longer until it takes this long.
const CHAIN: Duration = Duration::from_millis(40);

macro_rules! actor_of {
    ($name:ident, $items:tt) => {
        #[ringhold::actor]
        pub mod $name {
            const ITEMS: u32 = $items;

            pub struct Item {
                pub a: u64,
                pub b: u64,
            }

            pub struct State {
                pub items: [Item; ITEMS],
                pub count: u32,
                pub last: u64,
            }

            pub enum Message {
                Put { left: u32, one: u32 },
                Swap { left: u32, one: u32 },
                Run { left: u32, one: u32 },
                All { left: u32, one: u32 },
            }

            pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
                let at = state.count % ITEMS;
                let (left, next) = match message {
                    // No fault can follow the write.
                    Message::Put { left, one } => {
                        state.items[at].a = left as u64;
                        (left, Message::Put { left: left.wrapping_sub(1), one })
                    }
                    // In the other handlers, a fault can follow it.
                    Message::Swap { left, one } => {
                        state.items.swap(at, (at + one) % ITEMS);
                        (left / one, Message::Swap { left: left - 1, one })
                    }
                    Message::Run { left, one } => {
                        for i in 0..16 * one {
                            state.items[(at + i) % ITEMS].b += 1;
                        }
                        (left, Message::Run { left: left - 1, one })
                    }
                    Message::All { left, one } => {
                        for item in state.items.iter_mut() {
                            item.a += 1;
                        }
                        (left / one, Message::All { left: left - 1, one })
                    }
                };
                state.count = state.count.wrapping_add(1);
                if left > 1 {
                    ctx.send(ctx.id(), next);
                }
            }
        }
    };
}

actor_of!(tiny, 3);
actor_of!(small, 49);
actor_of!(medium, 255);
actor_of!(large, 39_999);
actor_of!(largest, 1_048_575);

fn processor_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("it is not negative")
}

fn measure<A: Actor>() {
    let mut registry = Registry::new();
    registry.register::<A>().expect("its state is within the limit");
    let shape = Shape { workers: 1, types: 1, ..Shape::default() };
    let segment = Segment::create(shape, registry.layout_hash(), &Owners::all_here(1)).expect("memory for a segment");
    let bell: Arc<dyn Bell> = Arc::new(NoBell);
    let bells = Bells { workers: Arc::new(vec![bell.clone()]), node: bell };
    let mut link = Link::new(segment.clone(), bells.workers.clone());
    link.begin_term();
    let mut worker = workers(&segment, &Arc::new(registry), &bells).remove(0);
    let header = Header::new(Kind::Tell, ActorId::new(A::TYPE, Key(1)), ActorId::default(), A::Message::SIZE, Hlc(1));
    let mut chain = |work: u32, length: u32| {
        link.push(&header, &[work, length, 1].to_bytes()).expect("the ring is empty");
        let (began, mut ran) = (processor_time(), 0);
        while ran < length as usize {
            let step = worker.step(1);
            assert!(step.ran > 0, "the chain has ended after {ran} of {length} messages");
            ran += step.ran;
        }
        processor_time() - began
    };
    print!("| {} |", A::State::SIZE);
    for work in 0..WORK.len() as u32 {
        chain(work, 2);
        let mut length = 1;
        while chain(work, length) < CHAIN {
            length *= 2;
        }
        let fastest = (0..5).map(|_| chain(work, length)).min().expect("there are five");
        print!(" {:.1} |", fastest.as_nanos() as f64 / f64::from(length));
    }
    println!();
}

fn main() {
    println!("Nanoseconds for a message that\n\n| state, bytes | {} |", WORK.join(" | "));
    measure::<tiny::Actor>();
    measure::<small::Actor>();
    measure::<medium::Actor>();
    measure::<large::Actor>();
    measure::<largest::Actor>();
}
