//! A message that is too large becomes a dead letter or an error, whatever its destination. It blocks no other message.

use ringhold_actor::message::PLAIN_BYTES_MAX;
use ringhold_actor::outbox::AWAY;

use super::*;

/// No GPU takes its messages.
#[ringhold::actor]
pub mod absent {
    pub struct State {
        pub sum: u64,
    }

    pub enum Message {
        Add { values: [u64; 600] },
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        match message {
            Message::Add { values } => state.sum += values[0],
        }
    }
}

#[ringhold::actor]
pub mod sender {
    use super::absent;

    pub struct State {
        pub sent: u64,
    }

    pub enum Message {
        Send { keys: u64, delay_us: u64 },
    }

    pub enum Reply {
        Sent { in_all: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Send { keys, delay_us } => {
                for key in 0..keys {
                    if delay_us == 0 {
                        ctx.send(absent::id(key), absent::Message::Add { values: [7u64; 600] });
                    } else {
                        ctx.send_after(delay_us, absent::id(key), absent::Message::Add { values: [7u64; 600] });
                    }
                    state.sent += 1;
                }
            }
        }
        ctx.reply(Reply::Sent { in_all: state.sent });
    }
}

/// Its replies are too large for a GPU.
#[ringhold::actor]
pub mod loud {
    pub struct State {
        pub asked: u64,
    }

    pub enum Message {
        Say,
    }

    pub enum Reply {
        Much { values: [u64; 380] },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Say => state.asked += 1,
        }
        ctx.reply(Reply::Much { values: [state.asked; 380] });
    }
}

/// Returns the shape of a CPU device that is the fallback of a GPU.
fn like_a_gpu(workers: u32) -> Shape {
    Shape { long_bytes_max: PLAIN_BYTES_MAX as u32, ..small(workers) }
}

#[test]
fn long_messages_count_by_their_size_against_the_limits_of_a_run_and_of_the_backlog() {
    let mut registry = Registry::new();
    registry.register::<sender::Actor>().unwrap().register::<absent::Actor>().unwrap();
    let mut bench = Bench::of(Engine::Cpu, Shape { waiting_max: 2_000, ..small(1) }, registry, &Owners::all_here(1));
    let send = |keys| sender::Message::Send { keys, delay_us: 0 };
    assert_eq!(bench.ask(sender::id(1u64), send(60_000)), Err(Reason::FaultAssertion));
    bench.push(Kind::Tell, sender::id(1u64), 0, send(200));
    bench.run_until_quiet();
    while bench.collect() > 0 {}
    assert!(bench.answers.iter().all(|(letter, _)| letter.reason() == Some(Reason::OutOfMemory)));
    assert!((80..=200).contains(&bench.answers.len()), "{}", bench.answers.len());
}

#[test]
fn a_message_that_is_too_large_is_a_dead_letter_wherever_it_was_to_go() {
    let mut registry = Registry::new();
    registry.register::<sender::Actor>().unwrap();
    // To the sender's worker, to another one, and to another device.
    let owners = Owners::from_fn(|shard| [0, 1, AWAY][shard % 3]);
    let mut bench = Bench::of(Engine::Cpu, like_a_gpu(2), registry, &owners);
    let sender = (0..).map(|key: u64| sender::id(key)).find(|id| owners.of(id.key) == 0).unwrap();
    let room = bench.segment.shape().payload_bytes_max();
    let whole = absent::Message::Add { values: [7; 600] }.to_bytes();
    for (asks, delay_us) in [(1, 0), (2, 1_000)] {
        bench.answers.clear();
        bench.push(Kind::Ask, sender, 77, sender::Message::Send { keys: 30, delay_us });
        bench.run_until_quiet();
        while bench.collect() > 0 {}
        let (letters, answers): (Vec<_>, Vec<_>) =
            bench.answers.iter().partition(|(header, _)| header.is(Kind::DeadLetter));
        let reply = sender::Reply::from_bytes(&answers[0].1).unwrap();
        assert_eq!((answers.len(), reply), (1, sender::Reply::Sent { in_all: 30 * asks }));
        assert_eq!(letters.len(), 30);
        for (header, payload) in letters {
            assert_eq!((header.reason(), header.from()), (Some(Reason::TooLarge), sender));
            assert_eq!(payload[..], whole[..room], "as much as fits");
        }
    }
}

#[test]
#[ignore = "slow"]
fn an_ask_whose_reply_is_too_large_fails() {
    for engine in [Engine::Cpu, Engine::Emulated(32)] {
        let mut registry = Registry::new();
        registry.register::<loud::Actor>().unwrap();
        let mut bench = Bench::of(engine, like_a_gpu(1), registry, &Owners::all_here(1));
        for _ in 0..3 {
            assert_eq!(bench.ask(loud::id(1u64), loud::Message::Say), Err(Reason::TooLarge), "{engine:?}");
        }
        let readings = bench.link.read();
        assert_eq!((readings[0].replies, readings[0].faults), (3, 0), "{engine:?}");
    }
}

#[test]
fn a_type_whose_messages_are_too_large_is_named() {
    let mut registry = Registry::new();
    registry.register::<sender::Actor>().unwrap();
    registry.register::<loud::Actor>().unwrap();
    assert_eq!(registry.check_slots(PLAIN_BYTES_MAX), Ok(()), "a reply that is too large is its asker's error");
    registry.register::<absent::Actor>().unwrap();
    assert_eq!(registry.check_values(), Ok(()));
    assert_eq!(
        registry.check_slots(PLAIN_BYTES_MAX).unwrap_err().to_string(),
        "the messages of actor type `absent` take 4808 bytes, and the limit on a GPU is 3036: make the largest variant smaller, or give \
         the node only CPU devices"
    );
    registry.register::<huge::Actor>().unwrap();
    assert_eq!(
        registry.check_values().unwrap_err().to_string(),
        "the messages of actor type `huge` take 1000004 bytes, and the limit is 1000000: make the largest variant smaller"
    );
}

#[ringhold::actor]
pub mod huge {
    pub struct State {}

    pub enum Message {
        Keep { values: [u32; 250_000] },
    }

    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

/// Its messages fill a slot of 128 bytes, until an asker is added.
#[ringhold::actor]
pub mod forwarder {
    pub struct State {}

    pub enum Message {
        Pass { values: [u32; 14] },
    }

    pub fn handle(_state: &mut State, message: Message, ctx: &mut Context) {
        ctx.forward(id(1), message);
    }
}

#[test]
fn the_slots_of_a_ring_kernel_follow_from_its_types() {
    let mut registry = Registry::new();
    registry.register::<sender::Actor>().unwrap();
    registry.register::<loud::Actor>().unwrap();
    assert_eq!([64, 128, 512].map(|least| registry.slot_bytes(least)), [128, 128, 512]);
    registry.register::<forwarder::Actor>().unwrap();
    assert_eq!((forwarder::Message::SIZE, registry.slot_bytes(128)), (60, 256));
}

/// Its replies fit, but its events do not, because of their keys.
#[ringhold::actor(key = Text<40>)]
pub mod herald {
    pub struct State {}

    pub enum Message {
        Announce,
    }

    pub enum Reply {
        News { values: [u64; 375] },
    }

    pub fn handle(_state: &mut State, _message: Message, ctx: &mut Context) {
        ctx.emit(Reply::News { values: [1; 375] });
    }
}

#[test]
fn a_type_whose_events_are_too_large_is_named() {
    let mut registry = Registry::new();
    registry.register::<herald::Actor>().unwrap();
    assert_eq!(
        registry.check_slots(PLAIN_BYTES_MAX).unwrap_err().to_string(),
        "the events of actor type `herald` take 3060 bytes, and the limit on a GPU is 3036: make the largest variant smaller, or give the \
         node only CPU devices"
    );
}
