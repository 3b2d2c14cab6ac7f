//! Pins a device's checkpoint for a backup. The checkpoint can be read slowly while the device runs, and is validated
//! when the backup is read back.

use std::collections::VecDeque;
use std::sync::Arc;

use super::layout::{Manifest, Reader};
use super::{About, Checkpoints, Error, Mark, Piece, Replica, Sending, Taken, Type, replica_name};
use crate::blocks::hold;

/// The approximate number of bytes copied at a time.
const PIECE_BYTES: usize = 1 << 20;

/// The chain of a device's newest checkpoint, and the device's adoptions. This data is retained until the value is
/// dropped, regardless of changes to the device. A pin does not survive a restart of the process.
pub struct Pinned {
    mark: Option<Mark>,
    bytes: u64,
    sendings: VecDeque<Sending>,
    adoptions: VecDeque<(u64, Vec<u8>)>,
}

/// A portion of a [`Pinned`]. Items must be applied in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// Part of a checkpoint.
    Piece(Piece),
    /// Part of an adoption, which holds shards that have moved to the device.
    Adoption { number: u64, last: bool, bytes: Vec<u8> },
}

const PIECE: u8 = 0;
const ADOPTION: u8 = 1;

impl Item {
    pub fn to_bytes(&self) -> Vec<u8> {
        match self {
            Item::Piece(piece) => [&[PIECE][..], &piece.to_bytes()].concat(),
            Item::Adoption { number, last, bytes } => {
                [&[ADOPTION][..], &number.to_le_bytes(), &[u8::from(*last)], bytes].concat()
            }
        }
    }

    /// Decodes an item.
    ///
    /// # Errors
    /// If the bytes do not come from [`Item::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Item, Error> {
        let bad = || Error::Piece("do not belong to a backup".into());
        match bytes.split_first().ok_or_else(bad)? {
            (&PIECE, piece) => Piece::from_bytes(piece).map(Item::Piece),
            (&ADOPTION, rest) => {
                let mut from = Reader(rest);
                let mut head = || Some((from.u64()?, from.take(1)?[0] == 1));
                let (number, last) = head().ok_or_else(bad)?;
                Ok(Item::Adoption { number, last, bytes: from.0.to_vec() })
            }
            _ => Err(bad()),
        }
    }
}

impl Checkpoints {
    /// Makes the store readable even if its disk is full, which may take as long as copying it.
    ///
    /// # Errors
    /// If the disk fails, or is full and no other has room for a temporary copy.
    pub fn keep_readable(&self) -> Result<(), Error> {
        Ok(self.0.blocks.on_disk().map_or(Ok(()), |store| store.keep_readable())?)
    }

    /// Pins a device's newest checkpoint for a backup, whose format has no packed pieces.
    ///
    /// # Errors
    /// If the disk fails, or an adoption or that checkpoint is known to be damaged. An older checkpoint would lack commits.
    pub fn pin(&self, device: &str) -> Result<Pinned, Error> {
        let mut pinned = self.pin_after(device, None, 0)?;
        for sending in &mut pinned.sendings {
            sending.unpacks = true;
        }
        Ok(pinned)
    }

    /// Like `pin`, but pins, as it is stored, only the data missing from a replica whose newest checkpoint is `has`, and the adoptions
    /// after number `adopted`.
    ///
    /// # Errors
    /// As for `pin`.
    pub fn pin_after(&self, device: &str, has: Option<Mark>, adopted: u64) -> Result<Pinned, Error> {
        let chain = hold(&self.0.catalog).newest_chain(device)?;
        Ok(self.pin_chain(&chain, has, self.adoptions_after(device, adopted)?.into()))
    }

    /// Like `pin_after`, but passes over the checkpoints that are known to be damaged.
    ///
    /// # Errors
    /// If the disk fails, or an adoption is damaged.
    pub fn pin_intact_after(&self, device: &str, has: Option<Mark>, adopted: u64) -> Result<Pinned, Error> {
        Ok(self.pin_chain(&self.newest_intact_chain(device), has, self.adoptions_after(device, adopted)?.into()))
    }

    fn pin_chain(&self, chain: &[Arc<Manifest>], has: Option<Mark>, adoptions: VecDeque<(u64, Vec<u8>)>) -> Pinned {
        let sendings = self.sendings_after(chain, has);
        let carried: u64 = adoptions.iter().map(|(_, bytes)| bytes.len() as u64).sum();
        Pinned {
            mark: chain.first().map(|manifest| Mark::of(manifest)),
            bytes: sendings.iter().map(Sending::bytes).sum::<u64>() + carried,
            sendings: sendings.into(),
            adoptions,
        }
    }

    /// Returns the chain of a device's newest checkpoint that is not known to be damaged, or an empty chain if there is
    /// none.
    fn newest_intact_chain(&self, device: &str) -> Vec<Arc<Manifest>> {
        let catalog = hold(&self.0.catalog);
        catalog.checkpoints(device).rev().find_map(|(epoch, _)| catalog.chain(device, *epoch).ok()).unwrap_or_default()
    }

    /// Copies the checkpoints and adoptions named `name` from `store` into this store, as the replica of `device`.
    /// `store` may be this store. The previous replica is kept until the new one is complete. Calls `progress` with the
    /// number of bytes copied.
    ///
    /// # Errors
    /// If a disk fails, or the source is damaged.
    pub fn copy_from(
        &self,
        device: u16,
        store: &Checkpoints,
        name: &str,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), Error> {
        let copy = replica_name(device);
        let chain = store.newest_intact_chain(name);
        let mut replica = Replica::open(self, device)?;
        let (term, mut done) = (replica.term(), 0);
        let has = replica.hear(term)?;
        if chain.is_empty() && has.is_some() {
            self.forget_replica(device)?;
        } else if chain.first().map(|manifest| Mark::of(manifest)) != has {
            for mut sending in store.sendings(&chain, None, has) {
                while let Some(piece) = sending.next(PIECE_BYTES)? {
                    done += piece.parts.iter().map(|(_, bytes)| bytes.len() as u64).sum::<u64>();
                    progress(done);
                    if let Taken::Not { .. } = replica.take(term, piece)? {
                        return Err(Error::Piece("do not follow the replica's newest checkpoint".into()));
                    }
                }
            }
        }
        self.forget_adoptions(&copy, u64::MAX)?;
        for (number, bytes) in store.adoptions_after(name, 0)? {
            self.put_adoption(&copy, number, &bytes)?;
        }
        Ok(())
    }
}

impl Pinned {
    /// Returns the mark of the pinned checkpoint, or `None` if the device has no checkpoint.
    pub fn mark(&self) -> Option<Mark> {
        self.mark
    }

    /// Returns the total size.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the next item, of about `bytes` bytes, or `None` after the last.
    ///
    /// # Errors
    /// If the checkpoint is damaged, or the disk fails.
    pub fn next(&mut self, bytes: usize) -> Result<Option<Item>, Error> {
        while let Some(sending) = self.sendings.front_mut() {
            if let Some(piece) = sending.next(bytes)? {
                return Ok(Some(Item::Piece(piece)));
            }
            self.sendings.pop_front();
        }
        let Some((number, left)) = self.adoptions.front_mut() else { return Ok(None) };
        let rest = left.split_off(left.len().min(bytes));
        let item = Item::Adoption { number: *number, last: rest.is_empty(), bytes: std::mem::replace(left, rest) };
        if left.is_empty() {
            self.adoptions.pop_front();
        }
        Ok(Some(item))
    }
}

/// Checks that the items of a device are complete and in order.
#[derive(Default)]
pub struct Following {
    newest: Option<Mark>,
    /// The partly received checkpoint, the number of its next piece, and its bytes so far.
    open: Option<(Mark, u32, u64)>,
    about: Vec<u8>,
    adopting: bool,
    /// The actor types of all checkpoints.
    types: Vec<Type>,
}

impl Following {
    /// Accepts the next item.
    ///
    /// # Errors
    /// If the item is out of order.
    pub fn take(&mut self, item: &Item) -> Result<(), Error> {
        let other = || Error::Piece("are out of order, or some are missing".into());
        let piece = match item {
            Item::Adoption { last, .. } if self.open.is_none() => {
                self.adopting = !last;
                return Ok(());
            }
            Item::Piece(piece) if !self.adopting && !piece.is_packed => piece,
            _ => return Err(other()),
        };
        let follows = piece.after == self.newest && piece.base.is_none_or(|base| Some(base) == self.newest);
        let (mark, next, before) = self.open.take().unwrap_or((piece.mark, 0, 0));
        if !follows || (mark, next) != (piece.mark, piece.number) {
            return Err(other());
        }
        for (_, about) in piece.parts.iter().filter(|(part, _)| *part == super::ABOUT) {
            self.about.extend(about);
        }
        let bytes = before + piece.parts.iter().map(|(_, bytes)| bytes.len() as u64).sum::<u64>();
        if !piece.last {
            self.open = Some((mark, next + 1, bytes));
            return Ok(());
        }
        if bytes != piece.bytes {
            return Err(other());
        }
        let about = About::from_bytes(mark.at_us, piece.ring_pairs, &std::mem::take(&mut self.about));
        self.types.extend(about.ok_or_else(|| Error::Piece("contain no checkpoint metadata".into()))?.types);
        self.newest = Some(mark);
        Ok(())
    }

    /// Returns the mark of the newest checkpoint received, and the actor types of its whole chain.
    ///
    /// # Errors
    /// If the last checkpoint or adoption is incomplete.
    pub fn end(self) -> Result<(Option<Mark>, Vec<Type>), Error> {
        match self.open.is_none() && !self.adopting {
            true => Ok((self.newest, self.types)),
            false => Err(Error::Piece("end before the last piece".into())),
        }
    }
}
