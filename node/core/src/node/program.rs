//! Finds the source file of a node that starts without one: in its data directory, or at the nodes that it is about to join.

use std::time::Duration;

use ringhold_actor::registry::Registry;
use ringhold_cluster::jobs::on;
use ringhold_wire::wire::program::RevisionSource;

use super::join::member;
use super::start::listen;
use super::{Environment, Error};
use crate::config::Config;
use crate::membership::{self, LastView, StoredProgram};
use crate::runtime::signal::WaitsFor;

/// A node that has to wait longer than this listens meanwhile, so that clients and other new nodes learn the reason.
const LISTEN_AFTER: Duration = Duration::from_millis(500);

/// How long a node that cannot start with the types that it knows waits for another node to name a deployed revision.
const DEPLOYED_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks the other nodes for the deployed revision. Returns `None` if there is none, or if no node answers in time.
pub async fn find_deployed(config: &Config, environment: &Environment, waits_for: &WaitsFor) -> Option<RevisionSource> {
    let Environment { network, storage, .. } = environment;
    let mut config = config.clone();
    config.node.join.extend(storage.folder.as_ref().and_then(LastView::of).iter().flat_map(LastView::peers));
    if config.node.join.is_empty() {
        return None;
    }
    let cluster = member(&config, &[], &Registry::new(), storage, network, Default::default());
    let source = tokio::time::timeout(DEPLOYED_TIMEOUT, cluster.ask_for_program(waits_for)).await.ok()?.ok()?;
    source.filter(|source| source.is_deployed)
}

/// Returns the revision of the cluster's program that the node is to run, if any.
///
/// # Errors
/// If the Raft log cannot be read, or a new node cannot reach its cluster.
pub async fn find_program(
    config: &Config,
    environment: &Environment,
    waits_for: &WaitsFor,
) -> Result<Option<RevisionSource>, Error> {
    let Environment { network, storage, .. } = environment;
    let log = storage.control.clone();
    let view = storage.folder.as_ref().and_then(LastView::of);
    match on(&*storage.jobs, move || membership::stored_program(&log, view)).await? {
        StoredProgram::Known(source) => return Ok(source.map(|source| *source)),
        StoredProgram::NewNode if config.node.join.is_empty() => return Ok(None),
        StoredProgram::NewNode | StoredProgram::NotReceived => {}
    }
    let cluster = member(config, &[], &Registry::new(), storage, network, Default::default());
    let mut asking = std::pin::pin!(cluster.ask_for_program(waits_for));
    if let Ok(answer) = tokio::time::timeout(LISTEN_AFTER, &mut asking).await {
        return Ok(answer?);
    }
    let server = listen(config, storage, network, &cluster, waits_for).await?;
    let answer = asking.await;
    server.close().await;
    Ok(answer?)
}
