//! Reports a node's state to systemd, if the node runs as a service of `Type=notify`: see sd_notify(3).
//!
//! | when | notification |
//! |---|---|
//! | each second, while the node is live, by the same check as `/live` | `WATCHDOG=1` |
//! | once clients are served, or the start has taken `START_PATIENCE` | `READY=1` |
//! | the node drains | `STOPPING=1`, and `EXTEND_TIMEOUT_USEC` for as long as that may take |
//! | the node's phase, or its reason for waiting, changes | `STATUS=` |
//!
//! A node may wait for other nodes that an operator starts later, one `systemctl start` after another. So a long
//! startup must neither block that command nor make systemd kill the node.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use ringhold_wire::wire::Verdict;
use sd_notify::{NotifyState, notify, watchdog_enabled};

use super::report::Reports;

/// The maximum time that `systemctl start` waits for a node to be up.
const START_PATIENCE: Duration = Duration::from_secs(10);
/// The interval between watchdog notifications, unless systemd requires a shorter one.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node needs to exit once it has drained.
const END_TIMEOUT: Duration = Duration::from_secs(15);

/// The phase of a node's life cycle.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Starts,
    Serves,
    /// The node is draining, for at most this long.
    Drains(Duration),
}

/// A handle to the node's service manager, if there is one. Notifications stop when the handle is dropped.
pub struct ServiceManager(Option<Sender<Phase>>);

impl ServiceManager {
    /// Starts reporting the node's state. Uses a dedicated thread, because the node's threads may hang.
    pub fn tell(reports: Arc<Reports>) -> ServiceManager {
        if std::env::var_os("NOTIFY_SOCKET").is_none() {
            return ServiceManager(None);
        }
        let (phases, heard) = mpsc::channel();
        let spawned = std::thread::Builder::new().name("systemd".into()).spawn(move || run(&reports, &heard));
        if let Err(why) = &spawned {
            tracing::warn!("cannot report the node's state to systemd: {why}");
        }
        ServiceManager(spawned.is_ok().then_some(phases))
    }

    pub fn serves(&self) {
        self.now(Phase::Serves);
    }

    pub fn drains(&self, limit: Duration) {
        self.now(Phase::Drains(limit));
    }

    fn now(&self, phase: Phase) {
        if let Some(phases) = &self.0 {
            // This fails only after the thread has panicked, which the panic itself reports.
            let _ = phases.send(phase);
        }
    }
}

fn run(reports: &Reports, phases: &Receiver<Phase>) {
    let (began, mut service, mut phase) = (Instant::now(), Service::default(), Phase::Starts);
    let every = watchdog_enabled().map_or(HEARTBEAT_INTERVAL, |limit| HEARTBEAT_INTERVAL.min(limit / 4));
    let mut failed = false;
    loop {
        let news = service.step(began.elapsed(), &phase, &reports.pulse.live(), reports.waits_for.text());
        let told = if news.is_empty() { Ok(()) } else { notify(&news) };
        if let Err(why) = &told
            && !failed
        {
            tracing::warn!("cannot report the node's state to systemd, retrying: {why}");
        }
        failed = told.is_err();
        match phases.recv_timeout(every) {
            Ok(next) => phase = next,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// The state last reported to systemd. This type does no I/O.
#[derive(Default)]
struct Service {
    phase: Phase,
    is_ready: bool,
    status: String,
}

impl Service {
    /// Returns the notifications to send now. `now` is the time since startup.
    fn step(&mut self, now: Duration, phase: &Phase, live: &Verdict, waits_for: String) -> Vec<NotifyState<'_>> {
        let mut news = Vec::new();
        if live.ok {
            news.push(NotifyState::Watchdog);
        }
        if !self.is_ready && (*phase == Phase::Serves || now >= START_PATIENCE) {
            self.is_ready = true;
            news.push(NotifyState::Ready);
        }
        if let Phase::Drains(limit) = phase
            && self.phase != *phase
        {
            let limit_us = u32::try_from((*limit + END_TIMEOUT).as_micros()).unwrap_or(u32::MAX);
            news.extend([NotifyState::Stopping, NotifyState::ExtendTimeoutUsec(limit_us)]);
        }
        self.phase.clone_from(phase);
        let status = match phase {
            _ if !live.ok => format!("hangs: {}", live.reasons.join("; ")),
            Phase::Starts if waits_for.is_empty() => "starting".into(),
            Phase::Starts => format!("starting: {waits_for}"),
            Phase::Serves => "serving clients".into(),
            Phase::Drains(_) => "draining: new messages are rejected".into(),
        };
        if self.status != status {
            self.status = status;
            news.push(NotifyState::Status(&self.status));
        }
        news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(service: &mut Service, now_s: u64, phase: &Phase, live: bool, waits_for: &str) -> Vec<String> {
        let reasons = if live { vec![] } else { vec!["its tasks have not run for 10 s".into()] };
        let live = Verdict { ok: live, reasons };
        let news = service.step(Duration::from_secs(now_s), phase, &live, waits_for.into());
        news.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_node_is_ready_once_it_serves_and_has_the_time_to_drain() {
        let mut service = Service::default();
        assert_eq!(told(&mut service, 0, &Phase::Starts, true, ""), ["WATCHDOG=1", "STATUS=starting"]);
        assert_eq!(told(&mut service, 1, &Phase::Starts, true, ""), ["WATCHDOG=1"]);
        let serves = ["WATCHDOG=1", "READY=1", "STATUS=serving clients"];
        assert_eq!(told(&mut service, 2, &Phase::Serves, true, ""), serves);
        assert_eq!(told(&mut service, 60, &Phase::Serves, true, ""), ["WATCHDOG=1"]);
        let drains = Phase::Drains(Duration::from_secs(30));
        let stops =
            ["WATCHDOG=1", "STOPPING=1", "EXTEND_TIMEOUT_USEC=45000000", "STATUS=draining: new messages are rejected"];
        assert_eq!(told(&mut service, 61, &drains, true, ""), stops);
        assert_eq!(told(&mut service, 62, &drains, true, ""), ["WATCHDOG=1"]);
    }

    #[test]
    fn a_node_that_waits_for_others_holds_up_no_command_that_starts_it() {
        let mut service = Service::default();
        let waits_for = "it waits for a quorum of the cluster's nodes";
        let status = format!("STATUS=starting: {waits_for}");
        assert_eq!(told(&mut service, 9, &Phase::Starts, true, waits_for), ["WATCHDOG=1", &status]);
        assert_eq!(told(&mut service, 10, &Phase::Starts, true, waits_for), ["WATCHDOG=1", "READY=1"]);
        assert_eq!(told(&mut service, 11, &Phase::Starts, true, waits_for), ["WATCHDOG=1"]);
        let serves = ["WATCHDOG=1", "STATUS=serving clients"];
        assert_eq!(told(&mut service, 99, &Phase::Serves, true, ""), serves);
    }

    #[test]
    fn the_watchdog_hears_nothing_of_a_node_that_hangs() {
        let mut service = Service::default();
        told(&mut service, 1, &Phase::Serves, true, "");
        let hangs = ["STATUS=hangs: its tasks have not run for 10 s"];
        assert_eq!(told(&mut service, 11, &Phase::Serves, false, ""), hangs);
        assert!(told(&mut service, 12, &Phase::Serves, false, "").is_empty());
        assert_eq!(told(&mut service, 13, &Phase::Serves, true, ""), ["WATCHDOG=1", "STATUS=serving clients"]);
    }
}
