//! Tests whether the node's disk responds, and how fast.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringhold_cluster::jobs::{Jobs, on};
use tokio::sync::Mutex;

/// The file that a probe writes into the data directory, and removes again.
const FILE: &str = "DISK_PROBE";

/// Makes a small durable write on request.
pub struct DiskProbe {
    /// `None` if the node stores nothing in files: then only the storage threads are tested.
    directory: Option<PathBuf>,
    jobs: Arc<dyn Jobs>,
    /// Held until the write completes, even if the caller no longer waits, so that threads do not pile up on a hung
    /// disk.
    turn: Arc<Mutex<()>>,
}

impl DiskProbe {
    pub fn new(directory: Option<PathBuf>, jobs: Arc<dyn Jobs>) -> DiskProbe {
        DiskProbe { directory, jobs, turn: Arc::default() }
    }

    /// Writes and syncs a few bytes. There is no timeout.
    pub async fn run(&self) -> io::Result<()> {
        let (turn, directory) = (self.turn.clone().lock_owned().await, self.directory.clone());
        on(&*self.jobs, move || {
            let _turn = turn;
            directory.map_or(Ok(()), |directory| write(&directory.join(FILE)))
        })
        .await
    }
}

fn write(path: &Path) -> io::Result<()> {
    let mut file = File::create(path)?;
    let written = file.write_all(b"probe").and_then(|()| file.sync_data());
    written.and(fs::remove_file(path))
}
