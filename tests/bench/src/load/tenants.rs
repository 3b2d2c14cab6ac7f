//! A modest tenant, alone and beside a greedy one that sends all it can and has a quota.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use ringhold::Key;
use ringhold::client::{Client, Options};
use ringhold_wire::tls::{Files, Identity, Role};
use serde_json::json;
use tokio::task::JoinSet;

use super::actors::tally;
use super::disturbances::tell;
use super::{Arguments, nodes};
use crate::harness::process::this_program;
use crate::harness::{Cluster, Failure, Report, join_all, ms_since, percentile, rounded, thousands};

/// The messages per second that the greedy tenant may send. It tries to send many more.
const QUOTA: u64 = 100_000;
const GREEDY_CLIENTS: usize = 4;
/// The modest tenant asks from this many tasks, each of which rests after every answer.
const ASKING: u64 = 4;
const REST: Duration = Duration::from_millis(1);
/// Turns alone alternate with turns beside the greedy tenant, so that other activity on the machine affects both.
const TURNS: usize = 6;
const TURN: Duration = Duration::from_secs(3);
/// The limit for the p99 beside the greedy tenant, as a multiple of the p99 alone.
const RATIO_MAX: f64 = 1.5;
const TALLIES: u64 = 10_000;

pub async fn run(arguments: &Arguments, report: &mut Report) -> Result<(), Failure> {
    let cluster = nodes::start(arguments).await?;
    compare(&cluster, report).await.map_err(|e| cluster.with_logs(e))
}

async fn compare(cluster: &Cluster, report: &mut Report) -> Result<(), Failure> {
    let folder = tempfile::tempdir()?;
    manage(cluster, &["tenant", "modest", "--yes"])?;
    manage(cluster, &["tenant", "greedy", "--messages", &QUOTA.to_string(), "--yes"])?;
    let modest = connect(cluster, "modest", folder.path()).await?;
    let mut greedy = Vec::new();
    for _ in 0..GREEDY_CLIENTS {
        greedy.push(connect(cluster, "greedy", folder.path()).await?);
    }
    let (mut alone, mut beside, mut sent, mut sending_s) = (Vec::new(), Vec::new(), 0, 0.0);
    for _ in 0..TURNS {
        alone.extend(ask(&modest, TURN).await?);
        let (began, stop) = (Instant::now(), Arc::new(AtomicBool::new(false)));
        let mut sending = JoinSet::new();
        for client in greedy.clone() {
            sending.spawn(send(client, stop.clone()));
        }
        beside.extend(ask(&modest, TURN).await?);
        stop.store(true, Relaxed);
        sent += join_all(sending).await?.into_iter().sum::<u64>();
        sending_s += began.elapsed().as_secs_f64();
    }
    let ratio = percentile(&beside, 0.99) / percentile(&alone, 0.99);
    let mut rows = Vec::new();
    for (when, took) in [("alone", &alone), ("beside the greedy one", &beside)] {
        let ms = |part| format!("{:.2} ms", percentile(took, part));
        rows.push(vec![when.into(), took.len().to_string(), ms(0.5), ms(0.99)]);
    }
    rows.push(vec!["ratio".into(), String::new(), String::new(), format!("{ratio:.2} x")]);
    let per_s = thousands((sent as f64 / sending_s) as u64);
    report.say(&format!(
        "## Two tenants\n\nThe greedy one sends as fast as it can. It may send {} messages a second, and sends {per_s}.\n",
        thousands(QUOTA)
    ));
    report.table(&["asks of the modest tenant", "count", "p50", "p99"], &rows);
    report.summary("modest_tenant_p99_ratio", json!(rounded(ratio, 2)));
    // The ratio means little in a debug build or on a busy machine.
    if ratio > RATIO_MAX && !cfg!(debug_assertions) {
        report.fail(format!("a greedy tenant makes the p99 of a modest one {ratio:.2} times as long"));
    }
    Ok(())
}

/// Runs `ringhold cluster` with these arguments. This program also serves as that command.
fn manage(cluster: &Cluster, arguments: &[&str]) -> Result<(), Failure> {
    let node = &cluster.nodes[0];
    let mut command = this_program("cluster")?;
    let output = command.args(arguments).args(["--address", &node.address, "--data-dir"]).arg(&node.data).output()?;
    if !output.status.success() {
        return Err(format!("{arguments:?}: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(())
}

async fn connect(cluster: &Cluster, tenant: &str, folder: &Path) -> Result<Client, Failure> {
    let files: PathBuf = folder.join(tenant);
    if !files.exists() {
        let out = files.to_str().ok_or("the folder for temporary files has a strange name")?;
        manage(cluster, &["certificate", "--role", "use", "--tenant", tenant, "--out", out])?;
    }
    let usual = nodes::options(cluster)?;
    let identity = Identity::load(Files::client(&files), Role::Client, &*usual.network)?;
    Ok(Client::connect(Options { identity, ..usual }).await?)
}

/// Asks for the duration `length`, and returns how many milliseconds each answer took.
async fn ask(client: &Client, length: Duration) -> Result<Vec<f64>, Failure> {
    let (began, mut asking) = (Instant::now(), JoinSet::new());
    for first in 0..ASKING {
        let client = client.clone();
        asking.spawn(async move {
            let (mut took, mut number) = (Vec::new(), first);
            while began.elapsed() < length {
                let asked = Instant::now();
                client.ask(Key(number % TALLIES), tally::Message::Read).await?;
                took.push(ms_since(asked));
                number += ASKING;
                tokio::time::sleep(REST).await;
            }
            Ok::<_, Failure>(took)
        });
    }
    Ok(join_all(asking).await?.concat())
}

/// Sends until `stop` is set, and returns how many messages the node has accepted.
async fn send(client: Client, stop: Arc<AtomicBool>) -> Result<u64, Failure> {
    const AT_ONCE: u64 = 2_000;
    let mut sent = 0;
    while !stop.load(Relaxed) {
        tell(&client, AT_ONCE, |number| number % TALLIES).await?;
        client.flush().await?;
        sent += AT_ONCE;
    }
    Ok(sent)
}
