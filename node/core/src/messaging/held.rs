//! Messages that wait at a node while shards move: see [`crate::migration`].

use std::collections::BTreeSet;

use parking_lot::Mutex;
use ringhold_actor::id::Key;
use ringhold_actor::message::Header;
use ringhold_cluster::peers::lane::Envelope;
use ringhold_cluster::state::DeviceNumber;

use super::arrivals::Arrivals;
use crate::membership::shards::ShardSet;

const HELD_BYTES_MAX: usize = 64 << 20;

/// A node's state for the moves that another node leads.
#[derive(Default)]
pub(crate) struct MovingShards {
    /// The held messages for the moving shards.
    pub held: Mutex<HeldMessages>,
    /// The shards that a local device is about to receive.
    pub arriving: Arrivals,
    /// The moves for which this node's devices number no messages, by id. Includes moves that this node leads. Locked before any
    /// dispatcher.
    pub undecided: Mutex<Vec<(u64, ShardSet)>>,
}

impl MovingShards {
    /// Adds an undecided move, unless another one includes any of its shards. Returns whether it was added.
    pub fn begin_undecided(&self, id: u64, shards: &ShardSet) -> bool {
        let mut undecided = self.undecided.lock();
        let is_alone = undecided.iter().all(|(_, other)| other.and(shards).is_empty());
        if is_alone {
            undecided.push((id, shards.clone()));
        }
        is_alone
    }

    /// Returns whether so many messages are held that clients must wait, as they do for a crowded lane.
    pub fn is_crowded(&self) -> bool {
        self.held.lock().bytes > HELD_BYTES_MAX
    }

    /// Returns whether shards are about to move between this node and others, or messages are held for such shards.
    pub fn is_under_way(&self) -> bool {
        !self.held.lock().is_empty() || !self.arriving.is_empty()
    }
}

/// A message from this node's actors, or in transit.
type Held = (Envelope, Header, Vec<u8>);

/// Messages that wait until it is known which device owns their shards.
#[derive(Default)]
pub(crate) struct HeldMessages {
    /// The moves that the messages wait for, by id.
    moves: Vec<(u64, ShardSet)>,
    /// The held messages, in order of arrival.
    messages: Vec<Held>,
    /// Roughly their memory.
    bytes: usize,
    /// The (sender, receiver) device pairs for which a numbered message is held.
    numbered: BTreeSet<(DeviceNumber, DeviceNumber)>,
}

impl HeldMessages {
    /// Holds messages for these shards from now on, until [`HeldMessages::release`].
    pub fn begin(&mut self, id: u64, shards: ShardSet) {
        self.moves.push((id, shards));
    }

    pub fn is_empty(&self) -> bool {
        self.moves.is_empty()
    }

    /// Returns whether a message for this key must be held, regardless of earlier messages.
    pub fn waits(&self, to: Key) -> bool {
        self.moves.iter().any(|(_, shards)| shards.has(to))
    }

    /// Holds a message if it is for a moving shard, or is numbered after a held message. A device that accepted the
    /// later number first would drop the earlier message as a duplicate. Returns whether the message is held.
    pub fn takes(&mut self, envelope: &Envelope, header: &Header, payload: &[u8]) -> bool {
        if self.moves.is_empty() {
            return false;
        }
        let pair = envelope.numbered.map(|numbered| (numbered.from, numbered.to));
        let holds = self.waits(header.to().key) || pair.is_some_and(|pair| self.numbered.contains(&pair));
        if holds {
            self.numbered.extend(pair);
            self.bytes += size_of::<Held>() + payload.len();
            self.messages.push((*envelope, *header, payload.to_vec()));
        }
        holds
    }

    /// Removes and returns the messages that the actors of these shards have sent, because they move with the shards.
    pub fn take_from(&mut self, shards: &ShardSet) -> Vec<(Header, Vec<u8>)> {
        let is_theirs = |(envelope, header, _): &Held| envelope.numbered.is_none() && shards.has(header.from().key);
        let theirs = self.messages.extract_if(.., |held| is_theirs(held));
        theirs.map(|(_, header, payload)| (header, payload)).collect()
    }

    /// Stops holding messages for a move. Returns the messages that no other move holds back.
    pub fn release(&mut self, id: u64) -> Vec<Held> {
        self.moves.retain(|(other, _)| *other != id);
        self.numbered.clear();
        self.bytes = 0;
        let mut released = std::mem::take(&mut self.messages);
        released.retain(|(envelope, header, payload)| !self.takes(envelope, header, payload));
        released
    }
}

#[cfg(test)]
mod tests {
    use ringhold_actor::hlc::Hlc;
    use ringhold_actor::id::{ActorId, TypeId};
    use ringhold_actor::message::Kind;
    use ringhold_actor::outbox::shard_of;
    use ringhold_cluster::peers::lane::Numbered;

    use super::*;

    #[test]
    fn a_shard_is_in_one_undecided_move_at_most() {
        let moving = MovingShards::default();
        let begins = |id, shards: [usize; 2]| moving.begin_undecided(id, &shards.into_iter().collect());
        assert!(begins(1, [0, 1]) && begins(2, [2, 3]) && !begins(3, [3, 4]));
        moving.undecided.lock().retain(|(id, _)| *id != 2);
        assert!(begins(3, [3, 4]));
    }

    #[test]
    fn what_is_numbered_behind_a_held_message_waits_for_every_move_that_it_waits_for() {
        let keys: Vec<Key> = (0..3).map(Key).collect();
        let set = |key: Key| -> ShardSet { [shard_of(key)].into_iter().collect() };
        let message = |key, number| {
            let numbered = Some(Numbered { from: 1, to: 2, number });
            let to = ActorId::new(TypeId(1), key);
            let header = Header::new(Kind::Tell, to, ActorId::default(), 0, Hlc(number));
            (Envelope { numbered, ..Envelope::default() }, header)
        };
        let mut held = HeldMessages::default();
        held.begin(7, set(keys[0]));
        held.begin(8, set(keys[1]));
        let mut take = |key, number| {
            let (envelope, header) = message(key, number);
            held.takes(&envelope, &header, &[])
        };
        assert!(!take(keys[2], 1), "nothing is held before it");
        assert!(take(keys[0], 2) && take(keys[2], 3) && take(keys[1], 4) && take(keys[0], 5));
        let numbers = |released: Vec<Held>| released.iter().map(|(_, header, _)| header.hlc).collect::<Vec<_>>();
        assert_eq!(numbers(held.release(7)), [2, 3], "those behind the fourth wait with it");
        assert_eq!(numbers(held.release(8)), [4, 5]);
        assert!(held.is_empty());
    }
}
