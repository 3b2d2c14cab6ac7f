//! States that rest in a ring kernel's chunks: their bytes, their limits and their memory.

use ringhold_actor::message::Inspected;

use super::*;

pub const SOURCE: &str = r#"
#[ringhold::actor(key = Text<13>)]
pub mod cart {
    use super::till;

    pub struct Line { pub count: u32, pub price: f32, pub gift: Option<Text<6>> }
    pub struct State {
        #[default(7)]
        pub luck: u64,
        pub lines: Dict<String, Line>,
        pub recent: Ring<String, 3>,
        pub buyers: Map<u8, ActorId, 2>,
    }
    pub enum Message { Add { sku: String, price: f32 }, Fill { count: u32 }, Clear, Read, Fail, Flood, Hoard, Stop }
    pub enum Reply { Has { lines: u32, luck: u64 }, Lines { lines: Dict<String, Line> } }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Add { sku, price } => {
                let count = state.lines.get(&sku).map_or(1, |line| line.count + 1);
                state.lines.insert(sku, Line { count, price: price / price, gift: if count > 1 { Some("bow") } else { None } });
                state.recent.push(sku);
                let _ = state.buyers.insert(count as u8, ctx.id());
                state.luck ^= ctx.random();
                ctx.emit(Reply::Has { lines: count, luck: state.luck });
            }
            Message::Fill { count } => {
                let mut sku = String::from("filler");
                for _ in 0..count {
                    sku.push_str("+");
                    state.lines.insert(sku, Line { count, price: 1.0, gift: None });
                }
            }
            Message::Clear => state.lines.clear(),
            Message::Read => return ctx.reply(Reply::Lines { lines: state.lines }),
            Message::Fail => {
                state.lines.clear();
                assert!(state.luck == 0);
            }
            Message::Flood => {
                state.luck += 1;
                ctx.send(till::id(1u64), till::Message::Note { times: 10_000u32 });
            }
            Message::Hoard => {
                let mut all: List<u64> = List::new();
                state.lines.clear();
                for n in 0..200_000 { all.push(n); }
            }
            Message::Stop => ctx.stop(),
        }
        ctx.reply(Reply::Has { lines: state.lines.len() as u32, luck: state.luck });
    }
}

#[ringhold::actor]
pub mod till {
    pub struct State { pub notes: [u32; 100] }
    pub enum Message { Note { times: u32 } }
    pub enum Reply { Noted { text: String } }
    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Note { times } = message;
        let mut text = String::new();
        for n in 0..times {
            text.push_str("n");
            state.notes[n % 100] += 1;
        }
        ctx.emit(Reply::Noted { text });
        ctx.reply(Reply::Noted { text });
    }
}

#[ringhold::actor(key = Text<5>)]
pub mod bell {
    pub struct State {}
    pub enum Message { Ring }
    pub enum Reply { Rung }
    pub fn handle(_state: &mut State, _message: Message, ctx: &mut Context) { ctx.reply(Reply::Rung); }
}"#;

pub fn start_carts(engine: Engine, records: &[u8]) -> Shop {
    let mut shop = start(engine, records);
    shop.address("cart");
    shop
}

/// Reads a state in pieces, as a node does.
fn inspect(shop: &mut Shop, key: u64) -> Option<Value> {
    let (id, mut state) = (ActorId::new(shop.addressed().type_id, shop.key(key).key), Vec::new());
    loop {
        shop.output.clear();
        shop.push(Kind::Inspect, id, &(state.len() as u32).to_le_bytes());
        shop.settle();
        let (about, piece) = Inspected::split(&shop.output[0].1)?;
        state.extend(piece);
        if state.len() == about.state_bytes as usize {
            return Some(json::from_bytes(&shop.addressed().schema.state, &state, &TypeNames::default()).unwrap());
        }
    }
}

/// Returns the kind of a message, a cart's key, and the message.
pub fn random_message(random: &mut Random) -> (Kind, u64, Value) {
    let (key, n) = (random.below(12), random.below(40));
    let add = json!({"Add": {"sku": format!("{n}{}", "é".repeat(n as usize % 9)), "price": n % 3}});
    match random.below(40) {
        0 => (Kind::Tell, key, json!("Stop")),
        1 => (Kind::Ask, key, json!("Clear")),
        2 => (Kind::Tell, key, json!("Fail")),
        3 => (Kind::Ask, key, json!("Fail")),
        4 => (Kind::Ask, key, json!("Read")),
        5 => (Kind::Every, key, add),
        6..20 => (Kind::Ask, key, add),
        _ => (Kind::Tell, key, add),
    }
}

/// Returns the output so far, sorted by its actors' keys.
pub fn describe_output(shop: &Shop) -> Vec<(u64, String)> {
    let describe = |(header, payload): &(Header, Vec<u8>)| {
        let actor = if header.is(Kind::DeadLetter) { header.to() } else { header.from() };
        (actor.key.0, format!("{:?} {:?} {payload:?}", header.kind(), header.reason()))
    };
    let mut output: Vec<_> = shop.output.iter().map(describe).collect();
    output.sort();
    output
}

/// Sends messages without waiting, so that they share batches.
fn play(shop: &mut Shop, seed: u64, steps: u32) -> Vec<(u64, String)> {
    let random = &mut Random(seed);
    for _ in 0..3 * steps {
        let (kind, key, message) = random_message(random);
        shop.send_json(kind, key, &message);
    }
    shop.settle();
    describe_output(shop)
}

pub fn batches_give_the_bytes_of_a_cpu(engine: Engine, seed: u64, steps: u32) {
    let mut records = Vec::new();
    for round in [seed, seed + 100] {
        let [mut cpu, mut kernel] = [CPU, engine].map(|engine| start_carts(engine, &records));
        assert_eq!(play(&mut kernel, round, steps), play(&mut cpu, round, steps), "seed {seed}");
        for shop in [&mut cpu, &mut kernel] {
            shop.send_json(Kind::Tell, 0, &json!({"Fill": {"count": 70}}));
            shop.send_json(Kind::Tell, 99, &json!("Fail"));
        }
        assert!(kernel.actors() == cpu.actors(), "seed {seed}");
        for key in [0, 1, 98, 99] {
            assert_eq!(inspect(&mut kernel, key), inspect(&mut cpu, key), "seed {seed}");
        }
        records = kernel.cut();
    }
}

pub fn a_broadcast_finds_the_key_of_an_empty_state(engine: Engine) {
    let mut shop = start(engine, &[]);
    shop.address("bell");
    shop.ask_json(123, &json!("Ring")).unwrap();
    shop.send_json(Kind::Every, 123, &json!("Ring"));
    assert_eq!(shop.actors().into_values().map(|(handled, faults, _)| (handled, faults)).collect::<Vec<_>>(), [(2, 0)]);
}

pub fn without_a_hand_over_an_excess_is_a_fault(engine: Engine) {
    let mut shop = start_carts(engine, &[]);
    shop.device.segment.refuse_hand_over(true);
    shop.ask_json(1, &json!({"Fill": {"count": 80}})).unwrap();
    let before = shop.state_json(1);
    // These exceed a slot, the heap, and the limit of a state.
    for message in [json!("Read"), json!("Hoard"), json!({"Fill": {"count": 750}})] {
        assert_eq!(shop.ask_json(1, &message), Err(Reason::FaultTooLarge), "{message}");
        assert_eq!(shop.state_json(1), before, "{message}");
    }

    shop.address("till");
    shop.ask_json(1, &json!({"Note": {"times": 3}})).unwrap();
    let before = shop.state_json(1);
    shop.address("cart");
    shop.ask_json(1, &json!("Flood")).unwrap();
    let letters = shop.output.iter().filter(|(header, _)| header.is(Kind::DeadLetter));
    assert_eq!(letters.map(|(header, _)| header.reason()).collect::<Vec<_>>(), [Some(Reason::FaultTooLarge)]);
    shop.address("till");
    assert_eq!(shop.state_json(1), before);
    assert_eq!(shop.device.link.outgrown(), None);
}

pub fn chunks_count_for_the_quota_and_are_used_again(engine: Engine) {
    let mut shop = start_carts(engine, &[]);
    shop.tenant = Tenant(1);
    shop.device.segment.limit_tenant(shop.tenant, u64::MAX, 20_000);
    let charged = |shop: &Shop| shop.device.segment.tenants().of[1].has()[1];
    let fill = |shop: &mut Shop, count: u32| shop.ask_json(1, &json!({"Fill": {"count": count}})).map(drop);
    // The control block passes the quota on, and reports the use.
    fill(&mut shop, 0).unwrap();
    shop.run_until(|shop| charged(shop) > 0);
    let mut tables = Vec::new();
    for _ in 0..8 {
        assert_eq!(fill(&mut shop, 150), Ok(()));
        shop.run_until(|shop| (13_000..20_000).contains(&charged(shop)) && shop.charged_bytes() >= 13_000);
        assert_eq!(fill(&mut shop, 200), Err(Reason::OverQuota));
        shop.ask_json(1, &json!("Stop")).unwrap();
        shop.run_until(|shop| charged(shop) + shop.charged_bytes() == 0);
        tables.push(shop.device.link.read()[0].table_bytes);
    }
    assert_eq!(tables[0], tables[7]);
}
