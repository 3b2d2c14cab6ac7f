//! Checks the guarantees of a run against the clients' replies and the actors' final logs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringhold::ActorId;
use ringhold_actor::actor::Actor;
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{Key, TypeId};
use ringhold_actor::message::Reason;
use ringhold_actor::outbox::shard_of;
use ringhold_actor::plain::Plain;
use ringhold_node::membership::APART_MAX;

use super::actors::{journal, sketch};
use super::clients::word_of;
use super::plan::{Answered, Does, OWN, Operation};
use super::story::{Moments, Seen};
use crate::cluster::linear::Verdict;
use crate::observed::Run;
use crate::single_node::check::ClientOutcome;

/// Everything that was observed in a run.
pub struct Evidence {
    /// The types whose output is held back until it is durable.
    pub committed: BTreeSet<TypeId>,
    /// The number of devices over which the shards were statically distributed, or `None` if shards may have moved.
    pub devices: Option<usize>,
    /// Each client's operations in order, with their outcomes.
    pub operations: Vec<Vec<(Operation, ClientOutcome)>>,
    /// When the calls began and ended.
    pub moments: Moments,
    /// Every run of a handler, in order.
    pub runs: Vec<Run>,
    /// Each actor's final state, or `None` if the actor does not exist.
    pub states: Vec<(ActorId, Option<Vec<u8>>)>,
    /// How often a node's power failed. `crashed` is set if a device's host died.
    pub failures: u64,
    /// Nodes were stopped gracefully while clients kept working. Such a node fails the asks that it cannot pass on.
    pub stops: bool,
    pub crashed: bool,
    /// When a node's wall clock jumped, and by how many microseconds.
    pub clock_jumps: Vec<(Duration, i64)>,
}

/// Returns whether a client was told that a node has refused its ask. No other operation may go unhandled.
pub fn is_refusal(said: &ClientOutcome) -> bool {
    matches!(said, ClientOutcome::Error(Reason::Overloaded | Reason::Stopping))
}

/// An actor's log.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    pub(crate) entries: Vec<u32>,
    /// The hash after each entry.
    pub(super) trails: Vec<u64>,
}

/// A follow-up message: its cause's position in the sender's log, its own position in the receiver's log, and the
/// cause's word.
type Sent = (usize, usize, u32);

impl Log {
    pub(crate) fn read(id: ActorId, bytes: &[u8]) -> Option<Log> {
        let (count, trail, entries) = if id.type_id == journal::Actor::TYPE {
            let state = journal::State::from_bytes(bytes)?;
            (state.count, state.trail, state.entries)
        } else {
            let state = sketch::State::from_bytes(bytes)?;
            (state.count, state.trail, state.entries)
        };
        let log = Log::of(entries.get(..count as usize)?.to_vec());
        (log.trails.last().copied().unwrap_or(0) == trail).then_some(log)
    }

    pub(super) fn of(entries: Vec<u32>) -> Log {
        let mut hash = 0u64;
        let step = |what: &u32| {
            hash = (hash ^ u64::from(*what)).wrapping_mul(0x0000_0100_0000_01b3);
            hash
        };
        let trails = entries.iter().map(step).collect();
        Log { entries, trails }
    }
}

/// An actor: its type and its key.
type ActorAddress = (u32, u64);

fn place_of(id: ActorId) -> ActorAddress {
    (id.type_id.0, id.key.0)
}

struct Judge<'a> {
    evidence: &'a Evidence,
    logs: BTreeMap<ActorAddress, Log>,
    /// Where each word was logged.
    places: BTreeMap<u32, Vec<(ActorAddress, usize)>>,
    violations: Vec<String>,
}

/// The maximum number of violations reported for one run. The first ones are the most informative.
const VIOLATIONS_MAX: usize = 12;

/// Checks a run and returns its violations.
pub fn check(evidence: &Evidence) -> Vec<String> {
    let mut judge = Judge { evidence, logs: BTreeMap::new(), places: BTreeMap::new(), violations: Vec::new() };
    judge.begin();
    judge.places();
    judge.accounts();
    judge.follow();
    judge.answers();
    judge.orders();
    judge.own();
    judge.stories();
    judge.stamps();
    judge.violations
}

impl Judge<'_> {
    fn violated(&mut self, what: String) {
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(what);
        }
    }

    /// Returns all operations, each client's in order.
    fn operations(&self) -> impl Iterator<Item = &(Operation, ClientOutcome)> {
        self.evidence.operations.iter().flatten()
    }

    fn begin(&mut self) {
        let evidence = self.evidence;
        for (id, bytes) in &evidence.states {
            let Some(bytes) = bytes else { continue };
            match Log::read(*id, bytes) {
                Some(log) => {
                    self.logs.insert(place_of(*id), log);
                }
                None => self.violated(format!("the state of {} is half of one", name(place_of(*id)))),
            }
        }
        for (id, log) in &self.logs {
            for (at, what) in log.entries.iter().enumerate() {
                self.places.entry(*what).or_default().push((*id, at));
            }
        }
    }

    /// Returns whether the follow-up may be lost or duplicated. That can happen to messages from a `fast` type to
    /// another device, if a node's power fails or a host dies.
    fn is_between_devices(&self, operation: &Operation) -> bool {
        let Does::Follow(next) = operation.does else { return false };
        let held = self.evidence.committed.contains(&operation.to.type_id);
        let kept = held || (self.evidence.failures == 0 && !self.evidence.crashed);
        let (from, to) = (shard_of(operation.to.key), shard_of(next.key));
        let apart = match self.evidence.devices {
            Some(devices) => from % devices != to % devices,
            // The actors may have been on any device, but those of one shard stay together.
            None => from != to,
        };
        !kept && apart
    }

    /// Returns whether the reply comes from another device, and either the delegation or the reply may be lost.
    fn may_be_lost(&self, operation: &Operation) -> bool {
        let Does::Follow(next) = operation.does else { return false };
        let back = Operation { to: next, does: Does::Follow(operation.to), ..operation.clone() };
        operation.answered == Answered::WhatFollows
            && (self.is_between_devices(operation) || self.is_between_devices(&back))
    }

    /// Checks that each word was logged once, by the actor that it was sent to.
    fn places(&mut self) {
        let mut known: BTreeMap<u32, (ActorAddress, bool)> = BTreeMap::new();
        for (operation, said) in self.operations() {
            if *said != ClientOutcome::NotSent {
                known.insert(operation.what, (place_of(operation.to), false));
                if let Does::Follow(next) = operation.does {
                    known.insert(operation.what + 1, (place_of(next), self.is_between_devices(operation)));
                }
            }
        }
        let mut wrong = Vec::new();
        for (what, places) in &self.places {
            match known.get(what) {
                None => wrong.push(format!("{} was put, and nobody sent it", word(*what))),
                Some((to, loose)) => {
                    if let Some((id, _)) = places.iter().find(|(id, _)| id != to) {
                        wrong.push(format!("{} was put by {}, and sent to {}", word(*what), name(*id), name(*to)));
                    }
                    if places.len() > 1 && !loose {
                        wrong.push(format!("{} was put twice, by {}", word(*what), name(*to)));
                    }
                }
            }
        }
        wrong.into_iter().for_each(|wrong| self.violated(wrong));
    }

    /// Accounts for every message that its client has not seen fail. These handlers never fault, so a dead letter is no excuse.
    fn accounts(&mut self) {
        let ran: BTreeSet<u32> = self.evidence.runs.iter().filter_map(|run| word_of(&run.message)).collect();
        let mut wrong = Vec::new();
        for (operation, said) in self.operations() {
            // A private actor forgets its log when it stops: `own` checks the rest.
            let is_handled = if operation.to.key >= Key(OWN) {
                ran.contains(&operation.what)
            } else {
                self.places.contains_key(&operation.what)
            };
            if !is_handled && *said != ClientOutcome::NotSent && !is_refusal(said) {
                wrong.push(format!("{} was sent, and is not there", word(operation.what)));
            }
        }
        wrong.into_iter().for_each(|wrong| self.violated(wrong));
    }

    /// Checks that an operation's follow-up is logged if and only if the operation is.
    fn follow(&mut self) {
        let mut wrong = Vec::new();
        for (operation, _) in self.operations() {
            if !matches!(operation.does, Does::Follow(_)) || self.is_between_devices(operation) {
                continue;
            }
            let there = |what| self.places.contains_key(&what);
            if there(operation.what) != there(operation.what + 1) {
                wrong.push(format!("{} was done by half", word(operation.what)));
            }
        }
        wrong.into_iter().for_each(|wrong| self.violated(wrong));
    }

    /// Returns the actor and the word that an operation's reply refers to, given the position that the reply reports.
    fn about(&self, operation: &Operation, at: u32) -> (ActorId, u32) {
        let (itself, next) = ((operation.to, operation.what), operation.what + 1);
        match (operation.does, operation.answered) {
            (Does::Follow(to), Answered::WhatFollows) => (to, next),
            (Does::Follow(to), Answered::Either)
                if self.places.get(&next).is_some_and(|places| places.iter().any(|(_, put)| *put == at as usize)) =>
            {
                (to, next)
            }
            _ => itself,
        }
    }

    /// Checks that each answered operation is in the log unless it may legitimately be lost, and that it matches its
    /// reply.
    fn answers(&mut self) {
        let evidence = self.evidence;
        let mut wrong = Vec::new();
        for (operation, said) in self.operations() {
            let what = word(operation.what);
            let lost = self.may_be_lost(operation);
            let (at, trail) = match said {
                ClientOutcome::Deadline if lost => continue,
                ClientOutcome::Told | ClientOutcome::NotSent | ClientOutcome::Error(Reason::Overloaded) => continue,
                // The message was on its way to another node, which may have received it.
                ClientOutcome::Error(Reason::Stopping) if evidence.stops => continue,
                ClientOutcome::Reply(bytes) => match journal::Reply::from_bytes(bytes) {
                    Some(journal::Reply::Put { at, trail }) => (at, trail),
                    Some(journal::Reply::Has { .. }) | None => {
                        wrong.push(format!("{what} was answered with nonsense"));
                        continue;
                    }
                },
                said => {
                    wrong.push(format!("the client of {what} heard {said:?}"));
                    continue;
                }
            };
            if operation.to.key >= Key(OWN) {
                continue;
            }
            let (of, put) = self.about(operation, at);
            let committed = evidence.committed.contains(&of.type_id);
            let places = self.places.get(&put);
            if places.is_none() && !lost {
                wrong.push(format!("{what} was answered, and is not there"));
            }
            let exact = committed || (evidence.failures == 0 && !evidence.crashed);
            // A message that could be lost may also have arrived twice.
            let there =
                |places: &Vec<(ActorAddress, usize)>| places.iter().find(|(_, put)| *put == at as usize).copied();
            if exact && let Some((id, place)) = places.map(|places| there(places).unwrap_or(places[0])) {
                let kept = self.logs[&id].trails[place];
                if (place, kept) != (at as usize, trail) {
                    wrong.push(format!("{what} was said to be put at {at} ({trail:x}), and is at {place} ({kept:x})"));
                }
            }
        }
        wrong.into_iter().for_each(|wrong| self.violated(wrong));
    }

    /// Checks that the messages from one sender to one receiver are logged in order.
    fn orders(&mut self) {
        let mut wrong = Vec::new();
        let mut last: BTreeMap<(usize, ActorAddress), usize> = BTreeMap::new();
        for (client, operations) in self.evidence.operations.iter().enumerate() {
            for (operation, said) in operations {
                if operation.to.key >= Key(OWN) || *said == ClientOutcome::NotSent {
                    continue;
                }
                let pair = (client, place_of(operation.to));
                let Some(places) = self.places.get(&operation.what) else { continue };
                let place = places[0].1;
                if last.insert(pair, place).is_some_and(|last| last > place) {
                    wrong.push(format!("{} was put before what its client had sent first", word(operation.what)));
                }
            }
        }
        // Messages between two actors must follow the order of the sender's log.
        let mut sent: BTreeMap<(ActorAddress, ActorAddress), Vec<Sent>> = BTreeMap::new();
        for (operation, _) in self.operations() {
            let Does::Follow(next) = operation.does else { continue };
            let (from, to) = (self.places.get(&operation.what), self.places.get(&(operation.what + 1)));
            if let (Some(from), Some(to)) = (from, to)
                && next != operation.to
                && !self.is_between_devices(operation)
            {
                sent.entry((place_of(operation.to), place_of(next))).or_default().push((
                    from[0].1,
                    to[0].1,
                    operation.what,
                ));
            }
        }
        for mut pairs in sent.into_values() {
            pairs.sort_unstable();
            for pair in pairs.windows(2).filter(|pair| pair[0].1 > pair[1].1) {
                let (first, then) = (&pair[0], &pair[1]);
                wrong.push(format!(
                    "what follows from {} overtook what its actor had sent first, for {}: they are at {} and {}",
                    word(then.2),
                    word(first.2),
                    then.1,
                    first.1
                ));
            }
        }
        wrong.into_iter().for_each(|wrong| self.violated(wrong));
    }

    /// Checks the actors that have a single client and stop occasionally: each must contain the words since its last
    /// stop.
    fn own(&mut self) {
        let mut wrong = Vec::new();
        // An operation that was refused before a power failure may be resent after it. A stop leaves no entry, only a
        // handler run.
        let ran: BTreeSet<u32> = self.evidence.runs.iter().filter_map(|run| word_of(&run.message)).collect();
        for (id, _) in self.evidence.states.iter().filter(|(id, _)| id.key >= Key(OWN)) {
            let entries = self.logs.get(&place_of(*id)).map(|log| log.entries.as_slice()).unwrap_or_default();
            let done = |operation: &Operation, said| {
                let came_again = self.places.contains_key(&operation.what)
                    || (operation.does == Does::Close && ran.contains(&operation.what));
                !is_refusal(said) || came_again
            };
            let of: Vec<&(Operation, ClientOutcome)> = self
                .operations()
                .filter(|(operation, said)| {
                    operation.to == *id && *said != ClientOutcome::NotSent && done(operation, said)
                })
                .collect();
            let last_end = of.iter().rposition(|(operation, _)| operation.does == Does::Close);
            let kept: Vec<u32> =
                of[last_end.map_or(0, |at| at + 1)..].iter().map(|(operation, _)| operation.what).collect();
            if entries != kept {
                wrong.push(format!("{} has {entries:x?}, and was sent {kept:x?} since its end", name(place_of(*id))));
            }
        }
        wrong.into_iter().for_each(|wrong| self.violated(wrong));
    }

    /// Checks that the history of each actor that keeps its state and never stops is linearizable.
    fn stories(&mut self) {
        let evidence = self.evidence;
        let calm = evidence.failures == 0 && !evidence.crashed;
        let mut answers: BTreeMap<ActorAddress, BTreeMap<u32, Seen>> = BTreeMap::new();
        for (operation, said) in self.operations() {
            if let ClientOutcome::Reply(bytes) = said
                && let Some(journal::Reply::Put { at, trail }) = journal::Reply::from_bytes(bytes)
            {
                let (of, put) = self.about(operation, at);
                answers.entry(place_of(of)).or_default().insert(put, (at as usize, trail));
            }
        }
        let (none, nothing) = (BTreeMap::new(), Log::default());
        let mut wrong = Vec::new();
        for (id, _) in &evidence.states {
            if id.key >= Key(OWN) || !(calm || evidence.committed.contains(&id.type_id)) {
                continue;
            }
            let place = place_of(*id);
            let (log, answers) = (self.logs.get(&place).unwrap_or(&nothing), answers.get(&place).unwrap_or(&none));
            match evidence.moments.check(*id, log, answers) {
                Verdict::Linearizable => {}
                Verdict::Not(why) => {
                    wrong.push(format!("what clients heard of {} is no one story: {why}", name(place)))
                }
                Verdict::Undecided => wrong.push(format!("the search for a story of {} was given up", name(place))),
            }
        }
        wrong.into_iter().for_each(|wrong| self.violated(wrong));
    }

    /// Checks that every effect of a handler run has a later timestamp, wherever it runs. The effects are the messages
    /// that it sent and its actor's next run. The only exception is a clock that was set back: see [`clock_explains`].
    fn stamps(&mut self) {
        let mut wrong = Vec::new();
        // The earliest run of each word, and the earliest that left an actor with each hash. Some runs were repeated
        // after a crash.
        let mut of_words: BTreeMap<u32, u64> = BTreeMap::new();
        let mut of_states: BTreeMap<(ActorAddress, u64), u64> = BTreeMap::new();
        for run in &self.evidence.runs {
            let (place, what) = (place_of(run.id), word_of(&run.message));
            let Some(log) = Log::read(run.id, &run.state).filter(|_| !run.fault) else { continue };
            let mut follows = |cause: Option<&u64>, from: &str| {
                let explained = |cause| clock_explains(&self.evidence.clock_jumps, run.at, Hlc(cause), Hlc(run.stamp));
                if cause.is_none_or(|cause| run.stamp <= *cause && !explained(*cause)) {
                    let what = what.map_or("a look".into(), word);
                    let (name, stamp, cause) = (name(place), run.stamp, cause.copied().unwrap_or_default());
                    wrong.push(format!("{what} has stamp {stamp:x} at {name}, and follows from {from} of {cause:x}"));
                }
            };
            let before = log.entries.len() - usize::from(what.is_some());
            if before > 0 {
                follows(of_states.get(&(place, log.trails[before - 1])), "what the actor did before, with the stamp");
            }
            let Some(what) = what else { continue };
            if what & 1 == 1 {
                follows(of_words.get(&(what - 1)), "its cause, with the stamp");
            }
            let earliest = of_words.entry(what).or_insert(run.stamp);
            *earliest = run.stamp.min(*earliest);
            let earliest = of_states.entry((place, log.trails[before])).or_insert(run.stamp);
            *earliest = run.stamp.min(*earliest);
        }
        wrong.into_iter().for_each(|wrong| self.violated(wrong));
    }
}

/// Returns whether a handler that ran at the time `at` may have an earlier timestamp than its cause. A node replaces
/// timestamps that are more than [`APART_MAX`] ahead of its clock. So the clock must have been set back before `at`, by
/// at least the difference between the two timestamps.
fn clock_explains(jumps: &[(Duration, i64)], at: Duration, cause: Hlc, stamp: Hlc) -> bool {
    let set_back = jumps.iter().filter(|(when, by_us)| *when <= at && *by_us < 0);
    let set_back_us: u64 = set_back.map(|(_, by_us)| by_us.unsigned_abs()).sum();
    let earlier_us = cause.us().saturating_sub(stamp.us());
    earlier_us > APART_MAX.as_micros() as u64 && earlier_us <= set_back_us
}

pub(crate) fn word(what: u32) -> String {
    let (source, seq) = (what >> 24, what >> 1 & 0x7f_ffff);
    format!("operation {seq} of client {source}{}", if what & 1 == 1 { ", what follows," } else { "" })
}

fn name((type_id, key): ActorAddress) -> String {
    let of = if type_id == journal::Actor::TYPE.0 { "journal" } else { "sketch" };
    format!("{of} {key}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_may_precede_its_cause_only_after_a_clock_was_set_back_that_far() {
        const HOUR_US: i64 = 3_600_000_000;
        let explains = |jumps: &[(u64, i64)], earlier_us: i64| {
            let jumps: Vec<_> = jumps.iter().map(|(s, by_us)| (Duration::from_secs(*s), *by_us)).collect();
            let (cause, stamp) = (Hlc::at_us(10 * HOUR_US as u64), Hlc::at_us((10 * HOUR_US - earlier_us) as u64));
            clock_explains(&jumps, Duration::from_secs(5), cause, stamp)
        };
        assert!(explains(&[(1, -2 * HOUR_US)], HOUR_US));
        assert!(explains(&[(1, 2 * HOUR_US), (2, -2 * HOUR_US)], 2 * HOUR_US));
        assert!(!explains(&[], HOUR_US), "no clock was set");
        assert!(!explains(&[(1, 2 * HOUR_US)], HOUR_US), "the clock was set forward");
        assert!(!explains(&[(6, -2 * HOUR_US)], HOUR_US), "the clock was set back later");
        assert!(!explains(&[(1, -2 * HOUR_US)], 3 * HOUR_US), "the clock was not set back that far");
        assert!(!explains(&[(1, -2 * HOUR_US)], 1_000_000), "a node follows stamps that are a second ahead");
    }
}
