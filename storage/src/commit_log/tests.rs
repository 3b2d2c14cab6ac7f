//! The log on a real file system.

use std::fs;
use std::path::{Path, PathBuf};

use super::*;

const NAME: &str = "replica/7";

fn files(path: &Path) -> Arc<dyn LogFiles> {
    fs::create_dir_all(path.join("sled")).unwrap();
    fs::write(path.join("sled/db"), b"").unwrap();
    Arc::new(Directory::new(path))
}

/// Writes records with the epochs 1 to 3, and returns the file, the witness and the locations.
fn filled(path: &Path) -> (PathBuf, PathBuf, Vec<Location>) {
    let log = CommitLog::new(files(path), NAME);
    let locations = (1..=3).map(|epoch| log.writer().append(epoch, &[epoch as u8; 21]).unwrap()).collect();
    let id = id_of(NAME);
    (path.join(format!("log/{id:016x}.0000000001")), path.join(format!("{id:016x}.committed")), locations)
}

/// Opens the log, and returns the epochs of its records. Those of lost records are negative.
fn replayed(path: &Path) -> (Vec<i64>, Vec<CommitLog>) {
    let mut epochs = Vec::new();
    let logs = open(&files(path), |name, replayed| {
        assert_eq!(name, NAME);
        match replayed {
            Replayed::Record(content, _) => epochs.extend(content.first().copied().map(i64::from)),
            Replayed::Newest(epoch) if epochs.contains(&(epoch as i64)) => {}
            Replayed::Lost(epoch) | Replayed::Newest(epoch) => epochs.push(-(epoch as i64)),
        }
    });
    (epochs, logs.unwrap())
}

#[test]
fn a_flipped_bit_in_any_record_is_reported_and_spares_the_others() {
    let directory = tempfile::tempdir().unwrap();
    let (file, _, locations) = filled(directory.path());
    let mut good = fs::read(&file).unwrap();
    assert_eq!(good.len(), 256 << 10, "the file is preallocated");
    good.truncate(512);
    for (index, location) in locations.iter().enumerate() {
        for at in location.offset..location.end {
            let mut bad = good.clone();
            bad[at as usize] ^= 1 << (at % 8);
            fs::write(&file, bad).unwrap();
            let mut expected = vec![1, 2, 3];
            expected[index] *= -1;
            assert_eq!(replayed(directory.path()).0, expected, "byte {at}");
            assert!(!check(&*files(directory.path()), location, &mut Window::default()).unwrap());
        }
    }
}

#[test]
fn a_torn_tail_is_no_damage_and_a_truncated_file_is() {
    let directory = tempfile::tempdir().unwrap();
    let (file, witness, locations) = filled(directory.path());
    let good = fs::read(&file).unwrap();
    fs::write(&file, &good[..locations[2].end as usize - 9]).unwrap();
    assert_eq!(replayed(directory.path()).0, [1, 2, -3]);

    // A record that is torn was never witnessed.
    let second = Position { file: 1, end: locations[1].end, label: Label { epoch: 2, is_cancellation: false } };
    fs::write(&witness, record::encode_witness(NAME, second)).unwrap();
    let (epochs, logs) = replayed(directory.path());
    assert_eq!(epochs, [1, 2]);
    logs[0].writer().append(4, &[4]).unwrap();
    assert_eq!(replayed(directory.path()).0, [1, 2, 4]);
}

#[test]
fn damage_in_the_middle_is_reported_without_a_witness() {
    let directory = tempfile::tempdir().unwrap();
    let (file, witness, locations) = filled(directory.path());
    let mut bytes = fs::read(&file).unwrap();
    bytes[locations[1].offset as usize..locations[1].end as usize].fill(0);
    fs::write(&file, bytes).unwrap();
    fs::remove_file(witness).unwrap();
    assert_eq!(replayed(directory.path()).0, [1, -2, 3]);
}

#[test]
fn the_evidence_of_a_deleted_log_stays_until_its_records_are_cancelled() {
    let directory = tempfile::tempdir().unwrap();
    let (_, witness, _) = filled(directory.path());
    fs::remove_dir_all(directory.path().join("log")).unwrap();
    for _ in 0..2 {
        let (epochs, logs) = replayed(directory.path());
        assert_eq!(epochs, [-3]);
        logs[0].remove_obsolete_files(1).unwrap();
    }
    // Older records are cancelled.
    replayed(directory.path()).1[0].writer().cancel(Some(3), &[]).unwrap();
    replayed(directory.path()).1[0].remove_obsolete_files(1).unwrap();
    let (epochs, logs) = replayed(directory.path());
    assert_eq!(epochs, [-3]);
    logs[0].writer().cancel(None, &[]).unwrap();
    logs[0].remove_obsolete_files(1).unwrap();
    assert!(logs[0].writer().is_empty() && !witness.exists());
    assert_eq!(replayed(directory.path()).0, [0; 0]);
}

#[test]
fn a_lost_cancellation_is_no_damage_unless_earlier_records_are_lost_too() {
    let directory = tempfile::tempdir().unwrap();
    filled(directory.path());
    replayed(directory.path()).1[0].writer().cancel(Some(3), &[]).unwrap();
    let file = |number: u64| directory.path().join(format!("log/{:016x}.{number:010}", id_of(NAME)));
    fs::remove_file(file(2)).unwrap();
    assert_eq!(replayed(directory.path()).0, [1, 2, 3]);
    fs::remove_file(file(1)).unwrap();
    assert_eq!(replayed(directory.path()).0, [-3]);
}

#[test]
fn a_file_stays_while_one_of_its_records_or_an_older_one_is_needed() {
    let directory = tempfile::tempdir().unwrap();
    let log = CommitLog::new(files(directory.path()), NAME);
    let mut locations: VecDeque<Location> =
        (1..=3).map(|epoch| log.writer().append(epoch, &vec![epoch as u8; 4 << 20]).unwrap()).collect();
    locations.remove(1);
    log.remove_obsolete_files(1).unwrap();
    assert_eq!(replayed(directory.path()).0, [1, 2, 3]);
    locations.pop_front();
    log.remove_obsolete_files(1).unwrap();
    assert_eq!(replayed(directory.path()).0, [3]);
}

#[test]
fn a_reader_keeps_only_its_own_file_and_a_restart_removes_that() {
    let directory = tempfile::tempdir().unwrap();
    let log = CommitLog::new(files(directory.path()), NAME);
    let [read, obsolete, _needed] =
        [1, 2, 3].map(|epoch| log.writer().append(epoch, &vec![epoch as u8; 4 << 20]).unwrap());
    drop(obsolete);
    log.remove_obsolete_files(3).unwrap();
    let count = || fs::read_dir(directory.path().join("log")).unwrap().count();
    assert_eq!((count(), read.read(&*files(directory.path()), 0..2).unwrap()), (2, vec![1, 1]));
    assert_eq!((replayed(directory.path()).0, count()), (vec![3], 1));
}

#[test]
fn an_unreadable_witness_costs_no_record() {
    let directory = tempfile::tempdir().unwrap();
    let (_, witness, _) = filled(directory.path());
    fs::remove_file(&witness).unwrap();
    std::os::unix::fs::symlink("nowhere", witness).unwrap();
    assert_eq!(replayed(directory.path()).0, [1, 2, 3]);
}

#[test]
fn nothing_is_committed_to_a_deleted_file() {
    let directory = tempfile::tempdir().unwrap();
    let log = CommitLog::new(files(directory.path()), NAME);
    log.writer().append(1, &[1]).unwrap();
    fs::remove_dir_all(directory.path().join("log")).unwrap();
    assert!(matches!(log.writer().append(2, &[2]), Err(Error::Gone(_))));
}
