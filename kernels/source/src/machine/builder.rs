//! The state of a routine that is being generated, and the basic instructions: constants, branches, faults and calls.
//!
//! A method that lowers a part of the IR returns `None` if control never reaches that part's end. The current block is then
//! complete, and nothing may be added to it.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use cranelift_codegen::ir::types::{F32, I64};
use cranelift_codegen::ir::{
    self, AbiParam, Block, ExtFuncData, ExternalName, FuncRef, GlobalValueData, InstBuilder, Signature, TrapCode, Type,
    UserExternalName, Value,
};
use cranelift_frontend::{FunctionBuilder, FunctionBuilderContext};
use ringhold_actor::actor::{Fault, FaultKind};
use ringhold_actor::registry::RunResult;
use ringhold_actor::untyped::Service;
use ringhold_compiler::ir::{Function, Local, Ty};

use super::Actor;
use super::facts::Facts;
use super::flow::{Join, Loop};
use super::memory::Address;
use super::shape::Shape;
use super::unit::{Routine, Symbol, Unit};
use super::values::Home;

/// Adds an instruction, whose operands may add others first.
macro_rules! ins {
    ($builder:ident.$name:ident($a:expr)) => {{
        let a = $a;
        $builder.b.ins().$name(a)
    }};
    ($builder:ident.$name:ident($a:expr, $b:expr)) => {{
        let (a, b) = ($a, $b);
        $builder.b.ins().$name(a, b)
    }};
    ($builder:ident.$name:ident($a:expr, $b:expr, $c:expr)) => {{
        let (a, b, c) = ($a, $b, $c);
        $builder.b.ins().$name(a, b, c)
    }};
}
pub(super) use ins;

pub struct Builder<'a, 'm> {
    pub b: FunctionBuilder<'a>,
    pub unit: &'a mut Unit<'m>,
    /// A routine for a shape uses no actor.
    pub actor: &'m Actor<'m>,
    /// The handler's `Frame`.
    pub frame: Option<Address>,
    /// The block that ends the routine after a fault. Its parameter is the `RunResult`.
    pub on_fault: Option<Block>,
    /// The function that is being lowered comes last, after those into which it is inlined.
    pub scopes: Vec<Scope<'m>>,
    /// The blocks of the joins to which something has jumped.
    pub reached: HashSet<Block>,
    /// The upper bounds of the counters of loops.
    pub counters: HashMap<Value, u64>,
    /// How often the current code is repeated, because the loops around it are unrolled.
    pub copies: u64,
    symbols: Vec<Symbol>,
    names: HashMap<Symbol, ExternalName>,
    imported: HashMap<Symbol, FuncRef>,
}

/// One copy of a function's body.
pub struct Scope<'m> {
    pub function: &'m Function,
    pub facts: &'m Facts,
    pub is_twin: bool,
    /// For a reference parameter, the home of its target.
    pub homes: HashMap<Local, Home>,
    pub loops: HashMap<u32, Loop>,
    /// The target of `return`, once there is one.
    pub end: Option<Join>,
}

impl<'a, 'm> Builder<'a, 'm> {
    /// Generates a routine into `function`, and returns the symbols that its external names stand for.
    pub fn build(
        unit: &'a mut Unit<'m>,
        routine: Routine,
        function: &'a mut ir::Function,
        scratch: &'a mut FunctionBuilderContext,
    ) -> Vec<Symbol> {
        let actor = match routine {
            Routine::Run(actor) | Routine::Handler(actor) | Routine::Store(actor) | Routine::Load(actor) => actor,
            Routine::Function { actor, .. } => actor,
            Routine::Validate(_) | Routine::Encode(_) => 0,
        };
        let mut builder = Builder {
            b: FunctionBuilder::new(function, scratch),
            actor: &unit.actors[actor],
            unit,
            frame: None,
            on_fault: None,
            scopes: Vec::new(),
            reached: HashSet::new(),
            counters: HashMap::new(),
            copies: 1,
            symbols: Vec::new(),
            names: HashMap::new(),
            imported: HashMap::new(),
        };
        match routine {
            Routine::Run(_) => builder.run_routine(),
            Routine::Handler(_) => builder.handler_routine(),
            Routine::Store(_) => builder.store_routine(),
            Routine::Load(_) => builder.load_routine(),
            Routine::Function { function, is_twin, .. } => builder.function_routine(function, is_twin),
            Routine::Validate(shape) => builder.validate_routine(shape),
            Routine::Encode(shape) => builder.encode_routine(shape),
        }
        builder.b.seal_all_blocks();
        builder.b.finalize(builder.unit.isa.frontend_config());
        builder.symbols
    }

    /// Declares the routine's signature, begins its code, and returns its arguments.
    pub fn begin(&mut self, params: &[Type], results: &[Type]) -> Vec<Value> {
        self.b.func.signature = self.signature(params, results);
        let entry = self.b.create_block();
        self.b.append_block_params_for_function_params(entry);
        self.b.switch_to_block(entry);
        self.b.block_params(entry).to_vec()
    }

    /// Like [`Builder::begin`], for a routine whose parameters are words.
    pub fn begin_with_words<const N: usize>(&mut self, results: &[Type]) -> [Value; N] {
        self.begin(&[I64; N], results).try_into().expect("there are N parameters")
    }

    fn signature(&self, params: &[Type], results: &[Type]) -> Signature {
        let abi = |types: &[Type]| types.iter().copied().map(AbiParam::new).collect();
        Signature { params: abi(params), returns: abi(results), call_conv: self.unit.isa.default_call_conv() }
    }

    pub fn scope(&mut self) -> &mut Scope<'m> {
        self.scopes.last_mut().expect("a function is being lowered")
    }

    pub fn shape(&mut self, ty: &Ty) -> Rc<Shape> {
        self.unit.shapes.of(self.actor, ty)
    }

    pub fn type_of(&self, value: Value) -> Type {
        self.b.func.dfg.value_type(value)
    }

    /// Returns a constant with the low bits of `value`.
    pub fn int(&mut self, of: Type, value: i128) -> Value {
        self.b.ins().iconst(of, (value as u64 & u64::MAX >> (64 - of.bits())) as i64)
    }

    pub fn word(&mut self, value: usize) -> Value {
        self.int(I64, value as i128)
    }

    pub fn float(&mut self, of: Type, value: f64) -> Value {
        if of == F32 { self.b.ins().f32const(value as f32) } else { self.b.ins().f64const(value) }
    }

    pub fn zero(&mut self, of: Type) -> Value {
        if of.is_float() { self.float(of, 0.0) } else { self.int(of, 0) }
    }

    pub fn return_word(&mut self, value: u64) {
        let word = self.int(I64, value.into());
        self.b.ins().return_(&[word]);
    }

    pub fn cold_block(&mut self) -> Block {
        let block = self.b.create_block();
        self.b.set_cold_block(block);
        block
    }

    /// Jumps to a block, and continues in it.
    pub fn enter(&mut self, block: Block) {
        self.b.ins().jump(block, &[]);
        self.b.switch_to_block(block);
    }

    /// Continues if the condition is not zero, and otherwise jumps.
    pub fn require(&mut self, condition: Value, otherwise: Block) {
        let next = self.b.create_block();
        self.b.ins().brif(condition, next, &[], otherwise, &[]);
        self.b.switch_to_block(next);
    }

    /// Continues if the condition is not zero, and otherwise runs the code that `leave` generates.
    pub fn unless(&mut self, condition: Value, leave: impl FnOnce(&mut Self)) {
        let (next, otherwise) = (self.b.create_block(), self.cold_block());
        self.b.ins().brif(condition, next, &[], otherwise, &[]);
        self.b.switch_to_block(otherwise);
        leave(self);
        self.b.switch_to_block(next);
    }

    /// Ends a block that the front end has proved unreachable. If it were wrong, the process would crash.
    pub fn trap(&mut self) {
        self.b.ins().trap(TrapCode::unwrap_user(1));
    }

    pub fn fault_unless(&mut self, condition: Value, kind: FaultKind, line: u32) {
        self.fault_at_check_unless(condition, kind, line, 0);
    }

    pub fn fault_at_check_unless(&mut self, condition: Value, kind: FaultKind, line: u32, check: u8) {
        let line = self.actor.module.reported_line(line);
        self.unless(condition, |this| {
            let result = this.int(I64, RunResult::fault(Fault { kind, line }).with_check(check).0.into());
            this.fail(result);
        });
    }

    pub fn fail(&mut self, result: Value) {
        let on_fault = self.on_fault.expect("the front end marks every function that can fault");
        self.b.ins().jump(on_fault, &[result.into()]);
    }

    /// Generates `body`, and then the code that follows a fault in it. Both must return from the routine.
    pub fn catching(&mut self, can_fault: bool, body: impl FnOnce(&mut Self), failed: impl FnOnce(&mut Self, Value)) {
        self.on_fault = can_fault.then(|| self.cold_block());
        let caught = self.on_fault.map(|block| (block, self.b.append_block_param(block, I64)));
        body(self);
        if let Some((block, result)) = caught {
            self.b.switch_to_block(block);
            failed(self, result);
        }
    }

    fn name(&mut self, symbol: Symbol) -> ExternalName {
        let name = self.names.entry(symbol).or_insert_with(|| {
            let name = UserExternalName { namespace: 0, index: self.symbols.len() as u32 };
            self.symbols.push(symbol);
            ExternalName::User(self.b.func.declare_imported_user_function(name))
        });
        name.clone()
    }

    pub fn symbol(&mut self, symbol: Symbol) -> Value {
        let data = GlobalValueData::Symbol { name: self.name(symbol), offset: 0.into(), colocated: false, tls: false };
        ins!(self.symbol_value(I64, self.b.create_global_value(data)))
    }

    /// Calls a routine or a service. All its calls must have the same types.
    fn call_symbol(&mut self, symbol: Symbol, arguments: &[Value], results: &[Type]) -> Vec<Value> {
        if !self.imported.contains_key(&symbol) {
            let params: Vec<Type> = arguments.iter().map(|argument| self.type_of(*argument)).collect();
            let (name, signature) = (self.name(symbol), self.signature(&params, results));
            let signature = self.b.import_signature(signature);
            let imported = self.b.import_function(ExtFuncData { name, signature, colocated: false, patchable: false });
            self.imported.insert(symbol, imported);
        }
        let call = self.b.ins().call(self.imported[&symbol], arguments);
        self.b.inst_results(call).to_vec()
    }

    pub fn call_routine(&mut self, routine: Routine, arguments: &[Value], results: &[Type]) -> Vec<Value> {
        let symbol = Symbol::Routine(self.unit.number(routine));
        self.call_symbol(symbol, arguments, results)
    }

    /// Calls a service that returns nothing.
    pub fn call(&mut self, service: Service, arguments: &[Value]) {
        self.call_symbol(Symbol::Service(service), arguments, &[]);
    }

    pub fn call_for(&mut self, result: Type, service: Service, arguments: &[Value]) -> Value {
        self.call_symbol(Symbol::Service(service), arguments, &[result])[0]
    }
}
