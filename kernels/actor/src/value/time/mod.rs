//! Points in time and durations that actors can hold. Both are an `i64` of microseconds. A date is an `i64` of days.
//!
//! An overflow panics, as it faults in a handler. `kernels/compiler/src/front/times.rs` defines the same operations for handlers.

mod date;
mod text;

use std::fmt;
use std::ops::{Add, AddAssign, Div, Mul, Neg, Sub, SubAssign};
use std::str::FromStr;

use crate::plain::Plain;
use crate::schema;
pub use date::Date;

const MILLISECOND: i64 = 1_000;
const SECOND: i64 = 1_000 * MILLISECOND;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

/// A point in time: microseconds since 1970-01-01 UTC, without leap seconds. It prints and parses as RFC 3339.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(transparent)]
pub struct Timestamp {
    #[doc(hidden)]
    pub micros: i64,
}

/// A length of time in microseconds, which can be negative. It prints as `1.5s`, and also parses `250ms`, `1h30m` and `PT90S`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(transparent)]
pub struct Duration {
    #[doc(hidden)]
    pub micros: i64,
}

/// One of the time types, for code that works from a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A [`Timestamp`].
    Timestamp,
    /// A [`Duration`].
    Duration,
    /// A [`Date`].
    Date,
}

/// Why a text is not a [`Timestamp`], a [`Duration`] or a [`Date`]. The message says how to correct it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl Kind {
    /// Returns the name of the Rust type.
    pub const fn name(self) -> &'static str {
        match self {
            Kind::Timestamp => "Timestamp",
            Kind::Duration => "Duration",
            Kind::Date => "Date",
        }
    }

    /// Returns the text of a typical value, for error messages.
    pub const fn example(self) -> &'static str {
        match self {
            Kind::Timestamp => "2026-01-31T09:30:00Z",
            Kind::Duration => "1.5s",
            Kind::Date => "2026-01-31",
        }
    }

    /// Formats microseconds, or the days of a date, as text that [`Kind::parse`] reads back exactly.
    pub fn format(self, count: i64) -> String {
        match self {
            Kind::Timestamp => text::format_timestamp(count),
            Kind::Duration => text::format_duration(count),
            Kind::Date => text::format_date(count),
        }
    }

    /// Parses text into microseconds, and drops finer digits. A date is parsed into days. The error is a suggestion for the user.
    pub fn parse(self, text: &str) -> Result<i64, String> {
        let micros = match self {
            Kind::Date => return text::parse_date(text.trim()).map(Date::as_days),
            Kind::Timestamp => text::parse_timestamp(text.trim()),
            Kind::Duration => text::parse_duration(text.trim()),
        }?;
        i64::try_from(micros).map_err(|_| format!("a {} can hold at most 292,000 years", self.name()))
    }
}

macro_rules! time_type {
    ($name:ident, $($from:ident $unit:ident $doc:literal),*) => {
        impl $name {
            /// Creates a value from microseconds.
            #[inline(always)]
            pub const fn from_micros(micros: i64) -> $name {
                $name { micros }
            }

            $(
                #[doc = concat!("Creates a value from ", $doc, ".")]
                pub const fn $from(count: i64) -> $name {
                    $name { micros: count.strict_mul($unit) }
                }
            )*

            /// Returns the number of microseconds.
            pub const fn as_micros(self) -> i64 {
                self.micros
            }
        }

        impl Add<Duration> for $name {
            type Output = $name;

            fn add(self, other: Duration) -> $name {
                $name { micros: self.micros.strict_add(other.micros) }
            }
        }

        impl Sub<Duration> for $name {
            type Output = $name;

            fn sub(self, other: Duration) -> $name {
                $name { micros: self.micros.strict_sub(other.micros) }
            }
        }

        impl AddAssign<Duration> for $name {
            fn add_assign(&mut self, other: Duration) {
                *self = *self + other;
            }
        }

        impl SubAssign<Duration> for $name {
            fn sub_assign(&mut self, other: Duration) {
                *self = *self - other;
            }
        }

        impl FromStr for $name {
            type Err = Error;

            fn from_str(text: &str) -> Result<$name, Error> {
                Kind::$name.parse(text).map($name::from_micros).map_err(Error)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&Kind::$name.format(self.micros))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        // SAFETY: it has the representation of an `i64`.
        unsafe impl Plain for $name {
            const SIZE: usize = <i64 as Plain>::SIZE;
            const ALIGN: usize = <i64 as Plain>::ALIGN;
            fn describe() -> schema::Type {
                let micros = (schema::HELD, 0, <i64 as Plain>::describe as fn() -> schema::Type, None);
                schema::Type::structure(Kind::$name.name(), 8, 8, &[micros])
            }
            #[inline(always)]
            unsafe fn write(&self, to: *mut u8) {
                // SAFETY: guaranteed by the caller.
                unsafe { self.micros.write(to) }
            }
            #[inline(always)]
            unsafe fn read(from: *const u8) -> Option<Self> {
                // SAFETY: guaranteed by the caller.
                unsafe { <i64 as Plain>::read(from) }.map($name::from_micros)
            }
        }
    };
}
time_type!(Timestamp, from_millis MILLISECOND "milliseconds since 1970", from_secs SECOND "seconds since 1970");
time_type!(
    Duration,
    from_millis MILLISECOND "milliseconds",
    from_secs SECOND "seconds",
    from_mins MINUTE "minutes",
    from_hours HOUR "hours",
    from_days DAY "days of 24 hours"
);

impl Timestamp {
    /// The start of 1970 in UTC, which is the value in a new actor.
    pub const UNIX_EPOCH: Timestamp = Timestamp { micros: 0 };

    /// Reads the system clock. A handler calls `ctx.time()` instead.
    pub fn now() -> Timestamp {
        std::time::SystemTime::now().into()
    }

    /// Returns the milliseconds since 1970, rounded down.
    pub const fn as_millis(self) -> i64 {
        self.micros.div_euclid(MILLISECOND)
    }

    /// Returns the seconds since 1970, rounded down.
    pub const fn as_secs(self) -> i64 {
        self.micros.div_euclid(SECOND)
    }
}

impl Duration {
    /// No time, which is the value in a new actor.
    pub const ZERO: Duration = Duration { micros: 0 };

    /// Returns the whole milliseconds, rounded towards zero.
    pub const fn as_millis(self) -> i64 {
        self.micros / MILLISECOND
    }

    /// Returns the whole seconds, rounded towards zero.
    pub const fn as_secs(self) -> i64 {
        self.micros / SECOND
    }

    /// Returns the seconds, with their fraction.
    pub const fn as_secs_f64(self) -> f64 {
        self.micros as f64 / SECOND as f64
    }

    /// Returns the duration without its sign.
    pub const fn abs(self) -> Duration {
        Duration { micros: self.micros.strict_abs() }
    }
}

impl Sub for Timestamp {
    type Output = Duration;

    fn sub(self, earlier: Timestamp) -> Duration {
        Duration { micros: self.micros.strict_sub(earlier.micros) }
    }
}

impl Mul<i64> for Duration {
    type Output = Duration;

    fn mul(self, factor: i64) -> Duration {
        Duration { micros: self.micros.strict_mul(factor) }
    }
}

impl Div<i64> for Duration {
    type Output = Duration;

    fn div(self, divisor: i64) -> Duration {
        Duration { micros: self.micros.strict_div(divisor) }
    }
}

impl Neg for Duration {
    type Output = Duration;

    fn neg(self) -> Duration {
        Duration { micros: self.micros.strict_neg() }
    }
}

/// Saturates at about 292,000 years.
impl From<std::time::Duration> for Duration {
    fn from(duration: std::time::Duration) -> Duration {
        Duration { micros: i64::try_from(duration.as_micros()).unwrap_or(i64::MAX) }
    }
}

impl From<std::time::SystemTime> for Timestamp {
    fn from(time: std::time::SystemTime) -> Timestamp {
        match time.duration_since(std::time::UNIX_EPOCH) {
            Ok(after) => Timestamp::UNIX_EPOCH + Duration::from(after),
            Err(before) => Timestamp::UNIX_EPOCH - Duration::from(before.duration()),
        }
    }
}
