//! The setting `min_copies`: how many disks must store a commit before it is acknowledged.
//!
//! A growing cluster needs time to create its replicas, and a node that has joined may never come up. Neither may block
//! commits. So the state also records how many copies the cluster has *reached*: the number that all devices with
//! shards have had at the same time. The effective minimum never exceeds that number. A failure does not lower it; only
//! a changed setting or a smaller membership does.

use super::State;

impl State {
    /// Returns how many in-sync copies a commit needs now, including the copy on the device's own node.
    pub fn min_copies(&self) -> usize {
        self.min_copies_possible().min(self.copies_reached.max(1)) as usize
    }

    /// Returns the setting, limited by the replication factor and by the members that can hold replicas.
    fn min_copies_possible(&self) -> u32 {
        let members = self.nodes.values().filter(|member| !member.draining).count().max(1);
        self.settings.min_copies.min(self.settings.replication_factor).min(members as u32)
    }

    /// Puts an operator's value into force immediately, even if commits then have to wait.
    pub(super) fn require_copies(&mut self) {
        self.copies_reached = self.min_copies_possible();
    }

    /// Updates the number of copies that the cluster has reached. Called after every command.
    pub(super) fn update_copies_reached(&mut self) {
        let possible = self.min_copies_possible();
        if self.copies_reached < possible {
            let owners = self.shards.iter().filter_map(|shard| self.devices.get(&shard.owner?));
            let fewest = owners.map(|device| device.in_sync.len() as u32).min().unwrap_or(1);
            self.copies_reached = self.copies_reached.max(fewest);
        }
        self.copies_reached = self.copies_reached.clamp(1, possible);
    }
}
