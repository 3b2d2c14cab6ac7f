//! This node's view of which device owns each shard.
//!
//! The cluster agrees on the owners (`table.rs`). The router, the dispatchers and the segments of new hosts look them up
//! in [`Shards`]. If a device's checkpoints contain state of shards that another device owns, that state is ignored.

use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU32, Ordering::Relaxed};

use parking_lot::RwLock;
use ringhold_actor::id::Key;
use ringhold_actor::outbox::{AWAY, Owner, Owners, SHARDS, shard_of};
use ringhold_cluster::state::{DeviceNumber, Shard};

/// The place (index on this node) that stands for a device on another node.
pub const ELSEWHERE: u16 = u16::MAX;
/// The term of a shard's first owner.
const FIRST_TERM: u32 = 1;

/// A set of shards.
#[derive(Clone, PartialEq, Eq)]
pub struct ShardSet(Box<[u64; SHARDS / 64]>);

/// The size of a stored set, in bytes.
pub const SHARD_SET_BYTES: usize = SHARDS / 8;

impl Default for ShardSet {
    fn default() -> ShardSet {
        ShardSet(Box::new([0; SHARDS / 64]))
    }
}

impl ShardSet {
    #[inline]
    pub fn insert(&mut self, shard: usize) {
        self.0[shard / 64] |= 1 << (shard % 64);
    }

    pub fn remove(&mut self, shard: usize) {
        self.0[shard / 64] &= !(1 << (shard % 64));
    }

    pub fn contains(&self, shard: usize) -> bool {
        self.0[shard / 64] >> (shard % 64) & 1 != 0
    }

    /// Returns whether the shard of this key is in the set.
    pub fn has(&self, key: Key) -> bool {
        self.contains(shard_of(key))
    }

    pub fn iter(&self) -> impl Iterator<Item = usize> + '_ {
        self.0.iter().enumerate().flat_map(|(at, word)| {
            let mut left = *word;
            std::iter::from_fn(move || {
                let bit = left.trailing_zeros() as usize;
                left &= left.wrapping_sub(1);
                (bit < 64).then_some(at * 64 + bit)
            })
        })
    }

    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    pub fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Returns the intersection of the two sets.
    pub fn and(&self, other: &ShardSet) -> ShardSet {
        ShardSet(Box::new(std::array::from_fn(|word| self.0[word] & other.0[word])))
    }

    /// Returns the union of the two sets.
    pub fn or(&self, other: &ShardSet) -> ShardSet {
        ShardSet(Box::new(std::array::from_fn(|word| self.0[word] | other.0[word])))
    }

    /// Returns the shards that are not in the other set.
    pub fn without(&self, other: &ShardSet) -> ShardSet {
        ShardSet(Box::new(std::array::from_fn(|word| self.0[word] & !other.0[word])))
    }

    pub fn to_bytes(&self) -> [u8; SHARD_SET_BYTES] {
        let mut bytes = [0; SHARD_SET_BYTES];
        bytes.as_chunks_mut().0.iter_mut().zip(self.0.iter()).for_each(|(to, word)| *to = word.to_le_bytes());
        bytes
    }

    pub fn from_bytes(bytes: &[u8; SHARD_SET_BYTES]) -> ShardSet {
        let (words, _) = bytes.as_chunks();
        ShardSet(Box::new(std::array::from_fn(|word| u64::from_le_bytes(words[word]))))
    }
}

impl FromIterator<usize> for ShardSet {
    /// # Panics
    /// If a number is not a valid shard.
    fn from_iter<I: IntoIterator<Item = usize>>(shards: I) -> ShardSet {
        let mut set = [0u64; SHARDS / 64];
        shards.into_iter().for_each(|shard| set[shard / 64] |= 1 << (shard % 64));
        ShardSet(Box::new(set))
    }
}

impl std::fmt::Debug for ShardSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// The owner of each shard, as this node knows it. Shared between threads; a lookup costs one load.
pub struct Shards {
    owners: Box<[AtomicU16]>,
    /// The cluster-wide number of the device that owns each shard, or [`ELSEWHERE`] if the owner is unknown.
    numbers: Box<[AtomicU16]>,
    /// The numbers of the node's own devices, by place.
    own: RwLock<Vec<u16>>,
    /// Whether each shard has ever changed its owner.
    moved: Box<[AtomicBool]>,
    /// The term of each shard's owner. Information from an earlier term is outdated.
    terms: Box<[AtomicU32]>,
}

impl std::fmt::Debug for Shards {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.owners.iter().map(|owner| owner.load(Relaxed))).finish()
    }
}

impl Shards {
    /// Creates the table from the agreed owners. `own` lists the numbers of this node's devices, by place.
    pub fn new(agreed: &[Shard], own: Vec<DeviceNumber>) -> Shards {
        assert_eq!(agreed.len(), SHARDS, "every shard has an owner");
        let place = |owner: DeviceNumber| own.iter().position(|own| *own == owner).map(|place| place as u16);
        Shards {
            owners: agreed.iter().map(|shard| shard.owner.and_then(place).unwrap_or(ELSEWHERE).into()).collect(),
            numbers: agreed.iter().map(|shard| shard.owner.unwrap_or(ELSEWHERE).into()).collect(),
            moved: agreed.iter().map(|shard| (shard.term as u32 > FIRST_TERM).into()).collect(),
            terms: agreed.iter().map(|shard| (shard.term as u32).into()).collect(),
            own: RwLock::new(own),
        }
    }

    /// Distributes the shards round robin over the devices of a single node.
    #[cfg(test)]
    pub fn of_devices(devices: u16) -> Shards {
        let dealt = |shard| Shard { owner: Some(shard as u16 % devices), term: FIRST_TERM.into(), moved_s: 0 };
        Shards::new(&(0..SHARDS).map(dealt).collect::<Vec<_>>(), (0..devices).collect())
    }

    #[inline(always)]
    pub fn of(&self, key: Key) -> u16 {
        self.owners[shard_of(key)].load(Relaxed)
    }

    pub fn of_shard(&self, shard: usize) -> u16 {
        self.owners[shard].load(Relaxed)
    }

    /// Returns the number of the device that owns the shard of this key, on whichever node.
    #[inline(always)]
    pub fn number_of(&self, key: Key) -> u16 {
        self.numbers[shard_of(key)].load(Relaxed)
    }

    /// Records that the node runs the device `number` at the next free place.
    pub fn runs(&self, number: u16) {
        self.own.write().push(number);
    }

    /// Undoes the last call of `runs`, because the device did not start.
    pub fn cancel_last(&self) {
        self.own.write().pop();
    }

    /// Records that a device on another node owns a shard since `term`. Does nothing if a local device owns the shard.
    pub fn has_elsewhere(&self, shard: usize, number: Option<u16>, term: u32) {
        if self.of_shard(shard) == ELSEWHERE && term >= self.terms[shard].load(Relaxed) {
            self.terms[shard].store(term, Relaxed);
            self.numbers[shard].store(number.unwrap_or(ELSEWHERE), Relaxed);
            // A device that starts here later may have state of this shard from before the move.
            self.moved[shard].fetch_or(term > FIRST_TERM, Relaxed);
        }
    }

    /// Returns whether the shard of this key has ever moved. If so, a device that does not own it may still have
    /// outdated state of it.
    pub fn has_moved(&self, key: Key) -> bool {
        self.moved[shard_of(key)].load(Relaxed)
    }

    /// Returns the shards that a device owns.
    pub fn owned_by(&self, device: u16) -> ShardSet {
        (0..SHARDS).filter(|shard| self.of_shard(*shard) == device).collect()
    }

    /// Transfers shards to another device of this node. The caller holds the locks of both devices' dispatchers.
    pub fn give(&self, shards: &ShardSet, to: u16) {
        let number = self.own.read().get(usize::from(to)).copied();
        for shard in shards.iter() {
            self.owners[shard].store(to, Relaxed);
            if let Some(number) = number {
                self.numbers[shard].store(number, Relaxed);
            }
            self.moved[shard].store(true, Relaxed);
            self.terms[shard].fetch_add(1, Relaxed);
        }
    }

    /// Transfers shards from a remote device to the local device `to`. `term` returns each shard's new term. The caller
    /// holds the lock of that device's dispatcher.
    pub fn take(&self, shards: &ShardSet, to: u16, term: impl Fn(usize) -> u32) {
        self.give(shards, to);
        shards.iter().for_each(|shard| self.terms[shard].store(term(shard), Relaxed));
    }

    /// Transfers shards from the local device `from` to the device `number`, which was on another node when the cluster
    /// agreed on the move. If that device has since started on this node, it already owns the shards. The caller holds
    /// the lock of the dispatcher of `from`.
    pub fn give_elsewhere(&self, shards: &ShardSet, from: u16, number: u16) {
        for shard in shards.iter().filter(|shard| self.of_shard(*shard) == from) {
            self.numbers[shard].store(number, Relaxed);
            self.owners[shard].store(ELSEWHERE, Relaxed);
            self.moved[shard].store(true, Relaxed);
            self.terms[shard].fetch_add(1, Relaxed);
        }
    }

    /// Distributes the shards of a device over its workers, round robin.
    pub fn deal(&self, device: u16, workers: usize) -> Owners {
        let mut next = 0;
        Owners::from_fn(|shard| {
            if self.of_shard(shard) != device {
                return AWAY;
            }
            next += 1;
            ((next - 1) % workers) as Owner
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_of_shards_is_one() {
        let odd: ShardSet = (0..SHARDS).filter(|shard| shard % 2 == 1).collect();
        let low: ShardSet = (0..100).collect();
        assert_eq!(odd.len(), SHARDS / 2);
        assert!(odd.and(&low).iter().eq((0..100).filter(|shard| shard % 2 == 1)));
        assert!(odd.and(&low).or(&low.without(&odd)) == low);
        assert!(low.without(&odd).iter().eq((0..100).filter(|shard| shard % 2 == 0)));
        assert_eq!(ShardSet::from_bytes(&odd.to_bytes()), odd);
        assert!(low.without(&low).is_empty());
    }

    #[test]
    fn what_a_device_that_begins_here_has_is_not_given_elsewhere() {
        let shards = Shards::of_devices(2);
        let given: ShardSet = [1, 3, 5].into_iter().collect();
        // The move was agreed while device 7 still ran on another node.
        shards.take(&[3].into_iter().collect(), 2, |_| 9);
        shards.give_elsewhere(&given, 1, 7);
        assert_eq!([1, 3, 5].map(|shard| shards.of_shard(shard)), [ELSEWHERE, 2, ELSEWHERE]);
    }

    #[test]
    fn shards_are_dealt_out_to_devices_and_then_to_workers() {
        let shards = Shards::of_devices(2);
        assert_eq!(shards.owned_by(1).len(), SHARDS / 2);
        shards.give(&[1, 5].into_iter().collect(), 0);
        let owners = shards.deal(0, 3);
        assert!((0..SHARDS).all(|shard| owners.has(shard) == (shard % 2 == 0 || shard == 1 || shard == 5)));
        let first: Vec<Owner> = (0..7).map(|shard| owners.of_shard(shard)).collect();
        assert_eq!(first, [0, 1, 2, AWAY, 0, 1, 2]);
    }
}
