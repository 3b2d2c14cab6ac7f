//! Moves shards from one device to another, and hands over a node's actors when it shuts down.
//!
//! | topic | file |
//! |---|---|
//! | the source node, which leads a move | `lead.rs` |
//! | the other nodes during a move, including the target node | `follow.rs` |
//! | handing devices over to their next nodes at shutdown | `handover.rs` |
//! | removal of devices that are no longer needed | `retire.rs` |
//!
//! # How shards move
//!
//! The comments here use the step numbers of `docs/internals/protocols.md`. In step 2 the target's workers begin to
//! *park* the messages that their actors send to the shards, and in step 4 the source's workers do the same. Other
//! nodes hold back their messages for the shards, and do not [number](crate::device::dispatcher::Unnumbered::defer) them.
//! In step 6 the cluster agrees that the target owns the shards. Until then, any failure cancels the move.
//!
//! If both devices are on one node, that node's router holds nothing back. Its messages for the shards are blocked at
//! the source's dispatcher and move with the shards.
//!
//! **Which devices wait.** Only the source and the target suspend their periodic checkpoints, from the cut that parks
//! or closes the shards until the shards have arrived. All other devices continue. Several moves can run at once if
//! they have no device in common.
//!
//! **Why messages stay in order.** The old route is drained before the new one is used: in step 6 no message to or from
//! the shards is in flight anywhere. If a node restarted before the move, the messages that it had not made durable are
//! resent first. If a node restarts during the move, the move is cancelled. A device that has failed over resends its
//! numbered messages when it starts, and receives those retained for it, so a move waits until every device has started.
//!
//! - Messages from the source's actors to the shards are in the cut, and later messages are parked.
//! - Messages from the target's actors reached the source in step 2, and later messages are parked.
//! - Messages from other devices and from clients are either blocked at the source and move with the shards, or are
//!   held back until the new owner is known. A device that a node takes over during the move holds its messages, too.
//! - Messages from the shards to other actors have either arrived and are durable there, or move with the shards. Such
//!   messages that are queued at the source's other workers run before anything else is admitted
//!   (`kernels/src/cpu/worker/switch.rs`).
//!
//! **Why nothing is lost or handled twice.** Until step 6 the source's checkpoints contain everything. From then on the
//! target's checkpoint and its adoption (the stored transfer) do, whatever happens. The cluster refuses a move that is
//! still undecided when either node exits ([`Command::Move`](ringhold_cluster::state::Command::Move)). So a target that
//! restarts may discard shards that it does not own, and a source that restarts still has its shards. No message to the
//! shards gets a sequence number between steps 2 and 6, so none is numbered for the wrong device.
//!
//! **Clients.** If the shards leave their node, the asks that the node has admitted are handled before the cut, because
//! a reply leaves through the node that received the ask. The per-client state moves with the shards: the clients'
//! marks, and the replies that they may not have received.

mod follow;
mod handover;
mod lead;
mod retire;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_actor::outbox::{Owner, Owners};
use ringhold_cluster::failpoint;
use ringhold_cluster::state::{NodeNumber, State};
use ringhold_wire::network::BoxFuture;
use tokio::sync::RwLock;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::device::{Device, checkpointer};
use crate::membership::shards::ShardSet;
use crate::membership::{Cluster, NotMoved, Stage};
use crate::messaging::Router;
use crate::runtime::failpoint::Failpoint;

/// The timeout for a device's workers to consume the admitted messages.
const TAKEN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node waits for a backup or other moves to finish, or a follower for its devices to start.
const BUSY_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval at which conditions are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The number of moves whose outcome a node remembers. The target of a cancelled move waits until it has learned the
/// outcome.
const REMEMBERED_MAX: usize = 1024;

/// A task that outlives its caller, and ends with the node.
type Task = BoxFuture<'static, ()>;

/// Moves shards to and from the devices of a node.
pub struct Migrator {
    router: Arc<Router>,
    /// Whether the node makes checkpoints. Without checkpoints, shards cannot move.
    makes_checkpoints: bool,
    /// Moves hold this lock shared. Starting a backup or retiring a device holds it exclusively.
    pub(crate) moves: Arc<RwLock<()>>,
    /// The id and stage of each move that this node leads or has led, least recently updated first.
    led: Mutex<Vec<(u64, Stage)>>,
    tasks: UnboundedSender<Task>,
}

/// The outcome of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moved {
    pub shards: usize,
    /// Bytes transferred.
    pub bytes: u64,
    /// How long the shards admitted no messages.
    pub stood: Duration,
    /// The duration of the whole move.
    pub took: Duration,
}

/// Why shards have not moved.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("there is no device `{0}`: the node has {1}")]
    NoDevice(String, String),
    #[error("no shards are named: name at least one")]
    NoShards,
    #[error("shard {0} belongs to device `{1}` and shard {2} to `{3}`: move the shards of one device at a time")]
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
        "device `{0}` is not running: its shards stay where they are; try again once `ringhold status` shows it as \
         running"
    )]
    NotRunning(String),
    #[error(
        "device `{0}` is too busy: it did not accept its messages within {limit} s; the shards stay where they are",
        limit = TAKEN_TIMEOUT.as_secs()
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
    /// Returns the migrator, and a future that runs its tasks for as long as the node runs.
    pub fn new(router: Arc<Router>, makes_checkpoints: bool) -> (Arc<Migrator>, impl Future<Output = ()> + use<>) {
        let (tasks, taken) = unbounded_channel();
        let migrator = Migrator { router, makes_checkpoints, moves: Arc::default(), led: Mutex::default(), tasks };
        (Arc::new(migrator), run(taken))
    }

    /// Returns whether the node makes checkpoints. Without checkpoints, shards cannot move.
    pub fn makes_checkpoints(&self) -> bool {
        self.makes_checkpoints
    }

    /// Returns whether this node is taking part in a move.
    pub(crate) fn is_moving(&self) -> bool {
        self.router.moving.is_under_way() || self.led.lock().iter().any(|(_, stage)| *stage == Stage::UnderWay)
    }

    /// Runs a task that outlives its caller, and ends with the node.
    pub(crate) fn run_with_node(&self, task: impl Future<Output = ()> + Send + 'static) {
        // If the node has stopped, the task is dropped, which its caller notices.
        let _ = self.tasks.send(Box::pin(task));
    }

    /// Waits until this node has resent the messages that the failovers it knows of have left behind.
    async fn devices_started(&self, within: Duration) -> Result<(), String> {
        let (cluster, until) = (&self.router.cluster, Instant::now() + within);
        self.router.follow();
        failpoint!(Failpoint::MovesBeforeStart => return Ok(()));
        let has_started =
            |number| self.router.routes.place_of(number).is_some_and(|place| self.router.devices()[place].has_resent());
        loop {
            let state = cluster.state();
            match state.devices_of(cluster.number()).find(|(number, _)| !has_started(*number)) {
                None => return Ok(()),
                Some((number, _)) if Instant::now() >= until => {
                    return Err(format!("device {number} has failed over, and has not started yet: try again"));
                }
                Some(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Prepares all devices except the source and the target for a move: see [`Device::defer`].
    async fn defer(&self, id: u64, shards: &ShardSet, from: u16, to: u16) -> Result<(), String> {
        // This node may not have learned yet that an earlier move of these shards was cancelled. The messages that wait
        // for that move would be overtaken by those sent after this one.
        let until = Instant::now() + BUSY_TIMEOUT;
        // Before the devices are listed, so that a device that is added meanwhile is not missed.
        while !self.router.moving.begin_undecided(id, shards) {
            if Instant::now() >= until {
                return Err("an earlier migration of these shards has not ended everywhere: try again".into());
            }
            sleep(POLL_INTERVAL).await;
        }
        let mut deferring = JoinSet::new();
        for device in self.router.routes.present().filter(|device| device.number != from && device.number != to) {
            let (device, router, shards) = (device.clone(), self.router.clone(), shards.clone());
            deferring.spawn(async move {
                let deferred = device.defer(id, &shards, from, &*router).await;
                let name = &device.name;
                deferred.map_err(|e| {
                    format!("device `{name}` cannot store its messages from device {from} ({e}): try again")
                })
            });
        }
        // Wait for all, even if one fails, so that none begins to defer after the move is cancelled.
        deferring.join_all().await.into_iter().collect()
    }

    /// Lets the devices number the messages that they deferred for this move, now that the shards' owner is known.
    fn decide(&self, id: u64) {
        self.router.moving.undecided.lock().retain(|(other, _)| *other != id);
        for device in self.router.routes.present() {
            let mut dispatcher = device.dispatcher.lock();
            dispatcher.journal.unnumbered.decide(id);
            device.checkpointing.hurry_if_wanted(&dispatcher);
        }
    }

    /// Waits until this incarnation of a node has received everything sent to it so far, or until `gives_up` returns a
    /// reason to stop waiting.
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
            sleep(POLL_INTERVAL).await;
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

/// Returns the owner table of a device's workers, with the entries of these shards replaced by `owner`.
fn table_of(device: &Device, shards: &ShardSet, mut owner: impl FnMut(usize) -> Owner) -> Owners {
    let now = device.dispatcher.lock().link().segment().owners();
    Owners::from_fn(|shard| if shards.contains(shard) { owner(shard) } else { now.of_shard(shard) })
}

/// Returns the owner table of a device's workers, with these shards distributed over the workers round robin.
fn table_with(device: &Device, shards: &ShardSet) -> Owners {
    let (mut next, workers) = (0, device.dispatcher.lock().link().segment().shape().workers as usize);
    table_of(device, shards, |_| {
        next += 1;
        ((next - 1) % workers) as Owner
    })
}

/// Returns a node's agreed incarnation, which changes with each start.
fn incarnation(state: &State, node: NodeNumber) -> Option<u64> {
    state.nodes.get(&node).map(|member| member.incarnation)
}

/// Returns the other nodes that may have messages in flight. A node without devices was declared dead and has not
/// returned. It has no lease under which to send, and its devices resend their in-flight messages from their new nodes.
fn others(state: &State, cluster: &Cluster) -> impl Iterator<Item = NodeNumber> {
    let own = cluster.number();
    state.nodes.keys().copied().filter(move |node| *node != own && state.devices_of(*node).next().is_some())
}

/// Checks that a device can currently send or receive shards.
fn movable(device: &Device) -> Result<(), Error> {
    match device.has_running_host() {
        true => Ok(()),
        false => Err(Error::NotRunning(device.name.clone())),
    }
}

/// Waits until a device's workers have accepted everything admitted so far.
async fn taken(device: &Device) -> Result<(), Error> {
    let until = Instant::now() + TAKEN_TIMEOUT;
    let mut taken = device.dispatcher.lock().queues.end();
    loop {
        movable(device)?;
        if device.dispatcher.lock().has_taken(&mut taken) {
            return Ok(());
        }
        if Instant::now() >= until {
            return Err(Error::TooBusy(device.name.clone()));
        }
        sleep(POLL_INTERVAL).await;
    }
}
