//! Actors with `Text` and `Uuid` keys, on every engine.

use ringhold_actor::id::{AsKey, FullKey, KeyType};
use ringhold_actor::rt::{Actor, MessageOf, Text, Uuid};

use super::{Bench, ENGINES, Engine, Header, Hlc, Key, Kind, Owners, Plain, Reason, Registry, small, wait_until};

/// Two texts with the same 64-bit FNV-1a hash.
const COLLIDING: [&str; 2] = ["8yn0iYCKYHlIj4-BwPqk", "GReLUrM4wMqfg9yzV3KQ"];
const BADGE: &str = "123e4567-e89b-12d3-a456-426614174000";

#[ringhold::actor(key = Text<22>, version = 3)]
pub mod wallet {
    use super::badge;

    pub struct State {
        pub cents: u64,
    }

    pub enum Message {
        Add { cents: u64 },
        Pay { to: Text<22>, cents: u64 },
        Tip,
        Refer { to: Text<22> },
        Show { badge: Uuid },
        Reopen,
    }

    pub enum Reply {
        Is { key: Text<22>, cents: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Add { cents } => *state = State { cents: state.cents + cents },
            Message::Pay { to, cents } => ctx.send(id(to), Message::Add { cents }),
            Message::Tip => ctx.send_after(1, id("jar"), Message::Add { cents: 1 }),
            Message::Refer { to } => {
                ctx.forward(id(to), Message::Add { cents: 0 });
                return;
            }
            Message::Show { badge: key } => ctx.send(badge::id(key), badge::Message::Show),
            Message::Reopen => {
                ctx.send(ctx.id(), Message::Add { cents: 9 });
                ctx.stop();
            }
        }
        ctx.reply(Reply::Is { key: ctx.key(), cents: state.cents });
    }

    pub mod v1 {
        pub type Key = u64;

        pub struct State {
            pub cents: u32,
        }
    }

    pub mod v2 {
        pub type Key = Text<4>;
    }
}

#[ringhold::actor(key = Uuid)]
pub mod badge {
    use super::wallet;

    pub struct State {
        pub last: Uuid,
    }

    pub enum Message {
        Show,
        Read,
    }

    pub enum Reply {
        Shown { as_key: Uuid },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Show => {
                state.last = ctx.key();
                ctx.send(ctx.sender(), wallet::Message::Add { cents: 100u64 });
            }
            Message::Read => ctx.reply(Reply::Shown { as_key: state.last }),
        }
    }
}

fn bench(engine: Engine) -> Bench {
    let mut registry = Registry::new();
    registry.register::<wallet::Actor>().unwrap().register::<badge::Actor>().unwrap();
    Bench::of(engine, small(2), registry, &Owners::all_here(2))
}

fn ask<M: MessageOf>(bench: &mut Bench, key: impl AsKey, message: M) -> Result<<M::Actor as Actor>::Reply, Reason> {
    let (key, mut payload) = (FullKey::of::<M::Actor, _>(key).unwrap(), message.to_bytes());
    payload.resize(M::PAYLOAD_BYTES, 0);
    key.write(&M::Actor::schema().message, &mut payload);
    let (to, from) = (super::ActorId::new(M::Actor::TYPE, key.key), super::ActorId::new(Default::default(), Key(77)));
    bench.answers.clear();
    bench.link.push(&Header::new(Kind::Ask, to, from, payload.len(), Hlc(0)), &payload).unwrap();
    bench.run_until_quiet();
    // The answer to a forwarded ask is addressed to the dispatcher, and has its asker behind it.
    let is_answer = |header: &Header| !header.is(Kind::DeadLetter) && !header.is_handed_on();
    let (header, payload) = bench.answers.iter().find(|(header, _)| is_answer(header)).expect("an ask has an answer");
    let (header, payload) = match ringhold_actor::asker::read_answer(header, payload) {
        Some(answer) if header.is_for_dispatcher() => answer,
        _ => (*header, &payload[..]),
    };
    if header.is(Kind::Reply) { Ok(Plain::from_bytes(payload).unwrap()) } else { Err(header.reason().unwrap()) }
}

fn text(text: &str) -> Text<22> {
    Text::new(text).unwrap()
}

fn is(key: &str, cents: u64) -> Result<wallet::Reply, Reason> {
    Ok(wallet::Reply::Is { key: text(key), cents })
}

fn read(bench: &mut Bench, key: &str) -> Result<wallet::Reply, Reason> {
    ask(bench, key, wallet::Message::Add { cents: 0 })
}

/// Reads a wallet by its hash alone, which does not give it its key.
fn read_by_hash(bench: &mut Bench, key: &str) -> Result<wallet::Reply, Reason> {
    ask(bench, wallet::Actor::KEY.without_text(Key::hashed(key)), wallet::Message::Add { cents: 0 })
}

#[test]
#[ignore = "slow"]
fn actors_reach_each_other_by_key_and_know_their_own() {
    for engine in ENGINES {
        let mut bench = bench(engine);
        let bob = "bob.twenty@example.com";
        assert_eq!(
            ask(&mut bench, "ada", wallet::Message::Pay { to: text(bob), cents: 5 }),
            is("ada", 0),
            "{engine:?}"
        );
        assert_eq!(read_by_hash(&mut bench, bob), is(bob, 5), "{engine:?}");
        assert_eq!(ask(&mut bench, "ada", wallet::Message::Refer { to: text("007") }), is("007", 0), "{engine:?}");

        ask(&mut bench, "ada", wallet::Message::Tip).unwrap();
        wait_until(&mut bench, "the tip is late", |bench| read_by_hash(bench, "jar") == is("jar", 1));

        let uuid = Uuid::parse(BADGE).unwrap();
        ask(&mut bench, "ada", wallet::Message::Show { badge: uuid }).unwrap();
        let shown = ask(&mut bench, BADGE.to_uppercase(), badge::Message::Read);
        assert_eq!(shown, Ok(badge::Reply::Shown { as_key: uuid }), "{engine:?}");
        assert_eq!(read(&mut bench, "ada"), is("ada", 100), "{engine:?}: the badge has answered its sender");

        ask(&mut bench, "ada", wallet::Message::Reopen).unwrap();
        assert_eq!(read_by_hash(&mut bench, "ada"), is("ada", 9), "{engine:?}: a message to itself has its key");
    }
}

#[test]
#[ignore = "slow"]
fn two_keys_with_one_hash_are_never_merged() {
    let [first, second] = COLLIDING;
    assert_eq!(Key::hashed(first), Key::hashed(second));
    for engine in ENGINES {
        let mut bench = bench(engine);
        assert_eq!(ask(&mut bench, first, wallet::Message::Add { cents: 5 }), is(first, 5), "{engine:?}");
        assert_eq!(ask(&mut bench, second, wallet::Message::Add { cents: 7 }), Err(Reason::KeyCollision), "{engine:?}");

        ask(&mut bench, "ada", wallet::Message::Pay { to: text(second), cents: 7 }).unwrap();
        let (letter, payload) = bench.answers.iter().find(|(header, _)| header.is(Kind::DeadLetter)).unwrap();
        assert_eq!(letter.reason(), Some(Reason::KeyCollision), "{engine:?}");
        assert_eq!(wallet::Actor::schema().key_in_message(letter.to().key, payload).text(), Some(second));
        assert_eq!(read(&mut bench, first), is(first, 5), "{engine:?}");
    }
}

#[test]
fn former_versions_keep_their_keys_and_untyped_actors_get_theirs_later() {
    let mut bench = bench(Engine::Cpu);
    let registry = bench.registry.clone();
    let now = registry.by_name("wallet").unwrap();
    let [short, untyped] = &now.formers[..] else { panic!("it has two former versions") };
    assert_eq!([short, untyped].map(|former| former.schema.key_type()), [KeyType::Text(4), KeyType::U64]);

    let converted = untyped.state(&5u32.to_le_bytes()).unwrap();
    assert_eq!(converted, [&5u64.to_le_bytes()[..], &[0; 24]].concat());
    let converted = short.state(&[&5u64.to_le_bytes()[..], b"ada\0\0\0\0\0"].concat()).unwrap();
    assert_eq!((converted.len(), now.schema.key_in_state(Key(0), &converted).text()), (now.state_bytes, Some("ada")));

    let mut message = vec![0; now.message_bytes];
    for (key, fits) in [("ada", true), ("ada@example.com", false)] {
        now.schema.key_type().parse(key).unwrap().write(&now.schema.message, &mut message);
        let back = short.message_for_then(&message, &now.schema).and_then(|then| short.message(&then));
        assert_eq!(back.ok().as_ref(), fits.then_some(&message), "{key}");
        assert_eq!(untyped.message_for_then(&message, &now.schema).unwrap().len(), wallet::Message::SIZE);
    }

    assert_eq!(read_by_hash(&mut bench, "ada"), is("", 0));
    assert_eq!(read(&mut bench, "ada"), is("ada", 0));
    assert_eq!(read_by_hash(&mut bench, "ada"), is("ada", 0));
}
