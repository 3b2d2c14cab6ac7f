use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::message::{append, split_first};
use ringhold_actor::outbox::{Owners, shard_of};
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::state::{Command, ConsumerChange, Opening, State};
use ringhold_kernels::bell::Bell;
use ringhold_kernels::checkpoint::{self, Cut, Record};
use ringhold_kernels::segment::{Segment, Shape};
use ringhold_wire::frame::client_id;
use ringhold_wire::producer::{Claim, Request};
use ringhold_wire::wire::events::Position;
use ringhold_wire::wire::{Code, Detail};

use tokio::time::Instant;

use super::*;
use crate::config::Queues;
use crate::device::hosts::host::NotifyBell;
use crate::device::state::idempotency::{Clocks, Keyed, Limits};
use crate::device::state::lanes::Client;
use crate::device::state::producers::Instance;
use crate::membership::shards::ShardSet;
use crate::shipped::account;

const SLOTS: u32 = 4;

/// Returns a dispatcher to a device with one worker and no host.
fn dispatcher(overflow: Overflow) -> (Arc<Segment>, Dispatcher) {
    dispatcher_with(overflow, None, Arc::new(Shards::of_devices(1)))
}

fn dispatcher_with(
    overflow: Overflow,
    retention: Option<Retention>,
    shards: Arc<Shards>,
) -> (Arc<Segment>, Dispatcher) {
    let shape = Shape { ingress_slots: SLOTS, egress_slots: 64, long_bytes_max: 3_036, ..Shape::default() };
    let segment = Segment::create(shape, 0, &Owners::all_here(1)).unwrap();
    let bell: Arc<dyn Bell> = Arc::new(NotifyBell::default());
    let link = Link::new(segment.clone(), Arc::new(vec![bell]));
    let policy = Policy { overflow, ..Policy::from(&Queues::default()) };
    (segment, Dispatcher::new(link, policy, retention, shards, &Arc::default()))
}

fn message(kind: Kind, ticket: u32) -> Header {
    Header::new(kind, ActorId::new(TypeId(1), Key(1)), client_id(3, ticket), 0, Hlc(0))
}

/// Closes a cut at which the device has consumed and sent nothing. Returns the node's part of the checkpoint.
fn close(dispatcher: &mut Dispatcher, epoch: u64, out: &mut Outcome) -> Vec<u8> {
    let mut part = Vec::new();
    dispatcher.begin_checkpoint(None);
    dispatcher.close_cut(&[Cut { epoch, ..Cut::default() }], None, &mut part, out);
    dispatcher.write_shard_records("cpu0", 1);
    part
}

/// Closes a cut whose output the test has put into the journal. Returns the shard records.
fn close_journal(dispatcher: &mut Dispatcher, cut: Cut) -> Vec<u8> {
    dispatcher.begin_checkpoint(None);
    let Dispatcher { link, journal, shards, pending, lanes, .. } = dispatcher;
    pending.records.note();
    let context = journal::CutContext { link, shards, lanes, moving: None, asks: &pending.asks, adopted: 0 };
    journal.close(&[cut], &journal.position(), context, |_, _, _| {});
    dispatcher.write_shard_records("cpu0", 1)
}

fn admit(dispatcher: &mut Dispatcher, header: Header) -> Vec<Undelivered> {
    let mut letters = Vec::new();
    assert_eq!(dispatcher.admit(&header, &[], None, Hlc(1), &mut letters), Admitted::Taken);
    letters
}

#[test]
fn an_ask_lost_with_a_host_is_answered_though_tells_of_its_client_wait() {
    let (segment, mut dispatcher) = dispatcher(Overflow::Block);
    dispatcher.link().begin_term();
    admit(&mut dispatcher, message(Kind::Ask, 0));
    // A tell of the same number, which cannot exist.
    admit(&mut dispatcher, message(Kind::Tell, 0));
    segment.worker(0).ingress.0.begun.store(1, Relaxed);
    let mut out = Outcome::default();
    assert_eq!(dispatcher.lose(&mut out).asks, 1);
    let (answer, ..) = split_first(&out.answers).unwrap();
    assert_eq!((answer.to(), answer.reason()), (client_id(3, 0), Some(Reason::StateLost)));
}

#[test]
fn limits_apply_in_another_segment_from_the_start() {
    let (old, mut dispatcher) = dispatcher(Overflow::Block);
    old.limit_tenant(Tenant(2), 5, 1_000);
    old.node().spare_bytes.store(77, Relaxed);
    old.node().pause.store(1, Relaxed);
    dispatcher.lose(&mut Outcome::default());
    let new = Segment::create(*old.shape(), 0, &Owners::all_here(1)).unwrap();
    let bell: Arc<dyn Bell> = Arc::new(NotifyBell::default());
    dispatcher.switch_segment(Link::new(new.clone(), Arc::new(vec![bell])));
    assert_eq!((new.tenants().any.0.load(Relaxed), new.tenants().of[2].may_have()), (2, [5, 1_000]));
    assert_eq!((new.node().spare_bytes.load(Relaxed), new.node().pause.load(Relaxed)), (77, 1));
}

#[test]
fn a_message_that_was_running_is_lost_though_its_sender_had_not_counted_it_yet() {
    let (segment, mut dispatcher) = dispatcher(Overflow::Block);
    dispatcher.link().begin_term();
    let telemetry = &segment.worker(0).telemetry;
    telemetry.accepted.store(1, Relaxed);
    telemetry.finished_published.store(1, Relaxed);
    telemetry.pulse.store(ringhold_kernels::telemetry::Pulse::Busy as u32, Relaxed);
    telemetry.hand_type.store(7, Relaxed);
    telemetry.hand_hlc.store(5, Relaxed);
    assert_eq!(dispatcher.lose(&mut Outcome::default()).in_hand, 1);
}

#[test]
fn what_a_lost_host_did_is_counted_once_though_there_is_no_other_yet() {
    let (segment, mut dispatcher) = dispatcher(Overflow::Block);
    dispatcher.link().begin_term();
    let telemetry = &segment.worker(0).telemetry;
    telemetry.accepted.store(12, Relaxed);
    telemetry.moved.store(3, Relaxed);
    telemetry.finished.store(7, Relaxed);
    telemetry.finished_published.store(7, Relaxed);
    telemetry.timers.store(1, Relaxed);
    assert_eq!(dispatcher.totals().finished, 7);
    let loss = dispatcher.lose(&mut Outcome::default());
    assert_eq!((loss.in_hand, loss.timers, dispatcher.totals().finished), (2, 1, 7));
    // The node stops before there is another host.
    let loss = dispatcher.lose(&mut Outcome::default());
    assert_eq!((loss.in_hand, loss.timers, dispatcher.totals().finished), (0, 0, 7));
}

#[test]
fn an_ask_dropped_as_the_oldest_is_not_waited_for_any_more() {
    let (_segment, mut dispatcher) = dispatcher(Overflow::DropOldest);
    (0..SLOTS).for_each(|_| assert!(admit(&mut dispatcher, message(Kind::Tell, 0)).is_empty()));
    assert!(admit(&mut dispatcher, message(Kind::Ask, 5)).is_empty());
    let dropped: Vec<Undelivered> = (0..SLOTS).flat_map(|_| admit(&mut dispatcher, message(Kind::Tell, 0))).collect();
    let [Undelivered { header, reason: Reason::DroppedOldest, .. }] = &dropped[..] else {
        panic!("one is one too many")
    };
    assert!(header.is(Kind::Ask) && dispatcher.pending.asks.is_empty());
}

#[test]
fn what_comes_again_waits_for_room_whatever_the_policy() {
    for overflow in [Overflow::Block, Overflow::Reject, Overflow::DropNewest, Overflow::DropOldest] {
        let (_segment, mut dispatcher) = dispatcher(overflow);
        dispatcher.clients().detach(Client { number: 3, id: [3; 16], born: 1, seen_us: 0 }, 1);
        let mut admit = |kind, number: u64, again| {
            let sender =
                Sender { client: 3, connection: 1, number, at: Instant::now(), again, is_shed: false, asks: 0 };
            let mut letters = Vec::new();
            let admitted = dispatcher.admit(&message(kind, number as u32), &[], Some(sender), Hlc(1), &mut letters);
            (admitted, letters.len())
        };
        // A waiting client leaves the last part of the queue to other clients.
        let slots = u64::from(if overflow == Overflow::Block { SLOTS - 1 } else { SLOTS });
        (1..=slots).for_each(|number| assert_eq!(admit(Kind::Tell, number, true), (Admitted::Taken, 0)));
        for kind in [Kind::Tell, Kind::Ask] {
            assert_eq!(admit(kind, slots + 1, true), (Admitted::Full, 0), "{overflow:?}");
        }
        assert_eq!(
            admit(Kind::Tell, slots + 1, false).0,
            match overflow {
                Overflow::Block => Admitted::Full,
                Overflow::Reject => Admitted::Refused(Reason::Rejected),
                Overflow::DropNewest => Admitted::Refused(Reason::DroppedNewest),
                Overflow::DropOldest => Admitted::Taken,
            },
            "what does not come again goes by the policy"
        );
    }
}

#[test]
fn a_message_that_is_too_large_is_a_dead_letter_and_holds_nothing_up() {
    for waits in [false, true] {
        let (_segment, mut dispatcher) = dispatcher(Overflow::DropOldest);
        let slots = if waits { SLOTS } else { 0 };
        (0..slots).for_each(|_| dispatcher.pass_on(&message(Kind::Tell, 0), &[], &mut vec![]));
        let large = [7; 3_037];
        let header = Header::new(Kind::Tell, ActorId::new(TypeId(1), Key(1)), ActorId::default(), large.len(), Hlc(0));
        let mut letters = Vec::new();
        dispatcher.pass_on(&header, &large, &mut letters);
        let [Undelivered { payload, reason: Reason::TooLarge, .. }] = &letters[..] else {
            panic!("there is one letter")
        };
        assert_eq!(payload[..], large, "it is whole");
        assert_eq!(dispatcher.admit(&header, &large, None, Hlc(1), &mut letters), Admitted::Refused(Reason::TooLarge));
        assert_eq!((dispatcher.queues.undroppable(), dispatcher.unhandled()[&Reason::TooLarge]), (0, 2));
        assert!(admit(&mut dispatcher, message(Kind::Tell, 0)).is_empty());
    }
}

#[test]
fn an_adopted_event_that_no_slot_takes_goes_into_the_checkpoint_that_has_its_adoption() {
    let retention = Retention { retained_bytes_max: 1 << 20, committed: Default::default(), epoch: 1 };
    let (_segment, mut dispatcher) = dispatcher_with(Overflow::Block, Some(retention), Arc::new(Shards::of_devices(1)));
    let mut registry = Registry::new();
    let emitter = ActorId::new(registry.register::<account::Actor>().unwrap().types()[0].type_id, Key(1));
    dispatcher.registry = Arc::new(registry);
    let value: Vec<u8> = (0..4_000u32).map(|at| (at % 251) as u8).collect();
    let payload = [&value[..], &5u64.to_le_bytes(), &[Kind::Tell as u8, 0, 0, 0]].concat();
    let to = ActorId::new(ringhold_actor::asker::ANSWERS, Key::of_shard(shard_of(emitter.key) as u32));
    let header = Header::new(Kind::Tell, to, emitter, payload.len(), Hlc(1));
    dispatcher.adopt(1, &Record::Out { header, payload: &payload }).unwrap();
    let checkpoint = |dispatcher: &mut Dispatcher, epoch| {
        dispatcher.begin_checkpoint(Some(epoch - 1));
        dispatcher.close_cut(&[Cut { epoch, ..Cut::default() }], None, &mut Vec::new(), &mut Outcome::default());
        let records = dispatcher.write_shard_records("cpu0", 1);
        dispatcher.commit(&mut Outcome::default());
        records.windows(value.len()).filter(|bytes| *bytes == value).count()
    };
    assert_eq!(checkpoint(&mut dispatcher, 2), 0);
    dispatcher.adoptions.mark_taken(1);
    assert_eq!([checkpoint(&mut dispatcher, 3), checkpoint(&mut dispatcher, 4)], [1, 0]);
}

#[test]
fn a_start_rejects_stored_messages_that_are_too_large() {
    let shards = Arc::new(Shards::of_devices(1));
    let retention = Retention { retained_bytes_max: 1 << 20, committed: Default::default(), epoch: 1 };
    let (_segment, mut dispatcher) = dispatcher_with(Overflow::Block, Some(retention), shards.clone());
    let mut out = Outcome::default();
    for (kind, len) in [(Kind::Tell, 3_037), (Kind::Ask, 3_037), (Kind::Tell, 3_036)] {
        let header = Header::new(kind, ActorId::new(TypeId(1), Key(1)), client_id(3, 5), len, Hlc(1));
        let mut body = Vec::new();
        append(&mut body, &header, &vec![7; len]);
        dispatcher.restore(&Record::Node { kind: node_record::ADMITTED, body: &body }, &mut out).unwrap();
    }
    let [Undelivered { payload, reason: Reason::TooLarge, .. }] = &out.letters[..] else {
        panic!("there is one letter")
    };
    assert_eq!(
        (payload.len(), dispatcher.unhandled()[&Reason::TooLarge], dispatcher.pending.asks.len()),
        (3_037, 2, 0)
    );
    dispatcher.begin_term();
    dispatcher.let_in();
    assert_eq!((dispatcher.journal.unsent(), dispatcher.link().pushed(0)), (0, 1), "nothing waits behind them");
}

#[test]
fn what_waits_in_the_node_asks_for_the_bell() {
    let (segment, mut dispatcher) = dispatcher(Overflow::Block);
    for _ in 0..SLOTS {
        dispatcher.pass_on(&message(Kind::Tell, 0), &[], &mut vec![]);
    }
    assert_eq!(segment.node().wants_room.load(Relaxed), 0);
    dispatcher.pass_on(&message(Kind::Tell, 0), &[], &mut vec![]);
    assert_ne!(segment.node().wants_room.load(Relaxed), 0);
}

#[test]
fn what_no_host_will_take_is_given_up_with_a_reason() {
    let (_segment, mut dispatcher) = dispatcher(Overflow::Block);
    admit(&mut dispatcher, message(Kind::Ask, 7));
    (0..SLOTS).for_each(|_| dispatcher.pass_on(&message(Kind::Tell, 0), &[], &mut vec![]));
    let mut out = Outcome::default();
    dispatcher.give_up(Reason::Stopping, &mut out);
    assert_eq!(out.letters.len(), 1 + SLOTS as usize);
    assert!(out.letters.iter().all(|letter| letter.reason == Reason::Stopping) && dispatcher.pending.asks.is_empty());
}

#[test]
fn a_dispatcher_without_a_device_lets_nothing_in_and_gives_each_message_up_once() {
    let (_segment, mut dispatcher) = dispatcher(Overflow::Block);
    admit(&mut dispatcher, message(Kind::Tell, 0));
    let mut out = Outcome::default();
    dispatcher.give_up(Reason::NoDevice, &mut out);
    assert_eq!(out.letters.len(), 1);
    let refused = dispatcher.admit(&message(Kind::Ask, 7), &[], None, Hlc(1), &mut vec![]);
    assert_eq!(refused, Admitted::Refused(Reason::NoDevice));
    dispatcher.pass_on(&message(Kind::Tell, 0), &[], &mut out.letters);
    // The node stops.
    dispatcher.give_up(Reason::Stopping, &mut out);
    assert!(out.letters.len() == 2 && out.letters.iter().all(|letter| letter.reason == Reason::NoDevice));
    assert_eq!((dispatcher.unhandled()[&Reason::NoDevice], dispatcher.queued(), dispatcher.is_quiet()), (3, 0, true));
}

#[test]
fn what_is_sent_to_shards_that_move_gets_its_number_once_their_owner_is_known() {
    let shards = Arc::new(Shards::of_devices(3));
    let (retained_bytes_max, committed) = (1 << 20, Default::default());
    let retention = Retention { retained_bytes_max, committed, epoch: 0 };
    let (_segment, mut dispatcher) = dispatcher_with(Overflow::Block, Some(retention), shards.clone());
    let key = (0..).map(Key).find(|key| shards.of(*key) == 1).unwrap();
    let moving: ShardSet = [shard_of(key)].into_iter().collect();
    let mut body = Vec::new();
    append(&mut body, &Header::new(Kind::Tell, ActorId::new(TypeId(1), key), ActorId::default(), 0, Hlc(1)), &[]);
    let held = Record::Node { kind: node_record::HELD, body: &body };
    dispatcher.restore(&held, &mut Outcome::default()).unwrap();

    let checkpoint = |dispatcher: &mut Dispatcher, epoch| {
        let mut out = Outcome::default();
        let part = close(dispatcher, epoch, &mut out);
        dispatcher.commit(&mut out);
        let has_it = checkpoint::records(&part).any(|record| record.unwrap() == held);
        (has_it, out.numbered.iter().map(|away| (away.device, away.number)).collect::<Vec<_>>())
    };
    dispatcher.journal.unnumbered.defer(7, &moving);
    assert!(!dispatcher.wants_checkpoint());
    for epoch in [1, 2] {
        assert_eq!(checkpoint(&mut dispatcher, epoch), (true, vec![]), "each checkpoint has it, without a number");
    }
    shards.give(&moving, 2);
    dispatcher.journal.unnumbered.decide(7);
    assert!(dispatcher.wants_checkpoint());
    assert_eq!(checkpoint(&mut dispatcher, 3), (false, vec![(2, 1)]));
}

#[test]
fn a_backup_needs_a_checkpoint_after_a_deferred_reply_but_not_after_a_tell() {
    let retention = Retention { retained_bytes_max: 1 << 20, committed: Default::default(), epoch: 7 };
    let (_, mut dispatcher) = dispatcher_with(Overflow::Block, Some(retention), Arc::new(Shards::of_devices(1)));
    let mut needed_after = |to: TypeId| {
        let header = Header::new(Kind::Tell, ActorId::new(to, Key(1)), ActorId::new(TypeId(1), Key(2)), 0, Hlc(0));
        assert!(!dispatcher.journal.hold(0, 0, &header, &[], false));
        (header.is_for_dispatcher(), dispatcher.journal.covering_epoch())
    };
    assert_eq!(needed_after(TypeId(1)), (false, 0));
    assert_eq!(needed_after(TypeId(u32::MAX)), (true, 8));
}

#[test]
fn held_answers_make_room_for_a_bounded_number_of_asks() {
    let retention = Retention { retained_bytes_max: 1 << 20, committed: [TypeId(1)].into_iter().collect(), epoch: 0 };
    let (_segment, mut dispatcher) = dispatcher_with(Overflow::Block, Some(retention), Arc::new(Shards::of_devices(1)));
    let hold = |dispatcher: &mut Dispatcher, answers: u32| {
        for ticket in 0..answers {
            let reply = Header::new(Kind::Reply, client_id(3, ticket), ActorId::new(TypeId(1), Key(1)), 0, Hlc(0));
            assert!(dispatcher.journal.hold(0, ticket.into(), &reply, &[], false));
        }
        dispatcher.pending_asks_max()
    };
    let close = |dispatcher: &mut Dispatcher| {
        close_journal(dispatcher, Cut { egress: 6, ..Cut::default() });
        dispatcher.pending_asks_max()
    };
    assert_eq!((hold(&mut dispatcher, 10), close(&mut dispatcher)), (32 + 10, 32 + 10));
    dispatcher.journal.roll_back(true);
    assert_eq!(close(&mut dispatcher), 32 + 10);
    dispatcher.commit(&mut Outcome::default());
    assert_eq!(dispatcher.pending_asks_max(), 32 + 4);
    assert_eq!(hold(&mut dispatcher, 1_000), 4 * 32);
    dispatcher.journal.lose_host();
    assert_eq!(dispatcher.pending_asks_max(), 32);
}

#[test]
fn a_batch_at_the_limit_leaves_room_for_a_client_with_few_asks() {
    let (_segment, mut dispatcher) = dispatcher(Overflow::Block);
    dispatcher.clients().detach(Client { number: 3, id: [3; 16], born: 1, seen_us: 0 }, 1);
    (0..32).for_each(|key| dispatcher.pending.asks.insert(key));
    for (asks, expected) in [(33, Admitted::Full), (1, Admitted::Taken)] {
        let sender =
            Sender { client: 3, connection: 1, number: 1, at: Instant::now(), again: false, is_shed: false, asks };
        assert_eq!(dispatcher.admit(&message(Kind::Ask, 1), &[], Some(sender), Hlc(1), &mut Vec::new()), expected);
    }
}

#[test]
fn the_fast_path_continues_only_its_own_broadcast_and_admits_nothing_twice() {
    let (_segment, mut dispatcher) = dispatcher(Overflow::Block);
    dispatcher.clients().detach(Client { number: 3, id: [3; 16], born: 1, seen_us: 0 }, 1);
    let to = |shard: u32| ActorId::new(TypeId(1), Key::of_broadcast(shard as usize));
    let every = |first: u32, shard| Header::new(Kind::Every, to(shard), client_id(3, first + shard), 0, Hlc(0));
    let run = |dispatcher: &mut Dispatcher, headers: &[Header]| {
        let mut batch = Vec::new();
        for header in headers {
            append(&mut batch, header, &[]);
        }
        let new = NewMessages { client: 3, connection: 1, near: 0, after: 0, producer: None };
        headers.len() - dispatcher.admit_run(&batch, &new, Instant::now(), Hlc(9), |_| true).len() / size_of::<Header>()
    };
    assert_eq!(run(&mut dispatcher, &[every(1, 0)]), 0, "the slow path begins a slice");
    let sender =
        Sender { client: 3, connection: 1, number: 1, at: Instant::now(), again: false, is_shed: false, asks: 0 };
    assert_eq!(dispatcher.admit(&every(1, 0), &[], Some(sender), Hlc(1), &mut Vec::new()), Admitted::Taken);
    assert_eq!(run(&mut dispatcher, &[every(1, 1), every(5_000, 2)]), 1);
    assert_eq!(run(&mut dispatcher, &[every(1, 1)]), 0);
    assert_eq!(run(&mut dispatcher, &[2, 3, 4].map(|shard| every(1, shard))), 2, "the ring is full");

    let mut admitted = Vec::new();
    dispatcher.link().for_each_waiting(|header, _| admitted.push((header.to(), header.from(), header.hlc)));
    assert_eq!(admitted, [0, 1, 2, 3].map(|shard| (to(shard), client_id(3, 1), admitted[0].2)));
}

/// Offers a keyed message of client 3.
fn admit_keyed(dispatcher: &mut Dispatcher, kind: Kind, number: u32) -> Admitted {
    let header = message(kind, number);
    let keyed = Keyed::new(b"key", Tenant::DEFAULT, &header, &[], 1);
    dispatcher.admit_keyed(&header, &[], &keyed, sender(number), Hlc(1))
}

#[test]
fn a_full_device_refuses_a_keyed_message_and_does_not_use_up_its_key() {
    for overflow in [Overflow::Reject, Overflow::DropNewest, Overflow::DropOldest] {
        let (_segment, mut dispatcher) = dispatcher(overflow);
        dispatcher.clients().detach(Client { number: 3, id: [3; 16], born: 1, seen_us: 0 }, 1);
        (0..SLOTS).for_each(|_| dispatcher.pass_on(&message(Kind::Tell, 0), &[], &mut vec![]));
        assert!(matches!(admit_keyed(&mut dispatcher, Kind::Tell, 1), Admitted::Refused(_)), "{overflow:?}");
        assert_eq!((dispatcher.idempotency_keys().usage().0, dispatcher.queues.len()), (0, 0));
        assert!(matches!(dispatcher.known(3, 1), AskState::Answered(..)), "the refusal survives a lost connection");
    }
}

#[test]
fn a_workers_refusal_frees_a_key_only_once_no_host_can_replay_its_ask() {
    let retention = Retention { retained_bytes_max: 1 << 20, committed: Default::default(), epoch: 0 };
    let (_segment, mut dispatcher) = dispatcher_with(Overflow::Block, Some(retention), Arc::new(Shards::of_devices(1)));
    dispatcher.clients().detach(Client { number: 3, id: [3; 16], born: 1, seen_us: 0 }, 1);
    assert_eq!(
        [1, 2].map(|number| admit_keyed(&mut dispatcher, Kind::Ask, number)),
        [Admitted::Taken, Admitted::Taken]
    );
    let refusal = error_to(&message(Kind::Ask, 1), Reason::OverQuota, Hlc(2));
    assert!(dispatcher.journal.hold(0, 0, &refusal, &[], must_wait(None, &dispatcher.pending, &refusal)));
    let mut out = Outcome::default();
    dispatcher.release_held(&mut out);
    assert_eq!((out.answers.len(), dispatcher.known(3, 2), dispatcher.link().pushed(0)), (0, AskState::Waits, 1));

    close_journal(&mut dispatcher, Cut { ingress: 1, egress: 1, ..Cut::default() });
    dispatcher.commit(&mut out);
    assert_eq!(dispatcher.known(3, 2), AskState::Answered(refusal.with_to(client_id(3, 2)), Vec::new()));
    assert_eq!(dispatcher.idempotency_keys().usage().0, 0);
}

#[test]
fn a_key_whose_deferred_answer_never_comes_gets_an_outcome_after_a_day() {
    const HOUR_US: u64 = 3_600_000_000;
    let (_segment, mut dispatcher) = dispatcher(Overflow::Block);
    dispatcher.clients().detach(Client { number: 3, id: [3; 16], born: 1, seen_us: 0 }, 1);
    assert_eq!(
        [1, 2].map(|number| admit_keyed(&mut dispatcher, Kind::Ask, number)),
        [Admitted::Taken, Admitted::Taken]
    );
    let maintain = |dispatcher: &mut Dispatcher, hours: u64| {
        let clocks = Clocks { wall_us: hours * HOUR_US, steady_us: hours * HOUR_US };
        dispatcher.maintain_keys(
            Limits { bytes_max: u64::MAX, retention_us: HOUR_US },
            clocks,
            &mut Outcome::default(),
        );
        dispatcher.known(3, 2)
    };
    assert_eq!(maintain(&mut dispatcher, 25), AskState::Waits, "the ask is still in the device");
    let handed_on = error_to(&message(Kind::Ask, 1), Reason::NoReply, Hlc(2)).with_kind(Kind::Reply);
    dispatcher.pending.hand_on(&handed_on, &[], &mut Outcome::default());
    assert_eq!(maintain(&mut dispatcher, 23), AskState::Waits);
    let AskState::Answered(answer, _) = maintain(&mut dispatcher, 25) else { panic!("the repeat still waits") };
    assert_eq!((answer.reason(), dispatcher.pending.later.len()), (Some(Reason::NoReply), 0));
    maintain(&mut dispatcher, 26);
    let Admitted::Answered(answer) = admit_keyed(&mut dispatcher, Kind::Ask, 3) else { panic!("the key is forgotten") };
    assert_eq!(answer.0.reason(), Some(Reason::NoReply));
}

#[test]
fn a_waiting_repeat_fails_with_a_device_that_is_given_up() {
    let (_segment, mut dispatcher) = dispatcher(Overflow::Block);
    dispatcher.clients().detach(Client { number: 3, id: [3; 16], born: 1, seen_us: 0 }, 1);
    assert_eq!(
        [1, 2].map(|number| admit_keyed(&mut dispatcher, Kind::Ask, number)),
        [Admitted::Taken, Admitted::Taken]
    );
    let mut out = Outcome::default();
    dispatcher.give_up(Reason::Stopping, &mut out);
    let (answer, _, rest) = split_first(&out.answers).unwrap();
    assert_eq!(
        (answer.to(), answer.reason(), rest, out.letters.len()),
        (client_id(3, 2), Some(Reason::Stopping), &[][..], 1)
    );
}

fn sender(number: u32) -> Sender {
    Sender {
        client: 3,
        connection: 1,
        number: number.into(),
        at: Instant::now(),
        again: false,
        is_shed: false,
        asks: 0,
    }
}

#[test]
fn an_overloaded_queue_refuses_asks_and_makes_tells_wait() {
    let (_segment, mut dispatcher) = dispatcher(Overflow::Block);
    dispatcher.clients().detach(Client { number: 3, id: [3; 16], born: 1, seen_us: 0 }, 1);
    let began = Instant::now();
    let mut admit = |kind, number, at| {
        dispatcher.admit(&message(kind, number), &[], Some(Sender { at, ..sender(number) }), Hlc(1), &mut Vec::new())
    };
    let next = (1..).find(|number| admit(Kind::Tell, *number, began) == Admitted::Full).unwrap();
    let late = began + Queues::default().refuse_after;
    assert_eq!(admit(Kind::Tell, next, late), Admitted::Full);
    assert_eq!(admit(Kind::Ask, next, late), Admitted::Refused(Reason::Overloaded));
    assert_eq!([began, late].map(|at| dispatcher.is_overloaded(&message(Kind::Tell, 0), at)), [false, true]);
}

#[test]
fn tells_wait_while_load_is_shed_or_the_device_stops() {
    for overflow in [Overflow::Block, Overflow::Reject, Overflow::DropNewest, Overflow::DropOldest] {
        let (_segment, mut dispatcher, by) = dispatcher_with_producer(overflow);
        let (tell, shed) = (message(Kind::Tell, 1), Sender { is_shed: true, ..sender(1) });
        let keyed = Keyed::new(b"order", Tenant::DEFAULT, &tell, &[], 1);
        assert_eq!(dispatcher.admit(&tell, &[], Some(shed), Hlc(1), &mut Vec::new()), Admitted::Full);
        assert_eq!(dispatcher.admit_keyed(&tell, &[], &keyed, shed, Hlc(1)), Admitted::Full);
        assert_eq!(dispatcher.admit_produced(&tell, &[], Produced { by, offset: 0 }, shed, Hlc(1)), Admitted::Full);
        dispatcher.give_up(Reason::Stopping, &mut Outcome::default());
        for kind in [Kind::Tell, Kind::Every] {
            assert_eq!(
                dispatcher.admit(&message(kind, 1), &[], Some(sender(1)), Hlc(1), &mut Vec::new()),
                Admitted::Full
            );
        }
        assert!(dispatcher.unhandled().is_empty(), "{overflow:?}");
    }
}

/// Returns a dispatcher with checkpoints, to which client 3 has announced a producer.
fn dispatcher_with_producer(overflow: Overflow) -> (Arc<Segment>, Dispatcher, Instance) {
    let retention = Retention { retained_bytes_max: 1 << 20, committed: Default::default(), epoch: 0 };
    let (segment, mut dispatcher) = dispatcher_with(overflow, Some(retention), Arc::new(Shards::of_devices(1)));
    dispatcher.clients().detach(Client { number: 3, id: [3; 16], born: 1, seen_us: 0 }, 1);
    let by = Instance { tenant: Tenant::DEFAULT, client: 3 };
    dispatcher.producers().answer(Request::Announce(Claim::default()), by, shard_of(Key(1)), 1);
    (segment, dispatcher, by)
}

fn produce(dispatcher: &mut Dispatcher, number: u32, produced: Produced) -> Admitted {
    dispatcher.admit_produced(&message(Kind::Tell, number), &[], produced, sender(number), Hlc(1))
}

#[test]
fn a_producer_waits_whatever_the_policy() {
    for overflow in [Overflow::Block, Overflow::Reject, Overflow::DropNewest, Overflow::DropOldest] {
        let (_segment, mut dispatcher, by) = dispatcher_with_producer(overflow);
        let first = Produced { by, offset: 0 };
        let mut offer =
            |number: &u32| produce(&mut dispatcher, *number, Produced { offset: (number - 1).into(), ..first });
        let outcomes: Vec<Admitted> = [1, 2, 3, 4, SLOTS + 1].iter().map(&mut offer).collect();
        assert_eq!((&outcomes[0], &outcomes[4], dispatcher.queues.len()), (&Admitted::Taken, &Admitted::Full, 0));
        assert!(dispatcher.unhandled().is_empty(), "{overflow:?}");
    }
}

#[test]
fn a_duplicate_waits_for_a_checkpoint_even_if_none_comes_and_a_fenced_tell_is_not_consumed() {
    let (_segment, mut dispatcher, by) = dispatcher_with_producer(Overflow::Block);
    let first = Produced { by, offset: 0 };
    dispatcher.producers().of(by).unwrap().accept(shard_of(Key(1)), 0);
    assert_eq!(produce(&mut dispatcher, 1, Produced { by: Instance { client: 4, ..by }, ..first }), Admitted::Fenced);
    assert_eq!(dispatcher.uncovered(3, || true), None);
    assert_eq!((produce(&mut dispatcher, 1, first), dispatcher.link().pushed(0)), (Admitted::Taken, 0));
    dispatcher.give_up(Reason::NoDevice, &mut Outcome::default());
    assert_eq!((dispatcher.uncovered(3, || true), dispatcher.uncovered(3, || false)), (Some(1), None));
    assert_eq!(produce(&mut dispatcher, 2, Produced { offset: 1, ..first }), Admitted::Full);
}

fn dispatcher_with_checkpoints(overflow: Overflow) -> Dispatcher {
    let retention = Retention { retained_bytes_max: 1 << 20, committed: Default::default(), epoch: 0 };
    dispatcher_with(overflow, Some(retention), Arc::new(Shards::of_devices(1))).1
}

#[test]
fn no_error_of_a_forwarded_ask_is_safe_to_retry() {
    for reason in Reason::ALL {
        let (_segment, mut dispatcher) = dispatcher(Overflow::Block);
        admit(&mut dispatcher, message(Kind::Ask, 5));
        let failed = ActorId::new(TypeId(1), Key(2));
        let asker = ActorId::new(TypeId(1), client_id(3, 5).key);
        let (answer, payload) = ringhold_actor::asker::answer(failed, asker, (Kind::Error, Some(reason)), &[], Hlc(2));
        let mut errors = Vec::new();
        dispatcher.pass_on(&answer, &payload, &mut errors);
        let [error] = &errors[..] else { panic!("{reason:?} has {} answers", errors.len()) };
        assert!(!Code::from(error.header.reason().unwrap()).is_retry_safe(), "{reason:?}");
        let expected = (reason != Reason::NoReply).then(|| (format!("{failed:?}"), reason.into()));
        assert_eq!(Detail::parse(str::from_utf8(&error.payload).unwrap()).failed_at, expected);
    }
}

#[test]
fn a_dropped_ask_fails_only_once_no_restart_would_run_it() {
    let mut dispatcher = dispatcher_with_checkpoints(Overflow::DropOldest);
    let mut out = Outcome::default();
    for _ in 0..SLOTS {
        admit(&mut dispatcher, message(Kind::Tell, 0));
    }
    admit(&mut dispatcher, message(Kind::Ask, 5));
    close(&mut dispatcher, 1, &mut out);
    for _ in 0..SLOTS {
        assert!(admit(&mut dispatcher, message(Kind::Tell, 0)).is_empty());
    }
    dispatcher.commit(&mut out);
    assert!(out.letters.is_empty() && dispatcher.wants_checkpoint(), "that checkpoint contains the ask");
    close(&mut dispatcher, 2, &mut out);
    dispatcher.commit(&mut out);
    let [Undelivered { header, reason: Reason::DroppedOldest, .. }] = &out.letters[..] else { panic!("no error") };
    assert!(header.is(Kind::Ask) && !dispatcher.wants_checkpoint());
}

#[test]
fn shards_that_were_moving_when_the_first_consumer_was_created_get_a_position_on_arrival() {
    let mut state = State::default();
    let opening =
        Opening { tenant: 0, type_id: TypeId(1), type_name: "a".into(), name: "b".into(), instance: 1, at_us: 0 };
    state.apply(Command::Consumer(ConsumerChange::Open(opening))).unwrap();
    let instance = (state.consumers().next().unwrap().claim, Tenant::DEFAULT);
    let shards = Arc::new(Shards::of_devices(2));
    let (_, mut dispatcher) = dispatcher_with(Overflow::Block, Some(Retention::default()), shards.clone());
    dispatcher.link().set_owners(shards.deal(0, 1));
    let acked = |dispatcher: &mut Dispatcher| {
        dispatcher.follow_consumers(&state, 1);
        dispatcher.ack_events(instance, &[0, 1].map(|shard| Position { shard, number: 0 })).unwrap().0
    };
    assert_eq!(acked(&mut dispatcher), [0]);
    dispatcher.take_over(&[1].into_iter().collect(), 0, |_| 2, 1, &[], Owners::all_here(1));
    assert_eq!(acked(&mut dispatcher), [0], "the shard is still closed");
    dispatcher.open_shards();
    assert_eq!(acked(&mut dispatcher), [0, 1]);
}
