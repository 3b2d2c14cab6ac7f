//! A warp's behaviour under weak memory ordering: it postpones loads, and reports its accesses to the race detector.

use super::mask::MaskThreads;
use super::{Core, Frame, ThreadFault, Warp};
use crate::counts::Level;
use crate::parse::{Address, Instruction, Op, Scope};
use crate::races::Access;
use crate::stale::GRANULE;

/// A relaxed load that later instructions of its thread overtake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Postponed {
    /// The load at this index has not run yet. The flag records whether an access has overtaken it.
    Passed(usize, bool),
    /// The load runs now, and the thread continues at `resume`.
    Due { load: usize, resume: usize },
}

impl Warp {
    /// Chooses the next instruction, which may skip a relaxed load or return to a skipped one. Returns false if the
    /// warp stalls first, so that other threads can react to the accesses that overtook the load.
    pub(super) fn reorder(&mut self, frame: &mut Frame, mask: u32, code: &[Instruction], core: &mut Core<'_>) -> bool {
        match frame.postponed {
            Some(Postponed::Due { load, .. }) if frame.next == load => return true,
            Some(Postponed::Due { resume, .. }) => (frame.next, frame.postponed) = (resume, None),
            _ => {}
        }
        if frame.postponed.is_none()
            && matches!(code[frame.next].op, Op::Load { order, .. } if order.is_strong && !order.acquires)
            && core.random.below(8) == 0
        {
            (frame.postponed, frame.next) = (Some(Postponed::Passed(frame.next, false)), frame.next + 1);
        }
        let Some(Postponed::Passed(load, was_passed)) = frame.postponed else { return true };
        let next = &code[frame.next];
        if self.may_pass(next, &code[load], frame, mask, core) {
            frame.postponed = Some(Postponed::Passed(load, was_passed || next.op.address().is_some()));
            return true;
        }
        (frame.postponed, frame.next) = (Some(Postponed::Due { load, resume: frame.next }), load);
        if was_passed && core.random.below(8) == 0 {
            self.held = 1 << core.random.below(6);
            self.yields = true;
        }
        !self.yields
    }

    /// Returns whether an instruction may run before an earlier load.
    fn may_pass(&self, later: &Instruction, load: &Instruction, frame: &Frame, mask: u32, core: &Core<'_>) -> bool {
        let share = |a: &[u32], b: &[u32]| a.iter().any(|register| b.contains(register));
        let depends = share(&later.reads, &load.writes) || share(&later.writes, &load.writes);
        let orders = later.op.order().is_some_and(|order| order.acquires || order.releases);
        if depends || orders || share(&later.writes, &load.reads) || later.op.moves() {
            return false;
        }
        let (Some(Address::Memory(a, to_a)), Some(Address::Memory(b, to_b))) = (later.op.address(), load.op.address())
        else {
            return true;
        };
        let (a, b) = (self.get(a, frame, core), self.get(b, frame, core));
        MaskThreads(mask)
            .all(|at| a[at].wrapping_add_signed(to_a) / GRANULE != b[at].wrapping_add_signed(to_b) / GRANULE)
    }

    /// Reports the access or the fence that these threads have just run to the race detector.
    pub(super) fn check_order(
        &self,
        mask: u32,
        instruction: &Instruction,
        core: &mut Core<'_>,
    ) -> Result<(), ThreadFault> {
        let (op, first) = (&instruction.op, core.block * core.threads + self.first);
        let (Some(order), Some(races)) = (op.order(), core.races.as_deref_mut()) else { return Ok(()) };
        let threads = MaskThreads(mask).map(|warp_lane| first + warp_lane as u32);
        let bytes = match op {
            _ if matches!(op.address(), Some(Address::Param(_))) => return Ok(()),
            Op::Load { ty, into, .. } => ty.bytes() * into.len(),
            Op::Store { ty, of, .. } => ty.bytes() * of.len(),
            Op::Atomic { ty, .. } => ty.bytes(),
            _ => {
                for thread in threads {
                    races.fence(thread, order);
                    if order.acquires {
                        core.memory.catch_up(thread);
                    }
                }
                return Ok(());
            }
        } as u64;
        races.advance();
        let (loads, stores) = (!matches!(op, Op::Store { .. }), !matches!(op, Op::Load { .. }));
        for ((thread, at), (level, value)) in threads.zip(&self.places).zip(&self.accessed) {
            let (at, level, value) = (*at, *level, *value);
            // Only a load from device memory knows which store it has read.
            if order.acquires && (stores || level != Level::Device || order.scope == Scope::Block) {
                core.memory.catch_up(thread);
            }
            if level == Level::Device || order.is_strong {
                let access =
                    Access { thread, instruction: instruction.number, level, at, bytes, order, loads, stores, value };
                races.access(&access).map_err(|race| {
                    core.other_instruction = Some(race.instruction);
                    let (thread_there, block) = (race.thread % core.threads, race.thread / core.threads);
                    (thread - first, format!("{} by thread {thread_there} of block {block}", race.what))
                })?;
            }
        }
        Ok(())
    }

    /// Records a barrier between these threads of the warp.
    pub(super) fn order_among(&self, members: u32, core: &mut Core<'_>) {
        core.late.met_in_warp(self.first, members);
        if let Some(races) = core.races.as_deref_mut() {
            let first = (core.block * core.threads + self.first) as usize;
            let threads = MaskThreads(members & self.live).map(|warp_lane| first + warp_lane);
            races.meet(threads.clone());
            core.memory.meet(threads);
        }
    }
}
