//! Stores this node's replicas of other nodes' devices.

mod aside;
mod recovery;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::control::Control;
use ringhold_cluster::jobs::{Jobs, on};
use ringhold_cluster::state::{AcceptedLoss, DeviceNumber, NodeNumber, State};
use ringhold_storage::checkpoints::{Checkpoints, Error, Mark, Piece, Pinned, Replica, Taken, replica_name};
use tokio::time::sleep;

use super::position::Position;
use super::{ReplicaRequest, ReplicaResponse};
use crate::membership::chain::{self, Compactor};

/// The interval at which a node checks for replicas that are no longer assigned to it.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// The timeout for a quorum read of the agreed state.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The replicas that this node stores for other nodes' devices.
pub struct ReplicaStore {
    store: Checkpoints,
    jobs: Arc<dyn Jobs>,
    copies: Mutex<BTreeMap<DeviceNumber, Arc<StoredCopy>>>,
    /// If set, the reason why every unconfirmed copy may have lost data.
    damage: Mutex<Option<String>>,
    /// If set, the reason why checkpoints are rejected.
    refusal: Mutex<Option<String>>,
    /// The data directory in which copies are set aside, and its node's id.
    directory: Option<(PathBuf, [u8; 16])>,
}

/// The copy of one device's checkpoints.
#[derive(Default)]
struct StoredCopy {
    /// Locked during every write to the copy.
    arriving: Arc<tokio::sync::Mutex<IncomingCheckpoint>>,
    /// Counts the requests from the device's node.
    heard: AtomicU64,
    compactor: OnceLock<Arc<Compactor>>,
    /// Whether the copy existed when the node started. Set on first use, before anything is written.
    was_there: Mutex<Option<bool>>,
    confirmed: Mutex<Confirmed>,
    /// Whether the checkpoints from the time when this node ran the device have been converted into the replica.
    has_former: AtomicBool,
}

/// The position that a copy must have reached to contain all committed data. Kept in memory, so that restoring the disk
/// does not roll it back.
#[derive(Clone, Copy, Default)]
struct Confirmed {
    /// The newest checkpoint; `None` until the device's node has confirmed the copy.
    checkpoint: Option<Option<Mark>>,
    /// The number of the last adoption that has arrived.
    adoption: u64,
}

impl Confirmed {
    fn matches(&self, position: &Position) -> bool {
        let has_adoption = position.adoptions.is_some_and(|(newest, _)| newest >= self.adoption);
        self.checkpoint == Some(position.mark()) && has_adoption && position.damage.is_none()
    }
}

impl StoredCopy {
    fn was_there(&self, store: &Checkpoints, device: DeviceNumber) -> Result<bool, Error> {
        let mut was_there = self.was_there.lock();
        match *was_there {
            Some(known) => Ok(known),
            None => Ok(*was_there.insert(match store.copy_term(&replica_name(device)) {
                Err(Error::Term { .. }) => true,
                term => term? > 0,
            })),
        }
    }
}

/// The state of the transfers between a replica and the device's node.
#[derive(Default)]
struct IncomingCheckpoint {
    /// `None` until first use, and after a disk error.
    replica: Option<Replica>,
    /// The number of an adoption, and the part of it that has arrived.
    adoption: (u64, Vec<u8>),
    /// Set when the replica is known to store no adoption, so that a commit can skip the lookup.
    has_no_adoptions: bool,
    /// The remaining data of a fetch by the device's node, and the number of the next item.
    fetched: Option<(Pinned, u64)>,
}

impl ReplicaStore {
    pub fn new(store: Checkpoints, jobs: Arc<dyn Jobs>) -> ReplicaStore {
        let (copies, damage, refusal) = Default::default();
        ReplicaStore { store, jobs, copies, damage, refusal, directory: None }
    }

    /// Rejects checkpoints for all replicas with the reason `why`. `None` accepts them again.
    pub fn refuse(&self, why: Option<String>) {
        *self.refusal.lock() = why;
    }

    /// Runs a job that reads or changes a replica, and blocks incoming data meanwhile. The job receives the newest term
    /// that the replica has seen, or 0. The replica is read from the disk again afterwards.
    pub async fn change<T: Send + 'static>(
        &self,
        device: DeviceNumber,
        job: impl FnOnce(u64) -> T + Send + 'static,
    ) -> T {
        let mut arriving = self.copy(device).arriving.clone().lock_owned().await;
        on(&*self.jobs, move || job(std::mem::take(&mut *arriving).replica.map_or(0, |replica| replica.term()))).await
    }

    /// Returns the devices in `devices` that had never had a replica here when the node started.
    ///
    /// # Errors
    /// If the disk fails, or its data is damaged.
    pub async fn never_had(&self, devices: Vec<DeviceNumber>) -> Result<Vec<DeviceNumber>, Error> {
        let copies = devices.into_iter().map(|device| (device, self.copy(device)));
        let (copies, store) = (copies.collect::<Vec<_>>(), self.store.clone());
        on(&*self.jobs, move || {
            let mut never = Vec::new();
            for (device, copy) in copies {
                if !copy.was_there(&store, device)? {
                    never.push(device);
                }
            }
            Ok(never)
        })
        .await
    }

    /// Handles a request from the node that runs a device in this term. `own` is the number of this node.
    ///
    /// # Errors
    /// If the device is in a newer term, or the disk fails.
    pub async fn answer(
        &self,
        state: &State,
        own: NodeNumber,
        device: DeviceNumber,
        term: u64,
        asked: ReplicaRequest,
    ) -> Result<ReplicaResponse, String> {
        match state.devices.get(&device) {
            Some(known) if known.term > term => {
                return Err(format!("device {device} is in term {} now, not in term {term}", known.term));
            }
            Some(known) if known.node == own => return Err(format!("it runs device {device} itself")),
            // This node may not have learned of the device yet.
            _ => {}
        }
        let copy = self.copy(device);
        copy.heard.fetch_add(1, SeqCst);
        match asked {
            ReplicaRequest::Position => {
                return self
                    .position(state, device)
                    .await
                    .map(ReplicaResponse::Position)
                    .map_err(|why| why.to_string());
            }
            ReplicaRequest::Fetch { has, item } => return self.item(state, device, has, item, false).await,
            ReplicaRequest::Salvage { has, item } => return self.item(state, device, has, item, true).await,
            ReplicaRequest::SetAside { accepted_s } => {
                let done = self.set_aside(state, AcceptedLoss { device, at_s: accepted_s }).await;
                let done = done.inspect_err(|why| tracing::warn!("the node's replica waits for {why}"));
                return Ok(if done.is_ok() { ReplicaResponse::Whole } else { ReplicaResponse::Some });
            }
            _ => self.refusal.lock().clone().map_or(Ok(()), Err)?,
        }
        let (mut arriving, store) = (copy.arriving.clone().lock_owned().await, self.store.clone());
        let known = copy.clone();
        let answered = on(&*self.jobs, move || {
            let take = |_| arriving.take(&store, device, term, asked, &known.confirmed);
            let answered = known.was_there(&store, device).and_then(take);
            if let Err(why) = &answered
                && !matches!(why, Error::OlderTerm { .. })
            {
                // Reload the replica from the disk on the next request.
                *arriving = IncomingCheckpoint::default();
            }
            answered
        });
        let answered = answered.await.map_err(|why| why.to_string())?;
        if answered == ReplicaResponse::Whole {
            let new = || Compactor::new(self.store.clone(), self.jobs.clone(), &replica_name(device));
            copy.compactor.get_or_init(new).compact_if_due();
        }
        Ok(answered)
    }

    /// Closes the replica of a device that starts here in this term, so that no more data is accepted for it. Returns
    /// once any write in progress is complete.
    ///
    /// # Errors
    /// If the replica has seen a newer term, or the disk fails.
    pub async fn close(&self, device: DeviceNumber, term: u64) -> Result<(), Error> {
        let (store, name) = (self.store.clone(), replica_name(device));
        let close = move |_| match store.raise_term(&name, term)? {
            heard if heard > term => Err(Error::OlderTerm { name, term, heard }),
            _ => Ok(()),
        };
        self.change(device, close).await
    }

    fn copy(&self, device: DeviceNumber) -> Arc<StoredCopy> {
        self.copies.lock().entry(device).or_default().clone()
    }

    /// Periodically deletes replicas that are no longer assigned to this node. Runs for as long as the node does.
    pub async fn forget_unwanted(&self, control: &Control) {
        loop {
            sleep(POLL_INTERVAL).await;
            // Count the requests before reading the state, so that the state is at least as new as every counted
            // request.
            let held: Vec<_> = self.store.replicas().into_iter().map(|device| (device, self.copy(device))).collect();
            let heard: Vec<u64> = held.iter().map(|(_, copy)| copy.heard.load(SeqCst)).collect();
            if held.is_empty() {
                continue;
            }
            let Ok(state) = control.read(READ_TIMEOUT).await else { continue };
            let unwanted = held.into_iter().zip(heard).filter(|((device, _), _)| !wants(&state, control, *device));
            for ((device, copy), heard) in unwanted {
                if let Some(loss) = state.accepted_loss(device)
                    && let Err(why) = self.set_aside(&state, loss).await
                {
                    tracing::warn!("a replica that is no longer assigned to this node waits for {why}");
                    continue;
                }
                let (mut arriving, store) = (copy.arriving.clone().lock_owned().await, self.store.clone());
                if copy.heard.load(SeqCst) != heard {
                    continue;
                }
                let forgotten = on(&*self.jobs, move || {
                    *arriving = IncomingCheckpoint::default();
                    store.forget_replica(device)
                });
                match forgotten.await {
                    Ok(()) => tracing::info!(device, "deleted a replica that is no longer assigned to this node"),
                    Err(why) => {
                        tracing::warn!(device, "cannot delete a replica that is no longer assigned to this node: {why}")
                    }
                }
            }
        }
    }
}

/// Returns whether the device, or a replica of it, is assigned to this node.
fn wants(state: &State, control: &Control, device: DeviceNumber) -> bool {
    let own = control.number() as NodeNumber;
    let wanted = |device: &ringhold_cluster::state::Device| {
        device.node == own || device.replicas.contains(&own) || device.in_sync.contains(&own)
    };
    state.devices.get(&device).is_some_and(wanted)
}

impl IncomingCheckpoint {
    /// Handles a request from the node that runs the device in this term.
    fn take(
        &mut self,
        store: &Checkpoints,
        device: DeviceNumber,
        term: u64,
        asked: ReplicaRequest,
        confirmed: &Mutex<Confirmed>,
    ) -> Result<ReplicaResponse, Error> {
        let IncomingCheckpoint { replica, adoption, has_no_adoptions, fetched } = self;
        *fetched = None;
        let replica = match replica {
            Some(replica) => replica,
            None => replica.insert(Replica::open(store, device)?),
        };
        let newest = replica.hear(term)?;
        let name = replica_name(device);
        match asked {
            ReplicaRequest::Newest => {
                // The device's node sends all of its adoptions again.
                *adoption = Default::default();
                Ok(newest.into())
            }
            ReplicaRequest::Confirm(mark) if ReplicaResponse::Has(mark) == newest.into() => {
                *confirmed.lock() = Confirmed { checkpoint: Some(newest), adoption: adoption.0 };
                Ok(ReplicaResponse::Whole)
            }
            ReplicaRequest::Confirm(_)
            | ReplicaRequest::Position
            | ReplicaRequest::Fetch { .. }
            | ReplicaRequest::Salvage { .. }
            | ReplicaRequest::SetAside { .. } => Ok(newest.into()),
            ReplicaRequest::Piece(bytes) => {
                let piece = Piece::from_bytes(&bytes)?;
                let (mark, epoch) = (piece.mark, piece.mark.epoch);
                let taken = replica.take(term, piece)?;
                match taken {
                    Taken::Whole => {
                        if let Some(checkpoint) = confirmed.lock().checkpoint.as_mut().filter(|was| **was == newest) {
                            *checkpoint = Some(mark);
                        }
                        if !*has_no_adoptions {
                            let manifest = store.manifest(&name, epoch)?;
                            store.forget_adoptions(&name, chain::adopted(&store.about(&manifest)?))?;
                            *has_no_adoptions = !store.has_adoptions(&name)?;
                        }
                    }
                    Taken::Not { .. } => tracing::debug!(device, "a piece of a checkpoint arrived out of order"),
                    Taken::Some => {}
                }
                Ok(taken.into())
            }
            ReplicaRequest::Adoption { number, total, from, bytes } => {
                if from == 0 {
                    *adoption = (number, Vec::new());
                }
                if (adoption.0, adoption.1.len() as u64) != (number, from) {
                    return Ok(newest.into());
                }
                adoption.1.extend(bytes);
                if (adoption.1.len() as u64) < total {
                    return Ok(ReplicaResponse::Some);
                }
                *has_no_adoptions = false;
                store.put_adoption(&name, number, &std::mem::take(&mut adoption.1))?;
                confirmed.lock().adoption = number;
                Ok(ReplicaResponse::Whole)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ringhold_storage::blocks::InMemory;
    use ringhold_storage::checkpoints::{About, Options};

    use super::*;

    fn open() -> Checkpoints {
        Checkpoints::open(Arc::new(InMemory::default()), Options::default()).unwrap()
    }

    #[test]
    fn an_adoption_is_kept_once_it_is_whole_and_until_a_checkpoint_has_it() {
        let (own, there, mut arriving) = (open(), open(), IncomingCheckpoint::default());
        let mut take = |asked| arriving.take(&there, 5, 1, asked, &Mutex::default()).unwrap();
        let bytes: Vec<u8> = (0..100_000u32).map(|i| i as u8).collect();
        let some = |number, from: usize, until: usize| ReplicaRequest::Adoption {
            number,
            total: bytes.len() as u64,
            from: from as u64,
            bytes: bytes[from..until].to_vec(),
        };
        let held = || there.adoptions_after(&replica_name(5), 0).unwrap();
        assert_eq!(take(some(3, 60_000, 100_000)), ReplicaResponse::Has(None), "its beginning is missing");
        assert_eq!(take(some(3, 0, 60_000)), ReplicaResponse::Some);
        assert_eq!(take(some(4, 60_000, 100_000)), ReplicaResponse::Has(None), "it belongs to another adoption");
        assert_eq!(take(some(3, 60_000, 80_000)), ReplicaResponse::Some);
        assert!(held().is_empty());
        assert_eq!(take(some(3, 80_000, 100_000)), ReplicaResponse::Whole);
        assert_eq!(held(), [(3, bytes.clone())]);
        let empty = ReplicaRequest::Adoption { number: 4, total: 0, from: 0, bytes: Vec::new() };
        assert_eq!(take(empty), ReplicaResponse::Whole);

        for (epoch, adopted, left) in [(1, 2u64, vec![3, 4]), (2, 3, vec![4]), (3, 4, vec![])] {
            let about = About { at_us: epoch, node: adopted.to_le_bytes().into(), ..About::default() };
            own.begin("cpu0", epoch, None).unwrap().commit(about).unwrap();
            let ReplicaResponse::Has(newest) = take(ReplicaRequest::Newest) else { panic!("it says what it has") };
            let newest = newest.map(|(epoch, at_us)| Mark { epoch, at_us });
            let piece = own.lacks("cpu0", newest).unwrap()[0].next(1 << 20).unwrap().unwrap();
            assert_eq!(take(ReplicaRequest::Piece(piece.to_bytes())), ReplicaResponse::Whole);
            let numbers: Vec<u64> = held().into_iter().map(|(number, _)| number).collect();
            assert_eq!(numbers, left);
        }
        let refused = arriving.take(&there, 5, 0, ReplicaRequest::Newest, &Mutex::default()).unwrap_err();
        assert!(matches!(refused, Error::OlderTerm { term: 0, heard: 1, .. }));
    }
}
