//! Actors that keep themselves busy can be stopped, on every engine.

use super::*;

/// Stops an actor, and returns how many of its messages to itself do not run. The node's `asks` flag stays set
/// meanwhile.
pub fn stop(bench: &mut Bench, id: ActorId, frees: bool) -> Result<u64, Reason> {
    bench.segment.node().asks.store(1, Release);
    let from = ActorId::new(Default::default(), Key(78));
    let order = Header::new(Kind::Inspect, id, from, 4, Hlc(0)).with_reason(Reason::Stopped);
    while bench.link.push(&order, &u32::from(frees).to_le_bytes()).is_err() {
        bench.step_one();
        bench.collect();
    }
    wait_until(bench, "no answer", |bench| {
        (0..100).for_each(|_| _ = bench.step_one());
        bench.collect();
        bench.answers.iter().any(|(header, _)| header.to() == from)
    });
    bench.segment.node().asks.store(0, Release);
    let at = bench.answers.iter().position(|(header, _)| header.to() == from).unwrap();
    let (header, payload) = bench.answers.remove(at);
    match header.kind() {
        Some(Kind::Inspected) => Ok(u64::from_le_bytes(payload.try_into().unwrap())),
        _ => Err(header.reason().unwrap()),
    }
}

/// Takes the dead letters that were collected.
fn letters(bench: &mut Bench) -> Vec<(ActorId, Option<Reason>)> {
    let letters = bench.answers.extract_if(.., |(header, _)| header.kind() == Some(Kind::DeadLetter));
    letters.map(|(header, _)| (header.to(), header.reason())).collect()
}

#[test]
fn an_actor_that_messages_itself_is_stopped_with_its_state_or_without_it() {
    for engine in ENGINES {
        let mut bench = Bench::new(engine, small(2));
        let (busy, other) = (circle::id(0u64), odd::id(0u64));
        // The actor sends only to itself, forever: four messages at a time, or more than any queue should hold.
        for (double, frees) in [(2, false), (7, true)] {
            let finished = |bench: &Bench| bench.link.read().iter().map(|r| r.finished).sum::<u64>();
            let before = finished(&bench);
            let token = circle::Message::Token { left: u32::MAX, double, members: 1 };
            bench.push(Kind::Tell, busy, 0, token);
            bench.push(Kind::Tell, other, 0, odd::Message::Set { value: 7 });
            wait_until(&mut bench, "not busy", |bench| {
                (0..100).for_each(|_| _ = bench.step_one());
                bench.collect();
                finished(bench) > before + 1_000
            });
            assert_eq!(stop(&mut bench, busy, frees), Ok(1 << double), "{engine:?}");
            bench.run_until_quiet();
            assert_eq!(letters(&mut bench), vec![(busy, Some(Reason::Stopped)); 1 << double], "{engine:?}");
            let actors = bench.link.read().iter().map(|r| r.actors).sum::<u64>();
            assert_eq!(actors, if frees { 1 } else { 2 }, "{engine:?}");
        }
        assert_eq!(bench.ask(other, odd::Message::Read).unwrap(), odd::Reply::Value { value: 7, ticks: 0 });
    }
}

#[test]
fn timers_that_an_actor_has_set_for_itself_end_with_it_and_no_others() {
    for engine in ENGINES {
        let mut bench = Bench::new(engine, small(1));
        let (own, other) = (odd::id(1u64), odd::id(2u64));
        for us in [70_000_000, 60_000_000, 80_000_000] {
            bench.ask(own, odd::Message::TickIn { us }).unwrap();
            bench.ask(own, odd::Message::TickAt { us, key: 2 }).unwrap();
            bench.ask(other, odd::Message::TickIn { us }).unwrap();
        }
        bench.ask(own, odd::Message::Set { value: 3 }).unwrap();
        bench.answers.clear();
        assert_eq!(stop(&mut bench, own, false), Ok(3), "{engine:?}");
        bench.run_until_quiet();
        assert_eq!(letters(&mut bench), vec![(own, Some(Reason::Stopped)); 3], "{engine:?}");
        assert_eq!(bench.link.read()[0].timers, 6, "{engine:?}: those for another, and another's");
        assert_eq!(bench.ask(own, odd::Message::Read).unwrap(), odd::Reply::Value { value: 3, ticks: 0 });
        assert_eq!(stop(&mut bench, own, true), Ok(0));
        assert_eq!(stop(&mut bench, own, true), Err(Reason::NoActor), "{engine:?}");
        assert_eq!(bench.ask(own, odd::Message::Read).unwrap(), odd::Reply::Value { value: 0, ticks: 0 });
    }
}
