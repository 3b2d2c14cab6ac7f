//! Shards that devices of this node are about to receive from other nodes: see [`crate::migration`].

use std::sync::Arc;

use parking_lot::Mutex;

use crate::device::Device;
use crate::membership::shards::{ShardSet, Shards};
use crate::membership::{Cluster, has};

/// The moves whose target is a local device, by id. Each move collects the parts of its transfer in order, and refuses
/// further parts after the last one.
#[derive(Default)]
pub(crate) struct Arrivals(Mutex<Vec<Arriving>>);

struct Arriving {
    id: u64,
    shards: ShardSet,
    transfer: Transfer,
    /// Whether the last part has arrived.
    whole: bool,
}

/// The data of moving shards, with the receiving device and its adoption number.
pub(crate) struct Transfer {
    pub target: Arc<Device>,
    pub adoption: u64,
    pub bytes: Vec<u8>,
}

impl Transfer {
    /// Moves the bytes into a copy of this transfer, and returns the copy.
    fn take(&mut self) -> Transfer {
        Transfer { target: self.target.clone(), adoption: self.adoption, bytes: std::mem::take(&mut self.bytes) }
    }
}

impl Arrivals {
    /// Registers an incoming move, until [`Arrivals::remove`].
    pub fn begin(&self, id: u64, shards: ShardSet, target: Arc<Device>, adoption: u64) {
        let transfer = Transfer { target, adoption, bytes: Vec::new() };
        self.0.lock().push(Arriving { id, shards, transfer, whole: false });
    }

    pub fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub fn contains(&self, id: u64) -> bool {
        self.0.lock().iter().any(|arriving| arriving.id == id)
    }

    /// Appends the part of a transfer that begins at byte `at`. After the `last` part, removes and returns the
    /// transfer's data.
    ///
    /// # Errors
    /// The move is unknown, or the part is not the next one.
    pub fn append(&self, id: u64, at: u64, mut part: Vec<u8>, last: bool) -> Result<Option<Transfer>, &'static str> {
        let mut all = self.0.lock();
        let arriving = all.iter_mut().find(|arriving| arriving.id == id).ok_or("it does not expect these shards")?;
        if arriving.transfer.bytes.len() as u64 != at || arriving.whole {
            return Err("a part of the transfer is missing");
        }
        arriving.transfer.bytes.append(&mut part);
        arriving.whole = last;
        Ok(last.then(|| arriving.transfer.take()))
    }

    /// Puts a complete transfer back after it was converted for this node, unless the move has ended.
    pub fn put_back(&self, id: u64, bytes: &[u8]) {
        if let Some(arriving) = self.0.lock().iter_mut().find(|arriving| arriving.id == id) {
            arriving.transfer.bytes = bytes.to_vec();
        }
    }

    /// Removes and returns a transfer's data. The move stays registered until [`Arrivals::remove`].
    pub fn take(&self, id: u64) -> Option<Transfer> {
        self.0.lock().iter_mut().find(|arriving| arriving.id == id).map(|arriving| arriving.transfer.take())
    }

    /// Ends a move, whether its shards have arrived or not.
    pub fn remove(&self, id: u64) -> Option<Transfer> {
        let mut all = self.0.lock();
        let at = all.iter().position(|arriving| arriving.id == id)?;
        Some(all.remove(at).transfer)
    }

    /// Returns whether the cluster has agreed that a device of this node owns shards whose pending asks its dispatcher has
    /// yet to take over. `map` is the node's own map of shards.
    pub fn is_taking_over(&self, map: &Shards, cluster: &Cluster) -> bool {
        self.0.lock().iter().any(|Arriving { shards, transfer: Transfer { target, .. }, .. }| {
            !shards.without(&map.owned_by(target.index)).is_empty() && has(&cluster.state(), shards, target.number)
        })
    }
}
