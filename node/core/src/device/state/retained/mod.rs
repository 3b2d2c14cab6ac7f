//! A log of the messages that were sent into a device's ring pair and are not yet in a checkpoint. They are retained so
//! that they can be replayed.
//!
//! Messages are numbered from the ring pair's first message. The log has one read position, *next*: the current host
//! has been given all messages before it. The front of the log is truncated when a checkpoint covers it.

mod packed;

use std::collections::VecDeque;
use std::ops::Range;

use ringhold_actor::message::{HEADER_BYTES, Header};

const CHUNK_BYTES: usize = 64 * 1024;
/// The maximum number of empty chunks kept for reuse.
const SPARE_MAX: usize = 64;

/// The retained messages of one ring pair: see the module's documentation.
#[derive(Default)]
pub struct Retained {
    chunks: VecDeque<Chunk>,
    spare: Vec<Vec<u8>>,
    /// The numbers of the oldest uncovered message, and of the next message to be added.
    first: u64,
    end: u64,
    next: LogPosition,
    /// The last header in the last chunk.
    last: Header,
    bytes: usize,
}

struct Chunk {
    first: u64,
    messages: Vec<u8>,
}

/// A position in the log: a message's number, and where it is stored.
#[derive(Clone, Copy, Default)]
struct LogPosition {
    number: u64,
    /// The chunk's index, counted from the current front chunk.
    chunk: usize,
    offset: usize,
    /// The previous header in the chunk. It is kept only while a message is unsent.
    before: Header,
}

impl LogPosition {
    fn start_of(chunk: usize, number: u64) -> LogPosition {
        LogPosition { number, chunk, ..LogPosition::default() }
    }
}

impl Retained {
    /// Returns the retained bytes: the size of all uncovered messages, plus less than one chunk.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns how many retained messages the current host has not been given yet.
    pub fn unsent(&self) -> u64 {
        self.end - self.next.number
    }

    /// Returns the number of the next message to be given to the current host.
    pub fn next(&self) -> u64 {
        self.next.number
    }

    /// Adds a message at the end.
    pub fn push(&mut self, header: &Header, payload: &[u8]) {
        self.make_room(payload);
        if self.next.number == self.end {
            self.next.before = self.last;
        }
        self.append(header, payload);
    }

    /// Adds a message that is given to the host at the same time. There must be no unsent messages.
    #[inline]
    pub fn push_sent(&mut self, header: &Header, payload: &[u8]) {
        debug_assert_eq!(self.unsent(), 0);
        self.make_room(payload);
        self.next.offset = self.append(header, payload);
        self.next.number = self.end;
    }

    #[inline(always)]
    fn make_room(&mut self, payload: &[u8]) {
        if self.chunks.back().is_none_or(|chunk| chunk.messages.len() + HEADER_BYTES + payload.len() > CHUNK_BYTES) {
            self.add_chunk();
        }
    }

    #[cold]
    fn add_chunk(&mut self) {
        if self.next.number == self.end {
            self.next = LogPosition::start_of(self.chunks.len(), self.end);
        }
        let messages = self.spare.pop().unwrap_or_else(|| Vec::with_capacity(CHUNK_BYTES));
        self.chunks.push_back(Chunk { first: self.end, messages });
        self.last = Header::default();
    }

    /// Returns the new length of the last chunk.
    #[inline(always)]
    fn append(&mut self, header: &Header, payload: &[u8]) -> usize {
        let messages = &mut self.chunks.back_mut().expect("room was made").messages;
        let had = messages.len();
        packed::append(messages, &mut self.last, header, payload);
        self.bytes += messages.len() - had;
        self.end += 1;
        messages.len()
    }

    /// Returns the next message for the current host, if there is one.
    pub fn peek(&self) -> Option<(Header, &[u8])> {
        self.split_next().map(|(header, payload, _)| (header, payload))
    }

    fn split_next(&self) -> Option<(Header, &[u8], &[u8])> {
        (self.next.number < self.end).then(|| {
            let messages = &self.chunks[self.next.chunk].messages[self.next.offset..];
            packed::split_first(messages, &self.next.before).expect("the log holds whole messages")
        })
    }

    /// Records that the host was given the next message.
    pub fn sent(&mut self) {
        let (before, _, rest) = self.split_next().expect("only what is there can have been sent");
        let (number, chunk) = (self.next.number + 1, self.next.chunk);
        self.next = match rest.is_empty() && chunk + 1 < self.chunks.len() {
            true => LogPosition::start_of(chunk + 1, number),
            false => LogPosition { number, chunk, offset: self.chunks[chunk].messages.len() - rest.len(), before },
        };
    }

    /// Rewinds to the oldest uncovered message, for a new host.
    pub fn rewind(&mut self) {
        self.next = LogPosition::start_of(0, self.end);
        let Some(front) = self.chunks.front() else { return };
        self.next.number = front.first;
        while self.next.number < self.first {
            self.sent();
        }
    }

    /// Drops all messages before this one.
    pub fn cover(&mut self, number: u64) {
        debug_assert!(number <= self.next.number);
        self.first = self.first.max(number);
        // A chunk can be dropped once the next one starts at or before the mark, or all messages are before it.
        while let Some(front) = self.chunks.front() {
            let end = self.chunks.get(1).map_or(self.end, |chunk| chunk.first);
            if end > self.first || (self.chunks.len() > 1 && self.next.chunk == 0) {
                return;
            }
            if self.chunks.len() == 1 && self.next.number < self.end {
                return;
            }
            self.bytes -= front.messages.len();
            let mut emptied = self.chunks.pop_front().expect("there is a front").messages;
            emptied.clear();
            if self.spare.len() < SPARE_MAX && emptied.capacity() <= 2 * CHUNK_BYTES {
                self.spare.push(emptied);
            }
            self.next.chunk = self.next.chunk.saturating_sub(1);
            if self.chunks.is_empty() {
                self.next = LogPosition::start_of(0, self.end);
            }
        }
    }

    /// Passes an evenly spread sample of the messages to `f`: the messages of one chunk in every `one_in`.
    pub fn sample(&self, one_in: usize, mut f: impl FnMut(&Header)) {
        for chunk in self.chunks.iter().step_by(one_in) {
            packed::messages(&chunk.messages).for_each(|(header, _)| f(&header));
        }
    }

    /// Returns the number that the next added message will get.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Passes the messages with these numbers to `f`.
    pub fn for_each_of(&self, numbers: Range<u64>, mut f: impl FnMut(&Header, &[u8])) {
        let numbers = numbers.start.max(self.first)..numbers.end;
        for (at, chunk) in self.chunks.iter().enumerate() {
            let end = self.chunks.get(at + 1).map_or(self.end, |next| next.first);
            if end <= numbers.start || chunk.first >= numbers.end {
                continue;
            }
            for (at, (header, payload)) in (chunk.first..).zip(packed::messages(&chunk.messages)) {
                if numbers.contains(&at) {
                    f(&header, payload);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ringhold_actor::hlc::Hlc;
    use ringhold_actor::id::ActorId;
    use ringhold_actor::message::Kind;

    use super::*;

    fn message(number: u64) -> (Header, Vec<u8>) {
        let payload = vec![number as u8; (number / 5 * 37 % 900) as usize];
        (Header::new(Kind::Tell, ActorId::default(), ActorId::default(), payload.len(), Hlc(number)), payload)
    }

    #[test]
    fn it_is_a_log_with_a_front_an_end_and_a_place_in_it() {
        let mut random = ringhold_actor::trial::Random(7);
        let mut below = |bound| random.below(bound);
        let mut log = Retained::default();
        let (mut first, mut next, mut end) = (0u64, 0u64, 0u64);
        for _ in 0..20_000 {
            match below(5) {
                0 | 1 if next == end && below(2) == 0 => {
                    let (header, payload) = message(end);
                    log.push_sent(&header, &payload);
                    (next, end) = (next + 1, end + 1);
                }
                0 | 1 => {
                    let (header, payload) = message(end);
                    log.push(&header, &payload);
                    end += 1;
                }
                2 => {
                    let there = log.peek().map(|(header, payload)| (header.hlc, payload.to_vec()));
                    assert_eq!(there, (next < end).then(|| (next, message(next).1)));
                    if there.is_some() {
                        log.sent();
                        next += 1;
                    }
                }
                3 if below(30) == 0 => {
                    log.rewind();
                    next = first;
                }
                _ => {
                    first += below(next - first + 1).min(below(20));
                    log.cover(first);
                }
            }
            assert_eq!((log.next(), log.unsent()), (next, end - next));
            if below(50) == 0 {
                let (mut seen, from) = (Vec::new(), first + below(end - first + 1));
                let until = from + below(end - from + 1);
                log.for_each_of(from..until, |header, _| seen.push(header.hlc));
                assert_eq!((seen, log.end()), ((from..until).collect::<Vec<_>>(), end));
            }
        }
        log.rewind();
        while log.peek().is_some() {
            log.sent();
        }
        log.cover(end);
        assert_eq!(log.bytes(), 0, "nothing is kept of what is covered");
    }
}
