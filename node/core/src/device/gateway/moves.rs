//! The gateway's part in the migration of shards from its device, or to it.
//!
//! On the source, what the shards' actors send to other devices is held first, so that it moves with them and not after them.
//! Then the gateway admits nothing more for the shards, and blocks what other devices send to them. Once the workers have taken
//! what had been admitted, the device is cut: all that is left of the shards is in the cut, held, or blocked. The target does the
//! same in reverse.

use std::collections::{HashSet, VecDeque};

use ringhold_cluster::failpoint;
use ringhold_kernels::checkpoint::{self, Kind as RecordKind, Record};
use ringhold_kernels::hlc::Hlc;
use ringhold_kernels::id::Key;
use ringhold_kernels::message::{Header, Kind};
use ringhold_kernels::outbox::{Owners, shard_of};
use ringhold_kernels::queue::Queue;

use super::{DeviceGateway, Held, Outcome, is_answer, is_ask};
use crate::device::lanes;
use crate::device::pending_asks::later_record;
use crate::membership::shards::ShardSet;
use crate::runtime::failpoint::Failpoint;

/// Shards that are about to leave or arrive.
pub(super) struct ShardMove {
    shards: ShardSet,
    leaves: bool,
    /// Nothing is admitted for them.
    closed: bool,
    /// Messages from their actors to other devices that the last checkpoint contains without a sequence number: they move with
    /// the shards.
    pub outs: Vec<(Header, Vec<u8>)>,
    /// How many of the blocked messages move with them, once what moves has been written.
    carried: Option<usize>,
}

impl ShardMove {
    /// Whether what is known of this key's shard has been written for another device.
    pub fn has_left(&self, key: Key) -> bool {
        self.carried.is_some() && self.shards.has(key)
    }

    /// Whether an output message moves with its sender.
    pub fn leaves_with(&self, header: &Header) -> bool {
        self.leaves && header.is(Kind::Tell) && self.shards.has(header.from().key)
    }
}

/// The point up to which a device must have taken the messages that were admitted.
pub struct Taken {
    transit: u64,
    waiting: u64,
    /// The position in each lane, once all of that is in the rings.
    rings: Option<Vec<u64>>,
}

/// What a gateway had of shards that leave, as records.
#[derive(Default)]
pub struct Left {
    /// Messages that their actors had sent.
    pub outs: Vec<u8>,
    /// Messages for them that were blocked.
    pub blocked: Vec<u8>,
    /// What is known of clients.
    pub clients: Vec<u8>,
}

impl DeviceGateway {
    /// Whether nothing is admitted for this message's actor now.
    pub(super) fn takes_none(&self, header: &Header) -> bool {
        self.moving.as_ref().is_some_and(|moving| moving.closed && moving.shards.has(header.to().key))
    }

    /// Holds from now on what actors of these shards send to other devices. What they had `sent` before, and what waits for another
    /// move, goes along too.
    pub fn prepare_to_leave(&mut self, shards: &ShardSet, sent: Vec<(Header, Vec<u8>)>) {
        assert!(self.moving.is_none(), "one migration at a time");
        let kept = self.kept.as_mut().expect("only a device with checkpoints gives shards");
        let (theirs, others): (VecDeque<_>, VecDeque<_>) =
            std::mem::take(&mut kept.unnumbered).into_iter().partition(|(header, _)| shards.has(header.from().key));
        kept.unnumbered = others;
        let outs = theirs.into_iter().chain(sent).collect();
        self.moving = Some(ShardMove { shards: shards.clone(), leaves: true, closed: false, outs, carried: None });
    }

    /// Has the checkpoints from now on contain what this device's actors send to these shards without a sequence number, until
    /// the move with this id is [decided](DeviceGateway::decide).
    pub fn defer(&mut self, id: u64, shards: &ShardSet) {
        if let Some(kept) = &mut self.kept {
            kept.undecided.0.push((id, shards.clone()));
        }
    }

    /// Ends [`DeviceGateway::defer`]: the next checkpoint numbers these messages for the present owner.
    pub fn decide(&mut self, id: u64) {
        if let Some(kept) = &mut self.kept {
            kept.undecided.0.retain(|(other, _)| *other != id);
        }
    }

    /// Whether messages for some of these shards still wait for another move of theirs.
    pub fn has_deferred(&self, shards: &ShardSet) -> bool {
        let kept = self.kept.as_ref();
        kept.is_some_and(|kept| kept.undecided.0.iter().any(|(_, other)| !other.and(shards).is_empty()))
    }

    /// Whether there can be no checkpoint until a move is decided: a message of another device has been taken for a shard that
    /// moves, and only the sequence number of the next device would keep it from being lost.
    pub fn waits_for_decision(&self) -> bool {
        let Some(kept) = self.kept.as_ref().filter(|kept| !kept.undecided.0.is_empty()) else { return false };
        let is_passed_on = |header: &Header| self.link.ring_pair_of(header.from().key).is_none();
        kept.unnumbered.iter().any(|(header, _)| kept.undecided.has(header.to().key) && is_passed_on(header))
    }

    /// Stops admitting messages for the shards that leave. If they leave for another `node`, what clients have been told is taken
    /// still goes in first: its answers are sent from here.
    pub fn close_shards(&mut self, node: bool) {
        let DeviceGateway { moving, transit, waiting, blocked, .. } = self;
        let moving = moving.as_mut().expect("they were prepared");
        moving.closed = true;
        for queue in [Some(transit), Some(waiting).filter(|_| !node)].into_iter().flatten() {
            let mut stays = Queue::default();
            queue.drain(|header, payload| {
                let to = if moving.shards.has(header.to().key) { &mut *blocked } else { &mut stays };
                to.push(header, payload);
                true
            });
            stays.drain(|header, payload| {
                queue.push(header, payload);
                true
            });
        }
    }

    /// Returns the point at which the device will have taken all that was admitted until now.
    pub fn let_in_until_now(&self) -> Taken {
        Taken { transit: self.transit.pushed(), waiting: self.waiting.pushed(), rings: None }
    }

    /// Whether the device has reached this point.
    pub fn has_taken(&self, taken: &mut Taken) -> bool {
        let waits = self.transit.popped() < taken.transit || self.waiting.popped() < taken.waiting;
        if waits || self.unsent() > 0 {
            return false;
        }
        let lanes = 0..self.link.ring_pairs();
        let rings = taken.rings.get_or_insert_with(|| lanes.map(|lane| self.link.pushed(lane)).collect());
        rings.iter().enumerate().all(|(lane, until)| self.link.done(lane) >= *until)
    }

    /// Returns the asks that have no answer yet, by the keys of their askers.
    pub fn asks(&self) -> Vec<u64> {
        self.pending.asks.iter().copied().collect()
    }

    /// Removes the asks that have been handled: their answers are out, or wait for a checkpoint.
    pub fn leave_out_handled(&self, asks: &mut Vec<u64>) {
        let held = self.kept.iter().flat_map(|kept| &kept.lanes).flat_map(|lane| &lane.held);
        let answered: HashSet<u64> =
            held.filter(|held| is_answer(&held.header)).map(|held| held.header.to().key.0).collect();
        asks.retain(|key| self.pending.asks.contains(key) && !answered.contains(key));
    }

    /// Returns what is here of the shards that leave, once the cut at which they do is [closed](DeviceGateway::close_cut).
    pub fn write_leaving(&mut self) -> Left {
        let DeviceGateway { moving, blocked, pending, kept, .. } = self;
        let moving = moving.as_mut().expect("they were prepared");
        let closing = kept.as_ref().and_then(|kept| kept.closing.as_ref()).expect("the cut was closed");
        let mut left = Left::default();
        let held = closing.leaving.iter().map(|(_, held)| (&held.header, &held.payload));
        let mut outs: Vec<_> = moving.outs.iter().map(|(header, payload)| (header, payload)).chain(held).collect();
        failpoint!(Failpoint::LeavesHeld => outs.clear());
        for (header, payload) in outs {
            checkpoint::push_message(&mut left.outs, RecordKind::Out, 0, header, payload);
        }
        moving.carried = Some(blocked.len());
        blocked.for_each(|header, payload| {
            checkpoint::push_message(&mut left.blocked, RecordKind::Queued, 1, header, payload);
        });
        let mut record = |kind, body: &[u8]| checkpoint::push_node(&mut left.clients, kind, body);
        pending.clients.write_leaving(&moving.shards, &mut record);
        pending.write_later(Some(&moving.shards), &mut record);
        // These are sent once the checkpoint is durable. By then, their clients may ask again at the shards' new device.
        for (_, Held { header, payload, .. }) in &closing.outputs {
            let (key, shard) = (header.to().key.0, shard_of(header.from().key));
            if !is_answer(header) || !moving.shards.contains(shard) || !pending.asks.contains(&key) {
                continue;
            }
            match header.is_handed_on() {
                true => record(lanes::record::LATER, &later_record(key, shard as u16)),
                false => pending.clients.write_leaving_answer(header, payload, &mut record),
            }
        }
        left
    }

    /// Transfers the migrating shards to another device, with all that is known of them here. `arriving` is the state that the
    /// other device takes over, as the adoption of this number; the tables are each device's owners of shards from now on. Returns
    /// answers that have come meanwhile and are for the other device.
    pub fn hand_over(
        &mut self,
        to: &mut DeviceGateway,
        index: u16,
        number: u64,
        arriving: &[u8],
        left: Owners,
        arrived: Owners,
    ) -> Vec<(Header, Vec<u8>)> {
        let ShardMove { shards, carried, .. } = self.moving.take().expect("they were prepared");
        let (mut gone, mut answers) = (0, Vec::new());
        self.blocked.drain(|header, payload| {
            match gone >= carried.unwrap_or(0) {
                true if header.is_for_gateway() => answers.push((*header, payload.to_vec())),
                true => to.blocked.push(header, payload),
                false => {}
            }
            gone += 1;
            true
        });
        to.pending.clients.take_over(&self.pending.clients, &shards);
        self.pending.clients.let_go_of(&shards);
        for record in checkpoint::records(arriving) {
            match record {
                Ok(Record::Queued { header, .. })
                    if is_ask(&header) && self.pending.asks.remove(&header.from().key.0) =>
                {
                    to.pending.asks.insert(header.from().key.0);
                }
                // From there, it may move on to another node.
                Ok(Record::Node { kind: kind @ lanes::record::ANSWER, body }) => {
                    let _ = to.pending.clients.take_up(kind, body);
                }
                Ok(Record::Node { kind: lanes::record::LATER, body }) => {
                    for key in to.pending.take_up_later(body) {
                        self.pending.later.remove(&key);
                    }
                }
                _ => {}
            }
        }
        self.link.set_owners(left);
        to.link.set_owners(arrived);
        to.clock = to.clock.merge(self.clock);
        let theirs = to.kept.as_mut().expect("only a device with checkpoints takes shards");
        theirs.keeping.shards.give(&shards, index);
        theirs.adoption = number;
        to.moving = Some(ShardMove { shards, leaves: false, closed: true, outs: Vec::new(), carried: None });
        answers
    }

    /// Transfers the migrating shards to the device of this number, on another node. Returns the messages for them that were
    /// blocked after [`DeviceGateway::write_leaving`]. `index` is that of this device.
    pub fn hand_over_elsewhere(&mut self, index: u16, number: u16, left: Owners) -> Vec<(Header, Vec<u8>)> {
        let ShardMove { shards, carried, .. } = self.moving.take().expect("they were prepared");
        let (mut gone, mut rest) = (0, Vec::new());
        self.blocked.drain(|header, payload| {
            if gone >= carried.unwrap_or(0) {
                rest.push((*header, payload.to_vec()));
            }
            gone += 1;
            true
        });
        self.pending.clients.let_go_of(&shards);
        self.pending.later.retain(|_, shard| !shards.contains((*shard).into()));
        self.link.set_owners(left);
        self.kept
            .as_mut()
            .expect("only a device with checkpoints gives shards")
            .keeping
            .shards
            .give_elsewhere(&shards, index, number);
        rest
    }

    /// Takes over shards from a device of another node. `index` is that of this device, `arriving` the state that it takes over
    /// as the adoption of this number, and `arrived` its table of owners from now on. `term` returns the fencing term of each
    /// shard. Nothing is admitted for the shards yet.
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
        for record in checkpoint::records(arriving) {
            let record = record.expect("what arrives was written as records");
            if let Record::Cut(cut) = &record {
                self.clock = self.clock.merge(Hlc(cut.hlc));
            }
            if let Err(why) = self.adopt(&record) {
                tracing::error!("a record of shards that have arrived is invalid: {why}: this is a bug in Ringhold");
            }
        }
        let kept = self.kept.as_mut().expect("only a device with checkpoints takes shards");
        kept.keeping.shards.take(shards, index, term);
        kept.adoption = number;
        self.moving =
            Some(ShardMove { shards: shards.clone(), leaves: false, closed: true, outs: Vec::new(), carried: None });
    }

    /// Admits messages for the shards that have arrived, if it does not yet.
    pub fn open_shards(&mut self) {
        if self.moving.take().is_none() {
            return;
        }
        let DeviceGateway { blocked, transit, .. } = self;
        blocked.drain(|header, payload| {
            transit.push(header, payload);
            true
        });
        self.let_in();
    }

    /// Records that the device's host has taken over this adoption, and that checkpoints contain it from now on.
    pub fn has_adopted(&mut self, number: u64) {
        let kept = self.kept.as_mut().expect("only a device with checkpoints takes shards");
        kept.adopted = kept.adopted.max(number);
    }

    /// Sets the last adoption that the restored checkpoint contains. Call it before the first host starts.
    pub fn begin_adopted(&mut self, number: u64) {
        let kept = self.kept.as_mut().expect("only a device with checkpoints takes shards");
        (kept.adopted, kept.adopted_durably) = (number, number);
    }

    /// Whether the restored checkpoint contains actors that belong to another device by now.
    pub fn has_passed_over(&self) -> bool {
        self.kept.as_ref().is_some_and(|kept| kept.passed_over)
    }

    /// Returns the last adoption that a durable checkpoint contains, if there is a later one.
    pub fn lacks_after(&self) -> Option<u64> {
        let kept = self.kept.as_ref()?;
        (kept.adoption > kept.adopted_durably).then_some(kept.adopted_durably)
    }

    /// Returns the last adoption that the checkpoint in progress contains.
    pub fn closing_adopted(&self) -> u64 {
        let closing = self.kept.as_ref().and_then(|kept| kept.closing.as_ref());
        closing.map_or(0, |closing| closing.adopted)
    }

    /// Returns the last adoption that the host has taken over, and the last that a durable checkpoint contains.
    pub fn adopted(&self) -> (u64, u64) {
        self.kept.as_ref().map_or((0, 0), |kept| (kept.adopted, kept.adopted_durably))
    }

    /// Records an adoption of these shards that the restored checkpoint does not contain. Call it before the first host starts.
    pub fn begin_to_adopt(&mut self, number: u64, shards: &ShardSet) {
        self.pending.clients.begin_apart(shards);
        self.kept.as_mut().expect("only a device with checkpoints takes shards").adoption = number;
    }

    /// Restores one record of an adoption.
    ///
    /// # Errors
    /// If the record is not valid.
    pub fn adopt(&mut self, record: &Record<'_>) -> Result<(), &'static str> {
        match record {
            Record::Queued { header, .. } if is_ask(header) && self.link.ring_pair_of(header.to().key).is_some() => {
                self.pending.asks.insert(header.from().key.0);
            }
            Record::Node { kind: kind @ lanes::record::APART, body } => {
                let taken = self.pending.clients.take_up(*kind, body);
                return taken.map_err(|_| "a record of a client is invalid");
            }
            Record::Node { kind: lanes::record::LATER, body } => _ = self.pending.take_up_later(body),
            // If the client has been forgotten since, there is nothing to add the answer to.
            Record::Node { kind: kind @ lanes::record::ANSWER, body } => {
                let _ = self.pending.clients.take_up(*kind, body);
            }
            _ => {}
        }
        Ok(())
    }

    /// Holds all output from now on for the checkpoint from which the device is to continue: what is sent after the cut is
    /// produced again. This ends when the host is lost, or with [`DeviceGateway::release_held`].
    pub fn hold_all(&mut self) {
        self.holds_all = true;
    }

    /// Like [`DeviceGateway::hold_all`], but until the node has stopped, and also for hosts that start before that.
    pub fn hold_to_end(&mut self) {
        (self.holds_all, self.ends) = (true, true);
    }

    /// Whether all output is held until the node has stopped: only the last checkpoint is made from then on.
    pub fn holds_to_end(&self) -> bool {
        self.ends
    }

    /// Sets whether the next checkpoint is the last.
    pub fn set_last(&mut self, is_last: bool) {
        self.is_last = is_last;
    }

    /// Stops holding all output, because the device continues as it is. What need not wait for a checkpoint is released at once,
    /// before any new output.
    pub fn release_held(&mut self, out: &mut Outcome) {
        self.holds_all = self.ends;
        self.hand_on_held(out);
    }

    /// Releases what was held and need not be any more.
    fn hand_on_held(&mut self, out: &mut Outcome) {
        let DeviceGateway { kept, pending, moving, holds_all, .. } = self;
        let Some(kept) = kept.as_mut().filter(|_| !*holds_all) else { return };
        let first = out.letters.len();
        let lanes: Vec<_> = kept.lanes.iter_mut().map(|lane| std::mem::take(&mut lane.held)).collect();
        for (number, held) in lanes.into_iter().enumerate() {
            for held in held {
                let leaves = moving.as_ref().is_some_and(|moving| moving.leaves_with(&held.header));
                match leaves || kept.holds(&held.header) {
                    true => kept.lanes[number].held.push_back(held),
                    false => pending.hand_on(&held.header, &held.payload, out),
                }
            }
        }
        self.judge(out, first);
    }

    /// Cancels the migration: the shards stay. If they had left already, they are back, with all that had left with them.
    pub fn call_off(&mut self, out: &mut Outcome) {
        let Some(ShardMove { outs, .. }) = self.moving.take() else { return };
        let DeviceGateway { kept, pending, .. } = self;
        let kept = kept.as_mut().expect("only a device with checkpoints gives shards");
        // What need not wait for a checkpoint is released at once, because what its actors send from now on will be, too.
        for (header, payload) in outs {
            match kept.holds(&header) {
                true => kept.unnumbered.push_back((header, payload)),
                false => pending.hand_on(&header, &payload, out),
            }
        }
        self.hand_on_held(out);
        let DeviceGateway { blocked, transit, pending, .. } = self;
        blocked.drain(|header, payload| {
            match header.is_for_gateway() {
                true => pending.take_answer(header, payload, out),
                false => transit.push(header, payload),
            }
            true
        });
        self.let_in();
    }
}
