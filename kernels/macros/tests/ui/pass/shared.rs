//! Types, constants and functions that actors share with each other and with the program, and functions that are
//! generic over integers.

#[ringhold::shared]
pub mod prices {
    pub const LIMITS: [Price; 2] = [Price { cents: 5, currency: Currency::Euro }, Price { cents: 9, currency: Currency::Krone }];

    pub struct Price {
        pub cents: u64,
        pub currency: Currency,
    }

    pub enum Currency {
        Euro,
        Krone,
    }

    impl Price {
        pub fn share(self, of: u64) -> Price {
            Price { cents: part(self.cents, of), currency: self.currency }
        }
    }

    fn part(cents: u64, of: u64) -> u64 {
        cents / of
    }

    /// Returns a different number on each call.
    pub fn random(seed: &mut u64) -> u64 {
        *seed = seed.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        *seed >> 33
    }
}

#[ringhold::actor]
pub mod shop {
    use super::buyer;
    use super::prices::*;

    pub struct State {
        pub price: Price,
        pub seed: u64,
    }

    pub enum Message {
        Offer { price: Price, to: Option<Currency> },
    }

    pub fn larger<T: Integer>(a: T, b: T) -> T {
        if a > b { a } else { b }
    }

    fn any<T: Integer>(items: &[T; 4], wanted: T) -> Option<T> {
        for item in items {
            if *item == larger(wanted, 3) {
                return Some(*item);
            }
        }
        None
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Offer { price, .. } => {
                state.price = price.share(larger(random(&mut state.seed) as u32, 2) as u64);
                if any(&[1u8, 2, 3, 4], 3).is_some() && any(&[1i64, 2, 3, 4], -3).is_some() {
                    state.price = LIMITS[1];
                }
                ctx.send(buyer::id(5), buyer::Message::Told { price: state.price, limit: Some(price) });
            }
        }
    }
}

#[ringhold::actor]
pub mod buyer {
    use super::prices;

    pub struct State {
        pub told: prices::Price,
    }

    pub enum Message {
        Told { price: prices::Price, limit: Option<prices::Price> },
    }

    pub fn half(price: prices::Price, parts: u64) -> u64 {
        price.cents / parts
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        let Message::Told { price, limit: Some(limit) } = message else { return };
        state.told = match price.currency {
            prices::Currency::Euro if half(limit, 2) > 5 => price,
            _ => prices::LIMITS[0].share(1),
        };
    }
}

fn main() {
    use prices::{Currency, Price};
    let price = Price { cents: 50, currency: Currency::Krone };
    assert_eq!(price.share(2), Price { cents: 25, currency: Currency::Krone });
    assert_eq!((buyer::half(price, 10), prices::LIMITS[0].cents), (5, 5));
    assert_eq!(prices::random(&mut 0), 167951807);
    let refused = std::panic::catch_unwind(|| buyer::half(price, 0)).unwrap_err();
    assert!(refused.downcast_ref::<String>().unwrap().starts_with("division by zero at line"));
    let _ = buyer::Message::Told { price, limit: None };
}
