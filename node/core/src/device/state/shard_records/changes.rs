//! Tracks which records an incremental checkpoint must contain.

use std::collections::BTreeSet;

/// The records that differ from the last durable checkpoint. A change passes through the three sets in their order.
pub struct Changes<Id> {
    /// Whether the device makes checkpoints. If not, the sets stay empty.
    is_on: bool,
    /// Changes that go with messages admitted after the last note. The noted checkpoint must not contain them.
    unnoted: BTreeSet<Id>,
    changed: BTreeSet<Id>,
    /// The changes in checkpoints that have not committed.
    written: BTreeSet<Id>,
}

impl<Id> Default for Changes<Id> {
    fn default() -> Changes<Id> {
        Changes::new(true)
    }
}

impl<Id> Changes<Id> {
    pub fn new(makes_checkpoints: bool) -> Changes<Id> {
        Changes {
            is_on: makes_checkpoints,
            unnoted: BTreeSet::new(),
            changed: BTreeSet::new(),
            written: BTreeSet::new(),
        }
    }
}

impl<Id: Copy + Ord> Changes<Id> {
    /// Records a change that enters the checkpoint with the next note.
    #[inline]
    pub fn admit(&mut self, id: Id) {
        if self.is_on {
            self.unnoted.insert(id);
        }
    }

    /// Records a change that enters the next written checkpoint, unless the record still waits for a note.
    pub fn change(&mut self, id: Id) {
        if self.is_on && self.is_noted(id) {
            self.changed.insert(id);
        }
    }

    /// Records a record's new id. The new record enters the same checkpoint as the removal of the old one.
    pub fn rename(&mut self, old: Id, new: Id) {
        if self.unnoted.remove(&old) {
            self.unnoted.insert(new);
        } else {
            self.change(new);
        }
    }

    pub fn is_noted(&self, id: Id) -> bool {
        !self.unnoted.contains(&id)
    }

    /// Whether a change of this record has yet to become durable.
    pub fn contains(&self, id: Id) -> bool {
        [&self.unnoted, &self.changed, &self.written].iter().any(|ids| ids.contains(&id))
    }

    pub fn is_empty(&self) -> bool {
        self.unnoted.is_empty() && self.changed.is_empty() && self.written.is_empty()
    }

    pub fn unnoted(&self) -> impl Iterator<Item = Id> {
        self.unnoted.iter().copied()
    }

    pub fn note(&mut self) {
        self.changed.append(&mut self.unnoted);
    }

    /// Adds the noted changes to the [written](Changes::written) ones.
    pub fn write(&mut self) {
        self.written.append(&mut self.changed);
    }

    /// Returns the records that an increment must contain or remove.
    pub fn written(&self) -> impl Iterator<Item = Id> {
        self.written.iter().copied()
    }

    /// Forgets and returns the written changes, which are durable now.
    pub fn commit(&mut self) -> BTreeSet<Id> {
        std::mem::take(&mut self.written)
    }
}
