//! Deletes, empties and corrupts each kind of file in a data directory. `storage verify` must notice, and the node must either
//! serve all answered data, or refuse with advice that leads to it.

use std::fs;
use std::os::unix::fs::FileExt;

use super::disks::{NAMES, add_at, restart_all, three};
use super::*;
use crate::testkit::used_bytes;

/// The count that the clients have been told.
const ANSWERED: u64 = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Delete,
    Empty,
    Corrupt,
}

/// The step that an operator must take before the node serves again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Remedy {
    Nothing,
    Rejoin,
    Recover,
    Restore,
    Token,
}
use Remedy::{Nothing, Recover, Rejoin, Restore, Token};

/// A kind of file, and the remedies for a single node and for a member of three. `*` stands for any text. A name that ends
/// with `/` is a whole directory.
const KINDS: [(&str, Remedy, Remedy); 32] = [
    ("VERSION", Nothing, Nothing),
    ("NODE_ID", Nothing, Nothing),
    ("MEMBER", Nothing, Nothing),
    ("LOCK", Nothing, Nothing),
    ("audit.log", Nothing, Nothing),
    ("issued.log", Nothing, Nothing),
    ("control/", Recover, Rejoin),
    ("control/sled/db", Recover, Rejoin),
    ("control/sled/conf", Nothing, Nothing),
    ("control/sled/snap.*", Nothing, Nothing),
    ("control/SYNCED", Nothing, Nothing),
    ("checkpoints/", Restore, Nothing),
    ("checkpoints/sled/db", Restore, Nothing),
    ("checkpoints/sled/conf", Nothing, Nothing),
    ("checkpoints/sled/snap.*", Nothing, Nothing),
    ("checkpoints/SYNCED", Nothing, Nothing),
    ("checkpoints/log/*", Restore, Nothing),
    ("checkpoints/*.committed", Nothing, Nothing),
    ("dead-letters/", Nothing, Nothing),
    ("dead-letters/db", Nothing, Nothing),
    ("dead-letters/conf", Nothing, Nothing),
    ("dead-letters/snap.*", Nothing, Nothing),
    ("tls/ca.key", Nothing, Nothing),
    ("tls/ca.pem", Nothing, Nothing),
    ("tls/node.pem", Nothing, Nothing),
    ("tls/node.key", Nothing, Nothing),
    ("tls/operator.*", Nothing, Nothing),
    ("tls/client.*", Nothing, Nothing),
    // These are on a member that lacks the authority's key.
    ("../b/tls/", Nothing, Token),
    ("../b/tls/ca.pem", Nothing, Token),
    ("../b/tls/node.pem", Nothing, Token),
    ("../b/tls/node.key", Nothing, Token),
];

/// Returns whether a fault leaves a directory that a healthy node may have too: the lock has no content that matters, and sled
/// has no snapshot before it is opened for the second time.
fn leaves_no_trace(kind: &str, fault: Fault) -> bool {
    kind == "LOCK" || kind.ends_with("snap.*") && fault == Fault::Delete
}

/// Returns the files below a directory.
fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

fn is_of_kind(file: &Path, directory: &Path, kind: &str) -> bool {
    let name = file.strip_prefix(directory).unwrap().to_str().unwrap();
    kind.split_once('*').map_or(name == kind, |(start, end)| name.starts_with(start) && name.ends_with(end))
}

fn apply(fault: Fault, directory: &Path, kind: &str) {
    if kind.ends_with('/') && fault == Fault::Delete {
        return fs::remove_dir_all(directory.join(kind)).unwrap();
    }
    let mut found = files(directory);
    found.retain(|file| {
        is_of_kind(file, directory, kind) || kind.ends_with('/') && file.starts_with(directory.join(kind))
    });
    assert!(!found.is_empty(), "there is no {kind}");
    for file in found {
        let used = used_bytes(&fs::read(&file).unwrap());
        let open = || fs::OpenOptions::new().write(true).open(&file).unwrap();
        match fault {
            Fault::Delete => fs::remove_file(&file).unwrap(),
            Fault::Empty => open().set_len(0).unwrap(),
            Fault::Corrupt => {
                (used / 4..used).step_by(256).for_each(|at| open().write_all_at(&[0xff; 4], at as u64).unwrap())
            }
        }
    }
}

/// Runs a command on the data directory of a stopped node.
fn offline(place: &Place, name: &str, args: &[&str]) -> (i32, String, String) {
    let config = place.folder(&format!("{name}.toml"));
    testkit::run(ringhold().args(args).arg("--config").arg(config).arg("--data-dir").arg(place.folder(name)))
}

/// Returns killed nodes that have every kind of file, with a backup, and a copy of each directory in `NAME.saved`.
fn prepare(names: &[&str]) -> Place {
    let place = Place::new();
    let is_single = names.len() == 1;
    let nodes = if is_single { vec![place.start("a", &[])] } else { three(&place).into() };
    nodes[0].json(&["cluster", "certificate", "--role", "use", "--out", place.folder("issued").to_str().unwrap()]);
    audited(&nodes[0], |lines| lines.iter().find(|line| !line["issued"].is_null()).map(drop));
    // The rod has no such cell, so the message becomes a dead letter.
    nodes[0].json(&[
        "actor",
        "tell",
        "rod",
        "1",
        r#"{"Warm": {"cell": 5000, "millidegrees": 1}}"#,
        "--deadline",
        "60s",
    ]);
    testkit::until("the letter is stored", || {
        (fs::metadata(place.folder("a/dead-letters/db")).ok()?.len() > 0).then_some(())
    });
    drop(nodes);
    let nodes = if is_single { vec![place.start("a", &[])] } else { restart_all(&place).into() };
    nodes[0].until("all copies", |status| in_sync(status).len() == names.len());
    (1..=ANSWERED).for_each(|count| assert_eq!(add_at(&nodes[0]), count));
    nodes[0].json(&["cluster", "backup", place.folder("backup").to_str().unwrap(), "--deadline", "60s"]);
    drop(nodes);
    for name in names {
        let (code, _, stderr) = offline(&place, name, &["storage", "verify"]);
        assert_eq!(code, 0, "{stderr}");
        copy(&place.folder(name), &place.folder(&format!("{name}.saved")));
    }
    let directory = place.folder("a");
    let is_tried = |file: &PathBuf| KINDS.iter().any(|(kind, ..)| is_of_kind(file, &directory, kind));
    // A kill may leave a temporary file.
    let is_temporary = |file: &PathBuf| file.ends_with("MEMBER.new") || file.ends_with("DISK_PROBE");
    assert_eq!(files(&directory).iter().find(|file| !is_tried(file) && !is_temporary(file)), None);
    place
}

/// Starts a node, and returns it once it serves. Otherwise stops it, and returns its advice.
fn serve_or_advise(place: &Place, name: &str, is_single: bool) -> Result<Node, String> {
    let mut node = place.start_waiting(name);
    let advice = testkit::until("the node serves or refuses", || {
        let has_exited = node.process.try_wait().unwrap().is_some();
        let log = node.log();
        // Other members may only be late.
        if has_exited || is_single && log.contains("Restore a backup, or run") {
            return Some(Some(log));
        }
        log.contains(" listens on ").then_some(None)
    });
    advice.map_or(Ok(node), Err)
}

/// Follows a node's advice, and starts the node. `other` is another running member.
fn follow(place: &Place, name: &str, advice: &str, other: Option<&Node>) -> (Remedy, Node) {
    let succeeds = |args: &[&str]| {
        let (code, stdout, stderr) = offline(place, name, args);
        assert_eq!(code, 0, "{args:?}: {stdout}{stderr}");
    };
    if let Some(other) = other.filter(|_| advice.contains("--token FILE")) {
        let _ = fs::remove_dir_all(place.folder(name).join("tls"));
        let address = advice.split("--join ").nth(1).unwrap().split(' ').next().unwrap();
        return (Token, place.start(name, &["--join", address, "--token", place.token(name, other).to_str().unwrap()]));
    }
    let remedy = if advice.contains("Restore a backup") {
        fs::remove_dir_all(place.folder(name)).unwrap();
        succeeds(&["cluster", "restore", place.folder("backup").to_str().unwrap()]);
        Restore
    } else {
        assert!(advice.contains("`ringhold node rejoin`"), "no advice: {advice}");
        match offline(place, name, &["node", "rejoin"]) {
            (0, ..) => Rejoin,
            (_, _, stderr) => {
                assert!(stderr.contains("Run `ringhold cluster recover`"), "{stderr}");
                succeeds(&["cluster", "recover", "--yes"]);
                Recover
            }
        }
    };
    (remedy, place.start(name, &[]))
}

fn try_every_kind(names: &[&str], fault: Fault) {
    let (place, is_single) = (prepare(names), names.len() == 1);
    for (kind, alone, among_three) in KINDS {
        let (victim, kind) = kind.strip_prefix("../b/").map_or(("a", kind), |kind| ("b", kind));
        if !names.contains(&victim) {
            continue;
        }
        println!("{fault:?} {kind} of `{victim}`");
        names.iter().for_each(|name| copy(&place.folder(&format!("{name}.saved")), &place.folder(name)));
        apply(fault, &place.folder(victim), kind);
        let (code, _, stderr) = offline(&place, victim, &["storage", "verify"]);
        assert_eq!(code, i32::from(!leaves_no_trace(kind, fault)), "{stderr}");

        let others: Vec<Node> =
            names.iter().filter(|name| **name != victim).map(|name| place.start_waiting(name)).collect();
        let (remedy, node) = match serve_or_advise(&place, victim, is_single) {
            Ok(node) => (Nothing, node),
            Err(advice) => {
                others.iter().for_each(|other| drop(other.until("a quorum", |_| true)));
                follow(&place, victim, &advice, others.first())
            }
        };
        assert_eq!(remedy, if is_single { alone } else { among_three }, "{}", node.log());
        assert_eq!(add_at(&node), ANSWERED + 1, "{}", node.log());
        if !is_single {
            let is_whole = |status: &Value| three_voters(status) && in_sync(status).len() == 3;
            others[0].until("the cluster is whole", is_whole);
            assert_eq!(add_at(&others[0]), ANSWERED + 2, "there is one cluster");
        }
        if kind != "tls/ca.key" {
            node.json(&["cluster", "token"]);
        }
        assert!(!node.log().contains("panicked"), "{}", node.log());
    }
}

macro_rules! tests {
    ($($name:ident: $nodes:expr, $fault:ident;)*) => {$(
        #[test]
        #[ignore = "slow"]
        fn $name() {
            try_every_kind(&NAMES[..$nodes], Fault::$fault);
        }
    )*};
}

tests! {
    a_single_node_survives_each_deleted_file: 1, Delete;
    a_single_node_survives_each_emptied_file: 1, Empty;
    a_single_node_survives_each_corrupted_file: 1, Corrupt;
    a_member_of_three_survives_each_deleted_file: 3, Delete;
    a_member_of_three_survives_each_emptied_file: 3, Empty;
    a_member_of_three_survives_each_corrupted_file: 3, Corrupt;
}

#[test]
#[ignore = "slow"]
fn a_member_that_rejoins_keeps_the_only_copy_of_its_device() {
    let place = Place::new();
    let a = place.start("a", &[]);
    a.json(&["cluster", "settings", "replication_factor=1", "--yes"]);
    let (b, _c) = (place.join("b", &a), place.join("c", &a));
    a.until("three voters", three_voters);
    (1..=ANSWERED).for_each(|count| assert_eq!(add_at(&a), count));
    assert!(offline(&place, "a", &["node", "rejoin", "--yes"]).2.contains("is in use"));
    a.stop();
    let (code, _, stderr) = offline(&place, "a", &["node", "rejoin"]);
    assert!(code == 2 && stderr.contains("can still be read"), "{stderr}");
    assert_eq!(offline(&place, "a", &["node", "rejoin", "--yes"]).0, 0);
    let a = place.start("a", &[]);
    assert_eq!(add_at(&b), ANSWERED + 1, "{}", a.log());
    b.until("three voters again", three_voters);
    a.kill();
    assert_eq!(add_at(&place.start("a", &[])), ANSWERED + 2, "the next start is an ordinary one");
}

#[test]
#[ignore = "slow"]
fn a_member_without_its_raft_log_and_its_view_founds_no_cluster() {
    let place = Place::new();
    add_at(&place.start("a", &[]));
    ["control/", "MEMBER"].iter().for_each(|kind| apply(Fault::Delete, &place.folder("a"), kind));
    assert!(place.refused("a", &[]).contains("has been a member of a cluster"));
    let (code, _, stderr) = offline(&place, "a", &["node", "rejoin"]);
    assert!(code == 1 && stderr.contains("`ringhold storage export`"), "{stderr}");
    let file = place.folder("export");
    offline(&place, "a", &["storage", "export", file.to_str().unwrap()]);
    fs::remove_dir_all(place.folder("a")).unwrap();
    offline(&place, "a", &["storage", "import", file.to_str().unwrap()]);
    assert_eq!(add_at(&place.start("a", &[])), 2);
}

/// A library that fails every sync of a file below `checkpoints/` while the file `$SYNCS_FAIL` exists.
const FAIL_SYNCS: &str = r#"
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>
static int failing(long call, int file) {
    char link[64], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (access(getenv("SYNCS_FAIL"), F_OK) || readlink(link, path, sizeof path - 1) < 0 || !strstr(path, "/checkpoints/"))
        return syscall(call, file);
    errno = EIO;
    return -1;
}
int fsync(int file) { return failing(SYS_fsync, file); }
int fdatasync(int file) { return failing(SYS_fdatasync, file); }
"#;

#[test]
#[ignore = "slow"]
fn failing_syncs_delay_replies_and_cause_no_panic() {
    let place = Place::new();
    let (source, library, fails) = (place.folder("fail.c"), place.folder("fail.so"), place.folder("fails"));
    fs::write(&source, FAIL_SYNCS).unwrap();
    testkit::compile_library(&source, &library, &[]);
    let mut command = place.command("a", &[]);
    command.env("LD_PRELOAD", &library).env("SYNCS_FAIL", &fails);
    let a = Node::spawn(&mut command, place.folder("a.log"), place.folder("a")).unwrap();
    assert_eq!(add_at(&a), 1);
    fs::write(&fails, "").unwrap();
    assert_eq!(a.run(&["actor", "ask", "counter", "7", "\"Read\"", "--deadline", "4s"]).0, DEADLINE);
    fs::remove_file(&fails).unwrap();
    assert_eq!(add_at(&a), 2, "{}", a.log());
    let log = a.stop();
    assert!(log.contains("could not sync") && !log.contains("panicked"), "{log}");
}
