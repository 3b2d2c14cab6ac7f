//! The `--observe` option: streams flights until Ctrl-C, and starts the tools for monitoring the nodes.

use std::fmt::Write as _;
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::process::{Child, Command};

use super::drive;
use super::feed;
use super::flights::Flight;
use super::nodes::{self, Node};
use crate::client::Client;
use crate::shipped::counter;

/// The default number of flights per second: high enough to be visible, and low enough for any machine.
const RATE: u32 = 1_000;
/// The client sends an ask after this many flights, so that there are reply latencies to measure.
const FLIGHTS_PER_ASK: u64 = 10;
/// A long lease. The nodes share the machine with a browser and other programs, and must not declare each other dead
/// because of that load.
pub const LEASE: Duration = Duration::from_secs(5);
/// The Prometheus rules that the dashboards in `deploy/grafana` need, and the alerts.
const RULES: &str = include_str!("../../data/ringhold.rules.yml");
/// Where Prometheus listens by default.
const PROMETHEUS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 9090);

/// The default address of `ringhold http`, and any free port as a fallback.
const CONSOLE: [&str; 2] = ["127.0.0.1:7481", "127.0.0.1:0"];

/// Returns an address on which nothing listens now.
pub fn free_address() -> io::Result<SocketAddr> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()
}

/// The nodes to monitor.
pub struct Observed<'a> {
    /// The addresses of the nodes, and the data directory of the first node.
    pub addresses: &'a [String],
    pub data_dir: &'a Path,
    pub metrics: &'a [SocketAddr],
    /// The nodes that run as separate processes.
    pub processes: &'a [Arc<Node>],
}

/// The console, and Prometheus if it is installed. Both exit with the demo.
pub struct Observers {
    _console: Child,
    _prometheus: Option<Child>,
}

/// Starts `ringhold http`, and returns its address.
async fn console(folder: &Path, observed: &Observed<'_>) -> io::Result<(Child, String)> {
    let mut failed = String::new();
    for listen in CONSOLE {
        let mut command = nodes::this_binary(&folder.join("http.log"))?;
        command.args(["http", "--json", "--listen", listen, "--address", &observed.addresses.join(",")]);
        let mut process =
            command.arg("--data-dir").arg(observed.data_dir).arg("--files").arg(folder.join("files")).spawn()?;
        match nodes::listening(&mut process).await {
            Ok(address) => return Ok((process, address)),
            Err(why) => failed = why,
        }
    }
    Err(io::Error::other(format!("the console did not come up: {failed}")))
}

/// Starts the console and Prometheus, and prints all addresses.
pub async fn start(folder: &Path, observed: Observed<'_>) -> io::Result<Observers> {
    let (console, console_address) = console(folder, &observed).await?;
    let targets: Vec<String> = observed.metrics.iter().map(|address| format!("\"{address}\"")).collect();
    let config = folder.join("prometheus.yml");
    let text = format!(
        "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\n\
         rule_files: [ringhold.rules.yml]\n\
         scrape_configs:\n  - job_name: ringhold\n    static_configs:\n      - targets: [{}]\n",
        targets.join(", ")
    );
    std::fs::write(&config, text)?;
    std::fs::write(folder.join("ringhold.rules.yml"), RULES)?;
    let listen = match TcpListener::bind(PROMETHEUS) {
        Ok(_) => PROMETHEUS,
        Err(_) => free_address()?,
    };
    let process = Command::new("prometheus")
        .arg(format!("--config.file={}", config.display()))
        .arg(format!("--storage.tsdb.path={}", folder.join("prometheus").display()))
        .arg(format!("--web.listen-address={listen}"))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .ok();
    let mut said = String::new();
    let _ = writeln!(said, "the nodes are running, and receive flights until you press Ctrl-C\n");
    let _ = writeln!(said, "  console      http://{console_address}");
    for (index, node) in observed.processes.iter().enumerate() {
        let pid = node.pid.as_raw_nonzero();
        let how = if index == 0 {
            format!("; `kill -9 {pid}` kills it, and the others take over its shards")
        } else {
            String::new()
        };
        let _ = writeln!(said, "  node {:<8}process {pid}{how}", node.name);
    }
    for address in observed.metrics {
        let _ = writeln!(said, "  metrics      http://{address}/metrics");
    }
    let _ = match process {
        Some(_) => writeln!(said, "  Prometheus   http://{listen}"),
        None => writeln!(
            said,
            "  Prometheus   is not installed here. Elsewhere on this machine: prometheus --config.file={}",
            config.display()
        ),
    };
    let _ = writeln!(
        said,
        "  dashboards   import the files in deploy/grafana/ into Grafana, with that Prometheus as data source"
    );
    let (addresses, data_dir) = (observed.addresses.join(","), observed.data_dir.display());
    let _ = writeln!(said, "  a live view  ringhold top --address {addresses} --data-dir {data_dir}\n");
    // If stderr is closed, there is no user to tell.
    let _ = io::stderr().write_all(said.as_bytes());
    Ok(Observers { _console: console, _prometheus: process })
}

/// Tells the user that a node has exited.
pub fn gone(name: &str, status: ExitStatus, log: &Path) {
    let (log, then) = (log.display(), "The demo continues as long as two nodes are running");
    let _ = writeln!(io::stderr(), "node {name} has exited ({status}); its log is {log}. {then}");
}

/// Streams the flights in an endless loop.
pub async fn stream(client: &Client, flights: &[Flight], rate: Option<u32>) -> Result<(), drive::Error> {
    let (rate, started, mut sent) = (rate.unwrap_or(RATE), Instant::now(), 0u64);
    let step = u64::from(rate / 100).max(1);
    loop {
        for (aircraft, message) in feed::messages(flights) {
            client.tell(aircraft, message).await?;
            sent += 1;
            if sent.is_multiple_of(FLIGHTS_PER_ASK) {
                // The flights do not wait for this ask. A missing reply shows up in the metrics.
                let (client, key) = (client.clone(), sent % 100);
                tokio::spawn(async move { client.ask(key, counter::Message::Add { amount: 1 }).await });
            }
            if sent.is_multiple_of(step) {
                let due = started + Duration::from_secs_f64(sent as f64 / f64::from(rate));
                tokio::time::sleep_until(due.into()).await;
            }
        }
    }
}
