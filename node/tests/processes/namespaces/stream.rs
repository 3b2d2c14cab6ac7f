//! A client on its own machine that sends tells and asks until it is stopped, and verifies the results.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ringhold::Key;
use ringhold::client::{Client, Options};
use ringhold::shipped::account;
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{Files, Identity, Role};
use tokio::task::JoinSet;

use super::net::Namespace;
use crate::testkit::PATIENCE;

const ASKERS: u64 = 6;
/// The number of accounts that each asker must complete to show progress.
const ENOUGH: u64 = 2;
/// Deposits of 1, 2, 4, …: one bit of the balance for each.
const DEPOSITS: u32 = 60;

/// The stream of messages, sent from a dedicated thread.
pub struct Stream {
    /// The number of accounts that each asker has completed.
    done: Arc<Vec<AtomicU64>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<u64>>,
}

impl Stream {
    /// `certificates` is a directory with a client certificate.
    pub fn start(machine: &Namespace, addresses: Vec<String>, certificates: PathBuf) -> Stream {
        let done: Arc<Vec<AtomicU64>> = Arc::new((0..ASKERS).map(|_| AtomicU64::new(0)).collect());
        let stop = Arc::new(AtomicBool::new(false));
        let (machine, done_too, stop_too) = (machine.clone(), done.clone(), stop.clone());
        let thread = std::thread::spawn(move || {
            machine.enter().unwrap();
            // This thread creates all of the client's sockets.
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(ask_on(addresses, certificates, done_too, stop_too))
        });
        Stream { done, stop, thread: Some(thread) }
    }

    /// Waits until every asker has completed several more accounts that it started after this call.
    #[track_caller]
    pub fn goes_on(&mut self, when: &str, logs: impl Fn() -> String) {
        let (since, before): (_, Vec<u64>) = (Instant::now(), self.done.iter().map(|done| done.load(SeqCst)).collect());
        // Do not count each asker's current account, which may need only one more message.
        while self.done.iter().zip(&before).any(|(done, before)| done.load(SeqCst) <= before + ENOUGH) {
            if self.thread.as_ref().is_some_and(JoinHandle::is_finished) {
                self.finish();
            }
            assert!(since.elapsed() < PATIENCE, "{when} the clients wait in vain\n{}", logs());
            std::thread::sleep(Duration::from_millis(10));
        }
        println!("{when} all go on: {} ms for {} accounts each", since.elapsed().as_millis(), ENOUGH + 1);
    }

    /// Stops the stream, verifies every account, and returns the number of accounts.
    pub fn finish(&mut self) -> u64 {
        self.stop.store(true, SeqCst);
        let ended = self.thread.take().expect("it is ended once").join();
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

async fn ask_on(addresses: Vec<String>, tls: PathBuf, done: Arc<Vec<AtomicU64>>, stop: Arc<AtomicBool>) -> u64 {
    let identity = Identity::load(Files::client(&tls), Role::Client, &RealNetwork).unwrap();
    let mut options = Options::new(String::new(), identity).with::<account::Actor>();
    options.addresses = addresses;
    options.ask_deadline = PATIENCE;
    let client = Client::connect(options).await.unwrap();
    let mut askers = JoinSet::new();
    for asker in 0..ASKERS {
        let (client, done, stop) = (client.clone(), done.clone(), stop.clone());
        askers.spawn(async move {
            let mut number = 0;
            while !stop.load(SeqCst) {
                fill(&client, asker << 32 | number).await;
                number += 1;
                done[asker as usize].store(number, SeqCst);
            }
        });
    }
    while let Some(ended) = askers.join_next().await {
        ended.unwrap();
    }
    // The final balances must match the deposits, whatever faults occurred in between.
    let filled = (0..).zip(done.iter()).flat_map(|(asker, done)| (0..done.load(SeqCst)).map(move |n| asker << 32 | n));
    let filled: Vec<u64> = filled.collect();
    let mut balances = client.asks(filled.iter().map(|key| (Key(*key), account::Message::Read)), 64);
    for key in &filled {
        let (_, found) = balances.next().await.expect("each is asked");
        assert!(
            matches!(found, Ok(account::Reply::Balance { cents }) if cents == all_up_to(DEPOSITS)),
            "account {key:#x} in the end: {found:?}"
        );
    }
    drop(balances);
    client.close().await.unwrap();
    filled.len() as u64
}

/// Makes all deposits of an account, two at a time: half as tells and half as asks.
async fn fill(client: &Client, key: u64) {
    let deposit = |number: u32| account::Message::Deposit { cents: 1 << number };
    for first in (0..DEPOSITS).step_by(4) {
        client.tell(Key(key), deposit(first)).await.unwrap();
        client.tell(Key(key), deposit(first + 1)).await.unwrap();
        // The asks are polled in this order, and therefore sent in this order.
        let [third, fourth] = [2, 3].map(|next| balance(client, key, deposit(first + next)));
        let found = tokio::join!(biased; third, fourth);
        // A sender's messages are handled in order. So each reply includes exactly the deposits up to its own, once
        // each.
        assert_eq!(
            found,
            (all_up_to(first + 3), all_up_to(first + 4)),
            "account {key:#x} after {} deposits",
            first + 4
        );
    }
}

fn all_up_to(deposits: u32) -> i64 {
    (1 << deposits) - 1
}

async fn balance(client: &Client, key: u64, deposit: account::Message) -> i64 {
    match client.ask(Key(key), deposit).await {
        Ok(account::Reply::Balance { cents }) => cents,
        other => panic!("account {key:#x}: {other:?}"),
    }
}
