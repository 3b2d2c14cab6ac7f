//! Lines that handlers log: `ctx.log("sold {} at {}", quantity, price)`.
//!
//! A device writes only the line's index and its values. The node takes the text from the actor's type. Lines travel the same way
//! as traces, so logging never waits.

use crate::plain::Plain;

/// The maximum number of values in a line.
pub const VALUES_MAX: usize = 3;
/// The maximum number of lines that one run of a handler can log. Further lines are dropped.
pub const LINES_PER_RUN: usize = 4;
/// The maximum number of lines that a worker can log in a millisecond. Further lines are dropped.
pub const LINES_PER_MS: u32 = 16;

/// A line without its text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogLine {
    /// The low bits hold the line's index among the actor type's lines. Above them, three bits for each value hold the value's
    /// kind.
    pub which: u32,
    /// The values, encoded by [`Logged::word`].
    pub values: [u64; VALUES_MAX],
}

/// The bits of [`LogLine::which`] that hold the index.
const PLACE_BITS: u32 = 12;

/// A value that can be logged. It is encoded as in `word_of` of `kernels/cuda/log_line.cuh`.
pub trait Logged {
    /// The three-bit code of the value's kind.
    const KIND: u32;
    /// Encodes the value as 64 bits.
    fn word(self) -> u64;
}

macro_rules! logged {
    ($kind:literal $as:ty: $($ty:ty)*) => {$(
        impl Logged for $ty {
            const KIND: u32 = $kind;
            fn word(self) -> u64 {
                self as $as as u64
            }
        }
    )*};
}
logged!(0 u64: u8 u16 u32 u64);
logged!(1 i64: i8 i16 i32 i64);
logged!(4 u64: bool);

impl Logged for f32 {
    const KIND: u32 = 2;
    fn word(self) -> u64 {
        u64::from(u32::from_bytes(&self.to_bytes()).expect("it has four bytes"))
    }
}

impl Logged for f64 {
    const KIND: u32 = 3;
    fn word(self) -> u64 {
        u64::from_bytes(&self.to_bytes()).expect("it has eight bytes")
    }
}

impl LogLine {
    /// Creates the line with this index, without values.
    pub fn new(place: u32) -> LogLine {
        LogLine { which: place, ..LogLine::default() }
    }

    /// Adds the value at `index`.
    pub fn with<T: Logged>(mut self, index: usize, value: T) -> LogLine {
        self.which |= T::KIND << (PLACE_BITS + 3 * index as u32);
        self.values[index] = value.word();
        self
    }

    /// Formats the line, using the texts of the actor's type.
    pub fn text(&self, texts: &[&str]) -> String {
        let place = self.which & ((1 << PLACE_BITS) - 1);
        let Some(text) = texts.get(place as usize) else { return "an unknown log line".into() };
        let mut parts = text.split("{}");
        let mut line = parts.next().unwrap_or_default().to_owned();
        for ((index, value), part) in self.values.iter().enumerate().zip(parts) {
            line += &match self.which >> (PLACE_BITS + 3 * index as u32) & 7 {
                1 => (*value as i64).to_string(),
                2 => f32::from_bits(*value as u32).to_string(),
                3 => f64::from_bits(*value).to_string(),
                4 => (*value != 0).to_string(),
                _ => value.to_string(),
            };
            line += part;
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_its_values_where_its_text_says() {
        let texts = ["nothing", "{} of {}: {}"];
        let line = LogLine::new(1).with(0, -5i8).with(1, 0.1f32).with(2, true);
        assert_eq!(line.text(&texts), "-5 of 0.1: true");
        assert_eq!(
            LogLine::new(1).with(0, u64::MAX).with(1, 2.5f64).with(2, 7u8).text(&texts),
            "18446744073709551615 of 2.5: 7"
        );
        assert_eq!(LogLine::new(0).text(&texts), "nothing");
        assert_eq!(LogLine::new(2).text(&texts), "an unknown log line");
    }
}
