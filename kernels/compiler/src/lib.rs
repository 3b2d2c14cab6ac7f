//! The compiler for actors.

mod cuda;
pub mod expand;
mod faults;
mod front;
mod ir;
mod large;
mod layout;
mod native;
mod undo;
mod walk;
