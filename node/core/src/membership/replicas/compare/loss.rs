//! Continues a device from the best remaining copy, once an operator has accepted that no copy may be complete.

use std::collections::BTreeMap;
use std::time::Duration;

use ringhold_cluster::jobs::on;
use ringhold_cluster::state::{AcceptedLoss, Command, NodeNumber, State};
use ringhold_storage::accepted_loss;
use ringhold_wire::time::utc;
use tokio::task::JoinSet;

use super::super::position::{Position, choose_remaining};
use super::Comparison;
use crate::membership::Cluster;

/// The timeout for the cluster to record the loss.
const AGREE_TIMEOUT: Duration = Duration::from_secs(5);

impl Comparison {
    /// Makes this node's copy the best remaining one, and returns its position. `reasons` says why no copy is good.
    ///
    /// # Errors
    /// The reason to wait and retry.
    pub(super) async fn continue_with(
        &mut self,
        loss: AcceptedLoss,
        cluster: &Cluster,
        state: &State,
        position: &Position,
        reasons: &str,
    ) -> Result<Position, String> {
        let (own, number) = (cluster.number(), self.device);
        let behind = self.copies_behind(cluster, state).await;
        let best = choose_remaining((own, position), &self.answers, &behind);
        self.answers.extend(behind);
        let report = self.report(state, own, position, best, loss);
        // No copy may be overwritten before every node can learn that it must set its own aside.
        record(cluster, loss)
            .await
            .map_err(|why| format!("the cluster to record the loss of device {number}: {why}"))?;
        if let Some(held) = &cluster.options.held {
            held.set_aside(state, loss).await?;
        }
        if best != own {
            let distrusted =
                cluster.distrust_next_start("the node stopped while it fetched another node's replica").await;
            distrusted.map_err(|why| format!("its Raft log to be writable: {why}"))?;
            self.replace(cluster, state, position, best).await?;
        }
        let name = &state.devices[&number].about.name;
        tracing::error!(device = name, "an operator has accepted that committed data may be lost: {reasons}. {report}");
        if let Some(data_dir) = cluster.options.data_dir.clone() {
            on(&*cluster.options.jobs, move || accepted_loss::report(&data_dir, number, &report)).await;
        }
        self.own_position(cluster, state).await
    }

    /// Returns the positions of the replicas that are not in sync. A damaged replica withdraws, but may still be the best.
    async fn copies_behind(&self, cluster: &Cluster, state: &State) -> BTreeMap<NodeNumber, Position> {
        let device = &state.devices[&self.device];
        let behind: Vec<NodeNumber> =
            device.replicas.iter().copied().filter(|node| !device.in_sync.contains(node)).collect();
        let mut asks = JoinSet::new();
        self.ask(cluster, state, &behind, &mut asks);
        asks.join_all().await.into_iter().filter_map(|(node, answer)| Some((node, answer.ok()?))).collect()
    }

    /// Describes each copy, and what is lost by continuing from the one on the node `best`.
    fn report(
        &self,
        state: &State,
        own: NodeNumber,
        position: &Position,
        best: NodeNumber,
        loss: AcceptedLoss,
    ) -> String {
        let name = |node: NodeNumber| state.nodes.get(&node).map_or("?", |member| member.name.as_str());
        let of = |node: NodeNumber| if node == own { Some(position) } else { self.answers.get(&node) };
        let describe = |node: NodeNumber| match of(node).map(Position::mark) {
            Some(Some(mark)) => {
                format!("node `{}` has checkpoint {} of {} UTC", name(node), mark.epoch, utc(mark.at_us))
            }
            Some(None) => format!("node `{}` has no intact checkpoint", name(node)),
            None => format!("node `{}` does not answer", name(node)),
        };
        let copies: Vec<String> =
            [own].iter().chain(&state.devices[&self.device].replicas).map(|node| describe(*node)).collect();
        let outcome = match of(best).and_then(Position::mark) {
            Some(mark) => format!(
                "continues from the copy on node `{}`, and has lost whatever was committed after {} UTC",
                name(best),
                utc(mark.at_us)
            ),
            None => "starts empty, and has lost all its actors".into(),
        };
        let aside = accepted_loss::aside_path("".as_ref(), loss.device, loss.at_s);
        format!(
            "Device {} {outcome}: {}. Each node keeps its former copy in {} of its data directory",
            self.device,
            copies.join("; "),
            aside.display()
        )
    }
}

/// Records the loss in the agreed state, and waits until this node knows of it.
async fn record(cluster: &Cluster, loss: AcceptedLoss) -> Result<(), String> {
    match cluster.control().propose(Command::AcceptLoss(loss), AGREE_TIMEOUT).await.map_err(|why| why.to_string())? {
        Ok(_) => cluster.control().read(AGREE_TIMEOUT).await.map(drop).map_err(|why| why.to_string()),
        Err(refused) => Err(refused.to_string()),
    }
}
