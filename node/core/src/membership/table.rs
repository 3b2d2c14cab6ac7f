//! Changes the cluster's shard table, which maps each shard to the device that owns it.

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

/// The timeout for one proposal, after which it is retried.
const AGREE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a quorum to answer.
const READY_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause before checking again whether a change with an unknown outcome was made.
const LOOK_PAUSE: Duration = Duration::from_millis(100);

impl Cluster {
    /// Checks whether the table can be changed now, as far as that can be known.
    pub(crate) async fn can_move_shards(&self) -> Result<(), NotMoved> {
        self.control().read(READY_TIMEOUT).await.map(drop).map_err(|why| NotMoved(why.to_string()))
    }

    /// Proposes the command that assigns these shards to a device. An error means that the shards have not moved and
    /// never will: while the outcome is unknown, this method keeps retrying.
    pub(crate) async fn agree_on_move(
        &self,
        moved: Command,
        shards: &ShardSet,
        to: DeviceNumber,
    ) -> Result<(), NotMoved> {
        let control = self.control();
        // A proposal with an unknown outcome may still be applied, so the move cannot be abandoned after one.
        let mut may_be = false;
        loop {
            match control.propose(moved.clone(), AGREE_TIMEOUT).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(refused)) if !may_be => return Err(NotMoved(refused.to_string())),
                Err(control::Error::Unknown { why, .. }) => {
                    tracing::warn!(
                        "it is unknown whether shards have moved until a quorum of the voters answers: {why}"
                    );
                    may_be = true;
                }
                Err(why) if !may_be => return Err(NotMoved(why.to_string())),
                Err(control::Error::Stopped(_)) => std::future::pending().await,
                // The later proposal was refused, so the first one either was applied or never will be.
                Ok(Err(refused)) => match control.read(AGREE_TIMEOUT).await {
                    Ok(state) if has(&state, shards, to) => return Ok(()),
                    Ok(_) => return Err(NotMoved(refused.to_string())),
                    Err(_) => {}
                },
                Err(_) => {}
            }
            match control.read(AGREE_TIMEOUT).await {
                Ok(state) if has(&state, shards, to) => return Ok(()),
                _ => sleep(LOOK_PAUSE).await,
            }
        }
    }
}

/// Returns whether `device` owns all of these shards in `state`.
pub(crate) fn has(state: &State, shards: &ShardSet, device: DeviceNumber) -> bool {
    shards.iter().all(|shard| state.shards.get(shard).is_some_and(|shard| shard.owner == Some(device)))
}
