//! Advances a warp's clock by the time model.

use super::{Core, Frame, Warp};
use crate::counts::Level;
use crate::model;
use crate::parse::{Instruction, Op, Order, Scope};

impl Warp {
    /// Accounts for the time that an instruction takes.
    pub(super) fn charge(
        &mut self,
        frame: &Frame,
        instruction: &Instruction,
        level: Option<Level>,
        core: &mut Core<'_>,
    ) {
        let (issues, latency) = model::of(&instruction.op, level);
        let at = |register: &u32| frame.registers + *register as usize;
        let needed = instruction.reads.iter().map(|register| self.ready[at(register)]).max().unwrap_or(0);
        let before = self.clock;
        let order = match &instruction.op {
            Op::Load { order, .. } | Op::Store { order, .. } | Op::Atomic { order, .. } => Some(*order),
            Op::Fence(scope) => Some(Order { is_strong: true, acquires: false, releases: true, scope: *scope }),
            _ => None,
        };
        let mut issued = before.max(*core.issued);
        if issues > 0 {
            // Arithmetic that waits does not block other instructions: assemblers see to that.
            if level.is_some() || order.is_some() || instruction.op.moves() {
                issued = issued.max(needed);
            }
            if order.is_some_and(|order| order.releases && order.scope > Scope::Block) {
                issued = issued.max(self.stored);
            }
            self.clock = issued + issues;
            *core.issued = self.clock;
            if order.is_some_and(|order| order.acquires) {
                self.clock = issued + latency;
            }
            if matches!(instruction.op, Op::Store { .. } | Op::Atomic { .. }) && level > Some(Level::Local) {
                self.stored = self.stored.max(issued + latency);
            }
        }
        let ready = if issues == 0 { needed } else { issued.max(needed) + latency };
        instruction.writes.iter().for_each(|register| self.ready[at(register)] = ready);
        let spent = core.spent.entry(instruction.source).or_default();
        *spent = (spent.0 + issues, spent.1 + self.clock - before);
    }
}
