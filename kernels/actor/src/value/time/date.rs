//! Days of the Gregorian calendar, without a time of day or a zone.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use super::text::{date_of, days_of, parse_date};
use super::{DAY, Error, Kind, Timestamp};
use crate::plain::Plain;
use crate::schema;

/// A day of the years 1 to 9999. It prints and parses as `2026-01-31`. In a new actor it is 1970-01-01.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(transparent)]
pub struct Date {
    #[doc(hidden)]
    pub days: i64,
}

impl Date {
    /// The first and the last date, as days since 1970.
    pub const DAYS: RangeInclusive<i64> = -719_162..=2_932_896;

    /// 1970-01-01, which is the value in a new actor.
    pub const UNIX_EPOCH: Date = Date { days: 0 };

    /// Creates a date from the days since 1970.
    ///
    /// # Panics
    /// Outside the years 1 to 9999.
    pub const fn from_days(days: i64) -> Date {
        assert!(*Date::DAYS.start() <= days && days <= *Date::DAYS.end(), "a date is in the years 1 to 9999");
        Date { days }
    }

    /// Creates a date from its year, month and day. Returns `None` if there is no such date.
    pub fn from_ymd(year: i64, month: i64, day: i64) -> Option<Date> {
        let is_possible = (1..=9999).contains(&year) && (1..=12).contains(&month) && (1..=31).contains(&day);
        let days = is_possible.then(|| days_of((year, month, day)))?;
        (date_of(days).2 == day).then_some(Date { days })
    }

    /// Returns the date that begins at this time in UTC. The error is a suggestion for the user.
    #[doc(hidden)]
    pub fn of_midnight(time: Timestamp) -> Result<Date, String> {
        match time.micros / DAY {
            _ if time.micros % DAY != 0 => Err("a date has no time of day".into()),
            days if Date::DAYS.contains(&days) => Ok(Date { days }),
            _ => Err("a date is in the years 1 to 9999".into()),
        }
    }

    /// Returns the days since 1970.
    pub const fn as_days(self) -> i64 {
        self.days
    }

    /// Returns the date this many days later, or earlier if `days` is negative.
    ///
    /// # Panics
    /// Outside the years 1 to 9999.
    #[must_use]
    pub const fn add_days(self, days: i64) -> Date {
        Date::from_days(self.days.saturating_add(days))
    }

    /// Returns the year, the month from 1 to 12, and the day from 1 to 31.
    pub fn ymd(self) -> (i64, i64, i64) {
        date_of(self.days)
    }

    /// Returns the day of the week, from 0 for Monday to 6 for Sunday.
    pub const fn weekday(self) -> i64 {
        (self.days + 3).rem_euclid(7)
    }

    /// Returns the start of the day in UTC.
    pub const fn midnight(self) -> Timestamp {
        Timestamp { micros: self.days.wrapping_mul(DAY) }
    }
}

impl Timestamp {
    /// Returns the date in UTC.
    ///
    /// # Panics
    /// Outside the years 1 to 9999.
    pub const fn date(self) -> Date {
        Date::from_days(self.micros.div_euclid(DAY))
    }
}

impl FromStr for Date {
    type Err = Error;

    fn from_str(text: &str) -> Result<Date, Error> {
        parse_date(text.trim()).map_err(Error)
    }
}

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&Kind::Date.format(self.days))
    }
}

impl fmt::Debug for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

// SAFETY: it has the representation of an `i64`.
unsafe impl Plain for Date {
    const SIZE: usize = <i64 as Plain>::SIZE;
    const ALIGN: usize = <i64 as Plain>::ALIGN;
    fn describe() -> schema::Type {
        let days = (schema::HELD, 0, <i64 as Plain>::describe as fn() -> schema::Type, None);
        schema::Type::structure(Kind::Date.name(), 8, 8, &[days])
    }
    #[inline(always)]
    unsafe fn write(&self, to: *mut u8) {
        // SAFETY: guaranteed by the caller.
        unsafe { self.days.write(to) }
    }
    #[inline(always)]
    unsafe fn read(from: *const u8) -> Option<Self> {
        // SAFETY: guaranteed by the caller.
        unsafe { <i64 as Plain>::read(from) }.map(|days| Date { days })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_date_agrees_with_its_text_and_its_parts() {
        for days in Date::DAYS.step_by(97).chain([*Date::DAYS.end()]) {
            let date = Date::from_days(days);
            let (year, month, day) = date.ymd();
            assert_eq!(date.to_string(), format!("{year:04}-{month:02}-{day:02}"));
            assert_eq!((date.to_string().parse(), Date::from_ymd(year, month, day)), (Ok(date), Some(date)));
            assert_eq!(Date::of_midnight(date.midnight()), Ok(date));
        }
        let ends = [Date::DAYS.start(), Date::DAYS.end()].map(|days| Date::from_days(*days).to_string());
        assert_eq!(ends, ["0001-01-01", "9999-12-31"]);
        assert_eq!("2026-01-31 00:00:00".parse::<Date>().map(Date::weekday), Ok(5));
        assert_eq!([Date::from_ymd(2100, 2, 29), Date::from_ymd(0, 1, 1), Date::from_ymd(2026, 13, 1)], [None; 3]);
    }
}
