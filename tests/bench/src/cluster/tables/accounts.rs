//! The accounts in the tables, and the queries with their expected results.

use std::hint::black_box;
use std::time::Duration;

use ringhold::Key;
use ringhold::client::{Client, ImportOptions, Row};
use ringhold::rt::Actor;
use serde::{Deserialize, Serialize};

use crate::cluster::actors::account;
use crate::harness::{Cluster, Failure, PATIENCE, Settings};

/// The same as [`fields`], in SQL.
pub const SQL_COLUMNS: &str = "key * 7919 % 10000019 - 1000 AS balance, key % 10 AS district, 1700000000000000 + key AS opened_us, \
    1760000000000000 + key * 31 AS seen_us, key * 3 AS paid_in, key * 2 AS paid_out, key % 1000 AS payments, key / 2 AS owner";
/// Selects the account with the key [`ONE_KEY`], in Ringhold and in SQL.
pub const ONE: &str = "opened_us = 1700000000000777";
const ONE_KEY: i64 = 777;
/// Selects a tenth of the accounts.
pub const TENTH: &str = "district = 4";
const TOP: usize = 20;

/// Returns the state of an account, in the order of its fields.
fn fields(key: i64) -> [i64; 8] {
    let (opened_us, seen_us) = (1_700_000_000_000_000 + key, 1_760_000_000_000_000 + key * 31);
    [balance(key), key % 10, opened_us, seen_us, key * 3, key * 2, key % 1_000, key / 2]
}

fn balance(key: i64) -> i64 {
    key * 7_919 % 10_000_019 - 1_000
}

/// The number of rows and the sum of their balances, by which each result is checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    rows: u64,
    balance: i64,
}

impl Tally {
    pub fn add(&mut self, balance: i64) {
        self.rows += 1;
        self.balance += balance;
    }

    pub fn check(self, expected: Tally) -> Result<(), Failure> {
        if self == expected { Ok(()) } else { Err(format!("a table has {self:?} and not {expected:?}").into()) }
    }
}

/// A read of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    All,
    One,
    /// The accounts with the highest balances.
    Top,
}

impl Query {
    pub fn name(self) -> &'static str {
        match self {
            Query::All => "the whole table",
            Query::One => "a filter that selects one",
            Query::Top => "sorted, limit 20",
        }
    }

    /// Returns the result for a table of this size.
    pub fn expected(self, accounts: u64) -> Tally {
        let (mut tally, all) = (Tally::default(), (0..accounts as i64).map(balance));
        match self {
            Query::All => all.for_each(|balance| tally.add(balance)),
            Query::One => tally.add(balance(ONE_KEY)),
            Query::Top => {
                let mut all: Vec<i64> = all.collect();
                all.select_nth_unstable_by(TOP, |a, b| b.cmp(a)).0.iter().for_each(|balance| tally.add(*balance));
            }
        }
        tally
    }

    /// Takes a snapshot, and turns each batch of the result into columns.
    pub async fn read(self, client: &Client) -> Result<Tally, Failure> {
        let snapshot = client.snapshot().await?;
        let table = snapshot.table::<account::Actor>();
        let table = match self {
            Query::All => table,
            Query::One => table.filter(ONE),
            Query::Top => table.sort("balance desc").limit(TOP as u64),
        };
        let (mut batches, mut tally) = (table.batches()?, Tally::default());
        while let Some(rows) = batches.next().await? {
            black_box(rows.columns());
            for row in (0..rows.len()).filter_map(|at| rows.row(at)) {
                tally.add(i64::from_le_bytes(*row.state.first_chunk().ok_or("a row has no state")?));
            }
        }
        Ok(tally)
    }
}

/// Starts three nodes with a third of the shards each, and imports the accounts. `committed` is the grade of the cells.
pub async fn cluster(accounts: u64, committed: bool, quick: bool) -> Result<Cluster, Failure> {
    // A quick run may share the machine, so it has a longer lease than the default.
    let lease = Duration::from_millis(if quick { 3_000 } else { 400 });
    let cluster = Cluster::start(3, Settings::new(lease, committed)).await?;
    cluster.deal().await?;
    let client = cluster.client(&[0, 1, 2]).await?;
    import(&client, accounts).await.map_err(|why| cluster.with_logs(why))?;
    Ok(cluster)
}

/// Imports the accounts into a cluster that has none.
pub async fn import(client: &Client, accounts: u64) -> Result<(), Failure> {
    let options = ImportOptions { source: "the bench".into(), limit: PATIENCE, ..ImportOptions::default() };
    let mut import = client.import(&account::Actor::schema(), options);
    for key in 0..accounts {
        let state = fields(key as i64).map(i64::to_le_bytes);
        import.push(Row { key: Key(key), handled: 0, faults: 0, state: state.as_flattened() }).await?;
    }
    match import.finish().await? {
        done if done.created == accounts => Ok(()),
        done => Err(format!("an import of {accounts} accounts ended with {done:?}").into()),
    }
}

/// Deletes the accounts that match, and checks their number.
pub async fn delete(client: &Client, filter: Option<&str>, accounts: u64) -> Result<(), Failure> {
    match client.delete_where(&account::Actor::schema(), filter, None, PATIENCE).await? {
        done if done.deleted == accounts => Ok(()),
        done => Err(format!("a deletion of {accounts} accounts ended with {done:?}").into()),
    }
}
