//! `/events`: the consumers of events. A consumer's batches are server-sent events, and separate requests acknowledge them.
//!
//! A batch's receipt contains all that its acknowledgement needs, so any gateway of the cluster accepts it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use ringhold_actor::json::TypeNames;
use ringhold_client::client::dynamic::{consumer_json, event_json, gap_json};
use ringhold_client::client::{self, Code, Consumer, EventBatch, Untyped};
use serde::Serializer;
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::body::{self, Request, Response};
use super::caller::Caller;
use super::error::{Error, Kind};
use super::query::Query;
use super::sse::{self, Events};
use super::tables;

/// The id of a permanent failure. An `EventSource` reconnects with it, and is refused. Otherwise two readers of one consumer would
/// fence each other forever.
const FAILED: &str = "failed";
/// These two bound the memory of all consumers in the process.
const PAGE_BYTES: u32 = 64 << 10;
const STREAMS_MAX: usize = 256;
static STREAMS: Semaphore = Semaphore::const_new(STREAMS_MAX);

pub async fn list(caller: &Caller, request: Request) -> Result<Response, Error> {
    let limit = Query::parse(request.uri(), &["timeout"])?.timeout(caller.deadline)?;
    let consumers = within(limit, caller.cluster.session()?.client.consumers()).await?;
    Ok(body::json(&consumers.iter().map(consumer_json).collect()))
}

pub async fn delete(caller: &Caller, request: Request, type_name: &str, name: &str) -> Result<Response, Error> {
    let limit = Query::parse(request.uri(), &["timeout"])?.timeout(caller.deadline)?;
    within(limit, caller.cluster.session()?.client.delete_consumer(type_name, name)).await?;
    Ok(body::json(&json!({"deleted": {"type": type_name, "name": name}})))
}

pub async fn ack(caller: &Caller, mut request: Request) -> Result<Response, Error> {
    let text = body::text(&mut request).await?;
    let limit = Query::parse(request.uri(), &["timeout"])?.timeout(caller.deadline)?;
    let value: Value = serde_json::from_str(&text).unwrap_or_default();
    let expected =
        || Error::coded(Code::InvalidArgument, r#"invalid body: send {"receipt": "…"} with a batch's receipt"#);
    let receipt = value["receipt"].as_str().ok_or_else(expected)?;
    within(limit, caller.cluster.session()?.client.acknowledge(receipt)).await?;
    Ok(body::json(&json!({"acknowledged": true})))
}

pub async fn follow(caller: &Caller, request: Request, type_name: &str, name: &str) -> Result<Response, Error> {
    // It would fence the running instance, and receive nothing.
    if request.method() == Method::HEAD {
        return Err(Error::method(request.method(), "GET, DELETE"));
    }
    let query = Query::parse(request.uri(), &["accept_gaps", "integers", "timeout", "access_token"])?;
    if request.headers().get("last-event-id").is_some_and(|id| id == FAILED) {
        let why = "the stream has failed permanently. Fix the cause in its event `failed`, and open a new stream";
        return Err(Error::new(Kind::Conflict, why));
    }
    let (session, limit) = caller.cluster.present_session(query.timeout(caller.deadline)?).await?;
    let names = Arc::new(query.names(&session.names)?);
    let accepts_gaps = query.flag("accept_gaps")?;
    let too_many = format!("the gateway already serves {STREAMS_MAX} consumers: try again, or run more gateways");
    let permit = STREAMS.try_acquire().map_err(|_| Error::coded(Code::Overloaded, too_many))?;
    let opening = session.client.consumer_with_pages(&session.find(type_name)?.schema, name, PAGE_BYTES);
    let mut consumer = within(limit, opening).await?;
    if accepts_gaps {
        consumer.accept_gaps();
    }
    let has_token = caller.has_token();
    Ok(sse::stream(caller, |events| async move {
        let Err(error) = forward(&mut consumer, &names, &events).await;
        drop((consumer, permit));
        events.fail(error, has_token, FAILED).await;
    }))
}

async fn forward(
    consumer: &mut Consumer<Untyped>,
    names: &Arc<TypeNames>,
    events: &Events,
) -> Result<Infallible, Error> {
    loop {
        let (batch, names) = (consumer.next().await?, names.clone());
        events.send("batch", None, tables::aside(move || batch_json(&batch, &names)).await?).await;
    }
}

/// Writes one event at a time, because a tree of values takes many times the memory of its text.
fn batch_json(batch: &EventBatch<Untyped>, names: &TypeNames) -> Vec<u8> {
    let head = format!(r#"{{"gap":{},"receipt":{},"events":"#, gap_json(batch.gap()), json!(batch.receipt()));
    let mut text = head.into_bytes();
    let events = batch.events().map(|event| event_json(&event, names));
    serde_json::Serializer::new(&mut text).collect_seq(events).expect("writing to memory cannot fail");
    text.push(b'}');
    text
}

async fn within<T>(limit: Duration, work: impl Future<Output = Result<T, client::Error>>) -> Result<T, Error> {
    let late = client::Error::Timeout { doing: "a consumer", waited: limit };
    Ok(timeout(limit, work).await.unwrap_or(Err(late))?)
}
