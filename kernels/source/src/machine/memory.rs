//! Addresses, and the instructions that load, store, copy and compare bytes.

use cranelift_codegen::ir::condcodes::IntCC;
use cranelift_codegen::ir::types::{I8, I8X16, I16, I32, I64};
use cranelift_codegen::ir::{InstBuilder, MemFlagsData, StackSlot, StackSlotData, StackSlotKind, Type, Value};
use ringhold_actor::untyped::Service;

use super::builder::{Builder, ins};
use super::shape::Shape;
use super::unit::Symbol;

/// Encoded states are not aligned, so no access claims to be.
const FLAGS: MemFlagsData = MemFlagsData::new().with_notrap();
/// More bytes are copied, zeroed or compared by a service.
const INLINE_BYTES_MAX: u32 = 128;
/// A loop over this many scalars is unrolled.
const UNROLLED_MAX: u32 = 8;

#[derive(Clone, Copy)]
pub struct Address {
    pub base: Base,
    offset: i32,
}

#[derive(Clone, Copy)]
pub enum Base {
    Slot(StackSlot),
    Pointer(Value),
    /// Read-only bytes of the image.
    Constant(Symbol),
}

/// The offset of an array's item.
#[derive(Clone, Copy)]
pub enum Offset {
    Known(u32),
    Computed(Value),
}

impl Address {
    pub fn of(pointer: Value) -> Address {
        Address { base: Base::Pointer(pointer), offset: 0 }
    }

    pub fn plus(self, bytes: u32) -> Address {
        Address { offset: self.offset + bytes as i32, ..self }
    }
}

/// Divides bytes into the fewest pieces of these types, and returns their offsets.
fn pieces(bytes: u32, types: &[Type]) -> Vec<(u32, Type)> {
    let (mut pieces, mut offset) = (Vec::new(), 0);
    for of in types {
        while offset + of.bytes() <= bytes {
            pieces.push((offset, *of));
            offset += of.bytes();
        }
    }
    pieces
}

impl Builder<'_, '_> {
    /// Reserves uninitialized bytes on the stack, aligned to eight. They are never used for anything else.
    pub fn slot(&mut self, bytes: u32) -> Address {
        let slot = self.b.create_sized_stack_slot(StackSlotData::new(StackSlotKind::ExplicitSlot, bytes, 3));
        Address { base: Base::Slot(slot), offset: 0 }
    }

    pub fn constant(&mut self, bytes: Vec<u8>) -> Address {
        Address { base: Base::Constant(self.unit.constant(bytes)), offset: 0 }
    }

    fn base(&mut self, at: Address) -> Value {
        match at.base {
            Base::Slot(slot) => self.b.ins().stack_addr(I64, slot, 0),
            Base::Pointer(pointer) => pointer,
            Base::Constant(symbol) => self.symbol(symbol),
        }
    }

    pub fn pointer(&mut self, at: Address) -> Value {
        let base = self.base(at);
        if at.offset == 0 { base } else { self.b.ins().iadd_imm_s(base, i64::from(at.offset)) }
    }

    pub fn shifted(&mut self, at: Address, by: Offset) -> Address {
        match by {
            Offset::Known(bytes) => at.plus(bytes),
            Offset::Computed(bytes) => Address { base: Base::Pointer(ins!(self.iadd(self.base(at), bytes))), ..at },
        }
    }

    pub fn load(&mut self, of: Type, at: Address) -> Value {
        let base = self.base(at);
        self.b.ins().load(of, FLAGS, base, at.offset)
    }

    pub fn store(&mut self, value: Value, at: Address) {
        let base = self.base(at);
        self.b.ins().store(FLAGS, value, base, at.offset);
    }

    /// The two ranges must be the same, or apart.
    pub fn copy(&mut self, to: Address, from: Address, bytes: u32) {
        if bytes > INLINE_BYTES_MAX {
            let arguments = [self.pointer(to), self.pointer(from), self.word(bytes as usize)];
            return self.call(Service::Copy, &arguments);
        }
        for (offset, of) in pieces(bytes, &[I8X16, I64, I32, I16, I8]) {
            let piece = self.load(of, from.plus(offset));
            self.store(piece, to.plus(offset));
        }
    }

    pub fn fill_with_zeros(&mut self, to: Address, bytes: u32) {
        if bytes > INLINE_BYTES_MAX {
            let arguments = [self.pointer(to), self.word(bytes as usize)];
            return self.call(Service::Zero, &arguments);
        }
        for (offset, of) in pieces(bytes, &[I64, I32, I16, I8]) {
            let zero = self.zero(of);
            self.store(zero, to.plus(offset));
        }
    }

    pub fn has_equal_bytes(&mut self, a: Address, b: Address, bytes: u32) -> Value {
        if bytes > INLINE_BYTES_MAX {
            let arguments = [self.pointer(a), self.pointer(b), self.word(bytes as usize)];
            return ins!(self.ireduce(I8, self.call_for(I64, Service::Equal, &arguments)));
        }
        let mut is_equal = self.int(I8, 1);
        for (offset, of) in pieces(bytes, &[I64, I32, I16, I8]) {
            let same = ins!(self.icmp(IntCC::Equal, self.load(of, a.plus(offset)), self.load(of, b.plus(offset))));
            is_equal = self.b.ins().band(is_equal, same);
        }
        is_equal
    }

    /// Runs the code that `each` generates for every item of an array.
    pub fn each_item(&mut self, item: &Shape, length: u32, mut each: impl FnMut(&mut Self, Offset)) {
        if item.bytes == 0 || length == 0 {
            return;
        }
        if item.scalar().is_some() && length <= UNROLLED_MAX {
            return (0..length).for_each(|index| each(self, Offset::Known(index * item.bytes)));
        }
        let (counter, head, start) = (self.b.declare_var(I64), self.b.create_block(), self.word(0));
        self.b.def_var(counter, start);
        self.enter(head);
        let offset = self.b.use_var(counter);
        each(self, Offset::Computed(offset));
        let next = self.b.ins().iadd_imm_u(offset, i64::from(item.bytes));
        self.b.def_var(counter, next);
        let is_done = self.b.ins().icmp_imm_u(IntCC::Equal, next, i64::from(item.bytes * length));
        self.require(is_done, head);
    }
}
