//! Routes each path to its handler.

use std::borrow::Cow;

use hyper::header::{HeaderName, HeaderValue, LOCATION};
use hyper::{Method, StatusCode};
use ringhold_client::client::in_trace;
use ringhold_wire::trace::Traceparent;
use serde_json::json;

use super::body::{self, Request, Response};
use super::caller::Caller;
use super::error::{Error, Kind};
use super::query::{self, Query};
use super::server::Server;
use super::{actors, batches, bearer, changes, console, events, every, idempotency, metrics, openapi, tables};

/// The first segments that a prefix must avoid. They exclude `events`, which earlier releases have accepted as a prefix.
pub const ROUTES: [&str; 7] = ["actors", "tables", "changes", "console", "openapi.json", "ready", "metrics"];

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

const GET: &str = "GET, HEAD";
const POST: &str = "POST";

/// Returns the name of a path in the metrics.
pub fn name(path: &str) -> &'static str {
    let mut segments = path.split('/').skip(1);
    match (segments.next(), segments.last()) {
        (Some("actors"), Some("ask")) => "ask",
        (Some("actors"), Some("tell" | "tell-every" | "step-every")) => "tell",
        (Some("events"), _) => "events",
        (first, _) => ROUTES.into_iter().find(|route| Some(*route) == first).unwrap_or("other"),
    }
}

/// Answers a request, in the trace that it names. W3C Trace Context requires that an invalid `traceparent` is ignored.
pub async fn answer(server: &Server, request: Request) -> Result<Response, Error> {
    let parent = request.headers().get(TRACEPARENT).and_then(|parent| parent.to_str().ok());
    match parent.filter(|parent| parent.parse::<Traceparent>().is_ok()).map(String::from) {
        Some(parent) => in_trace(&parent, Box::pin(authenticate(server, request))).expect("it was parsed above").await,
        None => authenticate(server, request).await,
    }
}

/// Answers the paths that need no token: monitoring, and the static files of the console. Passes the others on with their caller.
async fn authenticate(server: &Server, request: Request) -> Result<Response, Error> {
    let uri = request.uri().clone();
    let parts = server.site.local_path(uri.path()).split('/').skip(1).map(query::decode);
    let parts = parts.collect::<Result<Vec<Cow<str>>, _>>()?;
    let path: Vec<&str> = parts.iter().map(AsRef::as_ref).collect();
    let method = if request.method() == Method::HEAD { Method::GET } else { request.method().clone() };
    match (&method, &path[..]) {
        (&Method::GET, []) => return Ok(to_root(server.site.prefix())),
        (&Method::GET, [""]) => {
            if let Some(page) = console::page(&request) {
                return Ok(page);
            }
        }
        (&Method::GET, ["ready"]) => return metrics::ready(server),
        (&Method::GET, ["metrics"]) => return Ok(metrics::scrape(server)),
        (_, ["" | "ready" | "metrics"]) => return Err(Error::method(&method, GET)),
        (_, ["console", name]) => {
            if let Some(file) = console::file(name, &request) {
                return if method == Method::GET { Ok(file) } else { Err(Error::method(&method, GET)) };
            }
        }
        _ => {}
    }
    if !server.site.has_login {
        return route(server, &server.callers.own, request, &method, &path).await;
    }
    let is_feed = matches!((&method, &path[..]), (_, ["changes", ..]) | (&Method::GET, ["events", _, _]));
    let token = server.callers.token(&bearer::token_of(&request, is_feed)?).await?;
    match route(server, token.caller().await?, request, &method, &path).await {
        Ok(mut response) => {
            bearer::mark_private(&uri, &mut response);
            response.body_mut().hold(token);
            Ok(response)
        }
        Err(error) => Err(Box::pin(token.explain(error, method == Method::GET)).await),
    }
}

/// Handlers of anything but single messages are boxed, so that the future of every request stays small.
async fn route(
    server: &Server,
    caller: &Caller,
    request: Request,
    method: &Method,
    path: &[&str],
) -> Result<Response, Error> {
    match (method, path) {
        (&Method::POST, ["actors", _, _, "ask" | "tell"] | ["actors", _, "ask" | "tell"]) => {}
        // Repeating an acknowledgement changes nothing.
        (&Method::POST, ["events", "ack"]) => {}
        (&Method::POST | &Method::DELETE, _) => idempotency::refuse(&request)?,
        // Reading has no effect to repeat.
        _ => {}
    }
    match (method, path) {
        (&Method::POST, ["actors", of, key, "ask"]) => actors::ask(caller, request, of, key).await,
        (&Method::POST, ["actors", of, key, "tell"]) => actors::tell(caller, request, of, key).await,
        (&Method::POST, ["actors", of, "ask"]) => Box::pin(batches::ask(caller, request, of)).await,
        (&Method::POST, ["actors", of, "tell"]) => Box::pin(batches::tell(caller, request, of)).await,
        (&Method::POST, ["actors", of, "tell-every"]) => Box::pin(every::tell(caller, request, of)).await,
        (&Method::POST, ["actors", of, "step-every"]) => Box::pin(every::step(caller, request, of)).await,
        (_, ["console", below @ ..]) => Box::pin(console::answer(caller, request, below)).await,
        (&Method::GET, [""]) => index(server, &request),
        (&Method::GET, ["openapi.json"]) => openapi::serve(&server.site, caller, &request).await,
        (&Method::GET, ["actors"]) => Box::pin(actors::types(caller, request, None)).await,
        (&Method::GET, ["actors", of]) => Box::pin(actors::types(caller, request, Some(of))).await,
        (&Method::GET, ["actors", of, key]) => Box::pin(actors::state(caller, request, of, key)).await,
        (&Method::DELETE, ["actors", of, key]) => Box::pin(actors::delete(caller, request, of, key)).await,
        (&Method::GET, ["tables", of]) => Box::pin(tables::rows(caller, request, of)).await,
        (&Method::GET, ["tables", of, "count"]) => Box::pin(tables::count(caller, request, of)).await,
        (&Method::GET, ["changes", of]) => Box::pin(changes::follow(caller, request, of)).await,
        (&Method::GET, ["events"]) => Box::pin(events::list(caller, request)).await,
        (&Method::POST, ["events", "ack"]) => Box::pin(events::ack(caller, request)).await,
        (&Method::GET, ["events", of, name]) => Box::pin(events::follow(caller, request, of, name)).await,
        (&Method::DELETE, ["events", of, name]) => Box::pin(events::delete(caller, request, of, name)).await,
        (_, ["events", _, _]) => Err(Error::method(method, "GET, DELETE")),
        (_, ["actors", _, _, "ask" | "tell"] | ["events", "ack"]) => Err(Error::method(method, POST)),
        // An actor may have the name `ask`.
        (_, ["actors", _, "ask" | "tell" | "tell-every" | "step-every"]) => {
            Err(Error::method(method, "GET, HEAD, POST, DELETE"))
        }
        (_, ["actors", _, _]) => Err(Error::method(method, "GET, HEAD, DELETE")),
        (_, ["openapi.json" | "actors" | "events"] | ["actors" | "tables" | "changes", _] | ["tables", _, "count"]) => {
            Err(Error::method(method, GET))
        }
        _ => Err(Error::new(
            Kind::NotFound,
            format!(
                "there is no path `{}`: /openapi.json lists all. A `/` in a key is written `%2F`",
                request.uri().path()
            ),
        )),
    }
}

/// Redirects the bare prefix, because the console names its files relative to the page.
fn to_root(prefix: &str) -> Response {
    let mut response = body::empty(StatusCode::PERMANENT_REDIRECT);
    response.headers_mut().extend(HeaderValue::from_str(&format!("{prefix}/")).ok().map(|root| (LOCATION, root)));
    response
}

fn index(server: &Server, request: &Request) -> Result<Response, Error> {
    Query::parse(request.uri(), &[])?;
    let [openapi, actors] = ["openapi.json", "actors"].map(|path| format!("{}/{path}", server.site.prefix()));
    Ok(body::json(&json!({"ringhold": env!("CARGO_PKG_VERSION"), "openapi": openapi, "actors": actors})))
}
