//! Writes idempotency keys into checkpoints and transfers of shards, and restores them.
//!
//! A key is an `Actor` record of the type [`IDEMPOTENCY_KEYS`]. Its [`Serial`] has the actor's shard and the key's date.
//! `handled` is the hash of the message, and `faults` the low half of the layout hash under which it was taken. The state is, in little-endian numbers:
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

use ringhold_actor::id::TypeId;
use ringhold_actor::message::PAYLOAD_BYTES_MAX;
use ringhold_actor::message::Reason;
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::failpoint;
use ringhold_kernels::checkpoint::{self, IDEMPOTENCY_KEYS, Record};

use super::{Digest, Entry, IdempotencyKeys, Outcome, Payload, Request};
use crate::device::state::shard_records::{HeldAnswers, Origin, Records, Serial};
use crate::membership::shards::ShardSet;
use crate::runtime::failpoint::Failpoint;

const FIXED_BYTES: usize = 24;

impl Records for IdempotencyKeys {
    fn type_id(&self) -> TypeId {
        IDEMPOTENCY_KEYS
    }

    fn note(&mut self, _: bool) {
        self.changes.note();
    }

    /// Writes the noted keys with their current outcomes, because answers may have left since the note.
    fn write(&mut self, is_full: bool, out: &mut Vec<u8>) {
        self.changes.write();
        if is_full {
            for (digest, entry) in self.entries.iter().filter(|(_, entry)| self.changes.is_noted(entry.serial)) {
                self.push(out, digest, entry);
            }
            return;
        }
        for serial in self.changes.written() {
            match self.by_age.get(&serial).filter(|_| self.changes.is_noted(serial)) {
                Some(digest) => self.push(out, digest, &self.entries[digest]),
                None => checkpoint::push_removed(out, serial.id(IDEMPOTENCY_KEYS)),
            }
        }
    }

    fn commit(&mut self) {
        self.changes.commit();
    }

    fn write_shards(&mut self, shards: &ShardSet, held: &HeldAnswers<'_>, out: &mut Vec<u8>) {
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

    /// A key that is already here stays, because it may have been answered since the transfer.
    fn restore(&mut self, record: &Record<'_>, origin: Origin) -> Result<(), &'static str> {
        failpoint!(Failpoint::ForgetsKeys => if origin == Origin::Checkpoint { return Ok(()) });
        let (digest, entry, repeats) = read(record).ok_or("a record of an idempotency key is invalid")?;
        if !self.entries.contains_key(&digest) && !self.by_age.contains_key(&entry.serial) {
            if origin == Origin::Transfer {
                self.changes.change(entry.serial);
            }
            self.put(digest, entry, repeats);
        }
        Ok(())
    }

    fn let_go_of(&mut self, shards: &ShardSet) {
        self.remove_where(|entry| shards.contains(entry.serial.shard()));
    }

    /// A running key stays until it has answered its repeats.
    fn remove_tenants(&mut self, removed: &[Tenant]) {
        if self.bytes.has_any(removed) {
            self.remove_where(|entry| {
                removed.contains(&entry.tenant) && !matches!(entry.outcome, Outcome::Running { .. })
            });
        }
    }
}

impl IdempotencyKeys {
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
            entry.serial.id(IDEMPOTENCY_KEYS),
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
    let Record::Actor { id, handled: hash, faults: layout, state: checkpoint::Stored::Plain(state) } = *record else {
        return None;
    };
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
        _ if rest.len() > PAYLOAD_BYTES_MAX => return None,
        (2, _) => Outcome::Replied { layout: word, reply: Payload::from_slice(rest) },
        (3, _) => Outcome::Failed { reason: Reason::from_u8(word.try_into().ok()?)?, text: Payload::from_slice(rest) },
        _ => return None,
    };
    let serial = Serial::of(id);
    let request = Request { hash, layout, is_by_meaning: by_meaning == 1 };
    Some((*digest, Entry { serial, request, tenant: Tenant(tenant), outcome }, repeats))
}
