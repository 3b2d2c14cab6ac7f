//! The least-squares line through the samples of a clock, and the bound on its error.

use std::collections::VecDeque;

use super::BILLION;
use super::trend::Slopes;

/// A sample as the fit sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Point {
    pub(super) device_ns: i64,
    pub(super) offset_ns: i64,
    /// The true offset is within this distance of `offset_ns`.
    pub(super) radius_ns: i64,
}

impl Point {
    /// Returns how far the two offsets differ after allowing for their errors and the maximum drift.
    pub(super) fn excess(&self, other: &Point, drift_max: f64) -> f64 {
        let apart = (self.offset_ns - other.offset_ns).unsigned_abs() as f64;
        let drifted = (self.device_ns - other.device_ns).unsigned_abs() as f64 * drift_max;
        apart - drifted - (self.radius_ns + other.radius_ns) as f64 - 1.0
    }
}

/// A line through the kept samples, with its error bound. Values are relative to one of the samples, so that they fit in a float.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Fit {
    origin: (i64, i64),
    mean: (f64, f64),
    /// Nanoseconds of offset per nanosecond.
    pub(super) slope: f64,
    pub(super) slope_error: f64,
    /// The point where the line is most accurate, and how far it may be off there.
    anchor: (f64, f64),
}

impl Fit {
    /// Fits a line to the points. It keeps the slope of `prior`, the previous fit, unless the points give a more accurate one.
    pub(super) fn new(points: &VecDeque<Point>, prior: &Fit, slopes: Slopes) -> Fit {
        let newest = points.back().expect("a fit is made of what was just kept");
        let origin = (newest.device_ns, newest.offset_ns);
        let centred = |p: &Point| ((p.device_ns - origin.0) as f64, (p.offset_ns - origin.1) as f64);
        // A loose sample is less precise than a tight one, so it gets less weight.
        let weight = |p: &Point| 1.0 / (p.radius_ns as f64 * p.radius_ns as f64);
        let mut sum = (0.0, 0.0, 0.0);
        for point in points {
            let ((x, y), w) = (centred(point), weight(point));
            sum = (sum.0 + w, sum.1 + w * x, sum.2 + w * y);
        }
        let mean = (sum.1 / sum.0, sum.2 / sum.0);

        let (mut xx, mut xy, mut xr) = (0.0, 0.0, 0.0);
        for point in points {
            let ((x, y), w) = (centred(point), weight(point));
            xx += w * (x - mean.0) * (x - mean.0);
            xy += w * (x - mean.0) * (y - mean.1);
            xr += w * (x - mean.0).abs() * point.radius_ns as f64;
        }
        // Even without any points, the true slope is known to be among `slopes`.
        let slope = prior.slope;
        let slope_error = (slope - slopes.min).max(slopes.max - slope);
        let (slope, slope_error) = match xr / xx {
            // The true slope is within the limit too, so clamping can only bring the slope closer to it.
            error if xx > 0.0 && error < slope_error => (slopes.clamp(xy / xx), error),
            _ => (slope, slope_error),
        };

        let off = |p: &Point| {
            let (x, y) = centred(p);
            (x, p.radius_ns as f64 + (y - mean.1 - slope * (x - mean.0)).abs())
        };
        // The newest point is at zero, and the line will be evaluated near it.
        let at_newest = |&(x, error): &(f64, f64)| error + slope_error * x.abs();
        let anchor = points.iter().map(off).min_by(|a, b| at_newest(a).total_cmp(&at_newest(b)));
        Fit { origin, mean, slope, slope_error, anchor: anchor.expect("there is the newest") }
    }

    /// Returns a fit without points, which only has a guess of the slope.
    pub(super) fn with_slope(slope: f64) -> Fit {
        Fit { slope, ..Fit::default() }
    }

    pub(super) fn offset_at(&self, device_ns: i64) -> i64 {
        let x = (device_ns - self.origin.0) as f64;
        self.origin.1 + (self.mean.1 + self.slope * (x - self.mean.0)).round() as i64
    }

    pub(super) fn error_at(&self, device_ns: i64) -> f64 {
        let x = (device_ns - self.origin.0) as f64;
        // The extra nanosecond covers the rounding of offsets.
        self.anchor.1 + self.slope_error * (x - self.anchor.0).abs() + 1.0
    }

    pub(super) fn drift_ppb(&self) -> i64 {
        (self.slope * BILLION as f64).round() as i64
    }
}
