//! The directory of named producers: the name, the current instance and the saved position of each.

use ringhold_actor::id::SHARDS;
use ringhold_actor::tenant::Tenant;
use ringhold_wire::producer::{
    Claim, FINGERPRINT_BYTES_MAX, LISTED_MAX, PRODUCERS_MAX, ProducerInfo, Response, check_name, fenced,
};
use ringhold_wire::wire::{Code, Failed};

use super::{Id, Instance, Producers, ids_of};

/// A slot of the directory. It outlives a deleted producer, so that the slot's epochs keep increasing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Entry {
    /// Empty if the slot is free.
    pub name: String,
    pub claim: Claim,
    /// The client that has the claim.
    pub client: u64,
    pub position: u64,
    pub active_us: u64,
    /// Describes the source, for the producer's next instance.
    pub fingerprint: Vec<u8>,
}

impl Entry {
    fn response(&self) -> Response {
        Response::Entry { claim: self.claim, position: self.position, fingerprint: self.fingerprint.clone() }
    }
}

/// The progress of a producer in a backup.
pub struct Stored {
    pub name: String,
    /// See [`Claim::created`].
    pub created: u64,
    pub position: u64,
    /// One more than the highest offset that had arrived, and at least the position.
    pub reached: u64,
}

impl Producers {
    /// Lists a tenant's producers. The records of all shards must have been restored.
    pub fn stored(&self, tenant: Tenant) -> Vec<Stored> {
        let entries = self.directory.range(ids_of(tenant)).map(|(_, entry)| entry);
        let stored = |Entry { name, claim, position, .. }: &Entry| Stored {
            name: name.clone(),
            created: claim.created,
            position: *position,
            reached: (0..SHARDS).map(|shard| self.mark(tenant, *claim, shard)).fold(*position, u64::max),
        };
        entries.filter(|entry| !entry.name.is_empty()).map(stored).collect()
    }

    pub(super) fn entry_named(&self, name: &str, tenant: Tenant) -> Result<Response, Failed> {
        check_name(name).map_err(|why| Failed::new(Code::InvalidRequest, why))?;
        let entry = self.directory.get(&self.slot_for(name, tenant)?).filter(|entry| entry.name == name);
        Ok(entry.map_or(Response::Done, Entry::response))
    }

    pub(super) fn open(&mut self, name: String, by: Instance, now_us: u64) -> Result<Response, Failed> {
        check_name(&name).map_err(|why| Failed::new(Code::InvalidRequest, why))?;
        if self.assigned_to(by).is_some() {
            return Ok(Response::Done);
        }
        let id = self.slot_for(&name, by.tenant)?;
        let entry = self.assign(id, by, now_us);
        if entry.name.is_empty() {
            (entry.name, entry.claim.created) = (name, entry.claim.epoch);
        }
        Ok(Response::Done)
    }

    pub(super) fn delete(&mut self, name: &str, by: Instance, now_us: u64) -> Result<Response, Failed> {
        check_name(name).map_err(|why| Failed::new(Code::InvalidRequest, why))?;
        if self.assigned_to(by).is_none() {
            let missing = || Failed::new(Code::NotFound, format!("there is no producer `{name}`"));
            let entry = self.assign(self.find(by.tenant, |entry| entry.name == name).ok_or_else(missing)?, by, now_us);
            (entry.name, entry.position, entry.fingerprint) = Default::default();
        }
        Ok(Response::Done)
    }

    pub(super) fn read(&self, by: Instance) -> Result<Response, Failed> {
        Ok(self.directory[&self.assigned_to(by).ok_or_else(fenced)?].response())
    }

    pub(super) fn save(
        &mut self,
        position: u64,
        fingerprint: Option<Vec<u8>>,
        by: Instance,
        now_us: u64,
    ) -> Result<Response, Failed> {
        let id = self.assigned_to(by).filter(|id| !self.directory[id].name.is_empty()).ok_or_else(fenced)?;
        let entry = self.directory.get_mut(&id).expect("it was just found");
        if let Some(fingerprint) = fingerprint {
            if fingerprint.len() > FINGERPRINT_BYTES_MAX {
                return Err(Failed::new(Code::InvalidRequest, "the fingerprint of the source is too long"));
            }
            entry.fingerprint = fingerprint;
        }
        if position > entry.position {
            (entry.position, entry.active_us) = (position, now_us);
        }
        self.changes.admit(id);
        Ok(Response::Done)
    }

    pub(super) fn list(&self, after: &str, tenant: Tenant) -> Response {
        let entries = self.directory.range(ids_of(tenant)).map(|(_, entry)| entry);
        let mut later: Vec<&Entry> = entries.filter(|entry| entry.name.as_str() > after).collect();
        later.sort_unstable_by_key(|entry| &entry.name);
        let info = |entry: &Entry| ProducerInfo::new(entry.name.clone(), entry.position, entry.active_us);
        Response::Listed(later.into_iter().take(LISTED_MAX).map(info).collect())
    }

    /// Returns the slot of the producer with this name, or else a free one.
    fn slot_for(&self, name: &str, tenant: Tenant) -> Result<Id, Failed> {
        let is_free = |id: &Id| self.directory.get(id).is_none_or(|entry| entry.name.is_empty());
        let free = || (0..PRODUCERS_MAX).map(|slot| (tenant, slot)).find(is_free);
        self.find(tenant, |entry| entry.name == name).or_else(free).ok_or_else(|| {
            let why = format!("the tenant already has {PRODUCERS_MAX}. Delete some with `ringhold producer delete`");
            Failed::new(Code::TooManyProducers, format!("cannot create the producer `{name}`: {why}"))
        })
    }

    /// Gives a slot to an instance, with a new epoch. The epoch follows the clock, so it also exceeds those that shards remember after
    /// the directory's data was lost.
    fn assign(&mut self, id: Id, to: Instance, now_us: u64) -> &mut Entry {
        self.changes.admit(id);
        let entry = self.directory.entry(id).or_default();
        entry.claim = Claim { slot: id.1, epoch: now_us.max(entry.claim.epoch + 1), ..entry.claim };
        (entry.client, entry.active_us) = (to.client, now_us);
        entry
    }

    fn assigned_to(&self, instance: Instance) -> Option<Id> {
        self.find(instance.tenant, |entry| entry.client == instance.client)
    }

    fn find(&self, tenant: Tenant, matches: impl Fn(&Entry) -> bool) -> Option<Id> {
        self.directory.range(ids_of(tenant)).find(|(_, entry)| matches(entry)).map(|(id, _)| *id)
    }
}
