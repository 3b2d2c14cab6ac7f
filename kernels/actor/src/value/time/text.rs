//! Timestamps, dates and durations as text. Every timestamp has a text that parses back to it, so years can have a sign and six digits.
//!
//! The calendar arithmetic is Howard Hinnant's: <https://howardhinnant.github.io/date_algorithms.html>.

use super::{DAY, Date, HOUR, MILLISECOND, MINUTE, SECOND, Timestamp};

const TIMESTAMP_FORM: &str = "write a timestamp like 2026-01-31T09:30:00Z or 2026-01-31 10:30:00+01:00";
const DATE_FORM: &str = "write a date like 2026-01-31";
const DURATION_FORM: &str = "write a duration with a unit (us, ms, s, m, h or d), like 1.5s or 1h30m";

/// A unit precedes the units that are its prefixes.
const UNITS: [(&str, i64); 8] =
    [("us", 1), ("µs", 1), ("ms", MILLISECOND), ("min", MINUTE), ("s", SECOND), ("m", MINUTE), ("h", HOUR), ("d", DAY)];

/// The units of ISO 8601 before and after the `T`. Months and years have no fixed length.
const ISO_DATE_UNITS: [(&str, i64); 2] = [("W", 7 * DAY), ("D", DAY)];
const ISO_TIME_UNITS: [(&str, i64); 3] = [("H", HOUR), ("M", MINUTE), ("S", SECOND)];

/// The days from 0000-03-01 to 1970-01-01, and the days in 400 years.
const EPOCH_DAYS: i64 = 719_468;
const ERA_DAYS: i64 = 146_097;

/// Always writes six decimals, so that the texts sort correctly and a CSV reader finds one format in a column.
pub fn format_timestamp(micros: i64) -> String {
    let time = micros.rem_euclid(DAY);
    let (hour, minute, second, fraction) = (time / HOUR, time / MINUTE % 60, time / SECOND % 60, time % SECOND);
    format!("{}T{hour:02}:{minute:02}:{second:02}.{fraction:06}Z", format_date(micros.div_euclid(DAY)))
}

pub fn format_date(days: i64) -> String {
    // Invalid bytes must not overflow the calendar's arithmetic.
    let (year, month, day) = date_of(days.clamp(i32::MIN.into(), i32::MAX.into()));
    let year = if (0..=9999).contains(&year) { format!("{year:04}") } else { format!("{year:+07}") };
    format!("{year}-{month:02}-{day:02}")
}

pub fn format_duration(micros: i64) -> String {
    let (sign, length) = (if micros < 0 { "-" } else { "" }, micros.unsigned_abs());
    let seconds = format!("{}.{:06}", length / SECOND as u64, length % SECOND as u64);
    format!("{sign}{}s", seconds.trim_end_matches('0').trim_end_matches('.'))
}

/// Parses RFC 3339, also with a space for the `T` or without seconds. A date alone is its midnight in UTC.
pub fn parse_timestamp(text: &str) -> Result<i128, String> {
    let mut input = Input(text);
    let date = input.date().ok_or(TIMESTAMP_FORM)?;
    let days = days_of(date);
    if date_of(days) != date {
        return Err("this date does not exist: write the year, the month and the day, in this order".into());
    }
    let midnight = i128::from(days) * i128::from(DAY);
    if input.0.is_empty() {
        return Ok(midnight);
    }
    let (time, is_leap_second) = input.time_of_day().ok_or(TIMESTAMP_FORM)?;
    if input.0.is_empty() {
        return Err("the time zone is missing: append Z for UTC, or an offset such as +01:00".into());
    }
    let offset = input.offset().filter(|_| input.0.is_empty()).ok_or(TIMESTAMP_FORM)?;
    let micros = midnight + time - i128::from(offset);
    if is_leap_second && micros.rem_euclid(DAY.into()) >= SECOND.into() {
        return Err("this time does not exist: only the last minute of a day in UTC can have a second 60".into());
    }
    Ok(micros)
}

/// Parses a date. It may be followed by midnight, without a zone or in UTC, as data frames write dates.
pub fn parse_date(text: &str) -> Result<Date, String> {
    let mut input = Input(text);
    input.date().ok_or(DATE_FORM)?;
    let midnight = parse_timestamp(&text[..text.len() - input.0.len()])?;
    if !input.0.is_empty() {
        let (time, _) = input.time_of_day().ok_or(DATE_FORM)?;
        let offset =
            if input.0.is_empty() { 0 } else { input.offset().filter(|_| input.0.is_empty()).ok_or(DATE_FORM)? };
        if time != 0 || offset != 0 {
            return Err("a date has no time of day and no time zone: remove them".into());
        }
    }
    Date::of_midnight(Timestamp::from_micros(i64::try_from(midnight).unwrap_or(i64::MIN / DAY * DAY)))
}

/// Parses numbers with units, or a duration of ISO 8601.
pub fn parse_duration(text: &str) -> Result<i128, String> {
    let mut input = Input(text);
    let sign = input.sign().unwrap_or(1);
    let length = match input.0.strip_prefix('P') {
        _ if !text.contains(|c: char| c.is_ascii_digit()) => None,
        Some(iso) => {
            let (date, time) = iso.split_once('T').unwrap_or((iso, ""));
            Input(date).sum(&ISO_DATE_UNITS).zip(Input(time).sum(&ISO_TIME_UNITS)).map(|(date, time)| date + time)
        }
        None => input.sum(&UNITS),
    };
    Ok(i128::from(sign) * length.ok_or(DURATION_FORM)?)
}

/// The text that remains to be parsed.
struct Input<'a>(&'a str);

impl<'a> Input<'a> {
    /// Skips a prefix, if it is there.
    fn take(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.0.strip_prefix(prefix) else { return false };
        self.0 = rest;
        true
    }

    fn expect(&mut self, prefix: &str) -> Option<()> {
        self.take(prefix).then_some(())
    }

    fn sign(&mut self) -> Option<i64> {
        if self.take("-") { Some(-1) } else { self.take("+").then_some(1) }
    }

    /// Takes up to `most` digits.
    fn digits(&mut self, most: usize) -> &'a str {
        let digits;
        (digits, self.0) = self.0.split_at(self.0.bytes().take(most).take_while(u8::is_ascii_digit).count());
        digits
    }

    /// Takes a number of exactly `width` digits that is at most `max`.
    fn number(&mut self, width: usize, max: i64) -> Option<i64> {
        let digits = self.digits(width);
        digits.parse().ok().filter(|number| digits.len() == width && *number <= max)
    }

    /// Takes an optional decimal point and its digits. Returns the numerator and the denominator.
    fn fraction(&mut self) -> Option<(i128, i128)> {
        if !self.take(".") {
            return Some((0, 1));
        }
        let digits = self.digits(18);
        self.digits(usize::MAX);
        Some((digits.parse().ok()?, 10i128.pow(digits.len() as u32)))
    }

    fn date(&mut self) -> Option<(i64, i64, i64)> {
        let year = match self.sign() {
            Some(sign) => sign * self.number(6, 999_999)?,
            None => self.number(4, 9999)?,
        };
        self.expect("-")?;
        let month = self.number(2, 99)?;
        self.expect("-")?;
        Some((year, month, self.number(2, 99)?))
    }

    /// Also returns whether the time is a leap second.
    fn time_of_day(&mut self) -> Option<(i128, bool)> {
        if !["T", "t", " "].iter().any(|separator| self.take(separator)) {
            return None;
        }
        let hour = self.number(2, 23)?;
        self.expect(":")?;
        let mut time = i128::from(hour * HOUR + self.number(2, 59)? * MINUTE);
        let mut second = 0;
        if self.take(":") {
            // A leap second counts as the first second of the next minute.
            second = self.number(2, 60)?;
            time += i128::from(second * SECOND);
            let (numerator, denominator) = self.fraction()?;
            time += numerator * i128::from(SECOND) / denominator;
        }
        Some((time, second == 60))
    }

    /// Takes `Z`, `UTC`, `+01`, `+0100` or `+01:00`. Offsets from before standard time have seconds: `+00:53:28`.
    fn offset(&mut self) -> Option<i64> {
        self.take(" ");
        if ["Z", "z", "UTC"].iter().any(|zone| self.take(zone)) {
            return Some(0);
        }
        let (sign, hours) = (self.sign()?, self.number(2, 23)?);
        let minutes = if self.take(":") || !self.0.is_empty() { self.number(2, 59)? } else { 0 };
        let seconds = if self.take(":") { self.number(2, 59)? } else { 0 };
        Some(sign * (hours * HOUR + minutes * MINUTE + seconds * SECOND))
    }

    /// Adds up all remaining numbers, each of which has one of these units.
    fn sum(mut self, units: &[(&str, i64)]) -> Option<i128> {
        let mut sum = 0i128;
        while !self.0.is_empty() {
            let whole: i128 = self.digits(19).parse().ok()?;
            let (numerator, denominator) = self.fraction()?;
            self.take(" ");
            let unit = i128::from(units.iter().find(|(name, _)| self.take(name))?.1);
            self.take(" ");
            // The limit keeps the sum far from overflowing, and is outside the range of a duration.
            sum = (sum + whole * unit + numerator * unit / denominator).min(1 << 100);
        }
        Some(sum)
    }
}

/// Converts days since 1970 to the year, the month and the day.
pub fn date_of(days: i64) -> (i64, i64, i64) {
    let (era, day) = ((days + EPOCH_DAYS).div_euclid(ERA_DAYS), (days + EPOCH_DAYS).rem_euclid(ERA_DAYS));
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let (day, month) = (day - (153 * month + 2) / 5 + 1, if month < 10 { month + 3 } else { month - 9 });
    (year + era * 400 + i64::from(month <= 2), month, day)
}

/// The inverse of [`date_of`], for a date that exists.
pub fn days_of((year, month, day): (i64, i64, i64)) -> i64 {
    let year = year - i64::from(month <= 2);
    let (era, year) = (year.div_euclid(400), year.rem_euclid(400));
    let day = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * ERA_DAYS + 365 * year + year / 4 - year / 100 + day - EPOCH_DAYS
}

#[cfg(test)]
mod tests {
    use crate::time::{Duration, Kind, Timestamp};
    use crate::trial::Random;

    #[test]
    fn every_value_parses_back_from_its_text() {
        let mut random = Random(1);
        let sampled = (0..5_000).map(|i| (random.below(1 << 62) as i64 - (1 << 61)) >> (i % 62));
        for micros in [i64::MIN, -1, 0, 10_000_000, i64::MAX].into_iter().chain(sampled) {
            for kind in [Kind::Timestamp, Kind::Duration] {
                assert_eq!(kind.parse(&kind.format(micros)), Ok(micros), "{}", kind.format(micros));
            }
        }
        assert_eq!(Timestamp::from_secs(951_782_400).to_string(), "2000-02-29T00:00:00.000000Z");
        assert_eq!(Timestamp::from_micros(-1).to_string(), "1969-12-31T23:59:59.999999Z");
        assert_eq!([-1_500, 0, 90_000].map(|ms| Duration::from_millis(ms).to_string()), ["-1.5s", "0s", "90s"]);
    }

    #[test]
    fn the_usual_spellings_are_accepted() {
        for text in [
            "2026-11-25T12:00:00Z",
            "2026-11-25 12:00 UTC",
            "2026-11-25 13:00:00+01",
            "2026-11-25T17:30:00.000000999+05:30",
            "2026-11-24 23:00:00 -1300",
            "2026-11-25 12:53:28+00:53:28",
        ] {
            assert_eq!(text.parse(), Ok(Timestamp::from_secs(1_795_608_000)), "{text}");
        }
        assert_eq!("2017-01-01T00:59:60+01".parse(), Ok(Timestamp::from_secs(1_483_228_800)));
        assert_eq!("1970-01-02".parse(), Ok(Timestamp::from_secs(86_400)));
        for text in ["5400s", "1.5h", "1h30m", "1h 30 min", "PT1H30M", "P0DT5400S", "5400000ms", "0.0625d"] {
            assert_eq!(text.parse(), Ok(Duration::from_mins(90)), "{text}");
        }
    }

    #[test]
    fn ambiguous_and_impossible_texts_are_refused() {
        for (kind, text, hint) in [
            (Kind::Timestamp, "2026-11-25 12:00:00", "time zone is missing"),
            (Kind::Timestamp, "2026-02-29", "does not exist"),
            (Kind::Timestamp, "2026-25-11", "does not exist"),
            (Kind::Timestamp, "2026-11-25T12:30:60Z", "does not exist"),
            (Kind::Timestamp, "11/25/2026", "write a timestamp like"),
            (Kind::Timestamp, "2026-11-25T24:00Z", "write a timestamp like"),
            (Kind::Timestamp, "+999999-01-01", "at most"),
            (Kind::Date, "2026-01-31 00:00:01", "no time of day"),
            (Kind::Date, "2026-01-31T00:00:00+01:00", "no time of day"),
            (Kind::Date, "2026-02-29", "does not exist"),
            (Kind::Date, "31.01.2026", "write a date like"),
            (Kind::Date, "0000-12-31", "years 1 to 9999"),
            (Kind::Date, "+999999-01-01", "years 1 to 9999"),
            (Kind::Duration, "90", "with a unit"),
            (Kind::Duration, "", "with a unit"),
            (Kind::Duration, "P1M", "with a unit"),
            (Kind::Duration, "999999999999d", "at most"),
        ] {
            assert!(kind.parse(text).is_err_and(|error| error.contains(hint)), "{text}: {:?}", kind.parse(text));
        }
    }
}
