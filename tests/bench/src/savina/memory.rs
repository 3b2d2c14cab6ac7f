//! The memory of an idle actor, and how fast Ringhold creates actors.
//!
//! Each runner is measured in a new process, because reusing memory that an earlier section has freed would hide the growth. An idle
//! actor holds 8 bytes of state, has handled one message, and is reachable. For the peers, the reference that makes the actor
//! reachable is part of the cost.

use serde_json::{Value, json};

use super::ours;
use super::peers::actix::Actix;
use super::peers::{self, Flavour};
use crate::harness::process::{memory_bytes, this_program};
use crate::harness::{Failure, Report, grouped, median, rounded, thousands};

/// The first argument of the measuring process. The runner and the number of actors follow.
pub const ROLE: &str = "idle-actors";
const STATE_BYTES: u64 = 8;
const CREATION_REPETITIONS: usize = 5;

pub fn run(quick: bool, report: &mut Report) -> Result<(), Failure> {
    report.section("Idle actors", "The bytes of an actor beyond its 8 bytes of state.");
    // Some peers need gigabytes for a million actors. The cost per actor does not depend on the number.
    let (of_ours, of_peers): (u64, u64) = if quick { (200_000, 10_000) } else { (1_000_000, 100_000) };
    let (mut rows, mut raw) = (Vec::new(), json!({}));
    for (name, actors) in [("ours", of_ours), ("ractor", of_peers), ("kameo", of_peers), ("actix", of_peers)] {
        let output = this_program(ROLE)?.args([name, &actors.to_string()]).output()?;
        let result: Value = serde_json::from_slice(&output.stdout).map_err(|_| {
            format!("cannot measure {name}: {}: {}", output.status, String::from_utf8_lossy(&output.stderr))
        })?;
        let fields = ["rss_bytes_over_state", "own_account_bytes_over_state", "created_per_s"];
        let values = fields.map(|field| result[field].as_f64().map(|value| grouped(value, 0)).unwrap_or_default());
        rows.push([name.into(), thousands(actors)].into_iter().chain(values).collect());
        if name == "ours" {
            report.raw("creations_per_s", result["created_per_s"].clone());
        }
        raw[name] = result;
    }
    report.table(&["", "actors", "resident bytes", "bytes in the device's tables", "created a second"], &rows);
    report.raw("idle_actors", raw);
    Ok(())
}

/// Runs the measuring process, which prints one JSON object.
pub fn child() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(2).collect();
    let [name, actors] = &arguments[..] else { return Err(format!("usage: {ROLE} RUNNER ACTORS").into()) };
    let actors = actors.parse()?;
    let result = match name.as_str() {
        "ractor" => Flavour::CurrentThread.block_on(measure(actors, peers::ractor::idle(actors))),
        "kameo" => Flavour::CurrentThread.block_on(measure(actors, peers::kameo::idle(actors))),
        "actix" => Actix::OneArbiter.block_on(async |place| measure(actors, peers::actix::idle(place, actors)).await),
        _ => measure_ours(actors),
    };
    println!("{result}");
    Ok(())
}

async fn measure<T>(actors: u64, create: impl Future<Output = T>) -> Value {
    let rss_before = rss_bytes();
    let _idle = create.await;
    growth(actors, rss_before)
}

fn measure_ours(actors: u64) -> Value {
    let rss_before = rss_bytes();
    let first = ours::idle(actors);
    let mut result = growth(actors, rss_before);
    result["own_account_bytes_over_state"] = json!(rounded(first.table_bytes - STATE_BYTES as f64, 1));
    drop(first);
    // Measure the creation rate on fresh devices.
    let rates: Vec<f64> =
        (0..CREATION_REPETITIONS).map(|_| actors as f64 / ours::idle(actors).elapsed.as_secs_f64()).collect();
    result["created_per_s"] = json!(median(&rates).round());
    result
}

fn growth(actors: u64, rss_before: u64) -> Value {
    let bytes = rss_bytes().saturating_sub(rss_before) as f64 / actors as f64 - STATE_BYTES as f64;
    json!({ "actors": actors, "state_bytes": STATE_BYTES, "rss_bytes_over_state": rounded(bytes, 1) })
}

fn rss_bytes() -> u64 {
    memory_bytes(std::process::id(), "VmRSS").unwrap_or(0)
}
