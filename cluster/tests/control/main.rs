//! Tests the control planes of several nodes in one process, on tokio's paused clock.

mod agree;
mod members;
mod slow;
mod upgrade;
mod world;
