//! A node that cannot do its work, although others could do it: its disk takes no checkpoints, so that nothing can be committed, or
//! its certificate has expired, so that clients cannot reach it. It gives its devices to the nodes that have complete copies, as if
//! it was stopped, and is to be started again.

use std::time::Duration;

use ringhold_wire::network::BoxFuture;
use tokio::time::{Instant, sleep};

use super::{Drained, Node};

/// How often the node checks whether it can do its work.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long a node whose disk is full drains: what clients still wait for cannot be committed here.
const DRAIN_LIMIT: Duration = Duration::from_millis(500);

/// Why a node cannot do its work.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    #[error("the disk has taken no checkpoint of device `{device}` for {} s", since.as_secs())]
    Disk { device: String, since: Duration },
    /// For example because its disk is full: shards that were moving stay paused here until it does.
    #[error("the node has taken no part in what its cluster agrees on for {} s ({why})", since.as_secs())]
    Interrupted { why: String, since: Duration },
    #[error("{0}")]
    Certificate(String),
}

impl Node {
    /// Resolves once the node has not been able to do its work for this long, and other nodes have complete copies of all its
    /// devices with shards, and serve clients. Call [`Node::step_down`] then, and start another. A node that is alone, or has the
    /// only copy of something, goes on as well as it can.
    pub async fn unfit(&self, patience: Duration) -> Unfit {
        let mut interrupted = None;
        loop {
            sleep(LOOK_EVERY).await;
            interrupted = self.cluster.interrupted().map(|why| match interrupted.take() {
                Some((since, _)) => (since, why),
                None => (Instant::now(), why),
            });
            if let Some(why) = self.trouble(&interrupted, patience)
                && self.cluster.has_successors().await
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

    /// Ends the node, so that others take over its devices at once.
    pub fn step_down(mut self, why: &Unfit) -> BoxFuture<'static, Drained> {
        if let Unfit::Disk { .. } | Unfit::Interrupted { .. } = why {
            self.drain_timeout = DRAIN_LIMIT;
        }
        self.drain()
    }
}
