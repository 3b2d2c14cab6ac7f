//! A device's cumulative counters across all of its hosts.

use ringhold_kernels::link::{Link, Reading, TimingCounts, TypeFigures};

use super::{DeviceGateway, Totals};

/// The counters of the hosts that have exited.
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

    /// Adds the counters of the current host, which has exited.
    pub fn add(&mut self, link: &Link, readings: &[Reading]) {
        readings.iter().for_each(|r| self.totals.add(r));
        for (past, lost) in self.types.iter_mut().zip(link.type_counts()) {
            past.add(&TypeFigures { actors: 0, ..lost });
        }
        self.timings.add(&link.timings());
    }
}

impl DeviceGateway {
    /// Returns the totals of all hosts, including the current one.
    pub fn totals(&self) -> Totals {
        let mut totals = self.past.totals;
        self.link.read().iter().for_each(|r| totals.add(r));
        totals
    }

    /// Returns each actor type's current number of actors and its cumulative counters, in the registry's order.
    pub fn type_counts(&self) -> Vec<TypeFigures> {
        let mut counts = self.link.type_counts();
        counts.iter_mut().zip(&self.past.types).for_each(|(now, past)| now.add(past));
        counts
    }

    /// Returns the cumulative histograms of message wait times and handler durations.
    pub fn timings(&self) -> TimingCounts {
        let mut timings = self.link.timings();
        timings.add(&self.past.timings);
        timings
    }
}
