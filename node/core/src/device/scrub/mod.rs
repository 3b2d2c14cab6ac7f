//! Verifies the node's stored data in the background, at a bounded rate, and repairs damage (`repair.rs`).
//!
//! A scrub checks the files of the checkpoints and of the Raft log, and then the checkpoints of each device and
//! replica. It accesses the stores only through [`ringhold_storage::scrub`]. Damaged targets are checked again, with a
//! backoff, until they are intact. Damage that any other reader meets becomes such a target too.

mod repair;
mod report;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ringhold_cluster::jobs::{Jobs, on};
use ringhold_storage::checkpoints::{Checkpoints, Error, replica_name};
use ringhold_storage::scrub::{Files, Findings};
use ringhold_wire::backoff::Backoff;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::{Device, Outlet};
use crate::membership::Cluster;
pub use report::ScrubReport;

/// The first scrub begins this long after the start at the latest, so that a node that restarts often is scrubbed too.
const FIRST_DELAY_MAX: Duration = Duration::from_secs(60);
/// The backoff before a damaged target is checked again, and before a failed scrub is repeated.
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(250), longest: Duration::from_secs(60) };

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
        let (met, mut has_met) = watch::channel(());
        let report = self.report.clone();
        self.store.on_damage(move |damage| {
            if report.set_damaged(&Target::Chain(damage.device.clone()), &damage.to_string()) {
                met.send_replace(());
            }
        });
        let mut due = Instant::now() + self.interval.min(FIRST_DELAY_MAX);
        let mut retries = 0;
        loop {
            let wake = if self.report.damaged().is_empty() {
                retries = 0;
                due
            } else {
                let backoff = BACKOFF.after(retries, 0.0);
                retries = retries.saturating_add(1);
                due.min(Instant::now() + backoff)
            };
            // The files come first, because sled would drop a repair that follows a damaged record.
            let files = tokio::select! {
                biased;
                Ok(()) = has_met.changed() => Some(Target::CheckpointFiles),
                () = sleep_until(wake) => None,
            };
            if Instant::now() < due {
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
            if let Err(why) = checked {
                tracing::warn!("cannot scrub {target}: {why}");
                is_complete = false;
            }
        }
        is_complete
    }

    async fn scrub_checkpoint_files(&self, targets: &mut BTreeSet<Target>) -> Result<(), Error> {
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

    async fn scrub_raft_files(&self) -> Result<(), Error> {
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

    async fn scrub_chain(&self, target: &Target, name: &str) -> Result<(), Error> {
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
    async fn check_files(&self, files: &Files) -> Result<Option<String>, Error> {
        let mut part = 0;
        loop {
            let files = files.clone();
            let Some(checked) = on(&*self.jobs, move || files.check(part)).await? else { return Ok(None) };
            if checked.damage.is_some() {
                return Ok(checked.damage);
            }
            self.pace(checked.bytes).await;
            part += 1;
        }
    }

    async fn check_chain(&self, name: &str) -> Result<Findings, Error> {
        let (store, name) = (self.store.clone(), name.to_owned());
        let mut check = on(&*self.jobs, move || store.check_chain(&name)).await;
        while !check.is_done() {
            let bytes;
            (bytes, check) = on(&*self.jobs, move || (check.step(), check)).await;
            self.pace(bytes?).await;
        }
        on(&*self.jobs, move || check.finish()).await
    }

    /// Sleeps long enough to keep the read rate within its limit.
    async fn pace(&self, bytes: u64) {
        self.report.add_bytes(bytes);
        sleep(Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64)).await;
    }
}
