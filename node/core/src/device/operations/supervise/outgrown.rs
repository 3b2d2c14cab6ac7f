//! Moves a device to its CPU fallback when a value has [outgrown](Outgrown) its ring kernel. It returns on an operator's request.
//!
//! A running kernel pauses, and is left at a cut, like a backend that an operator wants to leave. One that cannot restore its initial
//! state has run nothing, and is replaced at once. Without a fallback, the first faults, and the second ends the device.

use ringhold_kernels::segment::Outgrown;
use ringhold_wire::tls::DEFAULT_TENANT;

use super::{Supervision, end};
use crate::device::hosts::breaker::Verdict;
use crate::device::hosts::supervisor::{Over, Remedy, State};

/// Returns the reason for the move, as the device's last recovery shows it.
pub(super) fn reason(backend: &str) -> String {
    format!("a value has outgrown {backend}")
}

impl Supervision {
    /// Begins the hand-over, if the current host needs one. Returns whether the host was ended. The caller then launches the next.
    pub(super) async fn hand_over_if_outgrown(&mut self) -> bool {
        let from = self.breakers.current();
        if self.backends[from].shape.hands_over == 0 || self.is_handing_over {
            return false;
        }
        let (outgrown, segment) = {
            let mut dispatcher = self.device.dispatcher.lock();
            (dispatcher.link().outgrown(), dispatcher.link().segment().clone())
        };
        let is_running = matches!(self.supervisor.state(), State::Running { .. });
        let is_starting = matches!(self.supervisor.state(), State::Starting { .. });
        match outgrown {
            None if is_running => segment.refuse_hand_over(!self.fits_ram()),
            Some(outgrown) if is_running => {
                self.abandon_trial().await;
                self.leave_for_cpu(outgrown);
            }
            Some(outgrown) if is_starting && outgrown.is_restored => {
                self.abandon_trial().await;
                let why = self.leave_for_cpu(outgrown);
                self.recovering = None;
                self.recovering_since(&reason(&self.backends[from].name));
                let Verdict::Move(cpu) = self.breakers.fail_over(self.now(), Remedy::GiveUp, &why, 0.0) else {
                    unreachable!("the CPU is due")
                };
                let device = self.device.clone();
                end(&mut self.backends[from], || _ = device.leave()).await;
                self.continue_on(cpu);
                return true;
            }
            _ => {}
        }
        false
    }

    /// Ends a host that cannot restore its initial state, and has no CPU to hand it over to.
    pub(super) async fn end_if_outgrown(&mut self) -> Option<Over> {
        let current = self.breakers.current();
        if self.backends[current].shape.hands_over != 0 || !matches!(self.supervisor.state(), State::Starting { .. }) {
            return None;
        }
        let device = self.device.clone();
        let outgrown = device.dispatcher.lock().link().outgrown()?;
        end(&mut self.backends[current], || _ = device.leave()).await;
        let how = format!("{}: give the device a CPU `fallback`, and start the node again", self.describe(outgrown));
        Some(Over { how, remedy: Remedy::GiveUp, blames: false })
    }

    /// Makes the CPU the next backend of a host that has failed while it was outgrown, as it does when it runs out of entries.
    pub(super) fn leave_if_outgrown(&mut self) {
        let outgrown = self.device.dispatcher.lock().link().outgrown();
        let hands_over = self.backends[self.breakers.current()].shape.hands_over != 0;
        if let Some(outgrown) = outgrown.filter(|_| hands_over && self.trial.is_none() && !self.is_handing_over) {
            self.leave_for_cpu(outgrown);
        }
    }

    fn describe(&self, Outgrown { actor, limit, limit_bytes, .. }: Outgrown) -> String {
        let tenant = self.outlet.tenant_of(actor.type_id).filter(|name| name != DEFAULT_TENANT);
        let (name, tenant) = (self.device.name_of(&actor), tenant.map(|name| format!(" of tenant `{name}`")));
        format!("`{name}`{} exceeds its limit of {limit_bytes} bytes for {limit}", tenant.unwrap_or_default())
    }

    /// No trial may be in progress. Returns the reason, as the backend's status shows it.
    fn leave_for_cpu(&mut self, outgrown: Outgrown) -> String {
        let (device, from) = (&self.device.name, &self.backends[self.breakers.current()].name);
        let why = self.describe(outgrown);
        tracing::warn!(
            device,
            "device `{device}` moves from {from} to the CPU, because {why}. To move it back, run `ringhold devices retry {device}`"
        );
        self.breakers.leave_for_last(self.now(), &why);
        self.is_handing_over = true;
        why
    }
}
