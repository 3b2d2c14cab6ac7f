//! Bursts: messages in a queue that share one header.
//!
//! Messages that one run of a handler sends in a row to actors of one type differ only in receiver, stamp and payload, and their
//! stamps are consecutive. So only the first, the leader, is stored in full. The followers come after it in the same chunk:
//!
//! ```text
//! to one actor:       | header | payload | payload       | payload       | ...
//! to several actors:  | header | payload | key | payload | key | payload | ...
//! ```
//!
//! The leader's `lap`, which only rings need otherwise, holds their number and form. Popping a leader writes a header before the
//! next payload, over bytes that have been read. So the first message of a queue is always whole, and runs in place.

use super::{Front, Queue, parts, without_lap};
use crate::hlc::Hlc;
use crate::id::{ActorId, Key, TypeId};
use crate::message::{HEADER_BYTES, Header};

/// How many messages of a streak stay whole. Short bursts would save little, and the worker could not prefetch across them.
const WHOLE_FIRST: u32 = 8;

const KEY_BYTES: usize = size_of::<Key>();

/// The content of a leader's `lap`: the number of followers times [`Followers::ONE`], plus the number of bytes before each one's
/// payload.
#[derive(Clone, Copy)]
pub(super) struct Followers(u32);

impl Followers {
    const ONE: u32 = 2 * KEY_BYTES as u32;

    #[inline(always)]
    pub(super) fn of(header: &Header) -> Followers {
        Followers(header.lap)
    }

    #[inline(always)]
    fn count(self) -> usize {
        (self.0 / Followers::ONE) as usize
    }

    /// Returns [`KEY_BYTES`], or zero if all go to the leader's receiver.
    #[inline(always)]
    fn key_bytes(self) -> usize {
        self.0 as usize & KEY_BYTES
    }
}

/// The latest messages that a run of a handler has sent to one queue and one actor type, with consecutive stamps.
#[derive(Default)]
pub(crate) struct Streak {
    /// The last whole message.
    leader: *mut Header,
    /// Zero, which no actor type has, before the first message.
    type_id: TypeId,
    /// The receiver, while all messages have the same.
    receiver: Option<Key>,
    /// How many more messages stay whole.
    whole_left: u32,
    last: Hlc,
}

impl Streak {
    /// Notes a message, and reserves room for its padded payload if it can be a follower. The caller must write all of that room
    /// before anything else. If there is none, it must push the whole message and call [`Streak::lead_with`].
    ///
    /// # Safety
    /// All calls pass the same queue, which is neither popped nor truncated in between. If `stamp` follows that of the previous call,
    /// nothing else was pushed since. Messages with the same `type_id` differ only in key, stamp and the bytes of their payloads.
    #[inline(always)]
    pub(crate) unsafe fn reserve(
        &mut self,
        queue: &mut Queue,
        type_id: TypeId,
        key: Key,
        stamp: Hlc,
        payload_bytes: usize,
    ) -> Option<*mut u8> {
        if self.type_id != type_id || stamp.0 != self.last.0 + 1 {
            *self = Streak { type_id, receiver: Some(key), whole_left: WHOLE_FIRST - 1, last: stamp, ..*self };
            return None;
        }
        self.last = stamp;
        if self.receiver.is_some_and(|receiver| receiver != key) {
            // The followers so far have no keys, so this message leads another burst.
            (self.receiver, self.whole_left) = (None, self.whole_left.max(1));
        }
        if self.whole_left > 0 {
            self.whole_left -= 1;
            return None;
        }
        // SAFETY: the leader is still in the queue, and its burst is the last thing there.
        unsafe {
            // A follower takes some room, so that the size of a chunk bounds their number.
            match self.receiver.is_some() && payload_bytes > 0 {
                true => queue.reserve_follower(self.leader, None, payload_bytes),
                false => queue.reserve_follower(self.leader, Some(key), payload_bytes),
            }
        }
    }

    /// Notes where the message was pushed for which [`Streak::reserve`] had no room.
    #[inline(always)]
    pub(crate) fn lead_with(&mut self, leader: *mut Header) {
        self.leader = leader;
    }
}

impl Front {
    /// Returns whether the next message shares this one's header.
    #[inline(always)]
    pub fn has_followers(&self) -> bool {
        self.followers.count() != 0
    }

    /// Returns the receiver of the message that is `places` positions after this one, if that is a follower with a key.
    #[inline(always)]
    pub fn receiver_ahead(&self, places: usize) -> Option<Key> {
        let is_there = self.followers.key_bytes() != 0 && (1..=self.followers.count()).contains(&places);
        // SAFETY: that follower exists and begins with its key.
        is_there.then(|| unsafe { self.end.add((places - 1) * self.follower_bytes()).cast::<Key>().read() })
    }

    /// Returns the header of the follower that is `places` positions after this message, whose header is `leader`.
    #[inline(always)]
    fn header_ahead(&self, leader: &Header, places: usize) -> Header {
        let key = self.receiver_ahead(places).unwrap_or(leader.to().key);
        let mut header = without_lap(leader).with_to(ActorId { key, ..leader.to() });
        header.hlc += places as u64;
        header
    }

    #[inline(always)]
    fn follower_bytes(&self) -> usize {
        self.followers.key_bytes() + (self.end as usize - self.message.as_ptr() as usize - HEADER_BYTES)
    }

    /// Calls `f` on this message and on its followers, and returns the end of the last.
    pub(super) fn for_each_in_burst(self, mut f: impl FnMut(&Header, &[u8])) -> *mut u8 {
        // SAFETY: the leader is whole until it is popped.
        let (leader, payload) = unsafe { parts(self.message) };
        f(&without_lap(leader), payload);
        for places in 1..=self.followers.count() {
            // SAFETY: each follower's payload lies one follower's length after the previous payload.
            f(&self.header_ahead(leader, places), unsafe {
                let at = self.message.add(1).cast::<u8>().add(places * self.follower_bytes());
                std::slice::from_raw_parts(at.as_ptr(), payload.len())
            });
        }
        self.end.wrapping_add(self.followers.count() * self.follower_bytes())
    }
}

impl Queue {
    /// Adds a follower if the last chunk has room for it, and returns the place of its payload.
    ///
    /// # Safety
    /// The queue ends with the burst of `leader`, whose other followers have the same form and length.
    #[inline(always)]
    unsafe fn reserve_follower(
        &mut self,
        leader: *mut Header,
        key: Option<Key>,
        payload_bytes: usize,
    ) -> Option<*mut u8> {
        let key_bytes = key.map_or(0, |_| KEY_BYTES);
        let at = self.reserve_bytes(key_bytes + payload_bytes.next_multiple_of(8))?;
        // SAFETY: guaranteed by the caller; the key goes into the room that was just reserved.
        unsafe {
            (*leader).lap = ((*leader).lap + Followers::ONE) | key_bytes as u32;
            if let Some(key) = key {
                at.cast::<Key>().write(key);
            }
            Some(at.add(key_bytes))
        }
    }

    /// Removes the first message, and returns its first follower, which is now whole and leads the others.
    ///
    /// # Panics
    /// If it has no followers.
    #[inline(always)]
    pub fn pop_to_follower(&mut self, front: Front) -> Front {
        assert!(front.has_followers());
        debug_assert_eq!(front.message.as_ptr().cast(), self.read);
        let (bytes, followers) = (front.follower_bytes(), Followers(front.followers.0 - Followers::ONE));
        // SAFETY: a follower lies at `front.end`. Its header ends where its payload begins, so it covers only its own key and the
        // message that is being removed, both of which are read first.
        unsafe {
            let mut header = front.header_ahead(front.message.as_ref(), 1);
            header.lap = followers.0;
            let message = front.message.byte_add(bytes);
            message.write(header);
            self.read = message.as_ptr().cast();
            self.popped += 1;
            Front { message, end: front.end.add(bytes), followers }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};

    use super::*;
    use crate::message::Kind;
    use crate::queue::CHUNK_BYTES;

    /// The length of a message, by its receiver's type from 1.
    const LENGTHS: [usize; 8] = [0, 4, 8, 13, 60, 3_036, 4_057, 70_001];

    /// A queue, and a simple model of its contents.
    #[derive(Default)]
    struct Pair {
        queue: Queue,
        plain: VecDeque<(Header, Vec<u8>)>,
        stamp: u64,
    }

    impl Pair {
        fn message(&mut self, from: u64, to: ActorId) -> (Header, Vec<u8>) {
            self.stamp += 1;
            let len = LENGTHS[to.type_id.0 as usize - 1];
            let header = Header::new(Kind::Tell, to, ActorId::new(TypeId(9), Key(from)), len, Hlc(self.stamp));
            let payload: Vec<u8> = (0..len).map(|at| (self.stamp as usize * 31 + at) as u8).collect();
            self.plain.push_back((header, payload.clone()));
            (header, payload)
        }

        /// Sends as the outbox does.
        fn send(&mut self, streak: &mut Streak, from: u64, to: ActorId) {
            let (header, mut payload) = self.message(from, to);
            unsafe {
                let body = streak.reserve(&mut self.queue, to.type_id, to.key, Hlc(header.hlc), payload.len());
                let body = body.unwrap_or_else(|| {
                    let at = self.queue.reserve(payload.len());
                    at.cast::<Header>().write(header);
                    streak.lead_with(at.cast());
                    at.add(HEADER_BYTES)
                });
                payload.resize(header.padded_len(), 0);
                body.copy_from_nonoverlapping(payload.as_ptr(), payload.len());
            }
        }

        /// Simulates a handler that sends in changing patterns, and sometimes faults.
        fn run_handler(&mut self, random: &mut ChaCha8Rng) {
            let mut below = |bound: u64| random.next_u64() % bound;
            let (mark, len, from) = (self.queue.mark(), self.plain.len(), below(100));
            let (mut streak, mut to) = (Streak::default(), ActorId::new(TypeId(1), Key(0)));
            for _ in 0..below(5) {
                match below(4) {
                    0 => self.stamp += 1,
                    1 => {
                        let (mut from_a_ring, payload) = self.message(from, to);
                        from_a_ring.lap = 77;
                        self.queue.push(&from_a_ring, &payload);
                    }
                    2 => to.type_id = TypeId(1 + below(LENGTHS.len() as u64) as u32),
                    _ => {}
                }
                let (most, changes_one_in) = ([3, 20, 700][below(3) as usize], [1, 10, u64::MAX][below(3) as usize]);
                for _ in 0..below(most) {
                    if below(changes_one_in) == 0 {
                        to.key = Key(below(u64::MAX));
                    }
                    self.send(&mut streak, from, to);
                }
            }
            if below(4) == 0 {
                self.queue.truncate(mark);
                self.plain.truncate(len);
            }
        }

        fn assert_same(&self, seed: u64) {
            let mut all = VecDeque::new();
            self.queue.for_each(|header, payload| all.push_back((*header, payload.to_vec())));
            assert!(all == self.plain, "seed {seed}");
            assert_eq!((self.queue.len(), self.queue.is_empty()), (all.len(), all.is_empty()), "seed {seed}");
        }
    }

    #[test]
    fn a_queue_with_bursts_gives_what_a_plain_queue_gives() {
        let mut leaders = 0;
        for seed in 0..100 {
            let (mut pair, mut random) = (Pair::default(), ChaCha8Rng::seed_from_u64(seed));
            for _ in 0..20 {
                pair.run_handler(&mut random);
                pair.assert_same(seed);
                for _ in 0..random.next_u32() % 400 {
                    let Some(front) = pair.queue.front() else { break };
                    leaders += u32::from(front.has_followers());
                    for places in 0..10 {
                        let key = front.receiver_ahead(places);
                        assert!(
                            key.is_none_or(|key| Some(key) == pair.plain.get(places).map(|it| it.0.to().key)),
                            "seed {seed}"
                        );
                    }
                    let second = pair.queue.second(&front).map(|at| without_lap(unsafe { at.as_ref() }));
                    assert!(second.is_none_or(|second| second == pair.plain[1].0), "seed {seed}");
                    // A message stays in place while its handler sends.
                    if random.next_u32() % 500 == 0 {
                        pair.run_handler(&mut random);
                    }
                    let (header, payload) = unsafe { parts(front.message) };
                    assert_eq!(Some((without_lap(header), payload.to_vec())), pair.plain.pop_front(), "seed {seed}");
                    pair.queue.pop(front);
                }
                pair.assert_same(seed);
            }
            pair.queue.drain(|header, payload| {
                assert_eq!(Some((*header, payload.to_vec())), pair.plain.pop_front(), "seed {seed}");
                true
            });
            assert!(pair.plain.is_empty() && pair.queue.pushed() == pair.queue.popped(), "seed {seed}");
        }
        assert!(leaders > 10_000, "only {leaders} messages had followers");
    }

    #[test]
    fn a_follower_takes_its_payload_and_at_most_a_key() {
        const MESSAGES: usize = 100_000;
        for (receivers, bytes) in [(1, 8), (1_000, 16)] {
            let (mut pair, mut streak) = (Pair::default(), Streak::default());
            (0..MESSAGES as u64).for_each(|i| pair.send(&mut streak, 0, ActorId::new(TypeId(3), Key(i % receivers))));
            let held = pair.queue.chunks.len() * CHUNK_BYTES;
            assert!(held < MESSAGES * bytes * 102 / 100, "{held} bytes for {receivers} receivers");
        }
    }
}
