//! Queues that are nearly full, and queues that would never drain.

use super::*;

#[test]
fn a_worker_whose_queue_is_full_says_so_until_it_has_drained() {
    for engine in ENGINES {
        let mut bench = Bench::new(engine, small(2));
        for talker in 0..10u64 {
            let message = talker::Message::Talk { rounds: 40, listeners: 9 };
            bench.push(Kind::Tell, talker::id(talker), 0, message);
            // Messages from outside wait in a ring kernel's inboxes too.
            (0..4).for_each(|_| bench.push(Kind::Tell, odd::id(1u64), 0, odd::Message::Work { rounds: 100_000 }));
        }
        bench.run_until_quiet();
        let throttles: u64 = bench.link.read().iter().map(|reading| reading.throttles).sum();
        assert!(throttles > 0, "{engine:?}: {:#?}", bench.link.read());
        wait_until(&mut bench, "it has drained", |bench| !bench.link.is_throttled());
        assert!((0..bench.link.ring_pairs()).all(|ring_pair| !bench.link.queue(ring_pair).is_throttled), "{engine:?}");
    }
}

#[test]
fn what_actors_send_beyond_all_bounds_becomes_dead_letters() {
    for workers in [1, 3] {
        let mut bench = Bench::new(Engine::Cpu, Shape { waiting_max: 200, ..small(workers) });
        let (rounds, listeners) = (100, 9);
        bench.push(Kind::Tell, talker::id(1u64), 0, talker::Message::Talk { rounds, listeners });
        bench.run_until_quiet();
        let letters = std::mem::take(&mut bench.answers);
        assert!(letters.iter().all(|(letter, _)| letter.reason() == Some(Reason::OutOfMemory)), "{letters:?}");
        let mut heard = 0;
        for listener in 0..u64::from(listeners) {
            let reply = bench.ask(listener::id(listener), listener::Message::Read).unwrap();
            let listener::Reply::Heard { heard: more, .. } = reply;
            heard += more;
        }
        assert_eq!(heard + letters.len() as u64, u64::from(rounds * listeners), "{workers} workers");
        assert!(heard >= 150 && letters.len() >= 100, "{heard} were heard");
    }
}
