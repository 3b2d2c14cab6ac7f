//! A lane carries messages from one node's actors to another's, with acknowledgement, retransmission and deduplication.
//!
//! The sender packs messages into consecutively numbered *batches*. It retains each batch until the receiver
//! acknowledges it, and resends the retained batches on each new stream ([`LaneStream`]). The receiver remembers the
//! last batch that it accepted from the sender's current incarnation, and drops duplicates. So while both nodes are
//! running, no message is lost, duplicated or reordered, however often their connection breaks.
//!
//! This state is lost when a node stops, and a restarted receiver accepts any batch as its first. The fate of messages
//! that its previous incarnation had accepted depends on their kind. *Numbered* messages have a sequence number per
//! pair of devices. The sending device retains them until a checkpoint of the receiver covers them, and
//! [`Outbound::welcomed`] reports when to push them into the lane again. Other messages may be lost or duplicated when
//! a node restarts.
//!
//! [`Outbound`] and [`Inbound`] use no sockets, tasks or clocks.
//!
//! # Wire format
//!
//! The stream consists of frames: see [`ringhold_wire::frame`]. In the sender's frames, `mark` is the batch's number,
//! `release` is the number before the oldest retained batch, and the body contains [messages](batch). The receiver
//! sends a frame at the start and whenever there is progress. Its `mark` is the last accepted batch, its body contains
//! [`DeviceMark`]s, and its `count` is zero.

pub mod batch;
mod stream;

use std::collections::VecDeque;

use bytes::Bytes;
use ringhold_actor::id::TypeId;
use ringhold_actor::message::Header;
use ringhold_wire::frame::{FRAME_BYTES_MAX, FRAME_BYTES_TARGET, FrameHeader};

pub use batch::{Envelope, Messages, Numbered};
use batch::{HEAD_BYTES_MAX, Packed};
pub use stream::{LaneReader, LaneStream, LaneWriter};

/// The backpressure threshold: once a lane retains this many bytes, its node stops accepting messages from clients. See
/// `docs/overload.md`.
pub const LANE_BYTES_MAX: usize = 64 << 20;
/// How often a message may be forwarded between nodes because its shard has moved. Beyond that, the nodes' routing
/// tables have disagreed for longer than any migration takes, and the message becomes a dead letter.
pub const HOPS_MAX: u8 = 8;

/// The maximum number of messages in a batch. The receiver processes a batch only when it is complete, and accepts
/// nothing else meanwhile.
const BATCH_MESSAGES_MAX: u32 = 2048;

/// Any message still fits after a batch that is just under the target.
const _: () = assert!(
    (FRAME_BYTES_TARGET + HEAD_BYTES_MAX + ringhold_actor::message::PAYLOAD_BYTES_MAX).next_multiple_of(8)
        <= FRAME_BYTES_MAX
);

/// How many bytes a message may gain when it is converted for a node with another version of its type.
#[derive(Clone, Debug, Default)]
pub struct Growth {
    pub usual_bytes: usize,
    /// The types whose messages or replies may gain more: the most in all, and for each of their bytes.
    pub of_types: Vec<(TypeId, usize, usize)>,
}

impl Growth {
    #[inline]
    fn bytes_max(&self, header: &Header) -> usize {
        let of = || if header.is_for_dispatcher() { header.reply_type() } else { header.to().type_id };
        let larger = self.of_types.iter().find(|(type_id, ..)| type_id.is_type_of(of()));
        larger.map_or(self.usual_bytes, |(_, most, for_each)| (*most).min(for_each * header.len()))
    }
}

/// A receiving device's progress through the numbered messages from one sending device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeviceMark {
    pub from: u16,
    pub to: u16,
    /// The last message that the receiver has accepted.
    pub taken: u64,
    /// The last message that the sender no longer needs to retain.
    pub covered: u64,
}

const DEVICE_MARK_BYTES: usize = 24;

impl DeviceMark {
    /// Appends this mark to the body of a receiver's frame.
    pub fn push(&self, body: &mut Vec<u8>) {
        body.extend(self.from.to_le_bytes());
        body.extend(self.to.to_le_bytes());
        body.extend([0; 4]);
        body.extend(self.taken.to_le_bytes());
        body.extend(self.covered.to_le_bytes());
    }

    /// Reads the body of a receiver's frame.
    ///
    /// # Errors
    /// If the body is incomplete.
    pub fn read(body: &[u8]) -> Result<Vec<DeviceMark>, Wrong> {
        let (marks, []) = body.as_chunks::<DEVICE_MARK_BYTES>() else { return Err(Wrong::Marks) };
        let mark = |bytes: &[u8; DEVICE_MARK_BYTES]| {
            let short = |at: usize| u16::from_le_bytes([bytes[at], bytes[at + 1]]);
            let long = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
            DeviceMark { from: short(0), to: short(2), taken: long(8), covered: long(16) }
        };
        Ok(marks.iter().map(mark).collect())
    }
}

/// How the other side of a lane violated the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Wrong {
    #[error("a batch's messages and their count do not agree")]
    Batch,
    #[error("a message between nodes is for a client")]
    Client,
    #[error("batch {got} follows batch {taken}, and those between are missing")]
    Gap { taken: u64, got: u64 },
    #[error("batch {acked} is acknowledged, and the last one sent is {sent}")]
    Acked { acked: u64, sent: u64 },
    #[error("the marks of a node's devices are incomplete")]
    Marks,
}

/// The sending end of a lane.
#[derive(Debug, Default)]
pub struct Outbound {
    /// The unacknowledged batches, numbered consecutively up to `last`.
    kept: VecDeque<Batch>,
    /// How many of them were written to the current stream.
    written: usize,
    /// The batch that is being built.
    open: Packed,
    last: u64,
    /// The total size of the retained batches and the open batch.
    bytes: usize,
    /// The incarnation of the peer that last accepted a stream of this lane.
    welcomed_by: Option<u64>,
    /// Whether numbered messages were dropped, and must be pushed again for the next stream.
    gave_up: bool,
    pub growth: Growth,
    /// The most bytes that the open batch may gain.
    open_growth: usize,
}

#[derive(Clone, Debug)]
struct Batch {
    count: u32,
    body: Bytes,
}

impl Outbound {
    /// Returns the number of retained bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether all pushed messages have been acknowledged.
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Adds a message to the next batch.
    #[inline]
    pub fn push(&mut self, envelope: Envelope, header: &Header, payload: &[u8]) {
        let growth = self.growth.bytes_max(header);
        let converted = self.open.len() + self.open_growth + HEAD_BYTES_MAX + payload.len() + growth;
        let is_full = self.open.len() >= FRAME_BYTES_TARGET || self.open.count() >= BATCH_MESSAGES_MAX;
        if is_full || converted > FRAME_BYTES_MAX && self.open.count() > 0 {
            self.seal();
        }
        self.open_growth += growth;
        let before = self.open.len();
        self.open.push(envelope, header, payload);
        self.bytes += self.open.len() - before;
    }

    fn seal(&mut self) {
        self.open_growth = 0;
        // On a busy lane, the next batch will be about as large.
        let next = Packed::with_capacity(self.open.len());
        let open = std::mem::replace(&mut self.open, next);
        self.bytes -= open.len();
        let (body, count) = open.finish();
        self.bytes += body.len();
        self.kept.push_back(Batch { count, body: body.into() });
        self.last += 1;
    }

    /// Returns the number of the batch that contains, or will contain, the message that was pushed last.
    pub fn pushed_until_now(&self) -> u64 {
        self.last + u64::from(self.open.count() > 0)
    }

    /// Returns whether every message that was ever pushed has been accepted by this incarnation of the peer, or is
    /// still queued for it. Messages that an earlier incarnation accepted are pushed again only once this one has
    /// accepted a stream.
    pub fn is_with(&self, run: u64) -> bool {
        self.pushed_until_now() == 0 || (self.welcomed_by == Some(run) && !self.gave_up)
    }

    /// Returns the last batch that was acknowledged or dropped.
    pub fn acked_until(&self) -> u64 {
        self.released()
    }

    /// Returns the number just before the oldest retained batch.
    fn released(&self) -> u64 {
        self.last - self.kept.len() as u64
    }

    /// Returns the next frame for the current stream: the first batch not yet written to it or, if there is none, the
    /// open batch.
    pub fn next_to_write(&mut self) -> Option<(FrameHeader, Bytes)> {
        if self.written == self.kept.len() && self.open.count() > 0 {
            self.seal();
        }
        let released = self.released();
        let Batch { count, body } = self.kept.get(self.written)?.clone();
        self.written += 1;
        let (mark, len) = (released + self.written as u64, body.len() as u32);
        Some((FrameHeader { len, flags: 0, count, mark, release: released }, body))
    }

    /// Records a new stream and the receiver's first frame: the receiver's incarnation (`by`), and the last batch that
    /// it accepted from this node's incarnation (`taken`).
    ///
    /// Returns true if the lane has dropped its numbered messages, because the receiver has restarted or batches were
    /// discarded. The caller must then push all retained numbered messages that no checkpoint covers, in order, before
    /// any other message.
    ///
    /// # Errors
    /// If the receiver claims to have accepted a batch that was not sent.
    pub fn welcomed(&mut self, by: u64, taken: u64) -> Result<bool, Wrong> {
        self.written = self.kept.len();
        self.acked(taken)?;
        self.written = 0;
        let renewed = self.welcomed_by.replace(by).is_some_and(|before| before != by);
        let gave_up = std::mem::take(&mut self.gave_up);
        let again = renewed || gave_up;
        if again {
            self.rebuild(|envelope, _, _| envelope.numbered.is_none());
        }
        Ok(again)
    }

    /// Records that the receiver has accepted all batches up to this one.
    ///
    /// # Errors
    /// If the batch was not sent.
    pub fn acked(&mut self, number: u64) -> Result<(), Wrong> {
        let sent = self.released() + self.written as u64;
        if number > sent {
            return Err(Wrong::Acked { acked: number, sent });
        }
        while self.released() < number {
            let batch = self.kept.pop_front().expect("batches up to the last are kept");
            self.bytes -= batch.body.len();
            self.written -= 1;
        }
        Ok(())
    }

    /// Closes the open batch and returns the number of the last batch. Messages pushed from now on go into later
    /// batches.
    pub fn close_batch(&mut self) -> u64 {
        if self.open.count() > 0 {
            self.seal();
        }
        self.last
    }

    /// Drops the batches up to `until`, and passes their unnumbered messages to `letter`. Numbered messages are pushed
    /// again by the devices that retain them, when [`Outbound::welcomed`] returns true.
    pub fn give_up(&mut self, until: u64, mut letter: impl FnMut(&Envelope, &Header, &[u8])) {
        while self.released() < until
            && let Some(batch) = self.kept.pop_front()
        {
            self.bytes -= batch.body.len();
            self.written = self.written.saturating_sub(1);
            for (envelope, header, payload) in Messages::new(&batch.body, batch.count) {
                match envelope.numbered {
                    Some(_) => self.gave_up = true,
                    None => letter(&envelope, &header, payload),
                }
            }
        }
    }

    /// Drops the messages for which `goes` returns true, because they take another route.
    pub fn take_back(&mut self, mut goes: impl FnMut(&Envelope, &Header, &[u8]) -> bool) {
        self.rebuild(|envelope, header, payload| !goes(&envelope, header, payload));
    }

    /// Packs the messages that `stays` selects into new batches. These continue the numbering, so that the receiver
    /// does not mistake them for old ones.
    fn rebuild(&mut self, mut stays: impl FnMut(Envelope, &Header, &[u8]) -> bool) {
        let batches = std::mem::take(&mut self.kept);
        let open = std::mem::take(&mut self.open);
        (self.written, self.bytes) = (0, 0);
        let sealed = batches.iter().map(|batch| Messages::new(&batch.body, batch.count));
        for (envelope, header, payload) in sealed.chain([open.messages()]).flatten() {
            if stays(envelope, &header, payload) {
                self.push(envelope, &header, payload);
            }
        }
    }
}

/// Rebuilds a batch, replacing each payload with the result of `each`. A message keeps its payload if `each` returns
/// `None`.
pub fn with_payloads(
    header: FrameHeader,
    body: &Bytes,
    mut each: impl FnMut(&Header, &[u8]) -> Option<Vec<u8>>,
) -> (FrameHeader, Bytes) {
    let mut packed = Packed::with_capacity(body.len());
    for (envelope, message, payload) in Messages::new(body, header.count) {
        match each(&message, payload) {
            Some(payload) => packed.push(envelope, &message.with_len(payload.len()), &payload),
            None => packed.push(envelope, &message, payload),
        }
    }
    let (body, _) = packed.finish();
    (FrameHeader { len: body.len() as u32, ..header }, body.into())
}

/// The receiving end of a lane.
#[derive(Debug, Default)]
pub struct Inbound {
    /// The incarnation of the peer that this state belongs to.
    run: u64,
    /// The last batch that was accepted; `None` if there was none.
    taken: Option<u64>,
    /// The number of streams opened so far.
    streams: u64,
}

/// The action to take for a received batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taken {
    /// The batch is new: deliver it.
    New,
    /// The batch is a duplicate.
    Before,
    /// A newer stream has superseded this one, and the batch will be resent there.
    Over,
}

impl Inbound {
    /// Records a new stream from this incarnation of the peer, which supersedes any earlier stream. Returns the
    /// stream's number.
    pub fn begins(&mut self, run: u64) -> u64 {
        if self.run != run {
            (self.run, self.taken) = (run, None);
        }
        self.streams += 1;
        self.streams
    }

    /// Returns the last batch that was accepted.
    pub fn taken(&self) -> u64 {
        self.taken.unwrap_or(0)
    }

    /// Classifies a batch from a stream, and marks a new batch as accepted.
    ///
    /// # Errors
    /// If an earlier batch is missing.
    pub fn takes(&mut self, stream: u64, header: &FrameHeader) -> Result<Taken, Wrong> {
        if stream != self.streams {
            return Ok(Taken::Over);
        }
        let number = header.mark;
        match self.taken {
            Some(taken) if number <= taken => return Ok(Taken::Before),
            Some(taken) if number - 1 > taken.max(header.release) => {
                return Err(Wrong::Gap { taken: taken.max(header.release), got: number });
            }
            _ => self.taken = Some(number),
        }
        Ok(Taken::New)
    }
}

#[cfg(test)]
mod tests;
