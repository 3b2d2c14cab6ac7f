//! Actor types as one CUDA C++ translation unit.
//!
//! The macro leaves the C++ of each module in two constants of its `Actor`; the headers they depend on are in `kernels/cuda`. The
//! result compiles with NVRTC for a GPU and as C++17 on the host.

use std::fmt::Write;

use ringhold_actor::actor::Actor;
use ringhold_actor::registry::ActorType;

/// The headers with their names, in dependency order. They need no other headers.
pub const PRELUDE: [(&str, &str); 12] = [
    ("types.cuh", include_str!("../../cuda/types.cuh")),
    ("arith.cuh", include_str!("../../cuda/arith.cuh")),
    ("plain.cuh", include_str!("../../cuda/plain.cuh")),
    ("log_line.cuh", include_str!("../../cuda/log_line.cuh")),
    ("random.cuh", include_str!("../../cuda/random.cuh")),
    ("journal.cuh", include_str!("../../cuda/journal.cuh")),
    ("context.cuh", include_str!("../../cuda/context.cuh")),
    ("keys.cuh", include_str!("../../cuda/keys.cuh")),
    ("heap.cuh", include_str!("../../cuda/heap.cuh")),
    ("walk.cuh", include_str!("../../cuda/walk.cuh")),
    ("collections.cuh", include_str!("../../cuda/collections.cuh")),
    ("packed.cuh", include_str!("../../cuda/packed.cuh")),
];

/// The options without which NVRTC might compute different bits. Warnings about unused code are left to rustc.
pub const NVRTC_OPTIONS: [&str; 7] = [
    "--std=c++17",
    "--fmad=false",
    "--ftz=false",
    "--prec-div=true",
    "--prec-sqrt=true",
    "--diag-suppress=177,550",
    "--device-as-default-execution-space",
];

/// The same for a host compiler like GCC or Clang. A handler's endless loop must stay endless.
/// Like NVRTC, the compiler must also allow that a message is accessed as words of different types.
pub const HOST_OPTIONS: [&str; 5] =
    ["-std=c++17", "-ffp-contract=off", "-fno-fast-math", "-fno-finite-loops", "-fno-strict-aliasing"];

/// The C++ of one actor type.
#[derive(Clone, Copy, Debug)]
pub struct Source {
    /// The module's name. Its C++ namespace is this name with the prefix `rh_`.
    pub module: &'static str,
    /// The module's types.
    pub types: &'static str,
    /// The module's functions.
    pub functions: &'static str,
}

impl Source {
    /// Returns the C++ of the actor type `A`.
    pub const fn of<A: Actor>() -> Source {
        Source { module: A::MODULE, types: A::CUDA_TYPES, functions: A::CUDA_FUNCTIONS }
    }

    /// Returns the module's C++ namespace. A device's worker is a template over the `Actor` in it.
    pub fn namespace(&self) -> String {
        let ascii =
            self.module.chars().map(|c| if c.is_ascii() { c.to_string() } else { format!("_u{:x}_", c as u32) });
        format!("rh_{}", ascii.collect::<String>())
    }
}

impl From<&ActorType> for Source {
    fn from(of: &ActorType) -> Source {
        Source { module: of.module, types: of.cuda_types, functions: of.cuda_functions }
    }
}

/// Concatenates the headers, all modules' types, and then all modules' functions, so that a handler may send the messages of any
/// of these modules. Module names must be unique.
pub fn translation_unit(actors: &[Source]) -> String {
    let mut text = String::new();
    for (name, header) in PRELUDE {
        let _ = writeln!(text, "// ---- {name}\n{header}");
    }
    for part in [|actor: &Source| actor.types, |actor: &Source| actor.functions] {
        for actor in actors {
            text.push_str(part(actor));
        }
    }
    text
}
