//! A feeder that loads a numbered source through a named producer, and is replaced again and again. Each actor checks the order.

use std::sync::Arc;
use std::time::Duration;

use ringhold::Registry;
use ringhold::client::{Client, Code, Error, Producer};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep};

use super::{SETTLE_BUDGET, World};
use crate::random::{Random, Stream};
use crate::recovery::clients::connect;

const NAME: &str = "source";
const REELS: u64 = 64;
/// The distance between the offsets of two rows.
const GAP: u64 = 3;
/// How many rows the source grows by for the last instance.
const LAST_ROWS: u64 = 100;

/// Counts the rows that do not arrive as its next one.
#[ringhold::actor]
pub mod reel {
    pub struct State {
        pub rows: u64,
        pub wrong: u64,
    }

    pub enum Message {
        Row { index: u64 },
        Read,
    }

    pub enum Reply {
        Has { rows: u64, wrong: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Row { index } => {
                if index != state.rows {
                    state.wrong += 1;
                }
                state.rows += 1;
            }
            Message::Read => ctx.reply(Reply::Has { rows: state.rows, wrong: state.wrong }),
        }
    }
}

pub fn register(registry: &mut Registry) {
    registry.register_fast::<reel::Actor>().expect("it has a name of its own");
}

struct Feeder {
    world: Arc<World>,
    client: Client,
    random: Random,
    /// The highest position that a flush has confirmed.
    flushed: u64,
    /// Replaced instances that keep sending. Each returns its next offset.
    zombies: JoinSet<u64>,
    /// The highest next offset of any instance that has ended.
    reached: u64,
}

/// Starts the feeder. The returned task runs until the faults have stopped, and then checks the actors.
pub async fn start(world: Arc<World>) -> JoinHandle<()> {
    let client = connect(world.client_options(false).with::<reel::Actor>()).await;
    let random = Random::new(world.seed, Stream::Plan, 30);
    let mut feeder = Feeder { world, client, random, flushed: 0, zombies: JoinSet::new(), reached: 0 };
    tokio::spawn(async move {
        if let Err(error) = feeder.run().await {
            feeder.world.violation(format!("a producer has failed: {error}"));
        }
        let _ = feeder.client.close().await;
    })
}

impl Feeder {
    async fn run(&mut self) -> Result<(), Error> {
        while !self.world.is_calm() {
            self.feed_briefly().await?;
        }
        // These rows arrive after the last saved position.
        let mut producer = self.open().await?;
        send(&mut producer, REELS).await?;
        self.reached = self.reached.max(producer.next_offset());
        sleep(Duration::from_millis(200)).await;

        let mut last = self.open().await?;
        let reached = std::mem::take(&mut self.zombies).join_all().await.into_iter().fold(self.reached, u64::max);
        let (rows, first) = (reached.div_ceil(GAP) + LAST_ROWS, last.position().div_ceil(GAP));
        send(&mut last, rows - first).await?;
        last.close().await?;
        self.world.trace.event(format_args!("a producer has sent {rows} rows"));
        for key in 0..REELS {
            let expected = reel::Reply::Has { rows: (rows - key).div_ceil(REELS), wrong: 0 };
            let found = self.client.ask_with(key, reel::Message::Read, SETTLE_BUDGET).await;
            if found.as_ref().ok() != Some(&expected) {
                self.world.violation(format!("reel {key} has not had each row once: {found:?}, not {expected:?}"));
                break;
            }
        }
        Ok(())
    }

    /// Runs one instance. It ends with or without a flush, or keeps sending until the next one fences it.
    async fn feed_briefly(&mut self) -> Result<(), Error> {
        let mut producer = self.open().await?;
        let until = Instant::now() + Duration::from_millis(self.random.pick(&[300, 1_500, 6_000]));
        while Instant::now() < until {
            send(&mut producer, self.random.below(40)).await?;
            sleep(Duration::from_millis(self.random.below(40))).await;
        }
        self.reached = self.reached.max(producer.next_offset());
        match self.random.below(3) {
            0 => {
                producer.flush().await?;
                self.flushed = producer.position();
            }
            1 => drop(producer),
            _ => _ = self.zombies.spawn(haunt(self.world.clone(), producer)),
        }
        Ok(())
    }

    /// Opens the producer. Connecting fails while nodes are down.
    async fn open(&self) -> Result<Producer, Error> {
        let began = Instant::now();
        let producer = loop {
            match self.client.producer(NAME).await {
                Err(error) if !error.is_final() && began.elapsed() < SETTLE_BUDGET => {}
                opened => break opened?,
            }
            sleep(Duration::from_millis(50)).await;
        };
        self.world.trace.event(format_args!("a producer opens at {}", producer.position()));
        if producer.position() < self.flushed {
            self.world.violation(format!("a position went back from {} to {}", self.flushed, producer.position()));
        }
        Ok(producer)
    }
}

/// Sends the next rows of the source.
async fn send(producer: &mut Producer, rows: u64) -> Result<(), Error> {
    let first = producer.next_offset().div_ceil(GAP);
    for row in first..first + rows {
        producer.tell_at(row * GAP, row % REELS, reel::Message::Row { index: row / REELS }).await?;
    }
    Ok(())
}

/// Sends until the producer is fenced.
async fn haunt(world: Arc<World>, mut producer: Producer) -> u64 {
    let began = Instant::now();
    loop {
        match send(&mut producer, 3).await {
            Ok(()) if began.elapsed() < 3 * SETTLE_BUDGET => sleep(Duration::from_millis(20)).await,
            Err(error) if error.code() == Code::ProducerFenced => break,
            other => break world.violation(format!("a replaced producer was not fenced: {other:?}")),
        }
    }
    producer.next_offset()
}
