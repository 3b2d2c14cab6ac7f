//! Disturbances during the steady load, each with its own clients: a burst, a hot key and a slow consumer. The fourth, a crowd of
//! clients, is in `crowd.rs`.

use std::time::{Duration, Instant};

use ringhold::Key;
use ringhold::client::Client;
use tokio::task::JoinSet;

use super::actors::{slow, tally};
use super::nodes::clients;
use super::plain::Differences;
use crate::harness::{Cluster, Failure, join_all, thousands};

/// The outcome of a disturbance.
pub struct Outcome {
    pub text: String,
    pub took: Duration,
    pub differences: Differences,
}

/// The first tally keys of the burst, the hot key and the crowd. The guests' tallies have lower keys.
const BURST: u64 = 1 << 32;
const HOT: u64 = 2 << 32;
pub const CROWD: u64 = 3 << 32;

const BURST_CLIENTS: u64 = 4;
const BURST_TALLIES: u64 = 10_000;
const HOT_CLIENTS: u64 = 16;
const SLOW_CLIENTS: u64 = 4;
/// How long the slow consumer takes for a message.
const SLOW_HANDLER: Duration = Duration::from_micros(200);
/// The number of messages between two yields to other tasks.
const STRETCH: u64 = 512;

/// Sends `messages` messages to 10,000 actors as fast as possible. Ends once the last actor has reported its count.
pub async fn burst(cluster: &Cluster, messages: u64) -> Result<Outcome, Failure> {
    let clients = clients(cluster, BURST_CLIENTS).await?;
    let began = Instant::now();
    let mut sending = JoinSet::new();
    for (part, client) in (0..).zip(clients) {
        sending.spawn(async move {
            let (each, tallies) = (messages / BURST_CLIENTS, BURST_TALLIES / BURST_CLIENTS);
            let first = BURST + part * tallies;
            client.gather(4096, Duration::from_millis(1));
            tell(&client, each, |number| first + number % tallies).await?;
            let mut differences = Differences::default();
            let mut asks = client.asks((0..tallies).map(|tally| (Key(first + tally), tally::Message::Read)), 1024);
            while let Some((Key(key), answer)) = asks.next().await {
                let tally::Reply::Is { count, sum } = answer?;
                let numbers = (key - first..each).step_by(tallies as usize);
                let (should, should_sum) = (numbers.clone().count() as u64, numbers.sum::<u64>());
                differences.compare(&[(count, should)], sum == should_sum);
            }
            client.close().await?;
            Ok::<_, Failure>(differences)
        });
    }
    let mut differences = Differences::default();
    join_all(sending).await?.into_iter().for_each(|part| differences += part);
    let text = format!("{} messages to {} actors", thousands(messages), thousands(BURST_TALLIES));
    Ok(Outcome { text, took: began.elapsed(), differences })
}

/// Makes 16 clients send a total of `messages` messages to one actor.
pub async fn hot_key(cluster: &Cluster, messages: u64) -> Result<Outcome, Failure> {
    let clients = clients(cluster, HOT_CLIENTS).await?;
    let (began, each) = (Instant::now(), messages / HOT_CLIENTS);
    let mut sending = JoinSet::new();
    for client in clients {
        sending.spawn(async move {
            tell(&client, each, |_| HOT).await?;
            // The ask arrives after this client's tells.
            let tally::Reply::Is { count, sum } = client.ask(Key(HOT), tally::Message::Read).await?;
            client.close().await?;
            Ok::<_, Failure>((count, sum))
        });
    }
    let last = join_all(sending).await?.into_iter().max().unwrap_or_default();
    let mut differences = Differences::default();
    differences.compare(&[(last.0, each * HOT_CLIENTS)], last.1 == (0..each).sum::<u64>() * HOT_CLIENTS);
    let text = format!("{} messages of {HOT_CLIENTS} clients to one actor", thousands(each * HOT_CLIENTS));
    Ok(Outcome { text, took: began.elapsed(), differences })
}

/// Sends slow messages to one actor per client, which add up to `work` of handler time.
pub async fn slow_consumer(cluster: &Cluster, work: Duration) -> Result<Outcome, Failure> {
    let (steps, result) = tokio::task::spawn_blocking(steps).await?;
    let clients = clients(cluster, SLOW_CLIENTS).await?;
    let (began, each) = (Instant::now(), (work.as_micros() / SLOW_HANDLER.as_micros()) as u64 / SLOW_CLIENTS);
    let mut sending = JoinSet::new();
    for (key, client) in (0..).zip(clients) {
        sending.spawn(async move {
            for _ in 1..each {
                client.tell(Key(key), slow::Message::Work { steps }).await?;
            }
            let slow::Reply::Is { count, result } = client.ask(Key(key), slow::Message::Ask { steps }).await?;
            client.close().await?;
            Ok::<_, Failure>((count, result))
        });
    }
    let mut differences = Differences::default();
    for (count, was) in join_all(sending).await? {
        differences.compare(&[(count, each)], was == result);
    }
    let text = format!("{} messages of {SLOW_HANDLER:?} each", thousands(each * SLOW_CLIENTS));
    Ok(Outcome { text, took: began.elapsed(), differences })
}

/// Returns how many steps give the slow consumer its intended handler time on this machine, and their result.
fn steps() -> (u64, u64) {
    const TRIED: u64 = 100_000;
    let mut actor = ringhold::testing::actor::<slow::Actor>(0u64);
    let took = (0..5).map(|_| {
        let began = Instant::now();
        actor.tell(slow::Message::Work { steps: TRIED });
        began.elapsed()
    });
    let shortest = took.min().unwrap_or_default().max(Duration::from_nanos(1));
    let steps = (TRIED as f64 * SLOW_HANDLER.as_secs_f64() / shortest.as_secs_f64()) as u64;
    let result = (0..steps)
        .fold(1u64, |result, step| (result ^ (result >> 7)).wrapping_mul(0x9E37_79B9_7F4A_7C15).wrapping_add(step));
    (steps, result)
}

/// Tells tallies `messages` numbers, starting at 0.
pub async fn tell(client: &Client, messages: u64, key: impl Fn(u64) -> u64) -> Result<(), Failure> {
    for number in 0..messages {
        if number % STRETCH == 0 {
            tokio::task::yield_now().await;
        }
        client.tell(Key(key(number)), tally::Message::Add { value: number }).await?;
    }
    Ok(())
}
