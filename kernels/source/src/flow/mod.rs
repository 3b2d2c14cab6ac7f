//! The checks that follow a function's control flow: definite assignment, moves and borrows.
//!
//! `lower` turns a function into a [`graph::Graph`] of accesses to places. `assigned` and `borrows` then search that graph. Fields
//! cannot hold references, and a result borrows from one known parameter, so each function is checked alone.

mod assigned;
mod borrows;
mod graph;
mod lower;
mod patterns;
mod places;
mod types;

use ringhold_compiler::ir::Module;

use crate::problem::Problems;

/// Checks the functions of a module whose types agree. An actor has its own copies of shared functions, so they are checked again.
pub fn check(module: &Module, problems: &mut Problems) {
    for function in &module.functions {
        problems.item = Some(function.ident.span());
        let graph = lower::function(module, function, problems);
        assigned::check(&graph, problems);
        borrows::check(&graph, problems);
    }
}
