//! A GPU that the node has chosen automatically is *tentative* until it has handled a message. The user did not ask for it, so it must
//! not cost them more than a few seconds and one warning.
//!
//! The device leaves such a GPU at its first failure, and blames no message for that. It runs on the CPU while the GPU is slow to start.

use std::time::Duration;

use super::Supervision;
use crate::device::hosts::breaker::Verdict;
use crate::device::hosts::supervisor::{Limits, Over, Remedy, State};

/// How long the first host may take to start before the device runs on the CPU meanwhile.
const START_PATIENCE: Duration = Duration::from_secs(3);
/// How long a kernel that already runs may make no progress in loading its state.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(5);

impl Supervision {
    pub(super) fn is_tentative(&self) -> bool {
        self.backends[self.breakers.current()].is_tentative
    }

    /// Accepts the current backend once its host has handled a message.
    pub(super) fn accept_if_proven(&mut self) {
        if self.is_tentative() && self.device.dispatcher.lock().readings().iter().any(|worker| worker.finished > 0) {
            self.backends[self.breakers.current()].is_tentative = false;
        }
    }

    /// Returns true, at most once, if the starting host of a tentative GPU has been silent for too long.
    pub(super) fn has_become_slow(&mut self) -> bool {
        let is_slow = matches!(self.supervisor.state(), State::Starting { since } if self.observed.now() >= *since + START_PATIENCE);
        is_slow && self.is_tentative() && !std::mem::replace(&mut self.was_slow, true)
    }

    /// Returns the limits of a trial host while it takes the device over. Meanwhile no other host serves it.
    pub(super) fn takeover_limits(&self) -> Limits {
        let limits = self.backends[self.breakers.current()].limits.clone();
        if self.is_tentative() { Limits { start_timeout: TAKEOVER_TIMEOUT, ..limits } } else { limits }
    }

    /// Leaves the tentative GPU, whose host has failed for the reason `why`.
    pub(super) fn reject(&mut self, over: &Over, why: &str) -> Verdict {
        let gpu = self.breakers.current();
        // A retry of a kernel that starts and then fails would interrupt the device each time.
        let is_at_fault = over.blames || self.supervisor.condemned().is_some();
        let has_started = self.device.dispatcher.lock().link().is_there();
        let remedy = if is_at_fault && has_started { Remedy::GiveUp } else { over.remedy };
        let verdict = self.breakers.fail_over(self.now(), remedy, why, self.jitter());
        self.warn_once(gpu, why);
        verdict
    }

    /// Reports a failure of a tentative GPU. The failures of its retries are no news.
    pub(super) fn warn_once(&mut self, gpu: usize, why: &str) {
        let (device, gpu) = (&self.device.name, &self.backends[gpu].name);
        if std::mem::replace(&mut self.has_warned, true) {
            return tracing::info!(device, "{gpu} has failed again: {why}");
        }
        tracing::warn!(
            gpu,
            "cannot use {gpu}, so device `{device}` runs on {}: {}. Test the GPU with `ringhold gpu-check`, then run `ringhold devices \
             retry {device}`; `fallback = \"none\"` would make this an error",
            self.backends[self.breakers.current()].name,
            why.trim_end_matches('.'),
        );
    }

    /// Logs that the host is being terminated. For a tentative GPU, the warning follows.
    pub(super) fn log_termination(&self, action: &str, why: &str) {
        if self.is_tentative() {
            tracing::info!(device = self.device.name, "{action}: {why}");
        } else {
            tracing::error!(device = self.device.name, "{action}: {why}");
        }
    }
}
