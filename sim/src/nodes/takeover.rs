//! Shards that move while a device that has failed over is still reading its checkpoints.
//!
//! The device's last checkpoint has messages for these shards, which are numbered for the shards' former device and have
//! not arrived there. Later messages of the same actors must not overtake them. A device normally starts sooner than a
//! move can, and few messages are in flight when a node dies, so this order has to be arranged.

use std::time::Duration;

use ringhold_actor::actor::Actor;
use ringhold_actor::id::Key;
use ringhold_actor::outbox::shard_of;
use ringhold_cluster::state::{DeviceNumber, State};
use ringhold_storage::checkpoints::replica_name;
use ringhold_wire::wire::admin;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::disks::PAST_LEASE;
use super::{LOOK, WELL_BUDGET, World};
use crate::recovery::actors::journal;
use crate::recovery::clients::connect;
use crate::recovery::plan::{self, Does, Operation, SHARED};

/// This client sends only tells, so it keeps sending while its node is down.
const CLIENT: plan::Client = plan::Client {
    operations: 160,
    asks_per_mille: 0,
    pause_per_mille: 1_000,
    pause_max: Duration::from_millis(6),
    asks_max: 1,
};
/// After this many operations the client is connected.
const WARM_UP_OPERATIONS: usize = 30;
/// How long the device's messages are lost before its node dies. This is less than a lease.
const LOST_FOR: Duration = Duration::from_millis(200);
/// How long each read of the device's replica takes.
const READ: Duration = Duration::from_millis(500);
/// How long the detour through the shards' former node is, in each direction.
const DETOUR: Duration = Duration::from_millis(60);

/// The devices of three different nodes.
struct Roles {
    /// The device that fails over.
    sender: DeviceNumber,
    /// The device that gives its shards away.
    source: DeviceNumber,
    /// The device that receives them. Its node has the sender's only replica.
    target: DeviceNumber,
}

fn roles(state: &State) -> Option<Roles> {
    let (sender, device) = state.devices.first_key_value()?;
    let of = |is_in_sync| {
        let mut others = state.devices.iter().filter(|(number, _)| *number != sender);
        others.find(|(_, other)| device.in_sync.contains(&other.node) == is_in_sync).map(|(number, _)| *number)
    };
    Some(Roles { sender: *sender, source: of(false)?, target: of(true)? })
}

/// The sender has the even keys, and the source the odd ones. Messages in the other direction would delay the move until
/// the sender has started.
fn is_from_sender_to_source(operation: &Operation) -> bool {
    let Does::Follow(next) = operation.does else { return false };
    operation.to.type_id == journal::Actor::TYPE
        && operation.to.key.0.is_multiple_of(2)
        && !next.key.0.is_multiple_of(2)
}

/// Kills a node whose messages to another have not arrived, and moves their receivers as soon as it is declared dead.
pub async fn move_before_start(world: &World) {
    if timeout(WELL_BUDGET, arrange(world)).await.ok().flatten().is_none() {
        world.violation("shards did not move after a failover".into());
    }
}

async fn arrange(world: &World) -> Option<()> {
    let operator = connect(world.client_options(true)).await;
    // The sender must commit without the source's node, both before and after its failover.
    for (name, value) in [("replication_factor", "2"), ("min_copies", "1")] {
        world.ask(&operator, admin::Request::Set { name: name.into(), value: value.into() }).await;
    }
    let (Roles { sender, source, target }, before) = loop {
        let state = world.newest()?;
        match roles(&state) {
            Some(roles) => break (roles, state),
            None => sleep(LOOK).await,
        }
    };
    let site = |device| world.site_of(&before, before.devices[&device].node);
    let (dying, former, heir) = (site(sender)?, site(source)?, site(target)?);
    let shard = |key| shard_of(Key(key)) as u32;
    for (key, device) in (0..SHARED).zip([sender, source].iter().cycle()) {
        world.migrate(&operator, vec![shard(key)], *device).await;
    }

    let mut working = JoinSet::new();
    let (_, log) = world.begin_with(CLIENT, is_from_sender_to_source, &mut working);
    while log.lock().len() < WARM_UP_OPERATIONS {
        sleep(LOOK).await;
    }
    world.net.cut_one_way(&dying.machine, &former.machine, true);
    sleep(LOST_FOR).await;
    world.power_off(&[dying], PAST_LEASE * 2).await;
    world.net.cut_one_way(&dying.machine, &former.machine, false);
    heir.disk.read_slowly(Some((replica_name(sender), READ)));
    while world.newest()?.devices[&sender].node == before.devices[&sender].node {
        sleep(LOOK).await;
    }

    let operator = connect(world.client_options(true)).await;
    let receivers: Vec<u32> = (1..SHARED).step_by(2).map(shard).collect();
    while world.newest()?.shards[receivers[0] as usize].owner != Some(target) {
        world.migrate(&operator, receivers.clone(), target).await;
        sleep(LOOK).await;
    }
    heir.disk.read_slowly(None);
    world.net.slow_down(&former.machine, DETOUR);
    sleep(READ * 2).await;
    world.net.slow_down(&former.machine, Duration::ZERO);
    world.finish(&mut working).await;
    Some(())
}
