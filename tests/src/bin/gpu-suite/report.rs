//! The suite's results, as a table and as JSON.

use std::path::Path;
use std::time::Duration;

use ringhold::gpu_check::figure::Figure;
use ringhold_cluster::placement::Place;
use serde_json::{Value, json};

/// How a check or a measurement ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Pass,
    Fail,
    Skipped,
}

impl Outcome {
    fn word(self) -> &'static str {
        match self {
            Outcome::Pass => "PASS",
            Outcome::Fail => "FAIL",
            Outcome::Skipped => "SKIPPED",
        }
    }
}

/// All results of the suite.
#[derive(Default)]
pub struct Report {
    pub device: String,
    /// The device's location in its machine, as far as it is known.
    pub place: Place,
    /// If set, the figures are not measurements: they only show that each measurement runs to its end.
    pub emulated: bool,
    pub checks: Vec<(String, Outcome, String, Duration)>,
    pub figures: Vec<Figure>,
}

impl Report {
    /// Prints and records the outcome of a step.
    pub fn check(&mut self, name: &str, outcome: Outcome, said: String, took: Duration) {
        println!("{:<8} {name} ({:.1} s): {said}", outcome.word(), took.as_secs_f64());
        self.checks.push((name.into(), outcome, said, took));
    }

    pub fn count(&self, of: Outcome) -> usize {
        self.checks.iter().filter(|(_, outcome, ..)| *outcome == of).count()
    }

    /// Formats the machine's own figure, to go beside one of the device's.
    fn ceiling(&self, figure: &Figure) -> Option<String> {
        let name = figure.ceiling.as_ref()?;
        let measured = self.figures.iter().find(|ceiling| ceiling.name == *name);
        Some(measured.map_or(format!("{name} not measured"), |ceiling| format!("{name} {}", ceiling.values())))
    }

    pub fn print_table(&self) {
        println!("\n{}", self.device);
        for outcome in [Outcome::Fail, Outcome::Skipped] {
            for (name, ..) in self.checks.iter().filter(|(_, of, ..)| *of == outcome) {
                println!("  {:<8} {name}", outcome.word());
            }
        }
        for figure in &self.figures {
            let name = &figure.name;
            match self.emulated {
                true => println!("  {name:<44} not measured (emulated: {})", figure.values()),
                false => println!("  {name:<44} {}", figure.values()),
            }
            let budget = figure.budget.as_ref().map(|budget| format!("budget {budget}"));
            let beside: Vec<String> = budget.into_iter().chain(self.ceiling(figure)).collect();
            if !beside.is_empty() {
                println!("  {:<44} {}", "", beside.join("; "));
            }
        }
        if self.figures.is_empty() {
            println!("  All figures: not measured.");
        }
        let count = |of| self.count(of);
        println!(
            "  {} passed, {} failed, {} skipped",
            count(Outcome::Pass),
            count(Outcome::Fail),
            count(Outcome::Skipped)
        );
    }

    /// # Errors
    /// If a file cannot be written. The error says where.
    pub fn write(&self, folder: &Path) -> Result<(), String> {
        let checks: Vec<Value> = self
            .checks
            .iter()
            .map(|(name, outcome, said, took)| {
                json!({"name": name, "outcome": outcome.word(), "said": said, "seconds": took.as_secs_f64()})
            })
            .collect();
        let figures: Vec<Value> = self
            .figures
            .iter()
            .map(|figure| {
                let percentiles: serde_json::Map<_, _> =
                    figure.percentiles.iter().map(|(p, value)| (format!("p{p}"), json!(value))).collect();
                json!({
                    "name": figure.name, "measured": !self.emulated, "unit": figure.unit, "percentiles": percentiles,
                    "budget": figure.budget, "ceiling": self.ceiling(figure), "method": figure.method,
                    "samples": figure.samples,
                })
            })
            .collect();
        let all = json!({
            "device": self.device, "place": self.place, "emulated": self.emulated, "checks": checks, "figures": figures,
        });
        let file = folder.join("gpu-suite.json");
        std::fs::create_dir_all(folder)
            .and_then(|()| std::fs::write(&file, format!("{all}\n")))
            .map_err(|e| format!("cannot write {}: {e}; name another folder with --out", file.display()))
    }
}
