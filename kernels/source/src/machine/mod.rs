//! The back end for CPUs without rustc: generates machine code from the IR with Cranelift.
//!
//! It must behave like `ringhold_compiler::native` in every bit, and uses the same plan to undo faults. All values in memory have
//! the C layout. Small ones stay in registers (`values`), and small functions are inlined (`facts`). The code reaches the runtime
//! through `ringhold_actor::untyped`.
//!
//! Read `unit` first, then `builder`.

mod bounds;
mod builder;
mod calls;
mod checks;
mod codec;
mod context;
mod entries;
mod expr;
mod facts;
mod flow;
mod heap;
mod memory;
mod numbers;
mod overflow;
mod patterns;
mod places;
mod shape;
#[cfg(test)]
mod tests;
mod unit;
mod values;

use ringhold_actor::cause::{Causes, Site};
use ringhold_actor::registry::HeapUse;
use ringhold_actor::schema::growing::Widths;
use ringhold_actor::schema::packed::Packing;
use ringhold_actor::untyped::{Askers, Layout};
use ringhold_compiler::ir::{Field, Module, Ty};
use ringhold_compiler::native::{line, plain_name};
use ringhold_compiler::undo::{Plan, Target};
use ringhold_compiler::{cuda, large, layout};

use crate::declared::Declared;
use crate::file::File;
use crate::problem::Problems;
use crate::program::{CompiledType, Program};
use crate::{formers, limits, schema};
use facts::Facts;
use unit::{Routine, Unit};

/// A worker's usual stack has room for frames of up to this size.
const USUAL_FRAMES_BYTES: u64 = 256 << 10;

/// Whose instructions the code may use.
#[derive(Clone, Copy)]
pub enum Processor {
    This,
    /// The oldest of this architecture.
    #[cfg(test)]
    Oldest,
}

/// An actor type, with the analyses that its code depends on.
struct Actor<'m> {
    /// Its position in the file.
    index: usize,
    module: &'m Module,
    plan: Plan<'m>,
    heap: ringhold_compiler::heap::Plan,
    /// One for each function.
    facts: Vec<Facts>,
    layout: Layout,
}

/// Compiles the actors of a file that has passed all checks.
pub fn compile(file: &File, declared: &[Declared], processor: Processor, problems: &mut Problems) -> Option<Program> {
    let modules = &file.actors;
    let actor = |(index, (module, declared))| {
        let heap = ringhold_compiler::heap::Plan::of_actor(module);
        let (plan, facts) = (Plan::of_actor(module, Target::Native), Facts::of_functions(module));
        Actor { index, module, plan, facts, layout: layout_of(module, declared, &heap.types), heap }
    };
    let actors: Vec<Actor> = modules.iter().zip(declared).enumerate().map(actor).collect();
    let mut unit = Unit::new(&actors, processor).map_err(|why| problems.at(modules[0].ident.span(), why)).ok()?;
    let receiver = |sender: usize, foreign: Option<usize>| {
        let is_imported =
            |other: &&Actor| foreign.is_some_and(|at| other.module.ident == modules[sender].foreign[at].ident);
        actors.iter().find(is_imported).unwrap_or(&actors[sender]).layout.type_id
    };
    let mut types = Vec::new();
    for (Actor { index, module, plan, .. }, declared) in actors.iter().zip(declared) {
        let routines = [Routine::Run(*index), Routine::Store(*index), Routine::Load(*index)];
        let entries = routines.map(|routine| unit.number(routine));
        let failed = |why| format!("cannot generate machine code for this actor: {why}. Make it smaller");
        unit.generate().map_err(|why| problems.at(module.ident.span(), failed(why))).ok()?;
        let frames_bytes = Some(unit.stack_bytes(entries[0])).filter(|bytes| *bytes > USUAL_FRAMES_BYTES);
        let stack_bytes = large::stack_bytes(module).max(frames_bytes.unwrap_or(0));
        limits::check_stack(module, stack_bytes, problems);
        let handler_line = module.reported_line(line(module.functions[module.handle].ident.span()));
        let heap = module.grows_at.map(|_| HeapUse { handler_line });
        let source = cuda::emit_growing(module, Packing::of(&declared.schema.state).initial().unwrap_or_default());
        types.push(CompiledType {
            schema: declared.schema.clone(),
            version: module.version,
            formers: formers::describe_all(module, problems),
            module: plain_name(&module.ident),
            event_bytes: declared.event_bytes,
            receivers: module.receivers().into_iter().map(|foreign| receiver(*index, foreign)).collect(),
            undoes_effects: plan.undoes_effects,
            defers: module.defers(),
            stack_bytes: stack_bytes as usize,
            cuda_spare_bytes: source.slot_spare_bytes as usize,
            cuda_types: source.types,
            cuda_functions: source.functions,
            log_lines: module.log_lines.clone(),
            causes: causes_of(module),
            heap,
            entries: entries.map(|routine| unit.offset(routine)),
        });
    }
    let image = unit.link();
    Some(Program { types, layouts: actors.into_iter().map(|actor| actor.layout).collect(), image })
}

fn causes_of(module: &Module) -> Causes {
    let checks = module
        .checks
        .iter()
        .map(|check| (Site { line: module.reported_line(check.line), check: check.number }, check.cause.clone()));
    Causes::new(checks.collect(), module.renamed_causes.clone())
}

/// `planned` are the types that the handler passes to the heap.
fn layout_of(module: &Module, declared: &Declared, planned: &[Ty]) -> Layout {
    let (state, message) = (Ty::Struct(module.state), Ty::Enum(module.message));
    Layout {
        type_id: declared.schema.type_id(),
        key_bytes: module.key.bytes() as usize,
        state_bytes: layout::of(module, &state).size as usize,
        message_bytes: layout::of(module, &message).size as usize,
        payload_bytes: declared.schema.message.size(),
        state_askers: askers_in(module, &state),
        message_askers: askers_in(module, &message),
        messages_have_timers: layout::messages_have_timers(module),
        state_grows: declared.schema.state.grows(),
        messages_grow: declared.schema.message.grows(),
        replies_grow: declared.schema.reply.grows(),
        plans: planned.iter().map(|ty| ringhold_actor::heap::Plan::of(&schema::describe(module, ty))).collect(),
    }
}

fn askers_in(module: &Module, ty: &Ty) -> Askers {
    let of_fields = |fields: &[Field], offsets: Vec<u64>| {
        let holders = fields.iter().zip(offsets).filter(|(field, _)| layout::has_askers(module, &field.ty));
        Askers::Fields(holders.map(|(field, offset)| (offset as u32, askers_in(module, &field.ty))).collect())
    };
    match ty {
        _ if !layout::has_askers(module, ty) => Askers::Fields(Vec::new()),
        Ty::Array(item, length) => Askers::Items {
            item: Box::new(askers_in(module, item)),
            item_bytes: layout::of(module, item).size as u32,
            length: *length,
        },
        Ty::Struct(id) if layout::growing(module, ty).is_some() => {
            let column = |field: &Field| if let Ty::Array(item, _) = &field.ty { Some((**item).clone()) } else { None };
            let columns: Vec<Ty> = module.structs[*id].fields.iter().map_while(column).collect();
            let width = |column: usize| columns.get(column).map_or(0, |item| layout::of(module, item).size as usize);
            // No key has an asker.
            let item = Box::new(askers_in(module, &columns[columns.len() - 1]));
            Askers::Buffer { item, widths: Widths(width(0), width(1)) }
        }
        Ty::Struct(id) => of_fields(&module.structs[*id].fields, layout::struct_fields(module, *id).offsets),
        Ty::Enum(id) => {
            let variants = module.enums[*id].variants.iter().enumerate();
            let offsets = |tag| layout::variant_fields(module, *id, tag).offsets;
            Askers::Variants(variants.map(|(tag, variant)| of_fields(&variant.fields, offsets(tag))).collect())
        }
        _ => Askers::Whole,
    }
}
