//! A small file system in memory, for tests of full disks.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

const PAGE_BYTES: usize = 4_096;

/// A mounted `tmpfs`, which is unmounted when dropped.
pub struct SmallDisk(pub PathBuf);

impl SmallDisk {
    /// Returns `None` if this user cannot mount one.
    pub fn mount(at: &Path, kilobytes: u32) -> Option<SmallDisk> {
        std::fs::create_dir_all(at).unwrap();
        let options = format!("size={kilobytes}k");
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", &options, "tmpfs"]).arg(at).output();
        mounted.ok().filter(|ran| ran.status.success()).map(|_| SmallDisk(at.into()))
    }

    /// Fills the disk except for some pages. Returns the file that takes the space.
    pub fn fill(&self, free_pages: u64) -> PathBuf {
        let ballast = self.0.join("ballast");
        let mut file = File::create(&ballast).unwrap();
        while file.write_all(&[1; PAGE_BYTES]).is_ok() {}
        file.set_len(file.metadata().unwrap().len() - free_pages * PAGE_BYTES as u64).unwrap();
        ballast
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}
