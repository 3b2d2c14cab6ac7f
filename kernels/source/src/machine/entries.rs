//! The three functions of an actor type that a worker calls: `Run`, `Store` and `Load` of `ringhold_actor::registry`.

use std::rc::Rc;

use cranelift_codegen::ir::types::I64;
use cranelift_codegen::ir::{InstBuilder, Value};
use ringhold_actor::message::HEADER_BYTES;
use ringhold_actor::registry::RunResult;
use ringhold_actor::untyped::{Frame, Service};
use ringhold_compiler::ir::{ParamKind, Pass, Ty};
use ringhold_compiler::undo::Kept;

use super::builder::Builder;
use super::calls::Passed;
use super::context::Argument;
use super::memory::Address;
use super::shape::Shape;
use super::unit::{Routine, Symbol};
use super::values::{Home, Val};

impl Builder<'_, '_> {
    pub fn run_routine(&mut self) {
        let arguments @ [_, header, _, _] = self.begin_with_words(&[I64]);
        let (message, malformed) = (self.shape(&Ty::Enum(self.actor.module.message)), self.cold_block());
        // A message that grows is checked while it is unpacked.
        if !self.actor.layout.messages_grow {
            self.validate(payload(header), &message, malformed);
        }
        let uses_heap = self.actor.module.grows_at.is_some();
        if self.actor.layout.is_plain() && !self.actor.module.defers() && !uses_heap {
            self.handle(arguments);
        } else {
            let handler = Symbol::Routine(self.unit.number(Routine::Handler(self.actor.index)));
            let more = [Symbol::Layout(self.actor.index), handler].map(|symbol| self.symbol(symbol));
            let result = self.call_for(
                I64,
                if uses_heap { Service::RunWithHeap } else { Service::RunGuarded },
                &[&arguments[..], &more].concat(),
            );
            self.b.ins().return_(&[result]);
        }
        self.b.switch_to_block(malformed);
        self.return_word(RunResult::MALFORMED.0);
    }

    pub fn handler_routine(&mut self) {
        let arguments = self.begin_with_words(&[I64]);
        self.handle(arguments);
    }

    /// Runs the user's `handle`, undoes its writes after a fault, and returns.
    fn handle(&mut self, arguments: [Value; 4]) {
        let (module, plan) = (self.actor.module, &self.actor.plan);
        let (handle, is_twin) = (&module.functions[module.handle], plan.has_twin(module.handle));
        let (state, message) = (Address::of(arguments[0]), payload(arguments[1]));
        self.begin_frame(arguments);
        let kept: Vec<_> = plan.kept.iter().map(|kept| self.keep(state, kept)).collect();
        // The journal of a run with a heap has begun already.
        let uses_heap = module.grows_at.is_some();
        if is_twin && !uses_heap {
            self.call_journal(Service::BeginJournal);
        }
        let passed = handle.params.iter().map(|param| match (param.kind, param.pass) {
            (ParamKind::Context, _) => Passed::Context,
            (_, Pass::Ref | Pass::RefMut) if handle.locals[param.local.0].ty == Ty::Struct(module.state) => {
                Passed::Home(Home::Memory(state))
            }
            // The payload must not change.
            _ if self.actor.facts[module.handle].written.contains(&param.local) => Passed::Value(Val::At(message)),
            _ => Passed::Home(Home::Memory(message)),
        });
        let mut passed: Vec<Passed> = passed.collect();
        let run = |this: &mut Self| {
            let own = &handle.locals[handle.params[1].local.0];
            if this.actor.heap.copies_local(own) {
                passed[1] = Passed::Value(this.deep_copy(&Val::At(message), &own.ty, own.ident.span()));
            }
            if this.inline(module.handle, passed, is_twin).is_some() {
                this.return_word(RunResult::DONE.0);
            }
        };
        self.catching(handle.can_fault, run, |this, result| {
            if uses_heap {
                let outbox = this.argument(Argument::Outbox);
                this.call(Service::UndoHeap, &[outbox]);
            } else if is_twin {
                this.call_journal(Service::UndoJournal);
            }
            kept.iter().for_each(|(at, value, shape)| this.write_memory(*at, value, shape));
            this.b.ins().return_(&[result]);
        });
    }

    fn begin_frame(&mut self, arguments: [Value; 4]) {
        let frame = self.slot(size_of::<Frame>() as u32);
        for (argument, offset) in arguments.into_iter().zip(Frame::ARGUMENTS_AT) {
            self.store(argument, frame.plus(offset as u32));
        }
        self.fill_with_zeros(frame.plus(Frame::PROGRESS_AT as u32), 8);
        self.frame = Some(frame);
    }

    /// Copies a part of the state, and returns its address and its value.
    fn keep(&mut self, mut at: Address, kept: &Kept) -> (Address, Val, Rc<Shape>) {
        let (module, mut ty) = (self.actor.module, &Ty::Struct(self.actor.module.state));
        for name in &kept.fields {
            let Ty::Struct(id) = ty else { unreachable!("only a struct has kept fields") };
            let fields = &module.structs[*id].fields;
            let index = fields.iter().position(|field| field.ident == **name).expect("the plan found it there");
            (at, ty) = (at.plus(self.shape(ty).member(0, index).offset), &fields[index].ty);
        }
        let shape = self.shape(ty);
        (at, self.stable(Val::At(at), &shape), shape)
    }

    fn call_journal(&mut self, service: Service) {
        let [outbox, state] = [Argument::Outbox, Argument::State].map(|which| self.argument(which));
        let bytes = self.word(self.actor.layout.state_bytes);
        self.call(service, &[outbox, state, bytes]);
    }

    pub fn store_routine(&mut self) {
        let [state, to] = self.begin_with_words(&[]).map(Address::of);
        let shape = self.shape(&Ty::Struct(self.actor.module.state));
        self.encode(to, &Val::At(state), &shape);
        self.copy(to.plus(shape.bytes), state.plus(shape.bytes), self.actor.layout.key_bytes as u32);
        self.b.ins().return_(&[]);
    }

    pub fn load_routine(&mut self) {
        let [bytes, state] = self.begin_with_words(&[I64]).map(Address::of);
        let shape = self.shape(&Ty::Struct(self.actor.module.state));
        self.returning_validity(|this, invalid| {
            this.validate(bytes, &shape, invalid);
            this.copy(state, bytes, shape.bytes + this.actor.layout.key_bytes as u32);
        });
    }
}

fn payload(header: Value) -> Address {
    Address::of(header).plus(HEADER_BYTES as u32)
}
