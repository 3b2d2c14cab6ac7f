//! Maps a device's own clock to the host's time. This module only makes the decisions.
//!
//! It is a state machine with no clock, thread or device in it. Its driver ([`crate::ring_kernel::clock_host`]) asks the device for its time
//! and passes the sample to [`ClockMap::step`], which occasionally returns a new [`Mapping`].
//!
//! **One sample** is a host time, a device time, and a host time again. The device read its clock somewhere between the two host
//! times. So the offset is measured from their midpoint, and is wrong by at most half the round trip, however asymmetric the two
//! directions were (Cristian, "Probabilistic clock synchronization", 1989). Out of every few samples, the one with the shortest
//! round trip is kept, as in NTP's clock filter (RFC 5905, section 10).
//!
//! **The fit** is a least-squares line through the kept samples, which are weighted by how tight they are and centred on their
//! mean. Its error is a bound, not an estimate. At a sample, the line is off by at most half the sample's round trip plus the
//! sample's distance from the line. For the tightest sample, that is half the shortest round trip plus the fit's residual. The
//! slope is a weighted sum of the samples' offsets, so it is off by at most the same sum of their half round trips. All this
//! holds while the drift is steady, and within [`Options::drift_max_ppb`] of the *assumed drift*, which is zero at first.
//!
//! **A sample that contradicts the fit** disproves that assumption: a clock was stepped, or changed its rate. All earlier samples
//! are then discarded. If the mapping in use is certainly off by more than [`Options::pause_ns`], the device must stop reporting
//! the time ([`Effect::Pause`]) until there is a new mapping ([`Effect::Resume`]).
//!
//! **A large, steady drift** would contradict every new fit. A virtual machine's clock can be off by several percent, and so can one
//! that is being corrected. So a *trend* outlasts the discarded samples, and corrects the assumed drift for the next fit.
//!
//! **An idle device** may have no kernel that could be sampled. Afterwards an old mapping is replaced before it is used again
//! ([`ClockMap::resume`]), because the clocks have drifted, or the machine has slept.
//!
//! **Mapped time never runs backwards** unless the device's clock does. A mapping that is slightly off is *slewed* rather than
//! stepped: it converges on the true time gradually. A mapping that was far off is corrected at once if that moves time forward.
//! Otherwise it stands still until time has caught up with the latest time that it has reported ([`Mapping::floor_ns`]). If the
//! device's clock itself runs backwards, mapped time may follow it until the next sample. After that it is later than any time
//! reported before.

mod fit;
#[cfg(test)]
mod tests;
mod trend;

use std::collections::VecDeque;

use fit::{Fit, Point};
use trend::{Slopes, Trend};

/// One second, in nanoseconds; also one, in parts per billion.
const BILLION: i128 = 1_000_000_000;
/// No clock reaches this time before the year 2116. A sample that does is refused.
const TIME_MAX_NS: u64 = 1 << 62;

/// The largest drift that is followed. Linux lets the rate of its clock be changed by 10 %.
const DRIFT_LIMIT: f64 = 0.125;

/// The parameters for computing and checking a mapping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// A sample with a longer round trip is discarded, except while there is no mapping: then any sample is better than none.
    pub round_trip_max_ns: u64,
    /// Out of this many samples, the tightest is kept.
    pub filter_samples: u32,
    /// How many kept samples the fit uses.
    pub window: usize,
    /// The largest difference between the true drift and the assumed one.
    pub drift_max_ppb: u64,
    /// The device is paused when its mapping is certainly off by more than this.
    pub pause_ns: u64,
    /// The fastest rate at which a mapping is slewed.
    pub slew_max_ppb: u64,
    /// The time over which a mapping's error is slewed away, if [`Options::slew_max_ppb`] allows.
    pub slew_over_ns: u64,
    /// The longest time that a device takes to adopt a new mapping.
    pub adopt_ns: u64,
    /// The resolution of the device's clock.
    pub device_tick_ns: u64,
    /// The longest interval between two samples. The first intervals are shorter.
    pub sample_interval_ns: u64,
}

impl Options {
    /// Returns the age of a mapping beyond which an idle device does not resume with it. A running device gets two in this time.
    pub fn age_max_ns(&self) -> u64 {
        2 * u64::from(self.filter_samples) * self.sample_interval_ns
    }
}

impl Default for Options {
    fn default() -> Options {
        Options {
            round_trip_max_ns: 1_000_000,
            filter_samples: 8,
            window: 32,
            drift_max_ppb: 500_000,
            pause_ns: 100_000,
            slew_max_ppb: 500_000,
            slew_over_ns: 1_000_000_000,
            adopt_ns: 10_000_000,
            device_tick_ns: 1,
            sample_interval_ns: 32_000_000,
        }
    }
}

/// The first interval between two samples. It doubles with every sample that is kept.
const SAMPLE_INTERVAL_MIN_NS: u64 = 1_000_000;

/// A device time that was read between two host times. The host's clock may jump, but not backwards within one sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// The host's time before the request.
    pub before_ns: u64,
    /// The device's time.
    pub device_ns: u64,
    /// The host's time after the reply.
    pub after_ns: u64,
}

/// The outcome of a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants' documentation describes their fields")]
pub enum Effect {
    /// The device may report the time, using this mapping.
    Resume(Mapping),
    /// The device continues with this mapping, which it adopts within [`Options::adopt_ns`].
    Update(Mapping),
    /// The device must not report the time: its mapping is off by at least this much.
    Pause { off_by_ns: u64 },
}

/// A line from device time to host time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mapping {
    /// The device time at which the mapping was made.
    pub reference_ns: u64,
    /// Host time minus device time at the reference.
    pub offset_ns: i64,
    /// The rate at which the offset grows. It is positive if the mapping speeds the device's clock up.
    pub rate_ppb: i64,
    /// The mapping never reports a time before this.
    pub floor_ns: u64,
    /// How far the line may be off at the reference.
    pub error_ns: u64,
    /// How fast that error grows with the distance from the reference.
    pub error_ppb: u64,
    /// The estimated rate at which the true offset grows: `rate_ppb` without slewing.
    pub drift_ppb: i64,
}

impl Mapping {
    /// Converts a device time to host time.
    pub fn host_ns(&self, device_ns: u64) -> u64 {
        self.line_ns(device_ns).clamp(self.floor_ns as i128, u64::MAX as i128) as u64
    }

    /// Returns how far [`Mapping::host_ns`] may be off at a device time.
    pub fn error_at_ns(&self, device_ns: u64) -> u64 {
        let line = self.line_ns(device_ns);
        let distance = device_ns.abs_diff(self.reference_ns) as i128;
        let grown = (distance * self.error_ppb as i128).unsigned_abs().div_ceil(BILLION as u128) as i128;
        let held = (self.floor_ns as i128 - line).max(0);
        // The extra nanosecond covers the rounding of the line.
        (self.error_ns as i128 + grown + held + 1).clamp(0, u64::MAX as i128) as u64
    }

    /// Returns host time minus device time at a host time.
    pub fn offset_at_ns(&self, host_ns: u64) -> i64 {
        self.offset_ns.saturating_add(self.grown(self.device_ns(host_ns)) as i64)
    }

    /// Converts a host time to device time.
    pub fn device_ns(&self, host_ns: u64) -> u64 {
        let since_ns = host_ns as i128 - self.line_ns(self.reference_ns);
        let on_device_ns = since_ns * BILLION / (BILLION + self.rate_ppb as i128).max(1);
        (self.reference_ns as i128 + on_device_ns).clamp(0, u64::MAX as i128) as u64
    }

    fn line_ns(&self, device_ns: u64) -> i128 {
        device_ns as i128 + self.offset_ns as i128 + self.grown(device_ns)
    }

    fn grown(&self, device_ns: u64) -> i128 {
        (device_ns as i128 - self.reference_ns as i128) * self.rate_ppb as i128 / BILLION
    }
}

/// Estimates the mapping of a device's clock from samples.
#[derive(Debug)]
pub struct ClockMap {
    options: Options,
    state: State,
    /// The tightest sample since one was last kept, and how many samples were taken since then.
    tightest: Option<Point>,
    taken: u32,
    kept: VecDeque<Point>,
    fit: Fit,
    trend: Trend,
    /// The slopes that a fit may have: those around the assumed drift.
    slopes: Slopes,
    /// The mapping that was returned last.
    mapping: Option<Mapping>,
    /// The host's time of that.
    issued_ns: u64,
    /// The last valid sample.
    last: Option<Sample>,
    /// No mapping may report a time before this, because an earlier mapping may already have reported it.
    reported_ns: u64,
    figures: Figures,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// There is no usable mapping.
    Calibrating,
    Running,
}

/// Counters since the map was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Samples taken into account.
    pub samples: u64,
    /// Samples that were discarded because their round trip was too long or their times were invalid.
    pub refused: u64,
    /// How often all earlier samples were discarded because a new one contradicted them.
    pub contradictions: u64,
    /// How often the device was paused for that reason.
    pub pauses: u64,
}

impl ClockMap {
    /// # Panics
    /// If drift and slew together could exceed 1,000 ppm. The floor of a mapping relies on that limit.
    pub fn new(options: Options) -> ClockMap {
        assert!(options.drift_max_ppb + options.slew_max_ppb <= 1_000_000, "a mapping bends by at most 1,000 ppm");
        assert!(options.filter_samples > 0 && options.window > 1 && options.slew_over_ns > 0);
        ClockMap {
            options,
            state: State::Calibrating,
            tightest: None,
            taken: 0,
            kept: VecDeque::new(),
            fit: Fit::default(),
            trend: Trend::default(),
            slopes: Slopes::around(0.0, options.drift_max_ppb as f64 / BILLION as f64),
            mapping: None,
            issued_ns: 0,
            last: None,
            reported_ns: 0,
            figures: Figures::default(),
        }
    }

    /// Returns the counters of samples and pauses.
    pub fn figures(&self) -> Figures {
        self.figures
    }

    /// Returns how long to wait before the next sample.
    pub fn sample_after_ns(&self) -> u64 {
        match self.state {
            State::Calibrating => 0,
            State::Running => (SAMPLE_INTERVAL_MIN_NS << self.kept.len().min(16)).min(self.options.sample_interval_ns),
        }
    }

    /// Processes a sample, and returns its effect.
    pub fn step(&mut self, sample: Sample) -> Option<Effect> {
        let Some(point) = self.point(&sample) else {
            self.figures.refused += 1;
            return None;
        };
        self.figures.samples += 1;
        self.trend.add(point);
        let effect = match self.state {
            State::Calibrating => self.calibrate(&sample, point),
            State::Running => self.run(&sample, point),
        };
        self.last = Some(sample);
        effect
    }

    /// Continues after the device has not read its clock since the host's time `suspended_ns`. Returns whether the mapping is too
    /// old, or the machine `has_slept`. The device must then not report the time until the next [`Effect::Resume`].
    pub fn resume(&mut self, suspended_ns: u64, now_ns: u64, has_slept: bool) -> bool {
        if !has_slept && now_ns.saturating_sub(self.issued_ns) <= self.options.age_max_ns() {
            return false;
        }
        if has_slept {
            self.trend = Trend::default();
        }
        self.raise_floor(suspended_ns);
        self.forget_samples();
        // The old mapping reports nothing more, so it must not raise the floor again.
        (self.state, self.mapping) = (State::Calibrating, None);
        true
    }

    fn forget_samples(&mut self) {
        self.kept.clear();
        self.begin_fit();
        (self.tightest, self.taken) = (None, 0);
    }

    /// Begins a fit without points. It keeps the previous slope, unless the trend disproves that.
    fn begin_fit(&mut self) {
        let (possible, mut slope) = (self.trend.slopes(), self.fit.slope);
        if !possible.contains(slope) {
            let usual = Slopes::around(0.0, self.drift_max());
            let is_usual = possible.intersect(usual).is_some();
            self.slopes = if is_usual { usual } else { Slopes::around(possible.middle(), self.drift_max()) };
            slope = self.slopes.clamp(possible.middle());
        }
        self.fit = Fit::with_slope(slope);
    }

    fn point(&self, sample: &Sample) -> Option<Point> {
        let Sample { before_ns, device_ns, after_ns } = *sample;
        let round_trip_ns = after_ns.checked_sub(before_ns)?;
        let loose = self.state == State::Running && round_trip_ns > self.options.round_trip_max_ns;
        if loose || after_ns >= TIME_MAX_NS || device_ns >= TIME_MAX_NS {
            return None;
        }
        Some(Point {
            device_ns: device_ns as i64,
            offset_ns: (before_ns + round_trip_ns / 2) as i64 - device_ns as i64,
            radius_ns: (round_trip_ns.div_ceil(2) + self.options.device_tick_ns.div_ceil(2)).max(1) as i64,
        })
    }

    /// Keeps the tightest of a few samples, and returns it once there have been enough.
    fn filter(&mut self, point: Point) -> Option<Point> {
        let tightest = self.tightest.get_or_insert(point);
        if point.radius_ns < tightest.radius_ns {
            *tightest = point;
        }
        self.taken += 1;
        if self.taken < self.options.filter_samples {
            return None;
        }
        self.taken = 0;
        self.tightest.take()
    }

    fn calibrate(&mut self, sample: &Sample, point: Point) -> Option<Effect> {
        self.raise_floor(sample.after_ns);
        if self.tightest.is_some_and(|other| point.excess(&other, DRIFT_LIMIT) > 0.0) {
            // A clock was stepped in the meantime, so the earlier samples are useless.
            (self.tightest, self.taken) = (None, 0);
        }
        let kept = self.filter(point)?;
        self.begin_fit();
        self.add_point(kept);
        self.state = State::Running;
        Some(Effect::Resume(self.issue_mapping(sample, self.fit.offset_at(point.device_ns), self.fit.drift_ppb())))
    }

    fn run(&mut self, sample: &Sample, point: Point) -> Option<Effect> {
        let contradiction = {
            let apart = (point.offset_ns - self.fit.offset_at(point.device_ns)).unsigned_abs() as f64;
            apart > point.radius_ns as f64 + self.fit.error_at(point.device_ns)
        };
        let mapping = self.mapping.expect("without one the state is another");
        let line_offset_ns = mapping.line_ns(sample.device_ns) - sample.device_ns as i128;
        let off_by_ns = (point.offset_ns as i128 - line_offset_ns).unsigned_abs() as u64;
        let off_by_ns = off_by_ns.saturating_sub(point.radius_ns as u64);
        let pause = off_by_ns > self.options.pause_ns;
        if contradiction || pause {
            self.figures.contradictions += 1;
            self.raise_floor(sample.after_ns);
            self.forget_samples();
        }
        if pause {
            self.figures.pauses += 1;
            self.state = State::Calibrating;
            // This is the first of the new samples.
            (self.tightest, self.taken) = (Some(point), 1);
            return Some(Effect::Pause { off_by_ns });
        }
        let kept = if contradiction { point } else { self.filter(point)? };
        self.add_point(kept);
        Some(Effect::Update(self.slew(sample, &mapping)))
    }

    fn add_point(&mut self, point: Point) {
        if self.kept.len() == self.options.window {
            self.kept.pop_front();
        }
        self.kept.push_back(point);
        self.fit = Fit::new(&self.kept, &self.fit, self.slopes);
    }

    /// Slews the mapping in use towards the true time.
    fn slew(&mut self, sample: &Sample, old: &Mapping) -> Mapping {
        let Options { slew_max_ppb, slew_over_ns, adopt_ns, .. } = self.options;
        let at = sample.device_ns;
        let offset_ns = (old.line_ns(at) - at as i128) as i64;
        let behind_ns = self.fit.offset_at(at as i64) - offset_ns;
        let slew_ppb = behind_ns as i128 * BILLION / slew_over_ns as i128;
        let slew_ppb = slew_ppb.clamp(-(slew_max_ppb as i128), slew_max_ppb as i128) as i64;
        let rate_ppb = self.fit.drift_ppb() + slew_ppb;
        // A flatter line starts high enough to stay above the old one until the device has adopted it. That is at most `adopt_ns`
        // after the sample's end, and meanwhile the device's clock may run up to a sixth faster. The extra two nanoseconds cover the
        // rounding of both lines.
        let until_ns = (sample.after_ns - sample.before_ns + adopt_ns) as i128 * 7 / 6;
        let flatter_ppb = (old.rate_ppb - rate_ppb).max(0) as i128;
        let lift_ns = flatter_ppb * until_ns / BILLION + 2;
        self.issue_mapping(sample, offset_ns + lift_ns as i64, rate_ppb)
    }

    /// Makes the mapping that has this offset at a sample's device time.
    fn issue_mapping(&mut self, sample: &Sample, offset_ns: i64, rate_ppb: i64) -> Mapping {
        let at = sample.device_ns as i64;
        let off_ns = (offset_ns - self.fit.offset_at(at)).unsigned_abs();
        let bent_ppb = (rate_ppb - self.fit.drift_ppb()).unsigned_abs();
        self.issued_ns = sample.after_ns;
        *self.mapping.insert(Mapping {
            reference_ns: sample.device_ns,
            offset_ns,
            rate_ppb,
            floor_ns: self.reported_ns,
            // A time that the device reads may be a tick old.
            error_ns: off_ns + self.fit.error_at(at).ceil() as u64 + self.options.device_tick_ns.div_ceil(2),
            error_ppb: bent_ppb + (self.fit.slope_error * BILLION as f64).ceil() as u64 + 1,
            drift_ppb: self.fit.drift_ppb(),
        })
    }

    /// Records the latest time that the mapping in use may have reported by the host's time `until_ns`, even if a clock was stepped
    /// since the previous sample.
    fn raise_floor(&mut self, until_ns: u64) {
        let (Some(mapping), Some(last)) = (&self.mapping, &self.last) else { return };
        // Assume that the device's clock ran as fast as it can until it was set back just now. Its drift and the mapping's rate
        // are each within 1,000 ppm of the assumed drift.
        let passed_ns = until_ns.saturating_sub(last.before_ns);
        self.reported_ns = self.reported_ns.max(mapping.host_ns(last.device_ns) + passed_ns + passed_ns / 400);
    }

    fn drift_max(&self) -> f64 {
        self.options.drift_max_ppb as f64 / BILLION as f64
    }
}
