//! Deletes old scheduled backups.
//!
//! Only directories with the [`Name`] of a scheduled backup of this cluster are considered, and only the files that a backup consists
//! of are deleted. `backup.json` is deleted first, so that a half-deleted backup does not look complete.

use std::fmt;
use std::fs;
use std::path::Path;

use super::schedule::Error;
use super::{CONTENTS, STATE, io_at, sync_directory};
use crate::config::{Location, S3Url};
use crate::s3::Bucket;
use ringhold_node::runtime::time::utc;

const PREFIX: &str = "scheduled-";
/// The form of a time in a name; `0` stands for any digit.
const TIME: &str = "00000000T000000Z";
/// How many digits of the cluster's UUID a name contains.
const CLUSTER_DIGITS: usize = 8;
/// A younger incomplete backup may still be in progress, on a node that has lost its claim.
const INCOMPLETE_KEPT_US: u64 = 24 * 3_600_000_000;

/// The name of a scheduled backup: `scheduled-20261226T180000Z-5f3a9c1e`. The names of a cluster sort by time.
pub(super) struct Name {
    at_us: u64,
    cluster: String,
}

impl Name {
    pub fn new(at_us: u64, cluster: &str) -> Name {
        Name { at_us, cluster: cluster.chars().take(CLUSTER_DIGITS).collect() }
    }

    /// Returns whether `other` names a scheduled backup of the same cluster.
    fn is_sibling(&self, other: &str) -> bool {
        let time = other.strip_prefix(PREFIX).and_then(|rest| rest.strip_suffix(&self.cluster)?.strip_suffix('-'));
        time.is_some_and(|time| time.replace(|c: char| c.is_ascii_digit(), "0") == TIME)
    }

    /// Returns the scheduled backup that a directory belongs to, and whether that is its final name. A local backup is written as
    /// `.NAME.RANDOM` first.
    fn of_directory<'a>(&self, directory: &'a str) -> Option<(&'a str, bool)> {
        let draft = directory.strip_prefix('.').and_then(|rest| rest.rsplit_once('.')).map(|(name, _)| name);
        Some((draft.unwrap_or(directory), draft.is_none())).filter(|(name, _)| self.is_sibling(name))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}Z-{}", utc(self.at_us).replace(['-', ':'], "").replace(' ', "T"), self.cluster)
    }
}

/// Keeps the good backup that was just made, and the `kept - 1` complete ones before it. Later ones are left alone.
pub(super) async fn apply(destination: &Location, good: &Name, kept: usize) -> Result<(), Error> {
    let store = match destination {
        Location::Local(path) => Store::Local(path),
        Location::S3(url) => Store::S3(Box::new(Bucket::open(&url.bucket)?), url),
    };
    let abandoned = Name::new(good.at_us.saturating_sub(INCOMPLETE_KEPT_US), &good.cluster).to_string();
    let (newest, mut complete) = (good.to_string(), 1);
    let mut directories = store.directories().await?;
    directories.sort();
    for directory in directories.iter().rev() {
        let Some((name, is_final)) = good.of_directory(directory).filter(|(name, _)| *name < newest.as_str()) else {
            continue;
        };
        let mut files = store.files(directory).await?;
        files.retain(|file| is_part_of_backup(file));
        let is_complete = is_final && files.iter().any(|file| file == CONTENTS);
        complete += usize::from(is_complete);
        let is_expired = if is_complete { complete > kept } else { name < abandoned.as_str() };
        if is_expired {
            files.sort_by_key(|file| file != CONTENTS);
            store.delete(directory, &files).await?;
            tracing::debug!("deleted the backup {directory} in {destination}");
        }
    }
    Ok(())
}

fn is_part_of_backup(file: &str) -> bool {
    let device = file.strip_prefix("device-").and_then(|rest| rest.strip_suffix(".ckpt"));
    file == CONTENTS || file == STATE || device.is_some_and(|number| number.parse::<u16>().is_ok())
}

enum Store<'a> {
    Local(&'a Path),
    S3(Box<Bucket>, &'a S3Url),
}

impl Store<'_> {
    async fn directories(&self) -> Result<Vec<String>, Error> {
        match self {
            Store::Local(path) => entries(path, fs::FileType::is_dir),
            Store::S3(bucket, url) => Ok(bucket.list(&url.prefix()).await?.directories),
        }
    }

    async fn files(&self, directory: &str) -> Result<Vec<String>, Error> {
        match self {
            Store::Local(path) => entries(&path.join(directory), fs::FileType::is_file),
            Store::S3(bucket, url) => {
                let objects = bucket.list(&url.join(directory).prefix()).await?.objects;
                Ok(objects.into_iter().map(|(name, _)| name).collect())
            }
        }
    }

    async fn delete(&self, directory: &str, files: &[String]) -> Result<(), Error> {
        match self {
            Store::Local(path) => {
                let directory = path.join(directory);
                for file in files.iter().map(|file| directory.join(file)) {
                    fs::remove_file(&file).map_err(io_at("delete", &file))?;
                    if file.ends_with(CONTENTS) {
                        sync_directory(&directory)?;
                    }
                }
                // The directory stays if it contains other files.
                let _ = fs::remove_dir(directory);
            }
            Store::S3(bucket, url) => {
                for file in files {
                    bucket.delete(&url.join(directory).join(file).key).await?;
                }
            }
        }
        Ok(())
    }
}

/// Lists the names of the entries of one type. Symbolic links are not followed.
fn entries(directory: &Path, is_wanted: fn(&fs::FileType) -> bool) -> Result<Vec<String>, Error> {
    let entries =
        fs::read_dir(directory).and_then(Iterator::collect::<Result<Vec<_>, _>>).map_err(io_at("list", directory))?;
    let wanted = entries.into_iter().filter(|entry| entry.file_type().is_ok_and(|kind| is_wanted(&kind)));
    Ok(wanted.filter_map(|entry| entry.file_name().into_string().ok()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_old_scheduled_backups_of_this_cluster_are_deleted() {
        let root = tempfile::tempdir().unwrap();
        let name = |hour: u64| Name::new(hour * 3_600_000_000, "5f3a9c1e-0000");
        let of = |hour: u64| name(hour).to_string();
        assert_eq!(of(25), "scheduled-19700102T010000Z-5f3a9c1e");
        let (complete, incomplete) = (&[CONTENTS, STATE, "device-0.ckpt"][..], &[STATE][..]);
        // Each directory, its files, and how many of them remain.
        let cases = [
            (of(200), complete, Some(3)),
            (of(100), complete, Some(3)),
            (of(99), incomplete, Some(1)),
            (format!(".{}.aB3xYz", of(98)), complete, Some(3)),
            (of(97), complete, Some(3)),
            (of(96), complete, None),
            (of(95), &[CONTENTS, STATE, "notes.txt"][..], Some(1)),
            (of(70), incomplete, None),
            (format!(".{}.aB3xYz", of(69)), complete, None),
            (format!("{}-copy", of(1)), complete, Some(3)),
            (Name::new(0, "0badcafe").to_string(), complete, Some(3)),
            ("scheduled-0-5f3a9c1e".into(), complete, Some(3)),
            ("friday".into(), complete, Some(3)),
        ];
        for (directory, files, _) in &cases {
            let directory = root.path().join(directory);
            fs::create_dir(&directory).unwrap();
            files.iter().for_each(|file| fs::write(directory.join(file), "").unwrap());
        }
        std::os::unix::fs::symlink("friday", root.path().join(of(2))).unwrap();
        apply(&Location::Local(root.path().into()), &name(100), 2).await.unwrap();
        for (directory, _, left) in cases {
            assert_eq!(fs::read_dir(root.path().join(&directory)).ok().map(Iterator::count), left, "{directory}");
        }
    }
}
