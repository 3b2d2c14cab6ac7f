//! `top`: a live view of the nodes of the cluster.

use std::io::{IsTerminal, stdout};
use std::time::Duration;

use ringhold_cluster::state::NodeNumber;
use ringhold_wire::wire::admin::NodeStatus;
use ringhold_wire::wire::{CheckpointStatus, DeviceState, ShedLevel, Status};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use super::Globals;
use super::connect;
use super::output::{self, Output, Table, bytes, fine_span, number, span};
use crate::client::admin::Admin;
use crate::client::admin::report::{NodeLatencies, quantile, since, waits};
use crate::exit::{self, Failure};
use ringhold_node::runtime::time::utc;

/// How often and how long to show it.
#[derive(clap::Args)]
pub struct Options {
    /// The time between updates
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = crate::values::time)]
    every: Duration,

    /// Exit after this many updates [default: run until interrupted]
    #[arg(long, value_name = "NUMBER")]
    times: Option<u64>,
}

/// Clears the terminal and moves the cursor to its first cell.
const CLEAR: &str = "\x1b[2J\x1b[H";
/// Switches to the terminal's alternate screen and back, which restores the previous content.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";

pub fn run(options: &Options, globals: &Globals, output: Output) -> Result<u8, Failure> {
    let live = !output.json && stdout().is_terminal();
    connect::run(globals, async |admin| {
        if live {
            output::print(ENTER);
        }
        let ended = tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => Ok(exit::OK),
            () = output::reader_gone() => Ok(exit::OK),
            ended = watch(admin, options, output, live) => ended,
        };
        if live {
            output::print(LEAVE);
        }
        ended
    })
}

async fn watch(admin: &Admin, options: &Options, output: Output, live: bool) -> Result<u8, Failure> {
    let (mut next, mut updates) = (Instant::now(), 0);
    let mut before = NodeLatencies::new();
    loop {
        let admin = admin.with_budget(admin.timeout());
        let (at_us, nodes) = admin.node_statuses().await?;
        let latencies = admin.node_latencies().await.unwrap_or_default();
        let lately = since(&latencies, &before);
        before = latencies;
        if output.json {
            output.result(value(at_us, &nodes, &lately), String::new);
        } else if live {
            let size = rustix::termios::tcgetwinsize(stdout());
            // Some terminals do not know their size, and report 0.
            let size = size.ok().filter(|size| size.ws_col > 0 && size.ws_row > 0);
            let (columns, rows) = size.map_or((80, 24), |size| (size.ws_col.into(), size.ws_row.into()));
            let text = text(at_us, &nodes, &lately, Some(columns));
            output::print(&format!("{CLEAR}{}", output::cut(&text, columns, rows)));
        } else {
            output::print(&text(at_us, &nodes, &lately, None));
        }
        updates += 1;
        if !output::is_open() || options.times.is_some_and(|times| updates >= times) {
            return Ok(exit::OK);
        }
        next = (next + options.every).max(Instant::now());
        sleep_until(next).await;
        if !live && !output.json {
            output::print("\n");
        }
    }
}

/// Returns how many new messages may wait at a worker of a device.
fn window(latencies: &NodeLatencies, node: NodeNumber, device: &str) -> Option<u64> {
    latencies.get(&node)?.windows.iter().find(|(name, _)| name == device).map(|(_, window)| *window)
}

fn value(at_us: u64, nodes: &[NodeStatus], latencies: &NodeLatencies) -> Value {
    let nodes = nodes.iter().map(|node| match &node.status {
        Ok(status) => {
            let mut value = super::status::with_reasons(status, &status.devices);
            let object = value.as_object_mut().expect("a status is an object");
            object.insert("number".into(), node.node.into());
            let asks = latencies.get(&node.node).map(|latencies| &latencies.asks);
            object.insert("ask_p50_ns".into(), quantile(asks, 0.5).into());
            object.insert("ask_p99_ns".into(), quantile(asks, 0.99).into());
            for device in object["devices"].as_array_mut().into_iter().flatten() {
                let name = device["name"].as_str().unwrap_or_default().to_string();
                let waits = waits(latencies, node.node, &name);
                device["window"] = window(latencies, node.node, &name).into();
                device["wait_p50_ns"] = quantile(waits, 0.5).into();
                device["wait_p99_ns"] = quantile(waits, 0.99).into();
            }
            value
        }
        Err(why) => json!({"number": node.node, "name": node.name, "error": why}),
    });
    json!({"at_us": at_us, "nodes": nodes.collect::<Vec<_>>()})
}

/// The columns that a narrow terminal can do without, the least important first.
const LEAST: [&str; 8] = ["RESTARTS", "PAUSE", "WINDOW", "CHECKPOINT", "SHARDS", "MEMORY", "ACTORS", "WAIT P50"];

fn text(at_us: u64, nodes: &[NodeStatus], latencies: &NodeLatencies, columns: Option<usize>) -> String {
    let all = || nodes.iter().filter_map(|node| node.status.as_ref().ok());
    let devices = || all().flat_map(|status| &status.devices);
    let sum = |of: fn(&Status) -> u64| all().map(|status| of(status)).sum::<u64>();
    let asks = |share| quantile(latencies.values().map(|latencies| &latencies.asks), share);
    let mut text = format!(
        "{} of {} nodes, {}: {} messages a second, {} actors, {} sessions, {} waiting{}\n\n",
        all().count(),
        nodes.len(),
        utc(at_us),
        number(devices().map(|device| device.handled_per_s).sum()),
        number(devices().map(|device| device.actors).sum()),
        number(sum(|status| status.sessions.len() as u64)),
        number(devices().map(|device| device.inbox_used + device.spilled_now).sum()),
        match asks(0.5).zip(asks(0.99)) {
            Some((half, most)) =>
                format!("; half of the asks took up to {}, 99 % up to {}", fine_span(half), fine_span(most)),
            None => String::new(),
        },
    );
    let mut table = Table::new([
        "NODE",
        "DEVICE",
        "STATE",
        ">SHARDS",
        ">ACTORS",
        ">PER SECOND",
        ">WAITING",
        ">WAIT P50",
        ">WAIT P99",
        ">WINDOW",
        ">MEMORY",
        ">CHECKPOINT",
        ">PAUSE",
        ">RESTARTS",
    ]);
    let dash = || "-".to_string();
    for NodeStatus { name, status, node } in nodes {
        let Ok(status) = status else {
            let mut row: [String; 14] = std::array::from_fn(|_| dash());
            (row[0], row[2]) = (name.clone(), "no answer".into());
            table.row(row);
            continue;
        };
        for device in &status.devices {
            let waits = |share| quantile(waits(latencies, *node, &device.name), share).map_or_else(dash, fine_span);
            table.row([
                name.clone(),
                device.name.clone(),
                match device.state {
                    DeviceState::Running if status.shedding.level != ShedLevel::Nothing => "sheds load".into(),
                    state => format!("{state:?}").to_lowercase(),
                },
                number(device.shards.into()),
                number(device.actors),
                number(device.handled_per_s),
                number(device.inbox_used + device.spilled_now),
                waits(0.5),
                waits(0.99),
                window(latencies, *node, &device.name).map_or_else(dash, number),
                bytes(device.memory_bytes),
                device.checkpoints.as_ref().and_then(age).unwrap_or_else(dash),
                device.checkpoints.as_ref().map_or_else(dash, |made| fine_span(made.pause_us * 1_000)),
                number(device.restarts.into()),
            ]);
        }
    }
    if let Some(columns) = columns {
        table.fit(columns, &LEAST);
    }
    text.push_str(&table.text());
    for NodeStatus { name, status, .. } in nodes {
        match status {
            Err(why) => text.push_str(&format!("\n{name}: {why}\n")),
            Ok(status) if status.shedding.level != ShedLevel::Nothing => {
                text.push_str(&format!("\n{name}: {}\n", status.shedding.why));
            }
            Ok(_) => {}
        }
    }
    text
}

/// Returns how long the last checkpoint has been durable.
fn age(checkpoints: &CheckpointStatus) -> Option<String> {
    match &checkpoints.failed {
        Some(_) => Some("failed".into()),
        None => checkpoints.age_ms.map(|ms| format!("{} ago", span(ms))),
    }
}

#[cfg(test)]
mod tests {
    use ringhold_actor::histogram::BUCKETS;
    use ringhold_wire::wire::{DeviceStatus, Latencies};

    use super::*;

    #[test]
    fn who_answers_and_who_does_not_are_both_shown() {
        let device = DeviceStatus {
            name: "cpu0".into(),
            state: DeviceState::Running,
            handled_per_s: 12_345,
            actors: 7,
            shards: 4_096,
            checkpoints: Some(CheckpointStatus { age_ms: Some(1_200), pause_us: 90, ..CheckpointStatus::default() }),
            ..DeviceStatus::default()
        };
        let status = Status { devices: vec![device], ..Status::default() };
        let nodes = [
            NodeStatus { node: 1, name: "a".into(), status: Ok(Box::new(status)) },
            NodeStatus { node: 2, name: "b".into(), status: Err("nothing answered".into()) },
        ];
        let mut waited = vec![0; BUCKETS];
        // 99 fast samples, and one slow one.
        (waited[20], waited[30]) = (99, 1);
        let now: NodeLatencies = [(
            1,
            Latencies {
                asks: waited.clone(),
                waits: vec![("cpu0".into(), waited.clone())],
                windows: vec![("cpu0".into(), 16_384)],
            },
        )]
        .into();
        let latencies = since(&now, &NodeLatencies::new());
        let text = |columns| text(1_795_608_005_000_000, &nodes, &latencies, columns);
        assert!(text(Some(60)).lines().skip(2).all(|line| line.chars().count() <= 60), "{}", text(Some(60)));
        let text = text(None);
        assert!(text.starts_with("1 of 2 nodes, 2026-11-25 12:00:05: 12,345 messages a second, 7 actors"), "{text}");
        let row = |name: &str| text.lines().find(|line| line.starts_with(name)).unwrap().to_string();
        for words in ["cpu0", "running", "4,096", "1.2s ago", "90.0µs", "734.8µs", "976.5µs", "16,384"] {
            assert!(row("a ").contains(words), "{words}: {text}");
        }
        assert!(row("b ").contains("no answer") && text.ends_with("\nb: nothing answered\n"), "{text}");
        assert!(text.contains("half of the asks took up to 734.8µs, 99 % up to 976.5µs"), "{text}");
        let value = value(5, &nodes, &since(&now, &now));
        assert_eq!(value["nodes"][0]["devices"][0]["wait_p99_ns"], Value::Null, "nothing since");
        assert_eq!(value["nodes"][0]["devices"][0]["handled_per_s"], 12_345);
        assert_eq!(value["nodes"][1], json!({"number": 2, "name": "b", "error": "nothing answered"}));
    }
}
