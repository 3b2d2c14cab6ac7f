//! A ring kernel under test, emulated or on a GPU, and the node's end of it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Acquire;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ringhold::rt::{Actor, MessageOf};
use ringhold_kernels::bell::Bell;
use ringhold_kernels::emulated;
use ringhold_kernels::gpu::budget;
use ringhold_kernels::gpu::compile::{Compiler, options};
use ringhold_kernels::gpu::driver::{Driver, Gpu};
use ringhold_kernels::gpu::launch::{self, Look};
use ringhold_kernels::gpu::needs::{self, MEMORY_BYTES_MIN, Needs};
use ringhold_kernels::gpu::program::Program;
use ringhold_kernels::hlc::Hlc;
use ringhold_kernels::id::{ActorId, Key};
use ringhold_kernels::link::{Link, Reading, Refused};
use ringhold_kernels::message::{Header, Inspected, Kind, Reason};
use ringhold_kernels::outbox::{AWAY, Owner, Owners, SHARDS};
use ringhold_kernels::plain::Plain;
use ringhold_kernels::registry::Registry;
use ringhold_kernels::ring_kernel::{self, Plan, THREADS_MIN};
use ringhold_kernels::segment::{Framing, Segment, Shape};
use ringhold_storage::kernels::{Kernels, Recipe};

use super::{actors, evidence};

/// How long a device may take to start, to become idle, or to end.
const LIMIT: Duration = Duration::from_secs(60);

/// Why a check failed or could not run. A failure ends the check's process, and whatever that was running.
pub type Failed = String;

/// Fails unless `holds`.
pub fn expect(holds: bool, said: impl FnOnce() -> String) -> Result<(), Failed> {
    if holds { Ok(()) } else { Err(said()) }
}

/// Converts any error into a failure.
pub fn failed(error: impl std::fmt::Display) -> Failed {
    error.to_string()
}

/// The GPU or the emulation that runs the ring kernels.
pub enum Machine {
    Emulated,
    Cuda { gpu: Gpu, compiler: Box<Compiler> },
}

impl Machine {
    /// Opens the GPU with this number.
    ///
    /// # Errors
    /// If it cannot run a device.
    pub fn cuda(number: u32) -> Result<Machine, String> {
        let driver = Driver::open().map_err(|e| e.to_string())?;
        let mut gpus = driver.gpus().map_err(|e| e.to_string())?;
        if number as usize >= gpus.len() {
            return Err(format!("this machine has {} GPUs, numbered from 0", gpus.len()));
        }
        let gpu = gpus.swap_remove(number as usize).map_err(|e| e.to_string())?;
        let compiler = Compiler::find().map_err(|e| e.to_string())?;
        let needs = Needs { memory_bytes: MEMORY_BYTES_MIN, compiler: Some(compiler.toolchain().clone()) };
        let unmet: Vec<_> = needs::check(&gpu, &needs).iter().map(ToString::to_string).collect();
        if unmet.is_empty() { Ok(Machine::Cuda { gpu, compiler: Box::new(compiler) }) } else { Err(unmet.join("; ")) }
    }

    pub fn is_emulated(&self) -> bool {
        matches!(self, Machine::Emulated)
    }

    pub fn name(&self) -> String {
        match self {
            Machine::Emulated => "emulated".into(),
            Machine::Cuda { gpu, .. } => format!("cuda:{} ({})", gpu.number, gpu.name),
        }
    }

    /// Returns the GPU's free memory, in bytes.
    pub fn free_bytes(&self) -> Option<u64> {
        let Machine::Cuda { gpu, .. } = self else { return None };
        Driver::open().ok()?.memory_free_bytes(gpu).ok()
    }
}

enum Code {
    Emulated(Arc<emulated::Program>),
    Cuda { gpu: Gpu, cubin: Arc<[u8]> },
}

/// The sizes that a kernel is compiled for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    pub workers: u32,
    pub ring_pairs: u32,
    /// Threads per block.
    pub threads: u32,
    /// Slots of each ring to and from the host, and `inbox_slots`, from which the rings between blocks get their sizes.
    pub slots: u32,
    /// Bytes per slot.
    pub slot_bytes: u32,
    /// Device memory, in bytes.
    pub memory: u64,
}

impl Sizes {
    /// Returns the sizes that a node would choose, except for the memory.
    pub fn usual(machine: &Machine) -> Sizes {
        let (slots, slot_bytes) = (16_384, 128);
        match machine {
            Machine::Emulated => Sizes { workers: 2, ring_pairs: 1, threads: 32, slots, slot_bytes, memory: 1 << 30 },
            Machine::Cuda { gpu, .. } => {
                let workers = budget::workers(gpu.multiprocessors);
                let ring_pairs = budget::ring_pairs(workers);
                let threads = ring_kernel::threads(&actors::for_kernels(), THREADS_MIN);
                Sizes { workers, ring_pairs, threads, slots, slot_bytes, memory: gpu.memory_bytes / 2 }
            }
        }
    }

    /// Returns the shape and the plan for these sizes and actors.
    pub fn divide(&self, registry: &Registry) -> (Shape, Plan) {
        let shape = Shape {
            workers: self.workers,
            ring_pairs: self.ring_pairs,
            framing: Framing::Flits as u32,
            types: registry.types().len() as u32,
            slot_bytes: self.slot_bytes,
            ingress_slots: self.slots,
            egress_slots: self.slots,
            inbox_slots: self.slots,
            ..Shape::default()
        };
        (shape, Plan::divide(self.memory, self.threads, registry, &shape))
    }
}

/// A compiled ring kernel.
pub struct Kernel {
    code: Code,
    registry: Registry,
    shape: Shape,
    plan: Plan,
    text: evidence::Text,
    pub compile_time: Duration,
}

impl Kernel {
    /// Compiles the kernel, or reuses the one cached in `folder` for the same source.
    ///
    /// # Errors
    /// The compiler's message.
    pub fn compile(machine: &Machine, registry: Registry, sizes: Sizes, folder: &Path) -> Result<Kernel, Failed> {
        let (shape, plan) = sizes.divide(&registry);
        let began = Instant::now();
        let (code, text) = match machine {
            Machine::Emulated => {
                let source = ring_kernel::source(&registry, &shape, &plan).map_err(failed)?;
                let program = emulated::Program::compile(&source, &[], folder).map_err(failed)?;
                (Code::Emulated(Arc::new(program)), evidence::Text { source: source.into(), cubin: None })
            }
            Machine::Cuda { gpu, compiler } => {
                let program = launch::program(&registry, &shape, &plan).map_err(failed)?;
                let cubin: Arc<[u8]> = cubin(gpu, compiler, &program, folder)?.into();
                let text = evidence::Text { source: program.text().into(), cubin: Some(cubin.clone()) };
                (Code::Cuda { gpu: gpu.clone(), cubin }, text)
            }
        };
        Ok(Kernel { code, registry, shape, plan, text, compile_time: began.elapsed() })
    }

    /// Returns a shard table in which the device owns all shards, or only half of them with `half_away`.
    pub fn owners(&self, half_away: bool) -> Owners {
        let workers = self.shape.workers as usize;
        Owners::from_fn(|shard| if half_away && shard >= SHARDS / 2 { AWAY } else { (shard % workers) as Owner })
    }
}

/// Compiles a program to a GPU's machine code, or reuses the code cached in `folder`.
pub fn cubin(gpu: &Gpu, compiler: &Compiler, program: &Program, folder: &Path) -> Result<Vec<u8>, Failed> {
    let toolchain = compiler.toolchain();
    let architecture = needs::architecture(gpu.capability, &toolchain.architectures)
        .ok_or("the compiler knows no architecture of this GPU")?;
    let recipe = Recipe {
        source: program.text(),
        options: &options(architecture),
        compiler: &format!("NVRTC {}", toolchain.version),
        architecture,
    };
    let made = || compiler.compile(program, architecture).map(|compiled| compiled.cubin).map_err(failed);
    Ok(Kernels::new(folder).get(&recipe, made)?.code)
}

pub struct NoBell;

impl Bell for NoBell {
    fn ring(&self) {}
}

enum Host {
    Emulated(emulated::Host),
    /// The thread that owns the GPU.
    Cuda(JoinHandle<Result<(), String>>),
}

impl Host {
    fn is_over(&self) -> bool {
        match self {
            Host::Emulated(host) => host.is_over(),
            Host::Cuda(thread) => thread.is_finished(),
        }
    }

    fn join(self) -> Result<(), String> {
        match self {
            Host::Emulated(host) => host.join().map_err(|e| e.to_string()),
            Host::Cuda(thread) => thread.join().unwrap_or_else(|_| Err("the thread that has the GPU panicked".into())),
        }
    }
}

/// The result of an ask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The bytes of the reply.
    Reply(Vec<u8>),
    Error(Reason),
}

/// A running device. Call [`Device::end`] when done: dropping a device leaves it running.
pub struct Device<'a> {
    kernel: &'a Kernel,
    pub link: Link,
    segment: Arc<Segment>,
    host: Option<Host>,
    pub answers: Vec<(Header, Vec<u8>)>,
    pub start_time: Duration,
}

impl<'a> Device<'a> {
    pub fn start(kernel: &'a Kernel) -> Result<Device<'a>, Failed> {
        Device::start_with(kernel, &kernel.owners(false))
    }

    pub fn start_with(kernel: &'a Kernel, owners: &Owners) -> Result<Device<'a>, Failed> {
        let segment = Segment::create(kernel.shape, kernel.registry.layout_hash(), owners);
        let segment = segment.map_err(failed)?;
        let bell: Arc<dyn Bell> = Arc::new(NoBell);
        let link = Link::new(segment.clone(), Arc::new(vec![bell; kernel.shape.workers as usize]));
        let mut device =
            Device { kernel, link, segment, host: None, answers: Vec::new(), start_time: Duration::default() };
        device.launch()?;
        Ok(device)
    }

    pub fn launch(&mut self) -> Result<(), Failed> {
        let began = Instant::now();
        self.link.begin_term();
        evidence::note(&self.segment, &self.kernel.text);
        self.host = Some(match &self.kernel.code {
            Code::Emulated(program) => Host::Emulated(program.start(&self.segment, Arc::new(NoBell)).map_err(failed)?),
            Code::Cuda { gpu, cubin } => {
                let (gpu, cubin, plan) = (gpu.clone(), cubin.clone(), self.kernel.plan);
                let segment = self.segment.clone();
                Host::Cuda(std::thread::spawn(move || serve(&gpu, &cubin, &plan, &segment)))
            }
        });
        while !self.link.is_running() {
            self.pause(began, "start")?;
        }
        self.start_time = began.elapsed();
        Ok(())
    }

    /// Waits a moment for the device. Fails if the event that has been awaited since `began` is overdue.
    pub fn pause(&mut self, began: Instant, what: &str) -> Result<(), Failed> {
        if self.host.as_ref().is_none_or(Host::is_over) {
            let why = self.host.take().map(Host::join);
            return Err(format!("the device has ended by itself: {why:?}"));
        }
        self.wait(began, what)
    }

    fn wait(&self, began: Instant, what: &str) -> Result<(), Failed> {
        expect(began.elapsed() < LIMIT, || format!("the device does not {what}: {:?}", self.link.read()))?;
        match self.kernel.code {
            Code::Emulated(_) => std::thread::sleep(Duration::from_micros(50)),
            Code::Cuda { .. } => std::hint::spin_loop(),
        }
        Ok(())
    }

    /// Stops the device gracefully, and waits for it. [`Device::launch`] starts another on the same rings.
    pub fn stop(&mut self) -> Result<(), Failed> {
        let began = Instant::now();
        self.link.stop();
        while self.host.as_ref().is_some_and(|host| !host.is_over()) {
            self.wait(began, "end")?;
            self.collect();
        }
        let Some(host) = self.host.take() else { return Ok(()) };
        while self.collect() > 0 {}
        host.join()
    }

    /// Stops the device gracefully, and waits for it.
    pub fn end(mut self) -> Result<(), Failed> {
        self.stop()
    }

    /// Pushes a message. If there is no room, waits and collects answers meanwhile. The answer to an ask carries its ticket.
    pub fn push(&mut self, kind: Kind, to: ActorId, ticket: u64, payload: &[u8]) -> Result<(), Failed> {
        let from = ActorId::new(Default::default(), Key(ticket));
        self.push_message(&Header::new(kind, to, from, payload.len(), Hlc(0)), payload)
    }

    pub fn push_message(&mut self, header: &Header, payload: &[u8]) -> Result<(), Failed> {
        let mut began = None;
        loop {
            match self.link.push(header, payload) {
                Ok(()) => return Ok(()),
                Err(Refused::Full) => {}
                Err(refused) => return Err(format!("a message for {:?} is refused: {refused:?}", header.to())),
            }
            self.pause(*began.get_or_insert_with(Instant::now), "make room")?;
            self.collect();
        }
    }

    pub fn tell<M: MessageOf>(&mut self, to: ActorId, message: M) -> Result<(), Failed> {
        self.push(Kind::Tell, to, 0, &message.to_bytes())
    }

    /// Collects the device's outgoing messages.
    pub fn collect(&mut self) -> usize {
        let answers = &mut self.answers;
        self.link.drain(1024, |header, payload| answers.push((*header, payload.to_vec())))
    }

    /// Waits until the device has nothing to do.
    pub fn quiet(&mut self) -> Result<(), Failed> {
        let began = Instant::now();
        loop {
            self.collect();
            if self.link.is_quiet() {
                return Ok(());
            }
            self.pause(began, "come to rest")?;
        }
    }

    /// Asks, and waits until the device is idle, so that all consequences of the message are complete.
    pub fn ask_bytes(&mut self, to: ActorId, message: &[u8]) -> Result<Answer, Failed> {
        self.answers.clear();
        self.push(Kind::Ask, to, 77, message)?;
        self.quiet()?;
        let of_tell = |header: &Header| header.is(Kind::DeadLetter) || header.is_fault_report();
        let mut of_ask = self.answers.iter().filter(|(header, _)| !of_tell(header));
        let (Some((header, payload)), None) = (of_ask.next(), of_ask.next()) else {
            return Err(format!("an ask of {to:?} has not one answer: {:?}", self.answers));
        };
        expect(header.to().key == Key(77), || format!("the answer went to {:?}", header.to()))?;
        match (header.kind(), header.reason()) {
            (Some(Kind::Reply), _) => Ok(Answer::Reply(payload.clone())),
            (_, Some(reason)) => Ok(Answer::Error(reason)),
            _ => Err(format!("the answer has neither kind nor reason: {header:?}")),
        }
    }

    pub fn ask<M: MessageOf>(&mut self, to: ActorId, message: M) -> Result<<M::Actor as Actor>::Reply, Failed> {
        match self.ask_bytes(to, &message.to_bytes())? {
            Answer::Reply(bytes) => {
                Plain::from_bytes(&bytes).ok_or_else(|| format!("the reply of {to:?} is none of its type: {bytes:?}"))
            }
            Answer::Error(reason) => Err(format!("an ask of {to:?} was answered: {reason}")),
        }
    }

    /// Asks a busy device, and waits only for the reply.
    pub fn ask_meanwhile<M: MessageOf>(
        &mut self,
        to: ActorId,
        message: M,
    ) -> Result<<M::Actor as Actor>::Reply, Failed> {
        self.answers.clear();
        self.push(Kind::Ask, to, 77, &message.to_bytes())?;
        let began = Instant::now();
        while self.collect() == 0 {
            self.pause(began, "answer")?;
        }
        let (header, payload) = &self.answers[0];
        Plain::from_bytes(payload)
            .filter(|_| header.is(Kind::Reply))
            .ok_or_else(|| format!("an ask of {to:?} was answered with {header:?}, {payload:02x?}"))
    }

    /// Returns the state of an idle actor, which has `bytes` bytes, or `None` if there is no such actor. Other messages that
    /// arrive meanwhile stay in `answers`.
    pub fn inspect(&mut self, of: ActorId, bytes: usize) -> Result<Option<Vec<u8>>, Failed> {
        let room = self.kernel.shape.payload_bytes_max() - size_of::<Inspected>();
        let mut asked = 0;
        for offset in (0..bytes.max(1)).step_by(room) {
            self.push(Kind::Inspect, of, offset as u64, &(offset as u32).to_le_bytes())?;
            asked += 1;
        }
        let (mut state, mut exists, began) = (vec![0; bytes], true, Instant::now());
        while asked > 0 {
            self.collect();
            for (header, payload) in std::mem::take(&mut self.answers) {
                if header.from() != of || !(header.is(Kind::Inspected) || header.reason() == Some(Reason::NoActor)) {
                    self.answers.push((header, payload));
                    continue;
                }
                asked -= 1;
                let Some((about, part)) = Inspected::split(&payload).filter(|_| header.is(Kind::Inspected)) else {
                    exists = false;
                    continue;
                };
                let at = about.offset as usize;
                expect(about.state_bytes as usize == bytes && at + part.len() <= bytes, || {
                    format!("{of:?}: {bytes} bytes of state are wanted: {about:?}")
                })?;
                state[at..at + part.len()].copy_from_slice(part);
            }
            if asked > 0 {
                self.pause(began, "show a state")?;
            }
        }
        Ok(exists.then_some(state))
    }

    /// Returns the sum of a counter over all workers.
    pub fn sum(&self, of: impl Fn(&Reading) -> u64) -> u64 {
        self.link.read().iter().map(of).sum()
    }

    /// Returns how many messages were taken from the ingress rings, which frees their slots.
    pub fn consumed(&self) -> u64 {
        let ring_pairs = 0..self.kernel.shape.ring_pairs();
        let of = |ring_pair| self.segment.worker(ring_pair).ingress.0.consumed.load(Acquire);
        ring_pairs.map(of).sum()
    }
}

/// Starts the kernel on the GPU and serves it until it ends.
fn serve(gpu: &Gpu, cubin: &[u8], plan: &Plan, segment: &Arc<Segment>) -> Result<(), String> {
    let driver = Driver::open().map_err(|e| e.to_string())?;
    // SAFETY: the compiler generated all of the code, from the program for this segment's shape and this plan.
    let device = unsafe { launch::Device::start(driver, gpu, cubin, plan, segment, Arc::new(NoBell)) };
    let mut device = device.map_err(|e| e.to_string())?;
    while let Look::Runs(pause) = device.look().map_err(|e| e.to_string())? {
        std::thread::sleep(pause);
    }
    Ok(())
}
