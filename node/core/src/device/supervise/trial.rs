//! Tries a preferred backend beside the one that runs the device, and moves the device to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use ringhold_kernels::link::Link;
use ringhold_wire::wire::DeviceState;
use tokio::task::JoinHandle;

use super::super::checkpointer;
use super::super::checkpointer::CutToMove;
use super::super::gateway::Outcome;
use super::super::supervisor::{Over, PROVEN_AFTER, State};
use super::{Recovering, Supervision, end, restore};

/// A host of another backend, started beside the one that runs the device.
pub(super) struct Trial {
    pub backend: usize,
    pub link: Link,
    pub term: u64,
    pub pid: Option<u32>,
    /// When the trial host was started or, once the cut has begun, when the cut began.
    pub since: Duration,
    /// The task that makes the trial host's starting checkpoint. No other checkpoint is made until the task's result is
    /// dropped.
    pub cut: Option<JoinHandle<Result<CutToMove, checkpointer::Error>>>,
    /// False once nothing waits for that checkpoint any more.
    pub wanted: Arc<AtomicBool>,
}

impl Supervision {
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
        if trial.term <= self.device.gateway.lock().link().term() {
            // The current host has been replaced, and its successor has taken the trial's term.
            self.abandon_trial().await;
        } else if *trial.link.owners() != self.device.deal(trial.link.segment().shape().workers) {
            // Shards have moved since the trial's segment was created.
            self.abandon_trial().await;
        } else if let Some(cut) = trial.cut.take_if(|cut| cut.is_finished()) {
            match cut.await.map_err(|e| e.to_string()).and_then(|made| made.map_err(|e| e.to_string())) {
                Ok(cut) => self.move_to_trial(cut).await,
                Err(e) => {
                    tracing::warn!(device = self.device.name, "not moved, because its checkpoint failed: {e}");
                    self.abandon_trial().await;
                }
            }
        } else if trial.cut.is_none() && trial.link.is_there() {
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
            let term = device.gateway.lock().begin_beside(&mut link);
            let pid = tried.host.start(link.segment()).map_err(|e| format!("cannot be started: {e}"))?;
            Ok((link, term, pid))
        });
        let since = self.now();
        match begun {
            Ok((link, term, pid)) => {
                tracing::info!(device = device.name, pid, "starting a trial of {}", self.backends[backend].name);
                let wanted = Arc::new(AtomicBool::new(true));
                self.trial = Some(Trial { backend, link, term, pid, since, cut: None, wanted });
            }
            Err(why) => self.retry_failed(backend, why.into()),
        }
    }

    pub(super) fn retry_failed(&mut self, backend: usize, over: Over) {
        let name = &self.backends[backend].name;
        tracing::warn!(device = self.device.name, "the trial of {name} failed: {}", over.how);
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
        let Some(backend) = self.trial.as_ref().map(|trial| trial.backend) else { return };
        self.end_trial().await;
        self.breakers.trial_abandoned(backend, self.now());
    }

    /// Moves the device to the trial host, which starts from the checkpoint that was just made.
    async fn move_to_trial(&mut self, cut: CutToMove) {
        let device = self.device.clone();
        let Trial { backend, link, term, pid, since, .. } = self.trial.take().expect("the caller has looked");
        let from = self.breakers.current();
        let mut out = Outcome::default();
        // Set this before the device is reported on the new backend, because the old host is still running.
        device.report.lock().state = DeviceState::Restarting;
        let mut left = {
            let _carry = device.pump.hold();
            let mut gateway = device.gateway.lock();
            gateway.lose(&mut out);
            let left = gateway.switch_segment(link);
            gateway.switch_host();
            self.serve(backend);
            drop(gateway);
            self.outlet.carry(&device, &mut out);
            left
        };
        restore(&device, term);
        drop(cut);
        self.breakers.trial_succeeded(backend, self.now());
        self.supervisor.taken_over(self.observed.now(), self.backends[backend].limits.clone());
        device.report.lock().host_started(pid, "backend_changed");
        let (to, from_name) = (&self.backends[backend].name, &self.backends[from].name);
        tracing::info!(device = device.name, pid, "moving from {from_name} to {to}");
        self.recovering = Some(Recovering {
            since: self.origin + since,
            from: from_name.clone(),
            why: match backend < from {
                true => format!("{to} is available again"),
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
