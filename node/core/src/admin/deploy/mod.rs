//! Coordinates a deploy: has every node prepare the revision, and then activates it with one command.
//!
//! Preparing changes nothing, so a coordinator that fails leaves nothing to clean up. After the activation the nodes need no coordinator.

pub(crate) mod losses;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use ringhold_actor::registry::SourceText;
use ringhold_cluster::failpoint;
use ringhold_cluster::state::{
    Activation, Command, Deployment, Member, NAME_BYTES_MAX, NewRevision, NodeNumber, NodeTypes, Refused, State,
};
use ringhold_wire::wire::program::{Deploy, DeployProgress, DeploySource, Deployed, NodeProgress, TypePlan};
use ringhold_wire::wire::{self, Code, Failed};
use tokio::time::{Instant, sleep};

use super::{control_failure, refusal};
use crate::membership::Cluster;
use crate::membership::deploy::{DeployRequest, DeployResponse, Misfits};
use crate::runtime::failpoint::Failpoint;

/// The timeout for a quorum to answer.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for a node to prepare a revision, which includes compiling it for the node's GPUs.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(1_800);
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a deploy waits for a silent node to return, or to lose its devices.
const PATIENCE: Duration = Duration::from_secs(5);
/// The agreed state keeps no larger plan.
const PLAN_BYTES_MAX: usize = 64 << 10;
/// An encoded value starts with its length.
const LENGTH_BYTES: usize = 4;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Returns once the revision is activated, or checked. After any error but [`Code::OutcomeUnknown`], this call has changed nothing.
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
    let repeated = state.deployment().filter(|deployment| deployment.id == request.id);
    if let Some((deployed, deployment)) = deployed.as_ref().zip(repeated) {
        if let Some(refusal) = deployment.refusal() {
            return Err(Failed::new(Code::DataLoss, refusal));
        }
        return Ok(Deployed { revision: deployed.revision.clone(), is_new: true, plan: stored_plan(deployment) });
    }
    state.check_deploy(request.replaces).map_err(failure)?;
    let mut source = source_of(&state, &request.source)?;
    if let Some(deployed) = deployed {
        if deployed.text == source.text {
            return Ok(Deployed { revision: deployed.revision, is_new: false, plan: BTreeMap::new() });
        }
        source.lineage = deployed.lineage;
    }
    let is_rollback = matches!(request.source, DeploySource::Rollback(_));
    // While no node can start the deployed revision, none takes over the devices of a dead one.
    let skips_silent = is_rollback && is_last;
    let Prepared { revision, types, plan } = prepare(cluster, &state, source, request, skips_silent).await?;
    if request.is_check {
        return Ok(Deployed { revision: revision.revision(), is_new: true, plan });
    }
    let runs = state.nodes.iter().map(|(node, member)| (*node, member.incarnation)).collect();
    let kept = wire::encode(&plan).ok().filter(|plan| plan.len() <= PLAN_BYTES_MAX).unwrap_or_default();
    let activation =
        Activation { id: request.id, replaces: request.replaces, is_rollback, revision, types, plan: kept, runs };
    let proposed = cluster.control().propose(Command::Activate(Box::new(activation)), QUORUM_TIMEOUT).await;
    proposed.map_err(|why| control_failure(&why))?.map_err(failure)?;
    let activated = cluster.control().read(QUORUM_TIMEOUT).await.ok();
    let activated = activated.filter(|state| state.deployment().is_some_and(|deployment| deployment.id == request.id));
    if let Some(refusal) = activated.as_ref().and_then(|state| state.deployment()?.refusal()) {
        return Err(Failed::new(Code::DataLoss, refusal));
    }
    match activated.and_then(|state| state.revision(state.deployed_revision()?)) {
        Some(revision) => Ok(Deployed { revision, is_new: true, plan }),
        None => Err(Failed::new(Code::OutcomeUnknown, "cannot confirm the deploy: see `ringhold program`")),
    }
}

/// Returns the plan of a deploy, which is empty if it was too large to keep.
pub(crate) fn stored_plan(deployment: &Deployment) -> BTreeMap<String, TypePlan> {
    deployment.plan.get(LENGTH_BYTES..).and_then(|plan| wire::decode(plan).ok()).unwrap_or_default()
}

async fn read(cluster: &Cluster) -> Result<Arc<State>, Failed> {
    cluster.control().read(QUORUM_TIMEOUT).await.map_err(|why| control_failure(&why))
}

fn failure(refused: Refused) -> Failed {
    match refused {
        Refused::Switching | Refused::StartedAgain(_) => Failed::new(Code::Unavailable, refused.to_string()),
        _ => refusal(&refused),
    }
}

/// Returns the text to deploy, without a lineage.
fn source_of(state: &State, source: &DeploySource) -> Result<SourceText, Failed> {
    match source {
        DeploySource::File { file, .. } if file.len() > NAME_BYTES_MAX => {
            Err(Failed::new(Code::InvalidRequest, format!("the file's name has more than {NAME_BYTES_MAX} bytes")))
        }
        DeploySource::File { file, text } => {
            Ok(SourceText { file: file.clone(), text: text.clone(), lineage: Vec::new() })
        }
        DeploySource::Rollback(revision) => {
            let Some(revision) = revision.or_else(|| state.deployment()?.rollback) else {
                let text =
                    "no deploy has replaced an earlier revision. Name one of those that `ringhold program` lists";
                return Err(Failed::new(Code::NotFound, text));
            };
            Ok(SourceText { lineage: Vec::new(), ..state.find_source(Some(revision))?.into() })
        }
    }
}

/// A revision that the nodes have compiled and checked.
struct Prepared {
    revision: NewRevision,
    /// The types that all nodes will have.
    types: NodeTypes,
    plan: BTreeMap<String, TypePlan>,
}

/// Has the nodes compile and check a text. `source` has the lineage of the deployed revision.
async fn prepare(
    cluster: &Cluster,
    state: &State,
    mut source: SourceText,
    request: &Deploy,
    skips_silent: bool,
) -> Result<Prepared, Failed> {
    let plan = DeployRequest::Plan { source: source.clone(), edits: request.edits.clone() };
    let planned = cluster.ask_deploying(state, cluster.number(), plan, PREPARE_TIMEOUT).await;
    let planned = planned.map_err(|failed| match failed.code() {
        Code::InvalidArgument => failed,
        _ => of_node(failed, state, cluster.number()),
    });
    let DeployResponse::Planned { lineage, changes } = planned? else { return Err(super::peers::unexpected()) };
    source.lineage = lineage;
    ask_all(cluster, state, &DeployRequest::Compile(source.clone()), skips_silent).await?;

    let type_plan = |(name, changes): (String, _)| {
        let consumers = state.consumers().map(|of| of.opening).filter(|of| of.type_name == name).map(|of| of.name);
        let plan = TypePlan { changes, actors: 0, consumers: consumers.collect() };
        (name, plan)
    };
    let mut plan: BTreeMap<_, _> = changes.into_iter().map(type_plan).collect();
    let check = DeployRequest::Check { source, author: request.author.clone() };
    let mut unloadable = BTreeSet::new();
    let mut misfits = BTreeMap::<String, Misfits>::new();
    let mut checks = BTreeMap::new();
    for (node, response) in ask_all(cluster, state, &check, skips_silent).await? {
        let DeployResponse::Checked(mut checked) = response else { return Err(super::peers::unexpected()) };
        for (name, of) in &mut plan {
            of.actors += checked.actors.get(name).unwrap_or(&0);
        }
        unloadable.append(&mut checked.unloadable);
        for (name, found) in std::mem::take(&mut checked.misfits) {
            misfits.entry(name).and_modify(|known| known.count += found.count).or_insert(found);
        }
        checks.insert(node, checked);
    }
    failpoint!(Failpoint::MissesMisfits => (unloadable, misfits) = Default::default());
    losses::refuse(&unloadable, &misfits, &plan)?;
    let (first, checked) =
        checks.pop_first().ok_or_else(|| Failed::new(Code::Unavailable, "no node has prepared the revision"))?;
    for (other, others) in &checks {
        let compared = compare((&state.nodes[&first], &checked.types), (&state.nodes[other], &others.types));
        compared.map_err(|why| Failed::new(Code::Conflict, why))?;
    }
    Ok(Prepared { revision: checked.revision, types: checked.types, plan })
}

fn of_node(failed: Failed, state: &State, node: NodeNumber) -> Failed {
    match state.nodes.get(&node) {
        Some(member) => failed.context(format_args!("node `{}`", member.name)),
        None => failed,
    }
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
            Err(failed) => return Err(of_node(failed, state, node)),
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
    let Some((revision, id)) = state.deployed_revision().zip(state.deployed_id()) else {
        return Ok(DeployProgress::default());
    };
    let request = &DeployRequest::Progress { id };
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
    let refusal = state.deployment().and_then(Deployment::refusal);
    Ok(DeployProgress { revision: Some(revision), refusal, nodes: nodes.into_iter().collect() })
}
