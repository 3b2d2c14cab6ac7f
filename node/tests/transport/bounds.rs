//! Everything that crosses a process boundary is bounded, in concurrency and in duration.

use std::sync::Arc;

use ringhold::client::{Client, Error, Options as ClientOptions};
use ringhold::membership::Requests;
use ringhold::messaging::ingress::{About, ClientLedger, Home, Ingress};
use ringhold::messaging::session::{Session, Sessions};
use ringhold::server::{Options, Server};
use ringhold_actor::message::Reason;
use ringhold_wire::network::{BoxFuture, RealNetwork};
use ringhold_wire::tls::{Authority, Role};
use ringhold_wire::wire::{NodeName, Request, Response};

use crate::testkit::PATIENCE;

/// Never settles.
struct Restless;

impl Ingress for Restless {
    fn admit(&self, _: &Arc<Session>, batch: &[u8]) -> usize {
        batch.len()
    }

    fn room(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    fn about(&self) -> About {
        About { home: Home::default(), node: NodeName::default(), payload_bytes_max: 60, types: vec![] }
    }
}

impl ClientLedger for Restless {}

impl Requests for Restless {
    fn request(&self, request: Request) -> BoxFuture<'_, Response> {
        Box::pin(async move {
            match request {
                Request::Status => Response::Status(Box::default()),
                _ => std::future::pending().await,
            }
        })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn requests_that_wait_are_bounded_and_hold_up_none_that_does_not() {
    let authority = Authority::in_memory(&RealNetwork).unwrap();
    let options = Options {
        listen: "127.0.0.1:0".parse().unwrap(),
        identity: authority.identity(Role::Node, &RealNetwork).unwrap(),
        network: Arc::new(RealNetwork),
        sessions_max: 100,
        peers: None,
        waits_for: Default::default(),
    };
    let server = Server::start(options, Arc::new(Sessions::default()), Arc::new(Restless)).unwrap();
    let client = || async {
        let identity = authority.identity(Role::Client, &RealNetwork).unwrap();
        Client::connect(ClientOptions::new(server.address().to_string(), identity)).await.unwrap()
    };
    // Each session has room for fifteen requests in addition to the one that should be answered.
    let mut waiting = tokio::task::JoinSet::new();
    let mut clients = Vec::new();
    for _ in 0..5 {
        let client = client().await;
        for _ in 0..14 {
            let client = client.clone();
            waiting.spawn(async move { client.request(Request::Settle { timeout_ms: 1 }, PATIENCE).await });
        }
        clients.push(client);
    }
    for _ in 0..5 * 14 - 64 {
        match waiting.join_next().await.unwrap().unwrap() {
            Err(Error::Failed(failed)) => {
                assert_eq!(failed.reason(), Some(Reason::Overloaded));
                assert!(failed.text.contains("64 admin requests under way"), "{failed}");
            }
            other => panic!("{other:?}"),
        }
    }
    for client in &clients {
        let answer = client.request(Request::Status, PATIENCE).await.unwrap();
        assert!(matches!(answer, Response::Status(_)));
    }
    assert_eq!(waiting.len(), 64);
}
