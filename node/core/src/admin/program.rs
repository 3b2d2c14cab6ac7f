//! Answers the requests about the cluster's program.

use std::sync::Arc;
use std::time::Duration;

use ringhold_cluster::state::State;
use ringhold_wire::wire::Failed;
use ringhold_wire::wire::admin::{Request, Response};

use super::deploy;
use crate::membership::Cluster;

/// How long a request waits for a quorum.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Answers a request, unless it is about something else. These requests need no devices.
pub(crate) async fn answer(cluster: &Cluster, request: &Request) -> Option<Result<Response, Failed>> {
    Some(match request {
        Request::Program => Ok(Response::Program(state(cluster).await.program())),
        Request::ProgramSource(revision) => {
            let source = state(cluster).await.find_source(*revision);
            source.map(|source| Response::ProgramSource(Box::new(source)))
        }
        Request::Deploy(request) => deploy::deploy(cluster, request).await.map(|done| Response::Deploy(Box::new(done))),
        Request::DeployProgress => deploy::progress(cluster).await.map(Response::DeployProgress),
        _ => return None,
    })
}

/// Returns the agreed state. Without a quorum, it returns the node's last view, because a source is needed most during an outage.
async fn state(cluster: &Cluster) -> Arc<State> {
    cluster.control().read(READ_TIMEOUT).await.unwrap_or_else(|_| cluster.state())
}
