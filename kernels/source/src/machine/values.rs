//! Values and the places that hold them.
//!
//! A value of a flat shape is a tree of registers. Any other value is a literal whose parts lie nowhere yet, or refers to memory,
//! and is copied only when it is written somewhere. Such a reference is valid until the next write, unless it is made
//! [stable](Builder::stable).

use cranelift_codegen::ir::types::I32;
use cranelift_codegen::ir::{Block, InstBuilder, Type, Value};
use cranelift_frontend::{Switch, Variable};

use super::builder::Builder;
use super::memory::{Address, Base};
use super::shape::{Kind, Shape};

#[derive(Clone)]
pub enum Val {
    /// The value that zero bytes encode, which is also `()`.
    Zero,
    Scalar(Value),
    /// A value in memory that belongs to a place, or is constant.
    At(Address),
    /// A value in memory that nothing else refers to.
    Temporary(Address),
    /// A struct's fields, or an array's items.
    Fields(Vec<Val>),
    /// An array of equal items.
    Repeat(Box<Val>),
    /// A known variant, and its fields.
    Variant(usize, Vec<Val>),
    /// A tag, and the fields of all variants. Only the fields of the tagged variant are valid.
    Union(Value, Vec<Vec<Val>>),
}

#[derive(Clone)]
pub enum Home {
    Memory(Address),
    /// The registers of a flat local that never changes.
    Fixed(Val),
    Scalar(Variable),
    Fields(Vec<Home>),
    Union(Variable, Vec<Vec<Home>>),
}

impl Val {
    pub fn address(&self) -> Option<Address> {
        if let Val::At(at) | Val::Temporary(at) = self { Some(*at) } else { None }
    }

    /// Returns a field of a struct or of the variant that the value is assumed to have, or an item of an array.
    pub fn part(&self, shape: &Shape, variant: usize, index: usize) -> Val {
        match self {
            Val::At(at) | Val::Temporary(at) => Val::At(at.plus(shape.member(variant, index).offset)),
            Val::Variant(other, _) if *other != variant => Val::Zero,
            Val::Fields(parts) | Val::Variant(_, parts) => parts[index].clone(),
            Val::Union(_, variants) => variants[variant][index].clone(),
            Val::Repeat(item) => (**item).clone(),
            Val::Zero => Val::Zero,
            Val::Scalar(_) => unreachable!("a scalar has no parts"),
        }
    }
}

impl Builder<'_, '_> {
    pub fn new_home(&mut self, shape: &Shape) -> Home {
        let mut homes = |variant| shape.members(variant).iter().map(|member| self.new_home(&member.shape)).collect();
        match &shape.kind {
            Kind::Scalar(of, _) => Home::Scalar(self.b.declare_var(*of)),
            Kind::Struct(_) if shape.is_flat => Home::Fields(homes(0)),
            Kind::Enum(variants) if shape.is_flat => {
                let variants = (0..variants.len()).map(homes).collect();
                Home::Union(self.b.declare_var(I32), variants)
            }
            _ => Home::Memory(self.slot(shape.bytes)),
        }
    }

    /// Returns the value in a home, without loading anything from memory.
    pub fn view(&mut self, home: &Home) -> Val {
        let mut all = |homes: &Vec<Home>| homes.iter().map(|home| self.view(home)).collect();
        match home {
            Home::Memory(at) => Val::At(*at),
            Home::Fixed(value) => value.clone(),
            Home::Scalar(variable) => Val::Scalar(self.b.use_var(*variable)),
            Home::Fields(homes) => Val::Fields(all(homes)),
            Home::Union(tag, variants) => {
                let variants = variants.iter().map(all).collect();
                Val::Union(self.b.use_var(*tag), variants)
            }
        }
    }

    /// Returns the value in a home. If it is flat, it is loaded.
    pub fn read(&mut self, home: &Home, shape: &Shape) -> Val {
        match home {
            Home::Memory(at) if shape.is_flat => self.load_flat(*at, shape),
            _ => self.view(home),
        }
    }

    /// Like [`Builder::read`], for a home that is not used again.
    pub fn take(&mut self, home: &Home, shape: &Shape) -> Val {
        match self.read(home, shape) {
            // This includes `Never`, which must fit any home.
            _ if shape.bytes == 0 => Val::Zero,
            Val::At(at) => Val::Temporary(at),
            value => value,
        }
    }

    fn load_flat(&mut self, at: Address, shape: &Shape) -> Val {
        let mut fields = |variant| {
            shape.members(variant).iter().map(|member| self.load_flat(at.plus(member.offset), &member.shape)).collect()
        };
        match &shape.kind {
            Kind::Scalar(of, _) => Val::Scalar(self.load(*of, at)),
            Kind::Struct(_) => Val::Fields(fields(0)),
            Kind::Enum(variants) => {
                let variants = (0..variants.len()).map(fields).collect();
                Val::Union(self.load(I32, at), variants)
            }
            Kind::Array(..) => unreachable!("no array is flat"),
        }
    }

    /// Returns a scalar, or the tag of an enum.
    pub fn scalar(&mut self, value: &Val, of: Type) -> Value {
        match value {
            Val::Zero => self.zero(of),
            Val::Scalar(value) | Val::Union(value, _) => *value,
            Val::At(at) | Val::Temporary(at) => self.load(of, *at),
            Val::Variant(tag, _) => self.int(I32, *tag as i128),
            Val::Fields(_) | Val::Repeat(_) => unreachable!("a struct or an array is no scalar"),
        }
    }

    pub fn write(&mut self, home: &Home, value: &Val, shape: &Shape) {
        let fields = |this: &mut Self, variant: usize, homes: &[Home]| {
            for (index, (home, member)) in homes.iter().zip(shape.members(variant)).enumerate() {
                this.write(home, &value.part(shape, variant, index), &member.shape);
            }
        };
        match home {
            Home::Memory(to) => self.write_memory(*to, value, shape),
            Home::Fixed(_) => unreachable!("`Facts` found no write to it"),
            Home::Scalar(variable) => {
                let value = self.scalar(value, shape.scalar().expect("the home has this shape"));
                self.b.def_var(*variable, value);
            }
            Home::Fields(homes) => fields(self, 0, homes),
            Home::Union(variable, variants) => {
                let tag = self.scalar(value, I32);
                self.b.def_var(*variable, tag);
                variants.iter().enumerate().for_each(|(variant, homes)| fields(self, variant, homes));
            }
        }
    }

    pub fn write_memory(&mut self, to: Address, value: &Val, shape: &Shape) {
        match (value, &shape.kind) {
            (_, Kind::Scalar(of, _)) => {
                let value = self.scalar(value, *of);
                self.store(value, to);
            }
            (Val::Zero, _) => self.fill_with_zeros(to, shape.bytes),
            (Val::At(from) | Val::Temporary(from), _) => self.copy(to, *from, shape.bytes),
            _ => self.write_parts(to, value, shape, Self::write_memory),
        }
    }

    /// Writes the tag of a value, and each of its parts with `write`.
    pub fn write_parts(
        &mut self,
        to: Address,
        value: &Val,
        shape: &Shape,
        write: fn(&mut Self, Address, &Val, &Shape),
    ) {
        let parts = |this: &mut Self, variant: usize, count: usize| {
            for index in 0..count {
                let member = shape.member(variant, index);
                write(this, to.plus(member.offset), &value.part(shape, variant, index), &member.shape);
            }
        };
        match (&shape.kind, value) {
            (Kind::Array(..), Val::Fields(items)) => parts(self, 0, items.len()),
            (Kind::Array(item, length), _) => self.each_item(item, *length, |this, offset| {
                let from = value.address().map(|from| Val::At(this.shifted(from, offset)));
                let to = this.shifted(to, offset);
                write(this, to, &from.unwrap_or_else(|| value.part(shape, 0, 0)), item);
            }),
            (Kind::Enum(variants), _) => {
                let tag = self.scalar(value, I32);
                self.store(tag, to);
                if let Val::Variant(known, _) = value {
                    return parts(self, *known, variants[*known].len());
                }
                let with_fields: Vec<usize> = (0..variants.len()).filter(|of| !variants[*of].is_empty()).collect();
                self.each_variant(tag, &with_fields, |this, variant| parts(this, variant, variants[variant].len()));
            }
            _ => parts(self, 0, shape.members(0).len()),
        }
    }

    /// Runs the code that `each` generates for the variant with this tag, if it is one of `variants`.
    pub fn each_variant(&mut self, tag: Value, variants: &[usize], mut each: impl FnMut(&mut Self, usize)) {
        let (mut switch, end) = (Switch::new(), self.b.create_block());
        let blocks: Vec<(usize, Block)> = variants.iter().map(|variant| (*variant, self.b.create_block())).collect();
        blocks.iter().for_each(|(variant, block)| switch.set_entry(*variant as u128, *block));
        switch.emit(&mut self.b, tag, end);
        for (variant, block) in blocks {
            self.b.switch_to_block(block);
            each(self, variant);
            self.b.ins().jump(end, &[]);
        }
        self.b.switch_to_block(end);
    }

    /// Returns the same value in a form that no later write changes.
    pub fn stable(&mut self, value: Val, shape: &Shape) -> Val {
        let mut all = |variant: usize, parts: Vec<Val>| {
            let parts = parts.into_iter().enumerate();
            parts.map(|(index, part)| self.stable(part, &shape.member(variant, index).shape)).collect()
        };
        match value {
            Val::Fields(parts) => Val::Fields(all(0, parts)),
            Val::Variant(variant, parts) => Val::Variant(variant, all(variant, parts)),
            Val::Repeat(item) => Val::Repeat(Box::new(self.stable(*item, &shape.member(0, 0).shape))),
            Val::At(at) if shape.is_flat => self.load_flat(at, shape),
            Val::At(at) if !matches!(at.base, Base::Constant(_)) => Val::Temporary(self.spill(&value, shape)),
            // The fields of a union are registers.
            value => value,
        }
    }

    /// Returns memory with this value that nothing else refers to.
    pub fn spill(&mut self, value: &Val, shape: &Shape) -> Address {
        if let Val::Temporary(at) = value {
            return *at;
        }
        let at = self.slot(shape.bytes);
        self.write_memory(at, value, shape);
        at
    }

    /// Returns memory with this value, for reading only.
    pub fn readable(&mut self, value: &Val, shape: &Shape) -> Address {
        value.address().unwrap_or_else(|| self.spill(value, shape))
    }
}
