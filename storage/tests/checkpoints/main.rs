//! Tests of the checkpoint store, with simulated and real disk failures.

extern crate ringhold_actor as ringhold;

mod archives;
mod crash;
mod damage;
mod disk;
#[path = "../failing/mod.rs"]
mod failing;
mod flow;
mod fuzz;
#[path = "../fuzzer/mod.rs"]
mod fuzzer;
mod model;
mod moves;
mod packed;
mod pending;
mod replicas;
mod scrub;
