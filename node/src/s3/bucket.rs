//! Requests to a bucket. `rusty_s3` signs them and hyper sends them; each has a timeout, and is retried after a transient failure.
//!
//! A signed URL is a credential, so no error or log line contains one. Redirects are not followed.

use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{Request, Response, StatusCode};
use md5::{Digest, Md5};
use ringhold_wire::backoff::Backoff;
use rusty_s3::S3Action;
use rusty_s3::actions::{CompleteMultipartUploadResponse, CreateMultipartUpload, ListObjectsV2};
use tokio::time::{sleep, timeout};

use super::settings::Settings;
use super::{Error, PART_BYTES};
use crate::config::S3Url;
use crate::web;

/// The timeout of a request without data. It grows by a second for each `BYTES_PER_S_MIN` that are transferred.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const BYTES_PER_S_MIN: u64 = 128 << 10;
/// A server may take minutes to assemble the parts of an object.
const COMPLETE_TIMEOUT: Duration = Duration::from_secs(600);
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(500), longest: Duration::from_secs(20) };
/// Long enough for a clock that is as far off as S3 tolerates.
const SIGNATURE_VALIDITY: Duration = Duration::from_secs(3_600);
const RESPONSE_BYTES_MAX: usize = 2 * PART_BYTES as usize;
/// How much of a server's message an error quotes.
const MESSAGE_CHARS_MAX: usize = 300;
/// The metadata that identifies the upload that has written an object.
const WRITER: &str = "x-amz-meta-ringhold-upload";
/// The code for a conditional write that has met another operation on its key.
const CONFLICT: &str = "ConditionalRequestConflict";

type Headers = Vec<(&'static str, String)>;

/// A bucket, with connections to its server. Use it on one runtime only.
pub struct Bucket {
    settings: Settings,
    client: web::Client,
}

/// The result of [`Bucket::list`]. The names are relative to the prefix.
#[derive(Debug, Default)]
pub struct Listing {
    /// Names and sizes in bytes.
    pub objects: Vec<(String, u64)>,
    /// Names that have further objects below them, without their slash.
    pub directories: Vec<String>,
}

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    #[error("{0}")]
    Network(String),
    #[error("the server answered {status}{detail}")]
    Server { status: StatusCode, code: String, detail: String },
    #[error("unexpected response ({0}): check that AWS_ENDPOINT_URL names an S3 server")]
    Response(String),
}

impl Cause {
    fn of(response: &Response<Bytes>) -> Cause {
        let body = String::from_utf8_lossy(response.body()).replace("&#39;", "'").replace("&#34;", "\"");
        let element = |name: &str| {
            let (_, rest) = body.split_once(&format!("<{name}>"))?;
            Some(
                rest.split('<').next()?.chars().filter(|c| !c.is_control()).take(MESSAGE_CHARS_MAX).collect::<String>(),
            )
        };
        let (status, code) = (response.status(), element("Code").unwrap_or_default());
        let mut detail = element("Message").map(|text| format!(" ({code}: {text})")).unwrap_or_default();
        let region = header(response, "x-amz-bucket-region").or_else(|| element("Region"));
        match (status.as_u16(), code.as_str(), region) {
            (_, "NoSuchBucket", _) => detail.push_str(". Create the bucket first"),
            (301, _, Some(region))
            | (_, "AuthorizationQueryParametersError" | "AuthorizationHeaderMalformed", Some(region)) => {
                detail.push_str(&format!(". The bucket is in the region {region}: check AWS_REGION"));
            }
            (403, ..) => detail.push_str(". Check the credentials, their permissions, and this machine's clock"),
            _ => {}
        }
        Cause::Server { status, code, detail }
    }

    fn is_transient(&self, method: &str) -> bool {
        match self {
            Cause::Network(_) => true,
            // An error with status 200 is one that occurred after the server had begun to answer.
            Cause::Server { status, code, .. } => {
                matches!(status.as_u16(), 200 | 408 | 429 | 500 | 502..=504)
                    || matches!(code.as_str(), "RequestTimeout" | "BadDigest")
                    // A conflict invalidates a multipart upload, so repeating its completion cannot help.
                    || (code == CONFLICT && method == "PUT")
            }
            Cause::Response(_) => false,
        }
    }
}

impl Error {
    pub(super) fn is_conflict(&self) -> bool {
        matches!(self, Error::Request { cause: Cause::Server { code, .. }, .. } if code == CONFLICT)
    }

    /// Returns the HTTP status with which the server has refused a request.
    pub(super) fn status(&self) -> Option<u16> {
        match self {
            Error::Request { cause: Cause::Server { status, .. }, .. } => Some(status.as_u16()),
            _ => None,
        }
    }
}

/// A request, without its S3 action.
struct Call<'a> {
    /// The verb and the key, for errors.
    action: &'static str,
    key: &'a str,
    headers: Headers,
    body: Bytes,
    timeout: Duration,
    /// Counts the attempts that were begun.
    attempts: Option<&'a Cell<u32>>,
}

impl<'a> Call<'a> {
    fn new(action: &'static str, key: &'a str) -> Call<'a> {
        Call { action, key, headers: Vec::new(), body: Bytes::new(), timeout: REQUEST_TIMEOUT, attempts: None }
    }

    fn upload(key: &'a str, body: Bytes, mut headers: Headers) -> Call<'a> {
        headers.push(("content-md5", STANDARD.encode(Md5::digest(&body))));
        Call { action: "upload", key, headers, timeout: transfer_timeout(body.len() as u64), body, attempts: None }
    }
}

fn transfer_timeout(bytes: u64) -> Duration {
    REQUEST_TIMEOUT + Duration::from_secs(bytes / BYTES_PER_S_MIN)
}

impl Bucket {
    /// Reads the `AWS_*` variables. Sends no request yet.
    pub fn open(name: &str) -> Result<Bucket, Error> {
        Settings::read(name, &|variable| std::env::var(variable).ok()).and_then(Bucket::new).map_err(Error::Settings)
    }

    fn new(settings: Settings) -> Result<Bucket, String> {
        let client = web::client(settings.roots()?)?;
        Ok(Bucket { settings, client })
    }

    /// Lists the keys that begin with `prefix`, up to their next slash.
    pub async fn list(&self, prefix: &str) -> Result<Listing, Error> {
        let (mut listing, mut token) = (Listing::default(), None::<String>);
        loop {
            let mut action = self.settings.bucket.list_objects_v2(Some(&self.settings.credentials));
            action.with_prefix(prefix);
            action.with_delimiter("/");
            if let Some(token) = token {
                action.with_continuation_token(token);
            }
            let response = self.send(action, Call::new("list", prefix)).await?;
            let page = ListObjectsV2::parse_response(&String::from_utf8_lossy(response.body()))
                .map_err(|_| self.unexpected("list", prefix, "not a list of objects"))?;
            for object in page.contents {
                let bytes = object.size.ok_or_else(|| self.unexpected("list", prefix, "an object has no size"))?;
                listing.objects.extend(object.key.strip_prefix(prefix).map(|name| (name.to_string(), bytes)));
            }
            let directories = page.common_prefixes.iter().filter_map(|common| common.prefix.strip_prefix(prefix));
            listing.directories.extend(directories.map(|name| name.trim_end_matches('/').to_string()));
            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(listing);
            }
        }
    }

    /// Returns the size of an object, if it exists. Unlike `HEAD`, a listing distinguishes a missing bucket and explains a refusal.
    pub(super) async fn size(&self, key: &str) -> Result<Option<u64>, Error> {
        Ok(self.list(key).await?.objects.into_iter().find(|(rest, _)| rest.is_empty()).map(|(_, bytes)| bytes))
    }

    /// Reads a range of an object: not empty, and at most `PART_BYTES` long.
    pub(super) async fn get(&self, key: &str, range: Range<u64>) -> Result<Bytes, Error> {
        let bytes = range.end - range.start;
        let headers = vec![("range", format!("bytes={}-{}", range.start, range.end - 1))];
        let call = Call { headers, timeout: transfer_timeout(bytes), ..Call::new("download", key) };
        let body =
            self.send(self.settings.bucket.get_object(Some(&self.settings.credentials), key), call).await?.into_body();
        if body.len() as u64 != bytes {
            return Err(self.unexpected("download", key, &format!("{} bytes instead of {bytes}", body.len())));
        }
        Ok(body)
    }

    /// Deletes an object, if it exists.
    pub async fn delete(&self, key: &str) -> Result<(), Error> {
        let action = self.settings.bucket.delete_object(Some(&self.settings.credentials), key);
        found(self.send(action, Call::new("delete", key)).await).map(drop)
    }

    /// Returns whether an object exists that `writer` has written.
    pub(super) async fn is_written_by(&self, key: &str, writer: &str) -> Result<bool, Error> {
        let action = self.settings.bucket.head_object(Some(&self.settings.credentials), key);
        let response = found(self.send(action, Call::new("read", key)).await)?;
        Ok(response.and_then(|response| header(&response, WRITER)).is_some_and(|found| found == writer))
    }

    /// Creates an object with one request. Fails if the object exists.
    pub(super) async fn create(&self, key: &str, writer: &str, body: Bytes) -> Result<(), Error> {
        let put = async |mut headers: Headers| {
            headers.push((WRITER, writer.into()));
            let action = self.settings.bucket.put_object(Some(&self.settings.credentials), key);
            self.send(action, Call::upload(key, body.clone(), headers)).await.map(drop)
        };
        self.unless_it_exists(key, writer, put).await
    }

    /// Begins a multipart upload, and returns its id. Counts the `attempts`, each of which may have created an upload.
    pub(super) async fn begin_parts(&self, key: &str, writer: &str, attempts: &Cell<u32>) -> Result<String, Error> {
        let action = self.settings.bucket.create_multipart_upload(Some(&self.settings.credentials), key);
        let call =
            Call { headers: vec![(WRITER, writer.into())], attempts: Some(attempts), ..Call::new("upload", key) };
        let response = self.send(action, call).await?;
        let created = CreateMultipartUpload::parse_response(&String::from_utf8_lossy(response.body()));
        Ok(created.map_err(|_| self.unexpected("upload", key, "no upload id"))?.upload_id().into())
    }

    /// Uploads the part with this number, counted from 1, and returns its ETag.
    pub(super) async fn put_part(&self, key: &str, id: &str, number: u16, body: Bytes) -> Result<String, Error> {
        let action = self.settings.bucket.upload_part(Some(&self.settings.credentials), key, number, id);
        let response = self.send(action, Call::upload(key, body, Vec::new())).await?;
        header(&response, "etag").ok_or_else(|| self.unexpected("upload", key, "no ETag"))
    }

    /// Creates an object from its parts. Fails if the object exists.
    pub(super) async fn complete_parts(
        &self,
        key: &str,
        writer: &str,
        id: &str,
        etags: &[String],
    ) -> Result<(), Error> {
        let Settings { bucket, credentials, .. } = &self.settings;
        let action = || bucket.complete_multipart_upload(Some(credentials), key, id, etags.iter().map(String::as_str));
        let complete = async |headers: Headers| {
            let call =
                Call { headers, body: action().body().into(), timeout: COMPLETE_TIMEOUT, ..Call::new("upload", key) };
            let response = self.send(action(), call).await?;
            let completed =
                CompleteMultipartUploadResponse::parse(String::from_utf8_lossy(response.body()).trim_start());
            completed.map(drop).map_err(|_| self.unexpected("upload", key, "it does not confirm the object"))
        };
        self.unless_it_exists(key, writer, complete).await
    }

    /// Aborts a multipart upload, if it exists, which frees its parts.
    pub(super) async fn abort_parts(&self, key: &str, id: &str) -> Result<(), Error> {
        let action = self.settings.bucket.abort_multipart_upload(Some(&self.settings.credentials), key, id);
        found(self.send(action, Call::new("abort the upload of", key)).await).map(drop)
    }

    /// Aborts the multipart uploads of a key that have no parts. A lost response leaves such an upload, with an unknown id.
    pub(super) async fn abort_empty_uploads(&self, key: &str) -> Result<(), Error> {
        let Settings { bucket, credentials, .. } = &self.settings;
        // `rusty_s3` has no ListMultipartUploads, which is a GET of the bucket.
        let mut action = bucket.get_object(Some(credentials), "");
        action.query_mut().insert("uploads", "");
        action.query_mut().insert("prefix", key);
        let listed = self.send(action, Call::new("list the uploads of", key)).await?;
        for id in
            String::from_utf8_lossy(listed.body()).split("<UploadId>").skip(1).filter_map(|rest| rest.split('<').next())
        {
            // The upload of a longer key is not found.
            let parts =
                self.send(bucket.list_parts(Some(credentials), key, id), Call::new("list the parts of", key)).await;
            if found(parts)?.is_some_and(|parts| !String::from_utf8_lossy(parts.body()).contains("<Part>")) {
                self.abort_parts(key, id).await?;
            }
        }
        Ok(())
    }

    /// Sends a request that creates an object, with the condition that there is none.
    async fn unless_it_exists(
        &self,
        key: &str,
        writer: &str,
        create: impl AsyncFn(Headers) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut result = create(vec![("if-none-match", "*".into())]).await;
        if result.as_ref().is_err_and(|error| error.status() == Some(501)) {
            // The server has no conditional writes.
            result = create(Vec::new()).await;
        }
        match result.as_ref().err().and_then(Error::status) {
            // An earlier attempt has succeeded, and its response was lost.
            Some(404 | 412) if self.is_written_by(key, writer).await? => Ok(()),
            Some(412) => Err(Error::Exists(self.url(key))),
            _ => result,
        }
    }

    async fn send<'a, A: S3Action<'a>>(&self, mut action: A, call: Call<'_>) -> Result<Response<Bytes>, Error> {
        for (name, value) in &call.headers {
            action.headers_mut().insert(*name, value.clone());
        }
        self.retry(A::METHOD.to_str(), &|| action.sign(SIGNATURE_VALIDITY).into(), &call).await
    }

    async fn retry(&self, method: &str, sign: &dyn Fn() -> String, call: &Call<'_>) -> Result<Response<Bytes>, Error> {
        let mut failures = 0;
        loop {
            if let Some(attempts) = call.attempts {
                attempts.set(attempts.get() + 1);
            }
            let cause = match timeout(call.timeout, self.attempt(method, sign(), call)).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(cause)) => cause,
                Err(_) => Cause::Network(format!("no response within {} s", call.timeout.as_secs())),
            };
            let is_transient = cause.is_transient(method);
            let error = self.error(call.action, call.key, cause);
            if !is_transient {
                return Err(error);
            }
            self.back_off(failures, error).await?;
            failures += 1;
        }
    }

    /// Pauses before another attempt, or returns the error if no attempt is left. `failures` counts the earlier ones.
    pub(super) async fn back_off(&self, failures: u32, error: Error) -> Result<(), Error> {
        if failures + 1 >= self.settings.attempts {
            return Err(error);
        }
        let pause = web::pause(BACKOFF, failures);
        tracing::warn!("{error}; retrying in {} ms", pause.as_millis());
        sleep(pause).await;
        Ok(())
    }

    async fn attempt(&self, method: &str, url: String, call: &Call<'_>) -> Result<Response<Bytes>, Cause> {
        let mut request = Request::builder().method(method).uri(url);
        for (name, value) in &call.headers {
            request = request.header(*name, value);
        }
        if matches!(method, "PUT" | "POST") {
            // S3 requires it for an empty body too.
            request = request.header("content-length", call.body.len());
        }
        let request = request.body(Full::new(call.body.clone())).map_err(|error| network(&error))?;
        let (head, body) = self.client.request(request).await.map_err(|error| network(&error))?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(|error| network(&*error))?;
        let response = Response::from_parts(head, body.to_bytes());
        // S3 sends status 200 for a POST before it knows the result, and may then send an error or nothing.
        let text = (method == "POST").then(|| String::from_utf8_lossy(response.body()));
        if !response.status().is_success() || text.as_ref().is_some_and(|text| text.contains("<Error>")) {
            return Err(Cause::of(&response));
        }
        if text.is_some_and(|text| !text.contains("</") || !text.trim_end().ends_with('>')) {
            return Err(Cause::Network("the response ended before its result".into()));
        }
        Ok(response)
    }

    fn url(&self, key: &str) -> S3Url {
        S3Url { bucket: self.settings.bucket.name().into(), key: key.into() }
    }

    fn error(&self, action: &'static str, key: &str, cause: Cause) -> Error {
        Error::Request { action, url: Box::new(self.url(key)), endpoint: self.settings.endpoint(), cause }
    }

    fn unexpected(&self, action: &'static str, key: &str, what: &str) -> Error {
        self.error(action, key, Cause::Response(what.into()))
    }
}

/// Turns status 404 into `None`.
fn found<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.status() == Some(404) => Ok(None),
        result => result.map(Some),
    }
}

fn header(response: &Response<Bytes>, name: &str) -> Option<String> {
    Some(response.headers().get(name)?.to_str().ok()?.into())
}

fn network(error: &(dyn std::error::Error + 'static)) -> Cause {
    Cause::Network(web::cause(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_server_that_never_answers_is_an_error_without_secrets() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", silent.local_addr().unwrap());
        let variable = |name: &str| match name {
            "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" | "AWS_SESSION_TOKEN" => Some("secret".into()),
            "AWS_ENDPOINT_URL" => Some(endpoint.clone()),
            _ => None,
        };
        let bucket = Bucket::new(Settings::read("b", &variable).unwrap()).unwrap();
        let began = tokio::time::Instant::now();
        let error = bucket.list("x/").await.unwrap_err().to_string();
        assert!(
            error.starts_with(&format!("cannot list s3://b/x/ at {endpoint}: ")) && !error.contains("secret"),
            "{error}"
        );
        // With a paused clock, either timeout may end an attempt.
        let attempts = bucket.settings.attempts;
        assert!(
            (web::CONNECT_TIMEOUT * attempts..(REQUEST_TIMEOUT + BACKOFF.longest) * attempts)
                .contains(&began.elapsed())
        );
    }
}
