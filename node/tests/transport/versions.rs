//! Clients of another protocol.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use ringhold_wire::wire::{self, Close, Greeting, Preamble, Protocol, Refused, StreamKind, VERSION};

use crate::harness::{Node, closed};
use crate::memory::MemoryNetwork;

async fn refusal_of(protocol: Protocol) -> Refused {
    let node = Node::start(Arc::new(MemoryNetwork::default()));
    let connection = node.raw().await;
    let (mut send, mut recv) = connection.open_bi().await.unwrap();
    send.write_all(&Preamble { version: protocol.0, kind: StreamKind::Control }.to_bytes()).await.unwrap();
    // The hello shares only its start with the present format.
    wire::send(&mut send, &(protocol, [9u64; 5])).await.unwrap();
    let greeting = wire::receive(&mut recv, wire::RESPONSE_BYTES_MAX).await.unwrap();
    send.finish().unwrap();
    drop(recv);
    assert_eq!(closed(&connection).await.0, Close::Refused as u64);
    assert_eq!(node.counters().refused_version.load(Relaxed), 1);
    let Greeting::Refused(refused) = greeting else { panic!("{greeting:?}") };
    refused
}

#[tokio::test(start_paused = true)]
async fn an_older_client_gets_a_text_with_both_releases() {
    let Refused::Hello(text) = refusal_of(Protocol(6, 10)).await else {
        panic!("an old client cannot name the node's release")
    };
    assert!(text.contains("Ringhold 0.3.0") && text.contains(env!("CARGO_PKG_VERSION")), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_newer_client_gets_both_protocols() {
    let client = Protocol(VERSION + 1, VERSION + 1);
    assert_eq!(refusal_of(client).await, Refused::Version { client, node: Protocol::OWN });
}
