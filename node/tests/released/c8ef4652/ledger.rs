/// A sum that reports each addition as an event.
#[ringhold::actor]
pub mod ledger {
    pub struct State {
        pub additions: u32,
        pub total: u64,
    }

    pub enum Message {
        Add { amount: u64 },
        Later { amount: u64, delay_us: u64 },
        Divide { by: u64 },
        Read,
    }

    pub enum Reply {
        Total { total: u64, additions: u32 },
        Added { amount: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Add { amount } => {
                state.total += amount;
                state.additions += 1;
                ctx.emit(Reply::Added { amount });
            }
            Message::Later { amount, delay_us } => ctx.send_after(delay_us, ctx.id(), Message::Add { amount }),
            Message::Divide { by } => state.total /= by,
            Message::Read => {}
        }
        ctx.reply(Reply::Total { total: state.total, additions: state.additions });
    }
}

/// One of 64 players that pass balls around.
#[ringhold::actor]
pub mod player {
    pub struct State {
        pub passes: u64,
    }

    pub enum Message {
        Pass { from: u64, left: u64 },
    }

    pub enum Reply {
        Done,
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Pass { from, left } = message;
        state.passes += 1;
        if left > 1 {
            let next = (from + 1) % 64;
            ctx.send(id(next), Message::Pass { from: next, left: left - 1 });
        }
    }
}
