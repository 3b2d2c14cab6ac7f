//! The actors that all measurements use.

/// Two of these talk, on two nodes. A message is 24 bytes, and 64 with its header.
#[ringhold::actor]
pub mod pair {
    /// The number of messages that the other actor acknowledges at once.
    pub const BURST: u64 = 4096;
    /// The range of the histogram in microseconds. Longer times are clamped to it.
    pub const MICROS: u32 = 4096;

    pub struct State {
        pub other: u64,
        /// In the sender: the bursts still to send. `to_come` counts those still to be acknowledged.
        pub to_send: u32,
        pub to_come: u32,
        /// In the receiver: the tells received.
        pub told: u64,
        /// When the timed work began, and how long it took, in microseconds of this node's clock.
        pub began: u64,
        pub took: u64,
        /// The round trips still to make. `micros` is a histogram of their times.
        pub trips: u32,
        pub micros: [u32; 4096],
    }

    pub enum Message {
        /// Sends `bursts` bursts to the other actor, with `window` of them in flight.
        Send {
            other: u64,
            bursts: u32,
            window: u32,
        },
        Tell {
            from: u64,
            padding: u64,
        },
        Acknowledge,
        /// Makes `trips` round trips, one after the other.
        Travel {
            other: u64,
            trips: u32,
        },
        Ping {
            from: u64,
            padding: u64,
        },
        Pong {
            padding: u64,
        },
        Ask {
            padding: u64,
        },
        Read,
        /// Asks for a percentile of the round-trip times, in parts per thousand.
        Percentile {
            per_mille: u32,
        },
    }

    pub enum Reply {
        Asked { padding: u64 },
        Is { told: u64, took: u64, to_come: u32, trips: u32 },
        Micros { micros: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Send { other, bursts, window } => {
                state.other = other;
                state.to_send = bursts;
                state.to_come = bursts;
                state.began = ctx.now() >> 12;
                let mut i = 0u32;
                while i < window && state.to_send > 0 {
                    let mut sent = 0u64;
                    while sent < BURST {
                        ctx.send(id(other), Message::Tell { from: ctx.id().key(), padding: sent });
                        sent += 1;
                    }
                    state.to_send -= 1;
                    i += 1;
                }
            }
            Message::Tell { from, padding: _ } => {
                state.told += 1;
                if state.told % BURST == 0 {
                    ctx.send(id(from), Message::Acknowledge);
                }
            }
            Message::Acknowledge => {
                if state.to_send > 0 {
                    let mut sent = 0u64;
                    while sent < BURST {
                        ctx.send(id(state.other), Message::Tell { from: ctx.id().key(), padding: sent });
                        sent += 1;
                    }
                    state.to_send -= 1;
                }
                state.to_come -= 1;
                if state.to_come == 0 {
                    state.took = (ctx.now() >> 12) - state.began;
                }
            }
            Message::Travel { other, trips } => {
                state.other = other;
                state.trips = trips;
                state.began = ctx.now() >> 12;
                ctx.send(id(other), Message::Ping { from: ctx.id().key(), padding: 0 });
            }
            Message::Ping { from, padding } => ctx.send(id(from), Message::Pong { padding }),
            Message::Pong { padding } => {
                let now = ctx.now() >> 12;
                let mut took = now.saturating_sub(state.began);
                if took >= MICROS as u64 {
                    took = MICROS as u64 - 1;
                }
                state.micros[took] += 1;
                state.trips -= 1;
                if state.trips > 0 {
                    state.began = now;
                    ctx.send(id(state.other), Message::Ping { from: ctx.id().key(), padding });
                }
            }
            Message::Ask { padding } => ctx.reply(Reply::Asked { padding }),
            Message::Read => {
                ctx.reply(Reply::Is { told: state.told, took: state.took, to_come: state.to_come, trips: state.trips });
            }
            Message::Percentile { per_mille } => {
                let mut all = 0u64;
                for i in 0..MICROS {
                    all += state.micros[i] as u64;
                }
                let wanted = (all * per_mille as u64 + 999) / 1000;
                let mut below = 0u64;
                let mut micros = 0u32;
                while micros < MICROS && below < wanted {
                    below += state.micros[micros] as u64;
                    micros += 1;
                }
                ctx.reply(Reply::Micros { micros });
            }
        }
    }
}

/// 256 bytes, all of which a touch changes.
#[ringhold::actor]
pub mod cell {
    pub struct State {
        pub words: [u64; 31],
        pub touched: u64,
    }

    pub enum Message {
        Touch,
        /// Like `Touch`, but replies.
        Count,
        Read,
    }

    pub enum Reply {
        Touched { times: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Touch => {
                touch(state);
                return;
            }
            Message::Count => touch(state),
            Message::Read => {}
        }
        ctx.reply(Reply::Touched { times: state.touched });
    }

    fn touch(state: &mut State) {
        state.touched += 1;
        for i in 0..31 {
            state.words[i] = state.touched;
        }
    }
}

/// 64 bytes: a row of the tables.
#[ringhold::actor]
pub mod account {
    pub struct State {
        pub balance: i64,
        pub district: u64,
        pub opened_us: u64,
        pub seen_us: u64,
        pub paid_in: u64,
        pub paid_out: u64,
        pub payments: u64,
        pub owner: u64,
    }

    pub enum Message {
        Read,
    }

    pub enum Reply {
        Balance { balance: i64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Read => ctx.reply(Reply::Balance { balance: state.balance }),
        }
    }
}

/// An account with only a balance, like a counter in Redis. Every amount is one cent, and a balance may be negative.
#[ringhold::actor]
pub mod wallet {
    pub struct State {
        pub balance: i64,
    }

    pub enum Message {
        /// Like `Deposit`, but does not reply.
        Open,
        Deposit,
        /// Debits this account, and forwards the ask to the credited account.
        Transfer {
            to: u64,
        },
        Read,
        /// Sets a timer that stays pending for a day.
        Remind,
    }

    pub enum Reply {
        Balance { balance: i64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Open => {
                state.balance += 1;
            }
            Message::Deposit => {
                state.balance += 1;
                ctx.reply(Reply::Balance { balance: state.balance });
            }
            Message::Transfer { to } => {
                state.balance -= 1;
                ctx.forward(id(to), Message::Deposit);
            }
            Message::Remind => ctx.send_after(86_400_000_000, ctx.id(), Message::Remind),
            Message::Read => ctx.reply(Reply::Balance { balance: state.balance }),
        }
    }
}
