//! Values that grow travel in every kind of message.

use ringhold_actor::event::Event;
use ringhold_actor::id::reserved::ANSWERS;

use super::*;

pub const SOURCE: &str = r#"
#[ringhold::actor]
pub mod relay {
    pub struct State {
        #[default("hello")]
        pub greeting: String,
        pub heard: List<String>,
        pub waiting: List<Asker>,
        pub timers: Dict<u8, Timer>,
    }
    pub enum Message {
        Pass { words: List<String>, hops: u64 },
        Later { word: String },
        Due { timer: Timer, word: String },
        Wait,
        Wake { word: String },
        Hear { word: String },
        Forward { word: String },
        Stop,
    }
    pub enum Reply { Words { words: List<String> } }
    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Pass { mut words, hops } => {
                words.push(state.greeting);
                state.heard = words;
                if hops > 0 {
                    ctx.send(id(hops + 10), Message::Pass { words, hops: hops - 1 });
                }
            }
            Message::Later { word } => {
                let timer = ctx.timer();
                state.timers.insert(1, timer);
                ctx.send_after(1, ctx.id(), Message::Due { timer, word });
            }
            Message::Due { word, .. } | Message::Hear { word } => state.heard.push(word),
            Message::Wait => return state.waiting.push(ctx.asker()),
            Message::Wake { word } => while let Some(asker) = state.waiting.pop() {
                ctx.answer(asker, Reply::Words { words: List::from([word]) });
            },
            Message::Forward { word } => return ctx.forward(id(2u64), Message::Hear { word }),
            Message::Stop => ctx.stop(),
        }
        ctx.emit(Reply::Words { words: state.heard });
        ctx.reply(Reply::Words { words: state.heard });
    }
}

#[ringhold::actor]
pub mod keeper {
    pub struct State { pub all: Set<u8> }
    pub enum Message { Keep { all: Set<u8> } }
    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        let Message::Keep { all } = message;
        state.all = all;
    }
}"#;

fn is_deferred_answer((header, payload): &&(Header, Vec<u8>)) -> bool {
    header.to().type_id == ANSWERS && Event::read(header, payload).is_none()
}

fn words(of: &[&str]) -> Value {
    json!({"Words": {"words": of}})
}

pub fn messages_timers_events_and_broadcasts_carry_values_that_grow(engine: Engine) {
    let mut shop = start(engine, &[]);
    shop.address("relay");
    let long = "x".repeat(if is_cpu(engine) { 20_000 } else { 2_900 });
    shop.ask_json(1, &json!({"Pass": {"words": [long], "hops": 2}})).unwrap();
    assert_eq!(shop.state_json(11)["heard"], json!([long, "hello", "hello", "hello"]));
    assert_eq!(shop.output.iter().filter(|(header, payload)| Event::read(header, payload).is_some()).count(), 3);

    assert_eq!(shop.ask_json(2, &json!({"Later": {"word": "soon"}})), Ok(words(&[])));
    shop.send_json(Kind::Ask, 3, &json!({"Forward": {"word": "on"}}));
    shop.settle();
    let (_, answer) = shop.output.iter().find(is_deferred_answer).unwrap();
    let of = &shop.addressed().schema.reply;
    let answer = json::from_bytes(of, &payload::split(of, answer).unwrap().0, &TypeNames::default());
    assert_eq!(answer, Some(words(&["soon", "on"])));
    shop.send_json(Kind::Every, 2, &json!({"Hear": {"word": "all"}}));
    assert_eq!(shop.state_json(2)["heard"], json!(["soon", "on", "all"]));
}

pub fn askers_wait_in_a_list(engine: Engine) {
    let mut shop = start(engine, &[]);
    shop.address("relay");
    let answers = |shop: &mut Shop, last: Value| {
        shop.output.clear();
        (0..7).for_each(|_| shop.send_json(Kind::Ask, 1, &json!("Wait")));
        shop.send_json(Kind::Tell, 1, &last);
        shop.settle();
        let later = shop.output.iter().filter(is_deferred_answer);
        // An answer ends with its kind, its reason and two more bytes.
        later.map(|(_, payload)| Reason::from_u8(payload[payload.len() - 3])).collect::<Vec<_>>()
    };
    assert_eq!(answers(&mut shop, json!({"Wake": {"word": "up"}})), [None; 7]);
    assert_eq!(answers(&mut shop, json!("Stop")), [Some(Reason::NoReply); 7]);
}

pub fn a_message_with_a_key_twice_is_malformed(engine: Engine) {
    let mut shop = start(engine, &[]);
    shop.address("keeper");
    let to = ActorId::new(shop.addressed().type_id, Key(1));
    let packed = |items: [u8; 4]| [[12, 0, 0, 0xfe], [0; 4], items].concat();
    shop.push(Kind::Tell, to, &packed([3, 5, 6, 7]));
    for wrong in [packed([3, 1, 2, 1]), packed([4, 1, 2, 3]), vec![0; 24], vec![]] {
        shop.output.clear();
        shop.push(Kind::Ask, to, &wrong);
        shop.settle();
        assert_eq!(shop.output[0].0.reason(), Some(Reason::Malformed), "{wrong:?}");
    }
    assert_eq!(shop.state_json(1), json!({"all": [5, 6, 7]}));
}
