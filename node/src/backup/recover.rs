//! Recovers a cluster from its remaining data directories, after the permanent loss of its quorum.
//!
//! The result is a new cluster with the old one's agreed state, and with an id that [fences](membership::fence) the old
//! nodes. The first data directory becomes its first node. All devices start there from replicas, as after a failover,
//! so the best replica of each is first copied into that node's store. The last step replaces the Raft log. Until then
//! the directory still belongs to the old cluster, and the command can be repeated.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use ringhold_cluster::state::{Cluster, NodeNumber, id_text};
use ringhold_storage::blocks::Reopening;
use ringhold_storage::checkpoints::replica_name;
use ringhold_storage::folder::write_durably;
use ringhold_storage::raft_log::RaftLog;
use ringhold_wire::network::Network;
use ringhold_wire::succession;

use super::remains::{Error, LeftNode, Remains, terms};
use ringhold_node::membership;

/// A cluster that continues from the remains of another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// A new UUID.
    pub cluster: String,
    /// The number of its first node.
    pub node: NodeNumber,
    pub data_dir: PathBuf,
    /// Whether the directory contains the key of the cluster's authority, which lets other nodes join.
    pub has_authority: bool,
}

impl Remains {
    /// Turns the first directory into the first node of a new cluster. Calls `progress` with the bytes copied.
    ///
    /// # Errors
    /// The directory still belongs to the old cluster.
    pub fn recover(self, network: &dyn Network, progress: &mut dyn FnMut(u64)) -> Result<Recovered, Error> {
        let first = &self.nodes[0];
        let mut before = 0;
        for device in &self.devices {
            let Some(copy) = &device.copy else { continue };
            let (place, name) = &copy.at;
            if (*place, name) != (0, &replica_name(device.number)) {
                let mut last = 0;
                first.store.copy_from(device.number, &self.nodes[*place].store, name, &mut |done| {
                    last = done;
                    progress(before + done);
                })?;
                before += last;
            }
        }
        let has_authority = self.take_authority()?;
        let id = succession::successor(&self.newest_id(), network);
        let cluster = Cluster { id, name: self.cluster().0.into() };
        let mut state = self.state.clone().for_recovered_cluster(cluster, &terms(&self.devices));
        state.begin_with_program(self.program.clone());
        let next = first.folder.begin_next_control()?;
        {
            let log = RaftLog::open(Arc::new(Reopening::open(&next)?), &next)?;
            membership::restore(&log, &state)?;
            // These devices now start from their replicas, so the node's next start deletes the checkpoints under their
            // old names.
            membership::keep_devices(&log, &first.member.devices)?;
            membership::fence::record_old_nodes(&log, self.addresses(), network.wall_us())?;
        }
        first.folder.replace_control()?;
        let data_dir = first.folder.path().to_path_buf();
        Ok(Recovered { cluster: id_text(&id), node: state.next_node(), data_dir, has_authority })
    }

    /// Copies the key of the cluster's authority from another directory if the first one lacks it. Returns whether the
    /// key is available.
    fn take_authority(&self) -> Result<bool, Error> {
        let file = |node: &LeftNode, name: &str| fs::read(node.folder.tls_path().join(name)).ok();
        let (first, authority) = (&self.nodes[0], file(&self.nodes[0], "ca.pem"));
        if file(first, "ca.key").is_some() {
            return Ok(true);
        }
        let same = self.nodes.iter().filter(|node| authority.is_some() && file(node, "ca.pem") == authority);
        match same.filter_map(|node| file(node, "ca.key")).next() {
            Some(key) => Ok(write_durably(&first.folder.tls_path().join("ca.key"), &key).map(|()| true)?),
            None => Ok(false),
        }
    }
}
