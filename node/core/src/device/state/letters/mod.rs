//! The durable dead letters of a device's shards.
//!
//! A letter enters the checkpoint that first covers the failure of its message, and exists only once that is durable. A retry
//! removes it in the checkpoint that first contains the resent message. So every checkpoint has either the message or its letter.
//!
//! Users select letters by numbers that increase on each node. A letter has none until the node *publishes* it.

mod records;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ringhold_actor::id::{TypeId, shard_of};
use ringhold_actor::message::{Header, Reason};
use ringhold_actor::registry::Registry;
use ringhold_actor::tenant::Tenant;
use ringhold_storage::dead_letters::{DeadLetter, DeadLetters, Filter};
use ringhold_wire::frame::session_and_number;

use super::shard_records::{Barriers, Queue, Serial, TenantBytes};
use crate::membership::quotas::Backlog;

/// The memory of a letter beside its encoding: two entries in B-trees at their usual fill, and an allocation.
pub(in crate::device) const LETTER_BYTES: u64 = 240;
/// The usual size of an encoding, without the message and the detail.
const ENCODING_BYTES: u64 = 66;

/// The durable dead letters of one device: see the module's documentation.
#[derive(Default)]
pub struct Letters {
    queue: Queue<Letter>,
    /// The published letters by number, with the fields that filters need.
    published: BTreeMap<u64, (Serial, TypeId, Reason)>,
    unpublished: BTreeSet<Serial>,
    /// The reasons of the letters that this device has committed since the last publication.
    new_reasons: Vec<Reason>,
    /// The memory of all letters, and the part of it for those that wait for their checkpoint.
    bytes: TenantBytes,
    held_bytes: BTreeMap<Tenant, u64>,
    /// How many letters each type has.
    receivers: BTreeMap<(Tenant, TypeId), u64>,
    /// The quota of each tenant. `None` until the node has applied the cluster's settings.
    bytes_max: Option<u64>,
    barriers: Barriers,
}

struct Letter {
    /// See [`DeadLetter::to_bytes`].
    bytes: Box<[u8]>,
    to_type: TypeId,
    reason: Reason,
    /// The tenant whose quota the letter uses.
    tenant: Tenant,
    client: Option<u32>,
    number: Option<Number>,
}

/// Who has sent the message of a letter, and when it failed.
pub(crate) struct Origin {
    pub at_us: u64,
    pub to_type: TypeId,
    pub tenant: Tenant,
    /// The number of the sending client. `None` for an actor.
    pub client: Option<u32>,
}

impl Origin {
    pub fn of(letter: &DeadLetter, registry: &Registry) -> Origin {
        let header = &letter.header;
        let (tenant, client) = (tenant_of(header, registry), client_of(header));
        Origin { at_us: letter.at_us, to_type: header.to().type_id, tenant, client }
    }
}

/// Returns the tenant of a message's receiver, or of its sender if the receiver is shared or unknown.
pub(in crate::device) fn tenant_of(header: &Header, registry: &Registry) -> Tenant {
    let mut tenants = [header.to(), header.from()].into_iter().filter_map(|id| registry.tenant_of(id.type_id));
    tenants.find(|tenant| *tenant != Tenant::DEFAULT).unwrap_or(Tenant::DEFAULT)
}

fn client_of(header: &Header) -> Option<u32> {
    header.from().is_client().then(|| session_and_number(header.from()).0)
}

/// A letter's number, which is valid only on one node.
#[derive(Clone, Copy)]
struct Number {
    node: u64,
    value: u64,
}

impl Letter {
    fn new(letter: &DeadLetter, tenant: Tenant, number: Option<Number>) -> Letter {
        let to_type = letter.header.to().type_id;
        let client = client_of(&letter.header);
        Letter { bytes: letter.to_bytes().into(), to_type, reason: letter.reason, tenant, client, number }
    }

    fn memory_bytes(&self) -> u64 {
        LETTER_BYTES + self.bytes.len() as u64
    }
}

impl Letters {
    pub fn count(&self) -> u64 {
        self.queue.len() as u64
    }

    /// Returns the largest share of the quota that a tenant uses.
    pub fn quota_ratio(&self) -> f64 {
        self.bytes_max.map_or(0.0, |max| self.bytes.largest() as f64 / max.max(1) as f64)
    }

    /// Returns the numbers of the published letters that match, in no particular order.
    pub fn find(&self, filter: &Filter) -> Vec<u64> {
        let matching = |(number, (_, to_type, reason)): (&u64, &(Serial, TypeId, Reason))| {
            (filter.takes_number(*number) && filter.takes_kind(*to_type, *reason)).then_some(*number)
        };
        match &filter.numbers {
            Some(numbers) => {
                numbers.iter().filter_map(|n| self.published.get_key_value(n)).filter_map(matching).collect()
            }
            None => self.published.iter().filter_map(matching).collect(),
        }
    }

    /// Returns the numbers of the published letters from `first` on that `matches` accepts.
    pub(crate) fn numbers_from(&self, first: u64, matches: impl Fn(u64, &Origin) -> bool) -> Vec<u64> {
        let matching = self.published.range(first..).filter(|(number, (serial, ..))| {
            let Letter { to_type, tenant, client, .. } = *self.queue.get(*serial).expect("a published letter exists");
            matches(**number, &Origin { at_us: serial.at_us(), to_type, tenant, client })
        });
        matching.map(|(number, _)| *number).collect()
    }

    /// Returns a published letter.
    pub fn get(&self, number: u64) -> Option<DeadLetter> {
        let letter = self.queue.get(self.published.get(&number)?.0).expect("a published letter exists");
        Some(DeadLetter::from_bytes(&letter.bytes).expect("the letter was checked"))
    }

    /// Sets the quota, which also lets the device's letters become durable.
    pub(crate) fn allow(&mut self, bytes_max: u64) {
        self.bytes_max = Some(bytes_max);
    }

    pub(in crate::device) fn are_allowed(&self) -> bool {
        self.bytes_max.is_some()
    }

    pub(in crate::device) fn quota_bytes(&self) -> u64 {
        self.bytes_max.unwrap_or(u64::MAX)
    }

    /// Returns the memory beyond the quota, of all tenants.
    pub(in crate::device) fn excess_bytes(&self) -> u64 {
        self.bytes.above(self.quota_bytes()).map(|(_, bytes)| bytes - self.quota_bytes()).sum()
    }

    /// Returns the tenants that exceed the quota, each with the receivers of its letters.
    pub(in crate::device) fn full_quotas(&self) -> impl Iterator<Item = (Tenant, Vec<TypeId>, Backlog)> {
        self.bytes.above(self.quota_bytes()).map(|(tenant, bytes)| {
            let types = self.receivers.keys().filter(|(of, _)| *of == tenant).map(|(_, to_type)| *to_type);
            (tenant, types.collect(), Backlog::Letters { is_doubled: bytes / 2 > self.quota_bytes() })
        })
    }

    /// Whether any tenant has exceeded its quota.
    #[inline]
    pub(in crate::device) fn is_any_full(&self) -> bool {
        self.bytes_max.is_some_and(|max| self.bytes.largest() > max)
    }

    pub(in crate::device) fn is_full(&self, tenant: Tenant) -> bool {
        self.bytes.of(tenant) > self.quota_bytes()
    }

    /// Counts a letter that waits for its checkpoint towards the quota. `bytes` is the size of its message and its detail.
    pub(in crate::device) fn count_held(&mut self, tenant: Tenant, bytes: usize) {
        let bytes = LETTER_BYTES + ENCODING_BYTES + bytes as u64;
        self.bytes.add(tenant, bytes);
        *self.held_bytes.entry(tenant).or_default() += bytes;
    }

    /// Reverts all calls of [`Letters::count_held`].
    pub(in crate::device) fn forget_held(&mut self) {
        for (tenant, bytes) in std::mem::take(&mut self.held_bytes) {
            self.bytes.remove(tenant, bytes);
        }
    }

    /// Adds a letter to the checkpoint of the closed cut.
    pub(in crate::device) fn stage(&mut self, letter: &DeadLetter, tenant: Tenant) {
        self.queue.stage(letter.at_us, shard_of(letter.header.to().key), Letter::new(letter, tenant, None));
    }

    /// Returns the lowest number that is above those that the unpublished letters already have on this `node`.
    pub(crate) fn unused_number(&self, node: u64) -> u64 {
        let numbers = self.unpublished.iter().filter_map(|serial| self.queue.get(*serial)?.number);
        numbers.filter(|number| number.node == node).map(|number| number.value + 1).max().unwrap_or(0)
    }

    /// Gives the unpublished letters numbers from the store of the `node`. A letter keeps a number that it already has there.
    pub(crate) fn publish(&mut self, node: u64, store: &dyn DeadLetters) {
        if self.unpublished.is_empty() {
            return;
        }
        let mut unnumbered = Vec::new();
        // The store may have lost its last writes.
        let lowest = self.unused_number(node);
        for serial in std::mem::take(&mut self.unpublished) {
            let letter = self.queue.get(serial).expect("an unpublished letter exists");
            match letter.number.filter(|number| number.node == node && !self.published.contains_key(&number.value)) {
                Some(Number { value, .. }) => {
                    self.published.insert(value, (serial, letter.to_type, letter.reason));
                }
                None => unnumbered.push(serial),
            }
        }
        let first = store.take_numbers(unnumbered.len() as u64, lowest);
        for (value, serial) in (first..).zip(&unnumbered) {
            let letter = self.queue.change(*serial);
            letter.number = Some(Number { node, value });
            let replaced = self.published.insert(value, (*serial, letter.to_type, letter.reason));
            assert!(replaced.is_none(), "the store's numbers are new");
        }
        if !unnumbered.is_empty() {
            self.barrier();
        }
        if !self.new_reasons.is_empty() {
            store.count_durable(&std::mem::take(&mut self.new_reasons));
        }
    }

    /// Returns the shard of a published letter.
    pub(in crate::device) fn shard_of(&self, number: u64) -> Option<usize> {
        Some(self.published.get(&number)?.0.shard())
    }

    /// Removes a published letter.
    pub(in crate::device) fn remove(&mut self, number: u64) {
        self.remove_record(self.published[&number].0);
    }

    /// Marks this moment. Once the barrier [is durable](Letters::is_durable), so are all earlier removals and admitted messages.
    pub(crate) fn barrier(&mut self) -> u64 {
        self.barriers.set()
    }

    pub(crate) fn is_durable(&self, barrier: u64) -> bool {
        self.barriers.is_durable(barrier)
    }

    /// Returns a counter that increases whenever a checkpoint has something new to store.
    pub(in crate::device) fn changes(&self) -> u64 {
        self.barriers.last()
    }

    /// Accounts for a letter that has joined the queue.
    fn add(&mut self, serial: Serial) {
        let letter = self.queue.get(serial).expect("the letter was just added");
        self.bytes.add(letter.tenant, letter.memory_bytes());
        *self.receivers.entry((letter.tenant, letter.to_type)).or_default() += 1;
        self.unpublished.insert(serial);
    }

    fn remove_record(&mut self, serial: Serial) {
        let letter = self.queue.remove(serial);
        self.bytes.remove(letter.tenant, letter.memory_bytes());
        let receiver = (letter.tenant, letter.to_type);
        if *self.receivers.entry(receiver).and_modify(|count| *count -= 1).or_default() == 0 {
            self.receivers.remove(&receiver);
        }
        if !self.unpublished.remove(&serial) {
            let number = letter.number.expect("a published letter has a number");
            self.published.remove(&number.value);
        }
        self.barrier();
    }

    fn remove_where(&mut self, matches: impl Fn(Serial, &Letter) -> bool) {
        let matching: Vec<Serial> =
            self.queue.iter().filter(|(serial, letter)| matches(*serial, letter)).map(|(serial, _)| serial).collect();
        for serial in matching {
            self.remove_record(serial);
        }
    }
}
