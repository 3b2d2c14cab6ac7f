//! The reference for a device: its actors' native handlers, run one message at a time.

use std::collections::{HashMap, VecDeque};

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::message::Reason;
use ringhold_actor::plain::Plain;
use ringhold_actor::trial::{self, Delivery, Outcome};

use super::device::Answer;
use crate::rt::Actor;

type Handler = fn(&mut [u8], &[u8], Delivery) -> Outcome;

#[derive(Default)]
pub struct Model {
    types: HashMap<TypeId, (Handler, usize)>,
    /// The state of every actor that has received a message, or `None` once it has stopped.
    pub states: HashMap<ActorId, Option<Vec<u8>>>,
    pub messages: u64,
}

impl Model {
    pub fn with<A: Actor>(mut self) -> Model {
        self.types.insert(A::TYPE, (trial::deliver::<A>, A::State::SIZE));
        self
    }

    /// Returns the size of a type's state.
    pub fn state_bytes(&self, of: TypeId) -> usize {
        self.types[&of].1
    }

    /// Runs an ask and all its consequences. The actors must send only to types in the model, without delay, and draw no random
    /// numbers.
    pub fn ask(&mut self, to: ActorId, message: &[u8]) -> Answer {
        let client = ActorId::new(TypeId::CLIENT, Key(77));
        let mut waiting = VecDeque::from([(client, to, message.to_vec())]);
        let mut answer = None;
        while let Some((from, to, message)) = waiting.pop_front() {
            let (handler, state_bytes) = &self.types[&to.type_id];
            let held = self.states.entry(to).or_default();
            let state = held.get_or_insert_with(|| vec![0; *state_bytes]);
            let outcome = handler(state, &message, Delivery::ask(to, from, Hlc(1)));
            if outcome.stopped {
                *held = None;
            }
            self.messages += 1;
            let sends = outcome.sends.into_iter().filter(|sent| sent.message_type.is_some());
            waiting.extend(sends.map(|sent| (to, sent.to, sent.payload)));
            answer.get_or_insert(match (outcome.fault, outcome.reply) {
                (Some(fault), _) => Answer::Error(fault.kind.into()),
                (None, Some(reply)) => Answer::Reply(reply),
                (None, None) => Answer::Error(Reason::NoReply),
            });
        }
        answer.expect("the ask itself was run")
    }
}
