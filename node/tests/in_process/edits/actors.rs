//! The actor types that the tests import and delete.

#[ringhold::actor(version = 2)]
pub mod purse {
    pub struct State {
        pub cents: i64,
        pub is_open: bool,
        pub waits: Asker,
        pub alarm: Timer,
    }

    pub enum Message {
        Add {
            cents: i64,
        },
        /// Stores the asker and sets a timer.
        Await,
        /// Repeats on a timer.
        Tick,
    }

    pub enum Reply {
        Has { cents: i64, waits: bool, alarm: bool },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Add { cents } => {
                state.cents += cents;
                ctx.reply(Reply::Has {
                    cents: state.cents,
                    waits: state.waits.is_waiting(),
                    alarm: state.alarm.is_set(),
                });
            }
            Message::Await => {
                state.waits = ctx.asker();
                state.alarm = ctx.timer();
            }
            Message::Tick => ctx.send_after(2_000, ctx.id(), Message::Tick),
        }
    }

    pub mod v1 {
        pub struct State {
            pub euros: i32,
        }

        pub fn state(old: State) -> super::State {
            let mut new = super::State::default();
            new.cents = old.euros as i64 * 100;
            new
        }
    }
}

/// Counts its messages. No edit targets this type.
#[ringhold::actor]
pub mod counter {
    pub struct State {
        pub count: u64,
    }

    pub enum Message {
        Count,
    }

    pub enum Reply {
        Is { count: u64 },
    }

    pub fn handle(state: &mut State, _message: Message, ctx: &mut Context) {
        state.count += 1;
        ctx.reply(Reply::Is { count: state.count });
    }
}

/// An actor whose state is larger than one request.
#[ringhold::actor]
pub mod sheet {
    pub struct State {
        pub cells: [u64; 12_000],
    }

    pub enum Message {
        Read { at: u32 },
    }

    pub enum Reply {
        Is { value: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Read { at } = message;
        ctx.reply(Reply::Is { value: state.cells[at] });
    }
}
