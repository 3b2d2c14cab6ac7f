//! This release opens the data that every release has written: see `node/tests/released`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use super::{run, scratch};
use crate::testkit::{self, Node};

const CONFIG: &str =
    "[node]\nname = \"a\"\n[[devices]]\nkind = \"cpu\"\nworkers = 2\n[actors]\ncommitted = [\"counter\"]\n";

/// Returns the directory of a release, or a file in it.
pub(super) fn release(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(path)
}

/// Calls `open` for each release, with the release's directory and an empty directory.
pub(super) fn each_release(open: impl Fn(&Path, &Path)) {
    let all = fs::read_dir(release("")).unwrap();
    let mut opened = 0;
    for release in all.map(|entry| entry.unwrap().path()).filter(|path| path.is_dir()) {
        println!("{}", release.display());
        open(&release, scratch().path());
        opened += 1;
    }
    assert!(opened > 0);
}

pub(super) fn unpack(archive: &Path, to: &Path) {
    let done = Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(to).status();
    assert!(done.expect("`tar` is there").success(), "{}", archive.display());
}

/// Asserts that the output of `cluster settings` has the values that are recorded for one of a release's archives.
pub(super) fn assert_settings(release: &Path, archive: &str, shown: &Value) {
    let recorded: Value = serde_json::from_slice(&fs::read(release.join("settings.json")).unwrap()).unwrap();
    for (name, value) in recorded[archive].as_object().unwrap() {
        let setting = shown["settings"].as_array().unwrap().iter().find(|setting| setting["name"] == **name);
        assert_eq!(
            setting.map(|setting| &setting["value"]),
            Some(value),
            "{name} in {archive} of {}",
            release.display()
        );
    }
}

/// Runs a command at a node, and returns its JSON.
fn json_at(node: &Node, args: &[&str]) -> Value {
    let to = ["--json", "--deadline", "120s", "--address", &node.address, "--data-dir", node.folder.to_str().unwrap()];
    run(&node.folder, &[args, &to].concat()).ends(0).json()
}

/// Starts a node with this data directory, and checks that the actors' states are unchanged. Returns the output of `cluster settings`.
fn has_all(folder: &Path, data: &Path, config: &str) -> Value {
    let node = Node::try_start(folder, data, config).unwrap();
    let ask = |name: &str, key: &str, message: &str| json_at(&node, &["actor", "ask", name, key, message]);
    for key in 1..=12 {
        assert_eq!(ask("counter", &key.to_string(), "\"Read\""), json!({"Count": {"count": key * key}}));
    }
    assert_eq!(ask("account", "bob", "\"Read\""), json!({"Balance": {"cents": 500}}));
    let settings = json_at(&node, &["cluster", "settings"]);
    node.stop();
    settings
}

#[test]
#[ignore = "slow"]
fn a_node_starts_with_the_data_folder_of_every_release() {
    each_release(|release, folder| {
        unpack(&release.join("data.tar.gz"), folder);
        run(folder, &["storage", "verify", "--data-dir", "d"]).ends(0);
        // The second start reads the data that this release has written.
        for _ in 0..2 {
            assert_settings(release, "data", &has_all(folder, &folder.join("d"), CONFIG));
        }
    });
}

#[test]
#[ignore = "slow"]
fn the_stores_that_a_full_disk_has_stopped_open_again() {
    let folder = scratch();
    let data = folder.path().join("d");
    unpack(&release("c8ef4652/full-disk.tar.xz"), folder.path());
    run(folder.path(), &["storage", "verify", "--data-dir", "d"]).ends(0);
    has_all(folder.path(), &data, CONFIG);
    let node = Node::try_start(folder.path(), &data, CONFIG).unwrap();
    assert_eq!(json_at(&node, &["cluster", "tenant"])["tenants"][0]["name"], "shop");
    assert_eq!(json_at(&node, &["actor", "count", "counter"])["count"], 12 + 100 + 4_000);
    assert_eq!(json_at(&node, &["deadletter", "list"])["matching"], 1_258);
    assert_eq!(json_at(&node, &["deadletter", "show", "0"])["to"], json!({"type": "rod", "key": 1}));
    json_at(&node, &["cluster", "settings", "affinity="]);
    assert_eq!(json_at(&node, &["actor", "ask", "counter", "1", r#"{"Add": {"amount": 1}}"#])["Count"]["count"], 2);
}

#[test]
#[ignore = "slow"]
fn a_large_unpacked_snapshot_is_compacted_once_and_keeps_its_actors() {
    let folder = scratch();
    let data = folder.path().join("d");
    unpack(&release("b5156826/large.tar.xz"), folder.path());
    let snapshot_epoch = || {
        let listed = run(folder.path(), &["storage", "list", "--data-dir", "d", "--json"]).ends(0).json();
        let snapshots =
            listed["checkpoints"].as_array().unwrap().iter().filter(|checkpoint| checkpoint["base"].is_null());
        snapshots.map(|snapshot| snapshot["epoch"].as_u64().unwrap()).max().unwrap()
    };
    let unpacked = snapshot_epoch();
    let check = || {
        let node = Node::try_start(folder.path(), &data, CONFIG).unwrap();
        // These changes alone are far too small for a compaction.
        json_at(&node, &["actor", "ask", "counter", "0", r#"{"Add": {"amount": 0}}"#]);
        let listed = json_at(&node, &["actor", "list", "counter", "--limit", "100000"]);
        let counters = listed["actors"].as_array().unwrap();
        assert_eq!(counters.len(), 50_000);
        assert!(counters.iter().all(|counter| counter["count"] == 2 * (counter["_key"].as_u64().unwrap() % 7 + 1)));
        node.stop();
        snapshot_epoch()
    };
    let packed = testkit::until("a new snapshot", || Some(check()).filter(|epoch| *epoch > unpacked));
    assert_eq!(check(), packed);
}

#[test]
#[ignore = "slow"]
fn the_data_directory_of_every_release_continues_in_the_commit_log() {
    each_release(|release, folder| {
        unpack(&release.join("data.tar.gz"), folder);
        let data = folder.join("d");
        let add = |node: &Node| {
            let to = ["--json", "--address", &node.address, "--data-dir", data.to_str().unwrap()];
            let ask = ["actor", "ask", "counter", "1000", r#"{"Add": {"amount": 1}}"#];
            run(folder, &[&ask[..], &to[..]].concat()).ends(0).json()["Count"]["count"].as_u64().unwrap()
        };
        let node = Node::try_start(folder, &data, CONFIG).unwrap();
        testkit::until("a commit in the log", || {
            (add(&node) > 0 && data.join("checkpoints/log").exists()).then_some(())
        });
        let count = add(&node);
        node.kill();
        run(folder, &["storage", "verify", "--data-dir", "d"]).ends(0);
        has_all(folder, &data, CONFIG);
        assert_eq!(add(&Node::try_start(folder, &data, CONFIG).unwrap()), count + 1);
    });
}

// Not marked as slow, so that `cargo test` includes a real restore.
#[test]
fn a_cluster_begins_with_the_backup_of_every_release() {
    each_release(|release, folder| {
        unpack(&release.join("backup.tar.gz"), folder);
        fs::write(folder.join("node.toml"), CONFIG).unwrap();
        run(folder, &["cluster", "restore", "b", "--data-dir", "restored", "--config", "node.toml"]).ends(0);
        assert_settings(release, "backup", &has_all(folder, &folder.join("restored"), CONFIG));
    });
}

#[test]
fn the_export_of_every_release_is_imported() {
    each_release(|release, folder| {
        let file: PathBuf = release.join("export.rh");
        run(folder, &["storage", "import", file.to_str().unwrap()]).ends(0);
        let shown = run(folder, &["storage", "show", "cpu0", "--json"]).ends(0).json();
        let counters = shown["types"].as_array().unwrap().iter().find(|found| found["type"] == "counter").unwrap();
        assert_eq!((&counters["actors"], &counters["version"]), (&json!(12), &json!(1)));
    });
}

/// ca17ee6 is the first release with tenants or revocation.
#[test]
fn tenants_and_revoked_certificates_outlive_an_upgrade() {
    let folder = scratch();
    unpack(&release("ca17ee6/data.tar.gz"), folder.path());
    let data = folder.path().join("d");
    let node = Node::try_start(folder.path(), &data, CONFIG).unwrap();
    let to = ["--json", "--address", &node.address, "--data-dir", data.to_str().unwrap()];
    let shown = |what: &str| run(folder.path(), &[&["cluster", what], &to[..]].concat()).ends(0).stdout;
    assert!(shown("tenant").contains("\"shop\""), "{}", shown("tenant"));
    assert!(shown("revoked").contains("6f1792b3818ca3a68a6547c2bc66e0ef"), "{}", shown("revoked"));
    node.stop();
}
