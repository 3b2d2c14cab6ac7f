//! Tests whether a curve rises, with a least-squares line and the standard error of its slope.

use crate::harness::median;

/// The number of points that a curve is reduced to. Each is the median of a stretch, so that neither a single peak nor the
/// correlation of neighbouring samples makes a slope look more certain than it is.
const POINTS: usize = 30;
/// By how many standard errors a slope must exceed zero.
const ERRORS: f64 = 3.0;

/// A line through a curve.
#[derive(Clone, Copy, Debug, Default)]
pub struct Trend {
    /// The slope per second. `error` is its standard error.
    pub slope: f64,
    pub error: f64,
    pub mean: f64,
    /// Seconds from the first point to the last.
    pub length: f64,
}

impl Trend {
    /// Fits a line to samples of (seconds, value). Fewer than three points have no trend.
    pub fn of(samples: &[(f64, f64)]) -> Trend {
        let points: Vec<(f64, f64)> = samples.chunks(samples.len().div_ceil(POINTS).max(1)).map(middle).collect();
        let count = points.len() as f64;
        if points.len() < 3 {
            return Trend::default();
        }
        let mean = |of: fn(&(f64, f64)) -> f64| points.iter().map(of).sum::<f64>() / count;
        let (time, value) = (mean(|point| point.0), mean(|point| point.1));
        let spread: f64 = points.iter().map(|point| (point.0 - time).powi(2)).sum();
        let slope = points.iter().map(|point| (point.0 - time) * (point.1 - value)).sum::<f64>() / spread;
        let rest: f64 = points.iter().map(|point| (point.1 - value - slope * (point.0 - time)).powi(2)).sum();
        let error = (rest / (count - 2.0) / spread).sqrt();
        Trend { slope, error, mean: value, length: points[points.len() - 1].0 - points[0].0 }
    }

    /// Returns how much the line rises from start to end, as a fraction of its mean.
    pub fn drift(&self) -> f64 {
        if self.mean == 0.0 { 0.0 } else { self.slope * self.length / self.mean }
    }

    /// Returns whether the line rises significantly, and by more than the fraction `floor` of its mean.
    pub fn rises(&self, floor: f64) -> bool {
        self.slope > ERRORS * self.error && self.drift() > floor
    }
}

/// Returns the mean of the times and the median of the values.
fn middle(samples: &[(f64, f64)]) -> (f64, f64) {
    let values: Vec<f64> = samples.iter().map(|sample| sample.1).collect();
    (samples.iter().map(|sample| sample.0).sum::<f64>() / samples.len() as f64, median(&values))
}
