//! Tells the other nodes which quotas are full, because their actors may send to the types that fill them.
//!
//! A node repeats its list while that is not empty. The list of a node that has died expires.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_actor::id::TypeId;
use ringhold_cluster::state::{DeviceNumber, NodeNumber};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Cluster;
use super::protocol::Message;

pub(crate) const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
const EXPIRY: Duration = Duration::from_secs(5);

/// A tenant's dead letters or events, which exceed their quota on one device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullQuota {
    pub device: DeviceNumber,
    pub tenant: u8,
    /// The receivers of the letters, or the emitters of the events.
    pub types: Vec<TypeId>,
    pub backlog: Backlog,
}

/// The contents of a [`FullQuota`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Backlog {
    Letters {
        /// Whether they take twice their quota.
        is_doubled: bool,
    },
    /// With the consumer that lags most.
    Events { type_name: String, consumer: String },
}

/// The latest list of each other node, with the time of its arrival.
#[derive(Default)]
pub(super) struct Announcements(Mutex<BTreeMap<NodeNumber, (Instant, Vec<FullQuota>)>>);

impl Announcements {
    pub fn record(&self, node: NodeNumber, quotas: Vec<FullQuota>) {
        self.0.lock().insert(node, (Instant::now(), quotas));
    }
}

impl Cluster {
    /// Sends this node's full quotas to another node. A later call makes up for one that fails.
    pub(crate) async fn announce_quotas(&self, node: NodeNumber, quotas: Vec<FullQuota>) {
        let _ = self.call_member(&self.state(), node, &Message::FullQuotas(quotas), ANNOUNCE_INTERVAL).await;
    }

    /// Returns the full quotas of the other nodes.
    pub(crate) fn full_quotas_elsewhere(&self) -> Vec<FullQuota> {
        let mut announced = self.announcements.0.lock();
        announced.retain(|_, (at, _)| at.elapsed() < EXPIRY);
        announced.values().flat_map(|(_, quotas)| quotas).cloned().collect()
    }
}
