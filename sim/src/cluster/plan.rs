//! The plan that a seed determines: the nodes, their network and disks, the mishaps, and the clients' workload.

use std::time::Duration;

use ringhold_cluster::control::Timing;
use ringhold_cluster::control::lease::DRIFT_PER_MILLE;

use super::wires::Weather;
use crate::random::{Random, Stream};

/// The number of nodes that stay members. Clients move shards between the devices of these nodes.
pub const STAYS: u64 = 3;
/// The number of shards that clients move.
pub const SHARDS: u32 = 4;

/// All parameters that are chosen before a run begins.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The initial number of nodes.
    pub nodes: u64,
    pub weather: Weather,
    pub timing: Timing,
    /// The longest time that a disk job takes.
    pub job_max: Duration,
    /// The per-mille probability that a node's start ends in a power failure during one of its disk writes.
    pub failing_per_mille: u64,
    pub clients: u64,
    /// The longest time that a client waits between two calls.
    pub think_max: Duration,
    /// How long the clients run.
    pub span: Duration,
    /// The mishaps, each with its delay after the previous one.
    pub mishaps: Vec<(Duration, Mishap)>,
    /// Pauses, independent of the mishaps: the delay, a number that picks the node as for a mishap, and the duration.
    pub pauses: Vec<(Duration, u64, Duration)>,
    /// Graceful shutdowns, independent of the mishaps: the delay, a number that picks the node, and the downtime.
    pub ends: Vec<(Duration, u64, Duration)>,
}

/// A fault or a membership change. `node` is a random number that picks one of the nodes that exist at the time.
#[derive(Clone, Copy, Debug)]
pub enum Mishap {
    /// The node loses power for a while.
    Crash { node: u64, down: Duration },
    /// The power of all nodes fails at once.
    CrashAll { down: Duration },
    /// The node cannot reach the other nodes, or they cannot reach it, or both.
    CutOff { node: u64, deaf: bool, mute: bool, span: Duration },
    /// Half of the nodes are partitioned from the others. That half starts at `node` and wraps around.
    Split { node: u64, span: Duration },
    /// Two nodes lose their connection repeatedly.
    Flap { node: u64, other: u64, times: u32, span: Duration },
    /// The node's messages are delayed.
    Slow { node: u64, by: Duration, span: Duration },
    /// A follower is paused and partitioned while the grant of its lease is in flight.
    PauseBeforeGrant { span: Duration },
    /// The node restarts at another address.
    Move { node: u64, down: Duration },
    /// All nodes restart at other addresses at once, and each is given the address of one other node.
    MoveAll { down: Duration },
    /// The node loses its disk, and restarts under its old number with an empty one. Later it is removed, and a new
    /// node joins.
    Wipe { node: u64 },
    /// The maximum number of voters changes.
    Voters { most: u32 },
    /// A new node joins.
    Join,
    /// A node is drained, and removed once it no longer votes.
    Leave { node: u64 },
}

/// A lease race that is too rare among random mishaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Situation {
    /// A follower reads the grant of its lease only after its device has failed over.
    LateGrant,
    /// The leader is partitioned, and another is elected long before the old leases expire.
    IsolatedLeader,
}

impl Plan {
    /// Returns a plan with three nodes in which only this situation occurs.
    pub fn of_situation(seed: u64, situation: Situation) -> Plan {
        let (ms, span) = (Duration::from_millis, Duration::from_secs(6));
        let (timing, mishap) = match situation {
            Situation::LateGrant => (Timing::default(), Mishap::PauseBeforeGrant { span }),
            // The number 0 picks the leader.
            Situation::IsolatedLeader => {
                (Plan::long_leases(), Mishap::CutOff { node: 0, deaf: true, mute: true, span })
            }
        };
        // By then the cluster has three voters, and replicas that are in sync.
        let after = ms(Random::new(seed, Stream::Plan, 7).between(5_000, 6_000));
        Plan {
            nodes: 3,
            weather: Weather { delay_min: ms(1), delay_max: ms(3), loss_per_mille: 0 },
            timing,
            job_max: ms(1),
            failing_per_mille: 0,
            clients: 2,
            think_max: ms(600),
            span: after + span,
            mishaps: vec![(after, mishap)],
            pauses: Vec::new(),
            ends: Vec::new(),
        }
    }

    pub fn new(seed: u64) -> Plan {
        let mut random = Random::new(seed, Stream::Plan, 2);
        let r = &mut random;
        let ms = Duration::from_millis;
        let nodes = r.pick(&[3, 3, 3, 5, 5, 20]);
        let delay_min = Duration::from_micros(r.pick(&[200, 1_000, 5_000, 20_000]));
        let weather = Weather {
            delay_min,
            delay_max: delay_min + Duration::from_micros(r.pick(&[0, 2_000, 10_000])),
            loss_per_mille: r.pick(&[0, 0, 5, 40]),
        };
        let timing = Timing { snapshot_entries: r.pick(&[10, 40, 200]), ..Plan::timing(seed, &weather) };
        let long = r.per_mille(300);
        let mut mishaps: Vec<(Duration, Mishap)> = (0..r.between(3, 14))
            .map(|_| {
                let node = r.below(1 << 20);
                let span = ms(if long { r.between(2_000, 45_000) } else { r.between(100, 6_000) });
                let down = span.min(ms(15_000));
                let mishap = match r.below(100) {
                    0..22 => Mishap::Crash { node, down },
                    22..27 => Mishap::CrashAll { down: down.min(ms(2_000)) },
                    27..37 => Mishap::CutOff { node, deaf: true, mute: true, span },
                    37..45 => Mishap::CutOff { node, deaf: true, mute: false, span },
                    45..53 => Mishap::CutOff { node, deaf: false, mute: true, span },
                    53..61 => Mishap::Split { node, span },
                    61..67 => Mishap::Flap {
                        node,
                        other: r.below(1 << 20),
                        times: r.between(2, 8) as u32,
                        span: ms(r.between(100, 900)),
                    },
                    67..73 => Mishap::Slow { node, by: ms(r.between(20, 300)), span },
                    73..78 => Mishap::Move { node, down },
                    78..82 => Mishap::Wipe { node },
                    82..88 => Mishap::Voters { most: r.pick(&[1, 3, 5, 7]) },
                    88..95 => Mishap::Join,
                    _ => Mishap::Leave { node },
                };
                (ms(r.between(0, 5_000)), mishap)
            })
            .collect();
        // If all nodes come back at other addresses while they are cut off from each other, they never find each other
        // again.
        let mut moves = 0;
        mishaps.retain(|(_, mishap)| {
            moves += u64::from(matches!(mishap, Mishap::Move { .. }));
            !matches!(mishap, Mishap::Move { .. }) || moves <= (nodes - 1) / 2
        });
        // Only some seeds get this, from a separate stream, so that the other seeds' plans stay unchanged.
        if seed % 6 == 4 {
            let mut random = Random::new(seed, Stream::Plan, 6);
            let all = Mishap::MoveAll { down: ms(random.between(100, 3_000)) };
            mishaps.insert(random.below(mishaps.len() as u64 + 1) as usize, (ms(random.between(0, 5_000)), all));
        }
        Plan {
            nodes,
            weather,
            timing,
            job_max: Duration::from_micros(r.pick(&[0, 1_000, 5_000, 30_000])),
            failing_per_mille: r.pick(&[0, 300, 700]),
            clients: r.between(2, 5),
            think_max: ms(r.pick(&[20, 100, 600])),
            span: ms(r.between(15_000, 60_000)),
            mishaps,
            pauses: Plan::pauses(seed),
            ends: Plan::ends(seed),
        }
    }

    /// Returns the timing for a seed. Some seeds with a good enough network get long leases and quick elections, so
    /// that leases from earlier leaders are still in force after an election.
    fn timing(seed: u64, weather: &Weather) -> Timing {
        let ms = Duration::from_millis;
        let near = weather.loss_per_mille == 0 && weather.delay_max <= ms(5);
        // The timing that real nodes use. Only some seeds get it, so that the other seeds' plans stay unchanged.
        if near && seed.is_multiple_of(5) {
            return Timing::of_lease(Timing::default().lease);
        }
        let long = Random::new(seed, Stream::Plan, 4).per_mille(500);
        if long && near { Plan::long_leases() } else { Timing::default() }
    }

    fn long_leases() -> Timing {
        let ms = Duration::from_millis;
        Timing {
            heartbeat: ms(50),
            election_min: ms(150),
            election_max: ms(300),
            lease: ms(2_000),
            ..Timing::default()
        }
    }

    fn pauses(seed: u64) -> Vec<(Duration, u64, Duration)> {
        let mut random = Random::new(seed, Stream::Plan, 3);
        let ms = Duration::from_millis;
        let pause =
            |r: &mut Random| (ms(r.between(500, 8_000)), r.below(1 << 20), ms(r.pick(&[150, 350, 450, 700, 2_500])));
        (0..random.between(2, 8)).map(|_| pause(&mut random)).collect()
    }

    /// Plans graceful shutdowns. Only some seeds get them, so that the other seeds' plans stay unchanged.
    fn ends(seed: u64) -> Vec<(Duration, u64, Duration)> {
        if seed % 4 != 3 {
            return Vec::new();
        }
        let mut random = Random::new(seed, Stream::Plan, 5);
        let ms = Duration::from_millis;
        let end = |r: &mut Random| (ms(r.between(500, 12_000)), r.below(1 << 20), ms(r.pick(&[10, 300, 4_000])));
        (0..random.between(1, 6)).map(|_| end(&mut random)).collect()
    }

    /// Returns how much a node's clock runs fast, in parts per thousand.
    pub fn drift_of(&self, seed: u64, number: u64) -> i64 {
        let most = DRIFT_PER_MILLE;
        Random::new(seed, Stream::Chaos, 200 + number).below(2 * most + 1) as i64 - most as i64
    }

    /// Returns the timing of one node. It is up to a tenth faster or slower, except for the values that leases rely on.
    pub fn timing_of(&self, seed: u64, number: u64) -> Timing {
        let rate = Random::new(seed, Stream::Chaos, 1 + number).between(900, 1_100) as f64 / 1_000.0;
        let Timing { heartbeat, election_min, .. } = self.timing;
        Timing { heartbeat: heartbeat.mul_f64(rate), election_min: election_min.mul_f64(rate), ..self.timing }
    }
}
