//! Measures the device's speed. Timed work is counted afterwards, and a measurement is invalid if less was handled.

use std::time::{Duration, Instant};

use ringhold::gpu_check::ceilings::{self, PCIE};
use ringhold::gpu_check::device::{Device, TIMEOUT};
use ringhold::gpu_check::figure::{Figure, Measured, RATES};
use ringhold::gpu_check::{expect, speed};
use ringhold_actor::id::Key;
use ringhold_actor::message::Kind;
use ringhold_actor::outbox::AWAY;
use ringhold_actor::plain::Plain;

use super::Suite;
use super::actors::{self, echo, hop, spray};

pub fn ceilings(suite: &Suite) -> Measured {
    let card = suite.machine.card().ok_or("the emulated device has no ceilings of its own")?;
    let (code, mut figures) = (card.compile(&ceilings::program(), None)?, Vec::new());
    ceilings::measure(card, &code, suite.usual().memory, TIMEOUT / 3, |figure| figures.push(figure))?;
    Ok(figures)
}

pub fn compile_and_start(suite: &Suite) -> Measured {
    // A directory with no cached kernels.
    let folder = tempfile::tempdir().map_err(|e| format!("no temporary folder: {e}"))?;
    let compile = |sizes| suite.machine.compile(actors::for_kernels(), sizes, folder.path());
    let (kernel, short) = (compile(suite.usual())?, compile(suite.short())?);
    let mut starts = Vec::new();
    for _ in 0..20 {
        let device = Device::start(&kernel)?;
        starts.push(device.start_time.as_secs_f64() * 1e3);
        device.end()?;
    }
    let compiled = [kernel, short].map(|kernel| kernel.compile_time.as_secs_f64()).to_vec();
    Ok(vec![
        Figure::new("compile", "s", compiled, &[50.0, 99.0]).method("two kernels, each with all actors of the suite"),
        Figure::new("start", "ms", starts, &[50.0, 99.0]).method("from the launch until every block is up, 20 times"),
    ])
}

/// Yields at most `most` repetitions, and stops after a few seconds.
fn repetitions(most: u64) -> impl Iterator<Item = u64> {
    let until = Instant::now() + Duration::from_secs(4);
    (0..most.min(20_000)).take_while(move |repetition| *repetition < 3 || Instant::now() < until)
}

pub fn ingest(suite: &Suite) -> Measured {
    let kernel = suite.kernel(suite.usual())?;
    let batches: &[u64] = suite.size(&[1, 64], &[1, 16, 64, 256, 1_024, 4_096, 16_384]);
    let measure = |&batch| speed::ingest(&kernel, &format!("ingest, batches of {batch}"), batch..=batch);
    batches.iter().map(measure).collect()
}

pub fn egress(suite: &Suite) -> Measured {
    let kernel = suite.kernel(suite.usual())?;
    let mut figures = Vec::new();
    let (batches, total): (&[u64], u64) =
        suite.size((&[1, 64], 1_000), (&[1, 16, 64, 256, 1_024, 4_096, 16_384], 4_000_000));
    let owners = kernel.owners(true);
    let key =
        |away: bool| (0..).find(|key| (owners.of(Key(*key)) == AWAY) == away).expect("half of the shards are away");
    let (here, away) = (key(false), key(true));
    for &batch in batches {
        let mut device = Device::start_with(&kernel, &owners)?;
        let mut samples = Vec::new();
        for _ in repetitions(total / batch) {
            let (mut taken, mut wrong) = (0, 0);
            let began = Instant::now();
            device.tell(spray::id(here), spray::Message::Burst { count: batch, to: away })?;
            while taken < batch {
                let (first, mut next) = (taken, taken);
                device.link.drain(1024, |header, payload| {
                    // They arrive in the order sent, like the messages of any pair.
                    let sent = echo::Message::Tell { value: next, padding: 0 };
                    let right = header.is(Kind::Tell) && header.to() == echo::id(away);
                    wrong += u64::from(!right || echo::Message::from_bytes(payload) != Some(sent));
                    next += 1;
                });
                taken = next;
                if taken == first {
                    device.pause(began, "send them off")?;
                }
            }
            samples.push(batch as f64 / began.elapsed().as_secs_f64());
            expect(taken == batch && wrong == 0, || {
                format!("of {batch} messages {taken} came, {wrong} of them wrong")
            })?;
        }
        device.end()?;
        let figure = Figure::new(format!("egress, bursts of {batch}"), "messages/s", samples, &RATES);
        let method = "one actor tells 64-byte messages to an actor that is not on the device, from the push of what sets it \
            off until the host has read the last; each one checked";
        figures.push(figure.ceiling(PCIE).method(method));
    }
    Ok(figures)
}

pub fn to_the_next(suite: &Suite) -> Measured {
    let token = |left, mask, _| hop::Message::Next { left, mask };
    speed::circulate(&suite.kernel(suite.usual())?, "messages to the next of", token)
}

pub fn idle(suite: &Suite) -> Measured {
    let kernel = suite.kernel(suite.usual())?;
    let mut device = Device::start(&kernel)?;
    let actors = suite.many_actors();
    let mut held = Vec::new();
    for keys in [0..actors, actors..2 * actors] {
        for key in keys {
            device.tell(echo::id(key), echo::Message::Tell { value: 1, padding: 0 })?;
        }
        device.quiet()?;
        held.push((device.sum(|r| r.actors), device.sum(|r| r.table_bytes)));
    }
    let [(half, bytes_before), (all, bytes)] = held[..] else { unreachable!("there are two ranges") };
    expect(half == actors && all == 2 * actors, || format!("{half} and {all} actors exist, not {actors} and twice"))?;
    expect(bytes > bytes_before, || "the device says that its actors take no memory".into())?;
    device.end()?;
    let each = (bytes - bytes_before) as f64 / actors as f64 - size_of::<echo::State>() as f64;
    let figure = Figure::new("bytes of an idle actor, over its state", "B", vec![each], &[50.0]);
    let method = "how much more the tables hold after twice as many actors, less the states. Whole pages; without the index, \
        which is reserved at the launch: 8 B a place, of which three quarters are used at most";
    Ok(vec![figure.budget("256 B").method(method)])
}
