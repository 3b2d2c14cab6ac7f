//! The cost of a message in a ring kernel's machine code, and its predicted (not measured) time on an H200.
//!
//! The kernel runs on a clock that counts each instruction and each memory access (`tests/ptx/src/model.rs`). Most
//! results are the difference between a long run and a short one, which cancels their fixed costs.

use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ringhold::rt::{Actor, MessageOf};
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key, SHARDS};
use ringhold_actor::message::{Header, Kind};
use ringhold_actor::outbox::{AWAY, Owners, shard_of};
use ringhold_actor::registry::Registry;
use ringhold_kernels::bell::{Bell, NoBell};
use ringhold_kernels::checkpoint;
use ringhold_kernels::gpu::budget::{self, ring_pairs};
use ringhold_kernels::link::Link;
use ringhold_kernels::ring_kernel::relaunch::LAUNCH_TIME;
use ringhold_kernels::ring_kernel::{self, Plan, THREADS_MIN};
use ringhold_kernels::segment::{Framing, Segment, Shape};
use ringhold_ptx::{Counts, Module, Options, Pace, Spent};
use serde::Serialize;

use super::players::{self, ping, player};
use super::{ARCHITECTURE, Launched};
use crate::carts;
use crate::differential::nvrtc::Nvrtc;
use crate::machine_code::{Assembled, stall_counts};

/// The cost of one message on a path, or of one actor in a checkpoint.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Cost {
    /// Warp instructions, and how many threads ran each of them together.
    pub instructions: f64,
    pub threads: f64,
    /// Memory transactions by destination: 128 bytes each for shared memory, otherwise 32.
    pub shared: f64,
    pub local: f64,
    pub device: f64,
    pub host: f64,
    pub atomics: f64,
    /// Block barriers, counted per warp. `warp_barriers` counts the barriers within a warp.
    pub barriers: f64,
    pub warp_barriers: f64,
    /// The predicted time on an H200.
    pub predicted_ns: f64,
    /// The median and the 99th percentile of the predicted time, on paths that carry one message at a time.
    pub p50_ns: Option<u64>,
    pub p99_ns: Option<u64>,
    /// The most expensive C++ lines, for each block that is counted.
    #[serde(skip)]
    pub lines: Vec<Line>,
}

impl Cost {
    fn with_percentiles(self, mut times_ns: Vec<u64>) -> Cost {
        times_ns.sort_unstable();
        let at = |percent: usize| times_ns.get(times_ns.len() * percent / 100).copied();
        Cost { p50_ns: at(50), p99_ns: at(99), ..self }
    }
}

/// A line of the kernel's C++.
#[derive(Clone, Debug)]
pub struct Line {
    /// The cycles that a block's warps wait for this line, and its instructions.
    pub cycles: f64,
    pub instructions: f64,
    /// The number of the line, and the number of the line that calls its function.
    pub at: (u32, u32),
}

/// All measured paths.
pub struct Paths {
    pub costs: Vec<(&'static str, Cost)>,
    /// The kernel's C++.
    source: String,
}

/// The assumed time from a kernel's end until the next launch runs: one poll of the host, its wake-up, and the launch.
const HOST_RELAUNCH_NS: f64 = 150_000.0;

impl Paths {
    /// Returns the share of each throughput that this kernel, which returns, loses against the endless one.
    pub fn losses(&self, endless: &Paths) -> [(&'static str, f64); 4] {
        let ns = |paths: &Paths, path| paths.costs.iter().find(|(name, _)| *name == path).expect(path).1.predicted_ns;
        let working = 1.0 - (ns(self, RELAUNCH) + HOST_RELAUNCH_NS) / LAUNCH_TIME.as_nanos() as f64;
        [HOT, IN_AND_OUT, AMONG_MANY, SWEEP].map(|path| (path, 1.0 - working * ns(endless, path) / ns(self, path)))
    }

    /// Formats the cost of each path, with its `lines` most expensive lines.
    pub fn table(&self, lines: usize) -> String {
        let mut table = format!(
            "{:48}{:>9}{:>9}{:>8}{:>8}{:>8}{:>8}{:>9}{:>10}{:>7}{:>7}\n",
            "for each message",
            "instr.",
            "threads",
            "shared",
            "local",
            "device",
            "host",
            "atomics",
            "predicted",
            "p50",
            "p99"
        );
        let source: Vec<&str> = self.source.lines().collect();
        let text =
            |line: u32| (line as usize).checked_sub(1).and_then(|line| source.get(line)).map_or("", |line| line.trim());
        for (name, cost) in &self.costs {
            let Cost { instructions, threads, shared, local, device, host, atomics, predicted_ns, .. } = cost;
            let [p50, p99] = [cost.p50_ns, cost.p99_ns].map(|ns| ns.map_or(String::new(), |ns| ns.to_string()));
            let _ = writeln!(
                table,
                "{name:48}{instructions:9.0}{threads:9.1}{shared:8.1}{local:8.1}{device:8.1}{host:8.1}{atomics:9.1}{predicted_ns:7.0} ns{p50:>7}{p99:>7}"
            );
            for Line { cycles, instructions, at } in cost.lines.iter().take(lines) {
                let caller = if at.1 == 0 { String::new() } else { format!("  called in: {}", text(at.1)) };
                let _ = writeln!(table, "{cycles:10.1} cycles{instructions:8.1} instr.  {}{caller}", text(at.0));
            }
        }
        table
    }
}

/// The counts and the time between two moments.
#[derive(Default)]
struct Span {
    counts: Counts,
    ns: u64,
    spent: Spent,
}

impl Span {
    fn add(&mut self, other: Span) {
        self.counts += other.counts;
        self.ns += other.ns;
        for (line, (instructions, cycles)) in other.spent {
            let spent = self.spent.entry(line).or_default();
            *spent = (spent.0 + instructions, spent.1 + cycles);
        }
    }

    /// Returns the cost of each of the `count` units of work that this span has in addition to `other`.
    fn more_than(&self, other: &Span, count: u64) -> Cost {
        let more = |own: u64, others: u64| own as f64 - others as f64;
        let of = |what: fn(&Counts) -> u64| more(what(&self.counts), what(&other.counts)) / count as f64;
        let instructions = of(|counts| counts.instructions);
        Cost {
            instructions,
            threads: of(|counts| counts.of_threads) / instructions,
            shared: of(|counts| counts.shared + counts.atomics_shared),
            local: of(|counts| counts.local),
            device: of(|counts| counts.device),
            host: of(|counts| counts.host),
            atomics: of(|counts| counts.atomics),
            barriers: of(|counts| counts.barriers),
            warp_barriers: of(|counts| counts.warp_barriers),
            predicted_ns: more(self.ns, other.ns) / count as f64,
            lines: self.lines(other, count),
            ..Cost::default()
        }
    }

    /// Returns each line's extra time over the other span, most expensive first.
    fn lines(&self, other: &Span, count: u64) -> Vec<Line> {
        let line = |(at, (instructions, cycles)): (&(u32, u32), &(u64, u64))| {
            let others = other.spent.get(at).copied().unwrap_or_default();
            let each = |own: u64, others: u64| (own as f64 - others as f64) / count as f64;
            Line { cycles: each(*cycles, others.1), instructions: each(*instructions, others.0), at: *at }
        };
        let mut lines: Vec<Line> = self.spent.iter().map(line).collect();
        lines.sort_by(|a, b| b.cycles.total_cmp(&a.cycles));
        lines
    }
}

/// How often the host polls.
const LOOK_NS: u64 = 20;
const MEMORY_BYTES_A_WORKER: u64 = 32 << 20;
const IDLE_PASSES: u64 = 20;
const ASKS: u64 = 200;
/// For each worker, the number of actors that talk to each other, and of messages that are always in flight among them.
const CROWD: u32 = 512;
const TOKENS: u32 = 256;
const CARTS: u32 = 128;
/// A worker's share of a million actors, among 123 workers.
const SWEPT: usize = 8_130;

/// A kernel as a node configures it, and the host's side of its segment.
struct Bench {
    launched: Launched,
    link: Link,
    workers: u32,
}

/// Returns a shard's owner. The host has one shard, and the workers have the others round robin.
fn owner(shard: usize, workers: u32) -> u16 {
    if shard == shard_of(Key(player::HOST)) { AWAY } else { (shard % workers as usize) as u16 }
}

/// Returns the keys of the actors whose owner satisfies `holds`.
fn keys(workers: u32, holds: impl Fn(u32) -> bool) -> impl Iterator<Item = u64> {
    (1..).filter(move |key| {
        let owner = owner(shard_of(Key(*key)), workers);
        owner != AWAY && holds(owner.into())
    })
}

/// A compiled kernel, with the stall counts of its machine code.
struct Kernel {
    shape: Shape,
    layout_hash: u64,
    returns: bool,
    source: String,
    module: Arc<Module>,
}

impl Kernel {
    fn new(registry: &Registry, slot_bytes: u32, workers: u32, returns: bool) -> Result<Kernel, String> {
        let types = registry.types().len() as u32;
        let usual = Shape::default();
        let shape = Shape {
            workers,
            types,
            slot_bytes,
            inbox_slots: budget::inbox_slots(usual.inbox_slots, slot_bytes, usual.batch),
            ring_pairs: ring_pairs(workers),
            framing: Framing::Flits as u32,
            ..usual
        };
        let plan = Plan::divide(MEMORY_BYTES_A_WORKER * u64::from(workers), THREADS_MIN, registry, &shape);
        let source = ring_kernel::source(registry, &shape, &Plan { returns, ..plan }).map_err(|e| e.to_string())?;
        let ptx = Nvrtc::find().ok_or("there is no NVRTC")?.ptx(&source, ARCHITECTURE)?;
        let mut module = Module::read(&String::from_utf8_lossy(&ptx))?;
        module.calibrate(stall_counts(&Assembled::new(&ptx, ARCHITECTURE)?.instructions()?));
        Ok(Kernel { shape, layout_hash: registry.layout_hash(), returns, source, module: Arc::new(module) })
    }
}

impl Bench {
    /// `launch` is the time of each launch, if the kernel returns.
    fn new(kernel: &Kernel, keeps: bool, launch: Duration) -> Result<Bench, String> {
        let workers = kernel.shape.workers;
        let segment =
            Segment::create(kernel.shape, kernel.layout_hash, &Owners::from_fn(|shard| owner(shard, workers)))
                .map_err(|e| e.to_string())?;
        let bell: Arc<dyn Bell> = Arc::new(NoBell);
        let mut link = Link::new(segment.clone(), Arc::new(vec![bell; workers as usize]));
        if keeps {
            link.begin_restored_term(0);
            let mut down = Vec::new();
            checkpoint::push_cut(&mut down, &checkpoint::Cut::default());
            (0..ring_pairs(workers)).for_each(|ring_pair| _ = link.send_down(ring_pair as usize, &down));
        } else {
            link.begin_term();
        }
        if kernel.returns {
            segment.kernel().launch_ns.store(launch.as_nanos() as u64, Relaxed);
        }
        let options = Options { pace: Pace::Model, seed: 1, late_stores: false, start_ns: 2_000_000_000_000_000_000 };
        let launched = Launched::new(kernel.module.clone(), THREADS_MIN, &segment, options);
        let mut bench = Bench { launched, link, workers };
        bench.run_until(|bench| bench.link.is_running())?;
        Ok(bench)
    }

    /// Runs the kernel until a condition holds.
    fn run_until(&mut self, mut holds: impl FnMut(&mut Bench) -> bool) -> Result<(), String> {
        for _ in 0..50_000_000 / LOOK_NS {
            if holds(self) {
                return Ok(());
            }
            if self.launched.run_for(LOOK_NS).map_err(|fault| fault.to_string())? {
                return Err("the kernel has ended".into());
            }
        }
        Err(format!("it takes too long: {:?}", self.link.read()))
    }

    /// Returns the operation counts of these blocks. Blocks are numbered in this order: workers, control, ingress,
    /// egress.
    fn counts(&self, blocks: &[u32]) -> Counts {
        let mut all = Counts::default();
        blocks.iter().for_each(|block| all += self.launched.machine.counts(*block));
        all
    }

    /// Returns the cost of these blocks by C++ line.
    fn spent(&self, blocks: &[u32]) -> Spent {
        let mut all = Spent::new();
        for (line, (instructions, cycles)) in blocks.iter().flat_map(|block| self.launched.machine.spent(*block)) {
            let spent = all.entry(*line).or_default();
            *spent = (spent.0 + instructions, spent.1 + cycles);
        }
        all
    }

    /// Returns the span from `before` until now.
    fn since(&self, blocks: &[u32], before: &Span) -> Span {
        let mut spent = self.spent(blocks);
        for (line, then) in &before.spent {
            let now = spent.entry(*line).or_default();
            *now = (now.0 - then.0, now.1 - then.1);
        }
        Span { counts: self.counts(blocks) - before.counts, ns: self.launched.machine.now_ns() - before.ns, spent }
    }

    fn now(&self, blocks: &[u32]) -> Span {
        Span { counts: self.counts(blocks), ns: self.launched.machine.now_ns(), spent: self.spent(blocks) }
    }

    fn push<M: MessageOf>(&mut self, kind: Kind, to: u64, message: M) -> Result<(), String> {
        let from = ActorId::new(Default::default(), Key(1));
        let header = Header::new(kind, ActorId::new(<M::Actor as Actor>::TYPE, Key(to)), from, M::SIZE, Hlc(0));
        self.link.push(&header, &message.to_bytes()).map_err(|refused| format!("{refused:?}"))
    }

    /// Calls `act`, and waits until `answers` messages have come back.
    fn time(
        &mut self,
        blocks: &[u32],
        answers: usize,
        act: impl FnOnce(&mut Bench) -> Result<(), String>,
    ) -> Result<Span, String> {
        let before = self.now(blocks);
        act(self)?;
        let mut came = 0;
        self.run_until(|bench| {
            came += bench.link.drain(10_000, |_, _| {});
            came >= answers
        })?;
        Ok(self.since(blocks, &before))
    }

    /// Returns the marginal cost of a message, from runs with `few` and with `many`.
    fn each(
        &mut self,
        blocks: &[u32],
        (few, many): (u32, u32),
        answers: usize,
        act: impl Fn(&mut Bench, u32) -> Result<(), String>,
    ) -> Result<Cost, String> {
        let less = self.time(blocks, answers, |bench| act(bench, few))?;
        let more = self.time(blocks, answers, |bench| act(bench, many))?;
        Ok(more.more_than(&less, u64::from(many - few)))
    }

    /// Passes a ball between two actors. `ball` makes the first message from the number of passes.
    fn hop<M: MessageOf>(&mut self, blocks: &[u32], one: u64, ball: impl Fn(u32) -> M) -> Result<Cost, String> {
        let pass = |bench: &mut Bench, left| {
            bench.launched.machine.record_calls(HANDLER);
            bench.push(Kind::Tell, one, ball(left))
        };
        // The first messages create the actors.
        self.time(&[], 1, |bench| pass(bench, 20))?;
        let cost = self.each(blocks, (100, 1_100), 1, pass)?;
        let mut calls: Vec<u64> =
            blocks.iter().flat_map(|block| self.launched.machine.calls(*block)).copied().collect();
        calls.sort_unstable();
        Ok(cost.with_percentiles(calls.windows(2).map(|pair| pair[1] - pair[0]).collect()))
    }

    /// Asks an actor, one ask at a time. Pauses of varying length make each ask arrive in a different phase of the
    /// device.
    fn ask(&mut self, blocks: &[u32], key: u64) -> Result<Cost, String> {
        let (before, mut times_ns) = (self.now(blocks), Vec::new());
        for ask in 0..ASKS {
            self.launched.run_for(ask * 617 % 3_000).map_err(|fault| fault.to_string())?;
            times_ns.push(self.time(&[], 1, |bench| bench.push(Kind::Ask, key, player::Message::Count))?.ns);
        }
        let cost = self.since(blocks, &before).more_than(&Span::default(), ASKS);
        Ok(Cost { predicted_ns: times_ns.iter().sum::<u64>() as f64 / ASKS as f64, ..cost }.with_percentiles(times_ns))
    }

    /// Lets tokens roam among the crowd for `left` hops each. Also returns the number of messages, because a token that
    /// reaches the host's shard stops early.
    fn roam(&mut self, left: u32) -> Result<(Span, u64), String> {
        let (workers, tokens) = (self.workers, (self.workers * TOKENS) as usize);
        let finished = |bench: &mut Bench| {
            bench.run_until(|bench| bench.link.is_quiet())?;
            Ok::<u64, String>(bench.link.read().iter().map(|reading| reading.finished).sum())
        };
        let before = finished(self)?;
        let message = player::Message::Roam { left, of: (workers * CROWD).into() };
        let span = self.time(&Vec::from_iter(0..workers), tokens, |bench| {
            keys(workers, |_| true).take(tokens).try_for_each(|key| bench.push(Kind::Tell, key, message))
        })?;
        Ok((span, finished(self)? - before))
    }

    /// Returns the cost of one pass of the control block while no messages come.
    fn idle_pass(&mut self) -> Result<Cost, String> {
        let passes = |bench: &Bench| bench.link.segment().kernel().passes.load(Relaxed);
        self.run_until(|bench| bench.link.is_quiet())?;
        let (before, first) = (self.now(&[self.workers]), passes(self));
        self.run_until(|bench| passes(bench) == first + IDLE_PASSES)?;
        Ok(self.since(&[self.workers], &before).more_than(&Span::default(), IDLE_PASSES))
    }

    /// Broadcasts to all workers, of which the first has [`SWEPT`] actors. The time runs from the push until that worker has answered
    /// an ask that follows the broadcast.
    fn sweep(&mut self, asked: u64) -> Result<Cost, String> {
        let (workers, handled) = (self.workers, |bench: &Bench| bench.link.read()[FIRST as usize].finished);
        self.run_until(|bench| bench.link.is_quiet())?;
        let before = handled(self);
        let span = self.time(&[FIRST], 1, |bench| {
            for shard in (0..SHARDS).filter(|shard| owner(*shard, workers) != AWAY) {
                bench.push(Kind::Every, Key::of_broadcast(shard).0, player::Message::Catch { last: false })?;
            }
            bench.push(Kind::Ask, asked, player::Message::Count)
        })?;
        self.run_until(|bench| bench.link.is_quiet())?;
        match handled(self) - before - 1 {
            swept if swept == SWEPT as u64 => Ok(span.more_than(&Span::default(), swept)),
            swept => Err(format!("a sweep has run {swept} of {SWEPT} actors")),
        }
    }

    /// Cuts the device and returns how long it paused.
    fn cut(&mut self, epoch: u64) -> Result<Span, String> {
        let before = self.now(&[FIRST]);
        self.link.ask_cut(epoch, epoch == 1);
        let mut part = Vec::new();
        for ring_pair in 0..self.link.ring_pairs() {
            self.run_until(|bench| {
                part.clear();
                bench.link.collect_cut(ring_pair, epoch, &mut part, 1 << 20)
            })?;
        }
        Ok(Span { ns: self.link.pause_ns(), ..self.since(&[FIRST], &before) })
    }
}

const FIRST: u32 = 0;
const SECOND: u32 = 1;
/// A part of the mangled name of the function that runs a handler.
const HANDLER: &str = "6handleI";

/// Names of the paths that limit a device's throughput, and of the path that only a kernel that returns has.
pub const HOT: &str = "message to a hot actor";
pub const IN_AND_OUT: &str = "ask among many, in and out of a ring pair";
pub const AMONG_MANY: &str = "message among many, in a worker";
pub const SWEEP: &str = "actor in a sweep, in a worker";
pub const RELAUNCH: &str = "relaunch, without the host's part";

/// Returns how long a relaunch keeps a busy worker from running handlers. `pass` makes the message with which two of its actors begin
/// to pass a ball, and `hop_ns` is the time of a pass.
fn relaunch(kernel: &Kernel, one: u64, pass: impl Fn(u32) -> player::Message, hop_ns: f64) -> Result<Cost, String> {
    let mut bench = Bench::new(kernel, false, Duration::from_micros(500))?;
    bench.push(Kind::Tell, one, pass(u32::MAX))?;
    let began_ns = bench.launched.now_ns();
    let mut after = |launches: u64| {
        bench.run_until(|bench| bench.link.segment().kernel().launches.load(Relaxed) == launches)?;
        Ok::<_, String>(
            (bench.launched.now_ns() - began_ns) as f64 - bench.link.read()[FIRST as usize].finished as f64 * hop_ns,
        )
    };
    let (first, last) = (after(2)?, after(6)?);
    Ok(Cost { predicted_ns: (last - first) / 4.0, ..Cost::default() })
}

/// Measures all paths on a device with this many workers, which must be at least two, and whose kernel is endless or `returns`. A cost includes a block's work
/// while it waits for the next message. The two paths among many actors vary by several percent with the phases of the blocks, so they
/// are averaged over `rounds`.
///
/// # Errors
/// If there is no NVRTC, or the kernel misbehaves.
pub fn all(workers: u32, returns: bool, rounds: u64) -> Result<Paths, String> {
    let registry = players::registry().map_err(|e| e.to_string())?;
    let kernel = Kernel::new(&registry, Shape::default().slot_bytes, workers, returns)?;
    let mut bench = Bench::new(&kernel, false, LAUNCH_TIME)?;
    let keys_of = |worker: u32| keys(workers, move |owner| owner == worker);
    let [one, other, there] = [(FIRST, 0), (FIRST, 1), (SECOND, 0)]
        .map(|(worker, number)| keys_of(worker).nth(number).expect("there are many"));
    let (ingress, egress) = (workers + 1, workers + 1 + ring_pairs(workers));
    let pass_to = |other| move |left| player::Message::Pass { left, one: other, other: one };
    let mut costs = vec![
        ("hop in a block", bench.hop(&[FIRST], one, pass_to(other))?),
        ("hop to another type", bench.hop(&[FIRST], one, |left| ping::Message::Pass { left, host: player::HOST })?),
        ("hop to another block", bench.hop(&[FIRST, SECOND], one, pass_to(there))?),
        ("ask from the host", bench.ask(&[FIRST, ingress, egress], one)?),
    ];

    costs.push(("pass of the control block, when idle", bench.idle_pass()?));

    let hot = |bench: &mut Bench, balls| {
        (1..=balls).try_for_each(|ball| bench.push(Kind::Tell, one, player::Message::Catch { last: ball == balls }))
    };
    costs.push((HOT, bench.each(&[FIRST], (500, 1_500), 1, hot)?));

    let asked: Vec<u64> = keys(workers, |owner| owner % ring_pairs(workers) == 0).take(1_024).collect();
    let mut all = |times: usize| {
        bench.time(&[ingress, egress], times, |bench| {
            asked.iter().cycle().take(times).try_for_each(|key| bench.push(Kind::Ask, *key, player::Message::Count))
        })
    };
    all(1_024)?;
    let (mut few, mut many) = (Span::default(), Span::default());
    for _ in 0..rounds {
        few.add(all(1_024)?);
        many.add(all(13_312)?);
    }
    costs.push((IN_AND_OUT, many.more_than(&few, rounds * 12_288)));

    bench.roam(20)?;
    let (mut few, mut many, mut messages) = (Span::default(), Span::default(), 0);
    for _ in 0..rounds {
        let ((short, less), (long, more)) = (bench.roam(10)?, bench.roam(30)?);
        few.add(short);
        many.add(long);
        messages += more - less;
    }
    let mut busy = many.more_than(&few, messages);
    // The messages are spread over all workers, so scale the time to one worker.
    busy.predicted_ns *= f64::from(workers);
    costs.push((AMONG_MANY, busy));

    let mut bench = Bench::new(&kernel, true, LAUNCH_TIME)?;
    let mut cut_after_changing = |epoch: u64, actors: usize| {
        bench.time(&[], actors, |bench| {
            keys_of(FIRST).take(actors).try_for_each(|key| bench.push(Kind::Ask, key, player::Message::Count))
        })?;
        bench.cut(epoch)
    };
    // Only the first cut is a full one.
    cut_after_changing(1, 1)?;
    let (few, many) = (cut_after_changing(2, 1_000)?, cut_after_changing(3, 4_000)?);
    costs.push(("actor of 256 bytes in a checkpoint, in a worker", many.more_than(&few, 3_000)));
    cut_after_changing(4, SWEPT)?;
    costs.push((SWEEP, bench.sweep(one)?));
    if returns {
        costs.push((RELAUNCH, relaunch(&kernel, one, pass_to(other), costs[0].1.predicted_ns)?));
    }
    Ok(Paths { costs, source: kernel.source })
}

/// Measures an update of a cart with three lines: alone, and among `CARTS` carts of one worker.
///
/// # Errors
/// As [`all`].
pub fn of_cart(cart @ (.., slot_bytes): carts::Cart, workers: u32) -> Result<Paths, String> {
    let registry = carts::registry(cart)?;
    let (kernel, of) = (Kernel::new(&registry, slot_bytes, workers, false)?, &registry.types()[0]);
    let mut bench = Bench::new(&kernel, false, LAUNCH_TIME)?;
    let owned: Vec<u64> = keys(workers, |owner| owner == FIRST).take(CARTS as usize).collect();
    let tells = carts::SKUS.iter().map(|sku| carts::add(of, sku, 250)).collect::<Result<Vec<_>, _>>()?;
    let ask = carts::add(of, carts::SKUS[1], 0)?;
    let push = |bench: &mut Bench, kind, key, payload: &[u8]| {
        let from = ActorId::new(Default::default(), Key(1));
        let header = Header::new(kind, ActorId::new(of.type_id, Key(key)), from, payload.len(), Hlc(0));
        bench.link.push(&header, payload).map_err(|refused| format!("{refused:?}"))
    };
    let update = |bench: &mut Bench, count: u32| {
        for number in 0..count as usize {
            push(bench, Kind::Tell, owned[number % owned.len()], &tells[number / owned.len() % tells.len()])?;
        }
        push(bench, Kind::Ask, owned[0], &ask)
    };
    // The carts get their lines one at a time, so that no thread waits for the lock of the chunks.
    for (key, sku) in owned.iter().flat_map(|key| carts::SKUS.map(|sku| (*key, sku))) {
        bench.time(&[], 1, |bench| push(bench, Kind::Ask, key, &carts::add(of, sku, 0)?))?;
    }
    let alone = bench.time(&[FIRST], 1, |bench| update(bench, 0))?.more_than(&Span::default(), 1);
    let among_many = bench.each(&[FIRST], (3 * CARTS, 9 * CARTS), 1, update)?;
    match bench.link.read().iter().map(|reading| reading.faults).sum::<u64>() {
        0 => Ok(Paths { costs: vec![("ask from the host", alone), (AMONG_MANY, among_many)], source: kernel.source }),
        faults => Err(format!("{faults} messages have faulted")),
    }
}
