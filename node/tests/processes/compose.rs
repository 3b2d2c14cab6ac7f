//! Runs `deploy/compose.yaml` without containers. Plain processes run the containers' commands, and use the host
//! network as the containers do.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use ringhold_actor::trial::skipped;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::testkit::PATIENCE;
use crate::testkit::net::{free_address, http};

/// The services that have a health check, and their ports.
const SERVICES: [&str; 4] = ["node-1", "node-2", "node-3", "gateway"];
const PORTS: [u16; 4] = [7420, 7421, 7422, 7481];

/// The compose file, with the local replacements for its volumes and addresses.
struct Composed {
    file: Value,
    folder: TempDir,
    /// Pairs of an address in the file and its local replacement.
    addresses: Vec<(String, String)>,
}

impl Composed {
    /// Returns `None` if no tool for reading the file is installed.
    fn new() -> Option<Composed> {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/compose.yaml");
        let read = "import json, sys, yaml; json.dump(yaml.safe_load(open(sys.argv[1])), sys.stdout)";
        let read = Command::new("python3").args(["-c", read]).arg(file).output().ok()?;
        let said = String::from_utf8_lossy(&read.stderr);
        if said.contains("ModuleNotFoundError") {
            return None;
        }
        let file = serde_json::from_slice(&read.stdout).unwrap_or_else(|e| panic!("{e}: {said}"));
        let addresses = PORTS.map(|port| (format!("127.0.0.1:{port}"), free_address().to_string())).into();
        let composed = Composed { file, folder: tempfile::tempdir().unwrap(), addresses };
        for volume in composed.file["volumes"].as_object().unwrap().keys() {
            std::fs::create_dir(composed.folder.path().join(volume)).unwrap();
        }
        Some(composed)
    }

    /// Returns a command as it would run in a service's container.
    fn command(&self, service: &str, words: &[Value]) -> Command {
        let volumes = self.file["services"][service]["volumes"].as_array().unwrap();
        let here = |word: &Value| {
            let mut word = word.as_str().unwrap().replace("$$", "$");
            for (there, here) in &self.addresses {
                word = word.replace(there, here);
            }
            for volume in volumes {
                let mut parts = volume.as_str().unwrap().split(':');
                let (volume, path) = (parts.next().unwrap(), parts.next().unwrap());
                word = word.replace(path, self.folder.path().join(volume).to_str().unwrap());
            }
            word
        };
        let words: Vec<String> = words.iter().map(here).collect();
        let binaries = Path::new(env!("CARGO_BIN_EXE_ringhold")).parent().unwrap();
        let path = format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).env("PATH", path).current_dir(self.folder.path()).stdin(Stdio::null());
        command
    }

    fn start(&self, service: &str) -> Container {
        let about = &self.file["services"][service];
        let ringhold = [json!("ringhold")];
        let entry = about["entrypoint"].as_array().map_or(&ringhold[..], Vec::as_slice);
        let log = std::fs::File::options().create(true).append(true).open(self.log(service)).unwrap();
        let mut command = self.command(service, &[entry, about["command"].as_array().unwrap()].concat());
        command.process_group(0).stdout(Stdio::null()).stderr(log);
        Container(command.spawn().unwrap())
    }

    fn log(&self, service: &str) -> std::path::PathBuf {
        self.folder.path().join(format!("{service}.log"))
    }

    /// Waits until the services pass their own health checks. A container that fails is restarted.
    fn wait_until_healthy(&self, nodes: &mut [Container]) {
        let since = Instant::now();
        for (at, name) in SERVICES.iter().enumerate() {
            let check = self.file["services"][name]["healthcheck"]["test"].as_array().unwrap();
            let (first, check) = check.split_first().unwrap();
            assert_eq!(first, "CMD");
            while !self.command(name, check).output().unwrap().status.success() {
                for (node, name) in nodes.iter_mut().zip(SERVICES) {
                    if node.0.try_wait().unwrap().is_some() {
                        *node = self.start(name);
                    }
                }
                let log = || std::fs::read_to_string(self.log(SERVICES[at])).unwrap();
                assert!(since.elapsed() < PATIENCE, "{name} is not ready: {}", log());
                std::thread::sleep(Duration::from_millis(100));
            }
        }
    }

    fn ask(&self, node: &str, args: &[&str]) -> Value {
        let words: Vec<Value> = ["ringhold"].iter().chain(args).map(|word| json!(word)).collect();
        let Output { status, stdout, stderr } = self.command(node, &words).output().unwrap();
        assert!(status.success(), "{args:?}: {}", String::from_utf8_lossy(&stderr));
        serde_json::from_slice(&stdout).unwrap()
    }
}

/// The processes of one container, killed when dropped.
struct Container(Child);

impl Container {
    fn signal(&self, signal: Signal) {
        // This fails only if the processes have already exited.
        let _ = kill_process_group(Pid::from_child(&self.0), signal);
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "slow"]
fn the_containers_are_a_cluster_which_its_clients_find_and_are_one_again_after_all_were_stopped() {
    let Some(composed) = Composed::new() else {
        return skipped("there is no python3 here that reads YAML");
    };
    for cents in [5, 10] {
        let tokens = composed.start("tokens");
        let mut nodes = SERVICES.map(|node| composed.start(node));
        composed.wait_until_healthy(&mut nodes);
        let asked = ["--json", "--deadline", "30s", "--address", "127.0.0.1:7420", "--data-dir", "/var/lib/ringhold"];
        let ask = |args: &[&str]| composed.ask("node-1", &[args, &asked].concat());
        let status = ask(&["cluster", "status"]);
        assert_eq!(status["nodes"].as_array().unwrap().len(), 3, "{status:#}");
        if cents == 5 {
            // From now on another node owns the actor, and clients are redirected to that node.
            ask(&["cluster", "migrate", "0-4095", "--to", "1"]);
        }
        let deposit = ask(&["actor", "ask", "account", "alice", r#"{"Deposit": {"cents": 5}}"#]);
        assert_eq!(deposit, json!({"Balance": {"cents": cents}}));
        let token = ask(&["http", "token", "create", "--name", &format!("test-{cents}"), "--role", "use"]);
        let read = |header: String| {
            let request =
                format!("GET /actors/account/alice HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{header}\r\n");
            http(composed.addresses[3].1.parse().unwrap(), &request)
        };
        assert_eq!(read(String::new()).0, 401);
        let bearer = format!("authorization: Bearer {}\r\n", token["token"].as_str().unwrap());
        let (status, _, body) = crate::testkit::until("the token's connection", || {
            Some(read(bearer.clone())).filter(|(status, ..)| ![503, 504].contains(status))
        });
        assert!(status == 200 && body.contains(&format!("\"balance\":{cents}")), "{status} {body}");
        for node in &nodes {
            node.signal(Signal::TERM);
        }
        for node in &mut nodes {
            node.0.wait().unwrap();
        }
        tokens.signal(Signal::TERM);
    }
}
