//! Detects and explains the exhaustion of system resources: threads, open files and memory.

use std::path::Path;
use std::sync::Mutex;
use std::{fmt, fs, io, thread};

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

use crate::blocks::hold;

/// The resource that has run out. `Display` shows the process's limit, and where it is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    Threads,
    Files,
    Memory,
}

impl Shortage {
    /// Returns the shortage that caused an error, if any.
    pub fn of(error: &io::Error) -> Option<Shortage> {
        error.raw_os_error().and_then(Shortage::of_code)
    }

    fn of_code(code: i32) -> Option<Shortage> {
        match Errno::from_raw_os_error(code) {
            // Files are never opened in a way that could return `EAGAIN`.
            Errno::AGAIN => Some(Shortage::Threads),
            Errno::MFILE | Errno::NFILE => Some(Shortage::Files),
            Errno::NOMEM => Some(Shortage::Memory),
            _ => None,
        }
    }
}

/// Checks that `count` more threads can run at once. A library that cannot start a thread may panic or hang.
pub(crate) fn check_threads(count: usize) -> io::Result<()> {
    let gate = Mutex::new(());
    thread::scope(|scope| {
        // All threads stay alive until this is dropped.
        let _closed = hold(&gate);
        let start = |_| thread::Builder::new().spawn_scoped(scope, || drop(hold(&gate))).map(drop);
        (0..count).try_for_each(start)
    })
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limit = |resource| getrlimit(resource).current.map_or("no limit".into(), |limit| limit.to_string());
        match self {
            Shortage::Threads => {
                let group = group_limit(Path::new("/sys/fs/cgroup"), &fs::read_to_string("/proc/self/cgroup").unwrap_or_default());
                write!(
                    f,
                    "cannot start more threads in this process. Raise the limit of its user ({} for all of the user's \
                     processes: `ulimit -u`, or `LimitNPROC` of the systemd unit) or of its container or unit ({}: \
                     `--pids-limit`, `TasksMax`)",
                    limit(Resource::Nproc),
                    group.map_or("no limit".into(), |limit| limit.to_string())
                )
            }
            Shortage::Files => write!(
                f,
                "this process may open no more files. Raise its limit ({}: `ulimit -n`, or `LimitNOFILE` of the systemd unit)",
                limit(Resource::Nofile)
            ),
            Shortage::Memory => f.write_str(
                "the system has no more memory for this process. Free some, or raise the limit of its container or systemd unit (`MemoryMax`)",
            ),
        }
    }
}

/// Returns the lowest limit on processes and threads among the control groups named in `own` (`/proc/self/cgroup`) and
/// their parents. In a container, the name may be the host's name for the group, and the visible root is then the
/// container's own group.
fn group_limit(groups: &Path, own: &str) -> Option<u64> {
    let path = own.lines().find_map(|line| line.strip_prefix("0::"))?.trim_start_matches('/');
    let limits = Path::new(path).ancestors().map(|group| fs::read_to_string(groups.join(group).join("pids.max")));
    limits.filter_map(|text| text.ok()?.trim().parse().ok()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_says_what_the_limit_is_and_where_to_raise_it() {
        let of = |code| Shortage::of(&io::Error::from_raw_os_error(code)).map(|what| what.to_string());
        let files = getrlimit(Resource::Nofile).current.map_or("no limit".into(), |limit| limit.to_string());
        let text = of(24).unwrap();
        assert!(text.contains(&files) && text.contains("LimitNOFILE"), "{text}");
        let text = of(11).unwrap();
        assert!(text.contains("TasksMax") && text.contains("ulimit -u"), "{text}");
        assert!(of(12).unwrap().contains("MemoryMax"));
        assert_eq!(of(5), None, "a disk that fails is none");
    }

    #[test]
    fn the_lowest_limit_of_the_groups_around_counts() {
        let groups = tempfile::tempdir().unwrap();
        let unit = groups.path().join("system/node.service");
        fs::create_dir_all(&unit).unwrap();
        fs::write(unit.join("pids.max"), "max\n").unwrap();
        assert_eq!(group_limit(groups.path(), "0::/system/node.service\n"), None);
        fs::write(unit.parent().unwrap().join("pids.max"), "64\n").unwrap();
        fs::write(groups.path().join("pids.max"), "100\n").unwrap();
        assert_eq!(group_limit(groups.path(), "0::/system/node.service\n"), Some(64));
        assert_eq!(group_limit(groups.path(), "0::/elsewhere\n"), Some(100));
    }
}
