//! The steady load, with disturbances in its first half. Its second half shows whether anything grows.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use serde_json::json;

use super::chart::Mark;
use super::crowd::crowd;
use super::disturbances::{burst, hot_key, slow_consumer};
use super::plain::Differences;
use super::rounds::{self, Until};
use super::watch::Watch;
use super::{Arguments, Part, curves, nodes, seconds};
use crate::harness::{Cluster, Failure, Report, first_line, thousands};

/// The factor by which clients exceed the requested rate, so that they reach it despite occasional stalls.
const MORE: f64 = 1.03;
/// Messages of the burst for each actor of the steady load: with a million actors, ten million.
const BURST_A_CELL: u64 = 10;
/// The crowd has one client for this many actors, within the limits below. A node has room for 1,024 clients.
const CELLS_A_CLIENT: u64 = 500;
const CROWD_MIN: u64 = 50;
const CROWD_MAX: u64 = 1_000;
/// How much work the slow consumer is sent, but at most a thirtieth of the whole run.
const SLOW_WORK_MAX: Duration = Duration::from_secs(5);

pub async fn run(arguments: &Arguments, report: &mut Report, differences: &mut Differences) -> Result<(), Failure> {
    let cluster = nodes::start(arguments).await?;
    bear(arguments, &cluster, report, differences).await.map_err(|e| cluster.with_logs(e))
}

async fn bear(
    arguments: &Arguments,
    cluster: &Cluster,
    report: &mut Report,
    differences: &mut Differences,
) -> Result<(), Failure> {
    let length = Duration::from_secs_f64(arguments.minutes * 60.0);
    let cells = arguments.actors;
    let rate = (arguments.rate > 0).then_some((arguments.rate as f64 * MORE) as u64);
    report.say(&format!("## Steady load\n\n{} actors for {}.\n", thousands(cells), seconds(length)));

    let clients = nodes::senders(cluster, arguments, rounds::CLIENTS).await?;
    let watch = Watch::start(cluster, cells)?;
    let (began, stop) = (watch.began, Arc::new(AtomicBool::new(false)));
    let until = Until::Stopped(stop.clone());
    let mut sending = tokio::spawn(rounds::send(clients.clone(), cells, rate, until));
    let disturbing = disturb(arguments, cluster, began, length, report, differences);
    let marks = tokio::select! {
        marks = disturbing => marks,
        ended = &mut sending => return Err(ended?.err().unwrap_or_else(|| "the clients stopped early".into())),
    };
    stop.store(true, Relaxed);
    let sent = sending.await??;
    nodes::settle(&clients).await?;
    let took = began.elapsed().as_secs_f64();
    let seen = watch.end().await?;

    let messages: u64 = sent.iter().map(rounds::Sent::messages).sum();
    let per_s = messages as f64 / took;
    report.summary("messages_per_s", json!(per_s.round()));
    report.say(&format!(
        "{} messages within {took:.1} s: {} a second.\n",
        thousands(messages),
        thousands(per_s as u64)
    ));
    if per_s < arguments.rate as f64 {
        report.fail(format!("{} messages a second, and not {}", thousands(per_s as u64), thousands(arguments.rate)));
    }
    curves::judge(&seen, length.as_secs_f64(), &marks, report);
    *differences += rounds::compare(clients, &sent).await?;
    Ok(())
}

/// Disturbs the load at one, two, three and four tenths of its time, and ends when it does.
async fn disturb(
    arguments: &Arguments,
    cluster: &Cluster,
    began: Instant,
    length: Duration,
    report: &mut Report,
    differences: &mut Differences,
) -> Vec<Mark> {
    let mut marks = Vec::new();
    let parts = [(Part::Burst, "burst"), (Part::Hot, "hot key"), (Part::Slow, "slow consumer"), (Part::Crowd, "crowd")];
    for (tenth, (part, name)) in (1..).zip(parts) {
        if !arguments.wants(part) {
            continue;
        }
        tokio::time::sleep_until((began + length * tenth / 10).into()).await;
        let from_s = began.elapsed().as_secs_f64();
        let disturbance = async {
            match part {
                Part::Burst => burst(cluster, arguments.actors * BURST_A_CELL).await,
                Part::Hot => hot_key(cluster, arguments.actors).await,
                Part::Slow => slow_consumer(cluster, SLOW_WORK_MAX.min(length / 30)).await,
                Part::Crowd => crowd(cluster, (arguments.actors / CELLS_A_CLIENT).clamp(CROWD_MIN, CROWD_MAX)).await,
                Part::Steady | Part::Tenants | Part::Size => unreachable!("they are no disturbances"),
            }
        };
        let done = match tokio::time::timeout_at((began + length).into(), disturbance).await {
            Ok(done) => done,
            Err(_) => Err("it was not over at the end of the steady load".into()),
        };
        let text = match done {
            Ok(outcome) => {
                *differences += outcome.differences;
                report.summary(&format!("{}_s", name.replace(' ', "_")), json!(outcome.took.as_millis() as f64 / 1e3));
                format!("{} within {}", outcome.text, seconds(outcome.took))
            }
            Err(error) => {
                let why = first_line(&error);
                report.fail(format!("the part `{name}` failed: {why}"));
                format!("**failed**: {why}")
            }
        };
        marks.push(Mark { name, text, from_s, to_s: began.elapsed().as_secs_f64() });
    }
    tokio::time::sleep_until((began + length).into()).await;
    marks
}
