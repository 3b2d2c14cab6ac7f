//! The operations on a bucket. `object_store` fetches the credentials, and signs and retries the requests.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Method, Request};
use object_store::aws::AmazonS3;
use object_store::client::HttpRequestBody;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::signer::{SignedUrlOptions, Signer};
use object_store::{Attribute, Attributes, BackoffConfig, GetOptions, ObjectStore, ObjectStoreExt, RetryConfig};
use ringhold_wire::backoff::Backoff;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::time::sleep;

use super::Error;
use super::settings::Settings;
use super::transport::{CONFLICT, Cause, Transport};
use crate::config::S3Url;
use crate::web;

const BACKOFF: Backoff = Backoff { first: Duration::from_millis(500), longest: Duration::from_secs(20) };
/// A retry has the signature of the first attempt, which S3 accepts for 15 minutes.
const RETRY_TIMEOUT: Duration = Duration::from_secs(600);
/// Long enough for a clock that is as far off as S3 tolerates.
const URL_VALIDITY: Duration = Duration::from_secs(3_600);
/// The metadata that identifies the upload that has written an object.
const WRITER: Attribute = Attribute::Metadata(std::borrow::Cow::Borrowed("ringhold-upload"));

/// A bucket, with connections to its server. Use it on one runtime only.
pub struct Bucket {
    name: String,
    endpoint: String,
    attempts: u32,
    credential_variables: String,
    store: AmazonS3,
    transport: Transport,
}

/// The result of [`Bucket::list`]. The names are relative to the prefix.
#[derive(Debug, Default)]
pub struct Listing {
    /// Names and sizes in bytes.
    pub objects: Vec<(String, u64)>,
    /// Names that have further objects below them, without their slash.
    pub directories: Vec<String>,
}

/// The response to ListObjectsV2. With `object_store`, one foreign key with `//` or a control character would fail a whole listing.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    #[serde(default)]
    contents: Vec<Entry>,
    #[serde(default)]
    common_prefixes: Vec<Entry>,
    is_truncated: bool,
    next_continuation_token: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    #[serde(alias = "Prefix")]
    key: String,
    size: Option<u64>,
}

/// The response to ListMultipartUploads or ListParts, which `object_store` lacks.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Unfinished {
    upload: Vec<Unfinished>,
    upload_id: String,
    part: Vec<IgnoredAny>,
}

impl Error {
    pub(super) fn is_conflict(&self) -> bool {
        matches!(self, Error::Request { cause: Cause::Server { code, .. }, .. } if code == CONFLICT)
    }

    /// Returns the HTTP status with which the server has refused a request.
    fn status(&self) -> Option<u16> {
        match self {
            Error::Request { cause: Cause::Server { status, .. }, .. } => Some(status.as_u16()),
            _ => None,
        }
    }
}

impl Bucket {
    /// Reads the `AWS_*` variables. Sends no request yet.
    pub fn open(name: &str) -> Result<Bucket, Error> {
        Settings::read(name, &|variable| std::env::var(variable).ok()).and_then(Bucket::new).map_err(Error::Settings)
    }

    fn new(settings: Settings) -> Result<Bucket, String> {
        let transport = Transport { client: web::client(settings.roots()?)?, orphans: Default::default() };
        let Settings { name, endpoint, attempts, credential_variables, builder, .. } = settings;
        let backoff = BackoffConfig { init_backoff: BACKOFF.first, max_backoff: BACKOFF.longest, base: 3.0 };
        let retry = RetryConfig { backoff, max_retries: attempts as usize - 1, retry_timeout: RETRY_TIMEOUT };
        // Not every server has DeleteObjects.
        let builder = builder.with_retry(retry).with_disable_bulk_delete(true).with_http_connector(transport.clone());
        let store = builder.build().map_err(|error| web::cause(&error))?;
        Ok(Bucket { name, endpoint, attempts, credential_variables, store, transport })
    }

    /// Lists the keys that begin with `prefix`, up to their next slash. It leaves out keys that no URL of an object can name.
    pub async fn list(&self, prefix: &str) -> Result<Listing, Error> {
        let name = |key: &str| Path::parse(key).ok()?.as_ref().strip_prefix(prefix).map(String::from);
        let mut listing = Listing::default();
        let mut token = None::<String>;
        loop {
            let mut query = vec![("list-type", "2"), ("delimiter", "/"), ("prefix", prefix)];
            query.extend(token.as_deref().map(|token| ("continuation-token", token)));
            let page: Page = self.query("list", prefix, "", &query).await?;
            listing.objects.extend(page.contents.iter().filter_map(|object| Some((name(&object.key)?, object.size?))));
            listing.directories.extend(page.common_prefixes.iter().filter_map(|directory| name(&directory.key)));
            token = page.next_continuation_token.filter(|_| page.is_truncated);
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
        let body = self.run("download", key, async |path| self.store.get_range(path, range).await).await?;
        if body.len() as u64 != bytes {
            return Err(self.error(
                "download",
                key,
                Cause::Response(format!("{} bytes instead of {bytes}", body.len())),
            ));
        }
        Ok(body)
    }

    /// Deletes an object, if it exists.
    pub async fn delete(&self, key: &str) -> Result<(), Error> {
        found(self.run("delete", key, async |path| self.store.delete(path).await).await).map(drop)
    }

    /// Returns whether an object exists that `writer` has written.
    pub(super) async fn is_written_by(&self, key: &str, writer: &str) -> Result<bool, Error> {
        let options = GetOptions { head: true, ..Default::default() };
        let object = found(self.run("read", key, async |path| self.store.get_opts(path, options).await).await)?;
        Ok(object.is_some_and(|object| object.attributes.get(&WRITER).is_some_and(|found| found.as_ref() == writer)))
    }

    /// Creates an object with one request. Fails if the object exists.
    pub(super) async fn create(&self, key: &str, writer: &str, body: Bytes) -> Result<(), Error> {
        let put = async |path: &Path| self.store.put_opts(path, body.into(), written_by(writer).into()).await;
        self.created(key, writer, self.run("upload", key, put).await.map(drop)).await
    }

    /// Begins a multipart upload, and returns its id.
    pub(super) async fn begin_parts(&self, key: &str, writer: &str) -> Result<String, Error> {
        let begin = async |path: &Path| self.store.create_multipart_opts(path, written_by(writer).into()).await;
        let id = self.run("upload", key, begin).await?;
        self.transport.orphans.fetch_sub(1, Ordering::Relaxed);
        Ok(id)
    }

    /// Uploads the part with this index, counted from 0.
    pub(super) async fn put_part(&self, key: &str, id: &String, index: usize, body: Bytes) -> Result<PartId, Error> {
        self.run("upload", key, async |path| self.store.put_part(path, id, index, body.into()).await).await
    }

    /// Creates an object from its parts. Fails if the object exists.
    pub(super) async fn complete_parts(
        &self,
        key: &str,
        writer: &str,
        id: &String,
        parts: Vec<PartId>,
    ) -> Result<(), Error> {
        let complete = async |path: &Path| self.store.complete_multipart(path, id, parts).await;
        self.created(key, writer, self.run("upload", key, complete).await.map(drop)).await
    }

    /// Aborts a multipart upload, if it exists, which frees its parts.
    pub(super) async fn abort_parts(&self, key: &str, id: &String) -> Result<(), Error> {
        found(self.run("abort the upload of", key, async |path| self.store.abort_multipart(path, id).await).await)
            .map(drop)
    }

    /// Aborts the multipart uploads of a key that have no parts, if a lost response may have left one with an unknown id.
    pub(super) async fn abort_orphans(&self, key: &str) -> Result<(), Error> {
        if self.transport.orphans.swap(0, Ordering::Relaxed) == 0 {
            return Ok(());
        }
        let listed: Unfinished =
            self.query("list the uploads of", key, "", &[("uploads", ""), ("prefix", key)]).await?;
        for Unfinished { upload_id, .. } in listed.upload {
            let parts = self.query::<Unfinished>("list the parts of", key, key, &[("uploadId", &upload_id)]).await;
            // The upload of a longer key is not found.
            if found(parts)?.is_some_and(|parts| parts.part.is_empty()) {
                self.abort_parts(key, &upload_id).await?;
            }
        }
        Ok(())
    }

    /// Fetches a document about `key` from the object `path`, or from the bucket if that is empty.
    async fn query<T: DeserializeOwned>(
        &self,
        action: &'static str,
        key: &str,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<T, Error> {
        let options = SignedUrlOptions::new().with_query(query.iter().copied());
        let unexpected = |_| self.error(action, key, Cause::Response("not a listing".into()));
        let mut failures = 0;
        loop {
            let sign = async |path: &Path| self.store.signed_url_opts(Method::GET, path, URL_VALIDITY, &options).await;
            let request = Request::get(self.run(action, path, sign).await?.as_str()).body(HttpRequestBody::empty());
            let request = request.map_err(|error| self.error(action, key, Cause::Network(error.to_string())))?;
            match self.transport.send(request).await {
                Ok(response) => return quick_xml::de::from_reader(&response.body()[..]).map_err(unexpected),
                Err(cause) if cause.is_transient(&Method::GET) => {
                    self.back_off(failures, self.error(action, key, cause)).await?
                }
                Err(cause) => return Err(self.error(action, key, cause)),
            }
            failures += 1;
        }
    }

    /// Interprets the result of a request that creates an object.
    async fn created(&self, key: &str, writer: &str, result: Result<(), Error>) -> Result<(), Error> {
        match result.as_ref().err().and_then(Error::status) {
            // An earlier attempt has succeeded, and its response was lost.
            Some(404 | 412) if self.is_written_by(key, writer).await? => Ok(()),
            Some(412) => Err(Error::Exists(self.url(key))),
            _ => result,
        }
    }

    /// Pauses before another attempt, or returns the error if no attempt is left. `failures` counts the earlier ones.
    pub(super) async fn back_off(&self, failures: u32, error: Error) -> Result<(), Error> {
        if failures + 1 >= self.attempts {
            return Err(error);
        }
        let pause = web::pause(BACKOFF, failures);
        tracing::warn!("{error}; retrying in {} ms", pause.as_millis());
        sleep(pause).await;
        Ok(())
    }

    /// Runs a request for a key. `action` is the verb for errors.
    async fn run<T>(
        &self,
        action: &'static str,
        key: &str,
        request: impl AsyncFnOnce(&Path) -> object_store::Result<T>,
    ) -> Result<T, Error> {
        // They are cached. Fetched inside the request, their failure would look like a response of the bucket.
        self.store.credentials().get_credential().await.map_err(|error| Error::Credentials {
            why: web::cause(&error),
            variables: self.credential_variables.clone(),
        })?;
        let result = async { request(&Path::parse(key)?).await }.await;
        result.map_err(|error| {
            self.error(action, key, Cause::within(&error).unwrap_or_else(|| Cause::Response(web::cause(&error))))
        })
    }

    fn url(&self, key: &str) -> S3Url {
        S3Url { bucket: self.name.clone(), key: key.into() }
    }

    fn error(&self, action: &'static str, key: &str, cause: Cause) -> Error {
        Error::Request { action, url: Box::new(self.url(key)), endpoint: self.endpoint.clone(), cause }
    }
}

fn written_by(writer: &str) -> Attributes {
    Attributes::from_iter([(WRITER, writer.to_owned())])
}

/// Turns status 404 into `None`.
fn found<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.status() == Some(404) => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::s3::transport::REQUEST_TIMEOUT;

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
        let attempts = bucket.attempts;
        assert!(
            (web::CONNECT_TIMEOUT * attempts..(REQUEST_TIMEOUT + BACKOFF.longest) * attempts)
                .contains(&began.elapsed())
        );
    }
}
