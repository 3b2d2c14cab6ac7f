//! The commands that work on many actors, against real clusters: lists, changes, exports, imports, deletions, and
//! restoring one type from a backup.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, channel};

use ringhold::shipped::account;
use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::outbox::shard_of;
use ringhold_kernels::checkpoint;
use ringhold_node::membership::shards::ShardSet;
use ringhold_storage::backup;
use ringhold_storage::checkpoints::Item;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::released::{each_release, unpack};
use super::{Ran, command, run, scratch};
use crate::testkit::{self, Node, PATIENCE};

pub(super) const CONFIG: &str = "[[devices]]\nkind = \"cpu\"\nworkers = 1\n[checkpoints]\ninterval = \"100ms\"\n";
/// The first key of a range of accounts whose balance in cents is their position in the range, counted from 1.
const FIRST: u64 = 1_000;
const ACCOUNTS: u64 = 150;

/// A user who runs commands in a directory against a node's cluster.
pub(super) struct User<'a> {
    pub(super) folder: &'a Path,
    to: Vec<String>,
}

impl<'a> User<'a> {
    pub(super) fn operator(folder: &'a Path, node: &Node) -> User<'a> {
        let to = ["--address", &node.address, "--data-dir", node.folder.to_str().unwrap()];
        User { folder, to: to.map(String::from).into() }
    }

    pub(super) fn with_role(&self, tenant: &str, role: &str) -> User<'a> {
        let tls = format!("{tenant}-{role}");
        self.run(&format!("cluster certificate --role {role} --tenant {tenant} --out {tls}")).ends(0);
        User { folder: self.folder, to: [&self.to[..], &["--tls".into(), tls]].concat() }
    }

    /// Splits a line at its spaces, except within single quotes.
    pub(super) fn args<'b>(&'b self, line: &'b str) -> Vec<&'b str> {
        let parts = line.split('\'').enumerate();
        let words =
            parts.flat_map(|(at, part)| if at % 2 == 1 { vec![part] } else { part.split_whitespace().collect() });
        let deadline: &[&str] = if line.contains("--deadline") { &[] } else { &["--deadline", "60s"] };
        words.chain(self.to.iter().map(String::as_str)).chain(deadline.iter().copied()).collect()
    }

    pub(super) fn run(&self, line: &str) -> Ran {
        run(self.folder, &self.args(line))
    }

    #[track_caller]
    pub(super) fn json(&self, line: &str) -> Value {
        self.run(&format!("{line} --json")).ends(0).json()
    }

    #[track_caller]
    pub(super) fn count(&self, what: &str) -> u64 {
        self.run(&format!("actor count {what}")).ends(0).stdout.trim().parse().unwrap()
    }

    #[track_caller]
    pub(super) fn deposit(&self, key: &str, cents: i64) -> i64 {
        let reply = self.json(&format!("actor ask account {key} '{{\"Deposit\": {{\"cents\": {cents}}}}}'"));
        reply["Balance"]["cents"].as_i64().unwrap()
    }

    /// Starts `actor changes`, and waits until it listens.
    fn follow(&self, line: &str) -> Following {
        let mut command = command(self.folder, &self.args(line));
        let mut process = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let (stdout, mut said) = (BufReader::new(process.stdout.take().unwrap()), String::new());
        BufReader::new(process.stderr.as_mut().unwrap()).read_line(&mut said).unwrap();
        assert!(said.starts_with("listening for changes of `account`"), "{said}");
        let (send, lines) = channel();
        std::thread::spawn(move || stdout.lines().map_while(Result::ok).try_for_each(|line| send.send(line)));
        Following { process, lines }
    }
}

struct Following {
    process: Child,
    lines: Receiver<String>,
}

impl Following {
    #[track_caller]
    fn next(&self) -> String {
        self.lines.recv_timeout(PATIENCE).unwrap()
    }

    fn end(mut self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
        assert_eq!(self.process.wait().unwrap().code(), Some(0));
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Starts a node in a directory named after it. `node` adds keys to the `[node]` table of the configuration, or further
/// tables.
pub(super) fn start(folder: &Path, name: &str, node: &str, joins: Option<(&User, &Node)>) -> Node {
    let (config, data) = (format!("{name}.toml"), folder.join(name));
    fs::write(folder.join(&config), format!("[node]\nname = \"{name}\"\nlease = \"3s\"\n{node}")).unwrap();
    let mut start = command(folder, &["node", "start", "--json", "--listen", "127.0.0.1:0", "--config", &config]);
    if let Some((user, first)) = joins {
        fs::write(folder.join("token"), user.run("cluster token").ends(0).stdout).unwrap();
        start.args(["--join", &first.address, "--token", "token"]);
    }
    Node::spawn(start.arg("--data-dir").arg(&data), folder.join(format!("{name}.log")), data.clone()).unwrap()
}

#[track_caller]
pub(super) fn audited(nodes: &[&Node], words: &[&str]) {
    let has = |node: &&Node| {
        let log = fs::read_to_string(node.folder.join("audit.log")).unwrap_or_default();
        log.lines().any(|line| words.iter().all(|word| line.contains(word)))
    };
    testkit::until("the line in the audit log", || nodes.iter().any(has).then_some(()));
}

#[test]
#[ignore = "slow"]
fn actors_of_a_cluster_are_listed_followed_exported_deleted_and_restored() {
    let folder = scratch();
    let (folder, config) = (folder.path(), format!("[actors]\nshared = [\"counter\"]\n{CONFIG}"));
    let a = start(folder, "a", &config, None);
    let operator = User::operator(folder, &a);
    operator.json("cluster settings rebalance=manual replication_factor=1 --yes");
    let b = start(folder, "b", &config, Some((&operator, &a)));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = a.client().await;
        for place in 0..ACCOUNTS {
            client.tell(Key(FIRST + place), account::Message::Deposit { cents: place as i64 + 1 }).await.unwrap();
        }
        client.flush().await.unwrap();
    });
    assert_eq!((operator.deposit("alice", -5), operator.deposit("name:=1+1", -7)), (-5, -7));
    operator.json("cluster migrate 0-2047 --to 1");
    operator.json("cluster backup friday");

    lists(&operator);
    wrong_input(&operator);
    changes(&operator);
    exports(&operator);
    audited(&[&a, &b], &["account", "balance > 100"]);
    audited(&[&a, &b], &["account", "/rich"]);
    restores(&operator);
    tenants(&operator);

    b.kill();
    // On a busy machine the other node may miss the deadline too.
    let without_b = |line: &str, said: &str| {
        let is_so =
            |ran: &Ran| ran.stderr.contains(said) && ran.stderr.contains("`b`") && !ran.stderr.contains("node `a`");
        testkit::until(line, || Some(operator.run(line)).filter(is_so)).ends(1)
    };
    let lacks = without_b("actor list account --format csv --deadline 1s", "0-2047");
    assert_eq!(lacks.says("--partial").stdout, "");
    let part = without_b("actor list account --partial --json --deadline 2s", "is incomplete").json();
    assert_eq!((&part["complete"], &part["lacking"][0]["shards"]), (&json!(false), &json!([[0, 2048]])), "{part}");
    assert!((1..ACCOUNTS).contains(&(part["actors"].as_array().unwrap().len() as u64)), "{part}");
    without_b("actor export --out part --deadline 1s", "nothing was exported");
    assert!(fs::read_dir(folder).unwrap().all(|entry| !entry.unwrap().file_name().to_string_lossy().contains("part")));
}

fn lists(user: &User) {
    let negative = user.run("actor list account --where 'balance < 0' --sort balance --limit 20").ends(0).stdout;
    let words: Vec<Vec<&str>> = negative.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(words[0], ["_key", "_handled", "_faults", "balance", "operations"]);
    assert_eq!((words.len(), words[1][3], &words[2][..]), (3, "-7", &["alice", "1", "0", "-5", "1"][..]));
    let first = user.run("actor list account").ends(0).prints("the first 100 of 152 actors: --limit").stdout;
    assert!(first.lines().count() == 102 && first.lines().nth(1).unwrap().starts_with("1000 "), "{first}");

    let csv = user.run("actor list account --columns _name,balance --format csv").ends(0).stdout;
    let lines: Vec<&str> = csv.lines().collect();
    assert!(lines.len() == 153 && lines[0] == "_name,balance" && lines.contains(&"alice,-5"), "{csv}");
    let formula = lines.iter().find(|line| line.ends_with(",-7")).unwrap();
    assert!(!formula.trim_start_matches('"').starts_with('='), "{formula}");

    let plain = user.run("actor list account --where 'balance = -7' --columns _name --format csv --bom --no-escape");
    assert!(plain.stdout.starts_with("\u{feff}_name\n") && !plain.stdout.contains('\''), "{}", plain.stdout);

    let richest = user.json("actor list account --sort -balance --limit 2 --columns _key,balance");
    assert_eq!(richest["actors"], json!([{"_key": 1149, "balance": 150}, {"_key": 1148, "balance": 149}]));
    assert_eq!((&richest["matching"], &richest["complete"]), (&json!(152), &json!(true)));
    assert_eq!(user.count("account --where '-6 < balance'"), 151);
    user.run("actor list rod").ends(0).prints("no actor of `rod` exists");

    // Repeat more times than the number of snapshots that a node keeps open.
    for _ in 0..9 {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let args = user.args("actor list account --format jsonl");
        assert_eq!(Ran::of(command(user.folder, &args).stdout(writer), &args).ends(0).stderr, "");
    }
}

fn wrong_input(user: &User) {
    for (line, says) in [
        ("actor list acount", "did you mean `account`?"),
        ("actor list account --where 'balanse < 0'", "`balance`"),
        ("actor count account --where 'balance <'", "--where for `account`"),
        ("actor tell account alice@example.com Read", "hash:alice@example.com"),
        ("actor ask account 65 Read", "write `number:65` or `name:A`"),
        ("actor ask account 007 Read", "write `7` for the number, or `name:007`"),
        ("actor list account --sort size", "--sort for `account`"),
        ("actor changes account --columns size", "--columns for `account`"),
        ("actor list account --json --format csv", "use only one"),
        ("actor list account --bom", "add --format csv"),
        ("actor changes account --start soon", "Write now, all, or a cursor"),
        ("actor list account --tenant shop", "no tenant `shop`"),
        ("actor changes account --cursor a.toml", "contains no cursor"),
        ("actor export account --out friday", "is not empty"),
        ("actor import friday", "it is a backup"),
        ("actor delete account", "<KEY|--where <FILTER>|--all>"),
        ("actor delete account alice --all", "cannot be used with"),
        ("actor delete --all --yes", "needs a type or a tenant"),
        ("actor delete account --where '' --yes", "--where for `account`"),
        ("cluster restore friday --type acount", "did you mean `account`?"),
        ("cluster restore friday --where 'balance < 0'", "--type"),
    ] {
        user.run(line).ends(2).says(says);
    }
}

fn changes(user: &User) {
    let line = "actor changes account --where 'balance < 0' --unmatched --columns balance --cursor place";
    let following = user.follow(&format!("{line} --format csv"));
    assert_eq!(following.next(), "_change,_shards,_key,_name,balance");
    user.deposit("7", -1);
    assert_eq!(following.next(), "changed,,7,7,-1");
    user.deposit("7", 1);
    assert_eq!(following.next(), "unmatched,,7,7,");
    following.end(Signal::INT);

    // Changes made while the feed is interrupted are not skipped.
    user.json("actor delete account 7 --yes");
    let following = user.follow(&format!("{line} --json"));
    let deleted = json!({"_change": "deleted", "_key": 7, "_name": null});
    while serde_json::from_str::<Value>(&following.next()).unwrap() != deleted {}
    following.end(Signal::TERM);

    let following = user.follow("actor changes account --where 'balance = -5' --columns balance --all");
    assert!(following.next().starts_with("reset      shards "));
    while following.next() != "changed    alice  balance=-5" {}
    while following.next() != "copied" {}
}

#[test]
fn a_cursor_waits_for_the_reader_and_knows_its_filter() {
    let folder = scratch();
    let node = start(folder.path(), "a", CONFIG, None);
    let user = User::operator(folder.path(), &node);
    assert_eq!((user.deposit("rich", 500), user.deposit("poor", 5), user.count("account")), (500, 5, 2));
    let line = |filter: &str| format!("actor changes account --start all --where '{filter}' --cursor place --json");
    let until_copied = |following: &Following| {
        let lines = std::iter::repeat_with(|| following.next()).take_while(|line| line != r#"{"_change":"copied"}"#);
        lines.collect::<String>()
    };

    // The reader fails after one byte, when the whole copy is in the pipe.
    let (mut reader, writer) = std::io::pipe().unwrap();
    let narrow = line("balance > 100");
    let process = command(user.folder, &user.args(&narrow)).stdout(writer).stderr(Stdio::null()).spawn().unwrap();
    let mut failing = Following { process, lines: channel().1 };
    let whole = user.follow(&narrow.replace("place", "other"));
    let bytes = until_copied(&whole).len() as u64;
    testkit::until("the copy is printed", || (rustix::io::ioctl_fionread(&reader).unwrap() > bytes + 10).then_some(()));
    reader.read_exact(&mut [0]).unwrap();
    drop(reader);
    assert_eq!(failing.process.wait().unwrap().code(), Some(0));
    let stored = || fs::read_to_string(user.folder.join("place")).unwrap();
    let (before, following) = (stored(), user.follow(&narrow));
    assert!(until_copied(&following).contains("rich"));
    testkit::until("the cursor has advanced", || (stored() != before).then_some(()));
    following.end(Signal::INT);

    let following = user.follow(&format!("{} --print-cursors", line("balance > 0")));
    assert!(until_copied(&following).contains("poor"));
    let progress: Value = serde_json::from_str(&following.next()).unwrap();
    let cursor = progress["_cursor"].as_str().unwrap();
    user.deposit("late", 1);
    let csv = "--format csv --columns balance --bom --no-escape";
    let resumed = user.follow(&format!("actor changes account --where 'balance > 0' --start {cursor} {csv}"));
    assert_eq!(resumed.next(), "\u{feff}_change,_shards,_key,_name,balance");
    while !resumed.next().ends_with(",late,1") {}
}

fn exports(user: &User) {
    assert_eq!(user.json("actor export account --where 'balance > 100' --out rich/")["actors"], 50);
    let delete = "actor delete account --where 'balance > 100'";
    user.run(delete).ends(2).says("50 actors of `account` would be deleted").says("--yes");
    assert_eq!(user.json(&format!("{delete} --yes"))["deleted"], 50);
    assert_eq!(user.deposit("1149", 1), 1);

    let (manifest, rows) = (user.folder.join("rich/export.json"), user.folder.join("rich/1-account.rows"));
    let (text, bytes) = (fs::read_to_string(&manifest).unwrap(), fs::read(&rows).unwrap());
    let refuses = |file: &Path, content: &[u8], code: i32, says: &str| {
        fs::write(file, content).unwrap();
        user.run("actor import rich --yes").ends(code).says(says);
    };
    refuses(&rows, &bytes[..bytes.len() - 1], 1, "50 actors take");
    refuses(&rows, &[&bytes[1..], &bytes[..1]].concat(), 1, "checksum does not match");
    fs::write(&rows, &bytes).unwrap();
    refuses(&manifest, &text.as_bytes()[..text.len() / 2], 1, "it is not JSON");
    refuses(&manifest, b"[]", 2, "is not an export");
    refuses(&manifest, text.replace("\"format\": 1", "\"format\": 2").as_bytes(), 1, "has format 2");
    refuses(&manifest, text.replace("1-account", "../rich/1-account").as_bytes(), 1, "not a name within the directory");
    let with_state = |from: &str, to: &str| {
        let mut changed: Value = serde_json::from_str(&text.replacen(from, to, 1)).unwrap();
        let of = &mut changed["types"][0];
        let schema: ringhold_actor::schema::Schema = serde_json::from_value(of["schema"].clone()).unwrap();
        of["layout_hash"] = format!("{:016x}", schema.layout_hash()).into();
        changed.to_string().into_bytes()
    };
    refuses(&manifest, &with_state("\"offset\": 8", "\"offset\": 4294967295"), 1, "does not describe an actor type");
    refuses(
        &manifest,
        &with_state("\"operations\"", "\"deposits\""),
        1,
        "a layout of `account` that the node does not know",
    );
    assert_eq!(user.count("account"), 103);

    fs::write(&manifest, format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
    user.run("actor import rich/").ends(2).says("50 actors of `account`").says("cluster `ringhold`").says("--yes");
    user.run("actor import rich/ --yes").ends(0).prints("49 created, 1 existed and kept their state");
    assert_eq!(user.count("account --where 'balance > 100'"), 49);
    assert_eq!(user.json("actor import rich --replace --yes")["replaced"], 50);
    assert_eq!(user.deposit("1149", 1), 151);
}

/// The backup was made right after shards had moved.
fn restores(user: &User) {
    user.json("actor delete account --where 'balance < 10' --yes");
    user.deposit("since", 1);
    user.run("cluster restore friday --type account").ends(2).says("152 actors of `account`").says("--yes");
    let some = user.json("cluster restore friday --type account --where 'balance < 0' --yes");
    assert_eq!((&some["created"], &some["replaced"]), (&json!(2), &json!(0)));
    user.run("cluster restore friday --type account --yes").ends(0).prints("9 created, 143 replaced");
    assert_eq!((user.count("account"), user.deposit("1149", 0), user.deposit("since", 0)), (153, 150, 1));
}

fn tenants(operator: &User) {
    operator.json("cluster tenant shop --yes");
    let (shop, observer) = (operator.with_role("shop", "use"), operator.with_role("default", "observe"));
    assert_eq!((shop.deposit("alice", 9), shop.count("account"), observer.count("account")), (9, 1, 153));
    shop.json("actor ask counter 1 Read");
    shop.run("actor list account --tenant default").ends(1).says("only clients of the tenant `default`");
    observer.run("actor count account --tenant shop").ends(1).says("`operate`");
    observer.run("actor delete account --all --yes").ends(1).says("needs the role `use`");
    observer.run("actor import rich --yes").ends(1).says("needs the role `use`");
    shop.run("actor import rich --yes").ends(1).says("the export belongs to tenant `default`: `--tenant shop`");

    let exported = operator.json("actor export --tenant shop --out shop");
    assert_eq!((&exported["actors"], &exported["left_out"]), (&json!(1), &json!(["counter"])));
    operator.json("cluster backup saturday");
    operator.run("actor delete counter --all --tenant shop --yes").ends(2).says("all tenants share its actors");
    assert_eq!(operator.json("actor delete --tenant shop --all --yes")["deleted"], 1);
    assert_eq!((shop.count("account"), shop.count("counter")), (0, 1));
    assert_eq!(operator.json("actor import shop --yes")["tenant"], "shop");
    assert_eq!(shop.deposit("alice", 1), 10);
    let restored = operator.json("cluster restore saturday --type account --tenant shop --yes");
    assert_eq!((&restored["replaced"], &restored["other_tenants"]), (&json!(1), &json!({"default": 153})));
    assert_eq!((shop.deposit("alice", 0), operator.deposit("alice", 0)), (9, -5));
}

#[test]
fn one_type_of_the_backup_of_every_release_is_restored() {
    let folder = scratch();
    let node = start(folder.path(), "a", CONFIG, None);
    each_release(|release, folder| {
        unpack(&release.join("backup.tar.gz"), folder);
        let user = User::operator(folder, &node);
        assert_eq!(user.json("cluster restore b --type counter --yes")["created"], 12);
        let all = user.json("actor list counter --sort _key --columns count");
        assert_eq!(all["actors"], (1..=12).map(|key| json!({"count": key * key})).collect::<Value>());
        assert_eq!((user.count("account"), &user.json("actor delete counter --all --yes")["deleted"]), (0, &json!(12)));

        // The shards of counters 1 and 2 have left and come back since the checkpoint, without counter 2.
        add_adoption(&folder.join("b"), &[Key(1), Key(2)], Key(1), 77);
        assert_eq!(user.json("cluster restore b --type counter --where '_key < 4' --yes")["created"], 2);
        let all = user.json("actor list counter --sort _key --columns count");
        assert_eq!(all["actors"], json!([{"count": 77}, {"count": 9}]));
        user.json("actor delete counter --all --yes");
    });
}

/// Adds an adoption of these keys' shards, with one counter, to the first device of a backup. A real backup contains an
/// adoption only if the backup starts within milliseconds of a move.
fn add_adoption(folder: &Path, keys: &[Key], counter: Key, count: u64) {
    const ADOPTION: u8 = 15;
    let (number, shards): (u64, ShardSet) = (1_000, keys.iter().map(|key| shard_of(*key)).collect());
    let mut bytes = Vec::new();
    checkpoint::push_node(&mut bytes, ADOPTION, &[&number.to_le_bytes()[..], &[0; 8], &shards.to_bytes()].concat());
    let id = ActorId::new(TypeId::of("counter"), counter);
    checkpoint::push_actor(&mut bytes, id, 1, 0, 8).copy_from_slice(&count.to_le_bytes());

    let (file, contents) = (folder.join("device-0.ckpt"), folder.join("backup.json"));
    let mut writer = backup::Writer::begin(Vec::new(), 0).unwrap();
    backup::read(&mut fs::File::open(&file).unwrap(), 0, &mut |item| Ok(writer.put(item)?)).unwrap();
    writer.put(&Item::Adoption { number, last: true, bytes }.to_bytes()).unwrap();
    let (bytes, sum) = writer.end().unwrap();
    fs::write(file, bytes).unwrap();

    let mut value: Value = serde_json::from_slice(&fs::read(&contents).unwrap()).unwrap();
    value["devices"][0]["bytes"] = sum.bytes.into();
    value["devices"][0]["crc32"] = format!("{:08x}", sum.crc32).into();
    let text = format!("{value:#}");
    let (text, _) = text.rsplit_once(",\n  \"crc32\"").unwrap();
    fs::write(contents, format!("{text},\n  \"crc32\": \"{:08x}\"\n}}\n", backup::crc32(text.as_bytes()))).unwrap();
}

#[test]
fn a_device_without_checkpoints_is_named() {
    let folder = scratch();
    let node = start(folder.path(), "a", &format!("{CONFIG}enabled = \"off\"\n"), None);
    let user = User::operator(folder.path(), &node);
    for line in ["actor list account", "actor count account", "actor export --out all"] {
        assert_eq!(user.run(line).ends(1).says("cpu0").says("checkpoints").stdout, "");
    }
}
