//! Reports the state lost with a host, and measures how long the device takes to recover.

use std::time::Duration;

use ringhold_wire::wire::RecoveryStatus;
use tokio::time::Instant;

use super::Supervision;
use crate::device::dispatcher::Outcome;
use crate::device::hosts::supervisor::Over;

/// The timings of a recovery in progress.
pub(super) struct Recovering {
    pub since: Instant,
    pub from: String,
    pub why: String,
    /// Whether the new host runs on another backend.
    pub moved: bool,
    pub gone: Duration,
    pub launched: Duration,
}

impl Supervision {
    pub(super) fn lost(&mut self, Over { how, remedy, blames }: Over) {
        let device = self.device.clone();
        let now = self.now();
        let mut out = Outcome::default();
        // Hold the pump, so that this output follows the messages that the pump is delivering.
        let carry = device.pump.hold();
        let loss = device.dispatcher.lock().lose(&mut out);
        self.outlet.carry(&device, &mut out);
        drop(carry);
        // Release a trial's checkpoint, or the next host could not start. Do this only after `lose` has dropped the
        // output that was held for the checkpoint, because that output will be produced again.
        self.call_off_cut();
        // Without checkpoints, the messages that the host had been given are lost.
        if self.has_rejected && (device.checkpointing.is_on() || loss.in_hand + loss.asks == 0) {
            return device.checkpointing.wake_collector();
        }
        if !device.checkpointing.is_on() {
            return tracing::error!(
                device = device.name,
                actors = loss.actors,
                messages = loss.in_hand,
                timers = loss.timers,
                asks = loss.asks,
                at_ms = now.as_millis(),
                "device host is gone ({how}): the state of {} actors, {} messages in its queues and {} timers were \
                 lost, {} asks got an error{}; {remedy}",
                loss.actors,
                loss.in_hand,
                loss.timers,
                loss.asks,
                device.describe(&loss.hands),
            );
        }
        device.checkpointing.wake_collector();
        if let Some(recovering) = &mut self.recovering {
            recovering.gone = recovering.since.elapsed();
        }
        if blames {
            for condemned in device.dispatcher.lock().strike(&loss.in_hand_now, device.network.wall_us(), &how) {
                tracing::error!(
                    device = device.name,
                    "a message to {} crashed its worker twice: it is set aside and will not run again; see `ringhold \
                     deadletter list --reason poison`",
                    device.name_of(&condemned.actor),
                );
            }
        }
        let epoch = device.dispatcher.lock().journal.epoch();
        tracing::error!(
            device = device.name,
            epoch,
            at_ms = now.as_millis(),
            "device host is gone ({how}){}; a new host starts from checkpoint {epoch} and replays the later messages; \
             {remedy}",
            device.describe(&loss.hands),
        );
    }

    /// Marks the start of a recovery: from here on the device does not run.
    pub(super) fn recovering_since(&mut self, why: &str) {
        let from = || self.device.serving.lock().name.clone();
        self.recovering.get_or_insert_with(|| Recovering {
            since: Instant::now(),
            from: from(),
            why: why.into(),
            moved: false,
            gone: Duration::ZERO,
            launched: Duration::ZERO,
        });
    }

    /// Records that a host runs with the state that the last one left.
    pub(super) fn recovered(&mut self) {
        let Some(Recovering { since, from, why, moved, gone, launched }) = self.recovering.take() else { return };
        let Some(checkpointer) = self.device.checkpointing.get() else { return };
        let (took, to) = (since.elapsed(), self.device.serving.lock().name.clone());
        tracing::info!(
            device = self.device.name,
            gone_ms = gone.as_millis(),
            launched_ms = launched.as_millis(),
            took_ms = took.as_millis(),
            "device has recovered from {from} on {to}",
        );
        let mut figures = checkpointer.figures.lock();
        figures.recoveries += 1;
        figures.moves += u64::from(moved);
        (figures.recovery, figures.recovery_max) = (took, figures.recovery_max.max(took));
        figures.last = Some(RecoveryStatus {
            why,
            from,
            to,
            gone_us: gone.as_micros() as u64,
            launched_us: launched.as_micros() as u64,
            running_us: took.as_micros() as u64,
        });
    }
}
