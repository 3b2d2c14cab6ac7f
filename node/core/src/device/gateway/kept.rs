//! What a gateway retains until a checkpoint covers it.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use ringhold_cluster::failpoint;
use ringhold_kernels::id::{Key, TypeId};
use ringhold_kernels::message::{Header, Kind};

use super::super::lanes::Away;
use super::super::poison::Poison;
use super::super::retained::Retained;
use super::pace::Pace;
use crate::membership::shards::{ShardSet, Shards};
use crate::runtime::failpoint::Failpoint;

/// How a gateway retains what its device may have to process again.
#[derive(Clone, Debug)]
pub struct Keeping {
    /// Bytes of messages that it retains before it admits no more from outside until there is a checkpoint.
    pub retained_bytes_max: usize,
    /// The actor types whose output is released only once the checkpoint that covers it is durable.
    pub committed: HashSet<TypeId>,
    /// The checkpoint that the first host starts from; 0 is the empty one of a new device.
    pub epoch: u64,
    /// Which device owns each shard.
    pub shards: Arc<Shards>,
}

pub(super) struct Kept {
    pub keeping: Keeping,
    pub pace: Pace,
    pub lanes: Vec<KeptLane>,
    /// A cut whose checkpoint is being made durable.
    pub closing: Option<Closing>,
    pub poison: Poison,
    /// Messages for other devices that the last checkpoint contains without a sequence number. The next one numbers them, except
    /// those for shards in `undecided`.
    pub unnumbered: VecDeque<(Header, Vec<u8>)>,
    /// How many messages of other devices have ever been added to them.
    pub forwarded: u64,
    /// What is for these shards gets its sequence number once it is known which device owns them.
    pub undecided: Undecided,
    /// The last adoption that the device's host has taken over, and the last that a durable checkpoint contains.
    pub adopted: u64,
    pub adopted_durably: u64,
    /// The last adoption that exists.
    pub adoption: u64,
    /// The restored checkpoint contains actors of shards that have moved to another device since.
    pub passed_over: bool,
}

/// Shards that are about to move between other devices, by the id of the move.
#[derive(Default)]
pub(super) struct Undecided(pub Vec<(u64, ShardSet)>);

impl Undecided {
    pub(super) fn has(&self, to: Key) -> bool {
        self.0.iter().any(|(_, shards)| shards.has(to))
    }
}

impl Kept {
    /// Whether there is a message that the next checkpoint numbers.
    pub(super) fn has_unnumbered(&self) -> bool {
        self.unnumbered.iter().any(|(header, _)| !self.undecided.has(header.to().key))
    }

    pub(super) fn bytes(&self) -> usize {
        self.lanes.iter().map(|lane| lane.log.bytes()).sum()
    }

    /// Whether this message is released only once it is covered. That depends on the type that sent it or, for a dead letter, on
    /// the type that did not handle it.
    pub(super) fn holds(&self, header: &Header) -> bool {
        let by = if header.is(Kind::DeadLetter) { header.to() } else { header.from() };
        let mut holds = self.keeping.committed.contains(&by.type_id);
        failpoint!(Failpoint::ReleasesEarly => holds = false);
        holds
    }
}

/// What had been admitted at one moment: what a checkpoint of an earlier cut adds to it. Later messages are no part of it, though it
/// takes a while to collect.
pub struct Noted {
    /// For each lane, the log index of the next message.
    pub(super) ends: Vec<u64>,
    /// Records of how far the lanes from clients had got, and of what waited for room.
    pub(super) clients: Vec<u8>,
    pub(super) waiting: Vec<u8>,
    pub(super) forwarded: u64,
}

/// What a checkpoint covers once it is durable.
pub(super) struct Closing {
    pub epoch: u64,
    /// For each lane of the cut, the log index of the first message that the device had not taken.
    pub marks: Vec<(usize, u64)>,
    /// Output that was held for it, with its lane.
    pub outputs: Vec<(usize, Held)>,
    /// Messages for actors of other devices, each with its lane and its number in the egress ring.
    pub away: Vec<(usize, u64, Away)>,
    /// Messages for other devices that an earlier checkpoint contained without a sequence number.
    pub again: Vec<Away>,
    /// Messages to other devices from shards that are about to leave: they move with the shards.
    pub leaving: Vec<(usize, Held)>,
    /// Messages to undecided shards.
    pub undecided: Vec<(usize, Held)>,
    pub adopted: u64,
}

/// What is retained of one lane.
#[derive(Default)]
pub(super) struct KeptLane {
    pub log: Retained,
    /// The log index of the first message that the present host was given, and that message's number in the ring.
    pub log_base: u64,
    pub ring_base: u64,
    /// Output that waits for the checkpoint that covers it.
    pub held: VecDeque<Held>,
}

impl KeptLane {
    /// Returns the log index of the message with this number in the ingress ring.
    pub(super) fn number(&self, in_ring: u64) -> u64 {
        self.log_base + (in_ring - self.ring_base)
    }
}

/// An output message, and its number in the egress ring.
pub(super) struct Held {
    pub in_ring: u64,
    pub header: Header,
    pub payload: Vec<u8>,
}
