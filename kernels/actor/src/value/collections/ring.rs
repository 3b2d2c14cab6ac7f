//! A queue of a fixed size.

use std::fmt;

use super::describe;
use crate::id::ActorId;
use crate::plain::{Plain, larger};
use crate::schema;

/// A queue of up to `N` items, which evicts its oldest item when a new one does not fit.
///
/// It is plain data: a state, a message or a reply can have one. In JSON it is an array, the oldest item first.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct Ring<T, const N: usize> {
    /// The slot of the oldest item.
    #[doc(hidden)]
    pub head: u32,
    #[doc(hidden)]
    pub len: u32,
    #[doc(hidden)]
    pub items: [T; N],
}

impl<T: Plain, const N: usize> Ring<T, N> {
    const ITEMS_AT: usize = 8usize.next_multiple_of(T::ALIGN);

    /// Returns an empty ring.
    pub fn new() -> Ring<T, N> {
        Ring { head: 0, len: 0, items: [T::zeros(); N] }
    }

    /// Appends an item. If the ring is full, removes the oldest and returns it.
    pub fn push(&mut self, item: T) -> Option<T> {
        let oldest = if self.is_full() { self.pop() } else { None };
        self.items[self.slot(self.len())] = item;
        self.len = self.len() as u32 + 1;
        oldest
    }

    /// Removes the oldest item and returns it.
    pub fn pop(&mut self) -> Option<T> {
        let len = self.len().checked_sub(1)?;
        let oldest = std::mem::replace(&mut self.items[self.slot(0)], T::zeros());
        (self.head, self.len) = (self.slot(1) as u32, len as u32);
        Some(oldest)
    }

    /// Removes all items.
    pub fn clear(&mut self) {
        while self.pop().is_some() {}
        self.head = 0;
    }
}

impl<T, const N: usize> Ring<T, N> {
    /// Returns the number of items.
    pub fn len(&self) -> usize {
        N.min(self.len as usize)
    }

    /// Returns whether the ring has no items.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether the ring has `N` items.
    pub fn is_full(&self) -> bool {
        self.len() == N
    }

    /// Returns the item at this position: 0 is the oldest.
    pub fn get(&self, position: usize) -> Option<&T> {
        (position < self.len()).then(|| &self.items[self.slot(position)])
    }

    /// Returns the oldest item.
    pub fn first(&self) -> Option<&T> {
        self.get(0)
    }

    /// Returns the newest item.
    pub fn last(&self) -> Option<&T> {
        self.get(self.len().checked_sub(1)?)
    }

    /// Returns the items, the oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &T> + ExactSizeIterator {
        (0..self.len()).map(|position| &self.items[self.slot(position)])
    }

    fn slot(&self, position: usize) -> usize {
        (self.head as usize + position) % N
    }
}

impl<T: Plain, const N: usize> Default for Ring<T, N> {
    fn default() -> Ring<T, N> {
        Ring::new()
    }
}

impl<T: Plain, const N: usize> FromIterator<T> for Ring<T, N> {
    /// Keeps the last `N` items, as [`Ring::push`] does.
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Ring<T, N> {
        let mut ring = Ring::new();
        items.into_iter().for_each(|item| _ = ring.push(item));
        ring
    }
}

impl<T: PartialEq, const N: usize> PartialEq for Ring<T, N> {
    fn eq(&self, other: &Ring<T, N>) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<T: fmt::Debug, const N: usize> fmt::Debug for Ring<T, N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

// SAFETY: as a struct in C, of two counts and an array.
unsafe impl<T: Plain, const N: usize> Plain for Ring<T, N> {
    const SIZE: usize = (Self::ITEMS_AT + N * T::SIZE).next_multiple_of(Self::ALIGN);
    const ALIGN: usize = larger(4, T::ALIGN);
    const IS_ZEROED: bool = T::IS_ZEROED;
    const HAS_ASKERS: bool = T::HAS_ASKERS;
    fn describe() -> schema::Type {
        let (head, len) = (("head", 0, schema::Type::U32), ("len", 4, schema::Type::U32));
        let items = ("items", Self::ITEMS_AT, <[T; N]>::describe());
        describe(format!("Ring<{}, {N}>", T::describe().name()), Self::SIZE, Self::ALIGN, [head, len, items])
    }
    fn each_asker(&self, see: &mut dyn FnMut(&ActorId)) {
        self.items.each_asker(see);
    }
    #[inline(always)]
    unsafe fn write(&self, to: *mut u8) {
        // SAFETY: the caller's: SIZE bytes hold all three.
        unsafe {
            self.head.write(to);
            self.len.write(to.add(4));
            self.items.write(to.add(Self::ITEMS_AT));
        }
    }
    #[inline(always)]
    unsafe fn read(from: *const u8) -> Option<Self> {
        // SAFETY: as above.
        unsafe {
            Some(Ring {
                head: u32::read(from)?,
                len: u32::read(from.add(4))?,
                items: Plain::read(from.add(Self::ITEMS_AT))?,
            })
        }
    }
    #[inline]
    unsafe fn read_into(from: *const u8, to: *mut Self) -> bool {
        // SAFETY: as above, and `to` has room for all three.
        unsafe {
            Plain::read_into(from, &raw mut (*to).head)
                && Plain::read_into(from.add(4), &raw mut (*to).len)
                && Plain::read_into(from.add(Self::ITEMS_AT), &raw mut (*to).items)
        }
    }
}
