//! Long messages, replies and timers need no setting, on any device.

use std::sync::Arc;

use ringhold::Key;
use ringhold::client::Client;
use ringhold::config::DeviceKind;
use ringhold_actor::outbox::SHARDS;
use ringhold_wire::tls::Role;

use crate::ring::RingDevices;
use crate::setup::{Setup, authority, in_process, options, types};
use crate::testkit::eventually;

#[ringhold::actor]
pub mod courier {
    pub struct State {
        pub received: u64,
    }

    pub enum Message {
        /// Visits `hops` actors, each of which adds one to the last word.
        Pass {
            hops: u64,
            words: [u64; 360],
        },
        Later {
            delay_us: u64,
            words: [u64; 360],
        },
        Receive {
            words: [u64; 360],
        },
        Read,
    }

    pub enum Reply {
        Arrived { words: [u64; 360] },
        Received { sum: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Pass { hops, words } => {
                let mut words = words;
                words[359] += 1;
                if hops > 1 {
                    ctx.forward(id(words[0] + hops), Message::Pass { hops: hops - 1, words });
                } else {
                    ctx.reply(Reply::Arrived { words });
                }
            }
            Message::Later { delay_us, words } => ctx.send_after(delay_us, id(0), Message::Receive { words }),
            Message::Receive { words } => state.received += words[359],
            Message::Read => ctx.reply(Reply::Received { sum: state.received }),
        }
    }
}

fn words(key: u64, last: u64) -> [u64; 360] {
    std::array::from_fn(|at| if at == 359 { last } else { key * 1_000 + at as u64 })
}

async fn carry(second: DeviceKind, parcels: u64) {
    let authority = authority();
    let mut setup = Setup::new(1, &authority, types![courier::Actor]);
    setup.config.devices = in_process(&[DeviceKind::Cpu, second], 2);
    setup.devices = Arc::new(RingDevices::default());
    let node = setup.start_member(None).await;
    let client = Client::connect(options(&node, &authority, Role::Client).with::<courier::Actor>()).await.unwrap();

    let pass = |key| (key, courier::Message::Pass { hops: 6, words: words(key, 0) });
    let mut asks = client.asks((0..parcels).map(pass), 2_000);
    let mut arrived = 0;
    while let Some((_, reply)) = asks.next().await {
        let courier::Reply::Arrived { words: found } = reply.unwrap() else { panic!("another reply") };
        assert_eq!(found, words(found[0] / 1_000, 6));
        arrived += found[0] / 1_000;
    }
    assert_eq!(arrived, (0..parcels).sum::<u64>());

    client
        .tell_all(0..100u64, |key| courier::Message::Later { delay_us: 300_000, words: words(key, 2) })
        .await
        .unwrap();
    node.migrator().migrate_to((0..SHARDS).step_by(2).collect(), 1).await.unwrap();
    node.migrator().migrate_to((1..SHARDS).step_by(2).collect(), 0).await.unwrap();
    let read = async || client.ask(Key(0), courier::Message::Read).await.unwrap();
    eventually("each timer fires once", read, |reply| *reply == courier::Reply::Received { sum: 200 }).await;
    assert_eq!(setup.letters.count(), 0);
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_messages_cross_workers_and_cpu_devices() {
    carry(DeviceKind::Cpu, 3_000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_ring_kernel_gets_slots_for_long_messages_and_their_askers() {
    carry(DeviceKind::Emulated, 100).await;
}
