//! The arguments that describe a webhook. Errors do not quote them, because they may contain secrets.

use std::fmt::Display;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use clap::{Args, value_parser};
use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use reqwest::Url;

use super::{ID, IDEMPOTENCY_KEY, SIGNATURE, TIMESTAMP};
use crate::exit::Failure;
use crate::progress::note;
use crate::secrets::{hide_arguments, secret_text};
use crate::values::{path, time};

const SECRET_PREFIX: &str = "whsec_";
const SECRET_BYTES: std::ops::RangeInclusive<usize> = 24..=64;
/// The headers that the arguments must not set.
const RESERVED: [&str; 7] =
    [ID, TIMESTAMP, SIGNATURE, IDEMPOTENCY_KEY, "content-type", "content-length", "transfer-encoding"];

#[derive(Args)]
pub struct WebhookArgs {
    /// The http:// or https:// URL to post to
    #[arg(long, required_unless_present = "url_file")]
    url: Option<String>,

    /// A file with that URL, for one that contains a secret
    #[arg(long, value_name = "FILE", conflicts_with = "url")]
    url_file: Option<PathBuf>,

    /// A file with the secret that signs the requests: `whsec_`, and 24 to 64 random bytes in Base64
    #[arg(long, value_name = "FILE", value_parser = path())]
    secret_file: Option<PathBuf>,

    /// Another header of every request; may be repeated
    #[arg(long = "header", value_name = "NAME: VALUE")]
    headers: Vec<String>,

    /// A file with more headers, one on each line, for secrets such as `Authorization: Bearer …`
    #[arg(long, value_name = "FILE", value_parser = path())]
    header_file: Option<PathBuf>,

    /// The most events in one request
    #[arg(long, value_name = "COUNT", default_value = "100", value_parser = value_parser!(u16).range(1..))]
    pub batch: u16,

    /// How long a request may take before it is repeated
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = time)]
    pub timeout: Duration,

    /// Exit with 1 once a request has failed this often; its events stay stored [default: no limit]
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u32).range(1..))]
    pub attempts: Option<u32>,
}

impl WebhookArgs {
    /// Removes the URL and the headers from the process list.
    pub(super) fn hide(&self) {
        if let Err(why) = hide_arguments(&self.url.iter().chain(&self.headers).collect::<Vec<_>>()) {
            note(&format!("cannot hide the arguments from other users: {why}. Use --url-file and --header-file"));
        }
    }

    pub(super) fn url(&self) -> Result<Url, Failure> {
        match &self.url_file {
            Some(file) => parse_url(read(file, "--url-file")?.trim()).map_err(|why| invalid("--url-file", why)),
            None => parse_url(self.url.as_deref().unwrap_or_default()).map_err(|why| invalid("--url", why)),
        }
    }

    pub(super) fn headers(&self) -> Result<HeaderMap, Failure> {
        let mut headers = Vec::new();
        for header in &self.headers {
            headers.push(parse_header(header).map_err(|why| invalid("--header", why))?);
        }
        if let Some(file) = &self.header_file {
            let text = read(file, "--header-file")?;
            if text.trim().is_empty() {
                return Err(invalid("--header-file", "the file is empty"));
            }
            for (line, header) in (1..).zip(text.lines().map(str::trim)).filter(|(_, header)| !header.is_empty()) {
                headers
                    .push(parse_header(header).map_err(|why| invalid("--header-file", format!("line {line}: {why}")))?);
            }
        }
        Ok(headers.into_iter().collect())
    }

    pub(super) fn secret(&self) -> Result<Option<Vec<u8>>, Failure> {
        const REMEDY: &str = "Create one with: echo \"whsec_$(openssl rand -base64 32)\" > FILE";
        let Some(file) = &self.secret_file else { return Ok(None) };
        let secret = parse_secret(&read(file, "--secret-file")?);
        secret.map(Some).map_err(|why| invalid("--secret-file", format!("{why}. {REMEDY}")))
    }
}

fn invalid(flag: &str, why: impl Display) -> Failure {
    Failure::usage(format!("invalid {flag}: {why}"))
}

fn read(file: &Path, flag: &str) -> Result<String, Failure> {
    // The argument may be the secret itself.
    File::open(file).and_then(secret_text).map_err(|why| invalid(flag, format!("cannot read the file: {why}")))
}

fn parse_url(text: &str) -> Result<Url, &'static str> {
    // The parser would join the lines.
    if text.lines().count() > 1 {
        return Err("write only one line");
    }
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or("write a URL such as https://example.com/hook")?;
    if url.authority().contains('@') {
        return Err(
            "it cannot contain a user or a password. Send them in the header `Authorization`, with --header-file",
        );
    }
    Ok(url)
}

fn parse_header(text: &str) -> Result<(HeaderName, HeaderValue), String> {
    let parse = |(name, value): (&str, &str)| Some((name.parse().ok()?, value.trim().parse().ok()?));
    let (name, value): (HeaderName, HeaderValue) =
        text.split_once(':').and_then(parse).ok_or("write 'NAME: VALUE' on one line")?;
    if value.is_empty() {
        return Err(format!("`{name}` has no value"));
    }
    if RESERVED.contains(&name.as_str()) { Err(format!("the command sets `{name}` itself")) } else { Ok((name, value)) }
}

fn parse_secret(text: &str) -> Result<Vec<u8>, String> {
    // `openssl` wraps long lines.
    let text: String = text.split_whitespace().collect();
    let encoded = text.strip_prefix(SECRET_PREFIX).ok_or("the secret does not begin with `whsec_`")?;
    let secret = STANDARD_NO_PAD.decode(encoded.trim_end_matches('='));
    let secret = secret.map_err(|_| "the text after `whsec_` is not Base64, or there are several secrets")?;
    if !SECRET_BYTES.contains(&secret.len()) {
        return Err(format!("the secret has {} bytes, and needs 24 to 64", secret.len()));
    }
    Ok(secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_web_url_without_a_password_is_accepted() {
        for url in ["http://localhost/a?b=c", "https://example.com:8443", "http://[::1]:80/", "http://[::1]/"] {
            assert!(parse_url(url).is_ok(), "{url}");
        }
        for url in
            ["", "/hook", "localhost:80", "ftp://a/", "http://", "http://:80/", "http://a:99999/", "http://u:p@a/"]
        {
            assert!(parse_url(url).is_err(), "{url}");
        }
    }

    #[test]
    fn a_header_is_one_line_and_cannot_replace_the_signature() {
        assert_eq!(parse_header("X-Team:  a: b ").unwrap().1, "a: b");
        for header in ["X-Team", "X-Team: ", ": a", "X: a\r\nY: b", "Webhook-Signature: v1,a", "Content-Length: 0"] {
            assert!(parse_header(header).is_err(), "{header}");
        }
    }

    #[test]
    fn a_secret_is_read_however_it_was_saved_or_its_fault_is_named() {
        let secret: Vec<u8> = (0..64).collect();
        let encoded = base64::engine::general_purpose::STANDARD.encode(&secret);
        let wrapped = format!("whsec_{}\r\n{}\r\n", &encoded[..64], &encoded[64..]);
        let utf16: Vec<u8> = format!("\u{feff}{wrapped}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let read = |bytes: &[u8]| parse_secret(&secret_text(bytes).unwrap());
        for file in [wrapped.clone(), format!("\u{feff}{wrapped}"), wrapped.replace('=', "")] {
            assert_eq!(read(file.as_bytes()).unwrap(), secret, "{file}");
        }
        assert_eq!(read(&utf16).unwrap(), secret);
        for (file, cause) in
            [(&*encoded, "does not begin"), ("whsec_a-b_", "not Base64"), ("whsec_YWJj", "has 3 bytes")]
        {
            assert!(read(file.as_bytes()).unwrap_err().contains(cause), "{file}");
        }
    }
}
