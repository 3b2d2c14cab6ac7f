//! The delta encoding of messages in a batch: each header contains only the fields that differ from the previous
//! header.
//!
//! Most traffic between two nodes involves few actors, so consecutive headers are nearly identical. The cost of
//! transport, including encryption, is proportional to the number of bytes.
//!
//! The first message of a batch is encoded relative to a header of zeros. The batch is padded with zeros to a multiple
//! of eight bytes. Numbers are little-endian. Each message consists of:
//!
//! | bytes | present if the tag has | content |
//! |---|---|---|
//! | 1 | | the tag |
//! | 12 | `TO` | the receiving actor: `key` in 8 bytes, `type` in 4 |
//! | 12 | `FROM` | the sending actor, likewise |
//! | 5 | `REST` | `len` in 3 bytes, `reason` with the key's [`Form`] from bit 5 on, and `hops` in 1 each |
//! | 12 | `NUMBERED` | `from`, `to` and `number` of [`Numbered`]: 2, 2 and 8 bytes |
//! | 2, 4 or 8 | | the timestamp: a difference from the previous one with `LATER_16` or `LATER_32`, else in full |
//! | 25 | `TRACED` | the sender's span, and the message's depth in the trace: see [`Header::hops`] |
//! | `len` | | the payload |
//!
//! With `NEXT`, the message has the same pair of devices as the last numbered message, and the next number. With
//! neither `NUMBERED` nor `NEXT`, the message has no number.

use ringhold_actor::id::{ActorId, Form, Key, TypeId};
use ringhold_actor::message::{self, Header, Kind, PAYLOAD_BYTES_MAX, Reason};
use ringhold_wire::frame::Head;
use ringhold_wire::trace::{TRACE_BYTES, TraceContext};

use super::{BATCH_MESSAGES_MAX, Wrong};

const TO: u8 = 1;
const FROM: u8 = 2;
const REST: u8 = 4;
const NUMBERED: u8 = 8;
const NEXT: u8 = 16;
const LATER_16: u8 = 32;
const LATER_32: u8 = 64;
const TRACED: u8 = 128;
const REASON_BITS: u32 = 5;

/// The maximum encoded size of a message, excluding its payload.
pub(super) const HEAD_BYTES_MAX: usize = 1 + 12 + 12 + 5 + 12 + 8 + TRACE_BYTES + 1;

/// The metadata of a message between nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Envelope {
    /// How many nodes have forwarded the message.
    pub hops: u8,
    pub numbered: Option<Numbered>,
    /// The span in which the message was sent, if it is traced.
    pub trace: Option<TraceContext>,
}

/// Identifies a message in the sequence from one device to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Numbered {
    pub from: u16,
    pub to: u16,
    /// The sequence number, starting at 1.
    pub number: u64,
}

impl Numbered {
    fn next(self) -> Numbered {
        Numbered { number: self.number.wrapping_add(1), ..self }
    }
}

/// The previous message, against which the next one is encoded.
#[derive(Clone, Copy, Debug, Default)]
struct Before {
    header: Header,
    hops: u8,
    numbered: Numbered,
}

/// A batch that is being built.
#[derive(Debug, Default)]
pub(super) struct Packed {
    bytes: Vec<u8>,
    count: u32,
    before: Before,
}

impl Packed {
    pub fn with_capacity(bytes: usize) -> Packed {
        Packed { bytes: Vec::with_capacity(bytes + HEAD_BYTES_MAX), ..Packed::default() }
    }

    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    pub fn count(&self) -> u32 {
        self.count
    }

    /// Returns the encoded batch, and the number of its messages.
    pub fn finish(self) -> (Vec<u8>, u32) {
        let Packed { mut bytes, count, .. } = self;
        bytes.resize(bytes.len().next_multiple_of(8), 0);
        (bytes, count)
    }

    /// Reads the messages that were pushed.
    pub fn messages(&self) -> Messages<'_> {
        Messages::new(&self.bytes, self.count)
    }

    #[inline]
    pub fn push(&mut self, envelope: Envelope, header: &Header, payload: &[u8]) {
        debug_assert!(header.is(Kind::Tell) && header.len() == payload.len());
        self.bytes.reserve(HEAD_BYTES_MAX + payload.len());
        let (start, before) = (self.bytes.len(), &mut self.before);
        // SAFETY: each field is written at most once, and space for all of them has just been reserved.
        let mut head = unsafe { Head::at(self.bytes.as_mut_ptr().add(start)) };
        if header.to() != before.header.to() {
            head.put(TO, id_bytes(header.to()));
        }
        if header.from() != before.header.from() {
            head.put(FROM, id_bytes(header.from()));
        }
        let rest = |header: &Header, hops: u8| {
            let [l0, l1, l2, ..] = header.len().to_le_bytes();
            let reason = header.reason().map_or(0, |reason| reason as u8);
            [l0, l1, l2, reason | (header.form() as u8) << REASON_BITS, hops]
        };
        if rest(header, envelope.hops) != rest(&before.header, before.hops) {
            head.put(REST, rest(header, envelope.hops));
        }
        if let Some(numbered) = envelope.numbered {
            if numbered == before.numbered.next() {
                head.put(NEXT, []);
            } else {
                head.put(NUMBERED, numbered.from.to_le_bytes());
                head.put(NUMBERED, numbered.to.to_le_bytes());
                head.put(NUMBERED, numbered.number.to_le_bytes());
            }
            before.numbered = numbered;
        }
        let later = header.hlc.wrapping_sub(before.header.hlc);
        if let Ok(later) = u16::try_from(later) {
            head.put(LATER_16, later.to_le_bytes());
        } else if let Ok(later) = u32::try_from(later) {
            head.put(LATER_32, later.to_le_bytes());
        } else {
            head.put(0, header.hlc.to_le_bytes());
        }
        if let (Some(trace), Some(hops)) = (envelope.trace, header.hops()) {
            head.put(TRACED, trace.to_bytes());
            head.put(TRACED, [hops]);
        }
        let len = head.end();
        // SAFETY: these bytes were written just now.
        unsafe { self.bytes.set_len(start + len) };
        self.bytes.extend_from_slice(payload);
        (before.header, before.hops) = (*header, envelope.hops);
        self.count += 1;
    }
}

fn payload_bytes([low, middle, high]: [u8; 3]) -> Result<usize, Wrong> {
    let bytes = u32::from_le_bytes([low, middle, high, 0]) as usize;
    if bytes <= PAYLOAD_BYTES_MAX { Ok(bytes) } else { Err(Wrong::Batch) }
}

fn id_bytes(id: ActorId) -> [u8; 12] {
    let mut bytes = [0; 12];
    bytes[..8].copy_from_slice(&id.key.0.to_le_bytes());
    bytes[8..].copy_from_slice(&id.type_id.0.to_le_bytes());
    bytes
}

/// A message with its metadata.
type Packaged<'a> = (Envelope, Header, &'a [u8]);

/// The messages of a batch, each with its metadata.
#[derive(Clone, Debug)]
pub struct Messages<'a> {
    rest: &'a [u8],
    left: u32,
    before: Before,
}

impl<'a> Messages<'a> {
    /// Reads a batch that is known to be valid.
    pub(super) fn new(body: &'a [u8], count: u32) -> Messages<'a> {
        // Only messages of kind `Tell` are sent between nodes.
        let header = Header::default().with_kind(Kind::Tell);
        Messages { rest: body, left: count, before: Before { header, ..Before::default() } }
    }

    /// Fast path: decodes a peer's batch in which no message has an envelope, and writes the messages to `plain` in the
    /// format of [`message::append`]. Returns false if any message may have an envelope. Use [`Messages::check`] for
    /// such a batch.
    ///
    /// # Errors
    /// If the batch is invalid, or contains a message for a client.
    pub fn unpack(body: &'a [u8], count: u32, plain: &mut Vec<u8>) -> Result<bool, Wrong> {
        plain.clear();
        if count > BATCH_MESSAGES_MAX {
            return Ok(false);
        }
        let mut messages = Messages::new(body, count);
        for _ in 0..count {
            let [tag] = messages.bytes()?;
            if tag & (NUMBERED | NEXT | TRACED) != 0 {
                return Ok(false);
            }
            messages.read_actors(tag)?;
            if tag & REST != 0 {
                let [len @ .., 0, 0] = messages.bytes::<5>()? else { return Ok(false) };
                messages.before.header = messages.before.header.with_len(payload_bytes(len)?);
            }
            messages.read_time(tag)?;
            if messages.before.header.to().is_client() {
                return Err(Wrong::Client);
            }
            let payload = messages.read_payload()?;
            message::append(plain, &messages.before.header, payload);
        }
        if messages.is_over() { Ok(true) } else { Err(Wrong::Batch) }
    }

    /// Validates a peer's whole batch, then returns its messages and whether any of them is numbered.
    ///
    /// # Errors
    /// If the batch is invalid, or contains a message for a client.
    pub fn check(body: &'a [u8], count: u32) -> Result<(Messages<'a>, bool), Wrong> {
        let all = Messages::new(body, count);
        let (mut messages, mut numbered) = (all.clone(), false);
        while let Some((envelope, header, _)) = messages.read()? {
            if header.to().is_client() {
                return Err(Wrong::Client);
            }
            numbered |= envelope.numbered.is_some();
        }
        match messages.is_over() {
            true => Ok((all, numbered)),
            false => Err(Wrong::Batch),
        }
    }

    /// Returns the next message; `None` after the last.
    fn read(&mut self) -> Result<Option<Packaged<'a>>, Wrong> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        let [tag] = self.bytes()?;
        self.read_actors(tag)?;
        if tag & REST != 0 {
            let [len @ .., reason, hops] = self.bytes::<5>()?;
            let header = &mut self.before.header;
            let form = Form::from_u8(reason >> REASON_BITS);
            *header = match reason ^ (form as u8) << REASON_BITS {
                0 => header.without_reason(),
                reason => header.with_reason(Reason::from_u8(reason).ok_or(Wrong::Batch)?),
            }
            .with_form(form)
            .with_len(payload_bytes(len)?);
            self.before.hops = hops;
        }
        let is_numbered = tag & (NUMBERED | NEXT) != 0;
        if tag & NEXT != 0 {
            self.before.numbered = self.before.numbered.next();
        } else if is_numbered {
            let [f0, f1, t0, t1] = self.bytes()?;
            let number = u64::from_le_bytes(self.bytes()?);
            self.before.numbered =
                Numbered { from: u16::from_le_bytes([f0, f1]), to: u16::from_le_bytes([t0, t1]), number };
        }
        self.read_time(tag)?;
        let Before { mut header, hops, numbered } = self.before;
        let mut trace = None;
        if tag & TRACED != 0 {
            let context = self.bytes::<TRACE_BYTES>()?;
            let [hops] = self.bytes()?;
            trace = Some(TraceContext::from_bytes(&context).ok_or(Wrong::Batch)?);
            header = header.traced(hops);
        }
        let payload = self.read_payload()?;
        let envelope = Envelope { hops, numbered: is_numbered.then_some(numbered), trace };
        if is_numbered && numbered.number == 0 {
            return Err(Wrong::Batch);
        }
        Ok(Some((envelope, header, payload)))
    }

    #[inline(always)]
    fn read_actors(&mut self, tag: u8) -> Result<(), Wrong> {
        if tag & TO != 0 {
            self.before.header = self.before.header.with_to(self.take_id()?);
        }
        if tag & FROM != 0 {
            self.before.header = self.before.header.with_from(self.take_id()?);
        }
        Ok(())
    }

    #[inline(always)]
    fn read_time(&mut self, tag: u8) -> Result<(), Wrong> {
        let before = self.before.header.hlc;
        self.before.header.hlc = match tag & (LATER_16 | LATER_32) {
            LATER_16 => before.wrapping_add(u16::from_le_bytes(self.bytes()?).into()),
            LATER_32 => before.wrapping_add(u32::from_le_bytes(self.bytes()?).into()),
            _ => u64::from_le_bytes(self.bytes()?),
        };
        Ok(())
    }

    #[inline(always)]
    fn read_payload(&mut self) -> Result<&'a [u8], Wrong> {
        let (payload, rest) = self.rest.split_at_checked(self.before.header.len()).ok_or(Wrong::Batch)?;
        self.rest = rest;
        Ok(payload)
    }

    /// Returns whether only the zero padding remains.
    fn is_over(&self) -> bool {
        self.rest.len() < 8 && self.rest.iter().all(|byte| *byte == 0)
    }

    #[inline]
    fn bytes<const N: usize>(&mut self) -> Result<[u8; N], Wrong> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or(Wrong::Batch)?;
        self.rest = rest;
        Ok(*bytes)
    }

    #[inline]
    fn take_id(&mut self) -> Result<ActorId, Wrong> {
        let key = Key(u64::from_le_bytes(self.bytes()?));
        Ok(ActorId::new(TypeId(u32::from_le_bytes(self.bytes()?)), key))
    }
}

impl<'a> Iterator for Messages<'a> {
    type Item = Packaged<'a>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.read().expect("it was checked, or packed here")
    }
}
