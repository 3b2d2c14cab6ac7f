//! Cluster-wide snapshots: one checkpoint of every device, pinned at a common moment. Tables and backups use the same protocol.
//!
//! A coordinator leads all nodes through a sequence of steps. Each step begins when every node has completed the previous one.
//!
//! | step | each node | blocked afterwards | tables | backups |
//! |---|---|---|---|---|
//! | `Still` | stops shard moves, and waits for checkpoints in progress; for a backup, it first commits what it has answered | moves | yes | yes |
//! | `Hold` | lets no checkpoint begin | also commits | yes | yes |
//! | `Cut` | holds the output of its devices, and then cuts them | also the replies of `fast` types | yes | |
//! | `Pin` | pins the newest checkpoint of each device; after a cut, it first commits that and resumes | | yes | yes |
//! | `Release` | resumes, which confirms that it was held until now | | | yes |
//!
//! **Why a table shows one moment.** Nothing that a device does after its cut leaves it before all devices are cut. So no checkpoint
//! contains an effect whose cause another checkpoint lacks, whether through a message between actors or through a client.
//!
//! **Why a backup needs no cut.** Nothing becomes durable between the last answer to `Hold` and the first `Release`. The pinned
//! checkpoints are therefore the state after a simultaneous power failure of all machines, from which any cluster recovers
//! (`docs/recovery.md`). If the last checkpoints cover all replies, a backup also works when a disk is full or a device has failed.
//!
//! | idea | file |
//! |---|---|
//! | leading the nodes through the steps | `round.rs` |
//! | a node's part in them | `participant.rs` |
//! | snapshots for tables, which the leader coordinates | `tables.rs` |
//! | snapshots for backups, which any node coordinates | `backup.rs` |
//! | the pinned checkpoints, and when they expire | `pins.rs`, `garbage.rs` |

mod backup;
pub(crate) mod garbage;
mod participant;
pub(crate) mod pins;
mod round;
mod tables;

use std::sync::Arc;
use std::time::Duration;

use ringhold_cluster::jobs::Jobs;
use ringhold_cluster::state::NodeNumber;
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::{Code, Failed};
use tokio::task::JoinSet;

use crate::membership::protocol::{Message, Reply};
use crate::membership::{Purpose, SnapshotRequest, SnapshotResponse};
use crate::messaging::Router;
use crate::migration::Migrator;
use pins::PinStore;
pub(crate) use tables::described;

/// How long a node may take to confirm that it has closed a snapshot.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(4);

/// Coordinates snapshots, and takes part in them. Clones share their state.
#[derive(Clone)]
pub struct Snapshots {
    router: Arc<Router>,
    migrator: Arc<Migrator>,
    jobs: Arc<dyn Jobs>,
    pub(crate) pins: Arc<PinStore>,
    /// The attempts in which this node takes part.
    attempts: Arc<participant::Attempts>,
    /// The clients that wait for a snapshot while this node is the leader.
    waiters: Arc<tables::Waiters>,
}

impl Snapshots {
    pub fn new(router: Arc<Router>, migrator: Arc<Migrator>, jobs: Arc<dyn Jobs>) -> Snapshots {
        let pins = Arc::new(PinStore::default());
        migrator.run_with_node(pins.clone().expire());
        migrator.run_with_node(pins.garbage.clone().run(jobs.clone()));
        Snapshots { router, migrator, jobs, pins, attempts: Arc::default(), waiters: Arc::default() }
    }

    /// Answers a coordinator, which may be this node.
    pub(crate) fn answer(&self, request: SnapshotRequest) -> BoxFuture<'_, Result<SnapshotResponse, Failed>> {
        Box::pin(async move {
            Ok(match request {
                SnapshotRequest::Step { id, purpose, step } => {
                    SnapshotResponse::Reached(self.take_step(id, purpose, step).await?)
                }
                SnapshotRequest::End { id, snapshots } => SnapshotResponse::Refused(self.end_attempt(id, &snapshots)),
                SnapshotRequest::Part { id, device, number } => {
                    SnapshotResponse::Part(self.read_part(id, device, number).await?)
                }
                SnapshotRequest::Close { id, purpose } => {
                    self.close(id, purpose);
                    SnapshotResponse::Closed
                }
            })
        })
    }

    fn close(&self, id: u64, purpose: Purpose) {
        match purpose {
            Purpose::Table => self.pins.close(id),
            Purpose::Backup => {
                // A backup has the id of its attempt.
                self.end_attempt(id, &[]);
                self.pins.close_backup(id);
            }
        }
    }

    /// Sends a request to a node, which may be this one.
    async fn ask(
        &self,
        node: NodeNumber,
        request: SnapshotRequest,
        limit: Duration,
    ) -> Result<SnapshotResponse, Failed> {
        let cluster = &self.router.cluster;
        if node == cluster.number() {
            return self.answer(request).await;
        }
        match self.call(node, Message::Snapshot(request), limit).await? {
            Reply::Snapshot(answer) => answer,
            _ => Err(unexpected()),
        }
    }

    async fn call(&self, node: NodeNumber, message: Message, limit: Duration) -> Result<Reply, Failed> {
        let cluster = &self.router.cluster;
        let reply = cluster.call_member(&cluster.state(), node, &message, limit).await;
        reply.map_err(|why| Failed::new(Code::Unavailable, format!("the node does not answer: {why}")))
    }

    /// Closes a snapshot on all nodes, without waiting for them. It expires on the nodes that cannot be reached.
    pub(crate) fn close_everywhere(&self, id: u64, purpose: Purpose) {
        let (snapshots, state) = (self.clone(), self.router.cluster.state());
        self.migrator.run_with_node(async move {
            let mut closing = JoinSet::new();
            for node in state.nodes.keys().copied() {
                let snapshots = snapshots.clone();
                closing.spawn(async move {
                    snapshots.ask(node, SnapshotRequest::Close { id, purpose }, CLOSE_TIMEOUT).await
                });
            }
            closing.join_all().await;
        });
    }

    /// Returns an id that only its receiver knows.
    pub(crate) fn random_id(&self) -> u64 {
        let mut id = [0; 8];
        self.router.network.random(&mut id);
        u64::from_le_bytes(id)
    }
}

fn unexpected() -> Failed {
    Failed::new(Code::Internal, "unexpected response from another node")
}
