//! Applies the table in `rules.rs` to a client's request: its role, its tenant, and the actors that it names.

use ringhold_actor::id::TypeId;
use ringhold_actor::tenant::Tenant;

use super::{
    Busy, Code, EditRequest, Failed, LetterFilter, LetterRequest, OTHER_TENANTS, Reach, Request, admin, events, table,
};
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
            Reach::OwnOrAll => {
                let sees_all = tenant == Tenant::DEFAULT && OTHER_TENANTS.allows(client).is_ok();
                *request.confinement() = (!sees_all).then_some(tenant.0);
                return Ok(request);
            }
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

    /// Returns the field that confines a request of the reach [`Reach::OwnOrAll`] to one tenant.
    fn confinement(&mut self) -> &mut Option<u8> {
        match self {
            Request::Busy(Busy { tenant, .. })
            | Request::DeadLetters { filter: LetterFilter { tenant, .. }, .. }
            | Request::DeadLettersOf {
                request: LetterRequest::List { filter: LetterFilter { tenant, .. }, .. }, ..
            }
            | Request::Cluster(admin::Request::LetterDetails { tenant, .. }) => tenant,
            _ => unreachable!("no other request has that reach"),
        }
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
    tenants.tenant(named).map_err(|why| Failed::new(Code::NotFound, why))
}

fn denied(why: String) -> Failed {
    Failed::new(Code::Denied, format!("permission denied: {why}"))
}
