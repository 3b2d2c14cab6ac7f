use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::message::Kind;
use ringhold_actor::trial::skipped;

use super::*;
use crate::small_disk::SmallDisk;

fn letter(n: u64, reason: Reason) -> DeadLetter {
    let payload = vec![n as u8; n as usize % 50];
    let to = ActorId::new(TypeId(1), Key(n));
    let strike = |n| Strike { at_us: n, term: n + 1, how: format!("killed by signal {n}") };
    let history = (0..n % 3).map(strike).collect();
    let header = Header::new(Kind::Tell, to, ActorId::default(), payload.len(), Hlc(n));
    let layout = n.is_multiple_of(2).then_some(n << 40);
    let detail = if n % 4 == 1 { format!("line {n}: a cause") } else { String::new() };
    DeadLetter { header, payload, detail, reason, at_us: 1_000 + n, device: format!("cpu{}", n % 3), history, layout }
}

fn letters(numbers: std::ops::Range<u64>) -> Vec<DeadLetter> {
    numbers.map(|n| letter(n, if n % 2 == 0 { Reason::NoActor } else { Reason::Rejected })).collect()
}

fn check(queue: &dyn DeadLetters, appended: u64, kept: u64) {
    let newest: Vec<u64> = (appended - kept..appended).rev().collect();
    let listed = queue.list(&Filter::default(), 1_000).unwrap();
    assert_eq!(listed.numbers, newest);
    let listed = listed.letters;
    assert_eq!(listed.iter().map(|(number, _)| *number).collect::<Vec<_>>(), newest);
    assert!(listed.iter().all(|(number, found)| *found == letters(*number..number + 1)[0]));
    assert_eq!(queue.count(), kept);
    let totals = queue.totals();
    assert_eq!((totals.appended(), totals.evicted), (appended, appended - kept));
    assert_eq!(totals.by_reason.get(&Reason::NoActor).copied().unwrap_or(0), appended.div_ceil(2));
}

fn keeps_the_newest(queue: &dyn DeadLetters) {
    check(queue, 0, 0);
    queue.append(&letters(0..3)).unwrap();
    check(queue, 3, 3);
    queue.append(&letters(3..12)).unwrap();
    check(queue, 12, 10);
    queue.append(&[]).unwrap();
    // Append more letters at once than the queue holds. The excess is counted but never stored.
    queue.append(&letters(12..55)).unwrap();
    check(queue, 55, 10);
    let two = queue.list(&Filter::default(), 2).unwrap();
    assert_eq!((two.letters.len(), two.numbers.len()), (2, 10));
}

#[test]
fn the_newest_are_kept_and_the_rest_counted() {
    keeps_the_newest(&InMemory::new(10));
    let scratch = tempfile::tempdir().unwrap();
    let queue = Store::open(&scratch.path().join("dead-letters"), 10).unwrap();
    keeps_the_newest(&queue);
    assert_eq!(queue.entries(), 12, "ten letters, the position and the totals");
}

#[test]
fn the_numbers_and_counts_of_durable_letters_survive_a_reopening() {
    let scratch = tempfile::tempdir().unwrap();
    let path = scratch.path().join("dead-letters");
    let queue = Store::open(&path, 10).unwrap();
    assert_eq!([queue.take_numbers(3, 0), queue.take_numbers(2, 7), queue.take_numbers(0, 1)], [0, 7, 9]);
    queue.count_durable(&[Reason::OverQuota; 2]);
    drop(queue);
    let queue = Store::open(&path, 10).unwrap();
    assert_eq!((queue.count(), queue.totals().appended()), (0, 2));
    queue.append(&letters(0..1)).unwrap();
    assert_eq!(queue.list(&Filter::default(), 0).unwrap().numbers, [9]);
}

#[test]
fn letters_and_counts_survive_a_reopening_and_a_smaller_bound() {
    let scratch = tempfile::tempdir().unwrap();
    for (bound, appended, kept) in [(10, 4, 4), (10, 15, 10), (5, 15, 5), (20, 20, 10)] {
        let queue = Store::open(scratch.path(), bound).unwrap();
        let already = queue.totals().appended();
        queue.append(&letters(already..appended)).unwrap();
        check(&queue, appended, kept);
    }
}

#[test]
fn a_letter_over_the_limit_is_refused_whole() {
    let queue = InMemory::new(10);
    let mut big = letter(1, Reason::TooLarge);
    big.payload = vec![0; LETTER_BYTES_MAX];
    assert!(matches!(queue.append(&[letter(0, Reason::NoActor), big]), Err(Error::TooLarge(_))));
    check(&queue, 0, 0);
}

#[test]
fn long_letters_are_stored_whole_and_only_the_oldest_of_them_are_evicted() {
    let long = |number: u64| {
        let (mut letter, payload) = (letter(number, Reason::Malformed), vec![number as u8; 1_000_000]);
        letter.header = letter.header.with_len(payload.len());
        DeadLetter { payload, ..letter }
    };
    let in_memory = InMemory::new(1_000);
    in_memory.append(&[letter(0, Reason::NoActor)]).unwrap();
    for number in 1..=140 {
        in_memory.append(&[long(number)]).unwrap();
    }
    let numbers = in_memory.list(&Filter::default(), 0).unwrap().numbers;
    assert_eq!((numbers, in_memory.totals().evicted), ((7..=140).rev().chain([0]).collect(), 6));

    let scratch = tempfile::tempdir().unwrap();
    let all = [long(0), letter(1, Reason::NoActor), long(2)];
    Store::open(scratch.path(), 10).unwrap().append(&all).unwrap();
    let read = |queue: &Store| {
        queue
            .list(&Filter::default(), 9)
            .unwrap()
            .letters
            .into_iter()
            .rev()
            .map(|(_, letter)| letter)
            .collect::<Vec<_>>()
    };
    let queue = Store::open(scratch.path(), 10).unwrap();
    assert!(read(&queue) == all);
    assert_eq!(queue.remove(&[0].into(), Removal::Dropped), 1);
    drop(queue);
    assert!(read(&Store::open(scratch.path(), 10).unwrap()) == all[1..], "no piece is left");
}

#[test]
fn a_damaged_entry_is_reported_not_skipped() {
    let scratch = tempfile::tempdir().unwrap();
    let queue = Store::open(scratch.path(), 10).unwrap();
    queue.append(&letters(0..2)).unwrap();
    queue.flush().unwrap();
    queue.put(&1u64.to_be_bytes(), b"short");
    let text = queue.list(&Filter::default(), 10).unwrap_err().to_string();
    assert!(text.contains("number 1"), "{text}");
    queue.put(b"queue position", b"short");
    drop(queue);
    assert!(matches!(Store::open(scratch.path(), 10), Err(Error::Damaged { .. })));
}

fn numbers(listed: &Listed) -> Vec<u64> {
    listed.letters.iter().map(|(number, _)| *number).collect()
}

fn is_filtered_and_taken_from(queue: &dyn DeadLetters) {
    queue.append(&letters(0..10)).unwrap();
    let list = |filter: &Filter| numbers(&queue.list(filter, 100).unwrap());
    let rejected = Filter { reason: Some(Reason::Rejected), ..Filter::default() };
    assert_eq!(list(&rejected), [9, 7, 5, 3, 1]);
    assert_eq!(list(&Filter { newest: Some(5), ..rejected.clone() }), [5, 3, 1]);
    assert!(list(&Filter { to_type: Some(TypeId(2)), ..Filter::default() }).is_empty());
    assert_eq!(list(&Filter { numbers: Some([3, 4, 99].into()), ..Filter::default() }), [4, 3]);
    let two = queue.list(&rejected, 2).unwrap();
    assert_eq!((numbers(&two), two.numbers.len()), (vec![9, 7], 5), "the others are counted");

    assert_eq!(queue.remove(&[3, 9, 99].into(), Removal::Dropped), 2);
    assert_eq!(queue.remove(&[3, 4].into(), Removal::Retried), 1, "what is gone is not counted twice");
    assert_eq!(list(&rejected), [7, 5, 1]);
    // Holes do not count: the bound applies to the letters that are present.
    queue.append(&letters(10..13)).unwrap();
    assert_eq!(list(&Filter::default()), [12, 11, 10, 8, 7, 6, 5, 2, 1, 0]);
    queue.append(&letters(13..14)).unwrap();
    assert_eq!(list(&Filter::default()), [13, 12, 11, 10, 8, 7, 6, 5, 2, 1]);
    let totals = queue.totals();
    assert_eq!((totals.appended(), totals.evicted, totals.dropped, totals.retried), (14, 1, 2, 1));
}

#[test]
fn letters_are_found_by_filter_and_taken_out_by_number() {
    is_filtered_and_taken_from(&InMemory::new(10));
    let scratch = tempfile::tempdir().unwrap();
    let queue = Store::open(scratch.path(), 10).unwrap();
    is_filtered_and_taken_from(&queue);
    let (listed, totals) = (queue.list(&Filter::default(), 100).unwrap(), queue.totals());
    drop(queue);
    let queue = Store::open(scratch.path(), 10).unwrap();
    assert_eq!((queue.list(&Filter::default(), 100).unwrap(), queue.totals()), (listed, totals), "all of it is kept");
    queue.append(&letters(14..15)).unwrap();
    assert_eq!(numbers(&queue.list(&Filter::default(), 1).unwrap()), [14], "no number is used again");
}

#[test]
fn letters_of_a_release_without_histories_are_read() {
    let old = letter(3, Reason::NoActor);
    assert!(old.history.is_empty());
    let bytes = old.to_bytes();
    assert_eq!(bytes[8 + HEADER_BYTES], Reason::NoActor as u8);
    assert_eq!(DeadLetter::from_bytes(&bytes).unwrap(), old);
    for n in 0..20 {
        let letter = letter(n, Reason::Poison);
        assert_eq!(
            (letter.bytes(), DeadLetter::from_bytes(&letter.to_bytes())),
            (letter.to_bytes().len(), Some(letter))
        );
    }
}

#[test]
fn a_full_disk_costs_no_letter_that_memory_can_keep() {
    let scratch = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(&scratch.path().join("disk"), 4 << 10) else {
        return skipped("no tmpfs can be mounted here");
    };
    let directory = disk.0.join("letters");
    // Room in memory for about sixty of these letters.
    let queue = Store::open_sized(&directory, 1_000, 600_000).unwrap();
    let big = |n: u64| DeadLetter { payload: vec![n as u8; 10_000], ..letter(n, Reason::Rejected) };
    queue.append(&(0..5).map(big).collect::<Vec<_>>()).unwrap();
    queue.flush().unwrap();
    let ballast = disk.fill(0);
    let (mut appended, mut lost) = (5, 0);
    while lost == 0 {
        match queue.append(&[big(appended)]) {
            Ok(()) => appended += 1,
            Err(Error::NoRoom { lost: one, .. }) => lost += one,
            Err(other) => panic!("{other}"),
        }
        assert!(appended < 1_000, "the disk is not full");
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    assert!(queue.failed().is_some_and(|why| why.contains("space")), "{:?}", queue.failed());
    assert!(matches!(queue.flush(), Err(Error::NotFlushed { waiting: 1.., .. })));
    std::fs::remove_file(&ballast).unwrap();
    let began = std::time::Instant::now();
    while queue.failed().is_some() {
        assert!(began.elapsed() < std::time::Duration::from_secs(60), "{:?}", queue.failed());
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    queue.flush().unwrap();
    drop(queue);
    let queue = Store::open(&directory, 1_000).unwrap();
    let kept = queue.list(&Filter::default(), 1_000).unwrap();
    assert_eq!((kept.numbers.len() as u64, queue.totals().lost), (appended, lost));
    assert!(kept.letters.iter().all(|(number, letter)| *letter == big(*number)));
    drop((queue, disk));
}
