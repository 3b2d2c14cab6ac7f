//! A message is a header and a payload. It has the same bytes in rings and on disks.

pub mod hlc;
mod reason;

pub use reason::Reason;

use crate::hlc::Hlc;
use crate::id::{ActorId, Form, Key, TypeId};

/// The 40 bytes at the start of every message. The payload follows them.
///
/// | offset | bytes | field |
/// |---|---|---|
/// | 0 | 4 | `lap`: used by a ring or a queue; zero outside them |
/// | 4 | 2 | `len`: the low 16 bits of the payload's length |
/// | 6 | 1 | `kind` in the low four bits, and the length's further bits in the high four |
/// | 7 | 1 | `reason` |
/// | 8 | 8 | `to_key` |
/// | 16 | 4 | `to_type` |
/// | 20 | 4 | `from_type` |
/// | 24 | 8 | `from_key` |
/// | 32 | 8 | `hlc` |
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Header {
    /// Reserved for the ring or queue that holds the message, and zero elsewhere.
    pub lap: u32,
    len: u16,
    kind: u8,
    reason: u8,
    to_key: u64,
    to_type: u32,
    from_type: u32,
    from_key: u64,
    /// The message's [timestamp](Hlc).
    pub hlc: u64,
}

/// The bits of `kind` that hold the [`Kind`].
const KIND_BITS: u8 = 0x0f;

/// The size of a [`Header`].
pub const HEADER_BYTES: usize = size_of::<Header>();
const _: () = assert!(HEADER_BYTES == 40 && align_of::<Header>() == 8);
const _: () = assert!(
    std::mem::offset_of!(Header, len) == 4
        && std::mem::offset_of!(Header, kind) == 6
        && std::mem::offset_of!(Header, reason) == 7
        && std::mem::offset_of!(Header, to_key) == 8
        && std::mem::offset_of!(Header, to_type) == 16
        && std::mem::offset_of!(Header, from_type) == 20
        && std::mem::offset_of!(Header, from_key) == 24
        && std::mem::offset_of!(Header, hlc) == 32
);

/// The kind of a message. A client's asks and the replies to them carry the client's ticket as the key of the client's side, with
/// type 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// A message for an actor that expects no reply.
    Tell = 1,
    /// A message for an actor; `from` waits for exactly one `Reply` or `Error`.
    Ask = 2,
    /// The answer to an ask; the payload is the actor's `Reply`.
    Reply = 3,
    /// The answer to an ask or inspect that failed. `reason` says why, and the payload is UTF-8 text or empty.
    Error = 4,
    /// A message that was not handled, on its way to the dead-letter queue; `reason` says why.
    DeadLetter = 5,
    /// Asks for an actor's state; the payload is the u32 offset of the first byte wanted. If the state does not fit one answer, the
    /// offset 0 makes the worker copy it, and later offsets read that copy until another such state is inspected. With [`Reason::Stopped`], which no client can
    /// send, it [stops the actor](Header::stops) instead.
    Inspect = 6,
    /// The answer to an inspect: [`Inspected`], then as many state bytes from the offset on as fit. The answer to a stop is a u64
    /// instead: how many of the actor's messages to itself were not run.
    Inspected = 7,
    /// Tells a node that its client's next message is traced. The payload is that message's trace context. No device sees it.
    Trace = 8,
    /// One shard's part of a broadcast: a tell for every existing actor of the receiver's type in the receiver's shard. As a dead
    /// letter it keeps this kind, so that a retry creates no actor.
    Every = 9,
    /// A client's ask or tell with an idempotency key behind its payload. It is answered like an ask. No device sees it.
    Keyed = 10,
    /// A tell of a named producer, with its offset. Only frames contain it: the node unpacks it as a tell.
    Produced = 11,
    /// A request about named producers, which the dispatcher of the receiver's shard answers. No device sees it.
    ProducerRequest = 12,
}

impl Kind {
    /// Returns the kind with this number.
    pub const fn from_u8(value: u8) -> Option<Kind> {
        Some(match value {
            1 => Kind::Tell,
            2 => Kind::Ask,
            3 => Kind::Reply,
            4 => Kind::Error,
            5 => Kind::DeadLetter,
            6 => Kind::Inspect,
            7 => Kind::Inspected,
            8 => Kind::Trace,
            9 => Kind::Every,
            10 => Kind::Keyed,
            11 => Kind::Produced,
            12 => Kind::ProducerRequest,
            _ => return None,
        })
    }

    /// Returns whether handlers run messages of this kind, and no sender waits for an answer.
    #[inline(always)]
    pub const fn is_one_way(self) -> bool {
        matches!(self, Kind::Tell | Kind::Every | Kind::Produced)
    }

    /// Returns whether a client waits for exactly one answer to a message of this kind.
    #[inline(always)]
    pub const fn is_answered(self) -> bool {
        matches!(self, Kind::Ask | Kind::Inspect | Kind::Keyed | Kind::ProducerRequest)
    }
}

/// A flag in the `reason` of a reply: the other bits hold the version that made the reply.
const OF_VERSION: u8 = 0x80;

/// Encodes a version for the `reason` byte. The largest version that fits stands for all later ones.
pub(crate) fn version_byte(version: u32) -> u8 {
    OF_VERSION | version.min(u32::from(!OF_VERSION)) as u8
}

pub(crate) fn version_of(reason: u8) -> Option<u32> {
    (reason & OF_VERSION != 0).then_some((reason & !OF_VERSION).into())
}

/// A flag in the `reason` of a tell or an ask: the message is traced, and the bits of [`HOPS_MAX`] count the messages that led to
/// it.
const TRACED: u8 = 0x80;
/// The maximum [hop count](Header::hops) of a traced message.
pub const HOPS_MAX: u8 = 0x1f;
/// The `reason` of a client's message, its dead letter or an event has the [`Form`] of the actor's key in these bits.
const FORM_BITS: u8 = 0x60;
const _: () = assert!(Reason::ALL.len() < 1 << FORM_BITS.trailing_zeros() && (TRACED | HOPS_MAX) & FORM_BITS == 0);

/// The 24 bytes at the start of an `Inspected` payload. State bytes follow them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Inspected {
    /// Size of the whole state.
    pub state_bytes: u32,
    /// Offset of the first byte that follows.
    pub offset: u32,
    /// How many messages this actor has handled. Two answers with the same number show the same state.
    pub handled: u64,
    /// How many of those messages ended in a fault.
    pub faults: u32,
    /// The worker that runs the actor.
    pub worker: u32,
}
const _: () = assert!(size_of::<Inspected>() == 24);

impl Inspected {
    /// The offset that asks for no part of the state, and leaves the worker's copy alone.
    pub const NO_BYTES: u32 = u32::MAX;

    /// Splits an `Inspected` payload into its description of the actor and the state bytes that follow.
    pub fn split(payload: &[u8]) -> Option<(Inspected, &[u8])> {
        let (about, bytes) = payload.split_first_chunk::<{ size_of::<Inspected>() }>()?;
        // SAFETY: every field is an integer, so any 24 bytes are an `Inspected`.
        Some((unsafe { about.as_ptr().cast::<Inspected>().read_unaligned() }, bytes))
    }
}

impl Header {
    /// Creates the header for a payload of `len` bytes.
    #[inline(always)]
    pub fn new(kind: Kind, to: ActorId, from: ActorId, len: usize, hlc: Hlc) -> Header {
        Header {
            lap: 0,
            len: len as u16,
            kind: kind as u8 | high_bits(len),
            reason: 0,
            to_key: to.key.0,
            to_type: to.type_id.0,
            from_type: from.type_id.0,
            from_key: from.key.0,
            hlc: hlc.0,
        }
    }

    /// Returns the kind, or `None` if its number is invalid, which only happens with bytes from outside.
    #[inline(always)]
    pub fn kind(&self) -> Option<Kind> {
        Kind::from_u8(self.kind & KIND_BITS)
    }

    /// Returns the length of the payload in bytes.
    #[inline(always)]
    #[expect(clippy::len_without_is_empty, reason = "a header is no collection")]
    pub fn len(&self) -> usize {
        // A branch keeps this off the path from one queued message to the next.
        if self.kind > KIND_BITS {
            std::hint::cold_path();
            return usize::from(self.len) | usize::from(self.kind & !KIND_BITS) << 12;
        }
        self.len.into()
    }

    /// Like [`Header::len`], for a header whose `lap` another thread may access.
    ///
    /// # Safety
    /// The other fields are initialised, and do not change meanwhile.
    #[inline(always)]
    pub unsafe fn len_at(at: std::ptr::NonNull<Header>) -> usize {
        // SAFETY: the caller's.
        unsafe { Header { len: (*at.as_ptr()).len, kind: (*at.as_ptr()).kind, ..Header::default() } }.len()
    }

    /// Returns a copy for a payload of another length.
    #[must_use]
    #[inline]
    pub fn with_len(self, len: usize) -> Header {
        Header { len: len as u16, kind: self.kind & KIND_BITS | high_bits(len), ..self }
    }

    /// Returns whether the message is of this kind.
    #[inline(always)]
    pub fn is(&self, kind: Kind) -> bool {
        self.kind & KIND_BITS == kind as u8
    }

    /// Returns whether the payload is a message of the receiver's type, on its way to a handler.
    #[inline]
    pub fn is_for_handlers(&self) -> bool {
        matches!(self.kind(), Some(Kind::Tell | Kind::Ask | Kind::Every))
    }

    /// Returns the reason of an error or a dead letter.
    pub fn reason(&self) -> Option<Reason> {
        Reason::from_u8(self.mark())
    }

    /// Returns the bits of `reason` that hold a form in this message.
    #[inline(always)]
    fn form_bits(&self) -> u8 {
        let can_have_one =
            matches!(self.kind(), Some(Kind::Tell | Kind::Ask | Kind::DeadLetter | Kind::Keyed | Kind::Produced));
        if can_have_one && !self.to().is_client() { FORM_BITS } else { 0 }
    }

    /// Returns `reason` without the form.
    #[inline(always)]
    fn mark(&self) -> u8 {
        if self.reason == 0 { 0 } else { self.reason & !self.form_bits() }
    }

    #[inline(always)]
    fn with_mark(self, mark: u8) -> Header {
        Header { reason: self.reason & self.form_bits() | mark, ..self }
    }

    /// Returns the form in which a client has given the receiver's key. An event has that of its emitter.
    #[inline]
    pub fn form(&self) -> Form {
        Form::from_u8((self.reason & self.form_bits()) >> FORM_BITS.trailing_zeros())
    }

    /// Returns a copy with this form, unless the message can have none.
    #[must_use]
    #[inline(always)]
    pub fn with_form(self, form: Form) -> Header {
        if form == Form::Unknown && self.reason == 0 {
            return self;
        }
        Header { reason: self.mark() | (form as u8) << FORM_BITS.trailing_zeros() & self.form_bits(), ..self }
    }

    /// Returns a copy with a different kind.
    #[must_use]
    #[inline]
    pub fn with_kind(self, kind: Kind) -> Header {
        let changed = Header { kind: self.kind & !KIND_BITS | kind as u8, reason: self.mark(), ..self };
        if changed.reason == self.reason { changed } else { changed.with_form(self.form()) }
    }

    /// Returns a copy with this reason.
    #[must_use]
    pub fn with_reason(self, reason: Reason) -> Header {
        self.with_mark(reason as u8)
    }

    /// Returns a copy of an error with the number of an error code, for a cause that is no [`Reason`].
    #[doc(hidden)]
    #[must_use]
    pub fn with_code(self, number: u8) -> Header {
        Header { reason: number, ..self }
    }

    /// Returns the number of an error's code.
    #[doc(hidden)]
    pub fn code(&self) -> u8 {
        self.reason
    }

    /// Restricts a tell or an ask to an existing actor. A missing actor is not created, and the message is refused as overloaded.
    #[must_use]
    pub fn creating_nothing(self) -> Header {
        self.with_reason(Reason::Overloaded)
    }

    /// Returns whether the message is [restricted to an existing actor](Header::creating_nothing).
    #[inline]
    pub fn creates_nothing(&self) -> bool {
        self.mark() == Reason::Overloaded as u8
    }

    /// Returns, for a traced message, how many others led to it since the trace began. The count is in `reason`, which a tell or
    /// an ask otherwise uses only for the marks above.
    #[inline]
    pub fn hops(&self) -> Option<u8> {
        (self.reason & TRACED != 0).then_some(self.reason & HOPS_MAX)
    }

    /// Marks the message as traced, unless its `reason` is already in use or too many messages led to it. The limit exists
    /// because some chains of messages never end.
    #[must_use]
    pub fn traced(self, hops: u8) -> Header {
        if self.mark() == 0 && hops <= HOPS_MAX { self.with_mark(TRACED | hops) } else { self }
    }

    /// Identifies the message among concurrent ones, by its sender, its receiver and its stamp. It matches `span_of` in
    /// `kernels/cuda/telemetry.cuh`, and is never zero.
    pub fn span(&self) -> u64 {
        let mix = |hash: u64, word: u64| {
            let hash = (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            hash ^ hash >> 29
        };
        mix(mix(mix(0, self.hlc), self.from().key.0), self.to().key.0) | 1
    }

    /// Returns the length and `reason` in one word. For a message below 64 KiB without a `reason`, that equals its length.
    #[inline(always)]
    pub fn len_and_reason(&self) -> u32 {
        let [_, _, _, _, low, high, kind, reason, ..] = *self.as_bytes();
        u32::from_le_bytes([low, high, kind & !KIND_BITS, reason])
    }

    /// Marks a reply as made by this former version of its actor's type. The version takes the place of the reason, which a reply
    /// does not have.
    #[must_use]
    pub fn of_version(self, version: u32) -> Header {
        Header { reason: version_byte(version), ..self }
    }

    /// Returns the former version that made a reply, if the reply is marked with one.
    pub fn version(&self) -> Option<u32> {
        version_of(self.reason).filter(|_| self.is(Kind::Reply))
    }

    /// Returns a copy without a reason or any other mark but the form.
    #[must_use]
    #[inline]
    pub fn without_reason(self) -> Header {
        self.with_mark(0)
    }

    /// Builds the report that tells the node that a tell ended in a fault. It precedes the dead letter, and is an error that
    /// no ask waits for. Its payload is the fault's [site](crate::cause::Site::to_report).
    pub fn fault_report(actor: ActorId, reason: Reason, hlc: Hlc) -> Header {
        Header::new(Kind::Error, ActorId::default(), actor, crate::cause::REPORT_BYTES, hlc).with_reason(reason)
    }

    /// Returns whether this is a [fault report](Header::fault_report).
    pub fn is_fault_report(&self) -> bool {
        self.is(Kind::Error) && self.to() == ActorId::default() && self.reason().is_some_and(Reason::is_fault)
    }

    /// Returns whether this is the dead letter of a message that had reached its receiver's worker. Such a letter belongs to the
    /// receiver's shard, and moves with it. The other letters may arise at the sender.
    #[doc(hidden)]
    pub fn is_letter_of_receiver(&self) -> bool {
        self.is(Kind::DeadLetter)
            && !matches!(self.reason(), Some(Reason::WrongType | Reason::TooLarge | Reason::Stopping))
    }

    /// Marks the message as a tell that had been put aside as poison and is now being resent.
    #[must_use]
    pub fn sent_again(self) -> Header {
        self.with_kind(Kind::Tell).with_reason(Reason::Poison)
    }

    /// Returns whether this is a poison message that is being [resent](Header::sent_again).
    #[inline]
    pub fn is_sent_again(&self) -> bool {
        self.is(Kind::Tell) && self.mark() == Reason::Poison as u8
    }

    /// Returns whether this is an order to stop an actor. The actor's messages to itself, whether queued or timers, are then not
    /// run. The payload is a u32, which is non-zero if the actor's state is to be freed too.
    pub fn stops(&self) -> bool {
        self.is(Kind::Inspect) && self.reason == Reason::Stopped as u8
    }

    /// Returns whether this is an actor's message to itself that was pending when the actor was stopped. Such a message is not
    /// run. Ring kernels mark them in place.
    pub fn is_stopped(&self) -> bool {
        self.is(Kind::Tell) && self.reason == Reason::Stopped as u8
    }

    /// Returns the receiver.
    #[inline(always)]
    pub fn to(&self) -> ActorId {
        ActorId::new(TypeId(self.to_type), Key(self.to_key))
    }

    /// Returns the sender.
    #[inline(always)]
    pub fn from(&self) -> ActorId {
        ActorId::new(TypeId(self.from_type), Key(self.from_key))
    }

    /// Returns a copy with a different receiver.
    #[must_use]
    #[inline]
    pub fn with_to(self, to: ActorId) -> Header {
        Header { to_key: to.key.0, to_type: to.type_id.0, ..self }
    }

    /// Returns a copy with a different sender.
    #[must_use]
    #[inline]
    pub fn with_from(self, from: ActorId) -> Header {
        Header { from_key: from.key.0, from_type: from.type_id.0, ..self }
    }

    /// Returns how many bytes follow this header in a batch: the payload, padded to a multiple of eight.
    #[inline(always)]
    pub fn padded_len(&self) -> usize {
        (self.len() + 7) & !7
    }

    /// Returns the encoded header.
    #[inline]
    pub fn as_bytes(&self) -> &[u8; HEADER_BYTES] {
        // SAFETY: repr(C) with no padding (asserted by the offsets above), so all 40 bytes are initialised.
        unsafe { &*std::ptr::from_ref(self).cast() }
    }

    /// Decodes a header. Any bytes are accepted, so the [kind](Header::kind) may be invalid.
    #[inline(always)]
    pub fn from_bytes(bytes: &[u8; HEADER_BYTES]) -> Header {
        // SAFETY: every field is an integer, so any 40 bytes are a header.
        unsafe { bytes.as_ptr().cast::<Header>().read_unaligned() }
    }
}

/// Returns the part of a length that a header has in its `kind`.
#[inline(always)]
fn high_bits(len: usize) -> u8 {
    debug_assert!(len < 1 << 20, "a payload's length has 20 bits");
    (len >> 12) as u8 & !KIND_BITS
}

/// The size of the largest slot.
pub const SLOT_BYTES_MAX: usize = 4_096;

/// The largest payload in a ring kernel. Messages and replies with a larger layout travel [packed](crate::schema::packed::payload).
pub const PLAIN_BYTES_MAX: usize = payload_bytes_max(SLOT_BYTES_MAX);

/// The largest layout of a message or a reply, and the largest packed form of one that grows.
pub const VALUE_BYTES_MAX: usize = 1_000_000;

/// The largest payload: a message or a reply, with everything that may accompany it, such as an asker, a label or an event's key.
pub const PAYLOAD_BYTES_MAX: usize = VALUE_BYTES_MAX + 1_024;

/// The largest message of a broadcast, as it is sent. Each shard gets a copy.
pub const BROADCAST_BYTES_MAX: usize = PLAIN_BYTES_MAX;

/// Returns the largest payload in a ring kernel's slots of `slot_bytes`, which carry 12 of each 16 bytes.
///
/// Slots of 64 bytes hold 12 bytes of payload, 128 hold 60, 256 hold 156, and 4096 hold 3036.
pub const fn payload_bytes_max(slot_bytes: usize) -> usize {
    slot_bytes / 16 * 12 - (HEADER_BYTES - size_of::<u32>())
}

/// Returns the smallest slot of a ring kernel that holds this many payload bytes, if there is one.
pub fn slot_bytes_for(payload_bytes: usize) -> Option<usize> {
    let mut sizes = (6..=SLOT_BYTES_MAX.ilog2()).map(|log2| 1 << log2);
    sizes.find(|slot_bytes| payload_bytes_max(*slot_bytes) >= payload_bytes)
}

/// Copies a payload. Most are a few words long, for which a call of `memcpy` takes longer than the copy.
///
/// # Safety
/// `to` has room for the payload, and the two do not overlap.
#[inline(always)]
pub unsafe fn copy_payload(to: *mut u8, payload: &[u8]) {
    let (from, len) = (payload.as_ptr(), payload.len());
    // SAFETY: the caller guarantees the room, and each word lies within both buffers.
    unsafe {
        let word = |at: usize| to.add(at).cast::<u64>().write_unaligned(from.add(at).cast::<u64>().read_unaligned());
        let wide = |at: usize| to.add(at).cast::<u128>().write_unaligned(from.add(at).cast::<u128>().read_unaligned());
        match len {
            // The last word may overlap the one before it.
            8..=16 => [0, len - 8].into_iter().for_each(word),
            17..=32 => [0, len - 16].into_iter().for_each(wide),
            33..=64 => [0, 16, len - 32, len - 16].into_iter().for_each(wide),
            _ => to.copy_from_nonoverlapping(from, len),
        }
    }
}

/// Appends a message to a batch: header, payload, zeros up to the next multiple of eight.
///
/// # Panics
/// If the length in the header differs from the payload's.
#[inline]
pub fn append(batch: &mut Vec<u8>, header: &Header, payload: &[u8]) {
    assert_eq!(header.len(), payload.len());
    let (start, padded) = (batch.len(), header.padded_len());
    batch.reserve(HEADER_BYTES + padded);
    // SAFETY: there is room for the header and the padded payload after `start`, and all of it is written before `set_len`. The
    // last eight bytes are zeroed first. The payload then ends fewer than eight bytes before their end.
    unsafe {
        let to = batch.as_mut_ptr().add(start);
        to.cast::<Header>().write_unaligned(*header);
        let body = to.add(HEADER_BYTES);
        if padded > 0 {
            body.add(padded - 8).cast::<u64>().write_unaligned(0);
        }
        copy_payload(body, payload);
        batch.set_len(start + HEADER_BYTES + padded);
    }
}

/// Splits a batch into its first message and the bytes after it. Returns `None` if no complete message is left.
#[inline]
pub fn split_first(batch: &[u8]) -> Option<(Header, &[u8], &[u8])> {
    let (head, rest) = batch.split_first_chunk::<HEADER_BYTES>()?;
    let header = Header::from_bytes(head);
    let (padded, rest) = rest.split_at_checked(header.padded_len())?;
    Some((header, &padded[..header.len()], rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_gives_back_what_was_appended() {
        let to = ActorId::new(TypeId(7), Key(8));
        let mut batch = Vec::new();
        for len in [0usize, 1, 8, 13] {
            append(&mut batch, &Header::new(Kind::Tell, to, ActorId::default(), len, Hlc(9)), &vec![len as u8; len]);
        }
        let mut rest = batch.as_slice();
        for len in [0usize, 1, 8, 13] {
            let (header, payload, after) = split_first(rest).unwrap();
            assert_eq!((header.kind(), header.to(), payload), (Some(Kind::Tell), to, &vec![len as u8; len][..]));
            rest = after;
        }
        assert!(rest.is_empty());
        assert!(split_first(&batch[..39]).is_none());
    }

    #[test]
    fn a_length_and_a_kind_share_a_byte_without_changing_each_other() {
        for len in [0, 65_535, 65_536, PAYLOAD_BYTES_MAX] {
            let ask = Header::new(Kind::Ask, ActorId::default(), ActorId::default(), len, Hlc(9));
            let letter = ask.with_kind(Kind::DeadLetter);
            assert_eq!((ask.len(), ask.kind(), letter.len()), (len, Some(Kind::Ask), len));
            assert!(letter.is(Kind::DeadLetter) && letter.with_len(70_000).is(Kind::DeadLetter));
            assert_eq!(letter.with_len(3).as_bytes()[4..7], [3, 0, 5], "as earlier releases have stored it");
            assert_eq!(ask.len_and_reason() == len as u16 as u32, len < 65_536);
        }
    }

    #[test]
    fn every_reason_is_its_own_number() {
        for (i, reason) in Reason::ALL.iter().enumerate() {
            assert_eq!(*reason as usize, i + 1);
            assert_eq!(Reason::from_u8(*reason as u8), Some(*reason));
        }
        assert_eq!(Reason::from_u8(0), None);
    }
}
