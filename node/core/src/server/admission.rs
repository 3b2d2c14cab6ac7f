//! Decides which clients are admitted.

use quinn::{Connection, SendStream};
use ringhold_actor::tenant::Tenant;
use ringhold_wire::counters::{Counters, bump};
use ringhold_wire::tls::{self, Grant, JOIN_NAME, Permission, Principal};
use ringhold_wire::wire::{self, Close, Greeting, Hello, LayoutMismatch, Refused, Welcome};

use super::{Services, Shared};
use crate::messaging::catalog::Catalog;
use crate::messaging::clients::{Arrival, Named, NumberTaken};
use crate::messaging::session::REVOKED;

/// Returns the holder of the certificate that a client presents.
pub(super) fn principal(connection: &Connection) -> Result<Principal, Refused> {
    if tls::peer_bears(connection, JOIN_NAME) {
        return Err(Refused::Token);
    }
    tls::principal(connection).map_err(Refused::Certificate)
}

/// Returns the client's tenant. If the hello names another one, the session has the rights of an ordinary client of that tenant.
fn enter_tenant(hello: &Hello, principal: &mut Principal, catalog: &Catalog) -> Result<Tenant, String> {
    let own = catalog.tenant_of_client(principal)?;
    let Some(named) = &hello.tenant else { return Ok(own) };
    tls::check_tenant(named)?;
    let tenant = wire::other_tenant(principal, own, named, catalog).map_err(|refused| refused.text)?;
    principal.grant = Grant { tenant: named.into(), role: Permission::Use };
    // An operator reaches the tenant that has the name now, however old the certificate is.
    principal.issued_us = u64::MAX;
    Ok(tenant)
}

/// Checks a hello against this node's protocol, actor types and limits, and admits or refuses the client.
pub(super) fn admit_client(
    hello: &Hello,
    principal: &mut Principal,
    shared: &Shared,
) -> Result<(Welcome, Arrival, Tenant), Refused> {
    let counters = &shared.counters;
    hello.protocol.check("the client").inspect_err(|_| bump(&counters.refused_version))?;
    let Services { ingress, ledger, catalog, shedder, .. } = shared.services();
    let about = ingress.about();
    let home = about.home;
    let node_hash = |name: &str| about.types.iter().find(|t| t.name == name).map(|t| t.layout_hash);
    let former = catalog.former_types(&hello.types);
    let mut mismatches = Vec::new();
    let mut unknown_types = Vec::new();
    for t in &hello.types {
        match node_hash(&t.name) {
            None => unknown_types.push(t.name.clone()),
            Some(node) if node != t.layout_hash && !former.has(&t.name) => {
                mismatches.push(LayoutMismatch { name: t.name.clone(), client: t.layout_hash, node });
            }
            Some(_) => {}
        }
    }
    if !mismatches.is_empty() {
        bump(&counters.refused_layout);
        return Err(Refused::Layout(mismatches));
    }
    let tenant = enter_tenant(hello, principal, catalog);
    // A client that knows another cluster by this address learns of this one, whatever number the node had there.
    let is_of_this_cluster = hello.lane.before.as_ref().is_none_or(|before| before.home == home.id);
    let is_for_other_node = hello.lane.node != 0 && hello.lane.node != home.number && is_of_this_cluster;
    // Any node serves an administrator's requests. But a lane with messages would keep replacing the client's own lane to this node.
    let may_administer = hello.admin && !(is_for_other_node && (hello.lane.first > 1 || hello.lane.again > 0));
    let refused = if let Err(why) = &tenant {
        Some(Refused::Certificate(why.clone()))
    } else if ingress.is_revoked(&principal.serial) {
        Some(Refused::Certificate(REVOKED.into()))
    } else if shared.draining.is_set() {
        Some(Refused::Stopping)
    } else if ingress.stands_by() && (!hello.admin || hello.lane.first > 1 || hello.lane.again > 0) {
        // This node knows nothing of earlier messages now, and their client must not take them for lost.
        Some(Refused::Starting(shared.waits_for.with_time()))
    } else if hello.types.len() > wire::TYPES_MAX {
        Some(Refused::Hello(format!(
            "the client names {} actor types; the limit is {}",
            hello.types.len(),
            wire::TYPES_MAX
        )))
    } else if hello.lane.waiting.len() > wire::ASKS_MAX as usize || hello.lane.first == 0 {
        let (asks, first) = (hello.lane.waiting.len(), hello.lane.first);
        Some(Refused::Hello(format!(
            "the client's lane begins with message {first} and {asks} asks wait; messages count from 1, and the limit is {}",
            wire::ASKS_MAX
        )))
    } else if let Some(wanted) = hello.cluster.as_ref().filter(|wanted| **wanted != about.node.cluster) {
        Some(Refused::Cluster { wanted: wanted.clone(), actual: about.node.cluster.clone() })
    } else if may_administer && shared.sessions.admins() < wire::ADMIN_SESSIONS_MAX {
        None
    } else if shared.sessions.len() >= shared.sessions_max {
        Some(Refused::TooManySessions { sessions_max: shared.sessions_max as u32 })
    } else if is_for_other_node {
        Some(Refused::OtherNode { wanted: hello.lane.node, actual: home.number })
    } else {
        shedder.refuses_session().map(Refused::Overloaded)
    };
    if let Some(refused) = refused {
        bump(&counters.refused_hello);
        return Err(refused);
    }
    let before = hello.lane.before.as_ref().filter(|before| before.home == home.id);
    let named = before.map(|before| Named { number: before.session, born: before.born });
    let mut gone = Vec::new();
    let arrival = shared.sessions.clients.lock().arrive(&hello.lane, named, shared.network.steady_us(), &mut gone);
    gone.into_iter().for_each(|gone| ledger.forget(gone));
    let arrival = arrival.map_err(|NumberTaken| {
        bump(&counters.refused_hello);
        Refused::NumberTaken(named.map_or(0, |named| named.number))
    })?;
    let welcome = Welcome {
        node: about.node,
        home: home.id,
        number: home.number,
        owners: ingress.owners(),
        session: arrival.client.number,
        born: arrival.client.born,
        resumed: arrival.resumed,
        payload_bytes_max: about.payload_bytes_max,
        asks_max: wire::ASKS_MAX,
        unknown_types,
        fast_types: shared.services().catalog.fast_types(),
        types: about.types.into_iter().map(|t| t.name).collect(),
        revoked: Vec::new(),
    };
    Ok((welcome, arrival, tenant.unwrap_or_default()))
}

pub(super) async fn refuse(connection: &Connection, send: &mut SendStream, refused: Refused, counters: &Counters) {
    let (text, address) = (refused.to_string(), connection.remote_address());
    if let Some(left_out) = counters.lines.clients.admit(address.ip()) {
        tracing::info!(%address, left_out, "client refused: {text}");
    }
    wire::send_last(send, &Greeting::Refused(refused)).await;
    connection.close(Close::Refused.code(), text.as_bytes());
}
