//! A small set of a fixed size.

use std::fmt;

use super::describe;
use crate::plain::{Plain, larger};
use crate::schema;

/// A set of up to `N` items, in the order in which they were inserted. A lookup compares the items one after another.
///
/// It is plain data: a state, a message or a reply can have one. In JSON it is an array.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct Set<T, const N: usize> {
    #[doc(hidden)]
    pub len: u32,
    #[doc(hidden)]
    pub keys: [T; N],
}

impl<T: Plain, const N: usize> Set<T, N> {
    const KEYS_AT: usize = 4usize.next_multiple_of(T::ALIGN);

    /// Returns an empty set.
    pub fn new() -> Set<T, N> {
        Set { len: 0, keys: [T::zeros(); N] }
    }
}

impl<T: Plain + PartialEq, const N: usize> Set<T, N> {
    /// Adds an item unless the set contains it. Returns `false`, and changes nothing, if the item is new and the set is full.
    #[must_use = "a full set does not store the item"]
    pub fn insert(&mut self, item: T) -> bool {
        if self.contains(&item) {
            return true;
        }
        let has_room = !self.is_full();
        if has_room {
            self.keys[self.len()] = item;
            self.len += 1;
        }
        has_room
    }

    /// Removes an item, and returns whether the set contained it. The others keep their order.
    pub fn remove(&mut self, item: &T) -> bool {
        let Some(at) = self.iter().position(|other| other == item) else { return false };
        let len = self.len();
        self.keys.copy_within(at + 1..len, at);
        self.keys[len - 1] = T::zeros();
        self.len = len as u32 - 1;
        true
    }
}

impl<T: PartialEq, const N: usize> Set<T, N> {
    /// Returns whether the set contains an item.
    pub fn contains(&self, item: &T) -> bool {
        self.iter().any(|other| other == item)
    }
}

impl<T, const N: usize> Set<T, N> {
    /// Returns the number of items.
    pub fn len(&self) -> usize {
        N.min(self.len as usize)
    }

    /// Returns whether the set has no items.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether the set has `N` items.
    pub fn is_full(&self) -> bool {
        self.len() == N
    }

    /// Returns the items, the oldest first.
    pub fn iter(&self) -> std::slice::Iter<'_, T> {
        self.keys[..self.len()].iter()
    }
}

impl<T: Plain, const N: usize> Default for Set<T, N> {
    fn default() -> Set<T, N> {
        Set::new()
    }
}

/// Two sets are equal if they have the same items, in any order.
impl<T: PartialEq, const N: usize> PartialEq for Set<T, N> {
    fn eq(&self, other: &Set<T, N>) -> bool {
        self.len() == other.len() && self.iter().all(|item| other.contains(item))
    }
}

impl<T: fmt::Debug, const N: usize> fmt::Debug for Set<T, N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

// SAFETY: as a struct in C, of a count and an array.
unsafe impl<T: Plain, const N: usize> Plain for Set<T, N> {
    const SIZE: usize = (Self::KEYS_AT + N * T::SIZE).next_multiple_of(Self::ALIGN);
    const ALIGN: usize = larger(4, T::ALIGN);
    const IS_ZEROED: bool = T::IS_ZEROED;
    fn describe() -> schema::Type {
        let fields = [("len", 0, schema::Type::U32), ("keys", Self::KEYS_AT, <[T; N]>::describe())];
        describe(format!("Set<{}, {N}>", T::describe().name()), Self::SIZE, Self::ALIGN, fields)
    }
    #[inline(always)]
    unsafe fn write(&self, to: *mut u8) {
        // SAFETY: the caller's: SIZE bytes hold both.
        unsafe {
            self.len.write(to);
            self.keys.write(to.add(Self::KEYS_AT));
        }
    }
    #[inline(always)]
    unsafe fn read(from: *const u8) -> Option<Self> {
        // SAFETY: as above.
        unsafe { Some(Set { len: u32::read(from)?, keys: Plain::read(from.add(Self::KEYS_AT))? }) }
    }
    #[inline]
    unsafe fn read_into(from: *const u8, to: *mut Self) -> bool {
        // SAFETY: as above, and `to` has room for both.
        unsafe {
            Plain::read_into(from, &raw mut (*to).len) && Plain::read_into(from.add(Self::KEYS_AT), &raw mut (*to).keys)
        }
    }
}
