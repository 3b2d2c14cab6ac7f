//! The data that survives the host of a device, and the handling of everything else.

use super::*;

#[test]
fn timers_that_wait_when_a_worker_ends_become_dead_letters() {
    let mut bench = Bench::new(Engine::Cpu, small(1));
    bench.ask(odd::id(9u64), odd::Message::TickIn { us: 50_000 }).unwrap();
    bench.answers.clear();
    bench.link.stop();
    assert!(!bench.worker().may_end(true), "it has letters to hand over first");
    let idle = bench.step_one();
    assert!(bench.worker().may_end(idle));
    bench.collect();
    let reasons: Vec<_> = bench.answers.iter().map(|(header, _)| (header.kind(), header.reason())).collect();
    assert_eq!(reasons, [(Some(Kind::DeadLetter), Some(Reason::Stopping))]);
}

#[test]
fn timers_that_wait_when_a_kernel_ends_become_dead_letters() {
    for threads in [1, 64] {
        let mut bench = Bench::new(Engine::Emulated(threads), small(2));
        let keys = 0..40u64;
        for key in keys.clone() {
            bench.ask(odd::id(key), odd::Message::TickAt { us: 60_000_000, key: key + 1_000 }).unwrap();
        }
        bench.answers.clear();
        // More messages than the rings hold, so the kernel must wait for the node before it exits.
        bench.relaunch();
        let mut given_up: Vec<_> = bench.answers.iter().map(|(h, _)| (h.kind(), h.reason(), h.to().key.0)).collect();
        given_up.sort_by_key(|(.., key)| *key);
        let expected = keys.map(|key| (Some(Kind::DeadLetter), Some(Reason::Stopping), key + 1_000));
        assert_eq!(given_up, expected.collect::<Vec<_>>(), "{threads}");
        assert_eq!(bench.link.read().iter().map(|r| r.timers).sum::<u64>(), 0);
    }
}

#[test]
fn what_lies_in_the_ingress_ring_outlives_the_host() {
    let mut bench = Bench::new(Engine::Cpu, small(2));
    for number in 0..10u64 {
        bench.push(Kind::Tell, odd::id(number), 0, odd::Message::Set { value: 7 });
    }
    bench.crash();
    bench.run_until_quiet();
    assert_eq!(bench.link.read().iter().map(|r| r.actors).sum::<u64>(), 10);
    bench.crash();
    // The state is lost, so it reads as zero.
    assert_eq!(bench.ask(odd::id(3u64), odd::Message::Read).unwrap(), odd::Reply::Value { value: 0, ticks: 0 });
}

#[test]
#[ignore = "slow"]
fn a_device_that_ended_in_order_is_followed_by_another_on_the_same_rings() {
    for engine in ENGINES {
        let mut bench = Bench::new(engine, small(2));
        for round in 0..3u64 {
            // More than the rings hold, so that the next device begins in the middle of a lap.
            for number in 0..50 {
                bench.ask(odd::id(number), odd::Message::Set { value: round as i64 + 1 }).unwrap();
            }
            assert_eq!(bench.link.read().iter().map(|r| r.actors).sum::<u64>(), 50, "{engine:?}");
            bench.relaunch();
            assert_eq!(bench.ask(odd::id(3u64), odd::Message::Read).unwrap(), odd::Reply::Value { value: 0, ticks: 0 });
        }
    }
}

#[test]
fn what_a_host_had_begun_is_not_begun_again() {
    let mut bench = Bench::new(Engine::Cpu, small(1));
    bench.push(Kind::Tell, odd::id(1u64), 0, odd::Message::Set { value: 7 });
    bench.push(Kind::Tell, odd::id(2u64), 0, odd::Message::Set { value: 7 });
    // As if the host had died while it ran the first message.
    bench.segment.worker(0).ingress.0.begun.store(1, Release);
    let mut waiting = vec![];
    bench.link.for_each_waiting(|header, _| waiting.push(header.to().key.0));
    assert_eq!(waiting, [2]);
    bench.crash();
    bench.run_until_quiet();
    assert_eq!(bench.ask(odd::id(1u64), odd::Message::Read).unwrap(), odd::Reply::Value { value: 0, ticks: 0 });
    assert_eq!(bench.ask(odd::id(2u64), odd::Message::Read).unwrap(), odd::Reply::Value { value: 7, ticks: 0 });
}

#[test]
fn a_worker_that_was_idle_is_not_while_a_handler_runs() {
    use ringhold_kernels::telemetry::Pulse;
    let mut bench = Bench::new(Engine::Emulated(1), small(1));
    bench.ask(odd::id(1u64), odd::Message::Read).unwrap();
    assert_eq!(bench.link.read()[0].pulse, Pulse::Idle);
    bench.push(Kind::Tell, odd::id(1u64), 0, odd::Message::Work { rounds: 100_000_000 });
    let (began, mut busy) = (Instant::now(), Vec::new());
    loop {
        let reading = bench.link.read()[0];
        if reading.pulse == Pulse::Busy && reading.hand_type == odd::Actor::TYPE.0 {
            busy.push(reading.beat_us);
        }
        if reading.finished == 2 {
            break;
        }
        assert!(began.elapsed() < Duration::from_secs(120), "{reading:?}");
        std::thread::sleep(Duration::from_millis(1));
    }
    // This is how a supervisor tells a hung worker from an idle one.
    assert!(busy.len() > 10, "it was seen with the message in hand {} times", busy.len());
    assert_eq!(busy[busy.len() / 2], busy[busy.len() - 2], "nothing was finished, and no beat came");
}

#[test]
fn a_kernel_that_is_to_end_at_once_leaves_what_it_has_in_hand() {
    for threads in [1, 64] {
        let mut bench = Bench::new(Engine::Emulated(threads), small(2));
        for start in 0..50u64 {
            let token = circle::Message::Token { left: u32::MAX, double: 0, members: 97 };
            bench.push(Kind::Tell, circle::id(start), 0, token);
        }
        bench.push(Kind::Tell, odd::id(1u64), 0, odd::Message::TickIn { us: 60_000_000 });
        wait_until(&mut bench, "not begun", |bench| {
            let readings = bench.link.read();
            let timers: u64 = readings.iter().map(|r| r.timers).sum();
            timers > 0 && readings.iter().all(|r| r.finished > 1000 && r.hand_type != 0)
        });
        bench.link.stop_at_once();
        let Running::Kernel { host, .. } = &mut bench.running else { unreachable!("it is an emulated device") };
        let host = host.take().unwrap();
        wait_until(&mut bench, "it does not end", |_| host.is_over());
        host.join().unwrap();
        // The node gets the same information as if the host had been killed: which actor was running, and which
        // messages are unaccounted for.
        let readings = bench.link.read();
        assert!(readings.iter().all(|r| r.pulse != Pulse::Stopped), "{readings:?}");
        assert!(
            readings.iter().any(|r| r.pulse == Pulse::Busy && r.hand_type == circle::Actor::TYPE.0),
            "{readings:?}"
        );
        let begun: u64 = readings.iter().map(|r| r.accepted + r.sent).sum();
        let finished: u64 = readings.iter().map(|r| r.finished_published).sum();
        assert!(begun > finished, "{begun} were begun, and {finished} finished");
        assert_eq!(readings.iter().map(|r| r.timers).sum::<u64>(), 1);
        // Another host takes over, with none of that state.
        bench.link.begin_term();
        let Running::Kernel { program, host } = &mut bench.running else { unreachable!("it is an emulated device") };
        *host = Some(program.start(&bench.segment, bench.bells.node.clone()).unwrap());
        assert_eq!(bench.ask(odd::id(1u64), odd::Message::Read).unwrap(), odd::Reply::Value { value: 0, ticks: 0 });
    }
}
