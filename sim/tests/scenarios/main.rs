//! Tests each scenario: seeds are reproducible and pass, and planted faults are detected.
//!
//! The tests in the modules named `long` take minutes each. `.ci/run long_tests` runs them.

mod checks;
mod cluster;
mod disks;
mod nodes;
mod peers;
mod recovery;
mod single_node;
