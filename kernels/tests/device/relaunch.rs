//! The kernel that returns. `../checkpoint/relaunch.rs` tests it with cuts and restores.

use std::sync::atomic::Ordering::Relaxed;

use ringhold_kernels::clock_map::Options;
use ringhold_kernels::ring_kernel::relaunch;

use super::*;

/// Counts numbered messages, each of which takes some time.
#[ringhold::actor]
pub mod grinder {
    pub struct State {
        pub next: u32,
        pub out_of_order: u32,
        pub dust: u32,
    }

    pub enum Message {
        /// With `left`, it sends the next one itself.
        Grind {
            number: u32,
            rounds: u32,
            left: u32,
        },
        Stop,
        Read,
    }

    pub enum Reply {
        Ground { next: u32, out_of_order: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Grind { number, rounds, left } => {
                for _round in 0..rounds {
                    state.dust = (state.dust ^ state.dust >> 15).wrapping_mul(0x2c1b_3c6d).wrapping_add(1);
                }
                state.out_of_order += (number != state.next) as u32;
                state.next = number + 1;
                if left > 0 {
                    ctx.send(ctx.id(), Message::Grind { number: number + 1, rounds, left: left - 1 });
                }
            }
            Message::Stop => ctx.stop(),
            Message::Read => ctx.reply(Reply::Ground { next: state.next, out_of_order: state.out_of_order }),
        }
    }
}

fn bench() -> Bench {
    bench_with(64)
}

/// Tests with the same number of threads per block share a compiled kernel, and its clock.
fn bench_with(threads: u32) -> Bench {
    let mut registry = Registry::new();
    registry.register::<grinder::Actor>().unwrap().register::<odd::Actor>().unwrap();
    registry.register::<listener::Actor>().unwrap().register::<mixer::Actor>().unwrap();
    let shape = Shape { workers: 2, ..Shape::default() };
    let mut bench = Bench::of(Engine::Returning(threads), shape, registry, &Owners::all_here(2));
    wait_until_idle(&mut bench);
    bench
}

/// Waits until the kernel has returned, and the host has counted a pass for it. Before that pass, the host may still take a sample
/// of the clock, or launch the kernel again to correct it.
fn wait_until_idle(bench: &mut Bench) {
    let mut returned = None;
    wait_until(bench, "the kernel does not return", |bench| {
        let launch = launches(bench);
        let now = relaunch::is_idle(&bench.segment).then(|| (launch, bench.segment.kernel().passes.load(Relaxed)));
        let before = std::mem::replace(&mut returned, now);
        before.zip(now).is_some_and(|(before, now)| before.0 == now.0 && before.1 < now.1)
    });
}

fn launches(bench: &Bench) -> u64 {
    bench.segment.kernel().launches.load(Relaxed)
}

fn finished(bench: &Bench) -> u64 {
    bench.link.read().iter().map(|reading| reading.finished).sum()
}

#[test]
#[ignore = "slow"]
fn an_idle_device_has_heartbeats_and_no_kernel_until_a_message_or_a_timer_is_due() {
    let mut bench = bench();
    bench.ask(odd::id(1u64), odd::Message::TickIn { us: 3_600_000_000 }).unwrap();
    wait_until_idle(&mut bench);
    let (before, beat_us) = (launches(&bench), bench.link.read()[1].beat_us);
    wait_until(&mut bench, "no heartbeat", |bench| bench.link.read()[1].beat_us > beat_us + 300_000);
    bench.run_until_quiet();
    assert_eq!(launches(&bench), before, "a distant timer needs no kernel");

    let began = Instant::now();
    bench.ask(odd::id(2u64), odd::Message::TickAt { us: 700_000, key: 3 }).unwrap();
    wait_until(&mut bench, "the timer does not fire", |bench| finished(bench) == 3);
    assert!(began.elapsed() >= Duration::from_millis(690));
    assert_eq!(bench.ask(odd::id(3u64), odd::Message::Read).unwrap(), odd::Reply::Value { value: 0, ticks: 1 });

    wait_until_idle(&mut bench);
    bench.answers.clear();
    bench.relaunch();
    let reasons: Vec<_> = bench.answers.iter().map(|(header, _)| header.reason()).collect();
    assert_eq!(reasons, [Some(Reason::Stopping)], "a stop launches it too, and gives up the distant timer");
}

/// As when a laptop has slept.
#[test]
#[ignore = "slow"]
fn a_clock_that_has_jumped_while_the_device_was_idle_is_never_used() {
    let mut bench = bench_with(1);
    let Running::Kernel { program, .. } = &bench.running else { unreachable!() };
    let program = program.clone();
    let us = || std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros() as u64;
    bench.ask(odd::id(1u64), odd::Message::TickIn { us: 1_800_000_000 }).unwrap();
    for ahead_ns in [3_600_000_000_000, 0] {
        wait_until_idle(&mut bench);
        let samples = bench.clock().unwrap().samples;
        std::thread::sleep(Duration::from_nanos(Options::default().age_max_ns()));
        assert!(bench.clock().is_some_and(|clock| clock.samples == samples && !clock.paused));
        program.set_clock_ahead_ns(ahead_ns);
        let before = us();
        bench.push(Kind::Ask, odd::id(1u64), 1, odd::Message::Read);
        bench.run_until_quiet();
        let (header, payload) = bench.last_answer();
        assert_eq!(Plain::from_bytes(&payload), Some(odd::Reply::Value { value: 0, ticks: 0 }));
        assert!((before - 60_000_000..us() + 60_000_000).contains(&Hlc(header.hlc).us()), "{header:?}");
    }
}

/// Each handler takes longer than a launch may, so a launch runs at most one message of an actor.
#[test]
#[ignore = "slow"]
fn slow_messages_are_spread_over_launches_and_keep_their_order() {
    const COUNT: u32 = 20;
    const ROUNDS: u32 = 8_000_000;
    let mut bench = bench();
    bench.segment.kernel().launch_ns.store(3_000_000, Relaxed);
    let (id, ground) = (grinder::id(1u64), |next| Ok(grinder::Reply::Ground { next, out_of_order: 0 }));

    // In one batch, in the middle of which the actor begins again.
    let before = launches(&bench);
    for number in 0..COUNT {
        if number == 5 {
            bench.push(Kind::Tell, id, 0, grinder::Message::Stop);
        }
        let number = if number < 5 { number } else { number - 5 };
        bench.push(Kind::Tell, id, 0, grinder::Message::Grind { number, rounds: ROUNDS, left: 0 });
    }
    assert_eq!(bench.ask(id, grinder::Message::Read), ground(COUNT - 5));
    assert!(launches(&bench) - before >= u64::from(COUNT), "{}", launches(&bench) - before);

    // One at a time, from the worker's queue.
    let before = launches(&bench);
    bench.push(Kind::Tell, id, 0, grinder::Message::Grind { number: COUNT - 5, rounds: ROUNDS, left: COUNT - 1 });
    bench.run_until_quiet();
    assert!(launches(&bench) - before >= u64::from(COUNT), "{}", launches(&bench) - before);
    assert_eq!(bench.ask(id, grinder::Message::Read), ground(2 * COUNT - 5));
    assert_eq!(finished(&bench), u64::from(2 * COUNT + 3));
}

/// The supervisor must blame only the worker that holds the launch up.
#[test]
#[ignore = "slow"]
fn a_busy_worker_that_waits_for_the_next_launch_has_heartbeats_and_no_actor_in_hand() {
    let mut bench = bench();
    let owners = bench.link.owners().clone();
    let [busy, slow] = [0, 1].map(|worker| grinder::id((0u64..).find(|key| owners.of(Key(*key)) == worker).unwrap()));
    bench.push(Kind::Tell, busy, 0, grinder::Message::Grind { number: 0, rounds: 1_000_000, left: u32::MAX });
    wait_until(&mut bench, "not busy", |bench| bench.link.read()[0].hand_type != 0);
    let (mut seen, mut last) = (0, None);
    while seen < 5 {
        let before = bench.link.read()[1].finished;
        bench.push(Kind::Tell, slow, 0, grinder::Message::Grind { number: 0, rounds: 400_000_000, left: 0 });
        wait_until(&mut bench, "a handler does not end", |bench| {
            let (launch, reading) = (launches(bench), bench.link.read()[0]);
            let now = (launch, reading.finished, reading.beat_us);
            let beats =
                last.replace(now).is_some_and(|last: (_, _, _)| (last.0, last.1) == (now.0, now.1) && last.2 < now.2);
            seen += u32::from(beats && reading.pulse == Pulse::Busy && reading.hand_type == 0);
            bench.link.read()[1].finished > before
        });
        assert!(before < 20, "the waiting worker looks stalled");
    }
    bench.link.stop_at_once();
    let Running::Kernel { host, .. } = &mut bench.running else { unreachable!() };
    host.take().unwrap().join().unwrap();
}

#[test]
#[ignore = "slow"]
fn an_interrupted_sweep_reaches_each_wide_actor_once() {
    const ACTORS: u64 = 24;
    let run = |bench: &mut Bench| {
        (0..ACTORS).for_each(|key| bench.push(Kind::Tell, mixer::id(key), 0, mixer::Message::Fill { seed: 1 }));
        for shard in 0..ringhold_actor::id::SHARDS {
            let to = ActorId::new(mixer::Actor::TYPE, Key::of_broadcast(shard));
            bench.push(Kind::Every, to, 0, mixer::Message::Mix { rounds: 100 });
        }
        Vec::from_iter((0..ACTORS).map(|key| bench.ask(mixer::id(key), mixer::Message::Read).unwrap()))
    };
    let mut bench = bench();
    bench.segment.kernel().launch_ns.store(3_000_000, Relaxed);
    assert_eq!(run(&mut bench), run(&mut Bench::new(Engine::Cpu, Shape::default())));
}
