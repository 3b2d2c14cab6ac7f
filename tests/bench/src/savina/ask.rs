//! How long a thread that is not an actor waits for an actor's answer.
//!
//! *Spinning*: asks follow back to back, and the asker polls for the answer. *Parked*: a pause precedes each ask, so that
//! whatever runs the actor has gone to sleep, and the asker sleeps until the answer wakes it. The time to wake an idle core
//! depends on the machine. So each result is compared with a bare program that does the same with two threads and one atomic
//! word.

use std::future::Future;
use std::hint::spin_loop;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::sync::oneshot;

use super::definitions::RUNNERS;
use super::ours;
use super::peers::actix::Actix;
use super::peers::{self, Flavour};
use crate::harness::{Report, percentile, rounded, us_since};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Spinning,
    Parked,
}

impl Mode {
    pub const BOTH: [Mode; 2] = [Mode::Spinning, Mode::Parked];

    pub fn name(self) -> &'static str {
        match self {
            Mode::Spinning => "spinning",
            Mode::Parked => "parked",
        }
    }

    /// Waits for an answer by spinning or by parking.
    pub fn wait<T>(self, future: impl Future<Output = T>) -> T {
        match self {
            Mode::Spinning => spin_on(future),
            Mode::Parked => park_on(future),
        }
    }
}

/// How many asks of each mode.
#[derive(Clone, Copy, Debug)]
pub struct Asks {
    pub spinning: usize,
    pub parked: usize,
    /// The silence before each parked ask.
    pub pause: Duration,
}

impl Asks {
    pub const FULL: Asks = Asks { spinning: 100_000, parked: 2_000, pause: Duration::from_micros(500) };
    pub const QUICK: Asks = Asks { spinning: 5_000, parked: 200, pause: Duration::from_micros(500) };
}

#[derive(Clone, Copy, Debug)]
pub struct Latency {
    p50_us: f64,
    p99_us: f64,
}

/// Makes the mode's number of asks, and returns their percentiles. The first tenth warms up and is not counted.
///
/// `ask` must return its argument plus something, so that no answer can be a stale one.
pub fn sample(mode: Mode, asks: &Asks, mut ask: impl FnMut(u64) -> u64) -> Latency {
    let (count, pause) = match mode {
        Mode::Spinning => (asks.spinning, Duration::ZERO),
        Mode::Parked => (asks.parked, asks.pause),
    };
    let warm_up = count / 10;
    let mut taken = Vec::with_capacity(count);
    for i in 0..count + warm_up {
        if !pause.is_zero() {
            thread::sleep(pause);
        }
        let start = Instant::now();
        let answer = ask(i as u64 + 1);
        let elapsed = us_since(start);
        assert!(answer > i as u64, "an answer older than its ask");
        if i >= warm_up {
            taken.push(elapsed);
        }
    }
    Latency { p50_us: rounded(percentile(&taken, 0.5), 2), p99_us: rounded(percentile(&taken, 0.99), 2) }
}

/// The result of one runner on one flavour.
struct Row {
    name: &'static str,
    flavour: &'static str,
    mode: Mode,
    latency: Latency,
}

pub fn run(quick: bool, report: &mut Report) {
    report.section("Asks from another thread", "Each runner counts with its faster flavour.");
    let rows = measure(if quick { &Asks::QUICK } else { &Asks::FULL });
    let (mut table, mut raw) = (Vec::new(), json!({}));
    for (mode, name) in Mode::BOTH.into_iter().flat_map(|mode| RUNNERS.map(|name| (mode, name))) {
        let rows = rows.iter().filter(|row| row.name == name && row.mode == mode);
        let Some(row) = rows.min_by(|a, b| a.latency.p50_us.total_cmp(&b.latency.p50_us)) else { continue };
        let Latency { p50_us, p99_us } = row.latency;
        table.push(vec![mode.name().into(), name.into(), p50_us.to_string(), p99_us.to_string(), row.flavour.into()]);
        raw[mode.name()][name] = json!({ "p50_us": p50_us, "p99_us": p99_us, "flavour": row.flavour });
    }
    report.table(&["asker", "runner", "p50, µs", "p99", "flavour"], &table);
    report.raw("ask", raw);
}

/// Measures Ringhold, every peer on each of its flavours, and the bare program, in both modes.
fn measure(asks: &Asks) -> Vec<Row> {
    let mut rows = Vec::new();
    for mode in Mode::BOTH {
        let latency = ours::asks(mode, asks);
        rows.push(Row { name: "ours", flavour: "CPU device, one worker", mode, latency });
        rows.push(Row { name: "bare_loop", flavour: "two threads", mode, latency: bare(mode, asks) });
        for flavour in Flavour::BOTH {
            let latency = while_serving(
                move |serve| flavour.block_on(async { serve.until_stopped(peers::ractor::echo().await).await }),
                |echo| sample(mode, asks, |value| mode.wait(peers::ractor::ask(echo, value))),
            );
            rows.push(Row { name: "ractor", flavour: flavour.name(), mode, latency });
            let latency = while_serving(
                move |serve| flavour.block_on(async { serve.until_stopped(peers::kameo::echo().await).await }),
                |echo| sample(mode, asks, |value| mode.wait(peers::kameo::ask(echo, value))),
            );
            rows.push(Row { name: "kameo", flavour: flavour.name(), mode, latency });
        }
        // One actor runs on one arbiter, whatever the others do.
        let latency = while_serving(
            |serve| Actix::OneArbiter.block_on(async |place| serve.until_stopped(peers::actix::echo(place)).await),
            |echo| sample(mode, asks, |value| mode.wait(peers::actix::ask(echo, value))),
        );
        rows.push(Row { name: "actix", flavour: "one arbiter (tokio current-thread)", mode, latency });
    }
    rows
}

/// The server's half of [`while_serving`].
struct Serve<T> {
    to_asker: mpsc::Sender<T>,
    stop: oneshot::Receiver<()>,
}

impl<T> Serve<T> {
    async fn until_stopped(self, echo: T) {
        let _ = self.to_asker.send(echo);
        let _ = self.stop.await;
    }
}

/// Runs a framework on a dedicated thread while `measure` asks the actor it hands over.
fn while_serving<T: Send + 'static, R>(
    server: impl FnOnce(Serve<T>) + Send + 'static,
    measure: impl FnOnce(&T) -> R,
) -> R {
    let (to_asker, from_server) = mpsc::channel();
    let (stop, stopped) = oneshot::channel();
    let server = thread::spawn(move || server(Serve { to_asker, stop: stopped }));
    let echo = from_server.recv().expect("the server starts its echo actor");
    let result = measure(&echo);
    drop(stop);
    server.join().expect("the server ends in order");
    result
}

/// Measures two threads with one word in each direction.
fn bare(mode: Mode, asks: &Asks) -> Latency {
    #[derive(Default)]
    struct Words {
        request: AtomicU64,
        response: AtomicU64,
        stop: AtomicBool,
    }
    fn await_change(word: &AtomicU64, from: u64, mode: Mode, stop: &AtomicBool) -> u64 {
        loop {
            let value = word.load(Ordering::Acquire);
            if value != from || stop.load(Ordering::Relaxed) {
                return value;
            }
            match mode {
                Mode::Spinning => spin_loop(),
                Mode::Parked => thread::park(),
            }
        }
    }
    let words = Words::default();
    let asker = thread::current();
    thread::scope(|scope| {
        let server = scope.spawn(|| {
            let mut last = 0;
            while !words.stop.load(Ordering::Relaxed) {
                last = await_change(&words.request, last, mode, &words.stop);
                words.response.store(last + 1, Ordering::Release);
                if mode == Mode::Parked {
                    asker.unpark();
                }
            }
        });
        let mut before = 0;
        let latency = sample(mode, asks, |value| {
            words.request.store(value, Ordering::Release);
            if mode == Mode::Parked {
                server.thread().unpark();
            }
            loop {
                before = await_change(&words.response, before, mode, &words.stop);
                if before > value {
                    return before;
                }
            }
        });
        words.stop.store(true, Ordering::Relaxed);
        server.thread().unpark();
        latency
    })
}

fn spin_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let mut context = Context::from_waker(Waker::noop());
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut context) {
            return value;
        }
        spin_loop();
    }
}

fn park_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark {
        thread: Thread,
        woken: AtomicBool,
    }
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.wake_by_ref();
        }
        fn wake_by_ref(self: &Arc<Self>) {
            self.woken.store(true, Ordering::Release);
            self.thread.unpark();
        }
    }
    let unpark = Arc::new(Unpark { thread: thread::current(), woken: AtomicBool::new(false) });
    let waker = Waker::from(unpark.clone());
    let mut context = Context::from_waker(&waker);
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut context) {
            return value;
        }
        while !unpark.woken.swap(false, Ordering::Acquire) {
            thread::park();
        }
    }
}
