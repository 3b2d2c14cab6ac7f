//! The schemas of a source file equal those of the macro.

use ringhold::registry::ActorType;

use crate::check;

#[ringhold::shared]
mod units {
    pub struct Price {
        #[default(99)]
        pub cents: u64,
        pub class: u8,
    }
}

/// Every kind of type.
#[ringhold::actor(name = "all.kinds", key = Text<13>, version = 4)]
pub mod kinds {
    use super::units::*;

    pub enum Side {
        Buy,
        Sell { r#type: i16, price: Price },
    }

    pub struct Empty {}

    pub struct State {
        pub numbers: (u8, i64, bool, f32, [i8; 3], f64),
        pub ids: (ActorId, Asker, Timer, Uuid),
        pub times: [(Timestamp, Duration); 2],
        pub exact: (Decimal, Date, Set<(u8, Date), 3>),
        #[default([None, Some("abc")])]
        pub ring: Ring<Option<Text<5>>, 3>,
        pub map: Map<u8, [Price; 2], 3>,
        pub results: (Result<(), u8>, Result<u64, ()>, Option<()>, Result<u16, Side>, (u8, ())),
        pub empty: Empty,
        pub wider: u64,
    }

    pub enum Message {
        Put { side: Side, count: u32 },
        Read,
    }

    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}

    pub mod v1 {
        pub type Key = Text<8>;

        pub struct State {
            pub wider: u16,
        }
    }

    #[retired]
    pub mod v2 {
        pub enum Message {
            Put { side: Side, count: u8 },
            Gone,
        }
    }

    pub mod v3 {
        pub struct State {
            pub ring: Ring<Option<Text<5>>, 2>,
            pub wider: u32,
        }
    }
}

#[ringhold::actor(key = Uuid, threads_per_actor = 32, version = 2)]
pub mod wide {
    pub struct State {
        pub flag: bool,
    }

    pub enum Message {
        Read,
    }

    pub enum Reply {
        Is { flag: bool, count: u8 },
    }

    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}

    pub mod v1 {
        pub enum Reply {
            Is { flag: bool, count: u16 },
        }
    }
}

#[test]
fn schemas_and_former_versions_equal_the_macros() {
    let declared = check(include_str!("schemas.rs")).unwrap();
    let compiled = [ActorType::of::<kinds::Actor>(), ActorType::of::<wide::Actor>()];
    assert_eq!(declared.len(), compiled.len());
    for (declared, compiled) in declared.iter().zip(compiled) {
        assert_eq!((&declared.schema, declared.version), (&compiled.schema, compiled.version));
        let formers: Vec<_> = compiled.formers.iter().map(|former| (former.version, former.layout_hash)).collect();
        assert_eq!(declared.formers, formers);
    }
}

#[test]
fn only_a_translation_may_declare_a_version_whose_none_stood_for_the_default() {
    let source = "#[ringhold::actor(version = 2)] pub mod till {
        pub struct State { #[default(500)] pub limit: i64 }
        pub enum Message { Read }
        pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
        pub mod v1 { pub struct State { pub limit: Option<i64> } }
    }";
    assert!(check(source).unwrap_err().problems[0].message.contains("was Option<i64> and is i64"));
    assert!(check(&format!("//@ cause overflow = OverflowError\n{source}")).is_ok());
}
