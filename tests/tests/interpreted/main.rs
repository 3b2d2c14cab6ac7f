//! Runs the GPU code that NVIDIA's compiler generates for a ring kernel in an interpreter.

mod gpu_check;

use std::path::Path;
use std::process::{Command, Stdio};

use ringhold_actor::trial::skipped;
use ringhold_tests::differential::nvrtc::{HOW_TO_GET_IT, Nvrtc};
use ringhold_tests::interpreted::{driver, seeds};
use serde_json::Value;

/// Returns whether there is a compiler, and reports a skip if not.
fn has_compiler() -> bool {
    let found = Nvrtc::find().is_some();
    if !found {
        skipped(format!("no NVRTC ({HOW_TO_GET_IT})"));
    }
    found
}

#[test]
#[ignore = "needs NVRTC"]
fn actors_keep_their_order_and_their_number_on_any_schedule() {
    if !has_compiler() {
        return;
    }
    // One seed for each kernel, and one that mixes them.
    for seed in 0..8 {
        let ran = seeds::run(seed, None);
        assert_eq!(ran.failed, None, "seed {seed}");
        assert!(ran.instructions > 1_000_000, "seed {seed} ran {}", ran.instructions);
    }
    assert_eq!(seeds::run(2, None).instructions, seeds::run(2, None).instructions, "a seed does the same again");
}

#[test]
#[ignore = "needs NVRTC"]
fn values_that_grow_end_as_on_a_cpu() {
    if has_compiler() {
        assert!(seeds::run_growing(0) > 1_000_000);
    }
}

/// A worker publishes the copy of its part of a cut without a fence.
#[test]
#[ignore = "needs NVRTC"]
fn a_fence_that_is_missing_is_found() {
    if !has_compiler() {
        return;
    }
    let planted = ("store_release_gpu(&copy.filled.word, filled)", "store_relaxed_gpu(&copy.filled.word, filled)");
    let planted = || Some((planted.0.to_owned(), planted.1.to_owned()));
    let finds = |seed| {
        let ran = seeds::run(seed, planted());
        ran.failed.is_some_and(|why| why.contains("a data race"))
    };
    assert!((0..20).any(finds), "no seed has found it");
}

/// A writer reuses the slots of a ring without acquiring the head that their reader has returned.
#[test]
#[ignore = "needs NVRTC"]
fn an_acquire_that_is_missing_is_found() {
    if !has_compiler() {
        return;
    }
    let planted = ("load_acquire_gpu(ring.head)".to_owned(), "load_relaxed_gpu(ring.head)".to_owned());
    let failed = seeds::run(0, Some(planted)).failed;
    assert!(failed.as_ref().is_some_and(|why| why.contains("a flit is overwritten")), "{failed:?}");
}

/// Runs a node with a CUDA device on a fake GPU: the compiler, the driver, the device host and the ring kernel's own
/// code.
#[test]
#[ignore = "needs NVRTC"]
fn the_demos_flights_come_to_what_they_are_to() {
    let Some(nvrtc) = std::env::var_os("RINGHOLD_NVRTC") else {
        return skipped(format!("no RINGHOLD_NVRTC ({HOW_TO_GET_IT})"));
    };
    let folder = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_ptx"));
    driver::install(folder.path(), Path::new(&nvrtc), &["GIB=1", "MULTIPROCESSORS=12"], &mut command);
    let output = command
        .args(["demo", "--nodes", "1", "--device", "cuda", "--flights", "5000", "--json"])
        .current_dir(folder.path())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    let report: Value = serde_json::from_str(&said).unwrap_or_else(|e| panic!("{e}: {output:?}"));
    assert!(output.status.success(), "{output:?}");
    assert_eq!(report["matches_reference"], true, "{report}");
    assert!(report["device"].as_str().is_some_and(|on| on.starts_with("cuda")), "{report}");
}
