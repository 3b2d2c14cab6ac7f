//! Logs to stderr, as text for people or as JSON lines for programs.
//!
//! A dedicated thread writes the lines, so that a log that is not read (a paused terminal, a hung container runtime)
//! blocks nothing. Lines that do not fit in the queue are dropped and counted, and the log reports how many are
//! missing.
//!
//! With [`Format::Json`] every line is JSON, including the lines that bypass this thread: panic messages and the final
//! error.

use std::io::{self, IsTerminal, Write};
use std::sync::mpsc::channel;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use tracing::level_filters::LevelFilter;
use tracing_appender::non_blocking::{ErrorCounter, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, reload};

use super::time::utc;

/// How many lines may wait to be written.
const WAITING_LINES_MAX: usize = 8_192;
/// How long an exiting process waits for its log to be read.
const END_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq)]
pub struct Log {
    pub level: Level,
    pub format: Format,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Text,
    Json,
}

impl Level {
    pub const ALL: [(&'static str, Level); 5] = [
        ("error", Level::Error),
        ("warn", Level::Warn),
        ("info", Level::Info),
        ("debug", Level::Debug),
        ("trace", Level::Trace),
    ];

    pub fn named(name: &str) -> Option<Level> {
        Level::ALL.iter().find(|(known, _)| *known == name).map(|(_, level)| *level)
    }

    pub fn word(self) -> &'static str {
        Level::ALL.iter().find(|(_, level)| *level == self).expect("every level is listed").0
    }
}

impl Default for Log {
    fn default() -> Log {
        Log { level: Level::Info, format: Format::Text }
    }
}

/// The thread that writes the log, until [`finish`].
static WRITER: Mutex<Option<WorkerGuard>> = Mutex::new(None);

/// The handle for reloading the log filter, and the filter's current level.
static FILTER: OnceLock<(reload::Handle<Targets, Registry>, Mutex<Level>)> = OnceLock::new();

/// The format of this process's log.
static FORMAT: OnceLock<Format> = OnceLock::new();

/// The environment variable that tells a node's child processes, which share its stderr, to log JSON.
const LOGS_JSON: &str = "RINGHOLD_LOGS_JSON";

/// Returns the environment variable, if any, that makes a child process log in the same format.
pub fn of_this_format() -> Option<(&'static str, &'static str)> {
    (format() == Format::Json).then_some((LOGS_JSON, "1"))
}

/// Returns the log format of the node that has started this process.
pub fn format_of_node() -> Format {
    if std::env::var_os(LOGS_JSON).is_some() { Format::Json } else { Format::Text }
}

fn format() -> Format {
    FORMAT.get().copied().unwrap_or(Format::Text)
}

/// Changes this process's log level. Returns the previous level, or `None` if this module did not set up the log.
pub fn set_level(level: Level) -> Option<Level> {
    let (handle, now) = FILTER.get()?;
    let mut now = now.lock();
    handle.reload(filter(level)).ok()?;
    Some(std::mem::replace(&mut *now, level))
}

/// Starts logging for this process. A second call has no effect.
pub fn start(log: &Log) {
    let mut writer = WRITER.lock();
    if writer.is_some() {
        return;
    }
    let dropped = Arc::default();
    let lines = NonBlockingBuilder::default().buffered_lines_limit(WAITING_LINES_MAX).thread_name("log");
    let (lines, guard) = lines.finish(Stderr { dropped: Arc::clone(&dropped), told: 0 });
    let _ = dropped.set(lines.error_counter());
    *writer = Some(guard);
    let _ = FORMAT.set(log.format);
    if log.format == Format::Json {
        std::panic::set_hook(Box::new(|panic| {
            let thread = std::thread::current();
            let message = format!("thread '{}' {panic}", thread.name().unwrap_or("<unnamed>"));
            let _ = io::stderr().write_all(json_error(&message).as_bytes());
        }));
    }
    let stderr = tracing_subscriber::fmt::layer().with_writer(lines);
    let layer = match log.format {
        Format::Text => stderr.with_target(false).with_ansi(std::io::stderr().is_terminal()).boxed(),
        Format::Json => stderr.json().flatten_event(true).boxed(),
    };
    let (filter, handle) = reload::Layer::new(filter(log.level));
    if tracing_subscriber::registry().with(layer.with_filter(filter)).try_init().is_ok() {
        let _ = FILTER.set((handle, Mutex::new(log.level)));
    }
}

/// Flushes the log before the process exits. Waits at most a second if the log is not read.
pub fn finish() {
    if let Some(writer) = WRITER.lock().take() {
        within_limit(move || drop(writer));
    }
}

/// Writes to stderr why a process exits. Gives up after a second if stderr is not read.
pub fn last_words(error: &str) {
    let text = match format() {
        Format::Text => format!("error: {error}\n"),
        Format::Json => json_error(error),
    };
    within_limit(move || drop(io::stderr().write_all(text.as_bytes())));
}

/// Formats an error as a JSON log line, for messages that bypass the log thread.
fn json_error(message: &str) -> String {
    let us = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros() as u64);
    let timestamp = format!("{}.{:06}Z", utc(us).replace(' ', "T"), us % 1_000_000);
    let line = serde_json::json!({"timestamp": timestamp, "level": "ERROR", "message": message, "target": "ringhold"});
    format!("{line}\n")
}

/// Runs work that may block forever, and stops waiting for it after [`END_TIMEOUT`].
fn within_limit(work: impl FnOnce() + Send + 'static) {
    let (done, waited) = channel();
    let work = Arc::new(Mutex::new(Some(work)));
    let taken = work.clone();
    let run = move || {
        let work = taken.lock().take();
        work.into_iter().for_each(|work| work());
        let _ = done.send(());
    };
    match std::thread::Builder::new().spawn(run) {
        Ok(_) => drop(waited.recv_timeout(END_TIMEOUT)),
        // No thread can be spawned, which may be the very error to report. Run the work on this thread.
        Err(_) => work.lock().take().into_iter().for_each(|work| work()),
    }
}

/// The writer that the log thread uses.
struct Stderr {
    /// Counts the lines dropped because the queue was full.
    dropped: Arc<OnceLock<ErrorCounter>>,
    told: usize,
}

impl Write for Stderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        io::stderr().write(bytes)
    }

    /// Called once all waiting lines are written.
    fn flush(&mut self) -> io::Result<()> {
        let dropped = self.dropped.get().map_or(0, ErrorCounter::dropped_lines);
        if dropped > self.told {
            let missing = dropped - std::mem::replace(&mut self.told, dropped);
            tracing::warn!("{missing} lines are missing here: the log was not read fast enough");
        }
        Ok(())
    }
}

/// Returns the filter for a level. Below warnings only Ringhold's own lines pass, because the network and storage
/// libraries would drown them out. `trace` passes everything, and the audit log passes at every level.
fn filter(level: Level) -> Targets {
    let level = match level {
        Level::Error => LevelFilter::ERROR,
        Level::Warn => LevelFilter::WARN,
        Level::Info => LevelFilter::INFO,
        Level::Debug => LevelFilter::DEBUG,
        Level::Trace => return Targets::new().with_default(LevelFilter::TRACE),
    };
    let errors = level.min(LevelFilter::ERROR);
    Targets::new()
        .with_default(level.min(LevelFilter::WARN))
        // openraft warns about every missed heartbeat.
        .with_target("openraft", errors)
        // Heartbeats fail while openraft shuts down.
        .with_target("openraft::core::heartbeat", LevelFilter::OFF)
        // Requests that arrive during shutdown fail too. Every error logged here is also returned to the caller.
        .with_target("openraft::raft::raft_inner", LevelFilter::OFF)
        // quinn warns about every malformed datagram, and any machine can send those.
        .with_target("quinn_proto", errors)
        .with_target("ringhold", level)
        .with_target("ringhold::audit", level.max(LevelFilter::INFO))
}

/// Raises a node's configured level by one for each `-v`.
pub fn raised(level: Level, verbose: u8) -> Level {
    let levels = [Level::Error, Level::Warn, Level::Info, Level::Debug, Level::Trace];
    let at = levels.iter().position(|known| *known == level).unwrap_or(0) + usize::from(verbose);
    levels[at.min(levels.len() - 1)]
}

/// Returns the log level of a client. It is quiet unless asked, because its result and its errors are printed anyway.
pub fn level_of_client(verbose: u8) -> Level {
    match verbose {
        0 => Level::Error,
        1 => Level::Debug,
        _ => Level::Trace,
    }
}

#[cfg(test)]
mod tests {
    use tracing::Level as L;

    use super::*;

    #[test]
    fn other_crates_are_heard_from_when_something_is_wrong() {
        let info = filter(Level::Info);
        assert!(info.would_enable("ringhold::server", &L::INFO) && info.would_enable("ringhold_wire::tls", &L::INFO));
        assert!(!info.would_enable("ringhold::server", &L::DEBUG));
        assert!(!info.would_enable("quinn", &L::INFO) && info.would_enable("quinn", &L::WARN));
        assert!(!info.would_enable("quinn_proto::connection", &L::WARN));
        assert!(!filter(Level::Error).would_enable("quinn", &L::WARN));
        assert!(filter(Level::Trace).would_enable("quinn", &L::TRACE));
        for level in [Level::Error, Level::Warn, Level::Info, Level::Debug, Level::Trace] {
            assert!(filter(level).would_enable("ringhold::audit", &L::INFO), "{level:?}");
        }
        assert!(!filter(Level::Error).would_enable("ringhold::server", &L::INFO));
        assert_eq!(
            [0, 1, 2, 9].map(|v| raised(Level::Info, v)),
            [Level::Info, Level::Debug, Level::Trace, Level::Trace]
        );
    }
}
