//! The consumers of events. The shards store the consumers' positions.
//!
//! Every change increases the list's version. A consumer's id is the version that created it, so a device can tell a deleted consumer
//! from one that its node has not heard of yet. Versions follow the clock, so that checkpoints from another cluster have other ids.

use ringhold_actor::id::TypeId;
use ringhold_wire::wire::events::{CONSUMERS_MAX, Claim};
use serde::{Deserialize, Serialize};

use super::replay::DATED_CONSUMERS;
use super::{Outcome, Refused, State};

/// How many versions a restored or recovered cluster skips. Its checkpoints may be newer than its state.
const SKIPPED_VERSIONS: u64 = 1 << 20;

/// A named consumer of the events of one actor type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consumer {
    /// The claim of the current instance.
    pub claim: Claim,
    /// Whether every shard has had a position for it.
    pub is_ready: bool,
    pub opening: Opening,
}

/// An instance's request to become a consumer's only one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opening {
    pub tenant: u8,
    /// The id of the tenant's actors of the type.
    pub type_id: TypeId,
    pub type_name: String,
    pub name: String,
    /// A random number.
    pub instance: u64,
    pub at_us: u64,
}

/// A change of the list of consumers. Repeating it has no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConsumerChange {
    Open(Opening),
    /// Sets [`Consumer::is_ready`] for the consumer with this id.
    Ready(u64),
    Delete(u64),
}

impl State {
    /// Returns the consumers of all tenants, by id.
    pub fn consumers(&self) -> impl Iterator<Item = Consumer> {
        self.consumers.values().cloned()
    }

    pub fn has_consumers(&self) -> bool {
        !self.consumers.is_empty()
    }

    /// Returns the version of the list of consumers: 0 if the cluster never had one.
    pub fn consumers_version(&self) -> u64 {
        self.consumers_version
    }

    /// Looks up a tenant's consumer.
    pub fn consumer(&self, tenant: u8, type_name: &str, name: &str) -> Option<Consumer> {
        self.consumers().find(|Consumer { opening, .. }| {
            opening.tenant == tenant && opening.type_name == type_name && opening.name == name
        })
    }

    pub(super) fn change_consumer(&mut self, change: ConsumerChange) -> Result<Outcome, Refused> {
        match change {
            ConsumerChange::Open(opening) => self.open_consumer(opening)?,
            ConsumerChange::Ready(id) => {
                if let Some(consumer) = self.consumers.get_mut(&id).filter(|consumer| !consumer.is_ready) {
                    consumer.is_ready = true;
                    self.raise_consumers_version(1);
                }
            }
            ConsumerChange::Delete(id) => self.remove_consumers(|consumer| consumer.claim.consumer == id),
        }
        Ok(Outcome::Done)
    }

    fn open_consumer(&mut self, opening: Opening) -> Result<(), Refused> {
        let dated = if self.has_reached(DATED_CONSUMERS) { opening.at_us } else { 0 };
        let epoch = dated.max(self.consumers_version() + 1);
        let consumer = match self.consumer(opening.tenant, &opening.type_name, &opening.name) {
            Some(known) if known.opening.instance == opening.instance => return Ok(()),
            Some(known) => Consumer { claim: Claim { epoch, ..known.claim }, opening, ..known },
            None => {
                self.check_room_for_consumer(opening.tenant)?;
                Consumer { claim: Claim { consumer: epoch, epoch }, is_ready: false, opening }
            }
        };
        self.consumers.insert(consumer.claim.consumer, consumer);
        self.consumers_version = epoch;
        Ok(())
    }

    fn check_room_for_consumer(&self, tenant: u8) -> Result<(), Refused> {
        if self.removed_tenants.contains_key(&tenant) {
            return Err(Refused::BadTenant("the tenant was removed from the cluster".into()));
        }
        let count = self.consumers().filter(|consumer| consumer.opening.tenant == tenant).count();
        if count >= CONSUMERS_MAX {
            let what = "the consumers of a tenant".into();
            return Err(Refused::TooMany { what, count: count as u64 + 1, most: CONSUMERS_MAX as u64 });
        }
        Ok(())
    }

    pub(super) fn remove_consumers(&mut self, matches: impl Fn(&Consumer) -> bool) {
        let before = self.consumers.len();
        self.consumers.retain(|_, consumer| !matches(consumer));
        self.raise_consumers_version((before - self.consumers.len()) as u64);
    }

    /// Makes the consumers that only the checkpoints know count as deleted.
    pub(super) fn forget_unlisted_consumers(&mut self) {
        self.raise_consumers_version(SKIPPED_VERSIONS);
    }

    fn raise_consumers_version(&mut self, by: u64) {
        self.consumers_version = self.consumers_version.saturating_add(by);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Command;

    fn open(state: &mut State, tenant: u8, name: &str, instance: u64) -> Result<Consumer, Refused> {
        let opening =
            Opening { tenant, type_id: TypeId(7), type_name: "plane".into(), name: name.into(), instance, at_us: 5 };
        state.apply(Command::Consumer(ConsumerChange::Open(opening)))?;
        Ok(state.consumer(tenant, "plane", name).unwrap())
    }

    #[test]
    fn only_a_new_instance_gets_a_new_epoch_and_an_id_is_never_reused() {
        let mut state = State::default();
        let first = open(&mut state, 0, "pager", 1).unwrap();
        assert_eq!(open(&mut state, 0, "pager", 1).unwrap(), first);
        state.apply(Command::Consumer(ConsumerChange::Ready(first.claim.consumer))).unwrap();
        let second = open(&mut state, 0, "pager", 2).unwrap();
        assert!(second.is_ready && !first.is_ready && second.claim.epoch > first.claim.epoch);
        assert_eq!(second.claim.consumer, first.claim.consumer);
        state.apply(Command::Consumer(ConsumerChange::Delete(first.claim.consumer))).unwrap();
        assert_eq!(state.consumers().count(), 0);
        let third = open(&mut state, 0, "pager", 2).unwrap();
        assert!(!third.is_ready && third.claim.consumer > second.claim.epoch);
        assert_eq!(state.consumers_version(), third.claim.epoch);
    }

    #[test]
    fn each_tenant_has_a_limited_number_of_consumers() {
        let mut state = State::default();
        for index in 0..CONSUMERS_MAX {
            open(&mut state, 1, &index.to_string(), 1).unwrap();
        }
        assert!(matches!(open(&mut state, 1, "more", 1), Err(Refused::TooMany { .. })));
        open(&mut state, 1, "0", 2).unwrap();
        open(&mut state, 2, "0", 1).unwrap();
        assert_eq!(state.consumers().count(), CONSUMERS_MAX + 1);
    }
}
