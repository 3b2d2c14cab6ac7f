//! The undo journal: the old values that a handler overwrites, which are restored after a fault.
//!
//! The compiler decides which writes are saved (`kernels/compiler/src/undo/`). `kernels/cuda/journal.cuh` is the counterpart for
//! ring kernels.
//!
//! Entries are appended until they are as large as the state. After that, each byte of the state is saved at most once, in a shadow
//! copy. So a journal never takes much more than three times the largest state, however long a handler loops.

use std::mem::MaybeUninit;
use std::ops::Range;

use crate::actor::Context;
use crate::cause::Abort;
use crate::plain::Plain;

/// Padding is saved with the rest.
type Byte = MaybeUninit<u8>;

/// The size of an entry's trailer: the offset of its bytes in the state and their count, each a `u32`.
const TRAILER_BYTES: usize = 8;
/// The entries may exceed the size of the state by this many bytes.
const ENTRIES_BYTES_MIN: usize = 16 << 10;
/// Loops save the same arrays repeatedly. So the first `LARGE_MAX` places of at least this size are remembered, and saved only
/// once.
const LARGE_BYTES_MIN: usize = 1025;
const LARGE_MAX: usize = 8;

/// An undo journal. Each worker has one, which all its handlers use.
#[derive(Default)]
pub struct Journal {
    /// The address of the state.
    address: usize,
    state_bytes: usize,
    /// The entries are the first `used` bytes.
    entries: Vec<Byte>,
    used: usize,
    large: [Range<usize>; LARGE_MAX],
    large_count: usize,
    /// Whether the entries have overflowed. `is_shadowed` then marks the saved bytes of the state, and `shadow` holds their old
    /// values.
    has_shadow: bool,
    is_shadowed: Vec<bool>,
    shadow: Vec<Byte>,
}

impl Journal {
    /// Saves a place that is about to be written, unless it lies outside the state.
    #[inline(always)]
    pub fn save<T: Copy>(&mut self, place: &T) {
        let at = std::ptr::from_ref(place);
        let offset = (at as usize).wrapping_sub(self.address);
        if offset >= self.state_bytes
            || (const { size_of::<T>() < LARGE_BYTES_MIN } && self.append_small(offset, place))
        {
            return;
        }
        // SAFETY: these are the bytes of `place`, and they need not be initialized.
        self.save_bytes(offset, unsafe { std::slice::from_raw_parts(at.cast::<Byte>(), size_of::<T>()) });
    }

    /// Like [`Journal::save`], for a place of any size.
    pub(crate) fn save_slice(&mut self, place: &[Byte]) {
        let offset = place.as_ptr().addr().wrapping_sub(self.address);
        if offset < self.state_bytes {
            self.save_bytes(offset, place);
        }
    }

    /// Appends an entry in a few stores, if there is room for it.
    #[inline]
    fn append_small<T: Copy>(&mut self, offset: usize, place: &T) -> bool {
        /// Without padding, as `save_bytes` writes it.
        #[repr(C, packed)]
        struct Entry<T>(MaybeUninit<T>, [u32; 2]);

        let end = self.used.wrapping_add(size_of::<Entry<T>>());
        if end > self.entries.len() {
            return false;
        }
        // SAFETY: there is room for the entry, which needs no alignment; the value is copied with its padding.
        unsafe {
            let value = *std::ptr::from_ref(place).cast::<MaybeUninit<T>>();
            *self.entries.as_mut_ptr().wrapping_add(self.used).cast() =
                Entry(value, [offset as u32, size_of::<T>() as u32]);
        }
        self.used = end;
        true
    }

    /// Returns whether all of a large place is already saved. If not, records it as saved.
    fn has_large(&mut self, place: Range<usize>) -> bool {
        let has =
            self.large[..self.large_count].iter().any(|saved| saved.start <= place.start && place.end <= saved.end);
        if !has && self.large_count < LARGE_MAX {
            self.large[self.large_count] = place;
            self.large_count += 1;
        }
        has
    }

    #[inline(never)]
    fn save_bytes(&mut self, offset: usize, bytes: &[Byte]) {
        if bytes.len() >= LARGE_BYTES_MIN && self.has_large(offset..offset + bytes.len()) {
            return;
        }
        let (end, most) = (self.used + bytes.len() + TRAILER_BYTES, self.state_bytes + ENTRIES_BYTES_MIN);
        if !self.has_shadow && end <= most {
            if end > self.entries.len() {
                self.entries.resize(end.next_power_of_two().min(most), Byte::uninit());
            }
            let (saved, trailer) = self.entries[self.used..end].split_at_mut(bytes.len());
            saved.copy_from_slice(bytes);
            // SAFETY: the trailer has eight bytes.
            unsafe { trailer.as_mut_ptr().cast::<[u32; 2]>().write_unaligned([offset as u32, bytes.len() as u32]) };
            self.used = end;
            return;
        }
        if !self.has_shadow {
            self.begin_shadow();
        }
        let place = offset..offset + bytes.len();
        for ((is_shadowed, old), byte) in
            self.is_shadowed[place.clone()].iter_mut().zip(&mut self.shadow[place]).zip(bytes)
        {
            *old = if *is_shadowed { *old } else { *byte };
            *is_shadowed = true;
        }
    }

    /// Moves the entries into the shadow, and leaves no room for more.
    fn begin_shadow(&mut self) {
        self.has_shadow = true;
        self.is_shadowed.clear();
        self.is_shadowed.resize(self.state_bytes, false);
        self.shadow.resize(self.shadow.len().max(self.state_bytes), Byte::uninit());
        for (offset, bytes) in newest_first(&self.entries[..self.used]) {
            self.shadow[offset..][..bytes.len()].copy_from_slice(bytes);
            self.is_shadowed[offset..][..bytes.len()].fill(true);
        }
        self.used = self.entries.len();
    }

    #[inline(always)]
    pub(crate) fn begin(&mut self, address: usize, state_bytes: usize) {
        (self.address, self.state_bytes, self.used) = (address, state_bytes, 0);
        (self.large_count, self.has_shadow) = (0, false);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.used == 0 && !self.has_shadow
    }

    /// Like [`Journal::undo`], for the state at the exposed address that the journal began with.
    ///
    /// # Safety
    /// That state still exists, and nothing refers to it.
    pub(crate) unsafe fn undo_in_place(&self) {
        let state = std::ptr::with_exposed_provenance_mut(self.address);
        // SAFETY: the caller's.
        self.undo(unsafe { std::slice::from_raw_parts_mut(state, self.state_bytes) });
    }

    /// Restores every saved byte to its oldest saved value.
    #[cold]
    pub(crate) fn undo(&self, state: &mut [Byte]) {
        if !self.has_shadow {
            for (offset, bytes) in newest_first(&self.entries[..self.used]) {
                state[offset..][..bytes.len()].copy_from_slice(bytes);
            }
            return;
        }
        for ((is_shadowed, old), byte) in self.is_shadowed.iter().zip(&self.shadow).zip(state) {
            *byte = if *is_shadowed { *old } else { *byte };
        }
    }
}

/// Returns the offsets and the bytes of entries.
fn newest_first(mut entries: &[Byte]) -> impl Iterator<Item = (usize, &[Byte])> {
    std::iter::from_fn(move || {
        let (rest, trailer) = entries.split_last_chunk::<TRAILER_BYTES>()?;
        // SAFETY: each entry ends with two numbers.
        let [offset, count] = unsafe { trailer.as_ptr().cast::<[u32; 2]>().read_unaligned() };
        let bytes;
        (entries, bytes) = rest.split_at(rest.len() - count as usize);
        Some((offset as usize, bytes))
    })
}

impl Context<'_> {
    /// Runs a handler with a journal. After a fault, restores the values that the handler saved.
    ///
    /// # Safety
    /// Once the saved values are restored, together with those that the caller restores, the state must be a valid value of its
    /// type.
    #[doc(hidden)]
    #[inline(always)]
    pub unsafe fn journaled<S: Plain>(
        &mut self,
        state: &mut S,
        handler: impl FnOnce(&mut S, &mut Self, &mut Journal) -> Result<(), Abort>,
    ) -> Result<(), Abort> {
        let mut journal = self.outbox.journal.take().unwrap_or_default();
        journal.begin(std::ptr::from_mut(state).addr(), size_of::<S>());
        let handled = handler(state, self, &mut journal);
        if handled.is_err() {
            // SAFETY: these are the bytes of `state`, and the caller guarantees that the restored value is valid.
            journal.undo(unsafe { std::slice::from_raw_parts_mut(std::ptr::from_mut(state).cast(), size_of::<S>()) });
        }
        self.outbox.journal = Some(journal);
        handled
    }
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn any_number_of_overlapping_writes_is_undone_in_bounded_memory() {
        let (mut journal, mut random) = (Journal::default(), ChaCha8Rng::seed_from_u64(1));
        let mut state: [[u16; 600]; 20] = std::array::from_fn(|_| std::array::from_fn(|_| random.next_u32() as u16));
        for writes in [0, 1, 30, 100_000, 5, 3_000, 100] {
            let before = state;
            journal.begin(state.as_ptr().addr(), size_of_val(&state));
            for _ in 0..writes {
                let [row, column, value] = [20, 600, 1 << 16].map(|below| random.next_u32() as usize % below);
                journal.save(&value);
                if value % 50 == 0 {
                    journal.save(&state[row]);
                    state[row].fill(value as u16);
                } else {
                    journal.save(&state[row][column]);
                    state[row][column] = value as u16;
                }
            }
            assert_eq!(journal.has_shadow, writes > 100, "after {writes} writes");
            // SAFETY: any bytes are numbers.
            journal.undo(unsafe { std::slice::from_raw_parts_mut(state.as_mut_ptr().cast(), size_of_val(&state)) });
            assert!(state == before, "after {writes} writes");
            assert!(journal.entries.len() <= size_of_val(&state) + ENTRIES_BYTES_MIN);
        }
    }
}
