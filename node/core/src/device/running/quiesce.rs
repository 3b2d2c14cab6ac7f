//! Moves shards to and from a device whose workers read their shard table only at startup, as a ring kernel's workers
//! do.
//!
//! Such a device is *quiesced* during the move. It is cut as for a checkpoint, and its output is held from then on.
//! Once the checkpoint is durable, the host exits, and its work since the cut is discarded: none of that work was
//! visible outside. Nothing runs until the shards' owner is decided. The next host then starts from the checkpoint and
//! any arrived shards, as it would after a crash. If the checkpoint fails, the host continues, and the held output is
//! released.
//!
//! These workers park no messages. Their messages to the shards that had not yet left the workers are in the
//! checkpoint, and are queued again behind the arriving messages (`read` in `restore.rs`).
//!
//! An [edit](crate::device::operations::edit) quiesces a device of any kind in the same way, to start it from an amended checkpoint.
//!
//! A migration suspends other checkpoints while it lasts (`Checkpointing::hold`). A device that is still quiesced
//! afterwards resumes automatically, so it never stays quiesced forever.

use std::time::Duration;

use parking_lot::Mutex;
use ringhold_actor::outbox::PARKED;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::{Instant, sleep};

use super::checkpointer::{Checkpointer, Error};
use super::{Device, Outlet};
use crate::device::dispatcher::{Dispatcher, Outcome};
use crate::device::hosts::supervisor::State;
use crate::device::transfer::switch::Switch;

/// The polling interval while waiting for the device to quiesce or resume.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The status text of a device that is quiesced for an edit.
pub(crate) const QUIESCED_FOR_EDIT: &str = "it is quiesced while actors are imported or deleted";

/// Why a device is quiesced.
#[derive(Clone, Copy, Default)]
pub(in crate::device) enum QuiesceCause {
    #[default]
    Move,
    Edit,
}

impl QuiesceCause {
    /// Returns one of the [`START_REASONS`](super::START_REASONS), for the next host.
    pub fn start_reason(self) -> &'static str {
        match self {
            QuiesceCause::Move => "shards_moved",
            QuiesceCause::Edit => "actors_edited",
        }
    }

    /// Returns the device's status text.
    pub fn detail(self) -> &'static str {
        match self {
            QuiesceCause::Move => "it is quiesced while shards move",
            QuiesceCause::Edit => QUIESCED_FOR_EDIT,
        }
    }
}

/// Tracks whether a device is quiesced. A migration or an edit requests each change, and the supervision task carries
/// it out.
#[derive(Default)]
pub(in crate::device) struct Quiescence {
    phase: Mutex<Phase>,
    cause: Mutex<QuiesceCause>,
    changed: Notify,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    No,
    /// The host must exit: there is a durable checkpoint, and the output after its cut is held.
    Requested,
    /// The device has no host, and none may start.
    Quiesced,
    /// The next host must start, or has started and is not up yet.
    Resuming,
}

/// The supervision task's next action for a migration.
pub(in crate::device) enum Step {
    Quiesce,
    Resume,
}

impl Quiescence {
    /// Resolves when a migration has asked for a change.
    pub fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Returns the supervision task's next action in this state. `is_held` returns whether a migration still suspends
    /// the checkpoints.
    pub fn next_step(&self, supervisor: &State, is_held: impl FnOnce() -> bool) -> Option<Step> {
        let mut phase = self.phase.lock();
        match (*phase, supervisor) {
            (Phase::Requested, State::Running { .. } | State::Starting { .. }) => Some(Step::Quiesce),
            (Phase::Resuming, State::Quiescence) => Some(Step::Resume),
            // The migration has released the device without resuming it.
            (Phase::Quiesced, State::Quiescence) if !is_held() => {
                *phase = Phase::Resuming;
                Some(Step::Resume)
            }
            _ => None,
        }
    }

    /// Returns why the device is quiesced, or was the last time.
    pub fn cause(&self) -> QuiesceCause {
        *self.cause.lock()
    }

    /// Records that the host has exited as requested. The caller has locked the dispatcher.
    pub fn mark_quiesced(&self) {
        *self.phase.lock() = Phase::Quiesced;
    }

    /// Ends the quiescence if the device runs again, or if its new host exited before it was up.
    pub fn end_quiescence(&self, supervisor: &State) {
        let mut phase = self.phase.lock();
        let begins = matches!(
            supervisor,
            State::Quiescence | State::Starting { .. } | State::Leaving { .. } | State::Killed { .. }
        );
        if *phase == Phase::Resuming && !begins {
            *phase = Phase::No;
        }
    }

    fn is_resuming(&self) -> bool {
        *self.phase.lock() == Phase::Resuming
    }
}

/// Holds the output of the device until this is dropped.
pub(in crate::device) struct Holding<'a> {
    pub device: &'a Device,
    pub outlet: &'a dyn Outlet,
}

impl Drop for Holding<'_> {
    fn drop(&mut self) {
        self.device.release_held(self.outlet);
    }
}

impl Device {
    /// Releases the output that [`Journal::hold_all`](crate::device::dispatcher::Journal::hold_all) has held, unless it is also
    /// held for another reason.
    pub(in crate::device) fn release_held(&self, outlet: &dyn Outlet) {
        let mut out = Outcome::default();
        // Hold the pump, so that this output follows the messages that the pump is delivering.
        let _carry = self.pump.hold();
        self.dispatcher.lock().release_held(&mut out);
        outlet.carry(self, &mut out);
    }

    /// Whether the device has no host, or one that is not up yet, only because its shards move or its actors are
    /// edited.
    pub(crate) fn is_quiesced(&self) -> bool {
        matches!(*self.quiescence.phase.lock(), Phase::Quiesced | Phase::Resuming)
    }

    /// Whether a host is starting that has read its table and is not up yet. The caller has locked the dispatcher.
    pub(crate) fn is_beginning(&self, dispatcher: &mut Dispatcher) -> bool {
        let begins = dispatcher.has_host() && !dispatcher.link().is_running() || self.quiescence.is_resuming();
        begins && !self.lifecycle.has_ended()
    }

    /// Carries out a switch on a device whose workers cannot switch tables. A switch that parks shards quiesces the
    /// device, and any other switch resumes it.
    pub(super) async fn switch_by_quiescing(
        &self,
        checkpointer: &Checkpointer,
        outlet: &dyn Outlet,
        switch: &mut Switch,
    ) -> Result<(), Error> {
        // Wait for an automatic resumption to finish, because it uses the previous table.
        while self.quiescence.is_resuming() && !self.lifecycle.has_ended() {
            sleep(POLL_INTERVAL).await;
        }
        let parks = switch.owners.iter().any(|owner| owner == PARKED);
        match (self.is_quiesced(), parks) {
            (true, true) => Ok(()),
            (false, true) => self.quiesce_host(checkpointer, outlet, switch).await,
            (true, false) => self.resume_host(outlet, switch).await,
            (false, false) if self.dispatcher.lock().link().segment().owners() == switch.owners => {
                // The host has used this table all along.
                switch.done = true;
                Ok(())
            }
            (false, false) => {
                self.quiesce_host(checkpointer, outlet, switch).await?;
                self.resume_host(outlet, switch).await
            }
        }
    }

    /// Makes the checkpoint from which the device will resume, and quiesces it.
    ///
    /// # Errors
    /// If the checkpoint could not be made. The device then runs as before, unless its host has exited.
    async fn quiesce_host(
        &self,
        checkpointer: &Checkpointer,
        outlet: &dyn Outlet,
        switch: &mut Switch,
    ) -> Result<(), Error> {
        self.dispatcher.lock().journal.hold_all();
        let holding = Holding { device: self, outlet };
        let mut cut = Switch::new(switch.owners.clone());
        cut.leaving = switch.leaving.take();
        checkpointer.checkpoint(self, outlet, Some(&mut cut)).await?;
        self.end_host(QuiesceCause::Move).await?;
        drop(holding);
        (switch.left, switch.done) = (cut.left, true);
        Ok(())
    }

    /// Stops the host, whose output since the last checkpoint is held. The caller has suspended all other checkpoints.
    ///
    /// # Errors
    /// If the device has stopped permanently.
    pub(in crate::device) async fn end_host(&self, cause: QuiesceCause) -> Result<(), Error> {
        *self.quiescence.cause.lock() = cause;
        *self.quiescence.phase.lock() = Phase::Requested;
        self.quiescence.changed.notify_one();
        loop {
            {
                let dispatcher = self.dispatcher.lock();
                let mut phase = self.quiescence.phase.lock();
                if *phase == Phase::Quiesced {
                    return Ok(());
                }
                if self.lifecycle.has_ended() {
                    *phase = Phase::No;
                    return Err(Error::HostEnded);
                }
                if !dispatcher.has_host() {
                    // The host has already exited. The next host starts from this checkpoint once the caller allows it.
                    *phase = Phase::No;
                    return Ok(());
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts the next host after [`Device::end_host`], and waits until it is up or has exited.
    pub(in crate::device) async fn start_next_host(&self) {
        {
            let mut phase = self.quiescence.phase.lock();
            if *phase == Phase::Quiesced {
                *phase = Phase::Resuming;
            }
        }
        self.quiescence.changed.notify_one();
        while self.is_quiesced() && !self.lifecycle.has_ended() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts the next host, and waits until it is up.
    ///
    /// # Errors
    /// If that host exits before it is up. Its successor starts in the same way.
    async fn resume_host(&self, outlet: &dyn Outlet, switch: &mut Switch) -> Result<(), Error> {
        self.dispatcher.lock().link().set_owners(switch.owners.clone());
        self.start_next_host().await;
        if !self.has_running_host() {
            return Err(Error::HostEnded);
        }
        switch.done = true;
        if switch.opens {
            self.dispatcher.lock().open_shards();
            outlet.room();
            switch.opened = Some(Instant::now());
        }
        Ok(())
    }
}
