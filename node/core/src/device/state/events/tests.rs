use ringhold_actor::id::Key;
use ringhold_cluster::state::Opening;
use ringhold_kernels::checkpoint::{self, EVENTS, Record};
use ringhold_wire::wire::events::Gap;

use super::*;
use crate::device::state::shard_records::{HeldAnswers, Origin, Records};
use ringhold_kernels::checkpoint::Stored;

const NOW_US: u64 = 1_800_000_000_000_000;
const PLANE: TypeId = TypeId(7);
const TENANT: Tenant = Tenant(2);
const SHARD: usize = 5;
const LAYOUT: u64 = 99;
/// The memory of a batch with one event of one byte.
const ONE_BYTES: u64 = log::BATCH_BYTES + 20;

fn consumer(id: u64, is_ready: bool) -> Consumer {
    let opening = Opening {
        tenant: TENANT.0,
        type_id: PLANE,
        type_name: "plane".into(),
        name: format!("c{id}"),
        instance: 1,
        at_us: 0,
    };
    Consumer { claim: claim(id).0, is_ready, opening }
}

fn claim(id: u64) -> (Claim, Tenant) {
    (Claim { consumer: id, epoch: id }, TENANT)
}

fn plane(shard: usize) -> ActorId {
    ActorId::new(PLANE, Key::of_shard(shard as u32))
}

/// A device with two shards, and the newest records of its checkpoints.
#[derive(Default)]
struct Device {
    events: Events,
    disk: BTreeMap<Key, Vec<u8>>,
    /// The layout of new events, if it is not [`LAYOUT`].
    layout: Option<u64>,
}

impl Device {
    fn with(consumers: &[u64]) -> Device {
        let mut device = Device::default();
        device.follow(10, consumers, false);
        device
    }

    fn follow(&mut self, version: u64, consumers: &[u64], are_ready: bool) {
        self.events.learn(version, || consumers.iter().map(|id| consumer(*id, are_ready)).collect());
        self.events.follow_consumers(|shard| [SHARD, SHARD + 1].contains(&shard), true, NOW_US);
    }

    /// Writes a checkpoint with events of one byte each, and returns it.
    fn write(&mut self, is_full: bool, shard: usize, marks: &[u8]) -> Vec<u8> {
        self.events.note(is_full);
        for mark in marks {
            self.events.stage(
                plane(shard),
                || Some(TENANT),
                self.layout.unwrap_or(LAYOUT),
                &Packed { key: Key(1), at_us: 2, value: &[*mark], key_text: &[] },
            );
        }
        self.events.number_staged(NOW_US);
        let mut out = Vec::new();
        self.events.write(is_full, &mut out);
        out
    }

    fn store(&mut self, written: &[u8]) {
        crate::device::state::shard_records::store(&mut self.disk, written);
        self.events.commit();
    }

    fn commit(&mut self, marks: &[u8]) {
        let written = self.write(false, SHARD, marks);
        self.store(&written);
    }

    fn restarted(&self, consumers: &[u64]) -> Device {
        let mut device = Device { disk: self.disk.clone(), ..Device::default() };
        device.restore(&self.disk.values().rev().flatten().copied().collect::<Vec<u8>>(), Origin::Checkpoint);
        device.follow(10, consumers, true);
        device
    }

    fn restore(&mut self, records: &[u8], origin: Origin) {
        for record in checkpoint::records(records) {
            self.events.restore(&record.unwrap(), origin).unwrap();
        }
    }

    fn page(&self, id: u64, after: u64) -> Page {
        let mut page = Page::default();
        self.events.read(claim(id), |_| Some(after), 1 << 20, &mut page).unwrap();
        page
    }

    /// Returns the ids and the values of the events that a consumer has not acknowledged.
    fn read(&self, id: u64) -> Vec<(u64, u8)> {
        let page = self.page(id, 0);
        let mut rest = &page.events[..];
        let mut events = Vec::new();
        for run in &page.runs {
            for index in 0..u64::from(run.count) {
                let (event, after) = Packed::split_first(rest).unwrap();
                events.push((Position { number: run.first.number + index, ..run.first }.id(), event.value[0]));
                rest = after;
            }
        }
        events
    }

    fn marks(&self, id: u64) -> Vec<u8> {
        self.read(id).into_iter().map(|(_, mark)| mark).collect()
    }

    /// Acknowledges everything, and returns the barrier.
    fn ack(&mut self, id: u64) -> u64 {
        let all = [SHARD, SHARD + 1].map(|shard| Position { shard: shard as u16, number: u64::MAX });
        self.events.ack(claim(id), all.into_iter()).unwrap().1
    }

    fn bytes(&self) -> u64 {
        self.events.logs.values().map(|log| log.bytes).sum()
    }
}

#[test]
fn an_event_is_visible_only_after_its_commit_and_keeps_its_id_in_a_restart() {
    let mut device = Device::with(&[1]);
    device.write(false, SHARD, &[1, 2]);
    assert_eq!(device.marks(1), b"");
    // That checkpoint has failed.
    let written = device.write(true, SHARD, &[1, 2, 3]);
    assert_eq!(device.marks(1), b"");
    device.store(&written);
    device.commit(&[4]);
    let before = device.read(1);
    assert_eq!(device.marks(1), [1, 2, 3, 4]);
    assert!(before.is_sorted_by(|a, b| a.0 < b.0) && i64::try_from(before[3].0).is_ok());
    let restarted = device.restarted(&[1]);
    assert_eq!((restarted.read(1), restarted.page(1, 0).gaps), (before, Vec::new()));
}

#[test]
fn events_stay_until_all_consumers_have_acknowledged_them() {
    let mut device = Device::with(&[1, 2]);
    device.commit(&[1]);
    device.follow(11, &[1, 2, 3], false);
    device.commit(&[2]);
    assert_eq!(device.marks(3), [1, 2], "a new consumer begins at the oldest stored event");
    device.ack(1);
    device.ack(3);
    device.commit(&[]);
    assert_eq!([1, 2].map(|id| device.restarted(&[1, 2, 3]).marks(id)), [vec![], vec![1, 2]]);
    device.ack(2);
    device.commit(&[]);
    assert_eq!((device.bytes(), device.disk.len()), (0, 2), "only the positions are left");
}

#[test]
fn an_acknowledgement_is_durable_with_the_next_checkpoint_that_is_written() {
    let mut device = Device::with(&[1]);
    device.commit(&[1]);
    let written = device.write(false, SHARD, &[]);
    let barrier = device.ack(1);
    assert!(device.ack(1) >= barrier, "a repeat waits too");
    device.store(&written);
    assert!(!device.events.is_durable(barrier));
    assert_eq!(device.restarted(&[1]).marks(1), [1]);
    device.commit(&[]);
    assert!(device.events.is_durable(barrier));
    assert_eq!(device.restarted(&[1]).marks(1), b"");
    let changes = device.events.changes();
    device.commit(&[]);
    assert_eq!(device.events.changes(), changes, "an idle device needs no checkpoints");
}

#[test]
fn numbers_are_not_reused_when_the_clock_stands_still_and_all_events_are_gone() {
    let mut device = Device::with(&[1]);
    device.commit(&[1, 2]);
    let last = device.read(1)[1].0;
    device.ack(1);
    device.commit(&[]);
    let mut device = device.restarted(&[1]);
    device.commit(&[3]);
    assert_eq!(device.read(1), [(last + SHARDS as u64, 3)]);
}

#[test]
fn only_the_current_instance_of_the_tenant_reads_and_acknowledges() {
    let mut device = Device::with(&[1]);
    let mut code = |epoch, tenant| {
        let instance = (Claim { consumer: 1, epoch }, tenant);
        let read = device.events.read(instance, |_| Some(0), 1, &mut Page::default()).err();
        assert_eq!(read, device.events.ack(instance, std::iter::empty()).err());
        read.map(|failed| failed.code())
    };
    assert_eq!(code(1, TENANT), None);
    assert_eq!([code(0, TENANT), code(1, Tenant::DEFAULT)], [Some(Code::ConsumerFenced); 2]);
    assert_eq!(code(11, TENANT), Some(Code::Unavailable));
}

#[test]
fn a_deleted_consumer_leaves_no_records_but_one_that_the_node_has_not_heard_of_stays() {
    let mut device = Device::with(&[1, 8]);
    device.commit(&[1]);
    let mut behind = Device::default();
    behind.restore(&device.write(true, SHARD, &[]), Origin::Checkpoint);
    behind.follow(7, &[], true);
    behind.follow(8, &[8], true);
    assert_eq!(behind.marks(8), [1]);

    let written = device.write(false, SHARD, &[2]);
    device.follow(11, &[], true);
    device.store(&written);
    device.commit(&[]);
    assert!(device.disk.is_empty() && device.events.logs.is_empty());
}

#[test]
fn events_and_positions_move_with_their_shard() {
    let mut source = Device::with(&[1, 2]);
    source.commit(&[1]);
    source.ack(1);
    let written = source.write(false, SHARD, &[2]);
    let shards = [SHARD].into_iter().collect();
    let mut transfer = Vec::new();
    source.events.write_shards(&shards, &HeldAnswers::new(), &mut transfer);
    source.store(&written);
    let before = [1, 2].map(|id| source.read(id));
    source.events.let_go_of(&shards);
    source.commit(&[]);
    assert_eq!((source.bytes(), source.disk.len()), (0, 1));

    let mut target = Device::default();
    target.restore(&transfer, Origin::Transfer);
    target.commit(&[]);
    let mut target = target.restarted(&[1, 2]);
    assert_eq!([1, 2].map(|id| target.read(id)), before);
    assert_eq!(target.marks(2), [1, 2]);
    // A start may load the transfer again, after a later checkpoint.
    target.ack(1);
    target.ack(2);
    target.restore(&transfer, Origin::Transfer);
    target.follow(10, &[1, 2], true);
    assert_eq!((target.marks(2), target.bytes()), (vec![], 0));
}

#[test]
fn beyond_the_quota_clients_wait_and_the_slow_consumer_keeps_every_event() {
    let mut device = Device::with(&[1, 2]);
    device.events.set_quota(2 * ONE_BYTES);
    for mark in 1..=7 {
        assert_eq!(device.events.blocks(PLANE), mark > 3);
        device.commit(&[mark]);
        assert_eq!((device.marks(1), device.page(1, 0).gaps), (vec![mark], Vec::new()));
        device.ack(1);
    }
    assert!(!device.events.blocks(TypeId(8)));
    assert_eq!(device.events.slowest_consumer(PLANE).unwrap().name, "c2");
    assert_eq!(device.events.excess_bytes(), 5 * ONE_BYTES);
    device.events.set_quota(0);
    device.commit(&[]);
    let device = device.restarted(&[1, 2]);
    assert_eq!((device.marks(2), device.page(2, 0).gaps), (vec![1, 2, 3, 4, 5, 6, 7], Vec::new()));
}

#[test]
fn events_before_the_first_consumer_are_kept_up_to_the_quota_and_then_become_its_gap() {
    let mut device = Device::with(&[]);
    device.events.set_quota(4 * ONE_BYTES + 20);
    for mark in 1..=7 {
        device.commit(&[mark]);
        assert!(!device.events.blocks(PLANE) && device.events.full_quotas().next().is_none());
    }
    assert_eq!(device.events.discarded(), 3);
    device.commit(&[]);
    let mut device = device.restarted(&[]);
    device.follow(11, &[11], false);
    device.follow(12, &[11, 12], false);
    assert_eq!((device.marks(12), device.page(12, 0).gaps), (vec![4, 5, 6, 7], Vec::new()));
    let [Gap { end, events: 3 }] = device.page(11, 0).gaps[..] else { panic!("{:?}", device.page(11, 0)) };
    device.events.ack(claim(11), [Position { number: 0, ..end }].into_iter()).unwrap();
    assert_eq!(device.page(11, 0).gaps.len(), 1, "opening the consumer does not acknowledge the gap");
    device.events.ack(claim(11), [end].into_iter()).unwrap();
    assert_eq!((device.marks(11), device.page(11, 0).gaps), (vec![4, 5, 6, 7], Vec::new()));
    device.ack(11);
    device.ack(12);
    assert_eq!(device.bytes(), 0);
}

#[test]
fn a_consumer_that_the_node_has_not_heard_of_keeps_its_events_beyond_the_quota() {
    let mut device = Device::with(&[8]);
    device.commit(&[1]);
    let mut behind = Device::default();
    behind.restore(&device.write(true, SHARD, &[]), Origin::Checkpoint);
    behind.events.set_quota(0);
    behind.commit(&[2]);
    behind.follow(8, &[8], true);
    assert_eq!((behind.marks(8), behind.page(8, 0).gaps), (vec![1, 2], Vec::new()));
}

#[test]
fn a_consumer_that_replaces_a_deleted_one_does_not_get_its_backlog() {
    let mut device = Device::with(&[1]);
    device.commit(&[1]);
    device.follow(12, &[12], false);
    device.commit(&[2]);
    assert_eq!(device.marks(12), [2]);
}

#[test]
fn the_events_of_another_clusters_consumers_wait_for_a_new_consumer() {
    let mut old = Device::with(&[1, 2]);
    old.commit(&[1]);
    old.ack(1);
    let mut device = Device::default();
    device.restore(&old.write(true, SHARD, &[]), Origin::Checkpoint);
    device.events.disown_after(0);
    device.follow(1, &[1], false);
    assert_eq!(device.marks(1), [1]);
    device.ack(1);
    assert_eq!(device.bytes(), 0, "no hidden position keeps the event");
}

#[test]
fn a_removed_tenant_leaves_no_events_without_consumers() {
    let mut device = Device::with(&[]);
    device.commit(&[1]);
    device.events.remove_tenants(&[TENANT]);
    device.commit(&[]);
    assert!(device.disk.is_empty() && device.events.logs.is_empty());
}

#[test]
fn events_of_an_unknown_layout_are_counted_for_their_consumer() {
    let mut device = Device::with(&[1]);
    device.layout = Some(LOST_LAYOUT);
    device.commit(&[1, 2]);
    let page = device.restarted(&[1]).page(1, 0);
    let runs: Vec<_> = page.runs.iter().map(|run| (run.layout_hash, run.count)).collect();
    assert_eq!((runs, page.events.len()), (vec![(LOST_LAYOUT, 2)], 0));
}

#[test]
fn events_that_wait_for_their_checkpoint_count_towards_the_quota() {
    let mut device = Device::with(&[]);
    device.events.set_quota(ONE_BYTES);
    assert!(device.events.count_held(PLANE, || Some(TENANT), 100));
    assert!(!device.events.count_held(TypeId(8), || None, 100));
    device.events.check_quota();
    assert!(device.events.blocks(PLANE) && device.events.slowest_consumer(PLANE).is_none());
}

#[test]
fn a_shard_that_has_lost_its_data_reports_a_gap() {
    let device = Device::default().restarted(&[1]);
    assert_eq!(device.page(1, 0).gaps.iter().map(|gap| gap.events).collect::<Vec<_>>(), [UNKNOWN; 2]);
}

#[test]
fn a_page_has_the_oldest_events_of_all_shards_and_a_bounded_size() {
    let mut device = Device::with(&[1]);
    for (shard, marks) in [(SHARD, &[0; 10_000][..]), (SHARD + 1, &[1])] {
        let written = device.write(false, shard, marks);
        device.store(&written);
    }
    let mut page = Page::default();
    device.events.read(claim(1), |_| Some(0), BATCH_BYTES_MAX + 21, &mut page).unwrap();
    let shards: Vec<usize> = page.runs.iter().map(|run| run.first.shard.into()).collect();
    assert_eq!(shards[..2], [SHARD, SHARD + 1]);
    assert!(page.events.len() < 3 * BATCH_BYTES_MAX && device.read(1).len() == 10_001);
}

#[test]
fn records_have_the_documented_format_and_invalid_ones_are_refused() {
    let first = NOW_US - FIRST_US;
    let id = |number: u64, shard: usize| ActorId::new(EVENTS, Key::unmix((shard as u64) << 52 | number));
    let positions = [&2u32.to_le_bytes()[..], &[1, first, 0].map(u64::to_le_bytes).concat()].concat();
    let batch = [&[2, 0, 0, 0, 1, 0, 0, 0][..], &[1, 2].map(u64::to_le_bytes).concat(), &[1, 0, 0, 9]].concat();
    let expected = [
        Record::Actor { id: id(7, SHARD), handled: first + 1, faults: 7, state: Stored::Plain(&positions) },
        Record::Actor { id: id(7, SHARD + 1), handled: first, faults: 7, state: Stored::Plain(&positions) },
        Record::Actor { id: id(first, SHARD), handled: LAYOUT, faults: 7, state: Stored::Plain(&batch) },
    ];
    let written = Device::with(&[1]).write(true, SHARD, &[9]);
    assert_eq!(checkpoint::records(&written).map(Result::unwrap).collect::<Vec<_>>(), expected);
    for (number, state) in [(7, &positions[..20]), (first, &batch[..6])] {
        let record = Record::Actor { id: id(number, SHARD), handled: 0, faults: 7, state: Stored::Plain(state) };
        assert!(Events::default().restore(&record, Origin::Checkpoint).is_err());
    }
}

#[test]
fn a_backlog_counts_the_events_after_each_consumers_position() {
    let mut device = Device::with(&[1, 2, 3]);
    device.commit(&[1, 2]);
    device.ack(2);
    device.commit(&[3]);
    device.ack(3);
    let backlogs = device.events.backlogs(TENANT, NOW_US + 50);
    let figures: Vec<_> = backlogs.iter().map(|of| (of.consumer, of.events, of.lag_us)).collect();
    assert_eq!(figures, [(1, 3, 50), (2, 1, 48), (3, 0, 0)]);
    assert!(backlogs.iter().all(|backlog| backlog.shards == 2));
    assert_eq!(device.events.backlogs(Tenant(0), NOW_US), []);
}

#[test]
fn events_beyond_the_retention_become_a_durable_gap() {
    let mut device = Device::with(&[1]);
    device.commit(&[1, 2]);
    device.commit(&[3]);
    device.events.expire(1_000, NOW_US + 400_000);
    assert_eq!((device.marks(1), device.events.expired()), (vec![1, 2, 3], 0));
    let changes = device.events.changes();
    device.events.expire(1_000, NOW_US + 1_000_001);
    assert!(device.events.changes() > changes);
    assert_eq!((device.events.expired(), device.events.discarded()), (2, 0));
    device.commit(&[]);
    let restarted = device.restarted(&[1]);
    assert_eq!(restarted.marks(1), [3]);
    assert!(matches!(restarted.page(1, 0).gaps[..], [Gap { events: 2, .. }]));
}
