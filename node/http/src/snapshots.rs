//! Lets concurrent requests for tables share a snapshot.
//!
//! A table must contain the effects of all asks that were answered before its request. So a request never joins a snapshot that is
//! being taken already: all requests that arrive meanwhile share the next one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_client::client::{self, Client, Snapshot, TableError};
use tokio::sync::oneshot;

type Waiter = (Client, oneshot::Sender<Result<Snapshot, TableError>>);

/// The requests that wait for the next snapshot, by their timeout. A timeout has an entry for as long as its task runs.
#[derive(Default)]
pub struct Snapshots(Mutex<BTreeMap<Duration, Vec<Waiter>>>);

impl Snapshots {
    /// Like [`Client::snapshot_within`].
    pub async fn take(self: &Arc<Self>, client: &Client, limit: Duration) -> Result<Snapshot, TableError> {
        let (to, taken) = oneshot::channel();
        let is_first = {
            let mut waiting = self.0.lock();
            let is_first = !waiting.contains_key(&limit);
            waiting.entry(limit).or_default().push((client.clone(), to));
            is_first
        };
        if is_first {
            tokio::spawn(self.clone().serve(limit));
        }
        taken.await.map_err(|_| client::Error::Closed)?
    }

    async fn serve(self: Arc<Self>, limit: Duration) {
        while let Some((client, waiters)) = self.next_round(limit) {
            let taken = client.snapshot_within(limit).await;
            for (_, waiter) in waiters {
                let _ = waiter.send(taken.clone());
            }
        }
    }

    /// Returns the waiting requests with the newest client among them, or removes the entry if there are none.
    fn next_round(&self, limit: Duration) -> Option<(Client, Vec<Waiter>)> {
        let mut waiting = self.0.lock();
        let waiters = waiting.remove(&limit)?;
        let client = waiters.last()?.0.clone();
        waiting.insert(limit, Vec::new());
        Some((client, waiters))
    }
}
