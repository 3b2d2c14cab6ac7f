//! The demo from beginning to end: it starts its own nodes, streams the flights through them, and checks the result.

use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::actor::Actor;
use ringhold_actor::registry::Registry;
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{self, Files, Identity, Role};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::chaos::{self, Chaos};
use super::drive::{self, Driven, Harm, Watched, drive};
use super::failover::{self, Kill};
use super::flights::{self, Flight};
use super::nodes::{self, Nodes};
use super::observe::{self, Observed};
use super::reference::Reference;
use super::report::Run;
use crate::client::{self, Client};
use crate::config::{Config, DeviceKind, Fallback};
use crate::node::{self, Environment, Node};
use crate::shipped::counter;
use crate::shipped::flights::{aircraft, airport, carrier};

/// The options of the demo.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct Options {
    /// 3 runs a cluster with one process per node, and kills a node halfway; 1 runs a single node
    /// [default: 3, or 1 with --chaos or a --device other than cpu]
    #[arg(long, value_name = "COUNT", value_parser = node_count)]
    pub nodes: Option<usize>,

    /// Send only this many flights, from the start of the year
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    pub flights: Option<u32>,

    /// Send at most this many flights per second, so that you can watch
    #[arg(long, value_name = "PER_SECOND", value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: Option<u32>,

    /// Run a single node, and kill or hang its device hosts at random moments; every actor's state is still
    /// checked
    #[arg(long)]
    pub chaos: bool,

    /// Keep sending flights until Ctrl-C, and serve the console and Prometheus metrics
    #[arg(long, conflicts_with = "chaos")]
    pub observe: bool,

    /// The kind of device: cpu, or on a single node auto (a GPU if there is one), cuda or emulated (the GPU kernel
    /// on CPU threads; slow, and needs a C++ compiler). With --observe, it applies to the cluster's first node
    #[arg(long, value_name = "KIND", value_parser = device_kind)]
    pub device: Option<DeviceKind>,
}

impl Options {
    /// Returns the number of nodes to start.
    fn count(&self) -> Result<usize, Error> {
        // With several nodes, each has one CPU device, so that any of them can be killed; chaos needs a node in this
        // process.
        let alone = match self.device {
            _ if self.chaos => Some("--chaos"),
            _ if self.observe => None,
            Some(DeviceKind::Auto | DeviceKind::Cuda | DeviceKind::Emulated) => Some("--device with anything but cpu"),
            Some(DeviceKind::Cpu) | None => None,
        };
        match (self.nodes, alone) {
            (Some(count), Some(what)) if count > 1 => Err(Error::OneNode(what)),
            (Some(count), _) => Ok(count),
            (None, Some(_)) => Ok(1),
            (None, None) => Ok(nodes::NAMES.len()),
        }
    }
}

fn node_count(word: &str) -> Result<usize, String> {
    let count = word.parse().ok().filter(|count| [1, nodes::NAMES.len()].contains(count));
    count.ok_or_else(|| format!("must be 1 or {}", nodes::NAMES.len()))
}

fn device_kind(word: &str) -> Result<DeviceKind, String> {
    let found = DeviceKind::ALL.into_iter().find(|(known, _)| *known == word);
    found.map(|(_, kind)| kind).ok_or_else(|| {
        let words: Vec<_> = DeviceKind::ALL.iter().map(|(word, _)| *word).collect();
        format!("must be one of {}", words.join(", "))
    })
}

/// The result of the demo.
#[derive(Clone, Debug)]
pub struct Report {
    /// Whether every state is as expected.
    pub passed: bool,
    /// The machine-readable report.
    pub json: Value,
    /// The human-readable report: tables and the verdict.
    pub text: String,
}

/// Why the demo failed to produce a report.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the demo's flights: {0}")]
    Flights(#[from] flights::Error),
    #[error("this binary does not have the demo's actor type `{0}`: register the types of `ringhold::shipped`")]
    NotRegistered(&'static str),
    #[error("{0} requires a single node: pass --nodes 1, or omit --nodes")]
    OneNode(&'static str),
    #[error("cannot create a directory for the demo's nodes: {0}")]
    Folder(io::Error),
    #[error("cannot start the demo: {0}")]
    Start(io::Error),
    #[error("the demo's node did not start: {0}")]
    Node(#[from] node::Error),
    #[error("the demo's client did not connect: {0}")]
    Identity(#[from] tls::Error),
    #[error("the demo's client did not connect: {0}")]
    Connect(client::Error),
    #[error("cannot send the flights: {0}")]
    Drive(#[from] drive::Error),
    #[error("no chaos: {0}")]
    Chaos(#[from] chaos::Error),
    #[error(transparent)]
    Nodes(#[from] nodes::Error),
    #[error(transparent)]
    Failover(#[from] failover::Error),
    #[error("{why}{logs}")]
    WithLogs { why: Box<Error>, logs: String },
    #[error("interrupted: the demo's nodes were shut down cleanly, and nothing was checked")]
    Interrupted,
}

/// Supervision settings of the node under `--chaos`.
const STALLED_AFTER: Duration = Duration::from_millis(500);
const BACKOFF: Duration = Duration::from_millis(10);
const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the demo, either with a cluster of processes of this binary, or with one node in this process whose device host
/// is a separate process. `registry` is the binary's own registry. SIGINT and SIGTERM stop the demo early, with
/// [`Error::Interrupted`].
pub fn run(options: &Options, registry: Registry) -> Result<Report, Error> {
    let count = options.count()?;
    for (type_id, name) in [
        (aircraft::Actor::TYPE, aircraft::Actor::NAME),
        (airport::Actor::TYPE, airport::Actor::NAME),
        (carrier::Actor::TYPE, carrier::Actor::NAME),
        (counter::Actor::TYPE, counter::Actor::NAME),
    ] {
        registry.get(type_id).ok_or(Error::NotRegistered(name))?;
    }
    let mut flights = flights::shipped()?;
    flights.truncate(options.flights.map_or(usize::MAX, |count| count as usize));
    let reference = Reference::of(&flights);

    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(Error::Start)?;
    if options.observe {
        runtime.block_on(async {
            match count {
                1 => observe_node(&flights, options, registry).await,
                _ => observe_nodes(&flights, options).await,
            }
        })?;
        let text = "the demo's nodes were shut down cleanly\n";
        return Ok(Report { passed: true, json: json!({"observed": true}), text: text.into() });
    }
    let driven = runtime.block_on(async {
        match count {
            1 => with_node(&flights, options, registry).await,
            _ => with_nodes(&flights, options).await,
        }
    })?;

    let mut check = reference.states.check(&driven.found);
    check.strays(driven.actors.saturating_sub(driven.found.len() as u64));
    let run = Run {
        flights: &flights,
        found: &driven.found,
        check: &check,
        nodes: count,
        messages: driven.handled.unwrap_or_else(|| driven.found.messages()),
        messages_expected: reference.messages,
        streaming: driven.streaming,
        device: driven.device,
        recoveries: driven.met.recoveries,
        failover: driven.met.failover,
    };
    Ok(Report { passed: check.passed(), json: run.json(), text: run.text() })
}

/// While this exists, a signal interrupts the demo instead of killing it.
struct Interrupt {
    interrupt: Signal,
    terminate: Signal,
}

impl Interrupt {
    fn new() -> Result<Interrupt, Error> {
        let listen = |kind| signal(kind).map_err(Error::Start);
        Ok(Interrupt { interrupt: listen(SignalKind::interrupt())?, terminate: listen(SignalKind::terminate())? })
    }

    /// Runs the work unless a signal arrives first.
    async fn or<T>(&mut self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        tokio::select! {
            biased;
            _ = self.interrupt.recv() => Err(Error::Interrupted),
            _ = self.terminate.recv() => Err(Error::Interrupted),
            done = work => done,
        }
    }
}

/// Starts a node in its own directory, drives the flights through it, and stops it.
async fn with_node(flights: &[Flight], options: &Options, registry: Registry) -> Result<Driven, Error> {
    let mut interrupt = Interrupt::new()?;
    let folder = folder()?;
    let mut config = Config::default();
    config.node.data_dir = folder.path().into();
    config.node.listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    config.devices.0[0].kind = options.device.unwrap_or(DeviceKind::Auto);
    if matches!(config.devices.0[0].kind, DeviceKind::Auto | DeviceKind::Cuda) {
        // Otherwise the demo would finish on the CPU while the GPU's kernel is being compiled.
        config.devices.0[0].fallback = Fallback::None;
    }
    if options.chaos {
        // The host failures are injected, so restart hosts without a growing backoff, and detect hangs quickly.
        config.supervision.stalled_after = STALLED_AFTER;
        (config.supervision.restart_backoff_min, config.supervision.restart_backoff_max) = (BACKOFF, BACKOFF);
        // A stream that lasts seconds should have checkpoints between the faults too.
        config.checkpoints.interval = CHECKPOINT_INTERVAL;
    }
    let node = Node::start(&config, registry, Environment::real(&config)?).await?;
    let address = node.address().to_string();
    invite(options, &address, folder.path());

    let harm = match options.chaos {
        true => Harm::Chaos(Chaos::new(node.router().devices(), Arc::new(RealNetwork), flights.len() as u64)),
        false => Harm::None,
    };
    let driven = interrupt
        .or(async {
            let identity = Identity::load(Files::client(&folder.path().join("tls")), Role::Client, &RealNetwork)?;
            let admin = client::Options { admin: true, ..client::Options::new(&address, identity.clone()) };
            let client = connect([address], identity).await?;
            let watched = [Arc::new(Watched::connect(admin).await.map_err(Error::Connect)?)];
            let driven = drive(&client, &watched, flights, options.rate, harm).await?;
            client.close().await.map_err(drive::Error::Client)?;
            Ok(driven)
        })
        .await;
    node.drain().await;
    driven
}

/// Starts a cluster of processes, drives the flights through it while one of them is killed, and stops it.
async fn with_nodes(flights: &[Flight], options: &Options) -> Result<Driven, Error> {
    let mut interrupt = Interrupt::new()?;
    let folder = folder()?;
    let mut nodes = Nodes::new(folder.path());
    let driven = interrupt
        .or(async {
            nodes.start().await?;
            let first = &nodes.all()[0];
            invite(options, &first.address, &nodes.data_dir(first.name));
            let addresses: Vec<String> = nodes.all().iter().map(|node| node.address.clone()).collect();
            let watched: Vec<_> = nodes.all().iter().map(|node| node.watched.clone()).collect();
            let kill = Kill::new(&nodes, nodes.identity()?, flights.len() as u64).await?;
            let client = connect(addresses, nodes.identity()?).await?;
            let harm = Harm::Kill(Some(kill));
            let driven = tokio::select! {
                biased;
                driven = drive(&client, &watched, flights, options.rate, harm) => driven?,
                ended = nodes.ended() => return Err(ended.into()),
            };
            Ok(driven)
        })
        .await;
    // Read the logs before the nodes are told to stop.
    let logs = nodes.logs();
    nodes.stop().await;
    driven.map_err(|why| match why {
        Error::Interrupted => why,
        why => Error::WithLogs { why: Box::new(why), logs },
    })
}

/// Streams flights through one node until a signal arrives.
async fn observe_node(flights: &[Flight], options: &Options, registry: Registry) -> Result<(), Error> {
    let mut interrupt = Interrupt::new()?;
    let folder = folder()?;
    let metrics = observe::free_address().map_err(Error::Start)?;
    let mut config = Config::default();
    config.node.data_dir = folder.path().into();
    config.node.listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    config.devices.0[0].kind = options.device.unwrap_or(DeviceKind::Auto);
    config.health.listen = Some(metrics);
    let node = Node::start(&config, registry, Environment::real(&config)?).await?;
    let address = node.address().to_string();
    let streamed = interrupt
        .or(async {
            let identity = Identity::load(Files::client(&folder.path().join("tls")), Role::Client, &RealNetwork)?;
            let addresses = [address];
            let observed =
                Observed { addresses: &addresses, data_dir: folder.path(), metrics: &[metrics], processes: &[] };
            let _observers = observe::start(folder.path(), observed).await.map_err(Error::Start)?;
            let client = connect(addresses, identity).await?;
            Ok(observe::stream(&client, flights, options.rate).await?)
        })
        .await;
    node.drain().await;
    until_interrupted(streamed)
}

/// Like `observe_node`, with a cluster of processes.
async fn observe_nodes(flights: &[Flight], options: &Options) -> Result<(), Error> {
    let mut interrupt = Interrupt::new()?;
    let folder = folder()?;
    let mut nodes = Nodes::new(folder.path());
    for _ in nodes::NAMES {
        nodes.metrics.push(observe::free_address().map_err(Error::Start)?);
    }
    nodes.lease = Some(observe::LEASE);
    nodes.first_device = options.device.unwrap_or(DeviceKind::Cpu);
    let streamed = interrupt
        .or(async {
            nodes.start().await?;
            let addresses: Vec<String> = nodes.all().iter().map(|node| node.address.clone()).collect();
            let data_dir = &nodes.data_dir(nodes::NAMES[0]);
            let observed =
                Observed { addresses: &addresses, data_dir, metrics: &nodes.metrics, processes: nodes.all() };
            let _observers = observe::start(folder.path(), observed).await.map_err(Error::Start)?;
            let client = connect(addresses, nodes.identity()?).await?;
            tokio::select! {
                biased;
                streamed = observe::stream(&client, flights, options.rate) => Ok(streamed?),
                ended = nodes.all_ended(observe::gone) => Err(ended.into()),
            }
        })
        .await;
    let logs = nodes.logs();
    nodes.stop().await;
    until_interrupted(streamed).map_err(|why| Error::WithLogs { why: Box::new(why), logs })
}

/// A signal is the normal way to stop this mode, so it is not an error.
fn until_interrupted(streamed: Result<(), Error>) -> Result<(), Error> {
    match streamed {
        Err(Error::Interrupted) => Ok(()),
        streamed => streamed,
    }
}

fn folder() -> Result<TempDir, Error> {
    tempfile::Builder::new().prefix("ringhold-demo-").tempdir().map_err(Error::Folder)
}

/// Tells the user how to watch, if the demo is slow enough.
fn invite(options: &Options, address: &str, data_dir: &Path) {
    if options.rate.is_some() {
        let folder = data_dir.display();
        // If stderr is closed, there is no user to tell.
        let _ = writeln!(
            io::stderr(),
            "to watch from another terminal: ringhold status --address {address} --data-dir {folder}"
        );
    }
}

/// Connects to the first of these addresses that answers, and thereby to its cluster.
async fn connect(addresses: impl IntoIterator<Item = String>, identity: Identity) -> Result<Client, Error> {
    let mut options = client::Options::new("", identity).with::<aircraft::Actor>().with::<counter::Actor>();
    options.addresses = addresses.into_iter().collect();
    options.ask_deadline = failover::LIMIT;
    Client::connect(options).await.map_err(Error::Connect)
}
