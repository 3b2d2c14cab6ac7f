//! Validates and encodes values, as `Plain::read` and `Plain::write` do.

use cranelift_codegen::ir::condcodes::IntCC;
use cranelift_codegen::ir::types::{I32, I64};
use cranelift_codegen::ir::{Block, InstBuilder};

use super::builder::Builder;
use super::memory::Address;
use super::shape::{Kind, Shape};
use super::unit::Routine;
use super::values::Val;

/// A shape with more scalars gets separate routines, so that the code is not repeated at each use.
const INLINE_SCALARS_MAX: u32 = 32;

impl Builder<'_, '_> {
    /// Jumps to `invalid` unless the bytes are a value.
    pub fn validate(&mut self, at: Address, shape: &Shape, invalid: Block) {
        if shape.can_be_invalid && shape.scalars > INLINE_SCALARS_MAX && !has_only_a_tag_to_check(shape) {
            let pointer = self.pointer(at);
            let is_valid = self.call_routine(Routine::Validate(shape.number), &[pointer], &[I64])[0];
            self.require(is_valid, invalid);
        } else if shape.can_be_invalid {
            self.validate_parts(at, shape, invalid);
        }
    }

    fn validate_parts(&mut self, at: Address, shape: &Shape, invalid: Block) {
        let fields = |this: &mut Self, variant: usize| {
            shape.members(variant).iter().for_each(|field| this.validate(at.plus(field.offset), &field.shape, invalid));
        };
        let mut below = |of, count: u32| {
            let value = self.load(of, at);
            let is_below = self.b.ins().icmp_imm_u(IntCC::UnsignedLessThan, value, i64::from(count));
            self.require(is_below, invalid);
            value
        };
        match &shape.kind {
            Kind::Scalar(of, count) => {
                below(*of, count.expect("any other scalar is valid"));
            }
            Kind::Struct(_) => fields(self, 0),
            Kind::Array(item, length) => self.each_item(item, *length, |this, offset| {
                let at = this.shifted(at, offset);
                this.validate(at, item, invalid);
            }),
            Kind::Enum(variants) => {
                let tag = below(I32, variants.len() as u32);
                let is_checked = |variant: &usize| variants[*variant].iter().any(|field| field.shape.can_be_invalid);
                let checked: Vec<usize> = (0..variants.len()).filter(is_checked).collect();
                self.each_variant(tag, &checked, fields);
            }
        }
    }

    /// Generates `(bytes) -> bool`.
    pub fn validate_routine(&mut self, shape: usize) {
        let ([at], shape) = (self.begin_with_words(&[I64]), self.unit.shapes.numbered(shape));
        self.returning_validity(|this, invalid| this.validate_parts(Address::of(at), &shape, invalid));
    }

    /// Returns 1 after the code of `check`, and 0 if that jumps to its block.
    pub fn returning_validity(&mut self, check: impl FnOnce(&mut Self, Block)) {
        let invalid = self.cold_block();
        check(self, invalid);
        self.return_word(1);
        self.b.switch_to_block(invalid);
        self.return_word(0);
    }

    /// Writes the scalars of a value, with canonical NaNs. The memory must be zeroed, unless the value lies in memory itself.
    pub fn encode(&mut self, to: Address, value: &Val, shape: &Shape) {
        match (shape.scalar(), value.address()) {
            _ if matches!(value, Val::Zero) => {}
            (Some(of), _) => {
                let value = self.scalar(value, of);
                let bits = if of.is_float() { self.canonical_bits(value) } else { value };
                self.store(bits, to);
            }
            (None, Some(from)) if shape.is_dense => self.copy(to, from, shape.bytes),
            (None, Some(from)) if shape.scalars > INLINE_SCALARS_MAX => {
                let arguments = [self.pointer(to), self.pointer(from)];
                self.call_routine(Routine::Encode(shape.number), &arguments, &[]);
            }
            (None, _) => self.write_parts(to, value, shape, Self::encode),
        }
    }

    /// Generates `(to, value)`.
    pub fn encode_routine(&mut self, shape: usize) {
        let ([to, from], shape) = (self.begin_with_words(&[]), self.unit.shapes.numbered(shape));
        self.write_parts(Address::of(to), &Val::At(Address::of(from)), &shape, Self::encode);
        self.b.ins().return_(&[]);
    }
}

fn has_only_a_tag_to_check(shape: &Shape) -> bool {
    matches!(&shape.kind, Kind::Enum(variants) if variants.iter().flatten().all(|field| !field.shape.can_be_invalid))
}
