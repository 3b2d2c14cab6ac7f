//! The node's services for scheduled backups: requests without a connection, and the cluster's agreement on who makes
//! the next backup. The schedule itself is `ringhold::backup::Schedule`, which runs on another thread.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::{Arc, Weak};
use std::time::Duration;

use ringhold_cluster::state::{BACKUP_CLAIM_US, Command, id_text};
use ringhold_wire::wire::{self, Code, Failed, admin};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::Node;
use crate::admin::{Admin, control_failure, refusal};
use crate::membership::Requests;
use crate::messaging::Router;

/// The timeout for a quorum to answer.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(10);
const RENEWAL_INTERVAL: Duration = Duration::from_micros(BACKUP_CLAIM_US / 4);

/// A handle to a node that does not keep the node alive. Its work runs on the node's runtime.
pub struct Coordinator {
    router: Weak<Router>,
    admin: Weak<Admin>,
    runtime: Handle,
    interval_us: u64,
}

/// The right to make the next backup. It is renewed until it is released or dropped.
pub struct Claim {
    /// When the claim was granted, in microseconds since the Unix epoch.
    pub at_us: u64,
    /// The cluster's UUID.
    pub cluster: String,
    renewal: JoinSet<()>,
}

impl Coordinator {
    /// Creates the coordinator, and enables the node's metrics for scheduled backups. Call this on the node's runtime.
    pub fn new(node: &Node, interval: Duration) -> Coordinator {
        let interval_us = (interval.as_micros() as u64).max(1);
        node.router.backups.started_us.store(node.router.network.wall_us(), Relaxed);
        node.router.backups.interval_us.store(interval_us, Relaxed);
        let (router, admin) = (Arc::downgrade(&node.router), Arc::downgrade(&node.admin));
        Coordinator { router, admin, runtime: Handle::current(), interval_us }
    }

    /// Claims the next backup. Returns `None` if none is due, or if another node has claimed it.
    ///
    /// # Errors
    /// If a backup is due, but the cluster cannot agree on the claim.
    pub async fn claim(&self) -> Result<Option<Claim>, Failed> {
        let (router, interval_us) = (self.router.upgrade().ok_or_else(stopped)?, self.interval_us);
        self.on_node(async move {
            let (state, node, at_us) = (router.cluster.state(), router.cluster.number(), router.network.wall_us());
            let is_taken = state.backup_claimant(at_us).is_some_and(|claimant| claimant != node);
            if is_taken || !state.is_backup_due(at_us, interval_us) || router.draining.load(SeqCst) {
                return Ok(None);
            }
            propose(&router, Command::ClaimBackup { node, now_us: at_us }).await?;
            let state = router
                .cluster
                .control()
                .read(QUORUM_TIMEOUT)
                .await
                .map_err(|why| Failed::new(Code::NoQuorum, why.to_string()))?;
            if state.backup_claimant(at_us) != Some(node) {
                return Ok(None);
            }
            // Check again, because the state read before the claim may have been stale.
            if !state.is_backup_due(at_us, interval_us) {
                return propose(&router, Command::ReleaseBackup { node, good_us: None }).await.map(|()| None);
            }
            let mut renewal = JoinSet::new();
            renewal.spawn(renew(Arc::downgrade(&router)));
            let cluster = state.cluster.as_ref().map(|cluster| id_text(&cluster.id)).unwrap_or_default();
            Ok(Some(Claim { at_us, cluster, renewal }))
        })
        .await
    }

    /// Releases a claim, and records the backup if `is_good`.
    ///
    /// # Errors
    /// If the release was not confirmed. The cluster may then not know of the backup, and make another.
    pub async fn release(&self, mut claim: Claim, is_good: bool) -> Result<(), Failed> {
        claim.renewal.abort_all();
        let (router, good_us) = (self.router.upgrade().ok_or_else(stopped)?, is_good.then_some(claim.at_us));
        let node = router.cluster.number();
        self.on_node(async move { propose(&router, Command::ReleaseBackup { node, good_us }).await }).await
    }

    /// Sends a request about the cluster to the node.
    ///
    /// # Errors
    /// The node's refusal, or a timeout.
    pub async fn request(&self, request: admin::Request, limit: Duration) -> Result<wire::Response, Failed> {
        let admin = self.admin.upgrade().ok_or_else(stopped)?;
        self.on_node(async move {
            match timeout(limit, admin.request(wire::Request::Cluster(request))).await {
                Ok(wire::Response::Failed(failed)) => Err(failed),
                Ok(response) => Ok(response),
                Err(_) => {
                    Err(Failed::new(Code::Unavailable, format!("the node did not answer within {} s", limit.as_secs())))
                }
            }
        })
        .await
    }

    /// Reports a failure in the node's metrics and health. `what` follows the node's name in a sentence.
    pub fn report_failure(&self, what: String) {
        if let Some(router) = self.router.upgrade() {
            router.backups.failures.fetch_add(1, Relaxed);
            *router.backups.last_failure.lock() = Some((router.network.wall_us(), what));
        }
    }

    /// Runs `work` on the node's runtime. Dropping the returned future aborts the work.
    async fn on_node<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Failed>> + Send + 'static,
    ) -> Result<T, Failed> {
        let mut task = JoinSet::new();
        task.spawn_on(work, &self.runtime);
        task.join_next().await.and_then(Result::ok).ok_or_else(stopped)?
    }
}

async fn renew(router: Weak<Router>) {
    loop {
        sleep(RENEWAL_INTERVAL).await;
        let Some(router) = router.upgrade() else { return };
        let claim = Command::ClaimBackup { node: router.cluster.number(), now_us: router.network.wall_us() };
        // If the claim expires, another node makes a second backup, which does no harm.
        let _ = propose(&router, claim).await;
    }
}

async fn propose(router: &Router, command: Command) -> Result<(), Failed> {
    let applied =
        router.cluster.control().propose(command, QUORUM_TIMEOUT).await.map_err(|why| control_failure(&why))?;
    applied.map(drop).map_err(|refused| refusal(&refused))
}

fn stopped() -> Failed {
    Failed::new(Code::Unavailable, "the node has stopped")
}
