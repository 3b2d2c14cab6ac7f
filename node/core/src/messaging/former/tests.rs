use ringhold_actor::actor::Actor;
use ringhold_actor::asker;
use ringhold_actor::id::Key;
use ringhold_actor::plain::Plain;
use ringhold_actor::schema::lineage::{Edits, Lineage};
use ringhold_cluster::state::former_type;
use ringhold_wire::frame::client_id;

use super::*;

/// Replies with its price in cents. Version 1 used dollars, and version 2 used dimes.
#[ringhold::actor(version = 3)]
pub mod price {
    pub struct State {
        pub cents: u32,
    }
    pub enum Message {
        Read,
    }
    pub enum Reply {
        Is { cents: u32 },
    }
    pub fn handle(state: &mut State, _message: Message, ctx: &mut Context) {
        ctx.reply(Reply::Is { cents: state.cents });
    }
    pub mod v1 {
        pub enum Reply {
            Is { dollars: u32 },
        }
        pub fn reply(new: v2::Reply) -> Reply {
            let v2::Reply::Is { dimes } = new;
            Reply::Is { dollars: dimes / 10 }
        }
    }
    pub mod v2 {
        pub enum Reply {
            Is { dimes: u32 },
        }
        pub fn reply(new: super::Reply) -> Reply {
            let super::Reply::Is { cents } = new;
            Reply::Is { dimes: cents / 10 }
        }
    }
}

/// Answers asks on behalf of other actors.
#[ringhold::actor]
pub mod clerk {
    pub struct State {
        pub count: u32,
    }
    pub enum Message {
        Read,
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

#[test]
fn a_client_gets_replies_as_it_knows_them_whoever_answers_and_whichever_version_made_them() {
    let mut registry = Registry::new();
    registry.register::<price::Actor>().unwrap().register::<clerk::Actor>().unwrap();
    let registry = Arc::new(registry);
    let formers = &registry.get(price::Actor::TYPE).unwrap().formers;
    let client = |version: u32| {
        let hash = formers.iter().find(|former| former.version == version).unwrap().layout_hash;
        FormerTypes::of([("price", hash)].into_iter(), &registry)
    };
    let (asker, price, clerk) = (client_id(7, 1), ActorId::new(price::Actor::TYPE, Key(1)), clerk::id(1u64));
    let reply = |from, bytes: &[u8]| Header::new(Kind::Reply, asker, from, bytes.len(), Hlc(1));
    let cents = price::Reply::Is { cents: 1_250 }.to_bytes();
    let dimes = price::v2::Reply::Is { dimes: 125 }.to_bytes();
    let dollars = price::v1::Reply::Is { dollars: 12 }.to_bytes();
    let told = |client: &FormerTypes, header: Header, bytes: &[u8]| {
        let (header, bytes) = client.reply(&header, bytes).unwrap();
        (header.kind().unwrap(), bytes)
    };
    assert_eq!(told(&client(1), reply(price, &cents), &cents), (Kind::Reply, dollars.clone()));
    assert_eq!(told(&client(2), reply(price, &cents), &cents), (Kind::Reply, dimes.clone()));
    // A reply produced before the node was upgraded.
    let of_then = reply(price, &dimes).of_version(2);
    assert_eq!(told(&client(2), of_then, &dimes), (Kind::Reply, dimes.clone()));
    assert_eq!(told(&client(1), of_then, &dimes), (Kind::Reply, dollars.clone()));
    let failure = b"cannot convert a reply to a layout that the client can read".to_vec();
    assert_eq!(told(&FormerTypes::default(), of_then, &dimes), (Kind::Error, failure));

    // Another actor answers for the one that was asked.
    let client = client(1);
    let mut asked = Vec::new();
    let message = price::Message::Read.to_bytes();
    append(&mut asked, &Header::new(Kind::Ask, price, asker, message.len(), Hlc(0)), &message);
    client.update(&mut asked);
    assert_eq!(told(&client, reply(clerk, &cents), &cents), (Kind::Reply, dollars));
    assert_eq!(client.reply(&reply(clerk, &cents), &cents), None, "its own reply");
}

#[test]
fn an_answer_from_another_type_is_converted_between_nodes_as_a_reply_of_the_asked_type() {
    let registry = Node::of::<price::Actor>().registry;
    let then = registry.types()[0].formers.iter().find(|former| former.version == 2).unwrap();
    let old = FormerTypes::of([("price", then.layout_hash)].into_iter(), &registry);
    let answer = |reply: &[u8]| {
        let waiting = ActorId::new(TypeId(1), client_id(7, 1).key);
        let (header, payload) = asker::answer(clerk::id(1u64), waiting, (Kind::Reply, None), reply, Hlc(1));
        (asker::on_behalf_of(price::Actor::TYPE, header), payload)
    };
    let (header, cents) = answer(&price::Reply::Is { cents: 1_250 }.to_bytes());
    let (_, dimes) = answer(&price::v2::Reply::Is { dimes: 125 }.to_bytes());
    assert_eq!(old.message_for_then(&header, &cents), Some(dimes.clone()));
    let received = old.message(&header, &dimes).unwrap();
    assert_eq!(read_answer(&header, &received).unwrap().0.version(), Some(2));
}

#[ringhold::actor(name = "wallet", version = 2)]
pub mod forward {
    pub struct State {}
    pub enum Message {
        Withdraw { cents: i64 },
        Deposit { cents: i64 },
        Freeze,
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    pub mod v1 {
        pub enum Message {
            Deposit { cents: i64 },
            Withdraw { cents: i64 },
        }
    }
}

#[ringhold::actor(name = "wallet", version = 3)]
pub mod rolled_back {
    pub struct State {}
    pub enum Message {
        Deposit { cents: i64 },
        Withdraw { cents: i64 },
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    #[retired]
    pub mod v2 {
        pub enum Message {
            Withdraw { cents: i64 },
            Deposit { cents: i64 },
            Freeze,
        }
    }
}

#[ringhold::actor(name = "wallet")]
pub mod first {
    pub struct State {}
    pub enum Message {
        Deposit { cents: i64 },
        Withdraw { cents: i64 },
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

/// A deposit now counts tenths of a cent, under the same name.
#[ringhold::actor(name = "wallet", version = 2)]
pub mod rescaled {
    pub struct State {}
    pub enum Message {
        Withdraw { cents: i64 },
        Deposit { cents: i64 },
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    pub mod v1 {
        pub enum Message {
            Deposit { cents: i64 },
            Withdraw { cents: i64 },
        }
        pub fn message(old: Message) -> super::Message {
            match old {
                Message::Deposit { cents } => super::Message::Deposit { cents: cents * 10 },
                Message::Withdraw { cents } => super::Message::Withdraw { cents },
            }
        }
    }
}

/// A node with one actor type.
struct Node {
    member: Member,
    registry: Arc<Registry>,
}

impl Node {
    fn of<A: Actor>() -> Node {
        let mut registry = Registry::new();
        let of = &registry.register::<A>().unwrap().types()[0];
        let formers = of.formers.iter().map(|former| former_type(&of.schema.name, former.layout_hash));
        let types = formers.chain([(of.schema.name.clone(), of.layout_hash)]).collect();
        let (id, incarnation, name, address, zone, release, draining, lease_ms, committed) = Default::default();
        let versions = (1, 1);
        let member =
            Member { id, incarnation, name, address, zone, release, versions, types, draining, lease_ms, committed };
        Node { member, registry: Arc::new(registry) }
    }

    fn labelled(&self, message: &[u8]) -> Vec<u8> {
        label(self.registry.types()[0].layout_hash, message)
    }

    /// Returns the payload that the other node's device gets.
    fn send(&self, to: &Node, message: &[u8]) -> Vec<u8> {
        let header = Header::new(Kind::Tell, first::id(1u64), first::id(2u64), message.len(), Hlc(1));
        let sent = FormerTypes::to_node(&to.member, &self.registry).message_for_then(&header, message);
        let sent = sent.unwrap_or(message.to_vec());
        FormerTypes::from_node(&self.member, &to.registry).message(&header, &sent).unwrap_or(sent)
    }
}

#[test]
fn a_message_between_nodes_is_converted_once_even_if_each_declares_the_version_of_the_other() {
    let new = Node::of::<forward::Actor>();
    let (now, then) =
        (forward::Message::Deposit { cents: 5 }.to_bytes(), first::Message::Deposit { cents: 5 }.to_bytes());
    let freeze = forward::Message::Freeze.to_bytes();
    for old in [Node::of::<first::Actor>(), Node::of::<rolled_back::Actor>()] {
        assert_eq!(new.send(&old, &now), then.clone());
        assert_eq!(old.send(&new, &then), now.clone());
        assert_eq!(new.send(&old, &freeze), new.labelled(&freeze));
        assert_eq!(old.send(&new, &new.labelled(&freeze)), new.labelled(&freeze));
    }
    assert_eq!(new.send(&Node::of::<clerk::Actor>(), &now), new.labelled(&now), "it lacks the type");
}

#[test]
fn a_field_whose_meaning_a_function_changes_is_not_sent_back_by_its_name() {
    let (new, old) = (Node::of::<rescaled::Actor>(), Node::of::<first::Actor>());
    let withdrawal = rescaled::Message::Withdraw { cents: 50 }.to_bytes();
    assert_eq!(new.send(&old, &withdrawal), first::Message::Withdraw { cents: 50 }.to_bytes());
    let deposit = rescaled::Message::Deposit { cents: 50 }.to_bytes();
    assert_eq!(new.send(&old, &deposit), new.labelled(&deposit));
}

#[ringhold::actor(version = 129)]
pub mod aged {
    pub struct State {}
    pub enum Message {
        Read,
    }
    pub enum Reply {
        Is { left: u32, right: u32, more: u32 },
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    #[retired]
    pub mod v128 {
        pub enum Reply {
            Is { right: u32, left: u32 },
        }
    }
    pub mod v127 {
        pub enum Reply {
            Is { left: u32, right: u32 },
        }
    }
}

#[test]
fn a_reply_whose_mark_fits_several_versions_is_refused() {
    let reply = aged::v128::Reply::Is { right: 1, left: 2 }.to_bytes();
    let header = Header::new(Kind::Reply, client_id(7, 1), aged::id(1u64), reply.len(), Hlc(1)).of_version(128);
    let client = FormerTypes::of([].into_iter(), &Node::of::<aged::Actor>().registry);
    let (error, text) = client.reply(&header, &reply).unwrap();
    assert!(error.reason() == Some(Reason::NoReply) && text.starts_with(b"cannot convert a reply"));
}

#[ringhold::actor(name = "price")]
pub mod taxed {
    pub struct State {}
    pub enum Message {
        Read,
    }
    pub enum Reply {
        Unknown,
        Is { tax: u32, cents: u32 },
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

#[ringhold::actor(name = "price")]
pub mod untaxed {
    pub struct State {}
    pub enum Message {
        Read,
    }
    pub enum Reply {
        Is { cents: u32 },
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

#[test]
fn a_reply_that_has_waited_through_a_deploy_and_its_rollback_reaches_its_client() {
    let (first, second) = ([ActorType::of::<untaxed::Actor>()], [ActorType::of::<taxed::Actor>()]);
    let deployed = Lineage::declared(&first).next(&second, "", "", &Edits::default()).unwrap().0;
    let mut registry = Registry::new();
    registry.add_source(first.to_vec(), None).unwrap();
    registry.follow(&deployed.next(&first, "", "", &Edits::default()).unwrap().0);
    let registry = Arc::new(registry);
    let client = |of: &ActorType| FormerTypes::of([("price", of.layout_hash)].into_iter(), &registry);
    let told = |client: FormerTypes, version, bytes: &[u8]| {
        let header = Header::new(Kind::Reply, client_id(7, 1), untaxed::id(1u64), bytes.len(), Hlc(1));
        let (header, bytes) = client.reply(&header.of_version(version), bytes).unwrap();
        header.is(Kind::Reply).then_some(bytes)
    };
    let untaxed = untaxed::Reply::Is { cents: 5 }.to_bytes();
    let taxed = taxed::Reply::Is { tax: 1, cents: 5 }.to_bytes();
    assert_eq!(told(client(&first[0]), 1, &untaxed), Some(untaxed.clone()));
    assert_eq!(told(client(&first[0]), 2, &taxed), Some(untaxed.clone()));
    assert_eq!(told(client(&second[0]), 2, &taxed), Some(taxed));
    assert_eq!(told(client(&second[0]), 1, &untaxed), None, "the reply lacks the tax");
}

#[test]
fn a_tell_for_a_type_that_the_node_lacks_keeps_the_layout_of_its_client() {
    let theirs = [TypeLayout { name: "clerk".into(), layout_hash: 7 }];
    let client = FormerTypes::of_client(&theirs, &Arc::new(Registry::new()));
    let sent = |kind| client.message(&Header::new(kind, clerk::id(1u64), client_id(7, 1), 1, Hlc(1)), &[3]);
    assert_eq!(labelled::split(&sent(Kind::Tell).unwrap()), Some((7, &[3][..])));
    assert_eq!(sent(Kind::Ask), None);
}
