//! Every operation of `Timestamp` and `Duration`.

use std::panic::catch_unwind;

use ringhold_actor::time::{Duration, Timestamp};

#[ringhold::actor]
pub mod times {
    pub const GRACE: Duration = Duration::from_mins(5);

    pub struct State {
        pub seen: Timestamp,
        pub due: Option<Timestamp>,
        pub total: Duration,
        pub gaps: [Duration; 3],
    }

    pub enum Message {
        Visit { at: Timestamp, stay: Duration },
        Share { among: i8 },
    }

    pub enum Reply {
        Numbers { all: [i64; 8], seconds: f64 },
    }

    pub fn numbers(at: Timestamp, stay: Duration) -> [i64; 8] {
        [
            (at + stay).as_millis(),
            (at - stay - GRACE).as_secs(),
            (at - Timestamp::from_secs(7)).as_millis(),
            (-stay * 3 + Duration::from_days(1)).as_secs(),
            (stay / -7).abs().as_micros(),
            at.max(Timestamp::UNIX_EPOCH).min(Timestamp::from_millis(9)).as_micros(),
            (stay - Duration::from_hours(2)).max(Duration::ZERO).as_micros(),
            (stay < GRACE) as i64 + (at != Timestamp::from_micros(0)) as i64 * 2,
        ]
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Visit { at, stay } => {
                state.gaps[0] = at - state.seen;
                state.gaps.sort();
                state.seen = ctx.time();
                state.seen -= stay;
                state.total += stay;
                if state.due.is_none_or(|due| due < at) || state.gaps.contains(&stay) {
                    state.due = Some(at + GRACE);
                }
                ctx.reply(Reply::Numbers { all: numbers(at, stay), seconds: stay.as_secs_f64() });
            }
            Message::Share { among } => {
                state.total *= 2;
                state.total /= among as i64 % 3;
                let longest = state.gaps.iter().max().unwrap_or(Duration::ZERO);
                ctx.send_after(longest.min(GRACE), ctx.id(), Message::Share { among: 1 });
            }
        }
    }
}

#[test]
fn handlers_and_programs_compute_the_same_times() {
    let values = [i64::MIN, -1_500_001, -1, 0, 999, 1_795_608_005_123_456, i64::MAX];
    for (at, stay) in values.into_iter().flat_map(|at| values.map(|stay| (at, stay))) {
        let (at, stay) = (Timestamp::from_micros(at), Duration::from_micros(stay));
        let expected = catch_unwind(|| {
            [
                (at + stay).as_millis(),
                (at - stay - times::GRACE).as_secs(),
                (at - Timestamp::from_secs(7)).as_millis(),
                (-stay * 3 + Duration::from_days(1)).as_secs(),
                (stay / -7).abs().as_micros(),
                at.max(Timestamp::UNIX_EPOCH).min(Timestamp::from_millis(9)).as_micros(),
                (stay - Duration::from_hours(2)).max(Duration::ZERO).as_micros(),
                (stay < Duration::from_mins(5)) as i64 + (at != Timestamp::from_micros(0)) as i64 * 2,
            ]
        });
        assert_eq!(catch_unwind(|| times::numbers(at, stay)).ok(), expected.ok(), "{at} {stay}");
    }
}
