//! A ring kernel under test, emulated or on a GPU, and the node's end of it.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key};
use ringhold_actor::message::{Header, Inspected, Kind, Reason};
use ringhold_actor::outbox::Owners;
use ringhold_actor::plain::Plain;
use ringhold_kernels::bell::{Bell, EventBell, NoBell};
use ringhold_kernels::checkpoint::{self, Cut};
use ringhold_kernels::emulated;
use ringhold_kernels::gpu::driver::{Driver, Gpu};
use ringhold_kernels::gpu::launch::{self, Look};
use ringhold_kernels::link::{Link, Reading, Refused};
use ringhold_kernels::ring_kernel::{Plan, relaunch};
use ringhold_kernels::segment::{STOP_AT_ONCE, Segment};

use super::kernel::{Code, Kernel, Launches};
use super::rounds::Rounds;
use super::{Failed, expect, failed};
use crate::rt::{Actor, MessageOf};

/// How long a device may take to start, to become idle, or to end.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// How long the driver may take to release a device.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);

enum Host {
    Emulated(emulated::Host),
    /// The thread that owns the GPU.
    Cuda(JoinHandle<Result<(), Failed>>),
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

/// A running device. Call [`Device::end`] when done. A device without a launch timeout keeps running when it is dropped, so that its
/// failure can be examined.
pub struct Device<'a> {
    kernel: &'a Kernel,
    pub link: Link,
    segment: Arc<Segment>,
    /// The bell of the device's host, which [`Link::ring`] rings.
    bell: Arc<EventBell>,
    host: Option<Host>,
    pub answers: Vec<(Header, Vec<u8>)>,
    pub start_time: Duration,
    up_since: Instant,
    checkpoints: bool,
}

impl Drop for Device<'_> {
    fn drop(&mut self) {
        let Some(timeout) = self.kernel.launch_timeout else { return };
        self.link.stop_at_once();
        let began = Instant::now();
        while self.host.as_ref().is_some_and(|host| !host.is_over()) {
            if began.elapsed() > timeout + LEAVE_TIMEOUT {
                self.kernel.launches.fatal.get_or_init(|| "the ring kernel does not stop");
                return;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

impl<'a> Device<'a> {
    pub fn start(kernel: &'a Kernel) -> Result<Device<'a>, Failed> {
        Device::start_with(kernel, &kernel.owners(false))
    }

    pub fn start_with(kernel: &'a Kernel, owners: &Owners) -> Result<Device<'a>, Failed> {
        Device::new(kernel, owners, false)
    }

    /// Starts a device that can be cut.
    pub fn with_checkpoints(kernel: &'a Kernel) -> Result<Device<'a>, Failed> {
        Device::new(kernel, &kernel.owners(false), true)
    }

    fn new(kernel: &'a Kernel, owners: &Owners, checkpoints: bool) -> Result<Device<'a>, Failed> {
        let segment = Segment::create(kernel.shape, kernel.registry.layout_hash(), owners);
        let segment = segment.map_err(failed)?;
        let bell = Arc::new(EventBell::new().map_err(failed)?);
        let link =
            Link::new(segment.clone(), Arc::new(vec![bell.clone() as Arc<dyn Bell>; kernel.shape.workers as usize]));
        let (start_time, up_since) = (Duration::ZERO, Instant::now());
        let mut device =
            Device { kernel, link, segment, bell, host: None, answers: Vec::new(), start_time, up_since, checkpoints };
        device.launch()?;
        Ok(device)
    }

    pub fn launch(&mut self) -> Result<(), Failed> {
        let began = Instant::now();
        if self.checkpoints {
            self.link.begin_restored_term(0);
            let mut empty = Vec::new();
            checkpoint::push_cut(&mut empty, &Cut::default());
            for ring_pair in 0..self.link.ring_pairs() {
                self.link.send_down(ring_pair, &empty);
            }
        } else {
            self.link.begin_term();
        }
        (self.kernel.on_launch)(&self.segment, &self.kernel.text);
        let bell = self.bell.clone();
        self.host = Some(match &self.kernel.code {
            Code::Emulated(program) => {
                Host::Emulated(program.start_with_bell(&self.segment, Arc::new(NoBell), bell).map_err(failed)?)
            }
            Code::Cuda { gpu, cubin } => {
                let (gpu, cubin, plan) = (gpu.clone(), cubin.clone(), self.kernel.plan);
                let (segment, timeout) = (self.segment.clone(), self.kernel.launch_timeout);
                let launches = self.kernel.launches.clone();
                Host::Cuda(std::thread::spawn(move || serve(&gpu, &cubin, &plan, &segment, &bell, timeout, &launches)))
            }
        });
        while !self.link.is_running() {
            self.pause(began, "start")?;
        }
        (self.start_time, self.up_since) = (began.elapsed(), Instant::now());
        Ok(())
    }

    /// Returns whether this launch has time for more work.
    pub fn has_time(&self) -> bool {
        self.up_since.elapsed() < self.kernel.work_time
    }

    /// Returns the sizes of as many rounds of work as fit into this launch.
    pub fn rounds(&self, sizes: RangeInclusive<u64>) -> Rounds {
        Rounds::new(sizes, self.up_since, self.kernel.work_time)
    }

    /// Describes how far the kernel has come.
    fn progress(&self) -> String {
        format!(
            "{} control passes, {} messages taken, {} sent, {} handled",
            self.segment.kernel().passes.load(Relaxed),
            self.consumed(),
            self.sum(|r| r.sent),
            self.sum(|r| r.finished)
        )
    }

    /// Waits a moment for the device. Fails if the event that has been awaited since `began` is overdue.
    pub fn pause(&mut self, began: Instant, what: &str) -> Result<(), Failed> {
        if self.host.as_ref().is_none_or(Host::is_over) {
            let why = self.host.take().and_then(|host| host.join().err()).unwrap_or("the kernel exited".into());
            return Err(format!("the device did not {what}: {why} ({})", self.progress()));
        }
        self.wait(began, what)
    }

    fn wait(&self, began: Instant, what: &str) -> Result<(), Failed> {
        expect(began.elapsed() < TIMEOUT, || format!("the device did not {what} ({})", self.progress()))?;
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
            self.pause(began, "become idle")?;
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
        let (mut state, mut exists, mut began) = (vec![0; bytes], true, Instant::now());
        while asked > 0 {
            self.collect();
            for (header, payload) in std::mem::take(&mut self.answers) {
                if header.from() != of || !(header.is(Kind::Inspected) || header.reason() == Some(Reason::NoActor)) {
                    self.answers.push((header, payload));
                    continue;
                }
                asked -= 1;
                began = Instant::now();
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

/// Starts the kernel on the GPU and serves it until it ends. No launch takes as long as `timeout`.
fn serve(
    gpu: &Gpu,
    cubin: &[u8],
    plan: &Plan,
    segment: &Arc<Segment>,
    bell: &EventBell,
    timeout: Option<Duration>,
    launches: &Launches,
) -> Result<(), Failed> {
    let driver = Driver::open().map_err(failed)?;
    // SAFETY: the compiler generated all of the code, from the program for this segment's shape and this plan.
    let device = unsafe { launch::Device::start(driver, gpu, cubin, plan, segment, Arc::new(NoBell)) };
    let fatal = |why, error| {
        launches.fatal.get_or_init(|| why);
        failed(error)
    };
    let explain = |error| match error {
        launch::Error::Sticky(_) => fatal("the driver refuses all calls after that error", error),
        _ => failed(error),
    };
    let mut device = device.map_err(|error| fatal("the ring kernel cannot be launched", error))?;
    let (mut began, mut launched, mut result) = (Instant::now(), 1, Ok(()));
    launches.count.fetch_add(1, Relaxed);
    while let Look::Runs(pause) = device.look().map_err(explain)? {
        launches.answers.fetch_add(1, Relaxed);
        if segment.kernel().launches.load(Relaxed) > launched {
            (began, launched) = (Instant::now(), launched + 1);
            launches.count.fetch_add(1, Relaxed);
        } else if relaunch::is_idle(segment) {
            began = Instant::now();
        }
        // The kernel needs the rest of the time to exit.
        if let Some(timeout) = timeout.filter(|timeout| began.elapsed() > *timeout / 10 * 9) {
            segment.node().stop.store(STOP_AT_ONCE, Release);
            result = Err(format!("its launch reached --launch-timeout {timeout:?}"));
        }
        device.wait(bell, pause);
        launches.longest_ms.fetch_max(began.elapsed().as_millis() as u64, Relaxed);
    }
    launches.clocks.lock().expect("nothing panics under this lock").extend(segment.clock().read());
    result
}
