//! Reads the copies on this node for a device that is about to start, here or on another node.

use std::sync::atomic::Ordering::SeqCst;

use ringhold_cluster::jobs::on;
use ringhold_cluster::state::{DeviceNumber, State};
use ringhold_storage::checkpoints::{Checkpoints, Error, Mark, replica_name};

use super::super::ReplicaResponse;
use super::super::fetch::Fetching;
use super::super::position::Position;
use super::{Confirmed, ReplicaStore, StoredCopy};
use crate::membership::chain::adopted;

/// The approximate size of an item that is fetched.
const ITEM_BYTES: usize = 1 << 20;

pub(super) fn cluster_id(state: &State) -> [u8; 16] {
    state.cluster.as_ref().map(|cluster| cluster.id).unwrap_or_default()
}

/// Returns the name and the position of this node's replica of a device.
fn of_replica(store: &Checkpoints, copy: &StoredCopy, device: DeviceNumber) -> Result<(String, Position), Error> {
    let name = replica_name(device);
    let mut position = Position::read(store, &name)?;
    position.is_confirmed = copy.confirmed.lock().matches(&position);
    Ok((name, position))
}

/// Returns the name and the position of this node's best copy of a device: either the replica, or the checkpoints from
/// the time when this node ran the device.
fn best_here(
    store: &Checkpoints,
    copy: &StoredCopy,
    cluster: &[u8; 16],
    device: DeviceNumber,
) -> Result<(String, Position), Error> {
    let replica = of_replica(store, copy, device)?;
    let Some(name) = store.tagged(cluster, device).filter(|_| !replica.1.is_confirmed) else { return Ok(replica) };
    let former = Position::read(store, &name)?;
    Ok(if former.rank() > replica.1.rank() || replica.1 == Position::at(None) { (name, former) } else { replica })
}

impl ReplicaStore {
    /// Returns how many syncs the store had lost when it was opened.
    pub fn lost_syncs(&self) -> u64 {
        self.store.lost_syncs()
    }

    /// Reports every copy as damaged for this reason, until it is confirmed.
    pub fn distrust(&self, damage: String) {
        *self.damage.lock() = Some(damage);
    }

    fn with_store_damage(&self, position: Position) -> Position {
        let of_store = self.damage.lock().clone().filter(|_| !position.is_confirmed);
        Position { damage: position.damage.or(of_store), ..position }
    }

    /// Records the numbers of the node's own devices, by name.
    pub fn tag(&self, state: &State, devices: &[(String, DeviceNumber)]) {
        for (name, number) in devices {
            // A full disk must not keep the node from serving.
            if let Err(why) = self.store.set_tag(name, &cluster_id(state), *number) {
                tracing::warn!(device = name, "cannot record the device's number with its checkpoints: {why}");
            }
        }
    }

    /// Checks this node's best copy of another node's device.
    pub(super) async fn position(&self, state: &State, device: DeviceNumber) -> Result<Position, Error> {
        let (store, copy, cluster) = (self.store.clone(), self.copy(device), cluster_id(state));
        let arriving = copy.arriving.clone().lock_owned().await;
        let read = on(&*self.jobs, move || {
            let mut arriving = arriving;
            let (_, position) = best_here(&store, &copy, &cluster, device)?;
            if position.damage.is_some() {
                arriving.replica = None;
            }
            Ok::<_, Error>(position)
        });
        Ok(self.with_store_damage(read.await?))
    }

    /// Checks the copy that a device of this node would start from.
    pub async fn own_position(&self, state: &State, number: DeviceNumber) -> Result<Position, Error> {
        let (store, copy, cluster) = (self.store.clone(), self.copy(number), cluster_id(state));
        let (is_adopted, name) = (state.devices[&number].adopted, state.devices[&number].about.name.clone());
        let read = on(&*self.jobs, move || {
            if is_adopted {
                return of_replica(&store, &copy, number).map(|(_, position)| position);
            }
            match store.tag(&name, &cluster).filter(|tagged| *tagged != number) {
                Some(other) => {
                    let damage =
                        format!("the checkpoints named `{name}` are those of an earlier device, number {other}");
                    Ok(Position { damage: Some(damage), ..Position::at(None) })
                }
                None => Position::read(&store, &name),
            }
        });
        Ok(self.with_store_damage(read.await?))
    }

    /// Removes the damaged or foreign data of a local device before it starts, after its
    /// [position](ReplicaStore::own_position) was chosen.
    pub async fn start_from(&self, state: &State, number: DeviceNumber, position: &Position) -> Result<(), Error> {
        let device = &state.devices[&number];
        let name = if device.adopted { replica_name(number) } else { device.about.name.clone() };
        let (store, cluster, chosen) = (self.store.clone(), cluster_id(state), position.clone());
        if position.damage.is_some() {
            let remove = move |_| {
                if store.tag(&name, &cluster).is_some_and(|tagged| tagged != number) {
                    return store.forget_device(&name);
                }
                if chosen.adoptions.is_none() {
                    store.forget_adoptions(&name, u64::MAX)?;
                }
                store.forget_after(&name, chosen.mark().map(|mark| mark.epoch))
            };
            self.change(number, remove).await?;
        }
        if device.adopted {
            *self.copy(number).confirmed.lock() = Confirmed { checkpoint: Some(position.mark()), adoption: 0 };
        }
        Ok(())
    }

    /// Converts the checkpoints from the time when this node ran a device into its replica, if they are newer than the
    /// existing replica.
    pub async fn keep_former(&self, state: &State, device: DeviceNumber) -> Result<(), Error> {
        let (store, copy, cluster) = (self.store.clone(), self.copy(device), cluster_id(state));
        let term = state.devices[&device].term;
        if copy.has_former.swap(true, SeqCst) {
            return Ok(());
        }
        let keep = move |_| {
            if store.tagged(&cluster, device).is_none() {
                return Ok(());
            }
            let (name, position) = best_here(&store, &copy, &cluster, device)?;
            // A damaged copy is dropped, and the node then leaves the in-sync set.
            if name != replica_name(device) && position.damage.is_none() {
                store.copy_from(device, &store, &name, &mut |_| ())?;
                store.raise_term(&replica_name(device), term)?;
                *copy.was_there.lock() = Some(true);
            }
            Ok(())
        };
        self.change(device, keep).await
    }

    /// Returns an item of this node's best copy of a device, for a node whose newest checkpoint is `has`. A damaged
    /// copy is refused, unless the node `salvages` its intact part.
    pub(super) async fn item(
        &self,
        state: &State,
        device: DeviceNumber,
        has: Option<(u64, u64)>,
        item: u64,
        salvages: bool,
    ) -> Result<ReplicaResponse, String> {
        let (store, copy, cluster) = (self.store.clone(), self.copy(device), cluster_id(state));
        let arriving = copy.arriving.clone().lock_owned().await;
        let read = on(&*self.jobs, move || {
            let mut arriving = arriving;
            let mut pinned = match arriving.fetched.take() {
                _ if item == 0 => {
                    let (name, position) = best_here(&store, &copy, &cluster, device)?;
                    let chain = position.mark().map(|mark| store.chain(&name, mark.epoch)).transpose()?;
                    let covered = chain.map(|chain| store.about(&chain[0])).transpose()?;
                    let has = has.map(|(epoch, at_us)| Mark { epoch, at_us });
                    if position.damage.is_some() && !salvages {
                        return Err(Error::Piece("are damaged by now".into()));
                    }
                    let pin = if salvages { Checkpoints::pin_intact_after } else { Checkpoints::pin_after };
                    pin(&store, &name, has, covered.map_or(0, |about| adopted(&about)))?
                }
                Some((pinned, next)) if next == item => pinned,
                _ => return Err(Error::Piece("were requested out of order".into())),
            };
            let bytes = pinned.next(ITEM_BYTES)?.map(|item| item.to_bytes());
            arriving.fetched = bytes.is_some().then_some((pinned, item + 1));
            Ok(ReplicaResponse::Item(bytes))
        });
        read.await.map_err(|why| why.to_string())
    }

    /// Begins to repair the copy of a device that is to start here. The replica of a stand-in must be
    /// [closed](ReplicaStore::close).
    pub async fn begin_fetch(&self, state: &State, number: DeviceNumber) -> Result<Fetching, Error> {
        let (store, device) = (self.store.clone(), &state.devices[&number]);
        let (name, term) =
            if device.adopted { (replica_name(number), device.term) } else { (device.about.name.clone(), 0) };
        self.change(number, move |_| Fetching::begin(store, name, term)).await
    }
}
