//! The cost of a message with checkpoints, by the number of actors.

use std::time::Instant;

use ringhold::Key;
use serde_json::json;

use super::actors::tally;
use super::start_node;
use crate::harness::{Failure, Report, median, settle, thousands};

const ROUNDS: u64 = 10;

const METHOD: &str = "\
A client tells each actor ten times, in rounds, and waits until everything is handled. The actors are new, with 16 bytes of state \
each. The node is a separate process with one worker. Results are medians of the turns.";

pub async fn run(quick: bool, report: &mut Report) -> Result<(), Failure> {
    report.section("More actors", METHOD);
    let (turns, sizes) = if quick { (1, [1_000, 10_000]) } else { (3, [100_000, 1_000_000]) };
    let (mut rows, mut raw, mut by_size) = (Vec::new(), Vec::new(), Vec::new());
    for actors in sizes {
        let (mut off, mut on) = (Vec::new(), Vec::new());
        for _ in 0..turns {
            off.push(tell_all(actors, false).await?);
            on.push(tell_all(actors, true).await?);
        }
        raw.push(json!({ "actors": actors, "without_ns": off, "with_ns": on }));
        let (off, on) = (median(&off), median(&on));
        rows.push(vec![thousands(actors), format!("{off:.0}"), format!("{on:.0}"), format!("{:.2}", on / off)]);
        by_size.push(on);
    }
    report.table(&["actors", "ns a message without checkpoints", "with checkpoints", "ratio"], &rows);
    report.say(&format!("With ten times the actors, a message costs {:.2} × as much.\n", by_size[1] / by_size[0]));
    report.raw("growth", json!(raw));
    Ok(())
}

/// Returns the nanoseconds per message until everything is handled.
async fn tell_all(actors: u64, checkpoints: bool) -> Result<f64, Failure> {
    let node = start_node("cpu", checkpoints).await?;
    let client = node.client(&[0]).await?;
    let began = Instant::now();
    for round in 0..ROUNDS {
        for key in 0..actors {
            client.tell(Key(key), tally::Message::Add { value: round }).await?;
        }
    }
    settle(&client).await?;
    let took = began.elapsed();
    let tally::Reply::Is { count, sum } = client.ask(Key(actors - 1), tally::Message::Read).await?;
    if (count, sum) != (ROUNDS, (0..ROUNDS).sum()) {
        return Err(format!("the last actor was told {count} times, with a sum of {sum}").into());
    }
    client.close().await?;
    Ok(took.as_secs_f64() * 1e9 / (actors * ROUNDS) as f64)
}
