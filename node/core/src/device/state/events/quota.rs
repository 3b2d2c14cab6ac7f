//! Limits the memory of each tenant's events, and their age.
//!
//! Beyond the quota, clients' messages to the emitting types wait. Timers and other actors cannot be made to wait, so beyond twice the
//! quota, new events displace the oldest.

use std::collections::BTreeMap;

use ringhold_actor::id::{ActorId, TypeId, shard_of};
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::state::Opening;
use ringhold_wire::settings::EVENT_BYTES;

use super::log::Log;
use super::{Events, FIRST_US};

/// Beyond this many quotas, events are dropped.
const OVERFLOW_QUOTAS: u64 = 2;
/// While no checkpoint commits, a type's new events are dropped beyond this many quotas, or default quotas if those are larger. Their
/// estimate is several times what a commit would leave of them.
const HELD_QUOTAS: u64 = 8;
/// How often the shards are searched for events that are too old.
const EXPIRY_INTERVAL_US: u64 = 500_000;
const WARNING_INTERVAL_US: u64 = 60_000_000;

/// How the dispatcher handles an event in a device's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::device) enum Fate {
    /// It must be held for its checkpoint.
    Held,
    /// It has no consumer.
    Discarded,
    /// The next checkpoint stores a gap for it.
    Lost,
}

pub(super) struct Quota {
    bytes_max: u64,
    /// The tenants that exceed it.
    full: Vec<Tenant>,
    /// The largest memory of one tenant's events.
    largest_bytes: u64,
    /// How many events became gaps for lack of room, and because of their age.
    dropped: u64,
    expired: u64,
    /// When old events were last searched for, and when a full quota was last logged.
    expired_us: u64,
    warned_us: u64,
}

impl Default for Quota {
    fn default() -> Quota {
        Quota {
            bytes_max: u64::MAX,
            full: Vec::new(),
            largest_bytes: 0,
            dropped: 0,
            expired: 0,
            expired_us: 0,
            warned_us: 0,
        }
    }
}

impl Events {
    pub(in crate::device) fn set_quota(&mut self, bytes_max: u64) {
        if std::mem::replace(&mut self.quota.bytes_max, bytes_max) != bytes_max {
            self.check_quota();
        }
    }

    /// Decides whether to hold or drop an event in the device's output. Call [`Events::check_quota`] after the last event.
    #[inline]
    pub(in crate::device) fn sort(&mut self, emitter: ActorId, payload_bytes: usize) -> Fate {
        let shard = shard_of(emitter.key);
        let Some(log) = self.logs.get_mut(&emitter.type_id).filter(|log| log.queue(shard).is_some()) else {
            return Fate::Discarded;
        };
        if log.held_bytes > self.quota.bytes_max.max(EVENT_BYTES).saturating_mul(HELD_QUOTAS) {
            *self.unheld.entry((emitter.type_id, shard)).or_default() += 1;
            self.quota.dropped += 1;
            return Fate::Lost;
        }
        log.count_held(payload_bytes);
        Fate::Held
    }

    /// Counts an event that still waits for its checkpoint.
    pub(in crate::device) fn count_held(&mut self, emitter: ActorId, payload_bytes: usize) {
        if let Some(log) = self.logs.get_mut(&emitter.type_id) {
            log.count_held(payload_bytes);
        }
    }

    /// Stops counting the events that wait for their checkpoint.
    pub(in crate::device) fn forget_held(&mut self) {
        for log in self.logs.values_mut() {
            log.held_bytes = 0;
        }
    }

    /// Finds the tenants that exceed the quota.
    pub(in crate::device) fn check_quota(&mut self) {
        let mut bytes = BTreeMap::<Tenant, u64>::new();
        for log in self.logs.values() {
            *bytes.entry(log.tenant).or_default() += log.bytes + log.held_bytes;
        }
        self.quota.largest_bytes = bytes.values().copied().max().unwrap_or(0);
        bytes.retain(|_, bytes| *bytes > self.quota.bytes_max);
        self.quota.full = bytes.into_keys().collect();
    }

    #[inline]
    pub(in crate::device) fn is_any_full(&self) -> bool {
        !self.quota.full.is_empty()
    }

    /// Whether clients' messages to a type must wait. A type whose consumers have acknowledged everything does not wait for others.
    pub(in crate::device) fn blocks(&self, type_id: TypeId) -> bool {
        let is_blocked = |log: &Log| self.quota.full.contains(&log.tenant) && log.bytes + log.held_bytes > 0;
        self.is_any_full() && self.logs.get(&type_id).is_some_and(is_blocked)
    }

    /// Returns the consumer that is most to blame if a type is blocked. `None` if the events only wait for their checkpoint.
    pub(crate) fn slowest_consumer(&self, blocked: TypeId) -> Option<&Opening> {
        let tenant = self.logs.get(&blocked)?.tenant;
        let largest = self.logs.values().filter(|log| log.tenant == tenant).max_by_key(|log| log.bytes)?;
        let id = largest.slowest_consumer()?;
        self.consumers.iter().find(|consumer| consumer.claim.consumer == id).map(|consumer| &consumer.opening)
    }

    /// Returns the largest share of the quota that a tenant uses.
    pub(crate) fn quota_ratio(&self) -> f64 {
        self.quota.largest_bytes as f64 / self.quota.bytes_max.max(1) as f64
    }

    pub(crate) fn dropped(&self) -> u64 {
        self.quota.dropped
    }

    pub(crate) fn expired(&self) -> u64 {
        self.quota.expired
    }

    /// Logs which consumers make messages wait, at most once a minute.
    pub(in crate::device) fn warn_if_full(&mut self, now_us: u64) {
        if !self.is_any_full() || now_us.abs_diff(self.quota.warned_us) < WARNING_INTERVAL_US {
            return;
        }
        self.quota.warned_us = now_us;
        for tenant in &self.quota.full {
            let any_type = self.logs.iter().find(|(_, log)| log.tenant == *tenant).map(|(type_id, _)| *type_id);
            if let Some(Opening { type_name, name, .. }) = any_type.and_then(|type_id| self.slowest_consumer(type_id)) {
                tracing::warn!(
                    actor_type = type_name,
                    consumer = name,
                    "messages wait because events exceed their quota: run or delete the consumer, or raise `event_bytes`"
                );
            }
        }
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

    /// Makes room for the bytes that a checkpoint has added to a tenant's events. It drops no more than that, so that neither a lower
    /// quota nor arriving shards destroy a backlog.
    pub(super) fn displace(&mut self, tenant: Tenant, added_bytes: u64) {
        let mut logs: Vec<&mut Log> = self.logs.values_mut().filter(|log| log.tenant == tenant).collect();
        let bytes: u64 = logs.iter().map(|log| log.bytes).sum();
        let mut excess = bytes.saturating_sub(self.quota.bytes_max.saturating_mul(OVERFLOW_QUOTAS)).min(added_bytes);
        logs.sort_by_key(|log| log.bytes);
        while excess > 0
            && let Some(largest) = logs.pop()
        {
            let before = largest.bytes;
            self.quota.dropped += largest.drop_oldest(excess, u64::MAX);
            excess = excess.saturating_sub(before - largest.bytes);
        }
    }
}
