//! A ring kernel that is outgrown stops at a cut, from which a CPU finishes as if it had run everything.

use ringhold_kernels::checkpoint;
use ringhold_kernels::link::Refused;
use ringhold_kernels::segment::{Limit, Outgrown};

use super::resting::{describe_output, random_message, start_carts};
use super::*;

/// The messages that exceed each limit, for a cart with 80 lines.
fn excesses() -> [(Value, Limit); 3] {
    [(json!("Read"), Limit::Slot), (json!("Hoard"), Limit::Heap), (json!({"Fill": {"count": 750}}), Limit::State)]
}

/// The excess arrives alone, in a batch, or as a broadcast.
pub fn a_cpu_finishes_from_the_cut(engine: Engine, seed: u64) {
    let random = &mut Random(seed);
    for round in 0..9 {
        let (excess, limit) = excesses()[round % 3].clone();
        let mut script: Vec<_> = (0..20).map(|_| random_message(random)).collect();
        script.push((Kind::Tell, 3, json!({"Fill": {"count": 80}})));
        let (first, is_alone) = (script.len(), round < 3);
        // Only an ask has a reply.
        script.push((if round >= 6 && limit != Limit::Slot { Kind::Every } else { Kind::Ask }, 3, excess));
        script.extend((0..40).map(|_| random_message(random)).map(|(kind, key, message)| (kind, key % 2 + 3, message)));

        let mut reference = start_carts(CPU, &[]);
        script.iter().for_each(|(kind, key, message)| reference.send_json(*kind, *key, message));
        reference.settle();

        let mut kernel = start_carts(engine, &[]);
        for (number, (kind, key, message)) in script.iter().enumerate() {
            if is_alone && number == first {
                kernel.settle();
            }
            let (to, payload) = kernel.encode(*kind, *key, message);
            let mut is_pushed = false;
            kernel.run_until(|shop| {
                is_pushed = shop.try_push(*kind, to, &payload).is_ok();
                is_pushed || shop.device.link.outgrown().is_some()
            });
            if !is_pushed {
                break;
            }
        }
        kernel.run_until(|shop| shop.device.link.outgrown().is_some());
        let Outgrown { actor, limit: exceeded, is_restored, .. } = kernel.device.link.outgrown().unwrap();
        assert_eq!((actor.key, exceeded, is_restored), (kernel.key(3).key, limit, false), "seed {seed}, round {round}");
        // The parked messages outlast a cut.
        kernel.cut_now();
        let (records, cut) = kernel.cut_now();
        kernel.run_until(|shop| shop.output.len() as u64 >= cut.egress);
        kernel.output.truncate(cut.egress as usize);

        let mut cpu = start_carts(CPU, &records);
        script[cut.ingress as usize..].iter().for_each(|(kind, key, message)| cpu.send_json(*kind, *key, message));
        cpu.settle();
        cpu.output.append(&mut kernel.output);
        assert!(describe_output(&cpu) == describe_output(&reference), "seed {seed}, round {round}");
        assert!(cpu.actors() == reference.actors(), "seed {seed}, round {round}");
    }
}

pub fn a_long_message_waits_for_the_hand_over(engine: Engine) {
    let mut shop = start_carts(engine, &[]);
    let (to, payload) = shop.encode(Kind::Tell, 1, &json!({"Add": {"sku": "x".repeat(4_000), "price": 1}}));
    assert_eq!(shop.try_push(Kind::Tell, to, &payload), Err(Refused::Full));
    let expected = Outgrown { actor: to, limit: Limit::Slot, limit_bytes: 3_036, is_restored: false };
    assert_eq!(shop.device.link.outgrown(), Some(expected));
}

pub fn a_kernel_runs_nothing_if_its_initial_state_is_too_large(engine: Engine) {
    let mut cpu = start_carts(CPU, &[]);
    let (to, short) = cpu.encode(Kind::Ask, 1, &json!("Read"));
    let (_, long) = cpu.encode(Kind::Tell, 1, &json!({"Add": {"sku": "x".repeat(4_000), "price": 1}}));
    let header = |kind, payload: &[u8]| Header::new(kind, to, ActorId::default(), payload.len(), Default::default());
    let [mut queued, mut timer, mut actor] = [(); 3].map(|()| {
        let mut records = Vec::new();
        checkpoint::push_message(&mut records, checkpoint::Kind::Queued, 0, &header(Kind::Ask, &short), &short);
        records
    });
    checkpoint::push_message(&mut queued, checkpoint::Kind::Queued, 0, &header(Kind::Tell, &long), &long);
    checkpoint::push_timer(&mut timer, 1, &header(Kind::Tell, &long), &long);
    cpu.send_json(Kind::Tell, 1, &json!({"Fill": {"count": 750}}));
    actor.extend(cpu.cut());
    for (records, limit) in [(queued, Limit::Slot), (timer, Limit::Slot), (actor, Limit::State)] {
        let shop = start(engine, &records);
        let outgrown = shop.device.link.outgrown().unwrap();
        assert_eq!((outgrown.actor, outgrown.limit, outgrown.is_restored), (to, limit, true));
        assert!(!shop.device.link.is_running() && shop.output.is_empty());
    }
}
