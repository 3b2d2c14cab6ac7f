//! Actors that emit events among their other effects, with each kind of key. They can fault after emitting.

/// The size of its key is not a multiple of any alignment.
#[ringhold::actor(key = Text<11>)]
pub mod plane {
    pub struct State {
        pub delay: u32,
    }

    pub enum Message {
        Departed { delay: u32, seats: u8 },
        Burst { count: u8 },
        Retire,
    }

    pub enum Reply {
        Done,
        Late { minutes: u32, share: Option<f32> },
        Drawn { is_first: bool, dice: u64 },
        Retired { name: Text<11> },
    }

    fn alert(minutes: u32, seats: u8, ctx: &mut Context) {
        ctx.emit(Reply::Late { minutes, share: None });
        ctx.emit(Reply::Late { minutes: minutes / (seats % 4) as u32, share: Some(minutes as f32 / 3.0) });
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Departed { delay, seats } => {
                state.delay ^= delay;
                ctx.reply(Reply::Done);
                alert(state.delay, seats, ctx);
            }
            Message::Burst { count } => {
                for index in 0..count % 20 {
                    ctx.emit(Reply::Drawn { is_first: index == 0, dice: ctx.random() });
                    ctx.send(ctx.id(), Message::Retire);
                }
            }
            Message::Retire => {
                ctx.stop();
                ctx.emit(Reply::Retired { name: ctx.key() });
            }
        }
    }
}

/// It declares no replies, so its events have only their tag.
#[ringhold::actor(key = Uuid)]
pub mod order {
    pub struct State {
        pub cents: u32,
    }

    pub enum Message {
        Split { parts: u8 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Split { parts } = message;
        ctx.emit(Reply::Nothing);
        state.cents /= parts as u32 % 5;
    }
}

/// Its events are long, and come from a parallel loop's results.
#[ringhold::actor(threads_per_actor = 32)]
pub mod grid {
    pub struct State {
        pub cells: [u16; 70],
    }

    pub enum Message {
        Scale { by: u16 },
    }

    pub enum Reply {
        Cells { cells: [u16; 70] },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Scale { by } = message;
        ctx.emit(Reply::Cells { cells: state.cells });
        for at in ctx.threads(0..70) {
            state.cells[at] = (state.cells[at] ^ by) / (by % 7);
        }
        ctx.emit(Reply::Cells { cells: state.cells });
    }
}
