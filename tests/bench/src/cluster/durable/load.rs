//! The loads, the client loop that applies them, and the samples that it records.

use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::task::{JoinSet, LocalSet};
use tokio::time::sleep_until;

use super::ledger::Ledger;
use crate::harness::{Failure, percentile};

/// The interval between the deposits of [`Load::Paced`].
const PACE_INTERVAL: Duration = Duration::from_millis(1);

/// The requests of a turn. The number is that of the callers, each of which has at most one request outstanding.
#[derive(Clone, Copy)]
pub enum Load {
    Deposits(usize),
    /// Deposits that each have a new idempotency key.
    KeyedDeposits(usize),
    /// 1,000 deposits a second over all callers.
    Paced(usize),
    Transfers(usize),
    /// Batches of deposits, in the form that suits the system.
    Batches,
}

impl Load {
    pub fn callers(self, for_batches: usize) -> usize {
        match self {
            Load::Deposits(callers)
            | Load::KeyedDeposits(callers)
            | Load::Paced(callers)
            | Load::Transfers(callers) => callers,
            Load::Batches => for_batches,
        }
    }
}

/// A caller's access to a server. Each method returns once its change is durable.
pub trait Caller: 'static {
    /// The number of deposits in a batch.
    const BATCH: usize;

    async fn deposit(&mut self, key: u64) -> Result<(), Failure>;
    async fn keyed_deposit(&mut self, _key: u64) -> Result<(), Failure> {
        Err("this system has no idempotency keys".into())
    }
    async fn deposit_batch(&mut self, keys: &[u64]) -> Result<(), Failure>;
    async fn transfer(&mut self, from: u64, to: u64) -> Result<(), Failure>;
}

/// The measurements of one or more turns.
#[derive(Default)]
pub struct Sample {
    pub operations: u64,
    pub seconds: f64,
    /// One entry per request. A batch is one request.
    pub latencies_ms: Vec<f64>,
    /// The block device's counters, or zero if they were not measured.
    pub bytes: u64,
    pub syncs: u64,
}

impl Sample {
    pub fn record(&mut self, operations: u64, latency: Duration) {
        self.operations += operations;
        self.latencies_ms.push(latency.as_secs_f64() * 1e3);
    }

    pub fn merge(&mut self, other: Sample) {
        self.operations += other.operations;
        self.seconds += other.seconds;
        self.latencies_ms.extend(other.latencies_ms);
        self.bytes += other.bytes;
        self.syncs += other.syncs;
    }

    pub fn per_second(&self) -> f64 {
        self.operations as f64 / self.seconds
    }

    pub fn p50_ms(&self) -> f64 {
        self.percentile_ms(0.5)
    }

    pub fn max_ms(&self) -> f64 {
        self.percentile_ms(1.0)
    }

    pub fn percentile_ms(&self, part: f64) -> f64 {
        let mut sorted = self.latencies_ms.clone();
        sorted.sort_by(f64::total_cmp);
        percentile(&sorted, part)
    }

    pub fn bytes_each(&self) -> Option<f64> {
        (self.bytes > 0).then_some(self.bytes as f64 / self.operations as f64)
    }

    pub fn syncs_each(&self) -> Option<f64> {
        (self.syncs > 0).then_some(self.syncs as f64 / self.operations as f64)
    }
}

/// Runs a client on the calling thread alone, so that no request is handed between threads.
pub fn on_this_thread<T>(client: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(LocalSet::new().run_until(client))
}

/// Applies a load with these callers, and waits for the last answer. It must run within [`on_this_thread`].
pub async fn apply<C: Caller>(
    callers: Vec<C>,
    ledger: &Rc<Ledger>,
    load: Load,
    span: Duration,
) -> Result<Sample, Failure> {
    let (began, interval) = (Instant::now(), PACE_INTERVAL * callers.len() as u32);
    let mut tasks = JoinSet::new();
    for (index, mut caller) in callers.into_iter().enumerate() {
        let ledger = Rc::clone(ledger);
        tasks.spawn_local(async move {
            let (mut sample, mut due) = (Sample::default(), began + PACE_INTERVAL * index as u32);
            loop {
                if let Load::Paced(_) = load {
                    sleep_until(due.into()).await;
                    due += interval;
                }
                let sent = Instant::now();
                let operations = request(&mut caller, &ledger, load).await?;
                sample.record(operations, sent.elapsed());
                if began.elapsed() >= span {
                    return Ok::<Sample, Failure>(sample);
                }
            }
        });
    }
    let mut total = Sample::default();
    while let Some(sample) = tasks.join_next().await {
        total.merge(sample??);
    }
    total.seconds = began.elapsed().as_secs_f64();
    Ok(total)
}

/// Makes one request, and returns the number of its operations.
async fn request<C: Caller>(caller: &mut C, ledger: &Ledger, load: Load) -> Result<u64, Failure> {
    match load {
        Load::Deposits(_) | Load::Paced(_) => caller.deposit(ledger.next_deposit()).await.map(|()| 1),
        Load::KeyedDeposits(_) => caller.keyed_deposit(ledger.next_deposit()).await.map(|()| 1),
        Load::Transfers(_) => {
            let (from, to) = ledger.next_transfer();
            caller.transfer(from, to).await.map(|()| 1)
        }
        Load::Batches => {
            let keys: Vec<u64> = (0..ledger.accounts().min(C::BATCH as u64)).map(|_| ledger.next_deposit()).collect();
            caller.deposit_batch(&keys).await.map(|()| keys.len() as u64)
        }
    }
}
