//! The owners of shards, and moving shards between devices.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use ringhold_wire::wire::admin::{Request, Response};
use ringhold_wire::wire::plan::Obstacle;
use serde::Serialize;

use super::{Admin, DeviceNumber, Migrated, Move, NodePlan, Owned};
use crate::client::Error;
use crate::client::text::migration;

/// How often a rebalance is planned again because others move shards concurrently. Each round makes progress.
const PLANS_MAX: u32 = 100;

/// The result of [`Admin::rebalance`].
#[derive(Clone, Debug, Serialize)]
pub struct Rebalanced {
    /// The completed moves.
    pub migrated: Vec<Migrated>,
    /// The moves that are needed but impossible.
    pub obstacles: Vec<Obstacle>,
    /// The nodes for which no plan could be made.
    #[serde(rename = "plans")]
    pub unplanned: Vec<NodePlan>,
    /// How often the plan was replaced because others moved shards concurrently.
    #[serde(rename = "made_again")]
    pub replanned: u32,
}

impl Rebalanced {
    /// Returns whether all necessary moves were made.
    pub fn is_complete(&self) -> bool {
        self.obstacles.is_empty() && self.unplanned.is_empty()
    }
}

/// Why a series of moves stopped. The earlier moves remain in effect.
#[derive(Clone, Debug)]
pub struct MoveError {
    /// Why the move failed.
    pub cause: Error,
    /// The move that failed.
    pub failed: Box<Move>,
    /// The moves that were completed before.
    pub migrated: Vec<Migrated>,
}

impl MoveError {
    /// Describes the failed move and the completed ones, without the cause.
    pub fn context(&self) -> String {
        let before: String = self.migrated.iter().map(|done| format!("\n{}", migration(done))).collect();
        let heading = if before.is_empty() { "nothing was moved before" } else { "before that:" };
        format!("while moving {}\n{heading}{before}", self.failed)
    }
}

impl fmt::Display for MoveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", self.cause, self.context())
    }
}

impl std::error::Error for MoveError {}

impl Admin {
    /// Returns the shards of each device.
    pub async fn shards(&self) -> Result<Vec<Owned>, Error> {
        call_cluster!(self, Request::Shards, Response::Shards(owned) => owned)
    }

    /// Plans the moves that would balance the cluster. Nothing is moved.
    pub async fn plan(&self) -> Result<Vec<NodePlan>, Error> {
        call_cluster!(self, Request::Plan, Response::Plans(plans) => plans)
    }

    /// Moves shards of one device to another device. There is no timeout, because the move would continue anyway.
    pub async fn migrate(&self, shards: Vec<Range<u32>>, to: DeviceNumber) -> Result<Migrated, Error> {
        let unlimited = self.within(Duration::MAX);
        call_cluster!(unlimited, Request::Migrate { shards, to }, Response::Migrated(migrated) => migrated)
    }

    /// Makes exactly these moves, one after the other. Calls `progress` with the total number of shards and the number moved.
    pub async fn migrate_all(
        &self,
        moves: &[Move],
        mut progress: impl FnMut(u64, u64),
    ) -> Result<Vec<Migrated>, MoveError> {
        let total = moves.iter().map(|each| u64::from(each.count())).sum();
        let (mut migrated, mut moved) = (Vec::new(), 0);
        for each in moves {
            progress(total, moved);
            match self.migrate(each.shards.clone(), each.to).await {
                Ok(done) => {
                    moved += u64::from(done.shards);
                    migrated.push(done);
                }
                Err(cause) => return Err(MoveError { cause, failed: Box::new(each.clone()), migrated }),
            }
        }
        progress(total, moved);
        Ok(migrated)
    }

    /// Carries out the result of [`Admin::plan`], and plans again if others move the same shards meanwhile. `progress` is called as
    /// in [`Admin::migrate_all`], and restarts with each plan.
    pub async fn rebalance(
        &self,
        mut plans: Vec<NodePlan>,
        mut progress: impl FnMut(u64, u64),
    ) -> Result<Rebalanced, MoveError> {
        let (mut migrated, mut replanned) = (Vec::new(), 0);
        loop {
            let moves: Vec<Move> = plans.iter().flat_map(|of| &of.plan).flat_map(|plan| plan.moves.clone()).collect();
            let MoveError { cause, failed, migrated: before } = match self.migrate_all(&moves, &mut progress).await {
                Ok(done) => break migrated.extend(done),
                Err(error) => error,
            };
            migrated.extend(before);
            let is_outdated = replanned < PLANS_MAX && self.has_moved(&failed).await;
            let next = if is_outdated { self.plan().await } else { Err(cause) };
            match next {
                Ok(next) => (plans, replanned) = (next, replanned + 1),
                Err(cause) => return Err(MoveError { cause, failed, migrated }),
            }
        }
        let obstacles = plans.iter().flat_map(|of| &of.plan).flat_map(|plan| plan.obstacles.clone()).collect();
        plans.retain(|of| of.plan.is_err());
        Ok(Rebalanced { migrated, obstacles, unplanned: plans, replanned })
    }

    /// Returns whether some shards of a move have left its source device.
    async fn has_moved(&self, planned: &Move) -> bool {
        let Ok(owned) = self.shards().await else { return false };
        let at_source = owned.into_iter().filter(|owned| owned.device == Some(planned.from));
        let at_source: BTreeSet<u32> = at_source.flat_map(|owned| owned.shards).flatten().collect();
        planned.shards.iter().cloned().flatten().any(|shard| !at_source.contains(&shard))
    }
}
