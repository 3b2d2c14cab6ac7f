//! Sheds load while the node is short of memory or capacity, and counts the refusals.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_kernels::message::{Header, Kind, Reason};
use ringhold_wire::wire::{ShedLevel, Shedding};
use tokio::time::{Instant, sleep};

use super::Router;
use super::shed_policy::{Level, Pressure, ShedPolicy, Signals};
use crate::device::table::DeviceTable;
use crate::runtime::memory::{self, Limit};

/// The interval at which the node measures its pressure.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The current shedding level, as decided by [`ShedPolicy`], and the counts of refusals.
#[derive(Default)]
pub struct LoadShedder {
    level: AtomicU8,
    now: Mutex<Pressure>,
    memory_left: Mutex<Option<u64>>,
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
    /// message.
    #[inline]
    pub fn pass(level: Level, header: &Header) -> Result<Header, Reason> {
        // A client could not repeat a broadcast that only some shards have refused.
        if level < Level::Creation || header.is(Kind::Every) {
            return Ok(*header);
        }
        if level >= if header.is(Kind::Tell) { Level::Tells } else { Level::Asks } {
            return Err(Reason::Overloaded);
        }
        // An inspect never creates an actor.
        Ok(if header.is(Kind::Inspect) { *header } else { header.creating_nothing() })
    }

    /// Counts a refused client message.
    pub fn count(&self, reason: Reason, header: &Header) {
        if reason == Reason::Overloaded {
            let count = if header.is(Kind::Tell) { &self.tells } else { &self.asks };
            count.fetch_add(1, Relaxed);
        }
    }

    /// If new sessions are being refused, counts the refusal and returns the reason.
    pub fn refuses_session(&self) -> Option<String> {
        (self.level() >= Level::Sessions).then(|| {
            self.sessions.fetch_add(1, Relaxed);
            self.now.lock().why.clone()
        })
    }

    /// Describes the load that is being shed and the reason, if any load is shed.
    pub fn describe(&self) -> Option<String> {
        let why = self.now.lock().why.clone();
        text(self.level()).map(|what| format!("{what}: {why}"))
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
        // The devices themselves refuse messages that would create an actor. Subtract the gateways' refusals to get
        // that count.
        let refused = devices.iter().filter_map(|d| d.gateway.lock().unhandled().get(&Reason::Overloaded).copied());
        let creations = refused.sum::<u64>().saturating_sub(tells + asks);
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

/// Updates the shedding level for as long as the node runs. Calls `looked` after each update.
pub(crate) async fn run(router: Arc<Router>, memory_max: Option<Limit>, looked: impl Fn()) {
    let (origin, mut shed, mut before) = (Instant::now(), ShedPolicy::default(), Level::Nothing);
    loop {
        let hosts = router.devices().iter().filter_map(|device| device.running_pid());
        let memory = memory_max.map(|max| max.without_empty_node(memory::in_use(hosts)));
        let sheds_from = |max: Limit| max.bytes / 100 * Level::Sessions.begins_at_percent();
        *router.shedder.memory_left.lock() = memory.map(|(used, max)| sheds_from(max).saturating_sub(used));
        for device in router.routes.present() {
            if let Some(used_percent) = device.memory_percent() {
                device.gateway.lock().watch_memory(used_percent);
            }
        }
        let state = router.cluster.state();
        // Removed tenants keep a quota of zero actors, which stops their messages that are still in flight.
        router.sessions.tenants().share_quotas([state.tenants(), state.removed_tenants()].concat(), &router.routes);
        router.maintain_idempotency_keys(&state);
        router.forget_removed_tenants(&state);
        router.maintain_letters(&state);
        router.follow_consumers(&state);
        let devices = router.routes.present().map(|device| device.signals()).collect();
        let (level, pressure) = shed.step(origin.elapsed(), &Signals { memory, devices });
        if level != before {
            match text(level) {
                Some(what) => tracing::warn!(percent = pressure.percent, "{what}: {}", pressure.why),
                None => tracing::info!(percent = pressure.percent, "load shedding has ended: nothing is refused"),
            }
            before = level;
        }
        *router.shedder.now.lock() = pressure;
        router.shedder.level.store(level as u8, Relaxed);
        looked();
        sleep(POLL_INTERVAL).await;
    }
}

/// Describes the load that is shed at a level.
fn text(level: Level) -> Option<&'static str> {
    Some(match level {
        Level::Nothing => return None,
        Level::Sessions => "new sessions are refused",
        Level::Creation => "new sessions, and messages that would create actors, are refused",
        Level::Tells => "new sessions, and tells from outside, are refused",
        Level::Asks => "everything from outside is refused",
    })
}
