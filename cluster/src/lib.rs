//! What the nodes of a cluster do with each other: connections between them, enrolment, the control plane and placement.
//!
//! This crate knows sockets and certificates, but neither devices nor the handlers of actors: it moves messages (see
//! [`ringhold_kernels::message`]) and never reads their payloads. What a client needs too is in [`ringhold_wire`].
//!
//! Functions that take long return boxed futures. Their code is then compiled once, here, and not in each crate that awaits
//! them.
//!
//! Read [`peers`] first (how nodes talk to each other), then [`state`] (what they agree on) and [`control`] (how).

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
