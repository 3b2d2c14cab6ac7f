//! Records the incidents that delayed messages on a node. A slow ask is stored with the incidents that overlap it.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ringhold_actor::id::ActorId;
use ringhold_wire::wire::DeviceState;
use tokio::time::Instant;

use crate::device::condition::Condition;
use crate::messaging::Router;

/// The maximum numbers of incidents that are remembered, and that are stored with one ask.
const INCIDENTS_MAX: usize = 64;
pub(super) const NOTES_MAX: usize = 4;
/// The maximum length of an incident's description.
pub(super) const WHAT_BYTES_MAX: usize = 200;
/// A worker's batch or a checkpoint that takes this long is an incident.
const LONG: Duration = Duration::from_millis(50);
/// A gap this long between two samples means that the node was paused.
const LATE: Duration = Duration::from_millis(300);

/// The description of an incident.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Note {
    /// A sentence without its full stop. It names no actor, because every tenant may read it.
    pub what: Box<str>,
    /// The actor that a worker was running.
    pub actor: Option<ActorId>,
    /// `None` if the incident has no duration, or if its description already states one.
    pub lasted: Option<Duration>,
}

struct Incident {
    note: Note,
    from: Instant,
    until: Instant,
}

/// The node's recent incidents.
pub(super) struct Incidents {
    /// The incidents, ordered by when they were last seen.
    incidents: VecDeque<Incident>,
    /// The times of the last sample and of the one before it.
    now: Instant,
    before: Instant,
    /// The counts at the last sample: each device's restarts, and the node's takeovers.
    restarts: Vec<u32>,
    takeovers: u64,
}

impl Incidents {
    pub fn new(now: Instant) -> Incidents {
        Incidents { incidents: VecDeque::new(), now, before: now, restarts: Vec::new(), takeovers: 0 }
    }

    /// Samples the node, and records its current problems and the events since the last sample.
    pub fn sample(&mut self, router: &Router, now: Instant) {
        (self.before, self.now) = (self.now, now);
        if now - self.before >= LATE {
            self.lasts("The node's process was paused, or short of processor time");
        }
        if router.cluster.lease().is_some_and(|lease| !lease.holds()) {
            self.lasts("The node did not hold its lease, and let no message in or out");
        }
        if let Some(refuses) = router.shedder.refuses() {
            self.lasts(&format!("The node was shedding load ({refuses})"));
        }
        if router.moving.is_under_way() {
            self.lasts("The node held back messages for shards that were moving");
        }
        let takeovers = router.takeovers.load(Relaxed);
        if std::mem::replace(&mut self.takeovers, takeovers) < takeovers {
            self.happened("The node took over a device of another node", Duration::ZERO);
        }
        self.restarts.resize(router.devices().len(), 0);
        for device in router.routes.present() {
            self.sample_device(&device.name, usize::from(device.index), device.condition());
        }
    }

    fn sample_device(&mut self, name: &str, index: usize, condition: Condition) {
        let Condition { state, restarts, is_moving, busiest, checkpoint: (took, copying), checkpoint_failed } =
            condition;
        if self.restarts.get_mut(index).is_some_and(|before| std::mem::replace(before, restarts) < restarts) {
            self.happened(&format!("The host of device `{name}` ended, and another was started"), Duration::ZERO);
        }
        let was = match state {
            _ if is_moving => Some("moving shards, or editing actors"),
            DeviceState::Running => None,
            DeviceState::Starting => Some("starting"),
            DeviceState::Restarting => Some("restarting"),
            DeviceState::Stalled => Some("stalled"),
            DeviceState::Stopping | DeviceState::Stopped | DeviceState::Failed => Some("out of service"),
        };
        if let Some(was) = was {
            self.lasts(&format!("Device `{name}` was {was}"));
        }
        if let Some((busy, actor)) = busiest.filter(|(busy, _)| *busy >= LONG) {
            let what = format!("A worker of device `{name}` was busy with one batch of messages");
            self.record(&what, Some(actor), self.now.checked_sub(busy).unwrap_or(self.before), true);
        }
        if took >= LONG {
            let mut what = format!("A checkpoint of device `{name}` took {}", rounded(took));
            if copying >= LONG / 2 {
                what += &format!(", of which it waited {} for replicas", rounded(copying));
            }
            self.happened(&what, took);
        }
        if let Some(why) = checkpoint_failed {
            self.lasts(&format!("Device `{name}` could not commit a checkpoint ({why})"));
        }
    }

    /// Records a condition that holds now, and may have held since the last sample.
    fn lasts(&mut self, what: &str) {
        self.record(what, None, self.before, true);
    }

    /// Records an event that lasted `took` and has ended since the last sample.
    fn happened(&mut self, what: &str, took: Duration) {
        self.record(what, None, self.before.checked_sub(took).unwrap_or(self.before), false);
    }

    fn record(&mut self, what: &str, actor: Option<ActorId>, mut from: Instant, lasts: bool) {
        let end = (0..=WHAT_BYTES_MAX.min(what.len())).rfind(|end| what.is_char_boundary(*end));
        let what = &what[..end.unwrap_or(0)];
        let goes_on =
            |seen: &Incident| seen.until >= self.before && *seen.note.what == *what && seen.note.actor == actor;
        if let Some(seen) = self.incidents.iter().position(goes_on).and_then(|at| self.incidents.remove(at)) {
            from = from.min(seen.from);
        }
        if self.incidents.len() == INCIDENTS_MAX {
            self.incidents.pop_front();
        }
        let note = Note { what: what.into(), actor, lasted: lasts.then(|| self.now - from) };
        self.incidents.push_back(Incident { note, from, until: self.now });
    }

    /// Returns the incidents that overlap this interval the most.
    pub fn during(&self, from: Instant, until: Instant) -> Vec<Note> {
        let mut found: Vec<_> = self.incidents.iter().filter(|it| it.from < until && from < it.until).collect();
        found.sort_by_key(|it| std::cmp::Reverse(it.until.min(until) - it.from.max(from)));
        found.into_iter().take(NOTES_MAX).map(|it| it.note.clone()).collect()
    }
}

/// Formats a duration, rounded to the precision with which it is known.
pub(super) fn rounded(duration: Duration) -> String {
    match duration.as_millis() {
        ms @ ..1_000 => format!("{} ms", (ms + 5) / 10 * 10),
        _ => format!("{:.1} s", duration.as_secs_f64()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(100);

    #[test]
    fn an_ask_is_kept_with_what_happened_in_its_time() {
        let start = Instant::now();
        let mut incidents = Incidents::new(start);
        incidents.restarts = vec![0];
        for tick in 1..=100 {
            (incidents.before, incidents.now) = (incidents.now, start + TICK * tick);
            let condition = Condition {
                state: if (11..=30).contains(&tick) { DeviceState::Restarting } else { DeviceState::Running },
                restarts: u32::from(tick >= 11),
                is_moving: false,
                busiest: Some((LONG / 2, ActorId::default())),
                checkpoint: if tick == 70 { (TICK * 12, TICK * 9) } else { (LONG / 2, Duration::ZERO) },
                checkpoint_failed: None,
            };
            incidents.sample_device("cpu0", 0, condition);
        }
        let during = |from, until| -> Vec<_> {
            let notes = incidents.during(start + TICK * from, start + TICK * until);
            notes.into_iter().map(|note| (note.what.into_string(), note.lasted)).collect()
        };
        let restart = [
            ("Device `cpu0` was restarting".into(), Some(TICK * 20)),
            ("The host of device `cpu0` ended, and another was started".into(), None),
        ];
        assert_eq!(during(9, 31), restart);
        assert_eq!(during(35, 50), []);
        let checkpoint = "A checkpoint of device `cpu0` took 1.2 s, of which it waited 900 ms for replicas";
        assert_eq!(during(60, 65), [(checkpoint.into(), None)]);
    }
}
