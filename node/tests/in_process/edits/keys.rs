//! Text keys in a node: they reach tables, feeds and dead letters, survive restarts, moves and backups, and are checked by imports.

use std::sync::Arc;

use ringhold::backup::{fetch, verify};
use ringhold::client::dynamic::{self, DecodedLetter};
use ringhold::client::{Change, Client, Code, Existing, Row, Start};
use ringhold::config::DeviceKind;
use ringhold::{FullKey, Key, Registry};
use ringhold_actor::actor::Actor;
use ringhold_actor::outbox::{SHARDS, shard_of};
use ringhold_wire::network::RealNetwork;
use ringhold_wire::tls::Role;
use ringhold_wire::wire::{LetterFilter, NamedActor};
use tokio::time::timeout;

use super::how;
use crate::backup::{config, start_on};
use crate::ring::RingDevices;
use crate::setup::{Setup, authority, in_process, options, types};
use crate::testkit::{PATIENCE, eventually};

/// Two texts with the same 64-bit FNV-1a hash.
const FIRST: &str = "8yn0iYCKYHlIj4-BwPqk";
const SECOND: &str = "GReLUrM4wMqfg9yzV3KQ";

#[ringhold::actor(key = Text<30>)]
pub mod customer {
    pub struct State {
        pub cents: i64,
    }

    pub enum Message {
        Add { cents: i64 },
    }

    pub enum Reply {
        Has { cents: i64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Add { cents } = message;
        state.cents += cents;
        ctx.reply(Reply::Has { cents: state.cents });
    }
}

fn key(text: &str) -> FullKey {
    customer::Actor::KEY.parse(text).unwrap()
}

async fn names(client: &Client, filter: &str) -> Vec<String> {
    let now = client.snapshot().await.unwrap();
    let mut rows = now.table::<customer::Actor>().filter(filter).sort("_name").rows().unwrap();
    let mut names = Vec::new();
    while let Some((key, _)) = rows.next_with_key().await.unwrap() {
        names.push(key.text().unwrap().to_owned());
    }
    now.close().await;
    names
}

/// Imports empty states with these hashes and keys. Returns the error as text.
async fn import(client: &Client, rows: &[(Key, &str)]) -> Result<u64, String> {
    let schema = customer::Actor::schema();
    let mut import = client.import(&schema, how(Existing::Replace));
    for (hash, text) in rows {
        let mut state = vec![0; schema.state.size()];
        key(text).write(&schema.state, &mut state);
        import.push(Row { key: *hash, handled: 0, faults: 0, state: &state }).await.unwrap();
    }
    import.finish().await.map(|edited| edited.created).map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn text_keys_are_stored_with_their_actors_and_collisions_are_refused() {
    let authority = authority();
    let mut setup = Setup::new(1, &authority, types![customer::Actor]);
    (setup.config.devices, setup.devices) =
        (in_process(&[DeviceKind::Cpu, DeviceKind::Emulated], 2), Arc::new(RingDevices::default()));
    let node = setup.start().await;
    let client = Client::connect(options(&node, &authority, Role::Client).with::<customer::Actor>()).await.unwrap();
    let add = customer::Message::Add { cents: 5 };

    let mut all: Vec<String> = (0..40).map(|number| format!("{number:03}@example.com")).collect();
    all.extend([FIRST, "10001", "F", "name:x"].map(String::from));
    client.tell_all(&all, |_| add).await.unwrap();
    assert!(client.settle(PATIENCE).await.unwrap().settled);
    assert_eq!(client.ask("10001", add).await.unwrap(), customer::Reply::Has { cents: 10 });
    assert_eq!(client.tell("x".repeat(31), add).await.unwrap_err().code(), Code::InvalidArgument);

    assert_eq!(client.ask(SECOND, add).await.unwrap_err().code(), Code::KeyCollision);
    client.tell(SECOND, add).await.unwrap();
    let admin = client.admin();
    let types = admin.actor_types().await.unwrap();
    let list = async || admin.dead_letters(&LetterFilter::default(), 10).await.unwrap().letters;
    let letters = eventually("the tell is a dead letter", list, |letters| letters.len() == 1).await;
    let letter = DecodedLetter::new(0, 0, &letters[0].letter, &types).json;
    assert_eq!((letter["reason"].as_str(), letter["to"]["key"].as_str()), (Some("key_collision"), Some(SECOND)));

    let hash = key(FIRST).key;
    let actor = NamedActor { type_id: customer::Actor::TYPE, key: hash.into(), typed: SECOND.into(), tenant: None };
    let refused = dynamic::check_target(&admin, &types[0], &key(SECOND), &actor).await.unwrap_err();
    assert_eq!(refused.code(), Code::KeyCollision);
    assert_eq!(dynamic::look_up_key(&admin, &types[0].schema, hash, None).await, key(FIRST));

    assert!(import(&client, &[(hash, SECOND)]).await.unwrap_err().contains("the same 64-bit hash"));
    assert!(import(&client, &[(hash, FIRST), (hash, SECOND)]).await.unwrap_err().contains("the same 64-bit hash"));
    assert!(import(&client, &[(Key(7), "zoë")]).await.unwrap_err().contains("has another hash"));
    assert_eq!(import(&client, &[(key("zoë").key, "zoë")]).await, Ok(1));
    all.push("zoë".into());
    all.sort();
    assert_eq!(names(&client, "_name is not null").await, all);

    drop(admin);
    client.close().await.unwrap();
    node.drain().await;
    let node = setup.start().await;
    let client = Client::connect(options(&node, &authority, Role::Client).with::<customer::Actor>()).await.unwrap();
    assert_eq!(client.ask(SECOND, add).await.unwrap_err().code(), Code::KeyCollision);
    assert_eq!(names(&client, "_name is not null").await, all);
    assert_eq!(names(&client, "_name in ('10001', 'name:x') and cents > 0").await, ["10001", "name:x"]);
    a_feed_names_deleted_and_unmatched_actors(&client).await;
    node.drain().await;
}

/// The feed is read only afterwards, so it finds some keys among its changes, and others in the table before them.
async fn a_feed_names_deleted_and_unmatched_actors(client: &Client) {
    let (schema, add) = (customer::Actor::schema(), |cents| customer::Message::Add { cents });
    let feed = client.changes::<customer::Actor>().filter("cents < 100").unmatched();
    let cursor = feed.clone().start(Start::Now).await.unwrap().cursor().clone();
    client.ask("F", add(100)).await.unwrap();
    client.ask("new", add(1)).await.unwrap();
    let filter = format!("_name in ('10001', 'F', 'new', '{FIRST}')");
    assert_eq!(client.delete_where(&schema, Some(&filter), None, PATIENCE).await.unwrap().deleted, 4);
    // The hash is free again.
    assert_eq!(client.ask(SECOND, add(2)).await.unwrap(), customer::Reply::Has { cents: 2 });
    assert_eq!(client.delete_where(&schema, Some("cents = 2"), None, PATIENCE).await.unwrap().deleted, 1);

    let mut changes = feed.start(Start::After(cursor)).await.unwrap();
    let (mut deleted, mut unmatched) = (Vec::new(), Vec::new());
    while deleted.len() < 5 {
        let change = timeout(PATIENCE, changes.next()).await.unwrap().unwrap();
        let names = changes.keys().iter().map(FullKey::to_string);
        match change {
            Change::Deleted(_) => deleted.extend(names),
            Change::Unmatched(_) => unmatched.extend(names),
            Change::Rows(_) | Change::Progress => {}
            other => panic!("{other:?}"),
        }
    }
    deleted.sort();
    unmatched.dedup();
    assert_eq!(deleted, ["10001", FIRST, "F", SECOND, "new"]);
    assert_eq!(unmatched, ["F"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn text_keys_move_with_their_shards_and_are_restored_from_a_backup() {
    let (authority, folder) = (authority(), tempfile::tempdir().unwrap());
    let registry: fn() -> Registry = types![customer::Actor];
    let member = |id: u8| {
        let mut setup = Setup::new(id, &authority, registry);
        setup.config = config();
        setup.config.node.name = Some(format!("n{id}"));
        setup
    };
    let a = member(1).start_member(None).await;
    let b = member(2).start_member(Some(&a)).await;
    let client = Client::connect(options(&a, &authority, Role::Operator).with::<customer::Actor>()).await.unwrap();
    let add = customer::Message::Add { cents: 5 };
    let mut all: Vec<String> = (0..40).map(|number| format!("{number:03}@example.com")).collect();
    all.push(FIRST.into());
    client.ask_all(&all, add, PATIENCE, |_, _| ()).await.unwrap();

    // Half of the shards move, among them that of the colliding keys.
    let half = shard_of(key(FIRST).key) % 2;
    a.migrator().migrate_to((0..SHARDS).filter(|shard| shard % 2 == half).collect(), 1).await.unwrap();
    assert_eq!(client.ask_with(SECOND, add, PATIENCE).await.unwrap_err().code(), Code::KeyCollision);
    assert_eq!(names(&client, "cents = 5").await, all);

    let at = folder.path().join("backup");
    fetch(&client, PATIENCE, &at, &mut |_, _| ()).await.unwrap();
    client.close().await.unwrap();
    drop((a, b));
    let mut restored = config();
    restored.node.data_dir = folder.path().join("restored");
    verify(&at, &registry(), &mut |_, _| ()).unwrap().restore(&restored, &RealNetwork, &mut |_, _| ()).unwrap();
    let (node, options) = start_on(&restored.node.data_dir, registry(), &["customer"]).await;
    let client = Client::connect(options.with::<customer::Actor>()).await.unwrap();
    assert_eq!(client.ask_with(SECOND, add, PATIENCE).await.unwrap_err().code(), Code::KeyCollision);
    assert_eq!(names(&client, "cents = 5").await, all);
    client.close().await.unwrap();
    node.drain().await;
}
