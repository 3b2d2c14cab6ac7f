//! Reports a node's health from the very beginning of its startup, through one HTTP listener.
//!
//! Startup may take long: a node may wait for a quorum, for its token to be accepted, or for its devices' checkpoints
//! to be replicated. Monitoring must be able to distinguish such a node from a hung one, so the heartbeat and the
//! reason for the wait are reported before the rest of the node exists.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use ringhold_cluster::jobs::Blocking;
use ringhold_wire::wire::{Health, Severity, Verdict};
use tokio::task::JoinSet;

use super::Pulse;
use super::http::Http;
use crate::runtime::signal::WaitsFor;
use crate::telemetry::metrics::{self, Snapshot};

/// The health of a node.
#[derive(Clone, Debug)]
pub struct Report {
    pub health: Health,
    /// Whether clients are served: [`Health::ready`] without the conditions that depend on other nodes.
    pub serving: Verdict,
}

/// Reads the health of a node. It may wait for the node's locks.
pub type Look = Box<dyn Fn() -> Report + Send + Sync>;

/// The sources of a node's health reports, during and after startup.
#[derive(Default)]
pub struct Reports {
    pub pulse: Arc<Pulse>,
    pub waits_for: WaitsFor,
    /// Set once the node admits clients.
    look: OnceLock<Look>,
    read: OnceLock<metrics::Read>,
}

impl Reports {
    /// Returns the node's metrics; `None` while it starts.
    pub fn metrics(&self) -> Option<Snapshot> {
        self.read.get().map(|read| read())
    }

    pub fn report(&self) -> Report {
        if let Some(look) = self.look.get() {
            return look();
        }
        let waits_for = self.waits_for.with_time();
        let reason = match waits_for.is_empty() {
            true => "the node is starting".into(),
            false => format!("the node is starting: {waits_for}"),
        };
        let health = Health::new(self.pulse.live(), vec![(Severity::Error, reason)], Vec::new());
        Report { serving: health.ready.clone(), health }
    }
}

/// Reports a node's health until it is dropped.
pub struct Reporter {
    reports: Arc<Reports>,
    http: Option<Http>,
    /// Updates the heartbeat until the node takes that over.
    beat: JoinSet<()>,
}

impl Reporter {
    /// Starts to report, over HTTP if `listen` is set. Must be called within the node's tokio runtime.
    pub fn start(listen: Option<SocketAddr>) -> io::Result<Reporter> {
        let reports = Arc::<Reports>::default();
        let http = listen.map(|listen| Http::start(listen, reports.clone())).transpose()?;
        Ok(Reporter { reports, http, beat: JoinSet::new() })
    }

    /// Updates the heartbeat from now on, until the node takes that over.
    pub fn beat(&mut self) {
        self.beat.spawn(self.reports.pulse.clone().beat(Arc::new(Blocking)));
    }

    /// From now on, reads the node's health through `look` and its metrics through `read`. The node takes over the
    /// heartbeat.
    pub fn opened(&mut self, look: Look, read: metrics::Read) {
        let set = self.reports.look.set(look).is_ok() && self.reports.read.set(read).is_ok();
        assert!(set, "a node opens once");
        self.beat.abort_all();
    }

    pub fn reports(&self) -> &Arc<Reports> {
        &self.reports
    }

    /// Returns the address of the HTTP listener, if there is one.
    pub fn address(&self) -> Option<SocketAddr> {
        self.http.as_ref().map(Http::address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_starts_lives_and_says_what_it_waits_for() {
        let reports = Reports::default();
        let ready = || reports.report().health.ready;
        assert_eq!(ready(), Verdict { ok: false, reasons: vec!["the node is starting".into()] });
        reports.waits_for.clone().set("it waits for a quorum of the cluster's nodes");
        let why = "the node is starting: it waits for a quorum of the cluster's nodes";
        assert_eq!(ready(), Verdict { ok: false, reasons: vec![why.into()] });
        assert!(reports.report().health.live.ok && !reports.report().serving.ok);
    }
}
