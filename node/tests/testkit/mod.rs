//! Helpers shared by all test programs. [`Node`] is a node process of the `ringhold` binary, [`run`] runs a command,
//! and [`until`] and [`eventually`] wait for a condition.

// Each test program uses only some of the helpers.
#![allow(dead_code)]

pub mod log;
pub mod net;
pub mod scripted;

use std::fmt::Debug;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use ringhold::client::{Client, Options};
use ringhold::shipped::{account, counter, rod};
use ringhold_wire::wire::{DeviceStatus, Request, Response};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// The timeout for anything that is certain to happen.
pub const PATIENCE: Duration = Duration::from_secs(120);

const ANY_PORT: &str = "127.0.0.1:0";

/// The process of a running node, killed when dropped. Test programs add their own methods.
pub struct Node<F = PathBuf> {
    pub process: Child,
    pub address: String,
    pub log: PathBuf,
    /// The node's directory: a path, or a `TempDir` that is deleted with the node.
    pub folder: F,
}

impl Node {
    /// Starts a node with this configuration, on the data directory `folder/data`.
    pub fn start_with(folder: &Path, config: &str) -> Node {
        Node::start_at(folder, config, ANY_PORT)
    }

    /// Like [`Node::start_with`], at this address.
    pub fn start_at(folder: &Path, config: &str, listen: &str) -> Node {
        let started = Node::try_start_at(folder, &folder.join("data"), config, listen);
        started.unwrap_or_else(|why| panic!("it did not start: {why}"))
    }

    /// Starts a node with this configuration and data directory. Its log is `folder/log`.
    ///
    /// # Errors
    /// As [`Node::spawn`].
    pub fn try_start(folder: &Path, data: &Path, config: &str) -> Result<Node, String> {
        Node::try_start_at(folder, data, config, ANY_PORT)
    }

    fn try_start_at(folder: &Path, data: &Path, config: &str, listen: &str) -> Result<Node, String> {
        let file = folder.join("node.toml");
        fs::write(&file, config).unwrap();
        let mut command = ringhold();
        command.args(["node", "start", "--json", "--listen", listen, "--config"]).arg(file);
        Node::spawn(command.arg("--data-dir").arg(data), folder.join("log"), data.to_path_buf())
    }

    /// Connects as the node's operator, with the shipped actor types.
    pub async fn client(&self) -> Client {
        let options = Options::for_operator(&self.address, &self.folder).unwrap();
        let mut options = options.with::<account::Actor>().with::<counter::Actor>().with::<rod::Actor>();
        options.ask_deadline = PATIENCE;
        Client::connect(options).await.unwrap()
    }
}

impl<F> Node<F> {
    /// Runs a command that starts a node with `--json`, and waits until the node listens.
    ///
    /// # Errors
    /// If the node does not start, returns its exit status, its output and its whole log.
    pub fn spawn(command: &mut Command, log: PathBuf, folder: F) -> Result<Node<F>, String> {
        let stderr = fs::File::create(&log).unwrap();
        let mut process = command.stdout(Stdio::piped()).stderr(stderr).spawn().unwrap();
        match listening(&mut process) {
            Ok(address) => Ok(Node { process, address, log, folder }),
            Err(line) => {
                let status = process.wait().unwrap();
                Err(format!("{status}: {line}{}", fs::read_to_string(log).unwrap()))
            }
        }
    }

    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    pub fn kill(mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    /// Waits until the node exits on its own.
    #[track_caller]
    pub fn exit(&mut self) -> ExitStatus {
        let since = Instant::now();
        loop {
            if let Some(status) = self.process.try_wait().unwrap() {
                return status;
            }
            assert!(since.elapsed() < PATIENCE, "it runs on\n{}", self.log());
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Stops the node with SIGTERM, checks that it exits successfully, and returns its log.
    #[track_caller]
    pub fn stop(mut self) -> String {
        self.signal(Signal::TERM);
        self.wait_for_success()
    }

    /// Waits until the node exits, checks that the exit code is 0, and returns its log.
    #[track_caller]
    pub fn wait_for_success(&mut self) -> String {
        let status = self.process.wait().unwrap();
        let log = self.log();
        assert_eq!(status.code(), Some(0), "{log}");
        log
    }
}

impl<F> Drop for Node<F> {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Waits until a node listens, and returns its address. The node must have been started with `--json` and a piped
/// stdout.
///
/// # Errors
/// If the node does not start, returns the line that it printed instead.
pub fn listening(process: &mut Child) -> Result<String, String> {
    let mut line = String::new();
    BufReader::new(process.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let said: Value = serde_json::from_str(&line).unwrap_or_default();
    said["listening"].as_str().map(str::to_owned).ok_or(line)
}

/// Returns a `ringhold` command without arguments.
pub fn ringhold() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringhold"));
    command.stdin(Stdio::null());
    command
}

/// Extends the arguments of a command that should succeed, to request JSON output. Actor commands get a longer deadline
/// than the default.
pub fn for_json<'a>(args: &[&'a str]) -> Vec<&'a str> {
    let waits = args.first() == Some(&"actor") && !args.contains(&"--deadline");
    let deadline: &[&str] = if waits { &["--deadline", "60s"] } else { &[] };
    [args, &["--json"], deadline].concat()
}

/// Runs a command to completion, and returns its exit code, stdout and stderr.
#[track_caller]
pub fn run(command: &mut Command) -> (i32, String, String) {
    let Output { status, stdout, stderr } = command.output().expect("the binary runs");
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (status.code().expect("no signal"), text(stdout), text(stderr))
}

/// Polls until `look` returns a value. Use this when there is no event to wait for.
#[track_caller]
pub fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(started.elapsed() < PATIENCE, "gave up waiting for {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Polls until the value from `look` satisfies `is_so`, and returns that value.
pub async fn eventually<T: Debug>(what: &str, mut look: impl AsyncFnMut() -> T, is_so: impl Fn(&T) -> bool) -> T {
    let started = Instant::now();
    loop {
        let now = look().await;
        if is_so(&now) {
            return now;
        }
        assert!(started.elapsed() < PATIENCE, "gave up waiting for {what}: {now:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Returns the devices of the client's node.
pub async fn devices(client: &Client) -> Vec<DeviceStatus> {
    match client.request(Request::Devices, PATIENCE).await.unwrap() {
        Response::Devices(devices) => devices,
        other => panic!("{other:?}"),
    }
}

/// Returns the first device of the client's node.
pub async fn device(client: &Client) -> DeviceStatus {
    devices(client).await.remove(0)
}

/// Runs a test in a dedicated process and returns false, or returns true if called in that process.
#[track_caller]
pub fn is_own_process(test: &str) -> bool {
    const MARK: &str = "RINGHOLD_TEST_ALONE";
    if std::env::var_os(MARK).is_some() {
        return true;
    }
    let (code, stdout, stderr) =
        run(Command::new(std::env::current_exe().unwrap()).args([test, "--exact", "--include-ignored"]).env(MARK, "1"));
    assert!(code == 0 && stdout.contains(" 1 passed"), "{stdout}{stderr}");
    false
}

/// Returns the path of a C file that imitates an NVIDIA library.
pub fn fake(source: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../kernels/tests/fake").join(source)
}

/// Compiles a shared library, with the compiler that links this test.
pub fn compile_library(source: &Path, library: &Path, defines: &[&str]) {
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-pthread", "-o"]).arg(library);
    cc.args(defines.iter().map(|define| format!("-D{define}"))).arg(source);
    assert!(cc.status().expect("cc runs").success());
}

/// A small in-memory file system, mounted at a directory and unmounted when dropped.
pub struct SmallDisk(pub PathBuf);

impl SmallDisk {
    /// # Errors
    /// Returns the reason why the file system cannot be mounted.
    pub fn mount(at: PathBuf, megabytes: u32) -> Result<SmallDisk, String> {
        fs::create_dir(&at).unwrap();
        let options = format!("size={megabytes}m");
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", &options, "tmpfs"]).arg(&at).output();
        match mounted {
            Ok(output) if output.status.success() => Ok(SmallDisk(at)),
            Ok(output) => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Fills the file system, and returns the file to remove to free the space again.
    pub fn fill(&self) -> PathBuf {
        let filler = self.0.join("filler");
        let mut file = fs::File::create(&filler).unwrap();
        let mut piece = vec![0xa5u8; 1 << 20];
        while !piece.is_empty() {
            if file.write_all(&piece).is_err() {
                piece.truncate(piece.len() / 2);
            }
        }
        filler
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

/// The two kinds of file in which a node stores checkpoints.
#[derive(Clone, Copy, Debug)]
pub enum StoreFile {
    Snapshots,
    /// The file of a commit log that contains the most data.
    Log,
}

impl StoreFile {
    pub const BOTH: [StoreFile; 2] = [StoreFile::Snapshots, StoreFile::Log];

    pub fn path(self, data: &Path) -> PathBuf {
        let logs = || fs::read_dir(data.join("checkpoints/log")).unwrap().map(|entry| entry.unwrap().path());
        match self {
            StoreFile::Snapshots => data.join("checkpoints/sled/db"),
            StoreFile::Log => logs().max_by_key(|path| used_bytes(&fs::read(path).unwrap_or_default())).unwrap(),
        }
    }
}

/// Returns the length of a file's content without the zeros at its end.
pub fn used_bytes(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}
