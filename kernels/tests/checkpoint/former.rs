//! The current version of an actor type reads the data that earlier versions left behind.

use ringhold_actor::actor::Actor;
use ringhold_actor::former::NotConverted;
use ringhold_actor::plain::Plain;
use ringhold_actor::registry::{ActorType, Error, Registry};

/// The type as defined in release 1 of a program.
mod first {
    #[ringhold::actor(name = "account")]
    pub mod account1 {
        pub struct Line {
            pub amount: i32,
        }
        pub struct State {
            pub balance: i32,
            pub last: [Line; 2],
        }
        pub enum Message {
            Pay { amount: i32 },
            Read,
        }
        pub enum Reply {
            Is { balance: i32 },
        }
        pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
            match message {
                Message::Pay { amount } => state.balance += amount,
                Message::Read => ctx.reply(Reply::Is { balance: state.balance }),
            }
        }
    }
}

#[ringhold::actor(name = "account", version = 3)]
pub mod account {
    pub struct Line {
        pub amount: i32,
    }
    pub struct State {
        pub cents: i64,
        pub last: [Line; 2],
        pub open: bool,
    }
    pub enum Message {
        Close,
        Pay { cents: i64 },
        Read,
    }
    pub enum Reply {
        Closed,
        Is { cents: i64 },
    }
    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Close => {
                state.open = false;
                ctx.reply(Reply::Closed);
            }
            Message::Pay { cents } => state.cents += cents,
            Message::Read => ctx.reply(Reply::Is { cents: state.cents }),
        }
    }

    /// The version that counted in whole euros.
    pub mod v1 {
        pub struct State {
            pub balance: i32,
            pub last: [Line; 2],
        }
        pub enum Message {
            Pay { amount: i32 },
            Read,
        }
        pub enum Reply {
            Is { balance: i32 },
        }
        pub fn state(old: State) -> v2::State {
            assert!(old.balance != 13, "an unlucky one");
            v2::State { cents: cents(old.balance), last: old.last }
        }
        pub fn message(old: Message) -> super::Message {
            match old {
                Message::Pay { amount } => super::Message::Pay { cents: cents(amount) },
                Message::Read => super::Message::Read,
            }
        }
        pub fn reply(new: super::Reply) -> Reply {
            match new {
                super::Reply::Is { cents } => Reply::Is { balance: (cents / 100) as i32 },
                super::Reply::Closed => Reply::Is { balance: 0 },
            }
        }
        fn cents(euros: i32) -> i64 {
            i64::from(euros) * 100
        }
    }

    pub mod v2 {
        pub struct State {
            pub cents: i64,
            pub last: [Line; 2],
        }
    }
}

#[ringhold::actor(version = 2)]
pub mod forgets {
    pub struct State {
        pub amount: i32,
    }
    pub enum Message {
        Read,
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    pub mod v1 {
        pub struct State {
            pub balance: i32,
        }
    }
}

#[test]
fn what_was_made_by_a_former_version_becomes_the_present_one() {
    use first::account1;
    let now = ActorType::of::<account::Actor>();
    let then = ActorType::of::<account1::Actor>();
    assert_eq!((now.version, now.version_of(then.layout_hash)), (3, Some(1)));
    let v1 = now.former(then.layout_hash).unwrap();

    let last = [account1::Line { amount: 1 }, account1::Line { amount: -2 }];
    let old = account1::State { balance: -7, last };
    let new = account::State::from_bytes(&v1.state(&old.to_bytes()).unwrap()).unwrap();
    assert_eq!((new.cents, new.last[1].amount, new.open), (-700, -2, false));

    let message = v1.message(&account1::Message::Pay { amount: 3 }.to_bytes()).unwrap();
    assert_eq!(account::Message::from_bytes(&message), Some(account::Message::Pay { cents: 300 }));
    let reply = v1.reply(&account::Reply::Is { cents: 512 }.to_bytes()).unwrap();
    assert_eq!(account1::Reply::from_bytes(&reply), Some(account1::Reply::Is { balance: 5 }));

    let unlucky = account1::State { balance: 13, last };
    assert_eq!(
        v1.state(&unlucky.to_bytes()).unwrap_err().to_string(),
        "`pub fn state(old: State) -> super::v2::State` in `mod v1` panicked: an unlucky one"
    );
    assert_eq!(v1.message(&[9; 8]), Err(NotConverted::NoValue("Message".into())));
}

/// The layout of this type is unchanged. Only the meaning of its field has changed.
#[ringhold::actor(version = 2)]
pub mod secretly {
    pub struct State {
        pub amount: i32,
    }
    pub enum Message {
        Read,
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    pub mod v1 {
        pub struct State {
            pub amount: i32,
        }
        pub fn state(old: State) -> super::State {
            super::State { amount: old.amount * 100 }
        }
    }
}

#[test]
fn a_version_whose_fields_would_be_lost_is_not_registered() {
    let why = Registry::new().register::<forgets::Actor>().err().unwrap();
    let Error::Loses { version: 1, what, .. } = &why else { panic!("{why}") };
    assert_eq!(what, "`State.balance` is gone");
    assert!(why.to_string().ends_with("Write `pub fn state(old: State) -> super::State` in `mod v1`"), "{why}");
    let why = Registry::new().register::<secretly::Actor>().err().unwrap();
    assert!(matches!(why, Error::SameLayout { version: 1, .. }), "{why}");
    assert!(Registry::new().register::<account::Actor>().is_ok());
    assert_eq!(<account::Actor as Actor>::VERSION, 3);
}

/// Has lost a message and gained a reply in each version.
#[ringhold::actor(version = 3)]
pub mod reworked {
    pub struct State {
        pub amount: i64,
    }
    pub enum Message {
        Read,
    }
    pub enum Reply {
        Empty,
        Is { amount: i64 },
        Low,
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    #[retired]
    pub mod v2 {
        pub enum Message {
            Clear,
            Read,
        }
        pub enum Reply {
            Is { amount: i64 },
            Low,
        }
    }
    pub mod v1 {
        pub enum Message {
            Clear,
            Double,
            Read,
        }
        pub enum Reply {
            Is { amount: i64 },
        }
    }
}

#[test]
fn a_retired_version_and_those_before_it_convert_the_messages_that_remain() {
    let mut registry = Registry::new();
    registry.register::<reworked::Actor>().unwrap();
    let first = &registry.get(reworked::Actor::TYPE).unwrap().formers[1];
    assert_eq!(first.message(&reworked::v1::Message::Read.to_bytes()), Ok(reworked::Message::Read.to_bytes()));
    assert!(first.message(&reworked::v1::Message::Clear.to_bytes()).is_err());
    assert!(first.reply(&reworked::Reply::Empty.to_bytes()).is_err());
}

/// The first version of this type has a custom `Default`.
#[ringhold::actor(version = 2)]
pub mod particular {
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
        impl Default for State {
            fn default() -> State {
                State { amount: 7 }
            }
        }
    }
}

#[test]
fn a_former_state_has_a_default_of_zeros_unless_it_has_its_own() {
    assert_eq!(account::v1::state(account::v1::State { balance: 2, ..Default::default() }).cents, 200);
    assert_eq!(account::v2::State::default().to_bytes(), [0; account::v2::State::SIZE]);
    assert_eq!(particular::v1::State::default().amount, 7);
}

#[test]
fn a_layout_that_no_version_has_is_answered_with_what_to_write() {
    let (then, now) = (ActorType::of::<forgets::Actor>(), ActorType::of::<first::account1::Actor>());
    assert_eq!(
        ringhold_actor::former::advice(Some(&then.schema), &now),
        "write `#[ringhold::actor(version = 2)]`, declare the old layout in the type's module (`pub mod v1`), and write `pub fn \
         state(old: State) -> super::State` in `mod v1`, and if a meaning has changed, write `pub fn message(old: Message) -> \
         super::Message` in `mod v1`, and write `pub fn reply(new: super::Reply) -> Reply` in `mod v1`"
    );
    let advice = ringhold_actor::former::advice(None, &ActorType::of::<account::Actor>());
    assert!(advice.contains("(version = 4)") && advice.ends_with("-> super::State` in `mod v3`"), "{advice}");
}
