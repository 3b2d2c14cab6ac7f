//! The idempotency keys of a device's shards, each with the outcome of its first message.
//!
//! A key is *running* from the admission of its ask until the answer leaves the gateway. Repeats wait meanwhile. Every checkpoint
//! contains a key together with its message or that message's effects (`records.rs`), so a crash loses both or neither.
//!
//! This module uses no clock, socket or disk.

mod records;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringhold_kernels::hlc::Hlc;
use ringhold_kernels::id::{SHARDS, TypeId, shard_of};
use ringhold_kernels::message::{Header, Kind, Reason};
use ringhold_kernels::registry::Registry;
use ringhold_kernels::schema::{Schema, Type};
use ringhold_kernels::tenant::Tenant;
use ringhold_wire::idempotency::{Digest, digest, message_hash};
use ringhold_wire::settings::idempotency::BYTES_DEFAULT;
use ringhold_wire::wire::Code;

use super::lanes::Payload;
use super::pending_asks::is_refusal;
use crate::membership::shards::ShardSet;
use records::Changes;

/// The memory of a key in both B-trees, at their usual fill. It includes a reply that needs no allocation.
const KEY_BYTES: u64 = 192;
const REPEAT_BYTES: u64 = 32;
/// Waiting repeats may exceed the quota by this much, so that they also work while it is full.
const REPEATS_RESERVE_BYTES: u64 = 1 << 20;
/// The most keys that expire in one call, which holds up the gateway.
const EXPIRED_MAX: usize = 16_384;
const SHARD_BITS: u32 = SHARDS.trailing_zeros();

/// The idempotency key of a message that has just arrived.
#[derive(Clone, Copy, Debug)]
pub struct Keyed {
    digest: Digest,
    message: u64,
    tenant: Tenant,
    now_us: u64,
}

impl Keyed {
    pub fn new(key: &[u8], tenant: Tenant, header: &Header, payload: &[u8], now_us: u64) -> Keyed {
        Keyed { digest: digest(tenant, header.to(), key), message: message_hash(payload), tenant, now_us }
    }
}

/// The decision about a keyed message.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Admit it, and then call [`IdempotencyKeys::insert`].
    New,
    /// It is a repeat, and gets its answer with the first ask's.
    Waits,
    /// Do not admit it, and send this answer.
    Answer(Header, Vec<u8>),
}

/// The idempotency keys of one device: see the module's documentation.
#[derive(Default)]
pub struct IdempotencyKeys {
    registry: Arc<Registry>,
    entries: BTreeMap<Digest, Entry>,
    by_age: BTreeMap<Serial, Digest>,
    /// The running keys, by the key of the first ask's asker.
    running: BTreeMap<u64, Running>,
    /// The keys of the askers of all waiting repeats.
    waiting: BTreeSet<u64>,
    bytes: BTreeMap<Tenant, u64>,
    bytes_max: u64,
    /// The time in the newest serial.
    last_us: u64,
    /// `None` if the device makes no checkpoints.
    changes: Option<Changes>,
}

/// Identifies a key's record, and orders keys by age: the time of its first use in µs since the Unix epoch, above its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Serial(u64);

impl Serial {
    fn new(at_us: u64, shard: usize) -> Serial {
        Serial(at_us << SHARD_BITS | shard as u64)
    }

    fn shard(self) -> usize {
        self.0 as usize % SHARDS
    }
}

/// The low half of an actor type's layout hash. A key can outlive the layouts of its message and its reply.
type Layout = u32;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    serial: Serial,
    message: u64,
    message_layout: Layout,
    tenant: Tenant,
    outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Outcome {
    Told,
    Running { asker: u64, of: TypeId },
    Replied { layout: Layout, reply: Payload },
    Failed { reason: Reason, text: Payload },
}

struct Running {
    digest: Digest,
    /// The keys of the askers of the waiting repeats.
    repeats: Vec<u64>,
}

impl Entry {
    fn bytes(&self) -> u64 {
        match &self.outcome {
            Outcome::Replied { reply: bytes, .. } | Outcome::Failed { text: bytes, .. } if bytes.spilled() => {
                KEY_BYTES + bytes.len().next_multiple_of(16) as u64 + 16
            }
            _ => KEY_BYTES,
        }
    }
}

impl IdempotencyKeys {
    pub(super) fn new(registry: Arc<Registry>, makes_checkpoints: bool) -> IdempotencyKeys {
        let changes = makes_checkpoints.then(Changes::default);
        IdempotencyKeys { registry, bytes_max: BYTES_DEFAULT, changes, ..IdempotencyKeys::default() }
    }

    /// Returns the number of keys, and the largest share of the quota that a tenant uses.
    pub fn usage(&self) -> (usize, f64) {
        let bytes = self.bytes.values().max().copied().unwrap_or(0);
        (self.entries.len(), bytes as f64 / self.bytes_max.max(1) as f64)
    }

    /// Sets each tenant's quota, and forgets keys that were first used before `expired_us` and are not running.
    pub fn maintain(&mut self, bytes_max: u64, expired_us: u64) {
        self.bytes_max = bytes_max;
        let old = self.by_age.range(..Serial::new(expired_us, 0)).map(|(_, digest)| *digest);
        let is_done = |digest: &Digest| !matches!(self.entries[digest].outcome, Outcome::Running { .. });
        let expired: Vec<Digest> = old.filter(is_done).take(EXPIRED_MAX).collect();
        expired.iter().for_each(|digest| _ = self.remove(digest));
    }

    /// Decides about a tell or an ask. No limit refuses one that `is_resent`: its client may already have an answer, and would not
    /// see the refusal.
    pub(super) fn check(&mut self, keyed: &Keyed, header: &Header, is_resent: bool, now: Hlc) -> Verdict {
        let answer = |kind, payload: &[u8]| Header::new(kind, header.from(), header.to(), payload.len(), now);
        let refusal = |code: Code| Verdict::Answer(answer(Kind::Error, &[]).with_code(code as u8), Vec::new());
        let used = if is_resent { None } else { Some(self.bytes.get(&keyed.tenant).copied().unwrap_or(0)) };
        let Some(entry) = self.entries.get(&keyed.digest) else {
            let is_full = used.is_some_and(|used| used + KEY_BYTES > self.bytes_max);
            return if is_full { refusal(Code::TooManyIdempotencyKeys) } else { Verdict::New };
        };
        let of = header.to().type_id;
        let is_comparable = self.has_same(of, entry.message_layout, |schema| &schema.message);
        if (entry.outcome == Outcome::Told) != header.is(Kind::Tell) || is_comparable && entry.message != keyed.message
        {
            return refusal(Code::IdempotencyKeyReused);
        }
        match &entry.outcome {
            Outcome::Told => Verdict::Answer(receipt(header, now), Vec::new()),
            // An earlier release has stored the refusal of a forwarded ask, whose first handler has run.
            Outcome::Failed { reason, .. } if reason.is_lack_of_room() => refusal(Code::NoReply),
            Outcome::Failed { reason, text } => {
                Verdict::Answer(answer(Kind::Error, text).with_reason(*reason), text.to_vec())
            }
            Outcome::Replied { layout, reply } if self.has_same(of, *layout, |schema| &schema.reply) => {
                Verdict::Answer(answer(Kind::Reply, reply), reply.to_vec())
            }
            // The session converts the reply for a client of that version or an older one.
            Outcome::Replied { layout, reply } => match self.former(of, *layout) {
                Some((version, _)) => Verdict::Answer(answer(Kind::Reply, reply).of_version(version), reply.to_vec()),
                None => refusal(Code::Malformed),
            },
            Outcome::Running { .. } if used > Some(self.bytes_max.saturating_add(REPEATS_RESERVE_BYTES)) => {
                refusal(Code::TooManyIdempotencyKeys)
            }
            &Outcome::Running { asker, .. } => {
                let (serial, tenant, repeat) = (entry.serial, entry.tenant, header.from().key.0);
                // A checkpoint may contain a repeat that its client's mark does not cover yet.
                if repeat != asker && self.waiting.insert(repeat) {
                    self.running.get_mut(&asker).expect("the key is running").repeats.push(repeat);
                    *self.bytes.entry(tenant).or_default() += REPEAT_BYTES;
                    self.note_change(serial);
                }
                Verdict::Waits
            }
        }
    }

    /// Remembers the key of a message that has just been admitted.
    pub(super) fn insert(&mut self, keyed: &Keyed, header: &Header) {
        let (to, asker) = (header.to(), header.from().key.0);
        // A clock that was set back by more than a second must not leave all later keys in the future.
        let is_behind = (keyed.now_us..keyed.now_us + 1_000_000).contains(&self.last_us);
        self.last_us = if is_behind { self.last_us + 1 } else { keyed.now_us };
        while self.by_age.contains_key(&Serial::new(self.last_us, shard_of(to.key))) {
            self.last_us += 1;
        }
        let serial = Serial::new(self.last_us, shard_of(to.key));
        let outcome = if header.is(Kind::Tell) { Outcome::Told } else { Outcome::Running { asker, of: to.type_id } };
        let message_layout = self.layout(to.type_id, None);
        let entry = Entry { serial, message: keyed.message, message_layout, tenant: keyed.tenant, outcome };
        self.changes.iter_mut().for_each(|changes| changes.add(serial));
        self.put(keyed.digest, entry, Vec::new());
    }

    /// Whether a worker has refused the ask of a running key without running a handler, which frees the key.
    #[inline]
    pub(super) fn is_freed_by(&self, answer: &Header) -> bool {
        is_refusal(answer) && self.running.contains_key(&answer.to().key.0)
    }

    /// Records the answer to an ask if it has a key, and returns the askers of the repeats that have waited for it.
    #[inline]
    pub(super) fn complete(&mut self, answer: &Header, payload: &[u8]) -> Vec<u64> {
        let Some(&Running { digest, .. }) = self.running.get(&answer.to().key.0) else { return Vec::new() };
        let is_freed = self.is_freed_by(answer);
        let (entry, repeats) = self.remove(&digest);
        if !is_freed {
            self.put(digest, self.completed(&entry, answer, payload), Vec::new());
        }
        repeats
    }

    /// Returns the askers of the first asks of all running keys.
    pub(super) fn running(&self) -> impl Iterator<Item = u64> {
        self.running.keys().copied()
    }

    /// Returns the askers of the waiting repeats.
    pub(super) fn waiting(&self) -> &BTreeSet<u64> {
        &self.waiting
    }

    /// Forgets the keys of these shards, which belong to another device now.
    pub(super) fn let_go_of(&mut self, shards: &ShardSet) {
        let leaving = self.by_age.iter().filter(|(serial, _)| shards.contains(serial.shard()));
        let leaving: Vec<Digest> = leaving.map(|(_, digest)| *digest).collect();
        leaving.iter().for_each(|digest| _ = self.remove(digest));
    }

    /// Returns the entry that a running key has after this answer.
    fn completed(&self, entry: &Entry, answer: &Header, payload: &[u8]) -> Entry {
        let Outcome::Running { of, .. } = entry.outcome else { unreachable!("only a running key is answered") };
        let bytes = Payload::from_slice(payload);
        let outcome = match answer.kind() {
            Some(Kind::Reply) => Outcome::Replied { layout: self.layout(of, answer.version()), reply: bytes },
            _ => Outcome::Failed { reason: answer.reason().unwrap_or(Reason::NoReply), text: bytes },
        };
        Entry { outcome, ..*entry }
    }

    fn put(&mut self, digest: Digest, entry: Entry, repeats: Vec<u64>) {
        *self.bytes.entry(entry.tenant).or_default() += entry.bytes() + REPEAT_BYTES * repeats.len() as u64;
        if let Outcome::Running { asker, .. } = entry.outcome {
            self.waiting.extend(&repeats);
            self.running.insert(asker, Running { digest, repeats });
        }
        self.by_age.insert(entry.serial, digest);
        self.entries.insert(digest, entry);
    }

    /// Removes a key that exists. Returns it with its waiting repeats.
    fn remove(&mut self, digest: &Digest) -> (Entry, Vec<u64>) {
        let entry = self.entries.remove(digest).expect("the key exists");
        self.by_age.remove(&entry.serial);
        self.note_change(entry.serial);
        let repeats = match entry.outcome {
            Outcome::Running { asker, .. } => self.running.remove(&asker).map_or(Vec::new(), |running| running.repeats),
            _ => Vec::new(),
        };
        repeats.iter().for_each(|repeat| _ = self.waiting.remove(repeat));
        *self.bytes.entry(entry.tenant).or_default() -= entry.bytes() + REPEAT_BYTES * repeats.len() as u64;
        (entry, repeats)
    }

    fn note_change(&mut self, serial: Serial) {
        self.changes.iter_mut().for_each(|changes| changes.change(serial));
    }

    /// Returns the layout of a former version of a type, or of the current one.
    fn layout(&self, of: TypeId, version: Option<u32>) -> Layout {
        let hash = self.registry.get(of).and_then(|now| match version {
            Some(version) => Some(now.formers.iter().find(|former| former.version == version)?.layout_hash),
            None => Some(now.layout_hash),
        });
        hash.unwrap_or(0) as Layout
    }

    fn former(&self, of: TypeId, layout: Layout) -> Option<(u32, &Schema)> {
        let former = self.registry.get(of)?.formers.iter().find(|former| former.layout_hash as Layout == layout)?;
        Some((former.version, &former.schema))
    }

    /// Whether a part of a type is known to be the same in this layout as in the current one.
    fn has_same(&self, of: TypeId, layout: Layout, part: impl Fn(&Schema) -> &Type) -> bool {
        let both = || self.former(of, layout).zip(self.registry.get(of));
        layout == self.layout(of, None) || both().is_some_and(|((_, then), now)| part(then) == part(&now.schema))
    }
}

/// Returns the answer to a keyed tell. It is no [`Kind::Reply`], because those are converted between versions of their type.
pub(super) fn receipt(tell: &Header, now: Hlc) -> Header {
    Header::new(Kind::Inspected, tell.from(), tell.to(), 0, now)
}
