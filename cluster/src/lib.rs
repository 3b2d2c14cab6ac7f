//! Communication and coordination between the nodes of a cluster: connections, enrolment, the control plane and
//! placement.
//!
//! This crate deals with sockets and certificates, but not with running devices or actor handlers. It transports
//! messages (see [`ringhold_actor::message`]) and never reads their payloads. Code that clients also need is in
//! [`ringhold_wire`].
//!
//! Long-running functions return boxed futures, so that their code is compiled once here instead of in each crate that
//! awaits them.
//!
//! Start with [`peers`] (connections between nodes), then read [`state`] (the agreed state) and [`control`] (its
//! replication).

// `docs/internals/architecture.md` lists which of these layers may use which.
pub mod balancer;
pub mod control;
pub mod enrol;
pub mod failpoint;
pub mod fault;
pub mod jobs;
pub mod peers;
pub mod placement;
pub mod state;
