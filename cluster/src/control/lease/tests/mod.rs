//! Tests each lease rule in isolation. `histories.rs` tests them together.

mod histories;

use super::{Event, Grantor, Holder, Verdict, at_least, at_most};

const LEASE_US: u64 = 400_000;
const SPARE_US: u64 = 50_000;

#[test]
fn spans_are_on_the_safe_side_of_the_drift() {
    for span_us in [0, 1, 99, 100, 101, 399_999, 400_000, 10_000_000] {
        for rate in [0.99, 1.0, 1.01] {
            assert!(at_most(span_us) as f64 / rate <= span_us as f64 + 1e-6, "{span_us} at {rate}");
            assert!(at_least(span_us) as f64 / rate >= span_us as f64, "{span_us} at {rate}");
            assert!(at_least(span_us) as f64 >= span_us as f64 / rate, "{span_us} at {rate}");
        }
    }
}

#[test]
fn a_lease_ends_by_the_clock_of_its_holder_counted_from_the_question() {
    let mut holder = Holder::default();
    assert_eq!(holder.until_us(), 0);
    holder.step(150_000, Event::Granted { sent_us: 100_000, span_us: 400_000 });
    assert_eq!(holder.until_us(), 496_000);
    // The response to an earlier request arrives out of order.
    holder.step(160_000, Event::Granted { sent_us: 50_000, span_us: 400_000 });
    assert_eq!(holder.until_us(), 496_000);
}

#[test]
fn who_votes_alone_holds_its_lease_until_others_are_about_to_vote() {
    let mut holder = Holder::default();
    holder.step(0, Event::Joined { lease_us: LEASE_US });
    assert_eq!(holder, Holder::Without);
    holder.step(0, Event::Alone);
    holder.step(1, Event::Granted { sent_us: 0, span_us: 5 });
    assert_eq!(holder.until_us(), u64::MAX);
    holder.step(1_000_000, Event::Joined { lease_us: LEASE_US });
    assert_eq!(holder.until_us(), 1_396_000);
    holder.step(1_000_000, Event::Joined { lease_us: LEASE_US });
    assert_eq!(holder.until_us(), 1_396_000);
}

#[test]
fn who_has_ended_holds_no_lease_whatever_comes_late() {
    for before in [Holder::Without, Holder::Until(1_000), Holder::Alone] {
        let mut holder = before;
        holder.step(0, Event::Ended);
        holder.step(0, Event::Granted { sent_us: 0, span_us: LEASE_US });
        holder.step(0, Event::Joined { lease_us: LEASE_US });
        holder.step(0, Event::Alone);
        assert_eq!(holder.until_us(), 0, "{before:?}");
    }
}

/// Checks for silent nodes at the required interval throughout a time range. Returns the nodes that were declared dead,
/// and when.
fn poll(grantor: &mut Grantor, from_us: u64, until_us: u64) -> Vec<(u64, u64)> {
    let moments = (from_us..=until_us).step_by(10_000);
    moments
        .flat_map(|now_us| {
            grantor.give_up(now_us, [(1, 0), (2, 0)], |_| false).into_iter().map(move |node| (node, now_us))
        })
        .collect()
}

#[test]
fn a_silent_node_is_given_up_once_and_granted_nothing_until_that_is_settled() {
    let mut grantor = Grantor::new(LEASE_US, SPARE_US);
    assert_eq!(grantor.asked(0, (1, 0), 0), Verdict::NotNow, "it does not lead");
    grantor.leads(0, 7, 0);
    assert_eq!(grantor.asked(0, (1, 0), 0), Verdict::Granted { span_us: 400_000 });
    assert!(poll(&mut grantor, 0, 300_000).is_empty());
    assert_eq!(grantor.asked(300_000, (1, 0), 100_000), Verdict::Granted { span_us: 298_000 });
    assert_eq!(grantor.asked(300_000, (2, 0), 400_000), Verdict::NotNow, "no majority has acknowledged for too long");
    // The leader does not know which lease earlier leaders granted to node 2, which sent a request just before.
    let (before, last) = (at_least(LEASE_US) + SPARE_US, 300_000 + at_least(298_000) + SPARE_US);
    let given_up = poll(&mut grantor, 310_000, 1_000_000);
    let wanted = [(2, before.max(500_000)), (1, last)];
    assert_eq!(given_up.len(), 2, "once: {given_up:?}");
    for ((node, at_us), (wanted, from_us)) in given_up.iter().zip(wanted) {
        assert!(*node == wanted && (from_us..=from_us + 10_001).contains(at_us), "{given_up:?}");
    }
    let now = 1_000_000;
    assert_eq!(grantor.asked(now, (1, 0), 0), Verdict::NotNow);
    grantor.settled(6, 1);
    assert_eq!(grantor.asked(now, (1, 0), 0), Verdict::NotNow, "that was settled for another term");
    grantor.settled(7, 1);
    assert_eq!(grantor.asked(now, (1, 0), 0), Verdict::Granted { span_us: 400_000 });
    assert_eq!(grantor.holders(now + 1).into_iter().collect::<Vec<_>>(), [1]);
    grantor.leads(now + 2, 8, 0);
    assert!(grantor.holders(now + 3).is_empty(), "a new term begins with nothing");
    grantor.follows();
    assert_eq!(grantor.asked(now + 4, (1, 0), 0), Verdict::NotNow);
}

#[test]
fn nobody_is_given_up_for_what_was_the_leaders_own_silence() {
    let mut grantor = Grantor::new(LEASE_US, SPARE_US);
    grantor.leads(0, 7, 0);
    for now_us in (0..=900_000).step_by(100_000) {
        for node in [1, 2] {
            grantor.asked(now_us, (node, 0), 0);
        }
        poll(&mut grantor, now_us, now_us + 90_000);
    }
    // The leader is paused. After that, node 1 gets through first, and node 2 a little later.
    let resumed = 3_000_000;
    assert!(poll(&mut grantor, resumed, resumed).is_empty());
    grantor.asked(resumed, (1, 0), 0);
    assert!(poll(&mut grantor, resumed, resumed + 90_000).is_empty());
    grantor.asked(resumed + 95_000, (2, 0), 0);
    assert!(poll(&mut grantor, resumed + 100_000, resumed + 300_000).is_empty());
    // Without a quorum no lease is granted, but a node that sends requests does not count as silent.
    for now_us in (resumed + 300_000..resumed + 2_000_000).step_by(100_000) {
        for node in [1, 2] {
            assert_eq!(grantor.asked(now_us, (node, 0), 10_000_000), Verdict::NotNow);
        }
        assert!(poll(&mut grantor, now_us, now_us + 90_000).is_empty());
    }
    assert_eq!(poll(&mut grantor, resumed + 2_000_000, resumed + 3_000_000).len(), 2, "then they are silent");
}

#[test]
fn what_a_node_says_of_its_end_is_good_for_that_start_of_it() {
    let mut grantor = Grantor::new(LEASE_US, SPARE_US);
    grantor.leads(0, 7, 0);
    let holders = |grantor: &Grantor, now_us| grantor.holders(now_us).into_iter().collect::<Vec<_>>();
    for node in [1, 2] {
        assert_eq!(grantor.asked(0, (node, 5), 0), Verdict::Granted { span_us: LEASE_US });
    }
    grantor.ends(1, 5);
    assert_eq!(holders(&grantor, 1), [2], "nothing is given to it");
    assert_eq!(grantor.asked(1, (1, 5), 0), Verdict::Granted { span_us: LEASE_US }, "but it still runs its devices");
    grantor.ended(1, 5);
    assert_eq!(grantor.asked(2, (1, 5), 0), Verdict::NotNow, "a request that arrives late");
    grantor.ends(1, 5);
    assert_eq!(grantor.asked(3, (1, 5), 0), Verdict::NotNow);
    assert!(grantor.is_ending(1) && holders(&grantor, 4) == [2]);
    assert_eq!(grantor.asked(5, (1, 6), 0), Verdict::Granted { span_us: LEASE_US }, "it has restarted");
    assert!(!grantor.is_ending(1) && holders(&grantor, 6) == [1, 2]);
    // A failover that was not possible immediately is retried until it succeeds.
    grantor.ended(1, 6);
    assert_eq!(grantor.give_up(7, [(1, 6), (2, 5)], |_| false), [1]);
    assert!(grantor.give_up(8, [(1, 6), (2, 5)], |_| false).is_empty(), "that is in progress");
    grantor.settled(7, 1);
    assert_eq!(grantor.give_up(9, [(1, 6), (2, 5)], |_| false), [1]);
    grantor.settled(7, 1);
    assert!(grantor.give_up(10, [(1, 7), (2, 5)], |_| false).is_empty(), "it has restarted");
}

#[test]
fn a_node_that_does_not_restart_when_expected_is_given_up_soon_after() {
    let mut grantor = Grantor::new(LEASE_US, SPARE_US);
    grantor.leads(0, 7, 0);
    grantor.expects(1, 5 * LEASE_US);
    let mut looks = (0..20 * LEASE_US).step_by(LEASE_US as usize / 10);
    let given_up_us = looks.find(|now_us| !grantor.give_up(*now_us, [(1, 5)], |_| false).is_empty()).unwrap();
    assert!((5 * LEASE_US..6 * LEASE_US).contains(&given_up_us), "{given_up_us}");
}

#[test]
fn nothing_is_given_to_a_node_that_was_started_again_before_it_has_asked_for_its_lease() {
    let mut grantor = Grantor::new(LEASE_US, SPARE_US);
    grantor.leads(0, 7, 0);
    let holders = |grantor: &Grantor, now_us| grantor.holders(now_us).into_iter().collect::<Vec<_>>();
    for node in [1, 2] {
        assert_eq!(grantor.asked(0, (node, 5), 0), Verdict::Granted { span_us: LEASE_US });
    }
    assert_eq!(holders(&grantor, 1), [1, 2]);
    assert!(grantor.give_up(2, [(1, 6), (2, 5)], |_| true).is_empty(), "the earlier start may still hold its lease");
    assert_eq!(holders(&grantor, 3), [2]);
    assert!(grantor.knows(1, 6) && !grantor.knows(1, 5));
    assert_eq!(grantor.asked(4, (1, 6), LEASE_US), Verdict::NotNow, "without a majority");
    assert_eq!(holders(&grantor, 5), [2]);
    assert_eq!(grantor.asked(6, (1, 6), 0), Verdict::Granted { span_us: LEASE_US });
    assert_eq!(holders(&grantor, 7), [1, 2]);
}
