//! Messages that exceed the slots of a CPU device.
//!
//! Such a message still takes one slot, because cuts and flow control count slots. The slot has a copy of its header, and then the
//! place where the whole message lies: an offset into a ring of bytes in the segment, or the address of an allocation in an inbox.

use std::collections::VecDeque;
use std::ops::Range;
use std::ptr::NonNull;

use ringhold_actor::message::{HEADER_BYTES, Header};

/// Returns the size of the ring of bytes beside a ring of slots, which is a power of two. It holds as many of the program's messages as
/// the slots do. Its pages take memory only once they are used.
pub(super) fn ring_bytes(slots: u32, long_slot_bytes: u32) -> usize {
    (slots as usize * long_slot_bytes as usize).max(4 << 20)
}

/// Returns the room that a message takes outside its slot, in whole cache lines.
pub(super) fn room(header: &Header) -> usize {
    (HEADER_BYTES + header.padded_len()).next_multiple_of(64)
}

/// Returns the word after a slot's header.
#[inline(always)]
pub(super) fn place_in(slot: NonNull<Header>) -> *mut usize {
    slot.as_ptr().wrapping_add(1).cast()
}

/// Writes a whole message.
///
/// # Safety
/// `to` is aligned, and has [`room`] for it.
pub(super) unsafe fn write(to: NonNull<Header>, header: &Header, payload: &[u8]) {
    // SAFETY: the caller's.
    unsafe {
        to.write(*header);
        to.add(1).cast::<u8>().as_ptr().copy_from_nonoverlapping(payload.as_ptr(), payload.len());
    }
}

/// The writer's record of the occupied parts of a ring of bytes.
#[derive(Default)]
pub(super) struct Occupied {
    /// The number of each unconsumed message in the ring of slots, and its bytes.
    messages: VecDeque<(u64, Range<usize>)>,
}

impl Occupied {
    pub fn push(&mut self, number: u64, bytes: Range<usize>) {
        self.messages.push_back((number, bytes));
    }

    /// Returns an offset with room for this many bytes, once the messages before `consumed` are forgotten. An empty ring starts over,
    /// so that light traffic uses only its first pages.
    pub fn find(&mut self, consumed: u64, bytes: usize, ring_bytes: usize) -> Option<usize> {
        while self.messages.pop_front_if(|(number, _)| *number < consumed).is_some() {}
        let (Some((_, oldest)), Some((_, newest))) = (self.messages.front(), self.messages.back()) else {
            return Some(0);
        };
        let has_wrapped = newest.start < oldest.start;
        if newest.end + bytes <= if has_wrapped { oldest.start } else { ring_bytes } {
            return Some(newest.end);
        }
        (!has_wrapped && bytes <= oldest.start).then_some(0)
    }
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};
    use ringhold_actor::hlc::Hlc;
    use ringhold_actor::id::ActorId;
    use ringhold_actor::message::{Kind, PLAIN_BYTES_MAX};
    use ringhold_actor::outbox::Owners;
    use ringhold_actor::queue::{Queue, parts};

    use super::*;
    use crate::segment::ring::{Consumer, Inbox, InboxEnd, Producer};
    use crate::segment::{LocalRing, Segment, Shape};

    /// Returns a message whose length and bytes depend on its number. Some just fit a slot, and some just exceed it.
    fn message(number: u64) -> (Header, Vec<u8>) {
        let len = [0, 88, 89, 1_001, PLAIN_BYTES_MAX, PLAIN_BYTES_MAX, 2_500][(number % 7) as usize];
        let payload = (0..len).map(|at| (number as usize * 31 + at) as u8).collect();
        (Header::new(Kind::Tell, ActorId::default(), ActorId::default(), len, Hlc(number)), payload)
    }

    fn check(at: NonNull<Header>, number: u64) {
        let (header, payload) = unsafe { parts(at) };
        assert!(header.hlc == number && payload == message(number).1, "message {number}");
    }

    #[test]
    fn a_ring_carries_long_messages_in_order_while_its_writer_is_replaced() {
        let segment = Segment::create(Shape::default(), 0, &Owners::all_here(1)).unwrap();
        let (mut writer, mut reader) = (Producer::attach(segment.egress(0)), Consumer::attach(segment.egress(0)));
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let mut full = 0;
        for round in 0..40 {
            for _ in 0..random.next_u32() % 3_000 {
                let (header, payload) = message(writer.pushed());
                if !writer.push(&header, &payload) {
                    assert!(writer.pushed() - writer.consumed() > 2_800, "the bytes are used up");
                    full += 1;
                    break;
                }
            }
            if round % 3 == 0 {
                writer = Producer::attach(segment.egress(0));
            }
            writer.recall(writer.pushed().min(9_000), |header| {
                assert_eq!(header.hlc, writer.pushed().saturating_sub(9_000))
            });
            for _ in 0..random.next_u32() % 2_500 {
                let number = reader.taken();
                reader.next(|at| check(at, number));
            }
            reader.publish();
        }
        assert!(full > 3 && reader.taken() > 30_000, "{full} and {}", reader.taken());
    }

    #[test]
    fn the_longest_messages_wait_with_their_sender_while_an_inbox_has_many() {
        let inbox = Inbox::new(LocalRing::new(64, 128));
        let (mut reader, mut queue) = (InboxEnd::new(&inbox), Queue::default());
        let payload = vec![7; 1_000_000];
        for number in 0..20 {
            queue.push(
                &Header::new(Kind::Tell, ActorId::default(), ActorId::default(), payload.len(), Hlc(number)),
                &payload,
            );
        }
        for (first, count) in [(0, 17), (17, 3)] {
            assert_eq!([inbox.send_from(&mut queue), inbox.send_from(&mut queue)], [count as usize, 0]);
            for number in first..first + count {
                let (header, found) = reader.next(|at| unsafe { parts(at) }).unwrap();
                assert!(header.hlc == number && found == payload);
            }
            reader.give_credits();
        }
        assert_eq!((queue.len(), queue.long_bytes()), (0, 0));
    }

    #[test]
    fn a_ring_holds_as_many_long_messages_as_it_has_slots() {
        let shape = Shape { long_slot_bytes: 4_096, ingress_slots: 2_048, egress_slots: 4_096, ..Shape::default() };
        let segment = Segment::create(shape, 0, &Owners::all_here(1)).unwrap();
        let mut writers = [segment.ingress(0), segment.egress(0)].map(Producer::attach);
        let mut readers = [segment.ingress(0), segment.egress(0)].map(Consumer::attach);
        // Every seventh message has the largest size.
        let number = |ring: usize, at: u64| 4 + 7 * (ring as u64 * 10_000 + at);
        for (ring, writer) in writers.iter_mut().enumerate() {
            while let (header, payload) = message(number(ring, writer.pushed()))
                && writer.push(&header, &payload)
            {}
            assert_eq!(writer.pushed(), writer.capacity());
        }
        for (ring, reader) in readers.iter_mut().enumerate() {
            for at in 0..writers[ring].pushed() {
                reader.next(|header| check(header, number(ring, at))).unwrap();
            }
        }
    }

    #[test]
    fn an_inbox_keeps_long_messages_until_their_credits_are_returned() {
        let inbox = Inbox::new(LocalRing::new(16, 128));
        let mut reader = InboxEnd::new(&inbox);
        let mut queue = Queue::default();
        for (header, payload) in (0..110).map(message) {
            queue.push(&header, &payload);
        }
        // The last messages stay in the inbox, which frees them.
        for first in (0..100).step_by(10) {
            inbox.send_from(&mut queue);
            let taken: Vec<_> = (0..10).map(|_| reader.next(|at| at).unwrap()).collect();
            inbox.send_from(&mut queue);
            for (at, number) in taken.into_iter().zip(first..) {
                check(at, number);
            }
            reader.give_credits();
        }
    }
}
