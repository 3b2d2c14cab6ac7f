//! The steps of the suite, each of which runs in its own process.
//!
//! A hung kernel cannot be stopped from within its process, and a crashed one leaves the process unusable. So the suite starts a
//! copy of itself for each step, with a time limit, and reads the step's results from a file.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ringhold::gpu_check::figure::Figure;
use ringhold::gpu_check::{self, Failed};

use super::machine::Machine;
use super::report::{Outcome, Report};
use super::{Suite, Which, correctness, evidence, growing, latency, nodes, place, programs, speed};

/// The results of a step: a description, and figures.
pub type Found = Result<(String, Vec<Figure>), Failed>;

pub struct Step {
    pub name: &'static str,
    /// Its time limit in seconds. On a GPU it should take a fraction of that.
    pub limit_s: u64,
    pub run: fn(&Suite) -> Found,
}

/// A check returns only a description, and a measurement only figures. `shared` is a measurement of `ringhold gpu-check`.
macro_rules! step {
    (shared $name:literal, $limit:literal, $run:path) => {
        Step { name: $name, limit_s: $limit, run: |suite| Ok((String::new(), $run(&suite.kernel(suite.usual())?)?)) }
    };
    (check $name:literal, $limit:literal, $run:path) => {
        Step { name: $name, limit_s: $limit, run: |suite| Ok(($run(suite)?, Vec::new())) }
    };
    (measure $name:expr, $limit:literal, $run:path) => {
        Step { name: $name, limit_s: $limit, run: |suite| $run(suite).map(|figures| (String::new(), figures)) }
    };
    (both $name:literal, $limit:literal, $run:path) => {
        Step { name: $name, limit_s: $limit, run: $run }
    };
}

const CEILINGS: &str = "the machine's ceilings";

/// The most valuable steps come first, because GPU time is short: whether the kernel runs correctly, then the five main
/// figures, then the rest of its speed, then the steps that are slow or need whole nodes. The report has the figures in this order.
const STEPS: [Step; 32] = [
    step!(check "where the GPU is", 30, place::is_known),
    step!(check "compile the ring kernels", 120, correctness::compile),
    step!(check "shipped actors equal to native", 90, correctness::shipped_are_native),
    step!(check "ordering and spill", 90, correctness::ordering_and_spill),
    step!(shared "latency", 60, gpu_check::latency::idle),
    step!(shared "one hot actor", 60, gpu_check::speed::hot),
    step!(shared "host ask round trip", 60, gpu_check::speed::ask),
    step!(shared "actor to actor, to anyone", 60, gpu_check::speed::between_all),
    step!(measure CEILINGS, 60, speed::ceilings),
    step!(check "wide actor of 256 threads", 90, correctness::rod_is_native),
    step!(shared "checkpoint", 60, gpu_check::speed::checkpoint),
    step!(measure "ingest", 90, speed::ingest),
    step!(measure "egress", 90, speed::egress),
    step!(both "killed host comes back", 120, nodes::killed_host),
    step!(check "flights demo equal to its reference", 120, nodes::demo),
    step!(check "cyclic saturation", 60, correctness::cyclic_saturation),
    step!(check "launch, stop, relaunch", 90, correctness::relaunch),
    step!(check "many actors", 60, correctness::many_actors),
    step!(both "endless handler survived", 90, nodes::endless_handler),
    step!(both "bad address survived", 90, nodes::bad_address),
    step!(measure "actor to actor, to the next", 60, speed::to_the_next),
    step!(measure "latency under load", 60, latency::loaded),
    step!(measure "clock tick", 60, latency::tick),
    step!(measure "bytes of an idle actor", 60, speed::idle),
    step!(measure "compile and start time", 120, speed::compile_and_start),
    step!(check "random programs equal to native", 240, programs::are_native),
    step!(check "growing values equal to the CPU's", 240, growing::equal_the_cpus),
    step!(measure "growing carts beside declared ones", 120, growing::carts::measure),
    step!(check "wide actor of 32 threads", 90, correctness::row_is_native),
    step!(check "wide actor of 1024 threads", 90, correctness::slab_is_native),
    step!(check "two devices", 120, nodes::two_devices),
    step!(both "shards move", 120, nodes::shards_move),
];

/// The limit for the whole suite, which must take less than ten minutes. Steps that remain after it are skipped.
const LIMIT: Duration = Duration::from_secs(570);

/// Returns the names of all steps.
pub fn names() -> Vec<&'static str> {
    STEPS.iter().map(|step| step.name).collect()
}

/// Runs every step whose name contains `only`, in order. Failed steps leave their evidence in `out`.
pub fn run_all(which: Which, only: &str, out: &Path, report: &mut Report) {
    let began = Instant::now();
    report.device = which.to_string();
    let machine = match which {
        Which::Emulated => Ok(Machine::Emulated),
        Which::Cuda(number) => Machine::cuda(number).map_err(|why| format!("skipped, no GPU: {why}")),
    };
    let skip_all = |report: &mut Report, why: &str| {
        STEPS.iter().for_each(|step| report.check(step.name, Outcome::Skipped, why.into(), Duration::ZERO));
    };
    match machine {
        Ok(machine) => (report.device, report.place) = (machine.name(), place::of(&machine)),
        Err(why) => return skip_all(report, &why),
    }
    report.emulated = matches!(which, Which::Emulated);
    let folder = match tempfile::tempdir() {
        Ok(folder) => folder,
        Err(e) => return report.check("a temporary folder", Outcome::Fail, e.to_string(), Duration::ZERO),
    };
    println!("{}", report.device);

    for step in STEPS.iter().filter(|step| step.name.contains(only)) {
        let left = LIMIT.saturating_sub(began.elapsed());
        if report.emulated && step.name == CEILINGS {
            let why = "the emulated device has no ceilings of its own: not measured";
            report.check(step.name, Outcome::Skipped, why.into(), Duration::ZERO);
        } else if left.is_zero() {
            let why = format!("the suite's {} s are over", LIMIT.as_secs());
            report.check(step.name, Outcome::Skipped, why, Duration::ZERO);
        } else {
            let began = Instant::now();
            match run_in_a_process(step, which, folder.path(), left.min(Duration::from_secs(step.limit_s))) {
                Ok((said, figures)) => {
                    let count = (!figures.is_empty()).then(|| format!("{} figures, below", figures.len()));
                    let said: Vec<String> =
                        Some(said).filter(|said| !said.is_empty()).into_iter().chain(count).collect();
                    report.check(step.name, Outcome::Pass, said.join("; "), began.elapsed());
                    report.figures.extend(figures);
                }
                Err(why) => {
                    report.check(step.name, Outcome::Fail, why, began.elapsed());
                    let name = step.name.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
                    let to = out.join(FAILURES).join(name);
                    if let Err(e) = move_folder(&folder.path().join(LEFT), &to) {
                        eprintln!("{}: what the step has left cannot be kept: {e}", to.display());
                    }
                }
            }
        }
    }
}

/// Packs the evidence of failed steps. This takes a while, so it runs after the report is written.
pub fn pack_failures(out: &Path) {
    let folder = out.join(FAILURES);
    if folder.exists() {
        evidence::pack(&folder, &out.join(format!("{FAILURES}.tar.gz")));
    }
}

/// The directory in which a step leaves the evidence of its failure, and the one in which that is kept.
const LEFT: &str = "left";
const FAILURES: &str = "failures";

/// Moves a directory, if it exists, to another disk.
fn move_folder(from: &Path, to: &Path) -> std::io::Result<()> {
    if !from.exists() {
        return Ok(());
    }
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let to = to.join(entry.file_name());
        match entry.file_type()?.is_dir() {
            true => move_folder(&entry.path(), &to)?,
            false => std::fs::copy(entry.path(), to).map(|_| ())?,
        }
    }
    std::fs::remove_dir_all(from)
}

/// How long a step has to write its evidence before it is killed.
const LAST_WORDS: Duration = Duration::from_secs(3);

/// Makes this process write its devices' evidence if it panics or runs out of time.
fn watch(limit: Duration, left: PathBuf) {
    let (hook, of_panic) = (std::panic::take_hook(), left.clone());
    std::panic::set_hook(Box::new(move |info| {
        hook(info);
        evidence::leave(&of_panic);
    }));
    std::thread::spawn(move || {
        std::thread::sleep(limit.saturating_sub(LAST_WORDS));
        evidence::leave(&left);
    });
}

/// The file in the directory that has a step's results, as JSON.
const FOUND: &str = "found.json";

fn run_in_a_process(step: &Step, which: Which, folder: &Path, limit: Duration) -> Found {
    let failed = |e: std::io::Error| format!("the step's process cannot be run: {e}");
    let file = folder.join(FOUND);
    let _ = (std::fs::remove_file(&file), std::fs::remove_dir_all(folder.join(LEFT)));
    let mut child = Command::new(std::env::current_exe().map_err(failed)?)
        .args(["--device", &which.to_string(), "--step", step.name])
        .arg(folder)
        .arg(limit.as_secs().to_string())
        .stdin(Stdio::null())
        .spawn()
        .map_err(failed)?;
    let began = Instant::now();
    let status = loop {
        if let Some(status) = child.try_wait().map_err(failed)? {
            break status;
        }
        if began.elapsed() > limit {
            // This fails only if the process is already gone. Its device hosts end with it: see `nodes`.
            let _ = child.kill();
            child.wait().map_err(failed)?;
            return Err(format!("it was not done after {} s, and was killed", limit.as_secs()));
        }
        std::thread::sleep(Duration::from_millis(2));
    };
    let text = std::fs::read_to_string(&file).map_err(|_| format!("its process ended with {status}"))?;
    serde_json::from_str(&text).map_err(|e| format!("what it found cannot be read: {e}"))?
}

/// Runs one step in this process, which was started for it.
pub fn run_here(name: &str, which: Which, folder: &Path, limit_s: &str) -> Result<(), ()> {
    let found = match STEPS.iter().find(|step| step.name == name) {
        Some(step) => {
            watch(Duration::from_secs(limit_s.parse().unwrap_or(step.limit_s)), folder.join(LEFT));
            Suite::new(which, folder).and_then(|suite| (step.run)(&suite))
        }
        None => Err(format!("there is no step `{name}`")),
    };
    if found.is_err() {
        evidence::leave(&folder.join(LEFT));
    }
    let text = serde_json::to_string(&found).expect("figures are maps with text for keys");
    if let Err(e) = std::fs::write(folder.join(FOUND), text) {
        eprintln!("{}: {e}", folder.display());
        return Err(());
    }
    found.map(drop).map_err(drop)
}
