//! The running Raft instance, and its restart after a temporary failure.
//!
//! openraft stops permanently as soon as a log write fails. If the disk was full, a new instance starts from the log
//! once there is space. All control plane handles switch to the new instance, and return the last agreed state until
//! then. A permanent failure, such as a failed sync, stops the control plane and its node: see [`Control::stopped`].

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::Config;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{Fatal, LinearizableReadError, RaftError};
use openraft::metrics::RaftMetrics;
use openraft::raft::ReadPolicy;
use parking_lot::Mutex;
use ringhold_storage::raft_log::{self, RaftLog};
use ringhold_wire::log_limit::LogLimit;
use ringhold_wire::network::Network;
use tokio::time::{Instant, sleep, timeout};

use super::changes::Changes;
use super::disk;
use super::leading::{self, Leading};
use super::machine::Machine;
use super::network::Links;
use super::reverted::Promises;
use super::store::Store;
use super::tasks::{Life, Watched};
use super::types::{Dialect, Peer, Raft, Types};
use super::{Control, Error, Inner, Role, role};
use crate::jobs::Jobs;
use crate::state::State;

/// The interval between two attempts to restart.
const AGAIN: Duration = Duration::from_secs(1);

/// The components from which a Raft instance is built.
pub(super) struct Maker {
    pub number: u64,
    pub config: Config,
    pub log: Arc<RaftLog>,
    pub disk: Arc<dyn Jobs>,
    pub dialect: Dialect,
    pub changes: Arc<Changes>,
    pub links: Links,
    pub leading: Arc<Leading>,
    pub network: Arc<dyn Network>,
}

/// A Raft instance and its state machine.
#[derive(Clone)]
pub(super) struct Running {
    raft: Arc<Raft>,
    machine: Machine,
    life: Life,
}

impl Maker {
    /// Starts an instance from the log. `after` is the previous instance's state machine. The new instance requests no
    /// votes before [`Consensus::stand_for_election`].
    pub async fn begin(&self, after: Option<&Machine>) -> io::Result<(Running, Promises)> {
        let Maker { number, log, disk, dialect, changes, links, leading, .. } = self;
        let store = Store::open(log.clone(), disk.clone(), dialect.clone(), *number, leading.log().clone()).await?;
        let machine = match after {
            Some(machine) => machine.again(),
            None => Machine::new(log.clone(), disk.clone(), dialect.clone(), changes.clone()),
        };
        let config = Arc::new(Config { enable_elect: false, ..self.config.clone() });
        let life = Life::default();
        let mut seed = [0; 8];
        self.network.random(&mut seed);
        let started = Raft::new(*number, config, links.clone(), store.clone(), machine.clone());
        let raft = Arc::new(life.begin(u64::from_le_bytes(seed), started).await.map_err(io::Error::other)?);
        // This returns once the instance has loaded its log, including the membership.
        raft.is_initialized().await.map_err(io::Error::other)?;
        links.attach(&raft);
        let watch = tokio::spawn(leading::watch(raft.metrics(), leading.clone(), changes.clone()));
        life.add(watch.abort_handle());
        Ok((Running { raft, machine, life }, store.promises()))
    }
}

/// The members of the cluster according to Raft.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The voters. During a change, this includes both the old and the new ones.
    pub voters: BTreeSet<u64>,
    /// The members that receive the log but do not vote.
    pub learners: BTreeSet<u64>,
    /// The addresses of voters and learners.
    pub addresses: BTreeMap<u64, String>,
    /// A change of the voters is in progress.
    pub changing: bool,
}

/// Why Raft has halted on this node.
#[derive(Clone, Debug)]
enum Halt {
    /// A temporary failure. Raft restarts once the cause is gone.
    Passing(String),
    Final(String),
}

/// This node's participation in Raft: the current instance and its health.
pub(super) struct Consensus {
    maker: Maker,
    running: Mutex<Running>,
    halt: Mutex<Option<Halt>>,
    /// Set when the control plane stops, after which no new instance is started.
    over: AtomicBool,
    /// Set while the node must not campaign, because it [rejoins](super::rejoin): the reason for the wait.
    rejoining: Mutex<Option<String>>,
    /// The tasks that supervise the running instance.
    tasks: Life,
}

impl Consensus {
    pub fn new(maker: Maker, running: Running) -> Consensus {
        let (running, halt) = (Mutex::new(running), Mutex::default());
        Consensus {
            maker,
            running,
            halt,
            over: AtomicBool::new(false),
            rejoining: Mutex::default(),
            tasks: Life::default(),
        }
    }

    /// Ties a task to the control plane, so that the task is aborted when the control plane stops.
    pub fn add(&self, task: tokio::task::JoinHandle<()>) {
        self.tasks.add(task.abort_handle());
    }

    /// Stops the instance and all tasks.
    pub fn end(&self) {
        self.over.store(true, SeqCst);
        self.tasks.end();
        self.running.lock().life.end();
    }

    pub fn number(&self) -> u64 {
        self.maker.number
    }

    pub fn changes(&self) -> &Arc<Changes> {
        &self.maker.changes
    }

    pub fn leading(&self) -> &Leading {
        &self.maker.leading
    }

    pub fn log_bytes(&self) -> u64 {
        self.maker.log.bytes_on_disk()
    }

    pub fn raft(&self) -> Arc<Raft> {
        self.running.lock().raft.clone()
    }

    pub fn machine(&self) -> Machine {
        self.running.lock().machine.clone()
    }

    pub fn metrics<T>(&self, f: impl FnOnce(&RaftMetrics<Types>) -> T) -> T {
        f(&self.raft().metrics().borrow_watched())
    }

    /// Returns the agreed state: see [`Control::state`].
    pub fn state(&self) -> Arc<State> {
        self.machine().state()
    }

    /// Returns the leader: see [`Control::leader`].
    pub fn leader(&self) -> Option<u64> {
        self.metrics(|metrics| self.maker.leading.leader(metrics))
    }

    /// Returns this node's role, and the term: see [`Control::role`].
    pub fn role(&self) -> (Role, u64) {
        self.metrics(|metrics| (role(metrics), metrics.current_term))
    }

    /// Returns the members: see [`Control::members`].
    pub fn members(&self) -> Members {
        self.metrics(|metrics| {
            let membership = metrics.membership_config.membership();
            Members {
                voters: membership.voter_ids().collect(),
                learners: membership.non_write_voter_ids().collect(),
                addresses: membership.nodes().map(|(number, peer)| (*number, peer.address.clone())).collect(),
                changing: membership.get_joint_config().len() > 1,
            }
        })
    }

    /// Returns how long ago each member was heard from: see [`Control::heard`].
    pub fn heard(&self) -> BTreeMap<u64, Duration> {
        self.metrics(|metrics| self.maker.leading.heard_from_members(metrics))
    }

    pub fn peer(&self, number: u64) -> Option<Peer> {
        self.metrics(|metrics| metrics.membership_config.membership().get_node(&number).cloned())
    }

    pub fn rejoining(&self) -> Option<String> {
        self.rejoining.lock().clone()
    }

    pub fn set_rejoining(&self, why: Option<String>) {
        *self.rejoining.lock() = why;
    }

    /// Allows the running Raft instance to campaign, unless the node rejoins. A sole voter starts an election immediately.
    pub async fn stand_for_election(&self) {
        if self.rejoining().is_some() {
            return;
        }
        self.raft().runtime_config().elect(true);
        if self.members().voters.iter().eq([&self.maker.number])
            && let Err(why) = self.raft().trigger().elect(false).await
        {
            tracing::debug!("the only voter does not lead yet: {why}");
        }
    }

    /// Returns the index up to which entries must be applied before a read, or `None` if this node is not the leader.
    pub async fn read_index_here(&self, within: Duration) -> Result<Option<u64>, Error> {
        match timeout(within, self.raft().get_read_linearizer(ReadPolicy::ReadIndex)).await {
            Ok(Ok(linearizer)) => Ok(Some(linearizer.read_log_id().index())),
            Ok(Err(RaftError::Fatal(e))) => {
                Err(self.interruption().unwrap_or_else(|| Error::Interrupted(e.to_string())))
            }
            Ok(Err(RaftError::APIError(
                LinearizableReadError::ForwardToLeader(_) | LinearizableReadError::QuorumNotEnough(_),
            )))
            | Err(_) => Ok(None),
        }
    }

    /// Waits until an entry is applied locally. Returns false if the deadline passes first.
    pub async fn applied_by(&self, index: u64, deadline: Instant) -> Result<bool, Error> {
        let mut seen = self.maker.changes.count();
        while self.machine().applied() < Some(index) {
            if let Some(why) = self.interruption() {
                return Err(why);
            }
            match tokio::time::timeout_at(deadline, self.maker.changes.since(seen)).await {
                Ok(count) => seen = count,
                Err(_) => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Returns why Raft has halted, if it has: see [`Control::interrupted`].
    pub fn interrupted(&self) -> Option<String> {
        match &*self.halt.lock() {
            Some(Halt::Passing(why) | Halt::Final(why)) => return Some(why.clone()),
            None => {}
        }
        self.metrics(|metrics| metrics.running_state.as_ref().err().map(|e| e.to_string()))
    }

    /// Returns why Raft has halted, as an error.
    pub fn interruption(&self) -> Option<Error> {
        if let Some(Halt::Final(why)) = &*self.halt.lock() {
            return Some(Error::Stopped(why.clone()));
        }
        self.interrupted().map(Error::Interrupted)
    }

    /// Waits until Raft has halted permanently, and returns the reason.
    pub async fn stopped(&self) -> String {
        let mut seen = self.maker.changes.count();
        loop {
            if let Some(Halt::Final(why)) = &*self.halt.lock() {
                return why.clone();
            }
            seen = self.maker.changes.since(seen).await;
        }
    }

    /// Starts another Raft instance in place of one that has stopped.
    async fn begin_again(&self) -> Result<(), Halt> {
        let maker = &self.maker;
        let log = maker.log.clone();
        disk::on(&maker.disk, move || log.reopen()).await.map_err(|error| self.halt_of(&error))?;
        let before = self.running.lock().clone();
        before.life.end();
        let (running, _) = maker.begin(Some(&before.machine)).await.map_err(|error| self.halt_of(&error))?;
        self.replace(running);
        *self.halt.lock() = None;
        tracing::info!("the control plane has resumed");
        self.maker.changes.happened();
        Ok(())
    }

    /// Classifies an error that stopped Raft, or kept it from starting, as temporary or permanent.
    fn halt_of(&self, error: &io::Error) -> Halt {
        let typed = error.get_ref().and_then(|error| error.downcast_ref::<raft_log::Error>());
        let can_pass = match typed {
            Some(error) => error.can_pass(),
            // openraft reports errors only as text. A failure that is unrelated to writing would stop the next instance
            // too.
            None => match self.maker.log.failure() {
                Some(failure) if !failure.can_pass() => return Halt::Final(failure.to_string()),
                failure => failure.is_some(),
            },
        };
        if can_pass { Halt::Passing(error.to_string()) } else { Halt::Final(error.to_string()) }
    }

    /// Records why Raft has halted. Returns whether to try a restart.
    fn halt(&self, halt: Halt, lines: &LogLimit<(), 10>) -> bool {
        let passes = match &halt {
            Halt::Final(why) => {
                tracing::error!("the control plane has stopped: {why}");
                false
            }
            Halt::Passing(why) => {
                let now = self.halt.lock().clone();
                let is_new = !matches!(now, Some(Halt::Passing(before)) if before == *why);
                if is_new && let Some(left_out) = lines.admit(()) {
                    tracing::error!(left_out, "the node has left the consensus until this problem is resolved: {why}");
                }
                true
            }
        };
        *self.halt.lock() = Some(halt);
        self.maker.changes.happened();
        passes
    }

    /// Stops this node's control plane permanently.
    pub fn stop(&self, why: String) {
        self.halt(Halt::Final(why), &LogLimit::new());
    }

    /// Switches to a new instance, unless the control plane has stopped.
    fn replace(&self, running: Running) {
        let mut now = self.running.lock();
        match self.over.load(SeqCst) {
            true => running.life.end(),
            false => *now = running,
        }
    }
}

/// Supervises the running Raft instance for as long as the control plane exists.
pub(super) async fn maintain(control: Weak<Inner>) {
    let lines = LogLimit::new();
    let control = || control.upgrade().map(Control);
    loop {
        let Some(metrics) = control().map(|control| control.0.consensus.raft().metrics()) else { return };
        let Some(why) = end_of(metrics).await else { return };
        let Some(mut halt) = control().map(|control| control.0.consensus.halt_of(&io::Error::other(why))) else {
            return;
        };
        loop {
            if control().is_none_or(|control| !control.0.consensus.halt(halt, &lines)) {
                return;
            }
            sleep(AGAIN).await;
            let Some(control) = control() else { return };
            match control.0.consensus.begin_again().await {
                Ok(()) => {
                    // Otherwise the node campaigns once the rollback check has passed.
                    if control.0.verification.is_done() {
                        control.0.consensus.stand_for_election().await;
                    }
                    break;
                }
                Err(again) => halt = again,
            }
        }
    }
}

/// Waits until a Raft instance has stopped. Returns the reason, or `None` if it was stopped deliberately.
async fn end_of(mut metrics: impl WatchReceiver<Watched, RaftMetrics<Types>>) -> Option<String> {
    loop {
        let is_gone = metrics.changed().await.is_err();
        match &metrics.borrow_watched().running_state {
            Err(Fatal::Stopped) => return None,
            Err(fatal) => return Some(fatal.to_string()),
            Ok(()) if is_gone => return Some("one of its tasks has panicked: this is a bug in Ringhold".into()),
            Ok(()) => {}
        }
    }
}
