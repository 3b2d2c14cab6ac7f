//! Stops the causes of further events and dead letters while those exceed their quota. Nothing that was accepted is discarded.
//!
//! 1. The device's own quota makes messages to the types that fill it wait at once: see `events.rs` and `letters.rs`.
//! 2. [`Holds`] extend that to all devices, to the types that send to those types, and to timers. They follow within a poll.
//!    They also end for all senders together. Otherwise, direct senders would refill one device after another, and starve the rest.
//! 3. Actors that keep each other busy need no message from outside. Once they have used up a reserve, the device pauses.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use ringhold_actor::id::TypeId;
use ringhold_actor::message::{Header, Kind};
use ringhold_actor::registry::Registry;
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::state::DeviceNumber;

use super::Dispatcher;
use crate::membership::quotas::{Backlog, FullQuota};

/// How much a device's events and dead letters may grow beyond their quotas before it pauses.
pub(crate) const RESERVE_BYTES: u64 = 64 << 20;

/// The full quotas of the cluster, and the messages that must wait for them.
#[derive(Default)]
pub(crate) struct Holds {
    /// Each quota with the types that send to its types, directly or through others.
    causes: Vec<(FullQuota, BTreeSet<TypeId>)>,
    /// The types whose due timers wait, by tenant and index in the registry.
    pub(super) timers: Vec<(Tenant, usize)>,
}

impl Holds {
    /// The actors of the `shared` types belong to all tenants.
    pub fn new(quotas: Vec<FullQuota>, registry: &Registry, shared: &[TypeId]) -> Holds {
        let with_senders = |quota: FullQuota| {
            let senders = senders_to(&quota.types, registry, shared);
            (quota, senders)
        };
        let causes: Vec<_> = quotas.into_iter().map(with_senders).collect();
        let held: BTreeSet<_> = causes.iter().flat_map(|(quota, senders)| quota.types.iter().chain(senders)).collect();
        let timers = held.into_iter().filter_map(|id| registry.tenant_of(*id).zip(registry.index_of(*id))).collect();
        Holds { causes, timers }
    }

    pub fn quotas(&self) -> impl Iterator<Item = &FullQuota> {
        self.causes.iter().map(|(quota, _)| quota)
    }

    /// Whether the letters of this type fill a quota on any device.
    pub fn has_letters_of(&self, type_id: TypeId) -> bool {
        self.quotas().any(|quota| matches!(quota.backlog, Backlog::Letters { .. }) && quota.types.contains(&type_id))
    }

    /// Returns a quota that a new message from outside could add to, except by becoming a letter itself.
    pub fn cause_for(&self, header: &Header, is_retry: bool) -> Option<&FullQuota> {
        let to = header.to().type_id;
        let applies = |quota: &FullQuota, is_sender: bool| match quota.backlog {
            Backlog::Events { .. } => (is_sender || quota.types.contains(&to)) && header.is_for_handlers(),
            // A retry frees its own letter, and an ask may repair the actors whose messages fail.
            Backlog::Letters { .. } if is_retry || !is_sender => false,
            Backlog::Letters { is_doubled } => {
                header.kind().is_some_and(Kind::is_one_way) || is_doubled && header.is_for_handlers()
            }
        };
        let cause = self.causes.iter().find(|(quota, senders)| applies(quota, senders.contains(&to)));
        cause.map(|(quota, _)| quota)
    }
}

/// Returns the types whose actors send to these, directly or through others.
fn senders_to(types: &[TypeId], registry: &Registry, shared: &[TypeId]) -> BTreeSet<TypeId> {
    let mut senders = BTreeSet::new();
    let mut receivers = types.to_vec();
    while let Some(receiver) = receivers.pop() {
        let Some(tenant) = registry.tenant_of(receiver) else { continue };
        let plain = registry.plain(receiver);
        for sender in registry.types().iter().filter(|of| of.receivers.contains(&plain)).map(|of| of.type_id) {
            // Shared actors run as the default tenant.
            let can_send = |of: &Tenant| {
                (*of == tenant || shared.contains(&plain)) && (*of == Tenant::DEFAULT || !shared.contains(&sender))
            };
            let ids = Tenant::all().filter(can_send).map(|of| sender.of_tenant(of));
            receivers.extend(ids.filter(|id| senders.insert(*id)));
        }
    }
    senders
}

/// Decides when a device pauses. Only growth counts, so that a move, a restore or a lower quota pauses nothing.
#[derive(Default)]
pub(super) struct Reserve {
    /// The quotas and the count of adoptions from which the baseline dates.
    circumstances: Option<[u64; 3]>,
    /// The least excess since then.
    baseline_bytes: u64,
    is_used_up: bool,
}

impl Reserve {
    /// `excess_bytes` is the memory beyond all quotas.
    fn update(&mut self, circumstances: [u64; 3], excess_bytes: u64) {
        let is_same = self.circumstances.replace(circumstances) == Some(circumstances);
        self.baseline_bytes = if is_same { self.baseline_bytes.min(excess_bytes) } else { excess_bytes };
        self.is_used_up = excess_bytes - self.baseline_bytes > RESERVE_BYTES;
    }
}

impl Dispatcher {
    /// Returns the quotas that this device's stored events and letters exceed.
    pub(crate) fn full_quotas(&self, device: DeviceNumber) -> Vec<FullQuota> {
        let records = &self.pending.records;
        let full = records.letters.full_quotas().chain(records.events.full_quotas());
        full.map(|(Tenant(tenant), types, backlog)| FullQuota { device, tenant, types, backlog }).collect()
    }

    /// Applies the cluster's full quotas. Call it regularly.
    pub(crate) fn follow_holds(&mut self, holds: &Arc<Holds>) {
        if self.journal.is_on() {
            self.holds = holds.clone();
            self.link.segment().hold_timers(&holds.timers);
            self.follow_reserve();
        }
    }

    pub(crate) fn holds(&self) -> &Holds {
        &self.holds
    }

    /// Whether the device runs no handler, because its events and letters have used up the reserve.
    pub(crate) fn is_paused(&self) -> bool {
        self.reserve.is_used_up
    }

    /// Whether any message from a client may have to wait for a quota.
    #[inline]
    pub(super) fn is_any_quota_full(&self) -> bool {
        let records = &self.pending.records;
        records.letters.is_any_full() || records.events.is_any_full() || !self.holds.causes.is_empty()
    }

    /// Whether a client's message must wait for a quota.
    pub(super) fn waits_for_quota(&self, header: &Header) -> bool {
        self.waits_for_letters(header)
            || self.waits_for_events(header)
            || self.holds.cause_for(header, false).is_some()
            || self.is_paused() && header.is_for_handlers()
    }

    /// Whether the message of a retried letter must wait for a quota.
    pub(crate) fn retry_waits_for_quota(&self, header: &Header) -> bool {
        self.waits_for_events(header) || self.holds.cause_for(header, true).is_some()
    }

    /// Pauses or resumes the device. Call it after its events or letters have changed.
    pub(super) fn follow_reserve(&mut self) {
        let (letters, events) = (&self.pending.records.letters, &self.pending.records.events);
        let circumstances = [letters.quota_bytes(), events.quota_bytes(), self.adoptions.taken()];
        self.reserve.update(circumstances, letters.excess_bytes() + events.excess_bytes());
        let pause = &self.link.segment().node().pause;
        // The workers poll this cache line.
        if pause.load(Relaxed) != u32::from(self.reserve.is_used_up) {
            pause.store(self.reserve.is_used_up.into(), Relaxed);
        }
    }

    /// Gives a paused device another reserve, so that it consumes its admitted messages.
    pub(super) fn renew_reserve(&mut self) {
        if self.is_paused() {
            self.reserve = Reserve::default();
            self.follow_reserve();
        }
    }
}

#[cfg(test)]
mod tests {
    use ringhold_actor::hlc::Hlc;
    use ringhold_actor::id::{ActorId, Key};

    use super::*;

    #[test]
    fn a_quota_of_another_device_holds_the_types_that_fill_it() {
        let (full, other) = (TypeId(7), TypeId(8));
        let holds = |backlog| {
            let quota = FullQuota { device: 1, tenant: 0, types: vec![full], backlog };
            Holds::new(vec![quota], &Registry::new(), &[])
        };
        let ask = |type_id| {
            let actor = ActorId::new(type_id, Key(1));
            Header::new(Kind::Ask, actor, actor, 0, Hlc(0))
        };
        let events = holds(Backlog::Events { type_name: "plane".into(), consumer: "archive".into() });
        assert!(events.cause_for(&ask(full), false).is_some() && events.cause_for(&ask(other), false).is_none());
        assert!(!events.has_letters_of(full));

        let letters = holds(Backlog::Letters { is_doubled: true });
        assert!(letters.has_letters_of(full) && !letters.has_letters_of(other));
        assert!(letters.cause_for(&ask(full), false).is_none(), "an ask may repair the actor");
    }

    #[test]
    fn a_device_pauses_only_while_its_own_output_has_used_up_the_reserve() {
        let mut reserve = Reserve::default();
        let mut is_paused = |adoptions, excess_bytes| {
            reserve.update([1, 1, adoptions], excess_bytes);
            reserve.is_used_up
        };
        assert!(!is_paused(0, 5 * RESERVE_BYTES), "it has started with this backlog");
        assert!(!is_paused(0, 2 * RESERVE_BYTES));
        assert!(!is_paused(0, 3 * RESERVE_BYTES));
        assert!(is_paused(0, 3 * RESERVE_BYTES + 1));
        assert!(!is_paused(0, 3 * RESERVE_BYTES));
        assert!(!is_paused(1, 9 * RESERVE_BYTES), "shards have arrived");
    }
}
