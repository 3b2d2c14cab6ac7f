//! Decides when to start, stop and restart the host of a device.
//!
//! The supervisor is a state machine without a clock, process or segment. Its driver ([`crate::device::running::Device::supervise`])
//! reports events and carries out the effects.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use ringhold_actor::id::TypeId;
use ringhold_kernels::link::Reading;
use ringhold_kernels::telemetry::Pulse;
use ringhold_wire::backoff::Backoff;

/// The timeouts and backoffs for supervising a host.
#[derive(Clone, Debug)]
pub struct Limits {
    /// How long a worker may spend on one message, unless its type is listed in `deadlines`.
    pub stalled_after: Duration,
    /// The actor types that override `stalled_after`.
    pub deadlines: BTreeMap<TypeId, Duration>,
    /// The timeout for a host's workers to come up, counted from its last [`Event::Restoring`].
    pub start_timeout: Duration,
    /// How long a host has to exit once it is asked to. Zero means that it is killed without being asked.
    pub leave_timeout: Duration,
    /// Whether an unresponsive host can be killed at all.
    pub can_be_killed: bool,
    /// The backoff before each restart except the first. It doubles with each restart in quick succession, up to the
    /// maximum. Jitter shortens it by up to half.
    pub backoff_min: Duration,
    pub backoff_max: Duration,
}

/// The contents of a worker's heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Beat {
    /// False while the worker has nothing to do. An idle worker makes no progress, and must not be restarted for that.
    pub busy: bool,
    /// The number of finished messages.
    pub finished: u64,
    /// When the worker last began a batch. This changes while it waits for room at another worker, although it finishes
    /// nothing.
    pub begun_us: u64,
    /// The type of the actor whose message the worker is handling, if it reports one.
    pub hand: Option<TypeId>,
}

impl Beat {
    /// Builds a heartbeat from a reading. While a cut is being collected, `awaited` is how much of it has arrived.
    pub fn of(reading: &Reading, awaited: Option<u64>) -> Beat {
        // A host that hung while it was idle keeps reporting that it is idle, so count waiting messages as work.
        let waiting = reading.queued + reading.ingress_waiting;
        let busy = reading.pulse == Pulse::Busy || waiting > 0 || awaited.is_some();
        let begun_us = reading.beat_us.wrapping_add(awaited.unwrap_or(0));
        let in_hand = reading.pulse == Pulse::Busy && reading.hand_type != 0;
        Beat { busy, finished: reading.finished, begun_us, hand: in_hand.then_some(TypeId(reading.hand_type)) }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The host was launched, but is not up yet.
    Launched,
    LaunchFailed(Over),
    /// The host has received more of its initial state, or its compiler has made progress.
    Restoring,
    /// All workers run.
    Up,
    /// Every worker's heartbeat, polled from time to time.
    Beats(Vec<Beat>),
    Over(Over),
    /// The device need not be quiesced any more.
    Resume,
    /// The node is stopping.
    Stop,
    /// Time has passed.
    Tick,
}

/// A host's exit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Over {
    /// A description of how the host exited.
    pub how: String,
    pub remedy: Remedy,
    /// Whether the messages that the host was running may be to blame, because it stalled or crashed by its own fault.
    pub blames: bool,
}

/// How to proceed after a host has exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// Start a new host immediately, but with a growing backoff if hosts keep failing soon after their start.
    Restart,
    /// Start a new host after a delay, because a resource that it needs is not available yet.
    RestartLater,
    /// Start a new host, and quarantine the messages that the old one was running.
    Quarantine,
    /// Start no new host, because the device cannot be trusted.
    GiveUp,
    /// Start a new host immediately, on another backend.
    Move,
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Remedy::Restart => "starting another",
            Remedy::RestartLater => "starting another later",
            Remedy::Quarantine => "starting another; the messages that this host ran are not replayed",
            Remedy::GiveUp => "the device has failed permanently",
            Remedy::Move => "continuing on another backend",
        })
    }
}

impl<T: Into<String>> From<T> for Over {
    /// Describes a failure that may be temporary.
    fn from(how: T) -> Over {
        Over { how: how.into(), remedy: Remedy::Restart, blames: false }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Begin a new term and start a host for it.
    Launch,
    /// Ask the host to drop its work and exit, for this reason. It is killed if it does not.
    AskToLeave(String),
    /// Kill the host, for this reason.
    Kill(String),
    /// Report that the host should be killed for this reason, but cannot be.
    Stuck(String),
    /// A stuck host has resumed.
    Unstuck,
    /// The host has exited, and its actors' in-memory state is lost. Fail the asks that wait for it, and report the
    /// loss.
    Lost(Over),
    /// There will be no new host. Reject all waiting and future messages.
    GiveUp,
    /// Ask the workers to finish their work and exit.
    AskToEnd,
    /// The last host has exited.
    Ended,
}

/// The state of a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    Starting {
        since: Duration,
    },
    Running {
        since: Duration,
        workers: Vec<Progress>,
    },
    /// The host should be killed, but cannot be. It may still resume.
    Stuck {
        since: Duration,
        workers: Vec<Progress>,
        why: String,
    },
    /// The host was asked to exit, and is killed at `until`.
    Leaving {
        until: Duration,
        why: String,
    },
    /// The host was killed, but has not exited yet.
    Killed {
        why: String,
    },
    /// The host has exited, and the next start is due at `until`.
    Waiting {
        until: Duration,
        why: String,
    },
    /// The host has exited because the device is quiesced. The next start must be requested.
    Quiescence,
    /// The host has exited, and there will be no other.
    GivenUp {
        why: String,
    },
    Stopping {
        /// When to kill the host, if it must exit immediately.
        kill_at: Option<Duration>,
    },
    Stopped,
}

/// When a worker last made progress, as far as polls show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    pub beat: Beat,
    pub since: Duration,
}

/// The supervisor of one device. See the module's documentation.
#[derive(Debug)]
pub struct Supervisor {
    limits: Limits,
    state: State,
    /// The number of restarts since a host last ran for a while.
    failures: u32,
    pub restarts: u32,
    /// The state of the random generator for jitter.
    random: u64,
}

/// A host that has run for this long counts as healthy, so the next restart is immediate again.
pub const PROVEN_AFTER: Duration = Duration::from_secs(30);

impl Supervisor {
    /// Creates a supervisor. The caller performs its first effect, a launch. `seed` determines the jitter of restarts.
    pub fn new(limits: Limits, seed: u64, now: Duration) -> Supervisor {
        Supervisor { limits, state: State::Starting { since: now }, failures: 0, restarts: 0, random: seed }
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns the reason why the host is being terminated, if it is.
    pub fn condemned(&self) -> Option<&str> {
        match &self.state {
            State::Leaving { why, .. } | State::Killed { why } | State::Stuck { why, .. } => Some(why),
            _ => None,
        }
    }

    /// Switches to the limits of another backend.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Records that a trial host, started beside the previous host, takes over and begins to load its state.
    pub fn taken_over(&mut self, now: Duration, limits: Limits) {
        (self.limits, self.failures) = (limits, 0);
        self.state = State::Starting { since: now };
    }

    /// Records that the host was stopped to quiesce the device, which is not a failure.
    pub fn mark_quiesced(&mut self) {
        self.state = State::Quiescence;
    }

    /// Sets when to kill a host that was asked to exit and has not done so.
    pub fn kill_at(&mut self, at: Duration) {
        if let State::Stopping { kill_at } = &mut self.state {
            *kill_at = Some(at);
        }
    }

    /// Handles an event, and returns the effects to carry out. `now` counts from any fixed point.
    pub fn step(&mut self, now: Duration, event: Event) -> Vec<Effect> {
        match (&mut self.state, event) {
            (State::Stopped, _) => vec![],
            (State::Starting { .. } | State::Running { .. } | State::Stuck { .. }, Event::Stop) => {
                self.state = State::Stopping { kill_at: None };
                vec![Effect::AskToEnd]
            }
            (State::Waiting { .. } | State::Quiescence | State::GivenUp { .. }, Event::Stop) => self.end(),
            (State::GivenUp { .. }, _) => vec![],
            (State::Quiescence, Event::Resume) => {
                self.state = State::Starting { since: now };
                vec![Effect::Launch]
            }
            (State::Quiescence, _) => vec![],
            // The host is already being terminated, so keep its deadline.
            (State::Leaving { until, .. }, Event::Stop) => {
                self.state = State::Stopping { kill_at: Some(*until) };
                vec![]
            }
            (State::Killed { .. }, Event::Stop) => {
                self.state = State::Stopping { kill_at: None };
                vec![]
            }
            (State::Stopping { .. }, Event::Stop) => vec![],
            (State::Stopping { .. }, Event::Over(_) | Event::LaunchFailed(_)) => self.end(),
            (State::Stopping { kill_at }, Event::Tick) if kill_at.is_some_and(|at| now >= at) => {
                *kill_at = None;
                vec![Effect::Kill("it did not exit when asked to, and its node is stopping".into())]
            }

            (State::Starting { .. }, Event::Up) => {
                self.state = State::Running { since: now, workers: vec![] };
                vec![]
            }
            (State::Starting { since }, Event::Restoring) => {
                *since = now;
                vec![]
            }
            (State::Starting { .. }, Event::LaunchFailed(over)) => {
                self.wait(now, over.how, over.remedy);
                vec![]
            }
            (State::Starting { since }, Event::Tick | Event::Beats(_)) => {
                if now < *since + self.limits.start_timeout {
                    return vec![];
                }
                let limit_ms = self.limits.start_timeout.as_millis();
                self.give_up_on(now, format!("its workers were not up after {limit_ms} ms"))
            }
            (State::Running { workers, .. }, Event::Beats(beats)) => match stalled(workers, beats, now, &self.limits) {
                Some(why) => self.give_up_on(now, why),
                None => vec![],
            },
            (State::Stuck { since, workers, .. }, Event::Beats(beats)) => {
                if stalled(workers, beats, now, &self.limits).is_some() {
                    return vec![];
                }
                self.state = State::Running { since: *since, workers: std::mem::take(workers) };
                vec![Effect::Unstuck]
            }
            (State::Leaving { until, why }, Event::Tick | Event::Beats(_)) if now >= *until => {
                let why = std::mem::take(why);
                self.kill(why)
            }
            (State::Running { since, .. }, Event::Over(over)) => {
                if now >= *since + PROVEN_AFTER {
                    self.failures = 0;
                }
                self.lose(now, over)
            }
            (State::Starting { .. }, Event::Over(over)) => self.lose(now, over),
            (State::Leaving { why, .. } | State::Killed { why } | State::Stuck { why, .. }, Event::Over(over)) => {
                let how = std::mem::take(why);
                self.lose(now, Over { how, blames: true, ..over })
            }
            (State::Waiting { until, .. }, Event::Tick) if now >= *until => {
                self.restarts += 1;
                self.state = State::Starting { since: now };
                vec![Effect::Launch]
            }
            (
                State::Running { .. }
                | State::Stuck { .. }
                | State::Leaving { .. }
                | State::Killed { .. }
                | State::Waiting { .. }
                | State::Stopping { .. },
                Event::Tick | Event::Beats(_) | Event::Up | Event::Restoring,
            )
            | (_, Event::Launched | Event::Resume)
            | (State::Waiting { .. }, Event::Over(_))
            | (
                State::Running { .. }
                | State::Stuck { .. }
                | State::Leaving { .. }
                | State::Killed { .. }
                | State::Waiting { .. },
                Event::LaunchFailed(_),
            ) => vec![],
        }
    }

    /// Terminates a failed host. If the host can exit on request, it is asked first.
    fn give_up_on(&mut self, now: Duration, why: String) -> Vec<Effect> {
        if !self.limits.can_be_killed {
            let (since, workers) = match &mut self.state {
                State::Running { since, workers } => (*since, std::mem::take(workers)),
                _ => (now, vec![]),
            };
            self.state = State::Stuck { since, workers, why: why.clone() };
            return vec![Effect::Stuck(why)];
        }
        if self.limits.leave_timeout.is_zero() {
            return self.kill(why);
        }
        self.state = State::Leaving { until: now + self.limits.leave_timeout, why: why.clone() };
        vec![Effect::AskToLeave(why)]
    }

    fn kill(&mut self, why: String) -> Vec<Effect> {
        self.state = State::Killed { why: why.clone() };
        vec![Effect::Kill(why)]
    }

    fn lose(&mut self, now: Duration, over: Over) -> Vec<Effect> {
        let why = over.how.clone();
        if over.remedy == Remedy::GiveUp {
            self.state = State::GivenUp { why };
            return vec![Effect::Lost(over), Effect::GiveUp];
        }
        self.wait(now, why, over.remedy);
        vec![Effect::Lost(over)]
    }

    fn wait(&mut self, now: Duration, why: String, remedy: Remedy) {
        if remedy == Remedy::Move {
            // The device has not failed on the new backend yet.
            self.failures = 0;
        }
        // The first restart is immediate, because most failures do not repeat.
        let at_once = self.failures == 0 && remedy != Remedy::RestartLater;
        let backoff = Backoff { first: self.limits.backoff_min, longest: self.limits.backoff_max };
        let pause = if at_once { Duration::ZERO } else { backoff.after(self.failures, self.chance()) };
        self.failures += 1;
        self.state = State::Waiting { until: now + pause, why };
    }

    /// Returns the next random number from 0 to 1.
    fn chance(&mut self) -> f64 {
        // Splitmix64: <https://prng.di.unimi.it/splitmix64.c>.
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) as f64 / u64::MAX as f64
    }

    fn end(&mut self) -> Vec<Effect> {
        self.state = State::Stopped;
        vec![Effect::Ended]
    }
}

/// Records the heartbeats, and describes the first worker that has spent too long on one message.
fn stalled(workers: &mut Vec<Progress>, beats: Vec<Beat>, now: Duration, limits: &Limits) -> Option<String> {
    let none = Beat { busy: false, finished: 0, begun_us: 0, hand: None };
    workers.resize(beats.len(), Progress { beat: none, since: now });
    let mut why = None;
    for (number, (worker, beat)) in workers.iter_mut().zip(beats).enumerate() {
        if !beat.busy || beat != worker.beat {
            worker.since = now;
        }
        worker.beat = beat;
        let deadline = beat.hand.and_then(|hand| limits.deadlines.get(&hand)).unwrap_or(&limits.stalled_after);
        if now >= worker.since + *deadline && why.is_none() {
            why = Some(format!("worker {number} held one message for {} ms", (now - worker.since).as_millis()));
        }
    }
    why
}

#[cfg(test)]
pub(super) mod tests;
