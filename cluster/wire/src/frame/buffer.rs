//! Outgoing messages, already in frames.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use ringhold_actor::message::Header;

use super::packed::{self, ClientMessage, HEAD_BYTES_MAX, MESSAGES_MAX};
use super::{FLAG_PACKED, FRAME_BYTES_TARGET, FRAME_HEADER_BYTES, FrameHeader};

/// The frames of a node are answers, each as [`ringhold_actor::message::append`] writes it; those of a client are
/// [packed](super::packed). The frames are complete once they are sealed.
#[derive(Debug, Default)]
pub struct FrameBuffer {
    bytes: Vec<u8>,
    /// The offset of the open frame's header; meaningless while `bytes` is empty.
    open: usize,
    /// The length of `bytes` at which the next frame begins. `bytes` has the capacity for this length and one more message of up
    /// to [`SHORT_BYTES_MAX`]. Zero while there is no frame.
    limit: usize,
    /// The open frame's header, except for its length.
    head: FrameHeader,
    /// The last packed message, from which the next one differs.
    before: ClientMessage,
    messages: u64,
}

/// A payload up to this size needs no check of the capacity.
const SHORT_BYTES_MAX: usize = 64 << 10;

impl FrameBuffer {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns the length in bytes, framing included.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    pub fn messages(&self) -> u64 {
        self.messages
    }

    /// Returns the frames, which are valid once sealed.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.limit = 0;
        self.messages = 0;
    }

    /// Turns the frames, which must be sealed, into shared bytes. When the last reader drops them, their memory returns to
    /// `spare`, for [`FrameBuffer::reuse`].
    pub fn into_bytes(self, spare: &Spare) -> Bytes {
        Bytes::from_owner(Lent { bytes: self.bytes, spare: spare.clone() })
    }

    /// Returns an empty buffer, in reused memory if `spare` has any.
    pub fn reuse(spare: &Spare) -> FrameBuffer {
        FrameBuffer { bytes: spare.0.lock().pop().unwrap_or_default(), ..FrameBuffer::default() }
    }

    /// Appends an answer.
    #[inline]
    pub fn push(&mut self, header: &Header, payload: &[u8]) {
        if self.bytes.len() >= self.limit {
            self.next_frame(FrameHeader::default());
        }
        ringhold_actor::message::append(&mut self.bytes, header, payload);
        self.head.count += 1;
        self.messages += 1;
    }

    /// Appends a message of a client, whose payload `write` fills in: it receives `message.len` zeroed bytes. The numbers of
    /// messages increase.
    ///
    /// This is a client's hottest path, so head and payload are written in place: building either elsewhere and copying it
    /// costs more than all the rest.
    #[inline(always)]
    pub fn push_packed(&mut self, message: &ClientMessage, write: impl FnOnce(&mut [u8])) {
        if self.bytes.len() >= self.limit || !packed::follows(&self.before, message) || self.head.count >= MESSAGES_MAX
        {
            self.next_packed_frame(message.number);
        }
        let (start, len) = (self.bytes.len(), message.len as usize);
        if len > SHORT_BYTES_MAX {
            self.bytes.reserve(HEAD_BYTES_MAX + len);
        }
        debug_assert!(self.bytes.capacity() >= start + HEAD_BYTES_MAX + len);
        // SAFETY: below the limit there is capacity for a short message (see `limit`, which only `next_frame`
        // raises); all of the message's bytes are written before the length covers them.
        let payload = unsafe {
            let head = packed::write_head(self.bytes.as_mut_ptr().add(start), &self.before, message);
            self.bytes.as_mut_ptr().add(start + head).write_bytes(0, len);
            self.bytes.set_len(start + head + len);
            start + head
        };
        write(&mut self.bytes[payload..]);
        self.before = *message;
        self.head.count += 1;
        self.messages += 1;
    }

    #[cold]
    fn next_packed_frame(&mut self, first: u64) {
        let mark = first - 1;
        self.next_frame(FrameHeader { flags: FLAG_PACKED, mark, ..FrameHeader::default() });
        self.before = ClientMessage::before_frame(mark);
    }

    #[cold]
    fn next_frame(&mut self, head: FrameHeader) {
        self.close_frame();
        self.head = head;
        self.open = self.bytes.len();
        self.limit = self.open + FRAME_BYTES_TARGET;
        self.bytes.reserve(FRAME_BYTES_TARGET + HEAD_BYTES_MAX + SHORT_BYTES_MAX);
        self.bytes.resize(self.open + FRAME_HEADER_BYTES, 0);
    }

    fn close_frame(&mut self) {
        if self.bytes.is_empty() {
            return;
        }
        let len = (self.bytes.len() - self.open - FRAME_HEADER_BYTES) as u32;
        let header = FrameHeader { len, ..self.head };
        self.bytes[self.open..self.open + FRAME_HEADER_BYTES].copy_from_slice(&header.to_bytes());
    }

    /// Completes the headers of frames to the node. More messages may be appended after this.
    pub fn seal(&mut self, release: u64, flags: u8) {
        self.seal_with(|header| (header.release, header.flags) = (release, FLAG_PACKED | flags));
    }

    /// Completes the headers of frames to the client, from a node that has accepted messages up to `taken`.
    pub fn seal_answers(&mut self, taken: u64, release: u64, flags: u8) {
        self.seal_with(|header| (header.mark, header.release, header.flags) = (taken, release, flags));
    }

    /// Appends a frame without messages, for the sake of its header.
    pub fn push_empty_frame(&mut self) {
        self.next_frame(FrameHeader::default());
    }

    fn seal_with(&mut self, change: impl Fn(&mut FrameHeader)) {
        self.close_frame();
        let mut at = 0;
        while let Some(head) = self.bytes[at..].first_chunk_mut::<FRAME_HEADER_BYTES>() {
            let mut header = FrameHeader::from_bytes(head).expect("this buffer wrote it");
            change(&mut header);
            *head = header.to_bytes();
            at += FRAME_HEADER_BYTES + header.len as usize;
        }
    }
}

/// A pool of memory for [`FrameBuffer`]s.
#[derive(Clone, Debug, Default)]
pub struct Spare(Arc<Mutex<Vec<Vec<u8>>>>);

impl Spare {
    /// Frees the memory that only a busy lane needs.
    pub fn trim(&self) {
        self.0.lock().truncate(SPARE_QUIET);
    }
}

/// The number of pooled buffers for a busy lane and for a quiet one, and the largest buffer that is pooled. A lane's messages are
/// retained until they are durable, so there are many buffers, and reused memory is faster than new memory.
const SPARE_MAX: usize = 320;
const SPARE_QUIET: usize = 16;
const SPARE_BYTES_MAX: usize = 1 << 20;

struct Lent {
    bytes: Vec<u8>,
    spare: Spare,
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        let mut spare = self.spare.0.lock();
        if spare.len() < SPARE_MAX && self.bytes.capacity() <= SPARE_BYTES_MAX {
            self.bytes.clear();
            spare.push(std::mem::take(&mut self.bytes));
        }
    }
}
