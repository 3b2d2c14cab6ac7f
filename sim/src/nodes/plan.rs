//! The plan that a seed determines: the nodes, their disks, devices and network, the mishaps, and the clients'
//! workload.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::ValueEnum;
use ringhold_actor::id::TypeId;
use ringhold_cluster::control::lease::DRIFT_PER_MILLE;
use ringhold_node::config;
use ringhold_node::config::Config;

use super::deploys::{self, Deploy, Trouble};
use super::disks::{BRIEFLY, Damage, Moment, PAST_LEASE};
use super::tables;
use crate::devices;
use crate::disk::Fault;
use crate::network::Weather;
use crate::random::{Random, Stream};
use crate::recovery::plan::{Client, Moves, SHARED, postpone_hangs, small_queues};
use crate::single_node::plan::{PORT, mishaps, random_devices};

/// All parameters that are chosen before a run begins.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The initial number of nodes.
    pub nodes: u8,
    /// The number of nodes that may join later.
    pub joining: u8,
    /// Devices per node.
    pub devices: u16,
    /// Each node's configuration, except for its name, its address, and the nodes that it joins.
    pub config: Config,
    /// The longest time that a disk job takes.
    pub job_max: Duration,
    pub weather: Weather,
    /// For each node, how far its wall clock is ahead, and by how many thousandths its steady clock is fast.
    pub clocks: Vec<(i64, i64)>,
    pub clients: Vec<Client>,
    /// The client that starts with each mishap.
    pub newcomer: Client,
    /// Clients also read the journals.
    pub looks: bool,
    /// Actors may delegate their replies to other actors.
    pub hands: bool,
    /// How shards move between all devices, if they do.
    pub moves: Option<Moves>,
    /// Shards move only between the devices of one node. A node has several if other nodes have died.
    pub moves_within_nodes: bool,
    /// Only shards that have actors move, one at a time.
    pub moves_one: bool,
    /// The balancer moves shards, rather than an operator.
    pub balances: bool,
    /// The per-mille probability that a device has its own mishaps during one start of a node.
    pub unlucky_per_mille: u64,
    pub pause_per_mille: u64,
    pub pause_max: Duration,
    /// How long each run of a handler takes.
    pub handler_time: Duration,
    /// Each client's machine is turned off as soon as `make_durable` has succeeded, so nothing is resent.
    pub clients_exit: bool,
    /// The mishaps, each with its delay after the previous one.
    pub mishaps: Vec<(Duration, Mishap)>,
    /// Each mishap waits until the cluster has recovered from the previous one.
    pub one_by_one: bool,
    /// At the end, a node whose replicas are in sync dies permanently.
    pub failover: Option<u64>,
    /// Each node runs the next release from its first restart on: see `upgrade.rs`.
    pub upgrades: bool,
    /// A client makes actors pass a ball, and waits until the cluster has settled: see `rally.rs`.
    pub rallies: bool,
    /// A client sends messages to every actor of a type: see `broadcasts.rs`.
    pub broadcasts: bool,
    /// Clients repeat messages with idempotency keys: see `retries.rs`.
    pub retries: bool,
    /// A feeder loads a source through a named producer: see `producers.rs`.
    pub producers: bool,
    /// Messages fail, and an operator retries their dead letters: see `letters.rs`.
    pub letters: bool,
    /// Actors emit events, and consumers read them: see `events.rs`.
    pub events: bool,
    /// The nodes take part in deploys, and actors pass balls meanwhile: see `deploys.rs`.
    pub deploys: bool,
    /// A client reads tables and follows changes: see `tables/`.
    pub tables: Option<tables::Plan>,
}

/// A fault or a membership change. `node` is a random number that picks one of the nodes that exist at the time.
#[derive(Clone, Copy, Debug)]
pub enum Mishap {
    /// The node loses power for a while. With `write`, the power fails during a disk write.
    Crash { node: u64, write: Option<u64>, down: Duration },
    /// The node cannot reach the other nodes, or they cannot reach it, or both. With `clients`, this also applies to
    /// clients.
    CutOff { node: u64, deaf: bool, mute: bool, clients: bool, span: Duration },
    /// Two nodes repeatedly lose contact.
    Flap { node: u64, other: u64, times: u32, span: Duration },
    /// The node is stopped gracefully, and restarted.
    Stop { node: u64, down: Duration },
    /// The node receives no new shards for a while, and its shards are moved away.
    Drain { node: u64, span: Duration },
    /// The node is paused for a while, and then continues as if nothing had happened.
    Pause { node: u64, span: Duration },
    /// All nodes lose power at once. Each regains it within `down`.
    Blackout { down: Duration },
    /// The node's traffic is delayed in both directions.
    Slow { node: u64, by: Duration, span: Duration },
    /// Half of the nodes cannot reach the others. That half starts at `node` and wraps around. Requires four or more
    /// nodes.
    Split { node: u64, span: Duration },
    /// A new node joins, and is given shards.
    Join,
    /// A node is drained, and then removed.
    Leave { node: u64 },
    /// The node's disk loses durable data.
    Damage(Damage),
    /// The node's disk hangs for a while. With `restart`, the node is restarted on the hung disk.
    Hang { node: u64, span: Duration, restart: bool },
    /// The node's disk hangs until the other nodes have served a new client. Requires three nodes, and no concurrent
    /// mishap.
    HangUntilServed { node: u64 },
    /// The node that runs the actors with this key dies, and a client learns of it late: see `late.rs`.
    MissedFailover { key: u64 },
    /// A node dies, and shards move before its device has started elsewhere: see `takeover.rs`.
    MoveBeforeStart,
    /// An operator deploys a revision: see `deploys.rs`.
    Deploy(Deploy),
}

/// The number that selects the second node in a [`Mishap`].
const SECOND: u64 = 5;
/// The numbers that select the first three nodes.
const EACH_OF_THREE: [u64; 3] = [1, SECOND, 9];
/// How many disks are damaged in a run with [`Bias::Disks`].
const DAMAGES_AMONG_OTHERS: u64 = 3;
/// How many disks are damaged in a run with [`Bias::Damage`].
pub const DAMAGES_PER_SEED: u64 = 9;

/// A situation that a run makes likely. With all kinds of trouble at once, the effects of a single kind would rarely show.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Bias {
    /// Nodes die one after the other, each for longer than its lease, while clients send all the time; nothing else goes wrong.
    Deaths,
    /// The same, but nodes are cut off instead.
    Cuts,
    /// Like `Deaths`, and shards keep moving between each node's devices: those taken over from a dead node, and its own.
    Moves,
    /// Shards that have actors move between nodes, one after the other, while one node or another is a little slow.
    Singles,
    /// Nodes die or are restarted one after the other, and shards move by themselves.
    Balance,
    /// A client repeatedly waits until all is done, while nodes die, stop or are cut off, and shards move.
    Settles,
    /// A client takes one table after the other, while clients send, shards move, and nodes die, stop, are slow or are cut off.
    Tables,
    /// A client misses a failover, and the move of the dead node's shards to another device of the node that took them over.
    Late,
    /// In addition to the seed's own mishaps, three disks are damaged and one hangs. Consecutive seeds cover all kinds of damage.
    Disks,
    /// Nine disks of three nodes are damaged, one after the other, and nothing else goes wrong.
    Damage,
    /// One node after the other returns with rolled-back checkpoints before its lease expires.
    Rollbacks,
    /// One of two nodes dies while clients send, and then the other's checkpoints are rolled back.
    Degraded,
    /// The whole disk of the leader is rolled back while shards move, and it returns before another is elected.
    Snapshots,
    /// The disk of one node after the other hangs until a new client has been served.
    Hangs,
    /// A node dies with messages in flight, and their receivers move before its device has started on another node.
    Takeovers,
    /// The only upgraded node of three returns with damaged checkpoints. The good ones are on nodes that cannot run them.
    Upgrades,
    /// A client sends messages to every actor of a type, while shards move, devices crash, and nodes die, stop or are cut off.
    Broadcasts,
    /// Clients repeat messages with idempotency keys, under the same faults.
    Retries,
    /// A named producer is replaced again and again, under the same faults.
    Producers,
    /// Handlers fault, and their dead letters are retried, under the same faults.
    Letters,
    /// Revisions are deployed while shards move, and one that cannot start is rolled back. With odd seeds, a node fails at each step.
    Deploys,
    /// Consumers of events are replaced again and again, under the faults of `Broadcasts`. Every third seed has a small quota.
    Events,
    /// Bursts of tells meet slow handlers and small queues, while nodes are stopped gracefully. Clients exit once all is durable.
    Overload,
}

impl Bias {
    fn apply(self, plan: &mut Plan, r: &mut Random) {
        let ms = Duration::from_millis;
        plan.moves = None;
        plan.unlucky_per_mille = 0;
        plan.failover = None;
        plan.upgrades = self == Bias::Upgrades;
        plan.one_by_one = true;
        plan.weather = Weather { loss_per_mille: 0, duplicate_per_mille: 0, straggle_per_mille: 0, ..plan.weather };
        plan.config.node.lease = ms(300);
        plan.config.actors.committed = vec!["journal".to_owned()];
        let streaming = |client: &Client| Client {
            operations: 150,
            pause_per_mille: 800,
            pause_max: ms(30),
            asks_max: 20,
            ..client.clone()
        };
        plan.clients.resize(3, plan.clients[0].clone());
        plan.clients.iter_mut().for_each(|client| *client = streaming(client));
        plan.newcomer.operations = 60;
        if self == Bias::Moves {
            plan.resize(3);
            plan.moves = Some(Moves { pause_max: ms(r.pick(&[5, 30])), shards_per_mille: 300 });
            plan.moves_within_nodes = true;
            // Moves are quick, and clients learn of them late.
            (plan.weather.delay_min, plan.weather.delay_max) = (ms(5), ms(10));
            plan.job_max = Duration::ZERO;
            (plan.config.checkpoints.interval, plan.config.checkpoints.committed_interval) = (ms(10), ms(10));
        }
        if self == Bias::Singles {
            plan.resize(3);
            plan.move_one_by_one();
            plan.job_max = Duration::ZERO;
            (plan.config.checkpoints.interval, plan.config.checkpoints.committed_interval) = (ms(10), ms(10));
        }
        if self == Bias::Takeovers {
            // The sender commits several times while its messages are lost.
            (plan.weather.delay_min, plan.weather.delay_max, plan.job_max) = (ms(1), ms(2), Duration::ZERO);
            (plan.config.checkpoints.interval, plan.config.checkpoints.committed_interval) = (ms(10), ms(10));
            plan.config.node.lease = ms(1_000);
            plan.clients.truncate(1);
            (plan.clients[0].operations, plan.newcomer.operations) = (20, 20);
        }
        if self == Bias::Settles {
            plan.rallies = true;
            plan.config.actors.committed.push("player".to_owned());
            plan.config.checkpoints.committed_interval = ms(r.pick(&[10, 30]));
            // The other clients leave the cluster idle most of the time.
            plan.clients.truncate(1);
            (plan.clients[0].operations, plan.newcomer.operations) = (5, 2);
            plan.moves = r.per_mille(500).then_some(Moves { pause_max: ms(2_000), shards_per_mille: 300 });
        }
        if self == Bias::Broadcasts {
            plan.broadcasts = true;
            plan.config.actors.committed.extend(r.per_mille(500).then(|| "tile".to_owned()));
            plan.config.queues.ingress_slots = r.pick(&[256, 4_096]);
            plan.unlucky_per_mille = 300;
            plan.clients.truncate(1);
            (plan.clients[0].operations, plan.newcomer.operations) = (20, 10);
            plan.moves = Some(Moves { pause_max: ms(r.pick(&[300, 2_000])), shards_per_mille: 300 });
        }
        if matches!(self, Bias::Retries | Bias::Producers | Bias::Letters | Bias::Events) {
            plan.retries = self == Bias::Retries;
            plan.producers = self == Bias::Producers;
            plan.letters = self == Bias::Letters;
            plan.events = self == Bias::Events;
            let name = match self {
                Bias::Events => "beacon",
                Bias::Retries => "till",
                Bias::Producers => "reel",
                _ => "locker",
            };
            plan.config.actors.committed.extend(plan.letters.then(|| "courier".to_owned()));
            plan.config.actors.committed.extend(plan.events.then(|| "keeper".to_owned()));
            plan.config.actors.committed.extend(r.per_mille(600).then(|| name.to_owned()));
            plan.unlucky_per_mille = 300;
            plan.clients.truncate(1);
            (plan.clients[0].operations, plan.newcomer.operations) = (20, 10);
            plan.moves = Some(Moves { pause_max: ms(r.pick(&[100, 1_000])), shards_per_mille: 300 });
        }
        if self == Bias::Tables {
            plan.tables = Some(tables::Plan { pause_max: ms(30), edits: r.per_mille(500), backups: false });
            plan.moves = Some(Moves { pause_max: ms(r.pick(&[300, 3_000])), shards_per_mille: 300 });
            // Most messages are sent during the mishaps.
            plan.newcomer = Client { asks_per_mille: 900, pause_max: ms(20), ..plan.clients[0].clone() };
            if r.per_mille(500) {
                plan.config.actors.committed.clear();
            }
            plan.clients.iter_mut().for_each(|client| client.operations = 30);
        }
        match self {
            Bias::Late | Bias::Rollbacks | Bias::Snapshots | Bias::Hangs | Bias::Takeovers | Bias::Upgrades => {
                plan.resize(3)
            }
            Bias::Degraded => plan.resize(2),
            _ => {}
        }
        if matches!(self, Bias::Rollbacks | Bias::Snapshots | Bias::Upgrades) {
            plan.config.node.lease = ms(2_000);
        }
        if self == Bias::Snapshots {
            // Moves keep the Raft log growing.
            plan.moves = Some(Moves { pause_max: ms(50), shards_per_mille: 50 });
        }
        plan.balances = self == Bias::Balance;
        let rollback =
            |node, age, moment| Mishap::Damage(Damage { node, fault: Fault::RollBack, whole_disk: false, age, moment });
        let mut mishap = |turn: usize| {
            let (node, span) = (r.word(), ms(1_500));
            let mishap = match self {
                Bias::Deaths | Bias::Moves => Mishap::Crash { node, write: None, down: span },
                Bias::Balance if r.per_mille(500) => Mishap::Stop { node, down: span },
                Bias::Balance => Mishap::Crash { node, write: None, down: span },
                // Consumers still reach the node, whose last checkpoint never commits.
                Bias::Events if turn == 0 => Mishap::CutOff { node, deaf: true, mute: true, clients: false, span },
                Bias::Events if turn == 1 => Mishap::Crash { node, write: None, down: span },
                Bias::Broadcasts | Bias::Retries | Bias::Producers | Bias::Letters if turn == 0 => {
                    Mishap::Crash { node, write: None, down: span }
                }
                Bias::Settles
                | Bias::Tables
                | Bias::Broadcasts
                | Bias::Retries
                | Bias::Producers
                | Bias::Letters
                | Bias::Events => match r.below(5) {
                    0 => Mishap::Crash { node, write: None, down: ms(50) },
                    1 => Mishap::Crash { node, write: None, down: span },
                    2 => Mishap::Stop { node, down: span },
                    3 => Mishap::CutOff { node, deaf: true, mute: true, clients: false, span },
                    _ => Mishap::Slow { node, by: ms(30), span },
                },
                Bias::Singles => Mishap::Slow { node, by: ms(5), span },
                Bias::Cuts => Mishap::CutOff { node, deaf: true, mute: true, clients: false, span },
                Bias::Late => Mishap::MissedFailover { key: node % SHARED },
                Bias::Rollbacks => rollback(EACH_OF_THREE[turn], span, Moment::Down(BRIEFLY)),
                // The first node is the only voter, so it can continue without the second.
                Bias::Degraded => rollback(EACH_OF_THREE[0], PAST_LEASE, Moment::Degraded),
                Bias::Snapshots => {
                    let moment = Moment::WithoutElection;
                    Mishap::Damage(Damage { node: 0, fault: Fault::RollBack, whole_disk: true, age: span, moment })
                }
                Bias::Hangs => Mishap::HangUntilServed { node: EACH_OF_THREE[turn] },
                Bias::Takeovers => Mishap::MoveBeforeStart,
                // The node keeps its lease, and so its devices, while it is upgraded.
                Bias::Upgrades if turn == 0 => Mishap::Crash { node: EACH_OF_THREE[0], write: None, down: BRIEFLY },
                Bias::Upgrades => {
                    let fault = r.pick(&[Fault::RollBack, Fault::FlipBits, Fault::LoseWrites, Fault::TruncateFile]);
                    let moment = Moment::Down([BRIEFLY, PAST_LEASE][turn - 1]);
                    Mishap::Damage(Damage { node: EACH_OF_THREE[0], fault, whole_disk: false, age: span, moment })
                }
                Bias::Disks | Bias::Damage | Bias::Deploys | Bias::Overload => {
                    unreachable!("these biases have plans of their own")
                }
            };
            (ms(r.between(50, 300)), mishap)
        };
        let count = match self {
            Bias::Late | Bias::Degraded | Bias::Snapshots | Bias::Takeovers => 1,
            _ => 3,
        };
        plan.mishaps = (0..count).map(&mut mishap).collect();
        if self == Bias::Tables {
            // The leader's calls reach one node late, while clients reach it immediately, so the devices' checkpoint
            // cuts happen at different times.
            let flap = Mishap::Flap { node: 0, other: SECOND, times: 60, span: ms(15) };
            plan.mishaps.insert(0, (Duration::ZERO, flap));
        }
    }
}

impl Plan {
    pub fn new(seed: u64, bias: Option<Bias>) -> Plan {
        if bias == Some(Bias::Disks) {
            let plan = Plan::new(seed, None).with_disk_faults(seed);
            return if seed % 3 == 2 { plan.with_backups() } else { plan };
        }
        if bias == Some(Bias::Damage) {
            return Plan::new(seed, Some(Bias::Hangs)).with_damage_alone(seed).with_backups();
        }
        if bias == Some(Bias::Deploys) {
            return Plan::new(seed, Some(Bias::Hangs)).with_deploys(seed);
        }
        if bias == Some(Bias::Overload) {
            return Plan::new(seed, Some(Bias::Deaths)).with_overload(seed);
        }
        let mut plan = Plan::of(seed);
        match bias {
            Some(bias) => bias.apply(&mut plan, &mut Random::new(seed, Stream::Plan, 4)),
            None if matches!(seed % 10, 4 | 5) => plan.grow(seed),
            None if seed % 10 == 1 => plan.move_one_by_one(),
            None => {}
        }
        // Eleven is coprime to the other moduli, so tables are combined with every other feature that a seed selects.
        if bias.is_none() && matches!(seed % 11, 3 | 8 | 9) {
            let r = &mut Random::new(seed, Stream::Plan, 8);
            let pause_max = Duration::from_millis(r.pick(&[30, 100, 400]));
            plan.tables = Some(tables::Plan { pause_max, edits: r.per_mille(600), backups: false });
        }
        plan
    }

    /// Sets the number of nodes, and gives each one device.
    fn resize(&mut self, nodes: u8) {
        (self.nodes, self.devices) = (nodes, 1);
        self.clocks.resize(nodes.into(), (0, 0));
        self.config.devices.0.truncate(1);
    }

    /// Adds mishaps in which a disk is damaged, and one in which a disk hangs.
    fn with_disk_faults(mut self, seed: u64) -> Plan {
        let r = &mut Random::new(seed, Stream::Plan, 9);
        let ms = Duration::from_millis;
        let mut more = Vec::new();
        for turn in 0..DAMAGES_AMONG_OTHERS {
            let damage = Damage::numbered(seed % Damage::count() * DAMAGES_AMONG_OTHERS + turn, r);
            // Otherwise the Raft log would be spared.
            self.one_by_one |= damage.whole_disk;
            more.push(Mishap::Damage(damage));
        }
        more.push(if self.one_by_one && self.nodes >= 3 && r.per_mille(500) {
            Mishap::HangUntilServed { node: r.word() }
        } else {
            Mishap::Hang { node: r.word(), span: ms(r.pick(&[200, 2_500, 12_000])), restart: r.per_mille(300) }
        });
        for mishap in more {
            let at = r.below(self.mishaps.len() as u64 + 1) as usize;
            self.mishaps.insert(at, (ms(r.between(0, 500)), mishap));
        }
        self.for_disk_faults(r)
    }

    /// Replaces the mishaps by the seed's share of all kinds of damage.
    fn with_damage_alone(mut self, seed: u64) -> Plan {
        let r = &mut Random::new(seed, Stream::Plan, 9);
        let first = seed % Damage::count() * DAMAGES_PER_SEED;
        let damage = |number| (Duration::ZERO, Mishap::Damage(Damage::numbered(number, r)));
        self.mishaps = (first..first + DAMAGES_PER_SEED).map(damage).collect();
        self.clients.truncate(1);
        self.config.node.lease = Duration::from_secs(1);
        self.for_disk_faults(r)
    }

    /// Replaces the mishaps by deploys.
    fn with_deploys(mut self, seed: u64) -> Plan {
        let r = &mut Random::new(seed, Stream::Plan, 10);
        let ms = Duration::from_millis;
        let is_disturbed = seed % 2 == 1;
        self.deploys = true;
        self.events = seed % 4 >= 2;
        self.config.node.lease = ms(1_000);
        self.config.checkpoints.committed_interval = ms(r.pick(&[10, 30]));
        let config::Actors { committed, fast, .. } = &mut self.config.actors;
        if is_disturbed { committed } else { fast }.push("player".to_owned());
        self.moves = r.per_mille(500).then_some(Moves { pause_max: ms(1_000), shards_per_mille: 300 });
        self.clients.truncate(1);
        self.newcomer = Client { operations: 20, ..self.clients[0].clone() };
        let moments = deploys::Moment::ALL.map(Some);
        let moments = if is_disturbed { &moments[..] } else { &[None; 3] };
        let broken = r.between(0, moments.len() as u64 - 1) as usize;
        self.mishaps.clear();
        for (edition, moment) in moments.iter().enumerate() {
            let trouble = moment.map(|moment| Trouble {
                node: r.word(),
                moment,
                is_cut: r.per_mille(300),
                span: ms(r.pick(&[50, 4_000])),
            });
            let deploy =
                Deploy { edition, is_broken: edition == broken, tries_loss: !is_disturbed && edition == 2, trouble };
            self.mishaps.push((ms(r.between(50, 300)), Mishap::Deploy(deploy)));
        }
        self
    }

    /// Makes clients send far more than the devices can handle, and replaces the mishaps by graceful stops and one failure.
    fn with_overload(mut self, seed: u64) -> Plan {
        let r = &mut Random::new(seed, Stream::Plan, 11);
        let ms = Duration::from_millis;
        self.handler_time = ms(r.pick(&[100, 200]));
        self.clients_exit = true;
        // Delegated asks have a deadline that is shorter than these queues.
        self.hands = false;
        self.config.queues.ingress_slots = 16;
        self.config.queues.batch_messages = 1;
        self.config.queues.refuse_after = ms(200);
        self.config.supervision.stalled_after = ms(3_000);
        self.config.checkpoints.retained_bytes = 1 << 20;
        self.newcomer =
            Client { operations: 100, asks_per_mille: 50, pause_per_mille: 0, pause_max: ms(0), asks_max: 20 };
        self.clients.fill(self.newcomer.clone());
        self.moves = r.per_mille(300).then_some(Moves { pause_max: ms(2_000), shards_per_mille: 300 });
        let mut stop = |node| (ms(r.between(50, 300)), Mishap::Stop { node, down: ms(r.pick(&[50, 1_500])) });
        self.mishaps = vec![stop(EACH_OF_THREE[0]), stop(EACH_OF_THREE[1])];
        let failures =
            [Mishap::Crash { node: r.word(), write: None, down: ms(1_500) }, Mishap::Blackout { down: ms(500) }];
        self.mishaps.push((ms(r.pick(&[100, 10_000])), r.pick(&failures)));
        self
    }

    /// Adds a client that takes backups and reads tables.
    fn with_backups(mut self) -> Plan {
        let tables =
            self.tables.unwrap_or(tables::Plan { pause_max: Duration::from_millis(400), edits: false, backups: true });
        self.tables = Some(tables::Plan { backups: true, ..tables });
        self
    }

    /// Ensures that the disks have recent data to lose, and makes nodes scrub them often.
    fn for_disk_faults(mut self, r: &mut Random) -> Plan {
        let ms = Duration::from_millis;
        // Commits must go on between the image of a disk and its damage.
        self.newcomer = Client { operations: 20, pause_per_mille: 500, pause_max: ms(40), ..self.newcomer };
        self.config.actors.committed = vec!["journal".to_owned()];
        self.config.checkpoints.scrub_interval = ms(r.pick(&[1_000, 5_000]));
        self
    }

    /// Moves a shard with actors repeatedly. Clients send bursts of messages, and pause for longer than a move takes,
    /// so each client knows of some moves and misses others.
    fn move_one_by_one(&mut self) {
        let ms = Duration::from_millis;
        self.moves = Some(Moves { pause_max: ms(1), shards_per_mille: 0 });
        self.moves_one = true;
        let in_bursts = Client { operations: 60, pause_per_mille: 300, pause_max: ms(400), ..self.clients[0].clone() };
        self.clients = vec![in_bursts; 10];
    }

    /// Enlarges the cluster, and lets nodes join and leave it. Uses a separate random stream, so that other choices
    /// stay unchanged.
    fn grow(&mut self, seed: u64) {
        let r = &mut Random::new(seed, Stream::Plan, 6);
        let ms = Duration::from_millis;
        self.nodes = if seed % 100 == 45 { 20 } else { 5 };
        self.joining = u8::from(seed % 10 == 5);
        self.clocks = (0..self.nodes + self.joining).map(|_| clock(r)).collect();
        let slow = Mishap::Slow { node: r.word(), by: ms(r.pick(&[5, 30, 150])), span: ms(r.pick(&[600, 3_000])) };
        let split = Mishap::Split { node: r.word(), span: ms(r.pick(&[200, 600, 2_500])) };
        let more = match self.joining {
            0 => [slow, split],
            _ => [Mishap::Join, Mishap::Leave { node: r.word() }],
        };
        for mishap in more {
            let at = r.below(self.mishaps.len() as u64 + 1) as usize;
            self.mishaps.insert(at, (ms(r.between(0, 1_500)), mishap));
        }
    }

    fn of(seed: u64) -> Plan {
        let mut random = Random::new(seed, Stream::Plan, 3);
        let r = &mut random;
        let ms = Duration::from_millis;
        let nodes = r.pick(&[2, 3, 3, 3, 3, 4]);
        let devices = r.pick(&[1, 1, 1, 2]);
        let interval = ms(r.pick(&[10, 30, 80, 200]));
        let committed = if r.per_mille(850) { vec!["journal".to_owned()] } else { vec![] };
        let delay_min = Duration::from_micros(r.pick(&[100, 1_000, 5_000]));
        let weather = Weather {
            delay_min,
            delay_max: delay_min + Duration::from_micros(r.pick(&[0, 1_000, 5_000])),
            loss_per_mille: r.pick(&[0, 0, 1, 10]),
            duplicate_per_mille: r.pick(&[0, 1]),
            straggle_per_mille: r.pick(&[0, 0, 1]),
            straggle: ms(100),
            datagram_bytes_max: 1_472,
        };
        let config = Config {
            node: config::Node {
                lease: ms(r.pick(&[300, 400, 1_000])),
                drain_timeout: Duration::from_secs(5),
                ..config::Node::default()
            },
            devices: random_devices(r, 0..devices, 2),
            queues: small_queues(r),
            actors: config::Actors { committed, ..config::Actors::default() },
            checkpoints: config::Checkpoints {
                enabled: true,
                interval,
                committed_interval: interval,
                retained_bytes: r.pick(&[8 << 10, 64 << 10, 1 << 20]),
                kept: r.between(1, 3) as u32,
                ..config::Checkpoints::default()
            },
            dead_letters: config::DeadLetters { kept: 1 << 20 },
            supervision: config::Supervision {
                stalled_after: ms(r.between(300, 1_500)),
                ..config::Supervision::default()
            },
            ..Config::default()
        };
        let clocks = (0..nodes).map(|_| clock(r)).collect();
        let moves = r
            .per_mille(500)
            .then(|| Moves { pause_max: ms(r.pick(&[50, 300, 1_000])), shards_per_mille: r.pick(&[50, 300, 1_000]) });
        let clients = (0..r.between(2, 3))
            .map(|_| Client {
                operations: r.between(30, 120) as u32,
                asks_per_mille: r.pick(&[100, 500, 900]),
                pause_per_mille: r.pick(&[100, 400, 800]),
                pause_max: ms(r.pick(&[30, 200])),
                asks_max: r.between(1, 20) as usize,
            })
            .collect();
        let newcomer =
            Client { operations: 12, asks_per_mille: 900, pause_per_mille: 0, pause_max: Duration::ZERO, asks_max: 12 };
        let mut mishaps: Vec<_> = (0..r.between(1, 4)).map(|_| (ms(r.between(0, 1_500)), mishap(r))).collect();
        // Only some seeds get these, from a separate stream, so that the other seeds' plans stay unchanged.
        if seed % 5 == 1 {
            let later = &mut Random::new(seed, Stream::Plan, 5);
            for _ in 0..later.between(1, 2) {
                let at = later.below(mishaps.len() as u64 + 1) as usize;
                mishaps.insert(at, (ms(later.between(0, 1_500)), later_mishap(later)));
            }
        }
        Plan {
            nodes,
            joining: 0,
            devices,
            config,
            job_max: Duration::from_micros(r.pick(&[0, 500, 3_000, 20_000])),
            weather,
            clocks,
            clients,
            newcomer,
            looks: seed % 7 == 5,
            hands: seed % 5 == 3,
            moves,
            moves_within_nodes: false,
            moves_one: false,
            balances: false,
            unlucky_per_mille: r.pick(&[0, 0, 300]),
            pause_per_mille: r.pick(&[0, 50, 300]),
            pause_max: ms(r.between(1, 20)),
            handler_time: Duration::ZERO,
            clients_exit: false,
            mishaps,
            one_by_one: r.per_mille(600),
            failover: r.per_mille(500).then(|| r.word()),
            upgrades: matches!(seed % 10, 2 | 7),
            rallies: false,
            broadcasts: false,
            retries: false,
            producers: false,
            letters: false,
            events: false,
            deploys: false,
            tables: None,
        }
    }

    /// Returns the types whose output is held back until it is durable.
    pub fn committed(&self) -> BTreeSet<TypeId> {
        self.config.actors.committed.iter().map(|name| TypeId::of(name)).collect()
    }

    /// Returns a node's configuration. Nodes are numbered from 1. The node that `founds` the cluster joins no others.
    pub fn config_of(&self, number: u8, founds: bool) -> Config {
        let others = (1..=self.nodes).filter(|other| *other != number && !founds);
        Config {
            node: config::Node {
                name: Some(name(number)),
                listen: ([10, 0, 0, number], PORT).into(),
                join: others.map(|other| format!("10.0.0.{other}:{PORT}")).collect(),
                ..self.config.node.clone()
            },
            ..self.config.clone()
        }
    }

    /// Returns how a node's devices behave in one of its starts.
    pub fn devices_of(&self, seed: u64, number: u8, start: u64) -> Vec<devices::Plan> {
        let mut random = Random::new(seed, Stream::Plan, 1 << 16 | u64::from(number) << 8 | start);
        let r = &mut random;
        let unlucky = r.per_mille(self.unlucky_per_mille).then(|| r.below(u64::from(self.devices)));
        (0..u64::from(self.devices))
            .map(|device| {
                let mishaps = if unlucky == Some(device) { postpone_hangs(mishaps(r)) } else { [].into() };
                devices::Plan { mishaps, ..self.later() }
            })
            .collect()
    }

    /// Returns the behaviour of a device that a running node is given.
    pub fn later(&self) -> devices::Plan {
        devices::Plan {
            pause_per_mille: self.pause_per_mille,
            pause_max: self.pause_max,
            handler_time: self.handler_time,
            mishaps: [].into(),
            fallback: None,
            stands: false,
        }
    }
}

/// Draws how far a wall clock is ahead, and by how many thousandths a steady clock is fast.
fn clock(r: &mut Random) -> (i64, i64) {
    let most = DRIFT_PER_MILLE;
    let skew_us = r.pick(&[0, 0, 20_000, -20_000, 2_000_000, -2_000_000]);
    (skew_us, r.below(2 * most + 1) as i64 - most as i64)
}

/// Returns the name of a machine's node.
pub fn name(machine: u8) -> String {
    format!("n{machine}")
}

fn mishap(r: &mut Random) -> Mishap {
    let ms = Duration::from_millis;
    let node = r.word();
    match r.below(12) {
        0..4 => Mishap::Crash {
            node,
            write: r.per_mille(500).then(|| r.between(1, 100)),
            down: ms(r.pick(&[50, 500, 3_000])),
        },
        4..7 => {
            let (deaf, mute) = r.pick(&[(true, true), (true, true), (true, false), (false, true)]);
            Mishap::CutOff { node, deaf, mute, clients: r.per_mille(500), span: ms(r.pick(&[200, 600, 2_500, 10_000])) }
        }
        7 | 8 => Mishap::Flap { node, other: r.word(), times: r.between(2, 6) as u32, span: ms(r.pick(&[50, 300])) },
        9 | 10 => Mishap::Stop { node, down: ms(r.pick(&[50, 1_000])) },
        _ => Mishap::Drain { node, span: ms(r.between(100, 2_000)) },
    }
}

fn later_mishap(r: &mut Random) -> Mishap {
    let ms = Duration::from_millis;
    match r.below(2) {
        0 => Mishap::Pause { node: r.word(), span: ms(r.pick(&[100, 1_200, 4_000])) },
        _ => Mishap::Blackout { down: ms(r.pick(&[50, 500, 3_000])) },
    }
}
