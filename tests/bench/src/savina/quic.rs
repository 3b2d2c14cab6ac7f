//! The cost of the network: Ringhold's clients and node over loopback, beside bare quinn connections.
//!
//! All endpoints are in this process. Each server has a dedicated thread with a current-thread runtime. The clients share a third
//! thread, on which they take turns.

use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use ringhold::Key;
use ringhold::client::{Client, Options};
use ringhold::config::{self, Config};
use ringhold::node::{Environment, Node, Storage};
use ringhold_actor::message::HEADER_BYTES;
use ringhold_actor::plain::Plain;
use ringhold_node::device::host::RealDevices;
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{Authority, Identity, Role};
use serde_json::json;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::ours::actors::echo;
use crate::harness::process::raise_file_limit;
use crate::harness::quic::{self, Bare, LOOPBACK, MESSAGE_BYTES, Windows};
use crate::harness::{Failure, Report, grouped, join_all, median, on_this_thread, percentile, rounded, us_since};

const ASK_TURNS: usize = 10;

const _: () = assert!(HEADER_BYTES + <echo::Message as Plain>::SIZE == MESSAGE_BYTES);

/// Measures the asks and tells of one client.
pub fn one_client(quick: bool, report: &mut Report) -> Result<(), Failure> {
    report.section("Through QUIC on loopback", "One client, beside one bare quinn connection.");
    let (asks, tells, turns) = if quick { (1_000, 1 << 19, 3) } else { (20_000, 8 << 20, 5) };
    // Each pair has Ringhold's samples first. The first turn is a warm-up.
    let (mut asks_us, mut tells_per_s) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    with_servers(async |servers: &Servers| {
        let (client, mut bare) = servers.connect().await?;
        for turn in 0..=ASK_TURNS {
            let times = [time_asks(&client, 0, asks / ASK_TURNS).await?, bare.echoes(asks / ASK_TURNS).await?];
            if turn > 0 {
                asks_us.iter_mut().zip(times).for_each(|(all, times)| all.extend(times));
            }
        }
        for turn in 0..=turns {
            let times = [time_tells(&client, 1 + turn, tells).await?, bare.stream(tells).await?];
            if turn > 0 {
                tells_per_s.iter_mut().zip(times).for_each(|(all, time)| all.push(tells as f64 / time.as_secs_f64()));
            }
        }
        Ok(client.close().await?)
    })?;

    let ask = median(&asks_us[0]) / median(&asks_us[1]);
    let tell = median(&tells_per_s[0]) / median(&tells_per_s[1]);
    let mut raw = json!({ "ask_p50_over_bare": rounded(ask, 3), "tells_over_bare": rounded(tell, 3) });
    let mut rows = Vec::new();
    for (side, name) in ["ours", "bare_quinn"].into_iter().enumerate() {
        let [p50, p99] = [0.5, 0.99].map(|part| rounded(percentile(&asks_us[side], part), 2));
        let tells = median(&tells_per_s[side]).round();
        rows.push(vec![name.into(), p50.to_string(), p99.to_string(), grouped(tells, 0)]);
        raw[name] = json!({ "ask_p50_us": p50, "ask_p99_us": p99, "tells_per_s": tells });
    }
    rows.push(vec!["ratio".into(), format!("{ask:.2}"), String::new(), format!("{tell:.2}")]);
    report.table(&["", "ask p50, µs", "p99", "tells a second"], &rows);
    report.raw("quic", raw);
    Ok(())
}

/// Measures the asks per second of many clients.
pub fn many_clients(quick: bool, report: &mut Report) -> Result<(), Failure> {
    report.section("Many clients", "Each client has a connection and an actor, and makes one ask at a time.");
    raise_file_limit();
    let (counts, asks, turns): (&[usize], usize, usize) =
        if quick { (&[1, 100], 2_000, 1) } else { (&[1, 10, 100, 1_000], 10_000, 5) };
    let (mut rows, mut raw) = (Vec::new(), Vec::new());
    with_servers(async |servers: &Servers| {
        for &count in counts {
            let [ours, bare] = ask_rates(servers, count, asks / count, turns).await?;
            rows.push(vec![count.to_string(), grouped(ours, 0), grouped(bare, 0), format!("{:.2}", ours / bare)]);
            raw.push(json!({ "clients": count, "asks_per_s": ours.round(), "bare_per_s": bare.round() }));
        }
        Ok(())
    })?;
    report.table(&["clients", "asks a second", "bare quinn", "ratio"], &rows);
    report.raw("clients", json!(raw));
    Ok(())
}

/// Returns the median asks per second of all clients, and of as many bare connections.
async fn ask_rates(servers: &Servers, count: usize, asks_each: usize, turns: usize) -> Result<[f64; 2], Failure> {
    let (mut clients, mut bares) = (Vec::new(), Vec::new());
    for _ in 0..count {
        let (client, bare) = servers.connect().await?;
        clients.push(client);
        bares.push(bare);
    }
    let rate = |began: Instant| (asks_each * count) as f64 / began.elapsed().as_secs_f64();
    let mut rates = [Vec::new(), Vec::new()];
    for _ in 0..=turns {
        let (began, mut asking) = (Instant::now(), JoinSet::new());
        for (key, client) in (0..).zip(clients.iter().cloned()) {
            asking.spawn(async move { time_asks(&client, key, asks_each).await });
        }
        join_all(asking).await?;
        rates[0].push(rate(began));
        let (began, mut echoing) = (Instant::now(), JoinSet::new());
        for mut bare in bares {
            echoing.spawn(async move { bare.echoes(asks_each).await.map(|_| bare) });
        }
        bares = join_all(echoing).await?;
        rates[1].push(rate(began));
    }
    join_all(clients.into_iter().map(|client| async { client.close().await.map_err(Failure::from) }).collect()).await?;
    // The first turn is a warm-up.
    Ok(rates.map(|rates| median(&rates[1..])))
}

/// Times one ask after the other, in microseconds.
async fn time_asks(client: &Client, key: u64, asks: usize) -> Result<Vec<f64>, Failure> {
    let mut times_us = Vec::with_capacity(asks);
    for _ in 0..asks {
        let began = Instant::now();
        client.ask(Key(key), echo::Message::Ask { value: 1, padding: 0 }).await?;
        times_us.push(us_since(began));
    }
    Ok(times_us)
}

/// Times tells until a new actor has handled all of them. Messages are handled in order, so a final ask shows that.
async fn time_tells(client: &Client, key: u64, messages: u64) -> Result<Duration, Failure> {
    let began = Instant::now();
    let mut tells = client.tells();
    for _ in 0..messages {
        tells.send(Key(key), echo::Message::Tell { value: 1, padding: 0 }).await?;
    }
    let reply = client.ask(Key(key), echo::Message::Read).await?;
    let elapsed = began.elapsed();
    assert!(matches!(reply, echo::Reply::Tells { count } if count == messages), "told {messages} times: {reply:?}");
    Ok(elapsed)
}

/// The addresses of the node and of the bare server, and a certificate that both accept.
struct Servers {
    node: SocketAddr,
    bare: SocketAddr,
    identity: Identity,
}

impl Servers {
    async fn connect(&self) -> Result<(Client, Bare), Failure> {
        let options = Options::new(self.node.to_string(), self.identity.clone()).with::<echo::Actor>();
        Ok((Client::connect(options).await?, Bare::connect(self.bare, &self.identity, Windows::ClientToNode).await?))
    }
}

/// Runs `clients` on the calling thread, while a node and a bare server run on two others.
fn with_servers(clients: impl AsyncFnOnce(&Servers) -> Result<(), Failure>) -> Result<(), Failure> {
    let authority = Authority::in_memory(&RealNetwork)?;
    let identity = |role| authority.identity(role, &RealNetwork);
    let (of_node, of_bare, identity) = (identity(Role::Node)?, identity(Role::Node)?, identity(Role::Client)?);
    let ((node_ready, node_address), (bare_ready, bare_address)) = (mpsc::channel(), mpsc::channel());
    let ((stop_node, node_stopped), (stop_bare, bare_stopped)) = (oneshot::channel(), oneshot::channel::<()>());
    let node = thread::spawn(move || on_this_thread(serve_node(of_node, node_ready, node_stopped)));
    let bare = thread::spawn(move || {
        let ready = move |address| bare_ready.send(address).expect("the clients wait for the address");
        on_this_thread(async {
            tokio::select! {
                served = quic::serve(&of_bare, Windows::ClientToNode, ready) => served,
                _ = bare_stopped => Ok(()),
            }
        })
    });
    let outcome = match (node_address.recv(), bare_address.recv()) {
        (Ok(node), Ok(bare)) => on_this_thread(clients(&Servers { node, bare, identity })),
        _ => Err("a server did not start".into()),
    };
    drop((stop_node, stop_bare));
    for server in [node, bare] {
        server.join().map_err(|_| "a server panicked")??;
    }
    outcome
}

/// Runs a node with an in-process CPU device of one worker.
async fn serve_node(
    identity: Identity,
    ready: mpsc::Sender<SocketAddr>,
    stopped: oneshot::Receiver<()>,
) -> Result<(), Failure> {
    let mut config = Config::default();
    config.node.listen = LOOPBACK;
    config.devices.0[0].workers = Some(1);
    config.devices.0[0].host = config::Host::InProcess;
    let storage = Storage::in_memory("savina", identity);
    let environment =
        Environment { network: Arc::new(RealNetwork), devices: Arc::new(RealDevices::default()), storage };
    let node = Node::start(&config, crate::registry(), environment).await?;
    ready.send(node.address())?;
    let _ = stopped.await;
    node.drain().await;
    Ok(())
}
