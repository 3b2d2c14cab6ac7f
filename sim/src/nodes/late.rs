//! A client that learns of a failover only after the shards have moved on to another device of the new node.
//!
//! The client's later messages then reach that device on the old connection, before the client resends the earlier ones
//! that the dead node never received. The device must not mistake the earlier ones for duplicates. Clients poll for a
//! new owner every 50 ms, which is less than a failover and a move take. So this order practically never arises unless
//! the client's datagrams are held.

use std::time::Duration;

use ringhold_actor::id::Key;
use ringhold_actor::outbox::shard_of;
use ringhold_cluster::state::DeviceNumber;
use ringhold_wire::wire::IDLE_TIMEOUT;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::disks::PAST_LEASE;
use super::{LOOK, World};
use crate::recovery::clients::connect;
use crate::recovery::plan::{self, SHARED};

/// This client sends only tells, so it keeps sending while it receives nothing.
const CLIENT: plan::Client = plan::Client {
    operations: 120,
    asks_per_mille: 0,
    pause_per_mille: 1_000,
    pause_max: Duration::from_millis(10),
    asks_max: 1,
};
/// After this many operations the client is connected to every node.
const WARM_UP_OPERATIONS: usize = 60;

/// Kills the node that runs the shard of `key`, and holds a client's datagrams until the shards of its device have
/// moved on.
pub async fn miss_failover(world: &World, key: u64) {
    let operator = connect(world.client_options(true)).await;
    let devices: Vec<DeviceNumber> = world.newest().iter().flat_map(|state| state.devices.keys().copied()).collect();
    // The client must have something to send to every node.
    for (key, device) in (0..SHARED).zip(devices.iter().cycle()) {
        world.migrate(&operator, vec![shard_of(Key(key)) as u32], *device).await;
    }
    let _ = operator.close().await;

    let mut working = JoinSet::new();
    let (machine, log) = world.begin(CLIENT, &mut working);
    while log.lock().len() < WARM_UP_OPERATIONS {
        sleep(LOOK).await;
    }
    world.net.hold(&machine, true);
    if timeout(IDLE_TIMEOUT / 2, fail_over_and_move(world, shard_of(Key(key)))).await.ok().flatten().is_none() {
        world.violation("the shards of a dead node had not moved on while a client's connections lasted".into());
    }
    world.net.hold(&machine, false);
    world.finish(&mut working).await;
}

/// Kills the node that runs a shard. After the failover, moves all shards of the stand-in to its new node's own device.
async fn fail_over_and_move(world: &World, shard: usize) -> Option<()> {
    let before = world.newest()?;
    let device = before.shards[shard].owner?;
    let dead = before.devices[&device].node;
    world.power_off(&[world.site_of(&before, dead)?], PAST_LEASE).await;
    let operator = connect(world.client_options(true)).await;
    loop {
        let state = world.newest()?;
        let shards: Vec<u32> = state.shards_of(device).collect();
        if shards.is_empty() {
            return Some(());
        }
        let heir = state.devices[&device].node;
        if heir != dead {
            let (own, _) = state.devices_of(heir).find(|(_, device)| !device.adopted)?;
            world.migrate(&operator, shards, own).await;
        }
        sleep(LOOK).await;
    }
}
