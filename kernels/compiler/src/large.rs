//! Large values: assigns them without a copy on the stack, and bounds the stack that the rest need.

use crate::ir::{Expr, ExprKind, Module, Pass, Place, Ty};
use crate::layout;
use crate::walk::Part;

/// Values up to this size are built on the stack, however the compiler chooses.
const SMALL_BYTES_MAX: u64 = 1024;
/// The upper limit for a handler's stack.
const STACK_BYTES_MAX: u64 = 1 << 30;

fn large_bytes(module: &Module, ty: &Ty) -> Option<u64> {
    let is_plain = matches!(ty, Ty::Array(..) | Ty::Struct(_) | Ty::Enum(_)) && !layout::has_references(module, ty);
    is_plain.then(|| layout::of(module, ty).size).filter(|bytes| *bytes > SMALL_BYTES_MAX)
}

/// How a value is written in place.
pub enum Piece {
    /// As a whole: the value of [`InPlace::values`] with this number.
    Value(usize),
    /// As the value that zero bytes encode.
    Zero,
    /// Each item of an array of this length.
    Items(u32, Box<Piece>),
    /// The fields of a struct.
    Fields { id: usize, fields: Vec<(usize, Piece)> },
    /// The tag of an enum and the fields of its variant.
    Variant { id: usize, variant: usize, fields: Vec<(usize, Piece)> },
}

/// A large literal that is assigned piece by piece.
pub struct InPlace<'a> {
    /// The values to evaluate first, in this order.
    pub values: Vec<&'a Expr>,
    pub piece: Piece,
}

impl<'a> InPlace<'a> {
    /// Returns `None` if the value is small, or not a literal. Rust cannot write `variants` in place.
    pub fn of(module: &Module, value: &'a Expr, variants: bool) -> Option<InPlace<'a>> {
        let mut values = Vec::new();
        let piece = piece(module, value, variants, &mut values);
        (!matches!(piece, Piece::Value(_))).then_some(InPlace { values, piece })
    }
}

fn piece<'a>(module: &Module, value: &'a Expr, variants: bool, values: &mut Vec<&'a Expr>) -> Piece {
    let mut of = |fields: &'a [(usize, Expr)]| {
        fields.iter().map(|(index, field)| (*index, piece(module, field, variants, values))).collect()
    };
    match large_bytes(module, &value.ty).map(|_| &value.kind) {
        Some(ExprKind::Struct { id, fields }) => Piece::Fields { id: *id, fields: of(fields) },
        Some(ExprKind::Variant { id, variant, fields }) if variants => {
            Piece::Variant { id: *id, variant: *variant, fields: of(fields) }
        }
        Some(ExprKind::Zero) => Piece::Zero,
        Some(ExprKind::Repeat(item, length)) => Piece::Items(*length, Box::new(piece(module, item, variants, values))),
        _ => {
            values.push(value);
            Piece::Value(values.len() - 1)
        }
    }
}

/// Returns the large place that an assignment through a reference copies, if evaluating the destination cannot change it.
pub fn copied<'a>(module: &Module, to: &Place, value: &'a Expr) -> Option<&'a Place> {
    let ExprKind::Place(from) = &value.kind else { return None };
    let mut writes = false;
    for index in Part::Place(to, true).parts() {
        index.each(&mut |part| writes |= matches!(part, Part::Place(_, true)));
    }
    (large_bytes(module, &value.ty).is_some() && to.deref && !writes).then_some(from)
}

/// Returns how much stack the handler may need for large values: for each local and each temporary, and once more for the copies
/// that a compiler makes when it does not optimize.
pub fn stack_bytes(module: &Module) -> u64 {
    let mut of_functions = Vec::new();
    for function in &module.functions {
        let is_reference = |local: usize| function.params.get(local).is_some_and(|param| param.pass != Pass::Value);
        let locals = function.locals.iter().enumerate().filter(|(local, _)| !is_reference(*local));
        let locals = locals.filter_map(|(_, local)| large_bytes(module, &local.ty));
        let temporaries = temporary_bytes(module, Part::Block(&function.body), &of_functions);
        of_functions.push(locals.fold(temporaries, u64::saturating_add));
    }
    of_functions[module.handle].saturating_mul(2).min(STACK_BYTES_MAX)
}

fn temporary_bytes(module: &Module, part: Part<'_>, of_functions: &[u64]) -> u64 {
    let (mut parts, mut own) = (part.parts(), 0);
    if let Part::Expr(expr) = part {
        own = large_bytes(module, &expr.ty).unwrap_or(0);
        match &expr.kind {
            ExprKind::Call { function, .. } => own = own.saturating_add(of_functions[*function]),
            ExprKind::Assign(to, value) => {
                if let Some(from) = copied(module, to, value) {
                    parts[0] = Part::Place(from, false);
                } else if let Some(in_place) = InPlace::of(module, value, false).filter(|_| to.deref) {
                    parts.splice(..1, in_place.values.into_iter().map(Part::Expr));
                }
            }
            _ => {}
        }
    }
    parts.into_iter().map(|part| temporary_bytes(module, part, of_functions)).fold(own, u64::saturating_add)
}
