//! A node's last view of its cluster, which it keeps outside its Raft log, and its return after the loss of that log.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ringhold_cluster::control::offline::LastKnown;
use ringhold_cluster::control::rejoin;
use ringhold_cluster::jobs::on;
use ringhold_cluster::state::{DeviceNumber, Member, State};
use ringhold_storage::blocks::Reopening;
use ringhold_storage::checkpoints::Checkpoints;
use ringhold_storage::folder::{DataFolder, Membership};
use ringhold_storage::raft_log::{self, RaftLog};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{Cluster, Error, MembershipRecord, StoppedMember, join, protocol};

/// The Raft log's record that a view has been stored, so that its absence is damage.
const HAS_VIEW: &str = "has-view";
/// The shortest time between two writes, and the pause after one that has failed.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The facts that a node stores in [`Membership`] whenever the agreed state changes.
pub struct LastView {
    facts: Facts,
    state: State,
}

#[derive(Serialize, Deserialize)]
struct Facts {
    belongs: MembershipRecord,
    /// The names and numbers of the devices whose state the node stores.
    devices: Vec<(String, DeviceNumber)>,
    voters: BTreeSet<u64>,
    /// The index of the last entry that the state includes.
    index: u64,
    /// The output of [`State::to_bytes`], which has its own version.
    #[serde(with = "serde_bytes")]
    state: Vec<u8>,
}

impl LastView {
    /// Returns the view in a data directory, unless it is missing or damaged.
    pub fn of(folder: &DataFolder) -> Option<LastView> {
        LastView::decode(folder.membership()?)
    }

    /// Like [`LastView::of`], for a directory that a running node may be using.
    pub fn at(data_dir: &Path) -> Option<LastView> {
        LastView::decode(&Membership::read(data_dir).ok()??)
    }

    fn decode(membership: &Membership) -> Option<LastView> {
        let facts: Facts = protocol::decode(membership.view()).ok()?;
        Some(LastView { state: State::from_bytes(&facts.state).ok()?, facts })
    }

    /// Returns whether the node of this log has ever stored a view.
    ///
    /// # Errors
    /// If the log cannot be read.
    pub fn was_stored(log: &RaftLog) -> Result<bool, raft_log::Error> {
        Ok(log.record(HAS_VIEW)?.is_some())
    }

    /// Returns the addresses of the other members.
    pub fn peers(&self) -> Vec<String> {
        let others = self.state.nodes.iter().filter(|(number, _)| **number != self.facts.belongs.number);
        others.map(|(_, member)| member.address.clone()).collect()
    }

    /// Returns whether the other voters are a quorum, which a node needs to rejoin.
    pub fn can_rejoin(&self) -> bool {
        let Facts { voters, belongs, .. } = &self.facts;
        2 * voters.iter().filter(|voter| **voter != u64::from(belongs.number)).count() > voters.len()
    }

    /// Replaces the node's Raft log by an empty one, with which the node [rejoins](rejoin) at its next start.
    ///
    /// # Errors
    /// If the disk fails. The call can be repeated.
    pub fn prepare_rejoin(&self, folder: &DataFolder) -> Result<(), Error> {
        let failed = |why| {
            raft_log::Error::from(ringhold_storage::blocks::Error::Io {
                doing: "replace",
                path: folder.control_path(),
                source: std::io::Error::other(why),
            })
        };
        let next = folder.begin_next_control().map_err(failed)?;
        let log = RaftLog::open(Arc::new(Reopening::open(&next).map_err(raft_log::Error::from)?), &next)?;
        rejoin::prepare(&log, &self.peers())?;
        join::keep_devices(&log, &self.facts.devices)?;
        join::keep(&log, &MembershipRecord { founder: false, ..self.facts.belongs.clone() })?;
        drop(log);
        Ok(folder.replace_control().map_err(failed)?)
    }

    /// Returns the view in the form in which a Raft log gives it. The term of its last entry is unknown, and given as 0.
    pub fn into_member(self) -> StoppedMember {
        let Facts { belongs, devices, voters, index, .. } = self.facts;
        StoppedMember {
            number: belongs.number,
            known: LastKnown { state: self.state, last: Some((0, index)), voters },
            devices,
        }
    }
}

/// Returns the devices that a stopped node is to run besides its configured ones: those of a backup that it has yet to start from, or
/// those that had failed over to it when it last ran. Also returns the node as it was then.
///
/// # Errors
/// If the log cannot be read.
pub(crate) fn adopted_devices(
    log: &RaftLog,
    folder: Option<&DataFolder>,
) -> Result<(Vec<DeviceNumber>, Option<Member>), Error> {
    let Some(folder) = folder else { return Ok((Vec::new(), None)) };
    let Some(LastView { facts, mut state }) = LastView::of(folder) else {
        let restored = join::begins_with(log)?.filter(|_| !folder.has_membership_file());
        return Ok((restored.into_iter().flat_map(|state| state.devices.into_keys()).collect(), None));
    };
    let number = facts.belongs.number;
    Ok((state.adopted_by(number).into_keys().collect(), state.nodes.remove(&number)))
}

/// Checks a data directory whose Raft log names no cluster.
///
/// # Errors
/// If its other files show that the node has been a member.
pub fn refuse_lost_log(folder: &DataFolder, store: Option<&Checkpoints>) -> Result<(), raft_log::Error> {
    if !folder.has_membership_file() && !store.is_some_and(Checkpoints::has_served_a_cluster) {
        return Ok(());
    }
    let what = "it is missing or empty, although the node has been a member of a cluster".into();
    Err(raft_log::Error::Damaged { place: folder.control_path(), what })
}

impl Cluster {
    /// Stores the node's view. Returns whether there is nothing left to store.
    pub(crate) async fn store_view(&self) -> bool {
        let Some(data_dir) = self.options.data_dir.clone() else { return true };
        let _storing = self.storing_view.lock().await;
        let ((index, state), voters) = (self.control().state_at(), self.control().members().voters);
        let belongs = self.known.lock().belongs.clone().expect("the cluster was started");
        let (log, id) = (self.options.log.clone(), self.options.id);
        let write = move || -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
            let (devices, state) = (join::had_devices(&log)?, state.to_bytes()?);
            let view = protocol::encode(&Facts { belongs, devices, voters, index: index.unwrap_or(0), state })?;
            Membership::write(&data_dir, id, &view)?;
            if !LastView::was_stored(&log)? {
                log.set_record(HAS_VIEW, &[])?;
            }
            Ok(())
        };
        let written = on(&*self.options.jobs, write).await;
        written.inspect_err(|why| tracing::warn!("cannot store the node's view of its cluster: {why}")).is_ok()
    }

    /// Stores the node's view whenever the agreed state or the voters change. Never returns.
    pub(crate) async fn keep_view(self: Arc<Cluster>) {
        let mut stored = None;
        loop {
            let seen = self.changes();
            let now = Some((self.control().state_at().0, self.control().members().voters));
            if stored == now {
                self.changed(seen).await;
            } else if self.store_view().await {
                stored = now;
                sleep(WRITE_INTERVAL).await;
            } else {
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}
