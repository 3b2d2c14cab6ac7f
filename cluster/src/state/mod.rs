//! The state that the nodes of a cluster agree on: a pure state machine, identical on all of them.
//!
//! Raft gives every node the same commands in the same order, and [`State::apply`] is deterministic: it uses no clock,
//! no randomness and no I/O. An invalid command is [`Refused`] on every node alike, and changes nothing.
//!
//! The state contains only metadata that needs consensus and changes rarely: members, devices, shard ownership, actor
//! types, their source file and settings. It never contains messages.
//!
//! | topic | file |
//! |---|---|
//! | the commands, and why one is refused | `command.rs`, `refused.rs` |
//! | nodes and their actor types; how a node is admitted | `members.rs`, `admission.rs` |
//! | devices, replicas and failover; the owners of shards | `devices.rs`, `shards.rs` |
//! | settings | [`ringhold_wire::settings`], `settings.rs`, `copies.rs` |
//! | join tokens, and revoked certificates and those of nodes; access tokens; tenants | `tokens.rs`, `access.rs`, `tenants.rs` |
//! | the revisions of the source file, and deploys | `program/` |
//! | the consumers of events | `consumers.rs` |
//! | scheduled backups; accepted losses | `backups.rs`, `losses.rs` |
//! | founding a cluster from the state of another | `restored.rs` |
//! | the encoding, also that of earlier versions | `stored.rs` |
//! | the rules of earlier versions, for old entries of the log | `replay.rs` |

use std::collections::{BTreeMap, BTreeSet};

use ringhold_wire::wire::admin::TokenRecord;
use serde::{Deserialize, Serialize};

mod access;
mod admission;
mod backups;
mod command;
mod consumers;
mod copies;
mod devices;
mod losses;
mod members;
mod program;
mod refused;
mod replay;
mod restored;
#[doc(hidden)]
pub mod sample;
mod settings;
mod shards;
mod stored;
mod tenants;
mod tokens;

pub use admission::{DEVICES_MAX, NAME_BYTES_MAX, NODES_MAX, TYPES_MAX};
pub use backups::BACKUP_CLAIM_US;
pub use command::{Admission, Command, Outcome};
pub use consumers::{Consumer, ConsumerChange, Opening};
pub use devices::{AboutDevice, Device, REPLICAS_MAX};
pub use losses::AcceptedLoss;
pub use members::{Member, former_type, from_source, handler_code, source_text};
pub use program::{
    Activation, Deployment, NewRevision, NodeTypes, Retraction, SwitchStep, apply_source, pack_lineage, sha256_of,
    source_id, unpack_lineage,
};
pub use refused::{Layout, Refused};
pub use ringhold_wire::numbers::{DeviceNumber, NodeNumber, Ranges, id_text, ranges};
pub use ringhold_wire::settings::{REPLICATION_FACTOR_MAX, Rebalance, SETTINGS, Setting, Settings, placement};
pub use ringhold_wire::wire::admin::Quota;
pub use shards::Shard;
pub use stored::Unreadable;
pub use tenants::Tenant;
pub use tokens::{REVOKED_MAX, TOKENS_MAX};

/// The newest version of [`State`], [`Command`] and the control plane's messages that this build supports.
///
/// A cluster runs in the newest version that all of its members have recorded, [`State::version`], so [`State::apply`] never reads
/// this constant. Version 7 has changed the encoding of the state.
pub const VERSION: u16 = 7;
/// The oldest version that this build still reads. Logs and snapshots contain entries in old versions long after all
/// nodes read a newer one, so a build reads every version before its own.
pub const VERSION_MIN: u16 = 1;

/// What the cluster has agreed on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
// The traits are implemented in `stored.rs`.
#[serde(remote = "Self")]
pub struct State {
    /// `None` before the cluster is founded.
    pub cluster: Option<Cluster>,
    pub nodes: BTreeMap<NodeNumber, Member>,
    pub devices: BTreeMap<DeviceNumber, Device>,
    /// Indexed by shard number.
    pub shards: Vec<Shard>,
    pub settings: Settings,
    /// The serial numbers of used join tokens, with their expiry in seconds since the Unix epoch.
    pub used_tokens: BTreeMap<Vec<u8>, u64>,
    /// Likewise for revoked certificates.
    revoked: BTreeMap<Vec<u8>, u64>,
    /// Likewise for the certificates that each member has or had in its data directory.
    node_certificates: BTreeMap<NodeNumber, BTreeMap<Vec<u8>, u64>>,
    /// By serial number.
    access_tokens: BTreeMap<String, TokenRecord>,
    tenants: BTreeMap<u8, Tenant>,
    removed_tenants: BTreeMap<u8, tenants::Tombstone>,
    /// The most copies that all devices with shards have had at once, or 0 before that is known: see `copies.rs`.
    copies_reached: u32,
    backups: backups::Backups,
    losses: BTreeSet<AcceptedLoss>,
    program: program::StoredProgram,
    /// By id.
    consumers: BTreeMap<u64, Consumer>,
    consumers_version: u64,
    /// How often each node was declared dead. Nodes that never were are omitted.
    given_up: BTreeMap<NodeNumber, u64>,
    last_node: NodeNumber,
    next_device: DeviceNumber,
}

/// The identity of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// Random, and generated once.
    pub id: [u8; 16],
    /// A human-readable name.
    pub name: String,
}

impl State {
    /// Applies a command, or returns why it is refused and changes nothing.
    pub fn apply(&mut self, command: Command) -> Result<Outcome, Refused> {
        self.check_version(&command)?;
        let outcome = self.execute(replay::present_form(command))?;
        self.update_copies_reached();
        Ok(outcome)
    }

    fn execute(&mut self, command: Command) -> Result<Outcome, Refused> {
        match command {
            Command::Found { cluster, shards } => self.found(cluster, shards),
            Command::Admit(admission) => self.admit(admission),
            Command::Drain { node, draining } => {
                self.nodes.get_mut(&node).ok_or(Refused::NoSuchNode(node))?.draining = draining;
                Ok(Outcome::Done)
            }
            Command::Remove { node } => self.remove(node),
            Command::Move { shards, from, to, runs, at_s } => {
                for (device, run) in [(from, runs.0), (to, runs.1)] {
                    let node = self.devices.get(&device).ok_or(Refused::NoSuchDevice(device))?.node;
                    if self.nodes[&node].incarnation != run {
                        return Err(Refused::StartedAgain(node));
                    }
                }
                self.move_shards(&shards, from, to, at_s)
            }
            Command::Set { name, value } => self.set(&name, &value),
            Command::Replicate { device, replicas } => self.replicate(device, replicas),
            Command::InSync { device, term, changes, node, in_sync } => {
                self.in_sync(device, (term, changes), node, in_sync)
            }
            Command::GiveUp { node, times, devices } => self.give_up(node, times, &devices, false),
            Command::Ended { node, run, times, devices } => {
                self.is_last_start(node, run)?;
                self.give_up(node, times, &devices, false)
            }
            Command::Lose { node, run, times, devices } => {
                self.is_last_start(node, run)?;
                self.give_up(node, times, &devices, true)
            }
            Command::UseToken { serial, expires_s, now_s } => self.use_token(serial, expires_s, now_s),
            Command::Retire { device, term } => self.retire(device, term),
            Command::Restore(state) => self.restore(*state),
            Command::Revoke { serial, expires_s, now_s } => self.revoke(&serial, expires_s, now_s),
            Command::SetTenant { name, quota } => self.set_tenant(&name, quota),
            Command::RemoveTenant { number } => self.remove_tenant(number, 0),
            Command::RemoveTenantAt { number, now_us } => self.remove_tenant(number, now_us),
            Command::RecordCertificates { node, certificates, now_s } => {
                self.record_certificates(node, certificates, now_s)
            }
            Command::LimitTenant { number, actors } => self.limit_tenant(number, actors),
            Command::ClaimBackup { node, now_us } => Ok(self.claim_backup(node, now_us)),
            Command::ReleaseBackup { node, good_us } => Ok(self.release_backup(node, good_us)),
            Command::RecordTokens { records, now_s } => Ok(self.record_tokens(records, now_s)),
            Command::RunProgram { node, run, revision } => {
                self.nodes.get(&node).ok_or(Refused::NoSuchNode(node))?;
                self.is_last_start(node, run)?;
                if self.deployed_revision().is_none() {
                    self.run_program(node, *revision);
                }
                Ok(Outcome::Done)
            }
            Command::Consumer(change) => self.change_consumer(change),
            Command::AcceptLoss(loss) => Ok(self.accept_loss(loss)),
            Command::Activate(activation) => self.activate(*activation),
            Command::Retract(retraction) => Ok(self.retract(*retraction)),
            Command::Switch { node, run, revision, step } => {
                self.is_last_start(node, run)?;
                if self.deployed_revision() == Some(revision) {
                    self.advance_switch(node, step);
                }
                Ok(Outcome::Done)
            }
        }
    }

    fn found(&mut self, cluster: Cluster, shards: u32) -> Result<Outcome, Refused> {
        match &self.cluster {
            Some(founded) if founded.id != cluster.id => Err(Refused::Founded(founded.name.clone())),
            Some(_) => Ok(Outcome::Done),
            None => {
                self.cluster = Some(cluster);
                self.shards = vec![Shard::default(); shards as usize];
                Ok(Outcome::Done)
            }
        }
    }
}

#[cfg(test)]
mod tests;
