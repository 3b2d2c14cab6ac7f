//! The contents of a device's file in a backup. [`ringhold_backup`] defines its frames.
//!
//! A device's frames are [`Item`]s. The chain of its newest checkpoint comes first, oldest first, with each checkpoint
//! in the form in which it is sent to a replica. The device's adoptions follow. Unlike an [`archive`](crate::archive),
//! which requires a stopped node, a backup can be taken while the device runs, and includes adoptions.

use std::io::{self, Read};

pub use ringhold_backup::{AGREED, FORMAT, Sum, Writer, crc32};

use crate::checkpoints::{self, Checkpoints, Following, Item, Mark, Replica, Taken, Type, replica_name};

/// Why a file cannot be read or restored.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The checkpoints in the file are invalid, or cannot be stored.
    #[error(transparent)]
    Checkpoints(#[from] checkpoints::Error),
    /// Reading the file failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is not part of a backup.
    #[error("{}", ringhold_backup::Error::Foreign)]
    Foreign,
    /// The file has a format that this build does not read.
    #[error("{}", ringhold_backup::Error::OtherFormat(*.0))]
    OtherFormat(u32),
    /// The file is damaged.
    #[error("{}", ringhold_backup::Error::Damaged(.0.clone()))]
    Damaged(String),
}

impl From<ringhold_backup::Error> for Error {
    fn from(error: ringhold_backup::Error) -> Error {
        match error {
            ringhold_backup::Error::Io(error) => Error::Io(error),
            ringhold_backup::Error::Foreign => Error::Foreign,
            ringhold_backup::Error::OtherFormat(found) => Error::OtherFormat(found),
            ringhold_backup::Error::Damaged(what) => Error::Damaged(what),
        }
    }
}

/// Reads and checks a whole file, and passes its frames to `each`. `of` is a device's number, or [`AGREED`].
pub fn read(from: &mut impl Read, of: u32, each: &mut dyn FnMut(&[u8]) -> Result<(), Error>) -> Result<Sum, Error> {
    ringhold_backup::read(from, of, each)
}

/// Reads and checks the file of the cluster's agreed state, and returns that state.
pub fn read_agreed(from: &mut impl Read) -> Result<(Sum, Vec<u8>), Error> {
    Ok(ringhold_backup::read_agreed(from)?)
}

/// The contents of a device's file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    pub sum: Sum,
    /// The checkpoint, or `None` if the device had none.
    pub mark: Option<Mark>,
    /// The actor types of all checkpoints in its chain.
    pub types: Vec<Type>,
}

/// Reads and checks a device's whole file, and returns its contents. Calls `progress` with the bytes read.
pub fn look(from: &mut impl Read, device: u16, progress: &mut dyn FnMut(u64)) -> Result<Contents, Error> {
    let (mut following, mut done) = (Following::default(), 0);
    let sum = read(from, device.into(), &mut |content| {
        done += content.len() as u64;
        progress(done);
        following.take(&Item::from_bytes(content).map_err(item)?).map_err(item)
    })?;
    let (mark, types) = following.end().map_err(item)?;
    Ok(Contents { sum, mark, types })
}

/// Restores a device's file as a replica of its checkpoints, from which the device can start in this term. Check the
/// file with [`look`] first. Calls `progress` with the bytes processed.
pub fn restore(
    store: &Checkpoints,
    device: u16,
    term: u64,
    from: &mut impl Read,
    progress: &mut dyn FnMut(u64),
) -> Result<(), Error> {
    let mut replica = Replica::open(store, device)?;
    replica.hear(term)?;
    let (mut adopting, mut done) = (Vec::new(), 0);
    read(from, device.into(), &mut |content| {
        done += content.len() as u64;
        progress(done);
        match Item::from_bytes(content)? {
            Item::Piece(piece) => match replica.take(term, piece)? {
                Taken::Some | Taken::Whole => Ok(()),
                Taken::Not { .. } => Err(damaged("a piece is out of order")),
            },
            Item::Adoption { number, last, bytes } => {
                adopting.extend(bytes);
                if last {
                    store.put_adoption(&replica_name(device), number, &std::mem::take(&mut adopting))?;
                }
                Ok(())
            }
        }
    })?;
    Ok(())
}

/// Reports an invalid item as damage to the file.
fn item(error: checkpoints::Error) -> Error {
    match error {
        checkpoints::Error::Piece(what) => damaged(&format!("its pieces {what}")),
        error => error.into(),
    }
}

fn damaged(what: &str) -> Error {
    Error::Damaged(what.into())
}
