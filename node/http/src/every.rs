//! `/actors/TYPE/tell-every` and `/actors/TYPE/step-every`: one message to every actor of a type.

use ringhold_actor::id::{Key, SHARDS};
use ringhold_client::client::dynamic::{no_key, parse_message};
use serde_json::json;
use tokio::time::Instant;

use super::actors::{flushed, read, sent};
use super::body::{self, Request, Response};
use super::caller::Caller;
use super::error::Error;

pub async fn tell(caller: &Caller, mut request: Request, type_name: &str) -> Result<Response, Error> {
    let (text, limit, _) = read(caller, &mut request, &["tenant", "timeout"]).await?;
    let (session, limit) = caller.cluster.present_session(limit).await?;
    let found = session.find(type_name)?;
    let payload = session.encode(found, &no_key(found), &parse_message(&text)?)?;
    let told = session.client.tell_every_raw(found.type_id, &payload);
    let keys: Vec<Key> = (0..SHARDS).map(Key::of_broadcast).collect();
    flushed(&session.client, &keys, limit, async { Ok(told.await?) }).await?;
    Ok(sent(json!({"type": type_name})))
}

pub async fn step(caller: &Caller, mut request: Request, type_name: &str) -> Result<Response, Error> {
    let (text, limit, query) = read(caller, &mut request, &["tenant", "timeout", "ticks"]).await?;
    let ticks = query.number("ticks")?.unwrap_or(1);
    let (session, limit) = caller.cluster.present_session(limit).await?;
    let found = session.find(type_name)?;
    let payload = session.encode(found, &no_key(found), &parse_message(&text)?)?;
    let began = Instant::now();
    let left = || limit.saturating_sub(began.elapsed());
    match session.client.step_every_raw(&found.schema, &payload, ticks, &left).await {
        Ok(()) => Ok(body::json(&json!({"stepped": {"type": type_name, "ticks": ticks}}))),
        Err(error) => Err(Error::coded(error.code(), error.to_string()).with("ticks_done", error.ticks_done())),
    }
}
