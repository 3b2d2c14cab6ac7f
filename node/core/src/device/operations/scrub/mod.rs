//! Verifies the node's stored data in the background, at a bounded rate, and repairs damage (`repair.rs`).
//!
//! A scrub checks the files of the checkpoints and of the Raft log, and then the checkpoints of each device and
//! replica. It accesses the stores only through [`ringhold_storage::scrub`]. Damaged targets are checked again, with a
//! backoff, until they are intact. Damage that any other reader meets becomes such a target too. It interrupts
//! a scrub, and is checked at full speed.

mod repair;
mod report;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use ringhold_cluster::jobs::{Jobs, on};
use ringhold_storage::checkpoints::{Checkpoints, Error, replica_name, replica_of};
use ringhold_storage::scrub::{Files, Findings};
use ringhold_wire::backoff::Backoff;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::device::running::{Device, Outlet};
use crate::membership::Cluster;
pub use report::ScrubReport;

/// The first scrub begins this long after the start at the latest, so that a node that restarts often is scrubbed too.
const FIRST_DELAY_MAX: Duration = Duration::from_secs(60);
/// The backoff before a damaged target is checked again, and before a failed scrub is repeated.
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(250), longest: Duration::from_secs(60) };
/// How often the damage that a reader has met is checked at full speed, if it lasts. That covers about a minute.
const URGENT_ROUNDS: u32 = 9;

/// Scrubs the stores of one node.
pub struct Scrubber {
    /// The time from the end of one scrub to the start of the next.
    pub interval: Duration,
    pub bytes_per_second: u64,
    pub store: Checkpoints,
    pub raft_log: Files,
    pub jobs: Arc<dyn Jobs>,
    pub cluster: Arc<Cluster>,
    /// Returns the devices that the node runs now.
    pub devices: Box<dyn Fn() -> Vec<Arc<Device>> + Send + Sync>,
    pub outlet: Arc<dyn Outlet>,
    pub report: Arc<ScrubReport>,
    pub urgency: Arc<Urgency>,
}

/// Lets damage that a reader has met take precedence over scrubbing.
#[derive(Default)]
pub struct Urgency {
    /// Set from a reader's report until its handling begins.
    is_due: AtomicBool,
    /// Set during that handling.
    is_handled: AtomicBool,
    wake: Notify,
}

impl Urgency {
    /// Sleeps, unless or until a reader reports damage.
    async fn sleep_until(&self, deadline: Instant) {
        while !self.is_due.load(SeqCst) {
            if timeout_at(deadline, self.wake.notified()).await.is_err() {
                return;
            }
        }
    }
}

/// Why a target was not checked to its end.
enum Unfinished {
    /// A reader has met damage.
    Interrupted,
    Failed(Error),
}

impl<E: Into<Error>> From<E> for Unfinished {
    fn from(error: E) -> Unfinished {
        Unfinished::Failed(error.into())
    }
}

/// A unit that is checked and repaired. Files sort first, because their repair may leave gaps in chains.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    CheckpointFiles,
    RaftFiles,
    /// The checkpoints of a device or replica, by their name in the store.
    Chain(String),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::CheckpointFiles => f.write_str("the files of the checkpoints"),
            Target::RaftFiles => f.write_str("the files of the Raft log"),
            Target::Chain(name) => write!(f, "the checkpoints of `{name}`"),
        }
    }
}

impl Scrubber {
    /// Scrubs for as long as the node runs.
    pub async fn run(self) {
        self.report.start();
        let (report, urgency) = (self.report.clone(), self.urgency.clone());
        self.store.on_damage(move |damage| {
            if report.set_damaged(&Target::Chain(damage.device.clone()), &damage.to_string()) {
                urgency.is_due.store(true, SeqCst);
                urgency.wake.notify_one();
            }
        });
        // The start has met this damage. A damaged replica is sent again once the device's node reaches it. Until then it stays in
        // sync, or the device could not fail over if that node is gone.
        let known = self.store.looked().into_iter().filter_map(|found| found.damage);
        for damage in known.filter(|damage| replica_of(&damage.device).is_none()) {
            self.report.set_damaged(&Target::Chain(damage.device.clone()), &damage.to_string());
        }
        let mut due = Instant::now() + self.interval.min(FIRST_DELAY_MAX);
        let (mut retries, mut urgent_rounds) = (0, 0u32);
        loop {
            let wake = if self.report.damaged().is_empty() {
                (retries, urgent_rounds) = (0, 0);
                due
            } else {
                let again = Instant::now() + BACKOFF.after(retries, 0.0);
                retries = retries.saturating_add(1);
                if urgent_rounds > 0 { again } else { due.min(again) }
            };
            self.urgency.sleep_until(wake).await;
            let is_reported = self.urgency.is_due.swap(false, SeqCst);
            if is_reported {
                (retries, urgent_rounds) = (0, URGENT_ROUNDS);
            }
            self.urgency.is_handled.store(urgent_rounds > 0, SeqCst);
            if urgent_rounds > 0 || Instant::now() < due {
                urgent_rounds = urgent_rounds.saturating_sub(1);
                // The files come first, because sled would drop a repair that follows a damaged record.
                let files = is_reported.then_some(Target::CheckpointFiles);
                self.scrub(self.report.damaged().into_iter().chain(files).collect()).await;
            } else if self.scrub(self.all_targets()).await {
                self.report.complete();
                due = Instant::now() + self.interval;
            } else {
                due = Instant::now() + self.interval.min(BACKOFF.longest);
            }
        }
    }

    fn all_targets(&self) -> BTreeSet<Target> {
        let files = [Target::CheckpointFiles, Target::RaftFiles];
        files.into_iter().chain(self.chains()).chain(self.report.damaged()).collect()
    }

    fn chains(&self) -> impl Iterator<Item = Target> {
        let replicas = self.store.replicas().into_iter().map(replica_name);
        self.store.devices().into_iter().chain(replicas).map(Target::Chain)
    }

    /// Checks and repairs the targets. Returns whether all of them could be checked.
    async fn scrub(&self, mut targets: BTreeSet<Target>) -> bool {
        let mut is_complete = true;
        while let Some(target) = targets.pop_first() {
            let checked = match &target {
                Target::CheckpointFiles => self.scrub_checkpoint_files(&mut targets).await,
                Target::RaftFiles => self.scrub_raft_files().await,
                Target::Chain(name) => self.scrub_chain(&target, name).await,
            };
            match checked {
                Ok(()) => {}
                Err(Unfinished::Interrupted) => return false,
                Err(Unfinished::Failed(why)) => {
                    tracing::warn!("cannot scrub {target}: {why}");
                    is_complete = false;
                }
            }
        }
        is_complete
    }

    async fn scrub_checkpoint_files(&self, targets: &mut BTreeSet<Target>) -> Result<(), Unfinished> {
        let target = Target::CheckpointFiles;
        if let Some(damage) = self.check_files(&self.store.files()).await? {
            self.report.set_damaged(&target, &damage);
            match self.repair_checkpoint_files(&damage).await {
                Ok(true) => targets.extend(self.chains()),
                Ok(false) => {}
                Err(why) => {
                    self.not_repaired(&target, &damage, &why);
                    // A failed read may make the store reopen its files, which would lose the data behind the damage.
                    targets.retain(|target| !matches!(target, Target::Chain(_)));
                    return Ok(());
                }
            }
        }
        self.refuse_replicas(None);
        self.report.set_intact(&target);
        Ok(())
    }

    async fn scrub_raft_files(&self) -> Result<(), Unfinished> {
        let target = Target::RaftFiles;
        if let Some(damage) = self.check_files(&self.raft_log).await? {
            self.report.set_damaged(&target, &damage);
            if let Err(why) = self.rewrite(self.raft_log.clone()).await {
                self.not_repaired(&target, &damage, &why);
                return Ok(());
            }
        }
        self.report.set_intact(&target);
        Ok(())
    }

    async fn scrub_chain(&self, target: &Target, name: &str) -> Result<(), Unfinished> {
        let findings = self.check_chain(name).await?;
        let Some(damage) = findings.damage() else {
            self.report.set_intact(target);
            return Ok(());
        };
        self.report.set_damaged(target, &damage);
        // The repair counts once the next check has found nothing.
        if let Err(why) = self.repair_chain(name, findings).await {
            self.not_repaired(target, &damage, &why);
        }
        Ok(())
    }

    fn not_repaired(&self, target: &Target, damage: &str, why: &str) {
        tracing::warn!("cannot repair {target} yet: {why}");
        self.report.set_damaged(target, &format!("{damage}; cannot repair it yet: {why}"));
    }

    /// Returns the first damage in the files, if there is any.
    async fn check_files(&self, files: &Files) -> Result<Option<String>, Unfinished> {
        let mut part = 0;
        loop {
            let files = files.clone();
            let Some(checked) = on(&*self.jobs, move || files.check(part)).await? else { return Ok(None) };
            if checked.damage.is_some() {
                return Ok(checked.damage);
            }
            self.pace(checked.bytes).await?;
            part += 1;
        }
    }

    async fn check_chain(&self, name: &str) -> Result<Findings, Unfinished> {
        let (store, name) = (self.store.clone(), name.to_owned());
        let mut check = on(&*self.jobs, move || store.check_chain(&name)).await;
        while !check.is_done() {
            let bytes;
            (bytes, check) = on(&*self.jobs, move || (check.step(), check)).await;
            self.pace(bytes?).await?;
        }
        Ok(on(&*self.jobs, move || check.finish()).await?)
    }

    /// Sleeps long enough to keep the read rate within its limit.
    async fn pace(&self, bytes: u64) -> Result<(), Unfinished> {
        self.report.add_bytes(bytes);
        if self.urgency.is_handled.load(SeqCst) {
            return Ok(());
        }
        let pause = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        self.urgency.sleep_until(Instant::now() + pause).await;
        if self.urgency.is_due.load(SeqCst) { Err(Unfinished::Interrupted) } else { Ok(()) }
    }
}
