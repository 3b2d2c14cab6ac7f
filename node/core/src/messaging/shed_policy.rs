//! Decides which load a node sheds when memory or capacity is short. The policy has no side effects.
//!
//! A full queue alone is not a shortage: with `queues.overflow = "block"` its clients simply wait. A shortage is a
//! condition that a short wait does not resolve:
//!
//! | resource | 100 % is |
//! |---|---|
//! | memory of the node and its hosts, beyond an empty node's | `limits.memory_bytes`, or else any cgroup limit |
//! | retained messages, once checkpoints have failed for [`SHORT_AFTER`] | `checkpoints.retained_bytes` |
//! | messages that wait for a device that has had no host for [`SHORT_AFTER`] | its ingress rings |
//!
//! The highest of these percentages is the *pressure*, which determines the shedding level. Each level includes the
//! previous ones:
//!
//! | begins at | ends below | effect |
//! |---|---|---|
//! | 80 % | 70 % | new sessions are refused |
//! | 85 % | 75 % | asks to actors that do not exist are refused |
//! | 90 % | 80 % | clients' tells wait |
//! | 95 % | 85 % | all asks are refused |
//!
//! Messages between actors, replies, and asks that a client resends are never shed.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::device::DeviceSignals;
use crate::runtime::memory::Limit;

/// The kind of load that is shed. Each level includes all previous levels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Level {
    #[default]
    Nothing = 0,
    Sessions = 1,
    Creation = 2,
    Tells = 3,
    Asks = 4,
}

impl Level {
    const ALL: [Level; 5] = [Level::Nothing, Level::Sessions, Level::Creation, Level::Tells, Level::Asks];

    pub fn from_u8(value: u8) -> Level {
        Level::ALL.get(usize::from(value)).copied().unwrap_or(Level::Asks)
    }

    /// Returns the pressure at which the level begins.
    pub(super) const fn begins_at_percent(self) -> u64 {
        match self {
            Level::Nothing => 0,
            Level::Sessions => 80,
            Level::Creation => 85,
            Level::Tells => 90,
            Level::Asks => 95,
        }
    }
}

/// How far the pressure must fall below the start of a level before the level ends.
const HYSTERESIS_PERCENT: u64 = 10;
/// A device that has had no host for this long is short of capacity, and one whose checkpoints have failed for this
/// long is short of memory. Most recover within a moment.
pub const SHORT_AFTER: Duration = Duration::from_secs(2);

/// The measurements that the policy decides on.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Signals {
    /// Bytes in use, and the limit, if there is one.
    pub memory: Option<(u64, Limit)>,
    pub devices: Vec<DeviceSignals>,
}

/// The usage of the node's scarcest resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pressure {
    pub percent: u64,
    /// A description of the resource. Empty if nothing is measured.
    pub why: String,
}

/// Decides which load is shed. See the module's documentation.
#[derive(Debug, Default)]
pub struct ShedPolicy {
    level: Level,
    /// Since when each device has had no host.
    down: BTreeMap<String, Duration>,
    /// Since when the checkpoints of each device have failed.
    failing: BTreeMap<String, Duration>,
}

impl ShedPolicy {
    /// Returns the shedding level from now on, and the pressure that causes it. `now` counts from any fixed point.
    pub fn step(&mut self, now: Duration, signals: &Signals) -> (Level, Pressure) {
        let pressure = self.pressure(now, signals);
        let reached = |level: &Level| pressure.percent >= level.begins_at_percent();
        let kept =
            |level: &Level| pressure.percent + HYSTERESIS_PERCENT >= level.begins_at_percent() && *level <= self.level;
        let highest = Level::ALL.into_iter().filter(|level| reached(level) || kept(level)).max();
        self.level = highest.unwrap_or_default();
        (self.level, pressure)
    }

    fn pressure(&mut self, now: Duration, signals: &Signals) -> Pressure {
        lasts(&mut self.down, now, signals, |device| !device.running);
        lasts(&mut self.failing, now, signals, |device| device.failing);
        let short = |since: &BTreeMap<String, Duration>, name: &String| {
            since.get(name).is_some_and(|since| now >= *since + SHORT_AFTER)
        };
        let mut found = Vec::new();
        if let Some((bytes, limit)) = signals.memory {
            let percent = percent(bytes, limit.bytes);
            found.push(Pressure {
                percent,
                why: format!("{percent} % of what {} leaves for actors and clients are in use", limit.set_by),
            });
        }
        for device in &signals.devices {
            let name = &device.name;
            if short(&self.failing, name) {
                let percent = percent(device.retained, device.retained_max);
                let why =
                    format!("device `{name}` makes no checkpoints, and {percent} % of checkpoints.retained_bytes wait");
                found.push(Pressure { percent, why });
            }
            if short(&self.down, name) {
                let percent = percent(device.waiting, device.room);
                let why =
                    format!("device `{name}` is not running, and its waiting messages fill {percent} % of its buffer");
                found.push(Pressure { percent, why });
            }
        }
        // Among equal pressures choose the first, so that the reported reason does not flip.
        found.into_iter().rev().max_by_key(|pressure| pressure.percent).unwrap_or_default()
    }
}

/// Tracks since when a condition has held for each device.
fn lasts(
    since: &mut BTreeMap<String, Duration>,
    now: Duration,
    signals: &Signals,
    is: impl Fn(&DeviceSignals) -> bool,
) {
    let so = || signals.devices.iter().filter(|device| is(device));
    since.retain(|name, _| so().any(|device| device.name == *name));
    for device in so() {
        since.entry(device.name.clone()).or_insert(now);
    }
}

fn percent(part: u64, whole: u64) -> u64 {
    part.saturating_mul(100).checked_div(whole).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::memory::SetBy;

    const HUNDRED: Limit = Limit { bytes: 100, set_by: SetBy::Cgroup };

    fn memory(percent: u64) -> Signals {
        Signals { memory: Some((percent, HUNDRED)), ..Signals::default() }
    }

    #[test]
    fn which_limit_is_near_is_said() {
        let (_, pressure) = ShedPolicy::default().step(at(0), &memory(81));
        assert_eq!(
            pressure.why,
            "81 % of what the memory limit of its container or unit leaves for actors and clients are in use"
        );
    }

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn load_is_shed_in_order_and_taken_again_only_once_there_is_some_room() {
        let mut shed = ShedPolicy::default();
        let mut level = |percent| shed.step(at(0), &memory(percent)).0;
        let rising = [(79, Level::Nothing), (80, Level::Sessions), (84, Level::Sessions), (85, Level::Creation)];
        let more =
            [(89, Level::Creation), (90, Level::Tells), (94, Level::Tells), (95, Level::Asks), (300, Level::Asks)];
        let falling = [(85, Level::Asks), (84, Level::Tells), (80, Level::Tells), (79, Level::Creation)];
        let less = [(75, Level::Creation), (74, Level::Sessions), (70, Level::Sessions), (69, Level::Nothing)];
        let again = [(79, Level::Nothing), (100, Level::Asks), (0, Level::Nothing)];
        for (percent, expected) in [&rising[..], &more, &falling, &less, &again].concat() {
            assert_eq!(level(percent), expected, "at {percent} %");
        }
    }

    #[test]
    fn full_queues_of_a_device_that_runs_are_no_shortage() {
        let full = DeviceSignals {
            name: "cpu0".into(),
            running: true,
            waiting: 16_384,
            room: 16_384,
            retained: 100,
            retained_max: 100,
            ..DeviceSignals::default()
        };
        let signals = |device: &DeviceSignals| Signals { memory: None, devices: vec![device.clone()] };
        let mut shed = ShedPolicy::default();
        for second in 0..100 {
            assert_eq!(shed.step(at(second * 1_000), &signals(&full)), (Level::Nothing, Pressure::default()));
        }
        let failing = DeviceSignals { failing: true, retained: 90, ..full.clone() };
        assert_eq!(shed.step(at(0), &signals(&failing)).0, Level::Nothing, "the next one may succeed in a moment");
        assert_eq!(shed.step(at(1_999), &signals(&failing)).0, Level::Nothing);
        let (level, pressure) = shed.step(at(2_000), &signals(&failing));
        assert_eq!((level, pressure.percent), (Level::Tells, 90));
        assert!(pressure.why.contains("`cpu0` makes no checkpoints, and 90 %"), "{}", pressure.why);
        assert_eq!(shed.step(at(2_100), &signals(&full)).0, Level::Nothing);
    }

    #[test]
    fn a_device_without_a_host_is_short_of_capacity_after_a_while() {
        let down = DeviceSignals { name: "cpu0".into(), waiting: 85, room: 100, ..DeviceSignals::default() };
        let up = DeviceSignals { running: true, ..down.clone() };
        let signals = |device: &DeviceSignals| Signals { memory: Some((10, HUNDRED)), devices: vec![device.clone()] };
        let mut shed = ShedPolicy::default();
        assert_eq!(shed.step(at(5_000), &signals(&down)).0, Level::Nothing);
        assert_eq!(shed.step(at(6_999), &signals(&down)).0, Level::Nothing);
        let (level, pressure) = shed.step(at(7_000), &signals(&down));
        assert_eq!(level, Level::Creation);
        assert!(pressure.why.contains("`cpu0` is not running") && pressure.why.contains("85 %"), "{}", pressure.why);
        assert_eq!(shed.step(at(7_100), &signals(&up)).0, Level::Nothing);
        // A new outage is timed from its own start.
        assert_eq!(shed.step(at(9_000), &signals(&down)).0, Level::Nothing);
    }

    #[test]
    fn the_fullest_decides() {
        let failing = |name: &str, retained| DeviceSignals {
            name: name.into(),
            running: true,
            failing: true,
            retained,
            retained_max: 100,
            ..DeviceSignals::default()
        };
        let devices = vec![failing("a", 81), failing("b", 96), failing("c", 96)];
        let (mut shed, signals) = (ShedPolicy::default(), Signals { memory: Some((50, HUNDRED)), devices });
        shed.step(at(0), &signals);
        let (level, pressure) = shed.step(SHORT_AFTER, &signals);
        assert_eq!(level, Level::Asks);
        assert!(pressure.why.contains("`b`"), "{}", pressure.why);
    }
}
