//! Tests `ringhold storage` as an operator uses it, with real directories, files and exit codes.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use ringhold::shipped::{account, counter};
use ringhold::{ActorId, Key, Registry};
use ringhold_actor::actor::Actor;
use ringhold_actor::hlc::Hlc;
use ringhold_actor::message::{self, Header};
use ringhold_actor::plain::Plain;
use ringhold_actor::trial::skipped;
use ringhold_kernels::checkpoint::{self, Cut, Kind};
use ringhold_storage::blocks::{Blocks, Sled};
use ringhold_storage::checkpoints::{About, Checkpoints, Options, Part, Type};
use ringhold_storage::folder::DataFolder;
use serde_json::{Value, json};

use super::{Ran, command, run};
use crate::testkit::{Node, SmallDisk, StoreFile, used_bytes};

/// 2026-11-25, 12:00:05 UTC.
const AT_US: u64 = 1_795_608_005_000_000;

struct Scratch(tempfile::TempDir);

impl Scratch {
    fn new() -> Scratch {
        Scratch(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Runs `ringhold storage` in the scratch directory. The data directory defaults to `ringhold-data`.
    fn run(&self, args: &[&str]) -> Ran {
        run(self.0.path(), &[&["storage"], args].concat())
    }

    #[track_caller]
    fn json(&self, code: i32, args: &[&str]) -> Value {
        let ran = self.run(&[args, &["--json"]].concat());
        assert_eq!(ran.code, code, "{}{}", ran.stdout, ran.stderr);
        serde_json::from_str(&ran.stdout).unwrap()
    }

    /// Creates a data directory with a full and an incremental checkpoint of cpu0, and one checkpoint of cuda1.
    fn filled(&self) -> &Scratch {
        let (_folder, store) = open(&self.path("ringhold-data"), 7);
        let rich = account::State { balance: 500, operations: 3 };
        let poor = account::State { balance: 5, operations: 4 };
        commit(&store, "cpu0", 1, None, &[("alice", rich), ("bob", poor)]);
        commit(&store, "cpu0", 2, Some(1), &[("alice", account::State { balance: 450, operations: 4 })]);
        commit(&store, "cuda1", 9, None, &[("carol", poor)]);
        self
    }
}

impl Ran {
    #[track_caller]
    fn fails(self, code: i32, says: &[&str]) {
        assert_eq!(self.code, code, "{}{}", self.stdout, self.stderr);
        says.iter().for_each(|text| assert!(self.stderr.contains(text), "no `{text}` in {}", self.stderr));
    }

    /// Asserts success, and that for each entry of `lines` some line of stdout contains its words in order.
    #[track_caller]
    fn prints_lines(self, lines: &[&[&str]]) -> Ran {
        for words in lines {
            let found = self.stdout.lines().any(|line| {
                let mut rest = line;
                words.iter().all(|word| rest.split_once(word).map(|(_, after)| rest = after).is_some())
            });
            assert!(found, "no {words:?} in\n{}{}", self.stdout, self.stderr);
        }
        assert_eq!(self.code, 0, "{}{}", self.stdout, self.stderr);
        self
    }
}

fn open(path: &Path, id: u8) -> (DataFolder, Checkpoints) {
    let folder = DataFolder::open(path, || [id; 16]).unwrap();
    let blocks = Arc::new(Sled::open(&folder.checkpoints_path()).unwrap());
    (folder, Checkpoints::open(blocks, Options::default()).unwrap())
}

fn commit(store: &Checkpoints, device: &str, epoch: u64, base: Option<u64>, accounts: &[(&str, account::State)]) {
    let mut lane = Vec::new();
    for (name, state) in accounts {
        let id = ActorId::new(account::Actor::TYPE, Key::name(name).unwrap());
        let bytes = state.to_bytes();
        checkpoint::push_actor(&mut lane, id, state.operations.into(), 1, bytes.len()).copy_from_slice(&bytes);
    }
    let to = ActorId::new(counter::Actor::TYPE, Key(1));
    let header = Header::new(message::Kind::Tell, to, ActorId::default(), 3, Hlc(1));
    checkpoint::push_message(&mut lane, Kind::Queued, 0, &header, &[1, 2, 3]);
    checkpoint::push_cut(&mut lane, &Cut { epoch, ..Cut::default() });
    let mut registry = Registry::new();
    ringhold::shipped::register(&mut registry).unwrap();
    let types = registry.types().iter().map(Type::from).collect();
    let mut draft = store.begin(device, epoch, base).unwrap();
    draft.append(Part::RingPair(0), &lane).unwrap();
    draft.commit(About { at_us: AT_US + epoch * 1_500, ring_pairs: 1, types, node: vec![] }).unwrap();
}

#[test]
fn what_is_kept_is_listed() {
    let scratch = Scratch::new();
    scratch.filled().run(&["list"]).prints_lines(&[
        &["DEVICE", "EPOCH", "CUT AT (UTC)", "HOLDS", "BYTES"],
        &["cpu0", "1", "2026-11-25 12:00:05", "everything"],
        &["cpu0", "2", "2026-11-25 12:00:05", "changes since 1"],
        &["cuda1", "9", "everything"],
        &["3 checkpoints", "on disk"],
    ]);
    let value = scratch.json(0, &["list"]);
    let epochs: Vec<Value> =
        value["checkpoints"].as_array().unwrap().iter().map(|found| json!([found["device"], found["base"]])).collect();
    assert_eq!(json!(epochs), json!([["cpu0", null], ["cpu0", 1], ["cuda1", null]]));
    assert!(value["bytes_on_disk"].as_u64().unwrap() > 1_000 && value["lost_syncs"] == 0);
}

#[test]
fn a_checkpoint_and_an_actor_in_it_are_shown() {
    let scratch = Scratch::new();
    scratch.filled().run(&["show", "cpu0"]).prints_lines(&[
        &["checkpoint 2 of cpu0, cut at 2026-11-25 12:00:05 UTC, on 1 lane, in a chain of 2"],
        &["1 message to be handled, 0 to be sent later, 0 on their way out"],
        &["account", "2", "8", "2", "32", "0", "same"],
        &["counter", "0", "0", "0", "0", "1", "same"],
    ]);
    let value = scratch.json(0, &["show", "cpu0", "--epoch", "1"]);
    assert_eq!((&value["epoch"], &value["chain"], &value["types"][0]["actors"]), (&json!(1), &json!(1), &json!(2)));

    scratch
        .run(&["show", "cpu0", "account", "alice"])
        .prints_lines(&[&["account alice in checkpoint 2 of cpu0: 4 messages handled, 1 fault"], &["balance", "450"]]);
    let alice = scratch.json(0, &["show", "cpu0", "account", "alice", "--epoch", "1"]);
    let expected = json!({
        "device": "cpu0", "epoch": 1, "type": "account", "key": "alice", "handled": 3, "faults": 1,
        "state": {"balance": 500, "operations": 3}, "state_hex": null,
    });
    assert_eq!(alice, expected);
    // An unchanged actor is read from the base checkpoint.
    assert_eq!(scratch.json(0, &["show", "cpu0", "account", "bob"])["state"]["balance"], 5);

    scratch.run(&["show", "cpu0", "account", "nobody"]).fails(5, &["checkpoint 2 of cpu0 has no actor account nobody"]);
    scratch.run(&["show", "cpu0", "acount", "bob"]).fails(2, &["no actor type `acount`", "did you mean `account`"]);
    scratch.run(&["show", "cpu0", "account"]).fails(2, &["<KEY>"]);
    scratch.run(&["show", "cpu7"]).fails(2, &["no checkpoint of a device `cpu7`", "cpu0, cuda1"]);
    scratch.run(&["show", "cpu0", "--epoch", "5"]).fails(1, &["no checkpoint 5 of `cpu0`", "storage list"]);
}

#[test]
fn an_actor_of_a_type_that_has_changed_is_shown_as_bytes() {
    let scratch = Scratch::new();
    {
        let (_folder, store) = open(&scratch.path("ringhold-data"), 7);
        let mut lane = Vec::new();
        let id = ActorId::new(account::Actor::TYPE, Key(4));
        checkpoint::push_actor(&mut lane, id, 1, 0, 3).copy_from_slice(&[1, 2, 255]);
        let mut draft = store.begin("cpu0", 1, None).unwrap();
        draft.append(Part::RingPair(0), &lane).unwrap();
        let mut registry = Registry::new();
        registry.register::<account::Actor>().unwrap();
        let changed = Type { layout_hash: 1, state_bytes: 3, ..Type::from(&registry.types()[0]) };
        draft.commit(About { types: vec![changed], ..About::default() }).unwrap();
    }
    scratch.run(&["show", "cpu0"]).prints_lines(&[&["account", "0000000000000001", "1", "changed"]]);
    scratch
        .run(&["show", "cpu0", "account", "4"])
        .prints_lines(&[&["does not have that version of the type"], &["0102ff"]]);
    let value = scratch.json(0, &["show", "cpu0", "account", "4"]);
    assert_eq!((&value["state"], &value["state_hex"]), (&Value::Null, &json!("0102ff")));
}

/// Changes a byte in every chunk of a set. The store numbers sets from 1, in the order of the drafts.
fn damage(path: &Path, set: u64) {
    let folder = DataFolder::open(path, || unreachable!()).unwrap();
    let blocks = Sled::open(&folder.checkpoints_path()).unwrap();
    let prefix = [b"c".as_slice(), &set.to_be_bytes()].concat();
    let mut from = prefix.clone();
    while let Some(key) = blocks.first_from(&from).unwrap().filter(|key| key.starts_with(&prefix)) {
        let mut chunk = blocks.get(&key).unwrap().unwrap();
        chunk[7] ^= 1;
        blocks.put(&key, &chunk).unwrap();
        from = [key.as_slice(), b"\0"].concat();
    }
    blocks.sync().unwrap();
}

#[test]
fn damage_is_named_with_what_it_costs_and_the_exit_code_says_so() {
    let scratch = Scratch::new();
    let ran = scratch.filled().run(&["verify"]).prints_lines(&[&["cpu0", "2", "whole"], &["cuda1", "9", "whole"]]);
    assert_eq!(ran.stderr, "");
    assert_eq!(scratch.json(0, &["verify"])["whole"], true);

    let log = StoreFile::Log.path(&scratch.path("ringhold-data"));
    let mut bytes = std::fs::read(&log).unwrap();
    bytes[100] ^= 1;
    std::fs::write(log, bytes).unwrap();
    let ran = scratch.run(&["verify"]);
    assert!(ran.stdout.contains("damaged: its record in the commit log"), "{}", ran.stdout);
    ran.fails(
        1,
        &[
            "error: cpu0: checkpoint 2 of `cpu0` is damaged: its record in the commit log",
            "Everything that was committed after checkpoint 1, up to 2, is lost.",
        ],
    );
    let value = scratch.json(1, &["verify"]);
    assert_eq!((&value["whole"], &value["checkpoints"][0]["damage"]), (&json!(false), &Value::Null));
    assert!(value["checkpoints"][1]["damage"].as_str().unwrap().contains("commit log"), "{value}");
    // The intact checkpoint is shown, with a warning about the damaged one.
    let ran =
        scratch.run(&["show", "cpu0", "account", "alice"]).prints_lines(&[&["checkpoint 1"], &["balance", "500"]]);
    assert!(ran.stderr.contains("warning: cpu0: checkpoint 2 of `cpu0` is damaged"), "{}", ran.stderr);
    scratch.run(&["export", "saved"]).fails(1, &["saved lacks the changes on `cpu0` after checkpoint 1"]);
    scratch.run(&["import", "saved", "--data-dir", "new"]).fails(1, &["left out"]);

    damage(&scratch.path("ringhold-data"), 1);
    scratch
        .run(&["show", "cpu0"])
        .fails(1, &["every checkpoint of `cpu0` is damaged", "the actors start without a state"]);
    let value = scratch.json(1, &["verify"]);
    let said = value["checkpoints"][0]["damage"].as_str().unwrap();
    assert!(said.contains("chunk 0 of") && said.contains("checksum"), "{value}");
}

/// Returns every path below a directory, with its time of change and its content.
fn tree(path: &Path) -> BTreeMap<PathBuf, (i64, i64, Vec<u8>)> {
    let about = fs::metadata(path).unwrap();
    let own = (path.into(), (about.ctime(), about.ctime_nsec(), fs::read(path).unwrap_or_default()));
    fs::read_dir(path).into_iter().flatten().flat_map(|entry| tree(&entry.unwrap().path())).chain([own]).collect()
}

#[test]
fn reading_commands_change_no_file_even_of_a_damaged_store() {
    let scratch = Scratch::new();
    let data = scratch.path("ringhold-data");
    {
        let folder = DataFolder::open(&data, || [7; 16]).unwrap();
        let blocks = Arc::new(Sled::open(&folder.checkpoints_path()).unwrap());
        let store = Checkpoints::open(blocks, Options { kept: 10 }).unwrap();
        (1..=5).for_each(|epoch| commit(&store, "cpu0", epoch, None, &[]));
        commit(&store, "cpu0", 6, Some(5), &[]);
    }
    // Wait until sled has closed its file.
    let snapshots = StoreFile::Snapshots.path(&data);
    fs::File::open(&snapshots).unwrap().lock().unwrap();
    fs::write(data.join("VERSION"), "2\n").unwrap();
    fs::write(data.join("checkpoints/log/0000000000000001.0000000001"), "torn").unwrap();
    let before = tree(&data);
    assert_eq!(scratch.json(0, &["list"])["checkpoints"].as_array().unwrap().len(), 6);
    for args in [&["verify"][..], &["show", "cpu0"], &["export", "saved"]] {
        scratch.json(0, args);
    }
    assert!(tree(&data) == before);

    let mut bytes = fs::read(&snapshots).unwrap();
    let middle = used_bytes(&bytes) / 2;
    bytes[middle] ^= 1;
    fs::write(&snapshots, bytes).unwrap();
    let before = tree(&data);
    scratch.run(&["verify"]).fails(1, &["has lost the last"]);
    scratch.run(&["export", "partial"]).fails(1, &["partial lacks the newest checkpoints"]);
    assert!(tree(&data) == before);
}

#[test]
#[ignore = "slow"]
fn backups_exports_and_restores_work_on_mounted_volumes_and_after_an_interruption() {
    let scratch = Scratch::new();
    let mut volumes = Vec::new();
    for name in ["backup", "export", "restored", "imported"] {
        match SmallDisk::mount(scratch.path(name), 64) {
            Ok(volume) => volumes.push(volume),
            Err(why) => return skipped(format!("no tmpfs can be mounted here: {why}")),
        }
        fs::create_dir(scratch.path(name).join("lost+found")).unwrap();
        fs::create_dir(scratch.path(name).join("ringhold-incomplete.killed")).unwrap();
    }
    let ringhold = |args: &[&str]| run(scratch.0.path(), args);
    ringhold(&["cluster", "restore", "backup", "--data-dir", "restored"]).fails(2, &["is not a backup"]);
    let start = ["node", "start", "--listen", "127.0.0.1:0", "--data-dir", "restored"];
    ringhold(&start).fails(1, &["a restore into it is running or was interrupted"]);

    let deposited = ask_alice(&scratch, "ringhold-data", r#"{"Deposit": {"cents": 5}}"#);
    scratch.json(0, &["export", "saved"]);
    scratch.json(0, &["import", "saved", "--data-dir", "imported"]);
    let node = Node::try_start(scratch.0.path(), &scratch.path("imported"), "").unwrap();
    for args in [
        &["cluster", "backup", "backup"][..],
        &["actor", "export", "--out", "export"],
        &["actor", "import", "export", "--yes"],
    ] {
        ringhold(&[args, &["--address", &node.address, "--data-dir", "imported", "--deadline", "60s"]].concat())
            .prints_lines(&[]);
    }
    node.stop();
    ringhold(&["cluster", "restore", "backup", "--data-dir", "restored"]).prints_lines(&[]);
    assert_eq!(ask_alice(&scratch, "restored", "Read"), deposited);
}

#[test]
fn an_export_that_cannot_copy_the_raft_log_does_not_claim_to_be_complete() {
    let scratch = Scratch::new();
    fs::write(scratch.filled().path("ringhold-data/control"), "").unwrap();
    scratch.run(&["export", "saved"]).fails(1, &["saved lacks any shards that have moved"]);
}

#[test]
fn a_chain_is_made_one_checkpoint() {
    let scratch = Scratch::new();
    scratch.filled().run(&["compact", "cpu7"]).fails(2, &["cpu7"]);
    scratch.run(&["compact"]).prints_lines(&[&["DEVICE", "CHECKPOINTS", "NOW"], &["cpu0", "2", "2"]]);
    let value = scratch.json(0, &["list"]);
    assert_eq!((&value["checkpoints"][1]["epoch"], &value["checkpoints"][1]["base"]), (&json!(2), &Value::Null));
    assert_eq!(scratch.json(0, &["show", "cpu0", "account", "bob"])["state"]["balance"], 5);
    scratch.run(&["compact"]).prints_lines(&[&["is already a full one"]]);
    assert_eq!(scratch.json(0, &["compact", "cuda1"]), json!({"compacted": []}));
}

#[test]
fn an_export_goes_into_a_new_folder_or_that_of_the_same_node() {
    let scratch = Scratch::new();
    scratch.filled().run(&["export", "saved"]).prints_lines(&[
        &["saved"],
        &["cpu0, checkpoint 2"],
        &["cuda1, checkpoint 9"],
    ]);
    scratch.run(&["export", "saved"]).fails(2, &["saved exists"]);
    scratch.run(&["export", "no/folder"]).fails(1, &["cannot write no/folder"]);
    assert_eq!(
        scratch.json(0, &["export", "one", "--device", "cuda1"])["checkpoints"],
        json!([{"device": "cuda1", "epoch": 9}])
    );

    // A new directory takes the id of the exported node.
    let ran = scratch.run(&["import", "saved", "--data-dir", "new"]);
    ran.prints_lines(&[&["cpu0: checkpoint 2, cut at 2026-11-25 12:00:05 UTC"], &["cuda1: checkpoint 9"]]);
    let id = |name: &str| fs::read_to_string(scratch.path(name).join("NODE_ID")).unwrap();
    assert_eq!(id("new"), id("ringhold-data"));
    let alice = scratch.json(0, &["show", "cpu0", "account", "alice", "--data-dir", "new"]);
    assert_eq!(alice["state"]["balance"], 450);

    // Replacing existing checkpoints requires `--yes`.
    {
        let (_folder, store) = open(&scratch.path("ringhold-data"), 7);
        commit(&store, "cpu0", 3, None, &[]);
    }
    scratch.run(&["import", "saved"]).fails(
        2,
        &["cpu0: checkpoints 1 to 3 would be replaced by checkpoint 2", "cuda1: checkpoint 9 would", "--yes"],
    );
    assert_eq!(scratch.json(0, &["list"])["checkpoints"].as_array().unwrap().len(), 4);
    let imported = scratch.json(0, &["import", "saved", "--yes"]);
    assert_eq!(imported["checkpoints"][0]["epoch"], 2);
    assert_eq!(scratch.json(0, &["list"])["checkpoints"].as_array().unwrap().len(), 2);
    assert_eq!(scratch.json(0, &["show", "cpu0"])["epoch"], 2);
}

#[test]
fn an_export_that_leaves_something_out_says_so_and_so_does_its_import() {
    let scratch = Scratch::new();
    {
        let (_folder, store) = open(&scratch.filled().path("ringhold-data"), 7);
        store.put_adoption("cpu0", 1, b"has moved to it").unwrap();
        commit(&store, "replica/5", 1, None, &[("dave", account::State { balance: 7, operations: 1 })]);
    }
    let lacks = [
        "lacks the actors that have moved to `cpu0` since its checkpoint; and replicas of 1 other device",
        "cluster recover",
    ];
    scratch.run(&["export", "saved"]).fails(1, &lacks);
    assert_eq!(scratch.json(1, &["export", "again"])["lacks"].as_array().unwrap().len(), 2);
    let ran = scratch.run(&["import", "saved", "--data-dir", "new"]);
    assert!(ran.stdout.contains("cpu0: checkpoint 2"), "what there is, is imported: {}", ran.stdout);
    ran.fails(1, &["new lacks the data that the export reported as left out"]);
    // An export of one device is complete if it contains all data of that device.
    assert_eq!(scratch.json(0, &["export", "one", "--device", "cuda1"])["lacks"], json!([]));
    assert_eq!(scratch.json(0, &["export", "copy", "--device", "replica/5"])["lacks"], json!([]));
}

/// Runs a command in the scratch directory as a dedicated user who may have at most `limit` processes and threads.
/// Returns `None` if that is not possible on this machine.
fn as_user(scratch: &Scratch, limit: u32, args: &[&str]) -> Option<Ran> {
    const USER: &str = "61235";
    if !rustix::process::geteuid().is_root() {
        skipped("only root can become another user");
        return None;
    }
    let binary = scratch.path("ringhold");
    if !binary.exists() {
        let built = env!("CARGO_BIN_EXE_ringhold");
        fs::hard_link(built, &binary).or_else(|_| fs::copy(built, &binary).map(drop)).unwrap();
        fs::set_permissions(scratch.0.path(), fs::Permissions::from_mode(0o755)).unwrap();
        chown(scratch.path("ringhold-data"), Some(61_235), Some(61_235)).unwrap();
        // A command that writes as root transfers the files to the directory's owner.
        scratch.run(&["compact"]).prints_lines(&[]);
    }
    let mut command = Command::new("prlimit");
    command.arg(format!("--nproc={limit}:{limit}")).args([
        "setpriv",
        "--clear-groups",
        "--bounding-set=-all",
        "--inh-caps=-all",
    ]);
    command
        .args(["--reuid", USER, "--regid", USER])
        .arg(binary)
        .arg("storage")
        .args(args)
        .current_dir(scratch.0.path());
    if command.output().is_err_and(|why| why.kind() == ErrorKind::NotFound) {
        skipped("it needs prlimit and setpriv of util-linux");
        return None;
    }
    Some(Ran::of(&mut command, args))
}

#[test]
#[ignore = "slow"]
fn a_store_for_which_there_are_too_few_threads_is_not_called_damaged() {
    let scratch = Scratch::new();
    scratch.filled();
    let mut refused = 0;
    for limit in (1..20).rev() {
        let Some(ran) = as_user(&scratch, limit, &["list"]) else { return };
        assert!(!ran.stderr.contains("is damaged") && !ran.stderr.contains("move it"), "{limit}: {}", ran.stderr);
        if ran.stderr.contains("cannot start more threads") {
            refused += 1;
            ran.fails(1, &["ulimit -u", "TasksMax"]);
        }
    }
    assert!(refused > 2, "it says what there is too little of");
}

#[test]
fn what_is_done_as_root_in_a_users_data_folder_leaves_the_user_in_charge() {
    let scratch = Scratch::new();
    scratch.filled();
    if as_user(&scratch, 1_000, &["list"]).is_none() {
        return;
    }
    for args in [&["list"][..], &["compact"], &["verify"], &["list"]] {
        assert_eq!(scratch.run(args).code, 0);
        let mut all = vec![scratch.path("ringhold-data")];
        while let Some(path) = all.pop() {
            assert_eq!(fs::symlink_metadata(&path).unwrap().uid(), 61_235, "{args:?} leaves {}", path.display());
            all.extend(fs::read_dir(&path).into_iter().flatten().map(|entry| entry.unwrap().path()));
        }
    }
    assert_eq!(as_user(&scratch, 1_000, &["verify"]).unwrap().code, 0);
}

#[test]
fn a_file_that_is_damaged_or_of_another_node_changes_nothing() {
    let scratch = Scratch::new();
    scratch.filled().run(&["export", "saved"]).prints_lines(&[]);
    let mut bytes = fs::read(scratch.path("saved")).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(scratch.path("damaged"), &bytes).unwrap();
    let before = scratch.json(0, &["list"])["checkpoints"].clone();
    scratch.run(&["import", "damaged", "--yes"]).fails(1, &["cannot import damaged", "has a wrong checksum"]);
    assert_eq!(scratch.json(0, &["list"])["checkpoints"], before);
    // A failed import does not create a data directory either.
    scratch.run(&["import", "damaged", "--data-dir", "new"]).fails(1, &["damaged"]);
    assert!(!scratch.path("new").exists());
    scratch.run(&["import", "nothing"]).fails(1, &["cannot import nothing", "No such file"]);

    drop(open(&scratch.path("other"), 8));
    scratch.run(&["import", "saved", "--yes", "--data-dir", "other"]).fails(2, &["is from node", "07070707"]);
    assert_eq!(scratch.json(0, &["list", "--data-dir", "other"])["checkpoints"], json!([]));
}

#[test]
fn a_folder_that_is_none_or_that_a_node_has_open_is_refused() {
    let scratch = Scratch::new();
    scratch.run(&["list"]).fails(2, &["ringhold-data is not a data directory", "--data-dir"]);
    assert!(!scratch.path("ringhold-data").exists());
    let held = open(&scratch.path("ringhold-data"), 7);
    for args in [&["list"][..], &["verify"], &["compact"], &["export", "saved"]] {
        let holder = format!("in use by process {}", std::process::id());
        scratch.run(args).fails(1, &[&holder, "stop it"]);
    }
    drop(held);
    scratch.run(&["list"]).prints_lines(&[&["no checkpoints are kept"]]);
    scratch.run(&["verify"]).prints_lines(&[&["no checkpoints are kept"]]);
    scratch.run(&["export", "saved"]).fails(1, &["nothing to export"]);
}

/// Starts a node with this data directory, sends an ask to alice's account, and stops the node gracefully.
fn ask_alice(scratch: &Scratch, data_dir: &str, message: &str) -> Value {
    let ringhold = |args: &[&str]| command(scratch.0.path(), &[args, &["--data-dir", data_dir, "--json"]].concat());
    let mut start = ringhold(&["node", "start", "--listen", "127.0.0.1:0"]);
    let node = Node::spawn(&mut start, scratch.path("log"), ()).expect("the node listens");
    let asked = ringhold(&["actor", "ask", "account", "alice", message, "--address", &node.address]).output().unwrap();
    // The node locks the directory until it has exited.
    scratch.run(&["list", "--data-dir", data_dir]).fails(1, &["in use by process", "stop it"]);
    node.stop();
    serde_json::from_slice(&asked.stdout).unwrap()
}

#[test]
#[ignore = "slow"]
fn what_a_node_has_kept_is_shown_and_goes_on_elsewhere() {
    let scratch = Scratch::new();
    let balance = |cents: i64| json!({"Balance": {"cents": cents}});
    assert_eq!(ask_alice(&scratch, "here", r#"{"Deposit": {"cents": 42}}"#), balance(42));
    let verified = scratch.json(0, &["verify", "--data-dir", "here"]);
    let device = verified["checkpoints"][0]["device"].as_str().unwrap();
    let alice = scratch.json(0, &["show", device, "account", "alice", "--data-dir", "here"]);
    assert_eq!(alice["state"], json!({"balance": 42, "operations": 1}));

    assert_eq!(scratch.run(&["export", "saved", "--data-dir", "here"]).code, 0);
    assert_eq!(scratch.run(&["import", "saved", "--data-dir", "there"]).code, 0);
    assert_eq!(ask_alice(&scratch, "there", r#"{"Deposit": {"cents": 8}}"#), balance(50));
    // Importing again rolls the state back to the export.
    assert_eq!(scratch.run(&["import", "saved", "--yes", "--data-dir", "there"]).code, 0);
    assert_eq!(ask_alice(&scratch, "there", r#""Read""#), balance(42));
}
