//! Turns the signals that would end a command that sends into a report.
//!
//! A thread listens from the start of the command, because reading stdin and connecting may block for long.

use std::future::poll_fn;
use std::sync::atomic::{AtomicI32, Ordering::SeqCst};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use crate::cli::connect;
use crate::cli::output::Output;
use crate::cli::signals::SAME_REQUEST;
use crate::client::Code;
use crate::exit::{self, Failure};
use crate::progress::note;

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

/// The requests to stop a command.
#[derive(Clone)]
pub struct Stop {
    /// Until this is set, a signal ends the process.
    has_begun: Arc<Mutex<bool>>,
    requests: watch::Receiver<u32>,
    /// The last signal, or zero.
    signal: Arc<AtomicI32>,
}

impl Stop {
    /// Listens for a load, which exits with 1 if it is interrupted.
    pub fn listen(output: Output) -> Result<Stop, Failure> {
        Stop::start(output, false)
    }

    /// Runs a command. If it is interrupted, it prints its outcome and then dies of the signal, so that a shell's loop ends too.
    pub fn around(output: Output, command: impl FnOnce(&mut Stop) -> Result<u8, Failure>) -> Result<u8, Failure> {
        let mut stop = Stop::start(output, true)?;
        let outcome = command(&mut stop);
        if !stop.is_requested() {
            return outcome;
        }
        if let Err(failure) = &outcome {
            let _ = output.failure(failure);
        }
        die_of(stop.signal.load(SeqCst))
    }

    fn start(output: Output, dies: bool) -> Result<Stop, Failure> {
        let failed = |error| Failure::new(exit::FAILED, format!("cannot handle signals: {error}"));
        let (runtime, (sender, requests)) = (connect::runtime()?, watch::channel(0));
        let wanted = SIGNALS.into_iter().filter(|number| !((dies || *number == libc::SIGHUP) && is_ignored(*number)));
        let listen = |number| signal(SignalKind::from_raw(number)).map(|signal| (number, signal));
        let listening = async { wanted.map(listen).collect::<Result<Vec<(i32, Signal)>, _>>() };
        let mut signals = runtime.block_on(listening).map_err(failed)?;
        let stop = Stop { has_begun: Arc::default(), requests, signal: Arc::default() };
        let last_signal = stop.signal.clone();
        let has_begun = stop.has_begun.clone();
        let wait = move || {
            let mut last = None::<std::time::Instant>;
            loop {
                let number = runtime.block_on(poll_fn(|cx| {
                    let ready = signals
                        .iter_mut()
                        .find_map(|(number, signal)| signal.poll_recv(cx).is_ready().then_some(*number));
                    ready.map_or(Poll::Pending, Poll::Ready)
                }));
                last_signal.store(number, SeqCst);
                // The lock keeps the work from beginning while the process exits.
                let has_begun = has_begun.lock().unwrap_or_else(PoisonError::into_inner);
                if !*has_begun {
                    let _ = output.failure(&interrupted().and("Nothing was changed"));
                    if dies {
                        die_of(number);
                    }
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

    /// Like [`Stop::or`], for work that sends one message.
    pub async fn or_unknown<T>(&mut self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        self.or(async { Ok(work.await) }).await.unwrap_or_else(|_| {
            Err(Failure::coded(Code::OutcomeUnknown, "interrupted: the message may or may not be handled"))
        })
    }

    /// Like [`Stop::or_unknown`], for work that should not be left half done. Only the second request stops it.
    pub async fn finishing<T>(&mut self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        let mut work = std::pin::pin!(work);
        if let Ok(done) = self.or(async { Ok(work.as_mut().await) }).await {
            return done;
        }
        note("waiting until every actor has the current message; interrupt again to stop at once");
        self.or_unknown(work).await
    }

    pub fn is_requested(&self) -> bool {
        *self.requests.borrow() > 0
    }
}

fn interrupted() -> Failure {
    Failure::new(exit::FAILED, "interrupted")
}

fn die_of(number: i32) -> ! {
    // SAFETY: neither call takes a pointer, and the default action of these signals ends the process.
    unsafe {
        libc::signal(number, libc::SIG_DFL);
        libc::raise(number);
    }
    // The first process of a container ignores that signal.
    std::process::exit(128 + number)
}

/// Returns whether the process was started to ignore a signal, as by `nohup`.
fn is_ignored(number: i32) -> bool {
    // SAFETY: zeros are a valid `sigaction`, and without a new action the call only writes the current one there.
    unsafe {
        let mut current: libc::sigaction = std::mem::zeroed();
        libc::sigaction(number, std::ptr::null(), &mut current) == 0 && current.sa_sigaction == libc::SIG_IGN
    }
}
