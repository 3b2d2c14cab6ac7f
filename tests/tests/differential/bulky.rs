//! Values that a GPU copies in a loop, in a handler that is too large to inline.

#[ringhold::actor]
pub mod bulky {
    pub enum Held {
        Nothing,
        Words { all: Text<600> },
        Numbers { all: [u64; 70], count: u8 },
    }

    pub struct State {
        pub held: Held,
        pub last: Option<Text<600>>,
        pub rows: [[u16; 300]; 2],
        pub alone: [[u32; 140]; 1],
        pub n: u64,
    }

    pub enum Message {
        Add { word: Text<3> },
        Fill { with: u64, at: u8 },
    }

    fn stir(n: u64, by: u8) -> u64 {
        (0u64..3)
            .map(|turn| ((n ^ turn) / (by as u64 + 1)).wrapping_add(n % 7))
            .fold(n, |sum, each| sum.wrapping_mul(31).wrapping_add(each))
    }

    fn stir_8(n: u64, by: u8) -> u64 {
        stir(stir(stir(stir(stir(stir(stir(stir(n, by), 1), 2), 3), 4), 5), 6), 7)
    }

    fn stir_64(n: u64, by: u8) -> u64 {
        stir_8(stir_8(stir_8(stir_8(stir_8(stir_8(stir_8(stir_8(n, by), 1), 2), 3), 4), 5), 6), 7)
    }

    fn stir_512(n: u64, by: u8) -> u64 {
        stir_64(stir_64(stir_64(stir_64(stir_64(stir_64(stir_64(stir_64(n, by), 1), 2), 3), 4), 5), 6), 7)
    }

    fn longer(held: Held, word: Text<3>) -> Option<Text<600>> {
        let mut all: Text<600> = match held {
            Held::Nothing => "new",
            Held::Words { all } => all,
            Held::Numbers { .. } => return None,
        };
        all.push_str(word).then_some(all)
    }

    fn fill(state: &mut State, with: u64, at: u8) {
        let mut row = state.rows[1];
        row[at] = with as u16;
        state.rows = [row, state.rows[0]];
        let mut only = state.alone[0];
        only[at % 150] += with as u32;
        state.alone = [only];
        state.held = if with % 2 == 0 { Held::Numbers { all: [with; 70], count: at } } else { Held::Nothing };
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        match message {
            Message::Add { word } => {
                state.last = longer(state.held, word);
                if let Some(all) = state.last {
                    state.held = Held::Words { all };
                }
            }
            Message::Fill { with, at } => {
                if at == 3 {
                    state.n = stir_512(state.n.wrapping_add(with), at);
                }
                fill(state, with, at);
            }
        }
    }
}

#[test]
fn only_a_large_handler_is_left_in_pieces() {
    let is_in_pieces = |registry: &ringhold::Registry| {
        let lines = registry.types().iter().flat_map(|each| each.cuda_functions.lines());
        // The functions of the mathematical library are always called.
        lines.filter_map(|line| line.strip_prefix("RH_OUTLINE ")?.split('(').next()).any(|head| !head.contains("_rh_"))
    };
    let mut registry = ringhold::Registry::new();
    ringhold::shipped::register(&mut registry).unwrap();
    assert!(!is_in_pieces(&registry));
    registry.register::<bulky::Actor>().unwrap();
    assert!(is_in_pieces(&registry));
}
