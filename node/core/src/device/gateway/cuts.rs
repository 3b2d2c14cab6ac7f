//! The gateway's part in its device's checkpoints: what it adds to a cut, what a durable checkpoint releases, and what a start
//! restores.

use std::collections::VecDeque;

use ringhold_cluster::failpoint;
use ringhold_kernels::checkpoint::{self, Cut, Record};
use ringhold_kernels::hlc::Hlc;
use ringhold_kernels::id::Key;
use ringhold_kernels::message::{Header, Kind, Reason, append, split_first};

use super::kept::{Closing, Held, Noted};
use super::{DeviceGateway, ELSEWHERE, Outcome, Undelivered, goes_to, is_answer, is_ask, node_record};
use crate::device::lanes::{self, Away};
use crate::runtime::failpoint::Failpoint;

impl DeviceGateway {
    /// Restores one record of a checkpoint in this gateway. Call it before the first host starts.
    ///
    /// # Errors
    /// If the record is not valid, or belongs to another device.
    pub fn take_up(&mut self, record: &Record<'_>, out: &mut Outcome) -> Result<(), &'static str> {
        let DeviceGateway { link, kept, pending, lanes, .. } = self;
        let kept = kept.as_mut().expect("only a gateway with checkpoints restores one");
        // Whatever belongs to an actor must have a lane here, or it would be dropped silently, unless its shard has moved since.
        let of = match record {
            Record::Actor { id, .. } => Some(id.key),
            Record::Queued { header, .. } => Some(header.to().key),
            _ => None,
        };
        if let Some(key) = of.filter(|key| link.ring_pair_of(*key).is_none()) {
            kept.passed_over = true;
            return if kept.keeping.shards.has_moved(key) { Ok(()) } else { Err(ELSEWHERE) };
        }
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
                let Some(lane) = link.ring_pair_of(header.to().key) else {
                    return if kept.keeping.shards.has_moved(header.to().key) { Ok(()) } else { Err(ELSEWHERE) };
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
                kept.lanes[lane].log.push(&header, payload);
                Ok(())
            }
            node_record::HELD if header.is(Kind::Tell) => {
                // If its sender has moved since, the message has moved with it.
                if link.ring_pair_of(header.from().key).is_some() {
                    kept.unnumbered.push_back((header, payload.to_vec()));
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
        let DeviceGateway { kept, pending, lanes, transit, blocked, waiting, .. } = self;
        let kept = kept.as_ref().expect("only a gateway with checkpoints is cut");
        let ends = kept.lanes.iter().map(|lane| lane.log.end()).collect();
        let mut noted = Noted { ends, clients: Vec::new(), waiting: Vec::new(), forwarded: kept.forwarded };
        pending.clients.note(|kind, body| checkpoint::push_node(&mut noted.clients, kind, body));
        lanes.note();
        let mut body = Vec::new();
        for queue in [transit, blocked, waiting] {
            queue.for_each(|header, payload| {
                body.clear();
                append(&mut body, header, payload);
                checkpoint::push_node(&mut noted.waiting, node_record::ADMITTED, &body);
            });
        }
        noted
    }

    /// Returns whether the cut has nothing that came after this was noted.
    fn precedes(&self, cuts: &[Cut], noted: &Noted) -> bool {
        let Some(kept) = &self.kept else { return false };
        let came_before =
            |cut: &Cut| kept.lanes[cut.ring_pair as usize].number(cut.ingress) <= noted.ends[cut.ring_pair as usize];
        noted.forwarded == kept.forwarded && cuts.iter().all(came_before)
    }

    /// Closes the cut of the device, which its lanes' records describe: collects what was sent before it, and adds the node's own
    /// records to `part`, of the moment that was [noted](DeviceGateway::note_cut), if one was, or else of this one.
    pub fn close_cut(&mut self, cuts: &[Cut], noted: Option<Noted>, part: &mut Vec<u8>, out: &mut Outcome) {
        // All of it was in the rings when the lanes reported their positions.
        while cuts.iter().any(|cut| self.link.taken(cut.ring_pair as usize) < cut.egress) {
            assert!(self.collect(out) > 0, "a lane had put its messages into its ring before it was cut");
        }
        if self.kept.is_none() {
            return;
        }
        let noted = noted.filter(|noted| self.precedes(cuts, noted)).unwrap_or_else(|| self.note_cut());
        let DeviceGateway { link, kept, pending, lanes, moving, .. } = self;
        let Some(kept) = kept else { return };
        // Whatever had been admitted is at a worker that was cut, or is added below.
        part.extend(&noted.clients);
        pending.clients.write_answers(|kind, body| checkpoint::push_node(part, kind, body));
        pending.write_later(None, |kind, body| checkpoint::push_node(part, kind, body));
        let mut body = Vec::new();
        let mut away = Vec::new();
        let mut record = |kind, header: &Header, payload: &[u8]| {
            body.clear();
            append(&mut body, header, payload);
            checkpoint::push_node(part, kind, &body);
        };
        let (mut marks, mut outputs, mut leaving) = (Vec::new(), Vec::new(), Vec::new());
        let mut undecided = Vec::new();
        let shards = kept.keeping.shards.clone();
        // An earlier checkpoint has these, too.
        moving.iter().flat_map(|moving| &moving.outs).for_each(|(header, payload)| {
            record(node_record::HELD, header, payload);
        });
        let (wait, decided): (VecDeque<_>, VecDeque<_>) =
            std::mem::take(&mut kept.unnumbered).into_iter().partition(|(header, _)| {
                kept.undecided.has(header.to().key) && link.ring_pair_of(header.from().key).is_some()
            });
        wait.iter().for_each(|(header, payload)| record(node_record::HELD, header, payload));
        kept.unnumbered = wait;
        let number =
            |(header, payload): (Header, Vec<u8>)| lanes.number(shards.number_of(header.to().key), header, payload);
        let again: Vec<Away> = decided.into_iter().map(number).collect();
        for cut in cuts {
            let number = cut.ring_pair as usize;
            let lane = &mut kept.lanes[number];
            let mark = lane.number(cut.ingress);
            lane.log.for_each_of(mark..noted.ends[number], |header, payload| {
                record(node_record::ADMITTED, header, payload);
            });
            marks.push((number, mark));
            while let Some(held) = lane.held.pop_front_if(|held| held.in_ring < cut.egress) {
                let Held { in_ring, header, payload } = held;
                match goes_to(&shards, &header) {
                    Some(_) if moving.as_ref().is_some_and(|moving| moving.leaves_with(&header)) => {
                        record(node_record::HELD, &header, &payload);
                        leaving.push((number, Held { in_ring, header, payload }));
                    }
                    Some(_) if kept.undecided.has(header.to().key) => {
                        record(node_record::HELD, &header, &payload);
                        undecided.push((number, Held { in_ring, header, payload }));
                    }
                    Some(device) => away.push((number, in_ring, lanes.number(device, header, payload))),
                    // The ask has its answer already, from an actor that need not wait for this checkpoint.
                    None if header.is_handed_on() && !pending.asks.contains(&header.to().key.0) => {}
                    None => {
                        record(node_record::HELD, &header, &payload);
                        outputs.push((number, Held { in_ring, header, payload }));
                    }
                }
            }
        }
        part.extend(&noted.waiting);
        let numbered = again.iter().chain(away.iter().map(|(_, _, away)| away));
        lanes.close(numbered, |kind, body| checkpoint::push_node(part, kind, body));
        let epoch = cuts.first().map_or(0, |cut| cut.epoch);
        let adopted = kept.adopted;
        kept.closing = Some(Closing { epoch, marks, outputs, away, again, leaving, undecided, adopted });
    }

    /// Handles that the checkpoint of the closed cut is durable: releases the output that was held for it, and drops the retained
    /// messages that it covers. Its host may have ended since.
    pub fn commit(&mut self, out: &mut Outcome) {
        let first = out.letters.len();
        let DeviceGateway { kept, pending, lanes, moving, is_last, .. } = self;
        let Some(kept) = kept else { return };
        let Some(closing) = kept.closing.take() else { return };
        let Closing { epoch, marks, outputs, away, again, leaving, undecided, adopted } = closing;
        kept.keeping.epoch = epoch;
        kept.pace.end();
        kept.adopted_durably = adopted;
        if let Some(moving) = moving {
            moving.outs.extend(leaving.into_iter().map(|(_, Held { header, payload, .. })| (header, payload)));
        }
        kept.unnumbered.extend(undecided.into_iter().map(|(_, Held { header, payload, .. })| (header, payload)));
        // Output held for the last checkpoint is released once, where the device starts from it.
        for (_, Held { header, payload, .. }) in outputs.into_iter().filter(|_| !*is_last) {
            pending.hand_on(&header, &payload, out);
        }
        pending.clients.commit();
        lanes.commit(again.iter().chain(away.iter().map(|(_, _, away)| away)));
        out.numbered.extend(again);
        out.numbered.extend(away.into_iter().map(|(_, _, away)| away));
        for (lane, mut mark) in marks {
            let log = &mut kept.lanes[lane].log;
            failpoint!(Failpoint::CoversLess => mark = mark.saturating_sub(2));
            failpoint!(Failpoint::CoversMore => mark = log.next().min(mark + 2));
            log.cover(mark);
        }
        self.judge(out, first);
    }

    /// Handles that the closed cut's checkpoint failed: the output that was held for it waits for the next one, or is produced
    /// again.
    pub fn give_back(&mut self) {
        let Some(kept) = &mut self.kept else { return };
        kept.pace.end();
        let Some(Closing { outputs, away, again, leaving, undecided, .. }) = kept.closing.take() else { return };
        self.pending.clients.give_back();
        self.lanes.give_back();
        // These go before what has come since.
        let later = std::mem::take(&mut kept.unnumbered);
        kept.unnumbered =
            again.into_iter().map(|Away { header, payload, .. }| (header, payload)).chain(later).collect();
        if self.has_host {
            let away = away
                .into_iter()
                .map(|(lane, in_ring, Away { header, payload, .. })| (lane, Held { in_ring, header, payload }));
            let mut held: Vec<_> = outputs.into_iter().chain(away).chain(leaving).chain(undecided).collect();
            held.sort_by_key(|(_, held)| std::cmp::Reverse(held.in_ring));
            held.into_iter().for_each(|(lane, held)| kept.lanes[lane].held.push_front(held));
        }
    }
}
