//! The running Raft instance, and its restart once the reason for a stop has passed.
//!
//! openraft stops for good as soon as its log cannot be written. If the disk was full, another instance starts from the log once
//! there is room. All handles of the control plane switch to it, and show the last agreed state until then. A permanent failure,
//! such as a disk that has failed to sync, ends the control plane and its node: see [`Control::stopped`].

use std::io;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::Config;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::metrics::RaftMetrics;
use parking_lot::Mutex;
use ringhold_storage::raft_log::{self, RaftLog};
use ringhold_wire::log_limit::LogLimit;
use ringhold_wire::network::Network;
use tokio::time::sleep;

use super::changes::Changes;
use super::disk;
use super::leading::{self, Leading};
use super::machine::Machine;
use super::network::Links;
use super::reverted::Promises;
use super::store::Store;
use super::tasks::{Life, Watched};
use super::types::{Dialect, Raft, Types};
use super::{Control, Error, Inner};
use crate::jobs::Jobs;

/// The interval between two attempts to restart.
const AGAIN: Duration = Duration::from_secs(1);

/// What a Raft instance is made of.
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
    pub raft: Arc<Raft>,
    pub machine: Machine,
    life: Life,
}

impl Maker {
    /// Starts from what is in the log. `after`: the state machine of the previous instance. The new instance asks for no votes
    /// before [`Control::stand_for_election`].
    pub async fn begin(&self, after: Option<&Machine>) -> io::Result<(Running, Promises)> {
        let Maker { number, log, disk, dialect, changes, links, leading, .. } = self;
        let store = Store::open(log.clone(), disk.clone(), dialect.clone(), *number).await?;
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
        // This returns once the instance shows what is in its log, including the members.
        raft.is_initialized().await.map_err(io::Error::other)?;
        links.attach(&raft);
        let watch = tokio::spawn(leading::watch(raft.metrics(), leading.clone(), changes.clone()));
        life.add(watch.abort_handle());
        Ok((Running { raft, machine, life }, store.promises()))
    }
}

/// Why Raft has halted on this node.
#[derive(Clone, Debug)]
enum Halt {
    /// It restarts once the reason has passed.
    Passing(String),
    Final(String),
}

/// The current Raft instance, and whether it runs.
pub(super) struct Standing {
    running: Mutex<Running>,
    halt: Mutex<Option<Halt>>,
    /// No other instance is started any more.
    over: AtomicBool,
    /// The tasks that supervise the running instance.
    tasks: Life,
}

impl Standing {
    pub fn new(running: Running) -> Standing {
        let (running, halt) = (Mutex::new(running), Mutex::default());
        Standing { running, halt, over: AtomicBool::new(false), tasks: Life::default() }
    }

    pub fn running(&self) -> Running {
        self.running.lock().clone()
    }

    /// Ties a task to the control plane: it is aborted when that ends.
    pub fn add(&self, task: tokio::task::JoinHandle<()>) {
        self.tasks.add(task.abort_handle());
    }

    /// Stops the instance and all tasks.
    pub fn end(&self) {
        self.over.store(true, SeqCst);
        self.tasks.end();
        self.running.lock().life.end();
    }

    /// Switches to another instance, unless the control plane has ended.
    fn replace(&self, running: Running) {
        let mut now = self.running.lock();
        match self.over.load(SeqCst) {
            true => running.life.end(),
            false => *now = running,
        }
    }
}

impl Control {
    pub(super) fn raft(&self) -> Arc<Raft> {
        self.0.standing.running.lock().raft.clone()
    }

    pub(super) fn machine(&self) -> Machine {
        self.0.standing.running.lock().machine.clone()
    }

    /// Returns why this node takes no part in the consensus at present, if so. It resumes once the reason has passed, or shuts
    /// down.
    pub fn interrupted(&self) -> Option<String> {
        match &*self.0.standing.halt.lock() {
            Some(Halt::Passing(why) | Halt::Final(why)) => return Some(why.clone()),
            None => {}
        }
        self.metrics(|metrics| metrics.running_state.as_ref().err().map(|e| e.to_string()))
    }

    /// Returns the same as an error.
    pub(super) fn interruption(&self) -> Option<Error> {
        if let Some(Halt::Final(why)) = &*self.0.standing.halt.lock() {
            return Some(Error::Stopped(why.clone()));
        }
        self.interrupted().map(Error::Interrupted)
    }

    /// Waits until the control plane has stopped for a permanent reason, and returns the reason: the node has to shut down.
    pub async fn stopped(&self) -> String {
        let mut seen = self.changes();
        loop {
            if let Some(Halt::Final(why)) = &*self.0.standing.halt.lock() {
                return why.clone();
            }
            seen = self.changed(seen).await;
        }
    }

    /// Starts another Raft instance in place of one that has stopped.
    async fn begin_again(&self) -> Result<(), Halt> {
        let maker = &self.0.maker;
        let log = maker.log.clone();
        disk::on(&maker.disk, move || log.reopen()).await.map_err(|error| self.halt_of(&error))?;
        let before = self.0.standing.running();
        before.life.end();
        let (running, _) = maker.begin(Some(&before.machine)).await.map_err(|error| self.halt_of(&error))?;
        self.0.standing.replace(running);
        *self.0.standing.halt.lock() = None;
        tracing::info!("the control plane has resumed");
        self.0.changes.happened();
        // Otherwise it does so once it is known that the log was not rolled back.
        if self.0.verification.is_done() {
            self.stand_for_election().await;
        }
        Ok(())
    }

    /// Returns whether the reason for which Raft has stopped, or cannot start, is temporary.
    fn halt_of(&self, error: &io::Error) -> Halt {
        let typed = error.get_ref().and_then(|error| error.downcast_ref::<raft_log::Error>());
        let can_pass = match typed {
            Some(error) => error.can_pass(),
            // openraft reports errors as text only. A failure that has nothing to do with writing would stop the next instance as
            // well.
            None => match self.0.maker.log.failure() {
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
                let now = self.0.standing.halt.lock().clone();
                let is_new = !matches!(now, Some(Halt::Passing(before)) if before == *why);
                if is_new && let Some(left_out) = lines.admit(()) {
                    tracing::error!(
                        left_out,
                        "the node takes no part in what its cluster agrees on until this has passed: {why}"
                    );
                }
                true
            }
        };
        *self.0.standing.halt.lock() = Some(halt);
        self.0.changes.happened();
        passes
    }

    /// Stops this node's control plane for a permanent reason.
    pub(super) fn stop(&self, why: String) {
        self.halt(Halt::Final(why), &LogLimit::new());
    }
}

/// Supervises the running Raft instance for as long as the control plane exists.
pub(super) async fn maintain(control: Weak<Inner>) {
    let lines = LogLimit::new();
    let control = || control.upgrade().map(Control);
    loop {
        let Some(metrics) = control().map(|control| control.raft().metrics()) else { return };
        let Some(why) = end_of(metrics).await else { return };
        let Some(mut halt) = control().map(|control| control.halt_of(&io::Error::other(why))) else { return };
        loop {
            if control().is_none_or(|control| !control.halt(halt, &lines)) {
                return;
            }
            sleep(AGAIN).await;
            let Some(control) = control() else { return };
            match control.begin_again().await {
                Ok(()) => break,
                Err(again) => halt = again,
            }
        }
    }
}

/// Waits until a Raft instance has stopped, and returns the reason; `None` if it was stopped on purpose.
async fn end_of(mut metrics: impl WatchReceiver<Watched, RaftMetrics<Types>>) -> Option<String> {
    loop {
        let is_gone = metrics.changed().await.is_err();
        match &metrics.borrow_watched().running_state {
            Err(Fatal::Stopped) => return None,
            Err(fatal) => return Some(fatal.to_string()),
            Ok(()) if is_gone => return Some("one of its tasks has panicked: a bug of Ringhold".into()),
            Ok(()) => {}
        }
    }
}
