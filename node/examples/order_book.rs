//! An order book. See docs/order-book.md.
//!
//! `ringhold node start --actors node/examples/order_book.rs`, or `cargo run --example order_book -- node start`

// ANCHOR: actor
/// The order book of one share.
#[ringhold::actor]
pub mod book {
    pub struct State {
        pub bids: Side,
        pub asks: Side,
        pub last: Option<Level>,
        pub share: Text<8>,
    }

    /// Best price first.
    pub struct Side {
        pub levels: [Level; 16],
        pub count: u32,
    }

    pub struct Level {
        pub price: u64,
        pub quantity: u64,
    }

    pub enum Refused {
        Full,
    }

    pub enum Message {
        Open { share: Text<8> },
        Place { buys: bool, price: u64, quantity: u64 },
        Best,
    }

    pub enum Reply {
        Placed { outcome: Result<u64, Refused> },
        Best { bid: Option<Level>, ask: Option<Level> },
    }

    impl Side {
        pub fn best(&self) -> Option<Level> {
            if self.count > 0 { Some(self.levels[0]) } else { None }
        }

        /// Takes out up to `wanted` for which `limit` is good enough, and says how much that was.
        pub fn take(&mut self, buys: bool, limit: u64, wanted: u64) -> u64 {
            let mut left = wanted;
            while let Some(best) = self.best() {
                if left == 0 || best.price != limit && (best.price < limit) != buys {
                    break;
                }
                let level = &mut self.levels[0];
                let traded = left.min(level.quantity);
                level.quantity -= traded;
                left -= traded;
                if level.quantity == 0 {
                    self.count -= 1;
                    for at in 0..self.count {
                        self.levels[at] = self.levels[at + 1];
                    }
                }
            }
            wanted - left
        }

        pub fn add(&mut self, buys: bool, price: u64, quantity: u64) -> Result<(), Refused> {
            let mut place = 0;
            for level in &self.levels {
                if place == self.count || level.price == price || (level.price < price) == buys {
                    break;
                }
                place += 1;
            }
            if place < self.count && self.levels[place].price == price {
                self.levels[place].quantity += quantity;
                return Ok(());
            }
            if self.count == self.levels.len() {
                return Err(Refused::Full);
            }
            for at in (place..self.count).rev() {
                self.levels.swap(at, at + 1);
            }
            self.levels[place] = Level { price, quantity };
            self.count += 1;
            Ok(())
        }
    }

    /// Trades what it can, and keeps the rest. Gives how much was traded.
    pub fn place(state: &mut State, buys: bool, price: u64, quantity: u64) -> Result<u64, Refused> {
        let other = if buys { &mut state.asks } else { &mut state.bids };
        let traded = other.take(buys, price, quantity);
        if traded > 0 {
            state.last = Some(Level { price, quantity: traded });
        }
        if traded < quantity {
            let own = if buys { &mut state.bids } else { &mut state.asks };
            own.add(buys, price, quantity - traded)?;
        }
        Ok(traded)
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Open { share } => state.share = share,
            Message::Place { buys, price, quantity } => {
                let outcome = place(state, buys, price, quantity);
                if outcome.is_err() {
                    ctx.log("no room for an order at {}", price);
                }
                ctx.reply(Reply::Placed { outcome });
            }
            Message::Best => ctx.reply(Reply::Best { bid: state.bids.best(), ask: state.asks.best() }),
        }
    }
}
// ANCHOR_END: actor

fn main() -> std::process::ExitCode {
    let mut registry = ringhold::Registry::new();
    registry.register::<book::Actor>().expect("it is the only type");
    ringhold::cli::main(registry)
}

#[cfg(test)]
mod tests {
    use super::book;

    /// The same book in ordinary Rust.
    mod plain {
        #[derive(Clone, Copy, Debug, Default, PartialEq)]
        pub struct Level {
            pub price: u64,
            pub quantity: u64,
        }

        #[derive(Default)]
        pub struct Side {
            pub levels: [Level; 16],
            pub count: usize,
        }

        #[derive(Default)]
        pub struct State {
            pub bids: Side,
            pub asks: Side,
            pub last: Option<Level>,
        }

        #[derive(Debug, PartialEq)]
        pub enum Refused {
            Full,
        }

        impl Side {
            pub fn best(&self) -> Option<Level> {
                if self.count > 0 { Some(self.levels[0]) } else { None }
            }

            pub fn take(&mut self, buys: bool, limit: u64, wanted: u64) -> u64 {
                let mut left = wanted;
                while let Some(best) = self.best() {
                    if left == 0 || best.price != limit && (best.price < limit) != buys {
                        break;
                    }
                    let level = &mut self.levels[0];
                    let traded = left.min(level.quantity);
                    level.quantity -= traded;
                    left -= traded;
                    if level.quantity == 0 {
                        self.count -= 1;
                        for at in 0..self.count {
                            self.levels[at] = self.levels[at + 1];
                        }
                    }
                }
                wanted - left
            }

            pub fn add(&mut self, buys: bool, price: u64, quantity: u64) -> Result<(), Refused> {
                let mut place = 0;
                for level in &self.levels {
                    if place == self.count || level.price == price || (level.price < price) == buys {
                        break;
                    }
                    place += 1;
                }
                if place < self.count && self.levels[place].price == price {
                    self.levels[place].quantity += quantity;
                    return Ok(());
                }
                if self.count == self.levels.len() {
                    return Err(Refused::Full);
                }
                for at in (place..self.count).rev() {
                    self.levels.swap(at, at + 1);
                }
                self.levels[place] = Level { price, quantity };
                self.count += 1;
                Ok(())
            }
        }

        pub fn place(state: &mut State, buys: bool, price: u64, quantity: u64) -> Result<u64, Refused> {
            let other = if buys { &mut state.asks } else { &mut state.bids };
            let traded = other.take(buys, price, quantity);
            if traded > 0 {
                state.last = Some(Level { price, quantity: traded });
            }
            if traded < quantity {
                let own = if buys { &mut state.bids } else { &mut state.asks };
                own.add(buys, price, quantity - traded)?;
            }
            Ok(traded)
        }
    }

    #[test]
    fn the_actor_trades_like_ordinary_rust() {
        let mut actor = ringhold::testing::actor::<book::Actor>(1u64);
        let mut state = plain::State::default();
        let (mut random, mut refused) = (1u64, 0);
        let mut below = |limit: u64| {
            random = random.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            (random >> 33) % limit
        };
        for _ in 0..20_000 {
            let (buys, price, quantity) = (below(2) == 0, 100 + below(60), 1 + below(50));
            let price = if buys { price - 15 } else { price + 15 };
            let reply = actor.ask(book::Message::Place { buys, price, quantity });
            let plain = plain::place(&mut state, buys, price, quantity);
            refused += plain.is_err() as u32;
            let expected = plain.map_err(|plain::Refused::Full| book::Refused::Full);
            assert_eq!(reply, Some(book::Reply::Placed { outcome: expected }));
            let (ours, theirs) = (&actor.state, &state);
            for (ours, theirs) in [(&ours.bids, &theirs.bids), (&ours.asks, &theirs.asks)] {
                assert_eq!(ours.count as usize, theirs.count);
                for (ours, theirs) in ours.levels.iter().zip(&theirs.levels) {
                    assert_eq!((ours.price, ours.quantity), (theirs.price, theirs.quantity));
                }
            }
        }
        assert!(refused > 100 && !actor.logged().is_empty());
        assert!(state.last.is_some());
    }
}
