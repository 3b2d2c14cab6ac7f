//! The request to which new queries are added. It needs no further protocol version.
//!
//! A node closes the connection on a request that it cannot decode. A query travels inside a length-prefixed envelope instead, so a
//! node that does not know it reads [`Request::Unknown`], and answers with [`Code::UpgradeRequired`](super::Code).
//!
//! To add a query, append a variant to both enums, give it a rule in `rules.rs`, and answer it in `node/core/src/admin/query.rs`.
//! A released variant never changes: an answer with more fields needs a new query.

use std::collections::BTreeMap;

use ringhold_actor::id::TypeId;
use ringhold_actor::schema::Schema;
use serde::{Deserialize, Serialize};

use super::program::{Deploy, DeployProgress, Deployed, Program, RevisionSource};
use super::{ActorType, admin};

/// The first protocol version that has the envelope.
pub(super) const SINCE: u16 = 10;

/// A query from a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Request {
    /// A query of a later release.
    Unknown,
    /// The version numbers of the node's actor types.
    TypeVersions,
    /// Whether an actor type has the grade `committed`.
    IsCommitted(TypeId),
    /// The [details](super::Detail) of a node's dead letters.
    LetterDetails { node: u32, numbers: Vec<u64> },
    /// Whether all nodes accept the [claim](crate::idempotency::CLAIM) of a batch.
    MayClaimBatches,
    /// The schema with this hash. With `node`, the connected node may ask one that runs this layout, or else that one.
    Schema { node: Option<u32>, layout_hash: u64 },
    /// The messages of former versions that have only gained fields since.
    FormerMessages,
    /// How many queued messages and timers for an actor type the node's newest checkpoints contain.
    StoredMessages(TypeId),
    /// The devices of the cluster that own shards, and do not run.
    StoppedDevices,
    /// The revisions of the cluster's source file.
    Program,
    /// The text of a revision, by default of the current one.
    ProgramSource(Option<u32>),
    /// Activates a revision, once every node has compiled and checked it.
    Deploy(Box<Deploy>),
    /// How far the nodes have come with the deployed revision.
    DeployProgress,
}

/// The answer to the [`Request`] with the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Response {
    TypeVersions(TypeVersions),
    IsCommitted(bool),
    /// The encoded details, by the numbers of their letters.
    LetterDetails(BTreeMap<u64, String>),
    MayClaimBatches(bool),
    Schema(Option<Box<Schema>>),
    FormerMessages(Vec<FormerMessage>),
    StoredMessages(u64),
    /// The causes, by the numbers of the devices.
    StoppedDevices(BTreeMap<u16, String>),
    Program(Program),
    ProgramSource(Box<RevisionSource>),
    Deploy(Box<Deployed>),
    DeployProgress(DeployProgress),
}

/// A variant of a former version's message. It is converted by setting the fields that it lacks to zero.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FormerMessage {
    pub type_id: TypeId,
    pub name: String,
    /// The names of the fields that it had.
    pub fields: Vec<String>,
}

impl From<Request> for super::Request {
    fn from(query: Request) -> super::Request {
        super::Request::Cluster(admin::Request::Query(query))
    }
}

/// Version numbers by type and layout hash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TypeVersions(BTreeMap<(TypeId, u64), u32>);

impl TypeVersions {
    pub fn insert(&mut self, type_id: TypeId, layout_hash: u64, version: u32) {
        self.0.insert((type_id, layout_hash), version);
    }

    /// Returns the version of the type, if it has this layout.
    pub fn get(&self, of: &ActorType) -> Option<u32> {
        self.0.get(&(of.type_id, of.layout_hash)).copied()
    }
}

/// Encodes a query as a byte string. The audit log, which is JSON, shows the query itself.
pub(super) mod envelope {
    use serde::ser::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use serde_bytes::ByteBuf;

    use super::Request;
    use crate::wire::{decode, encode};

    pub fn serialize<S: Serializer>(query: &Request, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            return query.serialize(serializer);
        }
        let with_length = encode(query).map_err(S::Error::custom)?;
        serializer.serialize_bytes(&with_length[4..])
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Request, D::Error> {
        if deserializer.is_human_readable() {
            return Request::deserialize(deserializer);
        }
        Ok(decode(&ByteBuf::deserialize(deserializer)?).unwrap_or(Request::Unknown))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{self, decode, encode};

    /// `Request::Cluster` and `admin::Request::Query`.
    const TAGS: [u8; 2] = [12, 27];

    #[test]
    fn a_query_keeps_its_encoding() {
        let request = wire::Request::from(Request::TypeVersions);
        let bytes = [&TAGS[..], &[1, 1]].concat();
        assert_eq!(encode(&request).unwrap()[4..], bytes);
        assert_eq!(decode::<wire::Request>(&bytes).unwrap(), request);
    }

    #[test]
    fn a_query_of_a_later_release_is_read_as_unknown() {
        let with_two_fields = [&TAGS[..], &[3, 200, 7, 9]].concat();
        assert_eq!(decode::<wire::Request>(&with_two_fields).unwrap(), Request::Unknown.into());
    }
}
