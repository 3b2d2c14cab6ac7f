//! An operator's decision that a device may continue from a replica that lacks committed data.
//!
//! The decision is stored as an empty file in the data directory, because the node that waits for it may not be serving
//! requests yet. It applies to one device, is used once, and expires, so that it cannot apply to a later failure.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long a decision is valid.
pub const VALID_FOR: Duration = Duration::from_secs(600);

fn path(data_dir: &Path, device: u16) -> PathBuf {
    data_dir.join(format!("ACCEPT_LOSS.{device}"))
}

/// Records the decision for the device with this number. The data directory may be in use.
pub fn record(data_dir: &Path, device: u16) -> io::Result<()> {
    File::create(path(data_dir, device)).map(drop)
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
