//! The actors that bear the load.

/// 112 bytes. The same messages give the same state, however those from a client interleave with those from its neighbour.
#[ringhold::actor]
pub mod cell {
    /// The hash is multiplied by this before a value is added, so that it also reflects the order of the values.
    pub const FACTOR: u64 = 0x9E37_79B9_7F4A_7C15;
    /// How many of the client's last values a cell keeps.
    pub const KEPT: u64 = 10;

    /// The messages of one sender.
    pub struct Account {
        pub count: u64,
        pub hash: u64,
    }

    pub struct State {
        pub told: Account,
        pub passed: Account,
        pub recent: [u64; 10],
    }

    pub enum Message {
        /// From the client.
        Add {
            value: u64,
        },
        /// Like `Add`, and the value is passed on to a neighbour.
        Pass {
            value: u64,
            to: u64,
        },
        /// From the preceding neighbour.
        Passed {
            value: u64,
        },
        Read,
    }

    pub enum Reply {
        /// `recent` is the sum of the values that are kept.
        Is { told: Account, passed: Account, recent: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Add { value } => tell(state, value),
            Message::Pass { value, to } => {
                tell(state, value);
                ctx.send(id(to), Message::Passed { value });
            }
            Message::Passed { value } => add(&mut state.passed, value),
            Message::Read => {
                let recent = state.recent.iter().fold(0u64, |sum, value| sum.wrapping_add(*value));
                ctx.reply(Reply::Is { told: state.told, passed: state.passed, recent });
            }
        }
    }

    fn tell(state: &mut State, value: u64) {
        state.recent[state.told.count % KEPT] = value;
        add(&mut state.told, value);
    }

    fn add(account: &mut Account, value: u64) {
        account.count += 1;
        account.hash = account.hash.wrapping_mul(FACTOR).wrapping_add(value);
    }
}

/// Adds up the values that it receives. The sum does not depend on the order of messages from several senders.
#[ringhold::actor]
pub mod tally {
    pub struct State {
        pub count: u64,
        pub sum: u64,
    }

    pub enum Message {
        Add { value: u64 },
        Read,
    }

    pub enum Reply {
        Is { count: u64, sum: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Add { value } => {
                state.count += 1;
                state.sum = state.sum.wrapping_add(value);
            }
            Message::Read => ctx.reply(Reply::Is { count: state.count, sum: state.sum }),
        }
    }
}

/// Is created by its first message, and stops on its second. It sends its value to a tally, which reveals any guest that was
/// created with a nonzero state.
#[ringhold::actor]
pub mod guest {
    use super::tally;

    pub struct State {
        pub value: u64,
    }

    pub enum Message {
        Arrive { value: u64 },
        Leave { tally: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Arrive { value } => state.value = state.value.wrapping_add(value),
            Message::Leave { tally } => {
                ctx.send(tally::id(tally), tally::Message::Add { value: state.value });
                ctx.stop();
            }
        }
    }
}

/// Takes a long time for each message.
#[ringhold::actor]
pub mod slow {
    pub struct State {
        pub count: u64,
        pub result: u64,
    }

    pub enum Message {
        /// Computes `steps` steps.
        Work { steps: u64 },
        /// Like `Work`, but replies.
        Ask { steps: u64 },
    }

    pub enum Reply {
        Is { count: u64, result: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Work { steps } => work(state, steps),
            Message::Ask { steps } => {
                work(state, steps);
                ctx.reply(Reply::Is { count: state.count, result: state.result });
            }
        }
    }

    fn work(state: &mut State, steps: u64) {
        let mut result = 1u64;
        let mut step = 0u64;
        while step < steps {
            result = (result ^ (result >> 7)).wrapping_mul(0x9E37_79B9_7F4A_7C15).wrapping_add(step);
            step += 1;
        }
        state.count += 1;
        state.result = result;
    }
}
