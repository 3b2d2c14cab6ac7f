//! Batches of rows that arrive in pieces, and the limits on the memory that they take.
//!
//! Batches from clients and from other nodes have separate limits. Otherwise nodes whose room is taken by their own clients would
//! wait for each other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_actor::id::TypeId;
use ringhold_actor::tenant::Tenant;
use ringhold_wire::wire::{Code, Failed, IMPORT_BATCH_BYTES_MAX, IMPORT_PIECE_BYTES, PEER_REQUEST_BYTES_MAX};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, sleep_until};

/// A batch is dropped if none of its pieces arrives for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Room is counted in units of this size, and each batch takes at least one.
const UNIT_BYTES: usize = 16 << 20;
/// One tenant has room for one batch of the largest size, and all together for two.
const TENANT_UNITS: usize = IMPORT_BATCH_BYTES_MAX / UNIT_BYTES;
const UNITS: usize = 2 * TENANT_UNITS;

/// Where a batch comes from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    Client,
    Node,
}

impl Origin {
    /// Returns the size of each piece but the last.
    pub const fn piece_bytes(self) -> usize {
        match self {
            Origin::Client => IMPORT_PIECE_BYTES,
            Origin::Node => PEER_REQUEST_BYTES_MAX / 8,
        }
    }
}

/// Identifies a batch. The type id includes the tenant, so no client reaches the batch of another tenant.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BatchId {
    pub origin: Origin,
    pub type_id: TypeId,
    pub number: u64,
}

/// The bytes of a batch. They count against the limits until this is dropped.
pub(super) struct StagedRows {
    pub bytes: Vec<u8>,
    _room: [OwnedSemaphorePermit; 2],
}

struct Arriving {
    rows: StagedRows,
    /// Which pieces have arrived.
    has: Vec<bool>,
    touched: Instant,
    /// Dropped with the batch, which ends the task that would expire it.
    _exists: oneshot::Sender<()>,
}

/// Why a piece was not staged.
pub(super) enum NotStaged {
    /// The batch may be staged again later.
    NotNow(String),
    Refused(Failed),
}

impl NotStaged {
    pub fn invalid(why: String) -> NotStaged {
        NotStaged::Refused(Failed::new(Code::InvalidRequest, why))
    }
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Staging {
    batches: Mutex<BTreeMap<BatchId, Arriving>>,
    /// The room of each tenant, and with `None` that of all together.
    room: Mutex<BTreeMap<RoomId, Arc<Semaphore>>>,
}

type RoomId = (Origin, Option<Tenant>);

impl Staging {
    /// Makes room for a batch, in place of an earlier one with this id. Returns the task that drops it if it is abandoned.
    pub fn begin(
        self: &Arc<Staging>,
        id: BatchId,
        tenant: Tenant,
        bytes: u64,
    ) -> Result<impl Future<Output = ()> + use<>, NotStaged> {
        if !(1..=IMPORT_BATCH_BYTES_MAX as u64).contains(&bytes) {
            let why = format!("a batch of rows has 1 to {IMPORT_BATCH_BYTES_MAX} bytes, and this one has {bytes}");
            return Err(NotStaged::invalid(why));
        }
        let (bytes, mut batches) = (bytes as usize, self.batches.lock());
        batches.remove(&id);
        let take = |of, units| {
            let room = self.room.lock().entry((id.origin, of)).or_insert_with(|| Semaphore::new(units).into()).clone();
            let taken = room.try_acquire_many_owned(bytes.div_ceil(UNIT_BYTES) as u32);
            taken.map_err(|_| NotStaged::NotNow("other imports are using all the memory reserved for imports".into()))
        };
        let rows = StagedRows { _room: [take(Some(tenant), TENANT_UNITS)?, take(None, UNITS)?], bytes: vec![0; bytes] };
        let has = vec![false; bytes.div_ceil(id.origin.piece_bytes())];
        let ((_exists, is_gone), staging) = (oneshot::channel(), self.clone());
        batches.insert(id, Arriving { rows, has, touched: Instant::now(), _exists });
        Ok(async move {
            tokio::select! {
                biased;
                _ = is_gone => {}
                () = staging.expire(id) => {}
            }
        })
    }

    async fn expire(&self, id: BatchId) {
        loop {
            let until = {
                let mut batches = self.batches.lock();
                match batches.get(&id).map(|batch| batch.touched + IDLE_TIMEOUT) {
                    Some(until) if until > Instant::now() => until,
                    _ => return drop(batches.remove(&id)),
                }
            };
            sleep_until(until).await;
        }
    }

    /// Adds a piece to a batch.
    pub fn put(&self, id: BatchId, number: u32, piece: &[u8]) -> Result<(), NotStaged> {
        let mut batches = self.batches.lock();
        let batch = batches.get_mut(&id).ok_or_else(lost)?;
        let place = batch.rows.bytes.chunks_mut(id.origin.piece_bytes()).nth(number as usize);
        let Some(place) = place.filter(|place| place.len() == piece.len()) else {
            return Err(NotStaged::invalid(format!("the batch has no piece {number} of {} bytes", piece.len())));
        };
        place.copy_from_slice(piece);
        (batch.has[number as usize], batch.touched) = (true, Instant::now());
        Ok(())
    }

    /// Removes a batch, and returns it if it is complete.
    pub fn take(&self, id: BatchId) -> Result<StagedRows, NotStaged> {
        let batch = self.batches.lock().remove(&id);
        batch.filter(|batch| batch.has.iter().all(|has| *has)).map(|batch| batch.rows).ok_or_else(lost)
    }
}

fn lost() -> NotStaged {
    NotStaged::NotNow("the node is missing some of the rows that were sent earlier".into())
}
