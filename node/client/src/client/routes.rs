//! Routes actors to a client's links, and redistributes the links' messages when shards move.
//!
//! A client numbers its messages across all nodes, and each link carries its node's messages in that order. When shards
//! move, their retained messages are merged by number into the new owner's link. That link starts a new session,
//! because a lane's numbers must increase. A link that only loses messages continues unchanged.
//!
//! This module uses no clock and no socket.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringhold_actor::id::Key;
use ringhold_actor::id::{SHARDS, shard_of};
use ringhold_actor::message::Kind;
use ringhold_wire::frame::{ClientMessage, FrameBuffer, Spare, client_messages};
use ringhold_wire::idempotency::Trailer;
use ringhold_wire::wire::Owners;

use super::retained::{Retained, Written};

/// The size of a buffer, in bytes, at which the next one begins when retained messages are written into new buffers.
const BUFFER_BYTES: usize = 256 << 10;

/// Which link leads to which node. Links are numbered from 0.
pub(super) struct Routes {
    /// See [`Owners::version`].
    version: u64,
    /// Indexed by link.
    nodes: Vec<Node>,
    /// Indexed by shard.
    links: Box<[u16; SHARDS]>,
}

/// A node that a link leads to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Node {
    /// The node's number in the cluster; 0 until it is known.
    pub number: u32,
    /// The node's address, as the cluster reports it.
    pub address: Option<String>,
}

/// The changes that a new table has made to the routes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RouteChange {
    /// The shards' links before.
    before: Box<[u16; SHARDS]>,
}

impl RouteChange {
    /// Returns whether this shard used another link before.
    pub fn has_moved(&self, routes: &Routes, shard: u16) -> bool {
        self.before[usize::from(shard)] != routes.links[usize::from(shard)]
    }
}

impl Routes {
    /// Returns the version of the current table: see [`Owners::version`].
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Creates routes with one link, which leads to the node of this number for every shard.
    pub fn new(number: u32) -> Routes {
        let links = vec![0; SHARDS].try_into().expect("one for each shard");
        Routes { version: 0, nodes: vec![Node { number, address: None }], links }
    }

    #[inline(always)]
    pub fn of(&self, to: Key) -> usize {
        self.of_shard(shard_of(to) as u16)
    }

    #[inline(always)]
    pub fn of_shard(&self, shard: u16) -> usize {
        usize::from(self.links[usize::from(shard)])
    }

    /// Returns the links that lead to any shard, in order.
    pub fn owners(&self) -> impl Iterator<Item = usize> + use<> {
        let mut owns = vec![false; self.nodes.len()];
        for link in self.links.iter() {
            owns[usize::from(*link)] = true;
        }
        (0..).zip(owns).filter_map(|(link, owns)| owns.then_some(link))
    }

    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Applies a table of shard owners if it is newer. New nodes get the next link numbers; a shard without an owner
    /// keeps its link.
    pub fn learn(&mut self, owners: &Owners) -> Option<RouteChange> {
        if owners.version <= self.version {
            return None;
        }
        self.version = owners.version;
        for (number, address) in &owners.nodes {
            match self.link_to(*number) {
                Some(link) => self.nodes[link].address = Some(address.clone()),
                None => self.nodes.push(Node { number: *number, address: Some(address.clone()) }),
            }
        }
        let before = self.links.clone();
        for (shard, number) in owners.of_shards().take(SHARDS).enumerate() {
            if let Some(link) = self.link_to(number) {
                self.links[shard] = link as u16;
            }
        }
        Some(RouteChange { before })
    }

    fn link_to(&self, number: u32) -> Option<usize> {
        self.nodes.iter().position(|node| node.number == number && number != 0)
    }

    /// Forgets all nodes but the one at this link, which belongs to another cluster, and routes everything to it.
    pub fn restart_link(&mut self, link: usize, number: u32) -> RouteChange {
        self.version = 0;
        self.nodes.iter_mut().for_each(|node| *node = Node::default());
        self.nodes[link].number = number;
        let links = vec![link as u16; SHARDS].try_into().expect("one for each shard");
        RouteChange { before: std::mem::replace(&mut self.links, links) }
    }
}

/// The messages that wait to be written on a link.
#[derive(Default)]
pub(super) struct Unsent {
    pub frames: FrameBuffer,
    /// The number of the first message in them.
    pub first: u64,
    /// The number of tells among them.
    pub tells: u64,
    /// The caller has decided for some of the messages whether they are traced.
    pub decides: bool,
    /// The last tell and the last ask ever queued on this link.
    pub last_tell: u64,
    pub last_ask: u64,
}

impl Unsent {
    /// Returns the number of the last message ever queued on this link.
    pub fn last(&self) -> u64 {
        self.last_tell.max(self.last_ask)
    }

    /// Returns the messages as complete frames, with their numbers.
    pub fn sealed(&mut self) -> &[u8] {
        self.frames.seal(0, 0);
        self.frames.bytes()
    }
}

/// The messages of a link.
pub(super) struct LinkMessages<'a> {
    pub retained: &'a mut Retained,
    pub unsent: &'a mut Unsent,
}

/// A message taken out of its frame.
type Taken = (ClientMessage, Vec<u8>);

/// Returns the messages of a buffer that the routes assign to another link.
fn strays(bytes: &[u8], link: usize, routes: &Routes) -> impl Iterator<Item = Taken> {
    let stray = client_messages(bytes).filter(move |(message, _)| routes.of(message.to.key) != link);
    stray.map(|(message, payload)| (message, payload.to_vec()))
}

/// Returns the other messages of a buffer.
fn own<'a>(bytes: &'a [u8], link: usize, routes: &Routes) -> impl Iterator<Item = (ClientMessage, &'a [u8])> {
    client_messages(bytes).filter(move |(message, _)| routes.of(message.to.key) == link)
}

fn borrowed(taken: &[Taken]) -> impl Iterator<Item = (ClientMessage, &[u8])> {
    taken.iter().map(|(message, payload)| (*message, &payload[..]))
}

/// Whether a message counts among the tells whose loss is reported. A keyed tell does, although it is answered.
fn is_tell(message: &ClientMessage, payload: &[u8]) -> bool {
    let keyed = || Trailer::split(payload).is_some_and(|(_, trailer)| trailer.kind == Kind::Tell);
    message.kind.is_one_way() || message.kind == Kind::Keyed && keyed()
}

/// Writes messages as frames into new buffers.
fn write<'a>(messages: impl Iterator<Item = (ClientMessage, &'a [u8])>) -> Vec<Written> {
    let spare = Spare::default();
    let mut buffers = Vec::new();
    let mut buffer = FrameBuffer::default();
    let (mut first, mut end, mut tells) = (0, 0, 0);
    let mut close = |buffer: &mut FrameBuffer, first: u64, end: u64, tells: u64| {
        if !buffer.is_empty() {
            buffer.seal(0, 0);
            let frames: Bytes = std::mem::take(buffer).into_bytes(&spare);
            buffers.push(Written { before: first - 1, end, tells, frames });
        }
    };
    for (message, payload) in messages {
        if buffer.is_empty() {
            (first, tells) = (message.number, 0);
        }
        buffer.push_packed(&message, |to| to.copy_from_slice(payload));
        tells += u64::from(is_tell(&message, payload));
        end = message.number;
        if buffer.len() >= BUFFER_BYTES {
            close(&mut buffer, first, end, tells);
        }
    }
    close(&mut buffer, first, end, tells);
    buffers
}

/// Returns the written messages of a link that the current routes assign to another link.
pub(super) fn strays_of(retained: &Retained, link: usize, routes: &Routes) -> Vec<Written> {
    let strays: Vec<Taken> = retained.buffers().flat_map(|written| strays(&written.frames, link, routes)).collect();
    write(borrowed(&strays))
}

/// Redistributes the links' messages by the current routes. Returns the links that must start a new session: all that
/// receive messages, and all in `restarted`.
pub(super) fn deal_out(links: &mut [LinkMessages<'_>], routes: &Routes, restarted: BTreeSet<usize>) -> BTreeSet<usize> {
    let mut moving: Vec<Vec<Taken>> = links.iter().map(|_| Vec::new()).collect();
    for (link, kept) in links.iter_mut().enumerate() {
        kept.retained.withdraw_refused();
        let mut away = Vec::new();
        kept.retained.buffers().for_each(|written| away.extend(strays(&written.frames, link, routes)));
        away.extend(strays(kept.unsent.sealed(), link, routes));
        if !away.is_empty() {
            leave(link, kept, routes);
        }
        away.into_iter().for_each(|message| moving[routes.of(message.0.to.key)].push(message));
    }
    let mut begin = restarted;
    for (link, arriving) in moving.into_iter().enumerate() {
        if !arriving.is_empty() {
            begin.insert(link);
        }
        if begin.contains(&link) {
            arrive(&mut links[link], arriving);
        }
    }
    begin
}

/// Removes the messages that belong to other links.
fn leave(link: usize, LinkMessages { retained, unsent }: &mut LinkMessages<'_>, routes: &Routes) {
    let mut left = Vec::new();
    for written in retained.buffers() {
        let Written { before, end, tells, ref frames } = *written;
        if strays(frames, link, routes).next().is_none() {
            left.push(Written { before, end, tells, frames: frames.clone() });
            continue;
        }
        left.extend(write(own(frames, link, routes)));
    }
    retained.leave(left);
    let mut frames = FrameBuffer::default();
    let (mut first, mut tells) = (0, 0);
    for (message, payload) in own(unsent.sealed(), link, routes) {
        first = if frames.is_empty() { message.number } else { first };
        tells += u64::from(is_tell(&message, payload));
        frames.push_packed(&message, |to| to.copy_from_slice(payload));
    }
    (unsent.frames, unsent.first, unsent.tells) = (frames, first, tells);
    note_last(retained, unsent);
}

/// Merges arriving messages into a link, whose new session will carry them all.
fn arrive(LinkMessages { retained, unsent }: &mut LinkMessages<'_>, arriving: Vec<Taken>) {
    let buffers: Vec<Bytes> = retained.again();
    let unsent_frames = Bytes::copy_from_slice(unsent.sealed());
    let mut all: Vec<(ClientMessage, &[u8])> =
        buffers.iter().chain([&unsent_frames]).flat_map(|frames| client_messages(frames)).collect();
    all.extend(borrowed(&arriving));
    all.sort_by_key(|(message, _)| message.number);
    retained.restart(write(all.into_iter()));
    unsent.frames.clear();
    unsent.tells = 0;
    note_last(retained, unsent);
}

/// Finds the last tell and the last ask among the messages of a link.
fn note_last(retained: &Retained, unsent: &mut Unsent) {
    let (mut last_tell, mut last_ask) = (0, 0);
    let buffers = retained.again();
    let kept = buffers.iter().flat_map(|frames| client_messages(frames));
    let unsent_frames = Bytes::copy_from_slice(unsent.sealed());
    for (message, _) in kept.chain(client_messages(&unsent_frames)) {
        match message.kind {
            kind if kind.is_one_way() => last_tell = message.number,
            _ => last_ask = message.number,
        }
    }
    (unsent.last_tell, unsent.last_ask) = (last_tell, last_ask);
}

#[cfg(test)]
mod tests {
    use ringhold_actor::hlc::Hlc;
    use ringhold_actor::id::{ActorId, TypeId};

    use super::*;

    fn owners(version: u64, nodes: &[u32], node_of: impl Fn(usize) -> u32) -> Owners {
        let nodes = nodes.iter().map(|number| (*number, format!("node{number}:1"))).collect();
        Owners { version, nodes, shards: Owners::runs((0..SHARDS).map(node_of)) }
    }

    /// Returns a key of this shard.
    fn key(shard: usize) -> Key {
        (0..).map(Key).find(|key| shard_of(*key) == shard).unwrap()
    }

    fn message(number: u64, shard: usize, kind: Kind) -> ClientMessage {
        ClientMessage { number, heard: Hlc(0), to: ActorId::new(TypeId(7), key(shard)).into(), len: 8, kind }
    }

    fn numbers(frames: &[u8]) -> Vec<u64> {
        client_messages(frames).map(|(message, _)| message.number).collect()
    }

    /// A client without sockets: the messages of its links.
    struct Links(Vec<(Retained, Unsent)>);

    impl Links {
        fn new(count: usize) -> Links {
            Links((0..count).map(|_| Default::default()).collect())
        }

        fn push(&mut self, link: usize, number: u64, shard: usize, kind: Kind) {
            let unsent = &mut self.0[link].1;
            if unsent.frames.is_empty() {
                unsent.first = number;
            }
            unsent.frames.push_packed(&message(number, shard, kind), |to| to.copy_from_slice(&number.to_le_bytes()));
            match kind {
                Kind::Tell => (unsent.tells, unsent.last_tell) = (unsent.tells + 1, number),
                _ => unsent.last_ask = number,
            }
        }

        /// Writes the unsent messages of a link.
        fn write(&mut self, link: usize) {
            let (retained, unsent) = &mut self.0[link];
            let frames = Bytes::copy_from_slice(unsent.sealed());
            let (before, end, tells) = (unsent.first - 1, unsent.last(), unsent.tells);
            retained.push(Written { before, end, tells, frames });
            (unsent.frames, unsent.tells) = (FrameBuffer::default(), 0);
        }

        fn deal(&mut self, routes: &Routes, restarted: BTreeSet<usize>) -> Vec<usize> {
            let mut kept: Vec<_> =
                self.0.iter_mut().map(|(retained, unsent)| LinkMessages { retained, unsent }).collect();
            deal_out(&mut kept, routes, restarted).into_iter().collect()
        }

        /// Returns the numbers of a link's written messages, and of its unsent ones.
        fn numbers(&mut self, link: usize) -> (Vec<u64>, Vec<u64>) {
            let (retained, unsent) = &mut self.0[link];
            let kept = retained.again().iter().flat_map(|frames| numbers(frames)).collect();
            (kept, numbers(unsent.sealed()))
        }
    }

    #[test]
    fn a_keyed_tell_still_counts_as_a_tell_after_a_move() {
        for (kind, tells) in [(Kind::Tell, 1), (Kind::Ask, 0)] {
            let mut payload = Vec::new();
            Trailer { key: b"a key!", kind }.append(&mut payload);
            assert_eq!(write([(message(1, 0, Kind::Keyed), &payload[..])].into_iter())[0].tells, tells);
        }
    }

    #[test]
    fn a_table_is_believed_when_it_is_newer() {
        let mut routes = Routes::new(5);
        assert_eq!(routes.learn(&Owners::default()), None, "a node by itself has none");
        let halves = |shard: usize| if shard < SHARDS / 2 { 5 } else { 9 };
        let learnt = routes.learn(&owners(3, &[5, 9], halves)).unwrap();
        assert_eq!((routes.of_shard(0), routes.of_shard(SHARDS as u16 - 1)), (0, 1));
        assert!(!learnt.has_moved(&routes, 0) && learnt.has_moved(&routes, SHARDS as u16 - 1));
        assert_eq!(routes.nodes()[1], Node { number: 9, address: Some("node9:1".into()) });
        assert_eq!(routes.learn(&owners(2, &[5], |_| 5)), None);
        assert_eq!(routes.learn(&owners(3, &[5], |_| 5)), None);
        // Another node, and shards without an owner.
        routes.learn(&owners(4, &[9, 7], |shard| if shard == 0 { 7 } else { 0 })).unwrap();
        assert_eq!((routes.of_shard(0), routes.of_shard(1), routes.of_shard(SHARDS as u16 - 1)), (2, 0, 1));
        routes.restart_link(1, 4);
        assert_eq!((routes.of_shard(0), routes.nodes()[0].number, routes.nodes()[1].number), (1, 0, 4));
        assert!(routes.learn(&owners(1, &[4], |_| 4)).is_some(), "it is another cluster's");
    }

    #[test]
    fn what_has_moved_is_sorted_in_and_the_others_go_on() {
        let mut routes = Routes::new(1);
        routes.learn(&owners(1, &[1, 2, 3], |shard| shard as u32 % 3 + 1)).unwrap();
        let mut links = Links::new(3);
        // Shard 0 belongs to node 1 at first, and then to node 2.
        for (number, shard) in [(1, 0), (2, 1), (3, 3), (4, 0), (5, 2), (6, 4)] {
            links.push(shard % 3, number, shard, Kind::Tell);
        }
        (0..3).for_each(|link| links.write(link));
        for (number, shard, kind) in [(7, 0, Kind::Ask), (8, 3, Kind::Ask), (9, 1, Kind::Tell), (10, 0, Kind::Tell)] {
            links.push(shard % 3, number, shard, kind);
        }
        links.0.iter_mut().for_each(|(retained, _)| _ = retained.confirm(6));
        routes.learn(&owners(2, &[1, 2, 3], |shard| if shard == 0 { 2 } else { shard as u32 % 3 + 1 })).unwrap();
        assert_eq!(links.deal(&routes, BTreeSet::new()), [1], "a link starts a new session for earlier messages");
        assert_eq!(links.numbers(0), (vec![3], vec![8]));
        assert_eq!(links.numbers(1), (vec![1, 2, 4, 6, 7, 9, 10], vec![]));
        assert_eq!(links.numbers(2), (vec![5], vec![]));
        let (retained, unsent) = &links.0[1];
        assert_eq!((retained.first(), retained.written(), retained.confirmed(), retained.generation()), (1, 10, 0, 1));
        assert_eq!((unsent.last_tell, unsent.last_ask, retained.unflushed_tells(retained.buffers(), 0)), (10, 7, 6));
        let (retained, unsent) = &links.0[0];
        assert_eq!((retained.generation(), retained.confirmed()), (0, 6));
        assert_eq!((unsent.first, unsent.tells, unsent.last_tell, unsent.last_ask), (8, 0, 3, 8));
        // The node's durable marks still apply.
        assert!(links.0[0].0.cover(4) && links.0[0].0.is_empty());
        assert_eq!(links.0[1].0.has(&[4, 5, 7, 11].into()), [4, 7].into());
        assert!(links.deal(&routes, BTreeSet::new()).is_empty(), "nothing has moved since");
        assert_eq!(links.deal(&routes, [2].into()), [2], "asks alone may require a new session");
        assert_eq!(links.numbers(2), (vec![5], vec![]));
    }

    #[test]
    fn whatever_moves_all_is_kept_once_and_in_order() {
        let mut random = ringhold_actor::trial::Random(1);
        let mut draw = |below| random.below(below);
        const SHARDS_USED: usize = 16;
        let mut routes = Routes::new(1);
        let mut links = Links::new(4);
        let mut owner = [1u32; SHARDS_USED];
        let mut sent: Vec<(u64, usize)> = Vec::new();
        for version in 1..200u64 {
            for _ in 0..draw(40) {
                // The numbers' low halves wrap around on the way.
                let number = sent.last().map_or(u64::from(u32::MAX) - 900, |(last, _)| last + 1);
                let shard = draw(SHARDS_USED as u64) as usize;
                let kind = if draw(3) == 0 { Kind::Ask } else { Kind::Tell };
                links.push(routes.of_shard(shard as u16), number, shard, kind);
                sent.push((number, shard));
            }
            for link in 0..4 {
                if draw(2) == 0 && !links.0[link].1.frames.is_empty() {
                    links.write(link);
                }
            }
            for _ in 0..draw(3) {
                owner[draw(SHARDS_USED as u64) as usize] = draw(4) as u32 + 1;
            }
            let table = owners(version, &[1, 2, 3, 4], |shard| owner.get(shard).copied().unwrap_or(1));
            routes.learn(&table).unwrap();
            links.deal(&routes, BTreeSet::new());
            let mut found = Vec::new();
            for link in 0..4 {
                let (kept, unsent) = links.numbers(link);
                let all: Vec<u64> = kept.into_iter().chain(unsent).collect();
                assert!(all.is_sorted_by(|a, b| a < b), "a lane's numbers grow: {all:?}");
                found.extend(all.into_iter().map(|number| (number, link)));
            }
            found.sort_unstable();
            let expected = sent.iter().map(|(number, shard)| (*number, routes.of_shard(*shard as u16)));
            assert!(found.into_iter().eq(expected), "version {version}");
        }
    }
}
