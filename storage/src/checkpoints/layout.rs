//! The layout of checkpoints in [`Blocks`](crate::blocks::Blocks): keys, chunks and manifests. See
//! `docs/internals/storage.md` for the byte layouts.
//!
//! Every value starts with the crc32 of its key and of the rest of the value. A chunk's crc32 also covers the
//! checkpoint's name. A valid checksum therefore also shows that the value is in the right place.

use std::fmt;
use std::sync::Arc;

use ringhold_actor::id::TypeId;
use ringhold_actor::registry::ActorType;

use super::Damage;
use crate::blocks::VALUE_BYTES_MAX;
use crate::commit_log::Location;

/// The format of a store. Format 2 has added the commit log and compressed chunks, format 3 increments that lack the unchanged timers
/// and deferred asks, format 4 packed checkpoints, and format 5 packed states.
pub const FORMAT: u32 = 5;
const MANIFEST_FORMAT: u32 = 1;
/// The manifest of a packed checkpoint ends with the checkpoint's unpacked size.
const PACKED_MANIFEST_FORMAT: u32 = 2;

pub(super) const FORMAT_KEY: &[u8] = b"f";
pub(super) const CRC_BYTES: usize = 4;
/// The maximum payload of a chunk.
pub(super) const CHUNK_BYTES: usize = VALUE_BYTES_MAX - CRC_BYTES;
/// The most parts that a checkpoint may have, so that its manifest fits into a value.
pub const PARTS_MAX: usize = 2_000;
const MANIFEST_BYTES: usize = 36;
const PART_BYTES: usize = 16;
const _: () = assert!(CRC_BYTES + MANIFEST_BYTES + PARTS_MAX * PART_BYTES + size_of::<u64>() <= VALUE_BYTES_MAX);
/// More than any device holds, and so little that the sizes of a chain can be added.
const UNPACKED_BYTES_MAX: u64 = 1 << 44;
pub const DEVICE_NAME_BYTES_MAX: usize = 255;
/// Sets of chunks are numbered from 1, so no store reaches this number.
pub(super) const SET_MAX: u64 = u64::MAX / 2;

/// A part of a checkpoint. The records within a part keep their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Part {
    /// The records from one of the device's ring pairs.
    RingPair(u32),
    /// The records that the node added.
    Node,
}

/// The number of the part that holds an [`About`].
pub(crate) const ABOUT: u32 = 0;
/// In a packed checkpoint, the number of the part that holds the actors if there are too few for runs.
pub(super) const UNGROUPED: u32 = 1 << 31;
/// The runs of a packed checkpoint are numbered from here.
pub(super) const FIRST_RUN: u32 = UNGROUPED + 1;

impl Part {
    /// Returns the number under which the part is stored.
    pub(crate) fn number(self) -> u32 {
        match self {
            Part::Node => 1,
            Part::RingPair(ring_pair) => ring_pair.checked_add(2).expect("a device has no such number of ring pairs"),
        }
    }

    pub(crate) fn of(number: u32) -> Option<Part> {
        match number {
            ABOUT => None,
            1 => Some(Part::Node),
            number => Some(Part::RingPair(number - 2)),
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Part::RingPair(ring_pair) => write!(f, "lane {ring_pair}"),
            Part::Node => f.write_str("the node's part"),
        }
    }
}

/// Lists the contents of a checkpoint, in enough detail to locate every byte and to check that none is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    pub device: String,
    pub epoch: u64,
    /// The epoch on which this increment is based, or `None` for a full checkpoint.
    pub base: Option<u64>,
    /// Wall time of the cut, microseconds since the Unix epoch.
    pub at_us: u64,
    /// The number of ring pairs that the device had.
    pub ring_pairs: u32,
    /// A number that no other manifest has. In [`Place::Blocks`], the chunks are stored under it.
    pub(super) set: u64,
    pub(super) parts: Vec<PartInfo>,
    /// Set if the checkpoint is packed: the size of its records and metadata.
    pub(super) unpacked_bytes: Option<u64>,
    pub(super) place: Place,
}

/// Where a checkpoint is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Blocks,
    Log(Location),
    /// The content of a log record that has not been appended to the log.
    Memory(Arc<Vec<u8>>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PartInfo {
    pub number: u32,
    pub chunks: u32,
    /// The total size of the chunks.
    pub bytes: u64,
}

impl PartInfo {
    pub fn is_run(self) -> bool {
        self.number >= FIRST_RUN
    }

    /// Returns the part in which readers see these records, or `None` for the metadata. Packed actors appear in the first ring
    /// pair, which does not matter, because a restore routes each actor by its key.
    pub fn records(self) -> Option<Part> {
        if self.number >= UNGROUPED { Some(Part::RingPair(0)) } else { Part::of(self.number) }
    }
}

impl fmt::Display for PartInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match Part::of(self.number) {
            None => f.write_str("its metadata"),
            Some(_) if self.is_run() => write!(f, "run {} of its actors", self.number - FIRST_RUN),
            Some(_) if self.number == UNGROUPED => f.write_str("its actors"),
            Some(part) => part.fmt(f),
        }
    }
}

/// The metadata of a checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct About {
    /// Wall time of the cut, microseconds since the Unix epoch.
    pub at_us: u64,
    /// The number of ring pairs that the device has.
    pub ring_pairs: u32,
    /// The actor types that the device was built with.
    pub types: Vec<Type>,
    /// The node's own data, which is opaque here.
    pub node: Vec<u8>,
}

/// An actor type as it was when a checkpoint was made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Type {
    pub name: String,
    pub type_id: TypeId,
    pub layout_hash: u64,
    pub state_bytes: u32,
    /// The number of actors of this type in the checkpoint. The store fills it in.
    pub actors: u64,
    /// The number of messages to actors of this type in the checkpoint. The store fills it in.
    pub messages: u64,
}

impl From<&ActorType> for Type {
    fn from(actor: &ActorType) -> Type {
        Type {
            name: actor.schema.name.clone(),
            type_id: actor.type_id,
            layout_hash: actor.layout_hash,
            state_bytes: actor.state_bytes as u32,
            actors: 0,
            messages: 0,
        }
    }
}

impl Manifest {
    /// Returns the size of the checkpoint's records and metadata, in bytes, as readers see them.
    pub fn bytes(&self) -> u64 {
        self.unpacked_bytes.unwrap_or_else(|| self.packed_bytes())
    }

    /// Returns the total size of the checkpoint's chunks.
    pub fn packed_bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }

    pub(super) fn is_packed(&self) -> bool {
        self.unpacked_bytes.is_some()
    }

    /// Returns whether the checkpoint's actors are ordered by group.
    pub fn has_runs(&self) -> bool {
        self.parts.last().is_some_and(|part| part.is_run())
    }

    pub(super) fn damage(&self, what: String) -> Damage {
        Damage { device: self.device.clone(), epoch: self.epoch, what }
    }

    /// Returns whether a store can have written this list of parts.
    pub(super) fn has_valid_parts(&self) -> bool {
        // The removal of a checkpoint visits every chunk that its manifest lists.
        let is_chunked = |part: &PartInfo| u64::from(part.chunks) == part.bytes.div_ceil(CHUNK_BYTES as u64);
        let is_valid = |part: &PartInfo| is_chunked(part) && (self.is_packed() || part.number < UNGROUPED);
        self.parts.iter().all(is_valid) && self.unpacked_bytes.is_none_or(|bytes| bytes <= UNPACKED_BYTES_MAX)
    }

    pub fn chunks(&self) -> u64 {
        self.parts.iter().map(|part| part.chunks as u64).sum()
    }

    /// Returns the parts that hold records.
    pub fn parts(&self) -> impl Iterator<Item = (Part, u64)> + '_ {
        self.parts.iter().filter_map(|part| Some((part.records()?, part.bytes)))
    }

    /// Returns whether the checkpoint is stored in blocks, like a snapshot, rather than in the commit log.
    pub fn is_in_blocks(&self) -> bool {
        matches!(self.place, Place::Blocks)
    }

    pub(super) fn key(&self) -> Vec<u8> {
        manifest_key(&self.device, self.epoch)
    }

    pub(super) fn to_value(&self) -> Vec<u8> {
        let mut value = vec![0; CRC_BYTES];
        let format = if self.is_packed() { PACKED_MANIFEST_FORMAT } else { MANIFEST_FORMAT };
        value.extend(format.to_le_bytes());
        let base = self.base.unwrap_or(u64::MAX);
        [self.set, base, self.at_us].iter().for_each(|word| value.extend(word.to_le_bytes()));
        [self.ring_pairs, self.parts.len() as u32].iter().for_each(|word| value.extend(word.to_le_bytes()));
        for part in &self.parts {
            [part.number, part.chunks].iter().for_each(|word| value.extend(word.to_le_bytes()));
            value.extend(part.bytes.to_le_bytes());
        }
        value.extend(self.unpacked_bytes.into_iter().flat_map(u64::to_le_bytes));
        seal(&self.key(), &mut value);
        value
    }

    /// Returns whether a stored manifest is shorter than its own part count requires, as after a torn write.
    pub(super) fn is_truncated(value: &[u8]) -> bool {
        const HEAD_BYTES: usize = CRC_BYTES + MANIFEST_BYTES;
        let parts = value.get(HEAD_BYTES - size_of::<u32>()..).and_then(|rest| Reader(rest).u32());
        let Some(parts) = parts.map(|parts| parts as usize) else { return true };
        let is_packed = Reader(&value[CRC_BYTES..]).u32() == Some(PACKED_MANIFEST_FORMAT);
        let tail_bytes = if is_packed { size_of::<u64>() } else { 0 };
        parts <= PARTS_MAX && value.len() < HEAD_BYTES + parts * PART_BYTES + tail_bytes
    }

    pub(super) fn from_value(device: &str, epoch: u64, value: &[u8]) -> Result<Manifest, String> {
        let held = unseal(&manifest_key(device, epoch), value).map_err(|what| format!("its manifest {what}"))?;
        let mut from = Reader(held);
        let short = || "its manifest is cut short".to_string();
        let format = from.u32().ok_or_else(short)?;
        if ![MANIFEST_FORMAT, PACKED_MANIFEST_FORMAT].contains(&format) {
            return Err(format!(
                "its manifest has format {format}, and this build of Ringhold reads {PACKED_MANIFEST_FORMAT}"
            ));
        }
        let mut read = || {
            let (set, base, at_us) = (from.u64()?, from.u64()?, from.u64()?);
            let (ring_pairs, count) = (from.u32()?, from.u32()?);
            let part =
                |from: &mut Reader<'_>| Some(PartInfo { number: from.u32()?, chunks: from.u32()?, bytes: from.u64()? });
            let parts = (0..count).map(|_| part(&mut from)).collect::<Option<_>>()?;
            let unpacked_bytes = if format == PACKED_MANIFEST_FORMAT { Some(from.u64()?) } else { None };
            let base = (base != u64::MAX).then_some(base);
            let (device, place) = (device.into(), Place::Blocks);
            from.0.is_empty().then_some(Manifest {
                device,
                epoch,
                base,
                at_us,
                ring_pairs,
                set,
                parts,
                unpacked_bytes,
                place,
            })
        };
        let manifest = read().ok_or_else(short)?;
        if manifest.set > SET_MAX || !manifest.has_valid_parts() {
            return Err("its manifest lists chunks that cannot exist".into());
        }
        Ok(manifest)
    }
}

impl About {
    /// Encodes the fields that are not in the manifest.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.extend((self.types.len() as u32).to_le_bytes());
        for found in &self.types {
            bytes.extend(found.type_id.0.to_le_bytes());
            bytes.extend(found.state_bytes.to_le_bytes());
            [found.layout_hash, found.actors, found.messages].iter().for_each(|word| bytes.extend(word.to_le_bytes()));
            bytes.extend((found.name.len() as u32).to_le_bytes());
            bytes.extend(found.name.as_bytes());
        }
        bytes.extend(&self.node);
        bytes
    }

    pub(crate) fn from_bytes(at_us: u64, ring_pairs: u32, bytes: &[u8]) -> Option<About> {
        let mut from = Reader(bytes);
        let count = from.u32()?;
        let read = |from: &mut Reader<'_>| {
            let (type_id, state_bytes) = (TypeId(from.u32()?), from.u32()?);
            let (layout_hash, actors, messages) = (from.u64()?, from.u64()?, from.u64()?);
            let name_bytes = from.u32()? as usize;
            let name = String::from_utf8(from.take(name_bytes)?.to_vec()).ok()?;
            Some(Type { name, type_id, layout_hash, state_bytes, actors, messages })
        };
        let types = (0..count).map(|_| read(&mut from)).collect::<Option<_>>()?;
        Some(About { at_us, ring_pairs, types, node: from.0.to_vec() })
    }
}

pub(super) fn manifest_key(device: &str, epoch: u64) -> Vec<u8> {
    [b"m", device.as_bytes(), b"\0", &epoch.to_be_bytes()].concat()
}

/// Returns the device and the epoch in a manifest's key, or `None` for any other key.
pub(super) fn manifest_of(key: &[u8]) -> Option<(String, u64)> {
    let (name, epoch) = key.strip_prefix(b"m")?.split_last_chunk()?;
    let device = String::from_utf8(name.strip_suffix(b"\0")?.to_vec()).ok()?;
    Some((device, u64::from_be_bytes(*epoch)))
}

pub(super) fn chunk_key(set: u64, part: u32, number: u32) -> [u8; 17] {
    let mut key = [b'c'; 17];
    key[1..9].copy_from_slice(&set.to_be_bytes());
    key[9..13].copy_from_slice(&part.to_be_bytes());
    key[13..].copy_from_slice(&number.to_be_bytes());
    key
}

/// Returns the set in a chunk's key, or `None` for any other key.
pub(super) fn set_of(key: &[u8]) -> Option<u64> {
    let rest: &[u8; 16] = key.strip_prefix(b"c")?.try_into().ok()?;
    Some(u64::from_be_bytes(*rest.first_chunk().expect("sixteen bytes have eight")))
}

/// Returns the name that a chunk's checksum covers in addition to the chunk's bytes.
pub(super) fn chunk_name(device: &str, epoch: u64, key: &[u8; 17]) -> Vec<u8> {
    [manifest_key(device, epoch).as_slice(), key].concat()
}

/// Returns an empty chunk, to be filled and sealed.
pub(super) fn empty_chunk() -> Vec<u8> {
    let mut chunk = Vec::with_capacity(VALUE_BYTES_MAX);
    chunk.resize(CRC_BYTES, 0);
    chunk
}

/// Encodes a chunk as the value to store under `name`. If `compresses` is set, uses LZ4's block format when that saves
/// space.
pub(super) fn encode_chunk(name: &[u8], chunk: &[u8], compresses: bool) -> Vec<u8> {
    let compressed = compresses.then(|| lz4_flex::block::compress(chunk)).filter(|bytes| bytes.len() < chunk.len());
    let mut value = [&[0; CRC_BYTES][..], compressed.as_deref().unwrap_or(chunk)].concat();
    seal(name, &mut value);
    value
}

/// Verifies and decodes a stored chunk of `length` bytes. Returns the bytes, or a description of the damage.
pub(super) fn decode_chunk(name: &[u8], mut value: Vec<u8>, length: usize) -> Result<Vec<u8>, String> {
    let stored = unseal(name, &value)?;
    if stored.len() == length {
        value.drain(..CRC_BYTES);
        return Ok(value);
    }
    let chunk = lz4_flex::block::decompress(stored, length).ok().filter(|chunk| chunk.len() == length);
    chunk.ok_or_else(|| format!("does not have {length} bytes"))
}

/// Returns the value of the key [`FORMAT_KEY`].
pub(super) fn format_value(format: u32) -> Vec<u8> {
    let mut value = [[0; CRC_BYTES], format.to_le_bytes()].concat();
    seal(FORMAT_KEY, &mut value);
    value
}

/// Computes the checksum of `name` and `value`, and writes it into the value's first bytes.
pub(super) fn seal(name: &[u8], value: &mut [u8]) {
    let crc = checksum(name, &value[CRC_BYTES..]);
    value[..CRC_BYTES].copy_from_slice(&crc.to_le_bytes());
}

/// Verifies a value's checksum. Returns its contents, or a description of the damage.
pub(super) fn unseal<'a>(name: &[u8], value: &'a [u8]) -> Result<&'a [u8], String> {
    let (crc, held) = value.split_first_chunk().ok_or("is too short for its checksum")?;
    let (expected, found) = (u32::from_le_bytes(*crc), checksum(name, held));
    if expected == found { Ok(held) } else { Err(format!("has the checksum {found:08x} and not {expected:08x}")) }
}

fn checksum(name: &[u8], bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(name);
    hasher.update(bytes);
    hasher.finalize()
}

/// Reads little-endian numbers from the front of a slice.
pub(crate) struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    pub fn u32(&mut self) -> Option<u32> {
        self.take(4).map(|bytes| u32::from_le_bytes(bytes.try_into().expect("four bytes")))
    }

    pub fn u64(&mut self) -> Option<u64> {
        self.take(8).map(|bytes| u64::from_le_bytes(bytes.try_into().expect("eight bytes")))
    }
}
