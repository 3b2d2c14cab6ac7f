//! The cost of a text key, per message and per actor.
//!
//! Each of many actors on one worker sends a chain of messages to `id(ctx.key())`. So every message hashes, copies and compares a key,
//! as a message to another actor does.

use std::thread;
use std::time::Instant;

use ringhold_actor::actor::{Actor, MessageOf};
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, KeyType};
use ringhold_actor::message::{Header, Kind};
use ringhold_actor::plain::Plain;
use ringhold_actor::registry::{ACTOR_OVERHEAD_BYTES, Error, Registry};
use ringhold_actor::uuid::Uuid;
use serde_json::json;

use super::Device;
use crate::harness::{Report, median, rounded};

const ACTORS: u64 = 1_000;

#[ringhold::actor(key = u64)]
pub mod by_number {
    pub struct State {
        pub hops: u64,
    }

    pub enum Message {
        Hop { left: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Hop { left } = message;
        state.hops += 1;
        if left > 0 {
            ctx.send(id(ctx.key()), Message::Hop { left: left - 1 });
        }
    }
}

#[ringhold::actor(key = Text<48>)]
pub mod by_text {
    pub struct State {
        pub hops: u64,
    }

    pub enum Message {
        Hop { left: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Hop { left } = message;
        state.hops += 1;
        if left > 0 {
            ctx.send(id(ctx.key()), Message::Hop { left: left - 1 });
        }
    }
}

#[ringhold::actor(key = Uuid)]
pub mod by_uuid {
    pub struct State {
        pub hops: u64,
    }

    pub enum Message {
        Hop { left: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Hop { left } = message;
        state.hops += 1;
        if left > 0 {
            ctx.send(id(ctx.key()), Message::Hop { left: left - 1 });
        }
    }
}

pub fn register(registry: &mut Registry) -> Result<(), Error> {
    registry
        .register_fast::<by_number::Actor>()?
        .register_fast::<by_text::Actor>()?
        .register_fast::<by_uuid::Actor>()
        .map(drop)
}

pub fn run(quick: bool, report: &mut Report) {
    report.section(
        "Keys",
        "Messages between 1,000 actors on one worker, by the type of their keys. A text key has 22 bytes.",
    );
    let (left, turns) = if quick { (20, 1) } else { (5_000, 9) };
    let schemas = [by_number::Actor::schema(), by_text::Actor::schema(), by_uuid::Actor::schema()];
    let turn = |_| {
        [
            message_ns(by_number::Message::Hop { left }, left),
            message_ns(by_text::Message::Hop { left }, left),
            message_ns(by_uuid::Message::Hop { left }, left),
        ]
    };
    let samples: Vec<[f64; 3]> = (0..turns).map(turn).collect();
    let (mut rows, mut raw) = (Vec::new(), json!({}));
    for (at, schema) in schemas.iter().enumerate() {
        let ns = rounded(median(&samples.iter().map(|turn| turn[at]).collect::<Vec<f64>>()), 1);
        let (message, actor) = (schema.message.size(), ACTOR_OVERHEAD_BYTES + schema.state.size().next_multiple_of(8));
        let key = schema.key_type().to_string();
        raw[&key] = json!({ "message_ns": ns, "message_bytes": message, "actor_bytes": actor });
        rows.push(vec![key, ns.to_string(), message.to_string(), actor.to_string()]);
    }
    report.table(&["key", "ns a message", "bytes a message", "bytes an actor"], &rows);
    report.raw("keys", raw);
}

/// Sends each actor a message that leads to `left` more, and returns the time of one message.
fn message_ns<M: MessageOf>(message: M, left: u32) -> f64 {
    let (mut device, schema) = (Device::start(1, true), M::Actor::schema());
    let prepare = |number: u64| {
        let text = match M::Actor::KEY {
            KeyType::Untyped | KeyType::U64 => number.to_string(),
            KeyType::Text(_) => format!("user.{number:05}@example.com"),
            KeyType::Uuid => Uuid::from_u128(number.into()).to_string(),
        };
        let (key, mut payload) = (M::Actor::KEY.parse(&text).expect("it is such a key"), Plain::to_bytes(&message));
        payload.resize(M::PAYLOAD_BYTES, 0);
        key.write(&schema.message, &mut payload);
        let to = ActorId::new(M::Actor::TYPE, key.key);
        (Header::new(Kind::Tell, to, ActorId::default(), payload.len(), Hlc(0)), payload)
    };
    let firsts: Vec<_> = (0..ACTORS).map(prepare).collect();
    let start = Instant::now();
    for (header, payload) in &firsts {
        while device.link.push(header, payload).is_err() {
            device.link.ring();
            thread::yield_now();
        }
    }
    device.link.ring();
    device.settle();
    let (elapsed, messages) = (start.elapsed(), ACTORS * (u64::from(left) + 1));
    let readings = device.link.read();
    assert_eq!(readings.iter().map(|reading| reading.finished).sum::<u64>(), messages);
    assert_eq!(readings.iter().map(|reading| reading.actors).sum::<u64>(), ACTORS);
    elapsed.as_nanos() as f64 / messages as f64
}
