//! The slowest asks of each hour, with a breakdown of their latency.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use ringhold_actor::tenant::Tenant;
use ringhold_wire::wire::recent::{HOUR, Hour, Part, SlowAsk};

use super::incidents::{NOTES_MAX, Note, WHAT_BYTES_MAX, rounded};
use super::{named, sees};
use crate::messaging::Router;
use crate::messaging::session::CLIENT_CHARS_MAX;
use crate::messaging::slowest::Answered;

const HOUR_US: u64 = HOUR.as_micros() as u64;
const HOURS_MAX: u64 = 48;
/// How many asks of an hour are kept.
const ASKS_MAX: usize = 10;
const ASK_BYTES_MAX: usize =
    size_of::<Kept>() + 4 * CLIENT_CHARS_MAX + NOTES_MAX * (size_of::<Note>() + WHAT_BYTES_MAX);
const _: () = assert!(HOURS_MAX as usize * ASKS_MAX * ASK_BYTES_MAX <= 768 << 10);
/// How far an answer's timestamp may lie outside its ask's interval and still be trusted.
const STAMP_OFF_MAX_US: i64 = 1_000;

const RESENT: &str =
    "The client may have sent this ask before, to a node or on a connection that failed: that time is not included.";

/// A slow ask.
pub(super) struct Kept {
    pub ask: Answered,
    /// When the ask arrived, by the wall clock and by the clock that devices use to stamp their answers.
    pub at_us: u64,
    pub steady_us: u64,
    /// The index of the actor's device.
    pub device: Option<usize>,
    /// Whether the answer had to wait for a checkpoint.
    pub is_committed: bool,
    pub meanwhile: Vec<Note>,
}

/// The slowest asks of each recent hour.
#[derive(Default)]
pub(super) struct SlowAsks {
    /// The asks by hour since the Unix epoch, slowest first.
    hours: BTreeMap<u64, Vec<Kept>>,
}

impl SlowAsks {
    /// Keeps an ask if it is among the slowest of the hour.
    pub fn keep(&mut self, now_us: u64, kept: Kept) {
        let hour = now_us / HOUR_US;
        let asks = self.hours.entry(hour).or_insert_with(|| Vec::with_capacity(ASKS_MAX));
        let place = asks.partition_point(|other| other.ask.took >= kept.ask.took);
        if place < ASKS_MAX {
            asks.truncate(ASKS_MAX - 1);
            asks.insert(place, kept);
        }
        self.hours.retain(|other, _| is_kept(*other, hour));
    }

    /// Returns the time that an ask must exceed to be kept.
    pub fn floor(&self, now_us: u64) -> Duration {
        let last = self.hours.get(&(now_us / HOUR_US)).and_then(|asks| asks.get(ASKS_MAX - 1));
        last.map_or(Duration::ZERO, |last| last.ask.took)
    }

    /// Returns the slow asks that a tenant may see.
    pub fn hours(&self, router: &Router, tenant: Tenant, now_us: u64) -> Vec<Hour> {
        let is_seen = |kept: &&Kept| sees(router, tenant, kept.ask.actor);
        let hours = self.hours.iter().filter(|(hour, _)| is_kept(**hour, now_us / HOUR_US));
        let hour = |(hour, asks): (&u64, &Vec<Kept>)| Hour {
            at_us: hour * HOUR_US,
            asks: asks.iter().filter(is_seen).map(|kept| kept.to_wire(router, tenant)).collect(),
        };
        hours.map(hour).collect()
    }
}

fn is_kept(hour: u64, now: u64) -> bool {
    hour <= now && now - hour < HOURS_MAX
}

impl Kept {
    /// Breaks down the ask's latency.
    ///
    /// A worker reads its clock when it begins a batch. So the answer's timestamp marks the start of the batch in which
    /// the handler ran, and the handler's own time comes after it.
    fn parts(&self) -> Vec<(Part, u64)> {
        let took = self.ask.took.as_micros() as u64;
        let held = (self.ask.held.as_micros() as u64).min(took);
        let begun = self.ask.stamp.us() as i64 - self.steady_us as i64;
        // The timestamp is useless for a refusal, which the node stamps itself, or if a fast clock elsewhere has pushed
        // it ahead.
        let is_believed = !self.ask.failed && (-STAMP_OFF_MAX_US..=took as i64 + STAMP_OFF_MAX_US).contains(&begun);
        let mut parts = match is_believed {
            true => {
                let begun = begun.clamp(0, took as i64) as u64;
                let (held, rest) = (held.min(begun), if self.is_committed { Part::Committed } else { Part::Handled });
                vec![(Part::HeldBack, held), (Part::Queued, begun - held), (rest, took - begun)]
            }
            false => vec![(Part::HeldBack, held), (Part::Undivided, took - held)],
        };
        parts.retain(|(_, us)| *us > 0);
        parts
    }

    fn to_wire(&self, router: &Router, tenant: Tenant) -> SlowAsk {
        let sentence = |Note { what, actor, lasted }: &Note| {
            let lasted = lasted.map(|lasted| format!(" for about {}", rounded(lasted)));
            let actor = actor.filter(|actor| sees(router, tenant, *actor)).and_then(|actor| {
                Some(format!(", running {} {}", router.registry.get(actor.type_id)?.schema.name, actor.key))
            });
            format!("{what}{}{}.", lasted.unwrap_or_default(), actor.unwrap_or_default())
        };
        let ask = &self.ask;
        SlowAsk {
            at_us: self.at_us,
            took_us: ask.took.as_micros() as u64,
            actor: named(router, ask.actor),
            node: router.name.name.clone(),
            device: self.device.map(|index| router.devices()[index].name.clone()),
            client: ask.client.clone(),
            failed: ask.failed,
            parts: self.parts(),
            meanwhile: self.meanwhile.iter().map(sentence).chain(ask.is_resent.then(|| RESENT.into())).collect(),
            trace: ask.trace,
        }
    }
}

/// Merges the asks of several nodes, and keeps the slowest of each hour.
pub(super) fn merge(hours: Vec<Hour>) -> Vec<Hour> {
    let mut merged = BTreeMap::<u64, Vec<SlowAsk>>::new();
    for hour in hours.into_iter().filter(|hour| !hour.asks.is_empty()) {
        merged.entry(hour.at_us).or_default().extend(hour.asks);
    }
    let slowest = |(at_us, mut asks): (u64, Vec<SlowAsk>)| {
        asks.sort_by_key(|ask| (Reverse(ask.took_us), ask.at_us));
        asks.truncate(ASKS_MAX);
        Hour { at_us, asks }
    };
    merged.into_iter().rev().map(slowest).collect()
}

#[cfg(test)]
mod tests {
    use ringhold_actor::hlc::Hlc;
    use tokio::time::Instant;

    use super::*;

    const CAME_US: u64 = 1_000_000;

    fn ask(took_us: u64, held_us: u64, stamp_us: u64) -> Kept {
        let ask = Answered {
            came: Instant::now(),
            took: Duration::from_micros(took_us),
            held: Duration::from_micros(held_us),
            stamp: Hlc::at_us(stamp_us),
            actor: Default::default(),
            client: String::new(),
            answered_by: Default::default(),
            failed: false,
            is_resent: false,
            trace: None,
        };
        Kept { ask, at_us: CAME_US, steady_us: CAME_US, device: None, is_committed: false, meanwhile: Vec::new() }
    }

    #[test]
    fn the_time_of_an_ask_is_divided_only_by_a_timestamp_that_lies_in_it() {
        let parts = |stamp_us| ask(9_000, 2_000, stamp_us).parts();
        assert_eq!(parts(CAME_US + 5_000), [(Part::HeldBack, 2_000), (Part::Queued, 3_000), (Part::Handled, 4_000)]);
        assert_eq!(parts(CAME_US + 500), [(Part::HeldBack, 500), (Part::Handled, 8_500)]);
        for wrong in [0, CAME_US + 60_000] {
            assert_eq!(parts(wrong), [(Part::HeldBack, 2_000), (Part::Undivided, 7_000)]);
        }
    }

    #[test]
    fn each_of_the_last_hours_has_its_own_slowest() {
        let mut slow = SlowAsks::default();
        for hour in 0..100 {
            assert_eq!(slow.floor(hour * HOUR_US), Duration::ZERO);
            (1..=30).for_each(|number| slow.keep(hour * HOUR_US, ask(number * 7 % 31, 0, 0)));
            assert_eq!(slow.floor(hour * HOUR_US), Duration::from_micros(21));
        }
        assert_eq!(slow.hours.len() as u64, HOURS_MAX);
        assert!(slow.hours.values().all(|asks| asks.capacity() == ASKS_MAX));
    }
}
