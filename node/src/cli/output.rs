//! The output of commands.

use std::io::{self, IsTerminal, Write, stderr, stdin, stdout};
use std::os::fd::{AsFd, OwnedFd};
use std::process::ExitCode;
use std::sync::OnceLock;

use serde_json::{Value, json};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::exit::{self, Failure};
use crate::config::secret::redacted;
use crate::runtime::logs;

/// How a command prints: for programs or for people.
#[derive(Clone, Copy)]
pub struct Output {
    pub json: bool,
}

impl Output {
    /// Prints a command's one result: JSON for programs, text for people.
    pub fn result(self, value: impl serde::Serialize, text: impl FnOnce() -> String) {
        if self.json {
            let value = serde_json::to_string(&value).expect("results are maps with text for keys");
            print(&format!("{value}\n"));
        } else {
            print(&text());
        }
    }

    /// Says what is about to be done and asks for confirmation. Fails without a terminal, and for programs, because no
    /// user can answer.
    pub fn confirm(self, what: &str, question: &str) -> Result<(), Failure> {
        if self.json || !stdin().is_terminal() {
            return Err(Failure::usage(format!("{what}\nadd --yes to confirm; nothing was changed")));
        }
        let _ = write!(stderr(), "{what}\n{question} [y/N] ");
        let mut answer = String::new();
        let _ = stdin().read_line(&mut answer);
        match answer.trim() {
            "y" | "Y" | "yes" => Ok(()),
            _ => Err(Failure::new(exit::FAILED, "nothing was changed")),
        }
    }

    pub fn failure(self, failure: &Failure) -> ExitCode {
        if self.json {
            print(&format!("{}\n", json!({"error": error_json(failure)})));
        }
        // Errors quote arguments.
        logs::last_words(&redacted(&failure.message));
        ExitCode::from(failure.code)
    }
}

/// Describes a failure for programs.
pub fn error_json(failure: &Failure) -> Value {
    let mut error = json!({
        "kind": failure.kind(),
        "exit_code": failure.code,
        "message": redacted(&failure.message),
    });
    if let Some(Value::Object(details)) = &failure.details {
        error.as_object_mut().expect("made as one").extend(details.clone());
    }
    error
}

/// The first error of writing to stdout. Nothing is printed after it.
static STDOUT_FAILED: OnceLock<io::Error> = OnceLock::new();

/// Prints a text. [`written`] reports at the end of the command whether all of it could be written.
pub fn print(text: &str) {
    if !is_open() {
        return;
    }
    let mut stdout = stdout().lock();
    if let Err(error) = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        let _ = STDOUT_FAILED.set(error);
    }
}

/// Returns whether stdout has accepted everything so far.
pub fn is_open() -> bool {
    STDOUT_FAILED.get().is_none()
}

/// Checks that everything printed could be written.
///
/// # Errors
/// It could not, for example because the disk is full. A closed pipe (`| head`) is no error: its reader got what it
/// wanted.
pub fn written() -> Result<(), Failure> {
    match STDOUT_FAILED.get() {
        Some(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(Failure::new(
            exit::FAILED,
            format!(
                "the output could not be written to stdout: {error}. The command itself was carried out, and its changes remain"
            ),
        )),
        _ => Ok(()),
    }
}

/// Resolves once nothing reads stdout any more; never if that cannot be known, as for a file.
pub async fn reader_gone() {
    match stdout().as_fd().try_clone_to_owned() {
        Ok(stdout) => no_reader(stdout).await,
        Err(_) => std::future::pending().await,
    }
}

async fn no_reader(pipe: OwnedFd) {
    // SAFETY: the descriptor is open, and owned by the `AsyncFd` alone until it is dropped.
    let pipe = unsafe { AsyncFd::register_with_interest(pipe, Interest::ERROR) };
    // A pipe without a reader reports an error.
    if let Ok(pipe) = pipe
        && pipe.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

/// Columns that line up: text to the left, numbers to the right.
pub struct Table {
    rows: Vec<Vec<String>>,
    /// A heading that starts with `>` marks a column of numbers.
    right: Vec<bool>,
}

impl Table {
    pub fn new<const N: usize>(heading: [&str; N]) -> Table {
        Table {
            right: heading.iter().map(|cell| cell.starts_with('>')).collect(),
            rows: vec![heading.map(|cell| cell.trim_start_matches('>').to_string()).to_vec()],
        }
    }

    pub fn row<const N: usize>(&mut self, cells: [String; N]) {
        debug_assert_eq!(N, self.right.len());
        self.rows.push(cells.map(|cell| printable(&cell)).to_vec());
    }

    /// Removes a column that is empty in every row.
    pub fn drop_if_empty(&mut self, heading: &str) {
        let column = self.rows[0].iter().position(|cell| cell == heading).expect("a column of the table");
        if self.rows[1..].iter().all(|row| row[column].is_empty()) {
            self.rows.iter_mut().for_each(|row| drop(row.remove(column)));
            self.right.remove(column);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.rows.len() == 1
    }

    /// Removes columns until the table is no wider than this: those of `least`, in this order.
    pub fn fit(&mut self, width: usize, least: &[&str]) {
        for heading in least {
            if self.text().lines().all(|line| line.chars().count() <= width) {
                return;
            }
            if let Some(column) = self.rows[0].iter().position(|cell| cell == heading) {
                self.rows.iter_mut().for_each(|row| drop(row.remove(column)));
                self.right.remove(column);
            }
        }
    }

    pub fn text(&self) -> String {
        let width = |column: usize| self.rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        let widths: Vec<usize> = (0..self.right.len()).map(width).collect();
        let mut text = String::new();
        for row in &self.rows {
            let cells = row.iter().zip(&widths).zip(&self.right).map(|((cell, width), right)| {
                // A cell may be wider than `format!` can pad to.
                let space = " ".repeat(width - cell.chars().count());
                if *right { space + cell } else { cell.clone() + &space }
            });
            text.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
            text.push('\n');
        }
        text
    }
}

/// Cuts a text to what a terminal of this size shows, and says how many lines are missing.
pub fn cut(text: &str, columns: usize, rows: usize) -> String {
    let lines: Vec<String> = text.lines().map(|line| line.chars().take(columns).collect()).collect();
    if lines.len() < rows {
        return lines.iter().map(|line| format!("{line}\n")).collect();
    }
    let shown = rows.saturating_sub(2);
    let mut text: String = lines[..shown].iter().map(|line| format!("{line}\n")).collect();
    text.push_str(&format!("… {} more lines\n", lines.len() - shown));
    text
}

/// Replaces control characters: names come from peers, and must not control the terminal.
pub fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect()
}

/// Formats 336776 as 336,776.
pub fn number(n: u64) -> String {
    let digits = n.to_string();
    let mut text = String::new();
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a count: `1 lane`, `2,000 lanes`.
pub fn counted(n: u64, what: &str) -> String {
    format!("{} {what}{}", number(n), if n == 1 { "" } else { "s" })
}

/// Formats a duration in its two largest units: `2d 3h`, `3m 12s`, `1.2s`, `850ms`.
pub fn span(ms: u64) -> String {
    match ms {
        0..1_000 => format!("{ms}ms"),
        1_000..60_000 => format!("{}.{}s", ms / 1_000, ms % 1_000 / 100),
        60_000..3_600_000 => format!("{}m {}s", ms / 60_000, ms % 60_000 / 1_000),
        3_600_000..86_400_000 => format!("{}h {}m", ms / 3_600_000, ms % 3_600_000 / 60_000),
        _ => format!("{}d {}h", ms / 86_400_000, ms % 86_400_000 / 3_600_000),
    }
}

/// Formats a duration that may be short: `850ns`, `1.2µs`, `3.4ms`, then as [`span`].
pub fn fine_span(ns: u64) -> String {
    match ns {
        0..1_000 => format!("{ns}ns"),
        1_000..1_000_000 => format!("{}.{}µs", ns / 1_000, ns % 1_000 / 100),
        1_000_000..1_000_000_000 => format!("{}.{}ms", ns / 1_000_000, ns % 1_000_000 / 100_000),
        _ => span(ns / 1_000_000),
    }
}

/// Formats a size: 16 KiB, 1.5 GiB.
pub fn bytes(n: u64) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB"];
    let unit = (n.max(1).ilog2() / 10).min(units.len() as u32 - 1);
    if unit == 0 {
        return format!("{n} B");
    }
    format!("{:.1} {}", n as f64 / (1u64 << (10 * unit)) as f64, units[unit as usize])
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_pipe_without_a_reader_is_noticed_though_nothing_is_written() {
        let (reader, writer) = io::pipe().unwrap();
        let gone = no_reader(writer.into());
        tokio::pin!(gone);
        assert!(timeout(Duration::from_millis(20), &mut gone).await.is_err());
        drop(reader);
        timeout(Duration::from_secs(10), gone).await.unwrap();
    }

    #[test]
    fn columns_line_up() {
        let mut table = Table::new(["NAME", ">COUNT", "WHY"]);
        table.row(["a".into(), number(1_234_567), "x".into()]);
        table.row(["bé\x1b[31m".into(), "7".into(), String::new()]);
        assert_eq!(table.text(), "NAME         COUNT  WHY\na        1,234,567  x\nbé\u{fffd}[31m          7\n");
    }

    #[test]
    fn a_cell_may_have_any_length() {
        let mut table = Table::new(["FIELD", "VALUE"]);
        table.row(["items".into(), "7".repeat(100_000)]);
        assert!(table.text().lines().all(|line| line.starts_with("FIELD  V") || line.len() == 100_007));
    }

    #[test]
    fn a_table_and_a_text_fit_the_terminal() {
        let mut table = Table::new(["NAME", ">COUNT", "WHY"]);
        table.row(["a".into(), "7".into(), "because".into()]);
        table.fit(13, &["COUNT", "WHY"]);
        assert_eq!(table.text(), "NAME  WHY\na     because\n");
        table.fit(5, &["COUNT", "WHY"]);
        assert_eq!(table.text(), "NAME\na\n");
        assert_eq!(cut("abc\nde\n", 2, 3), "ab\nde\n");
        assert_eq!(cut("1\n2\n3\n4\n5\n", 9, 4), "1\n2\n… 3 more lines\n");
    }

    #[test]
    fn numbers_and_spans_read_well() {
        assert_eq!([0, 999, 1_000, 336_776].map(number), ["0", "999", "1,000", "336,776"]);
        assert_eq!([0, 1, 2_000].map(|n| counted(n, "lane")), ["0 lanes", "1 lane", "2,000 lanes"]);
        assert_eq!([5, 1_250, 192_000, 3_660_000, 180_000_000].map(span), ["5ms", "1.2s", "3m 12s", "1h 1m", "2d 2h"]);
        assert_eq!([7, 1_250, 3_490_000, 2_100_000_000].map(fine_span), ["7ns", "1.2µs", "3.4ms", "2.1s"]);
        assert_eq!([0, 1_023, 1_536, 3 << 30].map(bytes), ["0 B", "1023 B", "1.5 KiB", "3.0 GiB"]);
    }
}
