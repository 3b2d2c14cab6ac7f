//! Tests of the clock map against simulated clocks.

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use super::*;

const SECOND: i128 = BILLION;

/// A host and a device, whose clocks are known to the nanosecond, and a reader of mapped time on the device.
struct World {
    random: ChaCha8Rng,
    /// True time since the world began.
    now: i128,
    host_origin: i128,
    device_origin: i128,
    device_ppb: i128,
    device_tick: i128,
    /// Round trips are shorter than this, except for occasional outliers.
    trip_max: u64,
    map: ClockMap,
    reader: Reader,
    /// The map does not know a large drift yet, so the error bounds do not hold even for a new mapping.
    is_learning: bool,
}

#[derive(Default)]
struct Reader {
    mapping: Option<Mapping>,
    /// A mapping that the device has not adopted yet, and when it will.
    next: Option<(Mapping, i128)>,
    told: u64,
    /// A clock was stepped and no mapping accounts for that yet, so the error bounds do not hold.
    stepped: bool,
    /// The stepped clock was the device's, and it went backwards.
    ran_back: bool,
}

impl World {
    fn new(seed: u64) -> World {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut below = |n: u64| random.next_u64() % n;
        let host_origin = 1_600_000_000 * SECOND + below(1 << 58) as i128;
        // The device counts from the epoch, from when it was switched on, or from an arbitrary origin.
        let device_origin = match below(3) {
            0 => host_origin + below(2_000_000_000) as i128 - SECOND,
            1 => below(1 << 50) as i128 + 10_000 * SECOND,
            _ => below(1 << 61) as i128 + 10_000 * SECOND,
        };
        let device_tick = [1, 1, 32, 1_000][below(4) as usize];
        let device_ppb = below(400_001) as i128 - 200_000;
        let trip_max = 1_000 + below(20_000);
        let map = ClockMap::new(Options { device_tick_ns: device_tick as u64, ..Options::default() });
        let reader = Reader::default();
        World {
            random,
            now: 0,
            host_origin,
            device_origin,
            device_ppb,
            device_tick,
            trip_max,
            map,
            reader,
            is_learning: false,
        }
    }

    fn below(&mut self, n: u64) -> u64 {
        self.random.next_u64() % n
    }

    fn host(&self) -> u64 {
        (self.host_origin + self.now) as u64
    }

    fn device(&self) -> u64 {
        let exact = self.device_origin + self.now + self.now * self.device_ppb / BILLION;
        (exact / self.device_tick * self.device_tick) as u64
    }

    /// Returns a one-way delay: mostly short, sometimes long.
    fn trip(&mut self) -> i128 {
        let max = if self.below(20) == 0 { self.trip_max * 100 } else { self.trip_max };
        200 + self.below(max) as i128
    }

    /// Advances time, during which the device reads its mapped time.
    fn pass(&mut self, ns: i128) {
        let until = self.now + ns;
        for looks_left in (0..4).rev() {
            let then = match looks_left {
                0 => until,
                _ => self.now + self.below(1 + (until - self.now) as u64) as i128,
            };
            if let Some((mapping, at)) = self.reader.next
                && at <= then
            {
                // Read right before and right after the device adopts another mapping.
                self.now = self.now.max(at);
                self.read();
                (self.reader.mapping, self.reader.next) = (Some(mapping), None);
                self.read();
            }
            self.now = self.now.max(then);
            self.read();
        }
    }

    fn read(&mut self) {
        let Some(mapping) = self.reader.mapping else { return };
        let (device, truth) = (self.device(), self.host());
        let (time, error) = (mapping.host_ns(device), mapping.error_at_ns(device));
        if !self.reader.stepped && !self.is_learning {
            let off = time.abs_diff(truth);
            assert!(off <= error, "off by {off} ns and said {error}: {mapping:?} {:?}", self.map);
        }
        if !self.reader.ran_back {
            let told = self.reader.told;
            assert!(time >= told, "time ran back by {} ns: {mapping:?} {:?}", told - time, self.map);
        }
        self.reader.told = self.reader.told.max(time);
    }

    fn sample(&mut self) -> Option<Effect> {
        let before_ns = self.host();
        let there = self.trip();
        self.pass(there);
        if self.map.state == State::Calibrating {
            // The device does this before it replies.
            (self.reader.mapping, self.reader.next) = (None, None);
        }
        let device_ns = self.device();
        let back = self.trip();
        self.pass(back);
        let effect = self.map.step(Sample { before_ns, device_ns, after_ns: self.host() });
        match effect {
            Some(Effect::Resume(mapping)) => {
                self.reader = Reader { mapping: Some(mapping), told: self.reader.told, ..Reader::default() }
            }
            Some(Effect::Update(mapping)) => {
                // The device may adopt it late, and so skip some mappings.
                let adopt = self.below(self.map.options.adopt_ns) as i128;
                self.reader.next = Some((mapping, self.now + adopt));
            }
            // The device learns of it with the next request.
            Some(Effect::Pause { .. }) | None => {}
        }
        effect
    }

    /// Takes samples for `ns`, at the intervals that the map asks for.
    fn run(&mut self, ns: i128) {
        let until = self.now + ns;
        while self.now < until {
            self.sample();
            let wait = self.map.sample_after_ns();
            let late = self.below(1 + wait / 4);
            self.pass((wait + late) as i128);
        }
    }

    /// Steps a clock, which never happens to a working one. The step is too large to be mistaken for anything else.
    fn step_a_clock(&mut self) {
        let size = 5_000_000 << self.below(20);
        let size = size + self.below(size as u64) as i128;
        let size = if self.below(2) == 0 { size } else { -size };
        self.reader.stepped = true;
        if self.below(2) == 0 {
            self.host_origin += size;
        } else {
            self.device_origin += size;
            self.reader.ran_back |= size < 0;
        }
    }
}

#[test]
fn the_truth_is_within_the_error_stated_and_time_never_runs_back() {
    for seed in 0..200 {
        let mut world = World::new(seed);
        world.run(20 * SECOND);
        let figures = world.map.figures();
        assert_eq!((figures.contradictions, figures.pauses), (0, 0), "seed {seed}: clocks that run evenly");
    }
}

#[test]
fn the_error_stated_is_small_and_the_drift_is_found() {
    for seed in 0..200 {
        let mut world = World::new(seed);
        world.run(20 * SECOND);
        let mapping = world.map.mapping.unwrap();
        // A twentieth of the samples is not tight, so the tightest of eight is well below the mean round trip.
        let error = mapping.error_at_ns(world.device()) as i128;
        assert!(error < world.trip_max as i128 * 2 + world.device_tick * 3 + 500, "seed {seed}: {error} ns");
        // The offset grows where the device's clock is slow.
        let drift = mapping.drift_ppb as i128;
        assert!((drift + world.device_ppb).abs() < 3_000, "seed {seed}: {drift} for {}", -world.device_ppb);
    }
}

#[test]
fn a_clock_that_is_stepped_costs_a_pause_and_time_goes_on_from_what_was_told() {
    let mut pauses = 0;
    for seed in 0..200 {
        let mut world = World::new(seed);
        world.run(SECOND);
        for _ in 0..4 {
            world.step_a_clock();
            // The next samples detect the step and soon correct the mapping, so `run` checks the errors from then on.
            world.run(2 * SECOND);
            assert!(!world.reader.stepped, "seed {seed}: the step was not found");
        }
        pauses += world.map.figures().pauses;
    }
    assert!(pauses >= 200 * 4, "{pauses}");
}

#[test]
fn an_idle_device_resumes_with_the_right_time_and_without_a_pause() {
    for seed in 0..200 {
        let mut world = World::new(seed);
        world.run(SECOND / 100);
        for _ in 0..50 {
            let (suspended_ns, idle) = (world.host(), 1_000_000 << world.below(24));
            world.now += idle;
            // The host's clock stops while the machine sleeps.
            let has_slept = world.below(4) == 0;
            world.device_origin += i128::from(has_slept) * 8 * 3_600 * SECOND;
            if world.map.resume(suspended_ns, world.host(), has_slept) {
                world.reader = Reader { told: world.reader.told, ..Reader::default() };
                while world.sample().is_none() {}
                let off = world.reader.mapping.unwrap().host_ns(world.device()).abs_diff(world.host());
                assert!(off < 1_000_000, "seed {seed}: off by {off} ns after {idle} ns");
            }
            world.run(SECOND / 500);
        }
        assert_eq!(world.map.figures().pauses, 0, "seed {seed}");
    }
}

#[test]
fn steps_may_come_while_the_device_is_paused() {
    for seed in 0..200 {
        let mut world = World::new(seed);
        world.run(SECOND / 10);
        for _ in 0..20 {
            world.step_a_clock();
            // Two steps at once can be indistinguishable from none.
            let samples = world.map.figures().samples + 1 + world.below(12);
            while world.map.figures().samples < samples {
                world.sample();
            }
        }
        world.run(2 * SECOND);
        assert!(!world.reader.stepped, "seed {seed}");
    }
}

#[test]
fn a_small_step_is_slewed_and_needs_no_pause() {
    for seed in 0..200 {
        let mut world = World::new(seed);
        (world.trip_max, world.device_tick) = (2_000, 1);
        world.run(5 * SECOND);
        world.reader.stepped = true;
        world.device_origin += [-60_000, 60_000][world.below(2) as usize];
        world.reader.ran_back = true;
        // Time does not run backwards once the step is detected.
        while world.map.figures().contradictions == 0 {
            world.sample();
            world.pass(1_000_000);
        }
        (world.reader.stepped, world.reader.ran_back) = (true, false);
        world.pass(world.map.options.adopt_ns as i128);
        world.reader.stepped = false;
        world.run(3 * SECOND);
        assert_eq!(world.map.figures().pauses, 0, "seed {seed} {:?}", world.map);
        let mapping = world.map.mapping.unwrap();
        let off = mapping.host_ns(world.device()).abs_diff(world.host());
        assert!(off < 10_000, "seed {seed}: {off} ns after three seconds");
    }
}

#[test]
fn a_mapping_that_is_not_renewed_says_how_wrong_it_becomes() {
    for seed in 0..200 {
        let mut world = World::new(seed);
        (world.trip_max, world.device_tick) = (2_000, 1);
        world.run(5 * SECOND);
        (world.reader.stepped, world.reader.ran_back) = (true, true);
        world.device_origin += [-60_000, 60_000][world.below(2) as usize];
        world.run(SECOND);
        // The mapping is still slewing towards the true time, and overshoots it.
        (world.reader.stepped, world.reader.ran_back) = (false, false);
        world.pass(20 * SECOND);
    }
}

#[test]
fn a_pace_that_changes_is_followed() {
    for seed in 0..200 {
        let mut world = World::new(seed);
        world.trip_max = 2_000;
        world.run(5 * SECOND);
        // The clock continues from its current reading at another rate.
        let device = world.device() as i128;
        world.device_ppb = -world.device_ppb;
        world.device_origin += device - world.device() as i128;
        world.reader.stepped = true;
        world.run(20 * SECOND);
        let mapping = world.map.mapping.unwrap();
        let drift = mapping.drift_ppb as i128;
        assert!((drift + world.device_ppb).abs() < 3_000, "seed {seed}: {drift} for {}", -world.device_ppb);
        let off = mapping.host_ns(world.device()).abs_diff(world.host());
        assert!(off < 10_000, "seed {seed}: {off} ns");
    }
}

/// Drifts of up to 10 %, in parts per billion.
const LARGE_DRIFTS: [i128; 8] =
    [700_000, -3_000_000, 26_000_000, -30_000_000, 70_000_000, -70_000_000, 100_000_000, -100_000_000];

#[test]
fn a_large_steady_drift_costs_pauses_only_when_it_begins_and_ends() {
    for seed in 0..200 {
        let mut world = World::new(seed);
        for device_ppb in [LARGE_DRIFTS[seed as usize % 8], 0] {
            let device = world.device() as i128;
            world.device_ppb = device_ppb;
            world.device_origin += device - world.device() as i128;
            (world.reader.stepped, world.is_learning) = (true, true);
            let before = world.map.figures().pauses;
            world.run(2 * SECOND);
            let pauses = world.map.figures().pauses;
            assert!(pauses - before <= 4, "seed {seed}: {} pauses", pauses - before);
            world.run(10 * SECOND);
            (world.reader.stepped, world.is_learning) = (false, false);
            world.run(10 * SECOND);
            assert_eq!(world.map.figures().pauses, pauses, "seed {seed}");
            let mapping = world.map.mapping.unwrap();
            let drift = -device_ppb * BILLION / (BILLION + device_ppb);
            assert!((mapping.drift_ppb as i128 - drift).abs() < 5_000, "seed {seed}: {mapping:?} for {drift}");
            assert!(mapping.device_ns(world.host()).abs_diff(world.device()) < 100_000, "seed {seed}");
        }
    }
}

#[test]
fn a_device_that_runs_in_short_launches_learns_a_large_drift_too() {
    for seed in 0..200 {
        let mut world = World::new(seed);
        world.device_ppb = LARGE_DRIFTS[seed as usize % 8];
        (world.reader.ran_back, world.reader.stepped, world.is_learning) = (true, true, true);
        let mut pauses = Vec::new();
        for _ in 0..100 {
            world.run(SECOND / 500);
            let suspended_ns = world.host();
            world.now += world.below(SECOND as u64) as i128;
            world.map.resume(suspended_ns, world.host(), false);
            world.reader.mapping = None;
            pauses.push(world.map.figures().pauses);
        }
        assert!(pauses[99] <= 4 && pauses[20] == pauses[99], "seed {seed}: {pauses:?}");
    }
}

#[test]
fn samples_that_make_no_sense_change_nothing() {
    let mut world = World::new(1);
    world.run(SECOND);
    let (mapping, samples) = (world.map.mapping, world.map.figures().samples);
    let (host, device) = (world.host(), world.device());
    for (before_ns, device_ns, after_ns) in [
        (host, device, host - 1),
        (host, device, host + 1_000_001),
        (host, u64::MAX, host + 1_000),
        (u64::MAX - 1, device, u64::MAX),
    ] {
        assert_eq!(world.map.step(Sample { before_ns, device_ns, after_ns }), None);
    }
    assert_eq!((world.map.mapping, world.map.figures().samples), (mapping, samples));
    assert!(world.map.figures().refused >= 4);
}

#[test]
fn whatever_a_device_says_the_map_goes_on() {
    for seed in 0..200 {
        let mut world = World::new(seed);
        world.run(SECOND / 10);
        let mut told = 0;
        for _ in 0..1_000 {
            let before_ns = world.host();
            world.now += 1_000 + world.below(10_000) as i128;
            let shift = world.below(64);
            let device_ns = match world.below(4) {
                0 => world.device(),
                1 => world.device().wrapping_sub(world.random.next_u64() >> shift),
                _ => world.random.next_u64() >> shift,
            };
            let effect = world.map.step(Sample { before_ns, device_ns, after_ns: world.host() });
            if let Some(Effect::Resume(mapping) | Effect::Update(mapping)) = effect {
                assert!(mapping.floor_ns >= told, "what was told is never forgotten");
                told = mapping.floor_ns;
                assert!(mapping.error_at_ns(device_ns) > 0 && mapping.host_ns(device_ns) >= told);
            }
        }
        assert!(world.map.figures().contradictions > 0, "seed {seed}");
    }
}

#[test]
fn a_mapping_computes_without_overflow_wherever_it_is_asked() {
    let mapping = Mapping { offset_ns: -7, rate_ppb: 1_000_000, error_ppb: 1_000_000, ..Mapping::default() };
    assert_eq!(mapping.host_ns(0), 0, "it tells no time before its floor");
    assert_eq!(mapping.host_ns(1_000_000_000), 1_000_999_993);
    assert_eq!(mapping.host_ns(u64::MAX), u64::MAX);
    assert!(mapping.error_at_ns(u64::MAX) > u64::MAX / 1_001);
}
