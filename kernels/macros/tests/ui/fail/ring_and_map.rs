#[ringhold::actor]
pub mod probe {
    pub struct Other {
        pub open: Ring<u32>,
        pub by_float: Map<f32, u32, 4>,
        pub queue: VecDeque<u32>,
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
        let mut fresh = Ring::new();
        state.recent.push_back(5);
        state.recent.push(state.total);
        let oldest = state.recent[0];
        let count = state.recent.len;
        state.counts.insert(1, 2);
        let held = state.counts.get(1);
        state.counts.entry(1);
        state.counts.drain();
        for key in state.recent.keys() {}
    }
}

fn main() {
    let _ = (probe::State::default(), probe::Message::Read);
}
