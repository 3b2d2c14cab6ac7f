//! Actors whose effects depend on the worker: askers, timers, logs and long bursts. They also have the forms that machine code
//! treats specially: calls that are not inlined, tables of constants, large enums, and guards on alternatives.

#[ringhold::shared]
pub mod forms {
    pub struct Mark {
        pub is_urgent: bool,
        pub weight: f32,
        pub kind: Option<Kind>,
    }

    pub enum Kind {
        Plain,
        Priced { cents: i64 },
        Split { left: u8, right: Option<bool> },
    }

    pub struct Sheet {
        pub top: (Mark, Mark, Mark),
        pub bottom: (Mark, Mark, Mark),
        pub rows: [Mark; 3],
    }

    pub const RATES: [f64; 5] = [0.5, -0.0, 2.25, 1e300, 7.0];
    pub const STEPS: [(u8, Option<i16>); 3] = [(1, None), (2, Some(-2)), (255, Some(300))];

    /// It is too long to be inlined twice.
    pub fn blend(mut mark: Mark, cells: &mut [u32; 90], at: u32, by: f32) -> Mark {
        cells[at % 100] += 1;
        mark.weight = (mark.weight * by + cells[at % 7] as f32).clamp(-by, 1e9);
        mark.kind = match mark.kind {
            None => Some(Kind::Priced { cents: cells.iter().map(|cell| *cell as i64).sum() }),
            Some(Kind::Priced { cents }) if cents % 3 == 0 => Some(Kind::Split { left: cents as u8, right: None }),
            Some(Kind::Split { left, right: None }) => Some(Kind::Split { left, right: Some(left > 9) }),
            Some(Kind::Split { left, .. }) => Some(Kind::Priced { cents: 1_000 / left as i64 }),
            _ => None,
        };
        for cell in cells.iter_mut().skip(at % 90).take(3) {
            *cell = cell.rotate_left(at) ^ 5;
        }
        mark.is_urgent ^= cells[at % 95] % 2 == 0;
        mark
    }
}

#[ringhold::actor(key = Text<6>)]
pub mod desk {
    use super::bin;
    use super::clerk;
    use super::forms::*;

    pub struct State {
        pub waiting: [Option<Asker>; 3],
        pub last: Asker,
        pub alarm: (u8, Timer),
        pub cells: [u32; 90],
        pub sheet: Sheet,
        pub name: Text<6>,
        pub tries: u32,
    }

    pub enum Message {
        Keep { at: u8 },
        Release { at: u8, stops: bool },
        Pass { to: ActorId, asker: Asker },
        Forward { to: ActorId, name: Text<6>, by_name: bool },
        Delegate { to: u64, twice: bool },
        Arm { delay_us: u64 },
        Ring { timer: Timer },
        Blend { at: u32, by: f32 },
        Replace { sheet: Sheet },
        Choose { pair: (u8, u8), flag: bool },
        Scatter { count: u8, spread: bool },
    }

    pub enum Reply {
        Done,
        Number { value: f64 },
        Whole { sheet: Sheet },
    }

    fn tried(state: &mut State, value: u8) -> bool {
        state.tries = state.tries.wrapping_mul(31).wrapping_add(value as u32);
        state.tries % 3 == 0
    }

    pub fn handle(state: &mut State, mut message: Message, ctx: &mut Context) {
        if let Message::Keep { at } = &mut message {
            *at %= 4;
        }
        match message {
            Message::Keep { at } => state.waiting[at] = Some(ctx.asker()),
            Message::Release { at, stops } => {
                if let Some(asker) = &mut state.waiting[at % 3] {
                    ctx.answer(asker.take(), Reply::Whole { sheet: state.sheet });
                }
                ctx.answer(state.last, Reply::Done);
                if stops {
                    ctx.stop();
                }
            }
            Message::Pass { to, asker } => {
                ctx.send(to, Message::Pass { to: ctx.sender(), asker: state.last });
                state.last = asker;
            }
            Message::Forward { name, by_name: true, .. } => ctx.forward(id(name), Message::Keep { at: 1 }),
            Message::Forward { to, name, .. } => {
                ctx.forward(if name == state.name { ctx.id() } else { to }, Message::Pass { to, asker: state.last });
                state.name = ctx.key();
            }
            Message::Delegate { to, twice } => {
                ctx.send(clerk::id(to), clerk::Message::Serve { asker: ctx.asker(), mark: state.sheet.top.1 });
                if twice {
                    ctx.reply(Reply::Done);
                }
            }
            Message::Arm { delay_us } => {
                let first = ctx.timer();
                state.alarm.1 = ctx.timer();
                ctx.send_after(delay_us, ctx.id(), Message::Ring { timer: state.alarm.1 });
                ctx.send_after(0, id("other"), Message::Ring { timer: first });
            }
            Message::Ring { timer } => {
                ctx.log("{} {} {}", timer.is_set(), state.last.is_waiting(), state.alarm.0 as i8);
                state.alarm.1.cancel();
                state.alarm.0 += 100;
            }
            Message::Blend { at, by } => {
                ctx.log("{} {} {}", by, RATES[at % 6] / by as f64, ctx.random());
                let top = state.sheet.top;
                state.sheet.top =
                    (blend(top.2, &mut state.cells, at, by), top.0, blend(top.1, &mut state.cells, !at, 2.0));
                ctx.reply(Reply::Number { value: RATES[ctx.random() % 5] * STEPS[at % 3].1.unwrap_or(4) as f64 });
            }
            Message::Replace { mut sheet } => {
                ctx.reply(Reply::Whole { sheet: state.sheet });
                sheet =
                    Sheet { top: sheet.bottom, bottom: sheet.top, rows: [sheet.rows[2], sheet.rows[0], sheet.top.1] };
                state.sheet = sheet;
            }
            Message::Choose { pair, flag } => {
                let mut rates = RATES;
                rates[pair.0 % 5] = 3.0;
                let chosen = match (pair, flag) {
                    ((a, 0..=9) | (0..=9, a), true | false) if tried(state, a) => a,
                    ((1 | 2 | 200..=255, b @ (0 | 4..=19)), _) => b,
                    ((_, b), false) | ((b, _), true) => b,
                };
                ctx.reply(Reply::Number { value: rates[chosen % 5] + RATES[pair.0 % 5] });
            }
            Message::Scatter { count, spread } => {
                for index in 0..count % 40 {
                    ctx.send(bin::id(if spread { index as u64 / 3 } else { 1 }), bin::Message::Nothing);
                }
                state.tries /= count as u32 % 5;
            }
        }
    }
}

#[ringhold::actor]
pub mod clerk {
    use super::desk;
    use super::forms::*;

    pub struct State {
        pub held: desk::Asker,
        pub cells: [u32; 90],
    }

    pub enum Message {
        Serve { asker: desk::Asker, mark: Mark },
        Finish,
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Serve { asker, mark } if mark.is_urgent => {
                let value = blend(mark, &mut state.cells, ctx.id().type_id(), mark.weight).weight as f64;
                ctx.answer(asker, desk::Reply::Number { value });
            }
            Message::Serve { asker, .. } => state.held = asker,
            Message::Finish => {
                ctx.send(desk::id("ada"), desk::Message::Pass { to: ctx.id(), asker: state.held.take() })
            }
        }
    }
}

#[ringhold::actor]
pub mod bin {
    pub struct State {}

    pub enum Message {
        Nothing,
    }

    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}
