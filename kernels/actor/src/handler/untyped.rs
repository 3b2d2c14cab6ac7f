//! The runtime of handlers that `ringhold-source` compiles from a source file, and that have no Rust types.
//!
//! Their machine code keeps all values in the C layout, and calls the [`Service`]s for everything that a compiled-in handler does
//! through its [`Context`](crate::actor::Context). Every integer parameter and result of a service has 64 bits.
//!
//! All services are unsafe, with the same conditions: the [`Frame`] is that of the running handler, and each pointer refers to as
//! many bytes as the service's other parameters say.

use std::mem::{MaybeUninit, offset_of};
use std::ptr::NonNull;
use std::slice::{from_raw_parts, from_raw_parts_mut};

use serde::{Deserialize, Serialize};

use super::heap::{Buffer, Plan, services as heap};
use super::outbox::Encoded;
use super::random::Dice;
use crate::asker::{self, is_waiting};
use crate::id::reserved::FAILED_TIMERS;
use crate::id::{ActorId, Form, Key, TypeId, claim_key};
use crate::log_line::LogLine;
use crate::message::Header;
use crate::outbox::{Outbox, RunFlags};
use crate::plain::Plain;
use crate::queue::Streak;
use crate::registry::{ActorType, Run, RunResult};
use crate::schema::growing::{Handle, Widths};
use crate::schema::packed::payload::Codec;
use crate::timer;

/// One run of a handler. It is on the handler's stack, which writes the first four fields and zeroes `progress`.
#[repr(C)]
pub struct Frame {
    state: *mut u8,
    header: *const Header,
    number: u64,
    outbox: *mut Outbox,
    progress: Progress,
    dice: MaybeUninit<Dice<'static>>,
    streak: MaybeUninit<Streak>,
}

#[repr(C, align(8))]
struct Progress {
    timers: u32,
    has_dice: bool,
    has_streak: bool,
}

const _: () = assert!(size_of::<Progress>() == 8 && align_of::<Frame>() == 8);

impl Frame {
    /// The offsets of the arguments of [`Run`], in their order.
    pub const ARGUMENTS_AT: [usize; 4] =
        [offset_of!(Frame, state), offset_of!(Frame, header), offset_of!(Frame, number), offset_of!(Frame, outbox)];
    /// The offset of the word to zero.
    pub const PROGRESS_AT: usize = offset_of!(Frame, progress);

    /// # Safety
    /// The handler is running, and the result is not kept beyond a service's call.
    #[inline(always)]
    unsafe fn parts<'a>(&self) -> (&'a Header, &'a mut Outbox) {
        // SAFETY: both are the arguments of the run, and only services use the outbox.
        unsafe { (&*self.header, &mut *self.outbox) }
    }
}

/// The places of the askers and timers in a value.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Askers {
    /// The value is one.
    Whole,
    /// The fields that have some, with their offsets.
    Fields(Vec<(u32, Askers)>),
    /// Each item of an array.
    Items { item: Box<Askers>, item_bytes: u32, length: u32 },
    /// Each item of a list, or each value of a dict.
    Buffer { item: Box<Askers>, widths: Widths },
    /// One entry for each tag of an enum.
    Variants(Vec<Askers>),
}

impl Askers {
    fn is_empty(&self) -> bool {
        matches!(self, Askers::Fields(fields) if fields.is_empty())
    }

    /// Calls `see` with each asker and timer of a valid value, including empty ones.
    unsafe fn each(&self, value: *const u8, see: &mut impl FnMut(ActorId)) {
        // SAFETY: the caller's.
        unsafe { self.each_place(value.cast_mut(), &mut |place| see(place.read())) }
    }

    unsafe fn each_place(&self, value: *mut u8, see: &mut impl FnMut(*mut ActorId)) {
        // SAFETY: the value has this layout. Its padding is not read.
        unsafe {
            match self {
                Askers::Whole => see(value.cast()),
                Askers::Fields(fields) => {
                    fields.iter().for_each(|(at, of)| of.each_place(value.add(*at as usize), see))
                }
                Askers::Items { item, item_bytes, length } => {
                    (0..*length).for_each(|index| item.each_place(value.add((index * item_bytes) as usize), see));
                }
                Askers::Buffer { item, widths } => {
                    let is_dict = widths.1 > 0;
                    let buffer = Buffer::with_widths(*widths, is_dict, value.cast::<Handle>().read());
                    buffer.runs().flatten().for_each(|slot| item.each_place(buffer.item(is_dict.into(), slot), see));
                }
                Askers::Variants(variants) => variants[value.cast::<u32>().read() as usize].each_place(value, see),
            }
        }
    }

    /// Like [`Askers::each`], for bytes that need not be aligned or valid.
    fn each_in(&self, bytes: &[u8], see: &mut impl FnMut(ActorId)) {
        let from = |offset: u32| bytes.get(offset as usize..).unwrap_or_default();
        match self {
            Askers::Whole => ActorId::from_bytes(bytes).into_iter().for_each(see),
            Askers::Fields(fields) => fields.iter().for_each(|(at, of)| of.each_in(from(*at), see)),
            Askers::Items { item, item_bytes, length } => {
                (0..*length).for_each(|index| item.each_in(from(index * item_bytes), see));
            }
            Askers::Buffer { item, widths } => {
                let handle = bytes.get(..Handle::BYTES).map(Handle::read);
                let Some(Handle { at, len, room }) = handle.filter(|it| it.end_within(*widths, bytes.len()).is_some())
                else {
                    return;
                };
                let (column, width) = if widths.1 > 0 { (1, widths.1) } else { (0, widths.0) };
                let start = at as usize + widths.column_at(column, room as usize);
                (0..len as usize).for_each(|slot| item.each_in(&bytes[start + slot * width..], see));
            }
            Askers::Variants(variants) => {
                if let Some(variant) = u32::from_bytes(bytes).and_then(|tag| variants.get(tag as usize)) {
                    variant.each_in(bytes, see);
                }
            }
        }
    }

    /// Returns the waiting askers in bytes that need not be aligned or valid.
    pub fn waiting_in(&self, bytes: &[u8]) -> Vec<ActorId> {
        let mut found = Vec::new();
        self.each_in(bytes, &mut |asker| found.extend(Some(asker).filter(|asker| is_waiting(*asker))));
        found
    }

    /// Returns whether such bytes contain a timer that is set.
    pub fn has_timer_in(&self, bytes: &[u8]) -> bool {
        let mut is_found = false;
        self.each_in(bytes, &mut |id| is_found |= timer::is_timer(id));
        is_found
    }

    unsafe fn waiting(&self, value: *const u8) -> Vec<ActorId> {
        let mut found = Vec::new();
        // SAFETY: the caller's.
        unsafe { self.each(value, &mut |asker| found.extend(Some(asker).filter(|asker| is_waiting(*asker)))) };
        found
    }
}

/// The properties of an actor type that the runtime services need.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Layout {
    pub type_id: TypeId,
    /// The size of the stored text of a key, or zero.
    pub key_bytes: usize,
    /// The size of a state without the key, which follows it.
    pub state_bytes: usize,
    /// The size of a message without the key, which follows it.
    pub message_bytes: usize,
    /// The size of a message with the key.
    pub payload_bytes: usize,
    pub state_askers: Askers,
    pub message_askers: Askers,
    /// Whether some of those are timers, which can cancel the message.
    pub messages_have_timers: bool,
    pub state_grows: bool,
    pub messages_grow: bool,
    pub replies_grow: bool,
    /// The types that the handler passes to the services of the heap.
    pub plans: Vec<Plan>,
}

impl Layout {
    /// Returns whether a message is only its fields, so that it can be sent through [`Service::ReserveTell`].
    pub fn has_plain_messages(&self) -> bool {
        self.key_bytes == 0 && self.message_askers.is_empty() && !self.messages_grow
    }

    /// Returns whether a handler that takes no asker can run without [`Service::RunGuarded`].
    pub fn is_plain(&self) -> bool {
        self.has_plain_messages() && self.state_askers.is_empty()
    }

    fn replies(&self) -> (TypeId, fn(&ActorType) -> &Codec, bool) {
        (self.type_id, |of| &of.replies, self.replies_grow)
    }

    /// Gives the timers of a valid message another type in a valid state.
    unsafe fn mark_timers(&self, state: *mut u8, payload: *const u8, mark: TypeId) {
        // SAFETY: the caller's. No handler is running, so nothing else refers to the state.
        unsafe {
            self.message_askers.each(payload, &mut |timer| {
                if self.messages_have_timers && timer::is_timer(timer) {
                    self.state_askers.each_place(state, &mut |place| {
                        if timer::holds(*place, timer) {
                            (*place).type_id = mark;
                        }
                    });
                }
            });
        }
    }
}

/// How [`Service::Send`] sends.
#[derive(Clone, Copy)]
#[repr(u64)]
pub enum Sending {
    Now,
    Later,
    Forward,
}

/// Declares the services, each with its function.
macro_rules! services {
    ($($name:ident => $function:expr,)*) => {
        /// A function that generated code calls.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        pub enum Service {
            $($name,)*
        }

        impl Service {
            /// Returns the function's address in this process.
            pub fn address(self) -> usize {
                match self {
                    $(Service::$name => $function as *const () as usize,)*
                }
            }
        }
    };
}

services! {
    RunGuarded => run_guarded,
    ReserveTell => reserve_tell,
    Send => send,
    ReserveReply => reserve_reply,
    Reply => reply,
    TakeAsker => take_asker,
    Answer => answer,
    Emit => emit,
    OwnType => own_type,
    SenderType => sender_type,
    Random => random,
    Timer => new_timer,
    Log => log,
    Stop => stop,
    BeginJournal => begin_journal,
    Save1 => save::<1>,
    Save2 => save::<2>,
    Save4 => save::<4>,
    Save8 => save::<8>,
    Save16 => save::<16>,
    Save24 => save::<24>,
    Save32 => save::<32>,
    Save => save_bytes,
    UndoJournal => undo_journal,
    RunWithHeap => heap::run,
    UndoHeap => heap::undo,
    Release => heap::release,
    CopyBuffers => heap::copy,
    Insert => heap::insert,
    Add => heap::add,
    Remove => heap::remove,
    Find => heap::find,
    SlotAt => heap::slot_at,
    PositionOf => heap::position_of,
    Characters => heap::characters,
    Append => heap::append,
    Compare => heap::compare,
    Search => heap::search,
    Copy => copy,
    Zero => zero,
    Equal => equal,
    Pow => pow,
    PowFits => pow_fits,
    Remainder => remainder,
    // For processors without these instructions.
    Ceil => ceil,
    Floor => floor,
    Trunc => trunc,
    MulAdd => mul_add,
    CeilF32 => ceil_f32,
    FloorF32 => floor_f32,
    TruncF32 => trunc_f32,
    MulAddF32 => mul_add_f32,
}

/// Runs `handler` on a valid message, with the checks of keys, askers and timers that `registry::run` makes.
pub(crate) unsafe extern "C" fn run_guarded(
    state: *mut u8,
    message: NonNull<Header>,
    number: u64,
    outbox: &mut Outbox,
    of: &Layout,
    handler: Run,
) -> RunResult {
    // SAFETY: the arguments are those of `Run`, for this type.
    unsafe {
        let (header, payload) = (message.as_ref(), message.add(1).as_ptr().cast::<u8>().cast_const());
        let passed = of.message_askers.waiting(payload);
        if !passed.is_empty() && header.from().is_client() {
            return RunResult::MALFORMED;
        }
        let key = from_raw_parts_mut(state.add(of.state_bytes), of.key_bytes);
        if let Err(collision) = claim_key(key, from_raw_parts(payload.add(of.message_bytes), of.key_bytes)) {
            return RunResult::fault(collision);
        }
        let mut had = of.state_askers.waiting(state);
        had.extend(passed);
        let mut is_cancelled = false;
        of.message_askers.each(payload, &mut |timer| {
            if of.messages_have_timers && timer::is_timer(timer) {
                let mut is_kept = false;
                of.state_askers.each(state, &mut |other| is_kept |= timer::holds(other, timer));
                is_cancelled |= !is_kept;
            }
        });
        let mut ran = RunResult::DONE;
        if !is_cancelled {
            of.mark_timers(state, payload, timer::TIMERS);
            ran = handler(state, message, number, outbox);
        }
        if ran != RunResult::DONE {
            of.mark_timers(state, payload, FAILED_TIMERS);
        }
        if ran == RunResult::DONE && (!had.is_empty() || outbox.done.any(RunFlags::TAKEN)) {
            asker::settle(header, had, of.state_askers.waiting(state), outbox);
        }
        ran
    }
}

/// Returns the room for a message of the type `of`, or null if it must be sent by [`send`].
unsafe extern "C" fn reserve_tell(frame: &mut Frame, key: u64, type_id: u64, of: u64, bytes: usize) -> *mut u8 {
    if type_id != of {
        return std::ptr::null_mut();
    }
    if !std::mem::replace(&mut frame.progress.has_streak, true) {
        frame.streak.write(Streak::default());
    }
    // SAFETY: see the module. The streak has been written.
    let ((header, outbox), streak) = unsafe { (frame.parts(), frame.streak.assume_init_mut()) };
    outbox.reserve_tell(streak, header.to(), id(key, type_id), bytes).unwrap_or_default()
}

/// Sends the payload, whose room for a key is zeroed. If the receiver is given by its `text`, `key` is unused.
#[allow(clippy::too_many_arguments, reason = "generated code passes words more easily than structs")]
unsafe extern "C" fn send(
    frame: &mut Frame,
    of: &Layout,
    payload: *mut u8,
    key: u64,
    type_id: u64,
    text: *const u8,
    text_bytes: usize,
    sending: Sending,
    delay_us: u64,
    own: &Layout,
) -> RunResult {
    // SAFETY: see the module.
    let ((header, outbox), askers, payload) =
        unsafe { (frame.parts(), of.message_askers.waiting(payload), from_raw_parts_mut(payload, of.payload_bytes)) };
    let mut to = id(key, type_id);
    // SAFETY: as above. A state is followed by its key.
    let text = unsafe {
        if text_bytes > 0 {
            to.key = Key::of_stored(from_raw_parts(text, text_bytes));
            from_raw_parts(text, text_bytes)
        } else if of.key_bytes > 0 && to == outbox.without_mark(header.to()) {
            from_raw_parts(frame.state.add(own.state_bytes), own.key_bytes)
        } else {
            &[]
        }
    };
    if to.type_id == of.type_id {
        payload[of.message_bytes..][..text.len()].copy_from_slice(text);
    }
    let deliver = |outbox: &mut Outbox, payload: &[u8]| {
        let message = Encoded { of: of.type_id, payload: payload.into(), askers };
        match sending {
            Sending::Now => outbox.send_encoded(header.to(), to, message),
            Sending::Later => outbox.send_after(delay_us, header.to(), to, message),
            Sending::Forward => outbox.hand_on(header, to, message),
        }
    };
    // SAFETY: as above.
    unsafe { outbox.with_packed((of.type_id, |of| &of.messages, of.messages_grow), payload, deliver) }
}

/// Returns the room for a reply, or null if it must be given to [`reply`].
unsafe extern "C" fn reserve_reply(header: &Header, outbox: &mut Outbox, bytes: usize) -> *mut u8 {
    outbox.reserve_reply(header, bytes).unwrap_or_default()
}

unsafe extern "C" fn reply(frame: &mut Frame, own: &Layout, reply: *const u8, bytes: usize) -> RunResult {
    // SAFETY: see the module.
    unsafe {
        let ((header, outbox), reply) = (frame.parts(), from_raw_parts(reply, bytes));
        outbox.with_packed(own.replies(), reply, |outbox, reply| outbox.reply_encoded(header, reply))
    }
}

unsafe extern "C" fn take_asker(header: &Header, outbox: &mut Outbox, asker: &mut MaybeUninit<ActorId>) {
    asker.write(outbox.take_asker(header));
}

unsafe extern "C" fn answer(
    frame: &mut Frame,
    key: u64,
    type_id: u64,
    asked: &Layout,
    reply: *const u8,
    bytes: usize,
) -> RunResult {
    // SAFETY: see the module.
    unsafe {
        let ((header, outbox), reply) = (frame.parts(), from_raw_parts(reply, bytes));
        let deliver =
            |outbox: &mut Outbox, reply: &[u8]| outbox.serve(header.to(), id(key, type_id), asked.type_id, reply);
        outbox.with_packed(asked.replies(), reply, deliver)
    }
}

unsafe extern "C" fn emit(frame: &mut Frame, own: &Layout, value: *const u8, bytes: usize) -> RunResult {
    // SAFETY: see the module. A state is followed by its key.
    let ((header, outbox), value, key) = unsafe {
        (frame.parts(), from_raw_parts(value, bytes), from_raw_parts(frame.state.add(own.state_bytes), own.key_bytes))
    };
    let form = Form::split(frame.number).1;
    // SAFETY: as above.
    unsafe {
        outbox.with_packed(own.replies(), value, |outbox, value| outbox.emit_encoded(header.to(), value, key, form))
    }
}

extern "C" fn own_type(header: &Header, outbox: &Outbox) -> u64 {
    outbox.without_mark(header.to()).type_id.0.into()
}

extern "C" fn sender_type(header: &Header, outbox: &Outbox) -> u64 {
    outbox.without_mark(header.from()).type_id.0.into()
}

unsafe extern "C" fn random(frame: &mut Frame, of: &Layout) -> u64 {
    // SAFETY: see the module. The payload follows the header until the run ends, and the frame ends with it.
    unsafe {
        if !std::mem::replace(&mut frame.progress.has_dice, true) {
            // A message that grows contains addresses once it is unpacked.
            let plain = || from_raw_parts(frame.header.add(1).cast(), of.payload_bytes);
            frame.dice.write(Dice::new(
                frame.number,
                if of.messages_grow { frame.parts().1.heap.message() } else { plain() },
            ));
        }
        frame.dice.assume_init_mut().draw((*frame.header).to())
    }
}

/// Returns the key of a new timer, whose type is [`timer::TIMERS`].
unsafe extern "C" fn new_timer(frame: &mut Frame) -> u64 {
    let made = frame.progress.timers;
    frame.progress.timers = made.wrapping_add(1);
    // SAFETY: see the module.
    timer::key_of(unsafe { frame.parts() }.1.now, made.into()).0
}

extern "C" fn log(outbox: &mut Outbox, which: u64, first: u64, second: u64, third: u64) {
    outbox.log(LogLine { which: which as u32, values: [first, second, third] });
}

extern "C" fn stop(outbox: &mut Outbox) {
    outbox.stop();
}

extern "C" fn begin_journal(outbox: &mut Outbox, state: *mut u8, bytes: usize) {
    outbox.journal.get_or_insert_default().begin(state.addr(), bytes);
}

extern "C" fn save<const N: usize>(outbox: &mut Outbox, place: &[MaybeUninit<u8>; N]) {
    outbox.journal.as_mut().expect("the journal has begun").save(place);
}

unsafe extern "C" fn save_bytes(outbox: &mut Outbox, place: *const MaybeUninit<u8>, bytes: usize) {
    // SAFETY: see the module.
    outbox.journal.as_mut().expect("the journal has begun").save_slice(unsafe { from_raw_parts(place, bytes) });
}

unsafe extern "C" fn undo_journal(outbox: &mut Outbox, state: *mut MaybeUninit<u8>, bytes: usize) {
    // SAFETY: see the module.
    outbox.journal.as_ref().expect("the journal has begun").undo(unsafe { from_raw_parts_mut(state, bytes) });
}

unsafe extern "C" fn copy(to: *mut u8, from: *const u8, bytes: usize) {
    // SAFETY: see the module.
    unsafe { to.copy_from(from, bytes) }
}

unsafe extern "C" fn zero(to: *mut u8, bytes: usize) {
    // SAFETY: see the module.
    unsafe { to.write_bytes(0, bytes) }
}

unsafe extern "C" fn equal(a: *const u8, b: *const u8, bytes: usize) -> u64 {
    // SAFETY: see the module.
    unsafe { from_raw_parts(a, bytes) == from_raw_parts(b, bytes) }.into()
}

/// The low bits of a power do not depend on the width or the sign of the base.
extern "C" fn pow(base: u64, exponent: u64) -> u64 {
    base.wrapping_pow(exponent as u32)
}

/// Returns whether a power is within the limits of a type. The base is signed if `least` is negative.
extern "C" fn pow_fits(base: u64, exponent: u64, least: i64, greatest: u64) -> u64 {
    let base = if least < 0 { i128::from(base as i64) } else { base.into() };
    base.checked_pow(exponent as u32).is_some_and(|power| (least.into()..=greatest.into()).contains(&power)).into()
}

/// It is exact, so it serves `f32` too.
extern "C" fn remainder(a: f64, b: f64) -> f64 {
    a % b
}

macro_rules! float_services {
    ($($name:ident = $type:ident::$method:ident($($argument:ident),*);)*) => {$(
        extern "C" fn $name($($argument: $type),*) -> $type {
            $type::$method($($argument),*)
        }
    )*};
}

float_services! {
    ceil = f64::ceil(a);
    floor = f64::floor(a);
    trunc = f64::trunc(a);
    mul_add = f64::mul_add(a, b, c);
    ceil_f32 = f32::ceil(a);
    floor_f32 = f32::floor(a);
    trunc_f32 = f32::trunc(a);
    mul_add_f32 = f32::mul_add(a, b, c);
}

#[inline(always)]
fn id(key: u64, type_id: u64) -> ActorId {
    ActorId::new(TypeId(type_id as u32), Key(key))
}
