//! Messages in 16-byte flits, for rings with a GPU at one end. A flit holds 12 bytes of the message and the ring's lap.
//!
//! A GPU loads and stores a flit in one access, so each flit proves its own arrival and a message crosses PCIe in one trip.
//! `kernels/cuda/flit.cuh` is the device's end of the same framing. This side stores a flit's 12 bytes first and then its lap,
//! with release. So a reader that loads the whole flit in one access and sees the lap also sees the bytes.

use std::mem::MaybeUninit;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU32, Ordering};

use ringhold_actor::message::{HEADER_BYTES, Header};

pub const FLIT_BYTES: usize = 16;
/// Bytes of a message in one flit.
const CARRIED: usize = 12;
/// The part of the header that flits carry: all but its lap word.
const HEAD: usize = HEADER_BYTES - 4;
/// An upper bound on the size of a message in the largest slot, header included.
const MESSAGE_BYTES_MAX: usize = 4096 / FLIT_BYTES * CARRIED + 4 + CARRIED;

/// Returns the number of flits in a message with `len` payload bytes.
fn flits(len: usize) -> usize {
    (HEAD + len).div_ceil(CARRIED)
}

/// Returns the lap word of a slot's flit.
///
/// # Safety
/// `slot` has more than `flit` flits, aligned to 16 bytes, and their lap words are only written as atomics.
unsafe fn lap<'a>(slot: NonNull<u8>, flit: usize) -> &'a AtomicU32 {
    // SAFETY: guaranteed by the caller.
    unsafe { slot.add(flit * FLIT_BYTES + CARRIED).cast().as_ref() }
}

/// Writes a message into a slot and publishes it with the given lap.
///
/// # Safety
/// The caller has exclusive access to the slot until it is published. The slot is aligned to 16 bytes, and large enough for the
/// message.
pub(crate) unsafe fn write(slot: NonNull<u8>, mark: u32, header: &Header, payload: &[u8]) {
    let head = &header.as_bytes()[4..];
    // Write the first flit last, so that a reader that finds it usually finds the others too.
    for flit in (0..flits(payload.len())).rev() {
        let mut carried = [0; CARRIED];
        let from = flit * CARRIED;
        if from < HEAD {
            carried.copy_from_slice(&head[from..from + CARRIED]);
        } else {
            let rest = &payload[from - HEAD..payload.len().min(from - HEAD + CARRIED)];
            carried[..rest.len()].copy_from_slice(rest);
        }
        // SAFETY: the flit is inside the slot, which the caller owns. Release pairs with the device's load of the whole flit.
        unsafe {
            slot.add(flit * FLIT_BYTES).cast::<[u8; CARRIED]>().write(carried);
            lap(slot, flit).store(mark, Ordering::Release);
        }
    }
}
const _: () = assert!(HEAD.is_multiple_of(CARRIED));

/// Returns whether a slot holds a complete message with this lap. It does not if the writer died in the middle of the message.
///
/// # Safety
/// The slot is `slot_bytes` long and aligned to 16 bytes.
pub(crate) unsafe fn present(slot: NonNull<u8>, slot_bytes: usize, mark: u32) -> bool {
    // SAFETY: the first flit is inside the slot. Acquire pairs with the writer's store of the flit.
    if unsafe { lap(slot, 0) }.load(Ordering::Acquire) != mark {
        return false;
    }
    // SAFETY: the flit has arrived, and its writer is done with it. `len` is the first half of the header's second word.
    let len = unsafe { slot.cast::<u16>().read() } as usize;
    let count = flits(len);
    // SAFETY: those flits are inside the slot.
    count * FLIT_BYTES <= slot_bytes
        && (1..count).all(|flit| unsafe { lap(slot, flit) }.load(Ordering::Acquire) == mark)
}

/// Reassembles a slot's message in a separate buffer, and runs `f` on it.
///
/// # Safety
/// The slot holds a complete message, and nothing writes to it meanwhile.
pub(crate) unsafe fn with<R>(slot: NonNull<u8>, f: impl FnOnce(NonNull<Header>) -> R) -> R {
    #[repr(C, align(8))]
    struct Whole([MaybeUninit<u8>; MESSAGE_BYTES_MAX]);
    let mut whole = Whole([const { MaybeUninit::uninit() }; MESSAGE_BYTES_MAX]);
    let to = whole.0.as_mut_ptr().cast::<u8>();
    // SAFETY: the message has at most `MESSAGE_BYTES_MAX` bytes, as every slot is at most 4096; the lap word is zero here.
    unsafe {
        to.cast::<u32>().write(0);
        let len = slot.cast::<u16>().read() as usize;
        for flit in 0..flits(len) {
            to.add(4 + flit * CARRIED).copy_from_nonoverlapping(slot.add(flit * FLIT_BYTES).as_ptr(), CARRIED);
        }
        f(NonNull::new_unchecked(to.cast()))
    }
}

#[cfg(test)]
mod tests {
    use ringhold_actor::hlc::Hlc;
    use ringhold_actor::id::{ActorId, Key, TypeId};
    use ringhold_actor::message::{Kind, payload_bytes_max};
    use ringhold_actor::queue::parts;

    use super::*;

    #[repr(align(16))]
    struct Slot([u8; 256]);

    #[test]
    fn a_message_of_any_length_comes_out_as_it_went_in() {
        let mut slot = Slot([0; 256]);
        let at = NonNull::from(&mut slot.0).cast::<u8>();
        for len in 0..=payload_bytes_max(256) {
            let payload: Vec<u8> = (0..len).map(|i| i as u8 ^ 0x5a).collect();
            let to = ActorId::new(TypeId(7), Key(u64::MAX - 3));
            let header = Header::new(Kind::Ask, to, ActorId::new(TypeId(9), Key(4)), len, Hlc(77));
            let mark = len as u32 + 1;
            unsafe {
                assert!(!present(at, 256, mark));
                write(at, mark, &header, &payload);
                assert!(present(at, 256, mark));
                with(at, |message| assert_eq!(parts(message), (&header, &payload[..])));
            }
        }
    }

    #[test]
    fn a_message_that_lacks_a_flit_is_not_there() {
        let mut slot = Slot([0; 256]);
        let at = NonNull::from(&mut slot.0).cast::<u8>();
        let header = Header::new(Kind::Tell, ActorId::default(), ActorId::default(), 60, Hlc(1));
        for missing in 0..flits(60) {
            unsafe {
                write(at, 5, &header, &[1; 60]);
                lap(at, missing).store(4, Ordering::Relaxed);
                assert!(!present(at, 256, 5));
            }
        }
        // A length that does not fit the slot is not a message either.
        unsafe {
            write(at, 5, &header, &[1; 60]);
            at.cast::<u16>().write(u16::MAX);
            assert!(!present(at, 256, 5));
        }
    }
}
