use ringhold_kernels::checkpoint::{self, Cut, Record};
use ringhold_kernels::id::{ActorId, Key};
use ringhold_storage::blocks::InMemory;
use ringhold_storage::checkpoints::{self, About, Checkpoints, Part, States};
use ringhold_wire::frame::client_id;

use super::*;

const NOW_US: u64 = 1_800_000_000_000_000;
const ACTOR: ActorId = ActorId::new(TypeId(1), Key(7));

fn keys() -> IdempotencyKeys {
    IdempotencyKeys::new(Arc::default(), true)
}

/// Offers a message of client 3 with this number, and admits it if its key is new.
fn offer(keys: &mut IdempotencyKeys, kind: Kind, number: u32, key: &str, payload: &[u8]) -> Verdict {
    let header = Header::new(kind, ACTOR, client_id(3, number), payload.len(), Hlc(0));
    let keyed = Keyed::new(key.as_bytes(), Tenant::DEFAULT, &header, payload, NOW_US);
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

/// A store to which keys are committed.
struct Disk(Checkpoints, u64);

impl Disk {
    fn new() -> Disk {
        Disk(Checkpoints::open(Arc::new(InMemory::default()), checkpoints::Options::default()).unwrap(), 0)
    }

    /// Commits the noted keys, and returns the number of records.
    fn commit(&mut self, keys: &mut IdempotencyKeys, is_full: bool) -> usize {
        let (base, mut cut, records) = (self.1, Vec::new(), keys.write(is_full));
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
                keys.restore(&record, false).unwrap();
            }
            Ok::<_, checkpoints::Error>(())
        };
        self.0.visit_states("cpu0", self.1, States::All, restore).unwrap();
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
    assert_eq!((keys.bytes[&Tenant::DEFAULT], keys.waiting.len(), keys.running.len()), (KEY_BYTES, 0, 0));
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
    keys.maintain(2 * KEY_BYTES, 0);
    assert_eq!([offer(keys, Kind::Tell, 1, "a", &[]), ask(keys, 2, "b")], [Verdict::New, Verdict::New]);
    let full = || Verdict::Answer(error(3, Code::TooManyIdempotencyKeys), vec![]);
    assert_eq!((keys.usage(), ask(keys, 3, "c"), ask(keys, 4, "b")), ((2, 1.0), full(), Verdict::Waits));
    let header = Header::new(Kind::Ask, ACTOR, client_id(3, 5), 0, Hlc(0));
    for (tenant, key, is_resent) in [(Tenant(1), b"a", false), (Tenant::DEFAULT, b"c", true)] {
        let keyed = Keyed::new(key, tenant, &header, &[], NOW_US);
        assert_eq!(keys.check(&keyed, &header, is_resent, Hlc(1)), Verdict::New);
    }
    keys.maintain(2 * KEY_BYTES, NOW_US);
    assert_eq!(keys.usage().0, 2, "none is older than that");
    keys.maintain(3 * KEY_BYTES, NOW_US + 10);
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
    keys.note();
    ask(keys, 6, "late");
    keys.complete(&reply(2, 40), &[9; 40]);
    keys.complete(&error(3, Code::FaultClampBounds), &[]);
    assert_eq!(disk.commit(keys, true), 4);
    assert_eq!(ask(&mut disk.restore(), 6, "late"), Verdict::New, "its message is not in the checkpoint");
    keys.complete(&reply(6, 0), &[]);
    assert_eq!(disk.commit(keys, false), 0);

    keys.note();
    assert!(!keys.write(false).is_empty(), "this checkpoint fails");
    assert_eq!([disk.commit(keys, false), disk.commit(keys, false)], [1, 0]);
    let restored = disk.restore();
    assert_eq!((&restored.entries, &restored.waiting, &restored.bytes), (&keys.entries, &keys.waiting, &keys.bytes));

    keys.maintain(u64::MAX, NOW_US + 10);
    assert_eq!((disk.commit(keys, false), disk.restore().usage().0), (4, 1), "expired keys do not return");
    disk.0.compact("cpu0", &mut |_| ()).unwrap();
    assert_eq!(disk.restore().complete(&reply(4, 0), &[]), [asker(5)]);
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
    source.write_leaving(&std::iter::empty().collect(), &held, &mut records);
    assert!(records.is_empty());
    source.write_leaving(&shards, &held, &mut records);
    source.let_go_of(&shards);
    assert_eq!((source.usage(), source.waiting.len()), ((0, 0.0), 0));

    let adopt = |keys: &mut IdempotencyKeys| {
        checkpoint::records(&records).for_each(|record| keys.restore(&record.unwrap(), true).unwrap());
    };
    adopt(target);
    assert_eq!(target.complete(&reply(3, 0), &[]), [asker(4)]);
    adopt(target);
    assert_eq!(checkpoint::records(&target.write(false)).count(), 2);
    assert_eq!(ask(target, 5, "replied"), Verdict::Answer(reply(5, 2), b"ok".into()));
    assert_eq!(ask(target, 6, "deferred"), Verdict::Answer(reply(6, 0), vec![]), "an older record replaces nothing");
    assert_eq!(ask(target, 7, "refused"), Verdict::New);
}

#[test]
fn a_damaged_record_is_an_error_and_never_a_panic() {
    let source = &mut keys();
    assert_eq!([1, 2].map(|number| ask(source, number, "a")), [Verdict::New, Verdict::Waits]);
    source.note();
    let bytes = source.write(true);
    let Some(Ok(Record::Actor { id, state, .. })) = checkpoint::records(&bytes).next() else { panic!("there is one") };
    let restores = |state: &[u8]| keys().restore(&Record::Actor { id, handled: 0, faults: 0, state }, false).is_ok();
    assert!((0..=state.len()).filter(|len| restores(&state[..*len])).eq([32, 40]));
    for (at, byte) in [(17, 0), (17, 4), (18, 1)] {
        let mut state = state.to_vec();
        state[at] = byte;
        assert!(!restores(&state), "{at}");
    }
}
