//! Packed states in a node: they move between CPUs and ring kernels, are converted and backed up, and count with their real size.

use std::sync::Arc;

use ringhold::Key;
use ringhold::backup::{fetch, verify};
use ringhold::client::{Client, Code, Existing, ImportOptions};
use ringhold::config::{DeviceKind, Fallback};
use ringhold_actor::actor::Actor;
use ringhold_actor::outbox::SHARDS;
use ringhold_actor::plain::Plain;
use ringhold_actor::text::Text;
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{Permission, Role};
use ringhold_wire::wire::{Request, admin};

use super::{how, import};
use crate::backup::start_on;
use crate::ring::RingDevices;
use crate::setup::{Setup, authority, in_process, metrics, options, options_of, types};
use crate::testkit::{PATIENCE, eventually};

#[ringhold::actor]
pub mod cart {
    pub struct State {
        pub lines: Ring<Text<40>, 200>,
    }

    pub enum Message {
        Add { line: Text<40>, times: u32 },
    }

    pub enum Reply {
        Has { lines: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Add { line, times } = message;
        for _ in 0..times {
            state.lines.push(line);
        }
        ctx.reply(Reply::Has { lines: state.lines.len() as u32 });
    }
}

#[ringhold::actor(name = "cart", version = 2)]
pub mod wider_cart {
    pub struct State {
        pub coupon: Text<500>,
        pub lines: Ring<Text<60>, 300>,
    }

    pub enum Message {
        Read,
    }

    pub enum Reply {
        Has { lines: u32 },
    }

    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}

    pub mod v1 {
        pub struct State {
            pub lines: Ring<Text<40>, 200>,
        }

        pub enum Message {
            Add { line: Text<40>, times: u32 },
        }

        pub enum Reply {
            Has { lines: u32 },
        }

        pub fn message(_old: Message) -> super::Message {
            super::Message::Read
        }
    }
}

const CARTS: u64 = 600;

fn line(key: u64) -> String {
    format!("product number {key:025}")
}

fn add(key: u64, times: u32) -> cart::Message {
    cart::Message::Add { line: Text::new(&line(key)).unwrap(), times }
}

/// Most carts get three lines in all, and some are nearly full.
fn lines_per_round(key: u64) -> u32 {
    if key.is_multiple_of(100) { 60 } else { 1 }
}

fn state(key: u64, lines: usize) -> Vec<u8> {
    cart::State { lines: std::iter::repeat_n(Text::new(&line(key)).unwrap(), lines).collect() }.to_bytes()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn carts_keep_their_lines_through_moves_a_backup_and_a_new_version() {
    let (authority, folder) = (authority(), tempfile::tempdir().unwrap());
    let mut setup = Setup::new(1, &authority, types![cart::Actor]);
    setup.config.devices = in_process(&[DeviceKind::Cpu, DeviceKind::Emulated], 1);
    setup.config.devices.0[1].fallback = Fallback::Cpu;
    setup.devices = Arc::new(RingDevices::default());
    let node = setup.start_member(None).await;
    let client = Client::connect(options(&node, &authority, Role::Operator).with::<cart::Actor>()).await.unwrap();
    // At first, the CPU has the even shards.
    let half = |first| (first..SHARDS).step_by(2).collect();
    for (round, shards, device) in [(1, half(0), 1), (2, half(1), 0), (3, half(0), 0)] {
        client.tell_all(0..CARTS, |key| add(key, lines_per_round(key))).await.unwrap();
        node.migrator().migrate_to(shards, device).await.unwrap();
        for key in [1, 2, 300] {
            let reply = client.ask(Key(key), add(key, 0)).await.unwrap();
            assert_eq!(reply, cart::Reply::Has { lines: round * lines_per_round(key) });
        }
    }
    node.migrator().migrate_to(half(1), 1).await.unwrap();

    let at = folder.path().join("backup");
    let contents = fetch(&client, PATIENCE, &at, &mut |_, _| ()).await.unwrap();
    let bytes: u64 = contents.devices.iter().map(|device| device.bytes).sum();
    assert!(bytes < CARTS * cart::State::SIZE as u64 / 10, "{bytes}");

    let gpu = node.router().devices()[1].clone();
    gpu.leave_backend().unwrap();
    let shape = async || *gpu.dispatcher.lock().link().segment().shape();
    eventually("the fallback serves", shape, |shape| !shape.is_ring_kernel()).await;
    assert_eq!(shape().await.payload_bytes_max(), 60, "it accepts no message that the ring kernel could not restore");
    for key in 1..20 {
        assert_eq!(client.ask(Key(key), add(key, 0)).await.unwrap(), cart::Reply::Has { lines: 3 });
    }
    drop(gpu);
    client.close().await.unwrap();
    node.drain().await;

    let registry = types![wider_cart::Actor];
    let mut restored = crate::backup::config();
    restored.node.data_dir = folder.path().join("restored");
    verify(&at, &registry(), &mut |_, _| ()).unwrap().restore(&restored, &RealNetwork, &mut |_, _| ()).unwrap();
    let (node, options) = start_on(&restored.node.data_dir, registry(), &["cart"]).await;
    let client = Client::connect(options.with::<wider_cart::Actor>()).await.unwrap();
    let now = client.snapshot().await.unwrap();
    let mut rows = now.table::<wider_cart::Actor>().rows().unwrap();
    let mut found = 0;
    while let Some((key, cart)) = rows.next_with_key().await.unwrap() {
        let lines: Vec<&str> = cart.state.lines.iter().map(Text::as_str).collect();
        assert_eq!(lines, vec![line(key.key.0); 3 * lines_per_round(key.key.0) as usize]);
        found += 1;
    }
    assert_eq!(found, CARTS);
    now.close().await;
    client.close().await.unwrap();
    node.drain().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quotas_and_metrics_count_what_carts_hold() {
    let authority = authority();
    let mut setup = Setup::new(1, &authority, types![cart::Actor]);
    setup.config.health.listen = Some(setup.config.node.listen);
    let node = setup.start_member(None).await;
    let operator = Client::connect(options(&node, &authority, Role::Operator)).await.unwrap();
    // The layouts of only six carts would fit.
    let quota = admin::Quota { memory_bytes: Some(50_000), ..Default::default() };
    let request = Request::Cluster(admin::Request::SetTenant { name: "shop".into(), quota });
    operator.request(request, PATIENCE).await.unwrap();
    let shop = options_of(&node, &authority, "shop", Permission::Use).with::<cart::Actor>();
    let shop = Client::connect(shop).await.unwrap();
    let schema = cart::Actor::schema();
    let fill = async |lines| {
        let options = ImportOptions { tenant: Some("shop".into()), ..how(Existing::Replace) };
        import(&shop, &schema, options, (0..200).map(|key| (key, state(key, lines)))).await
    };

    assert_eq!(fill(3).await.unwrap().created, 200);
    let why = fill(6).await.unwrap_err().to_string();
    assert!(why.contains("with the larger states, tenant `shop` would have 67200 bytes"), "{why}");
    let memory = r#"ringhold_type_memory_bytes{actor_type="cart"} 38400"#;
    eventually("a slot has 48 bytes, and a block 144", async || metrics(&node).await, |text| text.contains(memory))
        .await;

    // The device learns its quota a moment after the tenant exists.
    let limit = async || node.router().devices()[0].dispatcher.lock().link().segment().tenants().of[1].may_have()[1];
    eventually("the quota applies", limit, |bytes| *bytes == 50_000).await;
    assert_eq!(shop.ask(Key(1), add(1, 150)).await.unwrap(), cart::Reply::Has { lines: 153 });
    let refused = shop.ask(Key(2), add(2, 150)).await.unwrap_err();
    assert_eq!(refused.code(), Code::OverQuota);
    assert!(refused.to_string().contains("of 50000 bytes"), "{refused}");
    assert_eq!(shop.ask(Key(2), add(2, 1)).await.unwrap(), cart::Reply::Has { lines: 4 });

    let deleted = shop.delete_where(&schema, Some("lines.len > 3"), Some("shop"), PATIENCE).await.unwrap();
    assert_eq!(deleted.deleted, 2);
    node.drain().await;
}

#[ringhold::actor]
pub mod essay {
    pub struct State {
        pub words: Ring<u64, 16384>,
    }

    pub enum Message {
        Add { word: u64 },
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        let Message::Add { word } = message;
        state.words.push(word);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nearly_empty_states_of_a_large_layout_count_in_full_for_pages_and_placement() {
    let authority = authority();
    let mut setup = Setup::new(1, &authority, types![essay::Actor]);
    setup.config.devices = in_process(&[DeviceKind::Cpu], 1);
    let node = setup.start_member(None).await;
    let client = Client::connect(options(&node, &authority, Role::Operator).with::<essay::Actor>()).await.unwrap();
    // One chunk of the checkpoint has them all, and no response could.
    client.tell_all(0..300u64, |word| essay::Message::Add { word }).await.unwrap();
    let now = client.snapshot().await.unwrap();
    let mut rows = now.table::<essay::Actor>().rows().unwrap();
    let mut found = 0;
    while let Some((key, essay)) = rows.next_with_key().await.unwrap() {
        assert!(essay.state.words.iter().eq([&key.key.0]));
        found += 1;
    }
    assert_eq!(found, 300);
    assert!(node.router().devices()[0].dispatcher.lock().unpacked_bytes() > 300 * essay::State::SIZE as u64);
    now.close().await;
    node.drain().await;
}
