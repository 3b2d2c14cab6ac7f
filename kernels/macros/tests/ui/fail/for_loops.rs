#[ringhold::actor]
pub mod probe {
    pub struct State {
        pub total: i64,
        pub items: [u32; 8],
    }

    pub enum Message {
        Add { value: i64 },
        Read,
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        for item in state.total {}
        for i in 0.. {}
        for i in 0.0..1.0 {}
        for i in 0u8..5u32 {}
        for (i, x) in 0..5 {}
    }
}

fn main() {}
