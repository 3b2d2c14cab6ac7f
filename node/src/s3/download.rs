//! Fetches objects into a temporary directory. Their readers verify the checksums, as for local files.

use std::fs::{self, File};
use std::io::Write;

use super::bucket::Listing;
use super::{Bucket, Error, Layout, PART_BYTES, Staging, staging_error};
use crate::config::S3Url;

/// Downloads a file, or a complete directory. Calls `progress` with the total number of bytes and how many of them are done.
pub async fn download(url: &S3Url, layout: Layout, progress: &mut dyn FnMut(u64, u64)) -> Result<Staging, Error> {
    let (bucket, staging) = (Bucket::open(&url.bucket)?, Staging::new()?);
    let (copy, not_found) = (staging.path(), |why: String| Error::NotFound { url: url.clone(), why });
    let objects = match layout {
        Layout::File if url.is_prefix() => return Err(Error::NoKey(url.clone())),
        Layout::File => {
            let bytes = bucket.size(&url.key).await?.ok_or_else(|| not_found("it does not exist".into()))?;
            vec![(url.key.clone(), copy, bytes)]
        }
        Layout::Directory { manifest } => {
            let listing = bucket.list(&url.prefix()).await?;
            if !listing.objects.iter().any(|(name, _)| name == manifest) {
                return Err(not_found(without_manifest(&listing, manifest)));
            }
            fs::create_dir(&copy).map_err(staging_error(&copy))?;
            // A name from the server must not lead out of the directory.
            let is_file_name = |name: &str| !matches!(name, "" | "." | "..") && !name.contains('/');
            let files = listing.objects.iter().filter(|(name, _)| is_file_name(name));
            files.map(|(name, bytes)| (url.join(name).key, copy.join(name), *bytes)).collect()
        }
    };
    let (total, mut done) = (objects.iter().fold(0, |sum: u64, (_, _, bytes)| sum.saturating_add(*bytes)), 0);
    for (key, path, bytes) in objects {
        let mut file = File::create_new(&path).map_err(staging_error(&path))?;
        for offset in (0..bytes).step_by(PART_BYTES as usize) {
            let part = bucket.get(&key, offset..bytes.min(offset + PART_BYTES)).await?;
            file.write_all(&part).map_err(staging_error(&path))?;
            done += part.len() as u64;
            progress(total, done);
        }
    }
    Ok(staging)
}

fn without_manifest(listing: &Listing, manifest: &str) -> String {
    match listing.directories.iter().max() {
        Some(last) => {
            format!("it contains no {manifest}. Name one of its directories; the last is `{}`", last.escape_debug())
        }
        None if listing.objects.is_empty() => "it does not exist".into(),
        None => format!("it contains no {manifest}, so it is incomplete, or was written by another command"),
    }
}
