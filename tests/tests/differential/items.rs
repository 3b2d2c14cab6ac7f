//! Constructs that the random programs lack: structs in a `Ring` and a `Map`, nested collections, and references in an
//! `Option` or a tuple.

#[ringhold::actor]
pub mod items {
    pub const LIMITS: [u32; 3] = [5, 10, 20];

    pub struct Order {
        pub id: u8,
        pub price: i64,
        pub name: Text<2>,
        pub note: Option<u16>,
    }

    pub struct State {
        pub orders: Ring<Order, 4>,
        pub slots: [Option<u32>; 4],
        pub grid: [[u8; 3]; 3],
        pub by_sender: Map<ActorId, Ring<u8, 2>, 2>,
        pub by_name: Map<Text<2>, (u8, f32), 3>,
        /// Too large to be copied as a whole before a handler runs.
        pub history: Ring<u64, 200>,
        pub names: Text<9>,
        pub n: u32,
    }

    pub enum Message {
        Place { id: u8, price: i64, name: Text<2> },
        Count { at: i8, name: Text<2> },
        Change { id: u8, by: u8 },
        Echo { all: Ring<u8, 4> },
    }

    pub enum Reply {
        Number { n: u32 },
        All { all: Ring<u8, 4> },
    }

    fn is_cheap(order: &Order) -> bool {
        order.price < 5
    }

    /// Returns whether the bytes were accepted, and those of the text afterwards.
    pub fn set_text(bytes: [u8; 4]) -> (bool, [u8; 4]) {
        let mut text: Text<4> = "old";
        let is_set = text.set_bytes(bytes);
        (is_set, text.padded_bytes())
    }

    fn cell(grid: &mut [[u8; 3]; 3], at: u8) -> &mut u8 {
        &mut grid[at % 3][at / 3 % 4]
    }

    fn count(state: &State, at: i8, name: Text<2>) -> u32 {
        let mut n = state.orders.iter().filter(|order| is_cheap(order) || order.name == name).count();
        n += LIMITS.iter().position(|&limit| state.n < limit).unwrap_or(LIMITS.len());
        n += LIMITS.get(at).copied().unwrap_or(0) + *LIMITS.last().unwrap_or(&0);
        n += state.grid.iter().map(|row| row.iter().map(|&cell| cell as u32).sum::<u32>()).max().unwrap_or(0);
        n += state.slots.iter().filter_map(|slot| *slot).sum::<u32>();
        if let (Some(first), Some(&Order { price, .. })) = (state.orders.first(), state.orders.last()) {
            n += (price - first.price) as u32;
        }
        n += state.names.padded_bytes()[at.rem_euclid(9)] as u32;
        n += state.by_name.key_at(at).map_or(0, |key| key.len())
            + state.by_name.value_at(at).map_or(0, |it| it.0 as u32);
        match state.by_name.iter().enumerate().max_by_key(|(_, (_, weights))| weights.1) {
            Some((0, (_, (1 | 2, _)))) => n += 1,
            Some(found) if *found.1.0 == name => n += found.0,
            Some((_, (_, &(id, _)))) => n += id as u32,
            None => {}
        }
        n + state
            .orders
            .iter()
            .min_by_key(|order| order.price)
            .and_then(|order| order.note)
            .map_or(0, |note| note as u32)
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        state.history.push(state.n as u64);
        match message {
            Message::Place { id, price, name } => {
                state.orders.push(Order { id: id % 4, price, name, note: (price > 3).then_some(id as u16) });
                if let Some(free) = state.slots.iter_mut().find(|slot| slot.is_none()) {
                    *free = Some(id as u32);
                }
                if let Some(ids) = state.by_sender.get_mut(&ctx.sender()) {
                    ids.push(id);
                } else if !state.by_sender.insert(ctx.sender(), Ring::new()) {
                    state.by_sender.clear();
                }
                state.n += state.by_name.insert(name, (id, price as f32)) as u32;
                if !state.names.push_str(name) || !state.names.push_str(",") {
                    state.names = "";
                }
                state.n /= id as u32;
            }
            Message::Count { at, name } => ctx.reply(Reply::Number { n: count(state, at, name) }),
            Message::Change { id, by } => {
                for (at, row) in state.grid.iter_mut().enumerate() {
                    row.sort();
                    row.rotate_left(at);
                }
                if let Some(last) = state.slots.last_mut().and_then(|slot| slot.as_mut()) {
                    *last += 1;
                }
                state.history.iter_mut().step_by(7).for_each(|past| *past += by as u64);
                if let Some(weights) = state.by_name.value_at_mut(id % 4) {
                    weights.0 += by;
                }
                state.n += state.history.pop_last().unwrap_or(0) as u32;
                let mut bytes = state.names.padded_bytes();
                bytes[id % 9] = by;
                state.n += state.names.set_bytes(bytes) as u32;
                state.by_name.retain(|_, (first, _)| *first > id);
                while state.orders.first().is_some_and(|order| order.price <= 3) {
                    state.orders.pop();
                }
                *cell(&mut state.grid, id) += by;
                let Some(order) = state.orders.iter_mut().find(|order| order.id == id % 4) else { return };
                order.price += 1;
                order.price /= by as i64;
            }
            Message::Echo { all } => {
                for id in all {
                    state.n += id as u32;
                }
                state.orders = Ring::new();
                ctx.reply(Reply::All { all });
            }
        }
    }
}

#[test]
fn a_text_accepts_exactly_the_bytes_that_are_utf8() {
    // Each value is at the edge of a range in the encoding.
    let edges = [
        0, 1, 0x7f, 0x80, 0x8f, 0x90, 0x9f, 0xa0, 0xbf, 0xc1, 0xc2, 0xdf, 0xe0, 0xe1, 0xed, 0xef, 0xf0, 0xf1, 0xf4,
        0xf5,
    ];
    for number in 0..edges.len().pow(4) {
        let bytes: [u8; 4] = std::array::from_fn(|at| edges[number / edges.len().pow(at as u32) % edges.len()]);
        let length = bytes.iter().position(|&byte| byte == 0).unwrap_or(4);
        let expected = match std::str::from_utf8(&bytes[..length]) {
            Ok(_) => (true, std::array::from_fn(|at| if at < length { bytes[at] } else { 0 })),
            Err(_) => (false, *b"old\0"),
        };
        assert_eq!(items::set_text(bytes), expected, "{bytes:x?}");
    }
}
