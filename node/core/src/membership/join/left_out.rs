//! Devices that were removed from the node's configuration.

use std::collections::BTreeSet;
use std::time::Duration;

use ringhold_cluster::state::{DeviceNumber, NodeNumber, Refused, State};
use ringhold_storage::raft_log::RaftLog;
use tokio::time::{Instant, sleep};

use super::super::protocol::{Message, MigrationRequest, MigrationResponse, Reply};
use super::record::had_devices;
use super::{Error, Joining, PAUSE};

/// The timeout for another node to report how many messages it retains for a device.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for other nodes to release the messages that they retain for a removed device.
const FINISH_TIMEOUT: Duration = Duration::from_secs(10);

/// A device that has checkpoints on this node, but is no longer configured.
pub struct LeftOut {
    pub name: String,
    /// The devices that may not have received all messages from this device.
    pub sends_to: BTreeSet<DeviceNumber>,
}

/// Returns whether the node has run a device with this name in its cluster. If not, the device's checkpoints came from
/// elsewhere, and no other device has their state.
pub fn has_run(log: &RaftLog, name: &str) -> Result<bool, Error> {
    Ok(had_devices(log)?.iter().any(|(had, _)| had == name))
}

impl Joining<'_> {
    /// Checks that nothing is lost by dropping the devices that are no longer configured. This must happen before the
    /// node is admitted, because the cluster then forgets them.
    pub(super) async fn let_devices_go(&self) -> Result<(), Error> {
        if self.options.left_out.is_empty() {
            return Ok(());
        }
        let state = self.read().await?;
        let Some((own, _)) = state.by_id(&self.options.id) else { return Ok(()) };
        for LeftOut { name, sends_to } in &self.options.left_out {
            let found = state.devices_of(own).find(|(_, device)| !device.adopted && device.about.name == *name);
            // A device that is not found has failed over to another node.
            let Some((number, _)) = found else { continue };
            let shards = state.shards_of(number).count() as u32;
            if shards > 0 {
                return Err(Refused::DeviceGone { name: name.clone(), shards }.into());
            }
            let needed = |why: &str| Error::StillNeeded { name: name.clone(), why: why.into() };
            if sends_to.iter().any(|to| state.devices.contains_key(to)) {
                return Err(needed("it has sent messages that other devices may not have received yet"));
            }
            if self.options.sends_to.contains(&number) {
                return Err(needed("other devices of the node have sent it messages that it has not acknowledged yet"));
            }
            let until = Instant::now() + FINISH_TIMEOUT;
            while let Err(why) = self.is_owed_nothing(&state, own, number).await {
                if Instant::now() >= until {
                    return Err(needed(&why));
                }
                self.say(&format!("to continue without its device `{name}`: {why}"));
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    /// Checks that no other node retains a message for the local `device`.
    async fn is_owed_nothing(&self, state: &State, own: NodeNumber, device: DeviceNumber) -> Result<(), String> {
        let version = self.cluster.control().state_at().0.unwrap_or(0);
        let others = state.nodes.keys().copied().filter(|node| *node != own);
        for node in
            others.filter(|node| state.devices_of(*node).next().is_some() && self.cluster.has_taken_part(state, *node))
        {
            let asked = Message::MigrationRequest(MigrationRequest::Keeps { device, version });
            match self.cluster.call_member(state, node, &asked, ASK_TIMEOUT).await {
                Ok(Reply::MigrationResponse(Ok(MigrationResponse::Keeps { messages: 0 }))) => {}
                Ok(Reply::MigrationResponse(Ok(MigrationResponse::Keeps { messages }))) => {
                    return Err(format!("node {node} retains {messages} messages for it"));
                }
                Ok(Reply::MigrationResponse(Err(why))) => return Err(format!("node {node}: {why}")),
                Ok(_) => return Err(format!("unexpected response from node {node}")),
                Err(why) => return Err(why.to_string()),
            }
        }
        Ok(())
    }
}
