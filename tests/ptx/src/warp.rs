//! A warp: threads that run together while they are at the same instruction.
//!
//! When they diverge, each group is a [`Strand`] until it reconverges with another. Registers and parameters have a column for
//! each thread, so that strands run independently.

mod access;

use crate::alu::{self, Binary, Kind, Type};
use crate::counts::{Counts, Level};
use crate::machine::{Fault, Pace, Random, Spent, now_ns};
use crate::memory::{Late, Own, Shared};
use crate::model;
use crate::parse::{Address, FUNCTIONS, Instruction, Module, NOWHERE, Op, Order, Scope, Source, Span, Special};

/// Threads of a warp.
pub const WARP_THREADS: usize = 32;
/// Bytes that each thread has for its local variables.
const LOCAL_BYTES: u64 = 32 << 10;
/// The number of cache lines that a warp can find in its block's cache, if time is modelled.
const CACHED: usize = 1024;

/// The error for a thread that depends on uninitialized memory.
const UNKNOWN: &str = "it goes by a value from memory where nothing was stored";

/// A value for each thread.
type PerThread = [u64; WARP_THREADS];

pub struct Warp {
    /// Its first thread's number in the block.
    first: u32,
    /// Threads that have not ended.
    pub live: u32,
    registers: Vec<PerThread>,
    /// For each register, the threads whose value comes from uninitialized memory, directly or indirectly. That is not a fault as
    /// long as nothing depends on the value, because compilers load speculatively.
    unknown: Vec<u32>,
    /// Whether there has ever been such a value.
    has_unknown: bool,
    /// The threads whose last load read uninitialized memory.
    not_stored: u32,
    /// Words of eight bytes.
    params: Vec<PerThread>,
    local: Own,
    pub strands: Vec<Strand>,
    /// It stalls for this many of its turns.
    pub held: u32,
    /// If time is modelled, in cycles: its own clock, when each register is ready, and when its last store completes.
    pub clock: u64,
    ready: Vec<u64>,
    stored: u64,
    cached: Vec<u64>,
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
    /// Where its registers, parameters and local variables begin.
    registers: usize,
    params: usize,
    local: u64,
    /// Where its caller wants the result.
    result: Option<Span>,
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
    pub own: &'a mut Own,
    pub late: &'a mut Late,
    pub counts: &'a mut Counts,
    pub block: u32,
    pub blocks: u32,
    pub threads: u32,
    pub pace: Pace,
    pub start_ns: u64,
    pub cycles: u64,
    /// The time until which it may run, if time is modelled.
    pub until: u64,
    pub random: &'a mut Random,
    pub issued: &'a mut u64,
    pub spent: &'a mut Spent,
}

/// A thread, and the illegal thing that it did.
type Wrong = (u32, String);

/// What comes after a stretch of code.
enum After {
    Rest,
    Call { to: usize, result: Option<Span> },
    Return,
}

/// Iterates over the threads in a mask.
struct Those(u32);

impl Iterator for Those {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        let warp_lane = self.0.trailing_zeros() as usize;
        self.0 &= self.0.wrapping_sub(1);
        (warp_lane < WARP_THREADS).then_some(warp_lane)
    }
}

/// Returns the threads for which something holds.
fn those(mask: u32, holds: impl Fn(usize) -> bool) -> u32 {
    Those(mask).fold(0, |all, warp_lane| all | u32::from(holds(warp_lane)) << warp_lane)
}

/// Computes a value for each thread.
fn each(mask: u32, f: impl Fn(usize) -> u64) -> PerThread {
    if mask == u32::MAX {
        return std::array::from_fn(f);
    }
    let mut values = [0; WARP_THREADS];
    Those(mask).for_each(|warp_lane| values[warp_lane] = f(warp_lane));
    values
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
            has_unknown: false,
            not_stored: 0,
            params: Vec::new(),
            local: Own::new(WARP_THREADS * LOCAL_BYTES as usize),
            strands: Vec::new(),
            held: 0,
            clock: 0,
            ready: Vec::new(),
            stored: 0,
            cached: vec![u64::MAX; CACHED],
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
        let (function, line) = strand.frames.last().map_or_else(Default::default, |frame| {
            let function = &module.functions[frame.function];
            (function.name.clone(), function.code[frame.next.saturating_sub(1)].line)
        });
        Fault { why, function, line, block, thread: self.first + warp_lane }
    }

    /// Runs `turn` instructions, or fewer if all its threads wait. Returns how many it ran.
    pub fn turn(&mut self, core: &mut Core<'_>, turn: u64) -> Result<u64, Fault> {
        let mut ran = 0;
        while ran < turn && (core.pace != Pace::Model || self.clock < core.until) {
            let Some(index) = self.pick(core) else { break };
            let mut strand = self.strands.swap_remove(index);
            match self.go(&mut strand, core, turn - ran) {
                Ok(more) => ran += more,
                Err((warp_lane, why)) => return Err(self.fault(core.module, &strand, core.block, warp_lane, why)),
            }
            if !strand.frames.is_empty() {
                self.strands.push(strand);
            }
            if self.strands.len() > 1 {
                self.join(core.pace == Pace::Chance);
                while self.meet_by_calls(core) {}
            }
            self.meet(core);
        }
        Ok(ran)
    }

    /// Chooses the strand that runs next.
    fn pick(&self, core: &mut Core<'_>) -> Option<usize> {
        let ready = (0..self.strands.len()).filter(|at| self.strands[*at].state == State::Ready);
        if core.pace == Pace::Chance {
            let count = ready.clone().count();
            return ready.clone().nth(core.random.below(count));
        }
        // Pick the strand that is furthest behind, so that strands reconverge where a branch ends.
        ready.min_by(|a, b| self.strands[*a].order(&self.strands[*b]))
    }

    /// Merges strands that are at the same place.
    fn join(&mut self, is_chance: bool) {
        let joins = |of: &Strand| of.state == State::Waits || of.state == State::Ready && !is_chance;
        let mut at = 0;
        while at < self.strands.len() {
            let mut other = at + 1;
            while other < self.strands.len() {
                let (a, b) = (&self.strands[at], &self.strands[other]);
                if joins(a) && joins(b) && a.frames == b.frames {
                    let gone = self.strands.swap_remove(other);
                    self.strands[at].mask |= gone.mask;
                    self.strands[at].state = State::Ready;
                } else {
                    other += 1;
                }
            }
            at += 1;
        }
    }

    /// Runs a collective instruction that all its threads have reached through different calls. Returns whether there was one.
    fn meet_by_calls(&mut self, core: &mut Core<'_>) -> bool {
        let place = |strand: &Strand| strand.frames.last().map(|frame| (frame.function, frame.next));
        for strand in self.strands.iter().filter(|strand| strand.state == State::Waits) {
            let (function, next) = place(strand).expect("it runs in a function");
            let op = &core.module.functions[function].code[next].op;
            let (Op::Ballot { members, .. } | Op::Shuffle { members, .. } | Op::Match { members, .. }) = op else {
                continue;
            };
            let frame = strand.frames.last().expect("it runs in a function");
            let members = self.get(*members, frame, core)[strand.mask.trailing_zeros() as usize] as u32 & self.live;
            let is_there = |other: &Strand| other.state == State::Waits && place(other) == place(strand);
            let there = self.strands.iter().filter(|other| is_there(other));
            let there: Vec<(Frame, u32)> =
                there.map(|other| (other.frames[other.frames.len() - 1], other.mask)).collect();
            if there.iter().fold(0, |all, (_, mask)| all | mask) != members {
                continue;
            }
            core.counts.instructions += 1;
            core.counts.of_threads += u64::from(members.count_ones());
            self.exchange(&there, op, core);
            for strand in &mut self.strands {
                if strand.state == State::Waits && place(strand) == Some((function, next)) {
                    strand.state = State::Ready;
                    strand.frames.last_mut().expect("it runs in a function").next += 1;
                }
            }
            return true;
        }
        false
    }

    /// Releases the threads that have all reached a warp barrier.
    fn meet(&mut self, core: &mut Core<'_>) {
        while let Some(members) = self.strands.iter().find_map(|strand| match strand.state {
            State::WarpBarrier(members) => {
                let there = self.strands.iter().filter(|other| other.state == strand.state);
                let there = there.fold(0, |all, other| all | other.mask);
                (there == members & self.live).then_some(members)
            }
            _ => None,
        }) {
            core.late.met_in_warp(self.first, members);
            let there = self.strands.iter_mut().filter(|strand| strand.state == State::WarpBarrier(members));
            there.for_each(|strand| strand.state = State::Ready);
        }
    }

    /// Runs threads until they wait, diverge, reconverge, or have run `turn` instructions.
    fn go(&mut self, strand: &mut Strand, core: &mut Core<'_>, turn: u64) -> Result<u64, Wrong> {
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

    fn enter(&mut self, strand: &mut Strand, module: &Module, to: usize, result: Option<Span>) -> Result<(), Wrong> {
        let mut frame = Frame { function: to, next: 0, registers: 0, params: 0, local: 0, result };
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
            Those(mask).for_each(|warp_lane| own[warp_lane] = value[warp_lane]);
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
            Those(mask).for_each(|warp_lane| own[warp_lane] = value[warp_lane]);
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

    /// Splits off the threads that are not in `mask`. They continue at `next`.
    fn part(&mut self, strand: &mut Strand, frame: &Frame, mask: u32, next: usize) {
        let rest = strand.mask & !mask;
        if rest != 0 {
            let mut frames = strand.frames.clone();
            frames.push(Frame { next, ..*frame });
            self.strands.push(Strand { mask: rest, state: State::Ready, frames });
            strand.mask = mask;
        }
    }

    /// Returns whether all threads that run this instruction together have arrived. If not, these threads wait.
    fn are_here(&mut self, strand: &mut Strand, frame: &mut Frame, members: &PerThread, core: &mut Core<'_>) -> bool {
        let members = members[strand.mask.trailing_zeros() as usize] as u32 & self.live;
        if members & !strand.mask != 0 {
            // The instruction is counted when it runs.
            core.counts.instructions -= 1;
            core.counts.of_threads -= u64::from(strand.mask.count_ones());
            frame.next -= 1;
            strand.state = State::Waits;
            return false;
        }
        self.part(strand, frame, members, frame.next - 1);
        true
    }

    /// Runs instructions of one function.
    fn stretch(
        &mut self,
        strand: &mut Strand,
        frame: &mut Frame,
        core: &mut Core<'_>,
        turn: u64,
        ran: &mut u64,
    ) -> Result<After, Wrong> {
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
            let instruction = &code[frame.next];
            frame.next += 1;
            *ran += 1;
            let mut mask = strand.mask;
            if let Some((register, when)) = instruction.guard {
                let register = frame.registers + register as usize;
                let unknown = self.unknown[register] & mask;
                if unknown != 0 {
                    return Err((unknown.trailing_zeros(), UNKNOWN.into()));
                }
                let holds = &self.registers[register];
                mask = those(mask, |warp_lane| (holds[warp_lane] & 1 == 1) == when);
            }
            core.counts.instructions += 1;
            core.counts.of_threads += u64::from(mask.count_ones());
            if mask == 0 {
                if is_modelled {
                    self.charge(frame, instruction, None, core);
                }
                continue;
            }
            let mut after = None;
            if instruction.op.moves() {
                self.part(strand, frame, mask, frame.next);
                after = self.go_elsewhere(strand, frame, &instruction.op, core)?;
            }
            let level = if after.is_none() { self.compute(frame, mask, &instruction.op, core)? } else { None };
            if self.has_unknown {
                self.note_unknown(frame, mask, instruction)?;
            }
            if is_modelled && strand.state != State::Waits {
                self.charge(frame, instruction, level, core);
            }
            if let Some(after) = after {
                return Ok(after);
            }
        }
        Ok(After::Rest)
    }

    /// Tracks which threads' results derive from uninitialized memory.
    fn note_unknown(&mut self, frame: &Frame, mask: u32, instruction: &Instruction) -> Result<(), Wrong> {
        let of = |register: &u32| self.unknown[frame.registers + *register as usize] & mask;
        let unknown = match &instruction.op {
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
                let first =
                    those(mask, |warp_lane| self.registers[frame.registers + which as usize][warp_lane] & 1 == 1);
                let of_source =
                    |source: &Source| if let Source::Register(register) = source { of(register) } else { 0 };
                of(&which) | of_source(a) & first | of_source(b) & !first
            }
            _ => instruction.reads.iter().fold(0, |all, register| all | of(register)),
        };
        for register in &instruction.writes {
            let own = &mut self.unknown[frame.registers + *register as usize];
            *own = *own & !mask | unknown;
        }
        Ok(())
    }

    /// Runs an instruction that makes threads jump or wait for each other. Returns `None` if they continue with the next one.
    fn go_elsewhere(
        &mut self,
        strand: &mut Strand,
        frame: &mut Frame,
        op: &Op,
        core: &mut Core<'_>,
    ) -> Result<Option<After>, Wrong> {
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
                let same = those(strand.mask, |warp_lane| to[warp_lane] == to[first]);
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
                let same = those(strand.mask, |warp_lane| members[warp_lane] == members[first]);
                self.part(strand, frame, same, frame.next - 1);
                let members = members[first] as u32;
                if members & self.live == strand.mask {
                    core.late.met_in_warp(self.first, members);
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
                if self.are_here(strand, frame, &members, core) {
                    self.exchange(&[(*frame, strand.mask)], op, core);
                    return Ok(None);
                }
            }
            _ => return Ok(None),
        }
        Ok(Some(After::Rest))
    }

    /// Exchanges values between these threads. They may have arrived through different calls.
    fn exchange(&mut self, there: &[(Frame, u32)], op: &Op, core: &Core<'_>) {
        let mask = there.iter().fold(0, |all, (_, mask)| all | mask);
        let get = |source: &Source| {
            let mut values = [0; WARP_THREADS];
            for (frame, mask) in there {
                let own = self.get(*source, frame, core);
                Those(*mask).for_each(|warp_lane| values[warp_lane] = own[warp_lane]);
            }
            values
        };
        let (into, values, valid) = match op {
            Op::Ballot { into, vote, .. } => {
                let vote = get(vote);
                (*into, [those(mask, |warp_lane| vote[warp_lane] & 1 == 1).into(); WARP_THREADS], None)
            }
            Op::Match { into, of, .. } => {
                let of = get(of);
                (*into, each(mask, |warp_lane| those(mask, |other| of[other] == of[warp_lane]).into()), None)
            }
            Op::Shuffle { into, valid, of, warp_lane, .. } => {
                let (of, from) = (get(of), get(warp_lane));
                let is_there = |warp_lane: usize| mask >> (from[warp_lane] % WARP_THREADS as u64) & 1 == 1;
                let got = each(mask, |warp_lane| {
                    if is_there(warp_lane) { of[from[warp_lane] as usize % WARP_THREADS] } else { of[warp_lane] }
                });
                (*into, got, valid.map(|valid| (valid, each(mask, |warp_lane| is_there(warp_lane).into()))))
            }
            _ => unreachable!("no other instruction waits for a warp's threads"),
        };
        for (frame, mask) in there {
            self.set(frame, into, *mask, &values);
            valid.iter().for_each(|(valid, were_there)| self.set(frame, *valid, *mask, were_there));
        }
    }

    /// Runs any other instruction. Returns the level of the memory that it accesses.
    fn compute(&mut self, frame: &Frame, mask: u32, op: &Op, core: &mut Core<'_>) -> Result<Option<Level>, Wrong> {
        let get = |source: &Source| self.get(*source, frame, core);
        let (into, value) = match op {
            Op::Unary(unary, ty, into, a) => {
                let a = get(a);
                (into, each(mask, |warp_lane| unary.of(*ty, a[warp_lane])))
            }
            Op::Binary(binary, ty, into, a, b) => {
                let (a, b, cut) = (get(a), get(b), ty.cut(u64::MAX));
                let value = match binary {
                    _ if ty.kind == Kind::Float => each(mask, |warp_lane| binary.of(*ty, a[warp_lane], b[warp_lane])),
                    // The most frequent operations.
                    Binary::Add => each(mask, |warp_lane| a[warp_lane].wrapping_add(b[warp_lane]) & cut),
                    Binary::Subtract => each(mask, |warp_lane| a[warp_lane].wrapping_sub(b[warp_lane]) & cut),
                    Binary::And => each(mask, |warp_lane| a[warp_lane] & b[warp_lane] & cut),
                    Binary::Or => each(mask, |warp_lane| (a[warp_lane] | b[warp_lane]) & cut),
                    Binary::Xor => each(mask, |warp_lane| (a[warp_lane] ^ b[warp_lane]) & cut),
                    _ => each(mask, |warp_lane| binary.of(*ty, a[warp_lane], b[warp_lane])),
                };
                (into, value)
            }
            Op::MulAdd(ty, to_zero, into, [a, b, c]) => {
                let (a, b, c) = (get(a), get(b), get(c));
                (
                    into,
                    each(mask, |warp_lane| alu::multiply_add(*ty, *to_zero, a[warp_lane], b[warp_lane], c[warp_lane])),
                )
            }
            Op::Insert(ty, into, of) => {
                let of = [get(&of[0]), get(&of[1]), get(&of[2]), get(&of[3])];
                (into, each(mask, |warp_lane| alu::insert(*ty, of.map(|operand| operand[warp_lane]))))
            }
            Op::Select(ty, into, a, b, which) => {
                let (a, b, which) = (get(a), get(b), get(which));
                (
                    into,
                    each(mask, |warp_lane| ty.cut(if which[warp_lane] & 1 == 1 { a[warp_lane] } else { b[warp_lane] })),
                )
            }
            Op::Compare(compare, ty, into, a, b) => {
                let (a, b) = (get(a), get(b));
                (into, each(mask, |warp_lane| compare.of(*ty, a[warp_lane], b[warp_lane]).into()))
            }
            Op::Convert { to, from, round, into, of } => {
                let of = get(of);
                (into, each(mask, |warp_lane| alu::convert(*to, *from, *round, of[warp_lane])))
            }
            Op::Funnel { left, wraps, into, of: [low, high, by] } => {
                let (low, high, by) = (get(low), get(high), get(by));
                (
                    into,
                    each(mask, |warp_lane| alu::funnel(*left, *wraps, low[warp_lane], high[warp_lane], by[warp_lane])),
                )
            }
            Op::Permute(into, a, b, which) => {
                let (a, b, which) = (get(a), get(b), get(which));
                (into, each(mask, |warp_lane| alu::permute(a[warp_lane], b[warp_lane], which[warp_lane])))
            }
            Op::Pack(into, of, ty) => {
                self.pack(frame, mask, into, of, *ty, core);
                return Ok(None);
            }
            Op::Load { address, ty, order, into } => return self.load(frame, mask, *address, *ty, *order, into, core),
            Op::Store { address, ty, order, of } => return self.store(frame, mask, *address, *ty, *order, of, core),
            Op::Atomic { .. } => return self.atomic(frame, mask, op, core).map(Some),
            Op::Fence(scope) => {
                for warp_lane in Those(mask) {
                    core.memory.release(core.late, (self.first, warp_lane as u32), *scope);
                }
                return Ok(None);
            }
            Op::Trap => return Err((mask.trailing_zeros(), "a trap".into())),
            _ => return Ok(None),
        };
        self.set(frame, *into, mask, &value);
        Ok(None)
    }

    fn pack(&mut self, frame: &Frame, mask: u32, into: &[u32], of: &[Source], ty: Type, core: &Core<'_>) {
        match (into, of) {
            // A 128-bit register occupies two slots.
            ([into], [low, high]) if ty.bits == 128 => {
                let (low, high) = (self.get(*low, frame, core), self.get(*high, frame, core));
                self.set(frame, *into, mask, &low);
                self.set(frame, *into + 1, mask, &high);
            }
            ([low, high], [Source::Register(of)]) if ty.bits == 128 => {
                let [first, second] = [*of, *of + 1].map(|register| self.get(Source::Register(register), frame, core));
                self.set(frame, *low, mask, &first);
                self.set(frame, *high, mask, &second);
            }
            ([into], parts) => {
                let bits = ty.bits / parts.len() as u32;
                let part = Type { bits, ..ty };
                let parts: Vec<PerThread> = parts.iter().map(|part| self.get(*part, frame, core)).collect();
                let all = |warp_lane: usize| {
                    let parts = parts.iter().enumerate();
                    parts.fold(0, |all, (index, of)| all | part.cut(of[warp_lane]) << (index as u32 * bits))
                };
                self.set(frame, *into, mask, &each(mask, all));
            }
            (parts, [of, ..]) => {
                let (of, bits) = (self.get(*of, frame, core), ty.bits / parts.len() as u32);
                for (index, into) in parts.iter().enumerate() {
                    let part = each(mask, |warp_lane| Type { bits, ..ty }.cut(of[warp_lane] >> (index as u32 * bits)));
                    self.set(frame, *into, mask, &part);
                }
            }
            (_, []) => {}
        }
    }

    /// Accounts for the time that an instruction takes.
    fn charge(&mut self, frame: &Frame, instruction: &Instruction, level: Option<Level>, core: &mut Core<'_>) {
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

impl Strand {
    fn is_at(&self, depth: usize, frame: &Frame) -> bool {
        let top = self.frames.last();
        self.frames.len() == depth
            && top.is_some_and(|top| top.next == frame.next && top.function == frame.function)
            && matches!(self.state, State::Ready | State::Waits)
    }

    /// Compares two strands by their position in the program. One inside a call comes before one after that call.
    fn order(&self, other: &Strand) -> std::cmp::Ordering {
        let pairs = self.frames.iter().zip(&other.frames);
        let first = pairs.map(|(a, b)| a.next.cmp(&b.next)).find(|order| order.is_ne());
        first.unwrap_or(other.frames.len().cmp(&self.frames.len()))
    }
}
