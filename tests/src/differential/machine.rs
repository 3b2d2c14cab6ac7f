//! Compares a compiled-in actor type with the same type from a source file, through the functions that a worker calls.
//!
//! Both sides use a real outbox, so the comparison covers more than the one with C++: every header, the queue that it goes to,
//! tenants, traces, forwarded asks, cancelled timers, and messages that are too large.

use std::ptr::NonNull;

use ringhold_actor::event::Event;
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::json::TypeNames;
use ringhold_actor::log_line::LogLine;
use ringhold_actor::message::{HEADER_BYTES, Header, Kind};
use ringhold_actor::outbox::{AWAY, Outbox, Owners, PARKED, RunFlags};
use ringhold_actor::registry::{ActorType, Registry, RunResult};
use ringhold_actor::timer::TIMERS;

use super::compare::{hex, json};
use super::random::Random;
use super::{Mismatch, Plan, Subject, Tally, values};

/// The type of a waiting asker is a shard's number.
const ASKER: TypeId = TypeId(3);

/// Compiles a source file, and returns its types.
///
/// # Panics
/// If the file is refused.
pub fn load(source: &str) -> Registry {
    let (_, program) = ringhold_source::compile(source).unwrap_or_else(|refusal| panic!("{refusal:#?} in\n{source}"));
    let mut registry = Registry::new();
    // SAFETY: this process has compiled it.
    unsafe { program.register(&mut registry) }.expect("the file is valid");
    registry
}

/// Runs random sequences of messages through a subject and through its namesake in `loaded`.
///
/// # Panics
/// If the two types differ in anything but their behaviour.
pub fn compare(subject: &Subject, loaded: &Registry, plan: Plan) -> Result<Tally, Box<Mismatch>> {
    let mut own = Registry::new();
    (subject.register)(&mut own).expect("the registry is empty");
    let native = &own.types()[0];
    let compiled = loaded.get(native.type_id).expect("the file has the type");
    assert_eq!(description(native), description(compiled));
    assert!(compiled.stack_bytes >= native.stack_bytes);
    let types = [native.type_id, ASKER, TIMERS].into_iter().chain(loaded.types().iter().map(|of| of.type_id));
    let pair = Pair { native, compiled, types: types.collect(), plan };
    let thread = std::thread::Builder::new().stack_size((8 << 20) + compiled.stack_bytes);
    let all = || {
        let mut tally = Tally::default();
        (0..plan.sequences).try_for_each(|number| pair.sequence(number, &mut tally)).map(|()| tally)
    };
    std::thread::scope(|scope| thread.spawn_scoped(scope, all).expect("a thread starts").join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn description(of: &ActorType) -> impl PartialEq + std::fmt::Debug {
    let formers: Vec<_> = of.formers.iter().map(|former| (former.version, former.layout_hash)).collect();
    let sizes = [of.state_bytes, of.message_bytes, of.reply_bytes, of.cuda_spare_bytes];
    let texts = (of.module, of.log_lines, &of.causes, of.cuda_types, of.cuda_functions);
    (&of.schema, of.layout_hash, of.version, formers, sizes, of.event_bytes, of.undoes_effects, texts)
}

struct Pair<'a> {
    native: &'a ActorType,
    compiled: &'a ActorType,
    /// The types that random ids have.
    types: Vec<TypeId>,
    plan: Plan,
}

/// How a message reaches its actor, and the worker that runs it.
#[derive(Debug)]
struct Circumstances {
    header: Header,
    number: u64,
    /// The asker, if another actor has forwarded the ask.
    forwarded: Option<ActorId>,
    mark: u32,
    hops: Option<u8>,
    is_alone: bool,
    payload_bytes_max: usize,
}

/// Everything that a worker can observe of a run.
#[derive(Debug, PartialEq)]
struct Observed {
    result: u64,
    /// Each with the number of its queue, or `None` and its delay.
    messages: Vec<(Option<usize>, u64, Header, Vec<u8>)>,
    logged: Vec<LogLine>,
    traced: Vec<(u64, bool)>,
    flags: [bool; 3],
    counts: [u64; 3],
    state: Vec<u8>,
}

impl Pair<'_> {
    fn sequence(&self, sequence: u32, tally: &mut Tally) -> Result<(), Box<Mismatch>> {
        let (schema, random) = (&self.native.schema, &mut Random::new(self.plan.seed ^ u64::from(sequence) << 32));
        let mut state = vec![0; schema.state.size()];
        if sequence % 2 == 1 {
            state = values::value(&schema.state, &self.types, random);
        }
        let mut damaged = state.clone();
        damage(&mut damaged, random);
        let [native, compiled] =
            [self.native, self.compiled].map(|of| Side::load(of, &damaged).map(|side| side.state()));
        assert_eq!(native, compiled, "`{}` loads {}", schema.name, hex(&damaged));
        let mut sides = [self.native, self.compiled].map(|of| Side::load(of, &state).expect("the state is valid"));
        let (key, mut sent) = (Key(random.bits() >> random.below(64)), Vec::new());
        for step in 0..1 + random.below(self.plan.messages_max) {
            // Only the actor's own messages have timers that are not cancelled.
            let returned = (!sent.is_empty() && random.chance(30)).then(|| sent.swap_remove(random.below(sent.len())));
            let mut message = returned.unwrap_or_else(|| values::message(schema, &self.types, random));
            if random.chance(10) {
                damage(&mut message, random);
            }
            let circumstances = self.circumstances(key, step, random);
            let [native, compiled] = sides.each_mut().map(|side| side.run(&message, &circumstances));
            if native != compiled {
                let names = TypeNames::of(std::slice::from_ref(schema));
                let shown =
                    |of: &Observed| format!("{of:?}, whose state is {}", json(&schema.state, &of.state, &names));
                return Err(Box::new(Mismatch {
                    name: schema.name.clone(),
                    seed: self.plan.seed,
                    sequence,
                    step,
                    state_before: json(&schema.state, &state, &names).to_string(),
                    message: format!(
                        "{} ({}), {circumstances:?}",
                        json(&schema.message, &message, &names),
                        hex(&message)
                    ),
                    differences: vec![
                        format!("native: {}", shown(&native)),
                        format!("from source: {}", shown(&compiled)),
                    ],
                }));
            }
            let count = |kind| native.messages.iter().filter(|(.., header, _)| header.is(kind)).count() as u64;
            let (faults, stops) = (RunResult(native.result).as_fault().is_some().into(), native.flags[1].into());
            let events = native.messages.iter().filter_map(|(.., header, payload)| Event::read(header, payload));
            let events = events.count() as u64;
            let sends = count(Kind::Tell) - events;
            tally.add(Tally { messages: 1, faults, replies: count(Kind::Reply), sends, events, stops });
            let is_own = |header: &Header| header.to().type_id == schema.type_id() && header.len() == message.len();
            sent.extend(
                native.messages.into_iter().filter(|(.., header, _)| is_own(header)).map(|(.., payload)| payload),
            );
            state = native.state;
        }
        Ok(())
    }

    fn circumstances(&self, key: Key, step: usize, random: &mut Random) -> Circumstances {
        let mark = if random.chance(10) { 1 << random.below(32) } else { 0 };
        let to = ActorId::new(TypeId(self.native.type_id.0 ^ mark), key);
        let from_type = if random.chance(40) { TypeId::CLIENT } else { *random.pick(&self.types) };
        let from = ActorId::new(from_type, Key(random.bits() >> random.below(64)));
        let kind = if random.chance(70) { Kind::Ask } else { Kind::Tell };
        let payload_bytes_max = if random.chance(5) { random.below(40) } else { 4_000 };
        Circumstances {
            header: Header::new(kind, to, from, self.native.message_bytes, Hlc(random.bits() >> 2)),
            number: step as u64 + 1,
            forwarded: (kind == Kind::Tell && random.chance(50)).then(|| ActorId::new(ASKER, Key(random.bits()))),
            mark,
            hops: random.chance(10).then_some(1),
            is_alone: random.chance(50),
            // Events always fit, unlike messages and replies.
            payload_bytes_max: payload_bytes_max.max(self.native.event_bytes.unwrap_or(0)),
        }
    }
}

fn damage(bytes: &mut [u8], random: &mut Random) {
    if !bytes.is_empty() {
        bytes[random.below(bytes.len())] = random.bits() as u8;
    }
}

/// An actor as a worker holds it.
struct Side<'a> {
    of: &'a ActorType,
    memory: Vec<u64>,
}

impl<'a> Side<'a> {
    fn load(of: &'a ActorType, state: &[u8]) -> Option<Side<'a>> {
        // The padding is not zero, as in a slot that has been used before.
        let mut memory = vec![u64::MAX; of.state_bytes.div_ceil(8)];
        // SAFETY: both have the size of a state.
        unsafe { (of.load)(state.as_ptr(), memory.as_mut_ptr().cast()) }.then_some(Side { of, memory })
    }

    fn state(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.of.state_bytes];
        // SAFETY: the memory holds a state, and the bytes have its size.
        unsafe { (self.of.store)(self.memory.as_ptr().cast(), bytes.as_mut_ptr()) };
        bytes
    }

    fn run(&mut self, payload: &[u8], circumstances: &Circumstances) -> Observed {
        let mut outbox = outbox(circumstances, self.of.undoes_effects);
        let mut message = vec![0u64; (HEADER_BYTES + payload.len()).div_ceil(8)];
        let header = NonNull::from(&mut message[..]).cast::<Header>();
        // SAFETY: there is room for the message, and the memory holds a state of its type.
        let result = unsafe {
            header.write(circumstances.header);
            header.add(1).cast::<u8>().as_ptr().copy_from(payload.as_ptr(), payload.len());
            (self.of.run)(self.memory.as_mut_ptr().cast(), header, circumstances.number, &mut outbox)
        };
        if result != RunResult::DONE {
            outbox.undo();
        }
        assert!(outbox.served.is_empty(), "a worker would keep these askers for ever");
        let mut messages: Vec<_> =
            outbox.timers.drain(..).map(|timer| (None, timer.delay_us, timer.header, timer.payload.into())).collect();
        let queues = [&mut outbox.here, &mut outbox.replies, &mut outbox.away, &mut outbox.parked];
        for (number, queue) in queues.into_iter().chain(&mut outbox.others).enumerate() {
            queue.drain(|header, payload| {
                messages.push((Some(number), 0, *header, payload.to_vec()));
                true
            });
        }
        Observed {
            result: result.0,
            messages,
            flags: [RunFlags::REPLIED, RunFlags::STOPPED, RunFlags::LOGGED].map(|flag| outbox.done.any(flag)),
            counts: [outbox.hlc.0, outbox.replies_unasked, outbox.dead],
            logged: outbox.logged,
            traced: outbox.led_to,
            state: self.state(),
        }
    }
}

fn outbox(circumstances: &Circumstances, undoes_effects: bool) -> Outbox {
    static OWNERS: std::sync::LazyLock<[Owners; 2]> =
        std::sync::LazyLock::new(|| [Owners::from_fn(|shard| [0, 1, AWAY, PARKED][shard % 4]), Owners::all_here(1)]);
    let Circumstances { header, forwarded, mark, hops, is_alone, payload_bytes_max, .. } = *circumstances;
    let mut outbox = Outbox::new(0, 2, OWNERS[usize::from(is_alone)].clone(), payload_bytes_max);
    (outbox.hlc, outbox.mark, outbox.asker) = (Hlc(header.hlc), mark, forwarded.unwrap_or_default());
    outbox.trace(hops);
    let flags = [
        (header.is(Kind::Ask) || forwarded.is_some(), RunFlags::ASKED),
        (forwarded.is_some(), RunFlags::HANDED_ON),
        (undoes_effects, RunFlags::UNDOABLE),
    ];
    outbox
        .begin(flags.into_iter().filter(|(is_set, _)| *is_set).fold(RunFlags::default(), |all, (_, flag)| all | flag));
    outbox
}
