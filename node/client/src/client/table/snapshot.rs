//! A snapshot, which the nodes keep for as long as the client has it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_actor::actor::Actor;
use ringhold_actor::schema::Schema;
use ringhold_wire::wire::table::{self, Request, Response};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::{Lacking, Table, TableError, Untyped};
use crate::client::{Client, Error};

/// How long [`Client::snapshot`] waits for nodes that are away, and for shards that move.
pub const SNAPSHOT_WITHIN: Duration = Duration::from_secs(10);
/// How much longer the last attempt may take: it makes a checkpoint of every device.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(45);
/// How often the nodes are told that a snapshot is still wanted, and how long that or [`Snapshot::close`] may take.
const KEEP_INTERVAL: Duration = Duration::from_secs(5);
const KEEP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the request to close a snapshot may take. It waits for a stream, and requests for snapshots can occupy all of them for
/// a whole attempt.
const CLOSE_TIMEOUT: Duration = ATTEMPT_TIMEOUT;

/// All actors of a cluster at one moment. Clones share it. Until the last is dropped, nodes keep its checkpoints on their disks.
#[derive(Clone)]
pub struct Snapshot(Arc<Taken>);

struct Taken {
    client: Client,
    about: table::Snapshot,
    /// The task that keeps it, and closes it once the sender is dropped.
    keeping: Mutex<Option<(oneshot::Sender<()>, JoinHandle<()>)>>,
}

impl Client {
    /// Takes a snapshot. It has the effects of all asks that were answered before the call.
    ///
    /// # Errors
    /// [`TableError::Incomplete`] if a device still cannot take part after [`SNAPSHOT_WITHIN`].
    pub async fn snapshot(&self) -> Result<Snapshot, TableError> {
        let snapshot = self.snapshot_within(SNAPSHOT_WITHIN).await?;
        if snapshot.lacking().is_empty() {
            return Ok(snapshot);
        }
        let lacking = snapshot.lacking().to_vec();
        snapshot.close().await;
        Err(TableError::Incomplete(lacking))
    }

    /// Takes a snapshot of all devices or, after `limit`, of the available ones: check [`Snapshot::lacking`].
    /// If the future is dropped, the snapshot is closed as soon as it has been taken.
    ///
    /// # Errors
    /// If the cluster has no quorum, or the tenant has too many snapshots.
    pub async fn snapshot_within(&self, limit: Duration) -> Result<Snapshot, TableError> {
        let (client, (answer, answered)) = (self.clone(), oneshot::channel());
        // The request runs to its end even if it is abandoned: a node cannot tell whether an answer that it has written was read.
        // A snapshot that nobody receives is dropped, which closes it.
        tokio::spawn(async move { drop(answer.send(client.take_snapshot(limit).await)) });
        answered.await.unwrap_or_else(|_| Err(Error::Closed.into()))
    }

    async fn take_snapshot(&self, limit: Duration) -> Result<Snapshot, TableError> {
        let request = Request::Snapshot { within_ms: limit.as_millis().try_into().unwrap_or(u64::MAX), tenant: 0 };
        let Response::Snapshot(about) = self.ask_table(request, limit.saturating_add(ATTEMPT_TIMEOUT)).await? else {
            return Err(self.broken("a snapshot"));
        };
        let (client, snapshot, (close, mut closed)) = (self.clone(), about.id, oneshot::channel());
        let keeping = tokio::spawn(async move {
            while timeout(KEEP_INTERVAL, &mut closed).await.is_err() {
                let _ = client.ask_table(Request::Keep { snapshot }, KEEP_TIMEOUT).await;
            }
            let _ = client.ask_table(Request::Close { snapshot }, CLOSE_TIMEOUT).await;
        });
        Ok(Snapshot(Arc::new(Taken { client: self.clone(), about, keeping: Mutex::new(Some((close, keeping))) })))
    }
}

impl Snapshot {
    /// Returns the actors of a type.
    pub fn table<A: Actor>(&self) -> Table<A> {
        Table::new(self.clone(), A::schema())
    }

    /// Like [`Snapshot::table`], for a type that is known only by its schema.
    pub fn table_of(&self, schema: &Schema) -> Table<Untyped> {
        Table::new(self.clone(), schema.clone())
    }

    /// Returns the moment: microseconds since the Unix epoch, by the clock of the cluster's leader.
    pub fn at_us(&self) -> u64 {
        self.0.about.at_us
    }

    /// Returns the devices whose actors are in none of its tables.
    pub fn lacking(&self) -> &[Lacking] {
        &self.0.about.lacking
    }

    /// Releases the snapshot on the nodes, for all clones. Call this before the program exits, or the nodes keep it for
    /// another minute.
    pub async fn close(self) {
        let keeping = self.0.keeping.lock().take();
        if let Some((close, keeping)) = keeping {
            drop(close);
            let _ = timeout(KEEP_TIMEOUT, keeping).await;
        }
    }

    pub(super) fn parts(&self) -> (&Client, &table::Snapshot) {
        (&self.0.client, &self.0.about)
    }
}
