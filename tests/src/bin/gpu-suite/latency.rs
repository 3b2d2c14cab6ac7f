//! Measures the latency of messages under load, and how long a tick of a worker's clock takes.

use std::time::Instant;

use ringhold::gpu_check::device::Device;
use ringhold::gpu_check::figure::{Figure, Measured};
use ringhold::gpu_check::latency::{hops, now, rate};
use ringhold::gpu_check::{Failed, expect};
use ringhold_actor::plain::Plain;

use super::Suite;
use super::actors::{crowd, stopwatch};

pub fn loaded(suite: &Suite) -> Measured {
    let (kernel, each) = (suite.kernel(suite.usual())?, suite.size(4, 32));
    let mut device = Device::start(&kernel)?;
    let crowd = Crowd::start(&mut device, suite.usual().workers, each)?;
    let figures = hops(&kernel, &mut device)?;
    let rate = crowd.end(&mut device)?;
    device.end()?;
    let load = format!("meanwhile {each} messages for each worker circulate among other actors: {rate:.2e} a second");
    let loaded = |figure: Figure| {
        let (name, method) = (format!("{}, loaded", figure.name), format!("{}; {load}", figure.method));
        Figure { name, method, budget: None, ..figure }
    };
    Ok(figures.into_iter().map(loaded).collect())
}

/// Messages that circulate as background load.
struct Crowd {
    actors: u64,
    tokens: u64,
    handled_before: u64,
    began: Instant,
}

impl Crowd {
    fn start(device: &mut Device, workers: u32, each: u32) -> Result<Crowd, Failed> {
        let actors = (u64::from(workers) * 8).next_power_of_two();
        let tokens = u64::from(workers * each);
        for number in 0..tokens {
            let token = crowd::Message::Token { mask: (actors - 1) as u32, random: number as u32 };
            device.tell(crowd::id(number % actors), token)?;
        }
        Ok(Crowd { actors, tokens, handled_before: device.sum(|r| r.finished), began: Instant::now() })
    }

    /// Halts the crowd. Returns the messages handled per second until then.
    fn end(self, device: &mut Device) -> Result<f64, Failed> {
        let handled = device.sum(|r| r.finished) - self.handled_before;
        let took = self.began.elapsed();
        for key in 0..self.actors {
            device.tell(crowd::id(key), crowd::Message::Halt)?;
        }
        device.quiet()?;
        let (mut kept, mut passed) = (0, 0);
        for key in 0..self.actors {
            let state = device.inspect(crowd::id(key), crowd::State::SIZE)?;
            let state =
                state.and_then(|bytes| crowd::State::from_bytes(&bytes)).ok_or("an actor of the load is gone")?;
            (kept, passed) = (kept + u64::from(state.kept), passed + state.passed);
        }
        expect(kept == self.tokens && passed > self.tokens, || {
            format!("of {} messages of the load {kept} went round to its end, {passed} times in all", self.tokens)
        })?;
        Ok(handled as f64 / took.as_secs_f64())
    }
}

pub fn tick(suite: &Suite) -> Measured {
    let kernel = suite.kernel(suite.usual())?;
    let mut device = Device::start(&kernel)?;
    let (count, repetitions) = (100u32, suite.size(200, 5_000));
    let before = now(&mut device, 0)?;
    let mut cycles = Vec::new();
    for _ in 0..repetitions {
        match device.ask_meanwhile(stopwatch::id(0), stopwatch::Message::Tick { count })? {
            stopwatch::Reply::Took { cycles: took } => cycles.push(took as f64 / f64::from(count)),
            other => return Err(format!("ticks are answered with {other:?}")),
        }
    }
    let cycles_per_ns = rate(before, now(&mut device, 0)?)?;
    device.end()?;
    let ns = cycles.iter().map(|cycles| cycles / cycles_per_ns).collect();
    let method = format!(
        "{count} stamps of a worker's hybrid logical clock one after the other in a handler, by the clock of its \
         multiprocessor; one sample is a hundredth of that"
    );
    Ok(vec![Figure::new("clock tick", "ns", ns, &[50.0, 99.0]).method(&method)])
}
