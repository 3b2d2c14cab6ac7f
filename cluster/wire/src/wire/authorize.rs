//! Applies the table in `rules.rs` to a client's request: its role, its tenant, and the actors that it names.

use ringhold_actor::id::TypeId;
use ringhold_actor::tenant::Tenant;

use super::{Code, EditRequest, Failed, OTHER_TENANTS, Reach, Request, events, table};
use crate::tls::{DEFAULT_TENANT, Principal};

/// A node's view of tenants and actor types.
pub trait Tenants {
    /// Returns the tenant with this name, or why there is none.
    fn tenant(&self, name: &str) -> Result<Tenant, String>;

    /// Returns the id inside the cluster of a tenant's actors of a type, given the id that its clients send.
    fn id_for(&self, tenant: Tenant, sent: TypeId) -> TypeId;

    /// Returns the name of the type and the tenant of the actors with this id inside the cluster, if the node knows the type.
    /// Actors that all tenants share belong to the default tenant.
    fn owner(&self, id: TypeId) -> Option<(&str, Tenant)>;
}

impl Request {
    /// Checks that a client of the tenant `own` may make this request, and returns the request with the ids and the tenant number
    /// that it has inside the cluster.
    ///
    /// # Errors
    /// Why the client may not make it.
    pub fn authorize(self, client: &Principal, own: Tenant, tenants: &impl Tenants) -> Result<Request, Failed> {
        let rule = self.rule();
        rule.allows(client)?;
        let tenant = self.target_tenant(client, own, tenants)?;
        let mut request = match self {
            Request::OfActor { actor, request } => actor.by_id(request),
            request => request,
        };
        match rule.reach {
            Reach::Nodes => return Err(denied(format!("only nodes may {}", rule.what))),
            Reach::DefaultTenant if tenant != Tenant::DEFAULT => {
                return Err(denied(format!(
                    "only clients of the tenant `{DEFAULT_TENANT}` may {}, but your certificate belongs to `{}`",
                    rule.what, client.grant.tenant
                )));
            }
            Reach::DefaultTenant | Reach::NoActors => return Ok(request),
            Reach::OwnAndShared | Reach::Own => {}
        }
        let (type_id, number) = request.subject();
        if let Some(number) = number {
            *number = tenant.0;
        }
        let Some(type_id) = type_id else { return Ok(request) };
        *type_id = tenants.id_for(tenant, *type_id);
        match tenants.owner(*type_id) {
            // Another node may know the type, and would interpret the id as belonging to another tenant.
            None if tenant != Tenant::DEFAULT => Err(Failed::new(
                Code::UnknownType,
                "the node has no such actor type: `ringhold actor types` lists its types",
            )),
            Some((name, owner)) if owner != tenant && rule.reach == Reach::Own => Err(denied(format!(
                "all tenants share the actors of `{name}` (actors.shared), so only clients of the tenant `{DEFAULT_TENANT}` may {}, and \
                 without naming another tenant",
                rule.what
            ))),
            _ => Ok(request),
        }
    }

    /// Returns the tenant whose actors the request is about: the one that it names, or else the client's.
    fn target_tenant(&self, client: &Principal, own: Tenant, tenants: &impl Tenants) -> Result<Tenant, Failed> {
        let named = match self {
            Request::OfActor { actor, .. } => &actor.tenant,
            Request::Table(table::Request::Read { query, .. }) => &query.tenant,
            Request::Edit(edit) => &edit.tenant,
            _ => &None,
        };
        let Some(named) = named.as_ref().filter(|named| **named != client.grant.tenant) else { return Ok(own) };
        other_tenant(client, own, named, tenants)
    }

    /// Returns the fields that select the actors of a request that tenants may make: the type, and the tenant's number.
    fn subject(&mut self) -> (Option<&mut TypeId>, Option<&mut u8>) {
        match self {
            Request::Inspect { type_id, .. }
            | Request::StopActor { type_id, .. }
            | Request::Edit(EditRequest { type_id, .. }) => (Some(type_id), None),
            Request::Table(table::Request::Read { query, tenant, .. }) => (Some(&mut query.type_id), Some(tenant)),
            Request::Table(table::Request::Snapshot { tenant, .. }) => (None, Some(tenant)),
            Request::Table(table::Request::Events(events::Request { action, tenant })) => match action {
                events::Action::Open { type_id, .. } => (Some(type_id), Some(tenant)),
                _ => (None, Some(tenant)),
            },
            Request::Failures(query) => (None, Some(&mut query.tenant)),
            Request::Recent(request) => (None, Some(&mut request.tenant)),
            _ => (None, None),
        }
    }
}

/// Returns the tenant with this name, if a client of the tenant `own` may reach its actors.
pub fn other_tenant(client: &Principal, own: Tenant, named: &str, tenants: &impl Tenants) -> Result<Tenant, Failed> {
    OTHER_TENANTS.allows(client)?;
    if own != Tenant::DEFAULT {
        return Err(denied(format!("only clients of the tenant `{DEFAULT_TENANT}` may name actors of another tenant")));
    }
    match tenants.tenant(named).map_err(|why| Failed::new(Code::NotFound, why))? {
        // A cluster without tenants maps every certificate to the default tenant, but an explicit name is a mistake.
        Tenant::DEFAULT if named != DEFAULT_TENANT => Err(Failed::new(
            Code::NotFound,
            format!("there is no tenant `{named}`: the clients of this cluster share all actors"),
        )),
        tenant => Ok(tenant),
    }
}

fn denied(why: String) -> Failed {
    Failed::new(Code::Denied, format!("permission denied: {why}"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::tls::{Grant, Permission};
    use crate::wire::{CLUSTER_RULES, RULES, admin, decode_beginning};

    const SHOP: Tenant = Tenant(200);
    /// The id that the type of [`every_request`] has for the actors of [`SHOP`].
    const OF_SHOP: TypeId = TypeId(777);

    /// How the node knows the type that all requests name.
    #[derive(Clone, Copy, PartialEq)]
    enum Type {
        Separate,
        Shared,
        Unknown,
    }

    impl Tenants for Type {
        fn tenant(&self, name: &str) -> Result<Tenant, String> {
            Err(format!("no tenant `{name}`"))
        }

        fn id_for(&self, tenant: Tenant, sent: TypeId) -> TypeId {
            if *self == Type::Separate && tenant == SHOP { OF_SHOP } else { sent }
        }

        fn owner(&self, id: TypeId) -> Option<(&str, Tenant)> {
            (*self != Type::Unknown).then_some(("prices", if id == OF_SHOP { SHOP } else { Tenant::DEFAULT }))
        }
    }

    /// Returns requests of every kind, including future ones: all that decode from a variant's number and zeros, with one more
    /// byte set. That byte reaches the variants of nested enums.
    fn every_request() -> Vec<Request> {
        let mut requests = Vec::new();
        for variant in 0..64 {
            for (at, value) in (1..16).flat_map(|at| (0..64).map(move |value| (at, value))) {
                let mut bytes = [0; 128];
                (bytes[0], bytes[at]) = (variant, value);
                requests.extend(decode_beginning::<Request>(&bytes).ok());
                requests.extend(decode_beginning::<events::Action>(&bytes).ok().map(Request::from));
            }
        }
        let reached: BTreeSet<&str> = requests.iter().map(|request| request.rule().what).collect();
        let missed: Vec<_> = RULES.iter().chain(CLUSTER_RULES).filter(|rule| !reached.contains(rule.what)).collect();
        assert!(missed.is_empty(), "no request for {missed:?}");
        requests
    }

    /// Returns the requests that the operator of a tenant may make, as they continue inside the cluster.
    fn allowed(of: Type) -> Vec<Request> {
        let grant = Grant { tenant: "shop".into(), role: Permission::Operate };
        let client = Principal { subject: String::new(), grant, is_unnamed: false, serial: Vec::new() };
        every_request().into_iter().filter_map(|request| request.authorize(&client, SHOP, &of).ok()).collect()
    }

    #[test]
    fn every_request_of_a_tenant_is_confined_to_its_actors() {
        let allowed = allowed(Type::Separate);
        assert!(allowed.iter().any(|request| matches!(request, Request::StopActor { .. })));
        for request in allowed {
            let text = format!("{request:?}");
            let own_ids = text.matches(&format!("type_id: {OF_SHOP:?}")).count();
            assert_eq!(text.matches("type_id: ").count(), own_ids, "{text}");
            let mut numbers =
                text.split("tenant: ").skip(1).filter(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
            assert!(numbers.all(|number| number.starts_with("200")), "{text}");
            // A consumer is looked up among those of the request's tenant.
            let is_confined = own_ids == 1 || text.starts_with("Table(Events(") && text.ends_with("tenant: 200 }))");
            assert!(request.rule().needs == Permission::Observe || is_confined, "it may change anything: {text}");
            assert!(!text.contains("DeadLetters") && !text.starts_with("Busy"), "{text}");
            if let Request::Cluster(request) = request {
                use admin::Request::{Schema, TypeVersions};
                assert!(matches!(request, TypeVersions | Schema { .. }), "{text}");
            }
        }
    }

    #[test]
    fn a_tenant_reads_shared_actors_and_changes_none() {
        let allowed = allowed(Type::Shared);
        assert!(allowed.iter().any(|request| matches!(request, Request::Inspect { .. })));
        for request in allowed {
            if let Request::Table(table::Request::Events(events::Request { action, tenant: 200 })) = &request {
                // The other actions reach only the consumers that the tenant has opened.
                assert!(!matches!(action, events::Action::Open { .. }), "{request:?}");
                continue;
            }
            assert_eq!(request.rule().needs, Permission::Observe, "{request:?}");
        }
    }

    #[test]
    fn a_tenant_cannot_name_a_type_that_only_other_nodes_know() {
        for request in allowed(Type::Unknown) {
            assert!(!format!("{request:?}").contains("type_id"), "{request:?}");
        }
    }
}
