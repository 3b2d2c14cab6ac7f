//! Redis's side: a server on loopback that syncs its append-only file before it answers, optionally with a replica.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::ledger::Ledger;
use super::load::{self, Caller, Load, Sample, on_this_thread};
use super::resp::{Connection, key_name};
use super::systems::{Bank, Started};
use crate::harness::process::Process;
use crate::harness::{Failure, PATIENCE};

const PROGRAM: &str = "redis-server";
/// The number of connections that send batches.
const PIPELINES: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(2);

pub struct Redis {
    // The servers are dropped before the directory.
    primary: Server,
    replica: Option<Server>,
    _directory: tempfile::TempDir,
    ledger: Rc<Ledger>,
    version: String,
}

struct Server {
    process: Process,
    port: u16,
    directory: PathBuf,
}

impl Redis {
    pub fn start(accounts: u64, replicated: bool) -> Result<Started, Failure> {
        let output = match Command::new(PROGRAM).arg("--version").output() {
            Ok(output) => String::from_utf8_lossy(&output.stdout).into_owned(),
            Err(error) => return Ok(Started::Skipped(format!("cannot run {PROGRAM} from PATH: {error}"))),
        };
        let version = output.split_whitespace().find_map(|word| word.strip_prefix("v=")).unwrap_or("?").to_string();
        let directory = tempfile::tempdir()?;
        let primary = Server::start(directory.path().join("primary"), None)?;
        if replicated && primary.call(&["COMMAND", "INFO", "WAITAOF"])?.is_empty() {
            return Ok(Started::Skipped(format!("Redis {version} lacks WAITAOF, which needs version 7.2")));
        }
        let start_replica = || Server::start(directory.path().join("replica"), Some(primary.port));
        let replica = replicated.then(start_replica).transpose()?;
        let redis = Redis { primary, replica, _directory: directory, ledger: Rc::new(Ledger::new(accounts)), version };
        within(PATIENCE * 2, redis.open_accounts())?;
        Ok(Started::Running(Box::new(redis)))
    }

    async fn connect(&self) -> Result<Connection, Failure> {
        Connection::open(self.primary.port, self.replica.is_some()).await
    }

    async fn open_accounts(&self) -> Result<(), Failure> {
        let mut connection = self.connect().await?;
        let keys: Vec<u64> = (0..self.ledger.accounts()).collect();
        for batch in keys.chunks(Connection::BATCH * PIPELINES) {
            connection.deposit_batch(batch).await?;
        }
        Ok(())
    }

    async fn check_balances(&self) -> Result<(), Failure> {
        let mut connection = self.connect().await?;
        let keys: Vec<u64> = (0..self.ledger.accounts()).collect();
        for batch in keys.chunks(10_000) {
            let names: Vec<String> = batch.iter().copied().map(key_name).collect();
            let words: Vec<&str> = std::iter::once("MGET").chain(names.iter().map(String::as_str)).collect();
            let balances = connection.call(&words).await?;
            if balances.len() != batch.len() {
                return Err("accounts are missing".into());
            }
            for (key, balance) in batch.iter().zip(balances) {
                self.ledger.check(*key, balance.parse()?)?;
            }
        }
        Ok(())
    }
}

impl Bank for Redis {
    fn run(&mut self, load: Load, span: Duration) -> Result<Sample, Failure> {
        within(span + PATIENCE, async {
            let mut connections = Vec::new();
            for _ in 0..load.callers(PIPELINES) {
                connections.push(self.connect().await?);
            }
            load::apply(connections, &self.ledger, load, span).await
        })
    }

    fn verify(&mut self) -> Result<(), Failure> {
        within(PATIENCE, self.check_balances())
    }

    fn restart(&mut self) -> Result<Duration, Failure> {
        self.primary.kill()?;
        let started = Instant::now();
        self.primary = Server::start(self.primary.directory.clone(), None)?;
        Ok(started.elapsed())
    }

    fn version(&self) -> Option<&str> {
        Some(self.version.as_str())
    }

    fn directory(&self) -> Option<&Path> {
        Some(self.primary.directory.as_path())
    }
}

impl Server {
    /// Starts a server, and returns once it has answered a read.
    fn start(directory: PathBuf, primary_port: Option<u16>) -> Result<Server, Failure> {
        fs::create_dir_all(&directory)?;
        let log = directory.with_extension("log");
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        let mut command = Command::new(PROGRAM);
        command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--repl-diskless-sync-delay", "0"]);
        command.args(["--appendonly", "yes", "--appendfsync", "always", "--save", ""]);
        if let Some(primary_port) = primary_port {
            command.args(["--replicaof", "127.0.0.1", &primary_port.to_string()]);
        }
        command.current_dir(&directory).stdin(Stdio::null()).stdout(File::create(&log)?);
        let mut server = Server { process: Process(command.spawn()?, Signal::KILL), port, directory };
        within(PATIENCE, server.wait_until_ready()).map_err(|error| {
            format!("cannot start Redis: {error}\n{}", fs::read_to_string(&log).unwrap_or_default())
        })?;
        Ok(server)
    }

    async fn wait_until_ready(&mut self) -> Result<(), Failure> {
        while Connection::open(self.port, false).await.is_err() {
            if let Some(status) = self.process.0.try_wait()? {
                return Err(status.to_string().into());
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn call(&self, words: &[&str]) -> Result<Vec<String>, Failure> {
        within(PATIENCE, async { Connection::open(self.port, false).await?.call(words).await })
    }

    /// Kills the server with SIGKILL. A child that is rewriting the append-only file exits when it has finished.
    fn kill(&mut self) -> Result<(), Failure> {
        self.process.0.kill()?;
        self.process.0.wait()?;
        Ok(())
    }
}

/// Runs a client on this thread, with a timeout.
fn within<T>(limit: Duration, client: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    on_this_thread(async {
        timeout(limit, client).await.unwrap_or_else(|_| Err("Redis did not answer in time".into()))
    })
}
