//! Collects the full quotas of all nodes for the dispatchers, and explains them to clients and operators.

use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::message::Header;
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::state::Consumer;
use ringhold_cluster::state::State;
use ringhold_wire::frame::{DELAYED, FULL_LETTERS};
use ringhold_wire::tls::DEFAULT_TENANT;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Router;
use super::session::Session;
use crate::device::Device;
use crate::device::dispatcher::{Dispatcher, Holds, RESERVE_BYTES};
use crate::membership::quotas::{ANNOUNCE_INTERVAL, Backlog, FullQuota};

const EVENTS_REMEDY: &str = "Run or delete that consumer, or raise `event_bytes` with `ringhold cluster settings`";
/// A warning that comes and goes is logged again only after this time.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Follows the quotas of one node.
#[derive(Default)]
pub(super) struct QuotaWatch {
    holds: Arc<Holds>,
    /// The node's own full quotas as the others were last told, and when that was.
    announced: Vec<FullQuota>,
    announced_at: Option<Instant>,
    calls: JoinSet<()>,
    logged: Vec<(String, Instant)>,
}

impl QuotaWatch {
    /// Call it regularly.
    pub fn poll(&mut self, router: &Router, state: &State) {
        let own = router.own_full_quotas();
        self.announce(router, state, &own);
        let all = [own, router.cluster.full_quotas_elsewhere()].concat();
        let has_changed = !self.holds.quotas().eq(&all);
        if has_changed {
            self.holds = Arc::new(Holds::new(all, &router.registry, router.letters.shared_types()));
        }
        let mut awaits_consumers = false;
        for device in router.routes.present() {
            let mut dispatcher = device.dispatcher.lock();
            dispatcher.follow_holds(&self.holds);
            awaits_consumers |= dispatcher.events().awaits_consumers();
        }
        if has_changed {
            // If each waiting client noticed on its own, the same one could refill the quota first every time.
            router.room.notify_waiters();
        }
        router.shedder.await_consumers(awaits_consumers);
        self.logged.retain(|(_, at)| at.elapsed() < LOG_INTERVAL);
        for warning in router.quota_warnings() {
            if self.logged.iter().all(|(logged, _)| *logged != warning) {
                tracing::warn!("{warning}");
                self.logged.push((warning, Instant::now()));
            }
        }
    }

    fn announce(&mut self, router: &Router, state: &State, own: &[FullQuota]) {
        while self.calls.try_join_next().is_some() {}
        let is_due = !own.is_empty() && self.announced_at.is_none_or(|at| at.elapsed() >= ANNOUNCE_INTERVAL);
        if !is_due && self.announced == own {
            return;
        }
        self.announced = own.to_vec();
        self.announced_at = Some(Instant::now());
        for &node in state.nodes.keys().filter(|node| **node != router.cluster.number()) {
            let cluster = router.cluster.clone();
            let quotas = own.to_vec();
            self.calls.spawn(async move { cluster.announce_quotas(node, quotas).await });
        }
    }
}

impl Router {
    fn own_full_quotas(&self) -> Vec<FullQuota> {
        self.routes.present().flat_map(|device| device.dispatcher.lock().full_quotas(device.number)).collect()
    }

    /// Describes each full quota of the node's devices, and each paused device.
    pub(crate) fn quota_warnings(&self) -> Vec<String> {
        self.quota_warnings_of(None)
    }

    /// Returns the age of a consumer's oldest unacknowledged event on this node.
    pub(crate) fn lag_us(&self, of: &Consumer) -> u64 {
        let now_us = self.network.wall_us();
        self.routes.present().map(|device| device.dispatcher.lock().events().lag_us(of, now_us)).max().unwrap_or(0)
    }

    /// Like [`Router::quota_warnings`], optionally for one tenant.
    pub(crate) fn quota_warnings_of(&self, only: Option<Tenant>) -> Vec<String> {
        let mut warnings = Vec::new();
        for device in self.routes.present() {
            let dispatcher = device.dispatcher.lock();
            let quotas = dispatcher.full_quotas(device.number);
            let is_paused = dispatcher.is_paused();
            drop(dispatcher);
            let shown = quotas.iter().filter(|quota| only.is_none_or(|only| only.0 == quota.tenant));
            warnings.extend(shown.map(|quota| self.warning(quota)));
            warnings.extend(is_paused.then(|| self.pause_text(device)));
        }
        warnings
    }

    /// Explains why the node cannot become idle, if a device is paused.
    pub(crate) fn explain_pause(&self) -> Option<String> {
        let is_paused = self.routes.present().any(|device| device.dispatcher.lock().is_paused());
        is_paused.then(|| self.quota_warnings().join("; "))
    }

    /// Describes a full quota of events anywhere in the cluster.
    pub(crate) fn explain_full_events(&self) -> Option<String> {
        let mut all = self.own_full_quotas().into_iter().chain(self.cluster.full_quotas_elsewhere());
        all.find(|quota| matches!(quota.backlog, Backlog::Events { .. })).map(|quota| self.warning(&quota))
    }

    fn warning(&self, quota: &FullQuota) -> String {
        let state = self.cluster.state();
        let named = state.tenants().into_iter().find(|named| named.number == quota.tenant);
        let tenant = named.map_or(DEFAULT_TENANT.into(), |named| named.name);
        let place = match self.routes.place_of(quota.device) {
            Some(place) => format!("`{}` of node `{}`", self.devices()[place].name, self.name.name),
            None => quota.device.to_string(),
        };
        let place = format!("exceed their quota on device {place}");
        match &quota.backlog {
            Backlog::Letters { .. } => format!(
                "the dead letters of tenant `{tenant}` {place}, so tells and timers wait: retry or drop them with `ringhold \
                 deadletter`, or raise `dead_letter_bytes` with `ringhold cluster settings`"
            ),
            Backlog::Events { type_name, consumer } => format!(
                "the events of tenant `{tenant}` {place}, so messages and timers wait: the consumer `{consumer}` of `{type_name}` \
                 lags. {EVENTS_REMEDY}"
            ),
        }
    }

    fn pause_text(&self, device: &Device) -> String {
        format!(
            "device `{}` of node `{}` runs no handlers, because its actors have produced {} MiB of events or dead letters beyond \
             their quota",
            device.name,
            self.name.name,
            RESERVE_BYTES >> 20
        )
    }

    /// Tells a client that its message waits for a quota, and returns whether it does.
    pub(super) fn report_quota(
        &self,
        session: &Session,
        device: &Device,
        dispatcher: &Dispatcher,
        header: &Header,
    ) -> bool {
        let held_by = dispatcher.holds().cause_for(header, false);
        let lags = |tenant: u8, type_name: &str, consumer: &str| {
            let consumer = if tenant == session.tenant().0 {
                format!("the consumer `{consumer}` of `{type_name}`")
            } else {
                "a consumer of the tenant that owns the shared actors".into()
            };
            format!("Messages wait because events exceed their quota: {consumer} lags. {EVENTS_REMEDY}")
        };
        if dispatcher.waits_for_letters(header)
            || held_by.is_some_and(|of| matches!(of.backlog, Backlog::Letters { .. }))
        {
            session.report_delay(header, FULL_LETTERS, || Some(String::new()));
        } else if let Some(FullQuota { tenant, backlog: Backlog::Events { type_name, consumer }, .. }) = held_by {
            session.report_delay(header, DELAYED, || Some(lags(*tenant, type_name, consumer)));
        } else if dispatcher.waits_for_events(header) {
            // There is no such consumer if the events only wait for their checkpoint.
            let slowest = || dispatcher.events().slowest_consumer(header.to().type_id);
            session.report_delay(header, DELAYED, || slowest().map(|of| lags(of.tenant, &of.type_name, &of.name)));
        } else if dispatcher.is_paused() {
            let text = || format!("Messages wait because {}: see `ringhold health`", self.pause_text(device));
            session.report_delay(header, DELAYED, || Some(text()));
        } else {
            return false;
        }
        true
    }
}
