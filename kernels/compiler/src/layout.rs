//! The C layout of the types of a module.
//!
//! A struct is `#[repr(C)]`. An enum is a u32 tag at 0 and, where a variant has fields, the union of the variants' structs after it
//! (`#[repr(C, u32)]`). Both back ends emit assertions that their compilers agree with these numbers.

use crate::ir::{BuiltinType, Enum, Field, Float, Int, Module, Struct, Ty};

/// Provides the definitions of a module's types.
pub trait Types {
    fn structure(&self, id: usize) -> &Struct;
    fn enumeration(&self, id: usize) -> &Enum;
}

impl Types for Module {
    fn structure(&self, id: usize) -> &Struct {
        &self.structs[id]
    }

    fn enumeration(&self, id: usize) -> &Enum {
        &self.enums[id]
    }
}

/// Sizes and offsets are bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    pub size: u64,
    pub align: u64,
}

/// The layout of a struct, or of one variant of an enum.
pub struct Fields {
    /// From the start of the struct or of the enum.
    pub offsets: Vec<u64>,
    pub layout: Layout,
}

pub const TAG_BYTES: u64 = 4;

pub fn of(module: &impl Types, ty: &Ty) -> Layout {
    let scalar = |bytes| Layout { size: bytes, align: bytes };
    match ty {
        Ty::Unit | Ty::Never => Layout { size: 0, align: 1 },
        Ty::Bool => scalar(1),
        Ty::Int(Int::I8 | Int::U8) => scalar(1),
        Ty::Int(Int::I16 | Int::U16) => scalar(2),
        Ty::Int(Int::I32 | Int::U32) | Ty::Float(Float::F32) => scalar(4),
        Ty::Int(Int::I64 | Int::U64) | Ty::Float(Float::F64) => scalar(8),
        Ty::ActorId | Ty::Asker(_) | Ty::Timer => Layout { size: 16, align: 8 },
        Ty::Array(item, length) => {
            let item = of(module, item);
            Layout { size: item.size * u64::from(*length), align: item.align }
        }
        Ty::Struct(id) => struct_fields(module, *id).layout,
        Ty::Enum(id) => enum_layout(module, *id),
        Ty::Ref(..) => scalar(8),
        Ty::ForeignMessage(_) => unreachable!("a foreign message is never a field"),
    }
}

/// Returns whether Rust lays the type out as C does. Rust chooses the layout of its built-in types.
pub fn is_c(module: &impl Types, ty: &Ty) -> bool {
    let all = |fields: &[Field]| fields.iter().all(|field| is_c(module, &field.ty));
    match ty {
        Ty::Array(item, _) => is_c(module, item),
        Ty::Struct(id) => module.structure(*id).made != Some(BuiltinType::Tuple) && all(&module.structure(*id).fields),
        Ty::Enum(id) => {
            let definition = module.enumeration(*id);
            definition.made.is_none() && definition.variants.iter().all(|variant| all(&variant.fields))
        }
        _ => true,
    }
}

/// Whether it can hold the right to answer an ask, or a timer, which is looked for in the same way.
pub fn has_askers(module: &impl Types, ty: &Ty) -> bool {
    holds(module, ty, &|ty| matches!(ty, Ty::Asker(_) | Ty::Timer))
}

/// Returns whether it is or holds a reference, and so is not plain data.
pub fn has_references(module: &impl Types, ty: &Ty) -> bool {
    holds(module, ty, &|ty| matches!(ty, Ty::Ref(..)))
}

/// Returns which of the types that grow this is.
pub fn growing(module: &impl Types, ty: &Ty) -> Option<BuiltinType> {
    if let Ty::Struct(id) = ty { module.structure(*id).made.filter(|made| made.grows()) } else { None }
}

/// Returns whether it is or holds a type that grows.
pub fn grows(module: &impl Types, ty: &Ty) -> bool {
    holds(module, ty, &|ty| growing(module, ty).is_some())
}

/// Returns how many askers and timers a value can hold at a time.
pub fn askers_max(module: &Module, ty: &Ty) -> u64 {
    let of = |fields: &[Field]| fields.iter().map(|field| askers_max(module, &field.ty)).sum();
    match ty {
        Ty::Asker(_) | Ty::Timer => 1,
        Ty::Array(item, length) => askers_max(module, item) * u64::from(*length),
        Ty::Struct(id) => of(&module.structs[*id].fields),
        Ty::Enum(id) => module.enums[*id].variants.iter().map(|variant| of(&variant.fields)).max().unwrap_or(0),
        _ => 0,
    }
}

pub fn holds(module: &impl Types, ty: &Ty, is: &dyn Fn(&Ty) -> bool) -> bool {
    let any = |fields: &[Field]| fields.iter().any(|field| holds(module, &field.ty, is));
    match ty {
        ty if is(ty) => true,
        Ty::Array(item, _) => holds(module, item, is),
        Ty::Struct(id) => any(&module.structure(*id).fields),
        Ty::Enum(id) => module.enumeration(*id).variants.iter().any(|variant| any(&variant.fields)),
        _ => false,
    }
}

/// Returns whether a new actor's value of this type contains a default.
pub fn has_defaults(module: &impl Types, ty: &Ty) -> bool {
    match ty {
        Ty::Array(item, _) => has_defaults(module, item),
        _ => initial_fields(module, ty).iter().any(|field| field.default.is_some() || has_defaults(module, &field.ty)),
    }
}

/// Returns the fields that a new actor's value has. A collection starts empty, and an enum as its first variant.
pub fn initial_fields<'m>(module: &'m impl Types, ty: &Ty) -> &'m [Field] {
    match ty {
        Ty::Struct(id) if matches!(module.structure(*id).made, None | Some(BuiltinType::Tuple)) => {
            &module.structure(*id).fields
        }
        Ty::Enum(id) => module.enumeration(*id).variants.first().map_or(&[], |first| &first.fields),
        _ => &[],
    }
}

pub fn struct_fields(module: &impl Types, id: usize) -> Fields {
    fields(module, &module.structure(id).fields)
}

/// The fields of a variant; the layout is that of the union's member.
pub fn variant_fields(module: &impl Types, id: usize, variant: usize) -> Fields {
    let payload = payload_offset(module, id);
    let mut fields = fields(module, &module.enumeration(id).variants[variant].fields);
    fields.offsets.iter_mut().for_each(|offset| *offset += payload);
    fields
}

/// Whether any variant has fields.
pub fn has_payload(module: &impl Types, id: usize) -> bool {
    module.enumeration(id).variants.iter().any(|variant| !variant.fields.is_empty())
}

fn fields(module: &impl Types, fields: &[Field]) -> Fields {
    let mut layout = Layout { size: 0, align: 1 };
    let mut offsets = Vec::with_capacity(fields.len());
    for field in fields {
        let field = of(module, &field.ty);
        let offset = layout.size.next_multiple_of(field.align);
        offsets.push(offset);
        layout = Layout { size: offset + field.size, align: layout.align.max(field.align) };
    }
    layout.size = layout.size.next_multiple_of(layout.align);
    Fields { offsets, layout }
}

/// The union's layout: each member's struct starts at 0.
fn payload(module: &impl Types, id: usize) -> Layout {
    let members = module.enumeration(id).variants.iter().map(|variant| fields(module, &variant.fields).layout);
    let union = members.fold(Layout { size: 0, align: 1 }, |union, member| Layout {
        size: union.size.max(member.size),
        align: union.align.max(member.align),
    });
    Layout { size: union.size.next_multiple_of(union.align), align: union.align }
}

fn payload_offset(module: &impl Types, id: usize) -> u64 {
    TAG_BYTES.next_multiple_of(payload(module, id).align)
}

fn enum_layout(module: &impl Types, id: usize) -> Layout {
    let payload = payload(module, id);
    let align = payload.align.max(TAG_BYTES);
    Layout { size: (payload_offset(module, id) + payload.size).next_multiple_of(align), align }
}

/// Returns whether some message of an actor can contain a timer.
pub fn messages_have_timers(module: &Module) -> bool {
    holds(module, &Ty::Enum(module.message), &|ty| *ty == Ty::Timer)
}
