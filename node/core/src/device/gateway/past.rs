//! What a device has done so far, whatever hosts it has had.

use ringhold_kernels::link::{Link, Reading, TimingCounts, TypeFigures};

use super::{DeviceGateway, Totals};

/// What the hosts did that are gone.
pub struct Past {
    totals: Totals,
    /// In the registry's order.
    types: Vec<TypeFigures>,
    timings: TimingCounts,
}

impl Past {
    pub fn new(types: usize) -> Past {
        let types = vec![TypeFigures::default(); types];
        Past { totals: Totals::default(), types, timings: TimingCounts::default() }
    }

    /// Adds what the present host has done, which is gone.
    pub fn add(&mut self, link: &Link, readings: &[Reading]) {
        readings.iter().for_each(|r| self.totals.add(r));
        for (past, lost) in self.types.iter_mut().zip(link.type_counts()) {
            past.add(&TypeFigures { actors: 0, ..lost });
        }
        self.timings.add(&link.timings());
    }
}

impl DeviceGateway {
    /// Returns the totals of all hosts, the present one included.
    pub fn totals(&self) -> Totals {
        let mut totals = self.past.totals;
        self.link.read().iter().for_each(|r| totals.add(r));
        totals
    }

    /// Returns the figures of each actor type, in the registry's order: its actors now, and what they have done so far.
    pub fn type_counts(&self) -> Vec<TypeFigures> {
        let mut counts = self.link.type_counts();
        counts.iter_mut().zip(&self.past.types).for_each(|(now, past)| now.add(past));
        counts
    }

    /// Returns how long messages have waited and taken so far.
    pub fn timings(&self) -> TimingCounts {
        let mut timings = self.link.timings();
        timings.add(&self.past.timings);
        timings
    }
}
