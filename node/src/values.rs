//! Parsers for the values of options.

use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};

pub use crate::client::text::duration as time;
use crate::config::{Location, rule};

/// Parses a local path. Rejects a URL, which would become a directory named after its scheme.
pub fn path() -> impl TypedValueParser<Value = PathBuf> {
    expanded_path().try_map(|path| {
        let is_url =
            path.to_string_lossy().contains("://") && !matches!(Location::parse(&path), Ok(Location::Local(_)));
        if is_url { Err("write a local path: this argument takes no URL") } else { Ok(path) }
    })
}

/// Parses a local path or an `s3://` URL.
pub fn location() -> impl TypedValueParser<Value = Location> {
    expanded_path().try_map(|path| Location::parse(&path))
}

/// Parses a path, but rejects a leading `~` that the shell has not expanded.
fn expanded_path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| match rule::in_home(&path, str::to_string) {
        None => Ok(path),
        Some(fix) => Err(fix),
    })
}

pub fn producer_name(text: &str) -> Result<String, String> {
    ringhold_wire::producer::check_name(text).map(|()| text.into())
}

pub fn idempotency_key(text: &str) -> Result<String, String> {
    ringhold_wire::idempotency::check_key(text).map(|()| text.into())
}
