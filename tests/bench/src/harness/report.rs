//! The report of a run. It is printed as Markdown while the results arrive, and ends with JSON or files on request.

use std::fs;
use std::io::{IsTerminal, stderr};
use std::path::PathBuf;
use std::process::Command;

use clap::Args;
use serde_json::{Map, Value, json};

use super::Failure;

// The options of every benchmark. A doc comment here would replace the benchmark's description in the help.
#[derive(Args, Clone)]
pub struct Output {
    /// Print the results as one JSON object, as the last line.
    #[arg(long)]
    json: bool,
    /// A directory for report.md, any pictures, and BENCHMARK.json with all samples.
    #[arg(long)]
    out: Option<PathBuf>,
}

pub struct Report {
    name: &'static str,
    output: Output,
    text: String,
    raw: Map<String, Value>,
    /// If there is a summary, `--json` prints it instead of the raw results.
    summary: Map<String, Value>,
    /// The name and the SVG text of each picture.
    pictures: Vec<(&'static str, String)>,
    failures: Vec<String>,
}

impl Report {
    /// Starts a report with the machine, the commit and the command line.
    pub fn new(name: &'static str, quick: bool, output: &Output) -> Result<Report, Failure> {
        if let Some(out) = &output.out {
            // Fail now rather than after an hour.
            fs::create_dir_all(out).map_err(|error| format!("cannot create {}: {error}", out.display()))?;
        }
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default().trim().to_string();
        let (cpus, kernel, load) = (read("/proc/cpuinfo"), read("/proc/sys/kernel/osrelease"), read("/proc/loadavg"));
        let cpu =
            cpus.lines().find_map(|line| line.strip_prefix("model name")?.split(": ").nth(1)).unwrap_or("unknown");
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let command = std::env::args().skip(1).collect::<Vec<_>>().join(" ");
        let (commit, build) = (commit(), if cfg!(debug_assertions) { "dev" } else { "release" });

        let (text, raw, summary, pictures, failures) = Default::default();
        let mut report = Report { name, output: output.clone(), text, raw, summary, pictures, failures };
        report.say(&format!("# `bench {command}`\n"));
        report.say(&format!("A {build} build of {commit}, on {cores} cores ({cpu}), Linux {kernel}. Load: {load}.\n"));
        if quick || cfg!(debug_assertions) {
            report.say("**These results are not measurements**, which need a release build without `--quick`.\n");
        }
        report.raw("machine", json!({ "cores": cores, "cpu": cpu, "kernel": kernel, "load_at_begin": load }));
        report.raw("cores", json!(cores));
        report.raw("command", json!(command));
        report.raw("commit", json!(commit));
        report.raw("build", json!(build));
        report.raw("quick", json!(quick));
        Ok(report)
    }

    /// Starts a section with its title and its method.
    pub fn section(&mut self, title: &str, method: &str) {
        self.say(&format!("## {title}\n\n{method}\n"));
    }

    pub fn say(&mut self, text: &str) {
        println!("{text}");
        self.text += text;
        self.text.push('\n');
    }

    pub fn table(&mut self, head: &[&str], rows: &[Vec<String>]) {
        let head: Vec<String> = head.iter().map(|cell| cell.to_string()).collect();
        let width = |column: usize| {
            let cells = std::iter::once(&head).chain(rows).map(|row| row[column].chars().count());
            cells.fold(1, usize::max)
        };
        let widths: Vec<usize> = (0..head.len()).map(width).collect();
        let line = |row: &[String]| {
            let cells: Vec<String> = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
            format!("| {} |\n", cells.join(" | "))
        };
        let rule: Vec<String> = widths.iter().map(|width| "-".repeat(*width)).collect();
        let text: String = [line(&head), line(&rule)].into_iter().chain(rows.iter().map(|row| line(row))).collect();
        self.say(&text);
    }

    /// Reports on one line whether a budget is met. A missed budget does not fail the run.
    pub fn budget(&mut self, subject: &str, budget: &str, result: &str, met: bool) {
        let verdict = if met { "met" } else { "**missed**" };
        self.say(&format!("- {subject}: {result}; budget {budget}: {verdict}"));
    }

    /// Stores a field of the raw results.
    pub fn raw(&mut self, name: &str, value: Value) {
        self.raw.insert(name.into(), value);
    }

    /// Stores a field of the summary.
    pub fn summary(&mut self, name: &str, value: Value) {
        self.summary.insert(name.into(), value);
    }

    pub fn picture(&mut self, name: &'static str, svg: String) {
        self.pictures.push((name, svg));
    }

    /// Makes the run fail at its end.
    pub fn fail(&mut self, reason: impl Into<String>) {
        self.failures.push(reason.into());
    }

    /// Records the failure of a section, if it failed. The other sections are still worth running.
    pub fn end_section(&mut self, section: impl std::fmt::Debug, outcome: Result<(), Failure>) {
        if let Err(error) = outcome {
            eprintln!("error: {error}");
            self.fail(format!("the section {section:?} failed: {}", first_line(&error)));
        }
    }

    pub fn failures(&self) -> &[String] {
        &self.failures
    }

    /// Writes the files and prints the JSON.
    ///
    /// # Errors
    /// If the run has failed, or a file cannot be written.
    pub fn finish(mut self) -> Result<(), Failure> {
        if !self.failures.is_empty() {
            self.say(&format!("**Failed**:\n\n- {}", self.failures.join("\n- ")));
        }
        if self.output.json {
            println!("{}", json!(if self.summary.is_empty() { &self.raw } else { &self.summary }));
        }
        if !self.summary.is_empty() {
            self.raw("summary", json!(self.summary));
        }
        if let Some(out) = &self.output.out {
            let write = |file: &str, text: &str| {
                let path = out.join(file);
                fs::write(&path, text).map_err(|error| format!("cannot write {}: {error}", path.display()))
            };
            for (name, svg) in &self.pictures {
                write(&format!("{name}.svg"), svg)?;
                self.text += &format!("\n![{name}]({name}.svg)\n");
            }
            write("report.md", &self.text)?;
            write(&format!("{}.json", self.name), &format!("{:#}\n", json!(self.raw)))?;
        }
        if self.failures.is_empty() { Ok(()) } else { Err(self.failures.join("; ").into()) }
    }
}

/// Returns an error without the logs that follow it.
pub fn first_line(error: &Failure) -> String {
    error.to_string().lines().next().unwrap_or_default().into()
}

/// Shows the progress of a section on a terminal.
pub fn progress(label: &str, done: usize, total: usize) {
    if stderr().is_terminal() {
        let end = if done == total { "\r\x1b[2K" } else { "" };
        eprint!("\r\x1b[2K{label}: {done} of {total}{end}");
    }
}

/// Returns the commit of the local sources, if there are any.
fn commit() -> String {
    let describe = ["-C", env!("CARGO_MANIFEST_DIR"), "describe", "--always", "--dirty=, changed", "--exclude=*"];
    let output = Command::new("git").args(describe).output().ok().filter(|output| output.status.success());
    output.map_or("unknown".into(), |output| String::from_utf8_lossy(&output.stdout).trim().to_string())
}
