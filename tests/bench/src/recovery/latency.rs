//! Times an ask of a `committed` type, whose reply waits for the disk, beside a bare fsync.

use std::fs::File;
use std::io::Write;
use std::time::{Duration, Instant};

use ringhold::Key;
use serde_json::json;

use super::actors::{cell, tally};
use super::local::LocalNode;
use super::touch;
use crate::harness::process::raise_file_limit;
use crate::harness::{Failure, Report, median, percentile, us_since};

const CELLS: u64 = 1_000;
/// The pause after an ask, whose commit may still be in progress.
const PAUSE: Duration = Duration::from_millis(2);

const METHOD: &str = "\
One ask at a time, 500 times (20 with --quick), alternating with an fsync of 4 KiB in the same directory. Then the same asks with \
more clients connected, each of which has sent a message.";

pub async fn run(quick: bool, report: &mut Report) -> Result<(), Failure> {
    report.section("Committed asks", METHOD);
    let times = if quick { 20 } else { 500 };
    let (fast, committed) = (beside_fsync(false, times).await?, beside_fsync(true, times).await?);
    let (mut rows, mut raw) = (Vec::new(), json!({}));
    for (name, (asks, fsyncs)) in [("fast", &fast), ("committed", &committed)] {
        let us = |samples: &[f64], part| format!("{:.0}", percentile(samples, part));
        rows.push(vec![name.into(), us(asks, 0.5), us(asks, 0.99), us(fsyncs, 0.5), us(fsyncs, 0.99)]);
        raw[name] = json!({ "asks_us": asks, "fsyncs_us": fsyncs });
    }
    report.table(&["type", "ask p50, µs", "p99", "fsync p50, µs", "p99"], &rows);
    let (ask, fsync) = (median(&committed.0), median(&committed.1));
    let (whole, extra) = (ask / fsync, (ask - median(&fast.0)) / fsync);
    report.say(&format!("A committed ask takes {whole:.1} fsyncs, which is {extra:.1} more than a fast ask.\n"));

    raise_file_limit();
    let mut rows = Vec::new();
    for clients in if quick { vec![10] } else { vec![1, 100, 1_000] } {
        let (fast, committed) = among_clients(clients, times).await?;
        rows.push(vec![clients.to_string(), format!("{fast:.0}"), format!("{committed:.0}")]);
        raw["by_clients"][clients.to_string()] = json!({ "fast_p50_us": fast, "committed_p50_us": committed });
    }
    report.table(&["clients", "fast p50, µs", "committed p50, µs"], &rows);
    report.raw("latency", raw);
    Ok(())
}

/// Returns the times of the asks and of the fsyncs, in microseconds.
async fn beside_fsync(committed: bool, times: u64) -> Result<(Vec<f64>, Vec<f64>), Failure> {
    let here = LocalNode::start(|config| config.actors.committed.extend(committed.then(|| "cell".to_string()))).await?;
    touch(&here.client, CELLS, 1).await?;
    let mut file = File::create(here.directory.path().join("fsync"))?;
    let (mut asks, mut fsyncs) = (Vec::new(), Vec::new());
    for time in 0..times {
        let began = Instant::now();
        here.client.ask(Key(time % CELLS), cell::Message::Read).await?;
        asks.push(us_since(began));
        tokio::time::sleep(PAUSE).await;
        let began = Instant::now();
        file.write_all(&[time as u8; 4096])?;
        file.sync_data()?;
        fsyncs.push(us_since(began));
    }
    here.end().await?;
    Ok((asks, fsyncs))
}

/// Returns the median ask of a fast type and of a committed type, in microseconds.
async fn among_clients(clients: u64, times: u64) -> Result<(f64, f64), Failure> {
    let here = LocalNode::start(|config| config.actors.committed = vec!["cell".into()]).await?;
    let mut others = Vec::new();
    for other in 1..clients {
        let client = here.another_client().await?;
        client.ask(Key(other), cell::Message::Read).await?;
        others.push(client);
    }
    let (mut fast, mut committed) = (Vec::new(), Vec::new());
    for _ in 0..times {
        let began = Instant::now();
        here.client.ask(Key(0), tally::Message::Read).await?;
        fast.push(us_since(began));
        let began = Instant::now();
        here.client.ask(Key(0), cell::Message::Read).await?;
        committed.push(us_since(began));
        tokio::time::sleep(PAUSE).await;
    }
    drop(others);
    here.end().await?;
    Ok((median(&fast), median(&committed)))
}
