//! The rules for values that go beyond their encoding. Handlers keep them, so only bytes from outside need a check.
//!
//! A device checks the same rules for each message: see `kernels/compiler/src/front/validity.rs`.

use std::collections::HashSet;

use super::{Collection, Field, Shape, Type};
use crate::decimal::Decimal;
use crate::plain::Plain;
use crate::time::{Date, Kind};

impl Type {
    /// Returns whether the type [accepts](Type::accepts) these bytes, every decimal and date is within its range, and no set or
    /// `Dict` has a key twice.
    pub fn is_valid(&self, bytes: &[u8]) -> bool {
        self.accepts(bytes) && self.keeps_rules(bytes)
    }

    fn keeps_rules(&self, bytes: &[u8]) -> bool {
        let all = |fields: &[Field]| fields.iter().all(|field| field.ty.keeps_rules(&bytes[field.offset as usize..]));
        let entries = |of: &Collection| {
            let cell =
                |slot: usize, column: usize| of.columns[column].1.keeps_rules(&bytes[of.offset(bytes, column, slot)..]);
            of.slots(bytes).all(|slot| (0..of.columns.len()).all(|column| cell(slot, column)))
        };
        match self.shape() {
            Shape::Decimal => Decimal::from_bytes(bytes).is_some_and(Decimal::is_valid),
            Shape::Time(Kind::Date) => i64::from_bytes(bytes).is_some_and(|days| Date::DAYS.contains(&days)),
            Shape::Scalar(_) | Shape::ActorId | Shape::Text(_) | Shape::String | Shape::Time(_) => true,
            Shape::Array(item, length) => {
                item.scalar().is_some() || (0..length).all(|at| item.keeps_rules(&bytes[at * item.size()..]))
            }
            Shape::Map(of) if !of.grows() => entries(&of),
            Shape::Ring(of) => entries(&of),
            Shape::Map(of) | Shape::Set(of) => entries(&of) && of.repeated_key(bytes).is_none(),
            Shape::Tuple(_) | Shape::Struct(_) => all(self.fields()),
            Shape::Option(some) => bytes[0] == 0 || all(std::slice::from_ref(some)),
            Shape::Enum(of) => u32::from_bytes(bytes).is_some_and(|tag| all(&of.variants[tag as usize].fields)),
        }
    }
}

impl Collection<'_> {
    /// Returns the offset of the first key that equals an earlier one.
    pub(super) fn repeated_key(&self, bytes: &[u8]) -> Option<usize> {
        let (ty, mut seen) = (self.columns[0].1, HashSet::new());
        self.slots(bytes).map(|slot| self.offset(bytes, 0, slot)).find(|at| !seen.insert(ty.meaning(&bytes[*at..])))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collections::{Ring, Set};

    fn is_valid<T: Plain>(value: T) -> bool {
        T::describe().is_valid(&value.to_bytes())
    }

    #[test]
    fn values_that_no_handler_could_make_are_invalid() {
        assert!(is_valid((Decimal::new(-1250, 2), Date::from_days(-719_162), Set { len: 2, keys: [1u8, 2, 2] })));
        assert!(!is_valid(Some(Decimal::of_words(10u64.pow(18), 0))));
        assert!(!is_valid([Decimal::ZERO, Decimal::of_words(0, 10u64.pow(10))]));
        assert!(!is_valid(Ok::<_, u8>(Decimal::of_words(1, 100_000 << 40))));
        assert!(!is_valid([Date { days: -719_163 }].into_iter().collect::<Ring<Date, 2>>()));
        assert!(!is_valid((0u8, Set { len: 3, keys: [1u8, 2, 2] })));
    }
}
