//! Posts bodies to a webhook, with the headers of [Standard Webhooks](https://www.standardwebhooks.com).
//!
//! The path of a webhook's URL is often a secret, so messages show only its origin.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::{Args, value_parser};
use http_body_util::{BodyExt, Limited};
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER, USER_AGENT};
use hyper::{HeaderMap, Response};
use reqwest::{Client, Url};
use ring::{digest, hmac};
use ringhold_wire::backoff::Backoff;
use ringhold_wire::network::{Network, RealNetwork};
use rustls::RootCertStore;
use tokio::time::timeout;

use crate::client::text::{counted, span};
use crate::exit::{self, Failure};
use crate::progress::note;
use crate::values::{path, time};
use crate::web;

const BACKOFF: Backoff = Backoff { first: Duration::from_millis(250), longest: Duration::from_secs(30) };
const RETRY_AFTER_MAX: Duration = Duration::from_secs(600);
/// How much of a response is read, and for how long. A connection is reused only if its response was read completely.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
const SECRET_PREFIX: &str = "whsec_";
const SECRET_BYTES: std::ops::RangeInclusive<usize> = 24..=64;
const SECRET_FILE_BYTES_MAX: u64 = 1 << 10;
const KEY_BYTES: usize = 16;

const ID: &str = "webhook-id";
const TIMESTAMP: &str = "webhook-timestamp";
const SIGNATURE: &str = "webhook-signature";
const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// The headers that `--header` must not set.
const RESERVED: [&str; 7] =
    [ID, TIMESTAMP, SIGNATURE, IDEMPOTENCY_KEY, "content-type", "content-length", "transfer-encoding"];

#[derive(Args)]
pub struct WebhookArgs {
    /// The http:// or https:// URL to post to
    #[arg(long)]
    url: String,

    /// A file with the secret that signs the requests: `whsec_`, and 24 to 64 random bytes in Base64
    #[arg(long, value_name = "FILE", value_parser = path())]
    secret_file: Option<PathBuf>,

    /// Another header of every request, such as 'Authorization: Bearer …'; may be repeated
    #[arg(long = "header", value_name = "NAME: VALUE")]
    headers: Vec<String>,

    /// The most events in one request
    #[arg(long, value_name = "COUNT", default_value = "100", value_parser = value_parser!(u16).range(1..))]
    batch: u16,

    /// How long a request may take before it is repeated
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = time)]
    timeout: Duration,

    /// Exit with 1 once a request has failed this often; its events stay stored [default: no limit]
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u32).range(1..))]
    attempts: Option<u32>,
}

pub struct Webhook {
    pub events_max: usize,
    url: Url,
    headers: HeaderMap,
    secret: Option<hmac::Key>,
    timeout: Duration,
    attempts: Option<u32>,
    client: Client,
}

/// Why an attempt has failed, and the pause that the server has asked for.
struct Refusal(String, Option<Duration>);

impl Webhook {
    /// Checks the arguments. Errors do not quote them, because they may contain secrets.
    pub fn new(args: &WebhookArgs) -> Result<Webhook, Failure> {
        let url = parse_url(&args.url).map_err(|why| Failure::usage(format!("invalid --url: {why}")))?;
        let headers = args.headers.iter().map(|header| parse_header(header)).collect::<Result<HeaderMap, _>>();
        let headers = headers.map_err(|why| Failure::usage(format!("invalid --header: {why}")))?;
        let secret = args.secret_file.as_deref().map(read_secret).transpose();
        let secret = secret.map_err(|why| Failure::usage(format!("invalid --secret-file: {why}")))?;
        let mut roots = RootCertStore::empty();
        if url.scheme() == "https" {
            let loaded = rustls_native_certs::load_native_certs();
            loaded.errors.iter().for_each(|error| note(&format!("cannot load some certificate authorities: {error}")));
            roots.add_parsable_certificates(loaded.certs);
            if roots.is_empty() {
                let remedy = "Install the package ca-certificates, or name a PEM file in SSL_CERT_FILE";
                return Err(Failure::usage(format!("cannot use HTTPS: no certificate authority is trusted. {remedy}")));
            }
        }
        let client = web::client(roots).map_err(|why| Failure::new(exit::FAILED, why))?;
        let WebhookArgs { batch, timeout, attempts, .. } = *args;
        Ok(Webhook { events_max: batch.into(), url, headers, secret, timeout, attempts, client })
    }

    /// Posts a body until the server accepts it. Its idempotency key is a hash of the body and the salt. `obstacle` runs during each
    /// pause, and ends the attempts if it resolves.
    pub async fn post(&self, body: Bytes, salt: &str, obstacle: impl AsyncFn() -> Failure) -> Result<(), Failure> {
        let key =
            hex::encode(&digest::digest(&digest::SHA256, &[&body, salt.as_bytes()].concat()).as_ref()[..KEY_BYTES]);
        let mut failures = 0u32;
        while let Err(Refusal(why, asked)) = self.attempt(&key, body.clone()).await {
            let pause = web::pause(BACKOFF, failures).max(asked.unwrap_or_default());
            failures = failures.saturating_add(1);
            let failed = format!("cannot post to {}: {why}", self.origin());
            if self.attempts.is_some_and(|attempts| failures >= attempts) {
                let attempts = counted(failures.into(), "attempt");
                return Err(Failure::new(exit::FAILED, format!("{failed}. The events stay stored after {attempts}")));
            }
            note(&format!("{failed}; trying again in {}", span(pause.as_millis() as u64)));
            if let Ok(failure) = timeout(pause, obstacle()).await {
                return Err(failure);
            }
        }
        Ok(())
    }

    async fn attempt(&self, key: &str, body: Bytes) -> Result<(), Refusal> {
        let now_s = RealNetwork.wall_us() / 1_000_000;
        let mut request = self
            .client
            .post(self.url.clone())
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, concat!("ringhold/", env!("CARGO_PKG_VERSION")))
            .header(IDEMPOTENCY_KEY, key)
            .header(ID, key)
            .header(TIMESTAMP, now_s);
        if let Some(secret) = &self.secret {
            request = request.header(SIGNATURE, signature(secret, key, now_s, &body));
        }
        let late = |_| Refusal(format!("no response within {}", span(self.timeout.as_millis() as u64)), None);
        let response =
            timeout(self.timeout, request.headers(self.headers.clone()).body(body).send()).await.map_err(late)?;
        let response = response.map_err(|error| Refusal(web::explain(error, "SSL_CERT_FILE"), None))?;
        let (head, body) = Response::from(response).into_parts();
        let _ = timeout(RESPONSE_TIMEOUT, Limited::new(body, RESPONSE_BYTES_MAX).collect()).await;
        if head.status.is_success() {
            return Ok(());
        }
        let seconds = head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        let asked = seconds.map(|seconds| Duration::from_secs(seconds).min(RETRY_AFTER_MAX));
        let hint = if head.status.is_redirection() { ", and redirects are not followed" } else { "" };
        Err(Refusal(format!("the server answered {}{hint}", head.status), asked))
    }

    fn origin(&self) -> String {
        self.url.origin().ascii_serialization()
    }
}

impl fmt::Display for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.origin(), if self.secret.is_some() { "" } else { " without a signature" })
    }
}

fn signature(secret: &hmac::Key, id: &str, now_s: u64, body: &[u8]) -> String {
    let signed = [format!("{id}.{now_s}.").as_bytes(), body].concat();
    format!("v1,{}", STANDARD.encode(hmac::sign(secret, &signed)))
}

fn parse_url(text: &str) -> Result<Url, &'static str> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or("write a URL such as https://example.com/hook")?;
    if url.authority().contains('@') {
        return Err("it cannot contain a user or a password. Send them with --header 'Authorization: …'");
    }
    Ok(url)
}

fn parse_header(text: &str) -> Result<(HeaderName, HeaderValue), String> {
    let parse = |(name, value): (&str, &str)| Some((name.parse().ok()?, value.trim().parse().ok()?));
    let (name, value): (HeaderName, _) =
        text.split_once(':').and_then(parse).ok_or("write 'NAME: VALUE' on one line")?;
    if RESERVED.contains(&name.as_str()) { Err(format!("the command sets `{name}` itself")) } else { Ok((name, value)) }
}

fn read_secret(path: &Path) -> Result<hmac::Key, String> {
    let mut text = Vec::new();
    // The argument may be the secret itself.
    let read = File::open(path).and_then(|file| file.take(SECRET_FILE_BYTES_MAX).read_to_end(&mut text));
    read.map_err(|error| format!("cannot read the file: {error}"))?;
    let encoded = text.trim_ascii().strip_prefix(SECRET_PREFIX.as_bytes());
    let secret = encoded.and_then(|encoded| STANDARD.decode(encoded).ok());
    let secret = secret.filter(|secret| SECRET_BYTES.contains(&secret.len())).ok_or(
        "it must contain `whsec_`, and 24 to 64 bytes in Base64. Create it with: echo \"whsec_$(openssl rand -base64 32)\" > FILE",
    )?;
    Ok(hmac::Key::new(hmac::HMAC_SHA256, &secret))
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
        for header in ["X-Team", ": a", "X: a\r\nY: b", "Webhook-Signature: v1,a", "Content-Length: 0"] {
            assert!(parse_header(header).is_err(), "{header}");
        }
    }
}
