//! The results of scrubbing, for health and metrics.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use ringhold_wire::wire::admin::Scrub;
use tokio::time::Instant;

use super::Target;

/// The damage that the scrubber has found and repaired since the node started.
#[derive(Default)]
pub struct ScrubReport(Mutex<Results>);

#[derive(Default)]
struct Results {
    /// When the last scrub was completed, or when the scrubber was started.
    since: Option<Instant>,
    completed: u64,
    bytes: u64,
    found: u64,
    repaired: u64,
    unrepaired: BTreeMap<Target, String>,
}

impl ScrubReport {
    /// Returns the results, or `None` if the node has not begun to scrub.
    pub fn read(&self) -> Option<Scrub> {
        let results = self.0.lock();
        let Results { completed, bytes, found, repaired, .. } = *results;
        let age_ms = results.since?.elapsed().as_millis() as u64;
        let unrepaired = results.unrepaired.values().cloned().collect();
        Some(Scrub { completed, age_ms, bytes, found, repaired, unrepaired })
    }

    pub(super) fn start(&self) {
        self.0.lock().since = Some(Instant::now());
    }

    pub(super) fn complete(&self) {
        let mut results = self.0.lock();
        results.since = Some(Instant::now());
        results.completed += 1;
    }

    pub(super) fn add_bytes(&self, bytes: u64) {
        self.0.lock().bytes += bytes;
    }

    /// Records damage, or a new description of known damage. Returns whether the damage is new.
    pub(super) fn set_damaged(&self, target: &Target, description: &str) -> bool {
        let mut results = self.0.lock();
        let is_new = results.unrepaired.insert(target.clone(), description.into()).is_none();
        if is_new {
            results.found += 1;
            tracing::error!("scrubbing found damage: {description}");
        }
        is_new
    }

    /// Records that a target is intact, which counts as a repair if it was damaged.
    pub(super) fn set_intact(&self, target: &Target) {
        let mut results = self.0.lock();
        if results.unrepaired.remove(target).is_some() {
            results.repaired += 1;
            tracing::info!("scrubbing repaired {target}");
        }
    }

    pub(super) fn damaged(&self) -> Vec<Target> {
        self.0.lock().unrepaired.keys().cloned().collect()
    }
}
