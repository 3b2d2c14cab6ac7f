//! Drives flights through nodes as any client would: streams them, waits, and reads every state back.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::{Duration, Instant};

use ringhold_actor::actor::Actor;
use ringhold_actor::id::Key;
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::{DeviceKind, DeviceStatus, Request, Response};
use tokio::task::{JoinError, JoinSet};

use super::chaos::{self, Chaos, Recovery};
use super::failover::{self, Failover, Kill};
use super::feed;
use super::flights::Flight;
use super::report::thousands;
use super::states::States;
use crate::client::{self, AskError, Client, Snapshot, TableError};
use crate::progress::{Progress, Unit};
use crate::shipped::counter;
use crate::shipped::flights::{aircraft, airport, carrier};

/// The result of a run over one node or several.
pub struct Driven {
    pub found: States,
    /// The time from the first flight sent to the last message handled.
    pub streaming: Duration,
    /// The number of messages that the devices report as handled; `None` if a node was killed, since its counts are
    /// lost.
    pub handled: Option<u64>,
    /// The number of existing actors, as counted by the devices.
    pub actors: u64,
    /// A description of the devices at the start, for the text and JSON reports.
    pub device: String,
    pub met: Met,
}

/// The faults that are injected into the nodes while the flights stream.
pub enum Harm {
    None,
    Chaos(Chaos),
    Kill(Option<Kill>),
}

/// The faults that the nodes have survived.
#[derive(Default)]
pub struct Met {
    /// The recoveries of devices, with `--chaos`.
    pub recoveries: Option<Vec<Recovery>>,
    /// The failover, if a node was killed.
    pub failover: Option<Failover>,
}

/// A node under load, and the client that monitors it.
pub struct Watched {
    client: Client,
    gone: AtomicBool,
}

impl Watched {
    /// Connects to the node at the address in `options`.
    pub async fn connect(options: client::Options) -> Result<Watched, client::Error> {
        let client = Client::connect(options).await?;
        Ok(Watched { client, gone: AtomicBool::new(false) })
    }

    /// Sends a request, and retries after errors until `limit` has passed. On an overloaded machine, a node may be
    /// declared dead at any time and return a moment later.
    pub async fn request(&self, request: Request, limit: Duration) -> Result<Response, client::Error> {
        let began = Instant::now();
        loop {
            match self.client.request(request.clone(), limit).await {
                Err(_) if began.elapsed() < limit => tokio::time::sleep(RETRY_PAUSE).await,
                answer => return answer,
            }
        }
    }

    /// Marks the node as killed: it gets no more requests.
    pub fn set_gone(&self) {
        self.gone.store(true, SeqCst);
    }

    pub fn is_gone(&self) -> bool {
        self.gone.load(SeqCst)
    }
}

/// Why the flights were not processed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Client(#[from] client::Error),
    #[error(transparent)]
    Chaos(#[from] chaos::Error),
    #[error(transparent)]
    Failover(#[from] failover::Error),
    #[error("the nodes still had {queued} messages queued after {} s; `ringhold status` shows where", waited.as_secs())]
    Unsettled { queued: u64, waited: Duration },
    #[error("the nodes did not confirm the flights: {0}")]
    Unconfirmed(Box<AskError>),
    #[error("unexpected response from a node to {asked}")]
    Strange { asked: &'static str },
    #[error("cannot read the states back: {0}")]
    Table(#[from] TableError),
}

/// How long the actors may take to finish after the last flight was sent.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of each request about devices.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The number of flights between two progress updates.
const PROGRESS_STEP: u64 = 512;
/// The most flights that are sent to a cluster before it has confirmed the earlier ones. Nodes admit tells much faster than they commit
/// their consequences. Every checkpoint would contain that backlog, and a failover waits for several checkpoints in a row.
const WINDOW: u64 = 8_192;
/// The number of actors that confirm a window: enough to have some on every device.
const WITNESSES: usize = 32;

/// Streams all flights, at most `rate` a second, while injecting the faults of `harm`. Returns the states of the
/// actors after the last message was handled.
pub async fn drive(
    client: &Client,
    nodes: &[Arc<Watched>],
    flights: &[Flight],
    rate: Option<u32>,
    harm: Harm,
) -> Result<Driven, Error> {
    let before = devices(nodes).await?;
    let started = Instant::now();
    let met = stream(client, flights, rate, harm).await?;
    settle(client, nodes).await?;
    let streaming = started.elapsed();
    let after = devices(nodes).await?;
    let counted = !nodes.iter().any(|node| node.is_gone());
    Ok(Driven {
        found: read_back(client).await?,
        streaming,
        handled: counted.then(|| handled(&after).saturating_sub(handled(&before))),
        actors: after.iter().map(|device| device.actors).sum(),
        device: name(&before),
        met,
    })
}

/// Streams the flights. Returns the faults that were survived.
async fn stream(client: &Client, flights: &[Flight], rate: Option<u32>, mut harm: Harm) -> Result<Met, Error> {
    let unit = Unit { text: |count| thousands(count as i64), what: "flights" };
    let mut progress = Progress::new(flights.len() as u64, unit, Duration::ZERO);
    let recoveries = matches!(harm, Harm::Chaos(_)).then(Vec::new);
    let mut met = Met { recoveries, failover: None };
    let is_cluster = matches!(harm, Harm::Kill(_));
    let mut under_way = JoinSet::new();
    let started = Instant::now();
    // Paced flights are sent in batches of 10 ms.
    let step = rate.map_or(PROGRESS_STEP, |rate| (rate as u64 / 100).clamp(1, PROGRESS_STEP));
    for ((aircraft, message), number) in feed::messages(flights).zip(1u64..) {
        client.tell(aircraft, message).await?;
        while let Some(blow) = harm.due(number) {
            // One fault at a time. Flights stream while a device recovers, but not past the next fault.
            survived(under_way.join_next().await, &progress, &mut met)?;
            under_way.spawn(blow);
        }
        if is_cluster && number % WINDOW == 0 {
            confirm(client).await?;
        }
        if number % step == 0 {
            progress.at(number);
            survived(under_way.try_join_next(), &progress, &mut met)?;
            if let Some(rate) = rate {
                let due = started + Duration::from_secs_f64(number as f64 / rate as f64);
                tokio::time::sleep_until(due.into()).await;
            }
        }
    }
    survived(under_way.join_next().await, &progress, &mut met)?;
    Ok(met)
}

/// Waits until every device has committed the flights that were sent to it. The `counter`s that reply leave no state behind.
async fn confirm(client: &Client) -> Result<(), Error> {
    let mut asks = client.asks((0..WITNESSES as u64).map(|key| (Key(key), counter::Message::Stop)), WITNESSES);
    while let Some((_, answer)) = asks.next().await {
        answer.map_err(|why| Error::Unconfirmed(Box::new(why)))?;
    }
    Ok(())
}

/// A fault that was survived.
enum Survived {
    Recovery(Recovery),
    Failover(Failover),
}

impl fmt::Display for Survived {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Survived::Recovery(recovery) => recovery.fmt(f),
            Survived::Failover(failover) => failover.fmt(f),
        }
    }
}

impl Harm {
    /// Returns the fault that is due now that this many flights have been sent.
    fn due(&mut self, sent: u64) -> Option<BoxFuture<'static, Result<Survived, Error>>> {
        match self {
            Harm::None => None,
            Harm::Chaos(chaos) => {
                let blow = chaos.due(sent)?;
                Some(Box::pin(async { Ok(Survived::Recovery(blow.await?)) }))
            }
            Harm::Kill(kill) => {
                let kill = kill.take_if(|kill| kill.after() <= sent)?;
                Some(Box::pin(async { Ok(Survived::Failover(kill.strike().await?)) }))
            }
        }
    }
}

/// Shows and records a fault that was survived, if there was one.
fn survived(
    joined: Option<Result<Result<Survived, Error>, JoinError>>,
    progress: &Progress,
    met: &mut Met,
) -> Result<(), Error> {
    let Some(joined) = joined else { return Ok(()) };
    let survived = joined.expect("the task neither panics nor is aborted while it is awaited")?;
    progress.say(&survived.to_string());
    match survived {
        Survived::Recovery(recovery) => met.recoveries.get_or_insert_default().push(recovery),
        Survived::Failover(failover) => met.failover = Some(failover),
    }
    Ok(())
}

/// Waits until no messages are left: none in flight to a node, queued in a node, or in flight between nodes.
async fn settle(client: &Client, nodes: &[Arc<Watched>]) -> Result<(), Error> {
    client.flush().await?;
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    let mut last = None;
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        let request = Request::Settle { timeout_ms: left.as_millis() as u64 };
        let mut queued = 0;
        for node in nodes.iter().filter(|node| !node.is_gone()) {
            match node.request(request.clone(), left + REQUEST_TIMEOUT).await? {
                Response::Settled(settled) if settled.settled => {}
                Response::Settled(settled) => queued += settled.queued.max(1),
                _ => return Err(Error::Strange { asked: "a request to settle" }),
            }
        }
        if queued > 0 {
            return Err(Error::Unsettled { queued, waited: SETTLE_TIMEOUT });
        }
        // Each node was idle when it was asked, but not necessarily all at the same time. If no node has handled a
        // message between two such rounds, no node has sent one to another node either.
        let now = handled(&devices(nodes).await?);
        if last.replace(now) == Some(now) {
            return Ok(());
        }
    }
}

/// Returns the states of all actors, from one snapshot of the cluster. Retries if a node fails in the meantime.
async fn read_back(client: &Client) -> Result<States, TableError> {
    let began = Instant::now();
    loop {
        let read = async {
            let snapshot = client.snapshot().await?;
            let states = States {
                aircraft: states_of::<aircraft::Actor>(&snapshot).await?,
                airports: states_of::<airport::Actor>(&snapshot).await?,
                carriers: states_of::<carrier::Actor>(&snapshot).await?,
            };
            snapshot.close().await;
            Ok(states)
        };
        match read.await {
            Err(_) if began.elapsed() < SETTLE_TIMEOUT => tokio::time::sleep(RETRY_PAUSE).await,
            read => return read,
        }
    }
}

async fn states_of<A: Actor>(snapshot: &Snapshot) -> Result<BTreeMap<Key, A::State>, TableError> {
    let (mut rows, mut states) = (snapshot.table::<A>().rows()?, BTreeMap::new());
    while let Some(row) = rows.next().await? {
        states.insert(row.key, *row.state);
    }
    Ok(states)
}

/// Returns the devices of all nodes that were not killed.
async fn devices(nodes: &[Arc<Watched>]) -> Result<Vec<DeviceStatus>, Error> {
    let mut all = Vec::new();
    for node in nodes.iter().filter(|node| !node.is_gone()) {
        match node.request(Request::Devices, REQUEST_TIMEOUT).await? {
            Response::Devices(devices) => all.extend(devices),
            _ => return Err(Error::Strange { asked: "a request for its devices" }),
        }
    }
    Ok(all)
}

fn handled(devices: &[DeviceStatus]) -> u64 {
    devices.iter().map(|device| device.handled).sum()
}

/// Returns a text such as `cpu (2 workers)`; several devices are joined by `, `.
fn name(devices: &[DeviceStatus]) -> String {
    let one = |device: &DeviceStatus| {
        let kind = match device.kind {
            DeviceKind::Cpu => "cpu",
            DeviceKind::Cuda => "cuda",
            DeviceKind::Emulated => "emulated",
        };
        let workers = device.workers.len();
        format!("{kind} ({workers} worker{})", if workers == 1 { "" } else { "s" })
    };
    devices.iter().map(one).collect::<Vec<_>>().join(", ")
}
