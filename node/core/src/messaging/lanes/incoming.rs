//! What comes from other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringhold_cluster::control::state::NodeNumber;
use ringhold_cluster::fault::Fault;
use ringhold_cluster::frame::{FrameHeader, LaneError};
use ringhold_cluster::peers::lane::{DeviceMark, Envelope, LaneReader, LaneStream, LaneWriter, Messages, Taken, Wrong};
use ringhold_cluster::wire::Close;
use ringhold_kernels::message::{Header, append, split_first};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::super::Router;
use super::super::former::FormerTypes;
use super::{BEGIN_LIMIT, IncomingLane, LOOK_EVERY, WAITING_MAX};
use crate::device::gateway::Undelivered;
use crate::device::stamps;

/// The outcome of a batch.
enum Batch {
    Taken,
    /// A device that it is for has not started here yet.
    Waits,
    /// A newer stream has replaced this one, or the node is about to stop.
    Over,
}

impl Router {
    /// Takes a batch of messages from another node's actors. The batch waits if some of them are numbered for a device that is
    /// not here and may be about to start; without `patience`, only if that device is assigned to this node.
    fn take_batch(
        &self,
        lane: &IncomingLane,
        stream: u64,
        (header, body): (&FrameHeader, &[u8]),
        patience: bool,
        former: &FormerTypes,
        plain: &mut Vec<u8>,
    ) -> Result<Batch, Wrong> {
        let misses = |envelope: &Envelope| envelope.numbered.is_some_and(|n| self.place_of(n.to).is_none());
        let begins = |envelope: &Envelope| envelope.numbered.is_some_and(|n| self.is_to_run(n.to));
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
        // Locked until the messages are at their gateways: what is taken is acknowledged.
        let mut inbound = lane.inbound.lock();
        // The cluster may be closed before this stream's task is woken to end.
        if self.cluster.is_closed() {
            return Ok(Batch::Over);
        }
        match inbound.takes(stream, header)? {
            Taken::New => {}
            Taken::Before => return Ok(Batch::Taken),
            Taken::Over => return Ok(Batch::Over),
        }
        let mut letters = Vec::new();
        match with_envelopes {
            Some((messages, _)) => self.take_each(messages, former, plain, &mut letters),
            None => {
                stamps::correct(plain, self.now().us());
                if !former.is_empty() {
                    former.update(plain);
                }
                self.take_plain(plain, &mut letters);
            }
        }
        self.keep("", letters);
        Ok(Batch::Taken)
    }

    fn take_plain(&self, batch: &[u8], letters: &mut Vec<Undelivered>) {
        let mut rest = batch;
        while let Some((header, payload, after)) = split_first(rest) {
            rest = match self.device_of(header.to()) {
                Some(place) => self.take_run(place, rest, letters),
                None => {
                    self.pass_on_one(Envelope::default(), &header, payload, letters);
                    after
                }
            };
        }
    }

    /// Takes messages of which some have envelopes. Those between them are gathered in `plain`, and taken together.
    fn take_each(
        &self,
        messages: Messages<'_>,
        former: &FormerTypes,
        plain: &mut Vec<u8>,
        letters: &mut Vec<Undelivered>,
    ) {
        plain.clear();
        let now_us = self.now().us();
        for (envelope, header, payload) in messages {
            let mut header = stamps::corrected(header, now_us);
            if let Some(cause) = envelope.trace {
                match self.tracer().continues(cause) {
                    true => self.tracer().follow(header.span(), cause),
                    false => header = header.without_reason(),
                }
            }
            let converted = if former.is_empty() { None } else { former.message(&header, payload) };
            let payload = converted.as_deref().unwrap_or(payload);
            header.len = payload.len() as u16;
            if envelope.numbered.is_none() && self.device_of(header.to()).is_some() {
                append(plain, &header, payload);
                continue;
            }
            self.take_plain(plain, letters);
            plain.clear();
            self.take_one(envelope, &header, payload, letters);
        }
        self.take_plain(plain, letters);
    }

    /// Takes a message that has arrived at this node.
    pub(super) fn take_one(&self, envelope: Envelope, header: &Header, payload: &[u8], letters: &mut Vec<Undelivered>) {
        match envelope.numbered.and_then(|numbered| Some((self.place_of(numbered.to)?, numbered))) {
            Some((place, numbered)) => self.take_numbered(place, numbered, envelope.hops, header, payload, letters),
            // Another node runs the device by now. The device that numbered the message retains it, and sends it to that node
            // too: the number ensures that it is taken only once.
            None if envelope.numbered.is_some_and(|numbered| self.node_of(numbered.to).is_some()) => {
                self.send_elsewhere(Envelope { hops: envelope.hops + 1, ..envelope }, header, payload, letters);
            }
            None => self.pass_on_one(Envelope { numbered: None, ..envelope }, header, payload, letters),
        }
    }

    /// Takes what actors of another node send on a stream, until it ends.
    pub async fn take_from(&self, node: NodeNumber, stream: LaneStream) -> Result<(), Fault> {
        let since = Instant::now();
        let former = loop {
            match self.former_types_of(node, stream.node.incarnation) {
                Some(former) => break former,
                None if since.elapsed() < BEGIN_LIMIT => sleep(LOOK_EVERY).await,
                // It opens another one.
                None => return Ok(()),
            }
        };
        let lane = self.lanes.from(node);
        let number = lane.inbound.lock().begins(stream.node.incarnation);
        let tell = Arc::new(Notify::new());
        *lane.tell.lock() = tell.clone();
        tokio::select! {
            biased;
            ended = self.take_from_stream(&lane, number, &former, &tell, stream.reader) => ended,
            ended = self.tell(node, &lane, &tell, stream.writer) => ended,
        }
    }

    /// Takes the batches that arrive on another node's stream, until it ends.
    async fn take_from_stream(
        &self,
        lane: &IncomingLane,
        number: u64,
        former: &FormerTypes,
        tell: &Notify,
        mut reader: LaneReader,
    ) -> Result<(), Fault> {
        let mut plain = Vec::new();
        loop {
            match reader.next().await {
                Ok(Some((header, body))) => {
                    let since = Instant::now();
                    loop {
                        let patience = since.elapsed() < BEGIN_LIMIT;
                        match self.take_batch(lane, number, (&header, body), patience, former, &mut plain) {
                            Ok(Batch::Taken) => break tell.notify_one(),
                            Ok(Batch::Waits) => sleep(LOOK_EVERY).await,
                            Ok(Batch::Over) => return Ok(()),
                            Err(e) => return Err(Fault::new(Close::Frame, e.to_string())),
                        }
                    }
                }
                Err(LaneError::Frame(e)) => return Err(Fault::new(Close::Frame, e.to_string())),
                Ok(None) | Err(_) => return Ok(()),
            }
            // If a device does not keep up, stop reading: the other node retains what it has.
            while self.devices.iter().any(|device| device.gateway.lock().waits() > WAITING_MAX) {
                sleep(LOOK_EVERY).await;
            }
        }
    }

    /// Tells another node which of its messages were taken, and which it need not retain any longer.
    pub(super) async fn tell(
        &self,
        node: NodeNumber,
        lane: &IncomingLane,
        tell: &Notify,
        mut writer: LaneWriter,
    ) -> Result<(), Fault> {
        let (mut told, mut told_taken) = (BTreeMap::new(), None);
        loop {
            let mark = lane.inbound.lock().taken();
            let (mut body, mut marks) = (Vec::new(), self.marks_for(node));
            marks.retain(|mark| told.insert((mark.from, mark.to), *mark) != Some(*mark));
            marks.iter().for_each(|mark| mark.push(&mut body));
            if told_taken != Some(mark) || !body.is_empty() {
                let header = FrameHeader { len: body.len() as u32, mark, ..FrameHeader::default() };
                if writer.write(header, body.into()).await.is_err() {
                    return Ok(());
                }
                told_taken = Some(mark);
            }
            tell.notified().await;
        }
    }

    /// Returns how far this node's devices have taken and covered the messages of another node's devices.
    fn marks_for(&self, node: NodeNumber) -> Vec<DeviceMark> {
        let mut marks = Vec::new();
        for (from, _) in self.cluster.state().devices_of(node) {
            for device in &self.devices {
                let gateway = device.gateway.lock();
                let (taken, covered) = (gateway.taken_from(from), gateway.covered_from(from));
                marks.push(DeviceMark { from, to: device.number, taken, covered: covered.min(taken) });
            }
        }
        marks.retain(|mark| mark.taken > 0);
        marks
    }
}
