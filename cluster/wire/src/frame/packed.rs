//! The messages of a client in a frame: each contains only the fields that differ from the previous message.
//!
//! Most of a client's messages differ only in their receiver and payload. The cost of the transport, including encryption, grows
//! with every byte.
//!
//! The first message of a frame is packed as if one of zeros, with the frame's `mark` as its number, came before it. Numbers are
//! little-endian. Each message is
//!
//! | bytes | present if its tag has | field |
//! |---|---|---|
//! | 1 | | the tag |
//! | 8 | `KEY` | the key of the actor that it goes to |
//! | 4 | `TYPE` | the actor's type |
//! | 3 | `LEN` | the length of its payload |
//! | 1 | `KIND` | its [`Kind`] |
//! | 2 | `LEAPS` | how many numbers before its own belong to messages on other lanes |
//! | 8 | `HEARD` | the latest timestamp in any answer that the client had received. For [`Kind::Produced`]: its offset minus its number, wrapping |
//! | 1 | `FORM` | the [`Form`] of the key |
//! | its length | | the payload |

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Form, Key, Recipient, TypeId};
use ringhold_actor::message::{self, HEADER_BYTES, Header, Kind};

use super::{FLAG_PACKED, FRAME_HEADER_BYTES, FrameError, FrameHeader, client_id};
use crate::idempotency::Trailer;
use crate::producer::{OFFSET_MAX, REQUEST_BYTES_MAX};
use crate::trace::TRACE_BYTES;

const KEY: u8 = 1;
const TYPE: u8 = 2;
const LEN: u8 = 4;
const KIND: u8 = 8;
const LEAPS: u8 = 16;
const HEARD: u8 = 32;
const FORM: u8 = 64;

/// The most bytes that a message takes without its payload.
pub(super) const HEAD_BYTES_MAX: usize = 1 + 8 + 4 + 3 + 1 + 2 + 8 + 1;
/// The most messages in a frame: a node unpacks a whole frame before it uses any of it.
pub(super) const MESSAGES_MAX: u32 = 2048;

/// A message of a client, without its payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientMessage {
    /// See [`super`].
    pub number: u64,
    pub heard: Hlc,
    pub to: Recipient,
    pub len: u32,
    pub kind: Kind,
}

impl Default for ClientMessage {
    fn default() -> ClientMessage {
        ClientMessage::before_frame(0)
    }
}

impl ClientMessage {
    /// The implicit predecessor of a frame's first message.
    pub(super) fn before_frame(mark: u64) -> ClientMessage {
        let to = ActorId::new(TypeId(0), Key(0)).into();
        ClientMessage { number: mark, heard: Hlc(0), to, len: 0, kind: Kind::Tell }
    }

    /// Returns the `heard` of a producer's message. It is constant while offsets are consecutive, so they take no room in a frame.
    pub fn heard_for_offset(number: u64, offset: u64) -> Hlc {
        Hlc(offset.wrapping_sub(number))
    }

    fn offset(&self) -> u64 {
        self.heard.0.wrapping_add(self.number)
    }

    /// The header with which it is admitted: see [`offset_of`](crate::producer::offset_of).
    #[inline(always)]
    fn unpacked(&self, session: u32) -> Header {
        if self.kind == Kind::Produced {
            return self.header(session, Hlc(self.offset() + 1)).with_kind(Kind::Tell);
        }
        self.header(session, Hlc(0))
    }

    /// The header that it has in the node, if `session` is the client's number there.
    #[inline(always)]
    fn header(&self, session: u32, hlc: Hlc) -> Header {
        Header::new(self.kind, self.to.id, client_id(session, self.number as u32), self.len as usize, hlc)
            .with_form(self.to.form)
    }
}

/// Returns whether a message can be packed behind another: its number is not too far ahead.
#[inline(always)]
pub(super) fn follows(before: &ClientMessage, message: &ClientMessage) -> bool {
    message.number.wrapping_sub(before.number).wrapping_sub(1) <= u64::from(u16::MAX)
}

/// A tag that is being written, and the fields behind it.
pub struct Head {
    start: *mut u8,
    tag: u8,
    len: usize,
}

impl Head {
    /// # Safety
    /// There is room for the tag and every field that is put behind it.
    #[inline(always)]
    pub unsafe fn at(start: *mut u8) -> Head {
        Head { start, tag: 0, len: 1 }
    }

    #[inline(always)]
    pub fn put<const N: usize>(&mut self, flag: u8, field: [u8; N]) {
        self.tag |= flag;
        // SAFETY: there is room, as `at` asks for.
        unsafe { self.start.add(self.len).cast::<[u8; N]>().write(field) };
        self.len += N;
    }

    /// Writes the tag, and returns how many bytes there are.
    #[inline(always)]
    pub fn end(self) -> usize {
        // SAFETY: there is room, as `at` asks for.
        unsafe { self.start.write(self.tag) };
        self.len
    }
}

/// Writes a message without its payload, and returns how many bytes it took.
///
/// # Safety
/// There is room for [`HEAD_BYTES_MAX`].
#[inline(always)]
pub(super) unsafe fn write_head(start: *mut u8, before: &ClientMessage, message: &ClientMessage) -> usize {
    // SAFETY: each field is put once at most, for which the caller has made room.
    let mut head = unsafe { Head::at(start) };
    if message.to.key != before.to.key {
        head.put(KEY, message.to.key.0.to_le_bytes());
    }
    if message.to.type_id != before.to.type_id {
        head.put(TYPE, message.to.type_id.0.to_le_bytes());
    }
    if message.len != before.len {
        let [len @ .., _] = message.len.to_le_bytes();
        head.put(LEN, len);
    }
    if message.kind != before.kind {
        head.put(KIND, [message.kind as u8]);
    }
    let leaps = (message.number - before.number - 1) as u16;
    if leaps != 0 {
        head.put(LEAPS, leaps.to_le_bytes());
    }
    if message.heard != before.heard {
        head.put(HEARD, message.heard.0.to_le_bytes());
    }
    if message.to.form != before.to.form {
        head.put(FORM, [message.to.form as u8]);
    }
    head.end()
}

/// The messages of one frame.
struct Messages<'a, T> {
    rest: &'a [u8],
    left: u32,
    before: ClientMessage,
    /// Returns the type id that a message has from here on.
    type_for: T,
}

fn same(type_id: TypeId) -> TypeId {
    type_id
}

impl<'a, T: Fn(TypeId) -> TypeId> Messages<'a, T> {
    fn new(header: &FrameHeader, body: &'a [u8], type_for: T) -> Messages<'a, T> {
        Messages { rest: body, left: header.count, before: ClientMessage::before_frame(header.mark), type_for }
    }

    #[inline(always)]
    fn bytes<const N: usize>(&mut self) -> Result<[u8; N], FrameError> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or(FrameError::Overrun)?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// Returns the next message; `None` after the last.
    #[inline(always)]
    fn read(&mut self) -> Result<Option<(ClientMessage, &'a [u8])>, FrameError> {
        if self.left == 0 {
            return if self.rest.is_empty() { Ok(None) } else { Err(FrameError::Count) };
        }
        self.left -= 1;
        let mut message = self.before;
        let [tag] = self.bytes()?;
        if tag & KEY != 0 {
            message.to.id.key = Key(u64::from_le_bytes(self.bytes()?));
        }
        message.number += 1;
        if tag & !KEY != 0 {
            self.read_rest(tag, &mut message)?;
        }
        self.before = message;
        let (payload, rest) = self.rest.split_at_checked(message.len as usize).ok_or(FrameError::Overrun)?;
        self.rest = rest;
        Ok(Some((message, payload)))
    }

    fn read_rest(&mut self, tag: u8, message: &mut ClientMessage) -> Result<(), FrameError> {
        if tag & TYPE != 0 {
            let sent = TypeId(u32::from_le_bytes(self.bytes()?));
            message.to.id.type_id = (self.type_for)(sent);
        }
        if tag & LEN != 0 {
            let [low, middle, high] = self.bytes()?;
            message.len = u32::from_le_bytes([low, middle, high, 0]);
        }
        if tag & KIND != 0 {
            let [kind] = self.bytes()?;
            message.kind = Kind::from_u8(kind).ok_or(FrameError::Kind(kind))?;
        }
        if tag & LEAPS != 0 {
            message.number += u64::from(u16::from_le_bytes(self.bytes()?));
        }
        if tag & HEARD != 0 {
            message.heard = Hlc(u64::from_le_bytes(self.bytes()?));
        }
        if tag & FORM != 0 {
            let [form] = self.bytes()?;
            message.to.form = Form::from_u8(form);
        }
        match tag & !(KEY | TYPE | LEN | KIND | LEAPS | HEARD | FORM) {
            0 => Ok(()),
            _ => Err(FrameError::Message),
        }
    }
}

impl<'a, T: Fn(TypeId) -> TypeId> Iterator for Messages<'a, T> {
    type Item = (ClientMessage, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        self.read().expect("this client packed it")
    }
}

/// Returns the frames of a sealed buffer, each with its body.
fn frames(mut bytes: &[u8]) -> impl Iterator<Item = (FrameHeader, &[u8])> {
    std::iter::from_fn(move || {
        let (head, rest) = bytes.split_first_chunk::<FRAME_HEADER_BYTES>()?;
        let header = FrameHeader::from_bytes(head).expect("this client wrote it");
        let (body, after) = rest.split_at(header.len as usize);
        bytes = after;
        Some((header, body))
    })
}

/// Returns the messages in the sealed frames of a client.
pub fn client_messages(bytes: &[u8]) -> impl Iterator<Item = (ClientMessage, &[u8])> {
    frames(bytes).flat_map(|(header, body)| Messages::new(&header, body, same))
}

/// The summary of a valid frame.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checked {
    /// The number of messages that expect an answer.
    pub asks: u32,
    /// The number of the last message; the mark if there are none.
    pub last: u64,
    /// The latest timestamp that the client had seen when it sent them.
    pub heard: Hlc,
    /// Whether any message is a producer's tell or a request about producers.
    pub produces: bool,
    /// The number of those requests.
    pub requests: u32,
}

/// Validates every message of a frame from a client, and writes it to `plain` as devices take it: as [`message::append`] does, from
/// [`client_id`] with the client's number here, and with an `hlc` of zero until the node's clock sets it, unless it holds a
/// producer's offset. `type_for` returns the type id that actors of the client's tenant have inside the cluster, for one that the
/// client has sent.
///
/// No message of a frame may be passed on before the whole frame is validated.
pub fn unpack(
    header: &FrameHeader,
    body: &[u8],
    session: u32,
    payload_bytes_max: u32,
    type_for: impl Fn(TypeId) -> TypeId,
    plain: &mut Vec<u8>,
) -> Result<Checked, FrameError> {
    plain.clear();
    // No client sends 2^63 messages, and the numbers in such a frame could overflow.
    if header.mark >> 63 != 0 || header.flags & FLAG_PACKED == 0 {
        return Err(FrameError::Reserved);
    }
    let mut checked = Checked { last: header.mark, ..Checked::default() };
    if header.count > MESSAGES_MAX {
        return Err(FrameError::Count);
    }
    plain.reserve(body.len() + header.count as usize * (HEADER_BYTES + 7));
    let mut messages = Messages::new(header, body, type_for);
    while let Some((message, payload)) = messages.read()? {
        checked.take(&message, payload, payload_bytes_max)?;
        message::append(plain, &message.unpacked(session), payload);
    }
    Ok(checked)
}

impl Checked {
    #[inline(always)]
    fn take(&mut self, message: &ClientMessage, payload: &[u8], payload_bytes_max: u32) -> Result<(), FrameError> {
        let (mut len, mut heard) = (message.len, message.heard);
        match message.kind {
            Kind::Tell | Kind::Every => {}
            Kind::Ask | Kind::Inspect => self.asks += 1,
            Kind::Keyed => {
                len = Trailer::split(payload).ok_or(FrameError::Message)?.0.len() as u32;
                self.asks += 1;
            }
            Kind::Produced if message.offset() <= OFFSET_MAX => (heard, self.produces) = (Hlc(0), true),
            Kind::ProducerRequest if payload.len() <= REQUEST_BYTES_MAX => {
                (len, self.produces) = (0, true);
                self.requests += 1;
                self.asks += 1;
            }
            Kind::Produced | Kind::ProducerRequest => return Err(FrameError::Message),
            Kind::Trace if message.len as usize == TRACE_BYTES => {}
            kind => return Err(FrameError::Kind(kind as u8)),
        }
        if len > payload_bytes_max && message.kind != Kind::Trace {
            return Err(FrameError::Payload { len, max: payload_bytes_max });
        }
        if message.to.is_client() {
            return Err(FrameError::Message);
        }
        self.last = message.number;
        self.heard = self.heard.max(heard);
        Ok(())
    }
}
