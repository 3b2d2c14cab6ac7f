//! Random uses of `Option`, `Result`, tuples, texts, arrays' methods, and references kept in a `let`.

use super::{Generator, Type, Variable, signed};

/// The feature names of these constructs.
pub(super) const MADE: [&str; 21] = [
    "array method",
    "constant struct",
    "enumerate",
    "for items",
    "generic",
    "generic array",
    "let else",
    "let reference",
    "match option",
    "match reference",
    "match result",
    "match tuple",
    "option method",
    "option of effect",
    "question mark",
    "result method",
    "rev",
    "sum",
    "text",
    "tuple item",
    "while let",
];

impl Generator {
    /// Picks one of Rust's built-in types.
    pub(super) fn made_type(&mut self) -> Type {
        match self.random.below(8) {
            0..=3 => Type::Option(Box::new(self.scalar())),
            4 => Type::Result(Box::new(self.scalar()), Box::new(self.scalar())),
            5 => Type::Option(Box::new(Type::Tuple(vec![self.scalar(), self.scalar()]))),
            6 => Type::Text(*self.random.pick(&[3, 8])),
            _ => Type::Tuple(vec![self.scalar(), self.scalar()]),
        }
    }

    /// Writes two functions that are generic over all integers.
    pub(super) fn generic_function(&mut self) {
        let mut term = |depth: usize| {
            let mut text = (*self.random.pick(&["a", "b", "x", "3", "7"])).to_string();
            for _ in 0..depth {
                let other = *self.random.pick(&["a", "b", "x", "5", "100"]);
                text = match self.random.below(4) {
                    0 => format!("(a ^ {text}).wrapping_mul({other})"),
                    1 => format!("x.{}({text})", self.random.pick(&["saturating_sub", "min", "max", "wrapping_add"])),
                    _ => format!("({text} {} {other})", self.random.pick(&["+", "-", "*", "&", "|", "^"])),
                };
            }
            text
        };
        let (first, then, last) = (term(2), term(1), term(2));
        let op = *self.random.pick(&["<", "<=", "==", ">"]);
        self.line(&format!(
            "fn g0<T: Integer>(a: T, b: T) -> T {{ let mut x = a; for _ in 0..3 {{ if x {op} b {{ x = {first}; }} else {{ x = {then}; }} }} {last} }}"
        ));
        self.line("fn g1<T: Integer>(a: T, items: &[T; 3]) -> Option<T> { for x in items { if g0(*x, a) > a { return Some(*x); } } None }");
    }

    /// Generates a call of one of the generic functions.
    fn generic_call(&mut self, ty: &Type, depth: usize) -> String {
        if self.random.chance(60) {
            self.note("generic");
            return format!("g0({}, {})", self.expr(ty, depth), self.expr(ty, depth));
        }
        self.note("generic array");
        let (a, b, c, other) = (self.expr(ty, depth), self.expr(ty, depth), self.literal(ty), self.literal(ty));
        format!("g1({a}, &[{b}, {other}, {c}]).unwrap_or({other})")
    }

    /// Generates a literal of such a type. It is annotated, because nothing else may determine its type.
    pub(super) fn made_value(&mut self, ty: &Type, depth: usize) -> String {
        let value = match ty {
            Type::Option(_) if self.random.chance(25) => "None".into(),
            Type::Option(of) => return format!("Some({})", self.expr(of, depth)),
            Type::Result(of, _) if self.random.chance(60) => format!("Ok({})", self.expr(of, depth)),
            Type::Result(_, of) => format!("Err({})", self.expr(of, depth)),
            Type::Tuple(of) => {
                let items: Vec<String> = of.iter().map(|ty| self.expr(ty, depth)).collect();
                return format!("({})", items.join(", "));
            }
            Type::Text(_) => {
                self.note("text");
                format!("{:?}", self.random.pick(&["", "a", "Zoë", "b a"]).chars().take(2).collect::<String>())
            }
            _ => unreachable!("only these are made so"),
        };
        self.names += 1;
        // No other declaration uses a name of this form.
        let name = format!("m{}", self.names);
        format!("({{ let {name}: {} = {value}; {name} }})", self.name(ty))
    }

    /// Extracts a value of any type from one of these types. Returns `None` if none fits.
    pub(super) fn taken_out(&mut self, ty: &Type, depth: usize) -> Option<String> {
        let inner = depth.saturating_sub(1);
        let option = Type::Option(Box::new(ty.clone()));
        match self.random.below(6) {
            0 => {
                self.note("option method");
                let (held, other) = (self.expr(&option, inner), self.expr(ty, inner));
                Some(format!("{held}.unwrap_or({other})"))
            }
            1 => {
                self.note("result method");
                let result = Type::Result(Box::new(ty.clone()), Box::new(self.scalar()));
                let (held, other) = (self.expr(&result, inner), self.expr(ty, inner));
                Some(format!("{held}.unwrap_or({other})"))
            }
            2 => {
                self.note("tuple item");
                let other = self.scalar();
                let (types, item) = match self.random.chance(50) {
                    true => (vec![ty.clone(), other], 0),
                    false => (vec![other, ty.clone()], 1),
                };
                Some(format!("{}.{item}", self.expr(&Type::Tuple(types), inner)))
            }
            3 if self.parallel.is_none() => {
                let tried = match self.result.clone()? {
                    Type::Option(_) => option,
                    Type::Result(_, e) => Type::Result(Box::new(ty.clone()), e),
                    _ => return None,
                };
                self.note("question mark");
                Some(format!("{}?", self.expr(&tried, inner)))
            }
            4 if matches!(ty, Type::Int(_)) => Some(self.generic_call(ty, inner)),
            _ if matches!(ty, Type::Int(_)) && self.random.chance(30) => {
                self.note("option method");
                let by = *self.random.pick(&["add", "sub", "mul"]);
                let (a, b, other) = (self.expr(ty, inner), self.expr(ty, inner), self.literal(ty));
                Some(format!("{a}.checked_{by}({b}).unwrap_or({other})"))
            }
            _ if matches!(ty, Type::Int(_)) => {
                let (items, _) = self.items(Some(ty), false)?;
                self.note("sum");
                Some(match self.random.below(3) {
                    0 => format!("{items}.iter().max().unwrap_or({})", self.literal(ty)),
                    1 => format!("{items}.iter().min().unwrap_or({})", self.literal(ty)),
                    _ => format!("{items}.iter(){}", self.total(ty)),
                })
            }
            _ => None,
        }
    }

    /// Generates a `bool` query on one of these types.
    pub(super) fn asked(&mut self, depth: usize) -> String {
        match self.random.below(5) {
            0 => {
                self.note("text");
                let ty = Type::Text(*self.random.pick(&[3, 8]));
                let (left, op) = (self.expr(&ty, depth), *self.random.pick(&["==", "!="]));
                // Texts are compared by reference, as ids are.
                let before = std::mem::replace(&mut self.pure, true);
                let right = if self.random.chance(40) { "\"a\"".into() } else { self.expr(&ty, depth) };
                self.pure = before;
                format!("({left} {op} {right})")
            }
            1 | 2 => {
                self.note("option method");
                let ty = Type::Option(Box::new(self.scalar()));
                format!("{}.{}()", self.expr(&ty, depth), self.random.pick(&["is_some", "is_none"]))
            }
            3 => {
                self.note("result method");
                let ty = Type::Result(Box::new(self.scalar()), Box::new(self.scalar()));
                format!("{}.{}()", self.expr(&ty, depth), self.random.pick(&["is_ok", "is_err"]))
            }
            _ => match self.items(None, false) {
                Some((items, Type::Int(int))) => {
                    self.note("array method");
                    format!("{items}.contains(&{})", self.expr(&Type::Int(int), depth))
                }
                _ => self.expr(&Type::Bool, depth),
            },
        }
    }

    /// Picks an array in scope, and returns it with its item type.
    pub(super) fn items(&mut self, of: Option<&Type>, mutable: bool) -> Option<(String, Type)> {
        let declared = self.structs.iter().flat_map(|structure| &structure.fields);
        let arrays: Vec<Type> = declared.map(|(_, ty)| ty.clone()).filter(|ty| matches!(ty, Type::Array(..))).collect();
        let fitting = arrays.into_iter().filter_map(|ty| match &ty {
            Type::Array(item, _) if of.is_none_or(|of| of == &**item) => Some(((**item).clone(), ty)),
            _ => None,
        });
        let fitting: Vec<(Type, Type)> = fitting.collect();
        if fitting.is_empty() {
            return None;
        }
        let (item, array) = self.random.pick(&fitting).clone();
        Some((self.place(&array, mutable, 0)?, item))
    }

    /// Generates the arms, including guards, of a match over one of these types.
    pub(super) fn made_arms(
        &mut self,
        ty: &Type,
        is_place: bool,
        body: &mut dyn FnMut(&mut Self) -> String,
    ) -> Vec<String> {
        let outside = self.scope.clone();
        let mut arms = Vec::new();
        let variants: Vec<(&str, Option<&Type>)> = match ty {
            Type::Option(of) => vec![("Some", Some(&**of)), ("None", None)],
            Type::Result(of, e) => vec![("Ok", Some(&**of)), ("Err", Some(&**e))],
            Type::Tuple(_) => vec![("", Some(ty))],
            _ => unreachable!("only these types are matched so"),
        };
        self.note(match ty {
            Type::Option(_) => "match option",
            Type::Result(..) => "match result",
            _ => "match tuple",
        });
        for (name, held) in variants {
            let Some(held) = held else {
                arms.push(format!("{name} => {},", body(self)));
                continue;
            };
            for narrow in [true, false] {
                if narrow && self.random.chance(50) {
                    continue;
                }
                let inner = self.item_pattern(held, narrow);
                let guard = if narrow { self.guard(is_place) } else { String::new() };
                let pattern = if name.is_empty() { inner } else { format!("{name}({inner})") };
                arms.push(format!("{pattern}{guard} => {},", body(self)));
                self.scope = outside.clone();
            }
        }
        arms
    }

    /// Generates a pattern for a scalar or a tuple. With `narrow` it may be refutable.
    fn item_pattern(&mut self, ty: &Type, narrow: bool) -> String {
        match ty {
            Type::Tuple(of) => {
                let items: Vec<String> = of.iter().map(|ty| self.item_pattern(ty, narrow)).collect();
                format!("({})", items.join(", "))
            }
            Type::Int(int) if narrow && self.random.chance(60) => {
                let pattern = self.int_pattern(int);
                if pattern.contains('@') { pattern } else { format!("({pattern})") }
            }
            Type::Bool if narrow && self.random.chance(60) => self.random.chance(50).to_string(),
            _ if self.random.chance(15) => "_".into(),
            _ => {
                let name = self.fresh();
                self.scope.push(Variable { name: name.clone(), ty: ty.clone(), mutable: false, reference: false });
                name
            }
        }
    }

    /// Borrows the variables that contain these places. A mutable borrow hides them, and a shared one makes them
    /// read-only.
    fn borrow(&mut self, places: &[&str], mutable: bool) {
        let is_in = |name: &str, place: &str| {
            let place = place.trim_start_matches("(*");
            place.strip_prefix(name).is_some_and(|rest| !rest.starts_with(|c: char| c.is_alphanumeric() || c == '_'))
        };
        let is_borrowed = |variable: &Variable| places.iter().any(|place| is_in(&variable.name, place));
        if mutable {
            self.scope.retain(|variable| !is_borrowed(variable));
        } else {
            self.scope
                .iter_mut()
                .filter(|variable| is_borrowed(variable))
                .for_each(|variable| variable.mutable = false);
        }
    }

    /// Generates statements with a reference into something: kept in a `let`, bound by a pattern, or an item of an
    /// array.
    pub(super) fn with_reference(&mut self, depth: usize) -> String {
        if self.pure {
            return self.declaration(depth);
        }
        let mutable = self.random.chance(65);
        let sign = if mutable { "&mut " } else { "&" };
        let outside = self.scope.clone();
        let text = match self.random.below(4) {
            0 | 1 => self.let_reference(mutable, sign, depth),
            2 => self.match_reference(mutable, sign, depth),
            _ => self.for_items(mutable, depth),
        };
        self.scope = outside;
        text.unwrap_or_else(|| self.assignment(depth))
    }

    fn let_reference(&mut self, mutable: bool, sign: &str, depth: usize) -> Option<String> {
        let ty = if self.random.chance(40) { Type::Struct(0) } else { self.any_type() };
        let place = self.place(&ty, mutable, 0)?;
        let name = self.fresh();
        let (value, places) = match self.place(&ty, mutable, 0) {
            Some(other) if self.random.chance(40) => {
                let condition = self.expr(&Type::Bool, depth - 1);
                (format!("if {condition} {{ {sign}{place} }} else {{ {sign}{other} }}"), vec![place, other])
            }
            _ => (format!("{sign}{place}"), vec![place]),
        };
        self.note("let reference");
        self.borrow(&places.iter().map(String::as_str).collect::<Vec<_>>(), mutable);
        self.scope.push(Variable { name: name.clone(), ty, mutable, reference: true });
        let body = self.block(2, depth - 1);
        Some(format!("{{ let {name} = {value}; {body} }}"))
    }

    fn match_reference(&mut self, mutable: bool, sign: &str, depth: usize) -> Option<String> {
        let fields = self.structs.iter().flat_map(|structure| &structure.fields);
        let held = fields.filter_map(|(_, ty)| match ty {
            Type::Option(of) => Some(("Some", ty.clone(), (**of).clone())),
            Type::Result(_, of) => Some(("Err", ty.clone(), (**of).clone())),
            _ => None,
        });
        let held: Vec<_> = held.filter(|(.., of)| !matches!(of, Type::Tuple(_))).collect();
        if held.is_empty() {
            return None;
        }
        let (variant, ty, of) = self.random.pick(&held).clone();
        let place = self.place(&ty, mutable, 0)?;
        let name = self.fresh();
        self.note("match reference");
        self.borrow(&[&place], mutable);
        self.scope.push(Variable { name: name.clone(), ty: of, mutable, reference: true });
        let body = self.block(2, depth - 1);
        Some(format!("if let {variant}({name}) = {sign}{place} {body}"))
    }

    fn for_items(&mut self, mutable: bool, depth: usize) -> Option<String> {
        if self.loops.len() == 2 {
            return None;
        }
        let (items, ty) = self.items(None, mutable)?;
        self.note("for items");
        let by_value = !mutable && self.random.chance(40);
        self.borrow(&[&items], mutable);
        let name = self.fresh();
        let label = format!("'a{}", self.names);
        let mut over = if mutable { format!("{items}.iter_mut()") } else { format!("{items}.iter()") };
        let mut pattern = name.clone();
        if by_value {
            over = items;
        } else {
            if self.random.chance(40) {
                self.note("enumerate");
                let place = self.fresh();
                pattern = format!("({place}, {name})");
                over.push_str(".enumerate()");
                self.scope.push(Variable { name: place, ty: Type::Int("u32"), mutable: false, reference: false });
            }
            if self.random.chance(40) {
                self.note("rev");
                over.push_str(".rev()");
            }
        }
        self.scope.push(Variable { name, ty, mutable, reference: !by_value });
        self.loops.push((label.clone(), None));
        let body = self.block(2, depth - 1);
        self.loops.pop();
        Some(format!("{label}: for {pattern} in {over} {body}"))
    }

    /// Generates other statements of this kind.
    pub(super) fn made_statement(&mut self, depth: usize) -> String {
        let scalar = self.scalar();
        let option = Type::Option(Box::new(scalar.clone()));
        match self.random.below(4) {
            0 => {
                let held = self.expr(&option, depth - 1);
                let Some(out) = self.way_out_of_all() else { return self.declaration(depth) };
                self.note("let else");
                let name = self.fresh();
                let mutable = self.random.chance(30);
                self.scope.push(Variable { name: name.clone(), ty: scalar, mutable, reference: false });
                let mutable = if mutable { "mut " } else { "" };
                format!("let Some({mutable}{name}) = {held} else {{ {out}; }};")
            }
            1 if self.loops.len() < 2 && !self.pure => {
                self.note("while let");
                let (count, held, name) = (self.fresh(), self.expr(&option, depth - 1), self.fresh());
                let label = format!("'a{}", self.names);
                let outside = self.scope.clone();
                self.scope.push(Variable { name: name.clone(), ty: scalar, mutable: false, reference: false });
                self.loops.push((label.clone(), None));
                let body = self.block(1, depth - 1);
                self.loops.pop();
                self.scope = outside;
                format!(
                    "let mut {count} = 0u32;\n{label}: while let (Some({name}), 0..={}) = ({held}, {count}) {{ {count} += 1u32; {body} }}",
                    self.random.below(3)
                )
            }
            2 if !self.pure => match self.items(None, true) {
                Some((items, ty)) => {
                    self.note("array method");
                    match self.random.chance(50) {
                        true => format!("{items}.fill({});", self.expr(&ty, depth - 1)),
                        false => format!("{items}.swap({}, {});", self.random.below(2), self.random.below(2)),
                    }
                }
                None => self.assignment(depth),
            },
            3 if !self.pure => match self.place(&option, true, 0) {
                Some(place) => {
                    self.note("option of effect");
                    let name = self.fresh();
                    let value = self.expr(&scalar, depth - 1);
                    let call = if self.random.chance(50) { "take()".into() } else { format!("replace({value})") };
                    self.scope.push(Variable { name: name.clone(), ty: option, mutable: false, reference: false });
                    format!("let {name} = {place}.{call};")
                }
                None => self.assignment(depth),
            },
            _ => self.declaration(depth),
        }
    }

    /// Generates an unconditional exit.
    fn way_out_of_all(&mut self) -> Option<String> {
        if let Some((_, None)) = self.loops.last() {
            return Some((*self.random.pick(&["break", "continue"])).into());
        }
        if let Some(label) = &self.parallel {
            return self.loops.is_empty().then(|| format!("continue {label}"));
        }
        Some(match self.result.clone() {
            Some(ty) => format!("return {}", self.expr(&ty, 1)),
            None => "return".into(),
        })
    }

    /// Generates the value of a constant of a struct's type, if the type allows one.
    pub(super) fn constant(&mut self, ty: &Type) -> Option<String> {
        Some(match ty {
            Type::Bool => self.random.chance(50).to_string(),
            Type::Int(int) if signed(int) => format!("-{}", self.random.below(9)),
            Type::Int(_) => self.random.below(9).to_string(),
            Type::Float(_) => "2.5".into(),
            Type::Array(item, length) => format!("[{}; {length}]", self.constant(item)?),
            Type::Enum(0) => format!("{}::V0", self.enums[0].name),
            Type::Struct(id) => {
                let Self { structs, .. } = self;
                let (name, fields) = (structs[*id].name.clone(), structs[*id].fields.clone());
                let fields: Option<Vec<String>> =
                    fields.iter().map(|(name, ty)| Some(format!("{name}: {}", self.constant(ty)?))).collect();
                format!("{name} {{ {} }}", fields?.join(", "))
            }
            Type::Option(of) => format!("Some({})", self.constant(of)?),
            Type::Tuple(of) => {
                let items: Option<Vec<String>> = of.iter().map(|ty| self.constant(ty)).collect();
                format!("({})", items?.join(", "))
            }
            Type::Text(_) => "\"ab\"".into(),
            _ => return None,
        })
    }
}
