//! A cut repeats no timer that the last one had, unless a later timer is gone.

use super::*;

/// Waits until only this many timers are left, and cuts. Returns how many of them the cut contained.
fn written(world: &mut World, timers: usize, whole: bool) -> usize {
    let (began, last) = (Instant::now(), world.committed.epoch);
    while world.committed.epoch == last {
        if world.is_idle_with(timers as u64) {
            world.ask_cut_as(whole);
        }
        world.step();
        assert!(began.elapsed() < Duration::from_secs(240), "{:#?}", world.device.link.read());
    }
    let distinct: std::collections::BTreeSet<_> = world.committed.others.iter().collect();
    assert_eq!((world.committed.others.len(), distinct.len()), (timers, timers));
    timers - world.committed.timers_kept
}

#[test]
fn a_cut_contains_only_the_changed_timers() {
    let engines: [world::Choose; 3] = [|_| Engine::Cpu { workers: 3 }, |_| CUT[1], |_| relaunch::RETURNING[0]];
    for choose in engines {
        let world = &mut World::new(1, true, choose);
        (0..3).for_each(|key| world.tell(walker::Message::Later, key));
        assert_eq!(written(world, 3, true), 3);
        (3..300).for_each(|key| world.tell(walker::Message::Later, key));
        assert_eq!(written(world, 300, false), 297);
        assert_eq!(written(world, 300, false), 0);
        world.tell(walker::Message::Later, 300);
        assert_eq!(written(world, 301, false), 1);
        world.send(Kind::Inspect, walker::id(150), Some(Reason::Stopped), 0u32.to_le_bytes().into());
        assert!(written(world, 300, false) >= 3, "the timers before a stopped one are replaced");
        assert_eq!(written(world, 300, true), 300);
        world.crash();
        assert_eq!(written(world, 300, false), 300);
        assert_eq!(written(world, 300, false), 0);
        assert_eq!(written(world, 300, false), 300, "the ninth cut");
    }
}
