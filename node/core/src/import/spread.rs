//! Divides an edit among the nodes that own its shards.
//!
//! Each node reports in which shards the edit is durable. The others have moved meanwhile, or their device or node has failed:
//! they are tried again wherever they are by then. No node holds a lock while it waits for another.

use std::collections::BTreeMap;
use std::time::Duration;

use ringhold_cluster::jobs::on;
use ringhold_cluster::state::{NodeNumber, State};
use ringhold_wire::wire::{
    EditFailure, EditOutcome, EditRequest, EditResponse, EditScope, EditStep, Request, Response,
};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::staging::Origin;
use super::{Edits, STOPPING, Work, failed, is_refused, merge, shard_ranges, shard_set};
use crate::membership::shards::ShardSet;

/// The bounds of the back-off before shards are retried.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(20);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);

impl Edits {
    /// Carries out an edit in these shards. The outcome has a failure unless it is durable in all of them.
    pub(super) async fn spread(
        &self,
        request: &EditRequest,
        work: &Work,
        shards: ShardSet,
        limit: Duration,
    ) -> EditOutcome {
        let (until, mut pause) = (Instant::now() + limit, RETRY_PAUSE_MIN);
        let (mut whole, mut left) = (EditOutcome::default(), shards.clone());
        loop {
            let mut parts = JoinSet::new();
            for (node, shards) in by_node(&self.router.cluster.state(), &left) {
                let (edits, request, work) = (self.clone(), request.clone(), work.clone());
                parts.spawn(async move { edits.on_node(node, request, work, shards).await });
            }
            while let Some(part) = parts.join_next().await {
                match part {
                    Ok(part) => merge(&mut whole, part),
                    Err(ended) if ended.is_panic() => std::panic::resume_unwind(ended.into_panic()),
                    Err(_) => merge(&mut whole, failed(EditFailure::NotNow(STOPPING.into()))),
                }
            }
            left = shards.without(&shard_set(&whole.shards));
            if left.is_empty() {
                return EditOutcome { failure: None, ..whole };
            }
            if is_refused(&whole) {
                return whole;
            }
            if self.is_draining() {
                return EditOutcome { failure: Some(EditFailure::NotNow(STOPPING.into())), ..whole };
            }
            let why = whole.failure.take().map_or("no running device owns them".into(), |why| why.to_string());
            if Instant::now() + pause >= until {
                whole.failure = Some(EditFailure::NotNow(format!(
                    "{} of the {} shards concerned were not available within {} ms: {why}. `ringhold cluster status` shows unreachable nodes \
                     and unavailable shards",
                    left.len(),
                    shards.len(),
                    limit.as_millis()
                )));
                return whole;
            }
            sleep(pause).await;
            pause = (pause * 2).min(RETRY_PAUSE_MAX);
        }
    }

    async fn on_node(&self, node: NodeNumber, request: EditRequest, work: Work, shards: ShardSet) -> EditOutcome {
        if node == self.router.cluster.number() {
            return self.on_devices(request.type_id, &work, &shards).await;
        }
        let request = EditRequest { scope: EditScope::Node { shards: shard_ranges(&shards) }, ..request };
        let asked = async {
            if let (Work::Import(rows), EditStep::Import { batch, .. }) = (work, &request.step) {
                let bytes = on(&*self.jobs, move || rows.bytes_of(&shards)).await;
                for (number, piece) in (0..).zip(bytes.chunks(Origin::Node.piece_bytes())) {
                    let step =
                        EditStep::Stage { batch: *batch, batch_bytes: bytes.len() as u64, number, bytes: piece.into() };
                    self.ask(node, EditRequest { step, ..request.clone() }).await?;
                }
            }
            self.ask(node, request.clone()).await
        };
        asked.await.unwrap_or_else(failed)
    }

    /// Sends another node a step of an edit. A piece that it has staged has an empty outcome.
    async fn ask(&self, node: NodeNumber, request: EditRequest) -> Result<EditOutcome, EditFailure> {
        let cluster = &self.router.cluster;
        let name = cluster.state().nodes.get(&node).map_or_else(|| node.to_string(), |member| member.name.clone());
        match cluster.ask_editing(node, Request::Edit(request)).await.map_err(EditFailure::NotNow)? {
            Response::Edit(EditResponse::Staged) => Ok(EditOutcome::default()),
            Response::Edit(EditResponse::Ended(outcome)) => Ok(outcome),
            Response::Edit(EditResponse::NotStaged(why)) => Err(EditFailure::NotNow(format!("node `{name}`: {why}"))),
            Response::Edit(EditResponse::OtherLayout { schema, .. }) => Err(EditFailure::Refused(format!(
                "node `{name}` has another version of the type `{}`: finish the upgrade first",
                schema.name
            ))),
            Response::Failed(why) => Err(EditFailure::Refused(format!("node `{name}`: {why}"))),
            _ => Err(EditFailure::Refused(format!("unexpected response from node `{name}`"))),
        }
    }
}

/// Groups shards by the node that runs their owner. Those without an owner are left out.
fn by_node(state: &State, shards: &ShardSet) -> Vec<(NodeNumber, ShardSet)> {
    let mut nodes: BTreeMap<NodeNumber, Vec<usize>> = BTreeMap::new();
    for shard in shards.iter() {
        if let Some(device) = state.shards.get(shard).and_then(|shard| state.devices.get(&shard.owner?)) {
            nodes.entry(device.node).or_default().push(shard);
        }
    }
    nodes.into_iter().map(|(node, shards)| (node, shards.into_iter().collect())).collect()
}
