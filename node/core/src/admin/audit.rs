//! The audit log: operators' changes, one JSON object per line, in `audit.log` in the data directory.
//!
//! A separate thread writes it, so that a full or unresponsive disk cannot block the node. Lines that
//! could not be written are counted and logged. Each line is also an event in the node's log, with the target
//! `ringhold::audit`. Lines about issued certificates are also written to `issued.log`, where other changes cannot displace them.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use ringhold_wire::tls::Principal;
use serde_json::{Map, Value, json};

use crate::runtime::time::utc;

const FILE: &str = "audit.log";
const ISSUED_FILE: &str = "issued.log";
/// A file that would grow beyond this becomes `audit.log.1`, the previous `audit.log.1` becomes `audit.log.2`, and so
/// on.
const FILE_BYTES_MAX: u64 = 8 << 20;
/// How many earlier files are kept.
const FILES_KEPT: u32 = 4;
/// How much of a log's end is read for a client: this much for each requested line, and at most a whole file.
const READ_BYTES_PER_LINE: u64 = 4 << 10;
/// How many lines may wait to be written.
const WAITING_MAX: usize = 1_024;
/// How long a stopping node waits for the last lines.
const END_TIMEOUT: Duration = Duration::from_secs(1);
/// How often the log reports that lines cannot be written.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// An audit log that is being written.
pub struct Audit {
    data_dir: PathBuf,
    /// Each line comes with whether it records an issued certificate.
    lines: Option<SyncSender<(String, bool)>>,
    ended: Mutex<Receiver<()>>,
}

impl Audit {
    /// Opens the audit log of a data directory, and appends to it.
    pub fn open(data_dir: &Path) -> Audit {
        let (lines, waiting) = sync_channel::<(String, bool)>(WAITING_MAX);
        let (end, ended) = channel();
        let [mut files, mut issued] =
            [FILE, ISSUED_FILE].map(|name| Files { path: data_dir.join(name), open: None, lost: 0, reported: None });
        let work = move || {
            while let Ok((line, is_issue)) = waiting.recv() {
                if is_issue {
                    issued.add(line.clone());
                }
                files.add(line);
            }
            let _ = end.send(());
        };
        let made = thread::Builder::new().name("audit".into()).spawn(work);
        if let Err(why) = &made {
            tracing::error!("cannot start the audit log's thread: {why}");
        }
        Audit { data_dir: data_dir.into(), lines: made.is_ok().then_some(lines), ended: Mutex::new(ended) }
    }

    /// Reads up to `limit` lines from the end of the log, the newest first. It blocks on the disk.
    pub fn last_lines(&self, issued_only: bool, limit: usize) -> io::Result<Vec<String>> {
        last_lines(&self.data_dir, issued_only, limit)
    }

    fn add(&self, line: String, is_issue: bool) {
        let Some(lines) = &self.lines else { return };
        if lines.try_send((line, is_issue)).is_err() {
            tracing::error!("dropped a line of the audit log: {WAITING_MAX} lines are already waiting for the disk");
        }
    }
}

/// Waits briefly until all lines are written.
impl Drop for Audit {
    fn drop(&mut self) {
        if self.lines.take().is_some() {
            let _ = self.ended.get_mut().recv_timeout(END_TIMEOUT);
        }
    }
}

/// Like [`Audit::last_lines`], for the log in a data directory.
pub fn last_lines(data_dir: &Path, issued_only: bool, limit: usize) -> io::Result<Vec<String>> {
    let path = data_dir.join(if issued_only { ISSUED_FILE } else { FILE });
    let mut bytes_left = (limit as u64).saturating_mul(READ_BYTES_PER_LINE).min(FILE_BYTES_MAX);
    let mut lines = Vec::new();
    for path in [path.clone(), rotated(&path, 1)] {
        let mut file = match File::open(path) {
            Err(why) if why.kind() == ErrorKind::NotFound => continue,
            file => file?,
        };
        let (start, mut bytes) = (file.metadata()?.len().saturating_sub(bytes_left), Vec::new());
        file.seek(SeekFrom::Start(start))?;
        bytes_left -= file.take(bytes_left).read_to_end(&mut bytes)? as u64;
        let text = String::from_utf8_lossy(&bytes);
        // The read may have begun within a line.
        let whole = if start == 0 { &*text } else { text.split_once('\n').map_or("", |(_, rest)| rest) };
        lines.extend(whole.lines().rev().map(String::from));
    }
    lines.truncate(limit);
    Ok(lines)
}

/// The files of an audit log.
struct Files {
    path: PathBuf,
    /// The open file and its length.
    open: Option<(File, u64)>,
    /// Lines that could not be written.
    lost: u64,
    reported: Option<Instant>,
}

impl Files {
    fn add(&mut self, line: String) {
        let Err(why) = self.write(line.as_bytes()) else { return };
        // Open it again for the next line, which may succeed.
        self.open = None;
        self.lost += 1;
        if self.reported.is_none_or(|reported| reported.elapsed() >= REPORT_INTERVAL) {
            self.reported = Some(Instant::now());
            let (path, lost) = (self.path.display(), self.lost);
            tracing::error!(
                lost,
                "the audit log {path} cannot be written ({why}): check its disk. The missing lines are in this log"
            );
        }
    }

    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        // It may have been moved or deleted.
        let is_it = |(file, _): &(File, u64)| {
            let inode = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
            fs::metadata(&self.path).is_ok_and(|named| file.metadata().is_ok_and(|open| inode(open) == inode(named)))
        };
        if !self.open.as_ref().is_some_and(is_it) {
            self.open = Some(open(&self.path)?);
        }
        if self.open.as_ref().is_some_and(|(_, len)| *len > 0 && len + line.len() as u64 > FILE_BYTES_MAX) {
            self.open = None;
            self.rotate()?;
            self.open = Some(open(&self.path)?);
        }
        let (file, len) = self.open.as_mut().expect("it was opened above");
        if let Err(why) = file.write_all(line) {
            // Do not leave half a line.
            let _ = file.set_len(*len);
            return Err(why);
        }
        *len += line.len() as u64;
        Ok(())
    }

    fn rotate(&self) -> io::Result<()> {
        let old = |number: u32| rotated(&self.path, number);
        for number in (1..FILES_KEPT).rev() {
            match fs::rename(old(number), old(number + 1)) {
                Err(why) if why.kind() != ErrorKind::NotFound => return Err(why),
                _ => {}
            }
        }
        fs::rename(&self.path, old(1))
    }
}

/// Returns the path of an earlier file of a log.
fn rotated(path: &Path, number: u32) -> PathBuf {
    path.with_extension(format!("log.{number}"))
}

/// Opens a log for appending, and ends a line that a crash has truncated.
fn open(path: &Path) -> io::Result<(File, u64)> {
    let mut file = OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(path)?;
    let mut len = file.metadata()?.len();
    if len > 0 {
        let mut last = [0];
        file.seek(SeekFrom::End(-1))?;
        file.read_exact(&mut last)?;
        if last != *b"\n" {
            file.write_all(b"\n")?;
            len += 1;
        }
    }
    Ok((file, len))
}

/// The origin of a change: a client and its address, or a local command.
pub enum By<'a> {
    Client {
        principal: &'a Principal,
        name: &'a str,
        from: SocketAddr,
    },
    /// Another node: a member, or one that joins with the token of this serial number.
    Node {
        subject: &'a str,
        serial: Option<&'a str>,
        from: &'a str,
    },
    /// A command run on a data directory, without a node.
    Here,
}

/// A change in progress. Its line is written once the outcome is known, or when its client disconnects before that.
pub struct Change {
    line: Map<String, Value>,
    audit: Option<Arc<Audit>>,
    /// Whether a node makes the change: only a node has a log.
    is_nodes: bool,
    is_over: bool,
}

impl Change {
    /// Begins the line of a change. The last parameter describes the request with its arguments.
    pub fn begin(audit: Option<Arc<Audit>>, now_us: u64, by: &By, what: Value) -> Change {
        let mut line = Map::new();
        let mut add = |name: &str, value: Value| drop(line.insert(name.into(), value));
        add("time", format!("{}Z", utc(now_us).replace(' ', "T")).into());
        match by {
            By::Client { principal, name, from } => {
                add("subject", principal.subject.clone().into());
                add("tenant", principal.grant.tenant.clone().into());
                add("role", principal.grant.role.to_string().into());
                add("serial", hex::encode(&principal.serial).into());
                add("client", (*name).into());
                add("from", from.to_string().into());
            }
            By::Node { subject, serial, from } => {
                add("subject", (*subject).into());
                serial.iter().for_each(|serial| add("serial", (*serial).into()));
                add("from", (*from).into());
            }
            By::Here => {
                add("subject", format!("user {}", rustix::process::getuid().as_raw()).into());
                add("from", "this machine".into());
            }
        }
        add("what", what);
        Change { line, audit, is_nodes: !matches!(by, By::Here), is_over: false }
    }

    /// Adds a field that is known only now.
    pub fn add(&mut self, name: &str, value: Value) {
        self.line.insert(name.into(), value);
    }

    /// Returns the line so far.
    pub(crate) fn line(&self) -> Value {
        self.line.clone().into()
    }

    /// Writes the line with the outcome.
    pub fn end(mut self, outcome: Result<(), String>) {
        self.write(match outcome {
            Ok(()) => json!({"outcome": "done"}),
            Err(why) => json!({"outcome": "failed", "why": why}),
        });
    }

    fn write(&mut self, outcome: Value) {
        self.is_over = true;
        let Value::Object(outcome) = outcome else { unreachable!("an outcome is an object") };
        self.line.extend(outcome);
        let is_issue = self.line.contains_key("issued");
        let line = printable(&Value::Object(std::mem::take(&mut self.line)).to_string());
        if self.is_nodes {
            tracing::info!(target: "ringhold::audit", "{line}");
        }
        if let Some(audit) = &self.audit {
            audit.add(line + "\n", is_issue);
        }
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        if !self.is_over {
            self.write(json!({"outcome": "unknown", "why": "the client disconnected before the reply"}));
        }
    }
}

/// Escapes the control characters that JSON strings may contain, because a terminal would obey them.
fn printable(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for c in json.chars() {
        if c.is_control() {
            text.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            text.push(c);
        }
    }
    text
}

/// Where a server finds its node's audit log, once there is one.
pub type Slot = OnceLock<Arc<Audit>>;

#[cfg(test)]
mod tests {
    use ringhold_wire::tls::{Grant, Permission};

    use super::*;

    fn lines(path: &Path) -> Vec<Value> {
        let text = fs::read_to_string(path).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    #[test]
    fn a_change_is_one_line_whatever_its_client_says_and_whether_it_waits_for_the_outcome() {
        let directory = tempfile::tempdir().unwrap();
        let audit = Arc::new(Audit::open(directory.path()));
        let grant = Grant { tenant: "shop".into(), role: Permission::Operate };
        let principal =
            Principal { subject: "alice".into(), grant, is_unnamed: false, serial: vec![0xab, 1], issued_us: 0 };
        let by = By::Client { principal: &principal, name: "x\n\u{9b}31m\"}", from: "10.0.0.1:5000".parse().unwrap() };
        let begin = |what: &str| Change::begin(Some(audit.clone()), 1_767_225_600_000_000, &by, json!({"Drain": what}));
        begin("a").end(Ok(()));
        begin("b").end(Err("it is the last one".into()));
        drop(begin("c"));
        drop(audit);
        let path = directory.path().join(FILE);
        assert!(!fs::read_to_string(&path).unwrap().contains('\u{9b}'));
        let lines = lines(&path);
        let first = json!({
            "time": "2026-01-01T00:00:00Z", "subject": "alice", "tenant": "shop", "role": "operate", "serial": "ab01",
            "client": "x\n\u{9b}31m\"}", "from": "10.0.0.1:5000", "what": {"Drain": "a"}, "outcome": "done",
        });
        assert_eq!(lines[0], first);
        assert_eq!((&lines[1]["outcome"], &lines[1]["why"]), (&json!("failed"), &json!("it is the last one")));
        assert_eq!((lines.len(), &lines[2]["outcome"]), (3, &json!("unknown")));
    }

    #[test]
    fn the_last_lines_are_read_across_a_rotation_and_issued_certificates_outlast_it() {
        let directory = tempfile::tempdir().unwrap();
        let audit = Arc::new(Audit::open(directory.path()));
        let mut change = Change::begin(Some(audit.clone()), 0, &By::Here, json!("a certificate"));
        change.add("issued", "ab01".into());
        change.end(Ok(()));
        drop(audit);
        fs::write(directory.path().join("audit.log.1"), format!("{}\n1\n2\n", "x".repeat(1 << 20))).unwrap();
        fs::write(directory.path().join(FILE), "3\n4\n").unwrap();

        let audit = Audit::open(directory.path());
        assert_eq!(audit.last_lines(false, 3).unwrap(), ["4", "3", "2"]);
        assert_eq!(audit.last_lines(false, 9).unwrap(), ["4", "3", "2", "1"], "no line is read in part");
        let issued = audit.last_lines(true, 9).unwrap();
        assert!(issued.len() == 1 && issued[0].contains("ab01"), "{issued:?}");
    }

    #[test]
    fn it_is_bounded_goes_on_after_a_crash_and_a_disk_that_is_full_costs_lines_only() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        fs::write(&path, "{\"cut\":").unwrap();
        let mut files = Files { path: path.clone(), open: None, lost: 0, reported: None };
        files.add("{}\n".into());
        assert_eq!(fs::read_to_string(&path).unwrap(), "{\"cut\":\n{}\n");
        fs::remove_file(&path).unwrap();
        files.add("{}\n".into());
        assert_eq!(fs::read_to_string(&path).unwrap(), "{}\n", "a file that was deleted is made again");
        let line = "x".repeat((FILE_BYTES_MAX / 2) as usize) + "\n";
        (0..3 * FILES_KEPT).for_each(|_| files.add(line.clone()));
        assert_eq!((fs::read_dir(directory.path()).unwrap().count(), files.lost), (1 + FILES_KEPT as usize, 0));
        assert!(
            fs::read_dir(directory.path()).unwrap().all(|e| e.unwrap().metadata().unwrap().len() <= FILE_BYTES_MAX)
        );

        // Every write to this device fails for lack of space.
        let mut full = Files { path: "/dev/full".into(), open: None, lost: 0, reported: None };
        full.add("{}\n".into());
        assert_eq!(full.lost, 1);
    }
}
