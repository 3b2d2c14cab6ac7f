//! PostgreSQL's side: synchronous commit, optionally with a synchronous standby. The client is `pgbench` with prepared statements.

use std::fs::{self, File};
use std::time::Duration;

use super::Plan;
use super::ledger::ZIPF_EXPONENT;
use super::load::{Load, Sample};
use super::systems::{Bank, Started};
use crate::cluster::postgres::{Server, VERSIONS, installed};
use crate::harness::Failure;

const SETTINGS: &[&str] = &["shared_buffers=512MB", "max_wal_size=4GB", "synchronous_commit=on", "jit=off"];
/// The number of connections that send batches, and the deposits in a batch.
const BATCH_CLIENTS: usize = 4;
const BATCH: u64 = 2_560;
/// `pgbench` appends its process id to the name of its log.
const LOG_PREFIX: &str = "latencies";

pub struct Postgres {
    server: Server,
    plan: Plan,
    version: String,
    /// The expected sum of the balances. Only `pgbench` knows which accounts it chose.
    total: u64,
}

impl Postgres {
    pub fn start(plan: Plan, replicated: bool) -> Result<Started, Failure> {
        let Some(programs) = installed().filter(|programs| programs.join("pgbench").exists()) else {
            return Ok(Started::Skipped(format!("{VERSIONS} contains no server with pgbench; install `postgresql`")));
        };
        let mut server = Server::start(&programs, SETTINGS)?;
        // Free space in each page lets an update leave the index alone.
        server.query(&format!(
            "CREATE TABLE account WITH (fillfactor = 90) AS SELECT key, 1::bigint AS balance \
             FROM generate_series(0::bigint, {} - 1) AS key; ALTER TABLE account ADD PRIMARY KEY (key)",
            plan.accounts
        ))?;
        server.query("VACUUM ANALYZE account")?;
        if replicated {
            server.add_synchronous_standby(SETTINGS)?;
        }
        let version = server.version()?;
        Ok(Started::Running(Box::new(Postgres { server, plan, version, total: plan.accounts })))
    }

    /// Returns the `pgbench` script of a load, with its operations per transaction and the cents that a transaction adds.
    fn script(&self, load: Load) -> Result<(String, u64, u64), Failure> {
        let accounts = self.plan.accounts;
        let (last, per_client) = (accounts - 1, accounts / BATCH_CLIENTS as u64);
        match load {
            Load::Deposits(_) => {
                let script =
                    format!("\\set a random(0, {last})\nUPDATE account SET balance = balance + 1 WHERE key = :a;\n");
                Ok((script, 1, 1))
            }
            Load::Batches => {
                // Clients use disjoint accounts, so that batches neither wait for each other nor deadlock.
                let script = format!(
                    "UPDATE account SET balance = balance + amount FROM (\
                     SELECT floor(random() * {per_client})::bigint * {BATCH_CLIENTS} + :client_id AS id, count(*) AS amount \
                     FROM generate_series(1, {BATCH}) GROUP BY 1) AS deposits WHERE key = id;\n"
                );
                Ok((script, BATCH, BATCH))
            }
            Load::Transfers(_) => {
                // The rows are locked in the order of their keys, so that transfers do not deadlock.
                let script = format!(
                    "\\set a random_zipfian(0, {last}, {ZIPF_EXPONENT})\n\
                     \\set b random_zipfian(0, {last}, {ZIPF_EXPONENT})\n\
                     \\set b case when :a = :b then (:b + 1) % {accounts} else :b end\n\
                     UPDATE account SET balance = balance + CASE WHEN key = :a THEN -1 ELSE 1 END \
                     WHERE key IN (SELECT key FROM account WHERE key IN (:a, :b) ORDER BY key FOR UPDATE);\n"
                );
                Ok((script, 1, 0))
            }
            Load::Paced(_) | Load::KeyedDeposits(_) => Err("cannot apply this load to PostgreSQL".into()),
        }
    }

    /// Reads and removes the log of `pgbench`, in which each line is a transaction and the third field its microseconds.
    fn take_log(&self, operations_each: u64) -> Result<Sample, Failure> {
        let mut sample = Sample::default();
        for entry in fs::read_dir(self.server.directory())? {
            let path = entry?.path();
            if path.file_stem().is_some_and(|stem| stem == LOG_PREFIX) {
                for line in fs::read_to_string(&path)?.lines() {
                    let micros = line.split(' ').nth(2).and_then(|field| field.parse::<u64>().ok());
                    let micros = micros.ok_or_else(|| self.server.with_log(format!("a transaction failed: {line}")))?;
                    sample.record(operations_each, Duration::from_micros(micros));
                }
                fs::remove_file(path)?;
            }
        }
        if sample.operations == 0 {
            return Err(self.server.with_log("pgbench completed no transaction"));
        }
        Ok(sample)
    }
}

impl Bank for Postgres {
    fn run(&mut self, load: Load, span: Duration) -> Result<Sample, Failure> {
        let (script, operations_each, cents_each) = self.script(load)?;
        let script_path = self.server.directory().join("script.sql");
        fs::write(&script_path, script)?;
        let mut pgbench = self.server.client("pgbench")?;
        pgbench
            .args(["-n", "-M", "prepared", "-l", "--log-prefix", LOG_PREFIX, "-f", "-"])
            .stdin(File::open(script_path)?);
        pgbench.arg("-c").arg(load.callers(BATCH_CLIENTS).to_string());
        if self.plan.quick {
            pgbench.args(["-t", "2"]);
        } else {
            // The time limit includes connecting, which the rate does not.
            let seconds = span.as_secs_f64().ceil().max(1.0) as usize + load.callers(BATCH_CLIENTS) / 32;
            pgbench.arg("-T").arg(seconds.to_string());
        }
        let output = self.server.output(&mut pgbench)?;
        let per_second =
            output.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next()?.parse::<f64>().ok());
        let mut sample = self.take_log(operations_each)?;
        let transactions = sample.operations / operations_each;
        sample.seconds = transactions as f64 / per_second.ok_or("pgbench printed no rate")?;
        self.total += transactions * cents_each;
        Ok(sample)
    }

    fn verify(&mut self) -> Result<(), Failure> {
        let total: u64 = self.server.query("SELECT sum(balance) FROM account")?.parse()?;
        if total != self.total {
            return Err(format!("their sum is {total} instead of {}", self.total).into());
        }
        Ok(())
    }

    fn version(&self) -> Option<&str> {
        Some(self.version.as_str())
    }
}
