//! A device's cumulative counters across all of its hosts.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

use ringhold_actor::registry::ActorType;
use ringhold_actor::tenant::Tenant;
use ringhold_kernels::link::{Link, Reading, TimingCounts, TypeFigures};
use ringhold_kernels::ring_kernel;
use ringhold_kernels::table::slot_bytes;

use super::{Dispatcher, Totals};

fn unpacked_bytes(of: &ActorType) -> u64 {
    ring_kernel::slot_bytes(of) - of.cuda_spare_bytes as u64
}

/// The counters of the hosts that have exited.
pub struct Past {
    totals: Totals,
    /// In the registry's order.
    types: Vec<TypeFigures>,
    /// The same for each tenant that has had messages, except the default one.
    tenants: BTreeMap<Tenant, Vec<TypeFigures>>,
    timings: TimingCounts,
}

impl Past {
    pub fn new(types: usize) -> Past {
        let types = vec![TypeFigures::default(); types];
        Past { totals: Totals::default(), types, tenants: BTreeMap::new(), timings: TimingCounts::default() }
    }

    /// Adds the counters of the current host, which has exited.
    pub fn add(&mut self, link: &Link, readings: &[Reading]) {
        readings.iter().for_each(|r| self.totals.add(r));
        let add = |past: &mut [TypeFigures], lost: Vec<TypeFigures>| {
            past.iter_mut().zip(lost).for_each(|(past, lost)| past.add(&TypeFigures { actors: 0, ..lost }));
        };
        add(&mut self.types, link.type_counts());
        for tenant in Tenant::all() {
            let lost = link.tenant_counts(tenant);
            if lost.iter().any(|lost| lost.handled > 0) {
                add(self.tenants.entry(tenant).or_insert_with(|| vec![TypeFigures::default(); lost.len()]), lost);
            }
        }
        self.timings.add(&link.timings());
    }
}

impl Dispatcher {
    /// Returns the totals of all hosts, including the current one.
    pub fn totals(&self) -> Totals {
        let mut totals = self.past.totals;
        self.link.read().iter().for_each(|r| totals.add(r));
        totals
    }

    /// Returns each actor type's current number of actors and its cumulative counters, in the registry's order.
    pub fn type_counts(&self) -> Vec<TypeFigures> {
        let mut counts = self.link.type_counts();
        counts.iter_mut().zip(&self.past.types).for_each(|(now, past)| now.add(past));
        counts
    }

    /// Returns the memory that each type's actors take, in the registry's order.
    pub fn type_bytes(&self) -> Vec<u64> {
        let segment = self.link.segment();
        let workers = 0..segment.shape().workers as usize;
        let types = self.registry.types().iter().zip(self.link.type_counts()).enumerate();
        let bytes = types.map(|(index, (of, TypeFigures { actors, .. }))| {
            let slot_bytes = if segment.shape().is_ring_kernel() { unpacked_bytes(of) } else { slot_bytes(of) as u64 };
            let blocks = workers.clone().map(|worker| segment.block_bytes(worker)[index].load(Relaxed));
            actors * slot_bytes + blocks.sum::<u64>()
        });
        bytes.collect()
    }

    /// Returns the memory that the device's actors would need in a ring kernel, apart from its index.
    pub fn unpacked_bytes(&self) -> u64 {
        let types = self.registry.types().iter().zip(self.link.type_counts()).zip(self.type_bytes());
        let needed = types.map(|((of, counts), held_bytes)| {
            let least = counts.actors * (unpacked_bytes(of) + ring_kernel::chunk_bytes(of, 1));
            if of.packing.grows() { least.max(held_bytes) } else { least }
        });
        needed.sum()
    }

    /// Returns the sums of [`Dispatcher::type_counts`] over the `committed` types, and over the `fast` ones.
    pub fn counts_by_grade(&self) -> (TypeFigures, TypeFigures) {
        let (mut committed, mut fast) = <(TypeFigures, TypeFigures)>::default();
        for (counts, of) in self.type_counts().iter().zip(self.registry.types()) {
            if self.journal.commits(of.type_id) { &mut committed } else { &mut fast }.add(counts);
        }
        (committed, fast)
    }

    /// Returns the part of [`Dispatcher::type_counts`] that belongs to a tenant other than the default one.
    pub fn tenant_counts(&self, tenant: Tenant) -> Vec<TypeFigures> {
        let mut counts = self.link.tenant_counts(tenant);
        counts
            .iter_mut()
            .zip(self.past.tenants.get(&tenant).into_iter().flatten())
            .for_each(|(now, past)| now.add(past));
        counts
    }

    /// Returns the cumulative histograms of message wait times and handler durations.
    pub fn timings(&self) -> TimingCounts {
        let mut timings = self.link.timings();
        timings.add(&self.past.timings);
        timings
    }
}
