//! Values on the command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{PathBufValueParser, TypedValueParser};

use crate::config::{Location, rule};

/// Parses a local path. Rejects a URL, which would become a directory named after its scheme.
pub(super) fn path() -> impl TypedValueParser<Value = PathBuf> {
    expanded_path().try_map(|path| {
        let is_url =
            path.to_string_lossy().contains("://") && !matches!(Location::parse(&path), Ok(Location::Local(_)));
        if is_url { Err("write a local path: this argument takes no URL") } else { Ok(path) }
    })
}

/// Parses a local path or an `s3://` URL.
pub(super) fn location() -> impl TypedValueParser<Value = Location> {
    expanded_path().try_map(|path| Location::parse(&path))
}

/// Parses a path, but rejects a leading `~` that the shell has not expanded.
fn expanded_path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| match rule::in_home(&path, str::to_string) {
        None => Ok(path),
        Some(fix) => Err(fix),
    })
}

pub(super) fn time(text: &str) -> Result<Duration, String> {
    match rule::span_ms(text) {
        Some(ms) if ms > 0 => Ok(Duration::from_millis(ms)),
        _ => Err("write a whole number and a unit: 500ms, 5s, 1m".into()),
    }
}

/// How much there may be of something; `None` is any amount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Limit(pub Option<u64>);

/// Parses a number, or `none`.
pub(super) fn count_limit(text: &str) -> Result<Limit, String> {
    match text {
        "none" => Ok(Limit(None)),
        _ => text.parse().map(|count| Limit(Some(count))).map_err(|_| "write a whole number, or none".into()),
    }
}

/// Parses a size with its unit, or `none`.
pub(super) fn size_limit(text: &str) -> Result<Limit, String> {
    let units = [("KiB", 10), ("MiB", 20), ("GiB", 30), ("TiB", 40), ("", 0)];
    let size = units.iter().find_map(|(unit, bits)| {
        let count: u64 = text.strip_suffix(unit)?.trim_end().parse().ok()?;
        count.checked_mul(1 << bits)
    });
    match (text, size) {
        ("none", _) => Ok(Limit(None)),
        (_, Some(bytes)) => Ok(Limit(Some(bytes))),
        _ => Err("write a whole number and a unit, or none: 500MiB, 4GiB".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_numbers_with_units_or_none() {
        let sizes = ["none", "7", "500MiB", "4 GiB", "2TiB"].map(|text| size_limit(text).unwrap().0);
        assert_eq!(sizes, [None, Some(7), Some(500 << 20), Some(4 << 30), Some(2 << 40)]);
        for wrong in ["", "GiB", "4GB", "-1", "1.5GiB", "99999999999TiB"] {
            assert!(size_limit(wrong).is_err(), "{wrong}");
        }
        assert_eq!((count_limit("none"), count_limit("5")), (Ok(Limit(None)), Ok(Limit(Some(5)))));
        assert!(count_limit("5k").is_err());
    }
}
