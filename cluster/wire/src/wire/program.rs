//! The cluster's program: the revisions of the source file that its nodes run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The revisions that a cluster keeps, and the nodes that run them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// The newest revision that a node runs.
    pub current: Option<u32>,
    /// The oldest first.
    pub revisions: Vec<Revision>,
    /// The revision of each node that runs one, by the node's name.
    pub nodes: BTreeMap<String, u32>,
}

/// Describes one text of the source file. The agreed state stores this encoding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    /// Counts from 1.
    pub number: u32,
    /// The node or the command that first ran the text.
    pub author: String,
    /// In microseconds since the Unix epoch.
    pub at_us: u64,
    /// The name of the file, without its directory.
    pub file: String,
    /// The hash of the text, in hexadecimal.
    pub sha256: String,
    pub types: Vec<RevisionType>,
}

/// An actor type of a revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionType {
    pub name: String,
    pub version: u32,
    pub layout_hash: u64,
}

/// A revision with its text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionSource {
    pub revision: Revision,
    pub text: String,
}
