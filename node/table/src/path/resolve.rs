//! Follows a written path through a state's type.

use ringhold_actor::id::KeyType;
use ringhold_actor::json::{self, TypeNames};
use ringhold_actor::schema::growing::{Handle, string_at};
use ringhold_actor::schema::{Collection, Enum, Field, Shape, Struct, Type};
use ringhold_actor::suggest;
use serde_json::Value;

use super::syntax::Segment;
use super::{Kind, Literal, OWN_COLUMNS, Path, PathSyntax, Place, Slots, Source, Step};
use crate::error::{Error, excerpt};
use crate::tokens::Tokens;

impl Path {
    /// Reads a path from the next tokens.
    pub fn parse(tokens: &mut Tokens, state: &Type) -> Result<Path, Error> {
        let syntax = PathSyntax::parse(tokens)?;
        Path::resolve(&syntax, tokens, state)
    }

    pub fn resolve(syntax: &PathSyntax, tokens: &Tokens, state: &Type) -> Result<Path, Error> {
        let mut path = Path::first(syntax, state).map_err(|what| tokens.error(syntax.at, what))?;
        for (at, segment) in &syntax.rest {
            let followed = match segment {
                Segment::Member(name) => path.enter_member(name),
                Segment::Index(index) => path.enter_index(index),
            };
            followed.map_err(|what| tokens.error(*at, what))?;
        }
        Ok(path)
    }

    /// Returns the paths of the columns that a table has beside the fields.
    pub fn own_columns(state: &Type) -> impl Iterator<Item = Path> + use<> {
        let key = state.key_type();
        let text_at = state.key_at(key);
        OWN_COLUMNS.into_iter().filter_map(move |(name, source, kind)| {
            let (source, offset, kind) = match (kind, text_at) {
                (Kind::Name, Some(at)) => (Source::State, at, Kind::StoredName(key)),
                (Kind::Name, None) if key == KeyType::U64 => (source, 0, Kind::NoName),
                (Kind::Key, _) if key != KeyType::Untyped => (source, 0, Kind::Value(Type::U64)),
                (Kind::Form, _) if key != KeyType::Untyped => return None,
                (kind, _) => (source, 0, kind),
            };
            Some(Path { name: name.into(), source, place: Place { steps: Vec::new(), offset }, kind })
        })
    }

    /// Returns the paths of a state's fields.
    pub fn fields(state: &Type) -> impl Iterator<Item = Path> {
        fields_of(state).iter().map(Path::of_field)
    }

    fn of_field(field: &Field) -> Path {
        let is_shadowed = OWN_COLUMNS.iter().any(|(own, ..)| *own == field.name);
        Path {
            name: if is_shadowed { format!("`{}`", field.name) } else { field.name.clone() },
            source: Source::State,
            place: Place { steps: Vec::new(), offset: field.offset as usize },
            kind: Kind::Value(field.ty.clone()),
        }
    }

    fn first(syntax: &PathSyntax, state: &Type) -> Result<Path, String> {
        let (name, fields) = (syntax.first, fields_of(state));
        let field = fields.iter().find(|field| field.name == name).map(Path::of_field);
        let own = Path::own_columns(state).find(|own| own.name == name);
        let found = if syntax.is_backticked { field.or(own) } else { own.or(field) };
        found.ok_or_else(|| {
            let own: Vec<Path> = Path::own_columns(state).collect();
            let known = names(fields).chain(own.iter().map(|own| own.name.as_str()));
            let hint = match fields.iter().find_map(|field| nested(field, name)) {
                Some(path) => format!("did you mean `{path}`?"),
                None => suggest::hint(name, known),
            };
            format!("unknown field `{}`; {hint}", excerpt(name))
        })
    }

    fn enter_member(&mut self, name: &str) -> Result<(), String> {
        if !(name == "Some" && self.enter_option()) {
            while self.enter_option() {}
            let kind = self.kind.clone();
            match kind.shape() {
                Some(Shape::ActorId) => self.enter_actor_id(name)?,
                Some(Shape::Enum(of)) => self.enter_variant(of, name)?,
                Some(Shape::Ring(layout) | Shape::Map(layout) | Shape::Set(layout)) => {
                    if name != "len" {
                        let example = if layout.is_keyed() { "an entry, `[KEY]`" } else { "an item, `[0]`" };
                        return Err(format!("`{}` is {}: write `.len`, or {example}", self.name, kind.describe()));
                    }
                    self.place.offset += layout.len_at;
                    self.kind = Kind::Length { capacity: layout.capacity as u32 };
                }
                Some(Shape::String) if name == "len" => {
                    self.place.offset += Handle::LEN_AT;
                    self.kind = Kind::Length { capacity: u32::MAX };
                }
                Some(Shape::Tuple(items)) => self.enter_field(items, name)?,
                Some(Shape::Struct(of)) => self.enter_field(&of.fields, name)?,
                Some(Shape::Array(..)) => {
                    return Err(format!("`{0}` is an array: name an item by its position, `{0}[0]`", self.name));
                }
                _ => {
                    return Err(format!("`{}` is {}, and has no fields", self.name, kind.describe()));
                }
            }
        }
        self.name.extend([".", name]);
        Ok(())
    }

    fn enter_field(&mut self, fields: &[Field], name: &str) -> Result<(), String> {
        let Some(field) = fields.iter().find(|field| field.name == name) else {
            return Err(self.unknown("field", name, &suggest::hint(name, names(fields))));
        };
        self.enter(field.offset as usize, &field.ty);
        Ok(())
    }

    fn enter_actor_id(&mut self, name: &str) -> Result<(), String> {
        self.kind = match name {
            "key" => Kind::ActorKey,
            "type" => Kind::ActorType,
            _ => return Err(self.unknown("field", name, &suggest::hint(name, ["key", "type"]))),
        };
        self.place.push(Step::Actor);
        Ok(())
    }

    fn enter_variant(&mut self, of: &Enum, name: &str) -> Result<(), String> {
        let Some(tag) = of.variants.iter().position(|variant| variant.name == name) else {
            let hint = match of.variants.iter().find(|variant| names(&variant.fields).any(|field| field == name)) {
                Some(variant) => format!("did you mean `{}.{}.{name}`?", self.name, variant.name),
                None => suggest::hint(name, of.variants.iter().map(|variant| variant.name.as_str())),
            };
            return Err(self.unknown("variant", name, &hint));
        };
        self.place.push(Step::Variant(tag as u32));
        let variant = &of.variants[tag];
        match variant.held() {
            Some(held) => self.enter(held.offset as usize, &held.ty),
            // The offsets of a variant's fields count from the start of the enum.
            None => {
                let (name, fields) = (format!("{}::{name}", of.name), variant.fields.clone());
                self.kind = Kind::Value(Type::Struct(Struct { name, size: of.size, align: of.align, fields }));
            }
        }
        Ok(())
    }

    fn enter_index(&mut self, index: &Literal) -> Result<(), String> {
        while self.enter_option() {}
        let kind = self.kind.clone();
        let written = match kind.shape() {
            Some(Shape::Array(item, len)) => {
                let position = self.position(index, 0, len)?;
                self.enter(position as usize * item.size(), item);
                position.to_string()
            }
            Some(Shape::Tuple(items)) => {
                let position = self.position(index, 0, items.len())?;
                return self.enter_member(&position.to_string());
            }
            Some(Shape::Ring(layout) | Shape::Map(layout) | Shape::Set(layout)) => self.enter_slot(&layout, index)?,
            _ => return Err(format!("`{}` is {}, and has no items", self.name, kind.describe())),
        };
        self.name.extend(["[", &written, "]"]);
        Ok(())
    }

    /// Extends the path to an item of a ring or a set, or a value of a map. Returns the index in its standard spelling.
    fn enter_slot(&mut self, layout: &Collection, index: &Literal) -> Result<String, String> {
        let (values_at, value) = layout.columns[layout.columns.len() - 1];
        let buffer = layout.grows().then(|| layout.widths());
        let slots = Slots { len_at: layout.len_at, capacity: layout.capacity, value_bytes: value.size(), buffer };
        let (step, written) = if !layout.is_keyed() {
            let position = self.position(index, -(layout.capacity as i64), layout.capacity)?;
            (Step::Item { slots, head_at: layout.head_at, position }, position.to_string())
        } else {
            let (keys_at, key_type) = layout.columns[0];
            let (key, written) = self.map_key(key_type, index)?;
            let is_string = key_type.grows();
            let key = if is_string { string_at(&key).to_vec() } else { key };
            (Step::Entry { slots, keys_at, key, is_string }, written)
        };
        self.place.push(step);
        self.enter(values_at, value);
        Ok(written)
    }

    fn position(&self, index: &Literal, first: i64, len: usize) -> Result<i64, String> {
        let position = index.as_integer().filter(|position| (first.into()..len as i128).contains(position));
        position.map(|position| position as i64).ok_or_else(|| match len {
            0 => format!("`{}` has no items", self.name),
            _ => format!("a position in `{}` is a whole number from {first} to {}", self.name, len - 1),
        })
    }

    /// Returns the bytes of a map's key, and its standard spelling.
    fn map_key(&self, ty: &Type, index: &Literal) -> Result<(Vec<u8>, String), String> {
        let has_strings = ty.grows() && !matches!(ty.shape(), Shape::String);
        if has_strings || matches!(ty.shape(), Shape::ActorId | Shape::Tuple(_) | Shape::Struct(_)) {
            let keys = if *ty == Type::ActorId { "actor ids" } else { "compound values" };
            return Err(format!(
                "the keys of `{0}` are {keys}, which a path cannot name: use `{0}` as a whole",
                self.name
            ));
        }
        let value = match index {
            _ if let Some(flag) = index.as_bool().filter(|_| *ty == Type::Bool) => Value::Bool(flag),
            Literal::Number(number) => {
                let integer = number.whole().and_then(serde_json::Number::from_i128);
                integer.map_or_else(|| number.to_f64().into(), Value::Number)
            }
            Literal::Text(text) => text.as_str().into(),
            Literal::Word(word) => (*word).into(),
        };
        let key = json::to_bytes(ty, &value, &TypeNames::default())
            .map_err(|error| format!("this is not a key of `{}`: {error}", self.name))?;
        Ok((key, value.as_str().map_or_else(|| value.to_string(), |text| format!("'{}'", text.replace('\'', "''")))))
    }

    fn enter(&mut self, offset: usize, ty: &Type) {
        self.place.offset += offset;
        self.kind = Kind::Value(ty.clone());
    }

    fn unknown(&self, what: &str, name: &str, hint: &str) -> String {
        format!("`{}` has no {what} `{}`; {hint}", self.name, excerpt(name))
    }
}

fn fields_of(ty: &Type) -> &[Field] {
    match ty.shape() {
        Shape::Struct(of) => &of.fields,
        Shape::Tuple(items) => items,
        _ => &[],
    }
}

fn names(fields: &[Field]) -> impl Iterator<Item = &str> + Clone {
    fields.iter().map(|field| field.name.as_str())
}

/// Returns the path of a field of this name in the structs under `field`.
fn nested(field: &Field, name: &str) -> Option<String> {
    let inner = |inner: &Field| if inner.name == name { Some(name.to_owned()) } else { nested(inner, name) };
    fields_of(&field.ty).iter().find_map(inner).map(|rest| format!("{}.{rest}", field.name))
}
