//! Memory usage and memory limits of processes, as Linux reports them.

use std::fmt;
use std::path::Path;

/// The memory limit of a node, including its device hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    pub bytes: u64,
    pub set_by: SetBy,
}

/// The memory that a node uses without any actor or client, for network and disk buffers.
const EMPTY_BYTES: u64 = 48 << 20;

impl Limit {
    /// Subtracts the memory of an empty node from both the usage and this limit. That baseline does not grow, and would
    /// make a small limit seem exhausted from the start.
    pub fn without_empty_node(self, in_use: u64) -> (u64, Limit) {
        let bytes = self.bytes.saturating_sub(EMPTY_BYTES).max(1 << 20);
        (in_use.saturating_sub(EMPTY_BYTES), Limit { bytes, ..self })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetBy {
    /// `limits.memory_bytes`.
    Configuration,
    /// The node's container or systemd unit. Above this limit the kernel kills one of the node's processes.
    Cgroup,
}

impl fmt::Display for SetBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SetBy::Configuration => "limits.memory_bytes",
            SetBy::Cgroup => "the memory limit of its container or unit",
        })
    }
}

/// Where Linux mounts control groups.
const CGROUPS: &str = "/sys/fs/cgroup";
/// Values from here up mean "no limit": cgroup v1 reports that as the largest possible number of pages.
const NO_LIMIT: u64 = 1 << 60;

/// Returns the limit of the control groups that this process is in, if there is one.
pub fn cgroup_limit() -> Option<Limit> {
    let own = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    least_limit(Path::new(CGROUPS), &own).map(|bytes| Limit { bytes, set_by: SetBy::Cgroup })
}

/// Returns the size of the machine's RAM, or the limit of this process's control groups if that is lower.
pub(crate) fn total_bytes() -> u64 {
    let system = rustix::system::sysinfo();
    (system.totalram * u64::from(system.mem_unit)).min(cgroup_limit().map_or(u64::MAX, |limit| limit.bytes))
}

/// Returns the lowest limit among the cgroup that `own` (`/proc/self/cgroup`) names and its ancestors. Inside a
/// container the name may be the host's name for the group, whose directory is not visible. The visible root is then
/// the container's own group.
fn least_limit(cgroups: &Path, own: &str) -> Option<u64> {
    let groups = own.lines().filter_map(|line| {
        let (hierarchy, path) = line.split_once(':')?.1.split_once(':')?;
        match hierarchy {
            "" => Some((cgroups.to_path_buf(), path)),
            _ => hierarchy.split(',').any(|name| name == "memory").then(|| (cgroups.join("memory"), path)),
        }
    });
    let limits = groups.flat_map(|(root, path)| {
        let around = Path::new(path.trim_start_matches('/')).ancestors();
        around.map(|group| root.join(group)).collect::<Vec<_>>()
    });
    // Above `memory.high` the kernel throttles a group until it hardly makes progress.
    let files = ["memory.max", "memory.high", "memory.limit_in_bytes"];
    let limits = limits.flat_map(|group| files.map(|file| std::fs::read_to_string(group.join(file)).ok()));
    limits.filter_map(|text| text?.trim().parse().ok()).filter(|bytes| *bytes < NO_LIMIT).min()
}

/// Returns the memory in use, in bytes: this process's private memory, the memory shared with its device hosts, and the
/// hosts' private memory.
pub fn in_use(hosts: impl IntoIterator<Item = u32>) -> u64 {
    let own = resident("self");
    let theirs: u64 = hosts.into_iter().map(|pid| resident(&pid.to_string()).0).sum();
    own.0 + own.1 + theirs
}

/// Returns the private and the shared memory of a process. A process that is gone has none.
fn resident(process: &str) -> (u64, u64) {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    (field(&status, "RssAnon:"), field(&status, "RssShmem:"))
}

fn field(status: &str, name: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let kilobytes = line.and_then(|rest| rest.trim().strip_suffix("kB")?.trim().parse::<u64>().ok());
    kilobytes.map_or(0, |kilobytes| kilobytes << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_limit_of_a_control_group_and_those_around_it_counts() {
        let place = tempfile::tempdir().unwrap();
        let write = |group: &str, file: &str, text: &str| {
            std::fs::create_dir_all(place.path().join(group)).unwrap();
            std::fs::write(place.path().join(group).join(file), text).unwrap();
        };
        let limit = |own: &str| least_limit(place.path(), own);
        let unit = "0::/system.slice/ringhold.service\n";
        assert_eq!(limit(unit), None);
        write("system.slice/ringhold.service", "memory.max", "max\n");
        assert_eq!(limit(unit), None);
        write("system.slice", "memory.max", "8000\n");
        write("system.slice/other.service", "memory.max", "1000\n");
        assert_eq!(limit(unit), Some(8000));
        write("system.slice/ringhold.service", "memory.high", "6000\n");
        assert_eq!(limit(unit), Some(6000));
        // A container that sees the host's name for its group.
        write("", "memory.max", "5000\n");
        assert_eq!(limit("0::/docker/0123\n"), Some(5000));

        let old = "5:cpu,cpuacct:/docker/0123\n4:memory:/docker/0123\n";
        write("memory", "memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(limit(old), None);
        write("memory", "memory.limit_in_bytes", "7000\n");
        assert_eq!(limit(old), Some(7000));
    }

    #[test]
    fn an_empty_node_does_not_use_up_a_small_limit() {
        let of = |limit_mb: u64, in_use_mb: u64| {
            let limit = Limit { bytes: limit_mb << 20, set_by: SetBy::Cgroup };
            let (in_use, limit) = limit.without_empty_node(in_use_mb << 20);
            in_use * 100 / limit.bytes
        };
        assert_eq!((of(64, 54), of(64, 64), of(16_384, 8_192)), (37, 100, 49));
        assert!(of(32, 54) > 100, "such a node is about to be killed");
    }

    #[test]
    fn memory_that_is_touched_is_in_use() {
        let before = in_use([]);
        let touched = std::hint::black_box(vec![1u8; 64 << 20]);
        let now = in_use([]);
        assert!(before > 0 && now >= before + (48 << 20), "{before} {now}");
        drop(touched);
        assert!(in_use([std::process::id()]) > in_use([]), "a host is counted too");
        assert_eq!(field("RssAnon:\t   1234 kB\nRssShmem:\t 5 kB\n", "RssShmem:"), 5 << 10);
        assert_eq!(resident("0"), (0, 0));
    }
}
