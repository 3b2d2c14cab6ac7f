//! Estimates how long a device needs for the messages queued in a ring pair, from their [cost](super::costs).

use std::collections::VecDeque;

use super::costs::LEAST_NS;

/// The minimum number of messages between two marks.
const GRAIN: u64 = 64;

/// The cumulative count and cost of the messages pushed into a ring pair.
pub(super) struct Backlog {
    end: Mark,
    /// Earlier values of `end`. The device's count of consumed messages is at least the first mark's, and below the
    /// second's.
    marks: VecDeque<Mark>,
}

#[derive(Clone, Copy, Default)]
struct Mark {
    messages: u64,
    ns: u64,
}

impl Default for Backlog {
    fn default() -> Backlog {
        Backlog { end: Mark::default(), marks: [Mark::default()].into() }
    }
}

impl Backlog {
    /// Counts a pushed message.
    #[inline]
    pub fn add(&mut self, ns: u64) {
        self.end.messages += 1;
        self.end.ns += ns;
    }

    /// Returns the cost of the consumed messages and of the queued ones. `pushed` and `taken` are the ring's counters.
    /// Uncounted messages are assumed to cost as much as counted ones.
    pub fn sample(&mut self, pushed: u64, taken: u64) -> (u64, u64) {
        if pushed < self.end.messages {
            // The ring has been replaced.
            *self = Backlog::default();
        }
        let first = self.marks[0];
        let uncounted = pushed - self.end.messages;
        let mean = (self.end.ns - first.ns).checked_div(self.end.messages - first.messages).unwrap_or(LEAST_NS);
        self.end = Mark { messages: pushed, ns: self.end.ns + uncounted * mean };
        if pushed >= self.marks[self.marks.len() - 1].messages + GRAIN {
            self.marks.push_back(self.end);
        }
        while self.marks.get(1).is_some_and(|second| second.messages <= taken) {
            self.marks.pop_front();
        }
        let (from, to) = (self.marks[0], self.marks.get(1).copied().unwrap_or(self.end));
        let (all, part) = (to.messages - from.messages, taken.saturating_sub(from.messages));
        let taken_ns = from.ns + (to.ns - from.ns).checked_div(all).unwrap_or(0) * part.min(all);
        (taken_ns, self.end.ns - taken_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_knows_what_waits_though_not_every_message_was_counted() {
        let mut backlog = Backlog::default();
        assert_eq!(backlog.sample(0, 0), (0, 0));
        (0..1_000).for_each(|_| backlog.add(1_000));
        assert_eq!(backlog.sample(1_000, 0), (0, 1_000_000));
        // A few expensive messages, followed by half as many uncounted ones.
        (0..100).for_each(|_| backlog.add(100_000));
        let (taken, waits) = backlog.sample(1_100, 500);
        assert_eq!((taken, waits), (500_000, 10_500_000));
        assert_eq!(backlog.sample(1_100, 1_000), (1_000_000, 10_000_000));
        let (_, waits) = backlog.sample(1_150, 1_000);
        assert!((13_000_000..=15_000_000).contains(&waits), "{waits}");
        let (_, waits) = backlog.sample(1_150, 1_150);
        assert_eq!(waits, 0);
        assert!(backlog.marks.len() <= 2);
        assert_eq!(backlog.sample(3, 1), (LEAST_NS, 2 * LEAST_NS), "another ring");
    }
}
