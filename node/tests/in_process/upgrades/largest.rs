//! A state of the maximum size, with parts whose layout Rust chooses. Covers handlers, faults, a conversion, a restart
//! and a test.

use ringhold_actor::plain::Plain;
use ringhold_actor::registry::STATE_BYTES_MAX;

use super::*;

#[ringhold::actor(name = "archive")]
pub mod before {
    pub struct State {
        pub spare: Option<[u64; 100_000]>,
        pub pairs: [(u8, Option<u32>); 100_000],
        pub rows: [(u64, u64); 923_575],
        pub dozens: u64,
    }

    pub enum Message {
        Set { at: u32, value: u64, by: u64 },
        Fill { value: u64, by: u64 },
        Count { rounds: u32, by: u64 },
        Read { at: u32 },
    }

    pub enum Reply {
        Is { row: (u64, u64), pair: Option<u32>, spare: u64, total: u64 },
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        if let Message::Set { at, value, .. } = message {
            state.rows[at].0 = value;
            state.pairs[at % 100_000] = (1, Some(value as u32));
            state.spare = Some([value; 100_000]);
            state.dozens += 1;
        }
    }
}

#[ringhold::actor(name = "archive", version = 2)]
pub mod after {
    pub const ROWS: u32 = 923_575;

    pub struct State {
        pub spare: Option<[u64; 100_000]>,
        pub pairs: [(u8, Option<u32>); 100_000],
        pub rows: [(u64, u64); ROWS],
        pub total: u64,
    }

    pub enum Message {
        Set { at: u32, value: u64, by: u64 },
        Fill { value: u64, by: u64 },
        Count { rounds: u32, by: u64 },
        Read { at: u32 },
    }

    pub enum Reply {
        Is { row: (u64, u64), pair: Option<u32>, spare: u64, total: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let at = match message {
            Message::Set { at, value, by } => {
                // A local variable that is larger than a typical thread's stack.
                let mut own = [0u64; 300_000];
                own[at % 300_000] = value;
                state.rows[at].0 = own.iter().sum();
                state.total /= by;
                at
            }
            Message::Fill { value, by } => {
                *state = State {
                    spare: None,
                    pairs: [(0, None); 100_000],
                    rows: [(value, value); ROWS],
                    total: state.total,
                };
                state.total /= by;
                ROWS - 1
            }
            Message::Count { rounds, by } => {
                for i in 0..rounds {
                    state.rows[i % ROWS].1 += 1;
                }
                state.total /= by;
                ROWS - 1
            }
            Message::Read { at } => at,
        };
        let spare = match &state.spare {
            Some(items) => items[99_999],
            None => 0,
        };
        ctx.reply(Reply::Is { row: state.rows[at], pair: state.pairs[at % 100_000].1, spare, total: state.total });
    }

    pub mod v1 {
        pub struct State {
            pub spare: Option<[u64; 100_000]>,
            pub pairs: [(u8, Option<u32>); 100_000],
            pub rows: [(u64, u64); ROWS],
            pub dozens: u64,
        }

        pub fn state(old: State) -> super::State {
            super::State { spare: old.spare, pairs: old.pairs, rows: old.rows, total: old.dozens * 12 }
        }
    }
}

use after::{Message, ROWS, Reply};

const LAST: u32 = ROWS - 1;
/// Each fault is rolled back: a write to one item, to the whole state, and more writes than the journal holds.
const FAULTS: [Message; 3] = [
    Message::Set { at: LAST, value: 1, by: 0 },
    Message::Fill { value: 1, by: 0 },
    Message::Count { rounds: 2 * ROWS, by: 0 },
];

async fn outlives_its_node(kind: DeviceKind) {
    assert_eq!([before::State::SIZE, after::State::SIZE], [STATE_BYTES_MAX; 2]);
    let authority = authority();
    let mut kept = setup(1, kind, &authority);
    // The emulated kernel's last checkpoint of this state takes 0.2 s on an idle machine, and over 20 s on a busy one.
    kept.config.node.drain_timeout = 5 * PATIENCE;
    let node = release::<before::Actor>(&kept).start().await;
    let client = connect::<before::Actor>(&node, &authority).await;
    client.tell(Key(1), before::Message::Set { at: LAST, value: 7, by: 1 }).await.unwrap();
    assert!(client.settle(PATIENCE).await.unwrap().settled);
    drop(client);
    assert!(node.drain().await.complete);

    // The first start converts the state, and the second finds it already converted.
    for (start, counted) in [(1, 0), (2, 2)] {
        let began = Instant::now();
        let node = release::<after::Actor>(&kept).start().await;
        let client = connect::<after::Actor>(&node, &authority).await;
        let is = |counted| Reply::Is { row: (7, counted), pair: Some(7), spare: 7, total: 12 };
        assert_eq!(client.ask(Key(1), Message::Read { at: LAST }).await.unwrap(), is(counted));
        println!("{kind:?}, start {start}: the first answer after {:?}", began.elapsed());
        for message in FAULTS {
            let why = client.ask(Key(1), message).await.unwrap_err();
            assert!(why.to_string().contains("divided by zero"), "{why}");
            assert_eq!(client.ask(Key(1), Message::Read { at: LAST }).await.unwrap(), is(counted), "after {message:?}");
        }
        assert_eq!(client.ask(Key(1), Message::Count { rounds: 2 * ROWS, by: 1 }).await.unwrap(), is(counted + 2));
        drop(client);
        let drained = node.drain().await;
        assert!(drained.complete, "{drained:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_largest_state_outlives_its_node_on_a_cpu() {
    outlives_its_node(DeviceKind::Cpu).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_largest_state_outlives_its_node_in_a_ring_kernel() {
    outlives_its_node(DeviceKind::Emulated).await;
}

#[test]
fn the_largest_state_is_tested_on_a_small_stack() {
    let test = || {
        let mut archive = ringhold::testing::actor::<after::Actor>(1u64);
        archive.state.rows[LAST as usize] = (3, 4);
        for message in FAULTS {
            assert!(archive.try_ask(message).is_err());
            assert_eq!(
                (archive.state.rows[0], archive.state.rows[LAST as usize]),
                ((0, 0), (3, 4)),
                "after {message:?}"
            );
        }
        let filled = archive.ask(Message::Fill { value: 5, by: 1 });
        assert_eq!(filled, Some(Reply::Is { row: (5, 5), pair: None, spare: 0, total: 0 }));
    };
    std::thread::Builder::new().stack_size(256 << 10).spawn(test).unwrap().join().unwrap();
}
