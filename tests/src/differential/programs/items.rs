//! Random uses of iterators, closures, `Ring` and `Map`, and of the methods that give or take a reference in an
//! `Option`.

use super::{Generator, Type, Variable};

const ADAPTERS: [&str; 11] =
    ["rev", "skip", "take", "step_by", "zip", "enumerate", "map", "filter", "filter_map", "take_while", "skip_while"];
const CONSUMERS: [&str; 13] = [
    "all",
    "any",
    "position",
    "find",
    "find_map",
    "count",
    "sum",
    "max",
    "min_by_key",
    "max_by_key",
    "fold",
    "nth",
    "last",
];
const OF_OPTIONS: [&str; 8] =
    ["map", "and_then", "filter", "or_else", "unwrap_or_else", "map_or", "then_some", "as_ref"];
const OF_ARRAYS: [&str; 7] = ["sort", "sort_by_key", "reverse", "rotate_left", "rotate_right", "get_mut", "iter_mut"];
const OF_RINGS: [&str; 7] = ["push", "pop", "get", "last_mut", "iter_mut", "clear", "is_full"];
const OF_MAPS: [&str; 7] = ["insert", "get", "get_mut", "remove", "retain", "values_mut", "clear"];

/// Returns the feature names of these constructs.
pub(super) fn features() -> Vec<String> {
    let all = [
        ("iterator", &ADAPTERS[..]),
        ("iterator", &CONSUMERS),
        ("option", &OF_OPTIONS),
        ("array", &OF_ARRAYS),
        ("ring", &OF_RINGS),
        ("map", &OF_MAPS),
        ("key", &["near"]),
    ];
    all.iter().flat_map(|(of, names)| names.iter().map(move |name| format!("{of} {name}"))).collect()
}

/// The types of the state fields that only this file uses.
#[derive(Clone)]
pub(super) struct Held {
    /// The item type of the array `list` and the ring `queue`, and the value type of the map `table`.
    item: Type,
    key: &'static str,
}

impl Held {
    pub(super) const UNSET: Held = Held { item: Type::Bool, key: "u8" };

    pub(super) fn types(&self) -> [Type; 2] {
        [self.item.clone(), Type::Int(self.key)]
    }
}

/// An iterator as text, whose items are scalars.
struct Chain {
    text: String,
    item: Type,
    by_reference: bool,
}

impl Generator {
    /// Generates the state fields that only this file uses. `digest` accumulates every result.
    pub(super) fn held_fields(&mut self) -> Vec<String> {
        self.held = Held { item: self.scalar(), key: self.int() };
        let (item, key) = (self.name(&self.held.item), self.held.key);
        let (length, capacity) = (*self.random.pick(&[1, 5, 14]), 1 + self.random.below(4));
        vec![
            format!("pub list: [{item}; {length}]"),
            format!("pub queue: Ring<{item}, {capacity}>"),
            format!("pub table: Map<{key}, {item}, {}>", 1 + self.random.below(4)),
            "pub digest: u64".into(),
        ]
    }

    /// Generates a statement for `handle` that uses some of these constructs.
    pub(super) fn items_statement(&mut self) -> String {
        let outside = self.scope.clone();
        let text = match self.random.below(9) {
            0 | 1 => self.of_array(),
            2 | 3 => self.of_ring(),
            4 | 5 => self.of_map(),
            6 => {
                let chain = self.chain(2);
                let (pattern, name) = self.parameter(&chain, false);
                let stop = self.inside_closure(|this| this.expr(&Type::Bool, 1));
                format!("for {pattern} in {} {{ {} if {stop} {{ break; }} }}", chain.text, digest(&name, &chain.item))
            }
            7 if self.random.chance(30) => {
                self.note("key near");
                let (group, member) = (self.expr(&Type::Int("u32"), 1), self.expr(&Type::Int("u32"), 1));
                let part = *self.random.pick(&["key", "group", "member"]);
                digest(&format!("id(Key::near({group}, {member})).{part}()"), &Type::Int("u64"))
            }
            _ => {
                let ty = self.scalar();
                digest(&self.through_closures(&ty, 2), &ty)
            }
        };
        self.scope = outside;
        text
    }

    /// Generates a scalar that is computed from an iterator or an `Option`.
    pub(super) fn through_closures(&mut self, ty: &Type, depth: usize) -> String {
        let outside = self.scope.clone();
        let text = self.inside_closure(|this| match this.random.chance(70) {
            true => this.consumed(ty, depth),
            false => this.of_option(ty, depth),
        });
        self.scope = outside;
        text
    }

    /// Generates code that has no side effects and no early return.
    fn inside_closure<T>(&mut self, inner: impl FnOnce(&mut Self) -> T) -> T {
        let (result, pure) = (self.result.take(), std::mem::replace(&mut self.pure, true));
        let text = inner(self);
        (self.result, self.pure) = (result, pure);
        text
    }

    /// Brings a closure's parameter into scope, and returns its pattern and its value. If `inspects` is set, Rust
    /// passes a reference to the item.
    fn parameter(&mut self, chain: &Chain, inspects: bool) -> (String, String) {
        let (name, references) = (self.fresh(), usize::from(chain.by_reference) + usize::from(inspects));
        let in_pattern = if references > 0 { references - self.random.below(2) } else { 0 };
        let reference = in_pattern < references;
        self.scope.push(Variable { name: name.clone(), ty: chain.item.clone(), mutable: false, reference });
        (format!("{}{name}", "&".repeat(in_pattern)), if reference { format!("(*{name})") } else { name })
    }

    /// Generates a closure from the chain's items to this type, whose result depends on the item.
    fn closure(&mut self, chain: &Chain, inspects: bool, ty: &Type, depth: usize) -> String {
        let outside = self.scope.clone();
        let (pattern, item) = self.parameter(chain, inspects);
        let body = self.inside_closure(|this| this.with_item(&item, &chain.item, ty, depth));
        self.scope = outside;
        format!("|{pattern}| {body}")
    }

    fn with_item(&mut self, item: &str, of: &Type, ty: &Type, depth: usize) -> String {
        let number = if *of == Type::Bool { format!("({item} as u8)") } else { item.to_owned() };
        match ty {
            Type::Option(held) => {
                let (test, value) = (self.with_item(item, of, &Type::Bool, 0), self.with_item(item, of, held, depth));
                format!("{test}.then_some({value})")
            }
            Type::Bool if self.random.chance(50) => format!("(({number} as u8) % {} != 0)", 2 + self.random.below(3)),
            Type::Bool if *of == Type::Bool => format!("({item} ^ {})", self.expr(ty, depth)),
            Type::Bool => format!("({item} {} {})", self.random.pick(&["<", ">=", "!="]), self.expr(of, depth)),
            _ => format!(
                "(({number} as {}) {} {})",
                self.name(ty),
                self.random.pick(&["+", "-", "*"]),
                self.expr(ty, depth)
            ),
        }
    }

    /// Generates a small count, which is occasionally 0 or computed.
    fn amount(&mut self, least: usize) -> String {
        match self.random.chance(30) {
            true => format!("({} & 3u8)", self.inside_closure(|this| this.expr(&Type::Int("u8"), 0))),
            false => (least + self.random.below(3)).to_string(),
        }
    }

    fn source(&mut self) -> Chain {
        let state = self.scope.iter().find(|variable| variable.ty == Type::Struct(1)).map(|state| state.name.clone());
        let Held { item, key } = self.held.clone();
        let (text, item) = match (state, self.random.below(7)) {
            (Some(state), 0 | 1) => (format!("{state}.list.iter()"), item),
            (Some(state), 2) => (format!("{state}.queue.iter()"), item),
            (Some(state), 3) => (format!("{state}.table.values()"), item),
            (Some(state), 4) => (format!("{state}.table.keys()"), Type::Int(key)),
            (_, 5) => (format!("{}.iter()", self.made(&Type::Array(Box::new(item.clone()), 3), 0)), item),
            _ => {
                let int = self.int();
                let (from, to, inclusive) = self.inside_closure(|this| this.bounds(int, 1));
                let text = format!("({from}{}{to})", if inclusive { "..=" } else { ".." });
                return Chain { text, item: Type::Int(int), by_reference: false };
            }
        };
        Chain { text, item, by_reference: true }
    }

    fn chain(&mut self, depth: usize) -> Chain {
        let mut chain = self.inside_closure(Self::source);
        // `rev` and `zip` must come before the first closure.
        let mut has_closure = false;
        for _ in 0..self.random.below(4) {
            let name = *self.random.pick(&ADAPTERS);
            let argument = match name {
                "rev" | "zip" if has_closure => continue,
                "rev" => String::new(),
                "skip" | "take" => self.amount(0),
                "step_by" => self.amount(1),
                "zip" | "enumerate" => {
                    self.pairs(&mut chain, name);
                    has_closure = true;
                    continue;
                }
                "map" | "filter_map" => {
                    let item = self.scalar();
                    let gives = if name == "map" { item.clone() } else { Type::Option(Box::new(item.clone())) };
                    let closure = self.closure(&chain, false, &gives, depth - 1);
                    (chain.item, chain.by_reference) = (item, false);
                    closure
                }
                _ => self.closure(&chain, true, &Type::Bool, depth - 1),
            };
            has_closure |= argument.starts_with('|');
            self.note(format!("iterator {name}"));
            chain.text = format!("{}.{name}({argument})", chain.text);
        }
        chain
    }

    /// Adds an adapter that yields pairs, and another that maps each pair to a number.
    fn pairs(&mut self, chain: &mut Chain, name: &str) {
        self.note(format!("iterator {name}"));
        let outside = self.scope.clone();
        let other = match name {
            "zip" => self.inside_closure(Self::source),
            _ => Chain { text: String::new(), item: Type::Int("u32"), by_reference: false },
        };
        let (own, others) = (self.parameter(chain, false), self.parameter(&other, false));
        self.scope = outside;
        let (first, second) = if name == "zip" { (&own.0, &others.0) } else { (&others.0, &own.0) };
        let value =
            format!("{}.wrapping_mul(3).wrapping_add({})", bits(&own.1, &chain.item), bits(&others.1, &other.item));
        let text = format!("{}.{name}({}).map(|({first}, {second})| {value})", chain.text, other.text);
        *chain = Chain { text, item: Type::Int("u64"), by_reference: false };
    }

    fn consumed(&mut self, ty: &Type, depth: usize) -> String {
        let (chain, name) = (self.chain(depth), *self.random.pick(&CONSUMERS));
        self.note(format!("iterator {name}"));
        let (text, inner) = (&chain.text, depth - 1);
        let (value, of) = match name {
            "all" | "any" => {
                (format!("{text}.{name}({})", self.closure(&chain, false, &Type::Bool, inner)), Type::Bool)
            }
            "position" => {
                let test = self.closure(&chain, false, &Type::Bool, inner);
                (format!("{text}.position({test}).unwrap_or(99u32)"), Type::Int("u32"))
            }
            "count" => (format!("({text}.count() as u16)"), Type::Int("u16")),
            "sum" => {
                let of = if *ty == Type::Bool { Type::Int("i16") } else { ty.clone() };
                (format!("{text}.map({}){}", self.closure(&chain, false, &of, inner), self.total(&of)), of)
            }
            "find_map" => {
                let closure = self.closure(&chain, false, &Type::Option(Box::new(ty.clone())), inner);
                return format!("{text}.find_map({closure}).unwrap_or_default()");
            }
            "fold" => {
                let (pattern, item) = self.parameter(&chain, false);
                let fold = format!(
                    "{text}.fold(7u64, |all, {pattern}| all.wrapping_mul(31).wrapping_add({}))",
                    bits(&item, &chain.item)
                );
                self.scope.pop();
                (fold, Type::Int("u64"))
            }
            _ => {
                let key = self.scalar();
                let argument = match name {
                    "find" => self.closure(&chain, true, &Type::Bool, inner),
                    "min_by_key" | "max_by_key" => self.closure(&chain, true, &key, inner),
                    "nth" => self.amount(0),
                    _ => String::new(),
                };
                let (copied, other) = (if chain.by_reference { ".copied()" } else { "" }, self.literal(&chain.item));
                (format!("{text}.{name}({argument}){copied}.unwrap_or({other})"), chain.item.clone())
            }
        };
        if of == *ty { value } else { self.with_item(&value, &of, ty, 0) }
    }

    fn of_option(&mut self, ty: &Type, depth: usize) -> String {
        let (name, inner) = (*self.random.pick(&OF_OPTIONS), depth - 1);
        self.note(format!("option {name}"));
        let optional = |ty: &Type| Type::Option(Box::new(ty.clone()));
        let item = if ["filter", "or_else", "unwrap_or_else"].contains(&name) { ty.clone() } else { self.scalar() };
        let (text, other) = (self.expr(&optional(&item), inner), self.expr(ty, inner));
        let held = Chain { text: String::new(), item, by_reference: name == "as_ref" };
        let argument = match name {
            "then_some" => {
                return format!("({}).then_some({other}).unwrap_or_default()", self.expr(&Type::Bool, inner));
            }
            "unwrap_or_else" => return format!("{text}.unwrap_or_else(|| {other})"),
            "map_or" => return format!("{text}.map_or({other}, {})", self.closure(&held, false, ty, inner)),
            "as_ref" => return format!("{text}.as_ref().map_or({other}, {})", self.closure(&held, false, ty, inner)),
            "map" => self.closure(&held, false, ty, inner),
            "and_then" => self.closure(&held, false, &optional(ty), inner),
            "filter" => self.closure(&held, true, &Type::Bool, inner),
            _ => format!("|| {}", self.expr(&optional(ty), inner)),
        };
        format!("{text}.{name}({argument}).unwrap_or({other})")
    }

    /// Changes the item behind the reference `item`.
    fn change(&mut self) -> String {
        // The state is borrowed, except for its other fields.
        let (ty, outside) = (self.held.item.clone(), std::mem::take(&mut self.scope));
        let value = self.inside_closure(|this| this.with_item("(*item)", &ty, &ty, 0));
        self.scope = outside;
        format!("{{ *item = {value}; {} }}", digest("(*item)", &ty))
    }

    fn of_array(&mut self) -> String {
        let (name, item) = (*self.random.pick(&OF_ARRAYS), self.held.item.clone());
        self.note(format!("array {name}"));
        let argument = match name {
            "get_mut" => {
                return format!("if let Some(item) = state.list.get_mut({}) {}", self.amount(0), self.change());
            }
            "iter_mut" => return format!("for item in state.list.iter_mut().rev().step_by(2) {}", self.change()),
            "sort_by_key" => {
                let (key, outside) = (self.scalar(), std::mem::take(&mut self.scope));
                let closure = self.closure(&Chain { text: String::new(), item, by_reference: true }, false, &key, 0);
                self.scope = outside;
                closure
            }
            "rotate_left" | "rotate_right" if self.random.chance(50) => "1".into(),
            "rotate_left" | "rotate_right" => format!("({} & 3i16)", self.expr(&Type::Int("i16"), 1)),
            _ => String::new(),
        };
        // A list of zeros would not reveal any error.
        format!("state.list[0] = {}; state.list.{name}({argument});", self.expr(&self.held.item.clone(), 1))
    }

    fn of_ring(&mut self) -> String {
        let (name, item) = (*self.random.pick(&OF_RINGS), self.held.item.clone());
        self.note(format!("ring {name}"));
        let taken = |call: String| format!("if let Some(item) = state.queue.{call} {{ {} }}", digest("item", &item));
        let push = taken(format!("push({})", self.expr(&item, 1)));
        let then = match name {
            "push" => taken(format!("push({})", self.expr(&item, 1))),
            "pop" => taken("pop()".into()),
            "get" => taken(format!("get({}).copied()", self.amount(0))),
            "last_mut" => format!("if let Some(item) = state.queue.last_mut() {}", self.change()),
            "iter_mut" => format!("for item in &mut state.queue {}", self.change()),
            "clear" => format!("if {} {{ state.queue.clear(); }}", self.expr(&Type::Bool, 1)),
            _ => digest("state.queue.is_full()", &Type::Bool),
        };
        format!("{push} {then}")
    }

    fn of_map(&mut self) -> String {
        let (name, Held { item, key }) = (*self.random.pick(&OF_MAPS), self.held.clone());
        self.note(format!("map {name}"));
        let key = |this: &mut Generator| format!("({} & 3{key})", this.expr(&Type::Int(key), 1));
        let insert = |this: &mut Generator| {
            digest(&format!("state.table.insert({}, {})", key(this), this.expr(&item, 1)), &Type::Bool)
        };
        let taken = |call: String| format!("if let Some(item) = state.table.{call} {{ {} }}", digest("item", &item));
        let first = insert(self);
        let then = match name {
            "insert" => insert(self),
            "get" => taken(format!("get(&{}).copied()", key(self))),
            "remove" => taken(format!("remove(&{})", key(self))),
            "get_mut" => format!("if let Some(item) = state.table.get_mut(&{}) {}", key(self), self.change()),
            "retain" => format!("state.table.retain(|&key, item| {{ {} key & 1 == 0 }});", self.change()),
            "values_mut" => format!("for item in state.table.values_mut() {}", self.change()),
            _ => format!("if {} {{ state.table.clear(); }}", self.expr(&Type::Bool, 1)),
        };
        format!("{first} {then}")
    }
}

/// Generates the conversion of a scalar to a `u64`.
fn bits(value: &str, ty: &Type) -> String {
    if matches!(ty, Type::Float(_)) { format!("({value}.to_bits() as u64)") } else { format!("({value} as u64)") }
}

/// Generates the statement that adds a scalar to the state's digest.
fn digest(value: &str, ty: &Type) -> String {
    format!("state.digest = {}.wrapping_add(state.digest.wrapping_mul(31));", bits(value, ty))
}
