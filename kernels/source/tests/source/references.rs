//! Generates random actors that use references, moves and late assignment. Their types are right, but the generator knows no rule
//! of borrowing, so about half of them are invalid.

use crate::random::Random;

const ITEMS: &str = "
    pub struct Point { pub x: u64, pub y: u64 }
    pub enum Kind { Two { a: u64, b: u64 }, At { point: Point }, Nothing }
    pub struct State { pub n: u64, pub point: Point, pub kind: Kind, pub all: [u64; 3], pub some: Option<u64>, pub ring: Ring<u64, 2> }
    pub enum Message { Go }
    pub enum Reply { Is { n: u64 } }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    impl Point {
        fn add(&mut self, n: u64) -> u64 { self.x += n; self.y }
        fn left(&mut self, _other: &u64) -> &mut u64 { &mut self.x }
        fn right(&self) -> &u64 { &self.y }
    }
    fn mix(to: &mut u64, from: &u64, n: u64) -> u64 { *to += *from; n }
    fn same(n: &u64) -> &u64 { n }
    fn draw(n: u64, ctx: &mut Context, m: u64) -> u64 { ctx.random() + n + m }";

#[derive(Clone, Copy, PartialEq)]
enum Type {
    Number,
    Point,
    /// A reference to a number. The flag here and below says whether the references are mutable.
    Ref(bool),
    PointRef(bool),
    Maybe(bool),
    /// A mutable and a shared reference.
    Pair,
}

impl Type {
    fn text(self) -> &'static str {
        match self {
            Type::Number => "u64",
            Type::Point => "Point",
            Type::Ref(false) => "&u64",
            Type::Ref(true) => "&mut u64",
            Type::PointRef(false) => "&Point",
            Type::PointRef(true) => "&mut Point",
            Type::Maybe(false) => "Option<&u64>",
            Type::Maybe(true) => "Option<&mut u64>",
            Type::Pair => "(&mut u64, &u64)",
        }
    }
}

struct Generator {
    random: Random,
    /// The variables in scope: the name, the type, and whether they may be assigned.
    scope: Vec<(String, Type, bool)>,
    names: usize,
    loops: usize,
    result: Type,
    /// How many more compound statements and expressions the program may have.
    budget: usize,
}

pub fn program(seed: u64) -> String {
    let mut random = Random::new(seed.wrapping_mul(0xd134_2543_de82_ef95));
    let (result, budget) =
        (*random.pick(&[Type::Number, Type::Number, Type::Ref(false), Type::Ref(true)]), 3 + random.below(10));
    let scope = vec![("other".into(), Type::PointRef(true), false), ("n".into(), Type::Number, true)];
    let mut generator = Generator { random, scope, names: 0, loops: 0, result, budget };
    let count = 2 + generator.random.below(4);
    let body: String = (0..count).map(|_| generator.statement()).collect();
    let value = if result != Type::Number && generator.random.chance(60) {
        "&mut self.n".into()
    } else {
        generator.expr(result)
    };
    let signature = format!("fn run(&mut self, other: &mut Point, mut n: u64, ctx: &mut Context) -> {}", result.text());
    format!(
        "#[ringhold::actor]\npub mod probe {{{ITEMS}\n    impl State {{ {signature} {{\n{body}({value})\n}} }}\n}}\n"
    )
}

fn sign(is_mutable: bool) -> &'static str {
    if is_mutable { "&mut " } else { "&" }
}

impl Generator {
    fn spends(&mut self, percent: usize) -> bool {
        let spends = self.budget > 0 && self.random.chance(percent);
        self.budget -= usize::from(spends);
        spends
    }

    fn declare(&mut self, ty: Type, is_assignable: bool) -> String {
        self.names += 1;
        self.scope.push((format!("v{}", self.names), ty, is_assignable));
        format!("v{}", self.names)
    }

    fn scoped(&mut self, inside: impl FnOnce(&mut Self) -> String) -> String {
        let outer = self.scope.len();
        let code = inside(self);
        self.scope.truncate(outer);
        code
    }

    /// Picks one of the texts that `of` makes of the variables, preferring late ones, or else one of `others`.
    fn choose(&mut self, others: &[&str], of: impl Fn(&str, Type, bool) -> Option<String>) -> Option<String> {
        let found: Vec<String> =
            self.scope.iter().rev().filter_map(|(name, ty, is_assignable)| of(name, *ty, *is_assignable)).collect();
        if !found.is_empty() && (others.is_empty() || self.random.chance(65)) {
            let bound = 1 + self.random.below(found.len());
            return Some(found[self.random.below(bound)].clone());
        }
        (!others.is_empty()).then(|| self.random.pick(others).to_string())
    }

    fn number_place(&mut self, is_mutable: bool) -> String {
        let field = *self.random.pick(&["x", "y"]);
        let place = self.choose(
            &["self.n", "self.point.x", "self.point.y", "self.all[0]", "self.all[#]"],
            |name, ty, is_assignable| match ty {
                Type::Number if is_assignable || !is_mutable => Some(name.into()),
                Type::Point => Some(format!("{name}.{field}")),
                Type::Ref(own) if own || !is_mutable => Some(format!("*{name}")),
                Type::PointRef(own) if own || !is_mutable => Some(format!("{name}.{field}")),
                Type::Pair => Some(format!("*{name}.{}", usize::from(field == "y" && !is_mutable))),
                _ => None,
            },
        );
        let place = place.expect("the state has numbers");
        if place.contains('#') { place.replace('#', &self.expr(Type::Number)) } else { place }
    }

    fn point_place(&mut self, is_mutable: bool) -> String {
        let place = self.choose(&["self.point"], |name, ty, _| match ty {
            Type::Point => Some(name.into()),
            Type::PointRef(own) if own || !is_mutable => Some(format!("(*{name})")),
            _ => None,
        });
        place.expect("the state has a point")
    }

    fn condition(&mut self) -> String {
        let first = format!("({}) > n", self.expr(Type::Number));
        if self.spends(10) {
            format!("{first} {} {}", self.random.pick(&["&&", "||"]), self.condition())
        } else {
            first
        }
    }

    fn expr(&mut self, ty: Type) -> String {
        if self.spends(12) {
            return match self.random.below(4) {
                0 => format!("(if {} {{ {} }} else {{ {} }})", self.condition(), self.expr(ty), self.expr(ty)),
                1 => self.scoped(|this| format!("(loop {{ {} break {}; }})", this.simple_statement(), this.expr(ty))),
                _ => self.scoped(|this| format!("({{ {} ({}) }})", this.statement(), this.expr(ty))),
            };
        }
        if ty != Type::Number
            && self.random.chance(40)
            && let Some(name) = self.choose(&[], |name, own, _| (own == ty).then(|| name.into()))
        {
            return name;
        }
        match ty {
            Type::Number if self.spends(25) => self.call(),
            Type::Number => self.number_place(false),
            Type::Point if self.random.chance(50) => self.point_place(false),
            Type::Point => format!("(Point {{ x: {}, y: n }})", self.expr(Type::Number)),
            Type::Ref(true) if self.spends(20) => {
                format!("{}.left({})", self.point_place(true), self.expr(Type::Ref(false)))
            }
            Type::Ref(false) if self.spends(30) => match self.random.below(5) {
                0 => "same(&(n + 1))".into(),
                1 | 2 => format!("same({})", self.expr(Type::Ref(false))),
                _ => format!("{}.right()", self.point_place(false)),
            },
            Type::Ref(is_mutable) => format!("{}{}", sign(is_mutable), self.number_place(is_mutable)),
            Type::PointRef(is_mutable) => format!("{}{}", sign(is_mutable), self.point_place(is_mutable)),
            Type::Maybe(is_mutable) if self.random.chance(60) => format!("Some({})", self.expr(Type::Ref(is_mutable))),
            Type::Maybe(true) => {
                self.random.pick(&["self.some.as_mut()", "self.all.get_mut(n)", "self.ring.last_mut()"]).to_string()
            }
            Type::Maybe(false) => {
                self.random.pick(&["self.some.as_ref()", "self.all.iter().find(|item| **item > n)"]).to_string()
            }
            Type::Pair => format!("({}, {})", self.expr(Type::Ref(true)), self.expr(Type::Ref(false))),
        }
    }

    /// Returns a call whose result is a number.
    fn call(&mut self) -> String {
        match self.random.below(7) {
            0 | 1 => format!("{}.add({})", self.point_place(true), self.expr(Type::Number)),
            2 | 3 => format!(
                "mix({}, {}, {})",
                self.expr(Type::Ref(true)),
                self.expr(Type::Ref(false)),
                self.expr(Type::Number)
            ),
            4 => format!("draw({}, ctx, {})", self.expr(Type::Number), self.expr(Type::Number)),
            5 => self.random.pick(&["ctx.now()", "ctx.random()"]).to_string(),
            _ => {
                let ty = Type::Maybe(self.random.chance(50));
                format!("{}.map_or(0u64, |item| *item)", self.expr(ty))
            }
        }
    }

    fn block(&mut self) -> String {
        self.scoped(|this| {
            let statements: String = (0..=this.random.below(2)).map(|_| this.statement()).collect();
            let exit = match this.random.below(12) {
                0 => format!("return {};", this.expr(this.result)),
                1 | 2 if this.loops > 0 => "break;".into(),
                3 if this.loops > 0 => "continue;".into(),
                _ => String::new(),
            };
            format!("{{\n{statements}{exit}}}")
        })
    }

    fn statement(&mut self) -> String {
        if !self.spends(35) {
            return self.simple_statement() + "\n";
        }
        let is_mutable = self.random.chance(60);
        let statement = self.scoped(|this| match this.random.below(10) {
            0 => format!("if {} {}", this.condition(), this.block()),
            1 => format!("if {} {} else {}", this.condition(), this.block(), this.block()),
            2 => format!(
                "if let Some({1}) = {0} {2}",
                this.expr(Type::Maybe(is_mutable)),
                this.declare(Type::Ref(is_mutable), false),
                this.block()
            ),
            3..=5 => this.choice(is_mutable),
            6 => this.block(),
            kind => {
                let head = match (kind, is_mutable) {
                    (7, _) => format!("while {}", this.condition()),
                    (8, _) => format!("for {} in 0..n", this.declare(Type::Number, false)),
                    (_, true) => format!("for {} in self.all.iter_mut()", this.declare(Type::Ref(true), false)),
                    (_, false) => format!("for {} in self.ring.iter()", this.declare(Type::Ref(false), false)),
                };
                this.loops += 1;
                let body = this.block();
                this.loops -= 1;
                format!("{head} {body}")
            }
        });
        statement + "\n"
    }

    fn choice(&mut self, is_mutable: bool) -> String {
        let (subject, bound, patterns): (String, _, &[&str]) = match self.random.below(4) {
            0 => ("self.kind".into(), Type::Number, &["Kind::Two { a: #, .. }"]),
            1 => (self.expr(Type::Maybe(is_mutable)), Type::Ref(is_mutable), &["Some(#)", "Some(#) | Some(#)"]),
            _ => {
                let patterns =
                    &["Kind::Two { b: #, .. }", "Kind::Two { a: #, b: 1 } | Kind::At { point: Point { x: #, .. } }"];
                (format!("{}self.kind", sign(is_mutable)), Type::Ref(is_mutable), patterns)
            }
        };
        let arm = self.scoped(|this| {
            let pattern = this.random.pick(patterns).replace('#', &this.declare(bound, false));
            let guard = if this.random.chance(40) { format!("if {}", this.condition()) } else { String::new() };
            format!("{pattern} {guard} => {}", this.block())
        });
        format!("match {subject} {{ {arm} _ => {} }}", self.block())
    }

    fn simple_statement(&mut self) -> String {
        let is_mutable = self.random.chance(55);
        let types = [
            Type::Number,
            Type::Point,
            Type::Ref(is_mutable),
            Type::Ref(is_mutable),
            Type::PointRef(is_mutable),
            Type::Maybe(is_mutable),
            Type::Pair,
        ];
        let ty = *self.random.pick(&types);
        match self.random.below(20) {
            0..=5 => format!("let mut {1}: {2} = {0};", self.expr(ty), self.declare(ty, true), ty.text()),
            6 => {
                let (value, condition) = (self.expr(ty), self.condition());
                let (name, word) = (self.declare(ty, true), if ty == Type::Point || is_mutable { "mut" } else { "" });
                let otherwise = self.random.pick(&["", "else { loop {} }", "else { loop {} }"]);
                format!("let {word} {name}: {}; if {condition} {{ {name} = {value}; }} {otherwise}", ty.text())
            }
            7 => format!(
                "let ({1}, {2}) = {0};",
                self.expr(Type::Pair),
                self.declare(Type::Ref(true), false),
                self.declare(Type::Ref(false), false)
            ),
            8..=11 => {
                let found: Vec<_> = self.scope.iter().filter(|(_, _, is_assignable)| *is_assignable).cloned().collect();
                let (name, ty, _) = self.random.pick(&found).clone();
                match ty {
                    // The language redirects a reference only to a borrow.
                    Type::Ref(is_mutable) | Type::PointRef(is_mutable) => {
                        format!("{name} = {}*({});", sign(is_mutable), self.expr(ty))
                    }
                    _ => format!("{name} = {};", self.expr(ty)),
                }
            }
            12 => match self.choose(&[], |name, ty, _| (ty == Type::Maybe(false)).then(|| name.into())) {
                Some(name) => format!("{name}.replace({});", self.expr(Type::Ref(false))),
                None => format!("ctx.reply(Reply::Is {{ n: {} }});", self.expr(Type::Number)),
            },
            13 => self
                .random
                .pick(&[
                    "self.kind = Kind::Nothing;",
                    "self.all.fill(n);",
                    "self.ring.clear();",
                    "self.some = None;",
                    "ctx.stop();",
                ])
                .to_string(),
            14 | 15 => format!("{};", self.call()),
            _ => format!("{} {} {};", self.number_place(true), self.random.pick(&["=", "+="]), self.expr(Type::Number)),
        }
    }
}
