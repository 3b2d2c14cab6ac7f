//! The disk of the temporary directory, which all systems use: its counters, and the time of a bare `fdatasync`.

use std::env::temp_dir;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{major, minor, syncfs};

use super::load::{Load, Sample};
use super::systems::Bank;
use crate::harness::Failure;

const FILE_BYTES: u64 = 1 << 20;
const PAGE_BYTES: usize = 4_096;
const RECORD_BYTES: usize = 128;
/// The pause between the syncs that watch for stalls of the disk. It keeps them from being a load themselves.
const WATCH_INTERVAL: Duration = Duration::from_millis(10);

/// The bytes written to a block device and its cache flushes. They are zero if the device does not count them.
pub struct Counters {
    pub bytes: u64,
    pub syncs: u64,
}

/// A preallocated file that is overwritten in small records, which is the cheapest durable write.
pub struct SyncedFile {
    file: File,
    offset: u64,
}

impl SyncedFile {
    pub fn create() -> Result<SyncedFile, Failure> {
        let file = tempfile::tempfile()?;
        // One large write could create large folios, each of which a sync would write in full.
        for offset in (0..FILE_BYTES).step_by(PAGE_BYTES) {
            file.write_all_at(&[0; PAGE_BYTES], offset)?;
        }
        file.sync_all()?;
        Ok(SyncedFile { file, offset: 0 })
    }

    /// Writes and syncs one record, and then more for as long as `should_continue` returns true.
    fn sync_while(&mut self, should_continue: impl Fn() -> bool) -> Result<Sample, Failure> {
        let (mut sample, began) = (Sample::default(), Instant::now());
        while sample.operations == 0 || should_continue() {
            let written = Instant::now();
            self.file.write_all_at(&[1; RECORD_BYTES], self.offset)?;
            self.file.sync_data()?;
            sample.record(1, written.elapsed());
            self.offset = (self.offset + RECORD_BYTES as u64) % FILE_BYTES;
        }
        sample.seconds = began.elapsed().as_secs_f64();
        Ok(sample)
    }
}

impl Bank for SyncedFile {
    fn run(&mut self, _load: Load, span: Duration) -> Result<Sample, Failure> {
        let began = Instant::now();
        self.sync_while(|| began.elapsed() < span)
    }

    fn verify(&mut self) -> Result<(), Failure> {
        Ok(())
    }
}

/// Runs `work` while another thread times bare syncs. Returns the sample of `work` and that of the syncs.
pub fn sync_during(work: impl FnOnce() -> Result<Sample, Failure>) -> Result<(Sample, Sample), Failure> {
    let mut file = SyncedFile::create()?;
    let (stop, stopped) = mpsc::channel::<()>();
    let watcher = thread::spawn(move || {
        file.sync_while(|| stopped.recv_timeout(WATCH_INTERVAL) == Err(RecvTimeoutError::Timeout))
    });
    let sample = work();
    drop(stop);
    let syncs = watcher.join().map_err(|_| "the thread that times syncs panicked")?;
    Ok((sample?, syncs?))
}

pub fn sync_file_system() -> Result<(), Failure> {
    Ok(syncfs(File::open(temp_dir())?)?)
}

/// Reads the fields that Linux's `Documentation/block/stat.rst` calls "write sectors" and "flush I/Os".
pub fn counters() -> Counters {
    let device = fs::metadata(temp_dir()).map_or(0, |metadata| metadata.dev());
    let stat =
        fs::read_to_string(format!("/sys/dev/block/{}:{}/stat", major(device), minor(device))).unwrap_or_default();
    let field =
        |index: usize| stat.split_whitespace().nth(index).and_then(|field| field.parse::<u64>().ok()).unwrap_or(0);
    Counters { bytes: field(6) * 512, syncs: field(15) }
}
