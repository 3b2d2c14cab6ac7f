//! The time and the peak memory of one read of a table.
//!
//! The client is a new process of this program, because reusing memory that the benchmark has freed would hide the growth.

use std::fs;
use std::path::Path;
use std::time::Instant;

use ringhold::client::Client;
use serde::{Deserialize, Serialize};
use tokio::process::Command;

use super::accounts::{Query, Tally};
use crate::harness::process::{memory_bytes, this_program};
use crate::harness::{Cluster, Failure, PATIENCE, devices, ms_since, on_all_cores, options_at};

/// The first argument of the process that reads.
pub const ROLE: &str = "read-table";

/// One read.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Footprint {
    pub tally: Tally,
    pub ms: f64,
    /// The growth of resident memory during the read: of the client, and the largest of a node with its device host.
    pub client_growth_mib: f64,
    pub node_growth_mib: f64,
    /// The peak of the largest node's own process. The actors are in its device host.
    pub node_peak_mib: f64,
}

/// Runs a query in a new process.
pub async fn measure(cluster: &Cluster, query: Query) -> Result<Footprint, Failure> {
    let mut nodes = Vec::new();
    for node in &cluster.nodes {
        let client = node.client().await?;
        let devices = devices(&client, PATIENCE).await?;
        client.close().await?;
        let pids = std::iter::once(node.process.id()).chain(devices.iter().filter_map(|device| device.pid));
        nodes.push(pids.map(HighWater::reset).collect::<Result<Vec<_>, _>>()?);
    }
    let mut reader = Command::from(this_program(ROLE)?);
    reader.args([&serde_json::to_string(&query)?, &cluster.nodes[0].address]).arg(&cluster.nodes[0].data);
    let output = reader.kill_on_drop(true).output().await?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into());
    }
    let mut footprint: Footprint = serde_json::from_slice(&output.stdout)?;
    for processes in &nodes {
        let growth = processes.iter().map(HighWater::growth_mib).sum::<Result<f64, _>>()?;
        footprint.node_growth_mib = footprint.node_growth_mib.max(growth);
        footprint.node_peak_mib = footprint.node_peak_mib.max(peak_mib(processes[0].pid)?);
    }
    Ok(footprint)
}

/// Runs the query that the arguments name, and prints its [`Footprint`].
pub fn read() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(2).collect();
    let [query, address, data] = &arguments[..] else {
        return Err(format!("usage: {ROLE} QUERY ADDRESS FOLDER").into());
    };
    let query: Query = serde_json::from_str(query)?;
    on_all_cores(async {
        let client = Client::connect(options_at(address, Path::new(data))?).await?;
        let (memory, began) = (HighWater::reset(std::process::id())?, Instant::now());
        let tally = query.read(&client).await?;
        let (ms, client_growth_mib) = (ms_since(began), memory.growth_mib()?);
        println!("{}", serde_json::to_string(&Footprint { tally, ms, client_growth_mib, ..Footprint::default() })?);
        Ok(client.close().await?)
    })
}

/// The high-water mark of a process's resident memory, from the moment when it was reset.
struct HighWater {
    pid: u32,
    before_mib: f64,
}

impl HighWater {
    fn reset(pid: u32) -> Result<HighWater, Failure> {
        // See `clear_refs` in proc(5).
        let path = format!("/proc/{pid}/clear_refs");
        fs::write(&path, "5").map_err(|why| format!("cannot reset the peak of memory in {path}: {why}"))?;
        Ok(HighWater { pid, before_mib: peak_mib(pid)? })
    }

    fn growth_mib(&self) -> Result<f64, Failure> {
        Ok((peak_mib(self.pid)? - self.before_mib).max(0.0))
    }
}

fn peak_mib(pid: u32) -> Result<f64, Failure> {
    Ok(memory_bytes(pid, "VmHWM").ok_or_else(|| format!("process {pid} has exited"))? as f64 / 1_048_576.0)
}
