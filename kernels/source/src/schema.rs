//! Derives schemas from the IR. They equal those of the macro, which `Plain::describe` builds from Rust types.

use ringhold_actor::decimal::Decimal;
use ringhold_actor::id::KeyType;
use ringhold_actor::plain::Plain;
use ringhold_actor::schema::{Enum, Field, HELD, Schema, Struct, Type, Variant};
use ringhold_actor::time::{Date, Duration, Timestamp};
use ringhold_actor::uuid::Uuid;
use ringhold_compiler::ir::{self, BuiltinType, Float, Int, Module, Ty};
use ringhold_compiler::layout;
use ringhold_compiler::native::{about, plain_name};

pub fn of_actor(actor: &Module) -> Schema {
    let schema = Schema {
        name: actor.name.clone(),
        about: about(&actor.docs),
        threads_per_actor: actor.threads_per_actor,
        state: describe(actor, &Ty::Struct(actor.state)),
        message: describe(actor, &Ty::Enum(actor.message)),
        reply: describe(actor, &Ty::Enum(actor.reply)),
    };
    schema.with_key(key_type(actor.key))
}

pub fn key_type(key: ir::KeyType) -> KeyType {
    match key {
        ir::KeyType::Untyped => KeyType::Untyped,
        ir::KeyType::U64 => KeyType::U64,
        ir::KeyType::Text(capacity) => KeyType::Text(capacity),
        ir::KeyType::Uuid => KeyType::Uuid,
    }
}

/// Describes a type that a field can have.
pub fn describe(module: &Module, ty: &Ty) -> Type {
    match ty {
        Ty::Unit => <()>::describe(),
        Ty::Bool => Type::Bool,
        Ty::Int(Int::I8) => Type::I8,
        Ty::Int(Int::I16) => Type::I16,
        Ty::Int(Int::I32) => Type::I32,
        Ty::Int(Int::I64) => Type::I64,
        Ty::Int(Int::U8) => Type::U8,
        Ty::Int(Int::U16) => Type::U16,
        Ty::Int(Int::U32) => Type::U32,
        Ty::Int(Int::U64) => Type::U64,
        Ty::Float(Float::F32) => Type::F32,
        Ty::Float(Float::F64) => Type::F64,
        Ty::ActorId | Ty::Asker(_) | Ty::Timer => Type::ActorId,
        Ty::Array(item, length) => Type::Array(Box::new(describe(module, item)), *length),
        Ty::Struct(id) => structure(module, *id),
        Ty::Enum(id) => enumeration(module, *id),
        // Only the types of locals have one.
        Ty::Ref(..) => Type::U64,
        Ty::Never | Ty::ForeignMessage(_) => unreachable!("no field has this type"),
    }
}

fn structure(module: &Module, id: usize) -> Type {
    let definition = &module.structs[id];
    let layout::Fields { offsets, layout } = layout::struct_fields(module, id);
    let mut fields = fields(module, &definition.fields, offsets);
    match definition.made {
        Some(BuiltinType::Uuid) => return Uuid::describe(),
        Some(BuiltinType::Timestamp) => return Timestamp::describe(),
        Some(BuiltinType::Duration) => return Duration::describe(),
        Some(BuiltinType::Date) => return Date::describe(),
        Some(BuiltinType::Decimal) => return Decimal::describe(),
        Some(BuiltinType::Text(_) | BuiltinType::Tuple) => {
            fields.iter_mut().enumerate().for_each(|(index, field)| field.name = index.to_string());
        }
        _ => {}
    }
    let name = name(module, &Ty::Struct(id), &|_| None);
    Type::Struct(Struct { name, size: layout.size as u32, align: layout.align as u32, fields })
}

fn enumeration(module: &Module, id: usize) -> Type {
    let definition = &module.enums[id];
    let variants = definition.variants.iter().enumerate().map(|(tag, variant)| {
        let offsets =
            if variant.fields.is_empty() { Vec::new() } else { layout::variant_fields(module, id, tag).offsets };
        let mut fields = fields(module, &variant.fields, offsets);
        if definition.made.is_some() {
            fields.iter_mut().for_each(|field| field.name = HELD.into());
        }
        Variant { name: plain_name(&variant.ident), fields }
    });
    let (name, layout) = (name(module, &Ty::Enum(id), &|_| None), layout::of(module, &Ty::Enum(id)));
    Type::Enum(Enum { name, size: layout.size as u32, align: layout.align as u32, variants: variants.collect() })
}

fn fields(module: &Module, fields: &[ir::Field], offsets: Vec<u64>) -> Vec<Field> {
    let field = |(field, offset): (&ir::Field, u64)| Field {
        name: plain_name(&field.ident),
        offset: offset as u32,
        ty: describe(module, &field.ty),
        default: field.default.clone(),
    };
    fields.iter().zip(offsets).map(field).collect()
}

/// Returns a type's name as a schema has it. `rename` may give another name to the type or to any of its parts.
pub fn name(module: &Module, ty: &Ty, rename: &dyn Fn(&Ty) -> Option<String>) -> String {
    if let Some(name) = rename(ty) {
        return name;
    }
    let of = |ty: &Ty| name(module, ty, rename);
    let item = |field: &ir::Field| if let Ty::Array(item, _) = &field.ty { of(item) } else { of(&field.ty) };
    match ty {
        Ty::Array(item, length) => format!("[{}; {length}]", of(item)),
        Ty::Ref(to, _) => format!("&{}", of(to)),
        Ty::Never | Ty::ForeignMessage(_) => "_".into(),
        Ty::Struct(id) => match &module.structs[*id] {
            ir::Struct { made: None, ident, .. } => plain_name(ident),
            ir::Struct { made: Some(BuiltinType::Text(capacity)), .. } => format!("Text<{capacity}>"),
            ir::Struct { made: Some(BuiltinType::Ring(capacity)), fields, .. } => {
                format!("Ring<{}, {capacity}>", item(&fields[2]))
            }
            ir::Struct { made: Some(BuiltinType::Map(capacity)), fields, .. } => {
                format!("Map<{}, {}, {capacity}>", item(&fields[1]), item(&fields[2]))
            }
            ir::Struct { made: Some(BuiltinType::Set(capacity)), fields, .. } => {
                format!("Set<{}, {capacity}>", item(&fields[1]))
            }
            ir::Struct { made: Some(BuiltinType::String), .. } => "String".into(),
            ir::Struct { made: Some(BuiltinType::List), fields, .. } => format!("List<{}>", item(&fields[0])),
            ir::Struct { made: Some(BuiltinType::GrowingSet), fields, .. } => format!("Set<{}>", item(&fields[0])),
            ir::Struct { made: Some(BuiltinType::Dict), fields, .. } => {
                format!("Dict<{}, {}>", item(&fields[0]), item(&fields[1]))
            }
            ir::Struct { made: Some(BuiltinType::Tuple), fields, .. } => {
                format!("({})", fields.iter().map(|field| of(&field.ty)).collect::<Vec<_>>().join(", "))
            }
            _ => describe(module, ty).name(),
        },
        Ty::Enum(id) => {
            let ir::Enum { made, ident, variants, .. } = &module.enums[*id];
            let held = |variant: usize| of(variants[variant].fields.first().map_or(&Ty::Unit, |field| &field.ty));
            match made {
                None => plain_name(ident),
                Some(BuiltinType::Option) => format!("Option<{}>", held(1)),
                Some(_) => format!("Result<{}, {}>", held(0), held(1)),
            }
        }
        scalar => describe(module, scalar).name(),
    }
}
