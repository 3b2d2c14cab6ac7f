//! Replicas of a device's checkpoints on other nodes: the transfer format, and the storage on the receiving node.
//!
//! The store treats a replica like any other device, under a dedicated name ([`replica_name`]). A replica contains the
//! same records and metadata as the device's own node, but is compacted and pruned independently: two checkpoints with
//! the same [`Mark`] are the same checkpoint, even if their bases differ.
//!
//! A replica that is several increments behind receives them merged, which saves a round trip and a sync for each.
//!
//! A checkpoint is sent in [`Piece`]s. Each piece identifies its checkpoint and the checkpoint that the replica is
//! expected to have. A piece therefore has no effect if it is late, is duplicated, or reaches a replica that has
//! advanced. The replica writes its own draft, and commits it in the same way as the device did.
//!
//! A replica durably stores the newest *term* that it has seen for the device, and rejects a node that runs the device
//! in an older term. This fences the previous owner: once another node runs the device, the replica accepts no more
//! data from the previous one.

use std::sync::Arc;

use super::cursor::{Buffers, Cursor};
use super::draft::{LOGGED_BYTES_MAX, Placement};
use super::layout::{ABOUT, Place, Reader, UNGROUPED, empty_chunk, seal, unseal};
use super::packing::block;
use super::{About, Checkpoints, Draft, Error, Manifest, Part};
use crate::blocks::hold;

const PREFIX: &str = "replica/";
/// Increments are merged up to this size. The result is held in memory, and becomes one record in the replica's log.
const MERGED_BYTES_MAX: u64 = LOGGED_BYTES_MAX as u64 / 8;

/// Returns the name under which a device's replica is stored, given the device's number in the cluster.
pub fn replica_name(device: u16) -> String {
    format!("{PREFIX}{device}")
}

/// Returns the number of the device whose replica has this name, or `None` if the name belongs to a local device.
pub fn replica_of(name: &str) -> Option<u16> {
    name.strip_prefix(PREFIX)?.parse().ok()
}

/// Identifies a checkpoint of a device. The epoch alone is not unique: after an import, the same epoch can refer to a
/// different moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    pub epoch: u64,
    /// Wall time of the cut, microseconds since the Unix epoch.
    pub at_us: u64,
}

impl Mark {
    /// Represents the state of a device before its first checkpoint.
    pub const EMPTY: Mark = Mark { epoch: 0, at_us: 0 };

    pub(super) fn of(manifest: &Manifest) -> Mark {
        Mark { epoch: manifest.epoch, at_us: manifest.at_us }
    }
}

/// Part of a checkpoint that is being sent to a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    pub mark: Mark,
    /// The base of the increment, or `None` for a full checkpoint.
    pub base: Option<Mark>,
    /// The replica's newest checkpoint when this piece was sent.
    pub after: Option<Mark>,
    pub(super) ring_pairs: u32,
    /// The size of the whole checkpoint.
    pub(super) bytes: u64,
    /// The piece's sequence number, starting at 0.
    pub(super) number: u32,
    pub(super) last: bool,
    /// Whether the records are in whole blocks, as a packed checkpoint stores them.
    pub(super) is_packed: bool,
    /// The bytes of parts, with their part numbers, in order.
    pub(super) parts: Vec<(u32, Vec<u8>)>,
}

const PIECE_KEY: &[u8] = b"piece";
/// The flags of a piece.
const LAST: u32 = 1;
const PACKED: u32 = 2;

impl Piece {
    pub fn to_bytes(&self) -> Vec<u8> {
        let held: usize = self.parts.iter().map(|(_, bytes)| bytes.len() + 8).sum();
        let mut out = Vec::with_capacity(held + 80);
        out.resize(4, 0);
        let mark = |out: &mut Vec<u8>, mark: Option<Mark>| {
            let Mark { epoch, at_us } = mark.unwrap_or(NO_MARK);
            [epoch, at_us].iter().for_each(|word| out.extend(word.to_le_bytes()));
        };
        [Some(self.mark), self.base, self.after].into_iter().for_each(|found| mark(&mut out, found));
        out.extend(self.bytes.to_le_bytes());
        let flags = if self.last { LAST } else { 0 } | if self.is_packed { PACKED } else { 0 };
        [self.ring_pairs, self.number, flags].iter().for_each(|word| out.extend(word.to_le_bytes()));
        for (part, bytes) in &self.parts {
            [*part, bytes.len() as u32].iter().for_each(|word| out.extend(word.to_le_bytes()));
            out.extend(bytes);
        }
        seal(PIECE_KEY, &mut out);
        out
    }

    /// Decodes a piece.
    ///
    /// # Errors
    /// If the bytes do not come from [`Piece::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Piece, Error> {
        let bad = |what: &str| Error::Piece(what.into());
        let mut from = Reader(unseal(PIECE_KEY, bytes).map_err(Error::Piece)?);
        let mut read = || {
            let mut mark = || Some(Mark { epoch: from.u64()?, at_us: from.u64()? });
            let (own, base, after) = (mark()?, mark()?, mark()?);
            let (bytes, ring_pairs, number, flags) = (from.u64()?, from.u32()?, from.u32()?, from.u32()?);
            let some = |mark: Mark| (mark != NO_MARK).then_some(mark);
            let mut parts = Vec::new();
            while !from.0.is_empty() {
                let (part, length) = (from.u32()?, from.u32()? as usize);
                parts.push((part, from.take(length)?.to_vec()));
            }
            let (base, after) = (some(base), some(after));
            Some(Piece {
                mark: own,
                base,
                after,
                ring_pairs,
                bytes,
                number,
                last: flags & LAST != 0,
                is_packed: flags & PACKED != 0,
                parts,
            })
        };
        read().ok_or_else(|| bad("is cut short"))
    }

    /// Returns whether this piece completes the checkpoint.
    pub fn is_last(&self) -> bool {
        self.last
    }
}

/// The encoding of a missing mark.
const NO_MARK: Mark = Mark { epoch: u64::MAX, at_us: u64::MAX };

/// A checkpoint that is being sent.
pub struct Sending {
    store: Checkpoints,
    /// The checkpoint to send. Until the first piece is read, also the older increments that will be merged into it.
    manifests: Vec<Arc<Manifest>>,
    base: Option<Mark>,
    after: Option<Mark>,
    /// The parts that have not been sent completely, in reverse order. Filled for the first piece.
    unsent: Vec<Cursor>,
    /// Whether the blocks of a packed checkpoint are expanded to their records.
    pub(super) unpacks: bool,
    number: u32,
    ended: bool,
}

impl Sending {
    pub fn mark(&self) -> Mark {
        Mark::of(&self.manifests[0])
    }

    /// Returns the size in bytes. Merging may reduce it.
    pub(super) fn bytes(&self) -> u64 {
        self.manifests.iter().map(|manifest| manifest.bytes()).sum()
    }

    /// Returns whether [`Sending::next`] can run without disk I/O.
    pub fn is_in_memory(&self) -> bool {
        matches!(&self.manifests[..], [only] if matches!(only.place, Place::Memory(_)))
    }

    /// Merges several increments into one, in memory.
    fn merge(&mut self) -> Result<(), Error> {
        let [newest, .., oldest] = &self.manifests[..] else { return Ok(()) };
        let store = &self.store.0;
        let mut draft = Draft::new(store.clone(), Placement::Nowhere, &newest.device, newest.epoch, oldest.base);
        draft.append_chain(&self.manifests, &mut |_| ())?;
        self.manifests = vec![draft.finish(store.about(newest)?)?.manifest()];
        Ok(())
    }

    /// Returns the next piece, with about `bytes` bytes of records, or `None` after the last.
    ///
    /// # Errors
    /// If the checkpoint is damaged, or the disk fails.
    pub fn next(&mut self, bytes: usize) -> Result<Option<Piece>, Error> {
        if self.ended {
            return Ok(None);
        }
        self.merge()?;
        let manifest = &self.manifests[0];
        if self.number == 0 {
            self.unsent = manifest.parts.iter().rev().copied().map(Cursor::new).collect();
            // The actors go first, because a cut must end the part in which they arrive.
            self.unsent.sort_by_key(|cursor| cursor.part().number >= UNGROUPED);
        }
        let is_packed = manifest.is_packed() && !self.unpacks;
        let mut parts: Vec<(u32, Vec<u8>)> = Vec::new();
        let mut buffers = Buffers::default();
        let mut held = 0;
        while let Some(cursor) = self.unsent.last_mut().filter(|_| held < bytes) {
            if cursor.is_at_end() {
                self.unsent.pop();
                continue;
            }
            let number = cursor.part().records().map_or(ABOUT, Part::number);
            if parts.last().is_none_or(|(last, _)| *last != number) {
                parts.push((number, Vec::new()));
            }
            let (_, out) = parts.last_mut().expect("a part has just been added");
            if is_packed && number != ABOUT {
                held += cursor.read_block(&self.store.0, manifest, out)?;
            } else {
                cursor.read(&self.store.0, manifest, &mut buffers)?;
                held += buffers.records.len();
                out.extend_from_slice(&buffers.records);
            }
        }
        self.ended = self.unsent.is_empty();
        self.number += 1;
        Ok(Some(Piece {
            mark: self.mark(),
            base: self.base,
            after: self.after,
            ring_pairs: manifest.ring_pairs,
            bytes: manifest.bytes(),
            number: self.number - 1,
            last: self.ended,
            is_packed,
            parts,
        }))
    }
}

impl Checkpoints {
    /// Returns the mark of a device's newest checkpoint, without reading or verifying its data.
    pub fn newest(&self, device: &str) -> Option<Mark> {
        hold(&self.0.catalog).newest_manifest(device).map(Mark::of)
    }

    /// Returns the checkpoint that is written but not yet durable, if there is one, or else the newest.
    pub fn newest_written(&self, device: &str) -> Option<Mark> {
        let pending = hold(&self.0.catalog).pending(device).map(|manifest| Mark::of(manifest));
        pending.or_else(|| self.newest(device))
    }

    /// Returns the checkpoints that a replica needs to reach the device's [newest written](Checkpoints::newest_written)
    /// checkpoint, in sending order. `has` is the replica's newest checkpoint. If `has` is not in the chain, the
    /// replica needs the whole chain.
    ///
    /// # Errors
    /// If the device has no checkpoint, or its newest is damaged.
    pub fn lacks(&self, device: &str, has: Option<Mark>) -> Result<Vec<Sending>, Error> {
        let chain = {
            let catalog = hold(&self.0.catalog);
            let pending = catalog.pending(device);
            let below = match pending {
                Some(pending) => pending.base,
                None => Some(catalog.newest(device).ok_or_else(|| Error::Unknown { device: device.into(), epoch: 0 })?),
            };
            let mut chain: Vec<Arc<Manifest>> = pending.cloned().into_iter().collect();
            if let Some(epoch) = below {
                chain.extend(catalog.chain_until(device, epoch, has)?);
            }
            chain
        };
        Ok(self.sendings_after(&chain, has))
    }

    /// Returns the checkpoints of `chain` that follow `has`, in sending order. Returns all of them if `has` is not in
    /// the chain.
    pub(super) fn sendings_after(&self, chain: &[Arc<Manifest>], has: Option<Mark>) -> Vec<Sending> {
        let known = chain.iter().position(|manifest| Some(Mark::of(manifest)) == has);
        let base = has.filter(|_| known.is_some());
        self.sendings(&chain[..known.unwrap_or(chain.len())], base, has)
    }

    /// Returns the checkpoints of `chain`, which is newest first, in sending order. The replica already stores `base`
    /// and `after`.
    pub(super) fn sendings(
        &self,
        chain: &[Arc<Manifest>],
        mut base: Option<Mark>,
        mut after: Option<Mark>,
    ) -> Vec<Sending> {
        let (mut sendings, mut rest) = (Vec::new(), chain);
        while let Some(oldest) = rest.last() {
            let mut bytes = 0;
            let fitting = rest.iter().rev().take_while(|manifest| {
                bytes += manifest.bytes();
                manifest.base.is_some() && bytes <= MERGED_BYTES_MAX
            });
            let (newer, manifests) = rest.split_at(rest.len() - fitting.count().max(1));
            let (mark, base_of) = (Mark::of(&manifests[0]), base.filter(|_| oldest.base.is_some()));
            let (store, manifests) = (self.clone(), manifests.to_vec());
            sendings.push(Sending {
                store,
                manifests,
                base: base_of,
                after,
                unsent: Vec::new(),
                unpacks: false,
                number: 0,
                ended: false,
            });
            rest = newer;
            (base, after) = (Some(mark), Some(mark));
        }
        sendings
    }

    /// Returns the numbers of the devices that have replicas in this store.
    pub fn replicas(&self) -> Vec<u16> {
        hold(&self.0.catalog).devices().filter_map(|name| replica_of(name)).collect()
    }

    /// Removes a replica, including its term and its adoptions.
    pub fn forget_replica(&self, device: u16) -> Result<(), Error> {
        let name = replica_name(device);
        let store = &*self.0;
        store.remove_after(&name, None)?;
        store.blocks.remove(&term_key(&name))?;
        self.forget_adoptions(&name, u64::MAX)?;
        store.blocks.sync()?;
        store.sweep(u64::MAX)
    }

    /// Returns the newest term that the replica with this name has seen. Returns 0 if the replica has seen no term or
    /// has never existed.
    ///
    /// # Errors
    /// If the disk fails, or the stored term is damaged.
    pub fn copy_term(&self, name: &str) -> Result<u64, Error> {
        let key = term_key(name);
        let Some(value) = self.0.blocks.get(&key)? else { return Ok(0) };
        let held = unseal(&key, &value).map_err(|what| Error::Term { name: name.into(), what })?;
        Reader(held).u64().ok_or_else(|| Error::Term { name: name.into(), what: "is cut short".into() })
    }

    /// Raises a replica's stored term to at least `term`, and returns the stored term. Replaces a damaged record.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn raise_term(&self, name: &str, term: u64) -> Result<u64, Error> {
        match self.copy_term(name) {
            Ok(heard) if heard >= term => Ok(heard),
            Ok(_) | Err(Error::Term { .. }) => self.set_term(name, term).map(|()| term),
            Err(error) => Err(error),
        }
    }

    pub(super) fn set_term(&self, name: &str, term: u64) -> Result<(), Error> {
        let (key, mut value) = (term_key(name), empty_chunk());
        value.extend(term.to_le_bytes());
        seal(&key, &mut value);
        let reopened = self.0.blocks.reopened();
        self.0.blocks.put(&key, &value)?;
        self.0.blocks.sync()?;
        self.0.check_open(reopened)
    }
}

fn term_key(name: &str) -> Vec<u8> {
    [b"t", name.as_bytes()].concat()
}

/// A node's replica of the checkpoints of another node's device.
pub struct Replica {
    store: Checkpoints,
    name: String,
    term: u64,
    newest: Option<Mark>,
    arriving: Option<Arriving>,
}

/// A partly received checkpoint.
struct Arriving {
    mark: Mark,
    after: Option<Mark>,
    draft: Draft,
    about: Vec<u8>,
    /// The number of the next piece.
    next: u32,
    bytes: u64,
}

impl Arriving {
    /// Adds the contents of a piece. Blocks are unpacked, so that the draft checks their records and stores them in this
    /// node's format.
    fn append(&mut self, piece: &Piece) -> Result<(), Error> {
        let mut records = Vec::new();
        for (number, bytes) in &piece.parts {
            match Part::of(*number) {
                Some(part) if piece.is_packed => {
                    let mut blocks = &bytes[..];
                    while !blocks.is_empty() {
                        blocks = block::unpack(blocks, &mut records)
                            .map_err(|_| Error::Piece("contain an invalid block".into()))?;
                        self.bytes += records.len() as u64;
                        self.draft.append(part, &records)?;
                    }
                    continue;
                }
                Some(part) => self.draft.append(part, bytes)?,
                None => self.about.extend(bytes),
            }
            self.bytes += bytes.len() as u64;
        }
        Ok(())
    }
}

/// The outcome of receiving a piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taken {
    /// The piece was accepted, and more pieces are expected.
    Some,
    /// The checkpoint is complete and durable.
    Whole,
    /// The piece is out of order. `newest` is the replica's newest checkpoint; the sender must resend everything after
    /// it.
    Not { newest: Option<Mark> },
}

impl Replica {
    /// Opens the replica of the device with this number. Reads and verifies every byte of its newest checkpoint.
    pub fn open(store: &Checkpoints, device: u16) -> Result<Replica, Error> {
        Replica::named(store, replica_name(device))
    }

    /// Like [`Replica::open`], for the checkpoints under any name. A local device stores no term, so pass 0.
    pub fn named(store: &Checkpoints, name: String) -> Result<Replica, Error> {
        // If the record is damaged, the agreed state still fences nodes of older terms until the next request rewrites
        // it.
        let term = store.raise_term(&name, 0)?;
        let found = store.latest(&name)?;
        // Never build on a damaged chain. The next checkpoint is sent in full, and replaces all others.
        let newest = found.checkpoint.filter(|_| found.passed_over.is_empty()).map(|manifest| Mark::of(&manifest));
        Ok(Replica { store: store.clone(), name, term, newest, arriving: None })
    }

    /// Returns the newest term that the replica has seen for the device.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Records that a node runs the device in this term, and returns the replica's newest checkpoint. Older terms are
    /// rejected from then on.
    ///
    /// # Errors
    /// If the replica has seen a newer term, or the disk fails.
    pub fn hear(&mut self, term: u64) -> Result<Option<Mark>, Error> {
        if term < self.term {
            return Err(Error::OlderTerm { name: self.name.clone(), term, heard: self.term });
        }
        if term > self.term {
            self.store.set_term(&self.name, term)?;
            (self.term, self.arriving) = (term, None);
        }
        Ok(self.newest)
    }

    /// Accepts a piece from the node that runs the device in this term.
    ///
    /// # Errors
    /// If the replica has seen a newer term, the piece is invalid, or the disk fails. The partly received checkpoint is
    /// discarded.
    pub fn take(&mut self, term: u64, piece: Piece) -> Result<Taken, Error> {
        self.hear(term)?;
        let not = Taken::Not { newest: self.newest };
        if piece.after != self.newest || piece.base.is_some_and(|base| Some(base) != self.newest) {
            return Ok(not);
        }
        let mut arriving = match self.arriving.take() {
            _ if piece.number == 0 => match self.begin(&piece)? {
                Some(arriving) => arriving,
                None => return Ok(Taken::Not { newest: self.newest }),
            },
            Some(arriving)
                if (arriving.mark, arriving.after, arriving.next) == (piece.mark, piece.after, piece.number) =>
            {
                arriving
            }
            other => {
                self.arriving = other;
                return Ok(not);
            }
        };
        arriving.append(&piece)?;
        arriving.next += 1;
        if !piece.last {
            self.arriving = Some(arriving);
            return Ok(Taken::Some);
        }
        if arriving.bytes != piece.bytes {
            return Err(Error::Piece(format!("total {} bytes instead of {}", arriving.bytes, piece.bytes)));
        }
        let about = About::from_bytes(piece.mark.at_us, piece.ring_pairs, &arriving.about);
        arriving.draft.commit(about.ok_or_else(|| Error::Piece("contain no checkpoint metadata".into()))?)?;
        self.newest = Some(piece.mark);
        Ok(Taken::Whole)
    }

    /// Begins to receive a checkpoint. Returns `None` if its base is no longer usable.
    fn begin(&mut self, piece: &Piece) -> Result<Option<Arriving>, Error> {
        let Piece { mark, base, after, .. } = *piece;
        let newest = hold(&self.store.0.catalog).newest(&self.name);
        let begun = match base {
            None if newest.is_some_and(|newest| newest >= mark.epoch) => {
                self.store.begin_instead(&self.name, mark.epoch)
            }
            _ => self.store.begin(&self.name, mark.epoch, base.map(|base| base.epoch)),
        };
        match begun {
            Ok(draft) => Ok(Some(Arriving { mark, after, draft, about: Vec::new(), next: 0, bytes: 0 })),
            // The replica has since been found to be damaged.
            Err(Error::Base { .. } | Error::Stale { .. }) => {
                self.newest = None;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}
