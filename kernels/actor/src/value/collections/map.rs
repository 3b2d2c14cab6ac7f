//! A small map of a fixed size.

use std::fmt;

use super::describe;
use crate::id::ActorId;
use crate::plain::{Plain, larger};
use crate::schema;

/// A map of up to `N` entries, in the order in which their keys were inserted. A lookup compares the keys one after another.
///
/// It is plain data: a state, a message or a reply can have one. In JSON it is an object.
#[derive(Clone, Copy)]
#[repr(C)]
pub struct Map<K, V, const N: usize> {
    #[doc(hidden)]
    pub len: u32,
    #[doc(hidden)]
    pub keys: [K; N],
    #[doc(hidden)]
    pub values: [V; N],
}

impl<K: Plain, V: Plain, const N: usize> Map<K, V, N> {
    const KEYS_AT: usize = 4usize.next_multiple_of(K::ALIGN);
    const VALUES_AT: usize = (Self::KEYS_AT + N * K::SIZE).next_multiple_of(V::ALIGN);

    /// Returns an empty map.
    pub fn new() -> Map<K, V, N> {
        Map { len: 0, keys: [K::zeros(); N], values: [V::zeros(); N] }
    }
}

impl<K: Plain + PartialEq, V: Plain, const N: usize> Map<K, V, N> {
    /// Sets the value of a key. Returns `false`, and changes nothing, if the key is new and the map is full.
    #[must_use = "a full map does not store the entry"]
    pub fn insert(&mut self, key: K, value: V) -> bool {
        let at = self.position(&key).unwrap_or(self.len());
        if at < N {
            (self.keys[at], self.values[at]) = (key, value);
            self.len = self.len.max(at as u32 + 1);
        }
        at < N
    }

    /// Removes a key and returns its value. The others keep their order.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (at, len) = (self.position(key)?, self.len());
        let value = self.values[at];
        self.keys.copy_within(at + 1..len, at);
        self.values.copy_within(at + 1..len, at);
        (self.keys[len - 1], self.values[len - 1], self.len) = (K::zeros(), V::zeros(), len as u32 - 1);
        Some(value)
    }
}

impl<K: PartialEq, V, const N: usize> Map<K, V, N> {
    /// Returns the value of a key.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.position(key).map(|at| &self.values[at])
    }

    /// Returns the value of a key for modification.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.position(key).map(|at| &mut self.values[at])
    }

    /// Returns whether the map contains a key.
    pub fn contains_key(&self, key: &K) -> bool {
        self.position(key).is_some()
    }

    fn position(&self, key: &K) -> Option<usize> {
        self.keys().position(|other| other == key)
    }
}

impl<K, V, const N: usize> Map<K, V, N> {
    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        N.min(self.len as usize)
    }

    /// Returns whether the map has no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether the map has `N` entries.
    pub fn is_full(&self) -> bool {
        self.len() == N
    }

    /// Returns the keys, the oldest first.
    pub fn keys(&self) -> std::slice::Iter<'_, K> {
        self.keys[..self.len()].iter()
    }

    /// Returns the values, in the order of their keys.
    pub fn values(&self) -> std::slice::Iter<'_, V> {
        self.values[..self.len()].iter()
    }

    /// Returns the entries, the oldest key first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> + ExactSizeIterator {
        self.keys().zip(self.values())
    }
}

impl<K: Plain, V: Plain, const N: usize> Default for Map<K, V, N> {
    fn default() -> Map<K, V, N> {
        Map::new()
    }
}

/// Two maps are equal if they have the same entries, in any order.
impl<K: PartialEq, V: PartialEq, const N: usize> PartialEq for Map<K, V, N> {
    fn eq(&self, other: &Map<K, V, N>) -> bool {
        self.len() == other.len() && self.iter().all(|(key, value)| other.get(key) == Some(value))
    }
}

impl<K: fmt::Debug, V: fmt::Debug, const N: usize> fmt::Debug for Map<K, V, N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

// SAFETY: as a struct in C, of a count and two arrays.
unsafe impl<K: Plain, V: Plain, const N: usize> Plain for Map<K, V, N> {
    const SIZE: usize = (Self::VALUES_AT + N * V::SIZE).next_multiple_of(Self::ALIGN);
    const ALIGN: usize = larger(4, larger(K::ALIGN, V::ALIGN));
    const IS_ZEROED: bool = K::IS_ZEROED && V::IS_ZEROED;
    const HAS_ASKERS: bool = K::HAS_ASKERS || V::HAS_ASKERS;
    fn describe() -> schema::Type {
        let name = format!("Map<{}, {}, {N}>", K::describe().name(), V::describe().name());
        let (keys, values) =
            (("keys", Self::KEYS_AT, <[K; N]>::describe()), ("values", Self::VALUES_AT, <[V; N]>::describe()));
        describe(name, Self::SIZE, Self::ALIGN, [("len", 0, schema::Type::U32), keys, values])
    }
    fn each_asker(&self, see: &mut dyn FnMut(&ActorId)) {
        self.keys.each_asker(see);
        self.values.each_asker(see);
    }
    #[inline(always)]
    unsafe fn write(&self, to: *mut u8) {
        // SAFETY: the caller's: SIZE bytes hold all three.
        unsafe {
            self.len.write(to);
            self.keys.write(to.add(Self::KEYS_AT));
            self.values.write(to.add(Self::VALUES_AT));
        }
    }
    #[inline(always)]
    unsafe fn read(from: *const u8) -> Option<Self> {
        // SAFETY: as above.
        unsafe {
            let (keys, values) = (Plain::read(from.add(Self::KEYS_AT))?, Plain::read(from.add(Self::VALUES_AT))?);
            Some(Map { len: u32::read(from)?, keys, values })
        }
    }
    #[inline]
    unsafe fn read_into(from: *const u8, to: *mut Self) -> bool {
        // SAFETY: as above, and `to` has room for all three.
        unsafe {
            Plain::read_into(from, &raw mut (*to).len)
                && Plain::read_into(from.add(Self::KEYS_AT), &raw mut (*to).keys)
                && Plain::read_into(from.add(Self::VALUES_AT), &raw mut (*to).values)
        }
    }
}
