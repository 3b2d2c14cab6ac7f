//! Actors whose states rest packed: they behave like plain ones, cost what they hold, and grow only within their limits.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use ringhold_actor::id::FullKey;
use ringhold_actor::registry::Registry;
use ringhold_actor::rt::{Actor, MessageOf};
use ringhold_actor::tenant::Tenant;

use super::shop::Shop;
use super::world::Engine;
use super::*;

#[ringhold::actor(key = Text<12>)]
pub mod cart {
    pub struct State {
        pub lines: Ring<u64, 1000>,
        pub greetings: u32,
        pub named: Text<12>,
        pub reminder: Timer,
    }

    pub enum Message {
        Add { lines: u32, by: u64 },
        Remove { lines: u32 },
        Remind { lines: u32 },
        Reminded { timer: Timer, lines: u32 },
        Greet,
        Close,
    }

    pub enum Reply {
        Has { lines: u32, last: u64, is_reminding: bool },
    }

    fn add(state: &mut State, lines: u32, ctx: &mut Context) {
        for _ in 0..lines {
            state.lines.push(ctx.random());
        }
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let mut last = 0;
        match message {
            Message::Add { lines, by } => {
                add(state, lines, ctx);
                ctx.send(ctx.id(), Message::Greet);
                last = state.lines.last().unwrap_or(0) / by;
            }
            Message::Remove { lines } => {
                for _ in 0..lines {
                    state.lines.pop();
                }
            }
            Message::Remind { lines } => {
                state.reminder = ctx.timer();
                ctx.send_after(1, ctx.id(), Message::Reminded { timer: state.reminder, lines });
            }
            Message::Reminded { lines, .. } => add(state, lines, ctx),
            Message::Greet => {
                state.greetings += 1;
                state.named = ctx.key();
            }
            Message::Close => ctx.stop(),
        }
        ctx.reply(Reply::Has { lines: state.lines.len() as u32, last, is_reminding: state.reminder.is_set() });
    }
}

/// Rust chooses the layout of its state. Its handler cannot fault, so the compiler has not prepared it for an undo.
#[ringhold::actor]
pub mod basket {
    pub struct State {
        pub items: Ring<(u8, Option<u64>), 200>,
    }

    pub enum Message {
        Add { item: Option<u64> },
        Clear,
    }

    pub enum Reply {
        Has { items: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Add { item } => {
                state.items.push((7, item));
            }
            Message::Clear => state.items.clear(),
        }
        ctx.reply(Reply::Has { items: state.items.len() as u32 });
    }
}

impl Shop {
    fn start(engine: Engine, records: &[u8]) -> Shop {
        let mut registry = Registry::new();
        registry.register::<cart::Actor>().unwrap().register::<basket::Actor>().unwrap();
        assert_eq!(registry.types().iter().map(|of| of.has_c_layout).collect::<Vec<_>>(), [true, false]);
        Shop::with(Arc::new(registry), engine, records)
    }

    fn on_cpu() -> Shop {
        Shop::start(Engine::Cpu { workers: 1 }, &[])
    }

    fn send<M: MessageOf>(&mut self, kind: Kind, key: u64, message: M) {
        let key = M::Actor::KEY.parse(&key.to_string()).unwrap();
        let mut payload = message.to_bytes();
        payload.resize(M::PAYLOAD_BYTES, 0);
        if kind != Kind::Every {
            FullKey::write(&key, &self.registry.get(M::Actor::TYPE).unwrap().schema.message, &mut payload);
        }
        self.push(kind, ActorId::new(M::Actor::TYPE, key.key), &payload);
    }

    fn ask<M: MessageOf>(&mut self, key: u64, message: M) -> Result<<M::Actor as Actor>::Reply, Reason> {
        self.output.clear();
        self.send(Kind::Ask, key, message);
        self.settle();
        let (header, payload) = &self.output[0];
        if header.is(Kind::Reply) { Ok(Plain::from_bytes(payload).unwrap()) } else { Err(header.reason().unwrap()) }
    }

    fn add(&mut self, key: u64, lines: u32) -> Result<u32, Reason> {
        self.ask(key, cart::Message::Add { lines, by: 1 }).map(|cart::Reply::Has { lines, .. }| lines)
    }

    fn cart(&mut self, key: u64) -> Option<cart::State> {
        let key = cart::Actor::KEY.parse(&key.to_string()).unwrap().key;
        let (.., state) = self.actors().remove(&(cart::Actor::TYPE.of_tenant(self.tenant).0, key.0))?;
        cart::State::from_bytes(&state)
    }
}

/// Sends the messages of a seed, and returns all answers. A quarter of them go to a few busy actors.
fn play(shop: &mut Shop, seed: u64, steps: u32) -> Vec<String> {
    let random = &mut Random(seed);
    let mut answers = Vec::new();
    for step in 0..steps {
        let key = if random.below(4) == 0 { random.below(2) } else { random.below(40) };
        let lines = [1, 3, 40, 700][random.below(4) as usize];
        answers.push(match random.below(12) {
            0..4 => format!("{:?}", shop.ask(key, cart::Message::Add { lines, by: random.below(6) })),
            4..7 => format!("{:?}", shop.ask(key, cart::Message::Remove { lines })),
            7 => format!("{:?}", shop.ask(key, cart::Message::Close)),
            8 if lines == 1 => format!("{:?}", shop.ask(key, basket::Message::Clear)),
            8 => {
                shop.send(Kind::Every, key, cart::Message::Greet);
                shop.settle();
                continue;
            }
            _ => format!("{:?}", shop.ask(key, basket::Message::Add { item: (lines > 1).then_some(key) })),
        });
        if step % 97 == 0 {
            shop.cut();
        }
    }
    answers
}

#[test]
fn cached_and_restored_actors_give_the_same_bytes_as_packed_ones() {
    for seed in 0..3 {
        let [mut cached, mut packed] = [(); 2].map(|()| Shop::on_cpu());
        // This is enough for all blocks, but not for a cache.
        packed.device.segment.node().spare_bytes.store(16 << 20, Relaxed);
        assert_eq!(play(&mut cached, seed, 600), play(&mut packed, seed, 600), "seed {seed}");
        assert!(cached.actors() == packed.actors(), "seed {seed}");
        cached.memory();
        assert_eq!(cached.charged_bytes(), packed.charged_bytes(), "seed {seed}");

        // An earlier release has stored the states plain.
        let mut plain = Vec::new();
        for ((type_id, key), (handled, faults, state)) in cached.actors() {
            let id = ActorId::new(ringhold_actor::id::TypeId(type_id), Key(key));
            checkpoint::push_stored(&mut plain, id, handled, faults, Stored::Plain(&state));
        }
        let records = [cached.cut(), plain];
        let expected = (play(&mut cached, seed + 10, 100), cached.actors());
        for records in records {
            let mut restored = Shop::start(Engine::Cpu { workers: 1 }, &records);
            assert!((play(&mut restored, seed + 10, 100), restored.actors()) == expected, "seed {seed}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn packed_actors_give_the_same_bytes_as_those_of_a_ring_kernel() {
    let [mut cpu, mut kernel] = [Engine::Cpu { workers: 1 }, Engine::kernel(1, 1, 32)].map(|of| Shop::start(of, &[]));
    assert_eq!(play(&mut cpu, 1, 400), play(&mut kernel, 1, 400));
    assert!(cpu.actors() == kernel.actors());
    kernel.device.die();
}

#[test]
fn memory_follows_what_actors_hold_even_if_few_survive() {
    const CARTS: u64 = 12_000;
    let mut shop = Shop::on_cpu();
    for key in 0..CARTS {
        shop.send(Kind::Tell, key, cart::Message::Add { lines: 2, by: 1 });
    }
    assert!(shop.cut().len() < 100 * CARTS as usize);
    assert!(shop.memory().0 < 200 * CARTS, "{:?}", shop.memory());

    for key in 0..CARTS {
        shop.send(Kind::Tell, key, cart::Message::Add { lines: 300, by: 1 });
    }
    shop.settle();
    assert!(shop.memory().0 > 2_400 * CARTS, "{:?}", shop.memory());
    let mut before = shop.actors();
    for key in (0..CARTS).filter(|key| key % 50 > 0) {
        shop.send(Kind::Tell, key, cart::Message::Close);
    }
    shop.cut();
    // Up to 16 MiB of free blocks are kept for reuse.
    assert!(shop.memory().0 < 20 << 20, "{:?}", shop.memory());
    let after = shop.actors();
    before.retain(|id, _| after.contains_key(id));
    assert!(after.len() as u64 == CARTS / 50 && after == before, "moved states are whole");
}

#[test]
fn a_busy_actor_is_open_until_the_next_cut() {
    let mut shop = Shop::on_cpu();
    shop.add(1, 1).unwrap();
    let (idle, _) = shop.memory();
    for _ in 0..3 {
        shop.add(1, 0).unwrap();
    }
    assert!(shop.memory().0 > idle && shop.device.link.read()[0].free_bytes < 8_000);
    shop.cut();
    shop.memory();
    assert!(shop.device.link.read()[0].free_bytes > 8_000);
}

#[test]
fn growth_beyond_a_quota_is_undone_like_a_fault() {
    let mut shop = Shop::on_cpu();
    shop.tenant = Tenant(1);
    shop.device.segment.limit_tenant(shop.tenant, u64::MAX, 2_000);
    let taken = |shop: &Shop| shop.device.segment.tenants().of[1].has();
    assert_eq!(shop.add(1, 100), Ok(100));
    let before = taken(&shop);
    assert!((800..1_100).contains(&before[1]), "{before:?}");

    assert_eq!(shop.add(1, 200), Err(Reason::OverQuota));
    assert_eq!(shop.add(2, 200), Err(Reason::OverQuota));
    let cart = shop.cart(1).unwrap();
    assert_eq!((cart.lines.len(), cart.greetings), (100, 1), "the message that the handler sent is undone too");
    assert_eq!((shop.cart(2), taken(&shop)), (None, before));

    // The timer fails with its message, so that the actor can set another.
    shop.ask(1, cart::Message::Remind { lines: 200 }).unwrap();
    let letter = shop.output.iter().find(|(header, _)| header.is(Kind::DeadLetter)).unwrap().0;
    assert_eq!(letter.reason(), Some(Reason::OverQuota));
    let expected = cart::Reply::Has { lines: 0, last: 0, is_reminding: false };
    assert_eq!(shop.ask(1, cart::Message::Remove { lines: 100 }), Ok(expected));
    assert_eq!(shop.add(2, 200), Ok(200));

    let add = basket::Message::Add { item: Some(1) };
    let refused = (0..200).position(|_| shop.ask(3, add) == Err(Reason::OverQuota)).unwrap();
    assert_eq!(shop.output.len(), 1, "the reply is undone");
    shop.device.segment.limit_tenant(shop.tenant, u64::MAX, 0);
    assert_eq!(shop.ask(3, basket::Message::Clear), Ok(basket::Reply::Has { items: 0 }), "after {refused} items");
    for key in [1, 2] {
        shop.ask(key, cart::Message::Close).unwrap();
    }
    assert_eq!(taken(&shop), [1, 48 + 32], "only the empty basket is left");
}

#[test]
fn growth_beyond_the_spare_memory_is_refused_and_shrinking_is_not() {
    let mut shop = Shop::on_cpu();
    assert_eq!(shop.add(1, 100), Ok(100));
    shop.device.segment.node().spare_bytes.store(0, Relaxed);
    assert_eq!(shop.add(1, 500), Err(Reason::OutOfMemory));
    assert_eq!(shop.add(2, 100), Ok(100), "the first cart's chunk has room");
    assert!(shop.ask(1, cart::Message::Remove { lines: 90 }).is_ok());
    shop.device.segment.node().spare_bytes.store(1 << 20, Relaxed);
    assert_eq!(shop.add(1, 500), Ok(510));
}
