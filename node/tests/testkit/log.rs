//! The log of a node that runs on the thread of its test.

use std::io::Write;
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::Dispatch;
use tracing::subscriber::{DefaultGuard, NoSubscriber};

/// Collects this thread's log output until dropped.
pub struct Log {
    bytes: Bytes,
    _default: DefaultGuard,
    /// While a process has only one subscriber, `tracing` lets the first thread that reaches a line decide for all
    /// threads whether that line is logged. That may be the thread of another test, which logs nothing.
    _second: Dispatch,
}

impl Log {
    pub fn of_this_thread() -> Log {
        let (bytes, second) = (Bytes::default(), Dispatch::new(NoSubscriber::default()));
        let writer = bytes.clone();
        let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone()).finish();
        Log { bytes, _default: tracing::subscriber::set_default(subscriber), _second: second }
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes.0.lock()).into_owned()
    }

    /// Counts the lines that contain all of these parts.
    pub fn lines_with(&self, parts: &[&str]) -> usize {
        self.text().lines().filter(|line| parts.iter().all(|part| line.contains(part))).count()
    }
}

#[derive(Clone, Default)]
struct Bytes(Arc<Mutex<Vec<u8>>>);

impl Write for Bytes {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
