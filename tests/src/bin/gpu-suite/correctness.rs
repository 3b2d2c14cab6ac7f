//! Checks a device's guarantees on the device under test.

use ringhold::gpu_check::correctness::{Checked, compare, rod_message};
use ringhold::gpu_check::device::Device;
use ringhold::gpu_check::model::Model;
use ringhold::gpu_check::{Failed, expect};
use ringhold::rt::Actor;
use ringhold::shipped::flights::{aircraft, airport, carrier};
use ringhold::shipped::{account, counter, rod};
use ringhold_actor::id::{ActorId, Key};
use ringhold_actor::plain::Plain;
use ringhold_tests::differential::random::Random;
use ringhold_tests::differential::values;

use super::Suite;
use super::actors::{circle, echo, listener, row, slab, talker};

/// Compiles the kernels for the later steps, in parallel.
pub fn compile(suite: &Suite) -> Checked {
    let done = std::thread::scope(|scope| {
        let usual = [suite.usual(), suite.short()].map(|sizes| scope.spawn(move || suite.kernel(sizes)));
        let wide = suite.size(BLOCKS_EMULATED, BLOCKS).iter();
        let wide: Vec<_> = wide.map(|threads| scope.spawn(|| suite.wide_kernel(*threads))).collect();
        let done = usual.into_iter().chain(wide).map(|kernel| kernel.join());
        done.map(|kernel| kernel.unwrap_or_else(|_| Err("its compiler panicked".into()))).collect::<Vec<_>>()
    });
    let count = done.len();
    done.into_iter().try_for_each(|kernel| kernel.map(drop))?;
    Ok(format!("{count} of them"))
}

pub fn ordering_and_spill(suite: &Suite) -> Checked {
    let kernel = suite.kernel(suite.short())?;
    let mut device = Device::start(&kernel)?;
    let (talkers, listeners, rounds) = (48u64, 9u32, suite.size(40u32, 1_000));
    for talker in 0..talkers {
        device.tell(talker::id(talker), talker::Message::Talk { rounds, listeners })?;
    }
    device.quiet()?;
    let heard = talkers * u64::from(rounds);
    for key in 0..u64::from(listeners) {
        let reply = device.ask(listener::id(key), listener::Message::Read)?;
        let expected = listener::Reply::Heard { heard, out_of_order: 0 };
        expect(reply == expected, || format!("listener {key}: {reply:?}, not {expected:?}"))?;
    }
    let spilled = device.sum(|r| r.spilled);
    expect(spilled > 0, || "nothing was spilled: the check did not try what it is for".into())?;
    device.end()?;
    Ok(format!("{} messages in order, {spilled} of them spilled", heard * u64::from(listeners)))
}

pub fn cyclic_saturation(suite: &Suite) -> Checked {
    let kernel = suite.kernel(suite.short())?;
    let mut device = Device::start(&kernel)?;
    let (tokens, left) = suite.size((10u64, 40u32), (200, 400));
    for start in 0..tokens {
        device.tell(circle::id(start), circle::Message::Token { left, double: 7, members: 97 })?;
    }
    device.quiet()?;
    // Each token doubles 7 times, and its 128 copies live on: 2^8 - 1 + 128 × (left - 7) runs.
    let expected = tokens * (255 + 128 * u64::from(left - 7));
    let (finished, sent, spilled) = (device.sum(|r| r.finished), device.sum(|r| r.sent), device.sum(|r| r.spilled));
    expect(finished == expected, || format!("{finished} messages were handled, not {expected}"))?;
    expect(sent + tokens == expected, || format!("{sent} messages were sent, not {}", expected - tokens))?;
    expect(spilled > 0, || "nothing was spilled: the rings were never full".into())?;
    device.end()?;
    Ok(format!("{expected} messages in circles, {spilled} of them spilled"))
}

pub fn many_actors(suite: &Suite) -> Checked {
    let kernel = suite.kernel(suite.usual())?;
    let mut device = Device::start(&kernel)?;
    let count = suite.many_actors();
    for key in 0..count {
        device.tell(echo::id(key), echo::Message::Tell { value: key, padding: 1 })?;
    }
    device.quiet()?;
    let actors = device.sum(|r| r.actors);
    expect(actors == count, || format!("{actors} actors exist, not {count}"))?;
    let mut random = Random::new(1);
    for _ in 0..200 {
        let key = random.bits() % count;
        let state = device.inspect(echo::id(key), size_of::<echo::State>())?;
        let expected = echo::State { sum: key + 1, told: 1 }.to_bytes();
        expect(state.as_ref() == Some(&expected), || format!("actor {key} holds {state:?}, not {expected:?}"))?;
    }
    device.end()?;
    Ok(format!("{count} actors, 200 of them inspected"))
}

/// The block sizes with which wide actors are tested: fewer threads than they want, and as many or more.
const BLOCKS_EMULATED: &[u32] = &[32, 64];
pub const BLOCKS: &[u32] = &[128, 256, 1024];

fn wide_is_native(
    suite: &Suite,
    model: impl Fn() -> Model,
    next: impl Fn(&mut Random) -> (ActorId, Vec<u8>) + Copy,
) -> Checked {
    let mut said = Vec::new();
    for &threads in suite.size(BLOCKS_EMULATED, BLOCKS) {
        let kernel = suite.wide_kernel(threads)?;
        let compared = compare(&kernel, model(), suite.asks()..=suite.asks(), next);
        said.push(format!("blocks of {threads}: {}", compared.map_err(|why| format!("blocks of {threads}: {why}"))?));
    }
    Ok(said.join("; "))
}

pub fn row_is_native(suite: &Suite) -> Checked {
    use row::Message;
    let model = || Model::default().with::<row::Actor>();
    wide_is_native(suite, model, |random| {
        let message = match random.below(4) {
            0 => Message::Fill { seed: random.bits() as u32 },
            1 => Message::Spoil { at: random.below(100) as u32 },
            _ => Message::Mix { by: random.below(200) as u32 },
        };
        (row::id(random.below(5) as u64), message.to_bytes())
    })
}

pub fn rod_is_native(suite: &Suite) -> Checked {
    wide_is_native(suite, || Model::default().with::<rod::Actor>(), rod_message)
}

pub fn slab_is_native(suite: &Suite) -> Checked {
    let model = || Model::default().with::<slab::Actor>();
    wide_is_native(suite, model, |random| {
        // One in three faults, in the middle of a loop.
        let at = random.below(4500) as u32;
        (slab::id(random.below(3) as u64), slab::Message::Mix { by: random.bits() as u32, at }.to_bytes())
    })
}

pub fn shipped_are_native(suite: &Suite) -> Checked {
    let kernel = suite.kernel(suite.usual())?;
    let mut said = Vec::new();
    let schemas = [
        account::Actor::schema(),
        counter::Actor::schema(),
        aircraft::Actor::schema(),
        airport::Actor::schema(),
        carrier::Actor::schema(),
    ];
    for schema in schemas {
        // The model needs all types, because an aircraft tells airports and carriers.
        let model = Model::default().with::<account::Actor>().with::<counter::Actor>().with::<aircraft::Actor>();
        let model = model.with::<airport::Actor>().with::<carrier::Actor>();
        let own = schema.type_id();
        let compared = compare(&kernel, model, suite.asks()..=suite.asks(), |random| {
            (ActorId::new(own, Key(random.below(4) as u64)), values::value(&schema.message, &[own], random))
        })?;
        said.push(format!("{}: {compared}", schema.name));
    }
    Ok(said.join("; "))
}

const LAUNCHES: u64 = 50;

pub fn relaunch(suite: &Suite) -> Checked {
    let kernel = suite.kernel(suite.usual())?;
    let mut device = Device::start(&kernel)?;
    // The first launch has made its permanent allocations by now. No kernel may run while the GPU is queried.
    device.stop()?;
    let free_before = suite.machine.free_bytes();
    let mapped_before = mappings()?;
    for launch in 1..=LAUNCHES {
        device.launch()?;
        for key in 0..8 {
            let reply = device.ask(counter::id(key), counter::Message::Add { amount: launch })?;
            expect(reply == counter::Reply::Count { count: launch }, || {
                format!("launch {launch}: counter {key} has {reply:?}: it is not new")
            })?;
        }
        let never = device.inspect(counter::id(1000u64), size_of::<counter::State>())?;
        expect(never.is_none(), || format!("launch {launch}: an actor that never was has {never:?}"))?;
        device.stop()?;
    }
    let mapped = mappings()?;
    expect(mapped < mapped_before + LAUNCHES as usize / 2, || {
        format!("this process has {mapped_before} mappings before {LAUNCHES} launches, and {mapped} after")
    })?;
    let (Some(before), Some(after)) = (free_before, suite.machine.free_bytes()) else {
        return Ok(format!("{LAUNCHES} launches, and no more of the process's memory is mapped"));
    };
    let lost = before.saturating_sub(after);
    expect(lost < 16 << 20, || format!("{lost} bytes of GPU memory are gone after {LAUNCHES} launches"))?;
    Ok(format!("{LAUNCHES} launches, {lost} bytes of GPU memory lost"))
}

/// Counts this process's memory mappings: arenas, stacks, pinned segments. A launch that leaks adds one each time.
fn mappings() -> Result<usize, Failed> {
    let maps = std::fs::read_to_string("/proc/self/maps").map_err(|e| format!("/proc/self/maps: {e}"))?;
    Ok(maps.lines().count())
}
