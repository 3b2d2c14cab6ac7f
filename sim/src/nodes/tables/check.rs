//! Compares tables and changes with the sequential model.
//!
//! The model of a journal or a sketch is the order of its messages, which its final log shows. For a private actor,
//! which stops occasionally, the model is the order in which its only client sent the messages. Each row must be the
//! state after a prefix of these messages, and the rows of a snapshot must together be consistent with one point in
//! time.

use std::collections::{BTreeMap, BTreeSet};

use ringhold::ActorId;
use ringhold_actor::actor::Actor;

use super::Taken;
use super::cards::{self, DECK, DECKS, Edits};
use super::feed::{Heard, Mirror};
use super::rows::{Found, Kind};
use crate::recovery::actors::journal;
use crate::recovery::check::{Evidence, Log, is_refusal, word};
use crate::recovery::clients::word_of;
use crate::recovery::plan::{Answered, Does, OWN, Operation};

/// The maximum number of violations reported for one run.
const VIOLATIONS_MAX: usize = 6;

type Address = (Kind, u64);

/// The known history of one actor.
#[derive(Default)]
struct History<'a> {
    /// The words that the actor logged, in order. For a private actor they span all its lifetimes.
    words: Vec<u32>,
    /// The positions in `words` at which the actor did not exist: initially, and after each stop.
    absent_at: Vec<usize>,
    /// Every state in which a handler run left the actor.
    states: BTreeSet<&'a [u8]>,
    /// How many runs of its handler logged nothing.
    looks: u64,
    /// The actor is private and one of its messages was refused, so it is unknown whether that message took effect.
    is_uncertain: bool,
}

pub struct TableJudge<'a> {
    evidence: &'a Evidence,
    edits: Edits,
    histories: BTreeMap<Address, History<'a>>,
    /// How often a handler ran for each word.
    runs: BTreeMap<u32, u32>,
    violations: Vec<String>,
}

fn address(id: ActorId) -> Address {
    (if id.type_id == journal::Actor::TYPE { Kind::Journal } else { Kind::Sketch }, id.key.0)
}

impl<'a> TableJudge<'a> {
    pub fn new(evidence: &'a Evidence, edits: Edits) -> TableJudge<'a> {
        let mut histories: BTreeMap<Address, History> = BTreeMap::new();
        for (id, state) in &evidence.states {
            let log = state.as_ref().filter(|_| id.key.0 < OWN).and_then(|state| Log::read(*id, state));
            let words = log.map(|log| log.entries).unwrap_or_default();
            histories.insert(address(*id), History { words, absent_at: vec![0], ..History::default() });
        }
        let mut runs = BTreeMap::new();
        for run in &evidence.runs {
            let history = histories.entry(address(run.id)).or_default();
            history.states.insert(&run.state);
            match word_of(&run.message) {
                Some(what) => *runs.entry(what).or_default() += 1,
                None => history.looks += 1,
            }
        }
        for (operation, said) in evidence.operations.iter().flatten() {
            if operation.to.key.0 < OWN || !runs.contains_key(&operation.what) {
                continue;
            }
            let history = histories.entry(address(operation.to)).or_default();
            history.is_uncertain |= is_refusal(said);
            history.words.push(operation.what);
            if operation.does == Does::Close {
                history.absent_at.push(history.words.len());
            }
        }
        TableJudge { evidence, edits, histories, runs, violations: Vec::new() }
    }

    pub fn violations(mut self) -> Vec<String> {
        self.violations.truncate(VIOLATIONS_MAX);
        self.violations
    }

    pub fn snapshot(&mut self, taken: &Taken) {
        let checked = self.rows(taken).and_then(|()| self.moment(taken)).and_then(|()| self.cards(taken));
        if let Err(why) = checked {
            let what = if taken.is_backup { "backup" } else { "snapshot" };
            self.violations.push(format!("the {what} of moments {} to {}: {why}", taken.began, taken.returned));
        }
    }

    /// Checks that a feed reported only states that existed, and only deletions that happened.
    pub fn changes(&mut self, mirror: &Mirror) {
        let kind = mirror.kind;
        for Heard { at, key, row } in &mirror.heard {
            let checked = match (kind, row) {
                (Kind::Card, Some(row)) => self.card(*key, Some(row), 0, *at),
                (_, Some(row)) => self.position((kind, *key), row).map(drop),
                (_, None) if self.was_deleted((kind, *key), *at) => Ok(()),
                (_, None) => Err(format!("{kind:?} {key} is reported as deleted, and never was")),
            };
            if let Err(why) = checked {
                self.violations.push(format!("the feed at moment {at}: {why}"));
            }
        }
    }

    fn was_deleted(&self, (kind, key): Address, before: u64) -> bool {
        let closes = |operation: &Operation| {
            operation.does == Does::Close && operation.to == kind.id(key) && self.began(operation.what) < before
        };
        match kind {
            Kind::Card => self.edits.deletes(key, before),
            Kind::Journal | Kind::Sketch => self.operations().any(closes),
        }
    }

    fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.evidence.operations.iter().flatten().map(|(operation, _)| operation)
    }

    /// Returns the start time of the operation that a word belongs to.
    fn began(&self, what: u32) -> u64 {
        self.evidence.moments.span(what & !1).map_or(u64::MAX, |(began, _)| began)
    }

    /// Returns the number of words after which the model has this row's state, or `None` if the model is uncertain.
    fn position(&self, (kind, key): Address, row: &Found) -> Result<Option<usize>, String> {
        let history = self.histories.get(&(kind, key)).ok_or(format!("{kind:?} {key} never existed"))?;
        let log = Log::read(kind.id(key), &row.state).filter(|_| history.states.contains(row.state.as_slice()));
        let entries = log.ok_or(format!("{kind:?} {key} has a state that it never had"))?.entries;
        let count = entries.len() as u64;
        if row.faults != 0 || !(count..=count + history.looks).contains(&row.handled) {
            let Found { handled, faults, .. } = row;
            return Err(format!("{kind:?} {key} has {count} words after {handled} messages and {faults} faults"));
        }
        if history.is_uncertain {
            return Ok(None);
        }
        let is_life = |start: &&usize| {
            let stops = history.absent_at.iter().any(|at| (**start + 1..=**start + entries.len()).contains(at));
            history.words[**start..].starts_with(&entries) && !stops
        };
        match history.absent_at.iter().find(is_life) {
            Some(start) => Ok(Some(start + entries.len())),
            None => Err(format!("{kind:?} {key} has {entries:x?}, and its messages were {:x?}", history.words)),
        }
    }

    /// Checks each row individually.
    fn rows(&self, taken: &Taken) -> Result<(), String> {
        for (kind, table) in &taken.tables {
            for (key, row) in table {
                if taken.lacks(*key) {
                    return Err(format!("{kind:?} {key} is in it, though its shard is said to be lacking"));
                }
                if *kind != Kind::Card {
                    self.position((*kind, *key), row)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the words whose effects a snapshot contains, for each actor that it covers.
    fn words(&self, taken: &Taken) -> Result<BTreeMap<Address, &[u32]>, String> {
        let mut words = BTreeMap::new();
        for ((kind, key), history) in &self.histories {
            let Some(table) = taken.tables.get(kind).filter(|_| !taken.lacks(*key)) else { continue };
            let position = match table.get(key) {
                Some(row) => self.position((*kind, *key), row)?,
                None if history.is_uncertain => None,
                // The actor may have stopped several times. The latest possible stop explains the most words.
                None => {
                    let is_possible = |at: &usize| *at == 0 || self.began(history.words[at - 1]) < taken.returned;
                    history.absent_at.iter().copied().rfind(is_possible)
                }
            };
            words.extend(position.map(|position| ((*kind, *key), &history.words[..position])));
        }
        Ok(words)
    }

    /// Checks that the rows are consistent with one point in time between the call and its return.
    fn moment(&self, taken: &Taken) -> Result<(), String> {
        let words = self.words(taken)?;
        let has = |id, what| words.get(&address(id)).map(|words| words.contains(&what));
        // That point is no earlier than the sending of any word that appears in a row.
        let in_rows = words.iter().filter(|((kind, key), _)| taken.tables[kind].contains_key(key));
        let latest = in_rows.flat_map(|(_, words)| *words).map(|what| (self.began(*what), *what)).max();
        if let Some((_, what)) = latest.filter(|(began, _)| *began > taken.returned) {
            return Err(format!("it has {}, which was sent after it was returned", word(what)));
        }
        for operation in self.operations() {
            let (what, to) = (operation.what, operation.to);
            let next = if let Does::Follow(next) = operation.does { Some(next) } else { None };
            if next.is_some_and(|next| has(next, what + 1) == Some(true))
                && has(to, what) == Some(false)
                && (self.is_committed(to) || !taken.is_backup && self.is_never_undone(to, what))
            {
                return Err(format!("it has an effect without its cause, {}", word(what)));
            }
            let Some((_, Some(answered))) = self.evidence.moments.span(what) else { continue };
            let answerer = next.filter(|_| operation.answered == Answered::WhatFollows);
            let is_durable = self.is_committed(answerer.unwrap_or(to));
            for (id, what) in [(to, what)].into_iter().chain(answerer.map(|next| (next, what + 1))) {
                let is_covered = !taken.is_backup || answered < taken.began;
                let is_promised = is_durable && self.is_committed(id) || is_covered && self.is_never_undone(id, what);
                if has(id, what) != Some(false) || !is_promised {
                    continue;
                }
                if answered < taken.began {
                    return Err(format!("it lacks {}, which was answered before it was asked for", word(what)));
                }
                if let Some((_, later)) = latest.filter(|(began, _)| answered < *began) {
                    let (effect, cause) = (word(later), word(what));
                    return Err(format!("it has an effect without its cause: {effect} followed the answer to {cause}"));
                }
            }
        }
        self.last(taken, &words)
    }

    /// Checks that a snapshot of the idle cluster contains every word.
    fn last(&self, taken: &Taken, words: &BTreeMap<Address, &[u32]>) -> Result<(), String> {
        let is_short = |(actor, words): &(&Address, &&[u32])| words.len() < self.histories[*actor].words.len();
        match words.iter().find(is_short).filter(|_| taken.is_last) {
            Some(((kind, key), _)) => Err(format!("{kind:?} {key} is not in its final state")),
            None => Ok(()),
        }
    }

    fn is_committed(&self, id: ActorId) -> bool {
        self.evidence.committed.contains(&id.type_id)
    }

    /// Returns whether no failure made an actor lose a word, either permanently or until it was handled again.
    fn is_never_undone(&self, id: ActorId, what: u32) -> bool {
        self.runs.get(&what) == Some(&1) && self.histories[&address(id)].words.contains(&what)
    }

    /// Checks that a snapshot contains exactly the cards that the edits allow, in the shards that it covers.
    fn cards(&self, taken: &Taken) -> Result<(), String> {
        let Some(table) = taken.tables.get(&Kind::Card) else { return Ok(()) };
        let mut keys = (0..DECKS * DECK).chain(table.keys().copied()).filter(|key| !taken.lacks(*key));
        keys.try_for_each(|key| self.card(key, table.get(&key), taken.began, taken.returned))
    }

    /// Checks that a card matched this row at some time between `from` and `to`.
    fn card(&self, key: u64, row: Option<&Found>, from: u64, to: u64) -> Result<(), String> {
        let (count, possible) = (row.map(|row| row.count), self.edits.possible(key, from, to));
        let is_as_imported =
            |row: &Found| (row.handled, row.faults, &row.state) == (row.count.into(), 0, &cards::state(key, row.count));
        if possible.contains(&count) && row.is_none_or(is_as_imported) {
            return Ok(());
        }
        Err(format!("Card {key} is {row:?}, and its edits allow the counts {possible:?}"))
    }
}
