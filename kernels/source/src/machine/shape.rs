//! Types as the generated code sees them: sizes, offsets and register types, without names.

use std::collections::HashMap;
use std::rc::Rc;

use cranelift_codegen::ir::Type;
use cranelift_codegen::ir::types::{F32, F64, I8, I32, I64};
use ringhold_compiler::ir::{Field, Float, Ty};
use ringhold_compiler::layout;

use super::Actor;

/// A value with more scalars than this stays in memory.
const REGISTERS_MAX: u32 = 8;

pub struct Shape {
    /// Identifies it among the file's shapes.
    pub number: usize,
    pub bytes: u32,
    pub kind: Kind,
    /// The scalars and tags in all variants. An array's item counts once.
    pub scalars: u32,
    /// Whether it is kept in registers.
    pub is_flat: bool,
    /// Whether some bytes are not a value of it.
    pub can_be_invalid: bool,
    /// Whether it has only integers and no padding, so that it is encoded by copying.
    pub is_dense: bool,
}

pub enum Kind {
    /// A number or a reference; or a `bool` or an enum without fields, with the count of its values.
    Scalar(Type, Option<u32>),
    Array(Rc<Shape>, u32),
    /// A struct, `()`, or an `ActorId` with its key and its type.
    Struct(Vec<Member>),
    Enum(Vec<Vec<Member>>),
}

#[derive(Clone)]
pub struct Member {
    pub offset: u32,
    pub shape: Rc<Shape>,
}

impl Shape {
    pub fn scalar(&self) -> Option<Type> {
        if let Kind::Scalar(of, _) = self.kind { Some(of) } else { None }
    }

    /// Returns the fields of a struct or of an enum's variant.
    pub fn members(&self, variant: usize) -> &[Member] {
        match &self.kind {
            Kind::Struct(members) => members,
            Kind::Enum(variants) => &variants[variant],
            Kind::Scalar(..) | Kind::Array(..) => &[],
        }
    }

    /// Returns a field, or an item of an array.
    pub fn member(&self, variant: usize, index: usize) -> Member {
        match &self.kind {
            Kind::Array(item, _) => Member { offset: index as u32 * item.bytes, shape: item.clone() },
            _ => self.members(variant)[index].clone(),
        }
    }
}

/// The shapes of a file's types, each computed once.
#[derive(Default)]
pub struct Shapes {
    numbers: HashMap<(usize, Ty), usize>,
    all: Vec<Rc<Shape>>,
}

impl Shapes {
    pub fn numbered(&self, number: usize) -> Rc<Shape> {
        self.all[number].clone()
    }

    pub fn of(&mut self, actor: &Actor, ty: &Ty) -> Rc<Shape> {
        let key = (actor.index, ty.clone());
        if let Some(number) = self.numbers.get(&key) {
            return self.numbered(*number);
        }
        let bytes = layout::of(actor.module, ty).size as u32;
        let kind = self.kind(actor, ty, bytes);
        let shape = measure(self.all.len(), bytes, kind);
        self.numbers.insert(key, shape.number);
        self.all.push(Rc::new(shape));
        self.numbered(self.all.len() - 1)
    }

    fn kind(&mut self, actor: &Actor, ty: &Ty, bytes: u32) -> Kind {
        use ringhold_compiler::ir::Int::{U32, U64};
        let module = actor.module;
        match ty {
            Ty::Unit | Ty::Never => Kind::Struct(Vec::new()),
            Ty::Bool => Kind::Scalar(I8, Some(2)),
            Ty::Int(_) => Kind::Scalar(Type::int_with_byte_size(bytes as u16).expect("an integer's size"), None),
            Ty::Float(Float::F32) => Kind::Scalar(F32, None),
            Ty::Float(Float::F64) => Kind::Scalar(F64, None),
            Ty::Ref(..) => Kind::Scalar(I64, None),
            Ty::ActorId | Ty::Timer | Ty::Asker(_) => {
                let member = |(offset, int)| Member { offset, shape: self.of(actor, &Ty::Int(int)) };
                Kind::Struct([(0, U64), (8, U32)].map(member).into())
            }
            Ty::Array(item, length) => Kind::Array(self.of(actor, item), *length),
            Ty::Struct(id) => {
                Kind::Struct(self.members(actor, &module.structs[*id].fields, layout::struct_fields(module, *id)))
            }
            Ty::Enum(id) if !layout::has_payload(module, *id) => {
                Kind::Scalar(I32, Some(module.enums[*id].variants.len() as u32))
            }
            Ty::Enum(id) => {
                let variants = module.enums[*id].variants.iter().enumerate();
                let fields = |tag| layout::variant_fields(module, *id, tag);
                Kind::Enum(variants.map(|(tag, variant)| self.members(actor, &variant.fields, fields(tag))).collect())
            }
            Ty::ForeignMessage(_) => unreachable!("its shape is that of the other actor's enum"),
        }
    }

    fn members(&mut self, actor: &Actor, fields: &[Field], laid_out: layout::Fields) -> Vec<Member> {
        let member =
            |(field, offset): (&Field, u64)| Member { offset: offset as u32, shape: self.of(actor, &field.ty) };
        fields.iter().zip(laid_out.offsets).map(member).collect()
    }
}

fn measure(number: usize, bytes: u32, kind: Kind) -> Shape {
    let (own, parts): (u32, Vec<&Shape>) = match &kind {
        Kind::Scalar(..) => (1, Vec::new()),
        Kind::Array(item, _) => (0, vec![item]),
        Kind::Struct(members) => (0, members.iter().map(|member| &*member.shape).collect()),
        Kind::Enum(variants) => (1, variants.iter().flatten().map(|member| &*member.shape).collect()),
    };
    let scalars = parts.iter().fold(own, |sum, part| sum.saturating_add(part.scalars));
    let is_flat = !matches!(kind, Kind::Array(..)) && scalars <= REGISTERS_MAX && parts.iter().all(|part| part.is_flat);
    let can_be_invalid =
        matches!(kind, Kind::Scalar(_, Some(_)) | Kind::Enum(_)) || parts.iter().any(|part| part.can_be_invalid);
    let is_dense = parts.iter().all(|part| part.is_dense)
        && match &kind {
            Kind::Scalar(of, _) => of.is_int(),
            Kind::Array(..) => true,
            Kind::Struct(_) => parts.iter().map(|part| part.bytes).sum::<u32>() == bytes,
            Kind::Enum(_) => false,
        };
    Shape { number, bytes, kind, scalars, is_flat, can_be_invalid, is_dense }
}
