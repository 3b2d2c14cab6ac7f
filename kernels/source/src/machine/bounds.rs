//! Derives upper bounds of integers from the instructions that compute them, to drop checks of indexes and to unroll short loops.

use cranelift_codegen::ir::{InstructionData, Opcode, Value};

use super::builder::Builder;

/// How many instructions deep a bound is followed.
const DEPTH_MAX: u32 = 6;

impl Builder<'_, '_> {
    /// Returns the bits of a constant.
    pub fn known(&self, value: Value) -> Option<u64> {
        let graph = &self.b.func.dfg;
        match graph.insts[graph.value_def(value).inst()?] {
            InstructionData::UnaryImm { opcode: Opcode::Iconst, imm } => Some(imm.bits() as u64),
            _ => None,
        }
    }

    /// Returns a number that the value's bits, read as unsigned, do not exceed.
    pub fn bound(&self, value: Value) -> u64 {
        self.bound_within(value, DEPTH_MAX)
    }

    pub fn cannot_be_negative(&self, value: Value) -> bool {
        self.bound(value) >> (self.type_of(value).bits() - 1) == 0
    }

    fn bound_within(&self, value: Value, depth: u32) -> u64 {
        let (graph, all_ones) = (&self.b.func.dfg, u64::MAX >> (64 - self.type_of(value).bits()));
        if let Some(bound) = self.known(value).or(self.counters.get(&value).copied()) {
            return bound;
        }
        let Some(instruction) = graph.value_def(value).inst().filter(|_| depth > 0) else { return all_ones };
        let operands = graph.inst_args(instruction);
        let of = |position: usize| self.bound_within(operands[position], depth - 1);
        let bound = match graph.insts[instruction].opcode() {
            Opcode::Uextend | Opcode::Ireduce | Opcode::Udiv | Opcode::Ushr => of(0),
            Opcode::Sextend if of(0) >> (self.type_of(operands[0]).bits() - 1) == 0 => of(0),
            Opcode::Band | Opcode::Umin => of(0).min(of(1)),
            Opcode::Urem => of(1).saturating_sub(1),
            Opcode::Iadd => of(0).saturating_add(of(1)),
            _ => all_ones,
        };
        bound.min(all_ones)
    }
}
