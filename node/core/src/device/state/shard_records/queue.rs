//! Records that a device's output creates, and that stay until they are removed on request.

use std::collections::BTreeMap;

use ringhold_actor::id::{ActorId, TypeId};
use ringhold_kernels::checkpoint;

use super::{Changes, Origin, Serial, Serials};
use crate::membership::shards::ShardSet;

/// The content of a record in a [`Queue`].
pub trait Item {
    const TYPE: TypeId;

    /// Appends the record.
    fn push(&self, id: ActorId, out: &mut Vec<u8>);
}

/// The records of one type in a device's shards, oldest first.
///
/// A record is *staged* at a closed cut, and joins the queue only if that checkpoint commits. A removal takes effect in the queue at
/// once, and in checkpoints together with the messages that were admitted before it.
pub struct Queue<T> {
    items: BTreeMap<Serial, T>,
    staged: BTreeMap<Serial, T>,
    /// Removed since the last note. That note's checkpoint still contains them.
    removed: BTreeMap<Serial, T>,
    changes: Changes<Serial>,
    serials: Serials,
}

impl<T> Default for Queue<T> {
    fn default() -> Queue<T> {
        Queue {
            items: BTreeMap::new(),
            staged: BTreeMap::new(),
            removed: BTreeMap::new(),
            changes: Changes::default(),
            serials: Serials::default(),
        }
    }
}

impl<T: Item> Queue<T> {
    pub fn len(&self) -> usize {
        self.items.len()
    }

    pub fn get(&self, serial: Serial) -> Option<&T> {
        self.items.get(&serial)
    }

    pub fn iter(&self) -> impl Iterator<Item = (Serial, &T)> {
        self.items.iter().map(|(serial, item)| (*serial, item))
    }

    /// Returns a record that exists, to be changed. The next checkpoint stores it again.
    pub fn change(&mut self, serial: Serial) -> &mut T {
        self.changes.change(serial);
        self.items.get_mut(&serial).expect("the record exists")
    }

    /// Removes a record that exists, and returns it.
    pub fn remove(&mut self, serial: Serial) -> &T {
        let item = self.items.remove(&serial).expect("the record exists");
        self.changes.admit(serial);
        self.removed.entry(serial).or_insert(item)
    }

    /// Adds a record to the checkpoint that is about to be written.
    pub fn stage(&mut self, now_us: u64, shard: usize, item: T) {
        let is_used = |serial| {
            [&self.items, &self.staged, &self.removed].iter().any(|items| items.contains_key(&serial))
                || self.changes.contains(serial)
        };
        let serial = self.serials.next(now_us, shard, is_used);
        self.staged.insert(serial, item);
    }

    pub fn note(&mut self) {
        // Their checkpoint has failed, and the device's output will provide them again.
        self.staged.clear();
        self.removed.clear();
        self.changes.note();
    }

    pub fn write(&mut self, is_full: bool, out: &mut Vec<u8>) {
        self.changes.write();
        if is_full {
            push_all(self.items.iter().chain(&self.removed), out);
        } else {
            for serial in self.changes.written() {
                match self.items.get(&serial).or_else(|| self.removed.get(&serial)) {
                    Some(item) => item.push(serial.id(T::TYPE), out),
                    None => checkpoint::push_removed(out, serial.id(T::TYPE)),
                }
            }
        }
        push_all(self.staged.iter(), out);
    }

    /// Adds the staged records to the queue, and returns their serials.
    pub fn commit(&mut self) -> Vec<Serial> {
        self.changes.commit();
        let serials = self.staged.keys().copied().collect();
        // `append` would rebuild the whole tree.
        self.items.extend(std::mem::take(&mut self.staged));
        serials
    }

    pub fn write_shards(&self, shards: &ShardSet, out: &mut Vec<u8>) {
        let is_leaving = |(serial, _): &(&Serial, &T)| shards.contains(serial.shard());
        push_all(self.items.iter().chain(&self.staged).filter(is_leaving), out);
    }

    /// Adds a stored record. Returns false if it is already here.
    pub fn restore(&mut self, serial: Serial, item: T, origin: Origin) -> bool {
        if self.items.contains_key(&serial) {
            return false;
        }
        // The shard has left and returned.
        self.removed.remove(&serial);
        self.items.insert(serial, item);
        if origin == Origin::Transfer {
            self.changes.change(serial);
        }
        true
    }
}

fn push_all<'a, T: Item + 'a>(items: impl Iterator<Item = (&'a Serial, &'a T)>, out: &mut Vec<u8>) {
    for (serial, item) in items {
        item.push(serial.id(T::TYPE), out);
    }
}
