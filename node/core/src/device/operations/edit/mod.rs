//! Imports actors into a running device, or deletes some, by *amending* a checkpoint.
//!
//! Workers are not involved, so the procedure is the same for every kind of device:
//!
//! 1. The edit is planned on a fresh checkpoint while the device runs. If it changes nothing or is refused, it ends
//!    here.
//! 2. The device's output is held, and the device is cut again. The edit is planned on this cut.
//! 3. An incremental checkpoint is committed on top of the cut. It contains the changed actors and the cut's other
//!    records.
//! 4. The host exits, and the next one starts from the amendment, as after [a move of shards](crate::device::running::quiesce).
//!
//! Nothing that the old host did after the cut was visible outside, and those messages are replayed to the new host. If
//! the node fails, the device starts from either the cut or the amendment, so the edit is atomic.

mod plan;
mod room;

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold_storage::checkpoints::Checkpoints;
use tokio::time::Instant;

use crate::device::running::quiesce::{Holding, QuiesceCause};
use crate::device::running::{Device, Outlet, checkpointer};
pub(crate) use plan::{Edit, EditAction, EditPlan, ImportedActors, ImportedTimer};
pub(crate) use room::Allowance;
use room::Room;

/// Why a device has not carried out an edit.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EditError {
    #[error("it is not running")]
    NotRunning,
    #[error("shards are moving")]
    ShardsMove,
    #[error("its checkpoint failed: {0}")]
    Checkpoint(#[from] checkpointer::Error),
    /// The device may still start from the amendment, if its node fails before the next checkpoint.
    #[error("the changed actors could not be made durable: {0}")]
    NotDurable(checkpointer::Error),
    #[error("{0}")]
    NoRoom(String),
    #[error("{0}")]
    KeyCollision(String),
}

impl From<ringhold_storage::checkpoints::Error> for EditError {
    fn from(error: ringhold_storage::checkpoints::Error) -> EditError {
        EditError::Checkpoint(error.into())
    }
}

impl Device {
    /// Carries out an edit, and makes it durable. `paused` is set to how long the device's output was held, whatever
    /// the outcome. `allowance` returns the device's current limits for new actors.
    ///
    /// Checkpoints must be on. The caller must prevent the device's shards from moving, and must run this future to
    /// completion.
    pub(crate) async fn edit(
        &self,
        edit: Arc<Edit>,
        allowance: impl Fn() -> Allowance,
        outlet: &dyn Outlet,
        paused: &mut Duration,
    ) -> Result<Arc<EditPlan>, EditError> {
        self.check_editable()?;
        self.checkpoint(outlet).await?;
        let plan = self.plan(&edit, allowance()).await?;
        if plan.changes_nothing() {
            return Ok(plan);
        }
        drop(plan);
        let _one = self.checkpointing.hold().await;
        self.check_editable()?;
        let began = Instant::now();
        let amended = self.amend(edit, allowance, outlet).await;
        *paused = began.elapsed();
        amended
    }

    fn check_editable(&self) -> Result<(), EditError> {
        if !self.has_running_host() || self.is_retired() {
            return Err(EditError::NotRunning);
        }
        let dispatcher = self.dispatcher.lock();
        match (dispatcher.journal.holds_to_end(), dispatcher.waits_for_decision()) {
            (true, _) => Err(EditError::NotRunning),
            (false, true) => Err(EditError::ShardsMove),
            (false, false) => Ok(()),
        }
    }

    /// Plans an edit on the last checkpoint.
    async fn plan(&self, edit: &Arc<Edit>, allowance: Allowance) -> Result<Arc<EditPlan>, EditError> {
        let (epoch, segment) = {
            let mut dispatcher = self.dispatcher.lock();
            // The checkpoint lacks actors that have just moved to the device.
            if dispatcher.adoptions.missing_after().is_some() {
                return Err(EditError::ShardsMove);
            }
            (dispatcher.journal.epoch(), dispatcher.link().segment().clone())
        };
        let (edit, room) = (edit.clone(), Room::new(self.registry.clone(), &segment, edit.type_id, allowance));
        let registry = self.registry.clone();
        let plan = move |store: &Checkpoints, name: &str| {
            let of = registry.get(edit.type_id).expect("an edit is for a registered type");
            edit.plan(store, name, epoch, of, room).map(Arc::new)
        };
        self.checkpointing.on_store(plan).await
    }

    /// Runs steps 2 to 4. The caller has suspended all other checkpoints.
    async fn amend(
        &self,
        edit: Arc<Edit>,
        allowance: impl Fn() -> Allowance,
        outlet: &dyn Outlet,
    ) -> Result<Arc<EditPlan>, EditError> {
        let checkpointer = self.checkpointing.required();
        self.dispatcher.lock().journal.hold_all();
        let holding = Holding { device: self, outlet };
        checkpointer.checkpoint(self, outlet, None).await?;
        let plan = self.plan(&edit, allowance()).await?;
        if plan.changes_nothing() {
            return Ok(plan);
        }
        let (epoch, planned) = (checkpointer.next_epoch.fetch_add(1, SeqCst), plan.clone());
        let committed =
            match self.checkpointing.on_store(move |store, name| edit.write(&planned, store, name, epoch)).await {
                Ok(()) => checkpointer.copied().await,
                Err(why) => Err(why.into()),
            };
        if let Err(why) = committed {
            // The amendment may exist despite the error. A full checkpoint supersedes it, and is made even if the
            // device is idle.
            checkpointer.stale.store(true, SeqCst);
            checkpointer.refused.lock().get_or_insert_with(Instant::now);
            self.checkpointing.hurry();
            return Err(EditError::NotDurable(why));
        }
        self.dispatcher.lock().journal.continue_from(epoch);
        checkpointer.figures.lock().epoch = epoch;
        // The edit is durable, so if the device has stopped permanently or its next host fails, a later host still
        // starts from it.
        if self.end_host(QuiesceCause::Edit).await.is_ok() {
            drop(holding);
            self.start_next_host().await;
        }
        checkpointer.shorten_chain(self);
        outlet.committed(self);
        outlet.room();
        Ok(plan)
    }
}
