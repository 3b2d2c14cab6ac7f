//! The membership records beside the Raft log, and preparing a data directory for a cluster's first node.

use ringhold_cluster::control;
use ringhold_cluster::control::offline::{LastKnown, last_known};
use ringhold_cluster::state::{DeviceNumber, NodeNumber, State, id_text};
use ringhold_storage::raft_log::{self, RaftLog};
use ringhold_wire::network::Network;

use super::super::MembershipRecord;
use super::super::protocol;
use super::Error;

/// The log's record of the cluster that the node belongs to.
const RECORD: &str = "member";
/// The log's record of the address of the node that admitted this one.
const JOINED_THROUGH: &str = "joined-through";
/// The log's record that the node had a source file when it joined.
const JOINED_WITH_SOURCE: &str = "joined-with-source";
/// The log's record of the numbers of the node's devices, by name.
const DEVICES: &str = "devices";
/// The log's record of a restored cluster's initial state: the number of pieces, as a `u32`. Absent if the cluster
/// starts empty. Each piece is a separate record, named with this prefix and its index.
const BEGINS_WITH: &str = "begins-with";

/// Returns the names of the devices whose stored state now belongs to another node. This happens when this node was
/// declared dead, so that the local device with the same name has a new number.
pub fn devices_lost(log: &RaftLog, devices: &[(String, DeviceNumber)]) -> Result<Vec<String>, Error> {
    let before = had_devices(log)?;
    let other = |(name, number): &(String, DeviceNumber)| before.iter().any(|(had, was)| had == name && was != number);
    Ok(devices.iter().filter(|device| other(device)).map(|(name, _)| name.clone()).collect())
}

/// Returns the names and numbers of the devices to which the state stored here belonged at the last start.
pub fn had_devices(log: &RaftLog) -> Result<Vec<(String, DeviceNumber)>, Error> {
    let Some(bytes) = log.record(DEVICES)? else { return Ok(Vec::new()) };
    protocol::decode(&bytes).map_err(Error::Record)
}

/// Returns whether the node's checkpoint store has been the home of any device, or was filled by a restore.
///
/// # Errors
/// The log cannot be read.
pub fn has_stored_devices(log: &RaftLog) -> Result<bool, Error> {
    Ok(!had_devices(log)?.is_empty() || log.record(BEGINS_WITH)?.is_some())
}

/// Returns whether the node belongs to a cluster.
///
/// # Errors
/// The log cannot be read.
pub fn is_member(log: &RaftLog) -> Result<bool, Error> {
    Ok(record(log)?.is_some())
}

/// Records that the state stored here belongs to the devices with these numbers.
pub fn keep_devices(log: &RaftLog, devices: &[(String, DeviceNumber)]) -> Result<(), Error> {
    let bytes = protocol::encode(&devices).map_err(Error::Record)?;
    Ok(log.set_record(DEVICES, &bytes)?)
}

/// A stopped node's last knowledge of its cluster.
pub struct StoppedMember {
    pub number: NodeNumber,
    pub known: LastKnown,
    /// The names and numbers of the devices whose state the node stores.
    pub devices: Vec<(String, DeviceNumber)>,
}

/// Reads the cluster membership from a stopped node's log. Returns `None` if the node belongs to no cluster.
///
/// # Errors
/// The log cannot be read.
pub fn stopped_member(log: &RaftLog) -> Result<Option<StoppedMember>, Error> {
    let Some(belongs) = record(log)? else { return Ok(None) };
    let mut known = last_known(log).map_err(control::Error::Log)?;
    if known.state.cluster.is_none()
        && let Some(state) = begins_with(log)?
    {
        known.state = state;
    }
    Ok(Some(StoppedMember { number: belongs.number, known, devices: had_devices(log)? }))
}

/// Reads which cluster the node belongs to.
pub(super) fn record(log: &RaftLog) -> Result<Option<MembershipRecord>, Error> {
    let Some(bytes) = log.record(RECORD)? else { return Ok(None) };
    protocol::decode(&bytes).map(Some).map_err(Error::Record)
}

pub fn keep(log: &RaftLog, belongs: &MembershipRecord) -> Result<(), Error> {
    let bytes = protocol::encode(belongs).map_err(Error::Record)?;
    Ok(log.set_record(RECORD, &bytes)?)
}

/// Returns the address of the node that admitted this one, if it was recorded.
pub(super) fn joined_through(log: &RaftLog) -> Result<Option<String>, Error> {
    let bytes = log.record(JOINED_THROUGH)?;
    Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
}

pub(super) fn keep_joined_through(log: &RaftLog, address: &str) -> Result<(), Error> {
    Ok(log.set_record(JOINED_THROUGH, address.as_bytes())?)
}

/// Returns whether the node had a source file when it joined.
pub fn has_joined_with_source(log: &RaftLog) -> Result<bool, Error> {
    Ok(log.record(JOINED_WITH_SOURCE)?.is_some())
}

pub(super) fn keep_joined_with_source(log: &RaftLog) -> Result<(), Error> {
    Ok(log.set_record(JOINED_WITH_SOURCE, &[])?)
}

/// Makes a node the founder of a new cluster.
pub(super) fn found_as(log: &RaftLog, cluster_name: &str, network: &dyn Network) -> Result<MembershipRecord, Error> {
    let mut cluster = [0; 16];
    network.random(&mut cluster);
    let belongs = MembershipRecord { cluster, cluster_name: cluster_name.into(), number: 1, founder: true };
    keep(log, &belongs)?;
    Ok(belongs)
}

/// Makes the stopped node with this log the founder of a new cluster. Returns the cluster's id.
///
/// # Errors
/// The node already belongs to a cluster.
pub fn found(log: &RaftLog, cluster_name: &str, network: &dyn Network) -> Result<String, Error> {
    match record(log)? {
        Some(belongs) => Err(Error::MembershipRecord { name: belongs.cluster_name, id: id_text(&belongs.cluster) }),
        None => Ok(id_text(&found_as(log, cluster_name, network)?.cluster)),
    }
}

/// Makes the stopped node with this log the founder of a cluster that starts with `state`: see
/// [`State::for_new_cluster`].
///
/// # Errors
/// The node already belongs to a cluster.
pub fn restore(log: &RaftLog, state: &State) -> Result<(), Error> {
    if let Some(belongs) = record(log)? {
        return Err(Error::MembershipRecord { name: belongs.cluster_name, id: id_text(&belongs.cluster) });
    }
    let cluster = state.cluster.as_ref().expect("a restored cluster has a name");
    let bytes = protocol::encode(state).map_err(Error::Record)?;
    let pieces = bytes.chunks(raft_log::RECORD_BYTES_MAX);
    let count = pieces.len() as u32;
    for (number, piece) in pieces.enumerate() {
        log.set_record(&format!("{BEGINS_WITH}/{number}"), piece)?;
    }
    log.set_record(BEGINS_WITH, &count.to_le_bytes())?;
    // Write this record last: without it, the node belongs to no cluster.
    let (id, name) = (cluster.id, cluster.name.clone());
    keep(log, &MembershipRecord { cluster: id, cluster_name: name, number: state.next_node(), founder: true })
}

/// Returns the initial state of a founder's cluster, or `None` if the cluster starts empty.
pub fn begins_with(log: &RaftLog) -> Result<Option<State>, Error> {
    let Some(count) = log.record(BEGINS_WITH)? else { return Ok(None) };
    let missing = || Error::Record("a part of the restored cluster state is missing".into());
    let count = u32::from_le_bytes(count.try_into().map_err(|_| missing())?);
    let mut bytes = Vec::new();
    for number in 0..count {
        bytes.extend(log.record(&format!("{BEGINS_WITH}/{number}"))?.ok_or_else(missing)?);
    }
    protocol::decode(&bytes).map(Some).map_err(Error::Record)
}
