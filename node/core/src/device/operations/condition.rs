//! Samples the conditions that can delay a device's messages.

use std::time::Duration;

use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_kernels::telemetry::Pulse;
use ringhold_wire::wire::DeviceState;

use crate::device::running::Device;

/// The parts of a device's current state that can explain a slow ask.
pub(crate) struct Condition {
    pub state: DeviceState,
    pub restarts: u32,
    /// Whether the device's shards are being moved, or its actors edited.
    pub is_moving: bool,
    /// The longest-running batch of any worker: its duration so far, and the actor being run.
    pub busiest: Option<(Duration, ActorId)>,
    /// The duration of the longest checkpoint since the last call, and how much of it was spent waiting for replicas.
    pub checkpoint: (Duration, Duration),
    /// The reason why the last checkpoint failed or is waiting, if any.
    pub checkpoint_failed: Option<String>,
}

impl Device {
    /// Returns whether the output of an actor type waits for a checkpoint.
    pub(crate) fn commits(&self, type_id: TypeId) -> bool {
        self.dispatcher.lock().journal.commits(type_id)
    }

    /// Returns the device's condition. Only one task may call this.
    pub(crate) fn condition(&self) -> Condition {
        let now_us = self.network.steady_us();
        let readings = self.dispatcher.lock().readings();
        let busy = readings.iter().filter(|r| r.pulse == Pulse::Busy && r.hand_type != 0);
        let busiest = busy.min_by_key(|r| r.beat_us).map(|r| {
            (
                Duration::from_micros(now_us.saturating_sub(r.beat_us)),
                ActorId::new(TypeId(r.hand_type), Key(r.hand_key)),
            )
        });
        let (checkpoint, checkpoint_failed) = self.checkpointing.get().map_or_else(Default::default, |checkpointer| {
            let mut figures = checkpointer.figures.lock();
            (std::mem::take(&mut figures.longest), figures.failed.clone())
        });
        let is_moving = self.is_quiesced() || self.moves.try_lock().is_err();
        let report = self.report.lock();
        Condition {
            state: report.state,
            restarts: report.restarts,
            is_moving,
            // The readings of a host that has exited are stale.
            busiest: busiest.filter(|_| matches!(report.state, DeviceState::Running | DeviceState::Stalled)),
            checkpoint,
            checkpoint_failed,
        }
    }
}
