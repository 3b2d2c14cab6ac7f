//! The output of commands.

use std::io::{self, IsTerminal, Write, stderr, stdin, stdout};
use std::os::fd::{AsFd, OwnedFd};
use std::process::ExitCode;
use std::sync::OnceLock;

use serde_json::{Value, json};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

pub use crate::client::text::{bytes, counted, fine_span, number, span};
pub use crate::columns::{Table, printable};
use crate::config::secret::redacted;
use crate::exit::{self, Failure};
use ringhold_node::runtime::logs;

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

    /// Describes a change and asks for confirmation. Fails without a terminal, and with `--json`, because no user can
    /// answer.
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
    if let Some(cause) = failure.cause {
        error["code"] = cause.name().into();
        error["retry_safe"] = cause.is_retry_safe().into();
    }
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
/// A write failed, for example because the disk is full. A closed pipe (`| head`) is not an error.
pub fn written() -> Result<(), Failure> {
    match STDOUT_FAILED.get() {
        Some(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(Failure::new(
            exit::FAILED,
            format!(
                "cannot write the output to stdout: {error}. The command itself was carried out, and its changes \
                 remain"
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

/// Cuts a text to the size of a terminal, and notes how many lines are missing.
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
    fn a_text_is_cut_to_the_terminal() {
        assert_eq!(cut("abc\nde\n", 2, 3), "ab\nde\n");
        assert_eq!(cut("1\n2\n3\n4\n5\n", 9, 4), "1\n2\n… 3 more lines\n");
    }
}
