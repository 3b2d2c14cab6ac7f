//! Forwards an operator's request to another node.

use std::time::Duration;

use ringhold_cluster::state::NodeNumber;
use ringhold_wire::wire::{Code, Failed, Request, Response, admin};
use tokio::time::timeout;

use crate::membership::Cluster;

/// How long another node may take for [`ask_about_cluster`].
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends a read-only request to another node. A [`Response::Failed`] is returned as an error.
pub(super) async fn query(
    cluster: &Cluster,
    node: NodeNumber,
    request: Request,
    limit: Duration,
) -> Result<Response, Failed> {
    match timeout(limit, cluster.ask_node(node, request)).await {
        Ok(Ok(Response::Failed(failed)) | Err(failed)) => Err(failed),
        Ok(Ok(response)) => Ok(response),
        Err(_) => Err(Failed::new(Code::Unavailable, format!("the node did not answer within {} s", limit.as_secs()))),
    }
}

/// Like [`query`], for a request about the cluster.
pub(super) async fn ask_about_cluster(
    cluster: &Cluster,
    node: NodeNumber,
    request: admin::Request,
) -> Result<admin::Response, Failed> {
    match query(cluster, node, Request::Cluster(request), ANSWER_TIMEOUT).await? {
        Response::Cluster(answer) => Ok(answer),
        _ => Err(unexpected()),
    }
}

/// Returns the failure for a response of the wrong kind.
pub(super) fn unexpected() -> Failed {
    Failed::new(Code::Internal, "unexpected response from another node")
}
