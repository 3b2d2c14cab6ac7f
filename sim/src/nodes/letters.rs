//! Parcels for lockers that fault while they are locked, and an operator who keeps retrying the dead letters. They
//! come from a producer, through couriers, and by broadcasts.
//!
//! In the end, each parcel must be either in its locker once, or one dead letter. After a last retry, all must be in their lockers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use ringhold::Registry;
use ringhold::client::admin::{LetterFilter, LetterOutcome};
use ringhold::client::{Client, Code, Error, Producer};
use ringhold_actor::actor::Actor;
use ringhold_actor::plain::Plain;
use ringhold_storage::dead_letters::Filter;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::{SETTLE_BUDGET, World};
use crate::random::{Random, Stream};
use crate::recovery::clients::{connect, durable_letters};

const LOCKERS: u64 = 128;
/// A locker remembers 64 parcels.
const PARCELS_MAX: u64 = 64 * LOCKERS;
/// This locker stays locked until the end, so that there are always letters to lose.
const JAMMED: u64 = 0;
/// A quota of about 15 letters.
const SMALL_QUOTA: &str = "5000";

/// Counts the parcels that it gets twice.
#[ringhold::actor]
pub mod locker {
    pub struct State {
        pub is_open: bool,
        pub parcels: u64,
        pub twice: u64,
    }

    pub enum Message {
        Put {
            parcel: u64,
        },
        /// A broadcast of the parcels from `first` on, one for each locker.
        PutEach {
            first: u64,
        },
        Set {
            is_open: bool,
        },
        Read,
    }

    pub enum Reply {
        Has { parcels: u64, twice: u64 },
    }

    fn put(state: &mut State, parcel: u64) {
        assert!(state.is_open, "the locker is locked");
        let bit = 1u64 << (parcel / 128);
        if state.parcels & bit != 0 {
            state.twice += 1;
        }
        state.parcels |= bit;
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Put { parcel } => put(state, parcel),
            Message::PutEach { first } => put(state, first),
            Message::Set { is_open } => state.is_open = is_open,
            Message::Read => ctx.reply(Reply::Has { parcels: state.parcels, twice: state.twice }),
        }
    }
}

/// A committed sender.
#[ringhold::actor]
pub mod courier {
    use super::locker;

    pub struct State {}

    pub enum Message {
        Carry { parcel: u64 },
    }

    pub enum Reply {
        Nothing,
    }

    pub fn handle(_state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Carry { parcel } = message;
        ctx.send(locker::id(parcel % 128), locker::Message::Put { parcel });
    }
}

pub fn register(registry: &mut Registry) {
    registry.register_fast::<locker::Actor>().expect("the type name is unique");
    registry.register_fast::<courier::Actor>().expect("the type name is unique");
}

/// The running workload.
pub struct Parcels {
    world: Arc<World>,
    client: Client,
    /// Returns the number of parcels, once all are durable.
    sender: JoinHandle<Result<u64, Error>>,
    operator: JoinHandle<()>,
    has_sent: Arc<AtomicBool>,
}

impl Parcels {
    /// Starts to send. Returns once the first letter is durable.
    pub async fn start(world: Arc<World>) -> Result<Parcels, Error> {
        let client = connect(world.client_options(true).with::<locker::Actor>().with::<courier::Actor>()).await;
        let mut random = Random::new(world.seed, Stream::Plan, 31);
        let has_small_quota = random.per_mille(250);
        if has_small_quota {
            client.admin().set_settings(&[("dead_letter_bytes", SMALL_QUOTA)]).await?;
        }
        let mut producer = client.producer("parcels").await?;
        for parcel in 0..LOCKERS {
            // A broadcast reaches only the lockers that exist.
            producer.tell(parcel, locker::Message::Set { is_open: false }).await?;
        }
        for parcel in 0..LOCKERS {
            producer.tell(parcel, locker::Message::Put { parcel }).await?;
        }
        let has_sent = Arc::new(AtomicBool::new(false));
        let operator = tokio::spawn(operate(world.clone(), client.clone(), has_small_quota, has_sent.clone()));
        producer.flush().await?;
        let sender = tokio::spawn(send(world.clone(), producer, random));
        Ok(Parcels { world, client, sender, operator, has_sent })
    }

    /// Checks the parcels. The faults and the moves must have ended.
    pub async fn finish(self) -> Result<(), Error> {
        let Parcels { world, client, sender, operator, has_sent } = self;
        let sent = sender.await.expect("a panic is noted where it happens")?;
        has_sent.store(true, Relaxed);
        operator.await.expect("a panic is noted where it happens");
        let letters = check(&world, &client, sent).await?;
        world.trace.event(format_args!("{letters} of {sent} parcels are dead letters"));
        for key in 0..LOCKERS {
            // A tell would wait at the quota. The lockers do not reply.
            let _ = client.ask_with(key, locker::Message::Set { is_open: true }, SETTLE_BUDGET).await;
        }
        let retried = retry(&client).await?;
        let left = check(&world, &client, sent).await?;
        if retried.done != letters || left > 0 {
            world.violation(format!("{left} of {letters} parcels are dead letters after the last retry: {retried}"));
        }
        client.close().await
    }
}

async fn send(world: Arc<World>, mut producer: Producer, mut random: Random) -> Result<u64, Error> {
    // Its messages may wait at the quota, and must not hold up the operator's.
    let broadcaster = connect(world.client_options(true).with::<locker::Actor>()).await;
    let mut parcel = LOCKERS;
    while !world.is_calm() && parcel < PARCELS_MAX {
        if parcel.is_multiple_of(LOCKERS) && random.per_mille(300) {
            broadcaster.tell_every(locker::Message::PutEach { first: parcel }).await?;
            parcel += LOCKERS;
            continue;
        }
        if random.per_mille(400) {
            producer.tell(random.below(LOCKERS), courier::Message::Carry { parcel }).await?;
        } else {
            producer.tell(parcel % LOCKERS, locker::Message::Put { parcel }).await?;
        }
        parcel += 1;
        if random.per_mille(200) {
            sleep(Duration::from_millis(random.below(30))).await;
        }
    }
    producer.close().await?;
    while let Err(error) = broadcaster.flush().await {
        if error.code() != Code::Interrupted {
            return Err(error);
        }
    }
    broadcaster.close().await?;
    Ok(parcel)
}

/// Locks and unlocks lockers, and retries their letters. Any of that may fail.
async fn operate(world: Arc<World>, client: Client, has_small_quota: bool, has_sent: Arc<AtomicBool>) {
    let mut random = Random::new(world.seed, Stream::Plan, 32);
    while !has_sent.load(Relaxed) {
        for _ in 0..32 {
            let key = random.below(LOCKERS);
            // The letters of a jammed locker could fill a small quota for good.
            let is_open = (key != JAMMED || has_small_quota) && random.per_mille(800);
            let _ = client.ask_with(key, locker::Message::Set { is_open }, Duration::from_millis(50)).await;
        }
        let retried = retry(&client).await;
        world.trace.event(format_args!("a retry of parcels: {:?}", retried.map(|retried| retried.done)));
        sleep(Duration::from_millis(random.pick(&[0, 50, 400]))).await;
    }
}

async fn retry(client: &Client) -> Result<LetterOutcome, Error> {
    let admin = client.admin();
    let list =
        admin.dead_letters(&LetterFilter { to_type: Some(locker::Actor::TYPE), ..LetterFilter::default() }, 0).await?;
    admin.retry_dead_letters(&list).await
}

/// Checks that each parcel is in exactly one place, and returns the number of letters.
async fn check(world: &World, client: &Client, sent: u64) -> Result<u64, Error> {
    client.settle(SETTLE_BUDGET).await?;
    let filter = Filter { to_type: Some(locker::Actor::TYPE), ..Filter::default() };
    let mut letters: BTreeMap<u64, u64> = BTreeMap::new();
    // Publishes the letters that have just moved.
    client.admin().dead_letters(&LetterFilter::default(), 0).await?;
    for letter in world.running().iter().flat_map(|(_, node)| durable_letters(&node.router, &filter)) {
        let parcel = match locker::Message::from_bytes(&letter.payload) {
            Some(locker::Message::Put { parcel }) => parcel,
            Some(locker::Message::PutEach { first }) => first + letter.header.to().key.0,
            _ => continue,
        };
        *letters.entry(parcel).or_default() += 1;
    }
    for key in 0..LOCKERS {
        let found = client.ask_with(key, locker::Message::Read, SETTLE_BUDGET).await;
        let Ok(locker::Reply::Has { parcels, twice: 0 }) = found else {
            world.violation(format!("locker {key} has not had each parcel once: {found:?}"));
            break;
        };
        let places = |parcel: u64| (parcels >> (parcel / LOCKERS) & 1, letters.get(&parcel).copied().unwrap_or(0));
        if let Some(parcel) =
            (key..sent).step_by(LOCKERS as usize).find(|parcel| !matches!(places(*parcel), (1, 0) | (0, 1)))
        {
            let (applied, dead) = places(parcel);
            world.violation(format!("parcel {parcel} was applied {applied} times, and has {dead} dead letters"));
            break;
        }
    }
    Ok(letters.values().sum())
}
