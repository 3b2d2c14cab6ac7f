//! Text keys in a node: they reach tables and dead letters, survive a restart, and are checked by imports.

use std::sync::Arc;

use ringhold::client::dynamic::{self, DecodedLetter};
use ringhold::client::{Client, Code, Existing, Row};
use ringhold::config::DeviceKind;
use ringhold::{FullKey, Key};
use ringhold_kernels::actor::Actor;
use ringhold_wire::tls::Role;
use ringhold_wire::wire::{LetterFilter, NamedActor};

use super::how;
use crate::ring::RingDevices;
use crate::setup::{Setup, authority, in_process, options, types};
use crate::testkit::eventually;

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
    assert_eq!(dynamic::look_up_key(&admin, &types[0], hash, None).await, key(FIRST));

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
    node.drain().await;
}
