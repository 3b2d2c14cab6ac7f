//! Measures the time from the SIGKILL of a replica's node until the device has all of its replicas again.

use std::io::Write;
use std::time::{Duration, Instant};

use ringhold::Key;
use ringhold::client::Client;
use ringhold_wire::wire::admin::Status;
use rustix::process::Signal;
use serde_json::json;

use super::actors::cell;
use crate::harness::{Cluster, Failure, PATIENCE, Report, Settings, settle};

const STATE_BYTES: usize = 256;
/// The key of the actor that is asked meanwhile. No other actor has it.
const COUNTED: u64 = 1 << 40;

const METHOD: &str = "\
Four nodes with the default settings: three copies, of which a commit needs two. One device has all actors, of a `committed` type with \
256 bytes of state. The node of one of its replicas is killed. The time is from the signal until the fourth node is in sync in its \
place. Meanwhile one client asks without a pause, and checks each count. The peer is a plain file, to which as many bytes as the \
states have are written and synced. The lease is the default of 400 ms (3 s with --quick).";

pub async fn run(quick: bool, report: &mut Report) -> Result<(), Failure> {
    report.section("Redundancy", METHOD);
    let (actors, lease_ms) = if quick { (2_000, 3_000) } else { (1_000_000, 400) };
    let cluster = Cluster::start(4, Settings::new(Duration::from_millis(lease_ms), true)).await?;
    let (took, longest_ask) = replace_a_replica(&cluster, actors).await.map_err(|e| cluster.with_logs(e))?;
    drop(cluster);
    let plain = write_a_file(actors as usize * STATE_BYTES)?;
    let [took, longest_ask, plain] = [took, longest_ask, plain].map(|time| time.as_secs_f64());
    let row = vec![
        actors.to_string(),
        format!("{took:.1} s"),
        format!("{plain:.2} s"),
        format!("{:.0} ms", longest_ask * 1e3),
    ];
    report.table(&["actors", "until three copies", "a plain file", "longest ask"], &[row]);
    report.raw("redundancy", json!({"actors": actors, "took_s": took, "plain_s": plain, "longest_ask_s": longest_ask}));
    Ok(())
}

/// Returns the time until the device with the shards has three replicas again, and the longest ask in that time.
async fn replace_a_replica(cluster: &Cluster, actors: u64) -> Result<(Duration, Duration), Failure> {
    let is_settled = |status: &Status| {
        let holds = |node| status.devices.iter().filter(|device| device.replicas.contains(&node)).count();
        (1..=4).all(|node| holds(node) == 2) && status.devices.iter().all(|device| device.in_sync.len() == 3)
    };
    cluster.until("the replicas are spread", is_settled).await?;
    let client = cluster.client(&[0]).await?;
    client.tell_all(0..actors, |_| cell::Message::Touch).await?;
    settle(&client).await?;
    // Its reply means that everything before it is committed.
    client.ask_with(Key(COUNTED), cell::Message::Read, PATIENCE).await?;
    let status = cluster.until("the device has three copies", |status| status.devices[0].in_sync.len() == 3).await?;
    let device = &status.devices[0];
    let is_replica = |number| number != device.node && number != 1 && device.in_sync.contains(&number);
    let victim = cluster.nodes.iter().find(|node| is_replica(node.number)).ok_or("the device has no replica")?;

    let began = Instant::now();
    victim.process.signal(Signal::KILL)?;
    let is_replaced = |status: &Status| {
        let in_sync = &status.devices[0].in_sync;
        in_sync.len() == 3 && !in_sync.contains(&victim.number)
    };
    let mut longest_ask = Duration::ZERO;
    let took = tokio::select! {
        replaced = cluster.until("the replica is replaced", is_replaced) => replaced.map(|_| began.elapsed())?,
        failure = count(&client, &mut longest_ask) => return Err(failure),
    };
    Ok((took, longest_ask))
}

/// Increments an actor until an answer is missing or wrong, and records the longest ask.
async fn count(client: &Client, longest: &mut Duration) -> Failure {
    let mut expected = 0;
    loop {
        let began = Instant::now();
        expected += 1;
        match client.ask_with(Key(COUNTED), cell::Message::Count, PATIENCE).await {
            Ok(cell::Reply::Touched { times }) if times == expected => *longest = began.elapsed().max(*longest),
            Ok(cell::Reply::Touched { times }) => {
                return format!("the actor has counted {times}, not {expected}").into();
            }
            Err(error) => return error.into(),
        }
    }
}

fn write_a_file(bytes: usize) -> Result<Duration, Failure> {
    let (content, mut file) = (vec![1; bytes], tempfile::tempfile()?);
    let began = Instant::now();
    file.write_all(&content)?;
    file.sync_data()?;
    Ok(began.elapsed())
}
