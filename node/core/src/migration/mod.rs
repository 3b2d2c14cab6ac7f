//! Moves shards from one device to another, and hands over a node's actors when it shuts down.
//!
//! | what | file |
//! |---|---|
//! | a move, as the node of the source leads it | `lead.rs` |
//! | what the other nodes do meanwhile, that of the target among them | `follow.rs` |
//! | handing over to the nodes that run the devices next, when this one shuts down | `handover.rs` |
//! | removal of devices that are no longer needed | `retire.rs` |
//!
//! # How shards move
//!
//! `docs/internals/protocols.md` numbers the steps, and the comments here use its numbers. In step 2 the target's workers begin to *park* what
//! its actors send to the shards, and in step 4 the source's do. Other nodes hold messages for the shards, and
//! [number](crate::device::gateway::Unnumbered::defer) none. In step 6 the cluster agrees that the target owns the shards; until
//! then a failure cancels the move.
//!
//! If both devices are of one node, its router needs to hold nothing. What it has for the shards is blocked at the source's
//! gateway and goes along.
//!
//! **Who waits.** Only the two devices make no checkpoints of their own, from the cut that parks or closes until the shards have
//! arrived. All others go on, and several moves do, if they have no device in common.
//!
//! **Why messages stay in order.** The old route is empty before the new one is used: in step 6 nothing is in flight to the shards
//! anywhere, and nothing of theirs to others. A node that has restarted is first sent again what it had not made durable, and if one
//! restarts in the meantime, the move is cancelled.
//!
//! - From the source's actors to the shards: it is in the cut, and later messages are parked.
//! - From the target's actors: it has been at the source since step 2, and later messages are parked.
//! - From others and from clients: it is blocked at the source and goes along, or is held until the new owner is known. A device
//!   that a node takes over during the move holds its messages, too.
//! - From the shards to others: it had arrived, and is durable there, or goes along. What other workers of the source had of it
//!   runs before anything else is admitted (`kernels/src/worker/switch.rs`).
//!
//! **Why nothing is lost or done twice.** Until step 6 the source's checkpoints have everything. From then on the target has its
//! checkpoint and the adoption, whatever happens. The cluster refuses a move that is still undecided when either node ends
//! ([`Command::Move`](ringhold_cluster::state::Command::Move)). So a target that restarts may forget what it does not own,
//! and a source that restarts has its shards. No message to the shards has a sequence number between steps 2 and 6, so none is
//! numbered for the wrong device.
//!
//! **Clients.** If the shards leave their node, the asks that it has admitted are handled before the cut, because their replies go
//! out where they came in. What is known of clients moves with the shards: their marks, and replies that they may not have.

mod follow;
mod handover;
mod lead;
mod retire;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::state::{NodeNumber, State};
use ringhold_kernels::outbox::{Owner, Owners};
use ringhold_wire::network::BoxFuture;
use tokio::sync::RwLock;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::device::{Device, checkpointer};
use crate::membership::shards::ShardSet;
use crate::membership::{Cluster, NotMoved, Stage};
use crate::messaging::Router;

/// How long a device may need to accept what was admitted for it.
const TAKEN_LIMIT: Duration = Duration::from_secs(2);
/// How often a condition is polled.
const POLL_EVERY: Duration = Duration::from_millis(1);
/// How many moves a node remembers the outcome of. The target of a cancelled move waits until it has learned the outcome.
const REMEMBERED_MAX: usize = 1024;

/// A task that outlives its caller, and ends with the node.
type Task = BoxFuture<'static, ()>;

/// Moves shards to and from the devices of a node.
pub struct Migrator {
    router: Arc<Router>,
    /// Whether the node makes checkpoints. If not, nothing can move.
    makes_checkpoints: bool,
    /// Shared by moves. Locked alone while a backup begins, or a device is retired.
    pub(crate) moves: Arc<RwLock<()>>,
    /// The stages of the moves that this node leads or has led, with their ids, from the least recently updated.
    led: Mutex<Vec<(u64, Stage)>>,
    tasks: UnboundedSender<Task>,
}

/// The outcome of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moved {
    pub shards: usize,
    /// Bytes transferred.
    pub bytes: u64,
    /// How long nothing was admitted for the shards.
    pub stood: Duration,
    /// From the start of the move to its end.
    pub took: Duration,
}

/// Why shards have not moved.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("there is no device `{0}`: the node has {1}")]
    NoDevice(String, String),
    #[error("no shards are named: name at least one")]
    NoShards,
    #[error("shard {0} is device `{1}`'s and shard {2} is `{3}`'s: move those of one device at a time")]
    NotOfOne(usize, String, usize, String),
    #[error("no device of this node owns shard {0}")]
    Elsewhere(usize),
    #[error("device {2} (`{1}`) already owns shard {0}")]
    ThereAlready(usize, String, u16),
    #[error(
        "the node makes no checkpoints, so shards would be lost if it ended during a migration: set checkpoints.enabled"
    )]
    NoCheckpoints,
    #[error(
        "device `{0}` does not run now: its shards stay where they are; try again once `ringhold status` says it runs"
    )]
    NotRunning(String),
    #[error(
        "device `{0}` is too busy: it did not accept its messages within {limit} s; the shards stay where they are",
        limit = TAKEN_LIMIT.as_secs()
    )]
    TooBusy(String),
    #[error("the checkpoint of device `{0}` failed ({1}): the shards stay where they are")]
    Cut(String, checkpointer::Error),
    #[error("the shards could not be made durable for their new device ({0}): they stay where they are")]
    NotKept(checkpointer::Error),
    #[error("{0}; the shards stay where they are")]
    Table(NotMoved),
    #[error("{0}; the shards stay where they are")]
    Node(String),
}

impl Migrator {
    /// Returns it with the future that runs its tasks, for as long as the node runs.
    pub fn new(router: Arc<Router>, makes_checkpoints: bool) -> (Arc<Migrator>, impl Future<Output = ()> + use<>) {
        let (tasks, taken) = unbounded_channel();
        let migrator = Migrator { router, makes_checkpoints, moves: Arc::default(), led: Mutex::default(), tasks };
        (Arc::new(migrator), run(taken))
    }

    /// Returns whether the node makes checkpoints, without which nothing can move.
    pub fn makes_checkpoints(&self) -> bool {
        self.makes_checkpoints
    }

    /// Returns whether shards move now, as far as this node takes part.
    pub(crate) fn is_moving(&self) -> bool {
        self.router.moving.is_under_way() || self.led.lock().iter().any(|(_, stage)| *stage == Stage::UnderWay)
    }

    /// Runs a task that outlives its caller, and ends with the node.
    pub(crate) fn run_with_node(&self, task: impl Future<Output = ()> + Send + 'static) {
        // If the node has ended, the task is dropped, and its caller learns of that.
        let _ = self.tasks.send(Box::pin(task));
    }

    /// Prepares all devices except the source and the target for a move: see [`Device::defer`].
    async fn defer(&self, id: u64, shards: &ShardSet, from: u16, to: u16) {
        // Before the devices are listed, so that a device that is added meanwhile is not missed.
        self.router.moving.undecided.lock().push((id, shards.clone()));
        let mut deferring = JoinSet::new();
        for device in self.router.routes.present().filter(|device| device.number != from && device.number != to) {
            let (device, router, shards) = (device.clone(), self.router.clone(), shards.clone());
            deferring.spawn(async move { device.defer(id, &shards, from, &*router).await });
        }
        while let Some(deferred) = deferring.join_next().await {
            deferred.unwrap_or_else(|e| std::panic::resume_unwind(e.into_panic()));
        }
    }

    /// Has the devices number what they have for shards whose owner is known now.
    fn decide(&self, id: u64) {
        self.router.moving.undecided.lock().retain(|(other, _)| *other != id);
        for device in self.router.routes.present() {
            let mut gateway = device.gateway.lock();
            gateway.journal.unnumbered.decide(id);
            device.checkpointing.hurry_if_wanted(&gateway);
        }
    }

    /// Waits until this run of a node has received everything that was sent to it so far, or until `gives_up` returns why that is
    /// hopeless.
    async fn arrived_at(
        &self,
        (node, run): (NodeNumber, u64),
        gives_up: impl Fn() -> Option<String>,
    ) -> Result<(), String> {
        let (lanes, mut sent) = (&self.router.lanes, None);
        loop {
            sent = sent.or_else(|| lanes.sent_until_now(node, run));
            if sent.is_some_and(|sent| lanes.has_arrived(node, run, sent)) {
                return Ok(());
            }
            if let Some(why) = gives_up() {
                return Err(why);
            }
            sleep(POLL_EVERY).await;
        }
    }
}

async fn run(mut tasks: UnboundedReceiver<Task>) {
    let mut running = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            Some(task) = tasks.recv() => drop(running.spawn(task)),
            Some(ended) = running.join_next() => ended.unwrap_or_else(|e| std::panic::resume_unwind(e.into_panic())),
            else => return,
        }
    }
}

/// Returns the table that a device's workers use, with other owners for these shards.
fn table_of(device: &Device, shards: &ShardSet, mut owner: impl FnMut(usize) -> Owner) -> Owners {
    let now = device.gateway.lock().link().segment().owners();
    Owners::from_fn(|shard| if shards.contains(shard) { owner(shard) } else { now.of_shard(shard) })
}

/// Returns the table that a device's workers use, with these shards dealt out to them.
fn table_with(device: &Device, shards: &ShardSet) -> Owners {
    let (mut next, workers) = (0, device.gateway.lock().link().segment().shape().workers as usize);
    table_of(device, shards, |_| {
        next += 1;
        ((next - 1) % workers) as Owner
    })
}

/// Returns the incarnation of a node, as agreed: it changes with each start.
fn incarnation(state: &State, node: NodeNumber) -> Option<u64> {
    state.nodes.get(&node).map(|member| member.incarnation)
}

/// Returns the other nodes that may have messages in flight. A node that runs no device was given up, and has not come back
/// since: it has no lease under which it could send anything, and what its devices had in flight is sent again from where they
/// run now.
fn others(state: &State, cluster: &Cluster) -> impl Iterator<Item = NodeNumber> {
    let own = cluster.number();
    state.nodes.keys().copied().filter(move |node| *node != own && state.devices_of(*node).next().is_some())
}

/// Checks that a device can give or take shards now.
fn movable(device: &Device) -> Result<(), Error> {
    match device.has_running_host() {
        true => Ok(()),
        false => Err(Error::NotRunning(device.name.clone())),
    }
}

/// Waits until a device's workers have accepted everything admitted so far.
async fn taken(device: &Device) -> Result<(), Error> {
    let until = Instant::now() + TAKEN_LIMIT;
    let mut taken = device.gateway.lock().queues.end();
    loop {
        movable(device)?;
        if device.gateway.lock().has_taken(&mut taken) {
            return Ok(());
        }
        if Instant::now() >= until {
            return Err(Error::TooBusy(device.name.clone()));
        }
        sleep(POLL_EVERY).await;
    }
}
