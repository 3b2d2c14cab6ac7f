//! Every operation of `Decimal`, `Date` and `Set`.

use ringhold_actor::collections::Set;
use ringhold_actor::decimal::Decimal;
use ringhold_actor::plain::Plain;
use ringhold_actor::time::{Date, Timestamp};
use ringhold_actor::trial::Delivery;
use ringhold_tests::differential::Subject;

#[ringhold::actor]
pub mod exact {
    pub const RATE: Decimal = Decimal::new(-1_925, 4);
    pub const START: Date = Date::from_days(20_000);

    pub struct Seat {
        pub day: Date,
        pub row: Option<u8>,
    }

    pub struct State {
        pub total: Decimal,
        pub prices: [Decimal; 3],
        pub due: Date,
        pub tags: Set<u8, 4>,
        pub seats: Set<Seat, 3>,
        pub sold: Map<(Date, bool), Decimal, 3>,
    }

    pub enum Message {
        Compute { a: Decimal, b: Decimal },
        Divide { a: Decimal, b: Decimal },
        Round { a: Decimal, places: i8, mode: u8 },
        Convert { a: Decimal, digits: i64, places: i32 },
        Book { price: Decimal, seat: Seat, tags: Set<u8, 3>, tip: Option<Decimal> },
        Free { seat: Seat, tag: u8 },
        Plan { year: i16, month: u8, day: u8, later: i32, at: Timestamp },
    }

    pub enum Reply {
        Decimals { all: [Option<Decimal>; 5], order: u8 },
        One { result: Decimal },
        Numbers { whole: Option<i64>, float: f64, made: Option<Decimal>, text: Text<40> },
        Calendar { all: [i64; 7] },
        Found { flags: [bool; 3] },
    }

    pub fn calendar(year: i64, month: i64, day: i64, at: Timestamp) -> [i64; 7] {
        let date = Date::from_ymd(year, month, day).unwrap_or(at.date());
        let (year, month, day) = date.ymd();
        let later = date.min(START).add_days(400);
        [year, month, day, date.weekday(), date.as_days(), later.midnight().as_secs(), (date < Date::UNIX_EPOCH) as i64]
    }

    fn round(a: Decimal, places: i64, mode: u8) -> Decimal {
        match mode % 8 {
            0 => a.round(places),
            1 => a.round_half_up(places),
            2 => a.round_half_down(places),
            3 => a.round_up(places),
            4 => a.trunc(places),
            5 => a.ceil(places),
            6 => a.floor(places),
            _ => (-a).normalize().max(RATE),
        }
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Compute { a, b } => {
                let all = [a.checked_add(b), a.checked_sub(b), a.checked_mul(b), a.checked_div(b), a.checked_rem(b)];
                ctx.reply(Reply::Decimals { all, order: (a < b) as u8 + 2 * (a == b) as u8 + 4 * a.is_zero() as u8 });
            }
            Message::Divide { a, b } => {
                state.total /= b;
                ctx.reply(Reply::One { result: a.div_trunc(b) * b + a % b - a.abs().min(b) });
            }
            Message::Round { a, places, mode } => ctx.reply(Reply::One { result: round(a, places as i64 % 30, mode) }),
            Message::Convert { a, digits, places } => {
                state.total = Decimal::new(digits, places as i64) + Decimal::from(digits);
                let (is_negative, upper, lower, places) = a.to_parts();
                let made =
                    Decimal::from_parts(!is_negative, upper.wrapping_mul(3), lower, places.wrapping_add(a.places()));
                ctx.reply(Reply::Numbers { whole: a.to_i64(), float: a.to_f64(), made, text: a.to_text() });
            }
            Message::Book { price, seat, tags, tip } => {
                state.prices[0] = price * RATE + tip.unwrap_or(Decimal::ZERO);
                state.prices.sort();
                state.total += state.prices.iter().sum::<Decimal>() - state.prices.iter().max().unwrap_or(RATE);
                let flags = [
                    tags.iter().all(|tag| state.tags.insert(*tag)),
                    state.seats.insert(seat),
                    state.sold.insert((seat.day, price.is_sign_negative()), price),
                ];
                ctx.reply(Reply::Found { flags });
            }
            Message::Free { seat, tag } => {
                let first = state.seats.get(0).copied().unwrap_or(seat);
                let flags = [state.tags.remove(&tag), state.seats.contains(&seat), state.seats.remove(&first)];
                state.tags.retain(|other| *other != tag / 2);
                state.sold.remove(&(first.day, true));
                if state.seats.is_empty() && state.tags.is_full() {
                    state.tags = Set::new();
                }
                ctx.reply(Reply::Found { flags });
            }
            Message::Plan { year, month, day, later, at } => {
                state.due = state.due.add_days(later as i64).max(Date::from_days(year as i64 * 30));
                ctx.reply(Reply::Calendar { all: calendar(year as i64, month as i64, day as i64, at) });
            }
        }
    }
}

#[test]
fn handlers_and_programs_compute_the_same_dates() {
    let at = Timestamp::from_micros(-1);
    for year in [0, 1, 1900, 1969, 2000, 2024, 2100, 9999, 10_000] {
        for (month, day) in (0..=13).flat_map(|month| [0, 1, 28, 29, 30, 31, 32].map(|day| (month, day))) {
            let date = Date::from_ymd(year, month, day).unwrap_or(at.date());
            let (y, m, d) = date.ymd();
            let later = date.min(exact::START).add_days(400).midnight().as_secs();
            let expected = [y, m, d, date.weekday(), date.as_days(), later, (date < Date::UNIX_EPOCH).into()];
            assert_eq!(exact::calendar(year, month, day, at), expected, "{year}-{month}-{day}");
        }
    }
}

#[test]
fn a_message_with_a_value_that_no_handler_could_make_faults_and_stores_nothing() {
    let seat = exact::Seat { day: exact::START, row: None };
    let book = |tip, day, keys| exact::Message::Book {
        price: exact::RATE,
        seat: exact::Seat { day, ..seat },
        tags: Set { len: 2, keys },
        tip: Some(tip),
    };
    for (message, is_valid) in [
        (book(Decimal::ZERO, seat.day, [1, 2, 2]), true),
        (book(Decimal::of_words(u64::MAX, 0), seat.day, [1, 2, 0]), false),
        (book(Decimal::ZERO, Date { days: 1 << 40 }, [1, 2, 0]), false),
        (book(Decimal::ZERO, seat.day, [2, 2, 0]), false),
    ] {
        let mut state = vec![0; exact::State::SIZE];
        let delivery = Delivery::ask(exact::id(1), exact::id(2), Default::default());
        let outcome = (Subject::of::<exact::Actor>().run)(&mut state, &message.to_bytes(), delivery);
        assert_eq!(exact::Message::describe().is_valid(&message.to_bytes()), is_valid);
        assert_eq!((outcome.fault.is_none(), state.iter().any(|byte| *byte != 0)), (is_valid, is_valid), "{message:?}");
    }
}
