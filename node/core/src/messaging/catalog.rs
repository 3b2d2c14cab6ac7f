//! A node's actor types, as the clients of each tenant name them.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringhold_actor::id::TypeId;
use ringhold_actor::registry::Registry;
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::state;
use ringhold_kernels::link::TypeFigures;
use ringhold_wire::tls::{DEFAULT_TENANT, Principal};
use ringhold_wire::wire::{ActorType, Tenancy, Tenants, TypeLayout};

use super::former::FormerTypes;
use crate::membership::Cluster;

/// Translates between the names and ids of actor types and tenants. The default catalog has no types and only the
/// default tenant.
#[derive(Default)]
pub(crate) struct Catalog {
    registry: Arc<Registry>,
    /// The types whose actors are shared by all tenants.
    shared: Arc<[TypeId]>,
    /// The cluster whose agreed state lists the tenants.
    cluster: Option<Arc<Cluster>>,
}

impl Catalog {
    pub fn new(registry: Arc<Registry>, shared: Arc<[TypeId]>, cluster: Arc<Cluster>) -> Catalog {
        Catalog { registry, shared, cluster: Some(cluster) }
    }

    /// Looks up the tenant that a client's certificate belongs to.
    ///
    /// # Errors
    /// That tenant does not exist.
    pub fn tenant_of_client(&self, client: &Principal) -> Result<Tenant, String> {
        self.cluster.as_ref().map_or(Ok(Tenant::DEFAULT), |cluster| cluster.state().tenant_of(client).map(Tenant))
    }

    /// Returns the names of the types that have the grade `fast`.
    pub fn fast_types(&self) -> Vec<String> {
        let is_fast = |name: &&String| self.cluster.as_ref().is_some_and(|of| !of.options.committed.contains(*name));
        self.registry.types().iter().map(|of| &of.schema.name).filter(is_fast).cloned().collect()
    }

    /// Describes which actors a client of this tenant can reach.
    pub fn tenancy(&self, of: Tenant) -> Tenancy {
        let all = self.cluster.as_ref().map(|cluster| cluster.state().tenants()).unwrap_or_default();
        let shared = self.shared.to_vec();
        if of == Tenant::DEFAULT {
            let others = all.into_iter().map(|tenant| tenant.name).collect();
            return Tenancy { own: DEFAULT_TENANT.into(), others, shared };
        }
        let own = all.into_iter().find(|tenant| tenant.number == of.0).map(|tenant| tenant.name);
        Tenancy { own: own.unwrap_or_default(), others: Vec::new(), shared }
    }

    /// Replaces the counts of all tenants by one tenant's `own`, except for the shared types.
    pub fn narrow_counts(&self, types: &mut [ActorType], own: &[TypeFigures]) {
        for (index, of) in types.iter_mut().enumerate().filter(|(_, of)| !self.shared.contains(&of.type_id)) {
            let own = own.get(index).copied().unwrap_or_default();
            (of.actors, of.handled, of.faults) = (own.actors, own.handled, own.faults);
        }
    }

    /// Returns the name of the tenant whose actors have this type id; `None` if there is no such type or tenant.
    pub fn tenant_of(&self, type_id: TypeId) -> Option<String> {
        let Tenant(number) = self.registry.tenant_of(type_id)?;
        let state = self.cluster.as_ref()?.state();
        let name = |among: Vec<state::Tenant>| among.into_iter().find(|of| of.number == number).map(|of| of.name);
        match Tenant(number) {
            Tenant::DEFAULT => Some(DEFAULT_TENANT.into()),
            // Tenant names contain no spaces, so this cannot be mistaken for a later tenant of the same name.
            _ => name(state.tenants()).or_else(|| Some(format!("{} (removed)", name(state.removed_tenants())?))),
        }
    }

    pub fn has_shared_types(&self) -> bool {
        !self.shared.is_empty()
    }

    /// Returns the type ids of a tenant's actors, or `None` if the cluster has never had another tenant. The id of a type that the
    /// node lacks reveals no tenant.
    pub fn own_ids(&self, tenant: Tenant) -> Option<BTreeSet<TypeId>> {
        let state = self.cluster.as_ref()?.state();
        let is_separate = |of: &TypeId| tenant == Tenant::DEFAULT || !self.shared.contains(of);
        let ids = self.registry.types().iter().map(|of| of.type_id).filter(is_separate).map(|of| of.of_tenant(tenant));
        (state.tenants().len() + state.removed_tenants().len() > 0).then(|| ids.collect())
    }

    /// Returns a function that maps the type ids that a tenant's clients send to the ids used inside the cluster.
    pub fn ids_for(&self, tenant: Tenant) -> impl Fn(TypeId) -> TypeId + use<> {
        let Catalog { registry, shared, .. } = self;
        let id = |of: TypeId| if shared.contains(&of) { of } else { of.of_tenant(tenant) };
        let mut ids: Vec<_> = registry.types().iter().map(|of| (of.type_id, id(of.type_id))).collect();
        ids.sort_unstable();
        let registry = registry.clone();
        move |sent| match ids.binary_search_by_key(&sent, |(sent, _)| *sent) {
            Ok(at) => ids[at].1,
            // The id of another tenant's actors must look like an unknown id.
            Err(_) if registry.get(sent).is_some() => TypeId(!sent.0),
            Err(_) => sent,
        }
    }

    /// Returns the names of the actor type and of the tenant whose actors have this id; `None` if there is no such
    /// type.
    pub fn names_of(&self, type_id: TypeId) -> Option<(String, String)> {
        Some((self.registry.get(type_id)?.schema.name.clone(), self.tenant_of(type_id)?))
    }

    /// Returns the actor types for which a client with these layouts uses a former version that is still supported. The
    /// default catalog changes no message.
    pub fn former_types(&self, client: &[TypeLayout]) -> FormerTypes {
        FormerTypes::of_client(if self.cluster.is_some() { client } else { &[] }, &self.registry)
    }
}

impl Tenants for Catalog {
    fn tenant(&self, name: &str) -> Result<Tenant, String> {
        self.cluster.as_ref().map_or(Ok(Tenant::DEFAULT), |cluster| cluster.state().tenant_number(name).map(Tenant))
    }

    fn id_for(&self, tenant: Tenant, sent: TypeId) -> TypeId {
        self.ids_for(tenant)(sent)
    }

    fn owner(&self, id: TypeId) -> Option<(&str, Tenant)> {
        Some((&self.registry.get(id)?.schema.name, self.registry.tenant_of(id)?))
    }
}
