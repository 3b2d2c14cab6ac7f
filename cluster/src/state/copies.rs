//! The setting `min_copies`: how many disks must store a commit before it is acknowledged.
//!
//! The setting is stored among the [tokens](State::tokens), so that [`Settings`] is encoded as in earlier versions.
//!
//! A growing cluster needs time to create its replicas, and a node that has joined may never come up. Neither may block
//! commits. So the state also records how many copies the cluster has *reached*: the number that all devices with
//! shards have had at the same time. The effective minimum never exceeds that number. A failure does not lower it; only
//! a changed setting or a smaller membership does.

use ringhold_wire::settings::MIN_COPIES;

use super::tokens::FACT;
use super::{Outcome, Refused, Settings, State, replay};

const SETTING_KEY: [u8; 2] = [FACT, 1];
const REACHED_KEY: [u8; 2] = [FACT, 2];

/// The defaults for a new cluster, with which one failure neither stops commits nor leaves them on a single disk.
const NEW_REPLICATION_FACTOR: u32 = 3;
const NEW_MIN_COPIES: usize = 2;

pub(super) fn parse(value: &str) -> Result<usize, Refused> {
    Settings::check(MIN_COPIES.name, value)?;
    Ok(value.parse().expect("a valid value is a number"))
}

impl State {
    /// Returns how many in-sync copies a commit needs now, including the copy on the device's own node.
    pub fn min_copies(&self) -> usize {
        self.min_copies_possible().min(self.count(REACHED_KEY))
    }

    /// Returns the setting `min_copies`. It is 1 in a cluster that was founded before the setting existed.
    pub fn min_copies_setting(&self) -> usize {
        self.count(SETTING_KEY)
    }

    /// Returns the setting, limited by the replication factor and by the members that can hold replicas.
    fn min_copies_possible(&self) -> usize {
        let members = self.nodes.values().filter(|member| !member.draining).count().max(1);
        self.min_copies_setting().min(self.settings.replication_factor as usize).min(members)
    }

    /// Sets `min_copies`. An operator's value takes effect immediately, even if commits then have to wait.
    pub(super) fn set_min_copies(&mut self, value: &str) -> Result<Outcome, Refused> {
        self.set_count(SETTING_KEY, parse(value)?);
        self.set_count(REACHED_KEY, self.min_copies_possible());
        Ok(Outcome::Done)
    }

    /// Gives a new cluster its replication settings, when its first node is admitted.
    pub(super) fn begin_copies(&mut self) {
        if self.has_reached(replay::COPIES) {
            self.settings.replication_factor = NEW_REPLICATION_FACTOR;
            self.set_count(SETTING_KEY, NEW_MIN_COPIES);
        }
    }

    /// Updates the number of copies that the cluster has reached. Called after every command.
    pub(super) fn update_copies_reached(&mut self) {
        let (possible, mut reached) = (self.min_copies_possible(), self.count(REACHED_KEY));
        if reached < possible {
            let owners = self.shards.iter().filter_map(|shard| self.devices.get(&shard.owner?));
            reached = reached.max(owners.map(|device| device.in_sync.len()).min().unwrap_or(1));
        }
        self.set_count(REACHED_KEY, reached.min(possible));
    }

    fn count(&self, key: [u8; 2]) -> usize {
        self.tokens.get(&key[..]).map_or(1, |count| *count as usize)
    }

    /// A count of 1 is not stored, so the state of a cluster without the setting is the same as in earlier versions.
    fn set_count(&mut self, key: [u8; 2], count: usize) {
        if count > 1 {
            self.tokens.insert(key.into(), count as u64);
        } else {
            self.tokens.remove(&key[..]);
        }
    }
}
