//! A queue, a map and a set with fixed capacities, for states, messages and replies.
//!
//! Handlers have the same methods on every device (`kernels/compiler/src/front/sequences.rs`). Both implementations follow two
//! rules:
//! - An unused slot is zero, so that a removed `Asker` or `Timer` is no longer found in the state.
//! - All counts are valid: a length is clamped to the capacity, and a slot number is taken modulo the capacity. So no message can
//!   make a device read outside a collection.

mod map;
mod ring;
mod set;

pub use map::Map;
pub use ring::Ring;
pub use set::Set;

use crate::schema::{Field, Struct, Type};

fn describe<const N: usize>(name: String, size: usize, align: usize, fields: [(&str, usize, Type); N]) -> Type {
    let fields = fields.map(|(name, offset, ty)| Field::new(name, offset as u32, ty));
    Type::Struct(Struct { name, size: size as u32, align: align as u32, fields: fields.into() })
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::id::Key;
    use crate::plain::Plain;

    #[test]
    fn a_ring_and_a_map_do_what_the_standard_ones_do_within_their_capacity() {
        let (mut ring, mut queue) = (Ring::<u16, 3>::new(), VecDeque::new());
        let (mut map, mut entries) = (Map::<u8, u16, 3>::new(), Vec::<(u8, u16)>::new());
        for step in 0..2_000u16 {
            let random = Key(step.into()).mix() >> 32;
            let key = (random >> 8) as u8 % 5;
            let at = entries.iter().position(|(other, _)| *other == key);
            if random.is_multiple_of(3) {
                assert_eq!(ring.pop(), queue.pop_front());
                assert_eq!(map.remove(&key), at.map(|at| entries.remove(at).1));
            } else {
                queue.push_back(step);
                assert_eq!(ring.push(step), if queue.len() > 3 { queue.pop_front() } else { None });
                assert_eq!(map.insert(key, step), at.is_some() || entries.len() < 3);
                match at {
                    Some(at) => entries[at].1 = step,
                    None => entries.extend((entries.len() < 3).then_some((key, step))),
                }
            }
            assert!(ring.iter().eq(&queue) && (ring.first(), ring.last()) == (queue.front(), queue.back()));
            assert!(map.iter().eq(entries.iter().map(|(key, value)| (key, value))));
        }
        ring.clear();
        (0..5).for_each(|key| _ = map.remove(&key));
        assert!([ring.to_bytes(), map.to_bytes()].concat().iter().all(|byte| *byte == 0), "free slots are zero");
    }

    #[test]
    fn a_set_holds_each_item_once_in_the_order_of_insertion() {
        let mut set = Set::<(u8, bool), 3>::new();
        let inserted = [(2, true), (1, true), (2, true), (2, false), (3, true)].map(|item| set.insert(item));
        assert_eq!(inserted, [true, true, true, true, false]);
        assert!(set.remove(&(2, true)) && !set.remove(&(2, true)));
        assert_eq!(format!("{set:?}"), "{(1, true), (2, false)}");
        assert!(set.remove(&(1, true)) && set.remove(&(2, false)));
        assert!(set.to_bytes().iter().all(|byte| *byte == 0), "free slots are zero");
    }

    #[test]
    fn counts_beyond_the_capacity_reach_nothing_outside() {
        let mut ring = Ring::<u8, 3>::from_bytes(&[[0xff; 8].as_slice(), &[1, 2, 3, 0]].concat()).unwrap();
        assert_eq!((ring.push(4), format!("{ring:?}")), (Some(1), "[2, 3, 4]".into()));
        let mut map = Map::<u8, u8, 2>::from_bytes(&[0xff, 0xff, 0xff, 0xff, 1, 2, 3, 4]).unwrap();
        assert_eq!((map.insert(9, 9), map.remove(&1), format!("{map:?}")), (false, Some(3), "{2: 4}".into()));
    }
}
