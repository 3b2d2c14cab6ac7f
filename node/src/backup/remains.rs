//! Finds the remains of a cluster in the data directories of some of its nodes.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringhold_actor::id::ActorId;
use ringhold_actor::outbox::shard_of;
use ringhold_actor::registry::Registry;
use ringhold_cluster::control;
use ringhold_cluster::control::offline::LastKnown;
use ringhold_cluster::state::{Device, DeviceNumber, NewRevision, NodeNumber, State, id_text};
use ringhold_kernels::checkpoint::Record;
use ringhold_storage::blocks::{self, Reopening};
use ringhold_storage::checkpoints::{self, Checkpoints, replica_name};
use ringhold_storage::folder::{self, DataFolder};
use ringhold_storage::raft_log::{self, RaftLog};
use ringhold_wire::network::{Network, RealNetwork};
use ringhold_wire::succession::{self, ClusterId};

use crate::config::DEVICES_MAX;
use ringhold_node::device::switch::Carried;
use ringhold_node::membership::chain::adopted;
use ringhold_node::membership::fence::{self, Reached, Successor};
use ringhold_node::membership::{self, LastView, StoppedMember, stopped_member};

/// Why a cluster is not recovered. Nothing has changed, or the same command can be run again.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Folder(#[from] folder::Error),
    #[error(transparent)]
    Blocks(#[from] blocks::Error),
    #[error(transparent)]
    Checkpoints(#[from] checkpoints::Error),
    #[error(transparent)]
    Log(#[from] raft_log::Error),
    #[error(transparent)]
    Cluster(#[from] membership::Error),
    #[error("{} is not a data directory: name the directory of a surviving node (`--data-dir`)", .0.display())]
    NoFolder(PathBuf),
    #[error("cannot recover from {}: its node has never received the cluster's state. Use the data directory of \
             another node", .0.display())]
    KnowsNothing(PathBuf),
    #[error("cannot recover from {}: its Raft log is damaged, and it has no intact file MEMBER. Use the data directory of another node. If \
             there is none, restore a backup, or run `ringhold storage export` and import the file into a new directory", .0.display())]
    NoView(PathBuf),
    #[error("{} belongs to cluster `{name}` ({id}), and {} to another: name only directories of one cluster", path.display(), first.display())]
    OtherCluster { path: PathBuf, name: String, id: String, first: PathBuf },
    #[error("{} is the first node's of cluster `{name}` and has not been started yet: start it (`ringhold node start`)", path.display())]
    NotStarted { path: PathBuf, name: String },
    #[error(
        "cannot recover cluster `{name}`: it still has a quorum, because {nodes} can agree without the others. Start \
         {nodes}, and the cluster continues. Then `ringhold node remove NODE --lose-shards` removes a permanently \
         lost node, and resets the shards that have no replica left"
    )]
    HasMajority { name: String, nodes: String },
    #[error(
        "cannot recover cluster `{name}`: its quorum is reachable, with running nodes at {addresses}. Start the stopped nodes \
         (`ringhold node start`), and the cluster continues. If the running nodes are beyond repair, stop them first"
    )]
    QuorumReachable { name: String, addresses: String },
    #[error(
        "cannot recover cluster `{name}`: it was already recovered as cluster {id}, which is running at {address}. Join that \
         cluster with an empty data directory"
    )]
    AlreadyRecovered { name: String, id: String, address: String },
    #[error("the cluster has {0} devices, and a node runs at most {DEVICES_MAX} with its own")]
    TooManyDevices(usize),
    #[error("cannot read the shards that have moved to device {0}: this build does not know their format")]
    Adoption(DeviceNumber),
}

impl From<ringhold_kernels::checkpoint::Error> for Error {
    fn from(error: ringhold_kernels::checkpoint::Error) -> Error {
        checkpoints::Error::Piece(error.to_string()).into()
    }
}

/// A node whose data directory has survived.
pub(super) struct LeftNode {
    pub folder: DataFolder,
    pub store: Checkpoints,
    pub member: StoppedMember,
    /// False if the Raft log is lost, so that `member` is the node's last view.
    pub has_log: bool,
    /// Set if the node is fenced.
    pub successor: Option<Successor>,
}

/// The surviving state of a cluster.
pub struct Remains {
    /// The first node continues in the recovered cluster.
    pub(super) nodes: Vec<LeftNode>,
    /// The newest agreed state that any of the nodes knows.
    pub state: State,
    voters: BTreeSet<u64>,
    /// By number.
    pub devices: Vec<LeftDevice>,
    /// The source file whose types the replicas were verified with.
    pub(super) program: Option<NewRevision>,
}

/// The opened directories of a cluster that has lost its quorum, before their replicas are read.
pub(crate) struct Survivors {
    nodes: Vec<LeftNode>,
    /// The newest that any of the nodes knows.
    known: LastKnown,
}

/// A device of the cluster, and its best surviving replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeftDevice {
    pub number: DeviceNumber,
    pub name: String,
    /// The name of the node that ran it.
    pub node: String,
    pub shards: u32,
    /// `None` if nothing is left: its actors begin without a state.
    pub copy: Option<LeftCopy>,
    /// The newest term that any replica has seen.
    pub(super) term: u64,
}

/// One node's replica of a device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeftCopy {
    /// The place of the node, and the name there.
    pub(super) at: (usize, String),
    /// The newest whole checkpoint, and when that was made, in microseconds since the Unix epoch; `None` if the device never had one.
    pub checkpoint: Option<(u64, u64)>,
    /// Whether the replica contains every commit, as far as the surviving nodes know.
    pub complete: bool,
    /// The loss from recovering this replica, if a newer checkpoint is damaged.
    pub damage: Option<String>,
    /// Actors in the device's shards.
    pub actors: u64,
    term: u64,
}

impl LeftCopy {
    /// Ranks replicas, the best highest. An in-sync replica contains every commit, and a later term continues from the
    /// earlier ones.
    fn rank(&self) -> (bool, u64, Option<u64>, Option<u64>) {
        let (epoch, at_us) = self.checkpoint.unzip();
        (self.complete, self.term, at_us, epoch)
    }
}

impl Survivors {
    /// Opens these directories, of which the first is to continue. `kept` is how many restore points the stores keep.
    pub(crate) fn open(folders: &[PathBuf], kept: usize) -> Result<Survivors, Error> {
        let nodes = folders.iter().map(|path| open(path, kept)).collect::<Result<Vec<_>, _>>()?;
        let newest = nodes.iter().max_by_key(|node| node.member.known.last).expect("there is at least one folder");
        // A view has no term, but contains only committed entries.
        let index = |node: &LeftNode| node.member.known.last.map(|(_, index)| index);
        let views = nodes.iter().filter(|node| !node.has_log && index(node) > index(newest));
        let known = views.max_by_key(|node| index(node)).unwrap_or(newest).member.known.clone();
        check_quorum_is_lost(&nodes, &known.voters)?;
        Ok(Survivors { nodes, known })
    }

    pub(crate) fn state(&self) -> &State {
        &self.known.state
    }

    /// Verifies every byte that the recovery would use. Calls `progress` with the bytes read.
    pub(crate) fn examine(self, registry: &Registry, progress: &mut dyn FnMut(u64)) -> Result<Remains, Error> {
        let Survivors { nodes, known } = self;
        let state = known.state;
        if state.devices.len() >= DEVICES_MAX {
            return Err(Error::TooManyDevices(state.devices.len()));
        }
        let counts = state.shard_counts();
        let (mut devices, mut done) = (Vec::new(), 0);
        for (number, device) in &state.devices {
            let mut copies = Vec::new();
            for (place, node) in nodes.iter().enumerate() {
                copies.extend(node.copy(place, *number, device, &state, registry, &mut |bytes| {
                    done += bytes;
                    progress(done);
                })?);
            }
            let term = copies.iter().map(|copy| copy.term).max().unwrap_or(0);
            let node = state.nodes.get(&device.node).map_or_else(|| device.node.to_string(), |node| node.name.clone());
            let (name, shards) = (device.about.name.clone(), counts[number]);
            devices.push(LeftDevice { number: *number, name, node, shards, copy: best(copies), term });
        }
        let program = NewRevision::of(registry, "cluster recover".into(), RealNetwork.wall_us());
        Ok(Remains { nodes, state, voters: known.voters, devices, program })
    }
}

impl Remains {
    /// Returns the addresses at which nodes of this cluster, or of a cluster that has replaced it, may be running.
    pub fn addresses(&self) -> BTreeSet<String> {
        let members = self.state.nodes.values().map(|member| member.address.clone());
        members.chain(self.successors().map(|successor| successor.address.clone())).collect()
    }

    /// Checks that the cluster is still lost, given the nodes that are running at its [addresses](Remains::addresses).
    ///
    /// # Errors
    /// The running nodes have a quorum, alone or together with the stopped ones, or belong to a recovered cluster.
    pub fn check_running(&self, running: &[Reached]) -> Result<(), Error> {
        let (name, id) = (self.cluster().0.to_string(), self.id());
        if let Some(node) = running.iter().find(|node| succession::replaces(&node.cluster, &id)) {
            return Err(Error::AlreadyRecovered { name, id: id_text(&node.cluster), address: node.address.clone() });
        }
        let running: Vec<&Reached> = running.iter().filter(|node| node.cluster == id).collect();
        let stopped = self.nodes.iter().filter(|node| node.can_vote()).map(|node| node.member.number);
        let available: BTreeSet<u64> = running.iter().map(|node| node.number).chain(stopped).map(u64::from).collect();
        let votes = available.intersection(&self.voters).count();
        if 2 * votes > self.voters.len() || running.iter().any(|node| node.has_quorum) {
            let addresses: BTreeSet<&str> = running.iter().map(|node| node.address.as_str()).collect();
            return Err(Error::QuorumReachable { name, addresses: Vec::from_iter(addresses).join(", ") });
        }
        Ok(())
    }

    /// Returns the id of the newest cluster that the recovered one replaces: this cluster, or one that has fenced its nodes.
    pub(super) fn newest_id(&self) -> ClusterId {
        let newer = |a, b| if succession::replaces(&b, &a) { b } else { a };
        self.successors().map(|successor| successor.cluster).fold(self.id(), newer)
    }

    /// Returns the clusters that have fenced these nodes.
    pub fn successors(&self) -> impl Iterator<Item = &Successor> {
        self.nodes.iter().filter_map(|node| node.successor.as_ref())
    }

    fn id(&self) -> ClusterId {
        self.state.cluster.as_ref().expect("it was checked when the folders were read").id
    }

    /// The name and the id of the cluster.
    pub fn cluster(&self) -> (&str, String) {
        let cluster = self.state.cluster.as_ref().expect("it was checked when the folders were read");
        (&cluster.name, id_text(&cluster.id))
    }

    /// Returns the directories whose Raft log is lost, so that their node's last view is used instead.
    pub fn without_log(&self) -> impl Iterator<Item = &Path> {
        self.nodes.iter().filter(|node| !node.has_log).map(|node| node.folder.path())
    }

    /// The nodes of which nothing is used: they must not start again.
    pub fn lost_nodes(&self) -> Vec<&str> {
        let left: HashSet<NodeNumber> = self.nodes.iter().map(|node| node.member.number).collect();
        self.state
            .nodes
            .iter()
            .filter(|(number, _)| !left.contains(number))
            .map(|(_, node)| node.name.as_str())
            .collect()
    }
}

/// Returns the best replica. A tie goes to the first, because the continuing node already stores it.
fn best(copies: Vec<LeftCopy>) -> Option<LeftCopy> {
    copies.into_iter().rev().max_by_key(LeftCopy::rank)
}

fn open(path: &Path, kept: usize) -> Result<LeftNode, Error> {
    if !DataFolder::exists(path) {
        return Err(Error::NoFolder(path.into()));
    }
    let folder = DataFolder::open(path, || unreachable!("the folder is there, and has its id"))?;
    let (member, successor, has_log) = match (read_log(&folder), LastView::of(&folder)) {
        (Ok((Some(member), successor)), _) => (member, successor, true),
        (Ok((None, _)), None) => return Err(Error::KnowsNothing(path.into())),
        (Err(why), _) if !matches!(&why, Error::Log(why) if why.is_damage()) => return Err(why),
        (_, view) => (view.ok_or_else(|| Error::NoView(path.into()))?.into_member(), None, false),
    };
    let blocks = Arc::new(Reopening::open_from_disk(&folder.checkpoints_path())?);
    let store = Checkpoints::open(blocks, checkpoints::Options { kept })?;
    Ok(LeftNode { folder, store, member, has_log, successor })
}

/// Reads the cluster's state from a Raft log, if it has one, and the cluster that has fenced the node. The log is closed
/// afterwards, so that another can take its place.
fn read_log(folder: &DataFolder) -> Result<(Option<StoppedMember>, Option<Successor>), Error> {
    let control = folder.control_path();
    let log = RaftLog::open(Arc::new(Reopening::open_from_disk(&control).map_err(raft_log::Error::from)?), &control)?;
    let member = match stopped_member(&log) {
        Err(membership::Error::Log(why)) => return Err(why.into()),
        Err(membership::Error::Control(control::Error::Log(why))) => {
            return Err(why
                .downcast::<raft_log::Error>()
                .map_or_else(|why| membership::Error::from(control::Error::Log(why)).into(), Error::Log));
        }
        member => member?,
    };
    Ok((member.filter(|member| member.known.state.cluster.is_some()), fence::successor(&log)?))
}

/// Refuses to recover a cluster that still has a quorum.
fn check_quorum_is_lost(nodes: &[LeftNode], voters: &BTreeSet<u64>) -> Result<(), Error> {
    let cluster =
        |node: &LeftNode| node.member.known.state.cluster.clone().expect("it was checked when the folder was read");
    let first = cluster(&nodes[0]);
    for node in nodes {
        let (path, cluster) = (node.folder.path().to_path_buf(), cluster(node));
        if cluster.id != first.id {
            let (name, id) = (cluster.name, id_text(&cluster.id));
            return Err(Error::OtherCluster { path, name, id, first: nodes[0].folder.path().into() });
        }
        if node.member.known.last.is_none() {
            return Err(Error::NotStarted { path, name: cluster.name });
        }
    }
    let vote = nodes.iter().filter(|node| node.can_vote() && voters.contains(&node.member.number.into()));
    let vote: Vec<String> = vote.map(LeftNode::name).collect();
    match 2 * vote.len() > voters.len() {
        true => Err(Error::HasMajority { name: first.name, nodes: vote.join(" and ") }),
        false => Ok(()),
    }
}

impl LeftNode {
    /// A fenced node never starts again, and one without its log can only rejoin a quorum.
    fn can_vote(&self) -> bool {
        self.has_log && self.successor.is_none()
    }

    fn name(&self) -> String {
        let (number, state) = (self.member.number, &self.member.known.state);
        state
            .nodes
            .get(&number)
            .map_or_else(|| format!("node {number}"), |node| format!("node {number} (`{}`)", node.name))
    }

    /// Returns this node's replica of a device, if any.
    fn copy(
        &self,
        place: usize,
        number: DeviceNumber,
        device: &Device,
        state: &State,
        registry: &Registry,
        progress: &mut dyn FnMut(u64),
    ) -> Result<Option<LeftCopy>, Error> {
        let own = self.member.devices.iter().find(|(_, kept)| *kept == number).map(|(name, _)| name.clone());
        let (name, term) = match own {
            Some(name) => (name, self.member.known.state.devices.get(&number).map_or(0, |device| device.term)),
            None => (replica_name(number), self.store.copy_term(&replica_name(number))?),
        };
        if term == 0 && self.store.newest(&name).is_none() {
            return Ok(None);
        }
        let found = self.store.latest(&name)?;
        let (damage, checkpoint) = (found.cost(), found.checkpoint.map(|found| (found.epoch, found.at_us)));
        let was_in_sync = device.node == self.member.number || device.in_sync.contains(&self.member.number);
        let complete = was_in_sync && damage.is_none();
        let actors = self.actors(&name, number, checkpoint.map(|(epoch, _)| epoch), state, registry, progress)?;
        Ok(Some(LeftCopy { at: (place, name), checkpoint, complete, damage, actors, term }))
    }

    /// Counts the actors in this checkpoint and in the shards that the device has adopted since.
    fn actors(
        &self,
        name: &str,
        number: DeviceNumber,
        epoch: Option<u64>,
        state: &State,
        registry: &Registry,
        progress: &mut dyn FnMut(u64),
    ) -> Result<u64, Error> {
        let (mut actors, mut has_adopted) = (HashSet::<ActorId>::new(), 0);
        let mut count = |record: &Record<'_>| match record {
            _ if record.is_dispatcher_state() => {}
            Record::Actor { id, .. } if state.owner_of(shard_of(id.key)) == Some(number) => drop(actors.insert(*id)),
            _ => {}
        };
        if let Some(epoch) = epoch {
            self.store.check_types(name, epoch, registry)?;
            has_adopted = adopted(&self.store.about(&self.store.chain(name, epoch)?[0])?);
            self.store.visit(name, epoch, |_, record, bytes| {
                progress(bytes.len() as u64);
                count(&record);
                Ok::<_, Error>(())
            })?;
        }
        for (_, bytes) in self.store.adoptions_after(name, has_adopted)? {
            let carried = Carried(bytes);
            carried.head().ok_or(Error::Adoption(number))?;
            carried.each(|record, _| {
                count(record);
                Ok::<_, Error>(())
            })?;
        }
        Ok(actors.len() as u64)
    }
}

/// Returns the newest term of each device that any replica has seen.
pub(super) fn terms(devices: &[LeftDevice]) -> BTreeMap<DeviceNumber, u64> {
    devices.iter().map(|device| (device.number, device.term)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_copy_has_everything_or_is_of_the_latest_term_or_the_newest() {
        let copy = |place, complete, term, at_us| LeftCopy {
            at: (place, String::new()),
            checkpoint: Some((at_us / 10, at_us)),
            complete,
            damage: None,
            actors: 0,
            term,
        };
        let best = |copies: &[LeftCopy]| best(copies.to_vec()).map(|copy| copy.at.0);
        assert_eq!(best(&[]), None);
        assert_eq!(best(&[copy(0, false, 2, 900), copy(1, true, 2, 800)]), Some(1), "it was in sync");
        assert_eq!(best(&[copy(0, false, 1, 900), copy(1, false, 2, 800)]), Some(1), "the device had moved on");
        assert_eq!(best(&[copy(0, false, 2, 800), copy(1, false, 2, 900)]), Some(1));
        assert_eq!(best(&[copy(0, true, 2, 900), copy(1, true, 2, 900)]), Some(0), "nothing has to be copied");
        let never = LeftCopy { checkpoint: None, ..copy(1, false, 2, 0) };
        assert_eq!(best(&[never, copy(0, false, 2, 5)]), Some(0));
    }
}
