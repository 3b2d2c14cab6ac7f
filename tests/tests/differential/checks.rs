//! Explicit faults: assertions, panics and strict arithmetic.

#[ringhold::actor(threads_per_actor = 32)]
pub mod checks {
    pub struct State {
        pub small: i8,
        pub total: u64,
        pub cells: [u8; 40],
    }

    pub enum Message {
        Small { add: i8, subtract: i8, times: i8 },
        Large { add: u64, times: u8 },
        Choose { which: u8 },
        Spread { add: u8 },
    }

    pub enum Reply {
        Is { value: i64 },
    }

    pub fn chosen(which: u8) -> i64 {
        assert!(which != 7, "seven is not allowed");
        let value = match which % 4 {
            0 => 10,
            1 if which > 100 => panic!("too large"),
            1 | 2 | 3 => 20,
            _ => unreachable!(),
        };
        if which < 250 {
            return value;
        }
        panic!();
    }

    pub fn mixed(small: i8, add: i8, subtract: i8, times: i8) -> i8 {
        small.strict_add(add).strict_sub(subtract).strict_mul(times)
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        ctx.reply(Reply::Is { value: state.small as i64 });
        match message {
            Message::Small { add, subtract, times } => state.small = mixed(state.small, add, subtract, times),
            Message::Large { add, times } => state.total = state.total.strict_add(add).strict_mul(times as u64),
            Message::Choose { which } => {
                state.total += 1;
                state.small = chosen(which) as i8;
            }
            Message::Spread { add } => {
                for i in ctx.threads(0..40u32) {
                    state.cells[i] = state.cells[i].strict_add(add / 2);
                }
            }
        }
    }
}
