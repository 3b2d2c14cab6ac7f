//! Computes each actor's expected state directly from the rounds that it was sent, and counts how actual states differ.
//!
//! In a round, each cell is told the same value plus its own key. So the hash of a cell is a constant plus a factor times its
//! key. Both depend only on the rounds, so a short loop over the rounds gives the states of all cells.

use std::ops::{AddAssign, Range};

use super::actors::cell::{Account, FACTOR, KEPT};

/// A cell passes on all but one in this many messages.
pub const PASSES: u64 = 8;
/// There is one guest for this many cells.
pub const CELLS_A_GUEST: u64 = 24;
/// Messages for each cell and round: one to it, 7/8 that are passed on, and three for 1/24 of a guest.
pub const MESSAGES_A_ROUND: u64 = 2;
/// The number of tallies that guests tell.
pub const REGISTERS: u64 = 1024;

/// Returns the value of a round, to which each actor's key is added.
pub fn value(round: u64) -> u64 {
    let mixed = (round + 1).wrapping_mul(0xD134_2543_DE82_EF95);
    mixed ^ (mixed >> 29)
}

/// Returns whether a cell passes on the value of this round.
pub fn passes(key: u64, round: u64) -> bool {
    !(key + round).is_multiple_of(PASSES)
}

/// The messages of one sender to a cell: its hash is `constant + factor * key`, where the key is the sender's or the cell's.
#[derive(Clone, Copy, Default)]
struct Messages {
    count: u64,
    constant: u64,
    factor: u64,
}

impl Messages {
    fn add(&mut self, value: u64) {
        self.count += 1;
        self.constant = self.constant.wrapping_mul(FACTOR).wrapping_add(value);
        self.factor = self.factor.wrapping_mul(FACTOR).wrapping_add(1);
    }

    fn account(&self, key: u64) -> Account {
        Account { count: self.count, hash: self.constant.wrapping_add(self.factor.wrapping_mul(key)) }
    }
}

/// The state of the cells after a number of rounds.
pub struct Cells {
    told: Messages,
    /// By the sender's key modulo [`PASSES`].
    passed: [Messages; PASSES as usize],
    /// The sum of the last rounds' values.
    recent: u64,
    rounds: u64,
}

impl Cells {
    pub fn after(rounds: u64) -> Cells {
        let mut cells = Cells { told: Messages::default(), passed: Default::default(), recent: 0, rounds };
        for round in 0..rounds {
            cells.told.add(value(round));
            for (key, passed) in (0..).zip(&mut cells.passed) {
                if passes(key, round) {
                    passed.add(value(round));
                }
            }
        }
        cells.recent = (rounds.saturating_sub(KEPT)..rounds).map(value).fold(0, u64::wrapping_add);
        cells
    }

    /// Returns the count and hash of the client's messages to this cell.
    pub fn told(&self, key: u64) -> Account {
        self.told.account(key)
    }

    /// Returns the sum of the values that this cell keeps.
    pub fn recent(&self, key: u64) -> u64 {
        self.recent.wrapping_add(key.wrapping_mul(self.rounds.min(KEPT)))
    }

    /// Returns the count and hash of the values that this cell has passed on.
    pub fn passed_by(&self, key: u64) -> Account {
        self.passed[(key % PASSES) as usize].account(key)
    }
}

/// Returns the guests of a range of cells.
pub fn guests(cells: &Range<u64>) -> impl Iterator<Item = u64> + use<> {
    cells.start.div_ceil(CELLS_A_GUEST)..cells.end.div_ceil(CELLS_A_GUEST)
}

/// How many messages and states differ from the plain computation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Differences {
    pub lost: u64,
    pub doubled: u64,
    /// States that differ in any way.
    pub states: u64,
    /// States that were compared.
    pub compared: u64,
}

impl Differences {
    /// Compares one state. `counts` has pairs of actual and expected counts, and `equal` says whether everything else matches.
    pub fn compare(&mut self, counts: &[(u64, u64)], equal: bool) {
        self.compared += 1;
        self.states += u64::from(!equal || counts.iter().any(|(is, should)| is != should));
        for (is, should) in counts {
            self.lost += should.saturating_sub(*is);
            self.doubled += is.saturating_sub(*should);
        }
    }
}

impl AddAssign for Differences {
    fn add_assign(&mut self, other: Differences) {
        self.lost += other.lost;
        self.doubled += other.doubled;
        self.states += other.states;
        self.compared += other.compared;
    }
}
