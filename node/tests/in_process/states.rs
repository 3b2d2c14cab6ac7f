//! Reading the state of an actor that exceeds a slot.

use std::sync::Arc;
use std::time::Duration;

use ringhold::client::{Client, Code};
use ringhold::config::DeviceKind;
use ringhold::node::Node;
use ringhold::{Key, Registry};
use ringhold_actor::actor::Actor;
use ringhold_wire::tls::Role;
use ringhold_wire::wire::NamedActor;
use tokio::task::JoinSet;

use crate::disks::Disk;
use crate::ring::RingDevices;
use crate::setup::{self, Setup, types};
use crate::testkit::{self, PATIENCE, eventually};

/// Its first and last word are always equal.
#[ringhold::actor]
mod meter {
    pub struct State {
        pub words: [u64; 1_280],
    }

    pub enum Message {
        Add,
        /// Adds for ever.
        Spin,
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        state.words[0] += 1;
        state.words[1_279] += 1;
        if let Message::Spin = message {
            ctx.send(ctx.id(), Message::Spin);
        }
    }
}

/// Its state has the largest size.
#[ringhold::actor]
mod atlas {
    pub struct State {
        pub north: [u64; 1_048_576],
        pub south: [u64; 1_048_576],
    }

    pub enum Message {
        Mark,
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        match message {
            Message::Mark => state.south[1_048_575] = 7,
        }
    }
}

async fn start(kind: DeviceKind, types: fn() -> Registry) -> (Node, Client, Arc<Disk>) {
    let (authority, disk) = (setup::authority(), Disk::new());
    let mut setup = Setup::new(1, &authority, types);
    setup.config.devices = setup::in_process(&[kind], 1);
    setup.config.checkpoints.committed_interval = Duration::from_secs(600);
    setup.devices = Arc::new(RingDevices::default());
    setup.checkpoints = Some(disk.clone());
    let node = setup.start().await;
    let options = setup::options(&node, &authority, Role::Operator).with::<meter::Actor>().with::<atlas::Actor>();
    (node, Client::connect(options).await.unwrap(), disk)
}

/// Returns the first and the last word of a state.
async fn ends<A: Actor>(client: &Client, key: u64) -> Result<(u64, u64), Code> {
    let actor = NamedActor { type_id: A::TYPE, key: Key(key).into(), typed: key.to_string(), tenant: None };
    let state = client.admin().inspect(actor).await.map_err(|error| error.code())?.state;
    Ok((u64::from_le_bytes(*state.first_chunk().unwrap()), u64::from_le_bytes(*state.last_chunk().unwrap())))
}

async fn check_meters(kind: DeviceKind) {
    let (_node, client, disk) = start(kind, types![meter::Actor]).await;
    let epoch = async || testkit::device(&client).await.checkpoints.unwrap().epoch;
    assert_eq!(ends::<meter::Actor>(&client, 1).await, Err(Code::NoActor));
    client.tell(1u64, meter::Message::Add).await.unwrap();
    client.settle(PATIENCE).await.unwrap();
    let before = epoch().await;
    for _ in 0..10 {
        assert_eq!(ends::<meter::Actor>(&client, 1).await, Ok((1, 1)));
    }
    // The commits that the tell has caused may be counted late.
    assert!(epoch().await - before <= 10 + 2);

    client.tell_all([1u64, 2], |_| meter::Message::Spin).await.unwrap();
    client.flush().await.unwrap();
    let read = |key| {
        let client = client.clone();
        async move { ends::<meter::Actor>(&client, key).await }
    };
    for ends in [1, 2, 1, 2, 1, 2].map(read).into_iter().collect::<JoinSet<_>>().join_all().await {
        let (first, last) = ends.unwrap();
        assert_eq!(first, last, "the state is of one moment");
    }

    disk.fill_after(0);
    let uncommitted = tokio::spawn(read(1));
    eventually("commits fail", async || disk.refused(), |refused| *refused >= 2).await;
    assert!(!uncommitted.is_finished() || uncommitted.await.unwrap().is_err(), "a crash could undo the state");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_is_read_with_one_commit_and_while_its_actor_is_busy() {
    check_meters(DeviceKind::Cpu).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_ring_kernel_has_its_states_read_in_the_same_way() {
    check_meters(DeviceKind::Emulated).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_largest_state_can_be_read() {
    let (_node, client, _) = start(DeviceKind::Cpu, types![atlas::Actor]).await;
    client.tell(1u64, atlas::Message::Mark).await.unwrap();
    client.settle(PATIENCE).await.unwrap();
    assert_eq!(ends::<atlas::Actor>(&client, 1).await, Ok((0, 7)));
}
