//! A node's part in a snapshot: one task that takes the [steps](super) as the coordinator requests them.
//!
//! The task waits only briefly for each next step, and then releases everything. So a dead coordinator blocks nothing for long.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::jobs::on;
use ringhold_cluster::state::{DeviceNumber, ranges};
use ringhold_wire::wire::{Code, Failed};
use tokio::sync::{OwnedMutexGuard, OwnedRwLockWriteGuard, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Snapshots;
use super::pins::Pins;
use crate::device::snapshot::Committed;
use crate::device::{Device, checkpointer};
use crate::membership::{PinnedDevice, Purpose, Reached, SnapshotStep as Step, StepReached};

/// How long a request for a step waits. If the step takes longer, the coordinator asks again.
pub(super) const ANSWER_AFTER: Duration = Duration::from_millis(250);
/// How long a table's snapshot waits for shard moves to finish. A move may be waiting for a node that is already in this snapshot.
const MOVES_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a device may take to finish its current checkpoint: in `Still`, and in a table's `Hold`.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
const HOLD_TIMEOUT: Duration = Duration::from_secs(1);
/// A device whose checkpoint took this long is held at once. Otherwise all others would have to wait for its next checkpoint.
const SLOW_CHECKPOINT: Duration = Duration::from_millis(100);
/// How long a device may take until it is cut, while the output of all devices is held.
const CUT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a device may take until its checkpoint is committed.
pub(super) const PIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest that a backup blocks commits on a node.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a backup's `Still` blocks anything while other nodes make their checkpoints.
const STILL_TIMEOUT: Duration = Duration::from_secs(1);
/// How much of a device's chain is verified for a table. This bounds the delay of a snapshot.
const VERIFIED_BYTES_MAX: u64 = 256 << 20;

pub(super) const MOVES: &str = "shards are moving, or actors are being imported or deleted";

/// The attempts in which a node takes part, by id.
#[derive(Default)]
pub(super) struct Attempts(Mutex<BTreeMap<u64, Attempt>>);

struct Attempt {
    purpose: Purpose,
    /// The latest requested step. Dropping it stops the task.
    wanted: watch::Sender<Step>,
    progress: watch::Receiver<Progress>,
}

#[derive(Clone, Default)]
struct Progress {
    step: Option<Step>,
    /// Why the whole node has dropped out.
    failed: Option<Failed>,
    left_out: BTreeMap<DeviceNumber, String>,
    /// The pinned checkpoints of a table's snapshot.
    pins: Pins,
    /// Descriptions of a backup's pinned checkpoints.
    chains: Vec<PinnedDevice>,
}

impl Snapshots {
    /// Requests a step. Returns `None` if the node has not completed it yet.
    pub(super) async fn take_step(&self, id: u64, purpose: Purpose, step: Step) -> Result<Option<Reached>, Failed> {
        if !self.migrator.makes_checkpoints() {
            return Err(Failed::new(Code::NoCheckpoints, "it makes no checkpoints: set checkpoints.enabled"));
        }
        let mut progress = {
            let mut attempts = self.attempts.0.lock();
            if step == Step::Still {
                attempts.entry(id).or_insert_with(|| self.begin_attempt(id, purpose));
            }
            let attempt = attempts
                .get(&id)
                .ok_or_else(|| unavailable("the node has restarted, or has waited too long for the others"))?;
            attempt.wanted.send_modify(|wanted| *wanted = step.max(*wanted));
            attempt.progress.clone()
        };
        let has_ended = |progress: &Progress| progress.failed.is_some() || progress.step >= Some(step);
        let _ = timeout(ANSWER_AFTER, progress.wait_for(has_ended)).await;
        let Progress { step: reached, failed, left_out, pins, chains } = progress.borrow().clone();
        if let Some(failed) = failed {
            return Err(failed);
        }
        let state = self.router.cluster.state();
        let pinned = pins.iter().map(|(device, pin)| {
            let term = state.devices.get(device).map_or(0, |device| device.term);
            (*device, term, ranges(pin.shards.iter().map(|shard| shard as u32)))
        });
        Ok((reached >= Some(step))
            .then(|| Reached { devices: StepReached { left_out, pinned: pinned.collect() }, chains }))
    }

    /// Ends an attempt, and keeps its pins as these snapshots, each with its tenant. Returns the snapshots that exceed the limit.
    pub(crate) fn end_attempt(&self, id: u64, snapshots: &[(u64, u8)]) -> Vec<u64> {
        let attempt = self.attempts.0.lock().remove(&id);
        let pins = attempt.map(|attempt| attempt.progress.borrow().pins.clone()).unwrap_or_default();
        let refused = snapshots.iter().filter(|(snapshot, tenant)| !self.pins.add(*snapshot, *tenant, pins.clone()));
        refused.map(|(snapshot, _)| *snapshot).collect()
    }

    /// Returns whether a backup of this node's devices is being taken or read.
    pub(crate) fn is_backing_up(&self) -> bool {
        let is_taking = self.attempts.0.lock().values().any(|attempt| attempt.purpose == Purpose::Backup);
        is_taking || self.pins.has_backups()
    }

    fn begin_attempt(&self, id: u64, purpose: Purpose) -> Attempt {
        let (wanted, asked) = watch::channel(Step::Still);
        let (report, progress) = watch::channel(Progress::default());
        let participant = Participant { node: self.clone(), id, purpose, asked, report, checkpoints: JoinSet::new() };
        self.migrator.run_with_node(participant.run());
        Attempt { purpose, wanted, progress }
    }
}

/// A device, with the guard that keeps it from beginning a checkpoint.
type HeldDevice = (Arc<Device>, Option<OwnedMutexGuard<()>>);

/// The task of one attempt.
struct Participant {
    node: Snapshots,
    id: u64,
    purpose: Purpose,
    asked: watch::Receiver<Step>,
    report: watch::Sender<Progress>,
    /// The checkpoints that `Cut` has begun.
    checkpoints: JoinSet<(DeviceNumber, Result<Committed, String>)>,
}

impl Participant {
    async fn run(mut self) {
        let outcome = match self.purpose {
            Purpose::Table => self.take_steps_for_table().await,
            Purpose::Backup => self.take_steps_for_backup().await,
        };
        let Participant { node, id, mut asked, report, checkpoints, .. } = self;
        if let Err(failed) = outcome {
            report.send_modify(|progress| progress.failed = Some(failed));
        }
        // A started checkpoint must complete.
        for (_, unused) in checkpoints.join_all().await {
            node.pins.garbage.add(unused);
        }
        let _ = timeout(PIN_TIMEOUT, asked.wait_for(|_| false)).await;
        node.attempts.0.lock().remove(&id);
        // If no snapshot was made of the attempt, `report` owns the last references to its pins.
        node.pins.garbage.add(report);
    }

    async fn take_steps_for_table(&mut self) -> Result<(), Failed> {
        let (moves, idle) = self.become_still().await?;
        self.advance(Step::Still, Step::Hold).await?;
        let held = self.hold(idle, HOLD_TIMEOUT, Duration::ZERO).await?;
        self.advance(Step::Hold, Step::Cut).await?;
        self.cut_and_pin(held, moves).await
    }

    async fn take_steps_for_backup(&mut self) -> Result<(), Failed> {
        let mut asked = self.asked.clone();
        tokio::select! {
            biased;
            flushed = self.flush() => flushed?,
            _ = asked.wait_for(|_| false) => return Err(unavailable("the backup was cancelled")),
        }
        let mut began = Instant::now();
        let mut still = self.become_still().await?;
        if let Ok(requested) = timeout(STILL_TIMEOUT, self.advance(Step::Still, Step::Hold)).await {
            requested?;
        } else {
            drop(still);
            self.advance(Step::Still, Step::Hold).await?;
            began = Instant::now();
            still = self.become_still().await?;
        }
        let (moves, idle) = still;
        let pin = async {
            let held = self.hold(idle, IDLE_TIMEOUT, Duration::ZERO).await?;
            self.advance(Step::Hold, Step::Pin).await?;
            self.pin_and_release(held, moves).await
        };
        timeout_at(began + BACKUP_TIMEOUT, pin).await.unwrap_or_else(|_| {
            tracing::warn!(
                "a backup was not released within {} s: devices resume checkpoints",
                BACKUP_TIMEOUT.as_secs()
            );
            Err(unavailable("the node resumed checkpoints before all nodes had pinned theirs: try again"))
        })
    }

    /// Commits everything that the devices have answered, and makes sure that their checkpoints can be read.
    async fn flush(&self) -> Result<(), Failed> {
        let flush = |(device, _): HeldDevice| async move {
            device.flush(PIN_TIMEOUT).await.map_err(|why| {
                unavailable(format!(
                    "device `{}` has answered messages that are in no checkpoint, and {why}",
                    device.name
                ))
            })?;
            if device.checkpointing.refused_for().is_some() {
                let readable = device.checkpointing.on_store(|store, _| store.keep_readable()).await;
                readable.map_err(|why| Failed::new(Code::Storage, why.to_string()))?;
            }
            Ok(())
        };
        self.devices().into_iter().map(flush).collect::<JoinSet<_>>().join_all().await.into_iter().collect()
    }

    /// Stops shard moves, and waits for the checkpoints in progress.
    async fn become_still(&self) -> Result<(OwnedRwLockWriteGuard<()>, Vec<HeldDevice>), Failed> {
        Ok((self.stop_moves().await?, self.hold(self.devices(), IDLE_TIMEOUT, SLOW_CHECKPOINT).await?))
    }

    /// Reports that a step is complete, and waits until the coordinator requests the next one.
    async fn advance(&mut self, reached: Step, next: Step) -> Result<(), Failed> {
        self.report.send_modify(|progress| progress.step = Some(reached));
        // The time that other nodes may take for the previous step, and a margin.
        let limit = match (self.purpose, next) {
            (Purpose::Backup, Step::Hold) => PIN_TIMEOUT,
            (Purpose::Backup, _) | (_, Step::Release) => BACKUP_TIMEOUT,
            (Purpose::Table, Step::Still | Step::Hold) => IDLE_TIMEOUT + Duration::from_secs(3),
            (Purpose::Table, Step::Cut) => HOLD_TIMEOUT + Duration::from_secs(1),
            (Purpose::Table, Step::Pin) => CUT_TIMEOUT + Duration::from_millis(500),
        };
        let requested = timeout(limit, self.asked.wait_for(|asked| *asked >= next)).await;
        if requested.is_ok_and(|asked| asked.is_ok()) {
            Ok(())
        } else {
            Err(unavailable("the node has waited too long for the others"))
        }
    }

    fn leave_out(&self, device: DeviceNumber, why: String) {
        self.report.send_modify(|progress| {
            progress.left_out.entry(device).or_insert(why);
        });
    }

    /// Returns the guard that keeps shards from moving.
    async fn stop_moves(&self) -> Result<OwnedRwLockWriteGuard<()>, Failed> {
        // A backup waits longer, so that the balancer's consecutive moves cannot starve it.
        let (limit, why) = match self.purpose {
            Purpose::Table => (MOVES_TIMEOUT, MOVES),
            Purpose::Backup => (IDLE_TIMEOUT, "shards are about to move on that node: try again"),
        };
        match timeout(limit, self.node.migrator.moves.clone().write_owned()).await {
            Ok(guard) if !self.node.router.moving.is_under_way() => Ok(guard),
            _ => Err(Failed::new(Code::ShardsMoving, why)),
        }
    }

    /// Returns the devices that take part. A backup includes devices without shards, which may still retain messages for others.
    fn devices(&self) -> Vec<HeldDevice> {
        let routes = &self.node.router.routes;
        let takes_part = |device: &&Arc<Device>| {
            self.purpose == Purpose::Backup || !routes.shards().owned_by(device.index).is_empty()
        };
        routes.present().filter(takes_part).map(|device| (device.clone(), None)).collect()
    }

    /// Waits until no device has a checkpoint in progress, and keeps the guards for which it waited at least `keeps_after`.
    ///
    /// A table leaves out the devices that cannot make a checkpoint now. A backup needs only their disks, but needs all of them.
    async fn hold(
        &self,
        devices: Vec<HeldDevice>,
        limit: Duration,
        keeps_after: Duration,
    ) -> Result<Vec<HeldDevice>, Failed> {
        let hold = |(device, guard): HeldDevice| async move {
            if guard.is_some() {
                return (device, Ok(guard));
            }
            let began = Instant::now();
            let guard = timeout(limit, device.checkpointing.hold()).await;
            (device, guard.map(|guard| (began.elapsed() >= keeps_after).then_some(guard)))
        };
        let (mut holding, mut held): (JoinSet<_>, _) = (devices.into_iter().map(hold).collect(), Vec::new());
        while let Some(Ok((device, guard))) = holding.join_next().await {
            match (self.purpose, guard, device.given_up()) {
                (Purpose::Backup, Ok(guard), _) => held.push((device, guard)),
                (Purpose::Backup, Err(_), _) => {
                    let (name, s) = (&device.name, limit.as_secs());
                    return Err(unavailable(format!(
                        "device `{name}` was still making a checkpoint after {s} s: try again"
                    )));
                }
                (Purpose::Table, _, Some(why)) => {
                    self.leave_out(device.number, format!("the device has failed: {why}"))
                }
                (Purpose::Table, _, None) if !device.has_running_host() => {
                    self.leave_out(device.number, "the device is starting".into());
                }
                (Purpose::Table, Err(_), None) => {
                    let busy = || "the device is still making an earlier checkpoint".into();
                    self.leave_out(device.number, device.commits_nothing().unwrap_or_else(busy));
                }
                (Purpose::Table, Ok(guard), None) => held.push((device, guard)),
            }
        }
        Ok(held)
    }

    /// Takes a table's steps `Cut` and `Pin`.
    async fn cut_and_pin(&mut self, held: Vec<HeldDevice>, moves: OwnedRwLockWriteGuard<()>) -> Result<(), Failed> {
        // Dropping `flow` releases the output, however this function returns.
        let ((flow, flows), (uncut, mut cuts)) = (watch::channel(()), watch::channel(Vec::new()));
        let mut unpinned = Vec::new();
        for (device, guard) in held {
            let Some(guard) = guard else { continue };
            let (number, uncut, mut flows) = (device.number, uncut.clone(), flows.clone());
            uncut.send_modify(|uncut| uncut.push(number));
            unpinned.push(number);
            let (router, jobs) = (self.node.router.clone(), self.node.jobs.clone());
            self.checkpoints.spawn(async move {
                let is_cut = move || uncut.send_modify(|uncut| uncut.retain(|other| *other != number));
                let flow = async move { _ = flows.changed().await };
                let made = device.checkpoint_in_step(&guard, &*router, is_cut, flow).await;
                let pinned = match made {
                    Ok(()) => on(&*jobs, move || pin_verified(&device, guard)).await,
                    Err(why) => Err(why),
                };
                let pinned = pinned.map_err(|why| format!("its checkpoint failed: {why}"));
                (number, pinned.and_then(|pinned| pinned.ok_or_else(|| MOVES.into())))
            });
        }
        // The wait also ends when no checkpoint is left that could still be cut.
        drop(uncut);
        let _ = timeout(CUT_TIMEOUT, cuts.wait_for(Vec::is_empty)).await;
        let late = cuts.borrow().clone();
        for device in &late {
            self.leave_out(*device, "its workers did not stop for a checkpoint in time".into());
        }
        unpinned.retain(|device| !late.contains(device));
        self.advance(Step::Cut, Step::Pin).await?;

        drop((flow, moves));
        self.collect_pins(unpinned).await;
        self.report.send_modify(|progress| progress.step = Some(Step::Pin));
        Ok(())
    }

    /// Waits until the cuts of these devices are committed and pinned.
    async fn collect_pins(&mut self, mut unpinned: Vec<DeviceNumber>) {
        let mut too_late = std::pin::pin!(sleep(PIN_TIMEOUT));
        while !unpinned.is_empty() {
            let made = tokio::select! {
                biased;
                Some(made) = self.checkpoints.join_next() => made,
                () = &mut too_late => break,
            };
            let (device, pinned) = made.unwrap_or_else(|ended| std::panic::resume_unwind(ended.into_panic()));
            unpinned.retain(|other| *other != device);
            match pinned {
                Ok(pinned) => self.report.send_modify(|progress| {
                    progress.pins.insert(device, Arc::new(pinned));
                }),
                Err(why) => self.leave_out(device, why),
            }
        }
        for device in unpinned {
            self.leave_out(device, format!("its checkpoint was not committed within {} s", PIN_TIMEOUT.as_secs()));
        }
    }

    /// Takes a backup's steps `Pin` and `Release`. The pins include the adoptions that no checkpoint contains yet.
    async fn pin_and_release(&mut self, held: Vec<HeldDevice>, moves: OwnedRwLockWriteGuard<()>) -> Result<(), Failed> {
        let (mut pins, mut chains) = (BTreeMap::new(), Vec::new());
        for (device, _) in &held {
            let term = self.node.router.cluster.state().devices.get(&device.number).map_or(0, |device| device.term);
            let pin = device.checkpointing.on_store(|store, name| store.pin(name)).await;
            let pin = pin.map_err(|why| Failed::new(Code::Storage, why.to_string()))?;
            let checkpoint = pin.mark().map(|mark| (mark.epoch, mark.at_us));
            chains.push(PinnedDevice { device: device.number, term, checkpoint, bytes: pin.bytes() });
            pins.insert(device.number, pin);
        }
        self.report.send_modify(|progress| progress.chains = chains);
        self.advance(Step::Pin, Step::Release).await?;

        drop((held, moves));
        self.node.pins.add_backup(self.id, pins)?;
        self.report.send_modify(|progress| progress.step = Some(Step::Release));
        Ok(())
    }
}

/// Pins a device's last checkpoint, and verifies it while the device commits again. A reader could not replace a damaged
/// checkpoint, but the coordinator's next attempt does.
fn pin_verified(device: &Device, guard: OwnedMutexGuard<()>) -> Result<Option<Committed>, checkpointer::Error> {
    let Some(committed) = device.committed(&guard)? else { return Ok(None) };
    drop(guard);
    committed.chain.verify(VERIFIED_BYTES_MAX)?;
    Ok(Some(committed))
}

fn unavailable(why: impl Into<String>) -> Failed {
    Failed::new(Code::Unavailable, why)
}
