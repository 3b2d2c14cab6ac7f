//! The `--chaos` option: kills and hangs device hosts at random moments while the flights stream.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ringhold_wire::network::Network;
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep, timeout};

use ringhold_node::device::Device;
use ringhold_node::device::table::DeviceTable;

/// The faults that are injected into a device host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blow {
    /// SIGKILL.
    Kill,
    /// SIGKILL while the device is making a checkpoint: the node chooses the moment.
    KillInCheckpoint,
    /// SIGSTOP: the process stays alive but makes no progress.
    Hang,
}

/// The recovery of a device after a fault in its host.
#[derive(Clone, Debug)]
pub struct Recovery {
    blow: Blow,
    device: String,
    /// The time from the signal until the device was running again with its state.
    pub took: Duration,
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let done = match self.blow {
            Blow::Kill => "killed the host of device",
            Blow::KillInCheckpoint => "during a checkpoint, killed the host of device",
            Blow::Hang => "hung the host of device",
        };
        write!(f, "chaos: {done} `{}`: it ran again after {} ms", self.device, self.took.as_millis())
    }
}

/// Why a fault could not be injected, or a device did not recover.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot send a signal to the host of device `{0}`: {1}")]
    Signal(String, rustix::io::Errno),
    #[error("device `{device}` did not run again within {} s", LIMIT.as_secs())]
    NotBack { device: String },
}

/// The pending faults, each with the number of flights after which it is due.
pub struct Chaos {
    devices: Vec<Arc<Device>>,
    network: Arc<dyn Network>,
    due: VecDeque<(u64, Blow)>,
}

/// How long a device may take to recover.
const LIMIT: Duration = Duration::from_secs(30);
/// How long to wait for a checkpoint. An idle device makes none.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The faults, which happen in random order.
const BLOWS: [Blow; 5] = [Blow::Kill, Blow::Kill, Blow::KillInCheckpoint, Blow::Hang, Blow::Hang];

impl Chaos {
    /// Plans one fault at a random flight in each fifth of the flights.
    pub fn new(devices: &DeviceTable, network: Arc<dyn Network>, flights: u64) -> Chaos {
        let mut blows = BLOWS;
        for last in (1..blows.len()).rev() {
            blows.swap(last, random(&*network, last as u64 + 1) as usize);
        }
        let stretch = flights / blows.len() as u64;
        let moment = |number| number * stretch + random(&*network, stretch.max(1)) + 1;
        let due = (0..).map(moment).zip(blows).collect();
        Chaos { devices: devices.iter().cloned().collect(), network, due }
    }

    /// Returns the fault that is due now that this many flights have been sent.
    pub fn due(&mut self, sent: u64) -> Option<impl Future<Output = Result<Recovery, Error>> + Send + use<>> {
        let (_, blow) = self.due.pop_front_if(|(at, _)| *at <= sent)?;
        let device = &self.devices[random(&*self.network, self.devices.len() as u64) as usize];
        Some(strike(device.clone(), blow))
    }
}

fn random(network: &dyn Network, below: u64) -> u64 {
    let mut bytes = [0; 8];
    network.random(&mut bytes);
    u64::from_le_bytes(bytes) % below
}

/// Injects a fault into the device's host, and waits until the device runs again.
async fn strike(device: Arc<Device>, mut blow: Blow) -> Result<Recovery, Error> {
    let name = device.name.clone();
    let old = runs(&device, None).await?;
    if blow == Blow::KillInCheckpoint {
        let begun = async {
            while !device.checkpointing.is_busy() {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(CHECKPOINT_TIMEOUT, begun).await.is_err() {
            blow = Blow::Kill;
        }
    }
    let struck = Instant::now();
    let signal = if blow == Blow::Hang { Signal::STOP } else { Signal::KILL };
    kill_process(old, signal).map_err(|e| Error::Signal(name.clone(), e))?;
    // If the demo is interrupted in the meantime, resume the hung host so that everything can shut down gracefully.
    let _hung = (blow == Blow::Hang).then_some(Hung(old));
    runs(&device, Some(old)).await?;
    Ok(Recovery { blow, device: name, took: struck.elapsed() })
}

/// Waits until the device runs in a process other than `old`, and returns that process.
async fn runs(device: &Device, old: Option<Pid>) -> Result<Pid, Error> {
    let running = async {
        loop {
            if let Some(pid) = device.running_pid().and_then(|pid| Pid::from_raw(pid as i32))
                && Some(pid) != old
            {
                return pid;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(LIMIT, running).await.map_err(|_| Error::NotBack { device: device.name.clone() })
}

/// A stopped process. Dropping this value resumes the process, if it still exists.
struct Hung(Pid);

impl Drop for Hung {
    fn drop(&mut self) {
        let _ = kill_process(self.0, Signal::CONT);
    }
}
