//! The file `MEMBER`: a second copy of the facts that a node needs to return after damage to its other files.
//!
//! | bytes | field, little-endian |
//! |---|---|
//! | 4 | crc32 of the rest |
//! | 4 | format: 1 |
//! | 16 | the node's id |
//! | 4 | bit N is set if the Nth of [`WATCHED`] had content |
//! | the rest | the node's view of its cluster, which is opaque here |

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use uuid::Uuid;

use super::{Error, write_durably};
use crate::blocks::hold;
use crate::checkpoints::Reader;

pub(super) const FILE: &str = "MEMBER";
const FORMAT: u32 = 1;
/// The files whose loss would leave no other trace. New names go at the end.
const WATCHED: [&str; 9] = [
    "checkpoints/sled/db",
    "dead-letters/db",
    "tls/ca.pem",
    "tls/ca.key",
    "tls/node.pem",
    "tls/operator.pem",
    "tls/client.pem",
    "audit.log",
    "issued.log",
];

/// A node's record of its cluster, outside its Raft log. It also proves that the directory has been a member's.
#[derive(Clone, Debug)]
pub struct Membership {
    pub(super) node_id: Uuid,
    had_content: u32,
    view: Vec<u8>,
}

impl Membership {
    /// Replaces the record in the data directory of a running node, atomically and durably.
    pub fn write(folder: &Path, node_id: [u8; 16], view: &[u8]) -> Result<(), Error> {
        // A node that restarts within its process may find its earlier write still in progress.
        static WRITING: Mutex<()> = Mutex::new(());
        let _writing = hold(&WRITING);
        let had_content =
            WATCHED.iter().rev().fold(0, |bits, name| bits << 1 | u32::from(has_content(&folder.join(name))));
        let rest = [&FORMAT.to_le_bytes()[..], &node_id, &had_content.to_le_bytes(), view].concat();
        write_durably(&folder.join(FILE), &[&crc32fast::hash(&rest).to_le_bytes()[..], &rest].concat())
    }

    /// Returns the bytes that were passed to [`Membership::write`].
    pub fn view(&self) -> &[u8] {
        &self.view
    }

    /// Reads the record, which needs no lock. Returns `None` if there is none. The error is the path of a damaged one.
    pub fn read(folder: &Path) -> Result<Option<Membership>, PathBuf> {
        let path = folder.join(FILE);
        match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            bytes => bytes.ok().and_then(|bytes| Membership::decode(&bytes)).map(Some).ok_or(path),
        }
    }

    fn decode(bytes: &[u8]) -> Option<Membership> {
        let mut from = Reader(bytes);
        if from.u32()? != crc32fast::hash(from.0) || from.u32()? != FORMAT {
            return None;
        }
        let (node_id, had_content) = (Uuid::from_slice(from.take(16)?).ok()?, from.u32()?);
        Some(Membership { node_id, had_content, view: from.0.to_vec() })
    }

    /// Returns the watched files that have lost their content since the record was written.
    pub(super) fn lost_files(&self, folder: &Path) -> Vec<PathBuf> {
        let had = WATCHED.iter().enumerate().filter(|(bit, _)| self.had_content >> bit & 1 == 1);
        had.map(|(_, name)| folder.join(name)).filter(|path| !has_content(path)).collect()
    }
}

fn has_content(path: &Path) -> bool {
    fs::metadata(path).map_or_else(|error| error.kind() == ErrorKind::PermissionDenied, |file| file.len() > 0)
}
