use ringhold_actor::hlc::Hlc;
use ringhold_actor::message::{Header, Kind};

use super::*;

const TO: ActorId = ActorId::new(TypeId(7), Key(8));

fn tell(number: u64, len: u32) -> ClientMessage {
    ClientMessage { number, heard: Hlc(0), to: TO.into(), len, kind: Kind::Tell }
}

fn frames(mut rest: &[u8]) -> Vec<(FrameHeader, &[u8])> {
    let mut frames = Vec::new();
    while let Some((head, after)) = rest.split_first_chunk::<FRAME_HEADER_BYTES>() {
        let header = FrameHeader::from_bytes(head).unwrap();
        let (body, next) = after.split_at(header.len as usize);
        frames.push((header, body));
        rest = next;
    }
    frames
}

/// Messages in which each field changes now and then.
fn mixed() -> Vec<(ClientMessage, Vec<u8>)> {
    let mut random = ringhold_actor::trial::Random(11);
    let mut one_in = |n| random.below(n) == 0;
    // The low 32 bits of the numbers wrap around.
    let mut message = tell((7 << 32) - 4_000, 24);
    let mut next = |i: u64| {
        // Numbers in between belong to other lanes.
        message.number += 1 + u64::from(one_in(3)) + if one_in(900) { 70_000 } else { 0 };
        message.heard.0 += u64::from(one_in(9));
        message.len = if one_in(2_000) {
            1_000_000
        } else if one_in(5) {
            i as u32 % 40
        } else {
            message.len % 40
        };
        message.kind = if one_in(7) { Kind::Ask } else { Kind::Tell };
        if one_in(2) {
            message.to.id.key = Key(i % 1_000);
        }
        if one_in(11) {
            message.to.id.type_id = TypeId(i as u32 % 3 + 1);
        }
        if one_in(13) {
            message.to.form = ringhold_actor::id::Form::from_u8(i as u8 % 3);
        }
        (message, (0..message.len).map(|byte| byte as u8 ^ i as u8).collect())
    };
    (0..10_000).map(&mut next).collect()
}

#[test]
fn a_node_reads_what_a_client_packs() {
    let all = mixed();
    let mut buffer = FrameBuffer::default();
    for (message, payload) in &all {
        // Sealing it does not end it.
        if message.number.is_multiple_of(100) {
            buffer.seal(5, 0);
        }
        buffer.push_packed(message, |to| to.copy_from_slice(payload));
    }
    buffer.seal(7, FLAG_HURRY | FLAG_TRACES);
    assert_eq!(buffer.messages(), all.len() as u64);
    let packed = buffer.into_bytes(&Spare::default());
    assert!(client_messages(&packed).eq(all.iter().map(|(message, payload)| (*message, &payload[..]))));
    let flags = FLAG_HURRY | FLAG_TRACES | FLAG_PACKED;
    let mut expected = all.iter();
    let mut plain = Vec::new();
    for (header, body) in frames(&packed) {
        let checked = unpack(&header, body, 3, 1_000_000, |id| id, &mut plain).unwrap();
        let mut rest = &plain[..];
        let (mut first, mut last, mut asks, mut heard) = (None, header.mark, 0, Hlc(0));
        while let Some((one, payload, after)) = message::split_first(rest) {
            let (message, sent) = expected.next().unwrap();
            let from = client_id(3, message.number as u32);
            let header = Header::new(message.kind, message.to.id, from, message.len as usize, Hlc(0));
            assert_eq!(one, header.with_form(message.to.form));
            assert_eq!(payload, sent);
            first.get_or_insert(message.number);
            (last, heard, rest) = (message.number, message.heard, after);
            asks += u32::from(message.kind == Kind::Ask);
        }
        assert!(numbers_of(&plain, header.mark).last() == Some(last));
        assert_eq!((header.mark + 1, header.release, header.flags), (first.unwrap(), 7, flags));
        assert_eq!(checked, Checked { asks, last, heard, ..Checked::default() });
    }
    assert_eq!(expected.next(), None);
}

#[test]
fn a_keyed_message_expects_an_answer_and_its_trailer_needs_no_room_in_a_slot() {
    let check = |payload: &[u8]| {
        let (mut buffer, message) = (FrameBuffer::default(), tell(1, payload.len() as u32));
        buffer.push_packed(&ClientMessage { kind: Kind::Keyed, ..message }, |to| to.copy_from_slice(payload));
        buffer.seal(0, 0);
        let (header, body) = frames(buffer.bytes())[0];
        unpack(&header, body, 1, 60, |id| id, &mut Vec::new()).map(|checked| checked.asks)
    };
    let keyed = |len: usize| {
        let mut payload = vec![0; len];
        crate::idempotency::Trailer { key: &[7; 255], kind: Kind::Tell }.append(&mut payload);
        check(&payload)
    };
    assert_eq!([keyed(60), keyed(61)], [Ok(1), Err(FrameError::Payload { len: 61, max: 60 })]);
    assert_eq!(check(&[0; 8]), Err(FrameError::Message));
}

#[test]
fn consecutive_offsets_take_no_room_and_are_no_timestamps() {
    use crate::producer::{OFFSET_MAX, offset_of};
    let pack = |offsets: &[u64]| {
        let mut buffer = FrameBuffer::default();
        for (number, offset) in (5..).zip(offsets) {
            let heard = ClientMessage::heard_for_offset(number, *offset);
            buffer.push_packed(&ClientMessage { kind: Kind::Produced, heard, ..tell(number, 0) }, |_| {});
        }
        buffer.seal(0, 0);
        buffer
    };
    let unpacked = |offsets: &[u64]| {
        let (buffer, mut plain) = (pack(offsets), Vec::new());
        let (header, body) = frames(buffer.bytes())[0];
        let checked = unpack(&header, body, 1, 60, |id| id, &mut plain)?;
        assert_eq!((checked.heard.0, checked.produces, checked.asks), (0, true, 0));
        let headers = plain.as_chunks().0.iter().map(message::Header::from_bytes);
        Ok(headers.map(|header| offset_of(&header).unwrap()).collect::<Vec<_>>())
    };
    assert_eq!(unpacked(&[0, 1, 9, OFFSET_MAX]), Ok(vec![0, 1, 9, OFFSET_MAX]));
    assert_eq!(unpacked(&[OFFSET_MAX + 1]), Err(FrameError::Message));
    assert_eq!(pack(&[0, 1, 2]).len() + 8, pack(&[0, 1, 3]).len());
}

#[test]
fn a_buffer_used_again_holds_only_what_is_new() {
    let spare = Spare::default();
    let mut buffer = FrameBuffer::default();
    for round in 0..3u8 {
        for number in 1..=3_000u64 {
            buffer.push_packed(&tell(number, 4), |to| to.fill(9));
        }
        buffer.push_packed(&tell(3_001, 1_000_000), |to| to.fill(round));
        buffer.push_packed(&tell(3_002, 0), |_| {});
        buffer.seal(0, 0);
        assert_eq!(client_messages(buffer.bytes()).count(), 3_002);
        let bytes = std::mem::replace(&mut buffer, FrameBuffer::reuse(&spare)).into_bytes(&spare);
        let (largest, payload) = client_messages(&bytes).nth(3_000).unwrap();
        assert_eq!((largest.number, payload[65_534]), (3_001, round));
        drop(bytes);
        assert!(buffer.is_empty());
        // As a node uses it: one is cleared, the other is sent.
        buffer.push(&Header::new(Kind::Reply, client_id(1, 2), TO, 0, Hlc(0)), &[]);
        buffer.clear();
        buffer.push_empty_frame();
        buffer.seal_answers(7, 5, 0);
        assert_eq!(frames(buffer.bytes()), [(FrameHeader { mark: 7, release: 5, ..FrameHeader::default() }, &[][..])]);
        buffer.clear();
    }
}

#[test]
fn a_number_is_whole_again_on_either_side_of_where_its_half_begins_again() {
    for near in [5, u64::from(u32::MAX), 1 << 32, (7 << 32) + 3] {
        for number in [near.saturating_sub(9), near, near + 9] {
            assert_eq!(whole_number(near, number as u32), number, "near {near}");
        }
    }
}

#[test]
fn each_kind_of_bad_message_is_named() {
    let packed = |messages: &[ClientMessage], change: &dyn Fn(&mut FrameHeader, &mut Vec<u8>)| {
        let mut buffer = FrameBuffer::default();
        messages.iter().for_each(|message| buffer.push_packed(message, |to| to.fill(1)));
        buffer.seal(0, 0);
        let (mut header, body) = frames(buffer.bytes())[0];
        let mut body = body.to_vec();
        change(&mut header, &mut body);
        unpack(&header, &body, 1, 16, |id| id, &mut Vec::new())
    };
    let nothing = |_: &mut FrameHeader, _: &mut Vec<u8>| {};
    assert!(packed(&[tell(1, 16)], &nothing).is_ok());
    assert_eq!(
        packed(&[tell(1, 8), ClientMessage { kind: Kind::Reply, ..tell(2, 8) }], &nothing),
        Err(FrameError::Kind(3))
    );
    assert_eq!(packed(&[tell(1, 17)], &nothing), Err(FrameError::Payload { len: 17, max: 16 }));
    assert_eq!(
        packed(&[ClientMessage { to: client_id(0, 1).into(), ..tell(1, 8) }], &nothing),
        Err(FrameError::Message)
    );
    assert_eq!(packed(&[tell(1, 8)], &|_, body| body[0] |= 0x80), Err(FrameError::Message), "an unknown tag");
    assert_eq!(packed(&[tell(1, 8)], &|_, body| _ = body.pop()), Err(FrameError::Overrun));
    assert_eq!(packed(&[tell(1, 8)], &|_, body| body.push(0)), Err(FrameError::Count));
    assert_eq!(packed(&[tell(1, 8)], &|header, _| header.count = 2), Err(FrameError::Overrun));
    assert_eq!(
        packed(&[tell(1, 0)], &|header, _| header.count = 4_000),
        Err(FrameError::Count),
        "too many for a frame"
    );
    assert_eq!(packed(&[tell(1, 8)], &|header, _| header.flags = 0), Err(FrameError::Reserved), "not packed");
}

#[test]
fn a_frame_header_refuses_what_this_version_does_not_know() {
    let good = FrameHeader { len: 48, flags: 0, count: 1, mark: 5, release: 0 }.to_bytes();
    assert!(FrameHeader::from_bytes(&good).is_ok());
    let with = |at: usize, value: u8| {
        let mut bytes = good;
        bytes[at] = value;
        FrameHeader::from_bytes(&bytes)
    };
    assert_eq!(with(4, 9), Err(FrameError::Version(9)));
    assert_eq!(with(5, FLAG_NOT_DURABLE << 1), Err(FrameError::Reserved));
    assert_eq!(with(7, 1), Err(FrameError::Reserved));
    assert_eq!(with(3, 1), Err(FrameError::TooLarge(48 + (1 << 24))));
    assert_eq!(with(0, 47), Err(FrameError::Count));
    assert_eq!(with(8, 49), Err(FrameError::Count));
}
