//! Control values, the frames of clients, and the batches between nodes.

use ringhold::shipped::rod;
use ringhold_actor::actor::Actor;
use ringhold_actor::hlc::Hlc;
use ringhold_actor::message::{self, Kind};
use ringhold_actor::schema::{Schema, Type};
use ringhold_cluster::peers::PeerHello;
use ringhold_cluster::peers::lane::{DeviceMark, Envelope, Inbound, Messages, Numbered, Outbound};
use ringhold_cluster::state::Command;
use ringhold_node::membership::protocol::{Message, Reply};
use ringhold_wire::frame::{self, ClientMessage, FRAME_HEADER_BYTES, FrameBuffer, FrameHeader};
use ringhold_wire::trace::TraceContext;
use ringhold_wire::wire::{self, Greeting, Hello, Request, Response};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::fuzzer::{self, Mutator};
use super::message;

/// Mutates a valid encoding several times, and keeps each result that still decodes. Zeros are a valid encoding of most
/// values, so the walk reaches every variant of a type without a list of examples. Returns whether the last result
/// decodes.
fn walk<T: Serialize + DeserializeOwned>(mutator: &mut Mutator, start: &[u8]) -> bool {
    let (mut valid, mut decodes) = (start.to_vec(), false);
    for _ in 0..30 {
        let mut bytes = valid.clone();
        mutator.bytes(&mut bytes);
        bytes.extend([0; 512]);
        let value = wire::decode_beginning::<T>(&bytes);
        decodes = value.is_ok();
        if let Ok(value) = value {
            valid = wire::encode(&value).unwrap().split_off(4);
            let again = wire::encode(&wire::decode::<T>(&valid).unwrap()).unwrap();
            assert!(again[4..] == valid, "{} changes in a round trip", std::any::type_name::<T>());
            // Keeps the steps cheap.
            valid.truncate(2_000);
        }
    }
    decodes
}

#[test]
fn a_control_value_is_refused_or_survives_a_round_trip() {
    let schema = wire::encode(&rod::Actor::schema()).unwrap().split_off(4);
    fuzzer::run(2_000, |mutator| match mutator.below(12) {
        0 => walk::<Hello>(mutator, &[0]),
        1 => walk::<Greeting>(mutator, &[0]),
        2 => walk::<PeerHello>(mutator, &[0]),
        3 | 4 => walk::<Request>(mutator, &[0]),
        5 | 6 => walk::<Response>(mutator, &[0]),
        7 => walk::<Message>(mutator, &[0]),
        8 => walk::<Reply>(mutator, &[0]),
        9 => walk::<Command>(mutator, &[0]),
        10 => walk::<Schema>(mutator, &schema),
        _ => walk::<Type>(mutator, &[0]),
    });
}

#[test]
fn a_type_that_is_nested_too_deeply_is_refused() {
    let array = wire::encode(&Type::Array(Box::new(Type::Bool), 0)).unwrap()[4];
    let nested = |depth: usize| wire::decode::<Type>(&[vec![array; depth], vec![0; depth + 1]].concat());
    let error = nested(1 << 20).unwrap_err().to_string();
    assert!(error.contains("nested"), "{error}");
    nested(100).unwrap();
}

/// Mutates the header or the body of a frame, and repairs its length. Returns `None` if the header is refused.
fn mutated_frame(mutator: &mut Mutator, frame: &[u8]) -> Option<(FrameHeader, Vec<u8>)> {
    let (head, body) = frame.split_at(FRAME_HEADER_BYTES);
    let (mut head, mut body) = (head.to_vec(), body.to_vec());
    let part = if mutator.below(3) == 0 { &mut head } else { &mut body };
    mutator.bytes(part);
    let head: &mut [u8; FRAME_HEADER_BYTES] = head.first_chunk_mut()?;
    head[..4].copy_from_slice(&(body.len() as u32).to_le_bytes());
    Some((FrameHeader::from_bytes(head).ok()?, body))
}

fn count_messages(mut plain: &[u8]) -> u32 {
    let mut count = 0;
    while !plain.is_empty() {
        plain = message::split_first(plain).expect("an accepted frame contains whole messages").2;
        count += 1;
    }
    count
}

#[test]
fn a_frame_of_a_client_is_refused_or_has_whole_messages_with_increasing_numbers() {
    let mut buffer = FrameBuffer::default();
    for number in [1, 2, 3, 7, 8, 300] {
        let kind = if number % 2 == 0 { Kind::Ask } else { Kind::Tell };
        let (header, payload) = message(kind, number % 10);
        let message =
            ClientMessage { number, heard: Hlc(number / 4), to: header.to().into(), len: header.len() as u32, kind };
        buffer.push_packed(&message, |to| to.copy_from_slice(&payload));
    }
    buffer.seal(0, 0);
    fuzzer::run(30_000, |mutator| {
        let Some((header, body)) = mutated_frame(mutator, buffer.bytes()) else { return false };
        let mut plain = Vec::new();
        let Ok(checked) = frame::unpack(&header, &body, 5, 64, |type_id| type_id, &mut plain) else { return false };
        assert_eq!(count_messages(&plain), header.count);
        let numbers: Vec<u64> = [header.mark].into_iter().chain(frame::numbers_of(&plain, header.mark)).collect();
        assert!(numbers.is_sorted_by(|a, b| a < b) && numbers.last() == Some(&checked.last));
        true
    });
}

#[test]
fn a_batch_of_another_node_is_refused_or_read_alike_by_both_readers() {
    let frames = [false, true].map(|has_envelopes| {
        let mut lane = Outbound::default();
        for number in 1..7 {
            let (header, payload) = message(Kind::Tell, number);
            let numbered = (has_envelopes && number != 3).then_some(Numbered { from: 1, to: 2, number });
            let trace = (has_envelopes && number == 4).then_some(TraceContext { trace: 9, span: 9 });
            let header = if trace.is_some() { header.traced(1) } else { header };
            lane.push(Envelope { hops: 0, numbered, trace }, &header, &payload);
        }
        let (header, body) = lane.next_to_write().unwrap();
        [&header.to_bytes()[..], &body].concat()
    });
    fuzzer::run(30_000, |mutator| {
        let frame = &frames[mutator.below(2)];
        let Some((header, body)) = mutated_frame(mutator, frame) else { return false };
        let mut inbound = Inbound::default();
        let stream = inbound.begins(1);
        inbound.takes(stream, &FrameHeader::default()).unwrap();
        let (_, _) = (inbound.takes(stream, &header), DeviceMark::read(&body));

        let mut unpacked = Vec::new();
        let is_plain = Messages::unpack(&body, header.count, &mut unpacked);
        let Ok((messages, _)) = Messages::check(&body, header.count) else {
            assert_ne!(is_plain, Ok(true), "only the fast reader accepts the batch");
            return false;
        };
        let mut plain = Vec::new();
        messages.for_each(|(_, header, payload)| message::append(&mut plain, &header, payload));
        assert_eq!(count_messages(&plain), header.count);
        assert!(!is_plain.unwrap() || unpacked == plain, "the readers disagree");
        true
    });
}
