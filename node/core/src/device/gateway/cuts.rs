//! The gateway's part in its device's checkpoints: what it adds to a cut, what a durable checkpoint releases, and what a start
//! restores.

use ringhold_kernels::checkpoint::{self, Cut, Record};
use ringhold_kernels::hlc::Hlc;
use ringhold_kernels::id::Key;
use ringhold_kernels::message::{Header, Kind, Reason, append, split_first};

use super::journal::{CutContext, Position, Released};
use super::{DeviceGateway, ELSEWHERE, Outcome, Undelivered, is_answer, is_ask, node_record};
use crate::device::lanes;

/// What had been admitted at one moment: what a checkpoint of an earlier cut adds to it. Later messages are no part of it, though
/// it takes a while to collect.
pub struct Noted {
    position: Position,
    /// Records of how far the lanes from clients had got, and of what waited for room.
    clients: Vec<u8>,
    waiting: Vec<u8>,
}

/// Returns a function that appends a message to `part`, as a record of the node.
fn message_writer(part: &mut Vec<u8>) -> impl FnMut(u8, &Header, &[u8]) {
    let mut body = Vec::new();
    move |kind, header, payload| {
        body.clear();
        append(&mut body, header, payload);
        checkpoint::push_node(part, kind, &body);
    }
}

impl DeviceGateway {
    /// Returns the key of the actor that a record belongs to, if that is no actor of this device.
    pub fn foreign_key(&self, record: &Record<'_>) -> Option<Key> {
        let key = match record {
            Record::Actor { id, .. } => id.key,
            Record::Queued { header, .. } => header.to().key,
            _ => return None,
        };
        self.link.ring_pair_of(key).is_none().then_some(key)
    }

    /// Restores one record of a checkpoint in this gateway. Call it before the first host starts.
    ///
    /// # Errors
    /// If the record is not valid, or belongs to another device.
    pub fn restore(&mut self, record: &Record<'_>, out: &mut Outcome) -> Result<(), &'static str> {
        if let Some(key) = self.foreign_key(record) {
            // It would be dropped silently otherwise.
            return if self.shards.has_moved(key) { Ok(()) } else { Err(ELSEWHERE) };
        }
        let DeviceGateway { link, journal, shards, pending, lanes, .. } = self;
        match record {
            Record::Queued { header, .. } if is_ask(header) => {
                pending.asks.insert(header.from().key.0);
            }
            // The device will send it.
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
                pending.take_up_later(body);
                // Those that have moved since are known where they are now.
                pending.later.retain(|_, shard| link.ring_pair_of(Key::of_shard((*shard).into())).is_some());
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
            node_record::ADMITTED if header.is_for_gateway() => {
                pending.take_answer(&header, payload, out);
                Ok(())
            }
            node_record::ADMITTED => {
                let Some(ring) = link.ring_pair_of(header.to().key) else {
                    return if shards.has_moved(header.to().key) { Ok(()) } else { Err(ELSEWHERE) };
                };
                // An earlier release admitted messages that fit into no slot, or the slots were larger.
                if !link.holds(payload) {
                    match is_ask(&header) {
                        true => pending.fail(header.from().key.0, Reason::TooLarge, Hlc(header.hlc), out),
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
            // What is known of the ask has moved, too.
            node_record::HELD if header.is_handed_on() && link.ring_pair_of(header.from().key).is_none() => Ok(()),
            node_record::HELD => {
                // Only answers have an asker that waits for them.
                if is_answer(&header) {
                    pending.asks.insert(header.to().key.0);
                }
                pending.hand_on(&header, payload, out);
                Ok(())
            }
            _ => Err("a record is of a kind that this build does not know"),
        }
    }

    /// Notes what has been admitted. Call it once the device has made its cut: the earlier, the less the checkpoint has to contain of
    /// what comes behind that.
    pub fn note_cut(&mut self) -> Noted {
        let (mut clients, mut waiting) = (Vec::new(), Vec::new());
        self.pending.clients.note(|kind, body| checkpoint::push_node(&mut clients, kind, body));
        self.lanes.note();
        {
            let mut write = message_writer(&mut waiting);
            self.queues.for_each(|header, payload| write(node_record::ADMITTED, header, payload));
        }
        Noted { position: self.journal.position(), clients, waiting }
    }

    /// Closes the cut of the device, which `cuts` describe for each ring: collects what was sent before it, and adds the node's own
    /// records to `part`, of the moment that was [noted](DeviceGateway::note_cut), if one was, or else of this one.
    pub fn close_cut(&mut self, cuts: &[Cut], noted: Option<Noted>, part: &mut Vec<u8>, out: &mut Outcome) {
        // All of it was in the rings when the workers reported their positions.
        while cuts.iter().any(|cut| self.link.taken(cut.ring_pair as usize) < cut.egress) {
            assert!(self.collect(out) > 0, "a worker had put its messages into its ring before it was cut");
        }
        let noted =
            noted.filter(|noted| self.journal.precedes(cuts, &noted.position)).unwrap_or_else(|| self.note_cut());
        let DeviceGateway { link, journal, shards, pending, lanes, moving, adoptions, .. } = self;
        // Whatever had been admitted is at a worker that was cut, or is added below.
        part.extend(&noted.clients);
        pending.clients.write_answers(|kind, body| checkpoint::push_node(part, kind, body));
        pending.write_later(None, |kind, body| checkpoint::push_node(part, kind, body));
        let (moving, adopted) = (moving.as_ref(), adoptions.taken());
        let context = CutContext { link, shards, lanes, moving, asks: &pending.asks, adopted };
        journal.close(cuts, &noted.position, context, message_writer(part));
        part.extend(&noted.waiting);
        lanes.close(journal.closing_numbered(), |kind, body| checkpoint::push_node(part, kind, body));
    }

    /// Handles that the checkpoint of the closed cut is durable: releases the output that was held for it, and drops the retained
    /// messages that it covers. Its host may have ended since.
    pub fn commit(&mut self, out: &mut Outcome) {
        let first = out.letters.len();
        let Some(Released { outputs, numbered, leaving, adopted }) = self.journal.commit() else { return };
        self.adoptions.commit(adopted);
        if let Some(moving) = &mut self.moving {
            moving.outs.extend(leaving);
        }
        for (header, payload) in outputs {
            self.pending.hand_on(&header, &payload, out);
        }
        self.pending.clients.commit(self.journal.epoch());
        self.lanes.commit(numbered.iter());
        out.numbered.extend(numbered);
        self.annotate_poison(out, first);
    }

    /// Handles that the closed cut's checkpoint failed: the output that was held for it waits for the next one, or is produced
    /// again.
    pub fn give_back(&mut self) {
        if self.journal.roll_back(self.has_host) {
            self.pending.clients.give_back();
            self.lanes.give_back();
        }
    }
}
