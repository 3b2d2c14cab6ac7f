use ringhold_kernels::checkpoint::{self};
use ringhold_wire::producer::LISTED_MAX;

use super::*;
use crate::device::state::shard_records::{HeldAnswers, Records};

const SHARD: usize = 7;

fn instance(client: u64) -> Instance {
    Instance { tenant: Tenant::DEFAULT, client }
}

fn ask(producers: &mut Producers, client: u64, request: Request) -> Result<Response, Code> {
    let shard = if matches!(request, Request::Announce(_) | Request::Forget(_)) { SHARD } else { DIRECTORY_SHARD };
    match producers.answer(request, instance(client), shard, 1) {
        Response::Failed(failed) => Err(failed.code()),
        response => Ok(response),
    }
}

/// Runs a request that assigns an entry, and returns its claim and position.
fn claim(producers: &mut Producers, client: u64, request: Request) -> Result<(Claim, u64), Code> {
    ask(producers, client, request)?;
    let Response::Entry { claim, position, .. } = ask(producers, client, Request::Read)? else { panic!("no entry") };
    Ok((claim, position))
}

/// Opens a producer, and announces it to one shard.
fn open(producers: &mut Producers, client: u64, name: &str) -> (Claim, u64) {
    let opened = claim(producers, client, Request::Open { name: name.into() }).unwrap();
    ask(producers, client, Request::Announce(opened.0)).unwrap();
    opened
}

fn tell(producers: &mut Producers, client: u64, offset: u64) -> Verdict {
    let Some(marks) = producers.of(instance(client)) else { return Verdict::Fenced };
    let verdict = marks.check(SHARD, offset);
    if verdict == Verdict::New {
        marks.accept(SHARD, offset);
    }
    verdict
}

fn save(producers: &mut Producers, client: u64, position: u64) -> Result<Response, Code> {
    ask(producers, client, Request::Save { position, fingerprint: Some(vec![1, 2, 3]) })
}

fn written(producers: &mut Producers) -> Vec<u8> {
    let mut out = Vec::new();
    producers.write(false, &mut out);
    out
}

/// The newest records of a chain of checkpoints.
#[derive(Default)]
struct Disk(BTreeMap<ringhold_actor::id::Key, Vec<u8>>);

impl Disk {
    fn commit(&mut self, producers: &mut Producers) {
        crate::device::state::shard_records::store(&mut self.0, &written(producers));
        producers.commit();
    }

    fn restore(&self) -> Producers {
        let mut producers = Producers::default();
        self.0.values().for_each(|bytes| restore(&mut producers, bytes));
        producers
    }
}

fn restore(producers: &mut Producers, bytes: &[u8]) {
    checkpoint::records(bytes).for_each(|record| producers.restore(&record.unwrap()).unwrap());
}

#[test]
fn a_new_instance_keeps_the_marks_and_fences_the_old_one() {
    let producers = &mut Producers::default();
    let (first, _) = open(producers, 1, "a");
    assert_eq!([0, 5, 5].map(|offset| tell(producers, 1, offset)), [Verdict::New, Verdict::New, Verdict::Duplicate]);
    assert_eq!([3, 2].map(|position| save(producers, 1, position).is_ok()), [true; 2]);
    assert_eq!(open(producers, 1, "a"), (first, 3), "a repeated request changes nothing");
    assert_eq!(open(producers, 2, "a").1, 3);
    assert_eq!([5, 6].map(|offset| tell(producers, 2, offset)), [Verdict::Duplicate, Verdict::New]);
    assert_eq!((tell(producers, 1, 9), save(producers, 1, 9)), (Verdict::Fenced, Err(Code::ProducerFenced)));
    assert_eq!(ask(producers, 1, Request::Announce(first)), Err(Code::ProducerFenced));
    assert_eq!(producers.of(instance(2)).unwrap().check(SHARD + 1, 9), Verdict::Fenced, "it was not announced there");
}

#[test]
fn a_deleted_producer_leaves_no_marks_to_the_next_in_its_slot() {
    for is_forgotten_first in [true, false] {
        let producers = &mut Producers::default();
        let (first, _) = open(producers, 1, "a");
        assert_eq!((tell(producers, 1, 5), save(producers, 1, 6).is_ok()), (Verdict::New, true));
        let delete = || Request::Delete { name: "a".into() };
        let (deleted, _) = claim(producers, 2, delete()).unwrap();
        assert_eq!([2, 3].map(|client| ask(producers, client, delete())), [Ok(Response::Done), Err(Code::NotFound)]);
        if is_forgotten_first {
            ask(producers, 2, Request::Forget(deleted)).unwrap();
            assert_eq!(tell(producers, 1, 6), Verdict::Fenced);
        }
        let (second, position) = open(producers, 4, "b");
        ask(producers, 2, Request::Forget(deleted)).unwrap();
        assert_eq!((second.slot, position, tell(producers, 4, 0)), (first.slot, 0, Verdict::New));
    }
}

#[test]
fn a_checkpoint_has_the_marks_of_its_noted_moment() {
    for is_full in [true, false] {
        let (producers, mut disk) = (&mut Producers::default(), Disk::default());
        open(producers, 1, "a");
        tell(producers, 1, 4);
        save(producers, 1, 2).unwrap();
        // The first attempt fails.
        producers.note(is_full);
        written(producers);
        producers.note(is_full);
        tell(producers, 1, 5);
        disk.commit(producers);
        let restored = &mut disk.restore();
        assert_eq!(restored.directory, producers.directory);
        assert_eq!([4, 5].map(|offset| tell(restored, 1, offset)), [Verdict::Duplicate, Verdict::New]);

        producers.note(false);
        disk.commit(producers);
        assert_eq!(tell(&mut disk.restore(), 1, 5), Verdict::Duplicate);
        producers.note(false);
        assert!(written(producers).is_empty(), "nothing has changed");
        producers.remove_tenants(&[Tenant::DEFAULT]);
        producers.note(false);
        disk.commit(producers);
        assert!(disk.0.is_empty() && producers.marks.is_empty() && producers.slots.is_empty());
    }
}

#[test]
fn shards_take_their_records_along_and_an_old_transfer_changes_nothing() {
    let (from, to) = (&mut Producers::default(), &mut Producers::default());
    open(from, 1, "a");
    tell(from, 1, 4);
    let (shards, mut transfer) = ([DIRECTORY_SHARD, SHARD].into_iter().collect(), Vec::new());
    from.write_shards(&shards, &HeldAnswers::new(), &mut transfer);
    from.let_go_of(&shards);
    restore(to, &transfer);
    assert_eq!([tell(from, 1, 5), tell(to, 1, 4), tell(to, 1, 5)], [Verdict::Fenced, Verdict::Duplicate, Verdict::New]);
    open(to, 2, "a");
    restore(to, &transfer);
    assert_eq!([tell(to, 1, 6), tell(to, 2, 5)], [Verdict::Fenced, Verdict::Duplicate]);
    assert!(save(to, 2, 6).is_ok());
}

#[test]
fn each_tenant_has_its_own_limited_directory() {
    let producers = &mut Producers::default();
    let request = |number: u16| Request::Open { name: format!("{:04}", PRODUCERS_MAX - number) };
    (0..PRODUCERS_MAX).for_each(|number| _ = ask(producers, number.into(), request(number)).unwrap());
    assert_eq!(ask(producers, 5_000, request(PRODUCERS_MAX)), Err(Code::TooManyProducers));
    assert!(ask(producers, 5_000, request(0)).is_ok());
    let Ok(Response::Listed(page)) = ask(producers, 1, Request::List { after: "0010".into() }) else { panic!() };
    assert_eq!((page.len(), &*page[0].name), (LISTED_MAX, "0011"));
    let other = Instance { tenant: Tenant(1), client: 5_000 };
    let mut as_other = |request| producers.answer(request, other, DIRECTORY_SHARD, 1);
    assert_eq!(as_other(Request::List { after: String::new() }), Response::Listed(Vec::new()));
    assert_eq!(as_other(request(PRODUCERS_MAX)), Response::Done);
    let beyond = Claim { slot: PRODUCERS_MAX, ..Claim::default() };
    assert_eq!(ask(producers, 1, Request::Announce(beyond)), Err(Code::InvalidRequest));
    assert_eq!(ask(producers, 6_000, Request::Open { name: String::new() }), Err(Code::InvalidRequest));
}

#[test]
fn the_progress_is_read_without_fencing_or_creating_a_producer() {
    let producers = &mut Producers::default();
    let find = || Request::Find { name: "a".into() };
    assert_eq!(ask(producers, 2, find()), Ok(Response::Done));
    assert!(producers.directory.is_empty());
    let (claim, _) = open(producers, 1, "a");
    tell(producers, 1, 8);
    save(producers, 1, 5).unwrap();
    assert_eq!(ask(producers, 2, find()), Ok(Response::Entry { claim, position: 5, fingerprint: vec![1, 2, 3] }));
    for (claim, mark) in [(claim, 9), (Claim { created: claim.created + 1, ..claim }, 0)] {
        assert_eq!(producers.answer(Request::ReadMark(claim), instance(2), SHARD, 1), Response::Mark(mark));
    }
    let [Stored { position: 5, reached: 9, .. }] = producers.stored(Tenant::DEFAULT)[..] else {
        panic!("there is one")
    };
    assert_eq!(tell(producers, 1, 9), Verdict::New);
}
