//! The real server in front of a script, instead of a node.

use std::sync::Arc;

use ringhold_actor::message::{self, Header};
use ringhold_actor::schema::Schema;
use ringhold_node::membership::Requests;
use ringhold_node::messaging::ingress::{About, ClientLedger, Home, Ingress};
use ringhold_node::messaging::session::Session;
use ringhold_node::server::{Options, Server};
use ringhold_wire::network::{BoxFuture, RealNetwork};
use ringhold_wire::tls::Identity;
use ringhold_wire::wire::{NodeName, Request, Response, TypeLayout};

pub const PAYLOAD_BYTES_MAX: u32 = 60;

pub trait Script: Send + Sync + 'static {
    /// Returns the response, or `None` to never answer.
    fn request(&self, request: Request) -> Option<Response>;

    fn message(&self, _session: &Arc<Session>, _header: Header, _payload: &[u8]) {}
}

pub fn name() -> NodeName {
    NodeName { id: "id".into(), name: "node-1".into(), cluster: "c".into(), version: "0.1.0".into() }
}

/// Serves a script on the current runtime.
pub fn serve(identity: Identity, schemas: &[Schema], script: impl Script) -> Server {
    let options = Options {
        listen: super::ANY_PORT.parse().unwrap(),
        identity,
        network: Arc::new(RealNetwork),
        sessions_max: 100,
        peers: None,
        waits_for: Default::default(),
    };
    let types = schemas.iter().map(TypeLayout::of).collect();
    Server::start(options, Arc::default(), Arc::new(Scripted { types, script })).unwrap()
}

struct Scripted<S> {
    types: Vec<TypeLayout>,
    script: S,
}

impl<S: Script> Ingress for Scripted<S> {
    fn admit(&self, session: &Arc<Session>, batch: &[u8]) -> usize {
        let mut rest = batch;
        while let Some((header, payload, after)) = message::split_first(rest) {
            self.script.message(session, header, payload);
            rest = after;
        }
        batch.len()
    }

    fn room(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    fn about(&self) -> About {
        About {
            home: Home { id: "id".into(), number: 0 },
            node: name(),
            payload_bytes_max: PAYLOAD_BYTES_MAX,
            types: self.types.clone(),
        }
    }
}

impl<S: Script> ClientLedger for Scripted<S> {}

impl<S: Script> Requests for Scripted<S> {
    fn request(&self, request: Request) -> BoxFuture<'_, Response> {
        match self.script.request(request) {
            Some(response) => Box::pin(std::future::ready(response)),
            None => Box::pin(std::future::pending()),
        }
    }
}
