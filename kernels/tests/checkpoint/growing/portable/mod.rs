//! Scenarios for actors that grow, which must end alike on every engine. They share one source file, and so one ring kernel. The PTX
//! interpreter's tests and the GPU suite run them too.

pub mod delivery;
pub mod expressions;
pub mod hand_over;
pub mod model;
pub mod resting;

use std::sync::{Arc, LazyLock};

use ringhold_actor::id::{ActorId, FullKey, Key, shard_of};
use ringhold_actor::json::{self, TypeNames};
use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_actor::registry::{ActorType, Registry};
use ringhold_actor::schema::packed::payload;
use ringhold_actor::tenant::Tenant;
use serde_json::{Value, json};

use super::{Engine, Random, Shop};

pub const CPU: Engine = Engine::Cpu { workers: 1 };

fn is_cpu(engine: Engine) -> bool {
    engine == CPU
}

/// Runs all scenarios. The scenarios with random messages take `steps` steps.
pub fn run_all(engine: Engine, seed: u64, steps: u32) {
    expressions::each_block_has_its_result(engine);
    delivery::messages_timers_events_and_broadcasts_carry_values_that_grow(engine);
    delivery::askers_wait_in_a_list(engine);
    delivery::a_message_with_a_key_twice_is_malformed(engine);
    model::packed_and_restored_actors_match_the_model(engine, seed, steps);
    resting::a_broadcast_finds_the_key_of_an_empty_state(engine);
    if !is_cpu(engine) {
        resting::batches_give_the_bytes_of_a_cpu(engine, seed, steps);
        resting::without_a_hand_over_an_excess_is_a_fault(engine);
        resting::chunks_count_for_the_quota_and_are_used_again(engine);
        hand_over::a_cpu_finishes_from_the_cut(engine, seed);
        hand_over::a_long_message_waits_for_the_hand_over(engine);
        hand_over::a_kernel_runs_nothing_if_its_initial_state_is_too_large(engine);
    }
}

pub fn compile(source: &str) -> Arc<Registry> {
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

fn start(engine: Engine, records: &[u8]) -> Shop {
    static REGISTRY: LazyLock<Arc<Registry>> =
        LazyLock::new(|| compile(&[&expressions::source(), delivery::SOURCE, model::SOURCE, resting::SOURCE].concat()));
    Shop::with(REGISTRY.clone(), engine, records)
}

impl Shop {
    /// Makes the other methods address this type, instead of the first.
    pub fn address(&mut self, name: &str) {
        self.type_index = self.registry.types().iter().position(|of| of.schema.name == name).unwrap();
    }

    pub fn addressed(&self) -> &ActorType {
        &self.registry.types()[self.type_index]
    }

    pub fn key(&self, key: u64) -> FullKey {
        self.addressed().schema.key_type().parse(&key.to_string()).unwrap()
    }

    /// Returns the receiver and the payload of a message. A broadcast is for the key's shard.
    fn encode(&self, kind: Kind, key: u64, message: &Value) -> (ActorId, Vec<u8>) {
        let (of, key) = (self.addressed(), self.key(key));
        let mut plain = json::to_bytes(&of.schema.message, message, &TypeNames::default()).unwrap();
        if kind != Kind::Every {
            key.write(&of.schema.message, &mut plain);
        }
        let to = if kind == Kind::Every { Key::of_broadcast(shard_of(key.key)) } else { key.key };
        (ActorId::new(of.type_id, to), payload::packed(&of.schema.message, plain))
    }

    pub fn send_json(&mut self, kind: Kind, key: u64, message: &Value) {
        let (to, payload) = self.encode(kind, key, message);
        self.push(kind, to, &payload);
    }

    /// Returns the reply, or the reason for an error.
    pub fn ask_json(&mut self, key: u64, message: &Value) -> Result<Value, Reason> {
        self.output.clear();
        self.send_json(Kind::Ask, key, message);
        self.settle();
        let is_answer = |header: &Header| header.is(Kind::Reply) && !header.is_handed_on() || header.is(Kind::Error);
        let (header, payload) = self.output.iter().find(|(header, _)| is_answer(header)).expect("an answer");
        if header.is(Kind::Error) {
            return Err(header.reason().unwrap());
        }
        let of = &self.addressed().schema.reply;
        Ok(json::from_bytes(of, &payload::unpack(of, payload).unwrap(), &TypeNames::default()).unwrap())
    }

    /// Returns a state as a cut has it, or null.
    pub fn state_json(&mut self, key: u64) -> Value {
        let id = (self.addressed().type_id.of_tenant(self.tenant).0, self.key(key).key.0);
        let state = self.actors().remove(&id);
        let of = &self.addressed().schema.state;
        state.map_or(Value::Null, |(.., state)| json::from_bytes(of, &state, &TypeNames::default()).unwrap())
    }
}
