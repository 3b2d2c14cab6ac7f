//! The phases through which a [`Deployer`](super::Deployer) takes its node. This is a pure state machine.

use std::time::Duration;

use ringhold_wire::wire::program::RevisionSource;
use tokio::time::Instant;

use crate::device::host::Planned;

/// How long a node stands by before it retries its start. The time doubles with each failure.
pub(super) const RETRY_AFTER_MIN: Duration = Duration::from_secs(5);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(160);

#[derive(Debug)]
pub(super) enum Phase {
    /// The node loads its types and starts its devices.
    Starting(NextStart),
    /// The node stays in the cluster without devices, until another start may succeed.
    StandingBy(NextStart),
    /// The devices run. `pause` is how long clients waited, if a switch led here.
    Up { pause: Option<Duration> },
    /// The node stops together with the others. `was_up` is false if the deploy interrupted its start.
    Switching { next: NextStart, was_up: bool },
}

/// The inputs of the next start.
#[derive(Debug, Default)]
pub(super) struct NextStart {
    /// The deployed revision, if it has yet to be loaded.
    pub wanted: Option<Box<RevisionSource>>,
    /// The devices before a switch. Planning them again would take long, and could give the GPUs other memory budgets than their
    /// kernels were compiled for.
    pub planned: Option<Vec<Planned>>,
    pub failure: Option<StartFailure>,
    /// When the node stopped serving clients for a switch.
    paused_at: Option<Instant>,
}

/// Why a deployed revision does not start.
#[derive(Clone, Debug)]
pub(super) struct StartFailure {
    pub id: String,
    pub why: String,
    pub retry_after: Duration,
}

#[derive(Debug)]
pub(super) enum Event {
    /// The node is about to be started.
    Begins,
    /// The cluster has deployed this revision, or none is left to load.
    Wants(Option<Box<RevisionSource>>),
    /// Other nodes have yet to stop the previous revision.
    OthersSwitch,
    /// The deployed source with this id does not start.
    Fails {
        id: String,
        why: String,
    },
    StandbyEnds,
    ComesUp,
    /// A deploy has begun.
    Switches {
        wanted: Option<Box<RevisionSource>>,
        planned: Vec<Planned>,
    },
}

impl Default for Phase {
    fn default() -> Phase {
        Phase::Starting(NextStart::default())
    }
}

impl Phase {
    /// Returns the phase after an event.
    ///
    /// # Panics
    /// If the event cannot happen in this phase.
    pub fn step(self, event: Event, now: Instant) -> Phase {
        use Phase::{StandingBy, Starting, Switching, Up};
        match (self, event) {
            (Starting(next) | Switching { next, .. }, Event::Begins) => Starting(next),
            (StandingBy(next), Event::Begins) => StandingBy(next),
            (Up { .. }, Event::Begins) => Phase::default(),
            (Starting(next), Event::Wants(wanted)) => Starting(NextStart { wanted, ..next }),
            (StandingBy(next), Event::Wants(wanted)) => StandingBy(NextStart { wanted, ..next }),
            (Switching { next, was_up }, Event::Wants(wanted)) => {
                Switching { next: NextStart { wanted, ..next }, was_up }
            }
            (Starting(next), Event::OthersSwitch) => StandingBy(next),
            (Starting(next), Event::Fails { id, why }) => {
                let before = next.failure.as_ref().filter(|failure| failure.id == id);
                let retry_after =
                    before.map_or(RETRY_AFTER_MIN, |failure| RETRY_AFTER_MAX.min(failure.retry_after * 2));
                StandingBy(NextStart { failure: Some(StartFailure { id, why, retry_after }), ..next })
            }
            (StandingBy(next), Event::StandbyEnds) => Starting(next),
            (Starting(next), Event::ComesUp) => {
                assert!(next.wanted.is_none(), "a node comes up only with the revision that it has loaded");
                Up { pause: next.paused_at.map(|since| now - since) }
            }
            (Starting(next), Event::Switches { wanted, planned }) => {
                Switching { next: next.after_switch(wanted, planned, now), was_up: false }
            }
            (Up { .. }, Event::Switches { wanted, planned }) => {
                Switching { next: NextStart::default().after_switch(wanted, planned, now), was_up: true }
            }
            (phase, event) => unreachable!("{event:?} cannot happen in the phase {phase:?}"),
        }
    }

    /// Returns the inputs of the next start, unless the node is up.
    pub fn next_start(&mut self) -> Option<&mut NextStart> {
        match self {
            Phase::Starting(next) | Phase::StandingBy(next) | Phase::Switching { next, .. } => Some(next),
            Phase::Up { .. } => None,
        }
    }

    pub fn failure(&mut self) -> Option<StartFailure> {
        self.next_start()?.failure.clone()
    }
}

impl NextStart {
    fn after_switch(self, wanted: Option<Box<RevisionSource>>, planned: Vec<Planned>, now: Instant) -> NextStart {
        NextStart { wanted, planned: Some(planned), paused_at: self.paused_at.or(Some(now)), failure: self.failure }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn switches() -> Event {
        Event::Switches { wanted: None, planned: Vec::new() }
    }

    #[test]
    fn the_pause_lasts_from_the_first_switch_until_the_node_is_up() {
        let began = Instant::now();
        let events = [
            Event::ComesUp,
            switches(),
            Event::Begins,
            Event::OthersSwitch,
            Event::Begins,
            Event::StandbyEnds,
            Event::Begins,
            switches(),
            Event::Begins,
            Event::ComesUp,
        ];
        let at = (0..).map(|second| began + Duration::from_secs(second));
        let phase = events.into_iter().zip(at).fold(Phase::default(), |phase, (event, now)| phase.step(event, now));
        assert!(matches!(phase, Phase::Up { pause: Some(pause) } if pause.as_secs() == 8), "{phase:?}");
    }

    #[test]
    fn the_retries_of_one_revision_slow_down_and_those_of_the_next_begin_anew() {
        let now = Instant::now();
        let mut phase = Phase::default();
        for (id, seconds) in [("a", 5), ("a", 10), ("a", 20), ("b", 5)] {
            phase = phase.step(Event::Fails { id: id.into(), why: String::new() }, now);
            assert_eq!(phase.failure().unwrap().retry_after.as_secs(), seconds);
            phase = phase.step(Event::StandbyEnds, now);
        }
        assert!(phase.step(Event::ComesUp, now).failure().is_none());
    }
}
