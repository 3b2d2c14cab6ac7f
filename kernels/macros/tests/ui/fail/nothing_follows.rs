#[ringhold::shared]
pub mod city {
    pub const SIDE: u32 = 4;

    pub fn sum(pair: [u32; 2]) -> u32 {
        let [x, y] = pair;
        x + y
    }
}

#[ringhold::actor]
pub mod probe {
    use std::collections::HashMap;

    use super::city;

    pub const LANES: u32 = 2;

    pub struct State {
        pub seen: HashMap<u32, u32>,
        pub lanes: [u32; LANES],
    }

    pub enum Message {
        Read,
    }

    pub fn handle(state: &mut State, _message: Message, _ctx: &mut Context) {
        state.seen.insert(city::SIDE, city::sum(state.lanes));
        state.seen = HashMap::new();
    }
}

fn main() {
    let _ = (city::SIDE, city::sum([1, 2]), probe::LANES, probe::Message::Read, probe::Actor);
}
