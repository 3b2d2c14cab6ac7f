//! Divergence: which strand of a warp runs next, and when strands split, wait for each other and reconverge.

use super::{Core, Frame, PerThread, State, Strand, Warp};
use crate::machine::Pace;
use crate::parse::Op;

impl Warp {
    /// Chooses the strand that runs next.
    pub(super) fn pick(&self, core: &mut Core<'_>) -> Option<usize> {
        let ready = (0..self.strands.len()).filter(|at| self.strands[*at].state == State::Ready);
        if core.pace == Pace::Chance {
            let count = ready.clone().count();
            return ready.clone().nth(core.random.below(count));
        }
        // Pick the strand that is furthest behind, so that strands reconverge where a branch ends.
        ready.min_by(|a, b| self.strands[*a].order(&self.strands[*b]))
    }

    /// Merges strands that are at the same instruction.
    pub(super) fn join(&mut self, is_chance: bool) {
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

    /// Runs a collective instruction that all its threads have reached through different calls. Returns whether there
    /// was one.
    pub(super) fn exchange_across_calls(&mut self, core: &mut Core<'_>) -> bool {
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
    pub(super) fn meet(&mut self, core: &mut Core<'_>) {
        while let Some(members) = self.strands.iter().find_map(|strand| match strand.state {
            State::WarpBarrier(members) => {
                let there = self.strands.iter().filter(|other| other.state == strand.state);
                let there = there.fold(0, |all, other| all | other.mask);
                (there == members & self.live).then_some(members)
            }
            _ => None,
        }) {
            self.order_among(members, core);
            let there = self.strands.iter_mut().filter(|strand| strand.state == State::WarpBarrier(members));
            there.for_each(|strand| strand.state = State::Ready);
        }
    }

    /// Splits off the threads that are not in `mask`. They continue at `next`.
    pub(super) fn part(&mut self, strand: &mut Strand, frame: &Frame, mask: u32, next: usize) {
        let rest = strand.mask & !mask;
        if rest != 0 {
            let mut frames = strand.frames.clone();
            frames.push(Frame { next, ..*frame });
            self.strands.push(Strand { mask: rest, state: State::Ready, frames });
            strand.mask = mask;
        }
    }

    /// Returns whether all threads that run this instruction together have arrived. If not, these threads wait.
    pub(super) fn have_converged(
        &mut self,
        strand: &mut Strand,
        frame: &mut Frame,
        members: &PerThread,
        core: &mut Core<'_>,
    ) -> bool {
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
}

impl Strand {
    pub(super) fn is_at(&self, depth: usize, frame: &Frame) -> bool {
        let top = self.frames.last();
        self.frames.len() == depth
            && top.is_some_and(|top| top.next == frame.next && top.function == frame.function)
            && matches!(self.state, State::Ready | State::Waits)
    }

    /// Compares two strands by their position in the program. A strand inside a call comes before a strand after that
    /// call.
    pub(super) fn order(&self, other: &Strand) -> std::cmp::Ordering {
        let pairs = self.frames.iter().zip(&other.frames);
        let first = pairs.map(|(a, b)| a.next.cmp(&b.next)).find(|order| order.is_ne());
        first.unwrap_or(other.frames.len().cmp(&self.frames.len()))
    }
}
