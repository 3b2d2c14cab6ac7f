//! Describes a starting node to its cluster, and makes it a member.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use ringhold_actor::outbox::SHARDS;
use ringhold_actor::registry::{ActorType, Registry};
use ringhold_cluster::state::{AboutDevice, NodeTypes, former_type, from_source, handler_code, source_text};
use ringhold_wire::network::Network;
use ringhold_wire::wire::NodeName;

use super::deploy::id_of;
use super::{Error, Storage, factory};
use crate::config::Config;
use crate::device::emptied;
use crate::device::host::{Planned, workers};
use crate::membership::{self, Cluster, LeftOut, ReplicaStore};
use crate::messaging::session::Sessions;
use crate::runtime::critical::CriticalTasks;
use crate::server::Server;
use crate::telemetry::health::report::Reporter;

/// Checks the stored checkpoints against the configured devices. Returns the stored devices that
/// the configuration leaves out and, if there are any, the devices to which the remaining ones send messages.
pub(super) fn check_checkpoints(config: &Config, storage: &Storage) -> Result<(Vec<LeftOut>, BTreeSet<u16>), Error> {
    let (mut left_out, mut sends_to) = (Vec::new(), BTreeSet::new());
    if let Some(store) = &storage.checkpoints {
        let keeps = |name: &String| (0..config.devices.0.len()).any(|index| config.device_name(index) == *name);
        let (kept, gone): (Vec<_>, Vec<_>) = store.devices().into_iter().partition(keeps);
        for name in gone {
            if !membership::has_run(&storage.control, &name)? {
                return Err(Error::LeftOut(name));
            }
            left_out.push(LeftOut { sends_to: emptied::sends_to(store, &name)?, name });
        }
        for name in kept.iter().filter(|_| !left_out.is_empty()) {
            sends_to.extend(emptied::sends_to(store, name)?);
        }
    }
    Ok((left_out, sends_to))
}

/// Returns a type's current and former layouts, and the hash of its handler code.
fn layouts(of: &ActorType) -> impl Iterator<Item = (String, u64)> {
    let former = of.formers.iter().map(|former| former_type(&of.schema.name, former.layout_hash));
    former.chain([(of.schema.name.clone(), of.layout_hash), handler_code(&of.schema.name, of.code_hash())])
}

/// Returns the types with which a node asks for admission.
pub(super) fn node_types(config: &Config, registry: &Registry) -> NodeTypes {
    let of_source = registry.source_types().iter().map(|of| from_source(&of.schema.name));
    let text = registry.source_text().map(|source| source_text(&id_of(source)));
    let committed = registry.types().iter().filter(|of| config.commits(of, registry));
    NodeTypes {
        types: registry.types().iter().flat_map(layouts).chain(of_source).chain(text).collect(),
        committed: committed.map(|of| of.schema.name.clone()).collect(),
    }
}

/// Creates the node's cluster membership, before it founds or joins a cluster.
pub(super) fn member(
    config: &Config,
    planned: &[Planned],
    registry: &Registry,
    storage: &Storage,
    network: &Arc<dyn Network>,
    (left_out, sends_to): (Vec<LeftOut>, BTreeSet<u16>),
) -> Arc<Cluster> {
    let devices = planned.iter().enumerate().map(|(index, Planned { device, place, .. })| AboutDevice {
        name: config.device_name(index),
        kind: device.kind.word().into(),
        workers: workers(device.workers) as u32,
        memory_bytes: factory::actors_bytes(config, registry, device),
        place: place.clone(),
    });
    let NodeTypes { types, committed } = node_types(config, registry);
    Cluster::new(membership::Options {
        id: storage.node_id.parse::<uuid::Uuid>().map(uuid::Uuid::into_bytes).unwrap_or_default(),
        node: name(config, &storage.node_id),
        named: config.node.name.is_some(),
        zone: config.node.zone.clone().unwrap_or_default(),
        join: config.node.join.clone(),
        identity: storage.identity.clone(),
        network: network.clone(),
        log: storage.control.clone(),
        jobs: storage.jobs.clone(),
        disk: membership::DiskProbe::new(
            storage.folder.as_ref().map(|folder| folder.path().into()),
            storage.jobs.clone(),
        ),
        types,
        committed,
        devices: devices.collect(),
        left_out,
        sends_to,
        fresh: storage.checkpoints.as_ref().is_none_or(|store| store.devices().is_empty()),
        lease: config.node.lease,
        shards: SHARDS as u32,
        data_dir: storage.folder.as_ref().map(|folder| folder.path().into()),
        owns_certificates: config.tls.certificate_file.is_none() && storage.identity.is_followed(),
        held: storage
            .checkpoints
            .clone()
            .map(|store| ReplicaStore::new(store, storage.jobs.clone()).within(storage.folder.as_ref())),
    })
}

/// Returns the address at which other nodes reach this one.
pub(super) fn address(config: &Config, listens: SocketAddr) -> String {
    match (&config.node.advertise, listens.ip().is_unspecified()) {
        (Some(advertised), _) => advertised.clone(),
        (None, true) => format!("{}:{}", host_name(), listens.port()),
        (None, false) => listens.to_string(),
    }
}

fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

pub(super) fn name(config: &Config, node_id: &str) -> NodeName {
    NodeName {
        id: node_id.into(),
        name: config.node.name.clone().unwrap_or_else(host_name),
        cluster: config.node.cluster.clone(),
        version: env!("CARGO_PKG_VERSION").into(),
    }
}

/// Founds or joins the cluster, and deletes the checkpoints of devices that the node no longer has, including the
/// `gone` ones that the configuration leaves out. Returns the numbers of the node's devices.
pub(super) async fn join_cluster(
    config: &Config,
    storage: &Storage,
    cluster: &Arc<Cluster>,
    server: &Server,
    reporter: &Reporter,
    gone: Vec<String>,
) -> Result<Vec<u16>, Error> {
    let (listens, waits_for) = (server.address(), &reporter.reports().waits_for);
    let numbers = cluster.start(address(config, listens), listens.port(), waits_for).await?;
    // The clocks must agree before any device creates a timestamp.
    cluster.agree_on_time(waits_for).await?;
    cluster.record_certificates().await;
    for device in cluster.devices_lost()? {
        tracing::warn!(device, "this device's actors now belong to another device: it starts empty");
        if let Some(store) = &storage.checkpoints {
            store.forget_device(&device)?;
        }
    }
    for device in gone {
        tracing::info!(device, "removed an empty device that is no longer in the configuration");
        if let Some(store) = &storage.checkpoints {
            store.forget_device(&device)?;
        }
    }
    // A node with checkpoints turned off still has its old ones, and must know which devices they belong to
    // when it uses them again. So it leaves the record unchanged.
    if storage.checkpoints.is_some() {
        cluster.keep_devices()?;
    }
    if storage.folder.is_some() {
        // A full disk must not keep the node from serving. The write is retried later.
        cluster.store_view().await;
    }
    Ok(numbers)
}

/// Spawns the tasks that keep the node in its cluster.
pub(super) fn spawn_membership_tasks(
    storage: &Storage,
    cluster: &Arc<Cluster>,
    sessions: &Arc<Sessions>,
    tasks: &CriticalTasks,
) {
    tasks.spawn("maintains the cluster membership", cluster.clone().run());
    if storage.folder.is_some() {
        tasks.spawn("stores the node's view of its cluster", cluster.clone().keep_view());
    }
    tasks.spawn("compares the clocks of the nodes", cluster.clone().follow_clocks());
    if cluster.options.owns_certificates {
        tasks.spawn("renews the node's certificate", cluster.clone().renew_certificate());
        tasks.spawn("records the node's certificates", cluster.clone().keep_certificates_recorded());
    }
    sessions.announce_revoked(cluster.state().revoked_nodes());
    tasks.spawn("closes the sessions of clients that may no longer have them", {
        let sessions = sessions.clone();
        cluster.clone().end_changed(move |state| {
            sessions.announce_revoked(state.revoked_nodes());
            sessions.end_changed(|serial| state.has_revoked(serial), |client| state.tenant_of(client))
        })
    });
}

/// Records the node's source file before a device stores data in its layouts.
pub(super) async fn record_program(
    cluster: &Arc<Cluster>,
    registry: &Registry,
    reporter: &Reporter,
) -> Result<(), Error> {
    let waits_for = &reporter.reports().waits_for;
    waits_for.set("it waits for the cluster to record its source file");
    tokio::select! {
        biased;
        () = cluster.record_program(registry) => waits_for.set(""),
        why = cluster.dismissed() => return Err(why.into()),
    }
    Ok(())
}
