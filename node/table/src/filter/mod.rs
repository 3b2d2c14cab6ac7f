//! Filters, which select rows.

mod constant;
mod parse;

use std::cmp::Ordering;

use ringhold_actor::id::NameBuffer;
use ringhold_actor::schema::Type;

use self::constant::Constant;
use crate::Row;
use crate::error::Error;
use crate::path::Place;
use crate::reader::{Comparable, Reader};

/// A condition on rows, such as `balance < 0 and status != Closed`, compiled for one state type.
///
/// Null follows SQL's logic: a comparison with it is unknown, so is the negation of that, and a row matches only if the whole
/// condition is true.
#[derive(Clone, Debug)]
pub struct Filter(Condition);

#[derive(Clone, Debug)]
enum Condition {
    All(Vec<Condition>),
    Any(Vec<Condition>),
    Not(Box<Condition>),
    /// The state has the value.
    Present(Place),
    /// The scalar is not null.
    Readable(Reader),
    /// The scalar equals one of the constants, which are sorted.
    OneOf(Reader, Vec<Constant>),
    /// The scalar is on this side of the constant.
    Beyond {
        reader: Reader,
        constant: Constant,
        side: Ordering,
        or_equal: bool,
    },
}

impl Filter {
    /// Compiles a filter for rows with this state.
    ///
    /// # Errors
    /// If the text is blank, is not a filter, does not fit the state, or has more than 4 KiB or 64 comparisons.
    pub fn parse(text: &str, state: &Type) -> Result<Filter, Error> {
        parse::condition(text, state).map(Filter)
    }

    /// Returns whether the condition is true for a row. It does not allocate.
    ///
    /// # Panics
    /// If the row's state is shorter than the type that the filter was compiled for.
    pub fn matches(&self, row: &Row) -> bool {
        self.0.truth(row) == Some(true)
    }
}

impl Condition {
    /// Evaluates the condition. `None` means unknown.
    fn truth(&self, row: &Row) -> Option<bool> {
        let mut name = NameBuffer::default();
        match self {
            Condition::All(parts) => combine(parts, row, false),
            Condition::Any(parts) => combine(parts, row, true),
            Condition::Not(inner) => inner.truth(row).map(|truth| !truth),
            Condition::Present(place) => Some(place.locate(row.state).is_some()),
            Condition::Readable(reader) => Some(reader.read(row, &mut name).is_some()),
            Condition::OneOf(reader, constants) => {
                let value = reader.read(row, &mut name)?;
                Some(constants.binary_search_by(|constant| constant.compare(value)).is_ok())
            }
            Condition::Beyond { reader, constant, side, or_equal } => Some(match reader.read(row, &mut name)? {
                Comparable::Float(float) if float.is_nan() => false,
                value => {
                    let found = constant.compare(value).reverse();
                    found == *side || *or_equal && found.is_eq()
                }
            }),
        }
    }

    fn negated_if(self, is_negated: bool) -> Condition {
        if is_negated { Condition::Not(Box::new(self)) } else { self }
    }
}

/// Evaluates `and`, which one false part decides, or `or`, which one true part decides.
fn combine(parts: &[Condition], row: &Row, decisive: bool) -> Option<bool> {
    let mut result = Some(!decisive);
    for part in parts {
        match part.truth(row) {
            Some(truth) if truth == decisive => return Some(decisive),
            Some(_) => {}
            None => result = None,
        }
    }
    result
}
