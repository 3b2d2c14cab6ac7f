//! The dispatcher's role in its device's checkpoints: adding records to a cut, releasing output once the checkpoint is
//! durable, and restoring the records at startup.

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::Key;
use ringhold_actor::message::{HEADER_BYTES, Header, Kind, Reason, split_first};
use ringhold_kernels::checkpoint::{self, Cut, Record};
use ringhold_wire::labelled;

use super::journal::{CutContext, Position, Released};
use super::{Dispatcher, ELSEWHERE, Outcome, Undelivered, is_answer, is_ask, node_record};
use crate::device::state::lanes;
use crate::device::state::shard_records::Origin;

/// The messages that had been admitted at one moment, shortly after a cut. The checkpoint adds them to the cut.
/// Messages that are admitted later, while the cut is still being collected, are not part of the checkpoint.
pub struct Noted {
    position: Position,
    /// The records of the client lanes' positions, and of the messages that were waiting for room.
    clients: Vec<u8>,
    waiting: Vec<u8>,
}

/// Returns a function that appends a message to `part`, as a record of the node.
fn message_writer(part: &mut Vec<u8>) -> impl FnMut(u8, &Header, &[u8]) {
    |kind, header, payload| checkpoint::push_node_message(part, kind, header, payload)
}

impl Dispatcher {
    /// Returns the key of the actor that a record belongs to, if this device does not own that actor.
    pub fn foreign_key(&self, record: &Record<'_>) -> Option<Key> {
        let key = match record {
            Record::Actor { id, .. } => id.key,
            Record::Queued { header, .. } => header.to().key,
            _ => return None,
        };
        self.link.ring_pair_of(key).is_none().then_some(key)
    }

    /// Returns whether the shard of a stored key belongs to another device now.
    ///
    /// # Errors
    /// If it does, although it has never moved. Its records must not be dropped silently.
    pub fn has_left(&self, key: Key) -> Result<bool, &'static str> {
        let is_foreign = self.link.ring_pair_of(key).is_none();
        if is_foreign && !self.shards.has_moved(key) { Err(ELSEWHERE) } else { Ok(is_foreign) }
    }

    /// Restores one record of a checkpoint in this dispatcher. Call it before the first host starts.
    ///
    /// # Errors
    /// If the record is not valid, or belongs to another device.
    pub fn restore(&mut self, record: &Record<'_>, out: &mut Outcome) -> Result<(), &'static str> {
        if let Some(key) = self.foreign_key(record) {
            return self.has_left(key).map(drop);
        }
        self.keep_if_oversized(record, 0);
        let Dispatcher { link, journal, shards, pending, lanes, oversized, .. } = self;
        match record {
            _ if record.is_dispatcher_state() => return pending.records.restore(record, Origin::Checkpoint),
            Record::Queued { header, .. } if is_ask(header) => {
                pending.asks.insert(header.from().key.0);
            }
            // The device will send this reply.
            Record::Out { header, .. } if is_answer(header) => {
                pending.asks.insert(header.to().key.0);
            }
            _ => {}
        }
        let Record::Node { kind, body } = record else { return Ok(()) };
        let not_whole = |_| "a record of the node's lanes is invalid";
        match *kind {
            lanes::record::CLIENT | lanes::record::APART | lanes::record::ANSWER | lanes::record::FORGOTTEN => {
                return pending.clients.take_up(*kind, body).map_err(not_whole);
            }
            lanes::record::LATER => {
                pending.later.restore(body);
                // Asks for shards that have since moved are tracked by their new owner.
                pending.later.retain_shards(|shard| link.ring_pair_of(Key::of_shard(shard as u32)).is_some());
                return Ok(());
            }
            lanes::record::DEVICE | lanes::record::AWAY => {
                out.numbered.extend(lanes.take_up(*kind, body).map_err(not_whole)?);
                return Ok(());
            }
            _ => {}
        }
        let (header, payload, _) = split_first(body).ok_or("a record of the node is not a message")?;
        match *kind {
            node_record::ADMITTED if header.is_for_dispatcher() => {
                pending.take_answer(&header, payload, out);
                Ok(())
            }
            node_record::ADMITTED => {
                let Some(ring) = link.ring_pair_of(header.to().key) else {
                    return if shards.has_moved(header.to().key) { Ok(()) } else { Err(ELSEWHERE) };
                };
                // The message may not fit into a slot: an earlier release admitted such messages, or the slots used to
                // be larger.
                if !link.holds(payload) {
                    match is_ask(&header) {
                        true => pending.fail(header.from().key.0, Reason::TooLarge, Hlc(header.hlc), out),
                        false if labelled::split(payload).is_some() => oversized.push(&header, payload, 0),
                        false => {
                            pending.count(Reason::TooLarge);
                            out.letters.push(Undelivered::new(&header, payload, Reason::TooLarge));
                        }
                    }
                    return Ok(());
                }
                if is_ask(&header) {
                    pending.asks.insert(header.from().key.0);
                }
                journal.restore(ring, &header, payload);
                Ok(())
            }
            node_record::HELD if header.is(Kind::Tell) => {
                // If its sender has moved since, the message has moved with it.
                if link.ring_pair_of(header.from().key).is_some() {
                    journal.unnumbered.push((header, payload.to_vec()));
                }
                Ok(())
            }
            // The actor has moved, and the state of the ask has moved with it.
            node_record::HELD if header.is_handed_on() && link.ring_pair_of(header.from().key).is_none() => Ok(()),
            node_record::HELD => {
                // Only replies have a waiting asker.
                if is_answer(&header) {
                    pending.asks.insert(header.to().key.0);
                }
                pending.hand_on(&header, payload, out);
                Ok(())
            }
            _ => Err("a record is of a kind that this build does not know"),
        }
    }

    /// Asks for a cut whose checkpoint leaves out the timers and deferred asks that are unchanged since the last one.
    pub(crate) fn ask_changes(&mut self, epoch: u64) {
        self.link.ask_changes(epoch);
        self.pending.later.allow_amendment(epoch, self.journal.epoch());
    }

    /// Begins a checkpoint. It is an increment if it has a `base`.
    pub(crate) fn begin_checkpoint(&mut self, base: Option<u64>) {
        self.pending.clients.begin_checkpoint(base);
        self.pending.records.begin_checkpoint(base.is_none());
    }

    /// Records which messages have been admitted. Call this once the device has made its cut: the earlier the call, the
    /// fewer messages from after the cut the checkpoint has to contain.
    pub fn note_cut(&mut self) -> Noted {
        let (mut clients, mut waiting) = (Vec::new(), Vec::new());
        self.pending.clients.note(|kind, body| checkpoint::push_node(&mut clients, kind, body));
        self.lanes.note();
        self.pending.records.note();
        self.dropped.note_cut(self.clock);
        {
            let mut write = message_writer(&mut waiting);
            self.queues.for_each(|header, payload| write(node_record::ADMITTED, header, payload));
        }
        Noted { position: self.journal.position(), clients, waiting }
    }

    /// Closes the device's cut, which `cuts` describe for each ring. Collects the output sent before the cut, and adds
    /// the node's own records to `part`. These records describe the [noted](Dispatcher::note_cut) moment if there is
    /// one, or else the current moment.
    pub fn close_cut(&mut self, cuts: &[Cut], noted: Option<Noted>, part: &mut Vec<u8>, out: &mut Outcome) {
        // All this output was already in the rings when the workers reported their positions.
        while cuts.iter().any(|cut| self.link.taken(cut.ring_pair as usize) < cut.egress) {
            assert!(self.collect(out) > 0, "a worker had put its messages into its ring before it was cut");
        }
        let noted =
            noted.filter(|noted| self.journal.precedes(cuts, &noted.position)).unwrap_or_else(|| self.note_cut());
        let Dispatcher { link, journal, shards, pending, lanes, moving, adoptions, .. } = self;
        // Every admitted message is either in a worker's cut, or is added below.
        part.extend(&noted.clients);
        pending.clients.write_answers(|kind, body| checkpoint::push_node(part, kind, body));
        pending.later.write(cuts[0].epoch, |kind, body| checkpoint::push_node(part, kind, body));
        let (moving, adopted) = (moving.as_ref(), adoptions.taken());
        let context = CutContext { link, shards, lanes, moving, asks: &pending.asks, adopted };
        journal.close(cuts, &noted.position, context, message_writer(part));
        part.extend(&noted.waiting);
        lanes.close(journal.closing_numbered(), |kind, body| checkpoint::push_node(part, kind, body));
    }

    /// Returns the shard records for the checkpoint of the cut that has just been closed. New dead letters get the
    /// `device`'s name and the wall time, from which the numbers of new events are derived too.
    pub(crate) fn write_shard_records(&mut self, device: &str, wall_us: u64) -> Vec<u8> {
        self.stage_letters(device, wall_us);
        self.stage_events(wall_us);
        self.pending.records.write()
    }

    /// Called when the checkpoint of the closed cut is durable. Releases the output that was held for the checkpoint,
    /// and drops the retained messages that it covers. The host may have exited since the cut.
    pub fn commit(&mut self, out: &mut Outcome) {
        let first = out.letters.len();
        let Some(Released { outputs, numbered, leaving, adopted }) = self.journal.commit() else { return };
        self.adoptions.commit(adopted);
        if let Some(moving) = &mut self.moving {
            moving.outs.extend(leaving);
        }
        out.answers.reserve(outputs.iter().map(|(_, held)| HEADER_BYTES + held.header.padded_len()).sum());
        for (_, held) in &outputs {
            self.pending.hand_on(&held.header, &held.payload, out);
        }
        self.pending.clients.commit(self.journal.epoch());
        self.pending.records.commit();
        self.recount_held_letters();
        self.recount_held_events();
        self.follow_reserve();
        out.letters.extend(self.dropped.commit());
        out.letters.extend(self.oversized.commit());
        self.lanes.commit(numbered.iter());
        out.numbered.extend(numbered);
        self.annotate_poison(out, first);
    }

    /// Called when the checkpoint of the closed cut has failed. The output that was held for it either waits for the
    /// next checkpoint or is produced again.
    pub fn give_back(&mut self) {
        if self.journal.roll_back(self.has_host) {
            self.pending.clients.give_back();
            self.lanes.give_back();
            self.recount_held_letters();
        }
    }
}
