//! Samples the nodes once a second from its own thread: their resource use, and how long asks take meanwhile.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ringhold::Key;
use ringhold::client::{Client, Options};
use serde::Serialize;
use tokio::sync::Mutex;

use super::actors::cell;
use super::nodes::{Devices, devices};
use crate::harness::process::{allocated_bytes, open_files, resident_bytes};
use crate::harness::{Cluster, Failure, ms_since, on_this_thread, percentile};

/// The number of tasks that ask, one ask at a time, and the pause between an answer and the next ask.
const ASKING: u64 = 8;
const REST: Duration = Duration::from_millis(4);

/// The sample of one second.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Sample {
    /// Seconds since the watch began.
    pub at_s: f64,
    /// The memory of the nodes and their device hosts.
    pub memory_bytes: u64,
    pub files: u64,
    pub disk_bytes: u64,
    /// The memory of this program, which runs the clients.
    pub clients_memory_bytes: u64,
    /// Messages that the devices have handled so far. `restarts` counts how often one of their hosts was replaced.
    pub handled: u64,
    pub restarts: u32,
    /// Bytes of messages that wait for a checkpoint. `checkpoint_ms` is the longest of the devices' latest checkpoints.
    pub retained_bytes: u64,
    pub checkpoint_ms: u64,
    pub pause_ms: u64,
    pub asks: usize,
    /// `None` if nothing was answered.
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
    pub longest_ms: Option<f64>,
}

/// Everything that the watch has seen.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    pub samples: Vec<Sample>,
    pub asks_failed: u64,
    /// Why the first ask failed.
    pub why: Option<String>,
}

/// A running watch.
pub struct Watch {
    pub began: Instant,
    seen: Arc<Mutex<Seen>>,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Result<(), Failure>>,
}

/// A node that is watched.
struct Watched {
    options: Options,
    process: u32,
    data: PathBuf,
}

impl Watch {
    /// Starts a watch that asks random cells out of `cells`.
    pub fn start(cluster: &Cluster, cells: u64) -> Result<Watch, Failure> {
        let began = Instant::now();
        let (seen, stop) = (Arc::new(Mutex::new(Seen::default())), Arc::new(AtomicBool::new(false)));
        let mut nodes = Vec::new();
        for (place, node) in cluster.nodes.iter().enumerate() {
            let options = Options { admin: true, ..cluster.options(&[place])? };
            nodes.push(Watched { options, process: node.process.id(), data: node.data.clone() });
        }
        let all: Vec<usize> = (0..nodes.len()).collect();
        let (options, into, until) = (cluster.options(&all)?, seen.clone(), stop.clone());
        let thread = std::thread::spawn(move || on_this_thread(watch(nodes, options, cells, began, into, until)));
        Ok(Watch { began, seen, stop, thread })
    }

    pub async fn end(self) -> Result<Seen, Failure> {
        self.stop.store(true, Relaxed);
        tokio::task::spawn_blocking(|| self.thread.join()).await?.map_err(|_| "the watch panicked")??;
        Ok(std::mem::take(&mut *self.seen.lock().await))
    }
}

async fn watch(
    nodes: Vec<Watched>,
    options: Options,
    cells: u64,
    began: Instant,
    seen: Arc<Mutex<Seen>>,
    stop: Arc<AtomicBool>,
) -> Result<(), Failure> {
    let client = Client::connect(options).await?;
    let took = Arc::new(Mutex::new(Vec::new()));
    for number in 0..ASKING {
        tokio::spawn(ask(client.clone(), number, cells, took.clone(), seen.clone()));
    }
    let mut clients = Vec::new();
    for node in &nodes {
        clients.push(Client::connect(node.options.clone()).await?);
    }
    // Keep each node's last report, because it may be too busy to answer.
    let mut said = vec![Devices::default(); nodes.len()];
    let mut next = tokio::time::interval(Duration::from_secs(1));
    next.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    next.tick().await;
    while !stop.load(Relaxed) {
        next.tick().await;
        for (client, said) in clients.iter().zip(&mut said) {
            if let Ok(devices) = devices(client, Duration::from_millis(500)).await {
                *said = devices;
            }
        }
        let took = std::mem::take(&mut *took.lock().await);
        let ask_ms = |part| (!took.is_empty()).then(|| percentile(&took, part));
        let mut sample = Sample {
            at_s: began.elapsed().as_secs_f64(),
            memory_bytes: 0,
            files: 0,
            disk_bytes: 0,
            clients_memory_bytes: resident_bytes(&[std::process::id()]),
            handled: said.iter().map(|said| said.handled).sum(),
            restarts: said.iter().map(|said| said.restarts).sum(),
            retained_bytes: said.iter().map(|said| said.retained_bytes).sum(),
            checkpoint_ms: said.iter().map(|said| said.checkpoint_ms).max().unwrap_or(0),
            pause_ms: said.iter().map(|said| said.pause_ms).max().unwrap_or(0),
            asks: took.len(),
            p50_ms: ask_ms(0.5),
            p99_ms: ask_ms(0.99),
            longest_ms: ask_ms(1.0),
        };
        for (node, said) in nodes.iter().zip(&said) {
            let processes: Vec<u32> = std::iter::once(node.process).chain(said.hosts.iter().copied()).collect();
            sample.memory_bytes += resident_bytes(&processes);
            sample.files += open_files(&processes);
            sample.disk_bytes += allocated_bytes(&node.data);
        }
        seen.lock().await.samples.push(sample);
    }
    Ok(())
}

/// Asks one cell after another, and records how many milliseconds each answer took.
async fn ask(client: Client, number: u64, cells: u64, took: Arc<Mutex<Vec<f64>>>, seen: Arc<Mutex<Seen>>) {
    let mut key = number;
    loop {
        key = key.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let asked = Instant::now();
        match client.ask(Key((key >> 20) % cells), cell::Message::Read).await {
            Ok(_) => took.lock().await.push(ms_since(asked)),
            Err(error) => {
                let mut seen = seen.lock().await;
                seen.asks_failed += 1;
                seen.why.get_or_insert_with(|| error.to_string());
            }
        }
        tokio::time::sleep(REST).await;
    }
}
