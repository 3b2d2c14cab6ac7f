//! The actors of these tests.

/// Counts messages, and reports messages that arrived out of order.
#[ringhold::actor]
pub mod tally {
    pub struct State {
        pub next: u32,
        pub out_of_order: u32,
    }

    pub enum Message {
        Put { number: u32 },
        Read {},
    }

    pub enum Reply {
        Next { number: u32, out_of_order: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Put { number } => {
                if state.next != number {
                    state.out_of_order += 1;
                }
                state.next += 1;
            }
            Message::Read {} => {}
        }
        ctx.reply(Reply::Next { number: state.next, out_of_order: state.out_of_order });
    }
}

/// Pays other accounts, which then reply to the asker on its behalf.
#[ringhold::actor]
pub mod account {
    pub struct State {
        pub cents: u64,
        pub waits: Asker,
    }

    pub enum Message {
        Deposit {
            cents: u64,
        },
        Transfer {
            cents: u64,
            to: u64,
        },
        /// Answered when the next deposit arrives.
        Await {},
        DepositLater {
            delay_us: u64,
        },
    }

    pub enum Reply {
        Has { cents: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Deposit { cents } => {
                state.cents += cents;
                ctx.reply(Reply::Has { cents: state.cents });
                if state.waits.is_waiting() {
                    ctx.answer(state.waits.take(), Reply::Has { cents: state.cents });
                }
            }
            Message::Transfer { cents, to } => {
                state.cents -= cents;
                ctx.forward(id(to), Message::Deposit { cents });
            }
            Message::Await {} => state.waits = ctx.asker(),
            Message::DepositLater { delay_us } => ctx.send_after(delay_us, ctx.id(), Message::Deposit { cents: 1 }),
        }
    }
}

/// A member of a ring. In each step, it adds its predecessor's value to its own.
#[ringhold::actor]
pub mod cell {
    pub struct State {
        pub value: u64,
        pub added: u64,
    }

    pub enum Message {
        Start {
            value: u64,
        },
        /// Sends the value to the next cell, the long way round the ring.
        Tick,
        Carry {
            value: u64,
            left: u32,
        },
        /// Ends the step.
        Take,
    }

    pub enum Reply {
        Has { value: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let next = id((ctx.id().key() + 1) % 40);
        match message {
            Message::Start { value } => state.value = value,
            Message::Tick => ctx.send(next, Message::Carry { value: state.value, left: 40 }),
            Message::Carry { value, left } if left > 0 => ctx.send(next, Message::Carry { value, left: left - 1 }),
            Message::Carry { value, .. } => state.added += value,
            Message::Take => {
                state.value += state.added;
                state.added = 0;
                ctx.reply(Reply::Has { value: state.value });
            }
        }
    }
}
