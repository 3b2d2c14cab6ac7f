//! Calls to other nodes of the cluster.

use std::time::Duration;

use ringhold_cluster::control::Calls;
use ringhold_cluster::peers::{CallError, Peers};
use ringhold_cluster::state::{NodeNumber, Refused, State};
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::{Code, Failed, Request, Response};

use super::protocol::{Message, Reply, TableRequest, TableResponse};
use super::protocol::{MigrationRequest, MigrationResponse};
use super::{Cluster, protocol};

/// The timeout for the node that owns an actor to answer. The actor's state may arrive in many parts, each of which
/// waits for a commit. The client has its own deadline.
const OWNER_TIMEOUT: Duration = Duration::from_secs(30);
/// Effectively no timeout. A migration continues even if no caller waits, and the call returns when the other node
/// either completes the migration or fails.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(30 * 86_400);

/// Calls the node at `address`. If `expect` is set, the node must have that id.
pub(super) async fn call(
    peers: &Peers,
    address: &str,
    expect: Option<[u8; 16]>,
    message: &Message,
    within: Duration,
) -> Result<Reply, CallError> {
    let bad = |text: String| CallError::Answered { address: address.into(), text };
    let request = protocol::encode(message).map_err(bad)?;
    let reply = peers.call(address, expect, request, within).await?;
    protocol::decode(&reply).map_err(bad)
}

/// Carries the control plane's calls to other nodes.
pub(super) struct PeerCalls(pub Peers);

impl Calls for PeerCalls {
    fn call<'a>(
        &'a self,
        address: &'a str,
        request: Vec<u8>,
        within: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, String>> {
        Box::pin(async move {
            let request = protocol::encode(&Message::Raft(request))?;
            let reply = self.0.call_control(address, request, within).await.map_err(|e| e.to_string())?;
            match protocol::decode(&reply)? {
                Reply::Raft(reply) => Ok(reply),
                _ => Err("unexpected response".into()),
            }
        })
    }
}

impl Cluster {
    /// Forwards a client's request to another node.
    pub async fn ask_node(&self, node: NodeNumber, request: Request) -> Result<Response, Failed> {
        let state = self.state();
        let Some(member) = state.nodes.get(&node) else {
            return Err(Failed::new(Code::NotFound, Refused::NoSuchNode(node).to_string()));
        };
        let (within, look) = match &request {
            Request::Cluster(ringhold_wire::wire::admin::Request::Migrate { .. }) => (
                MIGRATION_TIMEOUT,
                "The shards may have moved nevertheless: `ringhold cluster shards` says where they are",
            ),
            _ => (OWNER_TIMEOUT, "`ringhold cluster status` shows unreachable nodes and unavailable shards"),
        };
        // The audited requests are those that change something.
        let unanswered = if request.rule().is_audited { Code::OutcomeUnknown } else { Code::Unavailable };
        let asked = self.call_member(&state, node, &Message::Request(Box::new(request)), within).await;
        match asked {
            Ok(Reply::Response(response)) => Ok(*response),
            Ok(_) => Err(Failed::new(Code::Internal, format!("unexpected response from node `{}`", member.name))),
            Err(why) => Err(Failed::new(unanswered, format!("node `{}` did not answer: {why}. {look}", member.name))),
        }
    }

    /// Sends another node a migration request. Stops waiting if that node is declared dead.
    ///
    /// # Errors
    /// If the node refuses the request, or does not answer in time.
    pub async fn ask_moving(
        &self,
        node: NodeNumber,
        asked: MigrationRequest,
        within: Duration,
    ) -> Result<MigrationResponse, String> {
        let (name, reply) = self.call_while_alive(node, &Message::MigrationRequest(asked), within).await?;
        match reply {
            Reply::MigrationResponse(answer) => answer.map_err(|why| format!("node `{name}`: {why}")),
            _ => Err(format!("unexpected response from node `{name}`")),
        }
    }

    /// Sends another node its part of an import or a deletion. Stops waiting if that node is declared dead.
    pub(crate) async fn ask_editing(&self, node: NodeNumber, request: Request) -> Result<Response, String> {
        let within = ringhold_wire::wire::EDIT_WORK_LIMIT + OWNER_TIMEOUT;
        match self.call_while_alive(node, &Message::Request(Box::new(request)), within).await? {
            (_, Reply::Response(response)) => Ok(*response),
            (name, _) => Err(format!("unexpected response from node `{name}`")),
        }
    }

    /// Returns a member's name and its reply.
    async fn call_while_alive(
        &self,
        node: NodeNumber,
        message: &Message,
        within: Duration,
    ) -> Result<(String, Reply), String> {
        let state = self.state();
        let name = &state.nodes.get(&node).ok_or_else(|| Refused::NoSuchNode(node).to_string())?.name;
        let reply = tokio::select! {
            biased;
            reply = self.call_member(&state, node, message, within) => reply,
            () = self.is_given_up(node) => return Err(format!("node `{name}` was declared dead in the meantime")),
        };
        Ok((name.clone(), reply.map_err(|why| format!("the call to node `{name}` failed: {why}"))?))
    }

    /// Sends a table request to another node.
    pub(crate) async fn ask_table(
        &self,
        node: NodeNumber,
        asked: TableRequest,
        within: Duration,
    ) -> Result<TableResponse, Failed> {
        match self.call_member(&self.state(), node, &Message::Table(asked), within).await {
            Ok(Reply::Table(answer)) => Ok(answer),
            Ok(_) => Err(Failed::new(Code::Internal, format!("unexpected response from node {node}"))),
            Err(why) => Err(Failed::new(Code::Unavailable, format!("the node does not answer: {why}"))),
        }
    }

    /// Resolves once all devices of `node` have failed over to other nodes.
    async fn is_given_up(&self, node: NodeNumber) {
        let mut seen = self.changes();
        while self.state().devices_of(node).next().is_some() {
            seen = self.changed(seen).await;
        }
    }

    /// Forwards a request to the node whose device owns a shard. Returns `None` if that is this node, or if the shard
    /// has no owner.
    pub async fn ask_owner(&self, shard: usize, request: Request) -> Option<Result<Response, Failed>> {
        let state = self.state();
        let device = state.devices.get(&state.shards.get(shard)?.owner?)?;
        match device.node != self.number() {
            true => Some(self.ask_node(device.node, request).await),
            false => None,
        }
    }

    /// Calls whichever node is at an address.
    pub(super) async fn call(&self, address: &str, message: &Message, within: Duration) -> Result<Reply, CallError> {
        call(&self.peers, address, None, message, within).await
    }

    /// Calls a member at its current address. Fails if a different node now has that address.
    pub(crate) async fn call_member(
        &self,
        state: &State,
        node: NodeNumber,
        message: &Message,
        within: Duration,
    ) -> Result<Reply, CallError> {
        let Some(member) = state.nodes.get(&node) else {
            let (address, why) = (format!("node {node}"), Refused::NoSuchNode(node).to_string());
            return Err(CallError::Unreachable { address, why });
        };
        let address = self.control().address_of(node.into(), &member.address);
        call(&self.peers, &address, Some(member.id), message, within).await
    }
}
