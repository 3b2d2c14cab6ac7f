//! Deploys a revision of the cluster's program.

use std::collections::BTreeMap;
use std::time::Duration;

use ringhold_actor::schema::lineage::Edits;
use ringhold_wire::wire::program::{Deploy, DeployProgress, DeploySource, Deployed, NodeProgress, Unconverted};
use ringhold_wire::wire::{Code, Failed, admin};
use tokio::time::{Instant, sleep};

use super::{Admin, Error};
use crate::client::text::counted;
use crate::client::{Options, refusal};

/// The timeout for the nodes to prepare a revision, which includes compiling it for their GPUs.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// How long a deploy is repeated while its outcome is unknown.
const PATIENCE: Duration = Duration::from_secs(30);
/// How long a client waits for a restarting cluster to accept a connection, at least.
const RECONNECT_LIMIT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Admin {
    /// Makes all nodes switch to a revision, and returns once that is decided. The request is repeated after a node's failure, and still
    /// deploys only once.
    #[doc(hidden)]
    pub async fn deploy(&self, source: DeploySource, edits: Edits) -> Result<Deployed, Error> {
        let request = self.deploy_request(source, edits, false).await?;
        let mut unknown_since: Option<Instant> = None;
        loop {
            let error = match self.send_deploy(request.clone()).await {
                Ok(deployed) => return Ok(deployed),
                Err(error) => error,
            };
            if matches!(error, Error::ConnectionLost { .. } | Error::Timeout { .. })
                || error.code() == Code::OutcomeUnknown
            {
                unknown_since.get_or_insert_with(Instant::now);
            }
            // Only these failures leave open whether an earlier attempt has succeeded.
            let is_open = !matches!(error, Error::Failed(_)) || is_transient(&error);
            match unknown_since.filter(|_| is_open) {
                None => return Err(error),
                Some(since) if since.elapsed() < PATIENCE && !error.is_final() => sleep(POLL_INTERVAL).await,
                Some(_) => {
                    let text = format!(
                        "cannot tell whether the revision was deployed: see `ringhold program`. Last error: {error}"
                    );
                    return Err(refusal(Code::OutcomeUnknown, text));
                }
            }
        }
    }

    /// Has the nodes prepare a revision as for a deploy, and changes nothing.
    #[doc(hidden)]
    pub async fn check_deploy(&self, source: DeploySource, edits: Edits) -> Result<Deployed, Error> {
        let request = self.deploy_request(source, edits, true).await?;
        self.send_deploy(request).await
    }

    async fn send_deploy(&self, request: admin::Request) -> Result<Deployed, Error> {
        let patient = self.within(PREPARE_TIMEOUT);
        call_cluster!(patient, request, admin::Response::Deploy(deployed) => *deployed)
    }

    async fn deploy_request(
        &self,
        source: DeploySource,
        edits: Edits,
        is_check: bool,
    ) -> Result<admin::Request, Error> {
        let mut id = [0; 8];
        self.client.shared().options.network.random(&mut id);
        let replaces = self.deploy_progress().await?.revision;
        let deploy = Deploy { id: u64::from_le_bytes(id), replaces, source, edits, is_check, author: String::new() };
        Ok(admin::Request::Deploy(Box::new(deploy)))
    }

    /// Waits until every node runs a deployed revision or is down, until one has failed, or until `limit` has passed. Returns the
    /// nodes' last progress.
    #[doc(hidden)]
    pub async fn await_deploy(&self, revision: u32, limit: Duration) -> Result<DeployProgress, Error> {
        let began = Instant::now();
        loop {
            let progress = self.within(self.timeout).deploy_progress().await;
            let is_over = match &progress {
                Ok(DeployProgress { revision: Some(now), refusal: Some(why), nodes }) if *now == revision + 1 => {
                    if began.elapsed() >= limit || !nodes.values().any(|node| matches!(node, NodeProgress::Waits(_))) {
                        let text = format!("the nodes have returned to the previous text, as revision {now}: {why}");
                        return Err(refusal(Code::DataLoss, text));
                    }
                    false
                }
                Ok(progress) if progress.revision != Some(revision) => {
                    let text = format!("revision {revision} has been replaced in the meantime: see `ringhold program`");
                    return Err(refusal(Code::Conflict, text));
                }
                Ok(DeployProgress { nodes, .. }) => {
                    nodes.values().any(|node| matches!(node, NodeProgress::Failed(_)))
                        || !nodes.values().any(|node| matches!(node, NodeProgress::Waits(_)))
                }
                Err(error @ Error::Failed(_)) => !is_transient(error),
                Err(error) => error.is_final(),
            };
            if is_over || began.elapsed() >= limit {
                return progress;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn deploy_progress(&self) -> Result<DeployProgress, Error> {
        call_cluster!(self, admin::Request::DeployProgress, admin::Response::DeployProgress(progress) => progress)
    }
}

/// Lets a client outlast a deploy, even if the node that it names dies. `members` are the addresses of all nodes.
pub fn outlast_deploy(options: &mut Options, members: impl IntoIterator<Item = String>) {
    options.addresses.extend(members);
    options.reconnect_limit = Some(options.connect_deadline.max(RECONNECT_LIMIT));
}

/// Fails unless every node runs the revision or is down, and has stopped the previous one in time. The text may have several lines.
pub fn check_progress(deployed: &Deployed, progress: &DeployProgress) -> Result<(), Failed> {
    let number = deployed.revision.number;
    let has_failed = progress.nodes.values().any(|node| matches!(node, NodeProgress::Failed(_)));
    let mut reasons = String::new();
    for (name, node) in &progress.nodes {
        if let (NodeProgress::Failed(why), true) | (NodeProgress::Waits(why), false) = (node, has_failed) {
            reasons.push_str(&format!("\n  node `{name}`: {why}"));
        }
    }
    if !reasons.is_empty() {
        let (code, what) =
            if has_failed { (Code::Conflict, "cannot start") } else { (Code::Unavailable, "does not run yet") };
        let text = format!(
            "revision {number} is deployed, but {what}:{reasons}\nThe nodes keep trying. `ringhold deploy --rollback` returns to \
             the previous revision"
        );
        return Err(Failed::new(code, text));
    }
    let is_incomplete = |node: &NodeProgress| matches!(node, NodeProgress::Runs { is_stop_incomplete: true, .. });
    let Some((name, _)) = progress.nodes.iter().find(|(_, node)| deployed.is_new && is_incomplete(node)) else {
        return Ok(());
    };
    let text = format!(
        "revision {number} runs, but node `{name}` ran out of time while it stopped the previous one, so messages of `fast` types \
         may be lost or repeated: see its log and `ringhold deadletter list`"
    );
    Err(Failed::new(Code::Incomplete, text))
}

/// Adds up the messages that the nodes could not convert for a new revision.
pub fn unconverted(deployed: &Deployed, progress: &DeployProgress) -> Vec<Unconverted> {
    let mut sums = BTreeMap::<_, Unconverted>::new();
    for node in progress.nodes.values().filter(|_| deployed.is_new) {
        let NodeProgress::Runs { unconverted, .. } = node else { continue };
        for of in unconverted {
            let none = Unconverted { tells: 0, timers: 0, asks: 0, ..of.clone() };
            let sum = sums.entry((&of.type_name, &of.message)).or_insert(none);
            sum.tells += of.tells;
            sum.timers += of.timers;
            sum.asks += of.asks;
        }
    }
    sums.into_values().collect()
}

/// Describes what becomes of those messages.
pub fn unconverted_lines(all: &[Unconverted]) -> Vec<String> {
    let mut lines = Vec::new();
    for Unconverted { type_name, message, tells, timers, asks } in all {
        let counts = [
            (*tells, "tell", "kept as dead letters"),
            (*timers, "timer", "kept as dead letters once due"),
            (*asks, "ask", "answered with an error"),
        ];
        for (count, noun, fate) in counts.into_iter().filter(|(count, ..)| *count > 0) {
            let message = message.as_ref().map_or(String::new(), |message| format!(" with `{message}`"));
            lines.push(format!("{type_name}: could not convert {}{message}; these are {fate}", counted(count, noun)));
        }
    }
    lines
}

/// Returns whether a node's answer may be due to the restart of the cluster.
fn is_transient(error: &Error) -> bool {
    matches!(error.code(), Code::OutcomeUnknown | Code::NoQuorum | Code::Unavailable | Code::Internal)
}
