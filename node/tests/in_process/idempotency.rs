//! Messages with idempotency keys. The simulator tests them under failures.

use std::sync::Arc;
use std::time::Duration;

use ringhold::client::{AskError, Client, Code, Existing, ImportOptions};
use ringhold::config::DeviceKind;
use ringhold::node::Node;
use ringhold::{Key, Registry, backup};
use ringhold_actor::actor::Actor;
use ringhold_actor::collections::Map;
use ringhold_actor::outbox::shard_of;
use ringhold_cluster::state::{Command, Quota};
use ringhold_table::Row;
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::{Authority, Permission, Role};
use ringhold_wire::wire::NamedActor;

use crate::backup::{config, start_on};
use crate::node_lanes::Machine;
use crate::ring::RingDevices;
use crate::setup::{self, Setup, types};
use crate::testkit::{PATIENCE, eventually};
use crate::upgrades::{first, second};
use purse::{Message, Reply};

#[ringhold::actor]
pub mod purse {
    pub struct State {
        pub cents: u64,
        pub waits: Asker,
    }

    pub enum Message {
        Add {
            cents: u64,
        },
        /// Adds, and replies after the next `Add`.
        AddLater {
            cents: u64,
        },
        Divide,
    }

    pub enum Reply {
        Has { cents: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Add { cents } => {
                state.cents += cents;
                if cents > 0 && state.waits.is_waiting() {
                    ctx.answer(state.waits.take(), Reply::Has { cents: state.cents });
                }
                ctx.reply(Reply::Has { cents: state.cents });
            }
            Message::AddLater { cents } => {
                state.cents += cents;
                state.waits = ctx.asker();
            }
            Message::Divide => ctx.reply(Reply::Has { cents: 100 / state.cents }),
        }
    }
}

fn registry() -> Registry {
    types![purse::Actor]()
}

async fn connect(node: &Node, authority: &Authority) -> Client {
    Client::connect(setup::options(node, authority, Role::Operator).with::<purse::Actor>()).await.unwrap()
}

async fn change(node: &Node, command: Command) {
    node.cluster().unwrap().control().propose(command, PATIENCE).await.unwrap().unwrap();
}

fn cents(answer: Result<Reply, AskError>) -> Result<u64, Code> {
    answer.map(|Reply::Has { cents }| cents).map_err(|error| error.code())
}

async fn add(client: &Client, key: &str, to: u64, amount: u64) -> Result<u64, Code> {
    cents(client.idempotent(key).ask(to, Message::Add { cents: amount }).await)
}

async fn until(what: &str, ask: impl AsyncFnMut() -> Result<u64, Code>, expected: Result<u64, Code>) {
    let _ = eventually(what, ask, |answer| *answer == expected).await;
}

async fn balance(client: &Client, of: u64) -> u64 {
    cents(client.ask(of, Message::Add { cents: 0 }).await).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeat_from_any_client_has_no_effect_and_gets_the_first_outcome() {
    for has_checkpoints in [true, false] {
        let authority = setup::authority();
        let mut setup = Setup::new(1, &authority, registry);
        setup.config.checkpoints.enabled = has_checkpoints;
        setup.checkpoints = setup.checkpoints.filter(|_| has_checkpoints);
        let node = setup.start().await;
        let clients = [connect(&node, &authority).await, connect(&node, &authority).await];
        for client in &clients {
            let fault = client.idempotent("fault").ask(1u64, Message::Divide).await;
            assert_eq!(cents(fault), Err(Code::FaultDivisionByZero), "although it would succeed the second time");
            assert_eq!([add(client, "a", 1, 500).await, add(client, "a", 2, 7).await], [Ok(500), Ok(7)]);
            client.idempotent("k".repeat(255)).tell(1u64, Message::Add { cents: 1 }).await.unwrap();
            assert_eq!(add(client, "a", 1, 501).await, Err(Code::IdempotencyKeyReused));
            let told = client.idempotent("a").tell(1u64, Message::Add { cents: 500 }).await;
            assert_eq!(told.unwrap_err().code(), Code::IdempotencyKeyReused);
            assert_eq!(add(client, "", 1, 1).await, Err(Code::InvalidArgument));
            assert_eq!(balance(client, 1).await, 501);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeat_waits_for_a_deferred_reply_while_its_shard_moves() {
    repeat_while_moving(DeviceKind::Cpu).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_ring_kernel_starts_from_checkpoints_that_contain_keys() {
    repeat_while_moving(DeviceKind::Emulated).await;
}

async fn repeat_while_moving(kind: DeviceKind) {
    let authority = setup::authority();
    let mut setup = Setup::new(1, &authority, registry);
    (setup.config.devices, setup.devices) = (setup::in_process(&[kind; 2], 1), Arc::new(RingDevices::default()));
    let node = setup.start_member(None).await;
    let (one, other) = (connect(&node, &authority).await, connect(&node, &authority).await);
    assert_eq!(add(&one, "a", 1, 500).await, Ok(500));
    let later = Message::AddLater { cents: 10 };
    let impatient = one.idempotent("b").within(Duration::from_millis(1));
    assert_eq!(cents(impatient.ask(1u64, later).await), Err(Code::DeadlineExceeded));
    assert_eq!(balance(&one, 1).await, 510);
    assert_eq!(add(&other, "a", 1, 500).await, Ok(500));

    let moves = async {
        assert_eq!(balance(&other, 1).await, 510, "the repeat has arrived");
        for _ in 0..3 {
            let (shard, state) = (shard_of(Key(1)), node.cluster().unwrap().state());
            let to = 1 - state.shards[shard].owner.unwrap();
            node.migrator().migrate_to([shard].into_iter().collect(), to).await.unwrap();
        }
        one.ask(1u64, Message::Add { cents: 1 }).await.unwrap();
    };
    let sender = other.idempotent("b");
    assert_eq!(cents(tokio::join!(biased; sender.ask(1u64, later), moves).0), Ok(511));
    drop((one, other, impatient, sender));
    assert!(node.drain().await.complete);

    let node = setup.start().await;
    let client = connect(&node, &authority).await;
    assert_eq!(cents(client.idempotent("b").ask(1u64, later).await), Ok(511));
    assert_eq!((add(&client, "a", 1, 500).await, balance(&client, 1).await), (Ok(500), 511));
}

#[tokio::test(flavor = "multi_thread")]
async fn tenants_have_their_own_keys_and_a_refusal_uses_up_none() {
    let authority = setup::authority();
    let node = Setup::new(1, &authority, registry).start().await;
    let limit = |actors| Command::SetTenant { name: "acme".into(), quota: Quota { actors, ..Quota::default() } };
    change(&node, limit(Some(0))).await;
    let options = setup::options_of(&node, &authority, "acme", Permission::Use).with::<purse::Actor>();
    let (acme, default) = (Client::connect(options).await.unwrap(), connect(&node, &authority).await);
    let mut probe = 100u64;
    let create = async || {
        probe += 1;
        cents(acme.ask(probe, Message::Add { cents: 0 }).await)
    };
    until("the quota is enforced", create, Err(Code::OverQuota)).await;
    assert_eq!([add(&default, "a", 1, 500).await, add(&acme, "a", 1, 7).await], [Ok(500), Err(Code::OverQuota)]);
    change(&node, limit(None)).await;
    until("the repeat is handled", async || add(&acme, "a", 1, 7).await, Ok(7)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_settings_limit_the_number_and_the_age_of_keys() {
    let authority = setup::authority();
    let node = Setup::new(1, &authority, registry).start().await;
    let client = connect(&node, &authority).await;
    let set = |name: &str, value: &str| Command::Set { name: name.into(), value: value.into() };
    assert_eq!(add(&client, "a", 1, 500).await, Ok(500));
    change(&node, set("idempotency_bytes", "200")).await;
    let mut number = 0;
    let add_new = async || {
        number += 1;
        add(&client, &number.to_string(), 2, 1).await
    };
    until("the quota is full", add_new, Err(Code::TooManyIdempotencyKeys)).await;
    assert_eq!((add(&client, "a", 1, 500).await, balance(&client, 2).await), (Ok(500), number - 1));
    change(&node, set("idempotency_retention", "1s")).await;
    until("the key expires", async || add(&client, "a", 1, 500).await, Ok(1_000)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_restored_cluster_knows_the_keys_of_the_messages_in_its_backup() {
    let folder = tempfile::tempdir().unwrap();
    let (node, options) = start_on(&folder.path().join("first"), registry(), &[]).await;
    let client = Client::connect(options.with::<purse::Actor>()).await.unwrap();
    let add = async |client: &Client, key: &str| {
        cents(client.idempotent(key).within(PATIENCE).ask(1u64, Message::Add { cents: 5 }).await)
    };
    assert_eq!(add(&client, "before").await, Ok(5));
    backup::fetch(&client, PATIENCE, &folder.path().join("backup"), &mut |_, _| ()).await.unwrap();
    assert_eq!(add(&client, "after").await, Ok(10));
    drop((client, node));

    let mut config = config();
    config.node.data_dir = folder.path().join("restored");
    let verified = backup::verify(&folder.path().join("backup"), &registry(), &mut |_, _| ()).unwrap();
    verified.restore(&config, &RealNetwork, &mut |_, _| ()).unwrap();
    let (_node, options) = start_on(&config.node.data_dir, registry(), &[]).await;
    let client = Client::connect(options.with::<purse::Actor>()).await.unwrap();
    for (key, expected) in [("new", 10), ("before", 5), ("after", 15)] {
        assert_eq!(add(&client, key).await, Ok(expected), "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_outlast_a_change_of_their_actor_type() {
    let authority = setup::authority();
    let mut setup = Setup::new(1, &authority, types![first::Actor]);
    let options = |node: &Node| setup::options(node, &authority, Role::Operator);
    let as_old_client = async |node: &Node, keys: [&str; 2]| {
        let client = Client::connect(options(node).with::<first::Actor>()).await.unwrap();
        client.idempotent(keys[0]).tell(1u64, first::Message::Pay { amount: 5 }).await.unwrap();
        let first::Reply::Is { balance } = client.idempotent(keys[1]).ask(1u64, first::Message::Read).await.unwrap();
        balance
    };
    let node = setup.start().await;
    assert_eq!(as_old_client(&node, ["a", "b"]).await, 5);
    assert!(node.drain().await.complete);

    setup.types = types![second::Actor];
    let node = setup.start().await;
    for (keys, expected) in [(["c", "d"], 10), (["a", "b"], 5), (["c", "d"], 10), (["a", "e"], 10)] {
        assert_eq!(as_old_client(&node, keys).await, expected, "{keys:?}");
    }
    let client = Client::connect(options(&node).with::<second::Actor>()).await.unwrap();
    let read = async |key: &str| client.idempotent(key).ask(1u64, second::Message::Read).await.map_err(|e| e.code());
    assert_eq!(read("d").await, Ok(second::Reply::Is { cents: 1_000, payments: 1 }));
    assert_eq!(read("b").await, Err(Code::NoReply), "no function converts a reply to a newer version");
}

#[ringhold::actor(name = "basket")]
pub mod small_basket {
    pub struct State {
        pub orders: u32,
    }

    pub enum Message {
        Order { items: Map<u8, u8, 2> },
    }

    pub enum Reply {
        Placed { orders: u32 },
    }

    pub fn handle(state: &mut State, _message: Message, ctx: &mut Context) {
        state.orders += 1;
        ctx.reply(Reply::Placed { orders: state.orders });
    }
}

#[ringhold::actor(name = "basket", version = 2)]
pub mod large_basket {
    pub struct State {
        pub orders: u32,
    }

    pub enum Message {
        Clear,
        Order {
            #[default(false)]
            is_gift: bool,
            items: Map<u16, u16, 3>,
        },
    }

    pub enum Reply {
        Placed { orders: u32 },
    }

    pub fn handle(state: &mut State, _message: Message, ctx: &mut Context) {
        state.orders += 1;
        ctx.reply(Reply::Placed { orders: state.orders });
    }

    pub mod v1 {
        pub enum Message {
            Order { items: Map<u8, u8, 2> },
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeat_is_compared_by_its_meaning_also_under_another_layout() {
    let authority = setup::authority();
    let mut setup = Setup::new(1, &authority, types![small_basket::Actor]);
    let options = |node: &Node| setup::options(node, &authority, Role::Operator);
    let as_old_client = async |node: &Node| {
        let client = Client::connect(options(node).with::<small_basket::Actor>()).await.unwrap();
        for (keys, expected) in [([1, 2], Ok(1)), ([2, 1], Ok(1)), ([1, 3], Err(Code::IdempotencyKeyReused))] {
            let mut items = Map::new();
            assert!(keys.into_iter().all(|key| items.insert(key, key)));
            let answer = client.idempotent("a").ask(1u64, small_basket::Message::Order { items }).await;
            let orders = answer.map(|small_basket::Reply::Placed { orders }| orders);
            assert_eq!(orders.map_err(|error| error.code()), expected, "{keys:?}");
        }
    };
    let node = setup.start().await;
    as_old_client(&node).await;
    assert!(node.drain().await.complete);

    setup.types = types![large_basket::Actor];
    let node = setup.start().await;
    as_old_client(&node).await;
    let client = Client::connect(options(&node).with::<large_basket::Actor>()).await.unwrap();
    let mut items = Map::new();
    assert!(items.insert(2, 2) && items.insert(1, 1));
    for (is_gift, expected) in [(false, Ok(1)), (true, Err(Code::IdempotencyKeyReused))] {
        let answer = client.idempotent("a").ask(1u64, large_basket::Message::Order { is_gift, items }).await;
        let orders = answer.map(|large_basket::Reply::Placed { orders }| orders);
        assert_eq!(orders.map_err(|error| error.code()), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deferred_ask_gets_an_outcome_when_its_actor_is_deleted_or_replaced() {
    edit_while_deferred(DeviceKind::Cpu).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_ring_kernel_fails_the_asks_of_deleted_and_replaced_actors() {
    edit_while_deferred(DeviceKind::Emulated).await;
}

async fn edit_while_deferred(kind: DeviceKind) {
    let authority = setup::authority();
    let mut setup = Setup::new(1, &authority, registry);
    setup.config.devices = setup::in_process(&[kind], 1);
    setup.devices = Arc::new(RingDevices::default());
    let node = setup.start_member(None).await;
    let client = connect(&node, &authority).await;
    let schema = purse::Actor::schema();
    let later = Message::AddLater { cents: 10 };
    // A client's first key needs a request to the node, which could use up a short deadline.
    assert_eq!(add(&client, "a", 5, 1).await, Ok(1));
    for key in 1..=4u64 {
        let impatient = client.idempotent("a").within(Duration::from_millis(1));
        assert_eq!(cents(impatient.ask(key, later).await), Err(Code::DeadlineExceeded));
        assert_eq!(balance(&client, key).await, 10);
    }
    assert_eq!(client.delete_where(&schema, Some("_key = 1"), None, PATIENCE).await.unwrap().deleted, 1);
    for (key, existing) in [(2, Existing::Replace), (3, Existing::Keep)] {
        let mut import =
            client.import(&schema, ImportOptions { existing, limit: PATIENCE, ..ImportOptions::default() });
        import.push(Row { key: Key(key), handled: 0, faults: 0, state: &vec![0; schema.state.size()] }).await.unwrap();
        import.finish().await.unwrap();
    }
    let actor = NamedActor { type_id: purse::Actor::TYPE, key: Key(4).into(), typed: "4".into(), tenant: None };
    client.admin().stop_actor(actor, true).await.unwrap();
    for (key, expected) in [(1u64, Err(Code::NoReply)), (2, Err(Code::NoReply)), (3, Ok(11)), (4, Err(Code::NoReply))] {
        client.ask(key, Message::Add { cents: 1 }).await.unwrap();
        assert_eq!(cents(client.idempotent("a").within(PATIENCE).ask(key, later).await), expected, "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_starts_with_its_clock_days_ahead_keeps_its_keys() {
    const AHEAD_US: u64 = 2 * 86_400 * 1_000_000;
    let authority = setup::authority();
    let mut setup = Setup::new(1, &authority, registry);
    let node = setup.start().await;
    assert_eq!(add(&connect(&node, &authority).await, "a", 1, 500).await, Ok(500));
    change(&node, Command::Set { name: "idempotency_bytes".into(), value: "0".into() }).await;
    assert!(node.drain().await.complete);

    setup.network = Arc::new(Machine { ahead_us: AHEAD_US.into(), steady_ahead_us: AHEAD_US });
    let node = setup.start().await;
    let client = connect(&node, &authority).await;
    // The quota is applied in the same step in which old keys expire.
    let mut number = 0;
    let add_new = async || {
        number += 1;
        add(&client, &number.to_string(), 2, 1).await
    };
    until("the quota applies", add_new, Err(Code::TooManyIdempotencyKeys)).await;
    assert_eq!(add(&client, "a", 1, 500).await, Ok(500));
}
