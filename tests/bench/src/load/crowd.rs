//! Many clients that all connect at once, are cut, and connect again at once.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ringhold::Key;
use ringhold::client::{Client, Options};
use tokio::task::JoinSet;

use super::actors::tally;
use super::cable::Cable;
use super::disturbances::{CROWD, Outcome, tell};
use super::nodes::options;
use super::plain::Differences;
use super::seconds;
use crate::harness::{Cluster, Failure, join_all};

/// How many messages each client tells its own actor before the cut, and again after it.
const MESSAGES: u64 = 10;
/// The longest that a client waits for an answer. It must cover its own reconnection and that of the clients before it.
const ASK_DEADLINE: Duration = Duration::from_secs(300);

/// Runs `count` clients, until each has been answered after the cut with the count of all that it has told.
pub async fn crowd(cluster: &Cluster, count: u64) -> Result<Outcome, Failure> {
    let cable = Arc::new(Cable::default());
    let options = Options {
        network: cable.clone(),
        ask_deadline: ASK_DEADLINE,
        connect_deadline: ASK_DEADLINE,
        ..options(cluster)?
    };
    let began = Instant::now();
    let mut connecting = JoinSet::new();
    for number in 0..count {
        let options = options.clone();
        connecting.spawn(async move {
            let client = Client::connect(options).await?;
            tell_and_ask(&client, number).await?;
            Ok::<_, Failure>((client, number))
        });
    }
    let clients = join_all(connecting).await?;
    let connected = began.elapsed();

    let began = Instant::now();
    cable.cut();
    let mut again = JoinSet::new();
    for (client, number) in clients {
        again.spawn(async move {
            let counted = tell_and_ask(&client, number).await?;
            Ok::<_, Failure>((client, counted))
        });
    }
    let clients = join_all(again).await?;
    let reconnected = began.elapsed();

    let (mut differences, mut closing) = (Differences::default(), JoinSet::new());
    for (client, (told, sum)) in clients {
        if client.stats().reconnects == 0 {
            return Err("a client was cut and did not notice".into());
        }
        differences.compare(&[(told, MESSAGES * 2)], sum == (0..MESSAGES).sum::<u64>() * 2);
        closing.spawn(async move { Ok::<_, Failure>(client.close().await?) });
    }
    join_all(closing).await?;
    let connected = seconds(connected);
    let text = format!("{count} clients were answered within {connected}; once they were cut, again");
    Ok(Outcome { text, took: reconnected, differences })
}

/// Tells a client's actor a few numbers, and asks for its count and sum.
async fn tell_and_ask(client: &Client, number: u64) -> Result<(u64, u64), Failure> {
    tell(client, MESSAGES, |_| CROWD + number).await?;
    let tally::Reply::Is { count, sum } = client.ask(Key(CROWD + number), tally::Message::Read).await?;
    Ok((count, sum))
}
