use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use super::*;
use crate::collections::{Map, Ring, Set};
use crate::id::{ActorId, Key, KeyType, TypeId};
use crate::plain::Plain;
use crate::schema::{Schema, Shape};
use crate::text::Text;

type Lines = Map<Text<20>, (u8, Option<f64>), 5>;
type Nested = Ring<(Ring<u16, 200>, Result<Text<300>, [bool; 3]>), 3>;
type Everything = (Lines, Nested, (Set<ActorId, 4>, [Text<3>; 2], Ring<f32, 4>));

fn packed<T: Plain>(value: T) -> Vec<u8> {
    let mut packed = Vec::new();
    Packing::of(&T::describe()).pack(&value.to_bytes(), &mut packed);
    packed
}

/// Writes a random value that a handler could make.
fn fill(ty: &Type, random: &mut ChaCha8Rng, zeros: &mut [u8]) {
    let mut below = |bound: usize| random.next_u32() as usize % bound;
    match (ty, ty.shape()) {
        (_, Shape::Text(capacity)) => {
            let len = below(capacity + 1);
            random.fill_bytes(&mut zeros[..len]);
        }
        (_, Shape::Ring(of) | Shape::Map(of) | Shape::Set(of)) => {
            of.set_len(zeros, below(of.capacity + 1));
            if let Some(at) = of.head_at {
                zeros[at] = below(of.capacity) as u8;
            }
            for slot in of.slots(zeros) {
                for (column, (_, item)) in of.columns.iter().enumerate() {
                    let at = of.offset(zeros, column, slot);
                    fill(item, random, &mut zeros[at..]);
                }
            }
        }
        (Type::Enum(of), _) => {
            zeros[0] = below(of.variants.len()) as u8;
            for field in &of.variants[usize::from(zeros[0])].fields {
                fill(&field.ty, random, &mut zeros[field.offset as usize..]);
            }
        }
        (Type::Struct(of), _) => {
            for field in &of.fields {
                fill(&field.ty, random, &mut zeros[field.offset as usize..]);
            }
        }
        (Type::Array(item, count), _) => {
            for index in 0..*count as usize {
                fill(item, random, &mut zeros[index * item.size()..]);
            }
        }
        (Type::Bool, _) => zeros[0] = below(2) as u8,
        (Type::ActorId, _) => random.fill_bytes(&mut zeros[..12]),
        // Without its last byte, a float is no NaN.
        (Type::F32 | Type::F64, _) => random.fill_bytes(&mut zeros[..ty.size() - 1]),
        _ => random.fill_bytes(&mut zeros[..ty.size()]),
    }
}

/// Returns a random state, plain and packed.
fn sample(ty: &Type, packing: &Packing, random: &mut ChaCha8Rng) -> (Vec<u8>, Vec<u8>) {
    let mut plain = vec![0; ty.size()];
    fill(ty, random, &mut plain);
    let mut packed = Vec::new();
    packing.pack(&plain, &mut packed);
    (plain, packed)
}

#[test]
fn unpacking_restores_the_exact_bytes() {
    let ty = Everything::describe();
    let packing = Packing::of(&ty);
    for seed in 0..2_000 {
        let (plain, packed) = sample(&ty, &packing, &mut ChaCha8Rng::seed_from_u64(seed));
        assert_eq!(packing.plain(Stored::Packed(&packed), &mut vec![9; 7]), Ok(&plain[..]), "seed {seed}");
    }
}

#[test]
fn damaged_bytes_are_refused_or_give_a_value_that_a_handler_may_run_on() {
    let ty = Everything::describe();
    let packing = Packing::of(&ty);
    let mut refused = 0;
    for seed in 0..20_000 {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        let (_, mut packed) = sample(&ty, &packing, random);
        let at = random.next_u32() as usize % packed.len();
        match seed % 4 {
            0 => packed[at] ^= 1 << (random.next_u32() % 8),
            1 => packed[at] = random.next_u32() as u8,
            2 => drop(packed.splice(at..at, [0xff; 6])),
            _ => packed.truncate(at),
        }
        match packing.plain(Stored::Packed(&packed), &mut Vec::new()) {
            Ok(plain) => assert!(seed % 4 != 3 && ty.accepts(plain), "seed {seed}"),
            Err(Invalid) => refused += 1,
        }
    }
    assert!((10_000..19_000).contains(&refused), "{refused}");
}

#[test]
fn counts_beyond_a_capacity_are_refused() {
    let packing = Packing::of(&Ring::<Text<2>, 3>::describe());
    let is_valid = |packed: &[u8]| packing.plain(Stored::Packed(packed), &mut Vec::new()).is_ok();
    assert!(is_valid(&[2, 3, 0, 0, 2, b'a', b'b']));
    for packed in
        [&[3, 0][..], &[0, 4, 0, 0, 0, 0], &[0, 1, 3, 1, 2, 3], &[0, 0xff, 0xff, 0xff, 0xff, 0x7f], &[0, 0, 0]]
    {
        assert!(!is_valid(packed), "{packed:?}");
    }
}

/// Stored data has these bytes.
#[test]
fn the_format_is_the_documented_one() {
    let text = |text: &str| Text::<200>::new(text).unwrap();
    assert_eq!(packed((1u8, 0x0302u16, true)), [1, 2, 3, 1]);
    assert_eq!(packed(ActorId::new(TypeId(2), Key(1))), [1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0]);
    assert_eq!(packed([text("ab"), text("")]), [2, b'a', b'b', 0]);
    assert_eq!(packed(text(&"x".repeat(130)))[..3], [0x82, 1, b'x']);
    assert_eq!(packed([None, Some(7u8)]), [0, 1, 7]);
    assert_eq!(packed((1..=5).collect::<Ring<u8, 3>>()), [2, 3, 3, 4, 5]);
    assert_eq!(packed(Set::<u8, 9> { len: 2, keys: [4, 5, 0, 0, 0, 0, 0, 0, 0] }), [2, 4, 5]);
    let mut map = Map::<u8, u16, 9>::new();
    assert!(map.insert(1, 10) && map.insert(2, 20));
    assert_eq!(packed(map), [2, 1, 2, 10, 0, 20, 0]);
}

#[test]
fn the_key_comes_first() {
    let unit = <()>::describe();
    let state = Type::structure("State", 2, 2, &[("count", 0, u16::describe, None)]);
    let schema = Schema {
        name: "a".into(),
        about: String::new(),
        threads_per_actor: 1,
        state,
        message: unit.clone(),
        reply: unit,
    };
    let state = schema.with_key(KeyType::Text(5)).state;
    let (packing, plain) = (Packing::of(&state), *b"\x07\0ada\0\0\0");
    let mut packed = Vec::new();
    packing.pack(&plain, &mut packed);
    assert_eq!((&packed[..], key_text(&packed)), (&b"\x03ada\x07\0"[..], &b"ada"[..]));
    assert_eq!(packing.plain(Stored::Packed(&packed), &mut Vec::new()), Ok(&plain[..]));
}

#[test]
fn bytes_that_handlers_ignore_do_not_change_the_packed_form() {
    let pack = |ty: Type, plain: &[u8]| {
        let mut packed = Vec::new();
        Packing::of(&ty).pack(plain, &mut packed);
        packed
    };
    assert_eq!(pack(f32::describe(), &[0xff; 4]), f32::NAN.to_bytes());
    assert_eq!(pack(<[f64; 1]>::describe(), &[0xff; 8]), f64::NAN.to_bytes());
    assert_eq!(pack(Option::<u32>::describe(), &[0, 0, 0, 0, 9, 9, 9, 9]), [0]);
    assert_eq!(pack(<(u8, u16)>::describe(), &[1, 9, 2, 0]), [1, 2, 0]);
    assert_eq!(pack(Ring::<u8, 3>::describe(), &[4, 0, 0, 0, 9, 0, 0, 0, 1, 2, 3, 0]), [1, 3, 2, 3, 1]);
}

#[test]
fn only_large_states_that_can_shrink_are_stored_packed() {
    fn is_used<T: Plain>() -> bool {
        Packing::of(&T::describe()).is_used()
    }
    assert!(is_used::<Text<513>>() && is_used::<(Ring<u64, 100>, [u64; 50])>() && is_used::<Option<[u8; 600]>>());
    assert!(!is_used::<Text<512>>() && !is_used::<[u64; 1000]>() && !is_used::<(Text<100>, [f32; 200])>());
}

/// Returns a message with a key of five bytes, whose second variant has the value.
fn message_with<T: Plain>() -> Type {
    let (unit, message) = (<()>::describe(), Option::<T>::describe());
    let state = Type::structure("State", 0, 1, &[]);
    let schema = Schema { name: "a".into(), about: String::new(), threads_per_actor: 1, state, message, reply: unit };
    schema.with_key(KeyType::Text(5)).message
}

/// Stored data has these bytes.
#[test]
fn a_packed_message_has_the_documented_format_and_keeps_its_trailer() {
    let ty = message_with::<Text<4_000>>();
    let plain = [&Text::<4_000>::new("hi").ok().to_bytes()[..], b"ada\0\0\0\0\0", b"trailer"].concat();
    let packed = payload::pack(&ty, &plain);
    assert_eq!(packed[..], *b"\x14\0\0\xfe\x01\0\0\0ada\0\0\0\0\0\x02hi\0trailer");
    assert_eq!((payload::tag(&packed), payload::tag(&plain)), (Some(1), Some(1)));
    for form in [&packed[..], &plain] {
        assert_eq!(payload::trailer(form, ty.size()), Some(&b"trailer"[..]));
        assert_eq!(payload::unpack(&ty, form).unwrap(), plain);
        assert_eq!(payload::pack(&ty, form), packed);
    }
    let small = message_with::<Text<3_000>>();
    assert!(!payload::Codec::of(&small).is_used() && payload::unpack(&small, &packed).is_err());
}

#[test]
fn a_message_unpacks_to_its_exact_bytes_and_never_grows() {
    let ty = message_with::<(Everything, [Everything; 2])>();
    let codec = payload::Codec::of(&ty);
    for seed in 0..300 {
        let mut plain = vec![0; ty.size()];
        fill(&ty, &mut ChaCha8Rng::seed_from_u64(seed), &mut plain);
        let packed = codec.pack(&plain);
        assert!(payload::is_packed(&packed) && packed.len() < plain.len());
        assert_eq!(codec.unpack(&packed).unwrap(), plain, "seed {seed}");
    }
    // Counts would make this one larger than its layout.
    let ty = message_with::<[Text<1>; 4_000]>();
    let full = [&[1, 0, 0, 0][..], &[b'x'; 4_008]].concat();
    assert_eq!(payload::pack(&ty, &full), full);
}
