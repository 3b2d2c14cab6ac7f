//! Bounds the drift from all samples since a clock was last stepped or changed its rate.

use super::DRIFT_LIMIT;
use super::fit::Point;

/// An interval of slopes, in nanoseconds of offset per nanosecond.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slopes {
    pub(super) min: f64,
    pub(super) max: f64,
}

impl Slopes {
    pub(super) fn around(slope: f64, radius: f64) -> Slopes {
        Slopes { min: slope - radius, max: slope + radius }
    }

    pub(super) fn contains(self, slope: f64) -> bool {
        (self.min..=self.max).contains(&slope)
    }

    pub(super) fn middle(self) -> f64 {
        self.min.midpoint(self.max)
    }

    pub(super) fn clamp(self, slope: f64) -> f64 {
        slope.clamp(self.min, self.max)
    }

    pub(super) fn intersect(self, other: Slopes) -> Option<Slopes> {
        let both = Slopes { min: self.min.max(other.min), max: self.max.min(other.max) };
        (both.min <= both.max).then_some(both)
    }
}

/// The slopes of all lines that lead from an early sample through each later one, within their errors.
#[derive(Debug)]
pub(super) struct Trend {
    anchor: Option<Point>,
    slopes: Slopes,
}

impl Default for Trend {
    fn default() -> Trend {
        Trend { anchor: None, slopes: Slopes::around(0.0, DRIFT_LIMIT) }
    }
}

impl Trend {
    pub(super) fn slopes(&self) -> Slopes {
        self.slopes
    }

    /// Narrows the slopes. If none leads through the point, a new trend begins there.
    pub(super) fn add(&mut self, point: Point) {
        let anchor = *self.anchor.get_or_insert(point);
        if point.device_ns == anchor.device_ns {
            return;
        }
        let span = (point.device_ns - anchor.device_ns) as f64;
        let slope = (point.offset_ns - anchor.offset_ns) as f64 / span;
        // If the device's clock has run backwards, the radius is negative and the interval is empty.
        let through = Slopes::around(slope, (point.radius_ns + anchor.radius_ns + 1) as f64 / span);
        let Some(slopes) = self.slopes.intersect(through) else {
            *self = Trend { anchor: Some(point), ..Trend::default() };
            return;
        };
        self.slopes = slopes;
        // A loose anchor would keep the interval wide for long.
        if point.radius_ns < anchor.radius_ns / 4 {
            self.anchor = Some(point);
        }
    }
}
