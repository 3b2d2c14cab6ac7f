//! Preserves the ownership of the files in a data directory. A node that runs as a dedicated user could not start if a
//! command run by root had left root-owned files there.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{Dir, FileType, Mode, OFlags, fstat, openat};

/// A guard for a process that runs as root. When dropped, it transfers root's files in a directory to the directory's
/// owner.
pub struct Handover {
    directory: PathBuf,
    user: u32,
    group: u32,
}

impl Handover {
    /// Records the owner of a directory, or of its nearest ancestor if it does not exist yet. Returns `None` if there
    /// is nothing to transfer, because the process does not run as root or root owns the directory.
    pub fn to_owner_of(directory: &Path) -> Option<Handover> {
        if !rustix::process::geteuid().is_root() {
            return None;
        }
        let absolute = std::path::absolute(directory).ok()?;
        let around = absolute.ancestors().find_map(|directory| fs::metadata(directory).ok())?;
        let (user, group) = (around.uid(), around.gid());
        (user != 0).then(|| Handover { directory: absolute, user, group })
    }

    /// Transfers all files and directories that root owns. Symbolic links are neither followed nor changed. Files with
    /// several hard links are skipped, because they may belong elsewhere.
    fn hand_over(&self, entry: &File) -> io::Result<()> {
        let about = fstat(entry)?;
        let is_folder = FileType::from_raw_mode(about.st_mode).is_dir();
        if about.st_uid == 0 && (is_folder || about.st_nlink == 1) {
            fchown(entry, Some(self.user), Some(self.group))?;
        }
        if !is_folder {
            return Ok(());
        }
        for name in Dir::read_from(entry.as_fd())? {
            let name = name?;
            if [&b"."[..], b".."].contains(&name.file_name().to_bytes()) {
                continue;
            }
            let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
            // A symbolic link, a socket, or a file that has just been removed.
            let Ok(inner) = openat(entry, name.file_name(), flags, Mode::empty()) else { continue };
            self.hand_over(&File::from(inner))?;
        }
        Ok(())
    }
}

impl Drop for Handover {
    fn drop(&mut self) {
        // If this fails, the node later reports which file it cannot open.
        let _ = File::open(&self.directory).and_then(|directory| self.hand_over(&directory));
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, symlink};

    use ringhold_actor::trial::skipped;

    use super::*;

    const USER: u32 = 61_234;

    #[test]
    fn what_root_leaves_in_a_folder_is_its_owners_and_nothing_outside_is_touched() {
        let scratch = tempfile::tempdir().unwrap();
        let (directory, outside) = (scratch.path().join("data"), scratch.path().join("outside"));
        fs::create_dir(&directory).unwrap();
        if !rustix::process::geteuid().is_root() {
            assert!(Handover::to_owner_of(&directory).is_none());
            return skipped("only root can create files for another user");
        }
        assert!(Handover::to_owner_of(&directory).is_none(), "it is root's");
        chown(&directory, Some(USER), Some(USER)).unwrap();
        let of = |path: &Path| fs::symlink_metadata(path).map(|about| (about.uid(), about.gid())).unwrap();
        {
            let _handover = Handover::to_owner_of(&directory).unwrap();
            fs::create_dir(directory.join("control")).unwrap();
            fs::write(directory.join("control/db"), "").unwrap();
            fs::write(&outside, "").unwrap();
            symlink(&outside, directory.join("link")).unwrap();
            fs::hard_link(&outside, directory.join("second-name")).unwrap();
        }
        assert_eq!(
            [&directory, &directory.join("control"), &directory.join("control/db")].map(|path| of(path)),
            [(USER, USER); 3]
        );
        assert_eq!([of(&outside), of(&directory.join("link"))], [(0, 0); 2]);

        // A directory that replaces this one, or is created in it, goes to the same owner.
        let new = directory.join("new/data");
        {
            let _handover = [Handover::to_owner_of(&directory).unwrap(), Handover::to_owner_of(&new).unwrap()];
            fs::remove_dir_all(&directory).unwrap();
            fs::create_dir_all(&new).unwrap();
        }
        assert_eq!([of(&directory), of(&new)], [(USER, USER); 2]);
    }
}
