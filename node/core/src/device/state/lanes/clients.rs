//! Lanes from clients: deduplicates the messages that clients resend, and retains replies until clients have read them.

mod records;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ringhold_actor::id::Key;
use ringhold_actor::message::Header;
use ringhold_actor::outbox::shard_of;
use ringhold_cluster::failpoint;
use ringhold_wire::frame::{session_and_number, whole_number};
use ringhold_wire::sequence_map::SequenceMap;
use ringhold_wire::wire;
use smallvec::SmallVec;

use super::Mark;
use super::by_client::ByClient;
use crate::membership::shards::ShardSet;
use crate::runtime::failpoint::Failpoint;
use records::{Recording, Unrecorded};

/// The maximum number of replies retained for one client, which equals its limit on outstanding asks. A client reads
/// replies in the order in which they were produced, so all its unread replies are among the retained ones.
const ANSWERS_MAX: usize = wire::ASKS_MAX as usize;
/// The maximum size of one client's retained replies. Beyond this size, the oldest reply is dropped. A client that
/// loses its connection before reading that reply is told that the reply was dropped. Plain replies never reach it. Asks
/// for packed ones wait while a client is behind with reading, so only a burst of deferred replies can.
const ANSWER_BYTES_MAX: usize = 64 << 20;
const _: () = assert!(ANSWERS_MAX * ringhold_actor::message::PLAIN_BYTES_MAX <= ANSWER_BYTES_MAX);

/// The payload of a reply. A typical one needs no allocation.
pub type Payload = SmallVec<[u8; 16]>;

/// A client, as recorded in a device's checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Client {
    /// The session number, which the client's messages carry.
    pub number: u32,
    pub id: [u8; 16],
    pub born: u64,
    /// The wall time at which the client was last heard from.
    pub seen_us: u64,
}

/// Whether a message has been received before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seen {
    New,
    Before,
    /// The message arrived on a connection that has since been replaced, and will be resent on the new connection.
    Elsewhere,
}

/// A device's lanes from all clients.
#[derive(Default)]
pub struct ClientLanes {
    lanes: ByClient,
    /// The creation time of the newest client that has been forgotten.
    forgotten: u64,
    /// Increases with every change that a checkpoint should contain.
    moved: u64,
    recording: Recording,
}

/// The lane from one client.
///
/// A client's messages arrive in order, so while a node keeps running, one mark would suffice for all its devices:
/// every message at or below the largest of their marks has arrived. After a crash of the node, each device returns to
/// its own checkpoint, so a resent message number may be above one device's mark and below another's. A shard that
/// moves before the resending is over takes its mark along. The marks are merged again at the first message that is
/// above all of them, because all earlier messages have arrived by then.
///
/// The merge must wait longer for shards that came from other nodes, or that start here with their device. A client
/// sends to two nodes on two connections, and may know that one shard is here but not that another is. Messages arrive
/// in order again only on a connection that the client opens after all these shards are here.
pub(super) struct ClientLane {
    client: Client,
    /// The mark shared by all shards that have no separate mark.
    mark: Mark,
    /// Shards with separate marks that have accepted no message since they arrived, grouped by mark. All messages that
    /// they accepted earlier are durable.
    apart: BTreeMap<u64, ShardSet>,
    /// Shards with separate marks that have accepted a message since they arrived, by shard number.
    alone: BTreeMap<u16, Mark>,
    /// The last connection that existed when one of these shards arrived from another node, or with a device that
    /// started here.
    after: u64,
    /// The number of the last message accepted here.
    newest: u64,
    /// The number of the client's current connection.
    connection: u64,
    /// The last message that arrived on the current connection. Replies to later messages are retained but not sent
    /// until the client has resent those messages.
    heard: u64,
    /// The last message of this client that the checkpoint in progress covers.
    noted: Option<u64>,
    /// Asks after `heard` that wait for their replies and will not be resent: another node accepted them, and their
    /// shards have since moved.
    awaited: BTreeSet<u64>,
    /// The retained replies by the numbers of their asks, and the order in which they were produced.
    answers: SequenceMap<(Header, Payload)>,
    given: VecDeque<u64>,
    answer_bytes: usize,
    unrecorded: Unrecorded,
}

impl ClientLane {
    fn new(client: Client, mark: Mark) -> ClientLane {
        ClientLane {
            client,
            mark,
            apart: BTreeMap::new(),
            alone: BTreeMap::new(),
            after: 0,
            newest: mark.taken,
            connection: 0,
            heard: 0,
            noted: None,
            awaited: BTreeSet::new(),
            answers: SequenceMap::default(),
            given: VecDeque::new(),
            answer_bytes: 0,
            unrecorded: Unrecorded::default(),
        }
    }

    /// Returns the marks that may not be durable yet.
    fn marks(&self) -> impl Iterator<Item = &Mark> {
        std::iter::once(&self.mark).chain(self.alone.values())
    }

    fn marks_mut(&mut self) -> impl Iterator<Item = &mut Mark> {
        std::iter::once(&mut self.mark).chain(self.alone.values_mut())
    }

    /// Returns the number of the last message that a shard has accepted.
    fn taken(&self, shard: usize) -> u64 {
        if self.is_one() {
            return self.mark.taken;
        }
        if let Some(mark) = self.alone.get(&(shard as u16)) {
            return mark.taken;
        }
        let apart = self.apart.iter().find(|(_, shards)| shards.contains(shard));
        apart.map_or(self.mark.taken, |(taken, _)| *taken)
    }

    /// Returns whether all shards share one mark.
    fn is_one(&self) -> bool {
        self.apart.is_empty() && self.alone.is_empty()
    }

    fn take(&mut self, number: u64, shard: usize) {
        if !self.is_one() && number > self.newest && self.after < self.connection {
            self.catch_up();
        }
        self.newest = self.newest.max(number);
        if self.is_one() {
            self.mark.takes(number);
            return;
        }
        let apart = self.apart.iter().find(|(_, shards)| shards.contains(shard)).map(|(taken, _)| *taken);
        if let Some(taken) = apart {
            let shards = self.apart.remove(&taken).expect("it was just found");
            failpoint!(Failpoint::SharesMarks => {
                self.apart.insert(number, shards);
                return
            });
            let others = shards.without(&[shard].into_iter().collect());
            if !others.is_empty() {
                self.apart.insert(taken, others);
            }
            self.alone.insert(shard as u16, Mark::durable(taken));
        }
        self.alone.get_mut(&(shard as u16)).unwrap_or(&mut self.mark).takes(number);
    }

    /// Merges all marks into one, because all messages up to the newest have arrived. The merged mark covers only the
    /// messages that every mark covered.
    fn catch_up(&mut self) {
        let covered = self.marks().map(|mark| mark.covered).chain(self.apart.keys().copied()).min();
        self.mark = Mark { taken: self.newest, covered: covered.expect("there is one at least"), closing: None };
        self.apart.clear();
        self.alone.clear();
        self.after = 0;
    }

    /// Gives these shards a separate mark, `taken`. All messages up to that mark must be in a durable checkpoint.
    /// `after` is the client's connection when the shards arrived, or 0 if their messages are in order regardless.
    fn set_apart(&mut self, shards: ShardSet, taken: u64, after: u64) {
        self.let_go_of(&shards);
        self.newest = self.newest.max(taken);
        if shards.is_empty() || (taken == self.mark.taken && after == 0) {
            return;
        }
        self.after = self.after.max(after);
        let others = self.apart.remove(&taken);
        self.apart.insert(taken, others.map_or_else(|| shards.clone(), |others| others.or(&shards)));
    }

    fn let_go_of(&mut self, shards: &ShardSet) {
        self.apart.values_mut().for_each(|apart| *apart = apart.without(shards));
        self.apart.retain(|_, apart| !apart.is_empty());
        self.alone.retain(|shard, _| !shards.contains(usize::from(*shard)));
    }

    /// Returns the separate marks, each with its shards.
    fn each_apart(&self) -> impl Iterator<Item = (ShardSet, u64)> {
        let alone = self.alone.iter().map(|(shard, mark)| ([usize::from(*shard)].into_iter().collect(), mark.taken));
        self.apart.iter().map(|(taken, shards)| (shards.clone(), *taken)).chain(alone)
    }

    /// Returns the marks of these shards, each with the arguments of [`ClientLane::set_apart`].
    fn marks_of(&self, shards: &ShardSet) -> Vec<(ShardSet, u64, u64)> {
        let mut rest = shards.clone();
        let mut marks = Vec::new();
        for (apart, taken) in self.each_apart() {
            let found = rest.and(&apart);
            rest = rest.without(&found);
            marks.push((found, taken, self.after));
        }
        marks.push((rest, self.mark.taken, 0));
        marks.retain(|(shards, ..)| !shards.is_empty());
        marks
    }

    fn keep(&mut self, number: u64, header: &Header, payload: &[u8]) {
        self.answer_bytes += payload.len();
        match self.answers.insert(number, (*header, Payload::from_slice(payload))) {
            Some((_, before)) => {
                self.answer_bytes -= before.len();
                self.unrecorded.given = self.given.len();
            }
            None => {
                self.given.push_back(number);
                self.unrecorded.given += 1;
            }
        }
        while self.answers.len() > ANSWERS_MAX || self.answer_bytes > ANSWER_BYTES_MAX {
            let oldest = self.given.pop_front().expect("each that is kept was given");
            self.let_go(oldest);
            self.unrecorded.evicted += 1;
        }
    }

    fn let_go(&mut self, number: u64) {
        if let Some((_, payload)) = self.answers.remove(number) {
            self.answer_bytes -= payload.len();
        }
    }
}

/// The fast path for a client lane whose shards all share one mark: every message up to that mark has arrived.
pub struct InOrder<'a> {
    lane: &'a mut ClientLane,
    moved: &'a mut u64,
}

impl InOrder<'_> {
    #[inline]
    pub fn is_new(&self, number: u64) -> bool {
        number > self.lane.mark.taken
    }

    /// Like [`ClientLanes::take`].
    #[inline]
    pub fn take(&mut self, number: u64, now_us: u64) {
        self.lane.mark.taken = number;
        self.lane.newest = self.lane.newest.max(number);
        self.lane.heard = self.lane.heard.max(number);
        self.lane.client.seen_us = now_us;
        *self.moved += 1;
    }
}

impl ClientLanes {
    /// Returns a client's lane if all shards share one mark and `connection` is the client's current connection.
    pub fn in_order(&mut self, client: u32, connection: u64) -> Option<InOrder<'_>> {
        let lane = self.lanes.get_mut(client).filter(|lane| lane.connection == connection && lane.is_one())?;
        Some(InOrder { lane, moved: &mut self.moved })
    }

    /// Returns the clients that are known.
    pub fn clients(&self) -> impl Iterator<Item = Client> {
        self.lanes.values().map(|lane| lane.client)
    }

    /// Returns the creation time of the newest forgotten client. The messages of an older client may be unknown here.
    pub fn forgotten(&self) -> u64 {
        self.forgotten
    }

    pub fn moved(&self) -> u64 {
        self.moved
    }

    /// Records that a client has a new connection, on which nothing has arrived yet. The client's replies are retained,
    /// but not sent.
    pub fn detach(&mut self, client: Client, connection: u64) {
        let lane = self.lanes.of(client.number, || ClientLane::new(client, Mark::default()));
        lane.client = client;
        (lane.connection, lane.heard) = (connection, 0);
        lane.awaited.clear();
    }

    /// Allows the replies to messages before `first` to be sent to the client from now on.
    pub fn attach(&mut self, number: u32, first: u64) {
        if let Some(lane) = self.lanes.get_mut(number) {
            lane.heard = lane.heard.max(first.saturating_sub(1));
        }
    }

    /// Allows the reply to this ask to be sent, although the client will not resend the ask on its current connection.
    pub fn wait_for(&mut self, client: u32, number: u64) {
        if let Some(lane) = self.lanes.get_mut(client).filter(|lane| number > lane.heard) {
            lane.awaited.insert(number);
        }
    }

    /// Forgets a client. `for_good` means that the client will not reconnect.
    pub fn forget(&mut self, number: u32, for_good: bool) {
        if let Some(lane) = self.lanes.remove(number) {
            self.moved += 1;
            self.recording.forget(number);
            if !for_good {
                self.forgotten = self.forgotten.max(lane.client.born);
            }
        }
    }

    /// Returns whether a message on a client's connection, addressed to the actor `to`, has been received before.
    pub fn look(&mut self, client: u32, connection: u64, number: u64, to: Key) -> Seen {
        let Some(lane) = self.lanes.get_mut(client).filter(|lane| lane.connection == connection) else {
            return Seen::Elsewhere;
        };
        lane.heard = lane.heard.max(number);
        let mut is_new = number > lane.taken(shard_of(to));
        failpoint!(Failpoint::TakesTwiceFromClients => is_new = true);
        match is_new {
            true => Seen::New,
            false => Seen::Before,
        }
    }

    /// Records that a message was admitted, or permanently rejected.
    pub fn take(&mut self, client: u32, number: u64, to: Key, now_us: u64) {
        if let Some(lane) = self.lanes.get_mut(client) {
            lane.take(number, shard_of(to));
            lane.client.seen_us = now_us;
            self.moved += 1;
        }
    }

    /// Retains a reply, and returns whether it may be sent to its client now.
    pub fn answer(&mut self, header: &Header, payload: &[u8]) -> bool {
        let (client, low) = session_and_number(header.to());
        // There is no lane for the node's own asks, or for the asks of a forgotten client.
        let Some(lane) = self.lanes.get_mut(client) else { return true };
        let number = whole_number(lane.newest, low);
        lane.keep(number, header, payload);
        lane.awaited.remove(&number) || number <= lane.heard
    }

    /// Returns the number of the client's newest message.
    pub fn newest(&self, client: u32) -> Option<u64> {
        self.lanes.get(client).map(|lane| lane.newest)
    }

    /// Returns the reply to an ask, if the reply is still retained.
    pub fn answered(&self, client: u32, number: u64) -> Option<(Header, &[u8])> {
        let (header, payload) = self.lanes.get(client)?.answers.get(number)?;
        Some((*header, payload))
    }

    /// Drops the replies to asks up to and including `number`, which the client no longer needs.
    pub fn release(&mut self, client: u32, number: u64) {
        let Some(lane) = self.lanes.get_mut(client) else { return };
        while let Some((first, (_, payload))) = lane.answers.pop_up_to(number) {
            lane.answer_bytes -= payload.len();
            lane.unrecorded.released = lane.unrecorded.released.max(first);
        }
        // Entries queued behind a retained reply are removed later. Their count is bounded by the number of outstanding
        // asks.
        while lane.given.front().is_some_and(|given| *given <= number || lane.answers.get(*given).is_none()) {
            lane.given.pop_front();
        }
    }

    /// Returns the number of the client's first message that may not be in a durable checkpoint, or `None` if all
    /// accepted messages are durable.
    pub fn uncovered(&self, client: u32) -> Option<u64> {
        let marks = self.lanes.get(client)?.marks();
        marks.filter(|mark| mark.covered < mark.taken).map(|mark| mark.covered + 1).min()
    }

    /// Returns whether there are replies that a client may not have read.
    pub fn keep_answers(&self) -> bool {
        self.lanes.values().any(|lane| !lane.answers.is_empty())
    }

    /// Takes over the marks of these shards from their previous owner, another device of this node. All messages that
    /// the previous owner accepted for them must be in a durable checkpoint.
    pub fn take_over(&mut self, from: &ClientLanes, shards: &ShardSet) {
        failpoint!(Failpoint::LeavesMarks => return);
        let unheard = self.lanes.values_mut().filter(|lane| from.lanes.get(lane.client.number).is_none());
        unheard.for_each(|lane| lane.set_apart(shards.clone(), 0, 0));
        for theirs in from.lanes.values() {
            let number = theirs.client.number;
            let new = || ClientLane::new(theirs.client, Mark::default());
            let lane = self.lanes.of(number, new);
            // If both devices are on the same connection, the other device's progress on that connection applies here
            // too.
            if lane.connection == 0 {
                lane.connection = theirs.connection;
            }
            if lane.connection == theirs.connection {
                lane.heard = lane.heard.max(theirs.heard);
                lane.awaited.extend(&theirs.awaited);
            }
            let marks = theirs.marks_of(shards).into_iter();
            marks.for_each(|(shards, taken, after)| lane.set_apart(shards, taken, after));
            self.moved += 1;
        }
    }

    /// Records that these shards came from another device, on this node or another. They start with no accepted
    /// messages from any client, until the records that follow set their marks.
    pub fn begin_apart(&mut self, shards: &ShardSet) {
        self.lanes.values_mut().for_each(|lane| lane.set_apart(shards.clone(), 0, lane.connection));
        self.moved += 1;
    }

    /// Records that the device of these shards starts here while the node is running. The node's other devices may
    /// already have received later messages on the existing connections, so messages for these shards arrive in order
    /// only on a later connection.
    pub fn begin_here(&mut self, shards: &ShardSet) {
        failpoint!(Failpoint::BeginsUnmarked => self.lanes.values_mut().for_each(|lane| lane.mark = Mark::default()));
        failpoint!(Failpoint::BeginsCaughtUp => return);
        for lane in self.lanes.values_mut().filter(|lane| lane.connection > 0) {
            let after = lane.connection;
            for (shards, taken, _) in lane.marks_of(shards) {
                lane.set_apart(shards, taken, after);
            }
        }
        self.moved += 1;
    }

    /// Drops the marks of these shards, which belong to another device now.
    pub fn let_go_of(&mut self, shards: &ShardSet) {
        self.lanes.values_mut().for_each(|lane| lane.let_go_of(shards));
    }
}

/// Returns the key that identifies a client's message in its device.
pub const fn key_of(client: u32, number: u64) -> Key {
    Key((client as u64) << 32 | number as u32 as u64)
}
