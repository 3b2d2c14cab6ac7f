//! Compares the actors' C++ inside a ring kernel with the native handlers. This is the code that a GPU would run, with
//! its rings, batches and threads. The kernel runs either as an emulated device, or as a GPU's PTX in an interpreter.
//!
//! All shards belong to another device. So every message that an actor sends leaves the device and can be observed, and
//! an actor receives only the test's messages.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringhold_actor::cause::Site;
use ringhold_actor::event::Event;
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::json::TypeNames;
use ringhold_actor::message::{Header, Inspected, Kind, Reason};
use ringhold_actor::outbox::{AWAY, Owners};
use ringhold_actor::registry::Registry;
use ringhold_actor::schema::Schema;
use ringhold_actor::trial::{Delivery, Outcome, Sent};
use ringhold_kernels::bell::{Bell, NoBell};
use ringhold_kernels::emulated::{self, Program};
use ringhold_kernels::link::Link;
use ringhold_kernels::ring::Producer;
use ringhold_kernels::ring_kernel::{self, Plan as Sizes};
use ringhold_kernels::segment::{Framing, Segment, SegmentRing, Shape};
use ringhold_ptx::Module;

use super::compare::{Mismatch, Plan, Tally, differences, hex, is_undone, json};
use super::nvrtc::Nvrtc;
use super::random::Random;
use super::{Subject, values};
use crate::interpreted::{self, ARCHITECTURE};

/// Threads per block, as in the shipped emulated devices.
const THREADS: u32 = 32;
/// Room for the largest message of any program.
const SLOT_BYTES: u32 = 1024;
const RING_SLOTS: u32 = 1024;
const MEMORY_BYTES: u64 = 512 << 20;
/// The timeout for the device: many times longer than it needs on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);
/// Message stamps are far apart and in the future (the year 2077), so a lone message runs with its own stamp plus one.
const STAMP_FIRST: u64 = 3 << 62;
const STAMP_STEP: u64 = 1 << 20;

/// Several actor types as one compiled ring kernel.
pub struct Kernel {
    code: Code,
    shape: Shape,
    layout_hash: u64,
}

enum Code {
    /// Includes the directory in which the kernel was compiled.
    Emulated {
        program: Arc<Program>,
        _folder: tempfile::TempDir,
    },
    Interpreted(Arc<Module>),
}

impl Kernel {
    /// Compiles the ring kernel with these actors. `foreign` lists the actor types that they send to.
    ///
    /// # Errors
    /// The compiler's output if it rejects the code, or installation instructions if there is no compiler.
    pub fn compile(subjects: &[&Subject], foreign: &[&Subject]) -> Result<Kernel, String> {
        let folder = tempfile::tempdir().map_err(|e| format!("no temporary folder: {e}"))?;
        Kernel::of(subjects, foreign, |source| {
            let program = Program::compile(source, &[], folder.path()).map_err(|e| e.to_string())?;
            Ok(Code::Emulated { program: Arc::new(program), _folder: folder })
        })
    }

    /// Like `compile`, but uses NVIDIA's compiler to generate GPU code, which an interpreter runs.
    ///
    /// # Errors
    /// The compiler's output if it rejects the code, or an instruction that the interpreter does not know.
    pub fn compile_ptx(subjects: &[&Subject], foreign: &[&Subject], nvrtc: &Nvrtc) -> Result<Kernel, String> {
        Kernel::of(subjects, foreign, |source| {
            let ptx = nvrtc.ptx(source, ARCHITECTURE)?;
            Ok(Code::Interpreted(Arc::new(Module::read(&String::from_utf8_lossy(&ptx))?)))
        })
    }

    fn of(
        subjects: &[&Subject],
        foreign: &[&Subject],
        compile: impl FnOnce(&str) -> Result<Code, String>,
    ) -> Result<Kernel, String> {
        let mut registry = Registry::new();
        for subject in foreign.iter().chain(subjects) {
            (subject.register)(&mut registry).map_err(|e| e.to_string())?;
        }
        let shape = Shape {
            workers: 1,
            ring_pairs: 1,
            framing: Framing::Flits as u32,
            types: registry.types().len() as u32,
            slot_bytes: SLOT_BYTES,
            ingress_slots: RING_SLOTS,
            egress_slots: RING_SLOTS,
            inbox_slots: RING_SLOTS,
            ..Shape::default()
        };
        let sizes = Sizes::divide(MEMORY_BYTES, THREADS, &registry, &shape);
        let source = ring_kernel::source(&registry, &shape, &sizes).map_err(|e| e.to_string())?;
        Ok(Kernel { code: compile(&source)?, shape, layout_hash: registry.layout_hash() })
    }

    /// Starts a device, sends each random sequence of messages to a separate actor, and stops the device. All output
    /// must match the native handler's.
    ///
    /// An actor starts from the zero state. Only the first reply to a message is visible here.
    pub fn compare(&self, subject: &Subject, plan: Plan) -> Result<Tally, Box<Mismatch>> {
        let schema = (subject.schema)();
        // The stamp that a handler sees is predictable only for a lone message.
        let stamped = ["->now()", "->timer()"].iter().any(|call| subject.source.functions.contains(call));
        let mut sequences: Vec<Sequence> = Vec::new();
        let mut keys = HashSet::new();
        let mut tally = Tally::default();
        for number in 0..plan.sequences {
            let sequence = Sequence::new(subject, &schema, plan, number, &mut keys, &mut tally);
            sequences.push(sequence);
        }
        let mut device = Device::start(self, plan.seed);
        let by_key: HashMap<Key, usize> = sequences.iter().enumerate().map(|(at, s)| (s.id.key, at)).collect();
        for at in 0..sequences.len() {
            for (header, payload) in std::mem::take(&mut sequences[at].messages) {
                while !device.ingress.push(&header, &payload) {
                    device.collect(&by_key, &mut sequences);
                }
            }
            if stamped || at + 1 == sequences.len() {
                let waited = Instant::now();
                let first = if stamped { at } else { 0 };
                while sequences[first..=at].iter().any(Sequence::waits) && waited.elapsed() < LIMIT {
                    device.collect(&by_key, &mut sequences);
                }
            }
        }
        device.end(&by_key, &mut sequences);
        for sequence in &mut sequences {
            sequence.check(&schema, plan)?;
        }
        Ok(tally)
    }
}

/// One actor's messages, and their expected results.
struct Sequence {
    number: u32,
    id: ActorId,
    messages: Vec<(Header, Vec<u8>)>,
    /// For each message of the subject: the state before it, its bytes, and its outcome, which is `None` if the bytes
    /// are invalid.
    steps: Vec<(Vec<u8>, Vec<u8>, Option<Outcome>)>,
    /// The final state; `None` if the actor has stopped, or no message has created it.
    state: Option<Vec<u8>>,
    /// The expected numbers of answers (including answers to inspects), of immediate sends and of events.
    answers_due: usize,
    sends_due: usize,
    events_due: usize,
    /// The answers that arrived, in order.
    answers: Vec<Answer>,
    sends: Vec<(ExitPath, Sent)>,
    events: Vec<Vec<u8>>,
}

/// The answer to an ask or an inspect.
struct Answer {
    kind: Option<Kind>,
    reason: Option<Reason>,
    payload: Vec<u8>,
}

/// How a message left the device.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExitPath {
    /// The message left this long after the device started.
    After(Duration),
    /// The message left at the end, when the device abandoned its timers.
    GivenUp,
}

/// Returns how many bytes of state fit into one answer to an inspect.
fn inspected_bytes() -> usize {
    ringhold_actor::message::payload_bytes_max(SLOT_BYTES as usize) - size_of::<Inspected>()
}

impl Sequence {
    /// Generates messages, and runs the native handler on them.
    fn new(
        subject: &Subject,
        schema: &Schema,
        plan: Plan,
        number: u32,
        keys: &mut HashSet<u64>,
        tally: &mut Tally,
    ) -> Sequence {
        let own_type = schema.type_id();
        let types = [own_type, own_type, TypeId::of("sink"), TypeId(0x1234_5678), TypeId(u32::MAX - 1)];
        let mut random = Random::new(plan.seed ^ (u64::from(number) << 32) ^ 0xde71ce);
        let key = loop {
            let key = random.bits() >> random.below(48);
            if keys.insert(key) {
                break key;
            }
        };
        let id = ActorId::new(own_type, Key(key));
        let mut stamp = STAMP_FIRST + u64::from(number) * STAMP_STEP * (plan.messages_max as u64 + 1);
        let (zero, mut steps, mut messages) = (vec![0; schema.state.size()], Vec::new(), Vec::new());
        let (mut state, mut handled) = (None, 0);
        for _ in 0..1 + random.below(plan.messages_max) {
            let mut message = values::message(schema, &types, &mut random);
            if random.chance(5) && !message.is_empty() {
                // This may make the message invalid.
                let at = random.below(message.len());
                message[at] = random.bits() as u8;
            }
            let sender = ActorId::new(*random.pick(&types), Key(random.bits() >> random.below(64)));
            stamp += STAMP_STEP;
            handled = if state.is_some() { handled + 1 } else { 1 };
            let delivery = Delivery { number: handled, ..Delivery::ask(id, sender, Hlc(stamp + 1)) };
            let exists = state.is_some() || !(subject.has_timer)(&message);
            let before: Vec<u8> = state.take().unwrap_or_else(|| zero.clone());
            let mut after = before.clone();
            let did = (subject.accepts)(&message).then(|| (subject.run)(&mut after, &message, delivery));
            let has_faulted = did.as_ref().is_some_and(|did| did.fault.is_some());
            let is_undone = !has_faulted || is_undone(schema, &message, &before, &after);
            assert!(is_undone, "`{}`: the fault of {} is not undone", schema.name, hex(&message));
            state = (exists && !did.as_ref().is_some_and(|did| did.stopped)).then(|| (subject.tidy)(&after));
            messages.push((Header::new(Kind::Ask, id, sender, message.len(), Hlc(stamp)), message.clone()));
            if let Some(did) = &did {
                tally.count(did);
            }
            steps.push((before, message, did));
        }
        for offset in (0..zero.len().max(1)).step_by(inspected_bytes()) {
            let payload = (offset as u32).to_le_bytes().to_vec();
            messages.push((Header::new(Kind::Inspect, id, id, payload.len(), Hlc(stamp)), payload));
        }
        let outcomes = || steps.iter().filter_map(|(.., did)| did.as_ref());
        Sequence {
            number,
            id,
            state,
            answers_due: messages.len(),
            sends_due: outcomes().flat_map(|did| &did.sends).filter(|sent| sent.delay_us == 0).count(),
            events_due: outcomes().map(|did| did.events.len()).sum(),
            messages,
            steps,
            answers: Vec::new(),
            sends: Vec::new(),
            events: Vec::new(),
        }
    }

    fn waits(&self) -> bool {
        self.answers.len() < self.answers_due
            || self.sends.len() < self.sends_due
            || self.events.len() < self.events_due
    }

    /// Checks that the device behaved like the native handler.
    fn check(&mut self, schema: &Schema, plan: Plan) -> Result<(), Box<Mismatch>> {
        let names = TypeNames::of(std::slice::from_ref(schema));
        let mut sends: VecDeque<_> = std::mem::take(&mut self.sends).into();
        let mut answers: VecDeque<_> = std::mem::take(&mut self.answers).into();
        let mut events = std::mem::take(&mut self.events).into_iter();
        let mismatch = |step: usize, differences: Vec<String>| {
            let (before, message, _) = &self.steps[step];
            Box::new(Mismatch {
                name: format!("{} in a ring kernel", schema.name),
                seed: plan.seed,
                sequence: self.number,
                step,
                state_before: json(&schema.state, before, &names).to_string(),
                message: json(&schema.message, message, &names).to_string(),
                differences,
            })
        };
        // Delayed sends leave among the other sends when they are due, or at the end.
        let mut delayed: Vec<(usize, &Sent)> = Vec::new();
        for (step, (before, message, did)) in self.steps.iter().enumerate() {
            let Some(answer) = answers.pop_front() else { return Err(mismatch(step, vec!["no answer came".into()])) };
            let Some(native) = did else {
                if answer.kind != Some(Kind::Error) || answer.reason != Some(Reason::Malformed) {
                    let got = answer.describe();
                    return Err(mismatch(step, vec![format!("{} is no message, and got {got}", hex(message))]));
                }
                continue;
            };
            delayed.extend(native.sends.iter().filter(|sent| sent.delay_us > 0).map(|sent| (step, sent)));
            let mut device = match answer.outcome() {
                Ok(outcome) => outcome,
                Err(got) => return Err(mismatch(step, vec![format!("the answer is {got}")])),
            };
            for sent in &native.sends {
                if sent.delay_us > 0 {
                    device.sends.push(sent.clone());
                    continue;
                }
                // Delayed sends may have arrived before this send.
                while let Some((came, next)) = sends.pop_front() {
                    if next == *sent {
                        device.sends.push(next);
                        break;
                    }
                    if let Err(why) = take(&mut delayed, came, &next) {
                        return Err(mismatch(step, vec![why]));
                    }
                }
            }
            device.events = events.by_ref().take(native.events.len()).collect();
            // These effects are not observable from outside the device.
            (device.stopped, device.replies_extra) = (native.stopped, native.replies_extra);
            device.logged = native.logged.clone();
            if device != *native {
                return Err(mismatch(step, differences(schema, (native, before), (&device, before), &names)));
            }
        }
        let last = self.steps.len() - 1;
        if let Some(event) = events.next() {
            return Err(mismatch(last, vec![format!("an event that no handler emits: {}", hex(&event))]));
        }
        for (came, sent) in sends {
            take(&mut delayed, came, &sent).map_err(|why| mismatch(last, vec![why]))?;
        }
        if let Some((step, sent)) = delayed.first() {
            return Err(mismatch(
                *step,
                vec![format!("a message to {:?} after {} us never left", sent.to, sent.delay_us)],
            ));
        }
        let mut state = Vec::new();
        for answer in answers {
            match (&self.state, answer.kind, answer.payload.get(size_of::<Inspected>()..)) {
                (Some(_), Some(Kind::Inspected), Some(bytes)) => state.extend_from_slice(bytes),
                (None, Some(Kind::Error), _) if answer.reason == Some(Reason::NoActor) => {}
                _ => return Err(mismatch(last, vec![format!("an inspect got {}", answer.describe())])),
            }
        }
        match &self.state {
            Some(native) if *native != state => {
                let did = Outcome::default();
                let found = differences(schema, (&did, native), (&did, &state), &names);
                Err(mismatch(last, found.iter().map(|difference| format!("after it, {difference}")).collect()))
            }
            _ => Ok(()),
        }
    }
}

/// Removes a message that has left the device from the delayed sends.
fn take(delayed: &mut Vec<(usize, &Sent)>, came: ExitPath, sent: &Sent) -> Result<(), String> {
    let same = |other: &Sent| other.to == sent.to && other.payload == sent.payload;
    // Among equal messages, take the one that is due first.
    let which = (0..delayed.len()).filter(|at| same(delayed[*at].1)).min_by_key(|at| delayed[*at].1.delay_us);
    let Some(which) = which else {
        return Err(format!("a message to {:?} that no handler sends, or not now: {}", sent.to, hex(&sent.payload)));
    };
    let (_, expected) = delayed.remove(which);
    match came {
        ExitPath::After(time) if time < Duration::from_micros(expected.delay_us) => {
            Err(format!("a message after {} us left {time:?} after the device was started", expected.delay_us))
        }
        _ => Ok(()),
    }
}

impl Answer {
    /// Returns the handler's outcome, as far as the answer reveals it.
    fn outcome(&self) -> Result<Outcome, String> {
        use ringhold_actor::actor::{Fault, FaultKind};
        let kind = match (self.kind, self.reason) {
            (Some(Kind::Reply), _) => return Ok(Outcome { reply: Some(self.payload.clone()), ..Outcome::default() }),
            (Some(Kind::Error), Some(Reason::NoReply)) => return Ok(Outcome::default()),
            (Some(Kind::Error), Some(Reason::KeyCollision)) => {
                return Ok(Outcome {
                    fault: Some(Fault { kind: FaultKind::KeyCollision, line: 0 }),
                    ..Outcome::default()
                });
            }
            (Some(Kind::Error), Some(Reason::FaultDivisionByZero)) => FaultKind::DivisionByZero,
            (Some(Kind::Error), Some(Reason::FaultIndexOutOfBounds)) => FaultKind::IndexOutOfBounds,
            (Some(Kind::Error), Some(Reason::FaultClampBounds)) => FaultKind::ClampBounds,
            (Some(Kind::Error), Some(Reason::FaultAssertion)) => FaultKind::Assertion,
            (Some(Kind::Error), Some(Reason::FaultOverflow)) => FaultKind::Overflow,
            _ => return Err(self.describe()),
        };
        let Site { line, check } = Site::from_error(&self.payload).ok_or_else(|| self.describe())?;
        Ok(Outcome { fault: Some(Fault { kind, line }), check, ..Outcome::default() })
    }

    fn describe(&self) -> String {
        format!("{:?} ({:?}) {}", self.kind, self.reason, hex(&self.payload))
    }
}

enum Host {
    Emulated(emulated::Host),
    Interpreted(interpreted::Host),
}

impl Host {
    fn is_over(&self) -> bool {
        match self {
            Host::Emulated(host) => host.is_over(),
            Host::Interpreted(host) => host.is_over(),
        }
    }

    fn join(self) -> Result<(), String> {
        match self {
            Host::Emulated(host) => host.join().map_err(|why| why.to_string()),
            Host::Interpreted(host) => host.join().map_err(|why| why.to_string()),
        }
    }
}

/// A running device.
struct Device {
    link: Link,
    /// This bypasses the link, which would hold back messages for another device's shards.
    ingress: Producer<SegmentRing>,
    host: Option<Host>,
    began: Instant,
}

impl Device {
    fn start(kernel: &Kernel, seed: u64) -> Device {
        let owners = Owners::from_fn(|_| AWAY);
        let segment = Segment::create(kernel.shape, kernel.layout_hash, &owners).expect("memory for a segment");
        let bell: Arc<dyn Bell> = Arc::new(NoBell);
        let mut link = Link::new(segment.clone(), Arc::new(vec![bell.clone()]));
        link.begin_term();
        let ingress = Producer::attach(segment.ingress(0));
        let host = match &kernel.code {
            Code::Emulated { program, .. } => {
                Host::Emulated(program.start(&segment, bell).expect("threads for a device"))
            }
            Code::Interpreted(module) => {
                Host::Interpreted(interpreted::Host::start(module.clone(), THREADS, &segment, bell, seed))
            }
        };
        Device { link, ingress, host: Some(host), began: Instant::now() }
    }

    /// Collects the device's output, or waits a moment if there is none.
    fn collect(&mut self, by_key: &HashMap<Key, usize>, sequences: &mut [Sequence]) {
        let after = self.began.elapsed();
        let taken = self.link.drain(RING_SLOTS as usize, |header, payload| {
            let at = by_key.get(&header.from().key);
            let sequence = &mut sequences[*at.unwrap_or_else(|| panic!("nobody has sent {header:?}"))];
            if let Some(Event { value, key }) = Event::read(header, payload) {
                return sequence.events.push([value, key].concat());
            }
            let (kind, reason) = (header.kind(), header.reason());
            if !matches!(kind, Some(Kind::Tell | Kind::DeadLetter)) {
                return sequence.answers.push(Answer { kind, reason, payload: payload.to_vec() });
            }
            let came = if reason == Some(Reason::Stopping) { ExitPath::GivenUp } else { ExitPath::After(after) };
            // Except for abandoned timers, a dead letter is a message that was sent to an id of the wrong type.
            let message_type = (reason != Some(Reason::WrongType)).then_some(header.to().type_id);
            sequence.sends.push((came, Sent { delay_us: 0, to: header.to(), message_type, payload: payload.to_vec() }));
        });
        if taken == 0 {
            std::thread::sleep(Duration::from_micros(20));
        }
    }

    /// Stops the device gracefully, and collects the messages that were not due yet.
    fn end(mut self, by_key: &HashMap<Key, usize>, sequences: &mut [Sequence]) {
        self.link.stop();
        let host = self.host.take().expect("it runs");
        let began = Instant::now();
        while !host.is_over() {
            assert!(began.elapsed() < LIMIT, "the device does not end");
            self.collect(by_key, sequences);
        }
        host.join().unwrap_or_else(|why| panic!("{why}"));
        self.collect(by_key, sequences);
    }
}
