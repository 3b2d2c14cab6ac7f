//! Decides which functions are inlined, and which locals need an address.

use std::collections::HashSet;

use ringhold_compiler::ir::{Argument, Arm, Expr, ExprKind, Function, Local, Module, Pass, Place, Ty};
use ringhold_compiler::layout;
use ringhold_compiler::walk::Part;

use super::patterns::has_overlapping_alternatives;

/// The largest function that is inlined at every call, and at its only call. A size counts the nodes of the IR, with those of
/// inlined calls, so the code grows at most by a constant factor.
const ALWAYS_INLINED_MAX: u64 = 80;
const ONCE_INLINED_MAX: u64 = 2_000;
/// Each copy of a function has its own stack slots. This many bytes of them count as one node.
const BYTES_PER_NODE: u64 = 64;

pub struct Facts {
    pub is_inlined: bool,
    /// The locals whose address is taken, and the reference parameters whose target must have one.
    pub in_memory: HashSet<Local>,
    /// The locals that are assigned after their declaration, or borrowed mutably.
    pub written: HashSet<Local>,
    size: u64,
}

impl Facts {
    pub fn of_functions(module: &Module) -> Vec<Facts> {
        let mut calls = vec![0; module.functions.len()];
        for function in &module.functions {
            Part::Block(&function.body).each(&mut |part| {
                if let Part::Expr(Expr { kind: ExprKind::Call { function, .. }, .. }) = part {
                    calls[*function] += 1;
                }
            });
        }
        let mut all = Vec::new();
        for (function, calls) in module.functions.iter().zip(calls) {
            let mut facts = Facts { is_inlined: false, in_memory: HashSet::new(), written: HashSet::new(), size: 0 };
            let owned = (0..function.locals.len()).filter(|local| !is_by_reference(function, Local(*local)));
            facts.size = owned.map(|local| slot_size(module, &function.locals[local].ty)).sum();
            facts.size += size_of(module, Part::Block(&function.body), &all);
            Part::Block(&function.body).each(&mut |part| facts.note(module, function, part, &all));
            facts.is_inlined = facts.size <= if calls == 1 { ONCE_INLINED_MAX } else { ALWAYS_INLINED_MAX };
            all.push(facts);
        }
        all
    }

    /// `callees` has the facts of the earlier functions, which include all that this one calls.
    fn note(&mut self, module: &Module, function: &Function, part: Part, callees: &[Facts]) {
        let expr = match part {
            Part::Expr(expr) => expr,
            Part::Place(place, true) if !place.deref => return self.written.extend([place.root]),
            Part::Place(..) | Part::Block(_) => return,
        };
        match &expr.kind {
            ExprKind::Borrow(place, _) => self.needs_address(function, place),
            ExprKind::Call { function: callee, arguments } => {
                let facts = &callees[*callee];
                for (argument, param) in arguments.iter().zip(&module.functions[*callee].params) {
                    if let Argument::Ref(place) | Argument::RefMut(place) = argument
                        && (!facts.is_inlined || facts.in_memory.contains(&param.local))
                    {
                        self.needs_address(function, place);
                    }
                }
            }
            _ => {}
        }
    }

    fn needs_address(&mut self, function: &Function, place: &Place) {
        if !place.deref || is_by_reference(function, place.root) {
            self.in_memory.insert(place.root);
        }
    }
}

/// Returns the size of a part of a function, with the calls that are inlined into it.
pub fn size_of(module: &Module, part: Part, callees: &[Facts]) -> u64 {
    let repeats_guard = |arm: &Arm| arm.guard.is_some() && has_overlapping_alternatives(&arm.pattern);
    let mut size = 0;
    part.each(&mut |part| {
        let Part::Expr(expr) = part else { return };
        size += 1 + slot_size(module, &expr.ty);
        size += match &expr.kind {
            ExprKind::Call { function, .. } if callees[*function].is_inlined => callees[*function].size,
            // Such a guard is lowered several times. If this function were inlined into another guard, the copies would multiply.
            ExprKind::Match { arms, .. } if arms.iter().any(repeats_guard) => ONCE_INLINED_MAX,
            _ => 0,
        };
    });
    size
}

/// Returns whether a local is a reference parameter. Its type in the IR is that of its target.
pub fn is_by_reference(function: &Function, local: Local) -> bool {
    function.params.get(local.0).is_some_and(|param| param.pass != Pass::Value)
}

fn slot_size(module: &Module, ty: &Ty) -> u64 {
    match ty {
        Ty::Array(..) | Ty::Struct(_) | Ty::Enum(_) => layout::of(module, ty).size / BYTES_PER_NODE,
        _ => 0,
    }
}
