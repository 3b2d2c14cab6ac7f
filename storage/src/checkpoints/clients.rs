//! The node's records about its clients, which an increment may *amend* instead of repeating them.
//!
//! An amending checkpoint begins its node part with an empty [`AMENDMENT`] record. The rest of the part contains only
//! the marks of clients that have changed, and only the new replies. Readers see the merged records, so they need not
//! know about amendments.

use std::sync::Arc;

use ringhold_actor::message::split_first;
use ringhold_kernels::checkpoint::{self, Record};
use rustc_hash::{FxHashMap, FxHashSet};

use super::layout::Reader;
use super::pending::Pending;
use super::{Error, Manifest, Part, Store};

/// `CLIENT` and `APART` records store a client's marks. Both begin with the client's number (u32), and together they
/// replace that client's marks in the base.
pub const CLIENT: u8 = 9;
pub const APART: u8 = 14;
/// A reply that a client may not have received: the ask's number (u64), then the message. The upper half of the
/// receiver's key is the client's number.
pub const ANSWER: u8 = 10;
/// Without a body, this marks an amending checkpoint. Otherwise the body is a [`Dropped`].
pub const AMENDMENT: u8 = 17;

/// Identifies the records of one client in the base that are obsolete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dropped {
    pub client: u32,
    /// Whether the client's marks are dropped.
    pub marks: bool,
    /// The replies to asks up to this number are dropped.
    pub answers: u64,
}

impl Dropped {
    pub fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.client) | u128::from(self.marks) << 32 | u128::from(self.answers) << 64).to_le_bytes()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Dropped> {
        let mut from = Reader(bytes);
        Some(Dropped { client: from.u32()?, marks: from.u32()? != 0, answers: from.u64()? })
    }
}

/// Merges the node parts of a chain, from the newest to the oldest.
#[derive(Default)]
struct Merging {
    /// The drops of all parts that have been read, in the order in which their clients were first seen.
    dropped: Vec<Dropped>,
    dropped_at: FxHashMap<u32, usize>,
    /// For each client, the index of the part that contains its newest marks.
    marks_in: FxHashMap<u32, usize>,
    marks: Vec<u8>,
    answered: FxHashSet<(u32, u64)>,
    /// The replies that have not been dropped, for each part that contains any.
    answers: Vec<Vec<u8>>,
    /// The other records of the newest part.
    others: Vec<u8>,
}

/// The state of one part while it is read.
#[derive(Default)]
struct Reading {
    index: usize,
    amends: bool,
    dropped: Vec<Dropped>,
    answers: Vec<u8>,
}

impl Merging {
    fn dropped(&self, client: u32) -> Option<&Dropped> {
        self.dropped_at.get(&client).map(|at| &self.dropped[*at])
    }

    fn take(&mut self, part: &mut Reading, record: Record<'_>, bytes: &[u8]) {
        let (kind, body) = if let Record::Node { kind, body } = record { (kind, body) } else { (0, &[][..]) };
        match kind {
            AMENDMENT if body.is_empty() => part.amends = true,
            AMENDMENT => part.dropped.extend(Dropped::from_bytes(body)),
            CLIENT | APART if let Some(client) = Reader(body).u32() => {
                let is_dropped = self.dropped(client).is_some_and(|dropped| dropped.marks);
                if !is_dropped && *self.marks_in.entry(client).or_insert(part.index) == part.index {
                    self.marks.extend_from_slice(bytes);
                }
            }
            ANSWER if let Some((client, number)) = answered_ask(body) => {
                let is_dropped = self.dropped(client).is_some_and(|dropped| number <= dropped.answers);
                if !is_dropped && self.answered.insert((client, number)) {
                    part.answers.extend_from_slice(bytes);
                }
            }
            _ if part.index == 0 => self.others.extend_from_slice(bytes),
            _ => {}
        }
    }

    /// Finishes reading a part. Its drops apply only to the older parts.
    fn end(&mut self, part: Reading) {
        for new in part.dropped {
            let at = *self.dropped_at.entry(new.client).or_insert_with(|| {
                self.dropped.push(new);
                self.dropped.len() - 1
            });
            let all = &mut self.dropped[at];
            (all.marks, all.answers) = (all.marks || new.marks, all.answers.max(new.answers));
        }
        if !part.answers.is_empty() {
            self.answers.push(part.answers);
        }
    }

    fn into_records(self, amends: bool, pending: &Pending) -> Vec<u8> {
        let mut out = Vec::new();
        if amends {
            checkpoint::push_node(&mut out, AMENDMENT, &[]);
            self.dropped.iter().for_each(|dropped| checkpoint::push_node(&mut out, AMENDMENT, &dropped.to_bytes()));
        }
        out.extend(self.marks);
        self.answers.iter().rev().for_each(|answers| out.extend_from_slice(answers));
        // The other records may contain the answers to deferred asks.
        pending.push_records(&mut out);
        out.extend(self.others);
        out
    }
}

/// Returns the client and the number of the ask that an [`ANSWER`] belongs to.
fn answered_ask(body: &[u8]) -> Option<(u32, u64)> {
    let (number, message) = body.split_first_chunk()?;
    let (header, ..) = split_first(message)?;
    Some(((header.to().key.0 >> 32) as u32, u64::from_le_bytes(*number)))
}

impl Store {
    /// Returns the node's records from the first checkpoint in `chain`, merged with the records that they amend. If
    /// every checkpoint in `chain` is an amendment, the result is an amendment too. Also returns which timers count.
    pub(super) fn node_records(&self, chain: &[Arc<Manifest>]) -> Result<(Vec<u8>, Pending), Error> {
        let (mut merging, mut pending, mut amends) = (Merging::default(), Pending::default(), true);
        for (index, manifest) in chain.iter().enumerate() {
            let mut part = Reading { index, ..Reading::default() };
            if let Some(info) = manifest.parts.iter().find(|info| info.number == Part::Node.number()) {
                self.records(manifest, *info, |&record, bytes| {
                    if !pending.take(record) && amends {
                        merging.take(&mut part, record, bytes);
                    }
                    Ok::<_, Error>(())
                })?;
            }
            amends = part.amends && manifest.base.is_some();
            merging.end(part);
            if !pending.end(manifest.base.is_some()) && !amends {
                break;
            }
        }
        Ok((merging.into_records(amends, &pending), pending))
    }
}
