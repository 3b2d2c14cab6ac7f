//! Routes messages from clients to the dispatchers of devices, and answers from devices to the client or task that waits
//! for them.

mod admission;
pub(crate) mod arrivals;
pub(crate) mod catalog;
pub mod clients;
pub(crate) mod dead_letters;
pub mod former;
pub(crate) mod held;
pub mod ingress;
pub mod lanes;
mod ledger;
pub mod load_shedder;
pub mod observed;
pub(crate) mod own_asks;
mod quotas;
mod routes;
pub mod session;
pub mod shed_policy;
pub(crate) mod slowest;
pub mod tenants;
pub(crate) mod traces;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::TypeId;
use ringhold_actor::id::fnv1a;
use ringhold_actor::message::{Header, Kind, PLAIN_BYTES_MAX, Reason, append, split_first};
use ringhold_actor::registry::Registry;
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::state::State;
use ringhold_storage::dead_letters::DeadLetters;
use ringhold_wire::frame::session_and_number;
use ringhold_wire::network::Network;
use ringhold_wire::wire::{NodeName, Settled};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::device::dispatcher::{OWN_SESSION, Outcome, Undelivered};
use crate::device::faults::FaultReport;
use crate::device::idempotency::{Clocks, Limits};
use crate::device::scrub::ScrubReport;
use crate::device::table::DeviceTable;
use crate::device::{Device, Outlet};
use crate::membership::Cluster;
use crate::membership::shards::Shards;
use crate::runtime::tracer::Tracer;
use catalog::Catalog;
use dead_letters::DeadLetterSink;
use ingress::ClientLedger;
use ledger::DispatcherLedger;
use load_shedder::LoadShedder;
use own_asks::OwnAsks;
use routes::Routes;
use session::Sessions;

/// Routes messages and answers. It knows which device owns each shard, and which client or task awaits each answer.
pub struct Router {
    pub name: NodeName,
    pub(crate) registry: Arc<Registry>,
    pub(crate) slot_bytes: u32,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) routes: Arc<Routes>,
    /// The cluster that the node belongs to.
    pub(crate) cluster: Arc<Cluster>,
    /// The lanes to and from other nodes.
    pub(crate) lanes: lanes::Lanes,
    /// The state of migrations that another node leads.
    pub(crate) moving: held::MovingShards,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) ledger: Arc<DispatcherLedger>,
    pub(crate) letters: DeadLetterSink,
    /// The number of devices that have failed over to this node.
    pub(crate) takeovers: AtomicU64,
    pub(crate) backups: BackupCounters,
    pub(crate) scrubs: Arc<ScrubReport>,
    pub(crate) network: Arc<dyn Network>,
    /// Refuses load while the node is short of memory or capacity.
    pub(crate) shedder: Arc<LoadShedder>,
    /// Wakes the sessions that wait for room in a dispatcher or a lane.
    room: Notify,
    /// Wakes the tasks that wait for the devices to become idle.
    idle: Notify,
    /// Wakes the consumers' requests that wait for a checkpoint.
    pub(crate) commits: Notify,
    /// The node's own asks to actors.
    pub(crate) own_asks: OwnAsks,
    pub draining: AtomicBool,
}

/// The node's results of scheduled backups, for metrics and health.
#[derive(Default)]
pub(crate) struct BackupCounters {
    /// Zero if the node makes no scheduled backups.
    pub interval_us: AtomicU64,
    /// When the schedule was started, in microseconds since the Unix epoch.
    pub started_us: AtomicU64,
    pub failures: AtomicU64,
    /// The time and the description of the last failure.
    pub last_failure: parking_lot::Mutex<Option<(u64, String)>>,
}

/// The polling interval while the node waits for messages to settle.
pub(crate) const SETTLE_INTERVAL: Duration = Duration::from_millis(1);

/// The parts of a [`Router`].
pub struct Parts {
    pub name: NodeName,
    pub registry: Arc<Registry>,
    pub slot_bytes: u32,
    /// The types whose actors are shared by all tenants.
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
            let taken = to.dispatcher.lock().lanes.taken(from.number);
            from.dispatcher.lock().lanes.skip(to.number, taken);
        }
        let id = fnv1a(name.id.as_bytes()) ^ u64::from(cluster.number());
        let letters = DeadLetterSink::new(letters, id, registry.clone(), shared_types.clone(), network.clone());
        letters.begin(&devices, &cluster.state());
        for device in &devices {
            device.dispatcher.lock().disown_foreign_consumers(&cluster.state());
        }
        let routes = Arc::new(Routes::new(DeviceTable::new(devices), shards, cluster.clone()));
        Arc::new(Router {
            own_asks: OwnAsks::new(&*network),
            lanes: lanes::Lanes::new(&registry),
            catalog: Arc::new(Catalog::new(registry.clone(), shared_types, cluster.clone())),
            ledger: Arc::new(DispatcherLedger::new(routes.clone(), sessions.clone())),
            letters,
            name,
            registry,
            slot_bytes,
            routes,
            cluster,
            moving: Default::default(),
            sessions,
            takeovers: AtomicU64::new(0),
            backups: BackupCounters::default(),
            scrubs: Arc::default(),
            network,
            shedder: Arc::default(),
            room: Notify::new(),
            idle: Notify::new(),
            commits: Notify::new(),
            draining: AtomicBool::new(false),
        })
    }

    /// Returns the current map from shards to devices.
    pub fn shards(&self) -> &Shards {
        self.routes.shards()
    }

    /// Returns the devices that the node runs.
    pub fn devices(&self) -> &DeviceTable {
        self.routes.devices()
    }

    /// Returns the tracer, which tracks traced messages.
    pub fn tracer(&self) -> &Tracer {
        self.sessions.observed().tracer()
    }

    pub(crate) fn now(&self) -> Hlc {
        Hlc::at_us(self.network.wall_us())
    }

    /// Applies the cluster's settings to the idempotency keys of all devices, and lets old keys expire.
    pub(crate) fn maintain_idempotency_keys(&self, state: &State) {
        let retention_us = state.settings.idempotency_retention_ms.saturating_mul(1_000);
        let limits = Limits { bytes_max: state.settings.idempotency_bytes, retention_us };
        let clocks = Clocks { wall_us: self.network.wall_us(), steady_us: self.network.steady_us() };
        let mut out = Outcome::default();
        for device in self.routes.present() {
            device.dispatcher.lock().maintain_keys(limits, clocks, &mut out);
        }
        if !out.answers.is_empty() {
            self.deliver(&out.answers);
        }
    }

    /// Applies the cluster's list of consumers to all devices.
    pub(crate) fn follow_consumers(&self, state: &State) {
        let now_us = self.network.wall_us();
        for device in self.routes.present() {
            device.dispatcher.lock().follow_consumers(state, now_us);
        }
    }

    /// Deletes the shard records of removed tenants from all devices.
    pub(crate) fn forget_removed_tenants(&self, state: &State) {
        let removed: Vec<_> = state.removed_tenants().iter().map(|tenant| Tenant(tenant.number)).collect();
        for device in self.routes.present().filter(|_| !removed.is_empty()) {
            device.dispatcher.lock().remove_tenants(&removed);
        }
    }

    /// Disposes of messages that a device could not deliver. An ask is answered with an error, an answer goes to its
    /// client, and a tell becomes a dead letter.
    pub(crate) fn settle_undelivered(&self, device: &str, mut letters: Vec<Undelivered>) {
        let mut answers = Vec::new();
        // An actor may have sent a message to the id of a client, or to an empty id.
        for answer in letters.extract_if(.., |l| l.header.to().is_client() && !l.header.is(Kind::DeadLetter)) {
            append(&mut answers, &answer.header, &answer.payload);
        }
        // Drop answers whose dispatcher cannot be found. The asker then waits until its deadline.
        letters.retain(|l| !l.header.is_for_dispatcher());
        let (asks, letters): (Vec<_>, Vec<_>) =
            letters.into_iter().partition(|l| l.header.is(Kind::Ask) || l.header.is(Kind::Inspect));
        for Undelivered { header, reason, .. } in asks {
            let answer = Header::new(Kind::Error, header.from(), header.to(), 0, self.now()).with_reason(reason);
            append(&mut answers, &answer, &[]);
        }
        self.deliver(&answers);
        for letter in letters.iter().filter(|letter| letter.header.from().is_client()) {
            self.sessions.report_refusal(&letter.header, letter.reason);
        }
        self.letters.append(device, letters);
    }

    /// Rejects a message that no device accepted. An ask is answered with an error and `text`, and a tell becomes a
    /// dead letter.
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
            let text = &text[..text.len().min(PLAIN_BYTES_MAX)];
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
            rest = match self.routes.device_of(header.to()) {
                Some(place) => self.take_run(place, rest, &mut letters),
                None => self.send_first(rest, &mut letters),
            };
        }
        self.settle_undelivered("", letters);
    }

    /// Releases the messages that `from` retains for `to` and that a checkpoint of `to` covers.
    fn release_covered(&self, from: &Device, to: &Device) {
        let covered = to.dispatcher.lock().covered_from(from.number);
        from.dispatcher.lock().lanes.cover(to.number, covered);
    }

    /// Delivers answers to client sessions, or to the tasks that made the node's own asks.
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
            // A timer alone would add one or two milliseconds to each tick of `step_every`.
            let idle = self.idle.notified();
            if !timeout.is_zero() {
                self.devices().iter().for_each(|device| device.want_idle());
            }
            // If the node is idle twice with nothing handled in between, no message was in flight between two dispatchers.
            let first = self.quiet();
            let settled = first.is_some() && first == self.quiet();
            let waited = started.elapsed();
            if settled || waited >= timeout || gives_up() {
                let queued = self.devices().iter().map(|d| d.dispatcher.lock().queued()).sum();
                return Settled { settled, queued, waited_ms: waited.as_millis() as u64 };
            }
            let _ = tokio::time::timeout(SETTLE_INTERVAL, idle).await;
        }
    }

    /// Returns how many messages each device has handled so far. Returns `None` unless all devices are idle, no shard
    /// is moving, and nothing is in flight to other nodes.
    fn quiet(&self) -> Option<Vec<u64>> {
        if self.moving.is_under_way() || !self.lanes.are_quiet() {
            return None;
        }
        self.devices().iter().map(|d| d.quiet()).collect()
    }

    /// Waits until no device has anything queued, or until `timeout` has passed. Returns whether the queues are empty.
    pub async fn settled(&self, timeout: Duration) -> bool {
        self.settle(timeout, || false).await.settled
    }
}

/// Returns every ordered pair of devices. Each device is also paired with itself, because it may now own the shards of
/// messages that it numbered for another device.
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
            let mut letters = out.letters.iter().map(|l| (l.header, l.reason)).chain(out.kept.iter().copied());
            let (header, _) =
                letters.find(|(header, reason)| header.to() == report.actor && *reason == report.reason)?;
            self.tracer().place_of(header.span())
        };
        from.log_faults(&out.faults, trace_of);
        self.settle_undelivered(&from.name, std::mem::take(&mut out.letters));
        for (header, reason) in out.kept.drain(..).filter(|(header, _)| header.from().is_client()) {
            self.sessions.report_refusal(&header, reason);
        }
        out.faults.clear();
        self.sessions.observed().dequeue.record(began.elapsed());
    }

    fn committed(&self, device: &Device) {
        self.commits.notify_waiters();
        self.letters.publish(device);
        for other in self.devices() {
            self.release_covered(device, other);
            self.release_covered(other, device);
        }
        self.lanes.tell_covered();
        self.sessions.forget_old(self.network.steady_us()).into_iter().for_each(|gone| self.ledger.forget(gone));
        self.ledger.cover_sessions();
    }

    fn tenant_of(&self, type_id: TypeId) -> Option<String> {
        self.catalog.tenant_of(type_id)
    }

    fn room(&self) {
        self.room.notify_waiters();
        // Leave a permit for a session that was refused room and is about to wait.
        self.room.notify_one();
        self.idle.notify_waiters();
    }
}
