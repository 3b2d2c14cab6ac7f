//! Checks that the asks to an actor of a `committed` type are linearizable.
//!
//! It uses the same search as the control plane's scenario ([`linear`]). The actor's final log fixes the position of
//! each call, so there is only one order to try. The search only has to find a call that would take effect before it
//! began or after it ended.

use std::collections::BTreeMap;

use ringhold::ActorId;

use super::check::{Log, word};
use crate::cluster::linear::{self, Call, Operation, Verdict};

/// The maximum number of configurations that a search may visit. It needs a few for each of an actor's calls.
const STEPS_MAX: usize = 100_000;

/// When the calls of all clients in a run began and ended, numbered in one sequence.
#[derive(Clone, Debug, Default)]
pub struct Moments {
    last: u64,
    /// The start and the end of each operation, by its word. An operation ends with its reply.
    spans: BTreeMap<u32, (u64, Option<u64>)>,
    looks: Vec<Look>,
    /// A planted fault: every read of an actor returns the result of the first read.
    pub stale: bool,
}

/// A client's read of an actor.
#[derive(Clone, Debug)]
struct Look {
    at: ActorId,
    began: u64,
    ended: u64,
    seen: Seen,
}

/// The number of words in an actor's log, and their hash.
pub type Seen = (usize, u64);

impl Moments {
    pub fn now(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Records that an operation is about to be sent.
    pub fn begins(&mut self, what: u32) {
        let now = self.now();
        self.spans.insert(what, (now, None));
    }

    /// Records that an operation was answered.
    pub fn ends(&mut self, what: u32) {
        let now = self.now();
        if let Some(span) = self.spans.get_mut(&what) {
            span.1 = Some(now);
        }
    }

    /// Returns when an operation began, and when it was answered.
    pub fn span(&self, what: u32) -> Option<(u64, Option<u64>)> {
        self.spans.get(&what).copied()
    }

    /// Records the result of a read that started at `began`.
    pub fn saw(&mut self, at: ActorId, began: u64, seen: Seen) {
        let first = self.looks.iter().find(|look| self.stale && look.at == at);
        let (seen, ended) = (first.map_or(seen, |first| first.seen), self.now());
        self.looks.push(Look { at, began, ended, seen });
    }

    /// Searches for a linearization that ends with this log. `answers` has each word's reported position and hash.
    pub(super) fn check(&self, id: ActorId, log: &Log, answers: &BTreeMap<u32, Seen>) -> Verdict {
        let mut looks: Vec<&Look> = self.looks.iter().filter(|look| look.at == id).collect();
        // Reads that saw the same state do not affect each other.
        looks.sort_by_key(|look| (look.seen.0, look.began));
        let mut looks = looks.into_iter().peekable();
        let mut calls = Vec::new();
        let mut places = 0..;
        let mut tell = |fits: bool, (began, ended), what: String| {
            let place = if fits { places.next() } else { None };
            calls.push(Call { began, ended, operation: OfActor { place, what } });
        };
        for count in 0..=log.entries.len() {
            let hash = count.checked_sub(1).map_or(0, |last| log.trails[last]);
            while let Some(look) = looks.next_if(|look| look.seen.0 == count) {
                tell(look.seen.1 == hash, (look.began, Some(look.ended)), format!("a look at {count} words"));
            }
            let Some(what) = log.entries.get(count) else { break };
            // A follow-up arrived at some time after its operation began.
            let Some((began, ended)) = self.spans.get(&(what & !1)) else { continue };
            // An operation that arrived twice was answered only once.
            let elsewhere = |said: &&Seen| said.0 != count && log.entries.get(said.0) == Some(what);
            let said = answers.get(what).filter(|said| !elsewhere(said));
            let fits = said.is_none_or(|said| *said == (count, log.trails[count]));
            tell(fits, (*began, ended.filter(|_| said.is_some())), word(*what));
        }
        for look in looks {
            tell(false, (look.began, Some(look.ended)), format!("a look at {} words", look.seen.0));
        }
        for what in answers.keys().filter(|what| !log.entries.contains(what)) {
            let span = self.spans.get(&(what & !1)).copied().unwrap_or_default();
            tell(false, span, word(*what));
        }
        linear::check(&0, &calls, STEPS_MAX)
    }
}

/// A call to an actor, with its position in the linearization, or `None` if it fits nowhere.
#[derive(Clone, Debug)]
struct OfActor {
    place: Option<usize>,
    /// A description for reports.
    #[allow(dead_code, reason = "it is printed")]
    what: String,
}

impl Operation for OfActor {
    type State = usize;

    fn step(&self, told: &usize) -> Option<usize> {
        (self.place == Some(*told)).then_some(told + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::super::actors::{journal, what};
    use super::*;

    /// Checks a history in which clients log two words in sequence, and then a client reads the actor.
    fn looked(second_ends: bool, seen: usize) -> Verdict {
        let (first, second) = (what(0, 1), what(1, 1));
        let log = Log::of(vec![first, second]);
        let mut moments = Moments::default();
        moments.begins(first);
        moments.ends(first);
        moments.begins(second);
        let mut answers = BTreeMap::from([(first, (0, log.trails[0]))]);
        if second_ends {
            moments.ends(second);
            answers.insert(second, (1, log.trails[1]));
        }
        let began = moments.now();
        moments.saw(journal::id(0), began, (seen, seen.checked_sub(1).map_or(0, |last| log.trails[last])));
        moments.check(journal::id(0), &log, &answers)
    }

    #[test]
    fn whoever_looks_sees_what_was_answered_before() {
        assert_eq!(looked(true, 2), Verdict::Linearizable);
        assert!(matches!(looked(true, 1), Verdict::Not(_)), "the second was answered");
        for seen in [1, 2] {
            assert_eq!(looked(false, seen), Verdict::Linearizable, "it may come at any time");
        }
        assert!(matches!(looked(false, 0), Verdict::Not(_)), "the first was answered");
    }

    #[test]
    fn an_answer_that_names_another_place_fits_nowhere() {
        let (first, second) = (what(0, 1), what(1, 1));
        let log = Log::of(vec![first, second]);
        let mut moments = Moments::default();
        [first, second].into_iter().for_each(|what| moments.begins(what));
        [first, second].into_iter().for_each(|what| moments.ends(what));
        let fits = |second_at| {
            let answers = BTreeMap::from([(first, (0, log.trails[0])), (second, (second_at, log.trails[1]))]);
            moments.check(journal::id(0), &log, &answers) == Verdict::Linearizable
        };
        assert!(fits(1));
        assert!(!fits(0));
    }
}
