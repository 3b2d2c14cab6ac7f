//! The actors that the suite runs in addition to the shipped ones and those of `ringhold gpu-check`.
//!
//! Handlers cannot follow a bad address. So [`wild`] has a function that is a stub in Rust, and devices compile a replacement.

use ringhold::gpu_check::by_hand::{self, ByHand};
use ringhold::rt::Actor as _;
use ringhold::shipped::rod;
use ringhold_actor::registry::{Error, Registry};

pub use ringhold::gpu_check::actors::{echo, hop, spray, stopwatch};

pub use super::shared::{circle, listener, talker};

/// Returns the registry for most of the suite's own kernels.
///
/// # Panics
/// If two types have the same name, or the handwritten code no longer fits. Neither depends on the machine.
pub fn for_kernels() -> Registry {
    let mut registry = Registry::new();
    let register = |registry: &mut Registry| -> Result<(), Error> {
        ringhold::shipped::register(registry)?;
        registry.register::<talker::Actor>()?.register::<listener::Actor>()?.register::<circle::Actor>()?;
        ringhold::gpu_check::actors::register(registry.register::<crowd::Actor>()?)
    };
    register(&mut registry).expect("the suite's types have names of their own");
    registry
}

/// Returns the registry for kernels with wide actors. The suite's wide actors want more or fewer threads than the shipped ones.
///
/// # Panics
/// As [`for_kernels`].
pub fn wide() -> Registry {
    let mut registry = Registry::new();
    let register = |registry: &mut Registry| -> Result<(), Error> {
        registry.register::<row::Actor>()?.register::<rod::Actor>()?.register::<slab::Actor>()?;
        Ok(())
    };
    register(&mut registry).expect("the types have names of their own");
    registry
}

/// Returns the registry for the suite's nodes and their device hosts, that is, for this binary in any of the library's roles.
///
/// # Panics
/// As [`for_kernels`].
pub fn for_nodes() -> Registry {
    let mut registry = Registry::new();
    let register = |registry: &mut Registry| -> Result<(), Error> {
        ringhold::shipped::register(registry)?;
        registry.register::<talker::Actor>()?.register::<listener::Actor>()?;
        registry.register::<endless::Actor>()?.register::<wild::Actor>()?;
        Ok(())
    };
    register(&mut registry).expect("the suite's types have names of their own");
    by_hand::write(&mut registry, &WILD);
    registry
}

/// Passes tokens to random actors, until it is told to keep those that arrive.
#[ringhold::actor]
pub mod crowd {
    pub struct State {
        pub passed: u64,
        pub kept: u32,
        pub halted: bool,
    }

    pub enum Message {
        /// `mask` is the number of actors minus one.
        Token {
            mask: u32,
            random: u32,
        },
        Halt,
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Token { .. } if state.halted => state.kept += 1,
            Message::Token { mask, random } => {
                state.passed += 1;
                // As in `hop`.
                let next = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                ctx.send(id((next >> 8 & mask) as u64), Message::Token { mask, random: next });
            }
            Message::Halt => state.halted = true,
        }
    }
}

/// A row of cells that one warp mixes, in loops whose lengths are not multiples of its thread count.
#[ringhold::actor(threads_per_actor = 32)]
pub mod row {
    const CELLS: u32 = 75;

    pub struct State {
        pub cells: [u32; CELLS],
        pub next: [u32; CELLS],
    }

    pub enum Message {
        Fill {
            seed: u32,
        },
        Mix {
            by: u32,
        },
        /// Faults if `at` is one of the cells, after writing some of them.
        Spoil {
            at: u32,
        },
    }

    pub enum Reply {
        Cells { sum: u64, least: u32, most: u32, mask: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Fill { seed } => {
                for i in ctx.threads(0..CELLS) {
                    state.cells[i] = (seed ^ i).wrapping_mul(0x9e37_79b9).wrapping_add(ctx.id().key() as u32);
                }
            }
            Message::Mix { by } => {
                for i in ctx.threads(0..CELLS) {
                    state.next[i] = state.cells[(i + by % CELLS) % CELLS].rotate_left(5).wrapping_add(state.cells[i]);
                }
                for i in ctx.threads(0..CELLS) {
                    state.cells[i] = state.next[i];
                }
            }
            Message::Spoil { at } => {
                for i in ctx.threads(0..CELLS) {
                    state.cells[i] = 7;
                    state.next[i] = 100 / i.abs_diff(at);
                }
            }
        }
        let mut sum = 0u64;
        let mut least = u32::MAX;
        let mut most = 0;
        let mut mask = 0;
        for i in ctx.threads(0..CELLS) {
            sum += state.cells[i] as u64 * i as u64;
            least = least.min(state.cells[i]);
            most = most.max(state.cells[i]);
            mask ^= state.cells[i].wrapping_add(i);
        }
        ctx.reply(Reply::Cells { sum, least, most, mask });
    }
}

/// Cells that a block of the maximum size mixes and adds up.
#[ringhold::actor(threads_per_actor = 1024)]
pub mod slab {
    const CELLS: u32 = 1500;

    pub struct State {
        pub cells: [u32; CELLS],
    }

    pub enum Message {
        /// Faults if `at` is one of the cells, after writing some of them.
        Mix { by: u32, at: u32 },
    }

    pub enum Reply {
        Cells { sum: u64, most: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Mix { by, at } => {
                for i in ctx.threads(0..CELLS) {
                    state.cells[i] = state.cells[i]
                        .rotate_left(7)
                        .wrapping_add((by ^ i).wrapping_mul(0x9e37_79b9))
                        .wrapping_add(1 / i.abs_diff(at));
                }
            }
        }
        let mut sum = 0u64;
        let mut most = 0;
        for i in ctx.threads(0..CELLS) {
            sum += state.cells[i] as u64 * i as u64;
            most = most.max(state.cells[i]);
        }
        ctx.reply(Reply::Cells { sum, most });
    }
}

/// Blocks its worker forever: it searches for a zero in a sequence that has none (Marsaglia, "Xorshift RNGs", 2003).
#[ringhold::actor]
pub mod endless {
    pub struct State {
        pub last: u32,
    }

    pub enum Message {
        /// `first` is not zero.
        Spin { first: u32 },
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        match message {
            Message::Spin { first } => {
                let mut x = first;
                while x != 0 {
                    x ^= x << 13;
                    x ^= x >> 17;
                    x ^= x << 5;
                }
                state.last = x;
            }
        }
    }
}

/// Stores to the address in its message.
#[ringhold::actor]
pub mod wild {
    pub struct State {
        pub stores: u64,
    }

    pub enum Message {
        Store { address: u64 },
    }

    /// Stores to the address. Handwritten for devices.
    fn store_to(address: u64) -> u64 {
        address
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        match message {
            Message::Store { address } => state.stores += store_to(address),
        }
    }
}

const WILD: ByHand = ByHand {
    type_id: wild::Actor::TYPE,
    before: "",
    bodies: &[("store_to", "*reinterpret_cast<volatile rh::u32*>(x0_address) = 1;\n    return 1;")],
};
