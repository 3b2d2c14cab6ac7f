//! Checks that this binary accepts the commands and configurations in `deploy/`.

use std::path::{Path, PathBuf};
use std::process::Command as Process;

use clap::Parser;
use ringhold_actor::trial::skipped;

use super::Cli;
use crate::config::{Config, Overrides};

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy")
}

fn text(file: &str) -> String {
    std::fs::read_to_string(folder().join(file)).unwrap()
}

#[track_caller]
fn takes(arguments: &[&str]) {
    let program = ["ringhold"].iter().chain(arguments);
    if let Err(error) = Cli::try_parse_from(program) {
        panic!("{arguments:?}: {error}");
    }
}

/// Returns the lists after a word: `CMD ["a", "b"]`.
fn lists(text: &str, word: &str) -> Vec<Vec<String>> {
    let lists = text.lines().filter_map(|line| line.split_once(word)?.1.trim().strip_prefix('['));
    lists.map(|list| serde_json::from_str(&format!("[{list}")).unwrap_or_else(|e| panic!("{list}: {e}"))).collect()
}

#[test]
fn the_container_and_the_unit_say_what_the_command_line_takes() {
    let commands = lists(&text("Containerfile"), "CMD ");
    assert_eq!(commands.len(), 2, "its check, and what it runs");
    for command in &commands {
        let arguments: Vec<&str> = command.iter().map(String::as_str).collect();
        takes(arguments.strip_prefix(&["ringhold"]).unwrap_or(&arguments));
    }
    let unit = text("ringhold.service");
    let run: Vec<&str> = unit.lines().filter_map(|line| line.strip_prefix("ExecStart=")).collect();
    assert_eq!(run.len(), 1);
    let arguments: Vec<&str> = run[0].split_whitespace().skip(1).collect();
    takes(&arguments);
}

#[test]
fn containers_are_told_how_long_they_have_to_stop() {
    let compose = text("compose.yaml");
    let after = |word: &str| compose.split_once(word).unwrap().1.split(['\n', '}']).next().unwrap().trim().to_string();
    assert_eq!(after("stop_grace_period:"), after("RINGHOLD_STOP_TIMEOUT:"));
    // The default of `docker run`.
    assert!(text("Containerfile").contains("\nENV RINGHOLD_STOP_TIMEOUT=10s\n"));
}

#[test]
fn an_image_is_built_of_the_crates_and_of_no_data_folder() {
    let read = |file: &str| std::fs::read_to_string(folder().join("..").join(file)).unwrap();
    let (ignored, workspace) = (read(".dockerignore"), read("Cargo.toml").parse::<toml::Table>().unwrap());
    let rules: Vec<&str> = ignored.lines().filter(|line| !line.starts_with('#')).collect();
    assert_eq!(rules[0], "*", "all but what is named");
    for member in workspace["workspace"]["members"].as_array().unwrap() {
        let folder = member.as_str().unwrap().split('/').next().unwrap();
        assert!(rules.contains(&&*format!("!{folder}")), "{folder} is a crate's");
    }
    let last = rules.iter().rposition(|rule| rule.starts_with('!')).unwrap();
    for never in ["**/target", "**/ringhold-data", "**/*.key"] {
        assert!(rules[last..].contains(&never), "{never}");
    }
}

#[test]
fn example_configurations_are_valid() {
    for file in ["ringhold.toml", "packages/ringhold.toml", "gpu.toml", "mixed.toml"] {
        if let Err(problems) = Config::load(Some(&folder().join(file)), &Overrides::default()) {
            panic!("{file}: {problems}");
        }
    }
}

#[test]
fn examples_of_one_cluster_agree_on_what_its_nodes_must() {
    let load = |file: &str| Config::load(Some(&folder().join(file)), &Overrides::default()).unwrap();
    let (gpu, mixed) = (load("gpu.toml"), load("mixed.toml"));
    assert!(mixed.node.join.contains(gpu.node.advertise.as_ref().unwrap()), "they are of one");
    assert_eq!(gpu.actors.fast, mixed.actors.fast);
    assert_eq!((gpu.node.lease, gpu.node.cluster), (mixed.node.lease, mixed.node.cluster));
}

#[test]
#[ignore = "needs systemd"]
fn systemd_takes_the_unit() {
    let place = tempfile::tempdir().unwrap();
    let unit = place.path().join("ringhold.service");
    // The binary may be installed elsewhere, or not at all, on this machine.
    std::fs::write(&unit, text("ringhold.service").replace("ExecStart=ringhold", "ExecStart=/bin/true")).unwrap();
    match Process::new("systemd-analyze").arg("verify").arg(&unit).output() {
        Err(e) => skipped(format!("there is no systemd-analyze here ({e})")),
        Ok(output) => {
            let said = String::from_utf8_lossy(&output.stderr);
            let about_it: Vec<&str> = said.lines().filter(|line| line.contains("ringhold.service")).collect();
            assert!(about_it.is_empty(), "{said}");
        }
    }
}
