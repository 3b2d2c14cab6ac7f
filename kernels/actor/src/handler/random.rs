//! Random numbers for handlers, which are the same when a message is run again.
//!
//! After a crash, a message may get another stamp and another ticket, and its handler may see another time. Three things stay the
//! same, and form the seed: the actor's id, its count of handled messages (which checkpoints store), and the bytes of the message.
//! The generator is SplitMix64 (Steele, Lea and Flood, 2014). `kernels/cuda/random.cuh` is the counterpart for ring kernels.

use crate::id::{ActorId, Form};

const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

/// The generator for one run of a handler. The seed is computed when the first number is drawn.
pub(crate) struct Dice<'a> {
    /// Which of the actor's messages this is, from 1.
    number: u64,
    payload: &'a [u8],
    position: Option<u64>,
}

impl<'a> Dice<'a> {
    #[inline(always)]
    pub(crate) fn new(number: u64, payload: &'a [u8]) -> Dice<'a> {
        Dice { number, payload, position: None }
    }

    /// Returns the form of the actor's key, which is stored with the number of its messages.
    #[inline(always)]
    pub(crate) fn form(&self) -> Form {
        Form::split(self.number).1
    }

    /// Draws the next number for the actor `id`.
    #[inline]
    pub(crate) fn draw(&mut self, id: ActorId) -> u64 {
        let position = self.position.unwrap_or_else(|| seed(id, self.number, self.payload));
        self.position = Some(position.wrapping_add(GAMMA));
        mix(position)
    }
}

fn seed(id: ActorId, number: u64, payload: &[u8]) -> u64 {
    let words = payload.chunks(8).map(|bytes| bytes.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)));
    [id.key.0, id.type_id.0.into(), Form::split(number).0]
        .into_iter()
        .chain(words)
        .fold(0, |seed, word| mix(seed ^ word))
}

#[inline]
fn mix(word: u64) -> u64 {
    let word = word.wrapping_add(GAMMA);
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;
    use crate::id::{Key, TypeId};

    #[test]
    fn the_generator_is_splitmix64() {
        let mut dice = Dice { position: Some(0), ..Dice::new(1, &[]) };
        let drawn = [(); 2].map(|()| dice.draw(ActorId::default()));
        assert_eq!(drawn, [0xe220_a839_7b1d_cdaf, 0x6e78_9e6a_a1b9_65f4]);
    }

    #[test]
    fn neighbouring_actors_messages_and_calls_share_no_number_and_no_bit_is_biased() {
        let mut all = HashSet::new();
        for case in 0..1u64 << 12 {
            let [type_id, key, number, tag] = [0, 3, 6, 9].map(|shift| case >> shift & 7);
            let payload = (tag as u32).to_le_bytes();
            let mut dice = Dice::new(number, &payload);
            all.extend([(); 4].map(|()| dice.draw(ActorId::new(TypeId(type_id as u32), Key(key)))));
        }
        assert_eq!(all.len(), 1 << 14);
        for bit in 0..64 {
            // Five standard deviations.
            let ones = all.iter().filter(|number| *number >> bit & 1 == 1).count();
            assert!(ones.abs_diff(1 << 13) < 320, "bit {bit} is set in {ones}");
        }
    }
}
