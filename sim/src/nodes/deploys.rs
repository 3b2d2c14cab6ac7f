//! An operator deploys revisions while actors on all nodes pass balls, and a node fails at each step of the switch.
//!
//! The simulator has no compiler, so a text only names one of the players' layouts in `layouts.rs`.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ringhold::Registry;
use ringhold::client::{Client, Error};
use ringhold_actor::registry::SourceText;
use ringhold_actor::schema::lineage::Edits;
use ringhold_cluster::state::{State, SwitchStep, apply_source};
use ringhold_node::config;
use ringhold_node::device::{self, host};
use ringhold_node::node::deploy::{Deployer, Loaded, Loader};
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::program::{DeploySource, NodeProgress, RevisionSource};
use ringhold_wire::wire::{Code, Failed};
use tokio::time::{Instant, sleep, timeout};

use super::plan::Mishap;
use super::rally::{PLAYERS, player};
use super::{SETTLE_BUDGET, WELL_BUDGET, World, layouts, mishaps};
use crate::devices::SimDevices;
use crate::recovery::clients::connect;

/// Starts the text of a revision that passes the checks, and whose devices cannot start.
const BROKEN: &str = "broken";
/// The file with which the nodes start, and its text.
const FILE: &str = "actors.rs";
const FIRST: &str = "first 0";
/// How long a node takes to compile a text.
const COMPILE_TIME: Duration = Duration::from_millis(50);
/// How often a ball is passed on, and the pause before the next is served.
const PASSES: u32 = 20;
const SERVE_INTERVAL: Duration = Duration::from_millis(40);
/// A node may pass a step within a millisecond.
const POLL_INTERVAL: Duration = Duration::from_micros(200);

/// A deploy, and what goes wrong with it.
#[derive(Clone, Copy, Debug)]
pub struct Deploy {
    /// Makes the text unique.
    pub edition: usize,
    /// The revision cannot start, and is rolled back.
    pub is_broken: bool,
    /// A revision that would lose the players' counts is tried first.
    pub tries_loss: bool,
    pub trouble: Option<Trouble>,
}

/// A node loses power or its network for a while, at a moment of its part in a deploy.
#[derive(Clone, Copy, Debug)]
pub struct Trouble {
    pub node: u64,
    pub moment: Moment,
    pub is_cut: bool,
    pub span: Duration,
}

/// A step of a deploy, as one node takes it.
#[derive(Clone, Copy, Debug)]
pub enum Moment {
    /// The node has failed before the deploy.
    Before,
    Preparing,
    Reached(SwitchStep),
    /// It has been admitted with the new revision.
    Admitted,
}

impl Moment {
    pub const ALL: [Moment; 6] = [
        Moment::Before,
        Moment::Preparing,
        Moment::Reached(SwitchStep::Serving),
        Moment::Reached(SwitchStep::Holding),
        Moment::Reached(SwitchStep::Stopped),
        Moment::Admitted,
    ];
}

/// Adds the players of a text to the other types.
struct Players(Loaded);

impl Players {
    fn with_text(&self, source: SourceText) -> Loaded {
        let mut registry = Registry::clone(&self.0.registry);
        registry.add_source(vec![layouts::player(&source.text)], None).expect("the type name is unique");
        apply_source(&mut registry, source).expect("a node has packed the lineage");
        Loaded { registry: Arc::new(registry), ..self.0.clone() }
    }
}

impl Loader for Players {
    fn load(&self, source: SourceText) -> BoxFuture<'_, Result<Loaded, Failed>> {
        Box::pin(async move {
            sleep(COMPILE_TIME).await;
            Ok(self.with_text(source))
        })
    }
}

/// Creates the deployer of a new process, which has found this revision on its disk. The registry lacks the players.
pub fn deployer(registry: Registry, config: &config::Config, found: Option<RevisionSource>) -> Arc<Deployer> {
    let loader = Players(Loaded::new(Arc::new(registry), config));
    let is_deployed = found.as_ref().is_some_and(|found| found.is_deployed);
    let first = SourceText { file: FILE.into(), text: FIRST.into(), lineage: Vec::new() };
    let loaded = loader.with_text(found.map_or(first, SourceText::from));
    Deployer::new(Box::new(loader), loaded, is_deployed)
}

/// Devices that cannot run a text that starts with `BROKEN`.
pub struct Choosy(pub Arc<SimDevices>);

impl host::Devices for Choosy {
    fn plan(&self, devices: &config::Devices) -> Result<Vec<host::Planned>, device::Error> {
        self.0.plan(devices)
    }

    fn host(
        &self,
        config: &config::Device,
        sharers: u32,
        workers: usize,
        registry: &Arc<Registry>,
    ) -> io::Result<Box<dyn host::DeviceHost>> {
        if registry.source_text().is_some_and(|source| source.text.starts_with(BROKEN)) {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        self.0.host(config, sharers, workers, registry)
    }
}

/// Checks that all nodes whose work can have an effect run the same text.
pub fn check_one_revision(world: &World) {
    let mut running = world.running();
    running.retain(|(_, node)| {
        node.cluster.lease().is_some_and(|lease| lease.holds())
            && node.router.devices().iter().any(|it| it.is_running())
    });
    for pair in running.windows(2) {
        if pair[0].1.registry.source_text() != pair[1].1.registry.source_text() {
            world.violation(format!("nodes {} and {} run two revisions at once", pair[0].0.number, pair[1].0.number));
        }
    }
}

/// Deploys a text, and rolls it back if it is broken.
pub async fn deploy(world: &Arc<World>, Deploy { edition, is_broken, tries_loss, trouble }: Deploy) {
    let client = connect(world.client_options(true)).await;
    let running = world.newest().and_then(|state| state.current_source());
    let running = running.as_ref().map_or(FIRST, |source| &source.text);
    let (layout, edits) = layouts::after(running);
    let text = format!("{} {edition} {layout}", if is_broken { BROKEN } else { "edition" });
    let deploying = async {
        if tries_loss {
            deploy_loss(world, &client, format!("lossy {edition} {}", layouts::unlike(running))).await?;
        }
        if let Some(Trouble { moment: Moment::Before, span, .. }) = trouble {
            sleep(span / 2).await;
        }
        let failures = deploy_once(world, &client, DeploySource::File { file: FILE.into(), text }, edits).await?;
        if failures.is_empty() == is_broken {
            return Err(format!("edition {edition} came to the failures {failures:?}"));
        }
        let undo = Edits { is_rollback: true, ..Edits::default() };
        if is_broken && let [why, ..] = &deploy_once(world, &client, DeploySource::Rollback(None), undo).await?[..] {
            return Err(format!("a rollback has failed: {why}"));
        }
        Ok(())
    };
    let troubling = async {
        if let Some(trouble) = trouble {
            cause(world, trouble).await;
        }
    };
    if let (Err(why), ()) = tokio::join!(biased; deploying, troubling) {
        world.violation(why);
    }
    let _ = client.close().await;
}

/// Checks that a revision which cannot load the players is refused, before the switch or during it.
async fn deploy_loss(world: &World, client: &Client, text: String) -> Result<(), String> {
    let admin = client.admin();
    let outcome = match admin.deploy(DeploySource::File { file: FILE.into(), text }, Edits::default()).await {
        Ok(deployed) => admin.await_deploy(deployed.revision.number, WELL_BUDGET).await.map(drop),
        Err(error) => Err(error),
    };
    if world.newest().is_some_and(|state| state.deployment().is_some_and(|it| it.refusal().is_some())) {
        // The retraction is another revision.
        world.figures.lock().deploys += 2;
    }
    match outcome {
        Err(error) if error.code() == Code::DataLoss => Ok(()),
        other => Err(format!("a deploy that loses data came to {other:?}")),
    }
}

/// Repeats a deploy that was refused because of a failing node, and checks that exactly one revision was added. Returns why nodes
/// cannot start it.
async fn deploy_once(
    world: &World,
    client: &Client,
    source: DeploySource,
    edits: Edits,
) -> Result<Vec<String>, String> {
    let (admin, began) = (client.admin(), Instant::now());
    let is_transient = |error: &Error| {
        matches!(error.code(), Code::Unavailable | Code::NoQuorum | Code::OutcomeUnknown)
            || !matches!(error, Error::Failed(_))
    };
    let deployed = loop {
        match admin.deploy(source.clone(), edits.clone()).await {
            Ok(deployed) => break deployed.revision.number,
            Err(error) if is_transient(&error) && began.elapsed() < WELL_BUDGET => {
                world.trace.event(format_args!("the deploy is repeated after: {error}"));
                sleep(COMPILE_TIME).await;
            }
            Err(error) => return Err(format!("a deploy has failed: {error}")),
        }
    };
    let deploys = {
        let mut figures = world.figures.lock();
        figures.deploys += 1;
        figures.deploys
    };
    if u64::from(deployed) != deploys + 1 {
        return Err(format!("deploy {deploys} has made revision {deployed}"));
    }
    let progress = admin.await_deploy(deployed, WELL_BUDGET).await;
    world.trace.event(format_args!("revision {deployed} came to {progress:?}"));
    let nodes = progress.map_err(|error| format!("the progress of a deploy is unknown: {error}"))?.nodes;
    let mut failures = Vec::new();
    for node in nodes.values() {
        match node {
            NodeProgress::Failed(why) => failures.push(why.clone()),
            NodeProgress::Runs { unconverted, .. } if !unconverted.is_empty() => {
                return Err(format!("revision {deployed} could not convert {unconverted:?}"));
            }
            _ => {}
        }
    }
    if failures.is_empty() && nodes.values().any(|node| matches!(node, NodeProgress::Waits(_))) {
        return Err(format!("revision {deployed} does not run after {} s: {nodes:?}", WELL_BUDGET.as_secs()));
    }
    Ok(failures)
}

async fn cause(world: &Arc<World>, Trouble { node, moment, is_cut, span }: Trouble) {
    let site = world.pick(node).clone();
    let Some(before) = world.newest() else { return };
    let Some((number, _)) = before.nodes.iter().find(|(_, member)| member.name == site.name()) else { return };
    let step_if_activated =
        |state: &State| (state.deployed_revision() != before.deployed_revision()).then(|| state.switch_step(*number));
    let is_due = |step: Option<SwitchStep>| match (moment, step) {
        (Moment::Reached(wanted), Some(step)) => step >= wanted,
        _ => step.is_none(),
    };
    let due = async {
        match moment {
            Moment::Before => {}
            Moment::Preparing => sleep(COMPILE_TIME).await,
            Moment::Reached(_) | Moment::Admitted => {
                while !world.newest().and_then(|state| step_if_activated(&state)).is_some_and(is_due) {
                    sleep(POLL_INTERVAL).await;
                }
            }
        }
    };
    if timeout(WELL_BUDGET, due).await.is_err() {
        return world.violation(format!("node {} has not come to the moment {moment:?}", site.number));
    }
    world.trace.event(format_args!("node {} fails at the moment {moment:?}", site.number));
    if is_cut {
        mishaps::cut_off(world, &site, (true, true), true, span).await;
    } else {
        world.figures.lock().power_failures += 1;
        site.cut_power(span);
        sleep(span).await;
    }
}

/// Serves balls until the faults have stopped, and then checks that every pass has counted once.
pub async fn play(world: Arc<World>) {
    let client = connect(world.client_options(false).with::<player::Actor>()).await;
    if let Err(why) = serve_and_count(&world, &client).await {
        world.violation(format!("the balls of a deploy: {why}"));
    }
    let _ = client.close().await;
}

async fn serve_and_count(world: &World, client: &Client) -> Result<(), String> {
    let mut served = 0;
    while !world.is_calm() {
        let ball = player::Message::Pass { rally: served, left: PASSES };
        client.tell(u64::from(served) % PLAYERS, ball).await.map_err(|error| error.to_string())?;
        served += 1;
        sleep(SERVE_INTERVAL).await;
    }
    world.well_within(WELL_BUDGET).await?;
    client.settle(SETTLE_BUDGET).await.map_err(|error| error.to_string())?;
    let mut counted = 0;
    let count = |_, player::Reply::Passes { passes }| counted += passes;
    client
        .ask_all(0..PLAYERS, player::Message::Count, SETTLE_BUDGET, count)
        .await
        .map_err(|error| error.to_string())?;
    let is_disturbed =
        world.plan.mishaps.iter().any(|(_, it)| matches!(it, Mishap::Deploy(Deploy { trouble: Some(_), .. })));
    let is_committed = world.plan.config.actors.committed.iter().any(|name| name == "player");
    let passes = u64::from(served) * u64::from(PASSES + 1);
    if counted != passes && (is_committed || !is_disturbed) {
        return Err(format!("{counted} of {passes} passes have counted"));
    }
    Ok(())
}
