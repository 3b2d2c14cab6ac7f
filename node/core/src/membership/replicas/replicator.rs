//! Tracks a device's replicas: decides which are in sync, and which a commit waits for. `send.rs` transfers the data.

mod send;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::failpoint;
use ringhold_cluster::jobs::Jobs;
use ringhold_cluster::state::{Command, Device, DeviceNumber, NodeNumber, State};
use ringhold_storage::checkpoints::{Checkpoints, Mark};
use ringhold_wire::backoff::Backoff;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::super::Cluster;
use super::super::chain::Compactor;
use super::progress::{ReplicaProgress, ReplicaState};
use crate::runtime::failpoint::Failpoint;
use send::CopyError;

/// A replica that has not responded for this long is removed from the in-sync set.
const SILENT_MAX: Duration = Duration::from_secs(2);
/// The timeout for a proposal to change the in-sync set. After the timeout, the proposal is retried.
const AGREE_TIMEOUT: Duration = Duration::from_secs(3);
/// The pauses between attempts.
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(20), longest: Duration::from_millis(500) };
/// A removed replica stays out of sync for at least this long, so that an intermittently slow disk does not delay
/// commits again and again.
const OUT_MIN: Duration = Duration::from_secs(2);
/// How long a node that is stopping waits for replicas while it has no lease, or there is no leader.
const ALONE_TIMEOUT: Duration = Duration::from_secs(1);
/// A commit that has waited this long reports the reason.
const SAY_AFTER: Duration = Duration::from_millis(500);

/// Replicates the checkpoints of one device. Shared by the device's checkpointer and the sending task.
pub struct Replicator {
    cluster: Arc<Cluster>,
    device: DeviceNumber,
    /// The name of the device's checkpoints in the store.
    name: String,
    store: Checkpoints,
    jobs: Arc<dyn Jobs>,
    known: Mutex<ReplicaProgress>,
    /// Notified when there is a newer checkpoint.
    made: Notify,
    /// Notified when the state of a replica has changed.
    changed: Notify,
    /// Whether the node is stopping.
    ending: AtomicBool,
    /// Whether the device was retired.
    gone: AtomicBool,
    pub compactor: Arc<Compactor>,
}

/// The reason why a checkpoint is not on every in-sync replica.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotReplicated {
    /// The device has to make a full checkpoint.
    #[error("cannot read the checkpoints to replicate: {0}")]
    Unreadable(String),
    /// The device was retired, so its data need not be kept.
    #[error("the device was retired")]
    Gone,
    /// The node is stopping, and either cannot reach a quorum or has too few replicas left.
    #[error("it is only on this node's disk: {0}")]
    Alone(String),
}

impl Replicator {
    pub fn new(
        cluster: Arc<Cluster>,
        device: DeviceNumber,
        name: &str,
        store: Checkpoints,
        jobs: Arc<dyn Jobs>,
    ) -> Arc<Replicator> {
        let (known, made, changed, ending, gone) = Default::default();
        let (compactor, name) = (Compactor::new(store.clone(), jobs.clone(), name), name.into());
        Arc::new(Replicator { cluster, device, name, store, jobs, known, made, changed, ending, gone, compactor })
    }

    /// Resolves once every in-sync replica stores the device's newest checkpoint, which must already be durable here.
    /// If that takes long, `say` is called with the reason.
    ///
    /// # Errors
    /// If the checkpoint cannot be read back, the device was retired, or the node is stopping and cannot reach a quorum
    /// or enough replicas.
    pub async fn copied(&self, say: impl Fn(String)) -> Result<(), NotReplicated> {
        let control = self.cluster.control();
        let (began, mut said, mut alone) = (Instant::now(), String::new(), None);
        {
            let mut known = self.known.lock();
            (known.unreadable, known.ahead) = (None, None);
        }
        self.made.notify_waiters();
        loop {
            let changed = self.changed.notified();
            let seen = control.changes();
            if self.gone.load(SeqCst) {
                return Err(NotReplicated::Gone);
            }
            let mut lacking = self.lacking();
            failpoint!(Failpoint::CommitsAlone => lacking = None);
            let Some(why) = lacking else { return Ok(()) };
            if let Some(unreadable) = self.known.lock().unreadable.clone() {
                return Err(NotReplicated::Unreadable(unreadable));
            }
            // Without a quorum the device cannot fail over either, so this node's disk remains authoritative.
            let has_majority = self.cluster.lease().is_some_and(|lease| lease.holds()) && control.leader().is_some();
            alone = match has_majority && !self.has_too_few(&self.cluster.state()) {
                true => None,
                false => alone.or_else(|| Some(Instant::now())),
            };
            if self.ending.load(SeqCst) && alone.is_some_and(|since| since.elapsed() >= ALONE_TIMEOUT) {
                let quorum = "; and there is no quorum to agree to continue without it";
                return Err(NotReplicated::Alone(why + if has_majority { "" } else { quorum }));
            }
            if began.elapsed() >= SAY_AFTER && why != said {
                said.clone_from(&why);
                say(why);
            }
            tokio::select! {
                biased;
                () = changed => {}
                _ = control.changed(seen) => {}
                () = sleep(SAY_AFTER) => {}
            }
        }
    }

    /// Marks the node as stopping: from now on, commits do not wait for unreachable replicas if the cluster cannot
    /// agree to remove them.
    pub fn end(&self) {
        self.ending.store(true, SeqCst);
    }

    /// Marks the device as retired: nothing waits for its replicas any more.
    pub fn retire(&self) {
        self.gone.store(true, SeqCst);
        self.changed.notify_waiters();
    }

    /// Like [`Replicator::copied`], but for a new adoption, which may not be durable on this node's disk yet.
    pub async fn copy_adoption(&self, number: u64, bytes: &Arc<Vec<u8>>) -> Result<(), NotReplicated> {
        {
            let mut known = self.known.lock();
            known.adoptions += 1;
            known.adopting = (number, Arc::downgrade(bytes));
        }
        self.copied(|why| tracing::warn!(device = self.name, "shards that migrate here wait: {why}")).await
    }

    /// Starts sending the pending checkpoint to the replicas while it is made durable here, which shortens the wait in
    /// [`Replicator::copied`].
    pub fn begin(&self) {
        let newest = self.newest();
        self.known.lock().ahead = newest;
        self.made.notify_waiters();
    }

    /// Returns the newest checkpoint, which may not be durable here yet.
    fn newest(&self) -> Option<Mark> {
        self.store.newest_written(&self.name)
    }

    /// Returns the reason why the newest checkpoint is not committed yet, or `None` if it is committed.
    fn lacking(&self) -> Option<String> {
        let state = self.cluster.state();
        let own = self.cluster.number();
        let Some(device) = state.devices.get(&self.device).filter(|device| device.node == own) else {
            return Some(format!("the cluster has given device {} to another node", self.device));
        };
        let newest = self.newest();
        let known = self.known.lock();
        let name = |node: &NodeNumber| state.nodes.get(node).map_or("?", |member| member.name.as_str());
        let others = known.copies.iter().filter(|(node, copy)| copy.is_needed(&state, device, **node));
        let needed = device.in_sync.iter().chain(others.map(|(node, _)| node)).filter(|node| **node != own);
        needed
            .filter(|node| known.copies.get(node).is_none_or(|copy| !copy.is_whole(newest, known.adoptions)))
            .map(|node| {
                let why = known.copies.get(node).map_or("", |copy| copy.why.as_str());
                let why = if why.is_empty() { "it is being sent" } else { why };
                format!("node {node} (`{}`) does not have the newest checkpoint yet: {why}", name(node))
            })
            .next()
            .or_else(|| {
                let (has, needs) = (device.in_sync.len(), self.min_copies(&state));
                // A new device has nothing that could be lost.
                let is_short = has < needs && (newest.is_some() || known.adoptions > 0);
                is_short.then(|| format!("it needs {needs} in-sync replicas (min_copies), and has {has}"))
            })
    }

    /// Returns the number of in-sync copies that a commit needs. Without `committed` types and consumers, neither a reply nor an
    /// event depends on a disk, so checkpoints continue with the available copies.
    fn min_copies(&self, state: &State) -> usize {
        let is_needed = !self.cluster.options.committed.is_empty() || state.has_consumers();
        let mut copies = if is_needed { state.min_copies() } else { 1 };
        failpoint!(Failpoint::IgnoresMinCopies => copies = 1);
        copies
    }

    /// Returns whether fewer in-sync nodes respond than a commit needs.
    fn has_too_few(&self, state: &State) -> bool {
        let Some(device) = state.devices.get(&self.device) else { return false };
        let known = self.known.lock();
        let answers = |node: &&NodeNumber| known.copies.get(node).is_none_or(|copy| copy.why.is_empty());
        device.in_sync.iter().filter(answers).count() < self.min_copies(state)
    }

    /// Returns whether commits could continue without a replica. If not, the replica stays in sync even while it is
    /// silent: it still stores all committed data, and the device may have to fail over to it.
    fn can_spare(&self, state: &State, node: NodeNumber) -> bool {
        let others = |device: &Device| device.in_sync.iter().filter(|other| **other != node).count();
        state
            .devices
            .get(&self.device)
            .is_some_and(|device| !device.in_sync.contains(&node) || others(device) >= self.min_copies(state))
    }

    /// Keeps all replicas up to date for as long as the node runs.
    pub async fn run(self: Arc<Replicator>) {
        let control = self.cluster.control();
        let mut following = BTreeMap::new();
        let mut tasks = JoinSet::new();
        loop {
            let seen = control.changes();
            let state = control.state();
            let own = self.cluster.number();
            let device = state.devices.get(&self.device).filter(|device| device.node == own);
            let replicas = device.map_or(&[][..], |device| &device.replicas);
            following.retain(|node, task: &mut tokio::task::AbortHandle| {
                let stays = replicas.contains(node);
                if !stays {
                    task.abort();
                    // The set of replicas has changed, so any pending proposal about this replica will be rejected.
                    self.known.lock().copies.remove(node);
                }
                stays
            });
            for node in replicas {
                following.entry(*node).or_insert_with(|| {
                    self.known.lock().copies.insert(*node, ReplicaState::default());
                    tasks.spawn(self.clone().follow(*node))
                });
            }
            self.changed.notify_waiters();
            tokio::select! {
                biased;
                Some(ended) = tasks.join_next(), if !tasks.is_empty() => {
                    if let Err(e) = ended && e.is_panic() {
                        std::panic::resume_unwind(e.into_panic());
                    }
                }
                _ = control.changed(seen) => {}
            }
        }
    }

    /// Keeps one replica up to date, and proposes adding it to the in-sync set or removing it.
    async fn follow(self: Arc<Replicator>, node: NodeNumber) {
        // The time since which the replica has not responded, and the time until which it must stay out of sync.
        let (mut silent, mut out_until) = (None, None);
        let mut failures = 0;
        // The number of times that the replica's node has been declared dead.
        let mut times = self.cluster.state().times_given_up(node);
        // `is_gone` is set while the node has been declared dead and has not responded since. A node whose devices have
        // all failed over is this device's former node, and the first commit must not wait for its response.
        let state = self.cluster.state();
        let mut is_gone = state.devices_of(node).next().is_none();
        if is_gone && self.is_in(node) && self.can_spare(&state, node) {
            // If the cluster does not agree, the loop proposes the removal again.
            let _ = self.leave(&state, node).await;
        }
        let mut is_kept = !self.can_spare(&state, node);
        loop {
            let made = self.made.notified();
            let seen = self.cluster.control().changes();
            let state = self.cluster.state();
            let run = state.nodes.get(&node).map(|member| member.incarnation);
            self.update(node, |copy| copy.is_of(run));
            // A replica withdraws from the in-sync set when it finds damage, so query it again before adding it.
            let was_in_sync = state.devices.get(&self.device).is_some_and(|device| device.in_sync.contains(&node));
            if !was_in_sync && !self.is_in(node) {
                self.update(node, |copy| (copy.has, copy.adopted) = (None, None));
            }
            let began = Instant::now();
            // A silent replica stays in sync to satisfy `min_copies`, but only until another replica has taken its
            // place.
            let is_overdue = is_gone || silent.is_some_and(|since: Instant| since.elapsed() >= SILENT_MAX);
            is_kept = is_overdue && (is_kept || !self.can_spare(&state, node));
            let brought = tokio::select! {
                biased;
                now = self.given_up(node, times) => {
                    (times, is_gone) = (now, true);
                    Err(CopyError::There { why: "it did not answer, and was declared dead".into(), answered: None })
                }
                () = self.until_spare(node), if is_kept => {
                    Err(CopyError::There { why: "it does not answer, and another replica is in sync now".into(), answered: None })
                }
                brought = self.bring(node, out_until, is_gone) => brought,
            };
            match brought {
                Ok(()) => {
                    is_gone = false;
                    (silent, failures) = (None, 0);
                    if was_in_sync {
                        self.update(node, |copy| copy.awaited = None);
                    } else if self.may_return(out_until) {
                        self.enter(node, times).await;
                    }
                    let state = self.cluster.state();
                    let is_agreed =
                        state.devices.get(&self.device).is_some_and(|device| device.in_sync.contains(&node));
                    tokio::select! {
                        biased;
                        () = made => {}
                        _ = self.cluster.control().changed(seen) => {}
                        () = sleep(BACKOFF.longest), if !is_agreed => {}
                    }
                }
                Err(CopyError::Here(why)) => {
                    self.known.lock().unreadable = Some(why);
                    self.changed.notify_waiters();
                    sleep(BACKOFF.longest).await;
                }
                Err(CopyError::There { why, answered }) => {
                    // The replica's position is now unknown: query it again. Commits may have been waiting for this
                    // replica.
                    let mut was_awaited = false;
                    self.update(node, |copy| {
                        was_awaited = copy.awaited.take().is_some();
                        (copy.has, copy.adopted, copy.why) = (None, None, why.clone());
                    });
                    if was_awaited {
                        out_until = Some(Instant::now() + OUT_MIN);
                    }
                    silent = answered.or(silent).or(Some(began));
                    let since = silent.unwrap_or(began);
                    let state = self.cluster.state();
                    is_kept = !self.can_spare(&state, node);
                    if (is_gone || since.elapsed() >= SILENT_MAX) && self.is_in(node) && self.can_spare(&state, node) {
                        tracing::warn!(
                            device = self.name,
                            node,
                            "a replica does not accept the device's checkpoints, and is to be removed from the in-sync replicas: {why}"
                        );
                        match self.leave(&state, node).await {
                            Ok(()) => out_until = Some(Instant::now() + OUT_MIN),
                            Err(not) => self.update(node, |copy| {
                                copy.why =
                                    format!("{why}; and the cluster has not agreed to continue without it: {not}");
                            }),
                        }
                    }
                    tokio::select! {
                        biased;
                        _ = self.given_up(node, times) => {}
                        () = self.until_spare(node), if is_kept => {}
                        () = sleep(BACKOFF.after(failures, 0.0)) => {}
                    }
                    failures += 1;
                }
            }
        }
    }

    /// Returns whether a removed replica may rejoin the in-sync set: either `out_until` has passed, or commits need the
    /// replica.
    fn may_return(&self, out_until: Option<Instant>) -> bool {
        out_until.is_none_or(|until| Instant::now() >= until) || self.has_too_few(&self.cluster.state())
    }

    /// Resolves once commits [can do without](Replicator::can_spare) a replica.
    async fn until_spare(&self, node: NodeNumber) {
        let control = self.cluster.control();
        let mut seen = control.changes();
        while !self.can_spare(&control.state(), node) {
            seen = control.changed(seen).await;
        }
    }

    /// Resolves once a node has been declared dead more than `times` times, and returns the new count.
    async fn given_up(&self, node: NodeNumber, times: u64) -> u64 {
        let control = self.cluster.control();
        loop {
            let seen = control.changes();
            let now = control.state().times_given_up(node);
            if now > times {
                return now;
            }
            control.changed(seen).await;
        }
    }

    fn is_in(&self, node: NodeNumber) -> bool {
        let state = self.cluster.state();
        let Some(device) = state.devices.get(&self.device) else { return false };
        let known = self.known.lock();
        device.in_sync.contains(&node) || known.copies.get(&node).is_some_and(|copy| copy.may_enter(device))
    }

    /// Proposes adding an up-to-date replica to the in-sync set. Does nothing if the replica is already in sync, or if
    /// its node has been declared dead more than `times` times, because its reported position is then stale.
    async fn enter(&self, node: NodeNumber, times: u64) {
        let state = self.cluster.state();
        if state.times_given_up(node) != times {
            return;
        }
        let own = self.cluster.number();
        let behind = |device: &&Device| device.node == own && !device.in_sync.contains(&node);
        let Some(device) = state.devices.get(&self.device).filter(behind) else {
            return self.update(node, |copy| copy.awaited = None);
        };
        {
            // From here on, every commit waits for this replica.
            let mut known = self.known.lock();
            let (newest, adoptions) = (self.newest(), known.adoptions);
            let copy = known.copies.get_mut(&node).filter(|copy| copy.is_whole(newest, adoptions));
            let Some(copy) = copy else { return };
            (copy.entering, copy.awaited) = (Some(device.changes), None);
        }
        if let Err(why) = self.propose(device, node, true).await {
            tracing::debug!(device = self.name, node, "the cluster has not agreed that a replica is in sync: {why}");
        } else {
            tracing::info!(device = self.name, node, "a replica has all of the device's checkpoints, and is in sync");
        }
    }

    /// Proposes removing a replica from the in-sync set. This also invalidates a pending proposal to add the replica.
    async fn leave(&self, state: &State, node: NodeNumber) -> Result<(), String> {
        match state.devices.get(&self.device).filter(|device| device.node == self.cluster.number()) {
            Some(device) => self.propose(device, node, false).await,
            None => Ok(()),
        }
    }

    /// Proposes adding a replica to the in-sync set, or removing it. The cluster rejects the proposal if the set has
    /// changed since `device` was read.
    async fn propose(&self, device: &Device, node: NodeNumber, in_sync: bool) -> Result<(), String> {
        let Device { term, changes, .. } = *device;
        let command = Command::InSync { device: self.device, term, changes, node, in_sync };
        match self.cluster.control().propose(command, AGREE_TIMEOUT).await {
            Ok(Ok(_)) => {
                self.told(changes).await;
                Ok(())
            }
            Ok(Err(refused)) => Err(refused.to_string()),
            Err(why) => Err(why.to_string()),
        }
    }

    /// Waits, with a timeout, until this node sees that the in-sync set has changed more than `changes` times.
    async fn told(&self, changes: u64) {
        let control = self.cluster.control();
        let told = async {
            let mut seen = control.changes();
            while control.state().devices.get(&self.device).is_some_and(|device| device.changes <= changes) {
                seen = control.changed(seen).await;
            }
        };
        let _ = timeout(AGREE_TIMEOUT, told).await;
    }

    fn update(&self, node: NodeNumber, change: impl FnOnce(&mut ReplicaState)) {
        if let Some(copy) = self.known.lock().copies.get_mut(&node) {
            change(copy);
        }
        self.changed.notify_waiters();
    }
}
