use ringhold_actor::id::{ActorId, Key};
use ringhold_kernels::checkpoint::{self, Cut, Record};
use ringhold_storage::blocks::InMemory;
use ringhold_storage::checkpoints::{self, About, Checkpoints, Part};
use ringhold_wire::frame::client_id;
use ringhold_wire::idempotency::message_hash;

use super::*;
use crate::device::state::shard_records::{Origin, Records};

const NOW_US: u64 = 1_800_000_000_000_000;
const HOUR_US: u64 = 3_600_000_000;
/// The age at which a key has expired.
const EXPIRED_US: u64 = HOUR_US + GRACE_US + 10;
const ACTOR: ActorId = ActorId::new(TypeId(1), Key(7));

fn keys() -> IdempotencyKeys {
    IdempotencyKeys { now_us: NOW_US, ..IdempotencyKeys::new(Arc::default(), true) }
}

/// Maintains the keys with a retention of an hour, when both clocks show this time. Returns the overdue askers.
fn maintain(keys: &mut IdempotencyKeys, bytes_max: u64, now_us: u64) -> Vec<u64> {
    keys.maintain(Limits { bytes_max, retention_us: HOUR_US }, Clocks { wall_us: now_us, steady_us: now_us })
}

/// Returns how many keys are left at this time.
fn left_at(keys: &mut IdempotencyKeys, now_us: u64) -> usize {
    maintain(keys, u64::MAX, now_us);
    keys.usage().0
}

/// Offers a message of client 3 with this number, and admits it if its key is new.
fn offer(keys: &mut IdempotencyKeys, kind: Kind, number: u32, key: &str, payload: &[u8]) -> Verdict {
    let header = Header::new(kind, ACTOR, client_id(3, number), payload.len(), Hlc(0));
    let keyed = Keyed::new(key.as_bytes(), Tenant::DEFAULT, &header, payload, keys.now_us);
    let verdict = keys.check(&keyed, &header, false, Hlc(1));
    if verdict == Verdict::New {
        keys.insert(&keyed, &header);
    }
    verdict
}

fn ask(keys: &mut IdempotencyKeys, number: u32, key: &str) -> Verdict {
    offer(keys, Kind::Ask, number, key, b"message")
}

fn reply(number: u32, len: usize) -> Header {
    Header::new(Kind::Reply, client_id(3, number), ACTOR, len, Hlc(1))
}

fn error(number: u32, code: Code) -> Header {
    reply(number, 0).with_kind(Kind::Error).with_code(code as u8)
}

fn asker(number: u32) -> u64 {
    client_id(3, number).key.0
}

fn written(keys: &mut IdempotencyKeys, is_full: bool) -> Vec<u8> {
    let mut out = Vec::new();
    keys.write(is_full, &mut out);
    out
}

/// A store to which keys are committed.
struct Disk(Checkpoints, u64);

impl Disk {
    fn new() -> Disk {
        Disk(Checkpoints::open(Arc::new(InMemory::default()), checkpoints::Options::default()).unwrap(), 0)
    }

    /// Commits the noted keys, and returns the number of records.
    fn commit(&mut self, keys: &mut IdempotencyKeys, is_full: bool) -> usize {
        let (base, mut cut, records) = (self.1, Vec::new(), written(keys, is_full));
        self.1 += 1;
        let mut draft = self.0.begin("cpu0", self.1, (!is_full).then_some(base)).unwrap();
        checkpoint::push_cut(&mut cut, &Cut { epoch: self.1, ..Cut::default() });
        draft.append(Part::RingPair(0), &[&cut[..], &records].concat()).unwrap();
        draft.commit(About { ring_pairs: 1, ..About::default() }).unwrap();
        keys.commit();
        checkpoint::records(&records).count()
    }

    fn restore(&self) -> IdempotencyKeys {
        let mut keys = keys();
        let restore = |_, record: Record<'_>, _: &[u8]| {
            if let Record::Actor { id, .. } = record {
                assert_eq!(shard_of(id.key), shard_of(ACTOR.key));
                keys.restore(&record, Origin::Checkpoint).unwrap();
            }
            Ok::<_, checkpoints::Error>(())
        };
        self.0.visit_without_actors("cpu0", self.1, restore).unwrap();
        keys
    }
}

#[test]
fn repeats_wait_for_the_first_answer_and_later_ones_get_it_at_once() {
    let keys = &mut keys();
    assert_eq!(
        [1, 2, 3, 2].map(|number| ask(keys, number, "a")),
        [Verdict::New, Verdict::Waits, Verdict::Waits, Verdict::Waits]
    );
    assert_eq!(keys.complete(&reply(1, 2), b"ok"), [asker(2), asker(3)]);
    assert_eq!(ask(keys, 4, "a"), Verdict::Answer(reply(4, 2), b"ok".into()));
    assert_eq!(keys.complete(&reply(1, 5), b"again"), [0; 0], "a replay changes nothing");
    assert_eq!(ask(keys, 5, "a"), Verdict::Answer(reply(5, 2), b"ok".into()));
    for (kind, payload) in [(Kind::Ask, &b"another"[..]), (Kind::Tell, b"message")] {
        assert_eq!(offer(keys, kind, 6, "a", payload), Verdict::Answer(error(6, Code::IdempotencyKeyReused), vec![]));
    }
    assert_eq!((keys.bytes.of(Tenant::DEFAULT), keys.waiting.len(), keys.running.len()), (KEY_BYTES, 0, 0));
}

#[test]
fn only_a_refusal_before_any_handler_frees_its_key() {
    for (code, is_freed) in [
        (Code::OverQuota, true),
        (Code::Overloaded, true),
        (Code::OutOfMemory, true),
        (Code::FaultDivisionByZero, false),
        (Code::NoReply, false),
    ] {
        let keys = &mut keys();
        assert_eq!([1, 2].map(|number| ask(keys, number, "a")), [Verdict::New, Verdict::Waits]);
        assert_eq!(keys.complete(&error(1, code), &[]), [asker(2)]);
        let expected = if is_freed { Verdict::New } else { Verdict::Answer(error(3, code), vec![]) };
        assert_eq!(ask(keys, 3, "a"), expected, "{code}");
    }
}

#[test]
fn a_forwarded_ask_that_an_earlier_release_stored_as_refused_is_not_safe_to_retry() {
    let keys = &mut keys();
    ask(keys, 1, "a");
    keys.complete(&error(1, Code::NoReply), &[]);
    keys.entries.values_mut().next().unwrap().outcome =
        Outcome::Failed { reason: Reason::OverQuota, text: Payload::new() };
    assert_eq!(ask(keys, 2, "a"), Verdict::Answer(error(2, Code::NoReply), vec![]));
}

#[test]
fn a_full_quota_refuses_only_new_keys_of_its_tenant_until_old_ones_expire() {
    let keys = &mut keys();
    maintain(keys, 2 * KEY_BYTES, NOW_US);
    assert_eq!([offer(keys, Kind::Tell, 1, "a", &[]), ask(keys, 2, "b")], [Verdict::New, Verdict::New]);
    let full = || Verdict::Answer(error(3, Code::TooManyIdempotencyKeys), vec![]);
    assert_eq!((keys.usage(), ask(keys, 3, "c"), ask(keys, 4, "b")), ((2, 1.0), full(), Verdict::Waits));
    let header = Header::new(Kind::Ask, ACTOR, client_id(3, 5), 0, Hlc(0));
    for (tenant, key, is_resent) in [(Tenant(1), b"a", false), (Tenant::DEFAULT, b"c", true)] {
        let keyed = Keyed::new(key, tenant, &header, &[], NOW_US);
        assert_eq!(keys.check(&keyed, &header, is_resent, Hlc(1)), Verdict::New);
    }
    maintain(keys, 2 * KEY_BYTES, NOW_US + HOUR_US);
    assert_eq!(keys.usage().0, 2, "none is older than that");
    maintain(keys, 3 * KEY_BYTES, NOW_US + EXPIRED_US);
    assert_eq!((keys.usage().0, ask(keys, 6, "b")), (1, Verdict::Waits), "a running key stays");
    assert_eq!(ask(keys, 7, "a"), Verdict::New);
}

#[test]
fn a_checkpoint_has_the_noted_keys_with_their_latest_outcomes() {
    let (keys, mut disk) = (&mut keys(), Disk::new());
    offer(keys, Kind::Tell, 1, "told", &[]);
    for (number, key) in [(2, "replied"), (3, "failed"), (4, "running"), (5, "running")] {
        ask(keys, number, key);
    }
    keys.note(false);
    ask(keys, 6, "late");
    keys.complete(&reply(2, 40), &[9; 40]);
    keys.complete(&error(3, Code::FaultClampBounds), &[]);
    assert_eq!(disk.commit(keys, true), 4);
    assert_eq!(ask(&mut disk.restore(), 6, "late"), Verdict::New, "its message is not in the checkpoint");
    keys.complete(&reply(6, 0), &[]);
    assert_eq!(disk.commit(keys, false), 0);

    keys.note(false);
    assert!(!written(keys, false).is_empty(), "this checkpoint fails");
    assert_eq!([disk.commit(keys, false), disk.commit(keys, false)], [1, 0]);
    let restored = disk.restore();
    assert_eq!((&restored.entries, &restored.waiting, &restored.bytes), (&keys.entries, &keys.waiting, &keys.bytes));

    maintain(keys, u64::MAX, NOW_US + EXPIRED_US);
    assert_eq!((disk.commit(keys, false), disk.restore().usage().0), (4, 1), "expired keys do not return");
    disk.0.compact("cpu0", &mut |_| ()).unwrap();
    assert_eq!(disk.restore().complete(&reply(4, 0), &[]), [asker(5)]);
}

#[test]
fn the_retention_counts_from_a_late_outcome_also_after_a_restart_or_a_move() {
    let answered_us = NOW_US + 5 * HOUR_US;
    for is_noted in [true, false] {
        let keys = &mut keys();
        let mut disk = Disk::new();
        ask(keys, 1, "a");
        if is_noted {
            keys.note(false);
        }
        disk.commit(keys, true);
        assert_eq!(left_at(keys, answered_us), 1);

        let answer = reply(1, 0);
        let mut moved = Vec::new();
        let held = BTreeMap::from([(asker(1), (&answer, &[][..]))]);
        keys.write_shards(&[shard_of(ACTOR.key)].into_iter().collect(), &held, &mut moved);
        let target = &mut self::keys();
        target.restore(&checkpoint::records(&moved).next().unwrap().unwrap(), Origin::Transfer).unwrap();

        keys.complete(&answer, &[]);
        disk.commit(keys, false);
        assert_eq!(disk.restore().usage().0, usize::from(is_noted), "a key is saved only with its message");
        keys.note(false);
        disk.commit(keys, false);
        for keys in [&mut disk.restore(), keys, target] {
            assert_eq!(left_at(keys, answered_us + HOUR_US), 1);
            assert_eq!(ask(keys, 2, "a"), Verdict::Answer(reply(2, 0), vec![]));
            assert_eq!(left_at(keys, answered_us + EXPIRED_US), 0);
        }
    }
}

#[test]
fn a_claim_refuses_another_batch_and_is_renewed_by_its_own() {
    let keys = &mut keys();
    assert_eq!(offer(keys, CLAIM, 1, "a", b"keysrows"), Verdict::New);
    left_at(keys, NOW_US + HOUR_US / 2);
    assert_eq!(
        offer(keys, CLAIM, 2, "a", b"keysrows"),
        Verdict::Answer(reply(2, 0).with_kind(Kind::Inspected), vec![])
    );
    assert_eq!(left_at(keys, NOW_US + EXPIRED_US), 1);
    assert_eq!(offer(keys, CLAIM, 3, "a", b"keysROWS"), Verdict::Answer(error(3, Code::IdempotencyKeyReused), vec![]));
    assert_eq!(left_at(keys, NOW_US + HOUR_US / 2 + EXPIRED_US), 0);
}

#[test]
fn a_claim_from_another_layout_compares_only_the_receivers() {
    let keys = &mut keys();
    offer(keys, CLAIM, 1, "a", b"keysrows");
    keys.entries.values_mut().next().unwrap().request.layout += 1;
    let receipt = reply(2, 0).with_kind(Kind::Inspected);
    for (hash, answer) in [(b"keysROWS", receipt), (b"KEYSrows", error(2, Code::IdempotencyKeyReused))] {
        assert_eq!(offer(keys, CLAIM, 2, "a", hash), Verdict::Answer(answer, vec![]));
    }
}

#[test]
fn one_start_with_a_wrong_clock_forgets_no_key() {
    const WRONG_US: u64 = 48 * HOUR_US;
    /// Returns the keys after a restart at `now_us`, from a checkpoint at `checkpoint_us`.
    fn restart(keys: &mut IdempotencyKeys, checkpoint_us: u64, now_us: u64) -> IdempotencyKeys {
        let mut disk = Disk::new();
        keys.note(false);
        disk.commit(keys, true);
        let mut restored = disk.restore();
        restored.resume(checkpoint_us, now_us);
        restored
    }
    for wrong_us in [NOW_US + WRONG_US, NOW_US - WRONG_US] {
        let first = &mut keys();
        offer(first, Kind::Tell, 1, "before", &[]);
        let second = &mut restart(first, NOW_US, wrong_us);
        assert_eq!(left_at(second, wrong_us + HOUR_US / 4), 1);
        offer(second, Kind::Tell, 2, "meanwhile", &[]);
        let sibling = &mut keys();
        sibling.inherit_restart(second);
        offer(sibling, Kind::Tell, 3, "moved", &[]);
        assert_eq!(left_at(sibling, wrong_us + HOUR_US / 4), 1);

        let third = &mut restart(second, wrong_us + HOUR_US / 4, NOW_US + HOUR_US / 4);
        assert_eq!(left_at(third, NOW_US + HOUR_US), 2);
        assert_eq!(left_at(third, NOW_US + WRONG_US + 2 * HOUR_US), 0);
    }

    // After a real downtime, a key has the rest of its retention.
    let first = &mut keys();
    offer(first, Kind::Tell, 1, "a", &[]);
    let second = &mut restart(first, NOW_US + HOUR_US / 2, NOW_US + WRONG_US);
    assert_eq!(left_at(second, NOW_US + WRONG_US + HOUR_US / 2), 1);
    assert_eq!(left_at(second, NOW_US + WRONG_US - HOUR_US / 2 + EXPIRED_US), 0);
}

#[test]
fn a_stored_record_that_hashes_the_bytes_of_its_message_is_recognised() {
    let mut registry = Registry::new();
    crate::shipped::register(&mut registry).unwrap();
    let of = registry.by_name("counter").unwrap();
    let payload = vec![0; of.message_bytes];
    let header = Header::new(Kind::Tell, ActorId::new(of.type_id, Key(1)), client_id(3, 1), payload.len(), Hlc(0));
    let registry = Arc::new(registry);
    // Without the type, a node can only hash the bytes, as release 0.2.0 always did.
    for (writer, is_by_bytes) in [(Arc::default(), true), (registry.clone(), false)] {
        let keys = &mut IdempotencyKeys::new(writer, true);
        let keyed = Keyed::new(b"a", Tenant::DEFAULT, &header, &payload, NOW_US);
        keys.insert(&keyed, &header);
        keys.note(false);
        let bytes = written(keys, true);
        let record = checkpoint::records(&bytes).next().unwrap().unwrap();
        let Record::Actor { handled, state: checkpoint::Stored::Plain(state), .. } = record else {
            panic!("a key is stored as an actor")
        };
        assert_eq!([handled == message_hash(&payload), state[18] == 0], [is_by_bytes; 2]);
        let restored = &mut IdempotencyKeys::new(registry.clone(), true);
        restored.restore(&record, Origin::Checkpoint).unwrap();
        assert_eq!(restored.check(&keyed, &header, false, Hlc(1)), Verdict::Answer(receipt(&header, Hlc(1)), vec![]));
    }
}

#[test]
fn keys_move_with_the_answers_that_are_held_for_them() {
    let (source, target) = (&mut keys(), &mut keys());
    for (number, key) in [(1, "replied"), (2, "refused"), (3, "deferred"), (4, "deferred")] {
        ask(source, number, key);
    }
    let (replied, refused) = (reply(1, 2), error(2, Code::OverQuota));
    let held = BTreeMap::from([(asker(1), (&replied, &b"ok"[..])), (asker(2), (&refused, &[][..]))]);
    let (shards, mut records) = ([shard_of(ACTOR.key)].into_iter().collect(), Vec::new());
    source.write_shards(&std::iter::empty().collect(), &held, &mut records);
    assert!(records.is_empty());
    source.write_shards(&shards, &held, &mut records);
    source.let_go_of(&shards);
    assert_eq!((source.usage(), source.waiting.len()), ((0, 0.0), 0));

    let adopt = |keys: &mut IdempotencyKeys| {
        checkpoint::records(&records).for_each(|record| keys.restore(&record.unwrap(), Origin::Transfer).unwrap());
    };
    adopt(target);
    assert_eq!(target.complete(&reply(3, 0), &[]), [asker(4)]);
    adopt(target);
    assert_eq!(checkpoint::records(&written(target, false)).count(), 2);
    assert_eq!(ask(target, 5, "replied"), Verdict::Answer(reply(5, 2), b"ok".into()));
    assert_eq!(ask(target, 6, "deferred"), Verdict::Answer(reply(6, 0), vec![]), "an older record replaces nothing");
    assert_eq!(ask(target, 7, "refused"), Verdict::New);
}

#[test]
fn a_damaged_record_is_an_error_and_never_a_panic() {
    let source = &mut keys();
    assert_eq!([1, 2].map(|number| ask(source, number, "a")), [Verdict::New, Verdict::Waits]);
    source.note(false);
    let bytes = written(source, true);
    let Some(Ok(Record::Actor { id, state: checkpoint::Stored::Plain(state), .. })) =
        checkpoint::records(&bytes).next()
    else {
        panic!("there is one")
    };
    let restores = |state: &[u8]| {
        keys()
            .restore(
                &Record::Actor { id, handled: 0, faults: 0, state: checkpoint::Stored::Plain(state) },
                Origin::Checkpoint,
            )
            .is_ok()
    };
    assert!((0..=state.len()).filter(|len| restores(&state[..*len])).eq([32, 40]));
    for (at, byte) in [(17, 0), (17, 4), (18, 2), (19, 1)] {
        let mut state = state.to_vec();
        state[at] = byte;
        assert!(!restores(&state), "{at}");
    }
}
