//! The demo: it runs a year of flights through actors, and checks every actor's state against a plain computation.
//!
//! [`crate::shipped::flights`] defines the actors: aircraft, airports and carriers. [`flights`] reads the data set.
//! `reference` computes the expected states, `states` compares them, and `report` prints the result. `nodes` runs a
//! cluster of processes on this machine. `drive` is the client: it streams the flights to the nodes over QUIC and reads
//! every state back. Meanwhile `failover` kills one of the nodes or, with a single node, `chaos` kills and hangs its
//! device hosts. [`run()`] is the entry point.

mod chaos;
mod drive;
mod failover;
mod feed;
pub mod flights;
mod names;
mod nodes;
mod observe;
mod reference;
mod report;
mod run;
mod states;
#[cfg(test)]
mod tests;

pub use run::{Error, Options, Report, run};
