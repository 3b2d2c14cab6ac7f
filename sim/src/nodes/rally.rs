//! A client that makes actors on all nodes pass a ball, and waits for the cluster to settle. Once the client is told
//! that it has settled, the rally must be over.

use std::sync::Arc;
use std::time::Duration;

use ringhold::Registry;
use ringhold::client::Client;
use ringhold_actor::actor::Actor;
use ringhold_actor::plain::Plain;
use tokio::time::sleep;

use super::{SETTLE_BUDGET, World};
use crate::observed::{self, Observed, Run};
use crate::random::{Random, Stream};
use crate::recovery::clients::connect;

pub const PLAYERS: u64 = 16;

/// Counts the balls that it receives, and passes them on.
#[ringhold::actor]
pub mod player {
    pub struct State {
        pub passes: u64,
    }

    pub enum Message {
        Pass { rally: u32, left: u32 },
        Count,
    }

    pub enum Reply {
        Passes { passes: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Pass { rally, left } => {
                state.passes += 1;
                if left > 0 {
                    ctx.send(id((ctx.id().key() + 1) % 16), Message::Pass { rally, left: left - 1 });
                }
            }
            Message::Count => ctx.reply(Reply::Passes { passes: state.passes }),
        }
    }
}

pub fn register(registry: &mut Registry) {
    registry.register_fast::<Observed<player::Actor>>().expect("it has a name of its own");
}

/// Returns whether this is a run of a player's handler.
pub fn has(run: &Run) -> bool {
    run.id.type_id == player::Actor::TYPE
}

/// Plays one rally after another, until the faults have stopped.
pub async fn play(world: Arc<World>) {
    let client = connect(world.client_options(false).with::<player::Actor>()).await;
    let mut random = Random::new(world.seed, Stream::Plan, 7);
    let (mut rally, mut passes) = (0, 0);
    while !world.is_calm() {
        // A short rally may finish, and be lost with a node, before any of it is durable.
        let left = random.pick(&[0, 1, 3, 12]);
        rally += 1;
        passes += u64::from(left) + 1;
        if let Err(why) = play_one(&world, &client, random.below(PLAYERS), rally, left, passes).await {
            world.violation(format!("rally {rally}: {why}"));
            break;
        }
        world.trace.event(format_args!("rally {rally} is over"));
        sleep(Duration::from_millis(random.between(1, 50))).await;
    }
    let _ = client.close().await;
}

/// Serves the ball, and waits. `passes` is the total that all rallies must have by then.
async fn play_one(
    world: &World,
    client: &Client,
    first: u64,
    rally: u32,
    left: u32,
    passes: u64,
) -> Result<(), String> {
    client.tell(first, player::Message::Pass { rally, left }).await.map_err(|error| error.to_string())?;
    let failures = || {
        let figures = world.figures.lock();
        figures.power_failures + figures.stops + figures.cuts
    };
    loop {
        let before = failures();
        match client.settle(SETTLE_BUDGET).await {
            Ok(settled) if settled.settled => {}
            other => return Err(format!("a client waited for all to be done, and was told {other:?}")),
        }
        let last = Some(player::Message::Pass { rally, left: 0 });
        if observed::count(|run| has(run) && player::Message::from_bytes(&run.message) == last) == 0 {
            return Err("a client was told that all was done before the last pass".into());
        }
        let mut counted = 0;
        let count = |_, player::Reply::Passes { passes }| counted += passes;
        match client.ask_all(0..PLAYERS, player::Message::Count, SETTLE_BUDGET, count).await {
            Err(error) => return Err(error.to_string()),
            Ok(()) if counted == passes => return Ok(()),
            // A node that fails after it was last polled replays the messages since its checkpoint, possibly after
            // these asks.
            Ok(()) if counted < passes && failures() > before => {}
            Ok(()) => {
                return Err(format!("a client was told that all was done, and found {counted} of {passes} passes"));
            }
        }
    }
}
