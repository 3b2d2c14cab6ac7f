//! Publishes local files in a bucket, so that an incomplete upload never looks complete.
//!
//! S3 cannot rename, so the manifest is uploaded last, once a listing shows all other files. No object is ever overwritten: of two
//! uploads to one URL, one fails at its first file. A failed upload deletes its own objects, and no others.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use ringhold_wire::network::{Network, RealNetwork};
use tokio::time::timeout;

use super::{Bucket, Error, Layout, PART_BYTES, Staging, staging_error};
use crate::config::S3Url;

/// The most parts that S3 accepts for one object.
const PARTS_MAX: u64 = 10_000;
/// How long a failed upload may take to delete its objects.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(20);

/// An upload to a URL that was free. Write the file or directory to [`Upload::path`], and then publish it.
pub struct Upload {
    bucket: Bucket,
    url: S3Url,
    layout: Layout,
    staging: Staging,
    /// Random. Each object has it in its metadata.
    writer: String,
    /// The keys of the objects that may have been created.
    begun: Vec<String>,
    /// The key and the id of the multipart upload in progress.
    multipart: Option<(String, String)>,
    /// The request that completes the upload may have reached the server.
    may_be_complete: bool,
}

/// A local file, and its key.
struct Item {
    path: PathBuf,
    key: String,
    bytes: u64,
}

impl Upload {
    /// Checks that the bucket can be reached and that the URL is free, before any work is done.
    pub async fn begin(url: &S3Url, layout: Layout) -> Result<Upload, Error> {
        let bucket = Bucket::open(&url.bucket)?;
        let exists = match layout {
            Layout::File if url.is_prefix() => return Err(Error::NoKey(url.clone())),
            Layout::File => bucket.size(&url.key).await?.is_some(),
            Layout::Directory { .. } => {
                let listing = bucket.list(&url.prefix()).await?;
                !listing.directories.is_empty() || !listing.objects.is_empty()
            }
        };
        if exists {
            return Err(Error::Exists(url.clone()));
        }
        let mut writer = [0; 16];
        RealNetwork.random(&mut writer);
        Ok(Upload {
            bucket,
            url: url.clone(),
            layout,
            staging: Staging::new()?,
            writer: hex::encode(writer),
            begun: Vec::new(),
            multipart: None,
            may_be_complete: false,
        })
    }

    pub fn path(&self) -> PathBuf {
        self.staging.path()
    }

    /// Uploads the files, unless `interrupt` resolves first. Calls `progress` with the total number of bytes and how many are done.
    ///
    /// # Errors
    /// The cause, and the objects that remain in the bucket.
    pub async fn publish(
        mut self,
        interrupt: impl Future<Output = ()>,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(), Error> {
        let result = tokio::select! {
            biased;
            () = interrupt => Err(Error::Interrupted),
            result = self.upload_all(progress) => result,
        };
        let Err(cause) = result else { return Ok(()) };
        let is_clean = timeout(CLEANUP_TIMEOUT, self.clean_up()).await.is_ok_and(|cleaned| cleaned.is_ok());
        let url = &self.url;
        let left = match (self.may_be_complete, is_clean, self.layout) {
            (true, _, Layout::Directory { manifest }) => format!("{url} is complete only if it contains {manifest}"),
            (true, _, Layout::File) => format!("{url} is complete if it exists"),
            (false, true, _) => "nothing was stored".into(),
            (false, false, _) => format!("{url} is incomplete, and its objects and parts could not be deleted"),
        };
        Err(Error::Abandoned { cause: Box::new(cause), left })
    }

    async fn upload_all(&mut self, progress: &mut dyn FnMut(u64, u64)) -> Result<(), Error> {
        let (data, last) = self.items().map_err(staging_error(&self.path()))?;
        let (total, mut done) = (data.iter().map(|item| item.bytes).sum::<u64>() + last.bytes, 0);
        let mut sent = |bytes: u64| {
            done += bytes;
            progress(total, done);
        };
        for item in &data {
            self.upload(item, &mut sent).await?;
        }
        if !data.is_empty() {
            let prefix = self.url.prefix();
            let stored = self.bucket.list(&prefix).await?.objects;
            if !data.iter().all(|item| stored.contains(&(item.key[prefix.len()..].to_string(), item.bytes))) {
                return Err(Error::Changed(self.url.clone()));
            }
        }
        self.may_be_complete = true;
        self.upload(&last, &mut sent).await
    }

    /// Returns the files in the order of their keys, and the one that completes the upload.
    fn items(&self) -> std::io::Result<(Vec<Item>, Item)> {
        let item = |path: PathBuf, key: String| fs::metadata(&path).map(|found| Item { path, key, bytes: found.len() });
        let Layout::Directory { manifest } = self.layout else {
            return Ok((Vec::new(), item(self.path(), self.url.key.clone())?));
        };
        let mut data = Vec::new();
        for entry in fs::read_dir(self.path())? {
            let entry = entry?;
            if entry.file_name() != manifest {
                data.push(item(entry.path(), self.url.join(&entry.file_name().to_string_lossy()).key)?);
            }
        }
        data.sort_by(|a, b| a.key.cmp(&b.key));
        Ok((data, item(self.path().join(manifest), self.url.join(manifest).key)?))
    }

    async fn upload(&mut self, Item { path, key, bytes }: &Item, sent: &mut dyn FnMut(u64)) -> Result<(), Error> {
        let file = File::open(path).map_err(staging_error(path))?;
        let read = |offset: u64, length: u64| {
            let mut part = vec![0; length as usize];
            file.read_exact_at(&mut part, offset).map_err(staging_error(path)).map(|()| Bytes::from(part))
        };
        self.begun.push(key.clone());
        if *bytes <= PART_BYTES {
            self.bucket.create(key, &self.writer, read(0, *bytes)?).await?;
            sent(*bytes);
            return Ok(());
        }
        for conflicts in 0.. {
            let id = self.bucket.begin_parts(key, &self.writer).await?;
            self.multipart = Some((key.clone(), id.clone()));
            let part_bytes = PART_BYTES.max(bytes.div_ceil(PARTS_MAX));
            let mut parts = Vec::new();
            for offset in (0..*bytes).step_by(part_bytes as usize) {
                let length = part_bytes.min(bytes - offset);
                parts.push(self.bucket.put_part(key, &id, parts.len(), read(offset, length)?).await?);
                sent(if conflicts == 0 { length } else { 0 });
            }
            match self.bucket.complete_parts(key, &self.writer, &id, parts).await {
                Ok(()) => break,
                // S3 requires a new upload, with all parts.
                Err(error) if error.is_conflict() => self.bucket.back_off(conflicts, error).await?,
                Err(error) => return Err(error),
            }
            self.bucket.abort_parts(key, &id).await?;
        }
        self.multipart = None;
        self.abort_orphans().await;
        Ok(())
    }

    /// An orphaned upload has no data, so a failure here is only logged.
    async fn abort_orphans(&self) {
        if let Some(key) = self.begun.last()
            && let Err(why) = self.bucket.abort_orphans(key).await
        {
            tracing::warn!("an empty multipart upload may remain: {why}");
        }
    }

    async fn clean_up(&self) -> Result<(), Error> {
        if let Some((key, id)) = &self.multipart {
            self.bucket.abort_parts(key, id).await?;
        }
        self.abort_orphans().await;
        // A manifest may still arrive at the server, and must then find its files.
        if self.may_be_complete {
            return Ok(());
        }
        for key in &self.begun {
            if self.bucket.is_written_by(key, &self.writer).await? {
                self.bucket.delete(key).await?;
            }
        }
        Ok(())
    }
}
