//! Messages for other devices that wait for a sequence number.
//!
//! The next checkpoint numbers them for the device that owns their actor. While a shard moves between two other devices
//! its owner is *undecided*, and checkpoints contain the messages for it without a number.

use std::collections::VecDeque;

use ringhold_actor::id::Key;
use ringhold_actor::message::Header;
use ringhold_kernels::link::Link;

use crate::membership::shards::ShardSet;

pub(super) type Message = (Header, Vec<u8>);

/// The messages that wait for a sequence number: see the module's documentation.
#[derive(Default)]
pub struct Unnumbered {
    messages: VecDeque<Message>,
    /// How many messages of other devices have ever been added.
    forwarded: u64,
    /// Shards that are about to move between other devices, by the id of the move.
    undecided: Vec<(u64, ShardSet)>,
}

impl Unnumbered {
    /// Leaves messages for these shards without a sequence number until the move with this id is
    /// [decided](Unnumbered::decide).
    pub fn defer(&mut self, id: u64, shards: &ShardSet) {
        self.undecided.push((id, shards.clone()));
    }

    /// Ends [`Unnumbered::defer`]: the next checkpoint numbers these messages for the current owner.
    pub fn decide(&mut self, id: u64) {
        self.undecided.retain(|(other, _)| *other != id);
    }

    /// Whether messages for any of these shards are still deferred for a move.
    pub fn has_deferred(&self, shards: &ShardSet) -> bool {
        self.undecided.iter().any(|(_, other)| !other.and(shards).is_empty())
    }

    /// Whether there is a message that the next checkpoint numbers.
    pub fn has_decided(&self) -> bool {
        self.messages.iter().any(|(header, _)| !self.is_undecided(header.to().key))
    }

    pub(super) fn is_undecided(&self, to: Key) -> bool {
        self.undecided.iter().any(|(_, shards)| shards.has(to))
    }

    /// Whether a message from another device is waiting for an undecided shard.
    pub(super) fn has_undecided_forward(&self, link: &Link) -> bool {
        let waits = |(header, _): &Message| self.is_undecided(header.to().key) && !is_sent_from(link, header);
        !self.undecided.is_empty() && self.messages.iter().any(waits)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(super) fn forwarded(&self) -> u64 {
        self.forwarded
    }

    pub(super) fn push(&mut self, message: Message) {
        self.messages.push_back(message);
    }

    /// Adds a message of another device.
    pub(super) fn forward(&mut self, message: Message) {
        self.push(message);
        self.forwarded += 1;
    }

    /// Puts messages back, in front of the messages that have arrived since.
    pub(super) fn put_back(&mut self, earlier: impl Iterator<Item = Message>) {
        self.messages = earlier.chain(std::mem::take(&mut self.messages)).collect();
    }

    /// Removes the messages that actors of these shards have sent.
    pub(super) fn take_sent_by(&mut self, shards: &ShardSet) -> VecDeque<Message> {
        let (theirs, others) =
            std::mem::take(&mut self.messages).into_iter().partition(|(header, _)| shards.has(header.from().key));
        self.messages = others;
        theirs
    }

    /// Removes the messages that a checkpoint numbers now, and calls `stays` with each of the others.
    pub(super) fn take_decided(&mut self, link: &Link, mut stays: impl FnMut(&Header, &[u8])) -> VecDeque<Message> {
        let (wait, decided) = std::mem::take(&mut self.messages)
            .into_iter()
            .partition(|(header, _)| self.is_undecided(header.to().key) && is_sent_from(link, header));
        self.messages = wait;
        self.messages.iter().for_each(|(header, payload)| stays(header, payload));
        decided
    }
}

/// Whether the sender of a message is an actor of the device behind `link`.
fn is_sent_from(link: &Link, header: &Header) -> bool {
    link.ring_pair_of(header.from().key).is_some()
}
