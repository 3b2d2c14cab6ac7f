//! The contents of a device's file in a backup. [`ringhold_backup`] defines its frames.
//!
//! A device's frames are [`Item`]s. The chain of its newest checkpoint comes first, oldest first, with each checkpoint
//! in the form in which it is sent to a replica. The device's adoptions follow. Unlike an [`export`](crate::export),
//! which requires a stopped node, a backup can be taken while the device runs, and includes adoptions.

use std::io::Read;

pub use ringhold_backup::{AGREED, Error, FORMAT, Sum, Writer, crc32, read, read_agreed};

use crate::checkpoints::{self, Checkpoints, Following, Item, Mark, Replica, Taken, Type, replica_name};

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

impl From<checkpoints::Error> for Error {
    fn from(error: checkpoints::Error) -> Error {
        Error::Content(Box::new(error))
    }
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
