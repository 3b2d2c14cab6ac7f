//! The console: the files of its page, and the routes below `/console` that the page reads.
//!
//! Nothing runs in the background. Nodes are queried when a page sends a request, and concurrent pages share the
//! answer.

mod actions;
mod actors;
mod audit;
mod cluster;
mod files;
mod keys;
mod letters;
mod operate;
mod program;
mod recent;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use ringhold_client::client::admin::nodes::{Answers, Nodes};
use ringhold_client::client::text::explain;
use ringhold_client::client::{Code, Options};
use ringhold_wire::tls::Principal;
use ringhold_wire::wire::recent::Query::{History, SlowAsks, Trace, Traces};
use serde_json::{Value, json};
use tokio::sync::{Mutex, RwLock};
use tokio::time::Instant;

use super::body::{self, Request, Response};
use super::caller::Caller;
use super::error::{Error, Kind};
use super::query::Query;
pub use files::{file, page};

/// A page asks about once a second.
const SHARED_FOR: Duration = Duration::from_millis(900);
/// To find the busiest actors, a node samples its workers.
const BUSY_SHARED_FOR: Duration = Duration::from_secs(5);
/// Rates and quantiles are measured over at most this time.
const RECENT: Duration = Duration::from_secs(10);

/// The routes that a page reads.
const PAGES: [&str; 11] =
    ["cluster", "types", "busy", "history", "slow", "traces", "letters", "operate", "events", "issued", "program"];

pub struct Console {
    nodes: Arc<Nodes>,
    /// Each running action holds a read lock.
    running: Arc<RwLock<()>>,
    /// The only directory that the console writes to.
    folder: PathBuf,
    cluster: (Shared, Mutex<cluster::Earlier>),
    types: (Shared, Mutex<actors::Earlier>),
    busy: Shared,
    history: Shared,
    slow: Shared,
    traces: Shared,
}

impl Console {
    pub fn new(options: Options, folder: PathBuf, running: Arc<RwLock<()>>) -> Console {
        Console {
            nodes: Nodes::new(options),
            running,
            folder: std::path::absolute(&folder).unwrap_or(folder),
            cluster: Default::default(),
            types: Default::default(),
            busy: Shared::default(),
            history: Shared::default(),
            slow: Shared::default(),
            traces: Shared::default(),
        }
    }
}

/// Answers a request for a path below `/console`.
pub async fn answer(caller: &Caller, mut request: Request, path: &[&str]) -> Result<Response, Error> {
    let (console, nodes) = (&caller.console, &caller.console.nodes);
    let not_found = || Error::new(Kind::NotFound, format!("the console has no path `/console/{}`", path.join("/")));
    let (method, allowed) = match path {
        ["operate", _] | ["operate", _, "preview"] => (Method::POST, "POST"),
        [page] if PAGES.contains(page) => (Method::GET, "GET, HEAD"),
        ["traces" | "program", _] => (Method::GET, "GET, HEAD"),
        _ => return Err(not_found()),
    };
    if request.method() != method && (request.method(), &method) != (&Method::HEAD, &Method::GET) {
        return Err(Error::method(request.method(), allowed));
    }
    let query = Query::parse(
        request.uri(),
        if path == ["letters"] { &["type", "reason", "cause", "before", "limit"] } else { &[] },
    )?;
    nodes.keep_alive(caller.cluster.session().map(|session| session.client.clone()))?;
    let value = match path {
        ["cluster"] => console.cluster.0.get(SHARED_FOR, cluster::overview(nodes, &console.cluster.1)).await,
        ["types"] => console.types.0.get(SHARED_FOR, actors::types(nodes, &console.types.1)).await,
        ["busy"] => console.busy.get(BUSY_SHARED_FOR, actors::busy(nodes)).await,
        ["history"] => console.history.get(SHARED_FOR, recent::answer(nodes, History)).await,
        ["slow"] => console.slow.get(SHARED_FOR, recent::answer(nodes, SlowAsks)).await,
        ["traces"] => console.traces.get(SHARED_FOR, recent::answer(nodes, Traces)).await,
        ["traces", id] => recent::answer(nodes, Trace(recent::trace_id(id)?)).await,
        ["letters"] => letters::list(nodes, &query).await,
        ["events"] => audit::events(nodes).await,
        ["issued"] => audit::issued(nodes).await,
        ["program"] => program::revisions(nodes).await,
        ["program", revision] => program::source(nodes, revision).await,
        ["operate"] => operate::overview(console).await,
        ["operate", action] => operate::run(console, action, &body::text(&mut request).await?).await,
        ["operate", action, "preview"] => operate::preview(console, action, &body::text(&mut request).await?).await,
        _ => Err(not_found()),
    };
    Ok(body::json(&value?))
}

type Answer = Result<Value, Error>;

/// Returns the holder of the caller's token, or of the gateway's certificate.
fn principal(nodes: &Nodes) -> Result<Principal, Error> {
    let unusable = || Error::coded(Code::ClientSetup, "`ringhold http` has no usable certificate: name one with --tls");
    nodes.options().identity.principal().ok_or_else(unusable)
}

/// Lists the nodes that did not answer.
fn silent_json<T>(answers: &Answers<T>) -> Value {
    answers.silent.iter().map(|(node, error)| json!({"node": node, "why": explain(error)})).collect()
}

/// The last answer of a route.
#[derive(Default)]
struct Shared(Mutex<Option<(Instant, Answer)>>);

impl Shared {
    /// Returns the last answer if it is young enough, and otherwise makes one. Other requests wait for that.
    async fn get(&self, age_max: Duration, make: impl Future<Output = Answer>) -> Answer {
        let mut last = self.0.lock().await;
        if let Some((_, answer)) = last.as_ref().filter(|(at, _)| at.elapsed() < age_max) {
            return answer.clone();
        }
        let answer = make.await;
        *last = Some((Instant::now(), answer.clone()));
        answer
    }
}
