//! Answers the queries about the cluster's program.

use std::sync::Arc;
use std::time::Duration;

use ringhold_cluster::state::State;
use ringhold_wire::wire::query::{Request, Response};
use ringhold_wire::wire::{Code, Failed};

use super::deploy;
use crate::membership::Cluster;

/// How long a query waits for a quorum.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Answers a query, unless it is about something else. These queries need no devices.
pub(crate) async fn answer(cluster: &Cluster, query: &Request) -> Option<Result<Response, Failed>> {
    Some(match query {
        Request::Program => state(cluster).await.map(|state| Response::Program(state.program())),
        Request::ProgramSource(revision) => {
            let source = state(cluster).await.and_then(|state| state.find_source(*revision));
            source.map(|source| Response::ProgramSource(Box::new(source)))
        }
        Request::Deploy(request) => deploy::deploy(cluster, request).await.map(|done| Response::Deploy(Box::new(done))),
        Request::DeployProgress => deploy::progress(cluster).await.map(Response::DeployProgress),
        _ => return None,
    })
}

/// Returns the agreed state. Without a quorum, it returns the node's last view, because a source is needed most during an outage.
async fn state(cluster: &Cluster) -> Result<Arc<State>, Failed> {
    let state = cluster.control().read(READ_TIMEOUT).await.unwrap_or_else(|_| cluster.state());
    if !cluster.keeps_program() {
        let text = "cannot read the program: the cluster keeps it only once all its nodes are upgraded";
        return Err(Failed::new(Code::UpgradeRequired, text));
    }
    Ok(state)
}
