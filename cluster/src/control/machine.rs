//! The state machine for openraft: [`State`] in memory, and snapshots of it stored beside the log.

use std::io;
use std::sync::Arc;

use futures_util::{Stream, TryStreamExt};
use openraft::EntryPayload;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use parking_lot::Mutex;
use ringhold_storage::raft_log::RaftLog;
use serde::{Deserialize, Serialize};

use super::changes::Changes;
use super::disk;
use super::types::{Applied, Dialect, LogId, Membership, SnapshotMeta, Types};
use crate::jobs::Jobs;
use crate::state::{Outcome, State};

type Snapshot = openraft::alias::SnapshotOf<Types, Vec<u8>>;

/// A cheap handle to the state machine.
#[derive(Clone)]
pub struct Machine {
    now: Arc<Mutex<AppliedState>>,
    /// The state that the previous Raft instance had reached. Readers see it until this instance, which starts from the
    /// last snapshot, has caught up.
    before: Arc<Mutex<Option<AppliedState>>>,
    changes: Arc<Changes>,
    snapshots: Arc<Snapshots>,
    dialect: Dialect,
}

/// The result of the entries applied so far.
#[derive(Clone, Default)]
struct AppliedState {
    state: Arc<State>,
    applied: Option<LogId>,
    membership: Membership,
}

struct Snapshots {
    log: Arc<RaftLog>,
    disk: Arc<dyn Jobs>,
    dialect: Dialect,
    /// The last entry in the newest snapshot on disk. Locked while a snapshot is written, so that an older one cannot
    /// replace it.
    newest: tokio::sync::Mutex<Option<LogId>>,
}

/// The content of a snapshot.
#[derive(Serialize, Deserialize)]
pub(super) struct Content {
    pub meta: SnapshotMeta,
    pub state: Arc<State>,
}

impl Machine {
    pub(super) fn new(log: Arc<RaftLog>, disk: Arc<dyn Jobs>, dialect: Dialect, changes: Arc<Changes>) -> Machine {
        let newest = tokio::sync::Mutex::new(None);
        let snapshots = Arc::new(Snapshots { log, disk, dialect: dialect.clone(), newest });
        Machine { now: Arc::default(), before: Arc::default(), changes, snapshots, dialect }
    }

    /// Returns a state machine for the next Raft instance on the same log. Its visible state is never older than this
    /// one's.
    pub(super) fn again(&self) -> Machine {
        let before = Arc::new(Mutex::new(Some(self.shown(AppliedState::clone))));
        Machine { now: Arc::default(), before, ..self.clone() }
    }

    fn shown<T>(&self, f: impl FnOnce(&AppliedState) -> T) -> T {
        match &*self.before.lock() {
            Some(before) => f(before),
            None => f(&self.now.lock()),
        }
    }

    /// Notifies waiting tasks that more entries have been applied.
    fn advanced(&self) {
        {
            let mut before = self.before.lock();
            let applied = self.now.lock().applied;
            before.take_if(|before| before.applied <= applied);
        }
        self.changes.happened();
    }

    pub(super) fn state(&self) -> Arc<State> {
        self.shown(|now| now.state.clone())
    }

    /// Returns the state, and the index of the last applied entry.
    pub(super) fn seen(&self) -> (Option<u64>, Arc<State>) {
        self.shown(|now| (now.applied.map(|applied| applied.index()), now.state.clone()))
    }

    /// Returns the index of the last applied entry.
    pub(super) fn applied(&self) -> Option<u64> {
        self.shown(|now| now.applied.map(|applied| applied.index()))
    }
}

impl Snapshots {
    /// Writes a snapshot, unless the stored one is at least as recent.
    async fn write(&self, meta: &SnapshotMeta, bytes: Vec<u8>) -> io::Result<()> {
        let mut newest = self.newest.lock().await;
        if meta.last_log_id <= *newest {
            return Ok(());
        }
        let log = self.log.clone();
        disk::on(&self.disk, move || log.set_snapshot(&bytes)).await?;
        *newest = meta.last_log_id;
        Ok(())
    }

    async fn read(&self) -> io::Result<Option<(SnapshotMeta, Vec<u8>)>> {
        let mut newest = self.newest.lock().await;
        let log = self.log.clone();
        let Some(bytes) = disk::on(&self.disk, move || log.snapshot()).await? else { return Ok(None) };
        let meta = self.dialect.decode::<Content>(&bytes)?.meta;
        *newest = meta.last_log_id;
        Ok(Some((meta, bytes)))
    }
}

/// The applied state at one moment, from which a snapshot is built.
pub struct SnapshotSource {
    now: AppliedState,
    snapshots: Arc<Snapshots>,
}

impl RaftSnapshotBuilder<Types> for SnapshotSource {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let AppliedState { state, applied, membership } = self.now.clone();
        let meta = SnapshotMeta { last_log_id: applied, last_membership: membership };
        let content = Content { meta: meta.clone(), state };
        // Encoding megabytes of state is slow, so run it as a disk job, where it does not block the node's other tasks.
        let dialect = self.snapshots.dialect.clone();
        let bytes = disk::on(&self.snapshots.disk, move || Ok(dialect.encode(&content))).await??;
        self.snapshots.write(&meta, bytes.clone()).await?;
        Ok(Snapshot { meta, snapshot: bytes })
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = SnapshotSource;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Membership)> {
        let now = self.now.lock();
        Ok((now.applied, now.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let applied = {
                let mut now = self.now.lock();
                now.applied = Some(entry.log_id);
                match entry.payload {
                    EntryPayload::Blank => Ok(Outcome::Done),
                    EntryPayload::Normal(proposal) => {
                        let outcome = Arc::make_mut(&mut now.state).apply(proposal.0);
                        now.state.version().into_iter().for_each(|version| self.dialect.all_read(version));
                        outcome
                    }
                    EntryPayload::Membership(membership) => {
                        now.membership = Membership::new(Some(entry.log_id), membership);
                        Ok(Outcome::Done)
                    }
                }
            };
            self.advanced();
            if let Some(responder) = responder {
                responder.send(Applied(applied));
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotSource {
        SnapshotSource { now: self.now.lock().clone(), snapshots: self.snapshots.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, bytes: Vec<u8>) -> io::Result<()> {
        let content: Content = self.dialect.decode(&bytes)?;
        self.snapshots.write(meta, bytes).await?;
        *self.now.lock() =
            AppliedState { state: content.state, applied: meta.last_log_id, membership: meta.last_membership.clone() };
        self.advanced();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.snapshots.read().await?.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}
