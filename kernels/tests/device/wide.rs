//! Actors with several threads.

use super::*;

#[test]
fn a_wide_actor_does_the_same_with_any_number_of_threads() {
    let mut expected = None;
    for engine in ENGINES {
        let mut bench = Bench::new(engine, small(2));
        let mut replies = Vec::new();
        for key in 0..5u64 {
            let id = mixer::id(key);
            // A tell before each ask: two messages of one actor in a batch.
            bench.push(Kind::Tell, id, 0, mixer::Message::Fill { seed: key as u32 });
            replies.push(bench.ask(id, mixer::Message::Mix { rounds: 3 }));
            let whole = bench.ask(id, mixer::Message::Read);
            // The first iteration that faults divides by zero. The later ones have an index out of bounds.
            let at = key as u32 * 49;
            assert_eq!(bench.ask(id, mixer::Message::Spoil { at }), Err(Reason::FaultDivisionByZero), "{engine:?}");
            assert_eq!(bench.ask(id, mixer::Message::Read), whole, "{engine:?}: what a fault began is undone");
            replies.push(whole);
        }
        assert_eq!(expected.get_or_insert(replies.clone()), &replies, "{engine:?}");
        assert!(replies.iter().all(|reply| matches!(reply, Ok(mixer::Reply::Cells { any: false, .. }))));
    }
}

#[test]
#[ignore = "slow"]
fn wide_actors_with_messages_at_the_same_time_do_not_meet() {
    let mut expected = None;
    for engine in ENGINES {
        let mut bench = Bench::new(engine, Shape { inbox_slots: 256, ingress_slots: 256, ..small(2) });
        for round in 0..3u32 {
            for key in 0..24u64 {
                bench.push(Kind::Tell, mixer::id(key), 0, mixer::Message::Fill { seed: key as u32 + round });
                bench.push(Kind::Tell, mixer::id(key), 0, mixer::Message::Mix { rounds: 2 });
            }
        }
        bench.run_until_quiet();
        let replies: Vec<_> = (0..24u64).map(|key| bench.ask(mixer::id(key), mixer::Message::Read).unwrap()).collect();
        assert_eq!(expected.get_or_insert(replies.clone()), &replies, "{engine:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_block_of_1024_threads_runs_what_fewer_run() {
    let mut expected = None;
    // A sanitizer treats each GPU thread as a real thread, with megabytes of shadow memory. Fewer threads cover the
    // same cases.
    let widest = if sanitizer().is_empty() { 1024 } else { 256 };
    for engine in [Engine::Cpu, Engine::Emulated(32), Engine::Emulated(widest)] {
        let slots = 2048;
        let shape = Shape { inbox_slots: slots, ingress_slots: slots, egress_slots: slots, ..small(1) };
        let mut bench = Bench::new(engine, shape);
        // Enough messages for a batch of the whole block, with several per actor, for both narrow and wide actors.
        for number in 0..900u64 {
            bench.push(Kind::Tell, odd::id(number % 300), 0, odd::Message::Set { value: number as i64 });
            if number % 100 == 0 {
                bench.push(Kind::Tell, wall::id(number % 200), 0, wall::Message::Paint { seed: number as u32 });
            }
        }
        for talker in 0..30 {
            bench.push(Kind::Tell, talker::id(talker), 0, talker::Message::Talk { rounds: 5, listeners: 9 });
        }
        bench.run_until_quiet();
        let mut walls = Vec::new();
        for key in [0, 100u64] {
            walls.push(bench.ask(wall::id(key), wall::Message::Read));
            for at in [0, 31, 32, 1023, 1024, 2499] {
                let cracked = bench.ask(wall::id(key), wall::Message::Crack { at });
                assert_eq!(cracked, Err(Reason::FaultDivisionByZero), "{engine:?}: the first to fault is {at}");
            }
            walls.push(bench.ask(wall::id(key), wall::Message::Read));
        }
        assert!(walls[0] == walls[1] && walls[2] == walls[3] && walls[0] != walls[2], "{engine:?}: {walls:?}");
        assert_eq!(expected.get_or_insert(walls.clone()), &walls, "{engine:?}");
        for number in [0, 1, 150, 299u64] {
            let value = number as i64 + 600;
            let reply = bench.ask(odd::id(number), odd::Message::Read).unwrap();
            assert_eq!(reply, odd::Reply::Value { value, ticks: 0 }, "{engine:?}: the last of three");
        }
        for listener in 0..9u64 {
            let reply = bench.ask(listener::id(listener), listener::Message::Read).unwrap();
            assert_eq!(reply, listener::Reply::Heard { heard: 150, out_of_order: 0 }, "{engine:?}");
        }
    }
}
