//! Compares the log with a simple model, on a disk that fails.

mod crash;
mod damage;
#[path = "../failing/mod.rs"]
mod failing;
