//! The location of a backup or an export: a local path, or a bucket of S3-compatible storage.

use std::fmt;
use std::path::{Path, PathBuf};

use toml::de::DeValue;

use super::rule::{PathTo, Rule, quoted};

/// A local path, or an `s3://` URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    Local(PathBuf),
    S3(S3Url),
}

/// `s3://BUCKET/KEY`. As in the AWS command line, the key is not percent-encoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3Url {
    pub bucket: String,
    /// The key of an object, or a prefix of keys. It may be empty or end with a slash.
    pub key: String,
}

impl Location {
    /// Parses an argument or a configured value.
    ///
    /// # Errors
    /// The reason why the text is invalid, with a suggested fix. A URL is never treated as a local path.
    pub fn parse(path: &Path) -> Result<Location, String> {
        let text = path.to_string_lossy();
        let Some((scheme, rest)) = split_scheme(&text) else { return Ok(Location::Local(path.into())) };
        let local = "a local path of that name must begin with `./`";
        if !scheme.eq_ignore_ascii_case("s3") {
            return Err(format!(
                "`{scheme}:` URLs are not supported: write s3://BUCKET/PREFIX for S3-compatible storage (AWS_ENDPOINT_URL names \
                 its server), or a local path; {local}"
            ));
        }
        match rest.strip_prefix("//") {
            Some(_) if path.to_str().is_none() => Err("write the URL in UTF-8".into()),
            Some(rest) => S3Url::parse(rest).map(Location::S3),
            None => Err(format!("write s3://BUCKET/PREFIX, with two slashes; {local}")),
        }
    }
}

/// Splits off the scheme of a URL. A colon alone, as in `backup-12:00`, does not make a URL, except after `s3`.
fn split_scheme(text: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = text.trim_start().split_once(':')?;
    let is_scheme = scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));
    (is_scheme && (rest.starts_with('/') || scheme.eq_ignore_ascii_case("s3"))).then_some((scheme, rest))
}

impl S3Url {
    fn parse(text: &str) -> Result<S3Url, String> {
        let (bucket, key) = text.split_once('/').unwrap_or((text, ""));
        let is_bucket = bucket.starts_with(|c: char| c.is_ascii_alphanumeric())
            && bucket.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        if !is_bucket {
            return Err(
                "write the name of a bucket after s3://; the server and the credentials belong in AWS_ENDPOINT_URL, \
                        AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
                    .into(),
            );
        }
        // HTTP clients and servers normalize such parts, and would address another key.
        let is_ambiguous = key.split_terminator('/').any(|part| matches!(part, "" | "." | ".."));
        if is_ambiguous || key.contains(char::is_control) {
            return Err("write the key without `//`, `.`, `..` and control characters".into());
        }
        Ok(S3Url { bucket: bucket.into(), key: key.into() })
    }

    /// Returns the prefix of the keys below this URL: empty, or ending with a slash.
    pub fn prefix(&self) -> String {
        if self.is_prefix() { self.key.clone() } else { format!("{}/", self.key) }
    }

    /// Returns whether the URL cannot name an object.
    pub fn is_prefix(&self) -> bool {
        self.key.is_empty() || self.key.ends_with('/')
    }

    /// Returns the URL of a name below this one.
    #[must_use]
    pub fn join(&self, name: &str) -> S3Url {
        S3Url { bucket: self.bucket.clone(), key: self.prefix() + name }
    }
}

impl fmt::Display for S3Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3://{}/{}", self.bucket, self.key)
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Local(path) => fmt::Display::fmt(&path.display(), f),
            Location::S3(url) => fmt::Display::fmt(url, f),
        }
    }
}

/// The rule of a field that is a [`Location`].
pub(super) struct LocationRule;

impl Rule<Location> for LocationRule {
    fn text(&self) -> String {
        "the path of a directory, or \"s3://BUCKET/PREFIX\"".into()
    }

    fn read(&self, found: &DeValue<'_>) -> Result<Location, Option<String>> {
        let path: PathBuf = PathTo.read(found)?;
        Location::parse(&path).map_err(Some)
    }

    fn check(&self, value: &Location) -> Result<(), String> {
        match value {
            Location::Local(path) => PathTo.check(path),
            Location::S3(_) => Ok(()),
        }
    }

    fn write(&self, value: &Location) -> Option<String> {
        Some(quoted(&value.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_never_a_local_path() {
        let parse = |text: &str| Location::parse(Path::new(text));
        for path in ["friday", "/backups/s3://x", "./s3:/bucket", "backup-12:00", "2026-12-26T18:00/x", "s3"] {
            assert_eq!(parse(path), Ok(Location::Local(path.into())));
        }
        for (url, prefix) in [("s3://b", ""), ("s3://b/", ""), ("S3://b/x y/z", "x y/z/"), ("s3://b/x/", "x/")] {
            let Ok(Location::S3(url)) = parse(url) else { panic!("{url}") };
            assert_eq!((url.bucket.as_str(), url.prefix().as_str()), ("b", prefix));
        }
        let other = ["gs://b/x", "https://b/x", "file:///x", "file:/x", "s3a://b/x", " gs://b"];
        let malformed = ["s3:/b", "s3:b", "s3://", "s3:///x", "s3://k:s@b/x", "s3://h:9000/b", "s3://../x"];
        let keys = ["s3://b//x", "s3://b/x//", "s3://b/../x", "s3://b/x/.", "s3://b/x\n"];
        for url in other.into_iter().chain(malformed).chain(keys) {
            assert!(parse(url).is_err(), "{url}");
        }
    }
}
