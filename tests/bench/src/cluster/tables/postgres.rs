//! A dedicated PostgreSQL server with the same rows as the accounts.
//!
//! One `psql` stays connected, so that no query pays for a process or a connection.

use std::io::{BufReader, Read, Write};
use std::path::Path;
use std::process::{ChildStdout, Stdio};

use rustix::process::Signal;

use super::accounts::{self, Tally};
use crate::cluster::postgres::Server;
use crate::harness::Failure;
use crate::harness::process::Process;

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
    server: Server,
}

impl Postgres {
    /// Starts a server, and gives it `rows` accounts.
    pub fn start(programs: &Path, rows: u64) -> Result<Postgres, Failure> {
        let server = Server::start(programs, &["shared_buffers=512MB", "fsync=off", "autovacuum=off"])?;
        let version = server.version()?;
        let mut psql = server.client("psql")?;
        psql.args(["-X", "-q", "-w", "-v", "ON_ERROR_STOP=1"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut psql = Process(psql.spawn()?, Signal::KILL);
        let output = BufReader::with_capacity(1 << 20, psql.0.stdout.take().expect("it is piped"));
        let mut postgres = Postgres { version, psql, output, server };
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
        tally.map_err(|why| self.server.with_log(why))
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
