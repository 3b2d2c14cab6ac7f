//! Coordinates a deploy: has every node prepare the revision, and then activates it with one command.
//!
//! Preparing changes nothing, so a coordinator that fails leaves nothing to clean up. After the activation the nodes need no coordinator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use ringhold_cluster::state::{
    Activation, Command, Member, NAME_BYTES_MAX, NewRevision, NodeNumber, NodeTypes, PROGRAM_SINCE, Refused, State,
};
use ringhold_kernels::registry::SourceText;
use ringhold_wire::wire::program::{Deploy, DeployProgress, DeploySource, Deployed, NodeProgress};
use ringhold_wire::wire::{Code, Failed};
use tokio::time::{Instant, sleep};

use super::{control_failure, refusal};
use crate::membership::Cluster;
use crate::membership::deploy::{DeployRequest, DeployResponse};

/// The timeout for a quorum to answer.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for a node to prepare a revision, which includes compiling it for the node's GPUs.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(1_800);
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a deploy waits for a silent node to return, or to lose its devices.
const PATIENCE: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Returns once the revision is activated. After any error but [`Code::OutcomeUnknown`], this call has changed nothing.
pub(super) async fn deploy(cluster: &Cluster, request: &Deploy) -> Result<Deployed, Failed> {
    let mut first_failure: Option<Instant> = None;
    loop {
        let is_last = first_failure.is_some_and(|at| at.elapsed() >= PATIENCE);
        match attempt(cluster, request, is_last).await {
            Err(failed) if failed.code() == Code::Unavailable && !is_last => {
                first_failure.get_or_insert_with(Instant::now);
                sleep(RETRY_INTERVAL).await;
            }
            Err(failed) if failed.code() != Code::OutcomeUnknown => return Err(failed.context("nothing was deployed")),
            outcome => return outcome,
        }
    }
}

async fn attempt(cluster: &Cluster, request: &Deploy, is_last: bool) -> Result<Deployed, Failed> {
    let state = read(cluster).await?;
    let deployed = state.current_source().filter(|source| source.is_deployed);
    let is_repeated = state.deployment().is_some_and(|deployment| deployment.id == request.id);
    if let Some(deployed) = deployed.as_ref().filter(|_| is_repeated) {
        return Ok(Deployed { revision: deployed.revision.clone(), is_new: true });
    }
    state.check_deploy(request.replaces).map_err(failure)?;
    let source = source_of(&state, &request.source)?;
    if let Some(deployed) = deployed.filter(|deployed| deployed.text == source.text) {
        return Ok(Deployed { revision: deployed.revision, is_new: false });
    }
    let is_rollback = matches!(request.source, DeploySource::Rollback(_));
    // While no node can start the deployed revision, none takes over the devices of a dead one.
    let skips_silent = is_rollback && is_last;
    let (revision, types) = prepare(cluster, &state, source, &request.author, skips_silent).await?;
    let runs = state.nodes.iter().map(|(node, member)| (*node, member.incarnation)).collect();
    let activation = Activation { id: request.id, replaces: request.replaces, is_rollback, revision, types, runs };
    let proposed = cluster.control().propose(Command::Activate(Box::new(activation)), QUORUM_TIMEOUT).await;
    proposed.map_err(|why| control_failure(&why))?.map_err(failure)?;
    let activated = cluster.control().read(QUORUM_TIMEOUT).await.ok();
    let activated = activated.filter(|state| state.deployment().is_some_and(|deployment| deployment.id == request.id));
    match activated.and_then(|state| state.revision(state.deployed_revision()?)) {
        Some(revision) => Ok(Deployed { revision, is_new: true }),
        None => Err(Failed::new(Code::OutcomeUnknown, "cannot confirm the deploy: see `ringhold program`")),
    }
}

async fn read(cluster: &Cluster) -> Result<Arc<State>, Failed> {
    let state = cluster.control().read(QUORUM_TIMEOUT).await.map_err(|why| control_failure(&why))?;
    if state.version() < Some(PROGRAM_SINCE) {
        return Err(Failed::new(Code::UpgradeRequired, "some nodes run an earlier release: upgrade them first"));
    }
    Ok(state)
}

fn failure(refused: Refused) -> Failed {
    match refused {
        Refused::Switching | Refused::StartedAgain(_) => Failed::new(Code::Unavailable, refused.to_string()),
        _ => refusal(&refused),
    }
}

fn source_of(state: &State, source: &DeploySource) -> Result<SourceText, Failed> {
    match source {
        DeploySource::File { file, .. } if file.len() > NAME_BYTES_MAX => {
            Err(Failed::new(Code::InvalidRequest, format!("the file's name has more than {NAME_BYTES_MAX} bytes")))
        }
        DeploySource::File { file, text } => Ok(SourceText { file: file.clone(), text: text.clone() }),
        DeploySource::Rollback(revision) => {
            let Some(revision) = revision.or_else(|| state.deployment()?.rollback) else {
                let text =
                    "no deploy has replaced an earlier revision. Name one of those that `ringhold program` lists";
                return Err(Failed::new(Code::NotFound, text));
            };
            let source = state.find_source(Some(revision))?;
            Ok(SourceText { file: source.revision.file, text: source.text })
        }
    }
}

/// Has the nodes compile and check a text. Returns its description, and the types that all nodes will have.
async fn prepare(
    cluster: &Cluster,
    state: &State,
    SourceText { file, text }: SourceText,
    author: &str,
    skips_silent: bool,
) -> Result<(NewRevision, NodeTypes), Failed> {
    let compile = DeployRequest::Compile { file: file.clone(), text: text.clone() };
    ask_all(cluster, state, &compile, skips_silent).await?;
    let check = DeployRequest::Check { file, text, author: author.into() };
    let mut prepared = BTreeMap::new();
    for (node, response) in ask_all(cluster, state, &check, skips_silent).await? {
        let DeployResponse::Checked { revision, types } = response else { return Err(super::peers::unexpected()) };
        prepared.insert(node, (&state.nodes[&node], *revision, types));
    }
    let (_, (first, revision, types)) =
        prepared.pop_first().ok_or_else(|| Failed::new(Code::Unavailable, "no node has prepared the revision"))?;
    for (other, _, other_types) in prepared.values() {
        compare((first, &types), (other, other_types)).map_err(|why| Failed::new(Code::Conflict, why))?;
    }
    Ok((revision, types))
}

/// Asks this node and all nodes with devices. The others were declared dead, and load the revision when they return.
async fn ask_all(
    cluster: &Cluster,
    state: &State,
    request: &DeployRequest,
    skips_silent: bool,
) -> Result<Vec<(NodeNumber, DeployResponse)>, Failed> {
    let takes_part = |node: &NodeNumber| *node == cluster.number() || state.devices_of(*node).next().is_some();
    let ask = |node| async move { (node, cluster.ask_deploying(state, node, request.clone(), PREPARE_TIMEOUT).await) };
    let mut asked: FuturesUnordered<_> = state.nodes.keys().copied().filter(takes_part).map(ask).collect();
    let mut responses = Vec::new();
    while let Some((node, response)) = asked.next().await {
        match response {
            Ok(response) => responses.push((node, response)),
            Err(failed) if failed.code() == Code::Unavailable && skips_silent => {}
            Err(failed) => return Err(failed.context(format_args!("node `{}`", state.nodes[&node].name))),
        }
    }
    Ok(responses)
}

/// Checks that two nodes would run the same types with the same grades.
fn compare(one: (&Member, &NodeTypes), other: (&Member, &NodeTypes)) -> Result<(), String> {
    let [one, other] = [one, other].map(|(member, NodeTypes { types, committed })| Member {
        types: types.clone(),
        committed: committed.clone(),
        ..member.clone()
    });
    let nodes = format!("nodes `{}` and `{}`", one.name, other.name);
    if !one.types().eq(other.types()) {
        return Err(format!("the binaries of {nodes} contain different actor types: give them the same"));
    }
    match one.committed.symmetric_difference(&other.committed).next() {
        Some(name) => Err(format!(
            "`{name}` would have different grades on {nodes}: give them the same `actors.fast` and `actors.committed`"
        )),
        None => Ok(()),
    }
}

/// Asks every node how far it has come with the deployed revision.
pub(super) async fn progress(cluster: &Cluster) -> Result<DeployProgress, Failed> {
    let state = &*read(cluster).await?;
    let Some(revision) = state.deployed_revision().and_then(|number| state.revision(number)) else {
        return Ok(DeployProgress::default());
    };
    let request = &DeployRequest::Progress { sha256: revision.sha256 };
    let ask = |(node, member): (NodeNumber, String)| async move {
        if state.is_switching() {
            return (member, NodeProgress::Waits("the nodes are stopping the previous revision".into()));
        }
        let progress = match cluster.ask_deploying(state, node, request.clone(), PROGRESS_TIMEOUT).await {
            // It has not noticed yet that it was declared dead, and runs the same text as an earlier revision.
            Ok(DeployResponse::Progress(NodeProgress::Runs { .. })) if state.switch_step(node).is_some() => {
                NodeProgress::Waits("it has not started again yet".into())
            }
            Ok(DeployResponse::Progress(progress)) => progress,
            Ok(_) => NodeProgress::Waits(super::peers::unexpected().text),
            Err(_) if state.devices_of(node).next().is_none() => NodeProgress::Down,
            Err(failed) => NodeProgress::Waits(failed.text),
        };
        (member, progress)
    };
    let nodes = join_all(state.nodes.iter().map(|(node, member)| (*node, member.name.clone())).map(ask)).await;
    Ok(DeployProgress { revision: Some(revision.number), nodes: nodes.into_iter().collect() })
}
