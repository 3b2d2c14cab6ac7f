#[ringhold::shared]
pub mod money {
    use Currency::*;

    pub enum Currency {
        Euro,
        Yen,
    }

    pub const FEES: [u64; 2] = [5, 300];

    pub fn fee(currency: Currency) -> u64 {
        match currency {
            Euro => FEES[0],
            Yen => FEES.last().copied().unwrap_or(0),
        }
    }
}

#[ringhold::actor]
pub mod desk {
    pub struct State {
        pub cents: u64,
    }

    pub enum Message {
        Book { cents: u64 },
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        use Message::*;
        let Book { cents } = message;
        state.cents += cents;
    }
}

#[ringhold::actor]
pub mod till {
    use super::money::Currency::{Euro, Yen as Jpy};
    use super::{desk, money::*};
    use ringhold::{Key, Ring};
    use Message::*;

    pub struct Drawer {
        pub coins: [u64; 2],
    }

    // The module's own methods may have the same names as iterator methods.
    impl Drawer {
        fn values(&self) -> [u64; 2] {
            self.coins
        }

        fn all(&mut self) -> &mut [u64; 2] {
            &mut self.coins
        }

        fn coin(&mut self, is_small: bool) -> &mut u64 {
            &mut self.coins[is_small as u8]
        }
    }

    pub struct State {
        pub drawer: Drawer,
        pub sales: Ring<(Currency, u64), 4>,
        pub by_currency: Map<Currency, u64, 2>,
    }

    pub enum Message {
        Sell { currency: Currency },
        Close,
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Sell { currency } => {
                state.sales.push((currency, fee(currency)));
                *state.drawer.coin(currency == Euro) += 1;
                let _ = state.by_currency.insert(currency, (*state.drawer.coin(currency != Jpy)).min(9));
            }
            Close => {
                state.drawer.all().fill(state.drawer.coins[0]);
                for coins in state.drawer.values() {
                    ctx.send(desk::id(Key::near(1, 2)), desk::Message::Book { cents: coins });
                }
            }
        }
    }
}

#[ringhold::shared]
pub mod results {
    //! Code whose results are easily got wrong.

    fn count(calls: &mut u32) -> [u8; 3] {
        *calls += 1;
        [4, 5, 6]
    }

    pub fn all() -> [u32; 4] {
        let (mut calls, temporary) = (0, 2);
        let (_, .., last) = (1, 7);
        [count(&mut calls).len(), count(&mut calls)[temporary] as u32, calls, last]
    }
}

fn main() {
    use ringhold::plain::Plain;

    assert_eq!(results::all(), [3, 6, 2, 7]);

    let (mut state, at) = (till::State::default().to_bytes(), Default::default());
    let sell = till::Message::Sell { currency: money::Currency::Yen }.to_bytes();
    ringhold::trial::run::<till::Actor>(&mut state, &sell, at, at, Default::default());
    let state = till::State::from_bytes(&state).unwrap();
    assert_eq!(format!("{:?} {:?} {:?}", state.drawer.coins, state.sales, state.by_currency), "[1, 0] [(Yen, 300)] {Yen: 1}");
}
