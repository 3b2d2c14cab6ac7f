//! Invalid declarations of former versions.

extern crate ringhold;

#[ringhold::actor]
pub mod unnumbered {
    pub struct State {
        pub amount: i64,
    }
    pub enum Message {
        Read,
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    pub mod v1 {
        pub struct State {
            pub amount: i32,
        }
    }
}

#[ringhold::actor(version = 2)]
pub mod without_a_type {
    pub struct State {
        pub amount: i64,
    }
    pub enum Message {
        Read,
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    pub mod v1 {
        pub enum State {
            Old,
        }
        pub fn message(old: Message) -> super::Message {
            old
        }
    }
}

#[ringhold::actor(version = 0)]
pub mod from_zero {
    pub struct State {
        pub amount: i64,
    }
    pub enum Message {
        Read,
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

fn main() {}
