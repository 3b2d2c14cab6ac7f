//! Loads, stores and atomic updates by a warp's threads.

use super::mask::{MaskThreads, each};
use super::{Core, Frame, LOCAL_BYTES, PerThread, ThreadFault, WARP_THREADS, Warp};
use crate::alu::{Binary, Type};
use crate::counts::Level;
use crate::machine::Pace;
use crate::memory::{self, Load};
use crate::parse::{Address, Atomic, NOWHERE, Op, Order, Source};

/// The target of an access.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Shared,
    Local,
    Given { is_host: bool },
}

impl Place {
    fn level(self) -> Level {
        match self {
            Place::Shared => Level::Shared,
            Place::Local => Level::Local,
            Place::Given { is_host: false } => Level::Device,
            Place::Given { is_host: true } => Level::Host,
        }
    }
}

impl Warp {
    /// Locates `bytes` bytes at an address, and checks that the thread may access them.
    fn place(
        &mut self,
        warp_lane: usize,
        at: u64,
        bytes: u64,
        loads: bool,
        core: &Core<'_>,
    ) -> Result<Place, ThreadFault> {
        let wrong = |what: &str| Err((warp_lane as u32, format!("{bytes} bytes at {at:#x}, {what}")));
        if !at.is_multiple_of(bytes) {
            return wrong("which is misaligned");
        }
        let own = self.local.address() + warp_lane as u64 * LOCAL_BYTES;
        let (place, of) = if core.own.has(at, bytes) {
            (Place::Shared, &*core.own)
        } else if at >= own && at < own + LOCAL_BYTES && bytes <= own + LOCAL_BYTES - at {
            (Place::Local, &self.local)
        } else {
            return match core.memory.find(at, bytes) {
                Some(is_host) => Ok(Place::Given { is_host }),
                None => wrong("which is no memory of its"),
            };
        };
        if loads && !of.was_stored(at, bytes) {
            self.not_stored |= 1 << warp_lane;
            self.has_unknown = true;
        }
        Ok(place)
    }

    #[allow(clippy::too_many_arguments)]
    pub(super) fn load(
        &mut self,
        frame: &Frame,
        mask: u32,
        address: Address,
        ty: Type,
        order: Order,
        into: &[u32],
        core: &mut Core<'_>,
    ) -> Result<Option<Level>, ThreadFault> {
        let bytes = ty.bytes() as u64;
        let (base, offset) = match address {
            Address::Memory(base, offset) => (self.get(base, frame, core), offset),
            Address::Param(at) => {
                for (index, into) in into.iter().enumerate() {
                    let at = at as usize + index * bytes as usize;
                    let word = self.params[frame.params + at / 8];
                    self.set(frame, *into, mask, &each(mask, |warp_lane| ty.widen(word[warp_lane] >> (at % 8 * 8))));
                }
                return Ok(None);
            }
        };
        let mut level = Level::Shared;
        self.places.clear();
        self.accessed.clear();
        for warp_lane in MaskThreads(mask) {
            let at = base[warp_lane].wrapping_add_signed(offset);
            let place = self.place(warp_lane, at, bytes * into.len() as u64, true, core)?;
            self.places.push(at);
            level = level.max(place.level());
            let mut whole = 0;
            for (index, into) in into.iter().enumerate() {
                let at = at + index as u64 * bytes;
                // SAFETY: the kernel was given this memory, and the address is aligned.
                let mut value = unsafe {
                    match place {
                        Place::Given { is_host } if core.memory.is_late => {
                            let load = Load { at, bytes, is_host, acquires: order.acquires };
                            core.memory.load(core.late, (self.first, warp_lane as u32), load, core.random)
                        }
                        _ => memory::read(at, bytes),
                    }
                };
                if let Some(offset) = timed_offset(place, at, core) {
                    value = core.l2.visible(core.block, offset, bytes, value, self.clock);
                }
                whole |= value.unbounded_shl(8 * index as u32 * bytes as u32);
                if *into == NOWHERE {
                    continue;
                }
                let register = frame.registers + *into as usize;
                if ty.bits == 128 {
                    self.registers[register][warp_lane] = value as u64;
                    self.registers[register + 1][warp_lane] = (value >> 64) as u64;
                } else {
                    self.registers[register][warp_lane] = ty.widen(value as u64);
                }
            }
            self.accessed.push((place.level(), whole));
        }
        core.counts.access(level, &self.places, bytes * into.len() as u64);
        Ok(Some(level))
    }

    #[allow(clippy::too_many_arguments)]
    pub(super) fn store(
        &mut self,
        frame: &Frame,
        mask: u32,
        address: Address,
        ty: Type,
        order: Order,
        of: &[Source],
        core: &mut Core<'_>,
    ) -> Result<Option<Level>, ThreadFault> {
        let bytes = ty.bytes() as u64;
        let (base, offset) = match address {
            Address::Memory(base, offset) => (self.get(base, frame, core), offset),
            Address::Param(at) => {
                for (index, of) in of.iter().enumerate() {
                    let (of, at) = (self.get(*of, frame, core), at as usize + index * bytes as usize);
                    let (shift, ones) = (at % 8 * 8, ty.cut(u64::MAX));
                    let word = &mut self.params[frame.params + at / 8];
                    for warp_lane in MaskThreads(mask) {
                        word[warp_lane] = word[warp_lane] & !(ones << shift) | (of[warp_lane] & ones) << shift;
                    }
                }
                return Ok(None);
            }
        };
        let values: Vec<(PerThread, PerThread)> = of
            .iter()
            .map(|of| match of {
                Source::Register(of) if ty.bits == 128 => {
                    (self.get(Source::Register(*of), frame, core), self.get(Source::Register(*of + 1), frame, core))
                }
                of => (self.get(*of, frame, core), [0; WARP_THREADS]),
            })
            .collect();
        let mut level = Level::Shared;
        self.places.clear();
        self.accessed.clear();
        for warp_lane in MaskThreads(mask) {
            let at = base[warp_lane].wrapping_add_signed(offset);
            let place = self.place(warp_lane, at, bytes * of.len() as u64, false, core)?;
            self.places.push(at);
            level = level.max(place.level());
            match place {
                Place::Shared => core.own.note_store(at, bytes * of.len() as u64),
                Place::Local => self.local.note_store(at, bytes * of.len() as u64),
                Place::Given { .. } if order.releases => {
                    core.memory.release(core.late, (self.first, warp_lane as u32), order.scope);
                }
                Place::Given { .. } => {}
            }
            let mut whole = 0;
            for (index, (low, high)) in values.iter().enumerate() {
                let (at, value) =
                    (at + index as u64 * bytes, u128::from(low[warp_lane]) | u128::from(high[warp_lane]) << 64);
                whole |= (value & u128::MAX >> (128 - 8 * bytes)).unbounded_shl(8 * index as u32 * bytes as u32);
                // SAFETY: the kernel was given this memory, and the address is aligned.
                unsafe {
                    if let Some(offset) = timed_offset(place, at, core) {
                        core.l2.store(core.block, offset, bytes, memory::read(at, bytes), self.clock);
                    }
                    match place {
                        Place::Given { is_host } => {
                            core.memory.store(core.late, (self.first, warp_lane as u32), at, bytes, value, is_host);
                        }
                        _ => memory::write(at, bytes, value),
                    }
                }
            }
            self.accessed.push((place.level(), whole));
        }
        core.counts.access(level, &self.places, bytes * of.len() as u64);
        Ok(Some(level))
    }

    pub(super) fn atomic(
        &mut self,
        frame: &Frame,
        mask: u32,
        op: &Op,
        core: &mut Core<'_>,
    ) -> Result<Level, ThreadFault> {
        let Op::Atomic { kind, order, ty, into, address: Address::Memory(base, offset), by, with } = op else {
            return Err((mask.trailing_zeros(), "a parameter has no address".into()));
        };
        let [base, by, with] = [base, by, with].map(|source| self.get(*source, frame, core));
        let (mut old, mut level) = ([0; WARP_THREADS], Level::Shared);
        let bytes = ty.bytes() as u64;
        self.places.clear();
        self.accessed.clear();
        for warp_lane in MaskThreads(mask) {
            let at = base[warp_lane].wrapping_add_signed(*offset);
            let place = self.place(warp_lane, at, bytes, true, core)?;
            self.places.push(at);
            level = level.max(place.level());
            let change = |old: u64| kind.of(*ty, old, by[warp_lane], with[warp_lane]);
            // SAFETY: the kernel was given this memory, and the address is aligned.
            old[warp_lane] = unsafe {
                match place {
                    Place::Given { .. } => {
                        if order.releases {
                            core.memory.release(core.late, (self.first, warp_lane as u32), order.scope);
                        }
                        core.memory.change(core.late, (self.first, warp_lane as u32), at, bytes, change)
                    }
                    _ => {
                        if place == Place::Shared {
                            core.own.note_store(at, bytes);
                        }
                        memory::change(at, bytes, change)
                    }
                }
            };
            self.accessed.push((place.level(), change(old[warp_lane]).into()));
        }
        *if level == Level::Shared { &mut core.counts.atomics_shared } else { &mut core.counts.atomics } += 1;
        self.set(frame, *into, mask, &old);
        Ok(level)
    }
}

/// Returns the offset of an address in device memory, if time is modelled.
fn timed_offset(place: Place, at: u64, core: &Core<'_>) -> Option<u64> {
    let is_timed = core.pace == Pace::Model && place == Place::Given { is_host: false };
    is_timed.then(|| core.memory.offset_in_device(at)).flatten()
}

impl Atomic {
    fn of(self, ty: Type, old: u64, by: u64, with: u64) -> u64 {
        match self {
            Atomic::Add => Binary::Add.of(ty, old, by),
            Atomic::Max => Binary::Most.of(ty, old, by),
            Atomic::Min => Binary::Least.of(ty, old, by),
            Atomic::And => old & by,
            Atomic::Or => old | by,
            Atomic::Exchange => ty.cut(by),
            Atomic::Swap if old == ty.cut(by) => ty.cut(with),
            Atomic::Swap => old,
        }
    }
}
