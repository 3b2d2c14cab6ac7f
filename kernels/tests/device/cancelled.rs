//! On every engine, a message with a timer creates no actor.

use ringhold_actor::asker::read_answer;
use ringhold_actor::id::reserved::TIMERS;
use ringhold_actor::rt::Timer;
use ringhold_actor::tenant::Tenant;

use super::*;

#[ringhold::actor]
pub mod lease {
    pub struct State {
        pub expiry: Timer,
    }

    pub enum Message {
        /// Sends itself a timer and the asker, and stops before they arrive.
        Abandon,
        Expire {
            timer: Timer,
            asker: Asker,
        },
        Draw,
    }

    pub enum Reply {
        Drawn { number: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Abandon => {
                state.expiry = ctx.timer();
                ctx.send(ctx.id(), Message::Expire { timer: state.expiry, asker: ctx.asker() });
                ctx.stop();
            }
            Message::Expire { asker, .. } => ctx.answer(asker, Reply::Drawn { number: 0 }),
            Message::Draw => ctx.reply(Reply::Drawn { number: ctx.random() }),
        }
    }
}

fn bench(engine: Engine) -> Bench {
    let mut registry = Registry::new();
    registry.register::<lease::Actor>().unwrap();
    Bench::of(engine, small(2), registry, &Owners::all_here(2))
}

fn expire() -> lease::Message {
    let timer = Timer::from_bytes(&ActorId::new(TIMERS, Key(5)).to_bytes()).unwrap();
    lease::Message::Expire { timer, asker: Default::default() }
}

fn actors(bench: &mut Bench) -> u64 {
    bench.run_until_quiet();
    while bench.collect() > 0 {}
    bench.link.read().iter().map(|reading| reading.actors).sum()
}

#[test]
fn a_cancelled_timer_creates_no_actor() {
    let mut drawn = Vec::new();
    for engine in ENGINES {
        let mut bench = bench(engine);
        for key in 0..40u64 {
            bench.push(Kind::Ask, lease::id(key), key, lease::Message::Abandon);
        }
        assert_eq!(actors(&mut bench), 0, "{engine:?}");
        let answers = bench.answers.iter().filter(|(header, _)| header.is_for_dispatcher());
        let reasons: Vec<_> =
            answers.map(|(header, payload)| read_answer(header, payload).unwrap().0.reason()).collect();
        assert_eq!(reasons, [Some(Reason::NoReply); 40], "{engine:?}");
        assert_eq!(bench.ask(lease::id(1u64), expire()), Err(Reason::NoReply), "{engine:?}");

        // A full quota makes no dead letter of it.
        bench.answers.clear();
        bench.segment.limit_tenant(Tenant(1), 0, u64::MAX);
        bench.push(Kind::Tell, tenants::of(1, lease::id(1u64)), 0, expire());
        assert_eq!((actors(&mut bench), bench.answers.len()), (0, 0), "{engine:?}");

        // The random numbers of a new actor show that it has not counted the timer.
        for key in 0..40u64 {
            bench.push(Kind::Tell, lease::id(key), 0, expire());
            bench.push(Kind::Ask, lease::id(key), key, lease::Message::Draw);
        }
        assert_eq!(actors(&mut bench), 40, "{engine:?}");
        bench.answers.sort_by_key(|(header, _)| header.to().key);
        drawn.push(bench.answers.iter().map(|(_, reply)| lease::Reply::from_bytes(reply).unwrap()).collect::<Vec<_>>());
    }
    let mut bench = bench(Engine::Cpu);
    let expected: Vec<_> = (0..40u64).map(|key| bench.ask(lease::id(key), lease::Message::Draw).unwrap()).collect();
    assert_eq!(drawn, vec![expected; ENGINES.len()]);
}

#[ringhold::actor]
pub mod alarm {
    pub struct State {
        pub ringing: Timer,
        pub divisor: u32,
        pub rung: u32,
    }

    pub enum Message {
        Start,
        Ring { timer: Timer },
        Repair,
        Read,
    }

    pub enum Reply {
        Is { set: bool, rung: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Start => {
                state.ringing = ctx.timer();
                ctx.send(ctx.id(), Message::Ring { timer: state.ringing });
            }
            Message::Ring { .. } => state.rung += state.ringing.is_set() as u32 / state.divisor,
            Message::Repair => state.divisor = 1,
            Message::Read => {}
        }
        ctx.reply(Reply::Is { set: state.ringing.is_set(), rung: state.rung });
    }
}

#[test]
fn a_timer_whose_handler_faulted_is_not_set_until_its_letter_is_retried() {
    for engine in ENGINES {
        let mut registry = Registry::new();
        registry.register::<alarm::Actor>().unwrap();
        let mut bench = Bench::of(engine, small(2), registry, &Owners::all_here(2));
        let is = |set, rung| Ok(alarm::Reply::Is { set, rung });
        let start = |bench: &mut Bench, key: u64| {
            bench.answers.clear();
            bench.push(Kind::Tell, alarm::id(key), 0, alarm::Message::Start);
            bench.run_until_quiet();
            while bench.collect() > 0 {}
            bench.answers.iter().find(|(header, _)| header.is(Kind::DeadLetter)).map(|(_, letter)| letter.clone())
        };
        let retry = |bench: &mut Bench, key: u64, letter: &[u8]| {
            bench.push_bytes(Header::new(Kind::Tell, alarm::id(key), alarm::id(key), letter.len(), Hlc(0)), letter);
            bench.run_until_quiet();
            while bench.collect() > 0 {}
        };

        let letter = start(&mut bench, 1).unwrap();
        assert_eq!(bench.ask(alarm::id(1u64), alarm::Message::Read), is(false, 0), "{engine:?}");
        retry(&mut bench, 1, &letter);
        assert_eq!(bench.ask(alarm::id(1u64), alarm::Message::Repair), is(false, 0), "{engine:?}: it faults again");
        retry(&mut bench, 1, &letter);
        assert_eq!(bench.ask(alarm::id(1u64), alarm::Message::Read), is(true, 1), "{engine:?}");

        // A newer timer cancels the failed one.
        let letter = start(&mut bench, 2).unwrap();
        bench.ask(alarm::id(2u64), alarm::Message::Repair).unwrap();
        assert_eq!(start(&mut bench, 2), None);
        retry(&mut bench, 2, &letter);
        assert_eq!(bench.ask(alarm::id(2u64), alarm::Message::Read), is(true, 1), "{engine:?}");
    }
}
