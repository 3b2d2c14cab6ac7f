//! Calls of the actor's functions, inlined or not.
//!
//! A function's routine takes the handler's frame, then the address of its result unless that is a scalar, then its parameters:
//! scalars, addresses of the targets of references, and addresses of other values, which it may overwrite. It returns a
//! `RunResult` if it can fault, and then its result if that is a scalar.

use std::collections::HashMap;

use cranelift_codegen::ir::condcodes::IntCC;
use cranelift_codegen::ir::types::I64;
use cranelift_codegen::ir::{InstBuilder, Type};
use ringhold_compiler::ir::{Argument, Expr, Function, Param, ParamKind, Pass};
use ringhold_compiler::walk;

use super::builder::{Builder, Scope};
use super::expr::may_write;
use super::memory::Address;
use super::unit::Routine;
use super::values::{Home, Val};

pub enum Passed {
    Value(Val),
    /// The target of a reference, or a value that the function uses in place.
    Home(Home),
    Context,
}

impl<'m> Builder<'_, 'm> {
    pub fn call_function(&mut self, call: &'m Expr, id: usize, arguments: &'m [Argument]) -> Option<Val> {
        let params = &self.actor.module.functions[id].params;
        let last_write = arguments.iter().rposition(|argument| walk::of_argument(argument).is_some_and(may_write));
        let mut passed = Vec::new();
        for (position, (argument, param)) in arguments.iter().zip(params).enumerate() {
            passed.push(match argument {
                Argument::Context => Passed::Context,
                Argument::Ref(place) | Argument::RefMut(place) => Passed::Home(self.place(place)?),
                Argument::Value(reference) if param.pass != Pass::Value => {
                    Passed::Home(Home::Memory(Address::of(self.number(reference)?)))
                }
                Argument::Value(value) => Passed::Value(self.operand(value, last_write > Some(position))?),
            });
        }
        let is_twin = self.scope().is_twin && self.actor.plan.calls_twin(call);
        if self.actor.facts[id].is_inlined {
            self.inline(id, passed, is_twin)
        } else {
            Some(self.call_out(id, passed, is_twin))
        }
    }

    pub fn inline(&mut self, id: usize, passed: Vec<Passed>, is_twin: bool) -> Option<Val> {
        let (function, facts) = (&self.actor.module.functions[id], &self.actor.facts[id]);
        self.scopes.push(Scope { function, facts, is_twin, homes: HashMap::new(), loops: HashMap::new(), end: None });
        for (param, passed) in function.params.iter().zip(passed) {
            match passed {
                Passed::Value(value) => self.declare(param.local, &value),
                Passed::Home(home) => self.scope().homes.extend([(param.local, home)]),
                Passed::Context => {}
            }
        }
        let value = self.block(&function.body);
        let Some(end) = self.scopes.pop().expect("it was pushed above").end else { return value };
        self.leave(&end, value);
        self.resume(&end)
    }

    fn call_out(&mut self, id: usize, passed: Vec<Passed>, is_twin: bool) -> Val {
        let function = &self.actor.module.functions[id];
        let result = self.shape(&function.result);
        let slot = result.scalar().is_none().then(|| self.slot(result.bytes));
        let mut arguments = vec![self.frame_pointer()];
        arguments.extend(slot.map(|slot| self.pointer(slot)));
        for (param, passed) in function.params.iter().zip(passed) {
            let shape = self.shape(&function.locals[param.local.0].ty);
            let at = match (passed, shape.scalar()) {
                (Passed::Context, _) => continue,
                (Passed::Value(value), Some(of)) => {
                    arguments.push(self.scalar(&value, of));
                    continue;
                }
                (Passed::Value(value), None) => self.spill(&value, &shape),
                (Passed::Home(home), _) => home.address(),
            };
            arguments.push(self.pointer(at));
        }
        let (routine, results) =
            (Routine::Function { actor: self.actor.index, function: id, is_twin }, self.results(function));
        let results = self.call_routine(routine, &arguments, &results);
        if function.can_fault {
            let is_done = self.b.ins().icmp_imm_u(IntCC::Equal, results[0], 0);
            self.unless(is_done, |this| this.fail(results[0]));
        }
        match slot {
            Some(slot) => self.take(&Home::Memory(slot), &result),
            None => Val::Scalar(results[results.len() - 1]),
        }
    }

    fn results(&mut self, function: &Function) -> Vec<Type> {
        function.can_fault.then_some(I64).into_iter().chain(self.shape(&function.result).scalar()).collect()
    }

    /// Returns the type of a parameter that is passed as a scalar.
    fn in_register(&mut self, function: &Function, param: &Param) -> Option<Type> {
        self.shape(&function.locals[param.local.0].ty).scalar().filter(|_| param.pass == Pass::Value)
    }

    pub fn function_routine(&mut self, id: usize, is_twin: bool) {
        let function = &self.actor.module.functions[id];
        let (result, results) = (self.shape(&function.result), self.results(function));
        let mut params = vec![I64; 1 + usize::from(result.scalar().is_none())];
        for param in function.params.iter().filter(|param| param.kind == ParamKind::Plain) {
            params.push(self.in_register(function, param).unwrap_or(I64));
        }
        let mut arguments = self.begin(&params, &results).into_iter();
        let mut next = || arguments.next().expect("it was declared above");
        self.frame = Some(Address::of(next()));
        let slot = result.scalar().is_none().then(|| Address::of(next()));
        let passed = function.params.iter().map(|param| match (param.kind, param.pass) {
            (ParamKind::Context, _) => Passed::Context,
            _ if self.in_register(function, param).is_some() => Passed::Value(Val::Scalar(next())),
            (_, Pass::Value) => Passed::Value(Val::Temporary(Address::of(next()))),
            (_, Pass::Ref | Pass::RefMut) => Passed::Home(Home::Memory(Address::of(next()))),
        });
        let passed = passed.collect();
        let run = |this: &mut Self| {
            let Some(value) = this.inline(id, passed, is_twin) else { return };
            let mut returned = Vec::from_iter(function.can_fault.then(|| this.word(0)));
            returned.extend(result.scalar().map(|of| this.scalar(&value, of)));
            if let Some(slot) = slot {
                this.write_memory(slot, &value, &result);
            }
            this.b.ins().return_(&returned);
        };
        self.catching(function.can_fault, run, |this, fault| {
            let returned: Vec<_> = [fault].into_iter().chain(result.scalar().map(|of| this.zero(of))).collect();
            this.b.ins().return_(&returned);
        });
    }
}
