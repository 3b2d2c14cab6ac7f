//! The cluster's types for openraft, and how they are encoded.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering::SeqCst};

use openraft::alias::{EntryOf, LogIdOf, SnapshotMetaOf, StoredMembershipOf, VoteOf};
use openraft::impls::leader_id_std;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::tasks::Tasks;
use crate::state::{Command, Outcome, Refused};

openraft::declare_raft_types!(
    /// The Raft configuration used here: at most one leader per term.
    pub Types:
        D = Proposal,
        R = Applied,
        NodeId = u64,
        Node = Peer,
        LeaderId = leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = Tasks,
);

pub(super) type Raft = openraft::Raft<Types, super::machine::Machine>;
pub(super) type Entry = EntryOf<Types>;
pub(super) type LogId = LogIdOf<Types>;
pub(super) type Vote = VoteOf<Types>;
pub(super) type Membership = StoredMembershipOf<Types>;
pub(super) type SnapshotMeta = SnapshotMetaOf<Types>;

/// A command in the log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Proposal(pub Command);

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

/// The result of applying an entry.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Applied(pub Result<Outcome, Refused>);

/// A node in the membership of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The node's address: `host:port`.
    pub address: String,
    /// The identity of the node's log, generated and stored with the log. A node that has lost its log gets a new
    /// identity and cannot act as the old member, whose votes and acknowledgements are lost.
    pub log: [u8; 16],
}

/// The size limit of every message between nodes and of every encoded value.
pub(super) const BYTES_MAX: usize = 64 << 20;

fn config() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<BYTES_MAX>()
}

/// The versions of the agreed state that a node can read, and the version that it writes to its log, to snapshots and
/// to other nodes. Clones share the state.
///
/// A node writes the newest version that it knows every member can read. It learns that from the applied state
/// ([`State::version`](crate::state::State::version)), or by reading a value in that version. Until then it writes an
/// older version, which all members can also read.
#[derive(Clone)]
pub(super) struct Dialect {
    reads: (u16, u16),
    writes: Arc<AtomicU16>,
}

impl Dialect {
    /// Creates the dialect of a build that reads this inclusive range of versions.
    pub fn new(reads: (u16, u16)) -> Dialect {
        Dialect { reads, writes: Arc::new(AtomicU16::new(reads.0)) }
    }

    /// Records that every member can read this version. A node that cannot is no longer a member, and keeps using its
    /// own version until it learns of its removal.
    pub fn all_read(&self, version: u16) {
        self.writes.fetch_max(version.min(self.reads.1), SeqCst);
    }

    /// Records that there is no other node yet. Nodes that join later must be able to read the existing data.
    pub fn is_alone(&self) {
        self.all_read(self.reads.1);
    }

    /// Encodes the version, then the value.
    pub fn encode<T: Serialize>(&self, value: &T) -> io::Result<Vec<u8>> {
        encode(self.writes.load(SeqCst), value)
    }

    /// Encodes a response in the version of the request `to`, which the requester can certainly read.
    pub fn encode_answer<T: Serialize>(&self, to: &[u8], value: &T) -> io::Result<Vec<u8>> {
        let version = to.first_chunk().map_or(0, |version| u16::from_le_bytes(*version));
        encode(version.clamp(self.reads.0, self.reads.1), value)
    }

    /// Decodes a value in any version that this build supports. Trailing bytes are an error.
    pub fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> io::Result<T> {
        let (version, bytes) = bytes.split_first_chunk().ok_or_else(|| io::Error::other("it is empty"))?;
        let (version, (oldest, newest)) = (u16::from_le_bytes(*version), self.reads);
        if !(oldest..=newest).contains(&version) {
            return Err(io::Error::other(format!(
                "it has version {version} of the cluster's state, and this build of Ringhold reads {oldest} to {newest}: use the \
                 release that the other nodes run"
            )));
        }
        let (value, used) = bincode::serde::decode_from_slice(bytes, config()).map_err(io::Error::other)?;
        if used < bytes.len() {
            return Err(io::Error::other(format!("{} bytes are left over", bytes.len() - used)));
        }
        self.all_read(version);
        Ok(value)
    }
}

/// Only the encoding of the state differs between versions, and that identifies itself.
fn encode<T: Serialize>(version: u16, value: &T) -> io::Result<Vec<u8>> {
    let mut bytes = version.to_le_bytes().to_vec();
    bincode::serde::encode_into_std_write(value, &mut bytes, config()).map_err(io::Error::other)?;
    Ok(bytes)
}
