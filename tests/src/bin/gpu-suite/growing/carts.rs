//! Measures a shopping cart that grows, beside the same cart with declared capacities.

use std::time::Instant;

use ringhold::gpu_check::device::Device;
use ringhold::gpu_check::figure::{Figure, Measured, RATES};
use ringhold::gpu_check::kernel::{Kernel, Sizes};
use ringhold::gpu_check::{expect, failed};
use ringhold_actor::id::{ActorId, Key};
use ringhold_actor::json::{self, TypeNames};
use ringhold_actor::message::Kind;
use ringhold_actor::registry::ActorType;
use ringhold_kernels::ring_kernel::THREADS_MIN;
use ringhold_tests::carts::{CARTS, SKUS, add, registry};
use serde_json::json;

use crate::Suite;

const ROUNDS: u64 = 9;
const ASKS: u64 = 2_000;

pub fn measure(suite: &Suite) -> Measured {
    let mut figures = Vec::new();
    for cart @ (.., slot_bytes) in CARTS {
        let usual = suite.usual();
        // The rings take the same memory with either size of slot.
        let slots = usual.slots / (slot_bytes / usual.slot_bytes);
        let sizes = Sizes { threads: suite.size(32, THREADS_MIN), slots, slot_bytes, ..usual };
        let kernel = suite.machine.compile(registry(cart)?, sizes, &suite.folder)?;
        figures.extend(measure_type(&kernel, &registry(cart)?.types()[0], suite.many_actors())?);
    }
    Ok(figures)
}

fn measure_type(kernel: &Kernel, of: &ActorType, carts: u64) -> Measured {
    let cart = |key| ActorId::new(of.type_id, Key(key));
    let mut device = Device::start(kernel)?;
    device.quiet()?;
    let (empty_bytes, mut rates) = (device.sum(|r| r.table_bytes), Vec::new());
    for sku in SKUS.iter().cycle().take(SKUS.len() * (1 + ROUNDS as usize / SKUS.len())) {
        let (message, began) = (add(of, sku, 250)?, Instant::now());
        (0..carts).try_for_each(|key| device.push(Kind::Tell, cart(key), 0, &message))?;
        device.quiet()?;
        rates.push(carts as f64 / began.elapsed().as_secs_f64());
    }
    let bytes = (device.sum(|r| r.table_bytes) - empty_bytes) as f64 / carts as f64;

    let (message, mut times) = (add(of, SKUS[1], 0)?, Vec::new());
    let count = json!({"Count": {"count": 2 + ROUNDS / SKUS.len() as u64}});
    let expected = json::to_bytes(&of.schema.reply, &count, &TypeNames::default()).map_err(failed)?;
    for key in 0..ASKS {
        device.answers.clear();
        let began = Instant::now();
        device.push(Kind::Ask, cart(key), key, &message)?;
        while device.collect() == 0 {
            device.pause(began, "answer")?;
        }
        times.push(began.elapsed().as_secs_f64() * 1e6);
        expect(device.answers[0].1 == expected, || format!("cart {key} answers {:?}", device.answers))?;
    }
    let faults = device.sum(|r| r.faults);
    expect(faults == 0, || format!("{faults} messages have faulted"))?;
    device.end()?;

    let name = |what: &str| format!("{} carts: {what}", of.schema.name);
    let rate = format!("one host thread tells each of {carts} carts with three lines, until the device is idle");
    Ok(vec![
        Figure::new(name("updates"), "messages/s", rates.split_off(SKUS.len()), &RATES).method(&rate),
        Figure::new(name("ask"), "us", times, &[50.0, 99.0]).method("one update at a time, each of another cart"),
        Figure::new(name("memory"), "B", vec![bytes], &[50.0]).method("the pages for each cart, without the index"),
    ])
}
