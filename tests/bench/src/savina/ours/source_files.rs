//! The cost of running actors from a source file, for each message and for the start of a node, and the cost of overflow checks.

#[allow(dead_code)]
#[path = "../../../../../node/examples/order_book.rs"]
mod order_book;
#[allow(dead_code)]
#[path = "../../../../../node/examples/payments.rs"]
mod payments;
#[allow(dead_code)]
#[path = "../../../../../node/examples/rate_limiter.rs"]
mod rate_limiter;
#[allow(dead_code)]
#[path = "../../../../../node/examples/traffic.rs"]
mod traffic;

use std::hint::spin_loop;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Instant;

use ringhold_actor::actor::{Actor, MessageOf};
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::message::{Header, Kind};
use ringhold_actor::registry::Registry;
use ringhold_actor::trial::Random;
use rustix::process::Signal;
use serde_json::json;

use super::Device;
use super::floats::layer;
use crate::harness::process::{Process, this_program};
use crate::harness::{Failure, Report, median, ms_since, spread};
use order_book::book;
use payments::{card, hour};
use rate_limiter::bucket;
use traffic::{city, junction};

const ORDER_BOOK: &str = include_str!("../../../../../node/examples/order_book.rs");
const SOURCES: [&str; 5] = [
    ORDER_BOOK,
    include_str!("../../../../../node/examples/payments.rs"),
    include_str!("../../../../../node/examples/rate_limiter.rs"),
    include_str!("../../../../../node/examples/traffic.rs"),
    include_str!("floats.rs"),
];

const METHOD: &str = "Another thread feeds one worker through its ring, and reads the replies. The time until all is handled is divided \
    by the handled messages, including those between actors. The sides alternate, each turn on a new device. A node's start \
    is timed until it listens, with a new data directory.";

/// How many messages are pushed between two rings of the worker's bell.
const BATCH: usize = 256;

type Messages = Vec<(Header, Vec<u8>)>;

pub fn run(quick: bool, report: &mut Report) -> Result<(), Failure> {
    report.section("Actors from a source file", METHOD);
    let (count, turns) = if quick { (4_000, 1) } else { (1_000_000, 15) };
    let registries = [compiled_in()?, from_source("")?, from_source("\n//@ arithmetic wraps")?].map(Arc::new);
    let (mut rows, mut raw) = (Vec::new(), json!({}));
    for (name, messages) in cases(count) {
        let turn = |turn: usize| {
            let mut ns = [0.0; 3];
            (turn..turn + 3).map(|side| side % 3).for_each(|side| ns[side] = message_ns(&registries[side], &messages));
            ns
        };
        let samples: Vec<[f64; 3]> = (0..turns).map(turn).collect();
        let [native, source] = [0, 1].map(|side| median(&samples.iter().map(|turn| turn[side]).collect::<Vec<_>>()));
        let ratio_to = |side: usize| spread(&samples.iter().map(|turn| turn[1] / turn[side]).collect::<Vec<_>>(), 2);
        rows.push(vec![name.into(), format!("{native:.0}"), format!("{source:.0}"), ratio_to(0), ratio_to(2)]);
        raw[name] = json!(samples);
    }
    report.table(&["case", "compiled in, ns", "from source, ns", "ratio", "ratio to wrapping arithmetic"], &rows);

    let starts: Vec<[f64; 2]> =
        (0..turns).map(|_| Ok([start_ms(None)?, start_ms(Some(ORDER_BOOK))?])).collect::<Result<_, Failure>>()?;
    let extra: Vec<f64> = starts.iter().map(|[without, with]| with - without).collect();
    report.budget("extra start-up time for the order book, ms", "500", &spread(&extra, 0), median(&extra) <= 500.0);
    raw["start_ms"] = json!(starts);
    report.raw("source", raw);
    Ok(())
}

fn compiled_in() -> Result<Registry, Failure> {
    let mut registry = Registry::new();
    registry.register::<book::Actor>()?.register::<card::Actor>()?.register::<hour::Actor>()?;
    registry.register::<bucket::Actor>()?.register::<junction::Actor>()?.register::<layer::Actor>()?;
    Ok(registry)
}

fn from_source(ending: &str) -> Result<Registry, Failure> {
    let lines = SOURCES.iter().flat_map(|source| source.lines()).filter(|line| !line.starts_with("//!"));
    let source = lines.collect::<Vec<_>>().join("\n") + ending;
    let (_, program) = ringhold_source::compile(&source).map_err(|refusal| format!("{refusal:?}"))?;
    let mut registry = Registry::new();
    // SAFETY: this process has compiled it.
    unsafe { program.register(&mut registry) }?;
    Ok(registry)
}

fn cases(count: u64) -> Vec<(&'static str, Messages)> {
    let mut random = Random(1);
    let order = |n| {
        let (buys, price, quantity) = (random.chance(50), 100 + random.below(12), 1 + random.below(50));
        encode(Kind::Ask, Key(n % 64), book::Message::Place { buys, price, quantity })
    };
    let paid = |n: u64| {
        let payment = card::Payment { at_s: (n / 20) as u32, cents: n };
        encode(Kind::Tell, Key(n % 1_000), card::Message::Paid { payment })
    };
    let limit = bucket::Limit { burst: 500, every_us: 1_000_000 };
    let take = |n| encode(Kind::Ask, Key(n % 1_000), bucket::Message::Take { limit });
    let tick = |n: u64| {
        let (cell, tick) = (n as u32 % (city::SIDE * city::SIDE), n as u32 / (city::SIDE * city::SIDE));
        let (district, number) = city::address(cell % city::SIDE, cell / city::SIDE);
        let message = if tick == 0 {
            junction::Message::Start { queues: [9, 4, 7, 2] }
        } else {
            junction::Message::Tick { tick }
        };
        encode(Kind::Tell, Key::near(district, number), message)
    };
    let to_layers = |count, message| (0..count).map(|n| encode(Kind::Tell, Key(n % 16), message)).collect();
    vec![
        ("order book", (0..count).map(order).collect()),
        ("payments", (0..count).map(paid).collect()),
        ("rate limiter", (0..count).map(take).collect()),
        ("traffic", (0..count).map(tick).collect()),
        ("1,024 multiply-adds", to_layers(count / 10, layer::Message::Blend { input: 0.3 })),
        ("1,024 tanh", to_layers(count / 500, layer::Message::Activate { input: 0.3 })),
    ]
}

fn encode<M: MessageOf>(kind: Kind, key: Key, message: M) -> (Header, Vec<u8>) {
    let (to, from) = (ActorId::new(M::Actor::TYPE, key), ActorId::new(TypeId::CLIENT, Key(1)));
    (Header::new(kind, to, from, M::SIZE, Hlc(0)), message.to_bytes())
}

fn message_ns(registry: &Arc<Registry>, messages: &Messages) -> f64 {
    let mut device = Device::with_types(registry, 1, true);
    let (link, mut replies) = (&mut device.link, 0);
    let mut count = |header: &Header, _: &[u8]| {
        assert_eq!(header.kind(), Some(Kind::Reply), "{header:?}");
        replies += 1;
    };
    let start = Instant::now();
    for batch in messages.chunks(BATCH) {
        for (header, payload) in batch {
            while link.push(header, payload).is_err() {
                link.ring();
                link.drain(BATCH, &mut count);
                spin_loop();
            }
        }
        link.ring();
        link.drain(2 * BATCH, &mut count);
    }
    while link.drain(BATCH, &mut count) > 0 || !link.is_quiet() {
        link.ring();
    }
    link.drain(usize::MAX, &mut count);
    let elapsed = start.elapsed();
    assert_eq!(replies, messages.iter().filter(|(header, _)| header.is(Kind::Ask)).count());
    let handled: u64 = link.read().iter().map(|reading| reading.finished).sum();
    assert!(handled >= messages.len() as u64);
    elapsed.as_nanos() as f64 / handled as f64
}

fn start_ms(source: Option<&str>) -> Result<f64, Failure> {
    let folder = tempfile::tempdir()?;
    let mut command = this_program("node")?;
    command.args(["start", "--json", "--listen", "127.0.0.1:0"]).current_dir(&folder).stderr(Stdio::null());
    if let Some(source) = source {
        std::fs::write(folder.path().join("actors.rs"), source)?;
        command.args(["--actors", "actors.rs"]);
    }
    let began = Instant::now();
    let (mut node, line) = Process::start_server(&mut command)?;
    let ms = ms_since(began);
    node.1 = Signal::TERM;
    if line.contains("\"listening\"") { Ok(ms) } else { Err(format!("the node did not start: {line}").into()) }
}
