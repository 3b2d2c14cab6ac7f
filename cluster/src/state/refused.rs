//! Why a command was refused.

use ringhold_wire::settings::InvalidSetting;
use ringhold_wire::wire::program::RevisionSource;
use serde::{Deserialize, Serialize};

use super::{DeviceNumber, NAME_BYTES_MAX, NodeNumber};

/// Why a command was refused, with the remedy. The `Display` text is suitable for users.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refused {
    #[error("the cluster is founded already, as `{0}`")]
    Founded(String),
    #[error("the cluster is not founded yet: start its first node, and try again")]
    NotFounded,
    #[error(
        "the node's data directory belongs to cluster {wanted}, and this is cluster `{name}` ({actual}): give it the addresses of its own \
         cluster, or start it with an empty data directory"
    )]
    OtherCluster { wanted: String, actual: String, name: String },
    #[error("there is no node {0}: `ringhold cluster nodes` lists them")]
    NoSuchNode(NodeNumber),
    #[error("there is no device {0}: `ringhold cluster devices` lists them")]
    NoSuchDevice(DeviceNumber),
    #[error("node {0} was removed from the cluster: to join again, start it with an empty data directory")]
    Removed(NodeNumber),
    #[error(
        "node {other} has the name `{name}` already: give this one another (`node.name` in its configuration). If node {other} was this \
         machine before it lost its data directory, remove it first (`ringhold node remove {other}` at another node)"
    )]
    NameTaken { name: String, other: NodeNumber },
    #[error(
        "node {other} is at {address} already: stop it, or give this one another address (`node.listen` or `node.advertise` in its \
         configuration)"
    )]
    AddressTaken { address: String, other: NodeNumber },
    #[error("{}", layouts(.0))]
    Layout(Vec<Layout>),
    #[error(
        "the node supports versions {} to {} of the cluster's state, and the cluster is at version {version}: use the release \
         that the others run", .versions.0, .versions.1
    )]
    Version { version: u16, versions: (u16, u16) },
    #[error(
        "device `{name}` owns {shards} shards and is not there any more: start the node with the devices as they were, move its shards \
         away (`ringhold cluster migrate`), and then leave it out"
    )]
    DeviceGone { name: String, shards: u32 },
    #[error("{what} are limited to {most}, and there would be {count}")]
    TooMany { what: String, count: u64, most: u64 },
    #[error("{what} must have 1 to {NAME_BYTES_MAX} bytes, not {bytes}")]
    BadName { what: String, bytes: u64 },
    #[error("two devices of the node are called `{0}`: each needs a unique name")]
    SameDevice(String),
    #[error(
        "node {node} still owns {shards} shards: drain it (`ringhold node drain`), and have them moved away (`ringhold cluster rebalance`). \
         If it is permanently lost with their only replica, only a backup can restore them (`ringhold cluster restore`); \
         `--lose-shards` continues without them"
    )]
    StillOwns { node: NodeNumber, shards: u32 },
    #[error(
        "node {0} is alive, or has just died. If it is alive, move its shards away (`ringhold node drain`, `ringhold cluster \
         rebalance`). Otherwise try again in a moment"
    )]
    Lives(NodeNumber),
    #[error("node {0} is the last one: a cluster has at least one")]
    LastNode(NodeNumber),
    #[error(
        "shards {shards} do not belong to device {from} any more: make the plan again, it is based on an older state"
    )]
    NotOwner { shards: String, from: DeviceNumber },
    #[error("shards are numbered from 0 to {last}, and {shards} is not a range of these")]
    NoSuchShards { shards: String, last: u32 },
    #[error("device {to} belongs to node {node}, which is draining: nothing is moved there")]
    ToDraining { to: DeviceNumber, node: NodeNumber },
    #[error("device {device} cannot have its replicas on nodes {}: {why}", numbers(replicas))]
    BadReplicas { device: DeviceNumber, replicas: Vec<NodeNumber>, why: String },
    #[error("device {device} is in term {now}, and the request is from term {term}: another node may run it by now")]
    OtherTerm { device: DeviceNumber, term: u64, now: u64 },
    #[error("the replicas of device {device} have changed in the meantime: read them again")]
    Changed { device: DeviceNumber },
    #[error("node {node} is not a replica of device {device}")]
    NotReplica { device: DeviceNumber, node: NodeNumber },
    #[error("device {device} cannot start on node {node}: {why}")]
    CannotBegin { device: DeviceNumber, node: NodeNumber, why: String },
    #[error("device {device} cannot be removed: {why}")]
    CannotRetire { device: DeviceNumber, why: String },
    #[error("node {node} was declared dead {now} times, and the request is from when that number was {times}")]
    GivenUp { node: NodeNumber, times: u64, now: u64 },
    #[error("{}", InvalidSetting::Unknown(.0.clone()))]
    NoSuchSetting(String),
    #[error("{}", InvalidSetting::Value { name: name.clone(), value: value.clone(), rule: rule.clone() })]
    BadSetting { name: String, value: String, rule: String },
    #[error(
        "the node's lease is {} ms, and node {other} has {} ms: give it the same (`node.lease` in its configuration)", .leases.0, .leases.1
    )]
    OtherLease { leases: (u32, u32), other: NodeNumber },
    #[error("{}", grades(here, there, *other))]
    OtherGrades {
        /// Types that are `committed` on the joining node, and `fast` on the other.
        here: Vec<String>,
        /// Types that are `fast` on the joining node, and `committed` on the other.
        there: Vec<String>,
        other: NodeNumber,
    },
    #[error("the join token has been used already: make another (`ringhold cluster token`)")]
    TokenUsed,
    #[error("the join token has expired: make another (`ringhold cluster token`)")]
    TokenExpired,
    #[error("node {0} has restarted in the meantime: try again")]
    StartedAgain(NodeNumber),
    #[error("{0}")]
    BadTenant(String),
    #[error(
        "device {to} belongs to node {node}, whose version of actor type `{name}` cannot convert the state that its actors have: upgrade \
         that node first"
    )]
    OlderType { name: String, to: DeviceNumber, node: NodeNumber },
    #[error(
        "the node lacks actor types that the cluster runs from a source file: `{}`. Give it that file (`--actors`), which `ringhold program source` prints",
        .0.join("`, `")
    )]
    MissingTypes(Vec<String>),
    #[error("the nodes are switching to another revision of the program: try again in a moment")]
    Switching,
    #[error(
        "all nodes must run revision {}, which is deployed, and this one cannot load it. Start it from the command line, without \
         `--no-program`. To let each node run its own types again, run `ringhold cluster settings deploy=off`",
        .0.revision.number
    )]
    NotDeployed(Box<RevisionSource>),
    #[error("deploying is turned off in this cluster: turn it on with `ringhold cluster settings deploy=on`")]
    DeploysOff,
    #[error(
        "the deployed revision has changed in the meantime: see `ringhold program`, and try again if yours is still wanted"
    )]
    OtherDeploy,
}

/// An actor type whose layout differs between two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    pub name: String,
    pub here: u64,
    pub there: u64,
    /// The node that has the other layout.
    pub node: NodeNumber,
}

fn numbers(nodes: &[NodeNumber]) -> String {
    nodes.iter().map(NodeNumber::to_string).collect::<Vec<_>>().join(", ")
}

fn grades(here: &[String], there: &[String], other: NodeNumber) -> String {
    let here = here.iter().map(|name| format!("`{name}` is `committed` here and `fast` on node {other}"));
    let there = there.iter().map(|name| format!("`{name}` is `fast` here and `committed` on node {other}"));
    format!(
        "the durability of actors would depend on the node that runs them: {}. Name the same types on all nodes (`actors.committed` and \
         `actors.fast` in their configuration)",
        here.chain(there).collect::<Vec<_>>().join("; ")
    )
}

fn layouts(all: &[Layout]) -> String {
    let each: Vec<String> = all
        .iter()
        .map(|l| format!("`{}` has layout {:016x} here and {:016x} on node {}", l.name, l.here, l.there, l.node))
        .collect();
    format!(
        "the node was built with other actor types than the cluster has: {}. Give all nodes the same actor modules or `--actors` (a change \
         to a state, a message or a reply changes the layout), or declare the previous version in the module (`pub mod v1`), \
         and convert renamed fields there (`pub fn state(old: State) -> super::State`)",
        each.join("; ")
    )
}

impl From<InvalidSetting> for Refused {
    fn from(invalid: InvalidSetting) -> Refused {
        match invalid {
            InvalidSetting::Unknown(name) => Refused::NoSuchSetting(name),
            InvalidSetting::Value { name, value, rule } => Refused::BadSetting { name, value, rule },
        }
    }
}
