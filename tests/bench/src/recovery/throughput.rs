//! Messages per second with checkpoints off, every second and every 10 ms.
//!
//! 1,000 tokens circulate in a ring of 10,000 cells in one worker, so that everything changes all the time and nothing comes from
//! outside. The nodes run one at a time, for several rounds, and the figures are medians. On a shared machine a second of wall
//! time is not a second of a core, so the rate by the CPU time of the device's process is printed too. That includes the device's
//! work for checkpoints, but not the node's work on another core.

use std::time::{Duration, Instant};

use ringhold::Key;
use serde::Serialize;
use serde_json::json;

use super::actors::cell;
use super::local::LocalNode;
use crate::harness::process::cpu_time;
use crate::harness::{Failure, Report, median, spread};

const CELLS: u64 = 10_000;
const TOKENS: u64 = 1_000;

pub async fn run(quick: bool, report: &mut Report) -> Result<(), Failure> {
    let (rounds, window) = if quick { (1, Duration::from_millis(300)) } else { (9, Duration::from_secs(2)) };
    let method = format!(
        "{TOKENS} tokens in a ring of {CELLS} cells, {rounds} rounds of {window:?} each. Budget: a checkpoint every second \
         keeps 97 % of the rate."
    );
    report.section("Throughput with checkpoints", &method);
    let intervals = [None, Some(Duration::from_secs(1)), Some(Duration::from_millis(10))];
    let mut rounds_of = [const { Vec::new() }; 3];
    for _ in 0..rounds {
        for (interval, rounds) in intervals.iter().zip(&mut rounds_of) {
            rounds.push(round(*interval, window).await?);
        }
    }
    let (mut rows, mut raw) = (Vec::new(), json!({}));
    for (interval, rounds) in intervals.iter().zip(&rounds_of) {
        let name = interval.map_or("off".into(), |interval| format!("every {interval:?}"));
        let mut row = vec![name.clone(), rounds.iter().map(|round| round.checkpoints).sum::<u64>().to_string()];
        for rate in [(|round| round.per_s) as fn(&Round) -> f64, |round| round.per_cpu_s] {
            let [rates, off] = [rounds, &rounds_of[0]].map(|rounds| rounds.iter().map(rate).collect::<Vec<f64>>());
            row.extend([spread(&rates, 0), format!("{:.1} %", median(&rates) / median(&off) * 100.0)]);
        }
        rows.push(row);
        raw[name] = json!(rounds);
    }
    report.table(&["checkpoints", "made", "messages a second", "of off", "by CPU time", "of off"], &rows);
    report.raw("throughput", raw);
    Ok(())
}

/// Messages per second, and the checkpoints made meanwhile.
#[derive(Serialize)]
struct Round {
    per_s: f64,
    per_cpu_s: f64,
    checkpoints: u64,
}

async fn round(interval: Option<Duration>, window: Duration) -> Result<Round, Failure> {
    let here = LocalNode::start(|config| {
        config.checkpoints.enabled = interval.is_some();
        config.checkpoints.interval = interval.unwrap_or(Duration::from_secs(1));
    })
    .await?;
    for token in 0..TOKENS {
        let pass = cell::Message::Pass { left: u64::MAX, cells: CELLS };
        here.client.tell(Key(token * (CELLS / TOKENS)), pass).await?;
    }
    here.client.flush().await?;
    // Everything has been touched and is warm.
    tokio::time::sleep(window / 4).await;
    let sample = || {
        let status = here.device().status();
        let cpu = cpu_time(status.pid.ok_or("the device has no process")?)?;
        let checkpoints = status.checkpoints.map_or(0, |checkpoints| checkpoints.count);
        Ok::<_, Failure>((Instant::now(), status.handled, cpu, checkpoints))
    };
    let before = sample()?;
    tokio::time::sleep(window).await;
    let after = sample()?;
    let handled = (after.1 - before.1) as f64;
    // The device would never become idle. Dropping the node kills its host.
    drop(here);
    Ok(Round {
        per_s: handled / (after.0 - before.0).as_secs_f64(),
        per_cpu_s: handled / (after.2 - before.2).as_secs_f64(),
        checkpoints: after.3 - before.3,
    })
}
