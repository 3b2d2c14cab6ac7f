//! An ordered map for the sequence numbers of messages, which mostly come and go in order.

use std::collections::VecDeque;

/// How many consecutive numbers share a page. This bounds the entries that move for a number that is out of order.
const PAGE: u64 = 64;

type Sorted<V> = VecDeque<(u64, V)>;

/// Stores neighbouring numbers next to each other, and finds consecutive ones without a search.
pub struct SequenceMap<V> {
    /// No page is empty.
    pages: Sorted<Sorted<V>>,
    /// The memory of the last page that was emptied.
    spare: Sorted<V>,
    len: usize,
}

/// Returns the index of `key`, or the index at which it belongs.
#[inline(always)]
fn find<V>(sorted: &Sorted<V>, key: u64) -> Result<usize, usize> {
    let Some((first, _)) = sorted.front() else { return Err(0) };
    if key == *first {
        return Ok(0);
    }
    let guess = key.wrapping_sub(*first) as usize;
    match sorted.get(guess) {
        Some((found, _)) if *found == key => Ok(guess),
        _ if key > sorted[sorted.len() - 1].0 => Err(sorted.len()),
        _ => search(sorted, key),
    }
}

#[inline(never)]
fn search<V>(sorted: &Sorted<V>, key: u64) -> Result<usize, usize> {
    sorted.binary_search_by_key(&key, |(key, _)| *key)
}

impl<V> Default for SequenceMap<V> {
    fn default() -> Self {
        SequenceMap { pages: Sorted::new(), spare: Sorted::new(), len: 0 }
    }
}

impl<V> SequenceMap<V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    #[inline(always)]
    fn locate(&self, number: u64) -> Option<(usize, usize)> {
        let page = find(&self.pages, number / PAGE).ok()?;
        Some((page, find(&self.pages[page].1, number).ok()?))
    }

    #[inline]
    pub fn get(&self, number: u64) -> Option<&V> {
        self.locate(number).map(|(page, at)| &self.pages[page].1[at].1)
    }

    #[inline]
    pub fn get_mut(&mut self, number: u64) -> Option<&mut V> {
        self.locate(number).map(|(page, at)| &mut self.pages[page].1[at].1)
    }

    /// Returns the value that the number had before.
    #[inline]
    pub fn insert(&mut self, number: u64, value: V) -> Option<V> {
        let index = find(&self.pages, number / PAGE).unwrap_or_else(|index| self.add_page(index, number / PAGE));
        let page = &mut self.pages[index].1;
        match find(page, number) {
            Ok(at) => return Some(std::mem::replace(&mut page[at].1, value)),
            Err(at) if at == page.len() => page.push_back((number, value)),
            Err(at) => page.insert(at, (number, value)),
        }
        self.len += 1;
        None
    }

    #[cold]
    fn add_page(&mut self, index: usize, key: u64) -> usize {
        let page = match index.checked_sub(1).map(|before| self.pages[before].1.len()) {
            Some(expected) if expected > self.spare.capacity() => Sorted::with_capacity(expected),
            _ => std::mem::take(&mut self.spare),
        };
        self.pages.insert(index, (key, page));
        index
    }

    #[inline]
    pub fn remove(&mut self, number: u64) -> Option<V> {
        let (page, at) = self.locate(number)?;
        self.remove_at(page, at).map(|(_, value)| value)
    }

    /// Removes the lowest number, unless it is above `last`.
    #[inline]
    pub fn pop_up_to(&mut self, last: u64) -> Option<(u64, V)> {
        if self.pages.front()?.1[0].0 <= last { self.remove_at(0, 0) } else { None }
    }

    #[inline(always)]
    fn remove_at(&mut self, index: usize, at: usize) -> Option<(u64, V)> {
        let page = &mut self.pages[index].1;
        let entry = if at == 0 { page.pop_front() } else { page.remove(at) };
        self.len -= 1;
        if page.is_empty() {
            self.spare = self.pages.remove(index)?.1;
        } else if page.capacity() >= 16 * page.len() {
            // A few long-lived entries must not each keep a whole page.
            page.shrink_to_fit();
        }
        entry
    }

    /// Iterates in the order of the numbers.
    pub fn iter(&self) -> impl Iterator<Item = &(u64, V)> {
        self.pages.iter().flat_map(|(_, page)| page)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use ringhold_actor::id::Key;

    use super::*;

    #[test]
    fn behaves_like_a_btree_for_dense_sparse_and_wrapping_numbers() {
        for (first, spread) in [(0, 3), (0, 200), (0, 20_000), (u64::MAX - 500, 50)] {
            let (mut map, mut model) = (SequenceMap::default(), BTreeMap::new());
            for step in 0..10_000 {
                let random = Key(step).mix();
                let number = first.wrapping_add(step / 8 + (random >> 32) % spread);
                match (random >> 16) % 8 {
                    0..5 => assert_eq!(map.insert(number, step), model.insert(number, step)),
                    5 => assert_eq!(map.remove(number), model.remove(&number)),
                    6 => assert_eq!(map.get(number), model.get(&number)),
                    _ => {
                        let lowest = model.first_entry().filter(|lowest| *lowest.key() <= number);
                        assert_eq!(map.pop_up_to(number), lowest.map(|lowest| lowest.remove_entry()));
                    }
                }
                assert_eq!(map.len(), model.len());
            }
            assert!(map.iter().copied().eq(model));
        }
    }

    #[test]
    fn scattered_survivors_do_not_keep_whole_pages() {
        let mut map = SequenceMap::default();
        (0..100 * PAGE).for_each(|number| assert!(map.insert(number, number).is_none()));
        (0..100 * PAGE).filter(|number| number % PAGE != 7).for_each(|number| assert!(map.remove(number).is_some()));
        assert!(map.pages.iter().map(|(_, page)| page.capacity()).sum::<usize>() <= 4 * map.len());
    }
}
