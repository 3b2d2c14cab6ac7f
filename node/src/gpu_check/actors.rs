//! The actors that the check runs. No node has them.
//!
//! Handlers cannot read a multiprocessor's clock. So the stopwatch has functions that are stubs in Rust, and devices compile the
//! replacements from [`super::by_hand`].

use ringhold_actor::registry::{Error, Registry};

use super::by_hand::{self, ByHand};
use crate::rt::Actor as _;

/// Registers the types of this module.
pub fn register(registry: &mut Registry) -> Result<(), Error> {
    registry.register::<hop::Actor>()?.register::<spray::Actor>()?.register::<echo::Actor>()?;
    registry.register::<stopwatch::Actor>()?.register::<calculator::Actor>()?;
    by_hand::write(registry, &STOPWATCH);
    Ok(())
}

/// Does the arithmetic, mathematics and text in which a GPU is most likely to differ from a CPU.
#[ringhold::actor]
pub mod calculator {
    pub struct State {
        pub operations: u64,
        pub line: Text<24>,
    }

    pub enum Message {
        /// Faults if `b` is zero, or the quotient overflows.
        Integers {
            a: i64,
            b: i64,
        },
        Singles {
            a: f32,
            b: f32,
            c: f32,
        },
        Doubles {
            a: f64,
            b: f64,
            c: f64,
        },
        Functions {
            x: f64,
            y: f64,
        },
        /// Appends a word to the line, or begins another line with it.
        Write {
            word: Text<8>,
        },
    }

    pub enum Reply {
        Integers { results: [i64; 4], float: f32 },
        Singles { results: [f32; 5], integer: u32 },
        Doubles { results: [f64; 5], integer: i64 },
        Functions { results: [f64; 5] },
        Line { line: Text<24>, bytes: u32, is_known: bool },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        state.operations += 1;
        let reply = match message {
            Message::Integers { a, b } => Reply::Integers {
                results: [a.wrapping_mul(b), a / b, a % b, a.wrapping_shr(b as u32)],
                float: a as f32,
            },
            Message::Singles { a, b, c } => {
                Reply::Singles { results: [a * b + c, a.mul_add(b, c), a / b, a.sqrt(), a.min(b)], integer: c as u32 }
            }
            Message::Doubles { a, b, c } => {
                Reply::Doubles { results: [a * b + c, a.mul_add(b, c), a / b, a.sqrt(), a.min(b)], integer: c as i64 }
            }
            Message::Functions { x, y } => {
                Reply::Functions { results: [x.exp(), x.ln(), x.sin(), x.powf(y), x.atan2(y)] }
            }
            Message::Write { word } => {
                if !state.line.push_str(word) {
                    state.line = "";
                    let _ = state.line.push_str(word);
                }
                Reply::Line { line: state.line, bytes: state.line.len(), is_known: word == "Grüße" }
            }
        };
        ctx.reply(reply);
    }
}

/// One of many actors that pass tokens, either to a random actor or to the next. Their number is a power of two.
#[ringhold::actor]
pub mod hop {
    pub struct State {
        pub seen: u64,
    }

    pub enum Message {
        /// `mask` is the number of actors minus one.
        Anyone {
            left: u32,
            mask: u32,
            random: u32,
        },
        Next {
            left: u32,
            mask: u32,
        },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        state.seen += 1;
        match message {
            Message::Anyone { left, mask, random } => {
                if left > 0 {
                    // A linear congruential generator (Numerical Recipes); its upper bits are the better ones.
                    let next = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                    let to = (next >> 8 ^ left << 16) & mask;
                    ctx.send(id(to as u64), Message::Anyone { left: left - 1, mask, random: next });
                }
            }
            Message::Next { left, mask } => {
                if left > 0 {
                    let to = (ctx.id().key() as u32 + 1) & mask;
                    ctx.send(id(to as u64), Message::Next { left: left - 1, mask });
                }
            }
        }
    }
}

/// Sends many messages to one actor.
#[ringhold::actor]
pub mod spray {
    use super::echo;

    pub struct State {
        pub sprayed: u64,
    }

    pub enum Message {
        Burst {
            count: u64,
            to: u64,
        },
        /// Numbers the messages, continuing from the last burst.
        Numbered {
            count: u64,
            to: u64,
        },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Burst { count, to } => {
                for i in 0..count {
                    ctx.send(echo::id(to), echo::Message::Tell { value: i, padding: 0u64 });
                }
                state.sprayed += count;
            }
            Message::Numbered { count, to } => {
                for i in 0..count {
                    ctx.send(echo::id(to), echo::Message::Numbered { number: state.sprayed + i });
                }
                state.sprayed += count;
            }
        }
    }
}

/// Adds up the values that it receives. Its messages have 24 bytes: 64 with their header.
#[ringhold::actor]
pub mod echo {
    pub struct State {
        pub sum: u64,
        pub told: u64,
    }

    pub enum Message {
        Ask {
            value: u64,
            padding: u64,
        },
        Tell {
            value: u64,
            padding: u64,
        },
        /// Adds one to the sum if the message is out of order.
        Numbered {
            number: u64,
        },
    }

    pub enum Reply {
        Sum { sum: u64, told: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Ask { value, padding } => {
                state.sum = state.sum.wrapping_add(value).wrapping_add(padding);
                ctx.reply(Reply::Sum { sum: state.sum, told: state.told });
            }
            Message::Tell { value, padding } => {
                state.sum = state.sum.wrapping_add(value).wrapping_add(padding);
                state.told += 1;
            }
            Message::Numbered { number } => {
                state.sum += (number != state.told) as u64;
                state.told += 1;
            }
        }
    }
}

/// Times round trips to another stopwatch, and ticks of its worker's clock, with the clock of its multiprocessor.
#[ringhold::actor]
pub mod stopwatch {
    /// The number of round trips that are kept; a power of two.
    pub const SAMPLES: u32 = 2048;

    pub struct State {
        /// When it sent the message whose answer it awaits.
        pub sent: u64,
        pub peer: u64,
        pub left: u32,
        pub count: u32,
        /// Cycles of each round trip.
        pub samples: [u32; SAMPLES],
    }

    pub enum Message {
        Start {
            peer: u64,
            rounds: u32,
        },
        There,
        Back,
        /// Asks how many round trips remain.
        Left,
        /// Asks for the cycle count and the time.
        Now,
        /// Asks how long `count` ticks of the worker's clock take.
        Tick {
            count: u32,
        },
    }

    pub enum Reply {
        Left { left: u32 },
        Now { cycles: u64, ns: u64 },
        Took { cycles: u64 },
    }

    /// Reads the multiprocessor's clock. Handwritten for devices.
    fn cycles() -> u64 {
        0
    }

    /// Reads the GPU's clock. Handwritten for devices.
    fn nanoseconds() -> u64 {
        0
    }

    /// Ticks the worker's clock, and returns how many cycles that took. Handwritten for devices.
    fn ticks(count: u32, _ctx: &mut Context) -> u64 {
        count as u64
    }

    /// Stores a sample. It is handwritten for devices because a computed index could be out of bounds, and a handler that can
    /// fault runs on a copy of its state.
    fn keep(state: &mut State, sample: u64) {
        state.samples[0] = sample as u32;
    }

    fn serve(state: &mut State, ctx: &mut Context) {
        state.sent = cycles();
        ctx.send(id(state.peer), Message::There);
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let now = cycles();
        match message {
            Message::Start { peer, rounds } => {
                state.peer = peer;
                state.left = rounds;
                serve(state, ctx);
            }
            Message::There => ctx.send(ctx.sender(), Message::Back),
            Message::Back => {
                let took = now.wrapping_sub(state.sent);
                keep(state, took);
                state.left = state.left.saturating_sub(1);
                if state.left > 0 {
                    serve(state, ctx);
                }
            }
            Message::Left => ctx.reply(Reply::Left { left: state.left }),
            Message::Now => ctx.reply(Reply::Now { cycles: now, ns: nanoseconds() }),
            Message::Tick { count } => {
                let took = ticks(count, ctx);
                ctx.reply(Reply::Took { cycles: took });
            }
        }
    }
}

const STOPWATCH: ByHand = ByHand {
    type_id: stopwatch::Actor::TYPE,
    before: "
#ifdef __CUDACC__
RH_FN rh::u64 check_cycles() {
    rh::u64 now;
    asm volatile(\"mov.u64 %0, %%clock64;\" : \"=l\"(now)::\"memory\");
    return now;
}
RH_FN rh::u64 check_nanoseconds() {
    rh::u64 now;
    asm volatile(\"mov.u64 %0, %%globaltimer;\" : \"=l\"(now)::\"memory\");
    return now;
}
#else
#include <time.h>
RH_FN rh::u64 check_nanoseconds() {
    timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (rh::u64)now.tv_sec * 1000000000ull + (rh::u64)now.tv_nsec;
}
RH_FN rh::u64 check_cycles() { return check_nanoseconds(); }
#endif
",
    bodies: &[
        ("cycles", "return check_cycles();"),
        ("nanoseconds", "return check_nanoseconds();"),
        (
            "ticks",
            "const rh::u64 before = check_cycles();
    rh::u64 stamp = 0;
    for (rh::u32 i = 0; i < x0_count; i++) stamp = x1__ctx->worker.next_stamp();
    // A stamp is never 0; the compiler does not know.
    return check_cycles() - before + (stamp == 0);",
        ),
        (
            "keep",
            "const rh::u32 most = 0xffffffffu;
    x0_state->m_samples.v[x0_state->m_count++ % 2048u] = x1_sample < most ? (rh::u32)x1_sample : most;",
        ),
    ],
};
