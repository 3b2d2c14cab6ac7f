//! The actors whose messages are timed.

use ringhold::shipped::{account, counter};
use ringhold_actor::registry::{Error, Registry};

/// Registers five types, as an application might. A kernel with one type would not have to choose a handler.
pub fn registry() -> Result<Registry, Error> {
    let mut registry = Registry::new();
    registry.register::<account::Actor>()?;
    registry.register::<counter::Actor>()?;
    registry.register::<ping::Actor>()?;
    registry.register::<player::Actor>()?;
    registry.register::<pong::Actor>()?;
    Ok(registry)
}

/// Passes a ball between two actors, or among many, and tells the host when that is over.
#[ringhold::actor]
pub mod player {
    /// An actor whose shard belongs to the host.
    pub const HOST: u64 = 1025;

    pub struct State {
        pub caught: u64,
        pub rest: [u64; 31],
    }

    pub enum Message {
        /// Passes the ball back and forth between `one` and `other`.
        Pass {
            left: u32,
            one: u64,
            other: u64,
        },
        /// Passes the ball to a different one of `of` actors each time.
        Roam {
            left: u32,
            of: u64,
        },
        Catch {
            last: bool,
        },
        Count,
        Over,
    }

    pub enum Reply {
        Caught { balls: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        state.caught += 1;
        match message {
            Message::Pass { left: 0, .. } | Message::Roam { left: 0, .. } | Message::Catch { last: true } => {
                ctx.send(id(HOST), Message::Over);
            }
            Message::Pass { left, one, other } => {
                ctx.send(id(one), Message::Pass { left: left - 1, one: other, other: one });
            }
            Message::Roam { left, of } => {
                let next = 1 + (ctx.id().key() * 7 + left as u64) % of;
                ctx.send(id(next), Message::Roam { left: left - 1, of });
            }
            Message::Count => ctx.reply(Reply::Caught { balls: state.caught }),
            Message::Catch { .. } | Message::Over => {}
        }
    }
}

/// Passes a ball to a `pong`.
#[ringhold::actor]
pub mod ping {
    use super::pong;

    pub struct State {
        pub caught: u64,
    }

    pub enum Message {
        /// The last pass goes to `host`.
        Pass { left: u32, host: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        state.caught += 1;
        match message {
            Message::Pass { left, host } => {
                let key = if left == 0 { host } else { ctx.id().key() };
                ctx.send(pong::id(key), pong::Message::Pass { left: left.wrapping_sub(1), host });
            }
        }
    }
}

/// Passes a ball to a `ping`.
#[ringhold::actor]
pub mod pong {
    use super::ping;

    pub struct State {
        pub caught: u64,
    }

    pub enum Message {
        /// The last pass goes to `host`.
        Pass { left: u32, host: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        state.caught += 1;
        match message {
            Message::Pass { left, host } => {
                let key = if left == 0 { host } else { ctx.id().key() };
                ctx.send(ping::id(key), ping::Message::Pass { left: left.wrapping_sub(1), host });
            }
        }
    }
}
