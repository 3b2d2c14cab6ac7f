//! Tracks traced messages through devices and on to other nodes.

use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::message::Header;
use ringhold_cluster::peers::lane::Envelope;
use tokio::time::sleep;

use super::Router;

/// The interval at which the devices' trace events are read. A busy device keeps them for about this long.
const TRACES_INTERVAL: Duration = Duration::from_millis(50);

/// Reads the devices' trace events and the handlers' log lines, for as long as the node runs.
pub(crate) async fn follow(router: Arc<Router>) {
    loop {
        router.read_traces();
        sleep(TRACES_INTERVAL).await;
    }
}

impl Router {
    /// Gives the spans of a traced message the text of its receiver's key. `header` has the message's final timestamp.
    #[cold]
    pub(super) fn name_spans(&self, header: &Header, payload: &[u8]) {
        if let Some(of) = self.registry.get(header.to().type_id) {
            self.tracer().name(header.span(), of.schema.key_in_message(header.to().key, payload));
        }
    }

    /// Reads the trace events that the devices have reported since the last call.
    pub(crate) fn read_traces(&self) {
        for device in self.devices() {
            device.follow_traces();
            device.read_traces(self.tracer());
        }
    }
}

/// Adds the span that a traced message was sent in.
#[inline(always)]
pub(super) fn traced(router: &Router, envelope: Envelope, header: &Header) -> Envelope {
    if header.hops().is_none() { envelope } else { with_cause(router, envelope, header) }
}

#[cold]
fn with_cause(router: &Router, envelope: Envelope, header: &Header) -> Envelope {
    let tracer = router.tracer();
    if !tracer.is_on() {
        return envelope;
    }
    let cause = || tracer.cause_of(header.span());
    // The device reported the cause before it sent the message, but that event may not have been read yet.
    let trace = cause().or_else(|| {
        router.devices().iter().for_each(|device| device.read_traces(tracer));
        cause()
    });
    Envelope { trace, ..envelope }
}
