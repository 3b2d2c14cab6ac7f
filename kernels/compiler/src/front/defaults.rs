//! Encodes the values of `#[default(..)]`.
//!
//! A default is a constant expression. In it, a collection is written as an array, and a `Decimal` or a `Uuid` may be written as text.

use std::collections::HashSet;

use syn::punctuated::Punctuated;
use syn::{Expr, ExprLit, ExprStruct, Fields, Lit, Member, Token};

use super::consts::Value;
use super::decimals;
use super::items::Declared;
use super::world::{Named, World};
use crate::ir::{BuiltinType, Field, Float, Ty};
use crate::layout::{self, Types};

/// A state's limit. A larger field is refused later.
const BYTES_MAX: u64 = 16 << 20;
const TOO_LARGE: &str = "a field with a default can take at most 16 MiB: make it smaller";

/// Gives the fields of all declared types their defaults.
pub fn declare(world: &mut World, declared: &Declared) {
    // A type may contain itself.
    if world.errors.count() > 0 {
        return;
    }
    for item in &declared.structs {
        if let Some(&Named::Struct(id)) = world.types.get(&item.ident.to_string()) {
            let defaults = encode_all(world, &item.fields, &world.structs[id].fields);
            assign(&mut world.structs[id].fields, defaults);
        }
    }
    for item in &declared.enums {
        if let Some(&Named::Enum(id)) = world.types.get(&item.ident.to_string()) {
            for (tag, variant) in item.variants.iter().enumerate() {
                let defaults = encode_all(world, &variant.fields, &world.enums[id].variants[tag].fields);
                assign(&mut world.enums[id].variants[tag].fields, defaults);
            }
        }
    }
}

fn assign(fields: &mut [Field], defaults: Vec<Option<Vec<u8>>>) {
    for (field, default) in fields.iter_mut().zip(defaults) {
        field.default = default;
    }
}

fn encode_all(world: &World, written: &Fields, fields: &[Field]) -> Vec<Option<Vec<u8>>> {
    written.iter().zip(fields).map(|(written, field)| encode(world, written, &field.ty)).collect()
}

fn encode(world: &World, field: &syn::Field, ty: &Ty) -> Option<Vec<u8>> {
    let mut attributes = field.attrs.iter().filter(|attr| attr.path().is_ident("default"));
    let attribute = attributes.next()?;
    let mut encoder = Encoder::new(world, ty);
    if let Some(second) = attributes.next() {
        encoder.refuse(second, "the field has two defaults: remove one")?;
    }
    let Ok(value) = attribute.parse_args::<Expr>() else {
        return encoder.refuse(attribute, "write the default in parentheses, as in `#[default(500)]`").and(None);
    };
    if layout::of(world, ty).size > BYTES_MAX {
        encoder.refuse(attribute, TOO_LARGE)?;
    }
    encoder.expr(&value, ty, 0)?;
    if layout::grows(world, ty) {
        encoder.bytes.resize(encoder.end as usize, 0);
    }
    Some(encoder.bytes)
}

/// Its functions return `None` after reporting an error.
struct Encoder<'w, 'a> {
    world: &'w World<'a>,
    /// It ends with the last byte that is not zero.
    bytes: Vec<u8>,
    /// The size of the value with its tail.
    end: u64,
}

impl<'w, 'a> Encoder<'w, 'a> {
    fn new(world: &'w World<'a>, ty: &Ty) -> Encoder<'w, 'a> {
        Encoder { world, bytes: Vec::new(), end: layout::of(world, ty).size }
    }

    /// Gives the handle at `at` a buffer for `len` items of these sizes, and returns the offset of each column.
    fn allocate(&mut self, e: &Expr, at: u64, len: u64, widths: &[u64]) -> Option<Vec<u64>> {
        if len > 0 {
            self.put(at, [self.end - at, len | len << u32::BITS].map(u64::to_le_bytes).as_flattened());
        }
        let start = self.end;
        let mut columns = Vec::new();
        for width in widths {
            columns.push(start + (self.end - start).next_multiple_of(8));
            self.end = columns[columns.len() - 1] + len * width;
        }
        if self.end > BYTES_MAX { self.refuse(e, TOO_LARGE).and(None) } else { Some(columns) }
    }

    fn refuse(&self, at: &impl quote::ToTokens, message: &str) -> Option<()> {
        self.world.errors.at(&at.to_token_stream(), message);
        None
    }

    fn put(&mut self, at: u64, bytes: &[u8]) {
        if let Some(last) = bytes.iter().rposition(|byte| *byte != 0) {
            let range = at as usize..at as usize + last + 1;
            self.bytes.resize(self.bytes.len().max(range.end), 0);
            self.bytes[range].copy_from_slice(&bytes[..=last]);
        }
    }

    fn get(&self, at: u64, ty: &Ty) -> Vec<u8> {
        let range = at..at + layout::of(self.world, ty).size;
        range.map(|at| self.bytes.get(at as usize).copied().unwrap_or(0)).collect()
    }

    /// Takes an expression apart as far as its type has parts with a notation of their own, and evaluates the rest as a constant.
    fn expr(&mut self, e: &Expr, ty: &Ty, at: u64) -> Option<()> {
        use BuiltinType::{Decimal, Dict, GrowingSet, List, Map, Ring, Set, String, Tuple, Uuid};
        let world = self.world;
        let made = |ty: &Ty| if let Ty::Struct(id) = ty { world.structure(*id).made } else { None };
        let grows = layout::grows(world, ty);
        if !grows
            && !layout::holds(world, ty, &|ty| matches!(made(ty), Some(Ring(_) | Map(_) | Set(_) | Decimal | Uuid)))
        {
            return self.constant(e, ty, at);
        }
        match (e, ty, made(ty)) {
            (Expr::Lit(ExprLit { lit: Lit::Str(text), .. }), _, Some(Decimal)) => {
                match decimals::parse(&text.value()) {
                    Some(words) => self.put(at, words.map(u64::to_le_bytes).as_flattened()),
                    None => self.refuse(e, "invalid decimal: write up to 28 digits, as in \"12.50\"")?,
                }
            }
            (Expr::Lit(ExprLit { lit: Lit::Str(text), .. }), _, Some(Uuid)) if is_uuid(&text.value()) => {
                self.put(at, text.value().to_lowercase().as_bytes());
            }
            (_, _, Some(Uuid)) => {
                self.refuse(e, "write a UUID as text, as in \"123e4567-e89b-12d3-a456-426614174000\"")?
            }
            (Expr::Lit(ExprLit { lit: Lit::Str(text), .. }), _, Some(String)) => {
                let start = self.allocate(e, at, text.value().len() as u64, &[1])?[0];
                self.put(start, text.value().as_bytes());
            }
            (_, _, Some(String)) => self.refuse(e, "write the default of a `String` as a literal, as in \"EUR\"")?,
            (Expr::Array(array), Ty::Struct(id), Some(Ring(_) | Set(_) | Map(_) | List | Dict | GrowingSet)) => {
                self.collection(e, array, *id, at)?;
            }
            (_, _, Some(Ring(_) | Set(_) | Map(_) | List | Dict | GrowingSet)) => {
                self.refuse(
                    e,
                    "write a collection's default as an array: `[]`, `[1, 2]`, or `[(key, value)]` for a map",
                )?;
            }
            (Expr::Array(array), Ty::Array(item, length), _) if array.elems.len() == *length as usize => {
                let size = layout::of(world, item).size;
                (0..).zip(&array.elems).try_for_each(|(index, e)| self.expr(e, item, at + index * size))?;
            }
            (Expr::Repeat(repeat), Ty::Array(item, length), _) if grows && world.length(&repeat.len)? == *length => {
                let size = layout::of(world, item).size;
                (0..u64::from(*length)).try_for_each(|index| self.expr(&repeat.expr, item, at + index * size))?;
            }
            (Expr::Repeat(repeat), Ty::Array(item, length), _) if world.length(&repeat.len)? == *length => {
                self.expr(&repeat.expr, item, at)?;
                let first = self.get(at, item);
                (1..u64::from(*length)).for_each(|index| self.put(at + index * first.len() as u64, &first));
            }
            (Expr::Tuple(tuple), Ty::Struct(id), Some(Tuple))
                if tuple.elems.len() == world.structure(*id).fields.len() =>
            {
                self.positional(&tuple.elems, &world.structure(*id).fields, &layout::struct_fields(world, *id), at)?;
            }
            (Expr::Struct(literal), Ty::Struct(id), None) if literal.path.is_ident(&world.structure(*id).ident) => {
                self.named(literal, &world.structure(*id).fields, &layout::struct_fields(world, *id), at)?;
            }
            (Expr::Struct(_) | Expr::Call(_), Ty::Enum(id), _) => self.variant(e, *id, at)?,
            _ => self.constant(e, ty, at)?,
        }
        Some(())
    }

    fn collection(&mut self, e: &Expr, array: &syn::ExprArray, id: usize, at: u64) -> Option<()> {
        let (of, offsets) = (self.world.structure(id), layout::struct_fields(self.world, id).offsets);
        let columns = of.fields.iter().zip(&offsets).filter_map(|(field, offset)| match &field.ty {
            Ty::Array(item, capacity) => Some((&**item, at + offset, *capacity as usize)),
            _ => None,
        });
        let mut columns: Vec<_> = columns.collect();
        let (len, capacity) = (array.elems.len(), columns[0].2);
        if of.made.is_some_and(BuiltinType::grows) {
            let widths: Vec<u64> = columns.iter().map(|(item, ..)| layout::of(self.world, item).size).collect();
            for (column, start) in columns.iter_mut().zip(self.allocate(e, at, len as u64, &widths)?) {
                column.1 = start;
            }
        } else if len > capacity {
            return self.refuse(array, &format!("the default has more than {capacity} entries: raise the capacity"));
        } else {
            // The length precedes the columns.
            self.put(at + offsets[offsets.len() - columns.len() - 1], &(len as u32).to_le_bytes());
        }
        let mut keys = HashSet::new();
        for (slot, entry) in (0..).zip(&array.elems) {
            let cells = match entry {
                _ if columns.len() == 1 => vec![entry],
                Expr::Tuple(pair) if pair.elems.len() == 2 => pair.elems.iter().collect(),
                _ => return self.refuse(entry, "write an entry of a map as `(key, value)`"),
            };
            for (column, (cell, (item, start, _))) in cells.into_iter().zip(&columns).enumerate() {
                let at = start + slot * layout::of(self.world, item).size;
                self.expr(cell, item, at)?;
                if column == 0 && !matches!(of.made, Some(BuiltinType::Ring(_) | BuiltinType::List)) {
                    let mut key = Encoder::new(self.world, item);
                    key.expr(cell, item, 0)?;
                    if !keys.insert(key.bytes) {
                        return self.refuse(cell, "the default has this key twice: remove one");
                    }
                }
            }
        }
        Some(())
    }

    fn variant(&mut self, e: &Expr, id: usize, at: u64) -> Option<()> {
        let (world, of) = (self.world, self.world.enumeration(id));
        let find = |path: &syn::Path| {
            let names: Vec<_> = path.segments.iter().map(|segment| &segment.ident).collect();
            let is_named = |name| if of.made.is_some() { names == [name] } else { names == [&of.ident, name] };
            let tag = of.variants.iter().position(|variant| is_named(&variant.ident))?;
            Some((tag, &of.variants[tag].fields, layout::variant_fields(world, id, tag)))
        };
        let tag = match e {
            Expr::Struct(literal) if let Some((tag, fields, offsets)) = find(&literal.path) => {
                self.named(literal, fields, &offsets, at).map(|()| tag)?
            }
            Expr::Call(call)
                if let Expr::Path(path) = &*call.func
                    && let Some((tag, fields, offsets)) = find(&path.path)
                    && of.made.is_some()
                    && call.args.len() == fields.len() =>
            {
                self.positional(&call.args, fields, &offsets, at).map(|()| tag)?
            }
            _ => return self.constant(e, &Ty::Enum(id), at),
        };
        self.put(at, &(tag as u32).to_le_bytes());
        Some(())
    }

    fn positional(
        &mut self,
        given: &Punctuated<Expr, Token![,]>,
        fields: &[Field],
        layout: &layout::Fields,
        at: u64,
    ) -> Option<()> {
        let mut parts = given.iter().zip(fields).zip(&layout.offsets);
        parts.try_for_each(|((e, field), offset)| self.expr(e, &field.ty, at + offset))
    }

    fn named(&mut self, literal: &ExprStruct, fields: &[Field], layout: &layout::Fields, at: u64) -> Option<()> {
        for (field, offset) in fields.iter().zip(&layout.offsets) {
            let given = literal.fields.iter().find(|given| given.member == Member::Named(field.ident.clone()));
            match given.filter(|_| literal.fields.len() == fields.len() && literal.rest.is_none()) {
                Some(given) => self.expr(&given.expr, &field.ty, at + offset)?,
                None => return self.refuse(&literal.path, "write each field of this default once"),
            }
        }
        Some(())
    }

    fn constant(&mut self, e: &Expr, ty: &Ty, at: u64) -> Option<()> {
        let (_, value) = self.world.fold(e, &self.world.type_of(ty))?;
        self.value(&value, ty, at);
        Some(())
    }

    fn value(&mut self, value: &Value, ty: &Ty, at: u64) {
        let world = self.world;
        let (values, fields, offsets) = match (value, ty) {
            (Value::Bool(value), _) => return self.put(at, &[u8::from(*value)]),
            (Value::Int(value), _) => return self.put(at, &value.to_le_bytes()[..layout::of(world, ty).size as usize]),
            (Value::Float(value), Ty::Float(Float::F32)) => return self.put(at, &(*value as f32).to_le_bytes()),
            (Value::Float(value), _) => return self.put(at, &value.to_le_bytes()),
            (Value::Array(items), Ty::Array(item, _)) => {
                let size = layout::of(world, item).size;
                return (0..).zip(items).for_each(|(index, value)| self.value(value, item, at + index * size));
            }
            (Value::Fields(values), Ty::Struct(id)) => {
                (values, &world.structure(*id).fields, layout::struct_fields(world, *id))
            }
            (Value::Variant(tag, values), Ty::Enum(id)) => {
                self.put(at, &(*tag as u32).to_le_bytes());
                (values, &world.enumeration(*id).variants[*tag].fields, layout::variant_fields(world, *id, *tag))
            }
            _ => unreachable!("a value is of its type"),
        };
        for ((value, field), offset) in values.iter().zip(fields).zip(offsets.offsets) {
            self.value(value, &field.ty, at + offset);
        }
    }
}

fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && text.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
}
