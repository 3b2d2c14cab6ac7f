//! A measured quantity, with its samples.

use serde::{Deserialize, Serialize};

use super::Failed;

pub type Measured = Result<Vec<Figure>, Failed>;

/// The percentiles of a rate. Lower is worse: p1 is the rate that 99 % of the samples reach.
pub const RATES: [f64; 2] = [50.0, 1.0];

/// One figure.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Figure {
    pub name: String,
    pub unit: String,
    /// Pairs of percentile and value. The budget applies to the first. A figure that was taken once has one pair, at 50.
    pub percentiles: Vec<(f64, f64)>,
    /// The goal for this figure and the aim beyond it, if there are any.
    pub budget: Option<String>,
    /// The machine's own figure that bounds this one, or from which it derives.
    pub ceiling: Option<String>,
    pub method: String,
    /// All samples, sorted, to five digits.
    pub samples: Vec<f64>,
}

impl Figure {
    /// # Panics
    /// If there are no samples. Then nothing was measured, and the caller must report that instead.
    pub fn new(name: impl Into<String>, unit: &str, mut samples: Vec<f64>, at: &[f64]) -> Figure {
        assert!(!samples.is_empty(), "a figure has samples");
        samples.sort_by(f64::total_cmp);
        let of = |p: f64| samples[((samples.len() as f64 * p / 100.0).ceil() as usize).clamp(1, samples.len()) - 1];
        let percentiles = at.iter().map(|p| (*p, of(*p))).collect();
        let samples = samples.iter().map(|sample| five_digits(*sample)).collect();
        let (name, unit) = (name.into(), unit.into());
        Figure { name, unit, percentiles, budget: None, ceiling: None, method: String::new(), samples }
    }

    pub fn budget(self, budget: &str) -> Figure {
        Figure { budget: Some(budget.into()), ..self }
    }

    pub fn ceiling(self, of: &str) -> Figure {
        Figure { ceiling: Some(of.into()), ..self }
    }

    pub fn method(self, method: &str) -> Figure {
        Figure { method: method.into(), ..self }
    }

    pub fn values(&self) -> String {
        let values: Vec<_> = self.percentiles.iter().map(|(p, value)| format!("p{p} {}", short(*value))).collect();
        format!("{} {}", values.join(", "), self.unit)
    }
}

/// Rounds a sample, because the size of the results file is limited on borrowed GPUs.
fn five_digits(value: f64) -> f64 {
    format!("{value:.4e}").parse().expect("it was just written as a number")
}

/// Formats a value with two decimals and a metric prefix.
fn short(value: f64) -> String {
    let scales = [(1e9, " G"), (1e6, " M"), (1e3, " k")];
    let scale = scales.into_iter().find(|(scale, _)| value.abs() >= *scale);
    let (scale, letter) = scale.unwrap_or((1.0, ""));
    format!("{:.2}{letter}", value / scale)
}
