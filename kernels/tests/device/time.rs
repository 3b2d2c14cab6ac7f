//! Timers, clocks and stamps.

use super::*;

#[test]
fn a_timer_for_an_actor_of_another_worker_fires_where_nothing_else_happens() {
    for engine in ENGINES.into_iter().filter(|engine| *engine != Engine::Cpu) {
        let mut bench = Bench::new(engine, small(4));
        for key in 0..8u64 {
            bench.ask(odd::id(key), odd::Message::TickAt { us: 50_000, key: key + 100 }).unwrap();
        }
        std::thread::sleep(Duration::from_millis(80));
        bench.run_until_quiet();
        for key in 0..8u64 {
            let reply = bench.ask(odd::id(key + 100), odd::Message::Read).unwrap();
            assert_eq!(reply, odd::Reply::Value { value: 0, ticks: 1 }, "{engine:?}");
        }
        let readings = bench.link.read();
        assert_eq!(readings.iter().map(|r| (r.sent, r.timers)).fold((0, 0), |a, b| (a.0 + b.0, a.1 + b.1)), (8, 0));
    }
}

#[test]
fn a_timer_fires_not_before_its_time() {
    let mut bench = Bench::new(Engine::Cpu, small(1));
    let id = odd::id(9u64);
    bench.ask(id, odd::Message::TickIn { us: 50_000 }).unwrap();
    let due = bench.now_us + 50_000;
    assert!(
        {
            let now = bench.now_us;
            bench.worker().step(now)
        }
        .next_timer_us
        .is_some_and(|at| at <= due)
    );
    assert_eq!(bench.ask(id, odd::Message::Read).unwrap(), odd::Reply::Value { value: 0, ticks: 0 });
    bench.now_us = due;
    bench.run_until_quiet();
    assert_eq!(bench.ask(id, odd::Message::Read).unwrap(), odd::Reply::Value { value: 0, ticks: 1 });
}

#[test]
#[ignore = "slow"]
fn timers_of_an_idle_kernel_fire_in_their_order_and_not_before_their_time() {
    for threads in [1, 64] {
        let mut bench = Bench::new(Engine::Emulated(threads), small(2));
        let waiting = |bench: &mut Bench| bench.link.read().iter().map(|r| r.timers).sum::<u64>();
        let began = Instant::now();
        for key in 0..6u64 {
            // The later timer is set first, so that the final value shows the order.
            bench.ask(odd::id(key), odd::Message::SetIn { us: 2_000_000, value: 4 }).unwrap();
            bench.ask(odd::id(key), odd::Message::SetIn { us: 1_000_000, value: 2 }).unwrap();
        }
        // On a busy machine the first timers may have fired by now. The checks below still apply.
        wait_until(&mut bench, "not all wait", |bench| {
            waiting(bench) == 12 || began.elapsed() > Duration::from_millis(900)
        });
        for (left, after) in [(11, 1_000), (5, 2_000)] {
            wait_until(&mut bench, "no timer fires", |bench| waiting(bench) <= left);
            assert!(began.elapsed() >= Duration::from_millis(after), "{threads}: after {:?}", began.elapsed());
        }
        wait_until(&mut bench, "a timer does not fire", |bench| waiting(bench) == 0);
        bench.run_until_quiet();
        for key in 0..6u64 {
            let reply = bench.ask(odd::id(key), odd::Message::Read).unwrap();
            assert_eq!(reply, odd::Reply::Value { value: 4, ticks: 0 }, "{threads}");
        }
    }
}

#[test]
fn a_kernel_tells_its_hosts_time() {
    let mut bench = Bench::new(Engine::Emulated(1), small(1));
    let began = Instant::now();
    let known = loop {
        if let Some(known) = bench.segment.clock().read()
            && !known.paused
        {
            break known;
        }
        assert!(began.elapsed() < Duration::from_secs(20), "no mapping: {:?}", bench.segment.clock().read());
        std::thread::sleep(Duration::from_millis(1));
    };
    assert!(known.samples > 0 && known.mapping.error_ns < 10_000_000, "{known:?}");
    let us = || std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros() as u64;
    let before = us();
    bench.push(Kind::Ask, odd::id(1u64), 1, odd::Message::Read);
    bench.run_until_quiet();
    let (header, _) = bench.answers.pop().unwrap();
    let (at, slack) = (Hlc(header.hlc).us(), 20_000);
    assert!(before - slack <= at && at <= us() + slack, "the reply was stamped {at}, asked for at {before}");
}

#[test]
#[ignore = "slow"]
fn a_device_whose_clock_is_paused_stands_still_and_is_not_stalled() {
    for threads in [1, 64] {
        // On a busy machine the host itself finds that the clock is wrong, and resumes the device after recalibrating
        // it.
        let tried = (0..20).find(|_| stands_still_while_its_clock_is_paused(threads));
        assert!(tried.is_some(), "{threads}: the host has paused the device itself each time");
    }
}

/// Returns false if the host interfered.
fn stands_still_while_its_clock_is_paused(threads: u32) -> bool {
    let mut bench = Bench::new(Engine::Emulated(threads), small(1));
    bench.push(Kind::Ask, odd::id(1u64), 0, odd::Message::Set { value: 7 });
    bench.run_until_quiet();
    let (before, _) = bench.last_answer();
    let pauses = |bench: &Bench| bench.clock().map_or(0, |clock| clock.pauses);
    let own = pauses(&bench);
    let pause = |bench: &mut Bench| {
        // Pause the clock, as the host does when it finds that the clock is wrong.
        bench.segment.clock().paused.store(1, Release);
        let pass = bench.segment.kernel().passes.load(Acquire);
        wait_until(bench, "no pass", |bench| bench.segment.kernel().passes.load(Acquire) > pass + 10);
    };
    pause(&mut bench);
    // More than the inbox takes from outside, so that the ingress block waits too, and no more than the ring holds.
    let asked = 16;
    for ticket in 1..=asked {
        bench.push(Kind::Ask, odd::id(1u64), ticket, odd::Message::Read);
    }
    wait_until(&mut bench, "not busy", |bench| bench.link.read()[0].pulse == Pulse::Busy || pauses(bench) != own);
    let (began, mut last) = (Instant::now(), bench.link.read()[0]);
    // The supervisor's rule: a busy worker is healthy as long as one of these values changes.
    while began.elapsed() < Duration::from_secs(1) {
        wait_until(&mut bench, "not well", |bench| bench.link.read()[0].beat_us > last.beat_us);
        let (now, collected) = (bench.link.read()[0], bench.collect());
        if pauses(&bench) != own {
            return false;
        }
        assert_eq!(now.pulse, Pulse::Busy, "{threads}: {now:?}");
        assert!(now.finished == 1 && collected == 0, "{threads}: something was handled: {now:?}");
        last = now;
    }
    // But not forever: a host that no longer synchronizes the clock is hung.
    let mut still = Instant::now();
    wait_until(&mut bench, "still well", |bench| {
        let now = bench.link.read()[0].beat_us;
        if now != last.beat_us {
            (last.beat_us, still) = (now, Instant::now());
        }
        still.elapsed() > Duration::from_millis(500) || pauses(bench) != own
    });
    if pauses(&bench) != own {
        return false;
    }

    bench.answers.clear();
    // The device resumes with the host's next mapping.
    bench.segment.clock().paused.store(0, Release);
    wait_until(&mut bench, "no answer", |bench| {
        bench.collect();
        bench.answers.len() as u64 == asked
    });
    let stamps = bench.answers.iter().map(|(header, _)| header.hlc);
    let stamps: Vec<u64> = [before.hlc].into_iter().chain(stamps).collect();
    assert!(stamps.is_sorted_by(|a, b| a < b), "{threads}: {stamps:?}");

    // A device that is asked to stop finishes its messages, even if its clock is never corrected.
    pause(&mut bench);
    bench.answers.clear();
    bench.push(Kind::Ask, odd::id(1u64), 1, odd::Message::Read);
    bench.relaunch();
    assert_eq!(bench.answers.len(), 1);
    assert_eq!(bench.ask(odd::id(1u64), odd::Message::Read).unwrap(), odd::Reply::Value { value: 0, ticks: 0 });
    true
}

#[test]
#[ignore = "slow"]
fn a_clock_that_is_set_pauses_the_device_until_it_is_known_again() {
    // A unique shape, so that no other test's device shares this clock.
    let mut bench = Bench::new(Engine::Emulated(32), Shape { inbox_slots: 32, ..small(1) });
    let Running::Kernel { program, .. } = &bench.running else { unreachable!("it is an emulated device") };
    let program = program.clone();
    let mut last = 0;
    let mut ask = |bench: &mut Bench| {
        bench.push(Kind::Ask, odd::id(1u64), 1, odd::Message::Read);
        wait_until(bench, "no answer", |bench| bench.collect() > 0);
        let (header, _) = bench.last_answer();
        assert!(header.hlc > last, "time ran back from {last} to {}", header.hlc);
        last = header.hlc;
        let wall_us = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros() as u64;
        Hlc(header.hlc).us().abs_diff(wall_us)
    };
    wait_until(&mut bench, "no mapping", |bench| bench.clock().is_some_and(|clock| !clock.paused));
    // Retries if the machine was busy between the stamp and the reading of the clock.
    let began = Instant::now();
    while ask(&mut bench) > 20_000 {
        assert!(began.elapsed() < Duration::from_secs(60), "{:?}", bench.clock());
    }
    for (pauses, ahead_ns) in [-5_000_000_000, 1_500_000_000, 0].into_iter().enumerate() {
        program.set_clock_ahead_ns(ahead_ns);
        let began = Instant::now();
        while bench.clock().is_some_and(|clock| clock.pauses as usize <= pauses || clock.paused) {
            ask(&mut bench);
            assert!(began.elapsed() < Duration::from_secs(60), "set by {ahead_ns} ns: {:?}", bench.clock());
        }
        // Before it was paused, the device may have reported a time in the future. Its clock then stands still until
        // that time.
        while ask(&mut bench) > 20_000 {
            assert!(began.elapsed() < Duration::from_secs(60), "set by {ahead_ns} ns: {:?}", bench.clock());
        }
    }
}

#[test]
#[ignore = "slow"]
fn stamps_follow_causality() {
    for engine in ENGINES {
        let mut bench = Bench::new(engine, small(2));
        let mut last = Hlc(0);
        for number in 0..100u64 {
            bench.ask(odd::id(number % 7), odd::Message::Set { value: 1 }).unwrap();
            bench.push(Kind::Ask, odd::id(number % 7), 1, odd::Message::Read);
            bench.run_until_quiet();
            while bench.collect() > 0 {}
            let (header, _) = bench.answers.pop().unwrap();
            if number % 7 == 0 {
                assert!(Hlc(header.hlc) > last);
                last = Hlc(header.hlc);
            }
        }
    }
}
