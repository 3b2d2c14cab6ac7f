//! The source of every choice in a run: its seed.
//!
//! Each part of the world draws from its own stream, so that a change in one part (a device that takes one more step)
//! does not shift the choices of the others. TLS gets its randomness through statics, so that stream is thread-local: a
//! thread runs one simulation at a time.

use std::cell::RefCell;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

/// The parts of the world that draw numbers.
#[derive(Clone, Copy, Debug)]
#[repr(u64)]
pub enum Stream {
    Secrets = 1,
    Network = 2,
    Device = 3,
    Plan = 4,
    Disk = 5,
    /// The mishaps of nodes, and their times.
    Chaos = 6,
    /// Messages between nodes, when they do not travel as datagrams.
    Wires = 7,
    /// Shard moves. Each start of a node adds its number.
    Moves = 2 << 32,
    /// Clients; each adds its own number.
    Client = 1 << 32,
    /// The clients' reads of journals. Each client adds its own number.
    ObservedTime = 3 << 32,
    /// Snapshots, feeds and edits. Each adds its own number.
    Tables = 4 << 32,
}

/// A random number generator, determined by a seed and a stream.
#[derive(Clone, Debug)]
pub struct Random(ChaCha8Rng);

impl Random {
    pub fn new(seed: u64, stream: Stream, number: u64) -> Random {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        rng.set_stream(stream as u64 + (number << 8));
        Random(rng)
    }

    pub fn fill(&mut self, bytes: &mut [u8]) {
        self.0.fill_bytes(bytes);
    }

    pub fn word(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a number from 0 up to, but not including, `bound`, which must not be 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        // The modulo bias is too small for any scenario to notice.
        self.0.next_u64() % bound
    }

    /// Returns a number from `low` to `high`, inclusive.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high - low + 1)
    }

    pub fn per_mille(&mut self, chance: u64) -> bool {
        self.below(1000) < chance
    }

    pub fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len() as u64) as usize]
    }
}

thread_local! {
    static SECRETS: RefCell<Random> = RefCell::new(Random::new(0, Stream::Secrets, 0));
}

/// Reseeds the stream of this thread's secrets.
pub fn seed_secrets(seed: u64) {
    SECRETS.with(|secrets| *secrets.borrow_mut() = Random::new(seed, Stream::Secrets, 0));
}

/// Fills `bytes` from the stream of this thread's secrets.
pub fn secrets(bytes: &mut [u8]) {
    SECRETS.with(|secrets| secrets.borrow_mut().fill(bytes));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_and_a_stream_determine_the_numbers() {
        let take = |seed, stream, number| {
            let mut random = Random::new(seed, stream, number);
            [0; 4].map(|_: u8| random.word())
        };
        assert_eq!(take(7, Stream::Network, 0), take(7, Stream::Network, 0));
        assert_ne!(take(7, Stream::Network, 0), take(8, Stream::Network, 0));
        assert_ne!(take(7, Stream::Network, 0), take(7, Stream::Device, 0));
        assert_ne!(take(7, Stream::Client, 1), take(7, Stream::Client, 2));
    }
}
