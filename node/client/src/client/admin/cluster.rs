//! The status, members, settings and tenants of a cluster.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use ringhold_wire::settings::Settings;
use ringhold_wire::tls::{DEFAULT_TENANT, check_tenant};
use ringhold_wire::wire::admin::{LEASE, Request, Response, STATE_VERSION};
use serde::Serialize;

use super::{
    Admin, Balance, ClusterStatus, Disks, Latencies, Node, NodeNumber, NodeStatus, Quota, Resilience, Setting, Tenant,
};
use crate::client::text::counted;
use crate::client::{Error, invalid};

/// The result of [`Admin::drain`] or [`Admin::undrain`].
#[derive(Clone, Debug, Serialize)]
pub struct Drained {
    /// The node's number.
    pub node: NodeNumber,
    /// Whether the node is draining now.
    pub draining: bool,
    /// How many shards the node still owns.
    pub shards: u32,
    /// The copies that remain, and the failures that the cluster tolerates from now on.
    pub left: Resilience,
}

impl Drained {
    /// Predicts the result for a node, given by number or name.
    ///
    /// # Errors
    /// If there is no such node, or its drain could never end.
    #[doc(hidden)]
    pub fn predict(status: &ClusterStatus, node: &str, draining: bool) -> Result<Drained, Error> {
        let &Node { number: node, shards, .. } = find_node(status, node)?;
        if draining && shards > 0 && status.nodes.iter().all(|other| other.draining || other.number == node) {
            let remedy = "Add a node, or end another drain with `ringhold node drain NODE --undo`";
            let why = format!("cannot drain node {node}: no other node could take its shards. {remedy}");
            return Err(crate::client::refusal(crate::client::Code::Conflict, why));
        }
        Ok(Drained { node, draining, shards, left: Resilience::after(status, &[], draining.then_some(node)) })
    }
}

/// The tenants of a cluster.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Tenants {
    /// All tenants but the default one, with their quotas and usage.
    pub tenants: Vec<Tenant>,
    /// The nodes that did not answer. The usage excludes them.
    pub silent: Vec<NodeNumber>,
}

/// A secret with which one node can join the cluster, once.
#[derive(Clone)]
pub struct JoinToken {
    /// The content of the file for `ringhold node start --token`.
    pub text: String,
    /// The expiry, in seconds since the Unix epoch.
    pub expires_s: u64,
}

impl Admin {
    /// Returns the cluster's leader, nodes, devices, actor types and settings.
    ///
    /// Without a quorum, this returns the node's last known state, and [`ClusterStatus::agreed`] is false.
    pub async fn status(&self) -> Result<ClusterStatus, Error> {
        // Leaves time for a following change: without a quorum, the node needs three seconds to refuse one.
        let within_ms = (self.time_left().as_millis() / 4).try_into().unwrap_or(u64::MAX);
        call_cluster!(self, Request::Status { within_ms }, Response::Status(status) => *status)
    }

    /// Returns the members of the cluster.
    pub async fn nodes(&self) -> Result<Vec<Node>, Error> {
        Ok(self.status().await?.nodes)
    }

    /// Returns the current time, in microseconds since the Unix epoch, and the status of each node.
    pub async fn node_statuses(&self) -> Result<(u64, Vec<NodeStatus>), Error> {
        call_cluster!(self, Request::Statuses, Response::Statuses { at_us, nodes } => (at_us, nodes))
    }

    /// Returns the latency histograms of all nodes that answer.
    pub async fn node_latencies(&self) -> Result<BTreeMap<NodeNumber, Latencies>, Error> {
        call_cluster!(self, Request::Latencies, Response::Latencies(all) => all.into_iter().collect())
    }

    /// Returns each node's share of the shards, and the balancer's moves. Requires a cluster that has the setting `rebalance`.
    pub async fn balance(&self) -> Result<Balance, Error> {
        call_cluster!(self, Request::Balancing, Response::Balancing(balance) => *balance)
    }

    /// Returns the results of scrubbing, and the risks to durability. Requires a cluster that has the setting `min_copies`.
    pub async fn disks(&self) -> Result<Disks, Error> {
        call_cluster!(self, Request::Disks, Response::Disks(disks) => disks)
    }

    /// Marks a node, given by number or name, to receive no more shards. The next rebalance moves its shards away.
    pub async fn drain(&self, node: &str) -> Result<Drained, Error> {
        self.set_draining(node, true).await
    }

    /// Lets a drained node receive shards again.
    pub async fn undrain(&self, node: &str) -> Result<Drained, Error> {
        self.set_draining(node, false).await
    }

    async fn set_draining(&self, node: &str, draining: bool) -> Result<Drained, Error> {
        let drained = Drained::predict(&self.status().await?, node, draining)?;
        self.change(Request::Drain { node: drained.node, draining }).await?;
        Ok(drained)
    }

    /// Removes a node that owns no shards. The node can return only as a new one.
    pub async fn remove_node(&self, node: NodeNumber) -> Result<(), Error> {
        self.change(Request::Remove { node }).await
    }

    /// Declares a node permanently lost. Other nodes take over its shards, and **state that only this node stored is lost**.
    pub async fn abandon_node(&self, node: NodeNumber) -> Result<(), Error> {
        self.change(Request::Forsake { node }).await
    }

    /// Creates a join token. With `with_authority`, the joining node also receives the key of the certificate authority.
    pub async fn join_token(&self, valid: Duration, with_authority: bool) -> Result<JoinToken, Error> {
        let valid_s = valid.as_secs().max(1);
        let request = if with_authority { Request::TokenForHolder { valid_s } } else { Request::Token { valid_s } };
        call_cluster!(self, request, Response::Token { text, expires_s } => JoinToken { text, expires_s })
    }

    /// Returns the settings, each with its value, purpose and allowed values.
    pub async fn settings(&self) -> Result<Vec<Setting>, Error> {
        Ok(self.status().await?.settings)
    }

    /// Changes settings, given as names and values, one after the other. If any is invalid, none is changed.
    pub async fn set_settings(&self, settings: &[(&str, &str)]) -> Result<(), Error> {
        check_settings(settings)?;
        for (name, value) in settings {
            self.change(Request::Set { name: (*name).into(), value: (*value).into() }).await?;
        }
        Ok(())
    }

    /// Returns the tenants.
    pub async fn tenants(&self) -> Result<Tenants, Error> {
        call_cluster!(self, Request::Tenants, Response::Tenants { tenants, silent } => Tenants { tenants, silent })
    }

    /// Adds a tenant, or replaces its quota. Once a cluster has tenants, it refuses clients of unknown ones.
    pub async fn set_tenant(&self, name: &str, quota: Quota) -> Result<(), Error> {
        check_tenant_name(name)?;
        self.change(Request::SetTenant { name: name.into(), quota }).await
    }

    /// Removes a tenant that has no actors, and drops its dead letters.
    pub async fn remove_tenant(&self, name: &str) -> Result<(), Error> {
        check_tenant_name(name)?;
        self.change(Request::RemoveTenant { name: name.into() }).await
    }

    pub(super) async fn change(&self, request: Request) -> Result<(), Error> {
        call_cluster!(self, request, Response::Done => ())
    }
}

/// Returns the node with this number or name.
pub fn find_node<'a>(status: &'a ClusterStatus, which: &str) -> Result<&'a Node, Error> {
    let by_number = status.nodes.iter().find(|node| node.number.to_string() == which);
    let by_name = status.nodes.iter().find(|node| node.name == which);
    if let (Some(number), Some(name)) = (by_number, by_name)
        && number.number != name.number
    {
        return Err(invalid(format!(
            "`{which}` is the number of node `{}` and the name of node {}: use the node's other identifier",
            number.name, name.number
        )));
    }
    by_number.or(by_name).ok_or_else(|| {
        let names: Vec<String> = status.nodes.iter().map(|node| format!("{} ({})", node.number, node.name)).collect();
        invalid(format!("the cluster has no node `{which}`: it has {}", names.join(", ")))
    })
}

/// Checks that these settings can be changed, and accept these values.
pub fn check_settings(settings: &[(&str, &str)]) -> Result<(), Error> {
    settings.iter().try_for_each(|(name, value)| {
        if [LEASE, STATE_VERSION].contains(name) {
            return Err(invalid(format!(
                "cannot set `{name}`: it comes from the configuration and the release of each node"
            )));
        }
        Settings::check(name, value).map_err(invalid)
    })
}

/// Checks the name of a tenant that is to be added, changed or removed.
pub fn check_tenant_name(name: &str) -> Result<(), Error> {
    if name == DEFAULT_TENANT {
        return Err(invalid(format!(
            "`{name}` is the tenant of every client whose certificate names no other: it has no quotas and cannot be removed"
        )));
    }
    check_tenant(name).map_err(invalid)
}

impl fmt::Display for Drained {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Drained { node, draining, shards, left } = self;
        match shards {
            _ if !draining => write!(f, "node {node} may be given shards again"),
            0 => write!(f, "node {node} owns no shards and gets no more\n{left}"),
            _ => write!(
                f,
                "node {node} gets no more shards; it still owns {}\n{left}",
                counted((*shards).into(), "shard")
            ),
        }
    }
}
