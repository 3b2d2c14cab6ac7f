//! Actors whose final state depends only on every message being handled once, and in order between each pair of actors.

pub const WALKERS: u64 = 97;
pub const MAYFLIES: u64 = 13;
pub const WIDE: u64 = 3;
pub const TILES: u64 = 80;
/// The number of visits after which a mayfly stops.
pub const LIFE: u64 = 3;
pub const CELLS: usize = 100;

/// Passes a token on, at once or after a delay, sometimes to itself. Tells other actors how often it has done so.
#[ringhold::actor]
pub mod walker {
    use super::listener;
    use super::mayfly;
    use super::wide;

    pub struct State {
        pub steps: u64,
        pub sum: u64,
    }

    pub enum Message {
        Walk {
            left: u32,
            token: u64,
        },
        /// Passes the token on `left` times. The last walker begins a step, sends to itself and to a listener, and
        /// faults.
        Trip {
            left: u32,
        },
        /// Sends itself `Rest` after an hour.
        Later,
        Rest,
    }

    pub enum Reply {
        Steps { steps: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Walk { left, token } => {
                let from = ctx.id().key();
                ctx.send(listener::id(from % 7), listener::Message::Note { from: from as u32, number: state.steps });
                state.steps += 1;
                state.sum += token;
                let visited = mayfly::id((token + left as u64) % 13);
                if (token + left as u64) % 4 == 1 {
                    ctx.send_after(30, visited, mayfly::Message::Visit { token });
                } else {
                    ctx.send(visited, mayfly::Message::Visit { token });
                }
                if left % 4 == 0 {
                    ctx.send(wide::id(token % 3), wide::Message::Add { token });
                }
                if left > 0 {
                    let next = (token * 31 + left as u64 * 7) % 97;
                    let onward = Message::Walk { left: left - 1, token };
                    if token % 11 == 3 {
                        ctx.send_after(20, id(next), onward);
                    } else if token % 7 == 2 && left % 2 == 1 {
                        ctx.send(ctx.id(), onward);
                    } else {
                        ctx.send(id(next), onward);
                    }
                }
                ctx.reply(Reply::Steps { steps: state.steps });
            }
            Message::Trip { left } => {
                let from = ctx.id().key();
                if left > 0 {
                    ctx.send(id((from + left as u64 * 7) % 97), Message::Trip { left: left - 1 });
                } else {
                    state.steps += 1;
                    ctx.send(ctx.id(), Message::Walk { left: 0, token: 1 });
                    ctx.send(listener::id(from % 7), listener::Message::Note { from: from as u32, number: 0u64 });
                    state.sum /= left as u64;
                }
            }
            Message::Later => ctx.send_after(3_600_000_000, ctx.id(), Message::Rest),
            Message::Rest => ctx.stop(),
        }
    }
}

/// Counts the notes that it receives, and the notes that arrive out of order.
#[ringhold::actor]
pub mod listener {
    pub struct State {
        pub next: [u64; 128],
        pub heard: u64,
        pub out_of_order: u64,
    }

    pub enum Message {
        Note { from: u32, number: u64 },
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        match message {
            Message::Note { from, number } => {
                if state.next[from] != number {
                    state.out_of_order += 1;
                }
                state.next[from] = number + 1;
                state.heard += 1;
            }
        }
    }
}

/// Stops on its third visit, and starts afresh on the next. Its state has padding.
#[ringhold::actor]
pub mod mayfly {
    pub struct State {
        pub old: bool,
        pub visits: u32,
        pub last: u64,
        pub mood: Mood,
    }

    pub enum Mood {
        Fresh,
        Tired { of: u8, weight: f64 },
    }

    pub enum Message {
        Visit { token: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Visit { token } => {
                state.visits += 1;
                state.last = token;
                state.old = state.visits == 2;
                if state.old {
                    state.mood = Mood::Tired { of: token as u8, weight: 0.5 };
                }
                if state.visits == 3 {
                    ctx.stop();
                }
            }
        }
    }
}

/// Adds to each of its cells, with many threads.
#[ringhold::actor(threads_per_actor = 64)]
pub mod wide {
    pub struct State {
        pub cells: [u64; 100],
    }

    pub enum Message {
        Add { token: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Add { token } => {
                for i in ctx.threads(0..100) {
                    state.cells[i] += token * (i as u64 + 1);
                }
            }
        }
        let _ = ctx.now();
    }
}

/// Hashes the colours that a client paints it in, and tells a listener about each. Some colours make it fault.
#[ringhold::actor]
pub mod tile {
    use super::listener;

    pub struct State {
        pub coats: u64,
        pub digest: u64,
    }

    pub enum Message {
        Paint { colour: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Paint { colour } = message;
        let from = ctx.id().key();
        ctx.send(listener::id(7 + from % 2), listener::Message::Note { from: from as u32, number: state.coats });
        state.coats += 1;
        state.digest = state.digest.wrapping_mul(31).wrapping_add(colour / ((from + colour) % 29));
    }
}

/// Sends itself messages forever, immediately or after a delay, and counts the messages from other actors.
#[ringhold::actor]
pub mod spinner {
    pub struct State {
        pub spins: u64,
        pub notes: u64,
    }

    pub enum Message {
        Spin,
        Note,
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Spin => {
                state.spins += 1;
                if state.spins % 3 == 0 {
                    ctx.send_after(10, ctx.id(), Message::Spin);
                } else {
                    ctx.send(ctx.id(), Message::Spin);
                }
            }
            Message::Note => state.notes += 1,
        }
    }
}

/// Occupies a lot of memory until it is emptied.
#[ringhold::actor]
pub mod barrel {
    pub struct State {
        pub wine: [u64; 480],
    }

    pub enum Message {
        Fill { with: u64 },
        Age,
        Empty,
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Fill { with } => state.wine = [with; 480],
            Message::Age => {
                for i in 0..480 {
                    state.wine[i] += 100;
                }
            }
            Message::Empty => ctx.stop(),
        }
    }
}

/// Like a barrel, with a state of a different size.
#[ringhold::actor]
pub mod crate_of_wine {
    pub struct State {
        pub wine: [u64; 440],
    }

    pub enum Message {
        Fill { with: u64 },
        Empty,
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Fill { with } => state.wine = [with; 440],
            Message::Empty => ctx.stop(),
        }
    }
}

/// The expected results of all these actors, computed sequentially.
#[derive(Default)]
pub struct Model {
    /// Steps and sum of each walker.
    pub walkers: std::collections::HashMap<u64, (u64, u64)>,
    pub visits: [u64; MAYFLIES as usize],
    pub added: [u64; WIDE as usize],
    /// Coats and digest of each tile.
    pub tiles: std::collections::HashMap<u64, (u64, u64)>,
}

impl Model {
    pub fn paint(&mut self, key: u64, colour: u64) {
        let (coats, digest) = self.tiles.entry(key).or_default();
        if let Some(shade) = colour.checked_div((key + colour) % 29) {
            (*coats, *digest) = (*coats + 1, digest.wrapping_mul(31).wrapping_add(shade));
        }
    }

    pub fn walk(&mut self, first: u64, left: u32, token: u64) {
        let mut at = first;
        for left in (0..=left).rev() {
            let walker = self.walkers.entry(at).or_default();
            *walker = (walker.0 + 1, walker.1 + token);
            self.visits[((token + left as u64) % MAYFLIES) as usize] += 1;
            if left % 4 == 0 {
                self.added[(token % WIDE) as usize] += token;
            }
            let to_itself = token % 11 != 3 && token % 7 == 2 && left % 2 == 1;
            if !to_itself {
                at = (token * 31 + left as u64 * 7) % WALKERS;
            }
        }
    }
}

/// Keeps a digest of the random numbers that it has drawn. After each bet, the actor sends itself one more.
#[ringhold::actor]
pub mod gambler {
    pub struct State {
        pub digest: u64,
    }

    pub enum Message {
        Bet { left: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Bet { left } = message;
        state.digest = state.digest.wrapping_mul(31).wrapping_add(ctx.random());
        if left > 0 {
            ctx.send(ctx.id(), Message::Bet { left: left - 1 });
        }
    }
}
