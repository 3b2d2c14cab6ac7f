//! The counters and quotas of the tenants other than the default one.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use ringhold_actor::id::TypeId;
use ringhold_actor::tenant::{TENANTS_MAX, Tenant};

use super::Worker;
use crate::cpu::table::slot_bytes;
use crate::segment::Segment;

/// The tenants' messages that a worker has handled in this step. All workers share the counters in the segment, so each adds to
/// them only once per step.
pub(super) struct Handled {
    /// By type index, then by tenant.
    counts: Box<[[u32; TENANTS_MAX]]>,
    /// The entries of `counts` that are not zero.
    changed: Vec<(usize, Tenant)>,
}

impl Handled {
    pub(super) fn new(types: usize) -> Handled {
        Handled { counts: vec![[0; TENANTS_MAX]; types].into(), changed: Vec::new() }
    }

    pub(super) fn count(&mut self, type_index: usize, tenant: Tenant) {
        let count = &mut self.counts[type_index][usize::from(tenant.0)];
        if *count == 0 {
            self.changed.push((type_index, tenant));
        }
        *count += 1;
    }

    pub(super) fn publish(&mut self, segment: &Segment) {
        while let Some((type_index, tenant)) = self.changed.pop() {
            let count = std::mem::take(&mut self.counts[type_index][usize::from(tenant.0)]);
            segment.tenant_counts(tenant)[type_index].handled.fetch_add(count.into(), Relaxed);
        }
    }
}

impl Worker {
    /// Returns the tenant of an actor, unless it is the default one.
    #[inline]
    pub(super) fn other_tenant(&self, type_id: TypeId, type_index: usize) -> Option<Tenant> {
        self.hot[type_index].type_id.tenant_of(type_id).filter(|tenant| *tenant != Tenant::DEFAULT)
    }

    /// Updates a tenant's usage for the slot of an actor that was created or freed.
    #[inline]
    pub(super) fn count_for_tenant(&self, type_id: TypeId, type_index: usize, made: bool) {
        let Some(tenant) = self.other_tenant(type_id, type_index) else { return };
        let of = &self.segment.tenants().of[usize::from(tenant.0)];
        let add = |count: &AtomicU64, by: u64| {
            _ = if made { count.fetch_add(by, Relaxed) } else { count.fetch_sub(by, Relaxed) }
        };
        add(&of.actors, 1);
        add(&of.bytes, self.slot_bytes(type_index));
        add(&self.segment.tenant_counts(tenant)[type_index].actors, 1);
    }

    pub(super) fn count_fault_for_tenant(&self, type_id: TypeId, type_index: usize) {
        if let Some(tenant) = self.other_tenant(type_id, type_index) {
            self.segment.tenant_counts(tenant)[type_index].faults.fetch_add(1, Relaxed);
        }
    }

    /// Returns whether the tenant's quota forbids creating this actor.
    pub(super) fn is_over_quota(&self, type_id: TypeId, type_index: usize) -> bool {
        self.other_tenant(type_id, type_index)
            .is_some_and(|tenant| self.segment.tenants().of[usize::from(tenant.0)].is_full(self.slot_bytes(type_index)))
    }

    /// Returns how much more memory the actors of this one's tenant may take.
    pub(super) fn quota_left(&self, type_id: TypeId, type_index: usize) -> u64 {
        self.other_tenant(type_id, type_index).map_or(u64::MAX, |tenant| {
            let of = &self.segment.tenants().of[usize::from(tenant.0)];
            of.bytes_max.load(Relaxed).saturating_sub(of.bytes.load(Relaxed))
        })
    }

    fn slot_bytes(&self, type_index: usize) -> u64 {
        slot_bytes(&self.registry.types()[type_index]) as u64
    }
}
