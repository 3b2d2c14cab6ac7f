//! A session: a connection that carries the messages its link retained, with its writer and its reader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed, Ordering::SeqCst};
use std::task::Waker;
use std::time::Duration;

use quinn::{Connection, RecvStream, SendStream};
use ringhold_actor::message::{self, Header, Kind, Reason};
use ringhold_wire::frame::{
    FLAG_HURRY, FLAG_MOVED, FLAG_NOT_DURABLE, FLAG_PACKED, FLAG_STOPPING, FLAG_TRACES, FLAG_WIDE, FRAME_HEADER_BYTES,
    FrameBuffer, FrameError, FrameHeader, FrameReader, LaneError, Spare, client_messages, whole_number,
};
use ringhold_wire::transport::Lost;
use ringhold_wire::wire::{self, Close, Code};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout, timeout_at};

use super::give_up::give_up_stranded;
use super::owners::{ask_owners, ask_while_silent, learn};
use super::{Link, Session, closing, when};
use crate::client::asked::invites_retry;
use crate::client::asks::Ticket;
use crate::client::connect::Connected;
use crate::client::retained::Written;
use crate::client::stuck::Delay;
use crate::client::visited::{REVOKED, Visited};
use crate::client::{CLOSE_DEADLINE, OUTBOX_BYTES_MAX, Shared};

/// How a session ended.
pub(super) enum SessionEnd {
    /// The client closed it in an orderly way.
    Done,
    Lost(Lost),
    /// The next message is for an actor that another node owns.
    Moved,
    /// The messages to carry have changed.
    Restart,
    /// The client is a producer's instance that was replaced.
    Fenced,
    Over,
}

/// Writes and reads until the session ends. If only the messages to carry have changed, the connection stays open.
pub(super) async fn run(shared: &Arc<Shared>, link: &Arc<Link>, session: &mut Session) -> SessionEnd {
    let generation = session.generation;
    let Connected { connection, lane: (send, recv), control: (_, control), .. } = &mut session.connected;
    let stopping = AtomicBool::new(false);
    let write = async {
        let written = write(shared, link, generation, send, &stopping).await;
        // The reader sees the same end, but later: after the last answers.
        if let Err(e) = written {
            tracing::debug!("the lane can no longer be written: {e}");
        }
        std::future::pending::<()>().await;
    };
    let frames = AtomicU64::new(0);
    let read = read(shared, link, generation, recv, &stopping, &frames);
    let silent = ask_while_silent(shared, link, connection, &frames);
    let restart = async {
        while link.retained.lock().generation() == generation {
            link.restart.notified().await;
        }
    };
    let limit = async {
        closing(shared).await;
        sleep(CLOSE_DEADLINE).await;
    };
    let visited = Visited::of(&shared.options);
    let revocations = async {
        while let Ok(serials) = wire::receive(control, wire::RESPONSE_BYTES_MAX).await {
            visited.learn_revoked(connection, serials);
        }
        std::future::pending::<()>().await;
    };
    let result = tokio::select! {
        biased;
        () = visited.until_revoked(connection) => Ok(Read::Revoked),
        result = read => result,
        () = revocations => unreachable!("it never ends"),
        () = when(shared, || shared.over.load(SeqCst)) => Ok(Read::Over),
        () = restart => Ok(Read::Restart),
        () = write => unreachable!("the writer waits for the reader"),
        () = silent => unreachable!("it never ends"),
        () = limit => Err(LaneError::TooSlow),
    };
    let closing = shared.closing.load(SeqCst);
    let ended = match result {
        // The node finishes its side once this side has finished.
        Ok(Read::Finished) if closing && !stopping.load(SeqCst) => SessionEnd::Done,
        Ok(Read::Finished) => SessionEnd::Lost(Lost::Closed {
            close: Some(Close::Stopping),
            code: u64::from(Close::Stopping.code()),
            reason: "the node is stopping".into(),
        }),
        Ok(Read::Moved) => {
            if let Some(owners) = ask_owners(connection).await {
                learn(shared, connection, &owners);
            }
            SessionEnd::Moved
        }
        Ok(Read::Restart) => SessionEnd::Restart,
        Ok(Read::Fenced) => SessionEnd::Fenced,
        Ok(Read::Revoked) => SessionEnd::Lost(Lost::Other(REVOKED.into())),
        Ok(Read::Over) => SessionEnd::Over,
        Err(LaneError::Connection(e)) => SessionEnd::Lost(Lost::of(&e)),
        Err(LaneError::Reset) => SessionEnd::Lost(match connection.close_reason() {
            Some(e) => Lost::of(&e),
            None => Lost::Other("the node reset the lane".into()),
        }),
        Err(e) => {
            connection.close(Close::Frame.code(), e.to_string().as_bytes());
            SessionEnd::Lost(Lost::Other(e.to_string()))
        }
    };
    let close = match ended {
        SessionEnd::Done | SessionEnd::Fenced | SessionEnd::Over => Some(Close::Done),
        SessionEnd::Lost(_) => Some(Close::Again),
        SessionEnd::Moved | SessionEnd::Restart => None,
    };
    // Do not overwrite an earlier close reason: requests in flight report it.
    if let Some(close) = close.filter(|_| connection.close_reason().is_none()) {
        connection.close(close.code(), b"");
        if closing {
            acknowledged(connection).await;
        }
    }
    ended
}

/// How long a node has to acknowledge the close of a connection: some round trips, and scheduling delay on a busy
/// machine.
const CLOSE_ROUND_TRIPS: u32 = 4;
const CLOSE_TIMEOUT_MIN: Duration = Duration::from_millis(50);
const CLOSE_TIMEOUT_MAX: Duration = Duration::from_secs(1);

/// Waits until the node has acknowledged the close of the connection. Once this process is gone, the node could only
/// learn of it by a timeout. Quinn's own `wait_idle` also waits for late packets, which takes a hundred times as long
/// on a near network.
async fn acknowledged(connection: &Connection) {
    let limit = (connection.rtt() * CLOSE_ROUND_TRIPS).clamp(CLOSE_TIMEOUT_MIN, CLOSE_TIMEOUT_MAX);
    let answered = async {
        // After a close, Quinn reports incoming frames only through its counters.
        while connection.stats().frame_rx.connection_close == 0 {
            sleep(Duration::from_millis(1)).await;
        }
    };
    let _ = timeout(limit, answered).await;
}

/// The next step of a lane's writer.
enum Next {
    Write(bytes::Bytes),
    Wait,
    Finish,
}

/// How often a client that sends nothing tells the node which answers have arrived. Until then the node writes them into every
/// checkpoint.
const RELEASE_INTERVAL: Duration = Duration::from_millis(100);

/// The numbers of messages that a writer has reached on its connection.
#[derive(Default)]
struct Reached {
    last: u64,
    last_ask: u64,
    /// The node knows that the answers up to this message have arrived.
    released: u64,
}

impl Reached {
    /// Returns a frame without messages, if answers have arrived since the last frame or the client needs a checkpoint.
    fn release(&mut self, shared: &Shared, link: &Link) -> Option<[u8; FRAME_HEADER_BYTES]> {
        let settled = shared.asks.lock().settled();
        let is_new = settled > std::mem::replace(&mut self.released, settled);
        let hurries = shared.durability.is_awaited() && self.last > 0 && !link.retained.lock().is_empty();
        let flags = FLAG_PACKED | if hurries { FLAG_HURRY } else { 0 };
        let header = FrameHeader { flags, mark: self.last, release: settled, ..FrameHeader::default() };
        (hurries || (is_new && self.last_ask > 0)).then(|| header.to_bytes())
    }
}

async fn write(
    shared: &Shared,
    link: &Link,
    generation: u64,
    send: &mut SendStream,
    stopping: &AtomicBool,
) -> Result<(), quinn::WriteError> {
    // The buffers go to the connection without a copy, and come back once the node has acknowledged them.
    let spare = Spare::default();
    let mut buffer = FrameBuffer::default();
    let again = {
        let mut retained = link.retained.lock();
        retained.withdraw_refused();
        retained.again()
    };
    let mut durability_calls = 0;
    let mut reached = Reached::default();
    if let Some((message, _)) = again.last().and_then(|frames| client_messages(frames).last()) {
        (reached.last, reached.last_ask) = (message.number, message.number);
    }
    // One timer for all waits: setting one for each would cost every ask a system call.
    let mut release_due = interval_at(Instant::now() + RELEASE_INTERVAL, RELEASE_INTERVAL);
    release_due.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for frames in again {
        if stopping.load(SeqCst) {
            break;
        }
        send.write_chunk(frames).await?;
    }
    while !stopping.load(SeqCst) {
        gather(shared, link).await;
        let calls = shared.durability.calls.load(SeqCst);
        let is_urgent = std::mem::replace(&mut durability_calls, calls) != calls;
        match next(shared, link, generation, &mut buffer, &spare, &mut reached) {
            Next::Write(frames) => {
                shared.wake_for_room();
                send.write_chunk(frames).await?;
            }
            Next::Wait if is_urgent => {
                if let Some(frame) = reached.release(shared, link) {
                    send.write_all(&frame).await?;
                }
            }
            Next::Wait => tokio::select! {
                biased;
                () = link.writer.notified() => {}
                _ = release_due.tick(), if reached.released < reached.last_ask || shared.durability.is_awaited() => {
                    if let Some(frame) = reached.release(shared, link) {
                        send.write_all(&frame).await?;
                    }
                }
            },
            Next::Finish => break,
        }
    }
    let _ = send.finish();
    Ok(())
}

/// Lets the unsent messages become more, if the program wants that: see [`Client::gather`](crate::client::Client::gather).
async fn gather(shared: &Shared, link: &Link) {
    let delay = Duration::from_micros(shared.gather_us.load(Relaxed));
    if delay.is_zero() {
        return;
    }
    let has_enough = || {
        let outbox = shared.outbox.lock();
        let unsent = &outbox.links[link.index].unsent;
        let is_full = unsent.frames.len() >= OUTBOX_BYTES_MAX;
        unsent.frames.is_empty() || is_full || outbox.has_gathered(link.index, unsent.last())
    };
    let until = Instant::now() + delay;
    while !has_enough() && shared.gather_us.load(Relaxed) != 0 && !shared.closing.load(SeqCst) {
        if timeout_at(until, link.writer.notified()).await.is_err() {
            return;
        }
    }
}

/// Takes the unsent messages, and retains them. Both happen under the outbox's lock, because a move of shards
/// redistributes the retained and the unsent messages, and must not miss any in between.
fn next(
    shared: &Shared,
    link: &Link,
    generation: u64,
    buffer: &mut FrameBuffer,
    spare: &Spare,
    reached: &mut Reached,
) -> Next {
    let bytes_max = shared.options.retained_bytes;
    let mut outbox = shared.outbox.lock();
    let unsent = &mut outbox.links[link.index].unsent;
    let settled = shared.asks.lock().settled();
    let mut retained = link.retained.lock();
    let (kept, closing) = (retained.bytes(), shared.closing.load(SeqCst));
    if retained.generation() != generation {
        return Next::Wait;
    }
    // At the limit nothing more is written, the outbox fills up, and senders wait.
    if kept >= bytes_max && kept > 0 && !closing {
        return Next::Wait;
    }
    if unsent.frames.is_empty() {
        if closing {
            return Next::Finish;
        }
        if kept == 0 {
            spare.trim();
        }
        return Next::Wait;
    }
    std::mem::swap(&mut unsent.frames, buffer);
    let (first, end, tells) = (unsent.first, unsent.last(), std::mem::take(&mut unsent.tells));
    *reached = Reached { last: end, last_ask: unsent.last_ask, released: settled };
    let decides = std::mem::take(&mut unsent.decides);
    let hurry = kept + buffer.len() >= bytes_max / 2 || shared.durability.is_awaited();
    let flags = if hurry { FLAG_HURRY } else { 0 } | if decides { FLAG_TRACES } else { 0 };
    buffer.seal(settled, flags);
    let frames = std::mem::replace(buffer, FrameBuffer::reuse(spare)).into_bytes(spare);
    // The retained frames share the written bytes; nothing is copied.
    retained.push(Written { before: first - 1, end, tells, frames: frames.clone() });
    Next::Write(frames)
}

/// How reading a lane ended.
enum Read {
    /// Another node has announced that this node's certificate is revoked.
    Revoked,
    Finished,
    Moved,
    Restart,
    Fenced,
    Over,
}

async fn read(
    shared: &Shared,
    link: &Link,
    generation: u64,
    recv: &mut RecvStream,
    stopping: &AtomicBool,
    frames: &AtomicU64,
) -> Result<Read, LaneError> {
    let mut reader = FrameReader::default();
    let (mut wakers, mut not_run, mut refused) = (Vec::new(), Vec::new(), Vec::new());
    while let Some((header, body)) = reader.next(recv).await? {
        frames.fetch_add(1, Relaxed);
        link.is_wide.store(header.flags & FLAG_WIDE != 0, Relaxed);
        let mut rest = &*body;
        {
            let mut asks = shared.asks.lock();
            let mut heard = 0;
            for _ in 0..header.count {
                let (header, payload, after) = message::split_first(rest).ok_or(FrameError::Overrun)?;
                rest = after;
                match header.kind() {
                    Some(Kind::Reply | Kind::Error | Kind::Inspected) => {}
                    Some(Kind::DeadLetter) if header.code() == Code::ProducerFenced as u8 => return Ok(Read::Fenced),
                    Some(Kind::DeadLetter) => {
                        refused.push((header, Delay::of(&header, payload)));
                        continue;
                    }
                    kind => return Err(FrameError::Kind(kind.map_or(0, |k| k as u8)).into()),
                }
                heard = heard.max(header.hlc);
                if header.reason() == Some(Reason::ConnectionLost) || header.is(Kind::Error) && invites_retry(&header) {
                    not_run.push((header, payload.to_vec()));
                    continue;
                }
                wakers.extend(asks.complete(ticket_of(&header), &header, payload));
            }
            // Set this before the lock is released: a task that takes an answer then sends with a later timestamp.
            shared.heard.fetch_max(heard, Relaxed);
        }
        for (report, delay) in refused.drain(..) {
            let mut outbox = shared.outbox.lock();
            let number = whole_number(outbox.pushed, ticket_of(&report));
            if let Some(delay) = delay {
                link.report_delay(number, delay);
                continue;
            }
            let reason = report.reason().unwrap_or(Reason::Malformed);
            outbox.refused(number, reason);
            outbox.broadcasts.refused(number, report.from().key, reason);
        }
        wakers.extend(complete_not_run(shared, link, std::mem::take(&mut not_run)));
        if !rest.is_empty() {
            return Err(FrameError::Count.into());
        }
        wakers.drain(..).for_each(|waker| waker.wake());
        if header.flags & FLAG_NOT_DURABLE != 0 {
            give_up_stranded(shared, link, generation, header.release);
        }
        let (confirmed, covered) = {
            let mut retained = link.retained.lock();
            if retained.generation() != generation {
                return Ok(Read::Restart);
            }
            (retained.confirm(header.mark), retained.cover(header.release))
        };
        if confirmed || covered {
            shared.changed.notify_waiters();
        }
        if covered {
            // The writer may be waiting for room.
            link.writer.notify_one();
        }
        shared.wake_for_room();
        if header.flags & FLAG_MOVED != 0 {
            return Ok(Read::Moved);
        }
        if header.flags & FLAG_STOPPING != 0 && !stopping.swap(true, SeqCst) {
            link.writer.notify_one();
        }
    }
    Ok(Read::Finished)
}

/// Returns the ask that an answer belongs to. The high half of the key is the session, which is this client.
fn ticket_of(answer: &Header) -> Ticket {
    answer.to().key.0 as Ticket
}

/// Records that the node has refused these asks, or does not know them. If a shard has moved since the ask, its new owner
/// reports the outcome instead.
fn complete_not_run(shared: &Shared, link: &Link, errors: Vec<(Header, Vec<u8>)>) -> Vec<Waker> {
    let mut wakers = Vec::new();
    if errors.is_empty() {
        return wakers;
    }
    let outbox = shared.outbox.lock();
    let mut asks = shared.asks.lock();
    let mut retained = link.retained.lock();
    for (error, text) in errors {
        let ticket = ticket_of(&error);
        if asks.shard(ticket).is_some_and(|shard| outbox.routes.of_shard(shard) == link.index) {
            if invites_retry(&error) {
                retained.refuse(whole_number(outbox.pushed, ticket));
            }
            wakers.extend(asks.complete(ticket, &error, &text));
        }
    }
    wakers
}
