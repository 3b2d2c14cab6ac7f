//! The persistent queue, stored in sled 0.34. This module works around these quirks of sled:
//!
//! - Values over 64 KiB leak space, so a long letter is stored in pieces.
//! - Opening fails while an earlier handle is still closing, so it is retried.
//! - A write reaches the operating system with `flush`, and then survives a killed process. That is not an fsync on
//!   Linux, so a power failure may lose the last letters. The queue itself stays readable.
//! - After a failed write, sled refuses everything, so it is reopened.
//!
//! A background thread does the writing. An append only buffers its letters in memory, where they stay until they are
//! flushed. So a slow or full disk blocks no caller, and loses no letter until the buffer is full.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ringhold_actor::message::Reason;

use super::{
    DeadLetter, DeadLetters, Error, Filter, LONG_BYTES_MAX, Listed, PIECE_BYTES, Position, Removal, Totals, check,
    damaged,
};
use crate::blocks::{self, copy_tree, find_gap, hold, io_at, tree_bytes};
use crate::opening::{Database, contain_panic, has_data};
use crate::scratch::Scratch;
use crate::shortage::Shortage;

/// A queue that is stored in a directory. See the module's documentation.
pub struct Store {
    shared: Arc<Shared>,
    writer: Option<JoinHandle<()>>,
}

struct Shared {
    path: PathBuf,
    kept_max: u64,
    waiting_bytes_max: usize,
    state: Mutex<State>,
    /// Signalled when there are changes to write, or the store is closing.
    wake: Condvar,
    /// Signalled when a write has finished or failed.
    written: Condvar,
    /// `None` after a failure, until the database is reopened.
    db: Mutex<Option<Database>>,
}

#[derive(Default)]
struct State {
    position: Position,
    /// Letters that are not known to be flushed.
    waiting: BTreeMap<u64, DeadLetter>,
    waiting_bytes: usize,
    /// The numbers of letters that have left the queue, but may still be on the disk.
    removed: BTreeSet<u64>,
    /// Whether the position differs from the one on the disk.
    moved: bool,
    /// Whether a letter on the disk may have several pieces.
    has_pieces: bool,
    failed: Option<String>,
    closing: bool,
}

/// A letter's key is its number, big-endian. The key of each further piece has one more byte, which counts from 1. Everything else is
/// under these keys, which are longer.
const POSITION_KEY: &[u8] = b"queue position";
const TOTALS_KEY: &[u8] = b"queue totals";
/// sled's default, which existing queues have.
const SEGMENT_BYTES: usize = 512 << 10;
const CACHE_BYTES: u64 = 16 << 20;
/// The maximum number of bytes that are buffered while the disk rejects writes.
const WAITING_BYTES_MAX: usize = (64 << 20) + LONG_BYTES_MAX;
/// The maximum number of letters per write, and their maximum size.
const BATCH_LETTERS: usize = 4_096;
const BATCH_BYTES: usize = 16 << 20;
/// The interval between retries of a failed disk.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a flush waits for the disk.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

impl Store {
    /// Opens the queue, and creates it if it does not exist. If it holds more than `kept_max` letters, evicts the
    /// oldest.
    pub fn open(path: &Path, kept_max: u64) -> Result<Store, Error> {
        Store::open_sized(path, kept_max, WAITING_BYTES_MAX)
    }

    /// Describes the letters that opening a closed queue would drop without an error, because they follow a damaged record.
    pub fn silent_loss(path: &Path) -> Option<String> {
        let file = path.join("db");
        let offset = find_gap(&File::open(&file).ok()?, SEGMENT_BYTES).ok()??;
        Some(format!("{} has an invalid record at byte {offset}, so the later dead letters are lost", file.display()))
    }

    /// Reads every letter of a closed queue from a temporary copy, and describes the first damage.
    ///
    /// # Errors
    /// If the queue cannot be copied.
    pub fn check(path: &Path) -> Result<Option<String>, blocks::Error> {
        let silent = Store::silent_loss(path);
        if silent.is_some() || !has_data(path) {
            return Ok(silent);
        }
        let scratch = Scratch::new(tree_bytes(path), path.parent()).map_err(io_at("make a temporary copy of", path))?;
        let copy = scratch.path().join("letters");
        copy_tree(path, &copy)?;
        let read = Store::open(&copy, u64::MAX).and_then(|queue| queue.list(&Filter::default(), usize::MAX));
        Ok(read.err().map(|why| why.to_string().replace(&*copy.to_string_lossy(), &path.to_string_lossy())))
    }

    pub(super) fn open_sized(path: &Path, kept_max: u64, waiting_bytes_max: usize) -> Result<Store, Error> {
        let db = open(path)?;
        let mut position = contain_panic(|| Ok(read_position(&db, path))).map_err(store("read", path))??;
        let has_pieces = position.long_bytes > 0;
        let out = position.trim(kept_max);
        let state = State {
            has_pieces,
            moved: !out.is_empty(),
            removed: out.into_iter().collect(),
            position,
            ..State::default()
        };
        let shared = Arc::new(Shared {
            path: path.into(),
            kept_max,
            waiting_bytes_max,
            state: Mutex::new(state),
            wake: Condvar::new(),
            written: Condvar::new(),
            db: Mutex::new(Some(db)),
        });
        let theirs = shared.clone();
        let writer = std::thread::Builder::new().name("dead letters".into()).spawn(move || theirs.write_on());
        Ok(Store { shared, writer: Some(writer.map_err(|e| store("opened", path)(e.into()))?) })
    }
}

impl Drop for Store {
    /// Writes the waiting letters, if the disk accepts them.
    fn drop(&mut self) {
        hold(&self.shared.state).closing = true;
        self.shared.wake.notify_all();
        if let Some(writer) = self.writer.take() {
            // A writer that has panicked has already reported it.
            let _ = writer.join();
        }
    }
}

impl Shared {
    /// Writes pending changes until the store closes.
    fn write_on(&self) {
        let mut not_before = None;
        loop {
            let closing = self.wait(not_before);
            let more = self.write();
            if closing && !matches!(more, Ok(true)) {
                return;
            }
            not_before = more.is_err().then(|| Instant::now() + RETRY_INTERVAL);
        }
    }

    /// Waits until there are changes to write and any retry delay has passed. Returns true once the store is closing.
    fn wait(&self, not_before: Option<Instant>) -> bool {
        let mut state = hold(&self.state);
        loop {
            let pause = not_before.map_or(Duration::ZERO, |at| at.saturating_duration_since(Instant::now()));
            if state.closing || (state.moved && pause.is_zero()) {
                return state.closing;
            }
            state = match state.moved {
                true => self.wake.wait_timeout(state, pause).unwrap_or_else(PoisonError::into_inner).0,
                false => self.wake.wait(state).unwrap_or_else(PoisonError::into_inner),
            };
        }
    }

    /// Writes a batch, and returns whether more changes are pending. A failure is also recorded in the state.
    fn write(&self) -> Result<bool, ()> {
        let (position, letters, removed, has_pieces) = {
            let state = hold(&self.state);
            if !state.moved {
                return Ok(false);
            }
            let mut bytes = 0;
            let first = state.waiting.iter().take(BATCH_LETTERS).take_while(|(_, letter)| {
                bytes += letter.bytes();
                bytes <= BATCH_BYTES
            });
            let letters: Vec<_> = first.map(|(number, letter)| (*number, letter.to_bytes())).collect();
            (state.position.clone_counts(), letters, state.removed.clone(), state.has_pieces)
        };
        let mut batch = sled::Batch::default();
        for number in &removed {
            batch.remove(&number.to_be_bytes());
        }
        for (number, bytes) in &letters {
            for (index, piece) in (0..).zip(bytes.chunks(PIECE_BYTES)) {
                let key = number.to_be_bytes().into_iter().chain(Some(index).filter(|index| *index > 0));
                batch.insert(key.collect::<Vec<u8>>(), piece);
            }
        }
        batch.insert(POSITION_KEY, position.to_bytes());
        batch.insert(TOTALS_KEY, position.more_to_bytes());
        let apply = |db: &sled::Db| {
            for number in removed.iter().filter(|_| has_pieces) {
                for key in db.scan_prefix(number.to_be_bytes()).keys() {
                    batch.remove(key?);
                }
            }
            db.apply_batch(batch).and_then(|()| db.flush()).map(drop)
        };
        let done = self.with_db(apply, "written");
        let mut state = hold(&self.state);
        let more = match done {
            Ok(()) => {
                for (number, _) in &letters {
                    if let Some(letter) = state.waiting.remove(number) {
                        state.waiting_bytes -= letter.bytes();
                    }
                }
                // Letters that left the queue during the write are removed with the next batch.
                state.removed.retain(|number| !removed.contains(number));
                state.moved = !state.waiting.is_empty()
                    || !state.removed.is_empty()
                    || (state.position.next, &state.position.totals) != (position.next, &position.totals);
                state.failed = None;
                Ok(state.moved)
            }
            Err(e) => {
                state.failed = Some(e.to_string());
                Err(())
            }
        };
        drop(state);
        self.written.notify_all();
        more
    }

    /// Runs the closure on the database, after reopening the database if it has failed.
    fn with_db<T>(
        &self,
        what: impl FnOnce(&sled::Db) -> Result<T, sled::Error>,
        doing: &'static str,
    ) -> Result<T, Error> {
        let mut db = hold(&self.db);
        if db.is_none() {
            *db = Some(open(&self.path)?);
        }
        let done = match &*db {
            Some(db) => what(db),
            None => return Err(damaged(&self.path, "it closed as soon as it was open".into())),
        };
        if done.is_err() {
            *db = None;
        }
        done.map_err(store(doing, &self.path))
    }
}

impl DeadLetters for Store {
    fn append(&self, letters: &[DeadLetter]) -> Result<(), Error> {
        check(letters)?;
        let shared = &*self.shared;
        let mut state = hold(&shared.state);
        let mut lost = 0;
        for letter in letters {
            // The buffer fills up only if the disk rejects writes.
            if state.waiting_bytes + letter.bytes() > shared.waiting_bytes_max {
                lost += 1;
                continue;
            }
            let number = state.position.append(letter);
            state.waiting_bytes += letter.bytes();
            state.has_pieces |= letter.bytes() > PIECE_BYTES;
            state.waiting.insert(number, letter.clone());
            for out in state.position.trim(shared.kept_max) {
                state.forget_letter(out);
            }
        }
        state.position.totals.lost += lost;
        state.moved = true;
        let why = state.failed.clone();
        drop(state);
        shared.wake.notify_one();
        if lost == 0 {
            return Ok(());
        }
        let why = why.unwrap_or_else(|| "it cannot keep up with new dead letters".into());
        Err(Error::NoRoom { path: shared.path.clone(), why, lost })
    }

    fn count(&self) -> u64 {
        hold(&self.shared.state).position.numbers.len() as u64
    }

    fn list(&self, filter: &Filter, limit: usize) -> Result<Listed, Error> {
        let shared = &*self.shared;
        let (numbers, waiting): (Vec<u64>, BTreeMap<u64, DeadLetter>) = {
            let state = hold(&shared.state);
            let numbers = state.position.numbers.iter().rev().copied().filter(|number| filter.takes_number(*number));
            (numbers.collect(), state.waiting.clone())
        };
        let mut listed = Listed::default();
        for number in numbers {
            let full = listed.letters.len() >= limit;
            if full && filter.takes_any() {
                listed.numbers.push(number);
                continue;
            }
            let letter = match waiting.get(&number) {
                Some(letter) => letter.clone(),
                None => match shared.with_db(|db| read_letter(db, number), "read")? {
                    Some(bytes) => DeadLetter::from_bytes(&bytes)
                        .ok_or_else(|| damaged(&shared.path, format!("number {number}")))?,
                    // The letter has left the queue in the meantime.
                    None if !hold(&shared.state).position.numbers.contains(&number) => continue,
                    None => return Err(damaged(&shared.path, format!("number {number} is missing"))),
                },
            };
            if filter.takes(&letter) {
                listed.numbers.push(number);
                if !full {
                    listed.letters.push((number, letter));
                }
            }
        }
        Ok(listed)
    }

    fn remove(&self, numbers: &BTreeSet<u64>, why: Removal) -> u64 {
        let mut state = hold(&self.shared.state);
        let out = state.position.remove(numbers, why);
        out.iter().for_each(|number| state.forget_letter(*number));
        state.moved |= !out.is_empty();
        drop(state);
        self.shared.wake.notify_one();
        out.len() as u64
    }

    fn totals(&self) -> Totals {
        hold(&self.shared.state).position.totals.clone()
    }

    fn take_numbers(&self, count: u64, lowest: u64) -> u64 {
        let mut state = hold(&self.shared.state);
        let before = state.position.next;
        let first = state.position.take_numbers(count, lowest);
        if state.position.next != before {
            state.moved = true;
            self.shared.wake.notify_one();
        }
        first
    }

    fn count_durable(&self, reasons: &[Reason]) {
        let mut state = hold(&self.shared.state);
        state.position.count_durable(reasons);
        state.moved = true;
        self.shared.wake.notify_one();
    }

    fn failed(&self) -> Option<String> {
        hold(&self.shared.state).failed.clone()
    }

    fn flush(&self) -> Result<(), Error> {
        let shared = &*self.shared;
        let until = Instant::now() + FLUSH_TIMEOUT;
        let mut state = hold(&shared.state);
        while state.moved && state.failed.is_none() && Instant::now() < until {
            let left = until.saturating_duration_since(Instant::now());
            state = shared.written.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
        }
        if !state.moved {
            return Ok(());
        }
        let why = state.failed.clone().unwrap_or_else(|| "it does not answer".into());
        Err(Error::NotFlushed { path: shared.path.clone(), why, waiting: state.waiting.len() as u64 })
    }
}

impl State {
    /// Forgets a letter that has left the queue. It may be on the disk, or being written right now.
    fn forget_letter(&mut self, number: u64) {
        if let Some(letter) = self.waiting.remove(&number) {
            self.waiting_bytes -= letter.bytes();
        }
        self.removed.insert(number);
    }
}

fn open(path: &Path) -> Result<Database, Error> {
    let config = sled::Config::new().segment_size(SEGMENT_BYTES).cache_capacity(CACHE_BYTES);
    Database::open(path, config).map_err(store("opened", path))
}

fn read_position(db: &sled::Db, path: &Path) -> Result<Position, Error> {
    let get = |key| db.get(key).map_err(store("read", path));
    let mut position = match get(POSITION_KEY)? {
        Some(bytes) => Position::from_bytes(&bytes).ok_or_else(|| damaged(path, "its position".into()))?,
        None => Position::default(),
    };
    if let Some(bytes) = get(TOTALS_KEY)? {
        position.more_from_bytes(&bytes).ok_or_else(|| damaged(path, "its totals".into()))?;
    }
    let mut sizes: BTreeMap<u64, usize> = BTreeMap::new();
    for entry in db.iter() {
        let (key, piece) = entry.map_err(store("read", path))?;
        if let Some((number, [] | [_])) = key.split_first_chunk() {
            *sizes.entry(u64::from_be_bytes(*number)).or_default() += piece.len();
        }
    }
    for (number, bytes) in sizes {
        position.insert(number, bytes);
    }
    Ok(position)
}

fn read_letter(db: &sled::Db, number: u64) -> Result<Option<Vec<u8>>, sled::Error> {
    let pieces: Vec<_> = db.scan_prefix(number.to_be_bytes()).values().collect::<Result<_, _>>()?;
    Ok((!pieces.is_empty()).then(|| pieces.concat()))
}

fn store(doing: &'static str, path: &Path) -> impl FnOnce(sled::Error) -> Error {
    let path = path.to_path_buf();
    move |source| match &source {
        sled::Error::Io(error) if let Some(what) = Shortage::of(error) => Error::Shortage { doing, path, what },
        _ => Error::Store { doing, path, source },
    }
}

impl Position {
    /// Clones the position without the numbers, which the disk stores as the letters' keys.
    fn clone_counts(&self) -> Position {
        let first = self.numbers.first().copied();
        Position {
            numbers: first.into_iter().collect(),
            next: self.next,
            totals: self.totals.clone(),
            ..Position::default()
        }
    }

    fn to_bytes(&self) -> Vec<u8> {
        // The first word is the number of the oldest letter.
        let first = self.numbers.first().copied().unwrap_or(self.next);
        let counts = self.totals.by_reason.iter().flat_map(|(reason, count)| [*reason as u64, *count]);
        [first, self.next, self.totals.evicted].into_iter().chain(counts).flat_map(u64::to_le_bytes).collect()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Position> {
        let (words, []) = bytes.as_chunks::<8>() else { return None };
        let words: Vec<u64> = words.iter().map(|word| u64::from_le_bytes(*word)).collect();
        let ([first, next, evicted], counts) = words.split_first_chunk()?;
        let (pairs, []) = counts.as_chunks::<2>() else { return None };
        let count = |[reason, count]: &[u64; 2]| Some((Reason::from_u8(u8::try_from(*reason).ok()?)?, *count));
        let by_reason = pairs.iter().map(count).collect::<Option<_>>()?;
        let totals = Totals { by_reason, evicted: *evicted, ..Totals::default() };
        (first <= next).then_some(Position { next: *next, totals, ..Position::default() })
    }

    fn more_to_bytes(&self) -> Vec<u8> {
        [self.totals.retried, self.totals.dropped, self.totals.lost].into_iter().flat_map(u64::to_le_bytes).collect()
    }

    fn more_from_bytes(&mut self, bytes: &[u8]) -> Option<()> {
        let (words, []) = bytes.as_chunks::<8>() else { return None };
        let [retried, dropped, lost] = words else { return None };
        let totals = &mut self.totals;
        (totals.retried, totals.dropped, totals.lost) =
            (u64::from_le_bytes(*retried), u64::from_le_bytes(*dropped), u64::from_le_bytes(*lost));
        Some(())
    }
}

#[cfg(test)]
impl Store {
    pub(super) fn entries(&self) -> usize {
        self.flush().unwrap();
        self.shared.with_db(|db| Ok(db.len()), "read").unwrap()
    }

    pub(super) fn put(&self, key: &[u8], value: &[u8]) {
        self.shared.with_db(|db| db.insert(key, value), "written").unwrap();
    }
}
