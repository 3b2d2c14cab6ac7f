//! Growing texts and collections: their items, their copies, and the calls of the heap's services.

use std::mem::offset_of;

use cranelift_codegen::ir::condcodes::IntCC;
use cranelift_codegen::ir::types::{I32, I64};
use cranelift_codegen::ir::{InstBuilder, Value};
use proc_macro2::Span;
use ringhold_actor::actor::FaultKind;
use ringhold_actor::heap::Heap;
use ringhold_actor::outbox::Outbox;
use ringhold_actor::schema::growing::Handle;
use ringhold_actor::untyped::Service;
use ringhold_compiler::ir::{BuiltinType, Expr, HeapOp, Local, Ty};
use ringhold_compiler::layout;
use ringhold_compiler::native::line;

use super::builder::{Builder, ins};
use super::context::Argument;
use super::memory::Address;
use super::shape::Shape;
use super::unit::Symbol;
use super::values::Val;

/// An index into a column of a buffer, which has been evaluated and not yet checked.
#[derive(Clone, Copy)]
pub struct Item {
    pub index: Value,
    pub column: usize,
    /// The line of its fault. Without one, the item is known to exist.
    pub line: Option<u32>,
}

impl<'m> Builder<'_, 'm> {
    /// Returns the address of an item in the buffer of a handle with this shape.
    pub fn item(&mut self, handle: Address, shape: &Shape, Item { index, column, line }: Item) -> Address {
        let [len, room] = [offset_of!(Handle, len), offset_of!(Handle, room)]
            .map(|at| ins!(self.uextend(I64, self.load(I32, handle.plus(at as u32)))));
        // A dict may have entries in any of its slots, and a text that shares its bytes has no room.
        let slots = if line.is_some() { len } else { self.b.ins().umax(len, room) };
        let is_inside = self.b.ins().icmp(IntCC::UnsignedLessThan, index, slots);
        match line {
            Some(line) => self.fault_unless(is_inside, FaultKind::IndexOutOfBounds, line),
            None => self.unless(is_inside, Self::trap),
        }
        let width = |column: usize| i64::from(shape.member(0, column).shape.member(0, 0).shape.bytes);
        let mut start = self.load(I64, handle.plus(offset_of!(Handle, at) as u32));
        if column > 0 {
            // As `Widths::column_at`.
            let keys_end = ins!(self.iadd_imm_u(self.b.ins().imul_imm_u(room, width(0)), 7));
            start = ins!(self.iadd(start, ins!(self.band(keys_end, self.int(I64, !7)))));
        }
        Address::of(ins!(self.iadd(start, self.b.ins().imul_imm_u(index, width(column)))))
    }

    /// Calls a service that returns a `RunResult` without a line.
    pub fn call_or_fault(&mut self, service: Service, arguments: &[Value], at: Span) {
        let result = self.call_for(I64, service, arguments);
        if self.actor.module.grows_at.is_some() {
            let line = self.actor.module.reported_line(line(at));
            let is_done = self.b.ins().icmp_imm_u(IntCC::Equal, result, 0);
            self.unless(is_done, |this| {
                let result = ins!(this.bor(result, this.word((line as usize) << 8)));
                this.fail(result);
            });
        }
    }

    /// Returns the arguments by which a service finds the plan of a type.
    fn plan_of(&mut self, ty: &Ty) -> [Value; 2] {
        [self.symbol(Symbol::Layout(self.actor.index)), self.word(self.actor.heap.position(ty))]
    }

    fn copy_buffers(&mut self, value: Address, ty: &Ty, at: Span) {
        let ([layout, plan], outbox) = (self.plan_of(ty), self.argument(Argument::Outbox));
        let value = self.pointer(value);
        self.call_or_fault(Service::CopyBuffers, &[outbox, layout, plan, value], at);
    }

    /// Returns a copy of a value that has its own buffers.
    pub fn deep_copy(&mut self, value: &Val, ty: &Ty, at: Span) -> Val {
        let shape = self.shape(ty);
        let copy = self.spill(value, &shape);
        self.copy_buffers(copy, ty, at);
        Val::Temporary(copy)
    }

    /// Gives a local that was just bound its own buffers, if it needs them.
    pub fn own_buffers(&mut self, local: Local) {
        let info = &self.scope().function.locals[local.0];
        if self.actor.heap.copies_local(info) {
            let home = self.home_of(local).address();
            self.copy_buffers(home, &info.ty, info.ident.span());
        }
    }

    /// Returns how much the run has allocated.
    pub fn heap_used(&mut self) -> Value {
        let outbox = Address::of(self.argument(Argument::Outbox));
        self.load(I64, outbox.plus((offset_of!(Outbox, heap) + Heap::USED_AT) as u32))
    }

    /// Frees everything that was allocated since [`Builder::heap_used`] gave this mark.
    pub fn release(&mut self, mark: Option<Value>) {
        let Some(mark) = mark else { return };
        let has_garbage = ins!(self.icmp(IntCC::NotEqual, self.heap_used(), mark));
        let end = self.b.create_block();
        self.require(has_garbage, end);
        let outbox = self.argument(Argument::Outbox);
        self.call(Service::Release, &[outbox, mark]);
        self.enter(end);
    }

    pub fn heap_operation(&mut self, op: HeapOp, arguments: &'m [Expr], at: Span) -> Option<Val> {
        let [target, other] = arguments else { return self.expr(&arguments[0]) };
        let (first, second) = (self.number(target)?, self.number(other)?);
        let second = if self.type_of(second) == I64 { second } else { self.b.ins().uextend(I64, second) };
        let outbox = self.argument(Argument::Outbox);
        let [layout, plan] = self.plan_of(referent(target));
        let found = match op {
            HeapOp::Insert | HeapOp::Add => {
                let service = if op == HeapOp::Add { Service::Add } else { Service::Insert };
                self.call_or_fault(service, &[outbox, layout, plan, first, second], at);
                return Some(Val::Zero);
            }
            HeapOp::Remove => {
                self.call(Service::Remove, &[outbox, layout, plan, first, second]);
                return Some(Val::Zero);
            }
            HeapOp::Append => {
                let capacity = self.capacity_of(other);
                self.call_or_fault(Service::Append, &[outbox, first, second, capacity], at);
                return Some(Val::Zero);
            }
            HeapOp::Find => self.call_for(I64, Service::Find, &[layout, plan, first, second]),
            HeapOp::SlotAt => self.call_for(I64, Service::SlotAt, &[layout, plan, first, second]),
            HeapOp::PositionOf => self.call_for(I64, Service::PositionOf, &[layout, plan, first, second]),
            HeapOp::Characters => self.call_for(I64, Service::Characters, &[first, second]),
            HeapOp::Compare | HeapOp::Search => {
                let service = if op == HeapOp::Search { Service::Search } else { Service::Compare };
                let texts = [first, self.capacity_of(target), second, self.capacity_of(other)];
                self.call_for(I64, service, &texts)
            }
            HeapOp::Move => unreachable!("it has one argument"),
        };
        Some(Val::Scalar(self.b.ins().ireduce(I32, found)))
    }

    /// Returns the capacity of the text that a reference points to, or zero for a `String`.
    fn capacity_of(&mut self, reference: &Expr) -> Value {
        let (module, ty) = (self.actor.module, referent(reference));
        let is_string = layout::growing(module, ty) == Some(BuiltinType::String);
        self.word(if is_string { 0 } else { layout::of(module, ty).size as usize })
    }
}

fn referent(reference: &Expr) -> &Ty {
    let Ty::Ref(to, _) = &reference.ty else { unreachable!("`typed` has checked the operation") };
    to
}
