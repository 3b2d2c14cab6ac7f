//! Checks a device's results against the CPU's, and the order of its messages.

use std::ops::RangeInclusive;

use ringhold_actor::id::ActorId;
use ringhold_actor::plain::Plain;
use ringhold_actor::schema::Type;

use super::actors::{calculator, echo, spray};
use super::device::{Answer, Device};
use super::kernel::Kernel;
use super::model::Model;
use super::random::Random;
use super::{Failed, expect, values};
use crate::Text;
use crate::rt::Actor;
use crate::shipped::rod;

/// A check's observations as text, or the reason for its failure.
pub type Checked = Result<String, Failed>;

/// Compares arithmetic, mathematical functions and text.
pub fn arithmetic(kernel: &Kernel) -> Checked {
    const WORDS: [&str; 6] = ["", "a", "Grüße", "Grüß", "ringhold", "日本"];
    let Type::Enum(message) = calculator::Actor::schema().message else { unreachable!("it is an enum") };
    let mut tags = (0..message.variants.len()).cycle();
    let compared = compare(kernel, Model::default().with::<calculator::Actor>(), 20..=10_000, |random| {
        let tag = tags.next().expect("it is a cycle");
        // Random bytes would seldom be valid text.
        let message = if message.variants[tag].name == "Write" {
            calculator::Message::Write { word: Text::new(random.pick::<&str>(&WORDS)).expect("the words fit") }
                .to_bytes()
        } else {
            values::variant(&message, tag, random)
        };
        (calculator::id(random.below(4) as u64), message)
    });
    compared.map(|counts| format!("{counts}, with mathematics and text"))
}

pub fn wide_actor(kernel: &Kernel) -> Checked {
    compare(kernel, Model::default().with::<rod::Actor>(), 3..=10_000, rod_message)
}

pub fn rod_message(random: &mut Random) -> (ActorId, Vec<u8>) {
    let message = match random.below(4) {
        // Sometimes beyond the rod's end: a fault.
        0 | 1 => rod::Message::Warm { cell: random.below(1100) as u32, millidegrees: random.bits() as i32 >> 8 },
        2 => rod::Message::Flow { steps: random.below(9) as u32 },
        _ => rod::Message::Read,
    };
    (rod::id(random.below(4) as u64), message.to_bytes())
}

/// Makes every worker send bursts to the next. They grow beyond the size of the rings, if the time allows.
pub fn ordering(kernel: &Kernel) -> Checked {
    let keys: Vec<u64> = (0..kernel.shape.workers).map(|worker| kernel.key_on(worker, 0)).collect();
    let mut device = Device::start(kernel)?;
    let mut sent = 0;
    for count in device.rounds(16..=kernel.burst_max()) {
        for (from, to) in keys.iter().zip(keys.iter().cycle().skip(1)) {
            device.tell(spray::id(*from), spray::Message::Numbered { count, to: *to })?;
        }
        device.quiet()?;
        sent += count;
    }
    for key in &keys {
        let ask = echo::Message::Ask { value: 0, padding: 0 };
        let echo::Reply::Sum { sum, told } = device.ask_meanwhile(echo::id(*key), ask)?;
        expect((sum, told) == (0, sent), || format!("{told} of {sent} messages arrived, {sum} of them out of order"))?;
    }
    let spilled = device.sum(|r| r.spilled);
    device.end()?;
    Ok(format!("{} messages, of which {spilled} met a full ring", sent * keys.len() as u64))
}

/// Sends the same asks to the device and to the native handlers, one at a time. Checks that the answers and the final states of
/// all actors are equal. The number of asks within `asks` depends on the time.
pub fn compare(
    kernel: &Kernel,
    mut model: Model,
    asks: RangeInclusive<u32>,
    mut next: impl FnMut(&mut Random) -> (ActorId, Vec<u8>),
) -> Checked {
    let mut device = Device::start(kernel)?;
    let (mut random, mut asked) = (Random::new(7), 0);
    while asked < *asks.start() || asked < *asks.end() && device.has_time() {
        let (to, message) = next(&mut random);
        let (native, ours) = (model.ask(to, &message), device.ask_bytes(to, &message)?);
        expect(native == ours, || {
            format!(
                "wrong answer to ask {asked}, {}: {}, but on the CPU {}",
                hex::encode(&message),
                text(&ours),
                text(&native)
            )
        })?;
        asked += 1;
    }
    let handled = device.sum(|r| r.finished);
    expect(handled == model.messages, || {
        format!("the device has handled {handled} messages, the native handlers {}", model.messages)
    })?;
    for (id, native) in &model.states {
        let ours = device.inspect(*id, model.state_bytes(id.type_id))?;
        expect(ours == *native, || {
            let [ours, native] = [&ours, native].map(|state| state.as_deref().unwrap_or_default());
            let at = ours.iter().zip(native).take_while(|(ours, native)| ours == native).count();
            let [ours, native] = [ours, native].map(|state| hex::encode(&state[at..state.len().min(at + 16)]));
            format!("wrong state of {id:?} from byte {at}: [{ours}], but on the CPU [{native}]")
        })?;
    }
    device.end()?;
    Ok(format!("{asked} asks, {handled} messages, {} states", model.states.len()))
}

fn text(answer: &Answer) -> String {
    match answer {
        Answer::Reply(bytes) => hex::encode(bytes),
        Answer::Error(reason) => format!("`{reason}`"),
    }
}
