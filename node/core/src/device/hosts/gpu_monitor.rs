//! Monitors a GPU through NVML on a dedicated thread while a device runs on it. Errors are logged, and a fatal error
//! terminates the process unless it exits first. Use this only in the process of a device host.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use ringhold_kernels::gpu::class::Class;
use ringhold_kernels::gpu::driver::Gpu;
use ringhold_kernels::gpu::nvml::{self, Nvml, Recovery};
use ringhold_kernels::gpu::xid::Xid;
use ringhold_kernels::segment::Segment;
use tracing::{error, info, warn};

use super::exit_reason::ExitReason;
use crate::runtime::logs;

/// How long the thread waits for the next report before it checks whether to stop.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The interval at which the GPU's usage is read for the node's metrics.
const USAGE_INTERVAL: Duration = Duration::from_secs(1);

/// How long the process has to exit after a fatal report, before this thread terminates it.
const END_TIMEOUT: Duration = Duration::from_secs(2);

/// Watches a GPU until it is dropped.
pub struct GpuMonitor {
    fatal: Receiver<Xid>,
    stop: Arc<AtomicBool>,
}

impl GpuMonitor {
    /// Starts monitoring a GPU. If NVML is unavailable, logs the reason and never reports anything.
    pub fn start(gpu: &Gpu, segment: &Arc<Segment>) -> GpuMonitor {
        let (tell, fatal) = mpsc::channel();
        let stop = Arc::new(AtomicBool::new(false));
        let (number, pci_bus_id, stopped) = (gpu.number, gpu.pci_bus_id.clone(), stop.clone());
        let unwatched = move |why: String| info!("cuda:{number} is not monitored: {why}");
        let nvml = match Nvml::open() {
            Ok(nvml) => nvml,
            Err(absent) => {
                unwatched(absent.to_string());
                return GpuMonitor { fatal, stop };
            }
        };
        let mut events = match nvml.events(&pci_bus_id) {
            Ok(events) => events,
            Err(e) => {
                unwatched(e.to_string());
                return GpuMonitor { fatal, stop };
            }
        };
        let segment = segment.clone();
        std::thread::spawn(move || {
            let mut read: Option<Instant> = None;
            while !stopped.load(Relaxed) {
                if read.is_none_or(|read| read.elapsed() >= USAGE_INTERVAL) {
                    segment.gpu().write(&events.usage());
                    read = Some(Instant::now());
                }
                let xid = match events.wait(POLL_INTERVAL) {
                    Ok(Some(xid)) => {
                        segment.gpu().count_xid();
                        xid
                    }
                    Ok(None) => continue,
                    Err(e) => return unwatched(e.to_string()),
                };
                let class = match xid {
                    Xid::RECOVERY_CHANGED => class_of_recovery(number, events.recovery()),
                    xid => xid.class(),
                };
                match class {
                    Class::Fatal => {
                        error!("cuda:{number} reports {xid} (fatal error)");
                        let _ = tell.send(xid);
                        drop(tell);
                        // A thread that is inside a driver call may never return from it.
                        std::thread::sleep(END_TIMEOUT);
                        logs::finish();
                        std::process::exit(ExitReason::Xid(xid.0).code().into());
                    }
                    class => {
                        warn!("cuda:{number} reports {xid} ({class}); it may come from another process on that GPU")
                    }
                }
            }
        });
        GpuMonitor { fatal, stop }
    }

    /// Waits up to `within` for an error after which the GPU cannot be trusted.
    pub fn fatal(&self, within: Duration) -> Option<Xid> {
        self.fatal.recv_timeout(within).ok()
    }
}

/// Classifies a report that the driver's recommended recovery action has changed. If the driver does not name the
/// action, its earlier reports suffice.
fn class_of_recovery(number: u32, asked: Result<Recovery, nvml::Error>) -> Class {
    match asked {
        Ok(Recovery::Reset) => {
            error!("the driver asks for a reset of cuda:{number}, or a restart of the machine");
            Class::Fatal
        }
        Ok(Recovery::OfLinks | Recovery::Nothing) => Class::Transient,
        Err(why) => {
            info!("cannot query the recovery action that the driver requests for cuda:{number}: {why}");
            Class::Transient
        }
    }
}

impl Drop for GpuMonitor {
    /// Waits for the thread, which must not be inside NVML when the process exits. The wait is bounded, because a lost
    /// GPU may never answer.
    fn drop(&mut self) {
        self.stop.store(true, Relaxed);
        let began = Instant::now();
        while began.elapsed() < POLL_INTERVAL * 4 {
            if self.fatal.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Disconnected) {
                return;
            }
        }
    }
}
