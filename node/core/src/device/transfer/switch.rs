//! A switch is a cut at which a device changes its shards. This module builds the data that is sent to the workers, and
//! collects the data of the shards that leave.

use std::collections::VecDeque;

use ringhold_actor::id::TypeId;
use ringhold_actor::message::Kind;
use ringhold_actor::outbox::Owners;
use ringhold_actor::registry::Registry;
use ringhold_kernels::checkpoint::{self, Cut, Kind as RecordKind, Record};
use ringhold_kernels::link::Link;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::former::Conversion;
use super::stamps::{corrected, corrected_record};
use crate::device::dispatcher::Left;
use crate::device::dispatcher::oversized::oversized;
use crate::device::hosts::CheckpointError;
use crate::membership::shards::{SHARD_SET_BYTES, ShardSet};

/// The work that a cut must do in addition to a checkpoint.
pub(crate) struct Switch {
    /// The new owners of shards, for the workers.
    pub owners: Owners,
    /// The records of the arriving shards, in order. Empty if no shards arrive.
    pub arriving: Vec<u8>,
    /// Whether the dispatcher admits messages for the arriving shards once the workers have them.
    pub opens: bool,
    /// Whether the arriving shards are returning from a cancelled move. The cut precedes their return and lacks them,
    /// so it is not used as a checkpoint.
    pub returns: bool,
    pub leaving: Option<Leaving>,
    /// The workers' data for the shards that leave.
    pub left: Vec<LeavingPart>,
    /// Whether the workers use the new table, regardless of whether the checkpoint succeeded.
    pub done: bool,
    /// When the dispatcher was opened.
    pub opened: Option<Instant>,
}

/// The shards that leave at a cut.
pub(crate) struct Leaving {
    pub shards: ShardSet,
    /// The number of the adoption by which the target takes them over.
    pub adoption: u64,
    /// Receives the data to transfer as soon as the device is cut, so that the transfer need not wait for the
    /// checkpoint.
    pub carried: oneshot::Sender<Carried>,
}

impl Switch {
    /// Creates a switch at which shards leave. Also returns the receiver for the data to transfer.
    pub fn leaving(owners: Owners, shards: ShardSet, adoption: u64) -> (Switch, oneshot::Receiver<Carried>) {
        let (carried, there) = oneshot::channel();
        (Switch { leaving: Some(Leaving { shards, adoption, carried }), ..Switch::new(owners) }, there)
    }

    pub fn new(owners: Owners) -> Switch {
        Switch {
            owners,
            arriving: Vec::new(),
            opens: false,
            returns: false,
            leaving: None,
            left: Vec::new(),
            done: false,
            opened: None,
        }
    }

    /// Returns the bytes to send to the host on each ring pair.
    pub fn down(&self, link: &Link, epoch: u64) -> VecDeque<Vec<u8>> {
        let mut ring_pairs: VecDeque<Vec<u8>> = (0..link.ring_pairs()).map(|_| Vec::new()).collect();
        let (router, mut hlc, mut at) = (link.router(), 0, 0);
        let payload_bytes_max = link.segment().shape().payload_bytes_max();
        for record in checkpoint::records(&self.arriving) {
            let record = record.expect("what arrives was written as records");
            let end = at + bytes_of(&self.arriving[at..]);
            if let Record::Cut(cut) = record {
                hlc = hlc.max(cut.hlc);
            }
            if let Some(ring_pair) = router.ring_pair_of_record(&record) {
                match record.too_large(payload_bytes_max) {
                    Some(_) if oversized(&record, payload_bytes_max).is_some() => {}
                    Some((header, payload)) => {
                        let ring_pair =
                            router.ring_pair_of_record(&Record::Out { header, payload }).unwrap_or(ring_pair);
                        checkpoint::push_message(&mut ring_pairs[ring_pair], RecordKind::Out, 0, &header, payload);
                    }
                    None => ring_pairs[ring_pair].extend_from_slice(&self.arriving[at..end]),
                }
            }
            at = end;
        }
        for (ring_pair, bytes) in ring_pairs.iter_mut().enumerate() {
            checkpoint::push_cut(bytes, &Cut { epoch, ring_pair: ring_pair as u32, ingress: 0, egress: 0, hlc });
        }
        ring_pairs
    }
}

/// Returns the size in bytes of the record that starts here.
fn bytes_of(records: &[u8]) -> usize {
    let len = u32::from_le_bytes(records[4..8].try_into().expect("four bytes"));
    checkpoint::HEAD_BYTES + (len as usize).next_multiple_of(8)
}

/// The records of leaving shards in one ring pair's part of a cut, grouped in the order of the transfer.
#[derive(Default)]
pub(crate) struct LeavingPart {
    actors: Vec<u8>,
    /// Timers, dead letters, and messages that actors had sent out of the device.
    sent: Vec<u8>,
    queued: [Vec<u8>; 2],
    hlc: u64,
}

impl LeavingPart {
    /// Adds a record if it belongs to a leaving shard.
    pub fn extract(&mut self, leaving: &ShardSet, record: &Record<'_>, bytes: &[u8]) {
        match record {
            Record::Actor { id, .. } if leaving.has(id.key) => self.actors.extend_from_slice(bytes),
            Record::Queued { phase, header, .. } if leaving.has(header.to().key) => {
                self.queued[usize::from(*phase)].extend_from_slice(bytes);
            }
            Record::Timer { header, .. } if leaving.has(header.from().key) => self.sent.extend_from_slice(bytes),
            Record::Out { header, .. } if header.is(Kind::Tell) && leaving.has(header.from().key) => {
                self.sent.extend_from_slice(bytes);
            }
            Record::Out { header, .. } if header.is_letter_of_receiver() && leaving.has(header.to().key) => {
                self.sent.extend_from_slice(bytes);
            }
            Record::Cut(cut) => self.hlc = self.hlc.max(cut.hlc),
            _ => {}
        }
    }
}

/// The data that a move transfers between devices: a stream of records, in the order in which they are loaded.
pub struct Carried(pub Vec<u8>);

/// The kind of an adoption's first record. Its body contains the adoption number (`u64`), the wall time of the cut
/// (`u64`, µs since the Unix epoch), and a bitmap of the shards. In a stored adoption, the id (`u32`) and the layout hash
/// (`u64`) of each actor type follow, unless an earlier release has stored it.
const ADOPTION: u8 = 15;
const LAYOUTS_AT: usize = 16 + SHARD_SET_BYTES;

/// The bytes are not the records of an adoption.
struct Invalid;

impl From<checkpoint::Error> for Invalid {
    fn from(_: checkpoint::Error) -> Invalid {
        Invalid
    }
}

impl Carried {
    /// Combines the data from the workers and from the dispatcher. `cut_us` is when the device was cut.
    pub(crate) fn new(number: u64, cut_us: u64, shards: &ShardSet, ring_pairs: &[LeavingPart], left: &Left) -> Carried {
        let mut bytes = Vec::new();
        let mut head = Vec::with_capacity(LAYOUTS_AT);
        [number, cut_us].iter().for_each(|word| head.extend(word.to_le_bytes()));
        head.extend(shards.to_bytes());
        checkpoint::push_node(&mut bytes, ADOPTION, &head);
        bytes.extend_from_slice(&left.clients);
        ring_pairs.iter().for_each(|ring_pair| bytes.extend_from_slice(&ring_pair.actors));
        // Messages that had already left the device were sent before the ones still inside it.
        bytes.extend_from_slice(&left.outs);
        ring_pairs.iter().for_each(|ring_pair| bytes.extend_from_slice(&ring_pair.sent));
        for phase in 0..2 {
            ring_pairs.iter().for_each(|ring_pair| bytes.extend_from_slice(&ring_pair.queued[phase]));
        }
        bytes.extend_from_slice(&left.blocked);
        let hlc = ring_pairs.iter().map(|ring_pair| ring_pair.hlc).max().unwrap_or(0);
        checkpoint::push_cut(&mut bytes, &Cut { hlc, ..Cut::default() });
        Carried(bytes)
    }

    /// Returns when the device was cut, and which shards left; `None` if these are not the records of an adoption.
    pub fn head(&self) -> Option<(u64, ShardSet)> {
        let Record::Node { kind: ADOPTION, body } = checkpoint::records(&self.0).next()?.ok()? else { return None };
        let cut_us = u64::from_le_bytes(*body.get(8..)?.first_chunk()?);
        Some((cut_us, ShardSet::from_bytes(body.get(16..)?.first_chunk()?)))
    }

    /// Returns the bytes to store, which record that the actor types have their current layouts.
    pub(crate) fn to_stored(&self, registry: &Registry) -> Vec<u8> {
        let Some(Ok(Record::Node { kind: ADOPTION, body })) = checkpoint::records(&self.0).next() else {
            unreachable!("the records of a move begin with their head");
        };
        let mut head = body[..LAYOUTS_AT].to_vec();
        for of in registry.types() {
            head.extend(of.type_id.0.to_le_bytes());
            head.extend(of.layout_hash.to_le_bytes());
        }
        let mut bytes = Vec::with_capacity(self.0.len() + head.len());
        checkpoint::push_node(&mut bytes, ADOPTION, &head);
        bytes.extend_from_slice(&self.0[bytes_of(&self.0)..]);
        bytes
    }

    /// Returns the layouts of the actor types in a stored adoption, if they are recorded.
    pub fn layouts(&self) -> Option<Vec<(TypeId, u64)>> {
        let Record::Node { kind: ADOPTION, body } = checkpoint::records(&self.0).next()?.ok()? else { return None };
        let read = |entry: &[u8; 12]| {
            Some((TypeId(u32::from_le_bytes(*entry.first_chunk()?)), u64::from_le_bytes(*entry.last_chunk()?)))
        };
        body.get(LAYOUTS_AT..).filter(|entries| !entries.is_empty())?.as_chunks().0.iter().map(read).collect()
    }

    /// Rebases the times for another node, whose steady clock reads `now_us` and is unrelated to the source's. Each
    /// timer waits for as long as it had left at the cut. Stamps far ahead of `present_us` are replaced. Returns `None` if these
    /// are not the records of an adoption.
    pub fn rebased(&self, now_us: u64, present_us: u64) -> Option<Carried> {
        let (cut_us, _) = self.head()?;
        let mut bytes = Vec::with_capacity(self.0.len());
        self.each(|record, own| {
            match *record {
                Record::Timer { due_us, header, payload } => {
                    let due_us = now_us.saturating_add(due_us.saturating_sub(cut_us));
                    checkpoint::push_timer(&mut bytes, due_us, &corrected(header, present_us), payload);
                }
                Record::Node { kind: ADOPTION, body } => {
                    let mut head = body.to_vec();
                    head.get_mut(8..16).ok_or(Invalid)?.copy_from_slice(&now_us.to_le_bytes());
                    checkpoint::push_node(&mut bytes, ADOPTION, &head);
                }
                _ => bytes.extend_from_slice(corrected_record(record, own, present_us).as_deref().unwrap_or(own)),
            }
            Ok::<(), Invalid>(())
        })
        .ok()?;
        Some(Carried(bytes))
    }

    /// Returns the type of an actor that this node lacks, or has in a layout that it cannot convert to, if there is one.
    pub(crate) fn unknown_type(&self, former: &Conversion) -> Option<TypeId> {
        let records = checkpoint::records(&self.0).map_while(Result::ok);
        records.filter(|record| !record.is_dispatcher_state()).find_map(|record| match record {
            Record::Actor { id, .. } if !former.loads(id.type_id) => Some(id.type_id),
            _ => None,
        })
    }

    /// Converts the records to the current versions of their actor types.
    ///
    /// # Errors
    /// If a record cannot be converted.
    pub(crate) fn converted(self, former: &Conversion) -> Result<Carried, CheckpointError> {
        if !former.is_needed() {
            return Ok(self);
        }
        let mut bytes = Vec::with_capacity(self.0.len());
        self.each(|record, own| {
            former.each::<CheckpointError>(record, own, |_, now| {
                bytes.extend_from_slice(now);
                Ok(())
            })
        })?;
        Ok(Carried(bytes))
    }

    /// Calls `each` with every record and its bytes.
    pub fn each<E: From<checkpoint::Error>>(
        &self,
        mut each: impl FnMut(&Record<'_>, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut at = 0;
        for record in checkpoint::records(&self.0) {
            let record = record?;
            let end = at + bytes_of(&self.0[at..]);
            each(&record, &self.0[at..end])?;
            at = end;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ringhold_actor::hlc::Hlc;
    use ringhold_actor::id::{ActorId, Key};
    use ringhold_actor::message::{Header, Reason};
    use ringhold_actor::tenant::Tenant;
    use ringhold_kernels::checkpoint::{DEAD_LETTERS, EVENTS, IDEMPOTENCY_KEYS, PRODUCERS};

    use super::*;

    #[test]
    fn a_letter_inside_a_worker_leaves_with_its_receiver_unless_it_arose_at_the_sender() {
        let actor = |shard| ActorId::new(TypeId(1), Key::of_shard(shard));
        let leaves = |shard, reason| {
            let header = Header::new(Kind::DeadLetter, actor(1), actor(2), 0, Hlc(1)).with_reason(reason);
            let mut part = LeavingPart::default();
            part.extract(&[shard].into_iter().collect(), &Record::Out { header, payload: &[] }, b"the record");
            !part.sent.is_empty()
        };
        assert!(leaves(1, Reason::OverQuota) && !leaves(2, Reason::OverQuota));
        assert!(!leaves(1, Reason::WrongType) && !leaves(1, Reason::TooLarge));
    }

    #[test]
    fn the_records_of_dispatchers_and_tenants_are_no_unknown_types() {
        let mut registry = Registry::new();
        crate::shipped::register(&mut registry).unwrap();
        let accounts = Tenant::all().map(|tenant| TypeId::of("account").of_tenant(tenant));
        let mut carried = Carried(Vec::new());
        for type_id in accounts.chain([IDEMPOTENCY_KEYS, PRODUCERS, DEAD_LETTERS, EVENTS]) {
            checkpoint::push_actor(&mut carried.0, ActorId::new(type_id, Key(1)), 0, 0, 8);
        }
        let former = Conversion::new([].into_iter(), &Arc::new(registry), 0);
        assert_eq!(carried.unknown_type(&former), None);
        checkpoint::push_actor(&mut carried.0, ActorId::new(TypeId::of("meter"), Key(1)), 0, 0, 8);
        assert_eq!(carried.unknown_type(&former), Some(TypeId::of("meter")));
    }
}
