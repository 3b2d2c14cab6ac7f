//! The command line from a user's point of view: the real binary, its exit codes, stdout and stderr.

mod check;
mod devices;
mod growing;
mod load;
mod node;
mod outcomes;
mod released;
mod released_clusters;
mod released_features;
mod source;
mod start;
mod storage;
mod tables;
mod waiting;

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::testkit;

/// Returns a `ringhold` command that runs in this directory.
fn command(folder: &Path, args: &[&str]) -> Command {
    let mut command = testkit::ringhold();
    command.args(args).current_dir(folder);
    command
}

/// Runs the command to completion.
fn run(folder: &Path, args: &[&str]) -> Ran {
    Ran::of(&mut command(folder, args), args)
}

/// The outcome of a command.
struct Ran {
    args: String,
    code: i32,
    stdout: String,
    stderr: String,
}

impl Ran {
    fn of(command: &mut Command, args: &[&str]) -> Ran {
        let (code, stdout, stderr) = testkit::run(command);
        Ran { args: args.join(" "), code, stdout, stderr }
    }

    #[track_caller]
    fn ends(self, code: i32) -> Ran {
        assert_eq!(self.code, code, "{}\n{}\n{}", self.args, self.stdout, self.stderr);
        self
    }

    #[track_caller]
    fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|e| panic!("{}: {e}: {}", self.args, self.stdout))
    }

    #[track_caller]
    fn says(self, text: &str) -> Ran {
        assert!(self.stderr.contains(text), "{}: no `{text}` in\n{}", self.args, self.stderr);
        self
    }

    #[track_caller]
    fn prints(self, text: &str) -> Ran {
        assert!(self.stdout.contains(text), "{}: no `{text}` in\n{}", self.args, self.stdout);
        self
    }
}

fn scratch() -> tempfile::TempDir {
    tempfile::tempdir().unwrap()
}

#[test]
fn help_documents_commands_and_exit_codes() {
    let folder = scratch();
    let help = run(folder.path(), &["--help"]).ends(0);
    for word in ["demo", "node", "status", "devices", "actor", "config", "completions", "Exit codes:", "--json"] {
        assert!(help.stdout.contains(word), "{word}: {}", help.stdout);
    }
    run(folder.path(), &["--version"]).ends(0).prints("ringhold 0.");
    run(folder.path(), &[]).ends(2);
    run(folder.path(), &["sql", "SELECT 1"]).ends(2).says("python -m ringhold sql");
    run(folder.path(), &["stauts"]).ends(2).says("status");
    run(folder.path(), &["status", "--deadline", "soon"]).ends(2).says("500ms, 5s, 1m");
}

#[test]
fn the_default_configuration_is_documented_and_valid() {
    let folder = scratch();
    let text = run(folder.path(), &["config", "default"]).ends(0).stdout;
    fs::write(folder.path().join("node.toml"), &text).unwrap();
    run(folder.path(), &["config", "check", "node.toml"]).ends(0).prints("no errors");
    run(folder.path(), &["config", "check"]).ends(0);
    let json = run(folder.path(), &["config", "default", "--json"]).ends(0).json();
    assert_eq!(json["queues"]["slot_bytes"], 128);
    assert_eq!(json, toml::from_str::<Value>(&text).unwrap());
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "checking makes nothing");
}

#[test]
fn all_errors_of_a_configuration_are_listed_with_field_value_rule_and_fix() {
    let folder = scratch();
    let text = "[queues]\nslot_bytes = 100\noverflow = \"blok\"\nslots = 1\n\n[actors]\nthreads_per_actor = 2000\n";
    fs::write(folder.path().join("node.toml"), text).unwrap();
    let ran = run(folder.path(), &["config", "check", "node.toml"]).ends(2).says("the configuration has 4 errors");
    let expected =
        "node.toml:2: queues.slot_bytes = 100\n  rule: a power of two from 64 to 4096\n  fix:  write 128 (or 64)";
    let ran = ran.says(expected).says("node.toml:3: queues.overflow = \"blok\"").says("node.toml:4: queues.slots = 1");
    ran.says("node.toml:7: actors.threads_per_actor = 2000");

    let json = run(folder.path(), &["config", "check", "node.toml", "--json"]).ends(2).json();
    assert_eq!(json["valid"], false);
    let problems = json["problems"].as_array().unwrap();
    assert_eq!(problems.len(), 4);
    for problem in problems {
        for part in ["field", "line", "value", "rule", "fix"] {
            assert!(!problem[part].is_null(), "{part} of {problem}");
        }
    }
    // A node also refuses to start with this configuration, with the same message.
    run(folder.path(), &["node", "start", "--config", "node.toml"]).ends(2).says(expected);
}

#[test]
fn a_configuration_that_cannot_be_read_is_an_error_with_a_name() {
    let folder = scratch();
    run(folder.path(), &["config", "check", "none.toml"]).ends(2).says("none.toml cannot be read: No such file");
    run(folder.path(), &["config", "check", "."]).ends(2).says("Is a directory");
    fs::write(folder.path().join("bad.toml"), b"\xff").unwrap();
    run(folder.path(), &["config", "check", "bad.toml"]).ends(2).says("line 1 holds bytes that are not UTF-8");
    let json = run(folder.path(), &["config", "check", "none.toml", "--json"]).ends(2).json();
    assert_eq!((&json["error"]["kind"], &json["error"]["exit_code"]), (&"usage".into(), &2.into()));
}

#[test]
fn a_configuration_is_checked_from_stdin() {
    let folder = scratch();
    fs::write(folder.path().join("node.toml"), "[queues]\nslot_bytes = 100\n").unwrap();
    let check = |args: &[&str]| {
        let stdin = fs::File::open(folder.path().join("node.toml")).unwrap();
        Ran::of(command(folder.path(), args).stdin(stdin), args)
    };
    check(&["config", "check", "-"]).ends(2).says("line 2: queues.slot_bytes = 100");
    assert_eq!(check(&["config", "check", "-", "--json"]).ends(2).json()["problems"][0]["line"], 2);
}

#[test]
fn output_that_cannot_be_written_is_an_error_and_a_reader_that_is_gone_is_none() {
    let folder = scratch();
    let commands: [&[&str]; 5] = [
        &["config", "default"],
        &["config", "default", "--json"],
        &["completions", "bash"],
        &["--help"],
        &["--version"],
    ];
    for args in commands {
        let into = |stdout: Stdio| Ran::of(command(folder.path(), args).stdout(stdout), args);
        let full = fs::File::options().write(true).open("/dev/full").unwrap();
        into(full.into()).ends(1).says("cannot write the output to stdout: No space left on device");
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        assert_eq!(into(writer.into()).ends(0).stderr, "");
    }
}

#[test]
fn a_token_in_place_of_its_file_is_not_printed() {
    let folder = scratch();
    let token = format!("rhjt1-{}", "Ab_9".repeat(100));
    let attempts: [(i32, &[&str]); 4] = [
        (2, &["node", "start", "--join", "127.0.0.1:9", "--token", &token]),
        (2, &["node", "start", &token]),
        (4, &["--tls", &token, "status"]),
        (2, &["node", "start", "--config", &token]),
    ];
    for (code, args) in attempts {
        for json in [&[][..], &["--json"]] {
            let ran = run(folder.path(), &[args, json].concat()).ends(code);
            assert!(!ran.stderr.contains("Ab_9") && !ran.stdout.contains("Ab_9"), "{}{}", ran.stdout, ran.stderr);
        }
    }
    run(folder.path(), attempts[0].1).ends(2).says("--token takes a file with the token");
}

#[test]
fn completions_know_the_commands() {
    let folder = scratch();
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = run(folder.path(), &["completions", shell]).ends(0).stdout;
        assert!(script.contains("inspect") && script.contains("--data-dir") || shell == "fish", "{shell}");
    }
    run(folder.path(), &["completions", "csh"]).ends(2).says("possible values");
}

#[test]
fn without_a_node_every_command_says_so_and_how_to_start_one() {
    let folder = scratch();
    let commands: [&[&str]; 6] = [
        &["status"],
        &["devices", "--address", "127.0.0.1:7420"],
        &["deadletter", "list"],
        &["actor", "types"],
        &["actor", "ask", "account", "alice", "Read"],
        &["actor", "inspect", "account", "alice"],
    ];
    for command in commands {
        let args = [command, &["--deadline", "300ms", "--json"]].concat();
        let ran = run(folder.path(), &args).ends(3).says("no node answers at 127.0.0.1:7420");
        let json = ran.says("ringhold node start").json();
        assert_eq!(json["error"]["kind"], "unreachable", "{json}");
    }
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0, "a client makes nothing");
}

#[test]
fn certificates_that_cannot_be_read_are_no_missing_node() {
    let folder = scratch();
    fs::write(folder.path().join("file"), "").unwrap();
    for place in ["--tls", "--data-dir"] {
        run(folder.path(), &["status", place, "file"]).ends(2).says("is a file and not a directory");
    }
}

#[test]
fn no_argument_takes_a_tilde_for_a_folder() {
    let folder = scratch();
    let commands: [&[&str]; 10] = [
        &["cluster", "certificate", "--role", "use", "--out=~/x"],
        &["status", "--data-dir=~/x"],
        &["status", "--tls=~/x"],
        &["status", "--config=~/x"],
        &["node", "start", "--token=~/x"],
        &["config", "check", "~/x"],
        &["cluster", "backup", "~/x"],
        &["cluster", "restore", "~/x"],
        &["storage", "export", "~/x"],
        &["storage", "import", "~/x"],
    ];
    for args in commands {
        run(folder.path(), args).ends(2).says("only a shell expands `~` to the home directory");
    }
}

#[test]
fn wrong_arguments_are_refused_before_any_node_is_asked() {
    let folder = scratch();
    run(folder.path(), &["actor", "ask", "account", "alice", "{\"Deposit\": {\"cents\": }}"])
        .ends(2)
        .says("the message is not valid JSON: expected value at line 1 column 23")
        .says("                      ^");
    run(folder.path(), &["actor", "ask", "account"]).ends(2).says("<KEY>");
    run(folder.path(), &["actor", "ask", "account", "7", "{\"Deposit\": {\"cents\": 5, \"cents\": 500}}"])
        .ends(2)
        .says("the message is ambiguous: the field `cents` is given twice");
    run(folder.path(), &["--address", "localhost", "status"]).ends(2).says("write \"localhost:7420\"");
    run(folder.path(), &["node", "start", "--listen", "7420"]).ends(2).says("an IP address and a port");
}
