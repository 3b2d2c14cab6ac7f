//! Routes each path to its handler.

use std::borrow::Cow;

use hyper::Method;
use hyper::header::HeaderName;
use ringhold_client::client::in_trace;
use serde_json::json;

use super::body::{self, Request, Response};
use super::error::{Error, Kind};
use super::query::{self, Query};
use super::server::Server;
use super::{actors, batches, changes, console, openapi, tables};

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

const GET: &str = "GET, HEAD";
const POST: &str = "POST";

/// Answers a request, in the trace that it names.
pub async fn answer(server: &Server, request: Request) -> Result<Response, Error> {
    let Some(parent) = request.headers().get(TRACEPARENT).cloned() else { return route(server, request).await };
    let traced = in_trace(&String::from_utf8_lossy(parent.as_bytes()), Box::pin(route(server, request)));
    traced.map_err(|bad| Error::invalid(format!("the header `traceparent`: {bad}")))?.await
}

/// Handlers of anything but single messages are boxed, so that the future of every request stays small.
async fn route(server: &Server, request: Request) -> Result<Response, Error> {
    let uri = request.uri().clone();
    let parts = uri.path().split('/').skip(1).map(query::decode).collect::<Result<Vec<Cow<str>>, _>>()?;
    let path: Vec<&str> = parts.iter().map(AsRef::as_ref).collect();
    let method = if request.method() == Method::HEAD { Method::GET } else { request.method().clone() };
    match (&method, &path[..]) {
        (&Method::POST, ["actors", of, key, "ask"]) => actors::ask(server, request, of, key).await,
        (&Method::POST, ["actors", of, key, "tell"]) => actors::tell(server, request, of, key).await,
        (&Method::POST, ["actors", of, "ask"]) => Box::pin(batches::ask(server, request, of)).await,
        (&Method::POST, ["actors", of, "tell"]) => Box::pin(batches::tell(server, request, of)).await,
        (&Method::GET, [""]) => console::page(&request).map_or_else(|| index(&request), Ok),
        (_, ["console", below @ ..]) => Box::pin(console::answer(server, request, below)).await,
        (&Method::GET, ["openapi.json"]) => openapi::serve(server, &request),
        (&Method::GET, ["actors"]) => Box::pin(actors::types(server, request, None)).await,
        (&Method::GET, ["actors", of]) => Box::pin(actors::types(server, request, Some(of))).await,
        (&Method::GET, ["actors", of, key]) => Box::pin(actors::state(server, request, of, key)).await,
        (&Method::GET, ["tables", of]) => Box::pin(tables::rows(server, request, of)).await,
        (&Method::GET, ["tables", of, "count"]) => Box::pin(tables::count(server, request, of)).await,
        (&Method::GET, ["changes", of]) => Box::pin(changes::follow(server, request, of)).await,
        (_, ["actors", _, _, "ask" | "tell"]) => Err(Error::method(&method, POST)),
        // An actor may have the name `ask`.
        (_, ["actors", _, "ask" | "tell"]) => Err(Error::method(&method, "GET, HEAD, POST")),
        (
            _,
            ["" | "openapi.json" | "actors"]
            | ["actors" | "tables" | "changes", _]
            | ["actors", _, _]
            | ["tables", _, "count"],
        ) => Err(Error::method(&method, GET)),
        _ => Err(Error::new(
            Kind::NotFound,
            format!("there is no path `{}`: /openapi.json lists all. A `/` in a key is written `%2F`", uri.path()),
        )),
    }
}

fn index(request: &Request) -> Result<Response, Error> {
    Query::parse(request.uri(), &[])?;
    Ok(body::json(&json!({"ringhold": env!("CARGO_PKG_VERSION"), "openapi": "/openapi.json", "actors": "/actors"})))
}
