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
//! | a struct, a tuple, an array | each field or item |
//! | an enum, an `Option` | the tag as a count, and the fields of that variant |
//! | a `Set` | the count of its items, and the items |
//! | a `Map` | the count of its entries, all keys, and then all values |
//! | a `Ring` | the slot of its oldest item as a count, the count of its items, and the items from the oldest on |
//!
//! Unpacking restores the exact bytes of any state that a handler can make, because random numbers depend on the bytes of messages.

pub mod payload;
mod plan;
mod read;
mod write;

use std::mem::MaybeUninit;

use super::Type;
use plan::Step;

/// Smaller states are not worth the time that packing takes.
pub(crate) const PLAIN_STATE_BYTES_MAX: usize = 512;

/// A state as a record stores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Stored<'a> {
    /// The bytes of its layout.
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
    steps: Vec<Step>,
    plain_bytes: usize,
    /// The state of a new actor, packed. `None` if states of this layout are stored plain.
    initial: Option<Box<[u8]>>,
}

impl Packing {
    /// Compiles the layout of a state.
    pub fn of(state: &Type) -> Packing {
        let mut packing = Packing { steps: plan::of_state(state), plain_bytes: state.size(), initial: None };
        if state.size() > PLAIN_STATE_BYTES_MAX && 2 * plan::empty_bytes(&packing.steps) < state.size() {
            let mut initial = Vec::new();
            packing.pack(&state.initial(), &mut initial);
            packing.initial = Some(initial.into());
        }
        packing
    }

    /// Returns whether states of this layout are stored packed: they exceed 512 bytes, and an empty one packs to less than half.
    /// Readers accept both forms for any layout.
    #[inline]
    pub fn is_used(&self) -> bool {
        self.initial.is_some()
    }

    /// Returns the packed state of a new actor, if states are [stored packed](Packing::is_used).
    #[inline]
    pub fn initial(&self) -> Option<&[u8]> {
        self.initial.as_deref()
    }

    /// Appends the packed form of a state.
    ///
    /// # Panics
    /// If the state is shorter than its layout.
    pub fn pack(&self, plain: &[u8], out: &mut Vec<u8>) {
        // SAFETY: all bytes are initialised, and are only read.
        unsafe { self.pack_memory(&*(std::ptr::from_ref(plain) as *const [MaybeUninit<u8>]), out) }
    }

    /// Like [`Packing::pack`], for a state in the C layout that a handler has written.
    ///
    /// # Safety
    /// All bytes must be initialised, except for padding and the fields of inactive variants.
    #[inline]
    pub unsafe fn pack_memory(&self, state: &[MaybeUninit<u8>], out: &mut Vec<u8>) {
        // SAFETY: the caller's.
        unsafe { write::steps(&self.steps, state, out) }
    }

    /// Writes the values of a packed state into `zeros`, and leaves all other bytes as they are. It allocates nothing, and its time
    /// is bounded by the layout.
    ///
    /// # Errors
    /// If a count exceeds its capacity, a tag or a `bool` is invalid, or the bytes end too early or too late.
    ///
    /// # Panics
    /// If `zeros` is shorter than the layout.
    #[inline]
    pub fn unpack(&self, mut packed: &[u8], zeros: &mut [u8]) -> Result<(), Invalid> {
        read::steps(&self.steps, &mut packed, zeros)?;
        if packed.is_empty() { Ok(()) } else { Err(Invalid) }
    }

    /// Returns a stored state in its plain form, which may be in `buffer`.
    ///
    /// # Errors
    /// If a packed state is invalid, or a plain one has another size.
    #[inline]
    pub fn plain<'a>(&self, state: Stored<'a>, buffer: &'a mut Vec<u8>) -> Result<&'a [u8], Invalid> {
        match state {
            Stored::Plain(plain) if plain.len() == self.plain_bytes => Ok(plain),
            Stored::Plain(_) => Err(Invalid),
            Stored::Packed(packed) => {
                buffer.clear();
                buffer.resize(self.plain_bytes, 0);
                self.unpack(packed, buffer)?;
                Ok(buffer)
            }
        }
    }

    /// Returns a stored state in the form that its layout uses, which may be in `buffer`. A plain state of another size stays as it is.
    #[inline]
    pub fn stored<'a>(&self, state: Stored<'a>, buffer: &'a mut Vec<u8>) -> Stored<'a> {
        match state {
            Stored::Plain(plain) if self.is_used() && plain.len() == self.plain_bytes => {
                buffer.clear();
                self.pack(plain, buffer);
                Stored::Packed(buffer)
            }
            _ => state,
        }
    }
}

/// Returns the text of the key in a valid packed state, whose type stores its keys.
#[inline]
pub fn key_text(mut packed: &[u8]) -> &[u8] {
    let len = read::count(&mut packed, usize::MAX).expect("the state is valid");
    &packed[..len]
}

#[cfg(test)]
mod tests;
