//! Reads the times that databases and data frames write: without a zone, as a clock's reading, or as a bare number.

use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};
use ringhold_actor::time::Kind;

use super::number::Number;

/// The values of `--time-unit`.
pub const UNITS: [&str; 7] = ["ns", "us", "ms", "s", "m", "h", "d"];

/// Parses the value of `--time-zone`.
pub fn zone(text: &str) -> Result<TimeZone, String> {
    let found = match Kind::Timestamp.parse(&format!("1970-01-01 00:00 {text}")) {
        Ok(micros) => Offset::from_seconds((-micros / 1_000_000) as i32).map(TimeZone::fixed),
        Err(_) => TimeZone::get(text),
    };
    found.map_err(|_| {
        "write UTC, an offset such as +01:00, or a name from /usr/share/zoneinfo, such as Europe/Berlin".into()
    })
}

/// Returns the microseconds of a time. `zone` applies if the text has none.
pub fn timestamp(text: &str, zone: Option<&TimeZone>) -> Result<i64, String> {
    let is_date = !text.contains(':');
    let as_written = Kind::Timestamp.parse(text);
    if as_written.is_ok() && !(is_date && zone.is_some()) {
        return as_written;
    }
    let local = as_written
        .or_else(|why| if is_date { Err(why) } else { Kind::Timestamp.parse(&format!("{text}Z")).map_err(|_| why) })?;
    let zone = zone.ok_or("the time zone is missing: add --time-zone UTC, or another zone")?;
    if let Ok(offset) = zone.to_fixed_offset() {
        return Ok(local.saturating_sub(i64::from(offset.seconds()) * 1_000_000));
    }
    let local =
        Timestamp::from_microsecond(local).map_err(|_| "the zone has no rules for this date: append an offset")?;
    let exact = zone.to_ambiguous_timestamp(Offset::UTC.to_datetime(local)).unambiguous();
    let twice = "the zone's clocks skipped this time or showed it twice: append an offset, such as +01:00";
    Ok(exact.map_err(|_| twice)?.as_microsecond())
}

/// Returns the microseconds of a duration.
pub fn duration(text: &str) -> Result<i64, String> {
    Kind::Duration.parse(text).or_else(|why| match interval(text) {
        Some(micros) => Ok(micros),
        None if text.contains("mon") || text.contains("year") => {
            Err("months and years have no fixed length: export the interval in days or seconds".into())
        }
        None => Err(why),
    })
}

/// Parses `3 days`, `02:00:00.5`, `-1 days +23:00:00` or `P-1DT23H0M0S`. A sign applies only to the part that it precedes.
fn interval(text: &str) -> Option<i64> {
    let parse = |text: String| Kind::Duration.parse(&text).ok();
    if let Some((days, time)) = text.strip_prefix('P').and_then(|rest| rest.split_once("DT")) {
        return parse(format!("{days}d"))?.checked_add(parse(format!("PT{time}"))?);
    }
    let (days, clock) = match text.split_once(" day") {
        Some((days, rest)) => {
            (parse(format!("{days}d"))?, rest.strip_prefix('s').unwrap_or(rest).trim_start_matches([',', ' ']))
        }
        None => (0, text),
    };
    let is_below_60 = |part: &str| part.split('.').next().is_some_and(|whole| whole.len() == 2 && whole < "60");
    match clock.split(':').collect::<Vec<_>>()[..] {
        [""] => Some(days),
        [hours, minutes, seconds]
            if is_below_60(minutes) && is_below_60(seconds) && !clock.contains(char::is_alphabetic) =>
        {
            days.checked_add(parse(format!("{hours}h{minutes}m{seconds}s"))?)
        }
        _ => None,
    }
}

/// Returns the microseconds in a number of units. A time counts from 1970.
pub fn in_units(number: &Number<'_>, unit: Option<&str>) -> Result<i64, String> {
    let unit = unit.ok_or("a number needs a unit: add --time-unit s, or another unit")?;
    let unit_ns = if unit == "ns" { 1 } else { i128::from(Kind::Duration.parse(&format!("1{unit}"))?) * 1_000 };
    // Fifteen decimals resolve a nanosecond even in days.
    let scaled = number.truncated(15).and_then(|scaled| scaled.checked_mul(unit_ns));
    let micros = scaled.and_then(|scaled| {
        i64::try_from(scaled.checked_add(scaled.signum() * 5 * 10i128.pow(14))? / 10i128.pow(18)).ok()
    });
    micros.ok_or_else(|| "it exceeds 292,000 years: check --time-unit".into())
}
