//! This release opens the timers, idempotency keys, producers and tokens that b5156826 stored: see `node/tests/released`.
//!
//! Keys and tokens expire, so every process runs with its clock set to an hour after the data was written.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::json;
use tempfile::TempDir;

use super::released::{release, unpack};
use super::{Ran, command, scratch};
use crate::testkit::{self, Node};

/// 2025-06-01 13:00 UTC.
const NOW_S: i64 = 1_748_782_800;

/// A directory with the unpacked data.
pub(super) struct Stored {
    folder: TempDir,
    clock_shift_s: i64,
}

impl Stored {
    pub fn unpack(archive: &str) -> Stored {
        let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests");
        let folder = scratch();
        unpack(&release(archive), folder.path());
        testkit::compile_library(&tests.join("testkit/shifted_clock.c"), &folder.path().join("clock.so"), &[]);
        let real_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as i64;
        Stored { folder, clock_shift_s: NOW_S - real_s }
    }

    fn features() -> Stored {
        let stored = Stored::unpack("b5156826/features.tar.gz");
        fs::copy(release("b5156826/reminder.rs"), stored.path("reminder.rs")).unwrap();
        stored
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Returns a command that runs in the directory, with the shifted clock.
    pub fn shifted(&self, args: &[&str]) -> Command {
        let mut command = command(self.folder.path(), args);
        command.env("LD_PRELOAD", self.path("clock.so")).env("CLOCK_SHIFT_S", self.clock_shift_s.to_string());
        command
    }

    pub fn run_at(&self, node: &Node, args: &[&str]) -> Ran {
        let mut command = self.shifted(args);
        Ran::of(command.args(["--deadline", "120s", "--address", &node.address, "--data-dir"]).arg(&node.folder), args)
    }

    fn command(&self, data: &str, args: &[&str]) -> Command {
        self.shifted(&[args, &["--json", "--config", "node.toml", "--data-dir", data]].concat())
    }

    fn start(&self, data: &str) -> Node {
        let mut command = self.command(data, &["node", "start", "--listen", "127.0.0.1:0"]);
        Node::spawn(&mut command, self.path("log"), self.path(data)).unwrap()
    }

    fn run(&self, node: &Node, args: &[&str]) -> Ran {
        self.run_at(node, &[args, &["--json", "--config", "node.toml"]].concat())
    }

    fn add(&self, node: &Node, key: &str, amount: u64, options: &[&str]) -> Ran {
        let message = json!({"Add": {"amount": amount}}).to_string();
        self.run(node, &[&["actor", "ask", "reminder", key, &message], options].concat())
    }

    fn count(&self, node: &Node, key: &str) -> u64 {
        self.add(node, key, 0, &[]).ends(0).json()["Count"]["count"].as_u64().unwrap()
    }

    /// Checks the stored features, with this release's first start on the data and with its second.
    fn check(&self, data: &str) {
        fs::write(self.path("rows.csv"), "id,amount\n11,1\n12,2\n13,3\n11,40\n").unwrap();
        for _ in 0..2 {
            let node = self.start(data);

            // One timer was due after ten minutes, and the other is due after a day.
            testkit::until("the overdue timer", || (self.count(&node, "1") > 0).then_some(()));
            assert_eq!([self.count(&node, "1"), self.count(&node, "2")], [100, 0]);
            testkit::until("one pending timer", || {
                (self.run(&node, &["status"]).ends(0).json()["devices"][0]["timers"] == 1).then_some(())
            });

            let key = ["--idempotency-key", "order-17"];
            assert_eq!(self.add(&node, "3", 5, &key).ends(0).json(), json!({"Count": {"count": 5}}));
            assert_eq!(self.add(&node, "3", 6, &key).json()["error"]["code"], "idempotency_key_reused");
            assert_eq!(self.count(&node, "3"), 7);

            // The producer has sent the first three rows.
            let load = ["actor", "tell", "reminder", "Add", "--file", "rows.csv", "--key", "id", "--producer", "rows"];
            self.run(&node, &load).ends(0);
            assert_eq!(["11", "12", "13"].map(|key| self.count(&node, key)), [41, 2, 3]);
            node.stop();
        }
    }
}

#[test]
#[ignore = "slow"]
fn timers_keys_producers_and_tokens_outlive_an_upgrade() {
    let stored = Stored::features();
    stored.check("d");
    // Without the audit log, only the agreed state knows the token.
    let node = stored.start("d");
    stored.run(&node, &["http", "token", "list"]).ends(0).prints("billing");
    stored.run(&node, &["http", "token", "revoke", "billing", "--yes"]).ends(0);
}

#[test]
#[ignore = "slow"]
fn timers_keys_and_producers_are_restored_from_an_earlier_release() {
    let stored = Stored::features();
    let restore = ["cluster", "restore", "b"];
    Ran::of(&mut stored.command("restored", &restore), &restore).ends(0);
    stored.check("restored");
}
