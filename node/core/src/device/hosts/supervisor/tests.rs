use super::*;

pub const LIMITS: Limits = Limits {
    stalled_after: Duration::from_secs(5),
    deadlines: BTreeMap::new(),
    start_timeout: Duration::from_secs(10),
    leave_timeout: Duration::ZERO,
    can_be_killed: true,
    backoff_min: Duration::from_millis(100),
    backoff_max: Duration::from_secs(1),
};

pub fn at(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn running() -> Supervisor {
    let mut s = Supervisor::new(LIMITS, 1, at(0));
    s.step(at(0), Event::Launched);
    s.step(at(1), Event::Up);
    s
}

fn beats(busy: bool, finished: u64) -> Event {
    Event::Beats(vec![Beat { busy, finished, begun_us: 0, hand: None }])
}

#[test]
fn an_idle_worker_is_never_stalled() {
    let mut s = running();
    for second in 0..3_600 {
        assert_eq!(s.step(at(second * 1000), beats(false, 7)), vec![]);
    }
}

#[test]
fn a_worker_that_waits_for_room_elsewhere_is_not_stalled() {
    let mut s = running();
    for second in 0..60 {
        let beat = Beat { busy: true, finished: 7, begun_us: second, hand: None };
        assert_eq!(s.step(at(second * 1000), Event::Beats(vec![beat])), vec![]);
    }
}

#[test]
fn a_busy_worker_is_stalled_only_when_nothing_is_finished() {
    let mut s = running();
    for second in 0..60 {
        assert_eq!(s.step(at(second * 1000), beats(true, second)), vec![]);
    }
    for second in 60..64 {
        assert_eq!(s.step(at(second * 1000), beats(true, 59)), vec![]);
    }
    let effects = s.step(at(64_000), beats(true, 59));
    assert!(matches!(&effects[..], [Effect::Kill(why)] if why.contains("held one message")), "{effects:?}");
    let effects = s.step(at(64_100), Event::Over("killed by signal 9".into()));
    assert!(matches!(&effects[..], [Effect::Lost(over)] if over.how.contains("held one message")));
    assert_eq!(s.step(at(64_100), Event::Tick), vec![Effect::Launch]);
    assert_eq!(s.restarts, 1);
}

/// Returns a supervisor of a ring kernel that stalled at 6,000 ms.
fn leaving() -> Supervisor {
    let limits = Limits { leave_timeout: Duration::from_secs(1), ..LIMITS };
    let mut s = Supervisor::new(limits, 1, at(0));
    s.step(at(0), Event::Launched);
    s.step(at(1), Event::Up);
    s.step(at(1_000), beats(true, 7));
    let effects = s.step(at(6_000), beats(true, 7));
    assert!(matches!(&effects[..], [Effect::AskToLeave(why)] if why.contains("held one message")), "{effects:?}");
    s
}

#[test]
fn a_host_that_cannot_be_killed_is_stuck_until_its_handler_returns() {
    let mut s = Supervisor::new(Limits { can_be_killed: false, ..LIMITS }, 1, at(0));
    s.step(at(0), Event::Launched);
    s.step(at(1), Event::Up);
    s.step(at(1_000), beats(true, 7));
    let effects = s.step(at(6_000), beats(true, 7));
    assert!(matches!(&effects[..], [Effect::Stuck(why)] if why.contains("held one message")), "{effects:?}");
    assert_eq!(s.step(at(60_000), beats(true, 7)), vec![], "it is reported once");
    assert_eq!(s.step(at(61_000), beats(true, 8)), vec![Effect::Unstuck]);
    assert!(matches!(s.state(), State::Running { .. }));
    let effects = s.step(at(66_000), beats(true, 8));
    assert!(matches!(&effects[..], [Effect::Stuck(_)]), "{effects:?}");
    assert_eq!(s.step(at(66_001), Event::Stop), vec![Effect::AskToEnd]);
}

#[test]
fn a_ring_kernel_is_asked_to_leave_before_its_host_is_killed() {
    let mut s = leaving();
    assert_eq!(s.step(at(6_999), Event::Tick), vec![]);
    assert_eq!(s.step(at(6_999), beats(false, 8)), vec![], "it must exit, though it made progress");
    let effects = s.step(at(7_000), Event::Tick);
    assert!(matches!(&effects[..], [Effect::Kill(why)] if why.contains("held one message")), "{effects:?}");
    assert_eq!(s.step(at(7_001), Event::Tick), vec![], "once");
    let effects = s.step(at(7_002), Event::Over("killed by signal 9".into()));
    assert!(matches!(&effects[..], [Effect::Lost(over)] if over.how.contains("held one message")), "{effects:?}");
}

#[test]
fn what_a_host_had_that_leaves_when_asked_is_lost_as_after_a_kill() {
    let mut s = leaving();
    let effects = s.step(at(6_500), Event::Over("ended in order".into()));
    assert!(matches!(&effects[..], [Effect::Lost(over)] if over.how.contains("held one message")), "{effects:?}");
    assert_eq!(s.step(at(7_000), Event::Tick), vec![Effect::Launch], "there is nothing to kill");
}

#[test]
fn a_host_that_was_asked_to_leave_is_killed_though_its_node_ends() {
    let mut s = leaving();
    assert_eq!(s.step(at(6_500), Event::Stop), vec![], "it was already asked to exit");
    assert_eq!(s.step(at(6_999), Event::Tick), vec![]);
    assert!(matches!(&s.step(at(7_000), Event::Tick)[..], [Effect::Kill(_)]));
    assert_eq!(s.step(at(7_001), Event::Tick), vec![]);
    assert_eq!(s.step(at(7_002), Event::Over("killed by signal 9".into())), vec![Effect::Ended]);
    let mut s = leaving();
    s.step(at(6_500), Event::Stop);
    assert_eq!(s.step(at(6_600), Event::Over("ended in order".into())), vec![Effect::Ended]);
}

#[test]
fn restarts_that_follow_closely_wait_longer_each_time() {
    let mut s = running();
    let mut now = 100;
    let mut waits = vec![];
    for _ in 0..6 {
        s.step(at(now), Event::Over("crash".into()));
        let gone = now;
        while s.step(at(now), Event::Tick).is_empty() {
            now += 10;
        }
        waits.push(now - gone);
        s.step(at(now), Event::Up);
    }
    // Jitter shortens each backoff by up to half.
    for (wait, whole) in waits.into_iter().zip([0, 200, 400, 800, 1000, 1000]) {
        assert!((whole / 2..=whole + 9).contains(&wait), "{wait} of {whole}");
    }
    now += 60_000;
    s.step(at(now), Event::Over("crash".into()));
    assert_eq!(s.step(at(now), Event::Tick), vec![Effect::Launch], "a proven host is restarted at once");
}

#[test]
fn a_host_that_lacked_something_is_not_started_again_at_once() {
    let mut s = running();
    s.step(at(100), Event::Over(Over { how: "no memory".into(), remedy: Remedy::RestartLater, blames: false }));
    assert_eq!(s.step(at(149), Event::Tick), vec![]);
    assert_eq!(s.step(at(200), Event::Tick), vec![Effect::Launch]);
}

#[test]
fn a_device_that_is_not_to_be_trusted_is_never_started_again() {
    let mut s = running();
    let over = Over { how: "it fell off the bus".into(), remedy: Remedy::GiveUp, blames: false };
    assert_eq!(s.step(at(100), Event::Over(over.clone())), vec![Effect::Lost(over), Effect::GiveUp]);
    for hour in 1..24 {
        assert_eq!(s.step(at(hour * 3_600_000), Event::Tick), vec![]);
    }
    assert_eq!(*s.state(), State::GivenUp { why: "it fell off the bus".into() });
    assert_eq!(s.step(at(90_000_000), Event::Stop), vec![Effect::Ended]);
}

#[test]
fn a_device_that_stands_still_begins_again_when_it_is_to_and_has_not_failed() {
    let mut s = running();
    assert_eq!(s.step(at(5), Event::Resume), vec![], "it runs");
    s.mark_quiesced();
    for event in [Event::Tick, beats(true, 1), Event::Over("late".into()), Event::Up] {
        assert_eq!(s.step(at(60_000), event), vec![]);
    }
    assert_eq!(s.step(at(60_001), Event::Resume), vec![Effect::Launch]);
    s.step(at(60_002), Event::Up);
    s.step(at(60_003), Event::Over("crash".into()));
    assert_eq!(s.step(at(60_003), Event::Tick), vec![Effect::Launch], "the first failure");
    assert_eq!(s.restarts, 1, "a quiesced device was not restarted");
    s.mark_quiesced();
    assert_eq!(s.step(at(60_004), Event::Stop), vec![Effect::Ended]);
}

#[test]
fn stopping_asks_first_and_ends_once() {
    let mut s = running();
    assert_eq!(s.step(at(5), Event::Stop), vec![Effect::AskToEnd]);
    assert_eq!(s.step(at(6), Event::Stop), vec![]);
    assert_eq!(s.step(at(7), Event::Over("ended in order".into())), vec![Effect::Ended]);
    assert_eq!(s.step(at(8), Event::Over("again".into())), vec![]);
}

#[test]
fn a_host_that_is_to_leave_at_once_is_killed_where_it_does_not() {
    let mut s = running();
    s.kill_at(at(1));
    assert!(!matches!(s.step(at(2), Event::Tick)[..], [Effect::Kill(_)]), "it was not asked to stop");
    s.step(at(5), Event::Stop);
    s.kill_at(at(1_005));
    assert_eq!(s.step(at(1_004), Event::Tick), vec![]);
    assert!(matches!(s.step(at(1_005), Event::Tick)[..], [Effect::Kill(_)]));
    assert_eq!(s.step(at(1_006), Event::Tick), vec![], "once");
    assert_eq!(s.step(at(1_007), Event::Over("killed by signal 9".into())), vec![Effect::Ended]);
}

#[test]
fn a_host_that_does_not_come_up_is_killed() {
    let mut s = Supervisor::new(LIMITS, 1, at(0));
    assert_eq!(s.step(at(9_999), Event::Tick), vec![]);
    assert!(matches!(&s.step(at(10_000), Event::Tick)[..], [Effect::Kill(_)]));
}

#[test]
fn a_host_with_much_to_begin_with_has_all_the_time_that_it_takes() {
    let mut s = Supervisor::new(LIMITS, 1, at(0));
    assert_eq!(s.step(at(9_000), Event::Restoring), vec![]);
    assert_eq!(s.step(at(18_999), Event::Tick), vec![]);
    assert!(matches!(&s.step(at(19_000), Event::Tick)[..], [Effect::Kill(_)]));
}

#[test]
fn a_worker_is_judged_by_the_deadline_of_the_type_it_has_in_hand() {
    let (quick, slow) = (TypeId(1), TypeId(2));
    let deadlines = [(quick, Duration::from_millis(200)), (slow, Duration::from_secs(60))].into();
    let limits = Limits { deadlines, ..LIMITS };
    let stalls_after = |hand| {
        let mut s = Supervisor::new(limits.clone(), 1, at(0));
        s.step(at(0), Event::Launched);
        s.step(at(1), Event::Up);
        let beat = Beat { busy: true, finished: 7, begun_us: 0, hand };
        (0..1_000).map(|n| n * 100).find(|ms| !s.step(at(*ms), Event::Beats(vec![beat])).is_empty())
    };
    assert_eq!(stalls_after(Some(quick)), Some(200));
    assert_eq!(stalls_after(Some(slow)), Some(60_000));
    assert_eq!(stalls_after(Some(TypeId(3))), Some(5_000), "a type without a deadline has the default");
    assert_eq!(stalls_after(None), Some(5_000), "nothing in hand, and something waits");
}

#[test]
fn each_worker_has_its_own_deadline() {
    let limits = Limits { deadlines: [(TypeId(2), Duration::from_secs(60))].into(), ..LIMITS };
    let mut s = Supervisor::new(limits, 1, at(0));
    s.step(at(0), Event::Launched);
    s.step(at(1), Event::Up);
    let beat = |hand| Beat { busy: true, finished: 7, begun_us: 0, hand };
    let both = Event::Beats(vec![beat(Some(TypeId(2))), beat(Some(TypeId(1)))]);
    assert_eq!(s.step(at(1_000), both.clone()), vec![]);
    let effects = s.step(at(6_000), both);
    assert!(matches!(&effects[..], [Effect::Kill(why)] if why.starts_with("worker 1 held")), "{effects:?}");
}

#[test]
fn pauses_before_restarts_double_up_to_the_most_and_are_not_alike() {
    let pauses = |seed| {
        let mut s = Supervisor::new(LIMITS, seed, at(0));
        let pause = |s: &mut Supervisor| {
            s.step(at(0), Event::Over("gone".into()));
            let State::Waiting { until, .. } = *s.state() else { panic!("{:?}", s.state()) };
            s.step(until, Event::Tick);
            until
        };
        (0..8).map(|_| pause(&mut s)).collect::<Vec<_>>()
    };
    let ours = pauses(1);
    assert_eq!(ours[0], Duration::ZERO, "the first is at once");
    for (failure, pause) in ours.iter().enumerate().skip(1) {
        let whole = at(100 << failure).min(LIMITS.backoff_max);
        assert!(whole / 2 <= *pause && *pause <= whole, "{failure}: {pause:?} of {whole:?}");
    }
    assert_eq!(ours, pauses(1), "a seed repeats");
    assert_ne!(ours, pauses(2));
}
