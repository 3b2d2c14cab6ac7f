//! Generates the routines of a file as they are needed, and links them into one image.

use std::collections::HashMap;

use cranelift_codegen::binemit::Reloc;
use cranelift_codegen::control::ControlPlane;
use cranelift_codegen::ir::{ExternalName, Function, LibCall};
use cranelift_codegen::isa::OwnedTargetIsa;
use cranelift_codegen::settings::{self, Configurable};
use cranelift_codegen::{CodegenError, Context, RelocTarget};
use cranelift_frontend::FunctionBuilderContext;
use ringhold_actor::untyped::Service;

use super::builder::Builder;
use super::shape::Shapes;
use super::{Actor, Processor};
use crate::image::{Image, Target};

/// Routines and constants begin at multiples of this.
const ALIGNMENT: usize = 32;

/// A function of the machine code. The numbers are those of an actor, of its function, or of a shape.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Routine {
    Run(usize),
    /// The part of `Run` that follows the runtime's checks, for an actor that needs them.
    Handler(usize),
    Store(usize),
    Load(usize),
    /// A function that is not inlined, or its twin, which saves places before it writes them.
    Function {
        actor: usize,
        function: usize,
        is_twin: bool,
    },
    Validate(usize),
    Encode(usize),
}

/// Something whose address the code uses.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Symbol {
    /// A routine, by its number.
    Routine(usize),
    /// A constant, by its offset in the image.
    Constant(usize),
    Service(Service),
    Layout(usize),
}

struct Generated {
    offset: usize,
    frame_bytes: u64,
    /// The offsets of its addresses in the image.
    relocations: Vec<(usize, Symbol)>,
}

pub struct Unit<'m> {
    pub actors: &'m [Actor<'m>],
    pub shapes: Shapes,
    pub isa: OwnedTargetIsa,
    /// The routines that are needed. The first of them are `generated`.
    routines: Vec<Routine>,
    numbers: HashMap<Routine, usize>,
    generated: Vec<Generated>,
    constants: HashMap<Vec<u8>, usize>,
    bytes: Vec<u8>,
}

impl<'m> Unit<'m> {
    pub fn new(actors: &'m [Actor<'m>], processor: Processor) -> Result<Unit<'m>, String> {
        let mut flags = settings::builder();
        let verifies = if cfg!(debug_assertions) { "true" } else { "false" };
        let settings = [
            ("opt_level", "speed"),
            ("enable_verifier", verifies),
            ("unwind_info", "false"),
            // With probes, a frame that is too large hits the guard page, and cannot skip it.
            ("enable_probestack", "true"),
            ("probestack_strategy", "inline"),
        ];
        for (name, value) in settings {
            flags.set(name, value).expect("Cranelift has this setting");
        }
        let unsupported =
            |why: String| format!("cannot generate code for this processor: {why}. Build a node with cargo");
        let isa = cranelift_native::builder_with_options(matches!(processor, Processor::This))
            .map_err(|why| unsupported(why.into()))?;
        Ok(Unit {
            actors,
            shapes: Shapes::default(),
            isa: isa.finish(settings::Flags::new(flags)).map_err(|why| unsupported(why.to_string()))?,
            routines: Vec::new(),
            numbers: HashMap::new(),
            generated: Vec::new(),
            constants: HashMap::new(),
            bytes: Vec::new(),
        })
    }

    /// Returns a routine's number. The next [`Unit::generate`] includes it.
    pub fn number(&mut self, routine: Routine) -> usize {
        *self.numbers.entry(routine).or_insert_with(|| {
            self.routines.push(routine);
            self.routines.len() - 1
        })
    }

    pub fn constant(&mut self, bytes: Vec<u8>) -> Symbol {
        let offset = self.constants.entry(bytes).or_insert_with_key(|bytes| append(&mut self.bytes, bytes));
        Symbol::Constant(*offset)
    }

    /// Generates all routines that have a number, and those that they call.
    pub fn generate(&mut self) -> Result<(), CodegenError> {
        let mut scratch = FunctionBuilderContext::new();
        while let Some(&routine) = self.routines.get(self.generated.len()) {
            let mut function = Function::new();
            let symbols = Builder::build(self, routine, &mut function, &mut scratch);
            let generated = self.assemble(function, &symbols)?;
            self.generated.push(generated);
        }
        Ok(())
    }

    /// The index in each of the function's external names is one into `symbols`.
    fn assemble(&mut self, function: Function, symbols: &[Symbol]) -> Result<Generated, CodegenError> {
        let names = function.params.user_named_funcs().clone();
        let mut context = Context::for_function(function);
        let compiled =
            context.compile(&*self.isa, &mut ControlPlane::default()).map_err(|error| match error.inner {
                CodegenError::Verifier(errors) => panic!("invalid code was generated: {errors}"),
                other => other,
            })?;
        assert!(compiled.buffer.min_alignment as usize <= ALIGNMENT);
        let offset = append(&mut self.bytes, compiled.code_buffer());
        let mut relocations = Vec::new();
        for relocation in compiled.buffer.relocs() {
            assert_eq!(relocation.kind, Reloc::Abs8, "no symbol is declared as near");
            let symbol = match &relocation.target {
                RelocTarget::ExternalName(ExternalName::User(name)) => symbols[names[*name].index as usize],
                RelocTarget::ExternalName(ExternalName::LibCall(call)) => Symbol::Service(service_for(*call)),
                other => unreachable!("the code refers to {other:?}"),
            };
            let at = offset + relocation.offset as usize;
            self.bytes[at..at + 8].copy_from_slice(&relocation.addend.to_le_bytes());
            relocations.push((at, symbol));
        }
        let frame = compiled.buffer.frame_layout().expect("every function has a frame");
        // The return address and the frame pointer.
        Ok(Generated { offset, frame_bytes: u64::from(frame.frame_to_fp_offset) + 16, relocations })
    }

    pub fn offset(&self, routine: usize) -> usize {
        self.generated[routine].offset
    }

    /// Returns the most stack that a routine and its callees take. There is no recursion.
    pub fn stack_bytes(&self, routine: usize) -> u64 {
        self.deepest(routine, &mut HashMap::new())
    }

    fn deepest(&self, routine: usize, known: &mut HashMap<usize, u64>) -> u64 {
        if let Some(bytes) = known.get(&routine) {
            return *bytes;
        }
        let Generated { frame_bytes, relocations, .. } = &self.generated[routine];
        let callees = relocations.iter().map(|(_, symbol)| match symbol {
            Symbol::Routine(callee) => self.deepest(*callee, known),
            _ => 0,
        });
        let bytes = frame_bytes + callees.max().unwrap_or(0);
        known.insert(routine, bytes);
        bytes
    }

    pub fn link(self) -> Image {
        let target = |symbol| match symbol {
            Symbol::Routine(number) => Target::Own(self.generated[number].offset),
            Symbol::Constant(offset) => Target::Own(offset),
            Symbol::Service(service) => Target::Service(service),
            Symbol::Layout(index) => Target::Layout(index),
        };
        let all = self.generated.iter().flat_map(|routine| &routine.relocations);
        let relocations = all.map(|(at, symbol)| (*at, target(*symbol))).collect();
        Image { bytes: self.bytes, relocations }
    }
}

fn append(image: &mut Vec<u8>, bytes: &[u8]) -> usize {
    let offset = image.len().next_multiple_of(ALIGNMENT);
    image.resize(offset, 0);
    image.extend_from_slice(bytes);
    offset
}

/// Returns the replacement for an instruction that this processor lacks.
fn service_for(call: LibCall) -> Service {
    match call {
        LibCall::CeilF64 => Service::Ceil,
        LibCall::FloorF64 => Service::Floor,
        LibCall::TruncF64 => Service::Trunc,
        LibCall::FmaF64 => Service::MulAdd,
        LibCall::CeilF32 => Service::CeilF32,
        LibCall::FloorF32 => Service::FloorF32,
        LibCall::TruncF32 => Service::TruncF32,
        LibCall::FmaF32 => Service::MulAddF32,
        other => unreachable!("no generated instruction needs {other}"),
    }
}
