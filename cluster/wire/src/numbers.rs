//! The numbers of nodes and devices, and ranges of shards.

use std::fmt;
use std::ops::Range;

/// A node's number: assigned once, from 1, and never reused.
pub type NodeNumber = u32;
/// A device's number: assigned once, from 0, and never reused.
pub type DeviceNumber = u16;

/// Formats ranges of shards for people: `0-3,7`.
pub struct Ranges<'a>(pub &'a [Range<u32>]);

impl fmt::Display for Ranges<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, range) in self.0.iter().enumerate() {
            let comma = if number == 0 { "" } else { "," };
            match range.end.saturating_sub(range.start) {
                1 => write!(f, "{comma}{}", range.start)?,
                _ => write!(f, "{comma}{}-{}", range.start, i64::from(range.end) - 1)?,
            }
        }
        Ok(())
    }
}

/// Returns the ranges of these numbers, which must be ascending.
pub fn ranges(numbers: impl IntoIterator<Item = u32>) -> Vec<Range<u32>> {
    let mut ranges: Vec<Range<u32>> = Vec::new();
    for number in numbers {
        match ranges.last_mut() {
            Some(last) if last.end == number => last.end += 1,
            _ => ranges.push(number..number + 1),
        }
    }
    ranges
}

/// Formats the id of a node or cluster for people, as a UUID.
pub fn id_text(id: &[u8; 16]) -> String {
    let hex = hex::encode(id);
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}
