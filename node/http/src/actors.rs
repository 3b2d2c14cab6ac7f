//! `/actors`: the types, the state of an actor, its deletion, and single messages.

use std::time::Duration;

use hyper::StatusCode;
use ringhold_actor::id::{FullKey, Key};
use ringhold_actor::json::TypeNames;
use ringhold_client::client::dynamic::{self, parse_key, parse_message};
use ringhold_client::client::{self, AskError, Client, Code};
use ringhold_wire::wire::{ActorType, NamedActor};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::body::{self, Request, Response};
use super::caller::Caller;
use super::error::{Error, Kind};
use super::idempotency;
use super::query::Query;

/// The parameters of the paths with a key, and of batches.
const OF_ONE_ACTOR: &[&str] = &["tenant", "timeout", "integers", "key"];
pub const OF_BATCH: &[&str] = &["tenant", "timeout", "integers"];

/// Answers with all types, or with the one that is named.
pub async fn types(caller: &Caller, request: Request, name: Option<&str>) -> Result<Response, Error> {
    let limit = Query::parse(request.uri(), &["timeout"])?.timeout(caller.deadline)?;
    let admin = caller.cluster.session()?.client.admin().within(limit);
    let types = admin.actor_types().await?;
    let versions = dynamic::type_versions(&admin, &types, &*caller.type_version).await?;
    let describe = |found: &ActorType| dynamic::type_json(found, versions.get(found));
    Ok(body::json(&match name {
        Some(name) => describe(dynamic::find_type(&types, name)?),
        None => types.iter().map(describe).collect(),
    }))
}

pub async fn state(caller: &Caller, request: Request, type_name: &str, typed: &str) -> Result<Response, Error> {
    let query = Query::parse(request.uri(), OF_ONE_ACTOR)?;
    let typed = query.key(typed)?;
    let (limit, session) = (query.timeout(caller.deadline)?, caller.cluster.session()?);
    let admin = session.client.admin().within(limit);
    // Nodes convert messages to the layouts of the session, but not states.
    let types = admin.actor_types().await?;
    let found = dynamic::find_type(&types, type_name)?;
    let tenant = query.other_tenant(&admin).await?.map(String::from);
    let (key, names) = (parse_key(found, typed)?, query.names(&dynamic::type_names(&types))?);
    let actor = NamedActor { type_id: found.type_id, key: key.key.into(), typed: typed.into(), tenant };
    let actor = dynamic::inspect(&admin, found, &key, actor).await?;
    let version = dynamic::type_versions(&admin, std::slice::from_ref(found), &*caller.type_version).await?.get(found);
    Ok(body::json(&dynamic::state_json(found, key.key, &actor, &names, version)?))
}

/// Deletes an actor's state. Its timers and its messages to itself become dead letters.
pub async fn delete(caller: &Caller, request: Request, type_name: &str, typed: &str) -> Result<Response, Error> {
    let query = Query::parse(request.uri(), OF_ONE_ACTOR)?;
    let typed = query.key(typed)?;
    let (session, limit) = caller.cluster.present_session(query.timeout(caller.deadline)?).await?;
    let (found, admin) = (session.find(type_name)?, session.client.admin().within(limit));
    let tenant = query.other_tenant(&admin).await?.map(String::from);
    let (key, names) = (parse_key(found, typed)?, query.names(&session.names)?);
    let actor = NamedActor { type_id: found.type_id, key: key.key.into(), typed: typed.into(), tenant };
    dynamic::check_target(&admin, found, &key, &actor).await?;
    admin.stop_actor(actor, true).await?;
    Ok(body::json(&json!({"deleted": {"type": type_name, "key": key.to_json(&names)}})))
}

pub async fn ask(caller: &Caller, mut request: Request, type_name: &str, typed: &str) -> Result<Response, Error> {
    let (text, limit, query) = read(caller, &mut request, OF_ONE_ACTOR).await?;
    let typed = query.key(typed)?;
    let (session, limit) = caller.cluster.present_session(limit).await?;
    let found = session.find(type_name)?;
    let (key, names) = (parse_key(found, typed)?, query.names(&session.names)?);
    let payload = session.encode(found, &key, &parse_message(&text)?)?;
    let to = key.recipient(found.type_id);
    let answer = match idempotency::sender(&request, &session.client, limit)? {
        Some(sender) => sender.ask_raw(to, &payload).await,
        None => session.client.ask_raw(to, &payload, limit).await,
    };
    Ok(body::json(&reply(&names, found, &key, answer.as_deref())?))
}

pub async fn tell(caller: &Caller, mut request: Request, type_name: &str, typed: &str) -> Result<Response, Error> {
    let (text, limit, query) = read(caller, &mut request, OF_ONE_ACTOR).await?;
    let typed = query.key(typed)?;
    let (session, limit) = caller.cluster.present_session(limit).await?;
    let found = session.find(type_name)?;
    let (key, names) = (parse_key(found, typed)?, query.names(&session.names)?);
    let payload = session.encode(found, &key, &parse_message(&text)?)?;
    let (client, to) = (&session.client, key.recipient(found.type_id));
    match idempotency::sender(&request, client, limit)? {
        Some(sender) => sender.tell_raw(to, &payload).await.map_err(|error| named(error, found, &key))?,
        None => flushed(client, &[key.key], limit, async { Ok(client.tell_raw(to, &payload).await?) }).await?,
    }
    Ok(sent(json!({"type": type_name, "key": key.to_json(&names)})))
}

/// Returns the body of a request with messages, how long it may wait for the cluster, and its parameters.
pub async fn read(
    caller: &Caller,
    request: &mut Request,
    known: &[&'static str],
) -> Result<(String, Duration, Query), Error> {
    let text = body::text(request).await?;
    let query = Query::parse(request.uri(), known)?;
    let limit = query.timeout(caller.deadline)?;
    if query.text("tenant").is_some() {
        let admin = caller.cluster.session()?.client.admin().within(limit);
        // Nodes deliver messages only within the tenant of the connection's certificate.
        if let Some(other) = query.other_tenant(&admin).await? {
            let why = format!(
                "permission denied: messages reach only the sender's own tenant. Use a token or a certificate of `{other}`"
            );
            return Err(Error::new(Kind::Denied, why).with("parameter", "tenant"));
        }
    }
    Ok((text, limit, query))
}

/// Converts the answer to an ask.
pub fn reply(
    names: &TypeNames,
    found: &ActorType,
    key: &FullKey,
    answer: Result<&[u8], &AskError>,
) -> Result<Value, Error> {
    let decode = |bytes: &[u8]| {
        dynamic::decode(&found.schema, bytes, names).ok_or(AskError::Reply { actor: String::new(), bytes: bytes.len() })
    };
    answer.map_err(AskError::clone).and_then(decode).map_err(|error| named(error, found, key))
}

/// Converts the error of a message, and names its actor.
pub fn named(error: AskError, found: &ActorType, key: &FullKey) -> Error {
    dynamic::with_name(error, format!("{} {key}", found.schema.name)).into()
}

/// Sends tells to these keys, and flushes them, so that those to a `committed` type are durable. Other nodes do not delay it.
pub async fn flushed(
    client: &Client,
    keys: &[Key],
    limit: Duration,
    tell: impl Future<Output = Result<(), Error>>,
) -> Result<(), Error> {
    let lost_before = client.stats().unconfirmed;
    let flushed = async {
        tell.await?;
        // All requests share the client, which reports a loss to only one of them, and perhaps to a later one. Its count is exact.
        let mut flushed = client.flush_to(keys).await;
        while matches!(flushed, Err(client::Error::ConnectionLost { .. })) {
            flushed = client.flush_to(keys).await;
        }
        match flushed {
            Ok(()) if client.stats().unconfirmed == lost_before => Ok(()),
            Ok(()) => {
                Err(Error::coded(Code::ConnectionLost, format!("the connection to a node was lost. {UNCERTAIN}")))
            }
            Err(error) => Err(Error::coded(Code::ConnectionLost, format!("{error}. {UNCERTAIN}"))),
        }
    };
    timeout(limit, flushed).await.unwrap_or_else(|_| {
        Err(Error::coded(
            Code::DeadlineExceeded,
            client.explain_delay(format!(
                "no node has confirmed the request within {} ms. {UNCERTAIN}",
                limit.as_millis()
            )),
        ))
    })
}

const UNCERTAIN: &str = "The tells may or may not be handled: send them again only if they are idempotent";

/// Answers a request whose tells were flushed.
pub fn sent(what: Value) -> Response {
    let mut response = body::json(&json!({"sent": what}));
    *response.status_mut() = StatusCode::ACCEPTED;
    response
}
