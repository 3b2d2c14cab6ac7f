//! The actors of the scenario. Each logs everything that it receives, in order.
//!
//! Two types behave alike, and one of them is `committed` in most runs. A log entry is a word that identifies a client
//! and one of its operations. The follow-up of an operation is that word plus one (see [`what`]).

use ringhold::actor;

/// Encodes a client's operation as a word. The next word stands for its follow-up.
pub fn what(source: u32, seq: u32) -> u32 {
    source << 24 | seq << 1
}

/// Declares one of the two types. `$other` is the other one.
macro_rules! logging_actor {
    ($name:ident, $other:ident) => {
        #[actor]
        pub mod $name {
            use super::$other;

            pub struct State {
                pub count: u32,
                pub trail: u64,
                pub entries: [u32; 256],
                /// The asker that is waiting, and the word that it waits for.
                pub waits: Asker,
                pub waits_for: u32,
            }

            pub enum Message {
                Put {
                    what: u32,
                },
                /// Logs the word, and sends the follow-up to an actor of the other type.
                Forward {
                    what: u32,
                    to: u64,
                },
                /// Logs the word, and the follow-up after a delay.
                Later {
                    what: u32,
                    delay_us: u32,
                },
                /// Logs the word, and delegates the reply to an actor of this type, which logs the follow-up.
                Hand {
                    what: u32,
                    to: u64,
                },
                /// Like `Hand`, but delegates to an actor of the other type.
                Have {
                    what: u32,
                    to: u64,
                },
                /// Logs the word for an asker that asked an actor of the other type.
                For {
                    what: u32,
                    asker: $other::Asker,
                },
                /// Logs the word, and the follow-up after a delay. Replies only then, unless another asker is already waiting.
                Wait {
                    what: u32,
                    delay_us: u32,
                },
                /// Logs the word, and stops.
                Close {
                    what: u32,
                },
                /// Logs nothing, and replies with the log's length and hash.
                Look,
            }

            pub enum Reply {
                Put { at: u32, trail: u64 },
                Has { count: u32, trail: u64 },
            }

            pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
                match message {
                    Message::Put { what } => {
                        state.put(what);
                        if state.waits.is_waiting() && state.waits_for == what {
                            ctx.answer(state.waits.take(), Reply::Put { at: state.count - 1, trail: state.trail });
                        }
                    }
                    Message::Forward { what, to } => {
                        state.put(what);
                        ctx.send($other::id(to), $other::Message::Put { what: what + 1u32 });
                    }
                    Message::Later { what, delay_us } => {
                        state.put(what);
                        ctx.send_after(delay_us as u64, ctx.id(), Message::Put { what: what + 1u32 });
                    }
                    Message::Hand { what, to } => {
                        state.put(what);
                        ctx.forward(id(to), Message::Put { what: what + 1u32 });
                        return;
                    }
                    Message::Have { what, to } => {
                        state.put(what);
                        ctx.send($other::id(to), $other::Message::For { what: what + 1u32, asker: ctx.asker() });
                        return;
                    }
                    Message::For { what, asker } => {
                        state.put(what);
                        ctx.answer(asker, $other::Reply::Put { at: state.count - 1, trail: state.trail });
                        return;
                    }
                    Message::Wait { what, delay_us } => {
                        state.put(what);
                        ctx.send_after(delay_us as u64, ctx.id(), Message::Put { what: what + 1u32 });
                        if !state.waits.is_waiting() {
                            state.waits = ctx.asker();
                            state.waits_for = what + 1u32;
                            return;
                        }
                    }
                    Message::Close { what } => {
                        state.put(what);
                        ctx.stop();
                    }
                    Message::Look => {
                        ctx.reply(Reply::Has { count: state.count, trail: state.trail });
                        return;
                    }
                }
                ctx.reply(Reply::Put { at: state.count - 1, trail: state.trail });
            }

            impl State {
                fn put(&mut self, what: u32) {
                    self.entries[self.count] = what;
                    self.count += 1;
                    self.trail = (self.trail ^ what as u64).wrapping_mul(0x0000_0100_0000_01b3);
                }
            }
        }
    };
}

// `journal` is usually `committed`, so that its replies imply durability. `sketch` never is.
logging_actor!(journal, sketch);
logging_actor!(sketch, journal);
