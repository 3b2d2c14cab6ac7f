//! A node with a CUDA device on a machine with a fake driver and compiler. All Ringhold code is the production code,
//! and threads imitate the GPU (`kernels/tests/fake`).

mod first_run;

use std::fs;
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::testkit::{self, compile_library, fake};

/// Generous, because a compiler runs during the tests.
const PATIENCE: Duration = Duration::from_secs(170);

struct Machine {
    folder: TempDir,
}

impl Machine {
    fn new(defines: &[&str]) -> Machine {
        let machine = Machine { folder: tempfile::tempdir().unwrap() };
        machine.library("libcuda.so.1", "run.c", defines);
        machine.library("libnvrtc.so.12", "nvrtc_run.c", &[]);
        fs::write(machine.folder.path().join("node.toml"), "[[devices]]\nkind = \"cuda\"\nworkers = 2\n").unwrap();
        machine
    }

    fn library(&self, name: &str, source: &str, defines: &[&str]) {
        compile_library(&fake(source), &self.folder.path().join(name), defines);
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = testkit::ringhold();
        command.args(args).current_dir(self.folder.path());
        command.env("LD_LIBRARY_PATH", self.folder.path()).env("RINGHOLD_NVRTC", self.folder.path());
        command
            .env_remove("CUDA_VISIBLE_DEVICES")
            .env_remove("RINGHOLD_KERNEL_CACHE")
            .env("FAKE_XID", self.folder.path().join("xid"));
        command
    }

    /// Makes the GPU report an Xid to a host that is monitoring it.
    fn report(&self, xid: impl ToString) {
        let (draft, report) = (self.folder.path().join("draft"), self.folder.path().join("xid"));
        fs::write(&draft, xid.to_string()).unwrap();
        fs::rename(draft, report).unwrap();
    }

    fn wait_for(&self, said: &str) {
        let began = Instant::now();
        while !self.log().contains(said) {
            assert!(began.elapsed() < PATIENCE, "no `{said}` in {}", self.log());
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Keeps the device from running on the CPU, also while its kernel is being compiled.
    fn forbid_fallback(&self) {
        let file = self.folder.path().join("node.toml");
        fs::write(&file, fs::read_to_string(&file).unwrap() + "fallback = \"none\"\n").unwrap();
    }

    /// Starts a node that must fail to start because its kernel does not run, and returns its error output.
    fn fails_without_fallback(&self) -> String {
        self.forbid_fallback();
        self.refuses()
    }

    /// Starts a node that must fail to start, and returns its error output.
    fn refuses(&self) -> String {
        let args = ["node", "start", "--config", "node.toml", "--listen", "127.0.0.1:0"];
        let output = self.command(&args).output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{stderr}");
        stderr
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap()
    }

    /// Starts a node, and waits until its kernel is compiled.
    fn node(&self) -> Node<'_> {
        let node = self.start();
        if self.log().contains("running on the CPU until") {
            node.wait_for_gpu();
        }
        node
    }

    fn start(&self) -> Node<'_> {
        let args = ["node", "start", "--config", "node.toml", "--listen", "127.0.0.1:0", "--json"];
        let started = Node::spawn(&mut self.command(&args), self.folder.path().join("log"), self);
        started.unwrap_or_else(|why| panic!("it did not start: {why}"))
    }
}

type Node<'a> = testkit::Node<&'a Machine>;

impl Node<'_> {
    fn json(&self, args: &[&str]) -> Value {
        let args = [args, &["--json", "--data-dir", "ringhold-data", "--deadline", "30s", "--address", &self.address]];
        let output = self.folder.command(&args.concat()).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(0), "{args:?}: {stderr}\n{}", self.log());
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn wait_for_gpu(&self) {
        self.folder.wait_for("device has recovered from cpu on cuda:0");
        testkit::until("the GPU", || (self.json(&["status"])["state"] != "degraded").then_some(()));
    }

    fn end(mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.exit()
    }
}

#[test]
#[ignore = "slow"]
fn actors_answer_from_a_cuda_device_whose_kernel_is_compiled_once() {
    let machine = Machine::new(&["GIB=1"]);
    for (how, before) in [("compiled", 0), ("found", 10)] {
        let node = machine.node();
        let device = node.json(&["devices"])["devices"][0].clone();
        assert_eq!(
            (&device["name"], &device["kind"], &device["state"]),
            (&json!("cuda0"), &json!("cuda"), &json!("running"))
        );
        assert_eq!((device["workers"].as_array().unwrap().len(), &device["shares_gpu"]), (2, &json!(false)));
        // The device uses three quarters of the GiB. Actors get three eighths of that, plus 2^22 index slots of 8 bytes
        // per worker.
        let for_actors = &node.json(&["cluster", "devices"])["devices"][0]["memory_bytes"];
        assert_eq!(*for_actors, json!((288 + 2 * 32) << 20));
        let deposit = ["actor", "ask", "account", "alice", r#"{"Deposit": {"cents": 5}}"#];
        assert_eq!(node.json(&deposit), json!({"Balance": {"cents": before + 5}}));
        assert_eq!(node.json(&deposit), json!({"Balance": {"cents": before + 10}}));
        assert!(node.end().success(), "{}", machine.log());
        assert!(machine.log().contains(&format!("ring kernel for sm_90 {how}")), "{}", machine.log());
    }
    assert_eq!(fs::read_dir(machine.folder.path().join("ringhold-data/kernels")).unwrap().count(), 1);
}

#[test]
#[ignore = "slow"]
fn a_gpu_with_a_display_is_shared_and_a_handler_that_outlasts_its_watchdog_is_named() {
    const MILL: &str = "#[ringhold::actor]
    pub mod mill {
        pub struct State { pub turns: u64 }
        pub enum Message { Turn { times: u64 }, Keep }
        pub enum Reply { Turned { turns: u64 } }
        pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
            match message {
                Message::Turn { times } => {
                    while times == 0 {}
                    state.turns += times;
                }
                Message::Keep => ctx.send(ctx.id(), Message::Keep),
            }
            ctx.reply(Reply::Turned { turns: state.turns });
        }
    }";
    let machine = Machine::new(&["GIB=1", "WATCHDOG=1"]);
    machine.forbid_fallback();
    let file = machine.folder.path().join("node.toml");
    let more =
        "[supervision]\nstalled_after = \"10m\"\n[actors]\nsource = \"mill.rs\"\n[node]\ndrain_timeout = \"1s\"\n";
    fs::write(&file, fs::read_to_string(&file).unwrap() + more).unwrap();
    fs::write(machine.folder.path().join("mill.rs"), MILL).unwrap();
    let node = machine.node();
    let device = || node.json(&["devices"])["devices"][0].clone();
    let turn = || node.json(&["actor", "ask", "mill", "7", r#"{"Turn": {"times": 1}}"#])["Turned"]["turns"].clone();
    assert_eq!((turn(), &device()["shares_gpu"]), (json!(1), &json!(true)));

    node.json(&["actor", "tell", "mill", "7", r#"{"Turn": {"times": 0}}"#]);
    machine.wait_for("a message to mill 7 crashed its worker twice");
    let named =
        "a handler outlasted the watchdog of the GPU's display (CUDA error 702)); it was running a message of mill 7";
    assert!(machine.log().contains(named), "{}", machine.log());
    assert_eq!(turn(), json!(2));

    // A busy device outlives the watchdog, which allows a launch 2 s of processor time.
    let pid = device()["pid"].clone();
    node.json(&["actor", "tell", "mill", "8", r#""Keep""#]);
    let processor_s = || {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
        stat.rsplit(')').next().unwrap().split_whitespace().nth(11).unwrap().parse::<u64>().unwrap() / 100
    };
    let before = processor_s();
    testkit::until("a busy device", || (processor_s() >= before + 4).then_some(()));
    assert_eq!((turn(), &device()["pid"]), (json!(3), &pid));
    assert!(node.end().success(), "{}", machine.log());
}

#[test]
fn a_request_to_share_the_gpu_must_be_yes_or_no() {
    let machine = Machine::new(&["GIB=1"]);
    let output =
        machine.command(&["node", "start", "--listen", "127.0.0.1:0"]).env("RINGHOLD_SHARE_GPU", "on").output();
    let (code, stderr) =
        output.map(|output| (output.status.code(), String::from_utf8(output.stderr).unwrap())).unwrap();
    assert!(code == Some(1) && stderr.contains("RINGHOLD_SHARE_GPU = \"on\""), "{stderr}");
}

#[test]
fn a_devices_own_field_decides_whether_it_shares_its_gpu() {
    for (field, variable, budget) in [("on", "0", 768), ("off", "1", 1536)] {
        let machine = Machine::new(&["GIB=2"]);
        machine.library("libnvrtc.so.12", "nvrtc_run.c", &["REFUSES=1"]);
        let config = format!("[[devices]]\nfallback = \"none\"\nshare = \"{field}\"\n");
        fs::write(machine.folder.path().join("node.toml"), config).unwrap();
        let mut command = machine.command(&["node", "start", "--config", "node.toml", "--listen", "127.0.0.1:0"]);
        let stderr = String::from_utf8(command.env("RINGHOLD_SHARE_GPU", variable).output().unwrap().stderr).unwrap();
        assert!(stderr.contains(&format!("the device's budget is {budget} MiB")), "{stderr}");
        assert_eq!(stderr.contains("the device shares cuda:0"), field == "on", "{stderr}");
    }
}

#[test]
fn a_gpu_that_cannot_be_had_is_told_at_once() {
    let machine = Machine::new(&["GIB=1"]);
    let config = "[[devices]]\nkind = \"cuda\"\ngpu = 1\n";
    fs::write(machine.folder.path().join("node.toml"), config).unwrap();
    let stderr = machine.refuses();
    assert!(
        stderr.contains("devices[0].gpu = 1") && stderr.contains("its compute capability is 6.1 and 7.0 is needed"),
        "{stderr}"
    );
}

#[test]
fn a_program_that_does_not_compile_is_told_at_once() {
    let machine = Machine::new(&["GIB=1"]);
    machine.library("libnvrtc.so.12", "nvrtc_run.c", &["REFUSES=1"]);
    let stderr = machine.fails_without_fallback();
    let why =
        "device `cuda0` has failed permanently: fatal error: the compiler refuses the device's program for the GPU";
    assert!(stderr.contains(why) && stderr.contains("line 1 of the device's own code: it is not to be"), "{stderr}");
}

#[test]
fn a_device_takes_its_budget_from_the_free_memory() {
    let machine = Machine::new(&["FREE_MIB=5000"]);
    machine.library("libnvrtc.so.12", "nvrtc_run.c", &["REFUSES=1"]);
    let stderr = machine.fails_without_fallback();
    assert!(stderr.contains("cuda:0 has 5000 MiB of free memory; the device's budget is 3072 MiB"), "{stderr}");
}

#[test]
#[ignore = "slow"]
fn a_device_that_runs_out_of_memory_gets_a_new_budget() {
    let machine = Machine::new(&["GIB=2", "NEIGHBOUR_MIB=1024", "MEMORY=100"]);
    machine.forbid_fallback();
    let neighbour = machine.folder.path().join("neighbour");
    fs::write(&neighbour, "").unwrap();
    let mut child = machine
        .command(&["node", "start", "--config", "node.toml", "--listen", "127.0.0.1:0"])
        .stderr(fs::File::create(machine.folder.path().join("log")).unwrap())
        .spawn()
        .unwrap();
    machine.wait_for("the device's budget is 256 MiB");
    fs::remove_file(neighbour).unwrap();
    machine.wait_for("the device's budget is 1536 MiB");
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
#[ignore = "slow"]
fn a_stack_that_does_not_fit_is_refused_before_the_launch() {
    let stderr = Machine::new(&["GIB=1", "STACK=131280"]).fails_without_fallback();
    assert!(stderr.contains("has failed permanently") && stderr.contains("needs 129 KiB of stack"), "{stderr}");
}

#[test]
#[ignore = "slow"]
fn a_gpu_that_does_not_answer_ends_its_host_before_a_kernel_runs() {
    let machine = Machine::new(&["GIB=1", "HANGS=1"]);
    run_until_logged(&machine, &["the GPU does not answer: cuda:0"], 1);
    let asked =
        "cuda:0 (Fake H100, PCI 0000:3b:00.0) was asked how much of its memory is free and has not answered for 20 s";
    assert!(machine.log().contains(asked), "{}", machine.log());
}

#[test]
#[ignore = "slow"]
fn a_stalled_kernel_is_asked_to_leave_and_its_host_is_killed_only_if_it_does_not() {
    let machine = Machine::new(&["GIB=1"]);
    let mut config = fs::read_to_string(machine.folder.path().join("node.toml")).unwrap();
    config += "[supervision]\nstalled_after = \"500ms\"\n[node]\ndrain_timeout = \"1s\"\n";
    fs::write(machine.folder.path().join("node.toml"), config).unwrap();
    let node = machine.node();
    let wait_for = |what: &str, count: usize| {
        let began = Instant::now();
        while machine.log().matches(what).count() < count {
            assert!(began.elapsed() < PATIENCE, "{what}: {}", machine.log());
            std::thread::sleep(Duration::from_millis(5));
        }
    };
    let restarted = |restarts: u64| {
        let began = Instant::now();
        loop {
            let device = node.json(&["devices"])["devices"][0].clone();
            if device["restarts"] == restarts && device["state"] == "running" {
                return device;
            }
            assert!(began.elapsed() < PATIENCE, "{device}: {}", machine.log());
            std::thread::sleep(Duration::from_millis(20));
        }
    };
    // The rod is always busy. Stopping its host looks like a handler that does not return. If the host is resumed, it
    // finds the request to exit.
    for (restarts, goes_on) in [(1, true), (2, false)] {
        let pid = restarted(restarts - 1)["pid"].as_i64().unwrap();
        let pid = Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
        node.json(&["actor", "ask", "rod", "r", r#"{"Flow": {"steps": 1000000000}}"#]);
        kill_process(pid, Signal::STOP).unwrap();
        wait_for("asking the device host to exit at once: worker", restarts as usize);
        if goes_on {
            kill_process(pid, Signal::CONT).unwrap();
        }
        wait_for("device host is gone (worker", restarts as usize);
        let log = machine.log();
        assert_eq!(log.matches("killing the device host").count(), usize::from(!goes_on), "{log}");
        // In both cases a new host starts from the last checkpoint.
        assert_eq!(log.matches("replays the later messages").count(), restarts as usize, "{log}");
        restarted(restarts);
    }
    // A node that shuts down while its kernel is busy also makes the kernel exit, after the last checkpoint.
    node.json(&["actor", "ask", "rod", "r", r#"{"Flow": {"steps": 1000000000}}"#]);
    assert!(node.end().success(), "{}", machine.log());
}

/// Runs a node whose device host exits, until the log contains each of these texts `count` times. A second time shows that the
/// host is restarted.
fn run_until_logged(machine: &Machine, said: &[&str], count: usize) {
    let mut child = machine
        .command(&["node", "start", "--config", "node.toml", "--listen", "127.0.0.1:0"])
        .stderr(fs::File::create(machine.folder.path().join("log")).unwrap())
        .spawn()
        .unwrap();
    let began = Instant::now();
    while said.iter().any(|said| machine.log().matches(said).count() < count) {
        assert!(child.try_wait().unwrap().is_none(), "the node lives on: {}", machine.log());
        assert!(began.elapsed() < PATIENCE, "{said:?}: {}", machine.log());
        std::thread::sleep(Duration::from_millis(20));
    }
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
#[ignore = "slow"]
fn a_kernel_that_crashes_costs_its_device_host_whose_end_names_the_error() {
    let machine = Machine::new(&["GIB=1", "CRASH=700"]);
    machine.forbid_fallback();
    run_until_logged(&machine, &["the kernel ended in an access to an illegal address (CUDA error 700)"], 2);
}

#[test]
fn a_compiler_that_fails_with_a_code_of_tomorrow_is_quoted() {
    let machine = Machine::new(&["GIB=1"]);
    machine.library("libnvrtc.so.12", "nvrtc.c", &["CODE=4711"]);
    machine.forbid_fallback();
    run_until_logged(&machine, &["nvrtcCreateProgram failed with 4711", "there is no kernel for the GPU"], 2);
}

const DEPOSIT: [&str; 5] = ["actor", "ask", "account", "alice", r#"{"Deposit": {"cents": 5}}"#];

#[test]
#[ignore = "slow"]
fn a_gpu_that_falls_off_the_bus_is_followed_by_the_cpu_and_is_back_when_somebody_has_seen_to_it() {
    let machine = Machine::new(&["GIB=1"]);
    machine.library("libnvidia-ml.so.1", "nvml.c", &[]);
    let node = machine.node();
    assert_eq!(node.json(&DEPOSIT), json!({"Balance": {"cents": 5}}));
    // A fault that any process may have caused is logged, and the device keeps running.
    machine.report(31);
    machine.wait_for("cuda:0 reports Xid 31, a kernel accessed an invalid address (programmer error)");
    // The device also keeps running when the driver no longer asks for a recovery action.
    machine.report("154 0");
    machine
        .wait_for("cuda:0 reports Xid 154, the recovery action that the driver requires has changed (transient error)");
    assert_eq!(node.json(&DEPOSIT), json!({"Balance": {"cents": 10}}));

    machine.report(79);
    machine.wait_for("device host is gone (fatal error: the GPU reported Xid 79, the GPU has fallen off the bus)");
    machine.wait_for("the device moves to cpu");
    assert_eq!(node.json(&DEPOSIT), json!({"Balance": {"cents": 15}}), "with what it had");
    let status = node.json(&["status"]);
    let device = &status["devices"][0];
    assert_eq!((&status["state"], &device["state"]), (&json!("degraded"), &json!("running")));
    assert_eq!((&device["name"], &device["backend"]), (&json!("cuda0"), &json!("cpu")));
    let own = json!({
        "name": "cuda:0",
        "breaker": "open",
        "why": "fatal error: the GPU reported Xid 79, the GPU has fallen off the bus",
        "retry_ms": null,
    });
    assert_eq!(device["backends"][0], own);
    // The cluster knows the location of the device's own GPU, as probed when the node started.
    let place = &node.json(&["cluster", "devices"])["devices"][0]["place"];
    let (pci, nvlinks) = (json!("0000:3b:00.0"), json!(["0000:05:00.0", "0000:af:00.0"]));
    assert_eq!((&place["pci"], &place["nvlinks"]), (&pci, &nvlinks), "{place}");

    machine.report(31);
    assert_eq!(node.json(&["devices", "retry", "cuda0"]), json!({"device": "cuda0", "backends": ["cuda:0"]}));
    node.wait_for_gpu();
    assert_eq!(node.json(&DEPOSIT), json!({"Balance": {"cents": 20}}));
    assert!(node.end().success(), "{}", machine.log());
}

#[test]
#[ignore = "slow"]
fn a_node_that_is_given_a_gpu_starts_with_what_it_had_and_moves_it_there_when_told_to() {
    let machine = Machine::new(&["GIB=1"]);
    // The node detects its devices automatically.
    fs::write(machine.folder.path().join("node.toml"), "[[devices]]\nworkers = 2\n").unwrap();
    let (driver, away) = (machine.folder.path().join("libcuda.so.1"), machine.folder.path().join("away"));
    let names = |node: &Node| {
        let devices = node.json(&["devices"])["devices"].clone();
        devices.as_array().unwrap().iter().map(|device| device["name"].clone()).collect::<Vec<_>>()
    };
    fs::rename(&driver, &away).unwrap();
    let node = machine.node();
    assert_eq!(names(&node), ["cpu0"]);
    assert_eq!(node.json(&DEPOSIT), json!({"Balance": {"cents": 5}}));
    assert!(node.end().success(), "{}", machine.log());

    fs::rename(&away, &driver).unwrap();
    let node = machine.node();
    assert_eq!(names(&node), ["cpu0", "cuda0"]);
    assert_eq!(node.json(&DEPOSIT), json!({"Balance": {"cents": 10}}));
    // Rebalancing empties a device whose weight is zero.
    node.json(&["cluster", "settings", "weights=0=0"]);
    node.json(&["cluster", "rebalance", "--yes"]);
    let shards = node.json(&["cluster", "devices"])["devices"].clone();
    assert_eq!((&shards[0]["shards"], &shards[1]["shards"]), (&json!(0), &json!(4096)));
    assert_eq!(node.json(&DEPOSIT), json!({"Balance": {"cents": 15}}));
    assert!(node.end().success(), "{}", machine.log());

    fs::rename(&driver, &away).unwrap();
    let node = machine.node();
    assert_eq!(names(&node), ["cpu0", "cuda0"], "though the GPU is gone again");
    assert_eq!(node.json(&DEPOSIT), json!({"Balance": {"cents": 20}}));
    assert!(node.end().success(), "{}", machine.log());
}

#[test]
#[ignore = "slow"]
fn a_gpu_that_falls_off_the_bus_costs_a_device_without_a_fallback_and_the_node_says_so() {
    let machine = Machine::new(&["GIB=1"]);
    machine.library("libnvidia-ml.so.1", "nvml.c", &[]);
    machine.forbid_fallback();
    let node = machine.node();
    assert_eq!(node.json(&DEPOSIT), json!({"Balance": {"cents": 5}}));
    machine.report(79);
    machine.wait_for("the device has failed permanently");
    let status = node.json(&["status"]);
    let device = &status["devices"][0];
    assert_eq!((&status["state"], &device["state"]), (&json!("degraded"), &json!("failed")));
    assert_eq!(device["detail"], "fatal error: the GPU reported Xid 79, the GPU has fallen off the bus");
    assert_eq!(device["restarts"], 0);
    let args = [&DEPOSIT[..], &["--json", "--data-dir", "ringhold-data", "--address", &node.address]].concat();
    let output = machine.command(&args).output().unwrap();
    let error: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((output.status.code(), &error["error"]["kind"]), (Some(5), &json!("actor")), "{error}");
    assert!(error["error"]["message"].as_str().unwrap().contains("no device is running"), "{error}");
    assert!(node.end().success(), "{}", machine.log());
}

#[test]
#[ignore = "slow"]
fn what_a_gpu_reports_explains_its_drivers_error() {
    // If the GPU were still present, a failed launch would be blamed on the kernel.
    let machine = Machine::new(&["GIB=1", "CRASH=719"]);
    machine.library("libnvidia-ml.so.1", "nvml.c", &[]);
    machine.report(79);
    let said =
        "device `cuda0` has failed permanently: fatal error: the GPU reported Xid 79, the GPU has fallen off the bus";
    let stderr = machine.fails_without_fallback();
    assert!(stderr.contains(said), "{stderr}");
}

#[test]
#[ignore = "slow"]
fn a_host_whose_driver_does_not_answer_ends_when_its_gpu_has_reported_why() {
    let machine = Machine::new(&["GIB=1", "HANG=1"]);
    machine.library("libnvidia-ml.so.1", "nvml.c", &[]);
    // The driver now asks for a reset.
    machine.report("154 1");
    let stderr = machine.fails_without_fallback();
    assert!(stderr.contains("the driver asks for a reset of cuda:0"), "{stderr}");
    assert!(
        stderr.contains("device `cuda0` has failed permanently: fatal error: the GPU reported Xid 154,"),
        "{stderr}"
    );
}

#[test]
#[ignore = "slow"]
fn a_memory_error_that_cannot_be_corrected_is_fatal_without_nvml_too() {
    let machine = Machine::new(&["GIB=1", "CRASH=214"]);
    let stderr = machine.fails_without_fallback();
    let said = "fatal error: the kernel ended in an uncorrectable memory error (CUDA error 214)";
    assert!(stderr.contains(&format!("device `cuda0` has failed permanently: {said}")), "{stderr}");
}

#[test]
#[ignore = "slow"]
fn a_node_serves_from_its_cpu_while_its_kernel_is_compiled() {
    let machine = Machine::new(&["GIB=1"]);
    let slow = machine.folder.path().join("slow-compiler");
    fs::write(&slow, "").unwrap();
    let node = machine.start();
    assert_eq!(node.json(&DEPOSIT), json!({"Balance": {"cents": 5}}));
    assert_eq!(node.json(&["health", "ready"])["ready"], true);
    let device = node.json(&["status"])["devices"][0].clone();
    assert_eq!((&device["backend"], &device["restarts"]), (&json!("cpu"), &json!(0)));
    assert_eq!(device["backends"][0]["why"], "its ring kernel is being compiled");

    // The compiler outlives the device's host.
    machine.wait_for("starting a trial of cuda:0");
    kill_process(Pid::from_raw(device["pid"].as_i64().unwrap() as i32).unwrap(), Signal::KILL).unwrap();
    assert_eq!(node.json(&DEPOSIT), json!({"Balance": {"cents": 10}}));
    fs::remove_file(slow).unwrap();
    node.wait_for_gpu();
    assert!(machine.log().contains("ring kernel for sm_90 found"), "{}", machine.log());
    assert_eq!(node.json(&DEPOSIT), json!({"Balance": {"cents": 15}}));
    assert!(node.end().success(), "{}", machine.log());
}

#[test]
#[ignore = "slow"]
fn a_node_whose_compiler_fails_late_stays_on_its_cpu_and_says_why() {
    let machine = Machine::new(&["GIB=1"]);
    machine.library("libnvrtc.so.12", "nvrtc_run.c", &["REFUSES=1"]);
    let slow = machine.folder.path().join("slow-compiler");
    fs::write(&slow, "").unwrap();
    let node = machine.start();
    fs::remove_file(slow).unwrap();
    let why = || node.json(&["status"])["devices"][0]["backends"][0]["why"].to_string();
    testkit::until("the reason", || why().contains("the compiler refuses").then_some(()));
    assert_eq!(node.json(&DEPOSIT), json!({"Balance": {"cents": 5}}));
    assert!(node.end().success(), "{}", machine.log());
}

#[test]
fn a_gpu_check_that_measures_nothing_says_why() {
    let cases = [
        ("INIT=100", "0", "sees no GPU"),
        ("GIB=1", "1", "its compute capability is 6.1"),
        ("GIB=1", "2", "the driver sees 2 GPUs"),
        ("FREE_MIB=300", "0", "it has 300 MiB of free memory"),
        ("FREE_MIB=0", "0", "it has 0 MiB of free memory"),
    ];
    for (define, gpu, why) in cases {
        let machine = Machine::new(&[define]);
        let output = machine.command(&["gpu-check", "--gpu", gpu, "--json"]).output().unwrap();
        let message = serde_json::from_slice::<Value>(&output.stdout).unwrap()["error"]["message"].to_string();
        assert!(message.contains("nothing was measured") && message.contains(why), "{message}");
        assert_eq!(output.status.code(), Some(2));
    }
}
