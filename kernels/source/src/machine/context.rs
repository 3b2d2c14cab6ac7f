//! The methods of a handler's `Context`, and ids.

use std::mem::offset_of;

use cranelift_codegen::ir::condcodes::IntCC;
use cranelift_codegen::ir::types::{I8, I32, I64};
use cranelift_codegen::ir::{InstBuilder, Value};
use ringhold_actor::id::SHARDS;
use ringhold_actor::log_line::{LogLine, VALUES_MAX};
use ringhold_actor::outbox::{Outbox, RunFlags};
use ringhold_actor::timer::TIMERS;
use ringhold_actor::untyped::{Frame, Sending, Service};
use ringhold_compiler::ir::{Expr, ExprKind, Float, Int, Ty};

use super::builder::{Builder, ins};
use super::memory::Address;
use super::numbers::is_signed;
use super::shape::Shape;
use super::unit::Symbol;
use super::values::{Home, Val};

/// The offsets of the receiver's and the sender's id in a `Header`, whose layout is fixed.
const TO_KEY_AT: u32 = 8;
const TO_TYPE_AT: u32 = 16;
const FROM_TYPE_AT: u32 = 20;
const FROM_KEY_AT: u32 = 24;

/// An argument of the handler's `Run`, by its position.
#[derive(Clone, Copy)]
pub enum Argument {
    State = 0,
    Header = 1,
    Outbox = 3,
}

fn id(key: Value, type_id: Value) -> Val {
    Val::Fields(vec![Val::Scalar(key), Val::Scalar(type_id)])
}

impl<'m> Builder<'_, 'm> {
    pub fn frame_pointer(&mut self) -> Value {
        self.pointer(self.frame.expect("a handler is being lowered"))
    }

    /// Loads an argument from the frame. It would occupy a register throughout the handler otherwise.
    pub fn argument(&mut self, which: Argument) -> Value {
        let frame = self.frame.expect("a handler is being lowered");
        self.load(I64, frame.plus(Frame::ARGUMENTS_AT[which as usize] as u32))
    }

    fn header_and_outbox(&mut self) -> [Value; 2] {
        [Argument::Header, Argument::Outbox].map(|which| self.argument(which))
    }

    pub fn make_id(&mut self, foreign: Option<usize>, key: &'m Expr) -> Option<Val> {
        Some(id(self.number(key)?, self.type_id(foreign)))
    }

    fn type_id(&mut self, foreign: Option<usize>) -> Value {
        let actor = foreign.map_or(self.actor, |foreign| self.foreign(foreign));
        self.int(I32, actor.layout.type_id.0.into())
    }

    fn key_in_header(&mut self, is_own: bool) -> Value {
        let header = Address::of(self.argument(Argument::Header));
        self.load(I64, header.plus(if is_own { TO_KEY_AT } else { FROM_KEY_AT }))
    }

    /// Returns this actor's id, or the sender's.
    pub fn id_in_header(&mut self, is_own: bool) -> Val {
        let arguments @ [header, outbox] = self.header_and_outbox();
        let in_header = self.load(I32, Address::of(header).plus(if is_own { TO_TYPE_AT } else { FROM_TYPE_AT }));
        let mark = self.load(I32, Address::of(outbox).plus(offset_of!(Outbox, mark) as u32));
        let (of_tenant, end) = (self.cold_block(), self.b.create_block());
        let type_id = self.b.append_block_param(end, I32);
        self.b.ins().brif(mark, of_tenant, &[], end, &[in_header.into()]);
        self.b.switch_to_block(of_tenant);
        let service = if is_own { Service::OwnType } else { Service::SenderType };
        let unmarked = ins!(self.ireduce(I32, self.call_for(I64, service, &arguments)));
        self.b.ins().jump(end, &[unmarked.into()]);
        self.b.switch_to_block(end);
        id(self.key_in_header(is_own), type_id)
    }

    fn key_and_type(&mut self, id: &Val) -> (Value, Value) {
        let shape = self.shape(&Ty::ActorId);
        (self.scalar(&id.part(&shape, 0, 0), I64), self.scalar(&id.part(&shape, 0, 1), I32))
    }

    pub fn key_in(&mut self, id: &'m Expr) -> Option<Value> {
        match id.kind {
            ExprKind::CtxId | ExprKind::CtxSender => Some(self.key_in_header(matches!(id.kind, ExprKind::CtxId))),
            _ => self.expr(id).map(|id| self.key_and_type(&id).0),
        }
    }

    pub fn type_in(&mut self, id: &'m Expr) -> Option<Value> {
        self.expr(id).map(|id| self.key_and_type(&id).1)
    }

    pub fn is_timer(&mut self, type_id: Value) -> Value {
        ins!(self.icmp(IntCC::Equal, type_id, self.int(I32, TIMERS.0.into())))
    }

    /// A waiting asker's type is the number of a shard, plus one.
    pub fn is_waiting(&mut self, type_id: Value) -> Value {
        let shard = ins!(self.isub(type_id, self.int(I32, 1)));
        self.b.ins().icmp_imm_u(IntCC::UnsignedLessThan, shard, SHARDS as i64)
    }

    pub fn own_key(&mut self) -> Val {
        Val::At(Address::of(self.argument(Argument::State)).plus(self.actor.layout.state_bytes as u32))
    }

    pub fn now(&mut self) -> Value {
        let outbox = Address::of(self.argument(Argument::Outbox));
        self.load(I64, outbox.plus(offset_of!(Outbox, now) as u32))
    }

    /// As [`Outbox::has_room`].
    pub fn has_room(&mut self) -> Value {
        let outbox = Address::of(self.argument(Argument::Outbox));
        let [clock, limit] =
            [offset_of!(Outbox, hlc), offset_of!(Outbox, outputs_max)].map(|at| self.load(I64, outbox.plus(at as u32)));
        let outputs = ins!(self.isub(clock, self.now()));
        self.b.ins().icmp(IntCC::UnsignedLessThanOrEqual, outputs, limit)
    }

    pub fn random(&mut self) -> Value {
        let arguments = [self.frame_pointer(), self.symbol(Symbol::Layout(self.actor.index))];
        self.call_for(I64, Service::Random, &arguments)
    }

    pub fn new_timer(&mut self) -> Val {
        let frame = self.frame_pointer();
        id(self.call_for(I64, Service::Timer, &[frame]), self.int(I32, TIMERS.0.into()))
    }

    pub fn take_asker(&mut self) -> Val {
        let shape = self.shape(&Ty::ActorId);
        let ([header, outbox], slot) = (self.header_and_outbox(), self.slot(shape.bytes));
        let asker = self.pointer(slot);
        self.call(Service::TakeAsker, &[header, outbox, asker]);
        self.take(&Home::Memory(slot), &shape)
    }

    pub fn stop(&mut self) -> Val {
        let outbox = self.argument(Argument::Outbox);
        self.call(Service::Stop, &[outbox]);
        Val::Zero
    }

    pub fn log(&mut self, index: usize, values: &'m [Expr]) -> Option<Val> {
        let (mut line, mut words) = (LogLine::new(index as u32), Vec::new());
        for (position, value) in values.iter().enumerate() {
            // The zeros only select the kind of value.
            line = match &value.ty {
                Ty::Bool => line.with(position, false),
                Ty::Float(Float::F32) => line.with(position, 0f32),
                Ty::Float(Float::F64) => line.with(position, 0f64),
                ty if is_signed(ty) => line.with(position, 0i64),
                _ => line.with(position, 0u64),
            };
            let number = self.number(value)?;
            let bits = if matches!(value.ty, Ty::Float(_)) { self.canonical_bits(number) } else { number };
            words.push(self.resize(bits, &value.ty, I64));
        }
        words.resize(VALUES_MAX, self.word(0));
        let first = [self.argument(Argument::Outbox), self.word(line.which as usize)];
        self.call(Service::Log, &[&first[..], &words].concat());
        Some(Val::Zero)
    }

    /// Encodes a value into `room` if that is not null. Otherwise encodes it on the stack, and runs the code of `deliver`.
    fn encode_outgoing(
        &mut self,
        (value, shape, bytes): (&Val, &Shape, usize),
        room: Option<Value>,
        deliver: impl FnOnce(&mut Self, Value),
    ) -> Option<Val> {
        let padded_bytes = bytes.next_multiple_of(8) as u32;
        let slot = self.slot(padded_bytes);
        let buffer = self.pointer(slot);
        let to = room.map_or(slot, |room| Address::of(self.b.ins().select(room, room, buffer)));
        self.fill_with_zeros(to, padded_bytes);
        self.encode(to, value, shape);
        let Some(room) = room else {
            deliver(self, buffer);
            return Some(Val::Zero);
        };
        let (end, slow) = (self.b.create_block(), self.cold_block());
        self.b.ins().brif(room, end, &[], slow, &[]);
        self.b.switch_to_block(slow);
        deliver(self, buffer);
        self.enter(end);
        Some(Val::Zero)
    }

    pub fn reply(&mut self, reply: &'m Expr) -> Option<Val> {
        let (value, shape) = (self.expr(reply)?, self.shape(&reply.ty));
        let ([header, outbox], bytes) = (self.header_and_outbox(), self.word(shape.bytes as usize));
        // The reply to a tell is only counted, which is not worth a call.
        let (asked, told, end) = (self.b.create_block(), self.b.create_block(), self.b.create_block());
        let flags = self.load(I8, Address::of(outbox).plus(offset_of!(Outbox, done) as u32));
        let is_asked = ins!(self.band(flags, self.int(I8, RunFlags::ASKED.bits().into())));
        self.b.ins().brif(is_asked, asked, &[], told, &[]);
        self.b.switch_to_block(told);
        let counter = Address::of(outbox).plus(offset_of!(Outbox, replies_unasked) as u32);
        let count = ins!(self.iadd(self.load(I64, counter), self.word(1)));
        self.store(count, counter);
        self.b.ins().jump(end, &[]);
        self.b.switch_to_block(asked);
        let is_plain = !self.actor.layout.replies_grow;
        let room = is_plain.then(|| self.call_for(I64, Service::ReserveReply, &[header, outbox, bytes]));
        self.encode_outgoing((&value, &shape, shape.bytes as usize), room, |this, buffer| {
            let arguments = [this.frame_pointer(), this.symbol(Symbol::Layout(this.actor.index)), buffer, bytes];
            this.call_or_fault(Service::Reply, &arguments, reply.span);
        })?;
        self.enter(end);
        Some(Val::Zero)
    }

    pub fn answer(&mut self, asker: &'m Expr, reply: &'m Expr) -> Option<Val> {
        let asked = if let Ty::Asker(Some(foreign)) = asker.ty { self.foreign(foreign) } else { self.actor };
        let ([asker, value], shape) = (self.operands([asker, reply])?, self.shape_of(reply));
        let (key, type_id) = self.key_and_type(&asker);
        self.encode_outgoing((&value, &shape, shape.bytes as usize), None, |this, buffer| {
            let (frame, type_id) = (this.frame_pointer(), this.b.ins().uextend(I64, type_id));
            let bytes = this.word(shape.bytes as usize);
            let asked = this.symbol(Symbol::Layout(asked.index));
            this.call_or_fault(Service::Answer, &[frame, key, type_id, asked, buffer, bytes], reply.span);
        })
    }

    pub fn emit_event(&mut self, event: &'m Expr) -> Option<Val> {
        let (value, shape) = (self.expr(event)?, self.shape(&event.ty));
        self.encode_outgoing((&value, &shape, shape.bytes as usize), None, |this, buffer| {
            let own = this.symbol(Symbol::Layout(this.actor.index));
            let arguments = [this.frame_pointer(), own, buffer, this.word(shape.bytes as usize)];
            this.call_or_fault(Service::Emit, &arguments, event.span);
        })
    }

    pub fn send(
        &mut self,
        sending: Sending,
        delay_us: Option<&'m Expr>,
        to: &'m Expr,
        message: &'m Expr,
    ) -> Option<Val> {
        let delay_us = match delay_us {
            Some(delay_us) => self.number(delay_us)?,
            None => self.word(0),
        };
        let (value, [key, type_id, text, text_bytes]) = self.addressed(to, message)?;
        let of = if let Ty::ForeignMessage(foreign) = message.ty { self.foreign(foreign) } else { self.actor };
        let is_plain = matches!(sending, Sending::Now) && of.layout.has_plain_messages();
        let room = is_plain.then(|| {
            let (own_type, bytes) = (self.word(of.layout.type_id.0 as usize), self.word(of.layout.payload_bytes));
            let arguments = [self.frame_pointer(), key, type_id, own_type, bytes];
            self.call_for(I64, Service::ReserveTell, &arguments)
        });
        let shape = self.shape_of(message);
        self.encode_outgoing((&value, &shape, of.layout.payload_bytes), room, |this, buffer| {
            let [of, own] = [of.index, this.actor.index].map(|index| this.symbol(Symbol::Layout(index)));
            let (frame, sending) = (this.frame_pointer(), this.word(sending as usize));
            let arguments = [frame, of, buffer, key, type_id, text, text_bytes, sending, delay_us, own];
            this.call_or_fault(Service::Send, &arguments, message.span);
        })
    }

    /// Evaluates a receiver and its message. The receiver is four words: its key, its type, and the address and size of its text.
    fn addressed(&mut self, to: &'m Expr, message: &'m Expr) -> Option<(Val, [Value; 4])> {
        let zero = self.word(0);
        if let ExprKind::MakeId { foreign, key } = &to.kind
            && key.ty != Ty::Int(Int::U64)
        {
            let ([text, value], shape) = (self.operands([key, message])?, self.shape(&key.ty));
            let (text, type_id) = (self.readable(&text, &shape), ins!(self.uextend(I64, self.type_id(*foreign))));
            return Some((value, [zero, type_id, self.pointer(text), self.word(shape.bytes as usize)]));
        }
        let [to, value] = self.operands([to, message])?;
        let (key, type_id) = self.key_and_type(&to);
        Some((value, [key, self.b.ins().uextend(I64, type_id), zero, zero]))
    }
}
