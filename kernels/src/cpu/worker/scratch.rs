//! Converts states between their forms: packed, encoded in their layout, and as handlers use them. Unpacks messages too.
//!
//! The last two forms of a state are the same bytes, except for compiled-in types with an `Option` or a tuple, whose layout Rust chooses.

use std::mem::MaybeUninit;
use std::ptr::NonNull;
use std::slice::{from_raw_parts, from_raw_parts_mut};

use ringhold_actor::message::{HEADER_BYTES, Header};
use ringhold_actor::queue::parts;
use ringhold_actor::registry::ActorType;
use ringhold_actor::schema::growing::TooLarge;
use ringhold_actor::schema::packed::{Invalid, Stored, payload};

use crate::cpu::table::blocks::{Handle, Held};
use crate::cpu::table::{Slot, state_of};

const VALID: &str = "a state is checked before it gets a block";

/// The buffers for one state and one message at a time.
#[derive(Default)]
pub(super) struct Scratch {
    /// The state that a handler runs on, aligned to words.
    state: Vec<MaybeUninit<u64>>,
    encoded: Vec<u8>,
    packed: Vec<u8>,
    /// A header and its payload, aligned to words.
    message: Vec<u64>,
}

impl Scratch {
    /// Returns a message in its plain form, unless its layout grows. If it was packed, the result is valid until the next call.
    ///
    /// # Safety
    /// A whole message lies at `at`.
    #[inline]
    pub unsafe fn plain_message(&mut self, of: &ActorType, at: NonNull<Header>) -> Result<NonNull<Header>, Invalid> {
        // SAFETY: the caller's.
        let (header, packed) = unsafe { parts(at) };
        if !payload::is_packed(packed) || of.messages.grows() {
            return Ok(at);
        }
        let bytes = of.messages.unpacked_bytes(packed);
        // All of it is cleared, for the same reason as a state.
        self.message.clear();
        self.message.resize((HEADER_BYTES + bytes).div_ceil(size_of::<u64>()), 0);
        let plain = NonNull::from(&mut self.message[..]).cast::<Header>();
        // SAFETY: there is room for the header and the payload.
        unsafe {
            plain.write(header.with_len(bytes));
            of.messages.unpack_to(packed, from_raw_parts_mut(plain.add(1).cast().as_ptr(), bytes))?;
        }
        Ok(plain)
    }

    /// Returns the state that was last packed or taken.
    #[inline(always)]
    pub fn packed(&self) -> &[u8] {
        &self.packed
    }

    /// Unpacks a valid state for a handler. The result is valid until the next call.
    #[inline]
    pub fn unpack(&mut self, of: &ActorType, packed: &[u8]) -> *mut u8 {
        let words = of.state_bytes.div_ceil(size_of::<u64>());
        if self.state.len() < words {
            self.state.resize(words, MaybeUninit::uninit());
        }
        let state = self.state.as_mut_ptr().cast::<u8>();
        // SAFETY: there is room for a state. All of it is cleared, because unused slots travel with a collection that a handler
        // sends, and must not show another actor's data.
        unsafe {
            state.write_bytes(0, of.state_bytes);
            unpack(of, packed, state, &mut self.encoded);
        }
        state
    }

    /// Unpacks [`Scratch::packed`].
    ///
    /// # Safety
    /// `zeros` is aligned, zeroed memory for a state of the type.
    pub unsafe fn unpack_to(&mut self, of: &ActorType, zeros: *mut u8) {
        // SAFETY: the caller's.
        unsafe { unpack(of, &self.packed, zeros, &mut self.encoded) };
    }

    /// Packs a state, which may be the result of [`Scratch::unpack`].
    ///
    /// # Safety
    /// `state` is a valid state of the type.
    #[inline]
    pub unsafe fn pack(&mut self, of: &ActorType, state: *const u8) -> &[u8] {
        // SAFETY: the caller's.
        unsafe { self.try_pack(of, state) }.expect("a run that makes a state too large is undone");
        &self.packed
    }

    /// Like [`Scratch::pack`], for a state that may have grown too large.
    ///
    /// # Safety
    /// As for [`Scratch::pack`].
    #[inline]
    pub unsafe fn try_pack(&mut self, of: &ActorType, state: *const u8) -> Result<(), TooLarge> {
        self.packed.clear();
        // SAFETY: the caller's.
        unsafe {
            if of.has_c_layout {
                of.packing.pack_memory(from_raw_parts(state.cast(), of.state_bytes), &mut self.packed)?;
            } else {
                // Packing reads only the bytes that this writes.
                self.encoded.resize(of.state_bytes, 0);
                (of.store)(state, self.encoded.as_mut_ptr());
                of.packing.pack(&self.encoded, &mut self.packed);
            }
        }
        Ok(())
    }

    /// Makes a stored state [`Scratch::packed`], if its type packs. Returns whether it is valid.
    pub fn take(&mut self, of: &ActorType, state: Stored<'_>) -> bool {
        match if of.packing.grows() { state } else { of.packing.stored(state, &mut self.encoded) } {
            Stored::Packed(packed) => packed.clone_into(&mut self.packed),
            Stored::Plain(_) => return false,
        }
        if of.packing.grows() {
            return of.packing.plain(Stored::Packed(&self.packed), &mut self.encoded).is_ok();
        }
        // The result is not used, so the buffer need not be cleared.
        self.encoded.resize(of.state_bytes, 0);
        of.packing.unpack(&self.packed, &mut self.encoded).is_ok()
    }

    /// Loads a stored state into the slot of a type that does not pack. Returns whether it is valid.
    ///
    /// # Safety
    /// The slot holds an actor of the type.
    #[inline]
    pub unsafe fn load(&mut self, of: &ActorType, state: Stored<'_>, slot: NonNull<Slot>) -> bool {
        // SAFETY: the caller's, and the plain form has the type's size.
        of.packing
            .plain(state, &mut self.encoded)
            .is_ok_and(|plain| unsafe { (of.load)(plain.as_ptr(), state_of(slot)) })
    }
}

/// # Safety
/// As for [`Scratch::unpack_to`].
#[inline(always)]
unsafe fn unpack(of: &ActorType, packed: &[u8], zeros: *mut u8, encoded: &mut Vec<u8>) {
    // SAFETY: the caller's.
    unsafe {
        if of.has_c_layout {
            of.packing.unpack(packed, from_raw_parts_mut(zeros, of.state_bytes)).expect(VALID);
        } else {
            let plain = of.packing.plain(Stored::Packed(packed), encoded).expect(VALID);
            assert!((of.load)(plain.as_ptr(), zeros), "{VALID}");
        }
    }
}

/// Returns an actor's state, encoded in its layout.
///
/// # Safety
/// The slot holds an actor of the type.
pub(super) unsafe fn encode(of: &ActorType, slot: NonNull<Slot>) -> Vec<u8> {
    let mut bytes = vec![0; of.state_bytes];
    // SAFETY: the caller's, and there is room for the bytes.
    unsafe {
        match if of.packing.is_used() { Handle::of(slot).held(of) } else { Held::Open(state_of(slot)) } {
            Held::Open(state) if of.packing.grows() => {
                of.packing.plain(Stored::Packed(Scratch::default().pack(of, state)), &mut bytes).expect(VALID);
            }
            Held::Open(state) => (of.store)(state, bytes.as_mut_ptr()),
            Held::Packed(packed) => _ = of.packing.plain(Stored::Packed(packed), &mut bytes).expect(VALID),
        }
    }
    bytes
}
