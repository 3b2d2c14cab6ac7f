//! Runs handlers without a node, for unit tests of actors. The test controls state and time, and inspects replies,
//! events and sent messages.
//!
//! ```
//! #[ringhold::actor]
//! pub mod shelf {
//!     pub struct State {
//!         pub books: u32,
//!     }
//!
//!     pub enum Message {
//!         Put { books: u32 },
//!         Dust,
//!     }
//!
//!     pub enum Reply {
//!         Holds { books: u32 },
//!     }
//!
//!     pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
//!         match message {
//!             Message::Put { books } => {
//!                 state.books += books;
//!                 ctx.send_after(1_000_000, ctx.id(), Message::Dust);
//!             }
//!             Message::Dust => ctx.send(id(ctx.id().key() + 1), Message::Dust),
//!         }
//!         ctx.reply(Reply::Holds { books: state.books });
//!     }
//! }
//!
//! use std::time::Duration;
//!
//! use shelf::{Message, Reply};
//!
//! let mut shelf = ringhold::testing::actor::<shelf::Actor>(7u64);
//! assert_eq!(shelf.ask(Message::Put { books: 3 }), Some(Reply::Holds { books: 3 }));
//! assert_eq!(shelf.sent::<Message>(), []);
//! shelf.pass(Duration::from_secs(1));
//! assert_eq!(shelf.sent::<Message>(), [(shelf::id(8), Message::Dust)]);
//! ```

use std::time::Duration;

use ringhold_actor::actor::{Actor, Fault, FaultKind, MessageOf};
use ringhold_actor::cause::{Causes, Site};
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, AsKey, FullKey};
use ringhold_actor::message::Kind;
use ringhold_actor::plain::{Plain, write_initial};
use ringhold_actor::timer::is_cancelled;
use ringhold_actor::trial::{self, Delivery, Outcome, Sent};

/// When a test begins: 2026-01-01, in microseconds since the Unix epoch. As on a node, a time is never 0.
const START_US: u64 = 1_767_225_600_000_000;

/// An actor under test. It is on the heap, because its state may be too large for a stack.
pub type Tested<A> = Box<TestedActor<A>>;

/// An actor without a node. Its messages are recorded and not delivered, except for delayed messages to itself: see
/// [`TestedActor::pass`].
pub struct TestedActor<A: Actor> {
    /// The actor's state, which the test may read and change between messages.
    pub state: A::State,
    around: Environment,
}

/// The data that a node would keep for an actor besides its state.
struct Environment {
    id: ActorId,
    /// The key as it follows a message or a state.
    key: Vec<u8>,
    now_us: u64,
    /// Messages that it has had since it began.
    handled: u64,
    sent: Vec<Sent>,
    /// Messages to itself, and when they are due.
    later: Vec<(u64, Sent)>,
    logged: Vec<String>,
    cause: Option<String>,
    answers: Vec<Vec<u8>>,
    events: Vec<Vec<u8>>,
}

/// Makes an actor that has had no message: its fields have their defaults, or are zero.
///
/// # Panics
/// If the key is not one of this type.
pub fn actor<A: Actor>(key: impl AsKey) -> Tested<A> {
    let full = FullKey::of::<A, _>(key).expect("invalid key");
    let mut key = vec![0; A::KEY.room(A::Message::ALIGN)];
    full.fill(&mut key);
    let mut tested = Box::<TestedActor<A>>::new_uninit();
    let at = tested.as_mut_ptr();
    let (id, sent, later, logged, answers) =
        (ActorId::new(A::TYPE, full.key), Vec::new(), Vec::new(), Vec::new(), Vec::new());
    // SAFETY: both fields are written, each into its own place in the box.
    unsafe {
        write_initial(&raw mut (*at).state);
        (&raw mut (*at).around).write(Environment {
            id,
            key,
            now_us: START_US,
            handled: 0,
            sent,
            later,
            logged,
            cause: None,
            answers,
            events: Vec::new(),
        });
        tested.assume_init()
    }
}

impl<A: Actor> TestedActor<A> {
    /// Runs a message as a tell.
    ///
    /// # Panics
    /// If the handler faults.
    #[track_caller]
    pub fn tell(&mut self, message: A::Message) {
        self.run(Kind::Tell, &message).unwrap_or_else(|fault| self.fail(fault));
    }

    /// Runs a message, and returns the reply. There is none if the handler gives none, or leaves it to another.
    ///
    /// # Panics
    /// If the handler faults.
    #[track_caller]
    pub fn ask(&mut self, message: A::Message) -> Option<A::Reply> {
        self.try_ask(message).unwrap_or_else(|fault| self.fail(fault))
    }

    /// Like [`TestedActor::ask`], for tests that expect a fault. A handler that faults changes, sends and emits nothing.
    ///
    /// # Errors
    /// If the handler faults.
    pub fn try_ask(&mut self, message: A::Message) -> Result<Option<A::Reply>, Fault> {
        let reply = self.run(Kind::Ask, &message)?;
        Ok(reply.map(|bytes| A::Reply::from_bytes(&bytes).expect("a handler replies with its type")))
    }

    /// Takes the messages of one type that the actor has sent so far, each with its receiver. Delayed messages to other
    /// actors are included immediately.
    pub fn sent<M: MessageOf>(&mut self) -> Vec<(ActorId, M)> {
        let sent = self.around.sent.extract_if(.., |sent| sent.message_type == Some(M::Actor::TYPE));
        // A forwarded message is followed by its asker.
        let message =
            |sent: &Sent| M::from_bytes(&sent.payload[..M::SIZE]).expect("a handler sends messages of the type");
        sent.map(|sent| (sent.to, message(&sent))).collect()
    }

    /// Takes out the replies that the actor has given later, with `ctx.answer`, or to the asks of other actors of its type.
    pub fn answers(&mut self) -> Vec<A::Reply> {
        let answers = std::mem::take(&mut self.around.answers);
        answers.iter().map(|bytes| A::Reply::from_bytes(bytes).expect("a handler answers with its type")).collect()
    }

    /// Takes out the events that the actor has emitted so far.
    pub fn emitted(&mut self) -> Vec<A::Reply> {
        let events = std::mem::take(&mut self.around.events);
        // An event is followed by its actor's key.
        let value = |bytes: &Vec<u8>| A::Reply::from_bytes(&bytes[..A::Reply::SIZE]).expect("a handler emits replies");
        events.iter().map(value).collect()
    }

    /// Takes out the lines that the actor has logged so far.
    pub fn logged(&mut self) -> Vec<String> {
        std::mem::take(&mut self.around.logged)
    }

    /// The time, as the next message finds it in `ctx.now_us()`.
    pub fn now_us(&self) -> u64 {
        self.around.now_us
    }

    /// Advances the clock, and runs the actor's delayed messages to itself that become due.
    ///
    /// # Panics
    /// If a handler faults.
    #[track_caller]
    pub fn pass(&mut self, time: Duration) {
        let until = self.around.now_us + time.as_micros() as u64;
        while let Some(next) = (0..self.around.later.len()).min_by_key(|at| self.around.later[*at].0)
            && self.around.later[next].0 <= until
        {
            let (due, sent) = self.around.later.remove(next);
            self.around.now_us = due;
            self.tell(A::Message::from_bytes(&sent.payload).expect("a handler sends messages of the type"));
        }
        self.around.now_us = until;
    }

    /// Returns the cause of the last message's fault, such as `overflow` or the text of an assertion.
    pub fn fault_cause(&self) -> Option<&str> {
        self.around.cause.as_deref()
    }

    fn fail(&self, fault: Fault) -> ! {
        match self.fault_cause().filter(|_| fault.kind == FaultKind::Assertion) {
            Some(cause) => panic!("the handler faulted: {fault}: {cause}"),
            None => panic!("the handler faulted: {fault}"),
        }
    }

    fn run(&mut self, kind: Kind, message: &A::Message) -> Result<Option<Vec<u8>>, Fault> {
        let now = Hlc::at_us(self.around.now_us);
        let number = self.around.handled + 1;
        // A cancelled timer creates no actor, so it must not change the random numbers of the next one.
        if self.around.handled > 0 || !is_cancelled(&self.state, message) {
            self.around.handled = number;
        }
        let delivery = Delivery { kind, id: self.around.id, sender: ActorId::default(), now, number };
        let payload = [&message.to_bytes()[..], &self.around.key].concat();
        let ran = trial::deliver_to::<A>(&mut self.state, &mut self.around.key, &payload, delivery);
        let Outcome { fault, check, sends, reply, stopped, logged, answers, events, .. } = ran;
        self.around.answers.extend(answers);
        self.around.events.extend(events);
        self.around.logged.extend(logged.iter().map(|line| line.text(A::LOG_LINES)));
        self.around.cause = fault.and_then(|Fault { kind, line }| {
            Causes::of(A::CHECKS).get(kind.into(), Site { line, check }).map(String::from)
        });
        if let Some(fault) = fault {
            return Err(fault);
        }
        if stopped {
            // SAFETY: a reference is aligned and valid for writes.
            unsafe { write_initial(&mut self.state) };
            self.around.handled = 0;
        }
        for sent in sends {
            match sent.to == self.around.id && sent.delay_us > 0 {
                true => self.around.later.push((self.around.now_us + sent.delay_us, sent)),
                false => self.around.sent.push(sent),
            }
        }
        Ok(reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shipped::{account, counter};

    #[ringhold::actor]
    mod door {
        pub struct State {
            pub is_open: bool,
            pub closing: Timer,
        }

        pub enum Message {
            Open,
            Hold,
            Close { timer: Timer },
        }

        pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
            match message {
                Message::Open => {
                    state.is_open = true;
                    state.closing = ctx.timer();
                    ctx.send_after(5_000_000, ctx.id(), Message::Close { timer: state.closing });
                }
                Message::Hold => state.closing.cancel(),
                Message::Close { .. } => {
                    state.is_open = false;
                    ctx.log("closed at {}", ctx.now_us());
                }
            }
        }
    }

    /// Lets the one that waits in as soon as there is room.
    #[ringhold::actor]
    mod queue {
        pub struct State {
            pub room: u32,
            pub waiting: Option<Asker>,
        }

        pub enum Message {
            Enter,
            Leave,
        }

        pub enum Reply {
            In { room: u32 },
        }

        pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
            match message {
                Message::Enter if state.room == 0 => state.waiting = Some(ctx.asker()),
                Message::Enter => {
                    state.room -= 1;
                    ctx.reply(Reply::In { room: state.room });
                }
                Message::Leave => match state.waiting.take() {
                    Some(asker) => ctx.answer(asker, Reply::In { room: 0 }),
                    None => state.room += 1,
                },
            }
        }
    }

    #[ringhold::actor]
    mod die {
        pub struct State {
            pub last: u64,
        }

        pub enum Message {
            Roll,
        }

        pub fn handle(state: &mut State, _message: Message, ctx: &mut Context) {
            state.last = ctx.random();
        }
    }

    #[ringhold::actor(key = Text<8>)]
    mod plane {
        pub struct State {
            pub flights: u32,
        }

        pub enum Message {
            Departed { delay: u32, seats: u32 },
            Landed,
        }

        pub enum Reply {
            Flights { count: u32 },
            Late { minutes: u32 },
            Landed,
        }

        pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
            match message {
                Message::Departed { delay, seats } => {
                    ctx.emit(Reply::Late { minutes: delay });
                    ctx.emit(Reply::Late { minutes: delay / seats });
                    state.flights += 1;
                    ctx.send_after(1_000_000, ctx.id(), Message::Landed);
                    ctx.reply(Reply::Flights { count: state.flights });
                }
                Message::Landed => ctx.emit(Reply::Landed),
            }
        }
    }

    #[test]
    fn events_are_seen_in_order_and_a_fault_emits_none() {
        use plane::{Message, Reply};
        let mut plane = actor::<plane::Actor>("N14228");
        assert_eq!(plane.ask(Message::Departed { delay: 130, seats: 2 }), Some(Reply::Flights { count: 1 }));
        assert!(plane.try_ask(Message::Departed { delay: 7, seats: 0 }).is_err());
        plane.pass(Duration::from_secs(1));
        assert_eq!(plane.emitted(), [Reply::Late { minutes: 130 }, Reply::Late { minutes: 65 }, Reply::Landed]);
        assert_eq!(plane.ask(Message::Landed), None, "an event is no reply");
        assert_eq!((plane.emitted(), plane.answers(), plane.sent::<Message>()), (vec![Reply::Landed], vec![], vec![]));
    }

    #[test]
    fn random_numbers_differ_from_message_to_message_and_not_from_run_to_run() {
        let rolls = |key: u64, pause: Duration| {
            let mut die = actor::<die::Actor>(key);
            [(); 2].map(|()| {
                die.pass(pause);
                die.tell(die::Message::Roll);
                die.state.last
            })
        };
        let [first, second] = rolls(1, Duration::ZERO);
        assert_ne!(first, second);
        assert_eq!(rolls(1, Duration::from_secs(1)), [first, second]);
        assert_ne!(rolls(2, Duration::ZERO)[0], first);
    }

    #[test]
    fn an_answer_that_comes_later_is_seen() {
        let mut queue = actor::<queue::Actor>(1u64);
        assert_eq!(queue.ask(queue::Message::Enter), None);
        assert_eq!(queue.answers(), []);
        queue.tell(queue::Message::Leave);
        assert_eq!(queue.answers(), [queue::Reply::In { room: 0 }]);
        queue.tell(queue::Message::Leave);
        assert_eq!((queue.ask(queue::Message::Enter), queue.answers()), (Some(queue::Reply::In { room: 0 }), vec![]));
    }

    #[test]
    fn a_timer_that_was_cancelled_or_set_again_runs_nothing() {
        let five = Duration::from_secs(5);
        let mut door = actor::<door::Actor>(1u64);
        door.tell(door::Message::Open);
        door.pass(five);
        assert!(!door.state.is_open);
        assert_eq!(door.logged(), [format!("closed at {}", START_US + 5_000_000)]);
        door.tell(door::Message::Open);
        door.tell(door::Message::Hold);
        door.pass(five);
        assert!(door.state.is_open && door.logged().is_empty(), "it was cancelled");
        door.tell(door::Message::Open);
        door.pass(five / 2);
        door.tell(door::Message::Open);
        door.pass(five / 2);
        assert!(door.state.is_open, "the first timer is due, and was replaced");
        door.pass(five / 2);
        assert!(!door.state.is_open);
        door.state.is_open = true;
        door.tell(door::Message::Close { timer: Default::default() });
        assert!(!door.state.is_open, "without a timer nothing is cancelled");
    }

    #[test]
    fn state_and_replies_are_in_the_tests_hand() {
        let mut account = actor::<account::Actor>(7u64);
        account.state.balance = 50;
        account.tell(account::Message::Deposit { cents: 25 });
        let refused = account.ask(account::Message::Withdraw { cents: 100 });
        assert_eq!(refused, Some(account::Reply::Refused { short_by: 25 }));
        assert_eq!((account.state.balance, account.state.operations), (75, 1));
        let mut counter = actor::<counter::Actor>(1u64);
        counter.tell(counter::Message::Add { amount: 3 });
        assert_eq!(counter.ask(counter::Message::Stop), Some(counter::Reply::Count { count: 3 }));
        assert_eq!(counter.state.count, 0, "the next message finds a new one");
    }
}
