#[ringhold::actor]
pub mod probe {
    pub struct State {
        pub total: i64,
        pub items: [u32; 8],
        pub best: Option<u32>,
    }

    pub enum Message {
        Add { value: i64 },
        Read,
    }

    fn nothing() -> Option {
        None
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let x = None;
        let price = state.best.unwrap();
        let price = state.best.map(5);
        state.best = Some(&state.items[0]);
        let pair = Some(1, 2);
        if state.best == Some(5) {}
        if let Some(value) = state.total {}
        match state.best {
            Some(0) => {}
            None => {}
        }
    }
}

fn main() {}
