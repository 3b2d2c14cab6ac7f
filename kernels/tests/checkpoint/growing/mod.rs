//! Actors whose texts and collections have no capacity. Only source files can declare them.

mod language;
mod limits;
mod model;

use std::sync::Arc;

use ringhold_actor::id::FullKey;
use ringhold_actor::json::{self, TypeNames};
use ringhold_actor::registry::{ActorType, Registry};
use ringhold_actor::schema::packed::payload;
use serde_json::{Value, json};

use super::shop::Shop;
use super::*;

fn compile(source: &str) -> Arc<Registry> {
    let (_, program) = ringhold_source::compile(source).unwrap_or_else(|refusal| {
        let explained =
            refusal.problems.iter().map(|problem| format!("{}\n{}", problem.message, problem.excerpt(source)));
        panic!("{}", explained.collect::<String>())
    });
    let mut registry = Registry::new();
    // SAFETY: this process has compiled it.
    unsafe { program.register(&mut registry) }.unwrap();
    Arc::new(registry)
}

fn start(source: &str) -> Shop {
    Shop::with(compile(source), Engine::Cpu { workers: 1 }, &[])
}

/// These methods address the first type of the file.
impl Shop {
    fn first_type(&self) -> &ActorType {
        &self.registry.types()[0]
    }

    fn key(&self, key: u64) -> FullKey {
        self.first_type().schema.key_type().parse(&key.to_string()).unwrap()
    }

    fn send_json(&mut self, kind: Kind, key: u64, message: &Value) {
        let (of, key) = (self.first_type(), self.key(key));
        let mut plain = json::to_bytes(&of.schema.message, message, &TypeNames::default()).unwrap();
        if kind != Kind::Every {
            key.write(&of.schema.message, &mut plain);
        }
        self.push(kind, ActorId::new(of.type_id, key.key), &payload::packed(&of.schema.message, plain));
    }

    /// Returns the reply, or the reason for an error.
    fn ask_json(&mut self, key: u64, message: &Value) -> Result<Value, Reason> {
        self.output.clear();
        self.send_json(Kind::Ask, key, message);
        self.settle();
        let is_answer = |header: &Header| header.is(Kind::Reply) && !header.is_handed_on() || header.is(Kind::Error);
        let (header, payload) = self.output.iter().find(|(header, _)| is_answer(header)).expect("an answer");
        if header.is(Kind::Error) {
            return Err(header.reason().unwrap());
        }
        let of = &self.first_type().schema.reply;
        Ok(json::from_bytes(of, &payload::unpack(of, payload).unwrap(), &TypeNames::default()).unwrap())
    }

    /// Returns a state as a cut has it, or null.
    fn state_json(&mut self, key: u64) -> Value {
        let id = (self.first_type().type_id.of_tenant(self.tenant).0, self.key(key).key.0);
        let state = self.actors().remove(&id);
        let of = &self.first_type().schema.state;
        state.map_or(Value::Null, |(.., state)| json::from_bytes(of, &state, &TypeNames::default()).unwrap())
    }
}
