//! The packed form of a state, which leaves out the capacity that its texts and collections do not use. Messages and replies
//! have a similar one: see [`payload`].
//!
//! A packed state is the text of its key, if that is stored, and then its fields in order. There is no padding, and nothing depends
//! on a capacity. A *count* is an unsigned LEB128 number.
//!
//! | value | packed |
//! |---|---|
//! | a number, a `bool` | its bytes; a NaN has the canonical pattern |
//! | an `ActorId` | its key and its type id, 12 bytes |
//! | a `Text`, a key | the count of its bytes without the zeros at their end, and those bytes |
//! | a `String` | the count of its bytes, and the bytes |
//! | a struct, a tuple, an array | each field or item |
//! | an enum, an `Option` | the tag as a count, and the fields of that variant |
//! | a `List`, a `Set` | the count of its items, and the items |
//! | a `Map`, a `Dict` | the count of its entries, all keys, and then all values |
//! | a `Ring` | the slot of its oldest item as a count, the count of its items, and the items from the oldest on |
//!
//! Unpacking restores the exact bytes of any state that a handler can make, because random numbers depend on the bytes of messages.

pub mod payload;
pub(crate) mod plan;
pub(crate) mod read;
pub(crate) mod write;

use std::mem::MaybeUninit;

use super::Type;
use super::growing::{Out, TooLarge};
use crate::registry::STATE_BYTES_MAX;
use plan::Step;
use write::{Writer, memory};

/// Smaller states are not worth the time that packing takes.
pub(crate) const PLAIN_STATE_BYTES_MAX: usize = 512;

/// A state as a record stores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Stored<'a> {
    /// The bytes of its layout. A state that [grows](Type::grows) is never stored in this form.
    Plain(&'a [u8]),
    /// The [packed](self) form.
    Packed(&'a [u8]),
}

impl<'a> Stored<'a> {
    /// Returns the stored bytes, whichever form they have.
    #[inline]
    pub fn bytes(self) -> &'a [u8] {
        let (Stored::Plain(bytes) | Stored::Packed(bytes)) = self;
        bytes
    }
}

/// The bytes are not a value of the layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the bytes are not a valid value of their type")]
pub struct Invalid;

/// Packs and unpacks the states of one layout.
#[derive(Clone, Debug)]
pub struct Packing {
    pub(crate) steps: Vec<Step>,
    pub(crate) plain_bytes: usize,
    grows: bool,
    /// The state of a new actor, packed. `None` if states of this layout are stored plain.
    initial: Option<Box<[u8]>>,
}

impl Packing {
    /// Compiles the layout of a state.
    pub fn of(state: &Type) -> Packing {
        let grows = state.grows();
        let mut packing = Packing { steps: plan::of_state(state), plain_bytes: state.size(), grows, initial: None };
        if grows || state.size() > PLAIN_STATE_BYTES_MAX && 2 * plan::empty_bytes(&packing.steps) < state.size() {
            let mut initial = Vec::new();
            packing.pack(&state.initial(), &mut initial);
            packing.initial = Some(initial.into());
        }
        packing
    }

    /// Returns whether states of this layout are stored packed: they grow, or they exceed 512 bytes and an empty one packs to
    /// less than half. Readers accept both forms for any layout that does not grow.
    #[inline]
    pub fn is_used(&self) -> bool {
        self.initial.is_some()
    }

    /// Returns whether the layout [grows](Type::grows).
    #[inline]
    pub fn grows(&self) -> bool {
        self.grows
    }

    /// Returns the packed state of a new actor, if states are [stored packed](Packing::is_used).
    #[inline]
    pub fn initial(&self) -> Option<&[u8]> {
        self.initial.as_deref()
    }

    /// Appends the packed form of a state.
    ///
    /// # Panics
    /// If the state is shorter than its layout, or a buffer lies outside its tail.
    pub fn pack(&self, plain: &[u8], out: &mut Vec<u8>) {
        // SAFETY: all bytes are initialised.
        let packed = unsafe { Writer::<false> { out, tail_left: usize::MAX }.steps(&self.steps, memory(plain)) };
        packed.expect("the caller has checked the state");
    }

    /// Like [`Packing::pack`], for a state in the C layout that a handler has written.
    ///
    /// # Errors
    /// If the state has grown too large. `out` is then incomplete.
    ///
    /// # Safety
    /// All bytes must be initialised, except for padding and the fields of inactive variants. Handles must refer to a heap.
    #[inline]
    pub unsafe fn pack_memory(&self, state: &[MaybeUninit<u8>], out: &mut Vec<u8>) -> Result<(), TooLarge> {
        let tail_left = STATE_BYTES_MAX.saturating_sub(self.plain_bytes);
        // SAFETY: the caller's.
        unsafe { Writer::<true> { out, tail_left }.steps(&self.steps, state) }.map_err(|_| TooLarge)
    }

    /// Writes the values of a packed state into `zeros`, and leaves all other bytes as they are. It allocates nothing, and its time
    /// is bounded by the layout.
    ///
    /// # Errors
    /// If a count exceeds its capacity, a tag or a `bool` is invalid, the bytes end too early or too late, or the state needs a tail.
    ///
    /// # Panics
    /// If `zeros` is shorter than the layout.
    #[inline]
    pub fn unpack(&self, packed: &[u8], zeros: &mut [u8]) -> Result<(), Invalid> {
        read_all(&self.steps, packed, zeros, 0)
    }

    /// Like [`Packing::unpack`], for a state that may need a tail.
    ///
    /// # Errors
    /// Also if the tail would be too large.
    #[inline]
    pub fn unpack_growing(&self, packed: &[u8], mut out: Out<'_>) -> Result<(), Invalid> {
        read_all(&self.steps, packed, &mut out, 0)
    }

    /// Returns a stored state in its plain form, which may be in `buffer`.
    ///
    /// # Errors
    /// If a packed state is invalid, or a plain one has another size.
    #[inline]
    pub fn plain<'a>(&self, state: Stored<'a>, buffer: &'a mut Vec<u8>) -> Result<&'a [u8], Invalid> {
        match state {
            Stored::Plain(plain) if plain.len() == self.plain_bytes && !self.grows => Ok(plain),
            Stored::Plain(_) => Err(Invalid),
            Stored::Packed(packed) => {
                buffer.clear();
                buffer.resize(self.plain_bytes, 0);
                if self.grows { self.unpack_growing(packed, Out::new(buffer)) } else { self.unpack(packed, buffer) }?;
                Ok(buffer)
            }
        }
    }

    /// Returns a state in the form that its layout uses, which may be in `buffer`. A plain state that is invalid stays as it is.
    #[inline]
    pub fn stored<'a>(&self, state: Stored<'a>, buffer: &'a mut Vec<u8>) -> Stored<'a> {
        let Stored::Plain(plain) = state else { return state };
        let tail_bytes = plain.len().checked_sub(self.plain_bytes);
        let Some(tail_left) = tail_bytes.filter(|bytes| self.is_used() && (self.grows || *bytes == 0)) else {
            return state;
        };
        buffer.clear();
        // SAFETY: all bytes are initialised.
        let packed = unsafe { Writer::<false> { out: buffer, tail_left }.steps(&self.steps, memory(plain)) };
        if packed.is_ok() { Stored::Packed(buffer) } else { state }
    }

    /// Returns a plain state as imports and exports have it: as it is or, if it grows, as a `u32` with its packed size and its packed
    /// form.
    ///
    /// # Errors
    /// If it has another size than its layout, or grows and is invalid.
    pub fn exported<'a>(&self, plain: &'a [u8], buffer: &'a mut Vec<u8>) -> Result<&'a [u8], Invalid> {
        if !self.grows {
            return self.plain(Stored::Plain(plain), buffer);
        }
        let Stored::Packed(packed) = self.stored(Stored::Plain(plain), buffer) else { return Err(Invalid) };
        let bytes = u32::try_from(packed.len()).map_err(|_| Invalid)?;
        buffer.splice(..0, bytes.to_le_bytes());
        Ok(buffer)
    }

    /// Returns the size of the [exported](Packing::exported) state that begins with these bytes, unless they are too few to tell.
    pub fn exported_bytes(&self, start: &[u8]) -> Option<usize> {
        if self.grows {
            Some(size_of::<u32>() + u32::from_le_bytes(*start.first_chunk()?) as usize)
        } else {
            Some(self.plain_bytes)
        }
    }

    /// Inverts [`Packing::exported`].
    pub fn imported<'a>(&self, exported: &'a [u8]) -> Stored<'a> {
        if self.grows { Stored::Packed(&exported[size_of::<u32>()..]) } else { Stored::Plain(exported) }
    }
}

#[inline]
pub(crate) fn read_all<T: read::Target + ?Sized>(
    steps: &[Step],
    mut packed: &[u8],
    to: &mut T,
    at: usize,
) -> Result<(), Invalid> {
    read::steps(steps, &mut packed, to, at)?;
    if packed.is_empty() { Ok(()) } else { Err(Invalid) }
}

/// Returns the text of the key in a valid packed state, whose type stores its keys.
#[inline]
pub fn key_text(mut packed: &[u8]) -> &[u8] {
    let len = read::count(&mut packed, usize::MAX).expect("the state is valid");
    &packed[..len]
}

#[cfg(test)]
mod tests;
