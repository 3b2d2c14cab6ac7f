//! A PostgreSQL server of the bench's own, with the same rows as the accounts.
//!
//! It has a temporary folder, listens on loopback, and takes a random password. One `psql` stays connected, so that no query pays for
//! a process or a connection.

use std::fs::{self, File};
use std::io::{BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, geteuid, kill_process};

use super::accounts::{self, Tally};
use crate::Failure;
use crate::machine::PATIENCE;

/// Where Debian has a folder for each major version.
pub const VERSIONS: &str = "/usr/lib/postgresql";
/// The user and group `nobody`. PostgreSQL does not run as root.
const UNPRIVILEGED: u32 = 65_534;
/// The signature of a binary `COPY`, which its flags and the length of an extension follow.
const SIGNATURE: &[u8] = b"PGCOPY\n\xff\r\n\0";
/// A row of a binary `COPY` after its number of fields: ten `bigint`s and an `integer`, each after its length.
const ROW_BYTES: usize = 10 * (4 + 8) + (4 + 4);
/// Where the balance is in it: after the key, the messages handled and the faults.
const BALANCE_AT: usize = 2 * (4 + 8) + (4 + 4) + 4;

/// A server with the table `account`, and a client that is connected to it.
pub struct Postgres {
    pub version: String,
    // Dropped in this order.
    psql: Process,
    output: BufReader<ChildStdout>,
    _server: Process,
    folder: tempfile::TempDir,
}

/// A process that gets this signal when it is dropped, and is waited for.
struct Process(Child, Signal);

impl Drop for Process {
    fn drop(&mut self) {
        if let Ok(None) = self.0.try_wait() {
            let _ = kill_process(Pid::from_child(&self.0), self.1);
            let _ = self.0.wait();
        }
    }
}

/// Returns the folder with the programs of the newest server that is installed.
pub fn installed() -> Option<PathBuf> {
    let versions = fs::read_dir(VERSIONS).ok()?.flatten().filter_map(|entry| {
        let version: u32 = entry.file_name().to_str()?.parse().ok()?;
        Some((version, entry.path().join("bin"))).filter(|(_, programs)| programs.join("initdb").exists())
    });
    versions.max().map(|(_, programs)| programs)
}

impl Postgres {
    /// Starts a server, and gives it `rows` accounts.
    pub fn start(programs: &Path, rows: u64) -> Result<Postgres, Failure> {
        let folder = tempfile::Builder::new().permissions(fs::Permissions::from_mode(0o700)).tempdir()?;
        let mut random = [0; 16];
        File::open("/dev/urandom")?.read_exact(&mut random)?;
        let password = format!("{:032x}", u128::from_le_bytes(random));
        fs::write(folder.path().join("password"), &password)?;
        if geteuid().is_root() {
            for path in [folder.path(), &folder.path().join("password")] {
                chown(path, Some(UNPRIVILEGED), Some(UNPRIVILEGED))?;
            }
        }
        let log = File::create(folder.path().join("log"))?;
        let command = |name: &str| {
            let mut command = Command::new(programs.join(name));
            // No variable of the environment may name another server.
            command.env_clear().env("PGPASSWORD", &password).current_dir(folder.path());
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log.try_clone()?);
            if geteuid().is_root() {
                command.uid(UNPRIVILEGED).gid(UNPRIVILEGED);
            }
            Ok::<Command, Failure>(command)
        };

        let init =
            ["-D", "data", "-U", "bench", "-A", "scram-sha-256", "--pwfile", "password", "--no-sync", "--no-locale"];
        if !command("initdb")?.args(init).status()?.success() {
            return Err(with_log(folder.path(), "initdb failed"));
        }
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port().to_string();
        let settings = ["-c", "shared_buffers=512MB", "-c", "fsync=off", "-c", "autovacuum=off"];
        let listen = ["-D", "data", "-h", "127.0.0.1", "-p", &port, "-k", ""];
        // SIGQUIT is the immediate shutdown, which ends the server's children too.
        let mut server = Process(command("postgres")?.args(listen).args(settings).spawn()?, Signal::QUIT);
        let connect = ["-h", "127.0.0.1", "-p", &port, "-U", "bench", "-d", "postgres"];
        let since = Instant::now();
        while !command("pg_isready")?.args(connect).status()?.success() {
            if since.elapsed() > PATIENCE || server.0.try_wait()?.is_some() {
                return Err(with_log(folder.path(), "the server did not start"));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        let version = command("postgres")?.arg("--version").stdout(Stdio::piped()).output()?.stdout;
        let version = String::from_utf8_lossy(&version).split_whitespace().nth(2).unwrap_or("?").to_string();
        let mut psql = command("psql")?;
        psql.args(connect)
            .args(["-X", "-q", "-w", "-v", "ON_ERROR_STOP=1"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut psql = Process(psql.spawn()?, Signal::KILL);
        let output = BufReader::with_capacity(1 << 20, psql.0.stdout.take().expect("it is piped"));
        let mut postgres = Postgres { version, psql, output, _server: server, folder };
        postgres.send(&format!(
            "CREATE TABLE account AS SELECT key, 0::bigint AS handled, 0 AS faults, {} \
             FROM generate_series(0::bigint, {rows} - 1) AS key; VACUUM (FREEZE, ANALYZE) account; CHECKPOINT",
            accounts::SQL_COLUMNS
        ))?;
        Ok(postgres)
    }

    /// Reads the rows that match a filter, or all. They are counted and one column is summed, but they are not made into columns.
    pub fn read(&mut self, filter: Option<&str>) -> Result<Tally, Failure> {
        let rows = filter.map_or("account".into(), |filter| format!("(SELECT * FROM account WHERE {filter})"));
        let tally = self.send(&format!("COPY {rows} TO STDOUT (FORMAT binary)")).and_then(|()| self.tally());
        tally.map_err(|why| with_log(self.folder.path(), why))
    }

    fn send(&mut self, sql: &str) -> Result<(), Failure> {
        Ok(self.psql.0.stdin.as_mut().expect("it is piped").write_all(format!("{sql};\n").as_bytes())?)
    }

    fn tally(&mut self) -> Result<Tally, Failure> {
        let (mut head, mut fields, mut row) = ([0; SIGNATURE.len() + 8], [0; 2], [0; ROW_BYTES]);
        self.output.read_exact(&mut head)?;
        if !head.starts_with(SIGNATURE) {
            return Err("its output is no binary COPY".into());
        }
        let mut tally = Tally::default();
        loop {
            self.output.read_exact(&mut fields)?;
            if i16::from_be_bytes(fields) == -1 {
                return Ok(tally);
            }
            self.output.read_exact(&mut row)?;
            tally.add(i64::from_be_bytes(*row[BALANCE_AT..].first_chunk().expect("the row goes on")));
        }
    }
}

fn with_log(folder: &Path, why: impl std::fmt::Display) -> Failure {
    format!("PostgreSQL: {why}\n{}", fs::read_to_string(folder.join("log")).unwrap_or_default()).into()
}
