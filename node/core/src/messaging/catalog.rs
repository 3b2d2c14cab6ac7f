//! The actor types of a node, as the clients of each tenant name them.

use std::sync::Arc;

use ringhold_kernels::id::TypeId;
use ringhold_kernels::registry::Registry;
use ringhold_kernels::tenant::Tenant;
use ringhold_wire::tls::DEFAULT_TENANT;
use ringhold_wire::wire::TypeLayout;

use super::former::FormerTypes;
use crate::membership::Cluster;

/// Translates between the names and ids of actor types and tenants. The default catalog has no types and only the default tenant.
#[derive(Default)]
pub(crate) struct Catalog {
    registry: Arc<Registry>,
    /// Types of which all tenants have the same actors.
    shared: Arc<[TypeId]>,
    /// The cluster whose agreed state lists the tenants.
    cluster: Option<Arc<Cluster>>,
}

impl Catalog {
    pub fn new(registry: Arc<Registry>, shared: Arc<[TypeId]>, cluster: Arc<Cluster>) -> Catalog {
        Catalog { registry, shared, cluster: Some(cluster) }
    }

    /// Returns whose actors a client reaches, by the tenant that its certificate names.
    ///
    /// # Errors
    /// There is no such tenant.
    pub fn tenant(&self, name: &str) -> Result<Tenant, String> {
        self.cluster.as_ref().map_or(Ok(Tenant::DEFAULT), |cluster| cluster.state().tenant_number(name).map(Tenant))
    }

    /// Returns the name of the tenant whose actors have this type id; `None` if there is no such type.
    pub fn tenant_of(&self, type_id: TypeId) -> Option<String> {
        let Tenant(number) = self.registry.tenant_of(type_id)?;
        let named = self.cluster.as_ref()?.state().tenants().into_iter().find(|tenant| tenant.number == number);
        Some(named.map_or_else(|| DEFAULT_TENANT.into(), |tenant| tenant.name))
    }

    /// Returns how the type ids that a tenant's clients send are written inside the cluster.
    pub fn ids_for(&self, tenant: Tenant) -> impl Fn(TypeId) -> TypeId + use<> {
        let Catalog { registry, shared, .. } = self;
        let id = |of: TypeId| if shared.contains(&of) { of } else { of.of_tenant(tenant) };
        let mut ids: Vec<_> = registry.types().iter().map(|of| (of.type_id, id(of.type_id))).collect();
        ids.sort_unstable();
        let registry = registry.clone();
        move |sent| match ids.binary_search_by_key(&sent, |(sent, _)| *sent) {
            Ok(at) => ids[at].1,
            // That of another tenant's actors, or none at all: both are unknown.
            Err(_) if registry.get(sent).is_some() => TypeId(!sent.0),
            Err(_) => sent,
        }
    }

    /// Returns the names of the actor type and of the tenant whose actors have this id; `None` if there is no such type.
    pub fn names_of(&self, type_id: TypeId) -> Option<(String, String)> {
        Some((self.registry.get(type_id)?.schema.name.clone(), self.tenant_of(type_id)?))
    }

    /// Returns of which actor types a client with these layouts knows a former version that is still understood.
    pub fn former_types(&self, client: &[TypeLayout]) -> FormerTypes {
        FormerTypes::of(client.iter().map(|t| (t.name.as_str(), t.layout_hash)), &self.registry)
    }
}
