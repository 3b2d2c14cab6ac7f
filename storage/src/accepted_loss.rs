//! An operator's decision that a device may continue from a replica that lacks committed data.
//!
//! The decision is stored as an empty file in the data directory, because the node that waits for it may not be serving
//! requests yet. It applies to one device, is used once, and expires, so that it cannot apply to a later failure. The node
//! answers with a report in a second file, and each node keeps its copy of the device in `set-aside/`.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::checkpoints::Checkpoints;
use crate::folder::DataFolder;

/// How long a decision is valid.
pub const VALID_FOR: Duration = Duration::from_secs(600);

fn path(data_dir: &Path, device: u16) -> PathBuf {
    data_dir.join(format!("ACCEPT_LOSS.{device}"))
}

fn report_path(data_dir: &Path, device: u16) -> PathBuf {
    path(data_dir, device).with_added_extension("report")
}

/// Records the decision for the device with this number. The data directory may be in use.
pub fn record(data_dir: &Path, device: u16) -> io::Result<()> {
    let _ = fs::remove_file(report_path(data_dir, device));
    File::create(path(data_dir, device)).map(drop)
}

/// Tells the operator what the decision has cost. The node's log has the same text, so a failure is ignored.
pub fn report(data_dir: &Path, device: u16, text: &str) {
    let _ = fs::write(report_path(data_dir, device), format!("{text}\n"));
}

/// Returns the node's report on the last decision, once it is complete.
pub fn read_report(data_dir: &Path, device: u16) -> Option<String> {
    Some(fs::read_to_string(report_path(data_dir, device)).ok()?.strip_suffix('\n')?.into())
}

/// Returns where a node keeps its copy of a device after the loss that was accepted at this time.
pub fn aside_path(data_dir: &Path, device: u16, accepted_s: u64) -> PathBuf {
    data_dir.join(format!("set-aside/device-{device}-{accepted_s}"))
}

/// Copies the checkpoints with these names into a new data directory at `path`, which appears complete or not at all.
pub fn set_aside(store: &Checkpoints, names: &[String], node_id: [u8; 16], path: &Path) -> io::Result<()> {
    let unfinished = path.with_added_extension("new");
    if unfinished.exists() {
        fs::remove_dir_all(&unfinished)?;
    }
    let folder = DataFolder::open(&unfinished, || node_id).map_err(io::Error::other)?;
    store.copy_aside(names, &folder.checkpoints_path()).map_err(io::Error::other)?;
    fs::rename(&unfinished, path)?;
    path.ancestors().skip(1).take(2).try_for_each(|directory| File::open(directory)?.sync_all())
}

/// Returns whether there is a valid decision for the device.
pub fn is_recorded(data_dir: &Path, device: u16) -> bool {
    let modified = fs::metadata(path(data_dir, device)).and_then(|file| file.modified());
    // The clock of a file server may be ahead.
    modified.is_ok_and(|at| at.elapsed().unwrap_or_else(|ahead| ahead.duration()) < VALID_FOR)
}

/// Removes the decision, once the device has a replica to start from.
pub fn clear(data_dir: &Path, device: u16) {
    // The file normally does not exist, and a decision that cannot be removed expires anyway.
    let _ = fs::remove_file(path(data_dir, device));
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn a_decision_is_for_one_device_and_expires() {
        let directory = tempfile::tempdir().unwrap();
        let data_dir = directory.path();
        record(data_dir, 3).unwrap();
        assert!(is_recorded(data_dir, 3) && !is_recorded(data_dir, 4));
        File::open(path(data_dir, 3)).unwrap().set_modified(SystemTime::now() - VALID_FOR).unwrap();
        assert!(!is_recorded(data_dir, 3));
        record(data_dir, 3).unwrap();
        assert!(is_recorded(data_dir, 3), "it can be renewed");
        clear(data_dir, 3);
        assert!(!is_recorded(data_dir, 3));
    }
}
