//! Founds a cluster again from what is left of it, once its majority is lost for good.
//!
//! It is a new cluster whose id [fences](membership::fence) the nodes of the old one, with everything else that the old one had agreed
//! on. Its first node is the one whose data folder this is. All devices start there, as after a failover, from copies in its store of
//! checkpoints: what other folders or the node's own devices have is copied there first. Until the new cluster's log takes the place of
//! the old one's, as the last step, the folder is that of the old cluster's node, and the command can be run again.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;

use ringhold_cluster::state::{Cluster, NodeNumber, id_text};
use ringhold_storage::blocks::Reopening;
use ringhold_storage::checkpoints::replica_name;
use ringhold_storage::folder::write_durably;
use ringhold_storage::raft_log::RaftLog;
use ringhold_wire::lineage;
use ringhold_wire::network::Network;

use super::remains::{Error, LeftNode, Remains, terms};
use crate::membership;

/// A cluster that goes on from what was left of another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// A new UUID.
    pub cluster: String,
    /// The number of its first node.
    pub node: NodeNumber,
    pub data_dir: PathBuf,
    /// Whether the folder has the key of the cluster's authority, which lets other nodes join.
    pub has_authority: bool,
}

impl Remains {
    /// Makes the first folder that of the first node of a new cluster, which starts from all of this when the node is started. Calls `progress` with
    /// the bytes copied.
    ///
    /// # Errors
    /// The folder is still that of the old cluster's node.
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
        let id = lineage::successor(&self.newest_id(), network);
        let cluster = Cluster { id, name: self.cluster().0.into() };
        let state = self.state.clone().for_recovered_cluster(cluster, &terms(&self.devices));
        let next = first.folder.next_control_path();
        match fs::remove_dir_all(&next) {
            Err(source) if source.kind() != ErrorKind::NotFound => {
                return Err(ringhold_storage::folder::Error::Io { doing: "remove", path: next, source }.into());
            }
            _ => {}
        }
        {
            let log = RaftLog::open(Arc::new(Reopening::open(&next)?), &next)?;
            membership::restore(&log, &state)?;
            // What is stored under these names belongs to devices that start from copies of it: the node's next start deletes it.
            membership::keep_devices(&log, &first.member.devices)?;
            membership::fence::record_old_nodes(&log, self.addresses(), network.wall_us())?;
        }
        first.folder.replace_control()?;
        let data_dir = first.folder.path().to_path_buf();
        Ok(Recovered { cluster: id_text(&id), node: state.next_node(), data_dir, has_authority })
    }

    /// Takes the key of the cluster's authority from another folder if the first one lacks it. Returns whether it has it then.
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
