//! Clients that read tables, take backups, follow changes and edit actors while nodes fail and shards move.
//!
//! The clients record their observations, and `check.rs` compares these with the sequential model at the end.

mod backup;
mod cards;
mod check;
mod feed;
mod query;
mod rows;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold::client::{Client, Snapshot, TableError};
use ringhold_actor::id::Key;
use ringhold_actor::outbox::shard_of;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

pub use self::cards::register;
use self::feed::Mirror;
use self::query::Query;
use self::rows::{Contents, Kind, Release, is_other_layout};
use super::World;
use crate::random::{Random, Stream};
use crate::recovery::check::Evidence;
use crate::recovery::clients::connect;

/// Taking and reading a snapshot must succeed or fail within this simulated time.
const READ_BUDGET: Duration = Duration::from_secs(180);
/// The longest pause between two snapshots while no client sends.
const IDLE_PAUSE_MAX: Duration = Duration::from_millis(1_500);
/// The maximum number of snapshots that are read concurrently.
const OPEN_MAX: usize = 4;

/// The table workload that a seed determines.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// The longest pause between two snapshots while clients send.
    pub pause_max: Duration,
    /// Actors are imported and deleted too.
    pub edits: bool,
    /// Backups are taken too.
    pub backups: bool,
}

impl Plan {
    /// Returns the types that have actors.
    fn kinds(self) -> &'static [Kind] {
        if self.edits { &[Kind::Journal, Kind::Sketch, Kind::Card] } else { &[Kind::Journal, Kind::Sketch] }
    }
}

/// A snapshot, and the tables that could be read from it.
struct Taken {
    /// A backup is the state after a power failure. It may lack what `fast` actors did after it was requested.
    is_backup: bool,
    /// When the snapshot was requested and when it was returned, on the scale of `Moments`.
    began: u64,
    returned: u64,
    /// Nothing happened after this snapshot.
    is_last: bool,
    lacking: Vec<Range<u32>>,
    tables: BTreeMap<Kind, Contents>,
}

impl Taken {
    fn lacks(&self, key: u64) -> bool {
        self.lacking.iter().any(|shards| shards.contains(&(shard_of(Key(key)) as u32)))
    }
}

/// The state that these clients share.
struct Shared {
    world: Arc<World>,
    plan: Plan,
    taken: Mutex<Vec<Taken>>,
    mirror: Mutex<Mirror>,
    edits: Mutex<cards::Edits>,
    /// Set to stop new snapshots and edits.
    stops: AtomicBool,
}

/// The clients that read tables, follow changes and edit actors.
pub struct Tables {
    shared: Arc<Shared>,
    client: Client,
    working: JoinSet<()>,
    following: JoinHandle<()>,
}

impl Tables {
    pub async fn start(world: Arc<World>, plan: Plan) -> Tables {
        let mut random = Random::new(world.seed, Stream::Tables, 0);
        let client = connect(world.client_options(random.per_mille(500))).await;
        let shared = Arc::new(Shared {
            world,
            plan,
            taken: Mutex::default(),
            mirror: Mutex::new(Mirror::new(plan.kinds(), &mut random)),
            edits: Mutex::default(),
            stops: AtomicBool::new(false),
        });
        let mut working = JoinSet::new();
        working.spawn(shared.clone().keep_reading(client.clone(), random));
        if plan.edits {
            working.spawn(cards::keep_editing(shared.clone(), client.clone()));
        }
        if plan.backups {
            working.spawn(shared.clone().keep_backing_up(client.clone()));
        }
        let following = tokio::spawn(feed::follow(shared.clone(), client.clone()));
        Tables { shared, client, working, following }
    }

    /// Waits for the snapshots and edits in progress, and starts no more. The feed continues.
    pub async fn stop(&mut self) {
        self.shared.stops.store(true, Relaxed);
        while self.working.join_next().await.is_some() {}
    }

    /// Takes a final snapshot of the idle cluster, which must succeed, and checks all data that was read.
    pub async fn end(self, evidence: &Evidence) {
        let (shared, world) = (&self.shared, &self.shared.world);
        match shared.read_last(&self.client).await {
            Ok(last) => {
                feed::await_mirror(shared, &last).await;
                shared.record(last);
            }
            Err(error) => world.violation(format!("a table failed though all was well: {error}")),
        }
        if shared.plan.backups
            && let Err(error) = shared.back_up(&self.client, true).await
        {
            world.violation(format!("a backup failed though all was well: {error}"));
        }
        self.following.abort();
        let _ = self.client.close().await;
        let mut judge = check::TableJudge::new(evidence, std::mem::take(&mut *shared.edits.lock()));
        shared.taken.lock().iter().for_each(|taken| judge.snapshot(taken));
        judge.changes(&shared.mirror.lock());
        judge.violations().into_iter().for_each(|violation| world.violation(violation));
    }
}

impl Shared {
    fn now(&self) -> u64 {
        self.world.moments.lock().now()
    }

    fn is_stopping(&self) -> bool {
        self.stops.load(Relaxed)
    }

    fn record(&self, taken: Taken) {
        let mut figures = self.world.figures.lock();
        figures.tables += taken.tables.len() as u64;
        if !taken.lacking.is_empty() {
            figures.tables_partial += taken.tables.len() as u64;
        }
        self.taken.lock().push(taken);
    }

    /// Takes one snapshot after another. Slow reads of one overlap with the next.
    async fn keep_reading(self: Arc<Shared>, client: Client, mut random: Random) {
        let mut reading = JoinSet::new();
        let sent = || self.world.logs.lock().iter().map(|log| log.lock().len()).sum::<usize>();
        for number in 0.. {
            // Cut the pause short when a client begins to send.
            let (before, mut left) = (sent(), span(&mut random, IDLE_PAUSE_MAX));
            while !left.is_zero() && sent() == before {
                let pause = span(&mut random, self.plan.pause_max);
                sleep(pause).await;
                left = left.saturating_sub(pause);
            }
            if self.is_stopping() {
                break;
            }
            let (shared, client) = (self.clone(), client.clone());
            reading.spawn(async move {
                if timeout(READ_BUDGET, shared.read_one(&client, number)).await.is_err() {
                    shared.world.violation(format!("snapshot {number} was not read within {READ_BUDGET:?}"));
                }
            });
            while reading.len() >= OPEN_MAX {
                reading.join_next().await;
            }
        }
        while reading.join_next().await.is_some() {}
    }

    /// Takes a snapshot, and reads each type twice: first in full, then with a random query.
    async fn read_one(&self, client: &Client, number: u64) {
        let r = &mut Random::new(self.world.seed, Stream::Tables, 16 + number);
        let limit = r.per_mille(400).then(|| Duration::from_millis(r.pick(&[300, 1_000, 3_000])));
        let (snapshot, mut taken) = match self.take(client, limit).await {
            Ok(taken) => taken,
            Err(error) => return self.failed(number, &error),
        };
        let (began, ranges) = (taken.began, taken.lacking.len());
        self.world.trace.event(format_args!("snapshot {number} of moment {began} lacks {ranges} ranges of shards"));
        let slowness = Duration::from_millis(r.pick(&[0, 0, 0, 0, 0, 0, 50, 500]));
        for &kind in self.plan.kinds() {
            sleep(span(r, slowness)).await;
            let (release, table) = match self.read_whole(&snapshot, kind).await {
                Ok(read) => read,
                Err(error) => {
                    self.failed(number, &error);
                    continue;
                }
            };
            sleep(span(r, slowness)).await;
            match Query::draw(r, &table).compare(&snapshot, kind, release, &table).await {
                Ok(None) => {}
                Ok(Some(wrong)) => self.world.violation(format!("the {kind:?} table of moment {began}: {wrong}")),
                Err(error) => self.failed(number, &error),
            }
            taken.tables.insert(kind, table);
        }
        self.record(taken);
        if r.per_mille(500) {
            snapshot.close().await;
        }
    }

    async fn read_last(&self, client: &Client) -> Result<Taken, TableError> {
        let (snapshot, mut taken) = self.take(client, None).await?;
        for &kind in self.plan.kinds() {
            taken.tables.insert(kind, self.read_whole(&snapshot, kind).await?.1);
        }
        snapshot.close().await;
        taken.is_last = true;
        Ok(taken)
    }

    /// Takes a snapshot. With a time limit, the snapshot may be partial.
    async fn take(&self, client: &Client, limit: Option<Duration>) -> Result<(Snapshot, Taken), TableError> {
        let began = self.now();
        let snapshot = match limit {
            Some(limit) => client.snapshot_within(limit).await?,
            None => client.snapshot().await?,
        };
        if limit.is_none() && !snapshot.lacking().is_empty() {
            self.world.violation(format!("a snapshot that had to be whole lacks {:?}", snapshot.lacking()));
        }
        let lacking = snapshot.lacking().iter().flat_map(|lacking| lacking.shards.clone()).collect();
        Ok((
            snapshot,
            Taken { is_backup: false, began, returned: self.now(), is_last: false, lacking, tables: BTreeMap::new() },
        ))
    }

    /// Reads all actors of a type, in the layout that the nodes have.
    async fn read_whole(&self, snapshot: &Snapshot, kind: Kind) -> Result<(Release, Contents), TableError> {
        let read = async |release| query::read(&snapshot.table_of(&kind.schema(release)), kind).await;
        let (release, rows) = match read(Release::First).await {
            Err(error) if self.world.plan.upgrades && is_other_layout(&error) => {
                (Release::Next, read(Release::Next).await?)
            }
            rows => (Release::First, rows?),
        };
        let mut table = Contents::new();
        for (key, row) in rows {
            if table.insert(key, row).is_some() {
                self.world.violation(format!("{kind:?} {key} is twice in a table"));
            }
        }
        Ok((release, table))
    }

    /// Records an error. Only errors that a fault can cause are allowed.
    fn failed(&self, number: u64, error: &TableError) {
        self.world.trace.event(format_args!("snapshot {number} failed: {error}"));
        self.world.figures.lock().tables_failed += 1;
        if matches!(error, TableError::Query(_)) || is_other_layout(error) && !self.world.plan.upgrades {
            self.world.violation(format!("a table was refused: {error}"));
        }
    }
}

/// Draws a duration of up to `max`.
fn span(random: &mut Random, max: Duration) -> Duration {
    Duration::from_millis(random.between(0, max.as_millis() as u64))
}
