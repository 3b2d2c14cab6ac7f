//! A client that sends numbered broadcasts, and single messages between them. Each actor checks that it receives every broadcast
//! once, and in order with the single messages.

use std::sync::Arc;
use std::time::Duration;

use ringhold::Registry;
use ringhold::client::Client;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::{SETTLE_BUDGET, World};
use crate::random::{Random, Stream};
use crate::recovery::clients::connect;

/// This many tiles exist throughout. As many others come and go.
const TILES: u64 = 128;

/// Checks the sequence of its ticks.
#[ringhold::actor]
pub mod tile {
    pub struct State {
        pub is_known: bool,
        pub last: u32,
        pub ticks: u32,
        pub echoes: u32,
        /// How many messages have come out of order.
        pub wrong: u32,
    }

    pub enum Message {
        Tick {
            number: u32,
        },
        Echo,
        /// Follows the tick `after`. A tile that has found nothing wrong may stop.
        Visit {
            after: u32,
            stops: bool,
        },
    }

    pub enum Reply {
        Seen { ticks: u32, echoes: u32, wrong: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Tick { number } => {
                if !state.is_known || number != state.last + 1 {
                    state.wrong += 1;
                }
                state.last = number;
                state.ticks += 1;
                if ctx.id().key() < 128 {
                    ctx.send(id((ctx.id().key() + 1) % 128), Message::Echo);
                }
            }
            Message::Echo => state.echoes += 1,
            Message::Visit { after, stops } => {
                if state.is_known && after != state.last {
                    state.wrong += 1;
                }
                state.is_known = true;
                state.last = after;
                if stops && state.wrong == 0 {
                    ctx.stop();
                }
                ctx.reply(Reply::Seen { ticks: state.ticks, echoes: state.echoes, wrong: state.wrong });
            }
        }
    }
}

pub fn register(registry: &mut Registry) {
    registry.register_fast::<tile::Actor>().expect("it has a name of its own");
}

/// Creates the tiles. The returned task sends broadcasts until the faults have stopped, and then checks the tiles.
pub async fn start(world: Arc<World>) -> JoinHandle<()> {
    let client = connect(world.client_options(false).with::<tile::Actor>()).await;
    let created =
        client.ask_all(0..TILES, tile::Message::Visit { after: 0, stops: false }, SETTLE_BUDGET, |_, _| {}).await;
    created.expect("no node has failed yet");
    tokio::spawn(async move {
        if let Err(why) = run(&world, &client).await {
            world.violation(format!("broadcasts: {why}"));
        }
        let _ = client.close().await;
    })
}

async fn run(world: &World, client: &Client) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let (mut random, mut number) = (Random::new(world.seed, Stream::Plan, 21), 0);
    while !world.is_calm() {
        number += 1;
        world.trace.event(format_args!("broadcast {number}"));
        if random.per_mille(100) {
            client.step_every(tile::Message::Tick { number }, 1, SETTLE_BUDGET).await?;
        } else {
            client.tell_every(tile::Message::Tick { number }).await?;
        }
        for _ in 0..random.below(20) {
            let key = random.below(2 * TILES);
            client
                .tell(key, tile::Message::Visit { after: number, stops: key >= TILES && random.per_mille(300) })
                .await?;
        }
        sleep(Duration::from_millis(random.between(0, 200))).await;
    }
    number += 1;
    client.step_every(tile::Message::Tick { number }, 1, SETTLE_BUDGET).await?;
    // A failover may lose or repeat the messages that other types send between nodes.
    let echoes_are_exact = world.plan.config.actors.committed.iter().any(|name| name == "tile");
    let mut first_wrong = None;
    let check = |key: ringhold::Key, tile::Reply::Seen { ticks, echoes, wrong }| {
        if wrong > 0 || (key.0 < TILES && (ticks != number || (echoes_are_exact && echoes != number))) {
            first_wrong.get_or_insert(format!(
                "tile {key} had {ticks} of {number} ticks, {echoes} echoes, and {wrong} messages out of order"
            ));
        }
    };
    client.ask_all(0..2 * TILES, tile::Message::Visit { after: number, stops: false }, SETTLE_BUDGET, check).await?;
    first_wrong.map_or(Ok(()), |why| Err(why.into()))
}
