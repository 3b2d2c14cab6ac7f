//! The shard table, on which the cluster agrees: it says which device owns which shard.

use std::time::Duration;

use ringhold_cluster::control;
use ringhold_cluster::state::{Command, DeviceNumber, State};
use tokio::time::sleep;

use super::Cluster;
use crate::membership::shards::ShardSet;

/// Why the table did not change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the shard table has not changed: {0}")]
pub struct NotMoved(pub String);

/// How long the members may take to agree until they are asked again.
const AGREE_LIMIT: Duration = Duration::from_secs(5);
/// How long a majority may take to answer.
const READY_LIMIT: Duration = Duration::from_secs(2);
/// The pause before checking again whether a change with an unknown outcome was made.
const LOOK_PAUSE: Duration = Duration::from_millis(100);

impl Cluster {
    /// Checks whether the table can be changed now, as far as that can be known.
    pub(crate) async fn can_move_shards(&self) -> Result<(), NotMoved> {
        self.control().read(READY_LIMIT).await.map(drop).map_err(|why| NotMoved(why.to_string()))
    }

    /// Proposes the command that gives these shards to a device. If this returns an error, the shards have not moved and will
    /// not: while the outcome is unknown, this keeps trying.
    pub(crate) async fn agree_on_move(
        &self,
        moved: Command,
        shards: &ShardSet,
        to: DeviceNumber,
    ) -> Result<(), NotMoved> {
        let control = self.control();
        // After a proposal with an unknown outcome there is no way back: it may still be applied.
        let mut may_be = false;
        loop {
            match control.propose(moved.clone(), AGREE_LIMIT).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(refused)) if !may_be => return Err(NotMoved(refused.to_string())),
                Err(control::Error::Unknown { why, .. }) => {
                    tracing::warn!(
                        "it is unknown whether shards have moved until a majority of the voters answers: {why}"
                    );
                    may_be = true;
                }
                Err(why) if !may_be => return Err(NotMoved(why.to_string())),
                Err(control::Error::Stopped(_)) => std::future::pending().await,
                // The later proposal was refused, so the first one either was applied or never will be.
                Ok(Err(refused)) => match control.read(AGREE_LIMIT).await {
                    Ok(state) if has(&state, shards, to) => return Ok(()),
                    Ok(_) => return Err(NotMoved(refused.to_string())),
                    Err(_) => {}
                },
                Err(_) => {}
            }
            match control.read(AGREE_LIMIT).await {
                Ok(state) if has(&state, shards, to) => return Ok(()),
                _ => sleep(LOOK_PAUSE).await,
            }
        }
    }
}

/// Returns whether a device owns all of these shards in a state.
pub(crate) fn has(state: &State, shards: &ShardSet, device: DeviceNumber) -> bool {
    shards.iter().all(|shard| state.shards.get(shard).is_some_and(|shard| shard.owner == Some(device)))
}
