//! Patterns of `match` and `if let`.

use proc_macro2::{Ident, Span};
use syn::{Expr, ExprRange, Lit, Member, Pat, PatIdent, PatStruct, Path, RangeLimits};

use super::advice;
use super::body::{Checker, Origin};
use super::consts::Value;
use super::errors::{At, sketch};
use super::expr::{field_list, variant_names};
use super::infer::{Kind, Type, int_named};
use super::refuse;
use super::tree::{Finish, Node, PatternNode};
use super::world::Named;
use crate::ir::{BuiltinType, Field, Local, Pattern, Ty};

/// The names that a pattern binds.
#[derive(Default)]
pub struct Bindings {
    bound: Vec<(String, Local)>,
    /// In the later alternatives of an or-pattern: the names of the first, which have to be bound again.
    again: Option<Vec<(String, Local)>>,
    /// Under a reference, whether that is mutable. Names are then bound as references.
    by: Option<bool>,
    /// As [`Node::was_reference`].
    was_reference: bool,
}

impl Bindings {
    /// Returns empty bindings for a pattern that is matched against this value.
    pub fn of(subject: &Node) -> Bindings {
        Bindings { was_reference: subject.was_reference, ..Bindings::default() }
    }
}

pub const HOLDS_REFERENCE: &str = "cannot borrow a field that is already a reference: match on the value that holds it, not on a \
     reference to that value";

/// One end of a range.
enum End {
    Value(i128),
    Open,
}

impl Checker<'_, '_> {
    /// Checks a pattern for values of type `ty`, and brings its names into scope.
    pub fn pattern(&mut self, pattern: &Pat, ty: &Type, names: &mut Bindings) -> PatternNode {
        if let Type::Ref(to, mutable) = self.vars.shallow(ty)
            && !matches!(pattern, Pat::Ident(_) | Pat::Wild(_) | Pat::Paren(_) | Pat::Or(_))
        {
            if let (Pat::Reference(inner), None) = (pattern, names.by) {
                let inner = self.pattern(&inner.pat, &to, names);
                return PatternNode::new(move |f| Pattern::Deref(Box::new(inner.finish(f)), mutable));
            }
            let around = names.by.replace(mutable);
            let node = self.pattern(pattern, &to, names);
            names.by = around;
            return node;
        }
        match pattern {
            Pat::Wild(_) => wild(),
            Pat::Paren(inner) => self.pattern(&inner.pat, ty, names),
            Pat::Reference(inner) if names.was_reference || *ty == Type::Error => self.pattern(&inner.pat, ty, names),
            Pat::Ident(name) => self.name_pattern(name, ty, names),
            Pat::Lit(literal) => self.literal_pattern(pattern, &literal.lit, ty),
            Pat::Range(range) => self.range_pattern(range, ty),
            Pat::Path(path) => self.path_pattern(&path.path, ty),
            Pat::Struct(fields) => self.fields_pattern(fields, ty, names),
            Pat::Or(or) => self.or_pattern(or, ty, names),
            Pat::Tuple(tuple) if tuple.elems.is_empty() => {
                self.same(&Type::Unit, ty, tuple);
                wild()
            }
            Pat::Tuple(tuple) => self.tuple_pattern(tuple, ty, names),
            Pat::TupleStruct(tuple) if builtin_variant(&tuple.path).is_some() && tuple.elems.len() == 1 => {
                self.builtin_pattern(tuple, ty, names)
            }
            Pat::TupleStruct(tuple) => {
                self.refuse_tuple_struct(tuple);
                self.declare_refused_names(pattern);
                wild()
            }
            other => {
                refuse::pattern(other, self.world.errors);
                self.declare_refused_names(other);
                wild()
            }
        }
    }

    fn name_pattern(&mut self, name: &PatIdent, ty: &Type, names: &mut Bindings) -> PatternNode {
        if let Some(word) = &name.by_ref {
            self.error(word, "`ref` is not supported, because patterns copy values: remove it");
        }
        let plain = name.subpat.is_none() && name.mutability.is_none() && name.by_ref.is_none();
        if plain && self.world.consts.contains(&name.ident) {
            return self.constant_pattern(self.world.constant(&name.ident), ty, name);
        }
        if name.ident == "None" {
            let of = Type::Builtin(BuiltinType::Option, vec![self.vars.any()]);
            self.same(&of, &self.behind(ty), name);
            return PatternNode::new(move |f| match f.ty(&of, At::from(Span::call_site())) {
                Ty::Enum(id) => Pattern::Variant { id, variant: 0, fields: Vec::new() },
                _ => Pattern::Wild,
            });
        }
        if plain && self.imported_variant(&name.ident).is_some() {
            return self.path_pattern(&name.ident.clone().into(), &self.behind(ty));
        }
        if self.is_misread(&name.ident, ty) {
            return wild();
        }
        let local = self.bind(name, ty, names);
        let inner = name.subpat.as_ref().map(|(_, inner)| self.pattern(inner, ty, names));
        PatternNode::new(move |f| Pattern::Bind { local, inner: inner.map(|inner| Box::new(inner.finish(f))) })
    }

    /// Detects a variant without its enum, or a missing constant. Either would bind a new name and match everything.
    fn is_misread(&mut self, ident: &Ident, ty: &Type) -> bool {
        let is_upper = ident.to_string().starts_with(|c: char| c.is_uppercase());
        if is_upper && self.world.is_refused(ident) {
            return true;
        }
        let enumeration = match self.behind(ty) {
            Type::Enum(id) => Some(&self.world.enums[id]),
            _ => None,
        };
        let owner = enumeration.filter(|owner| owner.variants.iter().any(|variant| variant.ident == *ident));
        let message = match owner {
            Some(owner) => {
                format!("`{ident}` would bind a new variable: write `{0}::{ident}`, or add `use {0}::*;`", owner.ident)
            }
            None if is_upper => {
                format!(
                    "no constant or variant `{ident}` here; to bind a variable, start its name with a lowercase letter"
                )
            }
            None => return false,
        };
        self.error(ident, message);
        true
    }

    fn tuple_pattern(&mut self, tuple: &syn::PatTuple, ty: &Type, names: &mut Bindings) -> PatternNode {
        let types = self.tuple_types(tuple, ty);
        let of = Type::Builtin(BuiltinType::Tuple, types.clone());
        self.same(&of, ty, tuple);
        let fields = self.inner_patterns(items_of(tuple, types.len()), &types, names);
        PatternNode::new(move |f| {
            let fields = finish_fields(fields, f);
            match f.ty(&of, At::from(Span::call_site())) {
                Ty::Struct(id) => Pattern::Struct { id, fields },
                _ => Pattern::Wild,
            }
        })
    }

    /// Returns the types of a tuple's items: one for each item of the pattern, or of the value if the pattern omits some.
    pub fn tuple_types(&mut self, tuple: &syn::PatTuple, ty: &Type) -> Vec<Type> {
        match self.vars.shallow(ty) {
            Type::Builtin(BuiltinType::Tuple, types) if types.len() == tuple.elems.len() || rest(tuple).is_some() => {
                let named = tuple.elems.iter().filter(|item| !matches!(item, Pat::Rest(_))).count();
                if named + 1 < tuple.elems.len() || named > types.len() {
                    let count = types.len();
                    self.error(
                        tuple,
                        format!("this tuple has {count} items: name at most that many, and write `..` once"),
                    );
                }
                types
            }
            _ => tuple.elems.iter().map(|_| self.vars.any()).collect(),
        }
    }

    /// `Some(pattern)`, `Ok(pattern)` and `Err(pattern)`.
    fn builtin_pattern(&mut self, tuple: &syn::PatTupleStruct, ty: &Type, names: &mut Bindings) -> PatternNode {
        let (made, variant) = builtin_variant(&tuple.path).expect("the caller has looked");
        let types: Vec<Type> = (0..if made == BuiltinType::Option { 1 } else { 2 }).map(|_| self.vars.any()).collect();
        let held = types[if made == BuiltinType::Option { 0 } else { variant }].clone();
        let of = Type::Builtin(made, types);
        self.same(&of, ty, tuple);
        let inner = self.pattern(&tuple.elems[0], &held, names);
        let at = At::of(tuple);
        PatternNode::new(move |f| {
            let (inner, is_nothing) = (inner.finish(f), f.ty(&held, at) == Ty::Unit);
            match f.ty(&of, at) {
                Ty::Enum(id) if is_nothing => Pattern::Variant { id, variant, fields: Vec::new() },
                Ty::Enum(id) => Pattern::Variant { id, variant, fields: vec![(0, inner)] },
                _ => Pattern::Wild,
            }
        })
    }

    fn bind(&mut self, name: &PatIdent, ty: &Type, names: &mut Bindings) -> Local {
        let ty = &match names.by {
            Some(_) if matches!(self.vars.shallow(ty), Type::Ref(..)) => {
                self.error(name, HOLDS_REFERENCE);
                Type::Error
            }
            Some(mutable) => Type::Ref(Box::new(ty.clone()), mutable),
            None => ty.clone(),
        };
        if let (Some(word), Some(_)) = (&name.mutability, names.by) {
            self.error(word, "this binding is a reference into the matched value: remove `mut`");
        }
        let text = name.ident.to_string();
        if names.bound.iter().any(|(other, _)| *other == text) {
            self.error(&name.ident, format!("`{text}` is bound twice in this pattern: rename one"));
        }
        let again = names.again.as_ref().map(|first| first.iter().find(|(other, _)| *other == text).map(|(_, l)| *l));
        let local = match again {
            Some(Some(local)) => {
                let first = self.locals[local.0].ty.clone();
                self.same(ty, &first, &name.ident);
                local
            }
            Some(None) => {
                self.error(
                    &name.ident,
                    format!("the first alternative does not bind `{text}`: bind it in each, or in none"),
                );
                self.local(&name.ident, ty.clone(), name.mutability.is_some(), Origin::Let)
            }
            None => self.local(&name.ident, ty.clone(), name.mutability.is_some(), Origin::Let),
        };
        self.locals[local.0].was_reference = names.was_reference;
        names.bound.push((text, local));
        local
    }

    fn or_pattern(&mut self, or: &syn::PatOr, ty: &Type, names: &mut Bindings) -> PatternNode {
        let before = names.bound.len();
        let mut cases = or.cases.iter();
        let mut alternatives = Vec::new();
        alternatives.extend(cases.next().map(|first| self.pattern(first, ty, names)));
        let first = names.bound[before..].to_vec();
        for case in cases {
            let mut again = first.clone();
            again.extend(names.again.iter().flatten().cloned());
            let mut inner = Bindings { bound: names.bound[..before].to_vec(), again: Some(again), ..*names };
            alternatives.push(self.pattern(case, ty, &mut inner));
            for (name, _) in &first {
                if !inner.bound.iter().any(|(other, _)| other == name) {
                    self.error(case, format!("this alternative does not bind `{name}`: bind it in each, or in none"));
                }
            }
        }
        PatternNode::new(|f| Pattern::Or(alternatives.into_iter().map(|node| node.finish(f)).collect()))
    }

    fn literal_pattern(&mut self, pattern: &Pat, literal: &Lit, ty: &Type) -> PatternNode {
        let at = At::of(pattern);
        match literal {
            Lit::Bool(value) => {
                self.same(&Type::Bool, ty, pattern);
                let value = value.value;
                PatternNode::new(move |_| Pattern::Bool(value))
            }
            Lit::Int(_) | Lit::Byte(_) => {
                let Some(value) = self.pattern_integer(literal, ty, at) else { return wild() };
                let ty = ty.clone();
                PatternNode::new(move |f| {
                    check_fits(f, value, &ty, at);
                    Pattern::Int(value)
                })
            }
            Lit::Float(_) => {
                self.error(pattern, "cannot match on floats: write a guard, `x if x < 1.5 => ..`");
                wild()
            }
            _ => {
                self.error(pattern, "cannot match on text: compare it with `==`, or match on an enum");
                wild()
            }
        }
    }

    /// The value of an integer literal in a pattern, with the type it fixes.
    fn pattern_integer(&mut self, literal: &Lit, ty: &Type, at: At) -> Option<i128> {
        let (value, suffix) = match literal {
            Lit::Byte(byte) => (i128::from(byte.value()), "u8"),
            Lit::Int(number) => match number.base10_parse::<i128>() {
                Ok(value) => (value, number.suffix()),
                Err(_) => {
                    self.error(&at, "this number is too large for any integer type: write a smaller one");
                    return None;
                }
            },
            _ => return None,
        };
        let own = match suffix {
            "" => self.vars.integer(),
            suffix => int_named(suffix).map(Type::Int).unwrap_or_else(|| {
                self.error(&at, refuse::type_name(suffix).unwrap_or("unknown suffix on a number"));
                Type::Error
            }),
        };
        self.same(&own, ty, &at);
        Some(value)
    }

    fn range_pattern(&mut self, range: &ExprRange, ty: &Type) -> PatternNode {
        if self.vars.kind(ty) == Kind::Float {
            self.error(range, "cannot match on floats: write a guard, `x if x < 1.5 => ..`");
            return wild();
        }
        let (Some(low), Some(high)) = (self.end(&range.start, ty), self.end(&range.end, ty)) else {
            return wild();
        };
        let exclusive = matches!(range.limits, RangeLimits::HalfOpen(_));
        let (at, ty) = (At::of(range), ty.clone());
        PatternNode::new(move |f| finish_range(f, (low, high), exclusive, &ty, at))
    }

    fn end(&mut self, e: &Option<Box<Expr>>, ty: &Type) -> Option<End> {
        let Some(e) = e else { return Some(End::Open) };
        let at = At::of(e);
        let value = match &**e {
            Expr::Lit(literal) if matches!(literal.lit, Lit::Int(_) | Lit::Byte(_)) => {
                self.pattern_integer(&literal.lit, ty, at)?
            }
            Expr::Path(path) => match self.pattern_constant(&path.path) {
                Some((constant, Value::Int(value))) => {
                    self.same(&self.world.type_of(&constant), ty, e);
                    value
                }
                Some(_) => {
                    self.error(e, "the ends of a range pattern must be integers");
                    return None;
                }
                None => return None,
            },
            Expr::Lit(literal) if matches!(literal.lit, Lit::Float(_)) => {
                self.error(e, "cannot match on floats: write a guard, `x if x < 1.5 => ..`");
                return None;
            }
            _ => {
                self.error(e, "the ends of a range pattern must be integers or constants");
                return None;
            }
        };
        Some(End::Value(value))
    }

    /// A constant of the module or of a number's type; reports where there is none.
    fn pattern_constant(&mut self, path: &Path) -> Option<(Ty, Value)> {
        if let Some(known) = self.constant_path(path) {
            return Some(known);
        }
        match path.get_ident() {
            Some(ident) if self.world.consts.contains(ident) => self.world.constant(ident),
            _ if self.world.is_refused(&path.segments[0].ident) => None,
            _ => {
                let text = sketch(path);
                self.error(path, format!("no constant or variant `{text}` here"));
                None
            }
        }
    }

    fn path_pattern(&mut self, path: &Path, ty: &Type) -> PatternNode {
        let Some((id, variant)) = self.variant_named(path) else {
            let owner = path.segments.first().and_then(|segment| self.owner_named(&segment.ident));
            if let Some(Named::Enum(id)) = owner {
                let (name, there_are) = (&self.world.enums[id].ident, variant_names(&self.world.enums[id]));
                let last = &path.segments[path.segments.len() - 1].ident;
                self.error(path, format!("no variant `{last}` in `{name}`: the variants are {there_are}"));
                return wild();
            }
            let constant = self.pattern_constant(path);
            return if constant.is_some() { self.constant_pattern(constant, ty, path) } else { wild() };
        };
        self.same(&Type::Enum(id), ty, path);
        let fields = &self.world.enums[id].variants[variant].fields;
        if !fields.is_empty() {
            let text = sketch(path);
            self.error(
                path,
                format!("`{text}` has fields: write `{text} {{ {} }}`, or `{text} {{ .. }}`", field_list(fields)),
            );
        }
        PatternNode::new(move |_| Pattern::Variant { id, variant, fields: Vec::new() })
    }

    fn constant_pattern(
        &mut self,
        constant: Option<(Ty, Value)>,
        ty: &Type,
        tokens: &impl quote::ToTokens,
    ) -> PatternNode {
        let Some((own, value)) = constant else { return wild() };
        match value {
            Value::Int(value) => {
                self.same(&self.world.type_of(&own), ty, tokens);
                PatternNode::new(move |_| Pattern::Int(value))
            }
            Value::Bool(value) => {
                self.same(&Type::Bool, ty, tokens);
                PatternNode::new(move |_| Pattern::Bool(value))
            }
            Value::Float(_) => {
                self.error(tokens, "cannot match on floats: write a guard, `x if x == LIMIT => ..`");
                wild()
            }
            Value::Fields(_) | Value::Variant(..) => {
                self.error(
                    tokens,
                    "a constant in a pattern must be a number or a `bool`: write the fields, or compare in a guard",
                );
                wild()
            }
            Value::Array(_) => {
                self.error(tokens, "cannot match on arrays: compare their items");
                wild()
            }
        }
    }

    fn fields_pattern(&mut self, pattern: &PatStruct, ty: &Type, names: &mut Bindings) -> PatternNode {
        if let Some(id) = self.struct_named(&pattern.path) {
            self.same(&Type::Struct(id), ty, &pattern.path);
            let types = self.field_types(&self.world.structs[id].fields);
            let fields = self.struct_pattern_fields(id, pattern);
            let fields = self.inner_patterns(fields, &types, names);
            return PatternNode::new(move |f| Pattern::Struct { id, fields: finish_fields(fields, f) });
        }
        let Some((id, variant)) = self.variant_named(&pattern.path) else {
            self.unknown_fields_path(&pattern.path);
            pattern.fields.iter().for_each(|field| self.declare_refused_names(&field.pat));
            return wild();
        };
        self.same(&Type::Enum(id), ty, &pattern.path);
        let world = self.world;
        let declared = &world.enums[id].variants[variant].fields;
        let fields = self.named_fields(declared, pattern);
        let fields = self.inner_patterns(fields, &self.field_types(declared), names);
        PatternNode::new(move |f| Pattern::Variant { id, variant, fields: finish_fields(fields, f) })
    }

    fn field_types(&self, fields: &[Field]) -> Vec<Type> {
        fields.iter().map(|field| self.world.type_of_field(&field.ty)).collect()
    }

    fn unknown_fields_path(&mut self, path: &Path) {
        let text = sketch(path);
        let owner = path.segments.first().and_then(|segment| self.owner_named(&segment.ident));
        let message = match owner {
            Some(Named::Enum(id)) => {
                let there_are = variant_names(&self.world.enums[id]);
                format!("no variant `{text}`: `{}` has {there_are}", self.world.enums[id].ident)
            }
            _ if self.world.is_refused(&path.segments[0].ident) => return,
            _ => format!("no struct or variant `{text}` in this module"),
        };
        self.error(path, message);
    }

    pub fn struct_pattern_fields<'p>(&mut self, id: usize, pattern: &'p PatStruct) -> Vec<(usize, &'p Pat)> {
        let world = self.world;
        self.named_fields(&world.structs[id].fields, pattern)
    }

    /// The fields that a pattern names, and their patterns.
    fn named_fields<'p>(&mut self, declared: &[Field], pattern: &'p PatStruct) -> Vec<(usize, &'p Pat)> {
        let mut fields: Vec<(usize, &Pat)> = Vec::new();
        for field in &pattern.fields {
            let Some(index) = self.field_index(&field.member, declared, &sketch(&pattern.path)) else { continue };
            if fields.iter().any(|(other, _)| *other == index) {
                self.error(&field.member, "this field is named twice: remove one");
            }
            fields.push((index, &field.pat));
        }
        let missing: Vec<String> = (0..declared.len())
            .filter(|index| !fields.iter().any(|(named, _)| named == index))
            .map(|index| format!("`{}`", declared[index].ident))
            .collect();
        let misnamed = pattern.fields.iter().any(|field| matches!(field.member, Member::Unnamed(_)));
        if pattern.rest.is_none() && !missing.is_empty() && !misnamed && fields.len() == pattern.fields.len() {
            self.error(
                &pattern.path,
                format!("the pattern does not mention {}: list every field, or write `..`", missing.join(", ")),
            );
        }
        fields
    }

    fn inner_patterns(
        &mut self,
        fields: Vec<(usize, &Pat)>,
        types: &[Type],
        names: &mut Bindings,
    ) -> Vec<(usize, PatternNode)> {
        let inner = |(index, inner): (usize, &Pat)| (index, self.pattern(inner, &types[index], names));
        fields.into_iter().map(inner).collect()
    }

    fn refuse_tuple_struct(&mut self, tuple: &syn::PatTupleStruct) {
        let text = sketch(&tuple.path);
        let advice = match text.as_str() {
            "Some" | "Ok" | "Err" => format!("`{text}` holds one value: write `{text}(value)`"),
            "Option::Some" => "write `Some(value)`".to_owned(),
            _ => match self.variant_named(&tuple.path) {
                Some((id, variant)) if !self.world.enums[id].variants[variant].fields.is_empty() => {
                    let fields = &self.world.enums[id].variants[variant].fields;
                    let fields = match fields.len() == tuple.elems.len() {
                        true => advice::given(fields, tuple.elems.iter().map(sketch)),
                        false => field_list(fields),
                    };
                    format!("fields must be named: write `{text} {{ {fields} }}`")
                }
                Some(_) => format!("`{text}` has no fields: write `{text}`"),
                None => format!("fields must be named: write `{text} {{ value }}`"),
            },
        };
        self.error(tuple, advice);
    }
}

fn wild() -> PatternNode {
    PatternNode::new(|_| Pattern::Wild)
}

/// Returns the type and the variant that `Some`, `Ok` or `Err` names.
fn builtin_variant(path: &Path) -> Option<(BuiltinType, usize)> {
    match path.get_ident()?.to_string().as_str() {
        "Some" => Some((BuiltinType::Option, 1)),
        "Ok" => Some((BuiltinType::Result, 0)),
        "Err" => Some((BuiltinType::Result, 1)),
        _ => None,
    }
}

/// Where a tuple's pattern has `..`.
fn rest(tuple: &syn::PatTuple) -> Option<usize> {
    tuple.elems.iter().position(|item| matches!(item, Pat::Rest(_)))
}

/// The items of a tuple of `count` that a pattern names, and their patterns.
pub fn items_of(tuple: &syn::PatTuple, count: usize) -> Vec<(usize, &Pat)> {
    let place = |index: usize| match rest(tuple) {
        Some(at) if index > at => (index + count).saturating_sub(tuple.elems.len()),
        _ => index,
    };
    let named = tuple.elems.iter().enumerate().filter(|(_, item)| !matches!(item, Pat::Rest(_)));
    named.map(|(index, item)| (place(index), item)).filter(|(index, _)| *index < count).collect()
}

fn finish_fields(fields: Vec<(usize, PatternNode)>, f: &mut Finish) -> Vec<(usize, Pattern)> {
    fields.into_iter().map(|(index, inner)| (index, inner.finish(f))).collect()
}

fn check_fits(f: &mut Finish, value: i128, ty: &Type, at: At) {
    if let Ty::Int(int) = f.ty(ty, at) {
        let (low, high) = int.limits();
        if !(low..=high).contains(&value) {
            let name = int.name();
            f.world.errors.at(&at, format!("{value} does not fit `{name}`, whose range is {low} to {high}"));
        }
    }
}

fn finish_range(f: &mut Finish, (low, high): (End, End), exclusive: bool, ty: &Type, at: At) -> Pattern {
    let Ty::Int(int) = f.ty(ty, at) else { return Pattern::Wild };
    let (smallest, largest) = int.limits();
    let low = match low {
        End::Value(value) => value,
        End::Open => smallest,
    };
    let (high, written_high) = match high {
        End::Value(value) if exclusive => (value - 1, value),
        End::Value(value) => (value, value),
        End::Open => (largest, largest),
    };
    check_fits(f, low, ty, at);
    check_fits(f, written_high, ty, at);
    if low > high {
        f.world.errors.at(&at, "this range is empty: write the smaller end first");
    }
    Pattern::Range { low, high }
}
