//! Measures the kernel that returns, which a device runs on a shared GPU.

use std::time::Instant;

use ringhold_actor::message::Kind;
use ringhold_actor::plain::Plain;
use ringhold_kernels::ring_kernel::relaunch;

use super::actors::{echo, hop};
use super::device::Device;
use super::figure::{Figure, Measured};
use super::kernel::Kernel;
use super::{expect, speed};

/// Names of the figures. The number of actors follows the second.
pub const WAKE: &str = "shared: ask with no kernel running";
pub const ALL: &str = "shared: messages between";

/// Times asks that each have to launch the kernel.
pub fn wake(kernel: &Kernel) -> Measured {
    let mut device = Device::start(kernel)?;
    let (message, mut samples) = (echo::Message::Ask { value: 1, padding: 0 }.to_bytes(), Vec::new());
    while samples.len() < 2 || device.has_time() {
        let began = Instant::now();
        while !relaunch::is_idle(device.link.segment()) {
            device.pause(began, "return when it was idle")?;
        }
        let (number, began) = (samples.len() as u64, Instant::now());
        device.push(Kind::Ask, echo::id(0), number, &message)?;
        device.link.ring();
        while device.collect() == 0 {
            device.pause(began, "answer")?;
        }
        samples.push(began.elapsed().as_secs_f64() * 1e6);
        let sum = device.answers.pop().and_then(|(_, payload)| echo::Reply::from_bytes(&payload));
        let expected = echo::Reply::Sum { sum: number + 1, told: 0 };
        expect(sum == Some(expected), || format!("ask {number} was answered {sum:?}, not {expected:?}"))?;
    }
    device.end()?;
    let method = "one ask at a time, each after the kernel has returned, from before the push until the reply is read by a \
        host that polls, without the first; every reply checked";
    Ok(vec![Figure::new(WAKE, "us", samples.split_off(1), &[50.0, 99.0]).method(method)])
}

pub fn between_all(kernel: &Kernel) -> Measured {
    let mut figures = speed::circulate(kernel, ALL, |left, mask, random| hop::Message::Anyone { left, mask, random })?;
    // The median of short windows would leave out the relaunches.
    figures.truncate(1);
    Ok(figures)
}

pub fn checkpoint(kernel: &Kernel) -> Measured {
    let figures = speed::checkpoint(kernel)?.into_iter();
    Ok(figures.map(|figure| Figure { name: format!("shared: {}", figure.name), ..figure }).collect())
}
