//! The time types of Arrow and NumPy, which store counts of various units.

use super::array::Cell;

const DAY_NS: i64 = 86_400_000_000_000;

/// The kind of the times in a column.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Meaning {
    Duration,
    /// Points in time whose zone is not UTC.
    Zoned,
    /// Points in time in UTC, or dates as their midnight there.
    Utc,
    /// Timestamps without a zone, which name no point in time.
    Local,
}

/// The meaning and the unit of a column of times.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct TimeUnit {
    meaning: Meaning,
    nanoseconds: i64,
    /// Whether the lowest count means a missing value, as NumPy's `NaT` does.
    has_nat: bool,
}

impl TimeUnit {
    /// Parses the Arrow format of a timestamp, a duration or a date. A date is its midnight in UTC.
    pub fn of_arrow(format: &str) -> Option<TimeUnit> {
        let (class, rest) = format.split_at_checked(2)?;
        let (unit, zone) = rest.split_at_checked(1)?;
        let meaning = match (class, zone) {
            ("ts", ":") => Meaning::Local,
            ("ts", ":UTC" | ":Etc/UTC" | ":+00:00") | ("td", _) => Meaning::Utc,
            ("ts", _) => Meaning::Zoned,
            ("tD", _) => Meaning::Duration,
            _ => return None,
        };
        let nanoseconds = match unit {
            "D" => DAY_NS,
            "s" => 1_000_000_000,
            "m" => 1_000_000,
            "u" => 1_000,
            "n" => 1,
            _ => return None,
        };
        Some(TimeUnit { meaning, nanoseconds, has_nat: false })
    }

    /// Parses the Arrow format that `ringhold/_batch.py` gives to a NumPy array.
    pub fn of_numpy(format: &str) -> Option<TimeUnit> {
        TimeUnit::of_arrow(format).map(|unit| TimeUnit { has_nat: true, ..unit })
    }

    /// Returns the bytes of one count. Only Arrow's days have 32 bits.
    pub fn size(self) -> isize {
        if self.nanoseconds == DAY_NS { 4 } else { 8 }
    }

    /// Converts a count, rounding down to microseconds.
    pub fn cell(self, count: i64) -> Cell<'static> {
        if self.has_nat && count == i64::MIN {
            return Cell::Null;
        }
        Cell::Time(self.meaning, (i128::from(count) * i128::from(self.nanoseconds)).div_euclid(1_000))
    }
}

/// Converts Arrow's interval of months, days and nanoseconds, which is the form of DuckDB's `INTERVAL`.
pub fn interval(months: i32, days: i32, nanoseconds: i64) -> Cell<'static> {
    if months != 0 {
        return Cell::Refused("an interval of months", "months differ in length: use days");
    }
    Cell::Time(Meaning::Duration, (i128::from(days) * i128::from(DAY_NS) + i128::from(nanoseconds)).div_euclid(1_000))
}
