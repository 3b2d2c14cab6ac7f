//! A lane carries messages from one node's actors to another's. It retains, resends, acknowledges and drops them.
//!
//! The sender packs messages into *batches*, which are numbered consecutively. It retains a batch until the receiver has
//! acknowledged it, and resends the retained batches on each new stream ([`LaneStream`]). The receiver delivers each batch once:
//! it remembers the last one that it accepted from this run of the sender's node, and drops those up to it. So while both nodes
//! live, nothing is lost, duplicated or reordered, however often their connection breaks.
//!
//! This state is lost when a node ends. A receiver that has restarted accepts any batch as its first. What the sender then does
//! about messages that the previous run had accepted depends on the message. Some are *numbered*, from device to device: the
//! sender's devices retain them until a checkpoint of the receiver contains them, and [`Outbound::welcomed`] tells when to push
//! them into the lane again. The others may be lost or duplicated when a node restarts.
//!
//! [`Outbound`] and [`Inbound`] use no sockets, tasks or clocks.
//!
//! # Wire format
//!
//! The stream consists of frames: see [`ringhold_wire::frame`]. From the sender, `mark` is the batch's number, `release` the number
//! before the oldest batch that it retains, and the body is [messages](batch). From the receiver, at first and then whenever
//! there is progress, `mark` is the last batch that it has accepted, the body is [`DeviceMark`]s, and `count` is zero.

pub mod batch;
mod stream;

use std::collections::VecDeque;

use bytes::Bytes;
use ringhold_kernels::message::Header;
use ringhold_wire::frame::{FRAME_BYTES_MAX, FRAME_BYTES_TARGET, FrameHeader};

pub use batch::{Envelope, Messages, Numbered};
use batch::{HEAD_BYTES_MAX, Packed};
pub use stream::{LaneReader, LaneStream, LaneWriter};

/// How many bytes a lane retains before its node accepts no more from clients, as backpressure: see `docs/overload.md`.
pub const LANE_BYTES_MAX: usize = 64 << 20;
/// How often a message is forwarded between nodes because its shard has moved in the meantime. After that, the nodes' routing
/// tables have disagreed for longer than any migration takes, and the message becomes a dead letter.
pub const HOPS_MAX: u8 = 8;

/// The most messages in a batch. The receiver starts to process a batch when it is complete, and accepts nothing else meanwhile.
const BATCH_MESSAGES_MAX: u32 = 2048;

/// Any message still fits after a batch that is just under the target.
const _: () = assert!((FRAME_BYTES_TARGET + HEAD_BYTES_MAX + u16::MAX as usize).next_multiple_of(8) <= FRAME_BYTES_MAX);

/// How far a receiving device has got with the numbered messages of a sending one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeviceMark {
    pub from: u16,
    pub to: u16,
    /// The last message that it has accepted.
    pub taken: u64,
    /// The last message that the sender no longer needs to retain.
    pub covered: u64,
}

const DEVICE_MARK_BYTES: usize = 24;

impl DeviceMark {
    /// Appends it to the body of a receiver's frame.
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
    /// Batches that are not acknowledged. They are numbered consecutively up to `last`.
    kept: VecDeque<Batch>,
    /// How many of them were written to the current stream.
    written: usize,
    /// The batch that is being built.
    open: Packed,
    last: u64,
    /// The size of everything that is retained or being built.
    bytes: usize,
    /// The run of the other node that last accepted a stream of this lane.
    welcomed_by: Option<u64>,
    /// Numbered messages were dropped: the next receiver has to be given them again.
    gave_up: bool,
    /// Whether the other node knows what traced messages bear.
    pub traces: bool,
    /// The most bytes by which a message may grow before it is written, because the other node knows it in a larger form.
    pub grows: usize,
}

#[derive(Clone, Debug)]
struct Batch {
    count: u32,
    body: Bytes,
}

impl Outbound {
    /// Returns how many bytes it retains.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether everything that was pushed is acknowledged.
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Adds a message to the next batch.
    #[inline]
    pub fn push(&mut self, envelope: Envelope, header: &Header, payload: &[u8]) {
        let written = self.open.len() + self.grows * self.open.count() as usize;
        if written >= FRAME_BYTES_TARGET || self.open.count() >= BATCH_MESSAGES_MAX {
            self.seal();
        }
        let envelope = Envelope { trace: envelope.trace.filter(|_| self.traces), ..envelope };
        let before = self.open.len();
        self.open.push(envelope, header, payload);
        self.bytes += self.open.len() - before;
    }

    fn seal(&mut self) {
        // A busy lane fills the next one as far.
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

    /// Returns whether everything that was ever pushed is with this run of the other node, or still to be written to it. What an
    /// earlier run had accepted is pushed again once this one has accepted a stream.
    pub fn is_with(&self, run: u64) -> bool {
        self.pushed_until_now() == 0 || (self.welcomed_by == Some(run) && !self.gave_up)
    }

    /// Returns the last batch that was acknowledged or dropped.
    pub fn acked_until(&self) -> u64 {
        self.released()
    }

    /// Returns the number before that of the oldest retained batch.
    fn released(&self) -> u64 {
        self.last - self.kept.len() as u64
    }

    /// Returns what to write to the current stream next: the next batch that was not written to it, or, if all were, the messages
    /// gathered so far.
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

    /// Records that there is a new stream, and what its receiver reported first: the run of its node (`by`), and the last batch
    /// that it has accepted from this run of this node. Returns whether numbered messages must be pushed again, because the lane
    /// has dropped those that it had: all that are retained and not covered, in their order, before any other message.
    ///
    /// # Errors
    /// If it claims to have accepted a batch that was not sent.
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

    /// Ends the batch that is being built. Returns the number of the last batch: what is pushed from now on is in later ones.
    pub fn close_batch(&mut self) -> u64 {
        if self.open.count() > 0 {
            self.seal();
        }
        self.last
    }

    /// Drops the batches up to this one. Messages that are not numbered are passed to `letter`. The numbered ones are pushed
    /// again by the devices that retain them, when [`Outbound::welcomed`] says so.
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

    /// Packs the messages that `stays` selects into new batches. These continue the numbering, so that the receiver does not
    /// mistake them for old ones.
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

/// Returns a batch in which each message has the payload that `each` returns, or its own where that is `None`.
pub fn with_payloads(
    header: FrameHeader,
    body: &Bytes,
    mut each: impl FnMut(&Header, &[u8]) -> Option<Vec<u8>>,
) -> (FrameHeader, Bytes) {
    let mut packed = Packed::with_capacity(body.len());
    for (envelope, mut message, payload) in Messages::new(body, header.count) {
        match each(&message, payload) {
            Some(payload) => {
                message.len = payload.len() as u16;
                packed.push(envelope, &message, &payload);
            }
            None => packed.push(envelope, &message, payload),
        }
    }
    let (body, _) = packed.finish();
    (FrameHeader { len: body.len() as u32, ..header }, body.into())
}

/// The receiving end of a lane.
#[derive(Debug, Default)]
pub struct Inbound {
    /// The run of the other node that this is about.
    run: u64,
    /// The last batch that was accepted; `None` if there was none.
    taken: Option<u64>,
    /// How many streams have begun.
    streams: u64,
}

/// What to do with a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taken {
    /// Deliver it.
    New,
    /// It was delivered before.
    Before,
    /// Another stream has begun since: the batch is resent there, and this stream is over.
    Over,
}

impl Inbound {
    /// Records that a stream of this run of the other node has begun, which ends any earlier one. Returns its number.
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

    /// Decides what to do with a batch from a stream. A new one counts as accepted.
    ///
    /// # Errors
    /// If a batch before it is missing.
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
