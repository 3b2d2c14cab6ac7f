//! A snapshot of a node's status, for operators and for monitoring.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold_actor::message::VALUE_BYTES_MAX;
use ringhold_actor::schema::translated::is_translation;
use ringhold_actor::tenant::Tenant;
use ringhold_kernels::link::TypeFigures;
use ringhold_wire::wire::{ActorType, NodeState, Status};

use crate::device::dispatcher::Dispatcher;
use crate::messaging::Router;

/// Returns the node's status, `uptime` after its start. The server fills in its address.
pub fn status(router: &Router, uptime: Duration) -> Status {
    let running = router.routes.present().all(|d| d.is_running() && !d.has_fallen_back());
    let lost = router.letters.lost();
    Status {
        node: router.name.clone(),
        state: match (router.draining.load(SeqCst), running) {
            (true, _) => NodeState::Draining,
            (false, true) => NodeState::Running,
            (false, false) => NodeState::Degraded,
        },
        pid: router.network.process_id(),
        at_us: router.network.wall_us(),
        uptime_ms: uptime.as_millis() as u64,
        slot_bytes: router.slot_bytes,
        payload_bytes_max: VALUE_BYTES_MAX as u32,
        actor_types: router.registry.types().len() as u32,
        devices: router.routes.present().map(|d| d.status()).collect(),
        dead_letters_kept: router.letters_kept(),
        dead_letters: router.letters.store().totals().appended() + lost,
        dead_letters_lost: lost,
        dead_letters_failed: router.letters.store().failed(),
        shedding: router.shedder.status(router.devices()),
        full_quotas: router.quota_warnings(),
        sessions: router.sessions.status(),
        transport: router.sessions.counters().snapshot(),
        peers: router.cluster.peer_status(),
        ..Status::default()
    }
}

/// Returns the node's actor types, with the counts of all its devices.
pub fn actor_types(router: &Router) -> Vec<ActorType> {
    type_figures(router).into_iter().map(|(about, ..)| about).collect()
}

/// Returns a tenant's counters for each actor type, in the order of [`actor_types`].
pub(crate) fn tenant_counts(router: &Router, tenant: Tenant) -> Vec<TypeFigures> {
    sum_over_devices(router, |dispatcher| dispatcher.tenant_counts(tenant))
}

fn sum_over_devices(router: &Router, counts: impl Fn(&Dispatcher) -> Vec<TypeFigures>) -> Vec<TypeFigures> {
    let mut sums = vec![TypeFigures::default(); router.registry.types().len()];
    for device in router.devices() {
        let counts = counts(&device.dispatcher.lock());
        sums.iter_mut().zip(&counts).for_each(|(sum, counts)| sum.add(counts));
    }
    sums
}

/// Returns the memory that each type's actors take on the node's devices, in the order of [`actor_types`].
fn type_bytes(router: &Router) -> Vec<u64> {
    let mut sums = vec![0; router.registry.types().len()];
    for device in router.routes.present() {
        for (sum, bytes) in sums.iter_mut().zip(device.dispatcher.lock().type_bytes()) {
            *sum += bytes;
        }
    }
    sums
}

/// Returns each actor type with all counters of the node's devices.
pub(super) fn type_figures(router: &Router) -> Vec<(ActorType, TypeFigures)> {
    let figures = sum_over_devices(router, Dispatcher::type_counts);
    let types = router.registry.types().iter().zip(figures).zip(type_bytes(router));
    let is_translated = router.registry.source_text().is_some_and(|source| is_translation(&source.text));
    types
        .map(|((t, figures), memory_bytes)| {
            let about = ActorType {
                type_id: t.type_id,
                layout_hash: t.layout_hash,
                schema: t.schema.clone(),
                is_python: is_translated && router.registry.source_types().iter().any(|of| of.type_id == t.type_id),
                actors: figures.actors,
                memory_bytes,
                handled: figures.handled,
                faults: figures.faults,
            };
            (about, figures)
        })
        .collect()
}
