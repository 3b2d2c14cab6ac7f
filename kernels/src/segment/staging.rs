//! Carries checkpoints between a device and its node. Each ring pair has two rings of bytes, one for each direction.
//!
//! The ring *up* carries a ring pair's part of a cut, as [records](crate::checkpoint). The ring *down* carries a new host's initial
//! state. Each ring has one writer and one reader, and each of them has a counter that only it writes. A byte's position is its
//! count modulo the ring's length. There is no framing, because records frame themselves. A dead host's leftover bytes are never
//! read, because the node clears all counters before it starts another.

use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use crate::segment::Segment;
use crate::segment::ring::Line;

/// A ring pair's counters, all zero at the beginning of a term.
#[repr(C)]
pub struct StagingWords {
    /// The host's counters.
    pub host: Line<HostWords>,
    /// The node's counters.
    pub node: Line<NodeWords>,
}

/// Written by the device host.
#[repr(C)]
#[derive(Default)]
pub struct HostWords {
    /// Bytes written to the upward ring.
    pub written: AtomicU64,
    /// Bytes read from the downward ring.
    pub taken: AtomicU64,
    /// The newest epoch for which this ring pair's part is completely written.
    pub epoch: AtomicU64,
    /// The value of `written` at the end of that part.
    pub end: AtomicU64,
    /// The longest time that a worker of the ring pair paused for that cut, in nanoseconds.
    pub pause_ns: AtomicU64,
    /// That cut contains all timers that are due by this time, and the new ones. It is the same for all ring pairs.
    pub timers_replaced_us: AtomicU64,
}

/// Written by the node.
#[repr(C)]
#[derive(Default)]
pub struct NodeWords {
    /// Bytes written to the downward ring.
    pub written: AtomicU64,
    /// Bytes read from the upward ring.
    pub taken: AtomicU64,
}
const _: () = assert!(size_of::<StagingWords>() == 256 && size_of::<Line<HostWords>>() == 128);
const _: () = {
    use std::mem::offset_of;
    assert!(
        offset_of!(HostWords, written) == 0 && offset_of!(HostWords, taken) == 8 && offset_of!(HostWords, epoch) == 16
    );
    assert!(offset_of!(HostWords, end) == 24 && offset_of!(HostWords, pause_ns) == 32);
    assert!(offset_of!(HostWords, timers_replaced_us) == 40);
    assert!(offset_of!(NodeWords, written) == 0 && offset_of!(NodeWords, taken) == 8);
};

/// One end of one ring.
struct RingEnd {
    _segment: Arc<Segment>,
    base: NonNull<u8>,
    capacity: u64,
}

impl RingEnd {
    /// Returns the contiguous bytes from `at` on, at most `bytes`.
    fn piece(&self, at: u64, bytes: u64) -> (*mut u8, usize) {
        let offset = at & (self.capacity - 1);
        let bytes = bytes.min(self.capacity - offset);
        // SAFETY: the offset is less than the ring's length.
        (unsafe { self.base.as_ptr().add(offset as usize) }, bytes as usize)
    }
}

/// The writing end of a staging ring.
pub struct Writer {
    way: RingEnd,
    written: NonNull<AtomicU64>,
    taken: NonNull<AtomicU64>,
}

/// The reading end of a staging ring.
pub struct Reader {
    way: RingEnd,
    written: NonNull<AtomicU64>,
    taken: NonNull<AtomicU64>,
}

// SAFETY: the words lie in the segment, which each end keeps mapped. The counters decide which end may access which bytes.
unsafe impl Send for Writer {}
// SAFETY: as above.
unsafe impl Send for Reader {}

/// Returns the host's ends of a ring pair.
pub fn host(segment: &Arc<Segment>, ring_pair: usize) -> (Writer, Reader) {
    let words = segment.staging(ring_pair);
    (writer(segment, segment.staging_up(ring_pair), &words.host.0.written, &words.node.0.taken), {
        reader(segment, segment.staging_down(ring_pair), &words.node.0.written, &words.host.0.taken)
    })
}

/// Returns the node's ends of a ring pair.
pub fn node(segment: &Arc<Segment>, ring_pair: usize) -> (Writer, Reader) {
    let words = segment.staging(ring_pair);
    (writer(segment, segment.staging_down(ring_pair), &words.node.0.written, &words.host.0.taken), {
        reader(segment, segment.staging_up(ring_pair), &words.host.0.written, &words.node.0.taken)
    })
}

fn writer(segment: &Arc<Segment>, base: NonNull<u8>, written: &AtomicU64, taken: &AtomicU64) -> Writer {
    let way = RingEnd { _segment: segment.clone(), base, capacity: u64::from(segment.shape().staging_bytes) };
    Writer { way, written: NonNull::from(written), taken: NonNull::from(taken) }
}

fn reader(segment: &Arc<Segment>, base: NonNull<u8>, written: &AtomicU64, taken: &AtomicU64) -> Reader {
    let way = RingEnd { _segment: segment.clone(), base, capacity: u64::from(segment.shape().staging_bytes) };
    Reader { way, written: NonNull::from(written), taken: NonNull::from(taken) }
}

impl Writer {
    fn written(&self) -> &AtomicU64 {
        // SAFETY: the word is in the segment, which `way` keeps mapped.
        unsafe { self.written.as_ref() }
    }

    /// Writes as many of the bytes as there is room for, and returns how many.
    pub fn write(&mut self, bytes: &[u8]) -> usize {
        let at = self.written().load(Relaxed);
        // SAFETY: as for `written`. Acquire pairs with the release in `Reader::read`: it is done with those bytes.
        let taken = unsafe { self.taken.as_ref() }.load(Acquire);
        let room = self.way.capacity - (at - taken);
        let mut done = 0;
        while done < bytes.len() && (done as u64) < room {
            let wanted = (bytes.len() - done) as u64;
            let (to, piece) = self.way.piece(at + done as u64, wanted.min(room - done as u64));
            // SAFETY: the piece is inside the ring, and the reader does not access it before `written` covers it.
            unsafe { to.copy_from_nonoverlapping(bytes[done..].as_ptr(), piece) };
            done += piece;
        }
        // Release pairs with the acquire in `Reader::read`: a reader that sees the count sees the bytes.
        self.written().store(at + done as u64, Release);
        done
    }

    /// Returns how many bytes were ever written.
    pub fn position(&self) -> u64 {
        self.written().load(Relaxed)
    }
}

impl Reader {
    fn taken(&self) -> &AtomicU64 {
        // SAFETY: the word is in the segment, which `way` keeps mapped.
        unsafe { self.taken.as_ref() }
    }

    /// Appends the bytes that have arrived to `into`, at most `most`, and returns how many there were.
    pub fn read(&mut self, into: &mut Vec<u8>, most: usize) -> usize {
        let at = self.taken().load(Relaxed);
        // SAFETY: as for `taken`. Acquire pairs with the release in `Writer::write`.
        let written = unsafe { self.written.as_ref() }.load(Acquire);
        let there = (written - at).min(most as u64).min(self.way.capacity);
        let mut done = 0;
        while done < there {
            let (from, piece) = self.way.piece(at + done, there - done);
            // SAFETY: the piece is inside the ring, and the writer leaves it alone until `taken` says that it was read.
            into.extend_from_slice(unsafe { std::slice::from_raw_parts(from, piece) });
            done += piece as u64;
        }
        // Release pairs with the acquire in `Writer::write`: our reads happen before this store.
        self.taken().store(at + done, Release);
        done as usize
    }

    /// Returns how many bytes were ever read.
    pub fn position(&self) -> u64 {
        self.taken().load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use ringhold_actor::outbox::Owners;

    use super::*;
    use crate::segment::Shape;

    #[test]
    fn bytes_come_out_as_they_went_in_whatever_the_slices() {
        let shape = Shape { staging_bytes: 4096, ..Shape::default() };
        let segment = Segment::create(shape, 0, &Owners::all_here(1)).unwrap();
        let ((mut up, _), (_, mut reader)) = (host(&segment, 0), node(&segment, 0));
        let sent: Vec<u8> = (0..100_000u32).map(|i| (i * 7 + i / 251) as u8).collect();
        let (mut at, mut got, mut random) = (0, Vec::new(), ringhold_actor::trial::Random(1));
        while got.len() < sent.len() {
            let wanted = random.below(6_000) as usize;
            at += up.write(&sent[at..(at + wanted).min(sent.len())]);
            assert!(at - got.len() <= 4096, "no more than the ring holds");
            reader.read(&mut got, random.below(5_000) as usize);
        }
        assert_eq!(got, sent);
        assert_eq!(up.position(), reader.position());
    }
}
