//! A node's part in a snapshot: one task that takes the [steps](super::snapshot) as the leader asks for them.
//!
//! It waits only briefly for each next step, and then releases all that it holds. So a leader that dies holds up nothing for long.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::jobs::on;
use ringhold_cluster::state::{DeviceNumber, ranges};
use tokio::sync::{OwnedMutexGuard, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::sessions::Pins;
use super::{NO_CHECKPOINTS, Tables};
use crate::device::Device;
use crate::device::snapshot::Committed;
use crate::membership::{SnapshotStep as Step, StepReached};

/// How long a request for a step waits. If the step takes longer, the leader asks again.
pub(super) const ANSWER_AFTER: Duration = Duration::from_millis(250);
/// How long the node waits for moves of shards to end. A move may be waiting for another node that is in this snapshot already.
const MOVES_LIMIT: Duration = Duration::from_millis(100);
/// How long a device may take to finish the checkpoint that it is making: before anything is held, and while other devices are.
const IDLE_LIMIT: Duration = Duration::from_secs(2);
const HOLD_LIMIT: Duration = Duration::from_secs(1);
/// A device whose checkpoint took this long is held at once: otherwise all others would have to wait for its next one.
const SLOW_CHECKPOINT: Duration = Duration::from_millis(100);
/// How long a device may take until it is cut, while the output of all is held.
const CUT_LIMIT: Duration = Duration::from_millis(500);
/// How long a device may take until its checkpoint is committed.
pub(super) const PIN_LIMIT: Duration = Duration::from_secs(30);

pub(super) const MOVES: &str = "shards are moving, or actors are being imported or deleted";

/// The snapshots that a node takes part in, by their numbers.
#[derive(Default)]
pub(super) struct Attempts(Mutex<BTreeMap<u64, Attempt>>);

struct Attempt {
    /// Dropping it ends the task.
    wanted: watch::Sender<Step>,
    progress: watch::Receiver<Progress>,
}

#[derive(Clone, Default)]
struct Progress {
    step: Option<Step>,
    /// Why the node as a whole takes no part.
    failed: Option<String>,
    left_out: BTreeMap<DeviceNumber, String>,
    pins: Pins,
}

/// Returns how long a node waits to be asked for a step: as long as other nodes may take for the one before, and a margin.
fn patience(step: Step) -> Duration {
    match step {
        Step::Still | Step::Hold => IDLE_LIMIT + Duration::from_secs(3),
        Step::Cut => HOLD_LIMIT + Duration::from_secs(1),
        Step::Pin => CUT_LIMIT + Duration::from_millis(500),
    }
}

impl Tables {
    /// Takes a step of a snapshot. Returns `None` if it has not been reached yet.
    pub(super) async fn take_step(&self, id: u64, step: Step) -> Result<Option<StepReached>, String> {
        if !self.migrator.makes_checkpoints() {
            return Err(NO_CHECKPOINTS.into());
        }
        let mut progress = {
            let mut attempts = self.attempts.0.lock();
            if step == Step::Still {
                attempts.entry(id).or_insert_with(|| self.begin_attempt(id));
            }
            let attempt = attempts.get(&id).ok_or("the node has restarted, or has waited too long for the others")?;
            attempt.wanted.send_modify(|wanted| *wanted = step.max(*wanted));
            attempt.progress.clone()
        };
        let has_ended = |progress: &Progress| progress.failed.is_some() || progress.step >= Some(step);
        let _ = timeout(ANSWER_AFTER, progress.wait_for(has_ended)).await;
        let Progress { step: reached, failed, left_out, pins } = progress.borrow().clone();
        if let Some(why) = failed {
            return Err(why);
        }
        let state = self.router.cluster.state();
        let pinned = pins.iter().map(|(device, pin)| {
            let term = state.devices.get(device).map_or(0, |device| device.term);
            (*device, term, ranges(pin.shards.iter().map(|shard| shard as u32)))
        });
        Ok((reached >= Some(step)).then(|| StepReached { left_out, pinned: pinned.collect() }))
    }

    /// Ends an attempt, and keeps what it has pinned as these snapshots, each of a tenant. Returns those for which there is no room.
    pub(super) fn end_attempt(&self, id: u64, snapshots: &[(u64, u8)]) -> Vec<u64> {
        let attempt = self.attempts.0.lock().remove(&id);
        let pins = attempt.map(|attempt| attempt.progress.borrow().pins.clone()).unwrap_or_default();
        let refused =
            snapshots.iter().filter(|(snapshot, tenant)| !self.sessions.add(*snapshot, *tenant, pins.clone()));
        refused.map(|(snapshot, _)| *snapshot).collect()
    }

    fn begin_attempt(&self, id: u64) -> Attempt {
        let ((wanted, mut asked), (report, progress)) =
            (watch::channel(Step::Still), watch::channel(Progress::default()));
        let tables = self.clone();
        self.migrator.run_with_node(async move {
            let mut checkpoints = JoinSet::new();
            if let Err(why) = tables.take_part(&mut asked, &report, &mut checkpoints).await {
                report.send_modify(|progress| progress.failed = Some(why));
            }
            // A checkpoint that was begun must end.
            for (_, unused) in checkpoints.join_all().await {
                tables.sessions.garbage.add(unused);
            }
            let _ = timeout(PIN_LIMIT, asked.wait_for(|_| false)).await;
            tables.attempts.0.lock().remove(&id);
            // If no snapshot was made of the attempt, `report` owns the last references to its pins.
            tables.sessions.garbage.add(report);
        });
        Attempt { wanted, progress }
    }

    async fn take_part(
        &self,
        asked: &mut watch::Receiver<Step>,
        report: &watch::Sender<Progress>,
        checkpoints: &mut JoinSet<(DeviceNumber, Result<Committed, String>)>,
    ) -> Result<(), String> {
        let mut go_on = async |reached: Step, next: Step| {
            report.send_modify(|progress| progress.step = Some(reached));
            let is_asked = timeout(patience(next), asked.wait_for(|asked| *asked >= next)).await;
            is_asked.is_ok_and(|asked| asked.is_ok()).then_some(()).ok_or("the node has waited too long for the others")
        };
        let leave_out = |device: DeviceNumber, why: String| {
            report.send_modify(|progress| _ = progress.left_out.entry(device).or_insert(why));
        };

        let moves = timeout(MOVES_LIMIT, self.migrator.moves.clone().write_owned()).await.map_err(|_| MOVES)?;
        if self.router.moving.is_under_way() {
            return Err(MOVES.into());
        }
        let owns = |device: &&Arc<Device>| !self.router.routes.shards().owned_by(device.index).is_empty();
        let devices = self.router.routes.present().filter(owns).map(|device| (device.clone(), None));
        let idle = hold_each(devices, IDLE_LIMIT, SLOW_CHECKPOINT, &leave_out).await;
        go_on(Step::Still, Step::Hold).await?;

        let held = hold_each(idle.into_iter(), HOLD_LIMIT, Duration::ZERO, &leave_out).await;
        go_on(Step::Hold, Step::Cut).await?;

        // Dropping `flow` releases the output, however this ends.
        let ((flow, flows), (uncut, mut cuts)) = (watch::channel(()), watch::channel(Vec::new()));
        let mut unpinned = Vec::new();
        for (device, one) in held.into_iter().filter_map(|(device, one)| Some((device, one?))) {
            let (number, router, uncut, mut flows) = (device.number, self.router.clone(), uncut.clone(), flows.clone());
            uncut.send_modify(|uncut| uncut.push(number));
            unpinned.push(number);
            let jobs = self.jobs.clone();
            checkpoints.spawn(async move {
                let is_cut = move || uncut.send_modify(|uncut| uncut.retain(|other| *other != number));
                let flow = async move { _ = flows.changed().await };
                let made = device.checkpoint_in_step(&one, &*router, is_cut, flow).await;
                let pinned = match made {
                    Ok(()) => on(&*jobs, move || device.committed(&one)).await,
                    Err(why) => Err(why),
                };
                let pinned = pinned.map_err(|why| format!("its checkpoint failed: {why}"));
                (number, pinned.and_then(|pinned| pinned.ok_or_else(|| MOVES.into())))
            });
        }
        // It also ends when no checkpoint is left that could still be cut.
        drop(uncut);
        let _ = timeout(CUT_LIMIT, cuts.wait_for(Vec::is_empty)).await;
        let late = cuts.borrow().clone();
        late.iter().for_each(|device| leave_out(*device, "its workers did not stop for a checkpoint in time".into()));
        unpinned.retain(|device| !late.contains(device));
        go_on(Step::Cut, Step::Pin).await?;

        drop((flow, moves));
        let mut too_late = std::pin::pin!(sleep(PIN_LIMIT));
        while !unpinned.is_empty() {
            let made = tokio::select! {
                biased;
                Some(made) = checkpoints.join_next() => made,
                () = &mut too_late => break,
            };
            let (device, pinned) = made.unwrap_or_else(|ended| std::panic::resume_unwind(ended.into_panic()));
            unpinned.retain(|other| *other != device);
            match pinned {
                Ok(pinned) => report.send_modify(|progress| drop(progress.pins.insert(device, Arc::new(pinned)))),
                Err(why) => leave_out(device, why),
            }
        }
        let why = format!("its checkpoint was not committed within {} s", PIN_LIMIT.as_secs());
        unpinned.into_iter().for_each(|device| leave_out(device, why.clone()));
        report.send_modify(|progress| progress.step = Some(Step::Pin));
        Ok(())
    }
}

/// A device, with the guard that keeps it from beginning a checkpoint.
type HeldDevice = (Arc<Device>, Option<OwnedMutexGuard<()>>);

/// Waits until each device has no checkpoint in progress, and returns those that run. It holds those for which it has waited
/// `keeps_after` or longer.
async fn hold_each(
    devices: impl Iterator<Item = HeldDevice>,
    limit: Duration,
    keeps_after: Duration,
    leave_out: &impl Fn(DeviceNumber, String),
) -> Vec<HeldDevice> {
    let hold = |(device, held): HeldDevice| async move {
        if held.is_some() {
            return (device, Ok(held));
        }
        let began = Instant::now();
        let one = timeout(limit, device.checkpointing.hold()).await;
        (device, one.map(|one| (began.elapsed() >= keeps_after).then_some(one)))
    };
    let (mut holding, mut held): (JoinSet<_>, _) = (devices.map(hold).collect(), Vec::new());
    while let Some(Ok((device, one))) = holding.join_next().await {
        match (one, device.given_up()) {
            (_, Some(why)) => leave_out(device.number, format!("it was given up: {why}")),
            (_, None) if !device.has_running_host() => leave_out(device.number, "it is starting".into()),
            (Err(_), None) => {
                let why = device.commits_nothing().unwrap_or_else(|| "it is still making an earlier checkpoint".into());
                leave_out(device.number, why);
            }
            (Ok(one), None) => held.push((device, one)),
        }
    }
    held
}
