//! The dispatcher's journal, which retains input and holds back output so that the device can resume from its last
//! checkpoint.
//!
//! Input is *retained* until a durable checkpoint covers it, and is replayed to the next host. Output that must not be
//! seen twice is *held* until then. The journal of a device without checkpoints has no logs: it retains and holds
//! nothing, and always behaves as an empty journal.

use std::collections::VecDeque;
use std::time::Duration;

use ringhold_actor::id::TypeId;
use ringhold_actor::message::{Header, Inspected, Kind};
use ringhold_actor::outbox::{SHARDS, shard_of};
use ringhold_cluster::failpoint;
use ringhold_kernels::checkpoint::Cut;
use ringhold_kernels::link::{Link, Refused};
use ringhold_wire::frame::session_and_number;
use rustc_hash::FxHashSet;
use tokio::time::Instant;

use super::held_events::HeldEvents;
use super::moves::ShardMove;
use super::pace::Pace;
use super::pending_asks::AskSet;
use super::unnumbered::{Message, Unnumbered};
use super::{KEPT_LETTER, OWN_SESSION, Undelivered, is_answer, node_record};
use crate::device::state::lanes::{Away, DeviceLanes, Payload};
use crate::device::state::retained::Retained;
use crate::membership::shards::Shards;
use crate::runtime::failpoint::Failpoint;

/// Above this many bytes of messages, only a sample is counted by shard.
const SAMPLE_BYTES: usize = 4 << 20;

/// The settings for retaining the messages that a device may have to process again.
#[derive(Clone, Debug, Default)]
pub struct Retention {
    /// The limit on retained bytes. At the limit, the dispatcher admits no client messages until there is a checkpoint.
    pub retained_bytes_max: usize,
    /// The actor types whose output is released only once the checkpoint that covers it is durable.
    pub committed: FxHashSet<TypeId>,
    /// The epoch of the checkpoint that the first host starts from. A new device starts from the empty epoch 0.
    pub epoch: u64,
}

/// A device's retained input and held output: see the module's documentation.
#[derive(Default)]
pub struct Journal {
    pub unnumbered: Unnumbered,
    retention: Retention,
    /// One log for each ring pair in the segment, or none if the device makes no checkpoints.
    logs: Vec<RingLog>,
    pace: Pace,
    /// The epoch of the last cut that was requested.
    requested: u64,
    /// The value of `requested` when the last reply left without waiting for its checkpoint.
    answered_after: Option<u64>,
    /// A cut whose checkpoint is being made durable.
    closing: Option<Closing>,
    hold: Hold,
    /// The number of answers that are held for the next checkpoint.
    answers: usize,
    /// Whether the next checkpoint is the last. Output held for it is released when the device starts from it.
    is_last: bool,
    /// The output that was held for the last checkpoint. A move of shards that ends afterwards makes another
    /// checkpoint, which must contain this output too.
    last_outputs: Vec<Message>,
}

/// Which output is held.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Hold {
    /// The output of committed types and of leaving shards.
    #[default]
    Committed,
    /// All output, because the device is about to continue from its next checkpoint on another host.
    All,
    /// All output of every host, because the node is stopping.
    ToEnd,
}

/// The retained input and held output of one ring pair.
#[derive(Default)]
struct RingLog {
    input: Retained,
    /// The log index of the first message that the current host was given, and that message's number in the ring.
    log_base: u64,
    ring_base: u64,
    /// Output that waits for the checkpoint that covers it.
    held: VecDeque<Held>,
    /// The durable dead letters among that output, each with its number in the egress ring.
    letters: VecDeque<(u64, Undelivered)>,
    events: HeldEvents,
}

/// An output message, and its number in the egress ring.
pub(super) struct Held {
    in_ring: u64,
    pub header: Header,
    pub payload: Payload,
}

/// The end position of a journal at one moment.
pub(super) struct Position {
    /// For each ring, the log index of the next message.
    ends: Vec<u64>,
    forwarded: u64,
}

/// The input and output that a checkpoint covers once it is durable. Each `usize` is the index of a ring.
#[derive(Default)]
struct Closing {
    epoch: u64,
    /// For each ring of the cut, the log index of the first message that the device had not consumed.
    marks: Vec<(usize, u64)>,
    /// The output that was held for the checkpoint.
    outputs: Vec<(usize, Held)>,
    /// How many of `outputs` are answers.
    answers: usize,
    /// Messages for actors of other devices, each with its number in the egress ring.
    away: Vec<(usize, u64, Away)>,
    /// Messages for other devices that an earlier checkpoint contained without a sequence number.
    again: Vec<Away>,
    /// Messages to other devices from shards that are about to leave: they move with the shards.
    leaving: Vec<(usize, Held)>,
    /// Messages to undecided shards.
    undecided: Vec<(usize, Held)>,
    /// Durable dead letters, each with its number in the egress ring.
    letters: Vec<(usize, u64, Undelivered)>,
    adopted: u64,
}

/// The other parts of the dispatcher that the journal needs to close a cut.
pub(super) struct CutContext<'a> {
    pub link: &'a Link,
    pub shards: &'a Shards,
    pub lanes: &'a mut DeviceLanes,
    pub moving: Option<&'a ShardMove>,
    /// The asks that have no answer yet.
    pub asks: &'a AskSet,
    /// The last adoption that the cut contains.
    pub adopted: u64,
}

/// The output that a durable checkpoint releases.
pub(super) struct Released {
    /// Answers and dead letters, each with the index of its ring.
    pub outputs: Vec<(usize, Held)>,
    /// Messages for other devices.
    pub numbered: Vec<Away>,
    /// Messages that move with the shards that leave.
    pub leaving: Vec<Message>,
    /// The last adoption that the checkpoint contains.
    pub adopted: u64,
}

impl Journal {
    /// Creates the journal of a device with `rings` ring pairs. Without `retention`, the device makes no checkpoints.
    pub(super) fn new(retention: Option<Retention>, rings: usize) -> Journal {
        let Some(retention) = retention else { return Journal::default() };
        Journal { requested: retention.epoch, retention, logs: empty_logs(rings), ..Journal::default() }
    }

    /// Whether the device makes checkpoints.
    #[inline]
    pub(super) fn is_on(&self) -> bool {
        !self.logs.is_empty()
    }

    /// Returns the epoch of the last checkpoint.
    pub fn epoch(&self) -> u64 {
        self.retention.epoch
    }

    /// Returns the lowest epoch of a checkpoint that is certain to cover all replies that have left.
    pub fn covering_epoch(&self) -> u64 {
        self.answered_after.map_or(0, |requested| requested + 1)
    }

    /// Makes the next host start from an amendment of the last checkpoint. The current host must exit before its next
    /// cut.
    pub fn continue_from(&mut self, epoch: u64) {
        (self.retention.epoch, self.requested) = (epoch, epoch.max(self.requested));
    }

    /// Pushes a message into a ring and retains it. The ring counts as full while earlier messages wait to be replayed.
    #[inline]
    pub(super) fn push(
        &mut self,
        link: &mut Link,
        ring: usize,
        header: &Header,
        payload: &[u8],
    ) -> Result<(), Refused> {
        let Some(RingLog { input, .. }) = self.logs.get_mut(ring) else { return link.push_to(ring, header, payload) };
        if input.unsent() > 0 {
            return Err(Refused::Full);
        }
        link.push_to(ring, header, payload)?;
        input.push_sent(header, payload);
        Ok(())
    }

    /// Retains a message of the restored checkpoint, for the first host.
    pub(super) fn restore(&mut self, ring: usize, header: &Header, payload: &[u8]) {
        self.logs[ring].input.push(header, payload);
    }

    /// Marks all retained messages as not yet given to the host of the current term.
    pub(super) fn rewind(&mut self, link: &Link) {
        for (ring, log) in self.logs.iter_mut().enumerate() {
            log.input.rewind();
            (log.log_base, log.ring_base) = (log.input.next(), link.pushed(ring));
        }
    }

    /// Replays the messages that an earlier host was given, as far as there is room.
    pub(super) fn replay(&mut self, link: &mut Link) {
        for RingLog { input, .. } in &mut self.logs {
            while let Some((header, payload)) = input.peek()
                && link.push(&header, payload).is_ok()
            {
                input.sent();
            }
        }
    }

    /// Returns how many messages still have to be replayed to the current host.
    pub(super) fn unsent(&self) -> u64 {
        self.logs.iter().map(|log| log.input.unsent()).sum()
    }

    /// Moves the retained messages to the rings of another segment. In both segments, all messages from one sender to
    /// one actor share a ring.
    pub(super) fn switch_segment(&mut self, link: &Link) {
        let mut logs = empty_logs(if self.is_on() { link.ring_pairs() } else { 0 });
        for RingLog { input, .. } in &mut self.logs {
            input.rewind();
            failpoint!(Failpoint::LeavesBehind => if input.peek().is_some() { input.sent() });
            while let Some((header, payload)) = input.peek() {
                let to = link
                    .ring_pair_of(header.to().key)
                    .expect("an actor of this device has a ring in each of its segments");
                logs[to].input.push(&header, payload);
                input.sent();
            }
        }
        (self.logs, self.answers) = (logs, 0);
    }

    /// Returns the size of the retained input, in bytes.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.logs.iter().map(|log| log.input.bytes()).sum()
    }

    pub fn bytes_max(&self) -> usize {
        self.retention.retained_bytes_max
    }

    /// Whether admission must wait for a checkpoint. `away_bytes` are retained for other devices. The wait is short, so
    /// no overflow policy drops messages because of it. Client messages, which pass `client_at`, are paced before the
    /// limit is reached.
    #[inline]
    pub(super) fn is_full(&mut self, away_bytes: usize, client_at: Option<Instant>) -> bool {
        if !self.is_on() {
            return false;
        }
        let (bytes, most) = (self.bytes() + away_bytes, self.bytes_max());
        match client_at {
            Some(now) => !self.pace.allows(bytes, most, now),
            None => bytes >= most,
        }
    }

    /// Whether half of the retention limit is used. `away_bytes` count less, because a checkpoint does not release
    /// them.
    pub(super) fn is_half_full(&self, away_bytes: usize) -> bool {
        let most = self.bytes_max();
        self.is_on() && self.bytes() >= (most.saturating_sub(away_bytes) / 2).max(most / 16)
    }

    /// Returns how many messages each shard has received since about the last checkpoint. If there are many, only a
    /// sample is counted. This costs nothing until it is called.
    pub fn recent_by_shard(&self) -> Vec<u64> {
        let (mut counts, one_in) = (vec![0; SHARDS], self.bytes() / SAMPLE_BYTES + 1);
        self.logs.iter().for_each(|log| log.input.sample(one_in, |header| counts[shard_of(header.to().key)] += 1));
        counts
    }

    /// Holds an output message if it has to wait for a checkpoint, by the journal's rules or because it `must_wait`. Returns
    /// whether the message is held.
    #[inline]
    pub(super) fn hold(&mut self, ring: usize, in_ring: u64, header: &Header, payload: &[u8], must_wait: bool) -> bool {
        if header.is(Kind::Inspected) && self.hold == Hold::Committed && !must_wait && is_own_piece(header, payload) {
            return false;
        }
        let holds = self.is_on() && (self.hold != Hold::Committed || self.is_committed(header) || must_wait);
        if holds {
            self.logs[ring].held.push_back(Held { in_ring, header: *header, payload: Payload::from_slice(payload) });
            self.answers += usize::from(is_answer(header));
        } else if !header.is(Kind::Tell) || header.is_for_dispatcher() {
            // A deferred reply leaves as a tell to a dispatcher.
            self.answered_after = Some(self.requested);
        }
        holds
    }

    /// Holds a dead letter for the checkpoint that covers it, which will store it.
    pub(super) fn hold_letter(&mut self, ring: usize, in_ring: u64, letter: Undelivered) {
        self.logs[ring].letters.push_back((in_ring, letter));
    }

    /// Holds an event for the checkpoint that covers it, which will store it.
    #[inline]
    pub(super) fn hold_event(&mut self, ring: usize, in_ring: u64, header: &Header, payload: &[u8]) {
        self.logs[ring].events.push(in_ring, header, payload);
    }

    pub(super) fn held_events(&self) -> impl Iterator<Item = (Header, &[u8])> {
        self.logs.iter().flat_map(|log| log.events.all())
    }

    /// Whether any durable dead letter waits for its checkpoint.
    pub(crate) fn holds_letters(&self) -> bool {
        self.held_letters().next().is_some()
    }

    pub(super) fn held_letters(&self) -> impl Iterator<Item = &Undelivered> {
        self.logs.iter().flat_map(|log| &log.letters).map(|(_, letter)| letter).chain(self.closing_letters())
    }

    /// Whether this message is released only once it is covered. That depends on the type that sent it or, for a dead
    /// letter, on the type that did not handle it.
    pub(super) fn is_committed(&self, header: &Header) -> bool {
        let by = if header.is(Kind::DeadLetter) || header.is(KEPT_LETTER) { header.to() } else { header.from() };
        let mut holds = self.commits(by.type_id);
        failpoint!(Failpoint::ReleasesEarly => holds = false);
        holds
    }

    /// Whether a type has the grade `committed`.
    pub(crate) fn commits(&self, type_id: TypeId) -> bool {
        self.retention.committed.contains(&type_id)
    }

    /// Holds all output from now on for the checkpoint from which the device will continue. Output after the cut is
    /// produced again. The hold ends when the host is lost, or with
    /// [`release_held`](super::Dispatcher::release_held).
    pub fn hold_all(&mut self) {
        if !self.holds_to_end() {
            self.hold = Hold::All;
        }
    }

    /// Like [`Journal::hold_all`], but until the node has stopped, and also for hosts that start before that.
    pub fn hold_to_end(&mut self) {
        self.hold = Hold::ToEnd;
    }

    /// Whether all output is held until the node has stopped: only the last checkpoint is made from then on.
    pub fn holds_to_end(&self) -> bool {
        self.hold == Hold::ToEnd
    }

    /// Ends [`Journal::hold_all`].
    pub(super) fn end_hold_all(&mut self) {
        if !self.holds_to_end() {
            self.hold = Hold::Committed;
        }
    }

    /// Removes and returns the held messages that need not be held any more.
    pub(super) fn release(&mut self, must_wait: impl Fn(&Header) -> bool) -> Vec<Held> {
        let mut released = Vec::new();
        if self.hold != Hold::Committed {
            return released;
        }
        for ring in 0..self.logs.len() {
            for held in std::mem::take(&mut self.logs[ring].held) {
                if must_wait(&held.header) || self.is_committed(&held.header) {
                    self.logs[ring].held.push_back(held);
                } else {
                    self.answered_after = Some(self.requested);
                    self.answers -= usize::from(is_answer(&held.header));
                    released.push(held);
                }
            }
        }
        released
    }

    /// Drops the output of a lost host: it is not covered, and will be produced again.
    pub(super) fn lose_host(&mut self) {
        let mut drops = true;
        failpoint!(Failpoint::KeepsHeld => drops = false);
        if drops {
            for log in &mut self.logs {
                log.held.clear();
                log.letters.clear();
                log.events = HeldEvents::default();
            }
            self.answers = 0;
        }
        self.end_hold_all();
    }

    /// Returns the headers of the messages that are held for the next checkpoint.
    pub(super) fn held(&self) -> impl Iterator<Item = &Header> {
        self.logs.iter().flat_map(|log| &log.held).map(|held| &held.header)
    }

    /// Returns the number of answers that wait for a checkpoint.
    pub(super) fn held_answers(&self) -> usize {
        self.answers + self.closing.as_ref().map_or(0, |closing| closing.answers)
    }

    /// Whether any output waits for the next checkpoint. Durable letters do not count, because no sender waits for them.
    pub fn holds_output(&self) -> bool {
        self.logs.iter().any(|log| !log.held.is_empty() || log.events.has_open()) || self.unnumbered.has_decided()
    }

    /// Whether no output is held or waits for a number, and no checkpoint is being made durable.
    pub(super) fn is_settled(&self) -> bool {
        !self.holds_output() && !self.holds_letters() && self.unnumbered.is_empty() && self.closing.is_none()
    }

    /// Records that the checkpoint of this epoch begins, and how long the previous one took.
    pub fn expect_checkpoint(&mut self, epoch: u64, now: Instant, last_took: Duration) {
        self.requested = epoch;
        self.pace.expect(now, last_took);
    }

    /// Sets whether the next checkpoint is the last.
    pub fn set_last(&mut self, is_last: bool) {
        self.is_last = is_last;
    }

    pub(super) fn position(&self) -> Position {
        Position { ends: self.logs.iter().map(|log| log.input.end()).collect(), forwarded: self.unnumbered.forwarded() }
    }

    /// Whether the cut contains no message that arrived after this position.
    pub(super) fn precedes(&self, cuts: &[Cut], position: &Position) -> bool {
        let came_before =
            |cut: &Cut| self.logs[cut.ring_pair as usize].index(cut.ingress) <= position.ends[cut.ring_pair as usize];
        position.forwarded == self.unnumbered.forwarded() && cuts.iter().all(came_before)
    }

    /// Closes a cut. Calls `record` with the input up to `position` that the device had not consumed, and with the
    /// output that is held for the cut. Messages for other devices get a sequence number instead.
    pub(super) fn close(
        &mut self,
        cuts: &[Cut],
        position: &Position,
        CutContext { link, shards, lanes, moving, asks, adopted }: CutContext<'_>,
        mut record: impl FnMut(u8, &Header, &[u8]),
    ) {
        // An earlier checkpoint contains these messages too.
        moving.iter().flat_map(|moving| &moving.outs).for_each(|(header, payload)| {
            record(node_record::HELD, header, payload);
        });
        self.last_outputs.iter().for_each(|(header, payload)| record(node_record::HELD, header, payload));
        let decided = self.unnumbered.take_decided(link, |header, payload| record(node_record::HELD, header, payload));
        let mut number = |(header, payload): Message| lanes.number(shards.number_of(header.to().key), header, payload);
        let again = decided.into_iter().map(&mut number).collect();
        let epoch = cuts.first().map_or(0, |cut| cut.epoch);
        let mut closing =
            Closing { epoch, again, adopted, outputs: Vec::with_capacity(self.answers), ..Closing::default() };
        for cut in cuts {
            let ring = cut.ring_pair as usize;
            let log = &mut self.logs[ring];
            let mark = log.index(cut.ingress);
            log.input.for_each_of(mark..position.ends[ring], |header, payload| {
                record(node_record::ADMITTED, header, payload);
            });
            closing.marks.push((ring, mark));
            log.events.close(cut.egress);
            while let Some((in_ring, letter)) = log.letters.pop_front_if(|(in_ring, _)| *in_ring < cut.egress) {
                closing.letters.push((ring, in_ring, letter));
            }
            while let Some(held) = log.held.pop_front_if(|held| held.in_ring < cut.egress) {
                let header = &held.header;
                let answers = usize::from(is_answer(header));
                self.answers -= answers;
                let list = match header.is(Kind::Tell) {
                    true if leaves(moving, header) => &mut closing.leaving,
                    true if self.unnumbered.is_undecided(header.to().key) => &mut closing.undecided,
                    true => {
                        closing.away.push((ring, held.in_ring, number((held.header, held.payload.into_vec()))));
                        continue;
                    }
                    // The ask has already been answered, by an actor that need not wait for this checkpoint.
                    false if header.is_handed_on() && !asks.contains(&header.to().key.0) => continue,
                    false => &mut closing.outputs,
                };
                record(node_record::HELD, header, &held.payload);
                list.push((ring, held));
                closing.answers += answers;
            }
        }
        self.closing = Some(closing);
    }

    /// Returns the messages for other devices that the closed cut has numbered.
    pub(super) fn closing_numbered(&self) -> impl Iterator<Item = &Away> {
        self.closing.iter().flat_map(|cut| cut.again.iter().chain(cut.away.iter().map(|(_, _, away)| away)))
    }

    /// Returns the messages of the closed cut that move with the shards that leave.
    pub(super) fn closing_leaving(&self) -> impl Iterator<Item = (&Header, &[u8])> {
        self.closing.iter().flat_map(|cut| &cut.leaving).map(|(_, held)| (&held.header, &held.payload[..]))
    }

    /// Returns the answers and dead letters that are held for the closed cut.
    pub(super) fn closing_outputs(&self) -> impl Iterator<Item = (&Header, &[u8])> {
        self.closing.iter().flat_map(|cut| &cut.outputs).map(|(_, held)| (&held.header, &held.payload[..]))
    }

    /// Returns the durable dead letters of the closed cut.
    pub(super) fn closing_letters(&self) -> impl Iterator<Item = &Undelivered> {
        self.closing.iter().flat_map(|cut| &cut.letters).map(|(_, _, letter)| letter)
    }

    /// Returns the events of the closed cut.
    pub(super) fn closing_events(&self) -> impl Iterator<Item = (Header, &[u8])> {
        self.logs.iter().flat_map(|log| log.events.closing())
    }

    /// Returns the last adoption that the closed cut contains.
    pub fn closing_adopted(&self) -> u64 {
        self.closing.as_ref().map_or(0, |closing| closing.adopted)
    }

    /// Whether any output waits for the checkpoint that is being made durable.
    pub fn closes_output(&self) -> bool {
        let has_messages = |cut: &Closing| {
            cut.outputs.len() + cut.away.len() + cut.again.len() + cut.leaving.len() + cut.undecided.len() > 0
        };
        self.closing.as_ref().is_some_and(has_messages) || self.logs.iter().any(|log| log.events.has_closed())
    }

    /// Drops the input that the closed cut's checkpoint covers, and returns the output that was held for it. Returns
    /// `None` if no cut is closed.
    pub(super) fn commit(&mut self) -> Option<Released> {
        let Closing { epoch, marks, mut outputs, away, again, leaving, undecided, adopted, .. } =
            self.closing.take()?;
        self.retention.epoch = epoch;
        self.pace.end();
        messages(undecided).for_each(|message| self.unnumbered.push(message));
        // Output held for the last checkpoint is released only once, on the node where the device starts from it.
        if self.is_last {
            self.last_outputs.extend(messages(std::mem::take(&mut outputs)));
        }
        for (ring, mut mark) in marks {
            self.logs[ring].events.commit();
            let log = &mut self.logs[ring].input;
            failpoint!(Failpoint::CoversLess => mark = mark.saturating_sub(2));
            failpoint!(Failpoint::CoversMore => mark = log.next().min(mark + 2));
            log.cover(mark);
        }
        let numbered = again.into_iter().chain(away.into_iter().map(|(_, _, away)| away)).collect();
        Some(Released { outputs, numbered, leaving: messages(leaving).collect(), adopted })
    }

    /// Reopens the closed cut after its checkpoint has failed. If the device still `has_host`, the cut's output is held
    /// for the next checkpoint. Otherwise the next host produces it again. Returns false if no cut was closed.
    pub(super) fn roll_back(&mut self, has_host: bool) -> bool {
        self.pace.end();
        let Some(Closing { outputs, answers, away, again, leaving, undecided, letters, .. }) = self.closing.take()
        else {
            return false;
        };
        for log in &mut self.logs {
            log.events.reopen();
        }
        self.unnumbered.put_back(again.into_iter().map(|Away { header, payload, .. }| (header, payload)));
        if has_host {
            self.answers += answers;
            let away = away.into_iter().map(|(ring, in_ring, Away { header, payload, .. })| {
                (ring, Held { in_ring, header, payload: payload.into() })
            });
            let mut held: Vec<_> = outputs.into_iter().chain(away).chain(leaving).chain(undecided).collect();
            held.sort_by_key(|(_, held)| std::cmp::Reverse(held.in_ring));
            held.into_iter().for_each(|(ring, held)| self.logs[ring].held.push_front(held));
            for (ring, in_ring, letter) in letters.into_iter().rev() {
                self.logs[ring].letters.push_front((in_ring, letter));
            }
        }
        true
    }
}

impl RingLog {
    /// Returns the log index of the message with this number in the ingress ring.
    fn index(&self, in_ring: u64) -> u64 {
        self.log_base + (in_ring - self.ring_base)
    }
}

fn empty_logs(rings: usize) -> Vec<RingLog> {
    (0..rings).map(|_| RingLog::default()).collect()
}

/// Whether an answer is a piece of a state that the node itself reads. The node waits for one commit after the last piece.
#[cold]
fn is_own_piece(answer: &Header, payload: &[u8]) -> bool {
    let is_piece = |(about, bytes): (Inspected, &[u8])| (1..about.state_bytes as usize).contains(&bytes.len());
    session_and_number(answer.to()).0 == OWN_SESSION && Inspected::split(payload).is_some_and(is_piece)
}

/// Whether an output message moves with its sender.
fn leaves(moving: Option<&ShardMove>, header: &Header) -> bool {
    moving.is_some_and(|moving| moving.leaves_with(header))
}

fn messages(held: Vec<(usize, Held)>) -> impl Iterator<Item = Message> {
    held.into_iter().map(|(_, held)| (held.header, held.payload.into_vec()))
}
