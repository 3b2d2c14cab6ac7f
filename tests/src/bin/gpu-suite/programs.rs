//! Random programs behave the same on the device as natively, one message at a time.
//!
//! They are the programs of `tests/differential` (`tests/build.rs` writes them). This binary contains their native side, and the
//! device's own compiler builds the other. The actor under test is on the device, and every actor that it can send to is on
//! another, so its sends leave the device and are compared. The messages' stamps are far in the future, so that the device's
//! clock follows them and `ctx.now()` is known in advance.
//!
//! Much of a program's behaviour shows only in states other than the initial zeros. So a stamp can also select one of several
//! random states for a handler to start from. The C++ for that is the only code that the macro did not write.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use ringhold::gpu_check::correctness::Checked;
use ringhold::gpu_check::device::Device;
use ringhold::gpu_check::kernel::{Kernel, Sizes};
use ringhold::gpu_check::{Failed, expect, failed};
use ringhold::rt::Actor;
use ringhold_actor::cause::Site;
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_actor::outbox::{AWAY, Owners, shard_of};
use ringhold_actor::plain::Plain;
use ringhold_actor::registry::{self, ActorType, Registry};
use ringhold_actor::schema::Schema;
use ringhold_actor::trial::{Delivery, Outcome, Sent};
use ringhold_kernels::ring_kernel::THREADS_MIN;
use ringhold_kernels::segment::{Framing, Shape};
use ringhold_tests::differential::Subject;
use ringhold_tests::differential::random::Random;
use ringhold_tests::differential::values;

use super::Suite;

/// A program, and the means to register it with a device.
pub struct Specimen {
    subject: Subject,
    register: fn(&mut Registry) -> Result<(), registry::Error>,
    /// Returns the same state with zeros in the unused bytes after a variant that is smaller than another.
    tidy: fn(&[u8]) -> Vec<u8>,
}

impl Specimen {
    pub fn of<A: Actor>() -> Specimen {
        Specimen {
            subject: Subject::of::<A>(),
            register: |registry| registry.register::<A>().map(drop),
            tidy: |bytes| A::State::from_bytes(bytes).expect("the bytes of a state").to_bytes(),
        }
    }
}

/// The programs that the build script wrote.
#[allow(warnings, clippy::all)]
mod list {
    use super::Specimen;
    include!(concat!(env!("OUT_DIR"), "/suite_programs.rs"));
}

/// Programs per ring kernel: enough that the runtime is a small part of it, and few enough that all cores have some to compile.
const GROUP: usize = 25;
/// Actors of each program.
const ACTORS: u64 = 4;
/// How long the device has for one message.
const PATIENCE: Duration = Duration::from_secs(5);

pub fn are_native(suite: &Suite) -> Checked {
    let (began, specimens) = (Instant::now(), list::subjects());
    let seeds: Vec<u64> = list::SOURCES.iter().map(|(seed, _)| *seed).collect();
    let groups: Vec<(&[Specimen], &[u64])> = specimens.chunks(GROUP).zip(seeds.chunks(GROUP)).collect();
    let next = AtomicUsize::new(0);
    let (mut tally, mut differ) = (Tally::default(), Vec::new());
    let mut compiled_after = Duration::ZERO;
    std::thread::scope(|scope| {
        // The groups compile in parallel, and each runs when it is ready.
        let (made, compiled) = mpsc::channel();
        for _ in 0..std::thread::available_parallelism().map_or(1, |n| n.get()).min(groups.len()) {
            let (made, next, groups) = (made.clone(), &next, &groups);
            scope.spawn(move || {
                while let Some(group) = groups.get(next.fetch_add(1, Relaxed)) {
                    // The receiver is gone if a group has failed.
                    let _ = made.send((group, compile(suite, group.0)));
                }
            });
        }
        drop(made);
        for ((specimens, seeds), kernel) in compiled {
            compiled_after = began.elapsed();
            let ran = kernel.and_then(|kernel| run_group(suite, &kernel, specimens, seeds, &mut tally, &mut differ));
            if let Err(why) = ran {
                next.store(groups.len(), Relaxed);
                return Err(format!("the programs of seeds {} and on: {why}", seeds[0]));
            }
        }
        Ok(())
    })?;
    expect(differ.is_empty(), || {
        format!("{} of {} programs differ; the first: {}", differ.len(), seeds.len(), differ[0])
    })?;
    expect(tally.sends > tally.messages / 20 && tally.faults > 0, || format!("the programs do too little: {tally:?}"))?;
    let Tally { messages, sends, replies, faults, stops } = tally;
    Ok(format!(
        "{} programs in {} kernels, the last compiled after {:.1} s; {messages} messages, {sends} sends, {replies} replies, \
         {faults} faults, {stops} stops: all equal, and every state",
        seeds.len(),
        groups.len(),
        compiled_after.as_secs_f64(),
    ))
}

/// How much of the comparison was meaningful.
#[derive(Debug, Default)]
struct Tally {
    messages: u64,
    sends: u64,
    replies: u64,
    faults: u64,
    stops: u64,
}

fn compile(suite: &Suite, specimens: &[Specimen]) -> Result<Kernel, Failed> {
    let (registry, sizes) = recipe(specimens, suite.usual())?;
    suite.machine.compile(registry, sizes, &suite.folder)
}

/// Returns the registry and sizes for a kernel with one worker and these programs.
fn recipe(specimens: &[Specimen], usual: Sizes) -> Result<(Registry, Sizes), Failed> {
    let mut registry = Registry::new();
    registry.register::<list::sink::Actor>().map_err(failed)?;
    for specimen in specimens {
        (specimen.register)(&mut registry).map_err(failed)?;
        begin_anywhere(&mut registry, &(specimen.subject.schema)());
    }
    let bytes = |t: &ActorType| t.message_bytes.max(t.reply_bytes);
    let largest = registry.types().iter().map(bytes).max().unwrap_or(0);
    let room = |slot_bytes: &u32| {
        let shape = Shape { slot_bytes: *slot_bytes, framing: Framing::Flits as u32, ..Shape::default() };
        shape.payload_bytes_max() >= largest
    };
    let slot_bytes = [128, 256, 512, 1024, 2048].into_iter().find(room).ok_or("a program's messages are too large")?;
    // As many as a device without wider actors has.
    let threads = usual.threads.min(THREADS_MIN);
    Ok((
        registry,
        Sizes { workers: 1, ring_pairs: 1, threads, slots: 1024, slot_bytes, memory: 256 << 20, returns: false },
    ))
}

/// How many random states a program's handler can start from; a power of two.
const STATES: usize = 8;
/// The low bits of a stamp that selects a start state. The bits above them are the state's number.
const BEGIN: u64 = 0xfff;

/// Returns a type's start states as bytes. The device's code has the same ones.
fn states(schema: &Schema) -> Vec<Vec<u8>> {
    let own_type = schema.type_id();
    let mut random = Random::new(u64::from(own_type.0));
    (0..STATES).map(|_| values::value(&schema.state, &types(own_type), &mut random)).collect()
}

/// Returns the types of the ids in states and messages.
fn types(own: TypeId) -> [TypeId; 4] {
    [own, own, TypeId::of("sink"), TypeId(0x1234_5678)]
}

/// Patches a type's device code to start from one of its states if a message's stamp says so.
fn begin_anywhere(registry: &mut Registry, schema: &Schema) {
    const CHECK: &str = "rh::check_context<Message, Reply>(context, context);";
    let actor = registry.get_mut(schema.type_id()).expect("it was registered just now");
    assert_eq!(actor.cuda_functions.matches(CHECK).count(), 1, "where a handler begins in {}", actor.cuda_functions);
    let rows: Vec<String> = states(schema).iter().map(|state| format!("{{{}}}", comma_separated(state))).collect();
    let begin = format!(
        "namespace rh_{} {{
RH_FN void suite_begin(T_State& state, rh::u64 stamp) {{
    alignas(8) static constexpr rh::u8 states[{STATES}][{}] = {{{}}};
    if ((stamp & {BEGIN}u) == {BEGIN}u) load(state, states[stamp >> 12 & {}u]);
}}
}}
",
        actor.module,
        schema.state.size().next_multiple_of(8),
        rows.join(",\n        "),
        STATES - 1,
    );
    let handler = actor.cuda_functions.replace(CHECK, &format!("{CHECK} suite_begin(state, context.header.hlc);"));
    actor.cuda_functions = (begin + &handler).leak();
}

fn comma_separated(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| byte.to_string()).collect::<Vec<_>>().join(",")
}

fn run_group(
    suite: &Suite,
    kernel: &Kernel,
    specimens: &[Specimen],
    seeds: &[u64],
    tally: &mut Tally,
    differ: &mut Vec<String>,
) -> Result<(), Failed> {
    let mut random = Random::new(seeds[0]);
    let keys: Vec<Key> = (0..ACTORS).map(|_| Key(random.bits())).collect();
    let owners = Owners::from_fn(|shard| if keys.iter().any(|key| shard_of(*key) == shard) { 0 } else { AWAY });
    let mut group = Group {
        device: Device::start_with(kernel, &owners)?,
        owners,
        waiting: HashMap::new(),
        stamp: 1 << 63,
        messages: suite.size(8, 25),
    };
    for (specimen, seed) in specimens.iter().zip(seeds) {
        for key in &keys {
            if let Err(why) = group.compare(specimen, *seed, *key, tally) {
                differ.push(format!(
                    "the program of seed {seed}: {why}; natively against C++ again with: RINGHOLD_PROGRAMS=1 \
                     RINGHOLD_PROGRAM_SEED={seed} cargo test --workspace --test differential random_programs -- --include-ignored"
                ));
                break;
            }
        }
    }
    group.end(differ)
}

struct Group<'a> {
    device: Device<'a>,
    owners: Owners,
    /// The delayed messages that each type has sent. They arrive when they are due, or when the device ends.
    waiting: HashMap<TypeId, Vec<(ActorId, Vec<u8>)>>,
    /// The last stamp given to a message.
    stamp: u64,
    /// Messages per actor.
    messages: u32,
}

impl Group<'_> {
    /// Sends messages to a new actor of a program, and compares the results.
    fn compare(&mut self, specimen: &Specimen, seed: u64, key: Key, tally: &mut Tally) -> Result<(), String> {
        let subject = &specimen.subject;
        let schema = (subject.schema)();
        let own_type = schema.type_id();
        let id = ActorId::new(own_type, key);
        let (types, states) = (types(own_type), states(&schema));
        let mut random = Random::new(seed ^ key.0);
        // There is no actor yet, and none after it has stopped.
        let mut state: Option<Vec<u8>> = None;
        let mut handled = 0;
        for step in 0..self.messages {
            let message = values::value(&schema.message, &types, &mut random);
            let sender = ActorId::new(*random.pick(&types), Key(random.bits() >> random.below(64)));
            // Advance by more than the device's clock ticks meanwhile.
            self.stamp = (self.stamp + (1 << 20) + (random.bits() >> 30)) & !BEGIN;
            let mut native_state = state.clone().unwrap_or_else(|| vec![0; schema.state.size()]);
            if random.chance(50) {
                native_state.clone_from(&states[(self.stamp >> 12) as usize % STATES]);
                self.stamp |= BEGIN;
            }
            let now = Hlc(self.stamp + 1);
            let number = if state.is_some() { handled + 1 } else { 1 };
            let native =
                (subject.run)(&mut native_state, &message, Delivery { number, ..Delivery::ask(id, sender, now) });
            // Such a send would be delivered and run on this device, so skip to the next message.
            let comes_back = |sent: &Sent| sent.message_type.is_some() && self.owners.of(sent.to.key) != AWAY;
            if native.sends.iter().any(comes_back) {
                continue;
            }
            handled = number;
            tally.messages += 1;
            tally.sends += native.sends.len() as u64;
            tally.replies += u64::from(native.reply.is_some());
            tally.faults += u64::from(native.fault.is_some());
            tally.stops += u64::from(native.stopped);
            state = (!native.stopped).then(|| (specimen.tidy)(&native_state));

            let header = Header::new(Kind::Ask, id, sender, message.len(), Hlc(self.stamp));
            self.device.push_message(&header, &message)?;
            let about = || format!("message {step} to {key:?}, {}", hex::encode(&message));
            self.take_all(id, sender, &native).map_err(|why| format!("{}: {why}", about()))?;
            let ours = self.device.inspect(id, schema.state.size())?;
            expect(ours == state, || {
                let [state, ours] = [&state, &ours].map(|of| of.as_ref().map_or("no actor".into(), hex::encode));
                format!("{} leaves, natively, {state}, and on the device {ours}", about())
            })?;
        }
        Ok(())
    }

    /// Waits for the answer and the immediate sends. Delayed sends of earlier messages may arrive in between.
    fn take_all(&mut self, id: ActorId, sender: ActorId, native: &Outcome) -> Result<(), String> {
        let (at_once, later): (Vec<&Sent>, Vec<&Sent>) =
            native.sends.iter().partition(|sent| sent.delay_us == 0 || sent.message_type.is_none());
        let later = later.into_iter().map(|sent| (sent.to, sent.payload.clone()));
        self.waiting.entry(id.type_id).or_default().extend(later);
        let (mut at_once, mut answered) = (at_once.into_iter(), false);
        let (mut expected, began) = (at_once.next(), Instant::now());
        while !answered || expected.is_some() {
            self.device.collect();
            if self.device.answers.is_empty() {
                expect(began.elapsed() < PATIENCE, || {
                    let answered = if answered { "is there" } else { "is not" };
                    format!(
                        "natively {native:02x?}; on the device, the answer {answered}, and still to come is {expected:02x?}"
                    )
                })?;
                self.device.pause(began, "answer")?;
            }
            for (header, payload) in std::mem::take(&mut self.device.answers) {
                let is_answer = header.is(Kind::Reply) || header.is(Kind::Error);
                if is_answer && !answered && header.from() == id && header.to() == sender {
                    expect(is_outcome(native, &header, &payload), || {
                        let reason = header.reason();
                        format!("natively {native:02x?}; on the device the answer is {reason:?}, {payload:02x?}")
                    })?;
                    answered = true;
                } else if expected.is_some_and(|sent| is_sent(sent, id, &header, &payload)) {
                    expected = at_once.next();
                } else if !self.was_due(&header, &payload) {
                    return Err(format!(
                        "natively {native:02x?}; from the device comes {header:?}, {payload:02x?}, where {expected:02x?} was \
                         to come"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Removes a message from the expected delayed sends, and returns whether it was among them.
    fn was_due(&mut self, header: &Header, payload: &[u8]) -> bool {
        let Some(waiting) = self.waiting.get_mut(&header.from().type_id) else { return false };
        let found = waiting.iter().position(|(to, bytes)| *to == header.to() && bytes == payload);
        found.map(|at| waiting.swap_remove(at)).is_some()
    }

    /// Stops the device. The remaining delayed messages must arrive now, and nothing else.
    fn end(mut self, differ: &mut Vec<String>) -> Result<(), Failed> {
        self.device.stop()?;
        for (header, payload) in std::mem::take(&mut self.device.answers) {
            let given_up = header.is(Kind::DeadLetter) && header.reason() == Some(Reason::Stopping);
            if !(given_up || header.is(Kind::Tell)) || !self.was_due(&header, &payload) {
                differ
                    .push(format!("at the end of the device comes {header:?}, {payload:02x?}, which nobody has sent"));
            }
        }
        let lost: Vec<_> = self.waiting.iter().filter(|(_, waiting)| !waiting.is_empty()).collect();
        if !lost.is_empty() {
            differ.push(format!("sent for later, and neither delivered nor given up: {lost:02x?}"));
        }
        Ok(())
    }
}

/// Returns whether an answer matches the native outcome.
fn is_outcome(native: &Outcome, header: &Header, payload: &[u8]) -> bool {
    match (&native.fault, &native.reply) {
        (Some(fault), _) => {
            let reason = Reason::from(fault.kind);
            let site = Site { line: fault.line, check: native.check };
            header.reason() == Some(reason) && Site::from_error(payload) == Some(site)
        }
        (None, Some(reply)) => header.is(Kind::Reply) && payload == reply,
        (None, None) => header.reason() == Some(Reason::NoReply),
    }
}

/// Returns whether a message matches the one that an actor sent.
fn is_sent(sent: &Sent, from: ActorId, header: &Header, payload: &[u8]) -> bool {
    let kind = match sent.message_type {
        Some(_) => header.is(Kind::Tell),
        None => header.is(Kind::DeadLetter) && header.reason() == Some(Reason::WrongType),
    };
    kind && header.from() == from && header.to() == sent.to && payload == sent.payload
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// Returns the registry and sizes for a kernel with the first `count` programs.
    pub fn first(count: usize, usual: Sizes) -> (Registry, Sizes) {
        recipe(&list::subjects()[..count.min(list::SOURCES.len())], usual).expect("the programs fit")
    }
}
