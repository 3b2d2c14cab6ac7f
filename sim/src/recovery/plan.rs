//! The plan that a seed determines: the node, its disk, its power failures, and the clients' workload.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use ringhold::ActorId;
use ringhold_actor::id::TypeId;
use ringhold_actor::plain::Plain;
use ringhold_node::config;
use ringhold_node::config::Config;

use super::actors::{journal, sketch, what};
use crate::devices::{self, Mishap};
use crate::disk;
use crate::network::Weather;
use crate::random::{Random, Stream};
use crate::single_node::plan::{PORT, mishaps, random_devices};

/// All parameters that are chosen before a run begins.
#[derive(Clone, Debug)]
pub struct Plan {
    pub config: Config,
    /// How each start of the node ends, except the last. There are as many device plans as starts.
    pub failures: Vec<Failure>,
    pub devices: Vec<Vec<devices::Plan>>,
    pub disk: disk::Plan,
    /// When the wall clock of the node's machine jumps, and by how many microseconds.
    pub clock_jumps: Vec<(Duration, i64)>,
    pub weather: Weather,
    pub clients: Vec<Client>,
    /// The client that arrives at each restart of the node.
    pub newcomer: Client,
    /// Clients also read the journals.
    pub looks: bool,
    /// Actors may delegate their replies to other actors.
    pub hands: bool,
    /// How shards move between the devices, if they do.
    pub moves: Option<Moves>,
}

/// Shards move continually, with pauses in between.
#[derive(Clone, Copy, Debug)]
pub struct Moves {
    pub pause_max: Duration,
    /// The per-mille share of a device's shards that move at a time.
    pub shards_per_mille: u64,
}

/// When the power of the node's machine fails.
#[derive(Clone, Copy, Debug)]
pub enum Failure {
    /// This long after power-on.
    After(Duration),
    /// At this write to the disk.
    Write(u64),
}

#[derive(Clone, Debug)]
pub struct Client {
    pub operations: u32,
    /// The per-mille share of operations that are asks.
    pub asks_per_mille: u64,
    /// The per-mille probability that an operation is followed by a pause of up to `pause_max`.
    pub pause_per_mille: u64,
    pub pause_max: Duration,
    pub asks_max: usize,
}

/// The number of actors of each type that all clients send to. Each client also has a private actor of each type, which
/// it stops now and then.
pub const SHARED: u64 = 4;
/// The key of the first private actor.
pub const OWN: u64 = 100;
/// The longest delay of a timer.
pub const DELAY_MAX: Duration = Duration::from_millis(400);

impl Plan {
    pub fn new(seed: u64) -> Plan {
        let mut random = Random::new(seed, Stream::Plan, 1);
        let r = &mut random;
        let ms = Duration::from_millis;
        let mut devices = r.pick(&[1, 1, 2, 2]);
        let m = &mut Random::new(seed, Stream::Plan, 2);
        let moves = m.per_mille(500).then(|| {
            devices = m.pick(&[2, 2, 3]);
            Moves { pause_max: ms(m.pick(&[5, 50, 300])), shards_per_mille: m.pick(&[200, 500, 1_000]) }
        });
        // The devices that quiesce for a move, as devices with a ring kernel do.
        let k = &mut Random::new(seed, Stream::Plan, 3);
        let stand: Vec<bool> = (0..devices).map(|_| moves.is_some() && k.per_mille(400)).collect();
        let interval = ms(r.pick(&[5, 10, 30, 80, 200]));
        let committed = if r.per_mille(800) { vec!["journal".to_owned()] } else { vec![] };
        let config = Config {
            node: config::Node {
                name: Some("simulated".into()),
                listen: ([10, 0, 0, 1], PORT).into(),
                ..config::Node::default()
            },
            devices: random_devices(r, 0..devices, 3),
            queues: small_queues(r),
            actors: config::Actors { committed, ..config::Actors::default() },
            checkpoints: config::Checkpoints {
                enabled: true,
                interval,
                committed_interval: interval,
                retained_bytes: r.pick(&[2 << 10, 8 << 10, 64 << 10, 1 << 20]),
                kept: r.between(1, 3) as u32,
                ..config::Checkpoints::default()
            },
            dead_letters: config::DeadLetters { kept: 1 << 20 },
            supervision: config::Supervision {
                stalled_after: ms(r.between(200, 1500)),
                breaker_failures: r.between(1, 2) as u32,
                breaker_retry_min: ms(r.pick(&[20, 100, 700])),
                breaker_retry_max: ms(1_500),
                ..config::Supervision::default()
            },
            ..Config::default()
        };
        let failures: Vec<Failure> = (0..r.pick(&[0, 0, 1, 1, 1, 2, 3]))
            .map(|_| match r.below(2) {
                0 => Failure::After(ms(r.between(1, 1_500))),
                _ => Failure::Write(r.between(1, 300)),
            })
            .collect();
        let pause_per_mille = r.pick(&[0, 50, 300, 900]);
        let pause_max = ms(r.between(1, 20));
        // There is one more start, after the drain.
        let devices = (0..failures.len() + 2)
            .map(|_| {
                let unlucky = r.per_mille(500).then(|| r.below(devices));
                let mut of = |device| {
                    let unlucky = unlucky == Some(device);
                    let mut mishaps = || if unlucky { postpone_hangs(mishaps(r)) } else { [].into() };
                    let (own, other) = (mishaps(), mishaps());
                    let fallback = r.per_mille(600).then(|| devices::Fallback {
                        workers: r.between(1, 3) as u32,
                        mishaps: if r.per_mille(300) { other } else { [].into() },
                        untrusted: r.per_mille(300),
                        compile: ms(if seed % 5 == 2 { r.pick(&[50, 500, 3_000]) } else { 0 }),
                    });
                    devices::Plan {
                        pause_per_mille,
                        pause_max,
                        handler_time: Duration::ZERO,
                        mishaps: own,
                        fallback,
                        stands: stand[device as usize],
                    }
                };
                (0..devices).map(&mut of).collect::<Vec<_>>()
            })
            .collect();
        let full = r.per_mille(250).then(|| {
            let from = ms(r.between(1, 1_500));
            from..from + ms(r.between(10, 1_500))
        });
        let disk = disk::Plan {
            full: full.into_iter().collect(),
            job_max: Duration::from_micros(r.pick(&[0, 500, 3_000, 20_000])),
            manifests_first: false,
            forgets: None,
            goes_back: false,
        };
        let clock_jumps = (0..r.pick(&[0, 0, 1, 2]))
            .map(|_| {
                let by_us = r.pick(&[1_000, 200_000, 5_000_000, 7_200_000_000]);
                (ms(r.between(1, 2_000)), if r.per_mille(500) { by_us } else { -by_us })
            })
            .collect();
        let delay_min = Duration::from_micros(r.pick(&[100, 1_000, 10_000]));
        let weather = Weather {
            delay_min,
            delay_max: delay_min + Duration::from_micros(r.pick(&[0, 1_000, 5_000])),
            loss_per_mille: r.pick(&[0, 1, 10]),
            duplicate_per_mille: r.pick(&[0, 1]),
            ..Weather::CALM
        };
        let clients = (0..r.between(1, 3))
            .map(|_| Client {
                operations: r.between(20, 150) as u32,
                asks_per_mille: r.pick(&[100, 500, 900]),
                pause_per_mille: r.pick(&[20, 100, 400]),
                pause_max: ms(r.pick(&[2, 30, 200])),
                asks_max: r.between(1, 20) as usize,
            })
            .collect();
        let newcomer =
            Client { operations: 12, asks_per_mille: 900, pause_per_mille: 0, pause_max: Duration::ZERO, asks_max: 12 };
        // Only some seeds get these, so that the other seeds' plans stay unchanged.
        let looks = seed % 7 == 3;
        let hands = seed % 5 == 2;
        Plan { config, failures, devices, disk, clock_jumps, weather, clients, newcomer, looks, hands, moves }
    }

    /// Returns the types whose output is held back until it is durable.
    pub fn committed(&self) -> BTreeSet<TypeId> {
        self.config.actors.committed.iter().map(|name| TypeId::of(name)).collect()
    }
}

/// Postpones hangs. If a host hangs forever before it is up, the node cannot be expected to recover within its startup
/// budget.
pub fn postpone_hangs(mut mishaps: VecDeque<Mishap>) -> VecDeque<Mishap> {
    for mishap in &mut mishaps {
        if let Mishap::Hang { step, .. } = mishap {
            *step += 60;
        }
    }
    mishaps
}

/// One operation of a client.
#[derive(Clone, Debug)]
pub struct Operation {
    pub what: u32,
    pub to: ActorId,
    pub does: Does,
    pub asks: bool,
    pub answered: Answered,
}

/// Whether an operation's reply refers to the operation itself or to its follow-up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answered {
    Itself,
    WhatFollows,
    Either,
}

/// An operation's effect, besides being logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Does {
    Put,
    /// An actor logs the follow-up: the same actor after a delay, or another one at once.
    Follow(ActorId),
    Close,
}

/// Returns the next operation of a client, and its message.
pub fn operation(r: &mut Random, source: u32, seq: u32, asks_per_mille: u64, hands: bool) -> (Operation, Vec<u8>) {
    let what = what(source, seq);
    let durable = r.per_mille(600);
    let own = r.per_mille(150);
    let key = if own { OWN + u64::from(source) } else { r.below(SHARED) };
    let (to, other) = match (durable, r.below(SHARED)) {
        (true, to) => (journal::id(key), sketch::id(to)),
        (false, to) => (sketch::id(key), journal::id(to)),
    };
    let delay_us = r.below(DELAY_MAX.as_micros() as u64) as u32;
    let roll = r.below(10);
    let hands = if hands && !own { roll } else { 0 };
    let same = ActorId { type_id: to.type_id, key: other.key };
    let answered = match hands {
        3..7 => Answered::WhatFollows,
        7.. => Answered::Either,
        _ => Answered::Itself,
    };
    let (does, payload) = match (own, roll, durable) {
        (_, _, true) if (3..5).contains(&hands) => {
            (Does::Follow(same), journal::Message::Hand { what, to: same.key.0 }.to_bytes())
        }
        (_, _, false) if (3..5).contains(&hands) => {
            (Does::Follow(same), sketch::Message::Hand { what, to: same.key.0 }.to_bytes())
        }
        (_, _, true) if (5..7).contains(&hands) => {
            (Does::Follow(other), journal::Message::Have { what, to: other.key.0 }.to_bytes())
        }
        (_, _, false) if (5..7).contains(&hands) => {
            (Does::Follow(other), sketch::Message::Have { what, to: other.key.0 }.to_bytes())
        }
        (_, _, true) if hands > 6 => (Does::Follow(to), journal::Message::Wait { what, delay_us }.to_bytes()),
        (_, _, false) if hands > 6 => (Does::Follow(to), sketch::Message::Wait { what, delay_us }.to_bytes()),
        (true, 0..3, true) => (Does::Close, journal::Message::Close { what }.to_bytes()),
        (true, 0..3, false) => (Does::Close, sketch::Message::Close { what }.to_bytes()),
        (false, 0..2, true) => (Does::Follow(other), journal::Message::Forward { what, to: other.key.0 }.to_bytes()),
        (false, 0..2, false) => (Does::Follow(other), sketch::Message::Forward { what, to: other.key.0 }.to_bytes()),
        (false, 2, true) => (Does::Follow(to), journal::Message::Later { what, delay_us }.to_bytes()),
        (false, 2, false) => (Does::Follow(to), sketch::Message::Later { what, delay_us }.to_bytes()),
        (_, _, true) => (Does::Put, journal::Message::Put { what }.to_bytes()),
        (_, _, false) => (Does::Put, sketch::Message::Put { what }.to_bytes()),
    };
    (Operation { what, to, does, asks: r.per_mille(asks_per_mille), answered }, payload)
}

/// Chooses queues that fill up quickly.
pub fn small_queues(r: &mut Random) -> config::Queues {
    config::Queues {
        ingress_slots: r.pick(&[16, 32, 64]),
        egress_slots: r.pick(&[16, 32, 64]),
        inbox_slots: r.pick(&[16, 32, 64]),
        slot_bytes: 128,
        batch_messages: r.pick(&[1, 2, 7, 32]),
        ..config::Queues::default()
    }
}
