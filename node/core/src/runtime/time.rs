//! Formats times for people.

/// Formats microseconds since the Unix epoch as `2026-11-25 12:00:05`. The calendar is Howard Hinnant's
/// `civil_from_days`: <https://howardhinnant.github.io/date_algorithms.html>.
pub fn utc(us: u64) -> String {
    let s = us / 1_000_000;
    let days = s / 86_400 + 719_468;
    let (era, day) = (days / 146_097, days % 146_097);
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let (day, month) = (day - (153 * month + 2) / 5 + 1, if month < 10 { month + 3 } else { month - 9 });
    let year = year + era * 400 + (month <= 2) as u64;
    format!("{year:04}-{month:02}-{day:02} {:02}:{:02}:{:02}", s / 3_600 % 24, s / 60 % 60, s % 60)
}
