//! Enforces the quotas of tenants on a node.
//!
//! A quota applies to the whole cluster, and each node enforces a part that is proportional to the shards it owns. A
//! device refuses to create actors beyond its part. After each frame that exceeds the rate quota, the node stops
//! reading from that tenant's clients for a while. Their messages wait in the network, behind the messages of all other
//! tenants.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_actor::outbox::SHARDS;
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::state::{self, Quota};
use ringhold_kernels::segment::Segment;
use ringhold_wire::wire::TenantUse;
use tokio::time::{Instant, sleep};

use super::routes::Routes;

/// How far a tenant may run ahead of its rate before it is slowed down. Without this slack, each of many small frames
/// would incur the minimum sleep of a millisecond.
const AHEAD_MAX: Duration = Duration::from_millis(10);
/// The maximum time that a client waits before the node checks the quota again.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
const SECOND: Duration = Duration::from_secs(1);

/// The quotas and usage on this node of all tenants except the default one.
#[derive(Default)]
pub struct Tenants(Mutex<Vec<TenantState>>);

struct TenantState {
    number: u8,
    name: String,
    quota: Quota,
    rate: Rate,
    /// The segments of the node's devices.
    segments: Vec<Arc<Segment>>,
}

impl Tenants {
    /// Divides the tenants' quotas among the devices, in proportion to the shards that each device currently owns.
    pub(crate) fn share_quotas(&self, agreed: Vec<state::Tenant>, routes: &Routes) {
        let mut known = self.0.lock();
        if agreed.is_empty() && known.is_empty() {
            return;
        }
        let (mut segments, mut shards) = (Vec::new(), 0);
        for device in routes.present() {
            let owned = routes.shards().owned_by(device.index).len();
            shards += owned;
            let mut dispatcher = device.dispatcher.lock();
            let segment = dispatcher.link().segment();
            for state::Tenant { number, quota, .. } in &agreed {
                segment.limit_tenant(Tenant(*number), part(quota.actors, owned), part(quota.memory_bytes, owned));
            }
            segments.push(segment.clone());
        }
        let now = Instant::now();
        *known = agreed
            .into_iter()
            .map(|state::Tenant { number, name, quota }| {
                let before = known.iter_mut().find(|before| before.number == number);
                let mut rate =
                    before.map_or_else(|| Rate::new(now), |of| std::mem::replace(&mut of.rate, Rate::new(now)));
                rate.per_s = quota.messages_per_s.map(|all| all as f64 * shards as f64 / SHARDS as f64);
                TenantState { number, name, quota, rate, segments: segments.clone() }
            })
            .collect();
    }

    /// Counts the `messages` that a client of this tenant has just sent, and waits until the client may send more.
    pub(crate) async fn pace(&self, tenant: Tenant, messages: u64) {
        let ahead = |messages| {
            let mut known = self.0.lock();
            let of = known.iter_mut().find(|known| known.number == tenant.0);
            of.map_or(Duration::ZERO, |of| of.rate.take(Instant::now(), messages))
        };
        let mut wait = ahead(messages);
        while wait > AHEAD_MAX {
            sleep(wait.min(LOOK_AGAIN)).await;
            wait = ahead(0);
        }
    }

    /// Returns each tenant's usage.
    pub(crate) fn uses(&self) -> Vec<(u8, TenantUse)> {
        let mut known = self.0.lock();
        let uses = known.iter_mut().map(|of| {
            let [actors, memory_bytes] = of.has();
            (of.number, TenantUse { actors, memory_bytes, messages_per_s: of.rate.per_second(Instant::now()) })
        });
        uses.collect()
    }

    /// Returns the error text for a client whose message would have created an actor beyond its tenant's quota.
    pub(crate) fn over_quota(&self, tenant: Tenant) -> String {
        let known = self.0.lock();
        let Some(of) = known.iter().find(|known| known.number == tenant.0) else { return String::new() };
        let ([actors, bytes], [actors_max, bytes_max]) = (of.has(), of.may_have());
        let is_part = |all: Option<u64>, here| if all == Some(here) { "" } else { " on this node" };
        // Report the quota that is closer to exhaustion. It may not be fully used, because a large actor may not fit in
        // the remainder.
        let is_closer = u128::from(actors) * u128::from(bytes_max) >= u128::from(bytes) * u128::from(actors_max);
        match of.quota.actors.is_some() && is_closer {
            true => format!(
                "tenant `{}` has {actors} of {actors_max} actors{}",
                of.name,
                is_part(of.quota.actors, actors_max)
            ),
            false => format!(
                "the actors of tenant `{}` take {bytes} of {bytes_max} bytes{}",
                of.name,
                is_part(of.quota.memory_bytes, bytes_max)
            ),
        }
    }
}

impl TenantState {
    fn sums(&self, each: impl Fn(&ringhold_kernels::segment::OfTenant) -> [u64; 2]) -> [u64; 2] {
        let of = self.segments.iter().map(|segment| each(&segment.tenants().of[usize::from(self.number)]));
        of.fold([0, 0], |[a, b], [more_a, more_b]| [a.saturating_add(more_a), b.saturating_add(more_b)])
    }

    /// Returns the number of the tenant's actors on this node, and their memory usage.
    fn has(&self) -> [u64; 2] {
        self.sums(|of| of.has())
    }

    fn may_have(&self) -> [u64; 2] {
        self.sums(|of| of.may_have())
    }
}

/// Limits and measures the message rate of a tenant's clients.
struct Rate {
    /// The allowed messages per second. `None` means unlimited.
    per_s: Option<f64>,
    /// The number of messages in excess of the rate, as of `at`.
    ahead: f64,
    at: Instant,
    /// The start of the current window of about a second, the messages counted in it, and the rate in the previous
    /// window.
    since: Instant,
    counted: u64,
    before: u64,
}

impl Rate {
    fn new(now: Instant) -> Rate {
        Rate { per_s: None, ahead: 0.0, at: now, since: now, counted: 0, before: 0 }
    }

    /// Counts messages, and returns how far ahead of the rate the tenant is.
    fn take(&mut self, now: Instant, messages: u64) -> Duration {
        self.per_second(now);
        self.counted += messages;
        let passed = now.saturating_duration_since(self.at).as_secs_f64();
        self.at = now;
        let Some(per_s) = self.per_s else {
            self.ahead = 0.0;
            return Duration::ZERO;
        };
        self.ahead = (self.ahead - passed * per_s).max(0.0) + messages as f64;
        match self.ahead {
            0.0 => Duration::ZERO,
            ahead => Duration::try_from_secs_f64(ahead / per_s).unwrap_or(Duration::MAX),
        }
    }

    fn per_second(&mut self, now: Instant) -> u64 {
        let passed = now.saturating_duration_since(self.since);
        if passed >= SECOND {
            // The window is longer than a second if the rate was not read for a while.
            self.before = (self.counted as f64 / passed.as_secs_f64()).round() as u64;
            (self.since, self.counted) = (now, 0);
        }
        self.before
    }
}

/// Returns the part of a quota that corresponds to this number of shards.
pub(crate) fn part(quota: Option<u64>, shards: usize) -> u64 {
    quota.map_or(u64::MAX, |all| (u128::from(all) * shards as u128).div_ceil(SHARDS as u128) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_is_held_to_its_rate_over_time_and_not_in_bursts() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut rate = Rate::new(start);
        assert_eq!(rate.take(start, 1 << 40), Duration::ZERO, "no quota");
        rate.per_s = Some(1_000.0);
        assert_eq!(rate.take(start, 5), Duration::from_millis(5));
        assert_eq!(rate.take(at(3), 100), Duration::from_millis(102));
        assert_eq!(rate.take(at(53), 0), Duration::from_millis(52));
        assert_eq!(rate.take(at(10_000), 0), Duration::ZERO, "what was not used is not saved up");
        rate.per_s = Some(0.0);
        assert_eq!(rate.take(at(10_000), 1), Duration::MAX);
        assert_eq!(rate.take(at(10_000), 0), Duration::MAX);
    }

    #[test]
    fn each_device_has_its_part_of_a_quota() {
        assert_eq!((part(None, 7), part(Some(10), 0), part(Some(10), SHARDS)), (u64::MAX, 0, 10));
        assert_eq!((part(Some(10), 1), part(Some(u64::MAX), SHARDS / 2)), (1, 1 << 63));
    }
}
