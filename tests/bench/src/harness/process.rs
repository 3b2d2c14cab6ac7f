//! Reads the resource use of processes from `/proc` and the file system.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Returns the resident bytes of processes that share memory: the private memory of each, plus the shared memory once.
pub fn memory(pids: &[u32]) -> u64 {
    let each = pids.iter().map(|pid| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        (field(&status, "RssAnon:"), field(&status, "RssShmem:"))
    });
    let (alone, shared) = each.fold((0, 0), |all, one| (all.0 + one.0, all.1.max(one.1)));
    alone + shared
}

/// Reads a field of `/proc/PID/status` that is in kB, and returns it in bytes.
fn field(status: &str, name: &str) -> u64 {
    let value = status.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse::<u64>().ok());
    value.unwrap_or(0) << 10
}

/// Returns the number of file descriptors that the processes have open.
pub fn files(pids: &[u32]) -> u64 {
    pids.iter().map(|pid| fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, |open| open.count() as u64)).sum()
}

/// Returns the bytes that a folder occupies on its disk.
pub fn disk(folder: &Path) -> u64 {
    // Anything that is deleted meanwhile counts as zero.
    let Ok(entries) = fs::read_dir(folder) else { return 0 };
    let bytes = entries.flatten().map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => disk(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    });
    bytes.sum()
}

/// Returns the sum of the processes' peak resident bytes. Shared memory counts for each process.
pub fn most_memory(pids: &[u32]) -> u64 {
    let status = |pid| fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    pids.iter().map(|pid| field(&status(pid), "VmHWM:")).sum()
}
