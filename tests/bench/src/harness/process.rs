//! Child processes, and the resource use of processes as `/proc` and the file system report it.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, setrlimit};

use super::Failure;

/// A child process. Dropping it sends the signal and waits for the exit.
pub struct Process(pub Child, pub Signal);

impl Process {
    /// Starts a server that prints one line once it is ready, and returns that line too.
    pub fn start_server(command: &mut Command) -> Result<(Process, String), Failure> {
        let mut process = Process(command.stdout(Stdio::piped()).spawn()?, Signal::KILL);
        let mut line = String::new();
        BufReader::new(process.0.stdout.take().expect("stdout is piped")).read_line(&mut line)?;
        Ok((process, line))
    }

    pub fn id(&self) -> u32 {
        self.0.id()
    }

    pub fn signal(&self, signal: Signal) -> Result<(), Failure> {
        Ok(kill_process(Pid::from_child(&self.0), signal)?)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Ok(None) = self.0.try_wait() {
            let _ = self.signal(self.1);
            let _ = self.0.wait();
        }
    }
}

/// Returns a command that runs this program again, in one of the roles that `main` knows.
pub fn this_program(role: &str) -> Result<Command, Failure> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg(role);
    Ok(command)
}

/// Raises the limit on open files as far as allowed. Each client has a socket, and many systems allow only 1,024 files by default.
pub fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    // If this is refused, connecting reports the shortage.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
}

/// Returns a memory field of `/proc/PID/status`, such as `VmRSS`, in bytes. It is `None` if the process has exited.
pub fn memory_bytes(pid: u32, field: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let value = status.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?;
    Some(value.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

/// Returns the resident bytes of processes that share memory: the private memory of each, plus the shared memory once.
pub fn resident_bytes(pids: &[u32]) -> u64 {
    let each = |field: &'static str| pids.iter().filter_map(move |pid| memory_bytes(*pid, field));
    each("RssAnon").sum::<u64>() + each("RssShmem").max().unwrap_or(0)
}

/// Returns a process's user and system time so far. `/proc/PID/stat` counts in hundredths of a second.
pub fn cpu_time(pid: u32) -> Result<Duration, Failure> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let ticks = stat.rsplit(')').next().unwrap_or_default().split_whitespace().skip(11).take(2);
    Ok(Duration::from_millis(ticks.map(str::parse::<u64>).sum::<Result<u64, _>>()? * 10))
}

pub fn open_files(pids: &[u32]) -> u64 {
    pids.iter().map(|pid| fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, |open| open.count() as u64)).sum()
}

/// Returns the disk space of a file or a directory tree, as `du` does. A file that is removed meanwhile counts as empty.
pub fn allocated_bytes(path: &Path) -> u64 {
    let Ok(metadata) = fs::symlink_metadata(path) else { return 0 };
    let mut bytes = metadata.blocks() * 512;
    if metadata.is_dir()
        && let Ok(entries) = fs::read_dir(path)
    {
        bytes += entries.flatten().map(|entry| allocated_bytes(&entry.path())).sum::<u64>();
    }
    bytes
}
