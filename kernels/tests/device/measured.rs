//! A device's reports about its own work and about traced messages. They are the same on a CPU and in a ring kernel.

use std::collections::{HashMap, HashSet};

use ringhold_kernels::trace::{Event, Handled, Reader};

use super::*;

/// Runs a traced message. Returns the device's events for that message and for the messages that it causes.
fn traced(bench: &mut Bench, header: Header, message: impl Plain) -> Vec<Event> {
    let header = header.traced(0);
    assert_eq!(header.hops(), Some(0));
    while bench.link.push(&header, &message.to_bytes()).is_err() {
        bench.step_one();
    }
    bench.run_until_quiet();
    let mut events = Vec::new();
    Reader::default().read(&bench.segment, |event| events.push(event));
    events
}

fn handled(events: &[Event]) -> Vec<Handled> {
    events.iter().filter_map(|event| if let Event::Handled(handled) = event { Some(*handled) } else { None }).collect()
}

#[test]
fn a_traced_message_is_followed_through_the_device() {
    for engine in ENGINES {
        let mut bench = Bench::new(engine, small(2));
        let stamp = Hlc::at_us(900_000);
        let header = |to, len| Header::new(Kind::Tell, to, ActorId::new(Default::default(), Key(5)), len, stamp);
        let first = header(circle::id(3u64), circle::Message::SIZE);
        let events = traced(&mut bench, first, circle::Message::Token { left: 4, double: 2, members: 7 });
        // The token doubles twice, and its four copies make two more hops.
        let runs = handled(&events);
        assert_eq!(runs.len(), 1 + 2 + 4 + 4 + 4, "{engine:?}: {events:?}");
        let by_span: HashMap<u64, Handled> = runs.iter().map(|run| (run.span, *run)).collect();
        let root = by_span[&first.span()];
        assert_eq!((root.to, root.sent, root.asked, root.fault), (first.to(), stamp, false, false), "{engine:?}");
        let mut led_to = HashSet::new();
        for event in &events {
            if let Event::Sent { span, cause, later } = event {
                assert!(by_span.contains_key(cause) && by_span.contains_key(span) && !later, "{engine:?}");
                assert!(
                    by_span[span].sent > by_span[cause].sent,
                    "{engine:?}: an effect is stamped later than its cause"
                );
                assert!(led_to.insert(*span), "{engine:?}: each has one cause");
            }
        }
        assert_eq!(led_to.len(), runs.len() - 1, "{engine:?}: all but the first");
        assert!(runs.iter().all(|run| run.begun_ns <= run.ended_ns), "{engine:?}");

        let asked = header(odd::id(5u64), odd::Message::SIZE).with_kind(Kind::Ask);
        let runs = handled(&traced(&mut bench, asked, odd::Message::Divide { by: 0 }));
        let run = runs.last().unwrap();
        assert_eq!((run.span, run.asked, run.fault), (asked.span(), true, true), "{engine:?}");
        assert_eq!(bench.ask(odd::id(5u64), odd::Message::Read), Ok(odd::Reply::Value { value: 0, ticks: 0 }));
    }
}

#[test]
fn messages_that_go_on_for_ever_are_traced_for_a_while() {
    for engine in ENGINES {
        let mut bench = Bench::new(engine, small(1));
        let from = ActorId::new(Default::default(), Key(5));
        let header = Header::new(Kind::Tell, circle::id(0u64), from, circle::Message::SIZE, Hlc::at_us(900_000));
        let events = traced(&mut bench, header, circle::Message::Token { left: 200, double: 0, members: 3 });
        assert_eq!(handled(&events).len(), 1 + usize::from(ringhold_actor::message::HOPS_MAX), "{engine:?}");
        assert_eq!(bench.link.read()[0].finished, 201, "{engine:?}");
    }
}

#[test]
fn some_messages_are_timed_and_count_for_all() {
    for engine in ENGINES {
        let mut bench = Bench::new(engine, small(1));
        if engine == Engine::Cpu {
            let clock = bench.segment.host_clock();
            bench.worker().time_by(clock);
            bench.now_us = ringhold_actor::clock::Clock::now_us(&clock);
        }
        for _ in 0..50 {
            bench.push(Kind::Tell, odd::id(1u64), 0, odd::Message::Work { rounds: 20_000 });
        }
        bench.run_until_quiet();
        bench.ask(odd::id(1u64), odd::Message::Read).unwrap();
        let (timings, reading) = (bench.link.timings(), bench.link.read()[0]);
        let (waits, handlers) = (timings.waits.count(), timings.handlers.count());
        assert!(waits == handlers && (1..=51).contains(&handlers), "{engine:?}: {timings:?}");
        let slowest = timings.handlers.quantile(0.99).unwrap();
        assert!(slowest > Duration::from_micros(2), "{engine:?}: {slowest:?}");
        assert!(bench.link.type_counts()[3].busy_ns > 0 && reading.busy_ns > 0, "{engine:?}: {reading:?}");
    }
}

#[test]
fn a_kernel_writes_only_the_counters_that_have_changed() {
    let mut bench = Bench::new(Engine::Emulated(32), small(1));
    let segment = bench.segment.clone();
    let (telemetry, passes) = (&segment.worker(0).telemetry, &segment.kernel().passes);
    wait_until(&mut bench, "no pass", |_| passes.load(Acquire) > 0);
    let untouched = [&telemetry.faults, &segment.type_counts(0)[0].handled];
    untouched.iter().for_each(|counter| counter.store(77, Release));
    telemetry.replies.store(77, Release);
    bench.push(Kind::Ask, odd::id(1u64), 0, odd::Message::Read);
    bench.run_until_quiet();
    assert_eq!(telemetry.replies.load(Acquire), 1);
    assert_eq!(untouched.map(|counter| counter.load(Acquire)), [77, 77]);
}
