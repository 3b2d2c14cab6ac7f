//! A node that has not asked for a GPU, on a machine whose GPU does not work.

use std::path::Path;

use super::*;

/// The functions that may fail without harm: they are unused, describe errors or release resources.
const HARMLESS: [&str; 10] = [
    "cuGetExportTable",
    "cuGetErrorName",
    "cuGetErrorString",
    "cuMemFree_v2",
    "cuMemHostUnregister",
    "cuModuleUnload",
    "cuStreamDestroy_v2",
    "nvrtcGetProgramLogSize",
    "nvrtcGetProgramLog",
    "nvrtcDestroyProgram",
];

/// Lists the functions that a fake defines.
fn calls_of(source: &str) -> Vec<String> {
    let text = fs::read_to_string(fake(source)).unwrap();
    let names = text.lines().filter_map(|line| Some(line.strip_prefix("int ")?.split_once('(')?.0.to_owned()));
    names.filter(|name| !HARMLESS.contains(&name.as_str())).collect()
}

impl Machine {
    fn automatic(defines: &[&str]) -> Machine {
        let machine = Machine::new(&[&["GIB=1", "COUNT=1"], defines].concat());
        fs::write(machine.folder.path().join("node.toml"), "[[devices]]\nworkers = 2\n").unwrap();
        machine
    }

    /// Makes one function of the driver or the compiler fail: see `failing.c`.
    fn fail(&self, call: &str, more: &[&str]) {
        let (library, source) =
            if call.starts_with("nvrtc") { ("libnvrtc.so.12", "nvrtc_run.c") } else { ("libcuda.so.1", "run.c") };
        let defines = [format!("SOURCE=\"{source}\""), format!("CALL=\"{call}\""), format!("{call}=working")];
        let defines = [&defines.each_ref().map(String::as_str)[..], &["GIB=1", "COUNT=1"], more].concat();
        self.library(library, "failing.c", &defines);
    }

    fn start_with_cache(&self, cache: &Path) -> Node<'_> {
        let mut command =
            self.command(&["node", "start", "--config", "node.toml", "--listen", "127.0.0.1:0", "--json"]);
        let started = Node::spawn(command.env("RINGHOLD_KERNEL_CACHE", cache), self.folder.path().join("log"), self);
        started.unwrap_or_else(|why| panic!("it did not start: {why}"))
    }
}

impl Node<'_> {
    /// Checks that the node serves from its CPU, and has logged nothing alarming but one warning with this cause and a remedy.
    #[track_caller]
    fn has_fallen_back_for(&self, cause: &str) {
        let is_alarming = |line: &&str| [" WARN ", " ERROR ", "error: "].iter().any(|level| line.contains(level));
        let is_about_gpu = |line: &&str| ["cuda", "GPU", "device host"].iter().any(|word| line.contains(word));
        let alarms = || {
            let log = self.log();
            // On a busy machine, the fake GPU's thread reads its clock late.
            let lines = log.lines().filter(|line| !line.contains(" INFO ") && !line.contains("clock was wrong"));
            lines.filter(is_alarming).filter(is_about_gpu).map(String::from).collect::<Vec<_>>()
        };
        self.folder.wait_for(cause);
        let reply = self.json(&["actor", "ask", "account", "bob", r#"{"Deposit": {"cents": 7}}"#]);
        assert_eq!(reply, json!({"Balance": {"cents": 7}}));
        let device = self.json(&["status"])["devices"][0].clone();
        assert!(device["backend"] == "cpu" && device["restarts"].as_u64() <= Some(1), "{device}");
        let alarms = alarms();
        let has_remedy = |line: &str| ["gpu-check", "nvidia-smi", "pip install"].iter().any(|word| line.contains(word));
        assert!(matches!(&alarms[..], [one] if one.contains(cause) && has_remedy(one)), "{cause}: {}", self.log());
    }
}

/// Returns a cache with the kernel, which a working GPU has run.
fn warm_cache() -> TempDir {
    let (machine, cache) = (Machine::automatic(&[]), tempfile::tempdir().unwrap());
    let node = machine.start_with_cache(cache.path());
    testkit::until("the GPU", || (node.json(&["status"])["devices"][0]["backend"] == "cuda:0").then_some(()));
    assert_eq!(node.json(&DEPOSIT), json!({"Balance": {"cents": 5}}));
    assert!(!machine.log().contains("cannot use"), "{}", machine.log());
    assert!(!machine.folder.path().join("ringhold-data/kernels").exists());
    cache
}

#[test]
#[ignore = "slow"]
fn whichever_call_of_a_device_host_fails_the_node_serves_from_its_cpu() {
    let cache = warm_cache();
    let calls = ["cuda.c", "run.c", "nvrtc_run.c"].map(calls_of).concat();
    assert!(calls.len() > 30, "{calls:?}");
    for call in calls {
        let (machine, empty) = (Machine::automatic(&[]), tempfile::tempdir().unwrap());
        machine.fail(&call, &["ROLE=\"device-host\""]);
        let node = machine.start_with_cache(if call.starts_with("nvrtc") { empty.path() } else { cache.path() });
        node.has_fallen_back_for(&failure_of(&call));
        assert!(!machine.log().contains("compiling the ring kernel") || call.starts_with("nvrtc"), "it is cached");
    }
}

/// Returns how a function's failure is reported.
fn failure_of(call: &str) -> String {
    format!("{} failed with 999", call.trim_end_matches("Size"))
}

#[test]
#[ignore = "slow"]
fn a_gpu_is_usable_only_if_a_small_kernel_runs_on_it() {
    let usable = |machine: &Machine| {
        let output = machine.command(&["gpu-probe", "all"]).output().unwrap();
        serde_json::from_slice::<Value>(&output.stdout).unwrap()["gpus"][0]["usable"] == true
    };
    assert!(usable(&Machine::automatic(&[])));
    let calls = ["cuInit", "cuDeviceGetName", "cuMemGetInfo_v2", "cuModuleLoadData", "cuMemHostRegister_v2"];
    for call in calls.into_iter().chain(["cuLaunchCooperativeKernel", "nvrtcVersion", "nvrtcCompileProgram"]) {
        let machine = Machine::automatic(&[]);
        machine.fail(call, &[]);
        assert!(!usable(&machine), "{call}");
        let text = String::from_utf8(machine.command(&["devices"]).output().unwrap().stdout).unwrap();
        assert!(text.contains(&failure_of(call)) && !text.contains("  yes"), "{text}");
        let cause = if call == "nvrtcVersion" { "no compiler (NVRTC)".into() } else { failure_of(call) };
        machine.start().has_fallen_back_for(&cause);
    }
}

#[test]
#[ignore = "slow"]
fn a_driver_that_hangs_does_not_hold_up_the_node() {
    let machine = Machine::automatic(&[]);
    machine.fail("cuInit", &["STUCK=1"]);
    machine.start().has_fallen_back_for("the driver did not answer within");

    let machine = Machine::automatic(&[]);
    machine.fail("cuInit", &["STUCK=1", "ROLE=\"device-host\""]);
    let node = machine.start();
    assert_eq!(node.json(&DEPOSIT), json!({"Balance": {"cents": 5}}));
    let device = node.json(&["status"])["devices"][0].clone();
    assert_eq!((&device["backend"], &device["restarts"]), (&json!("cpu"), &json!(0)));
    assert_eq!(device["backends"][0]["why"], "its ring kernel is being started");
    assert!(node.end().success(), "{}", machine.log());
}

#[test]
#[ignore = "slow"]
fn a_kernel_that_fails_before_its_first_message_costs_no_message() {
    let cache = warm_cache();
    let machine = Machine::automatic(&["CRASH=700"]);
    machine.start_with_cache(cache.path()).has_fallen_back_for("CUDA error 700");

    // A stopped host looks like a kernel that does not see the node's messages.
    let machine = Machine::automatic(&[]);
    let node = machine.start_with_cache(cache.path());
    let device = || node.json(&["status"])["devices"][0].clone();
    let on_gpu = || Some(device()).filter(|device| device["backend"] == "cuda:0" && device["state"] == "running");
    let pid = testkit::until("the GPU", on_gpu)["pid"].as_i64().unwrap();
    kill_process(Pid::from_raw(pid as i32).unwrap(), Signal::STOP).unwrap();
    assert_eq!(node.json(&DEPOSIT), json!({"Balance": {"cents": 5}}));
    node.has_fallen_back_for("cannot use cuda:0, so device `cuda0` runs on cpu: worker");
    assert_eq!(device()["backends"][0]["retry_ms"], Value::Null, "a retry would stall the device again");
}

#[test]
fn a_node_without_checkpoints_leaves_a_failing_gpu_too() {
    let machine = Machine::automatic(&[]);
    machine.library("libnvrtc.so.12", "nvrtc_run.c", &["REFUSES=1"]);
    fs::write(machine.folder.path().join("node.toml"), "[checkpoints]\nenabled = \"off\"\n").unwrap();
    machine.start().has_fallen_back_for("it is not to be");
}
