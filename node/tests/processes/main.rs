//! The `ringhold` binary: its command line, single nodes with their device hosts, and clusters of them.

mod chaos;
mod cli;
mod cluster;
mod compose;
mod crash;
mod cuda;
mod demo;
mod http;
mod lanes;
mod namespaces;
#[path = "../testkit/mod.rs"]
mod testkit;
