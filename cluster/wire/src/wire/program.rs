//! The cluster's program: the revisions of the source file that its nodes run.

use std::collections::{BTreeMap, BTreeSet};

use ringhold_actor::registry::SourceText;
use ringhold_actor::schema::lineage::{Change, Edits};
use serde::{Deserialize, Serialize};

/// The revisions that a cluster keeps, and the nodes that run them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// The newest revision that a node runs.
    pub current: Option<u32>,
    /// Whether a deploy has made it the revision of all nodes.
    pub is_deployed: bool,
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
    /// Whether a deploy has made it the revision of all nodes.
    pub is_deployed: bool,
    /// See [`SourceText::lineage`].
    #[serde(with = "serde_bytes")]
    pub lineage: Vec<u8>,
}

impl From<RevisionSource> for SourceText {
    fn from(RevisionSource { revision, text, lineage, .. }: RevisionSource) -> SourceText {
        SourceText { file: revision.file, text, lineage }
    }
}

/// A request to make all nodes run another revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deploy {
    /// Random. A request that is repeated with the same id deploys only once.
    pub id: u64,
    /// The deployed revision that the client has seen. The request is refused if another deploy has replaced it.
    pub replaces: Option<u32>,
    pub source: DeploySource,
    pub edits: Edits,
    /// Whether the nodes only prepare the revision.
    pub is_check: bool,
    /// The node replaces it with the holder of the client's certificate.
    pub author: String,
}

/// The text to deploy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeploySource {
    /// A source file, and its name without its directory.
    File { file: String, text: String },
    /// A kept revision. The default is the one that the last deploy of a file has replaced.
    Rollback(Option<u32>),
}

/// The result of a [`Deploy`]. The nodes may still be switching. After a check, a new revision has the number 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deployed {
    pub revision: Revision,
    /// False if this text was deployed already.
    pub is_new: bool,
    /// The types whose layout changes, by name.
    pub plan: BTreeMap<String, TypePlan>,
}

/// A deploy's changes to a type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TypePlan {
    pub changes: Vec<Change>,
    /// How many actors it had when the nodes checked the revision.
    pub actors: u64,
    /// The names of the consumers of its events.
    pub consumers: BTreeSet<String>,
}

/// How far the nodes have come with the deployed revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeployProgress {
    /// `None` if no revision is deployed.
    pub revision: Option<u32>,
    /// Why the nodes have returned to the previous text during the last switch, if they have.
    pub refusal: Option<String>,
    /// By the node's name.
    pub nodes: BTreeMap<String, NodeProgress>,
}

/// How far a node has come with the deployed revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeProgress {
    /// It runs the revision. If it has switched to it, it served no clients for this long, and may have run out of time before all
    /// messages were safe.
    Runs { pause_ms: Option<u64>, is_stop_incomplete: bool, unconverted: Vec<Unconverted> },
    /// It does not run the revision yet, for this reason.
    Waits(String),
    /// It cannot start the revision, for this reason.
    Failed(String),
    /// It does not answer, and other nodes have taken over its devices.
    Down,
}

/// The pending messages of one kind that a device could not convert when it started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unconverted {
    pub type_name: String,
    /// The name of their variant, if it is known.
    pub message: Option<String>,
    /// They become dead letters at once.
    pub tells: u64,
    /// They become dead letters when they are due.
    pub timers: u64,
    /// Their askers get an error.
    pub asks: u64,
}
