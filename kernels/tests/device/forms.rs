//! On every engine, a name and the number with the same bits never reach one actor.

use ringhold_actor::event::Event;
use ringhold_actor::id::{Form, UntypedKey};

use super::*;

#[ringhold::actor]
pub mod purse {
    pub struct State {
        pub cents: u64,
    }

    pub enum Message {
        Add { cents: u64 },
        Stop,
    }

    pub enum Reply {
        Has { cents: u64, drawn: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Add { cents } => state.cents += cents,
            Message::Stop => ctx.stop(),
        }
        let drawn = ctx.random();
        ctx.emit(Reply::Has { cents: state.cents, drawn });
        ctx.reply(Reply::Has { cents: state.cents, drawn });
    }
}

fn send(bench: &mut Bench, kind: Kind, to: UntypedKey, message: purse::Message) {
    let from = ActorId::new(Default::default(), Key(77));
    let header = Header::new(kind, ActorId::new(purse::Actor::TYPE, to.key), from, purse::Message::SIZE, Hlc(0));
    bench.answers.clear();
    bench.push_as(header.with_form(to.form), message);
    bench.run_until_quiet();
    while bench.collect() > 0 {}
}

/// Returns the new balance, the random number, and the form of the event.
fn add(bench: &mut Bench, to: UntypedKey, cents: u64) -> Result<(u64, u64, Form), Reason> {
    send(bench, Kind::Ask, to, purse::Message::Add { cents });
    let is_event = |(header, payload): &&(Header, Vec<u8>)| Event::read(header, payload).is_some();
    let (header, payload) = bench.answers.iter().find(|answer| !is_event(answer)).unwrap();
    if !header.is(Kind::Reply) {
        return Err(header.reason().unwrap());
    }
    let purse::Reply::Has { cents, drawn } = Plain::from_bytes(payload).unwrap();
    Ok((cents, drawn, bench.answers.iter().find(is_event).unwrap().0.form()))
}

#[test]
fn the_first_form_that_reaches_an_actor_excludes_the_other() {
    let (name, number) = (UntypedKey::name("Al").unwrap(), UntypedKey::number(27_713));
    let bits = UntypedKey { form: Form::Unknown, ..name };
    let mut all_drawn = Vec::new();
    for engine in ENGINES {
        let mut registry = Registry::new();
        registry.register::<purse::Actor>().unwrap();
        let mut bench = Bench::of(engine, small(2), registry, &Owners::all_here(2));
        for (first, second) in [(name, number), (number, name)] {
            assert!(matches!(add(&mut bench, bits, 1), Ok((1, _, Form::Unknown))), "{engine:?}");
            assert!(matches!(add(&mut bench, first, 2), Ok((3, _, form)) if form == first.form), "{engine:?}");
            assert_eq!(add(&mut bench, second, 4), Err(Reason::KeyCollision), "{engine:?}");

            send(&mut bench, Kind::Tell, second, purse::Message::Add { cents: 8 });
            let [(letter, _)] = &bench.answers[..] else { panic!("{engine:?}: {:?}", bench.answers) };
            assert_eq!((letter.kind(), letter.reason()), (Some(Kind::DeadLetter), Some(Reason::KeyCollision)));
            assert_eq!(letter.form(), second.form, "{engine:?}");

            let (cents, drawn, form) = add(&mut bench, bits, 16).unwrap();
            assert_eq!((cents, form), (19, first.form), "{engine:?}");
            all_drawn.push(drawn);
            send(&mut bench, Kind::Tell, first, purse::Message::Stop);
        }
    }
    all_drawn.dedup();
    assert_eq!(all_drawn.len(), 1, "neither the form nor a refused message changes the random numbers");
}
