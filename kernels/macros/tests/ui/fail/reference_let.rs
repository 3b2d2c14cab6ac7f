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
        let total = &state.total;
        *total += 1;
        let sum = total as u64;
        let five = &5;
        let again = &total;
        let mut items = &state.items;
        items = state.items;
    }
}

fn main() {}
