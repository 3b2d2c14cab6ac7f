//! Actors whose states are too large to be copied for each message. They cover every way to write a state, followed by
//! a fault.

#[ringhold::shared]
pub mod windows {
    pub struct Window {
        pub items: [u32; 300],
        pub next: u32,
    }

    impl Window {
        pub fn push(&mut self, value: u32) {
            self.items[self.next % 300] = value;
            self.advance();
        }

        fn advance(&mut self) {
            self.next += 1;
        }
    }

    pub fn exchange(a: &mut u32, b: &mut u32) {
        let held = *a;
        *a = *b;
        *b = held;
    }
}

/// An actor whose journal may overflow. In a ring kernel, the journal is stored after the state.
#[ringhold::actor]
pub mod ledger {
    use super::windows::*;

    pub struct Line {
        pub amount: i32,
        pub mark: u8,
    }

    pub struct Side {
        pub lines: [Line; 150],
        pub count: u16,
    }

    pub enum Note {
        Blank,
        Text { bytes: [u8; 1100] },
        Flags { flags: [bool; 9] },
    }

    pub struct State {
        pub sides: [Side; 2],
        pub own: Side,
        pub window: Window,
        pub note: Note,
        pub maybe: Option<(u8, [u16; 200])>,
        pub timers: [Timer; 20],
        pub recent: Ring<i32, 300>,
        pub total: i64,
    }

    pub enum Message {
        Write { how: u8, at: u8, value: i32, late: u8 },
        Loop { how: u8, count: u16, value: i32, late: u8 },
        Whole { how: u8, at: u8, value: i32, late: u8 },
    }

    impl Side {
        fn book(&mut self, at: u8, amount: i32) {
            self.count += 1;
            self.lines[at].amount += amount;
            self.lines[at / 2].mark = 1;
        }

        fn line(&mut self, at: u8) -> &mut Line {
            &mut self.lines[at]
        }
    }

    fn bump(number: &mut i32) -> u8 {
        *number += 1;
        *number as u8
    }

    fn write(state: &mut State, how: u8, at: u8, value: i32) {
        match how % 12 {
            0 => state.own.book(at, value),
            1 => state.sides[at % 3].book(at, value),
            2 => {
                let line = state.own.line(at);
                line.amount = value;
            }
            3 => {
                let mut local = Line { amount: 1, mark: 0 };
                let mut line = &mut local;
                if at % 2 == 0 {
                    line = &mut state.own.lines[at];
                }
                bump(&mut line.amount);
                state.total += local.amount as i64;
            }
            4 => {
                state.window.push(value as u32);
                let mut local = 5;
                exchange(&mut local, &mut state.window.items[at]);
            }
            5 => match &mut state.note {
                Note::Text { bytes } => bytes[at] ^= 1,
                Note::Flags { flags } => flags[at] = !flags[at],
                Note::Blank => {}
            },
            6 => {
                if let Some((mark, items)) = &mut state.maybe {
                    *mark += 1;
                    items[at] = value as u16;
                }
                if value < 0 {
                    state.maybe.take();
                }
            }
            7 => state.timers[at].cancel(),
            9 => {
                state.recent.push(value);
            }
            10 => {
                if let Some(line) = state.own.lines.iter_mut().find(|line| line.mark == at) {
                    line.amount = value;
                }
            }
            8 => state.sides[0].lines[bump(&mut state.own.lines[at].amount)].mark = 2,
            _ => match at {
                0..=9 if bump(&mut state.own.lines[at].amount) > 9 => state.own.lines.swap(at, value),
                _ => state.total /= value as i64,
            },
        }
    }

    fn repeat(state: &mut State, how: u8, count: u16, value: i32) {
        match how % 6 {
            0 => {
                for i in 0..count % 2048 {
                    state.own.lines[i % 150].amount += value;
                    state.window.push(i as u32);
                }
            }
            1 => {
                for line in state.own.lines.iter_mut() {
                    line.amount = value / (line.amount - count as i32);
                }
            }
            2 => {
                let mut at = 140;
                while at < count {
                    state.own.lines[at].mark += 1;
                    at += 1;
                }
            }
            3 => {
                // This borrow is next to the fields that the loop writes.
                let mark = &mut state.own.lines[0].mark;
                for i in 0..150 {
                    state.own.lines[i].amount = value;
                }
                *mark += 1;
            }
            4 => {
                let mut at = count % 150;
                let line = loop {
                    if at % 7 == 0 {
                        break &mut state.own.lines[at];
                    }
                    at -= 1;
                };
                line.amount = value;
            }
            _ => {
                'sides: for side in 0..2 {
                    for at in 0..150 {
                        state.sides[side].book(at, 100 / (at as i32 - value));
                        if at as u16 == count {
                            continue 'sides;
                        }
                    }
                }
            }
        }
    }

    fn whole(state: &mut State, how: u8, at: u8, value: i32) {
        match how % 8 {
            0 => state.own.lines.fill(Line { amount: state.own.lines[at].amount + value, mark: at }),
            1 => {
                state.own = Side {
                    count: state.own.lines[1].mark as u16,
                    lines: [Line { amount: state.own.count as i32, mark: 3 }; 150],
                }
            }
            2 => state.sides[at % 3] = state.sides[value & 1],
            3 => state.sides[bump(&mut state.own.lines[0].amount) % 2] = state.own,
            4 => state.note = Note::Text { bytes: [at; 1100] },
            5 => state.note = Note::Flags { flags: [true; 9] },
            6 => state.recent = Ring::new(),
            _ => state.maybe = Some((at, [7; 200])),
        }
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        let late = match message {
            Message::Write { how, at, value, late } => {
                write(state, how, at, value);
                late
            }
            Message::Loop { how, count, value, late } => {
                repeat(state, how, count, value);
                late
            }
            Message::Whole { how, at, value, late } => {
                write(state, 5, 0, value);
                whole(state, how, at, value);
                late
            }
        };
        state.total /= late as i64 % 2;
        state.own.count += 1;
    }
}

/// A wide actor whose journal cannot overflow, and is filled to the last byte.
#[ringhold::actor(threads_per_actor = 32)]
pub mod field {
    pub struct State {
        pub cells: [u32; 100],
        pub rows: [[u16; 3]; 100],
        pub steps: u32,
    }

    pub enum Message {
        Spread { from: u8, value: u32, late: u8 },
        Touch { at: u8, late: u8 },
    }

    fn turn(row: &mut [u16; 3], value: u32) {
        row[value % 3] += 1;
    }

    fn spread(state: &mut State, from: u8, value: u32, ctx: &mut Context) {
        for i in ctx.threads(from as u32..100) {
            state.cells[i] += 1000 / (i ^ value);
            turn(&mut state.rows[i], value);
        }
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        state.steps += 1;
        match message {
            Message::Spread { from, value, late } => {
                state.cells[from] = value;
                spread(state, from, value, ctx);
                state.steps /= late as u32 % 2;
            }
            Message::Touch { at, late } => {
                turn(&mut state.rows[at], 1);
                state.cells[late] = 1;
            }
        }
    }
}
