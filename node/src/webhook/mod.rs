//! Posts bodies to a webhook, with the headers of [Standard Webhooks](https://www.standardwebhooks.com).
//!
//! The path of a webhook's URL is often a secret, so messages show only its origin.

mod args;

use std::fmt;
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::header::{CONTENT_TYPE, DATE, RETRY_AFTER, USER_AGENT};
use hyper::http::response::Parts;
use hyper::{HeaderMap, Response, StatusCode};
use reqwest::{Client, Url};
use ring::{digest, hmac};
use ringhold_wire::backoff::Backoff;
use ringhold_wire::network::{Network, RealNetwork};
use rustls::RootCertStore;
use tokio::time::timeout;

use crate::client::text::{counted, span};
use crate::exit::{self, Failure};
use crate::progress::note;
use crate::web;
pub use args::WebhookArgs;

const BACKOFF: Backoff = Backoff { first: Duration::from_millis(250), longest: Duration::from_secs(30) };
const RETRY_AFTER_MAX: Duration = Duration::from_secs(600);
/// How much of a response is read, and for how long. A connection is reused only if its response was read completely.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
const KEY_BYTES: usize = 16;

const ID: &str = "webhook-id";
const TIMESTAMP: &str = "webhook-timestamp";
const SIGNATURE: &str = "webhook-signature";
const IDEMPOTENCY_KEY: &str = "idempotency-key";

pub struct Webhook {
    pub events_max: usize,
    url: Url,
    headers: HeaderMap,
    secret: Option<hmac::Key>,
    timeout: Duration,
    attempts: Option<u32>,
    client: Client,
}

pub struct Request {
    pub body: Bytes,
    /// Identifies the content. The request's id is a hash of it.
    pub identity: String,
    /// Whether the caller can send the content in smaller requests.
    pub is_divisible: bool,
}

#[derive(PartialEq, Eq)]
pub enum Posted {
    Accepted,
    /// Only for a request that is divisible.
    TooLarge,
}

impl Webhook {
    pub fn new(args: &WebhookArgs) -> Result<Webhook, Failure> {
        args.hide();
        let url = args.url()?;
        let headers = args.headers()?;
        let secret = args.secret()?.map(|secret| hmac::Key::new(hmac::HMAC_SHA256, &secret));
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

    /// Repeats a request until the server accepts it. `obstacle` runs during each pause, and ends the attempts if it resolves.
    pub async fn post(&self, request: Request, obstacle: impl AsyncFn() -> Failure) -> Result<Posted, Failure> {
        let key = hex::encode(&digest::digest(&digest::SHA256, request.identity.as_bytes()).as_ref()[..KEY_BYTES]);
        let mut failures = 0u32;
        loop {
            let (why, asked) = match self.attempt(&key, request.body.clone()).await {
                Ok(head) if head.status.is_success() => return Ok(Posted::Accepted),
                Ok(head) if head.status == StatusCode::PAYLOAD_TOO_LARGE && request.is_divisible => {
                    return Ok(Posted::TooLarge);
                }
                Ok(head) if head.status == StatusCode::GONE => {
                    let why =
                        format!("cannot post to {}: {}. The events stay stored", self.origin(), refusal(head.status));
                    return Err(
                        Failure::new(exit::FAILED, why).and("forward them to another URL, or delete the consumer")
                    );
                }
                Ok(head) => (refusal(head.status), retry_after(&head.headers, SystemTime::now())),
                Err(why) => (why, None),
            };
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
    }

    /// Returns the head of the response, or why there is none.
    async fn attempt(&self, key: &str, body: Bytes) -> Result<Parts, String> {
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
        let late = |_| format!("no response within {}", span(self.timeout.as_millis() as u64));
        let response =
            timeout(self.timeout, request.headers(self.headers.clone()).body(body).send()).await.map_err(late)?;
        let (head, body) = Response::from(response.map_err(|error| web::explain(error, "SSL_CERT_FILE"))?).into_parts();
        let _ = timeout(RESPONSE_TIMEOUT, Limited::new(body, RESPONSE_BYTES_MAX).collect()).await;
        Ok(head)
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

fn refusal(status: StatusCode) -> String {
    let hint = match status {
        StatusCode::PAYLOAD_TOO_LARGE => " to a single event, so its limit must be raised",
        _ if status.is_redirection() => ", and redirects are not followed",
        _ => "",
    };
    format!("the server answered {status}{hint}")
}

/// Returns the pause that a server asks for, in seconds or until a date (RFC 9110, section 10.2.3).
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    let pause = match text(RETRY_AFTER)?.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        // The server's clock may differ from this machine's.
        Err(_) => date(RETRY_AFTER)?.duration_since(date(DATE).unwrap_or(now)).ok()?,
    };
    Some(pause.min(RETRY_AFTER_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_asks_for_a_pause_in_seconds_or_until_a_date_by_its_own_clock() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(10);
        for (asked, date, expected) in [
            ("7", None, Some(7)),
            ("86400", None, Some(600)),
            ("Thu, 01 Jan 1970 00:01:00 GMT", None, Some(50)),
            ("Thu Jan  1 00:01:00 1970", None, Some(50)),
            ("Fri, 02 Jan 1970 00:01:00 GMT", Some("Fri, 02 Jan 1970 00:00:55 GMT"), Some(5)),
            ("Thu, 01 Jan 1970 00:00:01 GMT", None, None),
            ("soon", None, None),
        ] {
            let headers = [(RETRY_AFTER, asked)].into_iter().chain(date.map(|date| (DATE, date)));
            let headers = headers.map(|(name, value)| (name, value.parse().unwrap())).collect();
            assert_eq!(retry_after(&headers, now), expected.map(Duration::from_secs), "{asked}");
        }
    }
}
