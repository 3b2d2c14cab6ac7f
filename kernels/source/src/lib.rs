//! Checks a source file of actors and compiles it to machine code, without a Rust compiler.
//!
//! The macro's front end, [`ringhold_compiler::front`], checks one module and leaves some rules to rustc. This crate adds those
//! rules. It is conservative: it may refuse a valid program, but a file that passes also compiles with the macro, unless it has
//! types that grow.
//!
//! | rule | module |
//! |---|---|
//! | the size and nesting of the text, and the sizes of types | `limits` |
//! | the file's modules and their imports; names that clash with generated code | `file`, `names` |
//! | the types in the front end's output agree | `typed` |
//! | definite assignment, moves and borrows | `flow` |
//! | messages and keys of other actors; private items of shared modules | `links`, `privacy` |
//! | former versions, and what a node checks when it registers a type | `formers`, `declared` |
//!
//! With the feature `cranelift`, `machine` turns a valid file into a [`Program`], which adds its types to a registry.
//!
//! Begin with [`check`]. The limits do not bound its time or memory, so callers run it in a process that they can end.
//!
//! ```
//! let source = "
//!     #[ringhold::actor]
//!     pub mod counter {
//!         pub struct State { pub count: u64 }
//!         pub enum Message { Add { amount: u64 } }
//!         pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
//!             let Message::Add { amount } = message;
//!             state.count += amount;
//!         }
//!     }";
//! assert_eq!(ringhold_source::check(source).unwrap()[0].schema.name, "counter");
//!
//! let refusal = ringhold_source::check(&source.replace("state.count += amount", "let n: u64; state.count = n")).unwrap_err();
//! assert_eq!(refusal.problems[0].line, 8);
//! ```

#![deny(missing_docs)]

mod declared;
mod file;
mod flow;
mod formers;
mod image;
mod limits;
mod links;
#[cfg(feature = "cranelift")]
mod machine;
mod names;
mod privacy;
mod problem;
mod program;
mod schema;
mod typed;

pub use declared::Declared;
pub use limits::SOURCE_BYTES_MAX;
pub use problem::{Problem, Refusal};
pub use program::{Program, RegisterError};

use problem::Problems;
use ringhold_actor::edition;
use ringhold_compiler::overflow::Arithmetic;

/// The parser and the front end are recursive. Only the pages that they touch take memory.
pub const STACK_BYTES: usize = 512 << 20;

/// Checks the text of a source file, and returns its actor types in the order of the file.
///
/// Items at the top level that are neither actors nor shared modules, such as `fn main`, are parsed and otherwise ignored.
///
/// # Errors
/// If the file has no actor, has errors, or exceeds a limit.
///
/// # Panics
/// If no thread with a stack of [`STACK_BYTES`] can be started.
pub fn check(text: &str) -> Result<Vec<Declared>, Refusal> {
    on_large_stack(|| checked(text).map(|(_, declared, _)| declared))
}

/// Like [`check`], and also compiles the actors for this machine's processor and for GPUs.
///
/// # Errors
/// As [`check`], and if the code exceeds a limit.
///
/// # Panics
/// As [`check`].
#[cfg(feature = "cranelift")]
pub fn compile(text: &str) -> Result<(Vec<Declared>, Program), Refusal> {
    on_large_stack(|| {
        let (file, declared, mut problems) = checked(text)?;
        let program = machine::compile(&file, &declared, machine::Processor::This, &mut problems);
        problems.take()?;
        Ok((declared, program.expect("there was no problem")))
    })
}

fn on_large_stack<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    // The thread also owns the parser's table of source locations, which is never freed otherwise.
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("source".into()).stack_size(STACK_BYTES);
        let working = thread.spawn_scoped(scope, work);
        let working =
            working.unwrap_or_else(|why| panic!("cannot reserve {} MiB for a stack: {why}", STACK_BYTES >> 20));
        working.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Returns a valid file, its types, and the collector for later problems.
fn checked(text: &str) -> Result<(file::File, Vec<Declared>, Problems), Refusal> {
    let tokens = limits::tokens(edition::without_note(text))?;
    let mut problems = Problems::new(&tokens);
    let arithmetic = if edition::wraps(text) { Arithmetic::Wrapping } else { Arithmetic::Strict };
    let mut file = file::compile(tokens, arithmetic, &mut problems);
    let origins = file::origins(text);
    let renamed_causes = file::renamed_causes(text);
    for actor in &mut file.actors {
        actor.origins.clone_from(&origins);
        actor.renamed_causes.clone_from(&renamed_causes);
        ringhold_compiler::faults::number_checks(actor);
    }
    for module in file.shared.iter().chain(&file.actors) {
        names::check_module(module, &mut problems);
        if typed::check(module, &mut problems) {
            flow::check(module, &mut problems);
        }
    }
    links::check(&file, &mut problems);
    privacy::check(&file, &mut problems);
    let declared = declared::all(&file.actors, &mut problems);
    problems.take()?;
    Ok((file, declared, problems))
}
