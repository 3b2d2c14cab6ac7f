//! Sheds load while the node is short of memory or capacity, and counts the refusals.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_wire::wire::{ShedLevel, Shedding};
use tokio::time::{Instant, sleep};

use super::Router;
use super::shed_policy::{Level, Pressure, ShedPolicy, Signals};
use crate::device::table::DeviceTable;
use crate::runtime::memory::{self, Limit};

/// The interval at which the node measures its pressure.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often it does so in each interval while it sheds load, so that tells cannot use up the remaining memory in between.
const POLLS_UNDER_PRESSURE: u32 = 5;
/// Actors may grow until the memory is this full. That is above every shedding level, so that accepted messages rarely fail.
const GROWTH_PERCENT_MAX: u64 = 97;

/// The current shedding level, as decided by [`ShedPolicy`], and the counts of refusals.
#[derive(Default)]
pub struct LoadShedder {
    level: AtomicU8,
    now: Mutex<Pressure>,
    memory_left: Mutex<Option<u64>>,
    /// Whether events use memory that only their consumers can free, which must therefore be able to connect.
    awaits_consumers: AtomicBool,
    sessions: AtomicU64,
    tells: AtomicU64,
    asks: AtomicU64,
}

impl LoadShedder {
    pub fn level(&self) -> Level {
        Level::from_u8(self.level.load(Relaxed))
    }

    /// Returns how many more bytes of memory the node may use before it sheds load; `None` if it has no limit.
    pub(crate) fn memory_left(&self) -> Option<u64> {
        *self.memory_left.lock()
    }

    /// Returns the header with which a client's message may be admitted at this level, or the reason for refusing the
    /// message. Only asks and inspects are refused: tells wait in the dispatcher, and broadcasts create no actors.
    #[inline]
    pub fn pass(level: Level, header: &Header) -> Result<Header, Reason> {
        if level < Level::Creation || !header.is(Kind::Ask) && !header.is(Kind::Inspect) {
            return Ok(*header);
        }
        if level >= Level::Asks {
            return Err(Reason::Overloaded);
        }
        Ok(if header.is(Kind::Ask) { header.creating_nothing() } else { *header })
    }

    pub(super) fn await_consumers(&self, awaits: bool) {
        self.awaits_consumers.store(awaits, Relaxed);
    }

    /// Counts a refused client message.
    pub fn count(&self, reason: Reason) {
        if reason == Reason::Overloaded {
            self.asks.fetch_add(1, Relaxed);
        }
    }

    /// Counts a tell that waits for lack of resources.
    pub(super) fn count_waiting_tell(&self) {
        self.tells.fetch_add(1, Relaxed);
    }

    /// Describes the scarcest resource.
    pub(super) fn why(&self) -> String {
        self.now.lock().why.clone()
    }

    /// If new sessions are being refused, counts the refusal and returns the reason.
    pub fn refuses_session(&self) -> Option<String> {
        (self.level() >= Level::Sessions && !self.awaits_consumers.load(Relaxed)).then(|| {
            self.sessions.fetch_add(1, Relaxed);
            self.why()
        })
    }

    /// Describes the load that is being shed and the reason, if any load is shed.
    pub fn describe(&self) -> Option<String> {
        text(self.level()).map(|what| format!("{what}: {}", self.why()))
    }

    /// Like `describe`, but without the reason.
    pub(crate) fn refuses(&self) -> Option<&'static str> {
        text(self.level())
    }

    /// Returns the shedding level and counters, for `status`.
    pub fn status(&self, devices: &DeviceTable) -> Shedding {
        let LoadShedder { now, sessions, tells, asks, .. } = self;
        let (level, now) = (self.level(), now.lock().clone());
        let (tells, asks) = (tells.load(Relaxed), asks.load(Relaxed));
        // The devices themselves refuse asks that would create an actor. Subtract the dispatchers' refusals to get
        // that count.
        let refused = devices.iter().filter_map(|d| d.dispatcher.lock().unhandled().get(&Reason::Overloaded).copied());
        let creations = refused.sum::<u64>().saturating_sub(asks);
        Shedding {
            level: match level {
                Level::Nothing => ShedLevel::Nothing,
                Level::Sessions => ShedLevel::Sessions,
                Level::Creation => ShedLevel::Creation,
                Level::Tells => ShedLevel::Tells,
                Level::Asks => ShedLevel::Asks,
            },
            pressure_percent: now.percent,
            why: if level == Level::Nothing { String::new() } else { now.why },
            sessions: sessions.load(Relaxed),
            creations,
            tells,
            asks,
        }
    }
}

/// Updates the shedding level for as long as the node runs. Calls `looked` once in each interval.
pub(crate) async fn run(router: Arc<Router>, memory_max: Option<Limit>, looked: impl Fn()) {
    let (origin, mut policy) = (Instant::now(), ShedPolicy::default());
    let mut quotas = super::quotas::QuotaWatch::default();
    loop {
        for device in router.routes.present() {
            device.dispatcher.lock().poll_memory();
        }
        let state = router.cluster.state();
        // Removed tenants keep a quota of zero actors, which stops their messages that are still in flight.
        router.sessions.tenants().share_quotas([state.tenants(), state.removed_tenants()].concat(), &router.routes);
        router.maintain_idempotency_keys(&state);
        router.forget_removed_tenants(&state);
        router.maintain_letters(&state);
        router.follow_consumers(&state);
        quotas.poll(&router, &state);
        let level = update(&router, memory_max, &mut policy, origin.elapsed());
        looked();
        let polls = if level == Level::Nothing { 1 } else { POLLS_UNDER_PRESSURE };
        for _ in 1..polls {
            sleep(POLL_INTERVAL / polls).await;
            update(&router, memory_max, &mut policy, origin.elapsed());
        }
        sleep(POLL_INTERVAL / polls).await;
    }
}

/// Measures the pressure, and returns the new level.
fn update(router: &Router, memory_max: Option<Limit>, policy: &mut ShedPolicy, now: Duration) -> Level {
    let hosts = router.devices().iter().filter_map(|device| device.running_pid());
    let memory = memory_max.map(|max| max.without_empty_node(memory::in_use(hosts)));
    let sheds_from = |max: Limit| max.bytes / 100 * Level::Sessions.begins_at_percent();
    *router.shedder.memory_left.lock() = memory.map(|(used, max)| sheds_from(max).saturating_sub(used));
    if let Some((used, max)) = memory {
        share_spare_memory(router, (max.bytes / 100 * GROWTH_PERCENT_MAX).saturating_sub(used));
    }
    let devices = router.routes.present().map(|device| device.signals()).collect();
    let (level, pressure) = policy.step(now, &Signals { memory, devices });
    if level != router.shedder.level() {
        match text(level) {
            Some(what) => tracing::warn!(percent = pressure.percent, "{what}: {}", pressure.why),
            None => tracing::info!(percent = pressure.percent, "load shedding has ended: nothing is refused"),
        }
    }
    *router.shedder.now.lock() = pressure;
    router.shedder.level.store(level as u8, Relaxed);
    level
}

/// Tells each device how much more memory its actors may take by growing.
fn share_spare_memory(router: &Router, bytes: u64) {
    let segments = router.routes.present().map(|device| device.dispatcher.lock().link().segment().clone());
    let segments: Vec<_> = segments.collect();
    let cpus = segments.iter().filter(|segment| !segment.shape().is_ring_kernel()).count() as u64;
    for segment in &segments {
        // A ring kernel ignores its share, which its CPU fallback inherits.
        let shares = cpus + u64::from(segment.shape().is_ring_kernel());
        segment.node().spare_bytes.store(bytes / shares, Relaxed);
    }
}

/// Describes the load that is shed at a level.
fn text(level: Level) -> Option<&'static str> {
    Some(match level {
        Level::Nothing => return None,
        Level::Sessions => "new sessions are refused",
        Level::Creation => "new sessions, and asks that would create actors, are refused",
        Level::Tells => "tells wait, and new sessions and asks that would create actors are refused",
        Level::Asks => "tells wait, and new sessions and all asks are refused",
    })
}
