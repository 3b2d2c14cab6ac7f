use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key};
use ringhold_actor::message::{Header, Kind};
use ringhold_kernels::checkpoint::{self, Record};
use ringhold_storage::dead_letters::InMemory;

use super::*;
use crate::device::state::shard_records::{HeldAnswers, Origin, Records};

const NODE: u64 = 77;
const SHARD: usize = 7;

fn letter(mark: u8) -> DeadLetter {
    let to = ActorId::new(TypeId(1), Key::of_shard(SHARD as u32));
    DeadLetter {
        header: Header::new(Kind::DeadLetter, to, ActorId::default(), 1, Hlc(1)),
        payload: vec![mark],
        reason: Reason::OverQuota,
        at_us: 1_000,
        device: "cpu0".into(),
        history: Vec::new(),
        layout: Some(5),
        detail: "line 3".into(),
    }
}

/// A device's letters, its node's store, and the newest records of its checkpoints.
struct Device {
    letters: Letters,
    store: InMemory,
    disk: BTreeMap<Key, Vec<u8>>,
}

impl Device {
    fn new() -> Device {
        Device { letters: Letters::default(), store: InMemory::new(0), disk: BTreeMap::new() }
    }

    /// Writes the noted checkpoint with these new letters, and commits it.
    fn commit(&mut self, is_full: bool, marks: &[u8]) {
        for mark in marks {
            self.letters.stage(&letter(*mark), Tenant(2));
        }
        let mut out = Vec::new();
        self.letters.write(is_full, &mut out);
        if is_full {
            self.disk.clear();
        }
        crate::device::state::shard_records::store(&mut self.disk, &out);
        self.letters.commit();
        self.letters.publish(NODE, &self.store);
    }

    fn checkpoint(&mut self, marks: &[u8]) {
        self.letters.note(false);
        self.commit(false, marks);
    }

    /// Returns the letters that a node with this store finds in the checkpoints.
    fn restored(&self, node: u64, store: &InMemory) -> Vec<(u64, u8)> {
        let mut letters = Letters::default();
        for bytes in self.disk.values() {
            letters.restore(&checkpoint::records(bytes).next().unwrap().unwrap(), Origin::Checkpoint).unwrap();
        }
        letters.publish(node, store);
        listed(&letters)
    }
}

/// Returns the number and the mark of each letter.
fn listed(letters: &Letters) -> Vec<(u64, u8)> {
    let numbers = letters.find(&Filter::default());
    numbers.into_iter().map(|number| (number, letters.get(number).unwrap().payload[0])).collect()
}

#[test]
fn a_letter_exists_once_even_if_its_first_checkpoint_fails() {
    let mut device = Device::new();
    device.letters.note(false);
    device.letters.stage(&letter(1), Tenant(2));
    device.letters.write(false, &mut Vec::new());
    device.letters.publish(NODE, &device.store);
    assert_eq!(listed(&device.letters), []);
    device.checkpoint(&[1, 2]);
    assert_eq!(listed(&device.letters), [(0, 1), (1, 2)]);
    assert_eq!(device.letters.get(0), Some(letter(1)));
    assert_eq!((device.disk.len(), device.store.totals().appended(), device.store.count()), (2, 2, 0));
}

#[test]
fn a_letter_that_is_retried_after_the_note_stays_in_that_checkpoint() {
    for is_full in [true, false] {
        let mut device = Device::new();
        device.checkpoint(&[1]);
        device.letters.note(is_full);
        device.letters.remove(0);
        let barrier = device.letters.barrier();
        device.commit(is_full, &[]);
        assert_eq!((listed(&device.letters), device.restored(NODE, &device.store)), (vec![], vec![(0, 1)]));
        assert!(!device.letters.is_durable(barrier));
        device.checkpoint(&[]);
        assert!(device.letters.is_durable(barrier) && device.disk.is_empty());
    }
}

#[test]
fn a_letter_keeps_its_number_only_on_its_node() {
    let mut device = Device::new();
    device.store.take_numbers(10, 0);
    device.checkpoint(&[1]);
    device.checkpoint(&[2]);
    let lost_its_writes = InMemory::new(0);
    assert_eq!(device.restored(NODE, &lost_its_writes), [(10, 1), (11, 2)]);
    assert_eq!(lost_its_writes.take_numbers(0, 0), 12);
    let other = InMemory::new(0);
    assert_eq!(device.restored(NODE + 1, &other), [(0, 1), (1, 2)]);
    assert_eq!(other.totals().appended(), 0, "they are not new");
}

#[test]
fn letters_move_with_their_shard_including_those_of_the_last_cut() {
    let mut source = Device::new();
    let mut target = Device::new();
    source.checkpoint(&[1]);
    source.letters.note(false);
    source.letters.stage(&letter(2), Tenant(2));
    let mut transfer = Vec::new();
    source.letters.write_shards(&[SHARD + 1].into_iter().collect(), &HeldAnswers::new(), &mut transfer);
    assert!(transfer.is_empty());
    let shards = [SHARD].into_iter().collect();
    source.letters.write_shards(&shards, &HeldAnswers::new(), &mut transfer);
    source.commit(false, &[]);
    source.letters.let_go_of(&shards);
    for record in checkpoint::records(&transfer).chain(checkpoint::records(&transfer)) {
        target.letters.restore(&record.unwrap(), Origin::Transfer).unwrap();
    }
    source.checkpoint(&[]);
    target.checkpoint(&[]);
    assert_eq!(target.restored(NODE + 1, &InMemory::new(0)), [(0, 1), (1, 2)]);
    assert!(source.disk.is_empty() && source.letters.count() == 0);
}

#[test]
fn each_tenant_has_its_own_quota_and_takes_its_letters_along_when_it_is_removed() {
    let mut device = Device::new();
    device.letters.allow(400);
    device.checkpoint(&[1]);
    assert!(!device.letters.is_any_full());
    device.checkpoint(&[2]);
    assert_eq!([2, 3].map(|tenant| device.letters.is_full(Tenant(tenant))), [true, false]);
    let full: Vec<_> =
        device.letters.full_quotas().map(|(tenant, types, backlog)| (tenant, types.len(), backlog)).collect();
    assert_eq!(full, [(Tenant(2), 1, Backlog::Letters { is_doubled: false })]);
    device.letters.count_held(Tenant(3), 100);
    assert!(device.letters.is_full(Tenant(3)));
    device.letters.forget_held();
    device.letters.remove_tenants(&[Tenant(3)]);
    assert_eq!(device.letters.count(), 2);
    device.letters.remove_tenants(&[Tenant(2)]);
    device.checkpoint(&[]);
    assert!(device.disk.is_empty() && device.letters.quota_ratio() == 0.0);
}

#[test]
fn a_damaged_record_is_refused() {
    let mut device = Device::new();
    device.checkpoint(&[1]);
    let bytes = device.disk.values().next().unwrap();
    let Some(Ok(Record::Actor { id, handled, faults, state: checkpoint::Stored::Plain(state) })) =
        checkpoint::records(bytes).next()
    else {
        panic!()
    };
    let restores = |id, faults, state| {
        Letters::default()
            .restore(
                &Record::Actor { id, handled, faults, state: checkpoint::Stored::Plain(state) },
                Origin::Checkpoint,
            )
            .is_ok()
    };
    assert!(restores(id, faults, state));
    assert!(!restores(id, 256, state) && !restores(id, faults, &state[..60]));
    assert!(!restores(ActorId::new(id.type_id, Key::of_shard(8)), faults, state));
}
