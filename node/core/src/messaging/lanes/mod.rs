//! Carries messages between this node's actors and those of other nodes.
//!
//! There is one lane for each destination node, served by a task for as long as this node runs. The task opens a stream
//! to the other node, reopens it whenever it closes, and writes the queued messages. [`ringhold_cluster::peers::lane`]
//! decides which messages are retained, resent and dropped. This module connects that logic to the router's dispatchers.
//!
//! A message goes to the node whose device owns its actor's shard, as far as this node knows. If the shard has moved,
//! that node forwards the message ([`HOPS_MAX`] times at most), so routing tables need not change everywhere at the
//! same moment.
//!
//! Messages from committed actors are numbered for each pair of devices. The sending device retains them until a
//! checkpoint of the receiving device covers them, which the receiving node reports in its acknowledgements. If that
//! node has restarted, all retained messages that are not covered are queued again, ahead of any with later numbers.
//! This happens under the lane's lock, which a task must never wait for while it holds a dispatcher's lock.
//!
//! Lanes are bounded: while any lane holds more than [`LANE_BYTES_MAX`], the node accepts nothing from clients. Actors
//! cannot be held back, just as a full inbox does not hold them back. If their messages alone push a lane over its
//! bound, the node logs a warning. A message becomes a dead letter if its node was removed, or if it has waited for an
//! unreachable node for [`UNREACHABLE_LIMIT`]. Numbered messages are the exception: the sending device keeps them.

mod incoming;
mod outgoing;

pub(crate) use incoming::receive;
pub(crate) use outgoing::run;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use ringhold_actor::former::Version;
use ringhold_actor::message::{Header, Reason, split_first};
use ringhold_actor::message::{PLAIN_BYTES_MAX, VALUE_BYTES_MAX};
use ringhold_actor::registry::Registry;
use ringhold_actor::schema::{Field, Type};
use ringhold_cluster::peers::lane::Growth;
use ringhold_cluster::peers::lane::{Envelope, HOPS_MAX, Inbound, LANE_BYTES_MAX, Numbered, Outbound};
use ringhold_cluster::state::{Member, NodeNumber, State};
use ringhold_wire::labelled::LABEL_BYTES;
use tokio::sync::Notify;

use super::Router;
use super::former::FormerTypes;
use super::traces::traced;
use crate::device::Device;
use crate::device::dispatcher::{Dispatcher, Undelivered};
use crate::device::lanes::Away;
use crate::device::table::TableFull;

/// How long a message waits for an unreachable node before it becomes a dead letter.
pub const UNREACHABLE_LIMIT: Duration = Duration::from_secs(30);
/// How many messages may wait at one dispatcher before this node stops reading from other nodes.
const WAITING_MAX: usize = 65_536;
/// Up to this growth of its messages, a type does not shorten the batches on a lane.
const USUAL_GROWTH_MAX: usize = 256;
/// The polling interval of a waiting reader.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How long a batch waits for the device that its messages are numbered for. Nodes do not all learn at the same time
/// where a device starts.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The lanes between this node and others.
#[derive(Default)]
pub(crate) struct Lanes {
    to: Mutex<BTreeMap<NodeNumber, Arc<OutgoingLane>>>,
    from: Mutex<BTreeMap<NodeNumber, Arc<IncomingLane>>>,
    /// The node that runs each device, by device number. An entry follows the agreed state once the messages in flight
    /// to the device's previous node have been requeued for its new one. Locked while a message is sent.
    nodes: RwLock<BTreeMap<u16, NodeNumber>>,
    /// Held while `nodes` and the owners of remote shards are updated from the agreed state.
    following: Mutex<()>,
    /// How far other nodes have covered the messages of devices that are still starting here, by sending and receiving
    /// device. A node reports each mark only once. Locked before any dispatcher.
    covered_early: Mutex<BTreeMap<(u16, u16), u64>>,
    /// Signals a new outgoing lane.
    begun: Notify,
    /// The number of lanes that are over their bound.
    crowded: AtomicUsize,
    growth: Growth,
}

/// A lane to another node.
struct OutgoingLane {
    node: NodeNumber,
    out: Mutex<Outbound>,
    /// Signals that there is more to write.
    more: Notify,
    crowded: AtomicBool,
    /// Whether the lane currently has a stream.
    flows: AtomicBool,
}

/// A lane from another node.
#[derive(Default)]
struct IncomingLane {
    inbound: Mutex<Inbound>,
    /// Signals, on the newest stream, that there is more to tell the other node.
    tell: Mutex<Arc<Notify>>,
}

/// Bounds what one packed byte can become in this layout. Each item of a collection takes at least one.
fn bytes_for_each(of: &Type) -> usize {
    let field = |field: &Field| bytes_for_each(&field.ty) + field.default.as_ref().map_or(0, |bytes| bytes.len());
    let parts = match of {
        Type::Array(item, length) => bytes_for_each(item) * (*length).max(1) as usize,
        Type::Enum(of) => of.variants.iter().map(|of| of.fields.iter().map(field).sum()).max().unwrap_or(0),
        _ => of.fields().iter().map(field).sum(),
    };
    of.size() + parts
}

impl Lanes {
    pub(crate) fn new(registry: &Registry) -> Lanes {
        // A packed value may be much smaller than its layout.
        let more = |then: &Type, now: &Type| {
            let least = if now.size() > PLAIN_BYTES_MAX || now.grows() { 0 } else { now.size() };
            let most = if then.grows() { VALUE_BYTES_MAX } else { then.size() };
            if then == now { 0 } else { most.saturating_sub(least) }
        };
        let mut growth = Growth { usual_bytes: LABEL_BYTES.next_multiple_of(8), of_types: Vec::new() };
        for now in registry.types() {
            let of = |then: &Version| {
                let (then, now) = (&then.schema, &now.schema);
                more(&then.message, &now.message).max(more(&then.reply, &now.reply))
            };
            match now.formers.iter().map(of).max().unwrap_or(0) {
                bytes @ ..=USUAL_GROWTH_MAX => growth.usual_bytes = growth.usual_bytes.max(bytes),
                bytes => {
                    let layouts = now.formers.iter().flat_map(|then| [&then.schema.message, &then.schema.reply]);
                    growth.of_types.push((now.type_id, bytes, layouts.map(bytes_for_each).max().unwrap_or(0)));
                }
            }
        }
        Lanes { growth, ..Lanes::default() }
    }

    fn to(&self, node: NodeNumber) -> Arc<OutgoingLane> {
        let mut lanes = self.to.lock();
        if let Some(lane) = lanes.get(&node) {
            return lane.clone();
        }
        let mut out = Outbound::default();
        out.growth = self.growth.clone();
        let lane = Arc::new(OutgoingLane {
            node,
            out: Mutex::new(out),
            more: Notify::new(),
            crowded: AtomicBool::new(false),
            flows: AtomicBool::new(false),
        });
        lanes.insert(node, lane.clone());
        self.begun.notify_one();
        lane
    }

    fn all(&self) -> Vec<Arc<OutgoingLane>> {
        self.to.lock().values().cloned().collect()
    }

    fn from(&self, node: NodeNumber) -> Arc<IncomingLane> {
        self.from.lock().entry(node).or_default().clone()
    }

    /// Returns whether a lane is over its bound, so that nothing more should be accepted.
    pub(crate) fn are_crowded(&self) -> bool {
        self.crowded.load(SeqCst) > 0
    }

    /// Returns whether nothing is in flight to any reachable node.
    pub(crate) fn are_quiet(&self) -> bool {
        self.all().iter().all(|lane| !lane.flows.load(SeqCst) || lane.out.lock().is_empty())
    }

    /// Returns whether nothing is left to deliver, even to nodes that are currently unreachable.
    pub(crate) fn are_empty(&self) -> bool {
        self.all().iter().all(|lane| lane.out.lock().is_empty())
    }

    /// Returns whether nothing is left to deliver to the chosen nodes.
    pub(crate) fn are_empty_to(&self, is_chosen: impl Fn(NodeNumber) -> bool) -> bool {
        self.all().iter().all(|lane| !is_chosen(lane.node) || lane.out.lock().is_empty())
    }

    /// Returns how many bytes are in flight to each reachable node.
    pub(crate) fn unsent(&self) -> Vec<(NodeNumber, usize)> {
        let flowing = self.all().into_iter().filter(|lane| lane.flows.load(SeqCst));
        flowing.map(|lane| (lane.node, lane.out.lock().bytes())).filter(|(_, bytes)| *bytes > 0).collect()
    }

    /// Waits until every batch that is being accepted has reached its dispatchers. After [`Cluster::close`] no further
    /// batch is accepted.
    pub(crate) fn finish_taking(&self) {
        let lanes: Vec<Arc<IncomingLane>> = self.from.lock().values().cloned().collect();
        lanes.iter().for_each(|lane| drop(lane.inbound.lock()));
    }

    /// Returns the position up to which messages have been sent to a node, for [`Lanes::has_arrived`]. Returns `None`
    /// until the lane has connected to the incarnation `run`, and has requeued the messages that the previous
    /// incarnation had accepted.
    pub(crate) fn sent_until_now(&self, node: NodeNumber, run: u64) -> Option<u64> {
        let Some(lane) = self.to.lock().get(&node).cloned() else { return Some(0) };
        let out = lane.out.lock();
        out.is_with(run).then(|| out.pushed_until_now())
    }

    /// Returns whether this incarnation of a node has received every message up to the position `until`.
    pub(crate) fn has_arrived(&self, node: NodeNumber, run: u64, until: u64) -> bool {
        let lane = self.to.lock().get(&node).cloned();
        lane.is_none_or(|lane| {
            let out = lane.out.lock();
            out.is_with(run) && out.acked_until() >= until
        })
    }

    /// Queues messages for a node. `messages` runs under the lane's lock, so its result precedes any message sent
    /// afterwards.
    pub(crate) fn push_first(&self, node: NodeNumber, messages: impl FnOnce() -> Vec<(Header, Vec<u8>)>) {
        let lane = self.to(node);
        {
            let mut out = lane.out.lock();
            for (header, payload) in messages() {
                out.push(Envelope::default(), &header, &payload);
            }
        }
        lane.more.notify_one();
    }

    /// Tells the other nodes that a checkpoint of this node covers more than before.
    pub(crate) fn tell_covered(&self) {
        self.from.lock().values().for_each(|lane| lane.tell.lock().notify_one());
    }

    fn push(&self, node: NodeNumber, messages: impl FnOnce(&mut Outbound)) {
        let lane = self.to(node);
        let bytes = {
            let mut out = lane.out.lock();
            messages(&mut out);
            out.bytes()
        };
        lane.more.notify_one();
        if bytes > LANE_BYTES_MAX && !lane.crowded.swap(true, SeqCst) {
            self.crowded.fetch_add(1, SeqCst);
            tracing::warn!(
                node,
                bytes,
                "the lane to another node is over its limit of {LANE_BYTES_MAX} bytes: nothing is accepted from clients until \
                 that node has received some"
            );
        }
    }

    /// Stops counting a lane as crowded once it is within its bound again. Returns whether that has just happened.
    fn end_crowding(&self, lane: &OutgoingLane) -> bool {
        let ends = lane.crowded.load(SeqCst) && lane.out.lock().bytes() <= LANE_BYTES_MAX;
        if ends {
            lane.crowded.store(false, SeqCst);
            self.crowded.fetch_sub(1, SeqCst);
        }
        ends
    }
}

impl Router {
    /// Returns the conversions that `of` chooses for this incarnation of a node. Returns `None` if there may be some, and this node
    /// has not learned of that incarnation yet.
    fn former_types_of(
        &self,
        node: NodeNumber,
        run: u64,
        of: fn(&Member, &Arc<Registry>) -> FormerTypes,
    ) -> Option<FormerTypes> {
        match self.cluster.state().nodes.get(&node).filter(|member| member.incarnation == run) {
            Some(member) => Some(of(member, &self.registry)),
            None => self.registry.types().iter().all(|of| of.formers.is_empty()).then(FormerTypes::default),
        }
    }

    /// Sends a message to the node that owns its actor's shard. Rejects it if no such node is known.
    pub(crate) fn send_elsewhere(
        &self,
        envelope: Envelope,
        header: &Header,
        payload: &[u8],
        letters: &mut Vec<Undelivered>,
    ) {
        // Hold the lock until the message is in its lane, because a task that starts holding messages back waits only
        // for the messages already queued.
        let mut held = self.moving.held.lock();
        if !held.takes(&envelope, header, payload) {
            self.send_now(envelope, header, payload, letters);
        }
    }

    /// Sends the first message of a batch, and any directly following messages for the same node. Returns the rest of
    /// the batch. The messages must not have been forwarded before.
    pub(crate) fn send_first<'a>(&self, batch: &'a [u8], letters: &mut Vec<Undelivered>) -> &'a [u8] {
        let held = self.moving.held.lock();
        let nodes = self.lanes.nodes.read();
        let this = self.cluster.number();
        // Cache the node of the last message's device, because the next message is often for the same device.
        let mut last = (None, None);
        let mut node_of = |header: &Header| {
            let device = Some(self.shards().number_of(header.to().key));
            if last.0 != device {
                last = (device, device.and_then(|device| nodes.get(&device).copied()).filter(|node| *node != this));
            }
            last.1.filter(|_| self.routes.device_of(header.to()).is_none() && !held.waits(header.to().key))
        };
        if let Some(to) = split_first(batch).and_then(|(header, ..)| node_of(&header)) {
            let mut rest = batch;
            self.lanes.push(to, |out| {
                while let Some((header, payload, after)) = split_first(rest)
                    && node_of(&header) == Some(to)
                {
                    out.push(traced(self, Envelope::default(), &header), &header, payload);
                    rest = after;
                }
            });
            return rest;
        }
        // The message must be held, is for a device that has just started here, or has no destination.
        drop((nodes, held));
        let Some((header, payload, after)) = split_first(batch) else { return batch };
        self.send_elsewhere(Envelope::default(), &header, payload, letters);
        after
    }

    /// Like [`Router::send_elsewhere`], but sends the message even if its shard is about to move.
    pub(crate) fn send_now(&self, envelope: Envelope, header: &Header, payload: &[u8], letters: &mut Vec<Undelivered>) {
        let device = self.routes.bound_for(&envelope, header);
        let nodes = self.lanes.nodes.read();
        match nodes.get(&device).copied().filter(|_| envelope.hops <= HOPS_MAX) {
            Some(node) if !self.routes.is_this(node) => {
                self.lanes.push(node, |out| out.push(traced(self, envelope, header), header, payload));
            }
            // The device has just started here.
            Some(_) if self.routes.place_of(device).is_some() => {
                drop(nodes);
                self.take_now(envelope, header, payload, letters);
            }
            _ => self.turn_away(header, payload, Reason::NoDevice, None, letters),
        }
    }

    /// Like [`Router::take_one`], for a message that must not be held any longer.
    fn take_now(&self, envelope: Envelope, header: &Header, payload: &[u8], letters: &mut Vec<Undelivered>) {
        if let Some((place, numbered)) = envelope.numbered.and_then(|n| Some((self.routes.place_of(n.to)?, n))) {
            let device = &self.devices()[place];
            if self.let_in_numbered(device, &mut device.dispatcher.lock(), numbered, header, payload, letters) {
                return;
            }
        }
        if !self.let_in(header, payload, letters) {
            self.send_now(Envelope { hops: envelope.hops + 1, ..Envelope::default() }, header, payload, letters);
        }
    }

    /// Marks a message as accepted by the device that it was numbered for, and delivers it there. Returns false if
    /// another device now owns the shard and must get the message instead.
    pub(crate) fn let_in_numbered(
        &self,
        device: &Device,
        dispatcher: &mut Dispatcher,
        numbered: Numbered,
        header: &Header,
        payload: &[u8],
        letters: &mut Vec<Undelivered>,
    ) -> bool {
        // Mark and deliver in one step: a checkpoint must not contain one without the other.
        if !dispatcher.lanes.takes(numbered.from, numbered.number) {
            return true;
        }
        match self.routes.device_of(header.to()) {
            Some(now) if now == usize::from(device.index) => dispatcher.pass_on(header, payload, letters),
            // The shard has moved since the message was numbered.
            None if dispatcher.forwards(header, payload) => device.checkpointing.hurry_if_wanted(dispatcher),
            _ => return false,
        }
        true
    }

    /// Delivers the messages at the front of a batch that are for the device with this index, if it owns their shards.
    /// Returns the rest.
    pub(crate) fn take_run<'a>(&self, place: usize, batch: &'a [u8], letters: &mut Vec<Undelivered>) -> &'a [u8] {
        let is_here = |header: &Header| self.routes.device_of(header.to()) == Some(place);
        let mut dispatcher = self.devices()[place].dispatcher.lock();
        let mut rest = batch;
        loop {
            rest = dispatcher.accept_tells(rest, is_here);
            // Checked under the lock: the shard cannot move while the dispatcher is locked.
            let Some((header, payload, after)) = split_first(rest).filter(|(header, ..)| is_here(header)) else {
                break;
            };
            dispatcher.accept(&header, payload, letters);
            rest = after;
        }
        dispatcher.let_in_taken();
        rest
    }

    /// Delivers a message to the local device that owns its actor's shard. Returns false if there is no such device.
    fn let_in(&self, header: &Header, payload: &[u8], letters: &mut Vec<Undelivered>) -> bool {
        match self.routes.dispatcher_of(header.to()) {
            Some((_, mut dispatcher)) => dispatcher.pass_on(header, payload, letters),
            None => return false,
        }
        true
    }

    /// Returns the node that runs the device with this number, if it is another node.
    pub(crate) fn node_of(&self, number: u16) -> Option<NodeNumber> {
        let node = *self.lanes.nodes.read().get(&number)?;
        (!self.routes.is_this(node)).then_some(node)
    }

    /// Forwards the messages that a device has numbered.
    pub(crate) fn pass_on_numbered(&self, from: &Device, batch: &[Away]) {
        let mut letters = Vec::new();
        for away in batch {
            let numbered = Numbered { from: from.number, to: away.device, number: away.number };
            // Look up the node first. A device that starts here in the meantime enters the device table before it stops
            // being listed for the other node.
            let node = self.node_of(away.device);
            match (self.routes.place_of(away.device), node) {
                (Some(place), _) => {
                    self.take_numbered(place, numbered, 0, &away.header, &away.payload, &mut letters);
                }
                (None, Some(_)) => {
                    let envelope = Envelope { numbered: Some(numbered), ..Envelope::default() };
                    self.send_elsewhere(envelope, &away.header, &away.payload, &mut letters);
                }
                // The device will receive the retained messages when it starts here.
                (None, None) if self.routes.is_to_run(away.device) => {}
                // The device no longer exists, so no node will ever acknowledge the message.
                (None, None) => {
                    from.dispatcher.lock().lanes.cover(away.device, away.number);
                    self.pass_on_one(Envelope::default(), &away.header, &away.payload, &mut letters);
                }
            }
        }
        self.settle_undelivered("", letters);
    }

    /// Accepts incoming messages that have no envelopes.
    fn take_plain(&self, batch: &[u8], letters: &mut Vec<Undelivered>) {
        let mut rest = batch;
        while let Some((header, payload, after)) = split_first(rest) {
            rest = match self.routes.device_of(header.to()) {
                Some(place) => self.take_run(place, rest, letters),
                None => {
                    self.pass_on_one(Envelope::default(), &header, payload, letters);
                    after
                }
            };
        }
    }

    /// Accepts one incoming message.
    fn take_one(&self, envelope: Envelope, header: &Header, payload: &[u8], letters: &mut Vec<Undelivered>) {
        match envelope.numbered.and_then(|numbered| Some((self.routes.place_of(numbered.to)?, numbered))) {
            Some((place, numbered)) => self.take_numbered(place, numbered, envelope.hops, header, payload, letters),
            // Another node now runs the device. The sending device retains the message and sends it to that node too,
            // but the number ensures that it is accepted only once.
            None if envelope.numbered.is_some_and(|numbered| self.node_of(numbered.to).is_some()) => {
                self.send_elsewhere(Envelope { hops: envelope.hops + 1, ..envelope }, header, payload, letters);
            }
            None => self.pass_on_one(Envelope { numbered: None, ..envelope }, header, payload, letters),
        }
    }

    /// Delivers a message to the device at this index, for which it was numbered, unless it is a duplicate.
    fn take_numbered(
        &self,
        place: usize,
        numbered: Numbered,
        hops: u8,
        header: &Header,
        payload: &[u8],
        letters: &mut Vec<Undelivered>,
    ) {
        // Messages for shards that are about to move to this device are held until it owns them.
        let envelope = Envelope { hops, numbered: Some(numbered), trace: None };
        if self.moving.held.lock().takes(&envelope, header, payload) {
            return;
        }
        let device = &self.devices()[place];
        if !self.let_in_numbered(device, &mut device.dispatcher.lock(), numbered, header, payload, letters) {
            self.pass_on_one(Envelope { hops, ..Envelope::default() }, header, payload, letters);
        }
    }

    /// Forwards a message to the device that owns its actor's shard.
    pub(crate) fn pass_on_one(
        &self,
        envelope: Envelope,
        header: &Header,
        payload: &[u8],
        letters: &mut Vec<Undelivered>,
    ) {
        if !self.let_in(header, payload, letters) {
            self.send_elsewhere(Envelope { hops: envelope.hops + 1, ..envelope }, header, payload, letters);
        }
    }

    /// Updates the owners of remote shards and the locations of devices from the latest agreed state.
    pub fn follow(&self) {
        // Allow one update at a time, or an older state could overwrite a newer one.
        let _one = self.lanes.following.lock();
        let state = &*self.cluster.state();
        self.follow_devices(state);
        for (number, shard) in state.shards.iter().enumerate() {
            self.shards().has_elsewhere(number, shard.owner, shard.term as u32);
        }
    }

    /// Updates which node runs which device. Messages in flight to a device's previous node are queued for its new one,
    /// ahead of whatever is sent from now on. A device that is to run here is handled when it starts: see
    /// [`Router::add_device`].
    fn follow_devices(&self, state: &State) {
        let is_new = |nodes: &BTreeMap<u16, NodeNumber>| {
            let here = |number| self.routes.place_of(number).is_some();
            let moved = state.devices.iter().filter(|(number, device)| {
                // If a device already runs here, the device table is newer than any state that places it elsewhere.
                nodes.get(number) != Some(&device.node) && self.routes.is_this(device.node) == here(**number)
            });
            moved.map(|(number, device)| (*number, device.node)).collect::<Vec<_>>()
        };
        if is_new(&self.lanes.nodes.read()).is_empty() {
            return;
        }
        let mut nodes = self.lanes.nodes.write();
        for (number, node) in is_new(&nodes) {
            let before = nodes.insert(number, node).filter(|_| !self.routes.is_this(node));
            let Some(before) = before else { continue };
            let plain = self.taken_back(before, number);
            let lane = self.lanes.to(node);
            {
                let mut out = lane.out.lock();
                for device in self.devices() {
                    for away in device.dispatcher.lock().lanes.kept_after(number, 0) {
                        let numbered = Some(Numbered { from: device.number, to: number, number: away.number });
                        out.push(Envelope { numbered, ..Envelope::default() }, &away.header, &away.payload);
                    }
                }
                plain.iter().for_each(|(envelope, header, payload)| out.push(*envelope, header, payload));
            }
            lane.more.notify_one();
        }
    }

    /// Removes the messages for a device from the lane to its previous node. Returns only the unnumbered ones, because
    /// the sender retains the numbered ones.
    fn taken_back(&self, node: NodeNumber, device: u16) -> Vec<(Envelope, Header, Vec<u8>)> {
        let mut plain = Vec::new();
        if !self.routes.is_this(node) {
            self.lanes.to(node).out.lock().take_back(|envelope, header, payload| {
                let goes = self.routes.bound_for(envelope, header) == device;
                if goes && envelope.numbered.is_none() {
                    plain.push((*envelope, *header, payload.to_vec()));
                }
                goes
            });
        }
        plain
    }

    /// Adds a device that starts here to the table. First delivers the messages that local devices retain for it, and
    /// the messages that were in flight to its previous node.
    pub(crate) fn add_device(&self, device: &Arc<Device>, letters: &mut Vec<Undelivered>) -> Result<(), TableFull> {
        let mut elsewhere = Vec::new();
        let mut nodes = self.lanes.nodes.write();
        for other in self.devices() {
            let kept: Vec<Away> = other.dispatcher.lock().lanes.kept_after(device.number, 0).cloned().collect();
            let mut dispatcher = device.dispatcher.lock();
            for Away { number, header, payload, .. } in kept {
                if !dispatcher.lanes.takes(other.number, number) {
                    continue;
                }
                match self.shards().of(header.to().key) == device.index {
                    true => dispatcher.pass_on(&header, &payload, letters),
                    // Another device now owns the message's shard.
                    false if dispatcher.forwards(&header, &payload) => {}
                    false => elsewhere.push((Envelope::default(), header, payload)),
                }
            }
        }
        let before = nodes.get(&device.number).copied();
        for (envelope, header, payload) in before.map(|b| self.taken_back(b, device.number)).unwrap_or_default() {
            match self.shards().of(header.to().key) == device.index {
                true => device.dispatcher.lock().pass_on(&header, &payload, letters),
                false => elsewhere.push((envelope, header, payload)),
            }
        }
        self.ledger.add_device(device)?;
        nodes.insert(device.number, self.cluster.number());
        drop(nodes);
        // The device missed the start of these moves. A message that it numbered for their source would be forwarded from there,
        // and overtaken by later messages that it numbers for the target.
        for (id, shards) in self.moving.undecided.lock().iter() {
            device.dispatcher.lock().journal.unnumbered.defer(*id, shards);
        }
        self.release_covered_before_start(device);
        for (envelope, header, payload) in elsewhere {
            self.pass_on_one(envelope, &header, &payload, letters);
        }
        Ok(())
    }

    /// Releases the messages from and to a newly added device that were covered before it started. On an idle cluster
    /// no later checkpoint would release them.
    fn release_covered_before_start(&self, device: &Device) {
        let mut early = self.lanes.covered_early.lock();
        for ((_, to), covered) in early.extract_if(.., |(from, _), _| *from == device.number) {
            device.dispatcher.lock().lanes.cover(to, covered);
        }
        drop(early);
        for other in self.devices() {
            self.release_covered(device, other);
            self.release_covered(other, device);
        }
    }
}
