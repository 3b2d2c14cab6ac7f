//! Tries a preferred backend beside the one that runs the device, and moves the device to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use ringhold_kernels::link::Link;
use ringhold_wire::wire::DeviceState;
use tokio::task::JoinHandle;

use super::{Recovering, Supervision, end, outgrown, restore};
use crate::config::DeviceKind;
use crate::device::dispatcher::Outcome;
use crate::device::hosts::breaker::Verdict;
use crate::device::hosts::supervisor::{Over, PROVEN_AFTER, State};
use crate::device::running::checkpointer;
use crate::device::running::checkpointer::CutToMove;
use crate::runtime::memory;

/// The reasons why a GPU is not in use yet.
pub(super) const COMPILING: &str = "its ring kernel is being compiled";
pub(super) const STARTING: &str = "its ring kernel is being started";
/// A device waits for its kernel if its checkpoint exceeds this part of the RAM. A machine may have eight such devices, and a node
/// that ran out of memory would never finish compiling.
const RAM_PARTS: u64 = 16;

/// A host of another backend, started beside the one that runs the device.
pub(super) struct Trial {
    pub backend: usize,
    pub link: Link,
    pub term: u64,
    pub pid: Option<u32>,
    /// When the trial host last made progress or, once the cut has begun, when the cut began.
    pub since: Duration,
    /// The progress of the host's compiler, if it is known to need one.
    compiled: Option<u32>,
    /// The task that makes the trial host's starting checkpoint. No other checkpoint is made until the task's result is
    /// dropped.
    pub cut: Option<JoinHandle<Result<CutToMove, checkpointer::Error>>>,
    /// False once nothing waits for that checkpoint any more.
    pub wanted: Arc<AtomicBool>,
}

impl Trial {
    /// Whether ending the host now could waste its compiler's work. If that happened whenever shards move, it might never finish.
    pub fn is_compiling(&self) -> bool {
        self.compiled.is_some() && !self.link.is_there()
    }
}

impl Supervision {
    /// Ends the starting host, which is not up soon for the reason `why`, if the device can run on the CPU meanwhile. Returns
    /// whether it did. The caller then launches the next host.
    pub(super) async fn use_cpu_while(&mut self, why: &str) -> bool {
        let (device, from, cpu) = (self.device.clone(), self.breakers.current(), self.backends.len() - 1);
        // A quiesced device's migration holds the lock that another launch needs.
        let may_move = self.backends[cpu].kind == DeviceKind::Cpu && !device.is_quiesced() && self.fits_ram();
        if !may_move || self.breakers.defer(cpu, self.now(), why) == Verdict::Stay {
            return false;
        }
        let name = &self.backends[from].name;
        tracing::info!(device = device.name, "running on the CPU until {name} is ready: {why}");
        self.backends[from].host.kill();
        self.backends[from].host.over().await;
        self.continue_on(cpu);
        self.deferred = Some(from);
        true
    }

    /// Makes the next launch start a host of the CPU. The starting host has exited.
    pub(super) fn continue_on(&mut self, cpu: usize) {
        let device = self.device.clone();
        let mut out = Outcome::default();
        {
            let _carry = device.pump.hold();
            device.dispatcher.lock().lose(&mut out);
            self.outlet.carry(&device, &mut out);
        }
        device.checkpointing.wake_collector();
        self.supervisor.taken_over(self.observed.look(self.now()), self.backends[cpu].limits.clone());
        (self.next, self.next_start) = (Some(cpu), "backend_changed");
        // If the CPU fails, the device returns to its GPU.
        self.has_run = true;
    }

    pub(super) fn fits_ram(&self) -> bool {
        let Some(checkpointer) = self.device.checkpointing.get() else { return false };
        let epoch = self.device.dispatcher.lock().journal.epoch();
        let chain = checkpointer.options.store.chain(&checkpointer.stored_as, epoch).unwrap_or_default();
        chain.iter().map(|manifest| manifest.bytes()).sum::<u64>() <= memory::total_bytes() / RAM_PARTS
    }

    /// Starts a host of a preferred backend if a trial is due, and moves the device to it once it is up.
    pub(super) async fn follow_trial(&mut self) {
        let now = self.now();
        let looked = self.observed.now();
        if matches!(self.supervisor.state(), State::Running { since, .. } if looked >= *since + PROVEN_AFTER) {
            self.breakers.proven();
        }
        let Some(trial) = &mut self.trial else {
            if self.device.checkpointing.is_on()
                && let Some(backend) = self.breakers.trial(now)
            {
                self.begin_trial(backend);
            }
            return;
        };
        let start_timeout = self.backends[trial.backend].limits.start_timeout;
        let compiled = trial.link.compiling();
        if compiled > trial.compiled {
            (trial.compiled, trial.since) = (compiled, now);
        }
        // The current host's successor has taken the trial's term, or shards have moved since the trial's segment was created.
        let is_outdated = trial.term <= self.device.dispatcher.lock().link().term()
            || *trial.link.owners() != self.device.deal(trial.link.segment().shape().workers);
        if is_outdated && !trial.is_compiling() {
            self.abandon_trial().await;
        } else if let Some(cut) = trial.cut.take_if(|cut| cut.is_finished()) {
            match cut.await.map_err(|e| e.to_string()).and_then(|made| made.map_err(|e| e.to_string())) {
                Ok(cut) => self.move_to_trial(cut).await,
                Err(e) => {
                    tracing::warn!(device = self.device.name, "not moved, because its checkpoint failed: {e}");
                    self.abandon_trial().await;
                }
            }
        } else if trial.cut.is_none() && !is_outdated && trial.link.is_there() {
            trial.since = now;
            let cut = self.device.clone().cut_to_move(self.outlet.clone(), trial.wanted.clone());
            trial.cut = Some(tokio::spawn(cut));
        } else if now > trial.since + start_timeout {
            let backend = trial.backend;
            self.end_trial().await;
            self.retry_failed(backend, format!("was not up after {} ms", start_timeout.as_millis()).into());
        }
    }

    fn begin_trial(&mut self, backend: usize) {
        let device = self.device.clone();
        let tried = &mut self.backends[backend];
        let owners = device.deal(tried.shape.workers);
        let link = tried.link(&device.name, &device.registry, &owners);
        let begun = link.map_err(|e| e.to_string()).and_then(|mut link| {
            let term = device.dispatcher.lock().begin_beside(&mut link);
            let pid = tried.host.start(link.segment()).map_err(|e| format!("cannot be started: {e}"))?;
            Ok((link, term, pid))
        });
        let since = self.now();
        match begun {
            Ok((link, term, pid)) => {
                tracing::info!(device = device.name, pid, "starting a trial of {}", self.backends[backend].name);
                let wanted = Arc::new(AtomicBool::new(true));
                let compiled = self.deferred.take_if(|deferred| *deferred == backend).map(|_| 0);
                self.trial = Some(Trial { backend, link, term, pid, since, compiled, cut: None, wanted });
            }
            Err(why) => self.retry_failed(backend, why.into()),
        }
    }

    pub(super) fn retry_failed(&mut self, backend: usize, over: Over) {
        if self.backends[backend].is_tentative {
            self.warn_once(backend, &over.how);
        } else {
            tracing::warn!(
                device = self.device.name,
                "the trial of {} failed: {}",
                self.backends[backend].name,
                over.how
            );
        }
        self.breakers.trial_failed(backend, self.now(), over.remedy, &over.how, self.jitter());
    }

    /// Stops waiting for a trial's cut. The output held for the cut is released once its checkpoint completes or fails.
    pub(super) fn call_off_cut(&mut self) {
        let Some(trial) = &mut self.trial else { return };
        trial.wanted.store(false, SeqCst);
        trial.cut = None;
    }

    /// Stops the trial host, if there is one. It has no state that could be lost.
    async fn end_trial(&mut self) {
        self.call_off_cut();
        let Some(Trial { backend, mut link, .. }) = self.trial.take() else { return };
        end(&mut self.backends[backend], || link.stop_at_once()).await;
    }

    /// Stops the trial host without counting a failure against its backend.
    pub(super) async fn abandon_trial(&mut self) {
        let Some(Trial { backend, compiled, .. }) = self.trial else { return };
        self.end_trial().await;
        self.breakers.trial_abandoned(backend, self.now());
        if compiled.is_some() {
            // The next host finds the kernel in the cache.
            self.breakers.make_due(backend, self.now());
        }
    }

    /// Moves the device to the trial host, which starts from the checkpoint that was just made.
    async fn move_to_trial(&mut self, cut: CutToMove) {
        let device = self.device.clone();
        let Trial { backend, link, term, pid, since, compiled, .. } = self.trial.take().expect("the caller has looked");
        let from = self.breakers.current();
        let mut out = Outcome::default();
        // Set this before the device is reported on the new backend, because the old host is still running.
        device.report.lock().state = DeviceState::Restarting;
        let mut left = {
            let _carry = device.pump.hold();
            let mut dispatcher = device.dispatcher.lock();
            dispatcher.lose(&mut out);
            let left = dispatcher.switch_segment(link);
            dispatcher.switch_host();
            self.serve(backend);
            drop(dispatcher);
            self.outlet.carry(&device, &mut out);
            left
        };
        restore(&device, term);
        drop(cut);
        self.breakers.trial_succeeded(backend, self.now());
        let was_outgrown = std::mem::take(&mut self.is_handing_over);
        // Its kernel runs, so waiting on the CPU would not help.
        self.was_slow = true;
        self.supervisor.taken_over(self.observed.now(), self.takeover_limits());
        device.report.lock().host_started(pid, "backend_changed");
        let (to, from_name) = (&self.backends[backend].name, &self.backends[from].name);
        tracing::info!(device = device.name, pid, "moving from {from_name} to {to}");
        self.recovering = Some(Recovering {
            since: self.origin + since,
            from: from_name.clone(),
            why: match backend < from {
                true if compiled.is_some() => format!("the ring kernel for {to} is compiled"),
                true => format!("{to} is available again"),
                false if was_outgrown => outgrown::reason(from_name),
                false => format!("asked to leave {from_name}"),
            },
            moved: true,
            gone: self.now() - since,
            launched: self.now() - since,
        });
        self.publish();
        // The old host serves a segment that is no longer used.
        end(&mut self.backends[from], || left.stop_at_once()).await;
    }

    pub(super) fn retry(&mut self) {
        self.is_handing_over = false;
        let due = self.breakers.retry(self.now());
        tracing::info!(device = self.device.name, "asked to retry {due} backends");
    }

    pub(super) fn leave(&mut self) {
        let from = self.backends[self.breakers.current()].name.clone();
        match self.breakers.leave(self.now(), "an operator asked to leave it") {
            Some(to) => {
                let to = &self.backends[to].name;
                tracing::info!(device = self.device.name, "asked to leave {from}: the device moves to {to}");
            }
            None => tracing::warn!(
                device = self.device.name,
                "asked to leave {from}, and there is no other backend to move to"
            ),
        }
    }
}
