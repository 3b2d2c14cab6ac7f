//! A session's lane: messages in, answers out.

use std::sync::Arc;
use std::sync::atomic::{Ordering::Relaxed, Ordering::Release, Ordering::SeqCst};
use std::time::Duration;

use quinn::{RecvStream, SendStream, WriteError};
use ringhold_actor::message::{self, Kind};
use ringhold_cluster::fault::{Fault, Served};
use ringhold_wire::counters::bump;
use ringhold_wire::frame::{
    self, FLAG_HURRY, FLAG_MOVED, FLAG_NOT_DURABLE, FLAG_PACKED, FLAG_STOPPING, FLAG_TRACES, FLAG_WIDE,
    FRAME_HEADER_BYTES, FrameBuffer, FrameError, FrameReader, LaneError,
};
use ringhold_wire::wire::{self, Close};
use tokio::time::{Instant, timeout, timeout_at};

use super::{ROOM_RETRY, Shared};
use crate::messaging::session::Session;

/// How often the admitted part of a waiting frame is acknowledged, so that its client can tell a slow node from a stuck one.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the lane until the client has finished its side and has every answer, until it sends a message for another node's actor,
/// or until either side disconnects.
pub(super) async fn run(
    send: SendStream,
    recv: RecvStream,
    session: &Arc<Session>,
    shared: &Arc<Shared>,
    payload_bytes_max: u32,
) -> Served {
    let ended = ReadingEnded::default();
    let read = async {
        let read = read(recv, session, shared, payload_bytes_max).await;
        ended.0.store(true, SeqCst);
        session.writer.notify_one();
        read.map_err(|e| lane_fault(e, shared))
    };
    let write = async { write(send, session, shared, &ended).await.map_err(|_| None) };
    tokio::try_join!(biased; read, write)?;
    session.lane_finished.store(true, Release);
    shared.progress.notify_one();
    Ok(())
}

/// How long the acknowledgement of messages waits to share a packet with an answer. With many clients, each packet counts.
const ANSWER_SOON: Duration = Duration::from_millis(1);

/// How often a stopping node checks whether actors have deferred the remaining asks.
const KEPT_SOON: Duration = Duration::from_millis(50);

/// How many requests about producers count as one message for a tenant's rate. Opening a producer sends one to every shard.
const REQUESTS_PER_MESSAGE: u32 = 1_024;

/// Set once reading has stopped: the client has finished its side and all its messages are admitted, or it must send the rest
/// again, because they are for another node or this node is stopping.
#[derive(Default)]
struct ReadingEnded(std::sync::atomic::AtomicBool);

fn lane_fault(error: LaneError, shared: &Shared) -> Option<Fault> {
    match &error {
        LaneError::Frame(e) => {
            shared.counters.bad_frame(e);
            Some(Fault::new(Close::Frame, error.to_string()))
        }
        LaneError::TooSlow => {
            bump(&shared.counters.too_slow);
            Some(Fault::new(Close::TooSlow, error.to_string()))
        }
        LaneError::Reset | LaneError::Connection(_) => None,
    }
}

async fn read(
    mut recv: RecvStream,
    session: &Arc<Session>,
    shared: &Arc<Shared>,
    payload_bytes_max: u32,
) -> Result<(), LaneError> {
    let counters = &shared.counters;
    let (mut reader, mut messages) = (FrameReader::default(), Vec::new());
    let mut received = session.taken();
    let mut released = 0;
    let ids = shared.services().catalog.ids_for(session.tenant());
    loop {
        session.may_read().await;
        let Some((header, body)) = reader.next(&mut recv).await? else { return Ok(()) };
        if header.count > 0
            && let Err(denied) = wire::MESSAGES.allows(session.principal())
        {
            session.dismiss(Fault::new(Close::Refused, denied.to_string()));
            // The connection ends, and this task with it.
            return std::future::pending().await;
        }
        if header.mark < received {
            return Err(FrameError::Sequence { last: received, got: header.mark }.into());
        }
        if header.flags & !(FLAG_HURRY | FLAG_TRACES | FLAG_PACKED) != 0 {
            return Err(FrameError::Reserved.into());
        }
        let checked = frame::unpack(&header, body, session.number(), payload_bytes_max, &ids, &mut messages)?;
        if !session.former().is_empty() {
            session.former().update(&mut messages);
        }
        if header.release > released {
            released = header.release;
            shared.services().ledger.release(session.number(), released);
        }
        session.receive(header.mark, header.count);
        if checked.produces {
            session.is_producer.store(true, SeqCst);
        }
        session.clock.observe(checked.heard);
        session.traces.set_client_decides(header.flags & FLAG_TRACES != 0);
        counters.frames_in.fetch_add(1, Relaxed);
        counters.bytes_in.fetch_add((body.len() + FRAME_HEADER_BYTES) as u64, Relaxed);
        session.expect_answers(checked.asks);
        session.asks_came(&messages, checked.asks, header.mark, checked.last);
        if wait_for_lease(shared).await {
            session.was_held_back(header.mark + 1);
        }
        let left = admit(&messages, header.mark, session, shared).await.len();
        session.wait_for_room(false);
        let left = (left > 0).then(|| split(&messages, messages.len() - left, header.mark));
        received = left.as_ref().map_or(checked.last, |left| left.last);
        let taken = header.count - left.as_ref().map_or(0, |left| left.messages);
        counters.messages_in.fetch_add(u64::from(taken), Relaxed);
        counters.asks_in.fetch_add(u64::from(checked.asks - left.as_ref().map_or(0, |left| left.asks)), Relaxed);
        record_taken(session, shared, received);
        if let Some(left) = left {
            session.expect_fewer(left.asks);
            // A stopping node still answers the admitted asks before the lane ends.
            if !shared.admission_closed.is_set() {
                bump(&counters.moved_on);
                session.moved.store(true, SeqCst);
            }
            return Ok(());
        }
        if header.flags & FLAG_HURRY != 0 {
            session.awaited.store(received, SeqCst);
            session.writer.notify_one();
            shared.services().ledger.hurry();
        }
        // The answers to asks carry the mark; nothing else acknowledges tells.
        if checked.asks < header.count {
            session.writer.notify_one();
        }
        let counted = taken.saturating_sub(checked.requests) + checked.requests.div_ceil(REQUESTS_PER_MESSAGE);
        tokio::select! {
            biased;
            () = session.pace(counted.into()) => {}
            () = shared.admission_closed.wait() => {}
        }
    }
}

/// Records that all messages up to this one are admitted.
fn record_taken(session: &Session, shared: &Shared, last: u64) {
    session.taken.store(last, Release);
    shared.sessions.mark_uncovered(session.number());
    session.cover(shared.services().ledger.covered(session.number(), last));
}

/// Waits while the node does not hold its lease. Returns whether it had to.
async fn wait_for_lease(shared: &Shared) -> bool {
    let Some(lease) = shared.services().lease.as_ref().filter(|lease| !lease.holds()) else { return false };
    lease.held().await;
    true
}

/// The end of a frame that was not taken.
struct FrameRest {
    /// The number of the message before it.
    last: u64,
    messages: u32,
    asks: u32,
}

/// Counts the messages of a frame that follow the first `taken` bytes.
fn split(body: &[u8], taken: usize, mark: u64) -> FrameRest {
    let mut left =
        FrameRest { last: frame::numbers_of(&body[..taken], mark).last().unwrap_or(mark), messages: 0, asks: 0 };
    let mut rest = &body[taken..];
    while let Some((header, _, after)) = message::split_first(rest) {
        left.messages += 1;
        left.asks += u32::from(header.kind().is_some_and(Kind::is_answered));
        rest = after;
    }
    left
}

/// Passes a frame's messages to the ingress, and retries until all are admitted, the next one is for another node, or the node stops
/// admitting. Returns the remaining messages, which their client keeps and sends again. `mark` is the number before the first.
async fn admit<'a>(body: &'a [u8], mark: u64, session: &Arc<Session>, shared: &Shared) -> &'a [u8] {
    let ingress = &shared.services().ingress;
    let mut rest = body;
    let mut reported_at = None;
    while !shared.admission_closed.is_set() {
        let taken = ingress.admit(session, rest);
        debug_assert!(taken <= rest.len() && taken.is_multiple_of(8));
        rest = &rest[taken..];
        let Some((next, _, _)) = message::split_first(rest).filter(|(next, ..)| !ingress.is_elsewhere(next.to()))
        else {
            break;
        };
        if reported_at.get_or_insert_with(Instant::now).elapsed() >= PROGRESS_INTERVAL
            && let Some(last) = frame::numbers_of(&body[..body.len() - rest.len()], mark).last()
            && last > session.taken()
        {
            reported_at = Some(Instant::now());
            record_taken(session, shared, last);
            session.writer.notify_one();
        }
        bump(&shared.counters.held_back_room);
        session.held_back.store(true, SeqCst);
        session.wait_for_room(true);
        tokio::select! {
            biased;
            () = shared.admission_closed.wait() => {}
            () = ingress.room() => {}
            () = session.reader.notified(), if session.is_behind_with_answers() => {}
            () = tokio::time::sleep(ROOM_RETRY) => {}
        }
        // Waiting sessions wake in a fixed order, so a session that has just made progress yields to the others.
        if taken > 0 {
            tokio::task::yield_now().await;
        }
        session.held_back.store(false, SeqCst);
        session.was_held_back(session.whole_number(frame::session_and_number(next.from()).1));
    }
    rest
}

async fn write(
    mut send: SendStream,
    session: &Arc<Session>,
    shared: &Shared,
    ended: &ReadingEnded,
) -> Result<(), WriteError> {
    let mut buffer = FrameBuffer::default();
    let (mut sent, mut answers_by) = ((0, 0, 0), None);
    let mut last_frame_had_answers = false;
    let is_wide = shared.services().ingress.allows_wide_batches();
    loop {
        // Read before the buffer is swapped: if no ask is pending, the buffer has all the answers there will be. A client that
        // goes to another node asks for the others when it is back.
        let moved = session.moved.load(SeqCst);
        let stops = shared.draining.is_set();
        let has_all = || session.no_ask_waits() || (stops && shared.unanswered(session) == 0);
        let last = ended.0.load(SeqCst) && (moved || has_all());
        session.swap_outgoing(&mut buffer);
        if buffer.len() >= wire::ANSWER_BYTES_MAX {
            session.reader.notify_one();
        }
        let stopping = if stops { FLAG_STOPPING } else { 0 };
        let flags = if moved { stopping | FLAG_MOVED } else { stopping };
        let now = (session.taken(), session.covered(), flags);
        let has_answers = !buffer.is_empty();
        if !has_answers {
            if now == sent {
                if last {
                    break;
                }
                // There is no notification when an actor defers an ask, so a stopping node polls.
                if stops {
                    let _ = timeout(KEPT_SOON, session.writer.notified()).await;
                } else {
                    session.writer.notified().await;
                }
                continue;
            }
            // A commit releases its answers just before it reports them as durable. If the answers have left already, that report
            // can travel with the answer to the client's next ask.
            let trails_answers = last_frame_had_answers && now.0 == sent.0 && !last;
            // An imminent answer will carry the same acknowledgement.
            let answers_by = *answers_by.get_or_insert_with(|| Instant::now() + ANSWER_SOON);
            let is_awaited = sent.1 < now.1.min(session.awaited.load(SeqCst));
            if now.2 == sent.2
                && !is_awaited
                && (trails_answers || !session.no_ask_waits())
                && timeout_at(answers_by, session.writer.notified()).await.is_ok()
            {
                continue;
            }
            buffer.push_empty_frame();
        }
        answers_by = None;
        // Checked after the answers were taken from the buffer. Answers produced under the lease may be sent at any later time;
        // answers produced after it expired must wait, however long this task was delayed.
        wait_for_lease(shared).await;
        let is_stranded = sent.1 < now.1.min(session.stranded.load(SeqCst));
        let flags = if is_stranded { flags | FLAG_NOT_DURABLE } else { flags };
        buffer.seal_answers(now.0, now.1, if is_wide { flags | FLAG_WIDE } else { flags });
        send.write_all(buffer.bytes()).await?;
        sent = now;
        last_frame_had_answers = has_answers;
        buffer.clear();
        // Answers that waited to be written may have held the reader back.
        if session.held_back.load(SeqCst) {
            session.reader.notify_one();
        }
    }
    let _ = send.finish();
    // Resolves when the client has received everything, so that a close after this loses nothing.
    let _ = send.stopped().await;
    Ok(())
}
