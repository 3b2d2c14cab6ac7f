//! A growable queue of messages that never moves its contents.
//!
//! Messages are packed (header, payload, padding to eight bytes) into chunks. A full queue takes another chunk. An emptied chunk
//! is reused at once, so that a short queue stays in the first-level cache. Because nothing moves, a handler reads its message in
//! place while it pushes new ones behind it.
//!
//! A *long* message exceeds a chunk, and gets a dedicated allocation instead.
//!
//! A worker uses it for its run queue and for its spill lists, where messages without a credit wait in order.
//!
//! Many messages that one run of a handler sends in a row share a header: see `queue/burst.rs`. A reader gets whole messages.

mod burst;

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::collections::VecDeque;
use std::ptr::NonNull;

use crate::id::ActorId;
use crate::message::{HEADER_BYTES, Header, copy_payload};
use burst::Followers;
pub(crate) use burst::Streak;

/// A chunk holds the largest plain message, and two chunks fit the first-level cache.
pub const CHUNK_BYTES: usize = 4 * 1024;
/// How much of the next chunk is prefetched. After that, the processor detects the pattern.
const PREFETCHED_BYTES: usize = 256;
/// The most empty chunks that are kept for reuse: 64 MiB. The rest go back to the allocator. Getting a page from the system costs
/// more than handling the messages in it.
const SPARE_CHUNKS_MAX: usize = 16_384;

/// How many messages [`Queue::far_ahead`] looks ahead: enough to cover the latency of memory.
pub const PLACES_AHEAD: usize = 8;

#[derive(Clone, Copy)]
struct Chunk {
    start: NonNull<u8>,
    bytes: usize,
}

impl Chunk {
    fn layout(bytes: usize) -> Layout {
        Layout::from_size_align(bytes, 64).expect("a message has at most 1 MiB")
    }

    /// The chunk is zeroed, so that `far_ahead` never reads uninitialised memory.
    fn new(bytes: usize) -> Chunk {
        let layout = Chunk::layout(bytes);
        // SAFETY: the layout is not empty.
        Chunk {
            start: NonNull::new(unsafe { alloc_zeroed(layout) }).unwrap_or_else(|| handle_alloc_error(layout)),
            bytes,
        }
    }

    fn as_ptr(self) -> *mut u8 {
        self.start.as_ptr()
    }

    fn free(self) {
        // SAFETY: each chunk is freed once, by the queue that owns it.
        unsafe { dealloc(self.as_ptr(), Chunk::layout(self.bytes)) };
    }
}

/// Returns the size of a message with this payload if it is long, and otherwise zero.
#[inline(always)]
pub const fn long_bytes(payload_bytes: usize) -> usize {
    let bytes = HEADER_BYTES + payload_bytes.next_multiple_of(8);
    if bytes > CHUNK_BYTES { bytes } else { 0 }
}

/// A queue of messages with stable addresses.
pub struct Queue {
    /// Every chunk but the last is read up to its recorded end; the last, up to `write`.
    chunks: VecDeque<(Chunk, usize)>,
    spare: Vec<Chunk>,
    /// The size of the chunks of long messages.
    long_bytes: usize,
    /// The next message to read, in the first chunk, and the end of that chunk's messages. If there is only one chunk, the end
    /// may be any place that `read` does not reach before the queue is empty. Null when there is no chunk yet.
    read: *mut u8,
    read_end: *mut u8,
    /// The next free byte of the last chunk, and its end. Null when there is no chunk yet.
    write: *mut u8,
    write_end: *mut u8,
    /// Messages ever pushed and not truncated, and messages ever popped. They are separate words, so that a push does not wait
    /// for a pop's store, or a pop for a push's.
    pushed: u64,
    popped: u64,
}

// SAFETY: the chunks are owned by the queue alone; nothing in it is tied to a thread.
unsafe impl Send for Queue {}

/// The first message of a queue: see [`Queue::front`].
pub struct Front {
    pub message: NonNull<Header>,
    /// One past the message's end.
    end: *mut u8,
    followers: Followers,
}

impl Front {
    /// # Safety
    /// `at` points to a whole message of a queue.
    #[inline(always)]
    unsafe fn at(at: *mut u8) -> Front {
        // SAFETY: guaranteed by the caller.
        unsafe {
            let message = NonNull::new_unchecked(at).cast::<Header>();
            let header = message.as_ref();
            Front { message, end: at.add(HEADER_BYTES + header.padded_len()), followers: Followers::of(header) }
        }
    }
}

/// A position to truncate a queue to: see [`Queue::truncate`].
#[derive(Clone, Copy)]
pub struct Mark {
    chunks: usize,
    write: *mut u8,
    pushed: u64,
}

// SAFETY: a mark is only ever used through the queue it was taken from.
unsafe impl Send for Mark {}

impl Default for Queue {
    fn default() -> Queue {
        Queue {
            chunks: VecDeque::new(),
            spare: Vec::new(),
            long_bytes: 0,
            read: std::ptr::null_mut(),
            read_end: std::ptr::null_mut(),
            write: std::ptr::null_mut(),
            write_end: std::ptr::null_mut(),
            pushed: 0,
            popped: 0,
        }
    }
}

impl Queue {
    /// Returns the number of messages in the queue.
    #[inline(always)]
    pub fn len(&self) -> usize {
        (self.pushed - self.popped) as usize
    }

    #[inline(always)]
    pub fn is_empty(&self) -> bool {
        self.read == self.write
    }

    /// Returns the size of the long messages in the queue. It may include one that has just left.
    #[inline(always)]
    pub fn long_bytes(&self) -> usize {
        if self.is_empty() { 0 } else { self.long_bytes }
    }

    /// Returns how many messages were ever pushed, minus those truncated.
    pub fn pushed(&self) -> u64 {
        self.pushed
    }

    /// Returns how many messages were ever popped.
    pub fn popped(&self) -> u64 {
        self.popped
    }

    /// Reserves room for one message of `payload_bytes`, if the last chunk has enough. The room is 8-aligned and uninitialised.
    /// The message already counts as queued, so the caller must write the header and the whole padded payload before anything
    /// else. The header's `lap` must be zero.
    #[inline(always)]
    pub fn reserve_here(&mut self, payload_bytes: usize) -> Option<*mut u8> {
        self.reserve_bytes(HEADER_BYTES + ((payload_bytes + 7) & !7))
    }

    #[inline(always)]
    fn reserve_bytes(&mut self, bytes: usize) -> Option<*mut u8> {
        let at = self.write;
        if (self.write_end as usize) - (at as usize) < bytes {
            return None;
        }
        // SAFETY: `bytes` are free between `write` and `write_end`, as checked just above.
        self.write = unsafe { at.add(bytes) };
        self.pushed += 1;
        Some(at)
    }

    /// Works like [`Queue::reserve_here`], but takes another chunk if necessary.
    pub fn reserve(&mut self, payload_bytes: usize) -> *mut u8 {
        if let Some(at) = self.reserve_here(payload_bytes) {
            return at;
        }
        self.grow(HEADER_BYTES + ((payload_bytes + 7) & !7));
        self.reserve_here(payload_bytes).expect("the new chunk has room")
    }

    #[cold]
    fn grow(&mut self, bytes: usize) {
        if let Some((chunk, end)) = self.chunks.back_mut() {
            *end = self.write as usize - chunk.as_ptr() as usize;
            if self.chunks.len() == 1 {
                self.read_end = self.write;
            }
        }
        let chunk = if bytes > CHUNK_BYTES {
            self.long_bytes += bytes;
            Chunk::new(bytes)
        } else {
            self.spare.pop().unwrap_or_else(|| Chunk::new(CHUNK_BYTES))
        };
        self.chunks.push_back((chunk, chunk.bytes));
        self.write = chunk.as_ptr();
        // SAFETY: one past the end of the chunk.
        self.write_end = unsafe { self.write.add(chunk.bytes) };
        if self.chunks.len() == 1 {
            (self.read, self.read_end) = (self.write, self.write_end);
        }
    }

    /// Copies a message in, without the lap that it may have from a ring.
    #[inline]
    pub fn push(&mut self, header: &Header, payload: &[u8]) {
        debug_assert_eq!(header.len(), payload.len());
        let at = self.reserve(payload.len());
        // SAFETY: `reserve` gave room for the header and the padded payload.
        unsafe {
            at.cast::<Header>().write(*header);
            (*at.cast::<Header>()).lap = 0;
            let body = at.add(HEADER_BYTES);
            if header.padded_len() > 0 {
                body.add(header.padded_len() - 8).cast::<u64>().write(0);
            }
            copy_payload(body, payload);
        }
    }

    /// Returns the oldest message. It stays valid until [`Queue::pop`], even while more are pushed. Its `lap` is the queue's.
    #[inline(always)]
    pub fn front(&mut self) -> Option<Front> {
        if self.is_empty() {
            return None;
        }
        if self.read == self.read_end {
            self.next_chunk();
        }
        // SAFETY: the queue is not empty, so there is a chunk, and `read` points to a complete message in it.
        Some(unsafe { Front::at(self.read) })
    }

    #[cold]
    fn next_chunk(&mut self) {
        let (done, _) = self.chunks.pop_front().expect("the message is in a later chunk");
        self.recycle(done);
        let (chunk, end) = *self.chunks.front().expect("the message is in a later chunk");
        // The processor cannot predict where the next chunk is.
        if let Some((after, _)) = self.chunks.get(1) {
            (0..PREFETCHED_BYTES).step_by(64).for_each(|at| prefetch(after.as_ptr().cast::<i8>().wrapping_add(at)));
        }
        self.read = chunk.as_ptr();
        // SAFETY: `end` is at most the chunk's length.
        self.read_end = unsafe { self.read.add(end) };
    }

    /// Returns the message after `front`, if there is a whole one in the same chunk.
    #[inline(always)]
    pub fn second(&self, front: &Front) -> Option<NonNull<Header>> {
        let there = !front.has_followers() && front.end != self.write && front.end != self.read_end;
        // SAFETY: the pointer is the end of a message, so it is not null.
        there.then(|| unsafe { NonNull::new_unchecked(front.end) }.cast())
    }

    /// Guesses the receiver of a message several places after `front`. The guess is right if the messages in between are as long
    /// as `front`. Use it only for a prefetch.
    #[inline(always)]
    pub fn far_ahead(&self, front: &Front) -> Option<ActorId> {
        let at = front.end.wrapping_add(PLACES_AHEAD * (front.end as usize - front.message.as_ptr() as usize));
        let inside = (at as usize) + HEADER_BYTES <= self.read_end as usize;
        // SAFETY: `at` is after `front` and before an end that is inside its chunk, all of whose bytes are initialised. It is
        // aligned, because messages and their lengths are multiples of eight bytes. Any bytes are a valid header.
        inside.then(|| unsafe { &*at.cast::<Header>() }.to())
    }

    /// Removes the message that [`Queue::front`] returned.
    #[inline(always)]
    pub fn pop(&mut self, front: Front) {
        if front.has_followers() {
            self.pop_to_follower(front);
            return;
        }
        debug_assert_eq!(front.message.as_ptr().cast(), self.read);
        self.popped += 1;
        self.read = front.end;
        if front.end == self.write {
            self.rewind();
        }
    }

    /// Restarts an empty queue at the head of its last chunk, where the cache is warm. Of a long message's chunk, only the end is
    /// used again.
    #[inline(always)]
    fn rewind(&mut self) {
        debug_assert_eq!(self.chunks.len(), 1, "a later chunk is made for a message, and goes with its last");
        let chunk = self.write_end as usize - CHUNK_BYTES;
        self.read = self.write.with_addr(chunk);
        self.write = self.read;
        self.read_end = self.write_end;
    }

    fn recycle(&mut self, chunk: Chunk) {
        if chunk.bytes > CHUNK_BYTES {
            self.long_bytes -= chunk.bytes;
            chunk.free();
        } else if self.spare.len() < SPARE_CHUNKS_MAX {
            self.spare.push(chunk);
        } else {
            chunk.free();
        }
    }

    /// Frees the last chunk of an empty queue, if it was a long message's.
    #[inline]
    pub fn shrink(&mut self) {
        if self.long_bytes > 0 && self.is_empty() {
            self.truncate(Mark { chunks: 0, write: std::ptr::null_mut(), pushed: self.pushed });
        }
    }

    /// Returns the current end of the queue. The mark is valid until the next `pop` of this queue.
    #[inline(always)]
    pub fn mark(&self) -> Mark {
        Mark { chunks: self.chunks.len(), write: self.write, pushed: self.pushed }
    }

    /// Discards everything pushed since `mark`.
    pub fn truncate(&mut self, mark: Mark) {
        while self.chunks.len() > mark.chunks {
            let (chunk, _) = self.chunks.pop_back().expect("there are more chunks than at the mark");
            self.recycle(chunk);
        }
        self.pushed = mark.pushed;
        self.write = mark.write;
        if let Some((chunk, end)) = self.chunks.back_mut() {
            *end = chunk.bytes;
            // SAFETY: one past the end of the chunk that `write` points into.
            self.write_end = unsafe { chunk.as_ptr().add(chunk.bytes) };
            if self.chunks.len() == 1 {
                self.read_end = self.write_end;
            }
        } else {
            let null = std::ptr::null_mut();
            (self.write_end, self.read, self.read_end) = (null, null, null);
        }
    }

    /// Removes messages from the front for as long as `take` returns true.
    pub fn drain(&mut self, mut take: impl FnMut(&Header, &[u8]) -> bool) {
        while let Some(front) = self.front() {
            // SAFETY: a whole message lies at `front` until it is popped.
            let (header, payload) = unsafe { parts(front.message) };
            if !take(&without_lap(header), payload) {
                return;
            }
            self.pop(front);
            self.shrink();
        }
    }

    /// Calls `f` on every message, oldest first.
    pub fn for_each(&self, mut f: impl FnMut(&Header, &[u8])) {
        let (mut at, mut left) = (self.read, self.len());
        for (number, (chunk, end)) in self.chunks.iter().enumerate() {
            if number > 0 {
                at = chunk.as_ptr();
            }
            let end = chunk.as_ptr() as usize + end;
            while left > 0 && (at as usize) < end {
                // SAFETY: messages are left and this chunk's end is not reached, so a message starts here.
                at = unsafe { Front::at(at) }.for_each_in_burst(|header, payload| {
                    f(header, payload);
                    left -= 1;
                });
            }
        }
    }
}

/// Returns the header and the payload of a message in place.
///
/// # Safety
/// `at` points to a header that is followed by its payload, and both stay unchanged as long as the result lives.
#[inline(always)]
pub unsafe fn parts<'a>(at: NonNull<Header>) -> (&'a Header, &'a [u8]) {
    // SAFETY: guaranteed by the caller.
    unsafe {
        let header = at.as_ref();
        let payload = std::slice::from_raw_parts(at.as_ptr().add(1).cast::<u8>(), header.len());
        (header, payload)
    }
}

/// Starts to load the cache line at an address, which need not be valid.
#[inline(always)]
#[allow(clippy::not_unsafe_ptr_arg_deref, reason = "a prefetch does not dereference its address")]
pub fn prefetch(at: *const i8) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: a prefetch does not access memory, whatever the address.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(at);
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = at;
}

#[inline(always)]
fn without_lap(header: &Header) -> Header {
    let mut header = *header;
    header.lap = 0;
    header
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.chunks.drain(..).for_each(|(chunk, _)| chunk.free());
        self.spare.drain(..).for_each(Chunk::free);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hlc::Hlc;
    use crate::message::Kind;

    fn header(stamp: u64, len: usize) -> Header {
        Header::new(Kind::Tell, ActorId::default(), ActorId::default(), len, Hlc(stamp))
    }

    #[test]
    fn what_goes_in_comes_out_in_order_across_chunks() {
        let mut queue = Queue::default();
        let (mut pushed, mut popped) = (0u64, 0u64);
        for round in 0..200u64 {
            for _ in 0..round * 7 % 101 {
                let len = (pushed % 300) as usize;
                queue.push(&header(pushed, len), &vec![pushed as u8; len]);
                pushed += 1;
            }
            for _ in 0..round * 5 % 97 {
                let Some(front) = queue.front() else { break };
                let (h, payload) = unsafe { parts(front.message) };
                assert_eq!(h.hlc, popped);
                assert!(payload.iter().all(|b| *b == popped as u8));
                queue.pop(front);
                popped += 1;
            }
        }
        queue.drain(|h, _| {
            assert_eq!(h.hlc, popped);
            popped += 1;
            true
        });
        assert_eq!(pushed, popped);
        assert!(queue.is_empty());
    }

    #[test]
    fn truncating_forgets_only_what_came_after_the_mark() {
        for before in [0u64, 1, 300, 700] {
            let mut queue = Queue::default();
            (0..before).for_each(|i| queue.push(&header(i, 24), &[0; 24]));
            let mark = queue.mark();
            (0..1000).for_each(|i| queue.push(&header(9_000 + i, 24), &[0; 24]));
            queue.truncate(mark);
            assert_eq!(queue.len(), before as usize);
            (before..before + 500).for_each(|i| queue.push(&header(i, 24), &[0; 24]));
            let mut seen = 0;
            queue.for_each(|h, _| {
                assert_eq!(h.hlc, seen);
                seen += 1;
            });
            assert_eq!(seen, before + 500);
            let mut next = 0;
            queue.drain(|h, _| {
                assert_eq!(h.hlc, next);
                next += 1;
                true
            });
            assert_eq!(next, before + 500);
        }
    }

    #[test]
    fn a_message_stays_in_place_while_others_are_pushed() {
        let mut queue = Queue::default();
        queue.push(&header(1, 8), &[7; 8]);
        let front = queue.front().unwrap();
        (0..5_000).for_each(|i| queue.push(&header(i, 60), &[1; 60]));
        let (h, payload) = unsafe { parts(front.message) };
        assert_eq!((h.hlc, payload), (1, &[7u8; 8][..]));
    }
}
