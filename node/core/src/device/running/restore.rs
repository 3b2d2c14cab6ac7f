//! Starts a device from a checkpoint: restores its dispatcher, and sends the initial state to its host.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::Key;
use ringhold_actor::message::Kind as MessageKind;
use ringhold_actor::registry::Registry;
use ringhold_cluster::failpoint;
use ringhold_kernels::checkpoint::{self, Cut, Kind as RecordKind, Record};
use ringhold_storage::checkpoints::{self, Checkpoints, Part};
use ringhold_wire::network::Network;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::Device;
use super::checkpointer::{self, Checkpointer, Error};
use crate::device::dispatcher::oversized::oversized;
use crate::device::dispatcher::{Dispatcher, Outcome};
use crate::device::transfer::former::{Conversion, UnconvertedCounts};
use crate::device::transfer::ring_kernel::push_unpacked;
use crate::device::transfer::stamps::present_us;
use crate::device::transfer::switch::Carried;
use crate::membership::chain::adopted;
use crate::membership::clocks::APART_MAX;
use crate::membership::shards::ShardSet;
use crate::runtime::failpoint::Failpoint;

/// How many bytes of a ring pair's initial state are passed on at a time.
const CHUNK_BYTES: usize = 256 << 10;
/// The reader of a checkpoint pauses while it is this far ahead of the host.
const UNSENT_BYTES_MAX: usize = 16 << 20;
/// The reader's pause, and the most pauses for one chunk. The limit matters if jobs run on the thread that would send the chunks.
const UNSENT_PAUSE: Duration = Duration::from_millis(1);
const UNSENT_PAUSES_MAX: usize = 100;

/// The properties of a host that decide which records it gets.
struct HostLimits {
    ring_pairs: usize,
    payload_bytes_max: usize,
    is_ring_kernel: bool,
}

/// Reads a checkpoint for a host. `ring_pair_of` returns the host's ring pair for each record. Each ring pair's state
/// is passed on in order as it is read, and ends with a cut record.
///
/// The state of the `adoptions` follows the checkpoint's state. Last come the messages that the device's actors had
/// sent to actors that have since moved to this device, because an adoption may contain earlier messages from the same
/// senders. A message that is too large for the host's slots becomes a dead letter.
///
/// Returns the number of actors, and whether the next checkpoint should be a full one: this one also contains actors that have no ring
/// pair on this host, or states that an earlier release has not packed.
///
/// # Errors
/// If the checkpoint cannot be read, or `pass_on` fails because the host has exited.
#[expect(clippy::too_many_arguments)]
fn read(
    store: &Checkpoints,
    device: &str,
    epoch: u64,
    former: &Conversion,
    adoptions: &[Carried],
    now_us: u64,
    HostLimits { ring_pairs, payload_bytes_max, is_ring_kernel }: HostLimits,
    ring_pair_of: impl Fn(&Record<'_>) -> Option<usize>,
    pass_on: impl Fn(usize, Vec<u8>) -> Result<(), Error>,
) -> Result<(u64, bool), Error> {
    let (mut first, mut then) = (vec![Vec::new(); ring_pairs], vec![Vec::new(); ring_pairs]);
    let mut last = vec![Vec::new(); ring_pairs];
    let replaced = |record: &Record<'_>, ring_pairs: &mut [Vec<u8>]| {
        let Some((header, payload)) = record.too_large(payload_bytes_max) else { return false };
        if oversized(record, payload_bytes_max).is_some() {
            return true;
        }
        if let Some(ring_pair) = ring_pair_of(record).and(ring_pair_of(&Record::Out { header, payload })) {
            checkpoint::push_message(&mut ring_pairs[ring_pair], RecordKind::Out, 0, &header, payload);
        }
        true
    };
    let mut comes_back = |record: &Record<'_>| {
        let Record::Out { header, payload } = *record else { return false };
        let ring_pair = ring_pair_of(&Record::Queued { phase: 1, header, payload });
        let Some(ring_pair) = ring_pair.filter(|_| header.is(MessageKind::Tell)) else { return false };
        checkpoint::push_message(&mut last[ring_pair], RecordKind::Queued, 1, &header, payload);
        true
    };
    let push = |out: &mut Vec<u8>, record: &Record<'_>, bytes: &[u8]| {
        if is_ring_kernel {
            return push_unpacked(out, former.registry(), record, bytes);
        }
        out.extend_from_slice(bytes);
        Ok(())
    };
    let (mut actors, mut hlc, mut stale) = (0, 0, false);
    if epoch > 0 {
        let made_us = store.manifest(device, epoch)?.at_us;
        let mut each = |record: &Record<'_>, bytes: &[u8]| {
            let record = *record;
            match record {
                Record::Cut(cut) => hlc = hlc.max(cut.hlc),
                _ if record.is_dispatcher_state() => return Ok(()),
                Record::Actor { .. } if ring_pair_of(&record).is_none() => stale = true,
                Record::Actor { id, state, .. } => {
                    actors += 1;
                    stale = stale || former.registry().would_pack(id.type_id, state);
                }
                _ => {}
            }
            if replaced(&record, &mut first) {
                return Ok(());
            }
            let Some(ring_pair) = ring_pair_of(&record).filter(|_| !comes_back(&record)) else { return Ok(()) };
            // These messages must follow all messages that were ahead of them, in whichever ring pair those were.
            if matches!(record, Record::Queued { phase: 1.., .. }) {
                then[ring_pair].extend_from_slice(bytes);
                return Ok(());
            }
            match record {
                Record::Timer { due_us, header, payload } => {
                    checkpoint::push_timer(
                        &mut first[ring_pair],
                        due_again_us(due_us, made_us, now_us),
                        &header,
                        payload,
                    );
                }
                _ => push(&mut first[ring_pair], &record, bytes)?,
            }
            match first[ring_pair].len() >= CHUNK_BYTES {
                true => pass_on(ring_pair, std::mem::replace(&mut first[ring_pair], Vec::with_capacity(CHUNK_BYTES))),
                false => Ok(()),
            }
        };
        store.visit(device, epoch, |_, record, bytes| former.each(&record, bytes, &mut each))?;
    }
    for adoption in adoptions {
        let (cut_us, _) = adoption.head().ok_or_else(|| no_adoption(device))?;
        let mut each = |record: &Record<'_>, bytes: &[u8]| {
            if let Record::Cut(cut) = record {
                hlc = hlc.max(cut.hlc);
            }
            if replaced(record, &mut first) {
                return Ok(());
            }
            let Some(ring_pair) = ring_pair_of(record).filter(|_| !comes_back(record)) else { return Ok(()) };
            match *record {
                Record::Queued { .. } => then[ring_pair].extend_from_slice(bytes),
                Record::Timer { due_us, header, payload } => {
                    checkpoint::push_timer(
                        &mut first[ring_pair],
                        due_again_us(due_us, cut_us, now_us),
                        &header,
                        payload,
                    );
                }
                _ => push(&mut first[ring_pair], record, bytes)?,
            }
            Ok(())
        };
        let former = former.for_adoption(adoption);
        adoption.each::<Error>(|record, bytes| former.each(record, bytes, &mut each))?;
    }
    for (ring_pair, ((mut rest, then), last)) in first.into_iter().zip(then).zip(last).enumerate() {
        rest.extend(then);
        rest.extend(last);
        checkpoint::push_cut(&mut rest, &Cut { epoch, ring_pair: ring_pair as u32, ingress: 0, egress: 0, hlc });
        pass_on(ring_pair, rest)?;
    }
    Ok((actors, stale))
}

fn no_adoption(device: &str) -> Error {
    Error::Part { device: device.into(), why: "an adoption has a format that this build does not know" }
}

/// Returns the adoptions with numbers above `after`, which the checkpoint does not contain.
fn adoptions(store: &Checkpoints, device: &str, after: u64) -> Result<Vec<(u64, Carried)>, checkpoints::Error> {
    let found = store.adoptions_after(device, after)?;
    Ok(found.into_iter().map(|(number, bytes)| (number, Carried(bytes))).collect())
}

/// Returns when a restored timer is due. That is its original time, unless the clock has been set back: a timer never
/// waits longer than it had left when the checkpoint was made.
fn due_again_us(due_us: u64, made_us: u64, now_us: u64) -> u64 {
    due_us.min(now_us + due_us.saturating_sub(made_us))
}

/// The results of restoring a dispatcher.
#[derive(Default)]
pub(super) struct RestoredDispatcher {
    /// The output to release.
    pub out: Outcome,
    /// Whether the checkpoint contains actors that now belong to another device.
    pub is_stale: bool,
    pub unconverted: UnconvertedCounts,
}

/// Restores the dispatcher's part of a device's checkpoint, and of the shards that moved to the device after it. Deletes
/// the adoptions of cancelled moves.
///
/// # Errors
/// If the checkpoint cannot be read, or is incompatible with this binary.
pub(super) fn restore_dispatcher(
    options: &checkpointer::Options,
    device: &str,
    epoch: u64,
    registry: &Arc<Registry>,
    own: &ShardSet,
    dispatcher: &mut Dispatcher,
    network: &dyn Network,
) -> Result<RestoredDispatcher, Error> {
    let now_us = present_us(network);
    let (mut out, mut latest, mut stale) = (Outcome::default(), Hlc::default(), false);
    let store = &options.store;
    store.check_types(device, epoch, registry)?;
    dispatcher.adoptions.restore(adopted(&store.about(&*store.manifest(device, epoch)?)?));
    let former = Conversion::of(store, device, epoch, registry, now_us)?;
    let restore = |_: Part, record: Record<'_>, bytes: &[u8]| {
        if let Record::Cut(cut) = &record {
            latest = latest.max(Hlc(cut.hlc));
        }
        former.each(&record, bytes, |record, _| {
            stale |= dispatcher.foreign_key(record).is_some();
            let taken = dispatcher.restore(record, &mut out);
            taken.map_err(|why| Error::Part { device: device.into(), why })
        })
    };
    if former.is_needed() {
        // A state that cannot be converted must be found before the device starts.
        store.visit(device, epoch, restore)?;
    } else {
        for shard in store.visit_without_actors(device, epoch, restore)? {
            let has_left = dispatcher.has_left(Key::of_shard(shard as u32));
            stale |= has_left.map_err(|why| Error::Part { device: device.into(), why })?;
        }
    }
    let ahead_s = latest.us().saturating_sub(now_us) / 1_000_000;
    if ahead_s > APART_MAX.as_secs() {
        tracing::warn!(
            device,
            ahead_s,
            "the timestamps in the device's checkpoint are ahead of this machine's clock, because a clock in the \
             cluster was ahead: timestamps restart from the current time"
        );
    }
    let durable = dispatcher.adoptions.durable();
    store.forget_adoptions(device, durable)?;
    for (number, carried) in adoptions(store, device, durable)? {
        let (_, shards) = carried.head().ok_or_else(|| no_adoption(device))?;
        if own.and(&shards).is_empty() {
            store.forget_adoption(device, number)?;
            dispatcher.adoptions.cancel(number);
            continue;
        }
        let former = former.for_adoption(&carried);
        if carried.unknown_type(&former).is_some() {
            let why = "shards have moved here with actors whose type or layout this binary lacks: start the binary that ran last";
            return Err(Error::Part { device: device.into(), why });
        }
        dispatcher.begin_to_adopt(number, &shards);
        carried.each::<Error>(|record, bytes| {
            former.each(record, bytes, |record, _| {
                dispatcher.adopt(number, record).map_err(|why| Error::Part { device: device.into(), why })
            })
        })?;
        tracing::info!(device, number, shards = shards.len(), "restoring shards that moved here after the checkpoint");
    }
    dispatcher.idempotency_keys().resume(store.manifest(device, epoch)?.at_us, network.steady_us());
    Ok(RestoredDispatcher { out, is_stale: stale, unconverted: former.into_unconverted() })
}

impl Device {
    /// Sends the initial state to the host of the current term. Returns early if the host exits in the meantime.
    pub(in crate::device) async fn restore(&self, checkpointer: &Arc<Checkpointer>, term: u64) -> Result<(), Error> {
        let (mut epoch, shape, router, mut lacks_after) = {
            let mut dispatcher = self.dispatcher.lock();
            let (epoch, lacks_after, link) =
                (dispatcher.journal.epoch(), dispatcher.adoptions.missing_after(), dispatcher.link());
            (epoch, *link.segment().shape(), link.router(), lacks_after)
        };
        let ring_pairs = shape.ring_pairs();
        let (store, name) = (checkpointer.options.store.clone(), checkpointer.stored_as.clone());
        failpoint!(Failpoint::BeginsOlder => epoch = older(&store, &name, epoch));
        failpoint!(Failpoint::ForgetsAdoptions => lacks_after = None);
        let (to, mut chunks) = mpsc::unbounded_channel();
        let unsent_bytes = Arc::new(AtomicUsize::new(0));
        let ahead_bytes = unsent_bytes.clone();
        let jobs = checkpointer.options.jobs.clone();
        let pass_on = move |ring_pair, bytes: Vec<u8>| {
            for _ in (0..UNSENT_PAUSES_MAX).take_while(|_| ahead_bytes.load(SeqCst) > UNSENT_BYTES_MAX) {
                jobs.rest(UNSENT_PAUSE);
            }
            ahead_bytes.fetch_add(bytes.len(), SeqCst);
            to.send((ring_pair, bytes)).map_err(|_| Error::HostEnded)
        };
        let (now_us, present_us) = (self.network.steady_us(), present_us(&*self.network));
        let adoptions = match lacks_after {
            Some(number) => {
                let (store, name) = (store.clone(), name.clone());
                checkpointer.run(move || adoptions(&store, &name, number)).await?
            }
            None => Vec::new(),
        };
        {
            // Do this before the host can be cut.
            let mut dispatcher = self.dispatcher.lock();
            if !dispatcher.has_host() || dispatcher.link().term() != term {
                return Ok(());
            }
            adoptions.iter().for_each(|(number, _)| dispatcher.adoptions.mark_taken(*number));
            // The workers consider the adopted actors unchanged, but the last checkpoint does not contain them.
            checkpointer.stale.fetch_or(!adoptions.is_empty(), SeqCst);
        }
        let adoptions: Vec<Carried> = adoptions.into_iter().map(|(_, carried)| carried).collect();
        let (stale, registry) = (checkpointer.stale.clone(), self.registry.clone());
        let read = move || {
            let former = Conversion::of(&store, &name, epoch, &registry, present_us)?;
            // Set this before the host can be cut, because the next checkpoint must not be based on one with other
            // layouts.
            stale.fetch_or(former.is_needed(), SeqCst);
            let ring_pair_of = |record: &Record<'_>| router.ring_pair_of_record(record);
            let limits = HostLimits {
                ring_pairs,
                payload_bytes_max: shape.accepted_bytes_max(),
                is_ring_kernel: shape.is_ring_kernel(),
            };
            let (actors, is_stale) =
                read(&store, &name, epoch, &former, &adoptions, now_us, limits, ring_pair_of, pass_on)?;
            stale.fetch_or(is_stale, SeqCst);
            Ok::<u64, Error>(actors)
        };
        let reader = checkpointer.clone();
        let reading = tokio::spawn(async move { reader.run(read).await });
        // For each ring pair, the chunks that have been read and not sent, and how much of the first one has been sent.
        let mut unsent: Vec<(VecDeque<Vec<u8>>, usize)> = vec![Default::default(); ring_pairs];
        loop {
            while let Ok((ring_pair, bytes)) = chunks.try_recv() {
                unsent[ring_pair].0.push_back(bytes);
            }
            let mut moved = 0;
            {
                let mut dispatcher = self.dispatcher.lock();
                if !dispatcher.has_host() || dispatcher.link().term() != term {
                    return Ok(());
                }
                for (ring_pair, (bytes, sent)) in unsent.iter_mut().enumerate() {
                    while let Some(first) = bytes.front() {
                        let now = dispatcher.link().send_down(ring_pair, &first[*sent..]);
                        (*sent, moved) = (*sent + now, moved + now);
                        if *sent < first.len() {
                            break;
                        }
                        bytes.pop_front();
                        *sent = 0;
                    }
                }
                // Messages that are queued behind the initial state may follow immediately.
                dispatcher.let_in();
            }
            unsent_bytes.fetch_sub(moved, SeqCst);
            checkpointer.restored.fetch_add(moved as u64, SeqCst);
            if unsent.iter().all(|(bytes, _)| bytes.is_empty()) {
                let Some((ring_pair, bytes)) = chunks.recv().await else { break };
                checkpointer.restored.fetch_add(1, SeqCst);
                unsent[ring_pair].0.push_back(bytes);
            } else if moved == 0 {
                sleep(Duration::from_millis(1)).await;
            } else {
                tokio::task::yield_now().await;
            }
        }
        let actors = reading.await.unwrap_or_else(|e| std::panic::resume_unwind(e.into_panic()))?;
        tracing::info!(device = self.name, epoch, actors, "device starts from a checkpoint");
        Ok(())
    }
}

/// Returns the epoch of the previous checkpoint, for a failpoint.
fn older(store: &Checkpoints, device: &str, epoch: u64) -> u64 {
    let all = store.manifests().into_iter().filter(|manifest| manifest.device == device && manifest.epoch < epoch);
    all.map(|manifest| manifest.epoch).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use ringhold_actor::id::{ActorId, TypeId};
    use ringhold_actor::message::{Header, Reason};
    use ringhold_actor::outbox::shard_of;
    use ringhold_storage::blocks::InMemory;
    use ringhold_storage::checkpoints::About;

    use super::*;
    use crate::device::dispatcher::Left;
    use crate::device::transfer::switch::LeavingPart;

    /// Otherwise a ring kernel would send such a message out of the device and receive it again, behind later messages
    /// from the same sender to the same actor.
    #[test]
    fn what_was_sent_to_shards_that_have_arrived_since_is_behind_what_arrives_and_leaves_no_more() {
        const DEVICE: &str = "cuda0";
        let actor = |key| ActorId { type_id: TypeId(1), key: Key(key) };
        let (sender, arrives, elsewhere) = (actor(0), actor(1), actor(2));
        let header = |kind, to, payload: &[u8]| Header::new(kind, to, sender, payload.len(), Hlc(1));
        let pushed = |kind, of, to, payload: &[u8]| {
            let mut bytes = Vec::new();
            checkpoint::push_message(&mut bytes, kind, 0, &header(of, to, payload), payload);
            bytes
        };

        // The sender had sent three messages to each of two actors of another device. The last two of each have not
        // left this one.
        let store = Checkpoints::open(Arc::new(InMemory::default()), checkpoints::Options::default()).unwrap();
        let mut draft = store.begin(DEVICE, 1, None).unwrap();
        let (out, queued) = (RecordKind::Out, RecordKind::Queued);
        for payload in [b"2", b"3"] {
            for to in [arrives, elsewhere] {
                draft.append(Part::RingPair(0), &pushed(out, MessageKind::Tell, to, payload)).unwrap();
            }
        }
        // An answer goes to its asker, whatever the number of that ask.
        draft.append(Part::RingPair(0), &pushed(out, MessageKind::Reply, arrives, b"answer")).unwrap();
        let mut cut = Vec::new();
        checkpoint::push_cut(&mut cut, &Cut { epoch: 1, ..Cut::default() });
        draft.append(Part::RingPair(0), &cut).unwrap();
        draft.commit(About { ring_pairs: 1, ..About::default() }).unwrap();
        // The first message had reached the actor that has arrived.
        let mut left = LeavingPart::default();
        let shards = [shard_of(arrives.key)].into_iter().collect();
        let first = pushed(queued, MessageKind::Tell, arrives, b"1");
        left.extract(&shards, &checkpoint::records(&first).next().unwrap().unwrap(), &first);
        let adoption = Carried::new(1, 0, &shards, &[left], &Left::default());

        let ring_pair_of = |record: &Record<'_>| match record {
            Record::Queued { header, .. } => (header.to() == arrives).then_some(0),
            Record::Out { .. } => Some(0),
            _ => None,
        };
        let ring_pair = Mutex::new(Vec::new());
        let pass_on = |_, bytes: Vec<u8>| {
            ring_pair.lock().extend(bytes);
            Ok(())
        };
        let limits = HostLimits { ring_pairs: 1, payload_bytes_max: 60, is_ring_kernel: false };
        let former = Conversion::of(&store, DEVICE, 1, &Arc::default(), 0).unwrap();
        read(&store, DEVICE, 1, &former, &[adoption], 0, limits, ring_pair_of, pass_on).unwrap();
        let ring_pair = ring_pair.into_inner();
        let (mut leave, mut come) = (Vec::new(), Vec::new());
        for record in checkpoint::records(&ring_pair) {
            match record.unwrap() {
                Record::Out { header, payload } => leave.push((header.to(), payload)),
                Record::Queued { header, payload, .. } => come.push((header.to(), payload)),
                Record::Cut(_) => {}
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(come, [b"1", b"2", b"3"].map(|payload| (arrives, &payload[..])));
        assert_eq!(leave, [(elsewhere, &b"2"[..]), (elsewhere, b"3"), (arrives, b"answer")]);
    }

    #[test]
    fn what_a_checkpoint_holds_that_no_slot_takes_leaves_the_device_as_a_dead_letter_or_an_error() {
        let actor = |key| ActorId { type_id: TypeId(1), key: Key(key) };
        let header = |kind, payload: &[u8]| Header::new(kind, actor(1), actor(2), payload.len(), Hlc(5));
        let (large, small) = ([7; 61], [8; 60]);
        let store = Checkpoints::open(Arc::new(InMemory::default()), checkpoints::Options::default()).unwrap();
        let mut draft = store.begin("cpu0", 1, None).unwrap();
        let mut records = Vec::new();
        for payload in [&large[..], &small] {
            for kind in [MessageKind::Tell, MessageKind::Ask] {
                checkpoint::push_message(&mut records, RecordKind::Queued, 0, &header(kind, payload), payload);
            }
            checkpoint::push_timer(&mut records, 9, &header(MessageKind::Tell, payload), payload);
        }
        checkpoint::push_cut(&mut records, &Cut { epoch: 1, ..Cut::default() });
        draft.append(Part::RingPair(0), &records).unwrap();
        draft.commit(About { ring_pairs: 1, ..About::default() }).unwrap();

        let ring_pair = Mutex::new(Vec::new());
        let pass_on = |_, bytes: Vec<u8>| {
            ring_pair.lock().extend(bytes);
            Ok(())
        };
        let limits = HostLimits { ring_pairs: 1, payload_bytes_max: 60, is_ring_kernel: false };
        let former = Conversion::of(&store, "cpu0", 1, &Arc::default(), 0).unwrap();
        read(&store, "cpu0", 1, &former, &[], 0, limits, |_| Some(0), pass_on).unwrap();
        let ring_pair = ring_pair.into_inner();
        let (mut out, mut stay) = (Vec::new(), 0);
        for record in checkpoint::records(&ring_pair) {
            match record.unwrap() {
                Record::Out { header, payload } => {
                    out.push((header.kind().unwrap(), header.reason(), header.to(), payload))
                }
                Record::Queued { payload, .. } | Record::Timer { payload, .. } => stay += usize::from(payload == small),
                Record::Cut(_) => {}
                other => panic!("{other:?}"),
            }
        }
        let reason = Some(Reason::TooLarge);
        let letter = (MessageKind::DeadLetter, reason, actor(1), &large[..60]);
        assert_eq!(out, [letter, (MessageKind::Error, reason, actor(2), &[]), letter]);
        assert_eq!(stay, 3);
    }

    #[test]
    fn a_timer_waits_no_longer_because_the_clock_was_set_back() {
        assert_eq!(due_again_us(1_500, 1_000, 1_200), 1_500, "as it was");
        assert_eq!(due_again_us(1_500, 1_000, 9_000), 1_500, "it is late");
        assert_eq!(due_again_us(1_500, 1_000, 200), 700, "its half a millisecond starts again");
        assert_eq!(due_again_us(1_500, 2_000, 200), 200, "it was due already");
    }
}
