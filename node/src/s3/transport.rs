//! Sends each attempt of `object_store`, and decides which failures it retries.
//!
//! A response is read completely here, so that one that breaks off is retried too. A request that creates an object gets the
//! condition that there is none, which `object_store` cannot set for a multipart upload. No error contains a URL, because its
//! query may be a credential.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::header::{HeaderValue, IF_NONE_MATCH, RANGE};
use hyper::{Method, Response, StatusCode};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use serde::Deserialize;
use tokio::time::timeout;

use super::PART_BYTES;
use crate::web;

/// The timeout of a request without data. It grows by a second for each `BYTES_PER_S_MIN` that may be transferred.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const BYTES_PER_S_MIN: u64 = 128 << 10;
/// A server may take minutes to assemble the parts of an object.
const COMPLETE_TIMEOUT: Duration = Duration::from_secs(600);
const RESPONSE_BYTES_MAX: usize = 2 * PART_BYTES as usize;
/// How much of a server's message an error quotes.
const MESSAGE_CHARS_MAX: usize = 300;
/// The code for a conditional write that has met another operation on its key.
pub(super) const CONFLICT: &str = "ConditionalRequestConflict";

#[derive(Clone, Debug)]
pub(super) struct Transport {
    pub client: reqwest::Client,
    /// Counts the attempts to begin a multipart upload. The caller subtracts those that have returned an id.
    pub orphans: Arc<AtomicU32>,
}

/// Why a request has failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Cause {
    #[error("{0}")]
    Network(String),
    #[error("the server answered {status}{detail}")]
    Server { status: StatusCode, code: String, detail: String },
    #[error("unexpected response ({0}): check that AWS_ENDPOINT_URL names an S3 server")]
    Response(String),
}

/// The body of a refusal. The token service wraps it in another element.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Refusal {
    code: String,
    message: Option<String>,
    region: Option<String>,
    error: Option<Box<Refusal>>,
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let method = request.method().clone();
        self.send(request).await.map(|response| response.map(Into::into)).map_err(|cause| {
            if !cause.is_transient(&method) {
                return HttpError::new(HttpErrorKind::Unknown, cause);
            }
            tracing::warn!("a request to S3 has failed: {cause}");
            // This kind is retried with any method.
            HttpError::new(HttpErrorKind::Request, cause)
        })
    }
}

impl Transport {
    pub async fn send(&self, request: HttpRequest) -> Result<Response<Bytes>, Cause> {
        let query = request.uri().query().unwrap_or_default();
        let is_post = request.method() == Method::POST;
        let is_completion = is_post && query.starts_with("uploadId=");
        // Credentials are fetched with PUT too, but without a signature.
        let is_put_object = request.method() == Method::PUT && query.is_empty() && is_signed(&request);
        if is_post && query.starts_with("uploads") {
            self.orphans.fetch_add(1, Ordering::Relaxed);
        }
        let bytes =
            if request.headers().contains_key(RANGE) { PART_BYTES } else { request.body().content_length() as u64 };
        let limit = if is_completion {
            COMPLETE_TIMEOUT
        } else {
            REQUEST_TIMEOUT + Duration::from_secs(bytes / BYTES_PER_S_MIN)
        };
        let sent = async {
            if is_completion || is_put_object {
                let mut conditional = request.clone();
                conditional.headers_mut().insert(IF_NONE_MATCH, HeaderValue::from_static("*"));
                match self.exchange(conditional).await {
                    // The server has no conditional writes.
                    Err(Cause::Server { status: StatusCode::NOT_IMPLEMENTED, .. }) => {}
                    result => return result,
                }
            }
            self.exchange(request).await
        };
        timeout(limit, sent).await.map_err(|_| Cause::Network(format!("no response within {} s", limit.as_secs())))?
    }

    async fn exchange(&self, request: HttpRequest) -> Result<Response<Bytes>, Cause> {
        let is_post = request.method() == Method::POST;
        let failed = |error: reqwest::Error| Cause::Network(web::explain(error, "AWS_CA_BUNDLE"));
        let request = request.map(reqwest::Body::wrap).try_into().map_err(failed)?;
        let (head, body) = Response::from(self.client.execute(request).await.map_err(failed)?).into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
        let body = body.map_err(|error| Cause::Network(web::cause(&*error)))?.to_bytes();
        let response = Response::from_parts(head, body);
        let text = || String::from_utf8_lossy(response.body());
        // S3 sends status 200 for a POST before it knows the result, and may then send an error or nothing.
        if !response.status().is_success() || (is_post && text().contains("<Error>")) {
            return Err(Cause::of(&response));
        }
        if is_post && !(text().contains("</") && text().trim_end().ends_with('>')) {
            return Err(Cause::Network("the response ended before its result".into()));
        }
        Ok(response)
    }
}

fn is_signed(request: &HttpRequest) -> bool {
    request.headers().contains_key("x-amz-date")
}

impl Cause {
    /// Returns the cause that an attempt has reported, if that is why `object_store` has failed.
    pub(super) fn within(error: &(dyn std::error::Error + 'static)) -> Option<Cause> {
        error.downcast_ref().cloned().or_else(|| Cause::within(error.source()?))
    }

    fn of(response: &Response<Bytes>) -> Cause {
        let mut refusal: Refusal = quick_xml::de::from_reader(&response.body()[..]).unwrap_or_default();
        let Refusal { code, message, region, .. } = refusal.error.take().map_or(refusal, |inner| *inner);
        let quoted = |text: &str| text.chars().filter(|c| !c.is_control()).take(MESSAGE_CHARS_MAX).collect::<String>();
        let mut detail = message.map(|text| format!(" ({}: {})", quoted(&code), quoted(&text))).unwrap_or_default();
        let header = response.headers().get("x-amz-bucket-region").and_then(|region| region.to_str().ok());
        let status = response.status();
        match (status.as_u16(), code.as_str(), header.or(region.as_deref())) {
            (_, "NoSuchBucket", _) => detail.push_str(". Create the bucket first"),
            (301, _, Some(region)) | (_, "AuthorizationHeaderMalformed", Some(region)) => {
                detail.push_str(&format!(". The bucket is in the region {}: check AWS_REGION", quoted(region)));
            }
            (403, ..) => detail.push_str(". Check the credentials, their permissions, and this machine's clock"),
            _ => {}
        }
        Cause::Server { status, code, detail }
    }

    pub(super) fn is_transient(&self, method: &Method) -> bool {
        match self {
            Cause::Network(_) => true,
            // An error with status 200 is one that occurred after the server had begun to answer.
            Cause::Server { status, code, .. } => {
                matches!(status.as_u16(), 200 | 408 | 429 | 500 | 502..=504)
                    || matches!(code.as_str(), "RequestTimeout" | "XAmzContentSHA256Mismatch")
                    // A conflict invalidates a multipart upload, so repeating its completion cannot help.
                    || (code == CONFLICT && method == Method::PUT)
            }
            Cause::Response(_) => false,
        }
    }
}
