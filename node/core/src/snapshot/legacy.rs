//! Translates between [`SnapshotRequest`] and the separate requests for tables and backups of release 0.1, in both directions.
//!
//! Only clusters below state version 4 use this. Delete it, with [`BackupRequest`], `TableRequest::Step` and `TableRequest::End`,
//! once rolling upgrades from 0.1 are no longer supported.

use std::time::Duration;

use ringhold_cluster::state::NodeNumber;
use ringhold_wire::wire::{Code, Failed, Tagged, compat, table};

use super::{Snapshots, unexpected};
use crate::membership::protocol::{Message, Reply};
use crate::membership::{
    BackupRequest, BackupResponse, Purpose, Reached, SnapshotRequest, SnapshotResponse, SnapshotStep as Step,
    StepReached, TableRequest, TableResponse,
};

impl Snapshots {
    /// Sends a request in the form that every release understands.
    pub(super) async fn ask_legacy(
        &self,
        node: NodeNumber,
        request: SnapshotRequest,
        limit: Duration,
    ) -> Result<SnapshotResponse, Failed> {
        match to_legacy(request) {
            Some(message) => from_legacy(self.call(node, message, limit).await?),
            None => Ok(SnapshotResponse::Reached(Some(Reached::default()))),
        }
    }

    /// Answers `TableRequest::Step`.
    pub(crate) async fn answer_legacy_step(&self, id: u64, step: Step) -> TableResponse {
        let reached = self.take_step(id, Purpose::Table, step).await;
        let reached = reached.map(|reached| reached.map(|reached| reached.devices));
        TableResponse::Reached(reached.map_err(|failed| Tagged(compat::for_older_leader(failed))))
    }

    /// Answers a [`BackupRequest`]. Its sender does not poll, so each step is awaited here.
    pub(crate) async fn answer_legacy_backup(&self, request: BackupRequest) -> Result<BackupResponse, Failed> {
        // A local request has no timeout.
        let own = self.router.cluster.number();
        let step = |id: u64, step: Step| self.step_node(own, id, Purpose::Backup, step, Duration::ZERO);
        Ok(match request {
            BackupRequest::Hold { id } => {
                step(id, Step::Still).await?;
                step(id, Step::Hold).await?;
                BackupResponse::Holds
            }
            BackupRequest::Pin { id } => BackupResponse::Pinned(step(id, Step::Pin).await?.chains),
            BackupRequest::Release { id } => {
                step(id, Step::Release).await?;
                BackupResponse::Released(true)
            }
            BackupRequest::Part { id, device, number } => {
                BackupResponse::Part(self.read_part(id, device, number).await?)
            }
            BackupRequest::End { id } => {
                self.close(id, Purpose::Backup);
                BackupResponse::Ended
            }
        })
    }
}

/// Returns the equivalent message of release 0.1, or `None` for a step that its backups do not have.
fn to_legacy(request: SnapshotRequest) -> Option<Message> {
    Some(match request {
        SnapshotRequest::Step { id, purpose: Purpose::Table, step } => Message::Table(TableRequest::Step { id, step }),
        SnapshotRequest::Step { id, purpose: Purpose::Backup, step } => Message::Backup(match step {
            Step::Still | Step::Cut => return None,
            Step::Hold => BackupRequest::Hold { id },
            Step::Pin => BackupRequest::Pin { id },
            Step::Release => BackupRequest::Release { id },
        }),
        SnapshotRequest::End { id, snapshots } => Message::Table(TableRequest::End { id, snapshots }),
        SnapshotRequest::Part { id, device, number } => Message::Backup(BackupRequest::Part { id, device, number }),
        SnapshotRequest::Close { id, purpose: Purpose::Backup } => Message::Backup(BackupRequest::End { id }),
        SnapshotRequest::Close { id, purpose: Purpose::Table } => {
            Message::Table(TableRequest::Client(Box::new(table::Request::Close { snapshot: id })))
        }
    })
}

fn from_legacy(reply: Reply) -> Result<SnapshotResponse, Failed> {
    let of_devices = |devices: StepReached| Reached { devices, chains: Vec::new() };
    Ok(match reply {
        Reply::Table(TableResponse::Reached(reached)) => SnapshotResponse::Reached(reached?.map(of_devices)),
        Reply::Table(TableResponse::Refused(refused)) => SnapshotResponse::Refused(refused),
        Reply::Table(TableResponse::Client(_)) => SnapshotResponse::Closed,
        Reply::Backup(answer) => match answer? {
            BackupResponse::Holds | BackupResponse::Released(true) => {
                SnapshotResponse::Reached(Some(Reached::default()))
            }
            BackupResponse::Pinned(chains) => SnapshotResponse::Reached(Some(Reached { chains, ..Reached::default() })),
            BackupResponse::Released(false) => {
                let why = "the node resumed checkpoints before all nodes had pinned theirs: try again";
                return Err(Failed::new(Code::Unavailable, why));
            }
            BackupResponse::Part(item) => SnapshotResponse::Part(item),
            BackupResponse::Ended => SnapshotResponse::Closed,
        },
        _ => return Err(unexpected()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::protocol::{decode, encode};

    /// The bytes are those of release 0.1: the variant of `Message`, the variant of the request, and the id.
    #[test]
    fn a_backup_sends_older_nodes_the_requests_that_they_know() {
        let sent = |request| to_legacy(request).map(|message| encode(&message).unwrap());
        let step = |step| sent(SnapshotRequest::Step { id: 9, purpose: Purpose::Backup, step });
        assert_eq!(step(Step::Still), None);
        assert_eq!(step(Step::Hold), Some(vec![7, 0, 9]));
        assert_eq!(step(Step::Pin), Some(vec![7, 1, 9]));
        assert_eq!(step(Step::Release), Some(vec![7, 2, 9]));
        assert_eq!(sent(SnapshotRequest::Close { id: 9, purpose: Purpose::Backup }), Some(vec![7, 4, 9]));
        let cut = SnapshotRequest::Step { id: 9, purpose: Purpose::Table, step: Step::Cut };
        assert_eq!(sent(cut), Some(vec![11, 1, 9, 2]));
    }

    #[test]
    fn an_older_node_that_resumed_early_or_moves_shards_fails_the_step() {
        let resumed = from_legacy(Reply::Backup(Ok(BackupResponse::Released(false))));
        assert_eq!(resumed.unwrap_err().code(), Code::Unavailable);
        // `Reply::Backup(Err(text))`, as release 0.1 encodes it.
        let moving = encode(&(7u32, 1u32, "shards are about to move on that node: try again")).unwrap();
        assert_eq!(from_legacy(decode(&moving).unwrap()).unwrap_err().code(), Code::ShardsMoving);
    }
}
