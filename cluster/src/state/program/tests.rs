//! Which revisions a cluster keeps, and which one a node starts.

use std::collections::BTreeMap;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use super::super::tests::{admission, founded};
use super::super::{Cluster, Command, Refused, from_source, source_text};
use super::*;

fn text(text: &str) -> NewRevision {
    let source = SourceText { file: "bank.rs".into(), text: text.into(), lineage: Vec::new() };
    NewRevision::new(&source, &[], "node n1".into(), 7)
}

/// Admits a node, which runs this text or no source file.
fn start(state: &mut State, node: u8, new: Option<NewRevision>) {
    let mut admission = admission(node, &["cpu0"]);
    admission.cluster = state.cluster.as_ref().unwrap().id;
    admission.member.versions = (1, crate::state::VERSION);
    admission.member.types.extend(new.as_ref().map(|_| from_source("bank.account")));
    state.apply(Command::Admit(admission)).unwrap();
    let (node, _) = state.by_id(&[node; 16]).unwrap();
    if let Some(new) = new {
        state.apply(Command::RunProgram { node, run: 1, revision: Box::new(new) }).unwrap();
    }
}

fn running(texts: &[(u8, &str)]) -> State {
    let mut state = founded();
    for (node, source) in texts {
        start(&mut state, *node, Some(text(source)));
    }
    state
}

fn numbers(state: &State) -> Vec<u32> {
    state.program().revisions.iter().map(|revision| revision.number).collect()
}

fn incompressible(seed: u64, bytes: usize) -> String {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    (0..bytes).map(|_| char::from(b'0' + (random.next_u32() % 64) as u8)).collect()
}

#[test]
fn members_keep_their_revisions_and_a_new_node_gets_the_newest_in_use() {
    let mut state = running(&[(1, "old"), (2, "old"), (3, "old"), (2, "new"), (1, "old")]);
    let program = state.program();
    assert_eq!((program.current, numbers(&state)), (Some(2), vec![1, 2]));
    assert_eq!(program.nodes, BTreeMap::from([("n1".into(), 1), ("n2".into(), 2), ("n3".into(), 1)]));
    assert_eq!([1, 2, 3].map(|node| state.revision_to_start(node)), [1, 2, 1].map(Some));
    assert_eq!(state.current_source().unwrap().text, "new");

    // The node that tried the new text goes back.
    start(&mut state, 2, Some(text("old")));
    assert_eq!((state.current_revision(), numbers(&state)), (Some(1), vec![1, 2]));
    start(&mut state, 3, Some(text("new")));
    assert_eq!((state.current_revision(), numbers(&state)), (Some(2), vec![1, 2]));
    state.apply(Command::Remove { node: 3 }).unwrap();
    assert_eq!(state.current_revision(), Some(1));
}

#[test]
fn a_return_to_a_text_that_no_node_runs_is_a_new_revision() {
    let state = running(&[(1, "old"), (2, "old"), (1, "new"), (2, "new"), (1, "old"), (2, "old")]);
    assert_eq!((state.current_revision(), numbers(&state)), (Some(3), vec![1, 2, 3]));
    let [first, third] = [1, 3].map(|number| state.source(number).unwrap());
    assert_eq!((first.text, first.revision.sha256), (third.text, third.revision.sha256));
}

#[test]
fn a_node_that_has_started_without_a_source_file_gets_none() {
    let mut state = running(&[(1, "old"), (2, "old")]);
    start(&mut state, 2, None);
    assert_eq!(
        [state.revision_to_start(1), state.revision_to_start(2), state.current_revision()],
        [Some(1), None, Some(1)]
    );
    start(&mut state, 1, None);
    assert_eq!((state.current_revision(), numbers(&state)), (None, vec![1]));
    let unnamed = state.find_source(None).unwrap_err();
    assert!(unnamed.code() == Code::NotFound && unnamed.text.ends_with("these revisions: 1"), "{unnamed}");
    assert_eq!(state.find_source(Some(1)).unwrap().text, "old");
    assert_eq!(state.program.runs.len(), 0, "a later start with a file must not find them");
}

#[test]
fn the_late_command_of_an_earlier_start_changes_nothing() {
    let mut state = running(&[(1, "new")]);
    let before = state.clone();
    let late = |node, run| Command::RunProgram { node, run, revision: Box::new(text("old")) };
    assert_eq!(state.apply(late(1, 0)), Err(Refused::StartedAgain(1)));
    assert_eq!(state.apply(late(2, 1)), Err(Refused::NoSuchNode(2)));
    assert_eq!(state, before);
}

#[test]
fn ten_revisions_are_kept_with_those_in_use_and_all_layouts() {
    let mut state = running(&[(1, "first")]);
    for turn in 2..=15 {
        start(
            &mut state,
            2,
            Some(NewRevision { schemas: vec![(turn, vec![1]), (99, vec![2])], ..text(&turn.to_string()) }),
        );
    }
    assert_eq!(numbers(&state), [1, 7, 8, 9, 10, 11, 12, 13, 14, 15]);
    assert_eq!(state.program.revisions.len(), REVISIONS_MAX);
    assert_eq!(state.source(1).unwrap().text, "first");
    assert_eq!(state.find_source(Some(6)).unwrap_err().code(), Code::NotFound);
    let layouts: Vec<_> = state.program.schemas.iter().map(|(hash, (first, _))| (*hash, u64::from(*first))).collect();
    assert_eq!(layouts, (2..=15).map(|turn| (turn, turn)).chain([(99, 2)]).collect::<Vec<_>>());
}

#[test]
fn large_texts_and_schemas_displace_the_oldest() {
    let mut state = founded();
    for turn in 1..=8 {
        let schemas = vec![(100 - turn, vec![0; 400 << 10])];
        start(&mut state, 1, Some(NewRevision { schemas, ..text(&incompressible(turn, 256 << 10)) }));
    }
    assert_eq!(numbers(&state), [6, 7, 8]);
    assert_eq!(state.source(8).unwrap().text, incompressible(8, 256 << 10));
    assert!(state.program.schemas.keys().copied().eq([92, 93]));

    // Even nodes that all run different texts leave room for the rest of a restored state.
    for node in 2..=14 {
        start(&mut state, node, Some(text(&incompressible(100 + u64::from(node), 256 << 10))));
    }
    assert_eq!(numbers(&state).len(), REVISIONS_MAX);
    assert!(state.to_bytes().unwrap().len() < 4 << 20);
    assert_eq!(state.revision_to_start(1), state.current_revision(), "its own was dropped");
}

#[test]
fn a_restored_or_recovered_cluster_continues_with_the_newest_revision_in_use() {
    let before = running(&[(1, "old"), (2, "old"), (3, "newer"), (3, "newest"), (3, "old"), (2, "newer")]);
    let before = State::from_bytes(&before.to_bytes().unwrap()).unwrap();
    let cluster = || Cluster { id: [8; 16], name: "new".into() };
    for mut state in
        [before.clone().for_new_cluster(cluster()), before.for_recovered_cluster(cluster(), &BTreeMap::new())]
    {
        let founder = state.next_node();
        assert_eq!(state.revision_to_start(founder), Some(4));
        let mut with_file = state.clone();
        with_file.begin_with_program(Some(text("corrected")));
        assert_eq!(with_file.source(with_file.revision_to_start(founder).unwrap()).unwrap().text, "corrected");
        with_file.begin_with_program(None);
        assert_eq!(with_file.revision_to_start(founder), None);

        state.begin_with_program(Some(text("newer")));
        start(&mut state, 9, Some(text("newer")));
        assert_eq!((state.program().nodes, numbers(&state)), (BTreeMap::from([("n9".into(), 4)]), vec![1, 2, 3, 4]));
    }
}

#[test]
fn a_damaged_text_is_reported() {
    let mut state = running(&[(1, "old")]);
    state.program.revisions.get_mut(&1).unwrap().1 = vec![0xff; 9].into();
    assert_eq!((state.find_source(None).unwrap_err().code(), numbers(&state)), (Code::Storage, vec![1]));
}

/// Returns the types of a node that runs this text.
fn types_of(source: &str) -> NodeTypes {
    let types = [("bank.account".into(), 1), from_source("bank.account"), source_text(&sha256_of(source))];
    NodeTypes { types: types.into(), ..NodeTypes::default() }
}

fn activation(state: &State, id: u64, source: &str) -> Activation {
    Activation {
        id,
        replaces: state.deployed_revision(),
        is_rollback: false,
        revision: text(source),
        types: types_of(source),
        plan: Vec::new(),
        runs: state.nodes.iter().map(|(node, member)| (*node, member.incarnation)).collect(),
    }
}

fn activate(state: &mut State, activation: Activation) -> Result<(), Refused> {
    state.apply(Command::Activate(Box::new(activation))).map(drop)
}

fn restart(state: &mut State, node: u8, source: &str) -> Result<(), Refused> {
    let mut admission = admission(node, &["cpu0"]);
    admission.member.versions = (1, crate::state::VERSION);
    admission.member.types = types_of(source).types;
    state.apply(Command::Admit(admission)).map(drop)
}

fn report(state: &mut State, node: NodeNumber, step: SwitchStep) {
    let revision = state.deployed_revision().unwrap();
    state.apply(Command::Switch { node, run: 1, revision, step }).unwrap();
}

fn set_deploy(state: &mut State, value: &str) -> Result<(), Refused> {
    state.apply(Command::Set { name: "deploy".into(), value: value.into() }).map(drop)
}

#[test]
fn no_node_is_admitted_until_all_have_stopped_and_then_only_with_the_deployed_text() {
    let mut state = running(&[(1, "old"), (2, "old"), (3, "old")]);
    let new = activation(&state, 7, "new");
    activate(&mut state, new.clone()).unwrap();
    report(&mut state, 1, SwitchStep::Stopped);
    report(&mut state, 1, SwitchStep::Holding);
    report(&mut state, 2, SwitchStep::Stopped);
    assert_eq!(state.switch_step(1), Some(SwitchStep::Stopped), "a late report changes nothing");
    assert_eq!(restart(&mut state, 1, "new"), Err(Refused::Switching));
    assert_eq!(set_deploy(&mut state, "off"), Err(Refused::Switching));
    let moves = Command::Move { shards: vec![0..1, 2..3], from: 0, to: 1, runs: (1, 1), at_s: 1 };
    assert_eq!(state.apply(moves), Err(Refused::Switching));

    // None of its devices can fail over.
    state.apply(Command::GiveUp { node: 3, times: 0, devices: BTreeMap::new() }).unwrap();
    assert_eq!(state.nodes[&3].types, types_of("new").types);
    assert!(matches!(restart(&mut state, 3, "old"), Err(Refused::NotDeployed(source)) if source.text == "new"));
    restart(&mut state, 3, "new").unwrap();
    assert_eq!((state.switch_step(3), state.recorded_revision(3)), (None, Some(2)));

    let before = state.clone();
    activate(&mut state, new).unwrap();
    assert_eq!(state, before, "a repeated request deploys once");
    set_deploy(&mut state, "off").unwrap();
    assert_eq!(state.source_to_start(1).map(|source| (source.text, source.is_deployed)), Some(("new".into(), false)));
    restart(&mut state, 1, "old").unwrap();
}

#[test]
fn a_deploy_can_be_retracted_only_by_a_node_that_the_others_wait_for() {
    let mut state = running(&[(1, "old"), (2, "old")]);
    let new = activation(&state, 7, "new");
    activate(&mut state, new).unwrap();
    report(&mut state, 1, SwitchStep::Stopped);
    let retract = |state: &mut State, node| {
        let retraction =
            Retraction { node, revision: 2, previous: text("old"), types: types_of("old"), refusal: "why".into() };
        state.apply(Command::Retract(Box::new(retraction))).unwrap();
        (state.deployed_revision(), state.deployment().unwrap().refusal())
    };
    assert_eq!(retract(&mut state, 1), (Some(2), None));
    assert_eq!(retract(&mut state, 2), (Some(3), Some("why".into())));
    assert_eq!(retract(&mut state, 2).0, Some(3), "a repeated command changes nothing");
    assert_eq!(restart(&mut state, 1, "old"), Err(Refused::Switching));
    report(&mut state, 2, SwitchStep::Stopped);
    assert!(matches!(restart(&mut state, 1, "new"), Err(Refused::NotDeployed(source)) if source.text == "old"));
    restart(&mut state, 1, "old").unwrap();
}

#[test]
fn a_deploy_is_refused_unless_it_is_allowed_and_nothing_has_changed_since_its_checks() {
    let mut state = running(&[(1, "old"), (2, "old")]);
    let (first, second) = (activation(&state, 1, "first"), activation(&state, 2, "second"));
    set_deploy(&mut state, "off").unwrap();
    assert_eq!(activate(&mut state, first.clone()), Err(Refused::DeploysOff));
    set_deploy(&mut state, "on").unwrap();
    let restarted = Activation { runs: BTreeMap::from([(1, 1), (2, 0)]), ..first.clone() };
    assert_eq!(activate(&mut state, restarted), Err(Refused::StartedAgain(2)));
    activate(&mut state, first).unwrap();
    assert_eq!(activate(&mut state, second.clone()), Err(Refused::OtherDeploy));
    assert_eq!(activate(&mut state, Activation { replaces: Some(2), ..second }), Err(Refused::Switching));
}

#[test]
fn many_deploys_keep_the_revision_to_roll_back_to_and_a_restore_keeps_the_deployed_one() {
    let mut state = running(&[(1, "old")]);
    for id in 0..30 {
        let source = incompressible(id, 400 << 10);
        let next = activation(&state, id, &source);
        activate(&mut state, next).unwrap();
        report(&mut state, 1, SwitchStep::Stopped);
        let rollback = state.deployment().unwrap().rollback.unwrap();
        assert!(rollback == id as u32 + 1 && state.source(rollback).is_some() && numbers(&state).len() <= 3);
    }
    let deployed = state.current_source().unwrap();
    let mut restored = state.for_new_cluster(Cluster { id: [8; 16], name: "test".into() });
    assert_eq!(restored.switch_step(1), None);
    restored.begin_with_program(Some(text(&deployed.text)));
    assert_eq!(restored.source_to_start(1), Some(deployed));
    restored.begin_with_program(Some(text("another")));
    assert!(restored.deployed_revision().is_none() && restored.source_to_start(1).unwrap().text == "another");
}

#[test]
fn a_node_with_the_text_of_a_rollback_is_refused_until_it_has_the_lineage() {
    let mut state = running(&[(1, "old")]);
    let id = source_id(&sha256_of("old"), &[7]);
    let mut rollback = activation(&state, 1, "old");
    rollback.revision.lineage = vec![7];
    activate(&mut state, rollback).unwrap();
    report(&mut state, 1, SwitchStep::Stopped);
    let Err(Refused::NotDeployed(source)) = restart(&mut state, 1, "old") else { panic!("it was admitted") };
    assert_eq!((source.lineage, state.deployed_id()), (vec![7], Some(id.clone())));
    let member = Member { types: [source_text(&id)].into(), ..state.nodes[&1].clone() };
    assert_eq!(state.check_revision(&member), Ok(()));
}

#[test]
fn a_text_that_release_0_3_has_proposed_keeps_wrapping_until_it_is_deployed_again() {
    let of_0_3 = |source| {
        let new = text(source);
        NewRevision { revision: new.revision(), ..new }
    };
    let mut state = founded();
    start(&mut state, 1, Some(of_0_3("first")));
    let noted = edition::with_note("first".into());
    assert!(edition::wraps(&noted) && !edition::wraps("first"));
    assert_eq!(
        state.source(1).map(|source| (source.text, source.revision.sha256)),
        Some((noted.clone(), sha256_of(&noted)))
    );

    // The node starts with the stored text, which gets no second note.
    start(&mut state, 1, Some(text(&noted)));
    assert_eq!(numbers(&state), [1]);
    let state_of_0_4 = State::from_bytes(&state.to_bytes().unwrap()).unwrap();
    assert_eq!(state_of_0_4.source(1).unwrap().text, noted);

    let deploy = activation(&state, 7, "first");
    activate(&mut state, deploy).unwrap();
    assert_eq!((state.current_source().unwrap().text, numbers(&state)), ("first".into(), vec![1, 2]));
}
