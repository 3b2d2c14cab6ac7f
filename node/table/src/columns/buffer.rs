//! A growable byte buffer with the alignment that Arrow requires.

use std::fmt;

use super::Primitive;

/// Bytes that are aligned to 8 and padded to a multiple of 8.
#[derive(Clone, Default)]
pub(super) struct Buffer {
    words: Vec<u64>,
    len: usize,
}

impl Buffer {
    pub fn with_capacity(bytes: usize) -> Buffer {
        Buffer { words: Vec::with_capacity(bytes.div_ceil(8)), len: 0 }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    /// Grows the buffer to `len` bytes, and returns all of them. `fill` is the value of new bytes, and is the same in every call.
    #[inline]
    pub fn grow_to(&mut self, len: usize, fill: u8) -> &mut [u8] {
        self.words.resize(len.div_ceil(8), u64::from_ne_bytes([fill; 8]));
        self.len = len;
        // SAFETY: the words have at least `len` initialised bytes, any bytes are valid words, and the slice borrows `self`.
        unsafe { std::slice::from_raw_parts_mut(self.words.as_mut_ptr().cast(), len) }
    }

    /// Appends zeros, and returns them.
    #[inline]
    pub fn extend_zeroed(&mut self, bytes: usize) -> &mut [u8] {
        let start = self.len;
        &mut self.grow_to(start + bytes, 0)[start..]
    }

    pub fn as_slice<T: Primitive>(&self) -> &[T] {
        // SAFETY: the words have at least `len` initialised bytes. `Primitive` is sealed: any bytes are a valid `T`, and its
        // alignment is at most that of a word.
        unsafe { std::slice::from_raw_parts(self.words.as_ptr().cast(), self.len / size_of::<T>()) }
    }

    /// Returns a bit. The first of each byte is the least significant.
    pub fn bit(&self, i: usize) -> bool {
        self.as_slice::<u8>()[i / 8] >> (i % 8) & 1 == 1
    }
}

impl fmt::Debug for Buffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.len)
    }
}
