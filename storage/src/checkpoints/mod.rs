//! The checkpoint store: writes, commits, compacts, verifies and looks up the checkpoints of devices.
//!
//! A checkpoint consists of a *manifest* and *chunks* (`layout.rs`), and is written as a [`Draft`]. An increment is
//! committed as one record in the commit log, with one sync (`logged.rs`). A full checkpoint, the *snapshot*, is stored
//! in [`Blocks`], as is an increment that is too large to be held in memory: the chunks are synced first, and then the
//! manifest is written and synced. So if a manifest exists, all its chunks exist too. Chunks without a manifest belong
//! to an unfinished draft, and are removed when the store is opened.
//!
//! All but the smallest checkpoints are *packed* (`packing/`). Readers see the records as they were appended, except for
//! the order and the part of actors.
//!
//! An incremental checkpoint has a *base*, which may have a base too. Together they form a *chain*, which ends in a
//! full checkpoint. A checkpoint is *whole* if every byte of its chain exists and matches its checksum.
//! [`Checkpoints::compact`] turns a chain into one full checkpoint of the same epoch, while commits continue.
//!
//! The store keeps the configured number of restore points: the newest checkpoint with its chain, and older checkpoints
//! whose chains share no data with that chain or with each other. Everything else is removed, manifests first. If a
//! power failure interrupts the removal, the next start completes it.

mod aside;
mod catalog;
pub mod clients;
mod compact;
mod cursor;
mod draft;
mod error;
mod forget;
mod history;
mod layout;
mod logged;
mod merge;
mod mismatch;
mod moves;
mod open;
mod packing;
pub mod pending;
mod pinned;
mod read;
mod replica;
mod scan;
mod schemas;
pub(crate) mod scrub;
mod suspect;
mod tag;
mod verify;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use ringhold_actor::id::{SHARDS, shard_of};
use ringhold_kernels::checkpoint::Record;

use crate::blocks::{Blocks, hold, keys};
use crate::commit_log::{CommitLog, LogFiles};
use catalog::Catalog;
pub use compact::Compacted;
use cursor::Cursor;
pub use draft::{Draft, Written};
pub use error::{Damage, Error};
pub use history::{Changes, History, Layout, Past};
pub(crate) use layout::{ABOUT, Reader};
pub use layout::{About, DEVICE_NAME_BYTES_MAX, FORMAT, Manifest, PARTS_MAX, Part, Type};
use merge::Wanted;
pub use mismatch::{Mismatch, mismatches};
pub use pinned::{Following, Item, Pinned};
pub use replica::{Mark, Piece, Replica, Sending, Taken, replica_name, replica_of};
pub use scan::{Chain, Scan, Seen};
pub use verify::{Found, Looked};

/// The configuration of a checkpoint store.
#[derive(Clone, Debug)]
pub struct Options {
    /// The number of independent restore points to keep for each device; at least 1.
    pub kept: usize,
}

impl Default for Options {
    fn default() -> Options {
        Options { kept: 2 }
    }
}

/// A handle to the checkpoints of a node's devices. Cloning is cheap. Every call may block on disk I/O.
#[derive(Clone)]
pub struct Checkpoints(Arc<Store>);

/// Locks are taken in this order: `manifests`, the writer of a log, `catalog`.
struct Store {
    blocks: Arc<dyn Blocks>,
    log_files: Arc<dyn LogFiles>,
    logs: Mutex<BTreeMap<String, Arc<CommitLog>>>,
    /// The format number on the disk.
    format: u32,
    options: Options,
    /// Held while manifests are written to `blocks`, or removed.
    manifests: Mutex<()>,
    catalog: Mutex<Catalog>,
    listener: Mutex<Option<suspect::Listener>>,
}

impl Checkpoints {
    /// Begins a checkpoint: a full one, or an increment with the changes since `base`.
    pub fn begin(&self, device: &str, epoch: u64, base: Option<u64>) -> Result<Draft, Error> {
        check_name(device)?;
        hold(&self.0.catalog).admit(device, epoch, base)?;
        Ok(Draft::new(self.0.clone(), draft::Placement::Newest, device, epoch, base))
    }

    /// Begins a full checkpoint like [`Checkpoints::begin`]. On commit, it replaces all other checkpoints of the
    /// device, regardless of their epochs.
    pub fn begin_instead(&self, device: &str, epoch: u64) -> Result<Draft, Error> {
        check_name(device)?;
        Ok(Draft::new(self.0.clone(), draft::Placement::Alone, device, epoch, None))
    }

    /// Returns the names of the devices that have checkpoints. Replicas of other nodes' devices are not included.
    pub fn devices(&self) -> Vec<String> {
        let own = |name: &&String| replica_of(name).is_none();
        hold(&self.0.catalog).devices().filter(own).cloned().collect()
    }

    /// Returns the readable manifests, ordered by device and epoch.
    pub fn manifests(&self) -> Vec<Arc<Manifest>> {
        let catalog = hold(&self.0.catalog);
        let entries = catalog.devices().flat_map(|device| catalog.checkpoints(device));
        entries.filter_map(|(_, entry)| entry.manifest.clone()).collect()
    }

    /// Returns a checkpoint's metadata.
    pub fn about(&self, manifest: &Manifest) -> Result<About, Error> {
        self.0.about(manifest)
    }

    /// Returns the manifest of a checkpoint that is not known to be damaged.
    pub fn manifest(&self, device: &str, epoch: u64) -> Result<Arc<Manifest>, Error> {
        hold(&self.0.catalog).manifest(device, epoch).cloned()
    }

    /// Returns the manifests of a checkpoint's chain, newest first, starting with its own.
    pub fn chain(&self, device: &str, epoch: u64) -> Result<Vec<Arc<Manifest>>, Error> {
        hold(&self.0.catalog).chain(device, epoch)
    }

    /// Visits a checkpoint's contents: first each actor once, in its newest state, and then every other record of the
    /// checkpoint itself, part by part, in the order in which they were appended. The records of [`clients`] come first
    /// in their part.
    ///
    /// The visit keeps the ids of the actors in the chain's small increments in memory: about 30 bytes for each.
    pub fn visit<E: From<Error>>(
        &self,
        device: &str,
        epoch: u64,
        mut each: impl FnMut(Part, Record<'_>, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.0.visit(&self.chain(device, epoch)?, Wanted::All, &mut |_| (), &mut |part, record, bytes| {
            each(part, *record, bytes)
        })
    }

    /// Like [`Checkpoints::visit`], but leaves out the actors, most of which it need not read. Shard records are included.
    /// Returns the shards in which any checkpoint of the chain has an actor, even a removed one.
    pub fn visit_without_actors<E: From<Error>>(
        &self,
        device: &str,
        epoch: u64,
        mut each: impl FnMut(Part, Record<'_>, &[u8]) -> Result<(), E>,
    ) -> Result<Vec<usize>, E> {
        let chain = self.chain(device, epoch)?;
        let mut has_actors = [false; SHARDS];
        self.0.visit(&chain, Wanted::Ungrouped, &mut |_| (), &mut |part, record, bytes| match record {
            Record::Actor { id, .. } if !record.is_dispatcher_state() => {
                has_actors[shard_of(id.key)] = true;
                Ok(())
            }
            _ => each(part, *record, bytes),
        })?;
        for manifest in &chain {
            if let Some(last_run) = manifest.parts.last().filter(|part| part.is_run()) {
                for shard in Cursor::new(*last_run).read_index(&self.0, manifest)?.shards() {
                    has_actors[shard] = true;
                }
            }
        }
        Ok((0..SHARDS).filter(|shard| has_actors[*shard]).collect())
    }

    /// Returns how many syncs the disk has lost: see [`Blocks::lost_syncs`].
    pub fn lost_syncs(&self) -> u64 {
        self.0.blocks.lost_syncs()
    }

    pub fn bytes_on_disk(&self) -> u64 {
        self.0.blocks.bytes_on_disk()
    }
}

fn check_name(device: &str) -> Result<(), Error> {
    let fits = (1..=DEVICE_NAME_BYTES_MAX).contains(&device.len()) && !device.contains('\0');
    if fits { Ok(()) } else { Err(Error::Device(device.into())) }
}
