//! Packed messages, which workers take from clients.

use ringhold::{Map, Ring, Set, Text};
use ringhold_actor::actor::Actor;
use ringhold_actor::json::{self, TypeNames};
use ringhold_actor::plain::Plain;
use ringhold_actor::schema::packed::payload::{self, Codec};
use serde_json::json;

use super::fuzzer::{self, Mutator};

#[ringhold::actor(key = Text<10>)]
mod shop {
    pub struct State {}

    pub struct Line {
        pub price: Option<f64>,
        pub is_gift: bool,
        pub note: Text<300>,
    }

    pub enum Message {
        Order {
            lines: Map<Text<20>, Line, 50>,
            coupons: Set<u32, 9>,
        },
        /// An absent page takes one byte, and unpacks to 4 kB.
        Pages {
            pages: Ring<Option<Text<4_000>>, 200>,
        },
        Clear,
    }

    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

#[test]
fn a_packed_message_is_refused_or_unpacks_to_a_valid_one() {
    let ty = shop::Actor::schema().message;
    let codec = Codec::of(&ty);
    let samples = std::thread::scope(|scope| {
        let samples = || {
            let line = |price| shop::Line { price, is_gift: true, note: Text::new("wrap it").unwrap() };
            let mut lines = Map::new();
            assert!(lines.insert(Text::new("tea").unwrap(), line(Some(2.5))));
            assert!(lines.insert(Text::new("cup").unwrap(), line(None)));
            let pages: Ring<_, 200> = [None, Text::new("one").ok(), None].into_iter().collect();
            let coupons: Set<u32, 9> = Set::new();
            [shop::Message::Order { lines, coupons }, shop::Message::Pages { pages }, shop::Message::Clear]
                .iter()
                .map(|message| {
                    let mut plain = message.to_bytes();
                    plain.resize(ty.size(), 0);
                    codec.pack(&plain).into_owned()
                })
                .collect::<Vec<_>>()
        };
        std::thread::Builder::new().stack_size(64 << 20).spawn_scoped(scope, samples).unwrap().join().unwrap()
    });
    fuzzer::run(5_000, |mutator| {
        let packed = mutated(&samples, mutator);
        let unpacked = codec.unpack(&packed);
        assert_eq!(unpacked, payload::unpack(&ty, &packed));
        let Some(plain) = unpacked.ok().filter(|_| payload::is_packed(&packed)) else { return false };
        assert!(ty.accepts(&plain) && plain.len() <= ty.size() + packed.len());
        assert!(codec.pack(&plain).len() <= packed.len());
        true
    });
}

#[test]
fn a_message_that_grows_is_refused_or_unpacks_to_a_valid_one() {
    let source = "#[ringhold::actor(key = Text<10>)] pub mod shop {
        pub struct State {}
        pub enum Message { Order { lines: Dict<String, List<Option<String>>>, coupons: Set<u32>, flags: List<bool> } }
        pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    }";
    let ty = ringhold_source::check(source).unwrap().remove(0).schema.message;
    let names = TypeNames::default();
    let order = json!({"Order": {"lines": {"tea": ["green", null], "": []}, "coupons": [7, 9], "flags": [true]}});
    let samples = [payload::packed(&ty, json::to_bytes(&ty, &order, &names).unwrap())];
    fuzzer::run(5_000, |mutator| {
        let packed = mutated(&samples, mutator);
        let Ok(plain) = payload::unpack(&ty, &packed) else { return false };
        // A payload that is not packed has handles that a client has chosen.
        let is_value = json::from_bytes(&ty, &plain, &names).is_some();
        assert!(is_value || !payload::is_packed(&packed));
        assert!(payload::pack(&ty, &plain).len() <= packed.len().max(plain.len() + 8));
        is_value
    });
}

fn mutated(samples: &[Vec<u8>], mutator: &mut Mutator) -> Vec<u8> {
    let mut packed = samples[mutator.below(samples.len())].clone();
    mutator.bytes(&mut packed);
    if mutator.below(4) > 0 {
        packed.resize(packed.len().next_multiple_of(4).max(4), 0);
        let marker = 0xfe00_0000 | packed.len() as u32;
        packed[..4].copy_from_slice(&marker.to_le_bytes());
    }
    packed
}
