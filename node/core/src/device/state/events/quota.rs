//! Limits the memory of each tenant's events, and their age.
//!
//! Events that a consumer needs are never dropped for lack of room: beyond the quota, their causes wait instead. The events of a type
//! without consumers use the rest of the quota, and the oldest of them make room for all others.

use std::collections::BTreeMap;

use ringhold_actor::id::TypeId;
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::state::Opening;

use super::log::Log;
use super::{Events, FIRST_US};
use crate::membership::quotas::Backlog;

/// Events without consumers are dropped in portions of this part of the quota, because that visits every shard.
const DROPPED_PARTS: u64 = 32;
/// How often the shards are searched for events that are too old.
const EXPIRY_INTERVAL_US: u64 = 500_000;

pub(super) struct Quota {
    bytes_max: u64,
    /// The tenants that exceed it.
    full: Vec<Tenant>,
    /// The largest memory of one tenant's events, and the memory of all tenants beyond the quota.
    largest_bytes: u64,
    excess_bytes: u64,
    /// How many events became gaps for lack of a consumer, and because of their age.
    discarded: u64,
    expired: u64,
    /// When old events were last searched for.
    expired_us: u64,
}

impl Default for Quota {
    fn default() -> Quota {
        Quota {
            bytes_max: u64::MAX,
            full: Vec::new(),
            largest_bytes: 0,
            excess_bytes: 0,
            discarded: 0,
            expired: 0,
            expired_us: 0,
        }
    }
}

impl Events {
    pub(in crate::device) fn set_quota(&mut self, bytes_max: u64) {
        if std::mem::replace(&mut self.quota.bytes_max, bytes_max) != bytes_max {
            self.drop_unclaimed();
            self.changed();
        }
    }

    pub(in crate::device) fn quota_bytes(&self) -> u64 {
        self.quota.bytes_max
    }

    pub(in crate::device) fn excess_bytes(&self) -> u64 {
        self.quota.excess_bytes
    }

    /// Counts an event that waits for its checkpoint. Returns false if its type is unknown and has no consumers. Call
    /// [`Events::check_quota`] after the last event.
    #[inline]
    pub(in crate::device) fn count_held(
        &mut self,
        emitter: TypeId,
        tenant: impl FnOnce() -> Option<Tenant>,
        payload_bytes: usize,
    ) -> bool {
        self.log_of(emitter, tenant).map(|log| log.count_held(payload_bytes)).is_some()
    }

    /// Stops counting the events that wait for their checkpoint.
    pub(in crate::device) fn forget_held(&mut self) {
        for log in self.logs.values_mut() {
            log.held_bytes = 0;
        }
    }

    /// Finds the tenants that exceed the quota.
    pub(in crate::device) fn check_quota(&mut self) {
        let mut bytes = self.by_tenant(|log| log.needed_bytes() + log.held_bytes);
        self.quota.largest_bytes = bytes.values().copied().max().unwrap_or(0);
        bytes.retain(|_, bytes| *bytes > self.quota.bytes_max);
        self.quota.excess_bytes = bytes.values().map(|bytes| bytes - self.quota.bytes_max).sum();
        self.quota.full = bytes.into_keys().collect();
    }

    fn by_tenant(&self, bytes_of: impl Fn(&Log) -> u64) -> BTreeMap<Tenant, u64> {
        let mut bytes = BTreeMap::new();
        for log in self.logs.values() {
            *bytes.entry(log.tenant).or_default() += bytes_of(log);
        }
        bytes
    }

    /// Returns the tenants whose committed events exceed the quota, each with the types that have unacknowledged events.
    pub(in crate::device) fn full_quotas(&self) -> impl Iterator<Item = (Tenant, Vec<TypeId>, Backlog)> {
        let full = self.by_tenant(Log::needed_bytes).into_iter().filter(|(_, bytes)| *bytes > self.quota.bytes_max);
        full.filter_map(|(tenant, _)| {
            let logs = self.logs.iter().filter(|(_, log)| log.tenant == tenant && log.needed_bytes() > 0);
            let types: Vec<TypeId> = logs.map(|(type_id, _)| *type_id).collect();
            let Opening { type_name, name, .. } = self.slowest_consumer(types[0])?;
            Some((tenant, types, Backlog::Events { type_name: type_name.clone(), consumer: name.clone() }))
        })
    }

    #[inline]
    pub(in crate::device) fn is_any_full(&self) -> bool {
        !self.quota.full.is_empty()
    }

    /// Whether consumers could free a significant amount of memory.
    pub(crate) fn awaits_consumers(&self) -> bool {
        self.is_any_full() || self.quota.largest_bytes > 1 << 20
    }

    /// Whether clients' messages to a type must wait. A type whose consumers have acknowledged everything does not wait for others.
    pub(in crate::device) fn blocks(&self, type_id: TypeId) -> bool {
        let is_blocked = |log: &Log| self.quota.full.contains(&log.tenant) && log.needed_bytes() + log.held_bytes > 0;
        self.is_any_full() && self.logs.get(&type_id).is_some_and(is_blocked)
    }

    /// Returns the consumer that is most to blame if a type is blocked. `None` if the events only wait for their checkpoint.
    pub(crate) fn slowest_consumer(&self, blocked: TypeId) -> Option<&Opening> {
        let tenant = self.logs.get(&blocked)?.tenant;
        let largest = self.logs.values().filter(|log| log.tenant == tenant).max_by_key(|log| log.needed_bytes())?;
        let id = largest.slowest_consumer()?;
        self.consumers.iter().find(|consumer| consumer.claim.consumer == id).map(|consumer| &consumer.opening)
    }

    /// Returns the largest share of the quota that a tenant uses.
    pub(crate) fn quota_ratio(&self) -> f64 {
        self.quota.largest_bytes as f64 / self.quota.bytes_max.max(1) as f64
    }

    pub(crate) fn discarded(&self) -> u64 {
        self.quota.discarded
    }

    pub(crate) fn expired(&self) -> u64 {
        self.quota.expired
    }

    /// Drops the events that were committed more than `retention_ms` ago.
    pub(in crate::device) fn expire(&mut self, retention_ms: u64, now_us: u64) {
        if now_us.abs_diff(self.quota.expired_us) < EXPIRY_INTERVAL_US {
            return;
        }
        self.quota.expired_us = now_us;
        let before = now_us.saturating_sub(FIRST_US).saturating_sub(retention_ms.saturating_mul(1_000));
        let bytes = |events: &Events| events.logs.values().map(|log| log.bytes).sum::<u64>();
        let stored_bytes = bytes(self);
        self.quota.expired += self.logs.values_mut().map(|log| log.drop_oldest(u64::MAX, before)).sum::<u64>();
        if bytes(self) < stored_bytes {
            self.changed();
        }
    }

    /// Drops the oldest events of types without consumers, while their tenant exceeds the quota.
    pub(super) fn drop_unclaimed(&mut self) {
        let bytes_max = self.quota.bytes_max;
        for (tenant, bytes) in self.by_tenant(|log| log.bytes).into_iter().filter(|(_, bytes)| *bytes > bytes_max) {
            let mut logs: Vec<_> =
                self.logs.values_mut().filter(|log| log.tenant == tenant && log.is_unclaimed()).collect();
            logs.sort_by_key(|log| log.bytes);
            let mut excess = bytes - bytes_max + bytes_max / DROPPED_PARTS;
            while excess > 0
                && let Some(largest) = logs.pop()
            {
                let before = largest.bytes;
                self.quota.discarded += largest.drop_oldest(excess, u64::MAX);
                excess = excess.saturating_sub(before - largest.bytes);
            }
        }
    }
}
