//! The dispatcher's part in migrating shards from or to its device.
//!
//! The source first holds the messages that the shards' actors send to other devices, so that they move with the shards
//! and not after them. Then the dispatcher stops admitting messages for the shards, and blocks the messages that other
//! devices send to them. Once the workers have consumed the admitted messages, the device is cut. All remaining data of
//! the shards is then in the cut, held, or blocked. The target does the same in reverse.

use std::collections::{BTreeMap, HashSet};

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::Key;
use ringhold_actor::message::{Header, Kind};
use ringhold_actor::outbox::{Owners, shard_of};
use ringhold_cluster::failpoint;
use ringhold_kernels::checkpoint::{self, Kind as RecordKind, Record};
use ringhold_storage::checkpoints::pending::{decode_asks, encode_ask};

use super::pending_asks::asker;
use super::{AdmissionPoint, Dispatcher, Outcome, is_answer, is_ask, must_wait};
use crate::device::state::lanes;
use crate::device::state::shard_records::Origin;
use crate::membership::shards::ShardSet;
use crate::runtime::failpoint::Failpoint;

/// Shards that are about to leave or arrive.
pub(super) struct ShardMove {
    shards: ShardSet,
    leaves: bool,
    /// Whether the dispatcher has stopped admitting messages for the shards.
    closed: bool,
    /// The shards' messages to other devices that the last checkpoint contains without a sequence number. They move
    /// with the shards.
    pub outs: Vec<(Header, Vec<u8>)>,
    /// The number of blocked messages that move with the shards. Set once the transfer has been written.
    carried: Option<usize>,
}

impl ShardMove {
    /// Whether the records of this key's shard have been written for another device.
    pub fn has_left(&self, key: Key) -> bool {
        self.carried.is_some() && self.shards.has(key)
    }

    /// Whether admission is closed for this key's shard.
    pub fn is_closed(&self, key: Key) -> bool {
        self.closed && self.shards.has(key)
    }

    /// Whether an output message moves with its sender.
    pub fn leaves_with(&self, header: &Header) -> bool {
        self.leaves && header.is(Kind::Tell) && self.shards.has(header.from().key)
    }
}

/// A dispatcher's records for the shards that leave.
#[derive(Default)]
pub struct Left {
    /// The messages that the shards' actors had sent.
    pub outs: Vec<u8>,
    /// The blocked messages for the shards.
    pub blocked: Vec<u8>,
    /// The per-client state of the shards, and their shard records.
    pub clients: Vec<u8>,
}

impl Dispatcher {
    /// Whether admission is currently closed for this message's shard.
    pub(super) fn is_shard_closed(&self, header: &Header) -> bool {
        self.moving.as_ref().is_some_and(|moving| moving.is_closed(header.to().key))
    }

    /// Starts holding the messages that actors of these shards send to other devices. Their earlier messages move with
    /// the shards too: the ones in `sent`, and the ones that wait for another move.
    pub fn prepare_to_leave(&mut self, shards: &ShardSet, sent: Vec<(Header, Vec<u8>)>) {
        assert!(self.moving.is_none(), "one migration at a time");
        let outs = self.journal.unnumbered.take_sent_by(shards).into_iter().chain(sent).collect();
        self.moving = Some(ShardMove { shards: shards.clone(), leaves: true, closed: false, outs, carried: None });
    }

    /// Whether checkpoints must wait until a move is decided. This is the case if another device's message was accepted
    /// for a moving shard, and only a sequence number for the shard's next owner would keep it from being lost.
    pub fn waits_for_decision(&self) -> bool {
        self.journal.unnumbered.has_undecided_forward(&self.link)
    }

    /// Stops admitting messages for the shards that leave. If they leave for another `node`, the client messages that
    /// were already acknowledged still enter the device, because their answers are sent from here.
    pub fn close_shards(&mut self, node: bool) {
        let moving = self.moving.as_mut().expect("they were prepared");
        moving.closed = true;
        self.queues.block_shards(&moving.shards, !node);
    }

    /// Whether the device has consumed all messages admitted before this point. A paused device continues until it has.
    pub fn has_taken(&mut self, point: &mut AdmissionPoint) -> bool {
        let has_taken = self.journal.unsent() == 0 && self.queues.has_reached(&self.link, point);
        if !has_taken {
            self.renew_reserve();
        }
        has_taken
    }

    /// Returns the asks that must be handled before shards leave, by the keys of their askers: all of them if the shards
    /// leave for another `node`. Otherwise only those with an idempotency key, which must move together with its answer.
    pub fn asks(&self, node: bool) -> Vec<u64> {
        if node { self.pending.asks.iter().collect() } else { self.pending.records.keys.running().collect() }
    }

    /// Removes the asks that have been handled: their answers are out, or wait for a checkpoint.
    pub fn leave_out_handled(&self, asks: &mut Vec<u64>) {
        let answered: HashSet<u64> =
            self.journal.held().filter(|held| is_answer(held)).map(|held| held.to().key.0).collect();
        asks.retain(|key| self.pending.asks.contains(key) && !answered.contains(key));
    }

    /// Returns the dispatcher's records for the leaving shards. Call this once their cut is
    /// [closed](Dispatcher::close_cut).
    pub fn write_leaving(&mut self) -> Left {
        let Dispatcher { moving, queues, pending, journal, .. } = self;
        let moving = moving.as_mut().expect("they were prepared");
        let mut left = Left::default();
        let held = journal.closing_leaving();
        let mut outs: Vec<_> = moving.outs.iter().map(|(header, payload)| (header, &payload[..])).chain(held).collect();
        failpoint!(Failpoint::LeavesHeld => outs.clear());
        for (header, payload) in outs {
            checkpoint::push_message(&mut left.outs, RecordKind::Out, 0, header, payload);
        }
        moving.carried = Some(queues.blocked());
        queues.for_each_blocked(|header, payload| {
            checkpoint::push_message(&mut left.blocked, RecordKind::Queued, 1, header, payload);
        });
        let mut record = |kind, body: &[u8]| checkpoint::push_node(&mut left.clients, kind, body);
        pending.clients.write_leaving(&moving.shards, &mut record);
        pending.later.write_all(Some(&moving.shards), &mut record);
        let mut answers = BTreeMap::new();
        // These answers are sent once the checkpoint is durable. By then, their clients may ask again at the shards'
        // new device.
        for (header, payload) in journal.closing_outputs() {
            let (key, shard) = (header.to().key.0, shard_of(header.from().key));
            if !is_answer(header) || !moving.shards.contains(shard) || !pending.asks.contains(&key) {
                continue;
            }
            if header.is_handed_on() {
                record(lanes::record::LATER, &encode_ask(key, shard as u64));
                continue;
            }
            for key in [&key].into_iter().chain(pending.records.keys.repeats_of(key)) {
                pending.clients.write_leaving_answer(&header.with_to(asker(*key)), payload, &mut record);
            }
            answers.insert(key, (header, payload));
        }
        pending.records.write_shards(&moving.shards, &answers, &mut left.clients);
        left
    }

    /// Transfers the migrating shards, with all of this dispatcher's state for them, to another local device. `arriving`
    /// is the state that the other device takes over as adoption `number`. `left` and `arrived` are the new owner
    /// tables of this device and the other one. Returns the answers for the other device that arrived in the meantime.
    pub fn hand_over(
        &mut self,
        to: &mut Dispatcher,
        index: u16,
        number: u64,
        arriving: &[u8],
        left: Owners,
        arrived: Owners,
    ) -> Vec<(Header, Vec<u8>)> {
        let ShardMove { shards, carried, .. } = self.moving.take().expect("they were prepared");
        let mut answers = Vec::new();
        self.queues.drain_blocked(carried.unwrap_or(0), |header, payload| match header.is_for_dispatcher() {
            true => answers.push((*header, payload.to_vec())),
            false => to.queues.block(header, payload),
        });
        to.pending.clients.take_over(&self.pending.clients, &shards);
        self.pending.clients.let_go_of(&shards);
        self.pending.records.let_go_of(&shards);
        to.pending.records.events.expect_shards();
        to.pending.records.keys.inherit_restart(&self.pending.records.keys);
        for record in checkpoint::records(arriving) {
            match record {
                Ok(Record::Queued { header, .. })
                    if is_ask(&header) && self.pending.asks.remove(&header.from().key.0) =>
                {
                    to.pending.asks.insert(header.from().key.0);
                }
                Ok(record) if record.is_dispatcher_state() => {
                    to.pending.records.restore(&record, Origin::Transfer).expect("this node has written it");
                }
                // The answer may later move on from there to another node.
                Ok(Record::Node { kind: kind @ lanes::record::ANSWER, body }) => {
                    let _ = to.pending.clients.take_up(kind, body);
                }
                Ok(Record::Node { kind: lanes::record::LATER, body }) => {
                    to.pending.later.restore(body);
                    decode_asks(body).for_each(|(key, _)| _ = self.pending.later.remove(key));
                }
                _ => {}
            }
        }
        self.link.set_owners(left);
        to.link.set_owners(arrived);
        to.clock = to.clock.merge(self.clock);
        to.shards.give(&shards, index);
        to.adoptions.begin(number);
        to.moving = Some(ShardMove { shards, leaves: false, closed: true, outs: Vec::new(), carried: None });
        answers
    }

    /// Transfers the migrating shards to the device `number` on another node. `index` is this device's index. Returns
    /// the shards' messages that were blocked after [`Dispatcher::write_leaving`].
    pub fn hand_over_elsewhere(&mut self, index: u16, number: u16, left: Owners) -> Vec<(Header, Vec<u8>)> {
        let ShardMove { shards, carried, .. } = self.moving.take().expect("they were prepared");
        let mut rest = Vec::new();
        self.queues.drain_blocked(carried.unwrap_or(0), |header, payload| rest.push((*header, payload.to_vec())));
        self.pending.clients.let_go_of(&shards);
        self.pending.records.let_go_of(&shards);
        self.pending.later.retain_shards(|shard| !shards.contains(shard));
        self.link.set_owners(left);
        self.shards.give_elsewhere(&shards, index, number);
        rest
    }

    /// Takes over shards from a device of another node. `index` is this device's index, `arriving` is the state that it
    /// takes over as adoption `number`, and `arrived` is its new owner table. `term` returns the fencing term of each
    /// shard. Admission for the shards stays closed.
    pub fn take_over(
        &mut self,
        shards: &ShardSet,
        index: u16,
        term: impl Fn(usize) -> u32,
        number: u64,
        arriving: &[u8],
        arrived: Owners,
    ) {
        self.link.set_owners(arrived);
        self.pending.clients.begin_apart(shards);
        self.pending.records.events.expect_shards();
        for record in checkpoint::records(arriving) {
            let record = record.expect("what arrives was written as records");
            if let Record::Cut(cut) = &record {
                self.clock = self.clock.merge(Hlc(cut.hlc));
            }
            if let Err(why) = self.adopt(number, &record) {
                tracing::error!("a record of shards that have arrived is invalid: {why}: this is a bug in Ringhold");
            }
        }
        self.shards.take(shards, index, term);
        self.adoptions.begin(number);
        self.moving =
            Some(ShardMove { shards: shards.clone(), leaves: false, closed: true, outs: Vec::new(), carried: None });
    }

    /// Opens admission for the shards that have arrived, unless it is already open.
    pub fn open_shards(&mut self) {
        if self.moving.take().is_none() {
            return;
        }
        self.queues.unblock(|_, _| true);
        self.let_in();
    }

    /// Records an adoption of these shards that the restored checkpoint does not contain. Call it before the first host
    /// starts.
    pub fn begin_to_adopt(&mut self, number: u64, shards: &ShardSet) {
        self.pending.clients.begin_apart(shards);
        self.adoptions.begin(number);
    }

    /// Restores one record of the adoption with this number.
    ///
    /// # Errors
    /// If the record is not valid.
    pub fn adopt(&mut self, number: u64, record: &Record<'_>) -> Result<(), &'static str> {
        self.keep_if_oversized(record, number);
        match record {
            Record::Queued { header, .. } if is_ask(header) && self.link.ring_pair_of(header.to().key).is_some() => {
                self.pending.asks.insert(header.from().key.0);
            }
            _ if record.is_dispatcher_state() && self.foreign_key(record).is_none() => {
                return self.pending.records.restore(record, Origin::Transfer);
            }
            Record::Node { kind: kind @ lanes::record::APART, body } => {
                let taken = self.pending.clients.take_up(*kind, body);
                return taken.map_err(|_| "a record of a client is invalid");
            }
            Record::Node { kind: lanes::record::LATER, body } => self.pending.later.restore(body),
            // If the client has been forgotten since, there is nothing to add the answer to.
            Record::Node { kind: kind @ lanes::record::ANSWER, body } => {
                let _ = self.pending.clients.take_up(*kind, body);
            }
            _ => {}
        }
        Ok(())
    }

    /// Stops holding all output, because the device continues on its current host. Output that need not wait for a
    /// checkpoint is released immediately, before any new output.
    pub fn release_held(&mut self, out: &mut Outcome) {
        self.journal.end_hold_all();
        self.hand_on_held(out);
    }

    /// Releases the held output that no longer needs to be held.
    fn hand_on_held(&mut self, out: &mut Outcome) {
        let first = out.letters.len();
        for held in self.journal.release(|header| must_wait(self.moving.as_ref(), &self.pending, header)) {
            self.pending.hand_on(&held.header, &held.payload, out);
        }
        self.annotate_poison(out, first);
    }

    /// Cancels the migration, so that the shards stay. If they had already left, they have returned with all their
    /// data.
    pub fn call_off(&mut self, out: &mut Outcome) {
        let Some(ShardMove { outs, .. }) = self.moving.take() else { return };
        // Release output that need not wait for a checkpoint immediately, because the same actors' future output will
        // not be held either.
        for (header, payload) in outs {
            match self.journal.is_committed(&header) {
                true => self.journal.unnumbered.push((header, payload)),
                false => self.pending.hand_on(&header, &payload, out),
            }
        }
        self.hand_on_held(out);
        self.queues.unblock(|header, payload| {
            if header.is_for_dispatcher() {
                self.pending.take_answer(header, payload, out);
            }
            !header.is_for_dispatcher()
        });
        self.let_in();
    }
}
