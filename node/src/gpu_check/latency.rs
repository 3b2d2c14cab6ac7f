//! Measures, on the device itself, how long a message takes between two actors.
//!
//! An actor reads its multiprocessor's clock when its handler sends, and again when its handler for the answer begins. Half of
//! that is the one-way time, from the sender's call to the handler that observes it. The functions that read the clock are
//! handwritten (`actors::stopwatch`). The whole path of the message is the shipped kernel.

use std::time::{Duration, Instant};

use ringhold_actor::plain::Plain;

use super::actors::stopwatch;
use super::ceilings::{FLAGS, L2};
use super::device::Device;
use super::figure::{Figure, Measured};
use super::kernel::Kernel;
use super::{Failed, expect};

/// Names of the figures.
pub const SAME_WORKER: &str = "hop within a worker";
pub const OTHER_WORKER: &str = "hop to another worker";
pub const CLOCK: &str = "multiprocessor clock";

/// Warm-up round trips of each pair, which create actors and fill caches.
const WARM: u64 = 16;
const PAIRS: u32 = 24;

pub fn idle(kernel: &Kernel) -> Measured {
    let mut device = Device::start(kernel)?;
    let figures = hops(kernel, &mut device)?;
    device.end()?;
    Ok(figures)
}

/// Times hops between pairs of actors that are spread over the workers.
pub fn hops(kernel: &Kernel, device: &mut Device) -> Measured {
    let workers = kernel.shape.workers;
    let (mut same, mut other, mut hertz, mut next) = (Vec::new(), Vec::new(), Vec::new(), 0);
    for (pair, rounds) in (0..PAIRS).zip(device.rounds(WARM + 4..=stopwatch::SAMPLES.into())) {
        let worker = pair * workers / PAIRS;
        for (peer, samples) in [(worker, &mut same), ((worker + workers / 2) % workers, &mut other)] {
            let from = kernel.key_on(worker, next);
            let to = kernel.key_on(peer, from + 1);
            next = to + 1;
            let before = now(device, from)?;
            let cycles = round_trips(device, from, to, rounds as u32)?;
            let cycles_per_ns = rate(before, now(device, from)?)?;
            samples.extend(cycles.iter().map(|cycles| f64::from(*cycles) / cycles_per_ns / 2.0));
            hertz.push(cycles_per_ns * 1e9);
        }
    }
    let method = format!(
        "half of a round trip between two actors, from the call of `send` in a handler to the beginning of the handler of the \
         answer, by the clock of the sender's multiprocessor; {} pairs, without the first {WARM} round trips of each",
        hertz.len() / 2
    );
    let hop = |name, samples| Figure::new(name, "ns", samples, &[50.0, 99.0, 99.9]).method(&method);
    let mut figures = vec![
        Figure::new(CLOCK, "Hz", hertz, &[50.0]).method("cycles during the hops, by the GPU's timer"),
        hop(SAME_WORKER, same).budget("p50 300 ns, aim 200 ns; p99 1 us").ceiling(L2),
    ];
    if workers > 1 {
        figures.push(hop(OTHER_WORKER, other).budget("p50 600 ns, aim 400 ns; p99 1 us").ceiling(FLAGS));
    }
    Ok(figures)
}

/// Returns the cycles of each round trip between two new stopwatches, without the warm-up.
fn round_trips(device: &mut Device, from: u64, to: u64, rounds: u32) -> Result<Vec<u32>, Failed> {
    device.tell(stopwatch::id(from), stopwatch::Message::Start { peer: to, rounds })?;
    let began = Instant::now();
    loop {
        // Poll rarely, because a poll is a message too.
        std::thread::sleep(Duration::from_millis(2));
        match device.ask_meanwhile(stopwatch::id(from), stopwatch::Message::Left)? {
            stopwatch::Reply::Left { left: 0 } => break,
            _ => device.pause(began, "finish the round trips")?,
        }
    }
    let state = device.inspect(stopwatch::id(from), stopwatch::State::SIZE)?;
    let state = state.and_then(|bytes| stopwatch::State::from_bytes(&bytes)).filter(|state| state.count == rounds);
    let state = state.ok_or_else(|| format!("stopwatch {from} has not timed {rounds} round trips"))?;
    Ok(state.samples[WARM as usize..rounds as usize].to_vec())
}

/// Returns a simultaneous reading of the actor's multiprocessor in cycles and of the GPU in nanoseconds.
pub fn now(device: &mut Device, key: u64) -> Result<(u64, u64), Failed> {
    match device.ask_meanwhile(stopwatch::id(key), stopwatch::Message::Now)? {
        stopwatch::Reply::Now { cycles, ns } => Ok((cycles, ns)),
        other => Err(format!("stopwatch {key} tells the time as {other:?}")),
    }
}

/// Returns the cycles per nanosecond.
pub fn rate((cycles_before, ns_before): (u64, u64), (cycles, ns): (u64, u64)) -> Result<f64, Failed> {
    // A GPU's clock advances in steps of up to a microsecond.
    expect(ns > ns_before + 100_000 && cycles > cycles_before, || {
        format!("from {cycles_before} cycles at {ns_before} ns to {cycles} at {ns}: too little to tell the rate")
    })?;
    Ok((cycles - cycles_before) as f64 / (ns - ns_before) as f64)
}
