//! Requests, each on its own stream beside the messages.

use std::sync::Arc;

use quinn::Connection;
use ringhold_wire::transport::Lost;
use ringhold_wire::wire::{self, ControlError, Request, Response, StreamKind, table};

use super::Link;
use crate::client::connect::open;
use crate::client::{Error, Shared};

pub(in crate::client) fn request_name(request: &Request) -> &'static str {
    match request {
        Request::Status => "its status",
        Request::Devices => "its devices",
        Request::Health => "its health",
        Request::ActorTypes => "its actor types",
        Request::Inspect { .. } => "an actor's state",
        Request::Settle { .. } => "its queues to empty",
        Request::DeadLetters { .. } => "its dead letters",
        Request::DeadLettersOf { .. } => "another node's dead letters",
        Request::Failures(_) => "the failed messages",
        Request::Retry { .. } => "a retry of a device's backends",
        Request::RetryDeadLetters { .. } | Request::Resend { .. } => "a retry of dead letters",
        Request::DropDeadLetters { .. } => "the removal of dead letters",
        Request::Drain { .. } => "a drain",
        Request::Owners => "the shard owners",
        Request::Cluster(_) => "cluster information",
        Request::LeaveBackend { .. } => "a device's fallback",
        Request::Busy(_) => "its busiest actors",
        Request::StopActor { .. } => "stopping an actor",
        Request::OfActor { actor, .. } if actor.tenant.is_some() => "actors of other tenants",
        Request::OfActor { .. } => "an actor by its name",
        Request::Edit(_) => "importing or deleting actors",
        Request::Latencies => "how long messages take",
        Request::LogLevel { .. } => "a change of its log level",
        Request::Table(table::Request::BroadcastFailures { .. }) => "messages to every actor",
        Request::Table(table::Request::Events(_)) => "consumers of events",
        Request::Tenancy | Request::Table(_) => "tables of actors",
        Request::Recent(_) => "recent metrics, slow asks and traces",
        Request::Audit { .. } => "its audit log",
        Request::TenantUse => "the usage of tenants",
    }
}

/// Sends a request on its own stream to the first connected node. Waits for a connection if there is none.
pub(in crate::client) async fn request(shared: &Shared, request: &Request) -> Result<Response, Error> {
    let link = connected_link(shared).await?;
    request_at(&link, request).await
}

/// Sends a request on its own stream to the node of this link.
pub(in crate::client) async fn request_at(link: &Link, request: &Request) -> Result<Response, Error> {
    let address = link.address();
    let doing = request_name(request);
    let Some(connection) = link.connection() else {
        return Err(Error::ConnectionLost { address, doing, lost: Lost::Here, unconfirmed: 0 });
    };
    exchange(&connection, request).await.map_err(|e| match (e, connection.close_reason()) {
        (ControlError::Connection(e), _) | (_, Some(e)) => {
            Error::ConnectionLost { address, doing, lost: Lost::of(&e), unconfirmed: 0 }
        }
        (e, None) => Error::Protocol { address, detail: e.to_string() },
    })
}

pub(super) async fn exchange(connection: &Connection, request: &Request) -> Result<Response, ControlError> {
    let (mut send, mut recv) = open(connection, StreamKind::Request).await?;
    wire::send(&mut send, request).await?;
    let _ = send.finish();
    wire::receive(&mut recv, wire::RESPONSE_BYTES_MAX).await
}

/// Waits for a connected link and returns the first.
async fn connected_link(shared: &Shared) -> Result<Arc<Link>, Error> {
    loop {
        let changed = shared.changed.notified();
        tokio::pin!(changed);
        changed.as_mut().enable();
        {
            let outbox = shared.outbox.lock();
            if let Some(error) = outbox.failed.as_ref().or(outbox.replaced.as_ref()) {
                return Err(error.clone());
            }
            if let Some(link) = outbox.connected().next() {
                return Ok(link.clone());
            }
        }
        changed.await;
    }
}
