//! An actor with `Text` keys. Its handler cannot fault, so every fault is a key collision.

#[ringhold::actor(key = Text<11>)]
pub mod keyed {
    pub struct State {
        pub total: u64,
        pub last: Text<11>,
    }

    pub enum Message {
        Add { amount: u64 },
        Pass { to: Text<11> },
        Later { to: Text<5> },
        Back,
        Again,
    }

    pub enum Reply {
        Is { key: Text<11>, dice: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Add { amount } => state.total ^= amount,
            Message::Pass { to } => {
                state.last = ctx.key();
                ctx.send(id(to), Message::Add { amount: state.total });
            }
            Message::Later { to } => ctx.send_after(5, id(to), Message::Back),
            Message::Back => ctx.send(ctx.sender(), Message::Again),
            Message::Again => {
                ctx.send(ctx.id(), Message::Back);
                ctx.stop();
            }
        }
        let dice = ctx.random();
        ctx.reply(Reply::Is { key: ctx.key(), dice });
    }
}
