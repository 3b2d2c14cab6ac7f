//! Windows over a stream: finds bursts in the payments of each card, and reports them by the hour. See docs/payments.md.
//!
//! `cargo run --example payments`

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use ringhold::Registry;
use ringhold::client::{Client, Options};
use ringhold::config::{Config, Device, DeviceKind, Devices, Host};
use ringhold::node::{Environment, Node};

/// The recent payments of one card: a sliding window.
#[ringhold::actor]
pub mod card {
    use super::hour;

    /// So many payments within so many seconds are a burst.
    pub const BURST: u32 = 4;
    pub const WINDOW_S: u32 = 300;

    pub struct Payment {
        /// When it was made, in seconds since midnight.
        pub at_s: u32,
        pub cents: u64,
    }

    pub struct State {
        pub recent: Ring<Payment, BURST>,
    }

    pub enum Message {
        Paid { payment: Payment },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Paid { payment } = message;
        state.recent.push(payment);
        if state.recent.is_full() && state.recent.iter().all(|earlier| payment.at_s - earlier.at_s < WINDOW_S) {
            let cents = state.recent.iter().map(|earlier| earlier.cents).sum();
            ctx.send(hour::id(payment.at_s as u64 / 3_600), hour::Message::Burst { card: ctx.id().key(), cents });
            // A payment belongs to one burst at most.
            state.recent.clear();
        }
    }
}

/// The bursts that ended in one hour: a tumbling window.
#[ringhold::actor]
pub mod hour {
    pub struct Summary {
        pub bursts: u32,
        pub cents: u64,
        /// The cents of the largest burst, and its card.
        pub largest: u64,
        pub card: u64,
    }

    pub struct State {
        pub summary: Summary,
    }

    pub enum Message {
        Burst { card: u64, cents: u64 },
        Report,
    }

    pub enum Reply {
        Summary { summary: Summary },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let summary = &mut state.summary;
        match message {
            Message::Burst { card, cents } => {
                summary.bursts += 1;
                summary.cents += cents;
                // Cards report in any order, so the number of the card decides a tie.
                if cents > summary.largest || (cents == summary.largest && card > summary.card) {
                    summary.largest = cents;
                    summary.card = card;
                }
            }
            Message::Report => ctx.reply(Reply::Summary { summary: *summary }),
        }
    }
}

const HOURS: u64 = 6;
/// How long the actors may take to catch up with the stream, and to report.
const LIMIT: Duration = Duration::from_secs(60);

/// Makes up 200,000 payments of 5,000 cards, in the order of their times. A real program reads a file or a queue.
fn stream() -> impl Iterator<Item = (u64, card::Payment)> {
    let mut random = 1u64;
    (0..200_000).map(move |number| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let at_s = (number * HOURS * 3_600 / 200_000) as u32;
        ((random >> 40) % 5_000, card::Payment { at_s, cents: 100 + (random >> 20) % 20_000 })
    })
}

/// Streams the payments through the actors, and returns the summary of each hour.
async fn report(client: &Client) -> Result<Vec<hour::Summary>, Box<dyn Error>> {
    for (card, payment) in stream() {
        client.tell(card, card::Message::Paid { payment }).await?;
    }
    // Bursts may still be on their way from cards to hours.
    if !client.settle(LIMIT).await?.settled {
        return Err(format!("the actors have not caught up within {} s", LIMIT.as_secs()).into());
    }
    let mut hours = Vec::new();
    let note = |_, hour::Reply::Summary { summary }| hours.push(summary);
    client.ask_all(0..HOURS, hour::Message::Report, LIMIT, note).await?;
    Ok(hours)
}

/// Starts a node in this process, which keeps nothing on the disk.
async fn start() -> Result<(Node, Client), Box<dyn Error>> {
    let device = Device { kind: DeviceKind::Cpu, host: Host::InProcess, workers: Some(2), ..Device::default() };
    let mut config = Config { devices: Devices(vec![device]), ..Config::default() };
    config.node.listen = "127.0.0.1:0".parse()?;
    let mut registry = Registry::new();
    registry.register::<card::Actor>()?;
    registry.register::<hour::Actor>()?;
    let (environment, identity) = Environment::in_memory()?;
    let node = Node::start(&config, registry, environment).await?;
    let options = Options::new(node.address().to_string(), identity).with::<card::Actor>().with::<hour::Actor>();
    Ok((node, Client::connect(options).await?))
}

async fn run() -> Result<(), Box<dyn Error>> {
    let (node, client) = start().await?;
    println!("hour  bursts       cents  largest  of card");
    for (hour, hour::Summary { bursts, cents, largest, card }) in report(&client).await?.into_iter().enumerate() {
        println!("{hour:>4}  {bursts:>6}  {cents:>10}  {largest:>7}  {card:>7}");
    }
    client.close().await?;
    node.drain().await;
    Ok(())
}

#[tokio::main]
async fn main() -> ExitCode {
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    /// Computes the same with a list for each card.
    fn plainly() -> Vec<hour::Summary> {
        let mut recent: HashMap<u64, Vec<card::Payment>> = HashMap::new();
        let mut hours = vec![Vec::new(); HOURS as usize];
        for (card, payment) in stream() {
            let recent = recent.entry(card).or_default();
            recent.retain(|earlier| earlier.at_s + card::WINDOW_S > payment.at_s);
            recent.push(payment);
            if recent.len() == card::BURST as usize {
                hours[payment.at_s as usize / 3_600].push((recent.drain(..).map(|one| one.cents).sum(), card));
            }
        }
        let summary = |bursts: Vec<(u64, u64)>| {
            let (largest, card) = *bursts.iter().max().expect("each hour has bursts");
            hour::Summary { bursts: bursts.len() as u32, cents: bursts.iter().map(|one| one.0).sum(), largest, card }
        };
        hours.into_iter().map(summary).collect()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_report_is_what_a_plain_computation_gives() {
        let (_node, client) = start().await.unwrap();
        assert_eq!(report(&client).await.unwrap(), plainly());
    }
}
