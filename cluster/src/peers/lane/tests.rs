use std::collections::{BTreeMap, VecDeque};

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::message::{self, Kind};
use ringhold_actor::trial::Random;
use ringhold_wire::trace::TraceContext;

use super::*;

fn header(len: usize) -> Header {
    let id = |key| ActorId::new(TypeId(7), Key(key));
    Header::new(Kind::Tell, id(1), id(2), len, Hlc(3))
}

const PLAIN: Envelope = Envelope { hops: 0, numbered: None, trace: None };

fn numbered(number: u64) -> Envelope {
    Envelope { numbered: Some(Numbered { from: 3, to: 4, number }), ..PLAIN }
}

fn push(out: &mut Outbound, envelope: Envelope, value: u64) {
    out.push(envelope, &header(8), &value.to_le_bytes());
}

/// The receiving node: its delivered messages, and how many of them are durable.
#[derive(Default)]
struct Receiver {
    run: u64,
    inbound: Inbound,
    plain: Vec<u64>,
    numbered: Vec<u64>,
    /// The last message that the device accepted, and the last that its checkpoint covers.
    taken: u64,
    covered: u64,
}

impl Receiver {
    fn take(&mut self, stream: u64, header: &FrameHeader, body: &[u8]) -> bool {
        let all: Vec<_> = Messages::check(body, header.count).unwrap().0.collect();
        let mut plain = Vec::new();
        if Messages::unpack(body, header.count, &mut plain).unwrap() {
            let mut expected = Vec::new();
            all.iter().for_each(|(envelope, header, payload)| {
                assert_eq!(*envelope, PLAIN);
                message::append(&mut expected, header, payload);
            });
            assert_eq!(plain, expected);
        } else {
            assert!(all.iter().any(|(envelope, ..)| *envelope != PLAIN));
        }
        match self.inbound.takes(stream, header).unwrap() {
            Taken::Over => return false,
            Taken::Before => return true,
            Taken::New => {}
        }
        for (envelope, _, payload) in all {
            let value = u64::from_le_bytes(payload.try_into().unwrap());
            match envelope.numbered {
                None => self.plain.push(value),
                Some(Numbered { number, .. }) if number > self.taken => {
                    self.taken = number;
                    self.numbered.push(value);
                }
                Some(_) => {}
            }
        }
        true
    }

    /// Restarts the node from its last checkpoint.
    fn restart(&mut self) {
        self.run += 1;
        self.inbound = Inbound::default();
        self.taken = self.covered;
        self.numbered.truncate(self.covered as usize);
        self.plain.clear();
    }
}

/// Streams break at any moment and lose frames and acknowledgements, and the receiver restarts from checkpoints.
/// Without a restart, every message arrives exactly once and in order. Numbered messages do so even across restarts.
#[test]
fn what_streams_lose_arrives_once_and_in_order() {
    for seed in 0..300 {
        let mut random = Random(seed);
        let restarts = seed % 2 == 1;
        let (mut out, mut to) = (Outbound::default(), Receiver::default());
        // The numbered messages that the sending device retains.
        let mut kept: BTreeMap<u64, u64> = BTreeMap::new();
        let (mut plain, mut given, mut run_began) = (0, 0, 0);
        let mut stream: Option<u64> = None;
        // Frames in flight, of the current stream and of earlier ones.
        let mut frames: VecDeque<(u64, FrameHeader, Bytes)> = VecDeque::new();
        let mut acks: VecDeque<u64> = VecDeque::new();
        for step in 0.. {
            let ends = step > 400;
            match random.below(12) {
                0..3 if !ends => {
                    plain += 1;
                    push(&mut out, PLAIN, plain);
                }
                3 | 4 if !ends => {
                    given += 1;
                    kept.insert(given, given);
                    push(&mut out, numbered(given), given);
                }
                5 if stream.is_some() && !ends => {
                    stream = None;
                    acks.clear();
                    // Some of them may still arrive after the next stream has begun.
                    frames.truncate(random.below(frames.len() as u64 + 1) as usize);
                }
                6 if restarts && !ends && random.below(4) == 0 => {
                    to.restart();
                    stream = None;
                    acks.clear();
                    frames.clear();
                    run_began = plain;
                }
                7 => {
                    // The receiver makes a checkpoint, and the sender learns about it.
                    to.covered = to.taken;
                    kept.retain(|number, _| *number > to.covered);
                }
                8 if stream.is_none() => {
                    stream = Some(to.inbound.begins(1));
                    if out.welcomed(to.run, to.inbound.taken()).unwrap() {
                        kept.iter().for_each(|(number, value)| push(&mut out, numbered(*number), *value));
                    }
                }
                9 | 10 => {
                    if let Some(number) = stream
                        && let Some((header, body)) = out.next_to_write()
                    {
                        frames.push_back((number, header, body));
                    } else if let Some(acked) = acks.pop_front() {
                        out.acked(acked).unwrap();
                    }
                }
                _ => {
                    if let Some((number, header, body)) = frames.pop_front()
                        && to.take(number, &header, &body)
                        && stream == Some(number)
                    {
                        acks.push_back(to.inbound.taken());
                    }
                }
            }
            if ends && out.is_empty() {
                break;
            }
            assert!(step < 100_000, "seed {seed}: it does not terminate: {out:?}");
        }
        assert!(to.numbered.iter().copied().eq(1..=given), "seed {seed}: {:?}", to.numbered);
        if run_began == 0 && to.run == 0 {
            assert!(to.plain.iter().copied().eq(1..=plain), "seed {seed}: {:?}", to.plain);
        } else {
            // After a restart, some of the earlier messages and all later ones have arrived, once and in order.
            let tail: Vec<u64> = to.plain.iter().copied().filter(|value| *value > run_began).collect();
            assert!(tail.iter().copied().eq(run_began + 1..=plain), "seed {seed}: {:?}", to.plain);
            assert!(to.plain.is_sorted_by(|a, b| a < b), "seed {seed}: {:?}", to.plain);
        }
        assert_eq!(out.bytes(), 0);
    }
}

#[test]
fn a_lone_message_is_a_batch_and_what_gathers_is_one_too() {
    let mut out = Outbound::default();
    out.welcomed(1, 0).unwrap();
    push(&mut out, PLAIN, 1);
    let (first, _) = out.next_to_write().unwrap();
    assert_eq!((first.count, first.mark, first.release), (1, 1, 0));
    (2..=5).for_each(|value| push(&mut out, PLAIN, value));
    let (second, body) = out.next_to_write().unwrap();
    assert_eq!((second.count, second.mark, second.len as usize), (4, 2, body.len()));
    assert_eq!(out.next_to_write(), None);
    out.acked(1).unwrap();
    push(&mut out, PLAIN, 6);
    assert_eq!(out.next_to_write().unwrap().0.release, 1);
    assert_eq!(out.acked(4), Err(Wrong::Acked { acked: 4, sent: 3 }));
}

#[test]
fn batches_fit_their_frames_whatever_is_in_them() {
    let mut out = Outbound::default();
    for len in [1, 60_000, 65_535, 65_535, 3, 65_000] {
        out.push(PLAIN, &header(len), &vec![7; len]);
    }
    out.welcomed(1, 0).unwrap();
    let (mut count, mut bytes) = (0, 0);
    while let Some((header, body)) = out.next_to_write() {
        assert_eq!(FrameHeader::from_bytes(&header.to_bytes()), Ok(header));
        assert_eq!(Messages::check(&body, header.count).unwrap().0.count(), header.count as usize);
        (count, bytes) = (count + header.count, bytes + body.len());
    }
    assert_eq!((count, bytes), (6, out.bytes()));
}

#[test]
fn what_is_given_up_is_a_letter_or_comes_again_with_the_next_welcome() {
    let mut out = Outbound::default();
    let mut to = Receiver::default();
    let stream = to.inbound.begins(1);
    assert!(!out.welcomed(0, 0).unwrap(), "nothing was dropped");
    push(&mut out, PLAIN, 1);
    let (header, body) = out.next_to_write().unwrap();
    assert!(to.take(stream, &header, &body));
    // The sender does not receive the acknowledgement.
    push(&mut out, PLAIN, 2);
    push(&mut out, numbered(1), 1);
    let mut letters = Vec::new();
    let all = out.close_batch();
    out.give_up(all, |_, _, payload| letters.push(u64::from_le_bytes(payload.try_into().unwrap())));
    assert_eq!((letters, out.bytes()), (vec![1, 2], 0));
    push(&mut out, PLAIN, 3);
    let stream = to.inbound.begins(1);
    assert!(out.welcomed(0, to.inbound.taken()).unwrap());
    push(&mut out, numbered(1), 1);
    let (header, body) = out.next_to_write().unwrap();
    assert!(to.take(stream, &header, &body));
    assert_eq!((&to.plain[..], &to.numbered[..]), (&[1, 3][..], &[1][..]));
}

#[test]
fn what_was_pushed_after_what_is_given_up_still_arrives() {
    let (mut out, mut to) = (Outbound::default(), Receiver::default());
    push(&mut out, PLAIN, 1);
    let until = out.close_batch();
    push(&mut out, PLAIN, 2);
    let mut letters = 0;
    out.give_up(until, |_, _, _| letters += 1);
    assert_eq!(letters, 1);
    let stream = to.inbound.begins(1);
    out.welcomed(0, to.inbound.taken()).unwrap();
    while let Some((header, body)) = out.next_to_write() {
        assert!(to.take(stream, &header, &body));
    }
    assert_eq!(to.plain, [2]);
    out.acked(to.inbound.taken()).unwrap();
    assert!(out.is_empty());
}

#[test]
fn a_run_has_nothing_of_what_the_one_before_accepted_until_it_is_pushed_again() {
    let mut out = Outbound::default();
    assert!(out.is_with(1) && out.is_with(2), "nothing was ever pushed");
    push(&mut out, numbered(1), 1);
    assert!(!out.is_with(1));
    out.welcomed(1, 0).unwrap();
    out.next_to_write().unwrap();
    out.acked(1).unwrap();
    assert!(out.is_with(1) && !out.is_with(2));
    assert!(out.welcomed(2, 0).unwrap());
    assert!(out.is_with(2));
    push(&mut out, numbered(1), 1);
    let all = out.close_batch();
    out.give_up(all, |_, _, _| panic!("it is numbered"));
    assert!(!out.is_with(2));
}

#[test]
fn what_is_no_batch_is_refused() {
    let mut out = Outbound::default();
    push(&mut out, numbered(9), 1);
    let (header, body) = out.next_to_write().unwrap();
    let why = |bytes: &[u8], count| Messages::check(bytes, count).err();
    assert_eq!(why(&body, header.count), None);
    assert_eq!(why(&body, header.count + 1), Some(Wrong::Batch));
    assert_eq!(why(&body, 0), Some(Wrong::Batch));
    assert_eq!(why(&body[..body.len() - 8], header.count), Some(Wrong::Batch));
    let with = |at: usize, value: u8| {
        let mut bytes = body.to_vec();
        bytes[at] = value;
        bytes
    };
    assert_eq!(why(&with(0, body[0] | 128), header.count), Some(Wrong::Batch), "a tag that does not fit");
    assert_eq!(why(&with(27, 16), header.count), Some(Wrong::Batch), "a length beyond 20 bits");
    assert_eq!(why(&with(28, 200), header.count), Some(Wrong::Batch), "an unknown reason");
    assert_eq!(why(&with(34, 0), header.count), Some(Wrong::Batch), "numbers begin with 1");
    assert_eq!(why(&with(body.len() - 1, 1), header.count), Some(Wrong::Batch), "zeros come last");
    let mut to_client = Outbound::default();
    to_client.push(PLAIN, &self::header(0).with_to(ActorId::new(TypeId::CLIENT, Key(7))), &[]);
    let (header, body) = to_client.next_to_write().unwrap();
    assert_eq!(why(&body, header.count), Some(Wrong::Client));

    let mut inbound = Inbound::default();
    let stream = inbound.begins(1);
    let batch = |mark, release| FrameHeader { mark, release, ..FrameHeader::default() };
    assert_eq!(inbound.takes(stream, &batch(5, 4)), Ok(Taken::New), "the first may be any");
    assert_eq!(inbound.takes(stream, &batch(7, 4)), Err(Wrong::Gap { taken: 5, got: 7 }));
    assert_eq!(inbound.takes(stream, &batch(7, 6)), Ok(Taken::New), "those between were dropped");
    assert_eq!(inbound.takes(stream, &batch(7, 6)), Ok(Taken::Before));
    assert_eq!(inbound.begins(1), stream + 1);
    assert_eq!(inbound.takes(stream, &batch(8, 6)), Ok(Taken::Over));

    let mut body = Vec::new();
    let mark = DeviceMark { from: 1, to: 2, taken: 3, covered: u64::MAX };
    mark.push(&mut body);
    assert_eq!(DeviceMark::read(&body), Ok(vec![mark]));
    assert_eq!(DeviceMark::read(&body[1..]), Err(Wrong::Marks));
}

/// A batch decodes to exactly the pushed messages, however similar or different their headers are.
#[test]
fn a_batch_gives_back_what_was_pushed() {
    let mut random = Random(5);
    for _ in 0..200 {
        let mut packed = Packed::default();
        let mut pushed = Vec::new();
        let mut stamp = random.below(u64::MAX);
        let mut number = 1 + random.below(u64::MAX - 1_000);
        for _ in 0..random.below(50) {
            let mut id = || ActorId::new(TypeId(1 + random.below(2) as u32), Key(random.below(3)));
            let (to, from) = (id(), id());
            stamp = match random.below(6) {
                0 => random.below(u64::MAX),
                1 => stamp.wrapping_add(random.below(1 << 40)),
                2 => stamp.wrapping_add(random.below(1 << 31)),
                _ => stamp.wrapping_add(random.below(1 << 15)),
            };
            let payload = vec![random.below(256) as u8; [0, 1, 24, 300][random.below(4) as usize]];
            let mut header = Header::new(Kind::Tell, to, from, payload.len(), Hlc(stamp));
            if random.below(8) == 0 {
                header = header.creating_nothing();
            }
            header = header.with_form(ringhold_actor::id::Form::from_u8(random.below(16) as u8));
            number += 1 + random.below(2);
            let numbered = Numbered { from: random.below(2) as u16, to: 3, number };
            let trace = TraceContext { trace: 5, span: 6 };
            let trace = (random.below(4) == 0 && header.reason().is_none()).then_some(trace);
            if trace.is_some() {
                header = header.traced(random.below(9) as u8);
            }
            let numbered = (random.below(3) > 0).then_some(numbered);
            let envelope = Envelope { hops: (random.below(8) / 7) as u8, numbered, trace };
            packed.push(envelope, &header, &payload);
            pushed.push((envelope, header, payload));
        }
        let some = pushed.iter().any(|(envelope, ..)| envelope.numbered.is_some());
        let (bytes, count) = packed.finish();
        let (messages, numbered) = Messages::check(&bytes, count).unwrap();
        assert_eq!(numbered, some);
        assert!(messages.map(|(envelope, header, payload)| (envelope, header, payload.to_vec())).eq(pushed));
    }
}

#[test]
fn a_message_like_the_one_before_costs_three_bytes_and_its_payload() {
    let mut packed = Packed::default();
    packed.push(numbered(1), &header(24), &[1; 24]);
    let first = packed.len();
    packed.push(numbered(2), &header(24), &[1; 24]);
    assert_eq!(packed.len() - first, 3 + 24);
}
