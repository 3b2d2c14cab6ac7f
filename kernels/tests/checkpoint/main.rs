//! A cut captures one moment of a device. A host that starts from a checkpoint and replays the later messages reaches
//! the same state as the original host would have. This holds for any moment, any number of workers before and after,
//! and any engine.

use std::sync::atomic::Ordering::{Acquire, Release};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key};
use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_actor::plain::Plain;
use ringhold_actor::trial::{self, Delivery};
use ringhold_kernels::checkpoint::{self, Record, Stored};
use ringhold_kernels::link::Refused;
use ringhold_kernels::suspects::{self, Suspect};

extern crate ringhold_actor as ringhold;

mod actors;
mod engine;
mod former;
mod growing;
mod memory;
mod packed;
mod relaunch;
mod shop;
mod switch;
mod timers;
mod walks;
mod world;

use actors::{gambler, spinner, walker};
use engine::sanitizer;
use walks::{Life, Lived, finish, live};
use world::{Device, Engine, Random, World};

/// Every step of the walks is counted, on any workers and after any number of restarts.
#[test]
#[ignore = "slow"]
fn a_device_that_dies_goes_on_from_its_last_checkpoint_as_if_it_had_not() {
    let mut all = Lived::default();
    let life = Life { rounds: 6_000, walks: 150, crash_one_in: 400, cuts: 12 };
    for seed in 0..60 {
        all += live(seed, false, |random| Engine::Cpu { workers: 1 + random.below(4) as u32 }, life);
    }
    assert!(all.crashes.len() > 300 && all.commits > 2_000 && all.queued > 1_000, "{all:?}");
}

/// Picks a CPU device, or a ring kernel with blocks of one thread, one warp or two warps. One kernel has inboxes of
/// full size.
fn any_engine(random: &mut Random) -> Engine {
    match random.below(6) {
        0 | 1 => Engine::Cpu { workers: 1 + random.below(4) as u32 },
        2 => Engine::kernel(1, 1, 32),
        3 => Engine::kernel(3, 2, 32).with_full_inboxes(),
        4 => Engine::kernel(2, 1, 64),
        _ => Engine::kernel(4, 2, 1),
    }
}

/// Counts the crashes by the kinds of device before and after: CPU to CPU, CPU to kernel, kernel to CPU, kernel to kernel.
fn transitions(all: &Lived) -> [u32; 4] {
    let is_kernel = |engine: &Engine| matches!(engine, Engine::Kernel { .. });
    let mut kinds = [0; 4];
    for (before, after) in &all.crashes {
        kinds[2 * usize::from(is_kernel(before)) + usize::from(is_kernel(after))] += 1;
    }
    kinds
}

#[test]
#[ignore = "slow"]
fn devices_of_any_kind_go_on_from_each_others_checkpoints() {
    let mut all = Lived::default();
    let life = Life { rounds: 1_500, walks: 80, crash_one_in: 200, cuts: 20 };
    // With a sanitizer, the test runs fewer seeds, so one of the transitions may not occur, and fewer cuts complete.
    let (seeds_min, cuts) = if sanitizer().is_empty() { (12, 100) } else { (4, 20) };
    // A kernel runs in real time, so a seed does not fix the transitions. Further seeds run until enough have occurred.
    for seed in 0.. {
        all += live(seed, true, any_engine, life);
        let kinds = transitions(&all);
        let of_all_kinds = match sanitizer().is_empty() {
            true => kinds.iter().all(|count| *count >= 3),
            false => kinds[1] + kinds[2] > 0 && kinds[3] > 0,
        };
        if of_all_kinds && seed + 1 >= seeds_min {
            break;
        }
        assert!(seed < 100, "one kind to another, and to itself: {kinds:?}");
    }
    assert!(all.commits > cuts && all.queued > 100 && all.pauses > 0, "{all:?}");
}

/// The messages that an actor sent itself before it was stopped do not run afterwards, but messages from others do.
/// This holds whenever the device dies, and whichever engine takes over.
#[test]
#[ignore = "slow"]
fn an_actor_that_was_stopped_does_not_go_on_with_a_checkpoint() {
    const SPINNERS: u64 = 6;
    let mut crashes = 0;
    for seed in 0..8 {
        let mut world = World::new(seed, true, any_engine);
        let about = format!("seed {seed}");
        let note = |world: &mut World, key, note: spinner::Message| {
            world.send(Kind::Tell, spinner::id(key), None, note.to_bytes());
        };
        for key in 0..SPINNERS {
            note(&mut world, key, spinner::Message::Spin);
            note(&mut world, key, spinner::Message::Note);
        }
        for round in 0..1_500u64 {
            world.step();
            match world.random.below(200) {
                0 => {
                    world.crash();
                    crashes += 1;
                }
                1..=20 => world.ask_cut(),
                _ => {}
            }
            if (800..800 + SPINNERS).contains(&round) {
                let (key, frees) = (round - 800, (round % 2) as u32);
                world.send(Kind::Inspect, spinner::id(key), Some(Reason::Stopped), frees.to_le_bytes().into());
                note(&mut world, key, spinner::Message::Note);
            }
        }
        finish(&mut world, &about);
        let last = world.committed.epoch;
        while world.committed.epoch < last + 2 {
            world.ask_cut();
            world.step();
        }
        for key in 0..SPINNERS {
            let Some(bytes) = world.committed.actors.get(&spinner::id(key)) else {
                assert!(key % 2 == 1 && world.orders_again > 0, "{about}: {key} was freed after its last note");
                continue;
            };
            let Record::Actor { state: Stored::Plain(state), .. } = checkpoint::records(bytes).next().unwrap().unwrap()
            else {
                panic!("an actor's record")
            };
            let spinner::State { spins, notes } = spinner::State::from_bytes(state).unwrap();
            match key % 2 {
                0 => assert!(spins > 0 && notes == 2, "{about}: {key} has its state: {spins} {notes}"),
                _ => assert_eq!((spins, notes), (0, 1), "{about}: {key} began again"),
            }
        }
    }
    assert!(crashes > 10, "{crashes}");
}

#[test]
fn messages_that_are_run_again_on_any_device_draw_the_same_random_numbers() {
    const BETS: u32 = 300;
    let mut world = World::new(1, true, any_engine);
    for key in 0..12u64 {
        world.send(Kind::Tell, gambler::id(key), None, gambler::Message::Bet { left: BETS }.to_bytes());
        world.ask_cut();
        (0..10).for_each(|_| world.step());
        world.crash();
    }
    finish(&mut world, "bets");
    let last = world.committed.epoch;
    while world.committed.epoch < last + 2 {
        world.ask_cut();
        world.step();
    }
    for id in (0..12u64).map(gambler::id) {
        let mut expected = [0; 8];
        for (number, left) in (1..).zip((0..=BETS).rev()) {
            let delivery = Delivery { number, ..Delivery::ask(id, id, Hlc(1)) };
            trial::deliver::<gambler::Actor>(&mut expected, &gambler::Message::Bet { left }.to_bytes(), delivery);
        }
        let Record::Actor { state: Stored::Plain(state), .. } =
            checkpoint::records(&world.committed.actors[&id]).next().unwrap().unwrap()
        else {
            panic!("an actor's record")
        };
        assert_eq!(state, expected, "{id:?}");
    }
}

/// The actor's single message is always in its worker's queue. Each cut must contain it, and a kernel must obey a stop
/// immediately.
#[test]
#[ignore = "slow"]
fn an_actor_that_sends_to_itself_for_ever_holds_up_no_cut_and_is_in_each() {
    let engines: [world::Choose; 2] = [|_| CUT[0], |_| CUT[1]];
    for choose in engines {
        let (mut world, began) = (World::new(1, true, choose), Instant::now());
        let step_until = |world: &mut World, holds: &dyn Fn(&World) -> bool| {
            while !holds(world) {
                world.step();
                assert!(began.elapsed() < Duration::from_secs(240), "{:#?}", world.device.link.read());
            }
        };
        let finished = |world: &World| world.device.link.read().iter().map(|r| r.finished).sum::<u64>();
        world.send(Kind::Tell, gambler::id(1), None, gambler::Message::Bet { left: u32::MAX }.to_bytes());
        for epoch in 1..=6 {
            step_until(&mut world, &|world| world.device.link.is_running());
            let before = finished(&world);
            step_until(&mut world, &|world| finished(world).abs_diff(before) > 200);
            world.ask_cut();
            step_until(&mut world, &|world| world.committed.epoch == epoch);
            assert_eq!(world.committed.others.len(), 1, "{:?}: messages in cut {epoch}", world.device.engine);
            if epoch == 3 {
                world.crash();
            }
        }
    }
}

/// A ring kernel may be cut after it has accepted a query from the node. The device that resumes answers that the query
/// is lost.
#[test]
fn a_question_that_a_checkpoint_has_is_answered_and_not_run_as_a_message() {
    let registry = world::registry();
    let mut device = Device::new(&registry, Engine::Cpu { workers: 1 });
    device.link.begin_restored_term(0);
    let from = ActorId::new(Default::default(), Key(9));
    let question = Header::new(Kind::Inspect, walker::id(1), from, 4, Hlc(5));
    let mut down = Vec::new();
    for header in [question, question.with_reason(Reason::Stopped)] {
        checkpoint::push_message(&mut down, checkpoint::Kind::Queued, 0, &header, &[0; 4]);
    }
    checkpoint::push_cut(&mut down, &checkpoint::Cut::default());
    assert_eq!(device.link.send_down(0, &down), down.len());
    device.start(&registry);
    let (mut answers, mut random) = (Vec::new(), Random(1));
    for now_us in 1..100 {
        device.step(&mut random, now_us);
        device.link.drain(100, |header, _| answers.push((header.kind(), header.reason(), header.to())));
    }
    assert_eq!(answers, [(Some(Kind::Error), Some(Reason::ConnectionLost), from); 2]);
    assert_eq!(device.link.read()[0].actors, 0, "none was made for them");
}

/// A message that the node blames for crashing two hosts is set aside, matched by its stamp or by its contents. No
/// other message is set aside.
#[test]
#[ignore = "slow"]
fn a_condemned_message_is_put_aside_and_others_of_its_actor_are_run() {
    let engines = [Engine::Cpu { workers: 1 }, Engine::kernel(1, 1, 32)];
    for engine in engines {
        let registry = world::registry();
        let mut device = Device::new(&registry, engine);
        let message = |token: u64, stamp| {
            let from = ActorId::new(Default::default(), Key(9));
            let payload = walker::Message::Walk { left: 2, token }.to_bytes();
            (Header::new(Kind::Tell, walker::id(1), from, payload.len(), Hlc(stamp)), payload)
        };
        let ask = |token, stamp| (message(token, stamp).0.with_kind(Kind::Ask), message(token, stamp).1);
        let again = |token, stamp| (message(token, stamp).0.sent_again(), message(token, stamp).1);
        let (by_hash, payload) = message(2, 0);
        let suspect = |hlc, hash, condemned| Suspect { actor: walker::id(1), hlc, hash, condemned };
        let of_token_2 = suspects::hash_of(&by_hash, &payload);
        suspects::write(
            &device.segment,
            &[suspect(101, 0, true), suspect(0, of_token_2, true), suspect(103, 0, false), suspect(105, 0, true)],
            true,
        );
        device.link.begin_term();
        device.start(&registry);
        // The last message was set aside and then resent.
        let messages = [message(1, 101), message(2, 102), message(3, 103), message(4, 104), ask(5, 105), again(2, 106)];
        for (header, payload) in messages {
            device.link.push(&header, &payload).unwrap();
        }
        let (mut letters, mut answers, mut random) = (Vec::new(), Vec::new(), Random(1));
        let began = Instant::now();
        let wall_us = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros() as u64;
        while !device.link.is_quiet() || device.link.read().iter().any(|reading| reading.timers > 0) {
            device.step(&mut random, wall_us());
            device.link.drain(100, |header, payload| match header.kind() {
                Some(Kind::DeadLetter) => letters.push((header.reason().unwrap(), header.hlc, payload.to_vec())),
                kind => answers.push((kind, header.reason())),
            });
            assert!(began.elapsed() < Duration::from_secs(60), "{engine:?}: {:#?}", device.link.read());
        }
        let letter = |token, stamp| (Reason::Poison, stamp, message(token, stamp).1);
        assert_eq!(letters, [letter(1, 101), letter(2, 102), letter(5, 105)], "{engine:?}");
        assert_eq!(answers, [(Some(Kind::Error), Some(Reason::Poison))], "{engine:?}: who asked is told too");
        assert_eq!(device.link.read()[0].hand_hlc, 0, "{engine:?}: nothing is in hand between two steps");
        let listener = device.link.type_counts()[1];
        assert_eq!(listener.handled, 3 * 3, "{engine:?}: notes of the three others' walks");
    }
}

#[test]
#[ignore = "slow"]
fn a_careful_kernel_withholds_a_condemned_broadcast_only_from_its_actor() {
    let registry = world::registry();
    let mut device = Device::new(&registry, Engine::kernel(1, 1, 32));
    suspects::write(&device.segment, &[Suspect { actor: gambler::id(3), hlc: 2, hash: 0, condemned: true }], true);
    device.link.begin_term();
    let bet = gambler::Message::Bet { left: 0 }.to_bytes();
    // These keys have different shards.
    for (kind, stamp) in [(Kind::Tell, 1), (Kind::Every, 2)] {
        let header = |key| Header::new(kind, gambler::id(key), ActorId::default(), bet.len(), Hlc(stamp));
        (0..6u64).for_each(|key| device.link.push(&header(key), &bet).unwrap());
    }
    device.start(&registry);
    let letters: Vec<_> = device.stop().iter().map(|letter| (letter.to(), letter.reason())).collect();
    assert_eq!(letters, [(gambler::id(3), Some(Reason::Poison))]);
    assert_eq!(device.link.type_counts().iter().map(|of| of.handled).sum::<u64>(), 6 + 5);
}

/// A running, empty ring kernel. The test plays the node's role manually.
struct Cutting {
    device: Device,
    engine: Engine,
    /// The bytes of the cut received so far.
    part: Vec<u8>,
    letters: u32,
    began: Instant,
}

impl Cutting {
    fn new(engine: Engine) -> Cutting {
        let registry = world::registry();
        let mut device = Device::new(&registry, engine);
        device.link.begin_restored_term(0);
        let mut down = Vec::new();
        checkpoint::push_cut(&mut down, &checkpoint::Cut::default());
        assert_eq!(device.link.send_down(0, &down), down.len());
        device.start(&registry);
        let mut cutting = Cutting { device, engine, part: Vec::new(), letters: 0, began: Instant::now() };
        cutting.wait("is up", |cutting| cutting.device.link.is_running());
        cutting
    }

    fn wait(&mut self, what: &str, mut holds: impl FnMut(&mut Cutting) -> bool) {
        while !holds(self) {
            let (engine, readings) = (self.engine, self.device.link.read());
            assert!(self.began.elapsed() < Duration::from_secs(60), "{engine:?}, {what}: {readings:#?}");
            std::thread::sleep(Duration::from_micros(50));
        }
    }

    fn drain(&mut self) {
        let letters = &mut self.letters;
        self.device.link.drain(100, |header, _| *letters += u32::from(header.kind() == Some(Kind::DeadLetter)));
    }

    fn push(&mut self, kind: Kind, message: walker::Message, key: u64) {
        let header = Header::new(kind, walker::id(key), ActorId::default(), walker::Message::SIZE, Hlc(1));
        let payload = message.to_bytes();
        self.wait("takes more", |cutting| match cutting.device.link.push(&header, &payload) {
            Err(Refused::Full) => false,
            pushed => pushed.is_ok() || panic!("{pushed:?}"),
        });
    }

    /// Sets a timer for an hour from now, and creates this many large actors.
    fn fill(&mut self, listeners: u64) {
        self.push(Kind::Tell, walker::Message::Later, 1);
        self.wait("has a timer", |cutting| cutting.device.link.read().iter().any(|reading| reading.timers == 1));
        (0..listeners).for_each(|key| self.push(Kind::Tell, walker::Message::Walk { left: 0, token: 1 }, key));
        self.wait("is quiet", |cutting| cutting.device.link.is_quiet());
    }

    /// Lets the control block make some passes.
    fn advance(&mut self) {
        let passes = |cutting: &Cutting| cutting.device.segment.kernel().passes.load(Acquire);
        let then = passes(self) + 100;
        self.wait("goes on", |cutting| passes(cutting) > then || cutting.device.is_over());
    }

    fn collect(&mut self) -> bool {
        self.device.link.collect_cut(0, 1, &mut self.part, 100)
    }

    /// Receives the whole cut.
    fn take_cut(&mut self, about: &str) {
        self.wait("is cut", |cutting| {
            let over = cutting.device.is_over();
            let before = cutting.part.len();
            let whole = cutting.collect();
            let more = whole || !over || cutting.part.len() > before;
            assert!(more, "{:?}, {about}: the kernel has ended before its cut had left", cutting.engine);
            whole
        });
    }

    fn timers(&self) -> usize {
        checkpoint::records(&self.part).filter(|record| matches!(record, Ok(Record::Timer { .. }))).count()
    }
}

const CUT: [Engine; 2] = [Engine::kernel(1, 1, 32), Engine::kernel(2, 1, 64)];

/// A stop that comes during a cut waits until the cut is sent. Timers are in the cut, and do not become dead letters.
#[test]
#[ignore = "slow"]
fn a_ring_kernel_that_is_cut_can_be_stopped_and_keeps_its_timers() {
    for engine in CUT {
        // The sizes range from a cut that fits its staging ring to one for which workers must wait. In between are cuts
        // that all workers have finished, but whose end is still to be sent.
        for listeners in 0..8 {
            let mut cutting = Cutting::new(engine);
            cutting.fill(listeners);
            cutting.device.link.ask_cut(1, true);
            cutting.device.link.stop();
            cutting.advance();
            cutting.take_cut(&format!("{listeners} listeners"));
            cutting.wait("ends", |cutting| {
                cutting.drain();
                cutting.device.is_over()
            });
            assert_eq!((cutting.timers(), cutting.letters), (1, 0), "{engine:?}, {listeners} listeners");
        }
    }
}

/// If a device's clock is found to be wrong during a cut, the device completes the cut, and resumes once the clock is
/// correct. If the clock was already wrong before the cut, the device is cut as soon as it resumes.
#[test]
#[ignore = "slow"]
fn a_ring_kernel_whose_clock_is_paused_is_cut() {
    for engine in CUT {
        for paused_before in [false, true] {
            let about = format!("{engine:?}, paused before: {paused_before}");
            let mut cutting = Cutting::new(engine);
            cutting.fill(7);
            let pause = |cutting: &mut Cutting| {
                // Pause the clock, as the host does when it finds that the clock is wrong.
                cutting.device.segment.clock().paused.store(1, Release);
                cutting.advance();
            };
            if paused_before {
                pause(&mut cutting);
            }
            cutting.device.link.ask_cut(1, true);
            cutting.advance();
            if !paused_before {
                pause(&mut cutting);
                cutting.take_cut(&about);
            }
            // A worker that checked just before the pause still takes the messages of that step and the next.
            let (mut asks, mut replies) = (0, 0);
            while asks == replies && asks < 3 {
                cutting.push(Kind::Ask, walker::Message::Walk { left: 0, token: 3 }, 1);
                asks += 1;
                cutting.advance();
                cutting.device.link.drain(100, |_, _| replies += 1);
            }
            assert!(replies < asks, "{about}: workers go on by a clock that is wrong");
            assert!(!paused_before || !cutting.collect(), "{about}: a worker that stands still was cut");
            cutting.device.segment.clock().paused.store(0, Release);
            if paused_before {
                cutting.take_cut(&about);
            }
            cutting.wait("answers", |cutting| {
                cutting.device.link.drain(100, |header, _| replies += u32::from(header.kind() == Some(Kind::Reply)));
                replies >= asks
            });
            assert_eq!((cutting.timers(), replies), (1, asks), "{about}");
        }
    }
}
