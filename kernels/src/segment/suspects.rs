//! Messages that may have crashed or stalled their host, and how they are recognised again.
//!
//! When a host stalls or crashes, its workers' words show which message each was handling. The next host is told which actors
//! those messages were for, and records the identity of each message to them before it runs it. A message that ends a host twice
//! is *condemned*: the host after that does not run it.

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use ringhold_actor::id::{ActorId, Key, TypeId, fnv1a};
use ringhold_actor::message::Header;

use crate::segment::{CAREFUL, SUSPECTS_MAX, Segment};

/// A message that was being handled when its host ended. Zero means unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suspect {
    /// The message's receiver.
    pub actor: ActorId,
    /// Its stamp. The stamp stays the same if the node resends the message, and changes if an actor produces it again.
    pub hlc: u64,
    /// Its hash: see [`hash_of`].
    pub hash: u64,
    /// It must not be run.
    pub condemned: bool,
}

impl Suspect {
    /// Returns whether the two are the same message.
    pub fn is(&self, other: &Suspect) -> bool {
        let same = |one: u64, other: u64| one != 0 && one == other;
        self.actor == other.actor && (same(self.hlc, other.hlc) || same(self.hash, other.hash))
    }
}

/// Hashes a message without its stamp. Returns zero for a message that is [sent again](Header::is_sent_again). Such a message is
/// identified by its stamp alone, so that it runs even though others like it do not.
pub fn hash_of(header: &Header, payload: &[u8]) -> u64 {
    if header.is_sent_again() {
        return 0;
    }
    let from = header.from();
    let about = [&from.key.0.to_le_bytes()[..], &from.type_id.0.to_le_bytes(), &[header.kind().map_or(0, |k| k as u8)]];
    fnv1a(&[&about.concat(), payload].concat()).max(1)
}

/// Writes the suspects for the next host to watch for, and whether that host must be [`CAREFUL`]. If there are too many suspects,
/// it keeps the last ones. No host may be serving the segment.
pub fn write(segment: &Segment, suspects: &[Suspect], careful: bool) {
    let words = segment.suspects();
    let last = &suspects[suspects.len().saturating_sub(SUSPECTS_MAX)..];
    for (words, suspect) in words.entries.iter().zip(last) {
        words.key.store(suspect.actor.key.0, Relaxed);
        words.type_id.store(suspect.actor.type_id.0, Relaxed);
        words.condemned.store(suspect.condemned.into(), Relaxed);
        words.hlc.store(suspect.hlc, Relaxed);
        words.hash.store(suspect.hash, Relaxed);
    }
    words.count.store(last.len() as u64 | if careful { CAREFUL } else { 0 }, Release);
}

/// Reads the suspects that a host has to watch for.
pub fn read(segment: &Segment) -> Vec<Suspect> {
    let words = segment.suspects();
    let count = ((words.count.load(Acquire) & !CAREFUL) as usize).min(SUSPECTS_MAX);
    let suspect = |words: &crate::segment::SuspectWords| Suspect {
        actor: ActorId::new(TypeId(words.type_id.load(Relaxed)), Key(words.key.load(Relaxed))),
        hlc: words.hlc.load(Relaxed),
        hash: words.hash.load(Relaxed),
        condemned: words.condemned.load(Relaxed) != 0,
    };
    words.entries[..count].iter().map(suspect).collect()
}
