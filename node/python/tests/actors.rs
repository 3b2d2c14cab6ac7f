//! The actor types of the tests.

/// Keeps a value of every kind, and answers each `Set…` with what it was sent.
#[ringhold::actor]
pub mod sampler {
    pub struct Point {
        pub x: i32,
        pub y: f32,
    }

    pub struct Line {
        pub from: Point,
        pub to: Point,
    }

    pub enum Colour {
        Red,
        Green,
        Blue,
    }

    pub enum Shape {
        Empty,
        Circle { radius: f64 },
        Rectangle { width: u16, height: u16 },
    }

    pub struct State {
        pub a: u8,
        pub b: u16,
        pub c: u32,
        pub d: u64,
        pub e: i8,
        pub f: i16,
        pub g: i32,
        pub h: i64,
        pub single: f32,
        pub double: f64,
        pub flag: bool,
        pub text: Text<16>,
        pub number: Option<u32>,
        pub label: Option<Text<8>>,
        pub values: [i32; 4],
        pub grid: [[u8; 3]; 2],
        pub pair: (u8, f64),
        pub line: Line,
        pub colour: Colour,
        pub shape: Shape,
        pub outcome: Result<u32, i8>,
        pub friend: ActorId,
        pub recent: Ring<u32, 3>,
        pub counts: Map<Text<8>, u32, 4>,
        pub from: u32,
        pub class: u32,
    }

    pub enum Message {
        SetUnsigned {
            a: u8,
            b: u16,
            c: u32,
            d: u64,
        },
        SetSigned {
            e: i8,
            f: i16,
            g: i32,
            h: i64,
        },
        SetFloats {
            single: f32,
            double: f64,
        },
        SetFlag {
            flag: bool,
        },
        SetText {
            text: Text<16>,
        },
        SetOptions {
            number: Option<u32>,
            label: Option<Text<8>>,
        },
        SetArrays {
            values: [i32; 4],
            grid: [[u8; 3]; 2],
        },
        SetPair {
            pair: (u8, f64),
        },
        SetLine {
            line: Line,
        },
        SetEnums {
            colour: Colour,
            shape: Shape,
        },
        SetOutcome {
            outcome: Result<u32, i8>,
        },
        SetFriend {
            friend: ActorId,
        },
        /// Its fields are named like Python's keywords, and like parameters of the package.
        SetAwkward {
            from: u32,
            class: u32,
            key: u32,
            keys: u32,
            timeout: u32,
            message: u32,
            cls: u32,
            kind: u32,
        },
        Push {
            value: u32,
        },
        Count {
            word: Text<8>,
        },
        /// Faults if `by` is zero.
        Divide {
            by: u32,
        },
        /// Gives no reply.
        Ignore,
    }

    pub enum Reply {
        Unsigned { a: u8, b: u16, c: u32, d: u64 },
        Signed { e: i8, f: i16, g: i32, h: i64 },
        Floats { single: f32, double: f64 },
        Flag { flag: bool },
        Written { text: Text<16> },
        Options { number: Option<u32>, label: Option<Text<8>> },
        Arrays { values: [i32; 4], grid: [[u8; 3]; 2] },
        Pair { pair: (u8, f64) },
        Drawn { line: Line },
        Enums { colour: Colour, shape: Shape },
        Outcome { outcome: Result<u32, i8> },
        Friend { friend: ActorId },
        Awkward { from: u32, class: u32, key: u32, keys: u32, timeout: u32, message: u32, cls: u32, kind: u32 },
        Recent { recent: Ring<u32, 3> },
        Counted { count: u32 },
        Quotient { value: u32 },
        Full,
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::SetUnsigned { a, b, c, d } => {
                state.a = a;
                state.b = b;
                state.c = c;
                state.d = d;
                ctx.reply(Reply::Unsigned { a, b, c, d });
            }
            Message::SetSigned { e, f, g, h } => {
                state.e = e;
                state.f = f;
                state.g = g;
                state.h = h;
                ctx.reply(Reply::Signed { e, f, g, h });
            }
            Message::SetFloats { single, double } => {
                state.single = single;
                state.double = double;
                ctx.reply(Reply::Floats { single, double });
            }
            Message::SetFlag { flag } => {
                state.flag = flag;
                ctx.reply(Reply::Flag { flag });
            }
            Message::SetText { text } => {
                state.text = text;
                ctx.reply(Reply::Written { text });
            }
            Message::SetOptions { number, label } => {
                state.number = number;
                state.label = label;
                ctx.reply(Reply::Options { number, label });
            }
            Message::SetArrays { values, grid } => {
                state.values = values;
                state.grid = grid;
                ctx.reply(Reply::Arrays { values, grid });
            }
            Message::SetPair { pair } => {
                state.pair = pair;
                ctx.reply(Reply::Pair { pair });
            }
            Message::SetLine { line } => {
                state.line = line;
                ctx.reply(Reply::Drawn { line });
            }
            Message::SetEnums { colour, shape } => {
                state.colour = colour;
                state.shape = shape;
                ctx.reply(Reply::Enums { colour, shape });
            }
            Message::SetOutcome { outcome } => {
                state.outcome = outcome;
                ctx.reply(Reply::Outcome { outcome });
            }
            Message::SetFriend { friend } => {
                state.friend = friend;
                ctx.reply(Reply::Friend { friend });
            }
            Message::SetAwkward { from, class, key, keys, timeout, message, cls, kind } => {
                state.from = from;
                state.class = class;
                ctx.reply(Reply::Awkward { from, class, key, keys, timeout, message, cls, kind });
            }
            Message::Push { value } => {
                state.recent.push(value);
                ctx.reply(Reply::Recent { recent: state.recent });
            }
            Message::Count { word } => {
                let count = state.counts.get(&word).map_or(1, |count| count + 1);
                if state.counts.insert(word, count) {
                    ctx.reply(Reply::Counted { count });
                } else {
                    ctx.reply(Reply::Full);
                }
            }
            Message::Divide { by } => ctx.reply(Reply::Quotient { value: 1000 / by }),
            Message::Ignore => {}
        }
    }
}

/// Computes with times.
#[ringhold::actor]
pub mod parking {
    pub struct State {
        pub until: Timestamp,
        pub total: Duration,
    }

    pub enum Message {
        Park { at: Timestamp, stay: Option<Duration> },
    }

    pub enum Reply {
        Ticket { until: Timestamp, stay: Option<Duration> },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Park { at, stay } = message;
        let paid = stay.unwrap_or(Duration::ZERO);
        state.until = at + paid;
        state.total += paid;
        ctx.reply(Reply::Ticket { until: state.until, stay });
    }
}

/// An account that is keyed by its owner's e-mail address.
#[ringhold::actor(key = Text<40>)]
pub mod mail_account {
    pub struct State {
        pub balance: i64,
    }

    pub enum Message {
        Deposit { cents: i64 },
        Read,
    }

    pub enum Reply {
        Balance { cents: i64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Deposit { cents } => state.balance += cents,
            Message::Read => {}
        }
        ctx.reply(Reply::Balance { cents: state.balance });
    }
}

/// A ticket that is keyed by a UUID.
#[ringhold::actor(key = Uuid)]
pub mod ticket {
    pub struct State {
        pub uses: u32,
    }

    pub enum Message {
        Use,
    }

    pub enum Reply {
        Used,
    }

    pub fn handle(state: &mut State, _message: Message, ctx: &mut Context) {
        state.uses += 1;
        ctx.reply(Reply::Used);
    }
}

/// A seat that is keyed by its number.
#[ringhold::actor(key = u64)]
pub mod seat {
    pub struct State {
        pub times: u32,
        pub ticket: Uuid,
    }

    pub enum Message {
        Take,
        Sell { ticket: Uuid },
    }

    pub enum Reply {
        Taken { key: u64, times: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Take => state.times += 1,
            Message::Sell { ticket } => state.ticket = ticket,
        }
        ctx.reply(Reply::Taken { key: ctx.key(), times: state.times });
    }
}

/// A row of a database.
#[ringhold::actor]
pub mod db_row {
    pub struct State {
        pub cents: Option<i64>,
        pub rate: Option<f64>,
        pub active: Option<bool>,
        pub note: Option<Text<24>>,
        pub seen: Option<Timestamp>,
        pub born: Option<Timestamp>,
        pub idle: Option<Duration>,
    }

    pub enum Message {
        Close,
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        match message {
            Message::Close => state.active = Some(false),
        }
    }
}
