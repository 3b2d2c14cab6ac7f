//! The commands that change the state, and their results.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::{AboutDevice, Cluster, DeviceNumber, Member, NodeNumber, Quota, State};

/// A change of the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Founds the cluster: the first command of all.
    Found { cluster: Cluster, shards: u32 },
    /// Admits a node, for the first time or after a restart.
    Admit(Admission),
    /// Drains a node, or ends that: while it is draining, it is to own nothing more.
    Drain { node: NodeNumber, draining: bool },
    /// Removes a node that owns nothing from the members.
    Remove { node: NodeNumber },
    /// Transfers shards from one device to another at `at_s` (seconds since the Unix epoch). `runs`: the incarnations of the two
    /// nodes when the migration began. The command is refused if either has restarted since, because it knows nothing of the
    /// migration.
    Move { shards: Vec<Range<u32>>, from: DeviceNumber, to: DeviceNumber, runs: (u64, u64), at_s: u32 },
    /// Sets a setting.
    Set { name: String, value: String },
    /// Sets the nodes that replicate a device's checkpoints, beside its own. A node that is not among them is no longer in sync.
    Replicate { device: DeviceNumber, replicas: Vec<NodeNumber> },
    /// Marks a replica of a device as in sync or not. The node that runs the device in this term proposes it, based on the state
    /// after `changes` changes. A replica is marked as in sync only once it has everything; from then on it must confirm each
    /// commit.
    InSync { device: DeviceNumber, term: u64, changes: u64, node: NodeNumber, in_sync: bool },
    /// Fails over the devices of a node that was silent for so long that its lease has expired. `devices`: the node on which each
    /// device restarts. `times`: how often the node had been given up before.
    GiveUp { node: NodeNumber, times: u64, devices: BTreeMap<DeviceNumber, NodeNumber> },
    /// Uses up a join token. `now_s`: seconds since the Unix epoch, by the clock of the node to which the token was presented.
    UseToken { serial: Vec<u8>, expires_s: u64, now_s: u64 },
    /// Removes a device that failed over from another node and no longer owns anything. The node that runs it in this term
    /// proposes it.
    Retire { device: DeviceNumber, term: u64 },
    /// Founds a cluster from the state of another, in place of `Found`: see [`State::for_new_cluster`].
    Restore(Box<State>),
    /// As `GiveUp`, for a node that has shut down in good order: this incarnation of it holds no lease and asks for none. Refused
    /// if the node has restarted since. Also used for one that ended otherwise, if its next start finds its disk empty.
    Ended { node: NodeNumber, run: u64, times: u64, devices: BTreeMap<DeviceNumber, NodeNumber> },
    /// As `GiveUp`, for a node that an operator has declared lost for good: its devices restart from whatever other nodes have of
    /// them, which may be incomplete or nothing. Refused if the node has restarted since: then it is not lost, and keeps them.
    Lose { node: NodeNumber, run: u64, times: u64, devices: BTreeMap<DeviceNumber, NodeNumber> },
    /// Revokes the certificate with this serial number, without leading zeros. `now_s`: as in `UseToken`.
    Revoke { serial: Vec<u8>, expires_s: u64, now_s: u64 },
    /// Adds a tenant, or gives it another quota.
    SetTenant { name: String, quota: Quota },
    /// Removes a tenant. Refused unless its quota is 0 actors.
    RemoveTenant { number: u8 },
    /// Sets how many actors a tenant may have. Unlike `SetTenant`, it cannot add a tenant that has just been removed.
    LimitTenant { number: u8, actors: Option<u64> },
    /// Claims the next scheduled backup, or renews the claim. Has no effect while another node's claim is valid at `now_us`
    /// (microseconds since the Unix epoch).
    ClaimBackup { node: NodeNumber, now_us: u64 },
    /// Ends a node's claim. `good_us`: when its backup began, if that is complete.
    ReleaseBackup { node: NodeNumber, good_us: Option<u64> },
}

/// A request of a node to be admitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    /// The cluster that the node wants to join.
    pub cluster: [u8; 16],
    /// Its number, if it has been a member before.
    pub number: Option<NodeNumber>,
    pub member: Member,
    pub devices: Vec<AboutDevice>,
    /// Its devices have kept nothing from before, so its shards may be redistributed among them.
    pub fresh: bool,
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Done,
    /// The node's number, and those of its devices in the order in which it listed them.
    Admitted {
        node: NodeNumber,
        devices: Vec<DeviceNumber>,
    },
}
