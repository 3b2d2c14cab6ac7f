//! Everyday Rust: references, `Option`, `?`, tuples, text, and loops over items.

#[ringhold::actor]
pub mod book {
    const LIMITS: Limits = Limits { low: 1, high: (5, 9), name: "GOOG" };

    pub struct State {
        pub bids: Side,
        pub asks: Side,
        pub last: Option<Trade>,
        pub name: Text<8>,
    }

    pub struct Side {
        pub levels: [Level; 4],
        pub count: u32,
    }

    pub struct Level {
        pub price: u64,
        pub quantity: u64,
    }

    pub struct Trade {
        pub price: u64,
        pub sides: (ActorId, Option<ActorId>),
    }

    struct Limits {
        low: u64,
        high: (u64, u64),
        name: Text<8>,
    }

    pub enum Message {
        Place { price: u64, quantity: u64, buys: bool, limit: Option<u64> },
        Name { name: Text<8> },
        Read,
    }

    pub enum Reply {
        Placed { outcome: Result<u32, Refused> },
        Has { last: Option<Trade>, best: (Option<u64>, Option<u64>) },
    }

    pub enum Refused {
        Full,
        Price { limit: u64 },
    }

    impl State {
        fn side(&mut self, buys: bool) -> &mut Side {
            if buys { &mut self.bids } else { &mut self.asks }
        }
    }

    impl Side {
        fn best(&self) -> Option<u64> {
            if self.count == 0 { None } else { Some(self.levels[0].price) }
        }

        fn at(&mut self, price: u64) -> Option<u32> {
            for (place, level) in self.levels.iter().enumerate() {
                if level.price == price && place < self.count {
                    return Some(place);
                }
            }
            None
        }

        fn twice(&mut self) -> Option<u64> {
            let price = self.best()?;
            let place = self.at(price)?;
            self.levels.swap(0, place);
            Some(price * 2)
        }
    }

    fn place(side: &mut Side, price: u64, quantity: u64) -> Result<u32, Refused> {
        if price > LIMITS.high.1 {
            return Err(Refused::Price { limit: LIMITS.high.1 });
        }
        if let Some(at) = side.at(price) {
            let level = &mut side.levels[at];
            level.quantity += quantity;
            return Ok(at);
        }
        if side.count == side.levels.len() {
            return Err(Refused::Full);
        }
        side.levels[side.count] = Level { price, quantity };
        side.count += 1;
        Ok(side.count - 1)
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Place { price, quantity, buys, limit } => {
                let side = state.side(buys);
                let outcome = place(side, price.min(limit.unwrap_or(LIMITS.low)), quantity);
                if let Some(trade) = &mut state.last {
                    trade.price += 1;
                    trade.sides.1 = Some(ctx.sender());
                }
                ctx.reply(Reply::Placed { outcome });
            }
            Message::Name { name } => {
                if name == "none" || name.is_empty() {
                    state.name = LIMITS.name;
                    return;
                }
                state.name = name;
            }
            Message::Read => {
                let Some(twice) = state.bids.twice() else { return };
                ctx.reply(Reply::Has { last: state.last, best: (Some(twice), state.asks.best()) });
            }
        }
    }
}

fn main() {
    let message = book::Message::Name { name: "Ada".try_into().unwrap() };
    assert!(matches!(message, book::Message::Name { name } if name == "Ada"));
    assert_eq!(book::State::default().last, None);
}
