//! Writes the lanes from clients as records of a checkpoint, and restores them.
//!
//! An incremental checkpoint [amends](ringhold_storage::checkpoints::clients) the records of its base where possible.
//! It then contains only the clients that have changed and only their new replies, so idle clients add no cost to a
//! commit.

use ringhold_actor::message::{Header, append, split_first};
use ringhold_actor::outbox::SHARDS;
use ringhold_storage::checkpoints::clients::{AMENDMENT, Dropped};
use ringhold_wire::frame::{session_and_number, whole_number};

use super::super::{Mark, NotWhole, record, u64_at};
use super::{Client, ClientLane, ClientLanes};
use crate::membership::shards::ShardSet;

/// Tracks which changes to the lanes have been written to checkpoints.
#[derive(Default)]
pub(super) struct Recording {
    /// The epoch of the checkpoint that contains everything except the listed changes, if there is one.
    base: Option<u64>,
    /// Whether the lanes may be noted as an amendment, and whether they were.
    may_amend: bool,
    amends: bool,
    /// The clients that the checkpoint in progress contains.
    noted: Vec<u32>,
    /// The clients that were forgotten since the lanes were last noted. `None` before the first checkpoint.
    forgotten: Option<Vec<u32>>,
}

/// The changes to one client's replies that are in no checkpoint yet.
#[derive(Default)]
pub(super) struct Unrecorded {
    /// The number of most recent replies that may be unrecorded.
    pub given: usize,
    /// The highest number of a released reply, or 0.
    pub released: u64,
    /// The number of replies evicted for lack of room. A restore evicts the same replies, so evictions are recorded
    /// only occasionally.
    pub evicted: usize,
}

impl Recording {
    pub(super) fn forget(&mut self, client: u32) {
        self.forgotten.iter_mut().for_each(|forgotten| forgotten.push(client));
    }
}

impl ClientLane {
    /// Writes the retained replies to messages up to `until`, in the order in which they were produced. Skips the first
    /// `skip` replies.
    fn each_answer(&self, skip: usize, until: u64, body: &mut Vec<u8>, mut written: impl FnMut(&Header, &[u8])) {
        for number in self.given.range(skip..).filter(|number| **number <= until) {
            let Some((header, payload)) = self.answers.get(*number) else { continue };
            push_answer(body, *number, header, payload);
            written(header, body);
        }
    }

    /// Writes the replies to the noted messages: only the changes if `amends` is set, or else all of them.
    fn write_answers(&mut self, amends: bool, body: &mut Vec<u8>, record: &mut impl FnMut(u8, &[u8])) {
        let Some(noted) = self.noted else { return };
        let Unrecorded { given, released, evicted } = std::mem::take(&mut self.unrecorded);
        let (skip, dropped) = if amends && evicted <= self.answers.len() {
            self.unrecorded.evicted = evicted;
            (self.given.len().saturating_sub(given), released)
        } else {
            (0, u64::MAX)
        };
        if amends && dropped > 0 {
            record(AMENDMENT, &Dropped { client: self.client.number, marks: false, answers: dropped }.to_bytes());
        }
        self.each_answer(skip, noted, body, |_, body| record(record::ANSWER, body));
        self.unrecorded.given = self.given.range(skip..).skip_while(|number| **number <= noted).count();
    }
}

impl ClientLanes {
    /// Writes the records that the new owner of these shards passes to [`ClientLanes::take_up`]: the marks, and the
    /// replies that clients may not have received.
    pub fn write_leaving(&self, shards: &ShardSet, mut record: impl FnMut(u8, &[u8])) {
        let mut body = Vec::new();
        for lane in self.lanes.values() {
            for (shards, taken, _) in lane.marks_of(shards) {
                push_apart(&mut body, &lane.client, taken, &shards);
                record(record::APART, &body);
            }
            lane.each_answer(0, u64::MAX, &mut body, |header, body| {
                if shards.has(header.from().key) {
                    record(record::ANSWER, body);
                }
            });
        }
    }

    /// Writes a reply that has not been sent yet, if its client is known here.
    pub fn write_leaving_answer(&self, header: &Header, payload: &[u8], mut record: impl FnMut(u8, &[u8])) {
        let (client, low) = session_and_number(header.to());
        if let Some(lane) = self.lanes.get(client) {
            let mut body = Vec::new();
            push_answer(&mut body, whole_number(lane.newest, low), header, payload);
            record(record::ANSWER, &body);
        }
    }

    /// Prepares for a checkpoint. `amendable` is its base, if the checkpoint may be an amendment.
    pub fn begin_checkpoint(&mut self, amendable: Option<u64>) {
        self.recording.may_amend = self.recording.base.take().is_some_and(|base| Some(base) == amendable);
    }

    /// Writes the current positions of the lanes, record by record. To complete a checkpoint of this moment, also call
    /// [`ClientLanes::write_answers`].
    pub fn note(&mut self, mut record: impl FnMut(u8, &[u8])) {
        let ClientLanes { lanes, recording, .. } = self;
        // Amend at most once: if these records are discarded and the lanes are noted again, the list of changes is
        // gone.
        recording.amends = std::mem::take(&mut recording.may_amend);
        recording.noted = lanes.take_changed(!recording.amends);
        let forgotten = recording.forgotten.replace(Vec::new()).unwrap_or_default();
        if recording.amends {
            record(AMENDMENT, &[]);
            for client in forgotten {
                record(AMENDMENT, &Dropped { client, marks: true, answers: u64::MAX }.to_bytes());
            }
        }
        let mut body = Vec::new();
        for number in &recording.noted {
            let lane = lanes.get_unlisted(*number).expect("it has just been listed");
            push_client(&mut body, &lane.client, lane.mark.close());
            record(record::CLIENT, &body);
            for mark in lane.alone.values_mut() {
                mark.close();
            }
            for (shards, taken) in lane.each_apart() {
                push_apart(&mut body, &lane.client, taken, &shards);
                record(record::APART, &body);
            }
            lane.noted = Some(lane.newest);
        }
        if self.forgotten > 0 {
            record(record::FORGOTTEN, &self.forgotten.to_le_bytes());
        }
    }

    /// Writes the replies that clients may not have received, for the messages that had arrived when the lanes were
    /// noted.
    pub fn write_answers(&mut self, mut record: impl FnMut(u8, &[u8])) {
        // A lane that was unchanged when it was noted may have received a reply since.
        let mut numbers = [&self.recording.noted, self.lanes.changed()].concat();
        numbers.sort_unstable();
        numbers.dedup();
        let mut body = Vec::new();
        for number in numbers {
            if let Some(lane) = self.lanes.get_unlisted(number) {
                lane.write_answers(self.recording.amends, &mut body, &mut record);
            }
        }
    }

    /// Records that the checkpoint with this epoch is durable.
    pub fn commit(&mut self, epoch: u64) {
        self.each_noted_mark(Mark::commit);
        self.recording.base = Some(epoch);
    }

    /// Records that the checkpoint failed.
    pub fn give_back(&mut self) {
        self.each_noted_mark(Mark::give_back);
    }

    fn each_noted_mark(&mut self, change: impl Fn(&mut Mark)) {
        for number in std::mem::take(&mut self.recording.noted) {
            self.lanes.get_unlisted(number).into_iter().flat_map(ClientLane::marks_mut).for_each(&change);
        }
    }

    /// Restores a record of a checkpoint. Fails if the record is truncated or does not match `kind`.
    pub fn take_up(&mut self, kind: u8, body: &[u8]) -> Result<(), NotWhole> {
        self.read(kind, body).ok_or(NotWhole)
    }

    fn read(&mut self, kind: u8, body: &[u8]) -> Option<()> {
        match kind {
            record::CLIENT | record::APART => {
                let number = u32::try_from(u64_at(body, 0)?).ok()?;
                let client = Client {
                    number,
                    id: *body.get(32..)?.first_chunk()?,
                    born: u64_at(body, 16)?,
                    seen_us: u64_at(body, 24)?,
                };
                let taken = u64_at(body, 8)?;
                if kind == record::CLIENT {
                    *self.lanes.of(number, || ClientLane::new(client, Mark::default())) =
                        ClientLane::new(client, Mark::durable(taken));
                    return Some(());
                }
                let shards = read_shards(body.get(48..)?)?;
                // A client that has since been forgotten will send nothing more, so it needs no lane.
                if self.lanes.get(number).is_some() || client.born > self.forgotten {
                    let lane = self.lanes.of(number, || ClientLane::new(client, Mark::default()));
                    lane.set_apart(shards, taken, lane.connection);
                }
            }
            record::ANSWER => {
                let number = u64_at(body, 0)?;
                let (header, payload, _) = split_first(&body[8..])?;
                let (client, _) = session_and_number(header.to());
                self.lanes.get_mut(client)?.keep(number, &header, payload);
            }
            record::FORGOTTEN => self.forgotten = u64_at(body, 0)?,
            _ => return None,
        }
        Some(())
    }
}

fn push_client(body: &mut Vec<u8>, client: &Client, taken: u64) {
    let Client { number, id, born, seen_us } = client;
    body.clear();
    body.extend(u64::from(*number).to_le_bytes());
    [taken, *born, *seen_us].iter().for_each(|word| body.extend(word.to_le_bytes()));
    body.extend(id);
}

/// Writes a separate mark. A small set of shards is encoded as a list of numbers, and a large set as a bitmap.
fn push_apart(body: &mut Vec<u8>, client: &Client, taken: u64, shards: &ShardSet) {
    push_client(body, client, taken);
    match u8::try_from(shards.len()) {
        Ok(few) => {
            body.extend(u16::from(few).to_le_bytes());
            shards.iter().for_each(|shard| body.extend((shard as u16).to_le_bytes()));
        }
        Err(_) => {
            body.extend(MANY.to_le_bytes());
            body.extend(shards.to_bytes());
        }
    }
}

const MANY: u16 = u16::MAX;

fn read_shards(body: &[u8]) -> Option<ShardSet> {
    let (count, shards) = body.split_first_chunk()?;
    match u16::from_le_bytes(*count) {
        MANY => Some(ShardSet::from_bytes(shards.first_chunk()?)),
        few => {
            let numbers = shards.get(..2 * usize::from(few))?.as_chunks().0.iter();
            let numbers = numbers.map(|number| usize::from(u16::from_le_bytes(*number)));
            numbers.map(|shard| (shard < SHARDS).then_some(shard)).collect()
        }
    }
}

fn push_answer(body: &mut Vec<u8>, number: u64, header: &Header, payload: &[u8]) {
    body.clear();
    body.extend(number.to_le_bytes());
    append(body, header, payload);
}
