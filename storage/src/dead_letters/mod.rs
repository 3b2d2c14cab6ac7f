//! Dead letters: messages that were not handled, stored with the reason in a bounded queue that evicts the oldest.
//!
//! A letter leaves the queue in one of three ways: it is evicted by newer ones, resent, or dropped on request. All
//! three are counted. [`Store`] keeps the queue in a directory. [`InMemory`] is for simulation, and for nodes without a
//! data directory.
//!
//! A node keeps its *durable* letters in checkpoints instead. The queue only numbers and counts them.

mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use ringhold_actor::id::TypeId;
use ringhold_actor::message::{HEADER_BYTES, Header, PAYLOAD_BYTES_MAX, Reason};

use crate::blocks::hold;
use crate::shortage::Shortage;

pub use store::Store;

/// The maximum stored size of a letter, which consists of its payload, the device's name, its detail, its history and 60 bytes.
pub const LETTER_BYTES_MAX: usize = PAYLOAD_BYTES_MAX + (64 << 10);
/// A letter is *long* if its stored size exceeds this.
const PIECE_BYTES: usize = 32 << 10;
/// Beyond this total size of long letters, the oldest of them are evicted.
const LONG_BYTES_MAX: usize = 128 << 20;

/// A message that was not handled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    pub header: Header,
    pub payload: Vec<u8>,
    pub reason: Reason,
    /// When the message became a dead letter, in microseconds since the Unix epoch.
    pub at_us: u64,
    /// The device on which the message became a dead letter; empty if it reached none.
    pub device: String,
    /// The device hosts that died while handling the message, oldest first.
    pub history: Vec<Strike>,
    /// The layout hash of the actor's type at that time, if known.
    pub layout: Option<u64>,
    /// The line and the cause of a fault; otherwise empty.
    pub detail: String,
}

/// A device host that died while it was handling a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Strike {
    /// Wall time, microseconds since the Unix epoch.
    pub at_us: u64,
    /// The host's sequence number for its device, counted from the node's start.
    pub term: u64,
    /// How the host died, as human-readable text.
    pub how: String,
}

/// Selects the letters that meet all of its conditions.
#[derive(Clone, Default)]
pub struct Filter {
    /// Only these numbers.
    pub numbers: Option<BTreeSet<u64>>,
    /// Only numbers up to this one. This excludes the letters that have arrived since the queue was listed.
    pub newest: Option<u64>,
    /// Only messages to actors of this type.
    pub to_type: Option<TypeId>,
    /// Only messages to actors with one of these type ids, which also tell tenants apart.
    pub to_ids: Option<BTreeSet<TypeId>>,
    pub reason: Option<Reason>,
    /// A condition for which each letter that meets the others must be read.
    pub content: Option<Condition>,
}

pub type Condition = Arc<dyn Fn(&DeadLetter) -> bool + Send + Sync>;

impl Filter {
    /// Returns whether a letter with this number may match.
    pub fn takes_number(&self, number: u64) -> bool {
        self.newest.is_none_or(|newest| number <= newest)
            && self.numbers.as_ref().is_none_or(|numbers| numbers.contains(&number))
    }

    /// Returns whether a letter to this type and with this reason may match.
    pub fn takes_kind(&self, to_type: TypeId, reason: Reason) -> bool {
        self.to_type.is_none_or(|wanted| wanted.is_type_of(to_type))
            && self.to_ids.as_ref().is_none_or(|ids| ids.contains(&to_type))
            && self.reason.is_none_or(|wanted| wanted == reason)
    }

    fn takes(&self, letter: &DeadLetter) -> bool {
        self.takes_kind(letter.header.to().type_id, letter.reason)
            && self.content.as_ref().is_none_or(|takes| takes(letter))
    }

    /// Returns whether the filter selects only by number, so that no letter has to be read.
    fn takes_any(&self) -> bool {
        self.to_type.is_none() && self.to_ids.is_none() && self.reason.is_none() && self.content.is_none()
    }
}

/// Letters that match a filter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listed {
    /// The numbers of all matching letters, newest first.
    pub numbers: Vec<u64>,
    /// The newest matching letters with their numbers, newest first.
    pub letters: Vec<(u64, DeadLetter)>,
}

/// Why letters are removed from the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// The letters were resent.
    Retried,
    /// The letters were dropped on request.
    Dropped,
}

/// A dead letter queue's counters since the data directory was created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// New letters by reason, including durable letters and letters that have since left the queue.
    pub by_reason: BTreeMap<Reason, u64>,
    /// Letters that were evicted by newer ones.
    pub evicted: u64,
    pub retried: u64,
    pub dropped: u64,
    /// Letters that could not be stored. They appear in none of the other counts.
    pub lost: u64,
}

impl Totals {
    pub fn appended(&self) -> u64 {
        self.by_reason.values().sum()
    }
}

/// A bounded queue of dead letters. The numbers of its letters increase, and are never reused.
pub trait DeadLetters: Send + Sync {
    /// Appends the letters, oldest first, and evicts the oldest ones that exceed the bound. Does not wait for a disk.
    fn append(&self, letters: &[DeadLetter]) -> Result<(), Error>;

    /// Returns the current number of letters in the queue.
    fn count(&self) -> u64;

    /// Finds the letters that match the filter, and reads the newest `limit` of them. May wait for a disk.
    fn list(&self, filter: &Filter, limit: usize) -> Result<Listed, Error>;

    /// Removes letters from the queue. Returns how many of them were still present.
    fn remove(&self, numbers: &BTreeSet<u64>, why: Removal) -> u64;

    fn totals(&self) -> Totals;

    /// Takes `count` numbers for durable letters, and returns the first. From now on no number is below `lowest`.
    fn take_numbers(&self, count: u64, lowest: u64) -> u64;

    /// Counts new durable letters by their reasons.
    fn count_durable(&self, reasons: &[Reason]);

    /// Returns why the disk currently rejects writes, if it does. Letters are buffered in memory meanwhile.
    fn failed(&self) -> Option<String> {
        None
    }

    /// Waits until all letters have been handed to the operating system, after which they survive a killed process.
    /// Does not fsync.
    fn flush(&self) -> Result<(), Error>;
}

/// An error of the dead letter queue.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the dead letters in {} could not be {doing}: {source}", path.display())]
    Store { doing: &'static str, path: PathBuf, source: sled::Error },
    #[error("the dead letters in {} could not be {doing}: {what}. Its files are intact", path.display())]
    Shortage { doing: &'static str, path: PathBuf, what: Shortage },
    #[error("the dead letters in {} contain an invalid entry: {what}; move the directory away to continue without them", path.display())]
    Damaged { path: PathBuf, what: String },
    #[error("a dead letter of {0} bytes is over the limit of {LETTER_BYTES_MAX}")]
    TooLarge(usize),
    #[error(
        "cannot write dead letters to the disk of {} ({why}), and no more of them fit into memory: {lost} could not \
         be kept. Free some space",
        path.display()
    )]
    NoRoom { path: PathBuf, why: String, lost: u64 },
    #[error("{waiting} dead letters are not on the disk of {}: {why}", path.display())]
    NotFlushed { path: PathBuf, why: String, waiting: u64 },
}

/// The bookkeeping of a queue, shared by both implementations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Position {
    /// The numbers of the letters in the queue.
    numbers: BTreeSet<u64>,
    /// The number of the next letter.
    next: u64,
    totals: Totals,
    /// The size of each long letter in the queue, and their sum.
    long: BTreeMap<u64, usize>,
    long_bytes: usize,
}

impl Position {
    /// Counts a new letter. Returns its number.
    fn append(&mut self, letter: &DeadLetter) -> u64 {
        *self.totals.by_reason.entry(letter.reason).or_default() += 1;
        self.insert(self.next, letter.bytes());
        self.next += 1;
        self.next - 1
    }

    fn insert(&mut self, number: u64, bytes: usize) {
        self.numbers.insert(number);
        if bytes > PIECE_BYTES {
            self.long.insert(number, bytes);
            self.long_bytes += bytes;
        }
    }

    /// Returns whether the letter was present.
    fn take(&mut self, number: u64) -> bool {
        self.long_bytes -= self.long.remove(&number).unwrap_or(0);
        self.numbers.remove(&number)
    }

    fn take_numbers(&mut self, count: u64, lowest: u64) -> u64 {
        let first = self.next.max(lowest);
        self.next = first + count;
        first
    }

    fn count_durable(&mut self, reasons: &[Reason]) {
        for reason in reasons {
            *self.totals.by_reason.entry(*reason).or_default() += 1;
        }
    }

    /// Evicts the oldest letters that exceed a bound. Returns their numbers.
    fn trim(&mut self, kept_max: u64) -> Vec<u64> {
        let mut out = Vec::new();
        loop {
            let too_many = self.numbers.first().filter(|_| self.numbers.len() as u64 > kept_max);
            let too_long = self.long.keys().next().filter(|_| self.long_bytes > LONG_BYTES_MAX);
            let Some(&number) = too_many.or(too_long) else { return out };
            self.take(number);
            self.totals.evicted += 1;
            out.push(number);
        }
    }

    /// Removes these letters, and returns the numbers that were present.
    fn remove(&mut self, numbers: &BTreeSet<u64>, why: Removal) -> Vec<u64> {
        let out: Vec<u64> = numbers.iter().copied().filter(|number| self.take(*number)).collect();
        *match why {
            Removal::Retried => &mut self.totals.retried,
            Removal::Dropped => &mut self.totals.dropped,
        } += out.len() as u64;
        out
    }
}

/// Refuses all the letters if one is too large.
fn check(letters: &[DeadLetter]) -> Result<(), Error> {
    match letters.iter().map(DeadLetter::bytes).find(|bytes| *bytes > LETTER_BYTES_MAX) {
        Some(bytes) => Err(Error::TooLarge(bytes)),
        None => Ok(()),
    }
}

/// An in-memory queue, for simulation and for nodes without a data directory.
#[derive(Debug)]
pub struct InMemory {
    kept_max: u64,
    inner: Mutex<(Position, BTreeMap<u64, DeadLetter>)>,
}

impl InMemory {
    pub fn new(kept_max: u64) -> InMemory {
        InMemory { kept_max, inner: Mutex::default() }
    }
}

impl DeadLetters for InMemory {
    fn append(&self, letters: &[DeadLetter]) -> Result<(), Error> {
        check(letters)?;
        let (position, kept) = &mut *hold(&self.inner);
        for letter in letters {
            kept.insert(position.append(letter), letter.clone());
            position.trim(self.kept_max).iter().for_each(|number| drop(kept.remove(number)));
        }
        Ok(())
    }

    fn count(&self) -> u64 {
        hold(&self.inner).1.len() as u64
    }

    fn list(&self, filter: &Filter, limit: usize) -> Result<Listed, Error> {
        let (_, kept) = &*hold(&self.inner);
        let mut listed = Listed::default();
        for (number, letter) in kept.iter().rev().filter(|(number, _)| filter.takes_number(**number)) {
            if filter.takes(letter) {
                listed.numbers.push(*number);
                if listed.letters.len() < limit {
                    listed.letters.push((*number, letter.clone()));
                }
            }
        }
        Ok(listed)
    }

    fn remove(&self, numbers: &BTreeSet<u64>, why: Removal) -> u64 {
        let (position, kept) = &mut *hold(&self.inner);
        let out = position.remove(numbers, why);
        out.iter().for_each(|number| drop(kept.remove(number)));
        out.len() as u64
    }

    fn totals(&self) -> Totals {
        hold(&self.inner).0.totals.clone()
    }

    fn take_numbers(&self, count: u64, lowest: u64) -> u64 {
        hold(&self.inner).0.take_numbers(count, lowest)
    }

    fn count_durable(&self, reasons: &[Reason]) {
        hold(&self.inner).0.count_durable(reasons);
    }

    fn flush(&self) -> Result<(), Error> {
        Ok(())
    }
}

/// The fixed fields: `at_us`, the header, the reason, and the length of the device's name. The name follows, then the
/// layout and the history if present, then the payload.
const FIXED_BYTES: usize = 8 + HEADER_BYTES + 1 + 4;
/// A flag in the reason's byte: a history follows. Releases that kept no history never set it.
const HAS_HISTORY: u8 = 0x80;
/// Another such flag: a layout follows, before the history.
const HAS_LAYOUT: u8 = 0x40;
/// Separates the device's name from a detail. They share a field of the stored encoding.
const BEFORE_DETAIL: char = '\n';
/// The fixed fields of a strike: `at_us`, `term`, and the length of `how`.
const STRIKE_BYTES: usize = 8 + 8 + 4;

impl DeadLetter {
    /// Returns the letter's stored size.
    fn bytes(&self) -> usize {
        let strikes: usize = self.history.iter().map(|strike| STRIKE_BYTES + strike.how.len()).sum();
        let history = if self.history.is_empty() { 0 } else { 1 + strikes };
        let layout = if self.layout.is_some() { 8 } else { 0 };
        let detail = if self.detail.is_empty() { 0 } else { 1 + self.detail.len() };
        FIXED_BYTES + self.device.len() + detail + layout + history + self.payload.len()
    }

    /// Encodes the letter. Released nodes have stored this encoding.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.bytes());
        bytes.extend(self.at_us.to_le_bytes());
        bytes.extend(self.header.as_bytes());
        let history = if self.history.is_empty() { 0 } else { HAS_HISTORY };
        bytes.push(self.reason as u8 | history | if self.layout.is_some() { HAS_LAYOUT } else { 0 });
        let mut place = self.device.clone();
        if !self.detail.is_empty() {
            place.push(BEFORE_DETAIL);
            place.push_str(&self.detail);
        }
        bytes.extend((place.len() as u32).to_le_bytes());
        bytes.extend(place.as_bytes());
        bytes.extend(self.layout.into_iter().flat_map(u64::to_le_bytes));
        if !self.history.is_empty() {
            debug_assert!(self.history.len() <= usize::from(u8::MAX));
            bytes.push(self.history.len() as u8);
        }
        for strike in &self.history {
            bytes.extend(strike.at_us.to_le_bytes());
            bytes.extend(strike.term.to_le_bytes());
            bytes.extend((strike.how.len() as u32).to_le_bytes());
            bytes.extend(strike.how.as_bytes());
        }
        bytes.extend(&self.payload);
        bytes
    }

    /// Decodes a letter; `None` if the bytes are not valid.
    pub fn from_bytes(bytes: &[u8]) -> Option<DeadLetter> {
        let (at_us, bytes) = bytes.split_first_chunk()?;
        let (header, bytes) = bytes.split_first_chunk()?;
        let (reason, bytes) = bytes.split_first()?;
        let (place, mut bytes) = split_text(bytes)?;
        let (device, detail) = place.split_once(BEFORE_DETAIL).unwrap_or((&place, ""));
        let mut layout = None;
        if reason & HAS_LAYOUT != 0 {
            let (hash, rest) = bytes.split_first_chunk()?;
            (layout, bytes) = (Some(u64::from_le_bytes(*hash)), rest);
        }
        let mut history = Vec::new();
        if reason & HAS_HISTORY != 0 {
            let (count, rest) = bytes.split_first()?;
            bytes = rest;
            for _ in 0..*count {
                let (at_us, rest) = bytes.split_first_chunk()?;
                let (term, rest) = rest.split_first_chunk()?;
                let (how, rest) = split_text(rest)?;
                bytes = rest;
                history.push(Strike { at_us: u64::from_le_bytes(*at_us), term: u64::from_le_bytes(*term), how });
            }
        }
        Some(DeadLetter {
            header: Header::from_bytes(header),
            payload: bytes.to_vec(),
            reason: Reason::from_u8(*reason & !(HAS_HISTORY | HAS_LAYOUT))?,
            at_us: u64::from_le_bytes(*at_us),
            device: device.into(),
            detail: detail.into(),
            history,
            layout,
        })
    }
}

/// Splits off a length-prefixed text. Returns it and the remaining bytes.
fn split_text(bytes: &[u8]) -> Option<(String, &[u8])> {
    let (len, bytes) = bytes.split_first_chunk()?;
    let (text, bytes) = bytes.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    Some((String::from_utf8(text.to_vec()).ok()?, bytes))
}

impl Error {
    /// Returns whether the stored queue is damaged, so that no retry can succeed.
    pub fn is_damage(&self) -> bool {
        match self {
            Error::Store { source, .. } => !matches!(source, sled::Error::Io(_)),
            other => matches!(other, Error::Damaged { .. }),
        }
    }
}

fn damaged(path: &Path, what: String) -> Error {
    Error::Damaged { path: path.into(), what }
}

#[cfg(test)]
mod tests;
