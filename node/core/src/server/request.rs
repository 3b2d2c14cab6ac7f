//! Serves the admin requests of clients, each on a separate stream.

use std::sync::Arc;
use std::time::Duration;

use quinn::{RecvStream, SendStream};
use ringhold_actor::id::Key;
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::fault::{Served, control_fault};
use ringhold_wire::counters::bump;
use ringhold_wire::network::joined;
use ringhold_wire::tls::{Permission, Token, expiry_of_pem, serial_of_pem};
use ringhold_wire::wire::admin;
use ringhold_wire::wire::events::{self, Action};
use ringhold_wire::wire::{self, Code, ControlError, Request, Response};
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::connection::too_slow;
use super::{Shared, audited};
use crate::admin::access_tokens::token_in;
use crate::admin::audit::{By, Change};
use crate::messaging::catalog::Catalog;
use crate::messaging::session::Session;

/// How many admin requests, of all sessions, may wait for something at a time.
pub(super) const WAITING_REQUESTS_MAX: usize = 64;
/// How long another request waits for its turn.
const REQUEST_TURN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a client may take to read the answer to a request.
const RESPONSE_DEADLINE: Duration = Duration::from_secs(60);
/// How much of a table's page is written before other tasks get their turn.
const PAGE_SLICE_BYTES: usize = 32 << 10;
/// How much of an actor's key, as it was typed, the audit log keeps.
const KEY_CHARS_MAX: usize = 256;

pub(super) async fn request(
    mut send: SendStream,
    mut recv: RecvStream,
    session: &Arc<Session>,
    shared: &Arc<Shared>,
) -> Served {
    let counters = &shared.counters;
    let is_operator = session.principal().grant.role == Permission::Operate;
    let bytes_max = if is_operator { wire::OPERATOR_REQUEST_BYTES_MAX } else { wire::REQUEST_BYTES_MAX };
    let request: Request = match timeout(wire::GREETING_DEADLINE, wire::receive(&mut recv, bytes_max)).await {
        Ok(request) => request.map_err(|e| control_fault(&e, counters))?,
        Err(_) => return Err(too_slow("timed out waiting for a request", counters)),
    };
    bump(&counters.requests);
    let _open = session.open_request(&shared.progress);
    let rule = request.rule();
    let catalog = &*shared.services().catalog;
    let typed = if let Request::OfActor { actor, .. } = &request { Some(actor.typed.clone()) } else { None };
    let mut request = match request.authorize(session.principal(), session.tenant(), catalog) {
        Ok(request) => request,
        Err(refusal) => {
            // At `debug`: a client may ask any number of times.
            tracing::debug!(address = %session.address(), "refused: {refusal}");
            answer(&mut send, &Response::Failed(refusal)).await;
            return Ok(());
        }
    };
    if let Request::Cluster(admin::Request::Deploy(deploy)) = &mut request {
        deploy.author.clone_from(&session.principal().subject);
    }
    if let Request::Failures(query) = &mut request {
        (query.client, query.born_us, query.all_nodes) = (session.number(), session.client().born, true);
    }
    let actor = names(&request, typed, catalog);
    let by = By::Client { principal: session.principal(), name: session.client_name(), from: session.address() };
    let change = rule.is_audited.then(|| {
        let what = match &request {
            Request::Edit(edit) => audited::describe(edit, &shared.services().catalog),
            Request::Cluster(admin::Request::Deploy(deploy)) => audited::describe_deploy(deploy),
            request => serde_json::to_value(request).unwrap_or_else(|_| rule.what.into()),
        };
        let mut change = Change::begin(shared.audit.get().cloned(), shared.network.wall_us(), &by, what);
        actor.into_iter().for_each(|actor| change.add("actor", actor));
        change
    });
    let mut response = match request {
        // These wait for nothing, so operators can diagnose a node whose other requests are all blocked.
        Request::Health
            if session.tenant() != Tenant::DEFAULT
                && let Some(health) = shared.services().requests.tenant_health(session.tenant()) =>
        {
            Response::Health(health)
        }
        Request::Status
        | Request::Devices
        | Request::Health
        | Request::ActorTypes
        | Request::Cluster(admin::Request::TypeVersions) => shared.services().requests.request(request).await,
        Request::Tenancy => Response::Tenancy(shared.services().catalog.tenancy(session.tenant())),
        Request::Audit { issued_only, limit } => audit_lines(shared, issued_only, limit).await,
        Request::Owners => Response::Owners(shared.services().ingress.owners()),
        Request::Table(wire::table::Request::BroadcastFailures { first, age_ms }) => {
            let failures = shared.sessions.broadcast_failures(session, first, age_ms);
            Response::Table(wire::table::Response::BroadcastFailures(failures))
        }
        Request::Table(wire::table::Request::Keep { .. } | wire::table::Request::Close { .. }) => {
            shared.services().requests.request(request).await
        }
        // Consumers wait all the time, and must not take each other's turns. The streams of a connection limit these requests.
        Request::Table(wire::table::Request::Events(events::Request {
            action: Action::Read { .. } | Action::Ack { .. },
            ..
        })) => shared.services().requests.request(request).await,
        request => match timeout(REQUEST_TURN_TIMEOUT, turns(&request, session, shared).acquire()).await {
            Ok(_turn) => shared.services().requests.request(request).await,
            Err(_) => Response::Failed(wire::Failed::new(
                Code::Overloaded,
                format!("the node has {WAITING_REQUESTS_MAX} admin requests under way already: try again"),
            )),
        },
    };
    if let Some(mut change) = change {
        match &response {
            Response::Cluster(admin::Response::Certificate { certificate, .. }) => {
                change.add("issued", serial_of_pem(certificate).into());
                change.add("expires_s", expiry_of_pem(certificate).into());
            }
            Response::Cluster(admin::Response::Token { text, .. }) => {
                change.add("issued", text.parse().ok().map(|token: Token| hex::encode(token.serial())).into());
            }
            Response::Cluster(admin::Response::Deploy(deployed)) if deployed.revision.number > 0 => {
                change.add("revision", deployed.revision.number.into());
            }
            _ => {}
        }
        if let Response::DeadLettersDone(done) = &response {
            change.add("letters", json!({"matching": done.matching, "done": done.done}));
        }
        let outcome = match &response {
            Response::Failed(why) => Err(why.text.clone()),
            Response::Edit(edited) => audited::outcome(&mut change, edited),
            _ => Ok(()),
        };
        let token = token_in(&change.line());
        change.end(outcome);
        if let Some(token) = token {
            shared.services().requests.record_token(token).await;
        }
    }
    if let Response::Status(status) = &mut response {
        status.address = shared.address.to_string();
        status.sessions = shared.sessions.status();
        status.transport = counters.snapshot();
    }
    if let Response::ActorTypes(types) = &mut response
        && session.tenant() != Tenant::DEFAULT
    {
        catalog.narrow_counts(types, &shared.services().requests.tenant_counts(session.tenant()));
    }
    let is_written = answer(&mut send, &response).await;
    if !is_written && let Response::Table(wire::table::Response::Snapshot(snapshot)) = response {
        // No client knows this snapshot, so none would close it.
        let close = Request::Table(wire::table::Request::Close { snapshot: snapshot.id });
        shared.services().requests.request(close).await;
    }
    Ok(())
}

async fn audit_lines(shared: &Shared, issued_only: bool, limit: u32) -> Response {
    // A node without a data directory has no audit log.
    let Some(audit) = shared.audit.get().cloned() else { return Response::Audit(Vec::new()) };
    match joined(tokio::task::spawn_blocking(move || audit.last_lines(issued_only, limit as usize))).await {
        Ok(lines) => Response::Audit(lines),
        Err(why) => Response::Failed(wire::Failed::new(Code::Storage, format!("cannot read the audit log: {why}"))),
    }
}

/// Returns the semaphore that limits a request. Tables and edits may wait for long and are open to every tenant, so each tenant
/// has a separate semaphore for them.
fn turns<'a>(request: &Request, session: &Session, shared: &'a Shared) -> &'a Semaphore {
    match request {
        Request::Table(_) | Request::Edit(_) | Request::Failures(_) => {
            &shared.waiting_tables[usize::from(session.tenant().0)]
        }
        _ => &shared.waiting_requests,
    }
}

/// Returns the readable names of the actors that a request changes, for the audit log.
fn names(request: &Request, typed: Option<String>, catalog: &Catalog) -> Option<Value> {
    match request {
        Request::StopActor { type_id, key, .. } => {
            let (type_name, tenant) = catalog.names_of(*type_id)?;
            let key: String = match typed {
                Some(typed) => typed.chars().take(KEY_CHARS_MAX).collect(),
                None => Key::from(*key).to_string(),
            };
            Some(json!({"type": type_name, "key": key, "tenant": tenant}))
        }
        Request::RetryDeadLetters { filter, .. } | Request::DropDeadLetters { filter } => {
            Some(json!({"type": catalog.names_of(filter.to_type?)?.0}))
        }
        Request::Table(wire::table::Request::Events(events::Request {
            action: Action::Open { type_id, name, .. },
            ..
        })) => {
            let (type_name, tenant) = catalog.names_of(*type_id)?;
            let name: String = name.chars().take(KEY_CHARS_MAX).collect();
            Some(json!({"type": type_name, "consumer": name, "tenant": tenant}))
        }
        Request::DeadLettersOf { request, .. } => names(&request.clone().into(), typed, catalog),
        _ => None,
    }
}

/// Sends the answer, and returns whether it could be written. A client that does not read it blocks no other request, and
/// times out.
async fn answer(send: &mut SendStream, response: &Response) -> bool {
    let mut is_written = false;
    let answering = async {
        match send_response(send, response).await {
            Ok(()) => {
                is_written = true;
                let _ = send.finish();
                // So that a drain does not close the connection with an answer in flight.
                let _ = send.stopped().await;
            }
            Err(ControlError::TooLarge { bytes, max }) => {
                let text = format!("the answer has {bytes} bytes, over the limit of {max}: ask for less");
                let _ = wire::send(send, &Response::Failed(wire::Failed::new(Code::InvalidRequest, text))).await;
                let _ = send.finish();
                let _ = send.stopped().await;
            }
            // The client has given up waiting.
            Err(_) => {}
        }
    };
    let _ = timeout(RESPONSE_DEADLINE, answering).await;
    is_written
}

/// Writes a response, and a page of a table or of events in slices.
///
/// QUIC encrypts and sends on the threads that carry asks, and the runtime rarely polls its sockets while a connection has more to
/// send. Yielding after each slice lets the runtime poll them, so an ask waits for one slice instead of whole pages.
async fn send_response(send: &mut SendStream, response: &Response) -> Result<(), ControlError> {
    use wire::table::Response::{Events, Page};
    if !matches!(response, Response::Table(Page(_) | Events(events::Response::Page(_)))) {
        return wire::send(send, response).await;
    }
    let bytes = wire::encode(response)?;
    for (index, slice) in bytes.chunks(PAGE_SLICE_BYTES).enumerate() {
        if index > 0 {
            tokio::task::yield_now().await;
        }
        send.write_all(slice).await.map_err(|_| ControlError::Reset)?;
    }
    Ok(())
}
