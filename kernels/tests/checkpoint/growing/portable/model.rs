//! Random operations, some of which fault, give the same results as on the collections of the standard library.

use std::sync::atomic::Ordering::Relaxed;

use super::*;

pub const SOURCE: &str = r#"
#[ringhold::actor(key = Text<12>)]
pub mod store {
    pub struct Item { pub name: String, pub marks: List<u16> }

    pub struct State {
        pub numbers: List<u64>,
        pub items: Dict<String, Item>,
        pub seen: Set<u32>,
        pub log: String,
        pub saved: Option<Dict<String, Item>>,
    }

    pub enum Op {
        Push { n: u64 }, Insert { n: u64 }, Remove { n: u64 }, Pop, PopLast, Sort, Reverse, Retain { n: u64 }, Truncate { n: u64 },
        Put { key: String }, Mark { key: String, n: u64 }, Drop { key: String }, Rename { key: String }, Thin { n: u64 },
        See { n: u64 }, Forget { n: u64 }, Log { key: String }, Save, Restore, Clear, Fault,
    }

    pub enum Message { Run { ops: List<Op> } }

    pub enum Reply { Sum { sum: u64 } }

    fn apply(state: &mut State, op: Op) {
        let len = state.numbers.len() as u64;
        match op {
            Op::Push { n } => state.numbers.push(n),
            Op::Insert { n } => state.numbers.insert(n % (len + 1), n),
            Op::Remove { n } => if len > 0 { state.numbers.remove(n % len); },
            Op::Pop => { state.numbers.pop(); }
            Op::PopLast => { state.numbers.pop_last(); }
            Op::Sort => state.numbers.sort_by_key(|n| *n % 10),
            Op::Reverse => state.numbers.reverse(),
            Op::Retain { n } => state.numbers.retain(|it| *it % 50 != n % 50),
            Op::Truncate { n } => state.numbers.truncate(n),
            Op::Put { key } => state.items.insert(key, Item { name: key, marks: List::from([1, 2]) }),
            Op::Mark { key, n } => if let Some(item) = state.items.get_mut(&key) { item.marks.push(n as u16); },
            Op::Drop { key } => { state.items.remove(&key); }
            Op::Rename { key } => if let Some(item) = state.items.get_mut(&key) { item.name.push_str("é"); },
            Op::Thin { n } => state.items.retain(|key, item| (key.len() + item.marks.len()) as u64 % 40 != n % 40),
            Op::See { n } => { state.seen.insert(n as u32); }
            Op::Forget { n } => { state.seen.remove(&(n as u32)); }
            Op::Log { key } => state.log.push_str(key),
            Op::Save => state.saved = Some(state.items),
            Op::Restore => if let Some(mut saved) = state.saved.take() {
                for item in saved.values_mut() { item.marks[0] += 1; }
                state.items = saved;
            },
            Op::Clear => {
                state.items.clear();
                state.seen.clear();
                state.log.clear();
                state.saved = None;
            }
            Op::Fault => assert!(len == u64::MAX),
        }
    }

    fn mixed(sum: u64, n: u64) -> u64 { sum.wrapping_mul(31).wrapping_add(n) }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Run { ops } = message;
        for op in ops.iter() {
            apply(state, *op);
        }
        let mut sum = state.log.len() as u64;
        for n in state.numbers.iter() {
            sum = mixed(sum, *n);
        }
        for n in state.seen.iter() {
            sum = mixed(sum, *n as u64);
        }
        for step in 0..state.seen.len() as u32 {
            let at = step * 97 % state.seen.len() as u32;
            let n = state.seen.get(at).copied().unwrap_or(0);
            assert!(state.seen.position(&n).unwrap_or(u32::MAX) == at && state.seen.position(&(n + 300)).is_none());
        }
        for (key, item) in state.items.iter() {
            assert!(state.items.contains_key(key) && item.name.starts_with(*key));
            sum = mixed(sum, item.name.len() as u64 + item.marks.iter().map(|n| *n as u64).sum::<u64>());
        }
        ctx.reply(Reply::Sum { sum });
    }
}"#;

/// Each key, with its item's name and marks.
type Items = Vec<(String, String, Vec<u16>)>;

#[derive(Clone, Default)]
struct Model {
    numbers: Vec<u64>,
    items: Items,
    seen: Vec<u32>,
    log: String,
    saved: Option<Items>,
}

impl Model {
    /// Applies a random operation, and returns it.
    fn step(&mut self, random: &mut Random) -> Value {
        let (n, len) = (random.below(300), self.numbers.len());
        let key = format!("{}{n}", "k".repeat(n as usize % 23));
        let place = self.items.iter().position(|(of, ..)| *of == key);
        let (name, fields) = match random.below(1_000) {
            0..200 => {
                self.numbers.push(n);
                ("Push", json!({"n": n}))
            }
            200..250 => {
                self.numbers.insert(n as usize % (len + 1), n);
                ("Insert", json!({"n": n}))
            }
            250..280 if len > 0 => {
                self.numbers.remove(n as usize % len);
                ("Remove", json!({"n": n}))
            }
            250..340 => {
                self.numbers.drain(..len.min(1));
                return json!("Pop");
            }
            340..360 => {
                self.numbers.pop();
                return json!("PopLast");
            }
            360..365 => {
                self.numbers.sort_by_key(|n| n % 10);
                return json!("Sort");
            }
            365..370 => {
                self.numbers.reverse();
                return json!("Reverse");
            }
            370..375 => {
                self.numbers.retain(|it| it % 50 != n % 50);
                ("Retain", json!({"n": n}))
            }
            375..377 => {
                self.numbers.truncate(n as usize);
                ("Truncate", json!({"n": n}))
            }
            377..530 => {
                let item = (key.clone(), key.clone(), vec![1, 2]);
                match place {
                    Some(place) => self.items[place] = item,
                    None => self.items.push(item),
                }
                ("Put", json!({"key": key}))
            }
            530..630 => {
                place.into_iter().for_each(|place| self.items[place].2.push(n as u16));
                ("Mark", json!({"key": key, "n": n}))
            }
            630..730 => {
                place.map(|place| self.items.remove(place));
                ("Drop", json!({"key": key}))
            }
            730..770 => {
                place.into_iter().for_each(|place| self.items[place].1.push('é'));
                ("Rename", json!({"key": key}))
            }
            770..775 => {
                self.items.retain(|(key, _, marks)| (key.len() + marks.len()) as u64 % 40 != n % 40);
                ("Thin", json!({"n": n}))
            }
            775..880 => {
                self.seen.extend((!self.seen.contains(&(n as u32))).then_some(n as u32));
                ("See", json!({"n": n}))
            }
            880..960 => {
                self.seen.retain(|it| *it != n as u32);
                ("Forget", json!({"n": n}))
            }
            960..990 => {
                self.log.push_str(&key);
                ("Log", json!({"key": key}))
            }
            990..995 => {
                self.saved = Some(self.items.clone());
                return json!("Save");
            }
            _ if n < 30 => {
                *self = Model { numbers: std::mem::take(&mut self.numbers), ..Model::default() };
                return json!("Clear");
            }
            _ => {
                if let Some(saved) = self.saved.take() {
                    self.items = saved;
                    self.items.iter_mut().for_each(|(.., marks)| marks[0] += 1);
                }
                return json!("Restore");
            }
        };
        json!({name: fields})
    }

    fn sum(&self) -> u64 {
        let of_item = |(_, name, marks): &(String, String, Vec<u16>)| {
            name.len() as u64 + marks.iter().map(|n| u64::from(*n)).sum::<u64>()
        };
        let all = self.numbers.iter().copied().chain(self.seen.iter().map(|n| u64::from(*n)));
        all.chain(self.items.iter().map(of_item))
            .fold(self.log.len() as u64, |sum, n| sum.wrapping_mul(31).wrapping_add(n))
    }

    fn json(&self) -> Value {
        let dict = |items: &Items| -> Value {
            items.iter().map(|(key, name, marks)| (key.clone(), json!({"name": name, "marks": marks}))).collect()
        };
        let Model { numbers, items, seen, log, saved } = self;
        json!({"numbers": numbers, "items": dict(items), "seen": seen, "log": log, "saved": saved.as_ref().map(dict)})
    }
}

fn play(shop: &mut Shop, models: &mut [Model; 3], seed: u64, steps: u32, ops_max: u32) {
    let random = &mut Random(seed);
    for step in 0..steps {
        let key = random.below(3);
        let mut model = models[key as usize].clone();
        let count = [1, 1, 3, 20, ops_max][random.below(5) as usize];
        let mut ops: Vec<Value> = (0..count).map(|_| model.step(random)).collect();
        let faults = random.below(5) == 0;
        ops.extend(faults.then(|| json!("Fault")));
        let answer = shop.ask_json(key, &json!({"Run": {"ops": ops}}));
        if faults {
            assert_eq!(answer, Err(Reason::FaultAssertion), "seed {seed}, step {step}");
        } else {
            assert_eq!(answer, Ok(json!({"Sum": {"sum": model.sum()}})), "seed {seed}, step {step}");
            models[key as usize] = model;
        }
        if step % 50 > 47 {
            // Comparing texts also compares the order of entries.
            assert_eq!(
                shop.state_json(key).to_string(),
                models[key as usize].json().to_string(),
                "seed {seed}, step {step}"
            );
        }
    }
}

pub fn packed_and_restored_actors_match_the_model(engine: Engine, seed: u64, steps: u32) {
    let start = |engine, records: &[u8]| {
        let mut shop = start(engine, records);
        shop.address("store");
        shop.tenant = Tenant(1);
        shop
    };
    let [mut open, mut packed] = [start(CPU, &[]), start(engine, &[])];
    // On a CPU, this quota leaves no room for an arena.
    packed.device.segment.limit_tenant(packed.tenant, u64::MAX, 150_000);
    let [mut models, mut same] = <[[Model; 3]; 2]>::default();
    let ops_max = if is_cpu(engine) { 150 } else { 80 };
    play(&mut open, &mut models, seed, steps, ops_max);
    play(&mut packed, &mut same, seed, steps, ops_max);
    assert!(open.actors() == packed.actors(), "seed {seed}");
    drop(packed);

    let mut restored = start(engine, &open.cut());
    restored.device.segment.node().spare_bytes.store(1 << 30, Relaxed);
    play(&mut restored, &mut models, seed + 10, steps, ops_max);
}
