//! Measures the time from SIGKILL to the first answer, for three victims: a device host; the node, which is restarted at once; and
//! the host of a ring kernel, whose device falls back to the CPU. The emulated device stands in for a GPU there.

use std::time::{Duration, Instant};

use ringhold::Key;
use ringhold::client::Client;
use ringhold_wire::wire::DeviceStatus;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::actors::cell;
use super::{start_node, touch};
use crate::harness::{Cluster, Failure, PATIENCE, Report, devices, ms_since, spread, thousands};

const METHOD: &str = "\
All cells are in a checkpoint. The clock starts with the signal. The ask is sent at once or, if the node was killed, as soon as a \
client has connected to the restarted node. Budgets: 500 ms for the device host of 100,000 cells, and 2 s for the fallback from a GPU.";

pub async fn run(quick: bool, report: &mut Report) -> Result<(), Failure> {
    report.section("Recovery after SIGKILL", METHOD);
    let (sizes, times): (&[u64], usize) = if quick { (&[1_000], 1) } else { (&[1_000, 100_000, 1_000_000], 5) };
    let (mut rows, mut raw) = (Vec::new(), Vec::new());
    let mut record = |killed: &str, cells: u64, times_ms: Vec<f64>| {
        rows.push(vec![killed.into(), thousands(cells), spread(&times_ms, 0)]);
        raw.push(json!({ "killed": killed, "cells": cells, "ms": times_ms }));
    };
    for &cells in sizes {
        let mut node = start_node("cpu", true).await?;
        let (hosts, nodes) = restart(&mut node, cells, times).await.map_err(|error| node.with_logs(error))?;
        record("the device host", cells, hosts);
        record("the node", cells, nodes);
    }
    for &cells in sizes.iter().take(2) {
        let mut node = start_node("emulated", true).await?;
        let times_ms = fall_back(&mut node, cells, times).await.map_err(|error| node.with_logs(error))?;
        record("the host of an emulated GPU", cells, times_ms);
    }
    report.table(&["killed", "cells", "ms to the first answer"], &rows);
    report.raw("restart", json!(raw));
    Ok(())
}

/// Returns the milliseconds after each kill of the device host, and after each kill of the node.
async fn restart(node: &mut Cluster, cells: u64, times: usize) -> Result<(Vec<f64>, Vec<f64>), Failure> {
    let client = node.client(&[0]).await?;
    touch(&client, cells, 1).await?;
    let (mut hosts, mut nodes) = (Vec::new(), Vec::new());
    for _ in 0..times {
        hosts.push(kill_host(&client, cells).await?);
    }
    drop(client);
    for _ in 0..times {
        let began = Instant::now();
        node.restart().await?;
        ask_last_cell(&node.client(&[0]).await?, cells).await?;
        nodes.push(ms_since(began));
    }
    Ok((hosts, nodes))
}

async fn fall_back(node: &mut Cluster, cells: u64, times: usize) -> Result<Vec<f64>, Failure> {
    touch(&node.client(&[0]).await?, cells, 1).await?;
    let mut times_ms = Vec::new();
    for time in 0..times {
        if time > 0 {
            // A restarted node tries the emulated device again.
            node.restart().await?;
        }
        let client = node.client(&[0]).await?;
        times_ms.push(kill_host(&client, cells).await?);
        let backend = device(&client).await?.backend;
        if backend != "cpu" {
            return Err(format!("the device did not fall back: it runs on {backend}").into());
        }
    }
    Ok(times_ms)
}

/// Kills the device host, and returns the milliseconds until the first answer.
async fn kill_host(client: &Client, cells: u64) -> Result<f64, Failure> {
    wait_for_checkpoint(client).await?;
    let host = device(client).await?.pid.and_then(|pid| Pid::from_raw(pid as i32)).ok_or("the device has no host")?;
    let began = Instant::now();
    kill_process(host, Signal::KILL)?;
    ask_last_cell(client, cells).await?;
    let time_ms = ms_since(began);
    wait_for_checkpoint(client).await?;
    Ok(time_ms)
}

async fn device(client: &Client) -> Result<DeviceStatus, Failure> {
    Ok(devices(client, PATIENCE).await?.remove(0))
}

/// Waits until a checkpoint covers every message.
async fn wait_for_checkpoint(client: &Client) -> Result<(), Failure> {
    let began = Instant::now();
    loop {
        let checkpoints = device(client).await?.checkpoints.ok_or("the device makes no checkpoints")?;
        if checkpoints.count > 0 && checkpoints.retained_bytes == 0 {
            return Ok(());
        }
        if began.elapsed() > PATIENCE {
            return Err(format!("no checkpoint covers every message: {checkpoints:?}").into());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Waits for the last cell's answer, and checks that the cell was touched once.
async fn ask_last_cell(client: &Client, cells: u64) -> Result<(), Failure> {
    match client.ask(Key(cells - 1), cell::Message::Read).await? {
        cell::Reply::Touched { times: 1 } => Ok(()),
        cell::Reply::Touched { times } => Err(format!("the last cell was touched {times} times").into()),
    }
}
