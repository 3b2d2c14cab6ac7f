//! Impatient clients that repeat each other's payments under idempotency keys. Each actor counts the payments that it gets twice.
//!
//! One of them also sends batches under keys, which must refuse any other batch afterwards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold::Registry;
use ringhold::client::{AskError, Client, Code, Messages, Retry};
use ringhold_actor::actor::Actor;
use ringhold_actor::id::Recipient;
use ringhold_actor::message::Kind;
use ringhold_actor::plain::Plain;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep};

use super::{SETTLE_BUDGET, World};
use crate::random::{Random, Stream};
use crate::recovery::clients::connect;

const TILLS: u32 = 64;
/// A till remembers 64 payments.
const PAYMENTS_MAX: u32 = 64 * TILLS;
/// How many clients repeat payments, and how many tasks each has.
const CLIENTS: u64 = 2;
const TASKS: u64 = 3;

/// Takes each of its payments once.
#[ringhold::actor]
pub mod till {
    pub struct State {
        pub seen: u64,
        pub paid: u32,
        pub twice: u32,
        /// Differs for every message, so that a reply shows which run has made it.
        pub receipts: u32,
    }

    pub enum Message {
        /// Another till replies if `via` is set.
        Pay {
            bit: u64,
            via: bool,
        },
        Confirm,
        Read,
    }

    pub enum Reply {
        Receipt { number: u32 },
        Has { paid: u32, twice: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        state.receipts += 1;
        match message {
            Message::Pay { bit, via } => {
                if state.seen & bit != 0 {
                    state.twice += 1;
                }
                state.seen |= bit;
                state.paid += 1;
                if via {
                    ctx.forward(id(ctx.id().key() + 64), Message::Confirm);
                } else {
                    ctx.reply(Reply::Receipt { number: state.receipts });
                }
            }
            Message::Confirm => ctx.reply(Reply::Receipt { number: state.receipts }),
            Message::Read => ctx.reply(Reply::Has { paid: state.paid, twice: state.twice }),
        }
    }
}

pub fn register(registry: &mut Registry) {
    registry.register_fast::<till::Actor>().expect("it has a name of its own");
}

/// Reads these tills.
struct Reads<'a>(&'a [u64]);

impl Messages for Reads<'_> {
    fn rows(&self) -> usize {
        self.0.len()
    }

    fn to(&self, row: usize) -> (Recipient, usize) {
        (till::id(self.0[row]).into(), till::Message::SIZE)
    }

    fn write(&self, _: usize, payload: &mut [u8]) {
        payload.copy_from_slice(&till::Message::Read.to_bytes());
    }
}

struct Payments {
    world: Arc<World>,
    /// A failover may lose the forwarded asks of a `fast` type, and change its replies.
    is_committed: bool,
    /// How many payments have been begun.
    begun: AtomicU32,
    receipts: Mutex<BTreeMap<u32, Option<till::Reply>>>,
}

/// Makes the first payments. The returned task makes more until the faults have stopped, and then checks the tills.
pub async fn start(world: Arc<World>) -> JoinHandle<()> {
    let is_committed = world.plan.config.actors.committed.iter().any(|name| name == "till");
    let payments = Arc::new(Payments { world, is_committed, begun: AtomicU32::new(TILLS), receipts: Mutex::default() });
    let (mut clients, mut tasks) = (Vec::new(), JoinSet::new());
    for _ in 0..CLIENTS {
        clients.push(payments.connect().await);
    }
    for number in 0..TILLS {
        payments.pay(&clients[0], number, SETTLE_BUDGET).await;
    }
    // These keys are now in checkpoints, and no client would resend their messages.
    sleep(2 * payments.world.plan.config.checkpoints.interval + Duration::from_secs(1)).await;
    for task in 0..CLIENTS * TASKS {
        let random = Random::new(payments.world.seed, Stream::Plan, 22 + task);
        tasks.spawn(payments.clone().keep_paying(clients[(task % CLIENTS) as usize].clone(), random));
    }
    tokio::spawn(async move {
        let batches = payments.keep_sending_batches(&clients[0]).await;
        tasks.join_all().await;
        clients.push(payments.connect().await);
        payments.check(&clients[clients.len() - 1]).await;
        payments.check_batches(&clients[clients.len() - 1], batches).await;
        for client in clients {
            let _ = client.close().await;
        }
    })
}

impl Payments {
    async fn connect(&self) -> Client {
        connect(self.world.client_options(false).with::<till::Actor>()).await
    }

    async fn keep_paying(self: Arc<Payments>, client: Client, mut random: Random) {
        while !self.world.is_calm() {
            let begun = self.begun.load(Relaxed);
            let number = match random.below(4) {
                0 | 1 if begun < PAYMENTS_MAX => self.begun.fetch_add(1, Relaxed),
                2 => random.below(begun.into()) as u32,
                _ => begun - 1,
            };
            self.pay(&client, number, Duration::from_millis(random.pick(&[2, 20, 200]))).await;
            sleep(Duration::from_millis(random.below(30))).await;
        }
    }

    /// Repeats a payment, with doubling deadlines, until it is answered.
    async fn pay(&self, client: &Client, number: u32, mut deadline: Duration) {
        let (to, began) = (u64::from(number % TILLS), Instant::now());
        let message = till::Message::Pay { bit: 1 << (number / TILLS), via: self.is_committed && number % 3 == 1 };
        let receipt = loop {
            // All tills get the same keys.
            let sender = client.idempotent(format!("payment {}", number / TILLS)).within(deadline);
            let outcome = match number % 3 {
                0 => sender.tell(to, message).await.map(|()| None),
                _ => sender.ask(to, message).await.map(Some),
            };
            match outcome {
                Ok(receipt) => break receipt,
                Err(error) if error.code().retry() != Retry::Useless && began.elapsed() < SETTLE_BUDGET => {}
                Err(error) => return self.world.violation(format!("payment {number} has failed: {error}")),
            }
            deadline *= 2;
            sleep(Duration::from_millis(5)).await;
        };
        let first = *self.receipts.lock().entry(number).or_insert(receipt);
        if self.is_committed && first != receipt {
            self.world.violation(format!("payment {number} was answered with {first:?}, and then with {receipt:?}"));
        }
    }

    /// Sends batches until the faults have stopped. Returns their number.
    async fn keep_sending_batches(&self, client: &Client) -> u32 {
        let mut batches = 0;
        while !self.world.is_calm() {
            if let Err(error) = self.send_batch(client, batches, &[1, 2]).await {
                self.world.violation(format!("batch {batches} has failed: {error}"));
            }
            batches += 1;
            sleep(Duration::from_millis(200)).await;
        }
        batches
    }

    /// Repeats a batch until it has an outcome.
    async fn send_batch(&self, client: &Client, number: u32, tills: &[u64]) -> Result<(), AskError> {
        let began = Instant::now();
        let sender = client.idempotent(format!("batch {number}")).within(Duration::from_secs(1));
        loop {
            match sender.many(Kind::Ask, &till::Actor::schema(), &Reads(tills), |answer| answer.map(drop)).await {
                Err(error) if error.code().retry() != Retry::Useless && began.elapsed() < SETTLE_BUDGET => {}
                outcome => return outcome,
            }
            sleep(Duration::from_millis(5)).await;
        }
    }

    async fn check_batches(&self, client: &Client, batches: u32) {
        for number in 0..batches {
            let outcome = self.send_batch(client, number, &[2, 1]).await.map_err(|error| error.code());
            if outcome != Err(Code::IdempotencyKeyReused) {
                return self
                    .world
                    .violation(format!("the key of batch {number} has accepted another batch: {outcome:?}"));
            }
        }
    }

    /// Repeats every payment once more, and checks that each has taken effect once.
    async fn check(&self, client: &Client) {
        let begun = self.begun.load(Relaxed);
        self.world.trace.event(format_args!("{begun} payments are repeated"));
        for number in 0..begun {
            self.pay(client, number, SETTLE_BUDGET).await;
        }
        for key in 0..TILLS {
            let expected = till::Reply::Has { paid: (begun - key).div_ceil(TILLS), twice: 0 };
            let found = client.ask_with(u64::from(key), till::Message::Read, SETTLE_BUDGET).await;
            if found.as_ref().ok() != Some(&expected) {
                return self
                    .world
                    .violation(format!("till {key} has not had each payment once: {found:?}, not {expected:?}"));
            }
        }
    }
}
