//! Compares checkpoints that amend the records of clients with checkpoints that contain all records.

use std::sync::Arc;

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::ActorId;
use ringhold_actor::message::Kind;
use ringhold_kernels::checkpoint::{self, Record};
use ringhold_storage::blocks::InMemory;
use ringhold_storage::checkpoints::{About, Checkpoints, Error, Options, Part, Replica, Taken, replica_name};
use ringhold_wire::frame::client_id;

use super::*;

const DEVICE: &str = "cpu0";

fn store() -> Checkpoints {
    Checkpoints::open(Arc::new(InMemory::default()), Options::default()).unwrap()
}

fn ask(lanes: &mut ClientLanes, client: u32, number: u64) {
    if lanes.lanes.get(client).is_none() {
        lanes.detach(Client { number: client, id: [1; 16], born: 5, seen_us: 0 }, 1);
    }
    lanes.take(client, number, Key(0), number);
}

fn answer(lanes: &mut ClientLanes, client: u32, number: u64) {
    let header = Header::new(Kind::Reply, client_id(client, number as u32), ActorId::default(), 8, Hlc(1));
    lanes.answer(&header, &number.to_le_bytes());
}

fn note(lanes: &mut ClientLanes, base: Option<u64>) -> Vec<u8> {
    let mut records = Vec::new();
    lanes.begin_checkpoint(base);
    lanes.note(|kind, body| checkpoint::push_node(&mut records, kind, body));
    records
}

/// Commits the checkpoint that was noted as `records`, and returns the size of its records.
fn commit(store: &Checkpoints, lanes: &mut ClientLanes, epoch: u64, mut records: Vec<u8>) -> usize {
    lanes.write_answers(|kind, body| checkpoint::push_node(&mut records, kind, body));
    let mut draft = store.begin(DEVICE, epoch, (epoch > 1).then(|| epoch - 1)).unwrap();
    draft.append(Part::Node, &records).unwrap();
    draft.commit(About { at_us: epoch, ..About::default() }).unwrap();
    lanes.commit(epoch);
    records.len()
}

/// Returns the marks and the replies of each client that a checkpoint restores.
fn restored(store: &Checkpoints, name: &str, epoch: u64) -> Vec<(Client, Mark, Vec<u64>)> {
    let mut lanes = ClientLanes::default();
    let restore = |_, record: Record<'_>, _: &[u8]| {
        let Record::Node { kind, body } = record else { panic!("{record:?}") };
        lanes.take_up(kind, body).unwrap();
        Ok::<_, Error>(())
    };
    store.visit(name, epoch, restore).unwrap();
    lanes
        .lanes
        .values()
        .map(|lane| (lane.client, lane.mark, lane.answers.iter().map(|(number, _)| *number).collect()))
        .collect()
}

#[test]
fn amendments_restore_the_same_as_complete_records_also_when_compacted_or_merged() {
    for seed in 0..50u64 {
        let mut state = seed << 32;
        let mut below = |bound: u64| {
            state += 1;
            (Key(state).mix() >> 32) % bound
        };
        let (stores, copy) = ([store(), store()], store());
        let mut both = [ClientLanes::default(), ClientLanes::default()];
        let mut replica = Replica::open(&copy, 1).unwrap();
        let (mut next, mut waiting) = (1, Vec::new());
        for epoch in 1..=40 {
            let mut noted = [Vec::new(), Vec::new()];
            // The lanes keep changing between the note and the end of the checkpoint.
            for step in 0..8 {
                let client = 1 + below(4) as u32;
                match below(12) {
                    0..4 => {
                        both.iter_mut().for_each(|lanes| ask(lanes, client, next));
                        waiting.push((client, next));
                        next += 1;
                    }
                    4..8 if !waiting.is_empty() => {
                        let (client, number) = waiting.swap_remove(below(waiting.len() as u64) as usize);
                        both.iter_mut().for_each(|lanes| answer(lanes, client, number));
                    }
                    8 => {
                        let number = below(next);
                        both.iter_mut().for_each(|lanes| lanes.release(client, number));
                    }
                    // The replies of a client that leaves during a checkpoint may remain in that checkpoint.
                    9 if step < 5 => {
                        both.iter_mut().for_each(|lanes| lanes.forget(client, true));
                        waiting.retain(|(of, _)| *of != client);
                    }
                    _ => {}
                }
                if step == 4 {
                    noted = [note(&mut both[0], Some(epoch - 1)), note(&mut both[1], None)];
                }
            }
            for ((store, lanes), records) in stores.iter().zip(&mut both).zip(noted) {
                commit(store, lanes, epoch, records);
            }
            if below(10) == 0 {
                stores[0].compact(DEVICE, &mut |_| ()).unwrap();
            }
            let expected = restored(&stores[1], DEVICE, epoch);
            assert_eq!(restored(&stores[0], DEVICE, epoch), expected, "seed {seed}, epoch {epoch}");
            if below(4) == 0 {
                for mut sending in stores[0].lacks(DEVICE, replica.hear(1).unwrap()).unwrap() {
                    let piece = sending.next(1 << 20).unwrap().unwrap();
                    assert_eq!(replica.take(1, piece).unwrap(), Taken::Whole);
                }
                assert_eq!(restored(&copy, &replica_name(1), epoch), expected, "seed {seed}, epoch {epoch}");
            }
        }
    }
}

#[test]
fn idle_clients_and_their_answers_add_nothing_to_a_commit() {
    let size_beside = |idle: u32| {
        let (store, mut lanes) = (store(), ClientLanes::default());
        for client in 2..2 + idle {
            ask(&mut lanes, client, 1);
            answer(&mut lanes, client, 1);
        }
        let mut size = 0;
        for epoch in 1..=3 {
            ask(&mut lanes, 1, epoch);
            answer(&mut lanes, 1, epoch);
            let records = note(&mut lanes, Some(epoch - 1));
            size = commit(&store, &mut lanes, epoch, records);
        }
        assert_eq!(restored(&store, DEVICE, 3).len(), 1 + idle as usize);
        size
    };
    assert_eq!(size_beside(1_000), size_beside(0));
}
