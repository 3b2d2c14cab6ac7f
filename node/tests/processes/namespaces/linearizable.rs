//! Accounts stay linearizable, and transfers conserve money, through partitions, kills, pauses and damaged disks.
//!
//! `RINGHOLD_CHAOS_SEED` chooses the order of the faults, their victims and the transfers. `RINGHOLD_CHAOS_FAULTS`
//! replaces the list of faults, for example with `FlipBit,Kill,FlipBit`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use ringhold::Key;
use ringhold::shipped::account::{Message, Reply};
use ringhold_actor::outbox::shard_of;
use ringhold_actor::trial::Random;
use rustix::process::Signal;

use super::bank::{ACCOUNTS, Bank, OPENING_CENTS};
use super::history::{History, Operation, describe_violation, is_linearizable};
use super::{Cluster, NODES, lan, machine_of};
use crate::chaos::seeded;

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The leader and the client on its machine are cut off from the other nodes.
    IsolateLeader,
    /// A node receives the packets of the other nodes, but they do not receive its packets.
    Mute,
    Kill,
    /// A node is stopped until the others have taken over its devices.
    Pause,
    /// All nodes are killed, and a bit flips in the checkpoint store of one.
    FlipBit,
    /// All nodes are killed, and the checkpoint store of one is truncated.
    Truncate,
    /// All nodes are killed, and one returns with an old copy of its data directory.
    OldCopy,
    /// One node is killed, and returns at once with an old copy of its data directory.
    OldCopyAlone,
}

const FAULTS: [Fault; 8] = {
    use Fault::*;
    [IsolateLeader, Mute, Kill, Pause, FlipBit, Truncate, OldCopy, OldCopyAlone]
};

#[test]
#[ignore = "slow"]
fn accounts_are_linearizable_through_partitions_kills_pauses_and_disk_damage() {
    let Some(lan) = lan() else { return };
    let random = &mut seeded();
    let mut cluster = Cluster::start(lan);
    cluster.json(0, &["cluster", "settings", "replication_factor=3"]);
    cluster.wait_for_replicas(NODES);
    // Replacing a node revokes the certificates in its data directory.
    let tls = cluster.folder.path().join("bank");
    cluster.json(0, &["cluster", "certificate", "--role", "use", "--name", "bank", "--out", tls.to_str().unwrap()]);
    let mut bank = Bank::open(&cluster.lan, &tls, random);
    for fault in faults(random) {
        let since = Instant::now();
        // The victim owns an account, so that every fault hits live data.
        let victim = match fault {
            Fault::IsolateLeader => cluster.leader(),
            _ => owner(&cluster, random.below(ACCOUNTS)),
        };
        println!("{fault:?} of node {victim}");
        inject(fault, victim, &mut cluster, &bank, random);
        // The next fault comes only when every device has all its replicas again.
        cluster.wait_for_replicas(NODES);
        bank.wait_for_progress(0..=NODES, || cluster.logs());
        println!("{fault:?} took {} ms", since.elapsed().as_millis());
    }
    let history = bank.close(cluster.machine(NODES));
    for account in 0..ACCOUNTS {
        let operations = history.of(account);
        println!("account {account}: {} operations", operations.len());
        if !is_linearizable(&operations) {
            panic!("{}\naccount {account} is not linearizable:\n{}", cluster.logs(), describe_violation(&operations));
        }
    }
    assert_money_is_conserved(history);
    assert_falsified_histories_are_rejected(&history.of(random.below(ACCOUNTS)));
}

fn faults(random: &mut Random) -> Vec<Fault> {
    if let Ok(names) = std::env::var("RINGHOLD_CHAOS_FAULTS") {
        let named = |name| FAULTS.into_iter().find(|fault| format!("{fault:?}") == name);
        return names
            .split(',')
            .map(|name| named(name).unwrap_or_else(|| panic!("{name} is not in {FAULTS:?}")))
            .collect();
    }
    let mut faults = FAULTS.to_vec();
    faults.sort_by_cached_key(|_| random.below(u64::MAX));
    faults
}

/// Injects a fault, lets the clients work under it, and ends it.
fn inject(fault: Fault, victim: usize, cluster: &mut Cluster, bank: &Bank, random: &mut Random) {
    let others = || (0..NODES).filter(move |node| *node != victim);
    let progress = |cluster: &Cluster| bank.wait_for_progress([NODES], || cluster.logs());
    match fault {
        Fault::IsolateLeader | Fault::Mute => {
            let mut cuts: Vec<_> = others().map(|other| (victim, other)).collect();
            if let Fault::IsolateLeader = fault {
                cuts.extend(others().map(|other| (other, victim)));
            }
            cuts.iter().for_each(|(from, to)| cluster.lan.cut(*from, *to));
            progress(cluster);
            cuts.iter().for_each(|(from, to)| cluster.lan.mend(*from, *to));
        }
        Fault::Kill => {
            cluster.kill(victim);
            progress(cluster);
        }
        Fault::Pause => {
            cluster.signal(victim, &[], Signal::STOP);
            progress(cluster);
            cluster.signal(victim, &[], Signal::CONT);
        }
        Fault::FlipBit | Fault::Truncate => {
            (0..NODES).for_each(|node| cluster.kill(node));
            let file = largest_file(&cluster.file(victim, "data").join("checkpoints"));
            let mut bytes = fs::read(&file).unwrap();
            // The file ends in preallocated zeros.
            let used = bytes.iter().rposition(|byte| *byte != 0).expect("the node has written checkpoints");
            let at = used * (10 + random.below(80) as usize) / 100;
            println!("at byte {at} of {used}");
            match fault {
                Fault::FlipBit => bytes[at] ^= 1 << random.below(8),
                _ => bytes.truncate(at),
            }
            fs::write(&file, bytes).unwrap();
        }
        Fault::OldCopy | Fault::OldCopyAlone => {
            let (data, old) = (cluster.file(victim, "data"), cluster.file(victim, "old"));
            // Like the snapshot of a virtual machine.
            cluster.freeze(victim);
            assert!(Command::new("cp").arg("-a").args([&data, &old]).status().unwrap().success());
            cluster.signal(victim, &[], Signal::CONT);
            cluster.wait_for_replicas(NODES);
            progress(cluster);
            cluster.kill(victim);
            if let Fault::OldCopy = fault {
                others().for_each(|node| cluster.kill(node));
            }
            fs::remove_dir_all(&data).unwrap();
            fs::rename(&old, &data).unwrap();
            cluster.rolled_back = Some(victim);
        }
    }
    for node in 0..NODES {
        if cluster.nodes[node].is_none() {
            cluster.spawn_node(node, &[]);
        }
    }
}

/// Returns the node that owns an account.
fn owner(cluster: &Cluster, account: u64) -> usize {
    let shard = shard_of(Key(account)) as u64;
    let (shards, status) = (cluster.status(&["cluster", "shards"]), cluster.status(&["cluster", "status"]));
    let has_shard = |owned: &&serde_json::Value| {
        let mut ranges = owned["shards"].as_array().unwrap().iter();
        ranges.any(|range| (range[0].as_u64().unwrap()..range[1].as_u64().unwrap()).contains(&shard))
    };
    let number =
        &shards["shards"].as_array().unwrap().iter().find(has_shard).expect("every shard has an owner")["device"];
    let device = status["devices"].as_array().unwrap().iter().find(|device| device["number"] == *number);
    // A failover between the two commands may have retired the device.
    device.and_then(|device| machine_of(&status, &device["node"])).unwrap_or_else(|| owner(cluster, account))
}

fn largest_file(directory: &Path) -> PathBuf {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let files = entries.map(|path| if path.is_dir() { largest_file(&path) } else { path });
    files.max_by_key(|file| fs::metadata(file).map_or(0, |found| found.len())).unwrap_or_default()
}

/// Only a transfer with an unknown outcome may have stopped halfway.
fn assert_money_is_conserved(history: &History) {
    let (mut total, mut in_doubt) = (0, 0);
    for operations in (0..ACCOUNTS).map(|account| history.of(account)) {
        total += last_balance(&operations);
        for operation in operations.iter().filter(|operation| operation.reply.is_none()) {
            if let Message::Deposit { cents } | Message::Withdraw { cents } = operation.message {
                in_doubt += cents;
            }
        }
    }
    let opening = ACCOUNTS as i64 * OPENING_CENTS;
    println!("the accounts hold {total} of {opening} cents, with {in_doubt} in doubt");
    assert!((opening - in_doubt..=opening).contains(&total));
}

/// Both falsified balances are even, so no order of the transfers explains them.
fn assert_falsified_histories_are_rejected(operations: &[Operation]) {
    // A lost deposit, and a stale read. The stale read is valid before the first deposit, so only the order in time
    // excludes it.
    for cents in [last_balance(operations) - OPENING_CENTS, 0] {
        let mut falsified = operations.to_vec();
        falsified.last_mut().unwrap().reply = Some(Reply::Balance { cents });
        assert!(!is_linearizable(&falsified), "the checker accepts a last balance of {cents}");
    }
}

fn last_balance(operations: &[Operation]) -> i64 {
    match operations.last() {
        Some(Operation { message: Message::Read, reply: Some(Reply::Balance { cents }), .. }) => *cents,
        other => panic!("the history does not end with a read: {other:?}"),
    }
}
