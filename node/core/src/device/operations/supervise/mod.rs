//! Keeps a device running by carrying out the decisions of [`Supervisor`] and [`Breakers`].
//!
//! One host, on one backend, runs a device at a time. If that backend fails permanently, the device fails over to
//! another by the same procedure that starts any host: a new term, the last checkpoint, and a replay of the later
//! messages.
//!
//! Meanwhile a preferred backend is retried: its host is started *beside* the current one, in a separate segment. Once
//! that host is waiting for its initial state, the device is cut, the checkpoint is made durable, and the new host
//! takes over. The old host's output after the cut was held, and is produced again.
//!
//! A host that must first compile its kernel is replaced by one on the CPU, and becomes such a trial.

mod losses;
mod outgrown;
mod tentative;
mod trial;

use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::message::Reason;
use ringhold_wire::network;
use ringhold_wire::wire::{BackendStatus, BreakerState, DeviceState};
use tokio::time::{Instant, sleep, timeout};

use crate::device::dispatcher::Outcome;
pub use crate::device::hosts::Backend;
use crate::device::hosts::Error;
use crate::device::hosts::breaker::{self, Breakers, Verdict};
use crate::device::hosts::observed_time::ObservedTime;
use crate::device::hosts::supervisor::{Beat, Effect, Event, Limits, Over, Remedy, State, Supervisor};
use crate::device::running::lifecycle::Request;
use crate::device::running::quiesce::Step;
use crate::device::running::{Device, LEAVE_TIMEOUT, Outlet};
use crate::runtime::critical::NodeFailure;
use losses::Recovering;
use trial::{COMPILING, STARTING, Trial};

/// The intervals for polling a running device's heartbeats, and for checking whether a starting device is up.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// An event that the supervision task reacts to.
enum HostEvent {
    Event(Event),
    /// The trial host has exited.
    Tried(Over),
    Request(Request),
    /// The device must quiesce, because its shards move or its actors are edited.
    Quiesce,
    /// The starting host's compiler has made progress.
    Compiling,
    /// The starting host of a tentative GPU is slow.
    Slow,
}

struct Supervision {
    device: Arc<Device>,
    outlet: Arc<dyn Outlet>,
    failure: NodeFailure,
    backends: Vec<Backend>,
    breakers: Breakers,
    supervisor: Supervisor,
    /// The clock used to detect stalled hosts.
    observed: ObservedTime,
    trial: Option<Trial>,
    /// The backend of the next host, if the device is to change backends.
    next: Option<usize>,
    recovering: Option<Recovering>,
    /// Whether the device has been up, or has earlier state. A device that has never run does not fall back after a
    /// failure, unless its GPU is tentative.
    has_run: bool,
    /// Whether the host of a tentative GPU has been slow to start, and whether such a GPU's failure has been logged.
    was_slow: bool,
    has_warned: bool,
    /// Whether the device has left a tentative GPU because of its last failure.
    has_rejected: bool,
    /// Whether the device is leaving its current host, which is outgrown.
    is_handing_over: bool,
    origin: Instant,
    restored: u64,
    /// The last progress of the starting host's compiler.
    compiled: Option<u32>,
    /// The backend whose next trial has a kernel to compile.
    deferred: Option<usize>,
    /// How the last host exited.
    ended_how: String,
    /// How often the current host was paused because its device's clock was wrong.
    clock_pauses: u64,
    /// The reason for starting the next host, for the metrics.
    next_start: &'static str,
}

impl Device {
    /// Keeps a host running until [`Device::stop`]. The backends are in order of preference, and the device already has
    /// a segment for the first. A stuck host that cannot be killed fails the node through `failure`.
    pub async fn supervise(
        self: Arc<Device>,
        backends: Vec<Backend>,
        limits: breaker::Limits,
        outlet: Arc<dyn Outlet>,
        failure: NodeFailure,
    ) {
        let breakers = Breakers::new(limits, backends.len());
        let mut seed = [0; 8];
        self.network.random(&mut seed);
        let supervisor = Supervisor::new(backends[0].limits.clone(), u64::from_le_bytes(seed), Duration::ZERO);
        let has_run = self.dispatcher.lock().journal.epoch() > 0;
        let mut supervision = Supervision {
            has_run,
            was_slow: false,
            has_warned: false,
            has_rejected: false,
            is_handing_over: false,
            device: self,
            outlet,
            failure,
            backends,
            breakers,
            supervisor,
            observed: ObservedTime::new(HEARTBEAT_INTERVAL, Duration::ZERO),
            trial: None,
            next: None,
            recovering: None,
            origin: Instant::now(),
            restored: 0,
            compiled: None,
            deferred: None,
            ended_how: String::new(),
            clock_pauses: 0,
            next_start: "node_start",
        };
        supervision.skip_unusable_backends();
        supervision.run().await;
    }
}

impl Supervision {
    fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    fn jitter(&self) -> f64 {
        network::chance(&*self.device.network)
    }

    /// Skips backends that are not available from the start.
    fn skip_unusable_backends(&mut self) {
        while let Some(why) = self.backends[self.breakers.current()].unusable.clone() {
            let skipped = self.breakers.current();
            let verdict = self.breakers.begin_without(self.now(), &why, self.jitter());
            if self.backends[skipped].is_tentative {
                self.warn_once(skipped, &why);
            } else {
                tracing::error!(device = self.device.name, "{} is not available: {why}", self.backends[skipped].name);
            }
            match verdict {
                Verdict::Move(to) => self.next = Some(to),
                Verdict::Stay => return,
            }
        }
    }

    async fn run(&mut self) {
        let (mut effects, mut resumes) = (vec![Effect::Launch], false);
        loop {
            let mut event = None;
            // A host's starting checkpoint is known only while no checkpoint is in progress. A quiesced device has none
            // in progress, and must not take the lock: the migration that holds it is waiting for the host.
            let device = self.device.clone();
            let no_checkpoint = match device.checkpointing.get() {
                Some(checkpointer) if effects.contains(&Effect::Launch) && !resumes => {
                    Some(checkpointer.one.lock().await)
                }
                _ => None,
            };
            for effect in effects {
                event = self.apply(effect).or(event);
            }
            drop(no_checkpoint);
            device.quiescence.end_quiescence(self.supervisor.state());
            self.publish();
            if self.device.lifecycle.has_ended() {
                self.abandon_trial().await;
                return self.device.lifecycle.announce_end();
            }
            let event = match event {
                Some(event) => event,
                None => match self.next_event().await {
                    HostEvent::Event(event) => event,
                    HostEvent::Tried(over) => {
                        self.call_off_cut();
                        let trial = self.trial.take().expect("it was awaited");
                        self.retry_failed(trial.backend, over);
                        Event::Tick
                    }
                    HostEvent::Request(Request::Stop) => Event::Stop,
                    HostEvent::Request(Request::Retry) => {
                        self.retry();
                        Event::Tick
                    }
                    HostEvent::Request(Request::LeaveBackend) => {
                        self.leave();
                        Event::Tick
                    }
                    HostEvent::Quiesce => {
                        self.quiesce().await;
                        Event::Tick
                    }
                    HostEvent::Compiling if self.use_cpu_while(COMPILING).await => {
                        (effects, resumes) = (vec![Effect::Launch], false);
                        continue;
                    }
                    HostEvent::Compiling => Event::Restoring,
                    HostEvent::Slow if self.use_cpu_while(STARTING).await => {
                        (effects, resumes) = (vec![Effect::Launch], false);
                        continue;
                    }
                    HostEvent::Slow => Event::Tick,
                },
            };
            if let (Event::Up, State::Starting { since }) = (&event, self.supervisor.state()) {
                let took = self.observed.look(self.now()) - *since;
                let pid = {
                    let mut report = self.device.report.lock();
                    report.start = took;
                    report.pid
                };
                tracing::info!(device = self.device.name, pid, took_ms = took.as_millis(), "device is up");
                self.has_run = true;
                self.supervisor.set_limits(self.backends[self.breakers.current()].limits.clone());
                self.recovered();
            }
            self.accept_if_proven();
            let too_large = if matches!(event, Event::Tick) { self.end_if_outgrown().await } else { None };
            let event = self.report_failure(too_large.map_or(event, Event::Over));
            resumes = matches!(event, Event::Resume);
            effects = self.supervisor.step(self.observed.look(self.now()), event);
            if effects.is_empty() && self.hand_over_if_outgrown().await {
                (effects, resumes) = (vec![Effect::Launch], device.is_quiesced());
            } else if matches!(self.supervisor.state(), State::Running { .. }) {
                self.follow_trial().await;
            }
        }
    }

    async fn next_event(&mut self) -> HostEvent {
        match self.device.quiescence.next_step(self.supervisor.state(), || self.device.checkpointing.is_busy()) {
            Some(Step::Quiesce) => return HostEvent::Quiesce,
            Some(Step::Resume) => return HostEvent::Event(Event::Resume),
            None => {}
        }
        if matches!(self.supervisor.state(), State::Starting { .. }) {
            let compiled = self.device.compiling();
            if std::mem::replace(&mut self.compiled, compiled) < compiled {
                return HostEvent::Compiling;
            }
        }
        if self.has_become_slow() {
            return HostEvent::Slow;
        }
        let pause = match (self.supervisor.state(), self.trial.as_ref().filter(|trial| !trial.is_compiling())) {
            (State::Running { .. } | State::Stuck { .. } | State::Quiescence | State::GivenUp { .. }, None) => {
                HEARTBEAT_INTERVAL
            }
            _ => STARTUP_POLL_INTERVAL,
        };
        let current = self.breakers.current();
        let over = match &self.trial {
            Some(trial) => {
                let both = self.backends.get_disjoint_mut([current, trial.backend]);
                let [current, tried] = both.expect("a backend is not on trial beside itself");
                tokio::select! {
                    biased;
                    over = current.host.over() => Some(HostEvent::Event(Event::Over(over))),
                    over = tried.host.over() => Some(HostEvent::Tried(over)),
                    request = self.device.lifecycle.next_request() => Some(HostEvent::Request(request)),
                    () = self.device.quiescence.changed() => None,
                    () = sleep(pause) => None,
                }
            }
            None => tokio::select! {
                biased;
                over = self.backends[current].host.over() => Some(HostEvent::Event(Event::Over(over))),
                request = self.device.lifecycle.next_request() => Some(HostEvent::Request(request)),
                () = self.device.quiescence.changed() => None,
                () = sleep(pause) => None,
            },
        };
        over.unwrap_or_else(|| HostEvent::Event(self.poll_host()))
    }

    /// Stops the host, whose last checkpoint contains everything that was visible outside. No new host starts until one
    /// is requested.
    async fn quiesce(&mut self) {
        let device = self.device.clone();
        let backend = &mut self.backends[self.breakers.current()];
        match backend.limits.can_be_killed {
            true => end(backend, || _ = device.leave()).await,
            false => end_threads(&device, backend, &self.failure).await,
        }
        let mut out = Outcome::default();
        {
            let _carry = device.pump.hold();
            let mut dispatcher = device.dispatcher.lock();
            dispatcher.lose(&mut out);
            device.quiescence.mark_quiesced();
            drop(dispatcher);
            self.outlet.carry(&device, &mut out);
        }
        if !self.trial.as_ref().is_some_and(Trial::is_compiling) {
            self.abandon_trial().await;
        }
        self.next_start = device.quiescence.cause().start_reason();
        self.supervisor.mark_quiesced();
        tracing::info!(device = device.name, "the host has ended: {}", device.quiescence.cause().detail());
    }

    /// Polls the host.
    fn poll_host(&mut self) -> Event {
        let device = &self.device;
        let mut dispatcher = device.dispatcher.lock();
        match self.supervisor.state() {
            State::Starting { .. } if dispatcher.link().is_running() => Event::Up,
            State::Starting { .. } if device.checkpointing.restored() != self.restored => {
                self.restored = device.checkpointing.restored();
                Event::Restoring
            }
            State::Running { .. } | State::Stuck { .. } if dispatcher.link().is_running() => {
                device.rate.lock().sample(device.origin.elapsed(), dispatcher.totals().finished);
                if let Some(clock) = dispatcher.link().segment().clock().read().filter(|clock| !clock.paused) {
                    if clock.pauses > self.clock_pauses {
                        tracing::warn!(
                            device = device.name,
                            pauses = clock.pauses,
                            error_us = clock.mapping.error_ns / 1_000,
                            "the device's clock was wrong: its actors were paused until the clock was synchronized \
                             again"
                        );
                    }
                    self.clock_pauses = clock.pauses;
                }
                let awaited = device.checkpointing.awaited();
                Event::Beats(dispatcher.readings().iter().map(|reading| Beat::of(reading, awaited)).collect())
            }
            _ => Event::Tick,
        }
    }

    /// Reports a failed host to the circuit breakers, and records which backend the device continues on.
    fn report_failure(&mut self, event: Event) -> Event {
        let over = match &event {
            Event::Over(over) | Event::LaunchFailed(over) => over.clone(),
            _ => return event,
        };
        let is_tentative = self.is_tentative();
        // The host may have been up for less than a poll interval.
        self.has_run |= self.device.dispatcher.lock().link().is_running();
        if matches!(self.supervisor.state(), State::Stopping { .. } | State::Stopped) || !(self.has_run || is_tentative)
        {
            return event;
        }
        self.leave_if_outgrown();
        let why = self.supervisor.condemned().unwrap_or(&over.how).to_owned();
        let verdict = if is_tentative {
            self.reject(&over, &why)
        } else {
            self.breakers.failed(self.now(), over.remedy, &why, self.jitter())
        };
        self.has_rejected = is_tentative;
        let Verdict::Move(to) = verdict else { return event };
        if !is_tentative {
            let (from, name) = (&self.device.serving.lock().name, &self.backends[to].name);
            tracing::error!(device = self.device.name, "{from} has failed ({why}): the device moves to {name}");
        }
        self.next = Some(to);
        let over = Over { remedy: Remedy::Move, ..over };
        match event {
            Event::LaunchFailed(_) => Event::LaunchFailed(over),
            _ => Event::Over(over),
        }
    }

    fn apply(&mut self, effect: Effect) -> Option<Event> {
        let device = self.device.clone();
        match effect {
            Effect::Launch => Some(self.launch()),
            Effect::AskToLeave(why) => {
                self.log_termination("asking the device host to exit at once", &why);
                self.next_start = "stalled";
                self.recovering_since(&why);
                device.leave();
                None
            }
            Effect::Kill(why) => {
                self.log_termination("killing the device host", &why);
                self.next_start = "stalled";
                self.recovering_since(&why);
                self.backends[self.breakers.current()].host.kill();
                None
            }
            Effect::Stuck(why) => {
                let why = format!(
                    "device `{}` is stuck: {why}{}. It runs in threads of this process (host = \"in-process\"), which cannot be \
                     killed",
                    device.name,
                    device.describe(&device.dispatcher.lock().hands()),
                );
                self.failure.fail(why);
                None
            }
            Effect::Unstuck => {
                tracing::info!(device = device.name, "the device continues: the stuck handler has returned");
                None
            }
            Effect::Lost(over) => {
                if self.next_start != "stalled" {
                    self.next_start = match over.remedy {
                        Remedy::Restart => "ended",
                        Remedy::RestartLater => "short_of_resources",
                        Remedy::Quarantine => "program_error",
                        Remedy::GiveUp | Remedy::Move => "gpu_failed",
                    };
                }
                self.recovering_since(&over.how);
                self.lost(over);
                None
            }
            Effect::GiveUp => {
                let mut out = Outcome::default();
                device.dispatcher.lock().give_up(Reason::NoDevice, &mut out);
                self.outlet.carry(&device, &mut out);
                // Senders that wait for room at the dispatcher are rejected now.
                self.outlet.room();
                None
            }
            Effect::AskToEnd => {
                match device.lifecycle.is_handed_over() {
                    // The host's work from now on has no effect outside.
                    true => {
                        device.dispatcher.lock().link().stop_at_once();
                        self.supervisor.kill_at(self.observed.now() + LEAVE_TIMEOUT);
                    }
                    false => device.dispatcher.lock().link().stop(),
                }
                None
            }
            Effect::Ended => {
                self.ended();
                None
            }
        }
    }

    /// Starts a term, after switching to the next backend if the device is leaving the current one.
    fn launch(&mut self) -> Event {
        let device = self.device.clone();
        self.is_handing_over = false;
        if let Some(to) = self.next.take()
            && let Err(e) = self.switch_backend(to)
        {
            tracing::error!(device = device.name, "{e}");
            // The current segment was made for another backend.
            self.next = Some(to);
            return Event::LaunchFailed(format!("has no segment: {e}").into());
        }
        let (term, segment) = {
            let mut dispatcher = device.dispatcher.lock();
            (dispatcher.begin_term(), dispatcher.link().segment().clone())
        };
        restore(&device, term);
        match self.backends[self.breakers.current()].host.start(&segment) {
            Ok(pid) => {
                device.report.lock().host_started(pid, std::mem::replace(&mut self.next_start, "ended"));
                tracing::debug!(device = device.name, pid, term, "device host started");
                if let Some(recovering) = &mut self.recovering {
                    recovering.launched = recovering.since.elapsed();
                }
                Event::Launched
            }
            Err(e) => {
                tracing::error!(device = device.name, "cannot start the device host: {e}");
                // The host has received nothing, but its term is over.
                device.dispatcher.lock().lose(&mut Outcome::default());
                Event::LaunchFailed(format!("cannot be started: {e}").into())
            }
        }
    }

    /// Switches the device to a new segment for this backend's hosts. The previous host must already be lost.
    fn switch_backend(&mut self, to: usize) -> Result<(), Error> {
        let device = self.device.clone();
        let link =
            self.backends[to].link(&device.name, &device.registry, &device.deal(self.backends[to].shape.workers))?;
        let mut dispatcher = device.dispatcher.lock();
        dispatcher.switch_segment(link);
        self.serve(to);
        self.supervisor.set_limits(self.backends[to].limits.clone());
        if let Some(recovering) = &mut self.recovering {
            recovering.moved = true;
        }
        Ok(())
    }

    /// Records which backend serves the device, and wakes the task that waits for the previous bell. The dispatcher must
    /// be locked, unless no task is waiting.
    fn serve(&self, to: usize) {
        let backend = &self.backends[to];
        let mut serving = self.device.serving.lock();
        let bell = std::mem::replace(&mut serving.bell, backend.host.bells().node);
        (serving.kind, serving.name) = (backend.kind, backend.name.clone());
        serving.switches = backend.host.switches();
        bell.ring();
    }

    fn ended(&mut self) {
        // Deliver the workers' last output before the tasks that deliver it end.
        let device = &self.device;
        let mut out = Outcome::default();
        let carry = device.pump.hold();
        let loss = {
            let mut dispatcher = device.dispatcher.lock();
            let loss = dispatcher.lose(&mut out);
            dispatcher.give_up(Reason::Stopping, &mut out);
            loss
        };
        self.outlet.carry(device, &mut out);
        drop(carry);
        if !device.checkpointing.is_on() && loss.in_hand + loss.timers + loss.asks > 0 {
            tracing::error!(
                device = device.name,
                messages = loss.in_hand,
                timers = loss.timers,
                asks = loss.asks,
                "device host did not exit cleanly: its unfinished work is lost",
            );
        }
        device.lifecycle.mark_ended();
    }

    fn publish(&mut self) {
        let supervisor = &self.supervisor;
        let (state, detail) = match supervisor.state() {
            State::Starting { .. } if supervisor.restarts > 0 => (DeviceState::Restarting, String::new()),
            State::Starting { .. } => (DeviceState::Starting, String::new()),
            State::Running { .. } => (DeviceState::Running, String::new()),
            State::Stuck { why, .. } | State::Leaving { why, .. } | State::Killed { why } => {
                (DeviceState::Stalled, why.clone())
            }
            State::Waiting { why, .. } => (DeviceState::Restarting, why.clone()),
            State::Quiescence => (DeviceState::Restarting, String::new()),
            State::GivenUp { why } => (DeviceState::Failed, why.clone()),
            State::Stopping { .. } => (DeviceState::Stopping, String::new()),
            State::Stopped => (DeviceState::Stopped, String::new()),
        };
        let now = self.now();
        let backend = |(number, backend): (usize, &Backend)| {
            let (breaker, why, retry_ms) = match self.breakers.state(number) {
                breaker::State::Closed => (BreakerState::Closed, String::new(), None),
                breaker::State::Open { why, until } => {
                    let left = until.map(|until| until.saturating_sub(now).as_millis() as u64);
                    (BreakerState::Open, why.clone(), left)
                }
                breaker::State::Trying { why } => (BreakerState::Trying, why.clone(), None),
            };
            BackendStatus { name: backend.name.clone(), breaker, why, retry_ms }
        };
        let backends = self.backends.iter().enumerate().map(backend).collect();
        let state = if self.device.is_quiesced() { DeviceState::Restarting } else { state };
        let mut report = self.device.report.lock();
        (report.state, report.backends) = (state, backends);
        report.restarts = supervisor.restarts;
        // Keep reporting how the last host exited while the next one runs.
        if !detail.is_empty() {
            self.ended_how = detail;
        }
        report.detail = match self.device.is_quiesced() {
            true => self.device.quiescence.cause().detail().into(),
            false => self.ended_how.clone(),
        };
    }
}

/// Stops a host whose state is no longer needed. If the host can exit on request, it is asked first.
async fn end(backend: &mut Backend, ask: impl FnOnce()) {
    let leave = backend.limits.leave_timeout;
    if !leave.is_zero() {
        ask();
        if timeout(leave, backend.host.over()).await.is_ok() {
            return;
        }
    }
    backend.host.kill();
    backend.host.over().await;
}

/// Stops a host that cannot be killed. A stuck handler fails the node, as it does at any other time.
async fn end_threads(device: &Device, backend: &mut Backend, failure: &NodeFailure) {
    device.dispatcher.lock().link().stop_at_once();
    let Limits { stalled_after, deadlines, start_timeout, .. } = &backend.limits;
    let limit = *deadlines.values().fold(stalled_after, Ord::max) + *start_timeout;
    if timeout(limit, backend.host.over()).await.is_err() {
        let (name, hands) = (&device.name, device.describe(&device.dispatcher.lock().hands()));
        failure
            .fail(format!("device `{name}` is stuck: its threads have not ended within {} s{hands}", limit.as_secs()));
        backend.host.over().await;
    }
}

/// Sends the initial state to the host of this term, if the device makes checkpoints. A dedicated task does this, and
/// exits once everything is sent or the term ends.
fn restore(device: &Arc<Device>, term: u64) {
    let Some(checkpointer) = device.checkpointing.get().cloned() else { return };
    let device = device.clone();
    tokio::spawn(async move {
        if let Err(e) = device.restore(&checkpointer, term).await {
            tracing::error!(device = device.name, "the last checkpoint cannot be read: {e}");
            // The node steps down after a while if another node has a good replica.
            if let crate::device::running::checkpointer::Error::Store(_) = e {
                checkpointer.refused.lock().get_or_insert_with(Instant::now);
            }
        }
    });
}
