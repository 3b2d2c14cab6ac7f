//! A set of asks, by the keys of their askers.

use rustc_hash::FxHashMap;

/// A sparse bitmap. A batch has consecutive keys, so its whole window stays in the processor's first cache.
#[derive(Default)]
pub struct AskSet {
    words: FxHashMap<u64, u64>,
    len: usize,
}

fn bit(key: u64) -> u64 {
    1 << (key % 64)
}

impl AskSet {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn contains(&self, key: &u64) -> bool {
        self.words.get(&(key / 64)).is_some_and(|word| word & bit(*key) != 0)
    }

    #[inline(always)]
    pub fn insert(&mut self, key: u64) {
        let word = self.words.entry(key / 64).or_default();
        self.len += usize::from(*word & bit(key) == 0);
        *word |= bit(key);
    }

    /// Returns whether the key was in the set.
    #[inline(always)]
    pub fn remove(&mut self, key: &u64) -> bool {
        let Some(word) = self.words.get_mut(&(key / 64)).filter(|word| **word & bit(*key) != 0) else { return false };
        *word &= !bit(*key);
        if *word == 0 {
            self.words.remove(&(key / 64));
        }
        self.len -= 1;
        true
    }

    /// Iterates in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = u64> {
        self.words
            .iter()
            .flat_map(|(index, word)| (index * 64..=index * 64 + 63).filter(move |key| word & bit(*key) != 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_count_once_and_leave_no_memory_behind() {
        let (mut set, keys) = (AskSet::default(), [0, 63, 64, 1 << 32, u64::MAX]);
        keys.iter().chain(&keys).for_each(|key| set.insert(*key));
        let mut found: Vec<u64> = set.iter().collect();
        found.sort_unstable();
        assert_eq!((set.len(), &found[..]), (5, &keys[..]));
        assert!(!set.contains(&1) && !set.remove(&1));
        assert!(keys.iter().all(|key| set.contains(key) && set.remove(key) && !set.remove(key)));
        assert!(set.is_empty() && set.words.is_empty());
    }
}
