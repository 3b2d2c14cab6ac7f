use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key};
use ringhold_actor::message::Kind;
use ringhold_kernels::checkpoint::{IDEMPOTENCY_KEYS, PRODUCERS};
use ringhold_wire::frame::client_id;
use ringhold_wire::idempotency::{digest, message_hash};
use ringhold_wire::producer::{Claim, Request};

use super::*;
use crate::device::state::idempotency::Keyed;
use crate::device::state::producers::Instance;

const NOW_US: u64 = 1_800_000_000_000_000;
const SHARD: usize = 7;
const TENANT: Tenant = Tenant(2);

fn actor() -> ActorId {
    ActorId::new(TypeId(1), Key::of_shard(SHARD as u32))
}

/// Returns the records of a device that has one idempotency key and one mark.
fn one_of_each() -> ShardRecords {
    let mut records = ShardRecords::new(&Arc::default(), true);
    let header = Header::new(Kind::Tell, actor(), client_id(3, 1), 4, Hlc(0));
    let keyed = Keyed::new(b"key", TENANT, &header, b"body", NOW_US);
    records.keys.check(&keyed, &header, false, Hlc(1));
    records.keys.insert(&keyed, &header);
    let by = Instance { tenant: TENANT, client: 9 };
    records.producers.answer(Request::Announce(Claim { slot: 5, created: 11, epoch: 12 }), by, SHARD, NOW_US);
    records.producers.of(by).unwrap().accept(SHARD, 40);
    records
}

fn checkpoint(records: &mut ShardRecords, is_full: bool) -> Vec<u8> {
    records.begin_checkpoint(is_full);
    records.note();
    let bytes = records.write();
    records.commit();
    bytes
}

#[test]
fn keys_and_producers_are_stored_as_released() {
    let id = |type_id, low: u64| ActorId::new(type_id, Key::unmix((SHARD as u64) << 52 | low));
    let key = [&digest(TENANT, actor(), b"key")[..], &[2, 0, 0, 0, 0, 0, 0, 0]].concat();
    let mark = [11, 12, 9].map(u64::to_le_bytes).concat();
    let expected = [
        Record::Actor {
            id: id(IDEMPOTENCY_KEYS, NOW_US),
            handled: message_hash(b"body"),
            faults: 0,
            state: checkpoint::Stored::Plain(&key),
        },
        Record::Actor {
            id: id(PRODUCERS, 2 << 16 | 5),
            handled: 41,
            faults: 0,
            state: checkpoint::Stored::Plain(&mark),
        },
    ];
    let bytes = checkpoint(&mut one_of_each(), true);
    assert_eq!(checkpoint::records(&bytes).map(Result::unwrap).collect::<Vec<_>>(), expected);
}

#[test]
fn records_move_with_their_shard_and_enter_the_next_increment_there() {
    let mut source = one_of_each();
    let mut target = ShardRecords::new(&Arc::default(), true);
    let shards = [SHARD].into_iter().collect();
    let mut transfer = Vec::new();
    source.begin_checkpoint(true);
    source.note();
    let stored = source.write();
    source.write_shards(&shards, &HeldAnswers::new(), &mut transfer);
    source.commit();
    source.let_go_of(&shards);
    for record in checkpoint::records(&transfer) {
        target.restore(&record.unwrap(), Origin::Transfer).unwrap();
    }
    assert!(checkpoint(&mut target, false).starts_with(&stored));
    let removals = checkpoint(&mut source, false);
    assert!(checkpoint::records(&removals).all(|record| matches!(record, Ok(Record::Removed { .. }))));
    assert!(!removals.is_empty() && checkpoint(&mut source, true).is_empty());
}

#[test]
fn a_removed_tenant_leaves_no_records() {
    let mut records = one_of_each();
    let before = checkpoint(&mut records, true);
    records.remove_tenants(&[Tenant(3)]);
    assert_eq!(checkpoint(&mut records, true), before);
    records.remove_tenants(&[TENANT]);
    assert!(checkpoint(&mut records, true).is_empty());
}

#[test]
#[should_panic = "written once, after its note"]
fn a_checkpoint_is_never_written_without_a_note() {
    let mut records = one_of_each();
    records.begin_checkpoint(false);
    records.write();
}
