//! Times and durations as text.

const UNITS: [(&str, u64); 4] = [("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// Formats a duration in the largest unit that divides it.
pub fn span_text(ms: u64) -> String {
    let (unit, unit_ms) =
        UNITS.into_iter().find(|(_, unit_ms)| ms >= *unit_ms && ms.is_multiple_of(*unit_ms)).unwrap_or(("s", 1));
    format!("{}{unit}", ms / unit_ms)
}

/// Parses a duration such as `250ms`, `30s`, `5m`, `1h` or `30d` into milliseconds.
pub fn span_ms(text: &str) -> Option<u64> {
    let digits = text.find(|c: char| !c.is_ascii_digit())?;
    let (number, unit) = text.split_at(digits);
    // Days are read but never written.
    let (_, unit_ms) = UNITS.into_iter().chain([("d", 86_400_000)]).find(|(name, _)| *name == unit)?;
    number.parse::<u64>().ok()?.checked_mul(unit_ms)
}

/// Formats microseconds since the Unix epoch as `2026-11-25 12:00:05`, up to the end of the year 9999.
pub fn utc(us: u64) -> String {
    let epoch = jiff::civil::datetime(1970, 1, 1, 0, 0, 0, 0);
    epoch.saturating_add(std::time::Duration::from_micros(us)).strftime("%F %T").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_a_date_and_a_time_of_day() {
        let times = [0, 951_782_399, 951_782_400, 1_795_608_005, 4_107_542_400].map(|s| utc(s * 1_000_000));
        let expected = [
            "1970-01-01 00:00:00",
            "2000-02-28 23:59:59",
            "2000-02-29 00:00:00",
            "2026-11-25 12:00:05",
            "2100-03-01 00:00:00",
        ];
        assert_eq!(times, expected);
        assert_eq!(utc(u64::MAX), "9999-12-31 23:59:59");
    }
}
