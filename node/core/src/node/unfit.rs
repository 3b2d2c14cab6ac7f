//! Detects that a node cannot do its work while other nodes could. Either its disk is full, hung or very slow, so that
//! nothing can be committed, or its certificate has expired, so that clients cannot connect. The node then hands its
//! devices over to nodes with complete replicas, as in a normal shutdown, and should be restarted.

use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::failpoint;
use ringhold_wire::network::BoxFuture;
use tokio::time::{Instant, sleep};

use super::{Drained, Node};
use crate::runtime::failpoint::Failpoint;

/// The interval between checks of whether the node can do its work.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for another node to report that it could take over.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(3);
/// A disk counts as slow if it takes longer than this to sync a few bytes.
const SLOW_SYNC: Duration = Duration::from_secs(1);
/// How many times faster than a slow disk a successor's disk must be. Where all disks are slow, a failover only adds
/// load.
const SUCCESSOR_SPEEDUP: u32 = 4;
/// The drain timeout for a node with a faulty disk. It is short, because pending asks cannot be committed on this node.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a node cannot do its work.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    #[error("the disk has accepted no checkpoint of device `{device}` for {} s", since.as_secs())]
    Disk { device: String, since: Duration },
    /// The node cannot take part in consensus, for example because its disk is full. Migrating shards stay paused here
    /// until it can.
    #[error("the node has not taken part in consensus for {} s ({why})", since.as_secs())]
    Interrupted { why: String, since: Duration },
    #[error("{0}")]
    Certificate(String),
    #[error("the disk has been hung or very slow for {} s, and the disks of other nodes are not", since.as_secs())]
    SlowDisk { since: Duration },
}

/// A series of consecutive slow disk probes.
#[derive(Clone, Copy)]
struct Slow {
    since: Instant,
    /// When the current probe began, and how long the previous probe took.
    probe_began: Instant,
    last_took: Duration,
}

impl Node {
    /// Resolves once the node has been unable to do its work for `patience`, and other nodes that serve clients have
    /// complete replicas of all its devices that own shards. Call [`Node::step_down`] then, and start a new node.
    ///
    /// A node that is alone, or has the only copy of a device, continues as well as it can.
    pub async fn unfit(&self, patience: Duration) -> Unfit {
        let slow = Mutex::new(None);
        tokio::select! {
            biased;
            why = self.failing(patience) => why,
            why = self.slower_than_successors(&slow, patience) => why,
            () = self.probe_disk(&slow) => unreachable!("it never returns"),
        }
    }

    /// Probes the disk while writes make no progress. A checkpoint also takes long if it is large or waits for
    /// replicas, so its duration alone says nothing about the disk.
    async fn probe_disk(&self, slow: &Mutex<Option<Slow>>) {
        let mut before = Vec::new();
        loop {
            sleep(POLL_INTERVAL).await;
            let busy = self.router.routes.present().filter(|device| device.checkpointing.is_busy());
            let busy: Vec<_> = busy.map(|device| (device.number, device.dispatcher.lock().journal.epoch())).collect();
            let log_waits = self.cluster.control().log_write_pending_for().is_some_and(|pending| pending >= SLOW_SYNC);
            let mut waits = log_waits || busy.iter().any(|checkpoint| before.contains(checkpoint));
            failpoint!(Failpoint::IgnoresHungDisk => waits = false);
            before = busy;
            if !waits || self.cluster.state().nodes.len() == 1 {
                continue;
            }
            let (since, mut last_took) = (Instant::now(), Duration::ZERO);
            loop {
                let probe_began = Instant::now();
                *slow.lock() = Some(Slow { since, probe_began, last_took });
                // Ignore errors: a failing disk also fails checkpoints, and is detected that way.
                let _ = self.cluster.options.disk.run().await;
                last_took = probe_began.elapsed();
                if last_took < SLOW_SYNC {
                    break;
                }
            }
            *slow.lock() = None;
        }
    }

    /// Resolves once the disk has been slow for `patience`, and the successors have much faster disks.
    async fn slower_than_successors(&self, slow: &Mutex<Option<Slow>>, patience: Duration) -> Unfit {
        loop {
            sleep(POLL_INTERVAL).await;
            let found = *slow.lock();
            let Some(found) = found.filter(|found| found.since.elapsed() >= patience) else { continue };
            let sync_time = found.last_took.max(found.probe_began.elapsed());
            if !self.cluster.has_successors((sync_time / SUCCESSOR_SPEEDUP).min(SUCCESSOR_TIMEOUT)).await {
                continue;
            }
            // The successors may have answered because a stall of all disks has just ended. Then the next probe here is
            // fast too.
            sleep(SLOW_SYNC * 2).await;
            if slow.lock().is_some_and(|now| now.since == found.since) {
                return Unfit::SlowDisk { since: found.since.elapsed() };
            }
        }
    }

    /// Resolves once there are successors, and either writes have failed for `patience` or the certificate has expired.
    async fn failing(&self, patience: Duration) -> Unfit {
        let mut interrupted = None;
        loop {
            sleep(POLL_INTERVAL).await;
            interrupted = self.cluster.interrupted().map(|why| match interrupted.take() {
                Some((since, _)) => (since, why),
                None => (Instant::now(), why),
            });
            if let Some(why) = self.trouble(&interrupted, patience)
                && self.cluster.has_successors(SUCCESSOR_TIMEOUT).await
            {
                return why;
            }
        }
    }

    fn trouble(&self, interrupted: &Option<(Instant, String)>, patience: Duration) -> Option<Unfit> {
        let failing = self
            .router
            .routes
            .present()
            .filter_map(|device| Some((device.name.clone(), device.checkpointing.refused_for()?)));
        let longest = failing.max_by_key(|(_, since)| *since).filter(|(_, since)| *since >= patience);
        let disk = longest.map(|(device, since)| Unfit::Disk { device, since });
        let interrupted = || {
            let (since, why) = interrupted.as_ref().filter(|(since, _)| since.elapsed() >= patience)?;
            Some(Unfit::Interrupted { why: why.clone(), since: since.elapsed() })
        };
        disk.or_else(interrupted).or_else(|| self.cluster.certificate_expired().map(Unfit::Certificate))
    }

    /// Shuts the node down, so that other nodes take over its devices immediately.
    pub fn step_down(mut self, why: &Unfit) -> BoxFuture<'static, Drained> {
        if let Unfit::Disk { .. } | Unfit::SlowDisk { .. } | Unfit::Interrupted { .. } = why {
            self.drain_timeout = DRAIN_TIMEOUT;
        }
        self.drain()
    }
}
