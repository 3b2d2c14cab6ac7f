//! Lets a request wait until its change of shard records is durable.

/// The last barrier that has reached each step of a checkpoint. A barrier marks a moment, and barriers increase.
#[derive(Default)]
pub struct Barriers {
    set: u64,
    captured: u64,
    durable: u64,
}

impl Barriers {
    /// Marks this moment.
    pub fn set(&mut self) -> u64 {
        self.set += 1;
        self.set
    }

    /// Returns the last barrier that was set.
    pub fn last(&self) -> u64 {
        self.set
    }

    /// Records that the current checkpoint contains all changes so far.
    pub fn capture(&mut self) {
        self.captured = self.set;
    }

    pub fn commit(&mut self) {
        self.durable = self.captured;
    }

    /// Whether all changes before this barrier are durable.
    pub fn is_durable(&self, barrier: u64) -> bool {
        self.durable >= barrier
    }
}
