//! A minimal model of a node's part in checkpoints. It is all in memory, and works with any kind of device.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key, TypeId, shard_of};
use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_actor::outbox::Owners;
use ringhold_actor::plain::Plain;
use ringhold_actor::registry::Registry;
pub use ringhold_actor::trial::Random;
use ringhold_kernels::bell::{Bell, NoBell};
use ringhold_kernels::checkpoint::{self, Cut, Record};
use ringhold_kernels::link::{Link, Refused};
use ringhold_kernels::ring_kernel::Plan;
use ringhold_kernels::segment::{Framing, Segment, Shape};
use ringhold_kernels::worker::{Bells, Worker, workers};

use super::actors::{barrel, crate_of_wine, gambler, listener, mayfly, spinner, tile, walker, wide};
use super::engine::{Kernel, TIMEOUT_CLOCK, launch_ns};

/// Returns a function that tells whether a wait which begins now is still within its time.
pub fn start_timeout() -> impl Fn() -> bool {
    let now = || Duration::try_from(rustix::time::clock_gettime(TIMEOUT_CLOCK)).expect("it is not negative");
    let end = now() + Duration::from_secs(120);
    move || now() < end
}

/// The engine that runs a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Engine {
    /// Workers that the test steps manually, in an order chosen by a seed.
    Cpu { workers: u32 },
    /// The ring kernel, with its numbers of workers, ring pairs, and threads per block. Its inboxes are tiny, or have
    /// the default size. It is endless, or returns at random moments.
    Kernel { workers: u32, ring_pairs: u32, threads: u32, full_inboxes: bool, returns: bool },
}

impl Engine {
    /// Returns a ring kernel with tiny inboxes.
    pub const fn kernel(workers: u32, ring_pairs: u32, threads: u32) -> Engine {
        Engine::Kernel { workers, ring_pairs, threads, full_inboxes: false, returns: false }
    }

    pub const fn with_full_inboxes(self) -> Engine {
        let Engine::Kernel { workers, ring_pairs, threads, returns, .. } = self else { panic!("a ring kernel") };
        Engine::Kernel { workers, ring_pairs, threads, full_inboxes: true, returns }
    }

    pub const fn returning(self) -> Engine {
        let Engine::Kernel { workers, ring_pairs, threads, full_inboxes, .. } = self else { panic!("a ring kernel") };
        Engine::Kernel { workers, ring_pairs, threads, full_inboxes, returns: true }
    }

    pub fn workers(self) -> u32 {
        match self {
            Engine::Cpu { workers } | Engine::Kernel { workers, .. } => workers,
        }
    }
}

/// Chooses the engine of a world's next device.
pub type Choose = fn(&mut Random) -> Engine;

/// A checkpoint that counts as durable in this world.
#[derive(Default, Clone)]
pub struct Committed {
    pub epoch: u64,
    /// Records of actors, and all other records with their phases.
    pub actors: HashMap<ActorId, Vec<u8>>,
    pub others: Vec<(u8, Vec<u8>)>,
    /// How many of the others are timers from earlier cuts.
    pub timers_kept: usize,
}

enum Running {
    Nothing,
    Workers(Vec<Worker>),
    Kernel(Box<Kernel>),
}

pub struct Device {
    pub engine: Engine,
    pub link: Link,
    pub segment: Arc<Segment>,
    /// The memory of a ring kernel.
    memory_bytes: u64,
    running: Running,
}

pub fn registry() -> Arc<Registry> {
    let mut registry = Registry::new();
    registry.register::<walker::Actor>().unwrap();
    registry.register::<listener::Actor>().unwrap();
    registry.register::<mayfly::Actor>().unwrap();
    registry.register::<wide::Actor>().unwrap();
    registry.register::<spinner::Actor>().unwrap();
    registry.register::<barrel::Actor>().unwrap();
    registry.register::<crate_of_wine::Actor>().unwrap();
    registry.register::<gambler::Actor>().unwrap();
    registry.register::<tile::Actor>().unwrap();
    Arc::new(registry)
}

pub fn bells(count: usize) -> Bells {
    let bell: Arc<dyn Bell> = Arc::new(NoBell);
    Bells { workers: Arc::new(vec![bell.clone(); count]), node: bell }
}

impl Device {
    /// Creates a device whose rings, queues and staging are so small that they are always full, unless the engine
    /// specifies otherwise.
    pub fn new(registry: &Arc<Registry>, engine: Engine) -> Device {
        Device::with_owners(registry, engine, &Owners::all_here(engine.workers() as usize))
    }

    pub fn with_owners(registry: &Arc<Registry>, engine: Engine, owners: &Owners) -> Device {
        let count = engine.workers();
        let shape = Shape {
            workers: count,
            types: registry.types().len() as u32,
            ingress_slots: 16,
            egress_slots: 16,
            inbox_slots: match engine {
                Engine::Cpu { .. } => 8,
                Engine::Kernel { full_inboxes: false, .. } => 16,
                Engine::Kernel { full_inboxes: true, .. } => Shape::default().inbox_slots,
            },
            staging_bytes: 4096,
            batch: 5,
            ..Shape::default()
        };
        let shape = match engine {
            Engine::Cpu { .. } => shape,
            Engine::Kernel { ring_pairs, .. } => {
                let (slot_bytes, hands_over) = if registry.grows() { (4_096, 1) } else { (shape.slot_bytes, 0) };
                Shape { ring_pairs, slot_bytes, hands_over, framing: Framing::Flits as u32, ..shape }
            }
        };
        let segment = Segment::create(shape, registry.layout_hash(), owners).unwrap();
        let link = Link::new(segment.clone(), bells(count as usize).workers);
        // A thread's heap then has 256 KiB.
        let memory_bytes = if registry.grows() { 64 << 20 } else { 32 << 20 };
        Device { engine, link, segment, memory_bytes, running: Running::Nothing }
    }

    /// Starts a host for the term that has begun.
    pub fn start(&mut self, registry: &Arc<Registry>) {
        let bells = bells(self.engine.workers() as usize);
        self.running = match self.engine {
            Engine::Cpu { .. } => Running::Workers(workers(&self.segment, registry, &bells)),
            Engine::Kernel { threads, returns, .. } => {
                if returns {
                    self.segment.kernel().launch_ns.store(launch_ns().end, Relaxed);
                }
                let plan = Plan::divide(self.memory_bytes, threads, registry, self.segment.shape());
                let plan = Plan { staging_bytes: 2048, returns, ..plan };
                Running::Kernel(Box::new(Kernel::start(registry, &plan, &self.segment, bells.node)))
            }
        };
    }

    /// Kills the host. All its state is lost.
    pub fn die(&mut self) {
        if let Running::Kernel(host) = std::mem::replace(&mut self.running, Running::Nothing) {
            self.link.stop_at_once();
            host.join();
        }
        while self.link.drain(1000, |_, _| {}) > 0 {}
    }

    /// Stops a kernel gracefully. Returns the headers of the messages that left it in the meantime.
    pub fn stop(&mut self) -> Vec<Header> {
        let Running::Kernel(mut host) = std::mem::replace(&mut self.running, Running::Nothing) else {
            panic!("no kernel runs the device")
        };
        self.link.stop();
        let (mut left, is_in_time) = (Vec::new(), start_timeout());
        while !host.is_over() {
            host.advance();
            self.link.drain(1000, |header, _| left.push(*header));
            assert!(is_in_time(), "it does not stop: {:#?}", self.link.read());
        }
        host.join();
        while self.link.drain(1000, |header, _| left.push(*header)) > 0 {}
        left
    }

    /// Returns whether a kernel has exited.
    pub fn is_over(&self) -> bool {
        matches!(&self.running, Running::Kernel(host) if host.is_over())
    }

    /// Steps this worker of a CPU device.
    pub fn step_worker(&mut self, worker: usize, now_us: u64) {
        let Running::Workers(workers) = &mut self.running else { panic!("no workers run the device") };
        workers[worker].step(now_us);
    }

    /// Steps one worker, or lets a kernel run for a moment.
    pub fn step(&mut self, random: &mut Random, now_us: u64) {
        match &mut self.running {
            Running::Workers(workers) => {
                let worker = random.below(workers.len() as u64) as usize;
                workers[worker].step(now_us);
            }
            Running::Kernel(host) => {
                assert!(
                    !host.is_over(),
                    "the kernel has ended by itself: {}",
                    self.segment.kernel().failed.load(std::sync::atomic::Ordering::Acquire)
                );
                if matches!(self.engine, Engine::Kernel { returns: true, .. }) {
                    let std::ops::Range { start, end } = launch_ns();
                    self.segment.kernel().launch_ns.store(start + random.below(end - start), Relaxed);
                }
                host.advance();
            }
            Running::Nothing => panic!("nothing runs the device"),
        }
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        // A failing test leaves the kernel running until the process exits.
        if !std::thread::panicking() {
            self.die();
        }
    }
}

pub struct World {
    registry: Arc<Registry>,
    pub random: Random,
    choose: Choose,
    /// Whether time follows the wall clock, which a kernel may read. Otherwise only steps advance it.
    real_time: bool,
    now_us: u64,
    pub device: Device,
    /// Every message ever pushed.
    log: Vec<(Header, Vec<u8>)>,
    /// For each ring pair, the log numbers of the messages that the current device was given, in order.
    given: Vec<Vec<u64>>,
    /// The log numbers, from any ring pair, that the committed checkpoint lacks, and how many of them the current
    /// device was given.
    pub missing: Vec<u64>,
    next: u64,
    pub committed: Committed,
    cutting: Option<(u64, Vec<Vec<u8>>, Vec<bool>)>,
    /// For each ring pair, the records to restore that the current device has not been sent yet.
    down: Vec<Vec<u8>>,
    ring_base: Vec<u64>,
    /// The epoch in progress, if it is to be a full checkpoint.
    whole: u64,
    /// The longest pause that a device has reported.
    pub pause_ns: u64,
    /// How many orders were lost with a ring kernel and given again.
    pub orders_again: u64,
}

impl World {
    pub fn new(seed: u64, real_time: bool, choose: Choose) -> World {
        World::with_memory(32 << 20, seed, real_time, choose)
    }

    pub fn with_memory(memory_bytes: u64, seed: u64, real_time: bool, choose: Choose) -> World {
        let (registry, mut random) = (registry(), Random(seed));
        let mut device = Device::new(&registry, choose(&mut random));
        device.memory_bytes = memory_bytes;
        let mut world = World {
            registry,
            random,
            choose,
            real_time,
            now_us: 1_000_000,
            device,
            log: Vec::new(),
            given: Vec::new(),
            missing: Vec::new(),
            next: 0,
            committed: Committed::default(),
            cutting: None,
            down: Vec::new(),
            ring_base: Vec::new(),
            whole: 0,
            pause_ns: 0,
            orders_again: 0,
        };
        world.begin();
        world
    }

    /// Starts the device from the committed checkpoint, on the current number of workers.
    fn begin(&mut self) {
        let link = &mut self.device.link;
        let ring_pairs = link.ring_pairs();
        link.begin_restored_term(self.committed.epoch);
        self.down = vec![Vec::new(); ring_pairs];
        let phased = |phase| self.committed.others.iter().filter(move |(p, _)| *p == phase).map(|(_, bytes)| bytes);
        // Sorted, so that the order is deterministic.
        let mut actors: Vec<_> = self.committed.actors.iter().collect();
        actors.sort_by_key(|(id, _)| (id.type_id.0, id.key.0));
        for bytes in actors.into_iter().map(|(_, bytes)| bytes).chain(phased(0)).chain(phased(1)) {
            let record = checkpoint::records(bytes).next().unwrap().unwrap();
            let ring_pair = link.router().ring_pair_of_record(&record).unwrap();
            self.down[ring_pair].extend_from_slice(bytes);
        }
        for (ring_pair, down) in self.down.iter_mut().enumerate() {
            let cut = Cut { epoch: self.committed.epoch, ring_pair: ring_pair as u32, ingress: 0, egress: 0, hlc: 0 };
            checkpoint::push_cut(down, &cut);
        }
        self.ring_base = (0..ring_pairs).map(|ring_pair| link.pushed(ring_pair)).collect();
        self.given = vec![Vec::new(); ring_pairs];
        self.device.start(&self.registry);
        // Messages that the checkpoint does not cover are pushed again, in order.
        self.cutting = None;
        self.next = 0;
    }

    pub fn crash(&mut self) {
        self.device.die();
        if self.random.below(2) == 0 {
            self.device = Device::new(&self.registry, (self.choose)(&mut self.random));
        }
        self.begin();
    }

    /// Crashes as if the device had accepted all messages just before its last cut.
    pub fn crash_with_all_queued(&mut self) {
        for number in std::mem::take(&mut self.missing) {
            let ((header, payload), mut record) = (&self.log[number as usize], Vec::new());
            checkpoint::push_message(&mut record, checkpoint::Kind::Queued, 0, header, payload);
            self.committed.others.push((0, record));
        }
        self.crash();
    }

    /// Pushes as many of the remaining messages as fit.
    pub fn push(&mut self) {
        while let Some(number) = self.missing.get(self.next as usize).copied() {
            let (header, payload) = &self.log[number as usize];
            match self.device.link.push(header, payload) {
                Ok(()) => {
                    let ring_pair = self.device.link.ring_pair_of(header.to().key).unwrap();
                    self.given[ring_pair].push(number);
                    self.next += 1;
                }
                Err(Refused::Full) => return,
                Err(refused) => panic!("{refused:?}"),
            }
        }
    }

    pub fn tell(&mut self, message: walker::Message, key: u64) {
        self.send(Kind::Tell, walker::id(key), None, message.to_bytes());
    }

    pub fn send(&mut self, kind: Kind, to: ActorId, reason: Option<Reason>, payload: Vec<u8>) {
        let from = ActorId::new(Default::default(), Key(1));
        let header = Header::new(kind, to, from, payload.len(), Hlc(self.log.len() as u64));
        self.missing.push(self.log.len() as u64);
        self.log.push((reason.map_or(header, |reason| header.with_reason(reason)), payload));
    }

    /// Sends a broadcast to the shards of the keys below `keys`. All 4,096 would take too long through these rings.
    pub fn broadcast(&mut self, of: TypeId, keys: u64, payload: &[u8]) {
        let first = self.log.len();
        for shard in (0..keys).map(|key| shard_of(Key(key))).collect::<BTreeSet<_>>() {
            self.send(Kind::Every, ActorId::new(of, Key::of_broadcast(shard)), None, payload.to_vec());
        }
        self.log[first..].iter_mut().for_each(|(header, _)| header.hlc = first as u64);
    }

    pub fn step(&mut self) {
        for ring_pair in 0..self.down.len() {
            let most = self.down[ring_pair].len().min(1 + self.random.below(20_000) as usize);
            let sent = self.device.link.send_down(ring_pair, &self.down[ring_pair][..most]);
            self.down[ring_pair].drain(..sent);
        }
        self.push();
        self.now_us += 1 + self.random.below(3);
        if self.real_time {
            let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros() as u64;
            self.now_us = self.now_us.max(since);
        }
        self.device.step(&mut self.random, self.now_us);
        let mut lost = Vec::new();
        self.device.link.drain(1000, |header, _| {
            if header.reason() == Some(Reason::ConnectionLost) {
                lost.push(header.hlc as usize);
            }
        });
        for number in lost {
            let (header, payload) = self.log[number].clone();
            self.send(Kind::Inspect, header.to(), header.reason(), payload);
            self.orders_again += 1;
        }
        self.collect();
    }

    /// Returns whether everything is done: no message is in flight, and no timer is set.
    pub fn is_done(&mut self) -> bool {
        self.is_idle_with(0)
    }

    /// Returns whether no message is in flight, and this many timers are set.
    pub fn is_idle_with(&mut self, timers: u64) -> bool {
        let given = self.next as usize == self.missing.len() && self.down.iter().all(Vec::is_empty);
        given
            && self.device.link.is_running()
            && self.device.link.is_quiet()
            && self.device.link.read().iter().map(|reading| reading.timers).sum::<u64>() == timers
    }

    fn collect(&mut self) {
        let Some((epoch, parts, whole)) = &mut self.cutting else { return };
        for (ring_pair, part) in parts.iter_mut().enumerate() {
            whole[ring_pair] =
                self.device.link.collect_cut(ring_pair, *epoch, part, 1 + self.random.below(9_000) as usize);
        }
        if whole.iter().all(|whole| *whole) {
            let (epoch, parts, _) = self.cutting.take().unwrap();
            self.pause_ns = self.pause_ns.max(self.device.link.pause_ns());
            self.commit(epoch, &parts);
        }
    }

    fn commit(&mut self, epoch: u64, parts: &[Vec<u8>]) {
        if self.whole == epoch {
            self.committed.actors.clear();
        }
        self.committed.epoch = epoch;
        let replaced_us = self.device.link.timers_replaced_us();
        self.committed.others.retain(|(_, bytes)| {
            matches!(checkpoint::records(bytes).next(), Some(Ok(Record::Timer { due_us, .. })) if due_us > replaced_us)
        });
        self.committed.timers_kept = self.committed.others.len();
        let mut covered = Vec::new();
        for (ring_pair, part) in parts.iter().enumerate() {
            let mut at = 0;
            for record in checkpoint::records(part) {
                let record = record.unwrap();
                let bytes = encoded_len(&part[at..]);
                let (bytes, kept) = (part[at..at + bytes].to_vec(), at + bytes);
                at = kept;
                match record {
                    Record::Actor { id, .. } => drop(self.committed.actors.insert(id, bytes)),
                    Record::Removed { id } => drop(self.committed.actors.remove(&id)),
                    Record::Queued { phase, .. } => self.committed.others.push((phase, bytes)),
                    Record::Timer { .. } | Record::Out { .. } => self.committed.others.push((0, bytes)),
                    Record::Cut(cut) => {
                        assert_eq!((cut.epoch, cut.ring_pair as usize), (epoch, ring_pair));
                        let taken = (cut.ingress - self.ring_base[ring_pair]) as usize;
                        covered.extend_from_slice(&self.given[ring_pair][..taken]);
                    }
                    Record::Node { .. } => panic!("a device has no record of the node's"),
                }
            }
        }
        let before = self.next as usize;
        covered.sort_unstable();
        let gone = |number: &u64| covered.binary_search(number).is_ok();
        self.next = (before - self.missing[..before].iter().filter(|n| gone(n)).count()) as u64;
        self.missing.retain(|number| !gone(number));
        // Remove the messages that the device has since consumed from the front of `given`.
        for (ring_pair, given) in self.given.iter_mut().enumerate() {
            let taken = given.iter().filter(|n| gone(n)).count();
            given.drain(..taken);
            self.ring_base[ring_pair] += taken as u64;
        }
    }

    pub fn ask_cut(&mut self) {
        if self.cutting.is_none() && self.device.link.is_running() {
            let whole = self.committed.epoch == 0 || self.random.below(10) == 0;
            self.ask_cut_as(whole);
        }
    }

    /// Like `ask_cut`. Every ninth cut contains all timers, as for a cluster that is being upgraded.
    pub fn ask_cut_as(&mut self, whole: bool) {
        if self.cutting.is_none() && self.device.link.is_running() {
            let ring_pairs = self.device.link.ring_pairs();
            let epoch = self.committed.epoch + 1;
            self.whole = if whole { epoch } else { 0 };
            match whole || epoch.is_multiple_of(9) {
                true => self.device.link.ask_cut(epoch, whole),
                false => self.device.link.ask_changes(epoch),
            }
            self.cutting = Some((epoch, vec![Vec::new(); ring_pairs], vec![false; ring_pairs]));
        }
    }
}

pub fn encoded_len(bytes: &[u8]) -> usize {
    8 + (u32::from_le_bytes(bytes[4..8].try_into().unwrap()) as usize).next_multiple_of(8)
}
