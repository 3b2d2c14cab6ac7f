//! The newest reports of clients' tells that became dead letters.
//!
//! A report is lost if its session ends first, or if the client has not connected yet, as after a failover. So each new session
//! receives its client's recent reports again. Clients discard the duplicates.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ringhold_actor::id::SHARDS;
use ringhold_actor::message::Header;
use ringhold_wire::frame::session_and_number;
use ringhold_wire::wire::{BroadcastFailures, Key64};
use tokio::time::Instant;

/// How many reports a node keeps for all clients together.
const KEPT_MAX: usize = 16_384;
/// Older reports are not repeated, because their client's number may have been assigned again.
const AGE_MAX: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(super) struct RecentRefusals(VecDeque<(Instant, Header)>);

impl RecentRefusals {
    pub fn push(&mut self, now: Instant, report: Header) {
        if self.0.len() == KEPT_MAX {
            self.0.pop_front();
        }
        self.0.push_back((now, report));
    }

    /// Returns the reports for a client, the newest first.
    pub fn of(&self, now: Instant, client: u32) -> impl Iterator<Item = &Header> {
        let recent = self.0.iter().rev().take_while(move |(at, _)| now - *at < AGE_MAX);
        recent.map(|(_, report)| report).filter(move |report| session_and_number(report.to()).0 == client)
    }

    /// Summarizes the reports about a broadcast that a client sent `age` ago. `first` is the number of its first message.
    pub fn of_broadcast(&self, now: Instant, client: u32, first: u64, age: Duration) -> Option<BroadcastFailures> {
        let belongs = |report: &&Header| {
            let (sender, number) = session_and_number(report.to());
            sender == client && number.wrapping_sub(first as u32) < SHARDS as u32
        };
        let recent = self.0.iter().rev().take_while(|(at, _)| now - *at < age.saturating_add(AGE_MAX));
        // An actor is reported again if its device replays the broadcast.
        let actors =
            recent.map(|(_, report)| report).filter(belongs).map(|report| (report.from().key.0, report.reason()));
        let actors: BTreeMap<_, _> = actors.collect();
        let (key, reason) = actors.first_key_value()?;
        Some(BroadcastFailures { key: Key64(*key), reason: (*reason)? as u8, count: actors.len() as u64 })
    }
}

#[cfg(test)]
mod tests {
    use ringhold_actor::hlc::Hlc;
    use ringhold_actor::id::ActorId;
    use ringhold_actor::message::Kind;
    use ringhold_wire::frame::client_id;

    use super::*;

    #[test]
    fn a_client_gets_only_its_own_recent_reports() {
        let (mut recent, now) = (RecentRefusals::default(), Instant::now());
        for number in 0..2 * KEPT_MAX as u32 {
            let to = client_id(number % 2 + 1, number);
            recent.push(now, Header::new(Kind::DeadLetter, to, ActorId::default(), 0, Hlc(0)));
        }
        let numbers = recent.of(now, 1).map(|report| session_and_number(report.to()).1 as usize);
        assert!(numbers.eq((KEPT_MAX..2 * KEPT_MAX).step_by(2).rev()));
        assert_eq!((recent.of(now, 3).count(), recent.of(now + AGE_MAX, 1).count()), (0, 0));
    }
}
