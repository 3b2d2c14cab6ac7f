//! Beacons that number their events, and consumers that are replaced again and again.
//!
//! An event must have the same id and time wherever it is seen, which fails if it was seen before its commit. An instance must get each
//! beacon's events in order, and none that was acknowledged. In the end, each consumer has all of them, however small the quota is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold::client::{Client, Code, Consumer, Error, EventBatch, Producer, Retry};
use ringhold::{Registry, Timestamp};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::{SETTLE_BUDGET, World};
use crate::random::{Random, Stream};
use crate::recovery::clients::connect;

const BEACONS: u64 = 64;
const CONSUMERS: [&str; 2] = ["pager", "archive"];
/// A quota of about 40 batches.
const SMALL_QUOTA: &str = "5000";
/// A consumer that gets nothing for this long after the last event has all of them.
const QUIET: Duration = Duration::from_secs(3);

#[ringhold::actor]
pub mod beacon {
    pub struct State {
        pub flashes: u64,
    }

    pub enum Message {
        Flash,
        Read,
    }

    pub enum Reply {
        Flashed { number: u64 },
        Has { flashes: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Flash => {
                ctx.emit(Reply::Flashed { number: state.flashes });
                state.flashes += 1;
            }
            Message::Read => ctx.reply(Reply::Has { flashes: state.flashes }),
        }
    }
}

/// Reaches the beacons without a client, at once or by a timer.
#[ringhold::actor]
pub mod keeper {
    use super::beacon;

    pub struct State {
        pub timers: u64,
    }

    pub enum Message {
        Light { key: u64 },
        LightLater { key: u64, delay_us: u64 },
        Due { key: u64 },
        Read,
    }

    pub enum Reply {
        Has { timers: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Light { key } => ctx.send(beacon::id(key), beacon::Message::Flash),
            Message::LightLater { key, delay_us } => {
                state.timers += 1;
                ctx.send_after(delay_us, ctx.id(), Message::Due { key });
            }
            Message::Due { key } => {
                state.timers -= 1;
                ctx.send(beacon::id(key), beacon::Message::Flash);
            }
            Message::Read => ctx.reply(Reply::Has { timers: state.timers }),
        }
    }
}

pub fn register(registry: &mut Registry) {
    registry.register_fast::<beacon::Actor>().expect("the type name is unique");
    registry.register_fast::<keeper::Actor>().expect("the type name is unique");
}

/// An event's beacon and number.
type Flash = (u64, u64);

/// The events that any consumer has seen.
#[derive(Default)]
struct Seen {
    stamps: BTreeMap<Flash, (u64, Timestamp)>,
    ids: BTreeSet<u64>,
}

/// The running workload.
pub struct Beacons {
    world: Arc<World>,
    client: Client,
    sender: JoinHandle<Result<(), Error>>,
    readers: Vec<JoinHandle<Result<Reader, Error>>>,
    has_ended: Arc<AtomicBool>,
}

impl Beacons {
    /// Creates the consumers, and starts to send.
    pub async fn start(world: Arc<World>) -> Result<Beacons, Error> {
        let client = connect(world.client_options(true).with::<beacon::Actor>().with::<keeper::Actor>()).await;
        let mut random = Random::new(world.seed, Stream::Plan, 33);
        if world.seed % 3 == 2 {
            client.admin().set_settings(&[("event_bytes", SMALL_QUOTA)]).await?;
        }
        let seen = Arc::new(Mutex::default());
        let has_ended = Arc::new(AtomicBool::new(false));
        let mut readers = Vec::new();
        for name in CONSUMERS {
            let reader = Reader {
                world: world.clone(),
                client: client.clone(),
                name,
                random: Random::new(random.word(), Stream::Plan, 34),
                seen: seen.clone(),
                received: BTreeSet::new(),
                acked: BTreeMap::new(),
            };
            let consumer = reader.open().await?;
            readers.push(tokio::spawn(reader.run(consumer, has_ended.clone())));
        }
        let sender = tokio::spawn(send(world.clone(), client.producer("flashes").await?, random));
        Ok(Beacons { world, client, sender, readers, has_ended })
    }

    /// Checks the consumers against the beacons. The faults and the moves must have ended.
    pub async fn finish(self) -> Result<(), Error> {
        let Beacons { world, client, sender, readers, has_ended } = self;
        sender.await.expect("a panic is noted where it happens")?;
        let until = Instant::now() + SETTLE_BUDGET;
        for key in 0..BEACONS {
            while client.ask_with(key, keeper::Message::Read, SETTLE_BUDGET).await.ok()
                != Some(keeper::Reply::Has { timers: 0 })
            {
                if Instant::now() >= until {
                    world.violation(format!("the timers of keeper {key} do not fire"));
                    break;
                }
                sleep(Duration::from_millis(100)).await;
            }
        }
        client.settle(SETTLE_BUDGET).await?;
        let mut emitted = BTreeSet::new();
        for key in 0..BEACONS {
            match client.ask_with(key, beacon::Message::Read, SETTLE_BUDGET).await {
                Ok(beacon::Reply::Has { flashes }) => emitted.extend((0..flashes).map(|number| (key, number))),
                other => world.violation(format!("beacon {key} cannot be read: {other:?}")),
            }
        }
        has_ended.store(true, Relaxed);
        for reader in readers {
            let Reader { name, received, .. } = reader.await.expect("a panic is noted where it happens")?;
            let missing = emitted.difference(&received).count() as u64;
            world.trace.event(format_args!("`{name}` lacks {missing} of {} events", emitted.len()));
            if let Some(flash) = received.difference(&emitted).next() {
                world.violation(format!("`{name}` has received the event {flash:?}, whose change was not committed"));
            }
            if missing > 0 || received.is_empty() {
                world.violation(format!("`{name}` lacks {missing} events"));
            }
        }
        client.close().await
    }
}

async fn send(world: Arc<World>, mut producer: Producer, mut random: Random) -> Result<(), Error> {
    while !world.is_calm() {
        let is_direct = random.per_mille(600);
        for _ in 0..random.below(30) {
            let key = random.below(BEACONS);
            if is_direct {
                producer.tell(key, beacon::Message::Flash).await?;
            } else if random.per_mille(300) {
                let later = keeper::Message::LightLater { key, delay_us: random.below(500_000) };
                producer.tell(random.below(BEACONS), later).await?;
            } else {
                producer.tell(random.below(BEACONS), keeper::Message::Light { key }).await?;
            }
        }
        sleep(Duration::from_millis(random.below(30))).await;
    }
    producer.close().await
}

/// The instances of one consumer.
struct Reader {
    world: Arc<World>,
    client: Client,
    name: &'static str,
    random: Random,
    seen: Arc<Mutex<Seen>>,
    received: BTreeSet<Flash>,
    /// The number of each beacon's last acknowledged event.
    acked: BTreeMap<u64, u64>,
}

impl Reader {
    async fn run(mut self, mut consumer: Consumer<beacon::Actor>, has_ended: Arc<AtomicBool>) -> Result<Reader, Error> {
        loop {
            let is_last = has_ended.load(Relaxed);
            let unacked = self.consume(&mut consumer, is_last).await?;
            if is_last {
                return Ok(self);
            }
            sleep(Duration::from_millis(self.random.pick(&[0, 0, 500]))).await;
            let replaced = std::mem::replace(&mut consumer, self.open().await?);
            if let Some(batch) = unacked {
                match batch.ack().await {
                    Err(error) if error.code() == Code::ConsumerFenced => {}
                    other => self.world.violation(format!("a replaced consumer was not fenced: {other:?}")),
                }
            }
            drop(replaced);
        }
    }

    /// Runs one instance for a while, or the last one until no events are left. Returns its last batch, unless that is acknowledged.
    async fn consume(
        &mut self,
        consumer: &mut Consumer<beacon::Actor>,
        is_last: bool,
    ) -> Result<Option<EventBatch<beacon::Actor>>, Error> {
        let until = Instant::now() + Duration::from_millis(self.random.pick(&[300, 1_500, 4_000]));
        let acks_per_mille = if is_last { 1_000 } else { self.random.pick(&[20, 200, 1_000]) };
        let mut last = self.acked.clone();
        let mut unacked = None;
        while is_last || Instant::now() < until {
            let limit = if is_last { QUIET } else { until - Instant::now() };
            let Ok(batch) = timeout(limit, consumer.next()).await else { break };
            let batch = batch?;
            self.check(&batch, &mut last)?;
            unacked = if self.random.per_mille(acks_per_mille) {
                batch.ack().await?;
                self.acked = last.clone();
                None
            } else {
                Some(batch)
            };
        }
        Ok(unacked)
    }

    /// `last` has the number of each beacon's last event that was acknowledged, or that this instance has received.
    fn check(&mut self, batch: &EventBatch<beacon::Actor>, last: &mut BTreeMap<u64, u64>) -> Result<(), Error> {
        let name = self.name;
        let mut seen = self.seen.lock();
        for event in batch.events() {
            let key = event.key().key.0;
            let beacon::Reply::Flashed { number } = event.value()? else { panic!("a reply is no event") };
            let stamp = (event.id(), event.time());
            match seen.stamps.insert((key, number), stamp) {
                Some(before) if before != stamp => {
                    self.world.violation(format!("an event of beacon {key} has changed from {before:?} to {stamp:?}"));
                }
                None if !seen.ids.insert(event.id()) => self.world.violation(format!("two events have {stamp:?}")),
                _ => {}
            }
            let next = last.insert(key, number).map_or(0, |before| before + 1);
            if number != next {
                self.world.violation(format!("`{name}` has received event {number} of beacon {key} instead of {next}"));
            }
            self.received.insert((key, number));
        }
        Ok(())
    }

    /// Opens the consumer. That fails while nodes are down.
    async fn open(&self) -> Result<Consumer<beacon::Actor>, Error> {
        let began = Instant::now();
        let is_transient = |error: &Error| !error.is_final() || error.code().retry() != Retry::Useless;
        loop {
            match self.client.consumer(self.name).await {
                Err(error) if is_transient(&error) && began.elapsed() < SETTLE_BUDGET => {}
                opened => return opened,
            }
            sleep(Duration::from_millis(50)).await;
        }
    }
}
