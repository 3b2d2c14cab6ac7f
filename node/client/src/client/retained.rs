//! The messages that a client has written to one node and may have to resend. They are retained until their effects are
//! durable.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use ringhold_actor::message::{Inspected, Kind};
use ringhold_wire::frame::{ClientMessage, FrameBuffer, Spare, client_messages};

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Retained {
    buffers: VecDeque<Written>,
    bytes: usize,
    /// The last message that may have been written, ever.
    written: u64,
    /// The last message that the node is known to have taken, or whose outcome can no longer be known.
    confirmed: u64,
    /// The last message that the node has reported as durable. It may lie within a buffer.
    covered: u64,
    /// Incremented when messages are added that are not its last: a session of an earlier generation no longer counts.
    generation: u64,
    /// The retained asks whose callers were told that a retry is safe.
    refused: BTreeSet<u64>,
}

/// Frames, as they were written.
pub(super) struct Written {
    /// The numbers of the message before the frames, and of the last message in them.
    pub before: u64,
    pub end: u64,
    pub tells: u64,
    pub frames: Bytes,
}

impl Retained {
    /// The last message that may have been written, ever.
    pub fn written(&self) -> u64 {
        self.written
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn is_empty(&self) -> bool {
        self.buffers.is_empty()
    }

    pub fn generation(&self) -> u64 {
        self.generation
    }

    pub fn confirmed(&self) -> u64 {
        self.confirmed
    }

    /// Returns the link's progress: while this does not change, the node accepts nothing.
    pub fn so_far(&self) -> [u64; 4] {
        [self.written, self.confirmed, self.covered, self.first()]
    }

    /// Returns the first message that a new connection carries. A buffer that is only partly durable is sent again as a
    /// whole: the node deduplicates.
    pub fn first(&self) -> u64 {
        self.buffers.front().map_or(self.written, |front| front.before) + 1
    }

    /// Adds frames that were written.
    pub fn push(&mut self, written: Written) {
        self.written = written.end;
        self.bytes += written.frames.len();
        self.buffers.push_back(written);
    }

    /// Records that the node has taken all messages up to this one. Returns whether that is new.
    pub fn confirm(&mut self, number: u64) -> bool {
        let new = self.confirmed < number;
        self.confirmed = self.confirmed.max(number);
        new
    }

    /// Resets the confirmations for a new connection. Messages that were confirmed but not durable may have been lost
    /// with the node, so they must be confirmed again.
    pub fn resume(&mut self) {
        self.confirmed = self.first() - 1;
    }

    /// Drops the durable messages. Returns whether there were any.
    pub fn cover(&mut self, number: u64) -> bool {
        let before = self.bytes;
        self.covered = self.covered.max(number);
        while let Some(covered) = self.buffers.pop_front_if(|front| front.end <= number) {
            self.bytes -= covered.frames.len();
        }
        if !self.refused.is_empty() {
            self.refused = self.refused.split_off(&self.first());
        }
        self.bytes < before
    }

    /// Records that an ask was refused, and that its caller may retry it.
    pub fn refuse(&mut self, number: u64) {
        self.refused.insert(number);
    }

    /// Turns the refused asks into inspects, which keep their numbers and run no handler. A node that has lost the refusal in a
    /// crash would otherwise run a resent ask, in addition to the caller's retry.
    pub fn withdraw_refused(&mut self) {
        let refused = std::mem::take(&mut self.refused);
        for written in &mut self.buffers {
            if refused.range(written.before + 1..=written.end).next().is_none() {
                continue;
            }
            let mut frames = FrameBuffer::default();
            for (message, payload) in client_messages(&written.frames) {
                if refused.contains(&message.number) && matches!(message.kind, Kind::Ask | Kind::Keyed) {
                    frames.push_packed(&ClientMessage { kind: Kind::Inspect, len: 4, ..message }, |offset| {
                        offset.copy_from_slice(&Inspected::NO_BYTES.to_le_bytes())
                    });
                } else {
                    frames.push_packed(&message, |to| to.copy_from_slice(payload));
                }
            }
            frames.seal(0, 0);
            self.bytes -= written.frames.len();
            written.frames = frames.into_bytes(&Spare::default());
            self.bytes += written.frames.len();
        }
    }

    /// Returns everything that has to be written again, in order.
    pub fn again(&self) -> Vec<Bytes> {
        self.buffers.iter().map(|written| written.frames.clone()).collect()
    }

    /// Returns the retained messages among `numbers`.
    pub fn has(&self, numbers: &BTreeSet<u64>) -> BTreeSet<u64> {
        let of_some = |written: &&Written| numbers.range(written.before + 1..=written.end).next().is_some();
        let all = self.buffers.iter().filter(of_some).flat_map(|written| client_messages(&written.frames));
        all.map(|(message, _)| message.number).filter(|number| numbers.contains(number)).collect()
    }

    /// Counts the tells that are not known to be durable.
    pub fn tells(&self) -> u64 {
        self.buffers.iter().map(|written| written.tells).sum()
    }

    /// Counts the tells in these buffers that a flush still waits for: those that the node is not known to have taken, and those
    /// up to `last_committed_tell`. A buffer counts as a whole.
    pub fn unflushed_tells<'a>(&self, buffers: impl Iterator<Item = &'a Written>, last_committed_tell: u64) -> u64 {
        let is_unflushed = |written: &&Written| written.end > self.confirmed || written.before < last_committed_tell;
        buffers.filter(is_unflushed).map(|written| written.tells).sum()
    }

    /// Drops everything: it will not be written again, and its outcome is settled.
    pub fn clear(&mut self) {
        self.buffers.clear();
        self.bytes = 0;
        self.confirmed = self.confirmed.max(self.written);
    }

    /// Drops everything but these messages, which belong to another link.
    pub fn clear_but(&mut self, strays: Vec<Written>) {
        self.clear();
        self.leave(strays);
    }

    /// Returns the retained buffers, in order.
    pub fn buffers(&self) -> impl Iterator<Item = &Written> {
        self.buffers.iter()
    }

    /// Replaces the buffers by these, which are a subset of them.
    pub fn leave(&mut self, buffers: Vec<Written>) {
        self.buffers = buffers.into();
        self.bytes = self.buffers.iter().map(|written| written.frames.len()).sum();
    }

    /// Replaces the buffers by these, which include the old ones and others, for a new connection to carry.
    pub fn restart(&mut self, buffers: Vec<Written>) {
        self.written = buffers.last().map_or(0, |last| last.end).max(self.written);
        self.leave(buffers);
        self.confirmed = self.confirmed.min(self.first() - 1);
        self.generation += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_durable_is_written_again_in_order() {
        let mut retained = Retained::default();
        assert_eq!((retained.first(), retained.written()), (1, 0));
        for (before, end, tells, frames) in [(0, 3, 2, "abc"), (3, 4, 1, "d"), (7, 11, 0, "efgh")] {
            retained.push(Written { before, end, tells, frames: Bytes::from(frames) });
        }
        assert_eq!((retained.written(), retained.bytes(), retained.first()), (11, 8, 1));
        let before = retained.so_far();
        assert!(!retained.cover(2), "a buffer goes whole");
        assert_ne!(retained.so_far(), before, "but a part of it is progress");
        assert!(retained.cover(3));
        assert_eq!((retained.first(), retained.bytes()), (4, 5));
        assert_eq!(retained.again(), ["d", "efgh"]);
        assert!(retained.confirm(3) && !retained.confirm(2));
        assert_eq!(retained.unflushed_tells(retained.buffers(), 0), 1);
        retained.confirm(4);
        assert_eq!(retained.unflushed_tells(retained.buffers(), 3), 0);
        assert_eq!(retained.unflushed_tells(retained.buffers(), 4), 1, "it is admitted, but not durable");
        assert!(retained.cover(4));
        assert_eq!(retained.first(), 8, "those between are another lane's");
        assert!(retained.cover(100));
        assert_eq!((retained.first(), retained.bytes(), retained.again().len()), (12, 0, 0));
    }
}
