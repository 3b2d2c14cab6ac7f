//! Transport tests on an in-memory network, in paused time.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

use ringhold::client::{AskError, Client, Error, Options};
use ringhold_actor::message::Reason;
use ringhold_wire::wire::{self, Close, Preamble, Resumed, StreamKind};
use tokio::time::{Instant, sleep, timeout};

use crate::harness::{Node, Number, closed, frame, hello, serve, tell, until};
use crate::memory::MemoryNetwork;

fn node() -> (MemoryNetwork, Node) {
    let network = MemoryNetwork::default();
    (network.clone(), Node::start(Arc::new(network)))
}

#[tokio::test(start_paused = true)]
async fn a_client_that_says_nothing_is_closed_at_the_deadline() {
    let (_, node) = node();
    let started = Instant::now();
    let connection = node.raw().await;
    let (code, reason) = closed(&connection).await;
    assert_eq!(code, Close::TooSlow as u64, "{reason}");
    let waited = started.elapsed();
    assert!(waited >= wire::GREETING_DEADLINE && waited < wire::GREETING_DEADLINE * 2, "{waited:?}");
    assert_eq!(node.counters().too_slow.load(Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn a_client_whose_name_for_a_node_stands_for_two_of_its_addresses_says_hello_once() {
    let (_, node) = node();
    let options = node.options();
    let address = format!("{0}={0}", options.addresses[0]);
    let client = Client::connect(Options { addresses: vec![address], ..options }).await.unwrap();
    assert_eq!(client.ask(1, Number(7)).await.unwrap(), Number(7));
    sleep(Duration::from_secs(10)).await;
    assert_eq!(node.counters().sessions.load(Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_down_delays_the_next_by_a_moment_only() {
    let (_, node) = node();
    let options = node.options();
    let down = |port: u16| format!("127.0.0.1:{port}");
    let addresses = vec![down(1), down(2), format!("{}={}", down(3), down(4)), options.addresses[0].clone()];
    let began = Instant::now();
    let client = Client::connect(Options { addresses, ..options.clone() }).await.unwrap();
    assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
    assert_eq!(client.ask(1, Number(7)).await.unwrap(), Number(7));

    // All addresses share one deadline.
    let (began, limit) = (Instant::now(), options.connect_deadline);
    let error = Client::connect(Options { addresses: vec![down(1), down(2), down(3)], ..options }).await.err().unwrap();
    assert!(matches!(&error, Error::NoneAnswers { tried } if tried.len() == 3), "{error}");
    assert!(began.elapsed() < limit + Duration::from_secs(1), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_lone_ask_takes_one_round_trip_and_waits_for_no_timer() {
    let (_, node) = node();
    let client = node.client().await;
    // The first ask opens the lane.
    client.ask(1, Number(0)).await.unwrap();
    for i in 1..200 {
        let began = Instant::now();
        assert_eq!(client.ask(1, Number(i)).await.unwrap(), Number(i));
        assert_eq!(began.elapsed(), Duration::from_millis(2), "ask {i}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_closes_in_about_a_round_trip_and_its_node_knows() {
    let (_, node) = node();
    for i in 0..20 {
        let client = node.client().await;
        client.tell(i, Number(i)).await.unwrap();
        let began = Instant::now();
        client.close().await.unwrap();
        assert!(began.elapsed() < Duration::from_millis(20), "{:?}", began.elapsed());
        until("the session is gone", || node.server.sessions().is_empty()).await;
        assert_eq!(node.counters().messages_in.load(Relaxed), i + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_byte_now_and_then_does_not_hold_a_connection_open() {
    let (_, node) = node();
    // A hello that trickles in.
    let connection = node.raw().await;
    let (mut send, _recv) = connection.open_bi().await.unwrap();
    let bytes = [&Preamble::new(StreamKind::Control).to_bytes()[..], &wire::encode(&hello()).unwrap()].concat();
    let drip = async {
        for byte in bytes {
            if send.write_all(&[byte]).await.is_err() {
                return;
            }
            sleep(Duration::from_millis(500)).await;
        }
    };
    let (_, (code, reason)) = tokio::join!(drip, closed(&connection));
    assert_eq!(code, Close::TooSlow as u64, "{reason}");

    // A frame that trickles in.
    let mut raw = node.raw_lane().await;
    let bytes = frame(0, &[tell(1)]);
    let started = Instant::now();
    for byte in bytes {
        if raw.lane.write_all(&[byte]).await.is_err() {
            break;
        }
        sleep(Duration::from_millis(500)).await;
    }
    let (code, reason) = raw.closed().await;
    assert_eq!(code, Close::TooSlow as u64, "{reason}");
    assert!(started.elapsed() < wire::FRAME_DEADLINE * 2);

    // A stream with an incomplete preamble, and an incomplete request.
    for part in [&b"RH"[..], &[&Preamble::new(StreamKind::Request).to_bytes()[..], &[9]].concat()] {
        let raw = node.raw_lane().await;
        let (mut send, _recv) = raw.connection.open_bi().await.unwrap();
        send.write_all(part).await.unwrap();
        let (code, reason) = raw.closed().await;
        assert_eq!(code, Close::TooSlow as u64, "{reason}");
    }
    assert_eq!(node.counters().too_slow.load(Relaxed), 4);
    assert_eq!(node.ingress.count.load(SeqCst), 0);
}

#[tokio::test(start_paused = true)]
async fn an_idle_lane_may_be_silent_for_ever() {
    let (_, node) = node();
    let client = node.client().await;
    sleep(Duration::from_secs(3600)).await;
    assert_eq!(client.ask(1, Number(3)).await.unwrap(), Number(3));
    assert_eq!(client.stats().reconnects, 0);
}

#[tokio::test(start_paused = true)]
async fn a_half_open_connection_is_given_up_after_the_idle_timeout() {
    let (network, node) = node();
    let raw = node.raw_lane().await;
    until("its session", || node.server.sessions().len() == 1).await;
    // The connection goes silent, without a close.
    network.net.unplug(node.server.address());
    let started = Instant::now();
    until("it is gone", || node.server.sessions().is_empty()).await;
    assert!(started.elapsed() <= wire::IDLE_TIMEOUT + wire::KEEP_ALIVE * 2, "{:?}", started.elapsed());
    assert_eq!(node.counters().sessions_lost.load(Relaxed), 1);
    drop(raw);
}

#[tokio::test(start_paused = true)]
async fn after_a_loss_the_client_comes_back_and_goes_on_once_and_in_order() {
    let (network, node) = node();
    let client = node.client().await;
    client.tell(1, Number(0)).await.unwrap();
    client.flush().await.unwrap();

    // An ask is in flight when the network fails, and this node does not retain it.
    node.ingress.hold.store(true, SeqCst);
    let under_way = tokio::spawn(client.ask_with(1, Number(100), Duration::from_secs(60)));
    until("it is there", || node.ingress.held.lock().len() == 1).await;
    network.net.unplug(node.server.address());
    until("the session is gone", || node.server.sessions().is_empty()).await;
    node.ingress.hold.store(false, SeqCst);
    node.ingress.answer_held();
    assert_eq!(node.counters().answers_dropped.load(Relaxed), 1);

    // Tells and asks made while disconnected are sent after the reconnect, exactly once and in order.
    for i in 1..50 {
        client.tell(1, Number(i)).await.unwrap();
    }
    let late = tokio::spawn(client.ask_with(1, Number(50), Duration::from_secs(60)));
    for _ in 0..3 {
        tokio::task::yield_now().await;
    }
    for i in 51..60 {
        client.tell(1, Number(i)).await.unwrap();
    }
    sleep(Duration::from_secs(5)).await;
    assert!(!under_way.is_finished(), "it waits as long as its answer may come");
    network.net.plug_in();
    assert_eq!(late.await.unwrap().unwrap(), Number(50));
    let error = under_way.await.unwrap().unwrap_err();
    assert!(matches!(error, AskError::ConnectionLost { .. }), "{error}");
    assert!(error.to_string().contains("may or may not"), "{error}");
    client.flush().await.unwrap();
    let expected: Vec<u64> = [0, 100].into_iter().chain(1..60).collect();
    assert_eq!(node.ingress.numbers(), expected);
    assert_eq!((client.stats().reconnects, client.stats().unconfirmed), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn tells_that_were_on_their_way_are_sent_again() {
    let (network, node) = node();
    let client = node.client().await;
    for round in 0..4 {
        // Either some tells are lost, or all arrive but the acknowledgement is lost.
        for i in 0..10 {
            client.tell(1, Number(round * 20 + i)).await.unwrap();
        }
        sleep(Duration::from_micros(round * 700)).await;
        network.net.unplug(node.server.address());
        for i in 10..20 {
            client.tell(1, Number(round * 20 + i)).await.unwrap();
        }
        sleep(Duration::from_secs(40)).await;
        network.net.plug_in();
        client.flush().await.unwrap();
    }
    assert!(node.ingress.numbers().into_iter().eq(0..80), "{:?}", node.ingress.numbers());
    assert_eq!((client.stats().reconnects, client.stats().unconfirmed), (4, 0));
}

#[tokio::test(start_paused = true)]
async fn what_nobody_can_know_is_reported_once() {
    let (network, node) = node();
    let client = node.client().await;
    client.tell(1, Number(100)).await.unwrap();
    client.flush().await.unwrap();
    network.net.unplug(node.server.address());
    for i in 0..10 {
        client.tell(1, Number(i)).await.unwrap();
    }
    let asked = tokio::spawn(client.ask_with(1, Number(10), Duration::from_secs(600)));
    until("the session is gone", || node.server.sessions().is_empty()).await;
    // A different node is at the address now.
    *node.ingress.id.lock() = "2".into();
    network.net.plug_in();
    let error = client.flush().await.unwrap_err();
    assert!(matches!(error, Error::ConnectionLost { unconfirmed: 10, .. }), "{error}");
    assert!(error.to_string().contains("up to 10 tells"), "{error}");
    assert!(matches!(asked.await.unwrap().unwrap_err(), AskError::ConnectionLost { .. }));
    client.flush().await.unwrap();
    client.tell(1, Number(11)).await.unwrap();
    assert_eq!(client.ask(1, Number(12)).await.unwrap(), Number(12));
    client.flush().await.unwrap();
    assert_eq!(node.ingress.numbers(), [100, 11, 12]);
    assert_eq!(client.stats().unconfirmed, 10);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_comes_back_ends_its_last_session_and_is_who_it_was() {
    let (_, node) = node();
    let mut hello = hello();
    let (mut first, welcome) = node.raw_lane_as(&hello).await;
    assert_eq!(welcome.resumed, Resumed::New);
    first.lane.write_all(&frame(0, &[tell(1), tell(2)])).await.unwrap();
    until("they arrive", || node.ingress.numbers().len() == 2).await;
    // Wait until quinn has finished MTU discovery. A close queues behind the probes, and would arrive too late here.
    sleep(Duration::from_secs(1)).await;
    hello.lane.before = Some(wire::Before { home: welcome.home, session: welcome.session, born: welcome.born });
    hello.lane.first = 2;
    let (mut second, again) = node.raw_lane_as(&hello).await;
    assert_eq!((again.resumed, again.session), (Resumed::Known, welcome.session));
    assert_eq!(first.closed().await.0, Close::TooMany as u64);
    second.lane.write_all(&frame(1, &[tell(2), tell(3)])).await.unwrap();
    until("what is new arrives", || node.ingress.numbers().len() == 3).await;
    assert_eq!((node.ingress.numbers(), node.server.sessions().len()), (vec![1, 2, 3], 1));
    // The node does not resume a session that it has forgotten or that began elsewhere.
    hello.lane.before.as_mut().unwrap().home = "another".into();
    let (_third, welcome) = node.raw_lane_as(&hello).await;
    assert_eq!(welcome.resumed, Resumed::Forgotten);
    assert_ne!(welcome.session, again.session);
}

/// QUIC reports a connection as closed when the client drops it, for example after an attempt has timed out. In that
/// case the client reconnects.
#[tokio::test(start_paused = true)]
async fn a_client_that_has_let_go_of_its_connection_is_known_until_it_is_done() {
    let (_, node) = node();
    let mut hello = hello();
    let (mut first, welcome) = node.raw_lane_as(&hello).await;
    first.lane.write_all(&frame(0, &[tell(1), tell(2)])).await.unwrap();
    until("they arrive", || node.ingress.numbers().len() == 2).await;
    drop(first);
    until("the session is gone", || node.server.sessions().is_empty()).await;
    hello.lane.before = Some(wire::Before { home: welcome.home, session: welcome.session, born: welcome.born });
    let (mut second, again) = node.raw_lane_as(&hello).await;
    assert_eq!((again.resumed, again.session), (Resumed::Known, welcome.session));
    second.lane.write_all(&frame(0, &[tell(1), tell(2), tell(3)])).await.unwrap();
    until("what is new arrives", || node.ingress.numbers().len() == 3).await;
    assert_eq!(node.ingress.numbers(), [1, 2, 3]);
    second.connection.close(Close::Done.code(), b"");
    until("it is forgotten", || node.ingress.marks.lock().is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_keeps_so_much_until_it_is_durable_and_then_waits() {
    const TELLS: u64 = 200_000;
    let (network, node) = node();
    node.ingress.durable.store(10, SeqCst);
    let client = Client::connect(Options { retained_bytes: 512 << 10, ..node.options() }).await.unwrap();
    let teller = tokio::spawn({
        let client = client.clone();
        async move {
            for i in 0..TELLS {
                client.tell(1, Number(i)).await.unwrap();
            }
            client.flush().await.unwrap();
        }
    });
    sleep(Duration::from_secs(60)).await;
    assert!(!teller.is_finished(), "it is held back");
    let taken = node.ingress.numbers().len() as u64;
    assert!(taken > 1_000 && taken < TELLS / 2, "{taken}");
    assert!(node.ingress.hurried.load(SeqCst) > 0, "and has said so");
    // The client resends all these messages on a new connection, and the node drops the duplicates.
    network.net.unplug(node.server.address());
    until("the session is gone", || node.server.sessions().is_empty()).await;
    network.net.plug_in();
    until("the client is back", || client.stats().reconnects == 1).await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(node.ingress.numbers().len() as u64, taken);
    node.ingress.durable.store(u64::MAX, SeqCst);
    node.server.sessions().all()[0].cover(taken);
    teller.await.unwrap();
    assert!(node.ingress.numbers().into_iter().eq(0..TELLS));
}

#[tokio::test(start_paused = true)]
async fn an_ask_without_a_connection_ends_at_its_deadline() {
    let (network, node) = node();
    let client = node.client().await;
    network.net.unplug(node.server.address());
    sleep(Duration::from_secs(60)).await;
    let started = Instant::now();
    let error = client.ask_with(1, Number(1), Duration::from_secs(2)).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::DeadlineExceeded), "{error}");
    assert_eq!(started.elapsed().as_secs(), 2);
}

#[tokio::test(start_paused = true)]
async fn who_waits_for_a_node_that_takes_nothing_is_told_and_nothing_is_lost() {
    const LIMIT: Duration = Duration::from_secs(20);
    let (network, node) = node();
    let client = Client::connect(Options { stuck_after: LIMIT, ..node.options() }).await.unwrap();
    let told_after = |started: Instant, error: &Error| {
        assert!(matches!(error, Error::Stuck { .. }), "{error}");
        assert!(started.elapsed() >= LIMIT && started.elapsed() < LIMIT * 3 / 2, "{:?}", started.elapsed());
    };
    network.net.unplug(node.server.address());
    let mut told = 0;
    while client.try_tell(1, Number(told)).unwrap() {
        told += 1;
    }
    let started = Instant::now();
    let error = client.flush().await.unwrap_err();
    told_after(started, &error);
    let address = node.server.address().to_string();
    assert!(error.to_string().contains(&address) && error.to_string().contains("cannot reach"), "{error}");
    let mut error = None;
    let mut started = Instant::now();
    while error.is_none() {
        started = Instant::now();
        match client.tell(1, Number(told)).await {
            // The messages that were written before the node went away have freed some room.
            Ok(()) => told += 1,
            Err(e) => error = Some(e),
        }
    }
    told_after(started, &error.unwrap());

    // The node is reachable again, but has no room for messages.
    node.ingress.slots.store(0, SeqCst);
    network.net.plug_in();
    until("the client is back", || client.stats().reconnects == 1).await;
    sleep(Duration::from_secs(1)).await;
    let started = Instant::now();
    let error = client.flush().await.unwrap_err();
    told_after(started, &error);
    assert!(error.to_string().contains("is full"), "{error}");
    node.ingress.make_room(usize::MAX);
    client.flush().await.unwrap();
    assert!(node.ingress.numbers().into_iter().eq(0..told));
}

#[tokio::test(start_paused = true)]
async fn a_flush_waits_for_a_node_that_takes_one_frame_slowly() {
    let (_network, node) = node();
    let client = Client::connect(Options { stuck_after: Duration::from_secs(5), ..node.options() }).await.unwrap();
    node.ingress.slots.store(0, SeqCst);
    for number in 0..30 {
        assert!(client.try_tell(1, Number(number)).unwrap());
    }
    let one_each_second = async {
        for _ in 0..30 {
            sleep(Duration::from_secs(1)).await;
            node.ingress.make_room(1);
        }
    };
    tokio::join!(client.flush(), one_each_second).0.unwrap();
    assert!(node.ingress.numbers().into_iter().eq(0..30));
}

#[tokio::test(start_paused = true)]
async fn a_full_outbox_waits_for_the_connection_and_goes_on() {
    let (network, node) = node();
    let client = node.client().await;
    network.net.unplug(node.server.address());
    sleep(Duration::from_secs(60)).await;
    let teller = tokio::spawn({
        let client = client.clone();
        async move {
            for i in 0..50_000 {
                client.tell(1, Number(i)).await.unwrap();
            }
            client.flush().await.unwrap();
        }
    });
    sleep(Duration::from_secs(60)).await;
    assert!(!client.try_tell(1, Number(0)).unwrap(), "the outbox is bounded");
    network.net.plug_in();
    teller.await.unwrap();
    assert!(node.ingress.numbers().into_iter().eq(0..50_000));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_cannot_be_helped_fails_for_good() {
    let (network, node) = node();
    let client = node.client().await;
    network.net.unplug(node.server.address());
    until("the session is gone", || node.server.sessions().is_empty()).await;
    // The node comes back with a different layout.
    node.ingress.types.lock()[0].layout_hash = 1;
    network.net.plug_in();
    let waiting = client.ask_with(1, Number(1), Duration::from_secs(60)).await.unwrap_err();
    assert!(matches!(&waiting, AskError::ConnectionLost { .. } | AskError::NotSent(_)), "{waiting}");
    let error = client.tell(1, Number(1)).await.unwrap_err();
    assert!(matches!(&error, Error::Refused { .. }), "{error}");

    // The node never comes back, and the client has a reconnect limit.
    let mut options = node.options();
    node.ingress.types.lock().clear();
    options.reconnect_limit = Some(Duration::from_secs(20));
    let client = Client::connect(options).await.unwrap();
    network.net.unplug(node.server.address());
    let started = Instant::now();
    loop {
        match client.ask_with(1, Number(1), Duration::from_secs(1)).await.unwrap_err() {
            AskError::NotSent(Error::Unreachable { .. }) => break,
            // The type no longer exists on this node, but only the connection matters here.
            _ => sleep(Duration::from_secs(1)).await,
        }
        assert!(started.elapsed() < Duration::from_secs(90));
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_answers_the_admitted_asks_and_leaves_the_other_messages_to_their_client() {
    let (_, node) = node();
    let next = serve(&node.network, &node.authority, node.ingress.clone(), "127.0.0.1:0".parse().unwrap());
    let mut options = node.options();
    options.addresses.push(next.address().to_string());
    let client = Client::connect(options).await.unwrap();
    node.ingress.hold.store(true, SeqCst);
    let admitted = tokio::spawn(client.ask_with(1, Number(1), Duration::from_secs(60)));
    until("it is admitted", || node.ingress.held.lock().len() == 1).await;
    node.ingress.make_room(0);
    client.tell(1, Number(2)).await.unwrap();
    let waiting = tokio::spawn(client.ask_with(1, Number(3), Duration::from_secs(60)));
    until("they wait for room", || node.counters().held_back_room.load(Relaxed) > 0).await;

    let drain = tokio::spawn({
        let server = node.server.clone();
        async move { server.drain(Duration::from_secs(10)).await }
    });
    assert!(timeout(Duration::from_secs(5), client.flush()).await.is_err(), "the tell is not confirmed");
    node.ingress.answer_held();
    assert_eq!(admitted.await.unwrap().unwrap(), Number(1));
    assert!(drain.await.unwrap().complete);
    assert_eq!(node.counters().messages_in.load(Relaxed), 1);
    let newcomer = Client::connect(node.options()).await.err().unwrap();
    assert!(!newcomer.is_final(), "{newcomer}");

    node.ingress.hold.store(false, SeqCst);
    node.ingress.make_room(usize::MAX);
    assert_eq!(waiting.await.unwrap().unwrap(), Number(3));
    client.flush().await.unwrap();
    assert_eq!(node.ingress.numbers(), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_drain_ends_at_its_limit_whoever_does_not_answer() {
    let (_, node) = node();
    let client = node.client().await;
    node.ingress.hold.store(true, SeqCst);
    let ask = tokio::spawn(client.ask_with(1, Number(1), Duration::from_secs(60)));
    until("it is admitted", || node.ingress.held.lock().len() == 1).await;
    let started = Instant::now();
    let drained = node.server.drain(Duration::from_secs(3)).await;
    assert_eq!((drained.complete, drained.unanswered), (false, 1));
    assert!(started.elapsed() < Duration::from_secs(5));
    // As far as the client knows, another node may have the reply.
    let error = ask.await.unwrap().unwrap_err();
    assert!(matches!(error, AskError::Deadline { .. }), "{error}");
    // A close does not wait for a node that is gone.
    assert!(timeout(Duration::from_secs(20), client.close()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn many_clients_at_once_are_all_served() {
    let (_, node) = node();
    let second = serve(&node.network, &node.authority, node.ingress.clone(), "127.0.0.1:0".parse().unwrap());
    let mut tasks = Vec::new();
    for i in 0..8u64 {
        let mut options = node.options();
        if i % 2 == 1 {
            options.addresses = vec![second.address().to_string()];
        }
        tasks.push(tokio::spawn(async move {
            let client = Client::connect(options).await.unwrap();
            for j in 0..100 {
                assert_eq!(client.ask(i, Number(i * 1_000 + j)).await.unwrap(), Number(i * 1_000 + j));
            }
            client.close().await.unwrap();
        }));
    }
    for task in tasks {
        task.await.unwrap();
    }
    assert_eq!(node.counters().sessions.load(Relaxed) + second.counters().sessions.load(Relaxed), 8);
}
