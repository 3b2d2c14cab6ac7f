//! Answers requests from other nodes, including requests to join.

use std::net::SocketAddr;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ringhold_cluster::control::Control;
use ringhold_cluster::enrol::Enrolment;
use ringhold_cluster::fault::Fault;
use ringhold_cluster::peers::lane::LaneStream;
use ringhold_cluster::peers::{CallError, PeerHello, PeerName, PeerRefused, PeerService};
use ringhold_cluster::state::{Admission, Command, Member, NodeNumber, Outcome, Refused, State, id_text};
use ringhold_wire::network::BoxFuture;
use ringhold_wire::tls::SigningRequest;
use serde_json::json;

use super::calls::call;
use super::issue::{Issue, Issued, IssuedTo};
use super::protocol::{Join, Joined, Message, NotJoined, Reply};
use super::{Cluster, protocol};

/// The error returned to other nodes once this node is stopping.
const STOPPING: &str = "the node is stopping";
/// The timeout for a member to answer at an address that a joining node claims.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for a joining node to answer at its address.
const REACH_TIMEOUT: Duration = Duration::from_millis(3_500);
/// The timeout for the cluster to admit a node.
pub(super) const JOIN_TIMEOUT: Duration = Duration::from_secs(4);
/// The timeout for the cluster to record that a token was used.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(5);

impl PeerService for Cluster {
    fn about(&self) -> PeerHello {
        let known = self.known.lock();
        let belongs = known.belongs.as_ref();
        let node = PeerName {
            id: self.options.id,
            incarnation: self.incarnation,
            number: belongs.map(|belongs| belongs.number),
            name: known.name.clone(),
            address: known.address.clone(),
        };
        PeerHello {
            cluster: belongs.map(|belongs| belongs.cluster),
            cluster_name: belongs.map_or(&self.options.node.cluster, |belongs| &belongs.cluster_name).clone(),
            ..PeerHello::new(format!("ringhold {}", self.options.node.version), node)
        }
    }

    fn judge(&self, hello: &PeerHello, _from: SocketAddr) -> Result<(), PeerRefused> {
        let Some(control) = self.control.get() else { return Ok(()) };
        let state = control.state();
        match hello.node.number {
            Some(number) if state.was_removed(number) => {
                Err(PeerRefused::Removed { number, why: Refused::Removed(number).to_string() })
            }
            Some(number) => match state.nodes.get(&number) {
                Some(member) if member.id != hello.node.id => Err(PeerRefused::Service(format!(
                    "it claims to be node {number}, but that is another node ({})",
                    id_text(&member.id)
                ))),
                _ => Ok(()),
            },
            None => Ok(()),
        }
    }

    fn met_other_cluster(&self, cluster: [u8; 16], address: &str) {
        self.fence_if_replaced_by(cluster, address);
    }

    fn answer(&self, from: PeerName, request: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, String>> {
        Box::pin(async move {
            let message = protocol::decode(&request)?;
            let is_for_actors = matches!(
                message,
                Message::MigrationRequest(_)
                    | Message::Request(_)
                    | Message::Table(_)
                    | Message::Snapshot(_)
                    | Message::Deploy(_)
            );
            let reply = tokio::select! {
                biased;
                () = self.closed.wait(), if is_for_actors => Err(STOPPING.into()),
                reply = self.reply(from, message) => reply,
            };
            protocol::encode(&reply?)
        })
    }

    fn take_lane(&self, stream: LaneStream) -> BoxFuture<'_, Result<(), Fault>> {
        Box::pin(async move {
            // If the inlet or the sender is not known yet, close the stream. The other node will open a new one.
            let Some(inlet) = self.inlet.get().and_then(Weak::upgrade) else { return Ok(()) };
            let node = self.state().by_id(&stream.node.id).map(|(number, _)| number);
            let Some(node) = node else { return Ok(()) };
            tokio::select! {
                biased;
                () = self.closed.wait() => Ok(()),
                taken = inlet.take_from(node, stream) => taken,
            }
        })
    }

    fn use_token(&self, serial: Vec<u8>, expires_us: u64) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let control = self.control.get().ok_or("the node is starting")?;
            let now_s = self.now_s().into();
            let used = Command::UseToken { serial, expires_s: expires_us / 1_000_000 + 1, now_s };
            match control.propose(used, TOKEN_TIMEOUT).await {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(refused)) => Err(refused.to_string()),
                Err(why) => Err(why.to_string()),
            }
        })
    }

    fn sign_elsewhere(&self, requests: Vec<SigningRequest>) -> BoxFuture<'_, Result<Vec<String>, String>> {
        Box::pin(async move {
            if self.control.get().is_none() {
                return Err("the node is starting".into());
            }
            match self.issue_elsewhere(Issue::Certificates(requests)).await.map_err(|failed| failed.text)? {
                Issued::Certificates(signed) => Ok(signed),
                _ => Err("unexpected response from the node that has the key".into()),
            }
        })
    }

    fn is_revoked(&self, serial: &[u8]) -> bool {
        self.control.get().is_some_and(|control| control.state().has_revoked(serial))
    }

    fn enrolled(&self, enrolment: Enrolment) {
        let Enrolment { from, token, with_key, node, operator, client } = enrolment;
        self.has_issued(IssuedTo {
            subject: "a node with a join token".into(),
            serial: Some(token),
            from: from.to_string(),
            what: "certificates",
            issued: json!({"node": node, "operator": operator, "client": client, "authority_key": with_key}),
        });
    }
}

impl Cluster {
    /// Answers another node.
    pub(super) async fn reply(&self, from: PeerName, message: Message) -> Result<Reply, String> {
        match message {
            Message::MigrationRequest(asked) => {
                let node = self.control.get().and_then(|control| Some(control.state().by_id(&from.id)?.0));
                match (self.inlet.get().and_then(Weak::upgrade), node) {
                    (Some(inlet), Some(node)) => Ok(Reply::MigrationResponse(inlet.moving(node, asked).await)),
                    _ => Err("the node is starting".into()),
                }
            }
            Message::Snapshot(request) => match self.inlet.get().and_then(Weak::upgrade) {
                Some(inlet) => Ok(Reply::Snapshot(inlet.snapshot(request).await)),
                None => Err("the node is starting".into()),
            },
            Message::Table(asked) => match self.inlet.get().and_then(Weak::upgrade) {
                Some(inlet) => Ok(Reply::Table(inlet.table(asked).await)),
                None => Err("the node is starting".into()),
            },
            Message::Deploy(request) => Ok(Reply::Deploy(self.answer_deploy(request).await)),
            Message::Present => Ok(Reply::Present),
            Message::FullQuotas(quotas) => {
                if let Some(node) = self.control.get().and_then(|control| Some(control.state().by_id(&from.id)?.0)) {
                    self.announcements.record(node, quotas);
                }
                Ok(Reply::Present)
            }
            Message::Serves => {
                let inlet = self.inlet.get().and_then(Weak::upgrade).filter(|_| !self.is_closed());
                let serves = inlet.is_some_and(|inlet| inlet.serves());
                Ok(Reply::Serves(serves && self.options.disk.run().await.is_ok()))
            }
            // The number of a removed node is never used again.
            Message::WasRemoved(number) => {
                let knows = |control: &Control| control.state().was_removed(number);
                Ok(Reply::WasRemoved(self.control.get().is_some_and(knows)))
            }
            Message::Raft(request) => match self.control.get() {
                Some(control) => Ok(Reply::Raft(control.answer(request).await)),
                None => Err("the node is starting".into()),
            },
            Message::Issue(wanted) => match self.control.get() {
                Some(_) => Ok(Reply::Issued(self.issue_for(&from, wanted))),
                None => Err("the node is starting".into()),
            },
            Message::PrepareToLeave => {
                self.control.get().ok_or("the node is starting")?;
                self.prepare_to_leave().await;
                Ok(Reply::Present)
            }
            Message::Heard => Ok(Reply::Heard(self.leads().then(|| self.heard_here().into_iter().collect()))),
            Message::Join(join) => Ok(Reply::Joined(self.let_join(&from, *join).await)),
            Message::Program { cluster_name } => {
                Ok(Reply::Program(self.program_for_new_node(cluster_name).await.map(|source| source.map(Box::new))))
            }
            Message::Request(request) => match self.requests.get().and_then(Weak::upgrade) {
                Some(requests) => Ok(Reply::Response(Box::new(requests.request(*request).await))),
                None => Err("the node is starting".into()),
            },
            Message::Replica { .. } if self.over.load(SeqCst) => Err(STOPPING.into()),
            Message::Replica { device, term, asked } => match (&self.options.held, self.control.get()) {
                (Some(held), Some(control)) => {
                    let own = control.number() as NodeNumber;
                    held.answer(&control.state(), own, device, term, asked).await.map(Reply::Replica)
                }
                (None, _) => Err("it keeps no checkpoints (checkpoints.enabled)".into()),
                (_, None) => Err("the node is starting".into()),
            },
        }
    }

    /// Returns a refusal if another member answers at a joining node's address. Otherwise the joining node may use the
    /// address.
    pub(super) async fn address_taken(&self, state: &State, member: &Member) -> Option<Refused> {
        let others = state.nodes.iter().filter(|(_, other)| other.id != member.id && other.address == member.address);
        let others: Vec<(NodeNumber, [u8; 16])> = others.map(|(number, other)| (*number, other.id)).collect();
        for (other, id) in others {
            // Call this address rather than the member's current one, because two members may have swapped addresses.
            let asked = call(&self.peers, &member.address, Some(id), &Message::Present, ADDRESS_TIMEOUT).await;
            let is_there = match asked {
                Ok(_) => true,
                Err(CallError::Refused { refused: PeerRefused::Itself, .. }) => id == self.options.id,
                Err(_) => false,
            };
            if is_there {
                return Some(Refused::AddressTaken { address: member.address.clone(), other });
            }
        }
        None
    }

    /// Returns a temporary refusal if a joining node is unreachable at its advertised address.
    async fn unreached(&self, member: &Member) -> Option<NotJoined> {
        let Member { address, name, .. } = member;
        let why = call(&self.peers, address, Some(member.id), &Message::Present, REACH_TIMEOUT).await.err()?;
        if let Some(left_out) = self.unreached.admit(member.id) {
            tracing::warn!(
                left_out,
                "cannot admit node `{name}`: this node does not reach it at its advertised address {address}: {why}. \
                 Correct `node.advertise` or `node.listen` there, or let UDP through"
            );
        }
        Some(NotJoined::NotNow(format!(
            "it does not reach this node at the advertised address {address} ({why}). Other nodes must be able to \
             reach that address: correct `node.advertise` or `node.listen`, or let UDP through"
        )))
    }

    /// Returns the refusal that a joining node gets while this node is still starting.
    pub(super) fn is_starting(&self) -> NotJoined {
        let waits = self.known.lock().belongs.is_none() && !self.options.join.is_empty();
        NotJoined::NotNow(match waits {
            true => format!(
                "it belongs to no cluster yet, and is itself waiting to be admitted by {}. New nodes that only join \
                 each other wait forever: start one of them without `node.join` and `--join`, so that it founds the \
                 cluster",
                self.options.join.join(" or ")
            ),
            false => "it is still starting".into(),
        })
    }

    /// Reads the agreed state for a node that wants to join the cluster with this name.
    pub(super) async fn state_for_joining(&self, cluster_name: String) -> Result<Arc<State>, NotJoined> {
        let control = self.control.get().ok_or_else(|| self.is_starting())?;
        let state = control.read(JOIN_TIMEOUT).await.map_err(|why| NotJoined::NotNow(why.to_string()))?;
        let founded = state.cluster.as_ref().filter(|_| !state.nodes.is_empty());
        // Wait for the founder to be admitted, because the first member gets the founder's number.
        let cluster = founded.ok_or_else(|| NotJoined::NotNow("its cluster is being founded".into()))?;
        if cluster.name != cluster_name {
            return Err(NotJoined::OtherName { wanted: cluster_name, actual: cluster.name.clone() });
        }
        Ok(state)
    }

    /// Admits a new member, or readmits a member that has never received the Raft log.
    async fn let_join(
        &self,
        from: &PeerName,
        Join { cluster_name, member, devices }: Join,
    ) -> Result<Joined, NotJoined> {
        let not_now = |why: &str| NotJoined::NotNow(why.into());
        let state = self.state_for_joining(cluster_name).await?;
        let cluster = state.cluster.as_ref().expect("it has members");
        if let Some(taken) = self.address_taken(&state, &member).await {
            return Err(taken.into());
        }
        if let Some(unreached) = self.unreached(&member).await {
            return Err(unreached);
        }
        let admission = Admission { cluster: cluster.id, number: from.number, member, devices, fresh: true };
        match self.control().propose(Command::Admit(admission), JOIN_TIMEOUT).await {
            Ok(Ok(Outcome::Admitted { node, .. })) => {
                Ok(Joined { number: node, cluster: cluster.id, cluster_name: cluster.name.clone() })
            }
            Ok(Ok(Outcome::Done)) => Err(not_now("unexpected outcome of the admission")),
            Ok(Err(refused @ Refused::Switching)) => Err(not_now(&refused.to_string())),
            Ok(Err(refused)) => Err(refused.into()),
            Err(why) => Err(not_now(&why.to_string())),
        }
    }
}
