//! Routes messages from clients to the gateways of devices, and answers from devices to the client or task that waits for them.

mod admission;
pub mod clients;
pub mod former;
pub(crate) mod held;
pub mod ingress;
pub mod lanes;
pub mod load_shedder;
pub mod observed;
pub(crate) mod own_asks;
pub mod session;
pub mod shed_policy;
pub mod tenants;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use ringhold_cluster::frame::session_and_number;
use ringhold_cluster::network::Network;
use ringhold_cluster::wire::{NodeName, Settled};
use ringhold_kernels::hlc::Hlc;
use ringhold_kernels::id::{ActorId, TypeId};
use ringhold_kernels::message::{Header, Kind, Reason, append, payload_bytes_max, split_first};
use ringhold_kernels::outbox::shard_of;
use ringhold_kernels::registry::Registry;
use ringhold_storage::dead_letters::{self, DeadLetters};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::device::faults::FaultReport;
use crate::device::gateway::{AskState, DeviceGateway, Outcome, Undelivered};
use crate::device::table::DeviceTable;
use crate::device::{Device, Outlet};
use crate::membership::Cluster;
use crate::membership::shards::Shards;
use crate::runtime::tracer::Tracer;
use ingress::Ingress;
use load_shedder::LoadShedder;
use own_asks::OwnAsks;
use session::{Session, Sessions};

/// Routes messages and answers: it knows which device owns each shard, and which client or task awaits each answer.
pub struct Router {
    pub name: NodeName,
    pub(crate) registry: Arc<Registry>,
    pub(crate) slot_bytes: u32,
    /// Types of which all tenants have the same actors.
    shared_types: Arc<[TypeId]>,
    pub(crate) devices: DeviceTable,
    pub(crate) shards: Arc<Shards>,
    /// The cluster that the node belongs to.
    pub(crate) cluster: Arc<Cluster>,
    /// The lanes to and from other nodes.
    pub(crate) lanes: lanes::Lanes,
    /// Shards that are about to move from another node, or between two others.
    pub(crate) moving: held::MovingShards,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) letters: Arc<dyn DeadLetters>,
    pub(crate) letters_lost: AtomicU64,
    /// Devices that this node has taken over from others.
    pub(crate) takeovers: AtomicU64,
    pub(crate) network: Arc<dyn Network>,
    /// Refuses load while the node is short of memory or capacity.
    pub(crate) shedder: LoadShedder,
    pub(crate) room: Notify,
    /// Asks that no device here knows, while another device that may know them is starting.
    pub(crate) unresolved: Mutex<Vec<UnresolvedAsks>>,
    /// The node's own asks to actors.
    pub(crate) own_asks: OwnAsks,
    pub draining: AtomicBool,
}

/// Unanswered asks of a client, to which its session still owes the answers.
pub(crate) struct UnresolvedAsks {
    session: Arc<Session>,
    asks: BTreeSet<u64>,
}

/// Looks up a client's asks at a device. Sends the answers that the device has, and registers the client for those still pending.
/// Asks that the device does not know stay in `asks`.
fn find_asks(gateway: &mut DeviceGateway, session: &Session, asks: &mut BTreeSet<u64>) {
    asks.retain(|number| match gateway.known(session.number(), *number) {
        AskState::Waits => {
            gateway.clients().wait_for(session.number(), *number);
            false
        }
        AskState::Answered(answer, payload) => {
            session.answer(answer, &payload);
            false
        }
        AskState::Nothing => true,
    });
}

/// The session number of the node's own asks. No client has it.
pub(crate) const OWN_SESSION: u32 = 0;
/// How often the node polls while it waits for something to settle.
pub(crate) const SETTLE_EVERY: Duration = Duration::from_millis(1);

/// How often the devices' records of traced messages are read. A busy device keeps them for about as long.
const TRACES_EVERY: Duration = Duration::from_millis(50);

/// The parts of a [`Router`].
pub struct Parts {
    pub name: NodeName,
    pub registry: Arc<Registry>,
    pub slot_bytes: u32,
    /// Types of which all tenants have the same actors.
    pub shared_types: Arc<[TypeId]>,
    pub devices: Vec<Arc<Device>>,
    pub shards: Arc<Shards>,
    pub sessions: Arc<Sessions>,
    pub letters: Arc<dyn DeadLetters>,
    pub network: Arc<dyn Network>,
    pub cluster: Arc<Cluster>,
}

impl Router {
    pub fn new(parts: Parts) -> Arc<Router> {
        let Parts { name, registry, slot_bytes, shared_types, devices, shards, sessions, letters, network, cluster } =
            parts;
        for (from, to) in pairs(&devices) {
            let taken = to.gateway.lock().taken_from(from.number);
            from.gateway.lock().skip_away(to.number, taken);
        }
        Arc::new(Router {
            own_asks: OwnAsks::new(&*network),
            lanes: lanes::Lanes::new(&registry),
            name,
            registry,
            slot_bytes,
            shared_types,
            devices: DeviceTable::new(devices),
            shards,
            cluster,
            moving: Default::default(),
            sessions,
            letters,
            letters_lost: AtomicU64::new(0),
            takeovers: AtomicU64::new(0),
            network,
            shedder: LoadShedder::default(),
            room: Notify::new(),
            unresolved: Mutex::default(),
            draining: AtomicBool::new(false),
        })
    }

    /// Returns the map of which device owns which shard now.
    pub fn shards(&self) -> &Shards {
        &self.shards
    }

    /// Returns the devices that the node runs.
    pub fn devices(&self) -> &DeviceTable {
        &self.devices
    }

    /// Returns what follows the messages that are traced.
    pub fn tracer(&self) -> &Tracer {
        self.sessions.observed().tracer()
    }

    /// Reads what the devices say of traced messages, and what handlers log, for as long as the node runs.
    pub async fn follow_traces(self: Arc<Router>) {
        loop {
            for device in &self.devices {
                device.follow_traces();
                device.read_traces(self.tracer());
            }
            sleep(TRACES_EVERY).await;
        }
    }

    /// Returns the devices that have not been retired. A retired device keeps its place in the table.
    pub(crate) fn present(&self) -> impl Iterator<Item = &Arc<Device>> {
        self.devices.iter().filter(|device| !device.is_retired())
    }

    /// Returns the table index of the device that owns an actor's shard, or `None` if another node owns it.
    pub(crate) fn device_of(&self, to: ActorId) -> Option<usize> {
        let owner = usize::from(self.shards.of(to.key));
        // A device that is about to start is not in the table yet.
        (owner < self.devices.len()).then_some(owner)
    }

    /// Returns whether this node owns an actor's shard, as the cluster has agreed, or `None` if the shard has no owner.
    fn owned(&self, to: ActorId) -> Option<bool> {
        Some(self.cluster.owner(shard_of(to.key))? == self.cluster.number())
    }

    pub(crate) fn now(&self) -> Hlc {
        Hlc::at_us(self.network.wall_us())
    }

    /// Stores dead letters. If the disk refuses them they are only counted: that must not stop anything else. An undelivered ask
    /// does not become a dead letter: its sender gets an error. Answers among them go to their clients.
    pub(crate) fn keep(&self, device: &str, mut letters: Vec<Undelivered>) {
        let mut answers = Vec::new();
        for answer in letters.extract_if(.., |l| l.header.to().is_client()) {
            append(&mut answers, &answer.header, &answer.payload);
        }
        // An answer whose gateway cannot be found: its asker waits until the deadline.
        letters.retain(|l| !l.header.is_for_gateway());
        let (asks, letters): (Vec<_>, Vec<_>) =
            letters.into_iter().partition(|l| l.header.is(Kind::Ask) || l.header.is(Kind::Inspect));
        for Undelivered { header, reason, .. } in asks {
            let answer = Header::new(Kind::Error, header.from(), header.to(), 0, self.now()).with_reason(reason);
            append(&mut answers, &answer, &[]);
        }
        self.deliver(&answers);
        if letters.is_empty() {
            return;
        }
        let at_us = self.network.wall_us();
        let letters: Vec<_> = letters
            .into_iter()
            .map(|l| dead_letters::DeadLetter {
                header: l.header,
                payload: l.payload,
                reason: l.reason,
                at_us,
                device: device.into(),
                history: l.history,
                layout: self.registry.get(l.header.to().type_id).map(|of| of.layout_hash),
            })
            .collect();
        if let Err(e) = self.letters.append(&letters) {
            let lost = match &e {
                dead_letters::Error::NoRoom { lost, .. } => *lost,
                _ => letters.len() as u64,
            };
            let before = self.letters_lost.fetch_add(lost, SeqCst);
            // Log only each time the count doubles: there may be many.
            if before == 0 || (before + lost).ilog2() > before.ilog2() {
                tracing::error!(lost = before + lost, "dead letters could not be kept, only counted: {e}");
            }
        }
    }

    /// Rejects a message that no device took: an ask is answered with an error and this text, a tell becomes a dead letter.
    pub(crate) fn turn_away(
        &self,
        header: &Header,
        payload: &[u8],
        reason: Reason,
        text: Option<&str>,
        letters: &mut Vec<Undelivered>,
    ) {
        if header.is(Kind::Trace) {
            return;
        }
        if header.is(Kind::Ask) || header.is(Kind::Inspect) {
            let text = text.unwrap_or_default().as_bytes();
            let text = &text[..text.len().min(payload_bytes_max(self.slot_bytes as usize))];
            let answer =
                Header::new(Kind::Error, header.from(), header.to(), text.len(), self.now()).with_reason(reason);
            self.sessions.answer(answer, text);
        } else {
            letters.push(Undelivered::new(header, payload, reason));
        }
    }

    /// Forwards messages from one device of this node to others, here or on other nodes.
    fn pass_on(&self, batch: &[u8]) {
        let mut letters = Vec::new();
        let mut rest = batch;
        while let Some((header, ..)) = split_first(rest) {
            rest = match self.device_of(header.to()) {
                Some(place) => self.take_run(place, rest, &mut letters),
                None => self.send_first(rest, &mut letters),
            };
        }
        self.keep("", letters);
    }

    /// Returns the device that owns an actor's shard, and its gateway, locked; `None` if another node owns the shard. The shard
    /// does not move while the gateway is locked.
    pub(crate) fn gateway_of(&self, to: ActorId) -> Option<(&Device, MutexGuard<'_, DeviceGateway>)> {
        loop {
            let number = self.device_of(to)?;
            let gateway = self.devices[number].gateway.lock();
            if self.device_of(to) == Some(number) {
                return Some((&self.devices[number], gateway));
            }
        }
    }

    /// Releases the messages that one device retains for another and that a checkpoint of the other covers.
    fn let_go(&self, from: &Device, to: &Device) {
        let covered = to.gateway.lock().covered_from(from.number);
        from.gateway.lock().cover_away(to.number, covered);
    }

    /// Tells the clients that wait for it how much of what they have sent is durable. Each device is locked once.
    fn cover_sessions(&self) {
        // Read first: messages taken meanwhile are not checked.
        let sessions = self.sessions.all().into_iter().map(|session| (session.taken(), session));
        let mut waiting: Vec<_> = sessions.filter(|(taken, session)| session.covered() < *taken).collect();
        for device in &self.devices {
            let gateway = device.gateway.lock();
            for (covered, session) in &mut waiting {
                let uncovered = gateway.uncovered(session.number());
                *covered = uncovered.map_or(*covered, |first| (first - 1).min(*covered));
            }
        }
        waiting.into_iter().for_each(|(covered, session)| session.cover(covered));
    }

    /// Sends a client the answers to asks that it sent earlier; those still pending are answered once they are done. `first` is
    /// the first message that has yet to arrive on the session's connection, or an earlier one.
    fn tell_again(&self, session: &Arc<Session>, first: u64, mut asks: BTreeSet<u64>) {
        // Lock this before the gateways: a device that starts meanwhile then finds the asks that no device here knows.
        let mut unresolved = self.unresolved.lock();
        let begins = self.begins_devices();
        // Lock all of them, in order: an ask that moves is then seen at one of its two devices, and is answered here or later.
        let mut gateways: Vec<MutexGuard<'_, DeviceGateway>> =
            self.devices.iter().map(|device| device.gateway.lock()).collect();
        for gateway in &mut gateways {
            gateway.clients().attach(session.number(), first);
            find_asks(gateway, session, &mut asks);
        }
        match begins && !asks.is_empty() {
            true => unresolved.push(UnresolvedAsks { session: session.clone(), asks }),
            false => asks.into_iter().for_each(|number| session.answer(ingress::lost(session, number), &[])),
        }
    }

    /// Returns whether the cluster has assigned a device to this node that is not in its table yet.
    pub(crate) fn begins_devices(&self) -> bool {
        self.cluster.state().devices_of(self.cluster.number()).any(|(number, _)| self.place_of(number).is_none())
    }

    /// Fails the asks that no device here knows, once no other device is starting.
    pub(crate) fn fail_unresolved(&self) {
        let mut unresolved = self.unresolved.lock();
        if self.begins_devices() {
            return;
        }
        for UnresolvedAsks { session, asks } in unresolved.drain(..) {
            asks.into_iter().for_each(|number| session.answer(ingress::lost(&session, number), &[]));
        }
    }

    /// Delivers answers to sessions, and the node's own to the tasks that wait for them.
    pub(crate) fn deliver(&self, answers: &[u8]) {
        if self.own_asks.is_empty() {
            return self.sessions.deliver(answers);
        }
        let mut rest = answers;
        while let Some((header, payload, after)) = split_first(rest) {
            match session_and_number(header.to()) {
                (OWN_SESSION, ticket) => self.own_asks.answer(ticket, header, payload),
                _ => self.sessions.answer(header, payload),
            }
            rest = after;
        }
    }

    /// Waits until no device has anything queued, until `timeout` has passed, or until `gives_up` returns true.
    pub(crate) async fn settle(&self, timeout: Duration, gives_up: impl Fn() -> bool) -> Settled {
        let started = Instant::now();
        loop {
            // Idle twice, with nothing handled in between: nothing was in flight between two gateways.
            let first = self.quiet();
            let settled = first.is_some() && first == self.quiet();
            let waited = started.elapsed();
            if settled || waited >= timeout || gives_up() {
                let queued = self.devices.iter().map(|d| d.gateway.lock().queued()).sum();
                return Settled { settled, queued, waited_ms: waited.as_millis() as u64 };
            }
            tokio::time::sleep(SETTLE_EVERY).await;
        }
    }

    /// Returns how many messages each device has handled so far, or `None` unless all are idle, no shard moves, and nothing is in
    /// flight to other nodes.
    fn quiet(&self) -> Option<Vec<u64>> {
        if self.is_between() || !self.lanes.are_quiet() {
            return None;
        }
        self.devices.iter().map(|d| d.quiet()).collect()
    }

    /// Waits until no device has anything queued, or until `timeout` has passed. Returns whether the queues are empty.
    pub async fn settled(&self, timeout: Duration) -> bool {
        self.settle(timeout, || false).await.settled
    }
}

/// Returns every ordered pair of devices. Each is also paired with itself: messages that it numbered for another device may be
/// for itself by now.
fn pairs(devices: &[Arc<Device>]) -> impl Iterator<Item = (&Device, &Device)> {
    devices.iter().flat_map(move |from| devices.iter().map(move |to| (&**from, &**to)))
}

impl Outlet for Router {
    fn carry(&self, from: &Device, out: &mut Outcome) {
        let began = Instant::now();
        self.deliver(&out.answers);
        out.answers.clear();
        if !out.away.is_empty() {
            self.pass_on(&out.away);
            out.away.clear();
        }
        if !out.numbered.is_empty() {
            self.pass_on_numbered(from, &out.numbered);
            out.numbered.clear();
        }
        let trace_of = |report: &FaultReport| {
            let letter = out.letters.iter().find(|l| l.header.to() == report.actor && l.reason == report.reason)?;
            self.tracer().place_of(letter.header.span())
        };
        from.log_faults(&out.faults, trace_of);
        self.keep(&from.name, std::mem::take(&mut out.letters));
        out.faults.clear();
        self.sessions.observed().dequeue.record(began.elapsed());
    }

    fn committed(&self, device: &Device) {
        for other in &self.devices {
            self.let_go(device, other);
            self.let_go(other, device);
        }
        self.lanes.tell_covered();
        self.sessions.forget_old(self.network.steady_us()).into_iter().for_each(|gone| self.forget(gone));
        self.cover_sessions();
    }

    fn room(&self) {
        self.room.notify_waiters();
        // Leave a permit for a session that was refused room and is about to wait.
        self.room.notify_one();
    }
}
