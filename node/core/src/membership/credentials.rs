//! Makes sure that a removed machine keeps no credential: the cluster knows which certificates to revoke, and the node erases the
//! authority's key.
//!
//! This covers only the directory `tls` in the data directory. The certificates of `[tls]` are the user's, and may be shared.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use ringhold_cluster::state::{Command, NodeNumber, State};
use ringhold_wire::network::joined;
use ringhold_wire::tls::{self, Authority, Role};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::Cluster;
use super::protocol::Message;

/// The interval between checks for certificates that have replaced the recorded ones.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const RECORD_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a removal waits for the node, which may be dead.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

impl Cluster {
    /// Never returns.
    pub(crate) async fn keep_certificates_recorded(self: Arc<Cluster>) {
        loop {
            sleep(POLL_INTERVAL).await;
            self.record_certificates().await;
        }
    }

    /// Tries once to record the node's certificates that the cluster does not know yet.
    pub(crate) async fn record_certificates(&self) {
        if !self.options.owns_certificates {
            return;
        }
        let files = Role::ALL.map(|role| self.options.identity.files.ca.with_file_name(format!("{role}.pem")));
        let read = move || files.iter().filter_map(|file| tls::serial_of(file).ok()).collect();
        let mut certificates: BTreeMap<Vec<u8>, u64> = joined(spawn_blocking(read)).await;
        let (state, node) = (self.state(), self.number());
        certificates.retain(|serial, _| !state.has_certificate(node, serial));
        if certificates.is_empty() {
            return;
        }
        let record = Command::RecordCertificates { node, certificates, now_s: self.now_s().into() };
        if let Err(why) = self.control().propose(record, RECORD_TIMEOUT).await {
            tracing::debug!("cannot record the node's certificates yet: {why}");
        }
    }

    /// Lets a member [prepare](Cluster::prepare_to_leave) for its removal, if it answers.
    pub(crate) async fn announce_removal(&self, state: &State, leaving: NodeNumber) {
        if leaving == self.number() {
            let _ = timeout(LEAVE_TIMEOUT, self.prepare_to_leave()).await;
        } else {
            let _ = self.call_member(state, leaving, &Message::PrepareToLeave, LEAVE_TIMEOUT).await;
        }
    }

    pub(super) async fn prepare_to_leave(&self) {
        self.record_certificates().await;
        if !self.options.owns_certificates || Authority::of(&self.options.identity).is_err() {
            return;
        }
        // A draining holder may be leaving at the same time.
        if self.holders().await.has_it.iter().all(|holder| holder.draining) {
            return;
        }
        match self.erase_key() {
            Ok(()) => tracing::info!("erased the authority's key: the node is being removed, and another has the key"),
            Err(why) => tracing::warn!("cannot erase the authority's key of this node, which is being removed: {why}"),
        }
    }

    fn erase_key(&self) -> io::Result<()> {
        let key = self.options.identity.files.ca.with_extension("key");
        // The other holder may use the same directory.
        if key.parent().is_some_and(|directory| directory.is_symlink()) || key.is_symlink() {
            return Err(io::Error::other(format!("{} is reached through a link", key.display())));
        }
        fs::remove_file(key)
    }
}
