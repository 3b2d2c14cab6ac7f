//! The time types of Arrow and NumPy, which store counts of various units.

use ringhold_actor::time::Kind;

use super::array::Cell;

const DAY_NS: i64 = 86_400_000_000_000;

/// The meaning and the unit of a column of times.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct TimeUnit {
    /// `None` for a timestamp without a time zone, which names no point in time.
    kind: Option<Kind>,
    nanoseconds: i64,
    /// Whether the lowest count means a missing value, as NumPy's `NaT` does.
    has_nat: bool,
}

impl TimeUnit {
    /// Parses the Arrow format of a timestamp, a duration or a date. A date is its midnight in UTC.
    pub fn of_arrow(format: &str) -> Option<TimeUnit> {
        let (class, rest) = format.split_at_checked(2)?;
        let (unit, zone) = rest.split_at_checked(1)?;
        let kind = match class {
            "ts" if zone == ":" => None,
            "ts" | "td" => Some(Kind::Timestamp),
            "tD" => Some(Kind::Duration),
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
        Some(TimeUnit { kind, nanoseconds, has_nat: false })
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
        match self.kind {
            _ if self.has_nat && count == i64::MIN => Cell::Null,
            Some(kind) => Cell::Time(kind, (i128::from(count) * i128::from(self.nanoseconds)).div_euclid(1_000)),
            None => Cell::Refused(
                "a timestamp without a time zone",
                "give the column a zone, as with dt.tz_localize(\"UTC\") in pandas, dt.replace_time_zone(\"UTC\") in \
                 Polars, or AT TIME ZONE 'UTC' in DuckDB",
            ),
        }
    }
}

/// Converts Arrow's interval of months, days and nanoseconds, which is the form of DuckDB's `INTERVAL`.
pub fn interval(months: i32, days: i32, nanoseconds: i64) -> Cell<'static> {
    if months != 0 {
        return Cell::Refused("an interval of months", "months differ in length: use days");
    }
    Cell::Time(Kind::Duration, (i128::from(days) * i128::from(DAY_NS) + i128::from(nanoseconds)).div_euclid(1_000))
}
