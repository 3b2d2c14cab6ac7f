//! Logs the faults of tells. An asker gets an error, but a failed tell would otherwise leave only a dead letter.

use ringhold_actor::id::TypeId;
use ringhold_wire::log_limit::LogLimit;
use ringhold_wire::trace::TraceContext;

use super::Device;
pub use crate::device::dispatcher::FaultReport;

/// Each line of an actor's source has its own log rate limit.
pub(super) type FaultLog = LogLimit<(TypeId, u32)>;

impl Device {
    /// Logs each faulted message with its source line and its trace context.
    pub fn log_faults(&self, faults: &[FaultReport], trace_of: impl Fn(&FaultReport) -> Option<TraceContext>) {
        for report in faults {
            let FaultReport { actor, reason, site } = report;
            if let Some(left_out) = self.fault_log.admit((actor.type_id, site.line)) {
                let trace = trace_of(report);
                tracing::warn!(
                    device = self.name,
                    left_out,
                    trace_id = trace.map(|trace| format!("{:032x}", trace.trace)),
                    span_id = trace.map(|trace| format!("{:016x}", trace.span)),
                    "a message to {} is a dead letter: {reason}, in {}",
                    self.name_of(actor),
                    report.detail(&self.registry),
                );
            }
        }
    }
}
