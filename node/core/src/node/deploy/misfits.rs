//! Finds the stored actors whose values do not fit the types of a revision, such as a text that is no decimal.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringhold_actor::former::{NotConverted, Version};
use ringhold_actor::id::{Form, TypeId};
use ringhold_actor::registry::{ActorType, Registry};
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::state::State;
use ringhold_kernels::checkpoint::Record;
use ringhold_storage::checkpoints::{self, Checkpoints};

use crate::device::former::Conversion;
use crate::membership::deploy::Misfits;

/// Returns whether the conversion of the running types' states can fail because of their values.
pub(super) fn are_possible(running: &Registry, next: &Registry) -> bool {
    let former = |of: &ActorType| next.by_name(&of.schema.name)?.former(of.layout_hash);
    running.types().iter().filter_map(former).any(Version::may_refuse_states)
}

/// Tries to convert the actors in a device's newest checkpoint, and adds those that fail to `found`.
pub(super) fn find(
    store: &Checkpoints,
    device: &str,
    next: &Arc<Registry>,
    cluster: &State,
    found: &mut BTreeMap<String, Misfits>,
) -> Result<(), checkpoints::Error> {
    let epochs = store.manifests().into_iter().filter(|of| of.device == device).map(|of| of.epoch);
    let Some(epoch) = epochs.max() else { return Ok(()) };
    let conversion = Conversion::of(store, device, epoch, next, u64::MAX)?;
    let is_doubtful = |id: &TypeId| conversion.version(*id).is_some_and(Version::may_refuse_states);
    let doubtful: Vec<TypeId> = next.types().iter().map(|of| of.type_id).filter(is_doubtful).collect();
    if doubtful.is_empty() {
        return Ok(());
    }
    store.visit(device, epoch, |_, record, _| {
        if let Record::Actor { id, handled, state, .. } = record
            && let Some(tenant) = doubtful.iter().find_map(|of| of.tenant_of(id.type_id))
            && let Some(version) = conversion.version(id.type_id)
            && let Err(why) = version.stored_state(state)
        {
            let misfits = found.entry(version.schema.name.clone()).or_insert_with(|| {
                let mut plain = Vec::new();
                let state = version.packing.plain(state, &mut plain).unwrap_or_default();
                let key = version.schema.key_in_state(id.key, state).with_form(Form::split(handled).1);
                let tenant = of_tenant(cluster, tenant);
                let why = matches!(why, NotConverted::Value { .. }).then(|| why.to_string());
                Misfits { count: 0, actor: format!("{} {key}{tenant}", version.schema.name), why }
            });
            misfits.count += 1;
        }
        Ok(())
    })
}

fn of_tenant(cluster: &State, tenant: Tenant) -> String {
    let named = cluster.tenants().into_iter().find(|of| of.number == tenant.0 && tenant != Tenant::DEFAULT);
    named.map_or(String::new(), |of| format!(" of the tenant `{}`", of.name))
}
