//! Decides whether a node is live and ready and whether its devices are healthy, and reports the result over HTTP and
//! to clients.

mod backups;
mod consumers;
pub mod copies;
pub mod disks;
pub mod handlers;
pub mod http;
pub mod node;
pub mod report;
pub mod systemd;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use ringhold_cluster::jobs::Jobs;
use ringhold_wire::wire::{
    BreakerState, DeviceHealth, DeviceState, DeviceStatus, DeviceVerdict, Health, Severity, Verdict,
};

use report::Report;

/// The facts from which health is decided.
#[derive(Clone, Debug)]
pub struct Facts {
    pub draining: bool,
    /// Whether the node belongs to a cluster but does not hold its lease.
    pub no_lease: bool,
    /// How long ago the node's tasks last ran.
    pub loop_age: Duration,
    /// How long ago a storage thread last finished a job. Such jobs may have to wait for a disk.
    pub storage_age: Duration,
    pub devices: Vec<DeviceStatus>,
    /// The percentage of its actor memory that each device uses, by device name.
    pub memory: BTreeMap<String, u64>,
    /// Which load the node is shedding and why, if it is shedding any.
    pub shedding: Option<String>,
    /// The error that prevents dead letters from being written, if any.
    pub letters_failed: Option<String>,
    /// The replicas of this node's checkpoints that are missing on other nodes.
    pub copies_missing: Vec<String>,
    /// An explanation, if the node is a learner while the cluster has too few voters.
    pub vote_missing: Option<String>,
    /// The reason why the node cannot take part in consensus, if any.
    pub interrupted: Option<String>,
    /// Problems with the distribution of the cluster's shards. The node still serves its clients.
    pub spread: Vec<String>,
    /// An explanation and a remedy, if the node's certificate has expired.
    pub certificate_expired: Option<String>,
    /// A description of the clock skew to the other nodes, if it exceeds the limit.
    pub clock_differs: Option<String>,
    /// The damage that scrubbing has found and not repaired yet.
    pub damage: Vec<String>,
    /// Warnings that replies of `committed` types depend on a single disk, the nodes' handler code differs, backups fail, a quota
    /// is full, or a consumer lags.
    pub warnings: Vec<String>,
}

/// Tasks that have not run for this long count as hung.
const LOOP_TIMEOUT: Duration = Duration::from_secs(10);
/// A disk that has not responded for this long counts as hung.
const STORAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// A device counts as degraded above this clock error or this memory usage. A GPU's clock error is normally a few
/// microseconds.
const CLOCK_ERROR_MAX: Duration = Duration::from_millis(10);
const MEMORY_PERCENT_MAX: u64 = 90;

/// Decides whether the node is live. A node that is not live should be killed and restarted.
pub fn live(loop_age: Duration, storage_age: Duration) -> Verdict {
    let mut reasons = Vec::new();
    if loop_age >= LOOP_TIMEOUT {
        reasons.push(format!("the node's tasks have not run for {} s", loop_age.as_secs()));
    }
    if storage_age >= STORAGE_TIMEOUT {
        reasons.push(format!("the storage threads have not answered for {} s", storage_age.as_secs()));
    }
    Verdict { ok: reasons.is_empty(), reasons }
}

/// Reports the node's health, and whether it serves clients. Missing replicas and voters do not count against serving.
/// They do not affect how well this node answers, and when one node of a small cluster is down, all other nodes are
/// missing replicas.
pub fn report(facts: Facts) -> Report {
    let health = judge(&facts);
    let serving = judge(&Facts { copies_missing: Vec::new(), vote_missing: None, ..facts }).ready;
    Report { health, serving }
}

/// Decides the node's health.
fn judge(facts: &Facts) -> Health {
    let live = live(facts.loop_age, facts.storage_age);
    let devices: Vec<DeviceHealth> =
        facts.devices.iter().map(|status| device(status, facts.memory.get(&status.name).copied())).collect();
    let mut against = live.reasons.clone();
    if facts.draining {
        against.push("the node is draining".into());
    }
    if facts.no_lease {
        against.push("the node has no lease: it cannot reach the leader of its cluster, or there is none, and its actors are paused".into());
    }
    for device in devices.iter().filter(|device| device.verdict == DeviceVerdict::Down) {
        against.push(format!("device `{}`: {}", device.name, device.reason));
    }
    for (device, checkpoints) in facts.devices.iter().filter_map(|d| Some((d, d.checkpoints.as_ref()?))) {
        if let Some(why) = &checkpoints.failed {
            against.push(format!("device `{}` makes no checkpoints: {why}", device.name));
        }
    }
    against.extend(facts.shedding.clone());
    against.extend(facts.copies_missing.iter().cloned());
    against.extend(facts.vote_missing.clone());
    let interrupted = facts.interrupted.iter();
    against.extend(interrupted.map(|why| format!("the node cannot take part in consensus: {why}")));
    against.extend(facts.certificate_expired.clone());
    // These problems are reported, but the node is still ready.
    let degraded = devices.iter().filter(|device| device.verdict == DeviceVerdict::Degraded);
    let degraded = degraded.map(|device| format!("device `{}`: {}", device.name, device.reason));
    let letters = facts.letters_failed.iter().map(|why| format!("dead letters wait in memory: {why}"));
    let others = facts.spread.iter().chain(&facts.clock_differs).cloned();
    let damage = facts.damage.iter().map(|damage| (Severity::Damaged, format!("stored data is damaged: {damage}")));
    let degraded = degraded.chain(letters).chain(others).map(|why| (Severity::Degraded, why)).chain(damage);
    let warnings = facts.warnings.iter().map(|why| (Severity::Warning, why.clone()));
    let errors = against.into_iter().map(|why| (Severity::Error, why));
    Health::new(live, errors.chain(degraded).chain(warnings).collect(), devices)
}

/// Returns the reason why a running device is degraded, if any. `memory` is its memory usage in percent.
fn weakness(status: &DeviceStatus, memory: Option<u64>) -> Option<String> {
    if let Some(clock) = &status.clock {
        if clock.paused {
            return Some("its clock is being compared with the host's, and its actors are paused".into());
        }
        if clock.error_ns > CLOCK_ERROR_MAX.as_nanos() as u64 {
            return Some(format!("its time may be off by {} ms", clock.error_ns / 1_000_000));
        }
    }
    let full = memory.filter(|percent| *percent >= MEMORY_PERCENT_MAX)?;
    Some(format!("its actors use {full} % of its memory for actors"))
}

fn device(status: &DeviceStatus, memory: Option<u64>) -> DeviceHealth {
    let because = |what: &str| match status.detail.is_empty() {
        true => what.to_string(),
        false => format!("{what}: {}", status.detail),
    };
    let own = status.backends.first().filter(|own| own.breaker != BreakerState::Closed);
    let (verdict, reason) = match (status.state, own) {
        (DeviceState::Running, None) => match weakness(status, memory) {
            Some(reason) => (DeviceVerdict::Degraded, reason),
            None => (DeviceVerdict::Well, String::new()),
        },
        (DeviceState::Running, Some(own)) => {
            let how = if own.breaker == BreakerState::Trying { "is being tried again" } else { "is left alone" };
            (DeviceVerdict::Degraded, format!("it runs on {}; {} {how}: {}", status.backend, own.name, own.why))
        }
        (DeviceState::Starting, _) => (DeviceVerdict::Down, because("it is starting")),
        // The device's messages only wait during an edit. A client that may edit actors must not be able to take the
        // node out of service.
        (DeviceState::Restarting, _) if status.detail == crate::device::quiesce::QUIESCED_FOR_EDIT => {
            (DeviceVerdict::Degraded, status.detail.clone())
        }
        (DeviceState::Restarting, _) => (DeviceVerdict::Down, because("it is being restarted")),
        (DeviceState::Stalled, _) => (DeviceVerdict::Down, because("it is stalled")),
        (DeviceState::Stopping, _) => (DeviceVerdict::Down, because("it is stopping")),
        (DeviceState::Stopped, _) => (DeviceVerdict::Down, because("it has stopped")),
        (DeviceState::Failed, _) => (DeviceVerdict::Down, because("it has failed permanently")),
    };
    DeviceHealth { name: status.name.clone(), state: status.state, verdict, reason }
}

/// The heartbeat of the node's tasks and storage threads: when each was last seen working. A thread outside the node's
/// runtime reads it, so it uses the machine's clock.
#[derive(Debug)]
pub struct Pulse {
    origin: Instant,
    loop_ms: AtomicU64,
    storage_ms: AtomicU64,
}

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

impl Default for Pulse {
    fn default() -> Pulse {
        Pulse { origin: Instant::now(), loop_ms: AtomicU64::new(0), storage_ms: AtomicU64::new(0) }
    }
}

impl Pulse {
    fn now_ms(&self) -> u64 {
        self.origin.elapsed().as_millis() as u64
    }

    fn age(&self, at: &AtomicU64) -> Duration {
        Duration::from_millis(self.now_ms().saturating_sub(at.load(Relaxed)))
    }

    pub fn loop_age(&self) -> Duration {
        self.age(&self.loop_ms)
    }

    pub fn storage_age(&self) -> Duration {
        self.age(&self.storage_ms)
    }

    pub fn live(&self) -> Verdict {
        live(self.loop_age(), self.storage_age())
    }

    /// Updates the heartbeat for as long as the node runs.
    pub async fn beat(self: Arc<Pulse>, jobs: Arc<dyn Jobs>) {
        let mut job: Option<_> = None;
        loop {
            self.loop_ms.store(self.now_ms(), Relaxed);
            // Submit one job at a time, so that jobs do not pile up on an unresponsive disk.
            let running = job.get_or_insert_with(|| jobs.run(Box::new(|| ())));
            tokio::select! {
                biased;
                () = running => {
                    job = None;
                    self.storage_ms.store(self.now_ms(), Relaxed);
                    tokio::time::sleep(HEARTBEAT_INTERVAL).await;
                }
                () = tokio::time::sleep(HEARTBEAT_INTERVAL) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ringhold_wire::wire::{BackendStatus, CheckpointStatus};

    use super::*;

    fn device(name: &str, state: DeviceState, detail: &str) -> DeviceStatus {
        DeviceStatus { name: name.into(), state, detail: detail.into(), ..DeviceStatus::default() }
    }

    fn well() -> Facts {
        Facts {
            draining: false,
            no_lease: false,
            loop_age: Duration::from_secs(1),
            storage_age: Duration::from_secs(2),
            devices: vec![
                device("cpu0", DeviceState::Running, ""),
                device("cpu1", DeviceState::Running, "killed once"),
            ],
            memory: BTreeMap::new(),
            shedding: None,
            letters_failed: None,
            copies_missing: vec![],
            vote_missing: None,
            interrupted: None,
            spread: vec![],
            certificate_expired: None,
            clock_differs: None,
            damage: vec![],
            warnings: vec![],
        }
    }

    #[test]
    fn a_node_that_runs_is_live_and_ready() {
        let health = judge(&well());
        let yes = Verdict { ok: true, reasons: vec![] };
        assert_eq!((&health.live, &health.ready), (&yes, &yes));
        assert!(health.devices.iter().all(|d| d.verdict == DeviceVerdict::Well && d.reason.is_empty()));
    }

    #[test]
    fn a_node_whose_tasks_or_disk_stand_still_is_neither() {
        for (facts, why) in [
            (Facts { loop_age: LOOP_TIMEOUT, ..well() }, "the node's tasks have not run for 10 s"),
            (Facts { storage_age: STORAGE_TIMEOUT, ..well() }, "the storage threads have not answered for 30 s"),
        ] {
            let health = judge(&facts);
            let no = Verdict { ok: false, reasons: vec![why.into()] };
            assert_eq!((health.live, health.ready), (no.clone(), no));
        }
    }

    #[test]
    fn what_makes_a_node_not_ready_does_not_make_it_dead() {
        let failing = CheckpointStatus { failed: Some("no space is left".into()), ..CheckpointStatus::default() };
        let mut unsafe_device = device("cpu0", DeviceState::Running, "");
        unsafe_device.checkpoints = Some(failing);
        let stalled = device("cpu0", DeviceState::Restarting, "killed by signal 9");
        for (facts, why) in [
            (Facts { draining: true, ..well() }, "the node is draining"),
            (Facts { devices: vec![stalled], ..well() }, "device `cpu0`: it is being restarted: killed by signal 9"),
            (Facts { devices: vec![unsafe_device], ..well() }, "device `cpu0` makes no checkpoints: no space is left"),
            (Facts { shedding: Some("sheds tells".into()), ..well() }, "sheds tells"),
            (Facts { certificate_expired: Some("it has expired".into()), ..well() }, "it has expired"),
            (
                Facts { interrupted: Some("the disk is full".into()), ..well() },
                "the node cannot take part in consensus: the disk is full",
            ),
        ] {
            let health = judge(&facts);
            assert!(health.live.ok);
            assert_eq!(health.ready, Verdict { ok: false, reasons: vec![why.into()] });
        }
    }

    #[test]
    fn a_node_serves_though_copies_are_missing_which_it_is_not_ready_for() {
        let lacks = Facts { copies_missing: vec!["one copy is missing".into()], ..well() };
        let Report { health, serving } = report(lacks.clone());
        assert_eq!(health.ready, Verdict { ok: false, reasons: vec!["one copy is missing".into()] });
        assert_eq!(serving, Verdict { ok: true, reasons: vec![] });
        let serving = report(Facts { draining: true, ..lacks }).serving;
        assert_eq!(serving, Verdict { ok: false, reasons: vec!["the node is draining".into()] });
    }

    #[test]
    fn a_learner_that_should_vote_serves_but_is_not_ready() {
        let Report { health, serving } = report(Facts { vote_missing: Some("no vote".into()), ..well() });
        assert_eq!(health.ready, Verdict { ok: false, reasons: vec!["no vote".into()] });
        assert!(serving.ok);
    }

    #[test]
    fn a_node_is_ready_though_data_is_damaged_or_replies_depend_on_one_disk() {
        let health = judge(&Facts { damage: vec!["a bit".into()], warnings: vec!["one disk".into()], ..well() });
        let reasons = vec!["degraded: stored data is damaged: a bit".into(), "warning: one disk".into()];
        assert_eq!(health.ready, Verdict { ok: true, reasons });
    }

    #[test]
    fn a_node_is_ready_though_dead_letters_wait() {
        let health = judge(&Facts { letters_failed: Some("full".into()), ..well() });
        assert_eq!(
            health.ready,
            Verdict { ok: true, reasons: vec!["degraded: dead letters wait in memory: full".into()] }
        );
    }

    #[test]
    fn a_node_serves_though_it_has_too_many_shards_or_others_cannot_be_reached() {
        let Report { health, serving } = report(Facts { spread: vec!["too many".into()], ..well() });
        assert_eq!(health.ready, Verdict { ok: true, reasons: vec!["degraded: too many".into()] });
        assert!(serving.ok);
    }

    #[test]
    fn a_node_is_ready_though_a_device_runs_on_the_cpu_for_its_gpu() {
        let own =
            BackendStatus { name: "cuda:0".into(), breaker: BreakerState::Open, why: "Xid 79".into(), retry_ms: None };
        let mut fallen = device("cuda0", DeviceState::Running, "");
        (fallen.backend, fallen.backends) = ("cpu".into(), vec![own]);
        let health = judge(&Facts { devices: vec![fallen], ..well() });
        assert_eq!(health.devices[0].verdict, DeviceVerdict::Degraded);
        let why = "degraded: device `cuda0`: it runs on cpu; cuda:0 is left alone: Xid 79";
        assert_eq!(health.ready, Verdict { ok: true, reasons: vec![why.into()] });
    }

    #[test]
    fn a_device_is_degraded_by_its_clock_and_its_memory() {
        use ringhold_wire::wire::ClockStatus;
        let of = |clock: ClockStatus, memory: u64| {
            let mut device = device("cuda0", DeviceState::Running, "");
            device.clock = Some(clock);
            judge(&Facts { devices: vec![device], memory: [("cuda0".into(), memory)].into(), ..well() })
        };
        let error = |error_ns| ClockStatus { error_ns, ..ClockStatus::default() };
        assert_eq!(of(error(9_000_000), 89).devices[0].verdict, DeviceVerdict::Well);
        for (health, why) in [
            (of(error(25_000_000), 0), "its time may be off by 25 ms"),
            (of(error(0), 93), "its actors use 93 % of its memory for actors"),
            (of(ClockStatus { paused: true, ..error(0) }, 0), "its actors are paused"),
        ] {
            assert_eq!(health.devices[0].verdict, DeviceVerdict::Degraded);
            assert!(health.ready.ok && health.ready.reasons[0].contains(why), "{health:?}");
        }
    }

    #[test]
    fn of_all_states_only_a_running_device_is_well() {
        use DeviceState::*;
        for state in [Starting, Running, Stalled, Restarting, Stopping, Stopped, Failed] {
            let health = judge(&Facts { devices: vec![device("x", state, "")], ..well() });
            assert_eq!(health.ready.ok, state == Running, "{state:?}");
        }
    }

    /// Runs its first few jobs, and then hangs.
    struct Stuck(AtomicU64);

    impl Jobs for Stuck {
        fn rest(&self, _: Duration) {}

        fn run(&self, job: Box<dyn FnOnce() + Send>) -> ringhold_wire::network::BoxFuture<'static, ()> {
            let stuck = self.0.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_err();
            Box::pin(async move { if stuck { std::future::pending().await } else { job() } })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_disk_that_stops_answering_is_seen_while_the_tasks_go_on() {
        let pulse = Arc::new(Pulse::default());
        let beating = tokio::spawn(pulse.clone().beat(Arc::new(Stuck(AtomicU64::new(2)))));
        tokio::time::sleep(Duration::from_secs(5)).await;
        std::thread::sleep(Duration::from_millis(30));
        let stuck = pulse.storage_age();
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert!(pulse.loop_age() < stuck && pulse.storage_age() >= Duration::from_millis(30), "{pulse:?}");
        beating.abort();
    }
}
