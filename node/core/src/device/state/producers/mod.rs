//! The marks of named producers in a device's shards, and their directory if the device has that shard. [`ringhold_wire::producer`]
//! describes the protocol.
//!
//! A shard receives a producer's tells in the order of their offsets, and refuses none that may succeed later. So it has accepted all
//! of them below its mark. Every checkpoint contains the marks together with those tells or their effects (`records.rs`).
//!
//! This module uses no clock, socket or disk.

mod directory;
mod records;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use ringhold_actor::id::SHARDS;
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::failpoint;
use ringhold_wire::producer::{Claim, DIRECTORY_SHARD, PRODUCERS_MAX, Request, Response, fenced};
use ringhold_wire::wire::{Code, Failed};

use super::shard_records::Changes;
use crate::membership::shards::ShardSet;
use crate::runtime::failpoint::Failpoint;
use directory::Entry;
pub use directory::Stored;

/// The mark of a shard that does not know the producer. No offset reaches it.
const ABSENT: u64 = u64::MAX;

/// Identifies an instance of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Instance {
    pub tenant: Tenant,
    /// The first half of its client's id.
    pub client: u64,
}

/// A producer's tenant and slot.
type Id = (Tenant, u16);

/// The named producers of one device: see the module's documentation.
#[derive(Default)]
pub struct Producers {
    marks: BTreeMap<Id, Marks>,
    /// The slot of each instance in `marks`, by tenant and client.
    slots: BTreeMap<(Tenant, u64), u16>,
    directory: BTreeMap<Id, Entry>,
    /// The producers whose marks or entry may have changed.
    changes: Changes<Id>,
    /// The records for the checkpoint, as they were at its last note.
    noted: Vec<u8>,
}

/// The marks of one producer in all shards of a device.
pub(in crate::device) struct Marks {
    /// The newest claim that any of the shards knows, and its client.
    claim: Claim,
    client: u64,
    by_shard: Box<[u64; SHARDS]>,
    /// The shards whose marks have changed since the last note of a cut.
    changed: ShardSet,
    /// The shards with noted changes that no checkpoint has committed.
    unsaved: ShardSet,
}

/// The decision about a producer's tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::device) enum Verdict {
    /// Admit it, and then call [`Marks::accept`].
    New,
    Duplicate,
    Fenced,
}

impl Marks {
    #[inline]
    pub(in crate::device) fn check(&self, shard: usize, offset: u64) -> Verdict {
        match self.by_shard[shard] {
            mark if offset >= mark => Verdict::New,
            ABSENT => Verdict::Fenced,
            _ => Verdict::Duplicate,
        }
    }

    #[inline]
    pub(in crate::device) fn accept(&mut self, shard: usize, offset: u64) {
        debug_assert_eq!(self.check(shard, offset), Verdict::New, "a mark never decreases");
        self.set(shard, offset + 1);
    }

    #[inline]
    fn set(&mut self, shard: usize, mark: u64) {
        self.by_shard[shard] = mark;
        self.changed.insert(shard);
    }

    fn remove(&mut self, shards: impl Iterator<Item = usize>) {
        for shard in shards {
            if self.by_shard[shard] != ABSENT {
                self.set(shard, ABSENT);
            }
        }
    }
}

impl Producers {
    /// Returns the marks of an instance, unless it is fenced.
    pub(in crate::device) fn of(&mut self, instance: Instance) -> Option<&mut Marks> {
        let id = (instance.tenant, *self.slots.get(&(instance.tenant, instance.client))?);
        self.changes.admit(id);
        self.marks.get_mut(&id)
    }

    /// Runs a request that was sent to this shard.
    pub(in crate::device) fn answer(
        &mut self,
        request: Request,
        from: Instance,
        shard: usize,
        now_us: u64,
    ) -> Response {
        let invalid = || Err(Failed::new(Code::InvalidRequest, "the request about a producer is invalid"));
        let answer = match request {
            Request::Announce(claim) | Request::Forget(claim) if claim.slot >= PRODUCERS_MAX => invalid(),
            Request::Announce(claim) => self.announce(claim, from, shard),
            Request::Forget(claim) => Ok(self.forget(claim, from.tenant, shard)),
            Request::ReadMark(claim) => Ok(Response::Mark(self.mark(from.tenant, claim, shard))),
            _ if shard != DIRECTORY_SHARD => invalid(),
            Request::Find { name } => self.entry_named(&name, from.tenant),
            Request::Open { name } => self.open(name, from, now_us),
            Request::Delete { name } => self.delete(&name, from, now_us),
            Request::Read => self.read(from),
            Request::Save { position, fingerprint } => self.save(position, fingerprint, from, now_us),
            Request::List { after } => Ok(self.list(&after, from.tenant)),
        };
        answer.unwrap_or_else(Response::Failed)
    }

    /// Returns a shard's mark for the producer that has this claim, or 0.
    fn mark(&self, tenant: Tenant, claim: Claim, shard: usize) -> u64 {
        let marks = self.marks.get(&(tenant, claim.slot)).filter(|marks| marks.claim.created == claim.created);
        marks.map(|marks| marks.by_shard[shard]).filter(|mark| *mark != ABSENT).unwrap_or(0)
    }

    fn announce(&mut self, claim: Claim, from: Instance, shard: usize) -> Result<Response, Failed> {
        let marks = self.claimed(claim, from).filter(|marks| marks.claim == claim).ok_or_else(fenced)?;
        let mut mark = Some(marks.by_shard[shard]).filter(|mark| *mark != ABSENT).unwrap_or(0);
        failpoint!(Failpoint::ForgetsOffsets => mark = 0);
        marks.set(shard, mark);
        Ok(Response::Mark(mark))
    }

    fn forget(&mut self, claim: Claim, tenant: Tenant, shard: usize) -> Response {
        let id = (tenant, claim.slot);
        if let Some(marks) = self.marks.get_mut(&id).filter(|marks| marks.claim.epoch < claim.epoch) {
            marks.remove([shard].into_iter());
            self.changes.admit(id);
        }
        Response::Done
    }

    /// Applies a claim if it is the newest. Returns its producer's marks, or `None` if another producer has the slot by now.
    fn claimed(&mut self, claim: Claim, by: Instance) -> Option<&mut Marks> {
        let id = (by.tenant, claim.slot);
        let marks = self.marks.entry(id).or_insert_with(|| {
            self.slots.insert((by.tenant, by.client), claim.slot);
            let by_shard = vec![ABSENT; SHARDS].try_into().expect("one for each shard");
            Marks { claim, client: by.client, by_shard, changed: ShardSet::default(), unsaved: ShardSet::default() }
        });
        if claim.epoch > marks.claim.epoch {
            if claim.created != marks.claim.created {
                marks.remove(0..SHARDS);
            }
            self.slots.remove(&(by.tenant, marks.client));
            self.slots.insert((by.tenant, by.client), claim.slot);
            (marks.claim, marks.client) = (claim, by.client);
        }
        self.changes.admit(id);
        Some(marks).filter(|marks| marks.claim.created == claim.created)
    }

    /// Whether a tenant has a producer in these shards.
    pub(in crate::device) fn has_any(&self, tenant: Tenant) -> bool {
        self.marks.range(ids_of(tenant)).next().is_some() || self.directory.range(ids_of(tenant)).next().is_some()
    }

    pub(in crate::device) fn is_empty(&self) -> bool {
        self.marks.is_empty() && self.directory.is_empty()
    }

    fn remove(&mut self, is_affected: impl Fn(Tenant) -> bool, shards: &ShardSet) {
        for (id, marks) in self.marks.iter_mut().filter(|((tenant, _), _)| is_affected(*tenant)) {
            marks.remove(shards.iter());
            self.changes.admit(*id);
        }
        if shards.contains(DIRECTORY_SHARD) {
            for (id, _) in self.directory.extract_if(.., |(tenant, _), _| is_affected(*tenant)) {
                self.changes.admit(id);
            }
        }
    }
}

fn ids_of(tenant: Tenant) -> std::ops::Range<Id> {
    (tenant, 0)..(tenant, PRODUCERS_MAX)
}
