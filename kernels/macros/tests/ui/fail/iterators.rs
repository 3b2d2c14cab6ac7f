#[ringhold::actor]
pub mod probe {
    pub struct Point {
        pub x: u32,
    }

    fn is_even(x: u32) -> bool {
        x % 2 == 0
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
        let all = state.items.iter().map(|x| x + 1).collect();
        let even = state.items.iter().copied().all(is_even);
        let wrong = state.items.iter().any(|x| x + 1);
        let pair = state.items.iter().fold(0, |x| x);
        let early = state.items.iter().any(|x| { return true; });
        for x in state.items.iter().take_while(|x| **x > 0).rev() {}
        for i in (0..8).step_by(0) {}
        for x in state.items[..3].iter() {}
        let most = [Point { x: 1 }].iter().max();
        let last = state.items.iter_mut().last();
        let direct = state.items.any(|x| *x > 0);
        state.items.sort_by(|a, b| b.cmp(a));
        state.items.rotate_left(9);
        state.items.iter().for_each(|x| *x = 0);
        for _ in 0..3 {
            state.items.iter().for_each(|_| { break; });
        }
    }
}

fn main() {
    let _ = (probe::State::default(), probe::Message::Read);
}
