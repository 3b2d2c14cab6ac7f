//! The model that the store is compared with: devices whose state is known at each epoch.

use std::collections::BTreeMap;

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::message::{self, Header};
use ringhold_kernels::checkpoint::{self, Cut, Kind, Record, Stored};
use ringhold_storage::blocks::{Blocks, InMemory};
use ringhold_storage::checkpoints::{About, Checkpoints, Draft, Error, Part, Type};

pub use crate::failing::Random;

pub const RING_PAIRS: u32 = 2;
pub const NAME: &str = "storage.test";
const TYPE: TypeId = TypeId::of(NAME);

/// With these divisors, the model's checkpoints are mostly plain, always packed, and nearly always in runs.
pub const DIVISORS: [usize; 3] = [1, 64, 1 << 15];

/// A device at an epoch: the content of its checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Content {
    pub actors: BTreeMap<u64, Vec<u8>>,
    /// All records other than actors, as they were appended.
    pub others: Vec<(Part, Vec<u8>)>,
}

/// A device that changes from epoch to epoch.
#[derive(Clone, Debug, Default)]
pub struct Device {
    pub epoch: u64,
    pub content: Content,
    /// The changes since the base: a new state, or `None` for a removal.
    changed: BTreeMap<u64, Option<Vec<u8>>>,
}

impl Device {
    /// Advances to the next epoch: changes some actors, removes some, and replaces the messages in flight.
    pub fn step(&mut self, random: &mut Random, actors: usize, state_bytes: usize) {
        self.epoch += 1;
        self.changed.clear();
        for _ in 0..random.below(4) {
            let key = random.below(actors) as u64;
            let mut state = vec![self.epoch as u8; random.below(state_bytes)];
            // A large state must still span several chunks when it is packed.
            if state.len() > 500 && !self.epoch.is_multiple_of(4) {
                Random::new(self.epoch).fill(&mut state);
            }
            let gone = random.below(4) == 0;
            // An actor that does not exist is not removed.
            if gone && !self.content.actors.contains_key(&key) {
                continue;
            }
            self.changed.insert(key, (!gone).then_some(state));
        }
        for (key, state) in &self.changed {
            match state {
                Some(state) => self.content.actors.insert(*key, state.clone()),
                None => self.content.actors.remove(key),
            };
        }
        self.content.others.clear();
        for ring_pair in 0..RING_PAIRS {
            let mut bytes = Vec::new();
            for n in 0..random.below(3) {
                let (header, payload) = message(self.epoch, n as u64);
                checkpoint::push_message(&mut bytes, Kind::Queued, 0, &header, &payload);
            }
            let (header, payload) = message(self.epoch, 9);
            checkpoint::push_timer(&mut bytes, self.epoch * 1_000, &header, &payload);
            checkpoint::push_cut(&mut bytes, &Cut { epoch: self.epoch, ring_pair, ..Cut::default() });
            self.content.others.push((Part::RingPair(ring_pair), bytes));
        }
        let mut bytes = Vec::new();
        checkpoint::push_node(&mut bytes, 7, &self.epoch.to_le_bytes());
        self.content.others.push((Part::Node, bytes));
    }

    /// Writes the device's full state, or only its changes, in pieces of random size.
    pub fn write(&self, draft: &mut Draft, full: bool, random: &mut Random) -> Result<(), Error> {
        let whole: BTreeMap<u64, Option<Vec<u8>>>;
        let actors = if full {
            whole = self.content.actors.iter().map(|(key, state)| (*key, Some(state.clone()))).collect();
            &whole
        } else {
            &self.changed
        };
        let mut ring_pairs = vec![Vec::new(); RING_PAIRS as usize];
        for (key, state) in actors {
            let (ring_pair, id) = (&mut ring_pairs[*key as usize % RING_PAIRS as usize], ActorId::new(TYPE, Key(*key)));
            match state {
                Some(state) => {
                    checkpoint::push_actor(ring_pair, id, *key, 0, state.len()).copy_from_slice(state);
                }
                None => checkpoint::push_removed(ring_pair, id),
            }
        }
        let ring_pairs =
            ring_pairs.into_iter().enumerate().map(|(ring_pair, bytes)| (Part::RingPair(ring_pair as u32), bytes));
        for (part, mut bytes) in ring_pairs.chain(self.content.others.iter().cloned()) {
            while !bytes.is_empty() {
                let rest = bytes.split_off((1 + random.below(5_000)).min(bytes.len()));
                draft.append(part, &bytes)?;
                bytes = rest;
            }
        }
        Ok(())
    }
}

fn message(epoch: u64, n: u64) -> (Header, Vec<u8>) {
    let to = ActorId::new(TYPE, Key(n));
    let payload = vec![epoch as u8; n as usize];
    (Header::new(message::Kind::Tell, to, to, payload.len(), Hlc(epoch)), payload)
}

pub fn about(epoch: u64) -> About {
    let kept = Type { name: NAME.into(), type_id: TYPE, layout_hash: 17, state_bytes: 8, actors: 0, messages: 0 };
    About { at_us: epoch * 1_000, ring_pairs: RING_PAIRS, types: vec![kept], node: epoch.to_le_bytes().to_vec() }
}

/// Returns all keys of a disk, in order.
pub fn keys(disk: &InMemory) -> Vec<Vec<u8>> {
    let next = |key: &Vec<u8>| disk.first_from(&[key, &[0][..]].concat()).unwrap();
    std::iter::successors(disk.first_from(&[]).unwrap(), next).collect()
}

/// Reads the content of a checkpoint from the store.
pub fn read(checkpoints: &Checkpoints, device: &str, epoch: u64) -> Result<Content, Error> {
    let mut content = Content::default();
    checkpoints.visit(device, epoch, |part, record, bytes| {
        match record {
            Record::Actor { id, state: Stored::Plain(state), .. } => {
                let twice = content.actors.insert(id.key.0, state.to_vec());
                assert!(twice.is_none() && content.others.is_empty(), "each actor once, and before everything else");
            }
            _ => match content.others.last_mut() {
                Some((last, so_far)) if *last == part => so_far.extend(bytes),
                _ => content.others.push((part, bytes.to_vec())),
            },
        }
        Ok::<_, Error>(())
    })?;
    content.others.sort_by_key(|(part, _)| *part);
    Ok(content)
}
