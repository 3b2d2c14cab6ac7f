//! Logs the faults of tells. An asker gets an error, but a failed tell would otherwise leave only a dead letter.

use ringhold_kernels::id::{ActorId, TypeId};
use ringhold_kernels::message::{Header, Reason};
use ringhold_wire::log_limit::LogLimit;
use ringhold_wire::trace::TraceContext;

use super::Device;

/// A tell whose handler ended in a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultReport {
    pub actor: ActorId,
    pub reason: Reason,
    /// The line in the actor's source file.
    pub line: u32,
}

/// Each line of an actor's source has its own log rate limit.
pub(super) type FaultLog = LogLimit<(TypeId, u32)>;

impl FaultReport {
    /// Parses a device's fault report. Returns `None` if the message is not a report.
    pub fn read(header: &Header, payload: &[u8]) -> Option<FaultReport> {
        let line = u32::from_le_bytes(payload.try_into().ok()?);
        Some(FaultReport { actor: header.from(), reason: header.reason()?, line })
    }
}

impl Device {
    /// Logs each faulted message with its source line and its trace context.
    pub fn log_faults(&self, faults: &[FaultReport], trace_of: impl Fn(&FaultReport) -> Option<TraceContext>) {
        for report in faults {
            let FaultReport { actor, reason, line } = report;
            if let Some(left_out) = self.fault_log.admit((actor.type_id, *line)) {
                let trace = trace_of(report);
                tracing::warn!(
                    device = self.name,
                    left_out,
                    trace_id = trace.map(|trace| format!("{:032x}", trace.trace)),
                    span_id = trace.map(|trace| format!("{:016x}", trace.span)),
                    "a message to {} is a dead letter: {reason}, in line {line} of the actor's source",
                    self.name_of(actor),
                );
            }
        }
    }
}
