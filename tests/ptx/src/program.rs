//! The parts of a parsed program.

use crate::alu::{Binary, Compare, Round, Type, Unary};

/// A function or a kernel.
#[derive(Default)]
pub struct Function {
    pub name: String,
    pub code: Vec<Instruction>,
    pub registers: usize,
    pub local_bytes: usize,
    /// The size of the function's own parameters, plus the parameters that it passes to other functions.
    pub param_bytes: usize,
    pub params: Vec<Span>,
    pub result: Option<Span>,
}

/// A location in a function's parameters: its offset and its size.
pub type Span = (u32, u32);

pub struct Instruction {
    /// A predicate register, and the value that it must have for the instruction to run.
    pub guard: Option<(u32, bool)>,
    pub op: Op,
    /// The instruction's line in the PTX text.
    pub line: u32,
    /// The C++ line that the instruction was compiled from and, if its function was inlined, the line of the call. A
    /// line is 0 if the compiler did not report it.
    pub source: (u32, u32),
    /// The registers that the instruction reads and writes.
    pub reads: Box<[u32]>,
    pub writes: Box<[u32]>,
    /// Whether the function reads any register that this instruction writes.
    pub is_used: bool,
    /// The instruction's index among all instructions of the program.
    pub number: u32,
    /// The number of machine instructions that a GPU issues for this one. `position` is the number of machine
    /// instructions before it in the program.
    pub issues: u32,
    pub position: u32,
    /// The sum of the stall counts of those machine instructions, if the module has been calibrated.
    pub stall_count: Option<u32>,
}

/// The threads for which a memory access is ordered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    Block,
    Device,
    System,
}

/// The ordering that a memory access imposes on other accesses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Order {
    /// Whether other threads may access the same location concurrently. If not, a block may keep the loaded value in
    /// its own cache.
    pub is_strong: bool,
    pub acquires: bool,
    pub releases: bool,
    pub scope: Scope,
}

impl Order {
    pub fn read(parts: &[&str]) -> Order {
        let has = |part: &str| parts.contains(&part);
        let both = has("acq_rel") || has("sc");
        let scope = match () {
            () if has("cta") => Scope::Block,
            () if has("sys") || has("volatile") => Scope::System,
            () => Scope::Device,
        };
        Order {
            is_strong: both || has("relaxed") || has("acquire") || has("release") || has("volatile"),
            acquires: both || has("acquire"),
            releases: both || has("release"),
            scope,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Source {
    Register(u32),
    Value(u64),
    /// An offset in the block's shared memory, or in the function's own local memory.
    Shared(u32),
    Local(u32),
    Special(Special),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Special {
    Thread,
    Block,
    Threads,
    Blocks,
    WarpLane,
    Nanoseconds,
    Multiprocessor,
    Cycles,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Address {
    Memory(Source, i64),
    Param(u32),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Atomic {
    Add,
    Max,
    Min,
    And,
    Or,
    Exchange,
    Swap,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Op {
    Unary(Unary, Type, u32, Source),
    Binary(Binary, Type, u32, Source, Source),
    /// The flag selects rounding towards zero.
    MulAdd(Type, bool, u32, [Source; 3]),
    Insert(Type, u32, [Source; 4]),
    Select(Type, u32, Source, Source, Source),
    Compare(Compare, Type, u32, Source, Source),
    Convert {
        to: Type,
        from: Type,
        round: Option<Round>,
        into: u32,
        of: Source,
    },
    Permute(u32, Source, Source, Source),
    /// Shifts 64 bits, with the second operand above the first, to the left if `left`. The result is one half of them.
    Funnel {
        left: bool,
        wraps: bool,
        into: u32,
        of: [Source; 3],
    },
    Pack(Vec<u32>, Vec<Source>, Type),
    Load {
        address: Address,
        ty: Type,
        order: Order,
        into: Vec<u32>,
    },
    Store {
        address: Address,
        ty: Type,
        order: Order,
        of: Vec<Source>,
    },
    Atomic {
        kind: Atomic,
        order: Order,
        ty: Type,
        into: u32,
        address: Address,
        by: Source,
        with: Source,
    },
    Branch(usize),
    Call {
        to: Source,
        result: Option<Span>,
        args: Vec<Span>,
    },
    Return,
    Barrier(Source),
    SyncWarp(Source),
    Ballot {
        into: u32,
        vote: Source,
        members: Source,
    },
    Shuffle {
        into: u32,
        valid: Option<u32>,
        of: Source,
        warp_lane: Source,
        members: Source,
    },
    Match {
        into: u32,
        of: Source,
        members: Source,
    },
    Sleep(Source),
    Fence(Order),
    Trap,
}

impl Op {
    /// Returns the address that the instruction accesses.
    pub fn address(&self) -> Option<Address> {
        match self {
            Op::Load { address, .. } | Op::Store { address, .. } | Op::Atomic { address, .. } => Some(*address),
            _ => None,
        }
    }

    /// Returns the ordering of an access or a fence.
    pub fn order(&self) -> Option<Order> {
        match self {
            Op::Load { order, .. } | Op::Store { order, .. } | Op::Atomic { order, .. } | Op::Fence(order) => {
                Some(*order)
            }
            _ => None,
        }
    }
}

/// The base of function addresses. No other addresses are in this range.
pub const FUNCTIONS: u64 = 1 << 62;
