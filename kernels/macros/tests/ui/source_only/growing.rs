#[ringhold::actor]
pub mod probe {
    pub struct State {
        pub name: String,
        pub items: List<u32>,
    }

    pub enum Message {
        Read,
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {}
}

fn main() {}
