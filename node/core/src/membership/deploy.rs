//! A member's part in deploys: the requests between nodes, and the steps of the switch that it reports to the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ringhold_actor::registry::SourceText;
use ringhold_actor::schema::lineage::{Change, Edits};
use ringhold_cluster::state::{Command, NewRevision, NodeNumber, NodeTypes, Retraction, State, SwitchStep};
use ringhold_wire::network::{BoxFuture, on_control_runtime};
use ringhold_wire::wire::program::NodeProgress;
use ringhold_wire::wire::{Code, Failed};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::protocol::{Message, Reply};
use super::{Cluster, Error, join};

/// The timeout for one proposal, and the longest pause before the next.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout for a node to show that it is alive.
const PRESENT_TIMEOUT: Duration = Duration::from_secs(1);

/// A request of a deploy's coordinator to a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum DeployRequest {
    /// Asks the coordinator's own node what a source file changes. Its lineage is that of the deployed revision, if there is one.
    Plan { source: SourceText, edits: Edits },
    /// Asks the node to compile a source file, also for its GPUs, and to check its configuration against it.
    Compile(SourceText),
    /// Asks the node whether the types of that file can load its actors. It is sent last, because the actors keep changing.
    Check { source: SourceText, author: String },
    /// Asks how far the node has come with the source that has this [id](ringhold_cluster::state::source_id).
    Progress { id: String },
}

/// The answer to a [`DeployRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum DeployResponse {
    /// The packed lineage of the new revision, and the changes by type.
    Planned {
        lineage: Vec<u8>,
        changes: BTreeMap<String, Vec<Change>>,
    },
    Compiled,
    Checked(Box<Checked>),
    Progress(NodeProgress),
}

/// A node's findings about a revision.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Checked {
    pub revision: NewRevision,
    pub types: NodeTypes,
    /// The number of actors of each running type.
    pub actors: BTreeMap<String, u64>,
    /// The types that have actors which the revision cannot load.
    pub unloadable: BTreeSet<String>,
    /// By type, the actors whose values do not fit the revision's types.
    pub misfits: BTreeMap<String, Misfits>,
}

/// The actors of a type that a deploy cannot convert.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Misfits {
    pub count: u64,
    /// Names one of them.
    pub actor: String,
    /// Describes its value that does not fit. `None` if it has a field that is gone.
    pub why: Option<String>,
}

/// Answers the coordinator of a deploy.
pub(crate) trait Participant: Send + Sync {
    fn answer(&self, request: DeployRequest) -> BoxFuture<'_, Result<DeployResponse, Failed>>;
}

impl Cluster {
    /// Lets the node take part in deploys for as long as the participant lives. Call it before the node listens.
    pub(crate) fn take_part_in_deploys(&self, participant: Weak<dyn Participant>) {
        // This cannot fail, because the cell is set only here.
        let _ = self.participant.set(participant);
    }

    pub(super) async fn answer_deploy(&self, request: DeployRequest) -> Result<DeployResponse, Failed> {
        let Some(participant) = self.participant.get() else {
            return Err(Failed::new(Code::Conflict, "it is embedded in a program, and cannot load source files"));
        };
        match participant.upgrade().filter(|_| self.control.get().is_some()) {
            Some(participant) => participant.answer(request).await,
            None => Err(Failed::new(Code::Unavailable, "it is starting")),
        }
    }

    /// Sends a request to a member, which may be this node. An unreachable node gives [`Code::Unavailable`].
    pub(crate) async fn ask_deploying(
        &self,
        state: &State,
        node: NodeNumber,
        request: DeployRequest,
        within: Duration,
    ) -> Result<DeployResponse, Failed> {
        if node == self.number() {
            return self.answer_deploy(request).await;
        }
        let silent = |why| Failed::new(Code::Unavailable, format!("it does not answer: {why}"));
        self.call_member(state, node, &Message::Present, PRESENT_TIMEOUT).await.map_err(silent)?;
        match self.call_member(state, node, &Message::Deploy(request), within).await.map_err(silent)? {
            Reply::Deploy(response) => response,
            _ => Err(Failed::new(Code::Internal, "it has sent an unexpected response")),
        }
    }

    /// Waits until the agreed state satisfies a condition, and returns that state.
    pub(crate) async fn until(&self, is_so: impl Fn(&State) -> bool) -> Arc<State> {
        loop {
            let seen = self.changes();
            let state = self.state();
            if is_so(&state) {
                return state;
            }
            self.changed(seen).await;
        }
    }

    /// Resolves once a deploy has been activated since this node's admission, and returns that state.
    pub(crate) async fn switch_begun(&self) -> Arc<State> {
        self.until(|state| state.switch_step(self.number()).is_some()).await
    }

    /// Returns once the cluster knows that the node's admitted incarnation has reached a step.
    pub(crate) async fn report_step(&self, step: SwitchStep) {
        let node = self.number();
        let has_reached = |state: &State| state.switch_step(node).is_none_or(|reached| reached >= step);
        loop {
            let state = self.state();
            let due = state.deployed_revision().zip(state.nodes.get(&node)).filter(|_| !has_reached(&state));
            let Some((revision, member)) = due else { return };
            let command = Command::Switch { node, run: member.incarnation, revision, step };
            // The command is idempotent, and the state shows its outcome.
            let _ = self.control().propose(command, ATTEMPT_TIMEOUT).await;
            let _ = timeout(RETRY_INTERVAL, self.until(has_reached)).await;
        }
    }

    /// Returns once the revision has been replaced, or the other nodes have stopped waiting for this one.
    pub(crate) async fn retract(&self, retraction: Retraction) {
        let is_over = |state: &State| !state.may_retract(&retraction);
        while !is_over(&self.state()) {
            let _ = self.control().propose(Command::Retract(Box::new(retraction.clone())), ATTEMPT_TIMEOUT).await;
            let _ = timeout(RETRY_INTERVAL, self.until(is_over)).await;
        }
    }

    /// Starts the control plane without asking for admission, for [`Cluster::stand_by`].
    pub(crate) async fn start_unadmitted(&self, address: String) -> Result<(), Error> {
        self.known.lock().address = address;
        join::start_unadmitted(self).await
    }

    /// Votes, leads and keeps replicas on a node that runs no devices. The node requests no lease, so other nodes take over its
    /// devices if they can. Returns only if the control plane fails.
    pub(crate) async fn stand_by(self: &Arc<Cluster>) {
        let cluster = self.clone();
        let leading = async move {
            let control = cluster.control();
            tokio::select! {
                biased;
                _ = control.stopped() => {}
                () = control.keep_leases() => {}
                () = control.keep_members() => {}
            }
        };
        // The admitted incarnation has stopped, because this one uses its data directory.
        let reporting = async {
            loop {
                self.until(|state| state.awaits_stop_of(self.number())).await;
                self.report_step(SwitchStep::Stopped).await;
            }
        };
        tokio::select! {
            biased;
            () = on_control_runtime(&*self.options.network, Box::pin(leading)) => {}
            () = reporting => {}
        }
    }

    /// Ends the node's participation for a restart. Unlike [`Cluster::end`], it leaves the devices with this node.
    pub(crate) async fn end_for_restart(&self) {
        self.over.store(true, SeqCst);
        self.control().shutdown().await;
        self.peers.stop();
    }
}
