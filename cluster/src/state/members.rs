//! The nodes of the cluster, and their actor types.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{DeviceNumber, NodeNumber, Outcome, Refused, Shard, State};

/// Returns the pseudo-entry in a node's type list that declares that the node can migrate actors from this former
/// layout of a type. Its name cannot collide with a real type's.
pub fn former_type(name: &str, layout_hash: u64) -> (String, u64) {
    (format!("{name}{FORMER}{layout_hash:016x}"), layout_hash)
}

/// Returns the pseudo-entry in a node's type list that records the hash of a type's handler code. The hash is part of the
/// name, because nodes that have different values under one name refuse each other.
pub fn handler_code(name: &str, code_hash: u64) -> (String, u64) {
    (format!("{}{code_hash:016x}", code_prefix(name)), code_hash)
}

/// Returns the pseudo-entry in a node's type list that records that a type comes from a source file.
pub fn from_source(name: &str) -> (String, u64) {
    (format!("{name}{FORMER}source"), 0)
}

/// Returns the pseudo-entry in a node's type list that records the [id](super::source_id) of its source file.
pub fn source_text(id: &str) -> (String, u64) {
    (format!("{FORMER}text:{id}"), 0)
}

fn code_prefix(name: &str) -> String {
    format!("{name}{FORMER}code:")
}

/// Marks the pseudo-entries.
const FORMER: char = '\0';

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Generated once, and stored in the node's data directory.
    pub id: [u8; 16],
    /// New at each start of the node.
    pub incarnation: u64,
    /// A human-readable name, unique in the cluster.
    pub name: String,
    /// The advertised address: `host:port`.
    pub address: String,
    /// The failure domain, such as a rack or a room. Empty if not configured.
    pub zone: String,
    /// The release that the node runs.
    pub release: String,
    /// The range of state versions that the node can read.
    pub versions: (u16, u16),
    /// The layout hashes of the node's actor types, by name.
    pub types: BTreeMap<String, u64>,
    /// The node is about to leave, and is assigned no new work.
    pub draining: bool,
    /// How long the node may run its devices without hearing from the leader, in milliseconds. The same on all nodes.
    pub lease_ms: u32,
    /// The node's actor types of grade `committed`. All nodes that have a type must use the same grade for it, because
    /// an actor's guarantees must hold wherever its shard moves.
    pub committed: BTreeSet<String>,
}

impl Member {
    /// Returns the node's actor types with their layout hashes, excluding the pseudo-entries.
    pub fn types(&self) -> impl Iterator<Item = (&String, &u64)> {
        self.types.iter().filter(|(name, _)| !name.contains(FORMER))
    }

    /// Returns whether some of the node's actor types come from a source file.
    pub fn has_source(&self) -> bool {
        self.types().any(|(name, _)| self.types.contains_key(&from_source(name).0))
    }

    /// Returns the hash of a type's handler code. Members that earlier releases have recorded have none.
    fn code_hash(&self, name: &str) -> Option<u64> {
        let prefix = code_prefix(name);
        let (entry, hash) = self.types.range(prefix.clone()..).next()?;
        entry.starts_with(&prefix).then_some(*hash)
    }

    /// Returns an actor type whose actors this node cannot take over from `other`, because `other` has a newer version
    /// or an unrelated type of the same name.
    pub fn cannot_go_on_from<'a>(&self, other: &'a Member) -> Option<&'a str> {
        let differs = |(name, theirs): &(&String, &u64)| {
            self.types.get(*name).is_some_and(|own| own != *theirs) && !self.converts_from(name, **theirs)
        };
        other.types().find(differs).map(|(name, _)| name.as_str())
    }

    /// Returns whether this layout is a former version of one of the node's actor types.
    pub fn converts_from(&self, name: &str, layout_hash: u64) -> bool {
        self.types.contains_key(&former_type(name, layout_hash).0)
    }

    /// Returns whether this node lacks an actor type that `other` has.
    pub fn lacks_a_type_of(&self, other: &Member) -> bool {
        other.types().any(|(name, _)| !self.types.contains_key(name))
    }
}

impl State {
    /// Returns the cluster's version: the newest that every node can read, or `None` before the first node is admitted.
    /// The version never decreases, because a node that cannot read it is not admitted.
    pub fn version(&self) -> Option<u16> {
        self.nodes.values().map(|member| member.versions.1).min()
    }

    /// Returns whether there was a node with this number that has been removed.
    pub fn was_removed(&self, node: NodeNumber) -> bool {
        node > 0 && node <= self.last_node && !self.nodes.contains_key(&node)
    }

    /// Returns the member with this id.
    pub fn by_id(&self, id: &[u8; 16]) -> Option<(NodeNumber, &Member)> {
        self.nodes.iter().find(|(_, member)| member.id == *id).map(|(number, member)| (*number, member))
    }

    /// Returns the cluster's actor types with their layout hashes, and the nodes that have them.
    pub fn types(&self) -> BTreeMap<(&str, u64), Vec<NodeNumber>> {
        let mut types: BTreeMap<(&str, u64), Vec<NodeNumber>> = BTreeMap::new();
        for (number, member) in &self.nodes {
            for (name, hash) in member.types() {
                types.entry((name, *hash)).or_default().push(*number);
            }
        }
        types
    }

    /// Returns the actor types whose handler code differs between nodes, each with the names of the nodes that run each
    /// variant. Only nodes with the same layout and release are compared, because both affect the hash.
    pub fn differing_handlers(&self) -> Vec<(&str, Vec<Vec<&str>>)> {
        let mut variants: BTreeMap<_, BTreeMap<u64, Vec<&str>>> = BTreeMap::new();
        for member in self.nodes.values() {
            for (name, layout_hash) in member.types() {
                let Some(code_hash) = member.code_hash(name) else { continue };
                let comparable = variants.entry((name.as_str(), *layout_hash, member.release.as_str())).or_default();
                comparable.entry(code_hash).or_default().push(member.name.as_str());
            }
        }
        let differing = variants.into_iter().filter(|(_, nodes)| nodes.len() > 1);
        differing.map(|((name, ..), nodes)| (name, nodes.into_values().collect())).collect()
    }

    /// Returns the actor types whose layout differs between nodes, each with the names of the nodes that run each version.
    pub fn differing_layouts(&self) -> Vec<(&str, Vec<Vec<&str>>)> {
        let mut versions: BTreeMap<&str, Vec<Vec<&str>>> = BTreeMap::new();
        for ((name, _), nodes) in self.types() {
            versions.entry(name).or_default().push(nodes.iter().map(|node| self.nodes[node].name.as_str()).collect());
        }
        versions.into_iter().filter(|(_, nodes)| nodes.len() > 1).collect()
    }

    /// Returns the types that every node has from a source file, and that this member lacks. It was probably started without the file.
    pub(super) fn forgotten_types(&self, member: &Member) -> Vec<String> {
        let is_everywhere =
            |name: &&String| self.nodes.values().all(|node| node.types.contains_key(&from_source(name).0));
        let names = self.nodes.values().take(1).flat_map(Member::types).map(|(name, _)| name);
        names.filter(is_everywhere).filter(|name| !member.types.contains_key(*name)).cloned().collect()
    }

    /// Returns the types that some nodes lack, each with the names of those nodes.
    pub fn missing_types(&self) -> BTreeMap<&str, Vec<&str>> {
        let mut missing = BTreeMap::new();
        for member in self.nodes.values() {
            for (name, _) in member.types() {
                missing.entry(name.as_str()).or_insert_with(|| {
                    let without = self.nodes.values().filter(|other| !other.types.contains_key(name));
                    without.map(|other| other.name.as_str()).collect::<Vec<_>>()
                });
            }
        }
        missing.retain(|_, nodes| !nodes.is_empty());
        missing
    }

    /// Returns the nodes that cannot take over actors from at least one of `others`, because of an incompatible version
    /// of an actor type. Such nodes are assigned no new work.
    pub fn behind(&self, others: &BTreeSet<NodeNumber>) -> BTreeSet<NodeNumber> {
        // There are few distinct sets of types, however many nodes there are.
        let mut different: Vec<&Member> = Vec::new();
        for member in others.iter().filter_map(|node| self.nodes.get(node)) {
            if different.iter().all(|other| other.types != member.types) {
                different.push(member);
            }
        }
        if different.len() < 2 {
            return BTreeSet::new();
        }
        let is_behind = |member: &Member| different.iter().any(|other| member.cannot_go_on_from(other).is_some());
        self.nodes.iter().filter(|(_, member)| is_behind(member)).map(|(node, _)| *node).collect()
    }

    pub(super) fn remove(&mut self, node: NodeNumber) -> Result<Outcome, Refused> {
        if !self.nodes.contains_key(&node) {
            return Err(Refused::NoSuchNode(node));
        }
        if self.nodes.len() == 1 {
            return Err(Refused::LastNode(node));
        }
        let devices: BTreeSet<DeviceNumber> = self.devices_of(node).map(|(device, _)| device).collect();
        let owned = |shard: &&Shard| shard.owner.is_some_and(|owner| devices.contains(&owner));
        let shards = self.shards.iter().filter(owned).count() as u32;
        if shards > 0 {
            return Err(Refused::StillOwns { node, shards });
        }
        self.nodes.remove(&node);
        self.revoke_certificates_of(node);
        self.leave_switch(node);
        self.given_up.remove(&node);
        self.forget_revision_of(node);
        self.devices.retain(|_, device| device.node != node);
        for device in self.devices.values_mut() {
            device.replicate(device.replicas.iter().copied().filter(|replica| *replica != node).collect());
        }
        Ok(Outcome::Done)
    }

    pub(super) fn is_last_start(&self, node: NodeNumber, run: u64) -> Result<(), Refused> {
        match self.nodes.get(&node) {
            Some(member) if member.incarnation != run => Err(Refused::StartedAgain(node)),
            _ => Ok(()),
        }
    }
}
