//! Decides which functions a GPU calls, instead of inlining them.
//!
//! Inlining keeps the state and the context in registers. But NVRTC's time grows much faster than the size of a function, so a
//! large handler is left in pieces.

use crate::front::is_outlined;
use crate::ir::{Expr, ExprKind, Module};
use crate::walk::Part;

/// The largest handler that is inlined as a whole. A size counts the nodes of the IR, with those of inlined calls.
const WHOLE_MAX: u64 = 10_000;
/// The largest function that is inlined in a larger handler.
const PIECE_MAX: u64 = 100;

/// Returns whether each function is called.
pub fn of(module: &Module) -> Vec<bool> {
    let (outlined, sizes) = with_limit(module, u64::MAX);
    let is_whole = sizes[module.handle] <= WHOLE_MAX || module.threads_per_actor > 1;
    if is_whole { outlined } else { with_limit(module, PIECE_MAX).0 }
}

/// Outlines the functions above a size, and also returns the sizes. A function follows those that it calls.
fn with_limit(module: &Module, inlined_max: u64) -> (Vec<bool>, Vec<u64>) {
    let (mut outlined, mut sizes) = (Vec::<bool>::new(), Vec::<u64>::new());
    for (id, function) in module.functions.iter().enumerate() {
        let mut size = 0u64;
        Part::Block(&function.body).each(&mut |part| {
            size = size.saturating_add(match part {
                Part::Expr(Expr { kind: ExprKind::Call { function, .. }, .. }) if !outlined[*function] => {
                    sizes[*function]
                }
                _ => 1,
            });
        });
        outlined.push(is_outlined(&function.ident) || (size > inlined_max && id != module.handle));
        sizes.push(size);
    }
    (outlined, sizes)
}
