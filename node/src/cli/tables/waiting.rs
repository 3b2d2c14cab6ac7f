//! Waits that a signal interrupts, and that keep the connection to the node alive.

use std::io::{IsTerminal, stdout};
use std::thread;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

use crate::cli::output::{self, Output};
use crate::exit::{self, Failure};

/// Does the work. Returns `None` if SIGINT or SIGTERM comes first.
pub async fn until_signal<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<Option<T>, Failure> {
    let listen =
        |kind| signal(kind).map_err(|error| Failure::new(exit::FAILED, format!("cannot handle signals: {error}")));
    let (mut interrupt, mut terminate) = (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
    tokio::select! {
        biased;
        _ = interrupt.recv() => Ok(None),
        _ = terminate.recv() => Ok(None),
        done = work => done.map(Some),
    }
}

/// Does the work. Fails if SIGINT or SIGTERM comes first.
pub async fn interruptible<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    until_signal(work).await?.ok_or_else(|| Failure::new(exit::FAILED, "interrupted"))
}

/// Like [`interruptible`], for work that changes actors.
pub async fn edit<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let interrupted = "interrupted: some actors may have been changed, and the same command does the rest";
    until_signal(work).await?.ok_or_else(|| Failure::new(exit::FAILED, interrupted))
}

/// Runs blocking work on a thread that does not delay the exit of the process.
pub async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let (done, result) = oneshot::channel();
    let started = thread::Builder::new().spawn(move || drop(done.send(work())));
    started.map_err(|error| Failure::new(exit::FAILED, format!("cannot start a thread: {error}")))?;
    result.await.unwrap_or_else(|_| Err(Failure::new(exit::FAILED, "a thread of the command has panicked")))
}

/// Like [`Output::confirm`], but keeps the connection alive while the user decides.
pub async fn confirm(output: Output, what: String, question: &'static str) -> Result<(), Failure> {
    let answered = until_signal(on_thread(move || output.confirm(&what, question))).await?;
    answered.ok_or_else(|| Failure::new(exit::FAILED, "nothing was changed"))
}

/// Prints lines, for as long as their reader takes. Text in actors does not get to control a terminal.
pub async fn print(lines: Vec<u8>) -> Result<(), Failure> {
    if lines.is_empty() {
        return Ok(());
    }
    on_thread(move || {
        let text = String::from_utf8_lossy(&lines);
        match stdout().is_terminal() {
            true => output::print(&text.replace(|c: char| c.is_control() && c != '\n', "\u{fffd}")),
            false => output::print(&text),
        }
        Ok(())
    })
    .await
}
