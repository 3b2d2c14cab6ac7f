//! Tracks the arrival time and the actor of each of a client's unanswered asks.
//!
//! The asks of a frame arrive together with increasing numbers, so one entry serves a whole frame, and an answer finds
//! the entry by its number. The entry is removed with the frame's last answer, so no number of fast asks can evict an
//! earlier slow one.

use std::collections::VecDeque;
use std::time::Duration;

use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::message::{Kind, split_first};
use ringhold_wire::frame::{session_and_number, whole_number};
use tokio::time::Instant;

/// The maximum number of frames that wait for answers, and of asks in those frames. Beyond that, only the oldest and
/// the newest frames are timed.
const FRAMES_MAX: usize = 256;
const ASKS_MAX: usize = 1 << 15;
const _: () = assert!(FRAMES_MAX * size_of::<Frame>() + ASKS_MAX * size_of::<Ask>() <= 532 << 10);

/// A frame with asks.
pub(super) struct Frame {
    /// The number before the frame's first message, and the number of its last message.
    after: u64,
    last: u64,
    came: Instant,
    asks: Box<[Ask]>,
    /// The number of unanswered asks.
    open: usize,
    /// The first message that had to wait for admission, and the longest such wait since the frame's arrival.
    held_from: u64,
    held_us: u64,
}

/// The low half of an ask's number, and its actor. The answer does not name that actor if the ask was kept, forwarded
/// or lost.
struct Ask(u32, TypeId, Key);

impl Frame {
    /// Records the `count` asks among a frame's messages, which are numbered after `after` and up to `last`.
    pub fn new(mut messages: &[u8], count: usize, (after, last): (u64, u64), came: Instant) -> Frame {
        let mut asks = Vec::with_capacity(count);
        while asks.len() < count
            && let Some((header, _, rest)) = split_first(messages)
        {
            if header.kind().is_some_and(Kind::is_answered) {
                asks.push(Ask(session_and_number(header.from()).1, header.to().type_id, header.to().key));
            }
            messages = rest;
        }
        Frame { after, last, came, asks: asks.into(), open: count, held_from: u64::MAX, held_us: 0 }
    }

    #[cold]
    fn arrival_of(&self, number: u64) -> Option<Came> {
        let Ask(_, type_id, key) = self.asks.iter().find(|Ask(low, ..)| *low == number as u32)?;
        let held = Duration::from_micros(if number >= self.held_from { self.held_us } else { 0 });
        Some(Came { at: self.came, held, to: ActorId::new(*type_id, *key) })
    }
}

/// The arrival of an ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Came {
    pub at: Instant,
    /// An upper bound on how long the ask waited for admission.
    pub held: Duration,
    pub to: ActorId,
}

/// The unanswered asks of one session: see the module's documentation.
#[derive(Default)]
pub(super) struct OpenAsks {
    /// The frames, ordered by message number.
    frames: VecDeque<Frame>,
    /// The total number of asks in `frames`, answered or not.
    asks: usize,
    /// The index of the last answer's frame. The next answer usually belongs to the same frame.
    found: usize,
}

impl OpenAsks {
    pub fn arrive(&mut self, frame: Frame) {
        self.asks += frame.asks.len();
        while self.frames.len() == FRAMES_MAX || self.asks > ASKS_MAX && !self.frames.is_empty() {
            self.remove(self.frames.len() / 2);
        }
        self.frames.push_back(frame);
    }

    fn remove(&mut self, at: usize) {
        self.asks -= self.frames.remove(at).map_or(0, |frame| frame.asks.len());
    }

    /// Records that the messages of the current frame from this number on have waited for admission until now.
    pub fn hold_back(&mut self, from: u64, now: Instant) {
        if let Some(frame) = self.frames.back_mut().filter(|frame| from <= frame.last) {
            frame.held_from = frame.held_from.min(from);
            frame.held_us = (now - frame.came).as_micros() as u64;
        }
    }

    /// Records the answer to the ask whose number has this low half. Returns the ask's arrival if it was before
    /// `slow_before`.
    #[inline]
    pub fn answer(&mut self, low: u32, slow_before: Option<Instant>) -> Option<Came> {
        let number = whole_number(self.frames.back()?.last, low);
        let has_it = |frame: &Frame| frame.after < number && number <= frame.last;
        if !self.frames.get(self.found).is_some_and(has_it) {
            self.found = self.frames.partition_point(|frame| frame.last < number);
        }
        let frame = self.frames.get_mut(self.found).filter(|frame| has_it(frame))?;
        let came = if Some(frame.came) < slow_before { frame.arrival_of(number) } else { None };
        frame.open -= 1;
        if frame.open == 0 {
            self.remove(self.found);
        }
        came
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use ringhold_actor::hlc::Hlc;
    use ringhold_actor::message::{Header, append};
    use ringhold_wire::frame::client_id;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn actor(number: u64) -> ActorId {
        ActorId::new(TypeId(7), Key(number))
    }

    fn frame(numbers: Range<u64>, came: Instant) -> Frame {
        let mut messages = Vec::new();
        for number in numbers.clone() {
            append(&mut messages, &Header::new(Kind::Ask, actor(number), client_id(1, number as u32), 0, Hlc(0)), &[]);
        }
        Frame::new(&messages, numbers.clone().count(), (numbers.start - 1, numbers.end - 1), came)
    }

    #[test]
    fn a_slow_ask_keeps_its_time_behind_any_number_of_quick_ones() {
        // The low halves of the numbers wrap around.
        let (mut open, start, first) = (OpenAsks::default(), Instant::now(), u64::from(u32::MAX) - 50);
        let slow_before = Some(start + MS);
        open.arrive(frame(first..first + 2, start));
        assert_eq!(open.answer(first as u32, None), None);
        for number in first + 2..first + 50_000 {
            open.arrive(frame(number..number + 1, start + MS));
            assert_eq!(open.answer(number as u32, slow_before), None);
        }
        let came = Came { at: start, held: Duration::ZERO, to: actor(first + 1) };
        assert_eq!(open.answer(first as u32 + 1, slow_before), Some(came));
        assert_eq!((open.frames.len(), open.asks), (0, 0));
    }

    #[test]
    fn the_oldest_and_the_newest_are_timed_when_too_many_wait() {
        for (frames, each) in [(1_000, 1), (100, 1_000)] {
            let (mut open, start, last) = (OpenAsks::default(), Instant::now(), frames * each);
            (0..frames).for_each(|nth| open.arrive(frame(nth * each + 1..(nth + 1) * each + 1, start)));
            let timed = [1, last / 2, last].map(|number| open.answer(number as u32, Some(start + MS)).is_some());
            assert_eq!(timed, [true, false, true]);
        }
    }

    #[test]
    fn only_the_asks_that_had_to_wait_were_held_back() {
        let (mut open, start) = (OpenAsks::default(), Instant::now());
        open.arrive(frame(1..4, start));
        open.hold_back(2, start + MS * 5);
        // This number belongs to a later frame, which has no asks.
        open.hold_back(4, start + MS * 9);
        let held = [1, 2, 3].map(|number| open.answer(number, Some(start + MS)).unwrap().held);
        assert_eq!(held, [Duration::ZERO, MS * 5, MS * 5]);
    }
}
