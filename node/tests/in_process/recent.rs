//! The recent metrics, slow asks and traces that three nodes keep without a collector.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use ringhold::Key;
use ringhold::client::{Client, Options, in_trace};
use ringhold::node::Node;
use ringhold_actor::outbox::{SHARDS, shard_of};
use ringhold_cluster::jobs::{Blocking, Jobs};
use ringhold_wire::network::BoxFuture;
use ringhold_wire::tls::{Permission, Role};
use ringhold_wire::wire::recent::{Found, Part, Point, Query, SlowAsk, Span, SpanKind, Trace};
use ringhold_wire::wire::{Request, Response, admin};

use crate::node_lanes::Machine;
use crate::setup::{Setup, authority, options, options_of, types};
use crate::several_nodes::{account, tally};
use crate::testkit::{PATIENCE, eventually};

/// Sends a tell to another bell, and replies to the asker itself.
#[ringhold::actor]
pub mod bell {
    pub struct State {
        pub rung: u32,
    }

    pub enum Message {
        Pass { to: u64 },
        Ring,
    }

    pub enum Reply {
        Rung { times: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Pass { to } => {
                ctx.send(id(to), Message::Ring);
                ctx.reply(Reply::Rung { times: state.rung });
            }
            Message::Ring => state.rung += 1,
        }
    }
}

const QUICK_ASKS: u64 = 3_000;
const DELAY_MS: u64 = 300;

/// A disk that delays every job by this many milliseconds.
#[derive(Default)]
struct Delayed(AtomicU64);

impl Jobs for Delayed {
    fn run(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        let delay = Duration::from_millis(self.0.load(SeqCst));
        Blocking.run(Box::new(move || {
            std::thread::sleep(delay);
            job();
        }))
    }

    fn rest(&self, span: Duration) {
        Blocking.rest(span);
    }
}

/// Returns keys of the node with this index.
fn keys_of(node: usize) -> impl Iterator<Item = u64> {
    (0..).filter(move |key| shard_of(Key(*key)) % 3 == node)
}

async fn connect(options: Options) -> Client {
    Client::connect(options.with::<tally::Actor>().with::<account::Actor>().with::<bell::Actor>()).await.unwrap()
}

/// Returns the results of a query, and the nodes that did not answer.
async fn ask(client: &Client, query: Query) -> (Found, Vec<String>) {
    let response = client.request(Request::Recent(query.into()), PATIENCE).await.unwrap();
    let Response::Recent(response) = response else { panic!("{response:?}") };
    (response.found, response.silent.into_iter().map(|silent| silent.node).collect())
}

/// Repeats a query until all nodes answer, and returns the results.
async fn find(client: &Client, query: Query) -> Found {
    eventually("all nodes answer", async || ask(client, query).await, |(_, silent)| silent.is_empty()).await.0
}

async fn history(client: &Client) -> Vec<Point> {
    let Found::History(points) = find(client, Query::History).await else { panic!("no history") };
    points
}

async fn slow_asks(client: &Client) -> Vec<SlowAsk> {
    let Found::SlowAsks(hours) = find(client, Query::SlowAsks).await else { panic!("no slow asks") };
    hours.into_iter().flat_map(|hour| hour.asks).collect()
}

async fn slow_ask_to(client: &Client, key: u64) -> SlowAsk {
    let found = async || slow_asks(client).await.into_iter().find(|ask| ask.actor.key.0 == key);
    let ask = eventually("the ask is kept", found, Option::is_some).await.unwrap();
    assert_eq!(ask.parts.iter().map(|(_, us)| us).sum::<u64>(), ask.took_us);
    ask
}

fn has_part(ask: &SlowAsk, part: Part, least_ms: u64) -> bool {
    ask.parts.iter().any(|(found, us)| *found == part && *us >= least_ms * 1_000)
}

async fn traces(client: &Client) -> Vec<Trace> {
    let Found::Traces(traces) = find(client, Query::Traces).await else { panic!("no traces") };
    traces
}

async fn spans(client: &Client, trace: u128) -> Vec<Span> {
    let Found::Trace(spans) = find(client, Query::Trace(trace)).await else { panic!("no spans") };
    spans
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn any_node_tells_what_all_remember_and_each_tenant_learns_only_of_its_own_actors() {
    let (authority, machine, disk) = (authority(), Arc::new(Machine::default()), Arc::new(Delayed::default()));
    let mut nodes = Vec::<Node>::new();
    for index in 0..3 {
        let mut setup = Setup::new(index + 1, &authority, types![tally::Actor, account::Actor, bell::Actor]);
        (setup.network, setup.config.actors.fast) = (machine.clone(), vec!["account".into(), "bell".into()]);
        if index == 2 {
            setup.jobs = disk.clone();
        }
        nodes.push(setup.start_member(nodes.first()).await);
    }
    for to in [1, 2] {
        let shards = || (0..SHARDS).filter(|shard| shard % 3 == usize::from(to)).collect();
        let moved = async || nodes[0].migrator().migrate_to(shards(), to).await.map_err(|why| why.to_string());
        eventually("the shards move", moved, Result::is_ok).await.unwrap();
    }
    let client = connect(options(&nodes[0], &authority, Role::Operator)).await;
    let add_shop = admin::Request::SetTenant { name: "shop".into(), quota: Default::default() };
    client.request(Request::Cluster(add_shop), PATIENCE).await.unwrap();
    let has_shop = async || nodes.iter().all(|node| node.cluster().unwrap().state().tenant_number("shop").is_ok());
    eventually("all know the tenant", has_shop, |all| *all).await;
    let shop = connect(options_of(&nodes[0], &authority, "shop", Permission::Use)).await;
    let observer = connect(options_of(&nodes[0], &authority, "default", Permission::Observe)).await;
    let [first, of_shop, waiter, busy] = [0, 1, 2, 3].map(|nth| keys_of(1).nth(nth).unwrap());
    let committed = keys_of(2).next().unwrap();
    let deposit =
        async |client: &Client, key| client.ask(Key(key), account::Message::Deposit { cents: 1 }).await.unwrap();

    // An ask that waits for a slow disk.
    disk.0.store(DELAY_MS, SeqCst);
    client.ask(Key(committed), tally::Message::Read {}).await.unwrap();
    disk.0.store(0, SeqCst);
    let slow = slow_ask_to(&observer, committed).await;
    assert!(has_part(&slow, Part::Committed, DELAY_MS) && slow.node == "n3" && !slow.failed, "{slow:?}");
    assert!(slow.meanwhile.iter().any(|note| note.starts_with("A checkpoint of device")), "{slow:?}");

    deposit(&shop, of_shop).await;
    assert_eq!(slow_ask_to(&shop, of_shop).await.actor.tenant, "shop");
    assert_eq!(slow_asks(&shop).await.len(), 1);
    assert_eq!(slow_ask_to(&observer, of_shop).await.actor.tenant, "shop");

    // An actor holds one ask while thousands of asks from the same session are answered.
    let quick = async {
        deposit(&client, first).await;
        let began = std::time::Instant::now();
        for _ in 0..QUICK_ASKS / 3 {
            tokio::join!(deposit(&client, busy), deposit(&client, busy), deposit(&client, busy));
        }
        let took_ms = began.elapsed().as_millis() as u64;
        client.tell(Key(waiter), account::Message::Deposit { cents: 1 }).await.unwrap();
        took_ms
    };
    let (kept, took_ms) = tokio::join!(biased; client.ask(Key(waiter), account::Message::Await {}), quick);
    kept.unwrap();
    let slow = slow_ask_to(&observer, waiter).await;
    assert!(has_part(&slow, Part::Queued, took_ms - 1) && slow.node == "n2", "{took_ms} ms: {slow:?}");

    // Tracing starts only when traces are first read. From then on, a caller's trace is followed across nodes.
    assert_eq!(traces(&observer).await, []);
    let traceparent = |trace: u128| format!("00-{trace:032x}-{:016x}-01", 5);
    let transfer = client.ask(Key(busy), account::Message::Transfer { cents: 1, to: committed });
    in_trace(&traceparent(78), transfer).unwrap().await.unwrap();
    let asked = spans(&observer, 78).await.into_iter().find(|span| span.kind == SpanKind::Ask);
    assert_eq!(asked.map(|span| span.actor.key.0), Some(busy), "although another actor has answered");
    // The transfer opened the lane between the two nodes. Until a lane is open, messages do not carry their trace.
    in_trace(&traceparent(77), client.ask(Key(busy), bell::Message::Pass { to: committed })).unwrap().await.unwrap();
    let handlers = |spans: &[Span]| -> Vec<(String, u64)> {
        let handlers = spans.iter().filter(|span| span.kind == SpanKind::Handler);
        handlers.map(|span| (span.node.clone(), span.actor.key.0)).collect()
    };
    let found = eventually("both are handled", async || spans(&observer, 77).await, |s| handlers(s).len() == 2).await;
    assert_eq!(handlers(&found), [("n2".into(), busy), ("n3".into(), committed)]);
    let roots = found.iter().filter(|span| found.iter().all(|other| Some(other.id) != span.parent));
    let roots: Vec<_> = roots.map(|span| (span.kind, span.parent, span.actor.key.0)).collect();
    assert_eq!(roots, [(SpanKind::Ask, Some(5), busy)], "{found:?}");
    assert!(traces(&observer).await.iter().any(|trace| trace.id == 77 && trace.spans as usize == found.len()));
    assert_eq!(spans(&shop, 77).await, []);
    let sampled = async || {
        deposit(&shop, of_shop).await;
        traces(&shop).await
    };
    let sampled = eventually("a message in no trace begins one", sampled, |traces| !traces.is_empty()).await;
    assert!(sampled.iter().all(|trace| trace.actor.tenant == "shop"), "{sampled:?}");

    // Advance the clock: tracing stops, and the step that contains all these messages is complete.
    assert!(nodes.iter().all(|node| node.router().tracer().is_on()));
    machine.ahead_us.store(40_000_000, SeqCst);
    eventually("tracing ends", async || nodes.iter().any(|node| node.router().tracer().is_on()), |on| !on).await;
    let sum = |points: &[Point], of: fn(&Point) -> u64| points.iter().map(of).sum::<u64>();
    let has_all = |points: &Vec<Point>| {
        sum(points, |point| point.handled).min(sum(points, |point| point.asks)) >= QUICK_ASKS - 10
    };
    let points = eventually("the history has the messages", async || history(&observer).await, has_all).await;
    assert!(sum(&points, |point| point.handled) < 2 * QUICK_ASKS, "{points:?}");
    assert!(points.iter().any(|point| point.quantile(0.5).is_some()), "{points:?}");
    let refused = shop.request(Request::Recent(Query::History.into()), PATIENCE).await.unwrap_err().to_string();
    assert!(refused.contains("only clients of the tenant `default` may read the metrics"), "{refused}");

    drop(nodes.pop());
    let silent = async || ask(&observer, Query::History).await.1;
    eventually("the node that is gone is named", silent, |silent| *silent == ["n3"]).await;
}
