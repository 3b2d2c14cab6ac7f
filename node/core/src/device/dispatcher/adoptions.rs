//! Tracks a device's adoptions (transfers of shards to the device) until they are in its checkpoints.

/// The number of the last adoption at each stage.
#[derive(Default)]
pub struct Adoptions {
    /// The last adoption that exists.
    latest: u64,
    /// The last adoption that the device's host has taken over.
    taken: u64,
    /// The last adoption that a durable checkpoint contains.
    durable: u64,
}

impl Adoptions {
    /// Sets the last adoption that the restored checkpoint contains. Call it before the first host starts.
    pub fn restore(&mut self, number: u64) {
        (self.taken, self.durable) = (number, number);
    }

    /// Records that this adoption exists.
    pub(super) fn begin(&mut self, number: u64) {
        self.latest = number;
    }

    /// Records that the device's host has taken over this adoption, and that checkpoints contain it from now on.
    pub fn mark_taken(&mut self, number: u64) {
        self.taken = self.taken.max(number);
    }

    /// Uses up the number of a cancelled adoption. The next checkpoint then counts as containing it, so that the replicas
    /// delete it. Otherwise they would keep it, and seem newer than the device's own copy.
    pub fn cancel(&mut self, number: u64) {
        self.mark_taken(number);
    }

    /// Records that a checkpoint with the adoptions up to this one is durable.
    pub(super) fn commit(&mut self, number: u64) {
        self.durable = number;
    }

    /// Returns the last adoption that the host has taken over.
    pub fn taken(&self) -> u64 {
        self.taken
    }

    /// Returns the last adoption that a durable checkpoint contains.
    pub fn durable(&self) -> u64 {
        self.durable
    }

    /// Returns the last adoption that a durable checkpoint contains, if there is a later one.
    pub fn missing_after(&self) -> Option<u64> {
        (self.latest > self.durable).then_some(self.durable)
    }

    /// Whether a durable checkpoint contains all adoptions.
    pub(super) fn are_durable(&self) -> bool {
        self.durable == self.latest.max(self.taken)
    }
}
