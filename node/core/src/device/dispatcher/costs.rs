//! Estimates the processing time of a message by its actor type, so that one message that takes a millisecond counts as
//! much as thousands that take under a microsecond.

use std::time::Duration;

use ringhold_actor::id::TypeId;
use ringhold_kernels::link::TypeFigures;
use tokio::time::Instant;

/// The approximate overhead of a message, excluding its handler.
pub(super) const LEAST_NS: u64 = 250;
/// The assumed cost of a message whose type has not been timed yet. It is high, so that few such messages are admitted.
const UNKNOWN_NS: u64 = 100_000;
/// The minimum interval between readings of the device's counters.
const INTERVAL: Duration = Duration::from_millis(10);

/// The estimated cost of a message for each actor type.
pub(super) struct Costs {
    /// The types, in the order of the device's counters.
    types: Vec<Cost>,
    /// The most recently used type and its cost. The next message is often of the same type.
    last: (TypeId, u64),
    read: Option<Instant>,
}

struct Cost {
    id: TypeId,
    ns: u64,
    /// The type's counters when the device last timed one of its messages.
    figures: TypeFigures,
}

impl Costs {
    pub fn new(types: impl Iterator<Item = TypeId>) -> Costs {
        let types = types.map(|id| Cost { id, ns: UNKNOWN_NS, figures: TypeFigures::default() }).collect();
        Costs { types, last: (TypeId(0), UNKNOWN_NS), read: None }
    }

    /// Returns the cost of a message to an actor with this type id, which may be a tenant's.
    #[inline]
    pub fn of(&mut self, id: TypeId) -> u64 {
        if self.last.0 != id {
            self.last = (id, self.index_of(id).map_or(UNKNOWN_NS, |index| self.types[index].ns));
        }
        self.last.1
    }

    pub fn index_of(&self, id: TypeId) -> Option<usize> {
        self.types.iter().position(|of| of.id.is_type_of(id))
    }

    /// Updates the costs from the device's counters, unless they were read very recently.
    pub fn learn(&mut self, now: Instant, figures: impl FnOnce() -> Vec<TypeFigures>) {
        if self.read.is_some_and(|read| now.saturating_duration_since(read) < INTERVAL) {
            return;
        }
        self.read = Some(now);
        self.types.iter_mut().zip(figures()).for_each(|(of, figures)| of.learn(figures));
        self.last.0 = TypeId(0);
    }
}

impl Cost {
    /// Only some messages are timed, and a sample during which the worker was preempted stands for many messages. So
    /// one update can at most double a type's cost.
    fn learn(&mut self, figures: TypeFigures) {
        let handled = figures.handled.saturating_sub(self.figures.handled);
        let busy_ns = figures.busy_ns.saturating_sub(self.figures.busy_ns);
        // A new host counts from zero.
        let is_other = figures.handled < self.figures.handled || figures.busy_ns < self.figures.busy_ns;
        if handled > 0 && busy_ns > 0 {
            self.ns = (LEAST_NS + busy_ns / handled).clamp(self.ns / 8, self.ns * 2);
        }
        if is_other || busy_ns > 0 {
            self.figures = figures;
        }
    }
}

#[cfg(test)]
mod tests {
    use ringhold_actor::tenant::Tenant;

    use super::*;

    #[test]
    fn a_type_costs_what_its_handlers_take() {
        let (fast, slow) = (TypeId(0x1234), TypeId(0x5678));
        let mut costs = Costs::new([fast, slow].into_iter());
        let (start, mut all) = (Instant::now(), [TypeFigures::default(); 2]);
        let mut run = |costs: &mut Costs, ms: std::ops::Range<u64>, slow_ns| {
            for ms in ms {
                for (of, (handled, ns)) in all.iter_mut().zip([(1_000, 300), (4, slow_ns)]) {
                    *of = TypeFigures { handled: of.handled + handled, busy_ns: of.busy_ns + handled * ns, ..*of };
                }
                costs.learn(start + Duration::from_millis(ms), || all.to_vec());
            }
            (costs.of(fast), costs.of(slow))
        };
        assert_eq!(costs.of(fast), UNKNOWN_NS);
        assert_eq!(run(&mut costs, 0..100, 200_000), (550, 200_250));
        assert_eq!(costs.of(fast.of_tenant(Tenant(3))), 550);
        let (_, soon) = run(&mut costs, 100..120, 2_000_000);
        assert!((400_000..2_000_000).contains(&soon), "{soon} ns");
        assert_eq!(run(&mut costs, 120..300, 2_000_000), (550, 2_000_250));
        // A new host.
        costs.learn(start + Duration::from_secs(1), || vec![TypeFigures::default(); 2]);
        assert_eq!((costs.of(fast), costs.of(TypeId(9))), (550, UNKNOWN_NS));
    }
}
