//! The layouts through which deploys take the [players](super::rally::player), in a circle. Clients keep the first one.
//!
//! The last word of a revision's text is the number of its layout. Every tag and offset moves, so bytes that are read under another
//! layout change the count of passes.

use ringhold_actor::registry::ActorType;
use ringhold_actor::schema::lineage::Edits;

use super::rally;
use crate::observed::Observed;

/// Adds a field to the state and the reply, and a message.
#[ringhold::actor(name = "player")]
pub mod grown {
    pub struct State {
        pub last_rally: u32,
        pub passes: u64,
    }

    pub enum Message {
        Rest,
        Count,
        Pass { left: u32, rally: u32 },
    }

    pub enum Reply {
        Rested,
        Passes { last_rally: u32, passes: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Pass { rally, left } => {
                state.passes += 1;
                state.last_rally = rally;
                if left > 0 {
                    ctx.send(id((ctx.id().key() + 1) % 16), Message::Pass { rally, left: left - 1 });
                }
            }
            Message::Count => ctx.reply(Reply::Passes { last_rally: state.last_rally, passes: state.passes }),
            Message::Rest => ctx.reply(Reply::Rested),
        }
    }
}

/// Drops that field, and renames the count and the ball.
#[ringhold::actor(name = "player")]
pub mod renamed {
    pub struct State {
        pub touches: u64,
    }

    pub enum Message {
        Count,
        Kick { more: u32, rally: u32 },
    }

    pub enum Reply {
        Passes { passes: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Kick { rally, more } => {
                state.touches += 1;
                if more > 0 {
                    ctx.send(id((ctx.id().key() + 1) % 16), Message::Kick { rally, more: more - 1 });
                }
            }
            Message::Count => ctx.reply(Reply::Passes { passes: state.touches }),
        }
    }
}

fn layout(text: &str) -> u8 {
    text.rsplit(' ').next().and_then(|word| word.parse().ok()).expect("a text ends with its layout")
}

/// Returns the type that a text stands for.
pub fn player(text: &str) -> ActorType {
    match layout(text) {
        0 => ActorType::of::<Observed<rally::player::Actor>>(),
        1 => ActorType::of::<Observed<grown::Actor>>(),
        _ => ActorType::of::<Observed<renamed::Actor>>(),
    }
}

/// Returns the layout that follows that of a text, and the edits that lead to it.
pub fn after(text: &str) -> (u8, Edits) {
    let edits = |drops: &[&str], renames: &[(&str, &str)]| Edits {
        drops: drops.iter().map(|path| format!("player.{path}")).collect(),
        renames: renames.iter().map(|(path, name)| (format!("player.{path}"), (*name).into())).collect(),
        is_rollback: false,
    };
    match layout(text) {
        0 => (1, Edits::default()),
        1 => (2, edits(&["last_rally"], &[("passes", "touches"), ("Pass", "Kick"), ("Pass.left", "more")])),
        _ => (0, edits(&[], &[("touches", "passes"), ("Kick", "Pass"), ("Kick.more", "left")])),
    }
}

/// Returns a layout that has another name for the count than that of a text.
pub fn unlike(text: &str) -> u8 {
    if layout(text) == 2 { 0 } else { 2 }
}
