//! A warp: threads that run together while they are at the same instruction.
//!
//! When they diverge, each group is a [`Strand`] until it reconverges with another. Registers and parameters have a
//! column for each thread, so that strands run independently.

mod access;
mod compute;
mod mask;
mod ordering;
mod strands;
mod timing;

use crate::alu::{Binary, Kind};
use crate::counts::{Counts, Level};
use crate::machine::{Calls, Fault, Pace, Random, now_ns};
use crate::memory::{PendingStores, PrivateMemory, Shared};
use crate::model;
use crate::model::caches::{L2, Multiprocessor};
use crate::parse::{Address, FUNCTIONS, Instruction, Module, NOWHERE, Op, Source, Span, Special};
use crate::races::Races;
use mask::{MaskThreads, threads_where};
use ordering::Postponed;

/// The number of threads in a warp.
pub const WARP_THREADS: usize = 32;
/// Bytes that each thread has for its local variables.
const LOCAL_BYTES: u64 = 32 << 10;

/// The error for a thread that depends on uninitialized memory.
const UNKNOWN: &str = "it goes by a value from memory where nothing was stored";

/// A value for each thread.
type PerThread = [u64; WARP_THREADS];

pub struct Warp {
    /// The number of the warp's first thread in the block.
    first: u32,
    /// The threads that have not exited.
    pub live: u32,
    registers: Vec<PerThread>,
    /// For each register, the threads whose value comes from uninitialized memory, directly or indirectly. That is not
    /// a fault as long as nothing depends on the value, because compilers load speculatively.
    unknown: Vec<u32>,
    /// The same for the lower 32 bits. A compiler may keep an enum's tag in one register with the padding after it.
    unknown_low: Vec<u32>,
    /// Whether there has ever been such a value.
    has_unknown: bool,
    /// The threads whose last load read uninitialized memory.
    not_stored: u32,
    /// Words of eight bytes.
    params: Vec<PerThread>,
    local: PrivateMemory,
    pub strands: Vec<Strand>,
    /// The number of turns for which the warp stalls.
    pub held: u32,
    /// Whether the warp yields the rest of this turn.
    yields: bool,
    /// If time is modelled: the warp's clock, the time at which each register is ready, and the time at which its loads
    /// are complete, all in cycles.
    pub clock: u64,
    ready: Vec<u64>,
    loaded: u64,
    /// The instruction whose fence the warp has waited for, but which it has not run yet.
    fenced: Option<u32>,
    /// For each thread of the warp's last access: the address, and the memory level with the value.
    places: Vec<u64>,
    accessed: Vec<(Level, u128)>,
}

/// Threads of a warp that are at the same instruction.
#[derive(Clone, Debug)]
pub struct Strand {
    pub mask: u32,
    pub state: State,
    frames: Vec<Frame>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Frame {
    function: usize,
    next: usize,
    /// The offsets at which the frame's registers, parameters and local variables begin.
    registers: usize,
    params: usize,
    local: u64,
    /// The location in which the caller expects the result.
    result: Option<Span>,
    postponed: Option<Postponed>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Ready,
    Asleep(u64),
    /// Waiting at a barrier of the block. `WarpBarrier` is a barrier of these threads of the warp.
    Barrier(u64),
    WarpBarrier(u32),
    /// Waiting at an instruction that other threads must run together with these.
    Waits,
}

/// The context in which a warp runs.
pub struct Core<'a> {
    pub module: &'a Module,
    pub memory: &'a mut Shared,
    pub own: &'a mut PrivateMemory,
    pub late: &'a mut PendingStores,
    pub counts: &'a mut Counts,
    pub block: u32,
    pub blocks: u32,
    pub threads: u32,
    pub pace: Pace,
    pub start_ns: u64,
    pub cycles: u64,
    /// The time until which the warp may run, if time is modelled.
    pub until: u64,
    /// The time of the other block that is furthest behind. A later access to memory that the blocks share must wait
    /// for that block.
    pub others: u64,
    pub random: &'a mut Random,
    pub multiprocessor: &'a mut Multiprocessor,
    pub l2: &'a mut L2,
    /// For each instruction of the program, the number of issued machine instructions and their cycles.
    pub spent: &'a mut [(u64, u64)],
    pub calls: &'a mut Calls,
    pub races: Option<&'a mut Races>,
    /// The number of the earlier instruction of a race.
    pub other_instruction: Option<u32>,
}

/// A thread, and a description of its illegal operation.
type ThreadFault = (u32, String);

/// The next action after a stretch of code.
enum After {
    Rest,
    Call { to: usize, result: Option<Span> },
    Return,
}

impl Op {
    /// Returns whether threads jump or wait after this instruction.
    fn moves(&self) -> bool {
        let waits = matches!(self, Op::Barrier(_) | Op::SyncWarp(_) | Op::Sleep(_));
        waits || self.is_exchange() || matches!(self, Op::Branch(_) | Op::Call { .. } | Op::Return)
    }

    /// Returns whether the threads of a warp must run this instruction together.
    fn is_exchange(&self) -> bool {
        matches!(self, Op::Ballot { .. } | Op::Shuffle { .. } | Op::Match { .. })
    }
}

impl Warp {
    pub fn new(first: u32, threads: u32, module: &Module, function: usize, arguments: &[u64]) -> Warp {
        let live = u32::MAX >> (WARP_THREADS as u32 - threads);
        let mut warp = Warp {
            first,
            live,
            registers: Vec::new(),
            unknown: Vec::new(),
            unknown_low: Vec::new(),
            has_unknown: false,
            not_stored: 0,
            params: Vec::new(),
            local: PrivateMemory::new(WARP_THREADS * LOCAL_BYTES as usize),
            strands: Vec::new(),
            held: 0,
            yields: false,
            clock: 0,
            ready: Vec::new(),
            loaded: 0,
            fenced: None,
            places: Vec::new(),
            accessed: Vec::new(),
        };
        let mut strand = Strand { mask: live, state: State::Ready, frames: Vec::new() };
        let kernel = &module.functions[function];
        warp.enter(&mut strand, module, function, None).expect("a kernel's variables fit");
        for ((at, _), argument) in kernel.params.iter().zip(arguments) {
            warp.params[*at as usize / 8] = [*argument; WARP_THREADS];
        }
        warp.strands.push(strand);
        warp
    }

    pub fn fault(&self, module: &Module, strand: &Strand, block: u32, warp_lane: u32, why: String) -> Fault {
        let (function, line, source) = strand.frames.last().map_or_else(Default::default, |frame| {
            let function = &module.functions[frame.function];
            let instruction = &function.code[frame.next.saturating_sub(1)];
            (function.name.clone(), instruction.line, instruction.source)
        });
        Fault { why, function, line, block, thread: self.first + warp_lane, sources: vec![source] }
    }

    /// Runs `turn` instructions, or fewer if all threads wait. Returns the number of instructions run.
    pub fn turn(&mut self, core: &mut Core<'_>, turn: u64) -> Result<u64, Fault> {
        let mut ran = 0;
        self.yields = false;
        while ran < turn && !self.yields && (core.pace != Pace::Model || self.clock < core.until) {
            let Some(index) = self.pick(core) else { break };
            let mut strand = self.strands.swap_remove(index);
            match self.go(&mut strand, core, turn - ran) {
                Ok(more) => ran += more,
                Err((warp_lane, why)) => {
                    let mut fault = self.fault(core.module, &strand, core.block, warp_lane, why);
                    let mut code = core.module.functions.iter().flat_map(|function| &function.code);
                    if let Some(other) = core.other_instruction.and_then(|number| code.nth(number as usize)) {
                        fault.why += &format!(" (line {})", other.line);
                        fault.sources.push(other.source);
                    }
                    return Err(fault);
                }
            }
            if !strand.frames.is_empty() {
                self.strands.push(strand);
            }
            if self.strands.len() > 1 {
                self.join(core.pace == Pace::Chance);
                while self.exchange_across_calls(core) {}
            }
            self.meet(core);
        }
        Ok(ran)
    }

    /// Runs threads until they wait, diverge, reconverge, or have run `turn` instructions.
    fn go(&mut self, strand: &mut Strand, core: &mut Core<'_>, turn: u64) -> Result<u64, ThreadFault> {
        if core.pace == Pace::Chance && strand.mask.count_ones() > 1 && core.random.below(200) == 0 {
            let rest = strand.mask & core.random.bits() as u32;
            if rest != 0 && rest != strand.mask {
                self.strands.push(Strand { mask: rest, ..strand.clone() });
                strand.mask &= !rest;
            }
        }
        let mut ran = 0;
        while ran < turn && strand.state == State::Ready {
            let mut frame = strand.frames.pop().expect("it runs in a function");
            let after = self.stretch(strand, &mut frame, core, turn, &mut ran);
            strand.frames.push(frame);
            match after? {
                After::Rest => break,
                After::Call { to, result } => {
                    let callee = &core.module.functions[to];
                    if callee.code.is_empty() {
                        return Err((
                            strand.mask.trailing_zeros(),
                            format!("`{}` is declared and not defined", callee.name),
                        ));
                    }
                    let Op::Call { args, .. } = &core.module.functions[frame.function].code[frame.next - 1].op else {
                        unreachable!("it was just run")
                    };
                    if core.calls.functions.contains(&to) {
                        let now = self.get(Source::Special(Special::Nanoseconds), &frame, core)[0];
                        core.calls.times_ns.push(now);
                    }
                    self.enter(strand, core.module, to, result)?;
                    let own = strand.frames.last().expect("it was just entered").params;
                    for ((to, _), from) in callee.params.iter().zip(args) {
                        self.copy(strand.mask, frame.params, *from, own, *to);
                    }
                }
                After::Return => {
                    strand.frames.pop();
                    let Some(above) = strand.frames.last().copied() else {
                        self.live &= !strand.mask;
                        // Threads that were waiting for these stop waiting.
                        let waits = self.strands.iter_mut().filter(|other| other.state == State::Waits);
                        waits.for_each(|other| other.state = State::Ready);
                        return Ok(ran);
                    };
                    if let (Some((to, _)), Some(from)) = (frame.result, core.module.functions[frame.function].result) {
                        self.copy(strand.mask, frame.params, from, above.params, to);
                    }
                }
            }
        }
        Ok(ran)
    }

    fn enter(
        &mut self,
        strand: &mut Strand,
        module: &Module,
        to: usize,
        result: Option<Span>,
    ) -> Result<(), ThreadFault> {
        let mut frame = Frame { function: to, next: 0, registers: 0, params: 0, local: 0, result, postponed: None };
        if let Some(caller) = strand.frames.last() {
            let of = &module.functions[caller.function];
            frame.registers = caller.registers + of.registers;
            frame.params = caller.params + of.param_bytes / 8;
            frame.local = caller.local + of.local_bytes.next_multiple_of(16) as u64;
        }
        let of = &module.functions[to];
        // Other strands may be in deeper calls, so their data must stay.
        self.registers.resize(self.registers.len().max(frame.registers + of.registers), [0; WARP_THREADS]);
        self.unknown.resize(self.registers.len(), 0);
        self.unknown_low.resize(self.registers.len(), 0);
        self.ready.resize(self.registers.len(), 0);
        self.params.resize(self.params.len().max(frame.params + of.param_bytes / 8), [0; WARP_THREADS]);
        strand.frames.push(frame);
        if frame.local + of.local_bytes as u64 > LOCAL_BYTES {
            return Err((strand.mask.trailing_zeros(), "its local variables do not fit".into()));
        }
        Ok(())
    }

    /// Copies a parameter from one function's parameters to another's.
    fn copy(&mut self, mask: u32, from_base: usize, (from, bytes): Span, to_base: usize, to: u32) {
        for word in 0..bytes.div_ceil(8) as usize {
            let value = self.params[from_base + from as usize / 8 + word];
            let own = &mut self.params[to_base + to as usize / 8 + word];
            MaskThreads(mask).for_each(|warp_lane| own[warp_lane] = value[warp_lane]);
        }
    }

    fn set(&mut self, frame: &Frame, register: u32, mask: u32, value: &PerThread) {
        if register == NOWHERE {
            return;
        }
        let own = &mut self.registers[frame.registers + register as usize];
        if mask == u32::MAX {
            *own = *value;
        } else {
            MaskThreads(mask).for_each(|warp_lane| own[warp_lane] = value[warp_lane]);
        }
    }

    fn get(&self, source: Source, frame: &Frame, core: &Core<'_>) -> PerThread {
        let special = match source {
            Source::Register(register) => return self.registers[frame.registers + register as usize],
            Source::Value(value) => return [value; WARP_THREADS],
            Source::Shared(at) => return [core.own.address() + u64::from(at); WARP_THREADS],
            Source::Local(at) => {
                let first = self.local.address() + frame.local + u64::from(at);
                return std::array::from_fn(|warp_lane| first + warp_lane as u64 * LOCAL_BYTES);
            }
            Source::Special(special) => special,
        };
        let same = match special {
            Special::Thread => return std::array::from_fn(|warp_lane| u64::from(self.first) + warp_lane as u64),
            Special::WarpLane => return std::array::from_fn(|warp_lane| warp_lane as u64),
            Special::Block | Special::Multiprocessor => core.block.into(),
            Special::Threads => core.threads.into(),
            Special::Blocks => core.blocks.into(),
            Special::Nanoseconds if core.pace == Pace::Host => now_ns(),
            Special::Nanoseconds => core.start_ns + model::nanoseconds(self.now(core)),
            Special::Cycles => self.now(core),
        };
        [same; WARP_THREADS]
    }

    /// Returns the time on the clock that is used for sleeping.
    fn now(&self, core: &Core<'_>) -> u64 {
        match core.pace {
            Pace::Host => now_ns(),
            Pace::Chance => core.cycles,
            Pace::Model => self.clock,
        }
    }

    /// Runs instructions of one function.
    fn stretch(
        &mut self,
        strand: &mut Strand,
        frame: &mut Frame,
        core: &mut Core<'_>,
        turn: u64,
        ran: &mut u64,
    ) -> Result<After, ThreadFault> {
        let module = core.module;
        let code = &module.functions[frame.function].code;
        let (depth, began, is_modelled) = (strand.frames.len() + 1, *ran, core.pace == Pace::Model);
        while *ran < turn {
            if *ran > began {
                let is_over = is_modelled && self.clock >= core.until;
                // Other threads at this instruction continue together with these.
                if is_over || self.strands.iter().any(|other| other.is_at(depth, frame)) {
                    break;
                }
            }
            if core.memory.is_late && !self.reorder(frame, strand.mask, code, core) {
                // A stall counts as a step. Otherwise the machine would assume that the warp has exited.
                *ran += 1;
                break;
            }
            let instruction = &code[frame.next];
            let mut mask = strand.mask;
            if let Some((register, when)) = instruction.guard {
                let register = frame.registers + register as usize;
                let unknown = self.unknown[register] & mask;
                if unknown != 0 {
                    frame.next += 1;
                    return Err((unknown.trailing_zeros(), UNKNOWN.into()));
                }
                let holds = &self.registers[register];
                mask = threads_where(mask, |warp_lane| (holds[warp_lane] & 1 == 1) == when);
            }
            if is_modelled && !self.wait_to_issue(frame, mask, instruction, core) {
                break;
            }
            frame.next += 1;
            *ran += 1;
            core.counts.instructions += 1;
            core.counts.of_threads += u64::from(mask.count_ones());
            if mask == 0 {
                if is_modelled {
                    self.charge(frame, mask, instruction, None, core);
                }
                continue;
            }
            let mut after = None;
            if instruction.op.moves() {
                self.part(strand, frame, mask, frame.next);
                after = self.control_flow(strand, frame, &instruction.op, core)?;
            }
            let level = if after.is_none() { self.compute(frame, mask, &instruction.op, core)? } else { None };
            if core.memory.is_late {
                self.check_order(mask, instruction, core)?;
            }
            if self.has_unknown {
                self.note_unknown(frame, mask, instruction)?;
            }
            if is_modelled && strand.state != State::Waits {
                self.charge(frame, mask, instruction, level, core);
            }
            if let Some(after) = after {
                return Ok(after);
            }
        }
        Ok(After::Rest)
    }

    /// Tracks which threads' results derive from uninitialized memory.
    fn note_unknown(&mut self, frame: &Frame, mask: u32, instruction: &Instruction) -> Result<(), ThreadFault> {
        let of = |register: &u32| self.unknown[frame.registers + *register as usize] & mask;
        let low = |source: &Source| match source {
            Source::Register(register) => self.unknown_low[frame.registers + *register as usize] & mask,
            _ => 0,
        };
        let unknown = match &instruction.op {
            Op::Convert { to, from, of, .. } if to.bits <= 32 && ![to.kind, from.kind].contains(&Kind::Float) => {
                low(of)
            }
            Op::Load { address: Address::Memory(Source::Register(base), _), .. }
            | Op::Store { address: Address::Memory(Source::Register(base), _), .. }
            | Op::Atomic { address: Address::Memory(Source::Register(base), _), .. }
                if of(base) != 0 =>
            {
                return Err((of(base).trailing_zeros(), UNKNOWN.into()));
            }
            Op::Load { .. } => std::mem::take(&mut self.not_stored),
            Op::Atomic { .. } | Op::Ballot { .. } | Op::Match { .. } | Op::Shuffle { .. } => 0,
            Op::Select(_, _, a, b, Source::Register(which)) => {
                let which = *which;
                let first = threads_where(mask, |warp_lane| {
                    self.registers[frame.registers + which as usize][warp_lane] & 1 == 1
                });
                let of_source =
                    |source: &Source| if let Source::Register(register) = source { of(register) } else { 0 };
                of(&which) | of_source(a) & first | of_source(b) & !first
            }
            _ => instruction.reads.iter().fold(0, |all, register| all | of(register)),
        };
        let unknown_low = match &instruction.op {
            Op::Insert(_, _, [_, base, Source::Value(32..64), _]) => low(base),
            Op::Binary(Binary::And | Binary::Or, _, _, a, b) => low(a) | low(b),
            Op::Pack(into, parts, ty) if into.len() == 1 && parts.len() <= 2 && ty.bits == 64 => low(&parts[0]),
            _ => unknown,
        };
        for register in &instruction.writes {
            let at = frame.registers + *register as usize;
            self.unknown[at] = self.unknown[at] & !mask | unknown;
            self.unknown_low[at] = self.unknown_low[at] & !mask | unknown_low;
        }
        Ok(())
    }

    /// Runs an instruction that makes threads jump or wait for each other. Returns `None` if they continue with the
    /// next one.
    fn control_flow(
        &mut self,
        strand: &mut Strand,
        frame: &mut Frame,
        op: &Op,
        core: &mut Core<'_>,
    ) -> Result<Option<After>, ThreadFault> {
        let first = strand.mask.trailing_zeros() as usize;
        match op {
            Op::Branch(to) => {
                frame.next = *to;
                let depth = strand.frames.len() + 1;
                // One of the other strands may be behind now.
                let others =
                    self.strands.iter().any(|other| other.state == State::Ready && other.frames.len() == depth);
                return Ok(others.then_some(After::Rest));
            }
            Op::Call { to, result, .. } => {
                let to = self.get(*to, frame, core);
                let same = threads_where(strand.mask, |warp_lane| to[warp_lane] == to[first]);
                self.part(strand, frame, same, frame.next - 1);
                let to = to[first].checked_sub(FUNCTIONS).filter(|to| (*to as usize) < core.module.functions.len());
                let to = to.ok_or((first as u32, "a call of what is no function".to_owned()))? as usize;
                return Ok(Some(After::Call { to, result: *result }));
            }
            Op::Return => return Ok(Some(After::Return)),
            Op::Barrier(barrier) => {
                core.counts.barriers += 1;
                strand.state = State::Barrier(self.get(*barrier, frame, core)[first]);
            }
            Op::SyncWarp(members) => {
                core.counts.warp_barriers += 1;
                let members = self.get(*members, frame, core);
                let same = threads_where(strand.mask, |warp_lane| members[warp_lane] == members[first]);
                self.part(strand, frame, same, frame.next - 1);
                let members = members[first] as u32;
                if members & self.live == strand.mask {
                    self.order_among(members, core);
                    return Ok(None);
                }
                strand.state = State::WarpBarrier(members);
            }
            Op::Sleep(ns) => {
                let ns = self.get(*ns, frame, core)[first] & u64::from(u32::MAX);
                let time = if core.pace == Pace::Host { ns } else { model::cycles(ns) };
                strand.state = State::Asleep(self.now(core) + time);
            }
            Op::Ballot { members, .. } | Op::Shuffle { members, .. } | Op::Match { members, .. } => {
                let members = self.get(*members, frame, core);
                if self.have_converged(strand, frame, &members, core) {
                    self.exchange(&[(*frame, strand.mask)], op, core);
                    return Ok(None);
                }
            }
            _ => return Ok(None),
        }
        Ok(Some(After::Rest))
    }
}
