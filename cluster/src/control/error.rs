//! Errors of the control plane.

use std::io;
use std::time::Duration;

use ringhold_wire::tls::span;

/// An error of the control plane. Its `Display` text is suitable for users.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the log of the control plane cannot be used: {0}")]
    Log(io::Error),
    #[error(
        "this node was started as node {number}, but the control data in its data directory belongs to node {found}: give it its \
         own data directory, or an empty one to join as a new node"
    )]
    OtherNumber { number: u64, found: u64 },
    #[error("the timing of the control plane is invalid: {0}")]
    Timing(String),
    #[error("{}", no_leader(*lasts, silent))]
    NoLeader {
        /// How long this node has known of no leader. The outage may have begun before this node started.
        lasts: Duration,
        /// The number, address and error of each voter whose last request failed or was refused.
        silent: Vec<(u64, String, String)>,
    },
    #[error(
        "the request was sent to node {leader}, the leader of the cluster, and its outcome is unknown ({why}): check the \
         state of the cluster before you retry"
    )]
    Unknown { leader: u64, why: String },
    #[error("a command of {bytes} bytes is larger than {most}")]
    TooLarge { bytes: usize, most: usize },
    #[error("the control plane of this node has stopped: {0}")]
    Stopped(String),
    /// The request may be retried.
    #[error("this node has left the consensus until this problem is resolved: {0}")]
    Interrupted(String),
    #[error("{}", not_leader(*.0))]
    NotLeader(Option<u64>),
    #[error("this node leads the cluster, and no other node can take over now")]
    NoOther,
    #[error("node {number} at {address} cannot be reached: {why}")]
    Unreachable { number: u64, address: String, why: String },
    #[error("node {found} answers at {address}, not node {number}: the address of one of the two is wrong")]
    OtherNode { number: u64, address: String, found: u64 },
    #[error(
        "node {number} at {address} has lost its control data, or has a different data directory than before: its votes and log \
         entries are lost. Remove node {number}, and let it join again with an empty data directory"
    )]
    OtherLog { number: u64, address: String },
    #[error(
        "node {0} votes: another must take its place first. If there is one, that happens automatically once node {0} is draining"
    )]
    Votes(u64),
    #[error("the members of the cluster could not be changed: {0}")]
    Change(String),
}

fn no_leader(lasts: Duration, silent: &[(u64, String, String)]) -> String {
    let lasts = match lasts.as_secs() {
        0..10 => format!("{} ms", lasts.as_millis()),
        seconds => span(seconds),
    };
    let mut text = format!("the cluster has had no leader for {lasts}: a quorum of its voters must reach each other");
    for (number, address, why) in silent {
        text += &format!("; from here node {number} at {address} cannot be reached ({why})");
    }
    text
}

fn not_leader(leader: Option<u64>) -> String {
    match leader {
        Some(leader) => format!("this node does not lead the cluster; node {leader} does"),
        None => "this node does not lead the cluster, and does not know which node does".into(),
    }
}
