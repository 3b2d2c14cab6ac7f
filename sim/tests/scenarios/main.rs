//! Tests each scenario: seeds are reproducible and pass, and planted faults are detected.
//!
//! To run the tests that take minutes: `cargo test --workspace --test scenarios -- --ignored`

mod checks;
mod cluster;
mod disks;
mod nodes;
mod peers;
mod recovery;
mod single_node;
