//! The records that make up a checkpoint. They are the same bytes on every kind of device, in staging rings, on disks and in
//! exports.
//!
//! A checkpoint is a stream of records. Each is a head of 8 bytes, a body, and zeros up to the next multiple of eight;
//! all numbers are little-endian:
//!
//! | offset | bytes | field |
//! |---|---|---|
//! | 0 | 1 | `kind` |
//! | 1 | 1 | `phase`: of `Queued`, 0 goes first and 1 after all of phase 0; of `Actor`, 1 if the state is [packed](ringhold_actor::schema::packed); 0 elsewhere |
//! | 2 | 2 | zero |
//! | 4 | 4 | `len`: bytes of the body, without the padding |
//! | 8 | `len` | the body |
//!
//! | kind | | body |
//! |---|---|---|
//! | 1 | `Actor` | key u64, type id u32, faults u32, handled u64; the state |
//! | 2 | `Removed` | key u64, type id u32, zero u32: the actor existed in the base and no longer does |
//! | 3 | `Queued` | a message that an actor of this device has yet to handle; the order within a phase matters |
//! | 4 | `Timer` | due u64 (wall time, µs since the Unix epoch); a message to be sent then |
//! | 5 | `Out` | a message that was not in the egress ring yet; the order matters |
//! | 6 | `Cut` | epoch u64, ring pair u32, zero u32, ingress u64, egress u64, hlc u64: the last record from a ring pair |
//! | 7 to 19 | | defined by the node |
//!
//! The top two bits of `handled` are the [form](ringhold_actor::id::Form) of the actor's key.
//!
//! A message is its header, with `lap` zero, and `header.len` bytes of payload. `Actor` and `Removed` may be incremental: they then
//! hold only the changes since an earlier checkpoint, the *base*. So may timers, deferred asks and the records of clients, if
//! the node's records say so. Everything else is complete in every checkpoint.
//!
//! The encoding is canonical: every byte has exactly one meaning, and a reader rejects any other value.

use std::ops::RangeInclusive;

use ringhold_actor::hlc::Hlc;
pub use ringhold_actor::id::reserved::{DEAD_LETTERS, EVENTS, IDEMPOTENCY_KEYS, PRODUCERS};
use ringhold_actor::id::{ActorId, Key, TypeId, reserved};
use ringhold_actor::message::{HEADER_BYTES, Header, Kind as MessageKind, Reason};
pub use ringhold_actor::schema::packed::Stored;

/// The kind of a record. The node defines further kinds: [`NODE_KINDS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// See [`Record::Actor`].
    Actor = 1,
    /// See [`Record::Removed`].
    Removed = 2,
    /// See [`Record::Queued`].
    Queued = 3,
    /// See [`Record::Timer`].
    Timer = 4,
    /// See [`Record::Out`].
    Out = 5,
    /// See [`Record::Cut`].
    Cut = 6,
}

/// Kinds whose bodies only the node understands.
pub const NODE_KINDS: RangeInclusive<u8> = 7..=19;

/// Bytes of a record before its body.
pub const HEAD_BYTES: usize = 8;
/// Bytes of an actor's record before its state.
pub const ACTOR_BYTES: usize = HEAD_BYTES + 24;
/// The size of a removal's record.
pub const REMOVED_BYTES: usize = HEAD_BYTES + 16;
/// Bytes of a timer's record before its message.
pub const TIMER_BYTES: usize = HEAD_BYTES + 8;
/// The size of a cut's record.
pub const CUT_BYTES: usize = HEAD_BYTES + 40;
/// The largest body.
pub const BODY_BYTES_MAX: usize = 1 << 30;

const _: () = assert!(ACTOR_BYTES.is_multiple_of(8) && TIMER_BYTES.is_multiple_of(8) && HEADER_BYTES.is_multiple_of(8));

/// A decoded record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants' documentation describes their fields")]
pub enum Record<'a> {
    /// An actor: how many messages it has handled, faults included, and its state.
    Actor { id: ActorId, handled: u64, faults: u32, state: Stored<'a> },
    /// An actor that no longer exists.
    Removed { id: ActorId },
    /// A message to be handled.
    Queued { phase: u8, header: Header, payload: &'a [u8] },
    /// A message to be sent at a wall time.
    Timer { due_us: u64, header: Header, payload: &'a [u8] },
    /// A message on its way out of the device.
    Out { header: Header, payload: &'a [u8] },
    /// The end of a ring pair's part.
    Cut(Cut),
    /// A record that the node defines: see [`NODE_KINDS`].
    Node { kind: u8, body: &'a [u8] },
}

impl<'a> Record<'a> {
    /// Returns whether the record stores an idempotency key, and not an actor: see [`IDEMPOTENCY_KEYS`].
    #[inline]
    pub fn is_idempotency_key(&self) -> bool {
        matches!(self, Record::Actor { id, .. } if id.type_id == IDEMPOTENCY_KEYS)
    }

    /// Returns whether the record belongs to a named producer, and not to an actor: see [`PRODUCERS`].
    #[inline]
    pub fn is_of_producer(&self) -> bool {
        matches!(self, Record::Actor { id, .. } if id.type_id == PRODUCERS)
    }

    /// Returns whether the record stores a dead letter, and not an actor: see [`DEAD_LETTERS`].
    #[inline]
    pub fn is_dead_letter(&self) -> bool {
        matches!(self, Record::Actor { id, .. } if id.type_id == DEAD_LETTERS)
    }

    /// Returns whether the record is stored among the actors, but belongs to their dispatcher.
    #[inline]
    pub fn is_dispatcher_state(&self) -> bool {
        matches!(self, Record::Actor { id, .. } if reserved::is_shard_record(id.type_id))
    }

    /// Returns the replacement for a message whose payload exceeds `payload_bytes_max` and so does not fit its slots. That is an
    /// error for the asker if there is one, and otherwise a dead letter with as much of the payload as fits.
    /// Returns `None` for every other record.
    pub fn too_large(&self, payload_bytes_max: usize) -> Option<(Header, &'a [u8])> {
        let (Record::Queued { header, payload, .. }
        | Record::Timer { header, payload, .. }
        | Record::Out { header, payload }) = *self
        else {
            return None;
        };
        if payload.len() <= payload_bytes_max {
            return None;
        }
        let (instead, payload) = match header.kind() {
            Some(MessageKind::Ask | MessageKind::Inspect) => {
                (Header::new(MessageKind::Error, header.from(), header.to(), 0, Hlc(header.hlc)), &payload[..0])
            }
            Some(MessageKind::Reply | MessageKind::Inspected | MessageKind::Error) => {
                (header.with_kind(MessageKind::Error), &payload[..0])
            }
            Some(MessageKind::Every) => (header, &payload[..payload_bytes_max]),
            _ => (header.with_kind(MessageKind::DeadLetter), &payload[..payload_bytes_max]),
        };
        let reason = header.reason().filter(|_| header.is(MessageKind::DeadLetter)).unwrap_or(Reason::TooLarge);
        Some((instead.with_reason(reason).with_len(payload.len()), payload))
    }
}

/// A ring pair's position at the cut.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cut {
    /// The number of the cut.
    pub epoch: u64,
    /// The ring pair's index.
    pub ring_pair: u32,
    /// Messages taken from the ring pair's ingress ring since the ring's beginning.
    pub ingress: u64,
    /// Messages put into the ring pair's egress ring since the ring's beginning.
    pub egress: u64,
    /// The largest stamp issued or seen.
    pub hlc: u64,
}

/// An invalid record and its offset from the start of the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the record at byte {at} {problem}")]
pub struct Error {
    /// The record's offset.
    pub at: u64,
    /// The rule that the record breaks.
    pub problem: Problem,
}

/// Why a record is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Problem {
    #[error("has the unknown kind {0}")]
    Kind(u8),
    #[error("has the phase {0}, which is invalid for its kind")]
    Phase(u8),
    #[error("has a body of {0} bytes, which is invalid for its kind")]
    Length(u32),
    #[error("has padding or reserved bytes that are not zero")]
    Zeros,
    #[error("describes an actor without a type")]
    NoType,
    #[error("contains a message of an unknown kind")]
    Message,
    #[error("is cut short")]
    CutShort,
}

/// Appends an actor with a zeroed state of `state_bytes`, and returns the state for the caller to fill.
///
/// # Panics
/// If the state is larger than [`BODY_BYTES_MAX`] allows.
#[inline(always)]
pub fn push_actor(out: &mut Vec<u8>, id: ActorId, handled: u64, faults: u32, state_bytes: usize) -> &mut [u8] {
    push_actor_in_phase(out, 0, id, handled, faults, state_bytes)
}

/// Appends an actor with its state.
///
/// # Panics
/// As [`push_actor`].
#[inline]
pub fn push_stored(out: &mut Vec<u8>, id: ActorId, handled: u64, faults: u32, state: Stored<'_>) {
    let phase = u8::from(matches!(state, Stored::Packed(_)));
    push_actor_in_phase(out, phase, id, handled, faults, state.bytes().len()).copy_from_slice(state.bytes());
}

#[inline(always)]
fn push_actor_in_phase(
    out: &mut Vec<u8>,
    phase: u8,
    id: ActorId,
    handled: u64,
    faults: u32,
    state_bytes: usize,
) -> &mut [u8] {
    let at = out.len() + ACTOR_BYTES;
    let len = ACTOR_BYTES - HEAD_BYTES + state_bytes;
    out.reserve(HEAD_BYTES + len.next_multiple_of(8));
    push_head(out, Kind::Actor as u8, phase, len);
    let words = [id.key.0, u64::from(id.type_id.0) | u64::from(faults) << 32, handled];
    out.extend_from_slice(words.map(u64::to_le_bytes).as_flattened());
    out.resize(at + state_bytes.next_multiple_of(8), 0);
    &mut out[at..at + state_bytes]
}

/// Appends the removal of an actor.
pub fn push_removed(out: &mut Vec<u8>, id: ActorId) {
    push_head(out, Kind::Removed as u8, 0, REMOVED_BYTES - HEAD_BYTES);
    out.extend(id.key.0.to_le_bytes());
    out.extend((id.type_id.0 as u64).to_le_bytes());
}

/// Appends a `Queued` message in the given phase, or an `Out` message in phase 0.
///
/// # Panics
/// If the kind is neither of these, or has no such phase.
pub fn push_message(out: &mut Vec<u8>, kind: Kind, phase: u8, header: &Header, payload: &[u8]) {
    assert!(kind == Kind::Queued && phase <= 1 || kind == Kind::Out && phase == 0, "{kind:?} in phase {phase}");
    push_head(out, kind as u8, phase, HEADER_BYTES + payload.len());
    message(out, header, payload);
}

/// Appends a message that is to be sent at a wall time.
pub fn push_timer(out: &mut Vec<u8>, due_us: u64, header: &Header, payload: &[u8]) {
    push_head(out, Kind::Timer as u8, 0, TIMER_BYTES - HEAD_BYTES + HEADER_BYTES + payload.len());
    out.extend(due_us.to_le_bytes());
    message(out, header, payload);
}

/// Appends the end of a ring pair's part.
pub fn push_cut(out: &mut Vec<u8>, cut: &Cut) {
    push_head(out, Kind::Cut as u8, 0, CUT_BYTES - HEAD_BYTES);
    for word in [cut.epoch, cut.ring_pair as u64, cut.ingress, cut.egress, cut.hlc] {
        out.extend(word.to_le_bytes());
    }
}

/// Appends a record that the node defines.
///
/// # Panics
/// If the kind is not in [`NODE_KINDS`], or the body is larger than [`BODY_BYTES_MAX`].
#[inline]
pub fn push_node(out: &mut Vec<u8>, kind: u8, body: &[u8]) {
    assert!(NODE_KINDS.contains(&kind), "{kind} is not one of the node's record kinds");
    push_head(out, kind, 0, body.len());
    out.extend(body);
    out.resize(out.len().next_multiple_of(8), 0);
}

/// Like [`push_node`], with a padded message as the body.
#[inline]
pub fn push_node_message(out: &mut Vec<u8>, kind: u8, header: &Header, payload: &[u8]) {
    assert!(NODE_KINDS.contains(&kind), "{kind} is not one of the node's record kinds");
    push_head(out, kind, 0, HEADER_BYTES + header.padded_len());
    ringhold_actor::message::append(out, header, payload);
}

#[inline]
fn push_head(out: &mut Vec<u8>, kind: u8, phase: u8, len: usize) {
    debug_assert!(out.len().is_multiple_of(8), "records are aligned");
    assert!(len <= BODY_BYTES_MAX, "a record's body has at most {BODY_BYTES_MAX} bytes, not {len}");
    out.extend_from_slice([[kind, phase, 0, 0], (len as u32).to_le_bytes()].as_flattened());
}

/// Appends the message as it is stored outside rings: with a lap of zero, and padded.
fn message(out: &mut Vec<u8>, header: &Header, payload: &[u8]) {
    let mut outside = *header;
    outside.lap = 0;
    ringhold_actor::message::append(out, &outside, payload);
}

/// Iterates over the records of a complete stream, in order. The iteration ends after an error.
pub fn records(bytes: &[u8]) -> Records<'_> {
    Records { bytes, at: 0 }
}

/// See [`records`].
#[derive(Clone, Debug)]
pub struct Records<'a> {
    /// The bytes that are still to be read.
    bytes: &'a [u8],
    at: u64,
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.bytes.is_empty() {
            return None;
        }
        let first = split_first(self.bytes).and_then(|first| first.ok_or(Problem::CutShort));
        let Ok((record, whole)) = first else {
            self.bytes = &[];
            return Some(first.map(|(record, _)| record).map_err(|problem| Error { at: self.at, problem }));
        };
        self.bytes = &self.bytes[whole..];
        self.at += whole as u64;
        Some(Ok(record))
    }
}

/// Splits a stream into records as it arrives in slices of any length.
///
/// It buffers at most one incomplete record. It must not be used after an error.
#[derive(Clone, Debug, Default)]
pub struct Splitter {
    /// The beginning of an incomplete record.
    begun: Vec<u8>,
    /// The size of the records passed on so far.
    passed: u64,
}

impl Splitter {
    /// Consumes the next bytes, and calls `each` with every record that is now complete and with that record's bytes.
    ///
    /// # Errors
    /// An [`Error`], with its offset counted from the first byte ever fed, or the error that `each` returned.
    pub fn feed<E: From<Error>>(
        &mut self,
        mut bytes: &[u8],
        mut each: impl FnMut(Record<'_>, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        while !self.begun.is_empty() && !bytes.is_empty() {
            let missing = bytes_wanted(&self.begun).map_err(|problem| self.error(problem))? - self.begun.len();
            let (taken, rest) = bytes.split_at(missing.min(bytes.len()));
            self.begun.extend(taken);
            bytes = rest;
            if let Some((record, whole)) = split_first(&self.begun).map_err(|problem| self.error(problem))? {
                each(record, &self.begun)?;
                self.passed += whole as u64;
                self.begun.clear();
            }
        }
        while let Some((record, whole)) = split_first(bytes).map_err(|problem| self.error(problem))? {
            let head = u64_at(bytes, 0);
            let state_bytes =
                if let Record::Actor { state: Stored::Plain(state), .. } = record { Some(state.len()) } else { None };
            each(record, &bytes[..whole])?;
            self.passed += whole as u64;
            bytes = &bytes[whole..];
            // Further actors of this length need few checks. The general path takes several times as long.
            let Some(state_bytes) = state_bytes else { continue };
            while let Some((next, rest)) = bytes.split_at_checked(whole)
                && let Some((fixed, padded)) = next.split_first_chunk::<ACTOR_BYTES>()
                && u64_at(fixed, 0) == head
            {
                let (state, padding) = padded.split_at(state_bytes);
                let id = ActorId::new(TypeId(u32_at(fixed, 16)), Key(u64_at(fixed, 8)));
                if id.is_client() || padding.iter().any(|byte| *byte != 0) {
                    break;
                }
                let state = Stored::Plain(state);
                each(Record::Actor { id, faults: u32_at(fixed, 20), handled: u64_at(fixed, 24), state }, next)?;
                self.passed += whole as u64;
                bytes = rest;
            }
        }
        self.begun.extend(bytes);
        Ok(())
    }

    /// Checks that the stream may end here.
    ///
    /// # Errors
    /// If the last record is incomplete.
    pub fn finish(&self) -> Result<(), Error> {
        if self.begun.is_empty() { Ok(()) } else { Err(self.error(Problem::CutShort)) }
    }

    fn error(&self, problem: Problem) -> Error {
        Error { at: self.passed, problem }
    }
}

/// Returns the size of the record that begins here, or a lower bound while its head is incomplete.
#[inline]
fn bytes_wanted(bytes: &[u8]) -> Result<usize, Problem> {
    let Some(head) = bytes.first_chunk::<HEAD_BYTES>() else { return Ok(HEAD_BYTES) };
    let len = u32_at(head, 4);
    if len as usize > BODY_BYTES_MAX {
        return Err(Problem::Length(len));
    }
    Ok(HEAD_BYTES + (len as usize).next_multiple_of(8))
}

/// Returns the first record and its total size, or `None` if it is still incomplete.
#[inline(always)]
fn split_first(bytes: &[u8]) -> Result<Option<(Record<'_>, usize)>, Problem> {
    let whole = bytes_wanted(bytes)?;
    let Some((head, rest)) = bytes.get(..whole).and_then(|record| record.split_first_chunk::<HEAD_BYTES>()) else {
        return Ok(None);
    };
    let (body, padding) = rest.split_at(u32_at(head, 4) as usize);
    if u16_at(head, 2) != 0 || padding.iter().any(|byte| *byte != 0) {
        return Err(Problem::Zeros);
    }
    Ok(Some((read(head[0], head[1], body)?, whole)))
}

#[inline(always)]
fn read(kind: u8, phase: u8, body: &[u8]) -> Result<Record<'_>, Problem> {
    let length = Problem::Length(body.len() as u32);
    if phase > u8::from(kind == Kind::Queued as u8 || kind == Kind::Actor as u8) {
        return Err(Problem::Phase(phase));
    }
    match kind {
        1 => {
            let (fixed, state) = body.split_at_checked(ACTOR_BYTES - HEAD_BYTES).ok_or(length)?;
            let state = if phase == 0 { Stored::Plain(state) } else { Stored::Packed(state) };
            Ok(Record::Actor { id: actor_id(fixed)?, faults: u32_at(fixed, 12), handled: u64_at(fixed, 16), state })
        }
        2 => match body.len() == REMOVED_BYTES - HEAD_BYTES {
            true if u32_at(body, 12) == 0 => Ok(Record::Removed { id: actor_id(body)? }),
            true => Err(Problem::Zeros),
            false => Err(length),
        },
        3 => read_message(body).map(|(header, payload)| Record::Queued { phase, header, payload }),
        4 => {
            let (fixed, message) = body.split_at_checked(TIMER_BYTES - HEAD_BYTES).ok_or(length)?;
            let (header, payload) = read_message(message).map_err(|problem| match problem {
                Problem::Length(_) => length,
                problem => problem,
            })?;
            Ok(Record::Timer { due_us: u64_at(fixed, 0), header, payload })
        }
        5 => read_message(body).map(|(header, payload)| Record::Out { header, payload }),
        6 => match body.len() == CUT_BYTES - HEAD_BYTES {
            true if u32_at(body, 12) == 0 => Ok(Record::Cut(Cut {
                epoch: u64_at(body, 0),
                ring_pair: u32_at(body, 8),
                ingress: u64_at(body, 16),
                egress: u64_at(body, 24),
                hlc: u64_at(body, 32),
            })),
            true => Err(Problem::Zeros),
            false => Err(length),
        },
        kind if NODE_KINDS.contains(&kind) => Ok(Record::Node { kind, body }),
        kind => Err(Problem::Kind(kind)),
    }
}

/// Decodes the id that `Actor` and `Removed` begin with.
#[inline]
fn actor_id(body: &[u8]) -> Result<ActorId, Problem> {
    let id = ActorId::new(TypeId(u32_at(body, 8)), Key(u64_at(body, 0)));
    if id.is_client() { Err(Problem::NoType) } else { Ok(id) }
}

fn read_message(bytes: &[u8]) -> Result<(Header, &[u8]), Problem> {
    let length = Problem::Length(bytes.len() as u32);
    let (header, payload) = bytes.split_first_chunk::<HEADER_BYTES>().ok_or(length)?;
    let header = Header::from_bytes(header);
    if header.len() != payload.len() {
        return Err(length);
    }
    if header.lap != 0 {
        return Err(Problem::Zeros);
    }
    header.kind().ok_or(Problem::Message)?;
    Ok((header, payload))
}

#[inline]
fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes(bytes[at..at + 2].try_into().expect("two bytes"))
}

#[inline]
fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

#[inline]
fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};
    use ringhold_actor::hlc::Hlc;
    use ringhold_actor::message;

    use super::*;

    fn random_message(random: &mut ChaCha8Rng) -> (Header, Vec<u8>) {
        let payload: Vec<u8> = (0..random.next_u32() % 70).map(|_| random.next_u32() as u8).collect();
        let to = ActorId::new(TypeId(random.next_u32() | 1), Key(random.next_u64()));
        let kind = message::Kind::from_u8(1 + (random.next_u32() % 7) as u8).unwrap();
        (Header::new(kind, to, ActorId::default(), payload.len(), Hlc(random.next_u64())), payload)
    }

    /// Appends a random record, and returns the `Debug` text of the record that it should decode to.
    fn push_random(random: &mut ChaCha8Rng, out: &mut Vec<u8>) -> String {
        let id = ActorId::new(TypeId(random.next_u32() | 1), Key(random.next_u64()));
        let (header, payload) = random_message(random);
        match random.next_u32() % 7 {
            0 => {
                let state: Vec<u8> = (0..random.next_u32() % 300).map(|_| random.next_u32() as u8).collect();
                let (handled, faults) = (random.next_u64(), random.next_u32());
                let state = if faults.is_multiple_of(2) { Stored::Plain(&state) } else { Stored::Packed(&state) };
                push_stored(out, id, handled, faults, state);
                format!("{:?}", Record::Actor { id, handled, faults, state })
            }
            1 => {
                push_removed(out, id);
                format!("{:?}", Record::Removed { id })
            }
            2 => {
                let phase = (random.next_u32() % 2) as u8;
                push_message(out, Kind::Queued, phase, &header, &payload);
                format!("{:?}", Record::Queued { phase, header, payload: &payload })
            }
            3 => {
                let due_us = random.next_u64();
                push_timer(out, due_us, &header, &payload);
                format!("{:?}", Record::Timer { due_us, header, payload: &payload })
            }
            4 => {
                // The message comes from a ring, and its lap must not reach the record.
                let mut in_a_ring = header;
                in_a_ring.lap = 77;
                push_message(out, Kind::Out, 0, &in_a_ring, &payload);
                format!("{:?}", Record::Out { header, payload: &payload })
            }
            5 => {
                let [epoch, ingress, egress, hlc] = [(); 4].map(|()| random.next_u64());
                let cut = Cut { epoch, ring_pair: random.next_u32(), ingress, egress, hlc };
                push_cut(out, &cut);
                format!("{:?}", Record::Cut(cut))
            }
            _ => {
                let kind = 7 + (random.next_u32() % 9) as u8;
                push_node(out, kind, &payload);
                format!("{:?}", Record::Node { kind, body: &payload })
            }
        }
    }

    fn random_stream(random: &mut ChaCha8Rng) -> (Vec<u8>, Vec<String>) {
        let mut bytes = Vec::new();
        let written = (0..random.next_u32() % 40).map(|_| push_random(random, &mut bytes)).collect();
        assert!(bytes.len().is_multiple_of(8));
        (bytes, written)
    }

    /// Feeds the bytes in slices of random lengths.
    fn split(random: &mut ChaCha8Rng, mut bytes: &[u8]) -> Result<(Vec<String>, Vec<u8>), Error> {
        let (mut read, mut passed) = (Vec::new(), Vec::new());
        let mut splitter = Splitter::default();
        let longest = [1, 5, 64, 4096][random.next_u32() as usize % 4];
        while !bytes.is_empty() {
            let (slice, rest) = bytes.split_at((random.next_u32() as usize % (longest + 1)).min(bytes.len()));
            splitter.feed(slice, |record, whole| {
                read.push(format!("{record:?}"));
                passed.extend(whole);
                Ok::<_, Error>(())
            })?;
            bytes = rest;
        }
        splitter.finish()?;
        Ok((read, passed))
    }

    #[test]
    fn what_was_written_is_read_however_it_is_cut() {
        for seed in 0..500 {
            let random = &mut ChaCha8Rng::seed_from_u64(seed);
            let (bytes, written) = random_stream(random);
            let read: Vec<String> = records(&bytes).map(|record| format!("{:?}", record.unwrap())).collect();
            assert_eq!(read, written, "seed {seed}");
            assert_eq!(split(random, &bytes), Ok((written, bytes)), "seed {seed}");
        }
    }

    #[test]
    fn a_stream_that_ends_too_early_is_an_error_with_its_place() {
        let random = &mut ChaCha8Rng::seed_from_u64(1);
        let (bytes, _) = random_stream(random);
        let mut ends = vec![0];
        let mut note = |_: Record<'_>, whole: &[u8]| {
            ends.push(ends.last().unwrap() + whole.len());
            Ok::<_, Error>(())
        };
        Splitter::default().feed(&bytes, &mut note).unwrap();
        for length in 0..bytes.len() {
            let expected = match ends.binary_search(&length) {
                Ok(_) => None,
                Err(next) => Some(Error { at: ends[next - 1] as u64, problem: Problem::CutShort }),
            };
            assert_eq!(records(&bytes[..length]).find_map(Result::err), expected);
            assert_eq!(split(random, &bytes[..length]).err(), expected);
        }
    }

    #[test]
    fn bytes_that_are_no_records_are_errors_and_both_readers_agree() {
        let mut refused = 0;
        for seed in 0..3_000 {
            let random = &mut ChaCha8Rng::seed_from_u64(seed);
            let (mut bytes, _) = random_stream(random);
            match seed % 3 {
                0 => random.fill_bytes(&mut bytes),
                // Small numbers, so that kinds and lengths are often valid.
                1 => bytes.iter_mut().for_each(|byte| *byte = (random.next_u32() % 50).saturating_sub(40) as u8),
                _ if bytes.is_empty() => {}
                _ => {
                    let at = random.next_u32() as usize % bytes.len();
                    bytes[at] ^= 1 << (random.next_u32() % 8);
                }
            }
            let whole: Result<Vec<String>, Error> =
                records(&bytes).map(|record| record.map(|record| format!("{record:?}"))).collect();
            refused += whole.is_err() as u32;
            assert_eq!(split(random, &bytes).map(|(read, _)| read), whole, "seed {seed}");
        }
        assert!(refused > 1_500, "{refused}");
    }

    #[test]
    fn both_readers_agree_on_actors_of_one_length_whichever_bit_is_flipped() {
        let mut good = Vec::new();
        for key in 0..3 {
            push_actor(&mut good, ActorId::new(TypeId(4), Key(key)), 7, 9, 5).fill(1);
        }
        for bit in 0..good.len() * 8 {
            let mut bytes = good.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let mut expected = records(&bytes);
            let mut splitter = Splitter::default();
            let fed = splitter.feed(&bytes, |record, _| {
                assert_eq!(Some(Ok(record)), expected.next(), "bit {bit}");
                Ok(())
            });
            assert_eq!(fed.and(splitter.finish()).err().map(Err), expected.next(), "bit {bit}");
        }
    }

    #[test]
    fn every_rule_of_the_format_is_kept() {
        let id = ActorId::new(TypeId(3), Key(4));
        let header = Header::new(message::Kind::Tell, id, id, 3, Hlc(5));
        let mut good: Vec<Vec<u8>> = vec![Vec::new(); 5];
        push_actor(&mut good[0], id, 1, 2, 5).fill(9);
        push_removed(&mut good[1], id);
        push_message(&mut good[2], Kind::Queued, 1, &header, &[1, 2, 3]);
        push_timer(&mut good[3], 6, &header, &[1, 2, 3]);
        push_cut(&mut good[4], &Cut { ring_pair: 1, ..Cut::default() });
        assert_eq!(good.iter().map(Vec::len).collect::<Vec<_>>(), [40, REMOVED_BYTES, 56, 64, CUT_BYTES]);
        let broken = |record: usize, at: usize, byte: u8| {
            let mut bytes = good[record].clone();
            assert_ne!(bytes[at], byte);
            bytes[at] = byte;
            records(&bytes).next().unwrap().unwrap_err().problem
        };
        assert_eq!(broken(0, 0, 0), Problem::Kind(0));
        assert_eq!(broken(0, 0, 20), Problem::Kind(20));
        assert_eq!(broken(0, 1, 2), Problem::Phase(2));
        assert_eq!(broken(1, 1, 1), Problem::Phase(1));
        assert_eq!(broken(2, 1, 2), Problem::Phase(2));
        assert_eq!(broken(0, 2, 1), Problem::Zeros);
        assert_eq!(broken(0, 4, 28), Problem::Zeros, "the last byte of the state would be padding");
        assert_eq!(broken(0, 4, 16), Problem::Length(16));
        assert_eq!(broken(0, 7, 0x40), Problem::Length(0x4000_001d));
        assert_eq!(broken(0, 16, 0), Problem::NoType);
        assert_eq!(broken(0, 39, 1), Problem::Zeros, "padding");
        assert_eq!(broken(1, 20, 1), Problem::Zeros);
        assert_eq!(broken(1, 4, 15), Problem::Length(15));
        assert_eq!(broken(2, 8, 1), Problem::Zeros, "the lap");
        assert_eq!(broken(2, 12, 4), Problem::Length(43));
        assert_eq!(broken(2, 14, 0), Problem::Message);
        assert_eq!(broken(3, 20, 4), Problem::Length(51));
        assert_eq!(broken(4, 20, 1), Problem::Zeros);
        assert_eq!(broken(4, 4, 39), Problem::Length(39));
    }

    #[test]
    fn the_layout_is_the_documented_one() {
        let id = ActorId::new(TypeId(0x0403_0201), Key(0x1817_1615_1413_1211));
        let mut bytes = Vec::new();
        push_actor(&mut bytes, id, 0x2827_2625_2423_2221, 0x3433_3231, 3).copy_from_slice(&[7, 8, 9]);
        let expected: [u8; 40] = [
            1, 0, 0, 0, 27, 0, 0, 0, // head
            0x11, 0x12, 0x13, 0x14, 0x15, 0x16, 0x17, 0x18, // key
            1, 2, 3, 4, 0x31, 0x32, 0x33, 0x34, // type id, faults
            0x21, 0x22, 0x23, 0x24, 0x25, 0x26, 0x27, 0x28, // handled
            7, 8, 9, 0, 0, 0, 0, 0, // state
        ];
        assert_eq!(bytes, expected);
        bytes.clear();
        push_cut(&mut bytes, &Cut { epoch: 1, ring_pair: 2, ingress: 3, egress: 4, hlc: 5 });
        let words: Vec<u64> = bytes.as_chunks().0.iter().map(|word| u64::from_le_bytes(*word)).collect();
        assert_eq!(words, [6 | 40 << 32, 1, 2, 3, 4, 5]);
    }
}
