//! Runs one handler in isolation and records everything that it does, for tests and for comparisons between devices.
//!
//! It also lets a test report that it cannot run on this machine.

use std::fmt::Display;
use std::io::Write;
use std::sync::LazyLock;

use crate::actor::{Actor, Context, Fault, MessageOf};
use crate::asker::read_answer;
use crate::event::Event;
use crate::handler::random::Dice;
use crate::hlc::Hlc;
use crate::id::{ActorId, TypeId, claim_key};
use crate::log_line::LogLine;
use crate::message::{Header, Kind};
use crate::outbox::{Outbox, Owners, RunFlags};
use crate::plain::Plain;
use crate::stack;

/// How a message reaches its actor.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    /// A tell or an ask.
    pub kind: Kind,
    /// The receiver.
    pub id: ActorId,
    /// The sender.
    pub sender: ActorId,
    /// The time of the handler's run.
    pub now: Hlc,
    /// Which of the actor's messages it is, from 1. Random numbers depend on it.
    pub number: u64,
}

impl Delivery {
    /// Returns an ask that is the actor's first message.
    pub fn ask(id: ActorId, sender: ActorId, now: Hlc) -> Delivery {
        Delivery { kind: Kind::Ask, id, sender, now, number: 1 }
    }
}

/// The effects of one run of a handler.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The fault, if any. After a fault, all other fields except `check` and `logged` are empty, and the state is unchanged.
    pub fault: Option<Fault>,
    /// The [number](crate::cause::Site::check) of the check that has failed.
    pub check: u8,
    /// The sent messages, in order.
    pub sends: Vec<Sent>,
    /// The bytes of the first reply.
    pub reply: Option<Vec<u8>>,
    /// The number of replies after the first.
    pub replies_extra: u32,
    /// Whether the handler stopped its actor.
    pub stopped: bool,
    /// Replies to asks of other actors or earlier messages, made with `ctx.answer`.
    pub answers: Vec<Vec<u8>>,
    /// The emitted events, in order. Each is a reply, followed by the stored text of the actor's key.
    pub events: Vec<Vec<u8>>,
    /// The logged lines, even if the run ended in a fault.
    pub logged: Vec<LogLine>,
}

/// A message that a handler has sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sent {
    /// The delay, or zero for an immediate send.
    pub delay_us: u64,
    /// The receiver.
    pub to: ActorId,
    /// The message's actor type. `None` if the receiver has a different type, which makes the message a dead letter.
    pub message_type: Option<TypeId>,
    /// The encoded message.
    pub payload: Vec<u8>,
}

/// Runs `A`'s handler over `state` (the bytes of its `State`), as if the message were an ask and the actor's first.
///
/// # Panics
/// If `state` or `message` are not bytes of their types.
pub fn run<A: Actor>(state: &mut [u8], message: &[u8], id: ActorId, sender: ActorId, now: Hlc) -> Outcome {
    run_as::<A>(Kind::Ask, state, message, id, sender, now)
}

/// Like [`run`], for a message of this kind, a tell or an ask.
///
/// # Panics
/// As [`run`].
pub fn run_as<A: Actor>(
    kind: Kind,
    state: &mut [u8],
    message: &[u8],
    id: ActorId,
    sender: ActorId,
    now: Hlc,
) -> Outcome {
    deliver::<A>(state, message, Delivery { kind, ..Delivery::ask(id, sender, now) })
}

/// Like [`run`], for any delivery.
///
/// # Panics
/// As [`run`].
pub fn deliver<A: Actor>(state: &mut [u8], payload: &[u8], delivery: Delivery) -> Outcome {
    let mut value = A::State::boxed(state).expect("the bytes of a state");
    let outcome = deliver_to::<A>(&mut value, &mut state[A::State::SIZE..], payload, delivery);
    // SAFETY: `boxed` has checked that the slice holds SIZE bytes.
    unsafe { value.write(state.as_mut_ptr()) };
    outcome
}

/// Like [`deliver`], but modifies a decoded state in place. `key` has room for the text of the actor's key.
///
/// # Panics
/// If `payload` is not the bytes of a message.
pub fn deliver_to<A: Actor>(state: &mut A::State, key: &mut [u8], payload: &[u8], delivery: Delivery) -> Outcome {
    stack::with(A::STACK_BYTES, || handle::<A>(state, &mut key[..A::KEY.bytes()], payload, delivery))
}

fn handle<A: Actor>(state: &mut A::State, key: &mut [u8], payload: &[u8], delivery: Delivery) -> Outcome {
    static HERE: LazyLock<Owners> = LazyLock::new(|| Owners::all_here(1));
    let Delivery { kind, id, sender, now, number } = delivery;
    let mut outbox = Outbox::new(0, 1, HERE.clone(), usize::MAX);
    let message = A::Message::from_bytes(payload).expect("the bytes of a message");
    let dice = Dice::new(number, &payload[..A::Message::PAYLOAD_BYTES]);
    let header = Header::new(kind, id, sender, A::Message::PAYLOAD_BYTES, now);
    outbox.hlc = now;
    let asked = if kind == Kind::Ask { RunFlags::ASKED } else { RunFlags::default() };
    outbox.begin(asked | RunFlags::UNDOABLE);
    let claimed = claim_key(key, &payload[A::Message::SIZE..][..A::KEY.bytes()]);
    let mut context = Context::new(&header, key, &mut outbox, dice);
    match claimed.and_then(|()| A::handle(state, message, &mut context)) {
        Ok(()) => record(outbox),
        Err(fault) => {
            Outcome { fault: Some(fault), check: context.failed_check, logged: outbox.logged, ..Outcome::default() }
        }
    }
}

/// Repeatable random numbers for tests, from a seed: SplitMix64 (Steele, Lea and Flood, 2014).
#[doc(hidden)]
pub struct Random(pub u64);

impl Random {
    /// Returns 64 random bits.
    pub fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number below `limit`, which must not be zero.
    pub fn below(&mut self, limit: u64) -> u64 {
        self.bits() % limit
    }

    /// Returns true in `percent` of a hundred cases.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// Returns one of the items.
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.below(from.len() as u64) as usize]
    }
}

/// Returns the compiler options for the sanitizer that `RINGHOLD_SANITIZER` names, if any: `thread` or `address`. Its
/// library must be preloaded.
pub fn sanitizer() -> Vec<&'static str> {
    match std::env::var("RINGHOLD_SANITIZER").as_deref() {
        Ok("thread") => vec!["-fsanitize=thread", "-O1", "-g1"],
        Ok("address") => vec!["-fsanitize=address", "-O0", "-g1"],
        Ok(other) => panic!("RINGHOLD_SANITIZER is `{other}`: it must be `thread` or `address`"),
        Err(_) => vec![],
    }
}

/// Reports that the calling test is skipped, and why. It writes directly to stderr, because the test harness hides the `println!`
/// output of a test that passes.
pub fn skipped(why: impl Display) {
    let thread = std::thread::current();
    // One write, so that the output of other tests cannot split the line.
    let line = format!("skipped: {}: {why}\n", thread.name().unwrap_or("a test"));
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// Collects the outbox's queues into one record. Every send took a stamp, so the stamps give their order.
fn record(mut outbox: Outbox) -> Outcome {
    let mut sends: Vec<(u64, Sent)> = Vec::new();
    let (mut reply, mut answers) = (None, Vec::new());
    let mut events = Vec::new();
    for (queue, dead) in [(&mut outbox.here, false), (&mut outbox.away, true)] {
        queue.drain(|header, payload| {
            if let Some(Event { value, key }) = Event::read(header, payload) {
                events.push([value, key].concat());
                return true;
            }
            if let Some((answer, reply)) = read_answer(header, payload).filter(|_| header.is_for_dispatcher()) {
                answers.extend(answer.is(Kind::Reply).then(|| reply.to_vec()));
                return true;
            }
            let message_type = (!dead).then_some(header.to().type_id);
            sends.push((header.hlc, Sent { delay_us: 0, to: header.to(), message_type, payload: payload.to_vec() }));
            true
        });
    }
    for timer in outbox.timers {
        let message_type = Some(timer.header.to().type_id);
        let sent =
            Sent { delay_us: timer.delay_us, to: timer.header.to(), message_type, payload: timer.payload.into_vec() };
        sends.push((timer.header.hlc, sent));
    }
    sends.sort_by_key(|(stamp, _)| *stamp);
    outbox.replies.drain(|header, payload| {
        // A notice that the answer comes later is not a reply.
        reply = (!header.is_handed_on()).then(|| payload.to_vec());
        true
    });
    Outcome {
        fault: None,
        check: 0,
        sends: sends.into_iter().map(|(_, sent)| sent).collect(),
        reply,
        answers,
        events,
        replies_extra: outbox.replies_unasked as u32,
        stopped: outbox.done.any(RunFlags::STOPPED),
        logged: outbox.logged,
    }
}
