//! Clients' lanes by their session numbers.

use std::cell::Cell;

use super::clients::ClientLane;

/// A map that finds the lane of the client that was looked up last at once: messages come in runs.
#[derive(Default)]
pub(super) struct ByClient {
    /// In the order of their numbers.
    lanes: Vec<(u32, Box<ClientLane>)>,
    recent: Cell<usize>,
}

impl ByClient {
    /// Returns where a client is, or where it would be.
    #[inline]
    fn find(&self, number: u32) -> Result<usize, usize> {
        let recent = self.recent.get();
        if self.lanes.get(recent).is_some_and(|(there, _)| *there == number) {
            return Ok(recent);
        }
        let found = self.lanes.binary_search_by_key(&number, |(there, _)| *there);
        found.inspect(|at| self.recent.set(*at))
    }

    #[inline]
    pub fn get(&self, number: u32) -> Option<&ClientLane> {
        self.find(number).ok().map(|at| &*self.lanes[at].1)
    }

    #[inline]
    pub fn get_mut(&mut self, number: u32) -> Option<&mut ClientLane> {
        self.find(number).ok().map(|at| &mut *self.lanes[at].1)
    }

    /// Returns a client's lane, which is made if there is none.
    pub fn of(&mut self, number: u32, new: impl FnOnce() -> ClientLane) -> &mut ClientLane {
        let at = self.find(number).unwrap_or_else(|at| {
            self.lanes.insert(at, (number, Box::new(new())));
            at
        });
        &mut self.lanes[at].1
    }

    pub fn remove(&mut self, number: u32) -> Option<ClientLane> {
        self.find(number).ok().map(|at| *self.lanes.remove(at).1)
    }

    pub fn values(&self) -> impl Iterator<Item = &ClientLane> {
        self.lanes.iter().map(|(_, lane)| &**lane)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut ClientLane> {
        self.lanes.iter_mut().map(|(_, lane)| &mut **lane)
    }
}
