//! Each scenario keeps its promises: seeds repeat, seeds pass, and mistakes that are made on purpose are noticed.
//!
//! To run the tests that take minutes: `cargo test --workspace --test scenarios -- --ignored`

mod cluster;
mod disks;
mod node;
mod nodes;
mod peers;
mod recovery;
