//! Stores incremental checkpoints in the [commit log](crate::commit_log), one record each.
//!
//! A record contains either a checkpoint (its manifest, then its chunks) or a list of epochs to forget.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::layout::{CHUNK_BYTES, CRC_BYTES, PartInfo, Place, Reader, chunk_key, chunk_name, manifest_key, seal};
use super::{Error, Manifest, Store};
use crate::blocks::{self, hold};
use crate::commit_log::{CommitLog, Replayed};

const CHECKPOINT: u32 = 1;
const FORGET: u32 = 2;
/// Like [`CHECKPOINT`], with the unpacked size after the list of parts.
const PACKED_CHECKPOINT: u32 = 3;
/// The kind, the epoch, the time, the epoch and the time of the base, and the numbers of ring pairs and of parts.
const HEAD_BYTES: u64 = 44;
const PART_BYTES: u64 = 12;

/// The checkpoints in one log, by epoch, each with the time of its base. A lost checkpoint is `None`.
pub(super) type Logged = BTreeMap<u64, Option<(Manifest, u64)>>;

/// Returns the name that a chunk's checksum covers in addition to the chunk's bytes.
pub(super) fn logged_chunk_name(manifest: &Manifest, part: u32, number: u32) -> Vec<u8> {
    chunk_name(&manifest.device, manifest.epoch, &chunk_key(manifest.at_us, part, number))
}

/// Returns where a chunk begins in the content of its record.
pub(super) fn chunk_offset(manifest: &Manifest, part: u32, number: u32) -> u64 {
    let stored_bytes = |info: &PartInfo| info.bytes + u64::from(info.chunks) * CRC_BYTES as u64;
    let before: u64 = manifest.parts.iter().take_while(|info| info.number != part).map(stored_bytes).sum();
    let head = HEAD_BYTES + PART_BYTES * manifest.parts.len() as u64;
    let size = if manifest.is_packed() { size_of::<u64>() as u64 } else { 0 };
    head + size + before + u64::from(number) * (CRC_BYTES + CHUNK_BYTES) as u64
}

/// Returns the content of the record for a checkpoint. `parts` are the bytes of the manifest's parts.
pub(super) fn encode(manifest: &Manifest, base_at_us: u64, parts: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
    let mut out = Vec::with_capacity(chunk_offset(manifest, u32::MAX, 0) as usize);
    let kind = if manifest.is_packed() { PACKED_CHECKPOINT } else { CHECKPOINT };
    out.extend(kind.to_le_bytes());
    let base = manifest.base.expect("only increments are logged");
    [manifest.epoch, manifest.at_us, base, base_at_us].iter().for_each(|word| out.extend(word.to_le_bytes()));
    [manifest.ring_pairs, manifest.parts.len() as u32].iter().for_each(|word| out.extend(word.to_le_bytes()));
    for part in &manifest.parts {
        out.extend(part.number.to_le_bytes());
        out.extend(part.bytes.to_le_bytes());
    }
    out.extend(manifest.unpacked_bytes.into_iter().flat_map(u64::to_le_bytes));
    for (part, bytes) in manifest.parts.iter().zip(parts) {
        for (number, chunk) in (0..).zip(bytes.chunks(CHUNK_BYTES)) {
            let at = out.len();
            out.extend([0; CRC_BYTES]);
            out.extend_from_slice(chunk);
            seal(&logged_chunk_name(manifest, part.number, number), &mut out[at..]);
        }
    }
    out
}

/// Applies a record to the checkpoints that were found before it.
pub(super) fn replay(logged: &mut Logged, device: &str, replayed: Replayed<'_>) {
    let (epoch, found) = match replayed {
        Replayed::Lost(epoch) => (epoch, None),
        Replayed::Newest(epoch) => (epoch, logged.remove(&epoch).flatten()),
        Replayed::Record(content, location) => {
            let mut from = Reader(content);
            let kind = from.u32();
            if kind == Some(FORGET) {
                while let (Some(first), Some(last)) = (from.u64(), from.u64()) {
                    let mut rest = logged.split_off(&first);
                    rest.retain(|epoch, _| *epoch > last);
                    logged.append(&mut rest);
                }
                return;
            }
            let Some(epoch) = from.u64() else { return };
            let found = kind.and_then(|kind| decode(kind, device, epoch, from, Place::Log(location)));
            let found = found.filter(|(manifest, _)| chunk_offset(manifest, u32::MAX, 0) == content.len() as u64);
            (epoch, found)
        }
    };
    // Epochs only increase, so earlier records with this epoch or a higher one belong to failed commits.
    while logged.last_key_value().is_some_and(|(last, _)| *last >= epoch) {
        logged.pop_last();
    }
    logged.insert(epoch, found);
}

fn decode(kind: u32, device: &str, epoch: u64, mut from: Reader<'_>, place: Place) -> Option<(Manifest, u64)> {
    let (at_us, base, base_at_us) = (from.u64()?, from.u64()?, from.u64()?);
    let (ring_pairs, count) = (from.u32()?, from.u32()?);
    let mut part = || {
        let (number, bytes) = (from.u32()?, u32::try_from(from.u64()?).ok()?);
        Some(PartInfo { number, chunks: bytes.div_ceil(CHUNK_BYTES as u32), bytes: bytes.into() })
    };
    let parts = (0..count).map(|_| part()).collect::<Option<_>>()?;
    let unpacked_bytes = match kind {
        CHECKPOINT => None,
        PACKED_CHECKPOINT => Some(from.u64()?),
        _ => return None,
    };
    let device = device.into();
    let manifest =
        Manifest { device, epoch, base: Some(base), at_us, ring_pairs, set: 0, parts, unpacked_bytes, place };
    (base < epoch && manifest.has_valid_parts()).then_some((manifest, base_at_us))
}

impl Store {
    /// Returns the log of a device or replica.
    pub(super) fn log(&self, device: &str) -> Arc<CommitLog> {
        let mut logs = hold(&self.logs);
        if let Some(log) = logs.get(device) {
            return log.clone();
        }
        let log = Arc::new(CommitLog::new(self.log_files.clone(), device));
        logs.insert(device.into(), log.clone());
        log
    }

    /// Commits a checkpoint whose record is in memory. Does not need any lock that a snapshot holds while waiting for
    /// the disk.
    pub(super) fn append(&self, pending: &Arc<Manifest>, content: &[u8]) -> Result<Arc<Manifest>, Error> {
        self.remove_failed_manifests(&pending.device)?;
        let log = self.log(&pending.device);
        let mut writer = log.writer();
        hold(&self.catalog).admit(&pending.device, pending.epoch, pending.base)?;
        let place = Place::Log(writer.append(pending.epoch, content)?);
        let manifest = Arc::new(Manifest { place, ..Manifest::clone(pending) });
        let mut catalog = hold(&self.catalog);
        catalog.commit(&manifest, BTreeMap::new());
        catalog.clear_pending(pending);
        Ok(manifest)
    }

    /// Durably cancels the logged checkpoints with these epochs. The catalog may still list them.
    pub(super) fn forget_logged(&self, device: &str, epochs: &[RangeInclusive<u64>]) -> Result<(), Error> {
        let log = self.log(device);
        let mut writer = log.writer();
        if writer.is_empty() || epochs.is_empty() {
            return Ok(());
        }
        let stays = |epoch: &u64| !epochs.iter().any(|range| range.contains(epoch));
        let newest = (hold(&self.catalog).checkpoints(device).rev())
            .find_map(|(epoch, stored)| stays(epoch).then(|| (*epoch, stored.manifest.clone())));
        let newest = newest.filter(|(epoch, manifest)| match manifest {
            Some(manifest) => !manifest.is_in_blocks(),
            None => matches!(self.blocks.get(&manifest_key(device, *epoch)), Ok(None)),
        });
        let newest = newest.map(|(epoch, _)| epoch);
        let words = epochs.iter().flat_map(|epochs| [*epochs.start(), *epochs.end()]);
        let content: Vec<u8> = FORGET.to_le_bytes().into_iter().chain(words.flat_map(u64::to_le_bytes)).collect();
        match writer.cancel(newest, &content) {
            // The log continues in a new file.
            Err(blocks::Error::Gone(_)) => Ok(writer.cancel(newest, &content)?),
            cancelled => Ok(cancelled?),
        }
    }

    /// Removes the manifests that failed commits of a device may have left. After a restart they would hide newer log
    /// records.
    fn remove_failed_manifests(&self, device: &str) -> Result<(), Error> {
        if hold(&self.catalog).failed_manifests(device).is_empty() {
            return Ok(());
        }
        let _manifests = hold(&self.manifests);
        let (epochs, reopened) = (hold(&self.catalog).failed_manifests(device), self.blocks.reopened());
        epochs.iter().try_for_each(|epoch| self.blocks.remove(&manifest_key(device, *epoch)))?;
        self.blocks.sync()?;
        self.check_open(reopened)?;
        epochs.iter().for_each(|epoch| hold(&self.catalog).set_failed(device, *epoch, false));
        Ok(())
    }

    pub(super) fn remove_obsolete_log_files(&self) -> Result<(), Error> {
        let logs: Vec<Arc<CommitLog>> = hold(&self.logs).values().cloned().collect();
        for log in logs {
            // Read this first: a record is in the catalog before the next one begins another file.
            let newest = log.newest_file();
            let oldest = hold(&self.catalog).checkpoints(log.name()).find_map(|(_, stored)| {
                let Place::Log(location) = &stored.manifest.as_ref()?.place else { return None };
                Some(location.file_number())
            });
            log.remove_obsolete_files(oldest.map_or(newest, |oldest| oldest.min(newest)))?;
        }
        Ok(())
    }
}
