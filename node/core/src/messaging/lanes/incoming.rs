//! Receives messages from other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringhold_actor::message::append;
use ringhold_cluster::fault::Fault;
use ringhold_cluster::peers::lane::{DeviceMark, Envelope, LaneReader, LaneStream, LaneWriter, Messages, Taken, Wrong};
use ringhold_cluster::state::NodeNumber;
use ringhold_wire::frame::{FrameHeader, LaneError};
use ringhold_wire::wire::Close;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::super::Router;
use super::super::former::FormerTypes;
use super::{BEGIN_TIMEOUT, IncomingLane, POLL_INTERVAL, WAITING_MAX};
use crate::device::dispatcher::Undelivered;
use crate::device::stamps;

/// The outcome of a batch.
enum Batch {
    Taken,
    /// The batch is for a device that has not started here yet.
    Waits,
    /// A newer stream has replaced this one, or the node is about to stop.
    Over,
}

/// Accepts the messages that another node's actors send on a stream, until the stream closes.
pub(crate) async fn receive(router: &Router, node: NodeNumber, stream: LaneStream) -> Result<(), Fault> {
    let since = Instant::now();
    let former = loop {
        match router.former_types_of(node, stream.node.incarnation, FormerTypes::from_node) {
            Some(former) => break former,
            None if since.elapsed() < BEGIN_TIMEOUT => sleep(POLL_INTERVAL).await,
            // The other node will open a new stream.
            None => return Ok(()),
        }
    };
    let lane = router.lanes.from(node);
    let number = lane.inbound.lock().begins(stream.node.incarnation);
    let tell = Arc::new(Notify::new());
    *lane.tell.lock() = tell.clone();
    let receiver = LaneReceiver { router, node, lane, number, former, tell };
    tokio::select! {
        biased;
        ended = receiver.read_batches(stream.reader) => ended,
        ended = receiver.write_acks(stream.writer) => ended,
    }
}

/// One stream of a lane from another node.
struct LaneReceiver<'a> {
    router: &'a Router,
    node: NodeNumber,
    lane: Arc<IncomingLane>,
    /// The stream's number in its lane. Only the newest stream delivers.
    number: u64,
    /// The types for which the other node uses a former version.
    former: FormerTypes,
    /// Signals that there is more to acknowledge.
    tell: Arc<Notify>,
}

impl LaneReceiver<'_> {
    /// Accepts a batch of messages from another node's actors. The batch waits if any message is numbered for a device
    /// that is not here but may be about to start. Without `patience`, it waits only if that device is assigned to this
    /// node.
    fn take_batch(
        &self,
        header: &FrameHeader,
        body: &[u8],
        patience: bool,
        plain: &mut Vec<u8>,
    ) -> Result<Batch, Wrong> {
        let misses =
            |envelope: &Envelope| envelope.numbered.is_some_and(|n| self.router.routes.place_of(n.to).is_none());
        let begins = |envelope: &Envelope| envelope.numbered.is_some_and(|n| self.router.routes.is_to_run(n.to));
        let waits = |envelope: &Envelope| misses(envelope) && (patience || begins(envelope));
        let with_envelopes = match Messages::unpack(body, header.count, plain)? {
            true => None,
            false => Some(Messages::check(body, header.count)?),
        };
        if let Some((messages, true)) = &with_envelopes
            && messages.clone().any(|(envelope, ..)| waits(&envelope))
        {
            return Ok(Batch::Waits);
        }
        // Hold the lock until the messages are at their dispatchers, because a batch is acknowledged as soon as it is
        // marked as accepted.
        let mut inbound = self.lane.inbound.lock();
        // The cluster may be closed before this stream's task is woken to end.
        if self.router.cluster.is_closed() {
            return Ok(Batch::Over);
        }
        match inbound.takes(self.number, header)? {
            Taken::New => {}
            Taken::Before => return Ok(Batch::Taken),
            Taken::Over => return Ok(Batch::Over),
        }
        let mut letters = Vec::new();
        match with_envelopes {
            Some((messages, _)) => self.take_each(messages, plain, &mut letters),
            None => {
                stamps::correct(plain, self.router.now().us());
                if !self.former.is_empty() {
                    self.former.update(plain);
                }
                self.router.take_plain(plain, &mut letters);
            }
        }
        self.router.settle_undelivered("", letters);
        Ok(Batch::Taken)
    }

    /// Accepts a batch in which some messages have envelopes. The messages between those are collected in `plain`, and
    /// accepted together.
    fn take_each(&self, messages: Messages<'_>, plain: &mut Vec<u8>, letters: &mut Vec<Undelivered>) {
        plain.clear();
        let now_us = self.router.now().us();
        for (envelope, header, payload) in messages {
            let mut header = stamps::corrected(header, now_us);
            if let Some(cause) = envelope.trace {
                if self.router.tracer().continues(cause) {
                    self.router.name_spans(&header, payload);
                    self.router.tracer().follow(header.span(), cause);
                } else {
                    header = header.without_reason();
                }
            }
            let converted = if self.former.is_empty() { None } else { self.former.message(&header, payload) };
            let payload = converted.as_deref().unwrap_or(payload);
            header = header.with_len(payload.len());
            if envelope.numbered.is_none() && self.router.routes.device_of(header.to()).is_some() {
                append(plain, &header, payload);
                continue;
            }
            self.router.take_plain(plain, letters);
            plain.clear();
            self.router.take_one(envelope, &header, payload, letters);
        }
        self.router.take_plain(plain, letters);
    }

    /// Accepts the batches that arrive on the stream, until it closes.
    async fn read_batches(&self, mut reader: LaneReader) -> Result<(), Fault> {
        let mut plain = Vec::new();
        loop {
            match reader.next().await {
                Ok(Some((header, body))) => {
                    let since = Instant::now();
                    loop {
                        let patience = since.elapsed() < BEGIN_TIMEOUT;
                        match self.take_batch(&header, body, patience, &mut plain) {
                            Ok(Batch::Taken) => break self.tell.notify_one(),
                            Ok(Batch::Waits) => sleep(POLL_INTERVAL).await,
                            Ok(Batch::Over) => return Ok(()),
                            Err(e) => return Err(Fault::new(Close::Frame, e.to_string())),
                        }
                    }
                }
                Err(LaneError::Frame(e)) => return Err(Fault::new(Close::Frame, e.to_string())),
                Ok(None) | Err(_) => return Ok(()),
            }
            // If a device cannot keep up, stop reading. The other node retains its unacknowledged messages.
            while self.router.devices().iter().any(|device| device.dispatcher.lock().queues.undroppable() > WAITING_MAX)
            {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Tells the other node which of its messages were accepted, and which it no longer needs to retain.
    async fn write_acks(&self, mut writer: LaneWriter) -> Result<(), Fault> {
        let (mut told, mut told_taken) = (BTreeMap::new(), None);
        loop {
            let mark = self.lane.inbound.lock().taken();
            let (mut body, mut marks) = (Vec::new(), self.marks());
            marks.retain(|mark| told.insert((mark.from, mark.to), *mark) != Some(*mark));
            marks.iter().for_each(|mark| mark.push(&mut body));
            if told_taken != Some(mark) || !body.is_empty() {
                let header = FrameHeader { len: body.len() as u32, mark, ..FrameHeader::default() };
                if writer.write(header, body.into()).await.is_err() {
                    return Ok(());
                }
                told_taken = Some(mark);
            }
            self.tell.notified().await;
        }
    }

    /// Returns how far this node's devices have accepted and covered the messages of the other node's devices.
    fn marks(&self) -> Vec<DeviceMark> {
        let mut marks = Vec::new();
        for (from, _) in self.router.cluster.state().devices_of(self.node) {
            for device in self.router.devices() {
                let dispatcher = device.dispatcher.lock();
                let (taken, covered) = (dispatcher.lanes.taken(from), dispatcher.covered_from(from));
                marks.push(DeviceMark { from, to: device.number, taken, covered: covered.min(taken) });
            }
        }
        marks.retain(|mark| mark.taken > 0);
        marks
    }
}
