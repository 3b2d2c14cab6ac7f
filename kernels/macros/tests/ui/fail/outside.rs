#[ringhold::actor]
pub mod probe {
    use std::cmp::max;
    use std::time::Instant;
    use rand::Rng;
    use Missing::Some_;
    use Message::{Add, Write};
    use Mode::*;
    use Reply::*;

    pub enum Mode {
        Busy,
        Done,
    }

    pub enum Reply {
        Done,
    }

    pub struct State {
        pub total: i64,
        pub items: [u32; 8],
        pub recent: Ring<u32, 4>,
        pub counts: Map<u64, u32, 4>,
    }

    pub enum Message {
        Add { value: i64 },
        Read,
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let began: Instant = Instant::now();
        let most = max(1, 2);
        let write = Write { value: 1 };
        let now = std::time::SystemTime::now();
        let luck = rand::random::<u32>();
        let both = Done;
        let read = Read;
        let key = Key::name("alice");
    }
}

fn main() {
    let _ = (probe::State::default(), probe::Message::Read);
}
