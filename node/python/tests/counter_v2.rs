/// The next version of the shipped `counter`, with other names and another layout. Its conversion functions need cargo.
#[ringhold::actor(version = 2)]
pub mod counter {
    pub struct State {
        pub additions: u32,
        pub total: u64,
    }

    pub enum Message {
        Raise { by: u64 },
    }

    pub enum Reply {
        Total { additions: u32, total: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Raise { by } = message;
        state.additions += 1;
        state.total += by;
        ctx.reply(Reply::Total { additions: state.additions, total: state.total });
    }

    pub mod v1 {
        pub struct State {
            pub count: u64,
        }

        pub enum Message {
            Add { amount: u64 },
            Read,
            Stop,
        }

        pub enum Reply {
            Count { count: u64 },
        }

        pub fn state(old: State) -> super::State {
            super::State { additions: 0, total: old.count }
        }

        pub fn message(old: Message) -> super::Message {
            super::Message::Raise { by: if let Message::Add { amount } = old { amount } else { 0 } }
        }

        pub fn reply(new: super::Reply) -> Reply {
            let super::Reply::Total { total, .. } = new;
            Reply::Count { count: total }
        }
    }
}
