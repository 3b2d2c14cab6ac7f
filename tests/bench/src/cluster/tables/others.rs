//! Another client, which asks cells at a fixed rate while something else is timed.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use ringhold::Key;
use ringhold::client::Client;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use crate::cluster::actors::cell;
use crate::harness::{Cluster, Failure, ms_since};

const CELLS: u64 = 1_000;
const ASK_EVERY: Duration = Duration::from_millis(1);

/// A client on a dedicated thread, so that its asks do not wait for the tasks that read tables.
pub struct Others {
    client: Client,
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
}

impl Others {
    /// Connects, and creates the cells.
    pub async fn connect(cluster: &Cluster) -> Result<Others, Failure> {
        let options = cluster.options(&[0, 1, 2])?;
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let connected = runtime.spawn(async {
            let client = Client::connect(options).await?;
            let asks: JoinSet<_> = (0..CELLS).map(|key| client.ask(Key(key), cell::Message::Count)).collect();
            asks.join_all().await.into_iter().try_for_each(|reply| reply.map(drop))?;
            Ok::<Client, Failure>(client)
        });
        match connected.await.unwrap_or_else(|panic| Err(panic.into())) {
            Ok(client) => Ok(Others { client, runtime: Some(runtime) }),
            Err(why) => {
                runtime.shutdown_background();
                Err(why)
            }
        }
    }

    /// Asks until `work` is done, whether or not earlier asks were answered. Returns the time of each ask, in milliseconds.
    pub async fn during<T>(&self, work: impl Future<Output = Result<T, Failure>>) -> Result<(T, Vec<f64>), Failure> {
        let stop = Arc::new(AtomicBool::new(false));
        let asking = self.runtime.as_ref().expect("it is not dropped").spawn(ask(self.client.clone(), stop.clone()));
        let done = work.await;
        stop.store(true, Relaxed);
        Ok((done?, asking.await??))
    }
}

impl Drop for Others {
    fn drop(&mut self) {
        // A task must not block on the shutdown of a runtime.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

async fn ask(client: Client, stop: Arc<AtomicBool>) -> Result<Vec<f64>, Failure> {
    let (mut ticks, mut asks) = (tokio::time::interval(ASK_EVERY), JoinSet::new());
    for key in (0..CELLS).cycle() {
        ticks.tick().await;
        let (began, reply) = (Instant::now(), client.ask(Key(key), cell::Message::Count));
        asks.spawn(async move { reply.await.map(|_| ms_since(began)) });
        if stop.load(Relaxed) {
            break;
        }
    }
    Ok(asks.join_all().await.into_iter().collect::<Result<Vec<f64>, _>>()?)
}
