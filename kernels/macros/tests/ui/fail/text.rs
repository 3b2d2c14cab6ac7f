#[ringhold::actor]
pub mod probe {
    pub struct State {
        pub total: i64,
        pub items: [u32; 8],
        pub name: Text<4>,
    }

    pub enum Message {
        Add { value: i64 },
        Read,
    }

    fn long(name: Text) {}

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let name = "Ada";
        state.name = "Johanna";
        state.name = "a\0b";
        if state.name == 5 {}
        if state.name < state.name {}
        let first = state.name.chars();
        let fits = state.name.push_str(state.total);
    }
}

fn main() {}
