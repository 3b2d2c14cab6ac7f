//! Ringhold's side: one node, or two nodes that both sync each commit. The first node owns all accounts.

use ringhold_actor::id::Recipient;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use ringhold::Key;
use ringhold::client::{Client, Messages};
use ringhold::rt::Plain;
use ringhold_wire::wire::admin::{self, Status};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use super::ledger::Ledger;
use super::load::{self, Caller, Load, Sample, on_this_thread};
use super::systems::{Bank, Started};
use crate::cluster::actors::wallet::{self, Message};
use crate::harness::{Cluster, Failure, PATIENCE, Settings, ask};

/// Long enough that a saturated machine causes no failover.
const LEASE: Duration = Duration::from_secs(5);

pub struct Nodes {
    cluster: Cluster,
    ledger: Rc<Ledger>,
}

impl Nodes {
    pub fn start(accounts: u64, nodes: usize, committed: bool) -> Result<Started, Failure> {
        let cluster = Handle::current().block_on(Cluster::start(nodes, Settings::new(LEASE, committed)))?;
        Handle::current().block_on(prepare(&cluster, accounts)).map_err(|error| cluster.with_logs(error))?;
        Ok(Started::Running(Box::new(Nodes { cluster, ledger: Rc::new(Ledger::new(accounts)) })))
    }

    /// Runs `work` with a new client that has already had an answer.
    fn with_client<T>(&self, work: impl AsyncFnOnce(Client) -> Result<T, Failure>) -> Result<T, Failure> {
        let outcome = on_this_thread(async {
            let client = self.cluster.client(&[0]).await?;
            client.ask(Key(0), Message::Read).await?;
            let result = work(client.clone()).await?;
            client.close().await?;
            Ok(result)
        });
        outcome.map_err(|error| self.cluster.with_logs(error))
    }
}

impl Bank for Nodes {
    fn run(&mut self, load: Load, span: Duration) -> Result<Sample, Failure> {
        self.with_client(async |client: Client| {
            load::apply(vec![client; load.callers(1)], &self.ledger, load, span).await
        })
    }

    fn verify(&mut self) -> Result<(), Failure> {
        self.with_client(async |client: Client| check_balances(&client, &self.ledger).await)
    }

    fn restart(&mut self) -> Result<Duration, Failure> {
        let started = Handle::current().block_on(self.cluster.restart())?;
        self.with_client(async |_: Client| Ok(started.elapsed()))
    }

    fn directory(&self) -> Option<&Path> {
        Some(self.cluster.nodes[0].data.as_path())
    }

    fn cluster(&self) -> Option<&Cluster> {
        Some(&self.cluster)
    }
}

/// Connects clients that each make one ask and then stay silent. They run on the program's main runtime.
pub fn connect_idle(cluster: &Cluster, count: usize) -> Result<Vec<Client>, Failure> {
    // Each client has a socket. If the limit cannot be raised, connecting reports the shortage.
    let limit = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
    Handle::current().block_on(async {
        let (mut clients, mut asks) = (Vec::new(), JoinSet::new());
        for _ in 0..count {
            clients.push(cluster.client(&[0]).await?);
        }
        for client in &clients {
            asks.spawn(client.ask(Key(0), Message::Read));
        }
        while let Some(answer) = asks.join_next().await {
            answer??;
        }
        Ok::<_, Failure>(clients)
    })
}

/// Gives each account a pending timer.
pub fn set_timers(cluster: &Cluster, accounts: u64) -> Result<(), Failure> {
    Handle::current().block_on(async {
        let client = cluster.client(&[0]).await?;
        client.tell_all(0..accounts, |_| Message::Remind).await?;
        // The only worker answers this after all the tells.
        client.ask_with(Key(0), Message::Read, PATIENCE).await?;
        Ok(client.close().await?)
    })
}

/// Requires a second replica if there is a second node, and opens the accounts.
async fn prepare(cluster: &Cluster, accounts: u64) -> Result<(), Failure> {
    let client = cluster.client(&[0]).await?;
    if cluster.nodes.len() == 2 {
        let is_replicated = |status: &Status| status.devices.iter().all(|device| device.in_sync.len() == 2);
        cluster.until("the replicas are in sync", is_replicated).await?;
        for name in ["replication_factor", "min_copies"] {
            match ask(&client, admin::Request::Set { name: name.into(), value: "2".into() }).await? {
                admin::Response::Done => {}
                other => return Err(format!("cannot set {name}: {other:?}").into()),
            }
        }
    }
    client.tell_all(0..accounts, |_| Message::Open).await?;
    if !client.settle(PATIENCE).await?.settled {
        return Err("cannot open the accounts: the actors did not settle".into());
    }
    client.ask(Key(0), Message::Read).await?;
    Ok(client.close().await?)
}

async fn check_balances(client: &Client, ledger: &Ledger) -> Result<(), Failure> {
    let snapshot = client.snapshot().await?;
    let table = snapshot.table::<wallet::Actor>();
    let (mut batches, mut count) = (table.batches()?, 0);
    while let Some(rows) = batches.next().await? {
        for row in (0..rows.len()).filter_map(|at| rows.row(at)) {
            ledger.check(row.key.0, i64::from_le_bytes(*row.state.first_chunk().ok_or("a row has no state")?))?;
            count += 1;
        }
    }
    if count != ledger.accounts() {
        return Err(format!("the table has {count} accounts instead of {}", ledger.accounts()).into());
    }
    Ok(())
}

impl Caller for Client {
    /// The client keeps up to 10,240 of them outstanding.
    const BATCH: usize = 65_536;

    async fn deposit(&mut self, key: u64) -> Result<(), Failure> {
        self.ask(Key(key), Message::Deposit).await?;
        Ok(())
    }

    async fn keyed_deposit(&mut self, key: u64) -> Result<(), Failure> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        // As long as a UUID.
        let idempotency_key = format!("{:036}", NEXT.fetch_add(1, Relaxed));
        self.idempotent(idempotency_key).ask(Key(key), Message::Deposit).await?;
        Ok(())
    }

    async fn deposit_batch(&mut self, keys: &[u64]) -> Result<(), Failure> {
        let (batch, mut failure) = (Deposits { keys, payload: Message::Deposit.to_bytes() }, None);
        self.ask_many(&batch, PATIENCE, |_, answer| {
            if let Err(error) = answer {
                failure = Some(error);
            }
        })
        .await?;
        failure.map_or(Ok(()), |error| Err(error.into()))
    }

    async fn transfer(&mut self, from: u64, to: u64) -> Result<(), Failure> {
        self.ask(Key(from), Message::Transfer { to }).await?;
        Ok(())
    }
}

struct Deposits<'a> {
    keys: &'a [u64],
    payload: Vec<u8>,
}

impl Messages for Deposits<'_> {
    fn rows(&self) -> usize {
        self.keys.len()
    }

    fn to(&self, row: usize) -> (Recipient, usize) {
        (wallet::id(Key(self.keys[row])).into(), self.payload.len())
    }

    fn write(&self, _row: usize, payload: &mut [u8]) {
        payload.copy_from_slice(&self.payload);
    }
}
