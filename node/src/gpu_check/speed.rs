//! Measures a device's speed from the host. Timed work is counted afterwards, and a measurement is invalid if less was handled.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use ringhold_actor::message::Kind;
use ringhold_actor::plain::Plain;
use ringhold_kernels::checkpoint::{self, Record};

use super::actors::{echo, hop, spray};
use super::ceilings::{COPY, L2, PCIE};
use super::device::Device;
use super::figure::{Figure, Measured, RATES};
use super::kernel::Kernel;
use super::{Failed, expect, failed};

/// Names of the figures.
pub const ASK: &str = "ask from the host";
pub const FROM_HOST: &str = "messages from one host thread";
pub const HOT: &str = "messages to one actor";
/// The number of actors follows.
pub const ALL: &str = "messages between";

const SAMPLES_MAX: usize = 100_000;
const READ: echo::Message = echo::Message::Ask { value: 0, padding: 0 };

pub fn ask(kernel: &Kernel) -> Measured {
    let mut device = Device::start(kernel)?;
    let message = echo::Message::Ask { value: 1, padding: 0 }.to_bytes();
    let mut samples = Vec::new();
    while samples.len() < 2 || samples.len() < SAMPLES_MAX && device.has_time() {
        device.answers.clear();
        let (number, began) = (samples.len() as u64, Instant::now());
        device.push(Kind::Ask, echo::id(0), number, &message)?;
        while device.collect() == 0 {
            device.pause(began, "answer")?;
        }
        samples.push(began.elapsed().as_secs_f64() * 1e6);
        let sum = device.answers.first().and_then(|(_, payload)| echo::Reply::from_bytes(payload));
        let expected = echo::Reply::Sum { sum: number + 1, told: 0 };
        expect(sum == Some(expected), || format!("ask {number} was answered {sum:?}, not {expected:?}"))?;
    }
    device.end()?;
    let figure = Figure::new(ASK, "us", samples.split_off(1 + samples.len() / 100), &[50.0, 99.0, 99.9]);
    let method = "one ask at a time, from before the push until the reply is read by a host that polls, without the first \
        hundredth; every reply checked";
    Ok(vec![figure.budget("p50 4 us, aim 3 us").ceiling(PCIE).method(method)])
}

pub fn from_host(kernel: &Kernel) -> Measured {
    Ok(vec![ingest(kernel, FROM_HOST, 16..=1 << 16)?])
}

/// Times batches of tells from the host.
pub fn ingest(kernel: &Kernel, name: &str, batches: RangeInclusive<u64>) -> Result<Figure, Failed> {
    let mut device = Device::start(kernel)?;
    let tell = echo::Message::Tell { value: 1, padding: 0 }.to_bytes();
    let (actors, mut sent) = (u64::from(kernel.shape.workers) * 4, 0);
    let mut samples = device.rounds(batches).largest(|batch| {
        let began = Instant::now();
        for number in sent..sent + batch {
            device.push(Kind::Tell, echo::id(number % actors), 0, &tell)?;
        }
        sent += batch;
        while device.consumed() < sent {
            device.pause(began, "take the messages")?;
        }
        let rate = batch as f64 / began.elapsed().as_secs_f64();
        // A backlog on the device would make the launch overrun its time.
        device.quiet().map(|()| rate)
    })?;
    let mut told = 0;
    for key in 0..actors {
        let echo::Reply::Sum { told: one, .. } = device.ask_meanwhile(echo::id(key), READ)?;
        told += one;
    }
    expect(told == sent, || format!("{told} messages were handled, not {sent}"))?;
    device.end()?;
    samples.truncate(SAMPLES_MAX);
    let method = "64-byte tells of one host thread, from the first push until the device has freed the last slot; all \
        counted by their actors";
    Ok(Figure::new(name, "messages/s", samples, &RATES).budget("5e7, aim 2e8").ceiling(PCIE).method(method))
}

pub fn hot(kernel: &Kernel) -> Measured {
    // The hot actor's own worker does not send, unless it is the only one.
    let (to, workers) = (kernel.key_on(0, 0), kernel.shape.workers);
    let senders: Vec<u64> = (1.min(workers - 1)..workers).map(|worker| kernel.key_on(worker, 0)).collect();
    let (mut device, mut sent) = (Device::start(kernel)?, 0);
    let samples = device.rounds(16..=kernel.burst_max()).largest(|count| {
        let (began, messages) = (Instant::now(), count * senders.len() as u64);
        for key in &senders {
            device.tell(spray::id(*key), spray::Message::Burst { count, to })?;
        }
        sent += messages;
        device.quiet().map(|()| messages as f64 / began.elapsed().as_secs_f64())
    })?;
    let echo::Reply::Sum { told, .. } = device.ask(echo::id(to), READ)?;
    expect(told == sent, || format!("the actor was told {told} messages, not {sent}"))?;
    device.end()?;
    let method = "many actors send to one, from the first push until the device is idle; counted by the actor";
    Ok(vec![Figure::new(HOT, "messages/s", samples, &RATES).budget("5e6, aim 1e7").ceiling(L2).method(method)])
}

/// Creates up to a million `hop` actors, as far as the time and the memory allow. Returns their number, a power of two.
fn populate(kernel: &Kernel, device: &mut Device) -> Result<u64, Failed> {
    let most = (u64::from(kernel.plan.index_slots / 4) * u64::from(kernel.shape.workers)).min(1 << 20);
    let (began, mut actors) = (Instant::now(), 0);
    while actors == 0 || actors * 2 <= most && began.elapsed() < kernel.work_time / 6 {
        let more = actors.max(32);
        for key in actors..actors + more {
            device.tell(hop::id(key), hop::Message::Next { left: 0, mask: 0 })?;
        }
        device.quiet()?;
        actors += more;
    }
    Ok(actors)
}

pub fn between_all(kernel: &Kernel) -> Measured {
    circulate(kernel, ALL, |left, mask, random| hop::Message::Anyone { left, mask, random })
}

/// Times tokens that actors pass on. `token` gets the number of hops, the mask of the keys, and the token's number.
pub fn circulate(kernel: &Kernel, name: &str, token: impl Fn(u32, u32, u32) -> hop::Message) -> Measured {
    let mut device = Device::start(kernel)?;
    let actors = populate(kernel, &mut device)?;
    let tokens = (actors / 5).min(u64::from(kernel.shape.workers) * (kernel.burst_max() / 2).min(1_600));
    let runs = device.rounds(8..=1 << 20).largest(|hops| {
        let (before, began) = (device.sum(|r| r.finished), Instant::now());
        for number in 0..tokens {
            device.tell(hop::id(number * (actors / tokens)), token(hops as u32, (actors - 1) as u32, number as u32))?;
        }
        let expected = tokens * (hops + 1);
        let windows = watch(&mut device, before + expected * 9 / 10)?;
        let (took, handled) = (began.elapsed(), device.sum(|r| r.finished) - before);
        expect(handled == expected, || format!("{handled} messages were handled, not {expected}"))?;
        Ok::<_, Failed>((expected as f64 / took.as_secs_f64(), windows))
    })?;
    let exist = device.sum(|r| r.actors);
    expect(exist == actors, || format!("{exist} actors exist, not {actors}"))?;
    device.end()?;

    let name = &format!("{name} {actors} actors");
    let figure = |name: &str, samples, method: &str| {
        let figure = Figure::new(name, "messages/s", samples, &RATES).budget("1.8e9 (H200), aim 4e9").ceiling(COPY);
        figure.method(&format!("{tokens} tokens that actors pass on, each run counted: {method}"))
    };
    let (whole, windows): (Vec<f64>, Vec<Vec<f64>>) = runs.into_iter().unzip();
    let mut figures = vec![figure(name, whole, "from the first push until the device is idle")];
    if let windows @ [_, ..] = &windows.concat()[..] {
        let method =
            "in windows of 5 ms, from when all tokens are under way until nine tenths of the messages are handled";
        figures.push(figure(&format!("{name}, steady"), windows.to_vec(), method));
    }
    Ok(figures)
}

/// Waits until the device is idle. Returns the message rates sampled meanwhile, until the device has handled `until`.
fn watch(device: &mut Device, until: u64) -> Result<Vec<f64>, Failed> {
    /// A window's ends are off by the time that the control block takes to copy the counters: some tens of microseconds.
    const WINDOW: Duration = Duration::from_millis(5);
    let began = Instant::now();
    let (mut rates, mut since, mut last) = (Vec::new(), began, device.sum(|r| r.finished));
    loop {
        device.collect();
        if device.link.is_quiet() {
            return Ok(rates);
        }
        device.pause(began, "become idle")?;
        // The counters are in memory that the device writes, and polling slows it down.
        std::thread::sleep(Duration::from_micros(100));
        let took = since.elapsed();
        if took >= WINDOW && last < until {
            let now = device.sum(|r| r.finished);
            if now == last {
                continue;
            }
            if now < until {
                rates.push((now - last) as f64 / took.as_secs_f64());
            }
            (since, last) = (Instant::now(), now);
        }
    }
}

/// Cuts a device whose actors have all changed, and checks the checkpoint's contents.
pub fn checkpoint(kernel: &Kernel) -> Measured {
    let mut device = Device::with_checkpoints(kernel)?;
    let actors = populate(kernel, &mut device)?;
    device.link.ask_cut(1, false);
    let (mut parts, began) = (vec![Vec::new(); device.link.ring_pairs()], Instant::now());
    loop {
        let collect = |(ring_pair, part)| device.link.collect_cut(ring_pair, 1, part, 1 << 20);
        if parts.iter_mut().enumerate().map(collect).filter(|complete| !complete).count() == 0 {
            break;
        }
        device.pause(began, "send its checkpoint")?;
    }
    let pause_ns = device.link.pause_ns();
    device.end()?;

    let (expected, mut keys) = (hop::State { seen: 1 }.to_bytes(), Vec::new());
    for record in parts.iter().flat_map(|part| checkpoint::records(part)) {
        if let Record::Actor { id, state, .. } = record.map_err(failed)? {
            expect(state.bytes() == expected, || format!("the checkpoint has a wrong state for {id:?}: {state:02x?}"))?;
            keys.push(id.key.0);
        }
    }
    keys.sort_unstable();
    expect(keys.iter().copied().eq(0..actors), || {
        format!("the checkpoint's {} records are not the device's {actors} actors", keys.len())
    })?;
    let figure = Figure::new(format!("checkpoint pause, {actors} actors"), "ns", vec![pause_ns as f64], &[50.0]);
    Ok(vec![figure.method("the longest pause of a worker in one cut, for changed states of 8 bytes")])
}
