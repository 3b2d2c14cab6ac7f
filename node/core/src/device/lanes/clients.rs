//! Lanes from clients.

mod records;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ringhold_cluster::failpoint;
use ringhold_kernels::id::Key;
use ringhold_kernels::message::Header;
use ringhold_kernels::outbox::shard_of;
use ringhold_wire::frame::{session_and_number, whole_number};
use ringhold_wire::wire;

use super::Mark;
use super::by_client::ByClient;
use crate::membership::shards::ShardSet;
use crate::runtime::failpoint::Failpoint;
use records::{Recording, Unrecorded};

/// The most answers that are retained for one client: as many as it can wait for. It reads them in the order in which they were
/// given, so what it has not read is among these.
const ANSWERS_MAX: usize = wire::ASKS_MAX as usize;
/// The most bytes of them. Beyond that the oldest is dropped; a client that has not read it, and loses its connection, is told
/// so.
const ANSWER_BYTES_MAX: usize = 16 << 20;

/// A client, as a device's checkpoint knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Client {
    /// The session number, which its messages carry.
    pub number: u32,
    pub id: [u8; 16],
    pub born: u64,
    /// When it was last heard from: wall time.
    pub seen_us: u64,
}

/// Whether a message has come before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seen {
    New,
    Before,
    /// It came on a connection that has been replaced by another, on which it comes again.
    Elsewhere,
}

/// See the module's documentation.
#[derive(Default)]
pub struct ClientLanes {
    lanes: ByClient,
    /// When the youngest of the forgotten clients was born.
    forgotten: u64,
    /// Grows with every change that a checkpoint should contain.
    moved: u64,
    recording: Recording,
}

/// A client's messages come in order, so as long as a node lives, one mark would do for all its devices: what is at or below the
/// largest of their marks has come. After a crash of the node, each device returns to its own checkpoint, and what a client sends
/// again then is new to one and old to another. A shard that moves before that is over takes its mark along. The marks become one
/// again with the first message that is above all of them, because then all below it has come.
///
/// For shards that came from other nodes, or start here with their device, this is so only later: what a client sends to two
/// nodes comes on two connections, and it may know of one shard that it is here, and not of another. Only on a connection that it
/// makes when all are here does everything come in order.
pub(super) struct ClientLane {
    client: Client,
    /// The mark of all shards that have no mark of their own.
    mark: Mark,
    /// Shards with marks of their own that have taken nothing since they came, by their marks. All that they had taken is
    /// durable.
    apart: BTreeMap<u64, ShardSet>,
    /// Those that have taken something since, by their numbers.
    alone: BTreeMap<u16, Mark>,
    /// The last connection that existed when one of them came from another node, or with a device that started.
    after: u64,
    /// The last message that was taken here.
    newest: u64,
    /// The number of its present connection.
    connection: u64,
    /// The last message that came on it. The answers to later ones are only retained: those messages come again first.
    heard: u64,
    /// Up to which message the checkpoint in progress knows it.
    noted: Option<u64>,
    /// Later asks that do not come again, and wait for their answers: another node has taken them, and their shards have moved.
    awaited: BTreeSet<u64>,
    /// Answers by the numbers of their asks, and the order in which they were given.
    answers: BTreeMap<u64, (Header, Vec<u8>)>,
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
            answers: BTreeMap::new(),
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

    /// Returns the last message that a shard has taken.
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

    /// Whether no shard has a mark of its own.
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

    /// Merges all marks into one, because all messages up to the newest have come. It covers what all of them covered.
    fn catch_up(&mut self) {
        let covered = self.marks().map(|mark| mark.covered).chain(self.apart.keys().copied()).min();
        self.mark = Mark { taken: self.newest, covered: covered.expect("there is one at least"), closing: None };
        self.apart.clear();
        self.alone.clear();
        self.after = 0;
    }

    /// Gives these shards a mark of their own; all up to it is in a durable checkpoint. They came while the client had the
    /// connection `after`; 0 if what comes for them is in order all the same.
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

    /// Returns the marks of the shards that have their own.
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
        match self.answers.insert(number, (*header, payload.to_vec())) {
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
        if let Some((_, payload)) = self.answers.remove(&number) {
            self.answer_bytes -= payload.len();
        }
    }
}

/// The lane of a client of whose messages everything up to the last one has come, for all shards.
pub struct InOrder<'a> {
    lane: &'a mut ClientLane,
    moved: &'a mut u64,
}

impl InOrder<'_> {
    #[inline]
    pub fn is_new(&self, number: u64) -> bool {
        number > self.lane.mark.taken
    }

    /// As [`ClientLanes::take`].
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
    /// Returns the lane of a client if one mark does for all its messages, and `connection` is its present one.
    pub fn in_order(&mut self, client: u32, connection: u64) -> Option<InOrder<'_>> {
        let lane = self.lanes.get_mut(client).filter(|lane| lane.connection == connection && lane.is_one())?;
        Some(InOrder { lane, moved: &mut self.moved })
    }

    /// Returns the clients that are known.
    pub fn clients(&self) -> impl Iterator<Item = Client> {
        self.lanes.values().map(|lane| lane.client)
    }

    /// Returns when the youngest of the forgotten clients was born: what an older one had sent is not known here.
    pub fn forgotten(&self) -> u64 {
        self.forgotten
    }

    pub fn moved(&self) -> u64 {
        self.moved
    }

    /// Records that a client has another connection, on which nothing has come yet: its answers are only retained.
    pub fn detach(&mut self, client: Client, connection: u64) {
        let lane = self.lanes.of(client.number, || ClientLane::new(client, Mark::default()));
        lane.client = client;
        (lane.connection, lane.heard) = (connection, 0);
        lane.awaited.clear();
    }

    /// Lets the answers to what came before this message go to the client from now on.
    pub fn attach(&mut self, number: u32, first: u64) {
        if let Some(lane) = self.lanes.get_mut(number) {
            lane.heard = lane.heard.max(first.saturating_sub(1));
        }
    }

    /// Lets the answer to this ask go to the client, which does not send it again on its connection.
    pub fn wait_for(&mut self, client: u32, number: u64) {
        if let Some(lane) = self.lanes.get_mut(client).filter(|lane| number > lane.heard) {
            lane.awaited.insert(number);
        }
    }

    /// Forgets a client; `for_good` if it will not come back.
    pub fn forget(&mut self, number: u32, for_good: bool) {
        if let Some(lane) = self.lanes.remove(number) {
            self.moved += 1;
            self.recording.forget(number);
            if !for_good {
                self.forgotten = self.forgotten.max(lane.client.born);
            }
        }
    }

    /// Returns whether a message on a client's connection, for an actor of this key, has come before.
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

    /// Records that a message was admitted, or rejected for good.
    pub fn take(&mut self, client: u32, number: u64, to: Key, now_us: u64) {
        if let Some(lane) = self.lanes.get_mut(client) {
            lane.take(number, shard_of(to));
            lane.client.seen_us = now_us;
            self.moved += 1;
        }
    }

    /// Retains an answer, and returns whether it may go to its client now.
    pub fn answer(&mut self, header: &Header, payload: &[u8]) -> bool {
        let (client, low) = session_and_number(header.to());
        // The node's own asks belong to no client, and those of a client that was forgotten belong to none any more.
        let Some(lane) = self.lanes.get_mut(client) else { return true };
        let number = whole_number(lane.newest, low);
        lane.keep(number, header, payload);
        lane.awaited.remove(&number) || number <= lane.heard
    }

    /// Returns the answer that was given to an ask, while it is retained.
    pub fn answered(&self, client: u32, number: u64) -> Option<(Header, &[u8])> {
        let (header, payload) = self.lanes.get(client)?.answers.get(&number)?;
        Some((*header, payload))
    }

    /// Drops the answers to asks up to this one, which the client does not need any more.
    pub fn release(&mut self, client: u32, number: u64) {
        let Some(lane) = self.lanes.get_mut(client) else { return };
        while let Some(oldest) = lane.answers.first_entry().filter(|oldest| *oldest.key() <= number) {
            let (first, (_, payload)) = oldest.remove_entry();
            lane.answer_bytes -= payload.len();
            lane.unrecorded.released = lane.unrecorded.released.max(first);
        }
        // Numbers behind one whose answer is retained go later: there are no more of them than asks that wait.
        while lane.given.front().is_some_and(|given| *given <= number || !lane.answers.contains_key(given)) {
            lane.given.pop_front();
        }
    }

    /// Returns the number of the client's first message that may not be in a durable checkpoint; `None` if all that was taken is
    /// in one.
    pub fn uncovered(&self, client: u32) -> Option<u64> {
        let marks = self.lanes.get(client)?.marks();
        marks.filter(|mark| mark.covered < mark.taken).map(|mark| mark.covered + 1).min()
    }

    /// Whether there are answers that a client may not have read.
    pub fn keep_answers(&self) -> bool {
        self.lanes.values().any(|lane| !lane.answers.is_empty())
    }

    /// Takes over the marks of these shards from another device of the node, which had them. All that it has taken for them is in
    /// a durable checkpoint.
    pub fn take_over(&mut self, from: &ClientLanes, shards: &ShardSet) {
        failpoint!(Failpoint::LeavesMarks => return);
        let unheard = self.lanes.values_mut().filter(|lane| from.lanes.get(lane.client.number).is_none());
        unheard.for_each(|lane| lane.set_apart(shards.clone(), 0, 0));
        for theirs in from.lanes.values() {
            let number = theirs.client.number;
            let new = || ClientLane::new(theirs.client, Mark::default());
            let lane = self.lanes.of(number, new);
            // On the same connection, the other device would hear of whatever this one has.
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

    /// Records that these shards came from a device, of this node or another, that has taken nothing for them from any client,
    /// except from those that the following records name.
    pub fn begin_apart(&mut self, shards: &ShardSet) {
        self.lanes.values_mut().for_each(|lane| lane.set_apart(shards.clone(), 0, lane.connection));
        self.moved += 1;
    }

    /// Records that the device of these shards starts here while the node runs. What present clients send for them comes on
    /// connections of which other devices of the node have heard more by now: only on a later connection does everything come in
    /// order.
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
