/// A counter that can add later.
#[ringhold::actor]
pub mod reminder {
    pub struct State {
        pub count: u64,
    }

    pub enum Message {
        Add { amount: u64 },
        Later { amount: u64, delay_us: u64 },
    }

    pub enum Reply {
        Count { count: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Add { amount } => state.count += amount,
            Message::Later { amount, delay_us } => ctx.send_after(delay_us, ctx.id(), Message::Add { amount }),
        }
        ctx.reply(Reply::Count { count: state.count });
    }
}
