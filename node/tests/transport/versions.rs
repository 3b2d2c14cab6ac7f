//! Clients and nodes that are one or more protocol versions apart.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ringhold::client::{Client, Options};
use ringhold_wire::tls::Role;
use ringhold_wire::transport;
use ringhold_wire::wire::{
    self, Close, Greeting, Hello, PREAMBLE_BYTES, Preamble, Refused, Request, StreamKind, VERSION, VERSION_MIN, Welcome,
};

use crate::harness::{Node, closed, frame, hello, tell, until};
use crate::memory::MemoryNetwork;

#[tokio::test(start_paused = true)]
async fn a_client_of_the_release_before_is_served_in_the_newest_version_that_it_speaks() {
    let node = Node::start(Arc::new(MemoryNetwork::default()));
    let connection = node.raw().await;
    let (mut send, mut recv) = connection.open_bi().await.unwrap();
    // The client encodes its hello in its oldest version, which this node no longer supports.
    let hello = Hello { version_min: VERSION_MIN - 1, version_max: VERSION_MIN, ..hello() };
    let first = Preamble { version: hello.version_min, kind: StreamKind::Control };
    send.write_all(&first.to_bytes()).await.unwrap();
    wire::send(&mut send, &hello).await.unwrap();
    let greeting: Greeting = wire::receive(&mut recv, wire::RESPONSE_BYTES_MAX).await.unwrap();
    let Greeting::Welcome(Welcome { version, .. }) = greeting else { panic!("{greeting:?}") };
    assert_eq!(version, VERSION_MIN);
    let (mut lane, _answers) = connection.open_bi().await.unwrap();
    lane.write_all(&Preamble { version, kind: StreamKind::Lane }.to_bytes()).await.unwrap();
    lane.write_all(&frame(0, &[tell(1)])).await.unwrap();
    until("its message arrives", || node.ingress.numbers() == [1]).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_without_a_common_version_is_told_both_ranges() {
    let node = Node::start(Arc::new(MemoryNetwork::default()));
    let connection = node.raw().await;
    let (mut send, mut recv) = connection.open_bi().await.unwrap();
    send.write_all(&Preamble { version: 700, kind: StreamKind::Control }.to_bytes()).await.unwrap();
    // The hello shares only its prefix with the current format.
    wire::send(&mut send, &(700u16, 701u16, [9u64; 5])).await.unwrap();
    let greeting: Greeting = wire::receive(&mut recv, wire::RESPONSE_BYTES_MAX).await.unwrap();
    let refused = Refused::Version { client_min: 700, client_max: 701, node_min: VERSION_MIN, node_max: VERSION };
    assert_eq!(greeting, Greeting::Refused(refused));
    send.finish().unwrap();
    drop(recv);
    assert_eq!(closed(&connection).await.0, Close::Refused as u64);
    assert_eq!(node.counters().refused_version.load(Relaxed), 1);
}

/// An older node permanently closes a connection on which it receives anything in a newer version.
#[tokio::test(start_paused = true)]
async fn after_the_welcome_a_client_writes_in_the_version_that_the_node_has_named() {
    let node = Node::start(Arc::new(MemoryNetwork::default()));
    let (_lane, welcome) = node.raw_lane_as(&hello()).await;
    let older = Welcome { version: VERSION - 1, ..welcome };
    let identity = node.authority.identity(Role::Node, &*node.network).unwrap();
    let any = "127.0.0.1:0".parse().unwrap();
    let posing = transport::server_endpoint(&node.network, any, &identity, &Arc::default()).unwrap();
    let address = posing.local_addr().unwrap().to_string();
    let serving = async {
        let connection = posing.accept().await.unwrap().await.unwrap();
        let (mut streams, mut said) = (Vec::new(), Vec::new());
        for number in 0..3 {
            let (mut send, mut recv) = connection.accept_bi().await.unwrap();
            let mut first = [0; PREAMBLE_BYTES];
            wire::read_exact(&mut recv, &mut first).await.unwrap();
            said.push(first);
            if number == 0 {
                Hello::receive(&mut recv).await.unwrap();
                wire::send(&mut send, &Greeting::Welcome(older.clone())).await.unwrap();
            }
            streams.push((send, recv));
        }
        said
    };
    let asking = async {
        let client = Client::connect(Options { addresses: vec![address], ..node.options() }).await.unwrap();
        client.request(Request::Status, Duration::from_secs(60)).await
    };
    let first = |version, kind| Preamble { version, kind }.to_bytes();
    let expected = [
        first(VERSION_MIN, StreamKind::Control),
        first(older.version, StreamKind::Lane),
        first(older.version, StreamKind::Request),
    ];
    tokio::select! {
        said = serving => assert_eq!(said, expected),
        answered = asking => panic!("nobody answers: {answered:?}"),
    }
}
