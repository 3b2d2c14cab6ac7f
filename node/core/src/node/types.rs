//! Checks a node's actor types against its configuration and its stored actors.

use ringhold_actor::id::TypeId;
use ringhold_actor::message::VALUE_BYTES_MAX;
use ringhold_actor::registry::Registry;
use ringhold_actor::tenant::Tenant;
use ringhold_storage::checkpoints::{self, Checkpoints, Mismatch, replica_name};

use super::factory::ByType;
use super::{Error, Storage};
use crate::config::Config;
use crate::membership;

/// Checks that the node can run the registered actor types with this configuration.
pub(super) fn check_actor_types(config: &Config, registry: &Registry) -> Result<(), Error> {
    if registry.types().is_empty() {
        return Err(Error::NoActorTypes);
    }
    let most = config.actors.threads_per_actor;
    if let Some(wide) = registry.types().iter().find(|t| t.schema.threads_per_actor > most) {
        let threads = wide.schema.threads_per_actor;
        return Err(Error::TooManyThreads(wide.schema.name.clone(), threads, most));
    }
    registry.check_values()?;
    for actor in registry.types().iter().filter(|actor| actor.reply_bytes > VALUE_BYTES_MAX) {
        tracing::warn!(
            "the replies of actor type `{}` take {} bytes, and the limit is {VALUE_BYTES_MAX}: every ask to it is refused",
            actor.schema.name,
            actor.reply_bytes,
        );
    }
    Ok(())
}

/// Returns a type's id for every possible tenant.
pub(super) fn ids_of(type_id: TypeId) -> impl Iterator<Item = TypeId> {
    Tenant::all().map(move |tenant| type_id.of_tenant(tenant))
}

/// Resolves the actor types that the configuration names.
pub(super) fn by_type(config: &Config, registry: &Registry) -> Result<ByType, Error> {
    let mut unknown = Vec::new();
    let mut id = |field: &str, name: &String| {
        let found = registry.by_name(name).map(|actor| actor.type_id);
        if found.is_none() {
            unknown.push(format!("actors.{field} names `{name}`"));
        }
        found
    };
    let actors = &config.actors;
    for (field, names) in [("fast", &actors.fast), ("committed", &actors.committed)] {
        for name in names {
            id(field, name);
        }
    }
    let committed = registry.types().iter().filter(|of| config.commits(of, registry));
    let committed = committed.flat_map(|of| ids_of(of.type_id)).collect();
    let deadlines = actors.deadlines.iter().filter_map(|(name, span)| Some((id("deadlines", name)?, *span)));
    let deadlines = deadlines.flat_map(|(id, span)| ids_of(id).map(move |id| (id, span))).collect();
    let shared = actors.shared.iter().filter_map(|name| id("shared", name)).collect();
    if unknown.is_empty() {
        return Ok(ByType { committed, deadlines, shared });
    }
    let known: Vec<&str> = registry.types().iter().map(|t| t.schema.name.as_str()).collect();
    Err(Error::NoSuchType { unknown, known: known.join(", ") })
}

/// Checks that these types can load the newest checkpoint of a device.
pub(super) fn check_device_types(
    store: &Checkpoints,
    device: &str,
    registry: &Registry,
) -> Result<(), checkpoints::Error> {
    let readable = store.manifests().into_iter().filter(|manifest| manifest.device == device);
    readable.map(|manifest| manifest.epoch).max().map_or(Ok(()), |epoch| store.check_types(device, epoch, registry))
}

/// Checks that the node can load the actors of its configured devices.
pub(super) fn check_own_types(store: &Checkpoints, registry: &Registry) -> Result<(), Error> {
    for device in store.devices() {
        if let Err(why @ checkpoints::Error::Types { .. }) = check_device_types(store, &device, registry) {
            return Err(why.into());
        }
    }
    Ok(())
}

/// Checks that the node can load the actors of its configured and its adopted devices.
pub(super) fn check_stored_types(registry: &Registry, storage: &Storage) -> Result<(), Error> {
    let Some(store) = &storage.checkpoints else { return Ok(()) };
    check_own_types(store, registry)?;
    let (adopted, before) = membership::adopted_devices(&storage.control, storage.folder.as_ref())?;
    // A device that could not run here before either must not keep the node from running its others.
    let could_load = |Mismatch { name, kept, .. }: &Mismatch| {
        before.as_ref().is_none_or(|node| node.types.get(name) == Some(kept) || node.converts_from(name, *kept))
    };
    for number in adopted {
        if let Err(why) = check_device_types(store, &replica_name(number), registry)
            && matches!(&why, checkpoints::Error::Types { mismatches, .. } if mismatches.iter().all(could_load))
        {
            return Err(why.into());
        }
    }
    Ok(())
}
