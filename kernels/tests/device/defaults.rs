//! A new actor starts with its defaults, on every engine.

use super::*;

#[ringhold::actor]
pub mod till {
    pub struct Tariff {
        pub used: u8,
        #[default(30)]
        pub fee: i16,
    }

    pub struct State {
        pub tariffs: [Tariff; 3],
        #[default([0.5; 4])]
        pub rates: [f32; 4],
        #[default(Some("EUR"))]
        pub currency: Option<Text<5>>,
        #[default([(1, "12.50"), (7, "-3")])]
        pub prices: Map<u8, Decimal, 2>,
    }

    pub enum Message {
        Divide { by: i16 },
        Stop,
    }

    pub enum Reply {
        Was { state: State },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        ctx.reply(Reply::Was { state: *state });
        match message {
            Message::Divide { by } => state.tariffs[2].fee /= by,
            Message::Stop => ctx.stop(),
        }
    }
}

#[test]
fn an_actor_has_its_defaults_at_first_after_a_first_fault_and_after_a_stop() {
    let initial = till::State::default();
    assert_eq!((initial.tariffs[2].fee, initial.rates[3], initial.prices.len()), (30, 0.5, 2));
    for engine in ENGINES {
        let mut registry = Registry::new();
        registry.register::<till::Actor>().unwrap();
        let mut bench = Bench::of(engine, small(1), registry, &Owners::all_here(1));
        let (id, divide) = (till::id(1u64), |by| till::Message::Divide { by });
        assert!(bench.ask(id, divide(0)).is_err());
        assert_eq!(bench.ask(id, divide(2)).unwrap(), till::Reply::Was { state: initial }, "{engine:?}");
        let till::Reply::Was { state } = bench.ask(id, divide(1)).unwrap();
        assert_eq!(state.tariffs[2].fee, 15, "{engine:?}");
        // A ring kernel handles both in one run, and so reuses the slot.
        bench.push(Kind::Tell, id, 0, till::Message::Stop);
        assert_eq!(bench.ask(id, divide(1)).unwrap(), till::Reply::Was { state: initial }, "{engine:?}");
    }
}
