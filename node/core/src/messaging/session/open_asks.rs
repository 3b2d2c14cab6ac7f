//! When the asks of a client came that have no answer yet.
//!
//! The asks of a frame come together and their numbers rise, so one entry serves a whole frame, and an answer finds it by its
//! number. The entry goes with the frame's last answer: however many quick asks follow a slow one, they do not push it out.

use std::collections::VecDeque;
use std::time::Duration;

use ringhold_wire::frame::whole_number;
use tokio::time::Instant;

/// How many frames may wait for answers. Beyond that the oldest and the newest are timed, and those between them are not.
const FRAMES_MAX: usize = 256;
const _: () = assert!(FRAMES_MAX * size_of::<Frame>() <= 14 << 10);

/// A frame with asks.
#[derive(Clone, Copy)]
struct Frame {
    /// The number before its first message, and that of its last.
    after: u64,
    last: u64,
    came: Instant,
    /// Its asks without an answer.
    open: u32,
    /// The first message that had to wait for admission, and for how long after the frame's arrival any has waited.
    held_from: u64,
    held_us: u64,
}

/// The arrival of an ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Came {
    pub at: Instant,
    /// For how long it was held back, at most.
    pub held: Duration,
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct OpenAsks {
    /// By their numbers.
    frames: VecDeque<Frame>,
    /// Where the last answer has found its frame. The next one mostly belongs there too.
    found: usize,
}

impl OpenAsks {
    /// Records a frame with so many asks among the messages after `after` and up to `last`.
    pub fn arrive(&mut self, after: u64, last: u64, asks: u32, now: Instant) {
        if self.frames.len() == FRAMES_MAX {
            self.frames.remove(FRAMES_MAX / 2);
        }
        self.frames.push_back(Frame { after, last, came: now, open: asks, held_from: u64::MAX, held_us: 0 });
    }

    /// Records that the messages of the current frame from this number on have waited for admission until now.
    pub fn hold_back(&mut self, from: u64, now: Instant) {
        if let Some(frame) = self.frames.back_mut().filter(|frame| from <= frame.last) {
            frame.held_from = frame.held_from.min(from);
            frame.held_us = (now - frame.came).as_micros() as u64;
        }
    }

    /// Records the answer to the ask with this low half of a number. Returns `None` for an ask that is not timed.
    #[inline]
    pub fn answer(&mut self, low: u32) -> Option<Came> {
        let number = whole_number(self.frames.back()?.last, low);
        let has_it = |frame: &Frame| frame.after < number && number <= frame.last;
        if !self.frames.get(self.found).is_some_and(has_it) {
            self.found = self.frames.partition_point(|frame| frame.last < number);
        }
        let frame = self.frames.get_mut(self.found).filter(|frame| has_it(frame))?;
        let held = if number >= frame.held_from { Duration::from_micros(frame.held_us) } else { Duration::ZERO };
        let came = Came { at: frame.came, held };
        frame.open -= 1;
        if frame.open == 0 {
            self.frames.remove(self.found);
        }
        Some(came)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_slow_ask_keeps_its_time_behind_any_number_of_quick_ones() {
        // The low halves of the numbers wrap around.
        let (mut open, start, first) = (OpenAsks::default(), Instant::now(), u64::from(u32::MAX) - 50);
        open.arrive(first - 1, first + 1, 2, start);
        assert!(open.answer(first as u32 + 1).is_some());
        for (frame, number) in (first + 2..first + 10_000).enumerate() {
            let at = start + MS * frame as u32;
            open.arrive(number - 1, number, 1, at);
            assert_eq!(open.answer(number as u32).map(|came| came.at), Some(at));
        }
        assert_eq!(open.answer(first as u32), Some(Came { at: start, held: Duration::ZERO }));
        assert_eq!(open.answer(first as u32), None, "it has its answer");
    }

    #[test]
    fn the_oldest_and_the_newest_are_timed_when_too_many_wait() {
        let (mut open, start) = (OpenAsks::default(), Instant::now());
        (1..=1_000).for_each(|number| open.arrive(number - 1, number, 1, start));
        assert_eq!([1, 500, 1_000].map(|number| open.answer(number).is_some()), [true, false, true]);
    }

    #[test]
    fn only_the_asks_that_had_to_wait_were_held_back() {
        let (mut open, start) = (OpenAsks::default(), Instant::now());
        open.arrive(0, 3, 3, start);
        open.hold_back(2, start + MS * 5);
        // This is of a later frame, which has no asks.
        open.hold_back(4, start + MS * 9);
        assert_eq!([1, 2, 3].map(|number| open.answer(number).unwrap().held), [Duration::ZERO, MS * 5, MS * 5]);
    }
}
