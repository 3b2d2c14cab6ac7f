//! A kernel that returns loses and reorders nothing, wherever its launches end: in batches, sweeps, cuts and restores.

use std::sync::atomic::Ordering::Relaxed;

use ringhold_kernels::ring_kernel::relaunch;

use super::*;

pub const RETURNING: [Engine; 2] =
    [Engine::kernel(2, 1, 64).returning(), Engine::kernel(3, 2, 32).with_full_inboxes().returning()];

#[test]
#[ignore = "slow"]
fn actors_keep_their_order_and_their_number_when_launches_end_at_random() {
    let mut all = Lived::default();
    let life = Life { rounds: 1_500, walks: 80, crash_one_in: 400, cuts: 20 };
    for seed in 0..if sanitizer().is_empty() { 6 } else { 2 } {
        all += live(seed, true, |random| RETURNING[random.below(2) as usize], life);
    }
    assert!(!all.crashes.is_empty(), "{all:?}");
}

fn wait_for_launches(cutting: &mut Cutting, count: u64) {
    let launches = |cutting: &Cutting| cutting.device.segment.kernel().launches.load(Relaxed);
    let until = launches(cutting) + count;
    cutting.wait("returns", |cutting| launches(cutting) >= until);
}

/// The node takes the cut in small pieces, and the kernel returns between any two of them.
#[test]
#[ignore = "slow"]
fn a_cut_that_waits_for_the_node_is_the_same_as_that_of_an_endless_kernel() {
    let cut = |engine, most_bytes: usize| {
        let mut cutting = Cutting::new(engine);
        cutting.fill(7);
        (2..200).for_each(|key| cutting.push(Kind::Tell, walker::Message::Later, key));
        cutting.wait("is quiet", |cutting| cutting.device.link.is_quiet());
        let returns = relaunch::returns(&cutting.device.segment);
        cutting.wait("is idle", |cutting| !returns || relaunch::is_idle(&cutting.device.segment));
        cutting.device.link.ask_cut(1, true);
        let mut collected = 0;
        while !cutting.device.link.collect_cut(0, 1, &mut cutting.part, 1_000) {
            assert!(cutting.part.len() <= most_bytes, "the cut repeats its records");
            if cutting.part.len() > collected {
                (collected, cutting.began) = (cutting.part.len(), Instant::now());
            }
            assert!(cutting.began.elapsed() < Duration::from_secs(60), "the cut stands still after {collected} bytes");
            let segment = cutting.device.segment.clone();
            if returns && segment.staging(0).host.0.epoch.load(Acquire) != 1 {
                let launches = segment.kernel().launches.load(Relaxed);
                cutting.wait("returns", |_| {
                    segment.kernel().launches.load(Relaxed) > launches || relaunch::is_idle(&segment)
                });
            }
        }
        let mut records: Vec<_> = checkpoint::records(&cutting.part)
            .filter_map(|record| match record.unwrap() {
                Record::Actor { id, state: checkpoint::Stored::Plain(state), .. } => {
                    Some((id.type_id.0, id.key.0, state.to_vec()))
                }
                Record::Timer { header, .. } => Some((0, header.from().key.0, Vec::new())),
                _ => None,
            })
            .collect();
        records.sort();
        (records, cutting.part.len())
    };
    let (endless, bytes) = cut(CUT[1], usize::MAX);
    assert!(endless.len() > 400 && cut(RETURNING[0], 2 * bytes).0 == endless);
}

/// A trial host waits like this for the checkpoint of the device that it takes over.
#[test]
#[ignore = "slow"]
fn a_kernel_returns_while_it_waits_for_its_state() {
    let (registry, engine) = (world::registry(), RETURNING[0]);
    let mut device = Device::new(&registry, engine);
    device.link.begin_restored_term(0);
    device.start(&registry);
    let mut cutting = Cutting { device, engine, part: Vec::new(), letters: 0, began: Instant::now() };
    let mut down = Vec::new();
    checkpoint::push_cut(&mut down, &checkpoint::Cut::default());
    for word in down.chunks(8) {
        wait_for_launches(&mut cutting, 2);
        assert!(cutting.device.link.is_there() && !cutting.device.link.is_running());
        assert_eq!(cutting.device.link.send_down(0, word), 8);
    }
    cutting.wait("is up", |cutting| cutting.device.link.is_running());
}
