//! The clients of the control plane. They record each call and its response in the history.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ringhold_cluster::control::{Control, Role};
use ringhold_cluster::state::Outcome;
use tokio::time::{Instant, sleep, timeout};

use super::history::{Ask, Heard, Seen, heard};
use super::plan::{SHARDS, STAYS};
use super::{PATIENCE, Plant, World};
use crate::random::{Random, Stream};

/// The number of tokens for each client.
const TOKENS: u64 = 40;

/// Runs a client, which makes one call at a time to varying nodes.
pub(super) async fn client(world: Arc<World>, number: u64) {
    let mut random = Random::new(world.seed, Stream::Client, number);
    let until = Instant::now() + world.plan.span;
    let mut home = random.word();
    let mut owners: Vec<u16> = vec![0; SHARDS as usize];
    let mut tokens = 0;
    while Instant::now() < until {
        sleep(Duration::from_micros(random.below(world.plan.think_max.as_micros() as u64))).await;
        if random.per_mille(150) {
            home = random.word();
        }
        let site = world.pick(home);
        let Some(node) = site.node().filter(|_| !site.wiped.load(Relaxed)) else {
            home = random.word();
            continue;
        };
        let ask = match random.below(10) {
            0..4 => {
                let shard = random.below(u64::from(SHARDS)) as u32;
                let from = owners[shard as usize];
                let to = (from + random.between(1, STAYS - 1) as u16) % STAYS as u16;
                Ask::Move { shard, from, to }
            }
            // Pick any client's token, so that clients compete for tokens.
            4 if random.per_mille(300) => {
                Ask::Use { token: (random.below(world.plan.clients) << 32) + random.below(TOKENS) }
            }
            4..6 => {
                tokens += 1;
                Ask::Use { token: (number << 32) + tokens % TOKENS }
            }
            _ => Ask::Read,
        };
        let began = world.history.lock().now();
        let heard = tokio::select! {
            biased;
            () = site.death(&node) => Heard::Unknown,
            heard = call(&world, &node, &ask) => heard,
        };
        if let Heard::Read(seen) = &heard
            && seen.shards.len() == owners.len()
        {
            owners = seen.shards.iter().map(|(owner, _)| owner.unwrap_or(0)).collect();
        }
        world.trace.event(format_args!("client {number} at node {}: {ask:?} {heard:?}", site.number));
        world.history.lock().add(began, ask, heard);
    }
}

async fn call(world: &World, node: &Control, ask: &Ask) -> Heard {
    let plant = world.options.plant;
    let Some(command) = ask.command(&node.state()) else {
        let here = match plant {
            Some(Plant::ReadsAnyNode) => true,
            Some(Plant::ReadsTheLeader) => node.role().0 == Role::Leader,
            _ => false,
        };
        let state = if here { Ok(node.state()) } else { node.read(PATIENCE).await };
        return state.map_or(Heard::Failed, |state| Heard::Read(Box::new(Seen::of(&state))));
    };
    let proposed = match plant {
        Some(Plant::AnswersEarly) => {
            let (node, command) = (node.clone(), command.clone());
            let early = tokio::spawn(async move { node.propose(command, PATIENCE).await });
            match timeout(Duration::from_millis(30), early).await {
                Ok(proposed) => proposed.expect("it does not panic"),
                Err(_) => Ok(Ok(Outcome::Done)),
            }
        }
        _ => node.propose(command, PATIENCE).await,
    };
    match heard(proposed) {
        Ok(Heard::Unknown) if plant == Some(Plant::DeniesTheUnknown) => Heard::Failed,
        Ok(heard) => heard,
        Err(violation) => {
            world.violation(violation);
            Heard::Unknown
        }
    }
}
