//! Runs `ringhold gpu-check` on fake GPUs.

use std::path::Path;
use std::process::Command;

use ringhold_actor::trial::skipped;
use ringhold_tests::differential::nvrtc::HOW_TO_GET_IT;
use ringhold_tests::interpreted::driver;
use serde_json::Value;

/// The interpreter may need more than a second for the smallest round of work.
const PATIENT: &str = "--launch-timeout=1m";

struct Ran {
    code: i32,
    stdout: String,
    stderr: String,
}

/// `planted` replaces a text in the kernels' C++.
fn check(defines: &[&str], planted: Option<(&str, &str)>, arguments: &[&str]) -> Option<Ran> {
    let Some(nvrtc) = std::env::var_os("RINGHOLD_NVRTC") else {
        skipped(format!("no RINGHOLD_NVRTC ({HOW_TO_GET_IT})"));
        return None;
    };
    let (folder, mut command) = (tempfile::tempdir().unwrap(), Command::new(env!("CARGO_BIN_EXE_ptx")));
    driver::install(folder.path(), Path::new(&nvrtc), &[&["MULTIPROCESSORS=5"], defines].concat(), &mut command);
    command.envs(planted.map(|(text, instead)| (driver::PLANTED_VARIABLE, format!("{text}\n{instead}"))));
    let output = command.arg("gpu-check").args(arguments).current_dir(folder.path()).output().unwrap();
    let [stdout, stderr] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    println!("{stdout}{stderr}");
    assert!(stdout.lines().count() + stderr.lines().count() <= 40);
    assert!(!stderr.contains(driver::WATCHDOG_FIRED));
    Some(Ran { code: output.status.code().unwrap(), stdout, stderr })
}

#[test]
#[ignore = "needs NVRTC"]
fn a_card_with_a_watchdog_and_little_free_memory_is_measured() {
    let Some(Ran { code, stdout, .. }) = check(&["WATCHDOG=1", "GIB=8", "FREE_MIB=520"], None, &[PATIENT]) else {
        return;
    };
    assert_eq!(code, 0);
    let line = |start: &str| stdout.lines().find(|line| line.starts_with(start)).expect(start);
    assert!(line("driver").contains("with a watchdog") && line("kernel").contains("2 workers, a budget of 256.0 MiB"));
    assert!(line("hop within a worker").ends_with(" 370 ns") && line("messages between").ends_with(" 1.20 G/s"));
    assert!(line("launches").contains("9 of the ring kernel") && line("checkpoint pause").ends_with('s'));
    assert_eq!(stdout.lines().filter(|line| line.starts_with("ok ")).count(), 6);
    let position = |text| stdout.find(text).expect(text);
    assert!(position("shared: checkpoint pause") < position("hop within a worker"), "the shared kernel comes first");
    assert!(line("clock").contains(" ppm; pauses in 15 starts") && stdout.contains("with mathematics and text"));
    assert!(line("shared: ask with no kernel").ends_with('s') && line("shared: messages between").ends_with("/s"));
    assert!(line("launches").contains("; shared: "));
}

#[test]
#[ignore = "needs NVRTC"]
fn a_wrong_result_is_reported_and_the_other_steps_still_run() {
    let Some(Ran { code, stdout, .. }) = check(&["GIB=1"], Some(("rh::sqrt(", "(")), &[PATIENT, "--json"]) else {
        return;
    };
    let report: Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!((code, report["failures"].as_u64()), (1, Some(2)), "one of each kernel");
    let arithmetic = &report["checks"][0];
    assert!(arithmetic["passed"] == false && arithmetic["detail"].as_str().unwrap().contains("but on the CPU"));
    let measurements = report["measurements"].as_array().unwrap();
    assert!(measurements.len() >= 12 && measurements.iter().all(|one| one["median"].as_f64() > Some(0.0)));
}

#[test]
#[ignore = "needs NVRTC"]
fn a_card_that_does_not_see_the_hosts_stores_gets_no_ring_kernel() {
    let blind = ("flag = load_sys(flags)", "flag = load_sys(flags + 16)");
    let Some(Ran { code, stdout, stderr }) = check(&["WATCHDOG=1", "GIB=1"], Some(blind), &["--launch-timeout=5s"])
    else {
        return;
    };
    assert!(code == 1 && stdout.contains("L2 round trip") && stdout.contains("does not see host memory change"));
    assert!(!stderr.contains("compiling the ring kernel"));
}

#[test]
#[ignore = "needs NVRTC"]
fn a_launch_that_does_not_finish_is_stopped_before_the_watchdog_fires() {
    // The stopwatch never runs out of round trips.
    let endless = ("const rh::u32 most = 0xffffffffu;", "const rh::u32 most = 0xffffffffu; x0_state->m_left = 9;");
    let Some(Ran { code, stdout, .. }) = check(&["WATCHDOG=1", "GIB=1"], Some(endless), &["--launch-timeout=4s"])
    else {
        return;
    };
    assert!(code == 1 && stdout.contains("its launch reached --launch-timeout 4s"));
    assert!(stdout.contains("9 of the ring kernel"));
}

#[test]
#[ignore = "needs NVRTC"]
fn a_kernel_that_crashes_ends_the_check() {
    let wild = ("const rh::u32 most = 0xffffffffu;", "const rh::u32 most = *(volatile rh::u32*)8;");
    let Some(Ran { code, stdout, .. }) = check(&["GIB=1"], Some(wild), &[PATIENT]) else { return };
    let failures: Vec<_> = stdout.lines().filter(|line| line.starts_with("FAILED")).collect();
    assert!(code == 1 && failures.len() == 2 && failures[0].contains("700") && !stdout.contains("ask from the host"));
}
