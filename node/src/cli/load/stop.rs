//! Turns the signals that would end a load into a report.
//!
//! A thread listens from the start of the command, because reading stdin and connecting may block for long.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use crate::cli::connect;
use crate::cli::exit::{self, Failure};
use crate::cli::output::Output;
use crate::cli::signals::SAME_REQUEST;

const SIGNALS: [i32; 8] = [
    libc::SIGINT,
    libc::SIGTERM,
    libc::SIGHUP,
    libc::SIGQUIT,
    libc::SIGALRM,
    libc::SIGUSR1,
    libc::SIGUSR2,
    libc::SIGXCPU,
];

/// The requests to stop a load.
pub struct Stop {
    /// Until this is set, a signal ends the process.
    has_begun: Arc<Mutex<bool>>,
    requests: watch::Receiver<u32>,
}

impl Stop {
    pub fn listen(output: Output) -> Result<Stop, Failure> {
        let failed = |error| Failure::new(exit::FAILED, format!("cannot handle signals: {error}"));
        let (runtime, (sender, requests)) = (connect::runtime()?, watch::channel(0));
        let wanted = SIGNALS.into_iter().filter(|number| *number != libc::SIGHUP || !is_ignored(*number));
        let listening =
            async { wanted.map(|number| signal(SignalKind::from_raw(number))).collect::<Result<Vec<Signal>, _>>() };
        let mut signals = runtime.block_on(listening).map_err(failed)?;
        let stop = Stop { has_begun: Arc::default(), requests };
        let has_begun = stop.has_begun.clone();
        let wait = move || {
            let mut last = None::<std::time::Instant>;
            loop {
                runtime.block_on(poll_fn(|cx| {
                    if signals.iter_mut().any(|signal| signal.poll_recv(cx).is_ready()) {
                        Poll::Ready(())
                    } else {
                        Poll::Pending
                    }
                }));
                // The lock keeps the load from beginning while the process exits.
                let has_begun = has_begun.lock().unwrap_or_else(PoisonError::into_inner);
                if !*has_begun {
                    output.failure(&interrupted().and("Nothing was changed"));
                    std::process::exit(exit::FAILED.into());
                }
                if last.is_none_or(|last| last.elapsed() >= SAME_REQUEST) {
                    last = Some(std::time::Instant::now());
                    sender.send_modify(|requests| *requests += 1);
                }
            }
        };
        std::thread::Builder::new().spawn(wait).map_err(failed)?;
        Ok(stop)
    }

    /// Does work that changes actors. Fails if another request to stop comes first.
    pub async fn or<T>(&mut self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        *self.has_begun.lock().unwrap_or_else(PoisonError::into_inner) = true;
        tokio::select! {
            biased;
            Ok(()) = self.requests.changed() => Err(interrupted()),
            done = work => done,
        }
    }

    pub fn is_requested(&self) -> bool {
        *self.requests.borrow() > 0
    }
}

fn interrupted() -> Failure {
    Failure::new(exit::FAILED, "interrupted")
}

/// Returns whether the process was started to ignore a signal, as by `nohup`.
fn is_ignored(number: i32) -> bool {
    // SAFETY: zeros are a valid `sigaction`, and without a new action the call only writes the current one there.
    unsafe {
        let mut current: libc::sigaction = std::mem::zeroed();
        libc::sigaction(number, std::ptr::null(), &mut current) == 0 && current.sa_sigaction == libc::SIG_IGN
    }
}
