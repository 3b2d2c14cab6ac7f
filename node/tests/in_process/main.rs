//! Tests that run nodes in the test process, with their own actor types and a real client.

mod backup;
mod busy;
mod consumers;
mod delivery;
mod disks;
mod durability;
mod edits;
mod embedded;
mod events;
mod every;
mod fuzz;
mod idempotency;
mod letters;
mod long;
mod many;
mod migration;
mod node_lanes;
mod outcomes;
mod producers;
mod quotas;
mod recent;
mod recovery;
mod ring;
mod scrub;
mod setup;
mod several_nodes;
mod shedding;
mod states;
mod tables;
#[path = "../testkit/mod.rs"]
mod testkit;
mod upgrades;
