//! Checks a source file of actors without a Rust compiler.
//!
//! The macro's front end, [`ringhold_compiler::front`], checks one module and leaves some rules to rustc. This crate adds those
//! rules. It is conservative: it may refuse a valid program, but a file that passes also compiles with the macro.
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
mod limits;
mod links;
mod names;
mod privacy;
mod problem;
mod schema;
mod typed;

pub use declared::Declared;
pub use limits::SOURCE_BYTES_MAX;
pub use problem::{Problem, Refusal};

use problem::Problems;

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
    // The thread also owns the parser's table of source locations, which is never freed otherwise.
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("source".into()).stack_size(STACK_BYTES);
        let checking = thread.spawn_scoped(scope, || check_here(text));
        let checking =
            checking.unwrap_or_else(|why| panic!("cannot reserve {} MiB for a stack: {why}", STACK_BYTES >> 20));
        checking.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn check_here(text: &str) -> Result<Vec<Declared>, Refusal> {
    let tokens = limits::tokens(text)?;
    let problems = &mut Problems::new(&tokens);
    let file = file::compile(tokens, problems);
    for module in file.shared.iter().chain(&file.actors) {
        names::check_module(module, problems);
        if typed::check(module, problems) {
            flow::check(module, problems);
        }
    }
    links::check(&file, problems);
    privacy::check(&file, problems);
    let declared = declared::all(&file.actors, problems);
    problems.take().map(|()| declared)
}
