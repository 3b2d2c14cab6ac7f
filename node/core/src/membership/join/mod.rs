//! Founds a cluster, joins one, or rejoins the one that the node belongs to.

mod ask;
mod copies;
mod left_out;
mod record;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::control::{self, Control};
use ringhold_cluster::peers::{CallError, PeerRefused};
use ringhold_cluster::state::{self, Admission, Command, DeviceNumber, Member, Outcome, Refused, State, id_text};
use ringhold_storage::raft_log;
use ringhold_wire::wire::program::RevisionSource;
use tokio::time::{Instant, sleep};

use super::calls::PeerCalls;
use super::protocol::{Message, NotJoined};
use super::{Cluster, MembershipRecord, Options};
use crate::runtime::signal::WaitsFor;
pub use copies::record_store_damage;
pub use left_out::{LeftOut, has_run};
pub use record::{StoppedMember, found, restore, stopped_member};
pub(super) use record::{begins_with, devices_lost, had_devices, has_joined_with_source, keep};
use record::{found_as, record};
pub use record::{has_stored_devices, is_member, keep_devices};

/// How long a node keeps trying to join. The nodes that it contacts may still be starting.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for one attempt with one node.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(250);
/// The timeout for another process to report that it has this node's id.
const PRESENT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node waits for the log before it asks whether it is still a member.
const LOG_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node waits before it first logs the reason for the wait, and the interval between repeats.
const SAY_AFTER: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(5);
/// The advice for a node that cannot find the other members.
const MOVED: &str = ". If they have other addresses now, name one of them in `node.join`, and start this node again";

/// Why a node cannot found, join or rejoin its cluster.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Log(#[from] raft_log::Error),
    #[error(transparent)]
    Control(#[from] control::Error),
    #[error(
        "cannot read the cluster record in the data directory ({0}): restore the directory from a backup, or join \
         with an empty one"
    )]
    Record(String),
    #[error("cannot read the replicas of other nodes' devices: {0}")]
    Replicator(#[from] ringhold_storage::checkpoints::Error),
    #[error("the cluster does not admit this node: {0}")]
    Refused(#[from] Refused),
    #[error("node {address} does not admit this one: {why}")]
    NotJoined { address: String, why: NotJoined },
    #[error(transparent)]
    Stranger(CallError),
    #[error("node {address} refuses this one: {why}")]
    Unwanted { address: String, why: PeerRefused },
    #[error("no cluster could be joined in {} s: {}", JOIN_TIMEOUT.as_secs(), each(.0))]
    Unreachable(Vec<(String, String)>),
    #[error(
        "the data directory already belongs to cluster `{name}`, which this node founded and which has no other \
         member: to keep using it, leave `node.join` out until another node has joined it; to join another cluster, \
         start with an empty data directory (`--data-dir`)"
    )]
    FoundedOwn { name: String },
    #[error("the data directory already belongs to cluster `{name}` ({id}): use an empty one for another cluster")]
    MembershipRecord { name: String, id: String },
    #[error("node {number} was removed from cluster `{name}`: to join again, start it with an empty data directory")]
    Removed { number: u32, name: String },
    #[error(
        "the configuration lacks device `{name}`, which is still needed, though it owns no shards: {why}. Start the node with the devices as \
         they were, let it run for a moment, and leave the device out then"
    )]
    StillNeeded { name: String, why: String },
    #[error(
        "another process is already running as this node (id {id}), at {address}: stop it. If the data directory was \
         copied, only one of the two may be used: start the other with an empty one"
    )]
    Duplicate { id: String, address: String },
}

fn each(attempts: &[(String, String)]) -> String {
    attempts.iter().map(|(address, why)| format!("{address}: {why}")).collect::<Vec<_>>().join("; ")
}

/// Implements [`Cluster::start`]. Returns the numbers of the node's devices, in their order.
pub(super) async fn start(cluster: &Cluster, port: u16, waits_for: &WaitsFor) -> Result<Vec<DeviceNumber>, Error> {
    let options = &cluster.options;
    cluster.load_store_damage()?;
    let joining = Joining::new(cluster, port, waits_for);
    let belongs = match record(&options.log)? {
        Some(belongs) => belongs,
        None if options.join.is_empty() => found_as(&options.log, &options.node.cluster, &*options.network)?,
        None => joining.join().await?,
    };
    if belongs.cluster_name != options.node.cluster {
        let (name, configured) = (&belongs.cluster_name, &options.node.cluster);
        tracing::warn!(
            "the node belongs to cluster `{name}`, and its configuration says `{configured}` (node.cluster): the \
             cluster keeps its name, and other nodes must use that name to join"
        );
    }
    waits_for.set("it waits for a quorum of the cluster's nodes");
    start_control(cluster, &belongs).await?;
    let coming = async {
        if belongs.founder {
            joining.begin(&belongs).await?;
        }
        let devices = joining.come_back(&belongs).await?;
        joining.keep_former_copies(&cluster.state()).await;
        joining.give_up_lost_copies().await?;
        Ok::<_, Error>(devices)
    };
    let devices = tokio::select! {
        biased;
        why = cluster.control().stopped() => return Err(control::Error::Stopped(why).into()),
        devices = coming => devices?,
    };
    if !options.join.is_empty()
        && belongs.founder
        && cluster.state().nodes.len() == 1
        && !cluster.state().was_removed(2)
    {
        return Err(Error::FoundedOwn { name: belongs.cluster_name });
    }
    waits_for.set("");
    Ok(devices)
}

/// Starts the control plane of a member without asking for its admission.
pub(super) async fn start_unadmitted(cluster: &Cluster) -> Result<(), Error> {
    let belongs = record(&cluster.options.log)?.ok_or(Refused::NotFounded)?;
    cluster.load_store_damage()?;
    start_control(cluster, &belongs).await
}

async fn start_control(cluster: &Cluster, belongs: &MembershipRecord) -> Result<(), Error> {
    let options = &cluster.options;
    cluster.known.lock().belongs = Some(belongs.clone());
    let control = Control::start(control::Options {
        number: belongs.number.into(),
        log: options.log.clone(),
        disk: options.jobs.clone(),
        calls: Arc::new(PeerCalls(cluster.peers.clone())),
        network: options.network.clone(),
        timing: control::Timing::of_lease(options.lease),
    })
    .await?;
    control.advertise(&cluster.address());
    control.look_at(options.join.clone());
    // This cannot fail, because a node starts only once.
    let _ = cluster.control.set(control);
    Ok(())
}

/// Implements [`Cluster::ask_for_program`].
pub(super) async fn ask_for_program(cluster: &Cluster, waits_for: &WaitsFor) -> Result<Option<RevisionSource>, Error> {
    // The port only serves to rename a node whose admission is refused.
    Joining::new(cluster, 0, waits_for).program().await
}

/// A node that is founding, joining or rejoining a cluster.
struct Joining<'a> {
    cluster: &'a Cluster,
    options: &'a Options,
    port: u16,
    waits_for: &'a WaitsFor,
    /// When the node next logs the reason for its wait.
    said: Mutex<Option<Instant>>,
    /// When a member last agreed to send the Raft log to this node.
    asked: Mutex<Option<Instant>>,
}

impl<'a> Joining<'a> {
    fn new(cluster: &'a Cluster, port: u16, waits_for: &'a WaitsFor) -> Joining<'a> {
        Joining { cluster, options: &cluster.options, port, waits_for, said: Mutex::default(), asked: Mutex::default() }
    }

    /// Initializes the founder's log, unless that was done before.
    async fn begin(&self, belongs: &MembershipRecord) -> Result<(), Error> {
        let control = self.cluster.control();
        if control.state().cluster.is_some() {
            return Ok(());
        }
        // An interrupted start may have got this far.
        if control.members().voters.is_empty() {
            control.initialize(&self.cluster.address()).await?;
        }
        let cluster = state::Cluster { id: belongs.cluster, name: belongs.cluster_name.clone() };
        let found = match begins_with(&self.options.log)? {
            Some(state) => Command::from(state),
            None => Command::Found { cluster, shards: self.options.shards },
        };
        self.propose(found, "for its own log").await.map(|_| ())
    }

    /// Updates the cluster's record of the node, and returns the numbers of the node's devices.
    async fn come_back(&self, belongs: &MembershipRecord) -> Result<Vec<DeviceNumber>, Error> {
        self.refuse_to_be_two().await?;
        let known = |state: &State| {
            let (number, member) = state.by_id(&self.options.id)?;
            let devices: Vec<_> = self
                .options
                .devices
                .iter()
                .map(|about| {
                    state.devices_of(number).find(|(_, device)| device.about == *about).map(|(device, _)| device)
                })
                .collect::<Option<_>>()?;
            (member.incarnation == self.cluster.incarnation).then_some(devices)
        };
        let since = Instant::now();
        let control = self.cluster.control();
        loop {
            let seen = control.changes();
            let state = control.state();
            if let Some(devices) = known(&state) {
                let given_up = state.times_given_up(belongs.number);
                self.cluster.known.lock().given_up = given_up;
                if let Some(differ) = state.other_grades(&state.nodes[&belongs.number]) {
                    tracing::warn!("until it is the same on all nodes, {differ}");
                }
                return Ok(devices);
            }
            let is_known = state.by_id(&self.options.id).is_some();
            let mut waits = "for the cluster's log".to_owned();
            // A node that has just joined is already in the cluster's log, and only has to wait for that entry.
            if let Some(answers) = control.rejoining() {
                waits = format!("for the leader to accept its new Raft log. The other nodes answer: {answers}{MOVED}");
            } else if is_known || belongs.founder {
                self.compare_copies().await?;
                self.let_devices_go().await?;
                self.admit(belongs).await?;
            } else if since.elapsed() > LOG_TIMEOUT {
                self.refuse_where_refused(&state).await?;
                if control.members().addresses.is_empty() {
                    waits = self.ask_for_log(belongs).await?;
                }
            }
            self.say(&waits);
            let _ = tokio::time::timeout(PAUSE, control.changed(seen)).await;
        }
    }

    /// Reads the current agreed state of the cluster.
    async fn read(&self) -> Result<Arc<State>, Error> {
        loop {
            match self.cluster.control().read(ATTEMPT_TIMEOUT).await {
                Ok(state) => return Ok(state),
                Err(why @ control::Error::Stopped(_)) => return Err(why.into()),
                Err(why) => {
                    self.refuse_where_refused(&self.cluster.state()).await?;
                    self.say(&format!("for the agreed state of its cluster: {why}{MOVED}"));
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns an error if the node was removed, or replaced by another process. Such a node is not sent the Raft log,
    /// so it calls the members to find out. Ignores the answer of a foreign node that now has a member's address.
    async fn refuse_where_refused(&self, state: &State) -> Result<(), Error> {
        let others = state.nodes.values().filter(|member| member.id != self.options.id).map(|member| &member.address);
        // A node that has just started knows the other members only from the Raft log. The agreed state arrives once
        // there is a leader.
        let members = self.cluster.control().members().addresses;
        let own = self.cluster.number();
        let voters = members.iter().filter(|(number, _)| **number != u64::from(own)).map(|(_, address)| address);
        let others: BTreeSet<&String> = others.chain(voters).collect();
        let (mut answered, mut unwanted) = (false, None);
        for address in others.into_iter().chain(&self.options.join) {
            let (address, refused) = match self.cluster.call(address, &Message::Present, PRESENT_TIMEOUT).await {
                Err(CallError::Refused { address, refused }) => (address, refused),
                asked => {
                    answered |= asked.is_ok();
                    continue;
                }
            };
            let belongs = self.cluster.known.lock().belongs.clone();
            match (refused, belongs) {
                (PeerRefused::Removed { number, .. }, Some(belongs)) if number == belongs.number => {
                    return Err(Error::Removed { number, name: belongs.cluster_name });
                }
                (why @ (PeerRefused::SameIdentity { .. } | PeerRefused::Service(_)), _) => {
                    return Err(Error::Unwanted { address, why });
                }
                (why @ (PeerRefused::Version { .. } | PeerRefused::Certificate | PeerRefused::Hello(_)), _) => {
                    unwanted.get_or_insert(Error::Unwanted { address, why });
                }
                _ => {}
            }
        }
        // A node that cannot complete the handshake may belong to any cluster, so its refusal counts only if no node
        // answered.
        unwanted.filter(|_| !answered).map_or(Ok(()), Err)
    }

    async fn admit(&self, belongs: &MembershipRecord) -> Result<(), Error> {
        if let Some(taken) = self.cluster.address_taken(&self.cluster.state(), &self.member()).await {
            return Err(taken.into());
        }
        loop {
            let admission = Admission {
                cluster: belongs.cluster,
                number: Some(belongs.number),
                member: self.member(),
                devices: self.options.devices.clone(),
                fresh: self.options.fresh,
            };
            match self.propose(Command::Admit(admission), "for the cluster to admit it again").await {
                Ok(Outcome::Admitted { .. } | Outcome::Done) => return Ok(()),
                Err(Error::Refused(Refused::NameTaken { .. })) if self.takes_another_name() => {}
                Err(Error::Refused(Refused::Removed(number))) => {
                    return Err(Error::Removed { number, name: belongs.cluster_name.clone() });
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Retries a proposal until it is decided. Without a quorum, the node waits.
    async fn propose(&self, command: Command, what_for: &str) -> Result<Outcome, Error> {
        loop {
            match self.cluster.control().propose(command.clone(), ATTEMPT_TIMEOUT).await {
                Ok(applied) => return Ok(applied?),
                Err(why @ (control::Error::Stopped(_) | control::Error::TooLarge { .. })) => return Err(why.into()),
                Err(why) => {
                    // A removed node's proposals are never answered, so check for a removal.
                    self.refuse_where_refused(&self.cluster.state()).await?;
                    self.say(&format!("{what_for}: {why}{MOVED}"));
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns an error if another process runs as this node, as happens with a copied data directory.
    async fn refuse_to_be_two(&self) -> Result<(), Error> {
        let state = self.cluster.state();
        // No other process can listen at this node's own address.
        let own = self.cluster.address();
        let Some((_, member)) = state.by_id(&self.options.id).filter(|(_, m)| m.address != own) else { return Ok(()) };
        let there = self.cluster.call(&member.address, &Message::Present, PRESENT_TIMEOUT).await;
        match there {
            Err(CallError::Refused { refused: PeerRefused::SameIdentity { .. }, .. }) => {
                Err(Error::Duplicate { id: id_text(&self.options.id), address: member.address.clone() })
            }
            _ => Ok(()),
        }
    }

    fn member(&self) -> Member {
        let (name, address) = {
            let known = self.cluster.known.lock();
            (known.name.clone(), known.address.clone())
        };
        Member {
            id: self.options.id,
            incarnation: self.cluster.incarnation,
            name,
            address,
            zone: self.options.zone.clone(),
            release: self.options.node.version.clone(),
            versions: (state::VERSION_MIN, state::VERSION),
            types: self.options.types.clone(),
            draining: false,
            lease_ms: self.options.lease.as_millis() as u32,
            committed: self.options.committed.clone(),
        }
    }

    /// Appends the port to the node's name after a name conflict, unless the user chose the name. The default name is
    /// the host name, which other nodes on the same host share. Returns whether the name changed.
    fn takes_another_name(&self) -> bool {
        let port = self.port;
        let other = format!("{}-{port}", self.options.node.name);
        let mut known = self.cluster.known.lock();
        let takes = !self.options.named && known.name != other;
        if takes {
            known.name = other;
        }
        takes
    }

    /// Reports the reason for a wait: to clients immediately, and to the log periodically.
    fn say(&self, what: &str) {
        self.waits_for.set(format!("it waits {what}"));
        let mut said = self.said.lock();
        let next = *said.get_or_insert_with(|| Instant::now() + SAY_AFTER);
        if Instant::now() >= next {
            *said = Some(Instant::now() + LOG_INTERVAL);
            tracing::warn!("the node waits {what}");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ringhold_storage::blocks::InMemory;
    use ringhold_storage::raft_log::RaftLog;

    use super::*;
    use crate::membership::{StoredProgram, stored_program};

    #[test]
    fn what_a_node_has_of_a_device_is_lost_once_another_has_its_number() {
        let log = RaftLog::open(Arc::new(InMemory::default()), Path::new("a disk")).unwrap();
        let device = |name: &str, number| (name.to_string(), number);
        assert!(devices_lost(&log, &[device("a", 0)]).unwrap().is_empty(), "it is new");
        keep_devices(&log, &[device("a", 0), device("b", 1)]).unwrap();
        assert!(devices_lost(&log, &[device("a", 0), device("b", 1), device("c", 2)]).unwrap().is_empty());
        assert_eq!(devices_lost(&log, &[device("a", 3), device("b", 1)]).unwrap(), ["a"]);
        keep_devices(&log, &[device("a", 3), device("b", 1)]).unwrap();
        assert!(devices_lost(&log, &[device("a", 3), device("b", 1)]).unwrap().is_empty());
    }

    #[test]
    fn a_node_that_has_joined_with_a_source_and_has_no_state_yet_fetches_the_program_again() {
        let log = RaftLog::open(Arc::new(InMemory::default()), Path::new("a disk")).unwrap();
        assert!(matches!(stored_program(&log, None), Ok(StoredProgram::NewNode)));
        keep(&log, &MembershipRecord { cluster: [7; 16], cluster_name: "test".into(), number: 2, founder: false })
            .unwrap();
        assert!(matches!(stored_program(&log, None), Ok(StoredProgram::Known(None))));
        record::keep_joined_with_source(&log).unwrap();
        assert!(matches!(stored_program(&log, None), Ok(StoredProgram::NotReceived)));
    }
}
