//! Detects unordered accesses to device memory, whether or not they caused a wrong result in this run.
//!
//! Each thread has a vector clock, which records how many of every other thread's accesses it knows about. Barriers
//! propagate that knowledge. Releases and fences propagate it to the acquires and fences that pair with them, as in the
//! PTX memory model. Shuffles, votes and branches do not propagate it. Two accesses of different threads are a fault if
//! neither is known to the other, and
//!
//! - one of them stores, and one is weak or has a scope that does not include the other thread: a data race; or
//! - one overwrites a flit, and the other was the first load to return that flit. A flit is a strong store of 16 bytes.
//!   Later loads of a flit are treated as polls, which may run concurrently with the next store.
//!
//! Where the check is inexact, it misses races rather than reporting false ones. An acquire learns of all releases so
//! far at its location. An acquire from host memory learns of all releases to the host, which may have passed them on.
//! Each word remembers only its last accesses.

use std::sync::Arc;

use crate::counts::Level;
use crate::memory::ByNumber;
use crate::parse::{Order, Scope};
use crate::stale::GRANULE;

/// For each thread, the time up to which its accesses are known.
type Clock = Arc<[u32]>;

/// An access by one thread.
pub struct Access {
    /// The thread's number in the grid.
    pub thread: u32,
    /// The number of the instruction in the program.
    pub instruction: u32,
    pub level: Level,
    pub at: u64,
    pub bytes: u64,
    pub order: Order,
    pub loads: bool,
    pub stores: bool,
    /// The value that a load returned or a store wrote.
    pub value: u128,
}

/// An earlier access that is not ordered before the current one.
pub struct Race {
    pub what: &'static str,
    pub thread: u32,
    pub instruction: u32,
}

/// The record of an earlier access.
#[derive(Clone, Copy, Default)]
struct Past {
    thread: u32,
    time: u32,
    instruction: u32,
    /// The accessed bytes of the word, one bit each, or 0 if there was no access.
    bytes: u8,
    /// The scope of the access, if it was strong.
    scope: Option<Scope>,
}

#[derive(Clone, Copy, Default)]
struct Word {
    store: Past,
    value: u32,
    /// The last weak load and the last strong one since that store.
    loads: [Past; 2],
}

#[derive(Default)]
struct Granule {
    words: [Word; 4],
    /// The stored value if it is a flit, and the first load that returned it.
    flit: Option<(u128, Option<Past>)>,
}

#[derive(Clone)]
struct Thread {
    knows: Clock,
    /// The thread's clock at its last fence of any scope, and at its last fence beyond block scope. Its strong stores
    /// release these clocks.
    fenced: [Option<Clock>; 2],
    /// The locations at which the thread's strong loads have found releases since its last fence beyond block scope.
    observed: Vec<u64>,
}

/// The clocks released at a location: one for each releasing block, and one for the whole device.
#[derive(Default)]
struct Released {
    in_block: Vec<(u32, Clock)>,
    in_device: Option<Clock>,
}

/// The location that stands for all host memory.
const HOST: u64 = 0;

pub struct Races {
    block_threads: u32,
    /// Logical time, which advances with each instruction that accesses memory.
    time: u32,
    threads: Vec<Thread>,
    granules: ByNumber<Granule>,
    /// Keyed by the address of the store, in any memory.
    released: ByNumber<Released>,
}

fn join(into: &mut Clock, other: &Clock) {
    if !Arc::ptr_eq(into, other) && into.iter().zip(other.iter()).fold(false, |is_behind, (a, b)| is_behind | (a < b)) {
        Arc::make_mut(into).iter_mut().zip(other.iter()).for_each(|(own, others)| *own = (*own).max(*others));
    }
}

impl Races {
    pub fn new(blocks: u32, block_threads: u32) -> Races {
        let count = (blocks * block_threads) as usize;
        let thread = Thread { knows: vec![0; count].into(), fenced: [None, None], observed: Vec::new() };
        let (granules, released) = Default::default();
        Races { block_threads, time: 0, threads: vec![thread; count], granules, released }
    }

    /// Begins the accesses of another instruction.
    pub fn advance(&mut self) {
        self.time = self.time.checked_add(1).expect("a checked kernel makes fewer than 2^32 accesses");
    }

    /// Records a barrier of these threads.
    pub fn meet(&mut self, threads: impl Iterator<Item = usize> + Clone) {
        let Some(first) = threads.clone().next() else { return };
        let (mut all, mut last) = (self.threads[first].knows.clone(), first);
        for thread in threads.clone() {
            if !Arc::ptr_eq(&self.threads[thread].knows, &self.threads[last].knows) {
                join(&mut all, &self.threads[thread].knows);
                last = thread;
            }
        }
        let times = Arc::make_mut(&mut all);
        threads.clone().for_each(|thread| times[thread] = self.time);
        threads.for_each(|thread| self.threads[thread].knows = all.clone());
    }

    pub fn fence(&mut self, thread: u32, order: Order) {
        if order.acquires {
            let mut observed = std::mem::take(&mut self.threads[thread as usize].observed);
            observed.iter().for_each(|place| self.acquire(thread, *place, order.scope));
            // A fence of a wider scope may follow.
            observed.retain(|place| order.scope == Scope::Block || *place == HOST && order.scope != Scope::System);
            self.threads[thread as usize].observed = observed;
        }
        if order.releases {
            let known = Some(self.known_to(thread));
            let count = if order.scope == Scope::Block { 1 } else { 2 };
            self.threads[thread as usize].fenced[..count].fill(known);
        }
    }

    /// Records an access.
    ///
    /// # Errors
    /// If an earlier access must be ordered before it, and is not.
    pub fn access(&mut self, access: &Access) -> Result<(), Race> {
        let Access { thread, order, at, bytes, .. } = *access;
        let (first, words) = if access.level == Level::Host { (HOST, 1) } else { (at & !3, bytes.div_ceil(4)) };
        let places = (0..words).map(|word| first + 4 * word);
        if access.loads && order.is_strong {
            for place in places.clone() {
                if order.acquires {
                    self.acquire(thread, place, order.scope);
                } else if self.released.contains_key(&place) {
                    let observed = &mut self.threads[thread as usize].observed;
                    if !observed.contains(&place) {
                        observed.push(place);
                    }
                }
            }
        }
        if access.stores && order.is_strong {
            let [in_block, in_device] = self.threads[thread as usize].fenced.clone();
            let known = order.releases.then(|| self.known_to(thread));
            let in_device = known.clone().filter(|_| order.scope > Scope::Block).or(in_device);
            if let Some(in_block) = known.or(in_block) {
                places.for_each(|place| self.release(thread, place, &in_block, in_device.as_ref()));
            }
        }
        if access.level == Level::Device { self.check(access) } else { Ok(()) }
    }

    /// Returns a thread's vector clock, including its own accesses.
    fn known_to(&self, thread: u32) -> Clock {
        let mut known = self.threads[thread as usize].knows.clone();
        Arc::make_mut(&mut known)[thread as usize] = self.time;
        known
    }

    fn release(&mut self, thread: u32, place: u64, in_block: &Clock, in_device: Option<&Clock>) {
        let (released, block) = (self.released.entry(place).or_default(), thread / self.block_threads);
        match released.in_block.iter_mut().find(|(of, _)| *of == block) {
            Some((_, clock)) => join(clock, in_block),
            None => released.in_block.push((block, in_block.clone())),
        }
        if let Some(clock) = in_device {
            join(released.in_device.get_or_insert_with(|| clock.clone()), clock);
        }
    }

    fn acquire(&mut self, thread: u32, place: u64, scope: Scope) {
        let Some(released) = self.released.get(&place) else { return };
        let in_block = released.in_block.iter().filter(|(of, _)| *of == thread / self.block_threads);
        let clocks = released.in_device.iter().filter(|_| scope > Scope::Block).chain(in_block.map(|(_, clock)| clock));
        clocks.for_each(|clock| join(&mut self.threads[thread as usize].knows, clock));
    }

    /// Compares an access to device memory with the earlier accesses to its location.
    fn check(&mut self, access: &Access) -> Result<(), Race> {
        let Access { thread, instruction, at, bytes, order, stores, value, .. } = *access;
        let (knows, block_threads) = (&self.threads[thread as usize].knows, self.block_threads);
        let own =
            Past { thread, time: self.time, instruction, bytes: 0, scope: order.is_strong.then_some(order.scope) };
        let is_known = |past: &Past| past.thread == thread || past.time <= knows[past.thread as usize];
        let may_overlap = |past: &Past| match (past.scope, own.scope) {
            (Some(a), Some(b)) => a.min(b) > Scope::Block || past.thread / block_threads == thread / block_threads,
            _ => false,
        };
        let race = |what, past: &Past| Err(Race { what, thread: past.thread, instruction: past.instruction });

        let granule = self.granules.entry(at / GRANULE).or_default();
        if stores {
            let flit = (bytes == GRANULE && order.is_strong).then_some((value, None));
            if let Some((_, Some(load))) = std::mem::replace(&mut granule.flit, flit).filter(|_| flit.is_some())
                && !is_known(&load)
            {
                return race("a flit is overwritten, and nothing orders that after its load", &load);
            }
        } else if let Some((_, first @ None)) = granule.flit.as_mut().filter(|flit| bytes == GRANULE && flit.0 == value)
        {
            *first = Some(own);
        }

        let own = Past { bytes: ((1 << bytes.min(4)) - 1) << (at % 4), ..own };
        let races = |past: &Past| past.bytes & own.bytes != 0 && !may_overlap(past) && !is_known(past);
        let words = granule.words[(at % GRANULE / 4) as usize..].iter_mut().take(bytes.div_ceil(4) as usize);
        for (index, word) in words.enumerate() {
            let value = (value >> (32 * index)) as u32;
            // A strong load orders the store that it reads before whatever follows the load.
            let was_read = word.store.scope.is_some() && word.loads[1].bytes != 0;
            // Threads may agree on a value by all storing it.
            let is_same = stores && !access.loads && (word.store.bytes, word.value) == (own.bytes, value);
            if races(&word.store) && !was_read && !is_same {
                return race("a data race: nothing orders this access after the store", &word.store);
            }
            if !stores {
                word.loads[usize::from(order.is_strong)] = own;
            } else if let Some(load) = word.loads.iter().find(|load| races(load)) {
                return race("a data race: nothing orders this store after the load", load);
            } else {
                *word = Word { store: own, value, loads: Default::default() };
            }
        }
        Ok(())
    }
}
