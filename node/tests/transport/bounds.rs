//! Everything that crosses a process boundary is bounded, in concurrency and in duration.

use ringhold::client::{Client, Error, Options as ClientOptions};
use ringhold_actor::message::Reason;
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{Authority, Role};
use ringhold_wire::wire::{Request, Response};

use crate::testkit::PATIENCE;
use crate::testkit::scripted::{Script, serve};

/// Never settles.
struct Restless;

impl Script for Restless {
    fn request(&self, request: Request) -> Option<Response> {
        matches!(request, Request::Status).then(|| Response::Status(Box::default()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn requests_that_wait_are_bounded_and_hold_up_none_that_does_not() {
    let authority = Authority::in_memory(&RealNetwork).unwrap();
    let server = serve(authority.identity(Role::Node, &RealNetwork).unwrap(), &[], Restless);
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
