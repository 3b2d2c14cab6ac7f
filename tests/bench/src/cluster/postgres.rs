//! A dedicated PostgreSQL server for a benchmark. It uses a temporary directory, listens on loopback, and requires a random password.

use std::fs::{self, File};
use std::io::Read;
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Signal, geteuid};

use crate::harness::process::Process;
use crate::harness::{Failure, PATIENCE};

/// Where Debian has a directory for each major version.
pub const VERSIONS: &str = "/usr/lib/postgresql";
/// The user and group `nobody`. PostgreSQL does not run as root.
const UNPRIVILEGED: u32 = 65_534;

/// A running server, which is stopped and removed when it is dropped.
pub struct Server {
    /// The primary, then its standby if there is one. They are dropped before the directory.
    processes: Vec<Process>,
    directory: tempfile::TempDir,
    log: File,
    programs: PathBuf,
    password: String,
    port: String,
}

/// Returns the directory with the programs of the newest server that is installed.
pub fn installed() -> Option<PathBuf> {
    let versions = fs::read_dir(VERSIONS).ok()?.flatten().filter_map(|entry| {
        let version: u32 = entry.file_name().to_str()?.parse().ok()?;
        Some((version, entry.path().join("bin"))).filter(|(_, programs)| programs.join("initdb").exists())
    });
    versions.max().map(|(_, programs)| programs)
}

impl Server {
    /// Creates an empty database and starts its server. Each setting is `name=value`.
    pub fn start(programs: &Path, settings: &[&str]) -> Result<Server, Failure> {
        let directory = tempfile::Builder::new().permissions(fs::Permissions::from_mode(0o700)).tempdir()?;
        let mut random = [0; 16];
        File::open("/dev/urandom")?.read_exact(&mut random)?;
        let password = format!("{:032x}", u128::from_le_bytes(random));
        fs::write(directory.path().join("password"), &password)?;
        if geteuid().is_root() {
            for path in [directory.path(), &directory.path().join("password")] {
                chown(path, Some(UNPRIVILEGED), Some(UNPRIVILEGED))?;
            }
        }
        let log = File::create(directory.path().join("log"))?;
        let programs = programs.to_path_buf();
        let mut server = Server { processes: Vec::new(), directory, log, programs, password, port: String::new() };
        let init =
            ["-D", "data", "-U", "bench", "-A", "scram-sha-256", "--pwfile", "password", "--no-sync", "--no-locale"];
        server.output(server.command("initdb")?.args(init))?;
        server.port = server.launch("data", settings)?;
        Ok(server)
    }

    /// Starts a standby, and returns once every commit waits for the standby's disk.
    pub fn add_synchronous_standby(&mut self, settings: &[&str]) -> Result<(), Failure> {
        self.output(self.client("pg_basebackup")?.args(["-w", "-D", "standby", "-R", "-c", "fast", "--no-sync"]))?;
        self.launch("standby", settings)?;
        self.query("ALTER SYSTEM SET synchronous_standby_names = '*'")?;
        self.query("SELECT pg_reload_conf()")?;
        let since = Instant::now();
        while self.query("SELECT sync_state FROM pg_stat_replication")? != "sync" {
            if since.elapsed() > PATIENCE {
                return Err(self.with_log("the standby did not become synchronous"));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    pub fn version(&self) -> Result<String, Failure> {
        let version = self.output(self.command("postgres")?.arg("--version"))?;
        Ok(version.split_whitespace().nth(2).unwrap_or("?").to_string())
    }

    /// Returns the working directory of the server and its clients.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns a command for a client program, which will connect to the primary.
    pub fn client(&self, name: &str) -> Result<Command, Failure> {
        let mut command = self.command(name)?;
        command.env("PGHOST", "127.0.0.1").env("PGPORT", &self.port);
        command.env("PGUSER", "bench").env("PGPASSWORD", &self.password).env("PGDATABASE", "postgres");
        Ok(command)
    }

    /// Runs SQL on a new connection, and returns the result as text.
    pub fn query(&self, sql: &str) -> Result<String, Failure> {
        self.output(self.client("psql")?.args(["-X", "-q", "-w", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-c", sql]))
    }

    /// Runs a command, which must succeed, and returns its trimmed output.
    pub fn output(&self, command: &mut Command) -> Result<String, Failure> {
        let output = command.stdout(Stdio::piped()).output()?;
        if !output.status.success() {
            return Err(self.with_log(format!("{} failed", command.get_program().display())));
        }
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_string())
    }

    /// Adds the log of the server and its clients to an error.
    pub fn with_log(&self, why: impl std::fmt::Display) -> Failure {
        format!("PostgreSQL: {why}\n{}", fs::read_to_string(self.directory().join("log")).unwrap_or_default()).into()
    }

    /// Starts a server process on a data directory, and returns its port once it accepts connections.
    fn launch(&mut self, data: &str, settings: &[&str]) -> Result<String, Failure> {
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port().to_string();
        let mut command = self.command("postgres")?;
        command.args(["-D", data, "-h", "127.0.0.1", "-p", &port, "-k", ""]);
        for setting in settings {
            command.arg("-c").arg(setting);
        }
        // SIGQUIT is the immediate shutdown, which ends the server's children too.
        let mut process = Process(command.spawn()?, Signal::QUIT);
        let since = Instant::now();
        while !self.client("pg_isready")?.env("PGPORT", &port).status()?.success() {
            if since.elapsed() > PATIENCE || process.0.try_wait()?.is_some() {
                return Err(self.with_log("the server did not start"));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        self.processes.push(process);
        Ok(port)
    }

    fn command(&self, name: &str) -> Result<Command, Failure> {
        let mut command = Command::new(self.programs.join(name));
        // No variable of the environment may name another server.
        command.env_clear().current_dir(self.directory());
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(self.log.try_clone()?);
        if geteuid().is_root() {
            command.uid(UNPRIVILEGED).gid(UNPRIVILEGED);
        }
        Ok(command)
    }
}
