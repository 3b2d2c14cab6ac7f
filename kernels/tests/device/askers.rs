//! On every engine, an ask is answered by the actor that holds the right to answer it. If no actor will answer, the
//! asker gets an error.

use ringhold_actor::asker::read_answer;
use ringhold_actor::trial;

use super::*;

/// Stores askers, forwards asks, and lets a vault answer some asks.
#[ringhold::actor]
pub mod clerk {
    use super::vault;

    pub struct State {
        pub desks: [Desk; 2],
        pub handled: u32,
    }

    pub struct Desk {
        pub number: u32,
        pub asker: Asker,
    }

    pub enum Message {
        /// Forwards the ask `left` times, each time to the next clerk.
        Pass {
            left: u32,
        },
        Keep {
            desk: u32,
        },
        Serve {
            desk: u32,
        },
        /// Lets a vault answer.
        Fetch {
            amount: u32,
        },
        Lose,
        Divide {
            by: u32,
            passes: bool,
        },
        End,
    }

    pub enum Reply {
        Done { by: u64, amount: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        state.handled += 1;
        match message {
            Message::Pass { left } if left > 0 => ctx.forward(id(ctx.id().key() + 1), Message::Pass { left: left - 1 }),
            Message::Pass { .. } => ctx.reply(Reply::Done { by: ctx.id().key(), amount: 0 }),
            Message::Keep { desk } => {
                let asker = ctx.asker();
                state.desks[desk] = Desk { number: state.handled, asker };
            }
            Message::Serve { desk } => {
                if state.desks[desk].asker.is_waiting() {
                    ctx.answer(state.desks[desk].asker.take(), Reply::Done { by: ctx.id().key(), amount: 7 });
                }
            }
            Message::Fetch { amount } => ctx.send(vault::id(3), vault::Message::Open { amount, asker: ctx.asker() }),
            Message::Lose => {
                let _asker = ctx.asker();
            }
            Message::Divide { by, passes } => {
                if passes {
                    ctx.forward(id(ctx.id().key() + 1), Message::Divide { by, passes: false });
                } else {
                    ctx.reply(Reply::Done { by: 0, amount: 6 / by });
                }
            }
            Message::End => ctx.stop(),
        }
    }
}

#[ringhold::actor]
pub mod vault {
    use super::clerk;

    pub struct State {
        pub asker: clerk::Asker,
    }

    pub enum Message {
        /// Answers an odd amount at once and an even one after a delay. Never answers an amount of zero.
        Open {
            amount: u32,
            asker: clerk::Asker,
        },
        Opened {
            amount: u32,
        },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Open { amount, asker } => {
                if amount % 2 == 1 {
                    ctx.answer(asker, clerk::Reply::Done { by: ctx.id().key(), amount });
                } else if amount > 0 {
                    state.asker = asker;
                    ctx.send_after(100, ctx.id(), Message::Opened { amount });
                }
            }
            Message::Opened { amount } => {
                ctx.answer(state.asker.take(), clerk::Reply::Done { by: ctx.id().key(), amount });
            }
        }
    }
}

/// Runs until the device is idle. Returns the askers' answers, in the order of the askers.
fn told(bench: &mut Bench) -> Vec<(u64, Result<clerk::Reply, Reason>)> {
    bench.now_us += 1_000;
    bench.run_until_quiet();
    while bench.collect() > 0 {}
    let answer = |(header, payload): (Header, Vec<u8>)| {
        let (header, payload) = match header.is_for_dispatcher() {
            true => read_answer(&header, &payload).map(|(header, reply)| (header, reply.to_vec())).unwrap(),
            false => (header, payload),
        };
        assert!(!header.is(Kind::Reply) || header.reply_type() == clerk::id(0u64).type_id, "only clerks are asked");
        (!header.is_handed_on()).then(|| match header.kind() {
            Some(Kind::Reply) => (header.to().key.0, Ok(Plain::from_bytes(&payload).unwrap())),
            _ => (header.to().key.0, Err(header.reason().unwrap())),
        })
    };
    let mut told: Vec<_> = std::mem::take(&mut bench.answers).into_iter().filter_map(answer).collect();
    told.sort_by_key(|(ticket, _)| *ticket);
    told
}

fn bench(engine: Engine) -> Bench {
    let mut registry = Registry::new();
    registry.register::<clerk::Actor>().unwrap();
    registry.register::<vault::Actor>().unwrap();
    Bench::of(engine, small(2), registry, &Owners::all_here(2))
}

#[test]
fn a_trial_has_no_reply_to_an_ask_that_is_kept_and_then_its_answer() {
    let mut state = clerk::State::zeros().to_bytes();
    let mut run = |kind, message: clerk::Message| {
        let (message, sender) = (message.to_bytes(), ActorId::default());
        let ran = trial::run_as::<clerk::Actor>(kind, &mut state, &message, clerk::id(1u64), sender, Hlc(1 << 12));
        (ran.reply, ran.answers)
    };
    let done = |amount| clerk::Reply::Done { by: 1, amount }.to_bytes();
    assert_eq!(run(Kind::Ask, clerk::Message::Keep { desk: 0 }), (None, vec![]));
    assert_eq!(run(Kind::Tell, clerk::Message::Serve { desk: 0 }), (None, vec![done(7)]));
    assert_eq!(run(Kind::Ask, clerk::Message::Pass { left: 0 }), (Some(done(0)), vec![]));
}

#[test]
fn whoever_has_the_right_to_answers() {
    for engine in ENGINES {
        let mut bench = bench(engine);
        let done = |by, amount| Ok(clerk::Reply::Done { by, amount });
        for left in 0..4 {
            bench.push(Kind::Ask, clerk::id(10u64), u64::from(left), clerk::Message::Pass { left });
        }
        assert_eq!(told(&mut bench), (0..4).map(|left| (left, done(10 + left, 0))).collect::<Vec<_>>(), "{engine:?}");

        for (ticket, desk) in [(1, 0), (2, 1)] {
            bench.push(Kind::Ask, clerk::id(1u64), ticket, clerk::Message::Keep { desk });
        }
        assert_eq!(told(&mut bench), [], "{engine:?}");
        // No asker waits for an answer to these.
        for desk in [1, 0, 0] {
            bench.push(Kind::Tell, clerk::id(1u64), 0, clerk::Message::Serve { desk });
        }
        assert_eq!(told(&mut bench), [(1, done(1, 7)), (2, done(1, 7))], "{engine:?}");

        for amount in [5, 6] {
            bench.push(Kind::Ask, clerk::id(1u64), u64::from(amount), clerk::Message::Fetch { amount });
        }
        let (mut all, began) = (told(&mut bench), Instant::now());
        while all.len() < 2 && began.elapsed() < Duration::from_secs(60) {
            all.extend(told(&mut bench));
        }
        assert_eq!(all, [(5, done(3, 5)), (6, done(3, 6))], "{engine:?}");
    }
}

#[test]
#[ignore = "slow"]
fn an_asker_whom_nobody_will_answer_is_told_so() {
    for engine in ENGINES {
        let mut bench = bench(engine);
        let (clerk, no_reply) = (clerk::id(1u64), Err(Reason::NoReply));
        bench.push(Kind::Ask, clerk, 1, clerk::Message::Lose);
        bench.push(Kind::Ask, clerk, 2, clerk::Message::Fetch { amount: 0 });
        assert_eq!(told(&mut bench), [(1, no_reply), (2, no_reply)], "{engine:?}");
        // A second asker replaces the first.
        bench.push(Kind::Ask, clerk, 3, clerk::Message::Keep { desk: 0 });
        bench.push(Kind::Ask, clerk, 4, clerk::Message::Keep { desk: 0 });
        assert_eq!(told(&mut bench), [(3, no_reply)], "{engine:?}");
        bench.push(Kind::Tell, clerk, 0, clerk::Message::End);
        assert_eq!(told(&mut bench), [(4, no_reply)], "{engine:?}");
        // The actor that holds the ask at that point faults.
        bench.push(Kind::Ask, clerk, 5, clerk::Message::Divide { by: 0, passes: true });
        bench.run_until_quiet();
        while bench.collect() > 0 {}
        let kept = bench.answers.extract_if(.., |(header, _)| header.is(Kind::DeadLetter) || header.is_fault_report());
        let kept: Vec<_> = kept.map(|(header, _)| (header.from(), header.to())).collect();
        assert_eq!(kept, [(clerk::id(2u64), ActorId::default()), (clerk, clerk::id(2u64))], "{engine:?}");
        assert_eq!(told(&mut bench), [(5, Err(Reason::FaultDivisionByZero))], "{engine:?}");
        // Only an actor can provide an asker.
        let asker = ringhold::rt::Asker::from_bytes(&[[9, 0, 0, 0, 0, 0, 0, 0], [1, 0, 0, 0, 0, 0, 0, 0]].concat());
        bench.push(Kind::Ask, vault::id(3u64), 6, vault::Message::Open { amount: 1, asker: asker.unwrap() });
        assert_eq!(told(&mut bench), [(6, Err(Reason::Malformed))], "{engine:?}");
    }
}
