//! Compares this machine's clock with the other nodes' clocks, to detect a wrong clock before its timestamps spread
//! through the cluster.

use std::sync::Arc;
use std::time::Duration;

use ringhold_wire::wire::{Request, Response};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::Cluster;
use super::calls::call;
use super::protocol::{Message, Reply};
use crate::runtime::signal::WaitsFor;

/// The maximum clock skew between two machines. Any time service keeps clocks far closer, and an unsynchronized clock
/// takes months to drift this far.
pub const APART_MAX: Duration = Duration::from_secs(300);
/// The timeout for another node to report its time.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum number of other nodes to ask.
const ASKED_MAX: usize = 7;
/// The interval between comparisons while a starting node waits for the clocks to agree.
const AGAIN: Duration = Duration::from_secs(1);
/// The interval between comparisons on a running node.
const POLL_INTERVAL: Duration = Duration::from_secs(30);

/// This machine's clock differs from the clocks of most nodes that answered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this machine's clock is {} s {} that of {}", ahead_us.unsigned_abs() / 1_000_000, if *ahead_us > 0 { "ahead of" } else { "behind" }, nodes.join(", "))]
pub struct ClockDiffers {
    pub ahead_us: i64,
    /// The nodes whose clocks differ from this machine's.
    pub nodes: Vec<String>,
}

/// Decides whether this machine's clock is wrong, given how far it is ahead of each other node's clock.
fn judge(mut ahead: Vec<(i64, String)>) -> Option<ClockDiffers> {
    let all = ahead.len();
    ahead.retain(|(ahead_us, _)| ahead_us.unsigned_abs() > APART_MAX.as_micros() as u64);
    ahead.sort();
    let (ahead_us, _) = *ahead.get(ahead.len() / 2)?;
    let nodes = ahead.iter().map(|(_, name)| format!("node `{name}`")).collect();
    (2 * ahead.len() > all).then_some(ClockDiffers { ahead_us, nodes })
}

impl Cluster {
    /// Compares this machine's clock with the clocks of some other nodes. Ignores nodes that do not answer or are still
    /// starting.
    ///
    /// # Errors
    /// If this machine's clock is far from most of the other clocks.
    pub async fn compare_clocks(&self) -> Result<(), ClockDiffers> {
        let (state, own) = (self.state(), self.number());
        let mut asked = JoinSet::new();
        // Ask the nodes with the next numbers, so that each node of a large cluster is asked by only a few others.
        let others = state.nodes.range(own + 1..).chain(state.nodes.range(..own)).take(ASKED_MAX);
        for (number, member) in others {
            let (peers, network, member) = (self.peers.clone(), self.options.network.clone(), member.clone());
            let address = self.control().address_of((*number).into(), &member.address);
            asked.spawn(async move {
                let message = Message::Request(Box::new(Request::Status));
                let before_us = network.wall_us();
                let reply = call(&peers, &address, Some(member.id), &message, ASK_TIMEOUT).await;
                let here_us = before_us / 2 + network.wall_us() / 2;
                match reply {
                    Ok(Reply::Response(response)) => match *response {
                        Response::Status(status) => Some((here_us as i64 - status.at_us as i64, member.name)),
                        _ => None,
                    },
                    _ => None,
                }
            });
        }
        let mut ahead = Vec::new();
        while let Some(answer) = asked.join_next().await {
            ahead.extend(answer.ok().flatten());
        }
        judge(ahead).map_or(Ok(()), Err)
    }

    /// Waits until this machine's clock agrees with the other nodes' clocks. Call this before anything is timestamped.
    ///
    /// # Errors
    /// If the clocks disagreed at first. A process reads the wall clock only once, at startup, so the node must
    /// restart.
    pub(crate) async fn agree_on_time(&self, waits_for: &WaitsFor) -> Result<(), ClockDiffers> {
        let mut first = None;
        while let Err(differs) = self.compare_clocks().await {
            waits_for.set(format!("it waits for the clocks to agree: {differs}"));
            if first.is_none() {
                tracing::error!(
                    "{differs}. The node does not start, because the timestamps of all nodes would follow the clock \
                     that is ahead: correct the wrong clock"
                );
                first = Some(differs);
            }
            sleep(AGAIN).await;
        }
        waits_for.set("");
        first.map_or(Ok(()), Err)
    }

    /// Compares the clocks periodically while the node runs, for the health report and the log.
    pub async fn follow_clocks(self: Arc<Cluster>) {
        loop {
            sleep(POLL_INTERVAL).await;
            let differs = self.compare_clocks().await.err();
            let before = std::mem::replace(&mut *self.clock.lock(), differs.clone());
            match (&differs, before) {
                (Some(differs), None) => tracing::warn!("{differs}: see docs/runbooks/clock-drift.md"),
                (None, Some(_)) => tracing::info!("this machine's clock agrees with those of the other nodes again"),
                _ => {}
            }
        }
    }

    /// Returns the clock skew between this machine and the other nodes, if it exceeds the limit.
    pub fn clock_differs(&self) -> Option<ClockDiffers> {
        self.clock.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_wrong_if_most_others_are_far_from_it() {
        let of = |ahead_s: &[i64]| {
            let ahead = ahead_s.iter().enumerate().map(|(n, s)| (s * 1_000_000, format!("n{n}"))).collect();
            judge(ahead).map(|differs| differs.to_string())
        };
        assert_eq!((of(&[]), of(&[300]), of(&[-300, 2])), (None, None, None));
        let year = 365 * 86_400;
        let ahead = "this machine's clock is 31536000 s ahead of that of node `n0`";
        assert_eq!(of(&[year]).as_deref(), Some(ahead));
        assert_eq!(of(&[year, 0]), None, "it is that node whose clock is wrong, or this one: nothing tells");
        assert_eq!(of(&[0, -year, 1]), None, "that node's clock is wrong");
        let behind = "this machine's clock is 3600 s behind that of node `n0`, node `n2`";
        assert_eq!(of(&[-3_600, 5, -3_600]).as_deref(), Some(behind));
    }
}
