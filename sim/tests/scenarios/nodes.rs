//! Tests the whole-cluster scenario: seeds are reproducible and pass, and planted faults are detected.

use ringhold_cluster::balancer::Failpoint as AboutBalance;
use ringhold_cluster::control::failpoint::Failpoint as AboutLeases;
use ringhold_node::runtime::failpoint::Failpoint;
use ringhold_sim::driver::Report;
use ringhold_sim::nodes::plan::Bias;
use ringhold_sim::nodes::{Figures, Options, Plant, run};

use crate::checks::{assert_exercised, assert_passes, assert_reproducible};

fn plain(seed: u64) -> Report<Figures> {
    run(seed, Options::default())
}

#[test]
#[ignore = "slow"]
fn the_same_seed_gives_the_same_trace_here_and_in_another_process() {
    assert_reproducible("nodes", &[1, 2, 3], plain);
}

#[test]
#[ignore = "slow"]
fn shards_that_move_by_themselves_come_to_rest_with_an_even_share_and_a_balancer_that_never_rests_is_noticed() {
    let of = |seed, plant| run(seed, Options { plant, bias: Some(Bias::Balance), ..Options::default() }).violations;
    let right = of(1, None);
    assert!(right.is_empty(), "{right:#?}");
    let wrong = of(1, Some(Plant::Balancer(AboutBalance::NeverRests)));
    assert!(wrong.iter().any(|why| why.contains("not even") || why.contains("has moved")), "{wrong:#?}");
}

#[test]
#[ignore = "slow"]
fn a_client_is_told_that_all_is_done_only_once_it_is_and_a_node_that_looks_only_at_itself_is_noticed() {
    let of = |seed, plant| run(seed, Options { plant, bias: Some(Bias::Settles), ..Options::default() }).violations;
    // Output waited for a move within a node (12), and for a checkpoint that was being made durable (15).
    for seed in [12, 15] {
        let right = of(seed, None);
        assert!(right.is_empty(), "seed {seed}: {right:#?}");
    }
    let wrong = of(0, Some(Plant::Node(Failpoint::SettlesAlone)));
    assert!(wrong.iter().any(|why| why.contains("was told that all was done")), "{wrong:#?}");
}

#[test]
#[ignore = "slow"]
fn tables_and_changes_agree_with_the_model_while_shards_move_and_nodes_fail() {
    let figures = assert_passes(run(0, Options { bias: Some(Bias::Tables), ..Options::default() }));
    assert!(figures.tables > 0 && figures.changes > 0 && figures.edits > 0, "{figures:?}");
}

#[test]
#[ignore = "slow"]
fn broadcasts_survive_failovers_and_moves_and_a_lost_one_is_noticed() {
    assert_every_seed_notices(
        Plant::Node(Failpoint::DropsResentBroadcasts),
        Bias::Broadcasts,
        &["messages out of order"],
    );
}

#[test]
#[ignore = "slow"]
fn tells_survive_a_full_queue_and_a_refused_one_is_noticed() {
    assert_every_seed_notices(
        Plant::Node(Failpoint::RefusesTellsWhenBusy),
        Bias::Overload,
        &["was sent, and is not there"],
    );
}

#[test]
#[ignore = "slow"]
fn tells_survive_a_stop_under_load_and_a_refused_one_is_noticed() {
    assert_every_seed_notices(
        Plant::Node(Failpoint::RefusesTellsWhenStopping),
        Bias::Overload,
        &["was sent, and is not there"],
    );
}

#[test]
#[ignore = "slow"]
fn a_repeated_message_takes_effect_once_and_a_forgotten_idempotency_key_is_noticed() {
    let expected = ["has not had each payment once", "and then with"];
    assert_every_seed_notices(Plant::Node(Failpoint::ForgetsKeys), Bias::Retries, &expected);
}

#[test]
#[ignore = "slow"]
fn a_producer_continues_exactly_and_a_forgotten_offset_is_noticed() {
    assert_every_seed_notices(Plant::Node(Failpoint::ForgetsOffsets), Bias::Producers, &["has not had each row once"]);
}

#[test]
#[ignore = "slow"]
fn a_failed_message_is_applied_once_or_is_one_dead_letter_and_a_forgotten_letter_is_noticed() {
    assert_every_seed_notices(
        Plant::Node(Failpoint::ForgetsLetters),
        Bias::Letters,
        &["0 times, and has 0 dead letters"],
    );
}

#[test]
#[ignore = "slow"]
fn a_letter_that_outlives_its_retry_is_noticed() {
    let plant = Some(Plant::Node(Failpoint::KeepsRetriedLetters));
    let wrong = run(0, Options { plant, bias: Some(Bias::Letters), stop_early: true, ..Options::default() }).violations;
    // Parcel 0 is for the locker that never opens.
    assert!(wrong.iter().any(|why| why.starts_with("parcel 0 was applied 0 times")), "{wrong:#?}");
}

#[test]
#[ignore = "slow"]
fn consumers_get_each_committed_event_and_one_that_is_shown_early_or_left_behind_is_noticed() {
    let of =
        |seed, plant| run(seed, Options { plant, bias: Some(Bias::Events), stop_early: true, ..Options::default() });
    // Seed 2 has a small quota.
    for seed in [0, 2] {
        assert_passes(of(seed, None));
    }
    for (failpoint, expected) in
        [(Failpoint::ShowsEventsEarly, "has changed from"), (Failpoint::LeavesEvents, "instead of")]
    {
        // Each fault shows only if a cut-off or a move meets a checkpoint with events.
        let mut wrong = (0..12).flat_map(|seed| of(seed, Some(Plant::Node(failpoint))).violations);
        assert!(wrong.any(|why| why.contains(expected)), "{failpoint:?}");
    }
}

#[test]
#[ignore = "slow"]
fn deploys_survive_a_failure_at_each_step_and_a_node_that_does_not_wait_for_the_others_is_noticed() {
    let of =
        |seed, plant| run(seed, Options { plant, bias: Some(Bias::Deploys), stop_early: true, ..Options::default() });
    assert_eq!([0, 1].map(|seed| assert_passes(of(seed, None)).deploys), [4, 7]);
    let retracted = assert_passes(of(0, Some(Plant::Node(Failpoint::MissesMisfits))));
    assert_eq!(retracted.deploys, 6, "the nodes find a loss at the switch, and return to the previous text");
    for (failpoint, expected) in
        [(Failpoint::SwitchesAlone, "passes have counted"), (Failpoint::ReportsStopEarly, "two revisions at once")]
    {
        let wrong = of(0, Some(Plant::Node(failpoint))).violations;
        assert!(wrong.iter().any(|why| why.contains(expected)), "{failpoint:?}: {wrong:#?}");
    }
}

/// Asserts that the first seeds pass with this bias, and that each of them fails with the planted fault, for an
/// expected reason. The bias must construct the situation in which the fault matters.
pub fn assert_every_seed_notices(plant: Plant, bias: Bias, expected: &[&str]) {
    for seed in 0..2 {
        let of = |plant| run(seed, Options { plant, bias: Some(bias), stop_early: true, ..Options::default() });
        assert_passes(of(None));
        let wrong = of(Some(plant)).violations;
        let noticed = wrong.iter().any(|violation| expected.iter().any(|text| violation.contains(text)));
        assert!(noticed, "seed {seed} did not notice {plant:?}: {wrong:#?}");
    }
}

mod long {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_fixed_set_of_seeds_passes_and_exercises_everything() {
        // Only this bias deploys.
        let deploying = run(2, Options { bias: Some(Bias::Deploys), ..Options::default() });
        assert_exercised((0..12).map(plain).chain([deploying]).flat_map(|report| assert_passes(report).named()));
    }

    /// Seeds that once failed:
    ///
    /// - 17: a node that joined while its cluster was being founded got the founder's number.
    /// - 92, 122: a client's messages to a device that had just started beside others were mistaken for messages that the
    ///   other devices had received.
    /// - 122: a closing client waited for a dead node.
    /// - 109: a client whose ask was durable but unanswered did not come back for the reply.
    /// - 13: shards had no owner after they moved to a device that then started on the source node.
    /// - 1227: a node that had been declared dead forwarded a message for its device without its number, so it arrived
    ///   twice.
    /// - 1920: a node held back its messages to some shards forever, because the node that had requested that had
    ///   restarted.
    /// - 10226: a node that was declared dead just as another died no longer counted as in sync for that node's devices, so
    ///   they never got an owner.
    /// - 11677: a node that stopped without its lease refused a message and stored it as a dead letter, although the
    ///   devices' new node had handled it for the client.
    /// - 50013: an idle device made no checkpoint for a message that it had only forwarded, so the cluster never settled.
    ///
    /// With shards that moved one by one:
    ///
    /// - 200391: shards that arrived with a device shared a client's mark.
    /// - 200601: a reply did not follow a shard that moved twice.
    /// - 200721: another node's message to a shard that moved within a node was handled twice.
    /// - 300381: an actor's message arrived after its next one.
    ///
    /// In seed 298 a partitioned node stops, and in 1148 a client takes long to notice that its node is gone.
    #[test]
    #[ignore = "long"]
    fn seeds_that_once_failed_pass() {
        for seed in [
            13, 17, 92, 109, 122, 298, 1148, 1227, 1920, 10226, 11677, 50013, 80160, 200391, 200601, 200721, 300381,
            1797849781,
        ] {
            assert_passes(plain(seed));
        }
    }

    #[test]
    #[ignore = "long"]
    fn a_stamp_before_that_of_its_cause_is_noticed() {
        let says = |seed| run(seed, Options { plant: Some(Plant::Stamp), ..Options::default() }).violations;
        let noticed = (0..6).any(|seed| says(seed).iter().any(|violation| violation.contains("has stamp 1 ")));
        assert!(noticed);
    }

    /// A planted fault makes seeds fail that pass without it. Each fault runs with the bias under which it is likely to
    /// matter, and at least one of the first 200 seeds must detect it.
    #[test]
    #[ignore = "long"]
    fn planted_mistakes_are_noticed() {
        let plants = [
            (Plant::Node(Failpoint::CommitsAlone), Bias::Deaths),
            (Plant::Node(Failpoint::ReleasesEarly), Bias::Deaths),
            (Plant::Node(Failpoint::TakesTwiceFromDevices), Bias::Deaths),
            (Plant::Node(Failpoint::BeginsUnmarked), Bias::Moves),
            (Plant::Node(Failpoint::SharesMarks), Bias::Singles),
            (Plant::Node(Failpoint::CutsApart), Bias::Tables),
            (Plant::Leases(AboutLeases::GoesOnWithout), Bias::Cuts),
        ];
        for (plant, bias) in plants {
            let fails = |seed, plant| {
                !run(seed, Options { plant, bias: Some(bias), ..Options::default() }).violations.is_empty()
            };
            let noticed = (0..200).find(|seed| fails(*seed, Some(plant)) && !fails(*seed, None));
            println!("{plant:?} was noticed by seed {noticed:?}");
            assert!(noticed.is_some(), "{plant:?} was not noticed");
        }
    }

    #[test]
    #[ignore = "long"]
    fn a_device_that_drops_the_messages_of_a_late_client_is_noticed() {
        assert_every_seed_notices(Plant::Node(Failpoint::BeginsCaughtUp), Bias::Late, &["was sent, and is not there"]);
    }

    #[test]
    #[ignore = "long"]
    fn shards_that_move_before_a_failed_over_device_has_started_are_noticed() {
        assert_every_seed_notices(Plant::Node(Failpoint::MovesBeforeStart), Bias::Takeovers, &["overtook"]);
    }
}
