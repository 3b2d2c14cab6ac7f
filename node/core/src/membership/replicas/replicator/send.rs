//! Sends the missing checkpoints and adoptions to one replica.

use std::time::Duration;

use ringhold_cluster::jobs::on;
use ringhold_cluster::state::NodeNumber;
use ringhold_storage::checkpoints::{self, Checkpoints, Mark, Sending};
use tokio::time::Instant;

use super::super::catch_up::CatchUp;
use super::super::{ReplicaRequest, ReplicaResponse};
use super::{Replicator, SILENT_MAX};
use crate::membership::chain;
use crate::membership::protocol::{Message, Reply};

/// The maximum request timeout. The timeout doubles after each expiry for a replica that commits either do not wait for
/// or cannot do without. Otherwise a replica on an overloaded machine would never catch up.
const PATIENCE_MAX: Duration = Duration::from_secs(32);
/// The size of one piece of a checkpoint. Small enough that more urgent messages do not wait long behind a piece.
const PIECE_BYTES: usize = 1 << 20;

/// The reason why a replica could not be brought up to date.
pub(super) enum CopyError {
    /// This node cannot read the data that the replica needs.
    Here(String),
    There {
        why: String,
        /// When the replica last accepted data.
        answered: Option<Instant>,
    },
}

impl Replicator {
    /// Brings a replica up to date. Commits wait for the replica during the last round, unless it must still stay out
    /// of sync. If the replica's node was declared dead, the first request times out after at most that node's lease
    /// duration.
    pub(super) async fn bring(
        &self,
        node: NodeNumber,
        out_until: Option<Instant>,
        may_be_gone: bool,
    ) -> Result<(), CopyError> {
        let mut rounds = CatchUp::default();
        let mut has = self.known.lock().copies.get(&node).and_then(|copy| copy.has);
        let mut answered = None;
        if has.is_none() {
            let lease = || Some(self.cluster.state().nodes.get(&node)?.lease_ms.into());
            let limit = lease().filter(|_| may_be_gone).map_or(SILENT_MAX, Duration::from_millis);
            has = match self.ask_within(node, ReplicaRequest::Newest, limit.min(SILENT_MAX)).await {
                Ok(ReplicaResponse::Has(newest)) => newest.map(|(epoch, at_us)| Mark { epoch, at_us }),
                Ok(_) => return Err(CopyError::There { why: "unexpected response".into(), answered }),
                Err(why) => return Err(CopyError::There { why, answered }),
            };
            self.have_set_aside(node).await.map_err(|why| CopyError::There { why, answered })?;
            let has_lost = self.known.lock().copies.get(&node).is_some_and(|copy| copy.has_lost(has));
            if has_lost {
                self.put_out(node, "it has lost checkpoints", answered).await?;
            }
        }
        // After a compaction, a replica that is catching up would have to start again with the new snapshot.
        let _postponed = (!self.is_in(node)).then(|| self.compactor.postpone());
        loop {
            let began = Instant::now();
            if !self.has_newest(node, has) {
                // Rolling the replica back would take it out of sync, and it may be needed to take over from a full
                // disk. The next checkpoint that is durable here is sent to the replica as usual.
                if self.is_in(node) && self.is_ahead(has) {
                    return Ok(());
                }
                // The device has started without a checkpoint, so the replica's was never committed. Only the
                // device's first checkpoint can replace it, and the device must not wait for that.
                if self.newest().is_none() {
                    return self.put_out(node, "it has a checkpoint that this node lacks", answered).await;
                }
                self.bring_checkpoints(node, &mut has, &mut answered).await?;
            } else if self.bring_adoptions(node, has).await? {
                return Ok(());
            }
            let is_behind = !self.has_newest(node, has) || !self.has_adoptions(node);
            let may_enter = self.may_return(out_until);
            if is_behind && rounds.ended(began.elapsed()) && may_enter {
                let times = self.cluster.state().times_given_up(node);
                self.update(node, |copy| copy.awaited = Some(times));
            }
        }
    }

    /// Has a replica set its copy aside before that is overwritten, if the device has continued with a loss.
    async fn have_set_aside(&self, node: NodeNumber) -> Result<(), String> {
        let state = self.cluster.state();
        let (Some(loss), Some(device)) = (state.accepted_loss(self.device), state.devices.get(&self.device)) else {
            return Ok(());
        };
        let asked = ReplicaRequest::SetAside { accepted_s: loss.at_s };
        let message = Message::Replica { device: self.device, term: device.term, asked };
        match self.cluster.call_member(&state, node, &message, SILENT_MAX).await {
            Ok(Reply::Replica(ReplicaResponse::Whole)) => Ok(()),
            Ok(_) => Err("it cannot set its former copy aside".into()),
            Err(why) => Err(why.to_string()),
        }
    }

    /// Removes a replica from the in-sync set, if it is a member. The device must not fail over to the replica until it
    /// is up to date again.
    async fn put_out(&self, node: NodeNumber, because: &str, answered: Option<Instant>) -> Result<(), CopyError> {
        if !self.is_in(node) {
            return Ok(());
        }
        self.leave(&self.cluster.state(), node).await.map_err(|not| {
            let why = format!("{because}, and the cluster has not agreed that it is out of sync: {not}");
            CopyError::There { why, answered }
        })
    }

    /// Sends a replica the checkpoints that it is currently missing, and updates `has` as each becomes durable there.
    async fn bring_checkpoints(
        &self,
        node: NodeNumber,
        has: &mut Option<Mark>,
        answered: &mut Option<Instant>,
    ) -> Result<(), CopyError> {
        let here = |why: checkpoints::Error| CopyError::Here(why.to_string());
        let before = *has;
        let lacks = self.store.lacks(&self.name, before).map_err(here)?;
        if lacks.first().is_some_and(|first| Some(first.mark()) <= before) {
            // The replica received a checkpoint that never became durable here. While it rolls back, it is missing
            // committed data, and it has already deleted the adoptions that this checkpoint included.
            self.update(node, |copy| copy.adopted = None);
            self.put_out(node, "it has a checkpoint that this node lacks", *answered).await?;
        }
        for mut sending in lacks {
            let mark = sending.mark();
            loop {
                let next =
                    |sending: &mut Sending| sending.next(PIECE_BYTES).map(|piece| piece.map(|piece| piece.to_bytes()));
                let piece;
                (piece, sending) = if sending.is_in_memory() {
                    (next(&mut sending), sending)
                } else {
                    on(&*self.jobs, move || (next(&mut sending), sending)).await
                };
                let Some(piece) = piece.map_err(here)? else { break };
                match self.ask(node, ReplicaRequest::Piece(piece)).await {
                    Ok(ReplicaResponse::Some) => {}
                    Ok(ReplicaResponse::Whole) => {
                        (*has, *answered) = (Some(mark), Some(Instant::now()));
                        break;
                    }
                    // The replica has lost data, or a piece arrived late: restart from the replica's position.
                    Ok(ReplicaResponse::Has(_)) => {
                        let why = "it rejected a piece, so its position is queried again".into();
                        return Err(CopyError::There { why, answered: *answered });
                    }
                    Ok(_) => return Err(CopyError::There { why: "unexpected response".into(), answered: *answered }),
                    Err(why) => return Err(CopyError::There { why, answered: *answered }),
                }
                *answered = Some(Instant::now());
            }
        }
        Ok(())
    }

    /// Sends the missing adoptions to a replica that `has` the newest checkpoint, and confirms its copy. Returns
    /// `false` if there was anything to do, because newer data may exist by then.
    async fn bring_adoptions(&self, node: NodeNumber, has: Option<Mark>) -> Result<bool, CopyError> {
        let (adoptions, (newest, bytes), is_confirmed) = {
            let known = self.known.lock();
            match known.copies.get(&node) {
                Some(copy) if copy.adopted != Some(known.adoptions) => {
                    (known.adoptions, known.adopting.clone(), copy.adopted.is_some())
                }
                _ => return Ok(true),
            }
        };
        // Upgrade the reference before reading the disk, so that the adoption is found either in memory or on the disk.
        let bytes = bytes.upgrade();
        let (store, name) = (self.store.clone(), self.name.clone());
        let found = on(&*self.jobs, move || adoptions_to_send(&store, &name, has)).await;
        let mut found = found.map_err(|why| CopyError::Here(why.to_string()))?;
        if let Some(bytes) = bytes {
            // An earlier attempt's data under this number is about to be overwritten.
            found.retain(|(number, _)| *number < newest);
            found.push((newest, bytes.to_vec()));
        }
        let failed = |why| CopyError::There { why, answered: None };
        for (number, bytes) in found {
            let (total, mut from) = (bytes.len() as u64, 0);
            let mut chunks = bytes.chunks(PIECE_BYTES);
            loop {
                let bytes = chunks.next().unwrap_or_default().to_vec();
                let next = from + bytes.len() as u64;
                match self.ask(node, ReplicaRequest::Adoption { number, total, from, bytes }).await.map_err(failed)? {
                    ReplicaResponse::Whole => break,
                    ReplicaResponse::Some => from = next,
                    _ => return Err(failed("it rejected an adoption, so its position is queried again".into())),
                }
            }
        }
        if !is_confirmed {
            let confirm = ReplicaRequest::Confirm(has.map(|mark| (mark.epoch, mark.at_us)));
            if self.ask(node, confirm).await.map_err(failed)? != ReplicaResponse::Whole {
                return Err(failed("its newest checkpoint has changed, so its position is queried again".into()));
            }
        }
        self.update(node, |copy| copy.adopted = Some(adoptions));
        Ok(false)
    }

    fn has_adoptions(&self, node: NodeNumber) -> bool {
        let known = self.known.lock();
        known.copies.get(&node).is_some_and(|copy| copy.adopted == Some(known.adoptions))
    }

    fn is_ahead(&self, has: Option<Mark>) -> bool {
        let newest = self.newest();
        self.known.lock().is_ahead(has, newest)
    }

    /// Records a replica's newest checkpoint, and returns whether it is also the device's newest.
    fn has_newest(&self, node: NodeNumber, has: Option<Mark>) -> bool {
        let newest = self.newest();
        self.update(node, |copy| {
            copy.says(has);
            if has == newest {
                copy.why.clear();
            }
        });
        has == newest
    }

    async fn ask(&self, node: NodeNumber, asked: ReplicaRequest) -> Result<ReplicaResponse, String> {
        self.ask_within(node, asked, SILENT_MAX).await
    }

    async fn ask_within(
        &self,
        node: NodeNumber,
        asked: ReplicaRequest,
        limit: Duration,
    ) -> Result<ReplicaResponse, String> {
        let state = self.cluster.state();
        let Some(device) = state.devices.get(&self.device) else {
            return Err(format!("there is no device {}", self.device));
        };
        if device.node != self.cluster.number() {
            return Err(format!("node {} runs device {}", device.node, self.device));
        }
        let message = Message::Replica { device: self.device, term: device.term, asked };
        let (patience, is_awaited) = {
            let known = self.known.lock();
            let copy = known.copies.get(&node);
            (
                copy.map_or(Duration::ZERO, |copy| copy.patience),
                copy.is_some_and(|copy| copy.is_needed(&state, device, node)),
            )
        };
        let delays_commits = (is_awaited || device.in_sync.contains(&node)) && self.can_spare(&state, node);
        let limit = if delays_commits { limit } else { limit.max(patience) };
        let began = Instant::now();
        let answer = self.cluster.call_member(&state, node, &message, limit).await;
        if let Some(copy) = self.known.lock().copies.get_mut(&node) {
            copy.took(began.elapsed(), PATIENCE_MAX);
        }
        match answer {
            Ok(Reply::Replica(copied)) => Ok(copied),
            Ok(_) => Err("unexpected response".into()),
            Err(why) => Err(why.to_string()),
        }
    }
}

/// Reads the adoptions to send to a replica whose newest checkpoint is `has`. If an adoption is damaged, skips the
/// adoptions that the checkpoint already contains: they are deleted only after a commit, which would otherwise wait for
/// them forever.
fn adoptions_to_send(
    store: &Checkpoints,
    name: &str,
    has: Option<Mark>,
) -> Result<Vec<(u64, Vec<u8>)>, checkpoints::Error> {
    match (store.adoptions_after(name, 0), has) {
        (Err(checkpoints::Error::Damaged(_)), Some(has)) => {
            let about = store.about(&store.chain(name, has.epoch)?[0])?;
            store.adoptions_after(name, chain::adopted(&about))
        }
        (found, _) => found,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ringhold_storage::blocks::{Blocks, InMemory};
    use ringhold_storage::checkpoints::{About, Options};

    use super::*;

    #[test]
    fn a_damaged_adoption_stops_replication_only_until_a_checkpoint_contains_it() {
        let disk = Arc::new(InMemory::default());
        let store = Checkpoints::open(disk.clone(), Options::default()).unwrap();
        store.put_adoption("cpu0", 1, b"first").unwrap();
        store.put_adoption("cpu0", 2, b"second").unwrap();
        disk.remove(&disk.first_from(b"a").unwrap().unwrap()).unwrap();
        let after_checkpoint = |epoch: u64, adopted: u64| {
            let about = About { node: adopted.to_le_bytes().into(), ..About::default() };
            store.begin("cpu0", epoch, None).unwrap().commit(about).unwrap();
            adoptions_to_send(&store, "cpu0", store.newest("cpu0"))
        };
        assert!(matches!(after_checkpoint(1, 0), Err(checkpoints::Error::Damaged(_))));
        assert_eq!(after_checkpoint(2, 1).unwrap(), [(2, b"second".to_vec())]);
    }
}
