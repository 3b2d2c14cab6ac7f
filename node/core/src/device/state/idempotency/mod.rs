//! The idempotency keys of a device's shards, each with the outcome of its first message.
//!
//! A key is *running* from the admission of its ask until the answer leaves the dispatcher. Repeats wait meanwhile. Every checkpoint
//! contains a key together with its message or that message's effects (`records.rs`), so a crash loses both or neither.
//!
//! A key is dated by its first use while it runs, and by its outcome afterwards. Its retention counts from that date (`ages.rs`).
//!
//! This module uses no clock, socket or disk.

mod ages;
mod records;
mod requests;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{TypeId, shard_of};
use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_actor::registry::Registry;
use ringhold_actor::tenant::Tenant;
use ringhold_wire::idempotency::{CLAIM, Digest, digest};
use ringhold_wire::settings::IDEMPOTENCY_BYTES;
use ringhold_wire::wire::Code;

use super::lanes::Payload;
use super::shard_records::{Changes, Serial, Serials, TenantBytes};
pub use ages::Clocks;
use ages::Restart;
use requests::{Layout, Request, former, is_unconverted, layout_of};

/// The memory of a key in both B-trees, at their usual fill. It includes a reply that needs no allocation.
const KEY_BYTES: u64 = 192;
const REPEAT_BYTES: u64 = 32;
/// Waiting repeats may exceed the quota by this much, so that they also work while it is full.
const REPEATS_RESERVE_BYTES: u64 = 1 << 20;
/// The most keys that expire in one call, which holds up the dispatcher.
const EXPIRED_MAX: usize = 16_384;
/// Keys are kept for this much longer than their retention. So a quick outcome needs no new date, which would replace its record.
const GRACE_US: u64 = 1_000_000;
/// How long a key may run, unless the retention is longer. Its answer may have been lost, and no node can know that.
const RUNNING_US_MAX: u64 = 24 * 3_600 * 1_000_000;

/// The idempotency key of a message that has just arrived.
#[derive(Clone, Copy, Debug)]
pub struct Keyed<'a> {
    digest: Digest,
    payload: &'a [u8],
    tenant: Tenant,
    now_us: u64,
}

impl<'a> Keyed<'a> {
    pub fn new(key: &[u8], tenant: Tenant, header: &Header, payload: &'a [u8], now_us: u64) -> Keyed<'a> {
        Keyed { digest: digest(tenant, header.to(), key), payload, tenant, now_us }
    }
}

/// The cluster's settings for keys.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The quota of each tenant.
    pub bytes_max: u64,
    pub retention_us: u64,
}

/// The decision about a keyed message.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::device) enum Verdict {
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
    bytes: TenantBytes,
    bytes_max: u64,
    /// The latest time that the caller has passed.
    now_us: u64,
    serials: Serials,
    restart: Option<Restart>,
    changes: Changes<Serial>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    serial: Serial,
    request: Request,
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
        let changes = Changes::new(makes_checkpoints);
        IdempotencyKeys { registry, bytes_max: IDEMPOTENCY_BYTES, changes, ..IdempotencyKeys::default() }
    }

    /// Returns the number of keys, and the largest share of the quota that a tenant uses.
    pub fn usage(&self) -> (usize, f64) {
        (self.entries.len(), self.bytes.largest() as f64 / self.bytes_max.max(1) as f64)
    }

    /// Records that the keys were restored from a checkpoint that was made at `checkpoint_us`.
    pub(in crate::device) fn resume(&mut self, checkpoint_us: u64, steady_us: u64) {
        if !self.entries.is_empty() {
            self.restart = Some(Restart::new(checkpoint_us, steady_us));
        }
    }

    /// Prepares for keys from another device of this node.
    pub(in crate::device) fn inherit_restart(&mut self, from: &IdempotencyKeys) {
        self.restart = self.restart.into_iter().chain(from.restart).reduce(Restart::merge);
    }

    /// Applies the settings, and forgets the keys whose retention has passed. Returns the first askers of the keys that have run for
    /// too long, which the caller must answer.
    pub(in crate::device) fn maintain(&mut self, limits: Limits, clocks: Clocks) -> Vec<u64> {
        self.bytes_max = limits.bytes_max;
        self.now_us = clocks.latest_us();
        let expired_us = clocks.older_than(limits.retention_us + GRACE_US, self.restart);
        let overdue_us = clocks.older_than(limits.retention_us.max(RUNNING_US_MAX) + GRACE_US, self.restart);
        let mut expired = Vec::new();
        let mut overdue = Vec::new();
        for (serial, digest) in self.by_age.range(..Serial::new(expired_us, 0)) {
            match self.entries[digest].outcome {
                Outcome::Running { asker, .. } if serial.at_us() < overdue_us => overdue.push(asker),
                Outcome::Running { .. } => {}
                Outcome::Told | Outcome::Replied { .. } | Outcome::Failed { .. } => expired.push(*digest),
            }
            if expired.len() + overdue.len() == EXPIRED_MAX {
                break;
            }
        }
        for digest in &expired {
            self.remove(digest);
        }
        overdue
    }

    /// Decides about a tell, an ask or a claim. No limit refuses one that `is_resent`: its client may already have an answer, and would not
    /// see the refusal.
    pub(in crate::device) fn check(&mut self, keyed: &Keyed, header: &Header, is_resent: bool, now: Hlc) -> Verdict {
        self.now_us = keyed.now_us;
        let answer = |kind, payload: &[u8]| Header::new(kind, header.from(), header.to(), payload.len(), now);
        let refusal = |code: Code| Verdict::Answer(answer(Kind::Error, &[]).with_code(code as u8), Vec::new());
        let used = if is_resent { None } else { Some(self.bytes.of(keyed.tenant)) };
        let Some(entry) = self.entries.get(&keyed.digest) else {
            let is_full = used.is_some_and(|used| used + KEY_BYTES > self.bytes_max);
            return if is_full { refusal(Code::TooManyIdempotencyKeys) } else { Verdict::New };
        };
        let is_other_kind = (entry.outcome == Outcome::Told) == header.is(Kind::Ask);
        if is_other_kind || entry.request.differs_from(&self.registry, header, keyed.payload) {
            return refusal(Code::IdempotencyKeyReused);
        }
        match &entry.outcome {
            Outcome::Told => {
                // The keys of a batch's rows are younger than its claim.
                if header.is(CLAIM) {
                    self.replace(keyed.digest, Outcome::Told);
                }
                Verdict::Answer(receipt(header, now), Vec::new())
            }
            // An earlier release has stored the refusal of a forwarded ask, whose first handler has run.
            Outcome::Failed { reason, .. } if reason.is_lack_of_room() => refusal(Code::NoReply),
            Outcome::Failed { reason, text } => {
                Verdict::Answer(answer(Kind::Error, text).with_reason(*reason), text.to_vec())
            }
            Outcome::Replied { layout, reply } => {
                let header = match self.registry.get(header.to().type_id) {
                    Some(now) if now.layout_hash as Layout != *layout => match former(now, *layout) {
                        Some(then) if then.schema.reply == now.schema.reply => answer(Kind::Reply, reply),
                        // The session converts the reply for its client.
                        Some(then) => answer(Kind::Reply, reply).of_version(then.version),
                        None => return refusal(Code::NoReply),
                    },
                    _ => answer(Kind::Reply, reply),
                };
                Verdict::Answer(header, reply.to_vec())
            }
            Outcome::Running { .. } if used > Some(self.bytes_max.saturating_add(REPEATS_RESERVE_BYTES)) => {
                refusal(Code::TooManyIdempotencyKeys)
            }
            &Outcome::Running { asker, .. } => {
                let (serial, tenant, repeat) = (entry.serial, entry.tenant, header.from().key.0);
                // A checkpoint may contain a repeat that its client's mark does not cover yet.
                if repeat != asker && self.waiting.insert(repeat) {
                    self.running.get_mut(&asker).expect("the key is running").repeats.push(repeat);
                    self.bytes.add(tenant, REPEAT_BYTES);
                    self.changes.change(serial);
                }
                Verdict::Waits
            }
        }
    }

    /// Whether the message has no counterpart in the present layout of its type.
    pub(in crate::device) fn is_unconverted(&self, keyed: &Keyed, header: &Header) -> bool {
        is_unconverted(&self.registry, header, keyed.payload)
    }

    /// Remembers the key of a message that has just been admitted.
    pub(in crate::device) fn insert(&mut self, keyed: &Keyed, header: &Header) {
        let to = header.to();
        let serial = self.next_serial(shard_of(to.key));
        let asker = header.from().key.0;
        let outcome = if header.is(Kind::Ask) { Outcome::Running { asker, of: to.type_id } } else { Outcome::Told };
        let request = Request::new(&self.registry, header, keyed.payload);
        self.changes.admit(serial);
        self.put(keyed.digest, Entry { serial, request, tenant: keyed.tenant, outcome }, Vec::new());
    }

    /// Whether a worker has refused the ask of a running key without running a handler, which frees the key.
    #[inline]
    pub(in crate::device) fn is_freed_by(&self, answer: &Header) -> bool {
        is_refusal(answer) && self.running.contains_key(&answer.to().key.0)
    }

    /// Records the answer to an ask if it has a key, and returns the askers of the repeats that have waited for it.
    #[inline]
    pub(in crate::device) fn complete(&mut self, answer: &Header, payload: &[u8]) -> Vec<u64> {
        let Some(&Running { digest, .. }) = self.running.get(&answer.to().key.0) else { return Vec::new() };
        if self.is_freed_by(answer) {
            return self.remove(&digest).1;
        }
        let outcome = self.outcome_of(&self.entries[&digest], answer, payload);
        self.replace(digest, outcome)
    }

    /// Returns the askers of the first asks of all running keys.
    pub(in crate::device) fn running(&self) -> impl Iterator<Item = u64> {
        self.running.keys().copied()
    }

    /// Returns the askers of the repeats that wait for this asker's answer.
    pub(in crate::device) fn repeats_of(&self, asker: u64) -> &[u64] {
        self.running.get(&asker).map_or(&[], |running| &running.repeats)
    }

    /// Returns the askers of the waiting repeats.
    pub(in crate::device) fn waiting(&self) -> &BTreeSet<u64> {
        &self.waiting
    }

    /// Returns the outcome that a running key has after this answer.
    fn outcome_of(&self, entry: &Entry, answer: &Header, payload: &[u8]) -> Outcome {
        let Outcome::Running { of, .. } = entry.outcome else { unreachable!("only a running key is answered") };
        let bytes = Payload::from_slice(payload);
        match answer.kind() {
            Some(Kind::Reply) => {
                Outcome::Replied { layout: layout_of(&self.registry, of, answer.version()), reply: bytes }
            }
            _ => Outcome::Failed { reason: answer.reason().unwrap_or(Reason::NoReply), text: bytes },
        }
    }

    /// Gives a key its outcome, from which its retention counts. Returns the repeats that have waited.
    fn replace(&mut self, digest: Digest, outcome: Outcome) -> Vec<u64> {
        let serial = self.renewed(self.entries[&digest].serial);
        let (entry, repeats) = self.remove(&digest);
        self.changes.rename(entry.serial, serial);
        self.put(digest, Entry { serial, outcome, ..entry }, Vec::new());
        repeats
    }

    /// Returns the serial for a key whose outcome has just become known.
    fn renewed(&mut self, serial: Serial) -> Serial {
        // The other half of the grace covers the time since `now_us` was set.
        if self.now_us < serial.at_us() + GRACE_US / 2 { serial } else { self.next_serial(serial.shard()) }
    }

    /// Returns an unused serial with the current time.
    fn next_serial(&mut self, shard: usize) -> Serial {
        self.serials.next(self.now_us, shard, |serial| self.by_age.contains_key(&serial))
    }

    fn put(&mut self, digest: Digest, entry: Entry, repeats: Vec<u64>) {
        self.bytes.add(entry.tenant, entry.bytes() + REPEAT_BYTES * repeats.len() as u64);
        if let Outcome::Running { asker, .. } = entry.outcome {
            self.waiting.extend(&repeats);
            self.running.insert(asker, Running { digest, repeats });
        }
        assert!(self.by_age.insert(entry.serial, digest).is_none(), "a serial belongs to one key");
        assert!(self.entries.insert(digest, entry).is_none(), "a key is checked before it is added");
    }

    /// Removes a key that exists. Returns it with its waiting repeats.
    fn remove(&mut self, digest: &Digest) -> (Entry, Vec<u64>) {
        let entry = self.entries.remove(digest).expect("the key exists");
        self.by_age.remove(&entry.serial);
        self.changes.change(entry.serial);
        let repeats = match entry.outcome {
            Outcome::Running { asker, .. } => self.running.remove(&asker).map_or(Vec::new(), |running| running.repeats),
            _ => Vec::new(),
        };
        for repeat in &repeats {
            self.waiting.remove(repeat);
        }
        self.bytes.remove(entry.tenant, entry.bytes() + REPEAT_BYTES * repeats.len() as u64);
        (entry, repeats)
    }

    fn remove_where(&mut self, matches: impl Fn(&Entry) -> bool) {
        let matching: Vec<Digest> =
            self.entries.iter().filter(|(_, entry)| matches(entry)).map(|(digest, _)| *digest).collect();
        for digest in &matching {
            self.remove(digest);
        }
    }
}

/// Whether this is a worker's refusal of an ask, which tells the client that it may retry.
#[inline]
pub(in crate::device) fn is_refusal(answer: &Header) -> bool {
    answer.is(Kind::Error) && answer.reason().is_some_and(Reason::is_lack_of_room)
}

/// Returns the answer to a keyed tell or a claim. It is no [`Kind::Reply`], because those are converted between versions of their type.
pub(in crate::device) fn receipt(tell: &Header, now: Hlc) -> Header {
    Header::new(Kind::Inspected, tell.from(), tell.to(), 0, now)
}
