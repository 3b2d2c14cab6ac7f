//! Answers the queries about the cluster's program.

use std::sync::Arc;
use std::time::Duration;

use ringhold_cluster::state::State;
use ringhold_wire::wire::{Code, Failed};

use crate::membership::Cluster;

/// How long a query waits for a quorum.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the agreed state. Without a quorum, it returns the node's last view, because a source is needed most during an outage.
pub(super) async fn state(cluster: &Cluster) -> Result<Arc<State>, Failed> {
    let state = cluster.control().read(READ_TIMEOUT).await.unwrap_or_else(|_| cluster.state());
    if !cluster.keeps_program() {
        let text = "cannot read the program: the cluster keeps it only once all its nodes are upgraded";
        return Err(Failed::new(Code::UpgradeRequired, text));
    }
    Ok(state)
}
