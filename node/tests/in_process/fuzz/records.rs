//! The records that a node adds to checkpoints, and the records of shards that move between nodes.

use ringhold_actor::hlc::Hlc;
use ringhold_actor::message::{self, Header, Kind};
use ringhold_actor::outbox::SHARDS;
use ringhold_kernels::checkpoint::{self, Cut, Record};
use ringhold_node::device::lanes::{ClientLanes, DeviceLanes, record};
use ringhold_node::device::switch::Carried;
use ringhold_wire::frame::client_id;

use super::{fuzzer, message};

/// The kind of the first record of an adoption.
const ADOPTION: u8 = 15;

fn words(words: &[u64]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_le_bytes()).collect()
}

/// Returns records of the node, each as its kind and its body.
fn node_records() -> Vec<Vec<u8>> {
    let (tell, payload) = message(Kind::Tell, 4);
    let (mut away, mut answer) = (words(&[2, 6]), words(&[9]));
    message::append(&mut away, &tell, &payload);
    message::append(
        &mut answer,
        &Header::new(Kind::Reply, client_id(3, 9), tell.to(), payload.len(), Hlc(1)),
        &payload,
    );
    let client = words(&[3, 9, 100, 200, 1, 1]);
    let records = [
        (ADOPTION, [words(&[1, 1_000]), vec![0xff; SHARDS / 8]].concat()),
        (record::FORGOTTEN, words(&[50])),
        (record::CLIENT, client.clone()),
        (record::APART, [client, vec![2, 0, 5, 0, 6, 0]].concat()),
        (record::ANSWER, answer),
        (record::DEVICE, words(&[2, 6, 4])),
        (record::AWAY, away),
    ];
    records.into_iter().map(|(kind, body)| [vec![kind], body].concat()).collect()
}

#[test]
fn the_records_of_a_node_are_refused_or_restored() {
    let records = node_records();
    let (mut messages, (header, payload)) = (Vec::new(), message(Kind::Tell, 5));
    checkpoint::push_timer(&mut messages, 2_000, &header, &payload);
    checkpoint::push_message(&mut messages, checkpoint::Kind::Queued, 0, &header, &payload);
    checkpoint::push_cut(&mut messages, &Cut::default());
    fuzzer::run(10_000, |mutator| {
        let (mut records, mut messages, mut bytes) = (records.clone(), messages.clone(), Vec::new());
        if mutator.below(4) == 0 {
            mutator.bytes(&mut messages);
        } else {
            mutator.items(&mut records, |_| ());
        }
        let records = records.iter().filter_map(|record| record.split_first());
        for (kind, body) in records.filter(|(kind, _)| checkpoint::NODE_KINDS.contains(kind)) {
            checkpoint::push_node(&mut bytes, *kind, body);
        }
        bytes.extend(messages);
        Carried(bytes).rebased(1 << 50, 1 << 50).is_some_and(|carried| restore(&carried.0))
    });
}

/// Restores the lanes of a device, and writes them to a checkpoint again. Returns whether all records were valid.
fn restore(bytes: &[u8]) -> bool {
    let (mut clients, mut devices, mut is_valid) = (ClientLanes::default(), DeviceLanes::default(), true);
    for found in checkpoint::records(bytes) {
        is_valid &= match found.expect("rebased records are valid") {
            Record::Node { kind: kind @ (record::DEVICE | record::AWAY), body } => devices.take_up(kind, body).is_ok(),
            Record::Node { kind, body } if kind != ADOPTION => clients.take_up(kind, body).is_ok(),
            _ => true,
        };
    }
    clients.note(|_, _| ());
    clients.write_answers(|_, _| ());
    devices.note();
    devices.close(std::iter::empty(), |_, _| ());
    is_valid
}
