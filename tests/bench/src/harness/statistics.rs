//! Percentiles, and numbers as text.

use std::cmp::Ordering;

/// Returns the smallest sample with at least the fraction `part` of the samples at or below it (the nearest-rank method).
///
/// # Panics
/// If there are no samples.
pub fn percentile<T: Copy + PartialOrd>(samples: &[T], part: f64) -> T {
    let rank = ((samples.len() as f64 * part).ceil() as usize).clamp(1, samples.len());
    let mut samples = samples.to_vec();
    *samples.select_nth_unstable_by(rank - 1, |a, b| a.partial_cmp(b).unwrap_or(Ordering::Equal)).1
}

pub fn median<T: Copy + PartialOrd>(samples: &[T]) -> T {
    percentile(samples, 0.5)
}

/// Formats the median, with the minimum and the maximum in brackets.
pub fn spread(samples: &[f64], digits: usize) -> String {
    let [minimum, median, maximum] = [0.0, 0.5, 1.0].map(|part| grouped(percentile(samples, part), digits));
    format!("{median} ({minimum} to {maximum})")
}

pub fn rounded(value: f64, digits: i32) -> f64 {
    let scale = 10f64.powi(digits);
    (value * scale).round() / scale
}

/// Formats a value below 1,000 with `digits` decimals, and a larger one like [`thousands`].
pub fn grouped(value: f64, digits: usize) -> String {
    if value >= 1_000.0 && value.is_finite() { thousands(value.round() as u64) } else { format!("{value:.digits$}") }
}

/// Formats 1234567 as `1,234,567`.
pub fn thousands(value: u64) -> String {
    if value < 1_000 { value.to_string() } else { format!("{},{:03}", thousands(value / 1_000), value % 1_000) }
}
