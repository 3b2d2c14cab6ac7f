//! Writes idempotency keys into checkpoints and transfers of shards, and restores them.
//!
//! A key is an `Actor` record of the type [`IDEMPOTENCY_KEYS`]. The record's key is in the actor's shard: [`Key::mix`] returns the
//! shard (12 bits) above the key's date (52 bits, µs since the Unix epoch). `handled` is the hash of the message, and
//! `faults` the low half of the layout hash under which it was taken. The state is, in little-endian numbers:
//!
//! | offset | bytes | field |
//! |---|---|---|
//! | 0 | 16 | the key's [digest](Digest) |
//! | 16 | 1 | the tenant |
//! | 17 | 1 | the outcome: 0 told, 1 running, 2 replied, 3 failed |
//! | 18 | 1 | 1 if the hash is that of the message's meaning (from state version 6 on), 0 if of its bytes |
//! | 19 | 1 | zero |
//! | 20 | 4 | running: the actor's type id. Replied: the low half of the reply's layout hash. Failed: the reason |
//! | 24 | | running: the keys of the askers, u64 each, from the first on. Otherwise the payload of the answer |

use std::collections::{BTreeMap, BTreeSet};

use ringhold_kernels::checkpoint::{self, IDEMPOTENCY_KEYS, Record};
use ringhold_kernels::id::{ActorId, Key, TypeId};
use ringhold_kernels::message::{Header, Reason};
use ringhold_kernels::tenant::Tenant;

use super::{Digest, Entry, IdempotencyKeys, Outcome, Payload, Request, SHARD_BITS, Serial};
use crate::membership::shards::ShardSet;

const FIXED_BYTES: usize = 24;

/// The keys that differ from the last durable checkpoint.
#[derive(Default)]
pub(super) struct Changes {
    /// Keys whose messages were admitted after the last note of a cut. That cut's checkpoint must not contain them.
    unnoted: BTreeSet<Serial>,
    changed: BTreeSet<Serial>,
    /// The changes in a checkpoint that has not committed.
    written: BTreeSet<Serial>,
}

impl Changes {
    pub(super) fn add(&mut self, serial: Serial) {
        self.unnoted.insert(serial);
    }

    /// Records a key's new serial. Its record enters the same checkpoint as the removal of the old one.
    pub(super) fn rename(&mut self, old: Serial, new: Serial) {
        if self.unnoted.remove(&old) {
            self.unnoted.insert(new);
        } else {
            self.changed.insert(new);
        }
    }

    pub(super) fn change(&mut self, serial: Serial) {
        if !self.unnoted.contains(&serial) {
            self.changed.insert(serial);
        }
    }
}

impl Serial {
    fn id(self) -> ActorId {
        ActorId::new(IDEMPOTENCY_KEYS, Key::unmix(self.0.rotate_right(SHARD_BITS)))
    }
}

impl IdempotencyKeys {
    /// Records that the next checkpoint contains all messages admitted so far.
    pub(in crate::device) fn note(&mut self) {
        self.changes.iter_mut().for_each(|changes| changes.changed.append(&mut changes.unnoted));
    }

    /// Returns the records for a checkpoint whose cut has just been closed: the noted keys, with their current outcomes.
    pub(in crate::device) fn write(&mut self, is_full: bool) -> Vec<u8> {
        let mut out = Vec::new();
        self.changes.iter_mut().for_each(|changes| changes.written.append(&mut changes.changed));
        let Some(Changes { unnoted, written, .. }) = &self.changes else { return out };
        if is_full {
            let noted = self.entries.iter().filter(|(_, entry)| !unnoted.contains(&entry.serial));
            noted.for_each(|(digest, entry)| self.push(&mut out, digest, entry));
            return out;
        }
        for serial in written {
            match self.by_age.get(serial).filter(|_| !unnoted.contains(serial)) {
                Some(digest) => self.push(&mut out, digest, &self.entries[digest]),
                None => checkpoint::push_removed(&mut out, serial.id()),
            }
        }
        out
    }

    /// Records that the checkpoint that was written last is durable.
    pub(in crate::device) fn commit(&mut self) {
        self.changes.iter_mut().for_each(|changes| changes.written.clear());
    }

    /// Returns the askers of the repeats that wait for this asker's answer.
    pub(in crate::device) fn repeats_of(&self, asker: u64) -> &[u64] {
        self.running.get(&asker).map_or(&[], |running| &running.repeats)
    }

    /// Writes the keys of leaving shards as they will be after the `held` answers, which are listed by asker.
    pub(in crate::device) fn write_leaving(
        &mut self,
        shards: &ShardSet,
        held: &BTreeMap<u64, (&Header, &[u8])>,
        out: &mut Vec<u8>,
    ) {
        let mut answered = Vec::new();
        for (digest, entry) in self.entries.iter().filter(|(_, entry)| shards.contains(entry.serial.shard())) {
            let answer = if let Outcome::Running { asker, .. } = &entry.outcome { held.get(asker) } else { None };
            match answer {
                Some((answer, _)) if self.is_freed_by(answer) => {}
                Some((answer, payload)) => {
                    answered.push((*digest, Entry { outcome: self.outcome_of(entry, answer, payload), ..*entry }));
                }
                None => self.push(out, digest, entry),
            }
        }
        for (digest, entry) in answered {
            let serial = self.renewed(entry.serial);
            self.push(out, &digest, &Entry { serial, ..entry });
        }
    }

    /// Restores a key from a checkpoint, or from a transfer if it `is_adopted`. A key that is already here stays, because it may
    /// have been answered since the transfer.
    ///
    /// # Errors
    /// If the record is not valid.
    pub(in crate::device) fn restore(&mut self, record: &Record<'_>, is_adopted: bool) -> Result<(), &'static str> {
        let (digest, entry, repeats) = read(record).ok_or("a record of an idempotency key is invalid")?;
        if !self.entries.contains_key(&digest) && !self.by_age.contains_key(&entry.serial) {
            if is_adopted {
                self.note_change(entry.serial);
            }
            self.put(digest, entry, repeats);
        }
        Ok(())
    }

    fn push(&self, out: &mut Vec<u8>, digest: &Digest, entry: &Entry) {
        let askers: Vec<u8>;
        let (outcome, word, rest) = match &entry.outcome {
            Outcome::Told => (0, 0, &[][..]),
            Outcome::Running { asker, of } => {
                askers = [asker].into_iter().chain(self.repeats_of(*asker)).flat_map(|key| key.to_le_bytes()).collect();
                (1, of.0, &askers[..])
            }
            Outcome::Replied { layout, reply } => (2, *layout, &reply[..]),
            Outcome::Failed { reason, text } => (3, *reason as u32, &text[..]),
        };
        let state = checkpoint::push_actor(
            out,
            entry.serial.id(),
            entry.request.hash,
            entry.request.layout,
            FIXED_BYTES + rest.len(),
        );
        state[..16].copy_from_slice(digest);
        state[16..19].copy_from_slice(&[entry.tenant.0, outcome, entry.request.is_by_meaning.into()]);
        state[20..FIXED_BYTES].copy_from_slice(&word.to_le_bytes());
        state[FIXED_BYTES..].copy_from_slice(rest);
    }
}

/// Decodes a key, and the askers of its waiting repeats.
fn read(record: &Record<'_>) -> Option<(Digest, Entry, Vec<u64>)> {
    let Record::Actor { id, handled: hash, faults: layout, state } = *record else { return None };
    let (digest, rest) = state.split_first_chunk()?;
    let (&[tenant, outcome, by_meaning @ (0 | 1), 0], rest) = rest.split_first_chunk()? else { return None };
    let (word, rest) = rest.split_first_chunk()?;
    let (word, mut repeats) = (u32::from_le_bytes(*word), Vec::new());
    let outcome = match (outcome, rest.as_chunks()) {
        (0, _) if rest.is_empty() => Outcome::Told,
        (1, ([asker, others @ ..], [])) => {
            repeats.extend(others.iter().map(|key| u64::from_le_bytes(*key)));
            Outcome::Running { asker: u64::from_le_bytes(*asker), of: TypeId(word) }
        }
        _ if rest.len() > usize::from(u16::MAX) => return None,
        (2, _) => Outcome::Replied { layout: word, reply: Payload::from_slice(rest) },
        (3, _) => Outcome::Failed { reason: Reason::from_u8(word.try_into().ok()?)?, text: Payload::from_slice(rest) },
        _ => return None,
    };
    let serial = Serial(id.key.mix().rotate_left(SHARD_BITS));
    let request = Request { hash, layout, is_by_meaning: by_meaning == 1 };
    Some((*digest, Entry { serial, request, tenant: Tenant(tenant), outcome }, repeats))
}
