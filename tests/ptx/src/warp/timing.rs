//! Advances a warp's clock according to the time model.
//!
//! An instruction first waits until it can be issued, and takes effect at that time. So no warp sees a store before the
//! storing warp has computed the value.

use super::{Core, Frame, Warp};
use crate::counts::Level;
use crate::model;
use crate::parse::{Address, Atomic, Instruction, Op, Scope};

impl Warp {
    /// Waits until the threads in `mask` can issue an instruction. Returns false if other warps must catch up first, in
    /// which case the function is called again later.
    pub(super) fn wait_to_issue(
        &mut self,
        frame: &Frame,
        mask: u32,
        instruction: &Instruction,
        core: &mut Core<'_>,
    ) -> bool {
        if instruction.issues == 0 {
            return true;
        }
        let (before, op, scheduler) = (self.clock, &instruction.op, self.scheduler());
        self.clock += core.multiprocessor.fetch(scheduler, instruction.position);
        self.clock = self.clock.max(core.multiprocessor.issued[scheduler]);
        // Arithmetic that waits for operands does not block other instructions, because the assembler schedules around
        // it.
        if op.order().is_some() || op.moves() {
            self.clock = self.clock.max(self.needed(frame, instruction));
        }
        if let Some(order) = op.order().filter(|order| order.releases && mask != 0)
            && self.fenced.replace(instruction.number) != Some(instruction.number)
        {
            self.fence(order.scope, core);
        }
        core.spent[instruction.number as usize].1 += self.clock - before;
        if self.clock > core.others && mask != 0 && self.leaves_block(frame, mask, op, core) {
            core.until = core.until.min(self.clock);
        }
        self.clock < core.until
    }

    /// Accounts for an instruction that the threads in `mask` have run. `level` is the level of the accessed memory.
    pub(super) fn charge(
        &mut self,
        frame: &Frame,
        mask: u32,
        instruction: &Instruction,
        level: Option<Level>,
        core: &mut Core<'_>,
    ) {
        let (issued, op) = (self.clock, &instruction.op);
        let mut issues = u64::from(instruction.issues);
        let mut ready = self.needed(frame, instruction);
        let stall_count = instruction.stall_count.map(u64::from);
        if issues > 0 {
            let mut busy = 0;
            ready = match (level, op) {
                (Some(level), _) => self.access(level, instruction, &mut issues, &mut busy, core),
                (None, Op::Shuffle { .. } | Op::Match { .. }) => issued + model::SHARED,
                // Stall counts include the latency of arithmetic, unless it has to wait for memory first.
                (None, _) if stall_count.is_some() && ready <= issued => 0,
                (None, _) => ready.max(issued) + issues - 1 + model::ARITHMETIC,
            };
            issues = issues.min(stall_count.unwrap_or(issues));
            core.multiprocessor.issued[self.scheduler()] = issued + issues;
            if mask != 0 {
                busy = busy.max(jump(instruction, frame, core));
                if let Some(order) = op.order() {
                    self.fenced = None;
                    if order.acquires && level.is_some() {
                        busy = busy.max(ready - issued);
                    }
                    if order.acquires && order.scope > Scope::Block {
                        core.multiprocessor.invalidate();
                    }
                }
            }
            self.clock = issued + issues.max(busy);
        }
        self.clock = self.clock.max(issued + stall_count.unwrap_or(0));
        for register in &instruction.writes {
            // An instruction that no thread ran does not end the wait for an earlier result.
            let own = &mut self.ready[frame.registers + *register as usize];
            *own = if mask == 0 { ready.max(*own) } else { ready };
        }
        let spent = &mut core.spent[instruction.number as usize];
        *spent = (spent.0 + issues, spent.1 + self.clock - issued);
    }

    fn scheduler(&self) -> usize {
        self.first as usize / super::WARP_THREADS % model::SCHEDULERS
    }

    /// Returns when the operands of an instruction are ready.
    fn needed(&self, frame: &Frame, instruction: &Instruction) -> u64 {
        let ready = |register: u32| self.ready[frame.registers + register as usize];
        let guard = instruction.guard.map_or(0, |(register, _)| ready(register) + model::GUARD);
        instruction.reads.iter().fold(guard, |needed, register| needed.max(ready(*register)))
    }

    /// Returns whether an instruction accesses memory that other blocks can access too.
    fn leaves_block(&self, frame: &Frame, mask: u32, op: &Op, core: &Core<'_>) -> bool {
        let Some(Address::Memory(base, offset)) = op.address() else { return false };
        let base = self.get(base, frame, core);
        super::MaskThreads(mask).any(|warp_lane| {
            let at = base[warp_lane].wrapping_add_signed(offset);
            !core.own.has(at, 1) && !self.local.has(at, 1)
        })
    }

    /// Waits until the earlier accesses are complete.
    fn fence(&mut self, scope: Scope, core: &mut Core<'_>) {
        let multiprocessor = &mut *core.multiprocessor;
        self.clock += match scope {
            Scope::Block => model::FENCE_IN_BLOCK,
            _ if std::mem::take(&mut multiprocessor.has_stored) => model::FENCE_AFTER_STORE,
            _ => model::FENCE,
        };
        self.clock = self.clock.max(self.loaded);
        if scope == Scope::System {
            self.clock = self.clock.max(multiprocessor.confirmed);
        }
    }

    /// Returns the time at which the access that was just made completes. The access may add to `issues`, and keep the
    /// warp `busy` for longer.
    fn access(
        &mut self,
        level: Level,
        instruction: &Instruction,
        issues: &mut u64,
        busy: &mut u64,
        core: &mut Core<'_>,
    ) -> u64 {
        let (now, places, op) = (self.clock, &self.places[..], &instruction.op);
        let Core { memory, multiprocessor, l2, block, .. } = core;
        let offsets = places.iter().filter_map(|at| memory.offset_in_device(*at));
        let is_arithmetic = |kind: &Atomic| !matches!(kind, Atomic::Exchange | Atomic::Swap);
        let ready = match (level, op) {
            (Level::Local, _) => now + model::L1,
            (Level::Shared, Op::Atomic { kind, ty, .. }) if ty.bits == 64 && is_arithmetic(kind) => {
                let rounds = model::most_at_one_address(places);
                *issues = rounds * model::SWAP_ROUND.0;
                *busy = rounds * model::SWAP_ROUND.1 + (rounds - 1) * model::TAKEN;
                now + *busy
            }
            (Level::Shared, Op::Atomic { ty, .. }) => {
                let passes = model::most_at_one_address(places).max(model::bank_passes(places, ty.bytes() as u64));
                now + model::SHARED + (passes - 1) * model::BANK_PASS
            }
            (Level::Shared, Op::Load { ty, into, .. }) => {
                let passes = model::bank_passes(places, (ty.bytes() * into.len()) as u64);
                now + model::SHARED + (passes - 1) * model::BANK_PASS
            }
            (Level::Shared, _) | (Level::Device, Op::Store { .. }) => now,
            (Level::Host, Op::Store { .. }) => {
                multiprocessor.confirmed = now + model::HOST;
                now
            }
            (Level::Host, _) => now + model::HOST,
            (Level::Device, Op::Load { order, .. }) if order.is_strong && order.scope > Scope::Block => {
                offsets.map(|offset| l2.load(*block, offset, now)).fold(now, u64::max)
            }
            (Level::Device, Op::Atomic { kind, .. }) => {
                let mut back = 0;
                if is_arithmetic(kind) {
                    *issues += model::COMBINING;
                    back = if instruction.is_used { model::SHARED + 1 } else { 0 };
                }
                let sent = now + *issues - 1;
                offsets.map(|offset| l2.update(*block, offset, sent)).fold(sent, u64::max) + back
            }
            (Level::Device, _) => {
                offsets.map(|offset| multiprocessor.load(l2, *block, offset, now)).fold(now, u64::max)
            }
        };
        multiprocessor.has_stored |= level >= Level::Device && !matches!(op, Op::Load { .. });
        if instruction.is_used {
            self.loaded = self.loaded.max(ready);
        }
        ready
    }
}

/// Returns the cycles from an instruction that some threads have run to the next one, if it jumps.
fn jump(instruction: &Instruction, frame: &Frame, core: &Core<'_>) -> u64 {
    let taken = instruction.stall_count.map_or(model::TAKEN, |count| u64::from(count) + model::TAKEN_BEYOND_STALL);
    match instruction.op {
        Op::Branch(to) => {
            let target = core.module.functions[frame.function].code[to].position;
            let ahead = target.checked_sub(instruction.position).map(u64::from);
            let guarded = ahead.filter(|ahead| *ahead <= 1 + model::GUARDED_MAX);
            match instruction.stall_count {
                None => guarded.unwrap_or(taken),
                // The assembler has removed the branch.
                Some(0) => guarded.unwrap_or(0),
                Some(_) => taken,
            }
        }
        Op::Call { .. } | Op::Return => taken,
        _ => 0,
    }
}
