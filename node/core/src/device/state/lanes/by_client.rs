//! A map from session numbers to client lanes.

use std::cell::Cell;

use super::clients::ClientLane;

/// A map that caches the most recent lookup, because messages arrive in runs from the same client.
///
/// Every lane that was borrowed mutably is listed as changed, so a checkpoint need not visit the other lanes.
#[derive(Default)]
pub(super) struct ByClient {
    /// Sorted by session number.
    entries: Vec<Entry>,
    recent: Cell<usize>,
    changed: Vec<u32>,
}

struct Entry {
    number: u32,
    is_changed: bool,
    lane: Box<ClientLane>,
}

impl Entry {
    #[inline]
    fn change(&mut self, changed: &mut Vec<u32>) -> &mut ClientLane {
        if !self.is_changed {
            self.is_changed = true;
            changed.push(self.number);
        }
        &mut self.lane
    }
}

impl ByClient {
    /// Returns the index of a client's entry, or the index at which it would be inserted.
    #[inline]
    fn find(&self, number: u32) -> Result<usize, usize> {
        let recent = self.recent.get();
        if self.entries.get(recent).is_some_and(|entry| entry.number == number) {
            return Ok(recent);
        }
        let found = self.entries.binary_search_by_key(&number, |entry| entry.number);
        found.inspect(|at| self.recent.set(*at))
    }

    #[inline]
    pub fn get(&self, number: u32) -> Option<&ClientLane> {
        self.find(number).ok().map(|at| &*self.entries[at].lane)
    }

    #[inline]
    pub fn get_mut(&mut self, number: u32) -> Option<&mut ClientLane> {
        self.find(number).ok().map(|at| self.entries[at].change(&mut self.changed))
    }

    /// Returns a lane for the bookkeeping of a checkpoint, which does not count as a change.
    pub fn get_unlisted(&mut self, number: u32) -> Option<&mut ClientLane> {
        self.find(number).ok().map(|at| &mut *self.entries[at].lane)
    }

    /// Returns a client's lane, and creates it if there is none.
    pub fn of(&mut self, number: u32, new: impl FnOnce() -> ClientLane) -> &mut ClientLane {
        let at = self.find(number).unwrap_or_else(|at| {
            self.entries.insert(at, Entry { number, is_changed: false, lane: Box::new(new()) });
            at
        });
        self.entries[at].change(&mut self.changed)
    }

    pub fn remove(&mut self, number: u32) -> Option<ClientLane> {
        let entry = self.entries.remove(self.find(number).ok()?);
        if entry.is_changed {
            self.changed.retain(|changed| *changed != number);
        }
        Some(*entry.lane)
    }

    pub fn values(&self) -> impl Iterator<Item = &ClientLane> {
        self.entries.iter().map(|entry| &*entry.lane)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut ClientLane> {
        let changed = &mut self.changed;
        self.entries.iter_mut().map(|entry| entry.change(changed))
    }

    /// Returns the numbers of the lanes that have changed since [`ByClient::take_changed`].
    pub fn changed(&self) -> &[u32] {
        &self.changed
    }

    /// Returns the sorted numbers of the changed lanes, or of all lanes if `all` is set. No lane counts as changed
    /// afterwards.
    pub fn take_changed(&mut self, all: bool) -> Vec<u32> {
        let mut numbers = std::mem::take(&mut self.changed);
        if all {
            numbers = self.entries.iter().map(|entry| entry.number).collect();
        }
        numbers.sort_unstable();
        for number in &numbers {
            let at = self.find(*number).expect("a lane that is removed leaves the list");
            self.entries[at].is_changed = false;
        }
        numbers
    }
}
