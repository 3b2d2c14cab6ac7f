//! The commands that change the state, and their results.

use std::collections::BTreeMap;
use std::ops::Range;

use ringhold_wire::wire::admin::TokenRecord;
use serde::{Deserialize, Serialize};

use super::{
    AboutDevice, AcceptedLoss, Activation, Cluster, ConsumerChange, DeviceNumber, Member, NewRevision, NodeNumber,
    Quota, Retraction, State, SwitchStep,
};

/// A change of the state. The Raft log stores the position of each variant, and the encodings of its fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Founds the cluster. This is always the first command.
    Found { cluster: Cluster, shards: u32 },
    /// Admits a node, for the first time or after a restart.
    Admit(Admission),
    /// Starts or stops draining a node. A draining node is to be emptied, and is assigned no new work.
    Drain { node: NodeNumber, draining: bool },
    /// Removes a node that owns nothing from the members, and revokes its certificates.
    Remove { node: NodeNumber },
    /// Transfers shards from one device to another at `at_s` (seconds since the Unix epoch). `runs` contains the
    /// incarnations of the two nodes when the migration began. The command is refused if either node has restarted
    /// since, because the new incarnation knows nothing of the migration.
    Move { shards: Vec<Range<u32>>, from: DeviceNumber, to: DeviceNumber, runs: (u64, u64), at_s: u32 },
    /// Changes a setting.
    Set { name: String, value: String },
    /// Sets the nodes that replicate a device's checkpoints, in addition to the device's own node. A replica that is no
    /// longer listed is no longer in sync.
    Replicate { device: DeviceNumber, replicas: Vec<NodeNumber> },
    /// Marks a replica as in sync or out of sync. Proposed by the node that runs the device in this term, based on the
    /// state in which the device's change counter was `changes`. A replica is marked as in sync only once it has caught
    /// up completely, and must confirm every commit from then on.
    InSync { device: DeviceNumber, term: u64, changes: u64, node: NodeNumber, in_sync: bool },
    /// Declares a node dead, and fails over its devices, after it has been silent for so long that its lease has
    /// expired. `devices` maps each device to its new node. `times` is how often the node had been declared dead
    /// before.
    GiveUp { node: NodeNumber, times: u64, devices: BTreeMap<DeviceNumber, NodeNumber> },
    /// Consumes a join token. `now_s` is in seconds since the Unix epoch, by the clock of the node to which the token
    /// was presented.
    UseToken { serial: Vec<u8>, expires_s: u64, now_s: u64 },
    /// Removes a stand-in (a device that failed over from another node) that no longer owns any shards. Proposed by the
    /// node that runs it in this term.
    Retire { device: DeviceNumber, term: u64 },
    /// Founds a cluster from the state of another, instead of `Found`: see [`State::for_new_cluster`].
    Restore(Box<State>),
    /// Like `GiveUp`, for a node that has shut down gracefully: incarnation `run` holds no lease and will request none.
    /// Refused if the node has restarted since. Also used after any other kind of exit, if the next incarnation finds
    /// its disk empty.
    Ended { node: NodeNumber, run: u64, times: u64, devices: BTreeMap<DeviceNumber, NodeNumber> },
    /// Like `GiveUp`, for a node that an operator has declared permanently lost. Its devices restart from the data on
    /// other nodes, which may be incomplete or missing. Refused if the node has restarted since, in which case it keeps
    /// its devices.
    Lose { node: NodeNumber, run: u64, times: u64, devices: BTreeMap<DeviceNumber, NodeNumber> },
    /// Revokes the certificate with this serial number, without leading zeros. `now_s`: as in `UseToken`.
    Revoke { serial: Vec<u8>, expires_s: u64, now_s: u64 },
    /// Adds a tenant, or changes its quota.
    SetTenant { name: String, quota: Quota },
    /// `RemoveTenantAt` without a time, as versions up to 6 wrote it.
    RemoveTenant { number: u8 },
    /// Sets how many actors a tenant may have. Unlike `SetTenant`, it cannot add a tenant that has just been removed.
    LimitTenant { number: u8, actors: Option<u64> },
    /// Claims the next scheduled backup, or renews the claim. Has no effect while another node's claim is valid at
    /// `now_us` (microseconds since the Unix epoch).
    ClaimBackup { node: NodeNumber, now_us: u64 },
    /// Releases a node's claim. `good_us` is the start time of its backup, if the backup was completed.
    ReleaseBackup { node: NodeNumber, good_us: Option<u64> },
    /// Records issued access tokens, and forgets expired ones. `now_s`: as in `UseToken`.
    RecordTokens { records: Vec<TokenRecord>, now_s: u64 },
    /// Records the source file of incarnation `run` of a node, as a new revision of the program unless it is known.
    RunProgram { node: NodeNumber, run: u64, revision: Box<NewRevision> },
    /// Makes a new revision the one of all nodes, which then switch to it.
    Activate(Box<Activation>),
    /// Records that incarnation `run` of a node has reached a step of its switch to this revision.
    Switch { node: NodeNumber, run: u64, revision: u32, step: SwitchStep },
    /// Opens, completes or deletes a consumer of events.
    Consumer(ConsumerChange),
    /// Records that an operator has accepted a loss.
    AcceptLoss(AcceptedLoss),
    /// Makes the nodes of a switch start the previous text again.
    Retract(Box<Retraction>),
    /// Removes a tenant, and ends the certificates that were issued for it before `now_us`. Refused unless its quota is 0 actors.
    RemoveTenantAt { number: u8, now_us: u64 },
    /// Records the serial numbers and expiries of the certificates in a member's data directory. `now_s`: as in `UseToken`.
    RecordCertificates { node: NodeNumber, certificates: BTreeMap<Vec<u8>, u64>, now_s: u64 },
}

/// A node's request for admission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    /// The cluster that the node wants to join.
    pub cluster: [u8; 16],
    /// The node's number, if it has been a member before.
    pub number: Option<NodeNumber>,
    pub member: Member,
    pub devices: Vec<AboutDevice>,
    /// The node's devices have no stored state, so its shards may be redistributed among them.
    pub fresh: bool,
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Done,
    /// The node's number, and its devices' numbers in the order in which it listed them.
    Admitted {
        node: NodeNumber,
        devices: Vec<DeviceNumber>,
    },
}
