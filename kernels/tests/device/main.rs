//! Tests the guarantees of devices: ordering, no loss, no silent failures, and no deadlock with full queues. The tests
//! run on the CPU device, stepped manually, and on the ring kernel as the emulated device, with blocks of one thread,
//! one warp and two warps.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::time::{Duration, Instant};

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key};
use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_actor::outbox::Owners;
use ringhold_actor::plain::Plain;
use ringhold_actor::registry::Registry;
use ringhold_actor::rt::Actor as _;
use ringhold_actor::trial::sanitizer;
use ringhold_kernels::bell::{Bell, NoBell};
use ringhold_kernels::emulated::{self, Program};
use ringhold_kernels::link::{Link, Refused};
use ringhold_kernels::ring_kernel::{self, Plan};
use ringhold_kernels::segment::{Framing, Segment, Shape};
use ringhold_kernels::telemetry::Pulse;
use ringhold_kernels::worker::{Bells, Worker, workers};

extern crate ringhold_actor as ringhold;

#[path = "../actors/mod.rs"]
mod actors;
mod askers;
mod cancelled;
mod defaults;
mod events;
mod forms;
mod full;
mod hosts;
mod keys;
mod large;
mod lone;
mod measured;
mod relaunch;
mod states;
mod stop;
mod sweeps;
mod tenants;
mod time;
mod wide;

use actors::{circle, listener, talker};

/// An actor that misbehaves in every possible way, and also handles some ordinary messages.
#[ringhold::actor]
pub mod odd {
    use super::listener;

    pub struct State {
        pub value: i64,
        pub ticks: u32,
    }

    pub enum Message {
        Set { value: i64 },
        Divide { by: i64 },
        Silent,
        ReplyTwice,
        Stop,
        Read,
        SendToWrongType,
        TickIn { us: u64 },
        TickAt { us: u64, key: u64 },
        Tick,
        SetIn { us: u64, value: i64 },
        Work { rounds: u32 },
    }

    pub enum Reply {
        Value { value: i64, ticks: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Set { value } => state.value = value,
            Message::Divide { by } => {
                state.value += 1;
                ctx.send(listener::id(0), listener::Message::Read);
                ctx.send_after(1, id(1), Message::Tick);
                ctx.reply(Reply::Value { value: 0, ticks: 0 });
                state.value /= by;
                return;
            }
            Message::Silent => return,
            Message::ReplyTwice => ctx.reply(Reply::Value { value: 1, ticks: 1 }),
            Message::Stop => ctx.stop(),
            Message::Read => {}
            Message::SendToWrongType => ctx.send(listener::id(0), Message::Read),
            Message::TickIn { us } => ctx.send_after(us, ctx.id(), Message::Tick),
            Message::TickAt { us, key } => ctx.send_after(us, id(key), Message::Tick),
            Message::Tick => state.ticks += 1,
            Message::SetIn { us, value } => ctx.send_after(us, ctx.id(), Message::Set { value }),
            Message::Work { rounds } => {
                let mut x = state.ticks | 1;
                for _round in 0..rounds {
                    x ^= x << 13;
                    x ^= x >> 17;
                    x ^= x << 5;
                }
                state.ticks = x;
            }
        }
        ctx.reply(Reply::Value { value: state.value, ticks: state.ticks });
    }
}

/// A row of cells that a block mixes. It asks for more threads than some blocks have, and its loop's length is not a
/// multiple of them.
#[ringhold::actor(threads_per_actor = 64)]
pub mod mixer {
    const CELLS: u32 = 200;

    pub struct State {
        pub cells: [u32; CELLS],
        pub next: [u32; CELLS],
    }

    pub enum Message {
        Fill {
            seed: u32,
        },
        Mix {
            rounds: u32,
        },
        /// Faults in the iterations from `at` on, after some of the cells have been written.
        Spoil {
            at: u32,
        },
        Read,
    }

    pub enum Reply {
        Cells { sum: u64, least: u32, most: u32, odd: u32, mask: u32, any: bool },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Fill { seed } => {
                for i in ctx.threads(0..CELLS) {
                    state.cells[i] = (seed ^ i).wrapping_mul(0x9e37_79b9).wrapping_add(ctx.id().key() as u32);
                }
            }
            Message::Mix { rounds } => {
                for round in 0..rounds {
                    for i in ctx.threads(0..CELLS) {
                        state.next[i] =
                            state.cells[(i + round + 1) % CELLS].rotate_left(5).wrapping_add(state.cells[i]);
                    }
                    for i in ctx.threads(0..CELLS) {
                        state.cells[i] = state.next[i];
                    }
                }
            }
            Message::Spoil { at } => {
                let few = [0u32; 2];
                for i in ctx.threads(0..CELLS) {
                    state.cells[i] = 7;
                    state.next[i] = 100 / i.abs_diff(at);
                    if i > at {
                        state.next[i] = few[i + 2];
                    }
                }
            }
            Message::Read => {}
        }
        let mut sum = 0u64;
        let mut least = u32::MAX;
        let mut most = 0;
        let mut odd = 0;
        let mut mask = 0;
        let mut any = false;
        for i in ctx.threads(0..CELLS) {
            sum += state.cells[i] as u64 * i as u64;
            least = least.min(state.cells[i]);
            most = most.max(state.cells[i]);
            odd += state.cells[i] & 1;
            mask ^= state.cells[i].wrapping_add(i);
            any |= state.cells[i] == 7;
        }
        ctx.reply(Reply::Cells { sum, least, most, odd, mask, any });
    }
}

/// The widest possible actor. It has more bricks than a block can have threads, and their number is not a multiple of
/// the threads.
#[ringhold::actor(threads_per_actor = 1024)]
pub mod wall {
    const BRICKS: u32 = 2500;

    pub struct State {
        pub bricks: [u32; BRICKS],
    }

    pub enum Message {
        Paint {
            seed: u32,
        },
        /// Faults in all iterations from `at` on.
        Crack {
            at: u32,
        },
        Read,
    }

    pub enum Reply {
        Wall { sum: u64, least: u32, most: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Paint { seed } => {
                for i in ctx.threads(0..BRICKS) {
                    state.bricks[i] = (state.bricks[i].wrapping_add(seed) ^ i).wrapping_mul(0x9e37_79b9);
                }
            }
            Message::Crack { at } => {
                let few = [0u32; 2];
                for i in ctx.threads(0..BRICKS) {
                    state.bricks[i] = if i < at {
                        1
                    } else if i == at {
                        1 / (i - at)
                    } else {
                        few[i]
                    };
                }
            }
            Message::Read => {}
        }
        let mut sum = 0u64;
        let mut least = u32::MAX;
        let mut most = 0;
        for i in ctx.threads(0..BRICKS) {
            sum += state.bricks[i] as u64 * i as u64;
            least = least.min(state.bricks[i]);
            most = most.max(state.bricks[i]);
        }
        ctx.reply(Reply::Wall { sum, least, most });
    }
}

/// The engine that runs the device under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Engine {
    /// Workers that the test steps manually, in an order chosen by a seed.
    Cpu,
    /// The ring kernel with this many threads per block.
    Emulated(u32),
    /// The same for the kernel that returns.
    Returning(u32),
}

const ENGINES: [Engine; 4] = [Engine::Cpu, Engine::Emulated(1), Engine::Emulated(32), Engine::Emulated(64)];

const MEMORY_BYTES: u64 = 64 << 20;

enum Running {
    Workers(Vec<Worker>),
    Kernel { program: Arc<Program>, host: Option<emulated::Host> },
}

/// A device and the node's end of it.
struct Bench {
    link: Link,
    running: Running,
    registry: Arc<Registry>,
    segment: Arc<Segment>,
    bells: Bells,
    now_us: u64,
    random: u64,
    answers: Vec<(Header, Vec<u8>)>,
}

impl Bench {
    fn new(engine: Engine, shape: Shape) -> Bench {
        let mut registry = Registry::new();
        registry.register::<talker::Actor>().unwrap();
        registry.register::<listener::Actor>().unwrap();
        registry.register::<circle::Actor>().unwrap();
        registry.register::<odd::Actor>().unwrap();
        registry.register::<mixer::Actor>().unwrap();
        registry.register::<wall::Actor>().unwrap();
        assert_eq!(ring_kernel::threads(&registry, 128), 1024, "as many as the widest of them asks for");
        let owners = Owners::all_here(shape.workers as usize);
        Bench::of(engine, shape, registry, &owners)
    }

    /// Starts a device with these actor types and shards.
    fn of(engine: Engine, shape: Shape, registry: Registry, owners: &Owners) -> Bench {
        let registry = Arc::new(registry);
        let count = shape.workers as usize;
        let mut shape = Shape { types: registry.types().len() as u32, slot_bytes: 256, ..shape };
        if engine != Engine::Cpu {
            shape = Shape { framing: Framing::Flits as u32, ring_pairs: shape.workers.div_ceil(2), ..shape };
        }
        let segment = Segment::create(shape, registry.layout_hash(), owners).unwrap();
        let bell: Arc<dyn Bell> = Arc::new(NoBell);
        let bells = Bells { workers: Arc::new(vec![bell.clone(); count]), node: bell };
        let mut link = Link::new(segment.clone(), bells.workers.clone());
        link.begin_term();
        let running = match engine {
            Engine::Cpu => Running::Workers(workers(&segment, &registry, &bells)),
            Engine::Emulated(threads) | Engine::Returning(threads) => {
                let returns = matches!(engine, Engine::Returning(_));
                let plan = Plan { returns, ..Plan::divide(MEMORY_BYTES, threads, &registry, &shape) };
                let source = ring_kernel::source(&registry, &shape, &plan).unwrap();
                let folder = Path::new(env!("CARGO_TARGET_TMPDIR"));
                let program = Program::compile(&source, &sanitizer(), folder).unwrap_or_else(|e| panic!("{e}"));
                let program = Arc::new(program);
                let host = Some(program.start(&segment, bells.node.clone()).unwrap());
                Running::Kernel { program, host }
            }
        };
        Bench { link, running, registry, segment, bells, now_us: 1_000_000, random: 42, answers: vec![] }
    }

    fn running_kernel(&self) -> bool {
        matches!(self.running, Running::Kernel { .. })
    }

    /// Kills all workers abruptly, and starts new ones.
    fn crash(&mut self) {
        let Running::Workers(now) = &mut self.running else { panic!("a kernel ends in order, or with its process") };
        now.clear();
        while self.collect() > 0 {}
        self.link.begin_term();
        let Running::Workers(now) = &mut self.running else { unreachable!("it was just seen") };
        *now = workers(&self.segment, &self.registry, &self.bells);
    }

    /// Stops the device gracefully, and starts another.
    fn relaunch(&mut self) {
        self.link.stop();
        match &mut self.running {
            Running::Workers(workers) => {
                workers.iter_mut().for_each(|worker| while !worker.may_end(true) {});
            }
            Running::Kernel { host, .. } => {
                let host = host.take().unwrap();
                while !host.is_over() {
                    self.collect();
                    std::thread::sleep(Duration::from_micros(50));
                }
                host.join().unwrap();
            }
        }
        while self.collect() > 0 {}
        self.link.begin_term();
        match &mut self.running {
            Running::Workers(now) => *now = workers(&self.segment, &self.registry, &self.bells),
            Running::Kernel { program, host } => {
                *host = Some(program.start(&self.segment, self.bells.node.clone()).unwrap());
            }
        }
    }

    fn push<M: ringhold::rt::MessageOf>(&mut self, kind: Kind, to: ActorId, ticket: u64, message: M) {
        let from = ActorId::new(Default::default(), Key(ticket));
        self.push_as(Header::new(kind, to, from, M::SIZE, Hlc(0)), message);
    }

    fn push_as<M: ringhold::rt::MessageOf>(&mut self, header: Header, message: M) {
        self.push_bytes(header, &message.to_bytes());
    }

    fn push_bytes(&mut self, header: Header, payload: &[u8]) {
        while let Err(refused) = self.link.push(&header, payload) {
            assert_eq!(refused, Refused::Full);
            self.step_one();
            self.collect();
        }
    }

    fn collect(&mut self) -> usize {
        let answers = &mut self.answers;
        self.link.drain(7, |header, payload| answers.push((*header, payload.to_vec())))
    }

    /// Steps a worker that the seed picks, or gives the kernel a moment. Returns whether the device appears idle.
    fn step_one(&mut self) -> bool {
        let Running::Workers(workers) = &mut self.running else {
            std::thread::sleep(Duration::from_micros(50));
            return false;
        };
        self.random = self.random.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        let worker = (self.random >> 33) as usize % workers.len();
        self.now_us += 1;
        workers[worker].step(self.now_us).idle
    }

    fn run_until_quiet(&mut self) {
        let (kernel, began) = (matches!(self.running, Running::Kernel { .. }), Instant::now());
        for _ in 0..2_000_000 {
            self.step_one();
            if kernel || self.random >> 62 == 0 {
                self.collect();
            }
            if (kernel || self.random >> 58 == 0) && self.link.is_quiet() {
                return;
            }
            if began.elapsed() > Duration::from_secs(300) {
                break;
            }
        }
        panic!("the device does not come to rest: {:#?}", self.link.read());
    }

    /// Returns the newest answer that was collected.
    fn last_answer(&mut self) -> (Header, Vec<u8>) {
        self.answers.last().unwrap_or_else(|| panic!("an ask has an answer: {:#?}", self.link.read())).clone()
    }

    fn clock(&self) -> Option<ringhold_kernels::clock_host::ClockReading> {
        self.segment.clock().read()
    }

    fn worker(&mut self) -> &mut Worker {
        let Running::Workers(workers) = &mut self.running else { panic!("a test of the CPU device") };
        &mut workers[0]
    }

    fn ask<M: ringhold::rt::MessageOf>(
        &mut self,
        to: ActorId,
        message: M,
    ) -> Result<<M::Actor as ringhold::rt::Actor>::Reply, Reason> {
        self.answers.clear();
        self.push(Kind::Ask, to, 77, message);
        self.run_until_quiet();
        let (header, payload) = self.last_answer();
        self.answers.pop();
        assert!(self.answers.iter().all(|(h, _)| h.kind() == Some(Kind::DeadLetter)), "and only one");
        assert_eq!(header.to().key, Key(77));
        match header.kind() {
            Some(Kind::Reply) => Ok(Plain::from_bytes(&payload).unwrap()),
            _ => Err(header.reason().unwrap()),
        }
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        if let Running::Kernel { host, .. } = &mut self.running
            && let Some(host) = host.take()
        {
            self.link.stop();
            // A failing test leaves the kernel running until the process exits.
            if !std::thread::panicking() {
                host.join().unwrap();
            }
        }
    }
}

fn small(workers: u32) -> Shape {
    Shape { workers, ingress_slots: 16, egress_slots: 16, inbox_slots: 16, batch: 5, ..Shape::default() }
}

/// Runs the device until a condition holds.
fn wait_until(bench: &mut Bench, what: &str, mut holds: impl FnMut(&mut Bench) -> bool) {
    let began = Instant::now();
    while !holds(bench) {
        assert!(began.elapsed() < Duration::from_secs(240), "{what}: {:#?} {:?}", bench.link.read(), bench.clock());
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[test]
#[ignore = "slow"]
fn every_pair_keeps_its_order_across_spill_and_nothing_is_lost() {
    for (engine, workers) in ENGINES.into_iter().flat_map(|engine| [1, 2, 4].map(|workers| (engine, workers))) {
        let mut bench = Bench::new(engine, small(workers));
        let talks = if engine == Engine::Cpu { 5 } else { 1u64 };
        let (talkers, listeners, rounds) = (20u64, 9u32, 40u32);
        for _ in 0..talks {
            for talker in 0..talkers {
                bench.push(Kind::Tell, talker::id(talker), 0, talker::Message::Talk { rounds, listeners });
            }
        }
        bench.run_until_quiet();
        for listener in 0..listeners as u64 {
            let reply = bench.ask(listener::id(listener), listener::Message::Read).unwrap();
            let heard = talkers * talks * rounds as u64;
            assert_eq!(reply, listener::Reply::Heard { heard, out_of_order: 0 }, "{engine:?}, {workers} workers");
        }
        let spilled: u64 = bench.link.read().iter().map(|r| r.spilled).sum();
        assert!(workers == 1 || spilled > 500, "the test must spill to mean anything: {spilled}");
    }
}

#[test]
#[ignore = "slow"]
fn circles_of_messages_at_full_inboxes_neither_deadlock_nor_lose() {
    for (engine, workers) in ENGINES.into_iter().flat_map(|engine| [1, 3].map(|workers| (engine, workers))) {
        let mut bench = Bench::new(engine, small(workers));
        let tokens = if engine == Engine::Cpu { 50 } else { 2u64 };
        for start in 0..tokens {
            bench.push(Kind::Tell, circle::id(start), 0, circle::Message::Token { left: 40, double: 7, members: 97 });
        }
        bench.run_until_quiet();
        // Each token doubles 7 times and its 128 copies live 33 hops more: 2^8 - 1 + 128 × 33 runs.
        let runs: u64 = bench.link.read().iter().map(|r| r.finished).sum();
        assert_eq!(runs, tokens * (255 + 128 * 33), "{engine:?}");
        let sent: u64 = bench.link.read().iter().map(|r| r.sent).sum();
        assert_eq!(sent + tokens, runs);
    }
}

#[test]
#[ignore = "slow"]
fn a_fault_undoes_everything_the_handler_did() {
    for engine in ENGINES {
        let mut bench = Bench::new(engine, small(2));
        let id = odd::id(5u64);
        bench.ask(id, odd::Message::Set { value: 40 }).unwrap();
        assert_eq!(bench.ask(id, odd::Message::Divide { by: 0 }), Err(Reason::FaultDivisionByZero));
        assert_eq!(bench.ask(id, odd::Message::Read).unwrap(), odd::Reply::Value { value: 40, ticks: 0 });
        let readings = bench.link.read();
        assert_eq!(readings.iter().map(|r| r.sent).sum::<u64>(), 0, "the send is undone");
        assert_eq!(readings.iter().map(|r| r.timers).sum::<u64>(), 0, "the timer is undone");
        assert_eq!(readings.iter().map(|r| r.faults).sum::<u64>(), 1);
        // The same message without the fault: both its reply and its sends take effect.
        assert_eq!(bench.ask(id, odd::Message::Divide { by: 2 }).unwrap(), odd::Reply::Value { value: 0, ticks: 0 });
        assert_eq!(bench.link.read().iter().map(|r| r.sent).sum::<u64>(), 2);
    }
}

#[test]
fn what_is_not_handled_is_answered_or_becomes_a_dead_letter() {
    for engine in ENGINES {
        let mut bench = Bench::new(engine, small(2));
        let id = odd::id(5u64);
        assert_eq!(bench.ask(id, odd::Message::Silent), Err(Reason::NoReply));
        assert_eq!(bench.ask(id, odd::Message::ReplyTwice).unwrap(), odd::Reply::Value { value: 1, ticks: 1 });
        bench.answers.clear();
        // A message of another type's size, an unknown type, a tell that faults, a send to an id of another type.
        bench.push(
            Kind::Tell,
            ActorId::new(odd::Actor::TYPE, Key(5)),
            0,
            talker::Message::Talk { rounds: 0, listeners: 0 },
        );
        bench.push(Kind::Tell, ActorId::new(ringhold::id::TypeId::of("nobody"), Key(5)), 0, odd::Message::Read);
        bench.push(Kind::Tell, id, 0, odd::Message::Divide { by: 0 });
        bench.push(Kind::Tell, id, 0, odd::Message::SendToWrongType);
        bench.run_until_quiet();
        while bench.collect() > 0 {}
        let mut reasons: HashMap<Option<Reason>, u32> = HashMap::new();
        let (reports, letters): (Vec<_>, Vec<_>) =
            bench.answers.iter().partition(|(header, _)| header.is_fault_report());
        for (header, _) in letters {
            assert_eq!(header.kind(), Some(Kind::DeadLetter));
            *reasons.entry(header.reason()).or_default() += 1;
        }
        let expected = [Reason::Malformed, Reason::UnknownType, Reason::FaultDivisionByZero, Reason::WrongType];
        assert_eq!(reasons, expected.map(|r| (Some(r), 1)).into());
        // The node learns more about the fault than the dead letter contains: the line where it happened.
        let line =
            include_str!("main.rs").lines().position(|line| line.trim() == "state.value /= by;").unwrap() as u32 + 1;
        let [(header, payload)] = &reports[..] else { panic!("{engine:?}: {reports:?}") };
        assert_eq!((header.from(), header.reason()), (id, Some(Reason::FaultDivisionByZero)), "{engine:?}");
        assert_eq!(payload[..], ringhold::cause::Site { line, check: 0 }.to_report(), "{engine:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_message_that_creates_nothing_is_for_an_actor_that_is_there() {
    for engine in ENGINES {
        let mut bench = Bench::new(engine, small(2));
        let value = |value| Ok(odd::Reply::Value { value, ticks: 0 });
        let asks = [
            (true, odd::Message::Read, Err(Reason::Overloaded)),
            (false, odd::Message::Set { value: 3 }, value(3)),
            (true, odd::Message::Read, value(3)),
            (true, odd::Message::Stop, value(3)),
            (true, odd::Message::Read, Err(Reason::Overloaded)),
        ];
        let keys = 100..130u64;
        for key in keys.clone() {
            for (ticket, (creates_nothing, message, _)) in asks.into_iter().enumerate() {
                let from = ActorId::new(Default::default(), Key(key * 10 + ticket as u64));
                let header = Header::new(Kind::Ask, odd::id(key), from, odd::Message::SIZE, Hlc(0));
                bench.push_as(if creates_nothing { header.creating_nothing() } else { header }, message);
            }
        }
        let (nobody, from) = (ActorId::default(), odd::id(1u64));
        let tell = Header::new(Kind::Tell, odd::id(5u64), nobody, odd::Message::SIZE, Hlc(0));
        bench.push_as(tell.creating_nothing(), odd::Message::Read);
        let wide = Header::new(Kind::Ask, mixer::id(5u64), from, mixer::Message::SIZE, Hlc(0));
        bench.push_as(wide.creating_nothing(), mixer::Message::Read);
        bench.run_until_quiet();
        while bench.collect() > 0 {}

        let mut letters = 0;
        let mut answered = HashMap::new();
        for (header, payload) in &bench.answers {
            match header.kind() {
                Some(Kind::DeadLetter) => {
                    assert_eq!((header.reason(), header.to()), (Some(Reason::Overloaded), odd::id(5u64)), "{engine:?}");
                    letters += 1;
                }
                Some(Kind::Reply) => {
                    answered.insert(header.to(), Ok(odd::Reply::from_bytes(payload).unwrap()));
                }
                kind => {
                    assert_eq!(kind, Some(Kind::Error), "{engine:?}");
                    answered.insert(header.to(), Err(header.reason().unwrap()));
                }
            }
        }
        assert_eq!(letters, 1, "{engine:?}");
        assert_eq!(answered.remove(&from), Some(Err(Reason::Overloaded)), "{engine:?}: of a wide actor");
        for key in keys {
            for (ticket, (_, message, answer)) in asks.into_iter().enumerate() {
                let asker = ActorId::new(Default::default(), Key(key * 10 + ticket as u64));
                assert_eq!(answered.remove(&asker), Some(answer), "{engine:?}: {key}, {ticket}: {message:?}");
            }
        }
        assert!(answered.is_empty(), "{engine:?}: {answered:?}");
        let readings = bench.link.read();
        assert_eq!(readings.iter().map(|r| r.actors).sum::<u64>(), 0, "{engine:?}");
        assert_eq!(readings.iter().map(|r| r.created).sum::<u64>(), 30, "{engine:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_stopped_actor_is_freed_and_made_again() {
    for engine in ENGINES {
        let mut bench = Bench::new(engine, small(1));
        let id = odd::id(9u64);
        bench.ask(id, odd::Message::Set { value: 3 }).unwrap();
        assert_eq!(bench.link.read()[0].actors, 1);
        assert_eq!(bench.ask(id, odd::Message::Stop).unwrap(), odd::Reply::Value { value: 3, ticks: 0 });
        assert_eq!(bench.link.read()[0].actors, 0);
        assert_eq!(bench.ask(id, odd::Message::Read).unwrap(), odd::Reply::Value { value: 0, ticks: 0 });
    }
}
