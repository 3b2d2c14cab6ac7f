//! The trait that `#[ringhold::actor]` implements, and the context through which a handler acts.

use crate::asker::Asker;
use crate::cause::{Abort, Check};
use crate::former::Former;
use crate::handler::random::Dice;
use crate::id::{ActorId, KeyType, Receiver, TypeId};
use crate::log_line::LogLine;
use crate::message::Header;
use crate::outbox::{Encoded, Outbox};
use crate::plain::Plain;
use crate::queue::Streak;
use crate::schema::Schema;

/// An actor type. `#[ringhold::actor]` adds a unit struct `Actor` to its module, which implements this trait.
pub trait Actor: Send + Sync + 'static {
    /// The state of one actor. A new actor's state is all zeros.
    type State: Plain;
    /// The enum of the messages that the actor handles.
    type Message: Plain + MessageOf<Actor = Self>;
    /// The enum of the actor's replies.
    type Reply: Plain;

    /// The registered name.
    const NAME: &'static str;
    /// The id that is derived from the name.
    const TYPE: TypeId = TypeId::of(Self::NAME);
    /// The type of the actors' keys.
    const KEY: KeyType = KeyType::Untyped;
    /// The name of the module, by which other modules' device code refers to this one.
    const MODULE: &'static str;
    /// Whether a handler can fault after a send, a reply or an event. If it cannot, nothing is recorded to undo those.
    const UNDOES_EFFECTS: bool;
    /// Whether a handler can keep or forward an ask. Its message or reply then carries the asker.
    const DEFERS: bool = false;
    /// How many GPU threads run one handler.
    const THREADS_PER_ACTOR: u32;
    /// The additional stack that the handler may need for large values.
    const STACK_BYTES: usize = 0;
    /// The extra bytes that a ring kernel stores after each actor's state, to undo faults.
    const CUDA_SPARE_BYTES: usize = 0;
    /// The version of the layout. Increase it when the state, messages or replies change.
    const VERSION: u32 = 1;
    /// Whether its code emits events. A slot must then hold its replies as events.
    const EMITS: bool = false;
    /// The types whose messages its code sends. A full quota of theirs makes this type's senders wait too.
    const RECEIVERS: &'static [TypeId] = &[];
    /// The texts of the lines that its handler logs.
    const LOG_LINES: &'static [&'static str] = &[];
    /// Its handler's explicit checks.
    #[doc(hidden)]
    const CHECKS: &'static [Check] = &[];
    /// The types of this module as CUDA C++.
    const CUDA_TYPES: &'static str;
    /// The functions of this module as CUDA C++. The types of all registered modules precede them.
    const CUDA_FUNCTIONS: &'static str;

    /// Returns the names, types and offsets of the state, messages and replies.
    fn schema() -> Schema;

    /// Returns the type's former versions.
    fn formers() -> Vec<Former> {
        Vec::new()
    }

    /// Handles one message. After a fault the state is unchanged, and the caller undoes the effects that were made through `ctx`.
    fn handle(state: &mut Self::State, message: Self::Message, ctx: &mut Context<'_>) -> Handled;
}

/// Links a message enum to its actor type, so that a send needs only an id and a message.
pub trait MessageOf: Plain {
    /// The actor type that handles these messages.
    type Actor: Actor<Message = Self>;

    /// The size of an encoded message with its receiver's key.
    const PAYLOAD_BYTES: usize = Self::SIZE + <Self::Actor as Actor>::KEY.room(Self::ALIGN);
}

/// The result of running a handler.
pub type Handled = Result<(), Fault>;

/// An error that aborted a handler. The message has no effect: state changes, sends and the reply are undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind} at line {line}")]
pub struct Fault {
    /// The kind of error.
    pub kind: FaultKind,
    /// The line of the actor's source file.
    pub line: u32,
}

/// The kinds of faults, with the numbers by which devices report them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[repr(u8)]
#[non_exhaustive]
pub enum FaultKind {
    /// An integer was divided by zero.
    #[error("division by zero")]
    DivisionByZero = 1,
    /// An array index was negative or too large.
    #[error("index out of bounds")]
    IndexOutOfBounds = 2,
    /// The bounds of `clamp` were reversed.
    #[error("clamp with reversed bounds")]
    ClampBounds = 3,
    /// The message is for another key with the same hash. The handler has not run, so there is no line.
    #[error("another actor's key has the same hash")]
    KeyCollision = 4,
    /// An `assert!` failed, or the handler reached `panic!` or `unreachable!`.
    #[error("failed assertion or panic")]
    Assertion = 5,
    /// The result of an operation does not fit its type, or a shift count is out of range.
    #[error("overflow")]
    Overflow = 6,
    /// A handler that was translated from Python raised an exception.
    #[error("uncaught exception")]
    Exception = 7,
}

/// A handler's interface for replying, sending, emitting and logging. No method blocks or fails.
pub struct Context<'a> {
    /// The header of the running message. Its receiver is this actor.
    header: &'a Header,
    /// The stored text of this actor's key. It is empty unless the keys are text.
    key: &'a [u8],
    pub(crate) outbox: &'a mut Outbox,
    /// The [number](crate::cause::Site::check) of the check that has failed. [`Fault`] has no field for it.
    pub(crate) failed_check: u8,
    /// How many timers the handler has made.
    pub(crate) timers: u64,
    dice: Dice<'a>,
    /// Kept here and not in the outbox, so that the optimizer can remove it from a handler that sends only once.
    streak: Streak,
}

impl<'a> Context<'a> {
    /// Creates a context for the code that runs handlers: a worker, or [`crate::trial`].
    #[inline(always)]
    pub(crate) fn new(header: &'a Header, key: &'a [u8], outbox: &'a mut Outbox, dice: Dice<'a>) -> Context<'a> {
        Context { header, key, outbox, failed_check: 0, timers: 0, dice, streak: Streak::default() }
    }

    /// Records which of the type's checks has failed, and returns the fault.
    #[doc(hidden)]
    #[inline(always)]
    pub fn abort(&mut self, abort: Abort, checks: &[Check]) -> Fault {
        if !checks.is_empty() {
            self.failed_check = abort.check_among(checks);
        }
        abort.fault()
    }

    /// See [`Outbox::has_room`].
    #[doc(hidden)]
    #[inline(always)]
    pub fn has_room(&self) -> bool {
        self.outbox.has_room()
    }

    /// Returns this actor's id.
    #[inline(always)]
    pub fn id(&self) -> ActorId {
        self.outbox.without_mark(self.header.to())
    }

    /// Returns this actor's `Text` or `Uuid` key. It is empty if no message has had the key yet.
    ///
    /// # Panics
    /// If `K` is larger than the actor type's keys.
    #[inline(always)]
    pub fn key<K: Plain>(&self) -> K {
        K::from_bytes(self.key).expect("this is the type of the actor's key")
    }

    /// Returns the key's text that a message to this receiver carries. A message to this actor's own id has its key.
    #[inline(always)]
    fn text_for<'t, M: MessageOf>(&self, to: &'t impl Receiver) -> &'t [u8]
    where
        'a: 't,
    {
        if !M::Actor::KEY.is_stored() {
            return &[];
        }
        match (to.text(), to.id()) {
            (_, id) if id.type_id != M::Actor::TYPE => &[],
            ([], id) if id == self.id() => self.key,
            (text, _) => text,
        }
    }

    /// Returns the message's sender. A client's id has type 0 and is only useful for comparing.
    #[inline(always)]
    pub fn sender(&self) -> ActorId {
        self.outbox.without_mark(self.header.from())
    }

    /// Returns the time of this run of the handler, in microseconds since the Unix epoch.
    #[inline(always)]
    pub fn now_us(&self) -> u64 {
        self.outbox.now.us()
    }

    /// Returns the stamp of this run of the handler, which is later than that of every message that led to it. It is the time in
    /// microseconds since the Unix epoch, times 4,096, plus a counter.
    #[inline(always)]
    pub fn now(&self) -> u64 {
        self.outbox.now.0
    }

    /// Draws a random number. The numbers depend only on the actor's id, the number of messages that it has handled, and this
    /// message. So they are the same on every device, and when the message is replayed after a crash. They are predictable: do not
    /// use them as secrets.
    #[inline]
    pub fn random(&mut self) -> u64 {
        self.dice.draw(self.header.to())
    }

    /// Answers the asker. Only the first reply counts. If the message is not an ask, the reply is dropped and counted.
    #[inline(always)]
    pub fn reply<R: Plain>(&mut self, reply: R) {
        self.outbox.reply(self.header, &reply);
    }

    /// Forwards the ask to another actor, whose reply answers the asker. If no asker is waiting, this is like [`Context::send`].
    pub fn forward<M: MessageOf>(&mut self, to: impl Receiver, message: M) {
        let key = self.text_for::<M>(&to);
        self.outbox.hand_on(self.header, to.id(), Encoded::new(&message, key));
    }

    /// Takes the right to answer the asker, to use it later or pass it to another actor. The result is empty if the message is not
    /// an ask, or already has a reply. If the handler returns without answering the asker, keeping it in the state or sending it
    /// on, the ask fails with `NoReply`.
    pub fn asker<A: Actor>(&mut self) -> Asker<A> {
        Asker::new(self.outbox.take_asker(self.header))
    }

    /// Answers an asker, whichever actor it asked. Only the first answer counts.
    pub fn answer<A: Actor>(&mut self, asker: Asker<A>, reply: A::Reply) {
        self.outbox.serve(self.header.to(), asker.id(), A::TYPE, &reply.to_bytes());
    }

    /// Emits an [event](crate::event), which is a value of this actor's `Reply`. The event answers no ask.
    #[inline(always)]
    pub fn emit<R: Plain>(&mut self, event: R) {
        if R::SIZE > crate::message::PLAIN_BYTES_MAX {
            return self.outbox.emit_encoded(self.header.to(), &event.to_bytes(), self.key, self.dice.form());
        }
        let room = self.outbox.reserve_event(self.header.to(), R::SIZE, self.key, self.dice.form());
        // SAFETY: the room has the size of the value.
        unsafe { event.write(room.as_mut_ptr()) };
    }

    /// Sends a message. This call never fails: an undeliverable message goes to the dead-letter queue.
    #[inline(always)]
    pub fn send<M: MessageOf>(&mut self, to: impl Receiver, message: M) {
        let key = self.text_for::<M>(&to);
        self.outbox.send(&mut self.streak, self.header.to(), to.id(), &message, key);
    }

    /// Sends a message once at least `delay_us` microseconds have passed.
    #[inline(always)]
    pub fn send_after<M: MessageOf>(&mut self, delay_us: u64, to: impl Receiver, message: M) {
        let key = self.text_for::<M>(&to);
        self.outbox.send_after(delay_us, self.header.to(), to.id(), Encoded::new(&message, key));
    }

    /// Logs a line, if there is room for it: see [`crate::log_line`].
    pub fn log(&mut self, line: LogLine) {
        self.outbox.log(line);
    }

    /// Frees this actor when the handler returns. The next message creates a new actor with a zeroed state.
    #[inline(always)]
    pub fn stop(&mut self) {
        self.outbox.stop();
    }
}
