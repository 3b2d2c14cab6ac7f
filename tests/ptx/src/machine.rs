//! Runs a kernel. All blocks are resident, and threads synchronize only where the code requires it.
//!
//! A single host thread runs all warps in turn.

use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::counts::Counts;
use crate::memory::{PendingStores, PrivateMemory, Range, Shared};
use crate::model;
use crate::model::caches::{L2, Multiprocessor};
use crate::parse::Module;
use crate::races::Races;
use crate::warp::{Core, State, WARP_THREADS, Warp};

/// The maximum number of instructions that a warp runs in one turn.
const TURN: u64 = 400;
/// How long the host idles while all threads sleep.
const IDLE: Duration = Duration::from_micros(10);

/// Why a kernel failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub why: String,
    /// The function in which the kernel failed. `line` is the line in the program's text.
    pub function: String,
    pub line: u32,
    pub block: u32,
    pub thread: u32,
    /// The C++ line of the instruction and, for a race, that of the earlier instruction. Each is paired with the line
    /// that called its function. A line is 0 if the compiler did not report it.
    pub sources: Vec<(u32, u32)>,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Fault { why, function, line, block, thread, .. } = self;
        write!(f, "{why}, in line {line} (`{function}`), thread {thread} of block {block}")
    }
}

/// How warps are scheduled, and which clock is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// Round robin, on the host's clock. Use this with a host that runs concurrently.
    Host,
    /// Random: any warp may run at any moment, stall for a long time, and diverge. The machine has its own clock, so
    /// the same seed repeats the same run.
    Chance,
    /// The warp that is furthest behind runs next, according to the per-warp clocks of `model`.
    Model,
}

#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub pace: Pace,
    pub seed: u64,
    /// Whether memory is weakly ordered: stores may become visible late and loads may be reordered, unless an ordering
    /// forbids it. Races in device memory are then faults.
    pub late_stores: bool,
    /// The time on the machine's own clock at the launch.
    pub start_ns: u64,
}

impl Options {
    /// Returns the options for a host that runs concurrently.
    pub fn beside_the_host(seed: u64) -> Options {
        Options { pace: Pace::Host, seed, late_stores: false, start_ns: 0 }
    }
}

/// A launched kernel.
pub struct Machine {
    module: Arc<Module>,
    memory: Shared,
    blocks: Vec<Block>,
    threads: u32,
    options: Options,
    random: Random,
    /// Cycles since the launch, by the machine's own clock.
    cycles: u64,
    races: Option<Races>,
    l2: L2,
    /// If time is modelled: the runnable blocks, each with the time at which it runs next.
    due: BinaryHeap<Reverse<(u64, usize)>>,
}

struct Block {
    own: PrivateMemory,
    late: PendingStores,
    warps: Vec<Warp>,
    counts: Counts,
    multiprocessor: Multiprocessor,
    /// The block's cost for each instruction. The sums by line are computed on demand.
    spent: Vec<(u64, u64)>,
    spent_by_line: OnceCell<Spent>,
    calls: Calls,
}

/// The functions whose calls a block records, and the times of those calls.
#[derive(Default)]
pub struct Calls {
    pub functions: Vec<usize>,
    pub times_ns: Vec<u64>,
}

/// Instructions and their cycles, by C++ line and the line that called its function.
pub type Spent = HashMap<(u32, u32), (u64, u64)>;

pub struct Random(u64);

impl Random {
    pub fn bits(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0.wrapping_mul(0x2545_f491_4f6c_dd1d)
    }

    pub fn below(&mut self, bound: usize) -> usize {
        ((self.bits() >> 32) as usize) % bound.max(1)
    }
}

/// The scheduling state of one or more warps.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Found {
    Ready,
    /// Asleep until this time, by the clock in use.
    Asleep(u64),
    Waits,
    Ended,
}

impl Machine {
    /// Launches a kernel with these arguments. `ranges` is the memory that it may access.
    ///
    /// # Errors
    /// If the program has no such kernel.
    ///
    /// # Safety
    /// The ranges must be valid memory for as long as the machine exists, and no other user of that memory may rely on
    /// the values that the kernel writes.
    pub unsafe fn launch(
        module: Arc<Module>,
        kernel: &str,
        (blocks, threads): (u32, u32),
        arguments: &[u64],
        ranges: &[Range],
        options: Options,
    ) -> Result<Machine, String> {
        let function = *module.by_name.get(kernel).ok_or_else(|| format!("there is no kernel `{kernel}`"))?;
        let mut ranges = ranges.to_vec();
        let variable = |(at, bytes): &(u64, usize)| Range { from: *at, to: *at + *bytes as u64, is_host: false };
        let mut globals: Vec<_> = module.globals.iter().collect();
        globals.sort();
        ranges.extend(globals.into_iter().map(|(_, place)| variable(place)));
        let block = |block| {
            let firsts = (0..threads).step_by(WARP_THREADS);
            let warp =
                |first| Warp::new(first, (threads - first).min(WARP_THREADS as u32), &module, function, arguments);
            Block {
                own: PrivateMemory::new(module.shared_bytes),
                late: PendingStores::new(block),
                warps: firsts.map(warp).collect(),
                counts: Counts::default(),
                multiprocessor: Multiprocessor::default(),
                spent: vec![(0, 0); if options.pace == Pace::Model { module.instructions } else { 0 }],
                spent_by_line: OnceCell::new(),
                calls: Calls::default(),
            }
        };
        let memory = Shared::new(ranges, options.late_stores, (blocks, threads));
        let races = options.late_stores.then(|| Races::new(blocks, threads));
        let due = (0..blocks as usize).map(|block| Reverse((0, block))).collect();
        let blocks = (0..blocks).map(block).collect();
        let random = Random(options.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
        Ok(Machine { module, memory, blocks, threads, options, random, cycles: 0, races, l2: L2::default(), due })
    }

    /// Runs until all threads have exited.
    ///
    /// # Errors
    /// If a thread does something that a GPU does not allow, or if the threads deadlock.
    pub fn run(&mut self) -> Result<(), Fault> {
        while !self.run_for(u64::MAX / 4)? {}
        Ok(())
    }

    /// Runs for `ns` on the machine's own clock. Returns whether all threads have exited.
    ///
    /// # Errors
    /// As [`Machine::run`].
    pub fn run_for(&mut self, ns: u64) -> Result<bool, Fault> {
        let until = self.cycles.saturating_add(model::cycles(ns.min(u64::MAX / 4_000)));
        loop {
            let found = if self.options.pace == Pace::Model { self.step(until)? } else { self.round()? };
            match found {
                Found::Ended => {
                    self.blocks.iter_mut().for_each(|block| self.memory.show_all(&mut block.late));
                    return Ok(true);
                }
                Found::Waits => return Err(self.stuck()),
                Found::Asleep(_) if self.options.pace == Pace::Host => std::thread::sleep(IDLE),
                Found::Asleep(wakes) => self.cycles = wakes.clamp(self.cycles, until),
                Found::Ready => {}
            }
            if self.cycles >= until {
                return Ok(false);
            }
        }
    }

    /// Returns the time on the machine's own clock.
    pub fn now_ns(&self) -> u64 {
        self.options.start_ns + model::nanoseconds(self.cycles)
    }

    /// Returns the operation counts of a block so far.
    pub fn counts(&self, block: u32) -> Counts {
        self.blocks[block as usize].counts
    }

    /// Returns a block's cost by C++ line, if time is modelled.
    pub fn spent(&self, block: u32) -> &Spent {
        let block = &self.blocks[block as usize];
        block.spent_by_line.get_or_init(|| {
            let mut by_line = Spent::new();
            let code = self.module.functions.iter().flat_map(|function| &function.code);
            for (instruction, spent) in code.zip(&block.spent).filter(|(_, spent)| **spent != (0, 0)) {
                let sum = by_line.entry(instruction.source).or_default();
                *sum = (sum.0 + spent.0, sum.1 + spent.1);
            }
            by_line
        })
    }

    /// Starts recording the calls of all functions whose name contains `part`, and discards earlier records. Returns
    /// the number of such functions, which excludes functions that the compiler has inlined.
    pub fn record_calls(&mut self, part: &str) -> usize {
        let all = self.module.functions.iter().enumerate();
        let functions: Vec<usize> = all.filter(|(_, of)| of.name.contains(part)).map(|(index, _)| index).collect();
        for block in &mut self.blocks {
            block.calls = Calls { functions: functions.clone(), times_ns: Vec::new() };
        }
        functions.len()
    }

    /// Returns the times of a block's recorded calls, in nanoseconds as [`Machine::now_ns`] counts them. Threads of a
    /// warp that call together count once.
    pub fn calls(&self, block: u32) -> &[u64] {
        &self.blocks[block as usize].calls.times_ns
    }

    /// Returns the state of a warp, by the clock in use.
    fn look(&mut self, block: usize, warp: usize) -> Found {
        let now = match self.options.pace {
            Pace::Host => now_ns(),
            Pace::Chance => self.cycles,
            // The warp sleeps on its own clock: see below.
            Pace::Model => 0,
        };
        let mut found = Found::Ended;
        for strand in &mut self.blocks[block].warps[warp].strands {
            match strand.state {
                State::Ready => return Found::Ready,
                State::Asleep(until) if until <= now => {
                    strand.state = State::Ready;
                    return Found::Ready;
                }
                State::Asleep(until) => {
                    found = Found::Asleep(if let Found::Asleep(other) = found { until.min(other) } else { until });
                }
                _ if found == Found::Ended => found = Found::Waits,
                _ => {}
            }
        }
        found
    }

    /// Gives every warp a turn.
    fn round(&mut self) -> Result<Found, Fault> {
        let (is_chance, warps) = (self.options.pace == Pace::Chance, self.blocks[0].warps.len());
        let count = self.blocks.len() * warps;
        let (first, mut longest, mut wakes, mut waits) = (self.random.below(count), 0, None, false);
        for index in 0..count {
            let at = (first + index) % count;
            let (block, warp) = (at / warps, at % warps);
            match self.look(block, warp) {
                Found::Ready => {}
                Found::Asleep(until) => {
                    wakes = Some(until.min(wakes.unwrap_or(until)));
                    continue;
                }
                found => {
                    waits |= found == Found::Waits;
                    continue;
                }
            }
            let mut turn = TURN;
            if is_chance {
                let held = &mut self.blocks[block].warps[warp].held;
                if *held > 0 {
                    *held -= 1;
                    longest = longest.max(1);
                    continue;
                }
                turn = 1 << self.random.below(9);
                // Now and then one warp stalls for a long time, or all but a few do.
                if self.random.below(300) == 0 {
                    *held = 1 << self.random.below(10);
                }
            }
            longest = longest.max(self.turn(block, warp, turn, (u64::MAX, u64::MAX))?);
        }
        if self.options.late_stores {
            let settle = |block: &mut Block| self.memory.settle(&mut block.late, self.random.bits());
            self.blocks.iter_mut().for_each(settle);
        }
        if is_chance {
            self.cycles += longest;
        }
        Ok(match (longest, wakes) {
            (0, Some(until)) => Found::Asleep(until),
            (0, None) if waits => Found::Waits,
            (0, None) => Found::Ended,
            _ => Found::Ready,
        })
    }

    /// Runs the warp that is furthest behind, until it is ahead of another in a way that the other could notice.
    fn step(&mut self, until: u64) -> Result<Found, Fault> {
        let Some(&Reverse((at, block))) = self.due.peek() else {
            let waits = self.blocks.iter().flat_map(|block| &block.warps).any(|warp| warp.live != 0);
            return Ok(if waits { Found::Waits } else { Found::Ended });
        };
        self.cycles = self.cycles.max(at.min(until));
        if at >= until {
            return Ok(Found::Ready);
        }
        self.due.pop();
        let others = self.due.peek().map_or(u64::MAX, |Reverse((at, _))| *at);
        let (_, warp, mut second) = self.furthest_behind(block).expect("the block can go on");
        let warp_there = &mut self.blocks[block].warps[warp];
        warp_there.clock = at;
        for strand in &mut warp_there.strands {
            match strand.state {
                State::Asleep(wakes) if wakes <= at => strand.state = State::Ready,
                State::Asleep(wakes) => second = second.min(wakes),
                _ => {}
            }
        }
        self.blocks[block].spent_by_line.take();
        // Run at least one instruction, even if other warps have the same time.
        self.turn(block, warp, TURN, (second.min(until).max(at + 1), others))?;
        let next = self.furthest_behind(block);
        self.due.extend(next.map(|(at, ..)| Reverse((at, block))));
        Ok(Found::Ready)
    }

    /// Returns the time at which a block runs next, the warp that runs then, and the time at which its next warp runs.
    fn furthest_behind(&mut self, block: usize) -> Option<(u64, usize, u64)> {
        let (mut first, mut second) = ((u64::MAX, 0), u64::MAX);
        for warp in 0..self.blocks[block].warps.len() {
            let clock = self.blocks[block].warps[warp].clock;
            let at = match self.look(block, warp) {
                Found::Ready => clock,
                Found::Asleep(until) => until.max(clock),
                Found::Waits | Found::Ended => continue,
            };
            if at < first.0 {
                (first, second) = ((at, warp), first.0);
            } else {
                second = second.min(at);
            }
        }
        (first.0 != u64::MAX).then_some((first.0, first.1, second))
    }

    /// Runs a warp, and returns how many instructions it executed. The limits are those of [`Core`].
    fn turn(&mut self, block: usize, warp: usize, turn: u64, (until, others): (u64, u64)) -> Result<u64, Fault> {
        let Machine { module, memory, blocks, threads, options, random, cycles, races, l2, .. } = self;
        let count = blocks.len() as u32;
        let Block { own, late, warps, counts, multiprocessor, spent, calls, .. } = &mut blocks[block];
        let mut core = Core {
            module,
            memory,
            own,
            late,
            counts,
            block: block as u32,
            blocks: count,
            threads: *threads,
            pace: options.pace,
            start_ns: options.start_ns,
            cycles: *cycles,
            until,
            random,
            others,
            multiprocessor,
            l2,
            calls,
            races: races.as_mut(),
            other_instruction: None,
            spent,
        };
        let ran = warps[warp].turn(&mut core, turn)?;
        if warps[warp].strands.iter().any(|strand| matches!(strand.state, State::Barrier(_))) {
            self.meet(block)?;
        }
        Ok(ran)
    }

    /// Releases the threads of a block if all have reached a barrier.
    fn meet(&mut self, block: usize) -> Result<(), Fault> {
        let there = &mut self.blocks[block];
        let strands = || there.warps.iter().flat_map(|warp| &warp.strands);
        let Some(barrier) = strands().find_map(|strand| match strand.state {
            State::Barrier(barrier) => Some(barrier),
            _ => None,
        }) else {
            return Ok(());
        };
        let waiting: u32 =
            strands().filter(|s| s.state == State::Barrier(barrier)).map(|strand| strand.mask.count_ones()).sum();
        let ended = self.threads - there.warps.iter().map(|warp| warp.live.count_ones()).sum::<u32>();
        if waiting + ended != self.threads {
            return Ok(());
        }
        if ended > 0 {
            let why = format!("barrier {barrier} is never reached by {ended} threads, which have ended");
            return Err(self.waits(block, why));
        }
        there.late.met();
        if let Some(races) = &mut self.races {
            let threads = block * self.threads as usize..(block + 1) * self.threads as usize;
            races.meet(threads.clone());
            self.memory.meet(threads);
        }
        let last = there.warps.iter().map(|warp| warp.clock).max().unwrap_or(0);
        for warp in &mut there.warps {
            warp.clock = last + model::BARRIER;
            warp.strands.iter_mut().for_each(|strand| strand.state = State::Ready);
        }
        Ok(())
    }

    fn stuck(&self) -> Fault {
        let waits = |block: &Block| block.warps.iter().any(|warp| warp.live != 0);
        let block = self.blocks.iter().position(waits).expect("one waits");
        let live: u32 = self.blocks[block].warps.iter().map(|warp| warp.live.count_ones()).sum();
        self.waits(block, format!("no thread can go on; {} of the block have ended", self.threads - live))
    }

    /// Returns a fault that describes why a block is stuck, and where its first thread is.
    fn waits(&self, block: usize, why: String) -> Fault {
        let warp = self.blocks[block].warps.iter().find(|warp| warp.live != 0).expect("one waits");
        let strand = &warp.strands[0];
        warp.fault(
            &self.module,
            strand,
            block as u32,
            strand.mask.trailing_zeros(),
            format!("{why}: {:?}", strand.state),
        )
    }
}

pub fn now_ns() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_nanos() as u64)
}
