//! Which commands are accepted, and which are refused.

use std::collections::BTreeSet;
use std::ops::Range;

use super::sample::CLUSTER;
use super::*;
use crate::control::failover;

pub(super) fn founded() -> State {
    sample::founded(16)
}

fn member(number: u8) -> Member {
    Member { types: BTreeMap::from([("bank.account".into(), 5)]), ..sample::member(number) }
}

fn device(name: &str) -> AboutDevice {
    sample::device(name, "cpu")
}

pub(super) fn admission(number: u8, devices: &[&str]) -> Admission {
    let devices = devices.iter().map(|name| device(name)).collect();
    Admission { cluster: CLUSTER, number: None, member: member(number), devices, fresh: false }
}

pub(super) fn admit(state: &mut State, number: u8, devices: &[&str]) -> Result<Outcome, Refused> {
    state.apply(Command::Admit(admission(number, devices)))
}

#[test]
fn the_first_nodes_devices_own_everything_in_turn_and_later_ones_nothing() {
    let mut state = founded();
    assert_eq!(admit(&mut state, 1, &["a", "b"]), Ok(Outcome::Admitted { node: 1, devices: vec![0, 1] }));
    assert_eq!(admit(&mut state, 2, &["a"]), Ok(Outcome::Admitted { node: 2, devices: vec![2] }));
    assert_eq!(state.shard_counts(), BTreeMap::from([(0, 8), (1, 8), (2, 0)]));
    assert!(state.shards_of(1).eq((0..16).filter(|n| n % 2 == 1)));
    assert!(state.shards.iter().all(|shard| shard.term == 1));
}

#[test]
fn a_node_that_comes_back_is_the_same_with_its_devices() {
    let mut state = founded();
    admit(&mut state, 1, &["a", "b"]).unwrap();
    let mut again = admission(1, &["b", "a", "c"]);
    again.member.address = "10.9.9.9:1".into();
    assert_eq!(state.apply(Command::Admit(again)), Ok(Outcome::Admitted { node: 1, devices: vec![1, 0, 2] }));
    assert_eq!(state.nodes[&1].address, "10.9.9.9:1");
    assert_eq!(state.shard_counts()[&2], 0, "the shards stay where their data is");
    let error = admit(&mut state, 1, &["a", "c"]).unwrap_err();
    assert_eq!(error, Refused::DeviceGone { name: "b".into(), shards: 8 });
    assert_eq!(state.devices.len(), 3, "and nothing has changed");
    admit(&mut state, 1, &["a", "b"]).unwrap();
    assert_eq!(state.devices.len(), 2, "a device that owned nothing may be removed");
    let fresh = Admission { fresh: true, ..admission(1, &["a", "d"]) };
    assert_eq!(state.apply(Command::Admit(fresh)), Ok(Outcome::Admitted { node: 1, devices: vec![0, 3] }));
    assert_eq!(state.shard_counts(), BTreeMap::from([(0, 8), (3, 8)]));
}

#[test]
fn a_device_that_is_in_another_slot_of_its_machine_is_the_same_and_known_to_be_there() {
    let mut state = founded();
    let at = |pci: Option<&str>, incarnation| {
        let mut admission = admission(1, &["a"]);
        admission.member.incarnation = incarnation;
        admission.devices[0].place.pci = pci.map(String::from);
        Command::Admit(admission)
    };
    for (incarnation, pci) in (1..).zip([Some("0000:3b:00.0"), Some("0000:af:00.0"), None]) {
        assert_eq!(state.apply(at(pci, incarnation)), Ok(Outcome::Admitted { node: 1, devices: vec![0] }));
        assert_eq!(state.devices[&0].place().unwrap().pci.as_deref(), pci);
        assert_eq!((state.devices[&0].term, state.shard_counts()[&0]), (1, 16), "nothing else of it has changed");
    }
}

#[test]
fn who_does_not_fit_is_refused_and_told_why() {
    let mut state = founded();
    admit(&mut state, 1, &["a"]).unwrap();
    let before = state.clone();
    let mut refuse = |change: &dyn Fn(&mut Admission)| {
        let mut admission = admission(2, &["a"]);
        change(&mut admission);
        state.apply(Command::Admit(admission)).unwrap_err()
    };
    assert!(matches!(refuse(&|a| a.cluster = [8; 16]), Refused::OtherCluster { .. }));
    assert_eq!(refuse(&|a| a.member.name = "n1".into()), Refused::NameTaken { name: "n1".into(), other: 1 });
    let same = refuse(&|a| a.member.address = "10.0.0.1:7000".into());
    assert!(matches!(same, Refused::AddressTaken { other: 1, .. }));
    assert!(matches!(refuse(&|a| a.member.versions = (2, 3)), Refused::Version { .. }));
    assert!(matches!(refuse(&|a| a.member.name = String::new()), Refused::BadName { .. }));
    assert!(matches!(refuse(&|a| a.devices = vec![device("x"); 2]), Refused::SameDevice(_)));
    assert!(matches!(refuse(&|a| a.devices = vec![device("x"); 65]), Refused::TooMany { .. }));
    let layout = refuse(&|a| *a.member.types.get_mut("bank.account").unwrap() = 6);
    assert!(layout.to_string().contains("0000000000000006 here and 0000000000000005 on node 1"), "{layout}");
    assert_eq!(state, before);
    assert_eq!(State::default().apply(Command::Admit(admission(1, &[]))), Err(Refused::NotFounded));
    // A cluster of one may redefine its types: there is no other node to disagree.
    let mut other = admission(1, &["a"]);
    *other.member.types.get_mut("bank.account").unwrap() = 6;
    state.apply(Command::Admit(other)).unwrap();
}

#[test]
fn an_address_passes_on_to_another_member_once_all_nodes_know_of_that() {
    let mut state = founded();
    let at = |node: u8, versions, address: &str| {
        let mut admission = admission(node, &["a"]);
        (admission.member.versions, admission.member.address) = (versions, address.into());
        Command::Admit(admission)
    };
    state.apply(at(1, (1, 1), "a:1")).unwrap();
    state.apply(at(2, (1, 1), "b:1")).unwrap();
    state.apply(at(1, (1, 2), "a:1")).unwrap();
    assert_eq!(state.apply(at(1, (1, 2), "b:1")), Err(Refused::AddressTaken { address: "b:1".into(), other: 2 }));
    state.apply(at(2, (1, 2), "b:1")).unwrap();
    state.apply(at(1, (1, 2), "b:1")).unwrap();
    state.apply(at(2, (1, 2), "a:1")).unwrap();
    assert_eq!((state.nodes[&1].address.as_str(), state.nodes[&2].address.as_str()), ("b:1", "a:1"));
}

#[test]
fn the_cluster_goes_on_in_the_newest_version_that_all_nodes_read_and_never_in_an_older_one_again() {
    let mut state = founded();
    assert_eq!(state.version(), None);
    let mut admit = |number, versions| {
        let mut admission = admission(number, &["a"]);
        admission.member.versions = versions;
        let admitted = state.apply(Command::Admit(admission));
        (admitted.map(|_| ()), state.version())
    };
    let refused = |version, versions| Err(Refused::Version { version, versions });
    // Independent of the versions that this build reads: all builds must apply commands alike.
    assert_eq!(admit(1, (3, 4)), (Ok(()), Some(4)));
    assert_eq!(admit(2, (4, 5)), (Ok(()), Some(4)));
    assert_eq!(admit(3, (2, 3)), (refused(4, (2, 3)), Some(4)));
    assert_eq!(admit(3, (5, 6)), (refused(4, (5, 6)), Some(4)));
    assert_eq!(admit(1, (4, 5)), (Ok(()), Some(5)));
    assert_eq!(admit(2, (3, 4)), (refused(5, (3, 4)), Some(5)));
    assert_eq!(admit(2, (4, 6)), (Ok(()), Some(5)));
    state.apply(Command::Move { shards: ranges(0..16), from: 0, to: 1, runs: (1, 1), at_s: 0 }).unwrap();
    state.apply(Command::Remove { node: 1 }).unwrap();
    assert_eq!(state.version(), Some(6));
}

#[test]
fn shards_move_only_from_their_owner_and_their_term_grows() {
    let mut state = founded();
    admit(&mut state, 1, &["a"]).unwrap();
    admit(&mut state, 2, &["a"]).unwrap();
    let to = |to, shards, runs| Command::Move { shards, from: 0, to, runs, at_s: 9 };
    let to_second = |shards: Vec<Range<u32>>| to(1, shards, (1, 1));
    state.apply(to_second(vec![0..2, 5..6])).unwrap();
    assert!(state.shards_of(1).eq([0, 1, 5]));
    assert_eq!(state.shards[0], Shard { owner: Some(1), term: 2, moved_s: 9 });
    assert_eq!(state.shards[2], Shard { owner: Some(0), term: 1, moved_s: 0 });
    let before = state.clone();
    let refused = state.apply(to_second(vec![1..3, 5..6])).unwrap_err();
    assert_eq!(refused, Refused::NotOwner { shards: "1,5".into(), from: 0 });
    assert!(matches!(state.apply(to_second(ranges([15, 16]))), Err(Refused::NoSuchShards { .. })));
    let backwards = Range { start: 3, end: 2 };
    assert!(matches!(state.apply(to_second(vec![backwards])), Err(Refused::NoSuchShards { .. })));
    assert_eq!(state.apply(to(9, ranges([3]), (1, 1))), Err(Refused::NoSuchDevice(9)));
    assert_eq!(state, before);
    let between = |runs| to(1, ranges([3]), runs);
    assert_eq!(state.apply(between((2, 1))), Err(Refused::StartedAgain(1)));
    assert_eq!(state.apply(between((1, 2))), Err(Refused::StartedAgain(2)));
    assert_eq!(state, before);
    state.apply(between((1, 1))).unwrap();
    assert!(state.shards_of(1).eq([0, 1, 3, 5]));
    state.apply(Command::Drain { node: 2, draining: true }).unwrap();
    assert_eq!(state.apply(to_second(ranges([4]))), Err(Refused::ToDraining { to: 1, node: 2 }));
}

#[test]
fn only_a_node_that_owns_nothing_goes_and_numbers_are_not_given_again() {
    let mut state = founded();
    admit(&mut state, 1, &["a"]).unwrap();
    assert_eq!(state.apply(Command::Remove { node: 1 }), Err(Refused::LastNode(1)));
    admit(&mut state, 2, &["a"]).unwrap();
    assert_eq!(state.apply(Command::Remove { node: 1 }), Err(Refused::StillOwns { node: 1, shards: 16 }));
    state.apply(Command::Remove { node: 2 }).unwrap();
    assert_eq!(state.apply(Command::Remove { node: 2 }), Err(Refused::NoSuchNode(2)));
    let back = Admission { number: Some(2), ..admission(2, &["a"]) };
    assert_eq!(state.apply(Command::Admit(back)), Err(Refused::Removed(2)));
    assert_eq!(admit(&mut state, 2, &["a"]), Ok(Outcome::Admitted { node: 3, devices: vec![2] }));
}

/// Returns a cluster of three nodes with one device each.
fn three() -> State {
    let mut state = founded();
    (1..=3).for_each(|number| drop(admit(&mut state, number, &["a"]).unwrap()));
    state
}

fn in_sync(state: &State, device: DeviceNumber, node: NodeNumber, in_sync: bool) -> Command {
    let Device { term, changes, .. } = state.devices[&device];
    Command::InSync { device, term, changes, node, in_sync }
}

#[test]
fn a_replica_is_in_sync_once_its_devices_node_has_said_so_in_its_present_term() {
    let mut state = three();
    assert_eq!((state.devices[&0].term, &state.devices[&0].in_sync), (1, &BTreeSet::from([1])));
    let early = in_sync(&state, 0, 2, true);
    assert_eq!(state.apply(early), Err(Refused::NotReplica { device: 0, node: 2 }));
    state.apply(Command::Replicate { device: 0, replicas: vec![2, 3] }).unwrap();
    let enters = in_sync(&state, 0, 2, true);
    state.apply(enters.clone()).unwrap();
    assert_eq!(state.devices[&0].in_sync, BTreeSet::from([1, 2]));
    let before = state.clone();
    assert_eq!(state.apply(enters), Err(Refused::Changed { device: 0 }), "an abandoned proposal that arrives late");
    let own = in_sync(&state, 0, 1, false);
    assert_eq!(state.apply(own), Err(Refused::NotReplica { device: 0, node: 1 }));
    let Device { changes, .. } = state.devices[&0];
    let other = Command::InSync { device: 0, term: 2, changes, node: 3, in_sync: true };
    assert_eq!(state.apply(other), Err(Refused::OtherTerm { device: 0, term: 2, now: 1 }));
    assert_eq!(state, before);
    let leaves = in_sync(&state, 0, 2, false);
    state.apply(leaves).unwrap();
    assert_eq!(state.devices[&0].in_sync, BTreeSet::from([1]));
    assert_eq!(state.devices[&0].replicas, [2, 3], "it is still a replica");
    // A proposal that the replica is in sync is superseded by one that it is not.
    let (enters, leaves) = (in_sync(&state, 0, 2, true), in_sync(&state, 0, 2, false));
    state.apply(leaves).unwrap();
    assert_eq!(state.apply(enters), Err(Refused::Changed { device: 0 }));
    let unknown = in_sync(&state, 0, 2, true);
    let Command::InSync { term, changes, node, in_sync, .. } = unknown else { unreachable!() };
    let unknown = Command::InSync { device: 9, term, changes, node, in_sync };
    assert_eq!(state.apply(unknown), Err(Refused::NoSuchDevice(9)));
}

#[test]
fn a_node_that_was_given_up_still_has_everything_of_a_device_whose_node_has_died_as_well() {
    let mut state = three();
    state.apply(Command::Replicate { device: 0, replicas: vec![2] }).unwrap();
    let enters = in_sync(&state, 0, 2, true);
    state.apply(enters).unwrap();
    let late = in_sync(&state, 0, 2, true);
    state.apply(Command::GiveUp { node: 2, times: 0, devices: BTreeMap::new() }).unwrap();
    assert_eq!(state.apply(late), Err(Refused::Changed { device: 0 }), "earlier proposals are stale");
    // If node 1 were alive, it would propose to continue without node 2. Here it is dead.
    assert_eq!(state.devices[&0].in_sync, BTreeSet::from([1, 2]));
    assert_eq!(failover::choose(&state, 1, &BTreeSet::from([3]), false), BTreeMap::new(), "not before it is back");
    let begins = failover::choose(&state, 1, &BTreeSet::from([2, 3]), false);
    assert_eq!(begins, BTreeMap::from([(0, 2)]));
    state.apply(Command::GiveUp { node: 1, times: 0, devices: begins }).unwrap();
    assert_eq!(state.devices[&0].node, 2);
}

#[test]
fn all_nodes_have_the_same_lease() {
    let mut state = three();
    let mut other = admission(4, &["a"]);
    other.member.lease_ms = 900;
    let refused = Refused::OtherLease { leases: (900, 400), other: 1 };
    assert_eq!(state.apply(Command::Admit(other)), Err(refused));
}

#[test]
fn a_node_joins_with_the_grades_of_the_others_and_they_can_be_changed_one_after_the_other() {
    let mut state = founded();
    let with = |number, types: &[&str], committed: &[&str]| {
        let mut admission = admission(number, &["a"]);
        admission.member.types = types.iter().map(|name| (name.to_string(), 5)).collect();
        admission.member.committed = committed.iter().map(|name| name.to_string()).collect();
        Command::Admit(admission)
    };
    state.apply(with(1, &["account", "meter"], &["meter"])).unwrap();
    let refused = Refused::OtherGrades { here: vec!["account".into()], there: vec!["meter".into()], other: 1 };
    assert_eq!(state.apply(with(2, &["account", "meter"], &["account"])), Err(refused));
    state.apply(with(2, &["ledger", "meter"], &["ledger", "meter"])).expect("no other node has a ledger");
    state.apply(with(1, &["account", "meter"], &["account"])).expect("it is a member");
    let differ = Refused::OtherGrades { here: vec![], there: vec!["meter".into()], other: 2 };
    assert_eq!(state.other_grades(&state.nodes[&1]), Some(differ));
    state.apply(with(2, &["ledger", "meter"], &["ledger"])).unwrap();
    assert_eq!(state.other_grades(&state.nodes[&1]), None);
}

#[test]
fn a_node_joins_only_with_the_types_of_the_source_file_and_they_can_be_removed_one_node_at_a_time() {
    let mut state = founded();
    let with = |number, names: &[&str]| {
        let mut admission = admission(number, &["a"]);
        admission.member.types = names.iter().flat_map(|name| [(name.to_string(), 5), from_source(name)]).collect();
        Command::Admit(admission)
    };
    state.apply(with(1, &["district", "meter"])).unwrap();
    assert_eq!(state.apply(with(2, &["meter"])), Err(Refused::MissingTypes(vec!["district".into()])));
    state.apply(with(2, &["district", "meter"])).unwrap();
    assert!(state.missing_types().is_empty());
    state.apply(with(1, &["meter"])).expect("it is a member");
    assert_eq!(state.missing_types(), [("district", vec![state.nodes[&1].name.as_str()])].into());
    state.apply(with(3, &["meter"])).expect("the type is being removed");
}

#[test]
fn who_is_no_replica_any_more_is_not_in_sync_and_who_is_removed_is_neither() {
    let mut state = three();
    state.apply(Command::Replicate { device: 0, replicas: vec![2, 3] }).unwrap();
    for node in [2, 3] {
        let enters = in_sync(&state, 0, node, true);
        state.apply(enters).unwrap();
    }
    let late = in_sync(&state, 0, 3, false);
    state.apply(Command::Replicate { device: 0, replicas: vec![3] }).unwrap();
    assert_eq!(state.devices[&0].in_sync, BTreeSet::from([1, 3]));
    assert_eq!(state.apply(late), Err(Refused::Changed { device: 0 }));
    let before = state.clone();
    for (replicas, refused) in [
        (vec![9], Refused::NoSuchNode(9)),
        (vec![1], Refused::BadReplicas { device: 0, replicas: vec![1], why: "node 1 runs it".into() }),
        (vec![2, 2], Refused::BadReplicas { device: 0, replicas: vec![2, 2], why: "one is named twice".into() }),
    ] {
        assert_eq!(state.apply(Command::Replicate { device: 0, replicas }), Err(refused));
    }
    assert_eq!(state, before);
    state.apply(Command::Remove { node: 3 }).unwrap();
    assert_eq!((&state.devices[&0].replicas[..], &state.devices[&0].in_sync), (&[][..], &BTreeSet::from([1])));
}

#[test]
fn a_node_that_comes_back_keeps_its_replicas_unless_it_has_lost_what_they_are_copies_of() {
    let mut state = three();
    state.apply(Command::Replicate { device: 0, replicas: vec![2] }).unwrap();
    let enters = in_sync(&state, 0, 2, true);
    state.apply(enters).unwrap();
    let before = state.devices[&0].clone();
    state.apply(Command::Admit(Admission { fresh: false, ..admission(1, &["a"]) })).unwrap();
    assert_eq!(state.devices[&0], before);
    let mut for_new_cluster = Admission { fresh: true, ..admission(1, &["a"]) };
    state.apply(Command::Admit(for_new_cluster.clone())).unwrap();
    assert_eq!(state.devices[&0], before, "the node has not restarted");
    for_new_cluster.member.incarnation = 2;
    state.apply(Command::Admit(for_new_cluster.clone())).unwrap();
    state.apply(Command::Admit(for_new_cluster)).unwrap();
    let Device { term, replicas, in_sync, .. } = &state.devices[&0];
    assert_eq!((*term, &replicas[..], in_sync), (2, &[2][..], &BTreeSet::from([1])));
}

#[test]
fn settings_are_checked() {
    let mut state = founded();
    let Admission { member, .. } = admission(1, &[]);
    let member = Member { versions: (VERSION_MIN, VERSION), ..member };
    state.apply(Command::Admit(Admission { member, ..admission(1, &[]) })).unwrap();
    let set = |name: &str, value: &str| Command::Set { name: name.into(), value: value.into() };
    for setting in SETTINGS {
        let value = state.settings.get(setting.name).expect("each has a value");
        state.apply(set(setting.name, &value)).unwrap();
    }
    state.apply(set("voters_max", "3")).unwrap();
    assert_eq!(state.settings.voters_max, 3);
    for wrong in ["2", "9", "", "three"] {
        assert!(matches!(state.apply(set("voters_max", wrong)), Err(Refused::BadSetting { .. })));
    }
    state.apply(set("replication_factor", "3")).unwrap();
    assert_eq!(state.settings.replication_factor, 3);
    for wrong in ["0", "4", "two"] {
        assert!(matches!(state.apply(set("replication_factor", wrong)), Err(Refused::BadSetting { .. })));
    }
    state.apply(set("idempotency_retention", "7d")).unwrap();
    state.apply(set("idempotency_bytes", "0")).unwrap();
    for (name, wrong) in [("retention", "999ms"), ("retention", "366d"), ("retention", "5"), ("bytes", "-1")] {
        assert!(matches!(state.apply(set(&format!("idempotency_{name}"), wrong)), Err(Refused::BadSetting { .. })));
    }
    assert_eq!(
        (state.settings.get("idempotency_retention").unwrap(), state.settings.idempotency_bytes),
        ("168h".into(), 0)
    );
    state.apply(set("dead_letter_bytes", "1000")).unwrap();
    assert!(matches!(state.apply(set("dead_letter_bytes", "1kB")), Err(Refused::BadSetting { .. })));
    assert_eq!(state.settings.get("dead_letter_bytes").unwrap(), "1000");
    assert_eq!(state.apply(set("voters", "3")), Err(Refused::NoSuchSetting("voters".into())));
}

#[test]
fn a_token_is_good_once_and_until_it_expires() {
    let mut state = founded();
    let token = |serial: u8, expires_s, now_s| Command::UseToken { serial: vec![serial], expires_s, now_s };
    state.apply(token(1, 100, 50)).unwrap();
    assert_eq!(state.apply(token(1, 100, 51)), Err(Refused::TokenUsed));
    assert_eq!(state.apply(token(2, 100, 100)), Err(Refused::TokenExpired));
    // The token has expired by one node's clock, but not by another's.
    state.apply(token(3, 300, 200)).unwrap();
    assert_eq!(state.apply(token(1, 100, 52)), Err(Refused::TokenUsed));
    let day = 24 * 3_600;
    state.apply(token(4, 2 * day, day + 100)).unwrap();
    assert!(state.used_tokens.keys().eq(&[[3u8], [4]]), "what expired a day ago is forgotten");
    // When the map is full, all expired tokens are forgotten.
    state.used_tokens.extend((0..TOKENS_MAX as u32).map(|n| (n.to_be_bytes().to_vec(), day + 200)));
    state.apply(token(5, 2 * day, day + 200)).unwrap();
    assert!(state.used_tokens.keys().eq(&[[4u8], [5]]));
    state.used_tokens.extend((0..TOKENS_MAX as u32).map(|n| (n.to_be_bytes().to_vec(), day + 202)));
    assert!(matches!(state.apply(token(6, 2 * day, day + 201)), Err(Refused::TooMany { .. })), "it is bounded");
}

#[test]
fn a_revoked_certificate_is_remembered_until_it_has_expired_whatever_tokens_are_used() {
    let mut state = founded();
    let day = 24 * 3_600;
    let revoke = |serial: u8, expires_s, now_s| Command::Revoke { serial: vec![serial], expires_s, now_s };
    state.apply(revoke(7, 100, 50)).unwrap();
    state.apply(revoke(8, 9 * day, 50)).unwrap();
    // A node whose clock is ahead must not make a revoked certificate valid again.
    state.apply(Command::UseToken { serial: vec![7], expires_s: 8 * day, now_s: 7 * day }).unwrap();
    assert!(state.has_revoked(&[7]) && state.has_revoked(&[8]) && !state.has_revoked(&[9]));
    state.apply(revoke(9, 9 * day, 2 * day)).unwrap();
    assert!(state.revoked().eq([(&[8][..], 9 * day), (&[9], 9 * day)]));
    assert_eq!(
        state.apply(Command::UseToken { serial: vec![7], expires_s: 8 * day, now_s: day }),
        Err(Refused::TokenUsed)
    );
}

#[test]
fn ids_and_ranges_read_well() {
    assert_eq!(id_text(&[0xab; 16]), "abababab-abab-abab-abab-abababababab");
    assert_eq!(Ranges(&ranges([0, 1, 2, 5, 7, 8])).to_string(), "0-2,5,7-8");
    assert_eq!(Ranges(&[]).to_string(), "");
}

#[test]
fn the_devices_of_a_node_that_is_given_up_begin_where_everything_of_them_is() {
    let mut state = three();
    state.apply(Command::Replicate { device: 0, replicas: vec![2, 3] }).unwrap();
    state.apply(in_sync(&state, 0, 2, true)).unwrap();
    let give_up = |times, to| Command::GiveUp { node: 1, times, devices: BTreeMap::from([(0, to)]) };
    let before = state.clone();
    for (command, why) in [
        (give_up(0, 3), "that node has no in-sync replica of it"),
        (give_up(0, 1), "that node was declared dead"),
        (give_up(0, 9), "there is no such node"),
        (give_up(1, 2), "was declared dead 0 times"),
        (Command::GiveUp { node: 1, times: 0, devices: BTreeMap::from([(1, 3)]) }, "node 2 runs it"),
        (Command::GiveUp { node: 8, times: 0, devices: BTreeMap::new() }, "there is no node 8"),
    ] {
        let refused = state.apply(command).unwrap_err().to_string();
        assert!(refused.contains(why), "{refused}");
    }
    assert_eq!(state, before);
    state.apply(give_up(0, 2)).unwrap();
    let device = &state.devices[&0];
    assert_eq!((device.node, device.term, &device.replicas[..]), (2, before.devices[&0].term + 1, &[3][..]));
    assert!(device.in_sync.iter().eq(&[2]), "the silent node no longer has everything");
    assert_eq!(state.shards_of(0).count(), 16, "the device still has its shards");
    assert!(state.shards.iter().zip(&before.shards).all(|(now, before)| now.term == before.term + 1));
    assert_eq!((state.times_given_up(1), state.times_given_up(2)), (1, 0));
    assert!(matches!(state.apply(give_up(0, 2)), Err(Refused::GivenUp { .. })), "once");
    assert!(matches!(state.apply(in_sync(&before, 0, 3, true)), Err(Refused::OtherTerm { .. })), "of an old term");
}

#[test]
fn a_node_that_was_given_up_comes_back_with_devices_that_are_new() {
    let mut state = three();
    state.apply(Command::Replicate { device: 0, replicas: vec![2] }).unwrap();
    state.apply(in_sync(&state, 0, 2, true)).unwrap();
    state.apply(Command::GiveUp { node: 1, times: 0, devices: BTreeMap::from([(0, 2)]) }).unwrap();
    assert_eq!(admit(&mut state, 2, &["a"]), Ok(Outcome::Admitted { node: 2, devices: vec![1] }), "it has its own");
    assert_eq!(state.devices_of(2).map(|(number, _)| number).collect::<Vec<_>>(), [0, 1], "and the other");
    assert_eq!(state.adopted_by(2), BTreeMap::from([(0, state.devices[&0].term)]));
    assert_eq!(admit(&mut state, 1, &["a"]), Ok(Outcome::Admitted { node: 1, devices: vec![3] }));
    assert_eq!((state.shards_of(0).count(), state.shards_of(3).count()), (16, 0));
    assert_eq!(admit(&mut state, 1, &["a"]), Ok(Outcome::Admitted { node: 1, devices: vec![3] }));
    // A stand-in can be retired once it owns no shards. A node's own devices cannot.
    let (term, mut emptied) = (state.devices[&0].term, state.clone());
    let retire = |device, term| Command::Retire { device, term };
    assert!(matches!(emptied.apply(retire(0, term)), Err(Refused::CannotRetire { .. })), "it has shards");
    emptied.apply(Command::Move { shards: ranges(0..16), from: 0, to: 3, runs: (1, 1), at_s: 1 }).unwrap();
    assert!(matches!(emptied.apply(retire(0, term - 1)), Err(Refused::OtherTerm { .. })));
    assert!(matches!(emptied.apply(retire(1, 1)), Err(Refused::CannotRetire { .. })));
    assert_eq!(emptied.apply(retire(0, term)), Ok(Outcome::Done));
    assert_eq!(emptied.apply(retire(0, term)), Err(Refused::NoSuchDevice(0)));
    assert!(emptied.adopted_by(2).is_empty());
    // A device that fails back to its original node is still not one of that node's own.
    state.apply(Command::Replicate { device: 0, replicas: vec![1] }).unwrap();
    state.apply(in_sync(&state, 0, 1, true)).unwrap();
    state.apply(Command::GiveUp { node: 2, times: 0, devices: BTreeMap::from([(0, 1)]) }).unwrap();
    assert_eq!(admit(&mut state, 1, &["a"]), Ok(Outcome::Admitted { node: 1, devices: vec![3] }));
    assert_eq!(state.devices_of(1).count(), 2);
}

#[test]
fn a_node_that_has_ended_is_given_up_at_once_and_only_the_start_of_it_that_said_so() {
    let mut state = three();
    state.apply(Command::Replicate { device: 0, replicas: vec![2] }).unwrap();
    state.apply(in_sync(&state, 0, 2, true)).unwrap();
    let run = state.nodes[&1].incarnation;
    let ended = |run| Command::Ended { node: 1, run, times: 0, devices: BTreeMap::from([(0, 2)]) };
    // The node has restarted in the meantime, and its devices run.
    let mut again = state.clone();
    let mut admission = Admission { fresh: false, ..admission(1, &["a"]) };
    admission.member.incarnation = run + 1;
    again.apply(Command::Admit(admission.clone())).unwrap();
    let before = again.clone();
    assert_eq!(again.apply(ended(run)), Err(Refused::StartedAgain(1)));
    let lost = |run| Command::Lose { node: 1, run, times: 0, devices: BTreeMap::from([(0, 3)]) };
    assert_eq!(again.apply(lost(run)), Err(Refused::StartedAgain(1)), "it is not lost");
    assert_eq!(again, before);
    // If a node is permanently lost, the failover waits neither for it nor for other in-sync nodes.
    again.apply(lost(run + 1)).unwrap();
    assert_eq!((again.devices[&0].node, &again.devices[&0].in_sync), (3, &BTreeSet::from([3])));

    // A proposal that a replica on that node is in sync is now stale.
    state.apply(Command::Replicate { device: 1, replicas: vec![1] }).unwrap();
    let late = in_sync(&state, 1, 1, true);
    state.apply(ended(run)).unwrap();
    assert_eq!((state.devices[&0].node, state.times_given_up(1)), (2, 1));
    assert_eq!(state.apply(late), Err(Refused::Changed { device: 1 }));
    assert!(matches!(state.apply(ended(run)), Err(Refused::GivenUp { .. })), "once");
    // The node comes back as a member with devices that are still empty.
    assert_eq!(state.apply(Command::Admit(admission)), Ok(Outcome::Admitted { node: 1, devices: vec![3] }));
    assert!(matches!(state.apply(ended(run)), Err(Refused::StartedAgain(1))));
}

#[test]
fn nodes_with_different_handler_code_are_admitted_and_reported() {
    let with = |node: u8, code_hash: Option<u64>, incarnation| {
        let mut admission = admission(node, &["a"]);
        admission.member.name = format!("n{node}");
        admission.member.incarnation = incarnation;
        admission.member.types = BTreeMap::from([("bank.account".into(), 5)]);
        admission.member.types.extend(code_hash.map(|hash| handler_code("bank.account", hash)));
        Command::Admit(admission)
    };
    let mut state = founded();
    // Node 4 runs an earlier release.
    for (node, code_hash) in [(1, Some(7)), (2, Some(8)), (3, Some(7)), (4, None)] {
        state.apply(with(node, code_hash, 1)).unwrap();
    }
    assert_eq!(state.differing_handlers(), [("bank.account", vec![vec!["n1", "n3"], vec!["n2"]])]);
    assert_eq!((state.types().len(), state.behind(&BTreeSet::from([1, 2, 3, 4])).len()), (1, 0));
    state.apply(with(2, Some(7), 2)).unwrap();
    assert!(state.differing_handlers().is_empty());
}

#[test]
fn nodes_with_two_versions_of_a_type_are_members_and_only_the_newer_one_takes_over_from_the_other() {
    let with = |node: u8, hash, former: &[u64], incarnation| {
        let mut admission = admission(node, &["a"]);
        admission.member.versions = (1, 2);
        admission.member.incarnation = incarnation;
        admission.member.types = BTreeMap::from([("bank.account".into(), hash)]);
        admission.member.types.extend(former.iter().map(|hash| former_type("bank.account", *hash)));
        Command::Admit(admission)
    };
    let mut state = founded();
    for node in 1..=3 {
        state.apply(with(node, 5, &[], 1)).unwrap();
    }
    assert!(matches!(state.apply(with(3, 6, &[], 2)), Err(Refused::Layout(_))), "it does not go on from the others");
    state.apply(with(3, 6, &[5], 2)).unwrap();
    assert_eq!(state.types(), BTreeMap::from([(("bank.account", 5), vec![1, 2]), (("bank.account", 6), vec![3])]));
    let names = |nodes: &[u32]| nodes.iter().map(|node| state.nodes[node].name.as_str()).collect::<Vec<_>>();
    assert_eq!(state.differing_layouts(), [("bank.account", vec![names(&[1, 2]), names(&[3])])]);
    assert_eq!(state.behind(&BTreeSet::from([1, 2, 3])), BTreeSet::from([1, 2]));
    assert_eq!(state.behind(&BTreeSet::from([1, 2])), BTreeSet::new());

    let moves = |shard, from, to, runs| Command::Move { shards: ranges([shard]), from, to, runs, at_s: 0 };
    state.apply(moves(0, 0, 2, (1, 2))).unwrap();
    let refused = state.apply(moves(0, 2, 1, (2, 1)));
    assert!(matches!(refused, Err(Refused::OlderType { to: 1, node: 2, .. })), "{refused:?}");

    // Its device waits for a node with that version.
    for (node, in_sync) in [(1, true), (2, true)] {
        if node == 1 {
            state.apply(Command::Replicate { device: 2, replicas: vec![1, 2] }).unwrap();
        }
        let Device { term, changes, .. } = state.devices[&2];
        state.apply(Command::InSync { device: 2, term, changes, node, in_sync }).unwrap();
    }
    let others = BTreeSet::from([1, 2]);
    assert!(failover::choose(&state, 3, &others, false).is_empty());
    let given_up = |to| Command::GiveUp { node: 3, times: 0, devices: BTreeMap::from([(2, to)]) };
    assert!(matches!(state.apply(given_up(1)), Err(Refused::CannotBegin { .. })));
    state.apply(with(2, 6, &[5], 2)).unwrap();
    assert_eq!(failover::choose(&state, 3, &others, false), BTreeMap::from([(2, 2)]));
    state.apply(given_up(2)).unwrap();
}

/// Admits a node that supports the current version.
pub(super) fn admit_current(state: &mut State, number: u8) {
    let member = Member { versions: (VERSION_MIN, VERSION), ..member(number) };
    state.apply(Command::Admit(Admission { member, ..admission(number, &["a"]) })).unwrap();
}

/// Returns a new cluster of three nodes, in which device 0 has all shards and two in-sync replicas.
fn three_in_sync() -> State {
    let mut state = founded();
    (1..=3).for_each(|number| admit_current(&mut state, number));
    state.apply(Command::Replicate { device: 0, replicas: vec![2, 3] }).unwrap();
    for node in [2, 3] {
        state.apply(in_sync(&state, 0, node, true)).unwrap();
    }
    state
}

#[test]
fn min_copies_is_in_force_once_it_was_reached_and_no_failure_lowers_it() {
    let mut state = founded();
    admit_current(&mut state, 1);
    assert_eq!((state.settings.replication_factor, state.settings.min_copies, state.min_copies()), (3, 2, 1));
    admit_current(&mut state, 2);
    assert_eq!(state.min_copies(), 1, "the new node has nothing yet, and may never come up");

    let mut state = three_in_sync();
    assert_eq!(state.min_copies(), 2);
    for node in [2, 3] {
        state.apply(in_sync(&state, 0, node, false)).unwrap();
    }
    assert_eq!(state.min_copies(), 2);
    state.apply(Command::Remove { node: 3 }).unwrap();
    assert_eq!(state.min_copies(), 2);
    state.apply(Command::Drain { node: 2, draining: true }).unwrap();
    assert_eq!(state.min_copies(), 1, "a draining node holds no replicas");
}

#[test]
fn min_copies_is_limited_by_the_replication_factor() {
    let set = |name: &str, value: &str| Command::Set { name: name.into(), value: value.into() };
    let mut state = three_in_sync();
    state.apply(in_sync(&state, 0, 3, false)).unwrap();
    state.apply(set("min_copies", "3")).unwrap();
    assert_eq!(state.min_copies(), 3, "an operator's value is in force at once");
    state.apply(set("replication_factor", "1")).unwrap();
    assert_eq!((state.settings.min_copies, state.min_copies()), (3, 1));
    for wrong in ["0", "4", "two", ""] {
        assert!(matches!(state.apply(set("min_copies", wrong)), Err(Refused::BadSetting { .. })));
        assert!(Settings::check("min_copies", wrong).is_err());
    }
}

#[test]
fn quotas_accept_units() {
    let mut settings = Settings::default();
    for name in ["event_bytes", "dead_letter_bytes", "idempotency_bytes"] {
        settings.set(name, "64KiB").unwrap();
        assert_eq!(settings.get(name).unwrap(), "65536");
        assert!(settings.set(name, "64kB").is_err());
    }
}

#[test]
fn an_upgraded_cluster_keeps_its_replication_settings() {
    let set = || Command::Set { name: "min_copies".into(), value: "2".into() };
    let mut state = three();
    assert_eq!(state.apply(set()), Err(Refused::NoSuchSetting("min_copies".into())), "not before all nodes know it");
    (1..=3).for_each(|number| admit_current(&mut state, number));
    assert_eq!((state.settings.replication_factor, state.min_copies()), (2, 1));
    state.apply(set()).unwrap();
    assert_eq!(state.min_copies(), 2);
}

#[test]
fn the_former_node_of_a_device_stays_in_sync_unless_it_is_lost_for_good() {
    let devices = BTreeMap::from([(0, 2)]);
    let mut state = three_in_sync();
    state.apply(Command::GiveUp { node: 1, times: 0, devices: devices.clone() }).unwrap();
    assert_eq!(state.devices[&0].replicas, [3, 1]);
    assert_eq!(state.devices[&0].in_sync, BTreeSet::from([1, 2, 3]));

    let mut state = three_in_sync();
    state.apply(Command::Lose { node: 1, run: 1, times: 0, devices }).unwrap();
    assert_eq!(state.devices[&0].in_sync, BTreeSet::from([2, 3]));
}
