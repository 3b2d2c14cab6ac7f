//! `/changes`: the changes of a table, as server-sent events.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::json::TypeNames;
use ringhold_client::client::dynamic::{KeyRows, lacking_json, ranges_json, with_keys};
use ringhold_client::client::{Change, Changes, Start, Untyped};
use ringhold_table::{Rows, Selection};
use serde_json::json;
use tokio::time::{Instant, timeout};

use super::body::{Request, Response};
use super::caller::Caller;
use super::error::{Error, Kind};
use super::query::Query;
use super::sse::{self, Events};
use super::tables;

/// How often a cursor is sent that has advanced without a change. One that is too old would begin with the whole table.
const QUIET_PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// How long the status of a feed waits for silent devices.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// Precedes the cursor in the id of a permanent failure. An `EventSource` reconnects with that id, and is refused.
const FAILED: &str = "failed:";

pub async fn follow(caller: &Caller, request: Request, type_name: &str) -> Result<Response, Error> {
    let query =
        Query::parse(request.uri(), &["where", "columns", "start", "unmatched", "tenant", "integers", "access_token"])?;
    let start = start(&request, &query)?;
    let (session, _) = caller.cluster.present_session(caller.deadline).await?;
    let schema = &session.find(type_name)?.schema;
    tables::check(&query, schema)?;
    let names = Arc::new(query.names(&session.names)?);
    let mut feed = session.client.changes_of(schema);
    if let Some(filter) = query.text("where") {
        feed = feed.filter(filter);
    }
    if let Some(columns) = query.value("columns", |text| Selection::parse(Some(text), &schema.state))? {
        feed = feed.columns(with_keys(&columns));
    }
    if query.flag("unmatched")? {
        feed = feed.unmatched();
    }
    if let Some(tenant) = query.other_tenant(&session.client.admin()).await? {
        feed = feed.tenant(tenant);
    }
    // `Start::Now` asks all devices anyway. Other feeds may begin while devices are unavailable.
    if start != Start::Now
        && let Ok(checked) = timeout(caller.deadline.min(CHECK_TIMEOUT), feed.check()).await
    {
        checked.map_err(Error::from).or_else(|error| if error.is_temporary() { Ok(()) } else { Err(error) })?;
    }
    let has_token = caller.has_token();
    let (keys, mut changes) = (KeyRows::new(schema), feed.start(start).await?);
    Ok(sse::stream(caller, |events| async move {
        let Err(error) = forward(&mut changes, &keys, &names, &events).await;
        events.fail(error, has_token, &format!("{FAILED}{}", changes.cursor())).await;
    }))
}

/// Sends each change as an event.
async fn forward(
    changes: &mut Changes<Untyped>,
    keys: &KeyRows,
    names: &Arc<TypeNames>,
    events: &Events,
) -> Result<Infallible, Error> {
    // The first event has a cursor, so that a reader that reconnects before any change misses none.
    let (mut change, mut progress_due) = (Change::Progress, Instant::now());
    loop {
        let (is_progress, ends_copy) = (matches!(change, Change::Progress), changes.ends_copy());
        match change {
            Change::Rows(rows) => events.send("rows", None, array(names, rows).await?).await,
            Change::Deleted(_) => events.send("deleted", None, array(names, keys.of(changes.keys())).await?).await,
            Change::Unmatched(_) => events.send("unmatched", None, array(names, keys.of(changes.keys())).await?).await,
            Change::Reset(shards) => {
                let (cursor, shards) = (changes.cursor().to_string(), ranges_json(shards.ranges()));
                events.send("reset", Some(&cursor), json!({"shards": shards}).to_string()).await;
            }
            Change::Behind(lacking) => events.send("behind", None, lacking_json(&[lacking])[0].to_string()).await,
            Change::Progress if ends_copy || Instant::now() >= progress_due => {
                let cursor = changes.cursor().to_string();
                events.send("progress", Some(&cursor), "{}").await;
                if ends_copy {
                    events.send("copied", Some(&cursor), "{}").await;
                }
                progress_due = Instant::now() + QUIET_PROGRESS_INTERVAL;
            }
            Change::Progress => {}
        }
        if !is_progress {
            progress_due = Instant::now();
        }
        change = changes.next().await?;
    }
}

/// Returns where to begin. A reader that reconnects sends its first URL again, so the header overrides the parameter.
fn start(request: &Request, query: &Query) -> Result<Start, Error> {
    let parse = |text: &str| {
        let start = text.strip_prefix(FAILED).unwrap_or(text).parse::<Start>();
        start.map_err(|why| format!("{why}. Write now, all, or the id of an event"))
    };
    let start = query.value("start", parse)?;
    let Some(id) = request.headers().get("last-event-id").filter(|id| !id.is_empty()) else {
        return Ok(start.unwrap_or(Start::Now));
    };
    let id = String::from_utf8_lossy(id.as_bytes());
    if id.starts_with(FAILED) {
        let why =
            "the feed has failed permanently. Fix the cause in its event `failed`, and pass that event's id as `start`";
        return Err(Error::new(Kind::Conflict, why));
    }
    id.parse().map(Start::After).map_err(|why| Error::invalid(format!("the header `Last-Event-ID`: {why}")))
}

async fn array(names: &Arc<TypeNames>, rows: Rows) -> Result<Vec<u8>, Error> {
    let names = names.clone();
    let write = move || {
        let mut out = vec![b'['];
        tables::write_items(&rows, &names, &mut out);
        out.push(b']');
        out
    };
    tables::aside(write).await
}
