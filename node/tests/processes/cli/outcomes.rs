//! An exit code, a report or an error stays true if the node is killed right after it.

use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;

use ringhold::client::Code;
use ringhold::shipped::account::{Message, Reply};
use ringhold_actor::trial::skipped;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::source::ringhold;
use super::{command, run, scratch};
use crate::testkit::{self, Node, SmallDisk, eventually, until};

const ONE_WORKER: &str = "[[devices]]\nkind = \"cpu\"\nworkers = 1\n";
const DEPOSIT: &str = r#"{"Deposit": {"cents": 1}}"#;

/// No checkpoint is made unless something waits for it.
fn config(more: &str) -> String {
    format!("{ONE_WORKER}[checkpoints]\ninterval = \"10m\"\ncommitted_interval = \"10m\"\n{more}")
}

fn balance(node: &Node) -> u64 {
    ringhold(node, &["actor", "ask", "account", "1", r#""Read""#]).ends(0).json()["Balance"]["cents"].as_u64().unwrap()
}

#[test]
#[ignore = "slow"]
fn exit_code_0_means_that_messages_are_durable_in_both_grades() {
    for config in [config(""), config("[actors]\nfast = [\"account\"]")] {
        kill_after_each_command(&config);
    }
}

fn kill_after_each_command(config: &str) {
    let folder = scratch();
    let mut node = Node::start_with(folder.path(), config);
    let commands: [&[&str]; 4] = [
        &["actor", "tell", "account", "1", DEPOSIT],
        &["actor", "tell", "account", "1", DEPOSIT, "--idempotency-key", "once"],
        &["actor", "tell-every", "account", DEPOSIT],
        &["actor", "step-every", "account", DEPOSIT],
    ];
    for (cents, args) in (1..).zip(commands) {
        ringhold(&node, args).ends(0);
        node.kill();
        node = Node::start_with(folder.path(), config);
        assert_eq!(balance(&node), cents, "{args:?}");
    }
}

#[test]
#[ignore = "slow"]
fn interrupted_ticks_are_counted_exactly_and_are_durable() {
    let folder = scratch();
    let node = Node::start_with(folder.path(), &config(""));
    assert_eq!(balance(&node), 0);
    let mut step = command(folder.path(), &["actor", "step-every", "account", DEPOSIT, "--ticks", "1000000", "--json"]);
    step.args(["--deadline", "120s", "--address", &node.address, "--data-dir"]).arg(&node.folder);
    let step = step.stdout(Stdio::piped()).spawn().unwrap();
    until("some ticks have run", || (balance(&node) >= 3).then_some(()));
    kill_process(Pid::from_child(&step), Signal::TERM).unwrap();
    let ended = step.wait_with_output().unwrap();
    node.kill();
    assert_eq!(ended.status.signal(), Some(libc::SIGTERM));
    let report: Value = serde_json::from_slice(&ended.stdout).unwrap();
    assert_eq!(report["error"]["ticks_done"], balance(&Node::start_with(folder.path(), &config(""))));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_ask_that_was_safe_to_retry_does_not_run_after_a_crash() {
    let folder = scratch();
    let config = config("[actors]\nfast = [\"account\"]\n[queues]\noverflow = \"reject\"\ningress_slots = 64");
    let node = Node::start_with(folder.path(), &config);
    let client = node.client().await;
    let mut paid = 0;
    let flood = async || {
        let mut asks = client.asks(std::iter::repeat_n((1u64, Message::Deposit { cents: 1 }), 4_000), 4_000);
        let mut refused = 0;
        while let Some((_, answer)) = asks.next().await {
            match answer.map_err(|error| error.code()) {
                Ok(_) => paid += 1,
                Err(Code::Rejected) => refused += 1,
                Err(code) => panic!("{code}"),
            }
        }
        refused
    };
    eventually("some asks are refused", flood, |refused| *refused > 0).await;
    let address = node.address.clone();
    node.kill();
    let _node = Node::start_at(folder.path(), &config, &address);
    let read = eventually("the queue has room", async || client.ask(1u64, Message::Read).await, Result::is_ok).await;
    assert_eq!(read.unwrap(), Reply::Balance { cents: paid });
}

#[test]
#[ignore = "slow"]
fn a_backup_saves_the_committed_data_of_a_full_disk() {
    let folder = scratch();
    let disk = match SmallDisk::mount(folder.path().join("disk"), 64) {
        Ok(disk) => disk,
        Err(why) => return skipped(format!("no tmpfs can be mounted here: {why}")),
    };
    let node = Node::try_start(folder.path(), &disk.0.join("data"), &config("")).unwrap();
    let place = ["--address", &node.address, "--data-dir", "disk/data"];
    let tell = |of, message, deadline| {
        run(folder.path(), &[&["actor", "tell", of, "1", message, "--deadline", deadline], &place[..]].concat())
    };
    tell("account", DEPOSIT, "120s").ends(0);
    let filler = disk.fill();
    // Many new actors exceed the space that the commit log has reserved.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let client = node.client().await;
        for key in 2..300_000u64 {
            client.tell(key, Message::Read).await.unwrap();
        }
        let failed = async || testkit::device(&client).await.checkpoints.unwrap().failed;
        tokio::select! {
            durable = client.make_durable() => panic!("the disk is full: {durable:?}"),
            _ = eventually("commits fail", failed, Option::is_some) => {}
        }
    });
    assert_ne!(tell("account", DEPOSIT, "2s").code, 0);

    let backed_up = |name: &str| {
        let backup = folder.path().join(name);
        let restored = format!("{name}-restored");
        ringhold(&node, &["cluster", "backup", backup.to_str().unwrap()]).ends(0);
        run(folder.path(), &["cluster", "restore", name, "--data-dir", &restored]).ends(0);
        balance(&Node::try_start(scratch().path(), &folder.path().join(restored), &config("")).unwrap())
    };
    assert_eq!(backed_up("full"), 1);
    std::fs::remove_file(filler).unwrap();
    tell("account", DEPOSIT, "120s").ends(0);
    assert_eq!(backed_up("freed"), balance(&node));
}
