//! Clients on every machine that transfer money between accounts, and record a [`History`].

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ringhold::client::{Client, Options};
use ringhold::shipped::account::{self, Message, Reply};
use ringhold_actor::trial::Random;
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{Files, Identity, Role};

use super::NODES;
use super::history::History;
use super::net::{Lan, Namespace};
use crate::testkit::PATIENCE;

pub const ACCOUNTS: u64 = 6;
/// The first deposit of each account. It is odd and every transfer is even, so an open account's balance is always odd.
pub const OPENING_CENTS: i64 = 1_001;
/// A transfer is at most twice this, so that some withdrawals are refused.
const HALF_TRANSFER_CENTS_MAX: u64 = 250;
/// The longest pause of a teller between two steps. It keeps the histories short enough for the checker.
const PAUSE_MS_MAX: u64 = 80;

/// One client on each machine of the network. A client that shares a machine with a node is cut off with that node.
pub struct Bank {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    options: Options,
    history: History,
    /// The completed steps of each machine's teller.
    steps: Vec<AtomicU64>,
    stop: AtomicBool,
}

impl Bank {
    /// Opens the accounts, and starts the transfers. `tls` is a directory with a client certificate.
    pub fn open(lan: &Lan, tls: &Path, random: &mut Random) -> Bank {
        let addresses: Vec<String> = (0..NODES).map(|node| lan.address(node).to_string()).collect();
        let identity = Identity::load(Files::client(tls), Role::Client, &RealNetwork).unwrap();
        let options = Options::new(addresses.join(","), identity).with::<account::Actor>();
        let shared = Arc::new(Shared {
            options: Options { ask_deadline: PATIENCE, ..options },
            history: History::default(),
            steps: lan.machines.iter().map(|_| AtomicU64::new(0)).collect(),
            stop: AtomicBool::new(false),
        });
        ask_all(&lan.machines[NODES], &shared, Message::Deposit { cents: OPENING_CENTS });
        let mut threads = Vec::new();
        for (number, machine) in lan.machines.iter().enumerate() {
            let random = Random(random.below(u64::MAX));
            threads.push(with_client(machine, &shared, async move |shared: &Shared, client: &Client| {
                transfer(shared, client, &shared.steps[number], random).await;
            }));
        }
        let bank = Bank { shared, threads };
        bank.wait_for_progress(0..=NODES, String::new);
        bank
    }

    /// Waits until the clients on these machines have each used every account once more.
    #[track_caller]
    pub fn wait_for_progress(&self, machines: impl IntoIterator<Item = usize>, logs: impl Fn() -> String) {
        let (since, steps) = (Instant::now(), |machine: usize| self.shared.steps[machine].load(SeqCst));
        let targets: Vec<_> = machines.into_iter().map(|machine| (machine, steps(machine) + ACCOUNTS + 1)).collect();
        while let Some((machine, _)) = targets.iter().find(|(machine, target)| steps(*machine) < *target) {
            let is_waiting = since.elapsed() < PATIENCE && !self.threads[*machine].is_finished();
            assert!(is_waiting, "the client on machine {machine} makes no progress\n{}", logs());
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Completes the transfers in progress. A new client then reads every account, as the last operation of its
    /// history.
    pub fn close(&mut self, machine: &Namespace) -> &History {
        self.shared.stop.store(true, SeqCst);
        self.threads.drain(..).for_each(|thread| thread.join().unwrap());
        ask_all(machine, &self.shared, Message::Read);
        &self.shared.history
    }
}

impl Drop for Bank {
    fn drop(&mut self) {
        self.shared.stop.store(true, SeqCst);
    }
}

/// Goes round the accounts. Each step reads an account, or withdraws from it and deposits the amount in another one.
async fn transfer(shared: &Shared, client: &Client, steps: &AtomicU64, mut random: Random) {
    let history = &shared.history;
    while !shared.stop.load(SeqCst) {
        let (from, to) = (steps.load(SeqCst) % ACCOUNTS, random.below(ACCOUNTS));
        let cents = 2 * (1 + random.below(HALF_TRANSFER_CENTS_MAX)) as i64;
        let message = if random.below(3) == 0 { Message::Read } else { Message::Withdraw { cents } };
        let mut reply = history.ask(client, from, message).await;
        if let (Message::Withdraw { .. }, Some(Reply::Balance { .. })) = (message, reply) {
            reply = history.ask(client, to, Message::Deposit { cents }).await;
        }
        steps.fetch_add(reply.is_some().into(), SeqCst);
        tokio::time::sleep(Duration::from_millis(random.below(PAUSE_MS_MAX))).await;
    }
}

fn ask_all(machine: &Namespace, shared: &Arc<Shared>, message: Message) {
    let asking = with_client(machine, shared, async move |shared: &Shared, client: &Client| {
        for account in 0..ACCOUNTS {
            shared.history.ask(client, account, message).await.expect("the cluster is healthy");
        }
    });
    asking.join().unwrap();
}

/// Runs `work` on a new thread, with a new client on this machine.
fn with_client(
    machine: &Namespace,
    shared: &Arc<Shared>,
    work: impl AsyncFnOnce(&Shared, &Client) + Send + 'static,
) -> JoinHandle<()> {
    let (machine, shared) = (machine.clone(), shared.clone());
    std::thread::spawn(move || {
        machine.enter().unwrap();
        // A single thread, so that all sockets belong to this machine.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let since = Instant::now();
            let client = loop {
                match Client::connect(shared.options.clone()).await {
                    Ok(client) => break client,
                    Err(why) => assert!(!why.is_final() && since.elapsed() < PATIENCE, "{why}"),
                }
            };
            work(&shared, &client).await;
            client.close().await.unwrap();
        });
    })
}
