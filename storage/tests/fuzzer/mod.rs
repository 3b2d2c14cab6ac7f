//! A seeded mutation fuzzer for readers of stored and received bytes. Tests of other crates include this file too.
//!
//! A target builds a valid input, changes it with a [`Mutator`], repairs the checksums, and passes it to the readers.
//! [`run`] fails if a reader panics, hangs, or allocates far more than any input justifies.
//! `RINGHOLD_FUZZ_SEEDS=1..100` runs other seeds than 0.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{Write, stderr};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use ringhold_actor::trial::Random;

/// The most memory that a case may use. Inputs are under 1 MiB, and the decoder of control values may reserve 16 MiB.
const CASE_BYTES_MAX: isize = 24 << 20;
/// A case takes milliseconds, so this is a hang even on a busy machine.
const CASE_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs `cases` cases for each seed. A case returns whether the readers accepted its input.
///
/// Some inputs must be accepted and some rejected. Otherwise the target has stopped repairing a checksum or changing
/// its input.
pub fn run(cases: u64, mut case: impl FnMut(&mut Mutator) -> bool) {
    let (started, watched) = channel();
    let test = std::thread::current().name().unwrap_or_default().to_owned();
    std::thread::spawn(move || abort_on_hang(&test, &watched));
    let (mut accepted, mut rejected, mut failures) = (0, 0, BTreeMap::new());
    for (seed, number) in seeds().flat_map(|seed| (0..cases).map(move |number| (seed, number))) {
        started.send((seed, number)).unwrap();
        MEMORY.set((0, 0));
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            let is_accepted = case(&mut Mutator(Random(seed << 32 | number)));
            assert!(MEMORY.get().1 <= CASE_BYTES_MAX, "more than {CASE_BYTES_MAX} bytes were allocated");
            is_accepted
        }));
        match outcome {
            Ok(true) => accepted += 1,
            Ok(false) => rejected += 1,
            Err(panic) => {
                let text = panic.downcast_ref::<String>().cloned();
                let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).into()));
                failures.entry(text.unwrap_or_default()).or_insert(format!("seed {seed}, case {number}"));
            }
        }
    }
    println!("{accepted} inputs were accepted, and {rejected} rejected");
    assert!(failures.is_empty(), "{failures:#?}");
    assert!(50 * accepted.min(rejected) > accepted + rejected, "the mutations do not reach the parsers");
}

fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("RINGHOLD_FUZZ_SEEDS") else { return 0..1 };
    let range = text.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    range.filter(|range| !range.is_empty()).expect("RINGHOLD_FUZZ_SEEDS must be a range such as 1..100")
}

fn abort_on_hang(test: &str, started: &Receiver<(u64, u64)>) {
    let mut current = (0, 0);
    loop {
        match started.recv_timeout(CASE_TIMEOUT) {
            Ok(next) => current = next,
            Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) => {
                // Not `eprintln`, whose output is captured and would be lost.
                let _ = writeln!(stderr(), "{test} hangs in seed {}, case {}", current.0, current.1);
                std::process::abort();
            }
        }
    }
}

/// The random choices of one case.
pub struct Mutator(Random);

impl Mutator {
    pub fn below(&mut self, bound: usize) -> usize {
        (self.0.bits() % bound as u64) as usize
    }

    /// Returns a boundary value, at which checks of lengths and counters tend to fail.
    pub fn edge(&mut self) -> u64 {
        let power = 1u64 << self.below(64);
        [0, 1, self.0.bits() % 32, power, power - 1, u32::MAX.into(), u64::MAX - 1, u64::MAX][self.below(8)]
    }

    /// Makes one to three changes.
    pub fn bytes(&mut self, bytes: &mut Vec<u8>) {
        let before = bytes.clone();
        while *bytes == before {
            (0..=self.below(3)).for_each(|_| self.change(bytes));
        }
    }

    /// Changes the bytes of one item and passes them to `repair`, or removes, repeats or moves an item.
    pub fn items(&mut self, items: &mut Vec<Vec<u8>>, repair: impl FnOnce(&mut Vec<u8>)) {
        let (at, other) = (self.below(items.len()), self.below(items.len()));
        match self.below(16) {
            0 => _ = items.remove(at),
            1 => items.insert(other, items[at].clone()),
            2 if at != other => items.swap(at, other),
            _ => {
                self.bytes(&mut items[at]);
                repair(&mut items[at]);
            }
        }
    }

    fn change(&mut self, bytes: &mut Vec<u8>) {
        if bytes.is_empty() {
            return bytes.push(self.0.bits() as u8);
        }
        // Headers have the most fields.
        let reach = if self.below(2) == 0 { bytes.len().min(64) } else { bytes.len() };
        let at = self.below(reach);
        let end = bytes.len().min(at + 1 + self.below(32));
        match self.below(12) {
            0 | 1 => bytes[at] ^= 1 << self.below(8),
            2 | 3 => bytes[at] = self.below(32) as u8,
            4..=6 => {
                // A little-endian field, most often an aligned one.
                let (width, start) = ([2, 4, 8, 8][self.below(4)], if self.below(4) == 0 { at } else { at & !3 });
                bytes[start..].iter_mut().zip(self.edge().to_le_bytes()).take(width).for_each(|(to, byte)| *to = byte);
            }
            // The same as a variable-length integer of bincode.
            7 => _ = bytes.splice(at..=at, [253].into_iter().chain(self.edge().to_le_bytes())),
            8 => _ = bytes.drain(at..end),
            9 => bytes.truncate(at),
            10 => {
                let (copy, to) = (bytes[at..end].to_vec(), self.below(bytes.len()));
                bytes.splice(to..to, copy);
            }
            // A long run of one tag nests a recursive type deeply.
            _ => _ = bytes.splice(at..at, vec![self.below(16) as u8; 1 << self.below(16)]),
        }
    }
}

thread_local! {
    /// The bytes that this thread has allocated and not freed since the case began, and their peak.
    static MEMORY: Cell<(isize, isize)> = const { Cell::new((0, 0)) };
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn count(bytes: isize) {
    let (now, peak) = MEMORY.get();
    let now = now.saturating_add(bytes);
    MEMORY.set((now, peak.max(now)));
}

// SAFETY: every call goes to the system's allocator unchanged. Counting neither allocates nor panics.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        // SAFETY: the caller keeps the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size() as isize);
        // SAFETY: the caller keeps the same contract.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, old: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        count(bytes as isize - layout.size() as isize);
        // SAFETY: the caller keeps the same contract.
        unsafe { System.realloc(old, layout, bytes) }
    }

    unsafe fn dealloc(&self, old: *mut u8, layout: Layout) {
        count(-(layout.size() as isize));
        // SAFETY: the caller keeps the same contract.
        unsafe { System.dealloc(old, layout) }
    }
}
